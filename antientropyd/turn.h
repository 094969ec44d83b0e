/* How long may an exchange keep its partition from other replicas? One partition is compared with one replica at
 * a time. A peer that takes half a minute for each answer would keep it for hours, and nothing is lost if an
 * exchange is cut off. So it is looked at in stretches: if in one of them another replica has asked for the
 * partition, and the exchange has mostly waited for its peer and moved hardly anything, it has had its turn.
 *
 * What a budget holds back is not the peer's fault, whosever budget it is: an exchange is to move a quarter of what
 * it has if all that may run at a time share the least that is left where clients go first. Pure; time is the
 * number of looks, so that who was stopped himself blames nobody. */
#ifndef CLOCKWISE_ANTIENTROPYD_TURN_H
#define CLOCKWISE_ANTIENTROPYD_TURN_H

#include <stdint.h>

struct turn { /* of the present stretch; all zero at first */
    uint32_t looks, waited;
    uint64_t bytes; /* sent and received; for the caller to count */
    bool wanted;    /* by another replica; for the caller to set */
};

struct turn_rule {
    uint32_t looks; /* in a stretch */
    uint64_t bytes; /* that are enough in one */
};

/* For one look a second. */
struct turn_rule turn_rule(uint64_t interval_ms, uint64_t bandwidth, uint32_t concurrency);

/* Look at an exchange that runs; does it wait for its peer? true: it is to give way. */
bool turn_is_over(struct turn *t, const struct turn_rule *rule, bool waits);

#endif

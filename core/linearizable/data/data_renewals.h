/* The grants and renewals of leases that a leader has answered late, or not at all. Pure.
 *
 * A holder usually sends its next renewal only when the last one has ended. So the lease counts from that moment. The
 * table lives in the leader's memory for one term. It only ever extends leases, so no transaction needs to undo it.
 * Times are on the lease clock (struct data_leader). */
#ifndef CLOCKWISE_CORE_DATA_DATA_RENEWALS_H
#define CLOCKWISE_CORE_DATA_DATA_RENEWALS_H

#include "base/hashmap.h"
#include "base/slice.h"

struct data_lease;

struct data_renewal_list {
    struct data_renewal *oldest, *newest;
};

/* All zero is empty. It has at most one entry for each lease and confined user, and LIMIT_LEASES in all. Beyond that it forgets
 * the oldest. */
struct data_renewals {
    struct hashmap by_lease;
    struct data_renewal_list unanswered, ended;
    uint64_t index; /* the host sets it to the log index of the current batch */
};

void data_renewals_close(struct data_renewals *all);

/* The current batch has granted or renewed a lease. */
void data_renewals_add(struct data_renewals *all, uint64_t lease, uint64_t ttl_ms, uint64_t now_ms);

/* The batches up to this index have been answered. */
void data_renewals_answer(struct data_renewals *all, uint64_t index, uint64_t now_ms);

/* A request (data_request.h) has failed or was dropped. Add the renewals among its commands. It may be garbage. */
void data_renewals_add_failed(struct data_renewals *all, struct slice request, uint64_t now_ms);

/* When the lease's last renewal has ended: now_ms if it has no answer yet, and 0 if the table does not have it.
 * A failed renewal counts only if its user may use the lease. */
uint64_t data_renewals_ended_ms(const struct data_renewals *all, const struct data_lease *lease,
                                uint64_t now_ms);

void data_renewals_remove(struct data_renewals *all, uint64_t lease);

#endif

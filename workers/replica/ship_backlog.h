/* What a worker reports about its hints for one remote data centre: the row in worker-I.seg, and the log lines. It remembers
 * dropped hints until anti-entropy has carried their writes, but not across a restart. One thread. */
#ifndef CLOCKWISE_WORKERS_SHIP_BACKLOG_H
#define CLOCKWISE_WORKERS_SHIP_BACKLOG_H

#include "core/coord/handoff.h"
#include "workers/replica/hint_table.h"

struct worker;

struct ship_backlog {
    uint64_t datacenter; /* 0: unused */
    uint64_t dropped;
    /* Of the oldest dropped write that anti-entropy has yet to carry, or 0; and of the last drop. Wall times. */
    uint64_t dropped_oldest_ms, dropped_last_ms;
    uint64_t sync_age_ms; /* as antientropyd last published it */
    bool lags;            /* the log has said so */
};

/* Order the LIMIT_DATACENTERS - 1 backlogs as the view's remote sites. Returns whether a data centre has come, gone or moved. */
bool ship_backlog_follow(struct ship_backlog *backlogs, const struct ring_view *view);

/* The hint for a write of this time was dropped because of the configuration key `limit`. */
void ship_backlog_drop(struct ship_backlog *b, const struct worker *w, uint64_t write_ms,
                       const char *limit);

/* Every 100 ms or so, for each of the sites 1 to 3, used or not. */
void ship_backlog_publish(struct ship_backlog *b, struct worker *w, uint8_t site,
                          const struct hint_target *hints, const struct handoff *handoff,
                          bool counting);

#endif

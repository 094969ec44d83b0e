/* What a worker reports about its hints for one remote data centre: the row in worker-I.seg, and the log lines. It keeps
 * the gaps in shipping too. One thread. */
#ifndef CLOCKWISE_WORKERS_SHIP_BACKLOG_H
#define CLOCKWISE_WORKERS_SHIP_BACKLOG_H

#include "core/available/handoff/handoff.h"
#include "core/available/handoff/ship_gaps.h"
#include "workers/available/replica/hint_table.h"

struct worker;

struct ship_backlog {
    uint64_t datacenter; /* 0: unused */
    uint64_t dropped, page_bytes;
    struct ship_gaps gaps;
    uint64_t oldest_ms; /* as last published */
    bool held_back;     /* handoff was denied hints that wait for the sweep */
    bool lags;          /* the log has said so */
};

/* Order the LIMIT_DATACENTERS - 1 backlogs as the view's remote data centres. Returns whether a data centre has come, gone or moved. */
bool ship_backlog_follow(struct ship_backlog *backlogs, const struct ring_view *view);

/* The shipping time of this event-loop iteration, and that of a hint on disk with this wall time. */
uint64_t ship_backlog_now_ms(const struct worker *w);
uint64_t ship_backlog_hint_ms(const struct ship_backlog *b, const struct worker *w,
                              uint64_t wall_ms);

/* A write is owed to the data centre, whether or not its hint is kept. */
void ship_backlog_add(struct ship_backlog *b, struct worker *w, uint8_t dc);

/* Hints for any of the data centres may have been lost. */
void ship_backlog_reset(struct ship_backlog *backlogs);

/* The hint for a write of this wall time was dropped because of the configuration key `limit`. */
void ship_backlog_drop(struct ship_backlog *b, const struct worker *w, uint64_t write_ms,
                       const char *limit);

/* Every 100 ms or so, for each of the data centres 1 to 3, used or not. */
void ship_backlog_publish(struct ship_backlog *b, struct worker *w, uint8_t dc,
                          const struct hint_target *hints, const struct handoff *handoff,
                          bool counting);

#endif

/* The writes of database 0 that a node has yet to ship to the other data centres. Each worker keeps its rows in
 * worker-I.seg, and renews them every 100 ms. A reader may see numbers of different moments in one row. */
#ifndef CLOCKWISE_SHM_SHIPPING_H
#define CLOCKWISE_SHM_SHIPPING_H

#include <stdatomic.h>
#include <stdint.h>

/* One worker's numbers for one remote data centre. See struct shipping. */
struct shipping_row {
    _Atomic uint64_t datacenter; /* its ID; 0: the row is unused */
    _Atomic uint64_t objects, bytes, oldest_ms, shipped, shipped_bytes, dropped;
    _Atomic uint64_t topology, reset_us, gap_us;
    _Atomic uint32_t overflowed, counting;
};

struct shipping {
    uint64_t objects, bytes; /* the backlog of hints, those in flight included */
    /* The shipping time (core/available/handoff/ship_gaps.h) of the oldest write that the other data centre may lack; 0: there is none. A write whose hint was
     * dropped counts until anti-entropy has carried it. */
    uint64_t oldest_ms;
    /* Totals since the workers started: acknowledged objects, bytes sent, and hints dropped for hint_age or hint_bytes. */
    uint64_t shipped, shipped_bytes, dropped;
    /* See core/available/handoff/ship_gaps.h: the last reset, and the last gap of either kind. `topology` is summed over the workers. */
    uint64_t topology, reset_us, gap_us;
    bool overflowed; /* hints were dropped, and anti-entropy has not yet carried those writes */
    bool counting; /* a worker is still counting the hints on its disk: the backlog may be larger */
};

struct worker_body;

/* Writer: fill the row of data centre 1, 2 or 3 of the worker's view. */
void shipping_publish(struct worker_body *worker, uint8_t dc, uint64_t datacenter,
                      const struct shipping *s);

/* Writer: the row said that nothing is pending, and a write is about to be acknowledged. */
void shipping_publish_oldest(struct worker_body *worker, uint8_t dc, uint64_t oldest_ms);

/* Reader: add one worker's numbers for the data centre with this ID. Start with zeros, and call it for each worker of the
 * node. `worker` may be NULL. */
void shipping_add(struct shipping *sum, const struct worker_body *worker, uint64_t datacenter);

/* The age of the oldest unshipped write at this shipping time; 0 if there is none. */
static inline uint64_t shipping_lag_ms(const struct shipping *s, uint64_t now_ms)
{
    return s->oldest_ms != 0 && s->oldest_ms < now_ms ? now_ms - s->oldest_ms : 0;
}

#endif

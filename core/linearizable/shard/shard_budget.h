/* The memory that the transactions of one coordinator share. Pure; it allocates nothing.
 *
 * A transaction reserves memory before it asks for rows, and again as it grows. If a reservation is refused, the
 * transaction aborts, frees its rows and queues. So whoever waits for memory holds no lock and no runner, and cannot be
 * part of a deadlock.
 *
 * One transaction at a time has the *overdraft*: it is outside the budget, and nothing is refused to it. The overdraft goes
 * to the large transactions in the order of their queue, so each of them runs eventually, whatever its size. Large
 * transactions leave a quarter of the budget to small ones, which have their own queue. */
#ifndef CLOCKWISE_CORE_SHARD_SHARD_BUDGET_H
#define CLOCKWISE_CORE_SHARD_SHARD_BUDGET_H

#include <stddef.h>

/*   NONE ──► HELD ──► OVERDRAFT
 *    │        ▲           ▲
 *    └────► QUEUED ───────┘          A release leads from any state to NONE. */
enum shard_reservation_state {
    RESERVATION_NONE,
    RESERVATION_QUEUED,
    RESERVATION_HELD,
    RESERVATION_OVERDRAFT
};

/* All zero at first. */
struct shard_reservation {
    enum shard_reservation_state state;
    size_t bytes; /* that it holds, or waits for */
    struct shard_reservation *next;
};

/* All zero at first, but for `limit`. */
struct shard_budget {
    size_t limit, used;
    struct shard_reservation *overdraft;
    struct shard_budget_queue {
        struct shard_reservation *first, *last;
    } small, large;
};

/* Set the size of a reservation that is not queued. False, with nothing changed, if there is no room. Shrinking succeeds. */
bool shard_budget_reserve(struct shard_budget *b, struct shard_reservation *r, size_t bytes);

/* The same for a transaction that will not grow again. It gives the overdraft back if it now fits the budget. */
void shard_budget_settle(struct shard_budget *b, struct shard_reservation *r, size_t bytes);

void shard_budget_release(struct shard_budget *b, struct shard_reservation *r);

/* Release a reservation, and queue it for so many bytes. */
void shard_budget_enqueue(struct shard_budget *b, struct shard_reservation *r, size_t bytes);

/* Grant one queued reservation. NULL if none fits. */
struct shard_reservation *shard_budget_admit(struct shard_budget *b);

#endif

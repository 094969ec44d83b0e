/* The memory that the transactions of one coordinator share. See shard_budget.h. */
#include "core/linearizable/shard/shard_budget.h"

#include "base/check.h"
#include "core/planted.h"

/* A small reservation has at most this share of the budget. */
#define SMALL_SHARE 32

static bool is_small(const struct shard_budget *b, size_t bytes)
{
    return bytes <= b->limit / SMALL_SHARE;
}

static struct shard_budget_queue *queue_for(struct shard_budget *b, size_t bytes)
{
    return is_small(b, bytes) ? &b->small : &b->large;
}

static size_t held_bytes(const struct shard_reservation *r)
{
    return r->state == RESERVATION_HELD ? r->bytes : 0;
}

static bool fits(const struct shard_budget *b, const struct shard_reservation *r, size_t bytes)
{
    /* Large transactions leave a quarter free, so that small ones do not wait behind them. */
    size_t limit = is_small(b, bytes) ? b->limit : b->limit - b->limit / 4;

    return bytes <= held_bytes(r) || b->used - held_bytes(r) + bytes <= limit;
}

/* Only a coordinator that closes removes another than the first. */
static void dequeue(struct shard_budget_queue *q, struct shard_reservation *r)
{
    struct shard_reservation **link = &q->first, *previous = NULL;

    for (; *link != r; link = &previous->next) {
        previous = *link;
        ASSERT(previous != NULL);
    }
    *link = r->next;
    if (q->last == r)
        q->last = previous;
}

void shard_budget_release(struct shard_budget *b, struct shard_reservation *r)
{
    ASSERT(held_bytes(r) <= b->used && (r->state == RESERVATION_OVERDRAFT) == (b->overdraft == r));
    if (r->state == RESERVATION_QUEUED)
        dequeue(queue_for(b, r->bytes), r);
    if (r->state == RESERVATION_OVERDRAFT)
        b->overdraft = NULL;
    b->used -= held_bytes(r);
    *r = (struct shard_reservation){0};
}

static void hold(struct shard_budget *b, struct shard_reservation *r, size_t bytes)
{
    shard_budget_release(b, r);
    *r = (struct shard_reservation){.state = RESERVATION_HELD, .bytes = bytes};
    b->used += bytes;
    ASSERT(b->used <= b->limit);
}

static void overdraw(struct shard_budget *b, struct shard_reservation *r)
{
    ASSERT(b->overdraft == NULL);
    shard_budget_release(b, r);
    r->state = RESERVATION_OVERDRAFT;
    b->overdraft = r;
}

bool shard_budget_reserve(struct shard_budget *b, struct shard_reservation *r, size_t bytes)
{
    ASSERT(r->state != RESERVATION_QUEUED);
    if (r->state == RESERVATION_OVERDRAFT)
        return true;
    /* A newcomer may pass the large queue, which the overdraft serves in any case. */
    if (r->state == RESERVATION_NONE && b->small.first != NULL)
        return false;
    if (fits(b, r, bytes))
        hold(b, r, bytes);
    else if (b->overdraft == NULL && b->large.first == NULL)
        overdraw(b, r);
    else
        return false;
    return true;
}

void shard_budget_settle(struct shard_budget *b, struct shard_reservation *r, size_t bytes)
{
    ASSERT(r->state == RESERVATION_HELD || r->state == RESERVATION_OVERDRAFT);
    if (fits(b, r, bytes))
        hold(b, r, bytes);
}

void shard_budget_enqueue(struct shard_budget *b, struct shard_reservation *r, size_t bytes)
{
    struct shard_budget_queue *q = queue_for(b, bytes);

    shard_budget_release(b, r);
    *r = (struct shard_reservation){.state = RESERVATION_QUEUED, .bytes = bytes};
    *(q->first != NULL ? &q->last->next : &q->first) = r;
    q->last = r;
}

struct shard_reservation *shard_budget_admit(struct shard_budget *b)
{
    struct shard_reservation *r = b->small.first;

    if (r == NULL || !fits(b, r, r->bytes))
        r = b->large.first;
    if (r != NULL && fits(b, r, r->bytes))
        hold(b, r, r->bytes);
    else if (r != NULL && b->overdraft == NULL && !COORD_BUG(GROUP_SHARD_LARGE_STARVES))
        overdraw(b, r);
    else
        return NULL;
    return r;
}

/* The token bucket behind every rate limit. Pure: the caller supplies the time.
 *
 * Work may start whenever the bucket is not overdrawn, and then takes its whole cost. So one item may exceed the burst.
 * The state is the time at which the balance is zero, which needs no periodic refill.
 * A rate is in tokens per second, and 0 means no limit. */
#ifndef CLOCKWISE_BASE_TOKEN_BUCKET_H
#define CLOCKWISE_BASE_TOKEN_BUCKET_H

#include "base/number.h"

/* A zeroed bucket has been filling since time 0. */
struct token_bucket {
    uint64_t empty_ns;
};

static inline uint64_t token_bucket_cost_ns(uint64_t tokens, uint64_t rate)
{
    return rate != 0 ? (uint64_t)((__uint128_t)tokens * 1000000000 / rate) : 0;
}

/* The bucket is overdrawn before this time. */
static inline uint64_t token_bucket_due_us(const struct token_bucket *b)
{
    return b->empty_ns / 1000;
}

/* The bucket holds at most the tokens of `burst_us`. Returns the new token_bucket_due_us(). */
static inline uint64_t token_bucket_take(struct token_bucket *b, uint64_t tokens, uint64_t rate,
                                         uint64_t burst_us, uint64_t now_us)
{
    b->empty_ns = max_u64(b->empty_ns, (now_us - min_u64(now_us, burst_us)) * 1000) +
                  token_bucket_cost_ns(tokens, rate);
    return token_bucket_due_us(b);
}

static inline void token_bucket_refund(struct token_bucket *b, uint64_t tokens, uint64_t rate)
{
    b->empty_ns -= min_u64(b->empty_ns, token_bucket_cost_ns(tokens, rate));
}

/* Cancel the part of the debt that would last beyond this time. */
static inline void token_bucket_cap(struct token_bucket *b, uint64_t latest_us)
{
    b->empty_ns = min_u64(b->empty_ns, latest_us * 1000);
}

/* Repay the debt at a new rate. Without this call, it lasts as long as it would have at the old one. */
static inline void token_bucket_change_rate(struct token_bucket *b, uint64_t old_rate,
                                            uint64_t rate, uint64_t now_us)
{
    uint64_t debt_ns = b->empty_ns - min_u64(b->empty_ns, now_us * 1000);

    b->empty_ns -= debt_ns;
    b->empty_ns += rate != 0 ? (uint64_t)((__uint128_t)debt_ns * old_rate / rate) : 0;
}

#endif

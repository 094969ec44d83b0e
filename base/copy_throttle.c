/* The throttle of a node's copies. See copy_throttle.h. */
#include "base/copy_throttle.h"

#include "base/number.h"
#include "base/token_bucket.h"

#include <stddef.h>

enum { BURST_US = 50000 };

static struct copy_budget *_Atomic attached;

void copy_throttle_attach(struct copy_budget *budget)
{
    attached = budget;
}

static uint64_t take(struct copy_budget *budget, uint64_t bytes, uint64_t now_us)
{
    uint64_t rate = budget->rate, empty_ns = budget->empty_ns;
    struct token_bucket bucket;

    budget->bytes += bytes;
    if (rate == 0)
        return 0;
    do {
        bucket.empty_ns = empty_ns;
        token_bucket_take(&bucket, bytes, rate, BURST_US, now_us);
        token_bucket_cap(&bucket, now_us + COPY_THROTTLE_MAX_WAIT_US);
    } while (!atomic_compare_exchange_weak(&budget->empty_ns, &empty_ns, bucket.empty_ns));
    return token_bucket_due_us(&bucket);
}

static uint64_t charge(struct copy_throttle *t, uint64_t bytes, uint64_t now_us, bool yields)
{
    struct copy_budget *budget = attached;

    t->unpaid_bytes += bytes;
    if (budget == NULL || t->unpaid_bytes < COPY_THROTTLE_STEP_BYTES)
        return t->due_us;
    uint64_t step_us = t->unpaid_bytes * 1000000 / COPY_THROTTLE_YIELDING_RATE;

    t->due_us = take(budget, t->unpaid_bytes, now_us);
    t->unpaid_bytes = 0;
    if (!yields)
        budget->awaited_until_us = now_us + COPY_THROTTLE_MAX_WAIT_US;
    else if (now_us < budget->awaited_until_us)
        t->due_us = max_u64(t->due_us, now_us + min_u64(step_us, COPY_THROTTLE_MAX_WAIT_US));
    return t->due_us;
}

uint64_t copy_throttle_charge(struct copy_throttle *t, uint64_t bytes, uint64_t now_us)
{
    return charge(t, bytes, now_us, false);
}

uint64_t copy_throttle_charge_yielding(struct copy_throttle *t, uint64_t bytes, uint64_t now_us)
{
    return charge(t, bytes, now_us, true);
}

/* Merges a batch at the own worker, and repeats the objects whose pages are still in transit. The rest of the exchange sees
 * one request and one answer. See exchange.h. */
#include "core/available/antientropy/exchange_impl.h"

#include "base/number.h"

#define RETRY_OBJECTS  64
#define LEAST_PAUSE_US 5000u
#define MOST_PAUSE_US  50000u
#define MOST_WAIT_US   20000000u /* well below the time after which the peer gives up */

static void ask(struct exchange *x, enum exchange_state state, struct slice objects)
{
    struct repair m = {
        .kind = REPAIR_MERGE,
        .u.MERGE = {.partition = x->mine.partition, .flags = x->merge.flags, .objects = objects}};

    exchange_ask(x, state, &m);
}

void exchange_merge_free(struct exchange *x)
{
    buf_free(&x->merge.took);
    buf_free(&x->merge.objects);
}

void exchange_merge(struct exchange *x, enum exchange_state state, uint32_t flags)
{
    exchange_merge_free(x);
    if (x->theirs_flags & EXCHANGE_SURPLUS)
        flags |= REPAIR_FROM_SURPLUS;
    x->merge = (struct exchange_merge){.flags = flags};
    ask(x, state, buf_slice(&x->batch));
}

static bool has_pending(struct slice took)
{
    return took.len > 0 && memchr(took.data, REPAIR_TOOK_PENDING, took.len) != NULL;
}

/* A retry is about the first pending objects. Returns whether any of them has finished. */
static bool update_pending(struct buf *all, struct slice took)
{
    bool finished = false;

    for (size_t i = 0, at = 0; i < buf_len(all) && at < took.len; i++) {
        if (buf_head(all)[i] != REPAIR_TOOK_PENDING)
            continue;
        finished |= took.data[at] != REPAIR_TOOK_PENDING;
        buf_head(all)[i] = took.data[at++];
    }
    return finished;
}

bool exchange_merge_ends(struct exchange *x, struct repair_MERGED *answer)
{
    struct exchange_merge *g = &x->merge;
    bool first = !(g->flags & REPAIR_RETRY);

    if (first && !has_pending(answer->took))
        return true;
    if ((first && buf_append(&g->took, answer->took.data, answer->took.len) != 0) ||
        buf_append(&g->objects, answer->objects.data, answer->objects.len) != 0) {
        exchange_fail(x, -ERR_NOMEM);
        return false;
    }
    g->pause_us = first || update_pending(&g->took, answer->took)
                      ? LEAST_PAUSE_US
                      : min_u64(2 * g->pause_us, MOST_PAUSE_US);
    answer->took = buf_slice(&g->took);
    answer->objects = buf_slice(&g->objects);
    g->paused = has_pending(answer->took);
    return !g->paused;
}

uint64_t exchange_pause_us(const struct exchange *x)
{
    return x->state != XSTATE_OVER && x->merge.paused ? x->merge.pause_us : 0;
}

void exchange_resume(struct exchange *x, uint64_t now_us)
{
    struct exchange_merge *g = &x->merge;
    struct slice rest = buf_slice(&x->batch), object;

    ASSERT(exchange_pause_us(x) != 0);
    if (!(g->flags & REPAIR_RETRY))
        g->deadline_us = now_us + MOST_WAIT_US;
    if (now_us >= g->deadline_us) {
        exchange_fail(x, -ERR_BUSY);
        return;
    }
    g->flags |= REPAIR_RETRY;
    g->paused = false;
    buf_clear(&x->wire);
    for (size_t i = 0, count = 0; count < RETRY_OBJECTS && exchange_next_object(&rest, &object);
         i++)
        if (buf_head(&g->took)[i] == REPAIR_TOOK_PENDING)
            count += exchange_put(x, object.data, object.len);
    ask(x, x->state, buf_slice(&x->wire));
}

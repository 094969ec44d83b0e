/* The shares of the write buffers. See buffer_share.h. Runs in workers. */
#include "shm/buffer_share.h"

#include "base/check.h"
#include "base/number.h"

enum {
    DECAY_US = 10000000,
    FLOOR_SHARE = 4,
    FLOOR_MIN = 4 << 20, /* takes a burst until the next update */
    IDLE_SHARE = 32,     /* of a share at rest counts as demand, so that a trickle moves nothing */
    SHRINK_SHARE = 256,  /* of a busy share goes in one update */
    DISK_SHARE = 8,
    DISK_TOTAL_MIN = 128 << 20,
};

static uint64_t at_rest(const struct buffer_share *s, enum buffer_engine engine, uint64_t total)
{
    return (engine == BUFFER_VNODES ? total : total / 2) / s->workers;
}

static uint64_t floor_of(uint64_t rest)
{
    return min_u64(rest, max_u64(rest / FLOOR_SHARE, FLOOR_MIN));
}

static uint64_t reserved_by(const struct buffer_share *s, uint32_t worker,
                            enum buffer_engine engine)
{
    uint64_t bytes = atomic_load(&s->rows[worker].reserved[engine]);

    return bytes != 0 ? bytes : at_rest(s, engine, s->total_bytes);
}

static void reserve(const struct buffer_share *s, uint64_t bytes)
{
    atomic_store(&s->rows[s->worker].reserved[s->engine], bytes);
}

static uint64_t ceiling_of(const struct buffer_share *s)
{
    return max_u64(at_rest(s, s->engine, s->total_bytes), min_u64(s->growth_bytes, s->total_bytes));
}

void buffer_share_start(struct buffer_share *s)
{
    ASSERT(s->worker < s->workers && s->engine < BUFFER_ENGINES);
    s->limit_bytes = min_u64(reserved_by(s, s->worker, s->engine), ceiling_of(s));
    s->written_bytes = s->updated_us = 0;
}

static uint64_t scale(uint64_t bytes, uint64_t part, uint64_t whole)
{
    return part == 0 ? 0 : (uint64_t)((double)bytes * (double)part / (double)whole);
}

static void publish_demand(struct buffer_share *s, uint64_t written_bytes, uint64_t now_us)
{
    _Atomic uint64_t *demand = &s->rows[s->worker].demand[s->engine];
    uint64_t past_us = s->updated_us != 0 ? now_us - s->updated_us : 0;

    ASSERT(written_bytes >= s->written_bytes);
    atomic_store(demand, scale(atomic_load(demand), DECAY_US, DECAY_US + past_us) + written_bytes -
                             s->written_bytes);
    s->written_bytes = written_bytes;
    s->updated_us = now_us;
}

static uint64_t target_of(const struct buffer_share *s, uint64_t total)
{
    uint64_t weights[BUFFER_ENGINES] = {0}, own = 0, spare = 0;

    for (enum buffer_engine engine = 0; engine < BUFFER_ENGINES; engine++) {
        uint64_t rest = at_rest(s, engine, total), lent = rest - floor_of(rest);

        for (uint32_t i = 0; i < s->workers; i++) {
            uint64_t weight = atomic_load(&s->rows[i].demand[engine]) + lent / IDLE_SHARE;

            weights[engine] += weight;
            if (i == s->worker && engine == s->engine)
                own = weight;
        }
        spare += lent * s->workers;
    }
    uint64_t floor = floor_of(at_rest(s, s->engine, total));
    uint64_t of_node = scale(spare, own, weights[BUFFER_VNODES] + weights[BUFFER_GROUPS]);
    uint64_t of_engine = scale(total - floor * s->workers, own, weights[s->engine]);

    return min_u64(floor + min_u64(of_node, of_engine), ceiling_of(s));
}

/* The reservation comes before the sum. Of two workers that grow at once, at least one then sees the other. */
static uint64_t grow(const struct buffer_share *s, uint64_t target, uint64_t allocated)
{
    uint64_t of_node = s->total_bytes + s->total_bytes / 2, of_engine = s->total_bytes;

    reserve(s, max_u64(target, allocated));
    for (uint32_t i = 0; i < s->workers; i++) {
        for (enum buffer_engine engine = 0; engine < BUFFER_ENGINES; engine++) {
            uint64_t bytes = i == s->worker && engine == s->engine ? 0 : reserved_by(s, i, engine);

            of_node -= min_u64(of_node, bytes);
            of_engine -= engine == s->engine ? min_u64(of_engine, bytes) : 0;
        }
    }
    return clamp_u64(min_u64(of_node, of_engine), s->limit_bytes, target);
}

/* Buffers that are two thirds full are flushed, and their writers go on. So the limit falls at once to there, and then
 * slowly. It stays above the point at which writers must wait. */
static uint64_t shrink(const struct buffer_share *s, uint64_t target, uint64_t needed)
{
    uint64_t next = min_u64(s->limit_bytes - s->limit_bytes / SHRINK_SHARE, needed + needed / 2);

    return clamp_u64(max_u64(next, needed + needed / 8), target, s->limit_bytes);
}

void buffer_share_update(struct buffer_share *s, const struct buffer_usage *usage, uint64_t now_us)
{
    /* The engines refuse writes unless the disk has room for several times their buffers. */
    uint64_t total =
        min_u64(s->total_bytes, max_u64(usage->disk_free_bytes / DISK_SHARE, DISK_TOTAL_MIN));

    publish_demand(s, usage->written_bytes, now_us);
    uint64_t target = target_of(s, total);

    s->limit_bytes = target > s->limit_bytes ? grow(s, target, usage->allocated_bytes)
                                             : shrink(s, target, usage->needed_bytes);
    ASSERT(s->limit_bytes > 0 && s->limit_bytes <= ceiling_of(s));
    reserve(s, max_u64(s->limit_bytes, usage->allocated_bytes));
}

/* Client-side caches of the sharded database, and their checker. A tracked read caches its keys in its worker. A write
 * that follows makes them stale, and the worker must then learn of it. */
#include "tests/group/sharded.h"

#define SLACK_MS 50

struct entry {
    uint32_t cached;   /* the tick of the read's reply; 0: the key is not cached */
    uint32_t stale;    /* the tick of a later write's reply, or 0 */
    uint64_t stale_ms; /* likewise */
    uint64_t invalidated_ms;
    bool missed; /* the report of that write is lost */
};

static struct cache {
    bool tracks;
    struct entry entries[TXN_KEYS];
} caches[NODES][WORKERS];

static struct cache *cache_of(const struct worker *w)
{
    return &caches[w->node->number][w->index];
}

bool txn_cache_track(struct worker *w)
{
    struct cache *cache = cache_of(w);
    uint32_t shards = 1u << group_set_shards(w->set, world.group_count).bits;

    if (world.seed % 3 != 0)
        return false;
    /* The set tracks later shards by itself. */
    for (uint32_t shard = 0; !cache->tracks && shard < shards; shard++)
        group_set_track(w->set, group_of_shard(world.group_count, shard), GROUP_TRACK_READS);
    cache->tracks = true;
    return true;
}

void txn_cache_access(struct worker *w, enum data_access kind, struct slice key)
{
    LOG("%d.%u: access %u of tracked key %s", w->node->number, w->index, kind,
        history_printable(key));
    for (uint32_t k = 0; k < TXN_KEYS && kind != DATA_READ; k++)
        if (kind == DATA_FLUSHED ||
            (slice_equal(key, txn_key_name(k)) && !cache_of(w)->entries[k].missed))
            cache_of(w)->entries[k] = (struct entry){.invalidated_ms = world.now_ms};
}

static _Noreturn void report(const struct worker *w, uint32_t key)
{
    world_fail("tracking: %d.%u still caches %c, which is stale since %lu ms", w->node->number,
               w->index, 'a' + key, cache_of(w)->entries[key].stale_ms);
}

/* Within one shard, the report of a change comes before the reply to a later read. If it does not, only
 * DATA_FLUSHED makes up for it. */
static void note_read(const struct call *c, uint32_t key)
{
    struct entry *e = &cache_of(c->worker)->entries[key];

    e->missed |= e->stale != 0 && e->stale < c->txn->submitted && c->txn->in_session;
    if (e->cached == 0 && e->invalidated_ms < c->submitted_ms)
        e->cached = c->txn->replied;
}

static void note_write(const struct txn *t, uint32_t key)
{
    FOR_NODES (n) {
        FOR_WORKERS (w, n) {
            struct entry *e = &cache_of(w)->entries[key];

            if (e->cached == 0 || e->cached > t->submitted || e->stale != 0)
                continue;
            e->stale = t->replied;
            e->stale_ms = world.now_ms;
        }
    }
}

void txn_cache_answered(const struct call *c)
{
    const struct txn *t = c->txn;

    if (t->reply.data[0] == '-' || slice_equal(t->reply, slice_str("*-1\r\n")))
        return;
    for (const struct txn_command *command = t->commands; command < t->commands + t->count;
         command++) {
        bool changes = command->kind == TXN_DO_SET || command->kind == TXN_DO_MSET ||
                       command->kind == TXN_DO_RPUSH;

        for (uint32_t k = 0, keys = txn_command_keys(command); k < TXN_KEYS; k++) {
            if (keys >> k & 1 && c->flags & GROUP_TRACKED)
                note_read(c, k);
            if (keys >> k & 1 && changes)
                note_write(t, k);
        }
    }
}

void txn_cache_disconnect(const struct worker *w)
{
    *cache_of(w) = (struct cache){0};
}

/* A lost report may show only with the next answer, which can itself extend the deadline. */
void txn_cache_check(void)
{
    uint64_t limit_ms = 2 * max_u64(world.timeout_ms, 5 * ELECTION_MS) + SLACK_MS;

    FOR_NODES (n) {
        FOR_WORKERS (w, n) {
            for (uint32_t k = 0; k < TXN_KEYS; k++) {
                const struct entry *e = &cache_of(w)->entries[k];

                if (e->stale != 0 &&
                    world.now_ms > max_u64(e->stale_ms, w->frozen_until_ms) + limit_ms)
                    report(w, k);
            }
        }
    }
}

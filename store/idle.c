/* Whether the store needs its periodic store_turn(). Each test mirrors a job that writeback.c, compact.c or
 * preload.c starts by the clock. */
#include "store/engine.h"
#include "store/room.h"

static bool vnode_is_idle(const struct vnode *v, uint64_t until_ms)
{
    const struct compaction *c = &v->compaction;

    if (v->busy || v->want != 0 || v->wants_backfill || v->wants_split || v->renewing ||
        v->next_n > v->reserved)
        return false;
    if (c->running || c->asked || c->sparse_us != 0)
        return false;
    if (v->ruined || lmdb_env_is_unlocked(v->env))
        return false;
    if (v->next_expiry != 0 && v->next_expiry <= until_ms)
        return false;
    return !v->purge || v->standing != STANDING_WHOLE || v->next_tomb == 0 ||
           v->next_tomb > v->horizon_ms;
}

bool store_is_idle(const struct store *s, uint64_t for_us)
{
    if (s->oldest != NULL || s->flushing_count > 0 || s->asked.count > 0 || s->preload.left > 0 ||
        s->appends != NULL || s->compact.erasure != COMPACT_NOT_ERASING ||
        s->trim_us <= s->now_us + for_us)
        return false;
    for (uint32_t i = 0; i < s->open_count; i++)
        if (!vnode_is_idle(s->open[i], s->now_ms + for_us / 1000) ||
            room_needs_reclaim(s, s->open[i]))
            return false;
    return true;
}

/* What store_get() is about to read, fetched into the CPU's cache for many keys at once: each stage asks for the memory
 * that the next one looks at. Runs in the loop thread; changes nothing. */
#include "store/engine.h"

#include "base/check.h"
#include "store/lmdb/lmdb_descent.h"
#include "store/runs/row_cache.h"

enum { WORTH_IT = 4 /* keys: fewer wait as long together as one after the other */ };

struct wanted {
    const struct vnode *vnode;
    struct position pos;
};

/* Those of the positions that have a vnode here; how many. */
static uint32_t find_vnodes(const struct store *s, const struct position *positions, uint32_t count,
                            struct wanted *out)
{
    uint32_t found = 0;

    for (uint32_t i = 0; i < count; i++) {
        struct position pos = positions[i];
        const struct vnode *v = engine_vnode(s, position_partition(&pos, s->conf.q_bits));

        if (v == NULL || v->ruined)
            continue;
        wbuf_prefetch_slot(&v->live, &pos);
        wbuf_prefetch_slot(&v->frozen, &pos);
        __builtin_prefetch(v->env);
        out[found++] = (struct wanted){v, pos};
    }
    return found;
}

void store_prefetch_at(const struct store *s, const struct position *positions, uint32_t count)
{
    struct wanted wanted[LIMIT_PREFETCH];
    struct lmdb_descent descents[LIMIT_PREFETCH];
    struct lmdb_env *envs[LIMIT_PREFETCH];
    struct slice keys[LIMIT_PREFETCH];
    uint32_t in_files = 0, descending = 0;

    ASSERT(count <= LIMIT_PREFETCH);
    if (count < WORTH_IT)
        return;
    count = find_vnodes(s, positions, count, wanted);
    struct residency_mode mode = residency_begin_peek();

    for (const struct wanted *w = wanted; w < wanted + count; w++) {
        const struct vnode *v = w->vnode;

        if (wbuf_prefetch_entry(&v->live, &w->pos) || wbuf_prefetch_entry(&v->frozen, &w->pos) ||
            !v->reading)
            continue;
        envs[in_files] = v->env;
        keys[in_files++] = slice_of(w->pos.b, sizeof w->pos.b);
    }
    const uint32_t in_btrees = row_cache_prefetch(envs, keys, in_files);

    for (uint32_t i = 0; i < in_btrees; i++) {
        struct lmdb_descent *d = &descents[descending];

        d->prefix = load_be64(keys[i].data);
        descending += lmdb_reader_root(envs[i], &d->root);
    }
    residency_end_peek(mode);
    lmdb_descent_run(descents, descending);
}

void store_prefetch(const struct store *s, const struct slice *keys, uint32_t count)
{
    struct position positions[LIMIT_PREFETCH];
    uint32_t found = 0;

    ASSERT(count <= LIMIT_PREFETCH);
    if (count < WORTH_IT)
        return;
    for (uint32_t i = 0; i < count; i++)
        if (keys[i].len <= LIMIT_KEY)
            positions[found++] = position_of(keys[i]);
    store_prefetch_at(s, positions, found);
}

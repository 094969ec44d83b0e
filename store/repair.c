/* What anti-entropy asks of the engine: standing, horizon, and the removal of rows. Loop thread. */
#include "store/engine.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "core/proto/repair.h"
#include "store/fs/file.h"

#define FOUNDED "founded" /* a file in the data directory */

int store_vnode_state(const struct store *s, uint32_t partition, struct store_vnode_state *out)
{
    const struct vnode *v = engine_vnode(s, partition);
    uint64_t since = 0;

    if (v == NULL)
        return -ERR_NOTFOUND;
    /* Anti-entropy does not wait for pages. */
    if (v->live.count + v->hints_live.count > 0)
        since = v->live_since_us;
    if (v->frozen.count + v->hints_frozen.count > 0 && (since == 0 || v->frozen_since_us < since))
        since = v->frozen_since_us;
    bool has_data = v->keys > 0 || v->runs.has_collections;

    *out = (struct store_vnode_state){
        .id = v->id,
        .was_in_sync = v->was_in_sync,
        .generation = s->first_generation + v->writes,
        .flushing = v->asked || s->asked.has[partition] || append_is_pending(s, partition),
        .last_write_ms = v->last_write_ms,
        .late_ms = v->late_ms,
        .root = v->root,
        .keys = v->keys,
        .tombstones = v->tombs,
        .saved_bytes = has_data ? v->runs.saved_bytes : 0,
        .object_bytes = (has_data ? v->object_bytes : 0) + v->live.data_bytes +
                        v->frozen.data_bytes + v->pages_live.page_bytes +
                        v->pages_frozen.page_bytes,
        .buffered_keys =
            v->live.count + v->frozen.count + v->hints_live.count + v->hints_frozen.count,
        .buffered_bytes = v->live.bytes + v->hints_live.bytes + v->pages_live.entries.bytes +
                          vnode_frozen_bytes(v),
    };
    if (since != 0) {
        /* Times of writes are those of turns: none is later than it says. */
        uint64_t age_ms = since < s->now_us ? (s->now_us - since) / 1000 : 0;

        out->dirty_since_ms =
            !v->replayed && s->now_ms > age_ms + 1 ? s->now_ms - age_ms - 1 : REPAIR_DIRTY_REPLAYED;
    }
    out->standing = store_standing(s, partition, &out->horizon_ms);
    return 0;
}

int store_buffered(const struct store *s, uint32_t partition, struct buf *out, uint64_t *lsn)
{
    const struct vnode *v = engine_vnode(s, partition);
    const struct wbuf_entry *e;
    uint32_t cursor = 0;
    int err = 0;

    if (v == NULL)
        return -ERR_NOTFOUND;
    if (v->live.data_bytes > LIMIT_OVERLAY || v->frozen.count > 0 || v->renewing)
        return -ERR_AGAIN;
    while (err == 0 && (e = wbuf_next(&v->live, &cursor)) != NULL)
        err = bucket_is_void(slice_of(e->data, e->len), slice_of(e->data + e->key_at, e->key_len))
                  ? -ERR_AGAIN
                  : buf_append(out, e->data, e->len);
    if (err == 0)
        *lsn = journal_next_lsn(s->journal) - 1;
    return err;
}

/* Is a new ID all that the vnode waits for? Then it has every write that it acknowledged. On a full disk the wait is long. */
static bool lacks_nothing(const struct vnode *v)
{
    unsigned todo = v->want | (v->busy ? v->work.todo : 0);

    return (todo & (VNODE_NEW_ID | VNODE_RENEW | VNODE_REPLACE)) == VNODE_NEW_ID;
}

uint8_t store_standing(const struct store *s, uint32_t partition, uint64_t *horizon_ms)
{
    const struct vnode *v = engine_vnode(s, partition);
    uint32_t standing = v == NULL ? STANDING_MISSING : v->standing;

    if (v != NULL && v->renewing && standing == STANDING_WHOLE && !lacks_nothing(v))
        standing = STANDING_MISSING;
    *horizon_ms = standing == STANDING_MISSING || v->renewing ? 0 : v->horizon_ms;
    return (uint8_t)standing;
}

bool store_founded(const struct store *s)
{
    char path[FILE_PATH];

    file_path(path, "%s/" FOUNDED, s->data_dir);
    return file_find(path) != -ERR_NOTFOUND;
}

int store_note_founded(struct store *s)
{
    return file_replace(s->data_dir, FOUNDED,
                        slice_str("all vnodes of the first ring have been made\n"));
}

bool store_has_vnode(const struct store *s, uint32_t partition)
{
    return vnode_find(s->data_dir, partition) != -ERR_NOTFOUND ||
           commits_expect(s->vnode_conf.commits, partition);
}

void store_set_founding(struct store *s, bool founding)
{
    s->vnode_conf.fresh_standing = founding ? STANDING_WHOLE : STANDING_MISSING;
}

/* What was asked for last of this id is what holds or is on its way to. */
static void begin_mark(struct vnode *v)
{
    if (v->mark_id == v->id)
        return;
    v->mark_id = v->id;
    v->mark_standing = v->standing;
    v->mark_horizon_ms = v->horizon_ms;
}

int store_set_standing(struct store *s, uint32_t partition, uint64_t id, uint8_t standing)
{
    struct vnode *v = engine_vnode(s, partition);

    if (v == NULL)
        return -ERR_NOTFOUND;
    if (v->id != id || v->renewing)
        return -ERR_STALE;
    if (v->standing == standing && !v->busy)
        return 0;
    begin_mark(v);
    v->mark_standing = standing;
    if (standing != STANDING_WHOLE) /* at once: it is not to be believed */
        v->standing = standing;
    if (standing == STANDING_MISSING)
        v->mark_horizon_ms = v->horizon_ms = 0;
    engine_submit(s, v, VNODE_MARK);
    return 0;
}

void engine_mark_stale(struct store *s, struct vnode *v)
{
    /* An empty, incomplete vnode has no deleted value, and its "not found" does not count. */
    if (v->standing == STANDING_WHOLE || v->root != 0 || v->replayed)
        store_set_standing(s, v->partition, v->id, STANDING_AWAY);
}

void store_set_away(struct store *s)
{
    s->away = true;
    /* Recovery has opened those that the journal has writes for, and after a power cut all. */
    for (uint32_t p = 0; p < s->partitions; p++)
        if (s->vnodes[p] != NULL)
            engine_mark_stale(s, s->vnodes[p]);
}

void store_note_late(struct store *s, uint32_t partition)
{
    struct vnode *v = engine_vnode(s, partition);

    if (v == NULL)
        return;
    v->purge = false;
    /* Never the same twice: who has seen the one before must notice. */
    v->late_ms = s->now_ms > v->late_ms ? s->now_ms : v->late_ms + 1;
}

static void forget_horizon(struct store *s, struct vnode *v)
{
    if (v->horizon_ms == 0 && !v->busy)
        return;
    begin_mark(v);
    v->purge = false;
    v->mark_horizon_ms = v->horizon_ms = 0;
    engine_submit(s, v, VNODE_MARK);
}

void store_forget_horizons(struct store *s)
{
    uint64_t now_ms = clock_wall_ms();

    for (uint32_t p = 0; p < s->partitions; p++) {
        struct vnode *v = s->vnodes[p];

        if (v == NULL)
            continue;
        forget_horizon(s, v);
        /* Times in the future would hold back the watermark and the cleanup until they had come. */
        v->late_ms = v->last_write_ms = now_ms;
    }
}

int store_set_horizon(struct store *s, uint32_t partition, uint64_t id, uint64_t horizon_ms,
                      uint64_t late_ms)
{
    struct vnode *v = engine_vnode(s, partition);

    if (v == NULL)
        return -ERR_NOTFOUND;
    if (horizon_ms == 0) {
        forget_horizon(s, v);
        return 0;
    }
    if (v->id != id || v->renewing || v->standing != STANDING_WHOLE ||
        (late_ms != 0 && v->late_ms != late_ms))
        return -ERR_STALE;
    v->purge |= late_ms != 0;
    if (horizon_ms <= v->horizon_ms)
        return 0;
    begin_mark(v);
    if (horizon_ms > v->mark_horizon_ms)
        v->mark_horizon_ms = horizon_ms;
    engine_submit(s, v, VNODE_MARK);
    return 0;
}

int store_remove(struct store *s, uint32_t partition, const struct position *pos, struct slice key,
                 uint64_t *lsn)
{
    int err;

    /* The key may lie in what the next write changes. */
    buf_clear(&s->nothing);
    err = bucket_void(key, &s->nothing);
    if (err != 0)
        return err;
    err = store_put(s, partition, pos, buf_slice(&s->nothing), true, lsn);
    if (err == 0)
        append_note_removal(s, partition);
    return err;
}

int store_verify(struct store *s, uint32_t partition, const struct position *pos, unsigned what)
{
    struct vnode *v = engine_vnode(s, partition);
    struct slice bucket;
    size_t at = 0;
    int rc;

    if (v == NULL)
        return -ERR_NOTFOUND;
    if (v->ruined || v->renewing)
        return 0;
    if (what == REPAIR_BAD_INDEX) {
        engine_mend_indexes(s, v);
        return 0;
    }
    engine_note_reader(s, v);
    rc = mixed_table_get(mixed_table_of(v->env, LMDB_DATA), slice_of(pos->b, sizeof pos->b),
                         &bucket);
    if (rc == -ERR_COLD)
        return rc;
    if (engine_read_failed(s, v, rc) == -ERR_CORRUPT)
        return 0;
    while (rc == 0 && (rc = bucket_next(bucket, &at, &s->reader)) == 1)
        rc = bucket_fits(&s->reader, pos) ? 0 : -ERR_CORRUPT;
    if (rc == -ERR_CORRUPT)
        engine_damaged(s, v, ENGINE_BAD_RECORD);
    else if (what == REPAIR_BAD_LEAF)
        engine_damaged(s, v, "rows are missing from a Merkle leaf, or a sorted run is damaged");
    else if (rc == -ERR_NOTFOUND)
        engine_damaged(s, v, "a lookup does not find a row that a scan finds");
    return 0;
}

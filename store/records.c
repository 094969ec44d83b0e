/* What the loop reads and writes, record by record. Reads look in the live buffer, the frozen buffer, then
 * LMDB; writes go to the live buffer and the journal. Runs in the loop thread. */
#include "store/engine.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/log.h"
#include "core/available/object/object_lifetime.h"
#include "core/available/object/object_summary.h"
#include "store/changes.h"
#include "store/lmdb/lmdb_cursor.h"
#include "store/room.h"
#include "store/row/index_row.h"
#include "store/runs/row_cache.h"

enum {
    OVERDRAFT = 110, /* percent of the bound of buffers beyond which writes are refused, */
    /* Deletes may take so much more while buffers cannot be flushed to a full disk. */
    DELETES = 20,
    /* Bytes of a write that finds room where there is room: a full disk may have a little left. */
    ORDINARY = 64 << 10,
    HINT_BYTES = 40, /* a target, a position and a time */
};

/* --- what a read may meet --- */

int engine_read_failed(struct store *s, struct vnode *v, int err)
{
    if (err == -ERR_INVAL)
        err = -ERR_CORRUPT; /* LMDB met what it never wrote */
    if (err != -ERR_CORRUPT || v->ruined)
        return err;
    log_error("vnode %u: its file is damaged", v->partition);
    s->stats.corrupt_records++;
    v->ruined = v->renewing = true;
    engine_submit(s, v, VNODE_REPLACE);
    return err;
}

static bool is_asked(const struct vnode *v, unsigned todo)
{
    return ((v->want | (v->busy ? v->work.todo : 0)) & todo) != 0;
}

void engine_damaged(struct store *s, struct vnode *v, const char *what)
{
    if (is_asked(v, VNODE_REBUILD))
        return; /* that drops, and counts, all that is damaged */
    log_error("vnode %u: %s", v->partition, what);
    v->renewing = true;
    engine_submit(s, v, VNODE_RENEW | VNODE_REBUILD);
}

void engine_mend_indexes(struct store *s, struct vnode *v)
{
    if (is_asked(v, VNODE_INDEX))
        return;
    log_error("vnode %u: rebuilding the expiry and tombstone indexes, and dropping damaged hints",
              v->partition);
    engine_submit(s, v, VNODE_INDEX);
}

/* --- reading --- */

/* A snapshot may be held as long as nobody writes: it is the newest, and keeps no page from being
 * used again. While the flush thread has the vnode, it is let go of at each turn. */
void engine_note_reader(struct store *s, struct vnode *v)
{
    if (v->reading)
        return;
    v->reading = true;
    if (v->busy) {
        v->reading_next = s->readers;
        s->readers = v;
    }
}

void engine_reset_readers(struct store *s)
{
    s->last_read_vnode = s->last_lookup.vnode = NULL;
    while (s->readers != NULL) {
        struct vnode *v = s->readers;

        s->readers = v->reading_next;
        v->reading = false;
        if (v->env != NULL)
            lmdb_reader_reset(v->env);
    }
}

int engine_show(const struct wbuf_entry *e, struct slice *out)
{
    *out = slice_of(e->data, e->len);
    return bucket_is_void(*out, slice_of(e->data + e->key_at, e->key_len)) ? -ERR_NOTFOUND : 0;
}

/* An object of the bucket is open in s->reader. */
static void remember_read(struct store *s, const struct vnode *v, const struct position *pos,
                          struct slice bucket)
{
    const struct object *o = &s->reader.object;
    struct index_times times = {0};

    index_times_add(&times, o);
    if (!times.alive || times.expiry != 0 || o->sibling_count > 1 ||
        !(object_is_packed(bucket) || o->encoded.len == bucket.len))
        return;
    s->last_read_vnode = v;
    s->last_read = (struct old_row){*pos, NULL, object_digest(o), (uint32_t)bucket.len};
    s->last_read_key_hash = hash64(o->key.data, o->key.len);
}

static void remember_lookup(struct store *s, const struct vnode *v, const struct position *pos,
                            uint64_t lifetime)
{
    s->last_lookup.vnode = v;
    s->last_lookup.pos = *pos;
    s->last_lookup.lifetime = lifetime;
}

/* The row lies under another position. If it has the wanted key, that position is damaged. */
static int judge_similar_row(struct store *s, struct vnode *v, struct slice key,
                             struct slice bucket)
{
    if (bucket_find(bucket, key, &s->reader) == -ERR_NOTFOUND)
        return -ERR_NOTFOUND;
    engine_damaged(s, v, ENGINE_BAD_RECORD);
    return -ERR_CORRUPT;
}

/* As bucket_find(), for the row that the cache has just returned. It computes the checksum of a cached object only once. */
static int find_in_row(struct slice bucket, struct slice key, struct bucket_reader *r)
{
    if (row_cache_is_verified() && object_open_unverified(&r->object, bucket) == 0 &&
        slice_equal(r->object.key, key))
        return 0;
    int err = bucket_find(bucket, key, r);

    if (err == 0 && !object_is_packed(bucket) && r->object.encoded.len == bucket.len)
        row_cache_set_verified();
    return err;
}

int store_get(struct store *s, uint32_t partition, const struct position *pos, struct slice key,
              struct slice *out)
{
    struct vnode *v = engine_vnode(s, partition);
    const struct wbuf_entry *e;
    struct slice bucket;
    int err;

    if (v == NULL)
        return -ERR_NOTFOUND;
    e = wbuf_find(&v->live, pos, key);
    if (e == NULL)
        e = wbuf_find(&v->frozen, pos, key);
    if (e != NULL)
        return engine_show(e, out);
    if (v->ruined)
        return -ERR_CORRUPT;
    engine_note_reader(s, v);
    err = mixed_table_get_position(v->env, slice_of(pos->b, sizeof pos->b), &bucket);
    if (err == LMDB_SIMILAR_ROW)
        return judge_similar_row(s, v, key, bucket);
    if (err == -ERR_NOTFOUND)
        remember_lookup(s, v, pos, LIFETIME_NONE);
    if (err != 0)
        return engine_read_failed(s, v, err);
    err = find_in_row(bucket, key, &s->reader);
    if (err == -ERR_CORRUPT)
        engine_damaged(s, v, ENGINE_BAD_RECORD);
    if (err != 0)
        return err;
    const struct object *o = &s->reader.object;

    *out = o->encoded;
    if (o->sibling_count == 1) /* a read must not pay for a join */
        remember_lookup(s, v, pos, object_lifetime_of_sibling(o->first.flags, o->first.expiry_ms));
    if (residency_was_cold())
        remember_read(s, v, pos, bucket);
    return 0;
}

/* --- writing --- */

int engine_buffer_object(struct vnode *v, const struct position *pos, struct slice object)
{
    struct slice key;
    int err = object_peek_key(object, &key);

    if (err != 0)
        return err;
    return wbuf_put(&v->live, pos, object, (uint32_t)(key.data - object.data), (uint32_t)key.len);
}

int engine_buffer_hint(struct vnode *v, const uint8_t target[16], const struct position *pos,
                       uint64_t time_ms, bool add)
{
    uint8_t data[25];

    memcpy(data, target, 16);
    memcpy(data + 16, &time_ms, 8);
    data[24] = add;
    return wbuf_put(&v->hints_live, pos, slice_of(data, sizeof data), 0, 16);
}

/* A write has been refused until buffers have been flushed. Where it is large, that may take more than what is being
 * flushed, and no flush be due for long. */
static void note_refused(struct store *s, size_t bytes, uint64_t most)
{
    if (s->pool.used - s->flushing_bytes + bytes > most)
        s->in_the_way_lsn = journal_next_lsn(s->journal);
}

/* May a write of so many bytes be taken? On a full disk, the last of the room is for deletes. */
int engine_admit(struct store *s, struct vnode *v, size_t bytes, bool shrinks)
{
    uint64_t percent = s->conf.write_buffer_bytes / 100;
    int err = shrinks ? 0 : room_in_partition(s, v, bytes);

    if (err == 0 && s->pool.used + bytes > percent * ENGINE_PRESSURE_AT && s->pool.used > 0) {
        bool stuck = engine_flush_is_stuck(s);
        uint64_t most = percent * OVERDRAFT;

        /* A replay brings back all of the journal: more, if it could not be flushed. */
        if (stuck && shrinks)
            most = (s->replayed_bytes > most ? s->replayed_bytes : most) + percent * DELETES;

        if ((stuck && !shrinks) || s->pool.used + bytes > most)
            err = stuck ? -ERR_DISKFULL : -ERR_BUSY;
        if (err == -ERR_BUSY)
            note_refused(s, bytes, most);
    }
    if (err == 0 && !shrinks)
        err = room_for(s, v, bytes);
    if (err == 0)
        err = journal_check(s->journal, bytes, shrinks ? JOURNAL_DELETES : JOURNAL_WRITES);
    if (!shrinks && err == 0)
        s->overdrawn_hints = 0;
    else if (err == 0)
        s->futile_retries = 0;
    else if (shrinks && err == -ERR_DISKFULL)
        err = room_await(s);
    if (err == -ERR_DISKFULL)
        s->stats.disk_full++;
    return err;
}

bool store_has_room(struct store *s)
{
    return room_for_any(s, 0) && !engine_flush_is_stuck(s) &&
           journal_check(s->journal, ORDINARY, JOURNAL_WRITES) != -ERR_DISKFULL;
}

bool store_vnode_has_room(struct store *s, uint32_t partition)
{
    const struct vnode *v = engine_vnode(s, partition);

    return store_has_room(s) && (v == NULL || !room_partition_is_full(s, v));
}

/* Another key may share the position, and change the row first. */
static int buffer_with_note(struct store *s, struct vnode *v, const struct position *pos,
                            struct slice object)
{
    bool is_first = position_compare(pos, &s->last_read.pos) == 0 &&
                    wbuf_find_at(&v->live, pos) == NULL && wbuf_find_at(&v->frozen, pos) == NULL;
    int err = engine_buffer_object(v, pos, object);

    if (err != 0 || !is_first)
        return err;
    const struct wbuf_entry *e = s->last_read.entry = wbuf_find_at(&v->live, pos);

    if (hash64(e->data + e->key_at, e->key_len) == s->last_read_key_hash)
        old_rows_add(&v->live, &s->last_read);
    return 0;
}

int store_put(struct store *s, uint32_t partition, const struct position *pos, struct slice object,
              bool shrinks, uint64_t *lsn)
{
    struct vnode *v = engine_vnode(s, partition);
    int err;

    if (v == NULL)
        return -ERR_NOTFOUND;
    err = engine_admit(s, v, object.len + sizeof *pos, shrinks);
    if (err == 0)
        err = v == s->last_read_vnode ? buffer_with_note(s, v, pos, object)
                                      : engine_buffer_object(v, pos, object);
    if (err != 0)
        return err;
    tally_note_put(s, v);
    if (v->change_log != NULL)
        change_log_add(v->change_log, pos);
    *lsn = journal_append(s->journal, JOURNAL_PUT, partition, slice_of(pos->b, sizeof pos->b),
                          object, (struct slice){0});
    engine_note_write(s, v, *lsn);
    return 0;
}

/* A coordinator may add a hint after it has accepted the write, and does not try again. So a busy store still takes a
 * bounded number of hints. */
static int admit_overdrawn_hint(struct store *s)
{
    if (s->overdrawn_hints >= journal_hint_overdraft(s->journal, HINT_BYTES))
        return -ERR_BUSY;
    int err = journal_check(s->journal, HINT_BYTES, JOURNAL_HINTS);

    s->overdrawn_hints += err == 0;
    return err;
}

static int put_hint(struct store *s, uint32_t partition, const uint8_t target[16],
                    const struct position *pos, uint64_t time_ms, bool add, bool shrinks,
                    uint64_t *lsn)
{
    struct vnode *v = engine_vnode(s, partition);
    int err;

    if (v == NULL)
        return -ERR_NOTFOUND;
    err = engine_admit(s, v, HINT_BYTES, shrinks);
    if (err == -ERR_BUSY && add && !shrinks)
        err = admit_overdrawn_hint(s);
    if (err == 0)
        err = engine_buffer_hint(v, target, pos, time_ms, add);
    if (err != 0)
        return err;
    *lsn = journal_append(s->journal, add ? JOURNAL_HINT_ADD : JOURNAL_HINT_REMOVE, partition,
                          slice_of(target, 16), slice_of(pos->b, sizeof pos->b),
                          add ? slice_of(&time_ms, sizeof time_ms) : (struct slice){0});
    engine_note_write(s, v, *lsn);
    return 0;
}

int store_hint_add(struct store *s, uint32_t partition, const uint8_t target[16],
                   const struct position *pos, uint64_t time_ms, uint64_t *lsn)
{
    return put_hint(s, partition, target, pos, time_ms, true, false, lsn);
}

int store_hint_add_for_delete(struct store *s, uint32_t partition, const uint8_t target[16],
                              const struct position *pos, uint64_t time_ms, uint64_t *lsn)
{
    return put_hint(s, partition, target, pos, time_ms, true, true, lsn);
}

int store_hint_remove(struct store *s, uint32_t partition, const uint8_t target[16],
                      const struct position *pos)
{
    uint64_t lsn;

    return put_hint(s, partition, target, pos, 0, false, true, &lsn);
}

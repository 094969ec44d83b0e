/* The queue of appends, and what they must know of the write buffers and the journal. See append.h. Loop thread. */
#include "store/append.h"

#include "base/err.h"
#include "store/engine.h"
#include "store/room.h"

#include <stdlib.h>

enum { QUEUE_BYTES = 64 << 20 };

#define REMOVED_IN_RECOVERY UINT64_MAX

/* The batch and job.left_out follow it. */
struct append {
    struct append *next;
    enum { APPEND_QUEUED, APPEND_RUNNING, APPEND_DONE } stage;
    uint32_t partition;
    struct vnode *vnode; /* while it runs */
    uint64_t vnode_id;
    size_t bytes;
    store_append_fn *done; /* NULL: forgotten */
    void *arg;
    struct vnode_append job;
};

static bool keys_fit(const struct store *s, uint32_t partition, struct row_batch rows)
{
    struct stored_value value;
    struct slice key;

    while (row_batch_next(&rows, &key, &value))
        if (key.len != POSITION_BYTES ||
            position_partition((const struct position *)key.data, s->conf.q_bits) != partition)
            return false;
    return true;
}

int store_append(struct store *s, uint32_t partition, struct slice batch, uint64_t expected_rows,
                 store_append_fn *done, void *arg)
{
    struct vnode *v = engine_vnode(s, partition);
    struct append **end = &s->appends;
    size_t queued = 0;
    struct row_batch rows;

    for (; *end != NULL; end = &(*end)->next)
        queued += (*end)->bytes;
    if (v == NULL || queued >= QUEUE_BYTES)
        return v == NULL ? -ERR_NOTFOUND : -ERR_BUSY;
    int err = row_batch_open(&rows, batch);

    if (err != 0 || !keys_fit(s, partition, rows))
        return err != 0 ? err : -ERR_CORRUPT;
    const size_t bytes = sizeof(struct append) + batch.len + rows.rows;
    struct append *a = malloc(bytes);

    if (a == NULL)
        return -ERR_NOMEM;
    *a = (struct append){.partition = partition, .bytes = bytes, .done = done, .arg = arg};
    a->job.expected_rows = expected_rows;
    a->job.left_out = memset(mempcpy(a + 1, batch.data, batch.len), 0, rows.rows);
    ASSERT(row_batch_open(&a->job.rows, slice_of(a + 1, batch.len)) == 0);
    *end = a;
    v->writes++;
    journal_activate(s->journal); /* deleting the rows on a full disk needs the reserve */
    append_start(s, v);
    return 0;
}

void store_append_set_time(struct store *s, uint64_t now_ms)
{
    s->now_ms = now_ms;
}

void store_append_forget(struct store *s, const void *arg)
{
    for (struct append *a = s->appends; a != NULL; a = a->next)
        if (a->arg == arg)
            a->done = NULL;
}

bool append_is_pending(const struct store *s, uint32_t partition)
{
    const struct append *a = s->appends;

    while (a != NULL && (a->partition != partition || a->stage == APPEND_DONE))
        a = a->next;
    return a != NULL;
}

void append_note_removal(struct store *s, uint32_t partition)
{
    s->removed_lsn[partition] =
        s->journal != NULL ? journal_next_lsn(s->journal) - 1 : REMOVED_IN_RECOVERY;
}

/* A replay repeats old records too. It would put those of a removed key over the appended row, and no later record would follow. */
static bool replay_may_undo(struct store *s, uint32_t partition)
{
    if (s->removed_lsn[partition] == REMOVED_IN_RECOVERY)
        append_note_removal(s, partition);
    return s->removed_lsn[partition] > journal_erased(s->journal);
}

/* Returns whether it has left out another row. */
static bool leave_out_buffered(const struct vnode *v, struct vnode_append *job)
{
    struct row_batch rows = job->rows;
    struct stored_value value;
    struct slice key;
    bool any = false;

    for (uint32_t i = 0; v->live.count + v->frozen.count > 0 && row_batch_next(&rows, &key, &value);
         i++) {
        const struct position *pos = (const struct position *)key.data;

        if (!job->left_out[i] &&
            (wbuf_find_at(&v->live, pos) != NULL || wbuf_find_at(&v->frozen, pos) != NULL))
            job->left_out[i] = any = true;
    }
    return any;
}

static void leave_out_all(struct vnode_append *job)
{
    memset(job->left_out, 1, job->rows.rows);
}

/* The job has the vnode to itself, so no row leaves the file before the answer. */
void append_start(struct store *s, struct vnode *v)
{
    struct vnode_append *jobs = NULL, **end = &jobs;
    uint64_t bytes = 0;

    for (struct append *a = s->appends; a != NULL && !v->busy; a = a->next) {
        if (a->stage != APPEND_QUEUED || engine_vnode(s, a->partition) != v)
            continue;
        a->vnode_id = v->id;
        bytes += a->job.rows.plain_bytes;
        if (v->want != 0 || v->renewing || v->retry_us != 0 || replay_may_undo(s, v->partition) ||
            !room_is_ample(s, v, bytes)) {
            leave_out_all(&a->job);
            a->stage = APPEND_DONE;
            engine_wake(s);
            continue;
        }
        leave_out_buffered(v, &a->job);
        a->stage = APPEND_RUNNING;
        a->vnode = v;
        *end = &a->job;
        end = &a->job.next;
    }
    if (jobs == NULL)
        return;
    v->work.appends = jobs;
    store_note_late(s, v->partition); /* the rows may have any age */
    lmdb_env_make_room(v->env, engine_map_bytes(v, bytes));
    engine_submit(s, v, VNODE_APPEND);
}

void append_collect(struct store *s, struct vnode *v)
{
    const bool is_gone = engine_vnode(s, v->partition) != v;
    bool has_collided = false;

    for (struct append *a = s->appends; a != NULL; a = a->next) {
        if (a->stage != APPEND_RUNNING || a->vnode != v)
            continue;
        a->stage = APPEND_DONE;
        has_collided |= leave_out_buffered(v, &a->job);
        if (is_gone || v->work.renewed || v->work.err == -ERR_CORRUPT)
            a->job.error = -ERR_STALE;
        if (v->work.err != 0)
            leave_out_all(&a->job);
    }
    v->work.appends = NULL;
    if (is_gone)
        return;
    v->writes++;
    v->last_write_ms = s->now_ms;
    store_note_late(s, v->partition);
    free(v->change_log); /* a backup then compares the leaves */
    v->change_log = NULL;
    if (!has_collided)
        return;
    /* Such a write may have missed the row that it hides. Until a flush, the count of keys and the Merkle tree would show both. */
    tally_forget(v);
    store_flush(s, v->partition, true);
}

void append_turn(struct store *s)
{
    for (struct append **at = &s->appends; *at != NULL;) {
        struct append *a = *at;
        struct vnode *v = engine_vnode(s, a->partition);

        if (a->stage == APPEND_QUEUED && v == NULL) {
            a->stage = APPEND_DONE;
            a->job.error = -ERR_STALE;
        } else if (a->stage == APPEND_QUEUED) {
            append_start(s, v);
        }
        if (a->stage != APPEND_DONE) {
            at = &a->next;
            continue;
        }
        *at = a->next;
        if (a->done != NULL)
            a->done(a->arg, &(struct store_appended){a->job.error, a->partition, a->vnode_id,
                                                     a->job.rows, a->job.left_out});
        free(a);
    }
}

void append_close(struct store *s)
{
    while (s->appends != NULL) {
        struct append *a = s->appends;

        s->appends = a->next;
        free(a);
    }
}

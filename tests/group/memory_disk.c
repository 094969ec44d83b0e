/* The disk has two images. `live` is what the replica sees. `synced` is what survives a power cut.
 * The writes that separate them wait in a queue. A flush is two such writes, so it follows the appends
 * of its entries to the disk. */
#include "tests/group/memory_disk.h"

#include "base/err.h"
#include "base/hash.h"
#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/group/group_everysec.h"
#include "tests/group/memory_disk_state.h"

#include <stdlib.h>

/* The log is discarded although a follower needs it once it is this many flushes long. */
#define FLUSHES_KEPT 4
#define SPAN_ROWS    64
#define SAVED_PIECES 4 /* one in so many checkpoints survives a restart */

/* Writes. */

/* Takes over the write's items. */
static void enqueue(struct memory_disk *d, const struct write *w)
{
    if (d->queued == d->capacity) {
        d->capacity = d->capacity ? 2 * d->capacity : 8;
        d->queue = allocated(realloc(d->queue, d->capacity * sizeof *d->queue));
    }
    d->queue[d->queued++] = *w;
}

static void persist(struct memory_disk *d, size_t count)
{
    ASSERT(count <= d->queued);
    if (count == 0)
        return;
    for (size_t i = 0; i < count; i++) {
        memory_image_write(&d->synced, &d->queue[i]);
        memory_items_free(&d->queue[i].items);
    }
    d->queued -= count;
    d->position += count;
    memmove(d->queue, d->queue + count, d->queued * sizeof *d->queue);
}

static void drop_writes(struct memory_disk *d, size_t kept)
{
    while (d->queued > kept)
        memory_items_free(&d->queue[--d->queued].items);
}

/* Ends the life of all that the previous callback returned. */
static struct memory_disk *expire(struct memory_disk *d)
{
    if (d->lent != NULL)
        explicit_bzero(d->lent, d->lent_len);
    free(d->lent);
    d->lent = NULL;
    d->cursor = 0;
    return d;
}

static struct data_row lend(struct memory_disk *d, struct slice key, struct slice value)
{
    expire(d);
    d->lent_len = key.len + value.len;
    d->lent = allocated(malloc(d->lent_len + 1));
    return (struct data_row){copy_to(d->lent, key), copy_to(d->lent + key.len, value)};
}

static void perform(struct memory_disk *d, const struct write *w)
{
    memory_image_write(&d->live, w);
    enqueue(d, w);
    if (w->kind == APPEND ? !group_fragment_skips_sync(&w->items.at[0]->entry) : w->kind != COMPACT)
        d->strict = d->position + d->queued;
    d->admitted = 0;
    d->describable = false;
    expire(d);
}

static void notice_damage(struct memory_disk *d)
{
    if (d->live.damaged)
        return;
    d->live.damaged = d->loading = true;
    enqueue(d, &(struct write){.kind = DAMAGE});
}

static bool must_wait(struct memory_disk *d)
{
    bool wait = d->faults.again > 0 && rand_below(&d->rand, 100) < d->faults.again;

    d->loading |= wait;
    return wait;
}

/* The callbacks of Raft. */

static void disk_save_vote(void *context, const struct raft_vote *vote)
{
    perform(context, &(struct write){VOTE, .vote = *vote});
}

static int disk_append(void *context, const struct raft_entry *entry)
{
    struct memory_disk *d = context;
    struct write w = {.kind = APPEND};

    if (d->faults.full && entry->data.len >= d->admitted) {
        expire(d);
        return -ERR_DISKFULL;
    }
    memory_items_insert(&w.items, 0, memory_item_new(*entry, (struct data_row){0}));
    uint64_t marker = group_everysec_marker(entry, d->live.marker, d->boot);

    if (marker != d->live.marker)
        perform(d, &(struct write){MARK, .index = marker});
    perform(d, &w);
    return 0;
}

static void disk_truncate(void *context, uint64_t from)
{
    perform(context, &(struct write){TRUNCATE, .index = from});
}

static void disk_compact(void *context, const struct raft_base *base)
{
    struct memory_disk *d = context;

    ASSERT(base->point.index <= d->flushed.index);
    perform(d, &(struct write){COMPACT, .base = *base});
}

static uint64_t disk_term_at(void *context, uint64_t index)
{
    return entry_of(&expire(context)->live, index)->term;
}

static int disk_entry_at(void *context, uint64_t index, struct raft_entry *out)
{
    struct memory_disk *d = expire(context);
    const struct raft_entry *entry = entry_of(&d->live, index);

    if (must_wait(d))
        return -ERR_AGAIN;
    *out = *entry;
    out->data = lend(d, entry->data, slice_of(NULL, 0)).key;
    return 0;
}

const struct raft_entry *memory_disk_entry(const struct memory_disk *d, uint64_t index)
{
    return entry_of(&d->live, index);
}

static struct snapshot *snapshot_of(struct memory_disk *d, const struct node_id *to)
{
    for (size_t i = 0; i < SNAPSHOTS; i++)
        if (node_id_equal(&d->snapshots[i].to, to))
            return &d->snapshots[i];
    return NULL;
}

static void snapshot_free(struct snapshot *s)
{
    for (size_t i = 0; i < RAFT_SNAPSHOT_WINDOW; i++) {
        buf_free(&s->window[i]);
        buf_free(&s->cursors[i]);
    }
    buf_free(&s->next_key);
    buf_free(&s->unsent);
    *s = (struct snapshot){0};
}

static int disk_snapshot_open(void *context, const struct node_id *to, uint64_t least,
                              struct raft_point *start)
{
    struct memory_disk *d = expire(context);
    struct snapshot *s = snapshot_of(d, &(struct node_id){0});

    ASSERT(s != NULL && snapshot_of(d, to) == NULL && least <= d->live.applied.index);
    if (must_wait(d) || d->between_fragments)
        return -ERR_AGAIN;
    s->to = *to;
    *start = d->flushed.index >= least ? d->flushed : d->live.applied;
    return 0;
}

/* A piece is read when it is first asked for, so the pieces show different moments. */
static int read_piece(struct memory_disk *d, struct snapshot *s)
{
    const struct items *rows = &d->live.rows;
    bool equal;
    size_t at = memory_rows_seek(rows, slice_of(s->next_key.data, buf_len(&s->next_key)), &equal);
    struct buf *piece = &s->window[s->pieces % RAFT_SNAPSHOT_WINDOW];
    int err = 0;

    ASSERT(!s->last && s->pieces - s->released < RAFT_SNAPSHOT_WINDOW);
    buf_clear(piece);
    for (uint32_t n = 0; n < d->options.piece_rows && at < rows->count; at++) {
        const struct data_row *row = &rows->at[at]->row;
        struct data_effect added;
        struct data_row_key next;

        /* The change stream has thousands of rows. In tiny pieces they would outlast the tiny log. */
        n += row->key.data[0] != DATA_SPACE_CHANGES || at % 200 == 0;
        buf_clear(&s->next_key);
        if (rows->at[at]->damaged)
            notice_damage(d);
        if (data_snapshot_skips(&s->filter, *row, &next)) {
            at = memory_rows_seek(rows, data_row_slice(&next), &equal) - 1;
            err |= buf_append(&s->next_key, next.bytes, next.len);
            continue;
        }
        err |= data_effects_add(piece, DATA_EFFECT_PUT, row->key, &row->value, 1, &added);
        err |= buf_append(&s->next_key, row->key.data, row->key.len);
        err |= buf_append(&s->next_key, "", 1);
    }
    s->last = at == rows->count;
    s->pieces++;
    d->sent_at = d->live.applied.index;
    return err;
}

static int read_exact_piece(struct memory_disk *d, struct snapshot *s)
{
    struct buf *piece = &s->window[s->pieces % RAFT_SNAPSHOT_WINDOW];
    int err = 0;

    if (s->pieces == 0) {
        for (s->point = d->live.applied; !s->last; s->pieces = 0) {
            err |= read_piece(d, s);
            err |= buf_append_string(&s->unsent, buf_slice(piece));
        }
    }
    if (err != 0)
        return err;
    struct slice rest = buf_slice(&s->unsent);
    uint64_t len = 0;
    const uint8_t *bytes = varint_load(rest.data, rest.data + rest.len, &len);

    ASSERT(bytes != NULL);
    buf_clear(piece);
    err = len > 0 ? buf_append(piece, bytes, len) : 0;
    buf_consume(&s->unsent, (size_t)(bytes - rest.data) + len);
    s->last = buf_len(&s->unsent) == 0;
    s->pieces++;
    d->sent_at = d->live.applied.index;
    return err;
}

static void disk_snapshot_enlarge(void *context, const struct node_id *to, bool exact)
{
    snapshot_of(expire(context), to)->exact = exact;
}

static struct raft_point disk_snapshot_point(void *context, const struct node_id *to)
{
    return snapshot_of(context, to)->point;
}

/* A cursor is the filter and the next key. An exact snapshot has one byte instead, because this model cannot resume it. */
static int read_next_piece(struct memory_disk *d, struct snapshot *s)
{
    struct buf *cursor = &s->cursors[s->pieces % RAFT_SNAPSHOT_WINDOW];
    int err = (s->exact ? read_exact_piece : read_piece)(d, s);

    buf_clear(cursor);
    err |= buf_append(cursor, &s->filter, s->exact ? 1 : sizeof s->filter);
    if (!s->exact && buf_len(&s->next_key) > 0)
        err |= buf_append(cursor, buf_head(&s->next_key), buf_len(&s->next_key));
    return err;
}

static struct slice disk_snapshot_cursor(void *context, const struct node_id *to, uint64_t piece)
{
    return buf_slice(&snapshot_of(context, to)->cursors[piece % RAFT_SNAPSHOT_WINDOW]);
}

static int disk_snapshot_seek(void *context, const struct node_id *to, struct slice cursor)
{
    struct snapshot *s = snapshot_of(expire(context), to);

    if (s->exact || cursor.len <= sizeof s->filter ||
        buf_append(&s->next_key, cursor.data + sizeof s->filter, cursor.len - sizeof s->filter) !=
            0)
        return -ERR_FORMAT;
    memcpy(&s->filter, cursor.data, sizeof s->filter);
    return 0;
}

static int disk_snapshot_read(void *context, const struct node_id *to, uint64_t piece,
                              struct slice *data, bool *last)
{
    struct memory_disk *d = expire(context);
    struct snapshot *s = snapshot_of(d, to);

    ASSERT(s != NULL && s->released <= piece && piece <= s->pieces);
    if (must_wait(d) || (d->between_fragments && !d->live.damaged))
        return -ERR_AGAIN;
    if (piece == s->pieces && read_next_piece(d, s) != 0)
        return -ERR_NOMEM;
    if (d->live.damaged)
        return -ERR_CORRUPT;
    *data = lend(d, buf_slice(&s->window[piece % RAFT_SNAPSHOT_WINDOW]), slice_of(NULL, 0)).key;
    *last = s->last && piece + 1 == s->pieces;
    return 0;
}

static void disk_snapshot_release(void *context, const struct node_id *to, uint64_t piece)
{
    struct snapshot *s = snapshot_of(expire(context), to);

    ASSERT(s != NULL && s->released < piece && piece <= s->pieces);
    s->released = piece;
}

static void disk_snapshot_close(void *context, const struct node_id *to)
{
    struct snapshot *s = snapshot_of(expire(context), to);

    ASSERT(s != NULL);
    snapshot_free(s);
}

static void drop_staged(struct memory_disk *d)
{
    memory_items_free(&d->staged);
    d->staged_pieces = 0;
    buf_free(&d->checkpoint);
    buf_free(&d->saved_checkpoint);
}

/* Without memory it stays empty, as if the staged rows were lost. */
static void set_checkpoint(struct buf *to, struct slice checkpoint)
{
    buf_clear(to);
    (void)buf_append(to, checkpoint.data, checkpoint.len);
}

static int disk_snapshot_stage(void *context, uint64_t piece, struct slice data, bool resumed,
                               struct slice checkpoint)
{
    struct memory_disk *d = expire(context);

    if (d->faults.full)
        return -ERR_DISKFULL;
    if (must_wait(d))
        return -ERR_AGAIN;
    if (checkpoint.len > 0 && (resumed || piece > 0) && buf_len(&d->checkpoint) == 0)
        return -ERR_STALE;
    if (piece == 0 && !resumed)
        drop_staged(d);
    if (piece == 0)
        d->staged_pieces = 0;
    ASSERT(piece == d->staged_pieces);
    int err = memory_rows_apply(&d->staged, data);

    d->staged_pieces += err == 0;
    if (err != 0 || checkpoint.len == 0)
        return err;
    set_checkpoint(&d->checkpoint, checkpoint);
    if (piece % SAVED_PIECES == 0)
        set_checkpoint(&d->saved_checkpoint, checkpoint);
    return 0;
}

static bool disk_snapshot_ready(void *context)
{
    return !must_wait(context);
}

static struct slice disk_snapshot_checkpoint(void *context)
{
    return buf_slice(&((struct memory_disk *)context)->checkpoint);
}

static void disk_install(void *context, const struct raft_base *base, uint64_t complete,
                         bool keep_log)
{
    struct memory_disk *d = context;

    /* A forced recovery of an empty replica installs no rows. */
    if (complete == 1)
        drop_staged(d);
    else
        ASSERT(d->staged_pieces > 0);
    perform(d, &(struct write){INSTALL, .base = *base, .applied = base->point, .complete = complete,
                               .keep_log = keep_log, .items = memory_items_copy(&d->staged, true)});
    drop_staged(d);
    d->flushed = base->point;
    d->flushing = d->between_fragments = false;
    for (size_t i = 0; i < d->job_count; i++)
        d->jobs[i].flushed.index = 0;
}

/* The other callbacks. */

static void disk_describe(void *context, uint64_t index, struct raft_entry *out)
{
    struct memory_disk *d = context;

    ASSERT(d->describable);
    *out = *entry_of(&d->live, index);
    if (out->kind != RAFT_ENTRY_CONFIG)
        out->data = slice_of(NULL, 0);
}

static int disk_admits(void *context, size_t bytes, bool frees)
{
    struct memory_disk *d = expire(context);

    if (d->faults.full || (d->faults.nearly_full && !frees))
        return -ERR_DISKFULL;
    if (bytes >= d->admitted)
        d->admitted = bytes + 1;
    return 0;
}

/* With too many jobs, the newest one takes over the work of another. */
static struct job *add_job(struct memory_disk *d)
{
    if (d->job_count < JOBS)
        d->jobs[d->job_count++] = (struct job){0};
    d->jobs[d->job_count - 1].position = d->position + d->queued;
    return &d->jobs[d->job_count - 1];
}

static bool disk_sync(void *context, struct raft_mark mark)
{
    struct memory_disk *d = expire(context);

    add_job(d)->mark = mark;
    if (d->live.marker == 0 || d->strict > d->position || d->faults.stalled || d->faults.failed)
        return false;
    d->written = d->position + d->queued;
    return true;
}

static void flush_if_due(struct memory_disk *d)
{
    struct image *live = &d->live;

    /* As in the store, the rows of a snapshot soon suffice for a forced recovery. */
    bool completes = live->marker != 0 && d->flushed.index < live->complete &&
                     live->complete <= live->applied.index;

    if (d->flushing || live->damaged || d->between_fragments ||
        (live->applied.index < d->flushed.index + d->options.flush_entries && !completes))
        return;
    if (live->applied.index > live->complete)
        live->complete = live->applied.index;
    for (enum write_kind kind = HALF_FLUSH; kind <= FLUSH; kind++)
        enqueue(d, &(struct write){kind, .applied = live->applied, .complete = live->complete,
                                   .salt = rand_next(&d->rand),
                                   .items = memory_items_copy(&live->rows, true)});
    add_job(d)->flushed = live->applied;
    d->flushing = true;
}

static int disk_apply(void *context, const struct raft_entry *entry)
{
    struct memory_disk *d = context;
    int err = 0;

    ASSERT(entry->index == d->live.applied.index + 1);
    ASSERT(entry->term == entry_of(&d->live, entry->index)->term);
    flush_if_due(d);
    if (!d->between_fragments &&
        entry->index > d->flushed.index + 2 * (uint64_t)d->options.flush_entries)
        err = -ERR_AGAIN;
    else if (entry->kind == RAFT_ENTRY_DATA)
        err = memory_rows_apply(&d->live.rows, group_fragment_effects(entry));
    if (err == 0 && entry->kind == RAFT_ENTRY_DATA)
        d->between_fragments = group_fragment_continues(entry);
    if (err == 0)
        d->live.applied = point_of(entry);
    expire(d);
    return err;
}

static int read_row(struct memory_disk *d, size_t at, struct data_row *row)
{
    expire(d);
    if (at == d->live.rows.count)
        return -ERR_NOTFOUND;
    const struct item *item = d->live.rows.at[at];

    if (item->damaged) {
        notice_damage(d);
        return -ERR_CORRUPT;
    }
    *row = lend(d, item->row.key, item->row.value);
    d->cursor = at + 1;
    return 0;
}

static int disk_get(void *context, struct slice key, struct slice *value)
{
    struct memory_disk *d = context;
    struct data_row row = {0};
    bool equal;
    size_t at = memory_rows_seek(&d->live.rows, key, &equal);
    int err = read_row(d, equal ? at : d->live.rows.count, &row);

    *value = row.value;
    d->cursor = 0;
    return err;
}

static int disk_seek(void *context, struct slice key, struct data_row *row)
{
    struct memory_disk *d = context;
    bool equal;

    return read_row(d, memory_rows_seek(&d->live.rows, key, &equal), row);
}

static int disk_next(void *context, struct data_row *row)
{
    struct memory_disk *d = context;

    ASSERT(d->cursor > 0);
    return read_row(d, d->cursor, row);
}

/* A span ends after a few rows, so that the tiny values of a simulation need several. */
static int disk_limit_span(void *context, struct slice from, struct data_row_key *end,
                           bool is_large)
{
    struct memory_disk *d = expire(context);
    bool equal;
    size_t at = memory_rows_seek(&d->live.rows, from, &equal) + 1 + rand_below(&d->rand, SPAN_ROWS);

    if (rand_below(&d->rand, 8) == 0)
        return is_large ? DATA_SPAN_BUSY : DATA_DECLINED;
    if (at < memory_rows_seek(&d->live.rows, data_row_slice(end), &equal)) {
        end->len = 0;
        data_row_add_bytes(end, d->live.rows.at[at]->row.key);
    }
    return 0;
}

static void disk_mark_damaged(void *context)
{
    notice_damage(expire(context));
}

static uint64_t disk_count_rows(void *context)
{
    return 1 + expire(context)->live.rows.count;
}

static bool disk_drop_rows(void *context, uint64_t snapshot_bytes)
{
    struct memory_disk *d = expire(context);

    (void)snapshot_bytes;
    if (!d->faults.full || d->faults.drops_rows == NULL || !d->faults.drops_rows(d))
        return false;
    d->faults.full = d->faults.nearly_full = false;
    notice_damage(d);
    return true;
}

static struct raft_point discardable(const struct memory_disk *d, uint64_t log_needed)
{
    const struct memory_disk_options *o = &d->options;
    uint64_t index = d->flushed.index > o->kept_entries ? d->flushed.index - o->kept_entries : 0;
    uint64_t most = FLUSHES_KEPT * (uint64_t)o->flush_entries;
    uint64_t archived = memory_rows_log_needed(&d->live.rows, d->live.base.point.index);

    /* As in the store, a snapshot of more rows may keep more of the log, until its receiver has replayed that. */
    if (log_needed < d->sent_at)
        most += d->live.rows.count;
    if (log_needed < index && index - log_needed < most)
        index = log_needed;
    if (archived < index && !d->faults.nearly_full && !d->faults.full)
        index = archived;
    if (d->live.damaged || index <= d->live.base.point.index)
        return (struct raft_point){0};
    return point_of(entry_of(&d->live, index));
}

static void disk_turn(void *context, uint64_t log_needed, bool receiving,
                      struct group_disk_news *news)
{
    struct memory_disk *d = expire(context);
    const struct memory_disk_faults *f = &d->faults;

    d->describable = false;
    if (!receiving)
        drop_staged(d);
    flush_if_due(d);
    *news = (struct group_disk_news){
        .synced = d->mark,
        .discard = discardable(d, log_needed),
        .damaged = d->live.damaged,
        .unfit = f->nearly_full || f->full || f->stalled,
        .space = (f->nearly_full && !f->slow_flush) || f->full ? SPACE_SHORT : SPACE_AMPLE,
        .admission = f->nearly_full || f->full ? SPACE_FULL
                     : f->throttled            ? SPACE_THROTTLED
                                               : SPACE_OPEN,
        .failed = f->failed};
}

static const struct group_disk callbacks = {
    .log = {.save_vote = disk_save_vote,
            .append = disk_append,
            .truncate = disk_truncate,
            .compact = disk_compact,
            .term_at = disk_term_at,
            .entry_at = disk_entry_at,
            .snapshot_open = disk_snapshot_open,
            .snapshot_read = disk_snapshot_read,
            .snapshot_enlarge = disk_snapshot_enlarge,
            .snapshot_point = disk_snapshot_point,
            .snapshot_release = disk_snapshot_release,
            .snapshot_close = disk_snapshot_close,
            .snapshot_cursor = disk_snapshot_cursor,
            .snapshot_seek = disk_snapshot_seek,
            .snapshot_stage = disk_snapshot_stage,
            .snapshot_ready = disk_snapshot_ready,
            .snapshot_checkpoint = disk_snapshot_checkpoint,
            .install = disk_install},
    .describe = disk_describe,
    .admits = disk_admits,
    .sync = disk_sync,
    .apply = disk_apply,
    .get = disk_get,
    .seek = disk_seek,
    .next = disk_next,
    .limit_span = disk_limit_span,
    .mark_damaged = disk_mark_damaged,
    .snapshot_bytes = disk_count_rows,
    .drop_rows = disk_drop_rows,
    .turn = disk_turn,
};

/* The owner's functions. */

static void roll_back_checkpoint(struct memory_disk *d)
{
    struct raft_checkpoint saved, newest;
    uint8_t bytes[RAFT_CHECKPOINT_BYTES];

    if (raft_checkpoint_decode(buf_slice(&d->saved_checkpoint), &saved) != 0 ||
        raft_checkpoint_decode(buf_slice(&d->checkpoint), &newest) != 0) {
        drop_staged(d);
        return;
    }
    saved.complete = newest.complete;
    set_checkpoint(&d->checkpoint, slice_of(bytes, raft_checkpoint_encode(&saved, bytes)));
}

/* Forget all that is only in the memory of the process. */
static void reload(struct memory_disk *d)
{
    expire(d);
    roll_back_checkpoint(d);
    for (size_t i = 0; i < SNAPSHOTS; i++)
        snapshot_free(&d->snapshots[i]);
    memory_image_free(&d->live);
    d->live = memory_image_copy(&d->synced, true);
    for (size_t i = 0; i < d->queued; i++)
        memory_image_write(&d->live, &d->queue[i]);
    if (d->live.damaged)
        d->live.applied = d->live.base.point;
    d->flushed = d->live.applied;
    d->mark = (struct raft_mark){0};
    d->strict = d->written = d->job_count = d->admitted = 0;
    d->flushing = d->loading = d->between_fragments = false;
}

struct memory_disk *memory_disk_new(const struct raft_stored *stored,
                                    const struct memory_disk_options *options)
{
    struct memory_disk *d = allocated(calloc(1, sizeof *d));

    d->options = *options;
    d->boot = 1;
    if (options->flush_entries == 0)
        d->options.flush_entries = 1024;
    if (options->piece_rows == 0)
        d->options.piece_rows = 64;
    rand_seed(&d->rand, options->seed);
    d->synced = (struct image){stored->vote, stored->base, stored->base.point,
                               .complete = stored->complete};
    reload(d);
    return d;
}

void memory_disk_free(struct memory_disk *d)
{
    if (d == NULL)
        return;
    drop_writes(d, 0);
    drop_staged(d);
    reload(d);
    memory_image_free(&d->live);
    memory_image_free(&d->synced);
    free(d->queue);
    free(d);
}

static void remove_marker(struct memory_disk *d)
{
    persist(d, d->queued);
    if (group_everysec_lost_power(d->synced.marker, d->boot)) {
        memory_disk_renew_voter(d);
        d->synced.lost_power = true;
    }
    d->synced.marker = 0;
    d->is_everysec = true;
    reload(d);
}

const struct group_disk *memory_disk_open(struct memory_disk *d)
{
    const struct image *live = &d->live;

    if (d->faults.failed) {
        memory_disk_crash(d, true);
        memory_disk_renew_voter(d);
        d->faults.failed = false;
    }
    reload(d);
    if (live->marker != 0)
        remove_marker(d);
    d->describable = true;
    d->interface = callbacks;
    d->interface.log.context = d;
    d->interface.stored =
        (struct raft_stored){.vote = live->vote,
                             .base = live->base,
                             .applied = live->applied.index,
                             .complete = live->complete,
                             .complete_flushed = d->is_everysec && live->complete_flushed,
                             .damaged = live->damaged};
    d->interface.lost_power = live->lost_power;
    d->interface.last_index = last_index(live);
    return &d->interface;
}

bool memory_disk_busy(const struct memory_disk *d)
{
    return (d->job_count > 0 || d->loading) && !d->faults.stalled && !d->faults.failed;
}

bool memory_disk_work(struct memory_disk *d)
{
    if (!memory_disk_busy(d))
        return false;
    d->loading = false;
    if (d->job_count == 0)
        return true;
    struct job job = d->jobs[0];

    memmove(d->jobs, d->jobs + 1, --d->job_count * sizeof job);
    persist(d, job.position - d->position);
    if (job.mark.writes != 0)
        d->mark = job.mark;
    if (job.flushed.index != 0) {
        d->flushed = job.flushed;
        d->flushing = false;
    }
    return true;
}

struct memory_disk_faults *memory_disk_faults(struct memory_disk *d)
{
    return &d->faults;
}

void memory_disk_crash(struct memory_disk *d, bool power_cut)
{
    size_t kept = rand_below(&d->rand, d->queued + 1);

    if (rand_below(&d->rand, 2) == 0)
        kept = power_cut ? 0 : d->queued;
    if (!power_cut && d->position + kept < d->written)
        kept = d->written - d->position;
    d->boot += power_cut;
    drop_writes(d, kept);
    if (power_cut)
        persist(d, kept);
    reload(d);
}

struct memory_disk *memory_disk_backup(const struct memory_disk *d)
{
    struct memory_disk *copy = memory_disk_new(&(struct raft_stored){0}, &d->options);
    struct rand rand = d->rand;

    rand_seed(&copy->rand, rand_next(&rand) + d->position);
    copy->synced = memory_image_copy(&d->synced, false);
    reload(copy);
    return copy;
}

void memory_disk_renew_voter(struct memory_disk *d)
{
    ASSERT(d->queued == 0);
    d->synced.vote.voter = rand_next(&d->rand) | 1;
    d->synced.vote.voted_for = d->synced.marker = 0;
    d->synced.lost_power = false;
    d->live.vote = d->synced.vote;
}

bool memory_disk_damage(struct memory_disk *d)
{
    if (d->live.rows.count == 0)
        return false;
    d->live.rows.at[rand_below(&d->rand, d->live.rows.count)]->damaged = true;
    return true;
}

void memory_disk_scrub(struct memory_disk *d)
{
    if (memory_rows_damaged(&d->live.rows))
        notice_damage(d);
}

void memory_disk_inspect(const struct memory_disk *d, bool synced, struct memory_disk_facts *out)
{
    const struct image *image = synced ? &d->synced : &d->live;
    uint64_t base = image->base.point.index, last = last_index(image);

    *out = (struct memory_disk_facts){
        .vote = image->vote,
        .config = image->base.config,
        .base_index = base,
        .last_index = last,
        .last_term = last > base ? entry_of(image, last)->term : image->base.point.term,
        .applied = image->applied.index,
        .complete = image->complete,
        .marker = image->marker,
        .damaged = image->damaged || memory_rows_damaged(&image->rows),
    };
    for (uint64_t i = last; i > base && i > out->config.index; i--)
        if (entry_of(image, i)->kind == RAFT_ENTRY_CONFIG)
            ASSERT(raft_config_decode(entry_of(image, i)->data, &out->config) == 0);
    if (out->config.era > out->vote.era)
        out->vote.era = out->config.era;
    out->between_fragments = d->between_fragments;
}

size_t memory_disk_count_rows(const struct memory_disk *d, struct slice prefix)
{
    size_t count = 0;

    for (size_t i = 0; i < d->live.rows.count; i++)
        count += slice_has_prefix(d->live.rows.at[i]->row.key, prefix);
    return count;
}

const struct data_row *memory_disk_row(const struct memory_disk *d, size_t place)
{
    return place < d->live.rows.count ? &d->live.rows.at[place]->row : NULL;
}

/* Pins sort after all tables. */
bool memory_disk_is_pinned(const struct memory_disk *d, size_t place)
{
    struct slice key = memory_disk_row(d, place)->key;

    if (key.data[0] != DATA_SPACE_EPOCH || key.len < DATA_TABLE_PREFIX + 8 ||
        (key.data[DATA_TABLE_PREFIX - 1] != DATA_TABLE_ELEMENT &&
         key.data[DATA_TABLE_PREFIX - 1] != DATA_TABLE_RETAINED))
        return false;
    for (const struct data_row *row; (row = memory_disk_row(d, ++place)) != NULL;)
        if (row->key.data[0] == DATA_SPACE_PINS &&
            memcmp(row->key.data + DATA_TABLE_PREFIX, key.data + DATA_TABLE_PREFIX, 8) == 0)
            return true;
    return false;
}

uint64_t memory_disk_digest(const struct memory_disk *d, uint64_t *applied)
{
    uint64_t digest = 0;

    for (size_t i = 0; i < d->live.rows.count; i++) {
        const struct item *item = d->live.rows.at[i];

        digest = hash64_seed(item->bytes, item->row.key.len + item->row.value.len,
                             digest + item->row.key.len);
    }
    *applied = d->live.applied.index;
    return digest;
}

/* Sends snapshots. Runs in the event loop; background jobs read the rows.
 *
 *   piece   checksum(8) kind(1) last(1) stream(8), then a row batch (base/row_batch.h) or effects (core/linearizable/data/data_effects.h)
 *   cursor  version(1) scan_ended(1) between_fragments(1) index(8) term(8) time_ms(8) revision(8) epoch(8) generation(8) next key
 *
 * The checksum covers the rest, and is seeded with the number of the piece. The stream is random. Pieces
 * are read from the file alone, so a snapshot starts at the last flushed entry. An exact one continues with the
 * log's effects, up to the last entry that the file may have shown. */
#include "store/group/disk_replica.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/cpu.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/varint.h"
#include "core/linearizable/group/group_fragment.h"
#include "core/protocol.h"

#include <stdlib.h>

enum {
    HURRY_US = 2000000,
    BURST_US = 50000,
    WINDOW_BYTES = 8 << 20, /* of all senders of a worker; each may always have one piece */
    KEPT_PIECES = 2 * RAFT_SNAPSHOT_WINDOW, /* in flight or read ahead */
    READ_STEPS = 16, /* of a scan in a row, as many bytes as a step of a flush */
    BATCH_STEPS = 2, /* for a row batch, which may have to carry a dictionary */
    LOG_PIECE_BYTES = 1 << 20,
    CURSOR_HEAD = 51
};

static_assert(CURSOR_HEAD + RUN_KEY_MAX <= RAFT_CURSOR_BYTES, "a cursor holds any key");

/* What happens to the next piece. */
enum sender_step {
    SENDER_IDLE,
    SENDER_WANTED,  /* it waits for the throttle, the rows' job or the log */
    SENDER_READING, /* a job reads it from the file */
    SENDER_ENDED    /* there is none, or `read.status` is an error */
};

struct disk_sender {
    struct node_id to;
    uint64_t stream;
    enum sender_step step;
    bool closed;
    struct disk_read read;
    uint64_t first, sealed; /* the pieces between them are kept for a repetition */
    struct buf pieces[KEPT_PIECES];
    struct cursor {
        size_t len;
        uint8_t bytes[RAFT_CURSOR_BYTES];
    } cursors[KEPT_PIECES];
    uint64_t due_us; /* of the next read, by the rate limit */
    struct copy_throttle throttle;

    bool exact;
    struct raft_point point; /* the pieces hold the effects of all entries up to this one, */
    uint64_t complete;       /* and of none after this one; 0 unless it is exact */
    bool between_fragments;  /* the next fragments take effect */
    struct raft_point
        searched; /* index not 0: a batch follows `point`, and goes on at least to this entry */
};

uint64_t disk_snapshot_bytes(const struct disk_replica *r)
{
    const struct disk_rows *rows = r->rows;
    uint64_t unused = rows->reusable_bytes < rows->file_bytes ? rows->reusable_bytes : 0;

    unused += disk_min(rows->runs.garbage_bytes, rows->file_bytes - unused);
    return rows->file_bytes - unused + disk_rows_memory(rows);
}

/* The rows of a B-tree are few and plain, and belong in the receiver's B-tree. */
static bool sends_batches(const struct disk_replica *r)
{
    return r->store->protocol >= PROTOCOL_ROW_BATCHES && r->rows->runs.runs > 0;
}

/* The memory tables also hold overwritten values, which no snapshot has. */
uint64_t disk_snapshot_sent_bytes(const struct disk_replica *r)
{
    const struct disk_rows *rows = r->rows;

    return disk_snapshot_bytes(r) - disk_rows_memory(rows) + rows->live.row_bytes +
           rows->frozen.row_bytes + rows->live.overlay.bulks.bytes +
           rows->frozen.overlay.bulks.bytes + (sends_batches(r) ? 0 : rows->runs.saved_bytes);
}

uint64_t disk_snapshot_watch_bytes(void *context)
{
    struct disk_replica *r = context;

    if (!r->flush_soon && r->unflushed_bytes > 0) {
        r->flush_soon = true;
        disk_replica_wake(r);
    }
    return disk_snapshot_bytes(r) + 1;
}

void disk_snapshot_hurry(struct disk_replica *r)
{
    r->store->hurried_until_us = clock_mono_us() + HURRY_US;
    cpu_set_urgent(true);
}

static uint64_t advance_hurry(struct group_store *s, uint64_t now_us)
{
    if (now_us < s->hurried_until_us)
        return s->hurried_until_us;
    if (s->hurried_until_us != 0)
        cpu_set_urgent(s->throttled_since_us != 0);
    s->hurried_until_us = 0;
    return DISK_NEVER;
}

static struct disk_sender *find_sender(const struct disk_replica *r, const struct node_id *to)
{
    for (size_t i = 0; i < LIMIT_RAFT_MEMBERS; i++) {
        struct disk_sender *s = r->senders[i];

        if (s != NULL && !s->closed && node_id_equal(&s->to, to))
            return s;
    }
    return NULL;
}

static struct buf *piece_at(struct disk_sender *s, uint64_t piece)
{
    ASSERT(s->first <= piece && piece <= s->sealed && piece - s->first < KEPT_PIECES);
    return &s->pieces[piece % KEPT_PIECES];
}

static void release_pieces(struct disk_replica *r, struct disk_sender *s, uint64_t end)
{
    ASSERT(end <= s->sealed);
    for (; s->first < end; s->first++) {
        r->piece_bytes -= buf_len(piece_at(s, s->first));
        buf_free(piece_at(s, s->first));
    }
}

static void free_sender(struct disk_sender **s)
{
    ASSERT(*s == NULL || !(*s)->read.pending);
    for (size_t i = 0; *s != NULL && i < KEPT_PIECES; i++)
        buf_free(&(*s)->pieces[i]);
    free(*s);
    *s = NULL;
}

static int snapshot_open(void *context, const struct node_id *to, uint64_t least,
                         struct raft_point *start)
{
    struct disk_replica *r = context;
    size_t i = 0;

    ASSERT(find_sender(r, to) == NULL);
    if (disk_stubs_delay_snapshot(r) || r->rows->flushed.applied.point.index < least) {
        r->flush_wanted |= !r->rows->flushing && r->unflushed_bytes > 0;
        disk_snapshot_hurry(r);
        disk_replica_advance(r);
        return -ERR_AGAIN;
    }
    while (i < LIMIT_RAFT_MEMBERS && r->senders[i] != NULL)
        i++;
    if (i == LIMIT_RAFT_MEMBERS || (r->senders[i] = calloc(1, sizeof *r->senders[i])) == NULL)
        return -ERR_AGAIN;
    r->senders[i]->to = *to;
    r->senders[i]->stream = rand_next(&r->log.salts) | 1;
    *start = r->senders[i]->point = r->rows->flushed.applied.point;
    return 0;
}

/* The last entry whose effects the file may show. A snapshot can have left a higher bound, within a batch that is not committed yet.
 * Raft opens an exact snapshot only when no row is ahead of the applied entry. */
static uint64_t newest_in_file(const struct disk_replica *r)
{
    return disk_min(r->rows->flushed.complete, r->rows->applied.point.index);
}

static void snapshot_enlarge(void *context, const struct node_id *to, bool exact)
{
    struct disk_sender *s = find_sender(context, to);

    ASSERT(s != NULL && s->step == SENDER_IDLE && s->sealed == 0);
    s->read.extra_steps = RAFT_REMOTE_WINDOWS - 1;
    s->exact = exact;
    s->complete = exact ? newest_in_file(context) : 0;
}

static struct raft_point snapshot_point(void *context, const struct node_id *to)
{
    const struct disk_sender *s = find_sender(context, to);

    ASSERT(s != NULL && s->exact && s->step == SENDER_ENDED && !s->between_fragments);
    return s->point;
}

static void snapshot_release(void *context, const struct node_id *to, uint64_t piece)
{
    struct disk_sender *s = find_sender(context, to);

    ASSERT(s != NULL);
    release_pieces(context, s, piece);
}

static void encode_cursor(const struct disk_sender *s, struct cursor *out)
{
    const struct disk_scan *scan = &s->read.scan;
    uint8_t *p = out->bytes;

    *p++ = DISK_VERSION;
    *p++ = scan->ended;
    *p++ = s->between_fragments;
    p = store_le64(store_le64(store_le64(p, s->point.index), s->point.term), s->point.time_ms);
    p = store_le64(store_le64(p, scan->snapshot.revision), scan->snapshot.epoch);
    memcpy(store_le64(p, scan->snapshot.generation), scan->from.bytes, scan->from.len);
    out->len = CURSOR_HEAD + scan->from.len;
}

static struct slice snapshot_cursor(void *context, const struct node_id *to, uint64_t piece)
{
    const struct disk_sender *s = find_sender(context, to);

    ASSERT(s != NULL && s->first <= piece && piece < s->sealed);
    return slice_of(s->cursors[piece % KEPT_PIECES].bytes, s->cursors[piece % KEPT_PIECES].len);
}

static int snapshot_seek(void *context, const struct node_id *to, struct slice cursor)
{
    const struct disk_replica *r = context;
    struct disk_sender *s = find_sender(r, to);
    const uint8_t *p = cursor.data;

    ASSERT(s != NULL && s->step == SENDER_IDLE && s->sealed == 0);
    if (cursor.len < CURSOR_HEAD || cursor.len > CURSOR_HEAD + RUN_KEY_MAX ||
        p[0] != DISK_VERSION || p[1] > 1 || p[2] > p[1])
        return -ERR_FORMAT;
    const struct raft_point point = {load_le64(p + 3), load_le64(p + 11), load_le64(p + 19)};

    if (point.index < r->log.state.base.point.index || point.index > r->rows->applied.point.index)
        return -ERR_STALE;
    s->point = point;
    s->between_fragments = p[2];
    s->read.scan = (struct disk_scan){
        .ended = p[1], .snapshot = {load_le64(p + 27), load_le64(p + 35), load_le64(p + 43)}};
    run_key_set(&s->read.scan.from, slice_of(p + CURSOR_HEAD, cursor.len - CURSOR_HEAD));
    return 0;
}

static bool needs_log(const struct disk_sender *s)
{
    return s->exact && (s->point.index < s->complete || s->between_fragments);
}

static void seal_piece(struct disk_replica *r, struct disk_sender *s, uint64_t now_us)
{
    struct group_store *store = r->store;
    uint8_t *p = buf_head(piece_at(s, s->sealed));
    size_t len = buf_len(piece_at(s, s->sealed));
    bool last = s->read.scan.ended && !needs_log(s);

    ASSERT(len >= DISK_PIECE_HEAD && !s->read.pending);
    ASSERT(s->step == SENDER_WANTED || s->step == SENDER_READING);
    encode_cursor(s, &s->cursors[s->sealed % KEPT_PIECES]);
    p[8] = s->step == SENDER_READING && s->read.scan.writes_batch ? DISK_PIECE_BATCH
                                                                  : DISK_PIECE_EFFECTS;
    p[9] = last;
    store_le64(p + 10, s->stream);
    store_le64(p, hash64_seed(p + 8, len - 8, s->sealed++));
    s->step = last || s->read.status != 0 ? SENDER_ENDED : SENDER_IDLE;
    r->piece_bytes += len;
    /* Each sender waits for its own place in the schedule, so that none starves another. */
    s->due_us = token_bucket_take(&store->snapshot_bandwidth, len, store->conf.snapshot_rate,
                                  BURST_US, now_us);
    s->due_us = disk_max(s->due_us, copy_throttle_charge(&s->throttle, len, now_us));
}

/* -ERR_AGAIN while the entry is not applied or not in memory. */
static int read_entry(struct disk_replica *r, uint64_t index, struct raft_entry *out)
{
    return index <= r->rows->applied.point.index ? disk_log_entry_at(&r->log, index, out)
                                                 : -ERR_AGAIN;
}

/* An aborted batch is skipped, because no later piece could undo its effects. */
static int find_end_of_batch(struct disk_replica *r, struct disk_sender *s)
{
    struct raft_entry entry;
    int err;

    ASSERT(s->searched.index > s->point.index);
    while ((err = read_entry(r, s->searched.index + 1, &entry)) == 0 &&
           (entry.kind == RAFT_ENTRY_CONFIG || group_fragment_of(&entry) == GROUP_FRAGMENT_MIDDLE))
        s->searched = (struct raft_point){entry.index, entry.term, entry.time_ms};
    if (err != 0)
        return err;
    s->between_fragments = group_fragment_of(&entry) == GROUP_FRAGMENT_LAST;
    if (!s->between_fragments)
        s->point = s->searched;
    s->searched.index = 0;
    return 0;
}

/* No flush begins within a batch that takes effect, so fragments without their first one are those of an aborted batch. */
static int add_entry(struct disk_sender *s, const struct raft_entry *entry)
{
    const struct raft_point point = {entry->index, entry->term, entry->time_ms};
    enum group_fragment part = group_fragment_of(entry);

    if (part == GROUP_FRAGMENT_FIRST && !s->between_fragments) {
        s->searched = point;
        return 0;
    }
    s->point = point;
    if (entry->kind == RAFT_ENTRY_CONFIG || (part != GROUP_FRAGMENT_NONE && !s->between_fragments))
        return 0;
    struct slice effects = group_fragment_effects(entry);

    s->between_fragments = group_fragment_continues(entry);
    return effects.len > 0 ? buf_append(piece_at(s, s->sealed), effects.data, effects.len) : 0;
}

static int read_log(struct disk_replica *r, struct disk_sender *s)
{
    struct raft_entry entry;
    int err = s->point.index < r->log.state.base.point.index ? -ERR_STALE : 0;

    while (err == 0 && needs_log(s) && buf_len(piece_at(s, s->sealed)) < LOG_PIECE_BYTES) {
        if (s->searched.index != 0)
            err = find_end_of_batch(r, s);
        else if ((err = read_entry(r, s->point.index + 1, &entry)) == 0)
            err = add_entry(s, &entry);
    }
    return err;
}

static int want_piece(struct disk_sender *s)
{
    static const uint8_t head[DISK_PIECE_HEAD];

    ASSERT(s->step == SENDER_IDLE);
    if (buf_append(piece_at(s, s->sealed), head, sizeof head) != 0)
        return -ERR_NOMEM;
    s->step = SENDER_WANTED;
    return 0;
}

/* Read-ahead begins when the receiver has taken a piece. It leaves half of the memory to the windows of other senders. */
static bool reads_ahead(const struct disk_replica *r, const struct disk_sender *s)
{
    return s->step == SENDER_IDLE && s->first > 0 && s->sealed - s->first < KEPT_PIECES &&
           disk_memory_usage(r).pieces < WINDOW_BYTES / 2;
}

static uint64_t advance_sender(struct disk_replica *r, size_t slot, uint64_t now_us)
{
    struct disk_sender *s = r->senders[slot];

    ASSERT(!s->closed);
    ASSERT(!s->read.pending || s->step == SENDER_READING);
    if (s->step == SENDER_READING && !s->read.pending)
        seal_piece(r, s, now_us);
    if (reads_ahead(r, s))
        (void)want_piece(s);
    if (s->step != SENDER_WANTED)
        return DISK_NEVER;
    if (now_us < s->due_us)
        return s->due_us;
    s->read.scan.ended |= r->rows->tree.env == NULL;
    if (s->read.scan.ended) {
        if ((s->read.status = read_log(r, s)) != -ERR_AGAIN)
            seal_piece(r, s, now_us);
    } else if (!r->rows->job.busy && r->sender_steps < READ_STEPS) {
        s->step = SENDER_READING;
        s->complete = s->exact ? newest_in_file(r) : 0;
        s->read.out = piece_at(s, s->sealed);
        s->read.scan.writes_batch = sends_batches(r);
        if (s->read.scan.writes_batch && s->read.extra_steps < BATCH_STEPS)
            s->read.extra_steps = BATCH_STEPS - 1;
        r->sender_steps += 1 + s->read.extra_steps;
        r->next_sender = slot + 1;
        disk_rows_read(r->rows, &s->read);
    }
    return DISK_NEVER;
}

static int snapshot_read(void *context, const struct node_id *to, uint64_t piece,
                         struct slice *data, bool *last)
{
    struct disk_replica *r = context;
    struct disk_sender *s = find_sender(r, to);

    ASSERT(s != NULL);
    if (r->rows->error == -ERR_CORRUPT)
        return -ERR_CORRUPT;
    if (piece == s->sealed && s->step == SENDER_IDLE &&
        (piece == s->first || disk_memory_usage(r).pieces < WINDOW_BYTES)) {
        if (want_piece(s) != 0)
            return -ERR_NOMEM;
        disk_replica_advance(r);
    }
    if (piece == s->sealed && r->rows->job.busy)
        disk_snapshot_hurry(r);
    if (s->step == SENDER_ENDED && s->read.status != 0)
        return s->read.status;
    if (piece == s->sealed)
        return s->step == SENDER_ENDED ? -ERR_INVAL : -ERR_AGAIN;
    *data = buf_slice(piece_at(s, piece));
    *last = s->step == SENDER_ENDED && piece + 1 == s->sealed;
    return 0;
}

static void snapshot_close(void *context, const struct node_id *to)
{
    struct disk_sender *s = find_sender(context, to);

    ASSERT(s != NULL);
    release_pieces(context, s, s->sealed);
    s->closed = true;
}

uint64_t disk_snapshot_advance(struct disk_replica *r, uint64_t now_us)
{
    uint64_t due_us = disk_min(disk_stage_advance(r, now_us), advance_hurry(r->store, now_us));

    for (size_t turn = 0, first = r->next_sender; turn < LIMIT_RAFT_MEMBERS; turn++) {
        size_t i = (first + turn) % LIMIT_RAFT_MEMBERS;
        struct disk_sender *s = r->senders[i];

        if (s != NULL && !s->closed)
            due_us = disk_min(due_us, advance_sender(r, i, now_us));
        else if (s != NULL && !s->read.pending)
            free_sender(&r->senders[i]);
    }
    if (r->rows->job.busy)
        return due_us;
    /* The file's other jobs have their turn now. If none starts, the senders go on at once. */
    if (r->sender_steps >= READ_STEPS)
        due_us = now_us;
    r->sender_steps = 0;
    return due_us;
}

void disk_snapshot_free(struct disk_replica *r)
{
    ASSERT(r->life == DISK_OPENING || r->life == DISK_CLOSING);
    for (size_t i = 0; i < LIMIT_RAFT_MEMBERS; i++)
        free_sender(&r->senders[i]);
    r->piece_bytes = 0;
    disk_rows_free(r->stage.rows);
    r->stage = (struct disk_stage){0};
}

static uint64_t log_bytes(void *context, uint64_t from)
{
    return disk_log_bytes_from(&((struct disk_replica *)context)->log, from);
}

void disk_snapshot_callbacks(struct raft_host *host)
{
    host->snapshot_open = snapshot_open;
    host->snapshot_enlarge = snapshot_enlarge;
    host->snapshot_point = snapshot_point;
    host->snapshot_release = snapshot_release;
    host->snapshot_read = snapshot_read;
    host->snapshot_close = snapshot_close;
    host->snapshot_cursor = snapshot_cursor;
    host->snapshot_seek = snapshot_seek;
    host->log_bytes = log_bytes;
    disk_stage_callbacks(host);
}

/* Reads the segments of a log when a replica is opened, and builds the index. Runs in a background
 * thread. disk_recover.c decides what an early end of the records means. */
#include "store/group/disk_log.h"

#include "base/check.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

enum {
    READ_BYTES = 64 << 10,
    SHORT_LOG_SEGMENTS = 8 /* a log of no more segments is read whole */
};

struct reader {
    struct disk_log *log;
    struct disk_replay *out;
    uint64_t flushed; /* segments that end before this entry may be skipped */
    int fd;
    uint64_t offset, size; /* in the file: the end of `bytes`, and of the file */
    struct buf bytes;
};

/* Read until `len` bytes are there. -ERR_NOTFOUND if the file ends before, or has a bad block. */
static int fill(struct reader *r, size_t len)
{
    size_t have = buf_len(&r->bytes), got = 0;

    if (have >= len)
        return 0;
    if (len > DISK_RECORD_MAX || len - have > r->size - r->offset)
        return -ERR_NOTFOUND;
    size_t more = max_u64(len - have, r->offset == 0 ? DISK_STATE_MAX : READ_BYTES);
    uint8_t *room = buf_reserve(&r->bytes, more);

    if (room == NULL)
        return -ERR_NOMEM;
    int err = file_read_at(r->fd, room, more, r->offset, &got);

    buf_filled(&r->bytes, got);
    r->offset += got;
    if (err != 0 && err != -ERR_IO)
        return err;
    return have + got >= len ? 0 : -ERR_NOTFOUND;
}

/* Bring the next record to the front of r->bytes. -ERR_NOTFOUND at the end of the chain. */
static int next_record(struct reader *r, uint64_t *chain)
{
    int err = fill(r, DISK_RECORD_HEAD);

    if (err == 0)
        err = fill(r, disk_record_length(buf_head(&r->bytes)));
    if (err == 0 && !disk_record_verify(buf_slice(&r->bytes), chain))
        return -ERR_NOTFOUND;
    return err;
}

static int replay_state(struct disk_log *l, const struct reader *r, uint64_t number, bool first)
{
    ASSERT(buf_len(&r->bytes) >= DISK_RECORD_HEAD);
    const uint8_t *record = buf_head(&r->bytes);
    struct disk_state state;
    struct disk_place place;
    int err = disk_record_decode_state(record, &state, &place);

    if (err != 0 || place.segment != number)
        return err == -ERR_VERSION ? err : -ERR_NOTFOUND;
    /* The segment before this one is gone, or has lost its end. */
    bool restart = first && (buf_len(&l->segments) == 0 || place.previous != l->chain);
    const struct disk_segment segment = {.number = number,
                                         .position = l->end,
                                         .files_before = disk_log_files_end(l),
                                         .capacity = r->size,
                                         .slot = DISK_NO_SLOT};

    if (first && buf_append(&l->segments, &segment, sizeof segment) != 0)
        return -ERR_NOMEM;
    if (restart || state.last_index < r->out->missing)
        r->out->missing = state.last_index;
    l->founding = place.founding;
    return disk_log_index(l, NULL, &state, restart, disk_record_length(record),
                          first ? 0 : l->chain);
}

static bool read_first_state(const struct disk_log *l, uint64_t number, struct disk_state *state,
                             struct disk_place *place)
{
    uint8_t record[DISK_STATE_MAX];
    char path[FILE_PATH];
    size_t len = 0;

    disk_dir_segment_path(path, l->dir, number);
    file_load(path, record, sizeof record, &len);
    return disk_record_verify(slice_of(record, len), &(uint64_t){0}) &&
           disk_record_decode_state(record, state, place) == 0 && place->segment == number &&
           place->founding == l->founding;
}

/* After a segment's first record: index the rest with one descriptor, if the first record of the next segment says enough about it.
 * If the replica was still in the term of the entry before the segment, all entries have that term, and none was truncated. */
static bool skip_segment(struct disk_log *l, const struct reader *r)
{
    struct disk_segment *segment = disk_log_tail(l);
    struct disk_block *whole = disk_log_block(l, disk_log_block_count(l) - 1);
    uint64_t last = l->state.last_index;
    struct disk_state next;
    struct disk_place place;

    if (last >= r->flushed || buf_len(&l->terms) == 0 || r->size > UINT32_MAX ||
        !read_first_state(l, segment->number + 1, &next, &place))
        return false;
    if (next.last_index <= last || next.last_index >= r->flushed ||
        next.vote.term != disk_log_term_at(l, last) || next.vote.era != l->state.vote.era ||
        next.vote.voter != l->state.vote.voter || next.rows != l->state.rows)
        return false;
    ASSERT(whole->offset == 0 && whole->count == 0 && whole->first == last + 1);
    whole->is_collapsed = whole->sealed = true;
    whole->count = (uint32_t)(next.last_index - last);
    whole->bytes = (uint32_t)r->size;
    segment->first = (struct raft_point){.index = whole->first, .term = next.vote.term};
    segment->used = r->size;
    l->end = segment->position + r->size;
    l->skipped = l->state.last_index = next.last_index;
    l->chain = place.previous;
    return true;
}

static int replay_records(struct disk_log *l, struct reader *r, uint64_t number)
{
    uint64_t chain = 0;

    ASSERT(r->offset == 0 && buf_len(&r->bytes) == 0);
    for (bool first = true;; first = false) {
        struct raft_entry entry;
        int err = next_record(r, &chain);

        if (err == 0 && (first || !disk_record_decode_entry(buf_head(&r->bytes), &entry)))
            err = replay_state(l, r, number, first);
        else if (err == 0 && entry.index != l->state.last_index + 1)
            err = -ERR_NOTFOUND;
        else if (err == 0)
            err =
                disk_log_index(l, &entry, NULL, false, DISK_ENTRY_HEAD + entry.data.len, l->chain);
        if (err == -ERR_NOTFOUND)
            return first ? buf_append(&r->out->unusable, &number, sizeof number) : 0;
        if (err != 0)
            return err;
        l->chain = chain;
        if (first && skip_segment(l, r))
            return 0;
        buf_consume(&r->bytes, disk_record_length(buf_head(&r->bytes)));
    }
}

static int replay_segment(void *arg, uint64_t number)
{
    struct reader *r = arg;
    struct disk_log *l = r->log;
    char path[FILE_PATH];

    ASSERT(l->synced == 0 && l->sync.fd < 0);
    disk_dir_segment_path(path, l->dir, number);
    *r = (struct reader){l, r->out, r->flushed, .fd = file_open_to_read(path)};
    if (r->fd < 0)
        return errno == ENOENT ? -ERR_IO : err_from_errno(errno);
    r->size = file_size(path);
    int err = replay_records(l, r, number);

    buf_free(&r->bytes);
    close(r->fd);
    r->out->newest = number;
    return err;
}

/* A replica without any state record would be set aside whole. */
static void correct_first_record(const struct disk_log *l, uint64_t number)
{
    uint8_t record[DISK_STATE_MAX];
    char path[FILE_PATH];

    disk_dir_segment_path(path, l->dir, number);
    int fd = open(path, O_RDWR | O_CLOEXEC);

    if (fd < 0)
        return;
    if (disk_dir_read_first_record(path, record) &&
        file_write_at(fd, record, disk_record_length(record), 0) == 0)
        log_warn("corrected a flipped bit in %s: check the disk", path);
    close(fd);
}

int disk_log_replay_collapsed(const char *dir, const struct disk_block *whole, struct buf *blocks)
{
    struct disk_log l = {.dir = dir, .sync = {.fd = -1, .control_fd = -1}};
    struct disk_replay replay = {0};
    int err = replay_segment(&(struct reader){.log = &l, .out = &replay}, whole->segment);

    ASSERT(whole->is_collapsed && whole->count > 0);
    if (err == 0 && (l.state.last_index + 1 < whole->first + whole->count ||
                     disk_log_block(&l, 0)->first != whole->first || l.end > whole->bytes))
        err = -ERR_CORRUPT;
    if (err == 0) {
        *blocks = l.blocks;
        l.blocks = (struct buf){0};
    }
    buf_free(&replay.unusable);
    disk_log_free(&l);
    return err;
}

static int ignore_segment(void *arg, uint64_t number)
{
    (void)arg, (void)number;
    return 0;
}

int disk_log_replay(struct disk_log *l, uint64_t flushed, struct disk_replay *out)
{
    ASSERT(l->end == 0 && disk_log_segment_count(l) == 0);
    *out = (struct disk_replay){0};
    bool is_long = disk_dir_visit_segments(l->dir, ignore_segment, NULL) > SHORT_LOG_SEGMENTS;
    struct reader r = {.log = l, .out = out, .flushed = is_long ? flushed : 0};
    int count = disk_dir_visit_segments(l->dir, replay_segment, &r), err = count < 0 ? count : 0;

    if (count == 1 && buf_len(&l->segments) == 0) {
        correct_first_record(l, out->newest);
        buf_clear(&out->unusable);
        err = replay_segment(&r, out->newest);
    }
    l->synced = l->stored = l->end;
    return err == 0 && buf_len(&l->segments) == 0 ? -ERR_CORRUPT : err;
}

bool disk_log_is_truncated(const struct disk_log *l, const struct disk_replay *replay,
                           const struct disk_control *control)
{
    const struct disk_segment *tail = disk_log_tail(l);

    return replay->newest > tail->number || control->segment > tail->number ||
           (control->segment == tail->number && control->offset > tail->used);
}

bool disk_log_continues(const struct disk_log *l, const struct disk_replay *replay,
                        const struct raft_point *at)
{
    return at->index >= replay->missing && at->index <= l->state.last_index &&
           (at->index == max_u64(replay->missing, l->state.base.point.index) ||
            disk_log_term_at(l, at->index) == at->term);
}

static int rewrite(int fd, uint64_t offset, uint64_t end)
{
    uint8_t bytes[16 << 10];
    int err = 0;

    while (err == 0 && offset < end) {
        size_t len = end - offset < sizeof bytes ? end - offset : sizeof bytes, got = 0;

        err = file_read_at(fd, bytes, len, offset, &got);
        if (err == 0)
            err = got == len ? file_write_at(fd, bytes, len, offset) : -ERR_IO;
        offset += len;
    }
    return err;
}

int disk_log_resume(struct disk_log *l, const struct disk_control *control)
{
    const struct disk_segment *tail = disk_log_tail(l);
    struct disk_control *written = &l->sync.control;
    char path[FILE_PATH];

    ASSERT(l->sync.fd < 0 && l->sync.control_fd < 0 && l->synced == l->end);
    for (uint32_t slot = 0; slot < DISK_SPARES; slot++) {
        disk_dir_spare_path(path, l->dir, slot);
        uint64_t bytes = file_size(path);

        l->spares[slot].bytes = bytes < FILE_PAGE ? 0 : bytes;
    }
    disk_dir_segment_path(path, l->dir, tail->number);
    l->sync.fd = open(path, O_RDWR | O_CLOEXEC);
    if (l->sync.fd < 0)
        return err_from_errno(errno);
    file_path(path, "%s/control", l->dir);
    l->sync.control_fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (l->sync.control_fd < 0)
        return err_from_errno(errno);
    *written = *control;
    l->rested_at = l->end;
    l->has_keys = l->synced_has_keys = control->has_keys;
    int err = file_identity(l->sync.control_fd, "", &written->inode, &written->birth_ns);

    if (err == 0 && control->founding == 0 && ftruncate(l->sync.control_fd, 0) != 0)
        err = err_from_errno(errno);
    written->founding = l->founding;
    l->sync.dirty = true;
    if (err == 0)
        err =
            rewrite(l->sync.fd, control->segment == tail->number ? control->offset : 0, tail->used);
    return err != 0 ? err : file_sync_dir(l->dir);
}

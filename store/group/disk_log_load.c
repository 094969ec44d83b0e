/* Reads old entries of the log back in a background job, and keeps the index of old segments small. See disk_log.h. */
#include "store/group/disk_log.h"

#include "base/check.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "base/search.h"
#include "base/varint.h"
#include "core/linearizable/group/group_name.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>

enum {
    READ_AHEAD_SHARE = 8, /* of a segment; so the shards of a database divide the read-ahead */
    RETRY_US = 250000
};

/* Collapsed segments. */

/* The place of the first block in this segment or a later one. */
static size_t first_block_of(const struct disk_log *l, uint64_t segment)
{
    return LOWER_BOUND(i, 0, disk_log_block_count(l), disk_log_block(l, i)->segment < segment);
}

/* Move the blocks from the place `from` on to the place `to`. The array has room. */
static void move_blocks(struct disk_log *l, size_t from, size_t to)
{
    uint8_t *array = buf_head(&l->blocks);
    size_t bytes = buf_len(&l->blocks) - from * sizeof(void *);

    memmove(array + to * sizeof(void *), array + from * sizeof(void *), bytes);
    if (to > from)
        buf_filled(&l->blocks, (to - from) * sizeof(void *));
    else
        buf_truncate(&l->blocks, to * sizeof(void *) + bytes);
}

static void collapse_segment(struct disk_log *l, uint64_t segment)
{
    size_t at = first_block_of(l, segment), end = first_block_of(l, segment + 1);

    ASSERT(segment < disk_log_tail(l)->number && end < disk_log_block_count(l));
    struct disk_block *whole = disk_log_block(l, at), *next = disk_log_block(l, end);

    /* The oldest segment may have lost blocks to disk_log_prune(). */
    if (at == 0 || at == end || next->position > l->synced ||
        next->position - whole->position > UINT32_MAX)
        return;
    disk_log_drop_data(l, whole);
    for (size_t i = at + 1; i < end; i++) {
        struct disk_block *b = disk_log_block(l, i);

        ASSERT(b->first == whole->first + whole->count);
        whole->count += b->count;
        whole->bytes += b->bytes;
        disk_log_drop_data(l, b);
        free(b);
    }
    whole->is_collapsed = true;
    move_blocks(l, end, at + 1);
}

void disk_log_shrink_index(struct disk_log *l)
{
    l->collapsed.next = max_u64(l->collapsed.next, disk_log_segment(l, 0)->number);
    if (!l->load.job.busy && l->collapsed.next + DISK_INDEXED_SEGMENTS <= disk_log_tail(l)->number)
        collapse_segment(l, l->collapsed.next++);
}

/* Replace the single descriptor by those that the job has read. */
static int expand_segment(struct disk_log *l)
{
    struct disk_block *whole = disk_log_block(l, l->load.at);
    struct disk_block **blocks = DISK_ARRAY(&l->load.index, struct disk_block *);
    size_t count = DISK_ARRAY_COUNT(&l->load.index, void *);
    uint64_t end = whole->first + whole->count;

    ASSERT(whole->is_collapsed && count > 0);
    if (buf_reserve(&l->blocks, buf_len(&l->load.index)) == NULL) {
        for (size_t i = 0; i < count; i++)
            free(blocks[i]);
        return -ERR_NOMEM;
    }
    move_blocks(l, l->load.at + 1, l->load.at + count);
    for (size_t i = 0; i < count; i++) {
        struct disk_block *b = blocks[i];

        /* A record in a later segment may have truncated these entries. */
        b->first = whole->count == 0 ? end : min_u64(b->first, end);
        b->count = (uint32_t)min_u64(b->count, end - b->first);
        b->position += whole->position;
        DISK_ARRAY(&l->blocks, struct disk_block *)[l->load.at + i] = b;
    }
    uint64_t *oldest = &l->collapsed.expanded[l->collapsed.expansions++ % DISK_INDEXED_SEGMENTS];

    if (*oldest != whole->segment)
        collapse_segment(l, *oldest);
    *oldest = whole->segment;
    free(whole);
    return 0;
}

/* Loading. */

static int read_block(const struct disk_log *l, struct disk_block *b)
{
    ASSERT(b->data != NULL && b->bytes <= b->capacity);
    char path[FILE_PATH];
    size_t got = 0;

    disk_dir_segment_path(path, l->dir, b->segment);
    int fd = file_open_to_read(path);

    if (fd < 0)
        return err_from_errno(errno);
    int err = file_read_at(fd, b->data, b->bytes, b->offset, &got);

    close(fd);
    uint64_t chain = b->seed;
    uint32_t count = 0;

    for (size_t at = 0; err == 0 && count < b->count; at += disk_record_length(b->data + at)) {
        struct raft_entry entry;

        if (!disk_record_verify(slice_of(b->data + at, got - at), &chain))
            return -ERR_CORRUPT;
        if (!disk_record_decode_entry(b->data + at, &entry))
            continue;
        if (entry.index != b->first + count)
            return -ERR_CORRUPT;
        count++;
        store_le32(b->data + b->capacity - count * sizeof(uint32_t), (uint32_t)at);
    }
    return err;
}

static void run_load(struct disk_job *job)
{
    struct disk_log *l = DISK_OWNER(job, struct disk_log, load.job);
    int err = 0;

    for (struct disk_block *b = l->load.copies; err == 0 && b < l->load.copies + l->load.count;
         b++) {
        ASSERT(b->data == NULL && b->count > 0);
        if (b->is_collapsed) {
            err = disk_log_replay_collapsed(l->dir, b, &l->load.index);
            continue;
        }
        b->capacity = b->bytes + b->count * (uint32_t)sizeof(uint32_t);
        b->data = malloc(b->capacity);
        err = b->data == NULL ? -ERR_NOMEM : read_block(l, b);
    }
    l->load.status = err;
    /* The loop asks again as soon as the job has ended. */
    if (err_is_shortage(err))
        usleep(RETRY_US);
}

static void take_block(struct disk_log *l, struct disk_block *b, const struct disk_block *copy)
{
    ASSERT(b->data == NULL && b->position == copy->position && b->count <= copy->count);
    b->data = copy->data;
    b->capacity = copy->capacity;
    b->sealed = b->unread = true;
    TAILQ_INSERT_TAIL(&l->cache, b, cached);
    l->cached_bytes += b->capacity;
}

static void end_load(struct disk_job *job)
{
    struct disk_log *l = DISK_OWNER(job, struct disk_log, load.job);
    const struct disk_block *last = &l->load.copies[l->load.count - 1];
    int err = l->load.status;

    for (size_t i = 0; i < l->load.count; i++) {
        if (err != 0)
            free(l->load.copies[i].data);
        else if (last->is_collapsed)
            err = expand_segment(l);
        else
            take_block(l, disk_log_block(l, l->load.at + i), &l->load.copies[i]);
    }
    buf_free(&l->load.index);
    if (err == 0)
        return;
    log_error("%s: cannot read segment %" PRIu64 " of the log in %s: %s",
              group_name(job->group).text, last->segment, l->dir, err_text(err));
    if (err == -ERR_VERSION)
        l->error = err;
    else if (!err_is_shortage(err))
        l->unreadable = last->first + last->count - 1;
}

void disk_log_load(struct disk_log *l, size_t at)
{
    uint64_t until = disk_log_block(l, at)->position + l->segment_bytes / READ_AHEAD_SHARE;
    size_t end = min_u64(at + DISK_LOAD_BLOCKS, disk_log_block_count(l));

    if (l->load.job.busy || l->error != 0 || l->unreadable > l->state.base.point.index)
        return;
    while (at < end && (disk_log_block(l, at)->data != NULL || disk_log_block(l, at)->count == 0))
        at++;
    l->load.at = at;
    l->load.count = 0;
    for (size_t i = at; i < end; i++) {
        const struct disk_block *b = disk_log_block(l, i);

        if (b->data != NULL || b->count == 0 || b->position > until ||
            b->segment != disk_log_block(l, at)->segment)
            break;
        ASSERT(b->position + b->bytes <= l->synced);
        l->load.copies[l->load.count++] = *b;
    }
    if (l->load.count == 0)
        return;
    l->load.job.run = run_load;
    l->load.job.done = end_load;
    disk_jobs_start(l->jobs, DISK_LANE_LOAD, &l->load.job);
}

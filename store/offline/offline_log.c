/* Indexes and replays the log of a closed replica. See offline_log.h. */
#include "store/offline/offline_log.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/number.h"
#include "base/varint.h"
#include "core/linearizable/group/group_fragment.h"
#include "store/group/disk_shared_file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

/* More missing entries than this only start the index again. */
#define GAP_MOST (1u << 22)

/* Bytes that replace those of a segment: a corrected record, or a write from the commit log. */
struct correction {
    uint64_t segment, offset, len; /* the bytes follow */
};

/* Segments. */

static int add_correction(void *log, const struct commit_write *w)
{
    struct offline_log *l = log;
    const struct correction c = {w->segment, w->offset, w->bytes.len};
    int err = buf_append(&l->corrections, &c, sizeof c);

    return err != 0 ? err : buf_append(&l->corrections, w->bytes.data, c.len);
}

/* A power cut may have undone the growth of the file. */
static int extend_segment(struct offline_log *l, size_t size)
{
    if (size <= buf_len(&l->segment))
        return 0;
    size_t more = size - buf_len(&l->segment);
    uint8_t *room = buf_reserve(&l->segment, more + FILE_PAGE);

    if (room == NULL)
        return -ERR_NOMEM;
    memset(room, 0, more);
    buf_filled(&l->segment, more);
    return 0;
}

/* A page that the disk cannot read becomes zeros. */
static int load_segment(struct offline_log *l, uint64_t number)
{
    char path[FILE_PATH];
    struct correction c;

    if (number == l->segment_number)
        return 0;
    disk_dir_segment_path(path, l->dir, number);
    buf_clear(&l->segment);
    size_t size = file_size(path);
    uint8_t *bytes = buf_reserve(&l->segment, size + FILE_PAGE);
    int fd = bytes != NULL ? open(path, O_RDONLY | O_CLOEXEC) : -1;

    if (fd < 0)
        return bytes == NULL ? -ERR_NOMEM : err_from_errno(errno);
    for (size_t at = 0; at < size; at += FILE_PAGE)
        if (file_read_at(fd, bytes + at, FILE_PAGE, at, &(size_t){0}) != 0)
            memset(bytes + at, 0, FILE_PAGE);
    close(fd);
    buf_filled(&l->segment, size);
    l->segment_number = number;
    for (struct slice rest = buf_slice(&l->corrections); rest.len > 0;
         slice_skip(&rest, sizeof c + c.len)) {
        memcpy(&c, rest.data, sizeof c);
        if (c.segment != number)
            continue;
        if (extend_segment(l, c.offset + c.len) != 0)
            return -ERR_NOMEM;
        memcpy(buf_head(&l->segment) + c.offset, rest.data + sizeof c, c.len);
    }
    return 0;
}

static struct slice bytes_from(const struct offline_log *l, size_t offset)
{
    offset = min_u64(offset, buf_len(&l->segment));
    return slice_of(buf_head(&l->segment) + offset, buf_len(&l->segment) - offset);
}

/* The checksum with which the segment before this one must end, or 0 if that is unknown. */
static uint64_t chain_before(const struct offline_log *l, uint64_t number)
{
    uint8_t record[DISK_STATE_MAX];
    struct disk_place place = {0};
    char path[FILE_PATH];

    disk_dir_segment_path(path, l->dir, number);
    if (disk_dir_read_first_record(path, record))
        disk_record_decode_state(record, &(struct disk_state){0}, &place);
    return place.previous;
}

/* The index. */

static int add_entry(struct offline_log *l, struct offline_entry entry)
{
    if (l->count == l->capacity && !ARRAY_GROW(l->entries, l->capacity, 1024))
        return -ERR_NOMEM;
    l->entries[l->count++] = entry;
    l->state.last_index++;
    return 0;
}

/* Truncate the index, or extend it with lost entries. The first of them gets the bytes that were skipped. */
static int set_last_index(struct offline_log *l, uint64_t index)
{
    int err = 0;

    if (index <= l->state.last_index)
        l->count -= min_u64(l->count, l->state.last_index - index);
    else if (l->founding == 0 || index - l->state.last_index > GAP_MOST)
        l->count = 0;
    else
        for (; err == 0 && l->state.last_index < index; l->skipped.len = 0)
            err = add_entry(l, l->skipped);
    l->state.last_index = index;
    l->skipped.len = 0;
    l->lost_end = false;
    return err;
}

static int index_record(struct offline_log *l, size_t offset)
{
    const uint8_t *record = bytes_from(l, offset).data;
    size_t len = disk_record_length(record);
    struct raft_entry entry;
    struct disk_state state;
    struct disk_place place;
    int err;

    if (disk_record_decode_entry(record, &entry)) {
        l->time_ms = entry.time_ms;
        l->state.vote.term = max_u64(l->state.vote.term, entry.term);
        err = set_last_index(l, entry.index - 1);
        return err != 0 ? err
                        : add_entry(l, (struct offline_entry){
                                           l->segment_number, offset, len,
                                           (uint32_t)hash64(record, len), (uint8_t)entry.kind,
                                           (uint8_t)group_fragment_of(&entry), false});
    }
    if ((err = disk_record_decode_state(record, &state, &place)) != 0)
        return err;
    if (place.segment != l->segment_number)
        return -ERR_CORRUPT;
    if (state.base.point.index > l->state.last_index) { /* as after a snapshot */
        l->count = 0;
        l->state.last_index = state.base.point.index;
    }
    err = set_last_index(l, state.last_index);
    l->state = state;
    l->founding = place.founding;
    return err;
}

/* Find a record that the stored checksum of its predecessor verifies. Returns its offset, or `end`. A recycled segment also has
 * such records, but of earlier entries. */
static size_t find_chain(const struct offline_log *l, size_t offset, size_t end, uint64_t *chain)
{
    for (; offset + DISK_RECORD_HEAD <= end; offset++) {
        const uint8_t *before = bytes_from(l, offset).data;
        size_t next = offset + disk_record_length(before);
        struct slice rest = bytes_from(l, next);
        struct raft_entry entry;

        *chain = load_le64(before);
        if (next + DISK_ENTRY_HEAD <= end && disk_record_decode_entry(rest.data, &entry) &&
            entry.index > l->state.last_index && entry.term >= l->state.vote.term &&
            disk_record_verify(rest, &(uint64_t){*chain}))
            return next;
    }
    return end;
}

/* Correct the record at *offset, or else move to the next sound one. */
static int pass_damage(struct offline_log *l, size_t *offset, size_t end, uint64_t *chain)
{
    uint8_t *record = buf_head(&l->segment) + *offset;

    l->damaged = true;
    if (disk_record_correct(record, bytes_from(l, *offset).len, *chain)) {
        const struct commit_write w = {.segment = l->segment_number,
                                       .offset = *offset,
                                       .bytes = slice_of(record, disk_record_length(record))};

        return add_correction(l, &w);
    }
    size_t next = find_chain(l, *offset, end, chain);

    l->skipped = (struct offline_entry){l->segment_number, *offset, next - *offset, .lost = true};
    l->lost_end = true;
    *offset = next;
    return 0;
}

/* Unreadable bytes are damage only if the next segment or the control file proves that a synced record was there. */
static int index_segment(void *arg, uint64_t number)
{
    struct offline_log *l = arg;
    uint64_t chain = 0, last_chain = chain_before(l, number + 1);
    uint64_t synced = number == l->control.segment ? l->control.offset : DISK_RECORD_HEAD;
    int err = load_segment(l, number);
    size_t offset = 0, size = buf_len(&l->segment);
    size_t end = last_chain != 0 || number != l->control.segment ? size : min_u64(size, synced);

    while (err == 0) {
        if (disk_record_verify(bytes_from(l, offset), &chain)) {
            err = index_record(l, offset);
            offset += disk_record_length(bytes_from(l, offset).data);
        } else if (offset < end && (last_chain != 0 ? chain != last_chain : offset < synced)) {
            err = pass_damage(l, &offset, end, &chain);
        } else {
            break;
        }
    }
    l->lost_end |= size < synced;
    l->newest_segment = number;
    return err;
}

int offline_log_open(struct offline_log *l, const char *dir)
{
    *l = (struct offline_log){.skipped.lost = true};
    file_path(l->dir, "%s", dir);
    int err = disk_dir_read_control(dir, &l->control);
    bool shared_log_damaged = false;

    if (err == 0) {
        err = disk_shared_file_read(dir, &l->control, add_correction, l);
        shared_log_damaged = err == -ERR_CORRUPT;
    }
    if (err == 0 || err == -ERR_CORRUPT)
        err = disk_dir_visit_segments(dir, index_segment, l);
    l->lost_end |= shared_log_damaged || l->control.segment > l->newest_segment;
    l->newest_segment = max_u64(l->newest_segment, l->control.segment);
    l->damaged |= !offline_log_is_complete(l, l->state.base.point.index);
    return err < 0 ? err : l->founding == 0 ? -ERR_CORRUPT : 0;
}

void offline_log_close(struct offline_log *l)
{
    free(l->entries);
    buf_free(&l->corrections);
    buf_free(&l->segment);
}

/* Reading entries. */

/* The place in l->entries of the first entry after this one. */
static size_t place_after(const struct offline_log *l, uint64_t index)
{
    return l->count - min_u64(l->count, l->state.last_index - min_u64(index, l->state.last_index));
}

static bool reaches_back_to(const struct offline_log *l, uint64_t index)
{
    return l->state.last_index - l->count <= index;
}

bool offline_log_is_complete(const struct offline_log *l, uint64_t after)
{
    for (size_t i = place_after(l, after); i < l->count; i++)
        if (l->entries[i].lost)
            return false;
    return reaches_back_to(l, after) && !l->lost_end;
}

static int pass_entry(struct offline_log *l, const struct offline_entry *e, offline_log_fn *each,
                      void *arg)
{
    struct raft_entry entry;

    if (e->len == 0)
        return each(arg, slice_str(""));
    int err = load_segment(l, e->segment);
    struct slice bytes = slice_of(bytes_from(l, e->offset).data, e->len);

    if (err != 0 || e->lost)
        return err != 0 ? err : each(arg, bytes);
    /* A failing disk may not return the same bytes twice. */
    if ((uint32_t)hash64(bytes.data, bytes.len) != e->hash ||
        !disk_record_decode_entry(bytes.data, &entry))
        return -ERR_IO;
    return each(arg, group_fragment_effects(&entry));
}

static int keep_newer_config(void *arg, struct slice bytes)
{
    struct raft_config config, *newest = arg;
    int err = raft_config_decode(bytes, &config);

    if (err == 0 && raft_config_newer(&config, newest))
        *newest = config;
    return err;
}

int offline_log_config(struct offline_log *l, struct raft_config *out)
{
    int err = 0;

    *out = l->state.base.config;
    for (size_t i = place_after(l, l->state.base.point.index); err == 0 && i < l->count; i++)
        if (!l->entries[i].lost && l->entries[i].kind == RAFT_ENTRY_CONFIG)
            err = pass_entry(l, &l->entries[i], keep_newer_config, out);
    return err;
}

/* The first entry after a fragment that decides about its batch (group_fragment.h), or l->count. */
static size_t end_of_batch(const struct offline_log *l, size_t i)
{
    do
        i++;
    while (i < l->count && !l->entries[i].lost &&
           (l->entries[i].fragment == GROUP_FRAGMENT_MIDDLE ||
            l->entries[i].kind == RAFT_ENTRY_CONFIG));
    return i;
}

int offline_log_apply(struct offline_log *l, uint64_t after, offline_log_fn *apply,
                      offline_log_fn *lost, void *arg)
{
    int err = reaches_back_to(l, after) ? 0 : lost(arg, slice_str(""));
    bool aborted = false;

    for (size_t i = place_after(l, after), end = 0; err == 0 && i < l->count; i++) {
        const struct offline_entry *e = &l->entries[i];

        if (i >= end &&
            (e->fragment == GROUP_FRAGMENT_FIRST || e->fragment == GROUP_FRAGMENT_MIDDLE)) {
            end = end_of_batch(l, i);
            aborted = end == l->count ||
                      (!l->entries[end].lost && l->entries[end].fragment != GROUP_FRAGMENT_LAST);
            if (!aborted && l->entries[end].lost)
                err = lost(arg, slice_str(""));
        }
        if (err == 0 && (e->lost || (e->kind == RAFT_ENTRY_DATA && !(aborted && i < end))))
            err = pass_entry(l, e, e->lost ? lost : apply, arg);
    }
    return err == 0 && l->lost_end ? pass_entry(l, &l->skipped, lost, arg) : err;
}

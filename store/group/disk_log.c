/* The log in memory: blocks, their cache, and the index of terms. See disk_log.h. */
#include "store/group/disk_log.h"

#include "base/check.h"
#include "base/err.h"
#include "base/search.h"
#include "base/varint.h"
#include "core/linearizable/group/group_fragment.h"
#include "store/group/disk_shared.h"

#include <stdlib.h>
#include <unistd.h>

enum { BLOCK_MIN = 4096, OFFSET_BYTES = 4 };

void disk_log_init(struct disk_log *l, struct disk_shared *shared, const char *dir,
                   struct group_id group, uint64_t segment_bytes)
{
    *l = (struct disk_log){.jobs = shared->jobs,
                           .shared = shared,
                           .stats = shared->stats,
                           .dir = dir,
                           .segment_bytes = segment_bytes};
    TAILQ_INIT(&l->cache);
    rand_seed(&l->salts, rand_id());
    l->sync.fd = l->sync.control_fd = -1;
    l->sync.job.group = l->load.job.group = l->upkeep.job.group = group;
}

void disk_log_free(struct disk_log *l)
{
    ASSERT(!disk_log_busy(l) && l->member.number == 0);
    for (size_t i = 0; i < disk_log_block_count(l); i++) {
        free(disk_log_block(l, i)->data);
        free(disk_log_block(l, i));
    }
    buf_free(&l->blocks);
    buf_free(&l->segments);
    buf_free(&l->terms);
    buf_free(&l->configs);
    if (l->sync.fd >= 0)
        close(l->sync.fd);
    if (l->sync.control_fd >= 0)
        close(l->sync.control_fd);
    l->sync.fd = l->sync.control_fd = -1;
}

static struct disk_block *last_block(const struct disk_log *l)
{
    size_t count = disk_log_block_count(l);

    return count == 0 ? NULL : disk_log_block(l, count - 1);
}

static size_t term_count(const struct disk_log *l)
{
    return DISK_ARRAY_COUNT(&l->terms, struct disk_term);
}

static struct disk_term *term(const struct disk_log *l, size_t i)
{
    ASSERT(i < term_count(l));
    return &DISK_ARRAY(&l->terms, struct disk_term)[i];
}

static uint8_t *offset_of_entry(const struct disk_block *b, uint64_t number)
{
    ASSERT(b->data != NULL && (number + 1) * OFFSET_BYTES <= b->capacity);
    return b->data + b->capacity - (number + 1) * OFFSET_BYTES;
}

/* Add a block at the end of the log. With a capacity of 0 it is only a descriptor. */
static struct disk_block *add_block(struct disk_log *l, size_t capacity)
{
    struct disk_block *b = calloc(1, sizeof *b);
    uint8_t *data = capacity > 0 ? malloc(capacity) : NULL;

    ASSERT(capacity <= UINT32_MAX && l->synced <= l->end);
    if (b == NULL || (capacity > 0 && data == NULL) ||
        buf_append(&l->blocks, (const void *)&b, sizeof(void *)) != 0) {
        free(b);
        free(data);
        return NULL;
    }
    b->first = l->state.last_index + 1;
    b->position = l->end;
    b->segment = disk_log_tail(l)->number;
    b->offset = disk_log_tail(l)->used;
    b->seed = l->chain;
    b->data = data;
    b->capacity = (uint32_t)capacity;
    if (data != NULL) {
        TAILQ_INSERT_TAIL(&l->cache, b, cached);
        l->cached_bytes += capacity;
    }
    return b;
}

static void count_record(struct disk_log *l, struct disk_block *b, size_t len)
{
    ASSERT(b == last_block(l) && (b->data == NULL || b->bytes + len <= b->capacity));
    b->bytes += (uint32_t)len;
    disk_log_tail(l)->used += len;
    l->end += len;
}

/* l->terms has room for one more. */
static void count_entry(struct disk_log *l, struct disk_block *b, const struct raft_entry *entry)
{
    size_t terms = term_count(l);

    ASSERT(entry->index == l->state.last_index + 1 && entry->index == b->first + b->count);
    if (terms == 0 || term(l, terms - 1)->term != entry->term) {
        int err = buf_append(&l->terms, &(struct disk_term){entry->index, entry->term},
                             sizeof(struct disk_term));

        ASSERT(err == 0);
    }
    if (disk_log_tail(l)->first.index == 0)
        disk_log_tail(l)->first = (struct raft_point){entry->index, entry->term, entry->time_ms};
    b->count++;
    l->state.last_index = entry->index;
    l->last_time_ms = entry->time_ms;
}

/* Remove the entries from `from` on from the index. The next entry will have the index `next`. */
static void cut(struct disk_log *l, uint64_t from, uint64_t next)
{
    size_t terms = term_count(l), configs = DISK_ARRAY_COUNT(&l->configs, struct disk_config);

    ASSERT(from <= next);
    for (size_t i = disk_log_block_count(l); i-- > 0;) {
        struct disk_block *b = disk_log_block(l, i);

        b->sealed = true;
        if (b->first < from) {
            if (b->first + b->count > from)
                b->count = (uint32_t)(from - b->first);
            break;
        }
        b->first = next;
        b->count = 0;
    }
    for (size_t i = 0; i < disk_log_segment_count(l); i++)
        if (disk_log_segment(l, i)->first.index >= from)
            disk_log_segment(l, i)->first = (struct raft_point){0};
    while (terms > 0 && term(l, terms - 1)->first >= from)
        terms--;
    buf_truncate(&l->terms, terms * sizeof(struct disk_term));
    while (configs > 0 && DISK_ARRAY(&l->configs, struct disk_config)[configs - 1].index >= from)
        configs--;
    buf_truncate(&l->configs, configs * sizeof(struct disk_config));
}

static void take_state(struct disk_log *l, const struct disk_state *state, bool restart)
{
    uint64_t next = state->last_index + 1;

    if (restart || state->last_index > l->state.last_index)
        cut(l, 0, next);
    else if (state->last_index < l->state.last_index)
        cut(l, next, next);
    l->state = *state;
    if (state->last_index == state->base.point.index)
        l->last_time_ms = state->base.point.time_ms;
    while (term_count(l) > 1 && term(l, 1)->first <= state->base.point.index + 1)
        buf_consume(&l->terms, sizeof(struct disk_term));
}

int disk_log_index(struct disk_log *l, const struct raft_entry *entry,
                   const struct disk_state *state, bool restart, size_t len, uint64_t seed)
{
    ASSERT((entry == NULL) != (state == NULL));
    ASSERT(l->cached_bytes == 0 && !disk_log_busy(l));
    if (state != NULL)
        take_state(l, state, restart);
    struct disk_block *b = last_block(l);

    if (b == NULL || b->sealed || disk_log_tail(l)->used == 0 ||
        b->bytes + len > DISK_BLOCK_BYTES) {
        b = add_block(l, 0);
        if (b == NULL)
            return -ERR_NOMEM;
        b->seed = seed;
    }
    count_record(l, b, len);
    if (entry == NULL)
        return 0;
    if (buf_reserve(&l->terms, sizeof(struct disk_term)) == NULL)
        return -ERR_NOMEM;
    count_entry(l, b, entry);
    if (entry->kind != RAFT_ENTRY_CONFIG || entry->data.len > RAFT_CONFIG_BYTES)
        return 0;
    struct disk_config config = {.index = entry->index, .len = entry->data.len};

    memcpy(config.bytes, entry->data.data, entry->data.len);
    return buf_append(&l->configs, &config, sizeof config);
}

/* An empty block was reserved for an entry that has grown since. */
static struct disk_block *enlarge(struct disk_log *l, struct disk_block *b, size_t capacity)
{
    ASSERT(b->bytes == 0 && b->count == 0 && !b->sealed);
    ASSERT(capacity > b->capacity && b == last_block(l));
    uint8_t *data = malloc(capacity);

    if (data == NULL)
        return NULL;
    free(b->data);
    l->cached_bytes += capacity - b->capacity;
    b->data = data;
    b->capacity = (uint32_t)capacity;
    return b;
}

/* A block that has room for `len` more bytes and one more offset. Blocks start small and double. */
static struct disk_block *open_block(struct disk_log *l, size_t len, bool fresh)
{
    struct disk_block *b = last_block(l);
    size_t capacity = b->data == NULL ? BLOCK_MIN : 2 * (size_t)b->capacity;

    ASSERT(b->position + b->bytes == l->end);
    if (!fresh && b->data != NULL && !b->sealed &&
        b->bytes + len + ((size_t)b->count + 1) * OFFSET_BYTES <= b->capacity)
        return b;
    if (!fresh && b->data != NULL && !b->sealed && b->bytes == 0)
        return enlarge(l, b, capacity > len + OFFSET_BYTES ? capacity : len + OFFSET_BYTES);
    if (b->sealed)
        capacity = BLOCK_MIN;
    if (capacity > DISK_BLOCK_BYTES)
        capacity = DISK_BLOCK_BYTES;
    if (capacity < len + OFFSET_BYTES)
        capacity = len + OFFSET_BYTES;
    struct disk_block *added = add_block(l, capacity);

    if (added != NULL)
        b->sealed = true;
    return added;
}

static void write_state(struct disk_log *l, struct disk_block *b)
{
    const struct disk_segment *tail = disk_log_tail(l);
    const struct disk_place place = {l->founding, tail->number, l->chain, rand_next(&l->salts)};
    size_t len = disk_record_encode_state(&l->state, &place, b->data + b->bytes);

    ASSERT(b->data != NULL);
    l->chain = disk_record_seal(b->data + b->bytes, tail->used == 0 ? 0 : l->chain);
    count_record(l, b, len);
}

static int ready_spare(const struct disk_log *l)
{
    for (int slot = 0; slot < DISK_SPARES; slot++)
        if (l->spares[slot].bytes > 0 && !l->spares[slot].taken)
            return slot;
    return DISK_NO_SLOT;
}

/* The block for a record of `len` bytes. If the segment is full and no spare is ready, the file grows. */
static struct disk_block *place_record(struct disk_log *l, size_t len, bool rotates)
{
    const struct disk_segment *tail = disk_log_tail(l);
    bool full = rotates || (tail->used + len > tail->capacity && tail->used > DISK_STATE_MAX);
    int slot = full ? ready_spare(l) : DISK_NO_SLOT;

    ASSERT(tail->position + tail->used == l->end);
    if (slot == DISK_NO_SLOT)
        return open_block(l, len, false);
    const struct disk_segment next = {.number = tail->number + 1,
                                      .position = l->end,
                                      .files_before = disk_log_files_end(l),
                                      .capacity = l->spares[slot].bytes,
                                      .slot = slot};

    if (buf_append(&l->segments, &next, sizeof next) != 0)
        return NULL;
    struct disk_block *b = open_block(l, DISK_STATE_MAX + len, true);

    if (b == NULL) {
        buf_truncate(&l->segments, buf_len(&l->segments) - sizeof next);
        return NULL;
    }
    l->spares[slot].taken = true;
    b->seed = 0;
    write_state(l, b);
    return b;
}

int disk_log_reserve(struct disk_log *l, size_t data_bytes)
{
    ASSERT(data_bytes <= LIMIT_RAFT_ENTRY);
    if (buf_reserve(&l->terms, sizeof(struct disk_term)) == NULL ||
        place_record(l, DISK_ENTRY_HEAD + data_bytes, false) == NULL)
        return -ERR_NOMEM;
    return 0;
}

int disk_log_append(struct disk_log *l, const struct raft_entry *entry)
{
    int err = disk_log_reserve(l, entry->data.len);

    if (err != 0)
        return err;
    struct disk_block *b = last_block(l);
    uint8_t *record = b->data + b->bytes;
    size_t len = disk_record_encode_entry(entry, record);

    ASSERT(b->bytes + len + ((size_t)b->count + 1) * OFFSET_BYTES <= b->capacity);
    l->chain = disk_record_seal(record, l->chain);
    store_le32(offset_of_entry(b, b->count), b->bytes);
    count_record(l, b, len);
    count_entry(l, b, entry);
    if (!group_fragment_skips_sync(entry))
        l->strict_end = l->end;
    l->stats->entries++;
    return 0;
}

void disk_log_save(struct disk_log *l, const struct disk_state *state)
{
    /* A new segment begins with the old state. Replay then sees the change as it happened. */
    struct disk_block *b = place_record(l, DISK_STATE_MAX, false);

    take_state(l, state, false);
    if (b == NULL)
        l->error = -ERR_NOMEM;
    else
        write_state(l, b);
    l->strict_end = l->state_end = l->end;
    ASSERT(l->error != 0 || l->synced < l->state_end);
}

void disk_log_begin_erasure(struct disk_log *l)
{
    l->erasure =
        (struct disk_log_erasure){.is_running = true, .old_spares = (1u << DISK_SPARES) - 1};
}

bool disk_log_rotate(struct disk_log *l)
{
    ASSERT(l->erasure.is_running && l->erasure.first_segment == 0);
    if (l->erasure.old_spares != 0 || ready_spare(l) == DISK_NO_SLOT ||
        place_record(l, 0, true) == NULL)
        return false;
    l->erasure.first_segment = disk_log_tail(l)->number;
    disk_log_sync(l);
    return true;
}

bool disk_log_end_erasure(struct disk_log *l)
{
    ASSERT(l->erasure.first_segment != 0);
    l->erasure.is_running = disk_log_segment(l, 0)->number < l->erasure.first_segment;
    return !l->erasure.is_running;
}

uint64_t disk_log_term_at(const struct disk_log *l, uint64_t index)
{
    ASSERT(term_count(l) > 0 && index >= term(l, 0)->first && index <= l->state.last_index);
    return term(l, LOWER_BOUND(i, 1, term_count(l), term(l, i)->first <= index) - 1)->term;
}

static size_t block_of(const struct disk_log *l, uint64_t index)
{
    ASSERT(disk_log_block_count(l) > 0 && index <= l->state.last_index);
    return LOWER_BOUND(i, 1, disk_log_block_count(l), disk_log_block(l, i)->first <= index) - 1;
}

uint64_t disk_log_bytes_from(const struct disk_log *l, uint64_t index)
{
    const struct disk_block *b = disk_log_block(l, block_of(l, index));

    /* One descriptor may stand for a whole segment. */
    ASSERT(index >= b->first && index < b->first + b->count);
    uint64_t position = b->position + (index - b->first) * b->bytes / b->count;

    return position < l->end ? l->end - position : 0;
}

int disk_log_entry_at(struct disk_log *l, uint64_t index, struct raft_entry *out)
{
    size_t at = block_of(l, index);
    struct disk_block *b = disk_log_block(l, at);

    ASSERT(index >= b->first && index < b->first + b->count);
    if (b->data == NULL || b->unread)
        disk_log_load(l, at);
    if (b->data == NULL)
        return -ERR_AGAIN;
    bool decoded =
        disk_record_decode_entry(b->data + load_le32(offset_of_entry(b, index - b->first)), out);

    INVARIANT(decoded && out->index == index);
    b->unread = false;
    TAILQ_REMOVE(&l->cache, b, cached);
    TAILQ_INSERT_TAIL(&l->cache, b, cached);
    return 0;
}

void disk_log_describe(const struct disk_log *l, uint64_t index, struct raft_entry *out)
{
    *out = (struct raft_entry){.index = index,
                               .term = disk_log_term_at(l, index),
                               .time_ms = l->last_time_ms,
                               .kind = RAFT_ENTRY_DATA};
    for (size_t i = 0; i < DISK_ARRAY_COUNT(&l->configs, struct disk_config); i++) {
        const struct disk_config *config = &DISK_ARRAY(&l->configs, struct disk_config)[i];

        if (config->index == index) {
            out->kind = RAFT_ENTRY_CONFIG;
            out->data = slice_of(config->bytes, config->len);
        }
    }
}

void disk_log_drop_data(struct disk_log *l, struct disk_block *b)
{
    ASSERT(b->data == NULL || l->cached_bytes >= b->capacity);
    if (b->data == NULL)
        return;
    ASSERT(b->position + b->bytes <= l->synced);
    TAILQ_REMOVE(&l->cache, b, cached);
    l->cached_bytes -= b->capacity;
    free(b->data);
    b->data = NULL;
    b->sealed = true;
}

void disk_log_evict(struct disk_log *l, uint64_t unneeded, size_t limit)
{
    const struct disk_block *last = last_block(l);

    ASSERT(TAILQ_EMPTY(&l->cache) == (l->cached_bytes == 0));
    for (struct disk_block *b = TAILQ_FIRST(&l->cache), *next; b != NULL; b = next) {
        bool needed = b->first + b->count > unneeded + 1;

        next = TAILQ_NEXT(b, cached);
        if (b->position + b->bytes > l->synced || (b == last && b->capacity <= DISK_BLOCK_BYTES))
            continue;
        /* A block that is in use stays, however large: loading it again would get no further. */
        if (limit > 0 && (b->unread || (needed && next == NULL)))
            continue;
        if (needed && l->cached_bytes <= limit)
            break;
        disk_log_drop_data(l, b);
    }
}

void disk_log_prune(struct disk_log *l)
{
    ASSERT(l->state_end <= l->end);
    if (l->synced < l->state_end || l->load.job.busy)
        return;
    while (disk_log_block_count(l) > 1) {
        struct disk_block *b = disk_log_block(l, 0);

        if ((b->count > 0 && b->first + b->count > l->state.base.point.index + 1) ||
            disk_log_block(l, 1)->position >= l->synced)
            break;
        ASSERT(b->position + b->bytes <= disk_log_block(l, 1)->position);
        disk_log_drop_data(l, b);
        free(b);
        buf_consume(&l->blocks, sizeof(void *));
    }
}

size_t disk_log_unused_segments(const struct disk_log *l)
{
    return LOWER_BOUND(i, 0, disk_log_segment_count(l) - 1,
                       disk_log_segment(l, i)->number < disk_log_block(l, 0)->segment);
}

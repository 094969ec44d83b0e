/* A leader's speculative rows. Each change is in one list by age, from whose ends it is undone or retired.
 * A hash index finds the newest change of a row. An overlay (group_overlay.h) orders the rows for seeks. Most
 * rows are retired before any seek reaches them, so they enter its skip list late or never. */
#include "core/linearizable/group/group_rows.h"

#include "base/check.h"
#include "base/err.h"
#include "base/prefetch.h"
#include "core/linearizable/data/data_effects.h"
#include "core/planted.h"

#include <stdlib.h>

#define CHUNK_BYTES ((size_t)64 << 10)
#define CHUNK_SLACK 512 /* after a large row, so that its head row needs no new chunk */

/* The index has only four sizes, so that it seldom moves many rows. */
#define FEW_BUCKETS  ((size_t)1 << 11)
#define SOME_BUCKETS ((size_t)1 << 14)
#define MANY_BUCKETS ((size_t)1 << 17)
#define MOST_BUCKETS ((size_t)1 << 22)

/* Most lookups are for rows without a change, and each row in their bucket costs a miss of the CPU's cache. */
#define FEW_ROWS (FEW_BUCKETS / 4)

/* A seek sorts at most about this many rows, and passes at most about this many changes. */
#define UNSORTED_ROWS    16384
#define UNSORTED_CHANGES 32768

/* Most rows fit this size. Some of those are kept for reuse, because a batch frees more at once than the allocator has
 * a fast path for. */
#define SMALL_ROW_BYTES 88
#define SPARE_ROWS      4096

/* With more rows, a look at the index misses the CPU's cache. */
#define CACHED_ROWS 1024

/* What counts toward a slice: passing a change, and a search for its row here or in a replica's table. */
#define CHANGE_COST 32
#define SEARCH_COST 1200

/* The memory of the next changes is fetched from this many bytes ahead. */
#define WRITE_AHEAD 256

/* Beyond so many changes of a row in one transaction, the stored row stands for the original. */
#define PASSED_CHANGES 16

#define NOT_LOGGED UINT64_MAX

/* No row has this key. A delete of it stands for each bulk change in the list of changes. */
#define BULK_KEY slice_of("\0", 1)

struct group_row {
    struct group_change *change; /* the newest */
    struct group_row *next_in_bucket;
    uint32_t hash;
    struct group_overlay_row key;
};

struct group_change {
    struct group_change *older, *newer;        /* of any row */
    struct group_change *replaced, *successor; /* of this row */
    struct group_row *row;
    uint64_t index;
    uint32_t len, capacity;
    uint32_t transaction;
    uint32_t hash; /* of the row, so that the row and its bucket can be fetched together */
    bool deleted;
    bool
        is_bulk; /* it only keeps the place of an item of overlay.bulks, whose address is its value */
    uint8_t value[];
};

/* Changes of consecutive age. */
struct group_chunk {
    struct group_chunk *older, *newer;
    size_t used, capacity, changes;
    uint8_t bytes[];
};

static struct slice key_of(const struct group_row *row)
{
    return group_overlay_key(&row->key);
}

static size_t row_size(unsigned levels, size_t key_len)
{
    return sizeof(struct group_row) + group_overlay_tail(levels, key_len);
}

/* Make the skip list agree with the row's newest change. Returns the cost. */
static size_t sort_row(struct group_rows *rows, struct group_row *row)
{
    if (row->key.listed != row->change->deleted)
        return 0;
    (row->key.listed ? group_overlay_unlist : group_overlay_list)(&rows->overlay, &row->key);
    return SEARCH_COST;
}

/* Fetch the rows of the next changes, and prepare the searches for those that are `listed`, or those that will be. */
static void prefetch_rows(struct group_rows *rows, const struct group_change *change, bool backward,
                          bool listed)
{
    struct slice keys[GROUP_OVERLAY_PREFETCH];
    size_t count = 0;

    for (unsigned i = 0; i < GROUP_OVERLAY_PREFETCH && change != NULL; i++) {
        const struct group_row *row = change->row;

        __builtin_prefetch(row);
        if (listed)
            __builtin_prefetch(&rows->buckets[change->hash & (rows->bucket_count - 1)]);
        if (group_overlay_is_large(&rows->overlay) && row->key.listed == listed && !change->deleted)
            keys[count++] = key_of(row);
        change = backward ? change->older : change->newer;
    }
    group_overlay_prefetch(&rows->overlay, keys, count);
}

static void sort_all_but(struct group_rows *rows, size_t changes)
{
    ASSERT((rows->unsorted_count == 0) || rows->unsorted != NULL);
    for (size_t done = 0; rows->unsorted_count > changes; rows->unsorted_count--) {
        if (done++ % GROUP_OVERLAY_PREFETCH == 0)
            prefetch_rows(rows, rows->unsorted, false, false);
        sort_row(rows, rows->unsorted->row);
        rows->unsorted = rows->unsorted->newer;
    }
}

/* The rows that clients write sort before those in which the background steps seek. Only the former stay unsorted, so
 * that those seeks sort nothing. */

static uint64_t epoch_of(struct slice key)
{
    return key.data[0] == DATA_SPACE_EPOCH && key.len >= DATA_TABLE_PREFIX
               ? __builtin_bswap64(load_le64(key.data + 1))
               : 0;
}

static bool is_of_clients(struct slice key)
{
    return key.data[0] < DATA_SPACE_EPOCH ||
           (key.data[0] == DATA_SPACE_EPOCH && key.len >= DATA_TABLE_PREFIX &&
            key.data[DATA_TABLE_PREFIX - 1] <= DATA_TABLE_ELEMENT);
}

static bool follows_unsorted_rows(const struct group_rows *rows, struct slice key)
{
    return key.data[0] > DATA_SPACE_EPOCH ||
           (key.data[0] == DATA_SPACE_EPOCH && key.len >= DATA_TABLE_PREFIX &&
            !is_of_clients(key) && epoch_of(key) >= rows->last_epoch);
}

/* The hash index. */

static uint32_t hash_of(const struct group_rows *rows, struct slice key)
{
    return (uint32_t)hash64_seed(key.data, key.len, rows->seed);
}

static struct group_row **bucket_of(const struct group_rows *rows, uint32_t hash)
{
    ASSERT(rows->bucket_count >= FEW_BUCKETS);
    return &rows->buckets[hash & (rows->bucket_count - 1)];
}

static struct group_row *find(const struct group_rows *rows, struct slice key, uint32_t hash)
{
    struct group_row *row = *bucket_of(rows, hash);

    while (row != NULL && (row->hash != hash || !slice_equal(key_of(row), key)))
        row = row->next_in_bucket;
    return row;
}

static void index_row(struct group_rows *rows, struct group_row *row)
{
    row->next_in_bucket = *bucket_of(rows, row->hash);
    *bucket_of(rows, row->hash) = row;
}

/* Without memory the index keeps its size. */
static void resize_index(struct group_rows *rows, size_t count)
{
    ASSERT(count >= FEW_BUCKETS && count != rows->bucket_count);
    struct group_row **old = rows->buckets, **buckets = calloc(count, sizeof(struct group_row *));
    size_t old_count = rows->bucket_count;

    if (buckets == NULL)
        return;
    rows->buckets = buckets;
    rows->bucket_count = count;
    for (size_t i = 0; old != NULL && rows->row_count > 0 && i < old_count; i++) {
        for (struct group_row *row = old[i], *next; row != NULL; row = next) {
            next = row->next_in_bucket;
            index_row(rows, row);
        }
    }
    free(old);
}

static struct group_row *allocate_row(struct group_rows *rows, size_t size)
{
    struct group_row *row = rows->spare_rows;

    if (size > SMALL_ROW_BYTES || row == NULL)
        return malloc(size > SMALL_ROW_BYTES ? size : SMALL_ROW_BYTES);
    rows->spare_rows = row->next_in_bucket;
    prefetch_bytes(rows->spare_rows, SMALL_ROW_BYTES + PREFETCH_LINE / 2);
    rows->spare_count--;
    return row;
}

static void free_row(struct group_rows *rows, struct group_row *row)
{
    if (row_size(row->key.levels, row->key.key_len) > SMALL_ROW_BYTES ||
        rows->spare_count == SPARE_ROWS) {
        free(row);
        return;
    }
    row->next_in_bucket = rows->spare_rows;
    rows->spare_rows = row;
    rows->spare_count++;
}

static struct group_row *add_row(struct group_rows *rows, struct slice key, uint32_t hash)
{
    unsigned levels = group_overlay_levels(rand_next(&rows->rand));
    struct group_row *row = allocate_row(rows, row_size(levels, key.len));

    ASSERT(rows->row_count <= rows->most_rows);
    if (row == NULL)
        return NULL;
    *row = (struct group_row){.hash = hash};
    group_overlay_init_row(&row->key, levels, key);
    index_row(rows, row);
    rows->bytes += row_size(levels, key.len);
    if (++rows->row_count > rows->most_rows)
        rows->most_rows = rows->row_count;
    if (rows->row_count > FEW_ROWS && rows->bucket_count == FEW_BUCKETS)
        resize_index(rows, SOME_BUCKETS);
    if (rows->row_count > SOME_BUCKETS && rows->bucket_count == SOME_BUCKETS)
        resize_index(rows, MANY_BUCKETS);
    if (rows->row_count > MANY_BUCKETS && rows->bucket_count == MANY_BUCKETS)
        resize_index(rows, MOST_BUCKETS);
    return row;
}

static void remove_row(struct group_rows *rows, struct group_row *row)
{
    struct group_row **link = bucket_of(rows, row->hash);

    ASSERT(rows->row_count > 0 && rows->bytes >= row_size(row->key.levels, row->key.key_len));
    while (*link != row)
        link = &(*link)->next_in_bucket;
    *link = row->next_in_bucket;
    group_overlay_remove(&rows->overlay, &row->key);
    rows->bytes -= row_size(row->key.levels, row->key.key_len);
    free_row(rows, row);
    rows->row_count--;
    if (rows->bucket_count == MOST_BUCKETS ? rows->row_count > 0 : ++rows->removed < MANY_BUCKETS)
        return;
    /* A load that needs a large index keeps it from one batch to the next. */
    size_t needed = rows->bucket_count == MOST_BUCKETS || rows->most_rows <= FEW_ROWS ? FEW_BUCKETS
                    : rows->most_rows <= SOME_BUCKETS                                 ? SOME_BUCKETS
                                                      : MANY_BUCKETS;

    if (needed < rows->bucket_count)
        resize_index(rows, needed);
    rows->most_rows = rows->row_count;
    rows->removed = 0;
}

/* Changes. */

static size_t change_size(size_t len)
{
    return (sizeof(struct group_change) + len + sizeof(void *) - 1) & ~(sizeof(void *) - 1);
}

static void free_chunk(struct group_rows *rows, struct group_chunk *chunk)
{
    bool first = chunk == rows->first_chunk, last = chunk == rows->last_chunk;

    ASSERT(first == (chunk->older == NULL) && last == (chunk->newer == NULL));
    ASSERT(chunk->older != chunk && chunk->newer != chunk);
    *(first ? &rows->first_chunk : &chunk->older->newer) = chunk->newer;
    *(last ? &rows->last_chunk : &chunk->newer->older) = chunk->older;
    free(chunk);
}

static struct group_change *take_memory(struct group_rows *rows, size_t size)
{
    struct group_chunk *chunk = rows->last_chunk;

    ASSERT(chunk == NULL || chunk->used <= chunk->capacity);
    if (chunk == NULL || chunk->capacity - chunk->used < size) {
        size_t capacity = size > CHUNK_BYTES / 4 ? size + CHUNK_SLACK : CHUNK_BYTES;

        if (chunk != NULL && chunk->changes == 0)
            free_chunk(rows, chunk);
        if ((chunk = malloc(sizeof *chunk + capacity)) == NULL)
            return NULL;
        *chunk = (struct group_chunk){.older = rows->last_chunk, .capacity = capacity};
        *(chunk->older != NULL ? &chunk->older->newer : &rows->first_chunk) = chunk;
        rows->last_chunk = chunk;
    }
    prefetch_bytes(chunk->bytes + chunk->used + size + WRITE_AHEAD, (size_t)4 * PREFETCH_LINE);
    chunk->changes++;
    chunk->used += size;
    rows->bytes += size;
    return (void *)(chunk->bytes + chunk->used - size);
}

/* Release the newest change's memory, or the oldest's. The only chunk stays for the next batch. */
static void release_memory(struct group_rows *rows, size_t size, bool newest)
{
    struct group_chunk *chunk = newest ? rows->last_chunk : rows->first_chunk;

    ASSERT(chunk->changes > 0 && size <= chunk->used && size <= rows->bytes);
    rows->bytes -= size;
    if (newest)
        chunk->used -= size;
    if (--chunk->changes > 0)
        return;
    chunk->used = 0;
    if (rows->first_chunk != rows->last_chunk || chunk->capacity != CHUNK_BYTES)
        free_chunk(rows, chunk);
}

static bool is_rewritable(const struct group_rows *rows, const struct group_row *row)
{
    return row != NULL && row->change->transaction == rows->transaction &&
           row->change->index == NOT_LOGGED && !row->change->deleted;
}

static int add_change(struct group_rows *rows, struct slice key, struct slice value, bool deleted)
{
    ASSERT(key.len > 0 && key.len <= DATA_ROW_KEY_MAX && value.len <= UINT32_MAX);
    ASSERT(!rows->undoing);
    if (rows->buckets == NULL)
        resize_index(rows, FEW_BUCKETS);
    if (rows->buckets == NULL)
        return -ERR_NOMEM;
    uint32_t hash = hash_of(rows, key);
    struct group_row *row = find(rows, key, hash);

    /* A small row that grows within a transaction will probably grow again. */
    size_t capacity =
        value.len + (is_rewritable(rows, row) && value.len <= DATA_CHUNK ? value.len / 2 : 0);
    struct group_change *change = take_memory(rows, change_size(capacity));

    if (change == NULL)
        return -ERR_NOMEM;
    if (row == NULL && (row = add_row(rows, key, hash)) == NULL) {
        release_memory(rows, change_size(capacity), true);
        return -ERR_NOMEM;
    }
    *change = (struct group_change){.older = rows->newest,
                                    .replaced = row->change,
                                    .row = row,
                                    .index = NOT_LOGGED,
                                    .len = (uint32_t)value.len,
                                    .capacity = (uint32_t)capacity,
                                    .transaction = rows->transaction,
                                    .hash = hash,
                                    .deleted = deleted};
    slice_copy(change->value, value);
    if (row->change != NULL)
        row->change->successor = change;
    *(rows->newest != NULL ? &rows->newest->newer : &rows->oldest) = change;
    rows->newest = row->change = change;
    if (rows->unsorted_count++ == 0)
        rows->unsorted = change;
    if (!is_of_clients(key))
        sort_row(rows, row);
    else if (epoch_of(key) > rows->last_epoch)
        rows->last_epoch = epoch_of(key);
    size_t most = rows->row_count <= UNSORTED_ROWS ? UNSORTED_CHANGES : UNSORTED_ROWS;

    if (rows->unsorted_count >= most + GROUP_OVERLAY_PREFETCH)
        sort_all_but(rows, most);
    return 0;
}

static struct group_bulk *bulk_of(const struct group_change *change)
{
    struct group_bulk *bulk;

    memcpy((void *)&bulk, change->value, sizeof(void *));
    return bulk;
}

static void drop_bulk(struct group_rows *rows, struct group_bulk *bulk)
{
    rows->bytes -= bulk->bytes;
    group_bulk_remove(&rows->overlay.bulks, bulk);
    group_overlay_dissolve_runs(&rows->overlay);
    free(bulk);
}

/* Drop the oldest or the newest change. Returns its cost. */
static size_t drop_change(struct group_rows *rows, struct group_change *change)
{
    bool newest = change->newer == NULL;
    size_t cost = CHANGE_COST + change->len / 16;

    ASSERT(newest || change->older == NULL);
    ASSERT(change->successor == NULL ? change->row->change == change : change->replaced == NULL);
    if (change->is_bulk)
        drop_bulk(rows, bulk_of(change));
    if (rows->unsorted_count > 0 && (newest || change == rows->unsorted)) {
        rows->unsorted_count--;
        if (change == rows->unsorted)
            rows->unsorted = change->newer;
    }
    *(change->older != NULL ? &change->older->newer : &rows->oldest) = change->newer;
    *(change->newer != NULL ? &change->newer->older : &rows->newest) = change->older;
    if (change->successor != NULL) {
        change->successor->replaced = NULL;
    } else if (change->replaced != NULL) {
        change->replaced->successor = NULL;
        change->row->change = change->replaced;
        cost += sort_row(rows, change->row);
    } else {
        /* NOLINTNEXTLINE(clang-analyzer-unix.Malloc): only its last change frees a row */
        cost += change->row->key.listed || rows->row_count > CACHED_ROWS ? SEARCH_COST : 0;
        remove_row(rows, change->row);
    }
    release_memory(rows, change_size(change->capacity), newest);
    return cost;
}

int group_rows_put(struct group_rows *rows, struct slice key, struct slice value)
{
    return add_change(rows, key, value, false);
}

bool group_rows_rewrite(struct group_rows *rows, struct slice key, struct slice value)
{
    const struct group_row *row = rows->row_count > 0 ? find(rows, key, hash_of(rows, key)) : NULL;

    ASSERT(!rows->undoing);
    if (row == NULL || !is_rewritable(rows, row) || value.len > row->change->capacity)
        return false;
    struct group_change *change = row->change;

    change->len = (uint32_t)value.len;
    slice_copy(change->value, value);
    return true;
}

int group_rows_delete(struct group_rows *rows, struct slice key)
{
    return add_change(rows, key, slice_of(NULL, 0), true);
}

/* Would a change that lies above the item hide what the item does to its row? */
static bool is_in_the_way(struct group_rows *rows, const struct group_bulk *bulk)
{
    const struct data_row *span = &bulk->effect.row;

    if (group_bulk_is_span(bulk)) {
        sort_all_but(rows, 0);
        const struct group_overlay_row *row = group_overlay_first_from(&rows->overlay, span->key);

        return row != NULL && slice_compare(group_overlay_key(row), span->value) < 0;
    }
    for (struct group_bulk_row row = {bulk, 0}; rows->row_count > 0 && row.place < bulk->rows.rows;
         row.place++)
        if (find(rows, group_bulk_key(row), hash_of(rows, group_bulk_key(row))) != NULL)
            return true;
    return false;
}

int group_rows_add_bulk(struct group_rows *rows, const struct data_effect *effect)
{
    struct group_bulk *bulk;
    int rc = group_bulk_new(effect, &bulk);

    if (rc != 0)
        return rc;
    rc = is_in_the_way(rows, bulk)
             ? DATA_DECLINED
             : add_change(rows, BULK_KEY, slice_of((const void *)&bulk, sizeof(void *)), true);
    if (rc != 0) {
        free(bulk);
        return rc;
    }
    rows->newest->is_bulk = true;
    rows->bytes += bulk->bytes;
    bulk->index = NOT_LOGGED;
    group_bulk_add(&rows->overlay.bulks, bulk);
    group_overlay_dissolve_runs(&rows->overlay);
    return 0;
}

/* For a row without a change of its own. */
static int get_below(struct group_rows *rows, struct slice key, uint64_t *seen_index,
                     struct slice *value)
{
    struct group_bulks *bulks = &rows->overlay.bulks;
    struct group_bulk_row row =
        bulks->count > 0 ? group_bulk_find(bulks, key) : (struct group_bulk_row){0};

    if (row.batch == NULL ||
        (COORD_BUG(GROUP_SPLIT_BATCH_UNREAD) && !group_bulk_is_span(row.batch)))
        return GROUP_ROWS_NOT_CACHED;
    if (row.batch->index > *seen_index)
        *seen_index = row.batch->index;
    return group_bulk_value(bulks, row, value);
}

int group_rows_get_in_memory(struct group_rows *rows, struct slice key, struct slice *value)
{
    const struct group_row *row = rows->row_count > 0 ? find(rows, key, hash_of(rows, key)) : NULL;

    ASSERT(!rows->undoing);
    if (row != NULL) {
        if (row->change->index > rows->seen_index && key.data[0] != DATA_SPACE_STATE &&
            !(row->change->deleted && COORD_BUG(GROUP_READ_IGNORES_TOMBSTONE)) &&
            !(!row->change->deleted && COORD_BUG(GROUP_READ_IGNORES_ROW)))
            rows->seen_index = row->change->index;
        *value = slice_of(row->change->value, row->change->len);
        return row->change->deleted ? -ERR_NOTFOUND : 0;
    }
    return get_below(rows, key, &rows->seen_index, value);
}

int group_rows_get_original(struct group_rows *rows, struct slice key, struct slice *value)
{
    uint32_t hash = hash_of(rows, key);
    const struct group_row *row = rows->row_count > 0 ? find(rows, key, hash) : NULL;
    const struct group_change *change = row != NULL ? row->change : NULL;

    ASSERT(!rows->undoing);
    for (unsigned passed = 0; change != NULL; change = change->replaced) {
        if (change->transaction != rows->transaction) {
            *value = slice_of(change->value, change->len);
            return change->deleted ? -ERR_NOTFOUND : 0;
        }
        if (++passed == PASSED_CHANGES)
            break;
    }
    int rc = row == NULL ? get_below(rows, key, &(uint64_t){0}, value) : GROUP_ROWS_NOT_CACHED;

    return rc != GROUP_ROWS_NOT_CACHED ? rc : rows->disk->get(rows->disk->log.context, key, value);
}

void group_rows_prefetch(const struct group_rows *rows, const struct slice *keys, uint32_t count)
{
    uint32_t hashes[LIMIT_PREFETCH], indexed = rows->buckets != NULL ? count : 0;

    ASSERT(count <= LIMIT_PREFETCH);
    for (uint32_t i = 0; i < indexed; i++) {
        hashes[i] = hash_of(rows, keys[i]);
        __builtin_prefetch(bucket_of(rows, hashes[i]));
    }
    rows->disk->prefetch(rows->disk->log.context, keys, count);
    for (uint32_t i = 0; i < indexed; i++) {
        const struct group_row *row = *bucket_of(rows, hashes[i]);

        if (row != NULL && row->hash == hashes[i])
            prefetch_bytes(row->change, (size_t)4 * PREFETCH_LINE);
    }
}

int group_rows_get_stored(struct group_rows *rows, struct slice key, struct slice *value)
{
    int rc = rows->disk->get(rows->disk->log.context, key, value);

    return rc == -ERR_CORRUPT && COORD_BUG(GROUP_DAMAGE_AS_ABSENT) ? -ERR_NOTFOUND : rc;
}

int group_rows_get(struct group_rows *rows, struct slice key, struct slice *value)
{
    int rc = group_rows_get_in_memory(rows, key, value);

    return rc == GROUP_ROWS_NOT_CACHED ? group_rows_get_stored(rows, key, value) : rc;
}

/* The cursor. */

static struct group_overlay_row *find_changed(void *context, struct slice key)
{
    struct group_rows *rows = context;
    struct group_row *row = rows->row_count > 0 ? find(rows, key, hash_of(rows, key)) : NULL;

    return row != NULL ? &row->key : NULL;
}

static int seek_disk(void *context, struct slice key, struct slice *found)
{
    struct group_rows *rows = context;
    int rc = rows->disk->seek(rows->disk->log.context, key, &rows->below);

    *found = rows->below.key;
    return rc;
}

static int next_disk(void *context, struct slice *found)
{
    struct group_rows *rows = context;
    int rc = rows->disk->next(rows->disk->log.context, &rows->below);

    *found = rows->below.key;
    return rc;
}

static const struct group_row *cursor_row(const struct group_rows *rows)
{
    return (const void *)((const char *)rows->cursor.row - offsetof(struct group_row, key));
}

uint64_t group_rows_cursor_index(const struct group_rows *rows)
{
    if (rows->cursor.row != NULL)
        return cursor_row(rows)->change->index;
    return rows->cursor.in_batch ? rows->cursor.batch_row.batch->index : 0;
}

/* Complete a move of the cursor that has returned `rc`. */
static int read_value(struct group_rows *rows, int rc, struct slice *value)
{
    if (rc == 0 && rows->cursor.row == NULL && rows->cursor.in_batch) {
        rc = group_bulk_value(&rows->overlay.bulks, rows->cursor.batch_row, value);
    } else if (rc == 0 && rows->cursor.row == NULL) {
        *value = rows->below.value;
    } else if (rc == 0) {
        const struct group_row *row = cursor_row(rows);

        ASSERT(!row->change->deleted);
        *value = slice_of(row->change->value, row->change->len);
    }
    return rc;
}

int group_rows_seek_bounded(struct group_rows *rows, struct slice key, struct data_row *row)
{
    static const struct group_overlay_owner owner = {find_changed, seek_disk, next_disk};
    struct data_row_key from;

    ASSERT(!rows->undoing);
    if (!follows_unsorted_rows(rows, key))
        sort_all_but(rows, 0);
    from.len = 0;
    key = data_row_add_bytes(&from, key); /* the key may point into the disk's previous row */
    rows->cursor =
        (struct group_overlay_cursor){.overlay = &rows->overlay, .owner = &owner, .context = rows};
    return read_value(rows, group_overlay_seek(&rows->cursor, key, &row->key), &row->value);
}

int group_rows_next_bounded(struct group_rows *rows, struct data_row *row)
{
    ASSERT(!rows->undoing);
    return read_value(rows, group_overlay_next(&rows->cursor, &row->key), &row->value);
}

int group_rows_next(struct group_rows *rows, struct data_row *row)
{
    int rc;

    do
        rc = group_rows_next_bounded(rows, row);
    while (rc == DATA_DELETED);
    return rc;
}

int group_rows_seek(struct group_rows *rows, struct slice key, struct data_row *row)
{
    int rc = group_rows_seek_bounded(rows, key, row);

    return rc == DATA_DELETED ? group_rows_next(rows, row) : rc;
}

/* Undoing, logging and retiring. */

static size_t slice_limit(const struct group_rows *rows)
{
    return rows->slice_bytes > 0 ? rows->slice_bytes : SIZE_MAX;
}

static bool can_retire(const struct group_rows *rows)
{
    return rows->oldest != NULL && rows->oldest->index <= rows->retired;
}

static void undo(struct group_rows *rows, const struct group_change *savepoint, size_t limit)
{
    ASSERT(savepoint == NULL || rows->newest != NULL);
    for (size_t cost = 0, done = 0; rows->newest != savepoint && cost < limit; done++) {
        if (done % GROUP_OVERLAY_PREFETCH == 0)
            prefetch_rows(rows, rows->newest, true, true);
        cost += drop_change(rows, rows->newest);
    }
    rows->undoing = rows->newest != savepoint;
    rows->undo_to = savepoint;
}

void group_rows_undo(struct group_rows *rows, const struct group_change *savepoint)
{
    undo(rows, savepoint, SIZE_MAX);
}

void group_rows_start_undo(struct group_rows *rows, const struct group_change *savepoint)
{
    undo(rows, savepoint, slice_limit(rows));
}

int group_rows_log(struct group_rows *rows, const struct group_change **logged, uint64_t index,
                   bool sliced, struct buf *effects)
{
    struct group_change *change = *logged != NULL ? (*logged)->newer : rows->oldest;
    size_t cost = 0, limit = sliced ? slice_limit(rows) : SIZE_MAX;
    int rc = 0;

    ASSERT(!rows->undoing && index > rows->retired);
    for (; change != NULL && rc == 0 && cost < limit; change = change->newer) {
        struct slice key = key_of(change->row), value = slice_of(change->value, change->len);
        struct data_effect added;

        ASSERT(change->index == NOT_LOGGED &&
               (change->older == NULL || change->older->index <= index));
        change->index = index;
        *logged = change;
        cost += CHANGE_COST;
        if (change->is_bulk) {
            bulk_of(change)->index = index;
            cost += bulk_of(change)->bytes;
            rc = data_effects_append(effects, &bulk_of(change)->effect);
        }
        if (change->successor != NULL || change->is_bulk)
            continue;
        cost += SEARCH_COST + key.len + value.len;
        rc = data_effects_add(effects, change->deleted ? DATA_EFFECT_DELETE : DATA_EFFECT_PUT, key,
                              &value, !change->deleted, &added);
    }
    return rc;
}

bool group_rows_busy(const struct group_rows *rows)
{
    return rows->undoing || can_retire(rows);
}

/* An undo goes first, because a retirement could free its savepoint. */
void group_rows_work(struct group_rows *rows)
{
    ASSERT((rows->oldest == NULL) == (rows->row_count == 0));
    if (rows->undoing) {
        undo(rows, rows->undo_to, slice_limit(rows));
        return;
    }
    for (size_t cost = 0, done = 0; can_retire(rows) && cost < slice_limit(rows); done++) {
        if (done % GROUP_OVERLAY_PREFETCH == 0)
            prefetch_rows(rows, rows->oldest, false, true);
        cost += drop_change(rows, rows->oldest);
    }
}

/* Retiring one row dissolves all runs of tombstones. If that happened at each entry, reads between the entries would pass
 * the remaining tombstones again and again. */
static void hold_runs(struct group_rows *rows)
{
    if (rows->overlay.joins <= slice_limit(rows) / SEARCH_COST || rows->undoing)
        rows->held_index = 0;
    else if (rows->held_index == 0 && rows->newest->index != NOT_LOGGED)
        rows->held_index = rows->newest->index;
}

void group_rows_retire(struct group_rows *rows, uint64_t index)
{
    ASSERT(index < NOT_LOGGED);
    hold_runs(rows);
    if (index >= rows->held_index) {
        rows->retired = index;
        rows->held_index = 0;
    }
    group_rows_work(rows);
}

void group_rows_free(struct group_rows *rows)
{
    undo(rows, NULL, SIZE_MAX);
    ASSERT(rows->bytes == 0 && rows->first_chunk == rows->last_chunk);
    ASSERT(rows->row_count == 0 && rows->unsorted_count == 0 && rows->overlay.levels == 0);
    if (rows->first_chunk != NULL)
        free_chunk(rows, rows->first_chunk);
    while (rows->spare_count > 0)
        free(allocate_row(rows, SMALL_ROW_BYTES));
    free(rows->buckets);
    rows->buckets = NULL;
    rows->bucket_count = 0;
}

/* A leader's speculative rows. Each change is in one list by age, from whose ends it is undone or retired.
 * A hash index finds the newest change of a row. A skip list (Pugh, 1990) orders the rows for seeks. Most
 * rows are retired before any seek, so they enter the skip list late or never. */
#include "core/linearizable/group/group_rows.h"

#include "base/check.h"
#include "base/err.h"
#include "core/linearizable/data/data_effects.h"
#include "core/planted.h"

#include <stdlib.h>

#define CHUNK_BYTES ((size_t)64 << 10)

/* The index has only two sizes, so that it never moves many rows. */
#define FEW_BUCKETS  ((size_t)1 << 11)
#define MANY_BUCKETS ((size_t)1 << 17)

/* A seek sorts the rows of at most this many changes. */
#define UNSORTED_MAX 1024

/* What counts toward a slice: passing a change, and a search for its row here or in a replica's table. */
#define CHANGE_COST 32
#define SEARCH_COST 1200

#define NOT_LOGGED UINT64_MAX

struct group_row {
    struct group_change *change; /* the newest */
    struct group_row *next_in_bucket;
    uint32_t hash;
    uint16_t key_len;
    uint8_t levels;
    bool sorted;              /* it is in the skip list */
    struct group_row *next[]; /* `levels` of them, then the key */
};

struct group_change {
    struct group_change *older, *newer;        /* of any row */
    struct group_change *replaced, *successor; /* of this row */
    struct group_row *row;
    uint64_t index;
    uint32_t len;
    bool deleted;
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
    return slice_of(&row->next[row->levels], row->key_len);
}

static size_t row_size(unsigned levels, size_t key_len)
{
    return sizeof(struct group_row) + levels * sizeof(struct group_row *) + key_len;
}

static int compare(struct slice a, struct slice b)
{
    int order = memcmp(a.data, b.data, a.len < b.len ? a.len : b.len);

    return order != 0 ? order : (a.len > b.len) - (a.len < b.len);
}

/* The first row at or after the key. links[i] is the pointer to it, or past it, on level i. */
static struct group_row *search(struct group_rows *rows, struct slice key,
                                struct group_row **links[GROUP_ROWS_LEVELS])
{
    struct group_row **next = rows->heads, *bound = NULL;

    for (unsigned level = rows->levels; level-- > 0;) {
        while (next[level] != bound && compare(key_of(next[level]), key) < 0)
            next = next[level]->next;
        bound = next[level];
        links[level] = &next[level];
    }
    return bound;
}

static void sort_row(struct group_rows *rows, struct group_row *row)
{
    struct group_row **links[GROUP_ROWS_LEVELS];

    ASSERT(!row->sorted && row->levels <= GROUP_ROWS_LEVELS);
    search(rows, key_of(row), links);
    for (; rows->levels < row->levels; rows->levels++)
        links[rows->levels] = &rows->heads[rows->levels];
    for (unsigned i = 0; i < row->levels; i++) {
        row->next[i] = *links[i];
        *links[i] = row;
    }
    row->sorted = true;
}

static void unsort_row(struct group_rows *rows, const struct group_row *row)
{
    struct group_row **links[GROUP_ROWS_LEVELS];
    const struct group_row *found = search(rows, key_of(row), links);

    ASSERT(found == row && row->levels <= rows->levels);
    for (unsigned i = 0; i < row->levels; i++)
        *links[i] = row->next[i];
    while (rows->levels > 0 && rows->heads[rows->levels - 1] == NULL)
        rows->levels--;
}

static void sort_all_but(struct group_rows *rows, size_t changes)
{
    ASSERT((rows->unsorted_count == 0) || rows->unsorted != NULL);
    for (; rows->unsorted_count > changes; rows->unsorted_count--) {
        if (!rows->unsorted->row->sorted)
            sort_row(rows, rows->unsorted->row);
        rows->unsorted = rows->unsorted->newer;
    }
}

/* The hash index. */

static uint32_t hash_of(const struct group_rows *rows, struct slice key)
{
    return (uint32_t)hash64_seed(key.data, key.len, rows->seed);
}

static struct group_row **bucket_of(const struct group_rows *rows, uint32_t hash)
{
    ASSERT(rows->bucket_count == FEW_BUCKETS || rows->bucket_count == MANY_BUCKETS);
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

static struct group_row *add_row(struct group_rows *rows, struct slice key, uint32_t hash)
{
    uint64_t bits = rand_next(&rows->rand) | UINT64_C(1) << (2 * GROUP_ROWS_LEVELS - 2);
    unsigned levels = 1 + (unsigned)__builtin_ctzll(bits) / 2;
    struct group_row *row = malloc(row_size(levels, key.len));

    if (row == NULL)
        return NULL;
    *row =
        (struct group_row){.hash = hash, .key_len = (uint16_t)key.len, .levels = (uint8_t)levels};
    memcpy(&row->next[levels], key.data, key.len);
    index_row(rows, row);
    group_cache_drop(&rows->cache, hash);
    rows->bytes += row_size(levels, key.len);
    if (++rows->row_count > rows->most_rows)
        rows->most_rows = rows->row_count;
    if (rows->row_count > 2 * FEW_BUCKETS && rows->bucket_count == FEW_BUCKETS)
        resize_index(rows, MANY_BUCKETS);
    return row;
}

static void remove_row(struct group_rows *rows, struct group_row *row)
{
    struct group_row **link = bucket_of(rows, row->hash);

    ASSERT(rows->row_count > 0 && rows->bytes >= row_size(row->levels, row->key_len));
    while (*link != row)
        link = &(*link)->next_in_bucket;
    *link = row->next_in_bucket;
    if (row->sorted)
        unsort_row(rows, row);
    rows->bytes -= row_size(row->levels, row->key_len);
    free(row);
    if (--rows->row_count > 0)
        return;
    /* A load that needs the large index keeps it from one batch to the next. */
    if (rows->bucket_count == MANY_BUCKETS && rows->most_rows < FEW_BUCKETS / 2)
        resize_index(rows, FEW_BUCKETS);
    rows->most_rows = 0;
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

    if (chunk == NULL || chunk->capacity - chunk->used < size) {
        size_t capacity = size > CHUNK_BYTES / 4 ? size : CHUNK_BYTES;

        if (chunk != NULL && chunk->changes == 0)
            free_chunk(rows, chunk);
        if ((chunk = malloc(sizeof *chunk + capacity)) == NULL)
            return NULL;
        *chunk = (struct group_chunk){.older = rows->last_chunk, .capacity = capacity};
        *(chunk->older != NULL ? &chunk->older->newer : &rows->first_chunk) = chunk;
        rows->last_chunk = chunk;
    }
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

static bool in_hole(struct group_rows *rows, struct slice key)
{
    return rows->hole_end.len > 0 && compare(data_row_slice(&rows->hole_start), key) <= 0 &&
           compare(key, data_row_slice(&rows->hole_end)) < 0;
}

static int add_change(struct group_rows *rows, struct slice key, struct slice value, bool deleted)
{
    ASSERT(key.len > 0 && key.len <= DATA_ROW_KEY_MAX && value.len <= UINT32_MAX);
    ASSERT(!rows->undoing);
    if (rows->buckets == NULL)
        resize_index(rows, FEW_BUCKETS);
    struct group_change *change =
        rows->buckets != NULL ? take_memory(rows, change_size(value.len)) : NULL;

    if (change == NULL)
        return -ERR_NOMEM;
    uint32_t hash = hash_of(rows, key);
    struct group_row *row = find(rows, key, hash);

    if (row == NULL && (row = add_row(rows, key, hash)) == NULL) {
        release_memory(rows, change_size(value.len), true);
        return -ERR_NOMEM;
    }
    *change = (struct group_change){.older = rows->newest,
                                    .replaced = row->change,
                                    .row = row,
                                    .index = NOT_LOGGED,
                                    .len = (uint32_t)value.len,
                                    .deleted = deleted};
    if (value.len > 0)
        memcpy(change->value, value.data, value.len);
    if (row->change != NULL)
        row->change->successor = change;
    *(rows->newest != NULL ? &rows->newest->newer : &rows->oldest) = change;
    rows->newest = row->change = change;
    if (rows->unsorted_count++ == 0)
        rows->unsorted = change;
    sort_all_but(rows, UNSORTED_MAX);
    return 0;
}

/* Drop the oldest or the newest change. Returns its cost. */
static size_t drop_change(struct group_rows *rows, struct group_change *change)
{
    bool newest = change->newer == NULL;
    size_t cost = CHANGE_COST + change->len / 16;

    ASSERT(newest || change->older == NULL);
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
    } else {
        /* NOLINTNEXTLINE(clang-analyzer-unix.Malloc): only its last change frees a row */
        cost += change->row->sorted ? SEARCH_COST : 0;
        remove_row(rows, change->row);
    }
    release_memory(rows, change_size(change->len), newest);
    return cost;
}

int group_rows_put(struct group_rows *rows, struct slice key, struct slice value)
{
    if (in_hole(rows, key))
        rows->hole_end.len = 0;
    return add_change(rows, key, value, false);
}

int group_rows_delete(struct group_rows *rows, struct slice key)
{
    return add_change(rows, key, slice_of(NULL, 0), true);
}

int group_rows_get(struct group_rows *rows, struct slice key, struct slice *value)
{
    uint32_t hash = hash_of(rows, key);
    const struct group_row *row = rows->row_count > 0 ? find(rows, key, hash) : NULL;

    ASSERT(!rows->undoing);
    if (row != NULL) {
        *value = slice_of(row->change->value, row->change->len);
        return row->change->deleted ? -ERR_NOTFOUND : 0;
    }
    if (group_cache_get(&rows->cache, key, hash, value))
        return 0;
    int rc = rows->disk->get(rows->disk->log.context, key, value);

    if (rc == 0)
        group_cache_offer(&rows->cache, key, hash, *value);
    return rc == -ERR_CORRUPT && COORD_BUG(GROUP_DAMAGE_AS_ABSENT) ? -ERR_NOTFOUND : rc;
}

static int note_below(struct group_rows *rows, int rc)
{
    rows->has_below = rc == 0;
    return rc == -ERR_NOTFOUND ? 0 : rc;
}

/* Negative if the changed row comes first, 0 if it hides the disk's row. One of them exists. */
static int cursor_order(const struct group_rows *rows)
{
    ASSERT(rows->at != NULL || rows->has_below);
    if (rows->at == NULL || !rows->has_below)
        return rows->at == NULL ? 1 : -1;
    return compare(key_of(rows->at), rows->below.key);
}

static int advance(struct group_rows *rows)
{
    int order = cursor_order(rows);

    if (order <= 0)
        rows->at = rows->at->next[0];
    return order < 0 ? 0
                     : note_below(rows, rows->disk->next(rows->disk->log.context, &rows->below));
}

/* Move the cursor past deleted rows, and count them. */
static int settle(struct group_rows *rows, struct data_row *row, uint64_t *skipped)
{
    for (;; ++*skipped) {
        if (rows->at == NULL && !rows->has_below)
            return -ERR_NOTFOUND;
        if (cursor_order(rows) > 0) {
            *row = rows->below;
            return 0;
        }
        const struct group_change *change = rows->at->change;

        if (!change->deleted) {
            *row = (struct data_row){key_of(rows->at), slice_of(change->value, change->len)};
            return 0;
        }
        int rc = advance(rows);

        if (rc != 0)
            return rc;
    }
}

static void copy_key(struct data_row_key *to, struct slice key)
{
    ASSERT(key.len <= sizeof to->bytes);
    to->len = key.len;
    memmove(to->bytes, key.data, key.len);
}

int group_rows_seek(struct group_rows *rows, struct slice key, struct data_row *row)
{
    struct group_row **links[GROUP_ROWS_LEVELS];
    struct data_row_key from;
    uint64_t skipped = 0;

    ASSERT(!rows->undoing);
    sort_all_but(rows, 0);
    copy_key(&from, key); /* the key may point into the disk's previous row */
    key = data_row_slice(&from);
    struct slice start = in_hole(rows, key) ? data_row_slice(&rows->hole_end) : key;

    rows->at = search(rows, start, links);
    int rc = note_below(rows, rows->disk->seek(rows->disk->log.context, start, &rows->below));

    rc = rc != 0 ? rc : settle(rows, row, &skipped);
    if (rc == 0 && skipped > 0) {
        copy_key(&rows->hole_start, key);
        copy_key(&rows->hole_end, row->key);
    }
    return rc;
}

int group_rows_next(struct group_rows *rows, struct data_row *row)
{
    ASSERT(!rows->undoing);
    uint64_t skipped = 0;
    int rc = advance(rows);

    return rc != 0 ? rc : settle(rows, row, &skipped);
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
    for (size_t cost = 0; rows->newest != savepoint && cost < limit;)
        cost += drop_change(rows, rows->newest);
    rows->undoing = rows->newest != savepoint;
    rows->undo_to = savepoint;
    rows->hole_end.len = 0;
}

void group_rows_undo(struct group_rows *rows, const struct group_change *savepoint)
{
    undo(rows, savepoint, SIZE_MAX);
}

void group_rows_start_undo(struct group_rows *rows, const struct group_change *savepoint)
{
    undo(rows, savepoint, slice_limit(rows));
}

void group_rows_step_down(struct group_rows *rows)
{
    group_rows_start_undo(rows, NULL);
    group_cache_free(&rows->cache);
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

        change->index = index;
        *logged = change;
        cost += CHANGE_COST;
        if (change->successor != NULL)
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
    if (rows->undoing) {
        undo(rows, rows->undo_to, slice_limit(rows));
        return;
    }
    for (size_t cost = 0; can_retire(rows) && cost < slice_limit(rows);)
        cost += drop_change(rows, rows->oldest);
    rows->hole_end.len = 0;
}

void group_rows_retire(struct group_rows *rows, uint64_t index)
{
    ASSERT(index < NOT_LOGGED);
    rows->retired = index;
    group_rows_work(rows);
}

void group_rows_free(struct group_rows *rows)
{
    undo(rows, NULL, SIZE_MAX);
    ASSERT(rows->bytes == 0 && rows->first_chunk == rows->last_chunk);
    if (rows->first_chunk != NULL)
        free_chunk(rows, rows->first_chunk);
    group_cache_free(&rows->cache);
    free(rows->buckets);
    rows->buckets = NULL;
    rows->bucket_count = 0;
}

/* See head_sorter.h.
 *
 *   run     blocks
 *   block   length(4), a row batch whose keys are id(16) generation(8) slot(2) */
#include "tools/move/import/head_sorter.h"

#include "base/err.h"
#include "base/paths.h"
#include "base/row_batch.h"
#include "core/linearizable/data/data_row.h"
#include "store/fs/file.h"
#include "tools/move/format/rdb_file.h"

#include <errno.h>
#include <unistd.h>

/* The merge holds a block of each run. So each run may be two blocks longer than the last, and memory grows with the root of the data. */
#define FIRST_RUN_BYTES ((size_t)32 << 20)
#define BLOCK_BYTES     ((size_t)32 << 10)
#define RUNS_MAX        8192

#define ENTRY_OVERHEAD 80

struct sorter_entry {
    struct hashmap_node node;
    struct hash128 id;
    size_t len;
    uint8_t bytes[];
};

struct sorter_run {
    uint64_t start, end, at;
    struct buf block;
    struct row_batch batch;
    struct sorted_head head;
};

static int compare_ids(struct hash128 a, struct hash128 b)
{
    return hash128_is_below(b, a) - hash128_is_below(a, b);
}

static size_t count_runs(const struct head_sorter *s)
{
    return buf_len(&s->runs) / sizeof(struct sorter_run);
}

static struct sorter_run *run_at(const struct head_sorter *s, size_t index)
{
    return (struct sorter_run *)buf_head(&s->runs) + index;
}

int head_sorter_open(struct head_sorter *s)
{
    s->fd = rdb_open_spool(s->folder);
    return s->fd < 0 ? err_from_errno(errno) : 0;
}

int head_sorter_check_room(const struct head_sorter *s)
{
    uint64_t taken = s->shares * s->file_bytes + s->other_bytes;

    return file_disk_space(s->folder).free_bytes < taken ? -ERR_DISKFULL : 0;
}

/* Memory. */

static struct sorter_entry *find(const struct head_sorter *s, struct hash128 id)
{
    struct sorter_entry *e = hashmap_find(&s->heads, id.low);

    while (e != NULL && e->id.high != id.high)
        e = hashmap_find_next(&e->node);
    return e;
}

static void drop(struct head_sorter *s, struct sorter_entry *e)
{
    hashmap_remove(&s->heads, &e->node);
    s->memory -= ENTRY_OVERHEAD + e->len;
    s->newest = s->newest == e ? NULL : s->newest;
    free(e);
}

int head_sorter_get(const struct head_sorter *s, struct hash128 id, struct slice *value)
{
    const struct sorter_entry *e = find(s, id);

    if (e != NULL)
        *value = slice_of(e->bytes, e->len);
    return e != NULL ? 0 : -ERR_NOTFOUND;
}

int head_sorter_put(struct head_sorter *s, struct hash128 id, const struct slice *value)
{
    struct sorter_entry *e = find(s, id);

    if (e != NULL)
        drop(s, e);
    if (value == NULL)
        return 0;
    if ((e = malloc(sizeof *e + value->len)) == NULL)
        return -ERR_NOMEM;
    *e = (struct sorter_entry){.id = id, .len = value->len};
    slice_copy(e->bytes, *value);
    hashmap_add(&s->heads, &e->node, id.low);
    s->memory += ENTRY_OVERHEAD + e->len;
    s->newest = e;
    return 0;
}

/* Writing runs. */

static int write_block(struct head_sorter *s, struct row_batch_writer *w)
{
    int rc = row_batch_end(w);

    if (rc != 0)
        return rc;
    store_le32(buf_head(&s->batch), (uint32_t)row_batch_len(w));
    s->file_bytes += buf_len(&s->batch);
    rc = paths_write_all(s->fd, buf_slice(&s->batch)) == 0 ? 0 : err_from_errno(errno);
    buf_clear(&s->batch);
    return rc;
}

static int add_entry(struct head_sorter *s, struct row_batch_writer *w,
                     const struct sorter_entry *e)
{
    struct sorted_head head = {e->id, .value = stored_value_plain(slice_of(e->bytes, e->len))};
    struct data_row_key key = {0};
    int rc = s->on_spill != NULL ? s->on_spill(s->arg, &head) : 0;

    if (buf_len(&s->batch) == 0) {
        rc = rc != 0 ? rc : buf_append(&s->batch, (uint8_t[4]){0}, 4);
        row_batch_begin(w, &s->batch);
    }
    data_row_add_id(&key, head.id);
    data_row_add_number(&key, head.generation, 8);
    row_batch_add(w, data_row_add_number(&key, head.slot, 2), &head.value);
    return rc;
}

static int compare_entries(const void *a, const void *b)
{
    return compare_ids((*(struct sorter_entry *const *)a)->id,
                       (*(struct sorter_entry *const *)b)->id);
}

static int write_run(struct head_sorter *s)
{
    void **all = calloc(s->heads.count + 1, sizeof *all);
    struct sorter_run run = {.start = s->file_bytes};
    struct row_batch_writer w;
    size_t count = 0;
    int rc = count_runs(s) < RUNS_MAX ? 0 : -ERR_LIMIT;

    if (all == NULL)
        return -ERR_NOMEM;
    for (struct sorter_entry *e = hashmap_next(&s->heads, NULL); e != NULL;
         e = hashmap_next(&s->heads, &e->node))
        if (e != s->newest)
            all[count++] = e;
    qsort(all, count, sizeof *all, compare_entries);
    for (size_t i = 0; rc == 0 && i < count; i++) {
        rc = add_entry(s, &w, all[i]);
        drop(s, all[i]);
        if (rc == 0 && (buf_len(&s->batch) >= BLOCK_BYTES || i + 1 == count))
            rc = write_block(s, &w);
    }
    free(all);
    run.end = s->file_bytes;
    return rc != 0 || count == 0 ? rc : buf_append(&s->runs, &run, sizeof run);
}

int head_sorter_spill(struct head_sorter *s)
{
    if (s->memory <= FIRST_RUN_BYTES / s->shares + 2 * BLOCK_BYTES * count_runs(s))
        return 0;
    int rc = write_run(s);

    return rc != 0 ? rc : head_sorter_check_room(s);
}

/* Merging. The heap has the runs that are not at their ends, except for the current one. */

static int read_exactly(const struct head_sorter *s, struct sorter_run *r, void *to, size_t len)
{
    ssize_t n = pread(s->fd, to, len, (off_t)r->at);

    r->at += len;
    return n < 0 ? err_from_errno(errno) : (size_t)n == len ? 0 : -ERR_CORRUPT;
}

static int read_block(const struct head_sorter *s, struct sorter_run *r)
{
    uint8_t length[4] = {0};
    int rc = read_exactly(s, r, length, sizeof length);
    size_t len = load_le32(length);

    if (rc != 0 || len == 0 || len > 2 * (BLOCK_BYTES + LIMIT_KEY))
        return rc != 0 ? rc : -ERR_CORRUPT;
    uint8_t *room = buf_reserve(&r->block, len);

    rc = room != NULL ? read_exactly(s, r, room, len) : -ERR_NOMEM;
    return rc != 0 ? rc : row_batch_open(&r->batch, slice_of(room, len));
}

static bool is_before(const struct sorter_run *a, const struct sorter_run *b)
{
    int order = compare_ids(a->head.id, b->head.id);

    return order != 0 ? order < 0 : a->start < b->start;
}

/* Move a run to its next head, and put it on the heap. */
static int advance(struct head_sorter *s, struct sorter_run *r)
{
    struct slice key;
    int rc = 0;

    while (rc == 0 && !row_batch_next(&r->batch, &key, &r->head.value))
        rc = r->at < r->end ? read_block(s, r) : -ERR_NOTFOUND;
    if (rc != 0 || (rc = buf_append(&s->heap, &(void *){r}, sizeof(void *))) != 0)
        return rc == -ERR_NOTFOUND ? 0 : rc;
    r->head.id = (struct hash128){load_be64(key.data), load_be64(key.data + 8)};
    r->head.generation = load_be64(key.data + 16);
    r->head.slot = (uint32_t)load_be(key.data + 24, 2);
    void **heap = (void **)buf_head(&s->heap);
    size_t at = buf_len(&s->heap) / sizeof *heap - 1;

    for (; at > 0 && is_before(r, heap[(at - 1) / 2]); at = (at - 1) / 2)
        heap[at] = heap[(at - 1) / 2];
    heap[at] = r;
    return 0;
}

int head_sorter_rewind(struct head_sorter *s)
{
    s->newest = NULL;
    s->current = NULL;
    buf_clear(&s->heap);
    int rc = write_run(s);

    for (size_t i = 0; rc == 0 && i < count_runs(s); i++) {
        run_at(s, i)->at = run_at(s, i)->start;
        run_at(s, i)->batch = (struct row_batch){0};
        rc = advance(s, run_at(s, i));
    }
    return rc;
}

int head_sorter_next(struct head_sorter *s, struct sorted_head *head)
{
    int rc = s->current != NULL ? advance(s, s->current) : 0;

    s->current = NULL;
    if (rc != 0 || buf_len(&s->heap) == 0)
        return rc != 0 ? rc : -ERR_NOTFOUND;
    void **heap = (void **)buf_head(&s->heap);
    size_t last = buf_len(&s->heap) / sizeof *heap - 1, at = 0;

    s->current = heap[0];
    for (size_t child; (child = 2 * at + 1) < last; at = child) {
        child += child + 1 < last && is_before(heap[child + 1], heap[child]);
        if (is_before(heap[last], heap[child]))
            break;
        heap[at] = heap[child];
    }
    heap[at] = heap[last];
    buf_truncate(&s->heap, last * sizeof *heap);
    *head = s->current->head;
    head->is_replaced =
        last > 0 && compare_ids(head->id, ((struct sorter_run *)heap[0])->head.id) == 0;
    return 0;
}

void head_sorter_close(struct head_sorter *s)
{
    for (size_t i = 0; i < count_runs(s); i++)
        buf_free(&run_at(s, i)->block);
    hashmap_free_entries(&s->heads);
    buf_free(&s->runs);
    buf_free(&s->heap);
    buf_free(&s->batch);
    if (s->fd >= 0)
        close(s->fd);
}

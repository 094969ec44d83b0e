/* Reads a page of a vnode's objects for a backup. Runs in a worker. */
#include "workers/available/replica/backup_page.h"

#include "base/err.h"
#include "base/number.h"
#include "base/row_batch.h"
#include "core/available/large/large.h"
#include "core/available/object/backup_filter.h"
#include "core/available/object/change_report.h"
#include "core/available/object/object_backup.h"
#include "store/changes.h"
#include "store/lmdb/residency.h"
#include "store/pages.h"

#define PAGE_BYTES ((size_t)256 << 10)
#define FIRST_ROWS 8u /* are read before it is known how large the rows are */
#define PAGE_SCANS                                                                                 \
    32u /* each passes over the write buffers, so a page has few ranges that are not single positions */

struct reader {
    struct buf *out;
    struct object_page page;
    struct position last;
    const struct position *end; /* the last position of the range; NULL: of the partition */
    bool passed_end;
    uint32_t rows;
    size_t bytes, most;
    int error;
    const struct backup_filter *filter; /* with it, the objects go to `batch` */
    struct row_batch_writer batch;
};

/* Count a row of so many plain bytes, unless the page ends before it. */
static bool admit_row(struct reader *r, const struct position *pos, size_t bytes)
{
    r->passed_end = r->end != NULL && position_compare(pos, r->end) > 0;
    if (r->page.more || r->error != 0 || r->passed_end)
        return false;
    /* Objects with one position stay on one page, because the position is the cursor. */
    if ((r->rows > 0 && r->bytes + bytes > r->most && position_compare(pos, &r->last) != 0) ||
        (r->filter != NULL && backup_filter_ends_before(r->filter, pos))) {
        r->page.more = true;
        r->page.next = *pos;
        return false;
    }
    r->last = *pos;
    r->rows++;
    r->bytes += bytes;
    return true;
}

static void add_object(void *arg, const struct position *pos, struct slice object)
{
    struct reader *r = arg;

    if (admit_row(r, pos, object.len))
        r->error = buf_append(r->out, object.data, object.len);
}

static void add_stored(void *arg, const struct position *pos, const struct stored_value *row)
{
    struct reader *r = arg;
    uint8_t number[8];

    store_be64(number, r->rows);
    if (admit_row(r, pos, row->plain_len) && !backup_filter_has(r->filter, row))
        row_batch_add(&r->batch, slice_of(number + 5, 3), row);
}

static int read_rows(struct worker *w, uint32_t partition, struct position cursor, struct reader *r)
{
    uint32_t rows = FIRST_ROWS;
    int rc = 0;

    while (rc == 0 && !r->page.more && r->error == 0) {
        uint32_t before = r->rows;

        rc = r->filter != NULL
                 ? store_scan_stored(w->store, partition, &cursor, rows, add_stored, r)
                 : store_scan(w->store, partition, &cursor, rows, add_object, r);
        if (r->passed_end)
            return rc < 0 && rc != -ERR_COLD ? rc : r->error;
        if (rc == 0 && !r->page.more && (r->rows == before || r->bytes >= r->most)) {
            r->page.more = true;
            r->page.next = cursor;
        } else if (r->bytes > 0 && r->bytes < r->most) {
            rows = (uint32_t)((r->most - r->bytes) * r->rows / r->bytes) + FIRST_ROWS;
            if (r->end != NULL) /* rows beyond it are read in vain */
                rows = (uint32_t)min_u64(rows, (uint64_t)4 * (r->rows - before));
            if (r->filter != NULL && r->rows < r->filter->count) /* likewise */
                rows = (uint32_t)min_u64(rows, r->filter->count - r->rows + FIRST_ROWS);
        }
    }
    if (rc == -ERR_COLD && r->rows > 0) { /* the next page waits for the disk */
        r->page.next = r->page.more ? r->page.next : cursor;
        r->page.more = true;
        rc = 0;
    }
    return rc < 0 ? rc : r->error;
}

static int read_batch(struct worker *w, const struct engine_scan *scan, struct reader *r)
{
    static struct backup_filter filter;

    if (!backup_filter_open(&filter, scan->pattern))
        return -ERR_INVAL;
    r->filter = &filter;
    r->most = filter.page_bytes;
    row_batch_begin(&r->batch, r->out);
    int rc = read_rows(w, scan->partition, scan->from, r), ended = row_batch_end(&r->batch);

    return ended != 0 ? ended : rc;
}

static void count_bytes(void *bytes, const struct position *pos, struct slice object)
{
    (void)pos;
    *(size_t *)bytes += object.len;
}

/* Note the missing pages of the next ranges too, so that one fetch brings them all. */
static void probe_ranges(struct worker *w, uint32_t partition, const struct position_range *ranges,
                         size_t count)
{
    size_t bytes = 0;

    residency_defer(0);
    for (size_t i = 0; i < min_u64(count, LIMIT_COLD_MISSES / 2) && bytes < RESIDENCY_BATCH_BYTES;
         i++) {
        int rc = store_scan_at(w->store, partition, &ranges[i].first, count_bytes, &bytes);

        bytes += residency_bytes_of(rc, slice_str(""));
    }
    residency_mark_bulk();
}

static int read_ranges(struct worker *w, const struct engine_scan *scan, struct reader *r)
{
    const struct position_range *ranges = (const struct position_range *)scan->pattern.data;
    size_t count = scan->pattern.len / sizeof *ranges;
    uint32_t scans = 0;
    int rc = count <= BACKUP_RANGES_MAX ? 0 : -ERR_INVAL;

    for (size_t i = 0; rc == 0 && r->error == 0 && !r->page.more && i < count; i++) {
        const struct position *first =
            position_compare(&ranges[i].first, &scan->from) > 0 ? &ranges[i].first : &scan->from;
        bool single = position_compare(first, &ranges[i].last) == 0;

        r->end = &ranges[i].last;
        r->passed_end = false;
        residency_defer(single ? 0 : (uint32_t)max_u64(LIMIT_COLD_MISSES / count, FIRST_ROWS));
        if (single)
            rc = store_scan_at(w->store, scan->partition, first, add_object, r);
        else if (++scans <= PAGE_SCANS)
            rc = read_rows(w, scan->partition, *first, r);
        if (rc == -ERR_COLD && i == 0) {
            probe_ranges(w, scan->partition, ranges + 1, count - 1);
        } else if (rc == -ERR_COLD || scans > PAGE_SCANS) {
            r->page.more = true;
            r->page.next = *first;
            rc = 0;
        }
    }
    return rc != 0 ? rc : r->error;
}

static int read_and_pin(struct worker *w, const struct engine_scan *scan, uint64_t pin,
                        struct reader *r)
{
    size_t start = buf_len(r->out);
    int rc = store_scan_at(w->store, scan->partition, &scan->from, add_object, r);
    struct slice rest = slice_of(buf_head(r->out) + start, buf_len(r->out) - start);

    for (struct slice object; rc == 0 && object_cut(&rest, &object);)
        rc = large_pin_object(coord_large(w->coord), &scan->from, pin, object, w->engine.now_us);
    return rc != 0 ? rc : r->error;
}

/* The answer ends before a cold page. If that is the first, one fetch brings the others too. */
static int read_collection_pages(struct worker *w, const struct engine_scan *scan, struct slice ids,
                                 struct reader *r)
{
    bool missed = false;

    for (struct slice id; r->bytes < r->most && slice_take(&ids, PAGE_KEY_ID, &id);) {
        struct slice page = slice_str("");
        int rc = store_page_get(w->store, scan->partition, &scan->from, id.data, &page);

        if (rc == -ERR_COLD && r->rows > 0)
            break;
        if (rc != 0 && rc != -ERR_COLD && rc != -ERR_NOTFOUND)
            return rc;
        missed |= rc == -ERR_COLD;
        r->bytes += residency_bytes_of(rc, page);
        if (!missed && (rc = buf_append_string(r->out, rc == 0 ? page : slice_str(""))) != 0)
            return rc;
        r->rows += !missed;
    }
    return missed ? -ERR_COLD : 0;
}

static int read_collection(struct worker *w, const struct engine_scan *scan, struct reader *r)
{
    struct slice ids = scan->pattern, pin;

    if (!slice_take(&ids, BACKUP_PIN_BYTES, &pin))
        return -ERR_INVAL;
    residency_defer(0);
    if (scan->type == BACKUP_PIN)
        return read_and_pin(w, scan, load_le64(pin.data), r);
    /* Pages are immutable, so those that are left of an ended pin are still right. */
    large_pin_renew(coord_large(w->coord), &scan->from, load_le64(pin.data),
                    scan->type == BACKUP_FETCH ? COORD_PIN_US : 0, w->engine.now_us);
    return read_collection_pages(w, scan, ids, r);
}

/* It goes on after a cold page, so that one fetch brings a whole level. */
static int read_tree(struct worker *w, const struct engine_scan *scan, struct buf *out)
{
    struct buf queue = {0};
    bool missed = false;
    int rc = buf_append(&queue, scan->pattern.data, scan->pattern.len);

    residency_defer(0);
    for (; rc == 0 && buf_len(&queue) >= PAGE_ID_BYTES; buf_consume(&queue, PAGE_ID_BYTES)) {
        struct page_id id = *(const struct page_id *)buf_head(&queue);
        struct page *page = NULL;
        struct slice bytes;

        rc = store_page_get(w->store, scan->partition, &scan->from, id.b, &bytes);
        rc = rc == 0 && buf_len(out) + bytes.len > BACKUP_TREE_BYTES ? -ERR_NOTFOUND : rc;
        rc = rc != 0 ? rc : buf_append(out, &id, sizeof id);
        rc = rc != 0 ? rc : buf_append_string(out, bytes);
        rc = rc != 0 || page_level(&id) == 0 ? rc : page_decode(&id, bytes, &page);
        for (uint32_t i = 0; rc == 0 && page != NULL && i < page->len; i++)
            rc = buf_append(&queue, page_child(&page->entries[i]), sizeof id);
        page_release(page);
        missed |= rc == -ERR_COLD;
        rc = rc == -ERR_COLD ? 0 : rc;
    }
    buf_free(&queue);
    return rc == 0 && missed ? -ERR_COLD : rc;
}

static int read_request(struct worker *w, const struct engine_scan *scan, struct reader *r)
{
    switch ((enum backup_request)scan->type) {
    case BACKUP_PAGE:
        return read_rows(w, scan->partition, scan->from, r);
    case BACKUP_BATCH:
        return read_batch(w, scan, r);
    case BACKUP_CHANGES:
        return store_report_changes(w->store, scan->partition, scan->pattern, r->out);
    case BACKUP_RANGES:
        return read_ranges(w, scan, r);
    case BACKUP_PIN:
    case BACKUP_FETCH:
    case BACKUP_UNPIN:
        return read_collection(w, scan, r);
    case BACKUP_TREE:
        return read_tree(w, scan, r->out);
    }
    return -ERR_INVAL;
}

static uint8_t smallest_write_quorum(const struct worker *w)
{
    uint8_t least = LIMIT_REPLICAS;

    for (uint32_t i = 0; i <= w->conf.prefix_count; i++) {
        const struct quorum_rule *rule = &w->rules[i];
        uint8_t copies = rule->w > rule->dw ? rule->w : rule->dw;

        copies = copies < rule->n ? copies : rule->n;
        least = copies < least ? copies : least;
    }
    return least > 0 ? least : 1;
}

int backup_page_read(struct worker *w, const struct engine_scan *scan, struct buf *out)
{
    uint32_t partition = scan->partition;
    /* The tool reads only a few pages in a round trip between data centres. */
    struct reader r = {.out = out,
                       .most = w->view.remote_datacenters > 0 ? 2 * PAGE_BYTES : PAGE_BYTES,
                       .page = {.epoch = w->view.epoch,
                                .standing = STANDING_MISSING,
                                .write_quorum = smallest_write_quorum(w)}};
    uint8_t header[OBJECT_PAGE_HEADER] = {0};
    size_t start = buf_len(out);

    if (ring_worker_of(partition, w->workers) != w->index)
        return -ERR_STALE;
    int rc = buf_append(out, header, sizeof header);

    /* Soon after a start, a fallback's vnode may be on disk and not open yet. */
    if (rc == 0 && store_vnode_id(w->store, partition) == 0)
        rc = vnode_host_open(w, partition, false);
    if (rc == 0) {
        residency_defer(LIMIT_COLD_MISSES);
        rc = read_request(w, scan, &r);
        residency_block();
        /* The scan skips a damaged row, and the vnode is then no longer in sync. */
        r.page.standing = store_standing(w->store, partition, &r.page.horizon_ms);
        r.page.horizon_ms = horizon_believed(
            r.page.horizon_ms, horizon_late_after(w->conf.limits.hint_age_ms), w->engine.wall_ms);
    }
    if (rc != 0 && rc != -ERR_NOTFOUND)
        return rc;
    if (rc != 0 && scan->type == BACKUP_TREE)
        buf_truncate(out, start + sizeof header);
    object_page_encode(&r.page, buf_head(out) + start);
    return 0;
}

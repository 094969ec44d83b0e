/* Pages of a leader's rows, and the changes between them. See group_copy.h. */
#include "core/linearizable/copy/group_copy.h"

#include "core/linearizable/data/data_config.h"
#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/data/data_extent.h"
#include "core/linearizable/data/data_probe.h"
#include "core/linearizable/data/data_script.h"
#include "core/linearizable/data/data_shard.h"
#include "core/linearizable/data/data_stage.h"
#include "core/linearizable/group/set/group_set_impl.h"
#include "core/linearizable/value/data_restore.h"

#define PAGE_CHANGES 32768u
#define PAGE_ROWS    8192u /* that a page with a batch reads, unless it makes up for writes */

/* A copy fails if the keys of its changed rows exceed this. */
#define CHANGED_BYTES ((size_t)32 << 20)

/* A burst of writes while the reader was silent must not pause the writers for long afterwards. */
#define OWED_MOST (16 * GROUP_COPY_PAGE_MOST)

#define TABLES_MOST 5

/* No write waits for a copy that has requested no page for this many times request_timeout. */
#define SILENT_TIMEOUTS 2

static bool has_scripts(const struct group_copy *copy)
{
    return copy->purpose == GROUP_COPY_BACKUP && copy->shard == 0;
}

void group_copy_start(struct group_copy *copy, struct data_txn *txn,
                      enum group_copy_purpose purpose, uint32_t shard, uint32_t bits)
{
    ASSERT(!txn->state.loading && shard >> bits == 0);
    *copy = (struct group_copy){
        .purpose = purpose, .shard = shard, .bits = bits, .epoch = txn->state.epoch};
    data_script_prefix(txn, &copy->scripts);
    buf_init(&copy->changed, CHANGED_BYTES);
}

void group_copy_free(struct group_copy *copy)
{
    buf_free(&copy->changed);
}

/* The first byte of the row's key in a record, or 0 if the copy does not hold the row. *prefix_len is what it replaces. */
static uint8_t table_of(const struct group_copy *copy, struct slice key, size_t *prefix_len)
{
    if (slice_has_prefix(key, data_row_slice(&copy->scripts))) {
        *prefix_len = copy->scripts.len;
        return has_scripts(copy) ? DATA_RESTORE_SCRIPT : 0;
    }
    if (key.data[0] == DATA_SPACE_DELETION) {
        *prefix_len = 1;
        return copy->purpose == GROUP_COPY_SPLIT && !GROUP_BUG(SPLIT_FORGETS_DELETIONS)
                   ? DATA_SPACE_DELETION
                   : 0;
    }
    *prefix_len = DATA_TABLE_PREFIX;
    if (key.len <= DATA_TABLE_PREFIX || key.data[0] != DATA_SPACE_EPOCH ||
        load_be64(key.data + 1) != copy->epoch)
        return 0;
    uint8_t table = key.data[DATA_TABLE_PREFIX - 1];

    /* A copy has no change stream, and so retains nothing. */
    if (table == DATA_TABLE_RETAINED)
        return DATA_TABLE_GARBAGE;
    return table == DATA_TABLE_HEAD || table == DATA_TABLE_ELEMENT || table == DATA_TABLE_GARBAGE
               ? table
               : 0;
}

/* Changes. */

static struct slice changed_key(const struct group_copy *copy, size_t end)
{
    const uint8_t *length = buf_head(&copy->changed) + end - 4;

    ASSERT(end > 4 && end <= buf_len(&copy->changed));
    return slice_of(length - load_le32(length), load_le32(length));
}

void group_copy_note(struct group_copy *copy, struct slice key, size_t value_len)
{
    uint8_t length[4];

    if (copy->overflowed || table_of(copy, key, &(size_t){0}) == 0)
        return;
    if (slice_compare(key, data_row_slice(&copy->cursor)) >= 0) {
        size_t weight = copy->owed_bytes < GROUP_COPY_BUSY_BYTES ? 1 : 2;

        copy->owed_bytes = group_min(copy->owed_bytes + weight * (key.len + value_len), OWED_MOST);
        return;
    }
    ASSERT(buf_len(&copy->changed) <= CHANGED_BYTES);
    uint32_t *recent = &copy->recent[hash64(key.data, key.len) % GROUP_COPY_RECENT];

    if (*recent != 0 && slice_equal(changed_key(copy, *recent), key))
        return;
    copy->changed_bytes += group_max(key.len + value_len, GROUP_COPY_PAGE_MOST / PAGE_CHANGES);
    store_le32(length, (uint32_t)key.len);
    copy->overflowed = buf_append(&copy->changed, key.data, key.len) != 0 ||
                       buf_append(&copy->changed, length, sizeof length) != 0;
    *recent = (uint32_t)buf_len(&copy->changed);
    if (copy->overflowed)
        buf_free(&copy->changed);
}

const char *group_copy_obstacle(const struct group_copy *copy, struct data_txn *txn)
{
    struct data_row_key scripts;

    if (copy->overflowed)
        return "TRYAGAIN clients write faster than the backup reads";
    if ((copy->epoch != txn->state.epoch && !GROUP_BUG(SPLIT_MISSES_FLUSH)) ||
        (copy->purpose == GROUP_COPY_BACKUP &&
         !slice_equal(data_script_prefix(txn, &scripts), data_row_slice(&copy->scripts))))
        return "TRYAGAIN the database or its scripts were flushed during the backup";
    return NULL;
}

/* Records. */

struct record {
    struct data_row_key key;
    struct slice parts[3];
    size_t count;
    uint8_t fields[DATA_HEAD_MAX];
};

static bool keeps_head(const struct group_copy *copy, const struct data_head *head)
{
    return copy->purpose == GROUP_COPY_SPLIT ||
           (head->lease == 0 && head->extents == 0 && !data_head_has_items(head));
}

/* Returns false if the head needs no record. A backup has no counts of bytes or extents. It has no leases either, so a key with one is
 * saved as expired. */
static bool convert_head(const struct group_copy *copy, struct record *r)
{
    struct data_head head;

    if (data_row_decode_head(r->parts[0], &head, &r->parts[1], &r->parts[2]) != 0)
        return true;
    if (data_shard_of_key(r->parts[1], copy->bits) != copy->shard) {
        data_row_space(&r->key, DATA_TABLE_GARBAGE);
        data_row_add_number(&r->key, head.generation, 8);
        r->count = 0;
        return head.generation != 0 && !GROUP_BUG(SPLIT_KEEPS_FOREIGN_ELEMENTS);
    }
    if (keeps_head(copy, &head))
        return true;
    if (head.lease != 0)
        head.expiry_ms = 1;
    head.lease = head.extents = 0;
    data_head_forget_bytes(&head);
    r->parts[0] = slice_of(r->fields, data_row_encode_head(&head, r->parts[1].len, r->fields));
    r->count = 3;
    return true;
}

/* Set the record's key, and return its table as table_of() does. */
static uint8_t convert_key(const struct group_copy *copy, struct slice row_key, struct record *r)
{
    size_t prefix_len;
    uint8_t table = table_of(copy, row_key, &prefix_len);

    ASSERT(row_key.len >= prefix_len);
    data_row_space(&r->key, table);
    data_row_add_bytes(&r->key, slice_of(row_key.data + prefix_len, row_key.len - prefix_len));
    return table;
}

/* Returns false if the row needs no record. Without a value the record is a delete. That of a garbage row is left out: it could
 * remove the row that stands for a foreign head, and a garbage row without elements does no harm. */
static bool convert_row(const struct group_copy *copy, struct slice row_key,
                        const struct slice *value, struct record *r)
{
    uint8_t table = convert_key(copy, row_key, r);

    if (table == 0 || (table == DATA_TABLE_GARBAGE && value == NULL && copy->bits > 0))
        return false;
    r->parts[0] = value != NULL ? *value : slice_of(NULL, 0);
    r->count = value != NULL && table != DATA_TABLE_GARBAGE;
    if (value != NULL && table == DATA_TABLE_ELEMENT && copy->purpose == GROUP_COPY_BACKUP)
        r->count = data_restore_convert_element(row_key, r->parts, r->fields);
    return value == NULL || table != DATA_TABLE_HEAD || convert_head(copy, r);
}

static int append_record(const struct record *r, enum data_effect_kind kind, struct buf *records)
{
    return data_effects_add(records, kind, data_row_slice(&r->key), r->parts, r->count,
                            &(struct data_effect){0});
}

static int add_record(const struct group_copy *copy, struct slice row_key,
                      const struct slice *value, struct buf *records)
{
    struct record r;

    return convert_row(copy, row_key, value, &r)
               ? append_record(&r, value != NULL ? DATA_EFFECT_PUT : DATA_EFFECT_DELETE, records)
               : 0;
}

/* A backup has chunks in place of extents, so that every release can restore it. */
static int add_row(const struct group_copy *copy, struct data_row row, struct buf *records)
{
    if (copy->purpose != GROUP_COPY_BACKUP || !data_is_extent(row.key))
        return add_record(copy, row.key, &row.value, records);
    struct data_place place = data_place_of(row.key);
    struct data_row_key key;
    int rc = 0;

    for (size_t i = 0; rc == 0 && i < data_chunk_count(row.value.len); i++, place.chunk++) {
        struct slice chunk = data_extent_chunk(row.value, i);

        rc = add_record(copy, data_chunk_key(&key, place), &chunk, records);
    }
    return rc;
}

/* An extent is deleted because chunks replace it, or as garbage. The log does not say which, so its chunks stay. So does every
 * garbage row, by which the restored database deletes them. */
int group_copy_add_effect(const struct group_copy *copy, const struct data_effect *effect,
                          struct buf *records)
{
    struct slice key = effect->row.key;

    ASSERT(copy->purpose == GROUP_COPY_BACKUP);
    if (table_of(copy, key, &(size_t){0}) == 0)
        return 0;
    if (effect->kind == DATA_EFFECT_PUT)
        return add_row(copy, effect->row, records);
    if (table_of(copy, key, &(size_t){0}) != DATA_TABLE_GARBAGE ||
        GROUP_BUG(ARCHIVE_DELETES_GARBAGE_ROW))
        return data_is_extent(key) ? 0 : add_record(copy, key, NULL, records);
    /* If one transaction has written and deleted the row, the log has only the delete. */
    return add_record(copy, key, &(struct slice){0}, records);
}

static void note_error(struct data_txn *txn, int rc)
{
    if (rc != 0)
        data_txn_fail(txn, rc);
}

static bool exists(struct data_txn *txn, struct slice key)
{
    return data_txn_get(txn, key, &(struct slice){0});
}

static uint64_t generation_of(struct slice key)
{
    return key.len >= DATA_TABLE_PREFIX + 8 ? load_be64(key.data + DATA_TABLE_PREFIX) : 0;
}

static bool is_retained(const struct group_copy *copy, struct data_txn *txn, struct slice row_key)
{
    struct data_row_key key;

    return exists(txn, data_row_retained(&key, copy->epoch, generation_of(row_key)));
}

/* Two rows can stand for one record: a chunk and its extent, or a garbage row and a retained one. The record is deleted only if
 * both are absent. The row may never have existed, because an undone transaction has noted its changes too. */
static void add_absent_row(const struct group_copy *copy, struct data_txn *txn,
                           struct slice row_key, struct group_page *page)
{
    bool has_other_row = false;
    struct data_row_key key;

    if (copy->purpose == GROUP_COPY_BACKUP && data_is_extent(row_key)) {
        struct data_place place = data_place_of(row_key);

        if (exists(txn, data_chunk_key(&key, place)))
            return;
        for (size_t i = 0; i < DATA_EXTENT_CHUNKS; i++, place.chunk++)
            note_error(txn, add_record(copy, data_chunk_key(&key, place), NULL, &page->records));
        return;
    }
    if (copy->purpose == GROUP_COPY_BACKUP && data_is_chunk(row_key))
        has_other_row = exists(txn, data_extent_key(&key, data_place_of(row_key)));
    else if (table_of(copy, row_key, &(size_t){0}) == DATA_TABLE_GARBAGE)
        has_other_row = is_retained(copy, txn, row_key) ||
                        exists(txn, data_row_garbage(&key, copy->epoch, generation_of(row_key)));
    if (!has_other_row)
        note_error(txn, add_record(copy, row_key, NULL, &page->records));
}

static void add_changed_row(const struct group_copy *copy, struct data_txn *txn, struct slice key,
                            struct group_page *page)
{
    bool skips = data_is_extent(key) && is_retained(copy, txn, key);
    struct slice value;

    if (!data_txn_get(txn, key, &value))
        add_absent_row(copy, txn, key, page);
    else if (!skips)
        note_error(txn, add_row(copy, (struct data_row){key, value}, &page->records));
}

/* Add the changed rows from the top of the stack on. Returns the bytes of the stack that are left. */
static size_t add_changes(const struct group_copy *copy, struct data_txn *txn, uint32_t rows,
                          size_t most, struct group_page *page)
{
    size_t end = buf_len(&copy->changed);

    ASSERT(!copy->overflowed && buf_len(&page->records) == 0);
    for (; rows > 0 && end > 0 && buf_len(&page->records) < most && txn->error == 0; rows--) {
        struct slice key = changed_key(copy, end);

        add_changed_row(copy, txn, key, page);
        end -= key.len + 4;
    }
    for (size_t at = end; at > 0 && data_probe_is_allowed(txn); at -= changed_key(copy, at).len + 4)
        data_probe_get(txn, changed_key(copy, at), &(struct slice){0});
    page->changes = buf_len(&page->records);
    return end;
}

/* The first generation of a table from the one in this key on, or UINT64_MAX. It moves the cursor. */
static uint64_t next_generation(struct data_txn *txn, struct slice from)
{
    struct data_row row;

    return data_txn_seek(txn, slice_of(from.data, DATA_TABLE_PREFIX), from, &row)
               ? generation_of(row.key)
               : UINT64_MAX;
}

/* The first generation from this one on that the copy skips. A backup must not hold a deleted value that awaits its sweep. */
static uint64_t next_skipped(const struct group_copy *copy, struct data_txn *txn,
                             uint64_t generation)
{
    struct data_row_key key;
    uint64_t retained = next_generation(txn, data_row_retained(&key, copy->epoch, generation));

    if (copy->purpose != GROUP_COPY_BACKUP)
        return retained;
    return group_min(retained,
                     next_generation(txn, data_row_garbage(&key, copy->epoch, generation)));
}

/* A pass of the cursor over the rows of one page. */
struct pass {
    struct group_page *page;
    struct row_batch_writer batch;
    struct buf plain, joined;
    size_t least, most; /* of the page's changes and read bytes */
    uint32_t rows;
    struct slice key; /* of the row at hand */
    struct stored_value value;
};

enum row_form { ROW_STORED, ROW_CONVERTED, ROW_OMITTED };

/* How a batch holds the row at hand. It decompresses no head that has a summary. A split's deletion table sorts after its heads as
 * records, but before them as rows. And a log entry has no room for a batch with the longest row. */
static enum row_form form_of(const struct group_copy *copy, uint8_t table, struct pass *p)
{
    struct data_head head;
    struct slice name;

    if (table == 0 || table == DATA_TABLE_GARBAGE ||
        (copy->purpose == GROUP_COPY_SPLIT &&
         (table == DATA_SPACE_DELETION || p->value.plain_len > ROW_BATCH_BYTES)))
        return ROW_CONVERTED;
    if (table == DATA_TABLE_ELEMENT && copy->purpose == GROUP_COPY_BACKUP &&
        data_restore_converts_element(p->key))
        return ROW_CONVERTED;
    if (table != DATA_TABLE_HEAD)
        return ROW_STORED;
    if (data_stage_decode_head(&p->value, &p->plain, &head, &name) != 0)
        return ROW_CONVERTED;
    p->page->has_field_expiry |= head.first_field_ms != 0;
    if (data_shard_of_key(name, copy->bits) != copy->shard)
        return head.generation != 0 ? ROW_CONVERTED : ROW_OMITTED;
    return keeps_head(copy, &head) ? ROW_STORED : ROW_CONVERTED;
}

static int add_cursor_row(const struct group_copy *copy, struct pass *p)
{
    struct slice plain;
    struct record r;
    enum row_form form =
        p->page->wants_batch ? form_of(copy, convert_key(copy, p->key, &r), p) : ROW_CONVERTED;

    if (form == ROW_STORED)
        row_batch_add(&p->batch, data_row_slice(&r.key), &p->value);
    if (form != ROW_CONVERTED)
        return 0;
    int rc = stored_value_expand(&p->value, &p->plain, &plain);

    if (rc != 0 || !p->page->wants_batch || copy->purpose == GROUP_COPY_SPLIT)
        return rc != 0 ? rc : add_row(copy, (struct data_row){p->key, plain}, &p->page->records);
    if (!convert_row(copy, p->key, &plain, &r))
        return 0;
    if (r.key.bytes[0] == DATA_TABLE_GARBAGE)
        return append_record(&r, DATA_EFFECT_PUT, &p->page->records);
    buf_clear(&p->joined);
    for (size_t i = 0; rc == 0 && i < r.count; i++)
        rc = buf_append(&p->joined, r.parts[i].data, r.parts[i].len);
    struct stored_value joined = stored_value_plain(buf_slice(&p->joined));

    row_batch_add(&p->batch, data_row_slice(&r.key), &joined);
    return rc;
}

static bool may_be_skipped(const struct group_copy *copy, struct slice key)
{
    return copy->purpose == GROUP_COPY_BACKUP
               ? table_of(copy, key, &(size_t){0}) == DATA_TABLE_ELEMENT
               : data_is_extent(key);
}

/* Move on from an element if its value is deleted. *skipped is the last result of next_skipped(). */
static bool skip_deleted(const struct group_copy *copy, struct data_txn *txn, struct slice prefix,
                         uint64_t *skipped, struct pass *p)
{
    const uint64_t generation = generation_of(p->key);
    struct data_row_key key = {0};

    data_row_add_bytes(&key, p->key);
    *skipped = next_skipped(copy, txn, generation);
    if (*skipped == generation)
        data_row_elements(&key, copy->epoch, generation + 1);
    return data_txn_seek_stored(txn, prefix, data_row_slice(&key), &p->key, &p->value);
}

/* Small rows and values that do not compress take longer for each byte, at both ends. */
static bool is_full(const struct pass *p)
{
    const struct group_page *page = p->page;
    bool is_long =
        page->wants_batch && (p->rows >= PAGE_ROWS || buf_len(&page->batch) >= ROW_BATCH_BYTES);

    return page->changes + page->read >= (is_long ? p->least : p->most);
}

/* Add the rows with this prefix that the cursor has not passed. Returns false if the page is full first. */
static bool add_rows(struct group_copy *copy, struct data_txn *txn, struct slice prefix,
                     struct pass *p)
{
    struct slice from = data_row_slice(&copy->cursor);
    struct group_page *page = p->page;
    uint64_t skipped = 0;

    ASSERT(prefix.len > 0 && p->least <= p->most && p->most <= GROUP_COPY_PAGE_MOST);
    from = slice_compare(from, prefix) > 0 ? from : prefix;
    for (bool found = data_txn_seek_stored(txn, prefix, from, &p->key, &p->value); found;) {
        if (is_full(p)) {
            copy->cursor.len = 0;
            data_row_add_bytes(&copy->cursor, p->key);
            return false;
        }
        size_t bytes = p->key.len + p->value.plain_len;
        uint64_t generation = generation_of(p->key);

        if (generation >= skipped && may_be_skipped(copy, p->key)) {
            found = skip_deleted(copy, txn, prefix, &skipped, p);
            page->read += skipped == generation ? bytes : 0;
            continue;
        }
        page->read += bytes;
        p->rows++;
        note_error(txn, add_cursor_row(copy, p));
        found = data_txn_next_stored(txn, prefix, &p->key, &p->value);
    }
    return true;
}

/* The prefixes of the copy's rows, in their order. Returns their number. */
static size_t list_tables(const struct group_copy *copy, struct data_row_key tables[TABLES_MOST])
{
    size_t count = 0;

    if (copy->purpose == GROUP_COPY_SPLIT)
        data_row_space(&tables[count++], DATA_SPACE_DELETION);
    data_row_table(&tables[count++], copy->epoch, DATA_TABLE_HEAD);
    data_row_table(&tables[count++], copy->epoch, DATA_TABLE_ELEMENT);
    data_row_table(&tables[count++], copy->epoch, DATA_TABLE_GARBAGE);
    data_row_table(&tables[count++], copy->epoch, DATA_TABLE_RETAINED);
    if (has_scripts(copy))
        tables[count++] = copy->scripts;
    return count;
}

static bool is_at_end(const struct group_copy *copy)
{
    return copy->cursor.len > 0 && copy->cursor.bytes[0] == DATA_ROW_HOST;
}

void group_copy_page(struct group_copy *copy, struct data_txn *txn, size_t bytes,
                     struct group_page *page)
{
    struct data_row_key tables[TABLES_MOST];
    size_t changes_left = add_changes(copy, txn, PAGE_CHANGES, GROUP_COPY_PAGE_MOST, page);
    size_t owed =
        copy->owed_bytes + page->changes - group_min(page->changes, GROUP_COPY_BUSY_BYTES);
    size_t count = is_at_end(copy) ? 0 : list_tables(copy, tables);
    bool complete = changes_left == 0;
    struct pass pass = {.page = page,
                        .least = group_min(page->changes + owed, GROUP_COPY_PAGE_MOST),
                        .most = group_min(page->changes + owed + bytes, GROUP_COPY_PAGE_MOST)};

    if (page->wants_batch)
        row_batch_begin(&pass.batch, &page->batch);
    for (size_t i = 0; i < count && complete; i++)
        complete = add_rows(copy, txn, data_row_slice(&tables[i]), &pass);
    if (pass.batch.rows > 0 || pass.batch.error != 0)
        note_error(txn, row_batch_end(&pass.batch));
    else
        buf_free(&page->batch);
    buf_free(&pass.plain);
    buf_free(&pass.joined);
    if (txn->error != 0 && !GROUP_BUG(SPLIT_COLD_PAGE_ADVANCES))
        return;
    memset(copy->recent, 0, sizeof copy->recent);
    copy->changed_bytes =
        copy->changed_bytes * changes_left / group_max(buf_len(&copy->changed), 1);
    buf_truncate(&copy->changed, changes_left);
    copy->owed_bytes =
        complete || count == 0 ? 0 : group_min(owed - group_min(owed, page->read), OWED_MOST);
    if (complete)
        data_row_space(&copy->cursor, DATA_ROW_HOST);
    page->complete = complete;
}

/* A copy can end only with a page that holds all changes, so less may wait once the cursor is at the end. */
void group_copy_throttle(struct group_copy *copy, struct group_replica *r, uint64_t heard_ms)
{
    size_t backlog = copy->overflowed ? 0 : copy->changed_bytes + copy->owed_bytes;
    size_t most = is_at_end(copy) ? GROUP_COPY_PAGE_MOST / 2 : 2 * GROUP_COPY_PAGE_MOST;

    if (copy->is_behind && backlog == 0)
        raft_copy_set_reader_behind(r->raft, false);
    copy->is_behind = backlog > (copy->is_behind ? 0 : most);
    if (copy->is_behind &&
        r->set->now_ms < heard_ms + SILENT_TIMEOUTS * group_timeout_ms(r->set, r->database))
        raft_copy_set_reader_behind(r->raft, true);
}

void group_copy_peek(const struct group_copy *copy, struct data_txn *txn, size_t most,
                     struct group_page *page)
{
    page->complete = is_at_end(copy) && add_changes(copy, txn, UINT32_MAX, most, page) == 0;
}

bool group_copy_is_unwritten(const struct data_state *state)
{
    return state->revision == 0 &&
           memcmp(&state->config, &(struct data_config){0}, sizeof state->config) == 0;
}

void group_copy_add_config(struct data_txn *txn, struct group_page *page)
{
    const struct data_state *state = &txn->state;
    uint8_t bytes[DATA_CONFIG_BYTES];

    if (state->counts && !group_copy_is_unwritten(state))
        note_error(txn, data_restore_add_config(&page->records,
                                                data_config_encode(&state->config, bytes)));
}

/* The leader's side of CW.BACKUP and CW.RESTORE.
 *
 * A backup reads the rows in order, one page per request, while writes go on. The leader notes each row that
 * changes behind the backup's cursor, and the next page starts with the current state of those rows. So when
 * the cursor reaches the end, the pages add up to the database at that moment. This needs no read transaction
 * and writes nothing. It ends with the leader's term, and the tool then starts this database again.
 *
 * The backup of a shard goes on noting changes when its cursor has reached the end. It ends at the *cut*, a moment at
 * which one transaction has locked all shards. group_backup_cut() copies the changed rows then, for the last pages.
 *
 *   cw.backup id page               a page of an unsharded database
 *   cw.backup id page shards cut    a page of a shard; from now on, group_backup_cut() knows the backup by `cut`
 *   cw.backup id page shards LAST   a page of the rows that the cut has copied
 *
 * Each replies [records, bytes of them that are changes, complete?, revision, seed, keys]. If `complete` is 1, the
 * pages so far add up to the rows at that revision. Page 0 starts a backup. The records are effects on the keys of
 * core/linearizable/data/data_restore.h. Only shard 0 has the stored scripts and the settings among them. */
#include "core/linearizable/group/group_batch.h"

#include "base/number.h"
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/data/data_config.h"
#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/data/data_restore.h"
#include "core/linearizable/data/data_script.h"

#include <stdlib.h>

/* A page has this many bytes of rows, plus as many as clients have written ahead of the cursor since the
 * previous page. Otherwise the cursor might never reach the end. */
#define PAGE_BYTES      ((size_t)256 << 10)
#define PAGE_BYTES_MOST ((size_t)8 << 20)
#define PAGE_CHANGES    32768u

/* The tool reads the shards in turn. More shards than this get smaller pages, so that a round is no longer. */
#define ROUND_PAGES 16u

/* A cut fails if the changed rows exceed this. */
#define CUT_BYTES ((size_t)32 << 20)

/* A backup ends if the keys of its changed rows exceed this, or if it requests no page for so long. */
#define CHANGED_BYTES ((size_t)32 << 20)
#define IDLE_MS       120000

#define RECENT_SLOTS 4096

struct page_request {
    int64_t id, page, shards, cut;
    bool last;
};

struct cut {
    bool taken;
    bool fetching;      /* a last page has been sent, so no later cut may replace this one */
    struct buf records; /* those that are not sent yet */
    struct data_state state;
};

struct group_backup {
    uint64_t id, page, used_ms;
    uint64_t epoch;
    uint32_t shard, shards;
    uint64_t cut_id;
    struct cut cut;
    struct data_row_key scripts; /* the prefix of their rows */
    struct data_row_key cursor;  /* the rows before it have been sent */
    size_t written_ahead;
    bool overflowed;
    struct buf changed; /* a stack of row keys, each followed by its length(4) */
    /* By hash, where a key ends in `changed`, or 0. It keeps most duplicates out. */
    uint32_t recent[RECENT_SLOTS];
};

static void end_backup(struct group_backup **slot)
{
    if (*slot != NULL) {
        buf_free(&(*slot)->changed);
        buf_free(&(*slot)->cut.records);
    }
    free(*slot);
    *slot = NULL;
}

void group_backup_end_all(struct group_lead *l)
{
    for (size_t i = 0; i < GROUP_BACKUPS; i++)
        end_backup(&l->backups[i]);
}

/* The first byte of the row's key in a backup, or 0 if a backup does not hold the row. */
static uint8_t table_of(struct group_backup *backup, struct slice key)
{
    if (slice_has_prefix(key, data_row_slice(&backup->scripts)))
        return backup->shard == 0 ? DATA_RESTORE_SCRIPT : 0;
    if (key.len <= DATA_TABLE_PREFIX || key.data[0] != DATA_SPACE_EPOCH ||
        __builtin_bswap64(load_le64(key.data + 1)) != backup->epoch)
        return 0;
    uint8_t table = key.data[DATA_TABLE_PREFIX - 1];

    return table == DATA_TABLE_HEAD || table == DATA_TABLE_ELEMENT || table == DATA_TABLE_GARBAGE
               ? table
               : 0;
}

static struct slice changed_key(const struct group_backup *backup, size_t end)
{
    const uint8_t *length = buf_head(&backup->changed) + end - 4;

    ASSERT(end > 4 && end <= buf_len(&backup->changed));
    return slice_of(length - load_le32(length), load_le32(length));
}

static void note_change(struct group_backup *backup, struct slice key, size_t value_len)
{
    uint8_t length[4];

    if (backup->overflowed || table_of(backup, key) == 0)
        return;
    if (slice_compare(key, data_row_slice(&backup->cursor)) >= 0) {
        backup->written_ahead += key.len + value_len;
        return;
    }
    ASSERT(buf_len(&backup->changed) <= CHANGED_BYTES);
    uint32_t *recent = &backup->recent[hash64(key.data, key.len) % RECENT_SLOTS];

    if (*recent != 0 && slice_equal(changed_key(backup, *recent), key))
        return;
    store_le32(length, (uint32_t)key.len);
    backup->overflowed = buf_append(&backup->changed, key.data, key.len) != 0 ||
                         buf_append(&backup->changed, length, sizeof length) != 0;
    *recent = (uint32_t)buf_len(&backup->changed);
    if (backup->overflowed)
        buf_free(&backup->changed);
}

/* A change that is undone later only costs a needless record. */
void group_backup_note(struct group_batch *b, struct slice key, size_t value_len)
{
    struct group_backup **slots = b->lead->backups;

    if (memcmp((const void *)slots, (const void *)(struct group_backup *[GROUP_BACKUPS]){0},
               sizeof b->lead->backups) == 0)
        return;
    for (struct group_backup **slot = slots; slot < slots + GROUP_BACKUPS; slot++) {
        if (*slot != NULL && b->set->now_ms > (*slot)->used_ms + IDLE_MS)
            end_backup(slot);
        if (*slot != NULL)
            note_change(*slot, key, value_len);
    }
}

/* Pages. */

struct page {
    struct data_txn *txn;
    struct group_backup *backup;
    struct buf records;
};

/* A backup has no counts of bytes. It has no leases either, so a key with one is saved as expired. Returns the
 * number of parts. */
static size_t convert_head(struct slice parts[3], uint8_t fields[DATA_HEAD_MAX])
{
    struct data_head head;

    if (data_row_decode_head(parts[0], &head, &parts[1], &parts[2]) != 0 ||
        (head.lease == 0 && !data_head_has_items(&head)))
        return 1;
    if (head.lease != 0)
        head.expiry_ms = 1;
    head.lease = 0;
    data_head_forget_bytes(&head);
    parts[0] = slice_of(fields, data_row_encode_head(&head, parts[1].len, fields));
    return 3;
}

/* Without a value the record is a delete. */
static void add_record(struct page *p, struct slice row_key, const struct slice *value)
{
    uint8_t table = table_of(p->backup, row_key);
    size_t prefix = table == DATA_RESTORE_SCRIPT ? p->backup->scripts.len : DATA_TABLE_PREFIX;
    struct data_row_key key;
    struct data_effect added;
    struct slice parts[3] = {value != NULL ? *value : slice_of(NULL, 0)};
    uint8_t fields[DATA_HEAD_MAX];
    size_t count = value == NULL              ? 0
                   : table == DATA_TABLE_HEAD ? convert_head(parts, fields)
                   : table == DATA_TABLE_ELEMENT
                       ? data_restore_convert_element(row_key, parts, fields)
                       : 1;

    ASSERT(row_key.len >= prefix);
    key.len = 0;
    data_row_add_number(&key, table, 1);
    data_row_add_bytes(&key, slice_of(row_key.data + prefix, row_key.len - prefix));
    if (data_effects_add(&p->records, value != NULL ? DATA_EFFECT_PUT : DATA_EFFECT_DELETE,
                         data_row_slice(&key), parts, count, &added) != 0)
        data_txn_fail(p->txn, -ERR_NOMEM);
}

static void add_changes(struct page *p)
{
    struct group_backup *backup = p->backup;

    ASSERT(!backup->overflowed);
    memset(backup->recent, 0, sizeof backup->recent);
    for (uint32_t count = 0; count < PAGE_CHANGES && buf_len(&backup->changed) > 0 &&
                             buf_len(&p->records) < PAGE_BYTES_MOST && p->txn->error == 0;
         count++) {
        struct slice key = changed_key(backup, buf_len(&backup->changed)), value;

        add_record(p, key, data_txn_get(p->txn, key, &value) ? &value : NULL);
        buf_truncate(&backup->changed, buf_len(&backup->changed) - key.len - 4);
    }
}

/* Add the rows with this prefix that the cursor has not passed. Returns false if the page is full first. */
static bool add_rows(struct page *p, struct slice prefix, size_t most)
{
    struct data_row_key *cursor = &p->backup->cursor;
    struct slice from = data_row_slice(cursor);
    struct data_row row;

    ASSERT(prefix.len > 0 && most <= PAGE_BYTES_MOST);
    for (bool found =
             data_txn_seek(p->txn, prefix, slice_compare(from, prefix) > 0 ? from : prefix, &row);
         found; found = data_txn_next(p->txn, prefix, &row)) {
        if (buf_len(&p->records) >= most) {
            cursor->len = 0;
            data_row_add_bytes(cursor, row.key);
            return false;
        }
        add_record(p, row.key, &row.value);
    }
    return true;
}

/* Returns true if the cursor has reached the end. */
static bool add_next_rows(struct page *p)
{
    static const enum data_table tables[] = {DATA_TABLE_HEAD, DATA_TABLE_ELEMENT,
                                             DATA_TABLE_GARBAGE};
    struct group_backup *backup = p->backup;
    size_t bytes = group_min(PAGE_BYTES, PAGE_BYTES * ROUND_PAGES / backup->shards);
    size_t most = group_min(buf_len(&p->records) + bytes + backup->written_ahead, PAGE_BYTES_MOST);
    struct data_row_key prefix;

    ASSERT(buf_len(&backup->changed) == 0);
    backup->written_ahead = 0;
    for (size_t i = 0; i < sizeof tables / sizeof *tables; i++)
        if (!add_rows(p, data_row_table(&prefix, backup->epoch, tables[i]), most))
            return false;
    if (backup->shard == 0 && !add_rows(p, data_row_slice(&backup->scripts), most))
        return false;
    data_row_space(&backup->cursor, DATA_ROW_HOST);
    return true;
}

/* A database that was never written has no records, so that its backup has no file. */
static void add_config(struct page *p)
{
    const struct data_state *state = &p->txn->state;
    uint8_t bytes[DATA_CONFIG_BYTES];
    struct slice value = data_config_encode(&state->config, bytes);
    struct data_effect added;

    if (!state->counts || (state->revision == 0 && memcmp(&state->config, &(struct data_config){0},
                                                          sizeof state->config) == 0))
        return;
    if (data_effects_add(&p->records, DATA_EFFECT_PUT, DATA_RESTORE_CONFIG, &value, 1, &added) !=
            0 ||
        data_effects_add(&p->records, DATA_EFFECT_DELETE, DATA_RESTORE_CONFIG, NULL, 0, &added) !=
            0)
        data_txn_fail(p->txn, -ERR_NOMEM);
}

/* The slot of this backup, else a free one, else the one that was used longest ago. */
static struct group_backup **find_slot(struct group_lead *l, uint64_t id)
{
    struct group_backup **best = &l->backups[0];

    for (size_t i = 0; i < GROUP_BACKUPS; i++) {
        struct group_backup **slot = &l->backups[i];

        if (*slot != NULL && (*slot)->id == id)
            return slot;
        if (*slot == NULL || (*best != NULL && (*slot)->used_ms < (*best)->used_ms))
            best = slot;
    }
    return best;
}

static void start_backup(struct group_batch *b, struct data_txn *txn, struct group_backup **slot,
                         uint64_t id)
{
    ASSERT(!txn->state.loading);
    end_backup(slot);
    if ((*slot = calloc(1, sizeof **slot)) == NULL) {
        data_txn_fail(txn, -ERR_NOMEM);
        return;
    }
    (*slot)->id = id;
    (*slot)->used_ms = b->set->now_ms;
    (*slot)->epoch = txn->state.epoch;
    (*slot)->shard = group_shard(b->replica->group);
    (*slot)->shards = 1u << txn->state.shard_bits;
    data_script_prefix(txn, &(*slot)->scripts);
    buf_init(&(*slot)->changed, CHANGED_BYTES);
}

/* Why the noted changes no longer lead to the current rows, or NULL. */
static const char *lost_changes(struct data_txn *txn, struct group_backup *backup)
{
    struct data_row_key scripts;

    if (backup->overflowed)
        return "TRYAGAIN clients write faster than the backup reads";
    if (backup->epoch != txn->state.epoch ||
        !slice_equal(data_script_prefix(txn, &scripts), data_row_slice(&backup->scripts)))
        return "TRYAGAIN the database or its scripts were flushed during the backup";
    return NULL;
}

/* Why the backup cannot go on with this page, or NULL. */
static const char *obstacle(struct data_txn *txn, struct group_backup *backup,
                            const struct page_request *r)
{
    if (txn->state.loading)
        return DATA_LOADING;
    if (r->shards != 1 << txn->state.shard_bits)
        return "TRYAGAIN the database has another number of shards than the backup expects";
    if (backup == NULL || backup->id != (uint64_t)r->id || backup->page != (uint64_t)r->page ||
        backup->shards != r->shards || (r->last ? !backup->cut.taken : backup->cut.fetching))
        return "TRYAGAIN the leader has changed, or a page of the backup was lost";
    return r->last ? NULL : lost_changes(txn, backup);
}

static void reply_records(struct resp_out *reply, struct slice records, size_t changes,
                          bool complete, const struct data_state *state)
{
    resp_array(reply, 6);
    resp_bulk(reply, records);
    resp_integer(reply, (int64_t)changes);
    resp_integer(reply, complete);
    resp_integer(reply, (int64_t)state->revision);
    resp_integer(reply, (int64_t)state->seed);
    resp_integer(reply, (int64_t)state->keys);
}

static void forget_cut(struct group_backup *backup)
{
    ASSERT(!backup->cut.fetching);
    buf_free(&backup->cut.records);
    backup->cut = (struct cut){0};
}

/* Both of these return true if the backup has ended. */

static bool reply_current_page(struct data_txn *txn, struct group_backup *backup,
                               struct resp_out *reply)
{
    struct page p = {.txn = txn, .backup = backup};

    ASSERT(backup->epoch == txn->state.epoch);
    forget_cut(backup);
    add_changes(&p);
    size_t changes = buf_len(&p.records);
    bool complete = buf_len(&backup->changed) == 0 && add_next_rows(&p);
    bool ends = complete && backup->shards == 1;

    if (ends)
        add_config(&p);
    reply_records(reply, group_bytes(&p.records), changes, complete, &txn->state);
    buf_free(&p.records);
    return ends;
}

static bool reply_last_page(struct cut *cut, struct resp_out *reply)
{
    struct slice all = group_bytes(&cut->records), rest = all;
    struct data_effect record;

    ASSERT(cut->taken);
    while (all.len - rest.len < PAGE_BYTES_MOST && data_effects_next(&rest, &record) == 0)
        continue;
    size_t len = all.len - rest.len;

    reply_records(reply, slice_of(all.data, len), len, rest.len == 0, &cut->state);
    buf_consume(&cut->records, len);
    cut->fetching = true;
    return rest.len == 0;
}

static void reply_page(struct group_batch *b, struct data_txn *txn, const struct page_request *r,
                       struct resp_out *reply)
{
    struct group_backup **slot = find_slot(b->lead, (uint64_t)r->id);

    ASSERT(!b->cold.deferring && b->trial_work == 0);
    if (r->page == 0 && !txn->state.loading)
        start_backup(b, txn, slot, (uint64_t)r->id);
    struct group_backup *backup = *slot;
    const char *why = obstacle(txn, backup, r);

    if (why != NULL || txn->error != 0) {
        data_script_fail(txn, -ERR_AGAIN, why);
        return;
    }
    ASSERT(backup != NULL && backup->id == (uint64_t)r->id);
    backup->page++;
    backup->used_ms = b->set->now_ms;
    backup->cut_id = (uint64_t)r->cut;
    bool ends =
        r->last ? reply_last_page(&backup->cut, reply) : reply_current_page(txn, backup, reply);

    if (ends || txn->error != 0)
        end_backup(slot);
}

/* The cut. */

static void store_shared_rows(struct group_batch *b, struct data_txn *txn)
{
    int rc = data_store_shared_state(&b->keyspace);

    if (rc != 0)
        data_txn_fail(txn, rc);
}

static struct group_backup *find_for_cut(struct group_lead *l, uint64_t id)
{
    for (size_t i = 0; i < GROUP_BACKUPS; i++) {
        struct group_backup *backup = l->backups[i];

        if (backup != NULL && backup->shards > 1 && backup->cut_id == id && !backup->cut.fetching)
            return backup;
    }
    return NULL;
}

/* The noted keys stay. A cut may be repeated, and its batch may be undone, which notes nothing. */
bool group_backup_cut(struct group_batch *b, struct data_txn *txn, uint64_t id)
{
    ASSERT(!b->cold.deferring && b->trial_work == 0);
    store_shared_rows(b, txn);
    struct group_backup *backup = find_for_cut(b->lead, id);

    if (backup == NULL)
        return false;
    forget_cut(backup);
    if (backup->cursor.len == 0 || backup->cursor.bytes[0] != DATA_ROW_HOST ||
        lost_changes(txn, backup) != NULL)
        return false;
    struct page p = {.txn = txn, .backup = backup};
    size_t end = buf_len(&backup->changed);

    while (end > 0 && buf_len(&p.records) < CUT_BYTES && txn->error == 0) {
        struct slice key = changed_key(backup, end), value;

        add_record(&p, key, data_txn_get(txn, key, &value) ? &value : NULL);
        end -= key.len + 4;
    }
    if (backup->shard == 0)
        add_config(&p);
    if (end > 0 || txn->error != 0)
        buf_free(&p.records);
    else
        backup->cut = (struct cut){.taken = true, .records = p.records, .state = txn->state};
    return backup->cut.taken;
}

/* Requests. */

static bool parse_page_request(uint32_t argc, const struct slice *argv, struct page_request *r)
{
    *r = (struct page_request){.shards = 1, .last = argc == 5 && data_call_is(argv[4], "last")};
    return number_parse_int64(argv[1], &r->id) && number_parse_int64(argv[2], &r->page) &&
           (argc == 3 || (number_parse_int64(argv[3], &r->shards) &&
                          (r->last || number_parse_int64(argv[4], &r->cut))));
}

bool group_backup_run(void *batch, struct data_txn *txn, uint32_t argc, const struct slice *argv,
                      struct resp_out *reply)
{
    struct group_batch *b = batch;
    struct page_request request;

    ASSERT(!b->cold.deferring && b->cold.misses == 0);
    store_shared_rows(b, txn);
    if ((argc == 3 || argc == 5) && data_call_is(argv[0], "cw.backup")) {
        if (parse_page_request(argc, argv, &request))
            reply_page(b, txn, &request, reply);
        else
            resp_error(reply, DATA_NOT_INTEGER);
        return true;
    }
    if (argc < 2 || !data_call_is(argv[0], "cw.restore") ||
        !(b->flags & GROUP_WRITE || data_call_is(argv[1], "status")))
        return false;
    data_restore_execute(txn, argc - 1, argv + 1, reply);
    /* Waiters know their keys by ids that depend on the seed, which a restore replaces. They get LOADING. */
    if (txn->state.loading)
        group_waiters_recheck_all(&b->lead->waiters);
    return true;
}

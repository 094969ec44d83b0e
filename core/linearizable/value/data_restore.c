/* Loads and checks the rows of a backup (core/linearizable/value/data_restore.h). Pure.
 *
 *   row       key    value
 *   restore   0x06   the fields of struct restore, each 8 bytes, little-endian
 *
 * The fields from `audit_key` on are absent until the first BATCH or FILL, or the BEGIN of an unused shard. Those need
 * PROTOCOL_ROW_BATCHES. */
#include "core/linearizable/value/data_restore.h"

#include "base/err.h"
#include "base/number.h"
#include "core/limits.h"
#include "core/linearizable/collection/collection_audit.h"
#include "core/linearizable/collection/hash_expiry.h"
#include "core/linearizable/data/data_bytes.h"
#include "core/linearizable/data/data_config.h"
#include "core/linearizable/data/data_count.h"
#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/data/data_extent.h"
#include "core/linearizable/data/data_probe.h"
#include "core/linearizable/data/data_script.h"
#include "core/linearizable/data/data_shard.h"
#include "core/linearizable/data/data_stage.h"
#include "core/linearizable/data/data_watch.h"
#include "core/linearizable/stream/stream.h"
#include "core/planted.h"

#define SCRIPT_NAME_BYTES 40
#define GENERATION_MAX    ((uint64_t)1 << 62)

/* One step of the check reads about this much. */
#define CHECK_BYTES ((uint64_t)2 << 20)
#define CHECK_ROWS  8192u

static const uint8_t restore_key[] = {DATA_RESTORE_SPACE};

struct restore {
    uint64_t run, step, committed;
    uint64_t revision; /* of every restored key; COMMIT takes it, so that no WATCH holds */
    uint64_t keys, expiring;
    struct hash128 check_id; /* the check goes on at this head, */
    uint64_t check_rank;     /* and at this item, or with the audit while this is 0 */
    uint64_t audit_key;
    struct collection_audit audit;
    uint64_t fill_epoch, fill_seed; /* of the rows that FILL has begun to stage */
    union {
        uint64_t fill_bits;
        /* If fill_epoch is 0: the hash of the settings that this restore has given an unused shard, or 0 if the shard was in use. */
        uint64_t settings_hash;
    };
};

#define RESTORE_FIELDS(r)                                                                          \
    {                                                                                              \
        &(r)->run, &(r)->step, &(r)->committed, &(r)->revision, &(r)->keys, &(r)->expiring,        \
            &(r)->check_id.high, &(r)->check_id.low, &(r)->check_rank, &(r)->audit_key,            \
            &(r)->audit.sum, &(r)->audit.rank, &(r)->audit.suffix_start, &(r)->audit.cursor.high,  \
            &(r)->audit.cursor.low, &(r)->fill_epoch, &(r)->fill_seed, &(r)->fill_bits             \
    }
#define FIRST_FIELDS_BYTES offsetof(struct restore, audit_key)

static void load_restore(struct data_txn *txn, struct restore *r)
{
    uint64_t *const fields[] = RESTORE_FIELDS(r);
    struct slice value;

    *r = (struct restore){0};
    if (!data_txn_get(txn, slice_of(restore_key, sizeof restore_key), &value))
        return;
    if (value.len != FIRST_FIELDS_BYTES && value.len != sizeof *r)
        data_txn_fail(txn, -ERR_CORRUPT);
    for (size_t i = 0; i < value.len / 8 && txn->error == 0; i++)
        *fields[i] = load_le64(value.data + 8 * i);
}

static void save_restore(struct data_txn *txn, struct restore *r)
{
    uint64_t *const fields[] = RESTORE_FIELDS(r);
    uint8_t bytes[sizeof *r];
    struct slice value =
        slice_of(bytes, (r->audit_key | r->settings_hash) != 0 ? sizeof bytes : FIRST_FIELDS_BYTES);

    static_assert(sizeof fields / sizeof *fields == sizeof *r / 8, "every field is listed");
    for (size_t i = 0; i < sizeof fields / sizeof *fields; i++)
        store_le64(bytes + 8 * i, *fields[i]);
    data_txn_put(txn, slice_of(restore_key, sizeof restore_key), &value, 1);
}

bool data_restore_is_selective(struct slice row)
{
    return row.len >= sizeof(int64_t) && (int64_t)load_le64(row.data) < 0;
}

static void refuse(struct data_txn *txn, const char *text)
{
    data_script_fail(txn, -ERR_INVAL, text);
}

static void refuse_rows(struct data_txn *txn)
{
    refuse(txn, "ERR the rows of the backup are malformed or contradict each other");
}

/* Unused shards. */

static uint64_t hash_settings(const struct data_config *config)
{
    struct slice bytes = data_config_encode(config, (uint8_t[DATA_CONFIG_BYTES]){});

    return hash64(bytes.data, bytes.len) | 1;
}

/* A split takes revisions too. But each key that was removed has left a deletion row or a flushed revision. */
static bool was_never_written(struct data_txn *txn)
{
    const struct data_state *state = &txn->state;
    struct data_row_key key;

    if (state->revision == 0 || state->shard_bits == 0)
        return state->revision == 0;
    struct slice deletions = data_row_space(&key, DATA_SPACE_DELETION);

    return (state->keys | state->leases | state->flushed_revision) == 0 &&
           !data_txn_seek(txn, deletions, deletions, &(struct data_row){});
}

static bool is_unused(struct data_txn *txn, const struct restore *r)
{
    const struct data_state *state = &txn->state;
    uint64_t hash = hash_settings(&state->config);
    bool was_unused = r->fill_epoch == 0 && r->settings_hash == hash;

    if (state->loading)
        return was_unused;
    return hash == hash_settings(&(struct data_config){}) &&
           ((was_unused && r->committed && r->keys == 0 && state->revision == r->revision) ||
            was_never_written(txn));
}

/* BEGIN. */

/* No client has sent FLUSHDB, so the change stream gets no such event. */
static void start_epoch(struct data_txn *txn)
{
    struct buf *changes = txn->changes.out;

    txn->changes.out = nullptr;
    data_key_flush(txn);
    txn->changes.out = changes;
}

/* The source may have issued revisions after its backup, but only within the backup's era. */
static void pass_revision(struct data_txn *txn, uint64_t revision)
{
    uint64_t own = txn->state.revision >> DATA_COUNTER_BITS;
    uint64_t era = (revision >> DATA_COUNTER_BITS) + 1;

    era = era < DATA_ERAS ? era : DATA_ERAS - 1;
    if (era > own) {
        data_start_era(txn, (uint32_t)era);
        txn->state.restore_eras += era - own;
    }
    if (txn->state.revision < revision)
        txn->state.revision = revision;
}

static void begin(struct data_txn *txn, const struct restore *last, const int64_t n[4],
                  struct resp_out *reply)
{
    struct data_state *state = &txn->state;
    uint64_t revision = (uint64_t)n[2];

    data_shard_use_all_here(txn);
    /* An era has room for the restore's own revisions, and for many more. */
    if (revision >= ((uint64_t)DATA_ERAS << DATA_COUNTER_BITS) - UINT32_MAX)
        refuse(txn, "ERR the revision is out of range");
    if (data_state_keys(state) > 0 && n[3] == 0)
        refuse(txn, "ERR the database is not empty");
    /* The row's longer form came with the same protocol as packed collections. */
    bool takes_settings = txn->error == 0 && txn->keyspace->packs && is_unused(txn, last);

    if (txn->error != 0)
        return;
    pass_revision(txn, revision);
    start_epoch(txn);
    state->changes_floor = state->revision;
    state->seed = (uint64_t)n[1];
    state->loading = true;
    state->config.import = (struct data_import){0};
    if (takes_settings)
        state->config = (struct data_config){};
    save_restore(txn, &(struct restore){.run = (uint64_t)n[0],
                                        .revision = state->revision + 1,
                                        .settings_hash =
                                            takes_settings ? hash_settings(&state->config) : 0});
    resp_integer(reply, (int64_t)data_staged_epoch(txn));
}

/* SEED and FILL. */

static uint64_t new_audit_key(const struct data_txn *txn)
{
    return txn->keyspace->random_bits(txn->keyspace->context) | 1;
}

/* Only commands respect maxmemory. */
static bool require_fillable(struct data_txn *txn, uint64_t seed, uint64_t bits)
{
    const struct data_state *state = &txn->state;

    if (state->keys > 0 || state->loading || state->splitting != 0 ||
        state->config.maxmemory != 0 || state->seed != seed || state->shard_bits != bits)
        refuse(
            txn,
            "ERR the database has got keys, a maxmemory or other shards, and takes no sorted rows");
    return txn->error == 0;
}

/* A reader would miss the keys. COMMIT does not ask, because other shards may have opened. */
static bool require_no_reader(struct data_txn *txn)
{
    const struct data_leader *leader = txn->keyspace->leader;

    if (leader != nullptr && leader->now_ms < leader->changes_read_until_ms)
        refuse(txn,
               "ERR the database's change stream has a reader, which sorted rows would bypass");
    return txn->error == 0;
}

static void fill(struct data_txn *txn, const int64_t n[4], struct resp_out *reply)
{
    struct data_state *state = &txn->state;

    if (!data_shard_use_all_here(txn) ||
        !require_fillable(txn, (uint64_t)n[1], state->shard_bits) || !require_no_reader(txn))
        return;
    start_epoch(txn);
    state->filling = DATA_FILL_ACTIVE;
    save_restore(txn, &(struct restore){.run = (uint64_t)n[0],
                                        .revision = state->revision + 1,
                                        .audit_key = new_audit_key(txn),
                                        .fill_epoch = data_staged_epoch(txn),
                                        .fill_seed = state->seed,
                                        .fill_bits = state->shard_bits});
    resp_integer(reply, (int64_t)data_staged_epoch(txn));
}

/* The suffix of a string's chunk starts with 0, so only a node has its one. Only an index row ends in a hash. */
bool data_restore_converts_element(struct slice row_key)
{
    size_t suffix = DATA_TABLE_PREFIX + sizeof(uint64_t);

    return row_key.len > suffix && ((row_key.data[suffix] & 0xf0) == COLLECTION_NODE ||
                                    (row_key.data[suffix] == COLLECTION_INDEX &&
                                     row_key.len == suffix + 1 + sizeof(struct hash128)));
}

size_t data_restore_convert_element(struct slice row_key, struct slice parts[2], uint8_t *byte)
{
    if (!data_restore_converts_element(row_key) || parts[0].len == 0)
        return 1;
    if (row_key.data[DATA_TABLE_PREFIX + sizeof(uint64_t)] == COLLECTION_INDEX) {
        struct slice member = parts[0];

        if (varint_take(&member, &(uint64_t){0}))
            parts[0].len -= member.len;
        return 1;
    }
    parts[1] = rank_tree_strip_scores(parts[0], byte);
    parts[0] = slice_of(byte, 1);
    return 2;
}

/* BATCH, LOAD and EXTEND. */

static bool note_generation(struct data_txn *txn, uint64_t generation)
{
    if (generation > txn->state.generation && generation <= GENERATION_MAX)
        txn->state.generation = generation;
    return generation <= GENERATION_MAX;
}

static bool owns(const struct data_txn *txn, struct slice name)
{
    const struct data_leader *leader = txn->keyspace->leader;

    return data_shard_of_key(name, (uint32_t)txn->state.shard_bits) ==
           (leader != NULL ? leader->shard : 0);
}

static bool is_head(struct slice from, struct hash128 *id)
{
    if (from.len != 1 + sizeof *id || from.data[0] != DATA_TABLE_HEAD)
        return false;
    *id = (struct hash128){load_be64(from.data + 1), load_be64(from.data + 9)};
    return true;
}

struct revised_head {
    struct data_head head;
    struct slice parts[3];
    uint8_t fields[DATA_HEAD_MAX];
};

/* Verify a head of the backup, and give it the revision of the restore. */
static bool revise_head(struct data_txn *txn, const struct restore *r, struct hash128 id,
                        struct slice value, struct revised_head *out)
{
    struct data_head *head = &out->head;
    struct slice *name = &out->parts[1];

    if (data_row_decode_head(value, head, name, &out->parts[2]) != 0 || head->lease != 0 ||
        head->extents != 0 || !note_generation(txn, head->generation))
        return false;
    struct hash128 actual = data_row_id(&txn->state, *name);

    if (actual.high != id.high || actual.low != id.low)
        return false;
    if (!owns(txn, *name)) {
        refuse(txn, "ERR the backup has a key of another shard");
        return false;
    }
    if (!txn->keyspace->packs && collection_layout_is_packed(value)) {
        refuse(txn, "ERR the backup has packed collections: finish the cluster's upgrade first");
        return false;
    }
    head->revision = r->revision;
    data_head_forget_bytes(head);
    out->parts[0] = slice_of(out->fields, data_row_encode_head(head, name->len, out->fields));
    return true;
}

static bool put_head(struct data_txn *txn, struct restore *r, struct hash128 id, struct slice value)
{
    struct revised_head h;
    struct data_row_key key;

    if (!revise_head(txn, r, id, value, &h))
        return false;
    data_txn_put(txn, data_row_head(&key, data_staged_epoch(txn), id), h.parts, 3);
    data_key_index_staged(txn, data_staged_epoch(txn), id, &h.head);
    r->keys++;
    r->expiring += h.head.expiry_ms != 0;
    return true;
}

/* The row key for an element, a garbage row or a script of a backup. False for any other key. */
static bool staged_key(struct data_txn *txn, struct slice from, struct data_row_key *key)
{
    if (from.len < 9 || from.len > DATA_ROW_KEY_MAX - DATA_TABLE_PREFIX)
        return false;
    if (from.data[0] == DATA_RESTORE_SCRIPT && from.len == 1 + SCRIPT_NAME_BYTES)
        data_script_prefix(txn, key);
    else if ((from.data[0] == DATA_TABLE_ELEMENT ||
              (from.data[0] == DATA_TABLE_GARBAGE && from.len == 9)) &&
             note_generation(txn, load_be64(from.data + 1)))
        data_row_table(key, data_staged_epoch(txn), from.data[0]);
    else
        return false;
    data_row_add_bytes(key, slice_of(from.data + 1, from.len - 1));
    return !data_is_extent(data_row_slice(key));
}

static bool load_config(struct data_txn *txn, struct restore *r, struct slice bytes)
{
    struct data_config config;

    if (!data_config_decode(bytes, &config))
        return false;
    config.everysec &= txn->keyspace->allows_everysec;
    if (txn->state.counts && txn->state.loading && is_unused(txn, r)) {
        txn->state.config = config;
        r->settings_hash = hash_settings(&config);
    }
    return true;
}

/* `suffix` is the head's id, the shard bits and the shard. */
static bool delete_if_in_shard(struct data_txn *txn, struct restore *r, const uint8_t suffix[18])
{
    struct hash128 id = {load_be64(suffix), load_be64(suffix + 8)};
    uint32_t bits = suffix[16], shard = suffix[17];
    struct slice value, name, inline_value;
    struct data_row_key key;
    struct data_head head;

    if (bits > LIMIT_SHARD_BITS || shard >> bits != 0)
        return false;
    if (data_txn_get(txn, data_row_head(&key, data_staged_epoch(txn), id), &value) &&
        data_row_decode_head(value, &head, &name, &inline_value) == 0 &&
        data_shard_of_key(name, bits) == shard)
        data_key_unstage(txn, id, true, &r->keys, &r->expiring);
    return true;
}

static bool load_record(struct data_txn *txn, struct restore *r, const struct data_effect *record)
{
    bool deletes = record->kind == DATA_EFFECT_DELETE;
    struct slice from = record->row.key;
    struct data_row_key key;
    struct hash128 id;

    if (record->kind != DATA_EFFECT_PUT && !deletes)
        return false;
    if (is_head(from, &id)) {
        data_key_unstage(txn, id, deletes, &r->keys, &r->expiring);
        return deletes || put_head(txn, r, id, record->row.value);
    }
    if (deletes && from.len == 3 + sizeof(struct hash128) && from.data[0] == DATA_TABLE_HEAD)
        return delete_if_in_shard(txn, r, from.data + 1);
    if (slice_equal(from, DATA_RESTORE_CONFIG))
        return deletes || load_config(txn, r, record->row.value);
    if (!staged_key(txn, from, &key))
        return false;
    if (deletes)
        data_txn_delete(txn, data_row_slice(&key));
    else
        data_txn_put(txn, data_row_slice(&key), &record->row.value, 1);
    return true;
}

static void load(struct data_txn *txn, struct restore *r, struct slice records)
{
    struct data_effect record;

    while (records.len > 0 && txn->error == 0)
        if (data_effects_next(&records, &record) != 0 || !load_record(txn, r, &record))
            refuse_rows(txn);
}

/* The batch that the leader logs in place of the tool's. */
struct staged_batch {
    struct row_batch_writer writer;
    struct buf bytes, plain, head, edited;
};

/* A value that does not decompress would count as damage on every replica, so each is tried here. */
static int stage_row(struct data_txn *txn, const struct restore *r, struct slice from,
                     struct stored_value value, struct staged_batch *b)
{
    struct data_row_key key;
    struct revised_head h;
    struct slice plain;
    struct hash128 id;
    int rc = stored_value_expand(&value, &b->plain, &plain);

    if (rc == 0 && is_head(from, &id) && revise_head(txn, r, id, plain, &h)) {
        buf_clear(&b->head);
        for (size_t i = 0; rc == 0 && i < 3; i++)
            rc = buf_append(&b->head, h.parts[i].data, h.parts[i].len);
        data_row_head(&key, data_staged_epoch(txn), id);
        value = stored_value_edit(&value, buf_slice(&b->head), h.parts[0].len,
                                  data_row_summary_len(data_row_slice(&key), buf_slice(&b->head)),
                                  &b->edited);
    } else if (rc != 0 || !data_restore_suits_batch(from) || value.summary.len > 0 ||
               !staged_key(txn, from, &key)) {
        return rc != 0 ? rc : -ERR_FORMAT;
    }
    row_batch_add(&b->writer, data_row_slice(&key), &value);
    return rc;
}

static void load_batch(struct data_txn *txn, struct restore *r, struct slice bytes)
{
    struct staged_batch b = {0};
    struct stored_value value;
    struct row_batch rows;
    int rc = row_batch_open(&rows, bytes);

    if (rc == 0 &&
        (rows.rows > DATA_RESTORE_BATCH_ROWS || rows.plain_bytes > DATA_RESTORE_BATCH_PLAIN))
        refuse(txn, "ERR the batch has too many rows or bytes");
    row_batch_begin(&b.writer, &b.bytes);
    for (struct slice from; rc == 0 && txn->error == 0 && row_batch_next(&rows, &from, &value);)
        rc = stage_row(txn, r, from, value, &b);
    rc = rc != 0 ? rc : row_batch_end(&b.writer);
    rc = rc != 0 ? rc : row_batch_open(&rows, buf_slice(&b.bytes));
    if (rc == 0) {
        data_stage_index_batch(txn, rows, &r->keys, &r->expiring);
        data_txn_put_batch(txn, buf_slice(&b.bytes));
    } else if (rc == -ERR_NOMEM) {
        data_txn_fail(txn, rc);
    } else {
        refuse_rows(txn);
    }
    if (r->audit_key == 0)
        r->audit_key = new_audit_key(txn);
    buf_free(&b.bytes);
    buf_free(&b.plain);
    buf_free(&b.head);
    buf_free(&b.edited);
}

static void extend(struct data_txn *txn, struct slice from, struct slice bytes)
{
    struct slice parts[2] = {[1] = bytes};
    struct data_row_key key;

    if (staged_key(txn, from, &key) && data_txn_get(txn, data_row_slice(&key), &parts[0]))
        data_txn_put(txn, data_row_slice(&key), parts, 2);
    else
        refuse_rows(txn);
}

/* COMMIT. A command that finds contradictory rows takes its replica out of service. So the check reads each
 * value as a command would, while such a finding only fails the restore. */

static bool step_is_over(const struct data_txn *txn)
{
    return txn->error != 0 || txn->bytes_read > CHECK_BYTES || txn->accesses > CHECK_ROWS;
}

static void check_item(struct collection *c, uint64_t rank)
{
    c->omits_values = false;
    struct item item = collection_at(c, rank);
    uint8_t *member =
        c->key.head.type != DATA_LIST ? data_txn_scratch(c->txn, item.member.len) : NULL;

    if (member == NULL)
        return;
    memcpy(member, item.member.data, item.member.len);
    struct slice copy = slice_of(member, item.member.len);
    double score = item.score; /* perhaps the leaf's */

    c->omits_values = true;
    if (collection_has_expiries(c) ? !hash_expiry_verify(c, rank, copy)
                                   : !collection_find(c, copy, &item) || item.score != score)
        data_txn_fail(c->txn, -ERR_CORRUPT);
}

static void probe_item(struct data_txn *dry, const void *name, uint64_t rank)
{
    struct collection c;

    if (collection_open_any(dry, *(const struct slice *)name, &c) != DATA_NONE && dry->error == 0)
        check_item(&c, rank);
}

/* These three check at least one item or chunk from *rank on, and return whether any is left. */

static bool check_string(struct data_txn *txn, const struct data_key *key, uint64_t *rank)
{
    uint8_t chunk[DATA_CHUNK];

    if (key->head.size > data_txn_string_limit(txn))
        data_script_fail(txn, -ERR_LIMIT,
                         "ERR the backup has a string that exceeds the maximum allowed size");
    do
        data_bytes_read(txn, key, *rank * DATA_CHUNK, sizeof chunk, chunk);
    while (++*rank * DATA_CHUNK < key->head.size && !step_is_over(txn));
    return *rank * DATA_CHUNK < key->head.size;
}

/* The audit does not cover the order of fields with expiries. If it proves nothing, the lookups decide. */
static bool check_collection(struct collection *c, struct slice name, struct restore *r)
{
    uint64_t *rank = &r->check_rank;
    struct data_loop items = {
        .at = *rank, .end = c->key.head.size, .dry_run = probe_item, .context = &name};

    if (*rank == 0 && r->audit_key != 0 && c->key.head.generation != 0 &&
        !collection_has_expiries(c)) {
        enum collection_verdict verdict =
            collection_audit_step(c, r->audit_key, CHECK_BYTES, &r->audit);

        if (verdict != COLLECTION_UNPROVEN)
            return verdict == COLLECTION_UNFINISHED;
    }
    data_loop_begin(c->txn, &items);
    do
        check_item(c, items.at);
    while (++items.at < items.end && !step_is_over(c->txn));
    data_lookahead_end(c->txn, &items.lookahead);
    *rank = items.at;
    return *rank < c->key.head.size;
}

static bool check_stream(struct data_txn *txn, struct slice name, uint64_t *rank)
{
    struct resp_out entry;
    const struct slice xadd = slice_str("xadd");
    struct data_call call = {txn, data_command_lookup(1, &xadd), 1, &name, &entry};
    struct stream s;

    resp_init(&entry);
    bool more = stream_open(&call, 0, &s) && *rank < stream_length(&s);

    while (more) {
        stream_reply_entry(&s, *rank, &entry);
        resp_clear(&entry);
        more = ++*rank < stream_length(&s);
        if (step_is_over(txn))
            break;
    }
    resp_free(&entry);
    return more;
}

static bool check_value(struct data_txn *txn, struct slice row_name, struct restore *r)
{
    uint64_t *rank = &r->check_rank;
    struct buf copy = {0};
    struct data_row_key key;
    struct collection c;
    struct slice garbage;
    bool more = false;

    if (buf_append(&copy, row_name.data, row_name.len) != 0)
        data_txn_fail(txn, -ERR_NOMEM);
    struct slice name =
        slice_of(buf_len(&copy) > 0 ? buf_head(&copy) : restore_key, buf_len(&copy));
    enum data_type type = collection_open_any(txn, name, &c);

    if (c.key.head.generation != 0 &&
        data_txn_get(txn, data_row_garbage(&key, txn->state.epoch, c.key.head.generation),
                     &garbage))
        data_txn_fail(txn, -ERR_CORRUPT);
    switch (type) {
    case DATA_STRING:
        more = txn->error == 0 && check_string(txn, &c.key, rank);
        break;
    case DATA_COLLECTIONS:
        more = txn->error == 0 && *rank < c.key.head.size && check_collection(&c, name, r);
        break;
    case DATA_STREAM:
        more = txn->error == 0 && check_stream(txn, name, rank);
        break;
    case DATA_NONE:
        break;
    }
    buf_free(&copy);
    return more;
}

static bool probe_value(struct data_txn *dry, const void *context, struct data_row row)
{
    struct slice name, inline_value;
    struct data_head head;

    if (data_row_decode_head(row.value, &head, &name, &inline_value) == 0 && head.generation != 0)
        check_value(dry, name, &(struct restore){.audit_key = *(const uint64_t *)context});
    return true;
}

/* A string's bytes need no check, so they are not decompressed. Without `from` it goes to the next head. */
static bool find_head(struct data_txn *txn, struct slice prefix, const struct data_row_key *from,
                      struct data_row *row)
{
    data_txn_omit_values(txn, true);
    bool found = from != NULL ? data_txn_seek(txn, prefix, data_row_slice(from), row)
                              : data_txn_next(txn, prefix, row);

    data_txn_omit_values(txn, false);
    return found;
}

static void restart_value(struct restore *r)
{
    r->check_rank = 0;
    r->audit = (struct collection_audit){0};
}

/* Returns true when all heads are checked. */
static bool check_heads(struct data_txn *txn, struct restore *r)
{
    struct data_row_key table, from;
    struct slice prefix = data_row_table(&table, txn->state.epoch, DATA_TABLE_HEAD);
    struct data_row row;

    data_row_head(&from, txn->state.epoch, r->check_id);
    for (bool first = true, found = find_head(txn, prefix, &from, &row); found; first = false) {
        struct data_head head;
        struct slice name;
        uint64_t id[2];

        if (!data_row_numbers(row.key, 2, id))
            data_txn_fail(txn, -ERR_CORRUPT);
        else
            r->check_id = (struct hash128){id[0], id[1]};
        if ((!first && step_is_over(txn)) || txn->error != 0 ||
            !data_key_decode(txn, r->check_id, row.value, &head, &name))
            return false;
        if (head.type == DATA_STRING && head.generation == 0) {
            found = find_head(txn, prefix, NULL, &row);
            continue;
        }
        struct data_row_loop later = {.from = &from,
                                      .prefix_len = prefix.len,
                                      .left = CHECK_ROWS,
                                      .dry_run = probe_value,
                                      .context = &r->audit_key};

        data_row_head(&from, txn->state.epoch, r->check_id);
        data_row_add_number(&from, 0, 1);
        data_row_loop_begin(txn, &later);
        bool more = check_value(txn, name, r);

        data_lookahead_end(txn, &later.lookahead);
        if (more)
            return false;
        restart_value(r);
        found = find_head(txn, prefix, &from, &row);
    }
    return txn->error == 0;
}

/* Switch to the loaded rows, and take a step of the check. Returns true if that has ended. */
static bool open_and_check(struct data_txn *txn, struct restore *r)
{
    struct data_state *state = &txn->state;
    uint64_t time_ms = state->time_ms;

    data_txn_revision(txn);
    state->changes_floor = state->revision;
    state->loading = state->filling = 0;
    state->epoch++;
    state->keys = r->keys;
    state->expiring = r->expiring;
    data_count_restart(state);
    state->time_ms = 0; /* so that a lookup expires no key */
    bool ended = check_heads(txn, r);

    state->time_ms = time_ms;
    if (ended)
        r->check_id = (struct hash128){.high = UINT64_MAX, .low = UINT64_MAX};
    if (txn->error == -ERR_CORRUPT) {
        txn->error = 0;
        refuse_rows(txn);
    }
    return ended;
}

static void check(struct data_txn *txn, struct restore *r, struct resp_out *reply)
{
    struct data_state loading = txn->state;
    bool ended = open_and_check(txn, r);

    txn->state = loading;
    resp_integer(reply, ended ? (int64_t)r->keys : -1);
}

static void commit(struct data_txn *txn, struct restore *r, const int64_t n[4],
                   struct resp_out *reply)
{
    struct data_state loading = txn->state;

    if (loading.filling && !COORD_BUG(FILL_IGNORES_TOKEN) && data_shard_use_all_here(txn) &&
        (uint64_t)n[3] != (data_state_is_importing(&loading) ? loading.config.import.token : 0))
        refuse(txn, "ERR the import has ended, or another one has begun");
    if ((uint64_t)n[2] != r->keys)
        refuse_rows(txn);
    if (txn->error != 0)
        return;
    r->committed = open_and_check(txn, r);
    if (r->committed) {
        data_key_track(txn, DATA_FLUSHED, slice_str(""));
        data_watch_forget_all(txn);
    } else {
        txn->state = loading;
    }
    resp_integer(reply, r->committed ? (int64_t)txn->state.revision : 0);
}

/* Dispatch. */

static enum data_restore_phase phase_of(const struct data_state *state, const struct restore *r)
{
    if (state->loading || state->filling == DATA_FILL_ACTIVE)
        return state->loading ? DATA_RESTORE_LOADING : DATA_RESTORE_FILLING;
    return r->committed && (r->fill_epoch == 0 || r->fill_epoch == state->epoch)
               ? DATA_RESTORE_COMMITTED
               : DATA_RESTORE_NONE;
}

static void status(struct data_txn *txn, const struct restore *r, struct resp_out *reply)
{
    resp_array(reply, 7);
    resp_integer(reply, (int64_t)data_state_keys(&txn->state));
    resp_integer(reply, (int64_t)txn->state.revision);
    resp_integer(reply, (int64_t)r->run);
    resp_integer(reply, phase_of(&txn->state, r));
    resp_integer(reply, 1 << txn->state.shard_bits);
    resp_bulk(reply, data_config_encode(&txn->state.config, (uint8_t[DATA_CONFIG_BYTES]){}));
    resp_integer(reply, is_unused(txn, r));
}

/* Is it this command, with `numbers` integers and then `strings` other arguments? */
static bool matches(uint32_t argc, const struct slice *argv, const char *name, uint32_t numbers,
                    uint32_t strings, int64_t n[4])
{
    bool valid = argc == 1 + numbers + strings && data_call_is(argv[0], name);

    for (uint32_t i = 0; valid && i < numbers; i++)
        valid = number_parse_int64(argv[1 + i], &n[i]);
    return valid;
}

static bool is_current(const struct data_txn *txn, int64_t token)
{
    return (txn->state.loading || txn->state.filling == DATA_FILL_ACTIVE) &&
           (uint64_t)token == data_staged_epoch(txn);
}

static bool take_step(struct data_txn *txn, struct restore *r, const int64_t n[4])
{
    /* The rows of a fill that a key has ended may be deleted already. */
    bool is_fill = txn->state.filling || r->fill_epoch == data_staged_epoch(txn);

    if (is_fill && !COORD_BUG(FILL_REPLACES_KEYS) &&
        !require_fillable(txn, r->fill_seed, r->fill_bits))
        return false;
    if (!is_current(txn, n[0]))
        refuse(txn,
               "ERR this restore was cancelled by FLUSHDB, FLUSHALL, --abort or another restore");
    else if ((uint64_t)n[1] != r->step++)
        refuse(txn, "TRYAGAIN an earlier step of this restore has failed: begin again");
    return txn->error == 0;
}

/* BATCH, LOAD or EXTEND. */
static void add_rows(struct data_txn *txn, struct restore *r, const int64_t n[4], uint32_t argc,
                     const struct slice *argv)
{
    if ((is_current(txn, n[0]) && (uint64_t)n[1] < r->step) || !take_step(txn, r, n))
        return;
    data_txn_count_stored(txn, DATA_NEW_BYTES);
    if (argc == 5)
        extend(txn, argv[3], argv[4]);
    else
        (data_call_is(argv[0], "batch") ? load_batch : load)(txn, r, argv[3]);
    r->check_id = (struct hash128){0};
    restart_value(r);
    save_restore(txn, r);
}

void data_restore_execute(struct data_txn *txn, uint32_t argc, const struct slice *argv,
                          struct resp_out *reply)
{
    struct restore r;
    int64_t n[4] = {0};

    load_restore(txn, &r);
    if (matches(argc, argv, "status", 0, 0, n)) {
        status(txn, &r, reply);
    } else if (matches(argc, argv, "begin", 4, 0, n)) {
        begin(txn, &r, n, reply);
    } else if (matches(argc, argv, "seed", 0, 0, n)) {
        if (require_fillable(txn, txn->state.seed, txn->state.shard_bits))
            require_no_reader(txn);
        data_txn_save_state(txn);
        resp_integer(reply, (int64_t)txn->state.seed);
    } else if (matches(argc, argv, "fill", 2, 0, n)) {
        fill(txn, n, reply);
    } else if (matches(argc, argv, "check", 2, 0, n)) {
        if (take_step(txn, &r, n) && (!txn->state.filling || require_no_reader(txn)))
            check(txn, &r, reply);
        save_restore(txn, &r);
    } else if (matches(argc, argv, "commit", 3, 0, n) || matches(argc, argv, "commit", 4, 0, n)) {
        if (take_step(txn, &r, n))
            commit(txn, &r, n, reply);
        save_restore(txn, &r);
    } else if (matches(argc, argv, "batch", 2, 1, n) || matches(argc, argv, "load", 2, 1, n) ||
               matches(argc, argv, "extend", 2, 2, n)) {
        add_rows(txn, &r, n, argc, argv);
        resp_ok(reply);
    } else {
        refuse(txn, DATA_SYNTAX_ERROR);
    }
}

/* Decodes the values of an RDB file. A large collection is a count and so many parts. Any run of these parts with its own count
 * is a valid DUMP payload, so RESTORE's decoders can read the collection a little at a time. */
#include "tools/move/format/rdb_file.h"

#include "base/err.h"
#include "core/linearizable/collection/rdb_collection.h"
#include "core/linearizable/data/rdb_string.h"

#define PAYLOAD_BYTES LIMIT_STRING /* more than any run of permitted elements weighs */
#define STRING_HEADER 5

/* The decoders use their transaction only to count work and memory. */
static struct data_txn decoding_txn(const struct rdb_visitor *v)
{
    static const struct data_keyspace no_rows[] = {{.pause_work = 1u << 20, .packs = true},
                                                   {.pause_work = 1u << 20}};

    return (struct data_txn){.keyspace = &no_rows[v->is_available], .read_limit = UINT64_MAX};
}

static bool succeeded(struct rdb_file *f, uint64_t at, int rc)
{
    if (rc == -ERR_NOMEM)
        rdb_input_fail(f, "%s", err_text(rc));
    else if (rc != 0 && rc != -ERR_LIMIT)
        rdb_input_damaged(f, at, "a value is malformed");
    return rc == 0 && !f->failed;
}

/* Payloads are built in f->value. */

static void add_bytes(struct rdb_file *f, struct slice bytes)
{
    succeeded(f, f->at, buf_append(&f->value, bytes.data, bytes.len));
}

static void add_number(struct rdb_file *f, uint64_t number)
{
    succeeded(f, f->at, rdb_write_length(&f->value, number));
}

static void add_next(struct rdb_file *f, const char *shape)
{
    uint64_t start = f->at;

    rdb_input_skip(f, shape);
    add_bytes(f, rdb_input_range(f, start, f->at));
}

static void begin_payload(struct rdb_file *f, uint8_t encoding)
{
    buf_clear(&f->value);
    add_bytes(f, slice_of(&encoding, 1));
}

/* RESTORE accepts a checksum of 0. The file's own checksum has covered these bytes. */
static struct slice end_payload(struct rdb_file *f)
{
    add_bytes(f, slice_of((const uint8_t[RDB_FOOTER]){f->version}, RDB_FOOTER));
    return buf_slice(&f->value);
}

struct slice rdb_value_read(struct rdb_file *f, const struct rdb_record *record)
{
    f->at = record->value_at;
    if (record->type == KEY_STRING)
        return rdb_input_string(f, &f->value);
    begin_payload(f, record->encoding);
    add_bytes(f, rdb_input_range(f, record->value_at, record->end));
    return end_payload(f);
}

static bool visit_string(struct rdb_file *f, const struct rdb_record *record,
                         const struct rdb_visitor *v)
{
    uint64_t stored = record->end - record->value_at;

    if (stored > LIMIT_STRING + STRING_HEADER || record->weight - stored > LIMIT_STRING)
        return false;
    /* Only a compressed string can be malformed. */
    if (v->string == NULL && record->weight == stored)
        return true;
    struct slice value = rdb_value_read(f, record);

    if (v->string != NULL && !f->failed)
        v->string(v->arg, value);
    return !f->failed;
}

/* Collections. */

static bool visit_payload(struct rdb_file *f, uint64_t at, struct slice payload,
                          const struct rdb_visitor *v)
{
    struct data_txn txn = decoding_txn(v);
    struct item_batch batch = {0};
    enum data_type type;
    bool valid = !f->failed && succeeded(f, at, rdb_collection_read(&txn, payload, &type, &batch));

    if (valid && v->items != NULL)
        v->items(v->arg, batch.items, batch.len);
    item_batch_free(&batch);
    return valid;
}

static bool visit_collection(struct rdb_file *f, const struct rdb_record *record,
                             const struct rdb_visitor *v)
{
    const char *part = strchr(record->shape, '(');
    uint8_t head[8]; /* a hash's earliest expiry */
    size_t head_len = record->shape[0] == '8' ? sizeof head : 0;

    if (part == NULL)
        return record->weight <= PAYLOAD_BYTES &&
               visit_payload(f, record->value_at, rdb_value_read(f, record), v);
    f->at = record->value_at;
    store_le64(head, rdb_input_little_endian(f, head_len));
    for (uint64_t left = rdb_input_number(f), count; left > 0; left -= count) {
        uint64_t start = f->at, before = rdb_input_weight(f);

        for (count = 0; count < left && rdb_input_weight(f) - before < RDB_RUN_BYTES && !f->failed;
             count++)
            rdb_input_skip(f, part + 1);
        if (rdb_input_weight(f) - before > PAYLOAD_BYTES)
            return false;
        begin_payload(f, record->encoding);
        add_bytes(f, slice_of(head, head_len));
        add_number(f, count);
        add_bytes(f, rdb_input_range(f, start, f->at));
        if (!visit_payload(f, start, end_payload(f), v))
            return false;
    }
    return !f->failed;
}

/* Streams. The groups come before the entries, because no command can make a deleted entry pending. */

struct entries {
    const struct rdb_visitor *visitor;
    uint64_t count;
    struct stream_id top;
    bool unordered;
};

static void visit_entry(void *arg, struct stream_id id, const struct slice *strings, size_t count)
{
    struct entries *e = arg;

    e->unordered |= stream_id_compare(id, e->top) <= 0;
    e->top = id;
    e->count++;
    if (e->visitor->entry != NULL)
        e->visitor->entry(e->visitor->arg, id, strings, count);
}

static bool visit_block(struct rdb_file *f, struct entries *e)
{
    uint64_t start = f->at, before = rdb_input_weight(f);
    struct data_txn txn = decoding_txn(e->visitor);

    rdb_input_skip(f, "ss");
    return rdb_input_weight(f) - before <= PAYLOAD_BYTES &&
           succeeded(
               f, start,
               rdb_stream_visit_block(&txn, rdb_input_range(f, start, f->at), visit_entry, e));
}

/* Before Redis 7.0 a group does not count its reads. RESTORE would estimate them from the empty stream, so they are made unknown. */
static bool visit_groups(struct rdb_file *f, const struct rdb_record *record,
                         const struct rdb_visitor *v)
{
    static const uint8_t no_entries[9]; /* the count of blocks, and the counters */
    bool old = record->encoding == RDB_STREAM_5_0;
    uint64_t start = f->at, groups = rdb_input_number(f);
    struct data_txn txn = decoding_txn(v);

    if (record->end - start > LIMIT_STRING)
        return false;
    begin_payload(f, old ? RDB_STREAM_7_0 : record->encoding);
    add_bytes(f, slice_of(no_entries, sizeof no_entries));
    add_number(f, groups);
    for (; old && groups > 0 && !f->failed; groups--) {
        add_next(f, "snn");
        add_number(f, UINT64_MAX);
        add_next(f, "(888n)(s8(88))");
    }
    add_bytes(f, rdb_input_range(f, f->at, record->end));
    struct slice payload = end_payload(f);

    if (f->failed || !succeeded(f, start, rdb_stream_check(&txn, payload)))
        return false;
    if (v->groups != NULL)
        v->groups(v->arg, payload);
    return true;
}

static struct stream_id read_id(struct rdb_file *f)
{
    uint64_t ms = rdb_input_number(f);

    return (struct stream_id){ms, rdb_input_number(f)};
}

static bool visit_stream(struct rdb_file *f, const struct rdb_record *record,
                         const struct rdb_visitor *v)
{
    struct entries entries = {.visitor = v};

    f->at = record->value_at;
    rdb_input_skip(f, "(ss)");
    uint64_t counters_at = f->at, length = rdb_input_number(f), added = length;
    struct stream_id last = read_id(f), max_deleted = STREAM_ID_MIN;

    if (record->encoding != RDB_STREAM_5_0) {
        read_id(f); /* that of the first entry */
        max_deleted = read_id(f);
        added = rdb_input_number(f);
    }
    if (!visit_groups(f, record, v))
        return false;
    f->at = record->value_at;
    for (uint64_t blocks = rdb_input_number(f); blocks > 0; blocks--) {
        if (!visit_block(f, &entries))
            return false;
    }
    if (entries.unordered || entries.count != length || stream_id_compare(last, entries.top) < 0)
        return rdb_input_damaged(f, counters_at, "a stream contradicts its entries");
    if (v->counters != NULL)
        v->counters(v->arg, last, max_deleted, added);
    return !f->failed;
}

bool rdb_value_visit(struct rdb_file *f, const struct rdb_record *record,
                     const struct rdb_visitor *visitor)
{
    static_assert(KEY_TYPES == DATA_TYPES - 1,
                  "enum key_type and copy_commands need each data type");

    switch (record->type) {
    case KEY_STRING:
        return visit_string(f, record, visitor);
    case KEY_COLLECTIONS:
        return visit_collection(f, record, visitor);
    case KEY_STREAM:
        return visit_stream(f, record, visitor);
    case KEY_TYPES:
        break;
    }
    UNREACHABLE();
}

const char *rdb_value_foreign_type(struct rdb_file *f, const struct rdb_record *record,
                                   char name[10])
{
    f->at = record->value_at;
    return record->shape[0] == 'a' ? "array" : rdb_module_read_name(f, name);
}

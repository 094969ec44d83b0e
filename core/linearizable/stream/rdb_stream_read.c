/* Reads the DUMP payload of a stream. RESTORE reads it twice, to check it and to load it, because a command
 * error undoes nothing. Pure. */
#include "core/linearizable/stream/rdb_stream.h"

#include "base/err.h"
#include "base/number.h"
#include "base/search.h"
#include "core/linearizable/collection/rdb_collection.h"
#include "core/linearizable/data/rdb_string.h"
#include "core/linearizable/stream/stream_group.h"

/* The first error is kept, and later reads give zeros and empty strings. */
struct reader {
    struct data_txn *txn;
    struct stream *target;      /* NULL during the check */
    rdb_stream_entry_fn *visit; /* or NULL */
    void *visit_arg;
    enum rdb_stream_type type;
    struct slice rest;
    int error;
    struct buf string;    /* the last one read */
    struct buf strings;   /* struct slice: the fields and values of one entry */
    uint64_t length;      /* live entries so far */
    struct stream_id top; /* the ID of the last of them */
};

static bool reading(struct reader *r)
{
    if (r->error == 0 && r->txn->error != 0)
        r->error = -ERR_LIMIT;
    return r->error == 0;
}

static bool loading(struct reader *r)
{
    return reading(r) && r->target != NULL;
}

static bool require(struct reader *r, bool condition)
{
    if (reading(r) && !condition)
        r->error = -ERR_FORMAT;
    return r->error == 0;
}

static uint64_t take_number(struct reader *r)
{
    uint64_t number = 0;

    return require(r, rdb_read_length(&r->rest, &number) == 0) ? number : 0;
}

static struct stream_id take_id(struct reader *r)
{
    uint64_t ms = take_number(r);

    return (struct stream_id){ms, take_number(r)};
}

/* `len` is at most RDB_STREAM_RAW_ID. */
static struct slice take_bytes(struct reader *r, size_t len)
{
    static const uint8_t zeros[RDB_STREAM_RAW_ID];
    struct slice bytes = slice_of(zeros, len);

    require(r, reading(r) && slice_take(&r->rest, len, &bytes));
    return bytes;
}

static uint64_t take_time(struct reader *r)
{
    return load_le64(take_bytes(r, 8).data);
}

static struct stream_id id_of(struct slice raw)
{
    return (struct stream_id){load_be64(raw.data), load_be64(raw.data + 8)};
}

static struct slice take_string(struct reader *r)
{
    buf_clear(&r->string);
    if (reading(r))
        r->error = rdb_read_part(r->txn, &r->rest, &r->string);
    /* A small payload can unpack to megabytes. */
    data_txn_charge(r->txn, buf_len(&r->string));
    return reading(r) ? buf_slice(&r->string) : slice_str("");
}

/* Blocks. */

struct block {
    struct stream_id base;
    struct item_batch elements;
    size_t next;              /* the element to take next */
    size_t names, name_count; /* where the header's field names start, and how many there are */
};

static struct slice take_element(struct reader *r, struct block *b)
{
    bool remains = b->next < b->elements.len;

    return require(r, remains) && remains ? b->elements.items[b->next++].member : slice_str("");
}

static uint64_t take_integer(struct reader *r, struct block *b)
{
    int64_t number = 0;

    return require(r, number_parse_int64(take_element(r, b), &number)) ? (uint64_t)number : 0;
}

/* A number of things that each take at least one of the remaining elements. */
static size_t take_count(struct reader *r, struct block *b)
{
    uint64_t count = take_integer(r, b);

    return require(r, count <= b->elements.len - b->next) ? (size_t)count : 0;
}

static void add_string(struct reader *r, struct slice text)
{
    /* Each entry may repeat the header's names, however long they are. */
    if (data_txn_charge(r->txn, text.len) && reading(r))
        r->error = buf_append(&r->strings, &text, sizeof text);
}

/* Returns whether the entry is live. */
static bool read_entry(struct reader *r, struct block *b)
{
    size_t first = b->next;
    uint64_t flags = take_integer(r, b);
    struct stream_id id = b->base;

    id.ms += take_integer(r, b);
    id.sequence += take_integer(r, b);
    bool same = flags & RDB_STREAM_SAME_FIELDS;
    size_t fields = same ? b->name_count : take_count(r, b);

    buf_clear(&r->strings);
    for (size_t i = 0; i < fields && reading(r); i++) {
        add_string(r, same ? b->elements.items[b->names + i].member : take_element(r, b));
        add_string(r, take_element(r, b));
    }
    size_t taken = b->next - first;
    if (!require(r, take_integer(r, b) == taken && fields > 0) || flags & RDB_STREAM_DELETED)
        return false;
    require(r, stream_id_compare(id, r->top) > 0);
    r->top = id;
    r->length++;
    if (loading(r))
        stream_append(r->target, id, (const struct slice *)(void *)buf_head(&r->strings),
                      (uint32_t)(2 * fields));
    else if (reading(r) && r->visit != NULL)
        r->visit(r->visit_arg, id, (const struct slice *)(void *)buf_head(&r->strings), 2 * fields);
    return true;
}

static void read_block(struct reader *r)
{
    struct slice raw_id = take_string(r);

    if (!require(r, raw_id.len == RDB_STREAM_RAW_ID))
        return;
    struct block b = {.base = id_of(raw_id)};
    struct slice pack = take_string(r);

    if (reading(r))
        r->error = rdb_collection_read_listpack(r->txn, pack, &b.elements);
    size_t live = take_count(r, &b), entries = live + take_count(r, &b), found = 0;

    b.name_count = take_count(r, &b);
    b.names = b.next;
    b.next += b.name_count;
    require(r, take_integer(r, &b) == 0);
    if (loading(r))
        stream_close_block(r->target);
    for (; entries > 0 && reading(r); entries--)
        found += read_entry(r, &b);
    require(r, found == live && b.next == b.elements.len);
    item_batch_free(&b.elements);
}

int rdb_stream_visit_block(struct data_txn *txn, struct slice block, rdb_stream_entry_fn *visit,
                           void *arg)
{
    struct reader r = {.txn = txn, .rest = block, .visit = visit, .visit_arg = arg};

    read_block(&r);
    require(&r, r.rest.len == 0);
    buf_free(&r.string);
    buf_free(&r.strings);
    return r.error;
}

/* Groups. */

/* Read the name of a group or a consumer, and keep it in `names`. */
static struct slice take_name(struct reader *r, struct item_batch *names)
{
    item_batch_add(r->txn, names, (struct item){.member = take_string(r)});
    return reading(r) ? names->items[names->len - 1].member : slice_str("");
}

static void require_distinct(struct reader *r, struct item_batch *names)
{
    item_batch_sort(r->txn, names, item_compare_members);
    for (size_t i = 1; i < names->len && reading(r); i++)
        require(r, !slice_equal(names->items[i - 1].member, names->items[i].member));
}

/* An item's member is the raw ID. Its value is a struct stream_pending, or empty once a consumer has it. */
static void read_pending(struct reader *r, struct item_batch *unowned)
{
    for (uint64_t count = take_number(r); count > 0 && reading(r); count--) {
        struct slice raw_id = take_bytes(r, RDB_STREAM_RAW_ID);
        struct stream_pending pending = {.id = id_of(raw_id), .delivered_ms = take_time(r)};

        pending.deliveries = take_number(r);
        item_batch_add(
            r->txn, unowned,
            (struct item){.member = raw_id, .value = slice_of(&pending, sizeof pending)});
    }
    require_distinct(r, unowned);
}

static bool claim_pending(struct reader *r, struct item_batch *unowned,
                          struct stream_pending *pending)
{
    struct item wanted = {.member = take_bytes(r, RDB_STREAM_RAW_ID)}, *items = unowned->items;
    size_t at = LOWER_BOUND(i, 0, unowned->len, item_compare_members(&items[i], &wanted) < 0);

    if (at == unowned->len || !slice_equal(items[at].member, wanted.member) ||
        items[at].value.len == 0)
        return false;
    memcpy(pending, items[at].value.data, sizeof *pending);
    items[at].value.len = 0;
    return true;
}

/* Reads the IDs of a consumer's pending entries, and returns their number. */
static uint64_t read_owned(struct reader *r, struct stream_group *group,
                           struct stream_consumer *consumer, struct item_batch *unowned)
{
    struct stream_pending pending;
    uint64_t count = take_number(r);

    for (uint64_t i = 0; i < count && require(r, claim_pending(r, unowned, &pending)); i++) {
        if (loading(r))
            stream_pending_assign(group, consumer, &pending, false);
    }
    if (loading(r))
        stream_consumer_save(group, consumer);
    return count;
}

/* Returns the number of its pending entries. */
static uint64_t read_consumer(struct reader *r, struct stream_group *group, struct slice name,
                              struct item_batch *unowned)
{
    struct stream_consumer consumer = {0};

    if (loading(r))
        stream_consumer_create(group, name, &consumer);
    consumer.seen_ms = take_time(r);
    if (r->type >= RDB_STREAM_7_2) {
        uint64_t active_ms = take_time(r);

        if (loading(r))
            stream_consumer_set_active(group, &consumer, active_ms <= INT64_MAX ? active_ms : 0);
    }
    return read_owned(r, group, &consumer, unowned);
}

/* A released entry goes to the consumer with the empty name, under which Redis's XPENDING lists it. */
static uint64_t read_released(struct reader *r, struct stream_group *group,
                              struct item_batch *unowned)
{
    struct stream_consumer consumer = {0};

    if (r->rest.len == 0 || r->rest.data[0] == 0)
        return take_number(r);
    if (loading(r) && !stream_consumer_find(group, slice_str(""), &consumer))
        stream_consumer_create(group, slice_str(""), &consumer);
    return read_owned(r, group, &consumer, unowned);
}

static void read_group(struct reader *r, struct slice name)
{
    struct item_batch unowned = {0}, names = {0};
    struct stream_group group = {0};
    uint64_t owned = 0;

    if (loading(r))
        stream_group_create(r->target, name, &group);
    group.last_id = take_id(r);
    if (r->type != RDB_STREAM_5_0)
        group.entries_read = (int64_t)take_number(r);
    else if (loading(r))
        stream_group_estimate_read(&group);
    read_pending(r, &unowned);
    for (uint64_t count = take_number(r); count > 0 && reading(r); count--)
        owned += read_consumer(r, &group, take_name(r, &names), &unowned);
    if (r->type >= RDB_STREAM_8_8)
        owned += read_released(r, &group, &unowned);
    require(r, owned == unowned.len);
    require_distinct(r, &names);
    if (loading(r))
        stream_group_save(&group);
    item_batch_free(&unowned);
    item_batch_free(&names);
}

/* Streams. */

static void read_counters(struct reader *r)
{
    uint64_t length = take_number(r), entries_added = length;
    struct stream_id last_id = take_id(r), max_deleted_id = STREAM_ID_MIN;

    if (r->type != RDB_STREAM_5_0) {
        take_id(r); /* that of the first entry */
        max_deleted_id = take_id(r);
        entries_added = take_number(r);
    }
    require(r, length == r->length && stream_id_compare(last_id, r->top) >= 0);
    if (loading(r)) {
        r->target->last_id = last_id;
        r->target->max_deleted_id = max_deleted_id;
        r->target->entries_added = entries_added;
    }
}

/* Clockwise has no XADD IDMP. */
static void skip_producers(struct reader *r)
{
    take_number(r);
    take_number(r);
    for (uint64_t producers = take_number(r); producers > 0 && reading(r); producers--) {
        take_string(r);
        for (uint64_t count = take_number(r); count > 0 && reading(r); count--) {
            take_string(r);
            take_id(r);
        }
    }
    take_number(r);
    take_number(r);
}

static int read_stream(struct data_txn *txn, struct stream *target, struct slice payload)
{
    struct reader r = {
        .txn = txn, .target = target, .rest = slice_of(payload.data, payload.len - RDB_FOOTER)};
    struct item_batch names = {0};

    r.type = take_bytes(&r, 1).data[0];
    if (r.type != RDB_STREAM_5_0 && r.type != RDB_STREAM_7_0 && r.type != RDB_STREAM_7_2 &&
        r.type != RDB_STREAM_8_6 && r.type != RDB_STREAM_8_8)
        return r.error != 0 ? r.error : -ERR_VERSION;
    for (uint64_t count = take_number(&r); count > 0 && reading(&r); count--)
        read_block(&r);
    read_counters(&r);
    for (uint64_t count = take_number(&r); count > 0 && reading(&r); count--)
        read_group(&r, take_name(&r, &names));
    require_distinct(&r, &names);
    if (r.type >= RDB_STREAM_8_6)
        skip_producers(&r);
    require(&r, r.rest.len == 0);
    item_batch_free(&names);
    buf_free(&r.string);
    buf_free(&r.strings);
    return r.error;
}

int rdb_stream_check(struct data_txn *txn, struct slice payload)
{
    return read_stream(txn, NULL, payload);
}

void rdb_stream_load(struct stream *s, struct slice payload)
{
    int rc = read_stream(s->txn, s, payload);

    if (rc != 0)
        data_txn_fail(s->txn, rc);
}

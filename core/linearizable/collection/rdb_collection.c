/* Writes and reads the DUMP payloads of collections. Pure. */
#include "core/linearizable/collection/rdb_collection.h"

#include "base/err.h"
#include "base/number.h"
#include "core/linearizable/data/rdb_string.h"

#include <stdlib.h>

/* The last byte of a ziplist or listpack. */
#define PACK_END 0xff

enum layout {
    LAYOUT_PLAIN,       /* a count, then strings; a score is 8 bytes */
    LAYOUT_TEXT_SCORES, /* likewise, but a score is text */
    LAYOUT_INTSET,      /* each of these three is wrapped in one string */
    LAYOUT_ZIPLIST,
    LAYOUT_LISTPACK,
    LAYOUT_ZIPLISTS, /* a count, then that many ziplists */
    LAYOUT_QUICKLIST /* a count, then for each node its kind and a string */
};

enum quicklist_node { QUICKLIST_ELEMENT = 1, QUICKLIST_LISTPACK = 2 };

/* How a hash has the expiries of its fields. Both forms of Redis start with the earliest expiry, in 8 bytes. */
enum expiries {
    EXPIRIES_NONE,
    EXPIRIES_VALKEY,   /* 8 bytes after each value; -1: none */
    EXPIRIES_RELATIVE, /* a length before each field, which is 1 for the earliest expiry; 0: none */
    EXPIRIES_PACKED    /* an element after each value; 0: none */
};

/* Release candidates of Redis 7.4 gave the first number another meaning. */
enum { TYPE_VALKEY_HASH = 22, TYPE_REDIS_HASH = 24, TYPE_REDIS_PACKED_HASH = 25 };

/* By RDB's type byte. */
static const struct {
    enum data_type type;
    enum layout layout;
} encodings[] = {[1] = {DATA_LIST, LAYOUT_PLAIN},       [2] = {DATA_SET, LAYOUT_PLAIN},
                 [3] = {DATA_ZSET, LAYOUT_TEXT_SCORES}, [4] = {DATA_HASH, LAYOUT_PLAIN},
                 [5] = {DATA_ZSET, LAYOUT_PLAIN},       [10] = {DATA_LIST, LAYOUT_ZIPLIST},
                 [11] = {DATA_SET, LAYOUT_INTSET},      [12] = {DATA_ZSET, LAYOUT_ZIPLIST},
                 [13] = {DATA_HASH, LAYOUT_ZIPLIST},    [14] = {DATA_LIST, LAYOUT_ZIPLISTS},
                 [16] = {DATA_HASH, LAYOUT_LISTPACK},   [17] = {DATA_ZSET, LAYOUT_LISTPACK},
                 [18] = {DATA_LIST, LAYOUT_QUICKLIST},  [20] = {DATA_SET, LAYOUT_LISTPACK},
                 [22] = {DATA_HASH, LAYOUT_PLAIN},      [24] = {DATA_HASH, LAYOUT_PLAIN},
                 [25] = {DATA_HASH, LAYOUT_LISTPACK}};

int rdb_collection_write(struct buf *out, struct collection *c)
{
    enum data_type type = c->key.head.type;
    uint8_t type_byte = 0;

    while (encodings[type_byte].type != type || encodings[type_byte].layout != LAYOUT_PLAIN)
        type_byte++;
    if (collection_has_expiries(c))
        type_byte = TYPE_VALKEY_HASH;
    int rc = buf_append(out, &type_byte, 1);
    rc = rc != 0 ? rc : rdb_write_length(out, collection_size(c));
    collection_expect(c, 0, collection_size(c), false);
    for (uint64_t rank = 0; rc == 0 && rank < collection_size(c) && collection_ok(c); rank++) {
        struct item item = collection_at(c, rank);
        uint64_t bits;

        data_txn_hold(c->txn, item.member.len + item.value.len + sizeof bits);
        rc = rdb_write_string(out, item.member);
        if (rc == 0 && type == DATA_HASH) {
            rc = rdb_write_string(out, item.value);
        } else if (rc == 0 && type == DATA_ZSET) {
            memcpy(&bits, &item.score, sizeof bits);
            rc = buf_append_le64(out, bits);
        }
        if (rc == 0 && type_byte == TYPE_VALKEY_HASH)
            rc = buf_append_le64(out, item.expiry_ms != 0 ? item.expiry_ms : UINT64_MAX);
    }
    return rc != 0
               ? rc
               : rdb_write_footer(c->txn, out,
                                  type_byte == TYPE_VALKEY_HASH ? RDB_VERSION_VALKEY : RDB_VERSION);
}

/* Reading. The first error is kept, and later reads give zeros and empty strings. */

struct reader {
    struct data_txn *txn;
    enum data_type type;
    struct item_batch *batch;
    struct buf string; /* the last one read */
    struct buf member; /* of an item whose value or score comes next */
    bool has_member;
    enum expiries expiries;
    uint64_t earliest_ms;
    bool needs_expiry; /* the next element of the listpack belongs to the last item */
    int error;
};

static void require(struct reader *r, bool condition)
{
    if (r->error == 0 && !condition)
        r->error = -ERR_FORMAT;
}

static bool reading(struct reader *r)
{
    if (r->error == 0 && r->txn->error != 0)
        r->error = -ERR_LIMIT;
    return r->error == 0;
}

static struct slice take_bytes(struct reader *r, struct slice *rest, uint64_t len)
{
    struct slice bytes = slice_str("");

    if (r->error == 0 && len > 0)
        require(r, slice_take(rest, len, &bytes));
    return bytes;
}

static uint64_t take_little_endian(struct reader *r, struct slice *rest, size_t len)
{
    struct slice bytes = take_bytes(r, rest, len);

    return load_le(bytes.data, bytes.len);
}

static uint8_t take_byte(struct reader *r, struct slice *rest)
{
    return (uint8_t)take_little_endian(r, rest, 1);
}

static uint64_t take_length(struct reader *r, struct slice *rest)
{
    uint64_t len = 0;

    require(r, rdb_read_length(rest, &len) == 0);
    return r->error == 0 ? len : 0;
}

static struct slice take_string(struct reader *r, struct slice *rest)
{
    buf_clear(&r->string);
    if (reading(r))
        r->error = rdb_read_part(r->txn, rest, &r->string);
    /* A small payload can unpack to megabytes. */
    data_txn_charge(r->txn, buf_len(&r->string));
    return reading(r) && buf_len(&r->string) > 0 ? buf_slice(&r->string) : slice_str("");
}

static void complete_item(struct reader *r, struct slice value, double score)
{
    require(r, !__builtin_isnan(score));
    item_batch_add(r->txn, r->batch, (struct item){buf_slice(&r->member), value, .score = score});
    r->has_member = false;
}

/* For the last item. The time 0 has passed like any other, but would mean no expiry. */
static void set_expiry(struct reader *r, uint64_t base_ms, uint64_t offset_ms)
{
    require(r, base_ms <= INT64_MAX && offset_ms <= INT64_MAX - base_ms);
    if (reading(r))
        r->batch->items[r->batch->len - 1].expiry_ms = max_u64(base_ms + offset_ms, 1);
}

static void add_packed_expiry(struct reader *r, struct slice text)
{
    int64_t expiry_ms = 0;

    require(r, number_parse_int64(text, &expiry_ms));
    if (expiry_ms != 0)
        set_expiry(r, 0, (uint64_t)expiry_ms);
    r->needs_expiry = false;
}

/* Take the next member, value, expiry or score. */
static void add_text(struct reader *r, struct slice text)
{
    double score = 0;

    if (text.len > LIMIT_ELEMENT && r->error == 0)
        r->error = -ERR_LIMIT;
    if (!data_txn_pause(r->txn) || !reading(r))
        return;
    if (r->type == DATA_LIST || r->type == DATA_SET) {
        item_batch_add(r->txn, r->batch, (struct item){.member = text});
    } else if (r->needs_expiry) {
        add_packed_expiry(r, text);
    } else if (!r->has_member) {
        buf_clear(&r->member);
        r->error = buf_append(&r->member, text.data, text.len);
        r->has_member = true;
    } else if (r->type == DATA_HASH) {
        complete_item(r, text, 0);
        r->needs_expiry = r->expiries == EXPIRIES_PACKED;
    } else {
        require(r, number_parse_double(text, &score));
        complete_item(r, slice_of(NULL, 0), score);
    }
}

/* Take an integer in two's complement that is `width` bits wide. */
static void add_integer(struct reader *r, uint64_t bits, size_t width)
{
    uint64_t sign = (uint64_t)1 << (width - 1);
    char text[NUMBER_INT64_SIZE];

    add_text(r, number_format_int64((int64_t)((bits ^ sign) - sign), text));
}

static void read_integer(struct reader *r, struct slice *rest, size_t bytes)
{
    add_integer(r, take_little_endian(r, rest, bytes), 8 * bytes);
}

static void read_intset(struct reader *r, struct slice rest)
{
    uint64_t width = take_little_endian(r, &rest, 4), count = take_little_endian(r, &rest, 4);

    require(r, (width == 2 || width == 4 || width == 8) && count * width == rest.len);
    while (rest.len > 0 && reading(r))
        read_integer(r, &rest, width);
}

/* The size of the previous entry, an encoding byte, and the data. */
static void read_ziplist_entry(struct reader *r, struct slice *rest)
{
    if (take_byte(r, rest) == 0xfe)
        take_bytes(r, rest, 4);
    uint8_t code = take_byte(r, rest);

    if (code < 0x40)
        add_text(r, take_bytes(r, rest, code));
    else if (code < 0x80)
        add_text(r, take_bytes(r, rest, (code & 0x3fu) << 8 | take_byte(r, rest)));
    else if (code == 0x80)
        add_text(r,
                 take_bytes(r, rest, __builtin_bswap32((uint32_t)take_little_endian(r, rest, 4))));
    else if (code == 0xc0 || code == 0xd0 || code == 0xe0)
        read_integer(r, rest, (size_t)2 << ((code >> 4) - 0xc));
    else if (code == 0xf0 || code == 0xfe)
        read_integer(r, rest, code == 0xf0 ? 3 : 1);
    else if (code > 0xf0 && code < 0xfe)
        add_integer(r, code - 0xf1u, 8);
    else
        require(r, false);
}

/* Only the longer trailer of Redis 7 starts with a zero. */
static void read_listpack_trailer(struct reader *r, struct slice *rest, size_t size)
{
    uint8_t trailer[RDB_LISTPACK_TRAILER_MAX];
    size_t len = rdb_listpack_trailer(size, rest->len > 0 && rest->data[0] == 0, trailer);

    require(r, slice_equal(take_bytes(r, rest, len), slice_of(trailer, len)));
}

/* An encoding byte, the data, and the size of those two. */
static void read_listpack_entry(struct reader *r, struct slice *rest)
{
    size_t size = rest->len;
    uint8_t code = take_byte(r, rest);

    if (code < 0x80)
        add_integer(r, code, 8);
    else if (code < 0xc0)
        add_text(r, take_bytes(r, rest, code & 0x3fu));
    else if (code < 0xe0)
        add_integer(r, (code & 0x1fu) << 8 | take_byte(r, rest), 13);
    else if (code < 0xf0)
        add_text(r, take_bytes(r, rest, (code & 0x0fu) << 8 | take_byte(r, rest)));
    else if (code == 0xf0)
        add_text(r, take_bytes(r, rest, take_little_endian(r, rest, 4)));
    else if (code <= 0xf4)
        read_integer(r, rest, code == 0xf4 ? 8 : code - 0xefu);
    else
        require(r, false);
    read_listpack_trailer(r, rest, size - rest->len);
}

/* Its size, in a ziplist the offset of the last entry, the count unless that exceeds 16 bits, entries. */
static void read_pack(struct reader *r, struct slice rest, bool is_ziplist)
{
    uint64_t size = rest.len, entries = 0;

    require(r, take_little_endian(r, &rest, 4) == size);
    take_bytes(r, &rest, is_ziplist ? 4 : 0);
    uint64_t count = take_little_endian(r, &rest, 2);
    for (; rest.len > 0 && rest.data[0] != PACK_END && reading(r); entries++) {
        if (is_ziplist)
            read_ziplist_entry(r, &rest);
        else
            read_listpack_entry(r, &rest);
    }
    require(r, rest.len == 1 && (count == entries || count == UINT16_MAX));
}

int rdb_collection_read_listpack(struct data_txn *txn, struct slice pack, struct item_batch *batch)
{
    struct reader r = {.txn = txn, .type = DATA_LIST, .batch = batch};

    read_pack(&r, pack, false);
    return reading(&r) ? 0 : r.error;
}

static void read_score(struct reader *r, struct slice *rest, enum layout layout)
{
    if (layout == LAYOUT_PLAIN) {
        uint64_t bits = take_little_endian(r, rest, 8);
        double score;

        memcpy(&score, &bits, sizeof score);
        complete_item(r, slice_of(NULL, 0), score);
        return;
    }
    uint8_t len = take_byte(r, rest);
    require(r, len != 253); /* NaN */
    add_text(r, len >= 254 ? slice_str(len == 254 ? "inf" : "-inf") : take_bytes(r, rest, len));
}

static void read_field(struct reader *r, struct slice *rest)
{
    uint64_t relative = r->expiries == EXPIRIES_RELATIVE ? take_length(r, rest) : 0;

    add_text(r, take_string(r, rest));
    add_text(r, take_string(r, rest));
    uint64_t absolute =
        r->expiries == EXPIRIES_VALKEY ? take_little_endian(r, rest, 8) : UINT64_MAX;

    if (relative != 0)
        set_expiry(r, r->earliest_ms, relative - 1);
    if (absolute != UINT64_MAX)
        set_expiry(r, 0, absolute);
}

/* One of the parts that a count announces. */
static void read_part(struct reader *r, struct slice *rest, enum layout layout)
{
    if (r->type == DATA_HASH) {
        read_field(r, rest);
        return;
    }
    uint64_t kind = layout == LAYOUT_QUICKLIST ? take_length(r, rest) : QUICKLIST_ELEMENT;
    struct slice string = take_string(r, rest);

    require(r, kind == QUICKLIST_ELEMENT || kind == QUICKLIST_LISTPACK);
    if (layout == LAYOUT_ZIPLISTS || kind == QUICKLIST_LISTPACK)
        read_pack(r, string, layout == LAYOUT_ZIPLISTS);
    else
        add_text(r, string);
    if (r->type == DATA_ZSET)
        read_score(r, rest, layout);
}

static void require_distinct(struct reader *r)
{
    size_t len = r->batch->len;
    struct item_batch view = {.items = malloc(len * sizeof *view.items), .len = len};

    if (view.items == NULL) {
        r->error = -ERR_NOMEM;
        return;
    }
    memcpy(view.items, r->batch->items, len * sizeof *view.items);
    item_batch_sort(r->txn, &view, item_compare_members);
    for (size_t i = 1; i < len && data_txn_pause(r->txn) && reading(r); i++)
        require(r, !slice_equal(view.items[i - 1].member, view.items[i].member));
    free(view.items);
}

int rdb_collection_read(struct data_txn *txn, struct slice payload, enum data_type *type,
                        struct item_batch *batch)
{
    struct slice rest = slice_of(payload.data, payload.len - RDB_FOOTER);
    struct reader r = {.txn = txn, .batch = batch};
    uint8_t type_byte = take_byte(&r, &rest);

    if (type_byte >= sizeof encodings / sizeof *encodings || encodings[type_byte].type == DATA_NONE)
        return r.error != 0 ? r.error : -ERR_VERSION;
    if (type_byte == TYPE_VALKEY_HASH) {
        if (load_le(payload.data + payload.len - RDB_FOOTER, 2) != RDB_VERSION_VALKEY)
            return -ERR_VERSION;
        r.expiries = EXPIRIES_VALKEY;
    } else if (type_byte == TYPE_REDIS_HASH || type_byte == TYPE_REDIS_PACKED_HASH) {
        r.expiries = type_byte == TYPE_REDIS_HASH ? EXPIRIES_RELATIVE : EXPIRIES_PACKED;
        r.earliest_ms = take_little_endian(&r, &rest, 8);
    }
    enum layout layout = encodings[type_byte].layout;
    *type = r.type = encodings[type_byte].type;
    if (layout == LAYOUT_INTSET) {
        read_intset(&r, take_string(&r, &rest));
    } else if (layout == LAYOUT_ZIPLIST || layout == LAYOUT_LISTPACK) {
        read_pack(&r, take_string(&r, &rest), layout == LAYOUT_ZIPLIST);
    } else {
        for (uint64_t parts = take_length(&r, &rest); parts > 0 && reading(&r); parts--)
            read_part(&r, &rest, layout);
    }
    buf_free(&r.string);
    buf_free(&r.member);
    require(&r, rest.len == 0 && !r.has_member && !r.needs_expiry && batch->len > 0);
    if (reading(&r) && r.type != DATA_LIST && batch->len > 1)
        require_distinct(&r);
    if (reading(&r) && r.type == DATA_ZSET)
        item_batch_sort(txn, batch, item_compare);
    return reading(&r) ? 0 : r.error;
}

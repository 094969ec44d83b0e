/* The header, the records and the checksum of an RDB file.
 *
 *   file     "REDIS" and four digits, or "VALKEY" and three; opcodes and keys; 0xff; CRC-64, or zeros; from `redis-cli --rdb -`, the transfer's mark
 *   key      type byte, name, value */
#include "tools/move/format/rdb_file.h"

#include "base/err.h"
#include "base/number.h"
#include "core/linearizable/data/rdb_string.h"

#include <inttypes.h>

#define HEADER_BYTES     9
#define CHECKSUM_VERSION 5
#define CHECKSUM_STEP    ((uint64_t)256 << 10)
#define MARK_BYTES       40 /* hexadecimal digits */
#define MOST_SECTIONS    65536
#define ALTERNATIVE      "; import from a running server instead, without --follow"

/* The opcodes that an import ignores. */
static const char *const ignored[UINT8_MAX + 1] = {[OP_KEY_METADATA] = "(4m)",
                                                   [OP_SLOT_SIZES] = "nnn",
                                                   [OP_IDLE] = "n",
                                                   [OP_FREQUENCY] = "1",
                                                   [OP_SIZES] = "nn"};

struct encoding {
    enum key_type type;
    const char *shape;
};

/* By type byte. rdb_collection.c and rdb_stream.h say what the parts mean. */
static const struct encoding encodings[UINT8_MAX + 1] = {
    [0] = {KEY_STRING, "s"},
    [1] = {KEY_LIST, "(s)"},
    [2] = {KEY_SET, "(s)"},
    [3] = {KEY_ZSET, "(st)"},
    [4] = {KEY_HASH, "(ss)"},
    [5] = {KEY_ZSET, "(s8)"},
    [7] = {KEY_TYPES, "nm"},
    [10] = {KEY_LIST, "s"},
    [11] = {KEY_SET, "s"},
    [12] = {KEY_ZSET, "s"},
    [13] = {KEY_HASH, "s"},
    [14] = {KEY_LIST, "(s)"},
    [16] = {KEY_HASH, "s"},
    [17] = {KEY_ZSET, "s"},
    [18] = {KEY_LIST, "(ns)"},
    [20] = {KEY_SET, "s"},
    [24] = {KEY_HASH, "8(nss)"},
    [25] = {KEY_HASH, "8s"},
    [28] = {KEY_TYPES, "a"},
    [RDB_STREAM_5_0] = {KEY_STREAM, "(ss)nnn(snn(888n)(s8(88)))"},
    [RDB_STREAM_7_0] = {KEY_STREAM, "(ss)nnnnnnnn(snnn(888n)(s8(88)))"},
    [RDB_STREAM_7_2] = {KEY_STREAM, "(ss)nnnnnnnn(snnn(888n)(s88(88)))"},
    [RDB_STREAM_8_6] = {KEY_STREAM, "(ss)nnnnnnnn(snnn(888n)(s88(88)))nn(s(snn))nn"},
    [RDB_STREAM_8_8] = {KEY_STREAM, "(ss)nnnnnnnn(snnn(888n)(s88(88))(88))nn(s(snn))nn"}};

static struct encoding encoding_of(const struct rdb_file *f, uint8_t byte)
{
    if (f->version != RDB_VERSION_VALKEY || byte < VALKEY_EXPIRING_HASH)
        return encodings[byte];
    return (struct encoding){KEY_HASH, byte == VALKEY_EXPIRING_HASH ? "(ss8)" : NULL};
}

static void read_header(struct rdb_file *f)
{
    struct slice header = rdb_input_range(f, 0, HEADER_BYTES);
    bool valkey = slice_has_prefix(header, slice_str("VALKEY"));
    bool valid = valkey || slice_has_prefix(header, slice_str("REDIS"));
    unsigned version = 0;

    for (size_t i = strlen(valkey ? "VALKEY" : "REDIS"); valid && i < header.len; i++) {
        valid = header.data[i] >= '0' && header.data[i] <= '9';
        version = 10 * version + (header.data[i] & 0xf);
    }
    if (slice_has_prefix(header, slice_str("*")) || slice_has_prefix(header, slice_str("#TS:")) ||
        slice_has_prefix(header, slice_str("file ")))
        rdb_input_fail(f, "not an RDB file: a part of an append-only file starts at offset 0; give "
                          "the whole appendonlydir, or import from a running server");
    else if (!valid)
        rdb_input_fail(f, "not an RDB file: it has no such header at offset 0");
    else if (valkey ? version != RDB_VERSION_VALKEY : version == 0 || version > RDB_VERSION_NEWEST)
        rdb_input_fail(f, "unknown RDB version %u at offset 0" ALTERNATIVE, version);
    f->version = (uint8_t)version;
    f->at = header.len;
}

static void read_auxiliary(struct rdb_file *f)
{
    struct slice name = rdb_input_string(f, &f->value);
    int64_t number;

    if (slice_equal(name, slice_str("aof-base")))
        f->is_aof_base = slice_equal(rdb_input_string(f, &f->value), slice_str("1"));
    else if (!slice_equal(name, slice_str("repl-stream-db")))
        rdb_input_skip(f, "s");
    else if (number_parse_int64(rdb_input_string(f, &f->value), &number) && number >= 0)
        f->stream_database = (uint32_t)number;
}

static bool read_key(struct rdb_file *f, struct encoding encoding, struct rdb_record *record)
{
    if (encoding.shape == NULL)
        return rdb_input_fail(
            f, "unknown type %u at offset %" PRIu64 ": it is damaged, or too new" ALTERNATIVE,
            record->encoding, f->at - 1);
    record->type = encoding.type;
    record->shape = encoding.shape;
    record->name_at = f->at;
    rdb_input_skip(f, "s");
    record->value_at = f->at;
    uint64_t before = rdb_input_weight(f);

    rdb_input_skip(f, encoding.shape);
    record->weight = rdb_input_weight(f) - before;
    record->end = f->at;
    return !f->failed;
}

static bool read_record(struct rdb_file *f, uint32_t *database, struct rdb_record *record)
{
    *record = (struct rdb_record){.database = *database};
    while (!f->failed) {
        uint64_t start = f->at, number;
        uint8_t byte = record->encoding = (uint8_t)rdb_input_little_endian(f, 1);

        switch (byte) {
        case OP_END:
            return false;
        case OP_SELECT:
            if ((number = rdb_input_number(f)) > INT32_MAX)
                return rdb_input_damaged(f, start, "the database's number is out of range");
            record->database = *database = (uint32_t)number;
            break;
        case OP_EXPIRY_MS:
        case OP_EXPIRY_SECONDS:
            number = byte == OP_EXPIRY_MS ? rdb_input_little_endian(f, 8)
                                          : rdb_input_little_endian(f, 4) * 1000;
            record->expires_ms = (int64_t)number > 0 ? (int64_t)number : 1;
            break;
        case OP_AUXILIARY:
            read_auxiliary(f);
            break;
        case OP_MODULE:
            rdb_module_read(f);
            break;
        case OP_FUNCTION:
            record->database = RDB_FUNCTIONS;
            return read_key(f, (struct encoding){KEY_TYPES, ""}, record);
        default:
            if (byte == OP_KEY_METADATA && f->version == RDB_VERSION_VALKEY)
                return rdb_input_fail(f,
                                      "a migration of slots is recorded at offset %" PRIu64
                                      "; take a snapshot after it has ended",
                                      start);
            if (ignored[byte] == NULL)
                return read_key(f, encoding_of(f, byte), record);
            rdb_input_skip(f, ignored[byte]);
        }
    }
    return false;
}

const struct rdb_section *rdb_file_sections(const struct rdb_file *f, size_t *count)
{
    *count = buf_len(&f->sections) / sizeof(struct rdb_section);
    return (const struct rdb_section *)buf_head(&f->sections);
}

static void add_section(struct rdb_file *f, const struct rdb_section *section)
{
    if (buf_len(&f->sections) == MOST_SECTIONS * sizeof *section)
        rdb_input_damaged(f, section->start, "it selects over 65536 databases");
    else if (section->records > 0 && buf_append(&f->sections, section, sizeof *section) != 0)
        rdb_input_fail(f, "%s", err_text(-ERR_NOMEM));
}

static void check_end(struct rdb_file *f)
{
    uint64_t end = f->at, crc = 0;
    uint64_t stored = f->version >= CHECKSUM_VERSION ? rdb_input_little_endian(f, 8) : 0;

    for (uint64_t at = 0; stored != 0 && at < end && !f->failed; at += CHECKSUM_STEP)
        crc = rdb_crc64_extend(crc, rdb_input_range(f, at, min_u64(at + CHECKSUM_STEP, end)));
    if (crc != stored)
        rdb_input_fail(f, "damaged: the checksum at offset %" PRIu64 " does not match", end);
    struct slice rest = rdb_input_range(f, f->at, min_u64(f->at + MARK_BYTES + 1, f->size));

    f->commands_at = f->size;
    if (rest.len == 0 || (rest.len == MARK_BYTES &&
                          number_parse_hex(rest, (uint8_t[MARK_BYTES / 2]){0}, MARK_BYTES / 2)))
        return;
    if (f->may_have_commands && (rest.data[0] == '*' || rest.data[0] == '#'))
        f->commands_at = f->at;
    else
        rdb_input_fail(
            f, "truncated or damaged: unknown data follows the snapshot at offset %" PRIu64, f->at);
}

bool rdb_file_check(struct rdb_file *f)
{
    struct rdb_section section = {.start = HEADER_BYTES, .end = HEADER_BYTES};
    struct rdb_record record;
    uint32_t database = 0;

    read_header(f);
    while (read_record(f, &database, &record)) {
        if (record.database != section.database) {
            add_section(f, &section);
            section = (struct rdb_section){.database = record.database, .start = section.end};
        }
        rdb_file_name(f, &record);
        if (record.type != KEY_TYPES)
            rdb_value_visit(f, &record, &(struct rdb_visitor){0});
        section.records++;
        section.end = f->at = record.end;
    }
    add_section(f, &section);
    check_end(f);
    f->is_checked = true;
    return !f->failed;
}

bool rdb_file_next(struct rdb_file *f, struct rdb_cursor *cursor, struct rdb_record *record)
{
    size_t count;
    const struct rdb_section *sections = rdb_file_sections(f, &count);

    for (; cursor->section < count; cursor->section++) {
        const struct rdb_section *section = &sections[cursor->section];

        if (section->database != cursor->database || cursor->at >= section->end)
            continue;
        f->at = max_u64(cursor->at, section->start);
        if (!read_record(f, &(uint32_t){cursor->database}, record))
            return rdb_input_damaged(f, f->at, "it has changed since it was checked");
        cursor->at = record->end;
        return true;
    }
    return false;
}

struct slice rdb_file_name(struct rdb_file *f, const struct rdb_record *record)
{
    f->at = record->name_at;
    return rdb_input_string(f, &f->name);
}

void rdb_file_free(struct rdb_file *f)
{
    buf_free(&f->sections);
    buf_free(&f->indexes);
    buf_free(&f->window);
    buf_free(&f->name);
    buf_free(&f->value);
}

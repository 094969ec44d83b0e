/* Commands that treat a string as an array of bits. Pure. Bit 0 is the most significant bit of the
 * first byte. */
#include "base/number.h"
#include "base/popcount.h"
#include "core/limits.h"
#include "core/linearizable/data/data_bytes.h"
#include "core/linearizable/data/data_call.h"

#include <stdckdint.h>

#define BAD_OFFSET "ERR bit offset is not an integer or out of range"

/* Parse a bit offset. For BITFIELD, `width` is not 0 and "#n" means n * width. */
static bool parse_offset(struct data_call *call, uint32_t i, unsigned width, int64_t *offset)
{
    struct slice text = call->argv[i];
    bool scaled = width > 0 && text.len > 0 && text.data[0] == '#';

    int64_t max_bits = (int64_t)data_txn_string_limit(call->txn) * 8;

    if (scaled)
        text = slice_of(text.data + 1, text.len - 1);
    if (!number_parse_int64(text, offset) || *offset < 0 || *offset >= max_bits)
        return data_call_error(call, BAD_OFFSET);
    if (scaled)
        *offset *= width;
    return *offset < max_bits || data_call_error(call, BAD_OFFSET);
}

/* Read `width` bits, 1 to 64, as an unsigned number. */
static uint64_t read_bits(struct data_txn *txn, const struct data_key *key, int64_t offset,
                          unsigned width)
{
    unsigned first = offset % 8;
    uint8_t bytes[9];
    uint64_t value = 0;

    data_bytes_read(txn, key, (size_t)offset / 8, (first + width + 7) / 8, bytes);
    for (unsigned bit = first; bit < first + width; bit++)
        value = value << 1 | (bytes[bit / 8] >> (7 - bit % 8) & 1);
    return value;
}

/* Write the low `width` bits of `value`. */
static void write_bits(struct data_txn *txn, struct data_key *key, int64_t offset, unsigned width,
                       uint64_t value)
{
    unsigned first = offset % 8;
    size_t len = (first + width + 7) / 8;
    uint8_t bytes[9];

    data_bytes_read(txn, key, (size_t)offset / 8, len, bytes);
    for (unsigned bit = first + width; bit-- > first; value >>= 1) {
        uint8_t mask = 0x80 >> bit % 8;

        bytes[bit / 8] = (uint8_t)((bytes[bit / 8] & ~mask) | (value & 1 ? mask : 0));
    }
    data_bytes_write(txn, key, (size_t)offset / 8, slice_of(bytes, len));
}

void data_cmd_getbit(struct data_call *call)
{
    struct data_key key;
    int64_t offset;

    if (parse_offset(call, 2, 0, &offset) && data_call_lookup(call, 1, DATA_STRING, &key))
        resp_integer(call->reply, (int64_t)read_bits(call->txn, &key, offset, 1));
}

void data_cmd_setbit(struct data_call *call)
{
    struct data_key key;
    int64_t offset, bit;

    if (!parse_offset(call, 2, 0, &offset))
        return;
    if (!number_parse_int64(call->argv[3], &bit) || (bit != 0 && bit != 1)) {
        data_call_error(call, "ERR bit is not an integer or out of range");
        return;
    }
    if (!data_call_lookup(call, 1, DATA_STRING, &key))
        return;
    int64_t old = (int64_t)read_bits(call->txn, &key, offset, 1);
    if (old != bit || (uint64_t)offset / 8 >= key.head.size) {
        write_bits(call->txn, &key, offset, 1, (uint64_t)bit);
        data_key_save(call->txn, &key);
        data_key_notify(call->txn, '$', "setbit", key.name);
    }
    resp_integer(call->reply, old);
}

/* BITCOUNT and BITPOS. */

/* An inclusive range: first as the client gave it, then in bits. */
struct range {
    int64_t start, end;
    bool in_bits;
};

static bool parse_unit(struct data_call *call, uint32_t i, struct range *range)
{
    if (i >= call->argc)
        return true;
    range->in_bits = data_call_is(call->argv[i], "bit");
    return range->in_bits || data_call_is(call->argv[i], "byte") ||
           data_call_error(call, DATA_SYNTAX_ERROR);
}

/* Clamp the range to the string and convert it to bits. False if it is empty. */
static bool resolve(struct range *range, const struct data_key *key)
{
    int64_t len = (int64_t)key->head.size * (range->in_bits ? 8 : 1);

    if (!data_call_clamp_range(len, &range->start, &range->end))
        return false;
    if (!range->in_bits)
        *range = (struct range){range->start * 8, range->end * 8 + 7, true};
    return true;
}

/* Read the part of a resolved range that lies in the row of byte `at`, from that byte. Each byte is
 * XORed with `flip`, and then the bits outside the range are cleared. Returns the length. */
static size_t read_piece(struct data_txn *txn, const struct data_key *key, struct range range,
                         size_t at, uint8_t flip, uint8_t piece[DATA_EXTENT])
{
    size_t left = (size_t)range.end / 8 + 1 - at;
    size_t room = data_bytes_step(key) - at % data_bytes_step(key);
    size_t len = left < room ? left : room;

    if (len == 0 || txn->error != 0)
        return 0;
    data_bytes_read(txn, key, at, len, piece);
    for (size_t i = 0; flip != 0 && i < len; i++)
        piece[i] ^= flip;
    if (at == (size_t)range.start / 8)
        piece[0] &= 0xff >> range.start % 8;
    if (len == left)
        piece[len - 1] &= 0xff << (7 - range.end % 8);
    return len;
}

static int64_t count_bits(struct data_txn *txn, const struct data_key *key, struct range range)
{
    const size_t first = (size_t)range.start / 8, end = (size_t)range.end / 8 + 1;
    uint8_t room[DATA_EXTENT];
    int64_t count = 0;

    data_txn_expect(txn, (end - first) / DATA_ELEMENT_BYTES);
    for (size_t at = first, len; at < end && txn->error == 0; at += len) {
        len = min_u64(end - at, data_bytes_step(key) - at % data_bytes_step(key));
        const uint8_t *piece = data_bytes_peek(txn, key, at, len, room);

        count += (int64_t)popcount_bytes(piece, len);
        if (at == first)
            count -= __builtin_popcount(piece[0] >> (8 - range.start % 8));
        if (at + len == end)
            count -= __builtin_popcount(piece[len - 1] & 0x7f >> range.end % 8);
    }
    return count;
}

static int64_t find_bit(struct data_txn *txn, const struct data_key *key, struct range range,
                        bool bit)
{
    uint8_t piece[DATA_EXTENT];
    size_t at = (size_t)range.start / 8, len;

    for (; (len = read_piece(txn, key, range, at, bit ? 0 : 0xff, piece)) > 0; at += len) {
        for (size_t i = 0; i < len; i++) {
            if (piece[i] != 0)
                return (int64_t)(at + i) * 8 + __builtin_clz(piece[i]) - 24;
        }
    }
    return -1;
}

void data_cmd_bitcount(struct data_call *call)
{
    struct range range = {0, -1, false};
    struct data_key key;

    if (!data_call_lookup(call, 1, DATA_STRING, &key))
        return;
    /* Redis 7.0 does not check the range of an absent key. */
    if (key.stored && call->argc > 2) {
        if (call->argc == 3 || call->argc > 5) {
            data_call_error(call, DATA_SYNTAX_ERROR);
            return;
        }
        if (!data_call_integer(call, 2, &range.start) || !data_call_integer(call, 3, &range.end))
            return;
    }
    if (!key.stored || (range.start < 0 && range.end < range.start))
        resp_integer(call->reply, 0);
    else if (parse_unit(call, 4, &range))
        resp_integer(call->reply, resolve(&range, &key) ? count_bits(call->txn, &key, range) : 0);
}

static bool parse_bitpos_range(struct data_call *call, struct range *range)
{
    if (call->argc > 6)
        return data_call_error(call, DATA_SYNTAX_ERROR);
    return (call->argc < 4 || data_call_integer(call, 3, &range->start)) &&
           parse_unit(call, 5, range) &&
           (call->argc < 5 || data_call_integer(call, 4, &range->end));
}

void data_cmd_bitpos(struct data_call *call)
{
    struct range range = {0, -1, false};
    struct data_key key;
    int64_t bit, position = -1;

    if (!data_call_integer(call, 2, &bit))
        return;
    if (bit != 0 && bit != 1) {
        data_call_error(call, "ERR The bit argument must be 1 or 0.");
        return;
    }
    if (!data_call_lookup(call, 1, DATA_STRING, &key))
        return;
    if (!key.stored) {
        resp_integer(call->reply, bit ? -1 : 0);
        return;
    }
    if (!parse_bitpos_range(call, &range))
        return;
    if (resolve(&range, &key)) {
        position = find_bit(call->txn, &key, range, bit);
        /* Without an explicit end, the string continues with zero bits. */
        if (position < 0 && bit == 0 && call->argc < 5)
            position = range.end + 1;
    }
    resp_integer(call->reply, position);
}

/* BITOP. */

enum bitop { BITOP_AND, BITOP_OR, BITOP_XOR, BITOP_NOT, BITOP_COUNT };

static uint64_t apply(enum bitop op, uint64_t a, uint64_t b)
{
    return op == BITOP_AND ? a & b : op == BITOP_OR ? a | b : a ^ b;
}

/* Combine the bytes of one source into the start of `result`. */
static void combine(struct data_txn *txn, const struct data_key *key, enum bitop op,
                    uint8_t *result)
{
    uint8_t piece[DATA_EXTENT];

    for (size_t at = 0; at < key->head.size && txn->error == 0; at += sizeof piece) {
        size_t len = min_u64(key->head.size - at, sizeof piece), i = 0;
        uint8_t *out = result + at;

        data_bytes_read(txn, key, at, len, piece);
        for (; i + 8 <= len; i += 8)
            store_le64(out + i, apply(op, load_le64(out + i), load_le64(piece + i)));
        for (; i < len; i++)
            out[i] = (uint8_t)apply(op, out[i], piece[i]);
    }
}

static void fill(struct data_txn *txn, uint8_t *to, uint8_t byte, size_t len)
{
    for (size_t at = 0; at < len && data_txn_pause(txn); at += DATA_CHUNK)
        memset(to + at, byte, len - at < DATA_CHUNK ? len - at : DATA_CHUNK);
}

static bool parse_bitop(struct data_call *call, enum bitop *op)
{
    static const char *const names[BITOP_COUNT] = {"and", "or", "xor", "not"};

    for (*op = BITOP_AND; *op < BITOP_COUNT && !data_call_is(call->argv[1], names[*op]);)
        (*op)++;
    if (*op == BITOP_COUNT)
        return data_call_error(call, DATA_SYNTAX_ERROR);
    return *op != BITOP_NOT || call->argc == 4 ||
           data_call_error(call, "ERR BITOP NOT must be called with a single source key.");
}

void data_cmd_bitop(struct data_call *call)
{
    struct data_txn *txn = call->txn;
    size_t shortest = SIZE_MAX, longest = 0;
    struct data_key key;
    enum bitop op;

    if (!parse_bitop(call, &op))
        return;
    for (uint32_t i = 3; i < call->argc; i++) {
        data_key_read(txn, call->argv[i], &key);
        if (!data_call_check_type(call, &key, DATA_STRING))
            return;
        shortest = key.head.size < shortest ? key.head.size : shortest;
        longest = key.head.size > longest ? key.head.size : longest;
    }
    data_txn_expect(txn, longest / DATA_ELEMENT_BYTES * (call->argc - 2));
    uint8_t *result = txn->error == 0 ? data_txn_scratch(txn, longest) : NULL;
    if (result == NULL)
        return;
    /* NOT is XOR with ones. AND is zero past the shortest source. */
    size_t ones = op == BITOP_AND || op == BITOP_NOT ? shortest : 0;

    fill(txn, result, 0xff, ones);
    fill(txn, result + ones, 0, longest - ones);
    DATA_FOR_ELEMENTS (i, call, 3, 1) {
        data_key_lookup(txn, call->argv[i], &key);
        combine(txn, &key, op, result);
    }

    data_key_lookup(txn, call->argv[2], &key);
    if (longest > 0) {
        data_bytes_replace(txn, &key, slice_of(result, longest));
        data_key_persist(&key);
        data_key_save(txn, &key);
        data_key_notify(txn, '$', "set", key.name);
    } else if (key.stored) {
        data_key_delete(txn, &key);
        data_key_notify(txn, 'g', "del", key.name);
    }
    resp_integer(call->reply, (int64_t)longest);
}

/* BITFIELD. It parses its arguments twice, first to validate and then to run, so that it needs no
 * memory for the operations. */

enum field_verb { FIELD_GET, FIELD_SET, FIELD_INCRBY, FIELD_OVERFLOW };
enum overflow { OVERFLOW_WRAP, OVERFLOW_SAT, OVERFLOW_FAIL };

struct field {
    enum field_verb verb;
    enum overflow overflow; /* stays in force for the following operations */
    bool is_signed;
    unsigned width;
    int64_t offset, operand;
};

static bool parse_overflow(struct data_call *call, struct slice word, struct field *field)
{
    if (data_call_is(word, "wrap"))
        field->overflow = OVERFLOW_WRAP;
    else if (data_call_is(word, "sat"))
        field->overflow = OVERFLOW_SAT;
    else if (data_call_is(word, "fail"))
        field->overflow = OVERFLOW_FAIL;
    else
        return data_call_error(call, "ERR Invalid OVERFLOW type specified");
    return true;
}

static bool parse_field_type(struct data_call *call, struct slice word, struct field *field)
{
    int64_t width;

    field->is_signed = word.len > 0 && word.data[0] == 'i';
    if (word.len == 0 || (!field->is_signed && word.data[0] != 'u') ||
        !number_parse_int64(slice_of(word.data + 1, word.len - 1), &width) || width < 1 ||
        width > (field->is_signed ? 64 : 63))
        return data_call_error(call, "ERR Invalid bitfield type. Use something like i16 u8. Note "
                                     "that u64 is not supported but i64 is.");
    field->width = (unsigned)width;
    return true;
}

/* Parse the operation at argument *next and advance *next. */
static bool parse_field(struct data_call *call, uint32_t *next, struct field *field)
{
    static const struct {
        const char *name;
        uint32_t words;
    } verbs[] = {[FIELD_GET] = {"get", 3},
                 [FIELD_SET] = {"set", 4},
                 [FIELD_INCRBY] = {"incrby", 4},
                 [FIELD_OVERFLOW] = {"overflow", 2}};
    enum field_verb verb = FIELD_GET;
    uint32_t i = *next;

    while (verb <= FIELD_OVERFLOW && !data_call_is(call->argv[i], verbs[verb].name))
        verb++;
    if (verb > FIELD_OVERFLOW || verbs[verb].words > call->argc - i)
        return data_call_error(call, DATA_SYNTAX_ERROR);
    field->verb = verb;
    *next += verbs[verb].words;
    if (verb == FIELD_OVERFLOW)
        return parse_overflow(call, call->argv[i + 1], field);
    return parse_field_type(call, call->argv[i + 1], field) &&
           parse_offset(call, i + 2, field->width, &field->offset) &&
           (verb == FIELD_GET || data_call_integer(call, i + 3, &field->operand));
}

static int64_t field_max(const struct field *field)
{
    return (int64_t)(((uint64_t)1 << (field->width - field->is_signed)) - 1);
}

/* Interpret the low bits of `bits` as a value of the field. */
static int64_t wrap(const struct field *field, uint64_t bits)
{
    uint64_t max = (uint64_t)field_max(field);
    bool negative = field->is_signed && (bits & (max + 1)) != 0;

    return (int64_t)(negative ? bits | ~max : bits & max);
}

/* Compute the new value of a SET or INCRBY. False if it overflows under OVERFLOW FAIL. */
static bool new_value(const struct field *field, int64_t old, int64_t *value)
{
    int64_t max = field_max(field), min = field->is_signed ? -max - 1 : 0, sum;
    bool carried = ckd_add(&sum, field->verb == FIELD_SET ? 0 : old, field->operand);
    /* Redis reads a negative operand of an unsigned SET as a large unsigned number. */
    bool too_high = carried ? field->operand > 0
                            : sum > max || (sum < 0 && field->verb == FIELD_SET && min == 0);
    bool fits = !carried && sum >= min && sum <= max;

    if (fits || field->overflow == OVERFLOW_WRAP)
        *value = wrap(field, (uint64_t)sum);
    else
        *value = too_high ? max : min;
    return fits || field->overflow != OVERFLOW_FAIL;
}

/* Run one operation and reply its result. Returns whether it changed the string. */
static bool run_field(struct data_call *call, struct data_key *key, const struct field *field)
{
    int64_t old = wrap(field, read_bits(call->txn, key, field->offset, field->width)), value = old;

    if (field->verb != FIELD_GET && !new_value(field, old, &value)) {
        resp_null(call->reply);
        return false;
    }
    if (value != old)
        write_bits(call->txn, key, field->offset, field->width, (uint64_t)value);
    resp_integer(call->reply, field->verb == FIELD_INCRBY ? value : old);
    return value != old;
}

/* Validate all operations. *size is the length that the writes need, or 0 if there are none. */
static bool check_fields(struct data_call *call, size_t *replies, size_t *size)
{
    struct field field = {0};

    for (uint32_t i = 2; i < call->argc && data_txn_pause(call->txn);) {
        if (!parse_field(call, &i, &field))
            return false;
        size_t end = ((size_t)field.offset + field.width + 7) / 8;
        *replies += field.verb != FIELD_OVERFLOW;
        if ((field.verb == FIELD_SET || field.verb == FIELD_INCRBY) && end > *size)
            *size = end;
    }
    if (*size > 0 && !call->command->writes)
        return data_call_error(call, "ERR BITFIELD_RO only supports the GET subcommand");
    return *size <= data_txn_string_limit(call->txn) || data_call_error(call, BAD_OFFSET);
}

void data_cmd_bitfield(struct data_call *call)
{
    struct field field = {.overflow = OVERFLOW_WRAP};
    size_t replies = 0, size = 0;
    struct data_key key;

    if (!check_fields(call, &replies, &size) || !data_call_lookup(call, 1, DATA_STRING, &key))
        return;
    if (size == 0)
        data_call_note_read(call, &key);
    /* As in Redis, the string grows even for a write that then fails with an overflow. */
    bool changed = size > key.head.size;
    if (changed)
        data_bytes_write(call->txn, &key, size, slice_of(NULL, 0));
    resp_array(call->reply, replies);
    for (uint32_t i = 2; i < call->argc && call->txn->error == 0;) {
        uint32_t at = i;

        if (!parse_field(call, &i, &field) || field.verb == FIELD_OVERFLOW)
            continue;
        /* The later operations mostly have the same form. */
        data_call_begin_elements(call, 2, i - at);
        if (data_call_has_element(call, at))
            changed |= run_field(call, &key, &field);
    }
    if (changed) {
        data_key_save(call->txn, &key);
        data_key_notify(call->txn, '$', "setbit", key.name);
    }
}

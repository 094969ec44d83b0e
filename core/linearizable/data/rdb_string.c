/* Strings in the format of Redis's DUMP. Runs in workers; pure. */
#include "core/linearizable/data/rdb_string.h"

#include "base/err.h"
#include "base/number.h"
#include "base/varint.h"
#include "core/limits.h"
#include "core/linearizable/data/data_bytes.h"
#include "core/linearizable/data/data_txn.h"

#define TYPE_BYTES 1
#define TYPE       0 /* RDB's number for strings */

#define EMBEDDED_BYTES                                                                             \
    44 /* Redis keeps a string up to this size in one allocation with its header */

const char *rdb_string_encoding(size_t size, struct slice value)
{
    int64_t n;

    if (number_parse_int64(value, &n))
        return "int";
    return size <= EMBEDDED_BYTES ? "embstr" : "raw";
}

/* --- checksum --- */

#define POLYNOMIAL 0x95ac9329ac4bc9b5ull /* 0xad93d23594c935a9, reflected */

/* A transaction, if there is one, pauses meanwhile. */
static uint64_t checksum(struct data_txn *txn, uint64_t crc, struct slice bytes)
{
    static uint64_t table[256];
    static bool ready;

    for (unsigned byte = 0; !ready && byte < 256; byte++) {
        uint64_t c = byte;

        for (int bit = 0; bit < 8; bit++)
            c = c & 1 ? c >> 1 ^ POLYNOMIAL : c >> 1;
        table[byte] = c;
    }
    ready = true;
    for (size_t i = 0; i < bytes.len; i++) {
        if (i % DATA_CHUNK == DATA_CHUNK - 1 && txn != NULL &&
            !data_txn_pause_after(txn, DATA_CHUNK))
            break;
        crc = table[(crc ^ bytes.data[i]) & 0xff] ^ crc >> 8;
    }
    return crc;
}

uint64_t rdb_crc64_extend(uint64_t crc, struct slice bytes)
{
    return checksum(NULL, crc, bytes);
}

/* --- writing --- */

int rdb_write_length(struct buf *out, uint64_t len)
{
    uint8_t head[9];
    size_t size = 1;

    if (len < 64) {
        head[0] = (uint8_t)len;
    } else if (len < 16384) {
        head[0] = (uint8_t)(0x40 | len >> 8);
        head[1] = (uint8_t)len;
        size = 2;
    } else {
        head[0] = len > UINT32_MAX ? 0x81 : 0x80;
        size = len > UINT32_MAX ? 9 : 5;
        for (size_t i = 1; i < size; i++)
            head[i] = (uint8_t)(len >> 8 * (size - 1 - i));
    }
    return buf_append(out, head, size);
}

int rdb_write_string(struct buf *out, struct slice value)
{
    int rc = rdb_write_length(out, value.len);

    return rc != 0 ? rc : buf_append(out, value.data, value.len);
}

size_t rdb_listpack_trailer(size_t size, bool as_redis_7, uint8_t out[RDB_LISTPACK_TRAILER_MAX])
{
    uint64_t widest = (uint64_t)size + (as_redis_7 && size > 127);
    size_t groups = 1;

    while (groups < RDB_LISTPACK_TRAILER_MAX && widest >> 7 * groups != 0)
        groups++;
    for (size_t i = 0; i < groups; i++)
        out[i] = (uint8_t)((size >> 7 * (groups - 1 - i) & 0x7f) | (i > 0 ? 0x80 : 0));
    return groups;
}

int rdb_write_footer(struct data_txn *txn, struct buf *out, uint8_t rdb_version)
{
    uint8_t version[2] = {rdb_version, 0}, sum[8];
    int rc = buf_append(out, version, sizeof version);

    if (rc != 0)
        return rc;
    uint64_t crc = checksum(txn, 0, buf_slice(out));
    for (int i = 0; i < 8; i++)
        sum[i] = (uint8_t)(crc >> 8 * i);
    return buf_append(out, sum, sizeof sum);
}

int rdb_string_write(struct data_txn *txn, const struct data_key *key, struct buf *out)
{
    size_t len = key->head.size;
    int rc = buf_append(out, &(uint8_t){TYPE}, TYPE_BYTES);

    rc = rc != 0 ? rc : rdb_write_length(out, len);
    uint8_t *to = rc == 0 && data_txn_hold(txn, len) ? buf_reserve(out, len + RDB_FOOTER) : NULL;

    if (to == NULL)
        return -ERR_NOMEM;
    data_bytes_read(txn, key, 0, len, to);
    buf_filled(out, len);
    return rdb_write_footer(txn, out, RDB_VERSION);
}

/* --- reading --- */

bool rdb_string_intact(struct data_txn *txn, struct slice p)
{
    if (p.len < RDB_FOOTER)
        return false;
    const uint8_t *footer = p.data + p.len - RDB_FOOTER;
    uint64_t version = load_le(footer, 2), sum = load_le(footer + 2, 8);

    return (version <= RDB_VERSION_NEWEST || version == RDB_VERSION_VALKEY) &&
           (sum == 0 || sum == checksum(txn, 0, slice_of(p.data, p.len - 8)));
}

/* A length, or with *special set the number of an encoding. */
static int read_length(struct slice *p, uint64_t *len, bool *special)
{
    static const uint8_t sizes[] = {1, 2, 5, 1};
    uint8_t kind = p->len > 0 ? p->data[0] >> 6 : 0;
    size_t size = p->len > 0 && p->data[0] == 0x81 ? 9 : sizes[kind];

    if (p->len < size || (kind == 2 && p->data[0] != 0x80 && p->data[0] != 0x81))
        return -ERR_FORMAT;
    *special = kind == 3;
    *len = p->data[0] & 0x3f;
    if (kind == 2)
        *len = 0;
    for (size_t i = 1; i < size; i++)
        *len = *len << 8 | p->data[i];
    *p = slice_of(p->data + size, p->len - size);
    return 0;
}

static int read_integer(struct slice *p, int bytes, struct buf *out)
{
    int64_t n;

    if (p->len < (size_t)bytes)
        return -ERR_FORMAT;
    uint64_t raw = load_le(p->data, bytes);
    n = bytes == 1 ? (int8_t)raw : bytes == 2 ? (int16_t)raw : (int32_t)raw;
    *p = slice_of(p->data + bytes, p->len - (size_t)bytes);
    return buf_printf(out, "%lld", (long long)n);
}

/* LZF: literal runs and references to what was written before. */
static int unpack(struct slice in, uint8_t *out, size_t size)
{
    size_t at = 0, i = 0;

    while (i < in.len) {
        size_t control = in.data[i++];

        if (control < 32) {
            size_t run = control + 1;
            if (run > in.len - i || run > size - at)
                return -ERR_FORMAT;
            memcpy(out + at, in.data + i, run);
            i += run;
            at += run;
            continue;
        }
        size_t len = control >> 5, back = (control & 31) << 8;
        if (len == 7) {
            if (i == in.len)
                return -ERR_FORMAT;
            len += in.data[i++];
        }
        if (i == in.len)
            return -ERR_FORMAT;
        back += in.data[i++] + (size_t)1;
        len += 2;
        if (back > at || len > size - at)
            return -ERR_FORMAT;
        for (; len > 0; len--, at++) /* the two may overlap */
            out[at] = out[at - back];
    }
    return at == size ? 0 : -ERR_FORMAT;
}

static int read_packed(struct slice *p, size_t most, struct buf *out)
{
    uint64_t packed, size;
    bool special;
    int rc = read_length(p, &packed, &special);

    if (rc == 0 && !special)
        rc = read_length(p, &size, &special);
    if (rc != 0 || special || packed > p->len)
        return -ERR_FORMAT;
    if (size > most)
        return -ERR_LIMIT;
    uint8_t *to = buf_reserve(out, size > 0 ? size : 1);
    if (to == NULL)
        return -ERR_NOMEM;
    rc = unpack(slice_of(p->data, packed), to, size);
    if (rc == 0)
        buf_filled(out, size);
    *p = slice_of(p->data + packed, p->len - packed);
    return rc;
}

int rdb_read_length(struct slice *p, uint64_t *len)
{
    bool special;
    int rc = read_length(p, len, &special);

    return rc == 0 && special ? -ERR_FORMAT : rc;
}

static int read_string(struct slice *p, size_t most, struct buf *out)
{
    uint64_t len;
    bool special;
    int rc = read_length(p, &len, &special);

    if (rc != 0)
        return rc;
    if (special && len <= 2)
        return read_integer(p, 1 << len, out);
    if (special && len == 3)
        return read_packed(p, most, out);
    if (special || len > p->len)
        return -ERR_FORMAT;
    if (len > most)
        return -ERR_LIMIT;
    rc = buf_append(out, p->data, len);
    *p = slice_of(p->data + len, p->len - len);
    return rc;
}

int rdb_read_part(const struct data_txn *txn, struct slice *p, struct buf *out)
{
    return read_string(p, txn->keyspace->packs ? LIMIT_STRING : LIMIT_VALUE, out);
}

int rdb_read_string(struct slice *p, struct buf *out)
{
    return read_string(p, LIMIT_VALUE, out);
}

int rdb_read_long_string(struct slice *p, struct buf *out)
{
    return read_string(p, LIMIT_STRING, out);
}

int rdb_string_read(struct slice payload, size_t most, struct buf *out)
{
    struct slice p = slice_of(payload.data, payload.len - RDB_FOOTER);

    if (p.len == 0)
        return -ERR_FORMAT;
    if (p.data[0] != TYPE)
        return -ERR_VERSION;
    p = slice_of(p.data + 1, p.len - 1);
    int rc = read_string(&p, most, out);
    return rc != 0 ? rc : p.len == 0 ? 0 : -ERR_FORMAT;
}

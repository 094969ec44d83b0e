/* Writes the RDB file of an export, in the plain encodings. See rdb_output.h. */
#include "tools/move/copy/rdb_output.h"

#include "base/err.h"
#include "base/varint.h"
#include "core/linearizable/data/rdb_string.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#define FLUSH_BYTES ((size_t)256 << 10)

/* An item in the spool file. Its member and its value follow. */
struct spooled_item {
    uint32_t member_len, value_len;
    uint64_t score_or_expiry;
};

const struct rdb_dialect *rdb_output_dialect(const char *name)
{
    static const struct rdb_dialect common = {"", "REDIS0010", 0, ANSWER_UNKNOWN};
    static const struct rdb_dialect dialects[] = {
        {"redis-7.0", "REDIS0010", 0, ANSWER_YES},
        {"redis-7.4", "REDIS0012", REDIS_EXPIRING_HASH, ANSWER_YES},
        {"redis-8.8", "REDIS0012", REDIS_EXPIRING_HASH, ANSWER_NO},
        {"valkey-9.1", "VALKEY080", VALKEY_EXPIRING_HASH, ANSWER_NO}};

    for (size_t i = 0; name != NULL && i < sizeof dialects / sizeof *dialects; i++) {
        if (strcmp(name, dialects[i].name) == 0)
            return &dialects[i];
    }
    return name == NULL ? &common : NULL;
}

static bool is_running(const struct rdb_output *o)
{
    return o->copy->stop[0] == 0;
}

/* Stops the copy with errno unless `ok`. */
static bool check(struct rdb_output *o, bool ok)
{
    if (!ok)
        copy_fail(o->copy, COPY_STOP, "cannot write %s: %s", o->path, strerror(errno));
    return ok;
}

static void write_to(struct rdb_output *o, FILE *file, struct slice bytes)
{
    if (bytes.len > 0 && is_running(o))
        check(o, fwrite(bytes.data, bytes.len, 1, file) == 1);
}

/* Encoding. */

static void put_number(struct copy *c, struct buf *to, uint64_t number)
{
    if (rdb_write_length(to, number) != 0)
        copy_fail(c, COPY_STOP, "%s", err_text(-ERR_NOMEM));
}

static void put_le64(struct copy *c, struct buf *to, uint64_t number)
{
    copy_append(c, to, &(uint64_t){htole64(number)}, sizeof number);
}

static void flush(struct rdb_output *o)
{
    o->checksum = rdb_crc64_extend(o->checksum, buf_slice(&o->unwritten));
    write_to(o, o->file, buf_slice(&o->unwritten));
    buf_clear(&o->unwritten);
}

static void put_byte(struct rdb_output *o, uint8_t byte)
{
    copy_append(o->copy, &o->unwritten, &byte, 1);
}

static void put_bytes(struct rdb_output *o, struct slice bytes)
{
    do {
        size_t len = min_u64(bytes.len, FLUSH_BYTES);

        copy_append(o->copy, &o->unwritten, bytes.data, len);
        if (len > 0)
            slice_skip(&bytes, len);
        if (buf_len(&o->unwritten) >= FLUSH_BYTES)
            flush(o);
    } while (bytes.len > 0);
}

static void put_string(struct rdb_output *o, struct slice text)
{
    put_number(o->copy, &o->unwritten, text.len);
    put_bytes(o, text);
}

/* Keys. */

static uint8_t encoding_of(const struct rdb_output *o, const struct key *key,
                           const struct rdb_staged *value)
{
    static const uint8_t plain[KEY_TYPES] = {
        [KEY_STRING] = 0, [KEY_LIST] = 1, [KEY_SET] = 2,
        [KEY_HASH] = 4,   [KEY_ZSET] = 5, [KEY_STREAM] = RDB_STREAM_7_0};

    return value->first_expiry_ms != 0 && o->dialect->expiring_hash != 0 ? o->dialect->expiring_hash
                                                                         : plain[key->type];
}

/* All that comes before the value's elements. */
static void put_head(struct rdb_output *o, const struct key *key, const struct rdb_staged *value)
{
    struct copy *c = o->copy;
    uint8_t encoding = encoding_of(o, key, value);

    if (value->first_expiry_ms != 0 && o->dialect->expiring_hash == 0) {
        c->without_field_ttls++;
        copy_list_key(c, "partly moved", key->name,
                      "its fields have lost their TTLs, which Redis 7.0 lacks; name a newer server "
                      "with --for");
    }
    if (key->expires_ms != 0) {
        put_byte(o, OP_EXPIRY_MS);
        put_le64(c, &o->unwritten, (uint64_t)key->expires_ms);
    }
    put_byte(o, encoding);
    put_string(o, key->name);
    if (encoding == REDIS_EXPIRING_HASH)
        put_le64(c, &o->unwritten, value->first_expiry_ms);
    put_number(c, &o->unwritten, value->count);
}

static bool is_gone(const struct key *key, const struct item *item)
{
    return key->type == KEY_HASH && item->expiry_ms == COPY_GONE_MS;
}

static void count_item(struct rdb_staged *value, const struct key *key, const struct item *item)
{
    value->count++;
    if (key->type == KEY_HASH && item->expiry_ms != 0 &&
        (value->first_expiry_ms == 0 || item->expiry_ms < value->first_expiry_ms))
        value->first_expiry_ms = item->expiry_ms;
}

static void put_item(struct rdb_output *o, const struct key *key, const struct rdb_staged *value,
                     const struct item *item)
{
    uint8_t encoding = encoding_of(o, key, value);
    uint64_t bits = item->expiry_ms; /* or those of the score */

    if (encoding == REDIS_EXPIRING_HASH)
        put_number(o->copy, &o->unwritten, bits != 0 ? bits - value->first_expiry_ms + 1 : 0);
    put_string(o, item->member);
    if (key->type == KEY_HASH)
        put_string(o, item->value);
    if (key->type == KEY_ZSET)
        put_le64(o->copy, &o->unwritten, bits);
    if (encoding == VALKEY_EXPIRING_HASH)
        put_le64(o->copy, &o->unwritten, bits != 0 ? bits : UINT64_MAX);
}

void rdb_output_function(struct rdb_output *o, struct slice code)
{
    put_byte(o, OP_FUNCTION);
    put_string(o, code);
}

void rdb_output_select(struct rdb_output *o, uint32_t database)
{
    put_byte(o, OP_SELECT);
    put_number(o->copy, &o->unwritten, database);
}

void rdb_output_string(struct rdb_output *o, const struct key *key, struct slice value)
{
    put_head(o, key, &(struct rdb_staged){.count = value.len});
    put_bytes(o, value);
}

void rdb_output_collection(struct rdb_output *o, const struct key *key, const struct item *items,
                           size_t count)
{
    struct rdb_staged value = {0};

    for (size_t i = 0; i < count; i++) {
        if (!is_gone(key, &items[i]))
            count_item(&value, key, &items[i]);
    }
    if (value.count > 0)
        put_head(o, key, &value);
    for (size_t i = 0; i < count; i++) {
        if (!is_gone(key, &items[i]))
            put_item(o, key, &value, &items[i]);
    }
}

/* Staging. */

void rdb_output_stage_reset(struct rdb_output *o)
{
    o->staged = (struct rdb_staged){0};
    check(o, fseek(o->spool, 0, SEEK_SET) == 0);
}

void rdb_output_stage_items(struct rdb_output *o, const struct key *key, const struct item *items,
                            size_t count)
{
    for (size_t i = 0; i < count; i++) {
        const struct item *item = &items[i];
        const struct spooled_item head = {(uint32_t)item->member.len,
                                          key->type == KEY_HASH ? (uint32_t)item->value.len : 0,
                                          item->expiry_ms};

        if (is_gone(key, item))
            continue;
        count_item(&o->staged, key, item);
        write_to(o, o->spool, slice_of(&head, sizeof head));
        write_to(o, o->spool, item->member);
        write_to(o, o->spool, slice_of(item->value.data, head.value_len));
    }
}

void rdb_output_stage_bytes(struct rdb_output *o, struct slice bytes, uint64_t count)
{
    o->staged.count += count;
    o->staged.bytes += bytes.len;
    write_to(o, o->spool, bytes);
}

/* The result is valid until the next call. NULL after a failure. */
static const uint8_t *read_spool(struct rdb_output *o, size_t len)
{
    uint8_t *bytes = buf_reserve(&o->scratch, len + 1);

    return is_running(o) && check(o, bytes != NULL && fread(bytes, 1, len, o->spool) == len) ? bytes
                                                                                             : NULL;
}

static void put_staged_items(struct rdb_output *o, const struct key *key)
{
    struct spooled_item head;

    for (uint64_t i = 0;
         i < o->staged.count && check(o, fread(&head, sizeof head, 1, o->spool) == 1); i++) {
        const uint8_t *bytes = read_spool(o, (size_t)head.member_len + head.value_len);

        if (bytes == NULL)
            return;
        const struct item item = {slice_of(bytes, head.member_len),
                                  slice_of(bytes + head.member_len, head.value_len),
                                  .expiry_ms = head.score_or_expiry};

        put_item(o, key, &o->staged, &item);
    }
}

static void put_staged_bytes(struct rdb_output *o)
{
    for (uint64_t at = 0; at < o->staged.bytes; at += FLUSH_BYTES) {
        size_t len = min_u64(o->staged.bytes - at, FLUSH_BYTES);
        const uint8_t *bytes = read_spool(o, len);

        if (bytes == NULL)
            return;
        put_bytes(o, slice_of(bytes, len));
    }
}

void rdb_output_staged(struct rdb_output *o, const struct key *key)
{
    bool has_items = copy_commands[key->type].add != NULL;

    if ((has_items && o->staged.count == 0) || !check(o, fseek(o->spool, 0, SEEK_SET) == 0))
        return;
    put_head(o, key, &o->staged);
    if (has_items)
        put_staged_items(o, key);
    else
        put_staged_bytes(o);
}

/* The file. */

static bool may_take_name(struct rdb_output *o)
{
    struct stat st;

    if (lstat(o->path, &st) != 0)
        check(o, errno == ENOENT);
    else if (!S_ISREG(st.st_mode))
        copy_fail(o->copy, COPY_STOP, "%s is not a regular file", o->path);
    else if (!o->copy->replace)
        copy_fail(o->copy, COPY_STOP, "%s exists; --replace overwrites it", o->path);
    return is_running(o);
}

static FILE *stream_of(struct rdb_output *o, int fd)
{
    FILE *file = fd >= 0 ? fdopen(fd, "w+") : NULL;

    if (!check(o, file != NULL) && fd >= 0)
        close(fd);
    return file;
}

bool rdb_output_open(struct rdb_output *o)
{
    const char *slash = strrchr(o->path, '/');
    char *temporary;

    o->directory = slash != NULL ? strndup(o->path, (size_t)(slash - o->path) + 1) : strdup(".");
    if (!check(o, o->directory != NULL) || !may_take_name(o) ||
        !check(o, asprintf(&temporary, "%s.partial-XXXXXX", o->path) >= 0))
        return false;
    o->temporary = temporary;
    o->spool = stream_of(o, rdb_open_spool(o->directory));
    o->file = stream_of(o, mkostemp(temporary, O_CLOEXEC));
    put_bytes(o, slice_str(o->dialect->header));
    return is_running(o);
}

static void publish(struct rdb_output *o)
{
    put_byte(o, OP_END);
    flush(o);
    put_le64(o->copy, &o->unwritten, o->checksum);
    flush(o);
    if (!check(o, fflush(o->file) == 0 && fsync(fileno(o->file)) == 0) || !may_take_name(o) ||
        !check(o, rename(o->temporary, o->path) == 0))
        return;
    int fd = open(o->directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    if (fd < 0 || fsync(fd) != 0)
        copy_doubt(o->copy, "%s may not survive a power cut: cannot sync its directory: %s",
                   o->path, strerror(errno));
    if (fd >= 0)
        close(fd);
}

void rdb_output_close(struct rdb_output *o)
{
    if (o->spool != NULL)
        fclose(o->spool);
    if (o->file != NULL) {
        if (is_running(o))
            publish(o);
        if (!is_running(o))
            unlink(o->temporary);
        fclose(o->file);
    }
    free(o->directory);
    free(o->temporary);
    buf_free(&o->unwritten);
    buf_free(&o->scratch);
}

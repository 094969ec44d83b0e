/* Parses the manifest and the commands of an append-only file. It trusts no length. */
#include "tools/move/format/aof.h"

#include "base/err.h"
#include "base/number.h"
#include "tools/move/format/psync.h"

#include <inttypes.h>

#define READ_BYTES ((uint64_t)256 << 10)
#define NAME_BYTES 64 /* of a command in a message */

/* Every file starts in database 0. */
#define SELECT_0 "*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n"

/* The manifest. */

static bool take_line(struct slice *rest, struct slice *line)
{
    const uint8_t *end = rest->len > 0 ? memchr(rest->data, '\n', rest->len) : NULL;

    return end != NULL && slice_take(rest, (size_t)(end - rest->data), line) &&
           slice_take(rest, 1, &(struct slice){0});
}

static uint8_t take_quoted_byte(struct slice *line)
{
    struct slice taken = slice_str("\\");
    uint8_t byte = 0;

    slice_take(line, 1, &taken);
    if (taken.data[0] != '\\' || !slice_take(line, 1, &taken) || taken.data[0] != 'x')
        return taken.data[0];
    return slice_take(line, 2, &taken) && number_parse_hex(taken, &byte, 1) ? byte : 0;
}

/* Redis quotes a name that has spaces or special characters. */
static bool take_word(struct slice *line, char word[NAME_MAX + 1])
{
    bool is_quoted = slice_has_prefix(*line, slice_str("\""));
    size_t len = 0;

    slice_skip(line, is_quoted);
    while (line->len > 0 && line->data[0] != (is_quoted ? '"' : ' ') && len < NAME_MAX) {
        word[len++] = (char)(is_quoted ? take_quoted_byte(line) : line->data[0]);
        slice_skip(line, !is_quoted);
    }
    word[len] = 0;
    if (is_quoted && !slice_take(line, 1, &(struct slice){0}))
        return false;
    while (slice_has_prefix(*line, slice_str(" ")))
        slice_skip(line, 1);
    return len > 0 && len < NAME_MAX && strlen(word) == len;
}

int aof_take_part(struct slice *rest, struct aof_part *part)
{
    char name[NAME_MAX + 1], value[NAME_MAX + 1];
    struct slice line;

    do {
        if (!take_line(rest, &line))
            return rest->len == 0 ? -ERR_NOTFOUND : -ERR_FORMAT;
    } while (slice_has_prefix(line, slice_str("#")));
    line.len -= line.len > 0 && line.data[line.len - 1] == '\r';
    *part = (struct aof_part){0};
    while (line.len > 0) {
        if (!take_word(&line, name) || !take_word(&line, value) ||
            (strcmp(name, "seq") == 0 && !number_parse_int64(slice_str(value), &part->number)))
            return -ERR_FORMAT;
        if (strcmp(name, "file") == 0)
            memcpy(part->name, value, strlen(value) + 1);
        else if (strcmp(name, "type") == 0)
            part->type = value[0];
    }
    return part->name[0] != 0 && strchr(part->name, '/') == NULL && part->number > 0 &&
                   (part->type == 'b' || part->type == 'i' || part->type == 'h')
               ? 0
               : -ERR_FORMAT;
}

/* The commands. */

struct reader {
    struct aof *aof;
    struct rdb_file *file;
    struct buf words, out;
    uint32_t database;
    bool is_in_transaction;
};

static bool is_imported(const struct aof *a, uint32_t database)
{
    return database != PSYNC_NO_DATABASE && (a->all_databases || database == a->database);
}

static void check_command(struct reader *r, uint64_t at)
{
    struct psync_command command = {.words = (struct slice *)buf_head(&r->words),
                                    .count = (uint32_t)(buf_len(&r->words) / sizeof(struct slice))};
    struct slice name = command.words[0];
    enum psync_action action = psync_classify(&command, r->database, r->aof->match);

    r->is_in_transaction ^= slice_is_word(name, r->is_in_transaction ? "exec" : "multi");
    if (action == PSYNC_SELECT)
        r->database = command.databases[0];
    else if (action != PSYNC_IGNORE)
        r->aof->writes++;
    if (action == PSYNC_REFUSED &&
        (is_imported(r->aof, command.databases[0]) || is_imported(r->aof, command.databases[1])))
        rdb_input_fail(r->file, "cannot replay %.*s at offset %" PRIu64 ": %s; " AOF_ALTERNATIVE,
                       (int)min_u64(name.len, NAME_BYTES), (const char *)name.data, at,
                       command.why);
}

static void keep(struct reader *r, struct slice bytes)
{
    if (buf_append(&r->out, bytes.data, bytes.len) != 0)
        rdb_input_fail(r->file, "%s", err_text(-ERR_NOMEM));
}

/* Returns the length of the whole commands and annotations at the start of `window`, which is at offset `at`. */
static size_t read_window(struct reader *r, struct slice window, uint64_t at)
{
    struct slice rest = window, annotation;
    int rc = 0;

    while (rc == 0 && !r->file->failed) {
        struct slice before = rest;

        if (slice_has_prefix(rest, slice_str("#"))) {
            rc = take_line(&rest, &annotation) ? 0 : -ERR_AGAIN;
        } else if ((rc = psync_take_command(&rest, &r->words)) == 0) {
            check_command(r, at + window.len - before.len);
            keep(r, slice_of(before.data, before.len - rest.len));
        }
    }
    if (rc == -ERR_NOMEM)
        rdb_input_fail(r->file, "%s", err_text(rc));
    else if (rc == -ERR_FORMAT)
        rdb_input_damaged(r->file, at + window.len - rest.len, "a command is malformed");
    return window.len - rest.len;
}

bool aof_add_commands(struct aof *a, struct rdb_file *file, uint64_t start)
{
    struct reader r = {.aof = a, .file = file};
    uint64_t at = start, want = READ_BYTES;
    bool has_seen_end = start == file->size;

    keep(&r, slice_str(SELECT_0));
    while (!has_seen_end && !file->failed) {
        uint64_t end = min_u64(at + want, file->size);
        size_t taken = read_window(&r, rdb_input_range(file, at, end), at);

        at += taken;
        has_seen_end = end == file->size;
        if (taken == 0 && want >= LIMIT_GROUP_LARGE)
            rdb_input_damaged(file, at, "a command has over 1 GiB");
        want = taken == 0 ? 2 * want : READ_BYTES;
        if (!file->failed && rdb_open_append(file, a->spool_directory, &a->fd, buf_slice(&r.out)))
            a->size += buf_len(&r.out);
        buf_clear(&r.out);
    }
    if (at < file->size || r.is_in_transaction)
        rdb_input_fail(file,
                       "truncated at offset %" PRIu64 ", within a %s; after a crash of Redis, "
                       "redis-check-aof --fix removes that",
                       at, r.is_in_transaction ? "transaction" : "command");
    buf_free(&r.words);
    buf_free(&r.out);
    return !file->failed;
}

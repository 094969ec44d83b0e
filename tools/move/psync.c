/* Parses and classifies what a Redis or Valkey sends to its replica. Pure. */
#include "tools/move/psync.h"

#include "base/err.h"
#include "base/glob.h"
#include "base/number.h"
#include "core/command/command_keys.h"
#include "ipc/resp_split.h"

#define LINE_BYTES   4096
#define HEADER_BYTES 32 /* of an array or a string */

static bool take_prefix(struct slice *text, const char *prefix)
{
    return slice_has_prefix(*text, slice_str(prefix)) &&
           slice_take(text, strlen(prefix), &(struct slice){0});
}

static bool parse_count(struct slice text, uint64_t most, uint64_t *count)
{
    int64_t number = -1;

    *count = number_parse_int64(text, &number) ? (uint64_t)number : UINT64_MAX;
    return *count <= most;
}

static bool take_id(struct slice *text, struct slice *id)
{
    return take_prefix(text, " ") && slice_take(text, POSITION_ID_BYTES, id) &&
           memchr(id->data, 0, id->len) == NULL;
}

static bool parse_line(struct slice text, struct psync_line *line)
{
    *line = (struct psync_line){.text = slice_str("")};
    if (take_prefix(&text, "-")) {
        *line = (struct psync_line){.kind = PSYNC_ERROR, .text = text};
        return true;
    }
    if (take_prefix(&text, "+CONTINUE")) {
        line->kind = PSYNC_CONTINUE;
        return text.len == 0 || (take_id(&text, &line->text) && text.len == 0);
    }
    if (take_prefix(&text, "+FULLRESYNC")) {
        line->kind = PSYNC_FULL;
        return take_id(&text, &line->text) && take_prefix(&text, " ") &&
               parse_count(text, INT64_MAX / 2, &line->number);
    }
    if (take_prefix(&text, "$EOF:")) {
        *line = (struct psync_line){.kind = PSYNC_MARKED, .text = text};
        return text.len == PSYNC_MARK_BYTES;
    }
    line->kind = PSYNC_SIZED;
    return take_prefix(&text, "$") && parse_count(text, INT64_MAX / 2, &line->number);
}

int psync_take_line(struct slice *rest, struct psync_line *line)
{
    while (take_prefix(rest, "\n"))
        continue;
    const uint8_t *end = rest->len > 0 ? memmem(rest->data, rest->len, "\r\n", 2) : NULL;

    if (end == NULL)
        return rest->len < LINE_BYTES ? -ERR_AGAIN : -ERR_FORMAT;
    struct slice text = slice_of(rest->data, (size_t)(end - rest->data));

    slice_skip(rest, text.len + 2);
    return parse_line(text, line) ? 0 : -ERR_FORMAT;
}

/* Histories. */

struct slice psync_info_field(struct slice info, const char *name)
{
    const uint8_t *at = info.len > 0 ? memmem(info.data, info.len, name, strlen(name)) : NULL;

    if (at == NULL)
        return slice_str("");
    slice_skip(&info, (size_t)(at - info.data) + strlen(name));
    at = memchr(info.data, '\r', info.len);
    return slice_of(info.data, at != NULL ? (size_t)(at - info.data) : info.len);
}

struct psync_history psync_parse_history(struct slice info)
{
    struct slice run = psync_info_field(info, "\nrun_id:");
    struct slice previous = psync_info_field(info, "\nmaster_replid2:");
    struct psync_history history = {.is_primary =
                                        slice_is_word(psync_info_field(info, "\nrole:"), "master")};

    memcpy(history.run_id, run.data, min_u64(run.len, POSITION_ID_BYTES));
    if (number_parse_int64(psync_info_field(info, "\nsecond_repl_offset:"), &history.branch_offset))
        memcpy(history.previous_id, previous.data, min_u64(previous.len, POSITION_ID_BYTES));
    return history;
}

bool psync_snapshot_covers(const struct psync_line *full, const struct psync_history *now,
                           const struct source_position *received,
                           const struct psync_history *sender)
{
    if (full->number < received->offset)
        return false;
    if (slice_equal(full->text, slice_str(received->id)))
        return true;
    if (strcmp(now->previous_id, received->id) == 0)
        return now->branch_offset > (int64_t)received->offset;
    /* A primary that has had no replica for repl-backlog-ttl takes a new ID, but keeps its data. */
    return sender->is_primary && now->is_primary && now->branch_offset < 0 && now->run_id[0] != 0 &&
           strcmp(now->run_id, sender->run_id) == 0;
}

/* The stream. */

static int take_header(struct slice *rest, uint8_t type, uint64_t *number)
{
    struct resp_line line;

    if (rest->len == 0 || rest->data[0] != type)
        return rest->len == 0 ? -ERR_AGAIN : -ERR_FORMAT;
    int rc = resp_split_line(rest, &line);

    if (rc != 0)
        return rest->len < HEADER_BYTES ? rc : -ERR_FORMAT;
    *number = (uint64_t)line.number;
    return line.number >= 0 && line.number <= INT32_MAX ? 0 : -ERR_FORMAT;
}

int psync_take_command(struct slice *rest, struct buf *words)
{
    struct slice after = *rest, word;
    uint64_t count = 0, len = 0;
    int rc = take_header(&after, '*', &count);

    buf_clear(words);
    if (rc == 0 && count == 0)
        return -ERR_FORMAT;
    for (; rc == 0 && count > 0 && (rc = take_header(&after, '$', &len)) == 0; count--) {
        if (!slice_take(&after, len, &word) || after.len < 2)
            return -ERR_AGAIN;
        rc = take_prefix(&after, "\r\n") ? buf_append(words, &word, sizeof word) : -ERR_FORMAT;
    }
    if (rc == 0)
        *rest = after;
    return rc;
}

int psync_take_transaction(struct slice *rest, struct buf *words, struct slice *transaction)
{
    struct slice after = *rest;
    bool open = false;

    do {
        int rc = psync_take_command(&after, words);

        if (rc != 0)
            return rc;
        open ^= slice_is_word(*(const struct slice *)buf_head(words), open ? "exec" : "multi");
    } while (open);
    *transaction = slice_of(rest->data, rest->len - after.len);
    *rest = after;
    return 0;
}

/* Commands. */

static bool is(const struct psync_command *c, uint32_t i, const char *word)
{
    return i < c->count && slice_is_word(c->words[i], word);
}

static void remove_words(struct psync_command *c, uint32_t first, uint32_t count)
{
    count = (uint32_t)min_u64(count, c->count - first);
    c->count -= count;
    memmove(c->words + first, c->words + first + count, (c->count - first) * sizeof *c->words);
}

static enum psync_action refuse(struct psync_command *c, const char *why)
{
    c->why = why;
    return PSYNC_REFUSED;
}

static uint32_t database_at(const struct psync_command *c, uint32_t i)
{
    uint64_t number;

    return i < c->count && parse_count(c->words[i], INT32_MAX, &number) ? (uint32_t)number
                                                                        : PSYNC_NO_DATABASE;
}

/* The primary makes an approximate trim exact, but leaves its LIMIT. It has also decided already that an entry is no duplicate. */
static void remove_stream_options(struct psync_command *c)
{
    for (uint32_t i = 2; i < c->count;) {
        if (is(c, i, "nomkstream"))
            i++;
        else if (is(c, i, "maxlen") || is(c, i, "minid"))
            i += is(c, i + 1, "=") || is(c, i + 1, "~") ? 3 : 2;
        else if (is(c, i, "keepref"))
            remove_words(c, i, 1);
        else if (is(c, i, "limit") || is(c, i, "idmpauto"))
            remove_words(c, i, 2);
        else if (is(c, i, "idmp"))
            remove_words(c, i, 3);
        else
            return;
    }
}

/* Does the command use two databases? The target may have another number for one, so COPY loses its option. */
static bool crosses_databases(struct psync_command *c)
{
    if (is(c, 0, "swapdb"))
        c->databases[0] = database_at(c, 1);
    if (is(c, 0, "swapdb") || is(c, 0, "move"))
        c->databases[1] = database_at(c, 2);
    for (uint32_t i = 3; is(c, 0, "copy") && i < c->count;) {
        if (!is(c, i, "db")) {
            i++;
            continue;
        }
        c->databases[1] = database_at(c, i + 1);
        remove_words(c, i, 2);
    }
    return c->databases[1] != PSYNC_NO_DATABASE && c->databases[1] != c->databases[0];
}

/* For a command that treats each key, with `step` words, by itself. */
static enum psync_action keep_matching(struct psync_command *c, uint32_t step, struct slice match)
{
    uint32_t kept = 1;

    for (uint32_t i = 1; i + step <= c->count; i += step) {
        if (glob_match(match, c->words[i], false)) {
            memmove(c->words + kept, c->words + i, step * sizeof *c->words);
            kept += step;
        }
    }
    c->count = kept;
    return kept > 1 ? PSYNC_WRITE : PSYNC_IGNORE;
}

static enum psync_action filter(struct psync_command *c, struct slice match)
{
    bool inside = false, outside = command_keys_pattern(c->line, c->count, c->words) != 0;

    if (is(c, 0, "del") || is(c, 0, "unlink"))
        return keep_matching(c, 1, match);
    if (is(c, 0, "mset") || is(c, 0, "msetnx"))
        return keep_matching(c, 2, match);
    for (uint32_t key = 0; (key = command_keys_next(c->line, c->count, c->words, key)) != 0;)
        *(glob_match(match, c->words[key], false) ? &inside : &outside) = true;
    if (inside && outside)
        return refuse(c, "only some of its keys match the pattern of --match");
    return inside ? PSYNC_WRITE : PSYNC_IGNORE;
}

static enum psync_action classify_other(struct psync_command *c)
{
    static const char *const ignored[] = {"multi",   "exec",     "ping",  "replconf",
                                          "publish", "spublish", "script"};

    for (size_t i = 0; i < sizeof ignored / sizeof *ignored; i++) {
        if (is(c, 0, ignored[i]))
            return PSYNC_IGNORE;
    }
    if (is(c, 0, "select") && database_at(c, 1) != PSYNC_NO_DATABASE) {
        c->databases[0] = database_at(c, 1);
        return PSYNC_SELECT;
    }
    if (is(c, 0, "flushdb") || is(c, 0, "flushall"))
        return is(c, 0, "flushdb") ? PSYNC_FLUSHDB : PSYNC_FLUSHALL;
    if (is(c, 0, "function") && c->count > 1)
        return PSYNC_FUNCTION;
    if (is(c, 0, "eval") || is(c, 0, "evalsha"))
        return refuse(c, "the source sends scripts instead of their effects; it needs "
                         "lua-replicate-commands yes");
    if (is(c, 0, "restore-asking") || is(c, 0, "cluster") || is(c, 0, "trimslots"))
        return refuse(c, "slots of the Redis Cluster are moving");
    return refuse(c, "Clockwise has no such command");
}

enum psync_action psync_classify(struct psync_command *c, uint32_t database, const char *match)
{
    c->databases[0] = database;
    c->databases[1] = PSYNC_NO_DATABASE;
    if (crosses_databases(c))
        return refuse(c, "Clockwise replicates each database separately");
    c->line = command_keys_line(c->count, c->words);
    /* A source must not reach scripts, locks or the commands that have no keys. */
    if (c->line < 0 ||
        (command_keys_flags(c->line) & (CMD_DATA | CMD_SCRIPT | CMD_COORDINATION)) != CMD_DATA ||
        command_keys_next(c->line, c->count, c->words, 0) == 0)
        return classify_other(c);
    if (is(c, 0, "xadd") || is(c, 0, "xtrim"))
        remove_stream_options(c);
    return match != NULL ? filter(c, slice_str(match)) : PSYNC_WRITE;
}

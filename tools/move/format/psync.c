/* Parses and classifies what a Redis or Valkey sends to its replica. Pure. */
#include "tools/move/format/psync.h"

#include "base/err.h"
#include "base/glob.h"
#include "base/number.h"
#include "base/text.h"
#include "core/command/command_keys.h"
#include "ipc/resp_split.h"

#define LINE_BYTES   4096
#define HEADER_BYTES 32 /* of an array or a string */
#define MOST_OPTIONS 4  /* words after a list of fields or IDs */

static bool parse_count(struct slice text, uint64_t most, uint64_t *count)
{
    int64_t number = -1;

    *count = number_parse_int64(text, &number) ? (uint64_t)number : UINT64_MAX;
    return *count <= most;
}

static bool take_id(struct slice *text, struct slice *id)
{
    return text_take_prefix(text, " ") && slice_take(text, POSITION_ID_BYTES, id) &&
           memchr(id->data, 0, id->len) == NULL;
}

static bool parse_line(struct slice text, struct psync_line *line)
{
    *line = (struct psync_line){.text = slice_str("")};
    if (text_take_prefix(&text, "-")) {
        *line = (struct psync_line){.kind = PSYNC_ERROR, .text = text};
        return true;
    }
    if (text_take_prefix(&text, "+CONTINUE")) {
        line->kind = PSYNC_CONTINUE;
        return text.len == 0 || (take_id(&text, &line->text) && text.len == 0);
    }
    if (text_take_prefix(&text, "+FULLRESYNC")) {
        line->kind = PSYNC_FULL;
        return take_id(&text, &line->text) && text_take_prefix(&text, " ") &&
               parse_count(text, INT64_MAX / 2, &line->number);
    }
    if (text_take_prefix(&text, "$EOF:")) {
        *line = (struct psync_line){.kind = PSYNC_MARKED, .text = text};
        return text.len == PSYNC_MARK_BYTES;
    }
    line->kind = PSYNC_SIZED;
    return text_take_prefix(&text, "$") && parse_count(text, INT64_MAX / 2, &line->number);
}

int psync_take_line(struct slice *rest, struct psync_line *line)
{
    while (text_take_prefix(rest, "\n"))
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
    return text_take_until(&info, '\r');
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
        rc = text_take_prefix(&after, "\r\n") ? buf_append(words, &word, sizeof word) : -ERR_FORMAT;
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

/* The primary makes an approximate trim exact, but leaves its LIMIT. It gives each entry an ID, except one that IDMP has
 * discarded as a duplicate. */
static enum psync_action remove_stream_options(struct psync_command *c)
{
    uint32_t i = 2;

    while (i < c->count) {
        if (is(c, i, "delref") || is(c, i, "acked"))
            return refuse(c, "Clockwise has neither DELREF nor ACKED");
        if (is(c, i, "nomkstream")) {
            i++;
        } else if (is(c, i, "maxlen") || is(c, i, "minid")) {
            i += is(c, i + 1, "=") || is(c, i + 1, "~") ? 3 : 2;
        } else if (is(c, i, "limit")) {
            remove_words(c, i, 2);
        } else if (is(c, i, "keepref")) {
            c->lacked = "KEEPREF of XADD or XTRIM";
            remove_words(c, i, 1);
        } else if (is(c, i, "idmp") || is(c, i, "idmpauto")) {
            c->lacked = "IDMP of XADD";
            remove_words(c, i, is(c, i, "idmp") ? 3 : 2);
        } else {
            break;
        }
    }
    return is(c, i, "*") ? PSYNC_IGNORE : PSYNC_WRITE;
}

/* The primary sends a SET only if its comparison has held. */
static void remove_comparisons(struct psync_command *c)
{
    for (uint32_t i = 3; i < c->count;) {
        bool has_digest = is(c, i, "ifdeq") || is(c, i, "ifdne");

        if (has_digest)
            c->lacked = "IFDEQ or IFDNE of SET";
        if (has_digest || is(c, i, "ifeq") || is(c, i, "ifne"))
            remove_words(c, i, 2);
        else
            i++;
    }
}

/* The index after a list whose length is word `i`, and whose items have `step` words. 0 if it is malformed. */
static uint32_t list_end(const struct psync_command *c, uint32_t i, uint32_t step)
{
    uint64_t items;

    if (i >= c->count || !parse_count(c->words[i], (c->count - i - 1) / step, &items))
        return 0;
    return i + 1 + (uint32_t)items * step;
}

/* Redis 8 also takes options after the list that `keyword` starts. Returns the keyword's index afterwards, or 0. */
static uint32_t move_list_last(struct psync_command *c, uint32_t first, const char *keyword,
                               uint32_t step)
{
    struct slice options[MOST_OPTIONS];

    while (first < c->count && !is(c, first, keyword))
        first++;
    uint32_t end = list_end(c, first + 1, step), count = c->count - end;

    if (end == 0 || count > MOST_OPTIONS)
        return 0;
    memcpy(options, c->words + end, count * sizeof *options);
    memmove(c->words + first + count, c->words + first, (end - first) * sizeof *options);
    memcpy(c->words + first, options, count * sizeof *options);
    return first + count;
}

static enum psync_action rewrite_options(struct psync_command *c)
{
    if (is(c, 0, "set")) {
        remove_comparisons(c);
    } else if (is(c, 0, "xadd") || is(c, 0, "xtrim")) {
        return remove_stream_options(c);
    } else if (is(c, 0, "hsetex") || is(c, 0, "hpexpireat")) {
        const uint8_t *last = c->words[c->count - 1].data;

        move_list_last(c, 2, "fields", is(c, 0, "hsetex") ? 2 : 1);
        if (last != c->words[c->count - 1].data)
            c->lacked = "an option after FIELDS";
    }
    return PSYNC_WRITE;
}

/* Leaves only the option for the TTL after the keys. The primary sends the command only if NX or XX has held. */
static enum psync_action classify_msetex(struct psync_command *c)
{
    uint32_t end = list_end(c, 1, 2);

    for (uint32_t i = c->count - 1; end != 0 && i >= end; i--) {
        if (is(c, i, "nx") || is(c, i, "xx"))
            remove_words(c, i, 1);
    }
    c->lacked = "MSETEX";
    return end != 0 && c->count - end <= 2 ? PSYNC_STEPS : refuse(c, "its options are unknown");
}

/* Leaves the words of XDEL, or for XACKDEL those of XACK. XACKDEL deletes only the entries that were pending, and the primary
 * sends it if any was. So its effect is known only for one ID. */
static enum psync_action classify_stream_deletion(struct psync_command *c)
{
    bool acknowledges = is(c, 0, "xackdel");
    uint32_t first = 2 + acknowledges, list = move_list_last(c, first, "ids", 1);

    if (list != first + is(c, first, "keepref"))
        return refuse(c, "Clockwise has neither DELREF nor ACKED");
    remove_words(c, first, list + 2 - first);
    if (acknowledges && c->count != first + 1)
        return refuse(c,
                      "Clockwise has no such command, and the tool translates it only for one ID");
    c->lacked = acknowledges ? "XACKDEL" : "XDELEX";
    return PSYNC_STEPS;
}

uint32_t psync_step(const struct psync_command *c, uint32_t index,
                    struct slice words[PSYNC_STEP_WORDS])
{
    if (is(c, 0, "msetex")) {
        uint32_t end = list_end(c, 1, 2), key = 2 + 2 * index;

        if (key >= end)
            return 0;
        ASSERT(3 + c->count - end <= PSYNC_STEP_WORDS);
        words[0] = slice_str("SET");
        memcpy(words + 1, c->words + key, 2 * sizeof *words);
        memcpy(words + 3, c->words + end, (c->count - end) * sizeof *words);
        return 3 + c->count - end;
    }
    if (is(c, 0, "xackdel") && index == 0) {
        words[0] = slice_str("XACK");
        memcpy(words + 1, c->words + 1, 3 * sizeof *words);
        return 4;
    }
    if (2 + index >= c->count)
        return 0;
    words[0] = slice_str("XDEL");
    words[1] = c->words[1];
    words[2] = c->words[2 + index];
    return 3;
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

static bool is_outside(const struct psync_command *c, uint32_t i, const char *match)
{
    return match != NULL && i < c->count && !glob_match(slice_str(match), c->words[i], false);
}

/* The key of a command that only reads its other keys, or 0. `last` is its last key. */
static uint32_t destination_of(const struct psync_command *c, uint32_t last)
{
    static const char *const first[] = {"sunionstore", "sinterstore",    "sdiffstore",
                                        "zunionstore", "zinterstore",    "zdiffstore",
                                        "zrangestore", "geosearchstore", "pfmerge"};

    for (size_t i = 0; i < sizeof first / sizeof *first; i++) {
        if (is(c, 0, first[i]))
            return 1;
    }
    if (is(c, 0, "bitop") || is(c, 0, "copy"))
        return 2;
    return is(c, 0, "sort") || is(c, 0, "georadius") || is(c, 0, "georadiusbymember") ? last : 0;
}

/* Leaves the new name, one key, and perhaps one argument. */
static enum psync_action rewrite(struct psync_command *c, const char *name, uint32_t key,
                                 uint32_t argument)
{
    c->words[0] = slice_str(name);
    c->words[1] = c->words[key];
    c->words[2] = c->words[argument];
    c->count = argument != 0 ? 3 : 2;
    c->line = command_keys_line(c->count, c->words);
    return PSYNC_WRITE;
}

/* Keeps the effect on the keys that match. The primary sends these commands only if they have moved something. */
static enum psync_action filter_mixed(struct psync_command *c, uint32_t last, const char *match)
{
    uint32_t destination = destination_of(c, last);
    bool leaves = c->count >= 3 && is_outside(c, 2, match);

    if (destination != 0 && is_outside(c, destination, match))
        return PSYNC_IGNORE;
    if (is(c, 0, "smove") && c->count == 4)
        return leaves ? rewrite(c, "SREM", 1, 3) : rewrite(c, "SADD", 2, 3);
    if (leaves && (is(c, 0, "rename") || is(c, 0, "renamenx")))
        return rewrite(c, "DEL", 1, 0);
    if (leaves && (is(c, 0, "rpoplpush") || is(c, 0, "lmove")))
        return rewrite(c, is(c, 3, "left") ? "LPOP" : "RPOP", 1, 0);
    return refuse(c, "it takes data from a key that does not match the pattern of --match");
}

/* A command of a module, or of a newer server. */
static enum psync_action filter_unknown(struct psync_command *c, const char *match)
{
    for (uint32_t i = 1; match != NULL && i < c->count; i++)
        c->has_unknown_keys |= !is_outside(c, i, match);
    return match != NULL && c->count > 1 && !c->has_unknown_keys
               ? PSYNC_IGNORE
               : refuse(c, "Clockwise has no such command");
}

static enum psync_action filter(struct psync_command *c, const char *pattern)
{
    struct slice match = slice_str(pattern);
    uint32_t last = 0;
    bool inside = false, outside = command_keys_pattern(c->line, c->count, c->words) != 0;

    if (is(c, 0, "del") || is(c, 0, "unlink"))
        return keep_matching(c, 1, match);
    if (is(c, 0, "mset") || is(c, 0, "msetnx"))
        return keep_matching(c, 2, match);
    for (uint32_t key = 0; (key = command_keys_next(c->line, c->count, c->words, key)) != 0;
         last = key)
        *(glob_match(match, c->words[key], false) ? &inside : &outside) = true;
    if (inside && outside)
        return filter_mixed(c, last, pattern);
    return inside ? PSYNC_WRITE : PSYNC_IGNORE;
}

static enum psync_action classify_other(struct psync_command *c, const char *match)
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
    if (is(c, 0, "msetex"))
        return classify_msetex(c);
    if (is(c, 0, "xdelex") || is(c, 0, "xackdel"))
        return is_outside(c, 1, match) ? PSYNC_IGNORE : classify_stream_deletion(c);
    /* These change only the state of IDMP, which a snapshot drops too. */
    if (is(c, 0, "xcfgset") || is(c, 0, "xidmprecord")) {
        c->lacked = "XCFGSET or XIDMPRECORD";
        return PSYNC_IGNORE;
    }
    if (is(c, 0, "eval") || is(c, 0, "evalsha"))
        return refuse(c, "the source sends scripts instead of their effects; it needs "
                         "lua-replicate-commands yes");
    if (is(c, 0, "restore-asking") || is(c, 0, "cluster") || is(c, 0, "trimslots"))
        return refuse(c, "slots of the Redis Cluster are moving");
    return filter_unknown(c, c->line < 0 && !is(c, 0, "swapdb") ? match : NULL);
}

enum psync_action psync_classify(struct psync_command *c, uint32_t database, const char *match)
{
    c->has_unknown_keys = false;
    c->databases[0] = database;
    c->databases[1] = PSYNC_NO_DATABASE;
    if (crosses_databases(c))
        return !is(c, 0, "swapdb") && is_outside(c, is(c, 0, "copy") ? 2 : 1, match)
                   ? PSYNC_IGNORE
                   : refuse(c, "Clockwise replicates each database separately");
    c->line = command_keys_line(c->count, c->words);
    /* A source must not reach scripts, locks or the commands that have no keys. */
    if (c->line < 0 ||
        (command_keys_flags(c->line) & (CMD_DATA | CMD_SCRIPT | CMD_COORDINATION)) != CMD_DATA ||
        command_keys_next(c->line, c->count, c->words, 0) == 0)
        return classify_other(c, match);
    enum psync_action action = match != NULL ? filter(c, match) : PSYNC_WRITE;

    return action == PSYNC_WRITE ? rewrite_options(c) : action;
}

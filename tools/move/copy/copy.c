/* Classifies the replies of both servers, and reports what became of each key. */
#include "tools/move/copy/copy.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/glob.h"
#include "base/log.h"
#include "base/number.h"
#include "core/limits.h"
#include "core/linearizable/data/data_call.h"

#include <inttypes.h>
#include <stdckdint.h>
#include <stdio.h>
#include <unistd.h>

#define SCAN_COUNT    1000
#define RETRY_STEP_US 250000u
#define NAME_BYTES    200 /* of a longer name, the report has only the start and the end */
#define NAME_PART     64
#define SKEW_MS       1000 /* clocks that differ by less count as equal */

volatile sig_atomic_t copy_interrupted;

const struct key_commands copy_commands[KEY_TYPES] = {
    [KEY_STRING] = {"string", "STRLEN", NULL, NULL, 1, true, {"GET"}},
    [KEY_LIST] = {"list", "LLEN", NULL, "RPUSH", 1, false, {"LRANGE", "0", "-1"}},
    [KEY_SET] = {"set", "SCARD", "SSCAN", "SADD", 1, true, {"SMEMBERS"}},
    [KEY_HASH] = {"hash", "HLEN", "HSCAN", "HSET", 2, true, {"HGETALL"}},
    [KEY_ZSET] = {"zset", "ZCARD", "ZSCAN", "ZADD", 2, true, {"ZRANGE", "0", "-1", "WITHSCORES"}},
    [KEY_STREAM] = {"stream", "XLEN", NULL, NULL, 1, false, {NULL}}};

enum copy_result copy_fail(struct copy *c, enum copy_result result, const char *format, ...)
{
    if (result == COPY_STOP && c->stop[0] != 0)
        return result;
    c->why_closed = false;
    if (result == COPY_STOP)
        FORMAT_ARGUMENTS(c->stop, sizeof c->stop, format);
    else
        FORMAT_ARGUMENTS(c->why, sizeof c->why, format);
    return result;
}

void copy_doubt(struct copy *c, const char *format, ...)
{
    if (c->doubt[0] == 0 && c->stop[0] == 0)
        FORMAT_ARGUMENTS(c->doubt, sizeof c->doubt, format);
}

void copy_note(struct copy *c, const char *format, ...)
{
    char text[sizeof c->stop];

    FORMAT_ARGUMENTS(text, sizeof text, format);
    progress_clear(&c->progress);
    fprintf(stderr, "note: %s\n", text);
}

void copy_append(struct copy *c, struct buf *to, const void *data, size_t len)
{
    if (len > 0 && buf_append(to, data, len) != 0)
        copy_fail(c, COPY_STOP, "%s", err_text(-ERR_NOMEM));
}

void copy_append_name(struct copy *c, struct buf *to, struct slice name)
{
    if (buf_append_string(to, name) != 0)
        copy_fail(c, COPY_STOP, "%s", err_text(-ERR_NOMEM));
}

bool copy_stopped(struct copy *c)
{
    if (copy_interrupted && !c->drains)
        copy_fail(c, COPY_STOP, "interrupted");
    progress_show(&c->progress);
    if (c->stop[0] == 0)
        marker_renew_all(c);
    return c->stop[0] != 0;
}

static bool is_source(const struct copy *c, const struct pipeline *p)
{
    return p == &c->source.pipe || p == &c->source.lookup;
}

static const char *side_of(const struct copy *c, const struct pipeline *p)
{
    return is_source(c, p) ? "source" : "target";
}

enum copy_result copy_classify(struct copy *c, const struct pipeline *p, const struct reply *reply)
{
    static const struct {
        const char *prefix;
        enum copy_result result;
    } errors[] = {{"UNKNOWN ", COPY_RETRY},
                  {"NOQUORUM ", COPY_RETRY},
                  {"TIMEOUT ", COPY_RETRY},
                  {"CLUSTERDOWN ", COPY_RETRY},
                  {"BUSY ", COPY_RETRY},
                  {"LOADING ", COPY_RETRY},
                  {"MASTERDOWN ", COPY_RETRY},
                  {"NOREPLICAS ", COPY_RETRY},
                  {"DISKFULL ", COPY_STOP},
                  {"OOM ", COPY_STOP},
                  {"READONLY ", COPY_STOP},
                  {"MISCONF ", COPY_STOP},
                  {"NOAUTH ", COPY_STOP},
                  {"MOVED ", COPY_STOP},
                  {"ASK ", COPY_STOP},
                  {"WRONGTYPE ", COPY_CHANGED},
                  {"TRYAGAIN ", COPY_RETRY},
                  {"NOGROUP ", COPY_CHANGED},
                  {"ERR no such key", COPY_CHANGED}};
    enum copy_result result = COPY_REJECTED;

    if (reply->type != REPLY_ERROR)
        return COPY_OK;
    if ((memmem(reply->text.data, reply->text.len, " exceeds ", strlen(" exceeds ")) != NULL ||
         reply_is_error(reply, DATA_TOO_MUCH)) &&
        p == &c->source.pipe)
        result = COPY_TOO_LARGE;
    for (size_t i = 0; i < sizeof errors / sizeof errors[0]; i++) {
        if (reply_is_error(reply, errors[i].prefix))
            result = errors[i].result;
    }
    if (server_needs_upgrade(reply))
        result = COPY_REJECTED;
    return copy_fail(c, result, "the %s replied: %.*s", side_of(c, p), (int)reply->text.len,
                     (const char *)reply->text.data);
}

enum copy_result copy_read(struct copy *c, struct pipeline *p, const struct reply **reply)
{
    static const struct reply nil = {.type = REPLY_NIL, .span = 1};
    int rc = pipeline_read(p, reply);

    if (rc == 0)
        return copy_classify(c, p, *reply);
    *reply = &nil;
    if (rc == -ERR_LIMIT)
        return copy_fail(c, COPY_TOO_LARGE, "an element is too large: %s", p->client.why);
    if (pipeline_revives_after(p, rc) && c->stop[0] == 0) {
        copy_fail(c, COPY_RETRY, "lost the %s, %s: %s", side_of(c, p), p->address, p->client.why);
        c->why_closed = true;
        return COPY_RETRY;
    }
    c->disconnected = c->disconnected || c->stop[0] == 0;
    return copy_fail(c, COPY_STOP, "lost the %s, %s: %s", side_of(c, p), p->address, p->client.why);
}

bool copy_back_off(struct copy *c, uint64_t *since_us)
{
    uint64_t now_us = clock_mono_us();
    uint64_t most_us = copy_interrupted ? COPY_RETRY_US : c->retry_us;

    if (*since_us == 0 && c->drains)
        copy_note(c, "%s; trying again", c->why);
    if (*since_us == 0)
        *since_us = now_us;
    if (now_us - *since_us >= most_us) {
        c->disconnected = c->disconnected || c->why_closed;
        copy_fail(c, COPY_STOP, "gave up after %u s: %s", (unsigned)(most_us / 1000000), c->why);
    } else {
        server_try_next_node(&c->source);
        usleep(RETRY_STEP_US);
    }
    return !copy_stopped(c);
}

enum copy_result copy_call(struct copy *c, struct pipeline *p, size_t count,
                           const struct slice *words, const struct reply **reply)
{
    uint64_t failing_since_us = 0;
    enum copy_result result;

    do {
        pipeline_command(p, count, words);
        result = copy_read(c, p, reply);
    } while (result == COPY_RETRY && copy_back_off(c, &failing_since_us));
    return result == COPY_RETRY ? COPY_STOP : result;
}

static enum copy_result scan_page(struct copy *c, const struct copy_scan *scan, int64_t keys,
                                  bool is_complete, const struct reply **reply)
{
    char digits[NUMBER_INT64_SIZE];
    struct slice words[7] = {slice_str("SCAN"),
                             slice_str(scan->cursor[0] != 0 ? scan->cursor : "0"),
                             slice_str("COUNT"), number_format_int64(keys, digits)};
    size_t count = 4;

    if (c->match != NULL) {
        words[count++] = slice_str("MATCH");
        words[count++] = slice_str(c->match);
    }
    if (is_complete)
        words[count++] = slice_str("COMPLETE");
    return (scan->call != NULL ? scan->call : copy_call)(c, scan->pipe, count, words, reply);
}

/* Clockwise hides the keys that the user may not read. With COMPLETE it refuses the scan instead. A release that does not know that
 * option hides no key. */
static enum copy_result scan_all_keys(struct copy *c, const struct copy_scan *scan, int64_t keys,
                                      const struct reply **reply)
{
    const struct server *s = is_source(c, scan->pipe) ? &c->source : &c->target;

    if (s->clockwise) {
        enum copy_result result = scan_page(c, scan, keys, true, reply);

        if (server_hides_keys(*reply))
            return copy_fail(c, result,
                             "the user of the %s may not read all of them (NOPERM); give it %%R~*, "
                             "or pass one of its key patterns to --match",
                             side_of(c, scan->pipe));
        if (!reply_is_error(*reply, "ERR syntax error"))
            return result;
    }
    return scan_page(c, scan, keys, false, reply);
}

bool copy_scan(struct copy *c, struct copy_scan *scan, const struct reply **keys)
{
    enum copy_result result = COPY_TOO_LARGE;
    const struct reply *reply;

    if (copy_stopped(c) || strcmp(scan->cursor, "0") == 0)
        return false;
    for (int64_t count = SCAN_COUNT; result == COPY_TOO_LARGE && count > 0; count /= 10)
        result = scan_all_keys(c, scan, count, &reply);
    struct slice next = reply_at(reply, 0)->text;

    *keys = reply_at(reply, 1);
    if (result == COPY_OK && ((*keys)->type != REPLY_ARRAY || next.len == 0))
        result =
            copy_fail(c, COPY_REJECTED, "the %s sent an unexpected reply", side_of(c, scan->pipe));
    if (result == COPY_OK)
        snprintf(scan->cursor, sizeof scan->cursor, "%.*s", (int)next.len, (const char *)next.data);
    else
        copy_fail(c, COPY_STOP, "cannot scan the keys: %s", c->why);
    return result == COPY_OK;
}

bool copy_matches(const struct copy *c, struct slice key)
{
    return c->match == NULL || glob_match(slice_str(c->match), key, false);
}

int64_t copy_clock_shift(const struct copy *c)
{
    int64_t shift = c->target.ahead_ms - c->source.ahead_ms;

    return shift > -SKEW_MS && shift < SKEW_MS ? 0 : shift;
}

uint64_t copy_step_bytes(const struct copy *c, uint64_t most)
{
    uint64_t step = c->throttle.per_second / 10;

    return c->throttle.per_second != 0 && step < most ? step : most;
}

void copy_request(struct pipeline *p, const char *command, struct slice key)
{
    pipeline_command(p, WORDS(command, key));
}

enum key_type copy_type_named(struct slice name)
{
    enum key_type type = 0;

    while (type < KEY_TYPES && !slice_equal(name, slice_str(copy_commands[type].type)))
        type++;
    return type;
}

enum copy_result copy_read_type(struct copy *c, struct key *key)
{
    const struct reply *reply;
    enum copy_result result = copy_read(c, &c->source.pipe, &reply);

    if (result != COPY_OK)
        return result;
    if (slice_equal(reply->text, slice_str("none")))
        return COPY_GONE;
    key->type = copy_type_named(reply->text);
    if (key->type == KEY_TYPES)
        return copy_fail(c, COPY_REJECTED, "Clockwise has no type %.*s", (int)reply->text.len,
                         (const char *)reply->text.data);
    return copy_check_key(c, key);
}

enum copy_result copy_check_key(struct copy *c, const struct key *key)
{
    if (c->target.available && !copy_commands[key->type].in_database_0)
        return copy_fail(c, COPY_REJECTED,
                         "it is a %s, and database 0 has no such type; use --db 1 or higher",
                         copy_commands[key->type].type);
    if (key->name.len > LIMIT_KEY && c->target.clockwise)
        return copy_fail(c, COPY_REJECTED, "the key has %zu bytes; the limit is %u", key->name.len,
                         LIMIT_KEY);
    return COPY_OK;
}

enum copy_result copy_read_length(struct copy *c, const struct key *key, uint64_t *length)
{
    const struct reply *reply;
    enum copy_result result = copy_read(c, &c->source.pipe, &reply);

    *length = (uint64_t)reply->number;
    return result != COPY_OK ? result : copy_check_length(c, key, *length);
}

enum copy_result copy_check_length(struct copy *c, const struct key *key, uint64_t length)
{
    if (key->type == KEY_STRING && length > LIMIT_VALUE && c->target.available)
        return copy_fail(c, COPY_REJECTED,
                         "the value has %" PRIu64
                         " bytes; the limit is %u in database 0; use --db 1 or higher",
                         length, LIMIT_VALUE);
    return COPY_OK;
}

/* If the source refuses TIME, the moment of expiry minus the TTL reveals its clock. */
static bool needs_ttl(const struct server *source)
{
    return !source->expiretime || !source->clock_known;
}

void copy_request_expiry(struct copy *c, const struct key *key)
{
    c->expiry_requested_ms = (int64_t)clock_wall_ms();
    if (c->source.expiretime)
        copy_request(&c->source.pipe, "PEXPIRETIME", key->name);
    if (needs_ttl(&c->source))
        copy_request(&c->source.pipe, "PTTL", key->name);
}

/* Reads the reply to PEXPIRETIME or PTTL. -1: the key does not expire. */
static enum copy_result read_time(struct copy *c, int64_t *ms)
{
    const struct reply *reply;
    enum copy_result result = copy_read(c, &c->source.pipe, &reply);

    *ms = reply->number;
    return result == COPY_OK && *ms < -1 ? COPY_GONE : result;
}

enum copy_result copy_read_expiry(struct copy *c, struct key *key)
{
    const struct server *source = &c->source;
    const struct reply *ignored;
    int64_t moment_ms = 0, ttl_ms = 0;
    enum copy_result result = source->expiretime ? read_time(c, &moment_ms) : COPY_OK;

    if (needs_ttl(source) && result == COPY_OK && moment_ms >= 0)
        result = read_time(c, &ttl_ms);
    else if (needs_ttl(source))
        pipeline_read(&c->source.pipe, &ignored);
    key->expires_ms = 0;
    if (result != COPY_OK || moment_ms < 0 || ttl_ms < 0)
        return result;
    int64_t ahead_ms = source->ahead_ms;
    if (!source->expiretime) {
        ahead_ms = -(int64_t)clock_wall_ms(); /* a TTL counts from now */
        moment_ms = ttl_ms;
    } else if (!source->clock_known) {
        ahead_ms = server_clock_ahead(moment_ms - ttl_ms, c->expiry_requested_ms);
    }
    result = write_learn_clock(c, key);
    if (result != COPY_OK)
        return result;
    int64_t shift;
    if (ckd_sub(&shift, c->target.ahead_ms, ahead_ms) ||
        ckd_add(&key->expires_ms, moment_ms, shift > -SKEW_MS && shift < SKEW_MS ? 0 : shift))
        key->expires_ms = INT64_MAX;
    return key->expires_ms > 0 ? COPY_OK : COPY_GONE;
}

/* Escapes as redis-cli does, so that each key takes one line and can be pasted into redis-cli. */
static void print_escaped(struct slice text, bool quoted)
{
    for (size_t i = 0; i < text.len; i++) {
        uint8_t byte = text.data[i];

        if (byte < ' ' || byte > '~')
            printf("\\x%02x", byte);
        else if (quoted && (byte == '"' || byte == '\\'))
            printf("\\%c", byte);
        else
            putchar(byte);
    }
}

void copy_list(struct copy *c, const char *label, struct slice name, const char *reason)
{
    progress_clear(&c->progress);
    printf("%s \"", label);
    if (name.len <= NAME_BYTES) {
        print_escaped(name, true);
        fputs("\": ", stdout);
    } else {
        print_escaped(slice_of(name.data, NAME_PART), true);
        fputs("\"...\"", stdout);
        print_escaped(slice_of(name.data + name.len - NAME_PART, NAME_PART), true);
        printf("\" (%zu bytes): ", name.len);
    }
    print_escaped(slice_str(reason), false);
    putchar('\n');
}

void copy_list_key(struct copy *c, const char *label, struct slice name, const char *reason)
{
    char text[64];

    snprintf(text, sizeof text, c->all_databases ? "%s: database %u:" : "%s:", label,
             c->listed_database);
    copy_list(c, text, name, reason);
}

void copy_report(struct copy *c, const struct key *key, enum copy_result result)
{
    if (result == COPY_STOP)
        return;
    c->progress.done++;
    if (result == COPY_OK) {
        c->moved[key->type]++;
        c->progress.keys++;
    } else if (result == COPY_GONE) {
        c->gone++;
    } else if (result == COPY_LEASED) {
        c->leased++;
    } else if (result == COPY_EXISTS) {
        c->existing++;
        copy_list_key(c, "not moved", key->name,
                      "the target has this key; --replace overwrites it");
    } else {
        c->rejected++;
        copy_list_key(c, "not moved", key->name, c->why);
    }
}

void copy_report_siblings(struct copy *c, const struct key *key)
{
    c->with_siblings++;
    copy_list_key(c, "partly moved", key->name,
                  "it has siblings; only the newest, which GET returns, was copied");
}

/* clockwise watch: prints the change stream of a linearizable database as JSON lines. A connection waits for one
 * command at a time, so each shard gets its own.
 *
 * The tool counts the shards only when it starts. It learns of every later one from the `split` record in its parent's stream. */
#include "base/base64url.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/json.h"
#include "base/number.h"
#include "core/limits.h"
#include "tools/coordination/session.h"

#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum { STATUS_COMPACTED = 3, KEEP_WATCHING = -1 };
enum { OPTION_FROM = SESSION_OPTION_END };

/* A node replies at least once in BLOCK_MS, so a longer silence means that it hangs. */
#define BLOCK_MS   "1000"
#define TIMEOUT_MS 3000
#define STEP_MS    100 /* of a wait for replies, and of a shard's pause after failures */

/* The error for a request without SHARD starts with this and the number. */
#define HAS_SHARDS "ERR this database has "

#define NO_SHARD UINT32_MAX

#define BASE64_CHUNK 3072 /* a multiple of 3, so that only the last chunk is padded */

static const char help[] =
    "usage: clockwise [OPTIONS] watch [OPTIONS] [PATTERN]\n"
    "\n"
    "Print the changes of a linearizable database as they are committed, one JSON object a line.\n"
    "PATTERN is a glob pattern for the keys. If a node fails or hangs, the tool reconnects and\n"
    "goes on without a gap or a duplicate.\n"
    "\n"
    "    {\"revision\":42,\"key\":\"user:7\",\"op\":\"set\",\"args\":[\"Ada\"]}\n"
    "\n"
    "A key or an argument that is not UTF-8 is printed as {\"base64\":\"...\"}. A line has\n"
    "\"more\":true if the next line has the same revision. To resume, pass the revision of the "
    "last\n"
    "line without it to --from.\n"
    "\n"
    "In a database with shards, each line has \"shard\":N, and each shard has its own revisions.\n"
    "A line whose op is \"split\" names a new shard and the revision after which its changes\n"
    "begin. The tool follows that shard by itself. To resume, add it to --from.\n"
    "\n"
    "  --from REVISION   print the changes after this revision (default: the current one); with\n"
    "                    shards, one for each, in their order: 42,17,0,58. Leave out a\n"
    "                    shard whose \"split\" line has not come yet: 42,17,,58\n" SESSION_HELP "\n"
    "Exit status: 0 the output was closed, 1 the cluster refused the request or the output "
    "failed,\n"
    "2 cannot connect or log in, 3 the changes are no longer retained, 64 wrong usage.\n";

struct shard {
    uint64_t revision; /* all changes up to this one have been printed */
    uint64_t horizon;  /* not 0: its revision at the start; the splits of that time are before it */
    bool known;        /* `revision` is set */
    bool following;    /* the last request for changes has succeeded */
    unsigned failures; /* since the last good reply */
    uint64_t retry_us;

    bool connected;
    unsigned node;
    struct pipeline pipeline;
};

static struct watch {
    struct session session;
    const char *pattern; /* NULL: all keys */
    uint64_t started_us;
    bool started;         /* every known shard has answered */
    bool interrupted;     /* a shard has failed since all last answered */
    uint32_t count;       /* the highest known shard, plus 1 */
    uint32_t start_count; /* the number of shards at the start, if the tool has asked */
    uint32_t known, following;
    struct shard shards[LIMIT_SHARDS];
} the_watch = {.session = {.name = "watch", .database = 1, .timeout_ms = TIMEOUT_MS}};

/* Uses the standard alphabet and padding, which base64(1) and jq expect. */
static void print_base64(struct slice bytes)
{
    char text[BASE64_CHUNK / 3 * 4];

    for (size_t at = 0; at < bytes.len; at += BASE64_CHUNK) {
        size_t left = bytes.len - at;
        size_t len =
            base64url_encode(bytes.data + at, left < BASE64_CHUNK ? left : BASE64_CHUNK, text);

        for (size_t i = 0; i < len; i++)
            text[i] = (char)(text[i] == '-' ? '+' : text[i] == '_' ? '/' : text[i]);
        while (len % 4 != 0)
            text[len++] = '=';
        fwrite(text, 1, len, stdout);
    }
}

static void print_string(const char *before, struct slice bytes)
{
    fputs(before, stdout);
    if (json_is_utf8(bytes)) {
        json_quote(stdout, bytes);
        return;
    }
    fputs("{\"base64\":\"", stdout);
    print_base64(bytes);
    fputs("\"}", stdout);
}

/* `start` opens the object. */
static void print_change(const char *start, const struct reply *change, bool more)
{
    const struct reply *argument = reply_at(change, 3);

    printf("%s\"revision\":%" PRId64, start, reply_at(change, 0)->number);
    print_string(",\"key\":", reply_at(change, 1)->text);
    print_string(",\"op\":", reply_at(change, 2)->text);
    fputs(",\"args\":[", stdout);
    for (int64_t i = 3; change->type == REPLY_ARRAY && i < change->number; i++) {
        print_string(i > 3 ? "," : "", argument->text);
        argument = reply_next(argument);
    }
    fputs(more ? "],\"more\":true}\n" : "]}\n", stdout);
}

static int print_page(const struct watch *w, const struct shard *s, const struct reply *changes)
{
    const struct reply *change = changes + 1;
    char start[32] = "{";

    if (w->count > 1)
        snprintf(start, sizeof start, "{\"shard\":%u,", (unsigned)(s - w->shards));
    for (int64_t left = changes->number; left > 0; left--) {
        const struct reply *next = reply_next(change);

        print_change(start, change,
                     left > 1 && reply_at(next, 0)->number == reply_at(change, 0)->number);
        change = next;
    }
    if (fflush(stdout) == 0 && !ferror(stdout))
        return KEEP_WATCHING;
    if (errno == EPIPE)
        return STATUS_OK;
    fprintf(stderr, "clockwise: cannot write the output: %s\n", strerror(errno));
    return STATUS_FAILED;
}

/* Without SHARD, shard 0 answers up to the record of its first split. */
static void request(const struct watch *w, struct shard *s)
{
    struct pipeline *p = &s->pipeline;
    /* The first request does not wait, so that a wrong revision or login shows at once. Without BLOCK, a shard would wait
     * for transactions, which another shard may be unable to decide. */
    bool names_shard = w->count > 1, blocks = s->following || names_shard;
    bool matches = w->pattern != NULL;

    pipeline_begin(p, 2 + 2 * (size_t)(blocks + matches + names_shard));
    pipeline_text(p, "CW.CHANGES");
    pipeline_number(p, (int64_t)s->revision);
    if (blocks) {
        pipeline_text(p, "BLOCK");
        pipeline_text(p, s->following ? BLOCK_MS : "1");
    }
    if (matches) {
        pipeline_text(p, "MATCH");
        pipeline_text(p, w->pattern);
    }
    if (names_shard) {
        pipeline_text(p, "SHARD");
        pipeline_number(p, s - w->shards);
    }
    pipeline_push(p);
}

static void set_following(struct watch *w, struct shard *s, bool following)
{
    w->following += (uint32_t)following - s->following;
    s->following = following;
}

static void announce(struct watch *w)
{
    char list[LIMIT_SHARDS * 21];
    size_t len = 0;

    for (uint32_t i = 0; i < w->count; i++) {
        len += (size_t)snprintf(list + len, sizeof list - len, "%s", i > 0 ? "," : "");
        if (w->shards[i].known)
            len +=
                (size_t)snprintf(list + len, sizeof list - len, "%" PRIu64, w->shards[i].revision);
    }
    fprintf(stderr, "clockwise: watching database %" PRIu64 " after revision%s %s\n",
            w->session.database, w->count > 1 ? "s" : "", list);
    w->started = true;
    w->interrupted = false;
}

static void add_shard(struct watch *w, uint32_t number, uint64_t revision)
{
    w->known += !w->shards[number].known;
    w->shards[number].known = true;
    w->shards[number].revision = revision;
    w->count = number >= w->count ? number + 1 : w->count;
}

/* The number of shards that an error names, or 0. */
static uint32_t shards_in(const struct reply *reply)
{
    char text[64];

    if (!reply_is_error(reply, HAS_SHARDS))
        return 0;
    snprintf(text, sizeof text, "%.*s", (int)reply->text.len, (const char *)reply->text.data);
    uint64_t count = strtoull(text + strlen(HAS_SHARDS), NULL, 10);

    return count <= LIMIT_SHARDS ? (uint32_t)count : 0;
}

static bool parse_argument(const struct reply *change, size_t i, uint64_t most, uint64_t *out)
{
    struct slice text = reply_at(change, i)->text;
    int64_t number;

    if (!number_parse_int64(text, &number) || number < 0 || (uint64_t)number > most)
        return false;
    *out = (uint64_t)number;
    return true;
}

/* --from may have given a later revision for the new shard already. */
static void follow_splits(struct watch *w, const struct reply *changes)
{
    const struct reply *change = changes + 1;
    uint64_t shard, revision;

    for (int64_t left = changes->number; left > 0; left--, change = reply_next(change))
        if (slice_equal(reply_at(change, 2)->text, slice_str("split")) &&
            parse_argument(change, 3, LIMIT_SHARDS - 1, &shard) &&
            parse_argument(change, 4, INT64_MAX, &revision) && !w->shards[shard].known)
            add_shard(w, (uint32_t)shard, revision);
}

/* The functions below return an exit status, or KEEP_WATCHING. */

static int refuse_from(const struct watch *w, uint32_t count)
{
    fprintf(stderr,
            "clockwise: database %" PRIu64 " has %u shard%s, so --from needs %u revision%s\n",
            w->session.database, count, count > 1 ? "s" : "", count, count > 1 ? "s" : "");
    return STATUS_FAILED;
}

static int refuse_reply(const struct watch *w)
{
    fprintf(stderr, "clockwise: %s\n", w->session.why);
    return STATUS_FAILED;
}

/* Shard i gives keys to the shards i + 2^k, for each 2^k above i. If --from lacks one, its record must have come by now. */
static int check_children(const struct watch *w, struct shard *s)
{
    uint32_t number = (uint32_t)(s - w->shards);

    if (s->horizon == 0 || s->revision < s->horizon)
        return KEEP_WATCHING;
    s->horizon = 0;
    for (uint32_t step = 1; step < w->start_count; step *= 2) {
        if (step <= number || w->shards[number + step].known)
            continue;
        fprintf(stderr,
                "clockwise: --from needs a revision for shard %u, because the one for shard %u is "
                "after their split\n",
                number + step, number);
        return STATUS_FAILED;
    }
    return KEEP_WATCHING;
}

static int take_reply(struct watch *w, struct shard *s, const struct reply *reply)
{
    char of_shard[32] = "";

    /* The revision is after the first split, or that has left no record because the stream was off. */
    if (shards_in(reply) > 0)
        return refuse_from(w, shards_in(reply));
    if (reply_is_error(reply, "COMPACTED")) {
        if (w->count > 1)
            snprintf(of_shard, sizeof of_shard, " of shard %u", (unsigned)(s - w->shards));
        fprintf(stderr, "clockwise: the changes%s after revision %" PRIu64 " are lost: %s\n",
                of_shard, s->revision, w->session.why);
        return STATUS_COMPACTED;
    }
    if (reply_at(reply, 0)->type != REPLY_INTEGER || reply_at(reply, 1)->type != REPLY_ARRAY)
        return refuse_reply(w);
    set_following(w, s, true);
    if (w->following == w->known && (!w->started || w->interrupted))
        announce(w);
    s->revision = (uint64_t)reply_at(reply, 0)->number;
    follow_splits(w, reply_at(reply, 1));
    int status = check_children(w, s);

    return status != KEEP_WATCHING ? status : print_page(w, s, reply_at(reply, 1));
}

static void disconnect(struct shard *s)
{
    if (s->connected)
        pipeline_close(&s->pipeline);
    s->connected = false;
}

static int judge_failure(const struct watch *w, int rc)
{
    bool late = clock_mono_us() - w->started_us >= SESSION_START_US;

    if (rc == -ERR_AGAIN && (w->started || !(late || session_hopeless(&w->session))))
        return KEEP_WATCHING;
    fprintf(stderr, "clockwise: %s\n", w->session.why);
    return rc == -ERR_INVAL ? STATUS_FAILED : STATUS_UNREACHABLE;
}

static int take_failure(struct watch *w, struct shard *s, int rc)
{
    int status = judge_failure(w, rc);

    disconnect(s);
    set_following(w, s, false);
    if (status != KEEP_WATCHING)
        return status;
    if (w->started && !w->interrupted)
        fprintf(stderr, "clockwise: %s; reconnecting\n", w->session.why);
    w->interrupted = true;
    if (++s->failures % w->session.node_count == 0)
        s->retry_us = clock_mono_us() + STEP_MS * UINT64_C(1000);
    return KEEP_WATCHING;
}

/* Take one step for a shard. Sets *busy unless it then waits for a reply or pauses. */
static int serve(struct watch *w, struct shard *s, bool *busy)
{
    const struct reply *reply = NULL;
    int rc = 0;

    if (!s->connected) {
        if (clock_mono_us() < s->retry_us)
            return KEEP_WATCHING;
        s->node = w->session.node;
        rc = session_connect(&w->session, &s->pipeline);
        s->connected = rc == 0;
    }
    if (rc == 0 && s->pipeline.pending == 0)
        request(w, s);
    if (rc == 0)
        rc = session_try_read(&w->session, &s->pipeline, "CW.CHANGES", &reply);
    if (rc == SESSION_PENDING)
        return KEEP_WATCHING;
    *busy = true;
    session_count(&w->session, s->node, rc);
    if (rc != 0)
        return take_failure(w, s, rc);
    s->failures = 0;
    return take_reply(w, s, reply);
}

static int serve_all(struct watch *w)
{
    struct pipeline *waiting[LIMIT_SHARDS];
    /* With no events, poll() reports only that the reader has gone, as after `| head -1`. */
    struct pollfd output = {.fd = STDOUT_FILENO};
    size_t count = 0;
    bool busy = false;

    for (struct shard *s = w->shards; s < w->shards + w->count; s++) {
        int status = s->known ? serve(w, s, &busy) : KEEP_WATCHING;

        if (status != KEEP_WATCHING)
            return status;
        if (s->connected)
            waiting[count++] = &s->pipeline;
    }
    if (!busy)
        pipeline_wait(waiting, count, STEP_MS);
    return poll(&output, 1, 0) > 0 ? STATUS_OK : KEEP_WATCHING;
}

/* The start. */

static int request_revision(struct watch *w, uint32_t shard, const struct reply **reply)
{
    char number[12];
    const char *const words[] = {"CW.REVISION", "SHARD", number};
    int status = KEEP_WATCHING, rc;

    snprintf(number, sizeof number, "%u", shard);
    while (status == KEEP_WATCHING &&
           (rc = session_call(&w->session, words, shard == NO_SHARD ? 1 : 3, reply)) != 0) {
        status = judge_failure(w, rc);
        poll(NULL, 0, (int)session_pause_ms(&w->session));
    }
    return status;
}

/* Set start_count and every horizon. A split meanwhile would put a horizon behind the record of a shard that is not counted. */
static int find_horizons(struct watch *w)
{
    const struct reply *reply;
    int status;

    while ((status = request_revision(w, NO_SHARD, &reply)) == KEEP_WATCHING) {
        if (reply->type == REPLY_INTEGER) {
            w->start_count = 1;
            w->shards[0].horizon = (uint64_t)reply->number;
            break;
        }
        if (shards_in(reply) == 0)
            return refuse_reply(w);
        if (shards_in(reply) == w->start_count)
            break;
        w->start_count = shards_in(reply);
        for (uint32_t i = 0; i < w->start_count; i++) {
            if ((status = request_revision(w, i, &reply)) != KEEP_WATCHING)
                return status;
            if (reply->type != REPLY_INTEGER)
                return refuse_reply(w);
            w->shards[i].horizon = (uint64_t)reply->number;
        }
    }
    return status;
}

/* A single revision needs no count, and so no permission for CW.REVISION: CW.CHANGES refuses it if it is after a split. */
static int start(struct watch *w)
{
    bool has_from = w->known > 0;
    int status = w->count == 1 ? KEEP_WATCHING : find_horizons(w);

    session_close(&w->session);
    if (status == KEEP_WATCHING && w->count > 1 && w->count > w->start_count)
        return refuse_from(w, w->start_count);
    for (uint32_t i = 0; i < w->start_count && status == KEEP_WATCHING; i++) {
        struct shard *s = &w->shards[i];

        if (!has_from)
            add_shard(w, i, s->horizon);
        if (!s->known)
            s->horizon = 0;
    }
    for (uint32_t i = 0; i < w->count && status == KEEP_WATCHING; i++)
        status = check_children(w, &w->shards[i]);
    return status;
}

static int run(const struct subcommand_call *call)
{
    struct watch *w = &the_watch;

    if (call->count > 1)
        return subcommand_usage("watch", "watch takes one pattern; quote it for the shell");
    if (session_configure(&w->session, &call->node) != 0)
        return STATUS_USAGE;
    w->pattern = call->count == 1 ? call->args[0] : NULL;
    w->started_us = clock_mono_us();
    int status = start(w);

    while (status == KEEP_WATCHING)
        status = serve_all(w);
    for (uint32_t i = 0; i < w->count; i++)
        disconnect(&w->shards[i]);
    return status;
}

/* The first and the last entry must not be empty. */
static bool parse_revisions(struct watch *w, const char *at)
{
    memset(w->shards, 0, sizeof w->shards);
    w->count = w->known = 0;
    for (uint32_t shard = 0; shard < LIMIT_SHARDS; shard++, at++) {
        size_t len = strcspn(at, ",");
        char number[24];
        uint64_t revision;

        if (len == 0 && shard > 0 && *at != 0)
            continue;
        snprintf(number, sizeof number, "%.*s", (int)len, at);
        if (len >= sizeof number || !subcommand_parse_number(number, 0, INT64_MAX, &revision))
            return false;
        add_shard(w, shard, revision);
        at += len;
        if (*at == 0)
            return true;
    }
    return false;
}

static int take_option(int val, const char *argument)
{
    struct watch *w = &the_watch;

    if (val != OPTION_FROM)
        return session_option(&w->session, val, argument);
    return parse_revisions(w, argument)
               ? 0
               : subcommand_usage("watch", "--from needs a revision, or one for each shard");
}

static const struct option options[] = {{"db", required_argument, NULL, SESSION_OPTION_DB},
                                        {"nodes", required_argument, NULL, SESSION_OPTION_NODES},
                                        {"from", required_argument, NULL, OPTION_FROM},
                                        {0}};

const struct subcommand subcommand_watch = {.name = "watch",
                                            .help = help,
                                            .json = true,
                                            .options = options,
                                            .option = take_option,
                                            .run = run};

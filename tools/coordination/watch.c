/* clockwise watch: prints the change stream of a linearizable database as JSON lines. A connection waits for one
 * command at a time, so each shard gets its own. */
#include "base/base64url.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/json.h"
#include "core/linearizable/data/data_row.h"
#include "tools/coordination/session.h"

#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <unistd.h>

enum { STATUS_COMPACTED = 3, KEEP_WATCHING = -1 };
enum { OPTION_FROM = SESSION_OPTION_END };

/* A node replies at least once in BLOCK_MS, so a longer silence means that it hangs. */
#define BLOCK_MS   "1000"
#define TIMEOUT_MS 3000
#define STEP_MS    100 /* of a wait for replies, and of a shard's pause after failures */

/* The error for a request without SHARD starts with this and the number. Asking so needs no further permission. */
#define HAS_SHARDS "ERR this database has "

#define STARTS_AFTER "the stream starts after " /* in a COMPACTED error */

/* An empty database can get more shards, so the tool asks again this often. */
#define RECOUNT_US 10000000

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
    "\n"
    "  --from REVISION   print the changes after this revision (default: the current one); with\n"
    "                    shards, one for each, in their order: 42,17,0,58\n" SESSION_HELP "\n"
    "Exit status: 0 the output was closed, 1 the cluster refused the request or the output "
    "failed,\n"
    "2 cannot connect or log in, 3 the changes are no longer retained, 64 wrong usage.\n";

struct shard {
    uint64_t revision; /* all changes up to this one have been printed */
    bool positioned;   /* `revision` is set */
    bool following;    /* the last request for changes has succeeded */
    bool fresh;        /* it was created while the tool ran, and has not answered yet */
    bool recounts;     /* the current request only asks for the number of shards */
    unsigned failures; /* since the last good reply */
    uint64_t retry_us;

    bool connected;
    unsigned node;
    struct pipeline pipeline;
};

static struct watch {
    struct session session;
    const char *pattern; /* NULL: all keys */
    uint64_t started_us, counted_us;
    bool started;     /* every shard has answered */
    bool interrupted; /* a shard has failed since all last answered */
    uint32_t given;   /* revisions in --from */
    uint32_t count;   /* of shards; 1 until a node says otherwise */
    uint32_t following;
    struct shard shards[LIMIT_SHARDS];
} the_watch = {.session = {.name = "watch", .database = 1, .timeout_ms = TIMEOUT_MS}, .count = 1};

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

static const char *command_of(const struct shard *s)
{
    return s->positioned ? "CW.CHANGES" : "CW.REVISION";
}

static void request(const struct watch *w, struct shard *s)
{
    struct pipeline *p = &s->pipeline;
    /* The first request does not wait, so that a wrong revision or login shows at once. Without BLOCK, a shard would wait
     * for transactions, which another shard may be unable to decide. */
    bool blocks = s->following || (s->positioned && w->count > 1);
    bool matches = s->positioned && w->pattern != NULL;

    s->recounts = w->count > 1 && s == w->shards && s->following &&
                  clock_mono_us() - w->counted_us >= RECOUNT_US;
    bool names_shard = w->count > 1 && !s->recounts;

    pipeline_begin(p, 1 + s->positioned + 2 * (size_t)(blocks + matches + names_shard));
    pipeline_text(p, command_of(s));
    if (s->positioned)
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

    for (uint32_t i = 0; i < w->count; i++)
        len += (size_t)snprintf(list + len, sizeof list - len, "%s%" PRIu64, i > 0 ? "," : "",
                                w->shards[i].revision);
    fprintf(stderr, "clockwise: watching database %" PRIu64 " after revision%s %s\n",
            w->session.database, w->count > 1 ? "s" : "", list);
    w->started = true;
    w->interrupted = false;
}

/* The functions below return an exit status, or KEEP_WATCHING. */

static int check_given(const struct watch *w)
{
    if (w->given == 0 || w->given == w->count)
        return KEEP_WATCHING;
    fprintf(
        stderr, "clockwise: database %" PRIu64 " has %u shard%s, so --from needs %u revision%s\n",
        w->session.database, w->count, w->count > 1 ? "s" : "", w->count, w->count > 1 ? "s" : "");
    return STATUS_FAILED;
}

/* The number that follows `label` in an error, or 0. */
static uint64_t number_after(const struct reply *reply, const char *label)
{
    char text[256];

    if (reply->type != REPLY_ERROR)
        return 0;
    snprintf(text, sizeof text, "%.*s", (int)reply->text.len, (const char *)reply->text.data);
    const char *at = strstr(text, label);

    return at != NULL ? strtoull(at + strlen(label), NULL, 10) : 0;
}

/* The number of shards that an error names, or 0. */
static uint32_t shards_in(const struct reply *reply)
{
    uint64_t count = number_after(reply, HAS_SHARDS);

    return count <= LIMIT_SHARDS ? (uint32_t)count : 0;
}

/* A new shard may begin in a later era than the first. Nothing is lost if its stream starts where that era does. */
static bool skip_to_first_era(struct shard *s, const struct reply *reply)
{
    uint64_t start = number_after(reply, STARTS_AFTER);

    if (!s->fresh || start == 0 || start % (UINT64_C(1) << DATA_COUNTER_BITS) != 0)
        return false;
    s->revision = start;
    s->fresh = false;
    return true;
}

/* A shard that is created while the tool watches is followed from its beginning. */
static int add_shards(struct watch *w, uint32_t count)
{
    for (uint32_t i = w->count; w->started && i < count; i++)
        w->shards[i].positioned = w->shards[i].fresh = true;
    w->count = count;
    w->interrupted = true;
    return w->started ? KEEP_WATCHING : check_given(w);
}

static int take_reply(struct watch *w, struct shard *s, const struct reply *reply)
{
    char of_shard[32] = "";

    if (shards_in(reply) > 0)
        w->counted_us = clock_mono_us();
    if (shards_in(reply) > w->count)
        return add_shards(w, shards_in(reply));
    if (shards_in(reply) > 0 && s->recounts)
        return KEEP_WATCHING;
    if (reply->type != REPLY_ERROR && !w->started && check_given(w) != KEEP_WATCHING)
        return STATUS_FAILED;
    if (!s->positioned && reply->type == REPLY_INTEGER) {
        s->revision = (uint64_t)reply->number;
        s->positioned = true;
        return KEEP_WATCHING;
    }
    if (reply_is_error(reply, "COMPACTED")) {
        if (skip_to_first_era(s, reply))
            return KEEP_WATCHING;
        if (w->count > 1)
            snprintf(of_shard, sizeof of_shard, " of shard %u", (unsigned)(s - w->shards));
        fprintf(stderr, "clockwise: the changes%s after revision %" PRIu64 " are lost: %s\n",
                of_shard, s->revision, w->session.why);
        return STATUS_COMPACTED;
    }
    if (reply_at(reply, 0)->type != REPLY_INTEGER || reply_at(reply, 1)->type != REPLY_ARRAY) {
        fprintf(stderr, "clockwise: %s\n", w->session.why);
        return STATUS_FAILED;
    }
    s->fresh = false;
    set_following(w, s, true);
    if (w->following == w->count && (!w->started || w->interrupted))
        announce(w);
    s->revision = (uint64_t)reply_at(reply, 0)->number;
    return print_page(w, s, reply_at(reply, 1));
}

static void disconnect(struct shard *s)
{
    if (s->connected)
        pipeline_close(&s->pipeline);
    s->connected = false;
}

static int take_failure(struct watch *w, struct shard *s, int rc)
{
    uint64_t now_us = clock_mono_us();
    bool late = now_us - w->started_us >= SESSION_START_US;

    disconnect(s);
    set_following(w, s, false);
    if (rc != -ERR_AGAIN || (!w->started && (late || session_hopeless(&w->session)))) {
        fprintf(stderr, "clockwise: %s\n", w->session.why);
        return rc == -ERR_INVAL ? STATUS_FAILED : STATUS_UNREACHABLE;
    }
    if (w->started && !w->interrupted)
        fprintf(stderr, "clockwise: %s; reconnecting\n", w->session.why);
    w->interrupted = true;
    if (++s->failures % w->session.node_count == 0)
        s->retry_us = now_us + STEP_MS * UINT64_C(1000);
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
        rc = session_try_read(&w->session, &s->pipeline, command_of(s), &reply);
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
        int status = serve(w, s, &busy);

        if (status != KEEP_WATCHING)
            return status;
        if (s->connected)
            waiting[count++] = &s->pipeline;
    }
    if (!busy)
        pipeline_wait(waiting, count, STEP_MS);
    return poll(&output, 1, 0) > 0 ? STATUS_OK : KEEP_WATCHING;
}

static int run(const struct subcommand_call *call)
{
    struct watch *w = &the_watch;
    int status = KEEP_WATCHING;

    if (call->count > 1)
        return subcommand_usage("watch", "watch takes one pattern; quote it for the shell");
    if (session_configure(&w->session, &call->node) != 0)
        return STATUS_USAGE;
    w->pattern = call->count == 1 ? call->args[0] : NULL;
    w->started_us = clock_mono_us();
    while (status == KEEP_WATCHING)
        status = serve_all(w);
    for (uint32_t i = 0; i < w->count; i++)
        disconnect(&w->shards[i]);
    return status;
}

static bool parse_revisions(struct watch *w, const char *at)
{
    for (w->given = 0; w->given < LIMIT_SHARDS; at++) {
        struct shard *s = &w->shards[w->given++];
        size_t len = strcspn(at, ",");
        char number[24];

        snprintf(number, sizeof number, "%.*s", (int)len, at);
        s->positioned =
            len < sizeof number && subcommand_parse_number(number, 0, INT64_MAX, &s->revision);
        at += len;
        if (!s->positioned || *at == 0)
            return s->positioned;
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

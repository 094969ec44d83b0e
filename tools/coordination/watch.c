/* clockwise watch: prints the change stream of a linearizable database as JSON lines. */
#include "base/base64url.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/json.h"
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
    "  --from REVISION   print the changes after this revision (default: the current "
    "one)\n" SESSION_HELP "\n"
    "Exit status: 0 the output was closed, 1 the cluster refused the request or the output "
    "failed,\n"
    "2 cannot connect or log in, 3 the changes are no longer retained, 64 wrong usage.\n";

static struct watch {
    struct session session;
    const char *pattern; /* NULL: all keys */
    uint64_t revision;   /* all changes up to this one have been printed */
    bool positioned;     /* `revision` is set */
    bool started;        /* a node has answered */
    bool interrupted;    /* the last request has failed */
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

static void print_change(const struct reply *change, bool more)
{
    const struct reply *argument = reply_at(change, 3);

    printf("{\"revision\":%" PRId64, reply_at(change, 0)->number);
    print_string(",\"key\":", reply_at(change, 1)->text);
    print_string(",\"op\":", reply_at(change, 2)->text);
    fputs(",\"args\":[", stdout);
    for (int64_t i = 3; change->type == REPLY_ARRAY && i < change->number; i++) {
        print_string(i > 3 ? "," : "", argument->text);
        argument = reply_next(argument);
    }
    fputs(more ? "],\"more\":true}\n" : "]}\n", stdout);
}

static int print_page(const struct reply *changes)
{
    const struct reply *change = changes + 1;

    for (int64_t left = changes->number; left > 0; left--) {
        const struct reply *next = reply_next(change);

        print_change(change, left > 1 && reply_at(next, 0)->number == reply_at(change, 0)->number);
        change = next;
    }
    if (fflush(stdout) == 0 && !ferror(stdout))
        return KEEP_WATCHING;
    if (errno == EPIPE)
        return STATUS_OK;
    fprintf(stderr, "clockwise: cannot write the output: %s\n", strerror(errno));
    return STATUS_FAILED;
}

static int request(struct watch *w, const struct reply **reply)
{
    static const char *const current[] = {"CW.REVISION"};
    char revision[24];
    /* The first request does not block, so that a wrong revision or login shows at once. */
    const char *words[6] = {"CW.CHANGES", revision, "BLOCK", BLOCK_MS};
    size_t count = w->started ? 4 : 2;

    if (!w->positioned)
        return session_call(&w->session, current, 1, reply);
    snprintf(revision, sizeof revision, "%" PRIu64, w->revision);
    if (w->pattern != NULL) {
        words[count++] = "MATCH";
        words[count++] = w->pattern;
    }
    return session_call(&w->session, words, count, reply);
}

/* Returns an exit status, or KEEP_WATCHING. */
static int take_reply(struct watch *w, const struct reply *reply)
{
    if (!w->positioned && reply->type == REPLY_INTEGER) {
        w->revision = (uint64_t)reply->number;
        w->positioned = true;
        return KEEP_WATCHING;
    }
    if (reply_is_error(reply, "COMPACTED")) {
        fprintf(stderr, "clockwise: the changes after revision %" PRIu64 " are lost: %s\n",
                w->revision, w->session.why);
        return STATUS_COMPACTED;
    }
    if (reply_at(reply, 0)->type != REPLY_INTEGER || reply_at(reply, 1)->type != REPLY_ARRAY) {
        fprintf(stderr, "clockwise: %s\n", w->session.why);
        return STATUS_FAILED;
    }
    if (!w->started || w->interrupted)
        fprintf(stderr, "clockwise: watching database %" PRIu64 " after revision %" PRIu64 "\n",
                w->session.database, w->revision);
    w->started = true;
    w->interrupted = false;
    w->revision = (uint64_t)reply_at(reply, 0)->number;
    return print_page(reply_at(reply, 1));
}

static int take_failure(struct watch *w, int rc, uint64_t started_us)
{
    bool late = clock_mono_us() - started_us >= SESSION_START_US;

    if (rc != -ERR_AGAIN || (!w->started && (late || session_hopeless(&w->session)))) {
        fprintf(stderr, "clockwise: %s\n", w->session.why);
        return rc == -ERR_INVAL ? STATUS_FAILED : STATUS_UNREACHABLE;
    }
    if (w->started && !w->interrupted)
        fprintf(stderr, "clockwise: %s; reconnecting\n", w->session.why);
    w->interrupted = true;
    return KEEP_WATCHING;
}

static int run(const struct subcommand_call *call)
{
    struct watch *w = &the_watch;
    uint64_t started_us = clock_mono_us();
    int status = KEEP_WATCHING;

    if (call->count > 1)
        return subcommand_usage("watch", "watch takes one pattern; quote it for the shell");
    if (session_configure(&w->session, &call->node) != 0)
        return STATUS_USAGE;
    w->pattern = call->count == 1 ? call->args[0] : NULL;
    while (status == KEEP_WATCHING) {
        const struct reply *reply = NULL;
        int rc = request(w, &reply);
        /* With no events, poll() reports only that the reader has gone, as after `| head -1`. */
        struct pollfd output = {.fd = STDOUT_FILENO};

        status = rc == 0 ? take_reply(w, reply) : take_failure(w, rc, started_us);
        if (status == KEEP_WATCHING && poll(&output, 1, (int)session_pause_ms(&w->session)) > 0)
            status = STATUS_OK;
    }
    session_close(&w->session);
    return status;
}

static int take_option(int val, const char *argument)
{
    struct watch *w = &the_watch;

    if (val != OPTION_FROM)
        return session_option(&w->session, val, argument);
    w->positioned = subcommand_parse_number(argument, 0, INT64_MAX, &w->revision);
    return w->positioned ? 0 : subcommand_usage("watch", "--from needs a revision");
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

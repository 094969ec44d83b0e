/* clockwise database shard. The node does the work, in CW.SHARD. This tool checks beforehand, and waits afterwards. It
 * keeps no state, so it can be repeated at any point. */
#include "tools/database/shard.h"

#include "base/clock.h"
#include "base/err.h"
#include "core/limits.h"
#include "tools/database/node.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define POLL_MS    200
#define LINE_US    1000000u  /* between two lines of progress */
#define STALLED_US 60000000u /* it gives up after this long without a new state */
#define STATE_TEXT 512
#define STATES     8 /* a state is new if it is none of so many recent ones */

static const char lacks[] = "cannot shard a database";

struct job {
    const struct subcommand_call *call;
    struct shard_options options;
    uint64_t database, count;
    struct pipeline work;  /* in the database; it waits for CW.SHARD */
    struct pipeline watch; /* for CW.CLUSTER */

    char states[STATES][STATE_TEXT]; /* a ring of what it has waited for */
    uint32_t state_count, printed_count;
    uint64_t progress_us, next_line_us;
};

/* The functions return an exit status or AGAIN. They have printed the reason for a failure. */
enum { AGAIN = -1 };

static const char *state_of(const struct job *j)
{
    return j->state_count > 0 ? j->states[(j->state_count - 1) % STATES] : "no answer yet";
}

static void note_state(struct job *j, struct slice text)
{
    static const char prefix[] = "ERR TRYAGAIN ";
    size_t skip = text.len >= sizeof prefix && memcmp(text.data, prefix, sizeof prefix - 1) == 0
                      ? sizeof prefix - 1
                      : 0;
    char state[STATE_TEXT];

    snprintf(state, sizeof state, "%.*s", (int)(text.len - skip), (const char *)text.data + skip);
    for (uint32_t i = 0; i < STATES; i++)
        if (strcmp(j->states[i], state) == 0)
            return;
    memcpy(j->states[j->state_count++ % STATES], state, sizeof state);
    j->progress_us = clock_mono_us();
}

static bool may_pass(const struct reply *reply)
{
    static const char *const prefixes[] = {"TRYAGAIN", "ERR TRYAGAIN", "CLUSTERDOWN",
                                           "UNKNOWN",  "TIMEOUT",      "ERR gossipd "};

    for (size_t i = 0; i < sizeof prefixes / sizeof *prefixes; i++)
        if (reply_is_error(reply, prefixes[i]))
            return true;
    return false;
}

static int judge(struct job *j, const struct pipeline *p, int rc, const struct reply *reply)
{
    if (rc != 0 || !may_pass(reply))
        return node_check(p, &j->call->node, rc, reply, lacks);
    note_state(j, reply->text);
    return AGAIN;
}

/* Show the progress, and pause. */
static int wait_a_moment(struct job *j)
{
    uint64_t now_us = clock_mono_us();
    struct pipeline *work = &j->work;

    if (now_us >= j->progress_us + STALLED_US) {
        fprintf(stderr, "clockwise: no progress for %u s: %s; see clockwise health\n",
                STALLED_US / 1000000, state_of(j));
        return STATUS_FAILED;
    }
    if (now_us >= j->next_line_us && j->printed_count != j->state_count) {
        fprintf(stderr, "waiting: %s\n", state_of(j));
        j->printed_count = j->state_count;
        j->next_line_us = now_us + LINE_US;
    }
    if (work->pending > 0)
        pipeline_wait(&work, 1, POLL_MS);
    else
        usleep(POLL_MS * 1000);
    return AGAIN;
}

static void queue_count(const struct job *j, struct pipeline *p)
{
    pipeline_number(p, (int64_t)j->count);
    if (j->options.ordered)
        pipeline_text(p, "ORDERED");
}

static int ask_cluster(struct job *j, const char *verb, const struct reply **reply)
{
    pipeline_begin(&j->watch, 4u + j->options.ordered);
    pipeline_text(&j->watch, "CW.CLUSTER");
    pipeline_text(&j->watch, verb);
    pipeline_number(&j->watch, (int64_t)j->database);
    queue_count(j, &j->watch);
    *reply = NULL;
    int rc = pipeline_read(&j->watch, reply);

    return judge(j, &j->watch, rc, *reply);
}

/* Ask until the answer is final. */
static int await_cluster(struct job *j, const char *verb, const struct reply **reply)
{
    int status;

    while ((status = ask_cluster(j, verb, reply)) == AGAIN && (status = wait_a_moment(j)) == AGAIN)
        continue;
    return status;
}

/* CW.SHARD checks this again, atomically. So an error of DBSIZE is no reason to stop. */
static int check_empty(struct job *j)
{
    const struct reply *reply = NULL;
    int rc = pipeline_call(&j->work, &reply, "DBSIZE", NULL);

    if (rc != 0)
        return judge(j, &j->work, rc, reply);
    if (reply->type != REPLY_INTEGER || reply->number == 0)
        return STATUS_OK;
    fprintf(stderr,
            "clockwise: database %" PRIu64 " has %" PRId64 " key%s, and only an empty database can "
            "be sharded: back it up, run FLUSHDB, shard it, and restore the backup\n",
            j->database, reply->number, reply->number == 1 ? "" : "s");
    return STATUS_FAILED;
}

static void describe(const struct job *j)
{
    printf(
        "Database %" PRIu64 " %s get %" PRIu64 " shards. This cannot be undone.\n"
        "Commands, transactions and scripts stay atomic across shards. What differs:\n"
        "  - A request with keys in several shards is slower. Give related keys one {hash tag}.\n"
        "  - %s\n"
        "  - Each shard has its own revisions and its own change stream.\n"
        "  - Leases and locks stay in shard 0, and keys cannot have leases.\n"
        "  - A request fails if a shard that it needs has no majority.\n"
        "  - force-recover can leave a transaction across shards half applied.\n"
        "  - No node can return to a release without shards.\n",
        j->database, j->options.dry_run ? "would" : "will", j->count,
        j->options.ordered ? "A pipeline keeps its order, so it waits at each change of shard."
                           : "A pipeline keeps its order only within each shard; see --ordered.");
}

/* Foresee a refusal, and say what will happen. */
static int prepare(struct job *j)
{
    const struct reply *advice, *shards = NULL;
    int status = await_cluster(j, "CAN-SHARD", &advice);

    if (status == STATUS_OK)
        status = node_select(&j->work, &j->call->node, j->database);
    if (status != STATUS_OK)
        return status;
    int rc = pipeline_call(&j->work, &shards, "CW.SHARD", NULL);

    if ((status = node_check(&j->work, &j->call->node, rc, shards, lacks)) != STATUS_OK)
        return status;
    if ((uint64_t)reply_at(shards, 0)->number >= j->count) {
        printf("Database %" PRIu64 " already has %" PRIu64 " shard%s.\n", j->database, j->count,
               j->count == 1 ? "" : "s");
    } else if ((status = check_empty(j)) == STATUS_OK) {
        describe(j);
        fwrite(advice->text.data, 1, advice->text.len, stdout);
    }
    fflush(stdout);
    return status;
}

/* One step of CW.SHARD, which is sent again after an error that may pass. */
static int try_to_shard(struct job *j)
{
    const struct reply *reply = NULL;

    if (j->work.pending == 0) {
        pipeline_begin(&j->work, 2u + j->options.ordered);
        pipeline_text(&j->work, "CW.SHARD");
        queue_count(j, &j->work);
    }
    int rc = pipeline_try_read(&j->work, &reply);

    if (rc != -ERR_AGAIN)
        return judge(j, &j->work, rc, reply);
    int status = ask_cluster(j, "SHARDS-READY", &reply);

    return status == STATUS_OK ? AGAIN : status;
}

static int carry_out(struct job *j)
{
    const struct reply *reply;
    int status;

    j->work.client.timeout_ms = INT32_MAX; /* the other connection shows whether the node lives */
    while ((status = try_to_shard(j)) == AGAIN && (status = wait_a_moment(j)) == AGAIN)
        continue;
    j->progress_us = clock_mono_us();
    if (status == STATUS_OK)
        status = await_cluster(j, "SHARDS-READY", &reply);
    if (status == STATUS_OK)
        fwrite(reply->text.data, 1, reply->text.len, stdout);
    else if (status == STATUS_UNREACHABLE || clock_mono_us() >= j->progress_us + STALLED_US)
        fprintf(stderr, "clockwise: to finish, repeat this command at any node\n");
    return status;
}

int shard_run(const struct subcommand_call *call, const struct shard_options *options)
{
    struct job j = {.call = call, .options = *options, .progress_us = clock_mono_us()};

    j.next_line_us = j.progress_us + LINE_US;
    if (call->json)
        return subcommand_usage("database", "shard has no --json");
    if (call->count != 3)
        return subcommand_usage("database", "shard takes a database and a number of shards");
    if (node_parse_database(call->args[1], &j.database) != STATUS_OK)
        return STATUS_USAGE;
    if (!subcommand_parse_number(call->args[2], 1, LIMIT_SHARDS, &j.count) ||
        (j.count & (j.count - 1)) != 0)
        return subcommand_usage(
            "database", "the number of shards must be a power of two from 1 to %u", LIMIT_SHARDS);
    if (j.count == 1 && options->ordered)
        return subcommand_usage("database", "--ordered needs at least 2 shards");
    int status = node_open(&j.watch, &call->node);

    if (status == STATUS_OK) {
        status = node_open(&j.work, &call->node);
        if (status == STATUS_OK)
            status = prepare(&j);
        if (status == STATUS_OK && options->dry_run)
            printf("This was a dry run: nothing has changed.\n");
        else if (status == STATUS_OK && j.count > 1)
            status = carry_out(&j);
        pipeline_close(&j.work);
    }
    pipeline_close(&j.watch);
    return status;
}

/* clockwise database shard. The cluster does the work, after CW.SHARD. This tool checks beforehand, and shows the
 * progress. It keeps no state, so it can be repeated at any point. */
#include "tools/database/shard.h"

#include "base/err.h"
#include "core/limits.h"
#include "tools/database/wait.h"
#include "tools/lib_progress.h"

#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

static const char lacks[] = "cannot shard a database";

/* The last answer to SPLIT-PROGRESS (gossipd/admin/admin_shard.h). */
struct split {
    uint64_t shards, ordered, goal, stopped, copying_to, read_bytes, total_bytes;
};

struct job {
    const struct subcommand_call *call;
    struct shard_options options;
    uint64_t database, count;
    struct pipeline work;  /* in the database; it waits for CW.SHARD */
    struct pipeline watch; /* for CW.CLUSTER */
    struct wait wait;

    struct split split;
    struct progress progress;
    char label[48];
};

static volatile sig_atomic_t interruption;

static void on_signal(int number)
{
    interruption = number;
}

/* The functions return an exit status or WAIT_AGAIN. They have printed the reason for a failure. */

static int judge(struct job *j, const struct pipeline *p, int rc, const struct reply *reply)
{
    if (rc != 0 || reply->type == REPLY_ERROR)
        progress_clear(&j->progress);
    return wait_judge(&j->wait, p, rc, reply);
}

static int pause_job(struct job *j)
{
    if (wait_is_stalled(&j->wait))
        progress_clear(&j->progress);
    return interruption != 0 ? STATUS_FAILED : wait_pause(&j->wait, &j->work);
}

static bool names_order(const struct job *j)
{
    return j->options.ordered || j->options.unordered;
}

static void queue_count(const struct job *j, struct pipeline *p)
{
    pipeline_number(p, (int64_t)j->count);
    if (names_order(j))
        pipeline_text(p, j->options.ordered ? "ORDERED" : "UNORDERED");
}

static int query_cluster(struct job *j, const char *verb, const struct reply **reply)
{
    pipeline_begin(&j->watch, 4u + names_order(j));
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

    while ((status = query_cluster(j, verb, reply)) == WAIT_AGAIN &&
           (status = pause_job(j)) == WAIT_AGAIN)
        continue;
    return status;
}

static int request_progress(struct job *j)
{
    struct split *s = &j->split;
    uint64_t *const fields[] = {&s->shards,     &s->ordered,    &s->goal,       &s->stopped,
                                &s->copying_to, &s->read_bytes, &s->total_bytes};
    const struct reply *reply = NULL;
    char text[256], *at = text;

    pipeline_begin(&j->watch, 3);
    pipeline_text(&j->watch, "CW.CLUSTER");
    pipeline_text(&j->watch, "SPLIT-PROGRESS");
    pipeline_number(&j->watch, (int64_t)j->database);
    int rc = pipeline_read(&j->watch, &reply);
    int status = judge(j, &j->watch, rc, reply);

    if (status != STATUS_OK)
        return status;
    snprintf(text, sizeof text, "%.*s", (int)reply->text.len, (const char *)reply->text.data);
    for (size_t i = 0; i < sizeof fields / sizeof *fields; i++)
        *fields[i] = strtoull(at, &at, 10);
    return STATUS_OK;
}

static void describe(const struct job *j)
{
    printf("Database %" PRIu64 " %s get %" PRIu64
           " shards while it serves. This cannot be undone.\n",
           j->database, j->options.dry_run ? "would" : "will", j->count);
    if (j->split.shards > 1 && j->split.ordered != j->options.ordered)
        printf("A pipeline %s keeps its order across shards; see --ordered.\n",
               j->options.ordered ? "then" : "then no longer");
    if (j->split.shards > 1)
        return;
    printf(
        "Commands, transactions and scripts stay atomic across shards. What differs:\n"
        "  - A request with keys in several shards is slower. Give related keys one {hash tag}.\n"
        "  - %s\n"
        "  - Each shard has its own revisions and its own change stream.\n"
        "  - Leases and locks stay in shard 0, and keys cannot have leases.\n"
        "  - A request fails if a shard that it needs has no majority.\n"
        "  - force-recover can leave a transaction across shards half applied.\n"
        "  - No node can return to a release without shards.\n",
        j->options.ordered ? "A pipeline keeps its order, so it waits at each change of shard."
                           : "A pipeline keeps its order only within each shard; see --ordered.");
}

static void announce(const struct job *j)
{
    const struct split *now = &j->split;
    const char *will = j->options.dry_run ? "would" : "will";

    if (now->goal != 0)
        printf("Database %" PRIu64 " is being split into %" PRIu64 " shards. ", j->database,
               now->goal);
    if (now->goal == j->count)
        printf("This command %s wait for that.\n", will);
    else if (now->goal != 0 && now->shards == j->count)
        printf("This command %s cancel that.\n", will);
    else if (now->goal != 0)
        printf("This command %s change that to %" PRIu64 ".\n", will, j->count);
    else if (now->shards >= j->count)
        printf("Database %" PRIu64 " already has %" PRIu64 " shard%s.\n", j->database, j->count,
               j->count == 1 ? "" : "s");
    else
        describe(j);
}

/* Foresee a refusal, and say what will happen. */
static int prepare(struct job *j)
{
    const struct reply *advice;
    int status;

    while ((status = request_progress(j)) == WAIT_AGAIN && (status = pause_job(j)) == WAIT_AGAIN)
        continue;
    /* A split keeps the order, unless the command names another. */
    if (!names_order(j) && j->split.goal == 0)
        j->options.ordered = j->split.ordered != 0;
    if (status == STATUS_OK)
        status = await_cluster(j, "CAN-SHARD", &advice);
    if (status != STATUS_OK)
        return status;
    announce(j);
    fwrite(advice->text.data, 1, advice->text.len, stdout);
    fflush(stdout);
    return STATUS_OK;
}

/* Each copy has a bar of its own. The cluster describes the steps between them. */
static int show_progress(struct job *j)
{
    const struct split *now = &j->split, before = j->split;
    const struct reply *reply;
    int status = request_progress(j);

    if (status != STATUS_OK)
        return status;
    if (now->copying_to == 0) {
        progress_clear(&j->progress);
        status = query_cluster(j, "SHARDS-READY", &reply);
        return status == STATUS_OK ? WAIT_AGAIN : status;
    }
    if (now->copying_to != before.copying_to || now->read_bytes < before.read_bytes ||
        j->progress.label == NULL) {
        progress_clear(&j->progress);
        snprintf(j->label, sizeof j->label, "copying for %" PRIu64 " shards", now->copying_to);
        progress_start(&j->progress, j->label, false);
        j->progress.bytes_only = "read";
        j->progress.done_before = now->read_bytes;
    }
    if (now->read_bytes != before.read_bytes)
        wait_renew(&j->wait);
    j->progress.bytes = j->progress.done = now->read_bytes;
    j->progress.total = now->total_bytes;
    wait_hush(&j->wait);
    progress_show(&j->progress);
    return WAIT_AGAIN;
}

/* One step of CW.SHARD, which is sent again after an error that may pass. A split that has stopped is not begun again, because
 * it has already retried. */
static int try_to_shard(struct job *j)
{
    const struct reply *reply = NULL;

    if (j->work.pending == 0) {
        pipeline_begin(&j->work, 2u + names_order(j));
        pipeline_text(&j->work, "CW.SHARD");
        queue_count(j, &j->work);
    }
    int rc = pipeline_try_read(&j->work, &reply);

    if (rc == -ERR_AGAIN)
        return show_progress(j);
    progress_clear(&j->progress);
    if (rc == 0 && reply_is_error(reply, "TRYAGAIN the split has stopped"))
        return node_check(&j->work, &j->call->node, rc, reply, lacks);
    return judge(j, &j->work, rc, reply);
}

static void explain_departure(struct job *j, bool switched)
{
    progress_clear(&j->progress);
    if (switched || j->count <= j->split.shards) {
        fprintf(stderr, "clockwise: to wait for the rest, repeat this command at any node\n");
        return;
    }
    fprintf(stderr,
            "clockwise: %s without this command.\n"
            "  to watch it:  repeat this command at any node, or run clockwise database list\n"
            "  to cancel it: clockwise database shard %" PRIu64 " %" PRIu64 "%s\n",
            j->split.goal != 0 ? "the split goes on" : "if the split has begun, it goes on",
            j->database, j->split.shards, j->split.ordered ? " --ordered" : "");
}

static int carry_out(struct job *j)
{
    const struct sigaction action = {.sa_handler = on_signal,
                                     .sa_flags = (int)(SA_RESETHAND | SA_RESTART)};
    const struct reply *reply;
    int status = node_select(&j->work, &j->call->node, j->database);

    if (status != STATUS_OK)
        return status;
    sigaction(SIGINT, &action, NULL);
    sigaction(SIGTERM, &action, NULL);
    j->work.client.timeout_ms = INT32_MAX; /* the other connection shows whether the node lives */
    while ((status = try_to_shard(j)) == WAIT_AGAIN && (status = pause_job(j)) == WAIT_AGAIN)
        continue;
    bool switched = status == STATUS_OK;

    if (switched) {
        wait_renew(&j->wait);
        status = await_cluster(j, "SHARDS-READY", &reply);
    }
    if (status == STATUS_OK)
        fwrite(reply->text.data, 1, reply->text.len, stdout);
    else if (interruption != 0 || status == STATUS_UNREACHABLE || wait_is_stalled(&j->wait))
        explain_departure(j, switched);
    if (status != STATUS_OK && interruption != 0)
        raise(interruption);
    return status;
}

int shard_run(const struct subcommand_call *call, const struct shard_options *options)
{
    struct job j = {.call = call, .options = *options};

    wait_begin(&j.wait, &call->node, lacks);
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
    if (options->ordered && options->unordered)
        return subcommand_usage("database", "give either --ordered or --unordered");
    if (j.count == 1 && options->ordered)
        return subcommand_usage("database", "--ordered needs at least 2 shards");
    int status = node_open(&j.watch, &call->node);

    if (status == STATUS_OK) {
        status = node_open(&j.work, &call->node);
        if (status == STATUS_OK)
            status = prepare(&j);
        if (status == STATUS_OK && options->dry_run)
            printf("This was a dry run: nothing has changed.\n");
        else if (status == STATUS_OK && (j.count > 1 || j.split.goal != 0 || j.split.stopped))
            status = carry_out(&j);
        pipeline_close(&j.work);
    }
    pipeline_close(&j.watch);
    return status;
}

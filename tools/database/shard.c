/* clockwise database shard. The node does the work, in CW.SHARD. This tool checks beforehand, and waits afterwards. It
 * keeps no state, so it can be repeated at any point. */
#include "tools/database/shard.h"

#include "base/err.h"
#include "core/limits.h"
#include "tools/database/wait.h"

#include <inttypes.h>
#include <stdio.h>

static const char lacks[] = "cannot shard a database";

struct job {
    const struct subcommand_call *call;
    struct shard_options options;
    uint64_t database, count;
    struct pipeline work;  /* in the database; it waits for CW.SHARD */
    struct pipeline watch; /* for CW.CLUSTER */
    struct wait wait;
};

/* The functions return an exit status or WAIT_AGAIN. They have printed the reason for a failure. */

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

    return wait_judge(&j->wait, &j->watch, rc, *reply);
}

/* Ask until the answer is final. */
static int await_cluster(struct job *j, const char *verb, const struct reply **reply)
{
    int status;

    while ((status = ask_cluster(j, verb, reply)) == WAIT_AGAIN &&
           (status = wait_pause(&j->wait, &j->work)) == WAIT_AGAIN)
        continue;
    return status;
}

/* CW.SHARD checks this again, atomically. So an error of DBSIZE is no reason to stop. */
static int check_empty(struct job *j)
{
    const struct reply *reply = NULL;
    int rc = pipeline_call(&j->work, &reply, "DBSIZE", NULL);

    if (rc != 0)
        return wait_judge(&j->wait, &j->work, rc, reply);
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
        return wait_judge(&j->wait, &j->work, rc, reply);
    int status = ask_cluster(j, "SHARDS-READY", &reply);

    return status == STATUS_OK ? WAIT_AGAIN : status;
}

static int carry_out(struct job *j)
{
    const struct reply *reply;
    int status;

    j->work.client.timeout_ms = INT32_MAX; /* the other connection shows whether the node lives */
    while ((status = try_to_shard(j)) == WAIT_AGAIN &&
           (status = wait_pause(&j->wait, &j->work)) == WAIT_AGAIN)
        continue;
    wait_renew(&j->wait);
    if (status == STATUS_OK)
        status = await_cluster(j, "SHARDS-READY", &reply);
    if (status == STATUS_OK)
        fwrite(reply->text.data, 1, reply->text.len, stdout);
    else if (status == STATUS_UNREACHABLE || wait_is_stalled(&j->wait))
        fprintf(stderr, "clockwise: to finish, repeat this command at any node\n");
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

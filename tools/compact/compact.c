/* clockwise compact: has one node compact its database files now and erase its deleted values, and reports what that freed. */
#include "base/clock.h"
#include "base/table.h"
#include "base/varint.h"
#include "core/linearizable/group/group_place.h"
#include "tools/lib_pipeline.h"
#include "tools/lib_progress.h"
#include "tools/lib_subcommand.h"

#include <inttypes.h>
#include <stdio.h>
#include <time.h>

enum { POLL_NS = 100000000, LEADER_TIMEOUT_MS = 120000 };

/* How long the leaders may fail, and how long they may sweep. */
constexpr uint64_t RETRY_US = 10'000'000;
constexpr uint64_t SWEEP_US = 600'000'000;

static const char help[] =
    "usage: clockwise [OPTIONS] compact [--space-only] [--no-wait] [--json]\n"
    "\n"
    "Rewrite the files of one node, which erases the deleted values and frees their disk space.\n"
    "The node keeps serving. It copies one file at a time, at storage.compact_rate. If this\n"
    "command is interrupted, the node goes on. Run it once for each node.\n"
    "\n"
    "The change streams and the Raft logs hold deleted values too, so it discards them. A reader\n"
    "of changes that is two seconds behind gets COMPACTED, and an archive may need a full copy.\n"
    "Database 0 keeps the names of deleted keys until their tombstones are purged.\n"
    "\n"
    "It also compresses the values that were stored before 0.4.0 or with compression = no.\n"
    "\n"
    "  --space-only  only free space: keep the streams, logs and dictionaries, and skip files in\n"
    "                which less than 10 % or 256 KiB is free\n"
    "  --no-wait     exit when the node has started on its files\n"
    "  --json        print the result as JSON\n"
    "\n"
    "Exit status: 0 done, 1 a file could not be compacted or deleted values remain,\n"
    "2 cannot connect or log in, 64 wrong usage.\n";

enum { NO_WAIT = SUBCOMMAND_OPTION, SPACE_ONLY };

static bool no_wait, space_only;
static const struct resp_client_conf *unanswered; /* the node, until its first reply */

struct status {
    uint64_t pending, compacted, failed, freed_bytes, file_bytes, reclaimable_bytes, run, set_aside;
    bool can_erase;
};

static uint64_t field(const struct reply *map, const char *name)
{
    return (uint64_t)reply_field(map, name)->number;
}

static bool read_reply(struct pipeline *p, const struct reply **reply)
{
    if (pipeline_read(p, reply) != 0) {
        fprintf(stderr, "clockwise: lost the connection to %s: %s%s\n", p->address, p->client.why,
                unanswered != NULL ? pipeline_tls_advice(p, unanswered) : "");
        return false;
    }
    unanswered = NULL;
    return true;
}

/* Returns an exit status, and has printed the reason for any but STATUS_OK. `argument` may be NULL. */
static int request(struct pipeline *p, const char *verb, const struct buf *argument,
                   struct status *out)
{
    const struct reply *reply = NULL;

    pipeline_begin(p, argument != NULL ? 3 : 2);
    pipeline_text(p, "CW.COMPACT");
    pipeline_text(p, verb);
    if (argument != NULL)
        pipeline_word(p, buf_slice(argument));
    if (!read_reply(p, &reply))
        return STATUS_UNREACHABLE;
    if (reply_is_error(reply, "ERR unknown command")) {
        fprintf(stderr, "clockwise: %s cannot compact its files: upgrade it\n", p->address);
        return STATUS_FAILED;
    }
    if (reply->type != REPLY_ARRAY) {
        fprintf(stderr, "clockwise: %s: %.*s\n", p->address, (int)reply->text.len,
                (const char *)reply->text.data);
        return reply_is_error(reply, "NOAUTH") ? STATUS_UNREACHABLE : STATUS_FAILED;
    }
    *out = (struct status){.pending = field(reply, "pending"),
                           .compacted = field(reply, "compacted"),
                           .failed = field(reply, "failed"),
                           .freed_bytes = field(reply, "freed_bytes"),
                           .file_bytes = field(reply, "file_bytes"),
                           .reclaimable_bytes = field(reply, "reclaimable_bytes"),
                           .run = field(reply, "run"),
                           .set_aside = field(reply, "set_aside"),
                           .can_erase = reply_field(reply, "set_aside")->type == REPLY_INTEGER};
    return STATUS_OK;
}

/* The leaders' part (core/linearizable/copy/group_erasure.h). */

struct sweep {
    enum { SWEEP_NONE, SWEEP_RUNNING, SWEEP_DONE, SWEEP_FAILED } state;
    int64_t revision, index;
    uint64_t answered_us;
};

static struct sweep sweeps[GROUP_NUMBERS];

static void begin_sweep(struct group_id group)
{
    if (sweeps[group.number].state == SWEEP_NONE)
        sweeps[group.number] =
            (struct sweep){SWEEP_RUNNING, .revision = -1, .answered_us = clock_mono_us()};
}

static void fail_sweep(struct group_id group, struct slice why)
{
    fprintf(stderr, "clockwise: the deleted values of database %u may remain: %.*s\n",
            group_database(group), (int)why.len, (const char *)why.data);
    sweeps[group.number].state = SWEEP_FAILED;
}

static void take_sweep_reply(struct group_id group, const struct reply *reply)
{
    struct sweep *s = &sweeps[group.number];

    if (reply->type == REPLY_ARRAY) {
        s->revision = reply_at(reply, 0)->number;
        s->index = reply_at(reply, 2)->number;
        s->state = s->index != 0 ? SWEEP_DONE : SWEEP_RUNNING;
        s->answered_us = clock_mono_us();
        for (uint32_t shard = 1; shard < reply_at(reply, 1)->number && shard < LIMIT_SHARDS;
             shard++)
            begin_sweep(group_of_shard(group_database(group), shard));
    } else if (reply_is_error(reply, "ERR the cluster has no linearizable database")) {
        s->state = SWEEP_DONE;
    } else if (clock_mono_us() >= s->answered_us + RETRY_US) {
        fail_sweep(group, reply->text);
    }
}

/* Ask each leader that is not done, and set *count to their number. False if the connection is lost. */
static bool poll_leaders(struct pipeline *p, uint32_t *count)
{
    static struct group_id asked[GROUP_NUMBERS];
    const struct reply *reply;

    *count = 0;
    for (uint32_t number = 0; number < GROUP_NUMBERS && !pipeline_full(p); number++) {
        if (sweeps[number].state != SWEEP_RUNNING)
            continue;
        asked[(*count)++] = group_id(number);
        pipeline_begin(p, 6);
        pipeline_text(p, "CW.COMPACT");
        pipeline_text(p, "DATABASE");
        pipeline_number(p, group_database(group_id(number)));
        pipeline_text(p, "SHARD");
        pipeline_number(p, group_shard(group_id(number)));
        pipeline_number(p, sweeps[number].revision);
    }
    for (uint32_t i = 0; i < *count; i++) {
        if (!read_reply(p, &reply))
            return false;
        take_sweep_reply(asked[i], reply);
    }
    return true;
}

/* Append the argument of ERASE to `indexes`. STATUS_FAILED: some databases have not been swept. */
static int sweep_databases(struct pipeline *p, struct buf *indexes)
{
    const uint64_t until_us = clock_mono_us() + SWEEP_US;
    int status = STATUS_OK;

    for (uint32_t database = 0; database < LIMIT_DATABASES; database++)
        begin_sweep(group_of(database));
    p->client.timeout_ms = LEADER_TIMEOUT_MS;
    for (uint32_t count = 1; count > 0 && clock_mono_us() < until_us;) {
        if (!poll_leaders(p, &count))
            return STATUS_UNREACHABLE;
        if (count > 0)
            nanosleep(&(struct timespec){.tv_nsec = POLL_NS}, NULL);
    }
    for (uint32_t number = 0; number < GROUP_NUMBERS; number++) {
        if (sweeps[number].state == SWEEP_RUNNING)
            fail_sweep(group_id(number), slice_str("its leader is still deleting rows"));
        if (sweeps[number].index != 0 &&
            (buf_append_varint(indexes, number) != 0 ||
             buf_append_varint(indexes, (uint64_t)sweeps[number].index) != 0))
            fail_sweep(group_id(number), slice_str("out of memory"));
        if (sweeps[number].state == SWEEP_FAILED)
            status = STATUS_FAILED;
    }
    return status;
}

/* The node's part. */

static int wait_for_end(struct pipeline *p, const struct status *first, struct status *now)
{
    const struct timespec pause = {.tv_nsec = POLL_NS};
    struct progress progress;

    progress_start(&progress, "compacting", false);
    progress.bytes_only = "freed";
    while (now->pending > 0) {
        nanosleep(&pause, NULL);
        int status = request(p, "STATUS", NULL, now);

        if (status == STATUS_OK && now->run != first->run) {
            fprintf(stderr, "clockwise: a worker of %s has restarted; run the command again\n",
                    p->address);
            status = STATUS_FAILED;
        }
        if (status != STATUS_OK) {
            progress_clear(&progress);
            return status;
        }
        progress.bytes = now->freed_bytes - first->freed_bytes;
        progress.done = now->compacted - first->compacted + now->failed - first->failed;
        progress.total = progress.done + now->pending;
        progress_show(&progress);
    }
    progress_clear(&progress);
    return STATUS_OK;
}

static int report(const struct pipeline *p, bool json, const struct status *first,
                  const struct status *last)
{
    uint64_t compacted = last->compacted - first->compacted, failed = last->failed - first->failed;
    uint64_t freed = last->freed_bytes - first->freed_bytes;
    uint64_t set_aside = space_only || no_wait ? 0 : last->set_aside;
    char freed_text[TABLE_NUMBER], size_text[TABLE_NUMBER], free_text[TABLE_NUMBER];

    if (json)
        printf("{\"compacted\":%" PRIu64 ",\"failed\":%" PRIu64 ",\"pending\":%" PRIu64
               ",\"freed_bytes\":%" PRIu64 ",\"file_bytes\":%" PRIu64
               ",\"reclaimable_bytes\":%" PRIu64 ",\"set_aside\":%" PRIu64 "}\n",
               compacted, failed, last->pending, freed, last->file_bytes, last->reclaimable_bytes,
               set_aside);
    else if (no_wait)
        printf("Compaction has started. INFO persistence shows its progress.\n");
    else
        printf("Compacted %" PRIu64 " file%s and freed %s.\n"
               "The database files now take %s, of which %s is free pages.\n",
               compacted, compacted == 1 ? "" : "s", number_bytes(freed_text, freed),
               number_bytes(size_text, last->file_bytes),
               number_bytes(free_text, last->reclaimable_bytes));
    if (failed > 0)
        fprintf(stderr,
                "clockwise: %s could not compact %" PRIu64 " file%s; its log says why. A file "
                "needs free disk space of about twice its rows.\n",
                p->address, failed, failed == 1 ? "" : "s");
    if (set_aside > 0)
        fprintf(stderr,
                "clockwise: deleted values may remain in the folders quarantine and superseded of "
                "%s: delete their content if you no longer need it\n",
                p->address);
    return failed > 0 || set_aside > 0 || fflush(stdout) != 0 ? STATUS_FAILED : STATUS_OK;
}

/* *swept becomes the status of the leaders' part. The node erases what it can even if that has failed. */
static int start_erasure(struct pipeline *p, struct status *first, int *swept)
{
    struct buf indexes = {0};
    struct status before;
    int status = request(p, "STATUS", NULL, &before);

    if (status != STATUS_OK)
        return status;
    if (!before.can_erase) {
        fprintf(stderr,
                "clockwise: %s cannot erase deleted values: upgrade it, or pass --space-only\n",
                p->address);
        return STATUS_FAILED;
    }
    *swept = sweep_databases(p, &indexes);
    status = *swept == STATUS_UNREACHABLE ? *swept : request(p, "ERASE", &indexes, first);
    buf_free(&indexes);
    return status;
}

static int compact(struct pipeline *p, bool json)
{
    struct status first = {0};
    int swept = STATUS_OK;
    int status = space_only ? request(p, "START", NULL, &first) : start_erasure(p, &first, &swept);
    struct status last = first;

    if (status == STATUS_OK && !no_wait)
        status = wait_for_end(p, &first, &last);
    if (status == STATUS_OK)
        status = report(p, json, &first, &last);
    return status != STATUS_OK ? status : swept;
}

static int run(const struct subcommand_call *call)
{
    struct pipeline p;
    int status = STATUS_UNREACHABLE;

    if (call->count > 0)
        return subcommand_usage("compact", "compact takes no arguments");
    unanswered = &call->node;
    if (pipeline_open(&p, &call->node) == 0)
        status = compact(&p, call->json);
    else
        fprintf(stderr, "clockwise: %s: %s%s\n", p.address, p.client.why,
                pipeline_tls_advice(&p, &call->node));
    pipeline_close(&p);
    return status;
}

static int take_option(int val, const char *argument)
{
    (void)argument;
    no_wait |= val == NO_WAIT;
    space_only |= val == SPACE_ONLY;
    return 0;
}

static const struct option options[] = {
    {"no-wait", no_argument, NULL, NO_WAIT}, {"space-only", no_argument, NULL, SPACE_ONLY}, {0}};

const struct subcommand subcommand_compact = {.name = "compact",
                                              .help = help,
                                              .json = true,
                                              .options = options,
                                              .option = take_option,
                                              .run = run};

/* clockwise compact: has one node compact its database files now, and reports what that freed. */
#include "base/table.h"
#include "tools/lib_pipeline.h"
#include "tools/lib_progress.h"
#include "tools/lib_subcommand.h"

#include <inttypes.h>
#include <stdio.h>
#include <time.h>

enum { POLL_NS = 100000000 };

static const char help[] =
    "usage: clockwise [OPTIONS] compact [--no-wait] [--json]\n"
    "\n"
    "Compact the database files of one node now, and report the disk space that was freed.\n"
    "The node keeps serving. It copies one file at a time, at storage.compact_rate, and skips\n"
    "files in which less than 10 % or 256 KiB is free. If this command is interrupted, the node\n"
    "goes on. Run it once for each node.\n"
    "\n"
    "It also compresses the values that were stored before 0.4.0 or with compression = no,\n"
    "whether or not their file has free pages.\n"
    "\n"
    "Tombstones stay until they are purged. A linearizable database frees large deleted values\n"
    "and flushed keys in the background, so give it a moment first.\n"
    "\n"
    "  --no-wait   start the compaction and exit\n"
    "  --json      print the result as JSON\n"
    "\n"
    "Exit status: 0 done, 1 a file could not be compacted, 2 cannot connect or log in,\n"
    "64 wrong usage.\n";

static bool no_wait;
static const struct resp_client_conf *unanswered; /* the node, until its first reply */

struct status {
    uint64_t pending, compacted, failed, freed_bytes, file_bytes, reclaimable_bytes, run;
};

static uint64_t field(const struct reply *map, const char *name)
{
    return (uint64_t)reply_field(map, name)->number;
}

/* Returns an exit status, and has printed the reason for any but STATUS_OK. */
static int request(struct pipeline *p, const char *verb, struct status *out)
{
    const struct reply *reply = NULL;

    if (pipeline_call(p, &reply, "CW.COMPACT", verb, NULL) != 0) {
        fprintf(stderr, "clockwise: lost the connection to %s: %s%s\n", p->address, p->client.why,
                unanswered != NULL ? pipeline_tls_advice(p, unanswered) : "");
        return STATUS_UNREACHABLE;
    }
    unanswered = NULL;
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
                           .run = field(reply, "run")};
    return STATUS_OK;
}

static int wait_for_end(struct pipeline *p, const struct status *first, struct status *now)
{
    const struct timespec pause = {.tv_nsec = POLL_NS};
    struct progress progress;

    progress_start(&progress, "compacting", false);
    progress.bytes_only = "freed";
    while (now->pending > 0) {
        nanosleep(&pause, NULL);
        int status = request(p, "STATUS", now);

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
    char freed_text[TABLE_NUMBER], size_text[TABLE_NUMBER], free_text[TABLE_NUMBER];

    if (json)
        printf("{\"compacted\":%" PRIu64 ",\"failed\":%" PRIu64 ",\"pending\":%" PRIu64
               ",\"freed_bytes\":%" PRIu64 ",\"file_bytes\":%" PRIu64
               ",\"reclaimable_bytes\":%" PRIu64 "}\n",
               compacted, failed, last->pending, freed, last->file_bytes, last->reclaimable_bytes);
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
    return failed > 0 || fflush(stdout) != 0 ? STATUS_FAILED : STATUS_OK;
}

static int compact(struct pipeline *p, bool json)
{
    struct status first = {0};
    int status = request(p, "START", &first);
    struct status last = first;

    if (status == STATUS_OK && !no_wait)
        status = wait_for_end(p, &first, &last);
    return status == STATUS_OK ? report(p, json, &first, &last) : status;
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
    no_wait |= val == SUBCOMMAND_OPTION;
    return 0;
}

static const struct option options[] = {{"no-wait", no_argument, NULL, SUBCOMMAND_OPTION}, {0}};

const struct subcommand subcommand_compact = {.name = "compact",
                                              .help = help,
                                              .json = true,
                                              .options = options,
                                              .option = take_option,
                                              .run = run};

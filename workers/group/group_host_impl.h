/* What group_host.c and group_engine.c share. */
#ifndef CLOCKWISE_WORKERS_GROUP_GROUP_HOST_IMPL_H
#define CLOCKWISE_WORKERS_GROUP_GROUP_HOST_IMPL_H

#include "workers/group/group_host.h"
#include "workers/group/group_report.h"
#include "workers/script/script_runner.h"

#define RANDOM_WORDS 32

/* The pool has as many runners as requests have ever been unfinished at once. Each has two stacks and a thread. */
struct pooled_runner {
    struct pooled_runner *next;
    struct script_runner *runner;
    struct group_id group; /* that uses it, or has used it last */
    uint32_t database;     /* of that request; a request across shards has no real group */
    const struct update_script *update; /* that it runs for the available database, or NULL */
};

struct group_host {
    struct worker *w;
    struct group_set *set;
    struct group_store *store;
    bool has_view;

    struct loop_hook hook;
    struct loop_timer timer;
    struct loop_watch store_watch, recovery_watch, script_watch;
    int recovery_fd;
    int script_fd;   /* the scripts' threads write it */
    uint64_t due_ms; /* what the timer is armed for */
    uint64_t hand_over_until_us;
    uint64_t yield_us; /* the end of this iteration's time slice for the scripts of shards */

    struct buf unfetched; /* the tokens of the fetches that have found the read pool full */
    struct loop_timer unfetched_timer;

    uint64_t random[RANDOM_WORDS];
    uint32_t random_left;
    struct log_limit garbage_log;
    struct group_report report;
    struct pooled_runner *runners;
};

void group_engine_attach(struct worker *w);

#endif

/* The run with incremental backups. A simulated tool makes recovery points of the sharded database, before and after its split. */
#ifndef CLOCKWISE_TESTS_GROUP_ARCHIVES_ARCHIVES_H
#define CLOCKWISE_TESTS_GROUP_ARCHIVES_ARCHIVES_H

#include "core/linearizable/copy/group_archive.h"
#include "tests/group/memory_items.h"
#include "tests/group/sharded.h"

/* A part of the number of a direct request. */
#define ARCHIVE_TOKEN ((uint64_t)1 << 20)

/* The writer sets the keys that start with this letter in one command, and to one value. */
#define ARCHIVE_ATOMIC 'm'

struct archive_point {
    uint64_t id;
    uint32_t shards;
    bool full;
    struct archive_shard {
        struct items rows; /* what a restore would load */
        struct group_mark mark;
        uint64_t start, keys;
    } shard[1 << SHARD_BITS];
};

/* archive_run.c */
void archive_run(void);
/* Let the time pass while the writer goes on. */
void archive_run_for(uint64_t ms);

/* archive_tool.c. Make the point that follows `last`. False if a request has failed. Free it in either case. */
bool archive_tool_make_point(const struct archive_point *last, struct archive_point *next);
void archive_tool_free_point(struct archive_point *point);
void archive_tool_reply(uint64_t token, int status, struct slice reply);

/* archive_check.c. The running worker has applied an entry to this disk. */
void archive_check_applied(const struct memory_disk *disk);
void archive_check_point(const struct archive_point *point, uint64_t started_ms);
void archive_check_atomic(const struct archive_point *point);

#endif

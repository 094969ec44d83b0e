/* Reads an append-only file of Redis or Valkey (redis.io, "Redis persistence"): an optional snapshot, and the commands since.
 * From Redis 7.0 on, these are several files, which a manifest lists.
 *
 *   aof.c       the lines of a manifest, and the commands
 *   aof_open.c  finds the files behind a path
 *
 * The commands are checked and copied into one spool file, in the format of the replication stream. */
#ifndef CLOCKWISE_TOOLS_MOVE_FORMAT_AOF_H
#define CLOCKWISE_TOOLS_MOVE_FORMAT_AOF_H

#include "tools/move/format/rdb_file.h"

#include <limits.h>

#define AOF_ALTERNATIVE "load the file into a Redis, and import from that"

struct aof {
    /* Set by the caller. A command that cannot be replayed is an error only if it concerns these keys. */
    const char *spool_directory, *match;
    bool all_databases;
    uint32_t database;

    int fd; /* of the spool file; the caller sets it to -1, and closes it */
    uint64_t size, writes;
    bool lacks_increments; /* the path is only a base, and other files may have later writes */
    char part[NAME_MAX +
              1]; /* the file of a directory that was read last; empty for a single file */
};

struct aof_part {
    char name[NAME_MAX + 1];
    char type; /* b: the base; i: the commands after it; h: obsolete */
    int64_t number;
};

/* Removes the next file from the text of a manifest. Returns 0, -ERR_NOTFOUND at its end, or -ERR_FORMAT. */
int aof_take_part(struct slice *rest, struct aof_part *part);

/* Adds the commands from `start` to the end of the file. If one is cut short or cannot be replayed, the file fails. */
bool aof_add_commands(struct aof *a, struct rdb_file *file, uint64_t start);

/* Opens and checks an RDB file, an append-only file, an appendonlydir or its manifest. "-" is standard input. *base gets the
 * snapshot, which has no sections if there is none, and the reason of any failure. */
bool aof_open(struct aof *a, struct rdb_file *base, const char *path);

#endif

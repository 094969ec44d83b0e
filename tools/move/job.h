/* One run of `clockwise import` or `clockwise export`. */
#ifndef CLOCKWISE_TOOLS_MOVE_JOB_H
#define CLOCKWISE_TOOLS_MOVE_JOB_H

#include "tools/move/copy/rdb_output.h"
#include "tools/move/import/exclusion.h"
#include "tools/move/import/follow.h"
#include "tools/move/server/url.h"

struct job {
    /* From the command line. */
    const char *name;
    struct url url;
    const char *path;   /* of the file or directory that is the source, or NULL */
    const char *master; /* the name of the primary at a Sentinel, or NULL */
    struct follow_options options;
    struct rdb_output output; /* its path is NULL unless the target is a file */
    struct server_nodes nodes;
    bool follow, verify, quiet, base_only, scans, allows_writes;
    struct copy copy;
    struct server *node, *remote; /* the copy's source and target, in either order */

    bool checks_presence;  /* the keys have been copied, and the target may have lost some */
    uint64_t source_bytes; /* of the memory of a server; 0: unknown */
    bool can_continue;     /* the target still has the position of --follow */
    struct exclusion exclusion;
    struct sentinel sentinel;
    struct rdb_file file;
    struct aof aof;       /* the commands after the file's snapshot */
    struct buf databases; /* struct layout_database[]: those of the source that have keys */

    /* Of a Redis Cluster source. */
    struct resp_client_conf seed; /* the node in the URL */
    struct buf primaries;         /* struct layout_address[] */
    uint16_t owners[LIMIT_SLOTS];
};

/* Returns the exit status. */
int job_run(struct job *job);

/* The same for `clockwise import --end`. It needs only the target, and takes a bit for each database. */
int job_end_imports(struct job *job, uint32_t databases);

#endif

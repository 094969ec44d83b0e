/* When and how fast one LMDB file is compacted. Vnodes and group replicas each have a struct compaction.
 *
 *   loop: compaction_due() ─► compaction_start() ─► thread: compaction_run() ─► loop: compaction_collect()
 *
 * Each round is one short job of the thread that writes the file, so flushes go on between them. The first
 * job takes a lock on DATA_DIR/vnodes, which makes a node compact one file at a time. The next ones convert
 * old formats and merge the sorted runs, so the owner treats each job as a flush: it makes room in the map, and resets its reader afterwards. The next to last
 * switches files (store/lmdb/lmdb_copy.h). The last closes the old file, which frees its blocks. */
#ifndef CLOCKWISE_STORE_COMPACT_COMPACTION_H
#define CLOCKWISE_STORE_COMPACT_COMPACTION_H

#include "base/copy_throttle.h"
#include "base/token_bucket.h"
#include "store/compact/compaction_conf.h"
#include "store/lmdb/lmdb_copy.h"
#include "store/runs/runs_write.h"

#define COMPACTION_NEVER UINT64_MAX

/* How the owner's flushes write. */
struct compaction_format {
    enum runs_encoding encoding;
    uint64_t btree_bytes; /* the limit of runs_policy_converts() */
};

/* All zero at first. */
struct compaction {
    /* The loop's. */
    bool asked;   /* by an operator */
    bool forced;  /* with `asked`: it is worth it without free pages: those in use are half empty */
    bool erases;  /* with `asked`: see compaction_erase() */
    bool running; /* it has the node's lock */
    bool failing; /* the last attempt failed, and the log says so */
    uint64_t garbage_bytes; /* in the file's runs; the owner keeps it up to date */
    struct compaction_format format;
    bool is_outdated;
    struct token_bucket bandwidth;
    struct copy_throttle throttle;
    uint64_t next_us;
    uint64_t sparse_us;           /* since when the file has been mostly free pages; 0: it is not */
    uint64_t done_us, done_bytes; /* the last compaction, and the file's size after it */

    /* The thread's, from compaction_start() until compaction_collect(). */
    struct compaction_job {
        size_t step_bytes;
        uint64_t reserve_bytes;
        bool cancel, erases;
        struct compaction_format format;

        int status; /* -ERR_AGAIN: more jobs follow; -ERR_BUSY: another file has the lock */
        uint64_t copied, freed;
        struct lmdb_env *fresh; /* after the switch */

        bool is_converted;
        bool has_distrusted, has_replaced; /* the file's dictionaries */
        struct run_key unrecoded, unreplaced;
        struct runs_place unmerged;
        struct lmdb_copy *copy;
        struct lmdb_env *retired;
        bool locked, regains_room;
        int lock_fd;
    } job;
};

/* Call it before compaction_due(). An operator's request then converts a file in an older format, also without free pages. */
void compaction_set_format(struct compaction *c, struct compaction_format format,
                           const struct runs_stats *file);

/* Request a compaction after which the file has nothing of the rows that are deleted in it now. It runs also without free pages,
 * and replaces the file's dictionaries. */
void compaction_erase(struct compaction *c);

/* When is the next job due, for a file of this size with so many bytes of free pages? It drops an operator's
 * request if there is too little to free. */
uint64_t compaction_due(struct compaction *c, const struct compaction_conf *conf, uint64_t now_us,
                        uint64_t file_bytes, uint64_t free_bytes);

/* Fill in the job. The copy leaves `reserve_bytes` of the disk free. `cancel` ends a running compaction. */
void compaction_start(struct compaction *c, const struct compaction_conf *conf,
                      uint64_t reserve_bytes, bool cancel);

struct compaction_file {
    struct lmdb_env *env;
    const char *folder, *data_dir;
    /* Changes the complete copy before the switch. May be NULL. */
    int (*seal)(void *arg, struct lmdb_env *copy);
    void *arg;
    /* Moves about so many bytes from the B-tree of LMDB_DATA into runs, and syncs. */
    int (*convert)(void *arg, uint64_t bytes);
    size_t (*summary_len)(struct slice key, struct slice value); /* as in struct runs_options */
    bool shares_dictionaries;                                    /* likewise */
};

/* Do the job. It blocks. Returns the new environment if this job has switched files, else NULL. */
struct lmdb_env *compaction_run(struct compaction *c, const struct compaction_file *file);

/* Take in the job's result. After a switch it replaces *env, which ends the validity of all slices into it, and
 * returns true. `kind` and `number` name the file in the log. */
bool compaction_collect(struct compaction *c, const struct compaction_conf *conf, uint64_t now_us,
                        struct lmdb_env **env, struct compaction_stats *stats, const char *kind,
                        uint32_t number);

/* Call it before the file's environment is closed. It blocks if a compaction is running. */
void compaction_close(struct compaction *c);

#endif

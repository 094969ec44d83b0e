/* The parts of `clockwise restore`. A function that returns false has printed the reason. */
#ifndef CLOCKWISE_TOOLS_BACKUP_RESTORE_RESTORE_H
#define CLOCKWISE_TOOLS_BACKUP_RESTORE_RESTORE_H

#include "core/linearizable/value/data_restore.h"
#include "tools/backup/cluster/job.h"
#include "tools/backup/restore/row_router.h"
#include "tools/backup/restore/ttl_shift.h"

/* A run is one restore with all its repetitions. The cluster stores its number, which has these parts. */
#define RESTORE_RUN_SELECTIVE INT64_MIN                   /* --db */
#define RESTORE_RUN_BACKUP    INT64_C(0x7fffffff00000000) /* a hash of the point and the options */
#define RESTORE_RUN_COMMAND   INT64_C(0xffffc000) /* a hash of the point and the text of --at */
#define RESTORE_RUN_SERIAL    INT64_C(0x3ffc)     /* tells it from finished runs */
#define RESTORE_RUN_ORDINARY  2 /* unless it replaces, and has found the cluster without keys */
#define RESTORE_RUN_REPLACES  1

/* A block of database 0 holds neighbouring keys, which one worker coordinates. So several parts of the ring are sent at once. */
#define RESTORE_LANES 4

/* The keys of a sorted import, in place of files. Its readers return -ERR_NOTFOUND at the end. */
struct restore_feed {
    uint64_t seed;
    uint64_t keys;        /* of an available database */
    int64_t import_token; /* for COMMIT */

    /* The next row in order, or with `rewinds` the first, and the slot of its key. */
    int (*next)(void *arg, bool rewinds, struct archive_row *row, uint32_t *slot);

    /* For an available database: the next record of a lane, in the order of the ring. */
    int (*next_record)(void *arg, uint32_t lane, struct slice *record);

    /* It runs regularly, and with `commits` before each COMMIT. False ends the work without a message. */
    bool (*proceed)(void *arg, bool commits);
    void *arg;
};

/* restore_abort.c: end the unfinished restores of the databases in this bit mask. */
bool restore_abort(struct job *job, uint32_t databases);

/* A number that each abort of these databases changes. */
bool restore_abort_read_last(struct job *job, uint32_t databases, uint64_t *last);

/* restore_objects.c: an available database 0. */

/* Close the database to clients, which stops any other restore of it, and open it again. */
bool restore_objects_close(struct job *job);
bool restore_objects_open(struct job *job);

/* The run in the marker key, or 0. */
bool restore_objects_run(struct job *job, int64_t *run);

/* Write the marker key, or delete it if `run` is 0. */
bool restore_objects_mark(struct job *job, int64_t run);

bool restore_objects_exist(struct job *job, bool *exist);

/* Delete all keys but the marker. */
bool restore_objects_delete(struct job *job);

/* Load the files, or else the feed, which has no run and no marker. */
bool restore_objects_load(struct job *job, int64_t run, struct ttl_shift *shift,
                          const struct restore_feed *feed);

/* restore_rows.c: a linearizable database. */

/* What a backup holds of a linearizable database. */
struct restore_source {
    uint32_t database;                /* in the cluster */
    const struct archive_file *files; /* in the order to apply them */
    uint32_t count;                   /* 0 if the backup lacks the database */
    struct archive_totals totals;
    struct restore_feed *feed;   /* or NULL */
    struct data_config settings; /* the last ones in the files */

    struct ttl_shift shift;
    struct row_router router;
    bool has_learned; /* the router has seen all records */
};

/* Of all shards of a database in the cluster. */
struct restore_status {
    int64_t keys;
    uint32_t shards;
    struct restore_shard_status {
        int64_t run;
        enum data_restore_phase phase;
        bool has_settings, is_unused; /* a leader of an earlier release reports neither */
        struct data_config settings;
    } shard[LIMIT_SHARDS];
};

bool restore_rows_status(struct job *job, uint32_t database, struct restore_status *status);

/* How many shards are in this phase of this run, or of any if `run` is 0. */
uint32_t restore_rows_count(const struct restore_status *status, int64_t run,
                            enum data_restore_phase phase);

/* Both of these leave out the shards that this run has opened already. */

/* Empty the database and close it to clients. */
bool restore_rows_begin(struct job *job, int64_t run, struct restore_source *source);

/* Load the files and open the database. */
bool restore_rows_load(struct job *job, int64_t run, struct restore_source *source);

/* restore_settings.c: the settings of a linearizable database. */

/* Show it each record of the files, in order. 0 or -ERR_FORMAT. */
[[nodiscard]] int restore_settings_learn(struct restore_source *source,
                                         const struct data_effect *record);

/* The settings that the database has after the restore. */
struct data_config restore_settings_choose(const struct restore_source *source,
                                           const struct restore_status *status);

/* Warn if those differ from the backup's. */
bool restore_settings_report(struct job *job, const struct restore_source *source);

#endif

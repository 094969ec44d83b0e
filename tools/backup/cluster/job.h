/* What `clockwise backup` and `clockwise restore` share: options, the connection, messages and retries.
 * A function that returns false has printed the reason. */
#ifndef CLOCKWISE_TOOLS_BACKUP_CLUSTER_JOB_H
#define CLOCKWISE_TOOLS_BACKUP_CLUSTER_JOB_H

#include "core/available/object/object_backup.h"
#include "tools/backup/format/backup_files.h"
#include "tools/lib_gate.h"
#include "tools/lib_progress.h"
#include "tools/lib_subcommand.h"

#include <signal.h>

#define JOB_MARKER OBJECT_BACKUP_MARKER
#define JOB_MARKER_FOUND                                                                           \
    "a restore of this cluster is unfinished. If it has stopped, run clockwise restore again, or " \
    "end it with clockwise restore --abort"

#define JOB_CANCELLED "this restore was cancelled by FLUSHDB, FLUSHALL, --abort or another restore"

#define JOB_DEFAULT_RATE (1u << 30)
#define JOB_PAGE_BYTES   ((size_t)256 << 10) /* of plain rows, unless job_page_bytes() says more */
#define JOB_PAGE_MOST    ((size_t)4 << 20)
#define JOB_WINDOW_MOST  ((size_t)8 << 20)

enum job_option {
    JOB_RATE = SUBCOMMAND_OPTION,
    JOB_RETRY_FOR,
    JOB_QUIET,
    JOB_VERIFY,
    JOB_DATA_DIR,
    JOB_ALLOW_PARTIAL,
    JOB_REPLACE,
    JOB_SKIP_USERS,
    JOB_USERS_ONLY,
    JOB_REPLACE_USERS,
    JOB_INCREMENTAL,
    JOB_FOLLOW,
    JOB_EVERY,
    JOB_KEEP,
    JOB_NEW_BASE,
    JOB_LIST,
    JOB_SINCE,
    JOB_UNTIL,
    JOB_AT,
    JOB_ABORT,
    JOB_SHIFT_TTLS,
    JOB_DB,
    JOB_INTO
};

struct job {
    const char *name; /* of the subcommand */
    const volatile sig_atomic_t
        *interrupted; /* ends a copy of rows without a message; may be NULL */
    uint64_t retry_for_us;
    uint32_t timeout_ms;         /* for a reply on a new connection; 0: the default */
    uint64_t store_retry_for_us; /* 0 without --retry-for */
    bool quiet, verify, allow_partial, replace, skips_users;
    _Atomic bool is_cancelled; /* it has failed with JOB_CANCELLED */
    uint32_t only;             /* a bit for each database of --db; 0: all */
    struct throttle throttle;
    _Atomic uint64_t interval_us; /* of --follow, for scan_throttle.h; 0 after a signal */
    struct progress progress;
    struct archive archive;

    const struct resp_client_conf *conf;
    struct pipeline node;
    uint64_t connected_us; /* when job_connect() has opened it */
    uint32_t reconnects;
    bool has_lost_connection;
    bool lacks_direct_route; /* job_open_leader() has failed to connect */
    int status;              /* the exit status after a failure */

    /* The cluster. */
    char cluster[LIMIT_NAME], node_name[LIMIT_NAME]; /* the second may be empty */
    uint64_t cluster_id; /* tells clusters of one name apart; 0: unknown */
    uint32_t partitions, databases;
    bool db0_linearizable;
    uint8_t protocol; /* that all members speak; 0: unknown */
    uint8_t shard_bits[LIMIT_DATABASES];
    uint64_t started_ms; /* by the node's clock */
    uint32_t dcs;        /* the node's own data centre is number 0 */
    char dc_names[LIMIT_DATACENTERS][LIMIT_NAME];
    uint32_t skipped_dcs; /* a bit for each that --allow-partial has excused */

    /* A recovery point also goes on without members that have been absent for this long. */
    bool skips_absent;
    uint64_t absent_for_us;

    uint32_t
        flushed_scripts; /* a bit for each database of the backup whose rows of scripts are void */

    /* Of a restore. The function sees each block that is verified. It returns 0, -ERR_NOMEM or -ERR_FORMAT. */
    int (*inspect)(const struct archive_file *file, struct slice records);
    uint64_t expired_keys;
    struct gate_request gate; /* while it has a token, each new connection enters it */

    _Atomic bool has_advanced;         /* a step has moved data */
    _Atomic uint64_t failing_since_us; /* 0: the last step has succeeded */
    char error[512];                   /* the last error reply */
};

#define JOB_INIT(subcommand)                                                                       \
    {                                                                                              \
        .name = (subcommand), .retry_for_us = 20000000,                                            \
        .throttle = {.per_second = JOB_DEFAULT_RATE}, .archive = {.dir = -1},                      \
        .status = STATUS_FAILED                                                                    \
    }

#define JOB_OPTIONS_HELP                                                                           \
    "  --rate BYTES         uncompressed bytes per second (default 1gb; 0: no limit)\n"            \
    "  --retry-for TIME     how long to wait for nodes (default 20s) and the store (2m to 15m)\n"  \
    "  --quiet              print only warnings and errors\n"

/* As struct subcommand's `option`. */
int job_option(struct job *job, int val, const char *argument);

/* Print a line on standard error. The first returns false. */
bool job_fail(struct job *job, const char *format, ...) __attribute__((format(printf, 2, 3)));
void job_warn(struct job *job, const char *format, ...) __attribute__((format(printf, 2, 3)));

/* Returns `ok`, and prints job->archive.why unless it is true. */
bool job_archive_ok(struct job *job, bool ok);

/* Open job->node, and ask for the cluster's properties. */
bool job_connect(struct job *job, const struct resp_client_conf *conf);

/* Ask for job->shard_bits again. An error reply leaves them and job->error as they are. */
bool job_refresh_shards(struct job *job);

/* Ask for the time of the node's clock. */
bool job_read_time(struct job *job, uint64_t *now_ms);

/* Queue "NAME DATABASE n" on job->node, and "SHARD s" if the database has shards. `more` words must follow. */
void job_begin_command(struct job *job, const char *name, uint32_t database, uint32_t shard,
                       size_t more);

/* The same on another connection. */
void job_begin_command_on(const struct job *job, struct pipeline *p, const char *name,
                          uint32_t database, uint32_t shard, size_t more);

/* Open another connection. Close it in either case. */
bool job_open(struct job *job, struct pipeline *p);

/* Connect to the worker that probably leads a shard, which saves its data a hop. job->node must have no pending reply. It prints
 * nothing. NULL if that is job->node's own worker, cannot be reached, or would bypass a proxy. */
struct pipeline *job_open_leader(struct job *job, uint32_t database, uint32_t shard,
                                 uint32_t timeout_ms);
void job_close_leader(struct pipeline **p); /* *p may be NULL, and is so afterwards */

/* Tie a connection to job->gate, so that the node closes it if the restore is aborted. */
bool job_enter_gate(struct job *job, struct pipeline *p);

/* Read a reply. False if the connection has failed. A backup replaces job->node for up to --retry-for, counts that in
 * job->reconnects, and repeats its pending requests. The nodes may execute the first copies at any later time. */
bool job_receive(struct job *job, struct pipeline *p, const struct reply **reply);

/* The same, and an error reply is copied to job->error. */
bool job_read(struct job *job, struct pipeline *p, const struct reply **reply);

/* The two halves of job_read(), for a caller that reads by itself. The second returns false. */
void job_note_error(struct job *job, const struct reply *reply);
bool job_lost_connection(struct job *job, const struct pipeline *p);

/* Can the cause of job->error pass by itself? */
bool job_error_is_transient(const struct job *job);

/* Pause before another attempt. Returns false, and prints nothing, once attempts have failed for --retry-for. */
bool job_may_retry(struct job *job);

/* Both of these. If the answer is no, it prints job->error after `subject`. */
bool job_retry(struct job *job, const char *subject);

/* Sleep for the rate limit. The jobs of all threads that wait for it get equal shares. */
void job_throttle(struct job *job, uint64_t bytes);

/* Report that a step has succeeded, which has moved this many bytes. It may sleep for the rate limit. */
void job_advance(struct job *job, uint64_t bytes);

/* A request that was sent at `sent_us` has its reply. *least_us keeps the shortest round trip, and is 0 at first. */
void job_note_round_trip(uint64_t *least_us, uint64_t sent_us);

/* The bytes to keep in flight, at most JOB_WINDOW_MOST. More would only queue in front of the clients' requests. */
size_t job_window_bytes(const struct job *job, uint64_t round_trip_us);

/* Is there no --rate, or a high one? */
bool job_hurries(const struct job *job);

/* How many plain bytes to request after a page whose batch had these sizes. */
size_t job_page_bytes(const struct job *job, uint64_t plain_bytes, uint64_t batch_bytes);

bool job_unexpected_reply(struct job *job);

/* Make job->archive partial, and record a line that says why. */
bool job_note_missing(struct job *job, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/* The same for those of a database's `count` partitions or shards that are lacking, if any is. */
bool job_note_parts(struct job *job, uint32_t database, const char *noun, const bool *lacking,
                    uint32_t count);

/* Reading files has failed with this error. Damage is only recorded with --allow-partial, and all else is a failure. */
bool job_skip_damage(struct job *job, const char *subject, int err);

/* If job->archive is partial, warn and say what it lacks. */
void job_warn_partial(struct job *job);

/* Read a file of job->archive. It prints nothing: pass the result to job_archive_ok(). */
bool job_verify_file(struct job *job, const struct archive_file *file);

/* The files of this database of job->archive are read next, so download no others ahead. */
void job_expect_database(struct job *job, uint32_t database);

/* Check all files of job->archive, and warn if it is partial. */
bool job_verify_files(struct job *job);

/* Print a line for each database of job->archive, and one with the totals that starts with `verb`. */
void job_summary(struct job *job, const char *verb);

#endif

/* Reads the keys of an available database 0, with every write that was acknowledged before the scan began.
 *
 * Such a write is on W nodes, and with a sloppy quorum these can be any nodes. So the scan merges what every
 * member holds of a partition, tombstones included, and it needs all members but W - 1. A primary that is out
 * of sync counts as absent.
 *
 * Copies move while the scan runs. A node drops its copy only when all primaries have it, so the scan reads
 * each range from the fallbacks first and from the primaries afterwards. A new ring restarts the range.
 *
 * One primary, the *supplier*, sends all its objects of a range. The other replicas then get their checksums, and send only what
 * differs. Merging an object twice changes nothing, so the result is the same.
 *
 * Each data centre acknowledges writes by itself, so these rules apply to each. A backup saves the transfer from one whose
 * watermark shows that its writes have arrived. Otherwise the scan reads several parts of the ring in each round trip. */
#ifndef CLOCKWISE_TOOLS_BACKUP_CLUSTER_KEY_SCAN_H
#define CLOCKWISE_TOOLS_BACKUP_CLUSTER_KEY_SCAN_H

#include "core/available/object/change_report.h"
#include "core/available/object/object.h"
#include "tools/backup/cluster/job.h"

/* Receives each object with a live sibling, in the order of the ring within each of its ARCHIVE_PARTS parts. False ends
 * the scan. It must not use job->node. */
typedef bool key_scan_fn(void *arg, const struct object *object);

struct key_scan;

/* What one member says of its changes in a partition. */
struct key_scan_report {
    uint64_t source;    /* stands for the member and its role */
    bool has_all_keys;  /* it is a primary that is in sync */
    struct slice bytes; /* see core/available/object/change_report.h */
};

/* Without the first two, the scan reads everything. */
struct key_scan_hooks {
    struct slice (*cursor)(void *arg, uint32_t partition, uint64_t source);

    /* Choose the struct position_range to read, which must stay valid until `end`. The reports come from enough members to
     * cover every write. Without any, it must choose the whole partition. */
    bool (*begin)(void *arg, uint32_t partition, const struct key_scan_report *reports,
                  uint32_t count, struct slice *ranges);

    /* All objects of the partition have been passed. It may use job->node. */
    bool (*end)(void *arg, struct key_scan *scan, uint32_t partition);

    /* With job->skips_absent: a partition without a replica that is in sync is left out, and is no failure. */
    bool skips_partitions;

    /* If not NULL: while `each` runs, *stored is its object as a replica has compressed it, or NULL. */
    const struct stored_value **stored;
};

/* For a backup. `each` also receives the objects without a live sibling. Returns false after a failure, or if a callback did.
 * With --allow-partial or job->skips_absent, too few members are no failure, and set a bit of job->skipped_dcs. */
bool key_scan_backup(struct job *job, const struct key_scan_hooks *hooks, key_scan_fn *each,
                     void *arg);

/* Has the partition been read from every member that has reported? */
bool key_scan_has_same_sources(const struct key_scan *scan);

/* For `end`: read sorted ranges of the partition again. It sets *primary if a local one has answered and is in sync. */
bool key_scan_again(struct key_scan *scan, const struct position_range *ranges, size_t count,
                    key_scan_fn *each, void *arg, int *primary);

struct key_pin {
    uint8_t id[BACKUP_PIN_BYTES];
    const struct object *object; /* merged */
    uint64_t horizon_ms;
    uint32_t write_quorum; /* of the local data centre */
    uint32_t count;
    struct key_holder {
        uint32_t dc;
        uint16_t member;
        struct slice object;
    } holders[LIMIT_MEMBERS];
};

/* For `end`: read one key of the partition again, and have its holders keep its pages. *pin is valid until the next call. */
bool key_scan_pin(struct key_scan *scan, struct slice key, struct key_pin *pin);

/* Queue a request to one member on job->node. */
void key_scan_request(struct job *job, enum backup_request request, uint32_t dc, uint16_t member,
                      const struct position *position, struct slice argument);

/* For a restore: the live objects. --allow-partial excuses only remote data centres. */
bool key_scan_all(struct job *job, key_scan_fn *each, void *arg);

/* Fail unless a node of each remote data centre answers, or excuse it likewise. It works in either db0_mode. */
bool key_scan_probe_dcs(struct job *job);

#endif

/* status.seg: the cluster's health as this node sees it, and the node's disk use. Written by gossipd
 * alone. Read by httpd, and by workers for its verdict on readiness.
 *
 *   offset field  who changes it; why a stale read is harmless
 *   0      slots  gossipd, through slot_publish(): one struct status_view, cut after the used part of
 *                 `json`, and then the used part of `shards`. A reader discards a view after its expires_us
 *
 * The offset is from the start of the body. */
#ifndef CLOCKWISE_SHM_STATUS_SEG_H
#define CLOCKWISE_SHM_STATUS_SEG_H

#include "base/json.h"
#include "core/limits.h"
#include "core/linearizable/group/group_place.h"
#include "core/member/archive_list.h"
#include "shm/segment.h"
#include "shm/slot.h"

#define STATUS_TEXT  (16u << 10)
#define STATUS_LACKS 256
#define STATUS_JSON  (512u << 10) /* about 1 kB for each member, and up to 80 groups */

/* gossipd/health/admin_health.h defines the first three. Only a reader concludes HEALTH_UNKNOWN. */
enum health_verdict { HEALTH_OK, HEALTH_DEGRADED, HEALTH_UNAVAILABLE, HEALTH_UNKNOWN };

/* The folders of data_dir. */
enum status_folder {
    STATUS_VNODES,
    STATUS_GROUPS,
    STATUS_JOURNAL,
    STATUS_QUARANTINE,
    STATUS_OTHER,
    STATUS_FOLDERS
};

struct status_disk {
    uint64_t measured_us;                 /* clock_mono_us(); 0: not measured yet */
    uint64_t size_bytes, available_bytes; /* of the file system */
    uint64_t used_bytes[STATUS_FOLDERS];
};

/* The size of a database in the whole cluster, without its copies. */
struct status_database {
    uint32_t knows_keys, knows_bytes;
    uint64_t keys, bytes;
    uint64_t uncompressed_bytes, stored_bytes; /* of the rows; known along with `keys` */
};

/* The split of a linearizable database. All zero: none runs or has stopped. */
struct status_split {
    uint32_t goal, stopped, percent;
};

enum status_copy_kind { COPY_PARTITIONS, COPY_SNAPSHOT, COPY_SPLIT };

#define STATUS_COPIES 256

/* See gossipd/health/copy_summary.h. */
struct status_copies {
    uint64_t count;
    struct status_copy {
        uint32_t kind, database, restarts;
        uint16_t slow, released;
        uint64_t done_bytes, left_bytes, bytes_per_s;
        uint64_t left_s;       /* 0: unknown */
        char node[LIMIT_NAME]; /* the receiver; empty for a split */
    } list[STATUS_COPIES];
};

/* One shard of a linearizable database, in the whole cluster. */
struct status_shard {
    struct group_id group;
    uint8_t bits;     /* its database has 2^bits shards */
    uint8_t serving;  /* it has a leader that serves */
    uint8_t failing;  /* it does not serve through this node */
    uint8_t degraded; /* it serves, but a member is no caught-up voter */
    uint32_t in_doubt;
    char state[20];
    struct node_id leader; /* zero if there is none */
    struct status_database size;
    uint64_t requests_per_s;
};

/* From best to worst. gossipd/health/loss.h defines them. */
enum loss_kind { LOSS_NOTHING, LOSS_SINCE, LOSS_UNKNOWN, LOSS_EVERYTHING };

/* What the data centre `to` would lack of a database if `from` were destroyed. */
struct status_loss {
    uint64_t from, to; /* IDs */
    uint64_t lag_ms;
    uint32_t database, kind;
};

#define STATUS_LOSSES (LIMIT_DATABASES * LIMIT_DATACENTERS * (LIMIT_DATACENTERS - 1))

struct status_view {
    uint64_t published_us, expires_us; /* clock_mono_us() */
    uint32_t verdict;                  /* enum health_verdict */
    uint32_t safe_to_stop;
    uint32_t ready, ready_databases; /* see gossipd/health/readiness.h */
    uint32_t starting;               /* this node reports that it is starting */
    uint32_t opening_alone;          /* see readiness_is_opening_alone() */
    uint32_t members, members_up;
    uint32_t partitions_unreadable, partitions_unwritable;
    uint32_t groups, groups_failing, groups_degraded; /* a bit for each linearizable database */
    uint32_t groups_placed; /* likewise, with several data centres: it has reached its placement */
    uint32_t replicas_to_copy, replicas_copied; /* in the ring change in progress */
    uint32_t shards_moving;                     /* likewise */
    uint32_t shard_count;
    uint8_t without_quorum[LIMIT_PARTITIONS / 8]; /* a bit for each partition */
    struct status_database databases[LIMIT_DATABASES];
    struct status_split splits[LIMIT_DATABASES];
    struct status_loss losses[STATUS_LOSSES]; /* the unused ones are zero */
    struct status_copies copies;
    struct status_disk disk;
    struct archive_list archives;
    char lacks[STATUS_LACKS];                  /* see gossipd/health/holding.h */
    char text[STATUS_TEXT];                    /* the output of `clockwise health` */
    char json[STATUS_JSON];                    /* the output of `clockwise --json cluster status` */
    struct status_shard shards[GROUP_NUMBERS]; /* of the sharded databases, by database and shard */
};

struct status_seg {
    struct segment segment;
};

/* Writer: create status.seg, without a view. Errors as of segment_create(). */
int status_seg_create(struct status_seg *s, const char *dir, uint64_t incarnation);
/* It overwrites v->shards, and the unused part of v->json. */
void status_seg_publish(struct status_seg *s, struct status_view *v);

/* Reader. Errors as of segment_attach(). */
int status_seg_attach(struct status_seg *s, const char *dir);
/* 0, -ERR_NOTFOUND or -ERR_CORRUPT. All texts end with a 0, and the verdict and the shards are within bounds. */
int status_seg_read(const struct status_seg *s, struct status_view *out);

/* A shard has one range of slots. */
uint32_t status_seg_first_slot(const struct status_shard *s);
uint32_t status_seg_last_slot(const struct status_shard *s);

/* The name of the shard's leader in `ring`, or "". */
const char *status_seg_leader_name(const struct status_shard *s, const struct ring_view *ring);

/* The shard, without its database, as members of the JSON object that is open. */
void status_seg_shard_json(const struct status_shard *s, const struct ring_view *ring,
                           struct json *j);

/* Static texts; never NULL. */
const char *status_seg_verdict_name(enum health_verdict verdict);
const char *status_seg_copy_name(enum status_copy_kind kind);
const char *status_seg_loss_name(enum loss_kind kind);
const char *status_seg_folder_name(enum status_folder folder);

#endif

/* status.seg: the cluster's health as this node sees it, and the node's disk use. Written by gossipd
 * alone, and only if http_port is set. Read by httpd.
 *
 *   offset field  who changes it; why a stale read is harmless
 *   0      slots  gossipd, through slot_publish(): one struct status_view, cut after the used part of
 *                 `json`. A reader discards a view after its expires_us
 *
 * The offset is from the start of the body. */
#ifndef CLOCKWISE_SHM_STATUS_SEG_H
#define CLOCKWISE_SHM_STATUS_SEG_H

#include "core/limits.h"
#include "shm/segment.h"
#include "shm/slot.h"

#define STATUS_TEXT (16u << 10)
#define STATUS_JSON (384u << 10) /* about 1 kB for each member, and the groups */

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
};

struct status_view {
    uint64_t published_us, expires_us; /* clock_mono_us() */
    uint32_t verdict;                  /* enum health_verdict */
    uint32_t safe_to_stop;
    uint32_t starting; /* this node reports that it is starting */
    uint32_t members, members_up;
    uint32_t partitions_unreadable, partitions_unwritable;
    uint32_t groups, groups_failing, groups_degraded; /* a bit for each linearizable database */
    uint32_t replicas_to_copy, replicas_copied;       /* in the ring change in progress */
    uint8_t without_quorum[LIMIT_PARTITIONS / 8];     /* a bit for each partition */
    struct status_database databases[LIMIT_DATABASES];
    struct status_disk disk;
    char text[STATUS_TEXT]; /* the output of `clockwise health` */
    char json[STATUS_JSON]; /* the output of `clockwise --json cluster status` */
};

struct status_seg {
    struct segment segment;
};

/* Writer: create status.seg, without a view. Errors as of segment_create(). */
int status_seg_create(struct status_seg *s, const char *dir, uint64_t incarnation);
void status_seg_publish(struct status_seg *s, const struct status_view *v);

/* Reader. Errors as of segment_attach(). */
int status_seg_attach(struct status_seg *s, const char *dir);
/* 0, -ERR_NOTFOUND or -ERR_CORRUPT. Both texts end with a 0, and the verdict is within bounds. */
int status_seg_read(const struct status_seg *s, struct status_view *out);

/* Static texts; never NULL. */
const char *status_seg_verdict_name(enum health_verdict verdict);
const char *status_seg_folder_name(enum status_folder folder);

#endif

/* Versions of what nodes say to each other: one number for gossip, the links of workers and those of
 * antientropyds. Every node announces the oldest and the newest version that it speaks, in NEWS of
 * itself and in each HELLO; two speak the newest that both know, and what concerns the whole cluster
 * waits until all know it. So nodes are replaced by a newer build one at a time. Pure. */
#ifndef CLOCKWISE_CORE_PROTOCOL_H
#define CLOCKWISE_CORE_PROTOCOL_H

#include <stdint.h>

#define PROTOCOL_OLDEST 9 /* that this build speaks: the newest of the last release */
#define PROTOCOL_NEWEST 10

#define PROTOCOL_CHANGES 2 /* the first version that knows how a ring is changed: STEPS, STAGED */
#define PROTOCOL_SHOW    2 /* the first version that knows SHOW and SHOWN */
/* The first version with PUT_READ_FIRST and with object format 2 (core/available/object/object.h). */
#define PROTOCOL_READ_FIRST  3
#define PROTOCOL_FORMAT_2    3
#define PROTOCOL_GROUPS      3 /* the first version with linearizable databases */
#define PROTOCOL_MERGEABLE   3 /* the first version with PUT_UPDATE and object format 3 */
#define PROTOCOL_PUBSUB      3 /* the first version with publish/subscribe */
#define PROTOCOL_BACKUP      3 /* the first version with PUT_RESTORE and with objects in SCANNED */
#define PROTOCOL_REPORT      3 /* the first version with REPORT_REQUEST and REPORT */
#define PROTOCOL_SETTINGS    3 /* the first version in which members compare their settings */
#define PROTOCOL_TLS_BINDING 3 /* the first version with TLS channel binding */

#define PROTOCOL_COORDINATION 4 /* the first version with leases, locks and the change stream */
#define PROTOCOL_MANY_WORKERS 4 /* the first version with more than 64 workers a node */
#define PROTOCOL_EVEN_LEADERS 4 /* the first version that spreads preferred leaders over workers */
#define PROTOCOL_IDLE_LINKS   4 /* the first version in which workers close idle links */
#define PROTOCOL_PARTS        4 /* the first version that logs a large batch in several entries */
#define PROTOCOL_EARLY_READS  4 /* the first version with EARLY and with reads marked for it */
#define PROTOCOL_LOADING      4 /* the first version with REPLICA_LOADING */

#define PROTOCOL_PIECES 5 /* the first version that logs and sends a large reply in pieces */

/* The first version in which a group's members report their clocks and slow disks, and its time may step back. */
#define PROTOCOL_GROUP_TIME 6

/* The first version with strings above LIMIT_VALUE, with requests and replies that exceed one message, and in which a
 * leader reports its progress. */
#define PROTOCOL_LARGE         6
#define PROTOCOL_SCRIPT_KILL   6 /* the first version with KILL and KILLED */
#define PROTOCOL_TRACKING      6 /* the first version whose leaders report tracked keys */
#define PROTOCOL_SELECTORS     6 /* the first version with ACL selectors in a script's request */
#define PROTOCOL_COPIES        6 /* the first version whose leaders count the copies of their log */
#define PROTOCOL_SIZES         6 /* the first version that reports the size of each database */
#define PROTOCOL_ATTEMPTS      6 /* the first version that stores a consumer's empty attempts */
#define PROTOCOL_MUTE          6 /* the first version in which a PONG says that answers are lost */
#define PROTOCOL_RELOAD_REPORT 6 /* the first version that reports failed reloads and slow disks */
#define PROTOCOL_FOUNDED_RING  6 /* the first version whose ring names the founding of the groups */

/* The first version whose join of mergeable states knows that a vnode drops its reset runs. */
#define PROTOCOL_DROPPED_RUNS 6
#define PROTOCOL_SENTINEL     6 /* the first version that answers SENTINEL, and announces that port */

#define PROTOCOL_STREAM_WATCHERS 6 /* the first version in which XREAD waits without being logged */

/* The first version that lists the streams with garbage in a table. */
#define PROTOCOL_LISTED_STREAMS 6
/* The first version in which a group's followers report that their disks are filling up. */
#define PROTOCOL_ROOM 6

/* The first version in which a linearizable database can have several shards. */
#define PROTOCOL_SHARDS 6

/* The first version with several data centres, and with reads from followers. */
#define PROTOCOL_DATACENTERS 6

/* The first version in which a database counts its bytes, has settings in its log, and evicts keys. */
#define PROTOCOL_CACHES 6

/* The first version whose shards share one maxmemory, and whose followers report the keys that they read. */
#define PROTOCOL_SHARED_MAXMEMORY 7
/* The first version in which a shard filters and sizes the rows that a transaction reads. */
#define PROTOCOL_BOUNDED_READS 7
/* The first version in which a request waits for a lock outside its session. */
#define PROTOCOL_DEFERRAL 7
/* The first version in which a shard installs a large intent in several steps. */
#define PROTOCOL_STAGING 7
/* The first version with state that belongs to the whole cluster, such as loaded scripts. */
#define PROTOCOL_CATALOG 7
/* The first version in which a worker tells the leader how long its unsent requests have waited. */
#define PROTOCOL_BACKLOG 7
/* The first version that deletes the trimmed items of a list in the background. */
#define PROTOCOL_TRIMMED_LISTS 7
/* The first version in which workers tell each other that clients use Sentinel. */
#define PROTOCOL_SENTINEL_USE 7
/* The first version in which a forced recovery completes splits and transactions across shards. */
#define PROTOCOL_SHARD_RECOVERY 7
/* The first version that places a standby in a new data centre, and keeps a standby until its successor is complete. */
#define PROTOCOL_STANDBYS 7
/* The first version that reports up to which time another data centre has every write. */
#define PROTOCOL_WATERMARKS 7
/* The first version that fails one database over to another data centre. */
#define PROTOCOL_FAILOVER 7
/* The first version that keeps rows in sorted runs. */
#define PROTOCOL_SORTED_RUNS 7
/* The first version with wide anti-entropy exchanges. */
#define PROTOCOL_WIDE_REPAIR 7
/* The first version that sends a changed collection of database 0 as a delta. */
#define PROTOCOL_DELTAS 7
/* The first version in which nodes report slow disks and bad links, and avoid a degraded node. */
#define PROTOCOL_DEGRADED_NODES 7
/* The first version in which a database stores the position of an import. */
#define PROTOCOL_IMPORT 7
/* The first version in which nodes report expiring certificates. */
#define PROTOCOL_CERTIFICATES 7
/* The first version in which nodes announce host names and ports for clients. */
#define PROTOCOL_CLIENT_ENDPOINTS 7
/* The first version in which SENTINEL FAILOVER changes a database's preferred leader. */
#define PROTOCOL_LEADER_ROTATION 7
/* The first version with the commands of Redis 7.4, and with conditional SET and DEL. */
#define PROTOCOL_REDIS_7_4 7
/* The first version in which hash fields expire. */
#define PROTOCOL_FIELD_EXPIRY 7
/* The first version in which a follower reports that its flushes need the rest of its disk. */
#define PROTOCOL_FULL_FOLLOWERS 7

/* The first version in which a majority orders the changes to users and function libraries. */
#define PROTOCOL_ORDERED_CATALOG 8
/* The first version that compresses values, and lets them continue on another page. */
#define PROTOCOL_PACKED_VALUES 8
/* The first version that defers requests that wait for the disk, also in unsharded databases. */
#define PROTOCOL_COLD_DEFERRAL 8
/* The first version in which a node fetches the cluster's users before it joins. */
#define PROTOCOL_USERS_COPY 8
/* The first version in which a worker's replicas sync through one shared log. */
#define PROTOCOL_SHARED_LOG 8
/* The first version that stores long strings in extents, to which the change stream refers. */
#define PROTOCOL_EXTENTS 8
/* The first version whose groups keep their log for incremental backups. */
#define PROTOCOL_LOG_ARCHIVING 8
/* The first version that records in which databases a script was loaded. */
#define PROTOCOL_SCRIPT_LOADERS 8
/* The first version in which a read passes the uncommitted writes that it does not see. */
#define PROTOCOL_READS_PASS_WRITES 8
/* The first version in which CLIENT PAUSE can cover the cluster. */
#define PROTOCOL_CLUSTER_PAUSE 8
/* The first version in which a reply says how long its request took to execute. */
#define PROTOCOL_EXECUTION_TIME 8
/* DATA_REQUEST_BATCH and PUT_WITH_READS. */
#define PROTOCOL_UPDATE_BATCHES 8
/* The first version that reports by monotonic clocks which writes a replica has. */
#define PROTOCOL_MONOTONIC_LOSS 8
/* The first version that replaces a standby whose node stays down. */
#define PROTOCOL_STANDBY_REPLACEMENT 8
/* The first version in which a restarted data centre asks the others about failovers. */
#define PROTOCOL_FAILOVER_CHECK 8
/* The gossip message ARCHIVE, and the file of the backup archives. */
#define PROTOCOL_ARCHIVE_LIST 8
/* The first version whose vnodes store summaries of large objects, and counts of live rows. */
#define PROTOCOL_SUMMARIES 8
/* The first version that keeps large collections of database 0 in pages, and merges ZADD GT and LT. */
#define PROTOCOL_PAGED_COLLECTIONS 8

/* The first version whose members gossip the protocol in force and the hold of an upgrade. */
#define PROTOCOL_UPGRADE_HOLD 9
/* The first version in which all replicas keep the log that an absent replica needs. */
#define PROTOCOL_LOG_RETENTION 9
/* The first version in which an interrupted snapshot resumes. */
#define PROTOCOL_RESUMED_SNAPSHOTS 9
/* The first version in which a backup resumes on a new connection. */
#define PROTOCOL_RESUMED_BACKUPS 9
/* The first version in which nodes report the progress of their copies. */
#define PROTOCOL_COPY_PROGRESS 9
/* The first version in which a scrub stores its place. */
#define PROTOCOL_SCRUB_PLACE 9
/* The first version in which all CPUs sum concurrent increments of a score alike. */
#define PROTOCOL_PORTABLE_SCORES 9
/* The first version in which a node tells the others that a key has lost pages. */
#define PROTOCOL_LOST_PAGES 9
/* The first version in which an archive has a time for each database. */
#define PROTOCOL_DATABASE_POINTS 9
/* The first version in which a database records which restore is loading it. */
#define PROTOCOL_RESTORE_STATE 9
/* The first version that knows CW.LEASE OF. */
#define PROTOCOL_LEASE_OF 9
/* The first version in which the workers of a node share their syncs through one commit log. */
#define PROTOCOL_COMMIT_LOG 9
/* The first version in which the setting `relaxed` applies, and an update can carry a script. */
#define PROTOCOL_RELAXED 9
/* The first version in which a fallback copies a paged collection, or marks it as too large. */
#define PROTOCOL_FALLBACK_PAGES 9
/* The first version in which a pull from another data centre gets edits in place of pages. */
#define PROTOCOL_TREE_DIFFS 9
/* The first version that pages a collection from 3 KiB on, in smaller pages. */
#define PROTOCOL_SMALL_PAGES 9

/* The first version in which every member says which partitions it stores, before tombstones are purged. */
#define PROTOCOL_CENSUS 10
/* The first version in which a tool can close a database on all nodes. */
#define PROTOCOL_GATES 10
/* The first version in which a ring records whether a member that has left has handed off its data. */
#define PROTOCOL_LEAVERS 10
/* The first version in which members remember each other's starts, and so detect an old disk. */
#define PROTOCOL_STARTS 10
/* The first version in which a worker reports the live keys of all its vnodes at once. */
#define PROTOCOL_KEY_COUNTS 10
/* The first version in which a replica tells an outdated coordinator its preference lists. */
#define PROTOCOL_PLACEMENT_REPLIES 10
/* The first version in which a restarted node vouches for single databases. */
#define PROTOCOL_CHECKED_DATABASES 10
/* The first version in which a journal records its segments, and a node reports lost data. */
#define PROTOCOL_MISSING_FILES 10
/* The first version in which a leader reports the slow members that it has released. */
#define PROTOCOL_RELEASED_MEMBERS 10

struct protocol_range {
    uint8_t oldest, newest;
};

/* What two speak with each other; 0: they have no version in common. */
static inline uint8_t protocol_common(struct protocol_range a, struct protocol_range b)
{
    uint8_t newest = a.newest < b.newest ? a.newest : b.newest;

    return newest < a.oldest || newest < b.oldest ? 0 : newest;
}

/* A range as HELLO has it: the newest, and the oldest above its 16 bits. A build of version 1 says its
 * newest alone. */
static inline uint32_t protocol_pack(struct protocol_range r)
{
    return (uint32_t)r.oldest << 16 | r.newest;
}

/* Numbers that do not fit end as a range with which nobody has anything in common. */
static inline struct protocol_range protocol_unpack(uint32_t packed)
{
    uint32_t newest = packed & 0xffff, oldest = packed >> 16;

    return (struct protocol_range){
        .oldest = (uint8_t)(oldest > UINT8_MAX ? UINT8_MAX
                            : oldest > 0       ? oldest
                                               : 1),
        .newest = (uint8_t)(oldest > UINT8_MAX   ? 0
                            : newest > UINT8_MAX ? UINT8_MAX
                                                 : newest),
    };
}

#endif

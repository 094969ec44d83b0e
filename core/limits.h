/* The bounds that modules share, and most of those that users meet (docs/limits.md). Configurable bounds are
 * in conf/conf.def. A bound that only one module needs is defined in that module. */
#ifndef CLOCKWISE_CORE_LIMITS_H
#define CLOCKWISE_CORE_LIMITS_H

/* The ring. */
#define LIMIT_SLOTS          16384 /* Redis Cluster's hash slots: the top 14 bits of a position */
#define LIMIT_PARTITIONS     4096  /* largest Q; a power of two */
#define LIMIT_PARTITIONS_MIN 8
#define LIMIT_MEMBERS        256 /* nodes of one cluster, in all its data centres */
#define LIMIT_DATACENTERS    4
#define LIMIT_WORKERS        256 /* workers of one node */
#define LIMIT_WORKERS_OLD    64  /* the most in the field `workers` of NEWS */
#define LIMIT_REPLICAS       8   /* largest N */
#define LIMIT_STAGED         64  /* changes of the ring in one plan */
#define LIMIT_WALK           20  /* primaries, also those to come, and fallbacks of one key */
#define LIMIT_NAME           64  /* bytes of a node's, cluster's or zone's name, with the final 0 */
#define LIMIT_ADDR           64  /* bytes of a numeric address as text, with the final 0 */
#define LIMIT_HOST           256 /* bytes of a host name, with the final 0 */

/* In build/gossip-sim thousands of members each know thousands: it counts how often they speak and how
 * soon they know, and its names are short. */
#ifdef CLOCKWISE_SHORT_NAMES
#undef LIMIT_PARTITIONS
#undef LIMIT_MEMBERS
#undef LIMIT_NAME
#undef LIMIT_ADDR
#undef LIMIT_HOST
#define LIMIT_PARTITIONS 64
#define LIMIT_MEMBERS    64
#define LIMIT_NAME       12
#define LIMIT_ADDR       16
#define LIMIT_HOST       8
#endif

/* Keys, values, versions. */
#define LIMIT_KEY              (64u << 10)
#define LIMIT_VALUE            (8u << 20)
#define LIMIT_STRING           (512u << 20) /* a string of a linearizable database, as in Redis */
#define LIMIT_ELEMENT          (128u << 20) /* a member, field or value there, and a published message */
#define LIMIT_STREAM_ENTRY     (LIMIT_ELEMENT + (1u << 20)) /* all its fields and values */
#define LIMIT_SIBLINGS         64 /* a context-less write beyond it is refused; merges may pass it */
#define LIMIT_SIBLINGS_SEEN    256  /* likewise one whose context covers none that is left */
#define LIMIT_SIBLINGS_MERGED  1024 /* a merge keeps at most so many; see object_merge() */
#define LIMIT_VECTOR           64   /* entries of one version vector */
#define LIMIT_CLOUD            128  /* dots outside a vector's reach in one causal context */
#define LIMIT_IDS              1024 /* request ids remembered in one object: those of its siblings, */
#define LIMIT_IDS_RECENT       16   /* and so many of the newest; others get receipts */
#define LIMIT_MERGEABLE        (2u << 20)  /* a mergeable state stops growing at so many bytes, */
#define LIMIT_MERGEABLE_CELLS  65536u      /* or at so many values and runs */
#define LIMIT_MERGEABLE_RESET  (10u << 20) /* or while its reset runs take more bytes */
#define LIMIT_MERGEABLE_JOINED (48u << 20) /* bytes of a state after joins */
#define LIMIT_OBJECT           (64u << 20) /* bytes of one encoded object */
#define LIMIT_CONTEXT_TEXT     4640        /* bytes of a context as clients send it */
/* A write without a context beside more than this is refused. What three replicas take without each other,
 * each so much and one value more, fits into one object: else they could never be merged. */
#define LIMIT_SIBLING_BYTES (12u << 20)

/* One transaction of the data commands (core/linearizable/data/data.h). Beyond these it fails without effect. */
#define LIMIT_DATA_MEMORY  (1u << 30)  /* default of request_memory */
#define LIMIT_DATA_ROW     (32u << 20) /* bytes of one row */
#define LIMIT_DATA_EFFECTS (32u << 20) /* bytes of effects that one message takes */
#define LIMIT_DATA_READ                                                                            \
    (64u << 20) /* bytes read, plus steps of pattern matching, in the available database */

/* What one transaction adds to the change stream (core/linearizable/data/data_change.h). Beyond these it names only keys. */
#define LIMIT_DATA_CHANGES (18u << 20) /* bytes */
#define LIMIT_DATA_RENAMED 10000u      /* elements of renamed collections and streams */

/* Leases and locks. */
#define LIMIT_LEASES      100000u     /* of one database */
#define LIMIT_LEASE_MS    2592000000u /* 30 days */
#define LIMIT_LEASE_KEYS  10000u      /* of one lease, which ends in one transaction, */
#define LIMIT_LEASE_NAMES (4u << 20)  /* and the bytes of their names */
#define LIMIT_LEASE_LOCKS 10000u
#define LIMIT_LOCK_VALUE  (64u << 10)

/* Data commands and background steps that stop early and continue in the next call. */
#define LIMIT_DATA_SCAN_PAGE                                                                       \
    (32u << 20) /* a page of a scan ends at so many bytes, whatever its COUNT */
#define LIMIT_DATA_SCAN_BYTES (4u << 20) /* the same for a page of the change stream */
#define LIMIT_DATA_STEP       256        /* keys expired, or rows reclaimed, in one step or scan */

/* Messages. */
#define LIMIT_FRAME     (LIMIT_OBJECT + (1u << 20)) /* bytes of one frame between workers */
#define LIMIT_DATAGRAM  1400                        /* bytes of one gossip datagram */
#define LIMIT_MSG_DEPTH 8                           /* nesting of one message */

/* Shared memory for the mailboxes of a node: this much for each worker, and at least the second. */
#define LIMIT_MAIL_PER_WORKER (2u << 20)
#define LIMIT_MAIL_SMALL_NODE (16u << 20)

/* Bytes of a write buffer that is copied for a comparison of replicas; a larger one is written back. */
#define LIMIT_OVERLAY (1u << 20)

/* Clients. */
#define LIMIT_REFUSAL_KINDS 768u            /* commands whose first refusal a node logs */
#define LIMIT_INLINE        (64u << 10)     /* bytes of an inline command, as in Redis */
#define LIMIT_ARGS          (1024u * 1024u) /* arguments of one command */
#define LIMIT_ARGS_LARGE    (16u << 20)     /* the same in a linearizable database */
#define LIMIT_CLIENT_INPUT  (LIMIT_VALUE + (1u << 20)) /* unparsed bytes of one connection */
#define LIMIT_CLIENT_OUTPUT (256u << 20)               /* unsent bytes of one connection */
#define LIMIT_PIPELINE      1024                       /* commands of one connection in flight */
#define LIMIT_TURN_OUTPUT   (8u << 20) /* bytes of replies that end a worker's turn */
#define LIMIT_PREFETCH      16         /* keys whose records are prefetched together */

/* MONITOR, of one worker. */
#define LIMIT_MONITORS     4    /* connections that watch */
#define LIMIT_MONITOR_RATE 5000 /* commands shown in a second */

/* Publish/subscribe (workers/pubsub/pubsub.h). */
#define LIMIT_PUBSUB_CHANNEL  (LIMIT_KEY + 32) /* bytes of a channel: fits any key's events */
#define LIMIT_PUBSUB_PATTERN  1024             /* bytes of a pattern */
#define LIMIT_PUBSUB_PATTERNS 16384            /* different patterns of one worker's clients */
#define LIMIT_PUBSUB_BYTES    (48u << 20)      /* memory for their subscriptions */
#define LIMIT_PUBSUB_STEPS    (8u << 20)       /* of pattern matching, for one message */
#define LIMIT_PUBSUB_BACKLOG  (4u << 20)  /* unsent bytes of a link, beyond which PUBLISH waits */
#define LIMIT_PUBSUB_OUTPUT   (32u << 20) /* unread by a subscriber, besides its largest message */
#define LIMIT_PUBSUB_SCRIPT                                                                        \
    (LIMIT_ELEMENT + (16u << 20)) /* bytes that the scripts of one request publish */

/* Client tracking. */
#define LIMIT_TRACKING_KEYS         100000000 /* the highest tracking_table_max_keys */
#define LIMIT_TRACKING_PREFIX       1024      /* bytes of a prefix */
#define LIMIT_TRACKING_PREFIXES     1024      /* of one client */
#define LIMIT_TRACKING_ALL_PREFIXES 65536     /* of one worker's clients */

/* Clients that have to log in first and have not. */
#define LIMIT_STRANGER_ARGS   10          /* arguments of one command, as in Redis */
#define LIMIT_STRANGER_BULK   (16u << 10) /* bytes of one argument, as in Redis */
#define LIMIT_STRANGER_QUERY  (64u << 10) /* bytes of one command */
#define LIMIT_STRANGER_OUTPUT (16u << 10) /* unsent bytes */

/* Users. */
#define LIMIT_ACL_USERS     1000
#define LIMIT_ACL_NAME      128        /* bytes of a name */
#define LIMIT_ACL_PASSWORDS 32         /* of one user */
#define LIMIT_ACL_PATTERNS  256        /* of keys and channels, of one user */
#define LIMIT_ACL_RULES     1024       /* about commands, of one user */
#define LIMIT_ACL_SELECTORS 64         /* of one user; each has patterns and rules of its own */
#define LIMIT_ACL_RULE      4096       /* bytes of a pattern */
#define LIMIT_ACL_TEXT      (4u << 20) /* bytes of all users as text */
#define LIMIT_ACL_LOG       1000       /* refusals remembered by one worker */

/* Raft, per group. */
#define LIMIT_RAFT_MEMBERS   (2 * LIMIT_REPLICAS) /* voters and learners, while a group moves */
#define LIMIT_RAFT_ENTRY     LIMIT_OBJECT         /* bytes of data in one log entry */
#define LIMIT_RAFT_IN_FLIGHT 64 /* unacknowledged messages with entries, per follower */

/* Linearizable databases (core/linearizable/group/group_set.h). */
#define LIMIT_DATABASES     16
#define LIMIT_SHARD_BITS    8 /* a database has at most 2^this shards */
#define LIMIT_SHARDS        (1u << LIMIT_SHARD_BITS)
#define LIMIT_GROUP_LARGE   (1u << 30)  /* bytes of a request or a reply that travels in pieces */
#define LIMIT_GROUP_REQUEST (16u << 20) /* bytes of a request in one message */
#define LIMIT_GROUP_REPLY   (48u << 20) /* bytes of a reply in one message */
#define LIMIT_GROUP_LOGGED                                                                         \
    (LIMIT_VALUE + (1u << 20)) /* bytes of a reply that a leader always logs */
#define LIMIT_GROUP_MESSAGE   (LIMIT_GROUP_REPLY + (8u << 20))
#define LIMIT_GROUP_PENDING   4096         /* unanswered requests of one worker for one database */
#define LIMIT_GROUP_WINDOW    (4u << 20)   /* their bytes, and those of unacknowledged replies */
#define LIMIT_GROUP_STREAMS   2048         /* workers whose last writes a group remembers */
#define LIMIT_GROUP_WAITERS   16384        /* blocked clients of one worker */
#define LIMIT_GROUP_WAIT_KEYS (1u << 18)   /* keys of all blocked clients of one database */
#define LIMIT_GROUP_BLOCKING  (1u << 20)   /* bytes of one blocking command */
#define LIMIT_GROUP_READ      (256u << 10) /* bytes of a request that a follower serves */
#define LIMIT_GROUP_READ_WORK (2u << 20)   /* its work, and the bytes of its reply */
#define LIMIT_GROUP_WATCHES   (64u << 20)  /* bytes of the blocked reads of one database */

/* Reads of pages that are not in memory, per worker (store/lmdb/read_pool.h). */
#define LIMIT_COLD_THREADS 32   /* in flight */
#define LIMIT_COLD_QUEUE   8192 /* in flight or queued */
#define LIMIT_COLD_MISSES  256  /* that one execution of a request starts */

/* Work in flight, per worker. */
#define LIMIT_REQUESTS 16384 /* coordinated requests */
/* Requests of a worker's own clients. Much less than what it coordinates, because siblings and other
 * nodes forward theirs to it; and so few that they are answered long before anybody's patience ends:
 * what clients pipeline beyond that waits unread. */
#define LIMIT_CLIENT_REQUESTS 1024
/* Partitions whose keys are looked through at once, for KEYS and others that want them all, and as many for
 * SCAN and others that are soon done. Each asks up to LIMIT_REPLICAS others and keeps what they say. */
#define LIMIT_WALKED         16
#define LIMIT_CLIENT_WAITING (16u << 20) /* bytes of those that wait for others of their key */
#define LIMIT_LINK_OUTPUT    (64u << 20) /* unsent bytes of one link to another worker */
/* The same with answers. A dropped answer costs its request a timeout, so there is also room for all
 * that one client may have asked for. */
#define LIMIT_LINK_ANSWERS (LIMIT_LINK_OUTPUT + LIMIT_CLIENT_OUTPUT)

#endif

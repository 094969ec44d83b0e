/* Structures of the messages between workers, made from msg.def. Pure. */
#ifndef CLOCKWISE_CORE_MSG_H
#define CLOCKWISE_CORE_MSG_H

#define MESSAGES           "core/proto/msg.def"
#define MESSAGE_ONE(name)  msg_##name
#define MESSAGE_KIND(name) MSG_##name
#define MESSAGE_KINDS      msg_kind
#define MESSAGE_ANY        msg
#include "base/message_types.def"

enum put_op {
    PUT_SET = 0,    /* store the value */
    PUT_DELETE = 1, /* store a tombstone */
    PUT_EXPIRE = 2, /* set the expiry of the live siblings (0: PERSIST) */
    PUT_RESTORE =
        3, /* store the siblings of a backup (core/available/object/object_backup.h); protocol 3 */
    /* The value is a request of core/linearizable/data/data_request.h for the key's mergeable state. The answer's context is
     * its reply. */
    PUT_UPDATE = 4,
    PUT_BATCH = 5 /* many keys (core/available/coord/coord_batch.h); protocol 10 */
};

enum put_flags {
    PUT_HAS_CONTEXT = 1,  /* use `context`; without it the write covers what the coordinator sees */
    PUT_KEEP_TTL = 2,     /* SET ... KEEPTTL: the winner's expiry */
    PUT_RETURN_OLD = 4,   /* SET ... GET, GETDEL, GETEX */
    PUT_IF_EXISTS = 8,    /* write nothing if the coordinator sees no live value (DEL, EXPIRE) */
    PUT_IF_NO_TTL = 16,   /* EXPIRE NX */
    PUT_IF_TTL = 32,      /* EXPIRE XX */
    PUT_IF_LATER = 64,    /* EXPIRE GT */
    PUT_IF_EARLIER = 128, /* EXPIRE LT */
    PUT_WANT_CONTEXT = 256, /* answer a context (costs time; CW.* commands) */
    PUT_FULL_ANYHOW = 512,  /* the disks of all others are full as well: go by what is there */
    PUT_READ_FIRST =
        1024, /* the coordinator reads R replicas first (core/available/coord/coord_rmw.h) */
    PUT_REDIRECTED = 2048, /* a SET of a mergeable key, sent on to the coordinator of its updates */
    PUT_LAST_RESORT = 4096, /* the sender knows that the receiver is degraded */
    PUT_WITH_READS = 8192 /* the update includes reads of a client, which need their read quorum */
};

enum pubsub_relay { PUBSUB_DIRECT = 0, PUBSUB_TO_RELAY = 1, PUBSUB_FROM_RELAY = 2 };

enum put_result_flags {
    PUT_EXISTED = 1, /* there was a live value before */
    PUT_APPLIED = 2, /* something was written (conditions held) */
    PUT_UNHEARD =
        4, /* what others know of the key had to be heard first, and was not: nothing was written */
    PUT_UNCOVERED = 8, /* a batch of deletes may have missed a version */
    PUT_UNSYNCED = 16  /* a replica has acknowledged it before its sync; older nodes never say so */
};

enum get_flags {
    GET_ALL = 1, /* the whole object is wanted (siblings, context), not only the winner */
    GET_SUMMARY =
        2 /* its summary will do (core/available/object/object_summary.h); older nodes ignore it */
};

enum merge_flags {
    MERGE_REPAIR = 1,  /* read repair or anti-entropy, not a client's write */
    MERGE_HANDOFF = 2, /* delivery of a hint */
    /* Answered once it has been synced, whatever counts as durable there. Older nodes do not know it, and answer as
     * they always do. */
    MERGE_SYNCED = 4,
    MERGE_SPARE = 8, /* others can make the quorum: a replica that is being filled need not hurry */
    MERGE_SHIPPED = 16, /* from another data centre: answer when the local write quorum has it */
    MERGE_RELAYED = 32, /* such an object, from the local replica that received it */
    /* `object` is a batch (core/available/coord/coord_batch.h). A `repair` of 1 in the answer stands for PUT_UNCOVERED. Protocol 10. */
    MERGE_BATCH = 64
};

enum read_flags {
    READ_DIGEST = 1,  /* the digest alone */
    READ_DURABLE = 2, /* answered once what is told is on disk */
    READ_DELTA = 4,   /* protocol 9: the sender would accept a delta; it is ignored */
    READ_SUMMARY = 8, /* with READ_DIGEST: the values need not be verified */
    READ_WARNS = 16   /* a first update may follow (coord_order.h); protocol 10 ignores it */
};

#endif

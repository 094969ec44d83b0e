/* Structures of the messages of anti-entropy, made from repair.def. Pure. */
#ifndef CLOCKWISE_CORE_REPAIR_H
#define CLOCKWISE_CORE_REPAIR_H

#define MESSAGES           "core/proto/repair.def"
#define MESSAGE_ONE(name)  repair_##name
#define MESSAGE_KIND(name) REPAIR_##name
#define MESSAGE_KINDS      repair_kind
#define MESSAGE_ANY        repair
#include "base/message_types.def"

/* STATE_DONE.dirty_since: records of an earlier run, replayed from the journal, are not in the tree. */
#define REPAIR_DIRTY_REPLAYED 1u

enum repair_flags {
    REPAIR_WANT_WHOLE = 1, /* send back what holds more than was sent */
    /* Of a MERGE: the vnode is being filled, so its worker defers syncs that no client waits for. */
    REPAIR_FILL = 2,
    REPAIR_RETRY = 4,       /* of a MERGE: these objects were REPAIR_TOOK_PENDING */
    REPAIR_FROM_SURPLUS = 8 /* of a MERGE: the sender is no replica of the partition */
};

/* Of a REPAIR_STATE. */
enum repair_flush {
    REPAIR_FLUSH = 1,    /* soon */
    REPAIR_FLUSH_AWAITED /* at once: a replica waits for it */
};

/* What is wrong with a vnode's file, as VERIFY_BAD says. */
enum repair_damage {
    REPAIR_BAD_ROW = 0,  /* the row at this position */
    REPAIR_BAD_LEAF = 1, /* rows are missing or too many in the leaf that the position is in */
    REPAIR_BAD_INDEX = 2 /* an index by time, or a hint */
};

/* What has become of one object that was pushed, merged or to be dropped. */
enum repair_took {
    REPAIR_TOOK_NEWS = 0, /* it changed something */
    REPAIR_TOOK_SAME = 1, /* all of it was known */
    REPAIR_TOOK_DEAD = 2, /* it has been deleted for good: the sender should drop it */
    REPAIR_TOOK_FAILED = 3,
    /* Of large collections; protocol 8. */
    REPAIR_TOOK_DEFERRED = 4, /* its pages will take long: leave it to a later exchange */
    REPAIR_TOOK_PENDING = 5   /* merge it again in a moment; never sent to a peer */
};

#endif

/* The object: all siblings of one key and the causal context of everything seen. Pure.
 *
 * The encoded form is the final, stored and transmitted one. All integers little-endian; varint is
 * LEB128, unsigned, minimal length, at most 10 bytes.
 *
 *   offset  size  field
 *   0       1     format version: 3 if a sibling has flag 4, else 2 if one has flag 2, else 1
 *   1       1     type: 1 = siblings
 *   2       2     flags: 0
 *   4       4     total length in bytes of the encoded object
 *   8       8     checksum: hash64 of everything from offset 16 on, seeded with bytes 0..7
 *   16      ...   varint key length, key bytes
 *           ...   varint vector_count, (u64 vnode id, varint n)*        sorted by vnode id
 *           ...   varint cloud_count,  (u64 vnode id, varint n)*        sorted by (vnode id, n)
 *           ...   varint id_count, (u64 request id, u64 vnode id, varint n, u64 time)*  sorted by
 *                 (request id, vnode id, n); the two highest bits of the time are flags
 *           ...   varint sibling_count, siblings sorted by (vnode id, n), each:
 *                   u8 flags (1 = tombstone, 2 = expiry changed, 4 = mergeable), u64 vnode id, varint n,
 *                   u64 time (hybrid logical clock: milliseconds << 16 | logical),
 *                   varint expiry (milliseconds since 1970; 0 = never),
 *                   with flag 2: u64 time of the last change of the expiry (hybrid logical clock),
 *                   varint value length, value bytes (length 0 for a tombstone)
 *
 * Offsets 0 to 15 will mean the same in every later format, so that damage can be told from a
 * format too new. The checksum is verified by object_open() on every read from disk, journal or
 * network. One content has exactly one encoding: equal replicas have equal bytes.
 *
 * Tombstones: a delete is a sibling with the tombstone flag. An expired sibling counts as a
 * tombstone from its expiry on. When its value is dropped it becomes a tombstone that keeps the expiry.
 *
 * Expiry: EXPIRE and PERSIST make no new version. They change the expiry of existing siblings, and of two changes the
 * later one wins. A write that supersedes a sibling therefore supersedes every change of its expiry.
 *
 * A plain delete (DEL, GETDEL, an expiry in the past) takes the place of what it deletes: its `time` directly follows
 * theirs, so it hides the same older siblings and no newer one. It has both flags and no expiry; the time of the change
 * says when it happened.
 *
 * The value of a mergeable sibling is the state of a counter, hash, set or sorted set (mergeable.h). It is a tombstone
 * if the state is empty or has expired, and keeps its value even then.
 *
 * The version digest (object_digest) covers the context, the dots and changed expiries. A dot names its value, so
 * dropping an expired value's bytes changes no digest. */
#ifndef CLOCKWISE_CORE_OBJECT_H
#define CLOCKWISE_CORE_OBJECT_H

#include "base/buf.h"
#include "core/available/object/causal.h"

enum { SIBLING_TOMBSTONE = 1, SIBLING_EXPIRY_CHANGED = 2, SIBLING_MERGEABLE = 4 };

struct sibling {
    struct dot dot;
    uint64_t time;        /* hybrid logical clock */
    uint64_t expiry_ms;   /* 0: never */
    uint64_t expiry_time; /* when the expiry was last changed; 0 without SIBLING_EXPIRY_CHANGED */
    uint8_t flags;
    uint8_t type;       /* enum mergeable_type; only object_winner() sets it */
    struct slice value; /* borrowed from the encoded object */
};

/* A request that was carried out. One that several coordinators took is there several times.
 * An object remembers all executions of a request as long as one of them is a sibling or among the LIMIT_IDS_RECENT
 * newest by (time, dot). So what it forgets has been superseded, and a receipt can say that (core/available/object/receipt.h). */
struct request_id {
    uint64_t id; /* of the client's ID option, hashed with the key; never 0 */
    struct dot dot;
    uint64_t time;
    /* A newer execution has taken its place: nothing need have superseded the request. */
    bool yielded;
    /* Its writer said what it had seen. Without a context it superseded what happened to be there. */
    bool informed;
};

/* Hears of each request that an object forgets, by its oldest execution. */
struct request_heir {
    void (*take)(void *arg, const struct request_id *x);
    void *arg;
};

/* A decoded view of an encoded object. Borrows from the bytes it was opened on. Large (43 KiB):
 * hosts keep a few, not one per request. */
struct object {
    struct slice encoded;
    struct slice key;
    struct causal causal;
    uint32_t id_count;
    struct request_id ids[LIMIT_IDS];
    uint32_t sibling_count;
    size_t causal_at, ids_at, siblings_at; /* offsets of these parts in encoded */
    /* The first sibling and the offset of its end. Most objects have no other, so they are decoded once. */
    struct sibling first;
    size_t first_end;
};

/* Verify and decode. -ERR_CORRUPT if the checksum, any length or any bound is wrong, -ERR_VERSION
 * if the format, type or a flag is unknown (and the checksum right). The view borrows from encoded
 * and has no meaning on error. */
int object_open(struct object *o, struct slice encoded);

/* A view of "nothing is known of this key": no siblings, empty context, no bytes. Its digest is
 * 0. */
void object_empty(struct object *o, struct slice key);

/* Cut the first of encoded objects that follow one another off *bytes; false: there is none. Goes by its
 * length alone. */
bool object_cut(struct slice *bytes, struct slice *object);

/* Key of an encoded object without verifying it; -ERR_CORRUPT if even that is out of bounds. */
int object_peek_key(struct slice encoded, struct slice *key);

/* Walk siblings in dot_order(): start with *cursor = 0; returns false at the end. */
bool object_next(const struct object *o, size_t *cursor, struct sibling *out);

#define OBJECT_FORMAT_MERGEABLE 3

/* Is one of the siblings mergeable? */
static inline bool object_is_mergeable(const struct object *o)
{
    return o->encoded.len > 0 && o->encoded.data[0] == OBJECT_FORMAT_MERGEABLE;
}

/* Is the write of this dot among the siblings? */
bool object_has_sibling(const struct object *o, struct dot dot);

/* The version digest: equal for two replicas that hold the same dots and have seen the same. */
uint64_t object_digest(const struct object *o);

/* Is the sibling neither a tombstone nor expired at now_ms? */
static inline bool sibling_is_live(const struct sibling *s, uint64_t now_ms)
{
    return (s->flags & SIBLING_TOMBSTONE) == 0 && (s->expiry_ms == 0 || s->expiry_ms > now_ms);
}

static inline bool sibling_is_plain_delete(const struct sibling *s)
{
    return (s->flags & SIBLING_TOMBSTONE) != 0 && s->expiry_ms == 0 && s->expiry_time != 0;
}

/* The deterministic winner of a plain GET: the newest sibling, by time and then by dot. Deletes other than plain ones
 * are passed over. false: the key does not exist, because there is no such sibling or it is not live at now_ms. It then hides
 * older siblings. `live` counts all live siblings, hidden ones included; it may be NULL.
 * The winner of a mergeable object has the type and the expiry of the joined state, and no value. */
bool object_winner(const struct object *o, uint64_t now_ms, struct sibling *out, uint32_t *live);

/* Does o hold a value, be it hidden or expired? Another replica may have changed the expiry of an expired one. */
bool object_has_value(const struct object *o);

/* Earliest expiry among siblings that have one and are no tombstones yet, or 0. */
uint64_t object_next_expiry(const struct object *o);

/* One write at a vnode. */
struct object_write {
    struct dot dot;            /* fresh, from the vnode that coordinates */
    const struct causal *seen; /* the writer's context; NULL: all that is in old (plain SET) */
    uint64_t time;             /* hybrid logical clock; raised above what the writer has seen */
    uint64_t expiry_ms;        /* 0: never */
    uint64_t now_ms;           /* what has expired by then is dead */
    uint64_t request_id;       /* 0: none */
    struct dot earlier;        /* of this request, if a receipt tells of one; else vnode 0 */
    const struct request_heir *heir; /* of what old remembers and the result does not; or NULL */
    bool tombstone;
    bool plain_delete;      /* a tombstone without a context, in format 2; see above */
    bool mergeable;         /* the value is a mergeable state, even for a tombstone */
    struct slice value;     /* empty for a tombstone; may not lie in the buffer written to */
    uint32_t sibling_limit; /* LIMIT_SIBLINGS */
    size_t sibling_bytes;   /* LIMIT_SIBLING_BYTES; 0: as many as an object has room for */
};

/* Apply a write to `old` (the coordinator's own object, perhaps empty): siblings covered by w->seen
 * go, the new one comes, the context joins old's, seen, and every dot of the coordinator up to the
 * new one (it knows them all: dots must be applied in the order in which they were issued).
 * Where half of sibling_limit would stay, or more than sibling_bytes, the write supersedes those that are
 * deleted or have expired as well: nobody can read them, so nobody has a reason to write with their
 * context.
 * Appends the encoded result to out, and puts into reply (if not NULL) the context for the writer:
 * what it had seen plus the new dot and nothing else that is alive. The reply is kept small by
 * folding its single dots: where old knows all dots of a vnode up to k, those below that are not
 * alive in old are superseded by something that is, so the writer may be told that it has seen
 * them. Beyond a handful of single dots the oldest are left out: the new write supersedes them
 * everywhere.
 *
 *   0                written
 *   1                request_id is remembered by old, or old covers its earlier dot: nothing is written, out gets
 *                    old as it is, reply covers seen plus that dot
 *   -ERR_SIBLINGS    it would leave more than sibling_limit siblings (LIMIT_SIBLINGS_SEEN, if its writer
 *                    had seen something), or stand beside more than sibling_bytes of them, while covering none
 *   -ERR_BADCTX      seen claims a dot of the coordinator that it has not issued yet
 *   -ERR_STALE       old covers the new dot already: this vnode has forgotten what it has issued
 *                    and must take a new id
 *   -ERR_LIMIT       the result would pass LIMIT_OBJECT or out's limit, or the value LIMIT_VALUE
 *   -ERR_NOMEM
 *
 * Nothing is appended on error, and reply then has no meaning; the heir may have heard of requests all the same.
 * reply may not be w->seen. */
int object_put(const struct object *old, const struct object_write *asked, struct buf *out,
               struct causal *reply);

/* The dot of a request that o remembers to have been carried out; false: it does not. */
bool object_carried_out(const struct object *o, uint64_t request_id, struct dot *dot);

/* For each of o->ids: is its write among the siblings? */
void object_ids_alive(const struct object *o, bool alive[LIMIT_IDS]);

/* Take a sibling out, which then counts as superseded. `bytes` are those of o or a copy of them, and are changed in
 * place; the result lies there. */
struct slice object_remove(const struct object *o, struct dot dot, uint8_t *bytes);

/* Merge two replicas' objects of one key: a sibling stays if both have it, or if the other's
 * context does not cover its dot. Appends the encoded result. Of a request that was carried
 * out several times the newest by (time, dot) stays, if its id is remembered; and none if one of them has been
 * superseded, unless the newest had no context. If the two hold different contents for one dot, the later
 * change of expiry wins, and then a tombstone (an expired value that one side has dropped).
 *
 * Commutative and idempotent always; associative, to the byte, as long as no bound is reached.
 * At the bounds a pair of replicas still agrees, but the order may show:
 *   - more than LIMIT_SIBLINGS_MERGED siblings: the newest by (time, dot) stay, the others count as
 *     superseded;
 *   - more than LIMIT_VECTOR vnodes, more than LIMIT_CLOUD single dots: see causal_join(); a superseded
 *     sibling may show again;
 *   - more than LIMIT_IDS_RECENT request ids: a duplicate write whose id was forgotten before the two met stays a
 *     sibling until it meets the receipt; beyond LIMIT_IDS the oldest go without one.
 * The heir (or NULL) hears of requests that a or b remembers and the result does not, on error too.
 * -ERR_INVAL if the keys differ, -ERR_LIMIT (LIMIT_OBJECT, out's limit), -ERR_NOMEM;
 * nothing is appended on error. */
int object_merge(const struct object *a, const struct object *b, const struct request_heir *heir,
                 struct buf *out);

/* Re-encode with the values of siblings that expired at or before now_ms turned into tombstones.
 * Returns 1 and appends if anything changed, 0 if not, or -ERR_LIMIT or -ERR_NOMEM. The digest
 * stays the same. */
int object_drop_expired(const struct object *o, uint64_t now_ms, struct buf *out);

/* Append o with another encoding of the value of one sibling. The digest stays the same. 0, -ERR_LIMIT or -ERR_NOMEM. */
int object_replace_value(const struct object *o, struct dot dot, struct slice value,
                         struct buf *out);

/* Append o with the expiry of every sibling that is live at now_ms set to expiry_ms (0: never). The change is stamped
 * with `time`, or later than the sibling's last change if that is newer. 0, -ERR_LIMIT or -ERR_NOMEM. */
int object_set_expiry(const struct object *o, uint64_t expiry_ms, uint64_t time, uint64_t now_ms,
                      struct buf *out);

#endif

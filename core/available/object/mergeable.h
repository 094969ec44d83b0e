/* The state of a counter, hash, set or sorted set in the available database: a conflict-free replicated data
 * type. Pure, but it allocates. docs/internals/mergeable.md gives the reasons for the design.
 *
 * A state is the value of one sibling (object.h). A write joins the states of all siblings that it
 * supersedes, and a read joins them in the same way (object_mergeable.h). The join is commutative,
 * associative and idempotent. A state has these parts:
 *
 *   base     the string of the last SET; the later time wins
 *   expiry   the key's expiry; the later change wins
 *   values   one for each write of a member. A join keeps a value that both sides have, or that the other
 *            side's actors do not cover. A removed value leaves nothing behind.
 *   actors   the version vector of the values, and of the runs that have been dropped
 *   runs     the increments that one vnode has added to one number. A removal copies the run's total to its
 *            reset total, so increments that it has not seen survive. Only the run's own vnode knows that
 *            there are none, so only it drops a reset run. A join then treats the run like a removed value.
 *
 * Values and runs are the cells. The runs of a string have the empty name. A large collection keeps its cells
 * in pages (mergeable_paged.h).
 *
 * The encoded form. Numbers are varints unless a size is given, and fixed sizes are little-endian.
 *
 *   state   version(1) = 1, type(1), created, expiry time, expiry in ms, base time,
 *           base length + 1 (0: no base), base, actor count, actors, cell count, cells
 *   actor   vnode(8), n, time of the last removal in ms; sorted by vnode
 *   cell    type << 4 | score rule << 2 | kind (1), name length, name, time(8), position, then a value or a run;
 *           sorted by type, name, dot and kind
 *   value   index of its actor, n, length, bytes; a score is an IEEE 754 double
 *   run     vnode(8), n, last n, total, reset n; if that is not 0, the reset total and its time in ms.
 *           An integer total is zigzag-encoded. A float total is the sum of two doubles, and a float
 *           run ends with basis(8), length, result. */
#ifndef CLOCKWISE_CORE_OBJECT_MERGEABLE_H
#define CLOCKWISE_CORE_OBJECT_MERGEABLE_H

#include "base/buf.h"
#include "core/available/object/causal.h"

/* These numbers are stored, and equal those of enum data_type. */
enum mergeable_type {
    MERGEABLE_NONE = 0,
    MERGEABLE_STRING = 1,
    MERGEABLE_SET = 3,
    MERGEABLE_ZSET = 4,
    MERGEABLE_HASH = 5
};

enum mergeable_kind { MERGEABLE_VALUE = 0, MERGEABLE_INTEGER_RUN = 1, MERGEABLE_FLOAT_RUN = 2 };

/* What a score does to the older scores that are concurrent with it. The last two are ZADD GT and ZADD LT. */
enum mergeable_score_rule { MERGEABLE_REPLACES = 0, MERGEABLE_RAISES = 1, MERGEABLE_LOWERS = 2 };

/* The sum of a run's increments up to the write with the counter n. */
struct mergeable_total {
    uint64_t n;
    union {
        int64_t integer;
        double real[2];
    };
};

struct mergeable_cell {
    uint8_t type, kind, score_rule;
    struct slice name;
    struct dot dot;     /* of a run: its first write */
    uint64_t time;      /* of its last write; hybrid logical clock */
    uint64_t position;  /* in the order of insertion */
    struct slice bytes; /* the value; of a float run, the result of its last increment */

    /* Runs only. */
    struct mergeable_total total, reset;
    uint64_t reset_ms;
    uint64_t basis; /* a hash of the member's cells when `bytes` was its value */
};

struct mergeable_actor {
    struct dot seen; /* the state has seen all writes of this vnode up to n */
    uint64_t removed_ms;
};

/* One write. All its changes have the same dot. */
struct mergeable_write {
    struct dot dot;
    uint64_t time; /* later than the times of all siblings, and than expiry_time */
    uint64_t now_ms;
};

/* It borrows from the bytes that it was decoded from. All zero is the empty state. */
struct mergeable {
    uint64_t created; /* when the key last came into existence; hybrid logical clock */
    uint64_t expiry_time, expiry_ms;
    uint64_t base_time;
    bool has_base;
    struct slice base;
    struct mergeable_actor *actors;
    uint32_t actor_count;
    struct mergeable_cell **cells;
    uint32_t cell_count, cell_room;
    uint32_t reset_runs; /* cells that a removal has left behind */

    struct mergeable_paged *paged;  /* NULL: all cells are inline */
    const struct page_store *store; /* NULL: no page can be read, and the state stays inline */

    /* What clients see. The state may also hold concurrent members of other types. */
    enum mergeable_type type;
    uint32_t size; /* members of that type */

    /* The first failure: -ERR_CORRUPT, -ERR_VERSION, -ERR_NOMEM, -ERR_LIMIT or one of the store. After it, functions do
     * nothing useful, and the state may only be freed. */
    int error;

    /* Set `write` before the first change. */
    struct mergeable_write write;
    uint8_t score_rule; /* for the scores that are assigned from now on */
    bool changed;
    bool grown;         /* a change has added a cell */
    bool base_assigned; /* a change has set the base */

    /* Private. */
    uint64_t last_position;
    bool unlimited;
    uint32_t block_count;
    struct mergeable_block *blocks;
};

void mergeable_free(struct mergeable *s);

/* A view of `s` for reading. Freeing it frees only what the reads have allocated. */
static inline struct mergeable mergeable_borrow(const struct mergeable *s)
{
    struct mergeable view = *s;

    view.blocks = NULL;
    return view;
}

/* A copy that lives as long as the state. It is empty after a failure. */
struct slice mergeable_copy(struct mergeable *s, struct slice bytes);

#define MERGEABLE_VERSION_PAGED 2

static inline bool mergeable_is_paged(struct slice encoded)
{
    return encoded.len > 0 && encoded.data[0] == MERGEABLE_VERSION_PAGED;
}

/* Join an encoded state into *s. */
void mergeable_join(struct mergeable *s, struct slice encoded);

/* Join a string that was written or deleted (value NULL) as a plain sibling. */
void mergeable_join_string(struct mergeable *s, uint64_t time, const struct slice *value);
void mergeable_join_expiry(struct mergeable *s, uint64_t time, uint64_t expiry_ms);

/* Append the encoded state. Returns 0 or a failure. */
int mergeable_encode(const struct mergeable *s, struct buf *out);

/* The bytes of the encoded state that belong to reset runs. */
size_t mergeable_reset_bytes(const struct mergeable *s);

/* The fields at the start of an encoded state. */
struct mergeable_head {
    enum mergeable_type type;
    uint64_t created, expiry_time, expiry_ms;
};

bool mergeable_peek(struct slice encoded, struct mergeable_head *head);

/* How many bytes mergeable_peek() reads, or 0 if it fails. */
size_t mergeable_head_len(struct slice encoded);

/* Reading. A string is a member with the empty name, and a score is the 8 bytes of a double. The results
 * are valid until the state is freed. */

struct mergeable_member {
    struct slice name, bytes;
    uint64_t position;
};

/* Find a member of the visible type. */
bool mergeable_get(struct mergeable *s, struct slice name, struct slice *bytes);

/* Walk the members of an inline collection in the order of their names. Start with *cursor = 0. */
bool mergeable_next(struct mergeable *s, uint32_t *cursor, struct mergeable_member *member);

double mergeable_score(struct slice bytes);
struct slice mergeable_score_bytes(double score, uint8_t bytes[8]);

/* Changes. They copy their arguments. The first one also removes the members of hidden types. */

/* Write a member, and remove the members of all other types. */
void mergeable_assign(struct mergeable *s, enum mergeable_type type, struct slice name,
                      struct slice bytes);

/* The same for a restored member of a collection, which brings its position. */
void mergeable_insert(struct mergeable *s, enum mergeable_type type,
                      const struct mergeable_member *member);

/* Add to a number whatever makes it `result`. */
void mergeable_increment(struct mergeable *s, enum mergeable_type type, struct slice name,
                         struct slice result);

/* Replace everything by the members and the expiry of another collection. No limit applies. */
void mergeable_replace(struct mergeable *s, struct mergeable *from);

/* Remove a member of a collection. Returns whether it existed. */
bool mergeable_remove(struct mergeable *s, struct slice name);

/* Remove everything. */
void mergeable_clear(struct mergeable *s);

/* The same for a key that has expired. It does not count as a change. */
void mergeable_expire(struct mergeable *s, uint64_t now_ms);

void mergeable_set_expiry(struct mergeable *s, uint64_t expiry_ms);

/* Drop the reset runs of the vnode that writes. Call it after the last change. */
void mergeable_drop_own_runs(struct mergeable *s);

/* Forget the removals that every replica knows: those up to the tombstone horizon. */
void mergeable_prune(struct mergeable *s, uint64_t horizon_ms);

#endif

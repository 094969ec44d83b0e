/* The paged form of a mergeable state, for large collections. docs/internals/large-collections.md gives the design.
 *
 * The cells of a collection lie in the *member tree* (core/available/pages/page_tree.h), and a sorted set also has a *score tree*.
 * The state keeps their roots and their pending edits. The functions of mergeable.h work on both forms. On this one they
 * read pages through `store`, and only add edits.
 *
 * mergeable_join() reads no pages. It leaves one *part* for each sibling, and `type` and `size` are estimates then. Before
 * members can be read or changed, mergeable_resolve.h must make one part of them.
 *
 *   member tree   key: the high half of XXH3-128 of the name, big-endian; count: live members;
 *                 value: actor count, actors, cell count, cells. A value cell has its vnode(8) in place of an index.
 *   score tree    key: the score in an order-preserving form(8), the name; count: 1; no value
 *
 * The actors of an entry extend the state's version vector for its members alone. Only patches create them.
 *
 * The encoded state has version 2. Its cells are those of the string, and after them follow:
 *
 *   member root(16), score root(16), removed count, removed trees, type(1), size, last position, newest(8),
 *   run owner(8), origin, first edit, ahead count, actors, member edit count, edits, score edit count, edits
 *   removed tree  root(16), run owner(8), time in ms
 *   dot           vnode(8), n
 *   edit          2 * old count + (1 if it removes), entry */
#ifndef CLOCKWISE_CORE_OBJECT_MERGEABLE_PAGED_H
#define CLOCKWISE_CORE_OBJECT_MERGEABLE_PAGED_H

#include "base/real.h"
#include "core/available/object/mergeable.h"
#include "core/available/pages/page_tree.h"

#define MERGEABLE_REMOVED_TREES 32 /* beyond these, the oldest is pruned early */
#define MERGEABLE_MANY_OWNERS   UINT64_MAX

/* A version vector. */
struct mergeable_vector {
    struct mergeable_actor *actors;
    uint32_t count;
};

struct mergeable_part {
    struct page_tree members, scores;
    enum mergeable_type type; /* of all its live cells */
    uint64_t size;
    uint64_t newest;       /* no cell has a later time */
    uint64_t run_owner;    /* the vnode of all its runs; 0 without any, or MERGEABLE_MANY_OWNERS */
    struct dot origin;     /* the write that began this tree */
    struct dot first_edit; /* the edits include all changes of its vnode from this write on */
    struct mergeable_vector seen;  /* of its sibling; not maintained once there is one part */
    struct mergeable_vector ahead; /* covers the actors of all entries, also in removed trees */
    bool has_removed_trees;
};

/* A member tree that was removed as a whole. All its runs count as reset, and the actors of its entries still apply. */
struct mergeable_removed {
    struct page_id root;
    uint64_t run_owner, removed_ms;
};

struct mergeable_paged {
    struct mergeable_part *parts;
    uint32_t part_count;
    struct mergeable_removed *removed; /* the latest first */
    uint32_t removed_count;

    /* A member was taken for absent because its page is cold. The command goes on, so that one fetch gets the pages of
     * all its members, and its results are void. */
    bool missed;
};

/* Call it before the first mergeable_join(), if any of the states is paged. */
void mergeable_begin_paged(struct mergeable *s);

/* What a replica must know of an encoded state. It appends the roots as struct page_id, unless `roots` is NULL.
 * *edit_bytes is 0 for a state that is not paged. */
int mergeable_peek_trees(struct slice encoded, struct buf *roots, size_t *edit_bytes);

/* Must so many bytes of edits be applied to the pages before the next write? All replicas decide alike. */
bool mergeable_edits_are_due(const struct page_store *store, size_t edit_bytes);

/* Take a step in applying a part's edits. Returns 1 if none is left, 0, or an error after which it can be repeated. */
int mergeable_apply_edits(const struct page_store *store, struct mergeable_part *part);

/* The edits of an encoded state. Those of a long command are too many to decode at once. */
struct mergeable_edit_reader {
    struct slice rest;
    enum page_kind kind;
    uint32_t left;           /* of that kind */
    struct mergeable memory; /* the caller frees it */
};

/* Decode a paged state into *s, which is all zero, and leave its edits to the reader. */
void mergeable_defer_edits(struct mergeable *s, struct slice encoded,
                           struct mergeable_edit_reader *edits);

/* As mergeable_apply_edits() for such a state. */
int mergeable_apply_deferred(struct mergeable *s, struct mergeable_edit_reader *edits);

/* An inline collection becomes paged beyond so many cells or bytes. */
static inline uint32_t mergeable_inline_cells(const struct page_store *store)
{
    return store->leaf_bytes * store->leaf_bytes / 2048;
}

size_t mergeable_inline_bytes(const struct mergeable *s);

void mergeable_make_paged(struct mergeable *s);

/* After the last change of a write to a paged state: prune some of it, and make it inline if it needs no pages. */
void mergeable_finish_paged(struct mergeable *s, uint64_t horizon_ms);

/* The part of that which drops removed trees. It needs only the vnode of `write`. */
void mergeable_prune_removed(struct mergeable *s, uint64_t horizon_ms);

/* Turn the state of one sibling into a *patch*: a state without pages that knows only the members of the edits. Joining it
 * brings those members up to date, and leaves all others alone. */
void mergeable_make_patch(struct mergeable *s);

/* Its failure if the edits cannot describe the write without the pages. */
#define MERGEABLE_HAS_NO_PATCH (-ERR_BEHIND)

/* Reading by rank. Hashes and sets are in the order of the member tree. Failures are in s->error. */

/* The member is valid during the call. Returns false to stop. */
typedef bool mergeable_visit_fn(void *arg, const struct mergeable_member *member);

/* Visit the members from a rank on, about `expected` of them. */
void mergeable_visit_ranks(struct mergeable *s, uint64_t rank, uint64_t expected,
                           mergeable_visit_fn *visit, void *arg);

/* The same in the order of the member tree, from a hash on. */
void mergeable_visit_hashes(struct mergeable *s, uint64_t hash, uint64_t expected,
                            mergeable_visit_fn *visit, void *arg);
uint64_t mergeable_hash(struct slice name);

/* Count the members of a sorted set for which before() is true. They must precede all others. */
uint64_t mergeable_count_before(struct mergeable *s, mergeable_visit_fn *before, void *arg);

#endif

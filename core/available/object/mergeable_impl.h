/* Shared by the files mergeable*.c. Everything else uses mergeable.h. */
#ifndef CLOCKWISE_CORE_OBJECT_MERGEABLE_IMPL_H
#define CLOCKWISE_CORE_OBJECT_MERGEABLE_IMPL_H

#include "core/available/object/mergeable_paged.h"

/* The cells of one member: indexes from `first` up to, but not including, `end`. */
struct mergeable_range {
    uint32_t first, end;
};

static inline bool mergeable_is_live(const struct mergeable_cell *c)
{
    return c->kind == MERGEABLE_VALUE || c->total.n > c->reset.n;
}

static inline void mergeable_fail(struct mergeable *s, int error)
{
    if (s->error == 0)
        s->error = error;
}

static inline struct dot mergeable_last_write(const struct mergeable_cell *c)
{
    return (struct dot){c->dot.vnode, c->kind == MERGEABLE_VALUE ? c->dot.n : c->total.n};
}

/* mergeable_vector.c. New vectors lie in the memory of `owner`. */

static inline struct mergeable_vector mergeable_vector(const struct mergeable *s)
{
    return (struct mergeable_vector){s->actors, s->actor_count};
}

static inline void mergeable_set_vector(struct mergeable *s, struct mergeable_vector v)
{
    s->actors = v.actors;
    s->actor_count = v.count;
}

/* The index of the first actor whose vnode is not below this one. */
uint32_t mergeable_actor_at(const struct mergeable *s, uint64_t vnode);

bool mergeable_vector_covers(struct mergeable_vector v, struct dot dot);
struct mergeable_vector mergeable_vector_join(struct mergeable *owner, struct mergeable_vector a,
                                              struct mergeable_vector b);

/* The entries of `v` that `other` does not cover, without their times. */
struct mergeable_vector mergeable_vector_beyond(struct mergeable *owner, struct mergeable_vector v,
                                                struct mergeable_vector other);

/* Raise a vector, or that of the state, to cover a dot. */
void mergeable_vector_see(struct mergeable *owner, struct mergeable_vector *v, struct dot dot);
void mergeable_see(struct mergeable *s, struct dot dot);

/* mergeable.c */

/* Memory that lives as long as the state. NULL after a failure. */
void *mergeable_alloc(struct mergeable *s, size_t size);

/* As mergeable_free(), but a small state keeps its memory for the next use. */
void mergeable_reuse(struct mergeable *s);

/* Take over the memory and the failure of `from`. */
void mergeable_adopt(struct mergeable *s, struct mergeable *from);

int mergeable_compare_members(const struct mergeable_cell *a, const struct mergeable_cell *b);
int mergeable_compare_cells(const struct mergeable_cell *a, const struct mergeable_cell *b);

/* The range is empty, at the member's place, if it has no cell. */
struct mergeable_range mergeable_find(const struct mergeable *s, enum mergeable_type type,
                                      struct slice name);

/* Compute `type`, `size`, `reset_runs` and `last_position`. */
void mergeable_summarize(struct mergeable *s);

/* Of a paged state: does the string exist, and when was it last written? */
bool mergeable_string_time(const struct mergeable *s, uint64_t *time);

/* Join the cells and the actors. `s` borrows the cells of `other`, and may change them. */
void mergeable_join_cells(struct mergeable *s, const struct mergeable *other);

/* mergeable_change.c */

void mergeable_keep_only(struct mergeable *s, enum mergeable_type type, uint64_t now_ms);
void mergeable_remove_cells(struct mergeable *s, uint64_t now_ms);
void mergeable_prune_runs(struct mergeable *s, uint64_t horizon_ms);

/* mergeable_paged.c */

/* Add the collection of a decoded state to the parts of `s`. */
void mergeable_join_part(struct mergeable *s, struct mergeable *other);

/* Remove all members of a part. It reads no page. */
void mergeable_clear_part(struct mergeable *s, struct mergeable_part *part, uint64_t now_ms);

/* Go on with the inline cells alone. */
void mergeable_leave_pages(struct mergeable *s);

/* mergeable_entry.c */

/* An entry of a member tree, in the memory of `owner`. Its value is empty if it is absent, and after a failure. */
int mergeable_load_entry(const struct page_store *store, const struct page_tree *tree,
                         uint64_t hash, struct mergeable *owner, struct page_entry *entry);

/* Replace the entry `old` by these cells, and by those of their actors that `seen` does not cover. It updates both
 * trees, and returns about how much memory of `owner` that took. It may read pages of owner->store, and can be
 * repeated after -ERR_COLD. */
size_t mergeable_put_entry(struct mergeable *owner, struct mergeable_part *part,
                           struct mergeable_vector seen, const struct page_entry *old,
                           struct mergeable *cells);

/* Move the tree's edits to a new array. */
void mergeable_reserve_edits(struct mergeable *owner, struct page_tree *tree, uint32_t room);

/* The entry of one member of a resolved state. `cells` acts as that state would if it had no other cells. */
struct mergeable_opened {
    struct page_entry entry;
    struct mergeable cells;
};

/* The second frees m->cells. */
void mergeable_open_member(struct mergeable *s, uint64_t hash, struct mergeable_opened *m);
void mergeable_save_member(struct mergeable *s, struct mergeable_opened *m);

bool mergeable_get_paged(struct mergeable *s, struct slice name, struct slice *bytes);

/* mergeable_codec.c */

/* The value of an entry, in the memory of `cells`. It is empty without cells and actors. */
struct slice mergeable_encode_entry(struct mergeable *cells);

/* Fill the cells and actors of *out. After a failure, which is in owner->error, it has none. */
void mergeable_decode_entry(struct mergeable *owner, struct slice value, struct mergeable *out);

/* Fill the stored fields of *out, which is all zero, with memory from `owner`. Sets owner->error. */
void mergeable_decode(struct mergeable *owner, struct slice encoded, struct mergeable *out);

/* Give a part without edits the next ones, at most so many for each tree. Returns 0 or an error. */
int mergeable_read_edits(struct mergeable_edit_reader *edits, struct mergeable_part *part,
                         uint32_t most);

/* mergeable_value.c */

/* The member's value. False if it does not exist. */
bool mergeable_value(struct mergeable *s, enum mergeable_type type, struct mergeable_range cells,
                     struct slice *bytes);

uint64_t mergeable_basis(const struct mergeable *s, enum mergeable_type type,
                         struct mergeable_range cells);

/* A score or a decimal text as a finite number. */
bool mergeable_number(enum mergeable_type type, struct slice bytes, real_t *number);

/* The total or the reset total of a run. */
real_t mergeable_real(const struct mergeable_cell *run, const struct mergeable_total *t,
                      enum real_precision precision);

/* Does the member have another score in REAL_QUAD, in which a stored score tree may have it? */
bool mergeable_other_score(struct mergeable *s, const struct mergeable_member *member,
                           struct mergeable_member *other);

#endif

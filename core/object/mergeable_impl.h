/* Shared by the files mergeable*.c. Everything else uses mergeable.h. */
#ifndef CLOCKWISE_CORE_OBJECT_MERGEABLE_IMPL_H
#define CLOCKWISE_CORE_OBJECT_MERGEABLE_IMPL_H

#include "core/object/mergeable.h"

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

/* mergeable.c */

/* Memory that lives as long as the state. NULL after a failure. */
void *mergeable_alloc(struct mergeable *s, size_t size);
struct slice mergeable_copy(struct mergeable *s, struct slice bytes);

int mergeable_compare_members(const struct mergeable_cell *a, const struct mergeable_cell *b);
int mergeable_compare_cells(const struct mergeable_cell *a, const struct mergeable_cell *b);

/* The index of the first actor whose vnode is not below this one. */
uint32_t mergeable_actor_at(const struct mergeable *s, uint64_t vnode);

/* The range is empty, at the member's place, if it has no cell. */
struct mergeable_range mergeable_find(const struct mergeable *s, enum mergeable_type type,
                                      struct slice name);

/* Compute `type`, `size`, `reset_runs` and `last_position`. */
void mergeable_summarize(struct mergeable *s);

/* mergeable_codec.c */

/* Fill the stored fields of *out, which is all zero, with memory from `owner`. Sets owner->error. */
void mergeable_decode(struct mergeable *owner, struct slice encoded, struct mergeable *out);

/* mergeable_value.c */

/* The member's value. False if it does not exist. */
bool mergeable_value(struct mergeable *s, enum mergeable_type type, struct mergeable_range cells,
                     struct slice *bytes);

uint64_t mergeable_basis(const struct mergeable *s, enum mergeable_type type,
                         struct mergeable_range cells);

/* A score or a decimal text as a finite number. */
bool mergeable_number(enum mergeable_type type, struct slice bytes, long double *number);

static inline long double mergeable_real(const struct mergeable_total *t)
{
    return (long double)t->real[0] + t->real[1];
}

#endif

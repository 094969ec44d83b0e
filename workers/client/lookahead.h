/* The keys of commands that are about to be run, for the engine to prefetch together (store_prefetch()). A guess that
 * changes nothing but the time they take. Runs in workers; allocates nothing. */
#ifndef CLOCKWISE_WORKERS_LOOKAHEAD_H
#define CLOCKWISE_WORKERS_LOOKAHEAD_H

#include "workers/client/engine.h"

struct lookahead {
    uint32_t commands; /* looked at */
    uint32_t count;
    struct slice keys[LIMIT_PREFETCH];
    struct slice name; /* of the last command */
    bool has_key;      /* its first argument is one */
};

static inline bool lookahead_is_full(const struct lookahead *l)
{
    return l->commands == LIMIT_PREFETCH;
}

/* Note the keys of the commands that `input` begins with, until it is full or one is not whole. Returns the bytes of
 * those commands. They are borrowed until lookahead_prefetch(). */
size_t lookahead_add(struct lookahead *l, struct slice input);

/* Give the keys to the engine, and forget them. */
void lookahead_prefetch(struct lookahead *l, const struct engine *engine);

#endif

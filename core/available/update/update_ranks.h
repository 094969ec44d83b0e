/* Reads a mergeable collection by rank, by score and by cursor, for the lender in update.c. */
#ifndef CLOCKWISE_CORE_UPDATE_UPDATE_RANKS_H
#define CLOCKWISE_CORE_UPDATE_UPDATE_RANKS_H

#include "core/available/object/mergeable_paged.h"
#include "core/available/update/update.h"
#include "core/linearizable/collection/collection.h"

/* The members from one rank on: all of an inline collection, or some of a paged one. */
struct update_window {
    uint64_t first, count;
    struct item *items;
    bool names_only;
    struct mergeable memory; /* holds the bytes of members in pages */
};

static inline void update_check(struct data_txn *txn, const struct mergeable *s)
{
    if (s->error != 0)
        data_txn_fail(txn, s->error);
}

/* Commands only skip or move the reset runs, so those count less. */
static inline uint64_t update_inline_cells(const struct mergeable *s)
{
    return s->cell_count - s->reset_runs + s->reset_runs / 16;
}

static inline struct item update_item(enum mergeable_type type, struct slice name,
                                      struct slice bytes)
{
    if (type == MERGEABLE_ZSET)
        return (struct item){.member = name, .score = mergeable_score(bytes)};
    return (struct item){.member = name, .value = bytes};
}

/* The collection has changed. */
static inline void update_ranks_outdate(struct update_key *key)
{
    if (key->window != NULL)
        key->window->count = 0;
}

void update_ranks_free(struct update_key *key);

/* As in struct data_lender. */
struct item update_ranks_at(struct data_txn *txn, void *value, uint64_t rank,
                            const struct rank_range *expected);
bool update_ranks_search(struct data_txn *txn, void *value, collection_before_fn *before,
                         const void *context, uint64_t *rank);
bool update_ranks_scan(struct data_txn *txn, void *value, uint64_t *cursor, uint64_t count,
                       struct item_batch *batch);

#endif

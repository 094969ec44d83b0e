/* Reads a mergeable collection by rank, by score and by cursor. See update_ranks.h. */
#include "core/available/update/update_ranks.h"

#include "base/err.h"
#include "base/number.h"
#include "core/linearizable/data/data_scan.h"

/* What a member of a window counts against LIMIT_DATA_READ. */
#define MEMBER_COST 64

/* Its work is counted in advance, so that a long range becomes a job before it has wasted any. */
#define MEMBER_WORK    (UPDATE_ACCESS_WORK / 8)
#define WINDOW_MEMBERS (1u << 20)

#define READ_AHEAD 64u    /* members, if a command reads on without having announced it */
#define SCAN_MOST  65536u /* members of one page of a scan */

static void empty_window(struct update_window *w)
{
    free(w->items);
    mergeable_free(&w->memory);
    *w = (struct update_window){0};
}

void update_ranks_free(struct update_key *key)
{
    if (key->window == NULL)
        return;
    empty_window(key->window);
    free(key->window);
    key->window = NULL;
}

/* Each access by rank passes over the pending edits. */
static bool charge_edits(struct data_txn *txn, const struct mergeable *s)
{
    const struct mergeable_part *part = s->paged->parts;

    if (s->error != 0)
        return false;
    size_t edits = part->members.edit_count + part->scores.edit_count;

    return data_txn_charge(txn, edits / 4) &&
           data_txn_pause_after(txn, UPDATE_ACCESS_WORK + 4 * edits);
}

/* By rank. */

struct filling {
    struct data_txn *txn;
    struct update_key *key;
    uint64_t wanted, bytes;
};

/* In a hash or set, the position takes the place of the score until the members are sorted. */
static bool add_to_window(void *arg, const struct mergeable_member *member)
{
    struct filling *f = arg;
    const struct mergeable *s = &f->key->state;
    struct update_window *w = f->key->window;
    struct item item = update_item(s->type, member->name, member->bytes);

    if (s->type != MERGEABLE_ZSET)
        item.score = (double)member->position;
    if (s->paged != NULL) {
        item.member = mergeable_copy(&w->memory, item.member);
        item.value = w->names_only ? slice_str("") : mergeable_copy(&w->memory, item.value);
        f->bytes += item.member.len + item.value.len;
    }
    w->items[w->count++] = item;
    if (f->bytes > LIMIT_DATA_READ)
        data_txn_fail(f->txn, -ERR_LIMIT);
    return w->count < f->wanted && (s->paged == NULL || data_txn_pause(f->txn));
}

static int compare_items(const void *a, const void *b)
{
    return item_compare(a, b);
}

static void fill_window(struct data_txn *txn, struct update_key *key, uint64_t first,
                        uint64_t count)
{
    struct mergeable *s = &key->state;
    struct update_window *w = key->window;
    struct filling f = {.txn = txn, .key = key, .wanted = count};
    struct mergeable_member member;

    if (s->paged != NULL && count > WINDOW_MEMBERS)
        data_txn_fail(txn, -ERR_LIMIT);
    else if (s->paged != NULL)
        data_txn_pause_after(txn, MEMBER_WORK * count);
    if (!data_txn_charge(txn, MEMBER_COST * (s->paged != NULL ? count : update_inline_cells(s))))
        return;
    w->first = first;
    w->items = malloc(count * sizeof *w->items);
    if (w->items == NULL) {
        data_txn_fail(txn, -ERR_NOMEM);
        return;
    }
    if (s->paged == NULL)
        for (uint32_t at = 0; mergeable_next(s, &at, &member) && add_to_window(&f, &member);)
            continue;
    else if (charge_edits(txn, s))
        mergeable_visit_ranks(s, first, count, add_to_window, &f);
    update_check(txn, s);
    update_check(txn, &w->memory);
    if (w->count < count)
        data_txn_fail(txn, -ERR_CORRUPT);
}

/* A hash or set that is read whole is in the order of insertion. */
static void move_window(struct data_txn *txn, struct update_key *key, uint64_t rank,
                        const struct rank_range *expected)
{
    const struct mergeable *s = &key->state;
    struct update_window *w = key->window;
    uint64_t first = rank, end = rank + 1;

    if (s->paged == NULL) {
        first = 0;
        end = s->size;
    } else if (expected->first <= rank && rank < expected->end) {
        first = expected->first;
        end = expected->end;
    } else if (w->count > 0 && rank == w->first + w->count) {
        end = rank + min_u64(2 * w->count, READ_AHEAD);
    }
    empty_window(w);
    w->names_only = s->paged != NULL && expected->names_only;
    fill_window(txn, key, first, min_u64(end, s->size) - first);
    if (txn->error != 0 || w->items == NULL)
        return;
    if (s->paged == NULL)
        qsort(w->items, w->count, sizeof *w->items, compare_items);
    else if (w->count == s->size && s->type != MERGEABLE_ZSET)
        item_batch_sort(txn, &(struct item_batch){.items = w->items, .len = w->count},
                        item_compare);
    for (uint64_t i = 0; s->type != MERGEABLE_ZSET && i < w->count; i++)
        w->items[i].score = 0;
}

struct item update_ranks_at(struct data_txn *txn, void *value, uint64_t rank,
                            const struct rank_range *expected)
{
    struct update_key *key = value;

    if (key->window == NULL && (key->window = calloc(1, sizeof *key->window)) == NULL) {
        data_txn_fail(txn, -ERR_NOMEM);
        return (struct item){0};
    }
    const struct update_window *w = key->window;
    bool reads_all = expected->first == 0 && expected->end >= key->state.size;

    if (rank < w->first || rank >= w->first + w->count ||
        (reads_all && w->count < key->state.size) || (w->names_only && !expected->names_only))
        move_window(txn, key, rank, expected);
    else if (key->state.paged != NULL)
        data_txn_pause(txn);
    return txn->error == 0 && w->items != NULL ? w->items[rank - w->first] : (struct item){0};
}

/* By score. */

struct bound {
    collection_before_fn *before;
    const void *context;
};

static bool is_before(void *arg, const struct mergeable_member *member)
{
    const struct bound *bound = arg;
    struct item item = update_item(MERGEABLE_ZSET, member->name, member->bytes);

    return bound->before(bound->context, &item);
}

bool update_ranks_search(struct data_txn *txn, void *value, collection_before_fn *before,
                         const void *context, uint64_t *rank)
{
    struct mergeable *s = &((struct update_key *)value)->state;

    if (s->paged == NULL)
        return false;
    *rank = charge_edits(txn, s)
                ? mergeable_count_before(s, is_before, &(struct bound){before, context})
                : 0;
    update_check(txn, s);
    return true;
}

/* By cursor. The cursor is that of an inline collection, so a scan outlives the conversion. */

struct scanning {
    struct data_txn *txn;
    enum mergeable_type type;
    struct item_batch *batch;
    uint64_t count, bytes;
    uint64_t last, next; /* cursors */
};

static bool add_to_scan(void *arg, const struct mergeable_member *member)
{
    struct scanning *scan = arg;
    uint64_t cursor = mergeable_hash(member->name) >> DATA_SCAN_SHIFT;
    size_t bytes = member->name.len + member->bytes.len;

    if (cursor != scan->last && (scan->count == 0 || scan->bytes >= LIMIT_DATA_SCAN_BYTES)) {
        scan->next = cursor;
        return false;
    }
    scan->last = cursor;
    scan->count -= scan->count > 0;
    scan->bytes += bytes;
    item_batch_add(scan->txn, scan->batch, update_item(scan->type, member->name, member->bytes));
    return data_txn_charge(scan->txn, MEMBER_COST + bytes) &&
           data_txn_pause_after(scan->txn, MEMBER_WORK);
}

bool update_ranks_scan(struct data_txn *txn, void *value, uint64_t *cursor, uint64_t count,
                       struct item_batch *batch)
{
    struct mergeable *s = &((struct update_key *)value)->state;
    struct scanning scan = {
        .txn = txn, .type = s->type, .batch = batch, .count = min_u64(count, SCAN_MOST)};

    if (s->paged == NULL)
        return false;
    if (*cursor < DATA_SCAN_END && charge_edits(txn, s))
        mergeable_visit_hashes(s, *cursor << DATA_SCAN_SHIFT, scan.count + 1, add_to_scan, &scan);
    update_check(txn, s);
    *cursor = scan.next;
    return true;
}

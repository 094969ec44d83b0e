/* In a large database or collection, lookups mostly wait for memory. So the leader has the CPU fetch the rows of several
 * requests together before it executes them. It only guesses those rows, and no result depends on the guess. */
#include "core/linearizable/group/leader/group_batch.h"

#include "base/prefetch.h"
#include "core/linearizable/collection/collection.h"
#include "core/linearizable/collection/rank_node.h"
#include "core/linearizable/data/data_request.h"

/* Fewer keys or members stay in the CPU's caches, and fewer lookups gain too little from waiting together. */
#define FROM_KEYS    1024
#define FROM_SIZE    16384
#define FROM_LOOKUPS 3

/* So much of the next requests is fetched too. */
#define REQUEST_BYTES 3072

/* Of one request, so many keys are fetched, in several rounds. */
#define REQUEST_KEYS (8 * LIMIT_PREFETCH)

struct guesses {
    uint32_t count;
    struct slice keys[LIMIT_PREFETCH];
    struct data_row_key bytes[LIMIT_PREFETCH];
};

static bool fetch(const struct group_batch *b, const struct guesses *g)
{
    ASSERT(g->count <= LIMIT_PREFETCH);
    if (g->count >= FROM_LOOKUPS)
        group_rows_prefetch(b->rows, g->keys, g->count);
    return g->count >= FROM_LOOKUPS;
}

struct large_collection {
    struct data_head head;
    struct collection_layout layout;
    struct rank_root root;
};

static bool is_large_collection(struct group_batch *b, struct slice head_key,
                                struct large_collection *c)
{
    struct slice value, name, inline_value;

    if (!group_cold_peek(b, head_key, &value) ||
        data_row_decode_head(value, &c->head, &name, &inline_value) != 0 ||
        c->head.size < FROM_SIZE)
        return false;
    return collection_is_type(c->head.type) &&
           collection_layout_decode(&c->head, inline_value, &c->layout, &c->root);
}

static struct slice add_element(const struct group_batch *b, const struct large_collection *c,
                                uint8_t kind, uint64_t id, struct guesses *g)
{
    struct data_row_key *key = &g->bytes[g->count];
    uint64_t epoch = b->shared.state.epoch;

    return g->keys[g->count++] =
               kind == COLLECTION_ITEM
                   ? collection_layout_item_key(key, epoch, c->head.generation, &c->layout, id)
                   : collection_row_key_in(key, epoch, c->head.generation, kind, id);
}

static struct slice peek(struct group_batch *b, struct slice key)
{
    struct slice value;

    return group_cold_peek(b, key, &value) ? value : slice_of(NULL, 0);
}

/* An insertion compares its member with those that have the same score. */
static void prefetch_ties(struct group_batch *b, const struct large_collection *c,
                          const struct guesses *leaves, struct rank_guess *const *paths,
                          uint32_t path_count)
{
    uint64_t ids[RANK_ROW_TIES];
    struct guesses items;

    items.count = 0;
    for (uint32_t i = 0; i < path_count; i++) {
        uint32_t count = rank_row_guess_ties(peek(b, leaves->keys[i]), paths[i]->score, ids);

        if (items.count + count > LIMIT_PREFETCH) {
            fetch(b, &items);
            items.count = 0;
        }
        for (uint32_t tie = 0; tie < count; tie++)
            add_element(b, c, COLLECTION_ITEM, ids[tie], &items);
    }
    fetch(b, &items);
}

/* Descend the tree of a sorted set to several scores in step. */
static void prefetch_paths(struct group_batch *b, const struct large_collection *c,
                           struct rank_guess *paths, uint32_t count, bool inserts)
{
    struct rank_guess *waiting[LIMIT_PREFETCH] = {NULL};
    struct guesses rows;

    for (uint64_t level = c->root.height; level-- > 0;) {
        uint32_t waits = 0;

        rows.count = 0;
        for (struct rank_guess *p = paths; p < paths + count; p++) {
            if (p->id == 0 || rank_node_guess_shared(&b->keyspace, c->head.generation, level, p))
                continue;
            /* Rising scores, such as times, all take one path, which is in the CPU's caches. */
            if (level < 2 && waits > 0 && waiting[waits - 1]->id == p->id) {
                p->id = 0;
                continue;
            }
            waiting[waits++] = p;
            add_element(b, c, COLLECTION_NODE, p->id, &rows);
        }
        fetch(b, &rows);
        if (level == 0 && inserts)
            prefetch_ties(b, c, &rows, waiting, waits);
        for (uint32_t i = 0; level > 0 && i < waits; i++)
            waiting[i]->id = rank_row_guess_child(peek(b, rows.keys[i]), waiting[i]->score);
    }
}

/* A request, and the id and row key of its member's item if those are known. */
struct member_guess {
    struct slice request, item;
    struct hash128 hash;
    uint64_t id;
};

/* A new score moves a member from one leaf to another. */
static void prefetch_scores(struct group_batch *b, const struct large_collection *c,
                            const struct member_guess *members, uint32_t count)
{
    struct rank_guess from[LIMIT_PREFETCH], to[LIMIT_PREFETCH];
    uint32_t removed = 0, inserted = 0;
    struct slice value;

    if (__builtin_isnan(data_request_guess_score(members[0].request, 0)))
        return;
    for (const struct member_guess *m = members; m < members + count; m++) {
        bool exists = m->item.len > 0 && group_cold_peek(b, m->item, &value);
        double old =
            exists ? collection_guess_score(collection_layout_guess_item(&c->layout, value, m->id))
                   : 0;
        double score = data_request_guess_score(m->request, old);

        if (__builtin_isnan(score) || (exists && score == old))
            continue;
        if (exists)
            from[removed++] = (struct rank_guess){old, c->root.node};
        to[inserted++] = (struct rank_guess){score, c->root.node};
    }
    prefetch_paths(b, c, from, removed, false);
    prefetch_paths(b, c, to, inserted, true);
}

/* The index names a member's item, so there may be two rounds. */
static void prefetch_members(struct group_batch *b, const struct large_collection *c,
                             struct slice items)
{
    const struct data_state *state = &b->shared.state;
    struct member_guess members[LIMIT_PREFETCH];
    struct guesses index, found;
    struct group_item request;
    struct slice member, value;
    bool needs_items = c->layout.buckets > 0;

    index.count = found.count = 0;
    while (group_msg_take_item(&items, &request)) {
        ASSERT(index.count < LIMIT_PREFETCH);
        if (!data_request_guess_member(request.bytes, c->head.type == DATA_ZSET, &member))
            continue;
        members[index.count] = (struct member_guess){
            .request = request.bytes, .hash = hash128_seed(member.data, member.len, state->seed)};
        index.keys[index.count] =
            collection_layout_index_key(&index.bytes[index.count], state->epoch, &c->head,
                                        &c->layout, members[index.count].hash);
        index.count++;
        needs_items |= c->head.type != DATA_SET || member.len > DATA_INDEXED_MEMBER;
    }
    if (!fetch(b, &index) || !needs_items)
        return;
    for (uint32_t i = 0; i < index.count; i++) {
        if (!group_cold_peek(b, index.keys[i], &value))
            continue;
        members[i].id = collection_layout_guess_id(&c->head, &c->layout, value, members[i].hash);
        if (members[i].id != 0)
            members[i].item = add_element(b, c, COLLECTION_ITEM, members[i].id, &found);
    }
    fetch(b, &found);
    if (c->head.type == DATA_ZSET)
        prefetch_scores(b, c, members, index.count);
}

/* Pops go on in the leaf of the last one. The items of a queue or a stack have consecutive ids, or pages. */
static void prefetch_pops(struct group_batch *b, const struct large_collection *c,
                          struct slice items, uint32_t count)
{
    struct group_item request;
    struct guesses rows;
    uint64_t id, step;
    bool right;

    if (!group_msg_take_item(&items, &request) || !data_request_guess_pop(request.bytes, &right) ||
        (id = rank_node_guess_end(&b->keyspace, c->head.generation, right, &step)) == 0)
        return;
    if (collection_layout_may_page(&c->layout, id)) {
        step = (int64_t)step > 0 ? COLLECTION_PAGE_IDS : -(uint64_t)COLLECTION_PAGE_IDS;
        count /= 2;
    }
    for (rows.count = 0; rows.count < count; id += step)
        add_element(b, c, COLLECTION_ITEM, id, &rows);
    fetch(b, &rows);
}

/* So many requests have this one key. */
static void prefetch_elements(struct group_batch *b, struct slice items, uint32_t count,
                              struct slice head_key)
{
    struct large_collection c;

    if (!is_large_collection(b, head_key, &c))
        return;
    if (c.head.type == DATA_LIST)
        prefetch_pops(b, &c, items, count);
    else
        prefetch_members(b, &c, items);
}

/* The shards of a database compete for the same caches. */
static bool has_few_keys(const struct data_state *state)
{
    return state->keys < (uint64_t)FROM_KEYS >> state->shard_bits;
}

size_t group_prefetch(struct group_batch *b, struct slice items)
{
    const struct data_state *state = &b->shared.state;
    struct slice rest = items, names[REQUEST_KEYS];
    struct group_item request;
    struct guesses heads;
    uint32_t named = 0;

    ASSERT(items.len > 0);
    if (b->shared.phase == DATA_STATE_UNKNOWN)
        return 0;
    if (b->replica->disk->prefetch == NULL || (has_few_keys(state) && state->generation == 0))
        return items.len;
    prefetch_bytes(items.data, group_min(items.len, REQUEST_BYTES));
    for (uint32_t i = 0; i < LIMIT_PREFETCH && group_msg_take_item(&rest, &request); i++) {
        uint32_t added =
            request.tag & (GROUP_SCRIPT | GROUP_BLOCKS)
                ? 0
                : data_request_guess_keys(request.bytes, names + named,
                                          i == 0 ? REQUEST_KEYS : LIMIT_PREFETCH - named);

        named += added;
        /* Few keys are in the CPU's caches. Only the members of one collection may not be. */
        if (has_few_keys(state) && named == 2 && !slice_equal(names[0], names[1]))
            return group_min(items.len, (items.len - rest.len) * (LIMIT_PREFETCH / 2));
        if (named + added > LIMIT_PREFETCH) /* the next request probably has as many */
            break;
    }
    heads.count = 0;
    for (uint32_t i = 0; i < named; i++) {
        if (i > 0 && slice_equal(names[i], names[i - 1]))
            continue;
        if (i > 0 && has_few_keys(state))
            return items.len - rest.len;
        if (heads.count == LIMIT_PREFETCH && fetch(b, &heads))
            heads.count = 0;
        heads.keys[heads.count] =
            data_row_head(&heads.bytes[heads.count], state->epoch, data_row_id(state, names[i]));
        heads.count++;
    }
    items.len -= rest.len;
    if (heads.count == 1 && named >= FROM_LOOKUPS && named <= LIMIT_PREFETCH)
        prefetch_elements(b, items, named, heads.keys[0]);
    else
        fetch(b, &heads);
    return items.len;
}

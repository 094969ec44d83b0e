/* In a large database or collection, lookups mostly wait for memory. So the leader has the CPU fetch the rows of several
 * requests together before it executes them. It only guesses those rows, and no result depends on the guess. */
#include "core/linearizable/group/group_batch.h"

#include "base/prefetch.h"
#include "core/linearizable/collection/collection.h"
#include "core/linearizable/data/data_request.h"

/* Fewer keys or members stay in the CPU's caches, and fewer lookups gain too little from waiting together. */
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

static bool has_large_index(struct group_batch *b, struct slice head_key, struct data_head *head)
{
    struct slice value, name, inline_value;

    return group_cold_peek(b, head_key, &value) &&
           data_row_decode_head(value, head, &name, &inline_value) == 0 &&
           head->size >= FROM_SIZE &&
           (head->type == DATA_SET || head->type == DATA_ZSET || head->type == DATA_HASH);
}

/* The requests have one key. A member's index row names its item row, so there may be two rounds. */
static void prefetch_members(struct group_batch *b, struct slice items, struct slice head_key)
{
    const struct data_state *state = &b->shared.state;
    struct guesses index, found;
    struct group_item request;
    struct data_head head;
    struct slice member, value;
    bool needs_items = false;

    if (!has_large_index(b, head_key, &head))
        return;
    index.count = found.count = 0;
    while (group_msg_take_item(&items, &request)) {
        ASSERT(index.count < LIMIT_PREFETCH);
        if (!data_request_guess_member(request.bytes, head.type == DATA_ZSET, &member))
            continue;
        index.keys[index.count] =
            data_member_index_row(&index.bytes[index.count], state, &head, member);
        index.count++;
        needs_items |= head.type != DATA_SET || member.len > DATA_INDEXED_MEMBER;
    }
    if (!fetch(b, &index) || !needs_items)
        return;
    for (uint32_t i = 0; i < index.count; i++) {
        if (!group_cold_peek(b, index.keys[i], &value))
            continue;
        found.keys[found.count] =
            data_member_item_row(&found.bytes[found.count], state, &head, value);
        found.count += found.keys[found.count].len > 0;
    }
    fetch(b, &found);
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
    if (b->replica->disk->prefetch == NULL || (state->keys < FROM_SIZE && state->generation == 0))
        return items.len;
    prefetch_bytes(items.data, group_min(items.len, REQUEST_BYTES));
    for (uint32_t i = 0; i < LIMIT_PREFETCH && group_msg_take_item(&rest, &request); i++) {
        uint32_t added =
            request.tag & (GROUP_SCRIPT | GROUP_BLOCKS)
                ? 0
                : data_request_guess_keys(request.bytes, names + named,
                                          i == 0 ? REQUEST_KEYS : LIMIT_PREFETCH - named);

        named += added;
        if (named + added > LIMIT_PREFETCH) /* the next request probably has as many */
            break;
    }
    heads.count = 0;
    for (uint32_t i = 0; i < named; i++) {
        if (i > 0 && slice_equal(names[i], names[i - 1]))
            continue;
        if (i > 0 && state->keys < FROM_SIZE)
            return items.len - rest.len;
        if (heads.count == LIMIT_PREFETCH && fetch(b, &heads))
            heads.count = 0;
        heads.keys[heads.count] =
            data_row_head(&heads.bytes[heads.count], state->epoch, data_row_id(state, names[i]));
        heads.count++;
    }
    items.len -= rest.len;
    if (heads.count == 1 && named >= FROM_LOOKUPS && named <= LIMIT_PREFETCH)
        prefetch_members(b, items, heads.keys[0]);
    else
        fetch(b, &heads);
    return items.len;
}

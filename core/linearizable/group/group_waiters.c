/* The index of waiters by key. */
#include "core/linearizable/group/group_waiters.h"

#include "base/check.h"
#include "core/linearizable/data/data_change.h"

#include <stdlib.h>

#define BUCKETS 16384

/* For the changes of one batch. Beyond it all patterns count as matched, and their watchers check for themselves. */
#define MATCH_STEPS ((size_t)4 << 20)

/* Distinct from the roles of data_wait_row_id(). */
#define PATTERN_SEED 0x7061

static struct group_wait_key **place_of(const struct group_waiters *all, struct hash128 id)
{
    struct group_wait_key **place = &all->buckets[id.low % BUCKETS];

    ASSERT(all->buckets != NULL);
    while (*place != NULL && !data_wait_same_key((*place)->id, id))
        place = &(*place)->next_in_bucket;
    return place;
}

static void free_if_unused(struct group_waiters *all, struct group_wait_key *key)
{
    ASSERT((key->first == NULL) == (key->last == NULL));
    if (key->first != NULL || key->ready)
        return;
    *place_of(all, key->id) = key->next_in_bucket;
    if (key->pattern != NULL)
        group_patterns_remove(&all->patterns, key->pattern);
    free(key);
}

static bool came_before(const struct group_waiter *a, const struct group_waiter *b)
{
    return a->index != b->index ? a->index < b->index : a->serial < b->serial;
}

static bool add_link(struct group_waiters *all, struct group_waiter *waiter, struct hash128 id)
{
    struct group_wait_key **place = place_of(all, id);

    if (*place == NULL && (*place = calloc(1, sizeof **place)) == NULL)
        return false;
    struct group_wait_key *key = *place;
    struct group_wait_link *link = &waiter->links[waiter->link_count++];

    key->id = id;
    *link = (struct group_wait_link){waiter, key, key->last, NULL};
    while (link->previous != NULL && came_before(waiter, link->previous->waiter)) {
        link->next = link->previous;
        link->previous = link->previous->previous;
    }
    *(link->previous != NULL ? &link->previous->next : &key->first) = link;
    *(link->next != NULL ? &link->next->previous : &key->last) = link;
    key->needed_by += waiter->needs_keys;
    all->links++;
    return true;
}

static bool add_links(struct group_waiters *all, struct group_waiter *waiter, struct slice ids,
                      struct slice patterns)
{
    struct slice text;

    for (size_t at = 0; at + sizeof(struct hash128) <= ids.len; at += sizeof(struct hash128))
        if (!add_link(all, waiter,
                      (struct hash128){.high = load_le64(ids.data + at),
                                       .low = load_le64(ids.data + at + 8)}))
            return false;
    while (data_wait_take_pattern(&patterns, &text)) {
        if (!add_link(all, waiter, hash128_seed(text.data, text.len, PATTERN_SEED)))
            return false;
        struct group_wait_key *key = waiter->links[waiter->link_count - 1].key;

        if (key->pattern == NULL &&
            (key->pattern = group_patterns_add(&all->patterns, text, key)) == NULL)
            return false;
    }
    return true;
}

struct group_waiter *group_waiters_add(struct group_waiters *all, const struct group_waiter *fields,
                                       struct slice ids, struct slice patterns)
{
    size_t count = ids.len / sizeof(struct hash128);

    for (struct slice rest = patterns, text; data_wait_take_pattern(&rest, &text);)
        count++;
    if (all->buckets == NULL &&
        (all->buckets = calloc(BUCKETS, sizeof(struct group_wait_key *))) == NULL)
        return NULL;
    struct group_waiter *waiter =
        malloc(sizeof *waiter + count * sizeof *waiter->links + fields->request.len);

    if (waiter == NULL)
        return NULL;
    *waiter = *fields;
    waiter->link_count = 0;
    if (fields->request.len > 0)
        waiter->request.data =
            memcpy(&waiter->links[count], fields->request.data, fields->request.len);
    all->request_bytes += waiter->request.len;
    if (add_links(all, waiter, ids, patterns))
        return waiter;
    group_waiters_remove(all, waiter);
    return NULL;
}

void group_waiters_remove(struct group_waiters *all, struct group_waiter *waiter)
{
    ASSERT(all->links >= waiter->link_count && all->request_bytes >= waiter->request.len);
    for (uint32_t i = 0; i < waiter->link_count; i++) {
        struct group_wait_link *link = &waiter->links[i];
        struct group_wait_key *key = link->key;

        *(link->previous != NULL ? &link->previous->next : &key->first) = link->next;
        *(link->next != NULL ? &link->next->previous : &key->last) = link->previous;
        if (key->cursor == link)
            key->cursor = link->next;
        key->needed_by -= waiter->needs_keys;
        free_if_unused(all, key);
    }
    all->links -= waiter->link_count;
    all->request_bytes -= waiter->request.len;
    free(waiter);
}

void group_waiters_free(struct group_waiters *all)
{
    ASSERT(all->links == 0 && group_waiters_ready(all) == NULL);
    free(all->buckets);
}

static void make_ready(struct group_waiters *all, struct group_wait_key *key)
{
    ASSERT(!key->ready || all->first_ready != NULL);
    key->cursor = key->first;
    if (key->ready)
        return;
    key->ready = true;
    key->next_ready = NULL;
    *(all->first_ready != NULL ? &all->last_ready->next_ready : &all->first_ready) = key;
    all->last_ready = key;
}

void group_waiters_recheck(struct group_waiters *all, const struct group_waiter *waiter)
{
    for (uint32_t i = 0; i < waiter->link_count; i++)
        make_ready(all, waiter->links[i].key);
}

void group_waiters_recheck_all(struct group_waiters *all)
{
    for (uint32_t i = 0; all->links > 0 && i < BUCKETS; i++)
        for (struct group_wait_key *key = all->buckets[i]; key != NULL; key = key->next_in_bucket) {
            key->needed_by = 0;
            for (struct group_wait_link *link = key->first; link != NULL; link = link->next) {
                link->waiter->needs_keys = true;
                key->needed_by++;
            }
            make_ready(all, key);
        }
}

static void note_flush(struct group_waiters *all)
{
    for (uint32_t i = 0; i < BUCKETS; i++)
        for (struct group_wait_key *key = all->buckets[i]; key != NULL; key = key->next_in_bucket)
            if (key->needed_by > 0)
                make_ready(all, key);
}

static void note_id(struct group_waiters *all, struct hash128 id,
                    const struct group_wait_key *serving)
{
    struct group_wait_key *key = *place_of(all, id);

    if (key != NULL && key != serving)
        make_ready(all, key);
}

struct slice group_waiters_note_some(struct group_waiters *all, struct slice effects, size_t bytes,
                                     const struct group_wait_key *serving)
{
    size_t rest = all->links > 0 && effects.len > bytes ? effects.len - bytes : 0;
    struct data_effect effect;
    struct hash128 id;
    uint64_t epoch;

    while (all->links > 0 && effects.len > rest && data_effects_next(&effects, &effect) == 0) {
        if (data_wait_row_is_key(&effect.row, &id)) {
            note_id(all, id, serving);
        } else if (data_wait_row_is_awaited(&effect)) {
            note_id(all, data_wait_row_id(effect.row.key, DATA_WAIT_QUEUE), serving);
            note_id(all, data_wait_row_id(effect.row.key, DATA_WAIT_OBSERVERS), serving);
        } else if (data_wait_row_is_state(&effect.row, &epoch) && epoch != all->epoch) {
            all->epoch = epoch;
            note_flush(all);
        }
    }
    return rest > 0 ? effects : slice_of(NULL, 0);
}

void group_waiters_note(struct group_waiters *all, struct slice effects,
                        const struct group_wait_key *serving)
{
    group_waiters_note_some(all, effects, SIZE_MAX, serving);
}

void group_waiters_recheck_patterns(struct group_waiters *all)
{
    for (uint32_t i = 0; all->patterns.count > 0 && i < BUCKETS; i++)
        for (struct group_wait_key *key = all->buckets[i]; key != NULL; key = key->next_in_bucket)
            if (key->pattern != NULL)
                make_ready(all, key);
}

static void note_pattern(void *all, void *key)
{
    make_ready(all, key);
}

void group_waiters_note_changes(struct group_waiters *all, struct slice changes)
{
    size_t steps = MATCH_STEPS;
    struct data_token token;

    while (all->patterns.count > 0 && data_change_take(&changes, &token)) {
        if (token.kind == DATA_TOKEN_CHANGE &&
            (token.op == DATA_OP_FLUSHDB ||
             !group_patterns_match(&all->patterns, token.bytes, &steps, note_pattern, all))) {
            group_waiters_recheck_patterns(all);
            return;
        }
    }
}

struct group_wait_key *group_waiters_ready(struct group_waiters *all)
{
    struct group_wait_key *key;

    while ((key = all->first_ready) != NULL && key->cursor == NULL) {
        all->first_ready = key->next_ready;
        key->ready = false;
        free_if_unused(all, key);
    }
    return key;
}

struct group_waiter *group_waiters_next(struct group_wait_key *key, enum data_type type)
{
    ASSERT(key->ready);
    if (type == DATA_NONE && key->needed_by == 0)
        key->cursor = NULL;
    while (key->cursor != NULL) {
        struct group_waiter *waiter = key->cursor->waiter;

        key->cursor = key->cursor->next;
        if (waiter->type == type || waiter->needs_keys)
            return waiter;
    }
    return NULL;
}

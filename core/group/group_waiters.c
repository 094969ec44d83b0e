/* The index of waiters by key. */
#include "core/group/group_waiters.h"

#include "base/check.h"
#include "core/data/data_effects.h"

#include <stdlib.h>

#define BUCKETS 16384

/* Ids are hashes with a secret seed, so clients cannot fill one bucket. */
static struct group_wait_key **place_of(const struct group_waiters *all, struct hash128 id)
{
    struct group_wait_key **place = &all->buckets[id.low % BUCKETS];

    while (*place != NULL && !data_wait_same_key((*place)->id, id))
        place = &(*place)->next_in_bucket;
    return place;
}

static void free_if_unused(struct group_waiters *all, struct group_wait_key *key)
{
    if (key->first != NULL || key->ready)
        return;
    *place_of(all, key->id) = key->next_in_bucket;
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

struct group_waiter *group_waiters_add(struct group_waiters *all, const struct group_waiter *fields,
                                       struct slice ids)
{
    size_t count = ids.len / sizeof(struct hash128);

    if (all->buckets == NULL &&
        (all->buckets = calloc(BUCKETS, sizeof(struct group_wait_key *))) == NULL)
        return NULL;
    struct group_waiter *waiter = malloc(sizeof *waiter + count * sizeof *waiter->links);

    if (waiter == NULL)
        return NULL;
    *waiter = *fields;
    waiter->link_count = 0;
    for (size_t i = 0; i < count; i++) {
        const uint8_t *id = ids.data + i * sizeof(struct hash128);

        if (!add_link(all, waiter,
                      (struct hash128){.high = load_le64(id), .low = load_le64(id + 8)})) {
            group_waiters_remove(all, waiter);
            return NULL;
        }
    }
    return waiter;
}

void group_waiters_remove(struct group_waiters *all, struct group_waiter *waiter)
{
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
    free(waiter);
}

void group_waiters_free(struct group_waiters *all)
{
    ASSERT(all->links == 0 && group_waiters_ready(all) == NULL);
    free(all->buckets);
}

static void make_ready(struct group_waiters *all, struct group_wait_key *key)
{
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

struct slice group_waiters_note_some(struct group_waiters *all, struct slice effects, size_t bytes,
                                     const struct group_wait_key *serving)
{
    size_t rest = all->links > 0 && effects.len > bytes ? effects.len - bytes : 0;
    struct data_effect effect;
    struct hash128 id;
    uint64_t epoch;

    while (all->links > 0 && effects.len > rest && data_effects_next(&effects, &effect) == 0) {
        if (data_wait_row_is_key(&effect.row, &id)) {
            struct group_wait_key *key = *place_of(all, id);

            if (key != NULL && key != serving)
                make_ready(all, key);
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

/* The index of waiters by key. */
#include "core/linearizable/waiters/group_waiters.h"

#include "base/check.h"
#include "core/linearizable/data/data_change.h"
#include "core/planted.h"

#include <stdlib.h>

/* For the changes of one batch. Beyond it all patterns count as matched, and their watchers check for themselves. */
#define MATCH_STEPS ((size_t)4 << 20)

/* Distinct from the roles of data_wait_row_id(). */
#define PATTERN_SEED 0x7061

#define FOR_KEYS(all, key)                                                                         \
    for (struct group_wait_key *key = hashmap_next(&(all)->keys, NULL); key != NULL;               \
         key = hashmap_next(&(all)->keys, &key->node))

static struct group_wait_key *find_key(const struct group_waiters *all, struct hash128 id)
{
    struct group_wait_key *key = hashmap_find(&all->keys, id.low);

    while (key != NULL && !hash128_equal(key->id, id))
        key = hashmap_find_next(&key->node);
    return key;
}

static bool has_queues(const struct group_wait_key *key)
{
    return key->queues[GROUP_WAIT_TYPE].first != NULL ||
           key->queues[GROUP_WAIT_GROUP].first != NULL ||
           key->queues[GROUP_WAIT_ENTRY].first != NULL;
}

/* A key goes with its last queue. */
static void free_if_unused(struct group_waiters *all, struct group_wait_key *key)
{
    ASSERT((key->first == NULL) == (key->last == NULL));
    while (key != NULL && key->first == NULL && !key->ready && !has_queues(key)) {
        struct group_wait_key *parent = key->parent;

        ASSERT(key->cursor == NULL && !key->changed);
        hashmap_remove(&all->keys, &key->node);
        if (key->pattern != NULL)
            group_patterns_remove(&all->patterns, key->pattern);
        if (parent != NULL) {
            struct group_wait_queues *queues = &parent->queues[key->kind];

            *(key->previous != NULL ? &key->previous->next : &queues->first) = key->next;
            *(key->next != NULL ? &key->next->previous : &queues->last) = key->previous;
        }
        free(key);
        key = parent;
    }
}

static struct group_wait_key *find_or_add(struct group_waiters *all, struct hash128 id)
{
    struct group_wait_key *key = find_key(all, id);

    if (key == NULL && (key = malloc(sizeof *key)) != NULL) {
        *key = (struct group_wait_key){.id = id, .kind = GROUP_WAIT_ANY};
        hashmap_add(&all->keys, &key->node, id.low);
    }
    return key;
}

/* A new ID is usually the highest, or the lowest if other readers wait for later entries. */
static void attach(struct group_wait_key *key, struct group_wait_key *queue)
{
    struct group_wait_queues *queues = &key->queues[queue->kind];
    bool sorted = queue->kind == GROUP_WAIT_ENTRY && queues->first != NULL &&
                  !COORD_BUG(GROUP_READERS_NOT_SORTED);
    bool lowest = sorted && hash128_is_below(queue->condition, queues->first->condition);

    queue->parent = key;
    queue->previous = lowest ? NULL : queues->last;
    while (sorted && !lowest && hash128_is_below(queue->condition, queue->previous->condition))
        queue->previous = queue->previous->previous;
    queue->next = queue->previous != NULL ? queue->previous->next : queues->first;
    *(queue->previous != NULL ? &queue->previous->next : &queues->first) = queue;
    *(queue->next != NULL ? &queue->next->previous : &queues->last) = queue;
}

/* NULL without memory. */
static struct group_wait_key *queue_for(struct group_waiters *all, struct hash128 id,
                                        enum group_wait_kind kind, struct hash128 condition)
{
    struct group_wait_key *key = find_or_add(all, id);
    const struct hash128 both[] = {id, condition};

    if (key == NULL || kind == GROUP_WAIT_ANY)
        return key;
    struct group_wait_key *queue = find_or_add(all, hash128_seed(both, sizeof both, kind));

    if (queue == NULL) {
        free_if_unused(all, key);
    } else if (queue->parent == NULL) {
        queue->kind = kind;
        queue->condition = condition;
        attach(key, queue);
    }
    /* This waiter has seen a later state than `version`, and the key could return to that. */
    if (queue != NULL && key->changed)
        key->version = (struct hash128){0};
    return queue;
}

static bool came_before(const struct group_waiter *a, const struct group_waiter *b)
{
    return a->index != b->index ? a->index < b->index : a->serial < b->serial;
}

static bool add_link(struct group_waiters *all, struct group_waiter *waiter,
                     struct group_wait_key *key)
{
    if (key == NULL)
        return false;
    struct group_wait_link *link = &waiter->links[waiter->link_count++];

    ASSERT((key->first == NULL) == (key->last == NULL));
    *link = (struct group_wait_link){waiter, key, key->last, NULL};
    while (link->previous != NULL && came_before(waiter, link->previous->waiter)) {
        link->next = link->previous;
        link->previous = link->previous->previous;
    }
    *(link->previous != NULL ? &link->previous->next : &key->first) = link;
    *(link->next != NULL ? &link->next->previous : &key->last) = link;
    all->links++;
    return true;
}

static struct hash128 id_at(struct slice ids, size_t at)
{
    return (struct hash128){.high = load_le64(ids.data + at), .low = load_le64(ids.data + at + 8)};
}

static bool add_links(struct group_waiters *all, struct group_waiter *waiter,
                      const struct group_wait_for *what)
{
    bool has_conditions = what->conditions.len == what->ids.len;
    enum group_wait_kind kind = waiter->needs_keys ? GROUP_WAIT_ANY : GROUP_WAIT_TYPE;
    struct slice patterns = what->patterns, text;

    if (has_conditions)
        kind = waiter->needs_keys ? GROUP_WAIT_GROUP : GROUP_WAIT_ENTRY;
    has_conditions &= kind != GROUP_WAIT_GROUP || !COORD_BUG(GROUP_CONSUMERS_SHARE_QUEUE);
    for (size_t at = 0; at + sizeof(struct hash128) <= what->ids.len;
         at += sizeof(struct hash128)) {
        struct hash128 condition =
            has_conditions ? id_at(what->conditions, at) : (struct hash128){.low = waiter->type};

        if (!add_link(all, waiter, queue_for(all, id_at(what->ids, at), kind, condition)))
            return false;
    }
    while (data_wait_take_pattern(&patterns, &text)) {
        if (!add_link(all, waiter,
                      find_or_add(all, hash128_seed(text.data, text.len, PATTERN_SEED))))
            return false;
        struct group_wait_key *key = waiter->links[waiter->link_count - 1].key;

        if (key->pattern == NULL &&
            (key->pattern = group_patterns_add(&all->patterns, text, key)) == NULL)
            return false;
    }
    return true;
}

struct group_waiter *group_waiters_add(struct group_waiters *all, const struct group_waiter *fields,
                                       const struct group_wait_for *what)
{
    size_t count = what->ids.len / sizeof(struct hash128);

    for (struct slice rest = what->patterns, text; data_wait_take_pattern(&rest, &text);)
        count++;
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
    if (add_links(all, waiter, what))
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

        ASSERT(link->waiter == waiter);
        *(link->previous != NULL ? &link->previous->next : &key->first) = link->next;
        *(link->next != NULL ? &link->next->previous : &key->last) = link->previous;
        if (key->cursor == link)
            key->cursor = link->next;
        free_if_unused(all, key);
    }
    all->links -= waiter->link_count;
    all->request_bytes -= waiter->request.len;
    free(waiter);
}

void group_waiters_free(struct group_waiters *all)
{
    for (struct group_wait_key *key = all->first_ready; key != NULL; key = key->next_ready)
        key->changed = false;
    ASSERT(all->links == 0 && group_waiters_ready(all) == NULL);
    ASSERT(all->patterns.count == 0 && all->request_bytes == 0);
    hashmap_free(&all->keys);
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
    ASSERT(waiter->link_count <= all->links);
    for (uint32_t i = 0; i < waiter->link_count; i++)
        make_ready(all, waiter->links[i].key);
}

static void note_change(struct group_waiters *all, struct group_wait_key *key)
{
    ASSERT(key->kind == GROUP_WAIT_ANY);
    key->changed = has_queues(key);
    if (!key->changed)
        key->version = (struct hash128){0};
    make_ready(all, key);
}

void group_waiters_recheck_all(struct group_waiters *all)
{
    FOR_KEYS (all, key)
        if (key->kind == GROUP_WAIT_ANY)
            note_change(all, key);
}

static void note_flush(struct group_waiters *all)
{
    ASSERT(all->links > 0);
    FOR_KEYS (all, key)
        if (key->kind == GROUP_WAIT_ANY &&
            (key->first != NULL || key->queues[GROUP_WAIT_GROUP].first != NULL))
            note_change(all, key);
}

static void note_id(struct group_waiters *all, struct hash128 id,
                    const struct group_wait_key *serving)
{
    struct group_wait_key *key = find_key(all, id);

    if (key != NULL && key != serving)
        note_change(all, key);
}

struct slice group_waiters_note_some(struct group_waiters *all, struct slice effects, size_t bytes,
                                     const struct group_wait_key *serving)
{
    size_t rest = all->links > 0 && effects.len > bytes ? effects.len - bytes : 0;
    struct data_effect effect;
    struct hash128 id;
    uint64_t epoch;

    while (all->links > 0 && effects.len > rest &&
           data_effects_next_logged(&effects, &effect) == 0) {
        if (data_effect_is_bulk(&effect))
            continue;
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
    if (all->patterns.count == 0)
        return;
    FOR_KEYS (all, key)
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
            (data_change_is_for_all(token.op) ||
             !group_patterns_match(&all->patterns, token.bytes, &steps, note_pattern, all))) {
            group_waiters_recheck_patterns(all);
            return;
        }
    }
}

struct group_wait_key *group_waiters_ready(struct group_waiters *all)
{
    struct group_wait_key *key;

    while ((key = all->first_ready) != NULL && key->cursor == NULL && !key->changed) {
        ASSERT(key->ready && (key->next_ready == NULL) == (key == all->last_ready));
        all->first_ready = key->next_ready;
        key->ready = false;
        free_if_unused(all, key);
    }
    return key;
}

bool group_waiters_need_view(const struct group_wait_key *key)
{
    return key->changed || key->kind == GROUP_WAIT_TYPE || key->kind == GROUP_WAIT_ENTRY;
}

/* Only the execution of a consumer tells whether its group has something. */
static bool may_hold(const struct group_wait_key *queue, const struct group_wait_view *view)
{
    if (queue->kind == GROUP_WAIT_TYPE)
        return view->loading || queue->condition.low == view->type;
    return queue->kind != GROUP_WAIT_ENTRY || view->loading ||
           hash128_is_below(queue->condition, view->newest);
}

/* The queues take the key's place among those that are ready, because keys are served in the order of their changes. */
static void ready_queues(struct group_waiters *all, struct group_wait_key *key,
                         const struct group_wait_view *view)
{
    struct group_wait_key *later = key->next_ready, *last = all->last_ready;
    bool same_stream = view->type == DATA_STREAM && hash128_equal(view->version, key->version);

    ASSERT(key == all->first_ready);
    key->next_ready = NULL;
    all->last_ready = key;
    for (struct group_wait_key *q = key->queues[GROUP_WAIT_TYPE].first; q != NULL; q = q->next)
        if (may_hold(q, view))
            make_ready(all, q);
    for (struct group_wait_key *q = key->queues[GROUP_WAIT_ENTRY].first;
         q != NULL && may_hold(q, view); q = q->next)
        make_ready(all, q);
    for (struct group_wait_key *q = key->queues[GROUP_WAIT_GROUP].first; q != NULL && !same_stream;
         q = q->next)
        make_ready(all, q);
    all->last_ready->next_ready = later;
    if (later != NULL)
        all->last_ready = last;
    key->changed = false;
    key->version = view->version;
}

struct group_waiter *group_waiters_next(struct group_waiters *all, struct group_wait_key *key,
                                        const struct group_wait_view *view)
{
    struct group_wait_link *link = key->cursor;

    ASSERT(key->ready && (key->changed || link != NULL));
    if (key->changed) {
        ready_queues(all, key, view);
        return NULL;
    }
    ASSERT(link->key == key);
    bool holds = may_hold(key, view);

    key->cursor = holds ? link->next : NULL;
    return holds ? link->waiter : NULL;
}

/* Copies keys for export --follow, and notes which changes each copy may contain. See mirror.h. */
#include "tools/move/export/mirror.h"

#include "base/clock.h"

#define SLICE_US   100000 /* of copying, before the change stream has its turn */
#define BATCH_KEYS 1024

/* From this attempt on, a key that keeps changing waits so many times as long as its copy has taken. */
#define EAGER_ATTEMPTS 4
#define BACKOFF_FACTOR 10

/* Moves a key to one of the tables. NULL if the copy is stopped. */
static struct mirror_key *move_key(struct mirror *m, struct slice name, struct name_table *to)
{
    struct name_table *const tables[] = {&m->copied, &m->dirty, &m->rejected};
    struct mirror_key *key = name_table_add(&m->copy, to, name);

    for (size_t i = 0; key != NULL && i < sizeof tables / sizeof tables[0]; i++) {
        const struct mirror_key *old = name_table_find(tables[i], key->entry.name);

        if (old != NULL && old != key) {
            key->attempts = old->attempts;
            key->due_us = old->due_us;
            name_table_remove(tables[i], key->entry.name);
        }
    }
    if (key != NULL && to == &m->dirty)
        key->due_us = max_u64(key->due_us, clock_mono_us());
    return key;
}

void mirror_copy_mark_dirty(struct mirror *m, struct slice name)
{
    move_key(m, name, &m->dirty);
}

static void delete_at_target(struct mirror *m, struct slice name)
{
    struct copy *c = &m->copy;
    const struct reply *reply;

    name_table_remove(&m->streams, name);
    if (copy_call(c, &c->target.lookup, WORDS("UNLINK", name), &reply) != COPY_OK)
        copy_fail(c, COPY_STOP, "cannot delete a key: %s", c->why);
}

/* Records the result of a copy. That may free the bytes of key->name. */
static void settle(void *mirror, const struct key *key, enum copy_result result)
{
    struct mirror *m = mirror;

    if (result == COPY_STOP)
        return;
    if (result == COPY_LEASED) {
        m->copy.leased++;
        result = COPY_GONE;
    }
    if (result == COPY_REJECTED)
        copy_list_key(&m->copy, "not moved", key->name, m->copy.why);
    if (result == COPY_REJECTED || result == COPY_GONE)
        delete_at_target(m, key->name);
    if (result == COPY_OK && key->type == KEY_STREAM)
        name_table_add(&m->copy, &m->streams, key->name);
    struct mirror_key *state = move_key(m, key->name,
                                        result == COPY_OK || result == COPY_GONE ? &m->copied
                                        : result == COPY_REJECTED                ? &m->rejected
                                                                                 : &m->dirty);

    if (state != NULL) {
        state->attempts++;
        state->revisions = result == COPY_OK && key->revisions.after != 0
                               ? key->revisions
                               : (struct key_revisions){0, UINT64_MAX};
    }
}

/* A batch has not sufficed, because the key is large or has changed meanwhile. */
static void copy_alone(struct mirror *m, struct mirror_key *state)
{
    struct copy *c = &m->copy;
    struct key key = {.name = state->entry.name, .replace = true, .is_busy = state->attempts > 1};
    uint64_t start_us = clock_mono_us();
    enum copy_result result = single_copy_with_revisions(c, &key);
    uint64_t end_us = clock_mono_us();

    if (state->attempts >= EAGER_ATTEMPTS)
        state->due_us = end_us + BACKOFF_FACTOR * (end_us - start_us);
    settle(m, &key, result == COPY_TOO_LARGE ? COPY_REJECTED : result);
}

/* Copying gets half of the time, however many changes there are. */
uint64_t mirror_copy_deadline_us(const struct mirror *m)
{
    return clock_mono_us() + max_u64(SLICE_US, m->catch_up_us);
}

void mirror_copy_scan(struct mirror *m)
{
    uint64_t end_us = mirror_copy_deadline_us(m);
    const struct reply *keys;

    while (m->is_scanning && m->dirty.map.count < BATCH_KEYS && clock_mono_us() < end_us) {
        m->is_scanning = copy_scan(&m->copy, &m->scan, &keys);
        if (m->is_scanning) {
            m->copy.progress.keys += (uint64_t)keys->number;
            batch_copy_keys(&m->copy, keys, settle, m);
        }
    }
}

/* The batches have no time limit, because the stream would otherwise mark keys faster than they are copied. */
void mirror_copy_dirty(struct mirror *m, bool all)
{
    struct reply keys[1 + BATCH_KEYS] = {{.type = REPLY_ARRAY, .span = 1}};
    struct mirror_key *at, *next;

    for (at = name_table_next(&m->dirty, NULL); at != NULL && !copy_stopped(&m->copy); at = next) {
        next = name_table_next(&m->dirty, at);
        if (at->attempts == 0)
            keys[keys->span++] = (struct reply){REPLY_STRING, 1, 0, at->entry.name};
        if (keys->span > BATCH_KEYS || next == NULL) {
            batch_copy_keys(&m->copy, keys, settle, m);
            keys->span = 1;
        }
    }
    uint64_t end_us = mirror_copy_deadline_us(m);

    if (!m->has_backlog)
        m->pass_us = clock_mono_us();
    m->has_backlog = false;
    for (at = name_table_next(&m->dirty, NULL); at != NULL && !copy_stopped(&m->copy); at = next) {
        next = name_table_next(&m->dirty, at);
        m->has_backlog = !all && clock_mono_us() > end_us;
        if (m->has_backlog)
            break;
        if (all || at->due_us <= m->pass_us)
            copy_alone(m, at);
    }
}

void mirror_copy_groups(struct mirror *m)
{
    for (const struct name_entry *at = NULL;
         (at = name_table_next(&m->streams, at)) != NULL && !copy_stopped(&m->copy);) {
        struct key key = {.name = at->name, .type = KEY_STREAM};

        if (stream_update_groups(&m->copy, &key) != COPY_OK)
            mirror_copy_mark_dirty(m, at->name);
    }
}

/* Lists of keys of several replicas in one. Runs in workers; makes no system call. */
#include "workers/available/scan/key_merge.h"

#include "base/check.h"
#include "workers/resp/packed.h"

void key_merge_begin(struct key_merge *m)
{
    for (int i = 0; i < LIMIT_REPLICAS; i++)
        buf_clear(&m->list[i].keys);
    m->heard = 0;
    m->rows = 0;
    m->ended = true;
}

void key_merge_free(struct key_merge *m)
{
    for (int i = 0; i < LIMIT_REPLICAS; i++)
        buf_free(&m->list[i].keys);
}

static void step(struct key_list *list)
{
    if (!packed_take(&list->rest, &list->first))
        list->first = (struct slice){0};
}

int key_merge_add(struct key_merge *m, uint32_t replica, struct slice keys, struct slice next)
{
    struct key_list *list = &m->list[replica];
    struct position end;

    ASSERT(replica < LIMIT_REPLICAS && (m->heard & 1u << replica) == 0);
    int rc = buf_append(&list->keys, keys.data, keys.len);
    if (rc != 0)
        return rc;
    list->rest = slice_of(buf_head(&list->keys), keys.len);
    step(list);
    m->heard |= 1u << replica;
    if (next.len == POSITION_BYTES) {
        memcpy(end.b, next.data, POSITION_BYTES);
        if (m->ended || position_compare(&end, &m->end) < 0)
            m->end = end;
        m->ended = false;
    }
    return 0;
}

/* Who has this key as the first one left? */
static uint32_t who_has(const struct key_merge *m, struct slice key)
{
    uint32_t who = 0;

    for (uint32_t i = 0; i < LIMIT_REPLICAS; i++)
        if (m->heard >> i & 1 && m->list[i].first.data != NULL &&
            slice_equal(m->list[i].first, key))
            who |= 1u << i;
    return who;
}

/* The first key of all lists that lies before the end; NULL if there is none. */
static const struct slice *least(const struct key_merge *m)
{
    const struct slice *found = NULL;
    struct position before = m->end;

    for (uint32_t i = 0; i < LIMIT_REPLICAS; i++) {
        const struct slice *first = &m->list[i].first;

        if ((m->heard >> i & 1) == 0 || first->data == NULL)
            continue;
        struct position pos = position_of(*first);
        if ((found == NULL && m->ended) || position_compare(&pos, &before) < 0) {
            found = first;
            before = pos;
        }
    }
    return found;
}

bool key_merge_take(struct key_merge *m, struct slice *key, uint32_t *who)
{
    if (m->heard == 0)
        return false;
    *key = m->list[__builtin_ctz(m->heard)].first;
    *who = key->data != NULL ? who_has(m, *key) : 0;
    /* What all have lies before all ends, and nothing lies before it: no position has to be computed. */
    if (*who != m->heard) {
        const struct slice *first = least(m);

        if (first == NULL)
            return false;
        *key = *first;
        *who = who_has(m, *key);
    }
    for (uint32_t i = 0; i < LIMIT_REPLICAS; i++)
        if (*who >> i & 1)
            step(&m->list[i]);
    return true;
}

/* Reads the pages of a long command into memory.
 *
 * One execution starts at most LIMIT_COLD_MISSES reads, so a command that misses thousands of pages would run many times.
 * Instead it waits while this job reads all of them, and runs once for each cold level of the tree. */
#include "core/coord/large_impl.h"

/* If the pages leave memory as fast as they come, the commands must time out in the end. */
#define ROUNDS 12

int large_end_command(struct coord *c, const struct position *pos, int rc)
{
    struct large *l = c->large;
    bool is_long = rc == -ERR_COLD && c->large_awaited == NULL &&
                   buf_len(&l->missed) / PAGE_ID_BYTES > LIMIT_COLD_MISSES;
    struct large_key *k = is_long ? large_activate(c, pos) : large_find(c, pos);
    struct slice ids = buf_slice(&l->missed), id;

    if (rc == -ERR_CORRUPT)
        large_note_damage(c, pos);
    if (k != NULL && rc >= 0)
        k->prefetch_rounds = 0;
    if (k != NULL && is_long && k->prefetch_rounds < ROUNDS) {
        while (slice_take(&ids, PAGE_ID_BYTES, &id))
            large_push(&k->to_prefetch, (const struct page_id *)id.data, slice_str(""));
        large_wait(k);
        l->awaits_prefetch = true;
    }
    l->in_command = false;
    buf_free(&l->missed);
    return rc;
}

/* The command reports any other error. */
static int prefetch(void *arg, const struct large_page *page)
{
    struct large_key *k = arg;
    struct slice bytes;

    if (k->store.get(&k->store, &page->id, &bytes) == -ERR_COLD)
        return -ERR_COLD;
    large_extend(k, &k->prefetch_waiters);
    return 0;
}

int large_prefetch_step(struct large_key *k)
{
    struct buf *ids = &k->prefetch_waiters.ids;
    int rc = large_visit_pages(&k->to_prefetch, prefetch, k);
    uint64_t id;

    if (k->to_prefetch != NULL)
        return rc != 0 ? rc : 1;
    k->prefetch_rounds += buf_len(ids) > 0;
    for (; buf_len(ids) > 0; buf_consume(ids, sizeof id)) {
        memcpy(&id, buf_head(ids), sizeof id);
        struct request *r = table_find(&k->c->table, id);

        if (r != NULL)
            table_schedule(&k->c->table, r, k->c->now_us);
        large_wake_at(k, k->c->now_us +
                             AGAIN_US); /* the key remembers the round until they have run */
    }
    return 0;
}

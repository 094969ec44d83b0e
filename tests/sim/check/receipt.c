/* What must hold of receipts (core/available/object/receipt.h). On the disks they are rows like those of keys. */
#include "core/available/object/object_patch.h"
#include "tests/sim/sim.h"

#include "base/check.h"

static struct object opened;

void check_receipt(struct sim *s, struct slice object)
{
    struct position pos;
    struct receipt receipt;
    uint64_t id;

    ASSERT(object_open(&opened, object) == 0 && receipt_parse_key(opened.key, &pos, &id));
    if (object_is_patch(&opened) || id == RECEIPT_MARKER_ID)
        return;
    ASSERT(id - 1 < s->write_count);
    const struct write *w = &s->write[id - 1];
    const struct key *key = &s->key[w->key];

    receipt_decode(&opened, &receipt);
    for (uint32_t i = 0; i < receipt.count; i++) {
        bool found = false;

        for (unsigned e = 0; e < key->event_count; e++)
            found |= bits_has(&w->events, e) && dot_equal(key->event[e].dot, receipt.of[i].dot);
        if (!found || position_compare(&pos, &key->position) != 0)
            sim_fail(s, "%s: a receipt tells of what write %u has not done", key->name,
                     (unsigned)id - 1);
    }
}

static bool has_value(struct sim *s, unsigned node, uint32_t write)
{
    const struct blob *b = s->node[node].disk.live.object[s->write[write].key];
    struct sibling x;

    if (b == NULL)
        return false;
    ASSERT(object_open(&opened, slice_of(b->bytes, b->len)) == 0);
    for (size_t cursor = 0; object_next(&opened, &cursor, &x);)
        if (slice_equal(x.value, oracle_value(s, write)))
            return true;
    return false;
}

/* A write, and so many over it that its object forgets it. NO_WRITE: not all were acknowledged. */
static uint32_t write_and_bury(struct sim *s, unsigned k, unsigned node)
{
    uint32_t write = oracle_write(s, &(struct write){.key = (uint16_t)k,
                                                     .has_context = true,
                                                     .length = 32,
                                                     .request_id = s->write_count + 1});

    s->checks_failed = 0;
    client_check_attempt(s, write, node);
    client_check_wait(s);
    for (unsigned i = 0; i <= LIMIT_IDS_RECENT && s->checks_failed == 0; i++) {
        client_check_write(s, k, node, false);
        client_check_wait(s);
    }
    return s->checks_failed == 0 ? write : NO_WRITE;
}

void check_late_retry(struct sim *s)
{
    unsigned k = (unsigned)rand_below(sim_rand(s), s->keys);
    const struct ring_walk *walk = &s->node[s->reference].index.walk[s->key[k].partition];
    unsigned first = walk->member[0], absent = walk->member[1];

    if (s->key[k].n < 2 || s->wrong_clocks)
        return;
    s->calm = false;
    s->repair_paused = true; /* it would bring the receipt */
    node_crash(s, absent);
    sim_run_until(s, s->now + MS(500));
    uint64_t began = s->now;
    uint32_t write = write_and_bury(s, k, first);
    bool in_time = !s->repair || s->now - began < MS(s->hint_age_ms);

    worker_crash(s, first, worker_of_key(s, first, k));
    worker_start(s, first, worker_of_key(s, first, k));
    node_start(s, absent);
    sim_run_until(s, s->now + SEC(2));
    if (write != NO_WRITE && in_time) {
        client_check_one(s, k, absent, s->key[k].n);
        client_check_wait(s);
        client_check_attempt(s, write, absent);
        client_check_wait(s);
        sim_run_until(s, s->now + SEC(1));
        if (has_value(s, first, write) || has_value(s, absent, write))
            sim_fail(s, "%s: write %u, long superseded, is back with its retry", s->key[k].name,
                     write);
    }
    s->repair_paused = false;
    sim_run_until(s, s->now + 2 * s->repair_interval_us);
}

/* Which writes are late, and which siblings has a tombstone GC watermark dropped? Age alone excuses no lost write: a watermark must have dropped it. */
#include "tests/sim/sim.h"

#include "base/check.h"
#include "core/object/object_codec.h"
#include "tests/sim/excuse.h"

/* A stored join has the time of its siblings, so it counts as deleted if all of them do. */
// NOLINTNEXTLINE(misc-no-recursion): the siblings are earlier events
static bool joins_only_dead(struct sim *s, unsigned k, unsigned e)
{
    const struct key *key = &s->key[k];
    const struct write *w = &s->write[key->event[e].write];

    if (!w->internal || w->has_context)
        return false;
    for (unsigned i = 0; i < e; i++)
        if (bits_has(&key->event[e].direct, i) && !bits_has(&key->buried, i) &&
            !bits_has(&key->stranded, i) && !oracle_stranded(s, k, i))
            return false;
    return true;
}

static bool has_missed_primaries(const struct sim *s, const struct write_event *event)
{
    /* Clocks differ by up to two seconds. */
    uint64_t patience_us = 1000 * s->conf.late_after_ms - SEC(2);
    bool heard = event->primary_us != 0 && (s->dcs == NULL || !dc_has_lost(s, event));
    uint64_t heard_us = heard ? event->primary_us : s->now;

    return heard_us >= event->at_us + patience_us;
}

bool oracle_is_late(const struct sim *s, unsigned k, unsigned e)
{
    return bits_has(&s->key[k].stranded, e) ||
           (s->repair && has_missed_primaries(s, &s->key[k].event[e]));
}

// NOLINTNEXTLINE(misc-no-recursion): see joins_only_dead()
bool oracle_stranded(struct sim *s, unsigned k, unsigned e)
{
    struct key *key = &s->key[k];

    if (!s->repair || (!has_missed_primaries(s, &key->event[e]) && !joins_only_dead(s, k, e)))
        return false;
    bits_add(&key->stranded, e);
    return true;
}

bool oracle_may_lack(struct sim *s, unsigned k, unsigned e)
{
    return excuse_if(EXCUSE_LATE_COPY, oracle_stranded(s, k, e));
}

/* Dots are unique, and a process runs one seed. */
static struct buf dropped_dots;

static bool is_dropped(struct dot dot)
{
    for (size_t at = 0; at < buf_len(&dropped_dots); at += sizeof dot)
        if (memcmp(buf_head(&dropped_dots) + at, &dot, sizeof dot) == 0)
            return true;
    return false;
}

void oracle_note_dropped(const struct object *o, const struct object *rest)
{
    struct sibling x;

    for (size_t cursor = 0; object_next(o, &cursor, &x);)
        if ((rest == NULL || !object_has_sibling(rest, x.dot)) && !is_dropped(x.dot))
            ASSERT(buf_append(&dropped_dots, &x.dot, sizeof x.dot) == 0);
}

// NOLINTBEGIN(bugprone-reserved-identifier,cert-dcl37-c,cert-dcl51-cpp)
__typeof__(horizon_bury) __real_horizon_bury, __wrap_horizon_bury;

int __wrap_horizon_bury(const struct object *mine, const struct object *theirs, uint64_t horizon_ms,
                        struct buf *out)
{
    static struct object rest;
    int rc = __real_horizon_bury(mine, theirs, horizon_ms, out);

    if (rc == 1)
        ASSERT(object_open(&rest, buf_slice(out)) == 0);
    if (rc > 0)
        oracle_note_dropped(theirs, rc == 1 ? &rest : NULL);
    return rc;
}
// NOLINTEND(bugprone-reserved-identifier,cert-dcl37-c,cert-dcl51-cpp)

bool oracle_may_be_lost(const struct sim *s, unsigned k, unsigned e)
{
    const struct key *key = &s->key[k];

    if (s->dcs != NULL && dc_has_lost(s, &key->event[e]) && key->event[e].surviving_fallbacks == 0)
        return true;
    for (unsigned by = e; by < key->event_count; by++) {
        const struct write_event *event = &key->event[by];

        if ((by == e || bits_has(&event->past, e) || bits_has(&event->restores, e)) &&
            is_dropped(event->dot))
            return true;
    }
    return false;
}

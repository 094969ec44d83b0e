/* Which siblings has a tombstone GC watermark dropped? Age alone excuses no lost write: a watermark must have dropped it. */
#include "tests/sim/sim.h"

#include "base/check.h"
#include "core/object/object_codec.h"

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

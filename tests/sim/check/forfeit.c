/* See forfeit.h. */
#include "tests/sim/sim.h"

#include "base/check.h"
#include "core/available/object/hlc.h"
#include "core/available/object/object_codec.h"
#include "tests/sim/excuse.h"

enum { SKEW_MS = 1000 }; /* of a clock that is right */

static bool has_sibling(const struct sim *s, unsigned node, unsigned k, struct dot dot)
{
    static struct object o;
    const struct image *live = &s->node[node].disk.live;
    const struct blob *b = live->object[k];

    return b != NULL && live->damaged[k] == SOUND &&
           object_open(&o, slice_of(b->bytes, b->len)) == 0 && object_has_sibling(&o, dot);
}

/* Has an operator given up the holder, as far as the node knows? */
static bool is_given_up(const struct sim *s, unsigned node, unsigned holder)
{
    uint16_t member = s->node[node].member_of[holder];

    return (s->removed >> holder & 1) != 0 ||
           (member != RING_NO_OWNER ? s->node[node].view.members[member].written_off != 0
                                    : s->dcs != NULL && dc_is_doomed(s, holder));
}

/* A plain delete has the time of what it deletes, and a stored join that of its siblings. So the true time counts too. */
static bool is_passed(const struct write_event *event, uint64_t horizon_ms)
{
    return WALL_START_MS + event->at_us / 1000 + SKEW_MS <= horizon_ms;
}

void forfeit_check_watermark(struct sim *s, unsigned node, unsigned partition)
{
    uint64_t horizon_ms = s->node[node].disk.vnode[partition].horizon_ms;

    for (unsigned k = 0; k < s->keys; k++) {
        struct key *key = &s->key[k];

        if (key->partition != partition || s->node[node].disk.live.damaged[k] != SOUND)
            continue;
        for (unsigned e = 0; e < key->event_count; e++) {
            const struct write_event *event = &key->event[e];

            if (hlc_ms(event->time) > horizon_ms || bits_has(&key->buried, e) ||
                oracle_node_covers(s, node, k, event->dot))
                continue;
            for (unsigned n = 0; n < s->nodes && !forfeit_applies(s, k, e); n++)
                if (has_sibling(s, n, k, event->dot) && !is_given_up(s, node, n) &&
                    is_passed(event, horizon_ms))
                    sim_fail(s, "%s: the watermark of node %u passes write %u, which node %u holds",
                             key->name, node, event->write, n);
            for (unsigned n = 0; n < s->nodes; n++)
                if (has_sibling(s, n, k, event->dot) && is_given_up(s, node, n))
                    bits_add(&key->forfeited, e);
        }
    }
}

void forfeit_note_restore(struct sim *s, unsigned node)
{
    for (unsigned k = 0; k < s->keys; k++) {
        for (unsigned e = 0; e < s->key[k].event_count; e++) {
            struct dot dot = s->key[k].event[e].dot;
            bool is_last = has_sibling(s, node, k, dot) && !bits_has(&s->key[k].buried, e);

            for (unsigned n = 0; n < s->nodes && is_last; n++)
                is_last = n == node || !oracle_node_covers(s, n, k, dot);
            if (is_last)
                bits_add(&s->key[k].forfeited, e);
        }
    }
}

/* A stored join has the time of its siblings, so it counts as deleted if all of them do. */
// NOLINTNEXTLINE(misc-no-recursion): the siblings are earlier events
static bool joins_only_dead(const struct sim *s, unsigned k, unsigned e)
{
    const struct key *key = &s->key[k];
    const struct write *w = &s->write[key->event[e].write];

    if (!w->internal || w->has_context)
        return false;
    for (unsigned i = 0; i < e; i++)
        if (bits_has(&key->event[e].direct, i) && !bits_has(&key->buried, i) &&
            !forfeit_applies(s, k, i))
            return false;
    return true;
}

/* A removed data centre may run on for a while, and deliver what it has shipped. */
static bool was_removed_with(const struct sim *s, const struct write_event *event)
{
    return s->dcs != NULL && dc_has_lost(s, event) && event->surviving_fallbacks == 0 &&
           s->now >= event->at_us + MS(s->conf.late_after_ms - 2 * SKEW_MS);
}

// NOLINTNEXTLINE(misc-no-recursion): see joins_only_dead()
bool forfeit_applies(const struct sim *s, unsigned k, unsigned e)
{
    return bits_has(&s->key[k].forfeited, e) || was_removed_with(s, &s->key[k].event[e]) ||
           (s->repair && joins_only_dead(s, k, e));
}

bool forfeit_may_lack(const struct sim *s, unsigned k, unsigned e)
{
    bool forfeited = forfeit_applies(s, k, e);

    if (!s->write[s->key[k].event[e].write].acked)
        return forfeited;
    return s->dcs != NULL && dc_was_removed(s) && excuse_if(EXCUSE_REMOVED_WRITE, forfeited);
}

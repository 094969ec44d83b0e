/* Tells the oracle what a node has forgotten in a crash. */
#include "core/available/object/object_codec.h"
#include "tests/sim/sim.h"

void oracle_worker_gone(struct sim *s, const struct worker *w)
{
    for (unsigned k = 0; k < s->keys; k++)
        if (worker_of_key(s, w->node, k) == w->index && s->key[k].coordinated_at[w->node] != 0 &&
            s->now - s->key[k].coordinated_at[w->node] < SEC(10))
            s->key[k].forgetful = true;
}

bool oracle_node_covers(struct sim *s, unsigned node, unsigned k, struct dot d)
{
    static struct object o;
    const struct blob *b = s->node[node].disk.live.object[k];

    return b != NULL && object_open(&o, slice_of(b->bytes, b->len)) == 0 &&
           causal_covers(&o.causal, d);
}

static void remove_holder(struct write_event *event, unsigned node)
{
    event->survivors &= (uint16_t) ~(1u << node);
    event->surviving_fallbacks &= (uint16_t) ~(1u << node);
}

void oracle_copy_lost(struct sim *s, unsigned node, unsigned k)
{
    for (unsigned e = 0; e < s->key[k].event_count; e++)
        remove_holder(&s->key[k].event[e], node);
}

void oracle_disk_replaced(struct sim *s, unsigned node)
{
    for (unsigned k = 0; k < s->keys; k++)
        for (unsigned e = 0; e < s->key[k].event_count; e++)
            if (!oracle_node_covers(s, node, k, s->key[k].event[e].dot))
                remove_holder(&s->key[k].event[e], node);
}

void oracle_tail_lost(struct sim *s, const struct worker *w)
{
    for (unsigned k = 0; k < s->keys; k++) {
        for (unsigned e = 0; e < s->key[k].event_count; e++) {
            struct write_event *event = &s->key[k].event[e];

            if (worker_of_key(s, w->node, k) != w->index ||
                oracle_node_covers(s, w->node, k, event->dot))
                continue;
            remove_holder(event, w->node);
            for (unsigned n = 0; n < s->nodes && event->node == w->node; n++)
                event->orphan |= n != w->node && oracle_node_covers(s, n, k, event->dot);
        }
    }
}

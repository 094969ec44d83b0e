/* When may a node remove its hint for another node? */
#include "tests/sim/excuse.h"
#include "tests/sim/sim.h"

/* Will a node that has the object do without a hint for the target? That may be no replica; or it is a new one,
 * which agrees with all owners before anybody reads there. (An owner that has not heard of the change yet takes
 * the hint for one that nobody needs, and lets it go.) */
static bool needs_no_hint(const struct sim *s, unsigned node, unsigned target, uint32_t partition)
{
    const struct ring_index *index = &s->node[node].index;
    const struct ring_walk *walk = &index->walk[partition];
    uint16_t member = s->node[node].member_of[target];

    return !ring_keeps(index, partition, member) ||
           (s->node[node].view.phase[partition] < RING_FENCED &&
            ring_walk_primary(walk, member) < 0 &&
            ring_walk_primary(walk, s->node[node].view.self) >= 0);
}

/* Has somebody else taken over what is owed: the object, and the hint if it needs one? */
static bool is_entrusted(struct sim *s, unsigned node, unsigned target, unsigned key)
{
    for (unsigned n = 0; n < s->nodes; n++) {
        const struct image *has = &s->node[n].disk.durable;

        if (n != node && n != target && !node_is_remote(s, node, n) &&
            (image_has_hint(has, target, key) ||
             needs_no_hint(s, n, target, s->key[key].partition)) &&
            oracle_covers(s, key, s->node[node].disk.live.object[key], has->object[key]))
            return true;
    }
    return false;
}

/* Did it, when it sent what has been acknowledged just now, know itself to have left? */
static bool had_left(const struct sim *s, unsigned node)
{
    const struct node *n = &s->node[node];

    return n->view.members[n->view.self].state == MEMBER_LEFT ||
           (n->stayed_at != 0 && s->now - n->stayed_at < MS(SIM_HANDOFF_MS));
}

void oracle_hint_gone(struct sim *s, unsigned node, unsigned target, unsigned key)
{
    const struct disk *to = &s->node[target].disk;
    const struct image *from = &s->node[node].disk.live,
                       *has = s->options.early ? &to->live : &to->durable;

    if ((s->amnesiacs >> target & 1) != 0 || from->object[key] == NULL ||
        from->damaged[key] != SOUND)
        return;
    if (!ring_keeps(&s->node[node].index, s->key[key].partition, s->node[node].member_of[target]))
        return; /* it is not owed to it any more */
    if (had_left(s, node) && is_entrusted(s, node, target, key))
        return;
    /* What the target has purged it says that it knows. Such a delete is older than any hint, but it may have taken
     * the place of what the hint was for: that was damaged here, and anti-entropy brought the delete. */
    bool lacks = !oracle_covers(s, key, from->object[key], has->object[key]) &&
                 !check_buried(s, key, from->object[key]);
    /* An early acknowledgement can arrive after the power cut that has taken its object. */
    bool was_lost =
        lacks && s->options.early && oracle_covers(s, key, from->object[key], to->lost[key]);

    if (!excuse_if(EXCUSE_UNSYNCED_HINT, was_lost) && lacks)
        sim_fail(s, "%s: node %u removes its hint for node %u, which does not have the object",
                 s->key[key].name, node, target);
}

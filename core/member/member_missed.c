/* Membership: completions of a change that a newer ring document knows nothing of.
 *
 * Who was cut off when a change was completed still has the document in which it is under way, and may commit
 * another on top. That one wins, and its table in force is the one from before the change: members that have
 * left, and ended, would be primaries again. So whoever knows of the completion derives the following document: the
 * same change, on top of what was in force here. All derive the same, and its history names the completion, so that
 * nobody does it again. */
#include "base/hash.h"
#include "base/varint.h"
#include "core/member/member_impl.h"

#include <string.h>

/* The newest completion among the first `count` versions of a document, or NULL: one epoch above its change, by the
 * same proposer. */
static const struct member_version *completion(const struct member_version *version,
                                               unsigned versions, unsigned count)
{
    for (unsigned i = 0; i < count && i + 1 < versions; i++)
        if (version[i].epoch == version[i + 1].epoch + 1 &&
            node_id_equal(&version[i].proposer, &version[i + 1].proposer))
            return &version[i];
    return NULL;
}

/* The completion that `old` has in its past and `new` has not. */
static bool find_missed(const struct member_ring *old, const struct member_ring *new,
                        struct member_version *out)
{
    struct member_version ours[MEMBER_HISTORY + 1], theirs[MEMBER_HISTORY + 1];
    unsigned our_count = member_versions(old, ours), their_count = member_versions(new, theirs);
    unsigned at = 0, there = their_count;

    while (at < our_count && (there = member_find_version(theirs, their_count, ours[at].epoch,
                                                          ours[at].proposer.b)) == their_count)
        at++;
    if (at == our_count)
        return false;
    const struct member_version *missed = completion(ours, our_count, at);

    /* Where both sides have completed a change since, the winner's stands. */
    if (missed == NULL || completion(theirs, their_count, there) != NULL)
        return false;
    *out = *missed;
    return true;
}

/* Who had left in `old` has left in r, too. false: the new change has given them something. */
static bool keep_left(const struct member_ring *old, struct member_ring *r)
{
    for (uint16_t i = 0; i < old->count; i++) {
        uint16_t at = old->left[i] ? node_id_find(r->id, r->count, &old->id[i]) : RING_NO_OWNER;

        if (at == RING_NO_OWNER || r->left[at])
            continue;
        for (uint32_t p = 0; p < 1u << r->q_bits; p++)
            if (r->next[p] == at)
                return false;
        r->left[at] = 1;
        r->going[at] = old->going[i];
        r->written_off[at] = 0;
    }
    return true;
}

/* What is in force in `old` is so in r. false: that cannot be. */
static bool put_on_top(const struct member_ring *old, struct member_ring *r)
{
    if (old->q_bits != r->q_bits || !keep_left(old, r))
        return false;
    for (uint32_t p = 0; p < 1u << r->q_bits; p++) {
        uint16_t at = node_id_find(r->id, r->count, &old->id[old->owner[p]]);

        if (at == RING_NO_OWNER || r->left[at])
            return false;
        r->owner[p] = at;
    }
    return true;
}

static struct node_id proposer_of(const struct member_ring *r)
{
    uint8_t from[24 + NODE_ID_BYTES];

    store_le64(from, r->epoch);
    store_le64(from + 8, hash64(r->owner, sizeof r->owner[0] << r->q_bits));
    store_le64(from + 16, hash64(r->left, r->count));
    memcpy(from + 24, r->proposer.b, NODE_ID_BYTES);
    return member_derived_proposer(from, sizeof from);
}

void member_keep_completion(struct membership *m, const struct member_ring *old)
{
    struct member_ring *r = &m->ring, then = *r;
    struct member_version missed;

    if (old->epoch == 0 || !find_missed(old, r, &missed) || !put_on_top(old, &then) ||
        (memcmp(then.owner, r->owner, sizeof r->owner) == 0 &&
         memcmp(then.left, r->left, sizeof r->left) == 0))
        return;
    const struct node_id proposer = proposer_of(&then);

    *r = then;
    member_ring_advance(m, r->epoch + 1, &proposer);
    memmove(&r->history[2], &r->history[1], (MEMBER_HISTORY - 2) * sizeof r->history[0]);
    r->history[1] = missed;
    r->history_count += r->history_count < MEMBER_HISTORY;
}

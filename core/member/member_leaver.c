/* The marks of members that leave. See member_leaver.h. */
#include "core/member/member_leaver.h"

#include "base/check.h"
#include "base/hash.h"
#include "core/member/member_datacenter.h"
#include "core/member/member_impl.h"
#include "core/planted.h"

void member_leaver_mark(struct membership *m, const struct node_id *id, enum member_leaver mark)
{
    ASSERT(mark <= LEAVER_FINISHED);
    for (unsigned k = 0; k <= LIMIT_DATACENTERS && mark != LEAVER_UNTRACKED; k++) {
        struct member_ring *r = k < LIMIT_DATACENTERS ? &m->datacenters.ring[k] : &m->ring;
        uint16_t i = node_id_find(r->id, r->count, id);

        if (i == RING_NO_OWNER || r->leaver[i] >= mark)
            continue;
        r->leaver[i] = (uint8_t)mark;
        m->leavers_unsaved = true;
        m->host.changed(m->host.arg, MEMBER_CHANGED_RING);
    }
}

void member_leaver_merge(struct membership *m, const struct gossip_RING *g)
{
    const struct node_id *id = (const struct node_id *)(const void *)g->members.data;

    for (size_t i = 0; i < g->leavers.len; i++)
        member_leaver_mark(m, &id[i], (enum member_leaver)g->leavers.data[i]);
}

void member_leaver_note_wipe(struct membership *m, const struct node_id *id)
{
    uint16_t i = node_id_find(m->ring.id, m->ring.count, id);

    if (i != RING_NO_OWNER && member_leaver_is_unfinished(&m->ring, i))
        member_leaver_mark(m, id, LEAVER_FINISHED);
}

uint64_t member_leaver_hash(const struct member_ring *r)
{
    uint64_t sum = 0;

    for (uint16_t i = 0; i < r->count; i++)
        if (r->leaver[i] != LEAVER_UNTRACKED)
            sum += hash64_seed(r->id[i].b, NODE_ID_BYTES, r->leaver[i]);
    return sum;
}

void member_leaver_compare(struct membership *m, const struct node_id *sender,
                           const struct gossip_SYNC *g)
{
    struct member_row *row = member_find(m, sender);

    m->sync_leavers =
        row != NULL && !member_is_remote(m, row) && g->leavers != member_leaver_hash(&m->ring);
    if (row != NULL)
        row->leavers_saved =
            g->leavers_unsaved && !COORD_BUG(UNSAVED_FINISH_COUNTS) ? 0 : g->leavers;
}

static bool is_saved_elsewhere(const struct membership *m)
{
    const struct member_ring *r = &m->ring;
    uint64_t hash = member_leaver_hash(r);

    for (uint16_t i = 0; i < r->count; i++) {
        const struct member_row *row = member_find(m, &r->id[i]);

        if (!r->left[i] && r->going[i] == MEMBER_STAYS && row != NULL && row->leavers_saved == hash)
            return true;
    }
    return COORD_BUG(LEAVER_EXITS_UNHEARD);
}

bool member_leaver_step(struct membership *m, bool drained)
{
    const struct member_ring *r = &m->ring;
    uint16_t self = node_id_find(r->id, r->count, &m->row[0].m.id);

    if (self == RING_NO_OWNER || r->going[self] != MEMBER_LEAVES)
        return drained;
    ASSERT(r->left[self] || !drained);
    /* The leave may have been committed before the upgrade finished. Then only this node knows that it will report. */
    if (r->leaver[self] == LEAVER_UNTRACKED && member_common_protocol(m) < PROTOCOL_LEAVERS)
        return drained;
    member_leaver_mark(m, &r->id[self], drained ? LEAVER_FINISHED : LEAVER_UNFINISHED);
    if (!drained || is_saved_elsewhere(m))
        return drained;
    member_tell_widely(m);
    return false;
}

/* Changing the ring: phases, steps, completion, and what moves. Pure; see ring_change.h. Plans are in
 * ring_plan.c. */
#include "core/ring/ring_change.h"

#include "base/check.h"
#include "core/planted.h"

#include <string.h>

static uint32_t partitions(const struct ring_view *v)
{
    return 1u << v->q_bits;
}

/* ---- What is known of others. */

/* Is the member one that the change waits for? Those that have left and those that never come back
 * are not; nor is one that cannot be reached, unless it is asked for its copy. */
static bool is_heeded(const struct member *m)
{
    return m->state != MEMBER_LEFT && m->going != MEMBER_GONE;
}

static uint8_t step_of(const struct ring_progress *progress, uint16_t member, uint32_t partition)
{
    return progress == NULL ? STEP_NONE : progress[member].step[partition];
}

unsigned ring_change_tolerance(struct ring_quorum q)
{
    unsigned least = q.r < q.w ? q.r : q.w;

    return least > 0 ? least - 1 : 0;
}

unsigned ring_change_excusable(struct ring_quorum q, unsigned primaries)
{
    unsigned spare = primaries > q.w ? primaries - q.w : 0, tolerance = ring_change_tolerance(q);

    return spare < tolerance ? spare : tolerance;
}

/* ---- The lists of a partition. */

static bool same_primaries(const struct ring_walk *a, const struct ring_walk *b)
{
    for (uint8_t i = 0; i < a->primaries; i++)
        if (ring_walk_primary(b, a->member[i]) < 0)
            return false;
    return a->primaries == b->primaries;
}

bool ring_change_lists(const struct ring_walk *old, const struct ring_walk *next,
                       const struct ring_quorum *quorum, uint8_t n, struct ring_lists *out)
{
    if (n > 0 && (quorum->of[n].r == 0 || COORD_BUG(SHORT_LISTS_IGNORED)))
        return false;
    *out = (struct ring_lists){*old, *next, {.r = quorum->r, .w = quorum->w}};
    if (n > 0) {
        out->quorum = (struct ring_quorum){.r = quorum->of[n].r, .w = quorum->of[n].w};
        out->old.primaries = n < old->primaries ? n : old->primaries;
        out->next.primaries = n < next->primaries ? n : next->primaries;
    }
    return !same_primaries(&out->old, &out->next);
}

bool ring_change_is_lost(const struct ring_view *v, const struct ring_walk *old)
{
    for (uint8_t i = 0; i < old->primaries; i++)
        if (!v->members[old->member[i]].written_off)
            return false;
    return old->primaries > 0;
}

bool ring_change_awaits(const struct ring_view *v, const struct ring_walk *old, uint8_t place)
{
    ASSERT(place < old->primaries);
    const struct member *m = &v->members[old->member[place]];
    unsigned gone = 0;

    if (m->going != MEMBER_GONE || m->state == MEMBER_LEFT)
        return is_heeded(m);
    for (uint8_t i = 0; i < old->primaries; i++)
        gone += v->members[old->member[i]].going == MEMBER_GONE;
    return gone > 1 && !m->written_off && !COORD_BUG(REPLACED_NOT_AWAITED);
}

bool ring_change_is_new(const struct ring_walk *old, const struct ring_walk *next,
                        const struct ring_quorum *quorum, uint16_t member)
{
    struct ring_lists l;

    for (uint8_t n = 0; n <= LIMIT_REPLICAS; n++)
        if (ring_change_lists(old, next, quorum, n, &l) && ring_walk_primary(&l.old, member) < 0 &&
            ring_walk_primary(&l.next, member) >= 0)
            return true;
    return false;
}

/* Have all the new members of a partition come so far, or are those that have not excused? */
static bool new_members_at(const struct ring_view *v, const struct ring_lists *l,
                           const struct ring_progress *progress, uint32_t partition, uint8_t step)
{
    unsigned excused = 0, missing = 0;
    bool behind = false;

    for (uint8_t i = 0; i < l->next.primaries; i++) {
        uint16_t m = l->next.member[i];
        bool is_new = ring_walk_primary(&l->old, m) < 0;

        if (step_of(progress, m, partition) >= step)
            continue;
        if (v->members[m].state == MEMBER_FAULTY) {
            missing++;
            excused += is_new;
        } else if (is_new) {
            return false;
        } else {
            behind |= step >= STEP_SURE;
        }
    }
    if (excused == 0 || COORD_BUG(EXCUSED_COUNTS))
        return true;
    return (!behind || COORD_BUG(KEPT_NOT_SURE)) &&
           (missing <= ring_change_excusable(l->quorum, l->next.primaries) ||
            COORD_BUG(EXCUSED_TOO_MANY));
}

/* Has everybody come so far whose reads and writes may be under way, and enough of the old primaries
 * to fence off those of the others? */
static bool all_at(const struct ring_view *v, const struct ring_lists *l,
                   const struct ring_progress *progress, uint32_t partition, uint8_t step)
{
    unsigned unheard = 0, awaited = 0;

    for (uint16_t m = 0; m < v->member_count; m++)
        if (is_heeded(&v->members[m]) && v->members[m].state != MEMBER_FAULTY &&
            step_of(progress, m, partition) < step)
            return false;
    for (uint8_t i = 0; i < l->old.primaries; i++) {
        const struct member *m = &v->members[l->old.member[i]];
        bool awaits = ring_change_awaits(v, &l->old, i);

        if (step_of(progress, l->old.member[i], partition) >= step)
            continue;
        if (awaits && m->state != MEMBER_FAULTY)
            return false;
        /* A replaced node that still runs can form a quorum with one that is awaited. */
        unheard += m->state != MEMBER_LEFT && !m->written_off;
        awaited += awaits;
    }
    return awaited == 0 || unheard <= ring_change_tolerance(l->quorum);
}

/* ---- Phases. */

/* What a member has announced it does not take back. */
static uint8_t least_phase(uint8_t own)
{
    static const uint8_t phase[] = {
        [STEP_NONE] = RING_MOVING,     [STEP_WHOLE] = RING_MOVING, [STEP_JOINT] = RING_JOINT,
        [STEP_GUARDED] = RING_GUARDED, [STEP_SURE] = RING_GUARDED, [STEP_SWITCHED] = RING_SWITCHED,
        [STEP_CLOSED] = RING_CLOSED,
    };

    return phase[own];
}

/* How far what others say lets these lists of the partition go. */
static uint8_t heard_phase(const struct ring_view *v, const struct ring_lists *l,
                           const struct ring_progress *progress, uint32_t p)
{
    if (!new_members_at(v, l, progress, p, STEP_WHOLE) && !COORD_BUG(SWITCH_BEFORE_WHOLE))
        return RING_MOVING;
    if (!all_at(v, l, progress, p, STEP_JOINT) && !COORD_BUG(JOINT_SKIPPED))
        return RING_JOINT;
    if (!all_at(v, l, progress, p, STEP_GUARDED) && !COORD_BUG(JOINT_SKIPPED) &&
        !COORD_BUG(GUARD_SKIPPED))
        return RING_GUARDED;
    if (!new_members_at(v, l, progress, p, STEP_SURE) && !COORD_BUG(SWITCH_BEFORE_WHOLE) &&
        !COORD_BUG(SURE_SKIPPED))
        return RING_FENCED;
    if (!all_at(v, l, progress, p, STEP_SWITCHED))
        return RING_SWITCHED;
    return RING_CLOSED;
}

static uint8_t phase_of(const struct ring_view *v, const struct ring_walk *old,
                        const struct ring_walk *next, const struct ring_progress *progress,
                        uint32_t p, const struct ring_quorum *quorum)
{
    uint8_t own = v->self == RING_NO_OWNER ? STEP_NONE : step_of(progress, v->self, p);
    uint8_t least = RING_SETTLED;
    struct ring_lists l;

    for (uint8_t n = 0; n <= LIMIT_REPLICAS; n++) {
        if (!ring_change_lists(old, next, quorum, n, &l))
            continue;
        uint8_t phase = heard_phase(v, &l, progress, p);

        least = least == RING_SETTLED || phase < least ? phase : least;
    }
    if (least == RING_SETTLED)
        return RING_SETTLED;
    return least > least_phase(own) || COORD_BUG(STEP_TAKEN_BACK) ? least : least_phase(own);
}

bool ring_change_phases(struct ring_view *v, const struct ring_progress *progress,
                        struct ring_quorum quorum)
{
    struct ring_walker now, then;
    struct ring_walk old, next;
    bool changed = false;

    ring_walker_init(&now, v, v->owner);
    ring_walker_init(&then, v, v->next);
    for (uint32_t p = 0; p < partitions(v); p++) {
        ring_walker_walk(&now, p, v->n, &old);
        ring_walker_walk(&then, p, v->n, &next);

        uint8_t phase = phase_of(v, &old, &next, progress, p, &quorum);

        changed |= phase != v->phase[p];
        v->phase[p] = phase;
    }
    return changed;
}

unsigned ring_change_excused(const struct ring_view *v, const struct ring_walk *old,
                             const struct ring_walk *next, const struct ring_progress *progress,
                             uint32_t partition, struct ring_quorum quorum, uint16_t *out,
                             bool *waits)
{
    uint8_t step = v->phase[partition] >= RING_FENCED ? STEP_SURE : STEP_WHOLE;
    struct ring_lists l;
    unsigned count = 0;

    for (uint8_t i = 0; i < next->primaries; i++)
        if (v->members[next->member[i]].state == MEMBER_FAULTY &&
            step_of(progress, next->member[i], partition) < step &&
            ring_change_is_new(old, next, &quorum, next->member[i]))
            out[count++] = next->member[i];
    *waits = false;
    for (uint8_t n = 0; n <= LIMIT_REPLICAS && count > 0; n++)
        *waits |= v->phase[partition] <= RING_FENCED &&
                  ring_change_lists(old, next, &quorum, n, &l) &&
                  !new_members_at(v, &l, progress, partition, step);
    return count;
}

static uint8_t step_for(const struct ring_view *v, uint32_t p, uint8_t copied)
{
    switch ((enum ring_phase)v->phase[p]) {
    case RING_SETTLED:
        return STEP_NONE;
    case RING_MOVING:
        return copied >= STEP_WHOLE ? STEP_WHOLE : STEP_NONE;
    case RING_JOINT:
        return STEP_JOINT;
    case RING_GUARDED:
        return STEP_GUARDED;
    case RING_FENCED:
        return copied >= STEP_SURE ? STEP_SURE : STEP_GUARDED;
    case RING_SWITCHED:
        return STEP_SWITCHED;
    case RING_CLOSED:
        return STEP_CLOSED;
    }
    return STEP_NONE;
}

bool ring_change_announce(const struct ring_view *v, const uint8_t *copied,
                          struct ring_progress *own)
{
    bool rose = false;

    for (uint32_t p = 0; p < partitions(v); p++) {
        uint8_t step = step_for(v, p, copied == NULL ? STEP_NONE : copied[p]);

        if (step <= own->step[p])
            continue;
        own->step[p] = step;
        rose = true;
    }
    return rose;
}

bool ring_change_hear(struct ring_progress *p, const uint8_t *heard, uint8_t q_bits)
{
    bool news = false;

    for (uint32_t i = 0; i < (1u << q_bits); i++) {
        if (heard[i] <= p->step[i] || heard[i] > STEP_CLOSED)
            continue;
        p->step[i] = heard[i];
        news = true;
    }
    return news;
}

bool ring_change_is_complete(const struct ring_view *v, const struct ring_progress *progress,
                             struct ring_quorum quorum)
{
    struct ring_walker now, then;
    struct ring_walk old, next;
    struct ring_lists l;

    if (!ring_change_is_open(v))
        return false;
    ring_walker_init(&now, v, v->owner);
    ring_walker_init(&then, v, v->next);
    for (uint32_t p = 0; p < partitions(v); p++) {
        if (v->phase[p] == RING_SETTLED)
            continue;
        if (v->phase[p] != RING_CLOSED)
            return false;
        ring_walker_walk(&now, p, v->n, &old);
        ring_walker_walk(&then, p, v->n, &next);
        for (uint8_t n = 0; n <= LIMIT_REPLICAS; n++)
            if (ring_change_lists(&old, &next, &quorum, n, &l) &&
                !all_at(v, &l, progress, p, STEP_CLOSED))
                return false;
    }
    return true;
}

bool ring_change_is_open(const struct ring_view *v)
{
    for (uint16_t m = 0; m < v->member_count; m++)
        if (v->members[m].going != MEMBER_STAYS && v->members[m].state != MEMBER_LEFT)
            return true;
    return ring_is_changing(v);
}

void ring_change_complete(const struct ring_view *v, struct ring_view *out)
{
    *out = *v;
    out->epoch = v->epoch + 1;
    memcpy(out->owner, v->next, sizeof out->owner);
    if (COORD_BUG(COMPLETION_DIFFERS) && (v->self & 1) != 0)
        out->owner[0] = out->next[0] = v->owner[0];
    memset(out->phase, RING_SETTLED, sizeof out->phase);
    for (uint16_t m = 0; m < out->member_count; m++) {
        if (out->members[m].going == MEMBER_STAYS)
            continue;
        out->members[m].state = MEMBER_LEFT;
        out->members[m].going = MEMBER_STAYS;
        out->members[m].written_off = false;
    }
}

/* ---- What moves. */

/* Primaries of `of` that are not primaries of `but`. */
static unsigned difference(const struct ring_walk *of, const struct ring_walk *but, uint16_t *out)
{
    unsigned count = 0;

    for (uint8_t i = 0; i < of->primaries; i++)
        if (ring_walk_primary(but, of->member[i]) < 0)
            out[count++] = of->member[i];
    return count;
}

void ring_change_moves(const struct ring_view *v, struct ring_moves *out)
{
    struct ring_walker now, then;
    struct ring_walk old, next;
    uint16_t list[LIMIT_REPLICAS];

    memset(out, 0, sizeof *out);
    ring_walker_init(&now, v, v->owner);
    ring_walker_init(&then, v, v->next);
    for (uint32_t p = 0; p < partitions(v); p++) {
        if (v->owner[p] != RING_NO_OWNER)
            out->before[v->owner[p]]++;
        if (v->next[p] != RING_NO_OWNER)
            out->after[v->next[p]]++;
        ring_walker_walk(&now, p, v->n, &old);
        ring_walker_walk(&then, p, v->n, &next);
        for (uint8_t i = 0; i < old.primaries; i++)
            out->replicas[old.member[i]]++;
        unsigned gained = difference(&next, &old, list);

        for (unsigned i = 0; i < gained; i++)
            out->gains[list[i]]++;
        unsigned lost = difference(&old, &next, list);

        for (unsigned i = 0; i < lost; i++)
            out->losses[list[i]]++;
        out->moving += gained + lost > 0;
    }
}

/* ---- Proof. */

static uint32_t distinct_zones(const struct ring_walker *w, const struct ring_walk *walk)
{
    uint32_t count = 0;

    for (uint8_t i = 0; i < walk->primaries; i++) {
        uint8_t k = 0;

        while (w->zone[walk->member[k]] != w->zone[walk->member[i]])
            k++;
        count += k == i;
    }
    return count;
}

static uint32_t distinct_members(const struct ring_walk *walk)
{
    uint32_t count = 0;

    for (uint8_t i = 0; i < walk->primaries; i++)
        count += ring_walk_primary(walk, walk->member[i]) == i;
    return count;
}

bool ring_change_check(const struct ring_view *v, struct ring_proof *out)
{
    struct ring_walker now, then;
    struct ring_walk walk;

    ring_walker_init(&now, v, v->owner);
    ring_walker_init(&then, v, v->next);
    *out = (struct ring_proof){.members = then.owners, .zones = then.zones};
    out->want = out->least = v->n < then.owners ? v->n : then.owners;
    out->want_zones = out->least_zones = out->want < then.zones ? out->want : then.zones;
    for (uint32_t p = 0; p < partitions(v); p++) {
        ring_walker_walk(&then, p, v->n, &walk);

        uint32_t members = distinct_members(&walk), zones = distinct_zones(&then, &walk);

        out->least = members < out->least ? members : out->least;
        out->least_zones = zones < out->least_zones ? zones : out->least_zones;
        out->short_lists += members < out->want;
        out->short_zones += zones < out->want_zones;
        ring_walker_walk(&now, p, v->n, &walk);
        out->lost += ring_change_is_lost(v, &walk);
    }
    out->fewer_than_n = out->want < v->n;
    /* A data centre that leaves serves no client, and must be able to give up a dead node. */
    out->fewer_than_before = v->datacenters[0].state < DATACENTER_LEAVING &&
                             out->want < (v->n < now.owners ? v->n : now.owners);
    return out->short_lists == 0 && out->short_zones == 0 && !out->fewer_than_before;
}

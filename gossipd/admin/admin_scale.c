/* Decides the next step of GROW and SHRINK: see admin_scale.h. */
#include "gossipd/admin/admin_scale.h"

#include "base/number.h"
#include "core/member/member_datacenter.h"

#include <string.h>

struct goal {
    const char *prefix;
    int64_t count;
};

/* Negative if the node's name is not the prefix and a number. */
static int64_t ordinal_of(const struct goal *goal, const struct member *node)
{
    size_t len = strlen(goal->prefix);
    int64_t ordinal;

    return strncmp(node->name, goal->prefix, len) == 0 &&
                   number_parse_int64(slice_str(node->name + len), &ordinal)
               ? ordinal
               : -1;
}

static bool try_again(FILE *out, const char *subject, const char *reason)
{
    return admin_fail(out, "TRYAGAIN %s %s", subject, reason);
}

static bool read_goal(const struct health *h, const struct admin_words *w, struct goal *goal,
                      FILE *out)
{
    bool matches = false;

    goal->prefix = w->at[1];
    if (!number_parse_int64(slice_str(w->at[2]), &goal->count) || goal->count < 1 ||
        goal->count > LIMIT_MEMBERS)
        return admin_fail(out, "the count is a number from 1 to %d", LIMIT_MEMBERS);
    if (h->view.self == RING_NO_OWNER)
        return try_again(out, "this node", "has not joined a ring");
    for (const struct member *m = h->view.members; m < h->view.members + h->view.member_count;
         m++) {
        if (m->state != MEMBER_LEFT && m->gossip_port == 0)
            return try_again(out, "this node", "does not know the name of every member yet");
        matches |= ordinal_of(goal, m) >= 0;
    }
    /* A mistyped prefix must not report that the surplus nodes can be switched off. */
    if (!matches)
        fprintf(out, "no member's name is '%s' followed by a number", goal->prefix);
    return matches;
}

/* What does not fit waits for the next plan. */
static void add_change(struct scale_step *step, enum ring_change_kind kind,
                       const struct member *node)
{
    if (step->count < LIMIT_STAGED)
        step->list[step->count++] = (struct ring_change){.kind = kind, .node = node->id};
}

bool admin_scale_grow(const struct membership *m, const struct health *h,
                      const struct admin_words *w, struct scale_step *step, FILE *out)
{
    bool found[LIMIT_MEMBERS] = {false};
    struct goal goal;

    step->count = 0;
    if (!read_goal(h, w, &goal, out))
        return false;
    for (const struct member_row *row = m->row; row < m->row + m->count; row++) {
        int64_t ordinal = ordinal_of(&goal, &row->m);

        if (ordinal < 0 || ordinal >= goal.count || member_is_remote(m, row))
            continue;
        uint16_t index = ring_find(&h->view, &row->m.id);

        if (index != RING_NO_OWNER) {
            found[ordinal] |= m->ring.going[index] == MEMBER_STAYS && !m->ring.left[index];
        } else if (row->m.state == MEMBER_ALIVE && row->ring_heard && member_ring_known(m, row)) {
            found[ordinal] = true;
            add_change(step, RING_JOIN, &row->m);
        }
    }
    /* One plan for all moves the least data, and never makes a ring of two on the way to three. */
    for (int i = 0; i < goal.count; i++) {
        if (found[i])
            continue;
        return admin_fail(out,
                          "TRYAGAIN %s%d is not running as a new node with this cluster's seeds",
                          goal.prefix, i);
    }
    return step->count == 0 || !ring_change_is_open(&h->view) ||
           try_again(out, "a ring change", "is in progress");
}

/* A node may stop after it has left the ring, and before the leaders have moved its replicas. */
static bool has_removed_voter(const struct health *h)
{
    GROUP_FOR_OPEN (group, &h->view) {
        const struct group_health *gh = &h->groups[group.number];

        for (const struct group_seat *s = gh->seats; s < gh->seats + gh->seat_count; s++)
            if (s->member != RING_NO_OWNER && h->view.members[s->member].state == MEMBER_LEFT)
                return true;
    }
    return false;
}

bool admin_scale_shrink(const struct health *h, const struct admin_words *w,
                        struct scale_step *step, FILE *out)
{
    struct goal goal;

    step->count = 0;
    if (!read_goal(h, w, &goal, out))
        return false;
    for (const struct member *m = h->view.members; m < h->view.members + h->view.member_count;
         m++) {
        if (ordinal_of(&goal, m) < goal.count ||
            (m->state == MEMBER_LEFT && !m->lingers && !m->unfinished))
            continue;
        if ((m->state == MEMBER_FAULTY && !m->written_off) || (m->unfinished && !m->lingers))
            return try_again(out, m->name, "is down: start it, or force-remove it");
        if (m->lingers || m->going != MEMBER_STAYS)
            return try_again(out, m->name, "is handing off its data");
        add_change(step, RING_LEAVE, m);
    }
    if (h->safe_to_stop || (step->count == 0 && !has_removed_voter(h)))
        return true;
    fputs("TRYAGAIN ", out);
    admin_health_print_unsafe(h, out);
    return false;
}

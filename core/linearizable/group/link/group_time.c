/* The time that a group's members agree on: the median of the voters' wall clocks, carried forward on the monotonic
 * clock. One wrong clock does not change it, not even the leader's. Commands run at this time.
 *
 * Clocks are compared as offsets (struct group_path). The followers learn the agreed time from the leader's pings, so
 * that after a failover it can decide between two clocks that disagree. */
#include "core/linearizable/group/link/group_link.h"

/* The leader's own clock needs no measurement. It is used if it is this close to the median, so that errors of
 * measurement do not show in TTLs. */
#define OWN_CLOCK_MS 50

struct clocks {
    int64_t sorted_ms[LIMIT_RAFT_MEMBERS];
    uint32_t count;
    uint32_t voters, answered;
};

static uint64_t distance_ms(int64_t a_ms, int64_t b_ms)
{
    return a_ms > b_ms ? (uint64_t)(a_ms - b_ms) : (uint64_t)(b_ms - a_ms);
}

static int64_t offset_of(const struct group_set *s, uint64_t time_ms)
{
    return (int64_t)group_min(time_ms, GROUP_TIME_LIMIT_MS) - (int64_t)s->now_ms;
}

uint64_t group_time_ms(const struct group_replica *r)
{
    int64_t time_ms = (int64_t)r->set->now_ms + r->time_offset_ms;

    ASSERT(r->has_time || !r->time_agreed);
    return r->has_time && time_ms > 0 ? (uint64_t)time_ms : 0;
}

static void add_clock(struct clocks *c, int64_t offset_ms)
{
    uint32_t at = c->count++;

    ASSERT(c->count <= LIMIT_RAFT_MEMBERS);
    for (; at > 0 && c->sorted_ms[at - 1] > offset_ms; at--)
        c->sorted_ms[at] = c->sorted_ms[at - 1];
    c->sorted_ms[at] = offset_ms;
}

static void collect_clocks(const struct group_replica *r, struct clocks *out)
{
    const struct group_set *s = r->set;
    const struct raft_config *config = raft_members(r->raft);

    ASSERT(r->lead != NULL);
    *out = (struct clocks){.voters = raft_config_voters(config), .answered = 1};
    add_clock(out, offset_of(s, s->wall_ms));
    for (uint32_t i = 0; i < config->count; i++) {
        uint16_t member = ring_find_anywhere(s->view, &config->members[i].node);
        const struct group_path *path = group_path_answered(s, member);

        if (config->members[i].learner || member == s->view->self || path == NULL)
            continue;
        /* Before the election, this worker may have pinged the member only seldom. */
        if (path->requested_ms < r->elected_ms)
            continue;
        out->answered++;
        if (!GROUP_BUG(TIME_OF_LEADER))
            add_clock(out, path->offset_ms);
    }
}

/* Does a second clock, or the time that was agreed before, support this offset? */
static bool is_confirmed(const struct group_replica *r, const struct clocks *c, int64_t offset_ms)
{
    uint32_t near = r->has_time && distance_ms(r->time_offset_ms, offset_ms) <= OWN_CLOCK_MS;

    ASSERT(c->count > 0 && c->count <= c->answered);
    for (uint32_t i = 0; i < c->count; i++)
        near += distance_ms(c->sorted_ms[i], offset_ms) <= GROUP_TIME_SLACK_MS;
    return near > 1;
}

static void agree(struct group_replica *r)
{
    const struct group_set *s = r->set;
    struct clocks c;

    collect_clocks(r, &c);
    /* Without a majority, the leader's own clock could decide, and a wrong one would expire keys. So a new leader does not
     * serve yet, and one that is cut off keeps the time that it has. */
    if (c.answered <= c.voters / 2 && (r->time_agreed || !GROUP_BUG(TIME_BEFORE_MAJORITY)))
        return;
    /* After a restart of all members, only the log knows a time, and that one has stood still. */
    int64_t known_ms = r->has_time ? r->time_offset_ms : offset_of(s, raft_entry_time(r->raft));
    int64_t low_ms = c.sorted_ms[(c.count - 1) / 2], high_ms = c.sorted_ms[c.count / 2];
    /* While one node is down, one of the two middle clocks may be wrong. The earlier agreement decides. */
    int64_t median_ms =
        distance_ms(low_ms, known_ms) <= distance_ms(high_ms, known_ms) ? low_ms : high_ms;
    int64_t own_ms = offset_of(s, s->wall_ms);

    ASSERT(low_ms <= high_ms);
    /* The answer that would decide may be on its way. */
    if (!r->time_agreed && c.answered < c.voters && !is_confirmed(r, &c, median_ms) &&
        s->now_ms < r->elected_ms + s->options.election_ms && !GROUP_BUG(TIME_BEFORE_MAJORITY))
        return;
    int64_t agreed_ms = distance_ms(own_ms, median_ms) <= OWN_CLOCK_MS ? own_ms : median_ms;

    /* The followers of a settled shard seldom get the time. */
    if (distance_ms(r->time_offset_ms, agreed_ms) > OWN_CLOCK_MS)
        group_link_stir(r);
    r->time_offset_ms = agreed_ms;
    r->has_time = r->time_agreed = true;
}

void group_time_update(struct group_replica *r)
{
    ASSERT(r->life == LIFE_RUNNING);
    if (r->lead != NULL)
        agree(r);
    raft_set_clock(r->raft, r->set->now_ms, group_time_ms(r));
}

/* The time of the last entry cannot replace this message. In an idle database, it would make a clock that is behind look
 * right. */
void group_time_encode(struct group_replica *r)
{
    struct group_set *s = r->set;
    uint64_t time_ms = group_time_ms(r);

    ASSERT(r->life == LIFE_RUNNING);
    if (time_ms == 0)
        return;
    /* A leader also pings in the middle of a long turn. */
    time_ms += group_max(group_clock_ms(s), s->now_ms) - s->now_ms;
    (void)group_msg_encode(
        &s->out,
        &(struct group_msg){GROUP_MSG_TIME, .u.TIME = {s->founding, r->group.number, time_ms}});
}

void group_time_on_time(struct group_replica *r, const struct group_msg_TIME *m)
{
    if (r->life != LIFE_RUNNING || r->time_agreed || m->time_ms >= GROUP_TIME_LIMIT_MS ||
        GROUP_BUG(TIME_NOT_SHARED))
        return;
    r->time_offset_ms = offset_of(r->set, m->time_ms);
    r->has_time = true;
}

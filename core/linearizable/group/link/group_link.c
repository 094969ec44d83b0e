/* How a group set reaches other workers and itself, and the pings that carry its leaders' heartbeats. A candidate pings
 * too, which measures the round trips that its election needs.
 *
 * A worker may have hundreds of idle shards. So a ping covers 32 shards of a database, and a heartbeat or an answer that tells
 * a shard above 0 nothing new gives it no turn. */
#include "core/linearizable/group/link/group_link.h"
#include "base/check.h"

/* Nodes outside a group get its heartbeat with every so many pings. It lets a removed replica leave. */
#define OUTSIDER_PINGS 10

/* That holds for a shard above 0 only in so many such rounds after a change, and later in one of so many. */
#define EAGER_ROUNDS 20

/* The blocks of groups that pings are about. Block 0 has shard 0 of every database. */
#define BLOCKS_PER_DATABASE (LIMIT_SHARDS / GROUP_PING_BITS)
#define BLOCKS              (1 + LIMIT_DATABASES * BLOCKS_PER_DATABASE)

static_assert(LIMIT_DATABASES <= GROUP_PING_BITS, "block 0 fits a ping");

static uint32_t block_of(struct group_id group, uint32_t *bit)
{
    uint32_t database = group_database(group), shard = group_shard(group);

    *bit = shard == 0 ? database : (shard - 1) % GROUP_PING_BITS;
    return shard == 0 ? 0 : 1 + database * BLOCKS_PER_DATABASE + (shard - 1) / GROUP_PING_BITS;
}

static uint32_t first_of(uint32_t block)
{
    return block == 0 ? 0
                      : group_of_shard((block - 1) / BLOCKS_PER_DATABASE,
                                       1 + (block - 1) % BLOCKS_PER_DATABASE * GROUP_PING_BITS)
                            .number;
}

/* The replica that a bit of a ping stands for, if it runs. Otherwise NULL. */
static struct group_replica *replica_at(struct group_set *s, uint32_t first, uint32_t bit)
{
    uint32_t number = first < LIMIT_DATABASES ? bit : first + bit * LIMIT_DATABASES;

    if (number >= (first < LIMIT_DATABASES ? LIMIT_DATABASES : GROUP_NUMBERS) ||
        !group_is_known(s, group_id(number)))
        return NULL;
    return s->replicas[number].life == LIFE_RUNNING ? &s->replicas[number] : NULL;
}

bool group_link_present(const struct group_set *s, uint16_t member)
{
    const struct member *m = &s->view->members[member];

    ASSERT(member < ring_node_count(s->view));
    return m->workers > 0 && (m->state != MEMBER_LEFT || m->lingers || member == s->view->self);
}

struct group_peer group_link_owner(const struct group_set *s, uint16_t member,
                                   struct group_id group)
{
    ASSERT(member < ring_node_count(s->view));
    return (struct group_peer){member, group_worker_of(group, s->view->members[member].workers)};
}

static void send_payload(struct group_set *s, struct group_peer to)
{
    ASSERT(buf_len(&s->out) <= LIMIT_GROUP_MESSAGE);
    if (buf_len(&s->out) > 0 && to.member < ring_node_count(s->view))
        s->host.send(s->host.context, to.member, to.worker, group_bytes(&s->out));
    group_buffer_reset(&s->out);
}

/* Without memory a message is lost, which every protocol here survives. */
void group_link_send(struct group_set *s, struct group_peer to, struct group_id group,
                     struct group_msg *m)
{
    ASSERT(group.number < GROUP_NUMBERS);
    m->u.FIND.founding = s->founding;
    m->u.FIND.group = group.number;
    if (group_link_is_self(s, to)) {
        (void)group_msg_encode(&s->to_self, m);
        return;
    }
    (void)group_msg_encode(&s->out, m);
    send_payload(s, to);
}

void group_link_send_replies(struct group_set *s, struct group_peer to, struct group_id group,
                             struct group_msg *m, struct buf *replies)
{
    const struct group_attachment attachment = {buf_len(&s->to_self), *replies};
    bool attaches = buf_len(replies) > s->options.slice_bytes / GROUP_UNCOPIED_SHARE &&
                    group_link_is_self(s, to) &&
                    buf_reserve(&s->attachments, sizeof attachment) != NULL;

    *group_replies_of(m) = attaches ? slice_of(NULL, 0) : group_bytes(replies);
    group_link_send(s, to, group, m);
    if (attaches && buf_len(&s->to_self) > attachment.offset) {
        (void)buf_append(&s->attachments, &attachment, sizeof attachment);
        *replies = (struct buf){0};
    }
}

void group_link_send_raft(void *replica, const struct node_id *to, const struct raft_msg *m)
{
    struct group_replica *r = replica;
    struct group_set *s = r->set;
    uint16_t member = ring_find_anywhere(s->view, to);

    ASSERT(s->view != NULL);
    if (member == RING_NO_OWNER || member == s->view->self || group_failover_is_fenced(r))
        return;
    if (s->view->disk & RING_DISK_HOLDS_VOTES)
        return;
    /* A held replica would win one election after the other, and never serve. */
    if (m->kind == RAFT_MSG_VOTE && group_failover_is_held(r))
        return;
    ASSERT(buf_len(&s->out) == 0);
    (void)group_msg_encode_raft(&s->out, m);
    send_payload(s, group_link_owner(s, member, r->group));
}

static bool concerns(const struct group_replica *r, const struct node_id *node)
{
    ASSERT(r->life == LIFE_RUNNING);
    for (uint32_t i = 0; i < r->wanted_count + r->wanted_learners; i++)
        if (node_id_equal(&r->wanted[i], node))
            return true;
    return raft_config_find(raft_members(r->raft), node) != NULL;
}

/* It goes before the heartbeats, which start the followers' timers. */
static void encode_busy(struct group_set *s)
{
    if (s->now_ms < s->busy_until_ms)
        (void)group_msg_encode(
            &s->out,
            &(struct group_msg){GROUP_MSG_BUSY, .u.BUSY = {.founding = s->founding,
                                                           .pause_ms = group_pause_ms(s)}});
}

static void send_ping(struct group_set *s, struct group_peer to, uint32_t first, uint32_t untimed)
{
    const struct group_path *path = group_path_answered(s, to.member);
    struct group_msg m = {GROUP_MSG_TIMED_PING,
                          .u.TIMED_PING = {.sent_ms = group_clock_ms(s), .untimed = untimed}};

    ASSERT(to.member != s->view->self);
    if (path != NULL)
        m.u.TIMED_PING.round_trip_ms =
            (uint32_t)group_min(path->answered_ms - path->requested_ms + 1, UINT32_MAX);
    group_link_send(s, to, group_id(first), &m);
}

void group_link_on_ping(struct group_set *s, struct group_peer from, const struct group_msg *m)
{
    const struct group_msg_TIMED_PING *ping = &m->u.TIMED_PING;
    uint32_t first = m->u.PING.group, running = 0;

    ASSERT(m->kind == GROUP_MSG_PING || m->kind == GROUP_MSG_TIMED_PING);
    for (uint32_t i = 0; i < GROUP_PING_BITS; i++)
        running |= (uint32_t)(replica_at(s, first, i) != NULL) << i;
    /* A node of protocol 9 sends PING while it does not know this node's version. */
    if (m->kind == GROUP_MSG_PING) {
        group_link_send(s, from, group_id(first),
                        &(struct group_msg){GROUP_MSG_PONG, .u.PONG.running = running});
        return;
    }
    if (from.member == s->view->self)
        return;
    if (ping->round_trip_ms > 0)
        group_path_add_round_trip(s, from.member, ping->round_trip_ms - 1);
    for (uint32_t left = ping->untimed & running; left != 0; left &= left - 1)
        group_time_encode(replica_at(s, first, (uint32_t)__builtin_ctz(left)));
    /* The turn may have begun before the ping was sent. */
    uint64_t wall_ms = s->wall_ms + (group_max(group_clock_ms(s), s->now_ms) - s->now_ms);

    group_link_send(
        s, from, group_id(first),
        &(struct group_msg){
            GROUP_MSG_TIMED_PONG,
            .u.TIMED_PONG = {.running = running, .sent_ms = ping->sent_ms, .wall_ms = wall_ms}});
}

void group_link_on_pong(struct group_set *s, uint16_t member, uint32_t first, uint32_t running)
{
    ASSERT(member < ring_node_count(s->view));
    for (; running != 0; running &= running - 1) {
        struct group_replica *r = replica_at(s, first, (uint32_t)__builtin_ctz(running));

        if (r == NULL || r->lead == NULL || r->founding != s->founding)
            continue;
        raft_set_clock(r->raft, s->now_ms, group_time_ms(r));
        if (raft_link_up(r->raft, &s->view->members[member].id) || group_shard(r->group) == 0 ||
            !r->time_agreed)
            group_replica_touch(r);
    }
}

/* One payload for each of the member's workers: the heartbeats of a block's groups, and a ping. */
static void ping_groups(struct group_set *s, uint16_t member, uint32_t first, uint32_t groups,
                        bool full_round)
{
    const struct node_id *node = &s->view->members[member].id;
    struct group_replica *replicas[GROUP_PING_BITS];
    uint16_t workers[GROUP_PING_BITS];
    struct raft_msg heartbeat;

    ASSERT(buf_len(&s->out) == 0);
    for (uint32_t left = groups; left != 0; left &= left - 1) {
        uint32_t i = (uint32_t)__builtin_ctz(left);

        replicas[i] = replica_at(s, first, i);
        ASSERT(replicas[i] != NULL);
        workers[i] = group_link_owner(s, member, replicas[i]->group).worker;
    }
    while (groups != 0) {
        struct group_peer to = {member, workers[__builtin_ctz(groups)]};
        uint32_t untimed = 0;

        encode_busy(s);

        for (uint32_t left = groups; left != 0; left &= left - 1) {
            uint32_t i = (uint32_t)__builtin_ctz(left);
            struct group_replica *r = replicas[i];

            if (workers[i] != to.worker)
                continue;
            groups &= ~(1u << i);
            untimed |= (uint32_t)!r->has_time << i;
            if (!raft_heartbeat(r->raft, node, &heartbeat))
                continue;
            (void)group_msg_encode_raft(&s->out, &heartbeat);
            if (heartbeat.u.HEARTBEAT.to != 0 && (first == 0 || full_round || r->eager_rounds > 0))
                group_time_encode(r);
            s->up.heartbeat(r, node);
        }
        send_ping(s, to, first, untimed);
    }
}

static bool needs_pings(const struct group_replica *r)
{
    return r->lead != NULL || (r->life == LIFE_RUNNING && raft_is_standing(r->raft));
}

void group_link_stir(struct group_replica *r)
{
    r->eager_rounds = EAGER_ROUNDS;
}

void group_link_follow_role(struct group_replica *r)
{
    if (r->lead == NULL)
        group_link_stir(r); /* for when it leads */
    group_schedule_set(&r->set->pinging, r->group, needs_pings(r) ? 0 : GROUP_NEVER);
}

/* In a full round. The shards take turns, so that their heartbeats do not open all links at once. */
static bool notifies_outsiders(const struct group_replica *r)
{
    uint32_t shard = group_shard(r->group);

    return r->lead != NULL &&
           (shard == 0 || r->eager_rounds > 0 ||
            (r->set->pings / OUTSIDER_PINGS + shard / GROUP_PING_BITS) % EAGER_ROUNDS == 0);
}

static void ping_member(struct group_set *s, uint16_t member, bool full_round)
{
    uint32_t groups[BLOCKS], blocks = 0, bit;

    ASSERT(member != s->view->self);
    GROUP_FOR_DUE (g, &s->pinging, 0, 0) {
        const struct group_replica *r = &s->replicas[g.number];
        uint32_t block = block_of(g, &bit);

        if (!needs_pings(r) ||
            !((full_round && notifies_outsiders(r)) || concerns(r, &s->view->members[member].id)))
            continue;
        while (blocks <= block)
            groups[blocks++] = 0;
        groups[block] |= 1u << bit;
    }
    for (uint32_t block = 0; block < blocks; block++)
        if (groups[block] != 0)
            ping_groups(s, member, first_of(block), groups[block], full_round);
}

static uint64_t ping_at(struct group_set *s, uint64_t now_ms)
{
    if (group_schedule_earliest(&s->pinging) == GROUP_NEVER || ring_node_count(s->view) == 1)
        return GROUP_NEVER;
    if (now_ms < s->ping_due_ms)
        return s->ping_due_ms;
    bool full_round = s->pings++ % OUTSIDER_PINGS == 0;

    for (uint16_t member = 0; member < ring_node_count(s->view); member++)
        if (member != s->view->self && group_link_present(s, member))
            ping_member(s, member, full_round);
    if (full_round)
        GROUP_FOR_DUE (g, &s->pinging, 0, 0)
            s->replicas[g.number].eager_rounds -= s->replicas[g.number].eager_rounds > 0;
    return s->ping_due_ms = now_ms + group_retry_ms(s);
}

uint64_t group_link_ping(struct group_set *s)
{
    return ping_at(s, s->now_ms);
}

void group_link_keep_alive(struct group_set *s)
{
    uint64_t pings = s->pings;

    if (s->host.now_ms == NULL)
        return;
    uint64_t now_ms = group_clock_ms(s);
    bool announces = now_ms >= group_max(s->now_ms, s->announced_ms) + s->options.election_ms;

    ping_at(s, now_ms);
    if (announces) {
        s->announced_ms = now_ms;
        s->up.long_work(s);
    }
    if (announces || s->pings != pings)
        s->host.flush(s->host.context);
}

uint64_t group_set_busy_until_ms(const struct group_set *s)
{
    return s->busy_until_ms;
}

/* Without the BUSY message, one long copy would depose the leaders of this worker. */
void group_set_expect_pause(struct group_set *s)
{
    if (s->view == NULL)
        return;
    if (s->now_ms >= s->busy_until_ms)
        s->ping_due_ms = s->due_ms = 0;
    s->busy_until_ms = group_clock_ms(s) + group_pause_ms(s);
    group_link_keep_alive(s);
}

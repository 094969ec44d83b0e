/* A group set's life, its turn of the event loop, and the dispatch of messages. */
#include "core/linearizable/group/group_lead.h"

#include "core/linearizable/group/group_shard.h"
#include "core/protocol.h"

#include <stdlib.h>

#define BATCH_BYTES  (256u << 10)
#define BUDGET_BYTES (32u << 20)
#define SLICE_BYTES  (256u << 10)

/* One allocation holds the set and its tables. The pages of unknown groups take no memory. */
static struct group_set *allocate(void)
{
    const size_t nodes = 2 * (size_t)GROUP_NUMBERS;
    struct group_set *s =
        calloc(1, sizeof *s + GROUP_NUMBERS * (2 * sizeof *s->forwarders + sizeof *s->replicas) +
                      3 * nodes * sizeof(uint64_t));

    if (s == NULL)
        return NULL;
    s->forwarders = (struct group_forwarder *)(s + 1);
    s->controls = s->forwarders + GROUP_NUMBERS;
    s->replicas = (struct group_replica *)(s->controls + GROUP_NUMBERS);
    s->turns.due = (uint64_t *)(s->replicas + GROUP_NUMBERS);
    s->forwarding.due = s->turns.due + nodes;
    s->pinging.due = s->forwarding.due + nodes;
    return s;
}

static void add_group(struct group_set *s, struct group_id g)
{
    while (g.number >= s->turns.leaves) {
        uint32_t leaves = (uint32_t)group_max(2 * (uint64_t)s->turns.leaves, LIMIT_DATABASES);

        group_schedule_widen(&s->turns, leaves);
        group_schedule_widen(&s->forwarding, leaves);
        group_schedule_widen(&s->pinging, leaves);
    }
    group_forwarder_init(s, &s->forwarders[g.number], g);
    group_forwarder_init(s, &s->controls[g.number], g);
    s->replicas[g.number] =
        (struct group_replica){.set = s, .group = g, .database = group_database(g)};
    group_replica_touch(&s->replicas[g.number]);
}

static void add_shards(struct group_set *s, uint32_t database, uint8_t bits)
{
    ASSERT(bits <= LIMIT_SHARD_BITS);
    for (uint8_t *known = &s->known_bits[database]; *known < bits; ++*known)
        for (uint32_t shard = 1u << *known; shard < 2u << *known; shard++)
            add_group(s, group_of_shard(database, shard));
}

/* A new shard is tracked like the old ones, but reports no change from before its first heartbeat. Its answers so far may be
 * from an attempt that another has superseded, and must not enter a session. */
static void follow_new_shard(struct group_set *s, struct group_id group)
{
    enum group_track mode = s->forwarders[group_of(group_database(group)).number].tracking.mode;

    s->controls[group.number].seen = (struct group_position){0};
    if (mode == GROUP_TRACK_OFF)
        return;
    group_set_track(s, group, mode);
    s->forwarders[group.number].tracking.interrupted = true;
}

static bool raise_map(struct group_set *s, uint32_t database, struct ring_shards shards)
{
    uint32_t old_shards = 1u << s->open_bits[database];

    if (shards.bits <= s->open_bits[database])
        return false;
    add_shards(s, database, shards.bits);
    s->open_bits[database] = shards.bits;
    s->ordered[database] = shards.ordered;
    if (old_shards == 1)
        group_forwarder_adopt(s, &s->forwarders[group_of(database).number]);
    for (uint32_t shard = 0; shard < old_shards; shard++)
        group_blocked_client_move_all(s, &s->forwarders[group_of_shard(database, shard).number]);
    for (uint32_t shard = old_shards; shard >> shards.bits == 0; shard++)
        follow_new_shard(s, group_of_shard(database, shard));
    shard_wait_move_all(s, database);
    shard_inquiry_wake(s);
    return true;
}

void group_set_learn_shards(struct group_set *s, uint32_t database, struct ring_shards shards)
{
    if (raise_map(s, database, shards))
        s->host.event(s->host.context, group_of(database), GROUP_EVENT_SPLIT);
}

struct ring_shards group_set_shards(const struct group_set *s, uint32_t database)
{
    return (struct ring_shards){.bits = s->open_bits[database],
                                .ordered = s->ordered[database],
                                .announced_bits = s->open_bits[database],
                                .failover = s->failover[database]};
}

int group_set_open(struct group_set **out, const struct group_set_options *options,
                   const struct group_set_host *host, uint64_t now_ms)
{
    struct group_set *s = allocate();

    ASSERT(options->election_ms >= 4);
    if (s == NULL)
        return -ERR_NOMEM;
    s->options = *options;
    if (s->options.sessions == 0)
        s->options.sessions = LIMIT_GROUP_STREAMS;
    if (s->options.batch_bytes == 0)
        s->options.batch_bytes = BATCH_BYTES;
    if (s->options.slice_bytes == 0)
        s->options.slice_bytes = SLICE_BYTES;
    if (s->options.large_bytes == 0)
        s->options.large_bytes = LIMIT_GROUP_WINDOW;
    if (s->options.budget_bytes == 0)
        s->options.budget_bytes = BUDGET_BYTES;
    if (s->options.coordinator_bytes == 0)
        s->options.coordinator_bytes = BUDGET_BYTES;
    s->host = *host;
    s->now_ms = now_ms;
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++)
        add_group(s, group_of(database));
    *out = s;
    return 0;
}

void group_set_close(struct group_set *s)
{
    if (s->readers != NULL)
        group_readers_close(s);
    shard_close(s);
    GROUP_FOR_KNOWN (g, s) {
        group_forwarder_free(&s->controls[g.number]);
        group_forwarder_free(&s->forwarders[g.number]);
        group_replica_free(&s->replicas[g.number]);
    }
    buf_free(&s->out);
    buf_free(&s->to_self);
    buf_free(&s->from_self);
    free(s);
}

void group_set_clock(struct group_set *s, uint64_t now_ms, uint64_t wall_ms)
{
    s->now_ms = group_max(s->now_ms, now_ms);
    s->wall_ms = wall_ms;
}

void group_set_timeout(struct group_set *s, uint32_t timeout_ms)
{
    s->options.timeout_ms = timeout_ms;
    GROUP_FOR_KNOWN (g, s)
        group_forwarder_wake(s, &s->forwarders[g.number]);
}

void group_set_budget(struct group_set *s, size_t budget_bytes)
{
    s->options.budget_bytes = budget_bytes;
}

static void follow_view(struct group_set *s, struct group_forwarder *f, bool refounded)
{
    if (refounded)
        group_forwarder_refound(s, f);
    if (f->peer.member != RING_NO_OWNER &&
        (f->peer.member >= ring_node_count(s->view) ||
         !node_id_equal(&s->view->members[f->peer.member].id, &f->leader)))
        group_forwarder_lose_leader(s, f);
    group_forwarder_wake(s, f);
}

/* The superseded history may have split further than the new one. */
static void lower_map(struct group_set *s, uint32_t database, struct ring_shards shards)
{
    uint32_t old_shards = 1u << s->open_bits[database];

    if (shards.bits > s->open_bits[database] || GROUP_BUG(DC_FAILOVER_KEEPS_MAP))
        return;
    s->open_bits[database] = shards.bits;
    s->ordered[database] = shards.ordered;
    for (uint32_t shard = 1u << shards.bits; shard < old_shards; shard++) {
        struct group_id group = group_of_shard(database, shard);

        group_blocked_client_move_all(s, &s->forwarders[group.number]);
        if (s->forwarders[group.number].tracking.mode != GROUP_TRACK_OFF)
            group_set_track(s, group, GROUP_TRACK_OFF);
    }
    shard_wait_move_all(s, database);
}

/* An idle forwarder has not noticed the cut. It must find the leader again, which may not be where the placement says. */
static void follow_cuts(struct group_set *s, const struct ring_index *index)
{
    uint32_t before = s->cut_off;

    s->cut_off = 0;
    for (uint32_t database = 0; database < s->view->groups.databases; database++)
        s->cut_off |= (uint32_t)group_place_is_cut_off(s->view, index, database) << database;
    GROUP_FOR_KNOWN (g, s) {
        struct group_forwarder *f = &s->forwarders[g.number];

        if (((s->cut_off & ~before) >> group_database(g) & 1) &&
            datacenter_is_remote(s->view, f->peer.member)) {
            group_forwarder_lose_leader(s, f);
            f->requested = true;
        }
    }
}

bool group_set_is_cut_off(struct group_set *s, struct group_id id)
{
    return (s->cut_off >> group_database(id) & 1) && group_set_leader(s, id) == RING_NO_OWNER;
}

void group_set_view(struct group_set *s, const struct ring_view *view,
                    const struct ring_index *index)
{
    bool refounded = view->groups.founding != s->founding;
    uint32_t failed_over = 0;

    ASSERT(view->self < view->member_count);
    s->view = view;
    s->protocol = ring_protocol(view);
    s->founding = view->groups.founding;
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++) {
        add_shards(s, database, view->shards[database].announced_bits);
        if (refounded) {
            s->open_bits[database] = 0;
            s->ordered[database] = false;
        } else if (view->shards[database].failover != s->failover[database]) {
            ASSERT(view->shards[database].failover > s->failover[database]);
            failed_over |= 1u << database;
            lower_map(s, database, view->shards[database]);
        }
        s->failover[database] = view->shards[database].failover;
        raise_map(s, database, view->shards[database]);
    }
    GROUP_FOR_KNOWN (g, s) {
        bool is_new = refounded || ((failed_over >> group_database(g) & 1) &&
                                    !GROUP_BUG(DC_FAILOVER_KEEPS_LEADER));

        follow_view(s, &s->forwarders[g.number], is_new);
        follow_view(s, &s->controls[g.number], is_new);
        group_replica_place(&s->replicas[g.number], index);
    }
    follow_cuts(s, index);
    s->due_ms = 0;
}

/* The running replica of the group with this number, with its clock set, or NULL. */
static struct group_replica *running(struct group_set *s, uint32_t number)
{
    struct group_replica *r = &s->replicas[number];

    ASSERT(number < GROUP_NUMBERS);
    if (!group_is_known(s, group_id(number)) || r->life != LIFE_RUNNING ||
        r->founding != s->founding)
        return NULL;
    raft_set_clock(r->raft, s->now_ms, group_time_ms(r));
    return r;
}

static int receive_raft(struct group_set *s, struct group_peer from, struct slice *rest)
{
    struct raft_msg m;

    if (group_msg_decode_raft(rest, &m) != 0)
        return -ERR_FORMAT;
    const struct raft_header header = raft_msg_header(&m);

    if (header.group >= GROUP_NUMBERS)
        return -ERR_FORMAT;
    struct group_replica *r = running(s, header.group);

    if (r == NULL ||
        (!group_failover_admits(s, r->group, header.era) && !GROUP_BUG(DC_FAILOVER_ANY_MESSAGE)))
        return 0;
    return group_link_receive_raft(r, from.member, &m) == -ERR_FORMAT ? -ERR_FORMAT : 0;
}

static bool is_about_several(enum group_msg_kind kind)
{
    return kind == GROUP_MSG_PING || kind == GROUP_MSG_TIMED_PING || kind == GROUP_MSG_PONG ||
           kind == GROUP_MSG_TIMED_PONG;
}

static int receive_own(struct group_set *s, struct group_peer from, struct slice *rest)
{
    struct group_msg m;

    if (group_msg_decode(rest, &m) != 0 || m.u.FIND.group >= GROUP_NUMBERS)
        return -ERR_FORMAT;
    if (m.u.FIND.founding != s->founding ||
        (!is_about_several(m.kind) && !group_is_known(s, group_id(m.u.FIND.group))))
        return 0;
    struct group_replica *r = &s->replicas[m.u.FIND.group];

    switch (m.kind) {
    case GROUP_MSG_PING:
    case GROUP_MSG_TIMED_PING:
        group_link_on_ping(s, from, &m);
        return 0;
    case GROUP_MSG_PONG:
        group_path_on_pong(s, from.member, NULL);
        group_link_on_pong(s, from.member, m.u.PONG.group, m.u.PONG.running);
        return 0;
    case GROUP_MSG_TIMED_PONG:
        group_path_on_pong(s, from.member, &m.u.TIMED_PONG);
        group_link_on_pong(s, from.member, m.u.TIMED_PONG.group, m.u.TIMED_PONG.running);
        return 0;
    case GROUP_MSG_TIME:
        group_time_on_time(r, &m.u.TIME);
        return 0;
    case GROUP_MSG_BUSY:
        group_path_on_busy(s, from.member, m.u.BUSY.pause_ms);
        return 0;
    case GROUP_MSG_PROGRESS:
        group_forwarder_on_progress(s, &s->forwarders[r->group.number], &m.u.PROGRESS);
        group_forwarder_on_progress(s, &s->controls[r->group.number], &m.u.PROGRESS);
        return 0;
    case GROUP_MSG_UPLOAD:
        return group_upload_receive(r, &m.u.UPLOAD);
    case GROUP_MSG_UPLOADED:
        return group_forwarder_on_uploaded(s, &m.u.UPLOADED);
    case GROUP_MSG_RELOAD:
        group_replica_on_reload(r, &m.u.RELOAD);
        return 0;
    case GROUP_MSG_FIND:
        group_lead_on_find(r, from);
        return 0;
    case GROUP_MSG_LEADER:
        group_forwarder_on_leader(s, &s->forwarders[r->group.number], from, &m.u.LEADER);
        group_forwarder_on_leader(s, &s->controls[r->group.number], from, &m.u.LEADER);
        return 0;
    case GROUP_MSG_FORWARD:
        return group_lead_on_forward(r, from, &m.u.FORWARD);
    case GROUP_MSG_ANSWER:
        return group_forwarder_on_answer(s, &m.u.ANSWER);
    case GROUP_MSG_EARLY:
        return group_forwarder_on_early(s, &m.u.EARLY);
    case GROUP_MSG_PIECE:
        return group_forwarder_on_piece(s, &m.u.PIECE);
    case GROUP_MSG_WOKEN:
        return group_forwarder_on_woken(s, &m.u.WOKEN);
    case GROUP_MSG_REFUSED:
        group_forwarder_on_refused(s, &m.u.REFUSED);
        return 0;
    case GROUP_MSG_READ:
        return group_read_on_read(r, from, &m.u.READ);
    case GROUP_MSG_READ_ANSWER:
        return group_readers_on_answer(s, &m.u.READ_ANSWER);
    case GROUP_MSG_USED:
        return group_uses_on_used(r, &m.u.USED);
    case GROUP_MSG_USAGE:
        return shard_ledger_on_usage(s, from, &m.u.USAGE);
    case GROUP_MSG_QUOTA:
        return shard_quota_on_quota(r, from, &m.u.QUOTA);
    case GROUP_MSG_EVICT:
        shard_quota_on_evict(r, &m.u.EVICT);
        return 0;
    case GROUP_MSG_ALIVE:
        shard_participant_on_alive(r, from, &m.u.ALIVE);
        return 0;
    case GROUP_MSG_WAKE:
        shard_txn_on_wake(s, &m.u.WAKE);
        return 0;
    case GROUP_MSG_BOOTSTRAP:
        shard_bootstrap_on_request(r, from, &m.u.BOOTSTRAP);
        return 0;
    case GROUP_MSG_BOOTSTRAPPED:
        shard_bootstrap_on_reply(s, from, &m.u.BOOTSTRAPPED);
        return 0;
    }
    UNREACHABLE();
}

static int receive(struct group_set *s, struct group_peer from, struct slice payload)
{
    int rc = 0;

    ASSERT(from.member < ring_node_count(s->view));
    while (rc == 0 && payload.len > 0)
        rc = group_msg_is_raft(payload) ? receive_raft(s, from, &payload)
                                        : receive_own(s, from, &payload);
    return rc;
}

static void receive_from_self(struct group_set *s)
{
    struct buf messages = s->to_self;

    ASSERT(buf_len(&s->from_self) == 0);
    if (buf_len(&messages) == 0)
        return;
    s->to_self = s->from_self;
    /* Only a peer that speaks for this worker's sessions can make these invalid. */
    (void)receive(s, (struct group_peer){s->view->self, s->options.worker}, group_bytes(&messages));
    group_buffer_reset(&messages);
    s->from_self = messages;
}

int group_set_receive(struct group_set *s, uint16_t member, uint16_t worker, struct slice message)
{
    if (s->founding == 0 || member >= ring_node_count(s->view))
        return 0;
    int rc = receive(s, (struct group_peer){member, worker}, message);

    ASSERT(buf_len(&s->out) == 0);
    if (buf_len(&s->to_self) > 0)
        s->due_ms = 0;
    return rc;
}

void group_set_link_down(struct group_set *s, uint16_t member, uint16_t worker)
{
    struct group_peer peer = {member, worker};

    if (s->founding == 0 || member >= ring_node_count(s->view))
        return;
    group_path_on_busy(s, member, 0);
    if (s->readers != NULL)
        group_readers_link_down(s, peer);
    GROUP_FOR_KNOWN (g, s) {
        struct group_replica *r = running(s, g.number);

        if (group_peer_equal(s->forwarders[g.number].peer, peer))
            group_forwarder_lose_leader(s, &s->forwarders[g.number]);
        if (group_peer_equal(s->controls[g.number].peer, peer))
            group_forwarder_lose_leader(s, &s->controls[g.number]);
        if (r == NULL)
            continue;
        if (r->lead != NULL) {
            group_lead_refuse(r, &peer);
            shard_participant_link_down(r, peer);
        }
        if (member != s->view->self &&
            group_peer_equal(group_link_owner(s, member, r->group), peer))
            raft_link_down(r->raft, &s->view->members[member].id);
        group_replica_touch(r);
    }
    s->due_ms = 0;
}

static bool has_work(const struct group_forwarder *f)
{
    ASSERT(f->blocked.count > 0 || f->blocked.first_due == NULL);
    return f->floor < f->end || f->requested || f->blocked.count > 0 ||
           f->tracking.mode != GROUP_TRACK_OFF || f->backlog_since_ms != 0 ||
           f->backlog_due_ms != 0;
}

static void turn_forwarders(struct group_set *s)
{
    GROUP_FOR_DUE (g, &s->forwarding, 0, s->now_ms) {
        struct group_forwarder *f = &s->forwarders[g.number], *control = &s->controls[g.number];
        uint64_t due_ms = GROUP_NEVER;

        group_schedule_set(&s->forwarding, g, GROUP_NEVER);
        if (has_work(control))
            due_ms = group_forwarder_turn(s, control);
        if (has_work(f))
            due_ms = group_min(due_ms, group_forwarder_turn(s, f));
        /* A reply's callback may have woken it again. */
        group_schedule_set(&s->forwarding, g,
                           group_min(due_ms, group_schedule_get(&s->forwarding, g)));
    }
}

/* Give the due replicas of these groups a turn. Returns false if the time is used up. */
static bool turn_range(struct group_set *s, uint32_t from, uint32_t end, uint64_t *until_ms)
{
    ASSERT(from <= end && end <= s->turns.leaves);
    GROUP_FOR_DUE (g, &s->turns, from, s->now_ms) {
        if (g.number >= end)
            break;
        uint64_t now_ms = group_clock_ms(s);

        if (now_ms >= *until_ms) {
            s->first_turn = g.number;
            return false;
        }
        *until_ms = group_min(*until_ms, now_ms + GROUP_TURN_MS);
        group_replica_turn(&s->replicas[g.number]);
        group_link_follow_role(&s->replicas[g.number]);
        if (s->replicas[g.number].lead != NULL && s->options.busy_ms != 0)
            shard_utilization_note_turn(&s->replicas[g.number], now_ms);
    }
    return true;
}

/* Busy replicas take turns, so that their slices do not add up to one long delay for the worker's other work. */
static void turn_replicas(struct group_set *s)
{
    uint64_t until_ms = GROUP_NEVER;

    ASSERT(s->first_turn < s->turns.leaves);
    if (turn_range(s, s->first_turn, s->turns.leaves, &until_ms) && s->first_turn > 0)
        turn_range(s, 0, s->first_turn, &until_ms);
}

/* Forwarders go before the replicas and again after them, so that a request or a reply that stays in this
 * worker needs no second turn. */
uint64_t group_set_turn(struct group_set *s)
{
    if (s->now_ms < s->due_ms)
        return s->due_ms;
    uint64_t due_ms = GROUP_NEVER;

    ASSERT(buf_len(&s->out) == 0);
    if (s->view != NULL) {
        if (s->shards != NULL)
            shard_turn(s);
        if (s->readers != NULL)
            group_readers_turn(s);
        turn_forwarders(s);
        receive_from_self(s);
        turn_replicas(s);
        receive_from_self(s);
        due_ms = group_min(group_link_ping(s), group_schedule_earliest(&s->turns));
    }
    /* A reply callback of the last pass may submit to a forwarder that has had its turn. */
    s->due_ms = GROUP_NEVER;
    if (s->shards != NULL)
        due_ms = group_min(due_ms, shard_turn(s));
    if (s->readers != NULL)
        due_ms = group_min(due_ms, group_readers_turn(s));
    turn_forwarders(s);
    due_ms = group_min(due_ms, group_schedule_earliest(&s->forwarding));
    s->due_ms = buf_len(&s->to_self) > 0 ? 0 : group_min(s->due_ms, due_ms);
    return s->due_ms;
}

void group_set_stopping(struct group_set *s, bool stopping)
{
    s->stopping = stopping;
    GROUP_FOR_KNOWN (g, s) {
        group_forwarder_wake(s, &s->forwarders[g.number]);
        group_set_wake(s, g);
    }
}

bool group_set_leads_others(const struct group_set *s)
{
    GROUP_FOR_DUE (g, &s->pinging, 0, 0)
        if (s->replicas[g.number].lead != NULL &&
            raft_config_voters(raft_members(s->replicas[g.number].raft)) > 1)
            return true;
    return false;
}

/* Decodes the messages of other workers, and passes each to its layer. */
#include "core/linearizable/dispatch/group_dispatch_impl.h"

#define HEARTBEATS_PER_TURN 20

/* A worker may follow hundreds of idle shards, so most of their heartbeats only restart the election timer, and cost no turn. */
static int deliver_raft(struct group_replica *r, uint16_t member, const struct raft_msg *m)
{
    struct group_set *s = r->set;
    const struct node_id *from = &s->view->members[member].id;

    ASSERT(r->life == LIFE_RUNNING);
    if (group_shard(r->group) == 0 || !raft_is_idle_heartbeat(r->raft, m) ||
        ++r->heartbeats > HEARTBEATS_PER_TURN) {
        r->heartbeats = 0;
        group_replica_touch(r);
        return raft_receive(r->raft, from, m);
    }
    if (s->now_ms >= group_read_bound_check(r)->due_ms)
        group_read_watch_bound(r);
    uint64_t due_ms = group_schedule_get(&s->turns, r->group);

    if (due_ms == raft_election_due_ms(r->raft))
        due_ms = r->reads != NULL ? group_read_due_ms(r) : GROUP_NEVER;
    int rc = raft_receive(r->raft, from, m);

    due_ms = group_min(due_ms, raft_election_due_ms(r->raft));
    group_replica_set_due(r, due_ms);
    s->due_ms = group_min(s->due_ms, due_ms);
    return rc;
}

static int receive_raft(struct group_set *s, struct group_peer from, struct slice *rest)
{
    struct raft_msg m;

    if (group_msg_decode_raft(rest, &m) != 0)
        return -ERR_FORMAT;
    const struct raft_header header = raft_msg_header(&m);

    if (header.group >= GROUP_NUMBERS)
        return -ERR_FORMAT;
    struct group_replica *r = group_set_running(s, header.group);

    if (r == NULL ||
        (!group_failover_admits(s, r->group, header.era) && !GROUP_BUG(DC_FAILOVER_ANY_MESSAGE)))
        return 0;
    return deliver_raft(r, from.member, &m) == -ERR_FORMAT ? -ERR_FORMAT : 0;
}

static bool may_name_unknown_group(enum group_msg_kind kind)
{
    return kind == GROUP_MSG_PING || kind == GROUP_MSG_TIMED_PING || kind == GROUP_MSG_TIMED_PONG ||
           kind == GROUP_MSG_ERA_QUERY;
}

static int receive_own(struct group_set *s, struct group_peer from, struct slice *rest,
                       const struct buf *attached)
{
    struct group_msg m;

    if (group_msg_decode(rest, &m) != 0 || m.u.FIND.group >= GROUP_NUMBERS)
        return -ERR_FORMAT;
    if (m.u.FIND.founding != s->founding ||
        (!may_name_unknown_group(m.kind) && !group_is_known(s, group_id(m.u.FIND.group))))
        return 0;
    struct group_replica *r = &s->replicas[m.u.FIND.group];

    if (attached != NULL)
        *group_replies_of(&m) = group_bytes(attached);
    switch (m.kind) {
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
        shard_on_wake(s, &m.u.WAKE);
        return 0;
    case GROUP_MSG_BOOTSTRAP:
        shard_bootstrap_on_request(r, from, &m.u.BOOTSTRAP);
        return 0;
    case GROUP_MSG_BOOTSTRAPPED:
        shard_bootstrap_on_reply(s, from, &m.u.BOOTSTRAPPED);
        return 0;
    default:
        return group_receive_message(s, from, &m);
    }
}

static int receive(struct group_set *s, struct group_peer from, struct slice payload)
{
    int rc = 0;

    ASSERT(from.member < ring_node_count(s->view));
    while (rc == 0 && payload.len > 0)
        rc = group_msg_is_raft(payload) ? receive_raft(s, from, &payload)
                                        : receive_own(s, from, &payload, NULL);
    return rc;
}

/* Handle the local messages up to the last one with an attachment, and consume them. */
static void receive_attached(struct group_set *s, struct group_peer self, struct buf *messages)
{
    struct buf attachments = s->attachments;
    struct group_attachment *all = (void *)buf_head(&attachments);
    struct slice rest = group_bytes(messages);

    s->attachments = (struct buf){0};
    for (size_t i = 0; i < buf_len(&attachments) / sizeof *all; i++) {
        size_t before = all[i].offset - (buf_len(messages) - rest.len);

        ASSERT(before < rest.len);
        (void)receive(s, self, slice_of(rest.data, before));
        slice_skip(&rest, before);
        (void)receive_own(s, self, &rest, &all[i].replies);
        buf_free(&all[i].replies);
    }
    buf_consume(messages, buf_len(messages) - rest.len);
    buf_free(&attachments);
}

void group_dispatch_receive_local(struct group_set *s)
{
    struct buf messages = s->to_self;

    ASSERT(buf_len(&s->from_self) == 0);
    if (buf_len(&messages) == 0)
        return;
    const struct group_peer self = {s->view->self, s->options.worker};

    s->to_self = s->from_self;
    if (buf_len(&s->attachments) > 0)
        receive_attached(s, self, &messages);
    /* Only a peer that speaks for this worker's sessions can make these invalid. */
    (void)receive(s, self, group_bytes(&messages));
    /* A piece of an upload exceeds GROUP_BUFFER_KEEP, and a worker has only two of these buffers. */
    buf_clear(&messages);
    buf_pool_shrink(&messages, 2 * GROUP_BUFFER_KEEP);
    s->from_self = messages;
}

int group_dispatch_receive(struct group_set *s, uint16_t member, uint16_t worker,
                           struct slice message)
{
    if (s->founding == 0 || member >= ring_node_count(s->view))
        return 0;
    int rc = receive(s, (struct group_peer){member, worker}, message);

    ASSERT(buf_len(&s->out) == 0);
    if (buf_len(&s->to_self) > 0)
        s->due_ms = 0;
    return rc;
}

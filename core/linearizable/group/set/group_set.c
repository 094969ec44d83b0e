/* A group set's life, and how it follows the ring view and the links. */
#include "core/linearizable/group/set/group_set_impl.h"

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

static bool raise_map(struct group_set *s, uint32_t database, struct ring_shards shards)
{
    uint8_t old_bits = s->open_bits[database];

    /* A forced recovery can raise the bits before the repair finds this choice. */
    s->ordered[database] |= shards.bits == old_bits && shards.ordered;
    if (shards.bits <= s->open_bits[database])
        return false;
    add_shards(s, database, shards.bits);
    s->open_bits[database] = shards.bits;
    s->ordered[database] = shards.ordered;
    s->hooks.router.map_changed(s, database, old_bits);
    return true;
}

static void learn_shards(struct group_set *s, uint32_t database, struct ring_shards shards)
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
                   const struct group_set_host *host, const struct group_hooks *hooks,
                   uint64_t now_ms)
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
    s->hooks = *hooks;
    s->up = (struct group_upcalls){.heartbeat = group_replica_offer_reload,
                                   .long_work = group_progress_announce,
                                   .damaged = group_replica_damaged,
                                   .learn_shards = learn_shards};
    s->now_ms = now_ms;
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++)
        add_group(s, group_of(database));
    *out = s;
    return 0;
}

void group_set_close(struct group_set *s)
{
    GROUP_FOR_KNOWN (g, s) {
        group_forwarder_free(&s->controls[g.number]);
        group_forwarder_free(&s->forwarders[g.number]);
        group_replica_free(&s->replicas[g.number], false);
    }
    buf_free(&s->out);
    buf_free(&s->labels);
    buf_free(&s->to_self);
    for (; buf_len(&s->attachments) > 0;
         buf_consume(&s->attachments, sizeof(struct group_attachment)))
        buf_free(&((struct group_attachment *)(void *)buf_head(&s->attachments))->replies);
    buf_free(&s->attachments);
    buf_free(&s->from_self);
    free(s);
}

void group_set_clock(struct group_set *s, uint64_t now_ms, uint64_t wall_ms)
{
    s->now_ms = group_max(s->now_ms, now_ms);
    s->wall_ms = wall_ms;
}

void group_set_throttle_floor(struct group_set *s, uint32_t percent)
{
    s->options.throttle_floor = percent;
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
    uint8_t old_bits = s->open_bits[database];

    if (shards.bits > s->open_bits[database] || GROUP_BUG(DC_FAILOVER_KEEPS_MAP))
        return;
    s->open_bits[database] = shards.bits;
    s->ordered[database] = shards.ordered;
    if (s->hooks.router.map_changed != NULL)
        s->hooks.router.map_changed(s, database, old_bits);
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

uint16_t group_set_ended_eras(const struct group_set *s, uint32_t database)
{
    ASSERT(database < LIMIT_DATABASES);
    return s->ended_eras[database];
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

struct group_replica *group_set_running(struct group_set *s, uint32_t number)
{
    struct group_replica *r = &s->replicas[number];

    ASSERT(number < GROUP_NUMBERS);
    if (!group_is_known(s, group_id(number)) || r->life != LIFE_RUNNING ||
        r->founding != s->founding)
        return NULL;
    raft_set_clock(r->raft, s->now_ms, group_time_ms(r));
    return r;
}

void group_set_link_down(struct group_set *s, struct group_peer peer)
{
    uint16_t member = peer.member;

    group_path_on_busy(s, member, 0);
    GROUP_FOR_KNOWN (g, s) {
        struct group_replica *r = group_set_running(s, g.number);

        if (group_peer_equal(s->forwarders[g.number].peer, peer))
            group_forwarder_lose_leader(s, &s->forwarders[g.number]);
        if (group_peer_equal(s->controls[g.number].peer, peer))
            group_forwarder_lose_leader(s, &s->controls[g.number]);
        if (r == NULL)
            continue;
        if (r->lead != NULL)
            group_lead_refuse(r, &peer);
        if (member != s->view->self &&
            group_peer_equal(group_link_owner(s, member, r->group), peer))
            raft_link_down(r->raft, &s->view->members[member].id);
        group_replica_touch(r);
    }
    s->due_ms = 0;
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

static bool owes_replies(const struct group_replica *r)
{
    GROUP_FOR_SESSIONS (r->lead, session)
        if (session->first_unsent != nullptr)
            return true;
    return r->lead->first_held != nullptr || group_batch_is_open(r);
}

bool group_set_finish(struct group_set *s)
{
    bool finished = true;

    GROUP_FOR_DUE (g, &s->pinging, 0, 0) {
        struct group_replica *r = &s->replicas[g.number];

        if (r->lead == nullptr)
            continue;
        r->lead->retry_ms = GROUP_NEVER;
        finished &= !owes_replies(r);
    }
    return finished;
}

int group_set_submit(struct group_set *s, struct group_id id, struct group_pipeline *pipeline,
                     uint64_t token, uint32_t flags, struct slice request)
{
    ASSERT(group_is_known(s, id) && (flags & ~(GROUP_WRITE | GROUP_FREES | GROUP_SCRIPT |
                                               GROUP_BLOCKS | GROUP_WATCHES)) == 0);
    ASSERT(request.len > 0 && request.len <= LIMIT_GROUP_LARGE);
    if (request.len > LIMIT_GROUP_REQUEST)
        group_set_expect_pause(s);
    if (flags & GROUP_BLOCKS)
        return group_blocked_client_start(s, &s->forwarders[id.number], pipeline, token, flags,
                                          request);
    return group_forwarder_submit(s, &s->forwarders[id.number], pipeline, token, flags, request,
                                  slice_of(NULL, 0));
}

void group_set_backlog(struct group_set *s, uint32_t database, uint64_t since_ms)
{
    struct group_forwarder *f = &s->forwarders[group_of(database).number];

    f->backlog_since_ms = since_ms;
    group_forwarder_wake(s, f);
}

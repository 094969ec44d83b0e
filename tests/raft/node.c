/* A simulated node's event loop, in the order that core/linearizable/raft/raft.h prescribes. */
#define RANDOM_STREAM RANDOM_NODES
#include "tests/raft/sim.h"

#include <stdlib.h>

#define BATCH_MAX       2048
#define WALL_START_MS   1000000
#define LINK_TIMEOUT_MS (4 * PING_MS)

static uint8_t scratch[BATCH_MAX + RAFT_CONFIG_BYTES + RAFT_ENTRY_OVERHEAD];

bool node_is_wanted(const struct node *n)
{
    for (uint32_t i = 0; i < n->wanted_count; i++)
        if (node_id_equal(&n->wanted[i], &n->id))
            return true;
    return n == world.standby;
}

static const char *raft_msg_name(int kind)
{
    switch (kind) {
#define MESSAGE(name, number, text)                                                                \
    case number:                                                                                   \
        return #name;
#include "core/linearizable/raft/raft_msg.def"
    }
    return "?";
}

void node_set_clock(struct node *n)
{
    raft_set_clock(n->raft, world.now_ms, world.now_ms + (uint64_t)(WALL_START_MS + n->skew_ms));
}

static uint32_t round_trip_ms(void *context, const struct node_id *node)
{
    const struct node *n = context;

    return n->measured[node_of(node)->number] ? (uint32_t)world.round_trip_ms : 0;
}

static void open_replica(struct node *n)
{
    const struct profile *p = &world.profile;
    const struct image *image = &n->disk.cached;

    ASSERT(n->raft == NULL && p->batch_bytes <= BATCH_MAX);
    if (!image->exists && !node_is_wanted(n))
        return;
    if (!image->exists)
        disk_format(&n->disk, &(struct raft_stored){.vote.voter = rand_next(world_rand()) | 1});
    struct raft_options options = {
        .node = n->id,
        .group = 7,
        .database = 1,
        .founding = 42,
        .seed = rand_next(world_rand()),
        .election_ms = ELECTION_MS,
        .retry_ms = RETRY_MS,
        .batch_bytes = p->batch_bytes,
        .window_bytes = p->window_bytes,
        .backlog_bytes = p->backlog_bytes,
        .entry_bytes = RAFT_CONFIG_BYTES,
        .scratch = scratch,
        .round_trip_ms = round_trip_ms,
    };
    struct raft_stored stored = {.vote = image->vote,
                                 .base = image->base,
                                 .applied = image->state.applied.index,
                                 .complete = image->state.complete,
                                 .damaged = image->state.damaged};
    struct raft_host host = host_of(n);

    n->raft = malloc(raft_size());
    ASSERT(n->raft != NULL);
    ASSERT(raft_open(n->raft, &options, &host, &stored, world.now_ms) == 0);
    for (uint64_t i = image->base.point.index + 1; i <= image->last; i++) {
        struct raft_entry entry = host_entry(n, i);

        ASSERT(raft_replay(n->raft, &entry) == 0);
    }
    ASSERT(raft_replay_end(n->raft) == 0);
    ASSERT(raft_want(n->raft, n->wanted, n->wanted_count) == 0);
    raft_set_unfit(n->raft, n->unfit);
    n->state = image->state;
    trace("node %d opens voter %lx: log %lu to %lu", n->number, image->vote.voter,
          image->base.point.index, image->last);
    event_add(EVENT_PING_TIMER, n->number, below(PING_MS));
    event_add(EVENT_WAKE, n->number, 0);
    n->wake_ms = world.now_ms;
}

static void close_replica(struct node *n)
{
    free(n->raft);
    n->raft = NULL;
    n->life++;
    n->syncs = n->held_count = n->requests = 0;
    n->speculative_term = n->checked_commit = n->checked_term = n->checked_config = 0;
    memset(n->measured, 0, sizeof n->measured);
    memset(n->snapshots, 0, sizeof n->snapshots);
    host_keep_staged(n, n->stage.count - (n->stage.count > 0 && chance(50)));
}

void node_start(struct node *n)
{
    if (n->up)
        return;
    n->up = true;
    open_replica(n);
}

void node_stop(struct node *n)
{
    n->up = false;
    n->frozen_until_ms = 0;
    close_replica(n);
}

void node_take_wanted(struct node *n)
{
    memcpy(n->wanted, world.wanted, sizeof n->wanted);
    n->wanted_count = world.wanted_count;
    if (n->raft != NULL)
        ASSERT(raft_want(n->raft, n->wanted, n->wanted_count) == 0);
    else if (n->up)
        open_replica(n);
    if (n->raft != NULL && world.standby != NULL)
        ASSERT(raft_want_learners(n->raft, &world.standby->id, 1) == 0);
}

static void discard_unneeded_log(struct node *n)
{
    const struct image *image = &n->disk.cached;
    uint64_t index = raft_log_retention(n->raft).any;

    if (index > n->state.applied.index)
        index = n->state.applied.index;
    raft_compact(n->raft,
                 &(struct raft_point){index, image_term(image, index), image->log[index].time_ms});
}

/* A flush takes two writes, so a crash can leave a state that mixes two moments. */
static void flush_state(struct node *n)
{
    struct write w = {WRITE_STATE, .state = n->disk.cached.state};

    if (n->state.applied.index > n->state.complete)
        n->state.complete = n->state.applied.index;
    w.state.complete = n->state.complete;
    memcpy(w.state.rows, n->state.rows, sizeof w.state.rows / 2);
    disk_write(&n->disk, &w);
    w.state = n->state;
    disk_write(&n->disk, &w);
    /* A far or slow member could never finish a snapshot if the log went on being discarded. */
    if (world.retains_log)
        discard_unneeded_log(n);
    else if (raft_log_needed(n->raft) >= n->state.applied.index || (world.chaos && chance(30)))
        raft_compact(n->raft, &n->state.applied);
}

static void apply_committed(struct node *n)
{
    uint64_t commit = raft_committed(n->raft);
    struct state *s = &n->state;

    if (s->damaged || s->applied.index == commit)
        return;
    while (s->applied.index < commit) {
        const struct record *record = &n->disk.cached.log[s->applied.index + 1];

        if (record->kind == RAFT_ENTRY_DATA)
            s->rows[record->row] = record->value;
        s->applied = (struct raft_point){s->applied.index + 1, record->term, record->time_ms};
    }
    raft_applied(n->raft, commit);
    if (commit >= n->disk.cached.state.applied.index + world.profile.flush_entries)
        flush_state(n);
}

static void start_sync(struct node *n)
{
    if (n->syncs >= (n->disk.slow_ms > 0 ? 1 : 3) || !raft_sync_needed(n->raft))
        return;
    struct event *e =
        event_add(EVENT_SYNCED, n->number,
                  n->disk.slow_ms + 1 + below(world.chaos ? world.profile.sync_ms : 2));

    e->mark = raft_sync_begin(n->raft);
    e->position = n->disk.done + n->disk.queued;
    n->syncs++;
}

static void wake_at(struct node *n, uint64_t due_ms)
{
    if (n->wake_ms > world.now_ms && n->wake_ms <= due_ms)
        return;
    n->wake_ms = due_ms;
    event_add(EVENT_WAKE, n->number, due_ms - world.now_ms);
}

static void drop_unneeded_stage(struct node *n)
{
    struct raft_status status;

    raft_status(n->raft, &status);
    if (!status.receiving && n->stage.count > 0)
        host_keep_staged(n, 0);
}

void node_step(struct node *n)
{
    node_set_clock(n);
    check_node(n);
    apply_committed(n);
    drop_unneeded_stage(n);
    if (world.slow) {
        raft_copy_set_sizes(n->raft, world.estimated_bytes, UINT64_MAX);
        raft_copy_set_floor(n->raft, world.throttle_floor);
    }
    client_execute(n);
    uint64_t due_ms = raft_flush(n->raft);

    check_node(n);
    start_sync(n);
    client_reply(n);
    if (raft_ended(n->raft) == RAFT_RUNNING) {
        wake_at(n, due_ms);
        return;
    }
    trace("node %d deletes its replica: end %d", n->number, raft_ended(n->raft));
    if (raft_ended(n->raft) == RAFT_RELEASED)
        check_release(n);
    close_replica(n);
    disk_format(&n->disk, NULL);
    open_replica(n);
}

/* Only pings that carry a heartbeat matter to Raft, so only leaders ping. */
static void ping_all(struct node *n)
{
    struct raft_msg heartbeat;

    event_add(EVENT_PING_TIMER, n->number, PING_MS);
    FOR_NODES (peer) {
        if (peer == n || !raft_heartbeat(n->raft, &peer->id, &heartbeat)) {
            n->pong_ms[peer->number] = world.now_ms;
            continue;
        }
        net_send(EVENT_PING, n->number, peer->number, &heartbeat);
        if (world.now_ms - n->pong_ms[peer->number] > LINK_TIMEOUT_MS + world.round_trip_ms)
            raft_link_down(n->raft, &peer->id);
    }
}

static void receive(struct node *n, const struct event *e)
{
    n->measured[e->from] = true;
    int err = raft_receive(n->raft, &world.nodes[e->from].id, &e->msg);

    if (world.tracing && e->kind == EVENT_MESSAGE)
        trace("node %d receives %s of term %lu from node %d: %s", n->number,
              raft_msg_name(e->msg.kind), raft_msg_header(&e->msg).term, e->from, err_name(err));
    if (err != 0 && err != -ERR_STALE)
        fail("protocol: node %d refuses %s from node %d: %s", n->number, raft_msg_name(e->msg.kind),
             e->from, err_text(err));
}

static void report(struct node *n, const struct event *e)
{
    switch (e->kind) {
    case EVENT_MESSAGE:
    case EVENT_PING:
        receive(n, e);
        break;
    case EVENT_PONG:
        n->pong_ms[e->from] = world.now_ms;
        n->measured[e->from] = true;
        raft_link_up(n->raft, &world.nodes[e->from].id);
        break;
    case EVENT_LINK_DOWN:
        raft_link_down(n->raft, &world.nodes[e->from].id);
        break;
    case EVENT_SYNCED:
        n->syncs--;
        disk_sync(&n->disk, e->position);
        raft_synced(n->raft, e->mark);
        break;
    case EVENT_PING_TIMER:
        ping_all(n);
        break;
    default:
        ASSERT(e->kind == EVENT_WAKE);
    }
}

bool node_handle(struct node *n, struct event *e)
{
    bool local = e->kind == EVENT_SYNCED || e->kind == EVENT_WAKE || e->kind == EVENT_PING_TIMER;
    uint64_t until_ms = n->frozen_until_ms;

    if (!n->up || (local && e->life != n->life))
        return true;
    if (e->kind == EVENT_SYNCED && n->disk.stalled_until_ms > until_ms)
        until_ms = n->disk.stalled_until_ms;
    if (until_ms > world.now_ms) {
        timeline_add(e, until_ms);
        return false;
    }
    if (e->kind == EVENT_PING)
        net_send(EVENT_PONG, n->number, e->from, NULL);
    if (n->raft == NULL || (e->kind == EVENT_WAKE && n->wake_ms > world.now_ms))
        return true;
    node_set_clock(n);
    report(n, e);
    if (e->kind != EVENT_WAKE && chance(20)) {
        /* Further events join this iteration of the loop. */
        check_node(n);
        wake_at(n, world.now_ms + 1);
    } else {
        node_step(n);
    }
    return true;
}

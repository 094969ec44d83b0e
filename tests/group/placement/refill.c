/* The refill of a remote voter is interrupted, and resumes while the leader cannot commit the end of a batch without that voter.
 * The voter must have usable rows at every moment, and the group must go on. */
#include "tests/group/placement/datacenters.h"
#include "tests/group/scenes.h"

static constexpr uint64_t LIMIT_MS = 20000;
static constexpr int ATTEMPTS = 200;

static struct {
    uint32_t group;
    struct node *leader, *voter;
    uint64_t blocked_commit;
} scene;

static struct group_status status_of(struct node *n)
{
    struct group_status s;

    worker_status(n, scene.group, &s);
    return s;
}

static void set_cut(const struct node *n, bool is_cut)
{
    FOR_NODES (other)
        world.cut[n->number][other->number] = world.cut[other->number][n->number] =
            is_cut && other != n;
}

/* Without the spare voters, the leader's majority needs the remote one. */
static void set_spares_cut(bool is_cut)
{
    const struct wish *wish = &wishes[scene.group];

    for (uint32_t i = 1, left = (wish->count - 1) / 2; left > 0; i++) {
        if (wish->nodes[i] == scene.voter)
            continue;
        set_cut(wish->nodes[i], is_cut);
        left--;
    }
    set_cut(scene.voter, true);
}

/* Leave the leader with a commit index within a batch. */
static bool block_within_batch(void)
{
    for (int attempt = 0; attempt < ATTEMPTS; attempt++) {
        set_spares_cut(false);
        world_run(100 + 2 * world.distance_ms + below(50));
        set_spares_cut(true);
        world_run(20 + world.distance_ms);
        struct group_status s = status_of(scene.leader);

        if (s.serving && s.applied < s.commit) {
            scene.blocked_commit = s.commit;
            return true;
        }
    }
    return false;
}

static bool has_staged_rows(void)
{
    struct worker *w = worker_owning(scene.leader, scene.group);
    struct raft_copy_status copy;

    return group_set_copy_status(w->set, group_id(scene.group), &scene.voter->id, &copy) &&
           copy.done_bytes > 0;
}

static bool has_applied_batch(void)
{
    struct group_status s = status_of(scene.voter);

    if (!s.recoverable)
        world_fail("usable rows: a refill leaves node %d without any", scene.voter->number);
    return s.applied >= scene.blocked_commit;
}

/* world_run_until() would skip a short moment. */
static bool watch_until(bool (*reached)(void))
{
    for (uint64_t end_ms = world.now_ms + LIMIT_MS; world.now_ms < end_ms; world_run(1))
        if (reached())
            return true;
    return false;
}

void refill_play_awaited_voter(void)
{
    scene.group = world_any_group();
    datacenters_place(scene.group, RING_SURVIVE_DATACENTER);
    progress_heal();
    const struct wish *wish = &wishes[scene.group];

    scene.leader = wish->nodes[0];
    scene.voter = wish->nodes[wish->count - 1];
    if (scene.voter->side == scene.leader->side || wish->count < 3)
        return; /* two data centres cannot stretch a group */
    set_cut(scene.voter, true);
    world_run(3000 + 20 * world.distance_ms);
    if (block_within_batch()) {
        LOG("scene: node %d needs a snapshot, and entry %lu is within a batch", scene.voter->number,
            scene.blocked_commit);
        world.clients_run = false;
        world.cut[scene.leader->number][scene.voter->number] = false;
        world.cut[scene.voter->number][scene.leader->number] = false;
        if (watch_until(has_staged_rows))
            worker_report_down(worker_owning(scene.voter, scene.group),
                               worker_owning(scene.leader, scene.group));
        if (!watch_until(has_applied_batch))
            world_fail("progress: the refill of a voter waits for a commit that needs it");
    }
    progress_heal();
    progress_pause_clients();
    history_check(scene.group);
    progress_check_replicas();
}

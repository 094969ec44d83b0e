/* Scenes in which the network holds messages back between one client's worker and the leader. The cluster is healthy, and the
 * other clients are paused. The checkers are those of the replies and of the history. */
#include "tests/group/scenes.h"

#include "core/linearizable/group/set/group_set_impl.h"
#include "tests/group/world.h"

enum { CLIENT, RIVAL };

#define STEP_MS 20 /* outlasts a request */

static struct {
    uint32_t group;
    struct worker *leader, *worker; /* on different nodes */
} scene;

static void finish_requests(void)
{
    progress_await(clients_idle, "a request gets no reply");
}

static void begin(void)
{
    uint32_t group = scene.group = world_any_group();

    scene.leader = worker_owning(wishes[group].nodes[0], group);
    scene.worker = wishes[group].nodes[1]->workers;
    clients_connect(CLIENT, scene.worker, group);
    clients_connect(RIVAL, scene.leader, group);
    clients_send(CLIENT, COMMAND_GET, false);
    clients_send(RIVAL, COMMAND_GET, false);
    finish_requests();
}

/* The network keeps what it loses only during the chaos, which has no other fault here. */
static void hold_messages(const struct worker *from, const struct worker *to)
{
    world.cut[from->node->number][to->node->number] = world.chaos = true;
    world.profile.revivals = 100;
}

/* The held messages wait for worker_revive_lost(). */
static void mend_link(void)
{
    memset(world.cut, 0, sizeof world.cut);
    world.chaos = false;
    world.profile.revivals = 0;
}

static void start_attempt(void)
{
    worker_enter(scene.worker);
    scene.worker->set->forwarders[scene.group].restart = true;
    worker_leave(scene.worker);
}

static void end(void)
{
    finish_requests();
    world_run(ELECTION_MS);
    history_check(scene.group);
}

/* Two reads are sent again after another client's write. The first gets its new answer, and the second its old one. */
void late_messages_answer(void)
{
    begin();
    scene.leader->loses_answer = true;
    clients_send(CLIENT, COMMAND_GET, false);
    world_run(STEP_MS);
    hold_messages(scene.leader, scene.worker);
    clients_send(CLIENT, COMMAND_GET, false);
    world_run(STEP_MS);
    mend_link();
    clients_send(RIVAL, COMMAND_APPEND, false);
    world_run(STEP_MS);
    scene.leader->loses_answer = true;
    scene.leader->spared_answers = 1;
    start_attempt();
    for (int ms = 0; ms < LONG_TIMEOUT_MS && clients_pending(CLIENT) == 2; ms++)
        world_run(1);
    worker_revive_lost(scene.worker->node, true);
    end();
}

/* A write times out, and another leader serves the next read. The write arrives when the first leader leads again. */
void late_messages_request(void)
{
    begin();
    worker_set_timeouts(ELECTION_MS);
    hold_messages(scene.worker, scene.leader);
    start_attempt(); /* a new leader refuses an attempt that has had answers */
    clients_send(CLIENT, COMMAND_APPEND, false);
    world_run(STEP_MS);
    world.profile.revivals = 0; /* the later messages would tell of the timeout */
    finish_requests();
    mend_link();
    worker_set_timeouts(LONG_TIMEOUT_MS);
    faults_kill_node(scene.leader->node, true);
    clients_send(CLIENT, COMMAND_GET, false);
    finish_requests();
    faults_start_node(scene.leader->node);
    progress_await(progress_converged, "the preferred leader does not return");
    worker_revive_lost(scene.leader->node, true);
    end();
}

/* Scripts without effects lose their answers. The next write must log all their replies for the next attempt. */
void late_messages_unlogged_replies(void)
{
    begin();
    clients_send(CLIENT, COMMAND_DEL, false);
    finish_requests();
    hold_messages(scene.leader, scene.worker);
    for (int i = 0; i < 3; i++) {
        clients_send(CLIENT, COMMAND_DEL, true);
        world_run(STEP_MS);
    }
    clients_send(CLIENT, COMMAND_APPEND, false);
    world_run(STEP_MS);
    mend_link();
    worker_revive_lost(scene.worker->node, false);
    faults_kill_node(scene.leader->node, true);
    end();
}

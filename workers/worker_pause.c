/* CLIENT PAUSE for the whole cluster. Runs in a worker; nothing blocks.
 *
 * The client's worker polls every worker of every data centre, in rounds:
 *
 *   REPORT   changes nothing, so a node that does not answer leaves no other one paused.
 *   BEGIN    pauses, and is repeated until no worker in one round has a write in flight. Each round renews the pause, so it
 *            lasts from the OK for as long as the client has asked, less one round.
 *   END      is the only round of CLIENT UNPAUSE.
 *
 * A node that has exited need not answer, because worker 0 of a starting node polls with REPORT while its node's writes
 * wait. It polls the client's worker too, which therefore knows by then that the node runs. A worker that restarts alone
 * finds the pause on the board. */
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/rand.h"
#include "workers/worker.h"

#include <stdio.h>
#include <stdlib.h>

#define TICK_US      10000u
#define RESEND_US    200000u
#define SLOW_TICK_US 100000u  /* of an inquiry that nobody answers */
#define PATIENCE_US  3000000u /* with a node that is unreachable, and may turn out to have exited */
#define RENEWAL_MS   100u     /* a short pause must outlast the gap between two rounds */
#define LONGEST_MS   (UINT64_C(1) << 48)

/* The numbers are part of the message PAUSE. */
enum pause_action { PAUSE_REPORT, PAUSE_BEGIN, PAUSE_END };

struct round {
    struct msg_PAUSE request; /* its number is 0 while there is no round */
    uint64_t began_us, resend_us;
    struct node_id
        node[LIMIT_MEMBERS]; /* for which these two count: a view can renumber the members */
    struct worker_set sent[LIMIT_MEMBERS], answered[LIMIT_MEMBERS];
    char writer[LIMIT_NAME]; /* a node with writes in flight, or empty */
    bool has_remote_answer;  /* from another node */
};

/* The members whose answers a round lacks. Each is an example, or RING_NO_OWNER. */
struct missing {
    uint16_t reachable, unreachable, running; /* running: it does not refuse connections */
};

struct worker_pause {
    struct worker *w;
    uint64_t last_request;

    struct round command; /* of a client */
    struct engine_pause wanted;
    uint64_t token, command_us;
    struct loop_timer command_timer;

    struct round inquiry; /* of worker 0 in a starting node */
    uint64_t hold_until_us;
    struct loop_timer inquiry_timer;
};

/* ---- this worker's share ---- */

static uint64_t remaining_ms(const struct worker *w, uint64_t word)
{
    return word / 2 > w->engine.now_us ? (word / 2 - w->engine.now_us + 999) / 1000 : 0;
}

static void record_pause(struct worker *w, uint64_t ms, bool all)
{
    uint64_t until_us = w->engine.now_us + (ms < LONGEST_MS ? ms : LONGEST_MS) * 1000;
    uint64_t old = atomic_load(&w->board->pause), merged;

    do {
        bool old_all = old % 2 == 1 && remaining_ms(w, old) > 0;

        merged = 2 * (old / 2 > until_us ? old / 2 : until_us) + (all || old_all);
    } while (!atomic_compare_exchange_weak(&w->board->pause, &old, merged));
}

static void follow_board(struct worker *w)
{
    uint64_t word = atomic_load(&w->board->pause), ms = remaining_ms(w, word);

    if (ms > 0)
        clients_pause_with_cluster(w->clients, ms, word % 2 == 0);
}

static struct msg_PAUSED serve(struct worker *w, const struct msg_PAUSE *m)
{
    if (m->action == PAUSE_BEGIN) {
        record_pause(w, m->duration_ms, m->all);
        clients_pause_with_cluster(w->clients, m->duration_ms, !m->all);
    } else if (m->action == PAUSE_END) {
        /* An answer that is still on its way would bring the pause back. */
        if (w->pause->inquiry.request.request != 0)
            atomic_store(&w->board->pause_inquiry, BOARD_INQUIRY_DONE);
        w->pause->inquiry.request.request = 0;
        clients_unpause(w->clients);
    }
    uint64_t word = atomic_load(&w->board->pause);

    return (struct msg_PAUSED){.request = m->request,
                               .remaining_ms = remaining_ms(w, word),
                               .all = word % 2,
                               .writing =
                                   m->action == PAUSE_BEGIN && clients_are_writing(w->clients)};
}

/* ---- rounds ---- */

static void begin_round(struct worker_pause *p, struct round *r, struct msg_PAUSE request)
{
    memset(r, 0, sizeof *r);
    r->request = request;
    r->request.request = ++p->last_request;
    r->began_us = p->w->engine.now_us;
}

static void take_answer(struct worker *w, struct round *r, uint16_t member, uint16_t worker,
                        const struct msg_PAUSED *m)
{
    const struct member *from = &w->view.members[member];

    if (!node_id_equal(&r->node[member], &from->id))
        return;
    worker_set_add(&r->answered[member], worker);
    r->has_remote_answer |= member != w->view.self;
    if (m->writing)
        snprintf(r->writer, sizeof r->writer, "%s", from->name);
}

/* A member that has left serves until it exits. One that was removed by force is refused by the others. */
static bool takes_part(const struct worker *w, uint16_t member)
{
    const struct member *m = &w->view.members[member];

    if (member == w->view.self)
        return true;
    return m->state != MEMBER_LEFT || (m->lingers && !link_set_lost(w->links, member));
}

static void ask_worker(struct worker *w, struct round *r, uint16_t member, uint16_t worker)
{
    if (member == w->view.self && worker == w->index) {
        struct msg_PAUSED own = serve(w, &r->request);

        take_answer(w, r, member, worker, &own);
    } else if (link_set_send(w->links, member, worker,
                             &(struct msg){.kind = MSG_PAUSE, .u.PAUSE = r->request}) == 0) {
        worker_set_add(&r->sent[member], worker);
    }
}

static void ask_member(struct worker *w, struct round *r, uint16_t member, struct missing *missing)
{
    const struct member *m = &w->view.members[member];
    bool own = member == w->view.self;
    uint16_t workers = own ? w->workers : m->workers;

    if (!node_id_equal(&r->node[member], &m->id)) {
        r->node[member] = m->id;
        r->sent[member] = r->answered[member] = (struct worker_set){0};
    }
    for (uint16_t i = 0; i < workers; i++) {
        if (!worker_set_has(&r->answered[member], i) && !worker_set_has(&r->sent[member], i))
            ask_worker(w, r, member, i);
        bool reachable = link_set_reachable(w->links, member, i);

        /* A node that has only announced its exit is still reachable, and still serves. */
        if (worker_set_has(&r->answered[member], i) ||
            (!own && !reachable && link_set_exited(w->links, member)))
            continue;
        *(reachable ? &missing->reachable : &missing->unreachable) = member;
        if (!own && !link_set_ended(w->links, member))
            missing->running = member;
    }
}

static struct missing continue_round(struct worker *w, struct round *r)
{
    struct missing missing = {RING_NO_OWNER, RING_NO_OWNER, RING_NO_OWNER};

    if (w->engine.now_us >= r->resend_us) {
        memset(r->sent, 0, sizeof r->sent);
        r->resend_us = w->engine.now_us + RESEND_US;
    }
    for (uint16_t member = 0; member < ring_node_count(&w->view); member++)
        if (takes_part(w, member) && (r != &w->pause->inquiry || member != w->view.self))
            ask_member(w, r, member, &missing);
    return missing;
}

/* ---- a client's command ---- */

/* `error` is empty for OK. */
static void end_command(struct worker_pause *p, const char *error)
{
    p->command.request.request = 0;
    clients_reply(p->w->clients, p->token,
                  &(struct coord_reply){.status = *error != 0 ? -ERR_UNAVAILABLE : 0,
                                        .object = slice_str(error)});
}

static void fail_command(struct worker_pause *p, const char *node, const char *problem)
{
    static const char *const outcomes[] = {
        [PAUSE_REPORT] = "nothing was paused: start or remove that node, or set client_pause = "
                         "node to pause single nodes",
        [PAUSE_BEGIN] = "the pause may not hold, and other nodes stay paused: try again, or send "
                        "CLIENT UNPAUSE",
        [PAUSE_END] = "it may stay paused until the timeout: send CLIENT UNPAUSE again"};
    char text[256];

    snprintf(text, sizeof text, "%s %s %s, so %s",
             p->command.request.action == PAUSE_REPORT ? "CLUSTERDOWN" : "TIMEOUT", node, problem,
             outcomes[p->command.request.action]);
    end_command(p, text);
}

static void begin_pausing(struct worker_pause *p)
{
    uint64_t ms = p->wanted.duration_ms;
    uint64_t least_ms = RENEWAL_MS + 2 * (p->w->engine.now_us - p->command.began_us) / 1000;

    if (p->command.request.action == PAUSE_BEGIN && ms < least_ms)
        ms = least_ms;
    begin_round(p, &p->command,
                (struct msg_PAUSE){.action = PAUSE_BEGIN, .duration_ms = ms, .all = p->wanted.all});
    continue_round(p->w, &p->command);
}

static void on_command_tick(void *arg)
{
    struct worker_pause *p = arg;
    struct worker *w = p->w;
    struct round *r = &p->command;
    struct missing missing = continue_round(w, r);
    uint64_t waited_us = w->engine.now_us - p->command_us;
    bool late = waited_us > PATIENCE_US + w->conf.cluster.request_timeout_ms * UINT64_C(1000);
    bool complete = missing.reachable == RING_NO_OWNER && missing.unreachable == RING_NO_OWNER;

    ASSERT(r->request.request != 0);
    if (missing.unreachable != RING_NO_OWNER && waited_us > PATIENCE_US)
        fail_command(p, w->view.members[missing.unreachable].name, "cannot be reached");
    else if (missing.reachable != RING_NO_OWNER && late && r->writer[0] == 0)
        fail_command(p, w->view.members[missing.reachable].name, "does not answer");
    else if (r->writer[0] != 0 && late)
        fail_command(p, r->writer, "still has writes in flight");
    else if (complete && (r->request.action == PAUSE_REPORT || r->writer[0] != 0))
        begin_pausing(p);
    else if (complete)
        end_command(p, "");
    if (r->request.request != 0)
        loop_arm(w->loop, &p->command_timer, w->engine.now_us + TICK_US, on_command_tick, p);
}

static int pause_cluster(void *arg, uint64_t token, const struct engine_pause *wanted)
{
    struct worker *w = arg;
    struct worker_pause *p = w->pause;

    if (p->command.request.request != 0)
        return -ERR_BUSY;
    p->wanted = *wanted;
    p->token = token;
    p->command_us = w->engine.now_us;
    begin_round(p, &p->command,
                (struct msg_PAUSE){.action = wanted->ends ? PAUSE_END : PAUSE_REPORT});
    loop_arm(w->loop, &p->command_timer, w->engine.now_us, on_command_tick, p);
    return 0;
}

/* ---- a starting node ---- */

static bool is_alone(const struct worker *w)
{
    for (uint16_t member = 0; member < ring_node_count(&w->view); member++)
        if (member != w->view.self && takes_part(w, member))
            return false;
    return true;
}

/* All nodes that run have the same pause, so the unreachable ones matter only if no other has answered. */
static void continue_inquiry(struct worker_pause *p)
{
    struct worker *w = p->w;
    struct missing missing = continue_round(w, &p->inquiry);
    bool late = w->engine.now_us >= p->hold_until_us;

    if (is_alone(w) ||
        (p->inquiry.has_remote_answer && (missing.reachable == RING_NO_OWNER || late))) {
        p->inquiry.request.request = 0;
        atomic_store(&w->board->pause_inquiry, BOARD_INQUIRY_DONE);
    } else if (late || missing.running == RING_NO_OWNER) {
        atomic_store(&w->board->pause_inquiry, BOARD_INQUIRY_UNANSWERED);
    }
}

static void on_inquiry_tick(void *arg)
{
    struct worker_pause *p = arg;
    struct worker *w = p->w;

    if (p->inquiry.request.request != 0)
        continue_inquiry(p);
    uint64_t state = atomic_load(&w->board->pause_inquiry);
    bool early = w->engine.now_us < p->hold_until_us;

    follow_board(w);
    clients_hold_writes(w->clients, state == BOARD_INQUIRY_OPEN && early);
    if (state != BOARD_INQUIRY_DONE)
        loop_arm(w->loop, &p->inquiry_timer, w->engine.now_us + (early ? TICK_US : SLOW_TICK_US),
                 on_inquiry_tick, p);
}

void worker_pause_start(struct worker *w)
{
    struct worker_pause *p = w->pause;

    if (!w->engine.conf.pauses_cluster)
        atomic_store(&w->board->pause_inquiry, BOARD_INQUIRY_DONE);
    if (w->index == 0 && atomic_load(&w->board->pause_inquiry) != BOARD_INQUIRY_DONE)
        begin_round(p, &p->inquiry, (struct msg_PAUSE){.action = PAUSE_REPORT});
    p->hold_until_us = clock_mono_us() + w->conf.cluster.request_timeout_ms * UINT64_C(1000);
    on_inquiry_tick(p);
}

bool worker_pause_receive(struct worker *w, uint16_t member, uint16_t worker, const struct msg *m)
{
    struct worker_pause *p = w->pause;

    if (m->kind == MSG_PAUSE) {
        /* If it cannot be sent, the request comes again. */
        link_set_send(w->links, member, worker,
                      &(struct msg){.kind = MSG_PAUSED, .u.PAUSED = serve(w, &m->u.PAUSE)});
        return true;
    }
    if (m->kind != MSG_PAUSED)
        return false;
    const struct msg_PAUSED *answer = &m->u.PAUSED;

    if (answer->request != 0 && answer->request == p->command.request.request) {
        take_answer(w, &p->command, member, worker, answer);
    } else if (answer->request != 0 && answer->request == p->inquiry.request.request) {
        take_answer(w, &p->inquiry, member, worker, answer);
        if (answer->remaining_ms > 0)
            record_pause(w, answer->remaining_ms, answer->all);
        follow_board(w);
    }
    return true;
}

int worker_pause_open(struct worker *w)
{
    w->pause = calloc(1, sizeof *w->pause);
    if (w->pause == NULL)
        return -ERR_NOMEM;
    w->pause->w = w;
    w->pause->last_request = rand_id() / 2; /* an answer to its predecessor may still come */
    w->engine.pause_cluster = pause_cluster;
    w->engine.cluster_pause = &w->board->pause;
    return 0;
}

void worker_pause_close(struct worker *w)
{
    loop_disarm(w->loop, &w->pause->command_timer);
    loop_disarm(w->loop, &w->pause->inquiry_timer);
    free(w->pause);
    w->pause = NULL;
}

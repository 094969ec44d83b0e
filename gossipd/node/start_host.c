/* The timer, messages and file of the check for an old disk. See start_host.h. */
#include "gossipd/node/start_host.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "core/ring/datacenter.h"
#include "gossipd/node/gossipd.h"
#include "store/fs/starts_file.h"

#include <stdlib.h>

#define ASK_US        50000u   /* between two steps while a start waits for answers */
#define TICK_US       1000000u /* between two counts, and between two saves of them */
#define DATAGRAMS_MAX 2        /* after so many without an answer, a tick tries TCP */

struct start_host {
    struct start_check check;
    struct start_history saving;
    struct aside saver;
    struct loop_timer timer;
    struct loop_task task;
    uint64_t tick_us;
    uint64_t writes; /* count_writes() at the last tick */
    bool save_failed, logged_doubt, logged_silence;
    char accuser[LIMIT_NAME];
};

/* Had the gossipd before this one confirmed the disk? */
static bool was_confirmed(struct gossipd *g)
{
    struct ring_seg seg = {0};
    struct ring_view *view = malloc(sizeof *view);
    bool confirmed = view != NULL && ring_seg_attach(&seg, g->conf.node.runtime_dir) == 0 &&
                     ring_seg_read(&seg, view) == 0 && view->disk == 0;

    /* Reading a view also follows its clock, which this process has yet to judge. */
    clock_follow(0);
    clock_trust(0);
    ring_seg_close(&seg);
    free(view);
    return confirmed;
}

void start_host_open(struct gossipd *g, bool first_start)
{
    struct start_host *h = g->starts = calloc(1, sizeof *h);

    if (h == NULL || aside_open(&h->saver, g->loop) != 0)
        child_give_up(&g->child, 1, "start: out of file descriptors or memory");
    struct start_history *history = &h->check.history;
    int rc = starts_file_load(g->conf.node.data_dir, history);
    /* A new node has nothing to lose, and after a reset all replicas have new IDs. */
    bool is_new =
        rc == -ERR_NOTFOUND ? g->members.ring.epoch == 0 : start_history_is_reset(history);

    if (rc != 0 && rc != -ERR_NOTFOUND) {
        log_error("cannot read %s/" STARTS_FILE ": %s. This start cannot detect a reverted disk",
                  g->conf.node.data_dir, err_text(rc));
        history->floor = clock_machine_ms();
    }
    start_check_init(&h->check,
                     is_new || g->members.upgrade.allowed < PROTOCOL_STARTS ||
                         (!first_start && was_confirmed(g)),
                     rand_id(), clock_mono_us());
    snprintf(h->accuser, sizeof h->accuser, "another member");
}

/* The row of a member of the view that takes part, or NULL. The view shows only the protocol in force. */
static const struct member_row *row_of(const struct gossipd *g, uint16_t member)
{
    const struct member *m = &g->view.members[member];

    return member == g->view.self || m->state == MEMBER_LEFT ? NULL
                                                             : member_find(&g->members, &m->id);
}

static bool speaks(const struct gossipd *g, const struct member_row *row)
{
    const struct member_upgrade *u = &g->members.upgrade;

    return row->m.protocol >= PROTOCOL_STARTS && u->limit >= PROTOCOL_STARTS &&
           (u->state.hold == 0 || u->state.hold >= PROTOCOL_STARTS);
}

static uint8_t update_check(struct gossipd *g)
{
    struct start_member members[LIMIT_MEMBERS];
    struct start_facts facts = {.members = members,
                                .is_member = g->view.epoch != 0 && g->view.self != RING_NO_OWNER &&
                                             !g->members.split.checking,
                                .now_us = clock_mono_us(),
                                .wall_ms = clock_machine_ms()};

    for (uint16_t i = 0; i < ring_node_count(&g->view); i++) {
        const struct member_row *row = row_of(g, i);

        if (row != NULL)
            members[facts.member_count++] =
                (struct start_member){row->m.id, speaks(g, row), row->ring_heard};
    }
    return start_check_update(&g->starts->check, &facts);
}

static void send_to(struct gossipd *g, const struct member *to, struct gossip *m, bool by_tcp)
{
    const struct member_host *host = &g->members.host;

    m->u.STARTS.to = slice_of(to->id.b, NODE_ID_BYTES);
    if (by_tcp)
        host->stream(host->arg, to->address, to->gossip_port, m, 1);
    else
        host->send(host->arg, to->address, to->gossip_port, m, 1, 1);
}

/* A member that returns sends the first request itself. */
static void send_requests(struct gossipd *g, bool may_use_tcp)
{
    struct start_check *c = &g->starts->check;
    struct gossip m = {.kind = GOSSIP_STARTS};

    for (uint16_t i = 0; i < ring_node_count(&g->view); i++) {
        const struct member_row *row = row_of(g, i);

        if (row == NULL || !speaks(g, row) ||
            (row->m.state >= MEMBER_FAULTY && c->state == START_CONFIRMED))
            continue;
        unsigned tries = start_check_request(c, &row->m.id, &m.u.STARTS);

        if (tries > 0)
            send_to(g, &row->m, &m,
                    may_use_tcp && tries > DATAGRAMS_MAX && row->m.state == MEMBER_ALIVE &&
                        row->heard_us != 0);
    }
}

/* In a thread of its own. */
static int write_file(void *arg)
{
    const struct gossipd *g = arg;

    return starts_file_save(g->conf.node.data_dir, &g->starts->saving);
}

static void step(void *arg);

static void on_saved(void *arg, int rc)
{
    struct gossipd *g = arg;
    struct start_host *h = g->starts;
    const struct start_mark before = h->check.saved;

    if (rc != 0 && !h->save_failed)
        log_warn("cannot write %s/" STARTS_FILE ": %s", g->conf.node.data_dir, err_text(rc));
    h->save_failed = rc != 0;
    start_check_saved(&h->check, &h->saving, rc == 0);
    if (before.id != h->check.saved.id || before.count != h->check.saved.count)
        send_requests(g, false);
    loop_defer(g->loop, &h->task, step, g);
}

static void save(struct gossipd *g)
{
    struct start_host *h = g->starts;

    if (!h->check.is_dirty || h->saver.busy)
        return;
    start_check_save(&h->check, &h->saving);
    if (aside_run(&h->saver, write_file, on_saved, g) != 0)
        on_saved(g, -ERR_NOMEM);
}

/* The file keeps the verdict, in case the node stops before the supervisor has acted on it. If it cannot be written, the
 * members still have the evidence. */
static _Noreturn void report_old_disk(struct gossipd *g)
{
    struct start_host *h = g->starts;

    aside_close(&h->saver);
    (void)starts_file_save(g->conf.node.data_dir, &h->check.history);
    child_give_up(&g->child, CHILD_EXIT_OLD_DISK,
                  "%s has been reverted to an earlier state: %s remembers a later one",
                  g->conf.node.data_dir, h->accuser);
}

static void log_progress(struct gossipd *g)
{
    struct start_host *h = g->starts;

    if (h->check.state == START_DOUBTED && !h->logged_doubt)
        log_info("too few members have confirmed that this node's disk is current: each vnode "
                 "takes a new ID before it coordinates a write");
    else if (h->check.state == START_CONFIRMED && h->logged_doubt)
        log_info("the members have confirmed that this node's disk is current");
    h->logged_doubt = h->check.state == START_DOUBTED;
    if (!h->logged_silence && (g->view.disk & RING_DISK_HOLDS_VOTES) &&
        clock_mono_us() > h->check.began_us + 2 * (uint64_t)START_VOTES_US) {
        h->logged_silence = true;
        log_notice("this node's Raft replicas wait until the gossipd of another member answers");
    }
}

static void step(void *arg)
{
    struct gossipd *g = arg;
    struct start_host *h = g->starts;
    uint8_t disk = update_check(g);

    /* This does not wait for a ring that is being saved. */
    if (disk != g->view.disk) {
        g->view.disk = disk;
        gossipd_publish_view(g);
    }
    /* A clone of a running node is stopped as such. */
    if (h->check.state == START_LOST && !g->members.split.checking)
        report_old_disk(g);
    if (h->check.is_urgent)
        save(g);
    log_progress(g);
}

void start_host_fill_view(struct gossipd *g)
{
    g->view.disk = update_check(g);
    if (g->starts->check.is_urgent)
        loop_defer(g->loop, &g->starts->task, step, g);
}

void start_host_receive(struct gossipd *g, const struct node_id *sender,
                        const struct member_endpoint *from, const struct gossip_STARTS *m)
{
    struct start_host *h = g->starts;
    const struct member_row *row = member_find(&g->members, sender);
    struct gossip reply = {.kind = GOSSIP_STARTS};
    bool was_lost = h->check.state == START_LOST;

    if (row == NULL || row == &g->members.row[0] ||
        !slice_equal(m->to, slice_of(g->members.row[0].m.id.b, NODE_ID_BYTES)))
        return;
    if (start_check_receive(&h->check, sender, m, &reply.u.STARTS))
        send_to(g, &row->m, &reply, from->port == 0);
    if (!was_lost && h->check.state == START_LOST)
        snprintf(h->accuser, sizeof h->accuser, "%s", row->m.name);
    loop_defer(g->loop, &h->task, step, g);
}

/* It changes whenever a worker logs a write, a vote or a change of the catalog. An idle node saves nothing. */
static uint64_t count_writes(struct gossipd *g)
{
    struct catalog_status catalog;
    uint64_t writes = 0;

    gossipd_map_workers(g);
    for (struct worker_seg *w = g->watch.workers; w < g->watch.workers + g->conf.node.workers; w++)
        if (segment_mapped(&w->segment))
            writes += counter_get(&w->body->counters, CTR_store_journal_records) +
                      counter_get(&w->body->counters, CTR_group_log_written);
    return worker_seg_catalog(&g->watch.workers[0], &catalog) ? writes + catalog.revision : writes;
}

static void on_timer(void *arg)
{
    struct gossipd *g = arg;
    struct start_host *h = g->starts;
    uint64_t now_us = clock_mono_us();
    bool is_tick = now_us >= h->tick_us;

    step(g);
    send_requests(g, is_tick);
    if (is_tick) {
        uint64_t writes = count_writes(g);

        if (writes != h->writes)
            start_check_count(&h->check);
        h->writes = writes;
        h->tick_us = now_us + TICK_US;
        save(g);
    }
    bool waits = g->view.disk != 0 && g->view.epoch != 0 && g->view.self != RING_NO_OWNER &&
                 now_us < h->check.began_us + START_VOTES_US;

    loop_arm(g->loop, &h->timer, waits ? now_us + ASK_US : h->tick_us, on_timer, g);
}

void start_host_start(struct gossipd *g)
{
    bool has_older = false;

    on_timer(g);
    for (uint16_t i = 0; i < ring_node_count(&g->view); i++)
        has_older |= row_of(g, i) != NULL && !speaks(g, row_of(g, i));
    /* Their answers to a probe show whether they are still older. */
    if (has_older && g->view.disk != 0)
        member_upgrade_announce(&g->members);
}

void start_host_close(struct gossipd *g)
{
    struct start_host *h = g->starts;

    loop_disarm(g->loop, &h->timer);
    aside_close(&h->saver);
    start_check_count(&h->check);
    if (h->check.is_dirty) {
        start_check_save(&h->check, &h->saving);
        start_check_saved(&h->check, &h->saving, write_file(g) == 0);
        send_requests(g, false);
    }
    free(h);
    g->starts = NULL;
}

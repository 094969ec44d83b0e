/* The timer, datagrams and log lines of the failover check and the standby watch. See failover_host.h. */
#include "gossipd/node/failover_host.h"

#include "base/clock.h"
#include "base/log.h"
#include "base/number.h"
#include "base/rand.h"
#include "core/linearizable/group/group_place.h"
#include "core/member/failover_check.h"
#include "core/member/standby_watch.h"
#include "core/ring/datacenter.h"
#include "gossipd/node/gossipd.h"

#include <stdlib.h>
#include <string.h>

#define ASK_US   200000u  /* between two queries to a member */
#define WATCH_US 1000000u /* between two steps once the check has ended or timed out */
#define QUIET_US 2000000u /* a shorter wait is not logged */

struct failover_host {
    struct failover_check check;
    struct standby_watch standbys;
    struct loop_timer timer;
    bool logged_wait, logged_timeout;
};

/* The hold in the last view of the gossipd before this one. Without that view, nothing shows that the check has been made. */
static struct ring_hold last_hold(struct gossipd *g)
{
    struct ring_seg seg = {0};
    struct ring_view *view = malloc(sizeof *view);
    struct ring_hold hold = {.databases = UINT32_MAX};

    if (view != NULL && ring_seg_attach(&seg, g->conf.node.runtime_dir) == 0 &&
        ring_seg_read(&seg, view) == 0)
        hold = view->hold;
    /* Reading a view also follows its clock, which this process has yet to judge. */
    clock_follow(0);
    clock_trust(0);
    ring_seg_close(&seg);
    free(view);
    return hold;
}

void failover_host_open(struct gossipd *g, bool first_start)
{
    enum failover_check_state state = FAILOVER_CHECK_ASKING;
    struct ring_hold hold =
        first_start ? (struct ring_hold){.databases = UINT32_MAX} : last_hold(g);

    if ((g->failover = calloc(1, sizeof *g->failover)) == NULL)
        child_give_up(&g->child, 1, "start: out of memory");
    if (g->groups->bootstrap.saved.stage != BOOTSTRAP_PUBLISHED)
        state = FAILOVER_CHECK_EMPTY;
    else if (hold.databases == 0 && !hold.catalog)
        state = FAILOVER_CHECK_SETTLED;
    failover_check_init(&g->failover->check, state, rand_id(), clock_mono_us());
    failover_check_vouch(&g->failover->check, ~hold.databases);
}

void failover_host_close(struct gossipd *g)
{
    loop_disarm(g->loop, &g->failover->timer);
    free(g->failover);
    g->failover = NULL;
}

static uint64_t timeout_us(const struct gossipd *g)
{
    return g->conf.cluster.failover_check_timeout_ms * UINT64_C(1000);
}

/* Returns whether worker 0 has published its catalog. */
static bool read_facts(struct gossipd *g, const struct ring_view *view, struct failover_facts *out)
{
    struct catalog_status catalog;

    gossipd_map_workers(g);
    bool published = worker_seg_catalog(&g->watch.workers[0], &catalog);

    *out = (struct failover_facts){.view = view,
                                   .catalog_era = catalog.era,
                                   .timeout_us = timeout_us(g),
                                   .now_us = clock_mono_us()};
    return published;
}

/* A failover needs a copy of every shard, so shard 0 stands for all. */
static uint32_t read_copies(const struct gossipd *g)
{
    uint32_t copies = 0;

    for (uint32_t db = 0; db < g->view.groups.databases; db++) {
        uint16_t worker = group_worker_of(group_of(db), (uint16_t)g->conf.node.workers);
        struct group_status s;

        worker_seg_group(&g->watch.workers[worker], group_of(db), &s);
        copies |= (uint32_t)(s.state >= GROUP_FOLLOWER && s.member_count > 0) << db;
    }
    return copies;
}

static struct ring_hold update_check(struct gossipd *g, const struct ring_view *view)
{
    struct failover_host *h = g->failover;
    struct failover_facts facts;

    if (h->check.state == FAILOVER_CHECK_SETTLED)
        return (struct ring_hold){0};
    (void)read_facts(g, view, &facts);
    struct ring_hold hold = failover_check_update(&h->check, &facts);

    if (h->check.state == FAILOVER_CHECK_ASKING && h->check.timed_out && !h->logged_timeout) {
        h->logged_timeout = h->logged_wait = true;
        log_warn("the other data centres have not answered within failover_check_timeout: this "
                 "node serves %s",
                 hold.databases == 0 ? "its databases"
                                     : "only the databases whose standby is not silent: see "
                                       "clockwise health");
    } else if (h->check.state == FAILOVER_CHECK_SETTLED && h->logged_wait) {
        log_notice("this node no longer waits for the other data centres");
    } else if (hold.databases != 0 && !h->logged_wait &&
               facts.now_us >= h->check.began_us + QUIET_US) {
        h->logged_wait = true;
        log_notice("this node leads no linearizable database until the other data centres have "
                   "said whether they have taken it over: see clockwise health");
    }
    return hold;
}

void failover_host_fill_view(struct gossipd *g, struct ring_view *view)
{
    view->hold = update_check(g, view);
    standby_watch_fill_view(&g->failover->standbys, view);
}

void failover_host_copy_view(const struct gossipd *g, struct ring_view *view)
{
    view->hold = g->view.hold;
    standby_watch_fill_view(&g->failover->standbys, view);
}

struct failover_wait failover_host_wait(const struct gossipd *g, const struct ring_view *view)
{
    const struct failover_check *c = &g->failover->check;
    uint64_t waited_us = min_u64(clock_mono_us() - c->began_us, timeout_us(g));
    bool is_asking = c->state == FAILOVER_CHECK_ASKING, has_limit = is_asking && !c->timed_out;

    return (struct failover_wait){
        .datacenters = is_asking ? failover_check_silent(c, view) : 0,
        .unlimited =
            view->hold.databases & (has_limit ? failover_check_unlimited(c, view) : UINT32_MAX),
        .remaining_ms = has_limit ? (timeout_us(g) - waited_us) / 1000 : 0};
}

static void step_check(struct gossipd *g)
{
    struct ring_hold hold = update_check(g, &g->view);

    if (memcmp(&hold, &g->view.hold, sizeof hold) != 0)
        gossipd_changed(g, false);
}

bool failover_host_end_wait(struct gossipd *g)
{
    if (g->failover->check.state == FAILOVER_CHECK_SETTLED)
        return false;
    log_warn("an administrator has ended the wait for the other data centres: this node serves its "
             "databases, although a failover may have superseded them");
    failover_check_end(&g->failover->check);
    step_check(g);
    return true;
}

void failover_host_note_failover(struct gossipd *g, uint32_t databases)
{
    failover_check_vouch(&g->failover->check, databases);
}

static void send_to(struct gossipd *g, const struct member *to, const struct gossip *m)
{
    const struct member_host *host = &g->members.host;

    host->send(host->arg, to->address, to->gossip_port, m, 1, 1);
}

int failover_host_receive(struct gossipd *g, const struct node_id *sender, const struct gossip *m)
{
    struct failover_check *c = &g->failover->check;
    struct gossip answer = {.kind = GOSSIP_FAILOVER_ANSWER};
    const struct member_row *row = member_find(&g->members, sender);
    uint8_t failovers[LIMIT_DATABASES];
    struct failover_facts facts;

    if (m->kind == GOSSIP_FAILOVER_ANSWER) {
        int rc = failover_check_receive(c, &g->view, sender, &m->u.FAILOVER_ANSWER);

        step_check(g);
        return rc;
    }
    /* Until worker 0 has read the catalog, this node does not know of its recoveries. */
    if (row == NULL || !read_facts(g, &g->view, &facts))
        return 0;
    facts.copies = read_copies(g);
    if (!failover_check_answer(c, &facts, sender, &m->u.FAILOVER_QUERY, failovers,
                               &answer.u.FAILOVER_ANSWER))
        return 0;
    shards_send_map(g, sender);
    send_to(g, &row->m, &answer);
    return 0;
}

static void ask(struct gossipd *g)
{
    const struct failover_check *c = &g->failover->check;
    const struct gossip query = {.kind = GOSSIP_FAILOVER_QUERY, .u.FAILOVER_QUERY = {c->nonce}};

    for (uint16_t i = 0; i < ring_node_count(&g->view); i++)
        if (failover_check_asks(c, &g->view, i))
            send_to(g, &g->view.members[i], &query);
}

static void watch_standbys(struct gossipd *g, uint64_t now_us)
{
    const struct ring_view *v = &g->view;
    uint64_t heard_us[LIMIT_DATACENTERS] = {now_us};

    for (uint16_t i = v->member_count; i < ring_node_count(v); i++) {
        const struct member_row *row = member_find(&g->members, &v->members[i].id);
        uint64_t *latest_us = &heard_us[v->members[i].site];

        if (row != NULL && row->m.state < MEMBER_FAULTY)
            *latest_us = max_u64(*latest_us, row->heard_us);
    }
    if (standby_watch_update(&g->failover->standbys, v, heard_us,
                             g->conf.cluster.standby_timeout_ms * UINT64_C(1000), now_us))
        gossipd_changed(g, false);
}

static void on_timer(void *arg)
{
    struct gossipd *g = arg;
    struct failover_host *h = g->failover;
    uint64_t now_us = clock_mono_us();

    step_check(g);
    ask(g);
    watch_standbys(g, now_us);
    bool is_slow = h->check.state == FAILOVER_CHECK_SETTLED || h->check.timed_out;

    loop_arm(g->loop, &h->timer, now_us + (is_slow ? WATCH_US : ASK_US), on_timer, g);
}

void failover_host_start(struct gossipd *g)
{
    on_timer(g);
}

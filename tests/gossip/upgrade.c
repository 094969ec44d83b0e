/* Nodes change between an old and a new build, under crashes, slow disks, packet loss and partitions. */
#include "tests/gossip/upgrade.h"

#include "tests/unit/kit/member_kit.h"

#define NODES     4
#define OLD       PROTOCOL_OLDEST
#define NEW       PROTOCOL_NEWEST
#define TICK_US   (SECOND / 10)
#define SETTLE_US (40 * SECOND)

struct world {
    struct kit kit;
    struct host {
        struct buf ring;
        struct upgrade_state saved;
        uint8_t last_offer, published;
        bool has_changed;
    } host[NODES];
    bool is_held; /* a hold was confirmed */
    const char *failure;
};

static void require(struct world *w, bool condition, const char *text)
{
    if (!condition && w->failure == NULL)
        w->failure = text;
}

static unsigned draw(struct world *w, uint64_t below)
{
    return (unsigned)rand_below(&w->kit.rand, below);
}

static void on_changed(struct kit_node *n)
{
    struct world *w = n->kit->user;

    w->host[n - w->kit.node].has_changed = true;
}

static void check_view(struct world *w, unsigned i)
{
    struct membership *m = &w->kit.node[i].m;

    member_view(m, &m->scratch);
    member_upgrade_fill_view(m, &m->scratch);
    uint8_t version = ring_protocol(&m->scratch);

    require(w, version >= w->host[i].published, "the version in force has fallen");
    w->host[i].published = version;
    for (unsigned k = 0; k < NODES && version == NEW; k++)
        require(w, w->host[k].saved.reached == NEW, "a member has not stored the version in force");
}

/* What gossipd does. */
static void save_and_publish(struct world *w, unsigned i)
{
    struct membership *m = &w->kit.node[i].m;
    struct host *h = &w->host[i];

    member_upgrade_step(m);
    require(w, !w->is_held || m->upgrade.state.reached <= OLD, "a held cluster has moved on");
    if (draw(w, 3) != 0)
        return;
    h->has_changed = false;
    h->last_offer = m->row[0].m.protocol;
    buf_clear(&h->ring);
    member_tell_all(m, kit_append, &h->ring);
    h->saved = m->upgrade.state;
    member_upgrade_stored(m, h->saved.reached);
    check_view(w, i);
    member_upgrade_step(m);
}

static void run(struct world *w, uint64_t us)
{
    for (uint64_t end = w->kit.now_us + us; w->kit.now_us <= end;) {
        kit_run(&w->kit, TICK_US, NULL, NULL);
        for (unsigned i = 0; i < NODES; i++) {
            const struct kit_node *n = &w->kit.node[i];

            require(w, !n->refused || n->self.protocol == OLD, "a new build was refused");
            if (n->up && w->host[i].has_changed)
                save_and_publish(w, i);
        }
    }
}

static void restart(struct world *w, unsigned i, uint8_t build)
{
    static const struct member_endpoint nowhere = {.address = "saved"};
    static const struct node_id nobody;
    struct kit_node *n = &w->kit.node[i];
    struct host *h = &w->host[i];
    struct slice in = buf_slice(&h->ring);
    struct gossip g;

    n->up = false;
    run(w, 0);
    if (build < h->saved.reached)
        return;
    n->self.protocol = build;
    n->self.protocol_oldest = PROTOCOL_OLDEST;
    kit_boot(&w->kit, i);
    while (in.len > 0 && msg_codec_next_gossip(&in, &g) == 0)
        member_receive(&n->m, &nobody, &nowhere, &g, w->kit.now_us);
    member_upgrade_begin(&n->m, h->saved, h->last_offer);
    h->has_changed = true;
}

static void disturb(struct world *w, bool with_orders)
{
    for (unsigned step = 0; step < 30; step++) {
        unsigned i = draw(w, NODES), fault = draw(w, 10);
        struct kit_node *n = &w->kit.node[i];

        if (fault == 0)
            n->up = false;
        else if (fault <= 2)
            n->side = draw(w, 4) == 0;
        else if (fault <= 4 && with_orders && n->up)
            member_upgrade_order(&n->m, draw(w, 2) ? 0 : n->m.upgrade.state.in_force);
        else
            restart(w, i, draw(w, 5) == 0 ? OLD : NEW);
        run(w, draw(w, draw(w, 2) ? SECOND / 2 : 8 * SECOND));
    }
    for (unsigned i = 0; i < NODES; i++) {
        w->kit.node[i].side = 0;
        restart(w, i, NEW);
    }
    run(w, SETTLE_US);
}

/* The last old node is down during the hold. It returns alone, with a saved ring in which all others offer the new version. */
static void hold_late(struct world *w)
{
    for (unsigned i = 1; i < NODES; i++)
        restart(w, i, NEW);
    run(w, SETTLE_US);
    w->kit.node[0].up = false;
    member_upgrade_order(&w->kit.node[1].m, OLD);
    run(w, SETTLE_US);
    for (unsigned i = 1; i < NODES; i++)
        require(w, w->host[i].saved.hold == OLD, "a member has not stored the hold");
    w->is_held = true;
    w->kit.node[0].side = 1;
    restart(w, 0, NEW);
    run(w, SECOND);
}

static void run_upgrade(struct world *w)
{
    kit_start_all(&w->kit, NODES);
    for (unsigned i = 0; i < NODES; i++)
        w->kit.node[i].up = false;
    for (unsigned i = 0; i < NODES; i++)
        restart(w, i, OLD);
    run(w, SETTLE_US);
    w->kit.loss = draw(w, 100000);
    if (draw(w, 2)) {
        hold_late(w);
        disturb(w, false);
        w->is_held = false;
    }
    disturb(w, true);
    member_upgrade_order(&w->kit.node[draw(w, NODES)].m, 0);
    run(w, SETTLE_US);
    for (unsigned i = 0; i < NODES; i++)
        require(w, w->host[i].published == NEW, "the upgrade does not finish");

    /* A disk is restored from before the upgrade. */
    w->kit.loss = 0;
    w->host[0].saved.reached = w->host[0].saved.in_force = w->host[0].published = OLD;
    w->kit.node[0].up = false;
    for (unsigned i = 0; i < NODES; i++)
        w->host[i].has_changed = false;
    w->kit.changed = NULL;
    restart(w, 0, OLD);
    run(w, SETTLE_US);
    require(w, w->kit.node[0].refused, "an old build has rejoined");
}

bool upgrade_check(uint64_t seed, unsigned runs)
{
    static struct world w;

    for (uint64_t s = seed; s < seed + runs; s++) {
        memset(&w, 0, sizeof w);
        kit_init_sized(&w.kit, NODES, NODES, s);
        w.kit.user = &w;
        w.kit.changed = on_changed;
        run_upgrade(&w);
        for (unsigned i = 0; i < NODES; i++)
            buf_free(&w.host[i].ring);
        kit_free(&w.kit);
        if (w.failure != NULL) {
            fprintf(stderr, "FAILED: upgrade, seed %llu: %s\n", (unsigned long long)s, w.failure);
            return false;
        }
    }
    printf("upgrade: %u runs passed\n", runs);
    return true;
}

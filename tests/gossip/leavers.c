/* Two members leave. One finishes behind the back of a member. The other dies first, and then returns, is wiped or is
 * force-removed. */
#include "tests/gossip/leavers.h"

#include "core/member/member_leaver.h"

#define STEP_US   (SECOND / 4)
#define SETTLE_US (120 * SECOND)

#define REQUIRE(condition, text)                                                                   \
    do {                                                                                           \
        if (!(condition))                                                                          \
            return (text);                                                                         \
    } while (0)

/* The nodes of the first data centre. Those below ROUTINE stay. */
enum { ABSENT = 2, ROUTINE, DYING, NEWCOMER, LOCAL_NODES };

static struct leaver {
    struct node_id id;
    bool drained;   /* it holds no data any more */
    uint64_t known; /* a bit for each node that has shown it as finished */
    uint64_t saved; /* and for each that has saved this */
} leavers[2];

static struct ring_view view;

static struct leaver *leaver_of(unsigned node)
{
    return &leavers[node - ROUTINE];
}

/* The leaver in `view`, or NULL if it has not left there. */
static const struct member *former(const struct leaver *l)
{
    uint16_t at = ring_find_anywhere(&view, &l->id);

    return at != RING_NO_OWNER && view.members[at].state == MEMBER_LEFT ? &view.members[at] : NULL;
}

static void fail_unless(struct dcs *w, bool condition, const char *text)
{
    if (!condition && w->failure == NULL)
        w->failure = text;
}

/* What gossipd does. A save takes a random time. */
static void step_node(struct dcs *w, unsigned i)
{
    static uint8_t copied[LIMIT_PARTITIONS];
    struct membership *m = &w->kit.node[i].m;
    bool saves = dcs_draw(w, 12) == 0;

    member_view(m, &view);
    for (struct leaver *l = leavers; l < leavers + 2; l++) {
        if (former(l) == NULL)
            continue;
        bool finished = !former(l)->unfinished;

        fail_unless(w, !finished || l->drained, "a member that holds data counts as finished");
        fail_unless(w, finished || !(l->known >> i & 1), "a node has forgotten a finish");
        l->known |= (uint64_t)finished << i;
        l->saved |= (uint64_t)(finished && saves) << i;
    }
    m->leavers_unsaved &= !saves;
    bool drained = (i == ROUTINE || i == DYING) && leaver_of(i)->drained &&
                   node_id_equal(&leaver_of(i)->id, &m->row[0].m.id) && former(leaver_of(i));

    if (member_leaver_step(m, drained)) {
        fail_unless(w, (leaver_of(i)->saved & (((1u << ROUTINE) - 1) | 1u << NEWCOMER)) != 0,
                    "a member exits before another has saved its finish");
        w->node[i].exited = true;
        dcs_stop(w, i);
        return;
    }
    for (uint32_t p = 0; p < 1u << view.q_bits; p++)
        copied[p] = view.phase[p] >= RING_FENCED ? STEP_SURE : STEP_WHOLE;
    if (member_change_step(m, &view, copied))
        member_change_tell(m);
}

static void run(struct dcs *w, uint64_t us)
{
    for (uint64_t end_us = w->kit.now_us + us; w->kit.now_us < end_us;) {
        dcs_run(w, STEP_US);
        for (unsigned i = 0; i < w->nodes; i++)
            if (w->kit.node[i].up)
                step_node(w, i);
    }
}

/* Until all running nodes show the leaver like this, and no ring changes. */
static bool await_shown(struct dcs *w, unsigned node, bool unfinished)
{
    for (uint64_t end_us = w->kit.now_us + SETTLE_US; w->kit.now_us < end_us; run(w, SECOND)) {
        bool agree = true;

        for (unsigned i = 0; i < w->nodes && agree; i++) {
            if (!w->kit.node[i].up)
                continue;
            member_view(&w->kit.node[i].m, &view);
            const struct member *m = former(leaver_of(node));

            agree = m != NULL && m->unfinished == unfinished && !ring_change_is_open(&view);
        }
        if (agree)
            return true;
    }
    return false;
}

static bool await_exit(struct dcs *w, unsigned node)
{
    leaver_of(node)->drained = true;
    for (uint64_t end_us = w->kit.now_us + SETTLE_US; w->kit.now_us < end_us; run(w, STEP_US))
        if (w->node[node].exited)
            return true;
    return false;
}

static int commit(struct dcs *w, unsigned at, enum ring_change_kind kind, unsigned node)
{
    const struct ring_change c = {
        .kind = kind, .node = w->kit.node[node].self.id, .weight = kind == RING_WEIGHT ? 150 : 0};
    struct member_plan plan;

    return member_commit_list(&w->kit.node[at].m, &c, 1, &plan);
}

static void restart_all(struct dcs *w)
{
    uint64_t running = 0;

    for (unsigned i = 0; i < w->nodes; i++) {
        running |= (uint64_t)w->kit.node[i].up << i;
        dcs_stop(w, i);
    }
    for (unsigned i = 0; i < w->nodes; i++)
        if (running >> i & 1)
            dcs_start(w, i);
}

static const char *start(struct dcs *w)
{
    dcs_add(w, NULL, LOCAL_NODES);
    for (unsigned others = dcs_draw(w, 3); others > 0; others--)
        dcs_add(w, NULL, 1 + dcs_draw(w, 2));
    for (unsigned s = 0; s < w->count; s++)
        w->dc[s].seeds = ((1ull << w->nodes) - 1) & ~(1ull << NEWCOMER);
    w->kit.conf.quorum = (struct ring_quorum){.r = 2, .w = 2};
    w->kit.loss = dcs_draw(w, 2) ? 0 : 50000;
    for (unsigned i = 0; i < w->nodes; i++)
        if (i != NEWCOMER)
            dcs_start(w, i);
    for (unsigned i = ROUTINE; i <= DYING; i++)
        *leaver_of(i) = (struct leaver){.id = w->kit.node[i].self.id};
    REQUIRE(dcs_await(w, SETTLE_US, dcs_are_settled), "the cluster does not start");
    return NULL;
}

/* The dying member may never hear of its leave. */
static const char *leave(struct dcs *w)
{
    REQUIRE(commit(w, 0, RING_LEAVE, ROUTINE) == 0 && await_shown(w, ROUTINE, true),
            "a leave does not complete");
    REQUIRE(commit(w, 0, RING_LEAVE, DYING) == 0, "a leave is refused");
    run(w, dcs_draw(w, 2) * (uint64_t)dcs_draw(w, 20 * SECOND));
    dcs_stop(w, DYING);
    REQUIRE(await_shown(w, DYING, true), "a leave does not complete without its member");
    return NULL;
}

/* The absent member is down, or is cut off and commits a ring that knows nothing of the finish. */
static const char *finish_routinely(struct dcs *w)
{
    w->kit.node[ABSENT].side = 1;
    if (dcs_draw(w, 2))
        dcs_stop(w, ABSENT);
    else
        REQUIRE(commit(w, ABSENT, RING_WEIGHT, ABSENT) == 0, "a weight is refused");
    REQUIRE(await_exit(w, ROUTINE), "a member that has finished does not exit");
    restart_all(w);
    run(w, dcs_draw(w, 20 * SECOND));
    w->kit.node[ABSENT].side = 0;
    if (!w->kit.node[ABSENT].up)
        dcs_start(w, ABSENT);
    REQUIRE(await_shown(w, ROUTINE, false), "a finish does not reach every node");
    REQUIRE(commit(w, 0, RING_REMOVE, ROUTINE) != 0, "a finished member can be force-removed");
    dcs_start(w, NEWCOMER);
    REQUIRE(await_shown(w, DYING, true) && dcs_await(w, SETTLE_US, dcs_are_connected) &&
                commit(w, 0, RING_JOIN, NEWCOMER) == 0 && await_shown(w, ROUTINE, false) &&
                await_shown(w, DYING, true),
            "a new member does not learn of the former ones");
    return NULL;
}

static const char *end_the_wait(struct dcs *w)
{
    unsigned how = dcs_draw(w, 3);

    leaver_of(DYING)->drained = true;
    if (how == 0) {
        dcs_start(w, DYING);
        REQUIRE(await_exit(w, DYING), "a member that has finished does not exit");
    } else if (how == 1) {
        buf_clear(&w->node[DYING].disk);
        kit_new_id(&w->kit, DYING);
        dcs_start(w, DYING);
    } else {
        REQUIRE(commit(w, 1, RING_REMOVE, DYING) == 0, "a forced removal is refused");
    }
    REQUIRE(await_shown(w, DYING, false), "a finish does not reach every node");
    restart_all(w);
    run(w, 5 * SECOND);
    return NULL;
}

const char *leavers_scenario(struct dcs *w)
{
    static const char *(*const stages[])(struct dcs * w) = {start, leave, finish_routinely,
                                                            end_the_wait};
    const char *failure = NULL;

    for (size_t i = 0; i < sizeof stages / sizeof stages[0] && failure == NULL; i++)
        failure = stages[i](w);
    return failure;
}

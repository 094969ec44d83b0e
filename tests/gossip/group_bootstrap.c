/* Bootstrap under faults. Membership runs on the kit's network. Bootstrap messages have a worse one, which delays
 * them for seconds and replays them to restarted nodes. Disks are modelled, and the checkers watch them. */
#include "tests/gossip/group_bootstrap.h"

#include "base/check.h"
#include "base/err.h"
#include "core/linearizable/group/group_place.h"
#include "core/member/group_bootstrap.h"
#include "core/member/member_split.h"
#include "tests/unit/kit/member_kit.h"

#define NODES     6
#define DATABASES 4
#define TICK_US   10000
#define SETTLE_US (120 * SECOND)
#define LETTERS   512 /* in flight, and kept for replay */
#define VOTERS    1024

#define REQUIRE(w, condition, text)                                                                \
    do {                                                                                           \
        if (!(condition) && (w)->failure == NULL)                                                  \
            (w)->failure = (text);                                                                 \
    } while (0)

struct disk {
    struct founding_saved saved;
    uint64_t replicas; /* their founding id; 0: there are none */
    uint8_t groups;    /* one bit for each replica */
    bool keys;
};

struct node {
    struct world *world;
    struct group_bootstrap bootstrap;
    struct disk disk, snapshot;
    struct buf ring; /* as saved */
    struct member_version saved_ring;
    uint64_t saved_mark; /* of that ring */
    unsigned seeds;      /* one bit for each node */
    uint8_t databases;
    bool damaged; /* it has lost files under its present node id */
    const struct group_bootstrap_job *job;
    uint64_t job_us;
};

struct letter {
    uint64_t at_us;
    struct node_id sender;
    unsigned from, to;
    struct gossip_FOUNDING message;
    uint8_t proposer[NODE_ID_BYTES], voters[64];
};

/* A first voter that some creation has named. */
struct voter {
    uint64_t founding;
    struct node_id node;
    uint32_t group;
    bool voted;
};

struct world {
    struct kit kit;
    struct node node[NODES];
    uint32_t loss, job_failures; /* per million */
    uint64_t delay_us, job_us;   /* at most */
    struct letter flying[LETTERS], sent[LETTERS];
    unsigned flying_count, sent_count;
    struct voter voter[VOTERS];
    unsigned voter_count, jobs_done;
    uint64_t published; /* the cluster's id */
    bool
        unmarked; /* nodes with keys have rings as release 0.1.0 saved them: without the founding ID */
    bool forced;       /* an administrator has given up the groups */
    unsigned stranger; /* the node that may bootstrap groups of its own; NODES: none */
    const char *failure;
    struct ring_view view;
    struct ring_index index;
};

static uint64_t draw(struct world *w, uint64_t below)
{
    return rand_below(&w->kit.rand, below);
}

static unsigned number_of(const struct node *n)
{
    return (unsigned)(n - n->world->node);
}

static struct kit_node *kit_of(const struct node *n)
{
    return &n->world->kit.node[number_of(n)];
}

static struct node *node_with(struct world *w, const struct node_id *id)
{
    for (unsigned i = 0; i < NODES; i++)
        if (node_id_equal(&w->kit.node[i].self.id, id))
            return &w->node[i];
    return NULL;
}

static bool takes_part(const struct member_ring *r, uint16_t member)
{
    return !r->left[member] && r->going[member] != MEMBER_GONE;
}

/* ---- the checkers ---- */

static struct voter *voter_of(struct world *w, uint64_t founding, const struct node_id *node,
                              uint32_t group)
{
    for (unsigned i = 0; i < w->voter_count; i++) {
        struct voter *v = &w->voter[i];

        if (v->founding == founding && v->group == group && node_id_equal(&v->node, node))
            return v;
    }
    ASSERT(w->voter_count < VOTERS);
    w->voter[w->voter_count] = (struct voter){.founding = founding, .node = *node, .group = group};
    return &w->voter[w->voter_count++];
}

/* The coordinator of this ring decides to publish the id. */
static void check_first_publication(struct world *w, const struct member_ring *r, uint64_t id)
{
    w->published = id;
    for (uint16_t i = 0; i < r->count; i++) {
        const struct node *n = node_with(w, &r->id[i]);

        REQUIRE(w,
                n == NULL || n->damaged || !takes_part(r, i) ||
                    n->disk.saved.record.id == w->published,
                "the id is published although a member has not synced the record");
    }
    for (unsigned i = 0; i < w->voter_count; i++) {
        const struct voter *v = &w->voter[i];
        const struct node *n = node_with(w, &v->node);

        REQUIRE(w,
                v->founding != w->published || n == NULL || n->damaged ||
                    (n->disk.replicas == w->published && (n->disk.groups >> v->group & 1)),
                "a first voter with an intact disk has no replica");
    }
}

/* The workers get this node's id, open its replicas and vote. */
static void check_published(struct node *n)
{
    struct world *w = n->world;
    const struct kit_node *k = kit_of(n);
    uint64_t id = group_bootstrap_id(&n->bootstrap);

    if (id == 0 || (number_of(n) == w->stranger && member_ring_is_standalone(&k->m.ring)))
        return;
    if (w->published == 0)
        w->published = id;
    REQUIRE(w, id == w->published, "one cluster has published two founding ids");
    for (uint32_t group = 0; group < DATABASES && n->disk.replicas == id; group++)
        if (n->disk.groups >> group & 1)
            voter_of(w, id, &k->self.id, group)->voted = true;
}

/* ---- the disk ---- */

static int create_replicas(struct node *n, const struct group_bootstrap_job *job)
{
    struct world *w = n->world;
    uint64_t id = job->saved.record.id;

    REQUIRE(w, n->disk.saved.stage == BOOTSTRAP_NONE,
            "a member creates replicas although it has accepted a record");
    if (n->disk.keys)
        return -ERR_EXISTS;
    if (n->disk.replicas == id)
        return 0;
    n->disk.replicas = id;
    n->disk.groups = 0;
    for (uint32_t group = 0; group < DATABASES; group++) {
        for (uint32_t i = 0; i < job->voter_count[group]; i++) {
            const struct voter *v = voter_of(w, id, &job->voters[group][i], group);

            if (!node_id_equal(&v->node, &job->self))
                continue;
            REQUIRE(w, !v->voted, "a first voter is created again after it may have voted");
            n->disk.groups |= (uint8_t)(1u << group);
        }
    }
    return 0;
}

static int do_job(struct node *n)
{
    if (n->job->kind == BOOTSTRAP_CREATE)
        return create_replicas(n, n->job);
    if (n->job->kind == BOOTSTRAP_DROP && n->disk.keys)
        return -ERR_EXISTS;
    n->disk.saved = n->job->saved;
    return 0;
}

/* A job that fails may have had its effect or not. */
static void finish_job(struct node *n)
{
    struct world *w = n->world;
    bool fails = rand_chance(&w->kit.rand, w->job_failures);
    int status = fails && draw(w, 2) ? 0 : do_job(n);

    n->job = NULL;
    w->jobs_done++;
    group_bootstrap_job_done(&n->bootstrap, fails ? -ERR_IO : status, w->kit.now_us);
}

static void save_ring(struct node *n)
{
    const struct membership *m = &kit_of(n)->m;

    if (group_bootstrap_is_foreign(&n->bootstrap))
        return;
    buf_clear(&n->ring);
    member_tell_all(m, kit_append, &n->ring);
    n->saved_ring = (struct member_version){m->ring.epoch, m->ring.proposer};
    n->saved_mark = m->ring.founding.id;
}

/* ---- the host ---- */

static void host_start_job(void *arg, const struct group_bootstrap_job *job)
{
    struct node *n = arg;

    if (job->saved.stage == BOOTSTRAP_PUBLISHED && job->saved.alone.epoch == 0 &&
        !n->world->forced && n->disk.saved.stage != BOOTSTRAP_PUBLISHED && n->world->published == 0)
        check_first_publication(n->world, &kit_of(n)->m.ring, job->saved.record.id);
    n->job = job;
    n->job_us = n->world->kit.now_us + draw(n->world, n->world->job_us);
}

static void host_place(void *arg, struct group_bootstrap_voters *out)
{
    struct node *n = arg;
    struct world *w = n->world;

    member_view(&kit_of(n)->m, &w->view);
    ring_index_build(&w->view, w->view.n, &w->index);
    for (uint32_t group = 1; group < DATABASES; group++)
        out->count[group] =
            (uint8_t)group_place_locally(&w->view, &w->index, group_id(group), out->member[group]);
}

static void host_refuse(void *arg, enum group_bootstrap_refusal why,
                        const struct founding_record *record)
{
    (void)why;
    (void)record;
    kit_refused(kit_of(arg), "");
}

static void post(struct world *w, struct letter letter, uint64_t delay_us)
{
    letter.at_us = w->kit.now_us + delay_us;
    if (w->flying_count < LETTERS)
        w->flying[w->flying_count++] = letter;
}

static unsigned host_send(void *arg, const char *address, uint16_t port, const struct gossip *list,
                          unsigned must, unsigned count)
{
    struct kit_node *k = arg;
    struct world *w = k->kit->user;

    if (list[0].kind != GOSSIP_FOUNDING)
        return kit_send(arg, address, port, list, must, count);
    int to = kit_find(&w->kit, address, port);
    struct letter letter = {.sender = k->self.id,
                            .from = (unsigned)(k - w->kit.node),
                            .to = (unsigned)to,
                            .message = list[0].u.FOUNDING};

    if (to < 0)
        return 1;
    ASSERT(letter.message.voters.len <= sizeof letter.voters);
    memcpy(letter.proposer, letter.message.proposer.data, NODE_ID_BYTES);
    memcpy(letter.voters, letter.message.voters.data, letter.message.voters.len);
    if (w->sent_count < LETTERS)
        w->sent[w->sent_count++] = letter;
    if (!rand_chance(&w->kit.rand, w->loss))
        post(w, letter, draw(w, draw(w, 4) ? 1 : w->delay_us));
    return 1;
}

static void deliver(struct world *w, struct letter letter)
{
    if (!w->kit.node[letter.to].up || w->kit.node[letter.to].side != w->kit.node[letter.from].side)
        return;
    letter.message.proposer.data = letter.proposer;
    letter.message.voters.data = letter.voters;
    int rc =
        group_bootstrap_receive(&w->node[letter.to].bootstrap, &letter.sender, &letter.message);

    REQUIRE(w, rc == 0, "a member rejects a message of another");
}

/* ---- time ---- */

static void tick(struct world *w)
{
    kit_run(&w->kit, TICK_US, NULL, NULL);
    for (unsigned i = w->flying_count; i-- > 0;) {
        const struct letter letter = w->flying[i];

        if (letter.at_us > w->kit.now_us)
            continue;
        w->flying[i] = w->flying[--w->flying_count];
        deliver(w, letter);
    }
    for (struct node *n = w->node; n < w->node + NODES; n++) {
        const struct kit_node *k = kit_of(n);

        if (k->up && n->job != NULL && n->job_us <= w->kit.now_us)
            finish_job(n);
        if (!k->up)
            continue;
        if (k->m.ring.epoch != n->saved_ring.epoch || k->m.ring.founding.id != n->saved_mark ||
            !node_id_equal(&k->m.ring.proposer, &n->saved_ring.proposer))
            save_ring(n);
        group_bootstrap_step(&n->bootstrap, w->kit.now_us);
        if (w->unmarked && n->disk.keys)
            kit_of(n)->m.ring.founding = (struct member_founding){0};
        check_published(n);
    }
}

static void run(struct world *w, uint64_t us)
{
    for (uint64_t end_us = w->kit.now_us + us; w->kit.now_us < end_us && w->failure == NULL;)
        tick(w);
}

/* Has every member of this node's ring published the same id? */
static bool is_bootstrapped(struct world *w, unsigned i)
{
    const struct member_ring *r = &w->kit.node[i].m.ring;

    for (uint16_t member = 0; member < r->count; member++) {
        const struct node *n = node_with(w, &r->id[member]);

        if (takes_part(r, member) &&
            (n == NULL || !kit_of(n)->up || group_bootstrap_id(&n->bootstrap) != w->published))
            return false;
    }
    return r->epoch != 0 && w->published != 0;
}

static void heal(struct world *w)
{
    w->loss = w->job_failures = 0;
    for (unsigned i = 0; i < NODES; i++)
        w->kit.node[i].side = 0;
}

static void require_bootstrapped(struct world *w, unsigned i)
{
    uint64_t end_us = w->kit.now_us + SETTLE_US;

    heal(w);
    while (!is_bootstrapped(w, i) && w->kit.now_us < end_us && w->failure == NULL)
        tick(w);
    REQUIRE(w, is_bootstrapped(w, i), "the bootstrap does not complete");
}

/* ---- nodes and faults ---- */

static void stop(struct world *w, unsigned i)
{
    struct node *n = &w->node[i];

    if (!w->kit.node[i].up)
        return;
    if (n->job != NULL && draw(w, 2))
        do_job(n);
    n->job = NULL;
    save_ring(n);
    w->kit.node[i].up = false;
}

static void start(struct world *w, unsigned i)
{
    static const struct member_endpoint nowhere = {.address = "saved"};
    static const struct node_id nobody;
    struct kit *k = &w->kit;
    struct node *n = &w->node[i];
    const struct group_bootstrap_host host = {
        .arg = n, .place = host_place, .start_job = host_start_job, .refuse = host_refuse};
    struct slice in = slice_of(buf_head(&n->ring), buf_len(&n->ring));
    struct gossip g;

    tick(w); /* a new incarnation */
    k->conf.seed_count = 0;
    for (unsigned s = 0; s < NODES; s++) {
        struct member_endpoint *seed = &k->conf.seeds[k->conf.seed_count];

        memcpy(seed->address, k->node[s].self.address, sizeof seed->address);
        seed->port = k->node[s].self.gossip_port;
        k->conf.seed_count += n->seeds >> s & 1;
    }
    kit_boot(k, i);
    k->node[i].m.host.send = host_send;
    while (in.len > 0 && msg_codec_next_gossip(&in, &g) == 0)
        member_receive(&k->node[i].m, &nobody, &nowhere, &g, k->now_us);
    n->job = NULL;
    group_bootstrap_init(&n->bootstrap, &k->node[i].m, &host, n->databases, &n->disk.saved,
                         rand_next(&k->rand));
    for (unsigned s = 0; s < w->sent_count; s++)
        if (w->sent[s].to == i && draw(w, 4) == 0)
            post(w, w->sent[s], draw(w, w->delay_us));
}

static void wipe(struct world *w, unsigned i)
{
    struct node *n = &w->node[i];

    stop(w, i);
    buf_clear(&n->ring);
    n->disk = n->snapshot = (struct disk){0};
    n->damaged = false;
    kit_new_id(&w->kit, i);
}

/* Nodes 0 to count - 1 are the seeds of all. */
static void start_cluster(struct world *w, unsigned count)
{
    for (unsigned i = 0; i < NODES; i++)
        w->node[i].seeds = (1u << count) - 1;
    for (unsigned i = 0; i < count; i++)
        start(w, i);
}

/* Node `by` commits a change, if it can. */
static bool change_ring(struct world *w, unsigned by, enum ring_change_kind kind, unsigned about)
{
    const struct ring_change change = {.kind = (uint8_t)kind, .node = w->kit.node[about].self.id};
    struct member_plan plan;

    return w->kit.node[by].up && member_commit_list(&w->kit.node[by].m, &change, 1, &plan) == 0;
}

static void join(struct world *w, unsigned by, unsigned i)
{
    uint64_t end_us = w->kit.now_us + SETTLE_US;

    while (!change_ring(w, by, RING_JOIN, i) && w->kit.now_us < end_us && w->failure == NULL)
        run(w, SECOND / 10);
    REQUIRE(w, member_in_ring(&w->kit.node[by].m, &w->kit.node[i].self.id), "a node cannot join");
}

/* Let up to this many jobs finish, so that faults hit every step of the bootstrap. */
static void run_jobs(struct world *w, unsigned most)
{
    uint64_t end_us = w->kit.now_us + 10 * SECOND;
    unsigned until = w->jobs_done + (unsigned)draw(w, most + 1);

    while (w->jobs_done < until && w->kit.now_us < end_us && w->failure == NULL)
        tick(w);
    run(w, draw(w, 5 * TICK_US));
}

/* Node i loses files, in one of four ways. */
static void damage(struct world *w, unsigned i)
{
    struct node *n = &w->node[i];
    uint64_t how = draw(w, 5);

    stop(w, i);
    n->damaged = true;
    if (how == 0)
        wipe(w, i);
    else if (how == 1)
        n->disk.replicas = 0;
    else if (how == 2)
        n->disk.saved = (struct founding_saved){0};
    else
        n->disk = n->snapshot;
    start(w, i);
}

/* ---- scenarios ---- */

/* Any node is killed or cut off at any time. One node, the survivor, never loses files and is never removed. */
static void faults_at_birth(struct world *w)
{
    unsigned count = 2 + (unsigned)draw(w, 4), survivor = 1 + (unsigned)draw(w, count - 1);
    unsigned removed = NODES;

    start_cluster(w, count);
    start(w, NODES - 1);
    for (uint64_t faults = 1 + draw(w, 6); faults > 0; faults--) {
        unsigned i = draw(w, 2) ? 0 : (unsigned)draw(w, count);
        uint64_t kind = draw(w, 8);

        run_jobs(w, 2 * count);
        if (w->kit.node[survivor].m.ring.epoch == 0 || i == removed)
            continue;
        if (kind == 0) {
            stop(w, i);
            run(w, draw(w, 8 * SECOND));
            start(w, i);
        } else if (kind == 1) {
            w->kit.node[i].side ^= 1;
        } else if (kind == 2) {
            w->node[i].snapshot = w->node[i].disk;
        } else if (kind == 3) {
            change_ring(w, survivor, draw(w, 2) ? RING_JOIN : RING_LEAVE,
                        draw(w, 2) ? NODES - 1 : i);
        } else if (kind == 4 && i != survivor && removed == NODES) {
            w->kit.node[i].side = !w->kit.node[survivor].side; /* it goes on with the old ring */
            removed = change_ring(w, survivor, RING_REMOVE, i) ? i : NODES;
        } else if (i != survivor) {
            damage(w, i);
        }
    }
    run_jobs(w, count);
    heal(w);
    run(w, 5 * SECOND);
    require_bootstrapped(w, survivor);
}

static void power_cuts(struct world *w)
{
    unsigned count = 1 + (unsigned)draw(w, 4);

    start_cluster(w, count);
    for (unsigned cut = 0; cut < 4; cut++) {
        run_jobs(w, 2 * count);
        for (unsigned i = 0; i < count; i++)
            stop(w, i);
        start_cluster(w, count);
    }
    require_bootstrapped(w, 0);
}

/* The seed nodes bootstrap nothing while they disagree. A node that comes later and disagrees exits. */
static void other_databases(struct world *w)
{
    unsigned odd = (unsigned)draw(w, 3);

    w->node[odd].databases = w->node[3].databases = DATABASES + 1;
    start_cluster(w, 3);
    run(w, 10 * SECOND);
    REQUIRE(w, w->jobs_done == 0, "members with different settings found the groups");
    stop(w, odd);
    w->node[odd].databases = DATABASES;
    start(w, odd);
    require_bootstrapped(w, 0);
    start(w, 3);
    run(w, 20 * SECOND);
    REQUIRE(w, w->kit.node[3].refused, "a node with other settings keeps running");
}

static void start_alone_and_grow(struct world *w)
{
    start(w, 0);
    if (draw(w, 2)) {
        require_bootstrapped(w, 0);
        w->node[0].disk.keys = true;
    }
    for (unsigned i = 1; i < 3; i++) {
        w->node[i].seeds = 1;
        start(w, i);
        join(w, 0, i);
        run_jobs(w, 3);
        if (draw(w, 2)) {
            stop(w, 0);
            start(w, 0);
        }
    }
    require_bootstrapped(w, 0);
}

/* The first node has no seeds. So after a wipe it bootstraps a ring and groups of its own, until the others find it. */
static void seedless_node_is_wiped(struct world *w)
{
    struct node *n = &w->node[0];
    bool keys = draw(w, 2);

    start_alone_and_grow(w);
    wipe(w, 0);
    w->stranger = 0;
    w->kit.node[0].side = 1;
    start(w, 0);
    run_jobs(w, 2);
    keys = keys && group_bootstrap_id(&n->bootstrap) != 0;
    n->disk.keys = keys;
    heal(w);
    if (!keys) {
        require_bootstrapped(w, 1);
        return;
    }
    run(w, 30 * SECOND);
    REQUIRE(w, w->kit.node[0].refused && n->disk.saved.record.id == n->disk.replicas,
            "a node gives up groups that hold keys");
    w->kit.node[0].side = 1;
    start(w, 0);
    REQUIRE(w, group_bootstrap_id(&n->bootstrap) == n->disk.replicas,
            "a node that has refused a cluster cannot run alone");
}

/* ---- plans of any size ---- */

/* gossipd completes a change when the data is copied. Here no data exists. */
static void complete_change(struct world *w)
{
    static const uint8_t copied[1 << 3] = {STEP_SURE, STEP_SURE, STEP_SURE, STEP_SURE,
                                           STEP_SURE, STEP_SURE, STEP_SURE, STEP_SURE};

    for (uint64_t steps = draw(w, 2) ? 0 : 40; steps > 0 && w->failure == NULL; steps--) {
        for (unsigned i = 0; i < NODES; i++) {
            struct membership *m = &w->kit.node[i].m;

            if (!w->kit.node[i].up)
                continue;
            member_view(m, &w->view);
            if (member_change_step(m, &w->view, copied))
                member_change_tell(m);
        }
        run(w, SECOND / 10);
    }
}

/* Node `by` replaces the first `count` of `members` old nodes by the nodes that follow those. */
static bool replace_nodes(struct world *w, unsigned by, unsigned members, unsigned count,
                          bool may_leave)
{
    struct ring_change list[2 * NODES];
    struct member_plan plan;
    uint32_t length = 0;
    uint64_t how = draw(w, may_leave ? 4 : 3);

    for (unsigned i = 0; i < count; i++) {
        const struct node_id *old = &w->kit.node[i].self.id;
        const struct node_id *new = &w->kit.node[members + i].self.id;

        if (how < 2) {
            list[length++] = (struct ring_change){.kind = RING_REPLACE, .node = *old, .with = *new};
            continue;
        }
        list[length++] = (struct ring_change){.kind = RING_JOIN, .node = *new};
        list[length++] =
            (struct ring_change){.kind = how == 2 ? RING_REMOVE : RING_LEAVE, .node = *old};
    }
    return member_commit_list(&w->kit.node[by].m, list, length, &plan) == 0;
}

/* Start a bootstrapped cluster and as many spare nodes. The first of those may hear of the ring before the bootstrap. */
static unsigned start_with_spares(struct world *w)
{
    unsigned members = 1 + (unsigned)draw(w, NODES / 2);

    start_cluster(w, members);
    if (draw(w, 2))
        start(w, members);
    require_bootstrapped(w, 0);
    for (unsigned i = 0; i < members; i++)
        w->node[i].disk.keys = true;
    w->loss = draw(w, 2) ? 0 : 1000000;
    for (unsigned i = members; i < 2 * members; i++)
        if (!w->kit.node[i].up)
            start(w, i);
    run(w, 5 * SECOND);
    return members;
}

/* One plan replaces up to all nodes. The old ones have unmarked rings, or die, or both. */
static void nodes_are_replaced(struct world *w)
{
    w->unmarked = draw(w, 2);
    unsigned members = start_with_spares(w);
    unsigned count = draw(w, 2) ? members : 1 + (unsigned)draw(w, members);
    bool die = count == members && draw(w, 2);

    REQUIRE(w, replace_nodes(w, draw(w, 2) && !die ? 0 : members, members, count, !die),
            "a plan is refused");
    for (unsigned i = 0; die && i < members; i++)
        stop(w, i);
    run(w, draw(w, 20 * SECOND));
    complete_change(w);
    heal(w);
    for (unsigned i = members; i < members + count && draw(w, 2); i++) {
        stop(w, i);
        start(w, i);
    }
    run(w, 30 * SECOND);
    if (group_bootstrap_is_lost(&w->node[members].bootstrap)) {
        REQUIRE(w, die, "the record counts as lost although its holders run");
        if (draw(w, 2)) {
            w->forced = true;
            group_bootstrap_force(&w->node[members].bootstrap, w->published = 7);
        } else {
            start(w, (unsigned)draw(w, members));
        }
    }
    require_bootstrapped(w, members);
}

/* The ring alone remembers the founding ID, after all members have lost their record and their replicas. */
static void all_records_are_lost(struct world *w)
{
    unsigned members = 1 + (unsigned)draw(w, 3);

    start_cluster(w, members);
    require_bootstrapped(w, 0);
    run(w, SECOND);
    for (unsigned i = 0; i < members; i++) {
        stop(w, i);
        w->node[i].disk = (struct disk){0};
        w->node[i].damaged = true;
    }
    start_cluster(w, members);
    require_bootstrapped(w, 0);
}

static const char *run_scenario(void (*scenario)(struct world *w), uint64_t seed)
{
    static struct world world;
    struct world *w = &world;

    memset(w, 0, sizeof *w);
    kit_init_sized(&w->kit, 4 * NODES, 0, seed);
    w->kit.user = w;
    w->kit.conf.q_bits = 3;
    w->kit.changes = true;
    w->stranger = NODES;
    w->loss = draw(w, 2) ? 0 : (uint32_t)draw(w, 600000);
    w->job_failures = draw(w, 4) ? 0 : 200000;
    w->delay_us = draw(w, 2) ? SECOND / 10 : 3 * SECOND;
    w->job_us = draw(w, 2) ? TICK_US : SECOND / 2;
    for (unsigned i = 0; i < NODES; i++) {
        kit_start(&w->kit, i);
        w->kit.node[i].up = false;
        w->node[i].world = w;
        w->node[i].databases = DATABASES;
    }
    scenario(w);
    for (unsigned i = 0; i < NODES; i++)
        buf_free(&w->node[i].ring);
    kit_free(&w->kit);
    return w->failure;
}

bool group_bootstrap_check(uint64_t seed, unsigned runs)
{
    static const struct {
        const char *name;
        void (*run)(struct world *w);
        unsigned weight;
    } scenarios[] = {
        {"faults at birth", faults_at_birth, 10},
        {"power cuts", power_cuts, 1},
        {"other databases", other_databases, 1},
        {"one node grows to three", start_alone_and_grow, 1},
        {"seedless node is wiped", seedless_node_is_wiped, 1},
        {"nodes are replaced", nodes_are_replaced, 5},
        {"all records are lost", all_records_are_lost, 1},
    };

    for (size_t i = 0; i < sizeof scenarios / sizeof scenarios[0]; i++) {
        uint64_t count = (uint64_t)runs * scenarios[i].weight;

        for (uint64_t s = seed; s < seed + count; s++) {
            const char *failure = run_scenario(scenarios[i].run, s);

            if (failure == NULL)
                continue;
            fprintf(stderr, "FAILED: %s, seed %llu: %s\n", scenarios[i].name, (unsigned long long)s,
                    failure);
            return false;
        }
        printf("%s: %llu runs passed\n", scenarios[i].name, (unsigned long long)count);
    }
    return true;
}

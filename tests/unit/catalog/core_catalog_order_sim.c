/* A simulator of the order of users: up to six hubs in virtual time, with wrong clocks. Clients change users, an operator edits the
 * files, and each node gets and reads those edits late. Storms lose, repeat and delay messages, split the network, crash hubs, wipe
 * disks and move the voters. Between storms nodes join and are removed. Every fourth seed also forces recoveries.
 *
 * The checkers: replicas with one stamp are equal; a change takes effect once if it is acknowledged, and never if it is refused; no
 * acknowledged withdrawal is undone, short of a forced recovery; in a calm, changes and edits succeed, and the hubs fall silent.
 * SEEDS sets the number of runs, and FIRST_SEED the first. */
#define CLOCKWISE_PLANTED_BUGS
#include "base/err.h"
#include "base/rand.h"
#include "base/varint.h"
#include "core/catalog/catalog_paxos.h"
#include "core/catalog/catalog_users.h"
#include "core/planted.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

enum { NODES = 6, VOTERS = 3, USERS = 3, PACKETS = 8192, IDS = 8192, VERSIONS = 512, TEXT = 128 };

enum { TICK_MS = 2, TIMEOUT_MS = 600, RETRY_MS = 20 };

#define LEDGER slice_str("ledger") /* a register to which each command appends its ID */

int sim_bug;

struct user {
    unsigned password; /* an ID; 0: the user does not exist */
    unsigned keys;
    bool is_limited; /* it has -flushdb, which no file has */
};

struct request {
    enum { NONE, NEW_PASSWORD, DELETE, CREATE, LIMIT, READ_FILES } kind;
    unsigned user, id;
    uint64_t since_ms;
    struct user before; /* as its last draft has found it */
};

struct node {
    enum { ABSENT, RUNNING, REMOVED } state;
    struct node_id id;
    struct catalog *catalog;
    struct catalog_sync *sync;
    struct catalog_paxos *paxos;
    uint64_t due_ms, skew_ms;
    unsigned side; /* of a partition */
    struct catalog_members members;

    struct buf disk, write;
    uint64_t position, vote, saved_vote, written_ms;
    bool reaches_head;

    unsigned file, read_file; /* versions */
    bool reading_due;
    struct request request;
};

struct packet {
    unsigned from, to;
    bool is_vote;
    uint64_t due_ms;
    struct buf bytes;
};

static struct {
    struct rand rand;
    uint64_t now_ms;
    bool storm, forces, may_wipe;
    bool forced_first_era;
    struct node nodes[NODES];
    uint16_t wanted[VOTERS];
    struct packet packets[PACKETS];
    size_t in_flight;

    struct user files[VERSIONS][USERS];
    unsigned version, last_id;
    unsigned unmirrored[USERS]; /* a password that a command has set, and no file has had */

    enum { OPEN, ACKNOWLEDGED, REFUSED } outcome[IDS];
    uint64_t acknowledged_at[IDS], withdrawn_at[IDS]; /* stamps */
    uint64_t limited_at[USERS];
    uint64_t highest_era; /* in the seeds without forced recoveries, only removals raise it */
    struct {
        uint64_t stamp, digest;
    } states[4 * IDS];
    size_t state_count;
    const char *violation;
} world;

static unsigned below(uint64_t bound)
{
    return (unsigned)rand_below(&world.rand, bound);
}

/* With an injected bug, only the checker with this message counts. */
static const char *expected;

static void require(bool holds, const char *violation)
{
    if (!holds && world.violation == NULL && (expected == NULL || strcmp(violation, expected) == 0))
        world.violation = violation;
}

static unsigned next_id(void)
{
    assert_true(world.last_id + 1 < IDS);
    return ++world.last_id;
}

#define FOR_NODES(n)                                                                               \
    for (struct node *n = next_running(world.nodes); (n) != NULL; (n) = next_running((n) + 1))

static struct node *next_running(struct node *n)
{
    while (n < world.nodes + NODES && n->state != RUNNING)
        n++;
    return n < world.nodes + NODES ? n : NULL;
}

static struct node *any_node(void)
{
    for (;;) {
        struct node *n = &world.nodes[below(NODES)];

        if (n->state == RUNNING)
            return n;
    }
}

static uint64_t stamp_of(const struct node *n)
{
    return catalog_order_of(n->catalog)->stamp;
}

/* Users and files. */

static struct slice name_of(unsigned user)
{
    return slice_of(&"abcdef"[user], 1);
}

static struct slice rules_of(struct user u, char text[TEXT])
{
    snprintf(text, TEXT, "on #%u ~%u resetchannels +@all%s", u.password, u.keys,
             u.is_limited ? " -flushdb" : "");
    return slice_str(u.password != 0 ? text : "");
}

static struct user user_in(const struct catalog *c, unsigned user)
{
    struct slice rules =
        catalog_users_unpack(catalog_register_value(c, CATALOG_USER, name_of(user))).rules;
    char text[TEXT];

    snprintf(text, sizeof text, "%.*s", (int)rules.len, (const char *)rules.data);
    const char *password = strchr(text, '#'), *keys = strchr(text, '~');

    require(password == strrchr(text, '#'), "a user has two passwords");
    return (struct user){password != NULL ? (unsigned)strtoul(password + 1, NULL, 10) : 0,
                         keys != NULL ? (unsigned)strtoul(keys + 1, NULL, 10) : 0,
                         strstr(text, "-flushdb") != NULL};
}

static struct catalog_files files_of(unsigned version, struct buf *users)
{
    char text[TEXT];

    for (unsigned i = 0; i < USERS; i++)
        if (world.files[version][i].password != 0)
            assert_true(buf_append_string(users, name_of(i)) == 0 &&
                        buf_append_string(users, rules_of(world.files[version][i], text)) == 0);
    return (struct catalog_files){slice_str("on nopass ~* &* +@all"), buf_slice(users), true};
}

/* The operator may also copy a password from a command into the file, and that password may be withdrawn by now. */
static void edit_file(unsigned user, unsigned kind)
{
    struct user *u = &world.files[world.version + 1][user];

    assert_true(world.version + 2 < VERSIONS);
    memcpy(world.files[world.version + 1], world.files[world.version], sizeof *world.files);
    world.version++;
    if (kind == 0) {
        u->password = 0;
    } else if (kind == 1 && u->password != 0) {
        u->keys = next_id();
    } else if (kind == 2 && u->password != 0 && world.unmirrored[user] != 0) {
        u->password = world.unmirrored[user];
        world.unmirrored[user] = 0;
    } else {
        u->password = next_id();
    }
}

/* Requests. */

static void draft_command(struct request *r, struct catalog_draft *d)
{
    struct slice ledger = catalog_draft_get(d, CATALOG_LAST_CHANGE, LEDGER);
    struct user u = r->before = user_in(d->base, r->user);
    struct buf value = {0};
    char text[TEXT];

    assert_true(ledger.len == 0 || buf_append(&value, ledger.data, ledger.len) == 0);
    assert_int_equal(buf_append_varint(&value, r->id), 0);
    catalog_draft_put(d, CATALOG_LAST_CHANGE, LEDGER, buf_slice(&value));
    buf_free(&value);
    /* A register that no later change writes again. */
    catalog_draft_put(d, CATALOG_LAST_CHANGE, slice_of(&r->id, sizeof r->id), LEDGER);
    if ((u.password == 0) != (r->kind == CREATE))
        return;
    u.password = r->kind == DELETE ? 0 : r->kind == LIMIT ? u.password : r->id;
    u.is_limited |= r->kind == LIMIT;
    catalog_users_put(d, name_of(r->user), (struct catalog_user){3, rules_of(u, text)});
}

static void draft(void *context, struct catalog_draft *d)
{
    struct node *n = context;
    struct buf users = {0};

    if (n->request.kind != READ_FILES) {
        draft_command(&n->request, d);
        return;
    }
    struct catalog_files files = files_of(n->read_file, &users);

    catalog_users_read_files(
        d, &files,
        &(struct catalog_reader){.node = slice_of(&n->id, sizeof n->id), .applies = true});
    buf_free(&users);
    for (unsigned i = 0; i < USERS && catalog_register_find(d->base, CATALOG_READING,
                                                            slice_of(&n->id, sizeof n->id)) == NULL;
         i++)
        require(catalog_register_find(d->writes, CATALOG_USER, name_of(i)) == NULL,
                "a first reading has changed a user");
}

static void done(void *context, int status)
{
    struct node *n = context;
    struct request r = n->request;

    n->request.kind = NONE;
    require(status == 0, "a draft has failed");
    if (r.kind == READ_FILES)
        return;
    world.outcome[r.id] = ACKNOWLEDGED;
    world.acknowledged_at[r.id] = stamp_of(n);
    if (r.before.password == 0)
        return;
    if ((r.kind == NEW_PASSWORD || r.kind == DELETE) && world.withdrawn_at[r.before.password] == 0)
        world.withdrawn_at[r.before.password] = stamp_of(n);
    if (r.kind == NEW_PASSWORD)
        world.unmirrored[r.user] = r.id;
}

static void draft_first(void *context, struct catalog_draft *d)
{
    (void)context;
    catalog_users_draft_first(d);
}

static unsigned submit(struct node *n, unsigned kind, unsigned user)
{
    n->request = (struct request){.kind = kind,
                                  .user = user,
                                  .id = kind != READ_FILES ? next_id() : 0,
                                  .since_ms = world.now_ms};
    catalog_paxos_request(n->paxos, world.now_ms);
    n->due_ms = 0;
    return n->request.id;
}

static void serve_requests(struct node *n)
{
    struct request *r = &n->request;

    if (r->kind != NONE && r->kind != READ_FILES && world.now_ms > r->since_ms + TIMEOUT_MS) {
        world.outcome[r->id] = catalog_paxos_cancel(n->paxos) == -ERR_UNAVAILABLE ? REFUSED : OPEN;
        r->kind = NONE;
        n->due_ms = 0;
    }
    if (r->kind == NONE && n->reading_due && stamp_of(n) != 0) {
        n->reading_due = false;
        n->read_file = n->file;
        submit(n, READ_FILES, 0);
    }
}

/* The checkers. */

static bool holds_at(uint64_t since, uint64_t stamp)
{
    return since != 0 && stamp >= since &&
           (!world.forces || catalog_order_era_start(since) == catalog_order_era_start(stamp));
}

static void check_ledger(const struct node *n)
{
    struct slice ledger = catalog_register_value(n->catalog, CATALOG_LAST_CHANGE, LEDGER);
    static uint8_t seen[IDS];

    memset(seen, 0, world.last_id + 1);
    for (uint64_t id; varint_take(&ledger, &id);) {
        require(seen[id]++ == 0, "a change has taken effect twice");
        require(world.outcome[id] != REFUSED, "a refused change has taken effect");
    }
    for (unsigned id = 1; id <= world.last_id; id++)
        require(seen[id] || !holds_at(world.acknowledged_at[id], stamp_of(n)),
                "an acknowledged change is lost");
}

/* A limit ends only with its user. So the checker follows each user from one change to the next. */
static void check_limits(const struct node *n)
{
    for (unsigned i = 0; i < USERS; i++) {
        struct user u = user_in(n->catalog, i);

        require(u.password == 0 || u.is_limited || world.limited_at[i] + 1 != stamp_of(n),
                "an edit has lifted a limit");
        world.limited_at[i] = u.is_limited ? stamp_of(n) : 0;
    }
}

static uint64_t digest_of(const struct node *n)
{
    uint64_t digest = 0;

    for (enum catalog_kind kind = 0; kind < CATALOG_KINDS; kind++)
        digest += catalog_register_usage(n->catalog, kind).digest;
    return digest;
}

/* Two hubs may complete a forced recovery, from copies that have different parts of the lost changes. Those then merge. */
static void check_replica(const struct node *n)
{
    uint64_t stamp = stamp_of(n), digest = digest_of(n);
    size_t i = world.state_count;

    if (catalog_order_revision(stamp) == 0 || catalog_order_newest(n->catalog) != stamp)
        return;
    while (i > 0 && world.states[i - 1].stamp != stamp)
        i--;
    if (i > 0) {
        require(world.states[i - 1].digest == digest ||
                    (world.forces && (catalog_order_era(stamp) > 1 || world.forced_first_era)),
                "two replicas with one stamp differ");
        return;
    }
    assert_true(world.state_count < sizeof world.states / sizeof *world.states);
    world.states[world.state_count].stamp = stamp;
    world.states[world.state_count++].digest = digest;
    require(world.forces || catalog_order_era(stamp) <= world.highest_era,
            "an era has begun although the voters have a majority");
    check_ledger(n);
    check_limits(n);
    for (unsigned user = 0; user < USERS; user++)
        require(!holds_at(world.withdrawn_at[user_in(n->catalog, user).password], stamp),
                "a withdrawn password is back");
}

/* The network and the disks. */

static void send_packet(struct node *n, unsigned to, bool is_vote, struct slice message)
{
    if (world.nodes[to].state != RUNNING || world.nodes[to].side != n->side)
        return;
    for (unsigned copies = world.storm && below(6) == 0 ? below(3) : 1; copies > 0; copies--) {
        assert_true(world.in_flight < PACKETS);
        struct packet *p = &world.packets[world.in_flight++];

        *p = (struct packet){(unsigned)(n - world.nodes),
                             to,
                             is_vote,
                             world.now_ms + below(world.storm && below(8) == 0 ? 150 : 5),
                             {0}};
        assert_int_equal(buf_append(&p->bytes, message.data, message.len), 0);
    }
}

/* Peer 0 is the hub itself. */
static int send_sync(void *context, uint32_t peer, struct slice message)
{
    send_packet(context, peer - 1, false, message);
    return 0;
}

static void send_vote(void *context, uint32_t member, struct slice message)
{
    send_packet(context, member, true, message);
}

static void deliver_packets(void)
{
    for (size_t i = world.in_flight; i-- > 0;) {
        struct packet p = world.packets[i];
        struct node *n = &world.nodes[p.to];

        if (p.due_ms > world.now_ms)
            continue;
        world.packets[i] = world.packets[--world.in_flight];
        if (n->state == RUNNING) {
            struct slice bytes = buf_slice(&p.bytes);

            require((p.is_vote
                         ? catalog_paxos_receive(n->paxos, p.from, bytes, world.now_ms)
                         : catalog_sync_receive(n->sync, p.from + 1, bytes, world.now_ms)) == 0,
                    "a message is refused");
            n->due_ms = 0;
            check_replica(n);
        }
        buf_free(&p.bytes);
    }
}

static void run_disk(struct node *n)
{
    const struct catalog_vote *vote = catalog_order_vote(n->catalog);
    uint64_t head = catalog_head(n->catalog);

    if (buf_len(&n->write) == 0 && (n->position < head || n->saved_vote != vote->serial)) {
        assert_int_equal(catalog_encode(n->catalog, &n->position,
                                        (struct catalog_texts){.all = true}, 2000, &n->write),
                         0);
        n->reaches_head = n->position == head;
        n->vote = vote->serial;
        assert_true(!n->reaches_head || catalog_order_encode_vote(n->catalog, &n->write) == 0);
        n->written_ms = world.now_ms + below(world.storm && below(4) == 0 ? 80 : 4);
    }
    if (buf_len(&n->write) == 0 || world.now_ms < n->written_ms)
        return;
    assert_int_equal(buf_append(&n->disk, buf_head(&n->write), buf_len(&n->write)), 0);
    buf_free(&n->write);
    if (n->reaches_head) {
        catalog_sync_saved(n->sync, n->position);
        catalog_paxos_saved(n->paxos, n->saved_vote = n->vote);
    }
    n->due_ms = 0;
}

/* Nodes. */

/* Gossip may also be slow to report a cut. */
static void learn_ring(struct node *n)
{
    struct catalog_members *m = &n->members;

    *m = (struct catalog_members){
        .count = NODES, .self = (uint32_t)(n - world.nodes), .wanted_count = VOTERS};
    memcpy(m->wanted, world.wanted, sizeof world.wanted);
    for (unsigned i = 0; i < NODES; i++) {
        m->at[i] = (struct catalog_member){world.nodes[i].id, world.nodes[i].state == RUNNING,
                                           world.nodes[i].side == n->side};
        catalog_sync_set_peer(n->sync, i + 1, m->at[i].exists && i != m->self);
    }
    catalog_paxos_set_members(n->paxos, m);
    n->due_ms = 0;
}

static void stop(struct node *n)
{
    catalog_paxos_free(n->paxos);
    catalog_sync_free(n->sync);
    catalog_free(n->catalog);
    buf_free(&n->write);
    n->paxos = NULL;
    n->sync = NULL;
    n->catalog = NULL;
}

static void restart(struct node *n)
{
    struct buf users = {0};
    struct slice node = slice_of(&n->id, sizeof n->id);
    struct catalog_files files = files_of(n->file, &users);

    stop(n);
    n->catalog = catalog_new(rand_next(&world.rand), NULL, NULL);
    assert_int_equal(catalog_merge(n->catalog, buf_slice(&n->disk), CATALOG_FROM_DISK), 0);
    n->position = catalog_head(n->catalog);
    n->saved_vote = 0;
    n->sync =
        catalog_sync_new(n->catalog, &(struct catalog_sync_conf){.context = n,
                                                                 .send = send_sync,
                                                                 .is_hub = true,
                                                                 .peers = 1 + NODES,
                                                                 .local_peers = 1,
                                                                 .seed = rand_next(&world.rand),
                                                                 .batch_bytes = 300,
                                                                 .probe_ms = RETRY_MS,
                                                                 .silence_ms = 100,
                                                                 .timeout_ms = 1000});
    n->paxos =
        catalog_paxos_new(n->catalog, &(struct catalog_paxos_conf){.context = n,
                                                                   .send = send_vote,
                                                                   .draft = draft,
                                                                   .done = done,
                                                                   .draft_first = draft_first,
                                                                   .node = n->id,
                                                                   .seed = rand_next(&world.rand),
                                                                   .retry_ms = RETRY_MS});
    if (stamp_of(n) == 0 && catalog_register_find(n->catalog, CATALOG_READING, node) == NULL)
        assert_int_equal(
            catalog_users_publish_files(n->catalog, node, &files, world.now_ms + n->skew_ms), 0);
    buf_free(&users);
    n->state = RUNNING;
    n->request.kind = NONE;
    n->reading_due = true;
    learn_ring(n);
}

static void move_voters(void)
{
    for (unsigned count = 0; count < VOTERS;) {
        uint16_t member = (uint16_t)(any_node() - world.nodes);
        bool is_new = true;

        for (unsigned i = 0; i < count; i++)
            is_new &= world.wanted[i] != member;
        if (is_new)
            world.wanted[count++] = member;
    }
}

static bool has_voter_without_vote(void)
{
    FOR_NODES (n) {
        const struct catalog_order *order = catalog_order_of(n->catalog);

        for (uint32_t i = 0; i < order->voter_count; i++)
            if (order->voters[i].id == 0)
                return true;
    }
    return false;
}

/* The worst moment: `n` has decided a change, and is cut off while one acceptor loses its disk. It is one disk in a storm, so a
 * voter with each acknowledged change remains. */
static void wipe_behind(struct node *n)
{
    struct node *victim = any_node();

    if (stamp_of(victim) + 1 != stamp_of(n) ||
        catalog_order_vote(victim->catalog)->accepted.number == 0 || below(4) != 0)
        return;
    world.may_wipe = false;
    world.highest_era += has_voter_without_vote();
    FOR_NODES (each)
        each->side = each == n;
    for (size_t i = world.in_flight; i-- > 0;) {
        if (&world.nodes[world.packets[i].from] == n) {
            buf_free(&world.packets[i].bytes);
            world.packets[i] = world.packets[--world.in_flight];
        }
    }
    buf_clear(&victim->disk);
    restart(victim);
}

static void disturb(void)
{
    struct node *n = any_node();

    if (below(50) == 0)
        restart(n);
    if (below(200) == 0) {
        FOR_NODES (each)
            each->side = below(4) == 0;
    }
    if (below(400) == 0)
        move_voters();
    if (below(20) == 0)
        learn_ring(n);
    if (world.may_wipe && below(3) == 0)
        wipe_behind(n);
    if (world.forces && below(300) == 0) {
        learn_ring(n);
        world.forced_first_era |= stamp_of(n) == 0;
        catalog_paxos_force(n->paxos, catalog_order_era(stamp_of(n)) + 1, world.now_ms);
    }
}

/* A call draws only one of its arguments, because compilers evaluate them in different orders. */
static void act(void)
{
    struct node *n = any_node();

    if (below(4) == 0 && n->request.kind == NONE) {
        unsigned kind = NEW_PASSWORD + below(4);

        submit(n, kind, below(USERS));
    }
    if (below(60) == 0) {
        unsigned user = below(USERS);

        edit_file(user, below(5));
    }
    if (below(30) == 0 && n->file < world.version)
        n->file += 1 + below(world.version - n->file);
    n->reading_due |= below(30) == 0;
}

static void step(bool acts)
{
    world.now_ms += TICK_MS;
    if (acts)
        act();
    if (world.storm)
        disturb();
    deliver_packets();
    FOR_NODES (n) {
        serve_requests(n);
        run_disk(n);
        if (n->due_ms > world.now_ms)
            continue;
        uint64_t due_ms = catalog_paxos_turn(n->paxos, world.now_ms);

        check_replica(n);
        n->due_ms = catalog_sync_turn(n->sync, world.now_ms);
        n->due_ms = due_ms < n->due_ms ? due_ms : n->due_ms;
    }
}

static bool is_silent(void)
{
    FOR_NODES (n)
        if (n->due_ms != CATALOG_NEVER || n->request.kind != NONE || n->reading_due ||
            buf_len(&n->write) > 0)
            return false;
    return world.in_flight == 0;
}

static void settle(void)
{
    world.storm = false;
    FOR_NODES (n)
        n->side = 0;
    FOR_NODES (n)
        learn_ring(n);
    for (int i = 0; i < 5000 && !is_silent(); i++)
        step(false);
    require(is_silent(), "a hub stays busy");
    FOR_NODES (n) {
        const struct catalog_order *order = catalog_order_of(n->catalog);
        struct catalog_status status = {0};

        catalog_paxos_status(n->paxos, &status);
        require(order->stamp == stamp_of(any_node()) && digest_of(n) == digest_of(any_node()),
                "the replicas differ in a calm");
        require(world.forces || catalog_order_newest(n->catalog) == order->stamp,
                "a replica stays incomplete");
        require(world.forces || (status.voter_count == VOTERS && status.voters_up == VOTERS),
                "the wanted voters lack their votes");
    }
    check_ledger(any_node());
}

/* A crash during a forced recovery can leave a part of its era, which takes another one. */
static void finish_recoveries(void)
{
    struct node *n = any_node();

    if (!world.forces)
        return;
    world.storm = false;
    FOR_NODES (each)
        each->side = 0;
    FOR_NODES (each)
        learn_ring(each);
    for (int i = 0; i < 500; i++)
        step(false);
    catalog_paxos_force(n->paxos, catalog_order_era(stamp_of(n)) + 1, world.now_ms);
    n->due_ms = 0;
}

static void check_progress(void)
{
    unsigned user = below(USERS), ids[NODES] = {0};

    FOR_NODES (n) {
        n->file = world.version;
        n->reading_due = true;
    }
    settle();
    FOR_NODES (n)
        ids[n - world.nodes] = submit(n, CREATE, user);
    settle();
    FOR_NODES (n)
        require(world.outcome[ids[n - world.nodes]] == ACKNOWLEDGED, "a change fails in a calm");
    struct node *reader = any_node();

    edit_file(user, 3);
    reader->file = world.version;
    reader->reading_due = true;
    settle();
    require(user_in(any_node()->catalog, user).password ==
                world.files[world.version][user].password,
            "a new password in a file has no effect");
}

/* A new node comes with any earlier file. Those that are removed may be all the voters but one. */
static void change_ring(void)
{
    unsigned running = 0;

    for (struct node *n = world.nodes; n < world.nodes + NODES; n++) {
        if (n->state == ABSENT && below(2) == 0) {
            n->file = below(world.version + 1);
            restart(n);
        }
        running += n->state == RUNNING;
    }
    settle();
    for (; running > VOTERS && below(3) == 0; running--) {
        struct node *n = any_node();

        stop(n);
        n->state = REMOVED;
        world.highest_era = catalog_order_era(stamp_of(any_node())) + 1;
    }
    move_voters();
    settle();
    world.highest_era = catalog_order_era(stamp_of(any_node()));
}

/* Before the order, a node with a wrong clock has replaced the password that all files have. */
static void begin(void)
{
    char text[TEXT];

    for (unsigned i = 0; i < USERS; i++)
        world.files[0][i].password = next_id();
    for (int i = 0; i < NODES; i++) {
        world.nodes[i].id.b[0] = (uint8_t)(i + 1);
        world.nodes[i].skew_ms = below(2) == 0 ? below(1000) : (uint64_t)below(1000) << 32;
        world.wanted[i % VOTERS] = i % VOTERS;
    }
    for (unsigned i = 0, count = VOTERS + below(2); i < count; i++)
        restart(&world.nodes[i]);
    FOR_NODES (n)
        learn_ring(n);
    struct node *n = any_node();
    struct catalog_draft d = catalog_draft_begin(n->catalog, 1);

    catalog_users_put(
        &d, name_of(0),
        (struct catalog_user){0, rules_of((struct user){.password = next_id()}, text)});
    assert_int_equal(catalog_register_set(n->catalog, CATALOG_USER, name_of(0),
                                          catalog_draft_get(&d, CATALOG_USER, name_of(0)),
                                          n->skew_ms),
                     0);
    catalog_draft_free(&d);
    while (n->position < catalog_head(n->catalog) || buf_len(&n->write) > 0) {
        world.now_ms++;
        run_disk(n);
    }
    world.withdrawn_at[world.files[0][0].password] = CATALOG_FIRST_STAMP;
    world.highest_era = 1;
}

/* Returns the first violation, or NULL. */
static const char *run(uint64_t seed)
{
    memset(&world, 0, sizeof world);
    rand_seed(&world.rand, seed);
    world.forces = seed % 4 == 0;
    begin();
    for (int phase = 0; phase < 3 && world.violation == NULL; phase++) {
        world.storm = true;
        world.may_wipe = phase > 0;
        for (int i = 0; i < 1500 && world.violation == NULL; i++)
            step(true);
        finish_recoveries();
        settle();
        if (world.violation == NULL)
            check_progress();
        if (world.violation == NULL)
            change_ring();
    }
    for (struct node *n = world.nodes; n < world.nodes + NODES; n++) {
        stop(n);
        buf_free(&n->disk);
    }
    while (world.in_flight > 0)
        buf_free(&world.packets[--world.in_flight].bytes);
    return world.violation;
}

static unsigned long setting(const char *name, unsigned long otherwise)
{
    const char *text = getenv(name);

    return text != NULL ? strtoul(text, NULL, 10) : otherwise;
}

static void no_acknowledged_withdrawal_is_undone(void **state)
{
    unsigned long first = setting("FIRST_SEED", 1), seeds = setting("SEEDS", 100);

    (void)state;
    for (unsigned long seed = first; seed < first + seeds; seed++)
        if (run(seed) != NULL)
            fail_msg("seed %lu: %s", seed, world.violation);
}

/* In this seed a hub applies the change, restarts, merges other registers, and applies it again. */
static void a_forced_first_era_converges(void **state)
{
    (void)state;
    assert_null(run(2268));
    assert_true(world.forced_first_era);
}

static void find_bug(int bug, const char *name, const char *checker)
{
    uint64_t seed = 1;

    expected = checker;
    for (sim_bug = bug; seed <= 400 && run(seed) == NULL;)
        seed++;
    sim_bug = BUG_NONE;
    expected = NULL;
    if (world.violation == NULL)
        fail_msg("%s: no seed fails with '%s'", name, checker);
    print_message("%s: seed %u: %s\n", name, (unsigned)seed, world.violation);
}

static void each_injected_bug_is_found(void **state)
{
    (void)state;
#define X(name, text, checker) find_bug(BUG_##name, #name, checker);
#include "core/planted_order.def"
#undef X
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(no_acknowledged_withdrawal_is_undone),
        cmocka_unit_test(a_forced_first_era_converges),
        cmocka_unit_test(each_injected_bug_is_found),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

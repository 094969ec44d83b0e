/* Staged races between data centres. Each has a cluster of its own, in which nothing else goes wrong, and ends with the final
 * checks of any run. A seed plays one of them. See datacenters.h. */
#include "tests/sim/datacenters/datacenters.h"

#include "base/check.h"
#include "base/err.h"
#include "core/available/object/horizon.h"
#include "tests/sim/mergeable/history.h"
#include "tests/sim/mergeable/mergeable.h"

/* Keys of sim_make_keys(). */
enum { LOOSE = 0, STRICT = 2, OTHER_STRICT = 3, THIRD_STRICT = 6 };

#define FOREVER SEC(1000)

static void pass(struct sim *s, uint64_t duration)
{
    sim_run_until(s, s->now + duration);
}

/* The node at a place of the key's extended preference list in a data centre. */
static unsigned replica(const struct sim *s, unsigned dc, unsigned k, unsigned place)
{
    unsigned first = s->dcs->dc[dc].first;
    const struct ring_walk *walk = &s->node[first].index.walk[s->key[k].partition];

    ASSERT(place < walk->count);
    return node_at(s, first, walk->member[place]);
}

static void write_at(struct sim *s, unsigned node, unsigned k, bool delete)
{
    s->checks_failed = 0;
    client_check_write(s, k, node, delete);
    client_check_wait(s);
    if (s->checks_failed != 0)
        sim_fail(s, "%s cannot be written at node %u", s->key[k].name, node);
}

/* check.c judges the replies. */
static void keep_reading(struct sim *s, unsigned dc, unsigned k, uint64_t duration)
{
    for (uint64_t end = s->now + duration; s->now < end; pass(s, MS(100)))
        client_check_one(s, k, dc_pick_node(s, s->dcs->dc[dc].first), 0);
    client_check_wait(s);
}

/* Cut a node off from the other nodes of its data centre, or from all remote ones. */
static void sever(struct sim *s, unsigned node, bool remote, uint64_t duration)
{
    for (unsigned n = 0; n < s->nodes; n++) {
        if (n == node || node_is_remote(s, node, n) != remote)
            continue;
        fault_sever(s, node, n, duration);
        fault_sever(s, n, node, duration);
    }
}

static void deafen(struct sim *s, unsigned dc, uint64_t duration)
{
    FOR_DC_NODES (s, dc, n)
        s->dcs->node[n].deaf_until = s->now + duration;
}

/* Both sides create, change and delete keys during a cut that outlasts hints and the watermark's distance. */
static void play_cut(struct sim *s)
{
    client_check_write(s, STRICT, replica(s, 0, STRICT, 0), false);
    pass(s, MS(1)); /* the key is written again while it is being shipped */
    write_at(s, replica(s, 0, STRICT, 0), STRICT, false);
    write_at(s, replica(s, 1, LOOSE, 0), LOOSE, false);
    pass(s, 2 * s->repair_interval_us);
    admin_cut(s, 0, 1, FOREVER);
    if (sim_percent(s, 70))
        admin_cut(s, 1, 0, FOREVER);
    write_at(s, replica(s, 1, STRICT, 1), STRICT, true);
    for (unsigned dc = 0; dc < 2; dc++) {
        write_at(s, replica(s, dc, LOOSE, 2), LOOSE, false);
        write_at(s, replica(s, dc, LOOSE, 0), dc == 0 ? OTHER_STRICT : THIRD_STRICT, false);
    }
    pass(s, s->dcs->detect_us + dc_long_us(s));
}

static void read_after(struct sim *s, unsigned node, const struct request *read, int expected)
{
    static struct object o;
    static char context[LIMIT_CONTEXT_TEXT];
    struct slice object = slice_of(read->reply_object->bytes, read->reply_object->len);
    struct bits seen, siblings;

    ASSERT(read->status == 0 && object_open(&o, object) == 0);
    int len = causal_to_text(&o.causal, o.key, context, sizeof context);

    ASSERT(len > 0);
    struct request *r = client_check_after(s, read->key, node, slice_of(context, (size_t)len));

    oracle_seen(s, read->key, object, &seen, &siblings, &r->due);
    client_check_wait(s);
    if (r->status != expected)
        sim_fail(s, "a read with AFTER at node %u ends with status %d instead of %d", node,
                 r->status, expected);
}

/* AFTER fails during a cut, fetches what has not been shipped, and accepts the context of a purged key. */
static void play_after(struct sim *s)
{
    unsigned writer = replica(s, 0, STRICT, 0), reader = dc_pick_node(s, s->dcs->dc[1].first);

    s->remote_repair_paused = true;
    admin_isolate(s, 0, SEC(3));
    sever(s, writer, true, SEC(12));
    write_at(s, writer, STRICT, false);
    const struct request *read = client_check_one(s, STRICT, writer, 0);

    client_check_wait(s);
    read_after(s, reader, read, -ERR_BEHIND);
    pass(s, SEC(6));
    read_after(s, reader, read, 0);
    s->remote_repair_paused = false;
    write_at(s, reader, STRICT, true);
    pass(s, SEC(5));
    check_wait_until_none(s, check_leftover, SEC(120));
    read_after(s, reader, read, 0);
}

/* A joining data centre reaches only a primary that has missed a write. Then it is cut off for long. At last
 * only a node that is down keeps it from becoming active. */
static void play_join(struct sim *s)
{
    unsigned stale = replica(s, 0, STRICT, 0);

    sever(s, stale, false, SEC(12));
    for (unsigned place = 1; place < DC_REPLICAS; place++)
        sever(s, replica(s, 0, STRICT, place), true, FOREVER);
    pass(s, SEC(2));
    write_at(s, replica(s, 0, STRICT, 1), STRICT, false);
    gossip_raise(s, stale, 1, DATACENTER_JOINING);
    keep_reading(s, 1, STRICT, SEC(10));
    admin_isolate(s, 1, FOREVER);
    keep_reading(s, 1, STRICT, dc_long_us(s));
    node_crash(s, replica(s, 1, STRICT, 2));
    node_gossip(s, replica(s, 1, STRICT, 2), MEMBER_FAULTY);
    net_heal(s);
    keep_reading(s, 1, STRICT, SEC(8));
}

/* A node joins a ring and is cut off at once. The other data centre hears of that ring only much later. */
static void play_ring(struct sim *s)
{
    const struct dc *dc = &s->dcs->dc[1];

    deafen(s, 0, dc_long_us(s));
    ASSERT(change_commit(s, dc->first, CHANGE_JOIN, 0));
    sever(s, dc->first + dc->initial_nodes, false, FOREVER);
    sever(s, dc->first + dc->initial_nodes, true, FOREVER);
    write_at(s, replica(s, 0, STRICT, 0), STRICT, false);
    pass(s, dc_long_us(s) + 3 * s->repair_interval_us + SEC(2));
}

/* A data centre is removed while another one still takes its writes. It returns with a value that has been purged. */
static void play_removal(struct sim *s)
{
    write_at(s, replica(s, 0, STRICT, 0), STRICT, false);
    pass(s, SEC(1));
    s->dcs->dc[2].destroyed = true;
    admin_cut(s, 0, 2, FOREVER);
    admin_cut(s, 2, 0, FOREVER);
    deafen(s, 1, dc_long_us(s));
    deafen(s, 2, FOREVER);
    gossip_raise(s, s->dcs->dc[0].first, 2, DATACENTER_REMOVED);
    write_at(s, replica(s, 2, OTHER_STRICT, 0), OTHER_STRICT, false);
    pass(s, dc_long_us(s) - SEC(1));
    admin_isolate(s, 2, FOREVER);
    write_at(s, replica(s, 0, STRICT, 0), STRICT, true);
    write_at(s, replica(s, 2, THIRD_STRICT, 0), THIRD_STRICT, false);
    for (uint64_t end = s->now + SEC(60); !bits_has(&s->key[STRICT].buried, 0); pass(s, MS(100)))
        if (s->now > end)
            sim_fail(s, "no tombstone is purged after a forced removal");
    net_heal(s);
    keep_reading(s, 2, STRICT, SEC(2));
}

/* A data centre leaves with a write whose hint has expired. Repair lags, and one node does not know that it leaves. */
static void play_drain(struct sim *s)
{
    unsigned first = replica(s, 1, STRICT, 0), unaware = replica(s, 1, STRICT, 1);

    pass(s, 3 * s->repair_interval_us);
    s->remote_repair_paused = true;
    admin_isolate(s, 1, MS(s->hint_age_ms) + SEC(1));
    write_at(s, first, STRICT, false);
    pass(s, MS(s->hint_age_ms) + SEC(2));
    s->dcs->node[unaware].deaf_until = s->now + SEC(1);
    gossip_raise(s, first, 1, DATACENTER_LEAVING);
    client_check_write(s, STRICT, unaware, true);
    pass(s, SEC(8));
}

/* A data centre leaves while only a fallback has a write, and no hint for it. */
static void play_fallback(struct sim *s)
{
    unsigned fallback = replica(s, 1, LOOSE, DC_REPLICAS);
    uint64_t apart_us = MS(s->hint_age_ms) + SEC(3);

    sever(s, fallback, false, apart_us);
    sever(s, fallback, true, apart_us);
    pass(s, SEC(2));
    write_at(s, fallback, LOOSE, false);
    pass(s, apart_us - SEC(3));
    /* A stale vnode gives nothing to another data centre before it has been compared locally. */
    s->repair_paused = sim_percent(s, 50);
    if (s->repair_paused)
        s->node[fallback].disk.vnode[s->key[LOOSE].partition].standing = STANDING_AWAY;
    pass(s, SEC(1));
    gossip_raise(s, fallback, 1, DATACENTER_LEAVING);
    pass(s, SEC(10));
    s->repair_paused = false;
}

/* The write stays younger than a watermark can be, and the fallback keeps it to itself. */
static void prepare_fallback(struct sim *s)
{
    s->rule[0].w = 1;
    s->hint_age_ms = 14000;
    s->conf.late_after_ms = horizon_late_after(s->hint_age_ms);
    s->surplus_us = SEC(24);
}

/* During a cut, the hint of a write expires and its worker restarts. Or its node is removed with the hint. */
static void play_gap(struct sim *s)
{
    unsigned writer = replica(s, 0, STRICT, 0), first = s->dcs->dc[0].first;

    if (writer == first) /* the final checks need it */
        writer = replica(s, 0, STRICT, 1);
    check_wait_until_none(s, loss_find_gap, SEC(60));
    admin_isolate(s, 0, FOREVER);
    write_at(s, writer, STRICT, false);
    if (sim_percent(s, 50)) {
        ASSERT(change_commit(s, first, CHANGE_REMOVE, writer - first));
        pass(s, SEC(20));
        return;
    }
    pass(s, MS(s->hint_age_ms) + SEC(1));
    worker_crash(s, writer, worker_of_key(s, writer, STRICT));
    worker_start(s, writer, worker_of_key(s, writer, STRICT));
    pass(s, SEC(1));
}

/* The hint of a fallback's write expires during a cut. Only the fallback's link returns, perhaps after its vnode is gone. */
static void play_fallback_gap(struct sim *s)
{
    unsigned fallback = replica(s, 0, LOOSE, DC_REPLICAS);
    uint64_t cut_us = sim_percent(s, 50) ? MS(s->hint_age_ms) + SEC(4) : s->surplus_us + SEC(12);

    check_wait_until_none(s, loss_find_gap, SEC(60));
    FOR_DC_NODES (s, 0, n)
        sever(s, n, true, n == fallback ? cut_us : FOREVER);
    sever(s, fallback, false, SEC(4));
    pass(s, SEC(2));
    write_at(s, fallback, LOOSE, false);
    pass(s, cut_us - SEC(3));
    /* The key's remote replicas are out of sync, and the fallback keeps its vnode, while its own partitions are compared. */
    s->repair_paused = cut_us < s->surplus_us;
    for (unsigned place = 0; s->repair_paused && place < DC_REPLICAS; place++)
        disk_forget(s, replica(s, 1, LOOSE, place), LOOSE);
    pass(s, SEC(23));
    s->repair_paused = false;
}

/* All replicas of a key in one data centre lose it, perhaps during a cut. */
static void play_lost(struct sim *s)
{
    write_at(s, replica(s, 0, STRICT, 0), STRICT, false);
    pass(s, 2 * s->repair_interval_us + SEC(2));
    if (sim_percent(s, 50))
        admin_isolate(s, 1, SEC(12));
    for (unsigned place = 0; place < DC_REPLICAS; place++)
        disk_forget(s, replica(s, 1, STRICT, place), STRICT);
    s->calm = false;
    keep_reading(s, 1, STRICT, SEC(20));
}

/* A write reaches a quorum through the second primary. The first one, which has missed it, coordinates an update. */
static void play_relay(struct sim *s)
{
    unsigned first = replica(s, 1, STRICT, 0), relay = replica(s, 1, STRICT, 1);

    s->repair_paused = s->remote_repair_paused = true;
    sever(s, first, true, FOREVER);
    pass(s, SEC(4));
    for (int round = 0; round < 6; round++) {
        client_check_attempt(s, history_draw_write(s, STRICT), first);
        client_check_wait(s);
        fault_sever(s, relay, first, MS(240));
        client_check_attempt(s, history_draw_write(s, STRICT), replica(s, 0, STRICT, 0));
        pass(s, MS(200));
        client_check_attempt(s, history_draw_write(s, STRICT), first);
        pass(s, SEC(1));
    }
}

static void prepare_relay(struct sim *s)
{
    s->mergeable = true;
    s->sync_us = MS(1);
    s->net.wan_us[0][1] = s->net.wan_us[1][0] = MS(10);
}

static void raise_score(struct sim *s, unsigned dc, unsigned member)
{
    struct model_request request = {
        1, {{.op = MODEL_INCREMENT, .type = MERGEABLE_ZSET, .member = member, .value = 3}}};

    client_check_attempt(s, history_add_write(s, LOOSE, request), replica(s, dc, LOOSE, 0));
}

/* One data centre or both write a sorted set several times in each round trip. Only edits may cross. */
static void play_busy(struct sim *s)
{
    for (unsigned member = 0; member < MODEL_MEMBERS; member++) {
        raise_score(s, 0, member);
        client_check_wait(s);
    }
    pass(s, SEC(8));
    s->remote_repair_paused = true;
    pass(s, SEC(4));
    s->dcs->ships_edits = !s->options.cold;
    for (unsigned i = 0; i < 100; i++) {
        raise_score(s, i & s->options.seed & 1, (unsigned)sim_range(s, 0, MODEL_MEMBERS - 1));
        pass(s, MS(50));
    }
    s->dcs->ships_edits = false;
    client_check_wait(s);
}

static void prepare_busy(struct sim *s)
{
    prepare_relay(s);
    s->net.wan_us[0][1] = s->net.wan_us[1][0] = MS(80);
}

#define LAYOUT(dcs, joins, goes, dies, ...)                                                        \
    {                                                                                              \
        .count = dcs, .joiner = joins, .leaver = goes, .doomed = dies, __VA_ARGS__                 \
    }
#define PLAIN(...) LAYOUT(2, DC_NONE, DC_NONE, DC_NONE, __VA_ARGS__)

static const struct scene {
    const char *name;
    void (*play)(struct sim *s);
    void (*prepare)(struct sim *s);
    struct layout layout;
} scenes[] = {
    {"cut", play_cut, NULL, PLAIN(.initial_nodes = {3, 4})},
    {"after", play_after, NULL, PLAIN(.initial_nodes = {3, 4})},
    {"relay", play_relay, prepare_relay, PLAIN(.initial_nodes = {3, 3})},
    {"busy", play_busy, prepare_busy, PLAIN(.initial_nodes = {3, 3})},
    {"ring", play_ring, NULL, PLAIN(.initial_nodes = {3, 3}, .spares = {0, 1})},
    {"join", play_join, NULL, LAYOUT(2, 1, DC_NONE, DC_NONE, .initial_nodes = {3, 3})},
    {"drain", play_drain, NULL, LAYOUT(2, DC_NONE, 1, DC_NONE, .initial_nodes = {3, 3})},
    {"fallback", play_fallback, prepare_fallback,
     LAYOUT(2, DC_NONE, 1, DC_NONE, .initial_nodes = {3, 4})},
    {"gap", play_gap, NULL, PLAIN(.initial_nodes = {4, 3})},
    {"fallback-gap", play_fallback_gap, prepare_fallback, PLAIN(.initial_nodes = {4, 3})},
    {"lost", play_lost, NULL, PLAIN(.initial_nodes = {3, 4})},
    {"removal", play_removal, NULL, LAYOUT(3, DC_NONE, DC_NONE, 2, .initial_nodes = {3, 3, 3})},
};
enum { SCENES = sizeof scenes / sizeof scenes[0] };

static const struct scene *find_scene(const char *name)
{
    for (int i = 0; i < SCENES; i++)
        if (strcmp(scenes[i].name, name) == 0)
            return &scenes[i];
    return NULL;
}

bool sim_has_scene(const char *name)
{
    return find_scene(name) != NULL;
}

uint64_t scenes_run(const struct sim_options *options)
{
    /* Every fourth seed alone also meets all of them. */
    uint64_t turn = options->seed + options->seed / SCENES;
    const struct scene *scene =
        options->scene != NULL ? find_scene(options->scene) : &scenes[turn % SCENES];
    struct sim *s = dcs_create(options, &scene->layout, 1);

    s->chaos = false;
    if (scene->prepare != NULL)
        scene->prepare(s);
    dcs_boot(s);
    sim_trace(s, scene->name, 0, 0, 0);
    scene->play(s);
    return dcs_finish(s);
}

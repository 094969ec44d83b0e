/* Staged faults around one large hash. Each scene keeps a failure that random faults need thousands of seeds to find. The
 * checkers of history.c run throughout. */
#include "tests/sim/mergeable/mergeable.h"

#include "base/check.h"
#include "base/err.h"
#include "core/available/large/large.h"
#include "tests/sim/mergeable/relaxed.h"
#include "tests/sim/pages.h"
#include "tests/sim/repair.h"

#include <stdlib.h>

/* Places in the key's extended preference list. */
enum { FIRST, SECOND, THIRD, FALLBACK, LAST_FALLBACK, NODES };

enum { KEY = 0, FILLED = MODEL_MEMBERS / 2, LAST_MEMBER = MODEL_MEMBERS - 1 };

#define PLACE(place) (1u << (place))
#define PRIMARIES    (PLACE(FIRST) | PLACE(SECOND) | PLACE(THIRD))
#define ALL_NODES    (PLACE(NODES) - 1)

/* Longer than hints are kept, and than the horizon needs to pass a write. */
#define LONG_US SEC(20)

static unsigned node_of(const struct sim *s, unsigned place)
{
    return s->node[0].index.walk[s->key[KEY].partition].member[place];
}

static void pass_time(struct sim *s, uint64_t duration_us)
{
    sim_run_until(s, s->now + duration_us);
}

/* Start the nodes at these places, and crash the others. */
static void run_only(struct sim *s, unsigned places)
{
    for (unsigned place = 0; place < NODES; place++)
        if (s->node[node_of(s, place)].up != ((places & PLACE(place)) != 0))
            (places & PLACE(place) ? node_start : node_crash)(s, node_of(s, place));
    pass_time(s, SEC(2));
}

static const struct request *await_success(struct sim *s)
{
    const struct request *r = s->request[s->request_count - 1];

    client_check_wait(s);
    if (!r->replied || r->status != 0)
        sim_fail(s, "request %u of the scene failed with %s", r->token,
                 r->replied ? err_name(r->status) : "no reply");
    return r;
}

static void run_on_type(struct sim *s, unsigned place, enum mergeable_type type, enum model_op op,
                        unsigned member)
{
    struct model_request request = {1, {{.op = op, .type = type, .member = member, .value = 7}}};

    client_check_attempt(s, history_add_write(s, KEY, request), node_of(s, place));
    await_success(s);
}

static void run_command(struct sim *s, unsigned place, enum model_op op, unsigned member)
{
    run_on_type(s, place, MERGEABLE_HASH, op, member);
}

static void set_members(struct sim *s, unsigned place, unsigned first, unsigned end)
{
    for (unsigned member = first; member < end; member++)
        run_command(s, place, MODEL_ASSIGN, member);
}

/* Returns the whole value, as wire_describe() does. */
static const char *expect_member(struct sim *s, unsigned place, unsigned replicas, unsigned member)
{
    static char found[MODEL_TEXT];
    char wanted[MODEL_TEXT] = "";

    client_check_one(s, KEY, node_of(s, place), replicas);
    const struct blob *object = await_success(s)->reply_object;

    wire_describe(s, KEY, slice_of(object->bytes, object->len), node_wall_ms(s, 0), found);
    model_print(wanted, " %s=", model_name(MERGEABLE_HASH, member));
    if (strstr(found, wanted) == NULL)
        sim_fail(s, "the scene has lost an acknowledged member, and ends with \"%s\"", found);
    return found;
}

/* The coordinator of a read with blocking repair cannot get the pages, so a fallback must count in its place. */
static void play_lagging_reader(struct sim *s)
{
    run_only(s, PLACE(FIRST) | PLACE(SECOND));
    set_members(s, FIRST, FILLED, MODEL_MEMBERS);
    s->pages_stalled = 1u << node_of(s, THIRD);
    run_only(s, ALL_NODES);
    expect_member(s, THIRD, 3, LAST_MEMBER);
}

/* Afterwards the write has one copy at the first primary, and a patch at a fallback. All nodes are down. */
static void write_with_patch(struct sim *s)
{
    run_only(s, PLACE(FIRST) | PLACE(FALLBACK));
    run_command(s, FIRST, MODEL_INCREMENT, LAST_MEMBER);
    run_only(s, 0);
}

/* The only copy of a write is a patch, which reaches the primaries from behind their horizon. */
static void play_late_patch(struct sim *s)
{
    s->skips_census = s->options.seed % 2 == 1;
    write_with_patch(s);
    disk_wipe(s, node_of(s, FIRST));
    run_only(s, PRIMARIES);
    pass_time(s, LONG_US);
    run_only(s, ALL_NODES);
    pass_time(s, LONG_US);
    expect_member(s, FIRST, 3, LAST_MEMBER);
}

/* Such a patch reaches each primary while that is stale. */
static void play_stale_primaries(struct sim *s)
{
    disk_backup(s, node_of(s, FIRST));
    write_with_patch(s);
    disk_restore(s, node_of(s, FIRST));
    pass_time(s, LONG_US);
    for (unsigned place = FIRST; place <= THIRD; place++)
        fault_cut(s, node_of(s, place), node_of(s, (place + 1) % 3), LONG_US);
    run_only(s, ALL_NODES);
    pass_time(s, 2 * LONG_US);
    expect_member(s, FIRST, 3, LAST_MEMBER);
}

/* A DEL has seen a patch, but not the earlier writes of its coordinator. In odd seeds, the patch has moved into pages. */
static void play_deleted_patch(struct sim *s)
{
    run_only(s, PLACE(FIRST) | PLACE(LAST_FALLBACK));
    set_members(s, FIRST, FILLED, LAST_MEMBER);
    write_with_patch(s);
    run_only(s, PLACE(SECOND) | PLACE(THIRD) | PLACE(FALLBACK));
    pass_time(s, SEC(8));
    expect_member(s, SECOND, 2, LAST_MEMBER);
    set_members(s, SECOND, 0, s->options.seed % 2 * FILLED);
    run_command(s, SECOND, MODEL_DEL, 0);
    run_only(s, ALL_NODES);
    pass_time(s, LONG_US);
    expect_member(s, FIRST, 3, FILLED);
}

static void end_stall(struct sim *s, const struct event *e)
{
    (void)e;
    s->pages_stalled = 0;
}

/* A DEL resets a run that another primary continues meanwhile. Only a fallback's copy of the DEL survives. */
static void play_removed_tree(struct sim *s)
{
    run_command(s, FIRST, MODEL_INCREMENT, LAST_MEMBER);
    set_members(s, FIRST, 0, LAST_MEMBER);
    pass_time(s, SEC(1));
    s->amnesiacs = 1u << node_of(s, SECOND);
    run_only(s, PLACE(SECOND) | PLACE(FALLBACK));
    s->pages_stalled = 1u << node_of(s, FALLBACK);
    sim_after(s, MS(700), end_stall, NULL, 0, 0);
    run_command(s, SECOND, MODEL_DEL, 0);
    run_only(s, 0);
    disk_wipe(s, node_of(s, SECOND));
    run_only(s, PLACE(FIRST) | PLACE(THIRD));
    run_command(s, FIRST, MODEL_INCREMENT, LAST_MEMBER);
    run_only(s, ALL_NODES);
    pass_time(s, LONG_US);
    if (strstr(expect_member(s, FIRST, 3, LAST_MEMBER), "expiry 0 w=7") == NULL)
        sim_fail(s, "the scene has lost an acknowledged DEL");
}

/* With N=2, the second primary lags during a write. Then the first one loses its disk. */
static void play_two_primaries(struct sim *s)
{
    run_only(s, ALL_NODES & ~PLACE(SECOND));
    set_members(s, FIRST, FILLED, LAST_MEMBER);
    s->pages_stalled = 1u << node_of(s, SECOND);
    s->repair_paused = true;
    run_only(s, ALL_NODES);
    run_command(s, FIRST, MODEL_INCREMENT, LAST_MEMBER);
    pass_time(s, SEC(3));
    run_only(s, 0);
    disk_wipe(s, node_of(s, FIRST));
    s->pages_stalled = 0;
    run_only(s, ALL_NODES);
    pass_time(s, LONG_US);
    expect_member(s, SECOND, 1, LAST_MEMBER);
}

/* With these leaves the hash fits a fallback. One gets it with a write, and the other from that one. */
static void play_fallbacks_hold(struct sim *s)
{
    run_only(s, PLACE(FIRST) | PLACE(FALLBACK + s->options.seed % 2));
    run_command(s, FIRST, MODEL_INCREMENT, LAST_MEMBER);
    run_only(s, 0);
    run_only(s, ALL_NODES & ~PRIMARIES);
    expect_member(s, FALLBACK, 2, 0);
    set_members(s, LAST_FALLBACK, FILLED, LAST_MEMBER);
    run_only(s, ALL_NODES);
    pass_time(s, LONG_US);
    expect_member(s, FIRST, 3, FILLED);
    pages_check_final(s);
}

/* The hash is too large for a fallback. One of them knows of it, also after a restart. */
static void play_fallbacks_refuse(struct sim *s)
{
    run_only(s, PLACE(FIRST) | PLACE(FALLBACK + s->options.seed % 2));
    run_command(s, FIRST, MODEL_INCREMENT, LAST_MEMBER);
    run_only(s, 0);
    run_only(s, ALL_NODES & ~PRIMARIES);
    for (unsigned place = FALLBACK; place < NODES; place++) {
        client_check_one(s, KEY, node_of(s, place), 2);
        client_check_wait(s);
        if (s->request[s->request_count - 1]->status != -ERR_NOPRIMARIES)
            sim_fail(s, "the fallbacks answer for a collection that they lack");
    }
    run_only(s, PLACE(FIRST) | PLACE(FALLBACK));
    expect_member(s, FALLBACK, 2, LAST_MEMBER);
}

/* A set hides a concurrent hash. That must stay away when the set's newest member is removed. */
static void play_hidden_type(struct sim *s)
{
    run_command(s, FIRST, MODEL_DEL, 0);
    run_only(s, PLACE(SECOND) | PLACE(THIRD));
    run_on_type(s, SECOND, MERGEABLE_SET, MODEL_ASSIGN, 0);
    run_only(s, PLACE(FIRST) | PLACE(FALLBACK));
    run_command(s, FIRST, MODEL_ASSIGN, 0);
    run_only(s, PLACE(SECOND) | PLACE(THIRD));
    run_on_type(s, SECOND, MERGEABLE_SET, MODEL_ASSIGN, 1);
    run_only(s, ALL_NODES);
    pass_time(s, SEC(8));
    run_on_type(s, FIRST, MERGEABLE_SET, MODEL_REMOVE, 1);
}

/* A disk goes back to a snapshot, which its files do not show. Its vnode has since issued more dots than a restart skips. */
static void play_rolled_back(struct sim *s)
{
    unsigned node = node_of(s, FIRST);

    disk_backup(s, node);
    for (unsigned i = 0; i < 2 * s->block; i++)
        run_command(s, FIRST, MODEL_INCREMENT, 0);
    run_only(s, ALL_NODES & ~PLACE(FIRST));
    s->node[node].worker[0].tail_lost = false; /* a power cut would give it a new ID anyway */
    while (!s->node[node].unnoticed)
        disk_restore(s, node);
    run_only(s, ALL_NODES);
    pass_time(s, SEC(8));
    run_command(s, FIRST, MODEL_INCREMENT, LAST_MEMBER);
    expect_member(s, FIRST, 3, LAST_MEMBER);
}

/* The key expires on one side. Then the other side writes it, and then the first side deletes it. */
static void play_lapsed_expiry(struct sim *s)
{
    run_only(s, PLACE(FIRST) | PLACE(FALLBACK));
    struct model_request expire = {1,
                                   {{.op = MODEL_EXPIRE, .expiry_ms = node_wall_ms(s, 0) + 1000}}};

    client_check_attempt(s, history_add_write(s, KEY, expire), node_of(s, FIRST));
    await_success(s);
    run_only(s, PLACE(SECOND) | PLACE(THIRD));
    run_command(s, SECOND, MODEL_ASSIGN, LAST_MEMBER);
    run_only(s, PLACE(FIRST) | PLACE(FALLBACK));
    run_command(s, FIRST, MODEL_DEL, 0);
    run_only(s, ALL_NODES);
    pass_time(s, SEC(8));
    expect_member(s, FIRST, 3, LAST_MEMBER);
}

/* A primary without the key believes that its partition has moved away. It takes nothing, so nobody may count it as in sync. */
static void play_former_owner(struct sim *s)
{
    unsigned node = node_of(s, THIRD);
    struct ring_walk *walk = &s->node[node].index.walk[s->key[KEY].partition], before = *walk;

    pass_time(s, LONG_US); /* until all read repairs have been checked, and there are watermarks */
    s->amnesiacs = 1u << node;
    s->surplus_us = LONG_US;
    disk_forget(s, node, KEY);
    walk->member[THIRD] = before.member[FALLBACK];
    walk->member[FALLBACK] = before.member[THIRD];
    repair_view(s, node);
    pass_time(s, SEC(8));
    *walk = before;
    repair_view(s, node);
    pass_time(s, SEC(8));
    expect_member(s, THIRD, 1, 0);
}

/* A primary has refused writes, and cannot store its repair. The other two suffice for the read before a PERSIST. */
static void play_lagging_third(struct sim *s)
{
    s->pages_stalled = 1u << node_of(s, THIRD);
    set_members(s, FIRST, FILLED, MODEL_MEMBERS);
    pass_time(s, SEC(1));
    uint64_t sent_us = s->now;

    run_command(s, FIRST, MODEL_EXPIRE, 0);
    if (s->now > sent_us + MS(600))
        sim_fail(s, "a command waits for the repair of a lagging primary");
}

/* A fallback lacks the pages, and says so before a slow, stale primary refuses. The quorum then needs the fallback's patch. */
static void play_late_refusal(struct sim *s)
{
    struct node *stale = &s->node[node_of(s, SECOND)];

    s->repair_paused = true;
    run_only(s, PLACE(FIRST) | PLACE(SECOND) | PLACE(FALLBACK));
    stale->disk.vnode[s->key[KEY].partition].standing = STANDING_AWAY;
    stale->slow_us = MS(10) << s->options.seed % 4;
    set_members(s, FIRST, FILLED, MODEL_MEMBERS);
    stale->slow_us = 0;
    s->repair_paused = false;
}

/* A link loses the request of a pull, and is back at once. */
static void play_reset_pull(struct sim *s)
{
    unsigned puller = node_of(s, THIRD);

    run_only(s, PLACE(FIRST) | PLACE(SECOND));
    set_members(s, FIRST, FILLED, MODEL_MEMBERS);
    s->pages_stalled = 1u << puller;
    run_only(s, PRIMARIES);
    s->pages_stalled = 0;
    for (unsigned place = FIRST; place < THIRD; place++)
        node_freeze(s, node_of(s, place), MS(20));
    pass_time(s, MS(10));
    for (unsigned place = FIRST; place < THIRD; place++)
        net_reset(s, puller, node_of(s, place));
    pass_time(s, MS(300));
    expect_member(s, THIRD, 2, LAST_MEMBER);
    pass_time(s, SEC(1));
    if (!oracle_covers(s, KEY, s->node[node_of(s, FIRST)].disk.live.object[KEY],
                       s->node[puller].disk.live.object[KEY]))
        sim_fail(s, "a pull still waits for a request that its link has lost");
}

/* The only copy of a version loses its pages, and the other primaries return stale. Their version must replace it. */
static void play_lost_pages(struct sim *s)
{
    unsigned node = node_of(s, FIRST);

    run_only(s, PLACE(FIRST) | PLACE(FALLBACK));
    set_members(s, FIRST, FILLED, MODEL_MEMBERS);
    run_only(s, PLACE(FIRST));
    pass_time(s, SEC(8));
    while (pages_damage(s, node, KEY))
        ;
    run_only(s, PRIMARIES);
    for (unsigned place = FALLBACK; place < NODES; place++) /* or their exchanges take all slots */
        node_gossip(s, node_of(s, place), MEMBER_FAULTY);
    pass_time(s, 3 * LONG_US);
    if (pages_are_missing(s, node, KEY))
        sim_fail(s, "a replica keeps a version that nobody can repair");
    expect_member(s, FIRST, 3, 0);
}

/* A blocking read needs a fallback that has refused the newest version, and that waits for a sync. */
static void play_unsynced_fallback(struct sim *s)
{
    struct model_request write = {
        1, {{.op = MODEL_ASSIGN, .type = MERGEABLE_HASH, .member = LAST_MEMBER, .value = 7}}};

    s->repair_paused = true;
    run_only(s, PLACE(FIRST) | PLACE(FALLBACK));
    expect_member(s, FIRST, 2, 0);
    pass_time(s, SEC(1));               /* until the read has been checked */
    s->rule[0].blocking_repair = false; /* or the read before a write would bring the pages */
    run_only(s, PLACE(FIRST) | PLACE(SECOND));
    set_members(s, FIRST, FILLED, LAST_MEMBER);
    run_only(s, PLACE(FIRST) | PLACE(FALLBACK));
    s->node[node_of(s, FALLBACK)].slow_sync_us = MS(300);
    client_check_attempt(s, history_add_write(s, KEY, write), node_of(s, FIRST));
    pass_time(s, MS(30));
    s->rule[0].blocking_repair = true;
    expect_member(s, FIRST, 2, FILLED);
}

static const struct blob *object_at(const struct sim *s, unsigned place)
{
    return s->node[node_of(s, place)].disk.live.object[KEY];
}

static void delete_and_purge(struct sim *s)
{
    run_only(s, ALL_NODES);
    pass_time(s, SEC(8));
    run_command(s, FIRST, MODEL_DEL, 0);
    pass_time(s, 2 * LONG_US);
    run_only(s, PRIMARIES);
    for (unsigned place = FIRST; place <= THIRD; place++)
        if (object_at(s, place) != NULL)
            sim_fail(s, "a primary has not purged the key of the scene");
}

/* The fallback is down, and has an old copy of its data directory, with a key that the primaries have purged. */
static void purge_behind_fallback(struct sim *s)
{
    unsigned node = node_of(s, FALLBACK);

    run_only(s, PLACE(FIRST) | PLACE(FALLBACK));
    run_command(s, FIRST, MODEL_INCREMENT, 0);
    pass_time(s, SEC(1));
    disk_backup(s, node);
    delete_and_purge(s);
    do
        disk_restore(s, node);
    while (!s->node[node].unnoticed);
    s->node[node].unnoticed = false; /* it has issued no dot, so it needs no new ID */
}

/* Without the first primary, whose new dots would cover its old ones. */
static void create_again(struct sim *s)
{
    run_only(s, PLACE(SECOND) | PLACE(THIRD));
    set_members(s, THIRD, FILLED, MODEL_MEMBERS);
    run_only(s, PRIMARIES);
    pass_time(s, LONG_US);
}

/* Start all nodes. Only the first primary and the holder of the purged key compare their replicas before the next write, which
 * would make purged members part of a new version. */
static void expect_no_purged_member(struct sim *s, unsigned holder)
{
    unsigned partition = s->key[KEY].partition;

    s->repair_paused = true;
    run_only(s, ALL_NODES);
    for (unsigned from = 0; from < NODES; from++)
        for (unsigned to = 0; to < NODES; to++)
            if ((PLACE(from) | PLACE(to)) != (PLACE(FIRST) | PLACE(holder)))
                s->node[node_of(s, from)].repairer->next_us[partition][node_of(s, to)] =
                    s->now + SEC(8);
    s->repair_paused = false;
    pass_time(s, SEC(6));
    run_command(s, FIRST, MODEL_ASSIGN, LAST_MEMBER);
    pass_time(s, LONG_US);
    char purged[MODEL_TEXT] = "";

    model_print(purged, " %s=", model_name(MERGEABLE_HASH, 0));
    if (strstr(expect_member(s, THIRD, 3, LAST_MEMBER), purged) != NULL)
        sim_fail(s, "a purged member has come back");
}

/* A fallback returns with a purged key, while the first primary has a new disk and so no watermark. */
static void play_purged_at_fallback(struct sim *s)
{
    purge_behind_fallback(s);
    run_only(s, PLACE(SECOND) | PLACE(THIRD));
    disk_wipe(s, node_of(s, FIRST));
    expect_no_purged_member(s, FALLBACK);
}

/* A fallback returns with a purged key that has been created again. It must drop its version before it meets the first primary. */
static void play_purged_and_created(struct sim *s)
{
    purge_behind_fallback(s);
    create_again(s);
    run_only(s, ALL_NODES & ~PLACE(FIRST));
    node_gossip(s, node_of(s, FIRST), MEMBER_FAULTY); /* or the fallback waits to consult it */
    pass_time(s, LONG_US);
    if (object_at(s, FALLBACK) != NULL)
        sim_fail(s, "a fallback keeps a purged version");
}

/* A fallback returns with a purged key while all primaries are down. */
static void play_lone_fallback(struct sim *s)
{
    purge_behind_fallback(s);
    if (s->options.seed % 2 == 1) /* as after any new view of the ring */
        s->node[node_of(s, FALLBACK)].disk.vnode[s->key[KEY].partition].standing = STANDING_MISSING;
    run_only(s, PLACE(FALLBACK));
    const struct request *read = client_check_one(s, KEY, node_of(s, FALLBACK), 1);

    client_check_wait(s);
    if (read->status == 0)
        sim_fail(s, "a returning fallback answers before anti-entropy");
}

/* A fallback with recent hints is stale, as after a restore. The hints must wait for anti-entropy. */
static void play_stale_hints(struct sim *s)
{
    unsigned node = node_of(s, FALLBACK);

    run_only(s, PLACE(FIRST) | PLACE(FALLBACK));
    run_command(s, FIRST, MODEL_INCREMENT, 0);
    s->repair_paused = true;
    s->node[node].disk.vnode[s->key[KEY].partition].standing = STANDING_AWAY;
    run_only(s, ALL_NODES);
    pass_time(s, SEC(5));
    if (disk_hints(s, node) == 0)
        sim_fail(s, "a stale fallback has lost its hints");
    s->repair_paused = false;
}

/* The second primary gets an old copy of its data directory, and will notice that. Only the third one stays up. */
static void restore_second(struct sim *s)
{
    unsigned node = node_of(s, SECOND);

    s->amnesiacs |= 1u << node;
    run_only(s, PLACE(THIRD));
    do
        disk_restore(s, node);
    while (s->node[node].unnoticed);
}

/* An old copy has the purged key, and the first primary has a new disk. */
static void play_purged_in_copy(struct sim *s)
{
    disk_backup(s, node_of(s, SECOND));
    delete_and_purge(s);
    restore_second(s);
    disk_wipe(s, node_of(s, FIRST));
    expect_no_purged_member(s, SECOND);
}

/* The purged key is created again, and loses its pages at the first primary. The repair asks the old copy. */
static void play_purged_pages(struct sim *s)
{
    unsigned node = node_of(s, FIRST);

    disk_backup(s, node_of(s, SECOND));
    delete_and_purge(s);
    create_again(s);
    restore_second(s);
    s->repair_paused = true;
    run_only(s, PRIMARIES);
    while (pages_damage(s, node, KEY))
        ;
    s->node[node].disk.vnode[s->key[KEY].partition].horizon_ms = 0; /* as after any damage */
    large_repair_pages(coord_large(s->node[node].worker[0].coord), &s->key[KEY].position);
    worker_turn(&s->node[node].worker[0]);
    pass_time(s, SEC(8));
    expect_no_purged_member(s, SECOND);
}

/* An update that changes nothing writes an expired collection back to the primary that has just purged it. */
static void play_purged_write_back(struct sim *s)
{
    struct model_request expire = {1,
                                   {{.op = MODEL_EXPIRE, .expiry_ms = node_wall_ms(s, 0) + 1000}}};

    s->purges_paused = true;
    client_check_attempt(s, history_add_write(s, KEY, expire), node_of(s, FIRST));
    await_success(s);
    pass_time(s, 2 * LONG_US);
    s->repair_paused = true;
    pass_time(s, SEC(1));
    s->purges_paused = false;
    disk_purge(&s->node[node_of(s, THIRD)].worker[0], s->key[KEY].partition);
    s->purges_paused = true;
    pass_time(s, SEC(8));
    if (object_at(s, THIRD) != NULL)
        sim_fail(s, "a primary has not purged the key of the scene");
    s->rule[0].w = 3; /* so the read confirms nothing */
    s->rule[0].sloppy = false;
    run_only(s, PRIMARIES);
    run_command(s, FIRST, MODEL_REMOVE, 0);
}

/* Two primaries each have a version that nobody else has, and lose its pages. */
static void play_both_damaged(struct sim *s)
{
    s->amnesiacs = ALL_NODES;
    s->repair_paused = true;
    for (unsigned place = FIRST; place <= SECOND; place++) {
        run_only(s, PLACE(place) | PLACE(FALLBACK + place));
        set_members(s, place, FILLED + place, MODEL_MEMBERS);
        run_only(s, PLACE(place));
        disk_wipe(s, node_of(s, FALLBACK + place));
        pass_time(s, SEC(8));
        while (pages_damage(s, node_of(s, place), KEY))
            ;
    }
    run_only(s, ALL_NODES);
    pass_time(s, 6 * LONG_US); /* a repair needs a moment in which no hint makes its sources pull */
    for (unsigned place = FIRST; place <= SECOND; place++)
        if (pages_are_missing(s, node_of(s, place), KEY))
            sim_fail(s, "two damaged replicas wait for each other");
}

static void cut_off_fallbacks(struct sim *s, uint64_t duration_us)
{
    for (unsigned primary = FIRST; primary <= THIRD; primary++)
        for (unsigned fallback = FALLBACK; fallback < NODES; fallback++)
            fault_cut(s, node_of(s, primary), node_of(s, fallback), duration_us);
    pass_time(s, SEC(2));
}

/* The fallbacks are cut off with a copy for long, and update it. The primaries must not purge the tombstone of that key. */
static void play_old_copy(struct sim *s)
{
    char removed[MODEL_TEXT] = "";

    run_only(s, PLACE(FIRST) | PLACE(FALLBACK) | PLACE(LAST_FALLBACK));
    run_command(s, FIRST, MODEL_INCREMENT, 0);
    pass_time(s, SEC(1));
    cut_off_fallbacks(s, 3 * LONG_US);
    run_only(s, ALL_NODES);
    pass_time(s, SEC(8));
    run_command(s, FIRST, MODEL_DEL, 0);
    pass_time(s, 2 * LONG_US);
    run_command(s, FALLBACK, MODEL_ASSIGN, LAST_MEMBER);
    pass_time(s, 2 * LONG_US);
    model_print(removed, " %s=", model_name(MERGEABLE_HASH, 1));
    if (strstr(expect_member(s, FIRST, 3, LAST_MEMBER), removed) != NULL)
        sim_fail(s, "a removed member has come back");
}

/* The update of the fallbacks arrives behind the watermark. The key is older, so it has not been purged. */
static void play_late_update(struct sim *s)
{
    s->skips_census = true;
    cut_off_fallbacks(s, LONG_US);
    run_command(s, FALLBACK, MODEL_ASSIGN, LAST_MEMBER);
    pass_time(s, SEC(1));
    run_command(s, FIRST, MODEL_ASSIGN, 0);
    pass_time(s, 2 * LONG_US);
    expect_member(s, FIRST, 3, LAST_MEMBER);
}

/* Let only the nodes at these places compare their replicas. */
static void compare_only(struct sim *s, unsigned places, uint64_t duration_us)
{
    for (unsigned from = 0; from < NODES; from++)
        for (unsigned to = 0; to < NODES; to++)
            s->node[node_of(s, from)].repairer->next_us[s->key[KEY].partition][node_of(s, to)] =
                ((PLACE(from) | PLACE(to)) & ~places) == 0 ? 0 : s->now + duration_us + SEC(1);
    pass_time(s, duration_us);
}

/* The fallbacks return with a write whose hints have expired. They answer the census long before they hand it over. One of them then
 * gives it to a single primary, and both lose their disks. */
static void play_late_handover(struct sim *s)
{
    s->amnesiacs |= 1u << node_of(s, FALLBACK) | 1u << node_of(s, LAST_FALLBACK);
    pass_time(s, LONG_US); /* the primaries get watermarks */
    cut_off_fallbacks(s, LONG_US);
    run_command(s, FALLBACK, MODEL_ASSIGN, LAST_MEMBER);
    compare_only(s, PRIMARIES, 2 * LONG_US);
    compare_only(s, 0, SEC(1));
    compare_only(s, PLACE(SECOND) | PLACE(FALLBACK), SEC(4));
    s->repair_paused = true;
    run_only(s, PRIMARIES);
    disk_wipe(s, node_of(s, FALLBACK));
    disk_wipe(s, node_of(s, LAST_FALLBACK));
    run_only(s, ALL_NODES);
    pass_time(s, LONG_US);
    s->repair_paused = false;
    pass_time(s, LONG_US);
    expect_member(s, THIRD, 3, LAST_MEMBER);
}

#define ON_HASH(what, which)                                                                       \
    {                                                                                              \
        .op = (what), .type = MERGEABLE_HASH, .member = (which), .value = 7                        \
    }

/* Only the primaries have member 0, so the fallbacks must refuse to remove it, even after they have added it too. */
static void play_blind_removal(struct sim *s)
{
    static const struct model_request removals[] = {
        {1, {ON_HASH(MODEL_DEL, 0)}},
        {1, {ON_HASH(MODEL_REMOVE, 0)}},
        {2, {ON_HASH(MODEL_DEL, 0), ON_HASH(MODEL_ASSIGN, LAST_MEMBER)}},
        {2, {ON_HASH(MODEL_ASSIGN, LAST_MEMBER), ON_HASH(MODEL_REMOVE, 0)}},
        {2, {ON_HASH(MODEL_ASSIGN, LAST_MEMBER), ON_HASH(MODEL_DEL, 0)}},
        {2, {ON_HASH(MODEL_ASSIGN, 0), ON_HASH(MODEL_REMOVE, 0)}},
        {2, {{.op = MODEL_ASSIGN, .type = MERGEABLE_STRING, .value = 7}, ON_HASH(MODEL_DEL, 0)}},
        {1, {{.op = MODEL_EXPIRE, .expiry_ms = 1}}}};
    enum { REMOVALS = sizeof removals / sizeof removals[0] };

    run_only(s, ALL_NODES & ~PRIMARIES);
    /* The fallbacks first have no copy, then a small one, and then a paged one. */
    for (unsigned round = 0; round < 3; round++) {
        for (unsigned i = 0; i < REMOVALS; i++) {
            client_check_attempt(s, history_add_write(s, KEY, removals[i]),
                                 node_of(s, FALLBACK + s->options.seed % 2));
            const struct request *removal = s->request[s->request_count - 1];

            client_check_wait(s);
            if (removal->status != -ERR_NOPRIMARIES)
                sim_fail(s, "fallbacks do not refuse removal %u of a member that they lack", i);
        }
        set_members(s, FALLBACK, FILLED, round == 0 ? FILLED + 1 : MODEL_MEMBERS);
    }
    run_only(s, ALL_NODES);
    pass_time(s, LONG_US);
    expect_member(s, FIRST, 3, 0);
    expect_member(s, FIRST, 3, LAST_MEMBER);
}

static const struct scene {
    const char *name;
    void (*play)(struct sim *s);
    uint8_t n;
    bool blocking_repair;
    uint32_t hint_age_ms, leaf_bytes;
} scenes[] = {
    {"lagging-reader", play_lagging_reader, 3, true, 60000, 48},
    {"late-patch", play_late_patch, 3, false, 4000, 48},
    {"stale-primaries", play_stale_primaries, 3, false, 4000, 48},
    {"deleted-patch", play_deleted_patch, 3, false, 60000, 48},
    {"removed-tree", play_removed_tree, 3, false, 60000, 48},
    {"two-primaries", play_two_primaries, 2, false, 60000, 48},
    {"fallbacks-hold", play_fallbacks_hold, 3, false, 60000, 96},
    {"fallbacks-refuse", play_fallbacks_refuse, 3, false, 60000, 48},
    {"blind-removal", play_blind_removal, 3, false, 60000, 96},
    {"hidden-type", play_hidden_type, 3, false, 60000, 1024},
    {"lapsed-expiry", play_lapsed_expiry, 3, false, 60000, 96},
    {"former-owner", play_former_owner, 3, false, 4000, 48},
    {"lagging-third", play_lagging_third, 3, true, 60000, 48},
    {"reset-pull", play_reset_pull, 3, false, 60000, 48},
    {"lost-pages", play_lost_pages, 3, false, 4000, 48},
    {"rolled-back", play_rolled_back, 3, false, 60000, 48},
    {"unsynced-fallback", play_unsynced_fallback, 3, true, 60000, 48},
    {"purged-at-fallback", play_purged_at_fallback, 3, false, 4000, 96},
    {"purged-and-created", play_purged_and_created, 3, false, 4000, 96},
    {"purged-in-copy", play_purged_in_copy, 3, false, 4000, 48},
    {"purged-pages", play_purged_pages, 3, false, 4000, 48},
    {"lone-fallback", play_lone_fallback, 3, false, 4000, 96},
    {"stale-hints", play_stale_hints, 3, false, 60000, 96},
    {"late-refusal", play_late_refusal, 3, false, 60000, 48},
    {"purged-write-back", play_purged_write_back, 3, false, 4000, 48},
    {"both-damaged", play_both_damaged, 3, false, 60000, 48},
    {"old-copy", play_old_copy, 3, false, 4000, 96},
    {"late-update", play_late_update, 3, false, 4000, 1024},
    {"late-handover", play_late_handover, 3, false, 4000, 96},
};
enum { SCENES = sizeof scenes / sizeof scenes[0] };

static const struct scene *find_scene(const char *name)
{
    for (int i = 0; i < SCENES; i++)
        if (strcmp(scenes[i].name, name) == 0)
            return &scenes[i];
    return NULL;
}

bool sim_has_mergeable_scene(const char *name)
{
    return find_scene(name) != NULL || strcmp(name, RELAXED_SCENE) == 0;
}

static void set_up(struct sim *s, const struct scene *scene)
{
    s->nodes = NODES;
    s->workers = 1;
    s->q_bits = 3;
    s->net.latency_us = sim_range(s, 30, 2000);
    s->net.jitter_us = sim_range(s, 10, 2000);
    s->sync_us = sim_range(s, 200, 5000);
    s->block = 32;
    s->mergeable = s->repair = true;
    /* No gossip reports the crashes of a scene, and exchanges with those nodes could take all slots for good. */
    s->repair_skips_down = true;
    s->current_write = UINT64_MAX;
    s->repair_interval_us = SEC(3);
    s->surplus_us = SEC(4);
    s->hint_age_ms = scene->hint_age_ms;
    s->rule[0] = (struct quorum_rule){.prefix = slice_str(""),
                                      .n = scene->n,
                                      .r = 2,
                                      .w = 2,
                                      .sloppy = true,
                                      .blocking_repair = scene->blocking_repair};
    s->conf = (struct coord_conf){.requests = 128,
                                  .timeout_ms = 2000,
                                  .replica_ms = 50,
                                  .patience_ms = 100,
                                  .hedge_min_ms = 10,
                                  .sibling_limit = LIMIT_SIBLINGS,
                                  .leaf_bytes = scene->leaf_bytes,
                                  .late_after_ms = horizon_late_after(s->hint_age_ms),
                                  .rule_count = 1,
                                  .rules = s->rule};
    sim_make_ring(s, scene->n);
    sim_make_keys(s, 1, scene->n, false);
    s->amnesiacs = 1u << node_of(s, FIRST);
    for (unsigned n = 0; n < s->nodes; n++)
        node_init(s, n);
}

uint64_t sim_run_mergeable_scene(const struct sim_options *options)
{
    static struct sim *s; /* stays reachable for the leak checker */
    const struct scene *scene =
        options->scene != NULL ? find_scene(options->scene) : &scenes[options->seed % SCENES];

    s = calloc(1, sizeof *s);
    ASSERT(s != NULL && scene != NULL);
    s->options = (struct sim_options){.seed = options->seed,
                                      .log = options->log,
                                      .cold = options->cold,
                                      .shared = options->shared};
    streams_seed(&s->streams, options->seed);
    sim_trace(s, scene->name, 0, 0, 0);
    set_up(s, scene);
    run_only(s, ALL_NODES);
    set_members(s, FIRST, 0, FILLED);
    pass_time(s, SEC(1));
    scene->play(s);
    return s->trace;
}

/* What gossipd tells the rest of its node through shared memory. Runs in gossipd. */
#include "base/clock.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/log.h"
#include "conf/conf_sizing.h"
#include "core/available/object/horizon.h"
#include "gossipd/node/gossipd.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>

static void count(struct gossipd *g)
{
    static const enum counter which[MEMBER_COUNT_MAX] = {
        [MEMBER_COUNT_probes] = CTR_gossip_probes,
        [MEMBER_COUNT_acks] = CTR_gossip_acks,
        [MEMBER_COUNT_indirect_probes] = CTR_gossip_indirect_probes,
        [MEMBER_COUNT_stream_probes] = CTR_gossip_stream_probes,
        [MEMBER_COUNT_ahead] = CTR_gossip_ahead,
        [MEMBER_COUNT_incompatible] = CTR_gossip_incompatible,
        [MEMBER_COUNT_foreign] = CTR_gossip_foreign_rings,
        [MEMBER_COUNT_lost] = CTR_ring_changes_lost,
        [MEMBER_COUNT_probes_failed] = CTR_gossip_probes_failed,
        [MEMBER_COUNT_suspicions] = CTR_gossip_suspicions,
        [MEMBER_COUNT_confirmations] = CTR_gossip_confirmations,
        [MEMBER_COUNT_faulty] = CTR_gossip_faulty,
        [MEMBER_COUNT_refutations] = CTR_gossip_refutations,
        [MEMBER_COUNT_own_pauses] = CTR_gossip_own_pauses,
        [MEMBER_COUNT_bad] = CTR_gossip_bad_messages,
    };
    uint64_t known = 0, alive = 0;

    for (unsigned i = 0; i < MEMBER_COUNT_MAX; i++)
        counter_set(g->counters, which[i], g->members.counts[i]);
    for (uint16_t i = 0; i < g->members.count; i++) {
        known += g->members.row[i].m.state != MEMBER_LEFT;
        alive += g->members.row[i].m.state < MEMBER_FAULTY;
    }
    counter_set(g->counters, CTR_gossip_members, known);
    counter_set(g->counters, CTR_gossip_members_alive, alive);
}

/* The core counts in monotonic microseconds, people read wall time. */
static uint64_t wall_of(uint64_t mono_us, uint64_t now_us, uint64_t wall_ms)
{
    return mono_us == 0 || mono_us > now_us ? 0 : wall_ms - (now_us - mono_us) / 1000;
}

static void fill_gossip_view(struct gossipd *g)
{
    struct gossip_view *v = &g->gossip_view;
    uint64_t now = clock_mono_us(), wall = clock_wall_ms();

    memset(v, 0, sizeof *v);
    v->member_count = g->members.count;
    v->health = g->members.health;
    v->updated_ms = wall;
    for (uint16_t i = 0; i < g->members.count; i++) {
        const struct member_row *row = &g->members.row[i];
        struct gossip_member *to = &v->members[i];

        to->id = row->m.id;
        memcpy(to->name, row->m.name, sizeof to->name);
        memcpy(to->address, row->m.address, sizeof to->address);
        to->gossip_port = row->m.gossip_port;
        to->state = row->m.state;
        to->incarnation = row->m.incarnation;
        to->since_ms = wall_of(row->since_us, now, wall);
        to->last_heard_ms = wall_of(row->heard_us, now, wall);
        to->rtt_us = row->rtt_us > UINT32_MAX ? UINT32_MAX : (uint32_t)row->rtt_us;
        to->suspicions = row->suspicions;
        to->verdicts_down = verdict_count(&g->verdicts, &row->m.id);
    }
}

static void say_status(struct gossipd *g)
{
    uint64_t alive = counter_get(g->counters, CTR_gossip_members_alive);

    if (g->members.ring.epoch == 0)
        child_status(&g->child, "waiting for seeds: %u configured, %u other nodes found",
                     g->conf.cluster.seeds.count, g->members.count - 1u);
    else
        child_status(&g->child, "ring epoch %llu: %llu of %llu members alive",
                     (unsigned long long)g->members.ring.epoch, (unsigned long long)alive,
                     (unsigned long long)counter_get(g->counters, CTR_gossip_members));
}

/* The ring has the n that it was founded with; of that and the configured one the larger holds, at each node for itself.
 * So who changes n should hear what comes of it. */
static void say_replicas(struct gossipd *g)
{
    uint8_t here = g->members.conf.n, founded = g->members.ring.n;

    if (g->members.ring.epoch == 0 || here == g->replicas_said)
        return;
    g->replicas_said = here;
    if (here < founded)
        log_warn("the configuration says n=%u, but the cluster was created with n=%u, which cannot "
                 "be lowered: each partition still has %u replicas. Set n=%u again on every node",
                 here, founded, founded, founded);
    else if (here > founded)
        log_warn("the configuration says n=%u, but the cluster was created with n=%u: this node "
                 "now expects %u replicas of each partition. Set the same n on every other node",
                 here, founded, here);
}

/* Once at bootstrap, when starting again costs nothing, then after each start and whenever the text changes. */
static void say_balance(struct gossipd *g)
{
    struct ring_balance b;
    char text[CONF_SIZING_TEXT] = "";

    if (g->view.epoch == 0)
        return;
    ring_balance_judge(&g->view, &b);
    if (b.uneven)
        conf_sizing_describe(&g->view, &b, text);
    uint64_t hash = hash64(text, strlen(text));

    if (b.uneven && hash != g->balance_said)
        log_warn("%s", text);
    g->balance_said = hash;
}

static unsigned count_members(const struct ring_view *v)
{
    unsigned members = 0;

    for (uint16_t i = 0; i < v->member_count; i++)
        members += v->members[i].state != MEMBER_LEFT;
    return members;
}

static void fill_ring_view(struct gossipd *g)
{
    member_view(&g->members, &g->view);
    member_upgrade_fill_view(&g->members, &g->view);
    groups_fill_view(g, &g->view.groups);
    shards_fill_view(g, &g->view);
    failover_host_fill_view(g, &g->view);
    degraded_host_fill_view(g);
    users_copy_fill_view(g);
    start_host_fill_view(g);
    gate_table_fill_view(&g->gates.table, clock_wall_ms(), g->view.gates);
    bool alone = count_members(&g->view) == 1;

    g->view.trusted_ms = alone ? 0 : g->trusted_ms;
    g->view.clock_unconfirmed = !alone && g->trusted_ms == 0;
}

/* An idle worker sleeps for a second. If a write fails, it finds the view after that. */
static void wake_workers(const struct gossipd *g)
{
    for (uint16_t i = 0; i < g->conf.node.workers; i++) {
        char name[CHILD_FD_NAME];

        snprintf(name, sizeof name, "wake%u", i);
        (void)eventfd_write(child_fd(&g->child, name), 1);
    }
}

void gossipd_publish_view(struct gossipd *g)
{
    g->view.version++;
    ring_seg_publish(&g->ring_seg, &g->view);
    wake_workers(g);
    counter_add(g->counters, CTR_ring_publications, 1);
}

void gossipd_publish_ring(struct gossipd *g)
{
    uint64_t epoch = g->view.epoch;

    fill_ring_view(g);
    g->view.clock_ms = g->clock_ms;
    gossipd_publish_view(g);
    shards_published(g, &g->view);
    say_replicas(g);
    if (g->view.epoch != epoch)
        log_notice("ring epoch %llu: %u members, %u partitions%s",
                   (unsigned long long)g->view.epoch, count_members(&g->view), 1u << g->view.q_bits,
                   ring_change_is_open(&g->view) ? ", ring change in progress" : "");
    say_balance(g);
}

/* What workers act by, and what other nodes are told, must be known here after a crash. So a changed ring is
 * saved, then published, then told; and while one is being saved nothing newer is published. */
bool gossipd_is_unsaved(const struct gossipd *g)
{
    return g->ring_changed || g->saver.busy || groups_hold_ring(g);
}

static void show(struct gossipd *g)
{
    fill_gossip_view(g);
    gossip_seg_publish(&g->gossip_seg, &g->gossip_view);
    count(g);
    say_status(g);
    gossipd_change_step(g);
}

static void save(struct gossipd *g)
{
    g->ring_changed = false;
    gossipd_save(g);
}

void gossipd_saved(struct gossipd *g, bool well)
{
    g->save_again = !well;
    if (well && !g->ring_changed)
        g->members.leavers_unsaved = false;
    member_upgrade_step(&g->members);
    if (groups_hold_ring(g))
        return;
    if (g->ring_changed) {
        save(g);
        return;
    }
    gossipd_publish_ring(g);
    member_change_tell(&g->members);
    show(g);
}

/* Once per turn at most, however many messages changed something in it. */
static void publish(void *arg)
{
    struct gossipd *g = arg;

    member_upgrade_step(&g->members);
    groups_wake(g);
    if (groups_hold_ring(g))
        return;
    if (!gossipd_is_unsaved(g))
        gossipd_publish_ring(g);
    else if (!g->saver.busy)
        save(g);
    show(g);
}

void gossipd_changed(struct gossipd *g, bool ring)
{
    g->ring_changed |= ring;
    loop_defer(g->loop, &g->publish_task, publish, g);
}

#define PUBLISH_US   1000000u
#define SAY_AGAIN_US 60000000u

/* Say that news was ignored, and why, but not too often. */
static void say_ignored(struct gossipd *g, enum member_count which, struct ignored *i,
                        const char *why)
{
    uint64_t count = g->members.counts[which], now = loop_now_us(g->loop);

    if (count == i->said || (i->said_us != 0 && now < i->said_us + SAY_AGAIN_US))
        return;
    log_warn("ignored %llu gossip updates about a member because %s",
             (unsigned long long)(count - i->said), why);
    *i = (struct ignored){.said = count, .said_us = now};
}

/* Is it this machine's clock that is wrong? Then all processes of this node go by that of the others. What is followed
 * holds by the monotonic clock, so that nobody has to hear at once when the machine's is set right. */
static void judge_clock(struct gossipd *g)
{
    int64_t offset = (int64_t)(clock_machine_ms() - clock_mono_us() / 1000);
    bool follows = g->clock_ms != 0;

    if (llabs(offset - g->offset_ms) > HORIZON_SLACK_MS)
        member_forget_clocks(&g->members);
    g->offset_ms = offset;
    int64_t behind =
        member_clock_behind_ms(&g->members, follows ? HORIZON_SLACK_MS / 2 : HORIZON_SLACK_MS);
    int64_t clock = behind == 0 ? 0 : offset + behind;
    bool agrees = behind == 0 ? !follows : llabs(clock - g->clock_ms) <= HORIZON_SLACK_MS;
    bool was_doubted = g->clock_doubted;

    g->clock_doubted = !agrees;
    if (agrees || (behind != 0 && !was_doubted))
        return; /* after a pause of this process it may have read old packets only */
    if (behind == 0)
        log_notice("this machine's clock is correct again");
    else
        log_error("this machine's clock is %lld s %s most members: this node uses their time until "
                  "the clock is corrected",
                  (long long)llabs(behind) / 1000, behind > 0 ? "behind" : "ahead of");
    g->clock_ms = clock;
    clock_follow(clock);
    gossipd_changed(g, false);
}

void gossipd_judge_clock(struct gossipd *g)
{
    judge_clock(g);
    int64_t used_ms = g->clock_ms != 0 ? g->clock_ms : g->offset_ms;

    if (llabs(used_ms - g->trusted_ms) <= HORIZON_SLACK_MS / 4 ||
        !member_clock_is_shared(&g->members, used_ms - g->offset_ms, HORIZON_SLACK_MS))
        return;
    g->trusted_ms = used_ms;
    gossipd_changed(g, false);
}

static void on_publish_timer(void *arg)
{
    struct gossipd *g = arg;

    gossipd_judge_clock(g);
    say_ignored(g, MEMBER_COUNT_ahead, &g->ahead,
                "its incarnation is more than a day ahead of this node's clock: one of the clocks "
                "is wrong");
    say_ignored(g, MEMBER_COUNT_incompatible, &g->incompatible,
                "it has no protocol version in common with the cluster");
    if (g->save_again && !gossipd_is_unsaved(g))
        gossipd_changed(g, true);
    count(g);
    fill_gossip_view(g);
    gossip_seg_publish(&g->gossip_seg, &g->gossip_view);
    loop_arm(g->loop, &g->publish_timer, loop_now_us(g->loop) + PUBLISH_US, on_publish_timer, g);
}

void gossipd_open_segments(struct gossipd *g)
{
    const char *dir = g->conf.node.runtime_dir;

    fill_ring_view(g);
    g->view.version = clock_wall_ms() << 12; /* above those of the run before */
    int rc = ring_seg_create(&g->ring_seg, dir, g->child.incarnation, &g->view);
    if (rc == 0)
        rc = gossip_seg_create(&g->gossip_seg, dir, g->child.incarnation);
    if (rc != 0) {
        log_error("cannot create shared memory in %s: %s", dir, err_text(rc));
        exit(1);
    }
    g->counters = segment_counters(&g->gossip_seg.segment);
    on_publish_timer(g);
}

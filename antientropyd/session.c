/* Exchanges under way. See session.h. Runs in antientropyd; the rules are in core/available/antientropy/exchange.h. */
#include "antientropyd/antientropyd.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/cpu.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "base/row_batch.h"
#include "core/available/antientropy/purge_guard.h"

#include <inttypes.h>
#include <stdlib.h>

enum {
    SILENT_US = 60000000, /* until an exchange is given up */
    FRESH_MS = 3000,      /* writes that a tree may lack when it is compared are no older */
    EARLY_US = 1000,      /* until the wall clock has passed the start of a need */
    AGAIN_US = 10000,     /* between looks whether a vnode has been written back, */
    WAIT_US = 1000000,    /* ... until whoever waits for that is refused */
};

/* ---- what the exchange asks of its host ---- */

static void count_message(struct session *s)
{
    s->bytes += peer_message_bytes(s->peer);
    s->turn.bytes += peer_message_bytes(s->peer);
}

static int host_send(void *arg, const struct repair *m)
{
    struct session *s = arg;

    if (s->peer == NULL)
        return -ERR_CLOSED;
    struct repair copy = *m;

    if (m->kind == REPAIR_OPENED && s->open.since != 0)
        copy.u.OPENED.bytes = s->vnode.bytes;
    int rc = peer_send(s->peer, &copy);

    count_message(s);
    return rc;
}

static void settle(struct session *s);

static void on_resume(void *arg)
{
    struct session *s = arg;

    exchange_resume(s->exchange, clock_mono_us());
    settle(s);
}

static void on_worker(void *arg, const struct repair *answer)
{
    struct session *s = arg;

    s->heard_us = clock_mono_us();
    if (answer == NULL)
        exchange_abort(s->exchange, -ERR_UNAVAILABLE);
    else
        exchange_answer(s->exchange, answer);
    if (exchange_pause_us(s->exchange) != 0)
        loop_arm(s->owner->loop, &s->again, s->heard_us + exchange_pause_us(s->exchange), on_resume,
                 s);
    settle(s);
}

static int host_ask(void *arg, const struct repair *m)
{
    struct session *s = arg;
    struct repair copy = *m;

    if (m->kind == REPAIR_MERGE)
        copy.u.MERGE.source = slice_of(s->peer_id.b, NODE_ID_BYTES);
    return local_ask(s->owner->local, s->partition, &copy, on_worker, s);
}

/* ---- slots ---- */

static int first_slot(bool remote)
{
    return remote ? LOCAL_SESSIONS : 0;
}

static int end_of_slots(bool remote)
{
    return remote ? SESSIONS : LOCAL_SESSIONS;
}

/* One local and one remote exchange of a partition at a time: two of a kind would send the same things twice. Is there
 * one already, so that this member has to wait? */
static bool has_to_wait(struct antientropyd *a, uint32_t partition, const struct node_id *member,
                        bool remote)
{
    for (int i = first_slot(remote); i < end_of_slots(remote); i++) {
        struct session *s = &a->sessions[i];

        if (s->state == SESSION_FREE || s->partition != partition)
            continue;
        s->turn.wanted |= !node_id_equal(&s->peer_id, member);
        return true;
    }
    return false;
}

static uint32_t concurrency(const struct antientropyd *a, bool remote)
{
    return remote ? datacenters_concurrency(a) : a->conf.limits.repair_concurrency;
}

static struct session *take_slot(struct antientropyd *a, bool ours, bool remote)
{
    uint32_t running = 0, most = concurrency(a, remote);
    struct session *s = NULL;

    for (int i = first_slot(remote); i < end_of_slots(remote); i++) {
        running += a->sessions[i].state != SESSION_FREE && a->sessions[i].ours == ours;
        if (a->sessions[i].state == SESSION_FREE && (s == NULL || s->memory == NULL))
            s = &a->sessions[i];
    }
    /* Others ask as much of us together as we of all of them. */
    if (s == NULL || running >= (ours ? most : 2 * most))
        return NULL;
    if (s->memory == NULL) {
        struct exchange_host host = {.arg = s, .send = host_send, .ask = host_ask};

        session_rows_bind(&host);
        s->memory = aligned_alloc(64, (exchange_size() + 63) & ~(size_t)63);
        if (s->memory == NULL)
            return NULL;
        s->exchange = exchange_init(s->memory, &host);
    }
    s->owner = a;
    s->ours = ours;
    s->remote = remote;
    s->peer = NULL;
    s->began_us = s->heard_us = clock_mono_us();
    s->turn = (struct turn){0};
    s->bytes = 0;
    s->copies = false;
    return s;
}

static void free_slot(struct session *s)
{
    local_forget(s->owner->local, s);
    loop_disarm(s->owner->loop, &s->again);
    overlay_clear(&s->overlay);
    exchange_fini(s->exchange);
    s->state = SESSION_FREE;
    s->peer = NULL;
    round_soon(s->owner);
}

/* ---- the end ---- */

static void count_keys(struct session *s, const struct exchange_stats *stats)
{
    struct counter_block *c = s->owner->counters;

    counter_add(c, CTR_repair_keys_sent, stats->pushed);
    counter_add(c, CTR_repair_keys_received, stats->pulled);
    counter_add(c, CTR_repair_keys_mended, stats->news_here + stats->news_there);
    counter_add(c, CTR_repair_differences, stats->listed - stats->in_flight);
    counter_add(c, CTR_repair_in_flight, stats->in_flight);
    counter_add(c, CTR_repair_dead, stats->dead);
}

/* The row of a peer in repair.seg: its place among the primaries; or LIMIT_REPLICAS. */
static uint32_t row_of(const struct session *s)
{
    const struct vnode_info *v = &s->owner->vnodes.info[s->partition];

    for (uint32_t k = 0; k < v->peer_count && k < LIMIT_REPLICAS; k++)
        if (node_id_equal(&v->peer[k].id, &s->peer_id))
            return k;
    return LIMIT_REPLICAS;
}

static void publish_state(struct session *s, enum repair_row_state state)
{
    uint32_t k = row_of(s);

    if (k < LIMIT_REPLICAS)
        repair_seg_state(&s->owner->repair, s->partition, k, &s->peer_id, state);
}

static void publish(struct session *s, const struct exchange_stats *stats, bool agreed)
{
    uint64_t bytes = s->peer == NULL ? 0 : peer_bytes(s->peer) - s->bytes_before;
    uint32_t k = row_of(s);

    if (k < LIMIT_REPLICAS)
        repair_seg_update(&s->owner->repair, s->partition, k, &s->peer_id,
                          agreed ? REPAIR_ROW_IDLE : REPAIR_ROW_FAILED,
                          stats->news_here + stats->news_there + stats->dead, bytes,
                          agreed ? exchange_as_of(s->exchange) : 0);
}

static void tell(struct session *s, const struct exchange_stats *stats, bool agreed)
{
    uint64_t mended = stats->news_here + stats->news_there + stats->dead;
    struct antientropyd *a = s->owner;
    const struct ring_view *v = &a->view;
    uint16_t i = ring_find_anywhere(v, &s->peer_id);
    const char *name = i == RING_NO_OWNER ? "?" : v->members[i].name;

    a->told.here += stats->news_here;
    a->told.there += stats->news_there;
    a->told.dead += stats->dead;
    if (agreed && mended > 0)
        log_debug("partition %" PRIu32 ": %" PRIu64 " keys received, %" PRIu64 " sent, %" PRIu64
                  " dropped; now in sync with %s",
                  s->partition, stats->news_here, stats->news_there, stats->dead, name);
    else if (!agreed && exchange_error(s->exchange) == -ERR_FORMAT)
        log_error("partition %" PRIu32 ": %s violated the repair protocol", s->partition, name);
    else if (!agreed)
        log_debug("partition %" PRIu32 " with %s: %s", s->partition, name,
                  err_text(exchange_error(s->exchange)));
}

static void on_flush(void *arg, const struct repair *answer)
{
    (void)arg;
    (void)answer; /* the next exchange asks what has come of it */
}

/* Into the tree with what has been accepted until now, while other partitions are at work. */
static void write_back(struct antientropyd *a, uint32_t partition, bool awaited)
{
    struct repair m = {.kind = REPAIR_STATE,
                       .u.STATE = {.partition = partition,
                                   .flush = awaited ? REPAIR_FLUSH_AWAITED : REPAIR_FLUSH}};

    local_ask(a->local, partition, &m, on_flush, NULL);
}

/* Is this node no replica of the partition? Then it gives what it has, and takes nothing. */
static bool only_gives(const struct antientropyd *a, uint32_t partition)
{
    return a->view.self == RING_NO_OWNER || !ring_keeps(&a->index, partition, a->view.self);
}

/* Is the replica filled from another data centre, also when it lacks nothing of its local peers? */
static bool fills_remotely(const struct antientropyd *a, uint32_t partition)
{
    return !remote_bootstraps_in_sync(&a->view) || remote_is_lost(&a->remote, partition);
}

/* What may be too much for an overlay, the other replicas would find lacking once more. Where clients write so much
 * that most differences are in flight, they will find some in any case. An empty tree gets no overlay at all, and a
 * joining replica would be filled over the long distance again. */
static bool needs_write_back(const struct session *s, const struct exchange_stats *stats,
                             uint64_t bytes)
{
    if (s->vnode.root == 0 && stats->news_here > 0 && fills_remotely(s->owner, s->partition))
        return true;
    /* Dozens of remote exchanges share a connection, and so its count of bytes. */
    return (s->remote ? s->bytes : bytes) > LIMIT_OVERLAY / 2 &&
           stats->news_here > stats->in_flight;
}

/* If the exchange is over, draw the conclusions. */
static void settle(struct session *s)
{
    struct exchange_stats stats;
    struct antientropyd *a = s->owner;

    if (s->state != SESSION_RUNNING || exchange_outcome(s->exchange) == EXCHANGE_RUNNING)
        return;
    bool agreed = exchange_outcome(s->exchange) == EXCHANGE_AGREEMENT;
    bool gave = (s->mine.flags & EXCHANGE_SURPLUS) != 0;
    int error = exchange_error(s->exchange);

    exchange_stats(s->exchange, &stats);
    count_keys(s, &stats);
    incoming_note_end(s, agreed);
    purge_guard_ended(&a->vnodes.info[s->partition].taken, &s->peer_id, s->exchange);
    handover_note_exchange(&a->vnodes.info[s->partition].handover, &s->peer_id, s->exchange,
                           s->began_us);
    if (gave)
        standing_report_handover(a, s->partition, &s->vnode);
    if (error != -ERR_BUSY && error != -ERR_NOTWHOLE) {
        counter_add(a->counters, CTR_repair_rounds, 1);
        counter_add(a->counters, agreed ? CTR_repair_agreements : CTR_repair_failures, 1);
        publish(s, &stats, agreed);
    } else {
        publish_state(s, REPAIR_ROW_IDLE); /* another time */
    }
    tell(s, &stats, agreed);
    uint64_t bytes = s->peer == NULL ? s->bytes : peer_bytes(s->peer) - s->bytes_before;

    if (!s->remote)
        change_received(a, s->partition, stats.news_here, bytes);
    if (needs_write_back(s, &stats, bytes))
        write_back(a, s->partition, true);
    if (error == -ERR_FORMAT && s->peer != NULL)
        peer_drop(s->peer);
    uint32_t partition = s->partition;
    struct repair_STATE_DONE vnode = s->vnode;
    struct agreement with = {
        .peer = s->peer_id,
        .as_of_ms = exchange_as_of(s->exchange),
        .taken_until_ms = exchange_taken_until(s->exchange),
        .learned_ms = exchange_learned(s->exchange),
        .remote = s->remote,
        .is_intact = exchange_peer_is_intact(s->exchange),
        .counts = remote_ended(&a->remote, &s->peer_id, s->exchange, datacenters_now())};
    bool ours = s->ours;

    free_slot(s);
    /* To have given everything says nothing of a node that has become a replica meanwhile. */
    if (agreed && gave == only_gives(a, partition))
        standing_agreed(a, partition, &vnode, &with);
    if (with.remote)
        round_pass_on(a, partition);
    else if (ours)
        round_ended(a, partition, &with.peer, true, agreed, error);
    else if (agreed)
        round_agreed(a, partition, &with.peer);
}

/* It has not come to an exchange. */
static void give_up(struct session *s, int error)
{
    struct antientropyd *a = s->owner;
    uint32_t partition = s->partition;
    struct node_id peer = s->peer_id;
    bool ours = s->ours, remote = s->remote;

    if (!ours && s->peer != NULL) {
        struct repair no = {.kind = REPAIR_OPENED,
                            .u.OPENED = {.exchange = s->open.exchange, .status = (uint32_t)-error}};

        peer_send(s->peer, &no);
    }
    free_slot(s);
    if (ours && remote)
        remote_not_begun(&a->remote, partition, &peer, error, datacenters_now());
    else if (ours)
        round_ended(a, partition, &peer, false, false, error);
}

/* ---- the beginning ---- */

static void fill_side(struct session *s)
{
    struct antientropyd *a = s->owner;
    const struct repair_STATE_DONE *v = &s->vnode;

    s->mine = (struct exchange_side){
        .partition = s->partition,
        .q_bits = a->view.q_bits,
        .epoch = a->view.epoch,
        .vnode = v->vnode,
        .flags = v->standing == STANDING_WHOLE ? EXCHANGE_WHOLE : 0,
        .root = v->root,
        .rows = v->keys + v->tombstones,
        .horizon_ms = horizon_believed(v->horizon, horizon_late_after(a->conf.limits.hint_age_ms),
                                       s->asked_ms),
        .now_ms = s->asked_ms,
        /* What is buffered is not in the tree yet. */
        .as_of_ms =
            v->dirty_since != 0 && v->dirty_since <= s->asked_ms ? v->dirty_since - 1 : s->asked_ms,
        .needs_ms = standing_needs_ms(a, s->partition),
        .stale = v->standing == STANDING_AWAY,
    };
    if (only_gives(a, s->partition))
        s->mine.flags |= EXCHANGE_SURPLUS;
    if (v->full != 0)
        s->mine.flags |= EXCHANGE_FULL;
    if (standing_doubts_clocks(a))
        s->mine.flags |= EXCHANGE_CLOCKS;
    remote_describe(&a->remote, &s->peer_id, datacenters_now(), &s->mine);
    purge_guard_describe(&a->vnodes.info[s->partition].taken, &a->view,
                         &a->index.walk[s->partition], &s->peer_id, &s->mine);
}

static bool hands_over(const struct session *s)
{
    const struct vnode_info *v = &s->owner->vnodes.info[s->partition];

    return s->ours && !s->remote && v->surplus && handover_is_due(&v->handover, &s->peer_id);
}

static bool is_worth_it(const struct session *s)
{
    return !s->ours || !s->owner->vnodes.info[s->partition].surplus || s->remote || hands_over(s) ||
           standing_is_quiet(s->owner, &s->vnode);
}

static bool both_whole(const struct session *s)
{
    return s->vnode.standing == STANDING_WHOLE &&
           (s->ours || (s->open.flags & EXCHANGE_WHOLE) != 0);
}

/* Replicas that a change of the ring or a lost disk has left without data are not to wait. */
static bool waits_for_hints(const struct session *s)
{
    const struct antientropyd *a = s->owner;

    return both_whole(s) && a->index.other[s->partition].count == 0 &&
           !a->vnodes.info[s->partition].surplus && hints_go_first(a);
}

/* Does the tree lack too much? What was replayed from the journal is of before the node went down. Who needs what was
 * accepted until some time would have to ask again for what is buffered since before. And where one of two whole
 * replicas has written back what the other still buffers, each of these keys would be looked at one by one: that costs
 * more than to write them back a little earlier. */
static bool is_behind(const struct session *s)
{
    uint64_t since = s->vnode.dirty_since;

    if (since == 0 || since == REPAIR_DIRTY_REPLAYED)
        return since != 0;
    if (hands_over(s))
        return handover_needs_flush(&s->owner->vnodes.info[s->partition].handover, s->began_us,
                                    s->asked_ms >= since ? s->asked_ms - since + 1 : 0);
    if (!s->ours && s->open.since != 0 && since + s->open.since <= s->asked_ms)
        return true;
    if (s->remote && !fills_remotely(s->owner, s->partition) &&
        since <= remote_needs_ms(&s->owner->remote, s->partition, &s->peer_id) + 1)
        return true;
    return both_whole(s) && since + FRESH_MS < s->asked_ms;
}

/* Of two replicas the one that lacks something begins, for only the initiator can tell until when it has what the other
 * had (core/available/antientropy/exchange.h). A joining replica may lack nothing of a local peer's, and wait for a remote one. */
static bool is_to_begin(const struct antientropyd *a, const struct repair_OPEN *open,
                        const struct node_id *peer)
{
    if (fills_remotely(a, open->partition) && !round_lacks(a, open->partition, peer))
        return false;
    return open->since == 0 && (open->flags & EXCHANGE_WHOLE) != 0 &&
           standing_needs_ms(a, open->partition) != 0 && round_reaches(a, open->partition, peer);
}

/* An empty tree is filled in one piece, which a few rows over it would break up. What is only kept for others has to
 * be written back before it can go. */
static bool wants_overlay(const struct session *s)
{
    const struct repair_STATE_DONE *v = &s->vnode;

    return v->dirty_since != 0 && v->dirty_since != REPAIR_DIRTY_REPLAYED && v->flushing == 0 &&
           (v->standing == STANDING_WHOLE || v->root != 0) && !only_gives(s->owner, s->partition);
}

/* With it the tree lacks nothing. Where it fails the buffer is written back, and damage is found by that. */
static void lay_over(struct session *s, struct slice buffered)
{
    struct snapshot *snapshot;

    overlay_clear(&s->overlay);
    if (buffered.len == 0)
        return;
    cpu_give_way();
    if (overlay_fill(&s->overlay, buffered) != 0 ||
        vnodes_snapshot(&s->owner->vnodes, s->partition, clock_mono_us(), &snapshot) != 0 ||
        snapshot_lay_over(snapshot, &s->overlay) != 0) {
        overlay_clear(&s->overlay);
        return;
    }
    s->vnode.root = s->overlay.root;
    s->vnode.dirty_since = 0;
    counter_add(s->owner->counters, CTR_repair_overlays, 1);
}

/* An agreement has to be of later than the time until which something is needed. */
static bool is_too_early(const struct session *s)
{
    return s->ours && !s->remote && standing_needs_ms(s->owner, s->partition) >= s->asked_ms &&
           clock_mono_us() < s->began_us + WAIT_US;
}

static int ask_state(struct session *s);

static void on_again(void *arg)
{
    struct session *s = arg;
    int rc = ask_state(s);

    if (rc != 0)
        give_up(s, rc);
}

/* Who lacks partitions asks for the next one when it is refused, and so for all of them within half a second. To write
 * back their buffers is to write all that clients have written in the last while: at once, that keeps the disk from them.
 * So in a ring change that can take its time it has to wait until its partition has been written back. */
static bool makes_wait(const struct session *s)
{
    return s->owner->moving && !s->ours && !both_whole(s) &&
           clock_mono_us() < s->began_us + WAIT_US;
}

static void look_at_clocks(const struct session *s)
{
    standing_clocks(s->owner, s->partition, s->vnode.vnode, &s->peer_id,
                    exchange_clocks(s->exchange));
}

/* Small, for it is sent with everything. */
static uint32_t free_number(struct antientropyd *a)
{
    bool used;

    do {
        used = false;
        a->next_number = a->next_number % UINT16_MAX + 1;
        for (int i = 0; i < SESSIONS; i++)
            used |= a->sessions[i].state == SESSION_RUNNING && a->sessions[i].ours &&
                    a->sessions[i].exchange != NULL &&
                    exchange_number(a->sessions[i].exchange) == a->next_number;
    } while (used);
    return a->next_number;
}

static void run(struct session *s)
{
    struct antientropyd *a = s->owner;

    fill_side(s);
    s->state = SESSION_RUNNING;
    if (s->ours) {
        uint16_t i = ring_find_anywhere(&a->view, &s->peer_id);

        s->peer = i == RING_NO_OWNER ? NULL : peers_call(a->peers, &a->view.members[i]);
        if (s->peer == NULL) {
            s->state = SESSION_ASKING;
            give_up(s, -ERR_UNAVAILABLE);
            return;
        }
        s->bytes_before = peer_bytes(s->peer);
        publish_state(s, REPAIR_ROW_COMPARING);
        exchange_begin(s->exchange, free_number(a), &s->mine);
    } else {
        s->bytes_before = peer_bytes(s->peer);
        publish_state(s, REPAIR_ROW_COMPARING);
        exchange_serve(s->exchange, &s->mine, &s->open);
        look_at_clocks(s);
    }
    settle(s);
}

/* Why the vnode, as it is now, takes no part in the exchange; else 0. */
static int refusal(const struct session *s)
{
    const struct antientropyd *a = s->owner;
    int rc = 0;

    if (s->remote && s->ours)
        rc = remote_may_begin(&a->remote, s->partition) ? 0 : -ERR_AGAIN;
    else if (s->remote)
        rc = remote_admit(&a->remote, &s->peer_id, &s->open, datacenters_now());
    else if (!s->ours && is_to_begin(a, &s->open, &s->peer_id))
        rc = -ERR_NOTWHOLE;
    if (rc == 0 && waits_for_hints(s))
        rc = s->ours ? -ERR_AGAIN : -ERR_BUSY;
    return rc;
}

static void on_state(void *arg, const struct repair *answer)
{
    struct session *s = arg;
    struct antientropyd *a = s->owner;
    struct vnode_info *v = &a->vnodes.info[s->partition];

    s->heard_us = clock_mono_us();
    if (answer == NULL || answer->kind != REPAIR_STATE_DONE) {
        give_up(s, -ERR_UNAVAILABLE);
        return;
    }
    s->vnode = answer->u.STATE_DONE;
    s->vnode.buffered = slice_of(NULL, 0);
    if (s->vnode.status != 0) {
        give_up(s, -(int)s->vnode.status);
        return;
    }
    if (v->suspect && verify_suspects(a, s->partition, s->vnode.vnode)) {
        give_up(s, -ERR_BUSY);
        return;
    }
    standing_note(a, s->partition, s->vnode.vnode, s->vnode.standing);
    if (v->surplus && !s->remote && v->generation != s->vnode.generation) {
        horizon_reset(&v->agreed, s->vnode.vnode);
        horizon_reset(&v->taken, s->vnode.vnode);
        v->generation = s->vnode.generation;
    }
    if (v->surplus) {
        handover_note_vnode(&v->handover, &a->view, &a->index.walk[s->partition], s->vnode.vnode,
                            s->vnode.unhinted);
        standing_report_handover(a, s->partition, &s->vnode);
    }
    int rc = refusal(s);

    if (rc != 0) {
        give_up(s, rc);
        return;
    }
    if (!s->copies && wants_overlay(s)) {
        s->copies = true;
        on_again(s);
        return;
    }
    lay_over(s, answer->u.STATE_DONE.buffered);
    bool behind = s->vnode.flushing != 0;

    if (!behind && is_behind(s)) {
        write_back(a, s->partition, !both_whole(s));
        behind = true;
    }
    if (behind ? makes_wait(s) : is_too_early(s)) {
        loop_arm(a->loop, &s->again, loop_now_us(a->loop) + (behind ? AGAIN_US : EARLY_US),
                 on_again, s);
        return;
    }
    if (behind || !is_worth_it(s)) {
        give_up(s, behind ? -ERR_BUSY : -ERR_AGAIN);
        return;
    }
    if (s->ours && v->surplus && !hands_over(s) && horizon_agreement(&v->agreed, &s->peer_id) > 0) {
        standing_given(a, s->partition, &s->vnode); /* it has all that is here: once is enough */
        give_up(s, -ERR_AGAIN);
        return;
    }
    run(s);
}

/* Everybody waits for what a node that has left still has in write buffers. But clients write all the time, and each
 * time costs the disk a commit. */
static bool wants_flush(const struct session *s)
{
    const struct antientropyd *a = s->owner;

    return standing_has_left(a) &&
           clock_wall_ms() - a->vnodes.info[s->partition].flush_ms >= FRESH_MS;
}

static int ask_state(struct session *s)
{
    struct repair m = {
        .kind = REPAIR_STATE,
        .u.STATE = {.partition = s->partition, .flush = wants_flush(s), .buffered = s->copies}};

    s->asked_ms = clock_wall_ms();
    remote_note_time(&s->owner->remote, s->asked_ms);
    if (m.u.STATE.flush)
        s->owner->vnodes.info[s->partition].flush_ms = s->asked_ms;
    s->state = SESSION_ASKING;
    int rc = local_ask(s->owner->local, s->partition, &m, on_state, s);

    if (rc != 0)
        s->state = SESSION_FREE;
    return rc;
}

int session_begin(struct antientropyd *a, uint32_t partition, uint16_t member)
{
    const struct node_id *id = &a->view.members[member].id;
    bool remote = datacenter_is_remote(&a->view, member);

    if (has_to_wait(a, partition, id, remote))
        return -ERR_AGAIN;
    struct session *s = take_slot(a, true, remote);

    if (s == NULL)
        return -ERR_BUSY;
    s->partition = partition;
    s->member = member;
    s->peer_id = *id;
    return ask_state(s);
}

/* ---- messages ---- */

static int refuse(struct peer *p, const struct repair_OPEN *m, int error)
{
    struct repair no = {.kind = REPAIR_OPENED,
                        .u.OPENED = {.exchange = m->exchange, .status = (uint32_t)-error}};

    return peer_send(p, &no);
}

static int serve(struct antientropyd *a, struct peer *p, const struct repair_OPEN *m)
{
    if (m->exchange == 0 || m->partition >= a->vnodes.partitions)
        return -ERR_FORMAT;
    if (a->view.epoch == 0)
        return refuse(p, m, -ERR_UNAVAILABLE);
    for (int i = 0; i < SESSIONS; i++)
        if (a->sessions[i].state != SESSION_FREE && a->sessions[i].peer == p &&
            !a->sessions[i].ours && a->sessions[i].open.exchange == m->exchange)
            return -ERR_FORMAT; /* its number is in use */
    bool remote = peer_is_remote(p);

    if (!remote && is_to_begin(a, m, peer_id(p)))
        return refuse(p, m, -ERR_NOTWHOLE);
    bool later = has_to_wait(a, m->partition, peer_id(p), remote) ||
                 round_gives_way(a, m->partition, peer_id(p));
    struct session *s = later ? NULL : take_slot(a, false, remote);

    if (s == NULL)
        return refuse(p, m, -ERR_BUSY);
    s->partition = m->partition;
    s->peer_id = *peer_id(p);
    s->open = *m;
    exchange_progress_copy(&s->open_progress, m->progress);
    s->open.progress = slice_of(s->open_progress.bytes, s->open_progress.len);
    s->peer = p;
    int rc = ask_state(s);

    if (rc != 0) {
        s->peer = NULL;
        return refuse(p, m, rc);
    }
    return 0;
}

/* The exchanges share a window, which takes at most half a second of the bandwidth. With a near peer it bounds only row batches. */
static void set_window(const struct session *s)
{
    const struct antientropyd *a = s->owner;
    uint64_t bandwidth =
        s->remote ? datacenters_bandwidth(a) : a->conf.limits.repair_bandwidth_bytes;
    uint64_t sharers = 1;

    for (int i = first_slot(s->remote); i < end_of_slots(s->remote); i++) {
        const struct session *other = &a->sessions[i];

        sharers += other != s && other->state == SESSION_RUNNING && other->ours == s->ours;
    }
    const uint64_t window = min_u64(EXCHANGE_WIDE_BATCH, bandwidth / 2) / sharers;
    const bool is_far = peer_is_far(s->peer);

    exchange_set_window(s->exchange, is_far ? window : 0);
    if (ring_protocol(&a->view) >= PROTOCOL_ROW_BATCHES)
        exchange_set_copy_bytes(
            s->exchange, (uint32_t)clamp_u64(window, EXCHANGE_BATCH,
                                             is_far ? EXCHANGE_WIDE_BATCH : ROW_BATCH_BYTES));
}

int session_message(void *arg, struct peer *p, const struct repair *m)
{
    struct antientropyd *a = arg;
    uint32_t number = exchange_of(m);

    cpu_give_way();
    if (m->kind == REPAIR_OPEN)
        return peer_is_ours(p) ? -ERR_FORMAT : serve(a, p, &m->u.OPEN);
    for (int i = 0; i < SESSIONS; i++) {
        struct session *s = &a->sessions[i];

        if (s->state != SESSION_RUNNING || s->peer != p || exchange_number(s->exchange) != number)
            continue;
        s->heard_us = clock_mono_us();
        count_message(s);
        if (exchange_waits_for_worker(s->exchange) && m->kind != REPAIR_CLOSE &&
            m->kind != REPAIR_ROWS)
            return -ERR_FORMAT;
        incoming_note_message(s, m);
        set_window(s);
        int rc = exchange_receive(s->exchange, m);

        if (m->kind == REPAIR_OPENED)
            look_at_clocks(s);
        settle(s);
        return rc;
    }
    /* Of an exchange that has just ended here. */
    return number == 0 ? -ERR_FORMAT : 0;
}

void session_peer_lost(void *arg, struct peer *p)
{
    struct antientropyd *a = arg;

    for (int i = 0; i < SESSIONS; i++) {
        struct session *s = &a->sessions[i];

        if (s->state == SESSION_FREE || s->peer != p)
            continue;
        s->peer = NULL;
        if (s->state == SESSION_ASKING) {
            give_up(s, -ERR_CLOSED);
            continue;
        }
        exchange_abort(s->exchange, -ERR_CLOSED);
        settle(s);
    }
}

/* Its connection stays: what is still answered is of an exchange that has ended. */
static void give_way(struct session *s, uint64_t us)
{
    struct antientropyd *a = s->owner;
    uint32_t partition = s->partition;
    struct node_id peer = s->peer_id;

    log_notice("partition %" PRIu32 ": aborting a slow repair session because another replica "
               "is waiting",
               partition);
    exchange_abort(s->exchange, -ERR_TIMEOUT);
    settle(s);
    round_give_way(a, partition, &peer, us);
}

void session_view(struct antientropyd *a)
{
    for (int i = first_slot(true); i < end_of_slots(true); i++) {
        struct session *s = &a->sessions[i];

        if (s->state != SESSION_RUNNING || s->peer == NULL)
            continue;
        uint16_t member = ring_find_anywhere(&a->view, &s->peer_id);

        if (member == RING_NO_OWNER || a->view.members[member].state == MEMBER_FAULTY)
            peer_drop(s->peer);
    }
}

void session_tick(struct antientropyd *a)
{
    uint64_t now = clock_mono_us();
    struct turn_rule local_rule =
        turn_rule(a->conf.limits.repair_interval_ms, a->conf.limits.repair_bandwidth_bytes,
                  a->conf.limits.repair_concurrency);
    struct turn_rule remote_rule = turn_rule(a->conf.limits.repair_interval_ms,
                                             datacenters_bandwidth(a), datacenters_concurrency(a));

    for (int i = 0; i < SESSIONS; i++) {
        struct session *s = &a->sessions[i];
        struct turn_rule rule = s->remote ? remote_rule : local_rule;

        s->turn.bytes += a->pages_out.rate; /* the peer may be waiting for those */
        if (s->state == SESSION_RUNNING &&
            turn_is_over(&s->turn, &rule, !exchange_waits_for_worker(s->exchange))) {
            give_way(s, rule.looks * 1000000ull);
            continue;
        }
        if (s->state == SESSION_FREE || now - s->heard_us < SILENT_US)
            continue;
        log_warn("partition %" PRIu32 ": no reply for %u s; aborting the repair session",
                 s->partition, SILENT_US / 1000000);
        if (s->state == SESSION_ASKING) {
            give_up(s, -ERR_TIMEOUT);
        } else {
            bool theirs = !exchange_waits_for_worker(s->exchange);
            struct peer *p = s->peer;

            exchange_abort(s->exchange, -ERR_TIMEOUT);
            settle(s);
            if (theirs && p != NULL)
                peer_drop(p);
        }
    }
}

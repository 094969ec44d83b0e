/* A replica's life, and its turn of the event loop in the order that core/linearizable/raft/raft.h prescribes. */
#include "core/linearizable/group/replica/group_replica.h"

#include "core/linearizable/data/data_count.h"
#include "core/linearizable/data/data_split.h"
#include "core/linearizable/group/leader/group_batch.h"
#include "core/linearizable/value/data_restore.h"

#include <stdlib.h>

#define PAUSING_FRAGMENTS 64 /* a batch with more is large enough to delay pings */

#define REOPEN_MS 1000
#define ALONE_MS  1000

#define COMMIT_DELAY_MS 5

#define BATCH_MAX   ((size_t)1 << 20)
#define ENTRY_BYTES (2 * BATCH_MAX + LIMIT_DATA_EFFECTS + LIMIT_GROUP_LOGGED)

static_assert(ENTRY_BYTES + BATCH_MAX + 1024 <= LIMIT_GROUP_MESSAGE, "an entry fits a message");

/* Raft's scratch, for all replicas of the process. Only the pages that are used take memory. */
static uint8_t scratch[BATCH_MAX + ENTRY_BYTES + RAFT_ENTRY_OVERHEAD];

static void notify(struct group_replica *r, enum group_event event)
{
    r->set->host.event(r->set->host.context, r->group, event);
}

static bool is_owned(const struct group_replica *r)
{
    const struct group_set *s = r->set;

    return s->founding != 0 && group_is_announced(s->view, r->group) &&
           group_link_owner(s, s->view->self, r->group).worker == s->options.worker;
}

static uint64_t datacenter_of(void *replica, const struct node_id *node)
{
    const struct ring_view *view = ((const struct group_replica *)replica)->set->view;
    uint16_t member = view->remote_datacenters > 0 ? ring_find_anywhere(view, node) : RING_NO_OWNER;

    return member != RING_NO_OWNER ? view->datacenters[view->members[member].site].id : 0;
}

/* Does a node that has left the ring, or whose data centre leaves, wait for this group, so that it can exit? */
static bool keeps_leaver(const struct ring_view *view, const struct raft_config *config)
{
    for (uint32_t i = 0; i < config->count; i++) {
        uint16_t member = ring_find_anywhere(view, &config->members[i].node);

        if (member != RING_NO_OWNER &&
            (view->members[member].lingers ||
             view->datacenters[view->members[member].site].state >= DATACENTER_LEAVING))
            return true;
    }
    return false;
}

/* The ring completes a change without a new owner that is down, and so does the group: it releases the node that has
 * left if a majority of the wanted nodes remains. The missing node is added when it returns. A stretched group waits
 * for it instead, because it needs all its voters to survive a data centre. */
static void want_members(struct group_replica *r)
{
    const struct ring_view *view = r->set->view;
    const struct raft_config *config = raft_members(r->raft);
    struct node_id present[LIMIT_REPLICAS];
    uint32_t count = 0;

    ASSERT(r->wanted_count <= LIMIT_REPLICAS);
    for (uint32_t i = 0; i < r->wanted_count; i++) {
        const struct raft_member *m = raft_config_find(config, &r->wanted[i]);

        ASSERT(ring_find_anywhere(view, &r->wanted[i]) != RING_NO_OWNER);
        if ((m != NULL && !m->learner) ||
            view->members[ring_find_anywhere(view, &r->wanted[i])].state != MEMBER_FAULTY)
            present[count++] = r->wanted[i];
    }
    bool skips =
        count > r->wanted_count / 2 && keeps_leaver(view, config) &&
        datacenter_of(r, &r->wanted[0]) == datacenter_of(r, &r->wanted[r->wanted_count - 1]);

    /* A ring that names a node twice changes no membership. */
    if (raft_want(r->raft, skips ? present : r->wanted, skips ? count : r->wanted_count) != 0 ||
        raft_want_learners(r->raft, r->wanted + r->wanted_count, r->wanted_learners) != 0)
        (void)raft_want(r->raft, NULL, 0);
}

void group_replica_place(struct group_replica *r, const struct ring_index *index)
{
    const struct ring_view *view = r->set->view;
    uint16_t members[LIMIT_REPLICAS + LIMIT_DATACENTERS];

    r->wanted_count = group_place_leader_first(view, index, r->group, members);
    r->wanted_learners = group_place_learners(view, index, r->group, members + r->wanted_count);
    r->wanted_here = false;
    group_link_stir(r);
    for (uint32_t i = 0; i < r->wanted_count + r->wanted_learners; i++) {
        ASSERT(members[i] < ring_node_count(view));
        r->wanted[i] = view->members[members[i]].id;
        r->wanted_here |= members[i] == view->self;
    }
    if (r->life == LIFE_RUNNING)
        want_members(r);
    if (r->era_check != NULL)
        group_era_check_follow_view(r);
    if (r->life != LIFE_BROKEN)
        group_replica_touch(r);
}

void group_replica_free(struct group_replica *r, bool notify)
{
    ASSERT(r->lead == NULL || r->life == LIFE_RUNNING);
    if (r->lead != NULL)
        group_lead_end(r, notify);
    if (r->set->hooks.observer.closing != NULL)
        r->set->hooks.observer.closing(r, notify);
    group_rows_free(&r->rows);
    group_budget_count(r);
    free(r->inquiry);
    r->inquiry = NULL;
    group_era_check_end(r);
    free(r->raft);
    r->raft = NULL;
    r->disk = NULL;
}

static void close_disk(struct group_replica *r, enum group_close how, enum group_life then)
{
    ASSERT(r->disk != NULL && (r->life == LIFE_OPENING || r->life == LIFE_RUNNING));
    ASSERT(how == GROUP_CLOSE_KEEP || then == LIFE_ABSENT);
    group_replica_free(r, true);
    r->life = LIFE_CLOSING;
    r->life_after_close = then;
    group_replica_set_due(r, GROUP_NEVER);
    r->set->host.close(r->set->host.context, r->group, how);
}

static void rest(struct group_replica *r, enum group_life life)
{
    ASSERT((life == LIFE_RUNNING) == (r->raft != NULL) && r->lead == NULL);
    group_replica_touch(r);
    r->life = life;
    r->broken = life == LIFE_BROKEN;
    if (r->broken)
        group_replica_set_due(r, r->set->now_ms + REOPEN_MS);
}

void group_set_closed(struct group_set *s, struct group_id group)
{
    ASSERT(group_is_known(s, group) && s->replicas[group.number].life == LIFE_CLOSING);
    ASSERT(s->replicas[group.number].life_after_close != LIFE_RUNNING);
    rest(&s->replicas[group.number], s->replicas[group.number].life_after_close);
}

static uint32_t round_trip_ms(void *replica, const struct node_id *node)
{
    const struct group_replica *r = replica;
    uint16_t member = ring_find_anywhere(r->set->view, node);

    /* A follower waits three round trips for its leader, so a pause counts as a third of its length. */
    return (uint32_t)group_max(group_path_round_trip_ms(r->set, member),
                               r->lead == NULL ? group_path_pause_ms(r->set, member) / 3 : 0);
}

static int start_raft(struct group_replica *r)
{
    struct group_set *s = r->set;
    const struct group_disk *disk = r->disk;
    struct raft_host host = disk->log;
    struct raft_entry entry;
    struct raft_options options = {
        .node = s->view->members[s->view->self].id,
        .group = r->group.number,
        .database = r->database,
        .founding = r->founding,
        .seed = s->host.random_bits(s->host.context),
        .election_ms = s->options.election_ms,
        .retry_ms = (uint32_t)group_max(s->options.election_ms / 10, 1),
        .batch_bytes = s->options.batch_bytes,
        .window_bytes = 8 * s->options.batch_bytes,
        .backlog_bytes = 8 * s->options.batch_bytes,
        .entry_bytes = ENTRY_BYTES,
        .scratch = scratch,
        .grace_ms = s->options.grace_ms,
        .quorum_ms = s->options.quorum_ms,
        .commit_delay_ms = COMMIT_DELAY_MS,
        .round_trip_ms = round_trip_ms,
        .datacenter = datacenter_of,
        .send_context = r,
    };

    ASSERT(s->options.batch_bytes <= BATCH_MAX);
    ASSERT(r->life == LIFE_OPENING && r->raft == NULL);
    host.send = group_link_send_raft;
    if ((r->raft = malloc(raft_size())) == NULL)
        return -ERR_NOMEM;
    int rc = raft_open(r->raft, &options, &host, &disk->stored, s->now_ms);
    uint64_t first = group_max(disk->stored.base.point.index + 1, disk->replay_from);

    for (uint64_t i = first; rc == 0 && i <= disk->last_index; i++) {
        disk->describe(disk->log.context, i, &entry);
        rc = raft_replay(r->raft, &entry);
    }
    if (rc == 0 && (rc = raft_replay_end(r->raft)) == 0) {
        want_members(r);
        raft_await_preferred(r->raft);
        rc = group_era_check_begin(r);
    }
    return rc;
}

void group_set_opened(struct group_set *s, struct group_id group, int status,
                      const struct group_disk *disk)
{
    ASSERT(group_is_known(s, group) && s->replicas[group.number].life == LIFE_OPENING);
    struct group_replica *r = &s->replicas[group.number];

    if (status != 0) {
        rest(r, status == -ERR_NOTFOUND ? LIFE_ABSENT : LIFE_BROKEN);
        return;
    }
    ASSERT(r->disk == NULL && r->lead == NULL && r->rows.bytes == 0);
    r->disk = disk;
    if (start_raft(r) != 0) {
        close_disk(r, GROUP_CLOSE_KEEP, LIFE_BROKEN);
        return;
    }
    r->rows = (struct group_rows){.disk = disk, .slice_bytes = s->options.slice_bytes};
    r->fragments = (struct group_fragments){0};
    r->has_time = false;
    rand_seed(&r->rows.rand, s->host.random_bits(s->host.context));
    r->rows.seed = rand_next(&r->rows.rand);
    r->damaged = disk->stored.damaged;
    r->applied = r->damaged ? disk->stored.base.point.index : disk->stored.applied;
    rest(r, LIFE_RUNNING);
    if (r->damaged)
        notify(r, GROUP_EVENT_DAMAGED);
}

void group_set_wake(struct group_set *s, struct group_id group)
{
    if (group_is_known(s, group) && s->replicas[group.number].life == LIFE_RUNNING)
        group_replica_touch(&s->replicas[group.number]);
}

void group_replica_damaged(struct group_replica *r)
{
    ASSERT(r->life == LIFE_RUNNING);
    if (r->damaged)
        return;
    r->damaged = true;
    r->disk->mark_damaged(r->disk->log.context);
    raft_state_damaged(r->raft);
    if (r->lead != NULL)
        group_lead_refuse(r, NULL);
    notify(r, GROUP_EVENT_DAMAGED);
}

/* Full disks.
 *
 * A full follower cannot catch up by the log, even after clients have deleted all keys: it would have to store those
 * keys first. It has no room for a snapshot beside its rows either. So it deletes its rows once a snapshot would fit in
 * their place. It does so only while a majority without it holds all that it holds, because its
 * rows could be the last copy of some writes. */

static void update_room(struct group_replica *r, const struct group_disk_news *news)
{
    raft_room_set_short(r->raft, news->space >= SPACE_SHORT);
    raft_room_set_full(r->raft,
                       news->admission != SPACE_OPEN && !GROUP_BUG(SHARD_FULL_FOLLOWER_SILENT));
    if (r->lead == NULL)
        return;
    bool is_short = raft_room_is_short(r->raft);
    enum space_level level = is_short && news->space < SPACE_SHORT ? SPACE_SHORT : news->space;
    bool waits = news->admission == SPACE_THROTTLED || news->awaits_log_room ||
                 (news->admission == SPACE_OPEN && raft_room_awaits_majority(r->raft));

    if (is_short && level > r->lead->data.space)
        r->lead->sweep_due_ms = 0;
    r->lead->data.space = level;
    r->lead->disk_batch_bytes = news->batch_bytes;
    /* Deletes wait too, so the wait ends before they time out. */
    if (!waits)
        r->lead->throttled_until_ms = 0;
    else if (r->lead->throttled_until_ms == 0)
        r->lead->throttled_until_ms = r->set->now_ms + r->set->options.timeout_ms / 2;
    r->lead->snapshot_bytes = is_short ? r->disk->snapshot_bytes(r->disk->log.context) : 0;
}

void group_replica_offer_reload(struct group_replica *r, const struct node_id *to)
{
    struct group_set *s = r->set;

    if (r->lead == NULL || !raft_room_can_reload(r->raft, to))
        return;
    struct group_msg_RELOAD offer = {.founding = s->founding,
                                     .group = r->group.number,
                                     .era = r->lead->era,
                                     .term = r->lead->term,
                                     .commit = raft_committed(r->raft),
                                     .bytes = r->lead->snapshot_bytes};

    if (offer.bytes > 0)
        (void)group_msg_encode(&s->out, &(struct group_msg){GROUP_MSG_RELOAD, .u.RELOAD = offer});
}

void group_replica_on_reload(struct group_replica *r, const struct group_msg_RELOAD *m)
{
    struct raft_status status;

    if (r->life != LIFE_RUNNING || r->lead != NULL || group_failover_is_fenced(r))
        return;
    raft_status(r->raft, &status);
    /* Others have committed an entry that this replica lacks, so they have all of its committed entries too. */
    bool is_spare = m->commit > status.last_index || GROUP_BUG(NEEDED_ROWS_DROPPED);

    if (status.role != RAFT_FOLLOWER || m->era != status.vote.era || m->term != status.vote.term ||
        !is_spare || !r->disk->drop_rows(r->disk->log.context, m->bytes))
        return;
    r->damaged = true;
    raft_room_state_dropped(r->raft);
    group_replica_touch(r);
}

/* Returns false if the disk has failed. */
static bool collect_news(struct group_replica *r, uint64_t *flushed_rows)
{
    struct group_set *s = r->set;
    struct group_disk_news news = {0};
    struct raft_status status;

    ASSERT(r->disk != NULL && r->raft != NULL);
    raft_status(r->raft, &status);
    if (status.applied != r->applied || (r->damaged && !(status.condition & RAFT_DAMAGED))) {
        r->applied = status.applied;
        r->fragments = (struct group_fragments){0};
        r->damaged = false;
        notify(r, GROUP_EVENT_RELOADED);
    }
    if (r->disk->retain != NULL)
        r->disk->retain(r->disk->log.context, raft_log_retention(r->raft));
    r->disk->turn(r->disk->log.context, raft_log_needed(r->raft), status.receiving, &news);
    if (news.failed)
        return false;
    *flushed_rows = news.flushed_rows;
    raft_synced(r->raft, news.synced);
    if (news.damaged)
        group_replica_damaged(r);
    if (!r->damaged)
        raft_compact(r->raft, &news.discard);
    raft_copy_set_sizes(r->raft, news.snapshot_bytes, news.log_room_bytes);
    raft_copy_pause(r->raft, news.copy_due_ms);
    raft_copy_set_floor(r->raft, s->options.throttle_floor);
    /* A stretched group may have voters that are not held. */
    bool yields = group_failover_is_held(r) && group_is_distant(s->view, r->database);

    /* A throttled follower stays fit, which tells its leader to wait. */
    if (news.admission == SPACE_THROTTLED)
        yields |= status.role == RAFT_LEADER;
    raft_set_unfit(r->raft, news.unfit || s->stopping || s->view->clock_ms != 0 || yields);
    raft_set_degraded(r->raft, s->view->members[s->view->self].degraded);
    update_room(r, &news);
    return true;
}

static void lead_turn(struct group_replica *r, struct group_turn *turn)
{
    ASSERT(r->lead->term == raft_leading_term(r->raft));
    const struct group_set *s = r->set;
    uint64_t config_index = raft_members(r->raft)->index;
    uint64_t raft_due_ms = group_schedule_get(&s->turns, r->group);

    turn->has_replies = group_lead_release(r);
    group_leases_turn(r);
    if (r->lead->stall_check_ms != 0 && s->now_ms >= r->lead->stall_check_ms)
        group_stall_check(r);
    if (!group_batch_is_open(r))
        group_budget_count(r);
    if (config_index != r->lead->config_index) {
        notify(r, GROUP_EVENT_MEMBERS);
        group_link_stir(r);
    }
    r->lead->config_index = config_index;
    /* Idle leaders wake up together. The only node of a cluster has no followers to check. */
    if (raft_due_ms >= s->now_ms + s->options.election_ms) {
        if (ring_node_count(s->view) == 1 && raft_members(r->raft)->count == 1)
            raft_due_ms += ALONE_MS;
        raft_due_ms -= raft_due_ms % s->options.election_ms;
    }
    turn->lead_due_ms = r->lead->stall_check_ms != 0
                            ? group_min(raft_due_ms, r->lead->stall_check_ms)
                            : raft_due_ms;
}

static bool awaits_last_fragment(const struct group_replica *r)
{
    return r->fragments.first == r->applied + 1 && r->fragments.last == 0;
}

static void end_replica(struct group_replica *r)
{
    if (group_failover_is_fenced(r) && raft_members(r->raft)->count > 0 &&
        !GROUP_BUG(DC_FAILOVER_DELETES_COPY)) {
        close_disk(r, GROUP_CLOSE_SUPERSEDED, LIFE_ABSENT);
        return;
    }
    /* The bootstrap of a new shard starts an era too. No keys are lost by that. */
    bool is_open = group_shard(r->group) >> r->set->open_bits[r->database] == 0;

    notify(r, raft_ended(r->raft) == RAFT_SUPERSEDED && is_open ? GROUP_EVENT_SUPERSEDED
                                                                : GROUP_EVENT_RELEASED);
    close_disk(r, GROUP_CLOSE_DELETE, LIFE_ABSENT);
}

/* Open or close the disk as the view demands. Returns true if the replica runs. */
static bool follow_placement(struct group_replica *r)
{
    struct group_set *s = r->set;
    bool owned = is_owned(r), same = r->founding == s->founding;

    ASSERT((r->life == LIFE_RUNNING) == (r->raft != NULL));
    group_replica_set_due(r, GROUP_NEVER);
    if (r->life == LIFE_RUNNING && owned && same)
        return true;
    if (r->life == LIFE_RUNNING) {
        close_disk(r, GROUP_CLOSE_KEEP, LIFE_UNKNOWN);
    } else if (r->life == LIFE_OPENING || r->life == LIFE_CLOSING) {
        return false;
    } else if (!owned) {
        r->life = LIFE_UNKNOWN;
    } else if (r->life != LIFE_ABSENT || r->wanted_here || !same) {
        r->life = LIFE_OPENING;
        r->founding = s->founding;
        if (s->host.open(s->host.context, r->group, s->founding, r->wanted_here) != 0)
            rest(r, LIFE_BROKEN);
    }
    return false;
}

bool group_replica_apply(struct group_replica *r, struct group_turn *turn)
{
    *turn = (struct group_turn){0};
    if (!follow_placement(r))
        return false;
    group_time_update(r);
    if (!collect_news(r, &turn->flushed_rows)) {
        close_disk(r, GROUP_CLOSE_KEEP, LIFE_BROKEN);
        return false;
    }
    group_lead_follow_role(r);
    turn->blocked = group_apply_committed(r);
    if (!group_batch_is_open(r)) {
        group_rows_retire(&r->rows,
                          GROUP_BUG(SPECULATION_KEPT) && !group_lead_serves(r) ? 0 : r->applied);
        group_budget_count(r);
    }
    ASSERT(r->damaged || r->applied <= raft_committed(r->raft));
    /* Freeing the memory of a large batch takes a while. */
    if (r->rows.bytes > GROUP_LARGE_ROWS_BYTES ||
        r->applied + PAUSING_FRAGMENTS < r->fragments.last)
        group_set_expect_pause(r->set);
    return true;
}

static void end_postponement(struct group_lead *l)
{
    l->sync_due_ms = 0;
    l->must_sync = false;
}

static void sync_log(struct group_replica *r)
{
    if (r->life != LIFE_RUNNING || !raft_sync_needed(r->raft))
        return;
    struct raft_mark mark = raft_sync_begin(r->raft);

    if (r->disk->sync(r->disk->log.context, mark)) {
        raft_synced(r->raft, mark);
        group_replica_touch(r);
    }
    if (r->lead != NULL)
        end_postponement(r->lead);
}

static bool postpone_sync(struct group_replica *r)
{
    struct group_set *s = r->set;
    uint32_t at = 0;

    if (r->lead == NULL || r->lead->must_sync || s->now_ms >= r->lead->sync_due_ms)
        return false;
    while (at < s->late_sync_count && s->late_syncs[at].number != r->group.number)
        at++;
    if (at == GROUP_LATE_SYNCS)
        return false;
    s->late_syncs[at] = r->group;
    s->late_sync_count += at == s->late_sync_count;
    group_replica_set_due(r,
                          group_min(r->lead->sync_due_ms, group_schedule_get(&s->turns, r->group)));
    return true;
}

bool group_replica_execute(struct group_replica *r, struct group_turn *turn)
{
    ASSERT(r->life == LIFE_RUNNING && r->founding == r->set->founding);
    if (r->lead != NULL) {
        bool needs_flush =
            r->share.queued ||
            (turn->blocked && r->applied < raft_committed(r->raft) && !awaits_last_fragment(r));

        group_progress_update(r, needs_flush ? turn->flushed_rows : 0);
        group_lead_end_growth(r);
        group_batch_turn(r);
    }
    bool is_held = r->era_check != NULL && group_era_check_turn(r);

    if (!is_held && (r->inquiry != NULL || (r->lead == NULL && r->disk->lost_power)))
        group_power_cut_turn(r);
    group_replica_set_due(r, group_min(raft_flush(r->raft), group_era_check_due_ms(r)));
    if (raft_ended(r->raft) != RAFT_RUNNING || group_failover_is_orphan(r)) {
        end_replica(r);
        return false;
    }
    if (raft_sync_needed(r->raft) && !postpone_sync(r)) {
        sync_log(r);
        while (r->set->late_sync_count > 0)
            sync_log(&r->set->replicas[r->set->late_syncs[--r->set->late_sync_count].number]);
    }
    if (r->lead != NULL && !raft_sync_needed(r->raft))
        end_postponement(r->lead);
    group_lead_follow_role(r);
    if (r->lead != NULL)
        lead_turn(r, turn);
    return true;
}

void group_replica_schedule(struct group_replica *r, const struct group_turn *turn)
{
    if (r->lead != NULL) {
        uint64_t due_ms =
            turn->has_replies ? 0 : group_min(turn->lead_due_ms, group_batch_due_ms(r));

        group_replica_set_due(r, group_leases_schedule(r, due_ms));
    }
    if (group_rows_busy(&r->rows) ||
        (!turn->blocked && !r->damaged && r->applied < raft_committed(r->raft)))
        group_replica_set_due(r, 0);
}

int group_set_force_recover(struct group_set *s, struct group_id group, uint32_t era_number)
{
    if (!group_is_known(s, group) || s->replicas[group.number].life != LIFE_RUNNING)
        return -ERR_NOTFOUND;
    if (era_number > DATA_ERAS)
        return -ERR_INVAL;
    struct group_replica *r = &s->replicas[group.number];

    raft_set_clock(r->raft, s->now_ms, group_time_ms(r));
    group_replica_touch(r);
    int rc = raft_force_recover(r->raft, raft_rank(s->failover[r->database], era_number));

    if (rc == 0)
        group_era_check_end(r);
    return rc;
}

static void count_keys(struct group_replica *r, struct group_status *out)
{
    struct data_row_key key;
    struct data_state state;
    struct data_split split;
    struct slice value;
    int rc = r->damaged ? -ERR_CORRUPT
                        : r->disk->get(r->disk->log.context, data_row_space(&key, DATA_SPACE_STATE),
                                       &value);

    ASSERT(r->life == LIFE_RUNNING);
    out->written = rc != -ERR_NOTFOUND || r->disk->had_keys;
    if (rc == 0 && raft_state_usable(r->raft) && data_row_decode_state(value, &state) == 0) {
        out->keys = data_state_keys(&state);
        out->expiring = data_state_expiring(&state);
        out->expiring_hashes = state.expiring_hashes;
        out->data_bytes = state.bytes;
        out->counting = !data_count_is_exact(&state);
        out->time_ms = state.time_ms;
        out->evicted = state.evicted;
        out->config = state.config;
        out->loading = state.loading != 0;
        out->shards = (struct ring_shards){.bits = (uint8_t)state.shard_bits,
                                           .ordered = (uint8_t)state.ordered,
                                           .announced_bits = (uint8_t)state.announced_bits};
        out->split.splitting = (uint8_t)state.splitting;
        out->split.foreign_keys = state.foreign_keys;
        out->split.changes_bytes = state.changes_bytes;
        out->split.has_large_values = state.generation != 0;
    }
    if (out->loading &&
        r->disk->get(r->disk->log.context, data_row_space(&key, DATA_RESTORE_SPACE), &value) == 0)
        out->selective = data_restore_is_selective(value);
    if (out->shards.announced_bits != 0 && group_shard(r->group) == 0 &&
        r->disk->get(r->disk->log.context, data_split_row(&key), &value) == 0 &&
        data_split_decode(value, &split)) {
        out->split.goal_bits = (uint8_t)split.goal.bits;
        out->split.failure = (uint8_t)split.goal.failure;
    }
}

static enum group_state resting_state(const struct group_replica *r)
{
    ASSERT(r->life != LIFE_RUNNING && r->lead == NULL);
    if (r->set->view == NULL)
        return GROUP_OPENING;
    if (r->life == LIFE_ABSENT || (r->life == LIFE_UNKNOWN && !is_owned(r)))
        return GROUP_ABSENT;
    return r->broken ? GROUP_BROKEN : GROUP_OPENING;
}

void group_set_status(struct group_set *s, struct group_id group, struct group_status *out)
{
    ASSERT(group.number < GROUP_NUMBERS);
    struct group_replica *r = &s->replicas[group.number];
    struct raft_status status;

    memset(out, 0, sizeof *out);
    if (!group_is_known(s, group))
        return;
    if (r->life != LIFE_RUNNING) {
        out->state = (uint8_t)resting_state(r);
        return;
    }
    const struct raft_config *config = raft_members(r->raft);

    raft_set_clock(r->raft, s->now_ms, group_time_ms(r));
    raft_status(r->raft, &status);
    out->state = status.role == RAFT_LEADER     ? GROUP_LEADER
                 : status.role == RAFT_FOLLOWER ? GROUP_FOLLOWER
                                                : GROUP_CANDIDATE;
    out->condition = status.condition;
    out->serving = group_lead_serves(r);
    out->recoverable = status.recoverable;
    out->era = raft_era_number(status.vote.era);
    out->voter = status.vote.voter;
    out->term = status.vote.term;
    out->leader = status.leader;
    out->last_index = status.last_index;
    out->last_term = status.last_term;
    out->synced = status.synced;
    out->commit = status.commit;
    out->applied = status.applied;
    count_keys(r, out);
    out->shards.failover = (uint8_t)raft_era_failover(status.vote.era);
    if (r->lead != NULL)
        group_utilization_status(r, &out->utilization);
    out->requests = r->requests;
    if (r->founding != s->founding) /* it is about to be closed */
        out->shards = (struct ring_shards){0};
    ASSERT(config->count <= LIMIT_RAFT_MEMBERS);
    out->member_count = config->count;
    for (uint32_t i = 0; i < config->count; i++) {
        const struct raft_member *m = &config->members[i];

        out->members[i] =
            (struct group_member_status){.node = m->node,
                                         .voter = m->voter,
                                         .synced = raft_member_synced(r->raft, &m->node),
                                         .learner = m->learner};
    }
}

bool group_set_copy_status(struct group_set *s, struct group_id group, const struct node_id *node,
                           struct raft_copy_status *out)
{
    return group_is_known(s, group) && s->replicas[group.number].life == LIFE_RUNNING &&
           raft_copy_status(s->replicas[group.number].raft, node, out);
}

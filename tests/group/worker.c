/* A simulated worker: the host of a group_set, its event loop, and a network that loses, duplicates,
 * delays and so reorders. The log names a worker as NODE.INDEX. */
#define RANDOM_STREAM RANDOM_NODES
#include "tests/group/world.h"

#include "base/compress.h"
#include "core/linearizable/data/data_change.h"
#include "core/linearizable/dispatch/group_dispatch.h"
#include "core/linearizable/group/group_fragment.h"
#include "core/linearizable/group/group_impl.h"
#include "core/linearizable/group/group_msg.h"
#include "core/linearizable/group/group_pinned.h"
#include "core/linearizable/group/group_place.h"
#include "core/protocol.h"
#include "tests/group/archives/archives.h"
#include "tests/group/coordination.h"
#include "tests/group/scenes.h"
#include "tests/raft/timeline.h"

#include <stdlib.h>

#define SPINS_MAX 1000

struct worker *worker_owning(struct node *n, uint32_t group)
{
    return &n->workers[group_worker_of(group_id(group), n->worker_count)];
}

void worker_report_down(struct worker *about, struct worker *at)
{
    if (about != at && at->set != NULL)
        world_schedule(EVENT_LINK_DOWN, at, 1 + below_in(RANDOM_NETWORK, 3), 0)->from = about;
}

static void lose(struct worker *from, struct worker *to, struct slice message)
{
    if (!world.chaos || world.profile.revivals == 0)
        return;
    struct event *e = malloc(sizeof *e + message.len);

    ASSERT(e != NULL);
    *e = (struct event){EVENT_MESSAGE, to, from, to->node->lost, .len = message.len};
    memcpy(e->bytes, message.data, message.len);
    to->node->lost = e;
}

void worker_revive_lost(struct node *n, bool deliver)
{
    for (struct event *e; (e = n->lost) != NULL;) {
        n->lost = e->older;
        if (deliver)
            timeline_add(e, world.now_ms + below_in(RANDOM_NETWORK, 5));
        else
            free(e);
    }
}

static void note_progress(struct worker *w, struct slice message)
{
    struct group_msg m;

    if (!group_msg_is_raft(message) && group_msg_decode(&message, &m) == 0 &&
        (m.kind == GROUP_MSG_PROGRESS || m.kind == GROUP_MSG_PIECE ||
         m.kind == GROUP_MSG_UPLOADED ||
         (m.kind == GROUP_MSG_ANSWER && m.u.ANSWER.replies.len > 0)))
        w->progress_ms = world.now_ms;
}

static void host_send(void *context, uint16_t member, uint16_t worker, struct slice message)
{
    struct worker *w = context;
    const struct ring_view *view = &w->ring->view;
    const struct profile *p = &world.profile;

    if (member >= ring_node_count(view) || worker >= WORKERS)
        world_fail("contract: %d.%u sends to a worker that is not in its view", w->node->number,
                   w->index);
    struct worker *to = &node_of(&view->members[member].id)->workers[worker];

    note_progress(w, message);
    /* The view may not show yet that a node has more workers. There is no link to them. */
    if (worker >= view->members[member].workers)
        return;
    if (world.cut[w->node->number][to->node->number] ||
        (world.chaos && chance_in(RANDOM_NETWORK, p->loss)) ||
        (to->node != w->node && chance_in(RANDOM_NETWORK, w->node->loss + to->node->loss))) {
        lose(w, to, message);
        return;
    }
    if (world.now_ms < world.clocks_lost_until_ms &&
        (message.data[0] == GROUP_MSG_TIMED_PONG || message.data[0] == GROUP_MSG_TIME))
        return;
    if (w->loses_answer && message.data[0] == GROUP_MSG_ANSWER) {
        w->loses_answer = w->spared_answers > 0;
        if (!w->loses_answer)
            return;
        w->spared_answers--;
    }
    if (w->loses_raft && group_msg_is_raft(message))
        return;
    if (world.bootstrap_lost && message.data[0] == GROUP_MSG_BOOTSTRAP)
        return;
    if (to->set == NULL && chance_in(RANDOM_NETWORK, 10))
        worker_report_down(to, w);
    for (int copies = 1 + (world.chaos && chance_in(RANDOM_NETWORK, p->duplicates)); copies > 0;
         copies--) {
        uint64_t delay_ms = 1 + (to->node != w->node ? world.round_trip_ms / 2 : 0);

        if (to->node->side != w->node->side)
            delay_ms += world.distance_ms / 2;
        if (world.chaos)
            delay_ms += below_in(RANDOM_NETWORK, chance_in(RANDOM_NETWORK, p->delays)
                                                     ? (chance_in(RANDOM_NETWORK, 20) ? 1500 : 60)
                                                     : p->jitter_ms);
        if (copies > 1)
            delay_ms += below_in(RANDOM_NETWORK, 8 * (uint64_t)p->jitter_ms);
        struct event *e = world_schedule(EVENT_MESSAGE, to, delay_ms, message.len);

        e->from = w;
        memcpy(e->bytes, message.data, message.len);
    }
}

static void host_reply(void *context, uint64_t token, int status, struct slice reply)
{
    if (status != -ERR_UNKNOWN && status != -ERR_UNAVAILABLE)
        ((struct worker *)context)->progress_ms = world.now_ms;
    if (token & FAILOVER_TOKEN)
        failover_reply(context, token, status, reply);
    else if (token & EARLY_READS_TOKEN)
        early_reads_reply(token, status, reply);
    else if (token & FOLLOWER_TOKEN)
        follower_clients_reply(token, status, reply);
    else if (token & SHARDED_TOKEN)
        sharded_run_reply(context, token, status, reply);
    else if (token & TRACKING_TOKEN)
        tracking_reply(context, token, status, reply);
    else if (token & COORDINATION_TOKEN)
        coordination_reply(context, token, status, reply);
    else
        (token & QUEUES_TOKEN ? queues_reply : clients_reply)(context, token, status, reply);
}

static int host_resume(void *context, struct group_id id, bool cancel)
{
    uint32_t group = id.number;
    struct worker *w = context;

    if (group >= GROUP_NUMBERS)
        return runners_resume(w, id, cancel);
    w->progress_ms = world.now_ms;
    if (w->scripts[group].runner != NULL)
        return runners_resume(w, id, cancel);
    if (!w->scripts[group].suspended)
        world_fail("contract: %d.%u resumes a script that has ended", w->node->number, w->index);
    if (!cancel && world.now_ms < w->scripts[group].until_ms) {
        w->slice_ends_ms = world.now_ms + 1;
        w->spins = 0;
        return GROUP_SUSPENDED;
    }
    LOG("%d.%u, group %u: a script %s", w->node->number, w->index, group,
        cancel ? "is cancelled" : "ends");
    w->scripts[group].suspended = false;
    return cancel ? -ERR_AGAIN : w->scripts[group].result;
}

/* A script is an ordinary request, which stays suspended for a while after its changes. Faults aim at its
 * leader, so that some scripts are cancelled. */
static int host_script(void *context, struct group_id id, const struct data_keyspace *keyspace,
                       struct buf *effects, struct slice request, uint32_t flags,
                       struct resp_out *reply)
{
    uint32_t group = id.number;
    struct worker *w = context;

    if (group >= GROUP_NUMBERS)
        return runners_start(w, id, keyspace, effects, request, flags, reply);
    if (w->scripts[group].suspended)
        world_fail("contract: %d.%u starts a script during another", w->node->number, w->index);
    int result = world.profile.cold > 0
                     ? runners_start(w, id, keyspace, effects, request, flags, reply)
                     : runners_execute(group, keyspace, effects, request, flags, reply);

    if (result == GROUP_SUSPENDED) {
        if (chance(10))
            faults_aim(w);
        return result;
    }
    uint64_t long_ms = flags & GROUP_SCRIPT ? world.script_ms : 0;

    if (long_ms == 0 && (!world.chaos || chance(30)))
        return result;
    w->scripts[group].suspended = true;
    w->scripts[group].result = result;
    w->scripts[group].until_ms = world.now_ms + below(chance(5) ? 2 * ELECTION_MS : 10);
    if (long_ms > 0) {
        w->scripts[group].until_ms = world.now_ms + long_ms;
        world.script_ms = 0;
    }
    if (chance(10))
        faults_aim(w);
    return GROUP_SUSPENDED;
}

static void use_disk(struct worker *w, uint32_t group, enum event_kind kind, bool flag)
{
    struct replica *r = &w->node->replicas[group];

    if (group >= GROUPS || w != worker_owning(w->node, group) ||
        r->use != (kind == EVENT_OPENED ? REPLICA_CLOSED : REPLICA_OPEN))
        world_fail("contract: %d.%u may not open or close group %u now", w->node->number, w->index,
                   group);
    struct event *e = world_schedule(kind, w, 1 + below(world.chaos ? 30 : 3), 0);

    e->number = group;
    e->flag = flag;
    r->use = kind == EVENT_OPENED ? REPLICA_OPENING : REPLICA_CLOSING;
}

static int host_open(void *context, struct group_id group, uint64_t founding, bool create)
{
    ASSERT(founding == world.groups.founding);
    use_disk(context, group.number, EVENT_OPENED, create);
    return 0;
}

static void host_close(void *context, struct group_id group, enum group_close how)
{
    const struct worker *w = context;

    if (how == GROUP_CLOSE_SUPERSEDED)
        failover_keep(group.number, w->node->replicas[group.number].disk);
    use_disk(context, group.number, EVENT_CLOSED, how != GROUP_CLOSE_KEEP);
}

static uint64_t host_random_bits(void *context)
{
    (void)context;
    return rand_next(world_rand());
}

static void host_event(void *context, struct group_id group, enum group_event event)
{
    static const char *const names[] = {"leads",
                                        "steps down",
                                        "changes the members",
                                        "is damaged",
                                        "is reloaded",
                                        "is released",
                                        "is superseded",
                                        "applies entries",
                                        "sends requests again",
                                        "steps its time back",
                                        "retries a waiter",
                                        "coordinates a transaction",
                                        "restarts a transaction",
                                        "learns of a split",
                                        "has a request wait for a lock",
                                        "gets a read served by a replica",
                                        "passes a read to the leader",
                                        "starts an era after a power cut"};
    struct worker *w = context;

    LOG("%d.%u, group %u: %s", w->node->number, w->index, group.number,
        event < sizeof names / sizeof *names ? names[event] : "reports an event");
    if (event == GROUP_EVENT_REVIVED)
        everysec_on_new_era(w, group.number);
    if (event == GROUP_EVENT_RELOADED)
        follower_clients_aim(w);
    if (event == GROUP_EVENT_LEADS && chance(world.profile.revivals))
        worker_revive_lost(w->node, true);
    if (event == GROUP_EVENT_LEADS || event == GROUP_EVENT_MEMBERS || event == GROUP_EVENT_RELOADED)
        faults_aim(w);
}

static void host_track(void *context, struct group_id group, enum data_access kind, uint64_t token,
                       struct slice key)
{
    if (early_reads_access(context, kind, token))
        return;
    if (world_is_shard(group.number))
        txn_cache_access(context, kind, key);
    else
        tracking_access(context, group, kind, token, key);
}

/* Pages that are not in memory. Any row can be evicted at any time, also right after its fetch. */

static struct group_disk warm_disk;

static void host_defer(void *context, bool first, uint32_t ahead)
{
    (void)first, (void)ahead;
    ((struct worker *)context)->deferring = true;
}

static void host_block(void *context)
{
    ((struct worker *)context)->deferring = false;
}

static int host_fetch(void *context, uint64_t token, bool optional)
{
    if (chance_in(RANDOM_COLD_READS, optional ? 5 : 1))
        return -ERR_BUSY;
    struct event *e = world_schedule(
        EVENT_FETCHED, context,
        1 + below_in(RANDOM_COLD_READS, chance_in(RANDOM_COLD_READS, 5) ? 30 : 3), sizeof token);

    store_le64(e->bytes, token);
    return world.now_ms % 16 == 0 ? GROUP_POOL_FULL : 0;
}

static bool misses(void)
{
    struct worker *w = world.running;

    if (w == NULL || !w->deferring)
        world_fail("contract: a read that is not deferred would wait for the disk");
    if (w->warm_reads == 0)
        return world.chaos && world.profile.cold > 0 &&
               chance_in(RANDOM_COLD_READS, world.profile.cold);
    w->warm_reads--;
    return false;
}

static bool omits_values;

static void omit_values(bool on)
{
    omits_values = on;
}

/* Complete a read that has returned `rc`. Unlike the real disk, this one omits even short values. */
static int omit_value(int rc, const struct slice *key, struct slice *value)
{
    static uint8_t padded[DATA_HEAD_MAX + LIMIT_KEY + DATA_CHUNK];
    size_t len = rc == 0 && omits_values ? data_row_summary_len(*key, *value) : 0;

    if (len > 0) {
        memset(padded + len, 0, value->len - len);
        value->data = memcpy(padded, value->data, len);
    }
    return rc;
}

static struct stored_value *copied;

static void copy_values(void *context, struct stored_value *value)
{
    (void)context;
    copied = value;
}

/* Each replica has stubs for half of its whole segments. In some runs it has lost a few of those. */
static uint64_t stub_hash(struct data_row row)
{
    return data_change_revision_of(row.key) == 0 || row.value.len == DATA_CHUNK
               ? 0
               : hash64_seed(row.key.data, row.key.len,
                             (uint64_t)(world.running->node - world.nodes));
}

static bool is_lost(struct data_row row)
{
    bool lost = world.profile.coordination && world.seed % 8 == 5 && stub_hash(row) % 16 == 1;

    if (lost)
        changes_note_lost(data_change_revision_of(row.key));
    return lost;
}

/* Complete a move that has returned `rc`. A copy gets each value compressed that this shrinks. */
static int end_move(int rc, struct data_row *row)
{
    static uint8_t bytes[DATA_EXTENT];
    const size_t prefix = STORED_PLAIN_PREFIX;

    if (rc == 0 && copied == NULL && stub_hash(*row) % 2 == 1)
        row->value =
            data_change_encode_stub((struct data_stub){.len = (uint32_t)row->value.len}, bytes);
    if (rc != 0 || copied == NULL)
        return omit_value(rc, &row->key, &row->value);
    const struct slice plain = row->value;
    size_t summary = data_row_summary_len(row->key, plain);
    size_t len = plain.len <= prefix + 1 || plain.len > sizeof bytes
                     ? 0
                     : compress_encode(slice_of(plain.data + prefix, plain.len - prefix),
                                       bytes + prefix, plain.len - prefix - 1);

    *copied = stored_value_plain(plain);
    if (len == 0)
        return 0;
    row->value = copied->bytes = slice_of(memcpy(bytes, plain.data, prefix), prefix + len);
    if (summary > prefix && summary <= prefix + len && summary <= STORED_SUMMARY_MAX)
        copied->summary = slice_of(plain.data, summary);
    return 0;
}

static int cold_get(void *context, struct slice key, struct slice *value)
{
    if (group_pinned_index(key) == GROUP_PINNED_ROWS && misses())
        return -ERR_COLD;
    int rc = omit_value(warm_disk.get(context, key, value), &key, value);

    return rc == 0 && is_lost((struct data_row){key, *value}) ? -ERR_NOTFOUND : rc;
}

static int cold_seek(void *context, struct slice key, struct data_row *row)
{
    return misses() ? -ERR_COLD : end_move(warm_disk.seek(context, key, row), row);
}

static int cold_next(void *context, struct data_row *row)
{
    return misses() ? -ERR_COLD : end_move(warm_disk.next(context, row), row);
}

static int (*disk_apply)(void *context, const struct raft_entry *entry);

/* The disk frees the entry's data, so the history gets a copy. */
static int apply_and_note(void *context, const struct raft_entry *entry)
{
    struct memory_disk_facts facts;
    struct raft_entry copy = *entry;
    uint8_t *data = malloc(entry->data.len + 1);
    uint32_t era = 1;

    ASSERT(data != NULL);
    if (entry->data.len > 0)
        copy.data.data = memcpy(data, entry->data.data, entry->data.len);
    if (world.profile.disaster) {
        memory_disk_inspect(context, false, &facts);
        era = raft_era_number(facts.vote.era);
    }
    world.running->progress_ms = world.now_ms;
    int err = disk_apply(context, entry);

    if (err == -ERR_FORMAT)
        world_fail("protocol: entry %lu has malformed effects", entry->index);
    if (err == 0 && world.archives)
        archive_check_applied(context);
    if (err == 0 && entry->kind == RAFT_ENTRY_DATA && !world.fails_over) {
        if (group_fragment_of(&copy) == GROUP_FRAGMENT_FIRST)
            follower_clients_aim(world.running);
        copy.data = group_fragment_effects(&copy);
        history_applied(&copy, era);
        queues_applied(&copy);
        txn_record_applied(&copy);
        if (world.profile.coordination &&
            context == world.running->node->replicas[!world.groups.db0_linearizable].disk)
            changes_applied(&copy);
    }
    free(data);
    return err;
}

struct memory_disk *worker_new_disk(const struct raft_stored *stored)
{
    struct memory_disk_options options = world.profile.disk;

    options.seed = rand_next(world_rand());
    return memory_disk_new(stored, &options);
}

static void set_disk_faults(const struct node *n, struct memory_disk *disk)
{
    struct memory_disk_faults *faults = memory_disk_faults(disk);
    bool failed = faults->failed;

    *faults = n->disk_faults;
    faults->again = world.chaos ? world.profile.again : 0;
    faults->failed = failed;
}

static void finish_open(struct worker *w, uint32_t group, bool create)
{
    struct replica *r = &w->node->replicas[group];
    int err = r->broken || (world.chaos && chance_in(RANDOM_DISK, 2)) ? -ERR_IO
              : r->disk == NULL && !create                            ? -ERR_NOTFOUND
                                                                      : 0;

    r->use = err == 0 ? REPLICA_OPEN : REPLICA_CLOSED;
    if (err != 0) {
        group_set_opened(w->set, group_id(group), err, NULL);
        return;
    }
    if (r->disk == NULL)
        r->disk = worker_new_disk(&(struct raft_stored){.vote.voter = rand_next(world_rand()) | 1});
    r->interface = *memory_disk_open(r->disk);
    disk_apply = r->interface.apply;
    r->interface.apply = apply_and_note;
    warm_disk = r->interface;
    r->interface.get = cold_get;
    r->interface.seek = cold_seek;
    r->interface.next = cold_next;
    r->interface.omit_values = omit_values;
    r->interface.copy_values = copy_values;
    set_disk_faults(w->node, r->disk);
    LOG("%d.%u, group %u: opens voter %lx, log %lu to %lu", w->node->number, w->index, group,
        r->interface.stored.vote.voter, r->interface.stored.base.point.index,
        r->interface.last_index);
    group_set_opened(w->set, group_id(group), 0, &r->interface);
}

static void finish_close(struct worker *w, uint32_t group, bool remove)
{
    struct replica *r = &w->node->replicas[group];

    r->use = REPLICA_CLOSED;
    r->interface = (struct group_disk){0};
    if (remove) {
        memory_disk_free(r->disk);
        r->disk = NULL;
    }
    group_set_closed(w->set, group_id(group));
}

static void finish_disk_work(struct worker *w, uint32_t group)
{
    struct replica *r = &w->node->replicas[group];

    r->working = false;
    if (r->use == REPLICA_OPEN) {
        memory_disk_work(r->disk);
        group_dispatch_wake(w->set, group_id(group));
    }
}

static void schedule_disk_work(struct worker *w, uint32_t group)
{
    struct replica *r = &w->node->replicas[group];

    if (r->working)
        return;
    r->working = true;
    uint64_t delay_ms =
        w->node->slow_disk_ms + 1 + below_in(RANDOM_DISK, world.chaos ? world.profile.sync_ms : 2);

    world_schedule(EVENT_DISK, w, delay_ms, 0)->number = group;
}

void worker_disks_changed(struct node *n)
{
    FOR_ALL_GROUPS (g) {
        if (n->replicas[g].use != REPLICA_OPEN)
            continue;
        set_disk_faults(n, n->replicas[g].disk);
        schedule_disk_work(worker_owning(n, g), g);
    }
}

static void take_view(struct worker *w)
{
    struct publication *old = w->ring;

    w->ring = rings_publish(w->node);
    for (uint16_t i = 0; i < w->ring->view.member_count; i++)
        if (node_of(&w->ring->view.members[i].id)->old)
            w->ring->view.members[i].protocol = PROTOCOL_OLDEST;
    group_set_view(w->set, &w->ring->view, &w->ring->index);
    free(old);
}

/* Pipelines straddle a change of the map. */
static void change_view(struct worker *w)
{
    bool has_new_map = world.shard_bits > 0 && !world.fails_over &&
                       w->ring->view.shards[world.group_count].bits != w->node->shards.bits;

    if (has_new_map)
        txn_clients_write_strings(w);
    take_view(w);
    if (has_new_map)
        txn_clients_write_strings(w);
}

static void wake_at(struct worker *w, uint64_t due_ms)
{
    if (due_ms >= w->wake_ms)
        return;
    w->wake_ms = due_ms > world.now_ms ? due_ms : world.now_ms;
    world_schedule(EVENT_WAKE, w, w->wake_ms - world.now_ms, 0);
}

/* How far a worker's monotonic clock is ahead of the world's. */
static uint64_t clock_offset_ms(const struct worker *w)
{
    return world.profile.coordination || world.followers
               ? (uint64_t)(w->node->number * 5 % world.node_count) * 100000
               : 0;
}

uint64_t worker_now_ms(const struct worker *w)
{
    return world.now_ms + clock_offset_ms(w);
}

void worker_enter(struct worker *w)
{
    world.running = w;
    world.starving = w->node->starving;
    group_set_clock(w->set, world.now_ms + clock_offset_ms(w),
                    world.now_ms + (uint64_t)(WALL_START_MS + w->node->skew_ms));
}

/* A leader replies when an entry is committed, and its era may end before any replica applies that entry. So the history must learn
 * of the commit itself. A fragment counts only with the last one of its batch. */
static void note_commits(const struct group_replica *r, const struct memory_disk *disk)
{
    uint64_t first = r->applied + 1;

    for (uint64_t i = first; i <= raft_committed(r->raft); i++) {
        const struct raft_entry *entry = memory_disk_entry(disk, i);

        if (entry->kind != RAFT_ENTRY_CONFIG && group_fragment_of(entry) <= GROUP_FRAGMENT_FIRST)
            first = i;
        if (entry->kind != RAFT_ENTRY_DATA || group_fragment_continues(entry))
            continue;
        for (; first <= i; first++) {
            struct raft_entry part = *memory_disk_entry(disk, first);

            part.data = group_fragment_effects(&part);
            if (part.kind == RAFT_ENTRY_DATA)
                history_applied(&part, raft_era_number(raft_era(r->raft)));
        }
    }
}

static void turn(struct worker *w)
{
    uint64_t due_ms = group_dispatch_turn(w->set);

    if (world.profile.disaster && !world.fails_over) {
        GROUP_FOR_KNOWN (g, w->set) {
            const struct group_replica *r = &w->set->replicas[g.number];

            if (r->lead != NULL && !r->damaged)
                note_commits(r, w->node->replicas[g.number].disk);
        }
    }
    if (due_ms != UINT64_MAX)
        due_ms = due_ms > clock_offset_ms(w) ? due_ms - clock_offset_ms(w) : 0;
    w->spins = due_ms <= world.now_ms ? w->spins + 1 : 0;
    /* With tiny slices, one large reply takes about a hundred turns. */
    if (w->spins > (world.profile.slice_bytes > 0 ? 20 * SPINS_MAX : SPINS_MAX))
        world_fail("progress: %d.%u is in a busy loop", w->node->number, w->index);
    wake_at(w, due_ms > w->slice_ends_ms ? due_ms : w->slice_ends_ms);
    FOR_ALL_GROUPS (g) {
        struct replica *r = &w->node->replicas[g];

        if (r->use == REPLICA_OPEN && w == worker_owning(w->node, g) && memory_disk_busy(r->disk))
            schedule_disk_work(w, g);
    }
}

/* Sometimes further events join this iteration. */
void worker_leave(struct worker *w)
{
    if (chance(30))
        wake_at(w, world.now_ms + below(2));
    else
        turn(w);
}

void worker_set_timeouts(uint32_t timeout_ms)
{
    world.timeout_ms = timeout_ms;
    FOR_NODES (n)
        FOR_WORKERS (w, n)
            if (w->set != NULL)
                group_set_timeout(w->set, timeout_ms);
}

void worker_leave_for_later(struct worker *w)
{
    wake_at(w, world.now_ms);
}

/* Now and then a link is backed up, for a moment or beyond a read's deadline. */
static size_t host_backlog(void *worker, uint16_t member, uint16_t index)
{
    (void)worker;
    return world.chaos && (world.now_ms / ELECTION_MS + member + index) % 16 == 0
               ? LIMIT_GROUP_WINDOW
               : 0;
}

void worker_launch(struct worker *w)
{
    const struct profile *p = &world.profile;
    struct group_set_options options = {.worker = w->index,
                                        .election_ms = ELECTION_MS,
                                        .grace_ms = world_grace_ms(),
                                        .timeout_ms = world.timeout_ms,
                                        .tracks_loss = world.tracks_loss,
                                        .sessions = p->sessions,
                                        .batch_bytes = p->batch_bytes,
                                        .budget_bytes = p->budget_bytes,
                                        .coordinator_bytes = p->coordinator_bytes,
                                        .slice_bytes = p->slice_bytes,
                                        .large_bytes = p->slice_bytes * 3 / 2,
                                        .settings = &p->settings};
    struct group_set_host host = {.context = w,
                                  .send = host_send,
                                  .backlog = host_backlog,
                                  .reply = host_reply,
                                  .open = host_open,
                                  .close = host_close,
                                  .random_bits = host_random_bits,
                                  .event = host_event,
                                  .defer = host_defer,
                                  .block = host_block,
                                  .fetch = host_fetch,
                                  .track = host_track,
                                  .wants = queues_wants_message,
                                  .emit = queues_emit,
                                  .script = host_script,
                                  .resume = host_resume,
                                  .suspend = runners_suspend};

    if (w->set != NULL || w->index >= w->node->worker_count || !rings_has(w->node))
        return;
    LOG("%d.%u starts", w->node->number, w->index);
    world.starving = false;
    ASSERT(group_dispatch_open(&w->set, &options, &host, world.now_ms + clock_offset_ms(w)) == 0);
    w->wake_ms = UINT64_MAX;
    worker_enter(w);
    take_view(w);
    worker_leave(w);
}

void worker_kill(struct worker *w, bool noticed)
{
    if (w->set == NULL)
        return;
    LOG("%d.%u ends", w->node->number, w->index);
    clients_disconnect(w);
    queues_disconnect(w);
    coordination_disconnect(w);
    tracking_disconnect(w);
    sharded_run_disconnect(w);
    follower_clients_disconnect(w);
    group_dispatch_close(w->set);
    FOR_ALL_GROUPS (g)
        if (w->scripts[g].suspended || w->scripts[g].runner != NULL)
            world_fail("contract: %d.%u has not cancelled its script", w->node->number, w->index);
    for (uint32_t i = 0; i < GROUP_RUNNERS; i++)
        if (w->runners[i] != NULL)
            world_fail("contract: %d.%u has not cancelled a request across shards", w->node->number,
                       w->index);
    free(w->ring);
    *w = (struct worker){.node = w->node, .index = w->index, .life = w->life + 1};
    FOR_ALL_GROUPS (g) {
        struct replica *r = &w->node->replicas[g];

        if (w != worker_owning(w->node, g))
            continue;
        r->use = REPLICA_CLOSED;
        r->working = false;
        if (r->disk != NULL)
            memory_disk_crash(r->disk, false);
    }
    FOR_NODES (n)
        FOR_WORKERS (other, n)
            if (noticed)
                worker_report_down(w, other);
}

/* A worker has no link to a node that is not in its view. */
static void receive(struct worker *w, const struct event *e)
{
    uint16_t member = ring_find_anywhere(&w->ring->view, &e->from->node->id);

    if (member == RING_NO_OWNER)
        return;
    if (e->kind == EVENT_LINK_DOWN) {
        group_dispatch_link_down(w->set, member, e->from->index);
        return;
    }
    note_progress(w, slice_of(e->bytes, e->len));
    int err = group_dispatch_receive(w->set, member, e->from->index, slice_of(e->bytes, e->len));

    if (err != 0)
        world_fail("protocol: %d.%u refuses a message from %d.%u: %s: %s", w->node->number,
                   w->index, e->from->node->number, e->from->index, err_text(err),
                   history_printable(slice_of(e->bytes, e->len)));
}

bool worker_handle(struct event *e)
{
    struct worker *w = e->worker;

    if (w->set == NULL || (e->kind != EVENT_MESSAGE && e->life != w->life) ||
        (e->kind == EVENT_WAKE && w->wake_ms > world.now_ms))
        return true;
    if (w->frozen_until_ms > world.now_ms) {
        timeline_add(e, w->frozen_until_ms);
        return false;
    }
    worker_enter(w);
    switch (e->kind) {
    case EVENT_WAKE:
        w->wake_ms = UINT64_MAX;
        turn(w);
        return true;
    case EVENT_OPENED:
        finish_open(w, e->number, e->flag);
        break;
    case EVENT_CLOSED:
        finish_close(w, e->number, e->flag);
        break;
    case EVENT_DISK:
        finish_disk_work(w, e->number);
        break;
    case EVENT_FETCHED:
        /* Otherwise work that is repeated after each miss could read only a few rows. */
        if (chance_in(RANDOM_COLD_READS, 20))
            w->warm_reads =
                (uint32_t)below_in(RANDOM_COLD_READS, chance_in(RANDOM_COLD_READS, 10) ? 1000 : 30);
        group_dispatch_fetched(w->set, load_le64(e->bytes));
        break;
    case EVENT_VIEW:
        change_view(w);
        break;
    default:
        receive(w, e);
    }
    worker_leave(w);
    return true;
}

void worker_status(struct node *n, uint32_t group, struct group_status *out)
{
    struct worker *w = worker_owning(n, group);

    if (w->set != NULL)
        group_dispatch_status(w->set, group_id(group), out);
    else
        *out = (struct group_status){.state = GROUP_ABSENT};
}

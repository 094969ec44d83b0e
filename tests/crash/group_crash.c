/* Power cuts for the store of linearizable databases.
 *
 * A round records random work of --replicas, two to a worker, which share a commit log.
 * Then the power is cut after each write, sync and change of a
 * name. Each replica is opened on what remains, in a store of its own, as after a change of `workers`. It must keep the three
 * rules of core/linearizable/raft/raft_host.h and its voter id, and the offline tools must read the same log.
 * The next round starts from one of those states, so recovery is cut as well. With --sample N, only one in N moments
 * outside recovery is cut, so that a short run has several rounds.
 * Before the rounds, --refills times a replica loses power while it receives a snapshot, and must then complete that.
 * Sorted runs travel as row batches, so those cuts hit their appends.
 * And --bulk times it loses power while it applies and flushes row batches and deleted spans.
 * And --stream times while it flushes stubs of the change stream, restores their segments, and discards their log.
 * The first --everysec replicas acknowledge most entries before their sync. One that has lost any must have a new voter id.
 * The replica converts a B-tree above --btree-bytes to sorted runs. With 0 it keeps the B-tree. */
#include "base/log.h"
#include "store/fs/file.h"
#include "store/offline/offline_log.h"
#include "store/runs/runs_view.h"
#include "tests/crash/bulk_rig.h"
#include "tests/crash/commit_rig.h"
#include "tests/crash/group_rig.h"
#include "tests/crash/recorder.h"
#include "tests/crash/stream_rig.h"

#include <inttypes.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

enum { EXTRA_STATES = 20000, STEPS = 150, WRITES_MAX = 4096, ROUNDS_PER_REPLICA = 3 };
enum { REPLICAS_MAX = 8, BALLAST_ROWS = 900, BALLAST_BYTES = 12000, BULK_ENTRIES = 40 };

struct write {
    struct rig_image image;
    size_t issued_at,
        synced_at;     /* moments of the recorder; the second is that of the acknowledgement */
    size_t durable_at; /* of the real sync, */
    uint64_t position; /* which has passed this position of the log */
};

static struct replica {
    struct rig_history history;
    struct rig live, other;
    struct write *writes; /* for each number of writes in this round */
} replicas[REPLICAS_MAX];

static char live_dir[FILE_PATH], other_dir[FILE_PATH], cut_dir[FILE_PATH];
static struct commit_rig commit;
static size_t begun_at, founded_at, opened_at;
static uint64_t btree_bytes = 64 << 10, replica_count = 1, sample = 1, refills, everysec;
static enum log_level log_level = LOG_WARN;

static struct {
    uint64_t states, lost_writes, mixed_rows, compacted, installed, file_compactions;
    uint64_t layouts[RIG_RUNS + 1], in_merge;
    uint64_t needed_shared, lost_shared;
    uint64_t resumed, lost_power, lost_acknowledged;
} seen;

static void note_write(struct rig *r)
{
    struct write *writes = replicas[r->group - RIG_GROUP].writes;

    ASSERT(r->writes < WRITES_MAX);
    writes[r->writes].image = r->image;
    writes[r->writes].issued_at = recorder_now();
    writes[r->writes].synced_at = writes[r->writes].durable_at = SIZE_MAX;
    writes[r->writes].position = ((const struct disk_replica *)r->context)->log.end;
}

/* Does this write append a flagged entry, or only compact the log? */
static bool may_skip_sync(const struct rig *r, const struct write *w)
{
    const struct rig_image *a = &w[-1].image, *b = &w->image;

    return r->is_everysec && a->vote.term == b->vote.term && a->snapshot_end == b->snapshot_end &&
           (b->last == a->last ? b->base > a->base
                               : b->last == a->last + 1 && rig_skips_sync(r, b->last));
}

static void note_sync(struct rig *r)
{
    struct write *writes = replicas[r->group - RIG_GROUP].writes;

    uint64_t synced = ((const struct disk_replica *)r->context)->log.synced;

    for (uint64_t w = r->news.synced.writes; w > 0 && writes[w].durable_at == SIZE_MAX; w--) {
        writes[w].synced_at = disk_min(writes[w].synced_at, recorder_now());
        if (writes[w].position <= synced || !may_skip_sync(r, &writes[w]))
            writes[w].durable_at = recorder_now();
    }
}

static void compact_under_writes(struct rig *live)
{
    static unsigned requests;
    struct group_store_stats before, now;

    group_store_stats(live->store, &before);
    if (requests++ % 2 == 0 && live->log_needed == UINT64_MAX) {
        rig_apply(live, live->image.last);
        group_store_erase(live->store, group_id(live->group), live->applied);
    } else {
        group_store_compact(live->store);
    }
    for (int i = 0; group_store_stats(live->store, &now), now.compaction.pending > 0; i++) {
        if (i < 6 && i % 2 == 1) {
            rig_append(live, 3);
            rig_apply(live, live->image.last);
            rig_flush(live);
        }
        group_store_submit(live->store);
        usleep(200);
        rig_turn(live);
    }
    ASSERT(now.compaction.failed == 0);
    seen.file_compactions += now.compaction.done - before.compaction.done;
}

static void init_rig(struct rig *r, struct replica *p, const char *dir)
{
    rig_init(r, &p->history, dir);
    r->group = RIG_GROUP + (uint32_t)(p - replicas);
    r->is_everysec = (uint64_t)(p - replicas) < everysec;
}

static void open_live(struct replica *p, bool found)
{
    struct rig *live = &p->live, *first = &replicas[(p - replicas) / 2 * 2].live;

    live->conf.keep_log_bytes = 64 << 10;
    live->conf.btree_bytes = btree_bytes;
    live->conf.commit_area = commit.conf.area;
    live->conf.worker = (uint32_t)(p - replicas) / 2;
    live->conf.workers = commit.conf.workers;
    live->wrote = note_write;
    live->turned = note_sync;
    live->store = first->store;
    if (live == first)
        rig_open(live);
    else
        ASSERT(rig_open_replica(live, RIG_FOUNDING, false) == 0);
    live->image.snapshot_end = found ? 0 : disk_min(p->history.last, live->disk->stored.complete);
    note_write(live);
}

/* Most replicas ask for a sync in one iteration of the event loop. Now and then one is closed before it has ended, or
 * flushes the entries afterwards. */
static void write_together(struct rig *chosen, struct rand *rand)
{
    for (struct replica *p = replicas; p < replicas + replica_count; p++) {
        rig_append(&p->live, rand_below(rand, 4));
        rig_begin_sync(&p->live);
    }
    for (struct replica *p = replicas; p < replicas + replica_count; p++)
        group_store_submit(p->live.store);
    if (rand_chance(rand, 30000)) {
        rig_close_replica(chosen, GROUP_CLOSE_KEEP);
        ASSERT(rig_open_replica(chosen, RIG_FOUNDING, false) == 0);
        rig_catch_up(chosen);
    }
    for (struct replica *p = replicas; p < replicas + replica_count; p++)
        rig_sync(&p->live);
    if (rand_chance(rand, 100000)) {
        rig_apply(chosen, chosen->image.last);
        rig_flush(chosen);
    }
}

static void record(struct rand *rand, bool found)
{
    recorder_begin(live_dir);
    begun_at = recorder_now();
    for (struct replica *p = replicas; p < replicas + replica_count; p++) {
        init_rig(&p->live, p, live_dir);
        if (found)
            rig_found(&p->live);
    }
    founded_at = recorder_now();
    commit_rig_start(&commit, live_dir, REPLICAS_MAX / 2, 192 << 10);
    for (struct replica *p = replicas; p < replicas + replica_count; p++)
        open_live(p, found);
    opened_at = recorder_now();
    for (struct replica *p = replicas; p < replicas + replica_count; p++)
        rig_catch_up(&p->live);
    for (struct replica *p = replicas; p < replicas + replica_count; p++)
        group_store_set_compaction(
            p->live.store,
            &(struct compaction_conf){.min_free_bytes = 4096, .step_bytes = 16 << 10});
    for (int i = 0; i < STEPS; i++) {
        struct replica *p = &replicas[replica_count > 1 ? rand_below(rand, replica_count) : 0];

        if (replica_count > 1 && rand_chance(rand, 400000))
            write_together(&p->live, rand);
        else
            rig_step(&p->live, &p->other, rand);
        if (rand_chance(rand, 15000))
            compact_under_writes(&p->live);
        /* The members leave, and later join the same file again, or a new one. */
        p->live.store->shared.is_closing = i % 100 >= 95;
        if (i == STEPS / 3)
            commit_rig_restart(&commit);
    }
    for (uint64_t i = 0; i < replica_count; i += 2)
        rig_close(&replicas[i].live);
    commit_rig_stop(&commit);
    for (struct replica *p = replicas; p < replicas + replica_count; p++)
        buf_free(&p->live.effects);
    recorder_end();
}

/* Rules 1 and 2: the replica is as it was after some write, and no synced write is missing. If it has
 * acknowledged writes early, it may lack those under a new voter id. */
static const struct rig_image *find_prefix(const struct replica *p, const struct rig *r, size_t at)
{
    const struct write *writes = p->writes;
    static struct rig_image found;
    uint64_t least = 0, acknowledged = 0, most = 0;
    bool lost_power = r->disk->lost_power && r->image.vote.voter != p->live.image.vote.voter;

    ASSERT(!lost_power || r->is_everysec);
    for (uint64_t w = 1; w <= p->live.writes && writes[w].synced_at <= at; acknowledged = w++)
        least = !lost_power || writes[w].durable_at <= at ? w : least;
    /* A write is noted after it returns, when it may be on disk already. */
    while (most < p->live.writes && writes[most].issued_at <= at)
        most++;
    for (uint64_t w = most + 1; w-- > least;) {
        found = r->image;
        if (lost_power) {
            found.vote.voter = writes[w].image.vote.voter;
            found.vote.voted_for = writes[w].image.vote.voted_for;
        }
        if (rig_images_equal(&found, &writes[w].image)) {
            seen.lost_writes += w + 1 < most;
            seen.lost_power += lost_power;
            seen.lost_acknowledged += w < acknowledged;
            return &writes[w].image;
        }
    }
    check_panic("the replica is not as it was after any write from %" PRIu64 " to %" PRIu64, least,
                most);
}

/* A batch has committed some of its pages, but not the ranges that refer to them. */
static bool was_cut_in_merge(const struct rig *r)
{
    struct runs_view *runs;
    struct slice page;
    uint8_t id[8];

    if (rig_layout(r) == RIG_BTREE || runs_reader(rig_rows(r)->tree.env, &runs) != 0)
        return false;
    store_be64(id, runs->state.next_page);
    return lmdb_cursor_get(lmdb_run_cursor(runs->trees, LMDB_PAGES), slice_of(id, sizeof id),
                           &page) == 0;
}

static struct disk_state read_offline(const struct rig *r, bool has_shared_logs)
{
    struct offline_log log;
    char dir[FILE_PATH];

    disk_dir_path(dir, cut_dir, group_id(r->group));
    ASSERT(offline_log_open(&log, dir) == 0 && (!log.damaged || !has_shared_logs));
    seen.needed_shared += buf_len(&log.corrections) > 0;
    offline_log_close(&log);
    return log.state;
}

static void check(struct replica *p, size_t at)
{
    static struct rig_history copy;
    static struct rig r;

    copy = p->history;
    init_rig(&r, p, cut_dir);
    r.history = &copy;
    r.conf.btree_bytes = btree_bytes;
    bool has_keys = group_store_has_keys(cut_dir);

    if (at < founded_at)
        rig_found(&r);
    const struct disk_state offline = read_offline(&r, true);

    rig_open(&r);
    if (replica_count > 1)
        commit_rig_clean_up(
            cut_dir); /* it must not delete a commit log that the next replica needs */
    ASSERT(offline.last_index == r.image.last && offline.vote.term == r.image.vote.term);
    const struct raft_stored *stored = &r.disk->stored;
    const struct rig_image *image = find_prefix(p, &r, at);
    enum rig_layout layout = rig_layout(&r);
    bool in_merge = was_cut_in_merge(&r);

    ASSERT(!stored->damaged && (has_keys || r.image.last < 5));
    /* Rule 3: the rows hold only effects of entries that are on disk, or of a snapshot. */
    for (uint64_t i = image->snapshot_end + 1; i <= stored->complete; i++)
        ASSERT(i <= r.image.base || (i <= r.image.last && r.image.terms[i] == copy.terms[i]));
    rig_check_rows(&r, stored->complete);
    rig_check_log(&r);
    seen.layouts[layout]++;
    seen.in_merge += in_merge;
    seen.mixed_rows += stored->complete > stored->applied;
    seen.compacted += r.image.base > 1;
    seen.installed += image->snapshot_end > p->writes[0].image.snapshot_end;
    /* Replay must turn a mixture into exact rows. More of the history adds only time. */
    if (copy.last > stored->complete + 10)
        copy.last = stored->complete + 10;
    rig_catch_up(&r);
    if (in_merge || layout == RIG_CONVERTING) {
        rig_flush(&r);
        rig_check_rows(&r, r.applied);
    }
    rig_close(&r);
}

/* Without the commit logs, a replica either has all that it has synced, or a new voter id. Its rows are never ahead
 * of its own segments. */
static void check_without_shared_logs(size_t at)
{
    static struct rig r;
    struct file_list list = {0};

    file_path(list.folder, "%s/groups", cut_dir);
    while (file_list_next(&list))
        if (strstr(list.name, "shared-") != NULL)
            ASSERT(unlink(list.path) == 0);
    log_setup("group-crash", LOG_ERROR);
    for (struct replica *p = replicas; p < replicas + replica_count; p++) {
        init_rig(&r, p, cut_dir);
        const struct disk_state offline = read_offline(&r, false);

        rig_open(&r);
        ASSERT(r.disk->stored.applied <= offline.last_index);
        if (r.image.vote.voter == p->live.image.vote.voter)
            find_prefix(p, &r, at);
        else
            seen.lost_shared++;
        ASSERT(!r.disk->stored.damaged);
        ASSERT(r.disk->stored.complete <=
               disk_max(r.image.last, ((struct disk_replica *)r.context)->log.state.complete));
        rig_check_rows(&r, r.disk->stored.complete);
        rig_close(&r);
    }
    log_setup("group-crash", log_level);
}

static void start_replicas(void)
{
    for (struct replica *p = replicas; p < replicas + replica_count; p++)
        rig_close(&p->other);
    recorder_remove(live_dir);
    recorder_remove(other_dir);
    ASSERT(mkdir(live_dir, 0700) == 0 && mkdir(other_dir, 0700) == 0);
    for (struct replica *p = replicas; p < replicas + replica_count; p++) {
        memset(&p->history, 0, sizeof p->history);
        init_rig(&p->other, p, other_dir);
        rig_found(&p->other);
        rig_open(&p->other);
    }
}

/* The background threads decide when a conversion or a merge comes, so it may take more states to cut each. */
static bool goes_on(uint64_t states)
{
    ASSERT(seen.states < states + EXTRA_STATES);
    return seen.states < states || (replica_count > 1 && seen.needed_shared == 0) ||
           (everysec > 0 && seen.lost_acknowledged == 0) ||
           (btree_bytes != 0 && (seen.layouts[RIG_CONVERTING] == 0 || seen.layouts[RIG_RUNS] == 0 ||
                                 seen.in_merge == 0));
}

static void run_round(struct rand *rand, bool first, uint64_t states)
{
    if (first)
        start_replicas();
    record(rand, first);
    size_t moments = recorder_now();

    for (size_t at = begun_at; at <= moments && goes_on(states); at++) {
        if (sample > 1 && (first || at > opened_at) && rand_below(rand, sample) != 0)
            continue;
        recorder_make(cut_dir, at, rand);
        for (struct replica *p = replicas; p < replicas + replica_count; p++)
            check(p, at);
        seen.states++;
        recorder_remove(cut_dir);
        if (replica_count > 1 && at >= founded_at && rand_chance(rand, 200000)) {
            recorder_make(cut_dir, at, rand);
            check_without_shared_logs(at);
            recorder_remove(cut_dir);
        }
    }
    recorder_remove(live_dir);
    recorder_make(live_dir, founded_at + rand_below(rand, moments - founded_at + 1), rand);
}

/* These rows precede the model's, and give a snapshot several pieces. */
static struct slice ballast_key(uint32_t row, char out[RIG_KEY_BYTES])
{
    return slice_of(out, (size_t)snprintf(out, RIG_KEY_BYTES, "%c%05u", DATA_SPACE_EPOCH, row));
}

/* Values of every layout in runs. Half of each is random. */
static struct slice ballast_value(uint32_t row, uint8_t out[BALLAST_BYTES])
{
    static const size_t lengths[] = {40, 700, 3000, 5000, 200, BALLAST_BYTES};
    size_t len = lengths[row % (sizeof lengths / sizeof *lengths)];

    memset(out, (int)row, len);
    for (uint64_t at = 0; at + 8 <= len / 2; at += 8)
        store_le64(out + at, hash64_seed(&at, sizeof at, row));
    return slice_of(out, len);
}

static void add_ballast(struct rig *r)
{
    uint8_t bytes[BALLAST_BYTES];
    char key[RIG_KEY_BYTES];
    struct data_effect added;

    buf_clear(&r->effects);
    for (uint32_t row = 0; row < BALLAST_ROWS; row++) {
        const struct slice value = ballast_value(row, bytes);

        ASSERT(data_effects_add(&r->effects, DATA_EFFECT_PUT, ballast_key(row, key), &value, 1,
                                &added) == 0);
    }
    ASSERT(disk_rows_apply(rig_rows(r), buf_slice(&r->effects)) == 0);
}

static void open_receiver(struct rig *r, const char *dir)
{
    init_rig(r, replicas, dir);
    r->conf.btree_bytes = btree_bytes;
    ASSERT(rig_open_as(r, RIG_FOUNDING, true) == 0);
}

static void cut_refills(struct rand *rand)
{
    struct rig *from = &replicas->other, *to = &replicas->live;
    uint8_t bytes[BALLAST_BYTES];
    char key[RIG_KEY_BYTES];
    struct slice value;

    start_replicas();
    if (btree_bytes != 0)
        from->store->conf.btree_bytes = btree_bytes;
    rig_write(from, 100);
    add_ballast(from);
    rig_write(from, 1);
    from->log_needed = from->applied;
    recorder_begin(live_dir);
    open_receiver(to, live_dir);
    size_t first = recorder_now();
    uint64_t pieces = rig_snapshot(from, to, 5);

    ASSERT(btree_bytes == 0 || to->store->stats.flushed_rows < BALLAST_ROWS / 2);
    rig_close(to);
    recorder_end();
    rig_write(from, 50);
    for (uint64_t i = 1, moments = recorder_now() - first; i <= refills; i++) {
        recorder_make(cut_dir, first + moments * i / refills, rand);
        open_receiver(to, cut_dir);
        if (to->image.base == 0)
            seen.resumed += rig_snapshot(from, to, 0) < pieces;
        rig_catch_up(to);
        for (uint32_t row = 0; row < BALLAST_ROWS; row++)
            ASSERT(to->disk->get(to->context, ballast_key(row, key), &value) == 0 &&
                   slice_equal(value, ballast_value(row, bytes)));
        rig_close(to);
        recorder_remove(cut_dir);
    }
    printf("%" PRIu64 " of %" PRIu64 " interrupted snapshots resumed\n", seen.resumed, refills);
    ASSERT(seen.resumed > 0);
}

static void cut_bulk_changes(struct rand *rand, uint64_t cuts)
{
    static struct bulk_model model;
    const struct bulk_model empty = {.seed = rand_next(rand), .keys = 3000, .long_share = 30};
    struct rig *r = &replicas->live;
    size_t synced_at[BULK_ENTRIES] = {0};
    uint64_t mixed = 0;

    start_replicas();
    recorder_begin(live_dir);
    init_rig(r, replicas, live_dir);
    rig_found(r);
    open_receiver(r, live_dir);
    size_t first = recorder_now();

    for (model = empty; r->image.last + 1 < BULK_ENTRIES;) {
        bulk_random_entry(&model, &r->effects, (uint32_t)r->image.last + 1);
        bulk_commit(r);
        synced_at[r->image.last] = recorder_now();
        if (rand_below(rand, 3) == 0)
            rig_flush(r);
    }
    rig_close(r);
    recorder_end();
    for (uint64_t i = 1, moments = recorder_now() - first; i <= cuts; i++) {
        size_t at = first + moments * i / cuts;

        recorder_make(cut_dir, at, rand);
        open_receiver(r, cut_dir);
        ASSERT(!r->disk->stored.damaged);
        ASSERT(r->image.last + 1 == BULK_ENTRIES || synced_at[r->image.last + 1] > at);
        mixed += r->disk->stored.complete > r->applied;
        bulk_catch_up(r);
        model = empty;
        for (uint32_t index = 2; index <= r->image.last; index++)
            bulk_random_entry(&model, NULL, index);
        const struct data_keyspace rows = bulk_rows_of(r);

        rig_flush(r);
        bulk_check(&model, &rows, 0, model.keys);
        rig_close(r);
        recorder_remove(cut_dir);
    }
    printf("%" PRIu64 " of %" PRIu64 " power cuts interrupted a flush of bulk changes\n", mixed,
           cuts);
    ASSERT(mixed > 0);
}

static void cut_change_stream(struct rand *rand, uint64_t cuts)
{
    struct rig *r = &replicas->live;
    uint64_t needed_log = 0;

    start_replicas();
    recorder_begin(live_dir);
    init_rig(r, replicas, live_dir);
    rig_found(r);
    open_receiver(r, live_dir);
    size_t first = recorder_now();

    for (int round = 0; round < 12; round++) {
        stream_write(r, 20 + rand_below(rand, 60));
        (round % 4 == 3 ? rig_flush : stream_flush)(r);
        ((struct disk_replica *)r->context)->plain_until_us = 0;
    }
    ASSERT(r->image.base > STREAM_RETAINED);
    rig_close(r);
    recorder_end();
    for (uint64_t i = 1, moments = recorder_now() - first; i <= cuts; i++) {
        recorder_make(cut_dir, first + moments * i / cuts, rand);
        open_receiver(r, cut_dir);
        ASSERT(!r->disk->stored.damaged);
        needed_log += rig_rows(r)->flushed.first_stub != 0;
        bulk_catch_up(r);
        if (i % 2 == 0)
            rig_flush(r);
        ASSERT(i % 2 != 0 || stream_count_stubs(r) == 0);
        ASSERT(stream_count_lost(r) == 0);
        rig_close(r);
        recorder_remove(cut_dir);
    }
    printf("%" PRIu64 " of %" PRIu64 " power cuts left segments only in the flushed log\n",
           needed_log, cuts);
    ASSERT(needed_log > 0);
}

int main(int argc, char **argv)
{
    uint64_t states = 2000, bulk_cuts = 0, stream_cuts = 0, seed = rand_id() % 1000000;
    const char *tmp = getenv("TMPDIR");
    char root[FILE_PATH];
    struct rand rand;

    for (int i = 1; i < argc; i += 2) {
        uint64_t *option = strcmp(argv[i], "--seed") == 0          ? &seed
                           : strcmp(argv[i], "--states") == 0      ? &states
                           : strcmp(argv[i], "--btree-bytes") == 0 ? &btree_bytes
                           : strcmp(argv[i], "--replicas") == 0    ? &replica_count
                           : strcmp(argv[i], "--sample") == 0      ? &sample
                           : strcmp(argv[i], "--refills") == 0     ? &refills
                           : strcmp(argv[i], "--bulk") == 0        ? &bulk_cuts
                           : strcmp(argv[i], "--stream") == 0      ? &stream_cuts
                           : strcmp(argv[i], "--everysec") == 0    ? &everysec
                                                                   : NULL;

        if (i + 1 == argc || option == NULL) {
            fprintf(stderr, "usage: group-crash [--states N] [--seed N] [--btree-bytes N] "
                            "[--replicas N] [--sample N] [--refills N] [--bulk N] [--stream N] "
                            "[--everysec N]\n");
            return 2;
        }
        *option = strtoull(argv[i + 1], NULL, 10);
    }
    ASSERT(replica_count >= 1 && replica_count <= REPLICAS_MAX);
    for (struct replica *p = replicas; p < replicas + replica_count; p++) {
        p->writes = calloc(WRITES_MAX, sizeof *p->writes);
        ASSERT(p->writes != NULL);
    }
    if (everysec > 0)
        log_level = LOG_ERROR; /* each new voter id is a warning */
    log_setup("group-crash", log_level);
    file_path(root, "%s/group-crash-XXXXXX", tmp != NULL ? tmp : "/tmp");
    ASSERT(mkdtemp(root) != NULL);
    file_path(live_dir, "%s/live", root);
    file_path(other_dir, "%s/other", root);
    file_path(cut_dir, "%s/cut", root);
    printf("seed %" PRIu64 "; a state that fails remains in %s\n", seed, cut_dir);
    fflush(stdout);
    rand_seed(&rand, seed);
    if (refills > 0)
        cut_refills(&rand);
    if (bulk_cuts > 0)
        cut_bulk_changes(&rand, bulk_cuts);
    if (stream_cuts > 0)
        cut_change_stream(&rand, stream_cuts);
    for (uint64_t round = 0; goes_on(states); round++)
        run_round(&rand, round % ROUNDS_PER_REPLICA == 0, states);
    for (struct replica *p = replicas; p < replicas + replica_count; p++) {
        rig_close(&p->other);
        free(p->writes);
    }
    recorder_remove(root);
    if (everysec > 0)
        printf("%" PRIu64 " replicas took a new voter id, and %" PRIu64
               " of them had lost acknowledged entries\n",
               seen.lost_power, seen.lost_acknowledged);
    printf("ok: %" PRIu64 " states; %" PRIu64 " lost unsynced writes, %" PRIu64
           " had a compacted log, %" PRIu64 " a snapshot, %" PRIu64
           " rows of several moments; %" PRIu64 " files were compacted; %" PRIu64
           " states had only sorted runs, %" PRIu64 " were in the conversion, %" PRIu64
           " in a merge; %" PRIu64 " replicas needed a commit log, and %" PRIu64 " lost one\n",
           seen.states, seen.lost_writes, seen.compacted, seen.installed, seen.mixed_rows,
           seen.file_compactions, seen.layouts[RIG_RUNS], seen.layouts[RIG_CONVERTING],
           seen.in_merge, seen.needed_shared, seen.lost_shared);
    return 0;
}

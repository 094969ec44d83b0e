/* Power cuts for the store of linearizable databases.
 *
 * A round records random work of one replica. Then the power is cut after each write, sync and change of a
 * name, and the replica is opened on what remains. It must keep the three rules of core/linearizable/raft/raft_host.h
 * and its voter id. The next round starts from one of those states, so recovery is cut as well.
 * The replica converts a B-tree above --btree-bytes to sorted runs. With 0 it keeps the B-tree. */
#include "base/log.h"
#include "store/fs/file.h"
#include "store/runs/runs_view.h"
#include "tests/crash/group_rig.h"
#include "tests/crash/recorder.h"

#include <inttypes.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

enum { EXTRA_STATES = 20000, STEPS = 150, WRITES_MAX = 4096, ROUNDS_PER_REPLICA = 3 };

/* For each number of writes in this round. */
static struct {
    struct rig_image image;
    size_t issued_at, synced_at; /* moments of the recorder */
} writes[WRITES_MAX];

static char live_dir[FILE_PATH], other_dir[FILE_PATH], cut_dir[FILE_PATH];
static struct rig_history history;
static struct rig live, other;
static size_t begun_at, founded_at;
static uint64_t btree_bytes = 64 << 10;

static struct {
    uint64_t states, lost_writes, mixed_rows, compacted, installed, file_compactions;
    uint64_t layouts[RIG_RUNS + 1], in_merge;
} seen;

static void note_write(struct rig *r)
{
    ASSERT(r->writes < WRITES_MAX);
    writes[r->writes].image = r->image;
    writes[r->writes].issued_at = recorder_now();
    writes[r->writes].synced_at = SIZE_MAX;
}

static void note_sync(struct rig *r)
{
    for (uint64_t w = r->news.synced.writes; w > 0 && writes[w].synced_at == SIZE_MAX; w--)
        writes[w].synced_at = recorder_now();
}

static void compact_under_writes(void)
{
    struct group_store_stats before, now;

    group_store_stats(live.store, &before);
    group_store_compact(live.store);
    for (int i = 0; group_store_stats(live.store, &now), now.compaction.pending > 0; i++) {
        if (i < 6 && i % 2 == 1) {
            rig_append(&live, 3);
            rig_apply(&live, live.image.last);
            rig_flush(&live);
        }
        usleep(200);
        rig_turn(&live);
    }
    ASSERT(now.compaction.failed == 0);
    seen.file_compactions += now.compaction.done - before.compaction.done;
}

static void record(struct rand *rand, bool found)
{
    uint64_t snapshot_end = found ? 0 : history.last;

    rig_init(&live, &history, live_dir);
    live.conf.keep_log_bytes = 64 << 10;
    live.conf.btree_bytes = btree_bytes;
    live.wrote = note_write;
    live.turned = note_sync;
    recorder_begin(live_dir);
    begun_at = recorder_now();
    if (found)
        rig_found(&live);
    founded_at = recorder_now();
    rig_open(&live);
    if (live.disk->stored.complete < snapshot_end)
        snapshot_end = live.disk->stored.complete;
    live.image.snapshot_end = snapshot_end;
    note_write(&live);
    rig_catch_up(&live);
    group_store_set_compaction(
        live.store, &(struct compaction_conf){.min_free_bytes = 4096, .step_bytes = 16 << 10});
    for (int i = 0; i < STEPS; i++) {
        rig_step(&live, &other, rand);
        if (rand_chance(rand, 15000))
            compact_under_writes();
    }
    rig_close(&live);
    recorder_end();
}

/* Rules 1 and 2: the replica is as it was after some write, and no synced write is missing. */
static const struct rig_image *find_prefix(const struct rig *r, size_t at)
{
    uint64_t least = 0, most = 0;

    while (least < live.writes && writes[least + 1].synced_at <= at)
        least++;
    /* A write is noted after it returns, when it may be on disk already. */
    while (most < live.writes && writes[most].issued_at <= at)
        most++;
    for (uint64_t w = most + 1; w-- > least;)
        if (rig_images_equal(&r->image, &writes[w].image)) {
            seen.lost_writes += w + 1 < most;
            return &writes[w].image;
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

static void check(size_t at)
{
    static struct rig_history copy;
    static struct rig r;

    copy = history;
    rig_init(&r, &copy, cut_dir);
    r.conf.btree_bytes = btree_bytes;
    bool has_keys = group_store_has_keys(cut_dir);

    if (at < founded_at)
        rig_found(&r);
    rig_open(&r);
    const struct raft_stored *stored = &r.disk->stored;
    const struct rig_image *image = find_prefix(&r, at);
    enum rig_layout layout = rig_layout(&r);
    bool in_merge = was_cut_in_merge(&r);

    ASSERT(!stored->damaged && (has_keys || r.image.last < 5));
    /* Rule 3: the rows hold only effects of entries that are on disk, or of a snapshot. */
    for (uint64_t i = image->snapshot_end + 1; i <= stored->complete; i++)
        ASSERT(i <= r.image.base || (i <= r.image.last && r.image.terms[i] == history.terms[i]));
    rig_check_rows(&r, stored->complete);
    rig_check_log(&r);
    seen.states++;
    seen.layouts[layout]++;
    seen.in_merge += in_merge;
    seen.mixed_rows += stored->complete > stored->applied;
    seen.compacted += r.image.base > 1;
    seen.installed += image->snapshot_end > writes[0].image.snapshot_end;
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

static void start_replica(void)
{
    rig_close(&other);
    recorder_remove(live_dir);
    recorder_remove(other_dir);
    ASSERT(mkdir(live_dir, 0700) == 0 && mkdir(other_dir, 0700) == 0);
    memset(&history, 0, sizeof history);
    rig_init(&other, &history, other_dir);
    rig_found(&other);
    rig_open(&other);
}

/* The background threads decide when a conversion or a merge comes, so it may take more states to cut each. */
static bool goes_on(uint64_t states)
{
    ASSERT(seen.states < states + EXTRA_STATES);
    return seen.states < states ||
           (btree_bytes != 0 && (seen.layouts[RIG_CONVERTING] == 0 || seen.layouts[RIG_RUNS] == 0 ||
                                 seen.in_merge == 0));
}

static void run_round(struct rand *rand, bool first, uint64_t states)
{
    if (first)
        start_replica();
    record(rand, first);
    size_t moments = recorder_now();

    for (size_t at = begun_at; at <= moments && goes_on(states); at++) {
        recorder_make(cut_dir, at, rand);
        check(at);
        recorder_remove(cut_dir);
    }
    recorder_remove(live_dir);
    recorder_make(live_dir, founded_at + rand_below(rand, moments - founded_at + 1), rand);
}

int main(int argc, char **argv)
{
    uint64_t states = 2000, seed = rand_id() % 1000000;
    const char *tmp = getenv("TMPDIR");
    char root[FILE_PATH];
    struct rand rand;

    for (int i = 1; i < argc; i += 2) {
        uint64_t *option = strcmp(argv[i], "--seed") == 0          ? &seed
                           : strcmp(argv[i], "--states") == 0      ? &states
                           : strcmp(argv[i], "--btree-bytes") == 0 ? &btree_bytes
                                                                   : NULL;

        if (i + 1 == argc || option == NULL) {
            fprintf(stderr, "usage: group-crash [--states N] [--seed N] [--btree-bytes N]\n");
            return 2;
        }
        *option = strtoull(argv[i + 1], NULL, 10);
    }
    log_setup("group-crash", LOG_WARN);
    file_path(root, "%s/group-crash-XXXXXX", tmp != NULL ? tmp : "/tmp");
    ASSERT(mkdtemp(root) != NULL);
    file_path(live_dir, "%s/live", root);
    file_path(other_dir, "%s/other", root);
    file_path(cut_dir, "%s/cut", root);
    printf("seed %" PRIu64 "; a state that fails remains in %s\n", seed, cut_dir);
    fflush(stdout);
    rand_seed(&rand, seed);
    for (uint64_t round = 0; goes_on(states); round++)
        run_round(&rand, round % ROUNDS_PER_REPLICA == 0, states);
    rig_close(&other);
    recorder_remove(root);
    printf("ok: %" PRIu64 " states; %" PRIu64 " lost unsynced writes, %" PRIu64
           " had a compacted log, %" PRIu64 " a snapshot, %" PRIu64
           " rows of several moments; %" PRIu64 " files were compacted; %" PRIu64
           " states had only sorted runs, %" PRIu64 " were in the conversion, %" PRIu64
           " in a merge\n",
           seen.states, seen.lost_writes, seen.compacted, seen.installed, seen.mixed_rows,
           seen.file_compactions, seen.layouts[RIG_RUNS], seen.layouts[RIG_CONVERTING],
           seen.in_merge);
    return 0;
}

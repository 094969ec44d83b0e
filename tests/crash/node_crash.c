/* Power cuts of a node whose workers share a commit log. Each worker has a journal with one vnode, and a Raft replica.
 *
 * In each round the committer dies in a sync, and later one worker freezes or dies. Then the power is cut at many moments.
 * Every acknowledged write must be there, for the offline tools and after a restart with the same or other workers.
 * If the commit log is damaged or missing too, whoever has lost a write must report damage and take a new ID.
 *
 * usage: node-crash STATES SEED [BUG]
 *
 * With a BUG, the test acts as a faulty implementation would, and the exit status is 0 only if a check fails:
 *
 *   recycled   recovery writes the copies of a recycled segment into the file's next use
 *   wrap       the ring wraps over the copies of a dead worker
 *   position   a request to the dead committer counts as synced */
#include "base/clock.h"
#include "base/log.h"
#include "core/available/object/object.h"
#include "core/protocol.h"
#include "store/journal/journal_file.h"
#include "store/journal/journal_member.h"
#include "store/offline/offline_vnodes.h"
#include "store/store.h"
#include "tests/crash/commit_rig.h"
#include "tests/crash/group_rig.h"
#include "tests/crash/recorder.h"

#include <fcntl.h>
#include <inttypes.h>
#include <unistd.h>

enum { WORKERS = 3, Q_BITS = 2, KEYS = 4, VALUE_MAX = 9000, RING_BYTES = 1 << 20 };
enum { STEPS = 100, STEPS_MAX = 4000, FLUSH_STEPS = 8, ROUND_STATES = 20 };

/* In step N, a worker writes version N of key N % KEYS, and Raft entry N + 1. */
static struct worker {
    struct store *store;
    struct rig replica;
    struct rig_history history;
    char keys[KEYS][16];
    uint64_t vnode, lsn, steps;
    size_t acked_at[STEPS_MAX]; /* moments of the recorder */
} workers[WORKERS];

static struct commit_rig commit;
static struct rand random_numbers;
static char live_dir[FILE_PATH], cut_dir[FILE_PATH];
static const char *bug = "";
static enum store_durability durability;
static uint32_t running; /* workers; the last one stops first */
static uint64_t ahead_us, failures, losses;
static size_t opened_at, committer_died_at;

static _Atomic bool recording, stops_committer, stops_worker;

static bool has_bug(const char *name)
{
    return strcmp(bug, name) == 0;
}

/* A thread of a dead process gets no further than its next sync. */
static void before_sync(const char *path)
{
    if ((strstr(path, COMMIT_FILE_PREFIX) != NULL && atomic_exchange(&stops_committer, false)) ||
        (stops_worker && strstr(path, "journal/2/") != NULL))
        while (recording)
            usleep(1000);
}

static struct store_conf conf_of(const char *dir, uint32_t worker)
{
    return (struct store_conf){.data_dir = dir,
                               .worker = worker,
                               .workers = commit.conf.workers,
                               .commit_area = commit.conf.area,
                               .q_bits = Q_BITS,
                               .boot_id = strrchr(dir, '/'),
                               .durability = durability,
                               .write_buffer_bytes = 8 << 20,
                               .map_bytes = 64 << 20,
                               .segment_bytes = 64 << 10,
                               .flush_age_ms = 3600000};
}

static void open_worker(uint32_t index)
{
    const struct store_conf conf = conf_of(live_dir, index);
    struct worker *w = memset(&workers[index], 0, sizeof *w);

    for (uint32_t n = 0, found = 0; found < KEYS; n++) {
        snprintf(w->keys[found], sizeof w->keys[found], "key%u", n);
        const struct position position = position_of(slice_str(w->keys[found]));

        found += position_partition(&position, Q_BITS) == index;
    }
    ASSERT(store_open(&w->store, &conf) == 0);
    ASSERT(store_vnode_open(w->store, index, true, &w->vnode) == 0);
    store_set_protocol(w->store, PROTOCOL_NEWEST);
    rig_init(&w->replica, &w->history, live_dir);
    w->replica.group += index;
    w->replica.conf.commit_area = conf.commit_area;
    w->replica.conf.worker = index;
    w->replica.conf.workers = conf.workers;
    rig_found(&w->replica);
    rig_open(&w->replica);
}

static void turn(const struct worker *w)
{
    store_kick(w->store);
    store_turn(w->store, clock_mono_us() + ahead_us, 1000);
}

static void begin_step(struct worker *w)
{
    static uint8_t value[VALUE_MAX];
    static struct object empty;
    static struct buf object;
    uint32_t partition = (uint32_t)(w - workers);
    const struct slice key = slice_str(w->keys[++w->steps % KEYS]);
    const struct position position = position_of(key);
    struct object_write write = {.time = w->steps << 16, .sibling_limit = LIMIT_SIBLINGS};
    int err;

    ASSERT(w->steps < STEPS_MAX);
    store_le64(value, w->steps);
    write.value = slice_of(value, 8 + rand_below(&random_numbers, VALUE_MAX - 8));
    while (store_next_dot(w->store, partition, &write.dot) == -ERR_BUSY && usleep(100) == 0)
        turn(w);
    object_empty(&empty, key);
    buf_clear(&object);
    ASSERT(object_put(&empty, &write, &object, NULL) == 0);
    while ((err = store_put(w->store, partition, &position, buf_slice(&object), false, &w->lsn)) ==
               -ERR_BUSY &&
           usleep(100) == 0)
        turn(w);
    ASSERT(err == 0);
    turn(w);
    store_sync(w->store, w->lsn);
    rig_append(&w->replica, 1);
    rig_begin_sync(&w->replica);
    group_store_submit(w->replica.store);
}

static bool has_synced(struct worker *w)
{
    turn(w);
    rig_turn(&w->replica);
    group_store_submit(w->replica.store);
    return store_sync(w->store, w->lsn) >= w->lsn &&
           w->replica.news.synced.writes == w->replica.writes;
}

/* It calls `meanwhile` until all workers have their acknowledgements. */
static void step(void (*meanwhile)(void))
{
    for (uint32_t i = 0; i < running; i++)
        begin_step(&workers[i]);
    for (struct worker *w = workers; w < workers + running; w++) {
        for (; !has_synced(w); usleep(100))
            if (meanwhile != NULL)
                meanwhile();
        w->acked_at[w->steps] = recorder_now();
    }
    if (workers->steps % FLUSH_STEPS == 0)
        ahead_us += UINT64_C(36000000000);
}

/* Some writes of the worker are then synced only in the open commit log. */
static void step_until_shared(const struct worker *w)
{
    const struct disk_log *log = &((struct disk_replica *)w->replica.context)->log;

    commit_rig_crowd(&commit, true);
    while (log->stored == log->synced || log->sync.job.busy ||
           !commit_client_is_open(&log->shared->client))
        step(NULL);
}

static void replace_dead_committer(void)
{
    if (stops_committer || commit.committer != NULL)
        return;
    if (!has_bug("position")) {
        ASSERT(committer_start(&commit.committer, &commit.conf) == 0);
        return;
    }
    for (uint32_t i = 0; i < COMMIT_SLOTS; i++)
        commit.conf.area->slots[i].request = 0;
    commit_area_notify(commit.conf.area, UINT32_MAX);
}

/* Returns the dead one. */
static struct committer *kill_committer(void)
{
    struct committer *dead = commit.committer;

    step_until_shared(workers);
    commit.committer = NULL;
    for (stops_committer = true; stops_committer;)
        step(replace_dead_committer);
    committer_died_at = recorder_now();
    if (commit.committer == NULL)
        ASSERT(committer_start(&commit.committer, &commit.conf) == 0);
    return dead;
}

/* The successor of a dead worker takes over its slots, but never gets as far as its recovery. */
static void stop_worker(bool dies)
{
    struct commit_client successor;

    step_until_shared(&workers[WORKERS - 1]);
    stops_worker = true;
    running--;
    for (enum commit_source source = 0; dies && source < COMMIT_SOURCES; source++) {
        if (has_bug("wrap"))
            commit.conf.area->slots[source * commit.conf.workers + running].file = 0;
        commit_client_open(&successor, commit.conf.area, running, commit.conf.workers, source);
    }
}

static void record(uint64_t seed)
{
    durability = (enum store_durability)(seed % 3);
    stops_worker = false;
    recording = true;
    ASSERT(file_make_dir(live_dir) == 0);
    recorder_begin(live_dir);
    commit_rig_start(&commit, live_dir, WORKERS, RING_BYTES);
    for (running = 0; running < WORKERS; running++)
        open_worker(running);
    opened_at = recorder_now();
    for (uint32_t i = 0; i < STEPS; i++) {
        commit_rig_crowd(&commit, i % 50 < 35);
        step(NULL);
    }
    struct committer *dead = kill_committer();

    stop_worker(seed % 2 == 1);
    for (uint32_t i = 0; i < STEPS; i++)
        step(NULL);
    step_until_shared(workers);
    recorder_end();
    recording = false;
    committer_stop(dead, 0);
    for (struct worker *w = workers; w < workers + WORKERS; w++) {
        store_close(w->store);
        rig_close(&w->replica);
    }
    commit_rig_stop(&commit);
    recorder_remove(live_dir);
}

/* Checks. */

static void expect(bool holds, uint32_t worker, const char *what)
{
    if (!holds && failures++ == 0)
        printf("worker %" PRIu32 ": %s\n", worker, what);
}

static uint64_t acked_steps(const struct worker *w, size_t at)
{
    uint64_t steps = 0;

    while (steps < w->steps && w->acked_at[steps + 1] <= at)
        steps++;
    return steps;
}

static bool note_version(void *versions, const struct object *object)
{
    struct sibling winner;

    ASSERT(object_winner(object, 0, &winner, NULL));
    ((uint64_t *)versions)[load_le64(winner.value.data) % KEYS] = load_le64(winner.value.data);
    return true;
}

static bool has_versions(const uint64_t versions[KEYS], uint64_t acked)
{
    for (uint64_t n = acked; n > 0 && n + KEYS > acked; n--)
        if (versions[n % KEYS] < n)
            return false;
    return true;
}

static void check_offline(size_t at, bool damaged)
{
    struct offline_vnodes *vnodes;
    int err = offline_vnodes_open(cut_dir, &vnodes);

    expect(err == 0 || (damaged && err == -ERR_CORRUPT), 0, "the tools find a damaged journal");
    for (uint32_t i = 0; err == 0 && i < WORKERS; i++) {
        uint64_t versions[KEYS] = {0};
        int rc = offline_vnodes_scan(vnodes, i, note_version, versions);

        ASSERT(rc == 0 || rc == -ERR_NOTWHOLE);
        expect(has_versions(versions, acked_steps(&workers[i], at)), i, "the tools miss a write");
    }
    offline_vnodes_close(vnodes);
}

static void check_vnode(uint32_t index, uint32_t owner, uint64_t acked, bool damaged)
{
    static struct object object;
    const struct store_conf conf = conf_of(cut_dir, owner);
    uint64_t versions[KEYS] = {0}, vnode;
    struct store_stats stats;
    struct store *s;

    ASSERT(store_open(&s, &conf) == 0 && store_vnode_open(s, index, false, &vnode) == 0);
    for (uint32_t k = 0; k < KEYS; k++) {
        struct slice key = slice_str(workers[index].keys[k]), bytes;
        const struct position position = position_of(key);

        if (store_get(s, index, &position, key, &bytes) == 0 && object_open(&object, bytes) == 0)
            note_version(versions, &object);
    }
    store_stats(s, &stats);
    store_close(s);
    losses += !has_versions(versions, acked);
    expect(vnode != workers[index].vnode, index, "the vnode has kept its ID");
    if (stats.corrupt_records == 0) {
        expect(has_versions(versions, acked), index, "the vnode has lost a write in silence");
        return;
    }
    ASSERT(store_open(&s, &conf) == 0);
    store_stats(s, &stats);
    store_close(s);
    expect(damaged && stats.corrupt_records == 0, index, "a sound journal counts as damaged");
}

static void check_replica(uint32_t index, uint64_t acked, bool damaged)
{
    static struct rig r;

    rig_init(&r, &workers[index].history, cut_dir);
    r.group += index;
    rig_open(&r);
    if (r.image.vote.voter == workers[index].replica.image.vote.voter)
        expect(r.image.last > acked, index, "the replica has lost an entry, and still votes");
    else
        expect(damaged, index, "a sound replica has a new voter ID");
    rig_check_log(&r);
    rig_close(&r);
}

static void overwrite(const char *path, struct slice bytes, uint64_t offset)
{
    int fd = open(path, O_WRONLY);

    ASSERT(fd >= 0 && file_write_at(fd, bytes.data, bytes.len, offset) == 0);
    close(fd);
}

static int misplace_copy(void *dir, const struct commit_write *w)
{
    char path[FILE_PATH];

    for (uint64_t segment = w->segment; segment < w->segment + STEPS; segment++) {
        journal_file_path(path, dir, segment);
        if (file_exists(path)) {
            overwrite(path, w->bytes, w->offset);
            break;
        }
    }
    return 0;
}

static void misplace_copies(void)
{
    struct commit_cursor cursor = {0};
    char dir[FILE_PATH];

    file_path(dir, "%s/journal/0", cut_dir);
    file_path(cursor.folder, "%s/groups", cut_dir);
    ASSERT(journal_member_read(dir, &cursor.membership) == 0);
    ASSERT(commit_file_read(&cursor, misplace_copy, dir) == 0);
}

static void damage_commit_logs(void)
{
    struct file_list list = {0};

    file_path(list.folder, "%s/groups", cut_dir);
    while (file_list_next(&list)) {
        uint64_t choice = rand_below(&random_numbers, 3);

        if (strstr(list.name, COMMIT_FILE_PREFIX) == NULL)
            continue;
        if (choice == 0)
            overwrite(list.path, slice_str("damage"), 0);
        else
            ASSERT((choice == 1 ? unlink(list.path) : truncate(list.path, FILE_PAGE)) == 0);
    }
}

static void check(size_t at, bool damaged, bool changes_workers)
{
    const struct store_conf conf = conf_of(cut_dir, 0);

    recorder_make(cut_dir, at, &random_numbers);
    if (has_bug("recycled"))
        misplace_copies();
    if (damaged)
        damage_commit_logs();
    check_offline(at, damaged);
    if (changes_workers)
        ASSERT(store_recover_all(&conf, &(uint64_t){0}) == 0);
    for (uint32_t i = 0; i < WORKERS; i++) {
        check_replica(i, acked_steps(&workers[i], at), damaged);
        commit_rig_clean_up(cut_dir);
        check_vnode(i, changes_workers ? 0 : i, acked_steps(&workers[i], at), damaged);
    }
    recorder_remove(cut_dir);
}

int main(int argc, char **argv)
{
    const char *tmp = getenv("TMPDIR");
    char root[FILE_PATH];

    if (argc < 3 || argc > 4) {
        fputs("usage: node-crash STATES SEED [recycled | wrap | position]\n", stderr);
        return 2;
    }
    uint64_t states = strtoull(argv[1], NULL, 10), seed = strtoull(argv[2], NULL, 10), done = 0;

    bug = argc == 4 ? argv[3] : "";
    log_setup("node-crash", LOG_ERROR - 1);
    file_path(root, "%s/node-crash-XXXXXX", tmp != NULL ? tmp : "/tmp");
    ASSERT(mkdtemp(root) != NULL);
    file_path(live_dir, "%s/live", root);
    file_path(cut_dir, "%s/cut", root);
    recorder_before_sync = before_sync;
    for (; failures == 0 && done < states; seed++) {
        rand_seed(&random_numbers, seed);
        record(seed);
        for (uint32_t i = 0; failures == 0 && i < ROUND_STATES; i++, done++) {
            size_t at = opened_at + rand_below(&random_numbers, recorder_now() - opened_at);

            check(i == 0   ? committer_died_at
                  : i == 1 ? recorder_now()
                           : at,
                  i % 4 == 2, i % 4 == 3);
        }
    }
    recorder_remove(root);
    printf("%" PRIu64 " states up to seed %" PRIu64 ", %" PRIu64 " failed checks; %" PRIu64
           " vnodes lost writes with their commit log\n",
           done, seed - 1, failures, losses);
    return (failures > 0) != (argc == 4);
}

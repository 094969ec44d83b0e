/* Verification: every record of every vnode of this node is read and checked, and the leaves of its tree
 * made anew and compared; a pass begins or resumes soon after the start, and then one runs per limits.verify_interval. What is
 * damaged is reported to the worker that owns the vnode, which drops it and takes a new id; exchanges
 * mend it. Indexes by time the worker makes anew by itself. It is read again until it is sound: a worker may
 * die before it has heard of it, or got to it. Runs in antientropyd. */
#include "antientropyd/antientropyd.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "base/varint.h"
#include "store/fs/scrub_file.h"
#include "store/fs/suspect.h"
#include "store/row/merkle_leaf.h"

#include <inttypes.h>

enum {
    STEP_US = 10000,         /* between steps of the first pass */
    STEP_SHORT_US = 250000,  /* ... while the CPU is short, or replicas move or are filled */
    STEP_BYTES = 256 << 10,  /* read in one */
    STEP_CPU_US = 1500,      /* ... or so long */
    STEPS_MAX_US = 10000000, /* between steps of later passes, at most */
    FIRST_US = 3000000,      /* after the start */
    AGAIN_US = 1000000       /* until what was damaged is read again, or told again */
};

/* In place of a leaf: the collection pages from the vnode's cursor on. They follow its last leaf. */
#define PAGES UINT32_MAX

static void on_done(void *arg, const struct repair *answer)
{
    (void)arg;
    (void)answer; /* it shows in the vnode's id */
}

/* false: it has been told of this vnode only just now. */
static bool tell_worker(struct antientropyd *a, uint32_t partition, const struct position *pos,
                        enum repair_damage what)
{
    struct vnode_info *v = &a->vnodes.info[partition];
    struct repair m = {.kind = REPAIR_VERIFY_BAD,
                       .u.VERIFY_BAD = {.partition = partition,
                                        .position = slice_of(pos->b, sizeof pos->b),
                                        .what = (uint8_t)what}};
    uint64_t now = clock_mono_us();

    if (now < v->reported_us + AGAIN_US)
        return false;
    v->reported_us = now;
    local_ask(a->local, partition, &m, on_done, NULL);
    for (uint8_t i = 0; what != REPAIR_BAD_INDEX && i < v->peer_count; i++)
        v->peer[i].due_us = now + 500000;
    return true;
}

void verify_report(struct antientropyd *a, uint32_t partition, const struct position *pos,
                   enum repair_damage what)
{
    static const char *const texts[] = {
        "a record is damaged", "a Merkle leaf does not match its rows",
        "the expiry index, the tombstone index, a hint or one copy of a dictionary is damaged"};

    if (!tell_worker(a, partition, pos, what))
        return;
    counter_add(a->counters, CTR_verify_damaged, 1);
    const struct vnode_info *v = &a->vnodes.info[partition];

    log_error("vnode %" PRIu32 ": %s", partition,
              v->damaged && v->damaged_leaf == PAGES ? "a collection page is damaged"
                                                     : texts[what]);
}

/* ---- what processes before this one have died of ---- */

static void hear_suspects(struct antientropyd *a)
{
    uint32_t partitions[SUSPECTS];
    size_t count = suspect_hear(a->conf.node.data_dir, partitions);

    for (size_t i = 0; i < count; i++)
        if (partitions[i] < a->vnodes.partitions) {
            a->vnodes.info[partitions[i]].suspect = true;
            counter_add(a->counters, CTR_verify_damaged, 1);
            log_error("vnode %" PRIu32 ": the previous antientropyd crashed while reading it",
                      partitions[i]);
        }
}

bool verify_suspects(struct antientropyd *a, uint32_t partition, uint64_t id)
{
    struct vnode_info *v = &a->vnodes.info[partition];
    struct position first = merkle_leaf_start(partition, a->vnodes.q_bits, 0, MERKLE_LEAF_BITS_MIN);

    if (v->suspect_id == 0)
        v->suspect_id = id;
    if (id != v->suspect_id)
        v->suspect = false;
    if (v->suspect)
        tell_worker(a, partition, &first, REPAIR_BAD_LEAF);
    return v->suspect;
}

/* ---- the walk ---- */

static void next_partition(struct antientropyd *a)
{
    a->verify_leaf = 0;
    if (++a->verify_partition < a->vnodes.partitions)
        return;
    a->verify_partition = 0;
    counter_add(a->counters, CTR_verify_passes, 1);
    if (!a->verified_once)
        log_info("the scrub has verified every record; since this process started: %" PRIu64
                 " records, %" PRIu64 " damaged",
                 counter_get(a->counters, CTR_verify_rows),
                 counter_get(a->counters, CTR_verify_damaged));
    a->verified_once = true;
}

/* What the worker is to be told of a finding; -1: nothing. */
static int damage_of(int finding)
{
    switch (finding) {
    case SNAPSHOT_BAD_ROW:
        return REPAIR_BAD_ROW;
    case SNAPSHOT_BAD_LEAF:
    case -ERR_CORRUPT:
        return REPAIR_BAD_LEAF;
    case SNAPSHOT_BAD_TIME:
    case SNAPSHOT_BAD_END:
        return REPAIR_BAD_INDEX;
    default:
        return -1;
    }
}

/* Read one leaf, and have it mended if it is damaged, which people are told of once. Returns enum
 * snapshot_finding, or an error. */
static int check_leaf(struct antientropyd *a, uint32_t p, uint32_t leaf, bool again,
                      uint64_t *bytes)
{
    struct vnode_info *v = &a->vnodes.info[p];
    struct position bad = merkle_leaf_start(p, a->vnodes.q_bits, 0, MERKLE_LEAF_BITS_MIN);
    struct snapshot *snapshot;
    uint64_t rows = 0;
    const uint64_t *leaves;
    unsigned bits;
    int rc = vnodes_snapshot(&a->vnodes, p, clock_mono_us(), &snapshot);

    /* It reads all leaves again after each commit, so once is enough. */
    if (rc == 0 && leaf == 0)
        rc = snapshot_leaves(snapshot, &leaves, &bits);
    if (rc == 0)
        rc = leaf == PAGES ? snapshot_verify_pages(snapshot, v->verify_page, bytes)
                           : snapshot_verify(snapshot, leaf, &rows, bytes, &bad);
    a->final_check = (struct final_check_place){
        rc == SNAPSHOT_SOUND && snapshot_is_in_final_check(snapshot), again, p, leaf};
    counter_add(a->counters, CTR_verify_rows, rows);
    counter_add(a->counters, CTR_verify_bytes, *bytes);
    int what = damage_of(rc);

    /* An unreadable page counts as damaged only if further attempts fail too. */
    if (what >= 0 || rc == -ERR_IO) {
        v->damaged = true;
        v->damaged_leaf = leaf;
    }
    if (what >= 0) {
        if (again)
            tell_worker(a, p, &bad, (enum repair_damage)what);
        else
            verify_report(a, p, &bad, (enum repair_damage)what);
    }
    return rc;
}

static void look_again(struct antientropyd *a)
{
    uint64_t bytes, now = clock_mono_us();

    if (now < a->verify_again_us)
        return;
    a->verify_again_us = now + AGAIN_US;
    for (uint32_t p = 0; p < a->vnodes.partitions && !a->final_check.is_running; p++) {
        struct vnode_info *v = &a->vnodes.info[p];

        if (!v->damaged || v->suspect)
            continue;
        v->damaged = false;
        bytes = 0;
        check_leaf(a, p, v->damaged_leaf, true, &bytes);
    }
}

/* Check the next leaf. Returns the bytes read. */
static uint64_t step(struct antientropyd *a)
{
    uint32_t p = a->verify_partition;
    uint64_t bytes = 0;
    int rc =
        a->vnodes.info[p].suspect ? -ERR_AGAIN : check_leaf(a, p, a->verify_leaf, false, &bytes);

    if (rc >= 0 && rc < SNAPSHOT_END) {
        a->verify_leaf += a->verify_leaf != PAGES && !a->final_check.is_running;
    } else if (rc >= 0 && a->verify_leaf != PAGES) {
        a->verify_leaf = PAGES;
        memset(a->vnodes.info[p].verify_page, 0, PAGE_KEY);
    } else {
        next_partition(a);
    }
    return bytes + 64;
}

/* Who waits for replicas needs the CPU, and the disk, more than what has just been written needs to be read. */
static bool is_filling(const struct antientropyd *a)
{
    for (int i = 0; i < SESSIONS; i++)
        if (a->sessions[i].state == SESSION_RUNNING && a->sessions[i].ours &&
            a->sessions[i].vnode.standing != STANDING_WHOLE)
            return true;
    return false;
}

/* After a step of so many bytes: their share of the interval. The end of each vnode counts as a full step. */
static uint64_t pause_us(const struct antientropyd *a, uint64_t bytes)
{
    uint64_t all_bytes = antientropyd_sum_workers(a, CTR_store_whole_bytes) +
                         (uint64_t)a->vnodes.partitions * STEP_BYTES;
    uint64_t us = a->conf.limits.verify_interval_ms * 1000ull / (all_bytes / max_u64(bytes, 1) + 1);

    if (a->verified_once)
        return clamp_u64(us, STEP_US, STEPS_MAX_US);
    return a->cpu_short || a->moving || is_filling(a) ? clamp_u64(us, STEP_US, STEP_SHORT_US)
                                                      : STEP_US;
}

static int write_place(void *arg)
{
    const struct antientropyd *a = arg;

    scrub_file_save(a->conf.node.data_dir, slice_of(a->verify_saved.bytes, a->verify_saved.len));
    return 0;
}

static void on_place_written(void *arg, int rc)
{
    (void)arg;
    (void)rc;
}

static void save_place(struct antientropyd *a, uint64_t bytes)
{
    struct saved_place *saved = &a->verify_saved;
    uint64_t pass = counter_get(a->counters, CTR_verify_passes);
    bool has_ended = pass != saved->pass;

    saved->unsaved_bytes += bytes;
    if (saved->writer.busy || (!has_ended && saved->unsaved_bytes < SCRUB_FILE_EVERY_BYTES))
        return;
    saved->unsaved_bytes = 0;
    saved->pass = pass;
    if (has_ended && saved->len == 0)
        return;
    saved->len = has_ended ? 0 : sizeof saved->bytes;
    memcpy(store_le32(store_le32(saved->bytes, a->verify_partition), a->verify_leaf),
           a->vnodes.info[a->verify_partition].verify_page, PAGE_KEY);
    aside_run(&saved->writer, write_place, on_place_written, a);
}

/* If the leaves have split since, the number names an earlier position. */
static void load_place(struct antientropyd *a)
{
    struct saved_place *saved = &a->verify_saved;

    saved->len = scrub_file_load(a->conf.node.data_dir, saved->bytes, sizeof saved->bytes);
    if (saved->len != sizeof saved->bytes || load_le32(saved->bytes) >= a->vnodes.partitions)
        return;
    a->verify_partition = load_le32(saved->bytes);
    a->verify_leaf = load_le32(saved->bytes + 4);
    memcpy(a->vnodes.info[a->verify_partition].verify_page, saved->bytes + 8, PAGE_KEY);
    log_info("the scrub resumes in partition %" PRIu32, a->verify_partition);
}

static void on_verify(void *arg)
{
    struct antientropyd *a = arg;
    uint64_t bytes = 0, begin = clock_mono_us();
    uint32_t partition = a->verify_partition;
    const struct final_check_place *final = &a->final_check;

    if (!final->is_running)
        look_again(a);
    else if (final->is_recheck)
        check_leaf(a, final->partition, final->leaf, true, &(uint64_t){0});
    else
        bytes = step(a);
    while (a->view.epoch != 0 && !final->is_running && bytes < STEP_BYTES &&
           clock_mono_us() - begin < STEP_CPU_US && a->verify_partition == partition)
        bytes += step(a);
    save_place(a, bytes);
    bytes += a->verify_partition != partition ? STEP_BYTES : 0;
    uint64_t now = clock_mono_us();
    /* The final check holds a snapshot, so it rests no longer than it works. */
    uint64_t rest_us = final->is_running ? min_u64(now - begin, STEP_SHORT_US) : pause_us(a, bytes);

    loop_arm(a->loop, &a->verify, now + rest_us, on_verify, a);
}

void verify_start(struct antientropyd *a)
{
    hear_suspects(a);
    load_place(a);
    loop_arm(a->loop, &a->verify, loop_now_us(a->loop) + FIRST_US, on_verify, a);
}

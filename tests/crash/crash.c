/* Power cuts of the storage engine: a workload runs on a disk that takes notes; then many states that
 * a power cut could have left are made, opened and checked:
 *
 *   - every acknowledged write is there, or a newer one of the same key;
 *   - everything is readable, data and Merkle leaves agree, nothing is taken for damage;
 *   - every object has the collection pages that were put before it, and those of older versions are gone;
 *   - no dot that was issued is issued again;
 *   - a vnode that lost a write of which others can have heard has a new id, and keeps it from then on;
 *   - the same after a second power cut during the recovery from the first.
 *
 * The workload appends row batches, whose keys it also writes before, during and after the append.
 * While it writes, the workload splits the Merkle leaves once and compacts its vnodes now and then, both in small steps.
 * Of four workloads one keeps B-trees,
 * one converts them to sorted runs at once, and two convert them row by row. Of these two, one also writes collection
 * pages, and so does the one that converts at once.
 *
 * Of three workloads one runs on a store with `everysec` and one with `never`: there a write is acknowledged, now and
 * then, when it has been synced because somebody asked for that (DW).
 *
 * The workloads with sorted runs have the newest protocol, and sync through a commit log for more than half of their steps.
 *
 * usage: crash [--states N] [--seed S] [--keep] [--planted | --planted-ids]
 *
 * Exit code 1 if any state fails. --planted acknowledges writes before they are on disk, to show that
 * the checks can fail; --planted-ids hides from the store that the power was cut, so that vnodes keep
 * their ids. The exit code is then 1 if no state fails. */
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "core/available/object/object.h"
#include "core/protocol.h"
#include "store/append.h"
#include "store/fs/data_loss.h"
#include "store/fs/file.h"
#include "store/pages.h"
#include "store/row/merkle_leaf.h"
#include "store/runs/packed_plan.h"
#include "store/store.h"
#include "tests/crash/commit_rig.h"
#include "tests/crash/recorder.h"
#include "tests/unit/kit/leaves_kit.h"

#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum {
    Q_BITS = 1,
    PARTITIONS = 1 << Q_BITS,
    HOT_KEYS = 60,
    APPEND_KEYS = 12, /* of each append, which follow the hot ones */
    APPENDS = 8,
    KEYS = HOT_KEYS + APPENDS * APPEND_KEYS,
    HINTS = 20,
    PAGED_KEYS = 15,
    REUSED_PAGES = 3,
    STEPS = 250,
    SPLIT_SHIFT = 11, /* a vnode splits its leaves at 25 keys, in steps of 8 */
    STATES_OF_A_RUN = 250,
    EVENTS = 1 << 16,
};

enum event_kind { ISSUED, HANDED, ACKED, HINT_ISSUED, HINT_ACKED, DOT };

struct event {
    size_t moment;
    enum event_kind kind;
    uint32_t key; /* or partition of a dot */
    uint64_t version;
    uint64_t vnode;
};

static struct event events[EVENTS];
static size_t event_count, opened_at;
static struct commit_rig commit;
static uint64_t ahead_us;
static enum store_durability durability;          /* of this workload */
static bool has_runs, converts_slowly, has_pages; /* likewise */
static bool planted;     /* acknowledge before the disk has it: the checks must notice */
static bool planted_ids; /* say that it is the same boot: likewise */

static void note(enum event_kind kind, uint32_t key, uint64_t version, uint64_t vnode)
{
    ASSERT(event_count < EVENTS);
    events[event_count++] = (struct event){recorder_now(), kind, key, version, vnode};
}

static struct store_conf conf_for(const char *dir, const char *boot)
{
    return (struct store_conf){
        .data_dir = dir,
        .q_bits = Q_BITS,
        .commit_area = has_runs ? commit.conf.area : NULL,
        .workers = commit.conf.workers,
        .boot_id = planted_ids ? "live" : boot,
        .durability = planted ? STORE_NEVER : durability,
        .write_buffer_bytes = 1 << 20,
        .map_bytes = 64 << 20,
        .segment_bytes = 64 << 10,
        .flush_age_ms = 3600000,
        .btree_bytes = has_runs ? 1 : UINT64_MAX,
        .convert_bytes = converts_slowly,
        .split_shift = SPLIT_SHIFT,
    };
}

static struct store *open_store(const char *dir, const char *boot)
{
    struct store_conf conf = conf_for(dir, boot);
    struct store *s;
    uint64_t id;
    int err = store_open(&s, &conf);

    if (err != 0) {
        fprintf(stderr, "store_open: %s\n", err_text(err));
        return NULL;
    }
    for (uint32_t p = 0; p < PARTITIONS; p++)
        if ((err = store_vnode_open(s, p, true, &id)) != 0) {
            fprintf(stderr, "store_vnode_open: %s\n", err_text(err));
            store_close(s);
            return NULL;
        }
    store_set_protocol(s, has_runs ? PROTOCOL_NEWEST : PROTOCOL_OLDEST);
    store_set_compaction(s, &(struct compaction_conf){.min_free_bytes = 4096, .step_bytes = 4096});
    return s;
}

static void turn(struct store *s)
{
    store_turn(s, clock_mono_us() + ahead_us, 1000);
}

static void flush(struct store *s)
{
    struct store_stats stats;

    turn(s);
    ahead_us += 10 * 3600000000ull;
    do {
        turn(s);
        store_stats(s, &stats);
    } while (stats.buffer_bytes > 0 && usleep(50) == 0);
}

/* --- the workload --- */

static struct slice key_text(uint32_t n, char out[16])
{
    return slice_of(out, (size_t)snprintf(out, 16, "key%u", n));
}

/* Every other version shrinks to about half. */
static uint8_t value_byte(uint64_t version, size_t at)
{
    uint64_t x = (version << 16 | at) * 0x9e3779b97f4a7c15u;

    return (uint8_t)(x * x >> (version % 2 == 0 ? 56 : 60));
}

/* A version has a page of its own, and one of a few whose IDs come and go. */
static uint64_t own_page(uint64_t version)
{
    return REUSED_PAGES + version;
}

static uint64_t reused_page(uint64_t version)
{
    return version % REUSED_PAGES;
}

static struct slice make_page(uint64_t number, uint8_t id[PAGE_KEY_ID])
{
    static uint8_t bytes[10000];
    size_t len = number * 7919 % (number % 11 == 0 ? sizeof bytes : 600);

    memset(id, 0, PAGE_KEY_ID);
    memcpy(id, &number, sizeof number);
    for (size_t i = 0; i < len; i++)
        bytes[i] = value_byte(number, i);
    return slice_of(bytes, len);
}

static void set_page(struct store *s, const struct position *pos, uint64_t number, bool exists)
{
    uint32_t p = position_partition(pos, Q_BITS);
    uint8_t id[PAGE_KEY_ID];
    struct slice page = make_page(number, id);
    int err;

    while ((err = exists ? store_page_put(s, p, pos, id, page)
                         : store_page_remove(s, p, pos, id)) == -ERR_BUSY) {
        store_kick(s);
        turn(s);
    }
    ASSERT(err == 0);
}

static uint64_t version_of(struct store *s, uint32_t n);

static struct position key_position(uint32_t n)
{
    char text[16];

    return position_of(key_text(n, text));
}

/* Valid until the next call. */
static struct slice issue(struct rand *r, uint32_t n, uint64_t version, struct dot dot)
{
    static uint8_t value[18000];
    static struct buf object;
    struct object empty;
    char text[16];
    struct object_write w = {.dot = dot, .time = version, .sibling_limit = LIMIT_SIBLINGS};

    w.value = slice_of(value, rand_chance(r, 50000)
                                  ? 3000 + rand_below(r, version % 3 == 0 ? 15000 : 3000)
                                  : 8 + rand_below(r, 400));
    memcpy(value, &version, sizeof version);
    for (size_t i = sizeof version; i < w.value.len; i++)
        value[i] = value_byte(version, i);
    object_empty(&empty, key_text(n, text));
    buf_clear(&object);
    ASSERT(object_put(&empty, &w, &object, NULL) == 0);
    note(ISSUED, n, version, 0);
    return buf_slice(&object);
}

static uint64_t put(struct store *s, struct rand *r, uint32_t n, uint64_t version)
{
    struct position pos = key_position(n);
    uint32_t partition = position_partition(&pos, Q_BITS);
    struct dot dot;
    uint64_t lsn;
    int err;

    while (store_next_dot(s, partition, &dot) == -ERR_BUSY)
        turn(s);
    note(DOT, partition, dot.n, dot.vnode);
    struct slice object = issue(r, n, version, dot);
    bool is_paged = has_pages && n < PAGED_KEYS;
    uint64_t old = is_paged ? version_of(s, n) : 0;

    if (is_paged) {
        set_page(s, &pos, own_page(version), true);
        set_page(s, &pos, reused_page(version), true);
    }
    while ((err = store_put(s, partition, &pos, object, false, &lsn)) == -ERR_BUSY) {
        store_kick(s);
        turn(s);
    }
    ASSERT(err == 0);
    if (old != 0)
        set_page(s, &pos, own_page(old), false);
    if (old != 0 && reused_page(old) != reused_page(version))
        set_page(s, &pos, reused_page(old), false);
    return lsn;
}

static struct position hint_position(uint32_t n)
{
    return (struct position){{0x80, (uint8_t)n}};
}

static void wait_for(struct store *s, uint64_t lsn)
{
    struct pollfd pf = {store_event_fd(s), POLLIN, 0};

    store_kick(s);
    while ((planted ? store_durable(s) : store_sync(s, lsn)) < lsn) {
        poll(&pf, 1, 100);
        turn(s);
    }
}

/* A group of writes, acknowledged together. */
static void write_group(struct store *s, struct rand *r, uint64_t *version)
{
    uint32_t keys[16], count = 1 + (uint32_t)rand_below(r, 16);
    uint64_t first = *version, lsn = 0;
    bool hint = rand_chance(r, 200000);
    uint32_t hinted = (uint32_t)rand_below(r, HINTS);

    for (uint32_t i = 0; i < count; i++) {
        keys[i] = (uint32_t)rand_below(r, HOT_KEYS);
        lsn = put(s, r, keys[i], first + i);
    }
    *version += count;
    if (hint) {
        struct position pos = hint_position(hinted);
        int err;

        note(HINT_ISSUED, hinted, first, 0);
        while ((err = store_hint_add(s, 1, (const uint8_t[16]){7}, &pos, first, &lsn)) ==
               -ERR_BUSY) {
            store_kick(s);
            turn(s);
        }
        ASSERT(err == 0);
    }
    while (!store_kick(s)) {
        usleep(50);
        turn(s);
    }
    for (uint32_t i = 0; i < count; i++)
        note(HANDED, keys[i], first + i, 0);
    if (durability != STORE_ALWAYS && rand_chance(r, 800000))
        return;
    wait_for(s, lsn);
    for (uint32_t i = 0; i < count; i++)
        note(ACKED, keys[i], first + i, 0);
    if (hint)
        note(HINT_ACKED, hinted, first, 0);
}

struct append_batch {
    uint32_t keys[APPEND_KEYS], count;
    uint64_t version;
    bool is_done;
};

static uint64_t appended_rows;

static void on_appended(void *arg, const struct store_appended *result)
{
    struct append_batch *b = arg;

    ASSERT(result->error == 0);
    for (uint32_t i = 0; i < b->count; i++)
        if (!result->left_out[i]) {
            note(HANDED, b->keys[i], b->version, 0);
            note(ACKED, b->keys[i], b->version, 0);
            appended_rows++;
        }
    b->is_done = true;
}

static int compare_keys(const void *a, const void *b)
{
    struct position x = key_position(*(const uint32_t *)a), y = key_position(*(const uint32_t *)b);

    return position_compare(&x, &y);
}

static void submit_batch(struct store *s, struct rand *r, uint32_t partition,
                         struct append_batch *b)
{
    static struct buf batch, scratch;
    struct row_batch_writer w;

    qsort(b->keys, b->count, sizeof *b->keys, compare_keys);
    buf_clear(&batch);
    row_batch_begin(&w, &batch);
    for (uint32_t i = 0; i < b->count; i++) {
        struct position pos = key_position(b->keys[i]);
        struct slice object = issue(r, b->keys[i], b->version, (struct dot){7, b->version});
        struct stored_value value =
            packed_plan_store(&(struct packed_history){0}, object, 0, &scratch);

        row_batch_add(&w, slice_of(pos.b, sizeof pos.b), &value);
    }
    ASSERT(row_batch_end(&w) == 0);
    ASSERT(store_append(s, partition, buf_slice(&batch), b->version % 2 * KEYS, on_appended, b) ==
           0);
}

/* The batches are older than all writes of their keys, so an append that replaces a row shows. */
static void append_under_writes(struct store *s, struct rand *r, uint32_t first, uint64_t *version)
{
    struct append_batch batches[PARTITIONS] = {{.version = *version}, {.version = *version}};
    uint64_t lsn = 0;

    for (uint32_t n = first; n < first + APPEND_KEYS; n++) {
        struct position pos = key_position(n);
        struct append_batch *b = &batches[position_partition(&pos, Q_BITS)];

        b->keys[b->count++] = n;
    }
    for (uint32_t i = 0; i < 4; i++) { /* before, before, during and after */
        for (uint32_t p = 0; i == 2 && p < PARTITIONS; p++)
            submit_batch(s, r, p, &batches[p]);
        for (uint32_t p = 0; i == 3 && p < PARTITIONS; p++)
            while (!batches[p].is_done && usleep(50) == 0)
                turn(s);
        lsn = put(s, r, first + i, *version + 1);
        wait_for(s, lsn);
        note(ACKED, first + i, *version + 1, 0);
        if (i == 0 && rand_chance(r, 500000))
            flush(s);
    }
    *version += 2;
}

static uint64_t compactions;

static void close_counting(struct store *s)
{
    struct store_stats stats;

    store_stats(s, &stats);
    compactions += stats.compaction.done;
    store_close(s);
}

static void compact_under_writes(struct store *s, struct rand *r, uint64_t *version)
{
    static unsigned requests;
    struct store_stats stats;
    const bool erases = requests++ % 2 == 0;

    (erases ? store_erase : store_compact)(s);
    for (int i = 0; store_stats(s, &stats), stats.compaction.pending > 0; i++) {
        if (i < 24 && i % 4 == 3) {
            write_group(s, r, version);
            store_flush(s, (uint32_t)rand_below(r, PARTITIONS), false);
        }
        ahead_us += i < 100 ? 100000 : 0; /* an erasure has a deadline */
        usleep(200);
        turn(s);
    }
    ASSERT(stats.compaction.failed == 0);
}

static bool has_split_leaves(struct store *s)
{
    const uint64_t *leaves;
    uint32_t bits;

    for (uint32_t p = 0; p < PARTITIONS; p++)
        if (kit_leaves(s, p, &leaves, &bits) == 0 && bits > MERKLE_LEAF_BITS_FIRST)
            return true;
    return false;
}

static void run_workload(const char *dir, struct rand *r)
{
    struct store_stats stats;
    uint64_t version = 1;
    struct store *s;

    event_count = appended_rows = 0;
    recorder_begin(dir);
    commit_rig_start(&commit, dir, 1, 96 << 10);
    s = open_store(dir, "live");
    ASSERT(s != NULL);
    opened_at = recorder_now();
    for (int step = 0; step < STEPS; step++) {
        commit_rig_crowd(&commit, step % 100 < 60);
        if (step == STEPS / 2)
            commit_rig_restart(&commit);
        if (step % (STEPS / APPENDS + 1) == 0)
            append_under_writes(
                s, r, HOT_KEYS + (uint32_t)step / (STEPS / APPENDS + 1) * APPEND_KEYS, &version);
        write_group(s, r, &version);
        if (rand_chance(r, 40000))
            flush(s);
        else if (rand_chance(r, 40000)) /* flushes that go on during the next writes */
            ahead_us += 10 * 3600000000ull;
        if (rand_chance(r, 15000))
            compact_under_writes(s, r, &version);
        if (rand_chance(r, 8000)) {
            close_counting(s);
            s = open_store(dir, "live");
            ASSERT(s != NULL);
        }
    }
    flush(s);
    store_stats(s, &stats);
    ASSERT((stats.runs > 0) == has_runs);
    ASSERT(has_split_leaves(s) && appended_rows > 0);
    close_counting(s);
    ASSERT(has_runs || commit.conf.area->syncs == 0);
    commit_rig_stop(&commit);
    recorder_end();
}

/* --- checking --- */

struct bounds {
    uint64_t acked[KEYS], handed[KEYS], issued[KEYS], hint_acked[HINTS], hint_issued[HINTS];
    uint64_t dot[PARTITIONS], vnode[PARTITIONS];
};

static void bounds_at(struct bounds *b, size_t moment)
{
    memset(b, 0, sizeof *b);
    for (size_t i = 0; i < event_count && events[i].moment <= moment; i++) {
        const struct event *e = &events[i];

        switch (e->kind) {
        case ISSUED:
            b->issued[e->key] = max_u64(b->issued[e->key], e->version);
            break;
        case HANDED:
            b->handed[e->key] = e->version;
            break;
        case ACKED:
            b->acked[e->key] = max_u64(b->acked[e->key], e->version);
            break;
        case HINT_ISSUED:
            b->hint_issued[e->key] = e->version;
            break;
        case HINT_ACKED:
            b->hint_acked[e->key] = e->version;
            break;
        case DOT:
            b->dot[e->key] = e->version;
            b->vnode[e->key] = e->vnode;
            break;
        }
    }
}

/* The version of a key: 0 if it is not there; UINT64_MAX if it cannot be read. */
static uint64_t version_of(struct store *s, uint32_t n)
{
    static struct object o;
    char text[16];
    struct slice key = key_text(n, text), bytes;
    struct position pos = position_of(key);
    struct sibling sibling;
    uint64_t version;
    int err = store_get(s, position_partition(&pos, Q_BITS), &pos, key, &bytes);

    if (err == -ERR_NOTFOUND)
        return 0;
    if (err != 0 || object_open(&o, bytes) != 0 || !object_winner(&o, 0, &sibling, NULL) ||
        sibling.value.len < 8)
        return UINT64_MAX;
    memcpy(&version, sibling.value.data, 8);
    for (size_t i = 8; i < sibling.value.len; i++)
        if (sibling.value.data[i] != value_byte(version, i))
            return UINT64_MAX;
    return version;
}

static bool has_page(struct store *s, const struct position *pos, uint64_t number)
{
    uint8_t id[PAGE_KEY_ID];
    struct slice expected = make_page(number, id), page;

    return store_page_get(s, position_partition(pos, Q_BITS), pos, id, &page) == 0 &&
           slice_equal(page, expected);
}

/* The cut may have interrupted one write, and so have left the pages of two versions. */
static bool check_pages(struct store *s, uint32_t n, uint64_t version)
{
    uint8_t cursor[PAGE_KEY] = {0}, keys[8][PAGE_KEY];
    char text[16];
    struct position pos = position_of(key_text(n, text));
    uint32_t count, pages = 0;
    int rc = 0;

    if (version != 0 &&
        !(has_page(s, &pos, own_page(version)) && has_page(s, &pos, reused_page(version)))) {
        fprintf(stderr, "  key %u: version %" PRIu64 " lacks a page\n", n, version);
        return false;
    }
    memcpy(cursor, pos.b, POSITION_BYTES);
    while (rc == 0 && memcmp(cursor, pos.b, POSITION_BYTES) == 0) {
        rc = store_page_scan(s, position_partition(&pos, Q_BITS), cursor, 8, keys, &count, cursor);
        for (uint32_t i = 0; i < count; i++)
            pages += memcmp(keys[i], pos.b, POSITION_BYTES) == 0;
    }
    if (rc >= 0 && pages <= 4)
        return true;
    fprintf(stderr, "  key %u: a scan finds %u pages, and returns %d\n", n, pages, rc);
    return false;
}

static uint64_t hint_times[HINTS];

static void see_hint(void *arg, const struct position *pos, uint64_t time_ms)
{
    (void)arg;
    if (pos->b[1] < HINTS)
        hint_times[pos->b[1]] = time_ms;
}

static bool check_contents(struct store *s, const struct bounds *b)
{
    struct position cursor = {{0}};
    bool good = true;

    for (uint32_t n = 0; n < KEYS; n++) {
        uint64_t version = version_of(s, n);

        if (has_pages && n < PAGED_KEYS)
            good &= check_pages(s, n, version);
        if (version < b->acked[n] || version > b->issued[n]) {
            fprintf(stderr,
                    "  key %u: version %" PRIu64 ", acknowledged %" PRIu64 ", issued %" PRIu64 "\n",
                    n, version, b->acked[n], b->issued[n]);
            good = false;
        }
    }
    memset(hint_times, 0, sizeof hint_times);
    while (store_hint_scan(s, 1, (const uint8_t[16]){7}, &cursor, 5, see_hint, NULL) == 0)
        continue;
    for (uint32_t n = 0; n < HINTS; n++)
        if (hint_times[n] < b->hint_acked[n] || hint_times[n] > b->hint_issued[n]) {
            fprintf(stderr, "  hint %u: %" PRIu64 "\n", n, hint_times[n]);
            good = false;
        }
    return good;
}

struct sums {
    uint64_t leaves[1 << 12];
    uint32_t bits;
    bool good;
};

static void add_leaf(void *arg, const struct position *pos, struct slice bytes)
{
    static struct object o;
    struct sums *sums = arg;

    sums->good &= object_open(&o, bytes) == 0;
    sums->leaves[merkle_leaf_index(pos, Q_BITS, sums->bits)] +=
        merkle_leaf_mix(pos, object_digest(&o));
}

static bool check_leaves(struct store *s)
{
    for (uint32_t p = 0; p < PARTITIONS; p++) {
        static struct sums sums;
        struct position cursor = {{0}};
        const uint64_t *leaves;

        memset(&sums, 0, sizeof sums);
        sums.good = true;
        if (kit_leaves(s, p, &leaves, &sums.bits) != 0)
            return false;
        while (store_scan(s, p, &cursor, 20, add_leaf, &sums) == 0)
            continue;
        if (!sums.good || memcmp(leaves, sums.leaves, sizeof *leaves << sums.bits) != 0) {
            fprintf(stderr, "  vnode %u: leaves do not agree with data\n", p);
            return false;
        }
    }
    return true;
}

static bool check_dots(struct store *s, const struct bounds *b)
{
    for (uint32_t p = 0; p < PARTITIONS; p++) {
        struct dot dot;

        while (store_next_dot(s, p, &dot) == -ERR_BUSY)
            turn(s);
        if (b->vnode[p] == dot.vnode && dot.n <= b->dot[p]) {
            fprintf(stderr, "  vnode %u: dot %" PRIu64 " again\n", p, dot.n);
            return false;
        }
    }
    return true;
}

/* A vnode that kept its id may have lost nothing that it had handed to the kernel: others may know it. */
static bool check_ids(struct store *s, const struct bounds *b)
{
    struct store_stats stats;
    bool good = true;

    if (data_loss_has_notice(s->data_dir)) {
        fputs("  a power cut counts as a missing file\n", stderr);
        good = false;
    }
    store_stats(s, &stats);
    if (stats.corrupt_records + stats.quarantined_vnodes != 0 ||
        (stats.new_vnode_ids != 0 && stats.new_vnode_ids < PARTITIONS)) {
        fprintf(stderr, "  new ids %" PRIu64 ", damaged %" PRIu64 ", quarantined %" PRIu64 "\n",
                stats.new_vnode_ids, stats.corrupt_records, stats.quarantined_vnodes);
        good = false;
    }
    for (uint32_t n = 0; n < KEYS; n++) {
        char text[16];
        struct position pos = position_of(key_text(n, text));
        uint32_t p = position_partition(&pos, Q_BITS);

        if (b->vnode[p] == store_vnode_id(s, p) && version_of(s, n) < b->handed[n]) {
            fprintf(stderr, "  vnode %u: forgot key %u and kept its id\n", p, n);
            good = false;
        }
    }
    return good;
}

static uint64_t states_renewed;

static bool check_state(const char *dir, const char *boot, size_t moment)
{
    static struct bounds b;
    struct store_stats stats;
    uint64_t id[PARTITIONS];
    struct store *s = open_store(dir, boot);
    bool good;

    if (s == NULL)
        return false;
    commit_rig_clean_up(dir);
    bounds_at(&b, moment);
    store_stats(s, &stats);
    states_renewed += stats.new_vnode_ids > 0;
    good = moment < opened_at || check_ids(s, &b);
    good &= check_contents(s, &b);
    flush(s);
    good &= check_contents(s, &b) && check_leaves(s) && check_dots(s, &b);
    for (uint32_t p = 0; p < PARTITIONS; p++)
        id[p] = store_vnode_id(s, p);
    store_close(s);
    s = open_store(dir, "after"); /* after an orderly end: nothing is lost */
    if (s == NULL)
        return false;
    for (uint32_t p = 0; p < PARTITIONS; p++)
        good &= store_vnode_id(s, p) == id[p];
    store_close(s);
    return good;
}

/* --- states --- */

static uint64_t failures;
static bool keep;

static void fail(const char *dir, uint64_t seed, size_t moment, const char *what)
{
    failures++;
    fprintf(stderr, "FAILED %s: --seed %" PRIu64 " moment %zu%s%s\n", what, seed, moment,
            keep ? ", kept in " : "", keep ? dir : "");
}

/* A moment with an event near it is more interesting than one among writes of zeros. */
static size_t choose_moment(size_t total, struct rand *r)
{
    size_t near = (size_t)rand_below(r, total + 1);

    if (rand_chance(r, 200000)) {
        size_t moment = recorder_next_rename(near, "/" FILE_COPY_FOLDER "/") + rand_below(r, 12);

        if (moment - 6 < total)
            return moment - 6;
    }
    if (rand_chance(r, 500000)) {
        size_t moment = events[rand_below(r, event_count)].moment + rand_below(r, 12);

        near = moment < total ? moment : total;
    }
    return near;
}

/* Some states of one workload; how many were made. */
static uint64_t run(const char *base, uint64_t seed, uint64_t states)
{
    char live[FILE_PATH], made[FILE_PATH], again[FILE_PATH];
    struct rand r;
    uint64_t done = 0;

    rand_seed(&r, seed);
    durability = (enum store_durability)(seed % 3);
    has_runs = seed % 4 != 0;
    converts_slowly = seed % 2 != 0;
    has_pages = has_runs && seed % 4 != 3;
    file_path(live, "%s/live", base);
    file_path(made, "%s/made", base);
    file_path(again, "%s/again", base);
    ASSERT(file_make_dir(live) == 0);
    run_workload(live, &r);
    recorder_remove(live);
    size_t total = recorder_now();
    while (done < states) {
        size_t moment = choose_moment(total, &r);

        recorder_make(made, moment, &r);
        if (!check_state(made, "cut", moment))
            fail(made, seed, moment, "a power cut");
        done++;
        if (failures > 0 && keep)
            break;
        recorder_remove(made);
    }
    /* Second cuts replace the notes, so they come last, each on a fresh first cut. */
    size_t moment = choose_moment(total, &r);
    recorder_make(made, moment, &r);
    recorder_begin(made);
    size_t begin = recorder_now();
    bool good = check_state(made, "cut", moment);
    recorder_end();
    total = recorder_now();
    for (int i = 0; i < 25 && good && done < states + 25; i++, done++) {
        recorder_make(again, begin + (size_t)rand_below(&r, total - begin + 1), &r);
        if (!check_state(again, "again", moment))
            fail(again, seed, moment, "a power cut while recovering from one");
        recorder_remove(again);
    }
    if (!keep || failures == 0)
        recorder_remove(made);
    return done;
}

int main(int argc, char **argv)
{
    const char *tmp = getenv("TMPDIR");
    uint64_t states = 2000, seed = 1, done = 0, begin = clock_mono_us();
    char base[FILE_PATH];

    for (int i = 1; i < argc; i++) {
        if (strcmp(argv[i], "--keep") == 0) {
            keep = true;
        } else if (strcmp(argv[i], "--planted") == 0) {
            planted = true;
        } else if (strcmp(argv[i], "--planted-ids") == 0) {
            planted_ids = true;
        } else if (i + 1 < argc && strcmp(argv[i], "--states") == 0) {
            states = strtoull(argv[++i], NULL, 10);
        } else if (i + 1 < argc && strcmp(argv[i], "--seed") == 0) {
            seed = strtoull(argv[++i], NULL, 10);
        } else {
            fprintf(stderr,
                    "usage: crash [--states N] [--seed S] [--keep] [--planted | --planted-ids]\n");
            return 2;
        }
    }
    log_setup("crash", keep ? LOG_INFO : (enum log_level)(LOG_ERROR - 1));
    /* Syncs are simulated, so memory is as good a place as a disk. */
    if (tmp == NULL)
        tmp = access("/dev/shm", W_OK) == 0 ? "/dev/shm" : "/tmp";
    file_path(base, "%s/crash-XXXXXX", tmp);
    if (mkdtemp(base) == NULL) {
        perror(base);
        return 1;
    }
    for (; done < states && failures < 10; seed++)
        done += run(base, seed, states - done < STATES_OF_A_RUN ? states - done : STATES_OF_A_RUN);
    if (!keep || failures == 0)
        recorder_remove(base);
    printf("%" PRIu64 " crash states, %" PRIu64 " failed, new vnode ids in %" PRIu64 ", %" PRIu64
           " compactions, %.1f s\n",
           done, failures, states_renewed, compactions, (double)(clock_mono_us() - begin) / 1e6);
    return planted || planted_ids ? failures == 0 : failures > 0;
}

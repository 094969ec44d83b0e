/* Random histories of the change stream on a real replica. A leader in memory runs the real commands and trims, and logs some batches
 * in fragments. The replica makes and restores stubs beside readers, flushes, restarts and snapshots. After each batch it must have
 * exactly the leader's segments.
 *
 * SEED chooses the first history, and ROUNDS their number. */
#include "base/clock.h"
#include "core/linearizable/data/data_change.h"
#include "tests/crash/stream_rig.h"
#include "tests/unit/kit/data_kit.h"
#include "tests/unit/store/store_group_fixture.h"

#include <sys/statvfs.h>

constexpr uint64_t DISK_BYTES = UINT64_C(16) << 30;
constexpr unsigned BATCHES = 400;

static struct rand dice;
static struct database db;
static struct data_leader leader;
static struct data_settings settings;
static struct buf changes, batch;
static struct resp_out reply;
static struct rig *replica, *spare;
static struct {
    uint64_t stubs_read, stubs_read_between_fragments, restarts, snapshots;
} seen;

int statvfs(const char *, struct statvfs *out)
{
    *out = (struct statvfs){.f_frsize = 1, .f_blocks = DISK_BYTES, .f_bavail = DISK_BYTES};
    return 0;
}

static uint64_t below(uint64_t bound)
{
    return rand_below(&dice, bound);
}

static struct disk_replica *disk_of(const struct rig *r)
{
    return r->context;
}

/* The leader. */

static void end_transaction(void)
{
    assert_int_equal(database_end(&db), 0);
    assert_int_equal(buf_append(&batch, buf_head(&db.effects), buf_len(&db.effects)), 0);
}

static void set_string(void)
{
    uint8_t bytes[STREAM_STRING];
    char key[16];
    const struct slice argv[] = {slice_str("set"),
                                 slice_of(key, (size_t)sprintf(key, "k%u", (unsigned)below(50))),
                                 stream_string(rand_next(&dice), bytes)};

    resp_clear(&reply);
    data_execute(database_begin(&db), data_command_lookup(3, argv), 3, argv, &reply);
    end_transaction();
}

static void trim(void)
{
    data_change_trim(database_begin(&db), 1 + (uint32_t)below(LIMIT_DATA_STEP));
    end_transaction();
}

static int put_and_log(void *context, struct slice key, struct slice value)
{
    assert_int_equal(
        data_effects_append(&batch, &(struct data_effect){DATA_EFFECT_PUT, {key, value}}), 0);
    return memory_put(context, key, value);
}

static void store_changes(bool is_fragmented)
{
    const struct data_keyspace rows = {.context = &db.leader, .put = put_and_log};
    const struct slice segment = buf_slice(&changes);

    if (is_fragmented) {
        assert_int_equal(data_change_store(&rows, segment, &(size_t){}, SIZE_MAX), 0);
    } else {
        assert_int_equal(data_change_store_whole(&rows, segment), 0);
        assert_int_equal(data_change_share(segment, &batch, 0), 0);
    }
    buf_clear(&changes);
}

/* The leader's rows of the change stream have the indexes from the result up to *end. */
static size_t leader_segments(size_t *end)
{
    bool exact;

    *end = memory_find(&db.leader, slice_of(&(uint8_t){DATA_SPACE_CHANGES + 1}, 1), &exact);
    return memory_find(&db.leader, slice_of(&(uint8_t){DATA_SPACE_CHANGES}, 1), &exact);
}

/* The replica. */

static void read_segment(const struct data_row *expected)
{
    struct data_stub stub;
    struct data_row row;
    struct slice value;
    int err = rig_seek(replica, expected->key, &row);

    if (err != 0 || !slice_equal(row.key, expected->key)) {
        assert_true(disk_of(replica)->between_fragments); /* a later fragment puts it */
        return;
    }
    if (data_change_decode_stub(row, &stub)) {
        seen.stubs_read++;
        seen.stubs_read_between_fragments += disk_of(replica)->between_fragments;
    }
    while ((err = replica->disk->get(replica->context, expected->key, &value)) == -ERR_COLD)
        rig_wait(replica);
    assert_int_equal(err, 0);
    assert_true(slice_equal(value, expected->value));
}

static void compare_segments(void)
{
    struct data_stub stub;
    struct data_row row;
    size_t end, at = leader_segments(&end);
    uint64_t bytes = 0;
    int err = rig_seek(replica, slice_of(&(uint8_t){DATA_SPACE_CHANGES}, 1), &row);

    for (; err == 0 && row.key.data[0] == DATA_SPACE_CHANGES; err = rig_next(replica, &row), at++) {
        if (at == end || !slice_equal(row.key, db.leader.rows[at].key))
            fail_msg("the replica has the segment of revision %llu, and the leader does not",
                     (unsigned long long)load_be64(row.key.data + 1));
        bytes += data_change_decode_stub(row, &stub) ? stub.len : row.value.len;
    }
    assert_true(err == 0 || err == -ERR_NOTFOUND);
    assert_int_equal(at, end);
    assert_int_equal(bytes, db.txn.state.changes_bytes);
}

/* What may happen between any two entries. The replica's timers are moved, so that no history depends on the clock. */
static void disturb(void)
{
    struct disk_replica *r = disk_of(replica);
    size_t end, first = leader_segments(&end);
    uint64_t choice = below(r->between_fragments ? 12 : 100);

    r->stubbed_us = choice == 0 ? 0 : clock_mono_us() + UINT64_C(3600000000);
    if (choice == 1 && first < end)
        read_segment(&db.leader.rows[first + below(end - first)]);
    else if (choice == 2)
        r->flush_wanted = r->unflushed_bytes > 0;
    else if (choice > 90)
        r->plain_until_us = 0;
    if (choice <= 2 || below(2) == 0)
        disk_replica_advance(r);
    rig_turn(replica);
}

static void commit_entry(enum group_fragment fragment, struct slice effects)
{
    if (fragment != GROUP_FRAGMENT_NONE)
        assert_int_equal(buf_append(&replica->effects, &(uint8_t){fragment}, 1), 0);
    assert_int_equal(buf_append(&replica->effects, effects.data, effects.len), 0);
    bulk_commit(replica);
    replica->history->terms[replica->image.last] = replica->image.terms[replica->image.last];
    disturb();
}

/* A fragment may end after any effect. */
static void commit_fragments(struct slice rest)
{
    enum group_fragment fragment = GROUP_FRAGMENT_FIRST;
    struct data_effect effect;
    struct slice start = rest;

    while (data_effects_next(&rest, &effect) == 0 && rest.len > 0) {
        if (fragment != GROUP_FRAGMENT_FIRST && below(4) != 0)
            continue;
        commit_entry(fragment, slice_of(start.data, start.len - rest.len));
        fragment = GROUP_FRAGMENT_MIDDLE;
        start = rest;
    }
    commit_entry(GROUP_FRAGMENT_LAST, start);
}

static void commit_batch(void)
{
    bool is_fragmented = below(8) == 0;

    if (below(is_fragmented ? 1 : 6) == 0)
        trim();
    for (uint64_t count = 1 + below(is_fragmented ? 8 : 2); count > 0; count--)
        set_string();
    store_changes(is_fragmented);
    if (is_fragmented)
        commit_fragments(buf_slice(&batch));
    else
        commit_entry(GROUP_FRAGMENT_NONE, buf_slice(&batch));
    buf_clear(&batch);
    compare_segments();
}

static void restart(void)
{
    for (reopen(replica); replica->applied < replica->image.last;) {
        const uint64_t last = replica->image.last;

        replica->image.last = replica->applied + 1;
        bulk_catch_up(replica);
        replica->image.last = last;
        disk_of(replica)->stubbed_us = below(8) == 0 ? 0 : clock_mono_us();
        disk_replica_advance(disk_of(replica));
    }
    seen.restarts++;
}

/* The receiver goes on in place of the sender. */
static void hand_over(void)
{
    struct rig *from = replica, *to = spare;
    struct raft_point start;
    bool resumed = rig_open_snapshot(from, to, &start);

    for (uint64_t piece = 0; !rig_send_piece(from, to, piece, start, resumed);)
        piece++;
    from->disk->log.snapshot_close(from->context, &rig_receiver);
    to->image.vote.era = from->image.vote.era;
    to->image.vote.term = from->image.vote.term;
    to->disk->log.save_vote(to->context, &to->image.vote);
    const struct raft_base base = rig_base(start);

    to->disk->log.install(to->context, &base, from->applied, false);
    to->receiving = false;
    to->applied = to->image.base = to->image.last = start.index;
    replica = to;
    spare = from;
    seen.snapshots++;
}

static void run_history(struct fixture *f, uint64_t seed)
{
    size_t end;

    rand_seed(&dice, seed);
    database_init(&db, 1000);
    leader = (struct data_leader){.clock = 1, .changes = &changes};
    settings = DATA_SETTINGS_DEFAULT;
    settings.change_retention = (10 + below(100)) * STREAM_STRING;
    db.leader.keyspace.leader = &leader;
    db.leader.keyspace.settings = &settings;
    replica = &f->a;
    spare = &f->b;
    replica->conf.keep_log_bytes = spare->conf.keep_log_bytes = 4 << 20;
    start(replica);
    assert_int_equal(rig_open_as(spare, RIG_FOUNDING, true), 0);
    for (unsigned i = 0; i < BATCHES; i++) {
        commit_batch();
        uint64_t choice = below(150);

        if (choice == 0)
            restart();
        else if (choice == 1)
            hand_over();
    }
    compare_segments();
    assert_true(db.txn.state.changes_floor > 0);
    for (size_t at = leader_segments(&end); at < end; at++)
        read_segment(&db.leader.rows[at]);
    assert_false(replica->news.damaged || replica->news.failed);
    database_free(&db);
}

static uint64_t number_from(const char *variable, uint64_t otherwise)
{
    const char *text = getenv(variable);

    return text != nullptr ? strtoull(text, nullptr, 10) : otherwise;
}

static void a_replica_has_exactly_the_segments_of_its_leader(void **)
{
    const uint64_t first = number_from("SEED", 1), rounds = number_from("ROUNDS", 20);

    resp_init(&reply);
    for (uint64_t seed = first; seed < first + rounds; seed++) {
        void *fixture;

        print_message("SEED=%llu\n", (unsigned long long)seed);
        assert_int_equal(seed % 2 == 0 ? set_up(&fixture) : set_up_with_runs(&fixture), 0);
        struct fixture *f = fixture;

        run_history(f, seed);
        f->a.had_runs = seed % 2 != 0; /* a short history may end before the conversion */
        assert_int_equal(tear_down(&fixture), 0);
    }
    resp_free(&reply);
    buf_free(&changes);
    buf_free(&batch);
    assert_true(rounds < 20 || (seen.stubs_read_between_fragments > 0 && seen.stubs_read > 100 &&
                                seen.restarts > 0 && seen.snapshots > 0));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_replica_has_exactly_the_segments_of_its_leader),
    };

    return cmocka_run_group_tests(tests, nullptr, nullptr);
}

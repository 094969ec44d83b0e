/* A replica whose rows are in sorted runs: the conversion, compaction, offline reads and full disks. */
#include "tests/unit/store/store_group_fixture.h"

#include "core/linearizable/data/data_row.h"
#include "store/lmdb/residency.h"
#include "store/offline/offline_replica.h"

#include <signal.h>
#include <sys/resource.h>
#include <sys/statvfs.h>

enum { DISK_BYTES = 1 << 30, NEARLY_FULL = 60 << 20, ROWS = 24000, VALUE = 300, PARTS = 8 };

static _Atomic uint64_t free_bytes = DISK_BYTES; /* what the file system reports */

int statvfs(const char *path, struct statvfs *out)
{
    (void)path;
    *out = (struct statvfs){.f_frsize = 1, .f_blocks = DISK_BYTES, .f_bavail = free_bytes};
    return 0;
}

static void limit_files(rlim_t bytes)
{
    signal(SIGXFSZ, SIG_IGN);
    assert_int_equal(setrlimit(RLIMIT_FSIZE, &(struct rlimit){bytes, RLIM_INFINITY}), 0);
}

static void compact(struct rig *r, bool under_writes)
{
    uint64_t before = stats_of(r).compaction.done;

    group_store_set_compaction(
        r->store, &(struct compaction_conf){.min_free_bytes = 4096, .step_bytes = 32 << 10});
    group_store_compact(r->store);
    rig_rows(r)->compaction.forced = true;
    while (stats_of(r).compaction.pending > 0)
        if (under_writes)
            write_slowly(r, 5);
        else
            rig_wait(r);
    assert_int_equal(stats_of(r).compaction.done, before + 1);
}

/* It closes the replica. */
static void check_offline(struct rig *r)
{
    uint64_t rows[RIG_KEYS] = {0};
    struct offline_replica *replica;
    char key[RIG_KEY_BYTES];
    struct data_row row;

    rig_close(r);
    rig_model(r->history, rows, 0, r->applied);
    assert_int_equal(offline_replica_open(r->conf.data_dir, group_id(RIG_GROUP), &replica), 0);
    const struct data_keyspace keyspace = offline_replica_keyspace(replica);
    int rc = keyspace.seek(replica, rig_key(0, key), &row);

    for (uint32_t k = 0; k < RIG_KEYS; k++) {
        if (rows[k] == 0)
            continue;
        assert_true(rc == 0 && rig_content(row.value) == rows[k]);
        rc = keyspace.next(replica, &row);
    }
    assert_int_equal(rc, -ERR_NOTFOUND);
    offline_replica_close(replica);
}

static void a_btree_converts_in_steps(void **state)
{
    struct fixture *f = *state;
    struct rig *a = &f->a;
    int halfway = 0;

    a->conf.memory_bytes = 128 << 10;
    start(a);
    start(&f->b);
    a->store->conf.btree_bytes = UINT64_MAX;
    rig_write(a, 400);
    rig_flush(a);
    reopen_unchanged(a);
    assert_int_equal(rig_layout(a), RIG_BTREE);
    while (rig_layout(a) != RIG_RUNS) {
        write_slowly(a, 1);
        write_slowly(a, 1);
        rig_flush(a);
        halfway += rig_layout(a) == RIG_CONVERTING;
        rig_snapshot(a, &f->b, 0);
        compact(a, false);
        check_offline(a);
        rig_open(a);
        rig_catch_up(a);
    }
    assert_true(halfway > 0);
}

static void the_conversion_may_begin_during_a_compaction(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;

    start(a);
    a->store->conf.btree_bytes = UINT64_MAX;
    rig_write(a, 400);
    rig_flush(a);
    a->store->conf.btree_bytes = a->conf.btree_bytes;
    for (int i = 0; i < 3; i++) {
        compact(a, true);
        rig_check_rows(a, a->applied);
    }
    check_offline(a);
}

/* Full disks. Row number k belongs to part k % PARTS, so each part is spread over all ranges. */

static void write_parts(struct rig *r, uint32_t parts, bool put)
{
    static const uint8_t bytes[VALUE];
    char key[RIG_KEY_BYTES];

    for (uint32_t k = 0; k < ROWS; k++) {
        rig_key(k, key);
        if (k % PARTS < parts)
            add_effect(r, key, put ? &(struct slice){bytes, sizeof bytes} : NULL);
        if (k % 1000 == 999)
            commit_effects(r);
    }
}

/* Clients go on reading, which keeps LMDB from reusing the pages of that snapshot. */
static void read_a_row(struct rig *r)
{
    struct slice value;

    assert_int_equal(r->disk->get(r->context, slice_str("\x01none"), &value), -ERR_NOTFOUND);
    if (rig_rows(r)->retry_us != 0) { /* spares the test the pause before a retry */
        rig_rows(r)->retry_us = 0;
        disk_replica_wake(r->context);
    }
}

static uint64_t used_bytes(const struct rig *r)
{
    return rig_rows(r)->file_bytes - rig_rows(r)->reusable_bytes;
}

static void start_compact_file(struct rig *r)
{
    free_bytes = DISK_BYTES;
    limit_files(RLIM_INFINITY);
    r->conf.memory_bytes = 8 << 20;
    start(r);
    write_parts(r, PARTS, true);
    rig_flush(r);
    compact(r, false);
    assert_int_equal(rig_layout(r), RIG_RUNS);
}

static void fill_disk(struct rig *r, uint64_t room)
{
    free_bytes = NEARLY_FULL;
    reopen(r);
    limit_files(rig_rows(r)->file_bytes + room);
    r->turned = read_a_row;
    rig_turn(r);
}

static void await_flush(struct rig *r)
{
    const struct disk_rows *rows = rig_rows(r);

    rig_turn(r);
    for (int turns = 0; rows->job.busy || rows->flushed.applied.point.index < r->applied; turns++) {
        assert_in_range(turns, 0, 1000);
        rig_wait(r);
    }
}

/* Three quarters of the deleted parts' pages must become free. */
static void await_space(struct rig *r, uint64_t before, uint32_t parts)
{
    char key[RIG_KEY_BYTES];
    struct slice value;

    await_flush(r);
    assert_in_range(used_bytes(r), 0, before - before * parts / PARTS * 3 / 4);
    for (uint32_t k = 0; k < ROWS; k++)
        assert_int_equal(r->disk->get(r->context, rig_key(k, key), &value),
                         k % PARTS < parts ? -ERR_NOTFOUND : 0);
}

static void delete_on_full_disk(struct rig *r, uint32_t parts, uint64_t room)
{
    start_compact_file(r);
    uint64_t before = used_bytes(r);

    fill_disk(r, room);
    write_parts(r, parts, false);
    await_space(r, before, parts);
}

static void deleting_all_rows_needs_hardly_any_room(void **state)
{
    delete_on_full_disk(&((struct fixture *)*state)->a, PARTS, 128 << 10);
}

static void deleting_some_rows_needs_room_for_one_range(void **state)
{
    delete_on_full_disk(&((struct fixture *)*state)->a, PARTS / 4, 600 << 10);
}

/* A merge that fails takes all the room. The tombstones need it back. */
static void deletes_are_flushed_without_room_for_any_merge(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;

    start_compact_file(a);
    uint64_t before = used_bytes(a);

    a->conf.memory_bytes = 1 << 20;
    fill_disk(a, 256 << 10);
    write_parts(a, 1, false);
    await_flush(a);
    write_parts(a, PARTS - 1, false);
    await_space(a, before, PARTS - 1);
}

static void rows_that_were_deleted_earlier_free_their_pages_when_the_disk_fills(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;

    start_compact_file(a);
    uint64_t before = used_bytes(a);

    write_parts(a, 1, false);
    rig_flush(a);
    assert_true(used_bytes(a) > before - before / PARTS / 2);
    fill_disk(a, 1 << 20);
    await_space(a, before, 1);
}

/* In the strict mode, a read that reaches the file aborts. */
static void expect_state_row(struct rig *r, const struct slice *expected)
{
    struct slice value;

    residency_thread.strict = true;
    int err = r->disk->get(r->context, slice_str("\x01"), &value);

    residency_thread.strict = false;
    assert_int_equal(err, expected != NULL ? 0 : -ERR_NOTFOUND);
    assert_true(expected == NULL || slice_equal(value, *expected));
}

static void the_state_row_stays_in_memory_after_a_flush_and_a_restart(void **state)
{
    const struct slice first = slice_str("first"), second = slice_str("second");
    const struct slice *const values[] = {&first, &second, NULL};
    struct rig *a = &((struct fixture *)*state)->a;

    start(a);
    rig_write(a, 400);
    rig_flush(a);
    for (size_t i = 0; i < sizeof values / sizeof(struct slice *); i++) {
        add_effect(a, "\x01", values[i]);
        commit_effects(a);
        rig_flush(a);
        expect_state_row(a, values[i]);
        reopen(a);
        expect_state_row(a, values[i]);
    }
}

static void write_table(struct rig *r, enum data_table table, bool put)
{
    static const uint8_t bytes[VALUE];
    struct data_row_key key;

    for (uint32_t k = 0; k < ROWS / 8; k++) {
        data_row_table(&key, 0, table);
        assert_int_equal(data_effects_add(&r->effects, put ? DATA_EFFECT_PUT : DATA_EFFECT_DELETE,
                                          data_row_add_number(&key, k, 8),
                                          &(struct slice){bytes, sizeof bytes}, put,
                                          &(struct data_effect){0}),
                         0);
    }
    commit_effects(r);
}

static void set_epoch(struct rig *r, uint64_t epoch)
{
    uint8_t bytes[DATA_STATE_MAX];
    size_t len = data_row_encode_state(&(struct data_state){.revision = 1, .epoch = epoch}, bytes);

    add_effect(r, "\x01", &(struct slice){bytes, len});
    commit_effects(r);
}

/* The replica is never idle, and its tables are far from full. */
static void expect_early_flush(struct rig *r, uint64_t epoch)
{
    uint64_t index = r->applied;

    ((struct disk_replica *)r->context)->first_applied_us -= 2000000;
    set_epoch(r, epoch);
    assert_true(rig_rows(r)->flushing || rig_rows(r)->flushed.applied.point.index >= index);
    rig_flush(r);
}

static void deleted_collections_and_old_epochs_free_their_pages_within_seconds(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;

    free_bytes = DISK_BYTES;
    limit_files(RLIM_INFINITY);
    a->conf.memory_bytes = 64 << 20;
    start(a);
    set_epoch(a, 0);
    write_table(a, DATA_TABLE_HEAD, true);
    write_table(a, DATA_TABLE_ELEMENT, true);
    rig_flush(a);
    uint64_t before = used_bytes(a);

    write_table(a, DATA_TABLE_ELEMENT, false);
    expect_early_flush(a, 0);
    write_table(a, DATA_TABLE_HEAD, false);
    assert_false(disk_rows_deletes_garbage(rig_rows(a)));
    expect_early_flush(a, 1);
    assert_in_range(used_bytes(a), 0, before / 2);
}

/* Snapshots in row batches. */

enum { DOCUMENTS = 3000, DOCUMENT_BYTES = 3000 };

/* A quarter of it is random. */
static struct slice document(uint32_t number, char key[RIG_KEY_BYTES])
{
    static uint8_t bytes[DOCUMENT_BYTES];

    snprintf(key, RIG_KEY_BYTES, "%cdoc%05u", DATA_SPACE_EPOCH, number);
    for (uint64_t at = 0; at + 8 <= sizeof bytes / 4; at += 8)
        store_le64(bytes + at, hash64_seed(&at, sizeof at, number));
    return slice_of(bytes, sizeof bytes);
}

/* The key of a pinned row. */
static const char state_key[] = {DATA_SPACE_STATE, 0};

static void start_with_documents(struct fixture *f)
{
    char key[RIG_KEY_BYTES];

    free_bytes = DISK_BYTES;
    limit_files(RLIM_INFINITY);
    f->a.conf.memory_bytes = f->b.conf.memory_bytes = 64 << 20;
    start(&f->a);
    add_effect(&f->a, state_key, &(struct slice){(const uint8_t *)"state", 5});
    for (uint32_t i = 0; i < DOCUMENTS; i++) {
        const struct slice value = document(i, key);

        add_effect(&f->a, key, &value);
    }
    commit_effects(&f->a);
    assert_int_equal(rig_open_as(&f->b, RIG_FOUNDING, true), 0);
}

/* `before_piece` may be NULL. Returns the number of pieces. */
static uint64_t copy_documents(struct fixture *f, void (*before_piece)(struct fixture *, uint64_t))
{
    struct raft_point point;
    struct slice value;
    char key[RIG_KEY_BYTES];
    uint64_t pieces = 0;

    assert_false(rig_open_snapshot(&f->a, &f->b, &point));
    do
        if (before_piece != NULL)
            before_piece(f, pieces);
    while (!rig_send_piece(&f->a, &f->b, pieces++, point, false));
    const struct raft_base base = rig_base(point);

    f->b.disk->log.install(f->b.context, &base, point.index, false);
    assert_int_equal(f->b.disk->get(f->b.context, slice_str(state_key), &value), 0);
    assert_true(slice_equal(value, slice_str("state")));
    for (uint32_t i = 0; i < DOCUMENTS; i++) {
        const struct slice expected = document(i, key);

        assert_int_equal(f->b.disk->get(f->b.context, slice_str(key), &value), 0);
        assert_true(slice_equal(value, expected));
    }
    assert_int_equal(disk_rows_memory(rig_rows(&f->b)), 0);
    return pieces;
}

static void a_snapshot_stays_compressed_and_passes_no_memory_table(void **state)
{
    struct fixture *f = *state;

    start_with_documents(f);
    assert_in_range(copy_documents(f, NULL), 2, 6);
    assert_int_equal(stats_of(&f->b).flushed_rows, 0);
    assert_true(rig_rows(&f->b)->runs.saved_bytes > DOCUMENTS * DOCUMENT_BYTES / 2);
    assert_true(f->a.news.snapshot_bytes < DOCUMENTS * DOCUMENT_BYTES / 2);
}

static void a_receiver_without_compression_expands_the_batches(void **state)
{
    struct fixture *f = *state;

    f->b.conf.no_compression = true;
    start_with_documents(f);
    copy_documents(f, NULL);
    assert_int_equal(rig_rows(&f->b)->runs.saved_bytes, 0);
}

static void change_protocol(struct fixture *f, uint64_t piece)
{
    group_store_set_protocol(f->a.store, piece % 4 < 2 ? PROTOCOL_OLDEST : PROTOCOL_NEWEST);
}

static void effects_and_batches_may_alternate(void **state)
{
    struct fixture *f = *state;

    f->b.conf.btree_bytes = 64 << 20;
    start_with_documents(f);
    copy_documents(f, change_protocol);
    assert_in_range(stats_of(&f->b).flushed_rows, 1, DOCUMENTS - 1);
}

static uint64_t full_turns;

static void free_the_disk_later(struct rig *r)
{
    struct disk_rows *rows = ((struct disk_replica *)r->context)->stage.rows;

    if (rows == NULL || rows->error != -ERR_DISKFULL || rows->retry_us == 0)
        return;
    assert_false(r->news.failed);
    if (++full_turns == 4)
        limit_files(RLIM_INFINITY);
    rows->retry_us = 0;
    disk_replica_wake(r->context);
}

static void fill_the_receiver(struct fixture *f, uint64_t piece)
{
    if (piece == 1)
        limit_files(1 << 20);
    f->b.turned = free_the_disk_later;
}

static void a_full_disk_pauses_a_snapshot(void **state)
{
    start_with_documents(*state);
    copy_documents(*state, fill_the_receiver);
    assert_true(full_turns >= 4);
}

static void stage_a_forged_batch(struct fixture *f, uint64_t piece)
{
    struct buf forged = {0};
    struct slice data;

    while (f->a.disk->log.snapshot_read(f->a.context, &rig_receiver, piece, &data,
                                        &(bool){false}) != 0)
        rig_wait(&f->a);
    assert_int_equal(buf_append(&forged, data.data, data.len), 0);
    buf_head(&forged)[data.len / 2] ^= 1;
    store_le64(buf_head(&forged), hash64_seed(buf_head(&forged) + 8, data.len - 8, piece));
    assert_int_equal(f->b.disk->log.snapshot_stage(f->b.context, piece, buf_slice(&forged), false,
                                                   slice_of(NULL, 0)),
                     -ERR_FORMAT);
    buf_free(&forged);
}

static void a_damaged_batch_in_a_sound_piece_is_refused(void **state)
{
    start_with_documents(*state);
    copy_documents(*state, stage_a_forged_batch);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST_WITH_RUNS(a_btree_converts_in_steps),
        TEST_WITH_RUNS(the_state_row_stays_in_memory_after_a_flush_and_a_restart),
        TEST_WITH_RUNS(the_conversion_may_begin_during_a_compaction),
        TEST_WITH_RUNS(deleted_collections_and_old_epochs_free_their_pages_within_seconds),
        TEST_WITH_RUNS(deleting_all_rows_needs_hardly_any_room),
        TEST_WITH_RUNS(deleting_some_rows_needs_room_for_one_range),
        TEST_WITH_RUNS(deletes_are_flushed_without_room_for_any_merge),
        TEST_WITH_RUNS(rows_that_were_deleted_earlier_free_their_pages_when_the_disk_fills),
        TEST_WITH_RUNS(a_snapshot_stays_compressed_and_passes_no_memory_table),
        TEST_WITH_RUNS(a_receiver_without_compression_expands_the_batches),
        TEST_WITH_RUNS(effects_and_batches_may_alternate),
        TEST_WITH_RUNS(a_full_disk_pauses_a_snapshot),
        TEST_WITH_RUNS(a_damaged_batch_in_a_sound_piece_is_refused),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

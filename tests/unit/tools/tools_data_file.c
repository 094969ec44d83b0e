/* Row batches in the data files of a backup (tools/backup/format/batch_block.h). */
#include "tools/backup/format/backup_files.h"

#include "core/available/object/object_backup.h"
#include "core/linearizable/data/data_extent.h"
#include "store/runs/packed_plan.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

#define ELEMENT slice_of("\3\0\0\0\0\0\0\0\1\x10x", 11)
#define RECORDS slice_of("\0\0\0\0\1", 5)
#define OBJECT  slice_of("\0\0\0\0\2", 5)
#define EXTENT  slice_of("\3\0\0\0\0\0\0\0\1\0\0\0\x08\0", 14)

static struct archive archive;
static struct archive_stream stream;
static struct buf scratch, batch;
static char folder[256];
static uint8_t text[DATA_EXTENT + 1];

static int set_up(void **state)
{
    (void)state;
    memset(text, 't', sizeof text);
    snprintf(folder, sizeof folder, "%s/cw-data-file-XXXXXX", storage_temporary_directory());
    assert_non_null(mkdtemp(folder));
    assert_true(archive_create(&archive, folder));
    archive.created = true;
    stream = (struct archive_stream){.fd = -1};
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    archive_stream_close(&stream);
    archive_discard(&archive);
    archive_close(&archive);
    buf_free(&scratch);
    buf_free(&batch);
    return 0;
}

static struct stored_value compressed(struct slice plain, size_t summary_len)
{
    struct stored_value value =
        packed_plan_store(&(struct packed_history){0}, plain, summary_len, &scratch);

    assert_true(stored_value_is_compressed(&value));
    return value;
}

/* All checksums are right, as in a forged file. */
static void write_and_open(enum archive_kind kind, struct slice key, struct stored_value value)
{
    struct row_batch_writer writer;

    buf_clear(&batch);
    row_batch_begin(&writer, &batch);
    row_batch_add(&writer, key, &value);
    assert_int_equal(row_batch_end(&writer), 0);
    archive_stream_close(&stream);
    archive.count = 0;
    assert_true(archive_write_begin(&stream, &archive, (struct archive_file){.kind = kind}));
    assert_true(archive_write_batch(&stream, buf_slice(&batch)));
    assert_true(archive_write_end(&stream) && archive.has_batches);
    archive_stream_close(&stream);
    assert_true(archive_read_begin(&stream, &archive, archive.files));
}

static void expect_refusal(enum archive_kind kind, struct slice key, struct stored_value value,
                           const char *why)
{
    write_and_open(kind, key, value);
    assert_false(archive_read(&stream, &(struct slice){0}));
    assert_non_null(strstr(archive.why, why));
}

static void a_row_comes_plain_or_as_stored(void **state)
{
    struct archive_block block = {0};
    struct archive_row row;

    (void)state;
    write_and_open(ARCHIVE_ROWS, ELEMENT, compressed(slice_of(text, 1000), 0));
    assert_true(archive_read(&stream, &block.records) && archive_take_row(&block, &row));
    assert_true(slice_equal(row.key, ELEMENT) &&
                slice_equal(row.value.bytes, slice_of(text, 1000)));
    assert_false(archive_take_row(&block, &row));

    write_and_open(ARCHIVE_ROWS, ELEMENT, compressed(slice_of(text, 1000), 0));
    assert_true(archive_read_stored(&stream, &block) && archive_take_row(&block, &row));
    assert_true(row.kind == DATA_EFFECT_PUT && stored_value_is_compressed(&row.value));
    assert_false(archive_take_row(&block, &row));
    assert_true(archive_read_stored(&stream, &block) && block.plain_bytes == 0);
}

static void an_extent_comes_as_its_chunks(void **state)
{
    struct archive_block block;
    struct archive_row row;

    (void)state;
    write_and_open(ARCHIVE_ROWS, EXTENT, compressed(slice_of(text, DATA_CHUNK + 5), 0));
    assert_true(archive_read_stored(&stream, &block));
    for (int i = 0; i < 2; i++) {
        assert_true(archive_take_row(&block, &row));
        assert_true(row.key.len == EXTENT.len - 1 && memcmp(row.key.data, EXTENT.data, 12) == 0);
        assert_int_equal(row.key.data[12], 8 + i);
        assert_true(slice_equal(row.value.bytes, slice_of(text, i == 0 ? DATA_CHUNK : 5)));
    }
    assert_false(archive_take_row(&block, &row));
}

static void a_stored_object_comes_as_its_record(void **state)
{
    static struct object empty;
    struct buf siblings = {0}, object = {0};
    struct object_backup_sibling sibling = {OBJECT_BACKUP_VALUE, 77, slice_of(text, 2000)};
    struct archive_object record;
    struct slice records;

    (void)state;
    object_empty(&empty, slice_str("key"));
    assert_int_equal(object_backup_add(&siblings, &sibling), 0);
    assert_int_equal(
        object_backup_restore(&empty, 0, buf_slice(&siblings), 5, &object, &(struct dot){0}), 0);
    write_and_open(ARCHIVE_OBJECTS, OBJECT, compressed(buf_slice(&object), 0));
    assert_true(archive_read(&stream, &records) && archive_take_object(&records, &record));
    assert_true(slice_equal(record.key, slice_str("key")) && records.len == 0);
    assert_true(slice_equal(record.body, buf_slice(&siblings)));

    buf_head(&object)[1000]++;
    expect_refusal(ARCHIVE_OBJECTS, OBJECT, compressed(buf_slice(&object), 0), "malformed");
    buf_free(&siblings);
    buf_free(&object);
}

static void a_forged_batch_is_refused(void **state)
{
    struct stored_value value = compressed(slice_of(text, 1000), 0);

    (void)state;
    value.plain_len++;
    expect_refusal(ARCHIVE_ROWS, ELEMENT, value, "malformed row batch");
    value.plain_len--;
    value.bytes.len--;
    expect_refusal(ARCHIVE_ROWS, ELEMENT, value, "malformed row batch");
    value.bytes.len++;
    expect_refusal(ARCHIVE_ROWS, slice_str("\x7fkey"), value, "newer version");
    expect_refusal(ARCHIVE_ROWS, slice_str("\1key"), compressed(slice_of(text, 1000), 9),
                   "malformed row batch");
    expect_refusal(ARCHIVE_ROWS, EXTENT, compressed(slice_of(text, sizeof text), 0),
                   "malformed row batch");
    expect_refusal(ARCHIVE_OBJECTS, RECORDS, stored_value_plain(slice_str("")),
                   "malformed row batch");
    expect_refusal(ARCHIVE_OBJECTS, RECORDS, stored_value_plain(slice_str("\1\5a")), "malformed");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(a_row_comes_plain_or_as_stored, set_up, tear_down),
        cmocka_unit_test_setup_teardown(an_extent_comes_as_its_chunks, set_up, tear_down),
        cmocka_unit_test_setup_teardown(a_stored_object_comes_as_its_record, set_up, tear_down),
        cmocka_unit_test_setup_teardown(a_forged_batch_is_refused, set_up, tear_down),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

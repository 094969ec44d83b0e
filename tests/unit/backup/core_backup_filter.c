/* Which objects a replica leaves out of a page (core/available/object/backup_filter.h). */
#define CLOCKWISE_PLANTED_BUGS
#include "core/available/object/backup_filter.c" // NOLINT(bugprone-suspicious-include)

#include "core/available/object/object_backup.h"
#include "core/available/object/object_pack.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

int sim_bug;

static struct backup_filter filter;
static struct object object;
static struct buf argument, bytes;

/* Append a version of one key to `bytes`. */
static struct slice add_object(uint64_t time)
{
    size_t start = buf_len(&bytes);

    object_empty(&object, slice_str("key"));
    assert_int_equal(
        object_backup_restore(&object, 0, slice_of("\1\0\1v", 4), time, &bytes, &(struct dot){0}),
        0);
    return slice_of(buf_head(&bytes) + start, buf_len(&bytes) - start);
}

static struct slice make_object(uint64_t time)
{
    buf_clear(&bytes);
    return add_object(time);
}

static bool has(struct slice row)
{
    struct stored_value value = stored_value_plain(row);

    return backup_filter_has(&filter, &value);
}

static void name_odd_versions(uint64_t count, const struct position *end)
{
    assert_int_equal(backup_filter_begin(&argument, 1000, end), 0);
    for (uint64_t i = 0; i < count; i++)
        assert_int_equal(backup_filter_add(&argument, make_object(2 * i + 1)), 0);
    assert_true(backup_filter_open(&filter, buf_slice(&argument)));
}

static void no_other_version_is_left_out(void **state)
{
    uint32_t named = 0;

    (void)state;
    name_odd_versions(BACKUP_FILTER_OBJECTS, NULL);
    for (uint64_t i = 0; i < BACKUP_FILTER_OBJECTS; i++) {
        named += has(make_object(2 * i + 1));
        assert_false(has(make_object(2 * i + 2)));
    }
    assert_in_range(named, BACKUP_FILTER_OBJECTS - 10, BACKUP_FILTER_OBJECTS);
}

static void a_packed_row_is_recognized_and_a_shared_one_is_sent(void **state)
{
    uint8_t packed[OBJECT_PACK_MAX];

    (void)state;
    name_odd_versions(1, NULL);
    assert_int_equal(object_open(&object, make_object(1)), 0);
    assert_true(has(slice_of(packed, object_pack(&object, packed))));
    add_object(2);
    assert_false(has(buf_slice(&bytes)));
}

static void a_page_stops_at_the_end_if_there_is_one(void **state)
{
    (void)state;
    name_odd_versions(0, NULL);
    assert_false(backup_filter_ends_before(&filter, &(struct position){{9}}));
    name_odd_versions(0, &(struct position){{9}});
    assert_false(backup_filter_ends_before(&filter, &(struct position){{8, 255}}));
    assert_true(backup_filter_ends_before(&filter, &(struct position){{9}}));
}

/* The checksums crowd into few slots, so that every probe meets others. */
static const char *find_violation(void)
{
    assert_int_equal(backup_filter_begin(&argument, 1000, NULL), 0);
    uint64_t other = load_le64(make_object(2).data + OBJECT_CHECKSUM_AT);

    for (uint64_t i = 1; i <= 2 * PROBES; i++)
        assert_int_equal(buf_append_le64(&argument, other + i * SLOTS), 0);
    assert_true(backup_filter_open(&filter, buf_slice(&argument)));
    if (has(make_object(2)))
        return "a version is left out that the tool lacks";
    name_odd_versions(1, NULL);
    make_object(1);
    add_object(2);
    return has(buf_slice(&bytes)) ? "a key is left out that shares its position" : "";
}

static void only_an_injected_bug_leaves_out_too_much(void **state)
{
    (void)state;
#define X(name, description, message)                                                              \
    sim_bug = BUG_##name;                                                                          \
    assert_string_equal(find_violation(), message);
#include "core/planted_filter.def"
#undef X
    sim_bug = BUG_NONE;
    assert_string_equal(find_violation(), "");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(no_other_version_is_left_out),
        cmocka_unit_test(a_packed_row_is_recognized_and_a_shared_one_is_sent),
        cmocka_unit_test(a_page_stops_at_the_end_if_there_is_one),
        cmocka_unit_test(only_an_injected_bug_leaves_out_too_much),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* The correction of flipped bits, and the checksums of small state files. */
#include "base/bitflip.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/log.h"
#include "base/varint.h"
#include "store/fs/file.h"
#include "store/fs/state_file.h"
#include "store/fs/suspect.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#include <cmocka.h>

static void one_flipped_bit_is_corrected_at_any_length_and_two_are_not(void **state)
{
    static const size_t lengths[] = {1, 240, 1024, 1025, 1088, 2048, 2049, 3100, 20000};
    static uint8_t bytes[20000];
    uint8_t checksum[8];

    (void)state;
    for (size_t i = 0; i < sizeof bytes; i++)
        bytes[i] = (uint8_t)hash64(&i, sizeof i);
    for (size_t i = 0; i < sizeof lengths / sizeof *lengths; i++) {
        uint64_t len = lengths[i], seed = i % 2 * hash64(bytes, i),
                 right = hash64_seed(bytes, len, seed);

        store_le64(checksum, right ^ 4);
        assert_true(bitflip_correct_hashed(bytes, len, seed, checksum));
        for (size_t step = 0; step <= 16; step++) {
            bytes[(len - 1) * step / 16] ^= (uint8_t)(1 << step % 8);
            assert_true(bitflip_correct_hashed(bytes, len, seed, checksum));
            assert_int_equal(hash64_seed(bytes, len, seed), right);
        }
        bytes[0] ^= 3;
        assert_false(bitflip_correct_hashed(bytes, len, seed, checksum));
    }
}

static int load(struct slice content, char text[STATE_FILE_TEXT])
{
    int fd = memfd_create("state", 0);
    char path[FILE_PATH];

    assert_int_equal(file_write_at(fd, content.data, content.len, 0), 0);
    file_path(path, "/proc/self/fd/%d", fd);
    int err = state_file_load_text(path, text);

    close(fd);
    return err;
}

static void a_text_survives_each_flipped_bit_and_older_files_load(void **state)
{
    char file[STATE_FILE_TEXT] = "12\n", text[STATE_FILE_TEXT];
    uint8_t *bytes = (uint8_t *)file;

    (void)state;
    assert_int_equal(load(slice_str(file), text), 0);
    assert_string_equal(text, "12\n");
    struct slice sealed = state_file_seal_text(file);

    assert_string_equal(file, "12\nchecksum 1a10f43a58919348\n");
    for (size_t bit = 0; bit < 8 * sealed.len; bit++) {
        bytes[bit / 8] ^= (uint8_t)(1 << bit % 8);
        assert_int_equal(load(sealed, text), 0);
        assert_string_equal(text, "12\n");
        bytes[bit / 8] ^= (uint8_t)(1 << bit % 8);
    }
    file[0] = '2';
    assert_int_equal(load(sealed, text), -ERR_CORRUPT);
}

static void a_damaged_note_of_a_crash_blames_no_vnode(void **state)
{
    const uint32_t pinned[] = {5, 0xfffffffa, 6, 7}; /* an older release has added two */
    uint32_t notes[SUSPECTS];
    char dir[FILE_PATH], path[FILE_PATH];
    size_t len;

    (void)state;
    file_path(dir, "%s/clockwise-suspects-XXXXXX", getenv("TMPDIR") ?: "/tmp");
    file_path(path, "%s/suspects", mkdtemp(dir));
    assert_int_equal(suspect_hear(dir, notes), 0);
    suspect_note(5);
    assert_int_equal(file_load(path, notes, sizeof notes, &len), 0);
    assert_memory_equal(notes, pinned, 8);
    assert_int_equal(suspect_hear(dir, notes), 1);
    for (unsigned bit = 0; bit < 64; bit++) {
        memcpy(notes, pinned, sizeof pinned);
        notes[bit / 32] ^= 1u << bit % 32;
        assert_int_equal(file_replace(dir, "suspects", slice_of(notes, sizeof pinned)), 0);
        assert_int_equal(suspect_hear(dir, notes), 2);
        assert_memory_equal(notes, pinned + 2, 8);
    }
    file_remove_dir(dir);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(one_flipped_bit_is_corrected_at_any_length_and_two_are_not),
        cmocka_unit_test(a_text_survives_each_flipped_bit_and_older_files_load),
        cmocka_unit_test(a_damaged_note_of_a_crash_blames_no_vnode),
    };

    log_setup("test", LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}

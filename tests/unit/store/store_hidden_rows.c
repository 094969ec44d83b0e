/* The keys of a B-tree have no checksum. A damaged one must not make a stored key read as absent. */
#include "tests/unit/kit/store_kit.h"

#include "store/fs/data_loss.h"
#include "store/lmdb/lmdb_cursor.h"
#include "store/lmdb/lmdb_env.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { ROWS = 120, VALUE_BYTES = 300, FILE_BYTES = 4 << 20 };

static char dir[256];
static uint8_t file[FILE_BYTES];
static size_t file_bytes;

static struct position position_of_row(unsigned n)
{
    char text[KIT_KEY];

    return position_of(kit_key(n, text));
}

static int load_file(const char *folder)
{
    char path[FILE_PATH];

    file_path(path, "%s/data.mdb", folder);
    int fd = open(path, O_RDWR | O_CLOEXEC);

    assert_int_equal(file_read_at(fd, file, sizeof file, 0, &file_bytes), 0);
    return fd;
}

/* The next copy of a row's position after this offset, or 0. There is one in its leaf, and maybe one in a branch. */
static size_t find_position(unsigned n, size_t after)
{
    const struct position pos = position_of_row(n);
    const uint8_t *at = memmem(file + after + 1, file_bytes - after - 1, pos.b, sizeof pos.b);

    return at != NULL ? (size_t)(at - file) : 0;
}

static void flip(int fd, size_t position, unsigned bit)
{
    size_t offset = position + bit / 8;

    file[offset] ^= (uint8_t)(1u << bit % 8);
    assert_int_equal(file_write_at(fd, file + offset, 1, offset), 0);
}

static int look_up(struct lmdb_env *env, unsigned n)
{
    const struct position pos = position_of_row(n);

    return lmdb_reader_get_position(env, slice_of(pos.b, sizeof pos.b), &(struct slice){0});
}

static void no_flipped_bit_in_a_key_hides_any_row(void **state)
{
    static const uint8_t value[VALUE_BYTES];
    struct lmdb_env *env;

    (void)state;
    kit_dir(dir, sizeof dir);
    assert_int_equal(lmdb_env_create(&env, dir), 0);
    assert_int_equal(lmdb_write_begin(env), 0);
    for (unsigned n = 0; n < ROWS; n++) {
        const struct position pos = position_of_row(n);

        assert_int_equal(lmdb_write_put(env, LMDB_DATA, slice_of(pos.b, sizeof pos.b),
                                        slice_of(value, sizeof value)),
                         0);
    }
    assert_int_equal(lmdb_write_commit(env), 0);
    for (unsigned n = 0; n < 100 * ROWS; n++)
        assert_int_equal(look_up(env, n), n < ROWS ? 0 : -ERR_NOTFOUND);
    int fd = load_file(dir);

    for (unsigned damaged = 0; damaged < ROWS; damaged++)
        for (size_t at = find_position(damaged, 0); at != 0; at = find_position(damaged, at))
            for (unsigned bit = 0; bit < 8 * POSITION_BYTES; bit += bit < 16 ? 1 : 13) {
                flip(fd, at, bit);
                for (unsigned n = 0; n < ROWS; n++)
                    assert_int_not_equal(look_up(env, n), -ERR_NOTFOUND);
                flip(fd, at, bit);
            }
    close(fd);
    lmdb_reader_reset(env);
    lmdb_env_close(env);
    kit_remove(dir);
}

static void the_store_fails_the_read_and_notes_the_loss(void **state)
{
    char text[KIT_KEY], folder[FILE_PATH];
    const struct position pos = position_of_row(0);
    const struct slice key = kit_key(0, text);

    (void)state;
    kit_dir(dir, sizeof dir);
    struct store *s = kit_open(dir);

    for (unsigned n = 0; n < ROWS; n++)
        kit_put(s, n, n);
    kit_flush(s);
    file_path(folder, "%s/vnodes/%u", dir, kit_partition(key));
    int fd = load_file(folder);

    for (size_t at = find_position(0, 0); at != 0; at = find_position(0, at))
        flip(fd, at, 100);
    close(fd);
    assert_false(data_loss_has_notice(dir));
    assert_int_equal(store_get(s, kit_partition(key), &pos, key, &(struct slice){0}), -ERR_CORRUPT);
    while (!data_loss_has_notice(dir))
        kit_back_off(s);
    store_close(s);
    kit_remove(dir);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(no_flipped_bit_in_a_key_hides_any_row),
        cmocka_unit_test(the_store_fails_the_read_and_notes_the_loss),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* The map of a large LMDB file, which is sparse here. */
#include "store/fs/file.h"
#include "store/lmdb/lmdb_impl.h"
#include "store/lmdb/lmdb_map.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include <cmocka.h>

static uint8_t large[4 << 20];

static void put(struct lmdb_env *e, uint8_t number)
{
    memset(large, number, sizeof large);
    assert_int_equal(lmdb_write_begin(e), 0);
    assert_int_equal(
        lmdb_write_put(e, LMDB_META, slice_of(&number, 1), slice_of(large, sizeof large)), 0);
    assert_int_equal(lmdb_write_commit(e), 0);
}

/* Returns the offset of the value's middle. */
static size_t expect(struct lmdb_env *e, uint8_t number)
{
    struct slice value;

    memset(large, number, sizeof large);
    assert_int_equal(lmdb_reader_get(e, LMDB_META, slice_of(&number, 1), &value), 0);
    assert_true(slice_equal(value, slice_of(large, sizeof large)));
    lmdb_reader_reset(e);
    return (size_t)(value.data - e->file.map) + value.len / 2;
}

static bool is_mapped(const uint8_t *address)
{
    int fd = open("/proc/self/pagemap", O_RDONLY);
    uint64_t entry = 0;

    assert_int_equal(pread(fd, &entry, sizeof entry,
                           (off_t)((uintptr_t)address / (size_t)getpagesize() * sizeof entry)),
                     sizeof entry);
    close(fd);
    return entry >> 63;
}

static bool has_map_in(const char *dir)
{
    FILE *maps = fopen("/proc/self/maps", "r");
    char line[512];
    bool found = false;

    assert_non_null(maps);
    while (!found && fgets(line, sizeof line, maps) != NULL)
        found = strstr(line, dir) != NULL;
    fclose(maps);
    return found;
}

static void a_large_file_keeps_its_pages_mapped_until_it_is_closed(void **state)
{
    char dir[] = "/dev/shm/clockwise-map-XXXXXX";
    struct lmdb_env *e;

    (void)state;
    assert_non_null(mkdtemp(dir));
    assert_int_equal(lmdb_env_create(&e, dir), 0);
    file_remove_dir(dir);
    put(e, 0);
    assert_int_equal(ftruncate(lmdb_env_fd(e), 1 << 30), 0);
    struct detached_map *d = lmdb_map_detach(&e->file);
    bool can_move = d != NULL; /* it depends on the kernel */

    lmdb_map_attach(d, &e->file);
    for (uint8_t i = 1; i < 5; i++) {
        size_t offset = expect(e, i - 1);

        assert_int_equal(ftruncate(lmdb_env_fd(e), 1 << 30), 0);
        lmdb_env_make_room(e, 2 * lmdb_env_room(e));
        assert_true(!can_move || is_mapped(e->file.map + offset));
        put(e, i);
        expect(e, 0);
    }
    lmdb_env_close(e);
    while (has_map_in(dir))
        usleep(1000);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_large_file_keeps_its_pages_mapped_until_it_is_closed),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

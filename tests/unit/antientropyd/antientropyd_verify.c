/* What verification does with the damage that it finds when the worker that is to mend it is not there. */
#include "antientropyd/antientropyd.h"
#include "ipc/frame.h"
#include "ipc/msg_codec.h"
#include "tests/unit/kit/store_kit.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <sys/socket.h>
#include <sys/un.h>

#include <cmocka.h>

enum { KEYS = 400, TURN_US = 10000, TURNS = 2000 };

static char dir[256];
static struct antientropyd a;
static struct counter_block counters;

/* Flip a bit in the values of one key, wherever the file of its vnode has them. */
static void spoil(unsigned n)
{
    static uint8_t data[4 << 20];
    char path[FILE_PATH], text[KIT_KEY];
    struct slice key = kit_key(n, text);
    unsigned found = 0;
    size_t got;

    file_path(path, "%s/vnodes/%u/data.mdb", dir, kit_partition(key));
    int fd = open(path, O_RDWR);
    assert_true(fd >= 0);
    assert_int_equal(file_read_at(fd, data, sizeof data, 0, &got), 0);
    for (size_t at = 0; at + key.len + 20 < got; at++)
        if (memcmp(data + at, key.data, key.len) == 0) {
            data[at + key.len + 18] ^= 1;
            assert_int_equal(file_write_at(fd, data + at, key.len + 20, at), 0);
            found++;
        }
    close(fd);
    assert_true(found > 0);
}

static void make_damaged_store(void)
{
    struct store *s;
    struct store_conf conf;
    uint64_t records;

    kit_dir(dir, sizeof dir);
    conf = kit_conf(dir);
    s = kit_open(dir);
    for (unsigned n = 0; n < KEYS; n++)
        kit_put(s, n, n);
    kit_flush(s);
    store_close(s);
    assert_int_equal(store_recover_all(&conf, &records), 0);
    spoil(17);
}

static int listen_as_worker(void)
{
    struct sockaddr_un where = {.sun_family = AF_UNIX};
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);

    int len = snprintf(where.sun_path, sizeof where.sun_path, "%s/repair-0.sock", dir);

    assert_true(len > 0 && (size_t)len < sizeof where.sun_path);
    assert_true(fd >= 0 && bind(fd, (struct sockaddr *)&where, sizeof where) == 0);
    assert_int_equal(listen(fd, 1), 0);
    return fd;
}

static bool damage_was_found(void)
{
    return counter_get(a.counters, CTR_verify_damaged) > 0;
}

/* Turns of the loop until something has come from antientropyd, which is then read. */
static void hear(int fd, struct repair *m)
{
    static struct frame_reader in;
    struct slice payload;
    struct pollfd pf = {fd, POLLIN, 0};
    size_t room;
    int rc = 0;

    frame_reader_free(&in); /* of the call before, whose message has been looked at */
    frame_reader_init(&in, LIMIT_FRAME);
    for (int i = 0; i < TURNS && rc == 0; i++) {
        loop_turn(a.loop, TURN_US);
        if (poll(&pf, 1, 0) != 1)
            continue;
        uint8_t *at = frame_reader_space(&in, &room);
        ssize_t n = read(fd, at, room);
        assert_true(n > 0);
        frame_reader_filled(&in, (size_t)n);
        rc = frame_reader_next(&in, &payload);
    }
    assert_int_equal(rc, 1);
    assert_int_equal(msg_codec_decode_repair(payload, m), 0);
}

static void a_worker_hears_of_damage_until_it_is_mended(void **state)
{
    struct local_conf conf = {.runtime_dir = dir, .workers = 1};
    char text[KIT_KEY];
    uint32_t partition = kit_partition(kit_key(17, text));
    struct repair m;

    (void)state;
    make_damaged_store();
    a.counters = &counters;
    counter_init(&counters);
    a.loop = loop_new();
    a.view.epoch = 1;
    snprintf(a.conf.node.data_dir, sizeof a.conf.node.data_dir, "%s", dir);
    a.conf.limits.verify_interval_ms = 3600000;
    assert_int_equal(vnodes_init(&a.vnodes, dir, KIT_Q), 0);
    a.local = local_new(&conf, a.loop);
    verify_start(&a);
    for (int i = 0; i < TURNS && !damage_was_found(); i++)
        loop_turn(a.loop, TURN_US);
    assert_true(damage_was_found());

    /* One worker dies as soon as it has been told, the next one hears of it again. */
    int listener = listen_as_worker();
    for (int life = 0; life < 2; life++) {
        local_tick(a.local);
        int fd = accept(listener, NULL, NULL);
        assert_true(fd >= 0);
        hear(fd, &m);
        assert_int_equal(m.kind, REPAIR_VERIFY_BAD);
        assert_int_equal(m.u.VERIFY_BAD.partition, partition);
        close(fd);
        loop_turn(a.loop, TURN_US);
    }
    close(listener);
    kit_remove(dir);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_worker_hears_of_damage_until_it_is_mended),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

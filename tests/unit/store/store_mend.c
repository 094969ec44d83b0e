/* Bits flip anywhere in the file of a vnode: whoever checks it finds that something is wrong, and when its worker
 * has heard of it, all that was not hit is there, the rest is known to be missing, and no later write comes upon
 * damage that was overlooked. ROUNDS in the environment says how many files are damaged; without it, some that
 * were hard to mend. */
#include "tests/unit/kit/store_kit.h"

#include "base/rand.h"
#include "core/available/object/horizon.h"
#include "core/proto/repair.h"
#include "store/fs/suspect.h"
#include "store/snapshot/snapshot.h"

#include <fcntl.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <sys/resource.h>
#include <sys/wait.h>

#include <cmocka.h>

enum {
    P = 1,
    KEYS = 6000,
    FLIPS = 25,
    PASSES = 6,    /* each may cost a process */
    REWRITES = 6,  /* of a third of the keys each */
    FINDINGS = 100 /* that the worker is told of at a time */
};

struct finding {
    struct position pos;
    enum repair_damage what;
};

static char dir[256];
static int findings_fd;

static bool is_here(unsigned n)
{
    char text[KIT_KEY];

    return kit_partition(kit_key(n, text)) == P;
}

/* Values of all sizes, some of which expire some day, and deletes. */
static void put(struct store *s, unsigned n)
{
    uint64_t lsn, expiry_ms = n % 7 == 5 ? clock_wall_ms() + 3600000 : 0;
    size_t size = n % 501 == 0 ? 9000 : n % 11 == 0 ? 600 : 16;

    ASSERT((n % 7 == 3 ? kit_delete(s, n, &lsn) : kit_put_full(s, n, n, size, expiry_ms, &lsn)) ==
           0);
}

static void make_store(void)
{
    struct store_conf conf;
    struct store_vnode_state now;
    uint64_t records;

    kit_dir(dir, sizeof dir);
    conf = kit_conf(dir);
    struct store *s = kit_open(dir);

    for (unsigned n = 0; n < KEYS; n++)
        put(s, n);
    kit_flush(s);
    assert_int_equal(store_vnode_state(s, P, &now), 0);
    assert_int_equal(store_set_standing(s, P, now.id, STANDING_WHOLE), 0);
    while (store_standing(s, P, &records) != STANDING_WHOLE) {
        usleep(100);
        kit_turn(s);
    }
    store_close(s);
    assert_int_equal(store_recover_all(&conf, &records), 0);
}

static void flip(uint64_t seed)
{
    char path[FILE_PATH];
    struct rand r;
    uint8_t byte;

    rand_seed(&r, seed);
    file_path(path, "%s/vnodes/%d/data.mdb", dir, P);
    uint64_t size = file_size(path);
    int fd = open(path, O_RDWR);

    for (int i = 0; i < FLIPS; i++) {
        off_t at = (off_t)rand_below(&r, size);

        assert_int_equal(pread(fd, &byte, 1, at), 1);
        byte ^= (uint8_t)(1 << rand_below(&r, 8));
        assert_int_equal(pwrite(fd, &byte, 1, at), 1);
    }
    close(fd);
}

/* What a process that may die of the file has done of `run`; its status. */
static int in_child(void (*run)(void))
{
    int status;
    pid_t child = fork();

    assert_true(child >= 0);
    if (child == 0) {
        static const struct rlimit no_core = {0, 0};

        setrlimit(RLIMIT_CORE, &no_core);
        for (int sig = SIGILL; sig <= SIGSEGV; sig++)
            signal(sig, SIG_DFL);
        check_install_handlers();
        ASSERT(getenv("TEST_LOG") != NULL || freopen("/dev/null", "w", stderr) != NULL);
        alarm(60); /* a walk in circles */
        run();
        _exit(0);
    }
    assert_int_equal(waitpid(child, &status, 0), child);
    return status;
}

static void note(const struct position *pos, enum repair_damage what)
{
    struct finding found = {*pos, what};

    ASSERT(write(findings_fd, &found, sizeof found) == sizeof found);
}

/* Reads the file as antientropyd does. */
static void look_for_damage(void)
{
    uint32_t suspects[SUSPECTS];
    struct position bad = {{P << (8 - KIT_Q)}};
    struct snapshot *s = NULL;
    uint64_t rows, bytes;
    const uint64_t *leaves;
    unsigned bits;
    int rc = suspect_hear(dir, suspects) > 0 ? -ERR_CORRUPT : snapshot_open(&s, dir, P, KIT_Q);

    for (uint32_t leaf = 0; rc >= 0 && rc < SNAPSHOT_END; leaf++) {
        rc = snapshot_leaves(s, &leaves, &bits);
        if (rc == 0)
            rc = snapshot_verify(s, leaf, &rows, &bytes, &bad);
        if (rc == SNAPSHOT_BAD_ROW || rc == SNAPSHOT_BAD_LEAF)
            note(&bad, rc == SNAPSHOT_BAD_LEAF ? REPAIR_BAD_LEAF : REPAIR_BAD_ROW);
        if (rc == SNAPSHOT_BAD_TIME || rc == SNAPSHOT_BAD_END)
            note(&bad, REPAIR_BAD_INDEX);
    }
    ASSERT(rc >= SNAPSHOT_END || rc == -ERR_CORRUPT);
    if (rc == -ERR_CORRUPT)
        note(&bad, REPAIR_BAD_LEAF);
}

static void hear_of_damage(void)
{
    struct store *s = kit_open(dir);
    struct finding found;
    unsigned n = 0;

    for (int i = 0; i < FINDINGS; i++)
        if (pread(findings_fd, &found, sizeof found, i * (off_t)sizeof found) == sizeof found)
            store_verify(s, P, &found.pos, found.what);
    while (!is_here(n))
        n++;
    put(s, n);
    kit_flush(s); /* what it was told before is done then, too */
    store_close(s);
}

static void write_again(void)
{
    struct store *s = kit_open(dir);

    for (unsigned i = 0; i < REWRITES; i++) {
        for (unsigned n = i % 3; n < KEYS; n += 3)
            if (is_here(n))
                put(s, n);
        kit_flush(s);
    }
    store_close(s);
}

/* Exit code 2: something is wrong; 3: missing, and nobody knows; 4: not counted right. */
static void compare(void)
{
    struct store *s = kit_open(dir);
    struct store_vnode_state now;
    uint64_t values = 0, deleted = 0, horizon;

    for (unsigned n = 0; n < KEYS; n++) {
        int64_t got = is_here(n) ? kit_get(s, n) : -ERR_NOTFOUND;

        if (is_here(n) && got == -ERR_NOTFOUND && store_standing(s, P, &horizon) == STANDING_WHOLE)
            _exit(3);
        if (got != -ERR_NOTFOUND && got != (n % 7 == 3 ? -ERR_INTERNAL : (int64_t)n))
            _exit(2);
        values += got >= 0;
        deleted += got == -ERR_INTERNAL; /* no winner */
    }
    ASSERT(store_vnode_state(s, P, &now) == 0);
    if (now.keys != values || now.tombstones != deleted)
        _exit(4);
    store_close(s);
}

/* Until nothing is found any more: after how many passes. */
static int mend(void)
{
    char path[FILE_PATH];
    struct stat found;
    int passes = 0, status;

    file_path(path, "%s/findings", dir);
    do {
        findings_fd = open(path, O_RDWR | O_CREAT | O_TRUNC | O_APPEND, 0600);
        assert_true(findings_fd >= 0 && passes <= PASSES);
        status = in_child(look_for_damage);
        assert_int_equal(fstat(findings_fd, &found), 0);
        if (found.st_size > 0)
            in_child(hear_of_damage);
        close(findings_fd);
        passes++;
    } while (status != 0 || found.st_size > 0);
    return passes - 1;
}

static void run_round(uint64_t seed)
{
    make_store();
    flip(seed);
    int passes = mend(), first = in_child(compare);

    assert_int_equal(in_child(write_again), 0);
    int later = mend(), last = in_child(compare);

    if (passes == 0 || first != 0 || later != 0 || last != 0)
        fail_msg("seed %lu: %d passes, status %x; after more writes %d, %x", (unsigned long)seed,
                 passes, (unsigned)first, later, (unsigned)last);
    kit_remove(dir);
}

static void flipped_bits_are_found_and_mended_and_nothing_comes_of_them_later(void **state)
{
    static const uint64_t hard[] = {1, 8, 94, 256};
    const char *text = getenv("ROUNDS");

    (void)state;
    for (size_t i = 0; text == NULL && i < sizeof hard / sizeof hard[0]; i++)
        run_round(hard[i]);
    for (uint64_t seed = 1; text != NULL && seed <= strtoull(text, NULL, 10); seed++)
        run_round(seed);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(flipped_bits_are_found_and_mended_and_nothing_comes_of_them_later),
    };
    int failed = 0;

    do
        failed += cmocka_run_group_tests(tests, NULL, NULL);
    while (kit_next_layout());
    return failed;
}

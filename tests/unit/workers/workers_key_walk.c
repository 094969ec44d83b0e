/* Walks over replicas that differ: what was acknowledged is told, what was deleted is not, whatever each has
 * missed and in whatever order answers come. */
#include "tests/unit/kit/cmd_kit.h"

#include "core/ring/ring.h"
#include "workers/resp/packed.h"

#include <ctype.h>

#define KEYS     400
#define REPLICAS 3
#define ASKED    64 /* at once, of all walks together */
#define MANY     100

static struct key {
    char name[8];
    struct position pos;
    bool exists, at[REPLICAS], told;
} keys[KEYS];

static struct asked {
    uint64_t token;
    struct engine_scan scan;
} asked[ASKED];
static uint32_t asked_count, scans;
static int down;                          /* the replica that cannot be reached; -1: none */
static int scanning;                      /* what the engine says to a question */
static uint32_t begun[MANY], begun_count; /* walks, by their patterns */
static struct ring_view view = {.epoch = 1, .q_bits = 2};

static int by_position(const void *a, const void *b)
{
    return position_compare(&((const struct key *)a)->pos, &((const struct key *)b)->pos);
}

static void note_begun(struct slice pattern)
{
    char text[8];
    uint32_t number, i = 0;

    snprintf(text, sizeof text, "%.*s", (int)pattern.len, pattern.data);
    number = (uint32_t)strtoul(text, NULL, 10);
    while (i < begun_count && begun[i] != number)
        i++;
    if (i == begun_count)
        begun[begun_count++] = number;
}

static int ask_fake(void *arg, uint64_t token, const struct engine_scan *scan)
{
    (void)arg;
    if (scan->replica >= REPLICAS)
        return -ERR_NOTFOUND;
    if (scan->replica == down)
        return -ERR_UNAVAILABLE;
    if (scanning != 0)
        return scanning;
    if (scan->pattern.len > 0 && isdigit(scan->pattern.data[0]))
        note_begun(scan->pattern);
    assert_true(asked_count < ASKED);
    asked[asked_count++] = (struct asked){token, *scan};
    scans++;
    return 0;
}

static void answer_scan(uint32_t i)
{
    struct asked a = asked[i];
    struct coord_reply reply = {0};
    struct buf list = {0};

    asked[i] = asked[--asked_count];
    for (uint32_t k = 0; k < KEYS; k++) {
        if (!keys[k].at[a.scan.replica] || position_compare(&keys[k].pos, &a.scan.from) < 0 ||
            position_partition(&keys[k].pos, view.q_bits) != a.scan.partition)
            continue;
        if (reply.flags == a.scan.rows) {
            reply.context = slice_of(keys[k].pos.b, POSITION_BYTES);
            break;
        }
        reply.flags++;
        assert_int_equal(packed_add(&list, slice_str(keys[k].name)), 0);
    }
    reply.object = slice_of(buf_head(&list), buf_len(&list));
    clients_reply(fake->clients, a.token, &reply);
    buf_free(&list);
}

/* Answer whatever is asked, in any order. */
static void answer_all(void)
{
    for (turn(); asked_count + fake->queued > 0; turn()) {
        uint32_t i = (uint32_t)rand() % (asked_count + fake->queued);

        if (i < asked_count)
            answer_scan(i);
        else
            fake_deliver(fake, i - asked_count);
    }
}

/* Each write and each delete has come to at least two of three replicas. */
static void spread(void)
{
    char text[32];

    srand(1);
    fake->engine.view = &view;
    fake->engine.scan = ask_fake;
    fake->engine.conf.read_quorum = 2;
    asked_count = scans = begun_count = 0;
    down = -1;
    scanning = 0;
    for (uint32_t i = 0; i < KEYS; i++) {
        struct key *k = &keys[i];
        uint32_t missed_by = (uint32_t)rand() % (4 * REPLICAS);

        snprintf(k->name, sizeof k->name, "k%u", i);
        k->pos = position_of(slice_str(k->name));
        k->exists = rand() % 2;
        k->told = false;
        for (uint32_t r = 0; r < REPLICAS; r++)
            k->at[r] = k->exists != (r == missed_by);
        if (k->exists) {
            snprintf(text, sizeof text, "SET %.20s v\r\n", k->name);
            put_text(fd, text);
            assert_string_equal(got(fd), "+OK\r\n");
        }
    }
    qsort(keys, KEYS, sizeof *keys, by_position);
    fake->defer = true;
}

/* Take the keys of a reply. */
static void note(const char *reply)
{
    for (uint32_t i = 0; i < KEYS; i++) {
        char line[16];

        snprintf(line, sizeof line, "\n%.7s\r", keys[i].name);
        keys[i].told |= strstr(reply, line) != NULL;
    }
}

static void expect_told(void)
{
    for (uint32_t i = 0; i < KEYS; i++) {
        if (keys[i].told != keys[i].exists)
            fail_msg("%s: told %d, exists %d", keys[i].name, keys[i].told, keys[i].exists);
        keys[i].told = false;
    }
}

static void keys_are_told_as_a_quorum_knows_them(void **state)
{
    (void)state;
    spread();
    for (down = -1; down < REPLICAS; down++) {
        put_text(fd, "KEYS *\r\n");
        answer_all();
        note(got(fd));
        expect_told();
    }
    assert_true(fake->gets > 0 && fake->gets < KEYS);
}

static void a_scan_that_finds_no_room_for_reads_goes_on_from_its_cursor(void **state)
{
    uint64_t cursor = 0;
    char text[64];

    (void)state;
    spread();
    do {
        fake->room = (uint32_t)rand() % 4;
        snprintf(text, sizeof text, "SCAN %llu COUNT %d\r\n", (unsigned long long)cursor,
                 1 + rand() % 50);
        put_text(fd, text);
        for (turn(); asked_count + fake->queued > 0; turn()) {
            if (fake->room == 0)
                fake->room = (uint32_t)rand() % 4;
            if (asked_count > 0)
                answer_scan(0);
            else
                fake_deliver(fake, 0);
        }
        const char *reply = got(fd);
        assert_int_equal(strncmp(reply, "*2\r\n$", 5), 0);
        cursor =
            strtoull(strchr(reply, '\n') + 1 + strcspn(strchr(reply, '\n') + 1, "\n"), NULL, 10);
        note(reply);
    } while (cursor != 0);
    expect_told();
}

static void flushall_deletes_what_a_quorum_knows_however_little_room_there_is(void **state)
{
    const char *reply;

    (void)state;
    spread();
    fake->engine.conf.allow_flush = true;
    do {
        put_text(fd, "FLUSHALL\r\n");
        for (turn(); asked_count + fake->queued > 0; turn()) {
            if (fake->room == UINT32_MAX || fake->room == 0)
                fake->room = (uint32_t)rand() % 8;
            if (asked_count > 0)
                answer_scan(0);
            else
                fake_deliver(fake, (uint32_t)rand() % fake->queued);
        }
        reply = got(fd);
    } while (strncmp(reply, "-BUSY", 5) == 0);
    assert_string_equal(reply, "+OK\r\n");
    fake->room = UINT32_MAX;
    put_text(fd, "KEYS *\r\n");
    for (uint32_t i = 0; i < KEYS; i++) /* another one still tells them: each is read */
        keys[i].at[0] = false;
    answer_all();
    assert_string_equal(got(fd), "*0\r\n");
}

static void expect_error(const char *command, const char *error)
{
    put_text(fd, command);
    answer_all();
    const char *reply = got(fd);

    if (strncmp(reply, error, strlen(error)) != 0)
        fail_msg("%s replies %s", command, reply);
}

static void a_key_that_no_quorum_can_read_fails_the_walk(void **state)
{
    (void)state;
    spread();
    fake->status = -ERR_NOQUORUM;
    expect_error("KEYS *\r\n", "-NOQUORUM");
}

static void a_walk_fails_without_a_read_quorum_of_primaries(void **state)
{
    static const char *const commands[] = {"KEYS *\r\n", "SCAN 0\r\n", "DBSIZE\r\n",
                                           "RANDOMKEY\r\n", "FLUSHDB\r\n"};

    (void)state;
    spread();
    fake->engine.conf.allow_flush = true;
    fake->engine.conf.read_quorum = REPLICAS;
    down = 1;
    for (size_t i = 0; i < sizeof commands / sizeof commands[0]; i++)
        expect_error(commands[i], "-NOQUORUM too few in-sync primaries");
}

static void a_walk_fails_without_the_only_replica_of_a_prefix(void **state)
{
    (void)state;
    spread();
    fake->engine.conf.read_quorum_of_n[1] = 1;
    down = 0;
    expect_error("KEYS *\r\n", "-NOQUORUM too few in-sync primaries");
}

static void one_replica_is_asked_where_reads_ask_one(void **state)
{
    (void)state;
    spread();
    fake->engine.conf.read_quorum = 1;
    put_text(fd, "KEYS *\r\n");
    answer_all();
    note(got(fd));
    for (uint32_t i = 0; i < KEYS; i++)
        assert_int_equal(keys[i].told, keys[i].at[0]);
    assert_int_equal(scans, 1u << view.q_bits);
    assert_int_equal(fake->gets, 0);
}

static uint8_t one_each(void *arg, struct slice key)
{
    (void)arg;
    (void)key;
    return 1;
}

static void keys_that_have_one_replica_are_not_read_because_others_lack_them(void **state)
{
    (void)state;
    spread();
    fake->calls.replicas = one_each;
    for (uint32_t i = 0; i < KEYS; i++) {
        keys[i].at[0] = keys[i].exists;
        keys[i].at[1] = keys[i].at[2] = false;
    }
    put_text(fd, "KEYS *\r\n");
    answer_all();
    note(got(fd));
    expect_told();
    assert_int_equal(fake->gets, 0);
}

static void a_client_that_goes_in_the_middle_leaves_nothing(void **state)
{
    (void)state;
    spread();
    put_text(fd, "KEYS *\r\n");
    turn();
    answer_scan(0);
    close(fd);
    turn();
    uint32_t before = scans;
    answer_all();
    assert_int_equal(scans, before);
    assert_int_equal(fake->clients->pending.taken_slots, 0);
    fd = client();
}

static void a_scan_that_can_ask_nobody_has_not_come_to_the_end(void **state)
{
    (void)state;
    spread();
    scanning = -ERR_BUSY;
    EXPECT("SCAN 0", "-BUSY too many requests in flight, try again\r\n");
}

static void who_is_asked_and_does_not_answer_in_time_is_not_called_unreachable(void **state)
{
    struct coord_reply late = {.status = -ERR_TIMEOUT};

    (void)state;
    spread();
    put_text(fd, "SCAN 0\r\n");
    for (turn(); asked_count > 0; turn())
        clients_reply(fake->clients, asked[--asked_count].token, &late);
    assert_string_equal(got(fd), "-TIMEOUT not enough replicas answered in time\r\n");
}

static void what_a_walk_has_found_counts_as_unsent_while_it_grows(void **state)
{
    (void)state;
    spread();
    fake->engine.conf.output_total = 1000;
    put_text(fd, "KEYS *\r\n");
    for (turn(); asked_count > 0; turn())
        answer_scan(0);
    assert_true(fake->queued > 0); /* reads that it still waits for */
    assert_string_equal(got(fd), "closed");
}

static void walks_of_many_clients_take_their_turns(void **state)
{
    const uint32_t leaves = MANY - 2, ends = MANY - 1;
    int fds[MANY];

    (void)state;
    spread();
    for (uint32_t i = 0; i < MANY; i++) {
        char text[32];

        fds[i] = client();
        snprintf(text, sizeof text, "KEYS %u\r\n", i);
        put_text(fds[i], text);
        turn();
    }
    assert_in_range(begun_count, 2, MANY / 2);
    uint32_t before = scans;
    put_text(fd, "SCAN 0\r\n"); /* is soon done, and waits for none of them */
    turn();
    assert_true(scans > before);
    close(fds[leaves]);
    shutdown(fds[ends], SHUT_WR); /* and waits for its answer */
    answer_all();
    assert_int_equal(begun_count, MANY - 1);
    for (uint32_t i = 0; i < begun_count; i++)
        assert_int_equal(begun[i], i < leaves ? i : ends);
    for (uint32_t i = 0; i < MANY; i++) {
        if (i == leaves)
            continue;
        note(got(fds[i]));
        expect_told();
        close(fds[i]);
    }
    turn();
    assert_int_equal(fake->clients->pending.taken_slots, 0);
}

#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        T(keys_are_told_as_a_quorum_knows_them),
        T(a_scan_that_finds_no_room_for_reads_goes_on_from_its_cursor),
        T(flushall_deletes_what_a_quorum_knows_however_little_room_there_is),
        T(a_key_that_no_quorum_can_read_fails_the_walk),
        T(a_walk_fails_without_a_read_quorum_of_primaries),
        T(a_walk_fails_without_the_only_replica_of_a_prefix),
        T(one_replica_is_asked_where_reads_ask_one),
        T(keys_that_have_one_replica_are_not_read_because_others_lack_them),
        T(a_client_that_goes_in_the_middle_leaves_nothing),
        T(a_scan_that_can_ask_nobody_has_not_come_to_the_end),
        T(who_is_asked_and_does_not_answer_in_time_is_not_called_unreachable),
        T(what_a_walk_has_found_counts_as_unsent_while_it_grows),
        T(walks_of_many_clients_take_their_turns),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

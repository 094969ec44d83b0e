/* Shipping to other data centres, against a host made of arrays. Members 0 and 1 are local, 2 to 4 are in the data centre
 * WEST, and 5 is in NORTH. */
#include "core/available/handoff/handoff.h"

#include "base/err.h"
#include "base/rand.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define MEMBERS 6

enum { KEYS = 1000, WEST = 77, NORTH = 78, SENT = 4096, TIMEOUT_MS = 5000 };

struct sent {
    uint16_t to;
    uint32_t key, version;
    struct msg_MERGE m;
};

static struct world {
    struct ring_view view;
    struct ring_index index;
    struct handoff *h;
    uint64_t now_us, saturated_us;
    bool hint[2][KEYS]; /* for WEST and NORTH */
    uint32_t version[KEYS], loaded;
    bool down[MEMBERS], backed_up, away;
    size_t object_bytes;
    uint32_t count, scans;
    struct sent sent[SENT];
} w;

/* All keys are in partition 0. */
static struct position position(uint32_t key)
{
    return (struct position){{[14] = (uint8_t)(key >> 8), [15] = (uint8_t)key}};
}

static uint32_t key_at(const struct position *pos)
{
    return (uint32_t)pos->b[14] << 8 | pos->b[15];
}

static bool reachable(void *arg, uint16_t member, uint16_t worker)
{
    (void)arg, (void)worker;
    return !w.down[member];
}

static int send(void *arg, uint16_t member, uint16_t worker, const struct msg *m)
{
    assert_true(reachable(arg, member, worker) && handoff_owns(m->u.MERGE.request));
    if (w.backed_up)
        return -ERR_BUSY;
    assert_true(w.count < SENT);
    w.sent[w.count++] = (struct sent){member, w.loaded, w.version[w.loaded], m->u.MERGE};
    return 0;
}

static bool is_away(void *arg, uint32_t partition)
{
    (void)arg, (void)partition;
    return w.away;
}

static bool owes(void *arg, uint32_t partition, const struct node_id *target)
{
    (void)arg;
    return partition == 0 && handoff_datacenter_of(target) != 0;
}

static bool *hints_for(const struct node_id *target)
{
    return w.hint[handoff_datacenter_of(target) - WEST];
}

static int scan(void *arg, uint32_t partition, const struct node_id *target,
                struct position *cursor, uint32_t max, struct position *out)
{
    uint32_t count = 0, key = key_at(cursor);

    (void)arg, (void)partition;
    w.scans++;
    for (; key < KEYS && count < max; key++)
        if (hints_for(target)[key])
            out[count++] = position(key);
    *cursor = position(key);
    return (int)count;
}

static int load(void *arg, uint32_t partition, const struct position *pos, struct slice *object,
                uint64_t *digest)
{
    static uint8_t bytes[5 << 20];

    (void)arg, (void)partition;
    w.loaded = key_at(pos);
    *object = slice_of(bytes, w.object_bytes);
    *digest = w.version[w.loaded];
    return *digest == 0 ? -ERR_NOTFOUND : 0;
}

static void remove_hint(void *arg, uint32_t partition, const struct node_id *target,
                        const struct position *pos)
{
    (void)arg, (void)partition;
    assert_true(hints_for(target)[key_at(pos)]);
    hints_for(target)[key_at(pos)] = false;
}

static uint64_t saturated_us(void *arg, uint16_t member, uint16_t worker)
{
    (void)arg, (void)member, (void)worker;
    return w.saturated_us;
}

static void run(uint32_t ms)
{
    for (uint32_t i = 0; i < ms; i++) {
        w.now_us += 1000;
        assert_true(handoff_tick(w.h, w.now_us) > w.now_us);
    }
}

/* Also a restart: only the hints remain. */
static void boot(uint32_t window)
{
    static uint32_t seed;
    struct handoff_conf conf = {.workers = 1,
                                .in_flight = 1,
                                .per_second = 1,
                                .timeout_ms = 100,
                                .idle_ms = 50,
                                .seed = seed += 1000003,
                                .remote_in_flight = window,
                                .remote_timeout_ms = TIMEOUT_MS};
    struct handoff_host host = {NULL, send, reachable, is_away,     owes,
                                scan, load, NULL,      remove_hint, saturated_us};

    free(w.h);
    w.h = handoff_init(aligned_alloc(16, handoff_size(&conf)), &conf, &host);
    handoff_set_view(w.h, &w.view, &w.index);
}

static void start(uint32_t window, uint8_t remote_datacenters)
{
    struct ring_view *v = &w.view;

    free(w.h);
    memset(&w, 0, sizeof w);
    w.object_bytes = 968; /* 1000 with its frame */
    *v = (struct ring_view){.epoch = 1, .q_bits = 3, .n = 2, .member_count = 2};
    v->remote_datacenters = remote_datacenters;
    v->remote_count = 2 + remote_datacenters;
    v->datacenters[1] = (struct ring_datacenter){.id = WEST, .n = 3, .first = 2, .count = 3};
    v->datacenters[2] = (struct ring_datacenter){.id = NORTH, .n = 1, .first = 5, .count = 1};
    v->datacenters[1].epoch = v->datacenters[2].epoch = 1;
    for (uint8_t m = 0; m < MEMBERS; m++)
        v->members[m] = (struct member){.id.b = {m + 1}, .workers = 1, .site = (m > 1) + (m > 4)};
    for (uint16_t p = 0; p < 8; p++) {
        v->owner[p] = v->next[p] = p % 2;
        v->datacenters[1].owner[p] = v->datacenters[1].next[p] = 2 + p % 3;
        v->datacenters[2].owner[p] = v->datacenters[2].next[p] = 5;
    }
    ring_index_build(v, v->n, &w.index);
    boot(window);
    run(300);
    w.scans = 0;
}

static uint64_t wall_ms(void)
{
    return 1000000 + w.now_us / 1000;
}

static void write_keys(uint32_t first, uint32_t count)
{
    for (uint32_t key = first; key < first + count; key++) {
        struct position pos = position(key);

        w.version[key]++;
        for (uint8_t i = 0; i < w.view.remote_datacenters; i++) {
            w.hint[i][key] = true;
            handoff_enqueue(w.h, WEST + i, &pos, wall_ms());
        }
    }
}

static void answer(uint32_t number, uint32_t status)
{
    struct msg_MERGED m = {.request = w.sent[number].m.request, .status = status};

    handoff_receive(w.h, &m, w.now_us);
}

/* Returns how many were in flight. */
static uint32_t answer_all(uint32_t status)
{
    uint32_t count = w.count;

    for (uint32_t i = 0; i < count; i++)
        answer(i, status);
    w.count = 0;
    return count;
}

static uint32_t left(void)
{
    uint32_t count = 0;

    for (uint32_t key = 0; key < KEYS; key++)
        count += w.hint[0][key] + w.hint[1][key];
    return count;
}

static uint64_t oldest_ms(void)
{
    struct handoff_remote_stats stats;

    handoff_remote_stats(w.h, WEST, &stats);
    return stats.oldest_ms;
}

static void a_write_goes_once_to_each_data_centre_without_a_scan(void **state)
{
    (void)state;
    start(64, 2);
    uint64_t written_ms = wall_ms();

    write_keys(0, 1);
    run(1000);
    assert_int_equal(w.count, 2);
    assert_int_equal(w.sent[0].to + w.sent[1].to, 2 + 5);
    assert_int_equal(w.sent[0].m.flags, MERGE_SHIPPED);
    assert_int_equal(left(), 2);
    assert_int_equal(oldest_ms(), written_ms);
    answer_all(0);
    run(1000);
    assert_int_equal(left() + w.count + w.scans + oldest_ms(), 0);
}

static void the_writes_of_a_hot_key_coalesce_and_keep_the_hint(void **state)
{
    (void)state;
    start(64, 1);
    write_keys(0, 1);
    run(1);
    uint64_t second_ms = wall_ms();

    for (int i = 0; i < 50; i++, run(1))
        write_keys(0, 1);
    assert_int_equal(w.count, 1);
    answer(0, 0);
    assert_int_equal(oldest_ms(), second_ms);
    run(1);
    answer(0, 0); /* a duplicate says nothing of the newer object */
    assert_int_equal(left(), 1);
    assert_int_equal(w.sent[1].version, 51);
    answer(1, 0);
    assert_int_equal(left(), 0);
}

static void a_relay_that_refuses_or_is_lost_is_replaced(void **state)
{
    (void)state;
    start(64, 1);
    write_keys(0, 1);
    run(1);
    answer(0, ERR_NOQUORUM);
    run(300);
    assert_int_equal(w.sent[1].to, 3);
    w.down[3] = true;
    handoff_link_down(w.h, 3, 0, w.now_us);
    run(300);
    assert_int_equal(w.sent[2].to, 4);
    run(TIMEOUT_MS);
    assert_int_equal(w.sent[3].to, 2);
    answer(2, 0); /* too late */
    assert_int_equal(left(), 1);
    answer(3, 0);
    assert_int_equal(left(), 0);
}

static void nothing_is_sent_again_while_the_link_is_saturated(void **state)
{
    (void)state;
    start(64, 1);
    write_keys(0, 1);
    for (int i = 0; i < 8; i++, w.saturated_us = w.now_us)
        run(TIMEOUT_MS / 2);
    run(HANDOFF_STALL_US / 1000 - 1);
    assert_int_equal(w.count, 1);
    run(300);
    assert_int_equal(w.count, 2);
}

static void a_backlog_beyond_the_queue_is_found_on_disk(void **state)
{
    uint32_t sent = 0;

    (void)state;
    start(32, 1);
    uint64_t written_ms = wall_ms();

    w.down[2] = w.down[3] = w.down[4] = true;
    write_keys(0, KEYS);
    run(1000);
    assert_int_equal(w.count + w.scans, 0);
    memset(w.down, 0, sizeof w.down);
    while (left() > 0) {
        assert_int_equal(oldest_ms(), written_ms);
        run(10);
        assert_true(w.count <= 32);
        sent += answer_all(0);
    }
    run(10);
    assert_int_equal(sent, KEYS);
    assert_int_equal(oldest_ms(), 0);
}

static void a_data_centre_that_is_silent_delays_no_other(void **state)
{
    (void)state;
    start(16, 2);
    write_keys(0, 100);
    for (uint32_t done = 0; w.now_us < 1000000; run(1))
        for (; done < w.count; done++)
            if (w.sent[done].to == 5)
                answer(done, 0);
    assert_int_equal(w.count, 16 + 100);
    assert_int_equal(left(), 100);
}

static void refusals_halve_the_window_once_a_round_trip(void **state)
{
    (void)state;
    start(256, 1);
    write_keys(0, KEYS);
    for (uint32_t window = 256; window >= 16; window /= 2) {
        run(300);
        assert_int_equal(answer_all(ERR_BUSY), window);
    }
    run(300);
    assert_int_equal(answer_all(0), 16);
    run(300);
    assert_int_equal(w.count, 24);
}

static void large_objects_fill_the_window_by_their_bytes(void **state)
{
    (void)state;
    start(64, 1);
    w.object_bytes = 5 << 20;
    write_keys(0, 10);
    run(100);
    assert_int_equal(w.count, 2);
}

static void the_data_centres_share_the_bandwidth(void **state)
{
    uint32_t north = 0;

    (void)state;
    start(512, 2);
    handoff_set_bandwidth(w.h, 100000);
    write_keys(0, KEYS);
    run(2000);
    assert_in_range(w.count, 198, 204);
    for (uint32_t i = 0; i < w.count; i++)
        north += w.sent[i].to == 5;
    assert_in_range(north, 95, 105);
    handoff_set_bandwidth(w.h, 0);
    run(20);
    assert_int_equal(w.count, 1024);
}

static void a_stale_vnode_ships_nothing(void **state)
{
    (void)state;
    start(64, 1);
    w.away = true;
    write_keys(0, 3);
    run(1000);
    assert_int_equal(w.count, 0);
    w.away = false;
    run(300);
    assert_int_equal(w.count, 3);
}

static void a_hint_without_an_object_is_removed(void **state)
{
    (void)state;
    start(64, 1);
    w.hint[0][7] = true; /* a crash came between the two records */
    boot(64);
    run(10);
    assert_int_equal(left() + w.count, 0);
}

static void a_node_that_has_left_hands_its_hints_to_a_local_primary(void **state)
{
    struct node_id west = handoff_target_of(WEST);

    (void)state;
    start(64, 1);
    w.down[2] = w.down[3] = w.down[4] = true;
    write_keys(0, 1);
    run(100);
    w.view.members[0].state = MEMBER_LEFT;
    handoff_set_view(w.h, &w.view, &w.index);
    run(300);
    assert_int_equal(w.sent[0].to, 1);
    assert_int_equal(w.sent[0].m.flags, MERGE_HANDOFF);
    assert_true(slice_equal(w.sent[0].m.hint, slice_of(west.b, NODE_ID_BYTES)));
    answer_all(0);
    assert_int_equal(left(), 0);
}

static void the_answer_of_a_removed_data_centre_is_not_that_of_its_successor(void **state)
{
    (void)state;
    start(64, 1);
    write_keys(0, 1);
    run(1);
    w.view.datacenters[1].id = NORTH;
    w.hint[1][0] = true;
    handoff_set_view(w.h, &w.view, &w.index);
    run(1);
    answer(0, 0);
    assert_int_equal(left(), 2);
    answer(1, 0);
    assert_true(w.hint[0][0] && !w.hint[1][0]);
}

/* Whenever a key has no hint, the data centre has its last version. */
static void no_fault_loses_a_write(void **state)
{
    static uint32_t remote[2][KEYS];
    struct rand rand;

    (void)state;
    rand_seed(&rand, 1);
    start(20, 2);
    for (uint32_t step = 0; step < 40000 || left() > 0; step++) {
        bool faults = step < 40000;
        uint32_t dice = (uint32_t)(rand_next(&rand) % 1000), any = (uint32_t)rand_next(&rand);

        assert_true(step < 60000);
        if (!faults) {
            memset(w.down, 0, sizeof w.down);
            w.backed_up = false;
        } else if (dice < 300) {
            write_keys(any % 100, 1);
        } else if (dice < 305) {
            w.down[2 + any % 4] ^= true;
            handoff_link_down(w.h, 2 + any % 4, 0, w.now_us);
        } else if (dice < 307) {
            w.backed_up = any % 4 == 0;
        } else if (dice < 309) {
            handoff_set_view(w.h, &w.view, &w.index);
        } else if (dice == 309) {
            boot(20);
        }
        if (w.count > 0 && (dice >= 400 || w.count > SENT / 2)) {
            struct sent *s = &w.sent[any % w.count];
            uint32_t *has = &remote[s->to == 5][s->key];
            bool refused = faults && dice > 950;

            *has = !refused && s->version > *has ? s->version : *has;
            answer(any % w.count, refused ? ERR_NOQUORUM : 0);
            assert_true(w.hint[s->to == 5][s->key] || *has == w.version[s->key]);
            *s = w.sent[--w.count];
        }
        run(1);
    }
    assert_memory_equal(remote[0], w.version, sizeof w.version);
    assert_memory_equal(remote[1], w.version, sizeof w.version);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_write_goes_once_to_each_data_centre_without_a_scan),
        cmocka_unit_test(the_writes_of_a_hot_key_coalesce_and_keep_the_hint),
        cmocka_unit_test(a_relay_that_refuses_or_is_lost_is_replaced),
        cmocka_unit_test(nothing_is_sent_again_while_the_link_is_saturated),
        cmocka_unit_test(a_backlog_beyond_the_queue_is_found_on_disk),
        cmocka_unit_test(a_data_centre_that_is_silent_delays_no_other),
        cmocka_unit_test(refusals_halve_the_window_once_a_round_trip),
        cmocka_unit_test(large_objects_fill_the_window_by_their_bytes),
        cmocka_unit_test(the_data_centres_share_the_bandwidth),
        cmocka_unit_test(a_stale_vnode_ships_nothing),
        cmocka_unit_test(a_hint_without_an_object_is_removed),
        cmocka_unit_test(a_node_that_has_left_hands_its_hints_to_a_local_primary),
        cmocka_unit_test(the_answer_of_a_removed_data_centre_is_not_that_of_its_successor),
        cmocka_unit_test(no_fault_loses_a_write),
    };

    return cmocka_run_group_tests_name("shipping to other data centres", tests, NULL, NULL);
}

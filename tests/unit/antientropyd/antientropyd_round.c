/* Which peer a vnode is compared with next. */
#include "tests/unit/kit/antientropyd_kit.h"

#include "base/err.h"

enum { SELF, OWNERS = 3 };

static struct vnode_info info;
static uint16_t running; /* the peer of the present exchange, or SELF */

int session_begin(struct antientropyd *, uint32_t, uint16_t member)
{
    if (running != SELF)
        return -ERR_AGAIN;
    running = member;
    return 0;
}

/* This node has a vnode of the only partition, which three other nodes own. */
static int setup(void **)
{
    kit_begin();
    a.loop = loop_new();
    assert_non_null(a.loop);
    rand_seed(&a.rand, 1);
    memset(&info, 0, sizeof info);
    a.vnodes = (struct vnodes){.partitions = 1, .info = &info};
    a.workers[0].body->vnodes[0].state = WORKER_VNODE_OPEN;
    a.view.epoch = 2;
    a.view.self = SELF;
    a.view.member_count = OWNERS + 1;
    for (int i = 0; i <= OWNERS; i++) {
        a.view.members[i].id.b[0] = (uint8_t)(i + 1);
        a.view.members[i].state = MEMBER_ALIVE;
        a.view.members[i].repair_port = 1;
    }
    a.index.walk[0] = (struct ring_walk){.count = OWNERS, .primaries = OWNERS, .member = {1, 2, 3}};
    round_view(&a);
    return 0;
}

static int teardown(void **state)
{
    loop_free(a.loop);
    return kit_end(state);
}

/* The other partitions take longer than any backoff, so all peers are due whenever this one has its turn. Returns a
 * bit for each peer that it meets in three turns. */
static unsigned peers_met(int error)
{
    unsigned met = 0;

    for (int turn = 0; turn < OWNERS; turn++) {
        for (int i = 0; i < OWNERS; i++)
            info.peer[i].due_us = 0;
        running = SELF;
        round_start(&a);
        loop_disarm(a.loop, &a.round);
        met |= 1u << running;
        round_ended(&a, 0, &a.view.members[running].id, true, error == 0, error);
    }
    return met;
}

/* The purge guard postpones the first owner until the vnode has met the others. */
static void no_outcome_lets_one_peer_starve_the_others(void **)
{
    const int errors[] = {-ERR_BUSY, -ERR_AGAIN, -ERR_TIMEOUT, 0};

    for (size_t i = 0; i < sizeof errors / sizeof *errors; i++)
        assert_int_equal(peers_met(errors[i]), 0b1110);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(no_outcome_lets_one_peer_starve_the_others, setup,
                                        teardown),
    };

    return cmocka_run_group_tests_name("the order of a vnode's peers", tests, NULL, NULL);
}

/* Which exchanges count for a replica that this node takes over in a ring change. */
#include "tests/unit/kit/antientropyd_kit.h"

#include "base/clock.h"
#include "core/ring/ring_change.h"

enum { SELF, OLD_OWNER, VNODE = 7 };

/* The clock is this far behind the time of the last exchange. A real step is smaller, but a test may be slow. */
enum { STEP_BACK_MS = 3600 * 1000 };

static struct vnode_info info;

/* The only partition has one replica, which moves to this node. */
static int setup(void **state)
{
    (void)state;
    kit_begin();
    assert_int_equal(repair_seg_create(&a.repair, dir, 1, 1), 0);
    memset(&info, 0, sizeof info);
    horizon_reset(&info.taken, VNODE);
    a.vnodes = (struct vnodes){.partitions = 1, .info = &info};
    a.conf.cluster.r = a.conf.cluster.w = 1;
    a.view.epoch = 2;
    a.view.self = SELF;
    a.view.member_count = 2;
    a.view.members[SELF].id.b[0] = 1;
    a.view.members[OLD_OWNER].id.b[0] = 2;
    a.index.walk[0] = (struct ring_walk){.count = 1, .primaries = 1, .member = {OLD_OWNER}};
    a.index.other[0] = (struct ring_walk){.count = 1, .primaries = 1, .member = {SELF}};
    return 0;
}

static int teardown(void **state)
{
    repair_seg_close(&a.repair);
    return kit_end(state);
}

static void enter(enum ring_phase phase)
{
    a.view.phase[0] = (uint8_t)phase;
    change_view(&a);
}

/* Returns the step that the replica has reached. */
static uint8_t finish_exchange(uint64_t began_ms)
{
    horizon_agreed(&info.taken, VNODE, &a.view.members[OLD_OWNER].id, began_ms);
    change_agreed(&a, 0);
    return a.copied.step[0];
}

static uint64_t begin_exchange_before_step_back(void)
{
    return remote_note_time(&a.remote, clock_wall_ms() + STEP_BACK_MS);
}

static void an_exchange_from_before_the_change_does_not_complete_streaming(void **state)
{
    uint64_t began_ms = begin_exchange_before_step_back();

    (void)state;
    enter(RING_MOVING);
    assert_int_equal(finish_exchange(began_ms), STEP_NONE);
    assert_int_equal(finish_exchange(began_ms + 1), STEP_WHOLE);
}

static void an_exchange_from_before_the_fence_does_not_catch_up(void **state)
{
    (void)state;
    enter(RING_MOVING);
    uint64_t began_ms = begin_exchange_before_step_back();

    enter(RING_FENCED);
    assert_int_equal(finish_exchange(began_ms), STEP_WHOLE);
    assert_int_equal(finish_exchange(began_ms + 1), STEP_SURE);
}

#define CASE(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        CASE(an_exchange_from_before_the_change_does_not_complete_streaming),
        CASE(an_exchange_from_before_the_fence_does_not_catch_up),
    };

    return cmocka_run_group_tests_name("a ring change after a step back of the clock", tests, NULL,
                                       NULL);
}

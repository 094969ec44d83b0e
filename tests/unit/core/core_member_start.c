/* Membership: what a node needs in order to start with the right ring. The split-brain scenarios are in
 * tests/gossip/split.c. */
#include "tests/unit/kit/member_kit.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static uint8_t saved_protocol;

static void note_protocol(void *arg, enum member_changed what)
{
    struct kit_node *n = arg;

    if (what == MEMBER_CHANGED_RING)
        saved_protocol = member_common_protocol(&n->m);
}

/* Otherwise a node that restarts while the others are down would fall back to the old protocol. */
static void test_upgrade_is_saved(void **state)
{
    struct kit k;

    (void)state;
    kit_init(&k, 3, 9);
    kit_start_all(&k, 3);
    kit_run(&k, 10 * SECOND, NULL, NULL);
    k.node[0].m.host.changed = note_protocol;
    for (uint8_t version = PROTOCOL_OLDEST; version <= PROTOCOL_NEWEST; version++) {
        k.node[1].self.protocol_oldest = PROTOCOL_OLDEST;
        k.node[1].self.protocol = version;
        kit_boot(&k, 1);
        kit_run(&k, 5 * SECOND, NULL, NULL);
        assert_int_equal(saved_protocol, version);
    }
    kit_free(&k);
}

static void test_duplicate_seed(void **state)
{
    struct kit k;

    (void)state;
    kit_init(&k, 3, 1);
    k.conf.seeds[2] = k.conf.seeds[1];
    kit_start_all(&k, 2);
    kit_run(&k, 30 * SECOND, NULL, NULL);
    assert_int_equal(k.node[0].m.ring.epoch, 0);
    kit_free(&k);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        {"a change of a member's protocol is saved", test_upgrade_is_saved, NULL, NULL, NULL},
        {"two seeds that are one node found no ring", test_duplicate_seed, NULL, NULL, NULL},
    };

    return cmocka_run_group_tests_name("starting a member", tests, NULL, NULL);
}

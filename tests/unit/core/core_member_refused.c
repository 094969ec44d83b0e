/* Membership: why a node was refused is known to those who are asked to let it join. */
#include "tests/unit/kit/member_kit.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

enum { MEMBERS = 3, NEW = 3 };

static void found(struct kit *k, uint64_t seed)
{
    kit_init(k, MEMBERS, seed);
    kit_start_all(k, MEMBERS);
    kit_run(k, 20 * SECOND, NULL, NULL);
    for (unsigned i = 0; i < MEMBERS; i++)
        assert_int_equal(k->node[i].m.ring.epoch, 1);
}

/* What each member says of the new node; it has ended. */
static void assert_refused(struct kit *k, enum gossip_refusal reason, const char *taken)
{
    const struct member *self = &k->node[NEW].self;

    kit_run(k, 25 * SECOND, NULL, NULL);
    assert_true(k->node[NEW].refused);
    for (unsigned i = 0; i < MEMBERS; i++) {
        const struct member_refusal *r =
            member_refusal_at(&k->node[i].m, self->address, self->gossip_port);

        assert_non_null(r);
        assert_int_equal(r->reason, reason);
        assert_string_equal(r->taken, taken);
        assert_false(k->node[i].refused);
    }
}

/* It is started again without what was wrong. */
static void assert_welcome(struct kit *k)
{
    const struct member *self = &k->node[NEW].self;

    kit_start(k, NEW);
    kit_run(k, 10 * SECOND, NULL, NULL);
    assert_false(k->node[NEW].refused);
    for (unsigned i = 0; i < MEMBERS; i++) {
        assert_int_equal(kit_state(k, i, NEW), MEMBER_ALIVE);
        assert_null(member_refusal_at(&k->node[i].m, self->address, self->gossip_port));
    }
}

static void test_partitions(void **state)
{
    struct kit k;

    (void)state;
    found(&k, 1);
    k.conf.q_bits++;
    kit_start(&k, NEW);
    k.conf.q_bits--;
    assert_refused(&k, GOSSIP_REFUSED_CLUSTER, "");
    assert_welcome(&k);
    kit_free(&k);
}

static void test_name(void **state)
{
    struct kit k;

    (void)state;
    found(&k, 2);
    kit_start(&k, NEW);
    snprintf(k.node[NEW].self.name, LIMIT_NAME, "node-1");
    kit_boot(&k, NEW);
    assert_refused(&k, GOSSIP_REFUSED_NAME, "node-1");
    assert_welcome(&k);
    kit_free(&k);
}

static void test_id(void **state)
{
    struct kit k;

    (void)state;
    found(&k, 3);
    kit_start(&k, NEW);
    k.node[NEW].self.id = k.node[1].self.id;
    kit_boot(&k, NEW);
    assert_refused(&k, GOSSIP_REFUSED_ID, "node-1");
    assert_welcome(&k);
    kit_free(&k);
}

static void test_version(void **state)
{
    struct kit k;

    (void)state;
    found(&k, 4);
    kit_start(&k, NEW);
    k.node[NEW].self.protocol_oldest = k.node[NEW].self.protocol = PROTOCOL_NEWEST + 1;
    kit_boot(&k, NEW);
    assert_refused(&k, GOSSIP_REFUSED_VERSION, "");
    assert_welcome(&k);
    kit_free(&k);
}

/* It has moved: its old address is asked first, and does not answer. */
static void test_moved(void **state)
{
    struct kit k;

    (void)state;
    found(&k, 5);
    k.node[1].up = false;
    kit_start(&k, NEW);
    k.node[NEW].self.id = k.node[1].self.id;
    snprintf(k.node[NEW].self.name, LIMIT_NAME, "node-1");
    kit_boot(&k, NEW);
    kit_run(&k, 25 * SECOND, NULL, NULL);
    assert_false(k.node[NEW].refused);
    for (unsigned i = 0; i < MEMBERS; i += 2)
        assert_null(member_refusal_at(&k.node[i].m, k.node[NEW].self.address, 1000 + NEW));
    kit_free(&k);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_partitions), cmocka_unit_test(test_name),  cmocka_unit_test(test_id),
        cmocka_unit_test(test_version),    cmocka_unit_test(test_moved),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

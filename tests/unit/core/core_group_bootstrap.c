/* Bootstrap messages that no member sends. tests/gossip/group_bootstrap.c tests the protocol. */
#include "base/err.h"
#include "core/member/group_bootstrap.h"
#include "tests/unit/kit/member_kit.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

/* Node 1 of a ring of three. Node 0 is the coordinator, and node 3 has not joined. */
struct fixture {
    struct kit kit;
    struct group_bootstrap founding;
    unsigned jobs, refusals;
};

static void start_job(void *arg, const struct group_bootstrap_job *job)
{
    (void)job;
    ((struct fixture *)arg)->jobs++;
}

static void refuse(void *arg, enum group_bootstrap_refusal why,
                   const struct founding_record *record)
{
    (void)why;
    (void)record;
    ((struct fixture *)arg)->refusals++;
}

static int setup(void **state)
{
    struct fixture *x = calloc(1, sizeof *x);
    const struct group_bootstrap_host host = {.arg = x, .start_job = start_job, .refuse = refuse};

    kit_init_sized(&x->kit, 4, 3, 1);
    kit_start_all(&x->kit, 4);
    kit_run(&x->kit, 10 * SECOND, NULL, NULL);
    assert_int_equal(x->kit.node[1].m.ring.count, 3);
    group_bootstrap_init(&x->founding, &x->kit.node[1].m, &host, 2, &(struct founding_saved){0}, 1);
    *state = x;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *x = *state;

    kit_free(&x->kit);
    free(x);
    return 0;
}

/* Database 1 has the voters 0, 1 and 2. */
static const uint8_t good_voters[LIMIT_DATABASES + 6] = {0, 3, 0, 0, 1, 0, 2, 0};

static struct gossip_FOUNDING order(const struct fixture *x)
{
    const struct member_ring *r = &x->kit.node[1].m.ring;

    return (struct gossip_FOUNDING){.nonce = 7,
                                    .echo = x->founding.nonce,
                                    .epoch = r->epoch,
                                    .proposer = slice_of(r->proposer.b, NODE_ID_BYTES),
                                    .stage = BOOTSTRAP_PROMISED,
                                    .databases = 2,
                                    .id = 99,
                                    .id_epoch = r->epoch,
                                    .voters = slice_of(good_voters, sizeof good_voters)};
}

static int receive(struct fixture *x, unsigned sender, struct gossip_FOUNDING m)
{
    int rc = group_bootstrap_receive(&x->founding, &x->kit.node[sender].self.id, &m);

    group_bootstrap_step(&x->founding, x->kit.now_us);
    return rc;
}

static void impossible_fields_are_rejected(void **state)
{
    struct fixture *x = *state;
    struct gossip_FOUNDING bad[7];

    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++)
        bad[i] = order(x);
    bad[0].nonce = 0;
    bad[1].proposer.len--;
    bad[2].stage = BOOTSTRAP_PUBLISHED + 1;
    bad[3].stage = BOOTSTRAP_NONE;
    bad[4].id = 0;
    bad[5].databases = 0;
    bad[6].databases = LIMIT_DATABASES + 1;
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++)
        assert_int_equal(receive(x, 0, bad[i]), -ERR_FORMAT);
    assert_int_equal(x->jobs + x->refusals, 0);
}

static int receive_voters(struct fixture *x, const uint8_t *voters, size_t len)
{
    struct gossip_FOUNDING m = order(x);

    m.voters = slice_of(voters, len);
    return receive(x, 0, m);
}

static void only_a_valid_list_of_voters_creates_replicas(void **state)
{
    static const struct {
        size_t at;
        uint8_t value;
    } changes[] = {{1, LIMIT_REPLICAS + 1}, {4, 0}, {4, 3}, {5, 255}, {sizeof good_voters - 1, 1}};
    struct fixture *x = *state;
    uint8_t voters[sizeof good_voters + 1] = {0};

    for (size_t i = 0; i < sizeof changes / sizeof changes[0]; i++) {
        memcpy(voters, good_voters, sizeof good_voters);
        voters[changes[i].at] = changes[i].value;
        assert_int_equal(receive_voters(x, voters, sizeof good_voters), -ERR_FORMAT);
    }
    memcpy(voters, good_voters, sizeof good_voters);
    for (size_t len = 1; len <= sizeof voters; len++)
        if (len != sizeof good_voters)
            assert_int_equal(receive_voters(x, voters, len), -ERR_FORMAT);
    assert_int_equal(x->jobs, 0);
    assert_int_equal(receive_voters(x, voters, sizeof good_voters), 0);
    assert_int_equal(x->jobs, 1);
    assert_int_equal(x->founding.job.voter_count[1], 3);
}

static void only_the_coordinator_of_the_same_ring_orders_replicas(void **state)
{
    struct fixture *x = *state;
    struct gossip_FOUNDING other_ring = order(x), stale = order(x);

    other_ring.epoch++;
    stale.echo++;
    assert_int_equal(receive(x, 0, other_ring), 0);
    assert_int_equal(receive(x, 0, stale), 0);
    assert_int_equal(receive(x, 2, order(x)), 0);
    assert_int_equal(x->jobs, 0);
}

static void a_node_outside_the_ring_neither_teaches_a_record_nor_stops_a_member(void **state)
{
    struct fixture *x = *state;
    struct gossip_FOUNDING m = order(x);

    m.stage = BOOTSTRAP_PUBLISHED;
    assert_int_equal(receive(x, 3, m), 0);
    m.databases++;
    assert_int_equal(receive(x, 3, m), 0);
    assert_int_equal(x->jobs + x->refusals, 0);
    assert_int_equal(receive(x, 2, m), 0);
    assert_int_equal(x->refusals, 1);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(impossible_fields_are_rejected),
        TEST(only_a_valid_list_of_voters_creates_replicas),
        TEST(only_the_coordinator_of_the_same_ring_orders_replicas),
        TEST(a_node_outside_the_ring_neither_teaches_a_record_nor_stops_a_member),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

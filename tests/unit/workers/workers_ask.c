/* A step of a key scan whose replica has no room for it. */
#define link_set_send      fake_send
#define link_set_reachable fake_reachable
#define clients_reply      fake_reply
#include "workers/available/replica/ask.c" /* NOLINT(bugprone-suspicious-include) */

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { REPLICA = 1, TIMEOUT_LOOKS = 20, NO_REPLY = 1 };

static struct worker requester;
static uint64_t sent_request;
static int sends, outcome;

int fake_send(struct link_set *links, uint16_t member, uint16_t worker, const struct msg *m)
{
    (void)links, (void)worker;
    assert_int_equal(member, REPLICA);
    assert_true(slice_equal(m->u.SCAN.pattern, slice_str("user:*")));
    sent_request = m->u.SCAN.request;
    sends++;
    return 0;
}

bool fake_reachable(const struct link_set *links, uint16_t member, uint16_t worker)
{
    (void)links, (void)member, (void)worker;
    return true;
}

void fake_reply(struct clients *clients, uint64_t token, const struct coord_reply *reply)
{
    (void)clients, (void)token;
    assert_int_equal(outcome, NO_REPLY);
    outcome = reply->status;
}

static int start_scan(void **state)
{
    struct worker *w = &requester;
    char pattern[] = "user:*";

    (void)state;
    sends = 0;
    outcome = NO_REPLY;
    w->loop = loop_new();
    w->conf.cluster.request_timeout_ms = TIMEOUT_LOOKS * ASK_LOOK_US / 1000;
    w->engine.index = &w->ring_index;
    w->ring_index.walk[0].primaries = 1;
    w->ring_index.walk[0].member[0] = REPLICA;
    w->view.member_count = 2;
    w->view.members[REPLICA].workers = 1;
    return ask_open(w) != 0 ||
           ask_scan(w, 1, &(struct engine_scan){.pattern = slice_str(pattern)}) != 0;
}

static int tear_down(void **state)
{
    (void)state;
    ask_close(&requester);
    loop_free(requester.loop);
    return 0;
}

static void answer_and_wait(uint32_t status)
{
    ask_receive(&requester, REPLICA, 0,
                &(struct msg){.kind = MSG_SCANNED,
                              .u.SCANNED = {.request = sent_request, .status = status}});
    requester.engine.now_us += ASK_LOOK_US;
    look_due(requester.asks);
}

static void a_scan_is_sent_again_once_for_each_refusal(void **state)
{
    (void)state;
    answer_and_wait(ERR_BUSY);
    answer_and_wait(ERR_BUSY);
    look_due(requester.asks);
    answer_and_wait(0);
    assert_int_equal(sends, 3);
    assert_int_equal(outcome, 0);
}

static void a_scan_that_is_always_refused_times_out(void **state)
{
    (void)state;
    for (int i = 0; i < 2 * TIMEOUT_LOOKS; i++)
        answer_and_wait(ERR_BUSY);
    assert_int_equal(sends, TIMEOUT_LOOKS);
    assert_int_equal(outcome, -ERR_TIMEOUT);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, start_scan, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_scan_is_sent_again_once_for_each_refusal),
        TEST(a_scan_that_is_always_refused_times_out),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

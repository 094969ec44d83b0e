/* Siblings speak through real mailboxes, across restarts. */
#include "base/err.h"
#include "base/rand.h"
#include "shm/mailbox.h"
#include "tests/unit/kit/link_kit.h"
#include "tests/unit/kit/shm_kit.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/eventfd.h>

struct family {
    struct world *w;
    struct worker_seg seg[2];
    int wake[2];
};

static void start_sibling(struct family *f, unsigned i)
{
    struct node *n = &f->w->node[i];
    struct link_set_events events = {.arg = n,
                                     .on_message = on_message,
                                     .on_group = on_group,
                                     .on_down = on_down,
                                     .on_silent = on_down,
                                     .may_leave = may_leave};

    n->conf.self.b[0] = 1;
    n->conf.worker = (uint16_t)i;
    n->conf.workers = 2;
    n->conf.incarnation++;
    n->conf.listen_fd = -1;
    n->conf.runtime_dir = kit_dir;
    n->conf.wake_fd = f->wake;
    n->conf.seg = &f->seg[i];
    memset(&f->seg[i], 0, sizeof f->seg[i]);
    assert_int_equal(
        worker_seg_create(&f->seg[i], kit_dir, i, 2, 8, 0, n->conf.incarnation * 2 + i), 0);
    n->loop = loop_new();
    n->next_token = 0;
    assert_int_equal(link_set_open(&n->set, &n->conf, &events, n->loop), 0);
    f->w->view->self = 0;
    f->w->view->member_count = 1;
    f->w->view->members[0].id.b[0] = 1;
    f->w->view->members[0].workers = 2;
    link_set_set_view(n->set, f->w->view);
}

static void stop_sibling(struct family *f, unsigned i)
{
    stop(&f->w->node[i]);
    worker_seg_close(&f->seg[i]);
}

static void start_family(struct family *f)
{
    f->w->count = 2;
    f->w->view = calloc(1, sizeof *f->w->view);
    kit_make_dir();
    for (unsigned i = 0; i < 2; i++) {
        f->wake[i] = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
        start_sibling(f, i);
    }
}

static void end_family(struct family *f)
{
    for (unsigned i = 0; i < 2; i++) {
        stop_sibling(f, i);
        close(f->wake[i]);
        buf_free(&f->w->node[i].last_object);
    }
    kit_remove_dir();
    free(f->w->view);
    free(f->w);
}

static void test_siblings(void **state)
{
    struct family f = {.w = calloc(1, sizeof *f.w)};
    struct node *a = &f.w->node[0], *b = &f.w->node[1];

    (void)state;
    start_family(&f);
    link_set_sibling_up(a->set, 1, b->conf.incarnation);
    link_set_sibling_up(b->set, 0, a->conf.incarnation);
    for (uint64_t i = 0; i < 20000; i++) {
        struct msg m = {.kind = MSG_MERGED, .u.MERGED = {.request = i}};

        assert_int_equal(link_set_send(a->set, 0, 1, &m), 0);
        assert_int_equal(link_set_send(b->set, 0, 0, &m), 0);
        if (i % 500 == 499)
            turn(f.w);
    }
    UNTIL(f.w, a->messages == 20000 && b->messages == 20000);
    assert_int_equal(b->last_worker, 0);
    /* What may not leave yet stays. */
    struct msg held = {.kind = MSG_MERGED, .u.MERGED = {.request = 20000}};
    a->held = true;
    assert_int_equal(link_set_send(a->set, 0, 1, &held), 0);
    run_for(f.w, 20000);
    assert_int_equal(b->messages, 20000);
    a->held = false;
    UNTIL(f.w, b->messages == 20001);
    /* Larger than the ring. */
    struct msg big = {.kind = MSG_READ_DONE};
    uint8_t *value = calloc(1, 5u << 20);
    big.u.READ_DONE.object = slice_of(value, 5u << 20);
    assert_int_equal(link_set_send(a->set, 0, 1, &big), 0);
    UNTIL(f.w, b->messages == 20002);
    assert_int_equal(buf_len(&b->last_object), 5u << 20);
    /* A restart: told once, then the successor is spoken to. */
    stop_sibling(&f, 1);
    assert_int_equal(link_set_send(a->set, 0, 1, &big), 0);
    turn(f.w);
    start_sibling(&f, 1);
    link_set_sibling_up(a->set, 1, b->conf.incarnation);
    assert_int_equal(a->downs, 1);
    b->messages = 0;
    struct msg m = {.kind = MSG_MERGED};
    assert_int_equal(link_set_send(a->set, 0, 1, &m), 0);
    UNTIL(f.w, b->next_token == 1);
    assert_int_equal(a->downs, 1);
    free(value);
    end_family(&f);
}

static void test_siblings_of_the_last_run(void **state)
{
    struct family f = {.w = calloc(1, sizeof *f.w)};
    struct node *a = &f.w->node[0], *b = &f.w->node[1];

    (void)state;
    start_family(&f);
    /* The whole node is started anew: the segments of its last run are still there. */
    stop_sibling(&f, 0);
    stop_sibling(&f, 1);
    start_sibling(&f, 0);
    struct msg m = {.kind = MSG_MERGED};
    assert_int_equal(link_set_send(a->set, 0, 1, &m), 0);
    run_for(f.w, 20000);
    start_sibling(&f, 1);
    link_set_sibling_up(a->set, 1, b->conf.incarnation);
    link_set_sibling_up(b->set, 0, a->conf.incarnation);
    UNTIL(f.w, b->next_token == 1);
    assert_int_equal(a->downs, 0);
    end_family(&f);
}

static void test_sign_of_life(void **state)
{
    struct family f = {.w = calloc(1, sizeof *f.w)};
    struct node *a = &f.w->node[0], *b = &f.w->node[1];

    (void)state;
    start_family(&f);
    link_set_sibling_up(a->set, 1, b->conf.incarnation);
    link_set_sibling_up(b->set, 0, a->conf.incarnation);
    b->held = true;
    link_set_doubt(a->set, 0, 1);
    assert_true(link_set_answers(a->set, 0, 1));
    UNTIL(f.w, !link_set_answers(a->set, 0, 1));
    assert_true(link_set_reachable(a->set, 0, 1));
    b->held = false;
    UNTIL(f.w, link_set_answers(a->set, 0, 1));
    assert_int_equal(a->messages + b->messages, 0);
    /* Its successor does not owe what it was asked for. */
    stop_sibling(&f, 1);
    link_set_doubt(a->set, 0, 1);
    UNTIL(f.w, !link_set_answers(a->set, 0, 1));
    start_sibling(&f, 1);
    link_set_sibling_up(a->set, 1, b->conf.incarnation);
    assert_true(link_set_answers(a->set, 0, 1));
    end_family(&f);
}

#define TEST(text, function)                                                                       \
    {                                                                                              \
        text, function, NULL, NULL, NULL                                                           \
    }

static void answers_are_queued_beyond_the_limit_for_requests(void **state)
{
    enum { ANSWERS = LIMIT_LINK_OUTPUT / LIMIT_VALUE + 2 };
    struct family f = {.w = calloc(1, sizeof *f.w)};
    struct node *a = &f.w->node[0], *b = &f.w->node[1];
    uint8_t *value = calloc(1, LIMIT_VALUE);
    struct msg answer = {.kind = MSG_READ_DONE, .u.READ_DONE.object = slice_of(value, LIMIT_VALUE)};

    (void)state;
    start_family(&f);
    link_set_sibling_up(a->set, 1, b->conf.incarnation);
    link_set_sibling_up(b->set, 0, a->conf.incarnation);
    for (int i = 0; i < ANSWERS; i++)
        assert_int_equal(link_set_send(a->set, 0, 1, &answer), 0);
    assert_int_equal(link_set_send(a->set, 0, 1, &(struct msg){.kind = MSG_READ}), -ERR_BUSY);
    UNTIL(f.w, b->messages == ANSWERS);
    assert_int_equal(link_set_send(a->set, 0, 1, &(struct msg){.kind = MSG_READ}), 0);
    free(value);
    end_family(&f);
}

static void group_messages_have_a_lane_of_their_own(void **state)
{
    struct family f = {.w = calloc(1, sizeof *f.w)};

    (void)state;
    start_family(&f);
    link_set_sibling_up(f.w->node[0].set, 1, f.w->node[1].conf.incarnation);
    link_set_sibling_up(f.w->node[1].set, 0, f.w->node[0].conf.incarnation);
    check_group_lane(f.w, 0, 1);
    end_family(&f);
}

/* Frames go by the ring or by the queue, and the end of the ring splits them anywhere. */
static void frames_of_any_size_keep_their_order_and_bytes(void **state)
{
    static uint8_t bytes[3 * MAILBOX_RING_DEFAULT / 2];
    struct family f = {.w = calloc(1, sizeof *f.w)};
    struct node *a = &f.w->node[0], *b = &f.w->node[1];
    uint64_t sent = 0, token = 0;
    struct rand r;

    (void)state;
    rand_seed(&r, 1);
    for (size_t i = 0; i < sizeof bytes; i++)
        bytes[i] = (uint8_t)rand_next(&r);
    start_family(&f);
    link_set_sibling_up(a->set, 1, b->conf.incarnation);
    link_set_sibling_up(b->set, 0, a->conf.incarnation);
    for (int round = 0; round < 300; round++) {
        size_t len = 1 + rand_below(&r, round % 10 == 0 ? sizeof bytes : sizeof bytes / 30);
        struct msg object = {.kind = MSG_READ_DONE, .u.READ_DONE.object = slice_of(bytes, len)};
        uint64_t count = rand_below(&r, 200), at = rand_below(&r, count + 1);

        for (uint64_t i = 0; i <= count; i++, sent++) {
            struct msg numbered = {.kind = MSG_MERGED, .u.MERGED.request = token};

            assert_int_equal(link_set_send(a->set, 0, 1, i == at ? &object : &numbered), 0);
            token += i != at;
            a->held = rand_below(&r, 2) == 0;
            if (rand_below(&r, 100) == 0)
                turn(f.w);
        }
        a->held = false;
        UNTIL(f.w, b->messages == sent);
        assert_int_equal(b->next_token, token);
        assert_int_equal(buf_len(&b->last_object), len);
        assert_memory_equal(buf_head(&b->last_object), bytes, len);
        assert_true(link_set_flushed(a->set));
    }
    end_family(&f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(frames_of_any_size_keep_their_order_and_bytes),
        cmocka_unit_test(group_messages_have_a_lane_of_their_own),
        cmocka_unit_test(answers_are_queued_beyond_the_limit_for_requests),
        TEST("siblings speak through mailboxes, across a restart", test_siblings),
        TEST("what is sent to a sibling that has not started yet waits for it",
             test_siblings_of_the_last_run),
        TEST("a sibling that is doubted does not answer until it gives a sign of life",
             test_sign_of_life),
    };

    return cmocka_run_group_tests_name("mailboxes between siblings", tests, NULL, NULL);
}

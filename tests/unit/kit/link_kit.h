/* Several workers in one process, each with a loop of its own that can stand still: what the tests of
 * links and of mailboxes share. */
#ifndef CLOCKWISE_TESTS_UNIT_LINK_KIT_H
#define CLOCKWISE_TESTS_UNIT_LINK_KIT_H

#include "base/buf.h"
#include "base/clock.h"
#include "base/err.h"
#include "workers/link/link_set.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <stdlib.h>
#include <unistd.h>

#include <cmocka.h>

#define PATIENCE_US 30000000u /* a step that takes longer has failed; nothing is measured */

struct node {
    struct link_set *set;
    struct loop *loop;
    struct link_set_conf conf;
    int listen_fd;
    uint16_t port;
    bool frozen;
    bool held;    /* nothing may leave */
    bool patient; /* gives nobody up */
    /* what came */
    uint64_t messages, next_token, downs;
    uint64_t heard; /* messages before the last down */
    uint64_t group_messages, group_bytes;
    uint16_t last_member, last_worker;
    struct buf last_object;
};

struct world {
    struct node node[8];
    unsigned count;
    struct ring_view *view;
};

static inline void on_message(void *arg, uint16_t member, uint16_t worker, const struct msg *m)
{
    struct node *n = arg;

    n->messages++;
    n->last_member = member;
    n->last_worker = worker;
    if (m->kind == MSG_MERGED) { /* numbered: each once and in order */
        assert_true(m->u.MERGED.request == n->next_token);
        n->next_token++;
    }
    if (m->kind == MSG_READ_DONE) {
        buf_clear(&n->last_object);
        assert_int_equal(
            buf_append(&n->last_object, m->u.READ_DONE.object.data, m->u.READ_DONE.object.len), 0);
    }
}

/* An empty message is garbage. */
static inline int on_group(void *arg, uint16_t member, uint16_t worker, struct slice message)
{
    struct node *n = arg;

    n->group_messages++;
    n->group_bytes += message.len;
    n->last_member = member;
    n->last_worker = worker;
    return message.len > 0 ? 0 : -ERR_FORMAT;
}

static inline int send_group(struct node *n, uint16_t member, uint16_t worker, size_t len)
{
    uint8_t *bytes = calloc(1, len + 1);
    struct msg m = {.kind = MSG_GROUP, .u.GROUP.message = slice_of(bytes, len)};
    int rc = link_set_send(n->set, member, worker, &m);

    free(bytes);
    return rc;
}

static inline void on_down(void *arg, uint16_t member, uint16_t worker)
{
    struct node *n = arg;
    struct msg m = {.kind = MSG_PONG};

    n->downs++;
    n->heard = n->messages;
    /* Whoever is told may try to send at once. */
    m.kind = MSG_READ;
    if (n->set != NULL)
        (void)link_set_send(n->set, member, worker, &m);
}

static inline bool may_leave(void *arg)
{
    const struct node *n = arg;

    return !n->held;
}

static inline void stop(struct node *n)
{
    if (n->set == NULL)
        return;
    link_set_close(n->set);
    loop_free(n->loop);
    n->set = NULL;
    n->loop = NULL;
}

static inline void turn(struct world *w)
{
    for (unsigned i = 0; i < w->count; i++)
        if (w->node[i].set != NULL && !w->node[i].frozen)
            loop_turn(w->node[i].loop, 500);
}

#define UNTIL(w, condition)                                                                        \
    do {                                                                                           \
        uint64_t end = clock_mono_us() + PATIENCE_US;                                              \
        while (!(condition) && clock_mono_us() < end)                                              \
            turn(w);                                                                               \
        assert_true(condition);                                                                    \
    } while (0)

static inline void run_for(struct world *w, uint64_t us)
{
    uint64_t end = clock_mono_us() + us;

    while (clock_mono_us() < end)
        turn(w);
}

/* What links and mailboxes both promise. Node 0 sends to node 1, which is this member and worker. */
static inline void check_group_lane(struct world *w, uint16_t member, uint16_t worker)
{
    struct node *a = &w->node[0], *b = &w->node[1];
    struct msg numbered = {.kind = MSG_MERGED};
    uint64_t sent = 0;

    a->held = true;
    assert_int_equal(link_set_send(a->set, member, worker, &numbered), 0);
    assert_int_equal(send_group(a, member, worker, 10), 0);
    UNTIL(w, b->group_messages == 1);
    assert_int_equal(b->messages, 0);
    a->held = false;
    UNTIL(w, b->messages == 1);

    /* A full group lane neither refuses nor delays the other lane's messages. */
    while (send_group(a, member, worker, 1u << 20) == 0)
        sent++;
    assert_in_range(sent, LIMIT_LINK_OUTPUT >> 20, (LIMIT_LINK_OUTPUT >> 20) + 1);
    turn(w);
    while (++numbered.u.MERGED.request < 50000)
        assert_int_equal(link_set_send(a->set, member, worker, &numbered), 0);
    UNTIL(w, b->messages == 50000);
    assert_true(b->group_messages < sent);

    assert_int_equal(send_group(a, member, worker, LIMIT_GROUP_MESSAGE), 0);
    for (uint64_t want = 10 + (sent << 20) + LIMIT_GROUP_MESSAGE; b->group_bytes < want;) {
        uint64_t before = b->group_bytes;

        UNTIL(w, b->group_bytes > before);
    }
    assert_int_equal(b->group_messages, sent + 2);
    assert_int_equal(a->downs + b->downs, 0);
}

#endif

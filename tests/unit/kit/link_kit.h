/* Several workers in one process, each with a loop of its own that can stand still: what the tests of
 * links and of mailboxes share. */
#ifndef CLOCKWISE_TESTS_UNIT_LINK_KIT_H
#define CLOCKWISE_TESTS_UNIT_LINK_KIT_H

#include "base/buf.h"
#include "base/clock.h"
#include "workers/link/link_set.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <unistd.h>

#include <cmocka.h>

#define PATIENCE_US 5000000u /* a step that takes longer has failed; nothing is measured */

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
    uint16_t last_member, last_worker;
    struct buf last_object;
};

struct world {
    struct node node[3];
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

#endif

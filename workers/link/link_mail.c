/* Mailboxes: links to the sibling workers of this node through shared memory (shm/mailbox.h), with
 * frames as on TCP around messages as they are in memory. Runs in a worker; blocks nowhere. */
#include "base/check.h"
#include "base/err.h"
#include "base/log.h"
#include "workers/link/link_impl.h"

#include <string.h>
#include <unistd.h>

static void on_wake(void *arg, uint32_t events)
{
    struct link_set *s = arg;
    uint64_t count;

    (void)events;
    ssize_t ignored = read(s->conf.wake_fd[s->conf.worker], &count, sizeof count);
    (void)ignored;
    link_mail_take(s);
}

int link_mail_open(struct link_set *s)
{
    char why[SEGMENT_WHY_MAX] = "";

    if (s->conf.runtime_dir == NULL || s->conf.seg == NULL || s->conf.workers < 2)
        return 0;
    int rc = mailbox_out_open(&s->mail_out, s->conf.runtime_dir, s->conf.worker, s->conf.workers,
                              mailbox_ring_size(s->conf.workers), s->conf.seg, why);
    if (rc != 0) {
        log_error("cannot create the mailboxes in %s: %s", s->conf.runtime_dir, why);
        return rc;
    }
    rc = mailbox_in_open(&s->mail_in, s->conf.runtime_dir, s->conf.worker, s->conf.workers,
                         s->conf.seg);
    if (rc != 0)
        return rc;
    for (uint16_t i = 0; i < s->conf.workers; i++) {
        frame_reader_init(&s->sibling[i].in, LIMIT_FRAME);
        /* The segment that is there may be that of the node's last run: what is sent waits until the
         * supervisor says that the sibling is up, which it says soon of one that is. */
        s->sibling[i].down = true;
    }
    return loop_add(s->loop, &s->wake_watch, s->conf.wake_fd[s->conf.worker], EPOLLIN, on_wake, s);
}

void link_mail_close(struct link_set *s)
{
    if (s->mail_out == NULL)
        return;
    loop_remove(s->loop, &s->wake_watch);
    mailbox_out_close(s->mail_out);
    if (s->mail_in != NULL)
        mailbox_in_close(s->mail_in);
    for (uint16_t i = 0; i < s->conf.workers; i++) {
        link_queue_clear(&s->sibling[i].out);
        frame_reader_free(&s->sibling[i].in);
    }
}

/* The sibling's last incarnation will not answer what it was sent. Its mail is a stream of its own: a
 * frame that its successor has half written is not touched. */
static void lose_sent(struct link_set *s, uint16_t worker)
{
    link_queue_clear(&s->sibling[worker].out);
    s->sibling[worker].doubted_us = 0;
    if (s->self != RING_NO_OWNER)
        s->events.on_down(s->events.arg, s->self, worker);
}

/* There is a successor. If the death was known, what has been queued since is for it; otherwise some
 * of it went to the dead one. */
static void meet_successor(struct link_set *s, uint16_t worker)
{
    if (!s->sibling[worker].down)
        lose_sent(s, worker);
    s->sibling[worker].down = false;
}

static void push(struct link_set *s, uint16_t worker, bool may_leave)
{
    struct link_queue *out = &s->sibling[worker].out;

    for (int tries = 0; link_queue_bytes(out) > 0 && !s->sibling[worker].down && tries < 3;) {
        struct slice run = link_queue_next(out, may_leave);
        int64_t n = run.len == 0 ? 0 : mailbox_write(s->mail_out, worker, run.data, run.len);

        if (n == -ERR_CLOSED)
            meet_successor(s, worker);
        if (n <= 0)
            return;
        link_queue_consume(out, (size_t)n);
        tries += (size_t)n < run.len;
    }
    link_queue_shrink(out, MAILBOX_RING_DEFAULT);
}

int link_mail_send(struct link_set *s, uint16_t worker, const struct msg *m)
{
    if (s->mail_out == NULL || worker >= s->conf.workers)
        return -ERR_UNAVAILABLE;
    int rc = link_queue_append(&s->sibling[worker].out, link_queue_lane(m), m, frame_append_mail);

    s->stats.backed_up += rc == -ERR_BUSY;
    s->stats.sent += rc == 0;
    s->stats.mail_sent += rc == 0;
    return rc;
}

void link_mail_doubt(struct link_set *s, uint16_t worker)
{
    if (worker < s->conf.workers && worker != s->conf.worker &&
        s->sibling[worker].doubted_us == 0 &&
        link_mail_send(s, worker, &(struct msg){.kind = MSG_PING}) == 0)
        s->sibling[worker].doubted_us = loop_now_us(s->loop);
}

/* Any byte is a sign of life: where there is no room for a PONG, others are on their way. */
static void take_message(struct link_set *s, uint16_t worker, const struct msg *m)
{
    if (m->kind == MSG_PING)
        (void)link_mail_send(s, worker, &(struct msg){.kind = MSG_PONG});
    else if (m->kind != MSG_PONG && link_set_deliver(s, s->self, worker, m) != 0)
        s->stats.dropped_format++;
}

static void take_frames(struct link_set *s, uint16_t worker)
{
    struct frame_reader *in = &s->sibling[worker].in;
    struct link_batch batch;
    int rc;

    do {
        rc = link_batch_read(&batch, in, NULL, LIMIT_PREFETCH);
        link_batch_prefetch(&batch, s);
        s->stats.received += batch.count;
        s->stats.mail_received += batch.count;
        for (uint32_t i = 0; i < batch.count; i++)
            take_message(s, worker, &batch.messages[i]);
    } while (rc == 1);
    /* Nobody but a sibling writes there: this is a bug or bad memory, and the stream cannot be
     * entered again in its middle. A new incarnation begins a new one. */
    if (rc < 0)
        check_panic("malformed mail from worker %u: %s", worker, err_text(rc));
}

static void copy_in(struct frame_reader *in, const uint8_t *data, size_t len)
{
    while (len > 0) {
        size_t room;
        uint8_t *at = frame_reader_space(in, &room);

        if (at == NULL)
            return;
        if (room > len)
            room = len;
        memcpy(at, data, room);
        frame_reader_filled(in, room);
        data += room;
        len -= room;
    }
}

static void take_from(struct link_set *s, uint16_t worker)
{
    struct slice part[2];
    int64_t n = mailbox_peek(s->mail_in, worker, part);

    if (n == -ERR_CLOSED) {
        /* What was sent to it is lose_sent()'s business: some of it may be for its successor. */
        frame_reader_free(&s->sibling[worker].in);
        frame_reader_init(&s->sibling[worker].in, LIMIT_FRAME);
        n = mailbox_peek(s->mail_in, worker, part);
    }
    if (n <= 0)
        return;
    s->sibling[worker].doubted_us = 0; /* a large message may take many turns to arrive */
    for (int i = 0; i < 2; i++)
        copy_in(&s->sibling[worker].in, part[i].data, part[i].len);
    mailbox_consume(s->mail_in, worker, (size_t)n);
    take_frames(s, worker);
    frame_reader_shrink(&s->sibling[worker].in, FRAME_KEEP);
}

void link_mail_take(struct link_set *s)
{
    if (s->mail_in == NULL || s->self == RING_NO_OWNER)
        return;
    for (uint16_t i = 0; i < s->conf.workers; i++)
        if (i != s->conf.worker)
            take_from(s, i);
}

static void wake(struct link_set *s, uint16_t worker)
{
    const uint64_t one = 1;
    ssize_t ignored = write(s->conf.wake_fd[worker], &one, sizeof one);

    (void)ignored;
    worker_seg_count(s->conf.seg, CTR_mail_wakeups, 1);
}

bool link_mail_before_sleep(struct link_set *s, bool may_leave)
{
    if (s->mail_in == NULL)
        return false;
    for (uint16_t i = 0; i < s->conf.workers; i++) {
        if (i == s->conf.worker)
            continue;
        push(s, i, may_leave);
        bool due = mailbox_should_wake(s->mail_out, i);
        if (mailbox_in_should_wake(s->mail_in, i) || due)
            wake(s, i);
    }
    return s->self != RING_NO_OWNER && !mailbox_sleep_begin(s->mail_in);
}

void link_mail_after_sleep(struct link_set *s)
{
    if (s->mail_in == NULL)
        return;
    mailbox_sleep_end(s->mail_in);
    link_mail_take(s);
}

void link_mail_refresh(struct link_set *s, uint16_t worker)
{
    if (s->mail_in == NULL || worker == s->conf.worker || worker >= s->conf.workers)
        return;
    /* Told here and not at the next write: there may be none, and requests wait for answers. */
    if (mailbox_out_refresh(s->mail_out, worker) == 1) {
        if (mailbox_write(s->mail_out, worker, NULL, 0) == -ERR_CLOSED)
            meet_successor(s, worker);
        s->sibling[worker].down = false;
    }
    mailbox_in_refresh(s->mail_in, worker);
}

void link_mail_down(struct link_set *s, uint16_t worker)
{
    if (s->mail_in == NULL || worker == s->conf.worker || worker >= s->conf.workers)
        return;
    if (mailbox_out_refresh(s->mail_out, worker) ==
        1) { /* its successor was faster than the news */
        if (mailbox_write(s->mail_out, worker, NULL, 0) == -ERR_CLOSED)
            meet_successor(s, worker);
        return;
    }
    s->sibling[worker].down = true;
    lose_sent(s, worker);
}

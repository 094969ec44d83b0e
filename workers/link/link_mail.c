/* Mailboxes: links to the sibling workers of this node through shared memory (shm/mailbox.h), with
 * frames around messages as they are in memory. Runs in a worker; blocks nowhere.
 *
 * With many workers nearly every request of the front port crosses a mailbox twice, often alone in its
 * batch. So a message is encoded into the ring and decoded where it lies, and an iteration of the loop
 * touches only the siblings that it has written to or that have rung the bell. The functions on that path
 * are flattened, and the rare cases are kept out of them. */
#include "base/check.h"
#include "base/err.h"
#include "base/log.h"
#include "base/prefetch.h"
#include "base/varint.h"
#include "ipc/mail_codec.h"
#include "workers/link/link_impl.h"

#include <string.h>
#include <unistd.h>

#define RETRY_US    1000000u /* after a sibling's segments could not be mapped */
#define AHEAD_BYTES 512

/* Another CPU has used the ring last, so each of its lines is a cache miss. An address beyond the ring is harmless. */
__attribute__((always_inline)) static inline void prefetch_ahead(const uint8_t *frame)
{
    prefetch_bytes(frame + AHEAD_BYTES, (size_t)2 * PREFETCH_LINE);
}

/* The eventfd only ends the sleep. Its watch is edge-triggered, so it is never read. */
static void on_wake(void *arg, uint32_t events)
{
    (void)arg;
    (void)events;
}

__attribute__((noinline)) static void wake(struct link_set *s, uint16_t worker)
{
    const uint64_t one = 1;
    ssize_t ignored = write(s->conf.wake_fd[worker], &one, sizeof one);

    (void)ignored;
    worker_seg_count(s->conf.seg, CTR_mail_wakeups, 1);
}

int link_mail_open(struct link_set *s)
{
    char why[SEGMENT_WHY_MAX] = "";

    if (s->conf.runtime_dir == NULL || s->conf.seg == NULL || s->conf.workers < 2)
        return 0;
    s->mail_ring_bytes = mailbox_ring_size(s->conf.workers);
    int rc = mailbox_out_open(&s->mail_out, s->conf.runtime_dir, s->conf.worker, s->conf.workers,
                              s->mail_ring_bytes, s->conf.seg, why);
    if (rc != 0) {
        log_error("cannot create the mailboxes in %s: %s", s->conf.runtime_dir, why);
        return rc;
    }
    rc = mailbox_in_open(&s->mail_in, s->conf.runtime_dir, s->conf.worker, s->conf.workers,
                         s->conf.seg);
    if (rc != 0)
        return rc;
    for (uint16_t i = 0; i < s->conf.workers; i++) {
        /* The segment that is there may be that of the node's last run: what is sent waits until the
         * supervisor says that the sibling is up, which it says soon of one that is. */
        s->sibling[i].down = true;
    }
    return loop_add(s->loop, &s->wake_watch, s->conf.wake_fd[s->conf.worker], EPOLLIN | EPOLLET,
                    on_wake, s);
}

void link_mail_close(struct link_set *s)
{
    if (s->mail_out == NULL)
        return;
    loop_remove(s->loop, &s->wake_watch);
    loop_disarm(s->loop, &s->mail_retry);
    mailbox_out_close(s->mail_out);
    if (s->mail_in != NULL)
        mailbox_in_close(s->mail_in);
    for (uint16_t i = 0; i < s->conf.workers; i++) {
        link_queue_clear(&s->sibling[i].out);
        buf_free(&s->sibling[i].partial);
    }
}

/* ---- sending ---- */

/* Move the uncommitted frames from the ring to the queue, and give up the space. Without memory they
 * are lost, and their requests time out. */
static void leave_ring(struct mail_link *l)
{
    if (l->next != l->start) {
        ASSERT(buf_len(&l->out.lane[LINK_LANE_MAIN]) == 0);
        (void)buf_append(&l->out.lane[LINK_LANE_MAIN], l->start, (size_t)(l->next - l->start));
    }
    l->start = l->next = l->end = NULL;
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

__attribute__((noinline)) static void write_queue(struct link_set *s, uint16_t worker,
                                                  bool may_leave)
{
    struct link_queue *out = &s->sibling[worker].out;

    leave_ring(&s->sibling[worker]);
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
    link_queue_shrink(out, s->mail_ring_bytes);
}

/* Returns whether nothing is left to send. */
static bool flush(struct link_set *s, uint16_t worker, bool may_leave)
{
    struct mail_link *l = &s->sibling[worker];
    bool done = true;

    if (may_leave && l->next != l->start) {
        mailbox_commit(s->mail_out, worker, (size_t)(l->next - l->start));
        l->start = l->next;
    }
    if (!may_leave || link_queue_bytes(&l->out) > 0) {
        write_queue(s, worker, may_leave);
        done = link_queue_bytes(&l->out) == 0 && l->next == l->start;
    }
    if (mailbox_should_wake(s->mail_out, worker))
        wake(s, worker);
    return done;
}

/* A flush that meets a successor reports a failure, and its handlers may list more siblings. */
__attribute__((flatten, noinline)) static void flush_due(struct link_set *s, bool may_leave)
{
    for (uint32_t i = 0; i < s->mail_due_count;) {
        uint16_t worker = s->mail_due[i];

        if (flush(s, worker, may_leave)) {
            s->sibling[worker].is_due = false;
            s->mail_due[i] = s->mail_due[--s->mail_due_count];
        } else {
            i++;
        }
    }
}

/* A mailbox that has a restart to report shows no room. */
void link_set_push_mail(struct link_set *s)
{
    bool may_leave = s->mail_due_count > 0 && link_set_may_leave(s);

    for (uint32_t i = 0; i < s->mail_due_count; i++)
        if (mailbox_write_room(s->mail_out, s->mail_due[i]) > 0)
            (void)flush(s, s->mail_due[i], may_leave);
}

bool link_mail_flushed(const struct link_set *s)
{
    for (uint32_t i = 0; i < s->mail_due_count; i++)
        if (!s->sibling[s->mail_due[i]].down)
            return false;
    return true;
}

static inline bool put_in_ring(struct mail_link *l, const struct msg *m)
{
    size_t size = frame_put_mail(l->next, (size_t)(l->end - l->next), m);

    if (size > 0) {
        l->next += size;
        prefetch_ahead(l->next);
    }
    return size > 0;
}

/* The frame is of another lane, or does not fit into the space. The sibling may have made room meanwhile. */
__attribute__((noinline)) static int send_slowly(struct link_set *s, uint16_t worker,
                                                 const struct msg *m)
{
    struct mail_link *l = &s->sibling[worker];

    if (link_queue_lane(m) != LINK_LANE_MAIN)
        return link_queue_append(&l->out, link_queue_lane(m), m, frame_append_mail);
    if (!l->down && link_queue_bytes(&l->out) == 0) {
        size_t built = (size_t)(l->next - l->start), room;

        l->start = mailbox_space(s->mail_out, worker, &room);
        l->next = l->start + built;
        l->end = l->start + (room > built ? room : built);
        if (put_in_ring(l, m))
            return 0;
    }
    leave_ring(l);
    return link_queue_append(&l->out, LINK_LANE_MAIN, m, frame_append_mail);
}

__attribute__((flatten)) int link_mail_send(struct link_set *s, uint16_t worker,
                                            const struct msg *m)
{
    if (s->mail_out == NULL || worker >= s->conf.workers)
        return -ERR_UNAVAILABLE;
    struct mail_link *l = &s->sibling[worker];
    int rc =
        link_queue_lane(m) == LINK_LANE_MAIN && put_in_ring(l, m) ? 0 : send_slowly(s, worker, m);

    if (rc != 0) {
        s->stats.backed_up += rc == -ERR_BUSY;
        return rc;
    }
    s->stats.sent++;
    s->stats.mail_sent++;
    if (!l->is_due) {
        l->is_due = true;
        s->mail_due[s->mail_due_count++] = worker;
    }
    return 0;
}

void link_mail_doubt(struct link_set *s, uint16_t worker)
{
    if (worker < s->conf.workers && worker != s->conf.worker &&
        s->sibling[worker].doubted_us == 0 &&
        link_mail_send(s, worker, &(struct msg){.kind = MSG_PING}) == 0)
        s->sibling[worker].doubted_us = loop_now_us(s->loop);
}

/* ---- receiving ---- */

/* Messages of several siblings, so that their keys are prefetched together. */
struct mail_batch {
    struct link_batch all;
    uint16_t from[LIMIT_PREFETCH];
};

/* Among many workers, a share of a pipeline has one or two keys. A longer one prefetches for itself. */
#define SHORT_SHARE 3

static uint32_t positions_of_share(struct slice keys, struct position *positions)
{
    struct slice key;
    uint32_t count = 0;

    while (count < SHORT_SHARE && varint_take(&keys, &(uint64_t){0}) &&
           varint_take_string(&keys, &key))
        positions[count++] = position_of(key);
    return count;
}

static void prefetch(const struct link_set *s, const struct link_batch *b)
{
    struct position positions[SHORT_SHARE * LIMIT_PREFETCH];
    uint32_t count = 0;

    for (const struct msg *m = b->messages; m < b->messages + b->count; m++) {
        if (m->kind == MSG_GET)
            positions[count++] = position_from_words(m->u.GET.position_low, m->u.GET.position_high);
        else if (m->kind == MSG_PUT)
            positions[count++] = position_from_words(m->u.PUT.position_low, m->u.PUT.position_high);
        else if (m->kind == MSG_GET_BATCH && m->u.GET_BATCH.count <= SHORT_SHARE && b->count > 1)
            count += positions_of_share(m->u.GET_BATCH.keys, positions + count);
    }
    for (uint32_t at = 0; at < count && s->events.prefetch_at != NULL; at += LIMIT_PREFETCH)
        s->events.prefetch_at(s->events.arg, positions + at,
                              count - at < LIMIT_PREFETCH ? count - at : LIMIT_PREFETCH);
}

__attribute__((noinline)) static void deliver(struct link_set *s, struct mail_batch *b)
{
    prefetch(s, &b->all);
    s->stats.received += b->all.count;
    s->stats.mail_received += b->all.count;
    for (uint32_t i = 0; i < b->all.count; i++) {
        const struct msg *m = &b->all.messages[i];

        if (m->kind == MSG_PING)
            (void)link_mail_send(s, b->from[i], &(struct msg){.kind = MSG_PONG});
        else if (m->kind != MSG_PONG && link_set_deliver(s, s->self, b->from[i], m) != 0)
            s->stats.dropped_format++;
    }
    b->all.count = 0;
}

/* Only a sibling writes there: this is a bug or bad memory, and the stream cannot be entered again in its
 * middle. A new incarnation begins a new one. */
__attribute__((noinline)) static _Noreturn void malformed(uint16_t worker)
{
    check_panic("malformed mail from worker %u", worker);
}

/* The size of the frame that `bytes` begin with; that of a header while the header is incomplete. */
static size_t frame_size(uint16_t worker, struct slice bytes)
{
    size_t size = bytes.len < FRAME_HEADER ? FRAME_HEADER : frame_mail_size(bytes.data);

    if (size == 0)
        malformed(worker);
    return size;
}

static inline void add_frame(struct link_set *s, struct mail_batch *b, uint16_t worker,
                             const uint8_t *frame, size_t size)
{
    if (mail_codec_decode(slice_of(frame + FRAME_HEADER, size - FRAME_HEADER),
                          &b->all.messages[b->all.count]) != 0)
        malformed(worker);
    b->from[b->all.count++] = worker;
    if (b->all.count == LIMIT_PREFETCH)
        deliver(s, b);
}

/* Copy bytes of one frame aside, and deliver it once it is complete. Returns how many were taken. */
static size_t collect(struct link_set *s, struct mail_batch *b, uint16_t worker, struct slice bytes)
{
    struct buf *partial = &s->sibling[worker].partial;
    size_t lacking = frame_size(worker, buf_slice(partial)) - buf_len(partial);
    size_t taken = lacking < bytes.len ? lacking : bytes.len;

    if (buf_append(partial, bytes.data, taken) != 0)
        check_panic("out of memory for mail from worker %u", worker);
    if (buf_len(partial) == frame_size(worker, buf_slice(partial))) {
        add_frame(s, b, worker, buf_head(partial), buf_len(partial));
        deliver(s, b);
        buf_clear(partial);
        buf_shrink(partial, FRAME_KEEP);
    }
    return taken;
}

/* Take the whole frames that `bytes` begin with, and return the rest. */
static struct slice take_whole(struct link_set *s, struct mail_batch *b, uint16_t worker,
                               struct slice bytes)
{
    for (size_t size;
         bytes.len >= FRAME_HEADER && (size = frame_size(worker, bytes)) <= bytes.len;) {
        prefetch_ahead(bytes.data);
        add_frame(s, b, worker, bytes.data, size);
        bytes = slice_of(bytes.data + size, bytes.len - size);
    }
    return bytes;
}

/* The bytes may begin or end within a frame. */
__attribute__((noinline)) static void take_pieces(struct link_set *s, struct mail_batch *b,
                                                  uint16_t worker, struct slice bytes)
{
    while (bytes.len > 0) {
        if (buf_len(&s->sibling[worker].partial) == 0)
            bytes = take_whole(s, b, worker, bytes);
        size_t taken = bytes.len > 0 ? collect(s, b, worker, bytes) : 0;

        bytes = slice_of(bytes.data + taken, bytes.len - taken);
    }
}

/* Returns the bytes that were read. They stay in the ring until their messages are delivered. */
static size_t take_from(struct link_set *s, struct mail_batch *b, uint16_t worker)
{
    struct mail_link *l = &s->sibling[worker];
    struct slice part[2];
    int64_t n = mailbox_peek(s->mail_in, worker, part);

    if (n == -ERR_CLOSED) {
        /* What was sent to it is lose_sent()'s business: some of it may be for its successor. */
        buf_free(&l->partial);
        n = mailbox_peek(s->mail_in, worker, part);
    }
    if (n <= 0)
        return 0;
    /* Any byte is a sign of life: a large message may take many iterations to arrive, and where there is no
     * room for a PONG, other messages are on their way. */
    l->doubted_us = 0;
    struct slice rest = buf_len(&l->partial) == 0 ? take_whole(s, b, worker, part[0]) : part[0];

    if (rest.len > 0)
        take_pieces(s, b, worker, rest);
    if (part[1].len > 0)
        take_pieces(s, b, worker, part[1]);
    return (size_t)n;
}

__attribute__((flatten, noinline)) static void take_mail(struct link_set *s)
{
    uint16_t from[LIMIT_WORKERS];
    size_t taken[LIMIT_WORKERS];
    struct mail_batch batch;
    uint32_t count = mailbox_senders(s->mail_in, from);

    batch.all.count = 0;
    for (uint32_t i = 0; i < count; i++)
        taken[i] = take_from(s, &batch, from[i]);
    if (batch.all.count > 0)
        deliver(s, &batch);
    for (uint32_t i = 0; i < count; i++) {
        mailbox_consume(s->mail_in, from[i], taken[i]);
        if (mailbox_in_should_wake(s->mail_in, from[i]))
            wake(s, from[i]);
    }
}

/* ---- the loop ---- */

bool link_mail_before_sleep(struct link_set *s, bool may_leave)
{
    if (s->mail_in == NULL)
        return false;
    if (s->mail_due_count > 0)
        flush_due(s, may_leave);
    return s->self != RING_NO_OWNER && !mailbox_sleep_begin(s->mail_in);
}

void link_mail_after_sleep(struct link_set *s)
{
    if (s->mail_in == NULL)
        return;
    mailbox_sleep_end(s->mail_in);
    if (s->self != RING_NO_OWNER)
        take_mail(s);
}

/* ---- restarts ---- */

/* As mailbox_out_refresh(). A loss is reported here and not at the next write: there may be none, and
 * requests wait for answers. */
static int refresh_out(struct link_set *s, uint16_t worker)
{
    leave_ring(&s->sibling[worker]);
    int rc = mailbox_out_refresh(s->mail_out, worker);

    if (rc == 1 && mailbox_write(s->mail_out, worker, NULL, 0) == -ERR_CLOSED)
        meet_successor(s, worker);
    return rc;
}

static void on_retry(void *arg)
{
    struct link_set *s = arg;

    for (uint16_t i = 0; i < s->conf.workers; i++)
        if (s->sibling[i].unmapped)
            link_mail_refresh(s, i);
}

void link_mail_refresh(struct link_set *s, uint16_t worker)
{
    if (s->mail_in == NULL || worker == s->conf.worker || worker >= s->conf.workers)
        return;
    int out = refresh_out(s, worker), in = mailbox_in_refresh(s->mail_in, worker);

    if (out == 1)
        s->sibling[worker].down = false;
    s->sibling[worker].unmapped = out < 0 || in < 0;
    if (s->sibling[worker].unmapped && !s->mail_retry.armed)
        loop_arm(s->loop, &s->mail_retry, loop_now_us(s->loop) + RETRY_US, on_retry, s);
}

void link_set_sibling_down(struct link_set *s, uint16_t worker)
{
    if (s->mail_in == NULL || worker == s->conf.worker || worker >= s->conf.workers)
        return;
    if (refresh_out(s, worker) == 1) /* its successor was faster than the news */
        return;
    s->sibling[worker].down = true;
    lose_sent(s, worker);
}

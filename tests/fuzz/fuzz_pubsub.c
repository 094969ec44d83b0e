/* Fuzz target: the messages that a publish/subscribe broker gets from other workers. The input is a series of
 * records: a header of small numbers, so that sessions and versions often match, and then the body. */
#include "base/check.h"
#include "base/err.h"
#include "workers/pubsub/pubsub.h"

enum { TYPE, WORKER, SESSION, KNOWN, SENT, BASE, VERSION, CHANNEL_LEN, BODY_LEN, HEADER };

#define WORKERS 3

static uint64_t sessions[WORKERS]; /* that the broker has named */

static void deliver(struct pubsub_subscriber *s, const struct pubsub_message *m)
{
    ASSERT(s->count[m->kind] > 0);
}

static void disconnect(struct pubsub_subscriber *s)
{
    ASSERT(s->total > 0);
}

static void confirm(void *context, uint64_t token)
{
    (void)context;
    ASSERT(token == 1);
}

static int send_message(void *context, uint16_t member, uint16_t worker, const struct msg *m)
{
    (void)context;
    ASSERT(member == 0 && worker > 0 && worker < WORKERS);
    sessions[worker] = m->u.PUBSUB.session;
    return 0;
}

static size_t backlog(void *context, uint16_t member, uint16_t worker)
{
    (void)context;
    (void)member;
    (void)worker;
    return 0;
}

static void receive(struct pubsub *ps, const uint8_t *record)
{
    const struct msg_PUBSUB m = {
        .type = record[TYPE] % 7,
        .session = record[SESSION] % 4,
        .peer_session = sessions[record[WORKER] % WORKERS],
        .known = record[KNOWN] % 8,
        .sent = record[SENT] % 4,
        .published = record[SENT] / 64,
        .base = record[BASE] % 4,
        .version = record[VERSION] % 4,
        .events = record[VERSION] * 65u,
        .channel = slice_of(record + HEADER, record[CHANNEL_LEN]),
        .body = slice_of(record + HEADER + record[CHANNEL_LEN], record[BODY_LEN]),
    };
    int rc = pubsub_receive(ps, 0, record[WORKER] % (WORKERS + 1), &m);

    ASSERT(rc == 0 || rc == -ERR_FORMAT);
    ASSERT(pubsub_count(ps, PUBSUB_CHANNEL, m.channel) >= 1);
    pubsub_emit(ps, 1, 'g', 0, m.channel, m.body);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const struct ring_view view = {.member_count = 1};
    struct pubsub *ps =
        pubsub_new(&(struct pubsub_clients){NULL, deliver, disconnect, confirm, NULL}, 1);
    struct pubsub_subscriber subscriber = {0};

    pubsub_attach(ps, &(struct pubsub_links){NULL, send_message, backlog}, 0, WORKERS);
    pubsub_view(ps, &view);
    ASSERT(pubsub_subscribe(ps, &subscriber, PUBSUB_PATTERN, slice_str("*")) == 0);
    pubsub_await(ps, 1);
    for (uint64_t now_us = 1; size >= HEADER; now_us += 60000) {
        size_t len = (size_t)HEADER + data[CHANNEL_LEN] + data[BODY_LEN];

        if (len > size)
            break;
        pubsub_turn(ps, now_us, 200000);
        receive(ps, data);
        data += len;
        size -= len;
    }
    pubsub_leave(ps, &subscriber);
    pubsub_free(ps);
    return 0;
}

/* The values of typed.h: their writers, and the check of what the database serves. */
#include "tests/group/splits/typed.h"

#include <stdio.h>
#include <stdlib.h>

#define LARGE_MEMBER 900
#define SMALL_MEMBER 8
#define VERSIONS     12
#define EXPIRY       "1900000000000"
#define FILLER_BYTES 30000
#define PATIENCE_MS  3000       /* a worker that was killed never replies */
#define REPLY_BYTES  (1u << 20) /* no page of a backup is larger here */

struct typed typed;

static struct writer {
    const struct direct *request;
    struct typed_key *key;
    uint32_t version;
    uint64_t sent_ms;
    const struct worker *worker;
    uint64_t life; /* of the worker */
} writers[3];

static struct buf abandoned; /* struct writer: those that got no reply in time */

const char *typed_member(const struct typed_key *k, uint32_t number)
{
    static char text[LARGE_MEMBER + 1];
    int len = snprintf(text, sizeof text, "%s:%02u", k->name, number);

    memset(text + len, 'a' + (int)number, k->member_bytes - (size_t)len);
    text[k->member_bytes] = 0;
    return text;
}

const char *typed_booking_key(uint32_t booking, uint32_t number)
{
    static char names[BOOKING_KEYS][32];

    snprintf(names[number], sizeof *names, "%u/booking%u.", number * 37 + booking, booking);
    return names[number];
}

uint32_t typed_version(const struct typed_key *k, const struct data_head *head)
{
    return (uint32_t)head->size / (k->type == DATA_STRING ? k->member_bytes : 1);
}

/* Writing. Except in a list, a repeated write changes nothing. */

static struct direct *add_member(struct worker *w, struct typed_key *k)
{
    uint32_t n = k->least;
    const char *member = typed_member(k, n);

    k->most = n + 1;
    switch (k->type) {
    case DATA_STRING:
        return direct_send(w, GROUP_WRITE, "SETRANGE %s %u %s", k->name, n * k->member_bytes,
                           member);
    case DATA_LIST:
        return direct_send(w, GROUP_WRITE, "RPUSH %s %s", k->name, member);
    case DATA_SET:
        return direct_send(w, GROUP_WRITE, "SADD %s %s", k->name, member);
    case DATA_ZSET:
        return direct_send(w, GROUP_WRITE, "ZADD %s %u %s", k->name, n, member);
    case DATA_HASH:
        return direct_send(w, GROUP_WRITE, "HSETEX %s %s FIELDS 1 %u %s", k->name,
                           n % 2 == 0 ? "PXAT " EXPIRY : "", n, member);
    default:
        return direct_send(w, GROUP_WRITE, "XADD %s %u-1 f %s", k->name, n, member);
    }
}

static bool has_succeeded(const struct direct *d)
{
    return d->ended && d->status == 0 && d->reply.data[0] != '-';
}

/* A key that was evicted or lost would come back without its TTL or its consumer group. */
static bool may_grow(const struct typed_key *k)
{
    return k->least < VERSIONS && !k->deleted && !(k->expires && typed.evicts);
}

void typed_grow(struct typed_key *k)
{
    if (!may_grow(k))
        return;
    struct direct *d = add_member(direct_worker(), k);

    direct_await(d);
    if (!has_succeeded(d))
        world_fail("progress: a write of %s fails without a fault", k->name);
    k->least++;
}

void typed_fill(void)
{
    FOR_TYPED_KEYS (k) {
        uint32_t i = (uint32_t)(k - typed.keys);
        char words[32];

        snprintf(k->name, sizeof k->name, "%c%02u", 'A' + below(26), i % 100);
        k->type = (enum data_type)(DATA_STRING + i % (DATA_TYPES - 1));
        k->member_bytes = i / (DATA_TYPES - 1) % 2 == 0 ? SMALL_MEMBER : LARGE_MEMBER;
        for (uint32_t n = k->member_bytes == LARGE_MEMBER ? 4 + below(3) : 1; n > 0; n--)
            typed_grow(k);
        k->expires = chance(30);
        if (k->expires)
            direct_request(GROUP_WRITE, "PEXPIREAT", k->name, EXPIRY);
        if (k->type != DATA_STREAM)
            continue;
        direct_request(GROUP_WRITE, "XGROUP CREATE", k->name, "g 0");
        snprintf(words, sizeof words, "STREAMS %.20s >", k->name);
        direct_request(GROUP_WRITE, "XREADGROUP GROUP g reader", "COUNT 1", words);
    }
}

static void send_next(struct writer *writer, struct worker *w)
{
    struct typed_key *k = &typed.keys[below(TYPED_KEYS)];
    uint32_t n = typed.bookings;

    *writer = (struct writer){.sent_ms = world.now_ms};
    if (n < typed.booking_limit && chance(25)) {
        typed.bookings++;
        writer->request =
            direct_send(w, GROUP_WRITE, "MSET %s 1 %s 1 %s 1", typed_booking_key(n, 0),
                        typed_booking_key(n, 1), typed_booking_key(n, 2));
    } else if (typed.evicts && chance(30)) {
        n = below(1000);
        writer->request =
            direct_send(w, GROUP_WRITE, "SETRANGE filler%u %u x; PEXPIREAT filler%u " EXPIRY, n,
                        FILLER_BYTES, n);
    } else if (may_grow(k) && k->type != DATA_LIST) {
        *writer = (struct writer){add_member(w, k), k, k->least + 1, world.now_ms, w, w->life};
    }
}

static bool is_in_flight(const struct writer *writer)
{
    return writer->key != NULL && !writer->request->ended && writer->worker->life == writer->life;
}

static void reset_writer(struct writer *writer)
{
    if (is_in_flight(writer))
        ASSERT(buf_append(&abandoned, writer, sizeof *writer) == 0);
    *writer = (struct writer){0};
}

static bool no_write_is_in_flight(void)
{
    for (struct writer oldest; buf_len(&abandoned) > 0; buf_consume(&abandoned, sizeof oldest)) {
        memcpy(&oldest, buf_head(&abandoned), sizeof oldest);
        if (is_in_flight(&oldest))
            return false;
    }
    buf_free(&abandoned);
    return true;
}

static void step_writer(struct writer *writer)
{
    if (writer->request != NULL && !writer->request->ended &&
        world.now_ms < writer->sent_ms + PATIENCE_MS)
        return;
    if (writer->key != NULL && has_succeeded(writer->request))
        writer->key->least = (uint32_t)max_u64(writer->key->least, writer->version);
    reset_writer(writer);
    struct worker *w = typed.writes && chance(4) ? world_any_worker() : NULL;

    if (w != NULL && worker_runs(w) && w->ring != NULL && !w->node->starving && !w->node->stopping)
        send_next(writer, w);
}

void typed_run(uint64_t ms)
{
    for (; ms > 0; ms--) {
        for (size_t i = 0; i < sizeof writers / sizeof *writers; i++)
            step_writer(&writers[i]);
        world_run(1);
        if (typed.each_ms != NULL)
            typed.each_ms();
    }
}

bool typed_await(const struct direct *d)
{
    uint64_t patience_ms = PATIENCE_MS;

    /* Flow control may let only one slice of a reply travel in each round trip. */
    if (!world.chaos && !typed.writes && world.profile.slice_bytes > 0)
        patience_ms +=
            REPLY_BYTES / world.profile.slice_bytes * (world.distance_ms + world.round_trip_ms + 2);

    for (uint32_t ms = 0; ms < patience_ms && !d->ended; ms++)
        typed_run(1);
    return has_succeeded(d);
}

void typed_stop_writes(void)
{
    typed.writes = false;
    for (size_t i = 0; i < sizeof writers / sizeof *writers; i++)
        reset_writer(&writers[i]);
}

/* Checking. */

static uint32_t leading_number(struct slice reply)
{
    return reply.data[1] == '-' ? 0 : (uint32_t)strtoul((const char *)reply.data + 1, NULL, 10);
}

uint32_t typed_count_booked(uint32_t booking)
{
    char rest[64];

    snprintf(rest, sizeof rest, "%s %s", typed_booking_key(booking, 1),
             typed_booking_key(booking, 2));
    return leading_number(direct_request(0, "EXISTS", typed_booking_key(booking, 0), rest));
}

static void check_key(struct typed_key *k, const char *property)
{
    static const char *const reads[][2] = {
        [DATA_STRING] = {"GET", ""},   [DATA_LIST] = {"LRANGE", "0 -1"},
        [DATA_SET] = {"SMEMBERS", ""}, [DATA_ZSET] = {"ZRANGE", "0 -1"},
        [DATA_HASH] = {"HVALS", ""},   [DATA_STREAM] = {"XRANGE", "- +"}};
    struct slice reply = direct_request(0, reads[k->type][0], k->name, reads[k->type][1]);
    uint32_t version = typed_version(k, &(struct data_head){.size = leading_number(reply)});

    if ((version < k->least || version > k->most) && !(version == 0 && k->expires && typed.evicts))
        world_fail("%s: %s has version %u, and not %u to %u", property, k->name, version, k->least,
                   k->most);
    for (uint32_t i = 0; i < version; i++)
        if (!typed_contains(reply, typed_member(k, i)))
            world_fail("%s: %s lacks member %u", property, k->name, i);
    k->least = k->most = version;
    k->deleted = version == 0;
    if (version > 0 &&
        typed_contains(direct_request(0, "PEXPIRETIME", k->name, ""), EXPIRY) != k->expires)
        world_fail("%s: %s has another TTL", property, k->name);
    if (version > 0 && k->type == DATA_HASH &&
        !typed_contains(direct_request(0, "HPEXPIRETIME", k->name, "FIELDS 1 0"), EXPIRY))
        world_fail("%s: a field of %s has lost its TTL", property, k->name);
    if (version > 0 && k->type == DATA_STREAM &&
        !typed_contains(direct_request(0, "XPENDING", k->name, "g"), "reader"))
        world_fail("%s: %s has lost its pending entry", property, k->name);
}

void typed_check(const char *property)
{
    /* A write can wait behind the long reply to a backup, and would change its key after the check. */
    progress_await(no_write_is_in_flight, "a write gets no reply");
    FOR_TYPED_KEYS (k)
        check_key(k, property);
    uint32_t counted = leading_number(direct_request(0, "DBSIZE", "", ""));
    uint32_t listed = leading_number(direct_request(0, "KEYS", "*", ""));

    if (counted != listed)
        world_fail("%s: DBSIZE is %u, but KEYS finds %u", property, counted, listed);
}

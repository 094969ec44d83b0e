/* Operations of the load generator: which key, which endpoint, what an answer means. */
#include "base/check.h"
#include "base/hash.h"
#include "load.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <string.h>

/* With zeros before it. snprintf() took a third of this program's time, on CPUs that it shares with the servers. */
static void put_digits(char *out, size_t count, uint64_t number, unsigned base)
{
    for (; count > 0; number /= base)
        out[--count] = "0123456789abcdef"[number % base];
}

size_t lane_key(const struct load *l, uint64_t number, char out[40])
{
    if (l->random) {
        memcpy(out, "k:000000000000", 15);
        put_digits(out + 2, 12, random_permute(number), 10);
        return 14;
    }
    if (number >= 1000000000000u)
        return (size_t)snprintf(out, 40, "key:%llu", (unsigned long long)number);
    memcpy(out, "key:000000000000", 17);
    put_digits(out + 4, 12, number, 10);
    return 16;
}

uint64_t lane_lease(const struct lane *lane)
{
    return lane->load->leases[lane->index % lane->load->lease_count];
}

uint16_t lane_slot(const struct load *l, uint64_t number)
{
    char key[40];

    return hash_crc16(key, lane_key(l, number, key)) % SLOTS;
}

/* A value begins with its number, so that a reader can tell that it is the right one. */
void lane_fill_value(struct load *l, uint64_t number)
{
    char digits[16];

    if (l->documents) {
        l->value_bytes = (uint32_t)document_fill(number, l->value);
        return;
    }
    if (l->random) {
        random_fill_value(number, rand_next(&l->rand), l->value, l->value_bytes);
        return;
    }
    put_digits(digits, sizeof digits, number, 16);
    memcpy(l->value, digits, l->value_bytes < 16 ? l->value_bytes : 16);
}

bool lane_value_good(const struct load *l, uint64_t number, const uint8_t *value, size_t len)
{
    char digits[16];

    if (l->documents)
        return document_good(number, value, len);
    if (l->random)
        return len == l->value_bytes && random_value_good(number, value, len);
    put_digits(digits, sizeof digits, number, 16);
    return len == l->value_bytes && memcmp(value, digits, len < 16 ? len : 16) == 0;
}

void lane_moved(struct load *l, uint16_t slot, const char *host, uint16_t port)
{
    uint16_t e = 0;

    while (e < l->endpoint_count &&
           (l->endpoints[e].port != port || strcmp(l->endpoints[e].host, host) != 0))
        e++;
    if (e == l->endpoint_count) {
        if (e == LOAD_ENDPOINTS)
            return;
        snprintf(l->endpoints[e].host, sizeof l->endpoints[e].host, "%s", host);
        l->endpoints[e].port = port;
        l->endpoint_count++;
    }
    l->slot_owner[slot] = e;
}

/* The endpoint for an operation: the slot's owner, or the lane's own; another one while that is bad. */
static uint16_t route(const struct op *op)
{
    const struct load *l = op->lane->load;
    uint64_t now = loop_now_us(l->loop);
    uint16_t e = l->cluster ? l->slot_owner[lane_slot(l, op->number)]
                            : (uint16_t)(op->lane->index % l->endpoint_count);

    for (uint16_t i = 0; i < l->endpoint_count; i++) {
        uint16_t other = (uint16_t)((e + i * (1 + op->attempts % 2)) % l->endpoint_count);

        if (l->endpoints[other].bad_until_us <= now)
            return other;
    }
    /* All have failed, as when the disk they share stalls: the one that has failed the least. */
    for (uint16_t i = 0; i < l->endpoint_count; i++)
        if (l->endpoints[i].bad_until_us < l->endpoints[e].bad_until_us)
            e = i;
    return e;
}

static void list_again(struct op *op)
{
    struct load *l = op->lane->load;

    if (op->listed)
        return;
    op->listed = true;
    op->next = l->again;
    l->again = op;
}

void lane_send(struct op *op)
{
    struct load *l = op->lane->load;
    struct conn *c = conn_get(op->lane, route(op));

    op->sent_us = loop_now_us(l->loop);
    if (c == NULL) {
        list_again(op);
        return;
    }
    l->protocol->send(c, op);
    conn_flush_later(c);
}

void lane_send_again(struct load *l)
{
    struct op *op, *list = l->again;

    l->again = NULL;
    while ((op = list) != NULL) {
        list = op->next;
        op->listed = false;
        lane_send(op);
    }
}

static bool more(struct load *l)
{
    if (l->stopping)
        return false;
    if (l->filling)
        return l->next_fill < l->keys;
    if (l->verifying) {
        while (l->verify_next < l->next_unique &&
               !(l->acknowledged[l->verify_next / 8] & 1u << l->verify_next % 8))
            l->verify_next++;
        return l->verify_next < l->next_unique;
    }
    if (l->enough || (l->unique && l->next_unique >= l->keys))
        return false;
    if (l->requests != 0 && l->issued >= l->requests)
        return false;
    return l->seconds == 0 || loop_now_us(l->loop) < l->start_us + (uint64_t)(l->seconds * 1000000);
}

uint64_t lane_due_us(const struct load *l)
{
    return l->start_us + l->issued * 1000000 / l->rate;
}

static bool take_token(struct load *l)
{
    if (l->rate == 0 || l->filling || l->verifying)
        return true;
    if (l->open_loop)
        return lane_due_us(l) <= loop_now_us(l->loop);
    if (l->tokens < 1)
        return false;
    l->tokens -= 1;
    return true;
}

/* Any key; but a client that knows the slots sends a batch to one of their owners, as redis-benchmark does. */
static uint64_t any_key(struct load *l, const struct op *op)
{
    const struct op *first = op->lane->ops;
    uint64_t number;

    do
        number = l->zipf ? random_zipf(&l->rand, l->keys) : rand_below(&l->rand, l->keys);
    while (l->cluster && op != first &&
           l->slot_owner[lane_slot(l, number)] != l->slot_owner[lane_slot(l, first->number)]);
    return number;
}

static void make(struct load *l, struct op *op)
{
    op->kind = OP_SET;
    op->attempts = 0;
    op->unlocking = false;
    op->keys = 1;
    op->start_us = loop_now_us(l->loop);
    if (l->open_loop && !l->filling && !l->verifying)
        op->start_us = lane_due_us(l);
    if (l->filling) {
        op->number = l->next_fill++;
    } else if (l->verifying) {
        op->number = l->verify_next++;
        op->kind = OP_GET;
    } else if (l->unique) {
        uint64_t left = l->keys - l->next_unique;

        op->keys = left < l->repeat ? (uint32_t)left : l->repeat;
        op->number = l->next_unique;
        l->next_unique += op->keys;
    } else {
        op->keys = l->repeat;
        op->number = any_key(l, op);
        if (rand_below(&l->rand, 100) >= l->set_share)
            op->kind = OP_GET;
    }
    l->issued++;
}

static void finish(struct lane *lane)
{
    if (lane->stopped)
        return;
    lane->stopped = true;
    if (--lane->load->lanes_running == 0)
        loop_stop(lane->load->loop);
}

void lane_resume(struct lane *lane)
{
    struct load *l = lane->load;
    struct op *batch[LOAD_DEPTH + 1];
    uint32_t n = 0;

    if (lane->stopped || lane->in_flight > 0)
        return;
    while (n < l->depth && more(l)) {
        if (!take_token(l))
            break;
        batch[n] = &lane->ops[n];
        batch[n]->lane = lane;
        make(l, batch[n++]);
    }
    if (n == 0) {
        if (!more(l))
            finish(lane);
        return;
    }
    if (l->wait_replicas > 0 && !l->filling && !l->verifying) {
        lane->ops[n] = lane->ops[n - 1]; /* to the same server */
        batch[n] = &lane->ops[n];
        batch[n++]->kind = OP_WAIT;
    }
    lane->in_flight = n;
    for (uint32_t i = 0; i < n; i++)
        lane_send(batch[i]);
}

void lane_start(struct lane *lane)
{
    lane->stopped = false;
    lane->in_flight = 0;
    lane->last_success_us = loop_now_us(lane->load->loop);
    lane_resume(lane);
}

static void note_gap(struct load *l, struct gap gap)
{
    uint32_t at = LOAD_GAPS - 1;

    if (gap.us <= l->gaps[at].us)
        return;
    for (; at > 0 && l->gaps[at - 1].us < gap.us; at--)
        l->gaps[at] = l->gaps[at - 1];
    l->gaps[at] = gap;
}

static void succeeded(struct op *op, uint64_t now)
{
    struct load *l = op->lane->load;

    if (op->kind != OP_SET || l->filling || l->verifying)
        return;
    note_gap(l, (struct gap){l->last_success_us - l->start_us, now - l->last_success_us});
    l->last_success_us = now;
    if ((now - l->start_us) / LOAD_STEP_US < LOAD_STEPS)
        l->timeline[(now - l->start_us) / LOAD_STEP_US]++;
    if (now - op->lane->last_success_us > op->lane->longest_gap_us)
        op->lane->longest_gap_us = now - op->lane->last_success_us;
    op->lane->last_success_us = now;
    for (uint64_t n = op->number; l->unique && n < op->number + op->keys; n++)
        l->acknowledged[n / 8] |= (uint8_t)(1u << n % 8);
}

/* With WAIT, what the batch wrote counts when its WAIT is answered. */
static void count(struct op *op, enum op_result result, uint64_t now)
{
    struct load *l = op->lane->load;
    struct counts *c = op->kind == OP_GET ? &l->get : &l->set;

    if (l->filling)
        return;
    if (l->verifying) {
        l->lost += result == RESULT_MISSING;
        if (result == RESULT_ERROR)
            c->failed++;
        return;
    }
    if (result == RESULT_ERROR) {
        c->failed++;
        return;
    }
    if (op->kind == OP_SET && l->wait_replicas > 0)
        return;
    if (op->kind == OP_WAIT) {
        for (uint64_t i = 0; (int64_t)i < op - op->lane->ops; i++) {
            hist_add(&c->latency, now - op->start_us);
            c->ok++;
        }
        return;
    }
    hist_add(&c->latency, now - op->start_us);
    if (result == RESULT_MISSING)
        c->missing++;
    else
        c->ok++;
}

void lane_done(struct op *op, enum op_result result)
{
    struct lane *lane = op->lane;
    struct load *l = lane->load;
    uint64_t now = loop_now_us(l->loop);
    struct counts *c = op->kind == OP_GET ? &l->get : &l->set;

    if (op->kind == OP_MAP) {
        l->map_asked = false; /* if that failed, the next MOVED asks again */
        return;
    }
    c->moved += result == RESULT_MOVED;
    if (result == RESULT_MOVED && l->cluster && now < op->start_us + l->patience_us) {
        list_again(op);
        return;
    }
    if (result == RESULT_RETRY || result == RESULT_MOVED) {
        if (l->retry && op->kind != OP_WAIT && now < op->start_us + l->patience_us) {
            c->retried++;
            op->attempts++;
            list_again(op);
            return;
        }
        result = RESULT_ERROR;
    }
    if (result == RESULT_OK && l->lease_count > 0 && op->kind == OP_SET && !op->unlocking) {
        op->unlocking = true;
        lane_send(op);
        return;
    }
    if (result == RESULT_OK)
        succeeded(op, now);
    count(op, result, now);
    if (--lane->in_flight == 0)
        lane_resume(lane);
}

/* A sequential model of Redis for the commands that the clients send. It shares no code with core/linearizable/data.
 * The time may step back, so a key may have expired at any time that the database has had. An expired key is gone for good. */
#include "tests/group/history.h"

#include "base/check.h"
#include "core/protocol.h"
#include "tests/group/world.h"

#include <stdio.h>

struct slice model_key_name(uint32_t key)
{
    ASSERT(key < KEYS);
    return slice_of(&"abcd"[key], 1);
}

uint32_t model_arguments(const struct command *c, struct slice argv[6])
{
    /* After the name, k and o are the keys, v is the value and t the TTL. */
    static const char *const forms[][6] = {
        [COMMAND_GET] = {"GET", "k"},
        [COMMAND_MGET] = {"MGET", "k", "o"},
        [COMMAND_SET] = {"SET", "k", "v"},
        [COMMAND_SET_PX] = {"SET", "k", "v", "PX", "t"},
        [COMMAND_LOCK] = {"SET", "k", "v", "NX", "PX", "t"},
        [COMMAND_SETNX] = {"SETNX", "k", "v"},
        [COMMAND_MSET] = {"MSET", "k", "v", "o", "v"},
        [COMMAND_INCR] = {"INCR", "k"},
        [COMMAND_APPEND] = {"APPEND", "k", "v"},
        [COMMAND_GETDEL] = {"GETDEL", "k"},
        [COMMAND_DEL] = {"DEL", "k"},
        [COMMAND_FLUSHDB] = {"FLUSHDB"},
        [COMMAND_BROKEN] = {"BROKEN"},
    };
    static char ttl[16];
    uint32_t argc = 0;

    for (const char *word; argc < 6 && (word = forms[c->kind][argc]) != NULL; argc++) {
        if (*word == 'k' || *word == 'o')
            argv[argc] = model_key_name(*word == 'k' ? c->key : c->other_key);
        else if (*word == 't')
            argv[argc] = slice_of(ttl, (size_t)snprintf(ttl, sizeof ttl, "%u", c->ttl_ms));
        else
            argv[argc] = *word == 'v' ? c->value : slice_str(word);
    }
    return argc;
}

static bool fails(const struct op *op)
{
    for (uint32_t i = 0; i < op->count; i++)
        if (op->commands[i].kind == COMMAND_BROKEN)
            return true;
    return false;
}

static bool aborted(const struct execution *e)
{
    return e->op->watch != NULL && slice_equal(e->reply, slice_str("*-1\r\n"));
}

static uint32_t keys_seen(const struct execution *e)
{
    const struct op *op = e->op;
    uint32_t keys = op->watch != NULL || op->kind == DATA_REQUEST_WATCH ? 1u << op->watched_key : 0;

    if (aborted(e))
        return keys;
    if (fails(op))
        return 0;
    for (const struct command *c = op->commands; c < op->commands + op->count; c++) {
        if (c->kind != COMMAND_FLUSHDB)
            keys |= 1u << c->key;
        if (c->kind == COMMAND_MGET || c->kind == COMMAND_MSET)
            keys |= 1u << c->other_key;
    }
    return keys;
}

void model_expiries(const struct model *m, const struct execution *e, uint32_t *may, uint32_t *must)
{
    uint32_t seen = keys_seen(e);

    *may = *must = 0;
    for (uint32_t k = 0; k < KEYS; k++) {
        if (m->keys[k].expiry_ms == 0 || !(seen >> k & 1))
            continue;
        *may |= (uint32_t)(e->latest_ms > m->keys[k].expiry_ms) << k;
        *must |= (uint32_t)(e->earliest_ms > m->keys[k].expiry_ms) << k;
    }
}

static void change(struct model *m, uint32_t key, struct model_key to)
{
    if (m->keys[key].value.len == 0 && to.value.len == 0)
        return;
    m->keys[key] = to;
    for (struct model_slot *s = m->slots; s < m->slots + OPEN_SLOTS; s++)
        if (s->watched_key == key)
            s->watch_intact = false;
}

/* Each expect function consumes the start of the reply, if that is what it expects. */
static bool expect(struct slice *reply, struct slice bytes)
{
    if (reply->len < bytes.len || !slice_equal(slice_of(reply->data, bytes.len), bytes))
        return false;
    *reply = slice_of(reply->data + bytes.len, reply->len - bytes.len);
    return true;
}

static bool expect_number(struct slice *reply, char type, long long number)
{
    char text[32];

    return expect(reply,
                  slice_of(text, (size_t)snprintf(text, sizeof text, "%c%lld\r\n", type, number)));
}

static bool expect_value(struct slice *reply, struct slice value)
{
    if (value.len == 0)
        return expect_number(reply, '$', -1);
    return expect_number(reply, '$', (long long)value.len) && expect(reply, value) &&
           expect(reply, slice_str("\r\n"));
}

static bool increment(struct model *m, uint32_t key, struct slice *reply)
{
    struct model_key k = m->keys[key];
    long long number = 0;
    char text[24];

    for (size_t i = 0; i < k.value.len; i++) {
        if (k.value.data[i] < '0' || k.value.data[i] > '9')
            return expect(reply, slice_str("-ERR value is not an integer or out of range\r\n"));
        number = 10 * number + (k.value.data[i] - '0');
    }
    snprintf(text, sizeof text, "%lld", ++number);
    k.value = history_save(slice_str(text), slice_of(NULL, 0));
    change(m, key, k);
    return expect_number(reply, ':', number);
}

static bool run_command(struct model *m, const struct execution *e, const struct command *c,
                        struct slice *reply)
{
    struct model_key old = m->keys[c->key], fresh = {.value = c->value}, none = {0};
    struct slice ok = slice_str("+OK\r\n");
    bool exists = old.value.len > 0;

    switch (c->kind) {
    case COMMAND_GET:
        return expect_value(reply, old.value);
    case COMMAND_MGET:
        return expect_number(reply, '*', 2) && expect_value(reply, old.value) &&
               expect_value(reply, m->keys[c->other_key].value);
    case COMMAND_MSET:
    case COMMAND_SET:
        change(m, c->key, fresh);
        change(m, c->kind == COMMAND_MSET ? c->other_key : c->key, fresh);
        return expect(reply, ok);
    case COMMAND_LOCK:
    case COMMAND_SET_PX:
        if (exists && c->kind == COMMAND_LOCK)
            return expect_value(reply, none.value);
        change(m, c->key, (struct model_key){c->value, e->earliest_ms + c->ttl_ms});
        return expect(reply, ok);
    case COMMAND_SETNX:
        if (!exists)
            change(m, c->key, fresh);
        return expect_number(reply, ':', !exists);
    case COMMAND_INCR:
        return increment(m, c->key, reply);
    case COMMAND_APPEND:
        old.value = history_save(old.value, c->value);
        change(m, c->key, old);
        return expect_number(reply, ':', (long long)old.value.len);
    case COMMAND_GETDEL:
        change(m, c->key, none);
        return expect_value(reply, old.value);
    case COMMAND_DEL:
        change(m, c->key, none);
        return expect_number(reply, ':', exists);
    case COMMAND_FLUSHDB:
        for (uint32_t k = 0; k < KEYS; k++)
            change(m, k, none);
        for (struct model_slot *s = m->slots; s < m->slots + OPEN_SLOTS; s++)
            s->watch_flushed |= s->watch_intact && !s->watch_existed;
        return expect(reply, ok);
    default:
        UNREACHABLE();
    }
}

bool model_run(struct model *m, const struct execution *e, uint32_t slot, uint32_t expired,
               bool knows_watch)
{
    const struct op *op = e->op;
    struct model_slot *s = &m->slots[slot];
    struct slice reply = e->reply;

    for (uint32_t k = 0; k < KEYS; k++)
        if (expired >> k & 1)
            change(m, k, (struct model_key){0});
    struct model_slot watch = *s;

    s->last_op = op->number;
    if (op->kind == DATA_REQUEST_WATCH) {
        s->watched_key = op->watched_key;
        s->watch_intact = true;
        s->watch_flushed = false;
        s->watch_existed = m->keys[op->watched_key].value.len > 0;
        return reply.len == 1 + DATA_WATCH_BYTES &&
               reply.data[DATA_WATCH_BYTES] == s->watch_existed;
    }
    if (op->watch != NULL)
        *s = (struct model_slot){.last_op = op->number};
    /* core/linearizable/data/data.h lets the watch of an absent key fail at another leader after a FLUSHDB. */
    if (aborted(e))
        return !knows_watch || !watch.watch_intact || watch.watch_flushed ||
               (!watch.watch_existed && !model_names_deletions());
    if (op->watch != NULL && knows_watch && !watch.watch_intact)
        return false;
    if (fails(op))
        return expect(&reply, slice_str("-ERR "));
    if (op->kind == DATA_REQUEST_EXEC && !expect_number(&reply, '*', op->count))
        return false;
    for (uint32_t i = 0; i < op->count; i++)
        if (!run_command(m, e, &op->commands[i], &reply))
            return false;
    return reply.len == 0;
}

bool model_names_deletions(void)
{
    return world.protocol == 0 || world.protocol >= PROTOCOL_NAMED_DELETIONS;
}

bool model_equal(const struct model *a, const struct model *b)
{
    for (uint32_t k = 0; k < KEYS; k++)
        if (!slice_equal(a->keys[k].value, b->keys[k].value) ||
            a->keys[k].expiry_ms != b->keys[k].expiry_ms)
            return false;
    return memcmp(a->slots, b->slots, sizeof a->slots) == 0;
}

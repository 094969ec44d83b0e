/* What one Redis server does with the commands of txn.h. The model consumes a reply instead of producing one, because
 * the order of a set's members and the moment of an expiry are open. */
#include "tests/group/history.h"
#include "tests/group/txn.h"

#include "base/check.h"

#include <stdio.h>

struct run {
    struct txn_model *model;
    const struct txn_point *point;
    struct slice rest; /* of the reply */
    bool matches;
    const char *failure; /* of the whole transaction */
};

static const struct {
    bool writes;
    const char *words;
} commands[] = {
#define X(name, writes, words) {writes, words},
    TXN_COMMAND_TABLE(X)
#undef X
};

const char *txn_words(enum txn_command_kind kind)
{
    return commands[kind].words;
}

bool txn_command_writes(enum txn_command_kind kind)
{
    return commands[kind].writes;
}

uint32_t txn_command_keys(const struct txn_command *c)
{
    const char *words = txn_words(c->kind);

    return (strstr(words, " k") != NULL ? 1u << c->key : 0) |
           (strstr(words, " o") != NULL ? 1u << c->other : 0);
}

struct slice txn_value(uint16_t value)
{
    static const size_t padding[] = {0, 0, 1400, TXN_VALUE_BYTES - 100};
    static char text[TXN_VALUE_BYTES];
    size_t len = (size_t)snprintf(text, sizeof text, "%u", value);

    memset(text + len, 'A' + value % 26, padding[value % 4]);
    return slice_of(text, len + padding[value % 4]);
}

/* Replies. */

static void expect(struct run *r, struct slice bytes)
{
    r->matches &= slice_has_prefix(r->rest, bytes);
    if (r->matches)
        slice_skip(&r->rest, bytes.len);
}

static void expect_line(struct run *r, const char *type, const char *text)
{
    expect(r, slice_str(type));
    expect(r, slice_str(text));
    expect(r, slice_str("\r\n"));
}

static uint32_t take_number(struct run *r, const char *type)
{
    uint32_t number = 0;

    expect(r, slice_str(type));
    for (; r->rest.len > 0 && r->rest.data[0] >= '0' && r->rest.data[0] <= '9';
         slice_skip(&r->rest, 1))
        number = 10 * number + r->rest.data[0] - '0';
    expect(r, slice_str("\r\n"));
    return number;
}

static void expect_number(struct run *r, const char *type, uint32_t number)
{
    if (take_number(r, type) != number)
        r->matches = false;
}

static struct slice take_bulk(struct run *r)
{
    struct slice bytes = slice_str("?");

    if (!slice_take(&r->rest, take_number(r, "$"), &bytes) || bytes.len == 0)
        r->matches = false;
    expect(r, slice_str("\r\n"));
    return r->matches ? bytes : slice_str("?");
}

static void expect_value(struct run *r, uint16_t value)
{
    if (!slice_equal(take_bulk(r), txn_value(value)))
        r->matches = false;
}

static void expect_first(struct run *r, const struct txn_key *k)
{
    if (k->count == 0)
        expect_line(r, "$", "-1");
    else
        expect_value(r, k->items[0]);
}

/* Returns the key's bit. */
static uint32_t take_name(struct run *r)
{
    uint32_t key = (uint32_t)take_bulk(r).data[0] - 'a';

    r->matches &= key < TXN_KEYS;
    return r->matches ? 1u << key : 0;
}

/* Keys. */

static void replace(struct run *r, struct txn_key *k, const struct txn_key *from)
{
    if (k->count == 0 && from->count == 0)
        return;
    *k = *from;
    k->changer = r->point;
    k->expired = false;
}

static bool erase(struct run *r, struct txn_key *k)
{
    bool existed = k->count > 0;

    replace(r, k, &(struct txn_key){0});
    return existed;
}

static void set(struct run *r, struct txn_key *k, uint16_t value, uint64_t expiry_ms)
{
    replace(r, k, &(struct txn_key){.count = 1, .items = {value}, .expiry_ms = expiry_ms});
}

static void insert(struct run *r, struct txn_key *k, uint32_t at, uint16_t value)
{
    ASSERT(k->count < TXN_ITEMS);
    memmove(k->items + at + 1, k->items + at, (k->count++ - at) * sizeof *k->items);
    k->items[at] = value;
    k->changer = r->point;
    k->expired = false;
}

static void remove_at(struct run *r, struct txn_key *k, uint32_t at)
{
    memmove(k->items + at, k->items + at + 1, (--k->count - at) * sizeof *k->items);
    k->items[k->count] = 0;
    k->changer = r->point;
    if (k->count == 0)
        k->expiry_ms = 0;
}

/* A set's items are sorted. */
static bool find_member(const struct txn_key *k, uint16_t value, uint32_t *at)
{
    for (*at = 0; *at < k->count && k->items[*at] < value;)
        ++*at;
    return *at < k->count && k->items[*at] == value;
}

static bool add_member(struct run *r, struct txn_key *k, uint16_t value)
{
    uint32_t at;

    if (find_member(k, value, &at))
        return false;
    insert(r, k, at, value);
    return true;
}

static uint32_t existing(const struct txn_model *m)
{
    uint32_t keys = 0;

    for (uint32_t k = 0; k < TXN_KEYS; k++)
        keys |= (uint32_t)(m->keys[k].count > 0) << k;
    return keys;
}

static uint32_t overdue(const struct txn_model *m, const struct txn_point *p)
{
    uint32_t keys = 0;

    for (uint32_t k = 0; k < TXN_KEYS; k++)
        keys |= (uint32_t)(m->keys[k].expiry_ms != 0 && m->keys[k].expiry_ms < p->latest_ms) << k;
    return keys;
}

uint32_t txn_model_may_expire(const struct txn_model *m, const struct txn_point *p)
{
    uint32_t keys = 0;

    for (uint32_t i = 0; i < p->txn->count; i++)
        keys |= txn_command_keys(&p->txn->commands[i]);
    return keys & overdue(m, p);
}

static void expire(struct txn_model *m, uint32_t keys)
{
    for (uint32_t k = 0; k < TXN_KEYS; k++)
        if (keys >> k & 1)
            m->keys[k] = (struct txn_key){.changer = m->keys[k].changer, .expired = true};
}

/* Commands. */

static void list_members(struct run *r, const struct txn_key *k)
{
    bool seen[TXN_ITEMS] = {0};

    expect_number(r, "*", k->count);
    for (uint32_t left = k->count; left > 0 && r->matches; left--) {
        struct slice member = take_bulk(r);
        uint32_t i = 0;

        while (i < k->count && (seen[i] || !slice_equal(member, txn_value(k->items[i]))))
            i++;
        r->matches &= i < k->count;
        seen[r->matches ? i : 0] = true;
    }
}

/* KEYS and DBSIZE delete no key, so they say nothing about one that is overdue. */
static void list_keys(struct run *r, bool names)
{
    uint32_t most = existing(r->model), least = most & ~overdue(r->model, r->point), seen = 0;
    int count = (int)take_number(r, names ? "*" : ":");

    r->matches &= count >= __builtin_popcount(least) && count <= __builtin_popcount(most);
    for (int i = 0; names && i < count && r->matches; i++)
        seen |= take_name(r);
    if (names && (__builtin_popcount(seen) != count || (least & ~seen) != 0 || (seen & ~most) != 0))
        r->matches = false;
}

static void run_read(struct run *r, const struct txn_command *c)
{
    const struct txn_key *k = &r->model->keys[c->key], *other = &r->model->keys[c->other];

    switch (c->kind) {
    case TXN_DO_GET:
        expect_first(r, k);
        break;
    case TXN_DO_MGET:
        expect_number(r, "*", 2);
        expect_first(r, k);
        expect_first(r, other);
        break;
    case TXN_DO_LRANGE:
        expect_number(r, "*", k->count);
        for (uint32_t i = 0; i < k->count; i++)
            expect_value(r, k->items[i]);
        break;
    case TXN_DO_SMEMBERS:
        list_members(r, k);
        break;
    case TXN_DO_EXISTS:
        expect_number(r, ":", (uint32_t)(k->count > 0) + (other->count > 0));
        break;
    case TXN_DO_SCRIPT_EXISTS:
        expect_number(r, ":", (uint32_t)r->model->has_script);
        break;
    case TXN_DO_ABORT:
        r->failure = (k->count + other->count) % 2 == 0 ? TXN_ABORTED_EVEN : TXN_ABORTED_ODD;
        break;
    default:
        list_keys(r, c->kind == TXN_DO_KEYS);
    }
}

static void pop(struct run *r, struct txn_key *from, struct txn_key *to)
{
    expect_first(r, from);
    if (from->count == 0)
        return;
    if (to != NULL)
        insert(r, to, to->count, from->items[0]);
    remove_at(r, from, 0);
}

/* A blocking command has a point only when it has something to return. A waiter gets the key that has woken it. */
static void run_on_collection(struct run *r, const struct txn_command *c)
{
    struct txn_key *k = &r->model->keys[c->key], *other = &r->model->keys[c->other];
    uint32_t at;

    switch (c->kind) {
    case TXN_DO_RPUSH:
        insert(r, k, k->count, c->value);
        expect_number(r, ":", k->count);
        break;
    case TXN_DO_BLPOP:
        expect_number(r, "*", 2);
        at = take_name(r);
        r->matches &= (at & txn_command_keys(c)) != 0;
        pop(r, at == 1u << c->key ? k : other, NULL);
        break;
    case TXN_DO_SADD:
        expect_number(r, ":", add_member(r, k, c->value));
        break;
    case TXN_DO_SMOVE:
        expect_number(r, ":", find_member(k, c->value, &at));
        if (k != other && find_member(k, c->value, &at)) {
            remove_at(r, k, at);
            add_member(r, other, c->value);
        }
        break;
    case TXN_DO_SUNIONSTORE:
        for (uint32_t i = 0; i < other->count; i++)
            add_member(r, k, other->items[i]);
        k->expiry_ms = 0;
        expect_number(r, ":", k->count);
        break;
    default:
        pop(r, k, c->kind == TXN_DO_LPOP ? NULL : other);
    }
}

static void run_write(struct run *r, const struct txn_command *c)
{
    struct txn_key *k = &r->model->keys[c->key], *other = &r->model->keys[c->other];
    uint64_t expiry_ms = r->point->earliest_ms + c->number;
    bool exists = k->count > 0;
    int64_t reply = -1; /* OK */

    switch (c->kind) {
    case TXN_DO_SET:
    case TXN_DO_SET_PX:
        set(r, k, c->value, c->kind == TXN_DO_SET_PX ? expiry_ms : 0);
        break;
    case TXN_DO_MSETNX:
        reply = !exists && other->count == 0;
        if (reply == 0)
            break;
        /* fall through */
    case TXN_DO_MSET:
        set(r, k, c->value, 0);
        set(r, other, c->value, 0);
        break;
    case TXN_DO_RENAME:
        if (!exists) {
            expect_line(r, "-", "ERR no such key");
            return;
        }
        replace(r, other, k);
        erase(r, k);
        break;
    case TXN_DO_COPY:
        reply = exists;
        if (exists)
            replace(r, other, k);
        break;
    case TXN_DO_PEXPIRE:
        reply = exists;
        k->expiry_ms = exists ? expiry_ms : 0;
        k->changer = exists ? r->point : k->changer;
        break;
    case TXN_DO_DEL:
        reply = erase(r, k);
        reply += erase(r, other);
        break;
    case TXN_DO_FLUSHDB:
        expire(r->model, overdue(r->model, r->point)); /* it may be no change of these */
        for (uint32_t i = 0; i < TXN_KEYS; i++)
            erase(r, &r->model->keys[i]);
        r->model->flusher = r->point;
        break;
    case TXN_DO_SCRIPT_LOAD:
    case TXN_DO_SCRIPT_FLUSH:
        r->model->has_script = c->kind == TXN_DO_SCRIPT_LOAD;
        break;
    default:
        run_on_collection(r, c);
        return;
    }
    if (reply < 0)
        expect_line(r, "+", "OK");
    else
        expect_number(r, ":", (uint32_t)reply);
}

/* Transactions. */

/* Had a client been told of this change by this tick? */
static bool is_settled(const struct txn_point *changer, uint32_t tick)
{
    return changer == NULL ||
           (changer->txn->outcome == TXN_ANSWERED && changer->txn->replied < tick);
}

/* An iteration returns every key that exists throughout, and none that is absent throughout. */
static bool explains_scan(const struct txn_model *m, const struct txn_point *p)
{
    uint32_t wrong = (existing(m) ^ p->txn->keys) & ~overdue(m, p);

    for (uint32_t k = 0; k < TXN_KEYS; k++)
        if (wrong >> k & 1 && !m->keys[k].expired &&
            is_settled(m->keys[k].changer, p->txn->submitted))
            return false;
    return true;
}

/* A change after the WATCH must abort. So may one that races it, or an expiry. At another leader, so may a FLUSHDB
 * while the key is absent. */
static bool explains_watch(const struct txn_model *m, const struct txn *watch, bool aborted)
{
    bool must = false, may = false;

    for (uint32_t i = 0; i < TXN_KEYS; i++) {
        const struct txn_key *k = &m->keys[i];

        if (!(watch->keys >> i & 1))
            continue;
        must |= k->changer != NULL && k->changer->tick > watch->replied;
        may |= k->expired || k->expiry_ms != 0 || !is_settled(k->changer, watch->submitted);
        may |= k->count == 0 &&
               (!is_settled(m->flusher, watch->submitted) || !model_names_deletions());
    }
    return aborted ? may : !must;
}

bool txn_model_run(struct txn_model *m, const struct txn_point *p, uint32_t expired)
{
    const struct txn *t = p->txn;
    bool aborted = t->watch != NULL && slice_equal(p->reply, slice_str("*-1\r\n"));

    if (t->kind == TXN_SCAN)
        return explains_scan(m, p);
    if (t->watch != NULL && !explains_watch(m, t->watch, aborted))
        return false;
    if (aborted)
        return true;
    struct txn_model after = *m;
    struct run r = {&after, p, p->reply, true, NULL};

    if (t->kind == TXN_EVALSHA && !m->has_script)
        r.failure = TXN_NO_SCRIPT;
    if (t->kind != TXN_COMMAND)
        expect_number(&r, "*", t->count);
    for (uint32_t i = 0; i < t->count && r.failure == NULL; i++) {
        const struct txn_command *c = &t->commands[i];

        expire(&after, expired & txn_command_keys(c));
        expired &= ~txn_command_keys(c);
        (txn_command_writes(c->kind) ? run_write : run_read)(&r, c);
    }
    if (r.failure != NULL) {
        r.rest = p->reply;
        r.matches = true;
        expect_line(&r, "-", r.failure);
    } else {
        *m = after;
    }
    return r.matches && r.rest.len == 0;
}

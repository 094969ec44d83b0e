/* Asks for the leases of keys with CW.LEASE OF. See leases.h. */
#include "tools/move/copy/leases.h"

#define QUERY_KEYS  1024
#define QUERY_BYTES ((size_t)128 << 10)

static bool may_have_leases(const struct server *s)
{
    return s->clockwise && !s->available && !s->lacks_leases;
}

void leases_add(struct leases *l, struct slice name)
{
    if (may_have_leases(l->server))
        copy_append(l->copy, &l->names, &name, sizeof name);
}

static void take_refusal(struct leases *l, const struct reply *reply)
{
    struct copy *c = l->copy;

    l->server->lacks_leases = true;
    if (server_refuses(reply) || server_needs_upgrade(reply) ||
        reply_is_error(reply, "ERR unknown subcommand"))
        copy_note(c,
                  "cannot tell which keys of database %u have a lease, so a copy of such a key "
                  "never expires; that needs release 0.5.0 on all nodes, and +cw.lease|of",
                  l->server->database);
    else if (!reply_is_error(reply, "ERR a key of a sharded database cannot have a lease"))
        copy_fail(c, COPY_STOP, "cannot read the leases of keys: %s", c->why);
}

static void query(struct leases *l)
{
    struct slice words[2 + QUERY_KEYS] = {slice_str("CW.LEASE"), slice_str("OF")};
    const struct reply *reply;
    size_t count = 0;

    for (size_t bytes = 0; count < QUERY_KEYS && bytes < QUERY_BYTES && buf_len(&l->names) > 0;
         count++) {
        memcpy(&words[2 + count], buf_head(&l->names), sizeof *words);
        buf_consume(&l->names, sizeof *words);
        bytes += words[2 + count].len;
    }
    ASSERT(count > 0);
    if (copy_call(l->copy, &l->server->lookup, 2 + count, words, &reply) != COPY_OK)
        take_refusal(l, reply);
    else if (reply->span != 1 + count)
        copy_fail(l->copy, COPY_STOP, "%s sent an unexpected reply", l->server->pipe.address);
    for (uint32_t i = 1; i < reply->span; i++) {
        uint8_t result = reply[i].type == REPLY_NIL ? COPY_GONE
                         : reply[i].number != 0     ? COPY_LEASED
                                                    : COPY_OK;

        copy_append(l->copy, &l->results, &result, 1);
    }
}

enum copy_result leases_take(struct leases *l)
{
    if (buf_len(&l->results) == 0 && may_have_leases(l->server) && l->copy->stop[0] == 0)
        query(l);
    if (l->copy->stop[0] != 0)
        return COPY_STOP;
    if (buf_len(&l->results) == 0)
        return COPY_OK;
    enum copy_result result = *buf_head(&l->results);

    buf_consume(&l->results, 1);
    return result;
}

void leases_free(struct leases *l)
{
    buf_free(&l->names);
    buf_free(&l->results);
}

enum copy_result leases_check(struct copy *c, struct server *s, struct slice name)
{
    struct leases l = {.copy = c, .server = s};

    leases_add(&l, name);
    enum copy_result result = leases_take(&l);

    leases_free(&l);
    return result;
}

uint64_t leases_count_unleased(struct copy *c, struct server *s)
{
    struct leases l = {.copy = c, .server = s};
    struct copy_scan scan = {.pipe = &s->pipe};
    const struct reply *keys;
    uint64_t count = 0;

    while (copy_scan(c, &scan, &keys)) {
        for (uint32_t i = 1; i < keys->span; i++)
            leases_add(&l, keys[i].text);
        for (uint32_t i = 1; i < keys->span; i++)
            count += leases_take(&l) == COPY_OK;
    }
    leases_free(&l);
    return count;
}

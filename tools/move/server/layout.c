/* Finds where the keys of a source are: on which primaries, and in which databases. */
#include "tools/move/server/server.h"

#include "base/err.h"
#include "core/limits.h"
#include "core/ring/position.h"

#include <stdio.h>
#include <stdlib.h>

#define NO_OWNER      UINT16_MAX
#define MAX_DATABASES 4096 /* that are selected one by one */

static int out_of_memory(struct server *s)
{
    return server_fail(s, -ERR_NOMEM, "%s", err_text(-ERR_NOMEM));
}

struct layout_address layout_address_of(struct slice host, struct slice port)
{
    struct layout_address address = {0};

    snprintf(address.host, sizeof address.host, "%.*s", (int)host.len, (const char *)host.data);
    snprintf(address.port, sizeof address.port, "%.*s", (int)port.len, (const char *)port.data);
    return address;
}

/* Slots. */

static int find_primary(struct server *s, struct slice host, uint16_t port, struct buf *primaries,
                        uint16_t *index)
{
    struct layout_address address = {0};
    size_t count = buf_len(primaries) / sizeof address;

    /* A node that does not know its own address leaves it empty. */
    if (host.len == 0)
        host = slice_str(s->conf.host);
    snprintf(address.host, sizeof address.host, "%.*s", (int)host.len, (const char *)host.data);
    snprintf(address.port, sizeof address.port, "%u", port);
    for (*index = 0; *index < count; ++*index) {
        if (memcmp(buf_head(primaries) + *index * sizeof address, &address, sizeof address) == 0)
            return 0;
    }
    return count < NO_OWNER && buf_append(primaries, &address, sizeof address) == 0
               ? 0
               : out_of_memory(s);
}

static int read_ranges(struct server *s, const struct reply *ranges, struct buf *primaries,
                       uint16_t *owners)
{
    for (const struct reply *at = ranges + 1; at < reply_next(ranges); at = reply_next(at)) {
        const struct reply *node = reply_at(at, 2);
        uint64_t last = (uint64_t)reply_at(at, 1)->number;
        uint16_t index;
        int rc = find_primary(s, reply_at(node, 0)->text, (uint16_t)reply_at(node, 1)->number,
                              primaries, &index);

        if (rc != 0)
            return rc;
        for (uint64_t slot = (uint64_t)reply_at(at, 0)->number; slot <= last && slot < LIMIT_SLOTS;
             slot++)
            owners[slot] = index;
    }
    return 0;
}

/* The node answers for a key of its own slots, and otherwise replies "MOVED slot host:port". */
static int read_owner(struct server *s, const char *permission, struct buf *primaries,
                      uint16_t *owner)
{
    const struct reply *reply;
    char text[sizeof(struct layout_address) + 32];
    int rc = pipeline_read(&s->pipe, &reply);

    if (rc != 0)
        return rc;
    if (reply->type != REPLY_ERROR)
        return find_primary(s, slice_str(""), (uint16_t)strtoul(s->conf.port, NULL, 10), primaries,
                            owner);
    snprintf(text, sizeof text, "%.*s", (int)reply->text.len, (const char *)reply->text.data);
    const char *host = strrchr(text, ' '), *port = strrchr(text, ':');
    if (reply_is_error(reply, "MOVED ") && host != NULL && port != NULL && port > host)
        return find_primary(s, slice_of(host + 1, (size_t)(port - host - 1)),
                            (uint16_t)strtoul(port + 1, NULL, 10), primaries, owner);
    if (reply_is_error(reply, "ASK "))
        return server_fail(s, -ERR_AGAIN, "slots of the Redis Cluster are moving: %s", text);
    return server_fail(s, -ERR_INVAL,
                       "cannot list the primaries of this Redis Cluster; the user needs %s: %s",
                       permission, text);
}

int layout_probe_slots(struct server *s, const char *permission, struct buf *primaries,
                       uint16_t *owners)
{
    uint16_t order[LIMIT_SLOTS];
    bool asked[LIMIT_SLOTS] = {0};
    char key[SERVER_PROBE_KEY];
    size_t count = 0, answered = 0;
    int rc = 0;

    for (uint32_t number = 0; rc == 0 && count < LIMIT_SLOTS; number++) {
        struct slice name = slice_str(probe_key(s, number, key));
        uint16_t slot = position_slot_of_key(name);

        if (asked[slot])
            continue;
        asked[slot] = true;
        order[count++] = slot;
        pipeline_command(&s->pipe, 2, (const struct slice[]){slice_str("TYPE"), name});
        if (count < LIMIT_SLOTS && !pipeline_full(&s->pipe))
            continue;
        while (rc == 0 && answered < count)
            rc = read_owner(s, permission, primaries, &owners[order[answered++]]);
    }
    return rc;
}

int layout_read_slots(struct server *s, struct buf *primaries, uint16_t *owners)
{
    const struct reply *reply;
    unsigned owned = 0;
    int rc = pipeline_call(&s->pipe, &reply, "CLUSTER", "SLOTS", NULL);

    for (unsigned slot = 0; slot < LIMIT_SLOTS; slot++)
        owners[slot] = NO_OWNER;
    if (rc == 0)
        rc = reply->type == REPLY_ARRAY
                 ? read_ranges(s, reply, primaries, owners)
                 : layout_probe_slots(s, "+cluster|slots", primaries, owners);
    for (unsigned slot = 0; slot < LIMIT_SLOTS; slot++)
        owned += owners[slot] != NO_OWNER;
    if (rc != 0 || owned == LIMIT_SLOTS)
        return rc == -ERR_AGAIN ? -ERR_INVAL : rc;
    return server_fail(s, -ERR_INVAL,
                       "only %u of the %u slots of this Redis Cluster have a primary", owned,
                       LIMIT_SLOTS);
}

/* Databases. */

int layout_add_database(struct server *s, struct buf *databases, uint32_t number, uint64_t keys)
{
    const struct layout_database added = {.number = number, .keys = keys};
    struct layout_database *all = (struct layout_database *)buf_head(databases);
    size_t count = buf_len(databases) / sizeof added, at = 0;

    while (at < count && all[at].number < number)
        at++;
    if (at < count && all[at].number == number) {
        all[at].keys += keys;
        return 0;
    }
    if (buf_append(databases, &added, sizeof added) != 0)
        return out_of_memory(s);
    all = (struct layout_database *)buf_head(databases);
    memmove(all + at + 1, all + at, (count - at) * sizeof added);
    all[at] = added;
    return 0;
}

/* Each database with keys has a line "dbN:keys=COUNT,...". */
static int read_keyspace(struct server *s, const char *info, struct buf *databases)
{
    int rc = 0;

    for (const char *at = info; rc == 0 && (at = strstr(at, "\ndb")) != NULL; at++) {
        char *end;
        uint32_t number = (uint32_t)strtoul(at + strlen("\ndb"), &end, 10);
        uint64_t keys = strncmp(end, ":keys=", 6) == 0 ? strtoull(end + 6, NULL, 10) : 0;

        if (keys > 0)
            rc = layout_add_database(s, databases, number, keys);
    }
    return rc;
}

static int add_selected(struct server *s, struct buf *databases, uint32_t number)
{
    char why[RESP_WHY];
    enum answer answer = server_has_keys(s);

    if (answer != ANSWER_UNKNOWN)
        return answer == ANSWER_YES
                   ? layout_add_database(s, databases, number, server_count_keys(s))
                   : 0;
    if (s->pipe.error != 0)
        return s->pipe.error;
    memcpy(why, s->pipe.client.why, sizeof why);
    return server_fail(s, strncmp(why, "NOPERM", 6) == 0 ? -ERR_INVAL : -ERR_AGAIN,
                       "cannot scan database %u: %s", number, why);
}

/* -ERR_NOTFOUND: the server has no such database. */
static int select_number(struct server *s, uint32_t number)
{
    const struct reply *reply;
    char text[RESP_WHY];

    snprintf(text, sizeof text, "%u", number);
    int rc = pipeline_call(&s->pipe, &reply, "SELECT", text, NULL);
    if (rc != 0 || reply->type != REPLY_ERROR) {
        s->database = number;
        return rc;
    }
    snprintf(text, sizeof text, "%.*s", (int)reply->text.len, (const char *)reply->text.data);
    if (strstr(text, "out of range") != NULL || strstr(text, "not allowed in cluster") != NULL)
        return -ERR_NOTFOUND;
    return server_fail(s, -ERR_INVAL, "the user needs %s: %s",
                       s->clockwise ? "+select" : "+info or +select", text);
}

/* It uses connections of its own, so that those of `original` keep their database. */
static int select_each(struct server *original, bool with_own, struct buf *databases)
{
    struct server s = {
        .conf = original->conf, .database = original->database, .match = original->match};
    int rc = server_open(&s);

    for (uint32_t number = 0; rc == 0; number++) {
        if (number == MAX_DATABASES)
            rc = server_fail(&s, -ERR_INVAL, "it has over %u; the user needs +info", MAX_DATABASES);
        else if (number != s.database)
            rc = s.one_database ? -ERR_NOTFOUND : select_number(&s, number);
        if (rc == 0 && (with_own || number != original->database))
            rc = add_selected(&s, databases, number);
    }
    memcpy(original->pipe.client.why, s.pipe.client.why, sizeof s.pipe.client.why);
    rc = rc == -ERR_NOTFOUND && s.pipe.error == 0 ? 0 : rc;
    server_close(&s);
    return rc;
}

int layout_add_databases(struct server *s, bool with_own, struct buf *databases)
{
    if (s->one_database && !with_own)
        return 0;
    /* Clockwise's INFO counts only the replicas on one node. */
    char *info = s->clockwise ? NULL : probe_info(s, "keyspace");
    int rc = s->pipe.error;

    if (info != NULL && strstr(info, "# Keyspace") != NULL)
        rc = read_keyspace(s, info, databases);
    else if (rc == 0)
        rc = select_each(s, with_own, databases);
    free(info);
    return rc;
}

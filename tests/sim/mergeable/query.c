/* The second half of the read of a large collection: coord_query(). The replica that runs it must have all that the quorum
 * has found, and must reply with the value of its own history. See mergeable.h. */
#include "tests/sim/mergeable/mergeable.h"

#include "base/err.h"
#include "core/available/coord/coord_query.h"
#include "core/available/object/object_mergeable.h"
#include "core/linearizable/data/data_request.h"
#include "tests/sim/datacenters/datacenters.h"
#include "tests/sim/mergeable/history.h"
#include "tests/sim/mergeable/watch.h"
#include "tests/sim/pages.h"

/* A last command carries the number of the read to the replica. */
#define TAG "query:"

static void encode(const struct sim *s, const struct request *r, const char *prefix,
                   struct buf *out)
{
    struct slice key = s->key[r->key].slice;
    char tag[MODEL_TEXT] = "";

    model_print(tag, "%s%u.", prefix, r->token);
    const struct {
        uint32_t argc;
        struct slice argv[5];
    } commands[] = {
        {2, {slice_str("HGETALL"), key}},
        {2, {slice_str("SMEMBERS"), key}},
        {5, {slice_str("ZRANGE"), key, slice_str("0"), slice_str("-1"), slice_str("WITHSCORES")}},
        {3, {slice_str("HEXISTS"), key, slice_str(tag)}}};

    ASSERT(data_request_begin(out, DATA_REQUEST_EXEC, 2, 0) == 0);
    for (size_t i = 0; i < sizeof commands / sizeof commands[0]; i++)
        ASSERT(data_request_add_command(out, commands[i].argc, commands[i].argv) == 0);
}

static void send_query(struct sim *s, const struct event *e)
{
    static struct object o;
    const struct request *r = s->request[e->a];
    struct worker *w = &s->node[r->node].worker[r->worker];
    struct buf request = {0};

    if (node_defer(s, r->node, e) || !w->up || w->incarnation != r->incarnation)
        return;
    ASSERT(object_open(&o, slice_of(r->reply_object->bytes, r->reply_object->len)) == 0);
    if (!object_mergeable_is_paged(&o))
        return;
    encode(s, r, TAG, &request);
    sim_trace(s, "query", r->token, r->node, r->key);
    int rc = coord_query(w->coord, QUERY_TOKEN | r->token, &o, buf_slice(&request), s->now,
                         node_wall_ms(s, r->node));

    ASSERT(rc == 0 || rc == -ERR_BUSY);
    buf_free(&request);
    worker_turn(w);
}

void query_after_read(struct sim *s, const struct request *r)
{
    sim_after(s, 0, send_query, NULL, r->token, 0);
}

static void print_bulk(char text[MODEL_TEXT], const char *string)
{
    model_print(text, "$%zu\r\n%s\r\n", strlen(string), string);
}

/* Only the command for the key's type replies with bulk strings. */
static bool matches(const struct model *m, const struct model_adds *adds, struct slice reply)
{
    enum mergeable_type type = model_type(m, adds);
    unsigned strings = 0;
    int64_t value;

    for (size_t i = 0; i < reply.len; i++)
        strings += reply.data[i] == '$';
    for (unsigned member = 0; type > MERGEABLE_STRING && member < MODEL_MEMBERS; member++) {
        char expected[MODEL_TEXT] = "", text[MODEL_TEXT] = "";

        if (!model_value(m, adds, type, member, &value))
            continue;
        print_bulk(expected, model_name(type, member));
        model_print_value(text, value);
        if (type != MERGEABLE_SET)
            print_bulk(expected, text);
        strings -= type == MERGEABLE_SET ? 1 : 2;
        if (memmem(reply.data, reply.len, expected, strlen(expected)) == NULL)
            return false;
    }
    return strings == 0 && reply.data[0] == '*';
}

static bool tries;

void query_use_tries(void)
{
    tries = true;
}

void query_check_try(struct sim *s, unsigned node, struct slice object, struct slice reply)
{
    static struct object o;
    const struct model_adds *adds;
    struct model m;

    ASSERT(object_open(&o, object) == 0);
    struct position pos = position_of(o.key);
    unsigned k = disk_row_at(s, &pos);

    history_of_object(s, k, object, node_wall_ms(s, node), &m, &adds);
    if (!matches(&m, adds, reply))
        sim_fail(s, "%s: the try of node %u differs from the history of its object", s->key[k].name,
                 node);
}

/* The commands are valid until the next call. */
void query_add_try(const struct sim *s, const struct request *r, struct msg_GET *get)
{
    static struct buf request;

    if (!tries || !s->mergeable)
        return;
    buf_clear(&request);
    encode(s, r, "try:", &request);
    get->commands = buf_slice(&request);
}

/* As in a worker, it runs within the reply, so the coordinator must not use what it has loaded afterwards. */
void query_try(struct sim *s, const struct request *r)
{
    static struct object o;
    struct slice object = slice_of(r->reply_object->bytes, r->reply_object->len);
    uint64_t now_ms = node_wall_ms(s, r->node);
    struct buf request = {0};
    struct resp_out reply = {0};

    if (!tries)
        return;
    ASSERT(object_open(&o, object) == 0);
    encode(s, r, "try:", &request);
    if (object_mergeable_is_paged(&o) && coord_query_try(s->node[r->node].worker[r->worker].coord,
                                                         &o, buf_slice(&request), now_ms, &reply))
        query_check_try(s, r->node, object, buf_slice(&reply.buf));
    resp_free(&reply);
    buf_free(&request);
}

void query_lacked_page(const struct worker *w, const struct position *pos)
{
    unsigned k = disk_row_at(w->sim, pos);

    if (!pages_were_damaged(w->sim, w->node, k))
        sim_fail(w->sim, "%s: node %u lacks a page of a long command", w->sim->key[k].name,
                 w->node);
}

void query_executed(const struct worker *w, struct slice object, uint64_t now_ms,
                    struct slice request, struct slice reply)
{
    struct sim *s = w->sim;
    const char *tag = memmem(request.data, request.len, TAG, strlen(TAG));
    const struct model_adds *adds;
    struct model m;

    if (tag == NULL)
        return;
    struct request *r = s->request[strtoul(tag + strlen(TAG), NULL, 10)];
    const struct key *key = &s->key[r->key];
    struct blob *own = object.len > 0 ? disk_blob_make(object) : NULL;

    r->queried = true;
    /* With blocking repair, the query reads a quorum of its own. Only strict majorities must overlap. */
    if (((key->strict && 2 * s->rule[1].r > key->n) || !s->rule[key->strict].blocking_repair) &&
        !oracle_covers(s, r->key, r->reply_object, own) &&
        !check_buried(s, r->key, r->reply_object))
        sim_fail(s, "%s: node %u runs the query of request %u on an older version", key->name,
                 w->node, r->token);
    free(own);
    history_of_object(s, r->key, object, now_ms, &m, &adds);
    if (!matches(&m, adds, reply))
        sim_fail(s, "%s: the reply of node %u to a query differs from its history:\n%.*s",
                 key->name, w->node, (int)reply.len, reply.data);
}

void query_replied(struct sim *s, uint64_t token, const struct coord_reply *reply)
{
    const struct request *r = s->request[token & ~QUERY_TOKEN];
    bool healthy = s->calm && !s->rolling && s->dcs == NULL;
    bool healed = r->client < 0 && !s->chaos && (s->dcs == NULL || s->dcs->retired);

    sim_trace(s, "query reply", r->token, (uint64_t)-reply->status, reply->context.len);
    if (reply->status == 0 ? !r->queried || reply->context.len == 0 : healthy || healed)
        sim_fail(s, "%s: the query of request %u has no result (%s) although nothing is broken",
                 s->key[r->key].name, r->token, err_name(reply->status));
}

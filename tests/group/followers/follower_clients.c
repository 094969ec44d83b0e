/* Connections that have sent READONLY. They keep the rules of group_reader.h as a worker's client side does, and hand
 * their tokens to each other. */
#define RANDOM_STREAM RANDOM_CLIENTS
#include "tests/group/followers/followers.h"

#include "core/linearizable/shard/shard_client.h"
#include "core/ring/position.h"

#include <stdio.h>

#define OPS        (1u << 16)
#define TOKENS     4
#define TEXT_BYTES 1024

enum path { PATH_LEADER, PATH_REPLICA, PATH_ALONE };

struct follower_session {
    struct worker *worker; /* NULL: it is closed */
    struct group_reader *reader;
    struct group_pipeline pipeline;
    enum path path;
    uint32_t in_flight, writes_in_flight;
    uint32_t writes;                  /* per cent of its requests */
    struct follower_op *first, *last; /* whose replies are not checked yet */
    uint64_t seen[FAMILIES];
    uint32_t epoch; /* of those */
};

static struct follower_op ops[OPS];
static uint32_t op_count;
static struct follower_session sessions[CLIENTS + 2];
static struct follower_session *const aimed = &sessions[CLIENTS], *const drill =
                                                                      &sessions[CLIENTS + 1];
static struct follower_token tokens[TOKENS];
static uint32_t token_epochs[TOKENS];
static char tags[FAMILIES][16];
static bool answered; /* some request, since this was cleared */

struct group_id follower_clients_group(uint32_t family)
{
    return group_of_shard(follower_database(), family % (1u << world.shard_bits));
}

void follower_clients_start(void)
{
    for (uint32_t family = 0, i = 0; family < FAMILIES; i++) {
        snprintf(tags[family], sizeof tags[0], "{%u}", i);
        family +=
            data_row_shard_of_slot(position_slot_of_key(slice_str(tags[family])),
                                   world.shard_bits) == group_shard(follower_clients_group(family));
    }
    for (uint32_t i = 0; i < CLIENTS; i++)
        world_schedule(EVENT_FOLLOWER_CLIENT, NULL, below(50), 0)->number = i;
}

/* Connections. */

static void close_session(struct follower_session *c)
{
    group_reader_close(c->reader);
    for (struct follower_op *op = c->first; op != NULL; op = op->next)
        op->session = NULL;
    *c = (struct follower_session){0};
}

void follower_clients_disconnect(const struct worker *w)
{
    for (struct follower_session *c = sessions; c <= drill; c++)
        if (c->worker == w)
            close_session(c);
}

/* In an iteration of the worker. */
static bool open_session(struct follower_session *c, struct worker *w)
{
    close_session(c);
    c->reader = group_reader_open(w->set, worker_now_ms(w));
    c->worker = c->reader != NULL ? w : NULL;
    c->writes = chance(40) ? 0 : world.profile.writes;
    c->epoch = follower_check_epoch();
    return c->reader != NULL;
}

static bool are_idle(void)
{
    for (const struct follower_session *c = sessions; c <= drill; c++)
        if (c->in_flight > 0)
            return false;
    return true;
}

static bool are_idle_or_answered(void)
{
    return answered || are_idle();
}

/* The requests of closed connections stay in the lock queues, so nothing bounds the length of those. Each reply renews the deadline. */
void follower_clients_await_idle(void)
{
    uint64_t deadline_ms = world.now_ms + progress_patience_ms();

    do {
        answered = false;
        progress_await(are_idle_or_answered, "a request of a READONLY client gets no reply");
    } while (!are_idle());
    excuse_if(EXCUSE_LOCK_QUEUE, world.now_ms > deadline_ms);
}

/* Requests. */

/* Semicolons end the commands of a transaction. */
static void encode(char *text, struct buf *out)
{
    char *commands, *words;

    ASSERT(data_request_begin(out, strchr(text, ';') ? DATA_REQUEST_EXEC : DATA_REQUEST_COMMAND, 2,
                              0) == 0);
    for (char *command = strtok_r(text, ";", &commands); command != NULL;
         command = strtok_r(NULL, ";", &commands)) {
        struct slice argv[1 + COUNTERS];
        uint32_t argc = 0;

        for (char *word = strtok_r(command, " ", &words); word != NULL;
             word = strtok_r(NULL, " ", &words)) {
            ASSERT(argc <= COUNTERS);
            argv[argc++] = slice_str(word);
        }
        ASSERT(data_request_add_command(out, argc, argv) == 0);
    }
}

static struct follower_op *draft(struct follower_session *c)
{
    ASSERT(op_count < OPS);
    ops[op_count] = (struct follower_op){.session = c,
                                         .group = follower_clients_group(0),
                                         .epoch = c->epoch,
                                         .submitted_ms = world.now_ms};
    return &ops[op_count];
}

static bool take_path(struct follower_session *c, enum path path)
{
    if ((path != c->path || path == PATH_ALONE) && c->in_flight > 0)
        return false;
    c->path = path;
    return true;
}

static void keep(struct follower_op *op, const char *text)
{
    struct follower_session *c = op->session;

    LOG("client %ld on %d.%u submits %%%u to the %s: %.100s", c - sessions, c->worker->node->number,
        c->worker->index, op_count, c->path == PATH_LEADER ? "leader" : "reader", text);
    op_count++;
    c->in_flight++;
    c->writes_in_flight += op->kind == FOLLOWER_WRITE;
    *(c->first != NULL ? &c->last->next : &c->first) = op;
    c->last = op;
}

static bool submit(struct follower_op *op, uint32_t flags, const char *text)
{
    struct follower_session *c = op->session;
    bool to_replica =
        flags == 0 && c->writes_in_flight == 0 && group_reader_has_replica(c->reader, op->group);
    uint64_t token = FOLLOWER_TOKEN | op_count;
    struct buf request = {0};
    char copy[TEXT_BYTES];

    if (!take_path(c, to_replica ? PATH_REPLICA : PATH_LEADER))
        return false;
    snprintf(copy, sizeof copy, "%s", text);
    world.starving = false;
    encode(copy, &request);
    world.starving = c->worker->node->starving;
    int rc = to_replica ? group_reader_read(c->reader, op->group, token, buf_slice(&request))
                        : group_set_route(c->worker->set, follower_database(), &c->pipeline, token,
                                          flags, buf_slice(&request));

    buf_free(&request);
    if (rc == 0)
        keep(op, text);
    return rc == 0;
}

static void submit_read(struct follower_session *c, uint32_t family)
{
    struct follower_op *op = draft(c);
    char text[TEXT_BYTES] = "MGET", *end = text + strlen(text);

    op->kind = FOLLOWER_READ;
    op->group = follower_clients_group(family);
    op->families[op->family_count++] = family;
    for (uint32_t k = 0; k < COUNTERS; k++)
        end += sprintf(end, " %s%u", tags[family], k);
    submit(op, 0, text);
}

/* The padding makes small slices split the batch into fragments. */
static void submit_write(struct follower_session *c, uint32_t family)
{
    struct follower_op *op = draft(c);
    char text[TEXT_BYTES], *end = text;

    op->kind = FOLLOWER_WRITE;
    op->group = follower_clients_group(family);
    op->families[op->family_count++] = family;
    if (chance(30))
        op->families[op->family_count++] = (family + 1) % FAMILIES;
    for (uint32_t i = 0; i < op->family_count * COUNTERS; i++)
        end += sprintf(end, "INCR %s%u;", tags[op->families[i / COUNTERS]], i % COUNTERS);
    if (chance(30))
        sprintf(end, "SET %spadding %0600d;", tags[family], 0);
    submit(op, GROUP_WRITE, text);
}

/* It passes through its text, as it would between two clients. */
static bool submit_after(struct follower_op *op, const struct group_token *seen)
{
    struct follower_session *c = op->session;
    char text[GROUP_TOKEN_TEXT];
    struct group_token token;

    ASSERT(group_token_decode(group_token_encode(seen, text), &token));
    ASSERT(group_reader_refusal(c->reader, follower_database(), &token) == NULL);
    if (!take_path(c, PATH_ALONE) ||
        group_reader_after(c->reader, &token, FOLLOWER_TOKEN | op_count) != 0)
        return false;
    keep(op, "CW.AFTER");
    return true;
}

static void give_token(struct follower_session *c, uint32_t place)
{
    token_epochs[place] = 0;
    if (c->in_flight > 0 ||
        group_reader_token(c->reader, follower_database(), &tokens[place].token) != 0)
        return;
    memcpy(tokens[place].versions, c->seen, sizeof c->seen);
    token_epochs[place] = c->epoch;
}

static void take_token(struct follower_session *c, uint32_t place)
{
    struct follower_op *op = draft(c);

    op->kind = FOLLOWER_AFTER;
    memcpy(op->versions, tokens[place].versions, sizeof op->versions);
    if (token_epochs[place] != 0 && token_epochs[place] == c->epoch)
        submit_after(op, &tokens[place].token);
}

static void act(struct follower_session *c)
{
    uint32_t family = below(FAMILIES);

    if (chance(20))
        give_token(c, below(TOKENS));
    if (chance(15)) {
        take_token(c, below(TOKENS));
        return;
    }
    for (uint32_t n = 1 + below(3); n > 0 && c->in_flight < world.profile.depth; n--) {
        (chance(c->writes) ? submit_write : submit_read)(c, family);
        family = chance(30) ? below(FAMILIES) : family;
    }
}

void follower_clients_step(uint32_t client)
{
    struct follower_session *c = &sessions[client];
    bool reconnects = c->worker == NULL || c->epoch != follower_check_epoch() || chance(3);
    struct worker *w = reconnects ? world_any_worker() : c->worker;

    world_schedule(EVENT_FOLLOWER_CLIENT, NULL, 1 + below(world.profile.client_ms), 0)->number =
        client;
    if (!world.clients_run || !worker_runs(w) || w->ring->view.groups.founding == 0 ||
        w->ring->view.shards[follower_database()].bits != world.shard_bits)
        return;
    worker_enter(w);
    if (!reconnects || open_session(c, w))
        act(c);
    worker_leave(w);
}

static void read_all(struct worker *w)
{
    if (!world.clients_run || !worker_runs(w) ||
        w->ring->view.shards[follower_database()].bits != world.shard_bits)
        return;
    worker_enter(w);
    for (uint32_t family = open_session(aimed, w) ? 0 : FAMILIES; family < FAMILIES; family++)
        submit_read(aimed, family);
    worker_leave(w);
}

void follower_clients_aim(struct worker *w)
{
    if (world.followers)
        world_later(read_all, w, 0);
}

void follower_clients_reply(uint64_t token, int status, struct slice reply)
{
    struct follower_op *op = &ops[token & ~FOLLOWER_TOKEN];
    struct follower_session *c = op->session;

    LOG("%%%ld gets %d %s", op - ops, status, history_printable(reply));
    if (op >= ops + op_count || op->ended)
        world_fail("replies: %%%ld gets a reply that it does not wait for", op - ops);
    op->ended = answered = true;
    op->status = status;
    op->reply = history_save(reply, slice_of(NULL, 0));
    follower_check_reply(op);
    if (op->has_versions && op->kind != FOLLOWER_AFTER)
        (op->kind == FOLLOWER_WRITE ? world.writes : world.reads)[op->group.number]++;
    if (c == NULL)
        return;
    if (status == 0)
        group_reader_observe(c->reader, op->group, op->family_count > 1);
    c->in_flight--;
    c->writes_in_flight -= op->kind == FOLLOWER_WRITE;
    for (; c->first != NULL && c->first->ended; c->first = c->first->next)
        follower_check_session(c->first, c->seen);
}

/* For the drills. */

static struct follower_op *begin_drill(struct worker *w)
{
    worker_enter(w);
    ASSERT(open_session(drill, w));
    struct follower_op *op = draft(drill);

    op->kind = FOLLOWER_OTHER;
    return op;
}

static bool drill_is_idle(void)
{
    return drill->in_flight == 0;
}

static const struct follower_op *end_drill(const struct follower_op *op)
{
    worker_leave(drill->worker);
    progress_await(drill_is_idle, "a request of a drill gets no reply");
    return op;
}

const struct follower_op *follower_clients_request(struct worker *w, uint32_t flags,
                                                   const char *format)
{
    struct follower_op *op = begin_drill(w);
    const char *tag = strstr(format, "%s");
    char text[TEXT_BYTES];

    if (tag != NULL)
        snprintf(text, sizeof text, "%.*s%s%s", (int)(tag - format), format, tags[0], tag + 2);
    ASSERT(submit(op, flags, tag != NULL ? text : format));
    return end_drill(op);
}

const struct follower_op *follower_clients_after(struct worker *w, const struct group_token *seen)
{
    struct follower_op *op = begin_drill(w);

    ASSERT(submit_after(op, seen));
    return end_drill(op);
}

struct group_token follower_clients_token(void)
{
    struct group_token token;

    ASSERT(group_reader_token(drill->reader, follower_database(), &token) == 0);
    return token;
}

/* Fuzz target: the messages and requests of linearizable databases. Three group sets replicate one
 * database on disks in memory. The input is a script with one step per line, and the line's first byte
 * selects the step. A script can submit any bytes as a request, inject any bytes as a message, and alter
 * the real messages, which reach states that invented ones do not. No set may crash, leak, or give a
 * request anything but exactly one reply.
 *
 * If the script begins with '#', the database has two shards. The keys b, c and k are in shard 0, and a and d in shard 1.
 * With '%' it has one shard, which the script can split. */
#include "base/check.h"
#include "base/err.h"
#include "base/fiber.h"
#include "base/rand.h"
#include "core/linearizable/data/data_request.h"
#include "core/linearizable/dispatch/group_dispatch.h"
#include "core/linearizable/follower/group_reader.h"
#include "core/linearizable/shard/shard_request.h"
#include "core/protocol.h"
#include "tests/group/memory_disk.h"

#include <stdlib.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum {
    NODES = 3,
    DATABASE = 1,
    SHARDS = 4, /* a script can double them once more */
    ELECTION_MS = 40,
    TIMEOUT_MS = 200,
    STEPS = 64,
    WORDS = 16,
    IN_FLIGHT = 256,
    TO_REPLICA = 1 << 16,
    ROUNDS = 12 /* of delivery, after each step */
};

enum step {
    COMMAND,
    EXEC,
    REQUEST,
    MESSAGE,
    ALTER,
    WAIT,
    LINK_DOWN,
    ISOLATE,
    DAMAGE,
    CONTROL,
    BLOCK,
    CANCEL,
    SHARD,
    READ,
    AFTER,
    STEP_KINDS
};

struct replica {
    struct memory_disk *disk;
    bool opening, create, closing;
};

/* A request across shards, on a stack of its own. */
struct runner {
    struct fiber *stack;
    const struct data_keyspace *keyspace;
    struct buf *effects;
    struct slice request;
    struct resp_out *reply;
    bool writes, cancelled;
    int result;
};

struct node {
    struct group_set *set;
    struct replica replicas[SHARDS];
    struct group_pipeline pipeline;
    bool isolated;
};

struct packet {
    uint16_t from, to;
    struct buf bytes;
};

static struct ring_view views[NODES];
static struct ring_index walks;
static struct runner runners[NODES][GROUP_RUNNERS];
static struct world {
    struct node nodes[NODES];
    struct packet packets[IN_FLIGHT];
    uint32_t packet_count;
    struct rand random;
    uint64_t now_ms;
    uint32_t submitted;
    bool answered[2 * STEPS], sharded;
    struct group_pipeline waiters[2 * STEPS];
    struct node *waiting_at[2 * STEPS]; /* NULL: it does not block, or is cancelled */
    struct slice alteration;            /* messages to skip, offset, then the new bytes */
    uint8_t skipped;
} world;

static void send_message(void *context, uint16_t member, uint16_t worker, struct slice message)
{
    struct node *n = context;

    ASSERT(member < NODES && worker == 0 && message.len <= LIMIT_GROUP_MESSAGE);
    if (world.packet_count == IN_FLIGHT || n->isolated || world.nodes[member].isolated)
        return;
    struct packet *p = &world.packets[world.packet_count++];

    *p = (struct packet){.from = (uint16_t)(n - world.nodes), .to = member};
    ASSERT(buf_append(&p->bytes, message.data, message.len) == 0);
}

static void take_reply(void *context, uint64_t token, int status, struct slice reply)
{
    ASSERT(token < world.submitted && !world.answered[token]);
    ASSERT(status <= 0 || status == GROUP_FROM_REPLICA || world.waiters[token].waiter != 0);
    world.answered[token] = status != GROUP_WAITS && status != GROUP_MOVED;
    if (status != GROUP_MOVED)
        return;
    ASSERT(reply.len == sizeof world.waiters[token]);
    memcpy(&world.waiters[token], reply.data, reply.len);
    if (world.waiting_at[token] == NULL)
        group_dispatch_cancel(((struct node *)context)->set, world.waiters[token].group,
                              world.waiters[token].waiter);
}

static struct replica *replica_of(struct node *n, struct group_id group)
{
    ASSERT(group_database(group) == DATABASE && group_shard(group) < SHARDS);
    struct replica *r = &n->replicas[group_shard(group)];

    ASSERT(!r->opening && !r->closing);
    return r;
}

static int open_disk(void *context, struct group_id group, uint64_t founding, bool create)
{
    struct replica *r = replica_of(context, group);

    (void)founding;
    r->opening = true;
    r->create = create;
    return 0;
}

static void close_disk(void *context, struct group_id group, enum group_close how)
{
    struct replica *r = replica_of(context, group);

    r->closing = true;
    if (how != GROUP_CLOSE_KEEP) {
        memory_disk_free(r->disk);
        r->disk = NULL;
    }
}

static struct runner *runner_of(const struct node *n, struct group_id group)
{
    ASSERT(group.number - GROUP_NUMBERS < GROUP_RUNNERS);
    return &runners[n - world.nodes][group.number - GROUP_NUMBERS];
}

static void run_request(void *runner)
{
    struct runner *r = runner;

    r->result = data_request_execute(r->keyspace, r->effects, r->request, r->writes, r->reply);
}

static int resume_request(void *context, struct group_id group, bool cancel)
{
    struct runner *r = runner_of(context, group);

    r->cancelled = cancel;
    return fiber_enter(r->stack) ? r->result : GROUP_SUSPENDED;
}

static int start_request(void *context, struct group_id group, const struct data_keyspace *keyspace,
                         struct buf *effects, struct slice request, uint32_t flags,
                         struct resp_out *reply)
{
    if (group.number < GROUP_NUMBERS)
        return data_request_execute(keyspace, effects, request, flags & GROUP_WRITE, reply);
    struct runner *r = runner_of(context, group);

    *r = (struct runner){r->stack != NULL ? r->stack : fiber_new(run_request, r),
                         keyspace,
                         effects,
                         request,
                         reply,
                         .writes = flags & GROUP_WRITE};
    ASSERT(r->stack != NULL);
    return resume_request(context, group, false);
}

static int suspend_request(void *context, struct group_id group)
{
    struct runner *r = runner_of(context, group);

    fiber_pause(r->stack);
    return r->cancelled ? -ERR_CLOSED : DATA_PAUSED;
}

static uint64_t random_bits(void *context)
{
    (void)context;
    return rand_next(&world.random);
}

static void ignore_event(void *context, struct group_id group, enum group_event event)
{
    (void)context;
    (void)group;
    (void)event;
}

/* Small, so that a short script reaches flushes and snapshots. */
static struct memory_disk *new_disk(const struct raft_stored *stored)
{
    return memory_disk_new(stored, &(struct memory_disk_options){
                                       .flush_entries = 2, .kept_entries = 1, .piece_rows = 2});
}

static void run_replica(struct node *n, struct group_id group)
{
    struct replica *r = &n->replicas[group_shard(group)];

    if (r->closing) {
        r->closing = false;
        group_set_closed(n->set, group);
    }
    if (r->opening) {
        r->opening = false;
        if (r->disk == NULL && r->create)
            r->disk = new_disk(&(struct raft_stored){.vote.voter = random_bits(NULL) | 1});
        group_set_opened(n->set, group, r->disk != NULL ? 0 : -ERR_NOTFOUND,
                         r->disk != NULL ? memory_disk_open(r->disk) : NULL);
    }
    while (r->disk != NULL && memory_disk_work(r->disk))
        group_dispatch_wake(n->set, group);
}

static void run_node(struct node *n)
{
    for (uint32_t shard = 0; shard < group_announced_shards(views, DATABASE); shard++)
        run_replica(n, group_of_shard(DATABASE, shard));
    group_dispatch_turn(n->set);
}

/* Gossip takes no time. An altered message may have logged more shards than there is room for. */
static void spread_map(void)
{
    struct group_status s;

    for (int from = 0; from < NODES; from++) {
        group_dispatch_status(world.nodes[from].set, group_of(DATABASE), &s);
        for (int to = 0; to < NODES && s.shards.announced_bits <= __builtin_ctz(SHARDS); to++)
            if (ring_shards_merge(&views[to].shards[DATABASE], s.shards))
                group_set_view(world.nodes[to].set, &views[to], &walks);
    }
}

/* The copy has the exact size, so that the sanitizer sees a read beyond it. */
static void deliver(uint16_t from, uint16_t to, struct slice message)
{
    uint8_t *copy = malloc(message.len);
    struct slice change = world.alteration;

    ASSERT(copy != NULL);
    memcpy(copy, message.data, message.len);
    if (change.len > 2 && world.skipped++ == change.data[0] % 8) {
        for (size_t i = 2, at = change.data[1] % message.len; i < change.len && at < message.len;)
            copy[at++] = change.data[i++];
        world.alteration.len = 0;
    }
    if (group_dispatch_receive(world.nodes[to].set, from, 0, slice_of(copy, message.len)) ==
        -ERR_FORMAT)
        group_dispatch_link_down(world.nodes[to].set, from, 0);
    free(copy);
}

static void run(uint64_t ms)
{
    world.now_ms += ms;
    for (int i = 0; i < NODES; i++)
        group_set_clock(world.nodes[i].set, world.now_ms, world.now_ms);
    for (int round = 0; round < ROUNDS; round++) {
        for (int i = 0; i < NODES; i++)
            run_node(&world.nodes[i]);
        for (uint32_t i = 0; i < world.packet_count; i++) {
            struct packet *p = &world.packets[i];

            deliver(p->from, p->to, slice_of(buf_head(&p->bytes), buf_len(&p->bytes)));
            buf_free(&p->bytes);
        }
        world.packet_count = 0;
    }
    if (world.sharded)
        spread_map();
}

/* The part of *rest before the separator. */
static struct slice take_until(struct slice *rest, uint8_t separator)
{
    const uint8_t *end = memchr(rest->data, separator, rest->len);
    struct slice part = slice_of(rest->data, end != NULL ? (size_t)(end - rest->data) : rest->len);
    size_t taken = part.len + (end != NULL);

    *rest = slice_of(rest->data + taken, rest->len - taken);
    return part;
}

static void submit(struct node *n, uint32_t flags, struct slice request)
{
    struct group_pipeline *pipeline =
        flags & GROUP_BLOCKS ? &world.waiters[world.submitted] : &n->pipeline;

    if (request.len == 0 ||
        group_set_route(n->set, DATABASE, pipeline, world.submitted, flags, request) != 0)
        return;
    world.waiting_at[world.submitted++] = flags & GROUP_BLOCKS ? n : NULL;
}

static void cancel_waits(void)
{
    for (uint32_t token = 0; token < world.submitted; token++) {
        if (world.waiting_at[token] != NULL && !world.answered[token])
            group_dispatch_cancel(world.waiting_at[token]->set, world.waiters[token].group,
                                  world.waiters[token].waiter);
        world.waiting_at[token] = NULL;
    }
}

/* One step of a transaction, as no coordinator would send it: the shard, then what follows the header of a request in
 * shard_request.h. */
static void submit_control(struct node *n, struct slice bytes)
{
    struct buf request = {0};
    struct group_id group =
        group_of_shard(DATABASE, bytes.data[0] % group_announced_shards(views, DATABASE));

    ASSERT(buf_append(&request, (uint8_t[]){DATA_REQUEST_SHARD, 2}, 2) == 0 &&
           buf_append(&request, bytes.data + 1, bytes.len - 1) == 0);
    if (group_set_submit(n->set, group, &(struct group_pipeline){0}, world.submitted,
                         bytes.data[1] == SHARD_COMMIT ? GROUP_WRITE : 0, buf_slice(&request)) == 0)
        world.submitted++;
    buf_free(&request);
}

static void shard(struct node *n, uint8_t bits, bool ordered)
{
    if (world.sharded &&
        group_set_shard(n->set, DATABASE, bits, ordered ? SHARD_ORDER_ON : SHARD_ORDER_OFF,
                        world.submitted) == 0)
        world.submitted++;
}

/* On a new connection that has seen all of its node's replies. */
static void submit_read(struct node *n, struct group_id group, struct slice request)
{
    struct group_reader *reader = group_reader_open(n->set, 0);

    ASSERT(reader != NULL);
    group_reader_observe(reader, group, true);
    if (request.len <= LIMIT_GROUP_READ &&
        group_reader_read(reader, group, world.submitted, request) == 0)
        world.submitted++;
    group_reader_close(reader);
}

/* The text is a token. If it is none, its bytes are added to the positions of the node's own. */
static void submit_after(struct node *n, struct slice text)
{
    struct group_reader *reader = group_reader_open(n->set, 0);
    struct group_token token;

    ASSERT(reader != NULL);
    group_reader_observe(reader, group_of(DATABASE), true);
    if (!group_token_decode(text, &token)) {
        ASSERT(group_reader_token(reader, DATABASE, &token) == 0);
        for (size_t i = 0; i < text.len && i < (size_t)2 << token.bits; i++)
            *(i % 2 ? &token.seen[i / 2].era : &token.seen[i / 2].index) += (int8_t)text.data[i];
    }
    if (group_reader_refusal(reader, DATABASE, &token) == NULL &&
        group_reader_after(reader, &token, world.submitted) == 0)
        world.submitted++;
    group_reader_close(reader);
}

/* Semicolons separate commands, and spaces their words. The flag TO_REPLICA stands alone. */
static void submit_text(struct node *n, enum data_request_kind kind, uint32_t flags,
                        struct slice text)
{
    struct buf request = {0};

    ASSERT(data_request_begin(&request, kind, 2, 0) == 0);
    while (text.len > 0) {
        struct slice command = take_until(&text, ';'), words[WORDS];
        uint32_t count = 0;

        while (command.len > 0 && count < WORDS)
            words[count++] = take_until(&command, ' ');
        ASSERT(data_request_add_command(&request, count, words) == 0);
    }
    if (flags == TO_REPLICA)
        submit_read(n, group_of_shard(DATABASE, world.submitted % group_shards(views, DATABASE)),
                    buf_slice(&request));
    else
        submit(n, GROUP_WRITE | flags, buf_slice(&request));
    buf_free(&request);
}

/* A line is the step, the node and the step's argument. */
static void take_step(struct slice line)
{
    uint16_t node = line.data[1] % NODES, other = (node + 1 + line.data[1] / NODES % 2) % NODES;
    struct node *n = &world.nodes[node];
    struct slice argument = slice_of(line.data + 2, line.len - 2);

    switch ((uint8_t)(line.data[0] - 'a') % STEP_KINDS) {
    case COMMAND:
        submit_text(n, DATA_REQUEST_COMMAND, 0, argument);
        break;
    case EXEC:
        submit_text(n, DATA_REQUEST_EXEC, 0, argument);
        break;
    case REQUEST:
        submit(n, other > node ? GROUP_WRITE : 0, argument);
        break;
    case MESSAGE:
        if (argument.len > 0)
            deliver(other, node, argument);
        break;
    case ALTER:
        world.alteration = argument;
        world.skipped = 0;
        break;
    case WAIT:
        run(ELECTION_MS);
        break;
    case LINK_DOWN:
        group_dispatch_link_down(n->set, other, 0);
        break;
    case ISOLATE:
        n->isolated = !n->isolated;
        break;
    case DAMAGE:
        if (n->replicas[0].disk != NULL && memory_disk_damage(n->replicas[0].disk))
            memory_disk_scrub(n->replicas[0].disk);
        group_dispatch_wake(n->set, group_id(DATABASE));
        break;
    case CONTROL:
        if (argument.len > 1)
            submit_control(n, argument);
        break;
    case BLOCK:
        if (world.sharded && argument.len < LIMIT_GROUP_BLOCKING / 2)
            submit_text(n, DATA_REQUEST_COMMAND, GROUP_BLOCKS, argument);
        break;
    case READ:
        submit_text(n, DATA_REQUEST_COMMAND, TO_REPLICA, argument);
        break;
    case AFTER:
        submit_after(n, argument);
        break;
    case CANCEL:
        cancel_waits();
        break;
    default:
        shard(n, 1 + argument.len % 2, other > node);
    }
    run(1);
}

static void make_ring(void)
{
    struct ring_view *v = &views[0];

    v->epoch = 1;
    v->q_bits = 3;
    v->n = v->member_count = NODES;
    v->groups = (struct ring_groups){.founding = 1, .databases = DATABASE + 1};
    for (int i = 0; i < NODES; i++)
        v->members[i] = (struct member){.id.b = {(uint8_t)(i + 1)}, .workers = 1, .weight = 1};
    for (uint32_t p = 0; p < 1u << v->q_bits; p++)
        v->owner[p] = v->next[p] = (uint16_t)(p % NODES);
    ring_index_build(v, NODES, &walks);
    for (int i = 1; i < NODES; i++) {
        views[i] = *v;
        views[i].self = (uint16_t)i;
    }
}

static void await_last_reply(void)
{
    while (!world.answered[world.submitted - 1])
        run(ELECTION_MS / 4);
}

static void start(uint8_t first)
{
    const bool sharded = first == '#' || first == '%';
    const struct group_set_options options = {
        .election_ms = ELECTION_MS, .timeout_ms = TIMEOUT_MS, .sessions = 2, .batch_bytes = 256};
    struct raft_member voters[NODES];

    world = (struct world){.now_ms = 1, .sharded = sharded};
    rand_seed(&world.random, 1);
    for (int i = 0; i < NODES; i++)
        voters[i] = (struct raft_member){.node = views[0].members[i].id, .voter = i + 1u};
    for (int i = 0; i < NODES; i++) {
        struct node *n = &world.nodes[i];
        const struct group_set_host host = {.context = n,
                                            .send = send_message,
                                            .reply = take_reply,
                                            .open = open_disk,
                                            .close = close_disk,
                                            .random_bits = random_bits,
                                            .event = ignore_event,
                                            .script = sharded ? start_request : NULL,
                                            .resume = sharded ? resume_request : NULL,
                                            .suspend = sharded ? suspend_request : NULL};
        struct raft_stored stored;

        ASSERT(raft_bootstrap(voters, NODES, voters[i].voter, &stored) == 0);
        n->replicas[0].disk = new_disk(&stored);
        views[i].shards[DATABASE] = (struct ring_shards){0};
        for (int member = 0; member < NODES; member++)
            views[i].members[member].protocol = PROTOCOL_NEWEST;
        ASSERT(group_dispatch_open(&n->set, &options, &host, world.now_ms) == 0);
        group_set_view(n->set, &views[i], &walks);
    }
    if (first == '#') {
        shard(&world.nodes[0], 1, false);
        await_last_reply();
        run(ELECTION_MS / 4);
        ASSERT(group_shards(views, DATABASE) == 2);
    }
    /* Every script starts from a group that has served a write. */
    submit_text(&world.nodes[0], DATA_REQUEST_COMMAND, 0, slice_str("SET k v"));
    await_last_reply();
    ASSERT(world.now_ms < (sharded ? 10 : 1) * (uint64_t)TIMEOUT_MS);
}

/* A request across shards has several steps, each with a timeout. So has a read that replicas decline.
 * A split has no such bound, so its operator waits until the node stops. */
static void finish(void)
{
    int timeouts = world.sharded ? 20 : 3;

    cancel_waits();
    for (int i = 0; i < NODES && world.sharded; i++)
        group_set_stopping(world.nodes[i].set, true);
    for (uint32_t token = 0; token < world.submitted; token++) {
        while (!world.answered[token]) {
            ASSERT(timeouts-- > 0);
            run(TIMEOUT_MS + 1);
        }
    }
    run(TIMEOUT_MS + 1);
    for (struct node *n = world.nodes; n < world.nodes + NODES; n++) {
        group_dispatch_close(n->set);
        /* LeakSanitizer would crash on the guard page of a stack that remains. */
        for (int i = 0; i < GROUP_RUNNERS; i++) {
            fiber_free(runners[n - world.nodes][i].stack);
            runners[n - world.nodes][i].stack = NULL;
        }
        for (struct replica *r = n->replicas; r < n->replicas + SHARDS; r++)
            if (r->disk != NULL)
                memory_disk_free(r->disk);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct slice script = slice_of(data, size);

    if (views[0].epoch == 0)
        make_ring();
    start(size > 0 ? data[0] : 0);
    for (int steps = 1; steps < STEPS && script.len > 0; steps++) {
        struct slice line = take_until(&script, '\n');

        if (line.len >= 2)
            take_step(line);
    }
    finish();
    return 0;
}

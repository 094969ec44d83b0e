/* Fuzz target: the messages and requests of linearizable databases. Three group sets replicate one
 * database on disks in memory. The input is a script with one step per line, and the line's first byte
 * selects the step. A script can submit any bytes as a request, inject any bytes as a message, and alter
 * the real messages, which reach states that invented ones do not. No set may crash, leak, or give a
 * request anything but exactly one reply. */
#include "base/check.h"
#include "base/err.h"
#include "base/rand.h"
#include "core/linearizable/data/data_request.h"
#include "core/linearizable/group/group_set.h"
#include "core/protocol.h"
#include "tests/group/memory_disk.h"

#include <stdlib.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum {
    NODES = 3,
    DATABASE = 1,
    ELECTION_MS = 40,
    TIMEOUT_MS = 200,
    STEPS = 64,
    WORDS = 16,
    IN_FLIGHT = 256,
    ROUNDS = 12 /* of delivery, after each step */
};

enum step { COMMAND, EXEC, REQUEST, MESSAGE, ALTER, WAIT, LINK_DOWN, ISOLATE, DAMAGE, STEP_KINDS };

struct node {
    struct group_set *set;
    struct memory_disk *disk;
    struct group_order order;
    bool opening, create, closing, isolated;
};

struct packet {
    uint16_t from, to;
    struct buf bytes;
};

static struct ring_view views[NODES];
static struct ring_index walks;
static struct world {
    struct node nodes[NODES];
    struct packet packets[IN_FLIGHT];
    uint32_t packet_count;
    struct rand random;
    uint64_t now_ms;
    uint32_t submitted;
    bool answered[STEPS];
    struct slice alteration; /* messages to skip, offset, then the new bytes */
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
    (void)context;
    (void)reply;
    ASSERT(status <= 0 && token < world.submitted && !world.answered[token]);
    world.answered[token] = true;
}

static int open_disk(void *context, struct group_id group, uint64_t founding, bool create)
{
    struct node *n = context;

    (void)founding;
    ASSERT(group.number == DATABASE && !n->opening && !n->closing);
    n->opening = true;
    n->create = create;
    return 0;
}

static void close_disk(void *context, struct group_id group, bool remove)
{
    struct node *n = context;

    ASSERT(group.number == DATABASE && !n->opening && !n->closing);
    n->closing = true;
    if (remove) {
        memory_disk_free(n->disk);
        n->disk = NULL;
    }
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

static void run_node(struct node *n)
{
    if (n->closing) {
        n->closing = false;
        group_set_closed(n->set, group_id(DATABASE));
    }
    if (n->opening) {
        n->opening = false;
        if (n->disk == NULL && n->create)
            n->disk = new_disk(&(struct raft_stored){.vote.voter = random_bits(NULL) | 1});
        group_set_opened(n->set, group_id(DATABASE), n->disk != NULL ? 0 : -ERR_NOTFOUND,
                         n->disk != NULL ? memory_disk_open(n->disk) : NULL);
    }
    while (n->disk != NULL && memory_disk_work(n->disk))
        group_set_wake(n->set, group_id(DATABASE));
    group_set_turn(n->set);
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
    if (group_set_receive(world.nodes[to].set, from, 0, slice_of(copy, message.len)) == -ERR_FORMAT)
        group_set_link_down(world.nodes[to].set, from, 0);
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
    if (request.len > 0 && group_set_submit(n->set, group_of(DATABASE), &n->order, world.submitted,
                                            flags, request) == 0)
        world.submitted++;
}

/* Semicolons separate commands, and spaces their words. */
static void submit_text(struct node *n, enum data_request_kind kind, struct slice text)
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
    submit(n, GROUP_WRITE, slice_of(buf_head(&request), buf_len(&request)));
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
        submit_text(n, DATA_REQUEST_COMMAND, argument);
        break;
    case EXEC:
        submit_text(n, DATA_REQUEST_EXEC, argument);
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
        group_set_link_down(n->set, other, 0);
        break;
    case ISOLATE:
        n->isolated = !n->isolated;
        break;
    default:
        if (n->disk != NULL && memory_disk_damage(n->disk))
            memory_disk_scrub(n->disk);
        group_set_wake(n->set, group_id(DATABASE));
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
        v->members[i] = (struct member){
            .id.b = {(uint8_t)(i + 1)}, .workers = 1, .weight = 1, .protocol = PROTOCOL_GROUPS};
    for (uint32_t p = 0; p < 1u << v->q_bits; p++)
        v->owner[p] = v->next[p] = (uint16_t)(p % NODES);
    ring_index_build(v, NODES, &walks);
    for (int i = 1; i < NODES; i++) {
        views[i] = *v;
        views[i].self = (uint16_t)i;
    }
}

static void start(void)
{
    const struct group_set_options options = {
        .election_ms = ELECTION_MS, .timeout_ms = TIMEOUT_MS, .streams = 2, .batch_bytes = 256};
    struct raft_member founders[NODES];

    world = (struct world){.now_ms = 1};
    rand_seed(&world.random, 1);
    for (int i = 0; i < NODES; i++)
        founders[i] = (struct raft_member){.node = views[0].members[i].id, .voter = i + 1u};
    for (int i = 0; i < NODES; i++) {
        struct node *n = &world.nodes[i];
        const struct group_set_host host = {.context = n,
                                            .send = send_message,
                                            .reply = take_reply,
                                            .open = open_disk,
                                            .close = close_disk,
                                            .random_bits = random_bits,
                                            .event = ignore_event};
        struct raft_stored stored;

        ASSERT(raft_found(founders, NODES, founders[i].voter, &stored) == 0);
        n->disk = new_disk(&stored);
        ASSERT(group_set_open(&n->set, &options, &host, world.now_ms) == 0);
        group_set_view(n->set, &views[i], &walks);
    }
    /* Every script starts from a group that has served a write. */
    submit_text(&world.nodes[0], DATA_REQUEST_COMMAND, slice_str("SET k v"));
    while (!world.answered[0])
        run(ELECTION_MS / 4);
    ASSERT(world.now_ms < TIMEOUT_MS);
}

static void finish(void)
{
    run(TIMEOUT_MS + 1);
    for (uint32_t token = 0; token < world.submitted; token++)
        ASSERT(world.answered[token]);
    for (int i = 0; i < NODES; i++) {
        group_set_close(world.nodes[i].set);
        if (world.nodes[i].disk != NULL)
            memory_disk_free(world.nodes[i].disk);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct slice script = slice_of(data, size);

    if (views[0].epoch == 0)
        make_ring();
    start();
    for (int steps = 1; steps < STEPS && script.len > 0; steps++) {
        struct slice line = take_until(&script, '\n');

        if (line.len >= 2)
            take_step(line);
    }
    finish();
    return 0;
}

/* Clients that wait for one stream in XREAD and XREADGROUP, and their checkers. Entry IDs are 1-0, 1-1 and so on. */
#include "tests/group/coordination.h"

#define WAITERS          9
#define GROUPS_OF_STREAM 2
#define HISTORY          8192

enum role { READS_NEW, READS_LATER, CONSUMES, ROLES };

static struct client {
    struct request *request;
    uint64_t after; /* READS_LATER: the sequence number in its command */
} clients[WAITERS];

static const struct request *adds[HISTORY], *reads[HISTORY]; /* the latter with "$" */
static uint32_t add_count, read_count;
static uint64_t highest;

static enum role role_of(const struct client *c)
{
    return (enum role)((c - clients) % ROLES);
}

static long group_of_client(const struct client *c)
{
    return (c - clients) % GROUPS_OF_STREAM;
}

/* Of the first entry ID in a reply, or -1. */
static int64_t sequence_in(const struct request *r)
{
    const uint8_t *id = r->reply.len > 0 ? memmem(r->reply.data, r->reply.len, "\n1-", 3) : NULL;

    if (id == NULL)
        return -1;
    return reply_number(
        &(struct slice){.data = id + 2, .len = r->reply.len - (size_t)(id + 2 - r->reply.data)});
}

static void on_add(struct request *r)
{
    if (sequence_in(r) >= 0)
        highest = (uint64_t)sequence_in(r);
}

/* A leader serves XREAD both as a watcher and as a write. */
static uint32_t reader_flags(void)
{
    return GROUP_BLOCKS | (chance(70) ? GROUP_WATCHES : GROUP_WRITE | GROUP_FREES);
}

static void start_wait(struct client *c)
{
    if (role_of(c) == READS_NEW) {
        c->request = coordination_send(NULL, c, reader_flags(), "XREAD BLOCK 0 STREAMS t $");
        if (c->request != NULL && read_count < HISTORY)
            reads[read_count++] = c->request;
    } else if (role_of(c) == READS_LATER) {
        c->after = highest + (chance(50) ? below(4) : 1000);
        c->request =
            coordination_send(NULL, c, reader_flags(), "XREAD BLOCK 0 STREAMS t 1-%lu", c->after);
    } else if (c->request != NULL && replied(c->request, "-")) {
        c->request = coordination_send(NULL, c, GROUP_WRITE, "XGROUP CREATE t g%ld $ MKSTREAM",
                                       group_of_client(c));
    } else {
        c->request = coordination_send(NULL, c, GROUP_WRITE | GROUP_BLOCKS,
                                       "XREADGROUP GROUP g%ld c BLOCK 0 NOACK STREAMS t >",
                                       group_of_client(c));
    }
}

void streams_step(void)
{
    struct client *c = &clients[below(WAITERS)];

    if (chance(25) && add_count < HISTORY) {
        adds[add_count] = coordination_send(on_add, NULL, GROUP_WRITE, "XADD t 1-* f v");
        add_count += adds[add_count] != NULL;
    } else if (chance(2)) {
        coordination_send(NULL, NULL, GROUP_WRITE, "XGROUP DESTROY t g%ld", group_of_client(c));
    } else if (!is_pending(c->request)) {
        start_wait(c);
    } else if (chance(10)) {
        coordination_cancel(c->request);
    }
}

/* "$" means no later than the moment at which the client learns that it waits. */
static void check_read(const struct request *read)
{
    for (uint32_t i = 0; i < add_count && read->waits; i++) {
        int64_t added = sequence_in(adds[i]);

        if (adds[i]->sent_ms > read->waits_ms && added >= 0 &&
            (read->pending || sequence_in(read) > added))
            world_fail("no entry is missed: XREAD $ has waited since %lu, and skips 1-%ld",
                       read->waits_ms, added);
    }
}

/* Without BLOCK, the command of a waiter must find nothing. */
static void check_waiter(const struct client *c)
{
    const struct request *r = NULL;

    if (role_of(c) == READS_LATER)
        r = coordination_request(0, "XREAD STREAMS t 1-%lu", c->after);
    if (role_of(c) == CONSUMES)
        r = coordination_request(GROUP_WRITE, "XREADGROUP GROUP g%ld c NOACK STREAMS t >",
                                 group_of_client(c));
    if (r != NULL && !replied(r, "*-1") && is_pending(c->request))
        world_fail("no lost wake-up: a client of the stream waits, but would get %s",
                   history_printable(r->reply));
}

void streams_check(void)
{
    /* FLUSHDB and a forced recovery delete entries, and let the IDs begin again. */
    bool keeps_entries = !world.profile.flushes && world.era[COORDINATION_GROUP] == 1;

    for (uint32_t i = 0; keeps_entries && i < read_count; i++)
        check_read(reads[i]);
    for (int round = 0; round < 2; round++) {
        for (const struct client *c = clients; c < clients + WAITERS; c++)
            if (is_pending(c->request))
                check_waiter(c);
        coordination_request(GROUP_WRITE, "XADD t 1-* f v");
        world_run(4 * ELECTION_MS);
    }
}

/* A reader's worker is frozen until the leader has dropped its waiters. An entry is added meanwhile. */
void streams_drill(const struct node *leader)
{
    static const char *const groups[] = {"a", "a", "b"};
    const struct request *consumers[3];

    for (uint32_t i = 0; i < 3; i++) {
        coordination_request(GROUP_WRITE, "XGROUP CREATE u %s $ MKSTREAM", groups[i]);
        consumers[i] = coordination_request(GROUP_WRITE | GROUP_BLOCKS,
                                            "XREADGROUP GROUP %s c BLOCK 0 STREAMS u >", groups[i]);
    }
    const struct request *reader =
        coordination_request(GROUP_WATCHES | GROUP_BLOCKS, "XREAD BLOCK 0 STREAMS u $");

    if (reader->worker->node != leader)
        reader->worker->frozen_until_ms = world.now_ms + 8 * ELECTION_MS;
    world_run(5 * ELECTION_MS);
    const struct request *add = coordination_request(GROUP_WRITE, "XADD u 1-* f v");

    world_run(10 * ELECTION_MS);
    if (sequence_in(reader) != 0)
        world_fail("no entry is missed: XREAD $ has not got the entry of %lu", add->sent_ms);
    if (sequence_in(consumers[2]) != 0 ||
        (sequence_in(consumers[0]) != 0 && sequence_in(consumers[1]) != 0))
        world_fail("no lost wake-up: a consumer group has not got its entry");
}

/* A reader that waits for a distant entry comes first, and must not hide the reader behind it. */
void streams_drill_readers(void)
{
    coordination_request(GROUP_WRITE, "XADD v 1-0 f v");
    coordination_request(GROUP_WATCHES | GROUP_BLOCKS, "XREAD BLOCK 0 STREAMS v 1-1000");
    const struct request *reader =
        coordination_request(GROUP_WATCHES | GROUP_BLOCKS, "XREAD BLOCK 0 STREAMS v $");
    const struct request *add = coordination_request(GROUP_WRITE, "XADD v 1-1 f v");

    world_run(5 * (uint64_t)ELECTION_MS);
    if (sequence_in(reader) != 1)
        world_fail("no entry is missed: XREAD $ has not got the entry of %lu", add->sent_ms);
}

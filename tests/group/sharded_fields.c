/* Hash fields that expire in two shards, under faults and with clocks that step. Transactions swap the two hashes. Each
 * field is written once, so one that a client has seen as expired must never come back. */
#include "tests/group/sharded.h"

#include "core/linearizable/shard/shard_intent.h"

#include <stdio.h>
#include <stdlib.h>

#define FIELDS 64
#define CALLS  400
#define FAR_MS "1900000000000"

/* Some profiles serve only a few such requests a second, so an unbounded queue would outlast the run. */
#define MOST_PENDING 24

#define FIRST  direct_key(0, 0)
#define SECOND direct_key(1, 0)

/* One bit for each field. */
struct knowledge {
    uint64_t written, expired;
};

static struct knowledge known;
static uint64_t lasting; /* these do not expire within the run */
static uint32_t field_count;

static struct operation {
    const struct direct *request; /* NULL once it is checked */
    enum { WRITE, READ_ONE, READ_BOTH } kind;
    const struct worker *worker;
    uint64_t life; /* of the worker; a request does not outlive it */
    uint64_t field;
    struct knowledge before;
} calls[CALLS];

static uint64_t fields_in(struct slice reply)
{
    uint64_t fields = 0;

    for (size_t i = 0; i < reply.len; i++)
        if (reply.data[i] == '#')
            fields |= (uint64_t)1 << strtoul((const char *)reply.data + i + 1, NULL, 10);
    return fields;
}

static void check_read(const struct operation *c, struct slice reply)
{
    uint64_t seen = fields_in(reply), missing = c->before.written & ~seen;

    if (seen & c->before.expired)
        world_fail("field expiry: field %d has come back",
                   __builtin_ctzll(seen & c->before.expired));
    if (c->kind == READ_ONE) {
        long length = strtol((const char *)reply.data + strlen("*2\r\n:"), NULL, 10);

        if (length != 1 + __builtin_popcountll(seen))
            world_fail("field expiry: HLEN and HKEYS disagree: %s", history_printable(reply));
        return;
    }
    if (missing & lasting)
        world_fail("field expiry: field %d is lost", __builtin_ctzll(missing & lasting));
    known.expired |= missing;
}

static void check_replies(void)
{
    for (struct operation *c = calls; c < calls + CALLS; c++) {
        const struct direct *d = c->request;

        if (d == NULL || !d->ended)
            continue;
        c->request = NULL;
        if (d->status != 0 || d->reply.data[0] == '-')
            continue;
        if (c->kind == WRITE)
            known.written |= c->field;
        else
            check_read(c, d->reply);
    }
}

static uint32_t pending_calls(void)
{
    uint32_t count = 0;

    for (const struct operation *c = calls; c < calls + CALLS; c++)
        count += c->request != NULL && c->worker->life == c->life;
    return count;
}

static bool all_calls_have_ended(void)
{
    check_replies();
    return pending_calls() == 0;
}

static void send_call(struct operation *c, struct worker *w, int value_bytes)
{
    const char *key = chance(50) ? FIRST : SECOND, *spare = direct_key(0, 1);

    *c = (struct operation){.kind = WRITE, .worker = w, .life = w->life, .before = known};
    if (chance(16) && field_count < FIELDS) {
        char expiry[32];

        c->field = (uint64_t)1 << field_count;
        lasting |= chance(15) ? c->field : 0;
        snprintf(expiry, sizeof expiry, "PX %u", 1 + below(400));
        c->request = direct_send(w, GROUP_WRITE, "HSETEX %s %s FIELDS 1 #%u %0*d", key,
                                 lasting & c->field ? "PXAT " FAR_MS : expiry, field_count++,
                                 value_bytes, 0);
    } else if (chance(4)) {
        c->request = direct_send(w, GROUP_WRITE, "RENAME %s %s;RENAME %s %s;RENAME %s %s", FIRST,
                                 spare, SECOND, FIRST, spare, SECOND);
    } else if (chance(50)) {
        c->kind = READ_ONE;
        c->request = direct_send(w, 0, "HLEN %s;HKEYS %s", key, key);
    } else {
        c->kind = READ_BOTH;
        c->request =
            direct_send(w, 0, "%sHKEYS %s;HKEYS %s", chance(10) ? "RANDOMKEY;" : "", FIRST, SECOND);
    }
}

static void set_clocks(int64_t skew_ms)
{
    FOR_NODES (n)
        n->skew_ms = skew_ms;
}

/* By the rows alone, because a read is not needed for expiry. */
static bool has_only_lasting_fields(void)
{
    FOR_SHARDS (g) {
        const struct memory_disk *disk = wishes[g].nodes[0]->replicas[g].disk;
        const struct data_row *row;

        /* A renamed hash may still be in an intent. */
        if (memory_disk_count_rows(
                disk, shard_intent_table(&(struct data_row_key){0}, SHARD_TABLE_LOCKS)) > 0)
            return false;
        for (size_t i = 0; (row = memory_disk_row(disk, i)) != NULL; i++)
            if (row->key.data[0] == DATA_SPACE_EPOCH &&
                row->key.data[DATA_TABLE_PREFIX - 1] == DATA_TABLE_FIELD_EXPIRY &&
                load_be64(row->key.data + DATA_TABLE_PREFIX) != strtoull(FAR_MS, NULL, 10))
                return false;
    }
    return true;
}

void sharded_fields_play(void)
{
    int value_bytes = chance(50) ? 1 : 900;
    bool with_faults = chance(40);

    direct_request(GROUP_WRITE, "CW.DATABASE SET", "maxmemory", "0");
    direct_request(GROUP_WRITE | GROUP_FREES, "FLUSHDB", "", "");
    direct_request(GROUP_WRITE, "HSET", FIRST, "anchor 1");
    direct_request(GROUP_WRITE, "HSET", SECOND, "anchor 1");
    if (with_faults)
        faults_start();
    for (struct operation *c = calls; c < calls + CALLS; c++) {
        struct worker *w = world_any_worker();

        if (chance(20))
            set_clocks(below(500));
        if (w != NULL && worker_runs(w) && w->ring != NULL && !w->node->starving &&
            !w->node->stopping && pending_calls() < MOST_PENDING)
            send_call(c, w, value_bytes);
        world_run(1 + below(10));
        check_replies();
    }
    /* Healing starts the other clients. */
    txn_clients_set_mix(TXN_MIX_NO_FLUSH);
    if (with_faults)
        progress_heal();
    world.clients_run = false;
    progress_await(all_calls_have_ended, "a request on expiring fields gets no reply");
    /* A clock that a fault has put ahead has given some fields late expiries. */
    set_clocks((int64_t)(world.latest_time_ms - WALL_START_MS - world.now_ms));
    progress_await(has_only_lasting_fields, "expired fields stay without a read");
    uint64_t left = fields_in(direct_request(0, "HKEYS", FIRST, "")) |
                    fields_in(direct_request(0, "HKEYS", SECOND, ""));

    if ((left & known.written) != (lasting & known.written))
        world_fail("field expiry: the fields %lx are left instead of %lx", left & known.written,
                   lasting & known.written);
}

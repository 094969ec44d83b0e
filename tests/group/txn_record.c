/* Records the history of the sharded database for txn_check().
 *
 * The router parses a request, so it cannot carry a number. An execution is recognized by its bytes instead. As in
 * history.c, one that changes a leader's rows also deletes a row that names it. A coordinator's changes carry no such
 * mark, but only its last execution of a request can be committed. */
#include "tests/group/sharded.h"

#include "base/hash.h"
#include "core/linearizable/data/data_effects.h"

#define CALLS      (1u << 14)
#define POINTS     (1u << 16)
#define MARK_SPACE 0x7d

static struct call calls[CALLS];
static struct txn txns[CALLS];
static struct txn_point points[POINTS];
static uint32_t call_count, point_count, first_call, first_point, ticks;

struct call *txn_record_draft(void)
{
    ASSERT(call_count < CALLS);
    txns[call_count] = (struct txn){0};
    calls[call_count] = (struct call){.txn = &txns[call_count], .number = call_count};
    return &calls[call_count];
}

static struct call *find(uint64_t hash)
{
    for (uint32_t i = call_count; i > 0; i--)
        if (calls[i - 1].hash == hash)
            return &calls[i - 1];
    return NULL;
}

/* A late execution of a read can do no harm to a later one with the same bytes. */
bool txn_record_is_unique(const struct call *draft)
{
    const struct call *twin = draft->hash != 0 ? find(draft->hash) : NULL;

    return twin == NULL || (!twin->txn->writes && twin->txn->outcome != TXN_PENDING);
}

void txn_record_keep(struct call *draft)
{
    ASSERT(draft == &calls[call_count]);
    call_count++;
    draft->txn->submitted = ++ticks;
    draft->submitted_ms = world.now_ms;
}

struct call *txn_record_call(uint64_t number)
{
    return number < call_count ? &calls[number] : NULL;
}

static struct txn_point *add_point(struct txn *t, struct slice reply)
{
    ASSERT(point_count < POINTS);
    points[point_count] = (struct txn_point){.txn = t,
                                             .tick = ++ticks,
                                             .reply = history_save(reply, slice_of(NULL, 0)),
                                             .latest_ms = world.latest_time_ms};
    return &points[point_count++];
}

void txn_record_end(struct call *c, enum txn_outcome outcome, struct slice reply)
{
    if (c->txn->kind == TXN_SCAN)
        add_point(c->txn, reply);
    c->txn->outcome = outcome;
    c->txn->reply = history_save(reply, slice_of(NULL, 0));
    c->txn->replied = ++ticks;
}

static bool is_outcome(const struct call *c, int result, struct slice reply)
{
    if (result != 0)
        return slice_has_prefix(reply, slice_str("-ERR the script fails"));
    return !(c->flags & GROUP_BLOCKS) || (reply.len > 1 && reply.data[1] != '-');
}

void txn_record_execution(const struct data_keyspace *keyspace, struct slice request, int result,
                          bool has_effects, const struct resp_out *reply)
{
    struct call *c = find(hash64_seed(request.data, request.len, 0));
    bool at_leader = keyspace->remote == NULL, starving = world.starving;
    uint8_t mark[5] = {MARK_SPACE};

    if (c == NULL || !is_outcome(c, result, resp_head(reply)))
        return;
    ASSERT(resp_head(reply).len == resp_len(reply));
    struct txn_point *p = add_point(c->txn, resp_head(reply));

    p->earliest_ms = keyspace->now_ms(keyspace->context);
    LOG("%d.%u executes @%u %s: %s", world.running->node->number, world.running->index, c->number,
        at_leader ? "as the leader" : "across shards", history_printable(p->reply));
    if (!at_leader) {
        if (c->coordinated != NULL && c->txn->outcome == TXN_PENDING)
            c->coordinated->effect = TXN_NEVER;
        c->coordinated = p;
    } else if (has_effects && c->txn->writes) {
        p->effect = TXN_NEVER;
        store_le32(mark + 1, (uint32_t)(p - points));
        world.starving = false;
        ASSERT(keyspace->del(keyspace->context, slice_of(mark, sizeof mark)) == 0);
        world.starving = starving;
    }
}

/* A replica that stores or deletes an intent or a commit record is a target too. */
void txn_record_applied(const struct raft_entry *entry)
{
    struct data_effect effect;

    for (struct slice rest = entry->data; data_effects_next_logged(&rest, &effect) == 0;) {
        if (effect.row.key.data[0] == MARK_SPACE)
            points[load_le32(effect.row.key.data + 1)].effect = TXN_CERTAINLY;
        if (effect.row.key.data[0] == DATA_SPACE_INTENTS && chance(1))
            faults_aim(world.running);
    }
}

static void log_model(const struct txn_model *m)
{
    for (uint32_t k = 0; k < TXN_KEYS; k++) {
        const struct txn_key *key = &m->keys[k];

        if (key->changer != NULL)
            LOG("the model has %c with %u items from %u to %u, changed by @%ld", 'a' + k,
                key->count, key->items[0], key->items[key->count - (key->count > 0)],
                key->changer->txn - txns);
    }
}

void txn_record_check(void)
{
    const struct txn *culprit;
    const char *failure = txn_check(txns + first_call, call_count - first_call,
                                    points + first_point, point_count - first_point, &culprit);

    if (failure != NULL) {
        log_model(txn_check_last_model());
        world_fail("%s: %s; the client got '%s'", failure,
                   txn_script_describe(&calls[culprit - txns]), history_printable(culprit->reply));
    }
    txn_record_forget();
}

void txn_record_forget(void)
{
    first_call = call_count;
    first_point = point_count;
}

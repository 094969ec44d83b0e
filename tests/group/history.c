/* Records the history and checks it. The linker sends the leader's calls of data_request_execute_with() through
 * this file (scripts/sim.mk). An execution with effects gets one more, which deletes a row that never
 * exists. That row's key names the execution, so the simulator recognizes it in an applied entry. */
#include "tests/group/world.h"

#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/group/set/group_set_impl.h"

#include <stdio.h>

#define OPS         (1u << 16)
#define EXECUTIONS  (1u << 18)
#define CONNECTIONS 4096
#define SAVED_BYTES (256u << 20)
#define MODELS      1024
#define MARK_SPACE  0x7f /* reserved in core/linearizable/data/data_row.h */
#define MARK_BYTES  5

static struct op ops[OPS];
static struct execution executions[EXECUTIONS];
static uint32_t op_count, execution_count;

struct slice history_save(struct slice first, struct slice second)
{
    static uint8_t saved[SAVED_BYTES];
    static size_t used;
    uint8_t *start = saved + used;

    used += first.len + second.len;
    ASSERT(used <= SAVED_BYTES);
    if (first.len > 0)
        memcpy(start, first.data, first.len);
    if (second.len > 0)
        memcpy(start + first.len, second.data, second.len);
    return slice_of(start, first.len + second.len);
}

struct op *history_draft(void)
{
    ASSERT(op_count + 1 < OPS);
    ops[op_count + 1] = (struct op){.number = op_count + 1};
    return &ops[op_count + 1];
}

void history_keep(struct op *op)
{
    ASSERT(op->number == op_count + 1 && op->connection < CONNECTIONS);
    op_count++;
    op->submitted_ms = world.now_ms;
    op->timeout_ms = world.timeout_ms;
    op->era = world.era[op->database];
}

struct op *history_op(uint64_t number)
{
    return number >= 1 && number <= op_count ? &ops[number] : NULL;
}

void history_end(struct op *op, enum outcome outcome, struct slice reply)
{
    op->outcome = outcome;
    op->reply = history_save(reply, slice_of(NULL, 0));
    op->executed_before = execution_count;
    op->era = op->era == 0 ? 0 : world.era[op->database];
}

const char *history_printable(struct slice bytes)
{
    static char text[100];
    size_t len = 0;

    for (size_t i = 0; i < bytes.len && len + 4 < sizeof text; i++) {
        uint8_t c = bytes.data[i] == '\n' ? ' ' : bytes.data[i];

        if (c != '\r')
            len += (size_t)snprintf(text + len, 4, c >= ' ' && c <= '~' ? "%c" : "\\%02x", c);
    }
    text[len] = 0;
    return text;
}

const char *history_describe(const struct op *op)
{
    static char text[512];
    struct slice argv[6];
    int len = snprintf(text, sizeof text, "#%u (connection %u, database %u)%s", op->number,
                       op->connection, op->database, op->kind == DATA_REQUEST_EXEC ? " EXEC" : "");

    if (op->watch != NULL || op->kind == DATA_REQUEST_WATCH)
        len += snprintf(text + len, 16, " WATCH %c", model_key_name(op->watched_key).data[0]);
    for (uint32_t i = 0; i < op->count; i++)
        for (uint32_t k = 0, argc = model_arguments(&op->commands[i], argv); k < argc; k++)
            len += snprintf(text + len, 16, " %.*s", (int)(argv[k].len < 12 ? argv[k].len : 12),
                            (const char *)argv[k].data);
    return text;
}

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker chooses these names. */
typeof(data_request_execute_with) __real_data_request_execute_with,
    __wrap_data_request_execute_with;

int __wrap_data_request_execute_with(const struct data_keyspace *keyspace, struct buf *effects,
                                     struct slice request, bool may_write, struct resp_out *reply,
                                     const struct data_request_extension *extension)
{
    if (keyspace->lender != NULL || world.followers) /* these have checkers of their own */
        return __real_data_request_execute_with(keyspace, effects, request, may_write, reply,
                                                extension);
    struct worker *w = world.running;
    size_t before = buf_len(effects);

    if (world_is_shard(keyspace->database)) {
        int result = __real_data_request_execute_with(keyspace, effects, request, may_write, reply,
                                                      extension);

        txn_record_execution(keyspace, request, result, buf_len(effects) > before, reply);
        return result;
    }
    /* A standby's ping has no tag. A request that was taken back leaves garbage, which cannot write. */
    if ((world.tracks_loss && request.data[0] == DATA_REQUEST_SHARD) ||
        (request.data[0] == 0 && !may_write))
        return __real_data_request_execute_with(keyspace, effects, request, may_write, reply,
                                                extension);
    ASSERT(request.len > OP_TAG_BYTES && execution_count < EXECUTIONS);
    request.len -= OP_TAG_BYTES;
    uint32_t tag = load_le32(request.data + request.len);
    struct op *op = history_op(tag);

    if (tag == 0)
        return __real_data_request_execute_with(keyspace, effects, request, may_write, reply,
                                                extension);
    if (op == NULL || op->database != history_group(keyspace) || op->writes != may_write)
        world_fail("protocol: a leader executes a request that no client sent to its database");
    int err =
        __real_data_request_execute_with(keyspace, effects, request, may_write, reply, extension);
    struct execution *e = &executions[execution_count];
    uint8_t mark[MARK_BYTES] = {MARK_SPACE};

    *e = (struct execution){.op = op,
                            .reply = history_save(resp_head(reply), slice_of(NULL, 0)),
                            .at_ms = world.now_ms,
                            .earliest_ms = world.time_ms,
                            .latest_ms = world.latest_time_ms,
                            .era = world.era[op->database],
                            .has_effects = buf_len(effects) > before};
    ASSERT(e->reply.len == resp_len(reply));
    store_le32(mark + 1, execution_count++);
    world.starving = false;
    if (e->has_effects)
        ASSERT(keyspace->del(keyspace->context, slice_of(mark, sizeof mark)) == 0);
    world.starving = w->node->starving;
    LOG("%d.%u executes #%u%s: %s", w->node->number, w->index, op->number,
        e->has_effects ? " with effects" : "", history_printable(e->reply));
    if (chance(1))
        faults_aim(w);
    return err;
}
/* NOLINTEND(bugprone-reserved-identifier) */

void history_applied(const struct raft_entry *entry, uint32_t era)
{
    struct data_effect effect;

    for (struct slice rest = entry->data; data_effects_next_logged(&rest, &effect) == 0;) {
        if (effect.row.key.data[0] != MARK_SPACE)
            continue;
        struct execution *e = &executions[load_le32(effect.row.key.data + 1)];

        if (e->applied_in == 0)
            LOG("#%u, as executed at %lu, is applied in entry %lu", e->op->number, e->at_ms,
                entry->index);
        e->applied_in |= 1u << era;
        e->index = entry->index;
    }
}

void history_recovered(uint32_t database, uint64_t applied)
{
    uint32_t era = world.era[database]++;

    for (struct execution *e = executions; e < executions + execution_count; e++) {
        if (e->op->database != database)
            continue;
        if ((e->applied_in >> era & 1) && e->index <= applied)
            e->applied_in |= 2u << era;
        if (e->op->outcome == OUTCOME_PENDING)
            e->op->era = 0;
    }
}

/* The checker. It goes through the executions of one era of one database in their order, and keeps every
 * state of the model that explains the history so far. */
struct check {
    uint32_t database, era;
    struct {
        uint32_t last_candidate; /* 1 + its place among the executions */
        uint32_t after;          /* the previous request of its connection that takes effect */
        bool applied;
    } ops[OPS];
    struct {
        uint32_t last_candidate, last_op;
        uint32_t slot; /* 1 + its place in the model */
    } connections[CONNECTIONS];
    bool slot_taken[OPEN_SLOTS];
    struct model models[2][MODELS];
    uint32_t count[2], now;
};

static struct check check;

static bool is_answered(const struct op *op)
{
    return op->database == check.database && op->outcome == OUTCOME_ANSWERED &&
           op->era == check.era;
}

/* Every linearization contains the writes that reached the rows. */
static bool is_required(const struct execution *e)
{
    return e->op->database == check.database && e->op->writes && (e->applied_in >> check.era & 1);
}

static bool explains_reply(const struct execution *e)
{
    return is_answered(e->op) && e < executions + e->op->executed_before &&
           slice_equal(e->reply, e->op->reply) &&
           (e->has_effects ? e->applied_in >> check.era & 1 : e->era == check.era);
}

static void check_required(const struct execution *e)
{
    const struct op *op = e->op;

    if (check.ops[op->number].applied)
        world_fail("exactly once: %s took effect again at %lu", history_describe(op), e->at_ms);
    if (op->outcome == OUTCOME_REFUSED && op->era != 0)
        world_fail("refusal: %s was reported as not done, but took effect at %lu",
                   history_describe(op), e->at_ms);
    if (is_answered(op) && !explains_reply(e))
        world_fail("exactly once: %s took effect at %lu, but the client got another reply: %s",
                   history_describe(op), e->at_ms, history_printable(op->reply));
    check.ops[op->number].applied = true;
}

static bool is_candidate(const struct execution *e)
{
    return is_required(e) || (explains_reply(e) && !check.ops[e->op->number].applied);
}

static void find_candidates(void)
{
    memset(check.ops, 0, (op_count + 1) * sizeof *check.ops);
    memset(check.connections, 0, sizeof check.connections);
    for (uint32_t i = 0; i < execution_count; i++)
        if (is_required(&executions[i]))
            check_required(&executions[i]);
    for (uint32_t i = 0; i < execution_count; i++) {
        const struct op *op = executions[i].op;

        if (is_candidate(&executions[i]))
            check.ops[op->number].last_candidate =
                check.connections[op->connection].last_candidate = i + 1;
    }
    for (const struct op *op = ops + 1; op <= ops + op_count; op++) {
        check.ops[op->number].after = check.connections[op->connection].last_op;
        if (check.ops[op->number].last_candidate != 0)
            check.connections[op->connection].last_op = op->number;
        else if (is_answered(op))
            world_fail(
                "nothing acknowledged is lost: no committed execution of %s gave the reply %s",
                history_describe(op), history_printable(op->reply));
    }
}

static uint32_t slot_of(uint32_t connection)
{
    uint32_t *slot = &check.connections[connection].slot;

    for (uint32_t i = 0; *slot == 0; i++) {
        ASSERT(i < OPEN_SLOTS);
        if (!check.slot_taken[i])
            *slot = i + 1;
        check.slot_taken[i] = true;
    }
    return *slot - 1;
}

static void keep_model(struct model *m, const struct execution *e)
{
    uint32_t connection = e->op->connection, next = !check.now;

    if (executions + check.connections[connection].last_candidate == e + 1)
        m->slots[slot_of(connection)] = (struct model_slot){0};
    for (uint32_t i = 0; i < check.count[next]; i++)
        if (model_equal(&check.models[next][i], m))
            return;
    if (check.count[next] == MODELS)
        world_fail("checker: the history before %s has too many explanations",
                   history_describe(e->op));
    check.models[next][check.count[next]++] = *m;
}

/* Returns whether the order of the connection lets the request take effect here. */
static bool advance(struct model *m, const struct execution *e)
{
    const struct op *op = e->op;
    uint32_t slot = slot_of(op->connection), last_op = m->slots[slot].last_op, may, must;
    bool in_order = last_op < op->number && last_op >= check.ops[op->number].after;
    bool may_wait = executions + check.ops[op->number].last_candidate > e + 1;
    bool knows_watch = e->era == check.era && op->watch != NULL && op->watch->era != 0;

    model_expiries(m, e, &may, &must);
    for (uint32_t expired = must; in_order && expired <= may; expired++) {
        if ((expired & ~may) != 0 || (expired & must) != must)
            continue;
        struct model next = *m;

        if (!model_run(&next, e, slot, expired, knows_watch))
            continue;
        /* A request that changes nothing gains nothing by taking effect later. */
        next.slots[slot].last_op = last_op;
        may_wait &= !model_equal(&next, m);
        next.slots[slot].last_op = op->number;
        keep_model(&next, e);
    }
    if (!is_required(e) && (may_wait || last_op >= op->number))
        keep_model(m, e);
    return in_order;
}

static _Noreturn void report(const struct execution *e, bool in_order)
{
    const struct model *m = &check.models[check.now][0];

    if (!in_order)
        world_fail("order within a connection: %s was executed at %lu, out of its turn",
                   history_describe(e->op), e->at_ms);
    for (uint32_t k = 0; k < KEYS; k++)
        LOG("the model has %c = '%s', expiring at %lu", model_key_name(k).data[0],
            history_printable(m->keys[k].value), m->keys[k].expiry_ms);
    world_fail("linearizability: no order explains that %s, executed at %lu, gave %s",
               history_describe(e->op), e->at_ms, history_printable(e->reply));
}

static void check_era(void)
{
    find_candidates();
    check.models[check.now][0] = (struct model){0};
    check.count[check.now] = 1;
    for (const struct execution *e = executions; e < executions + execution_count; e++) {
        bool in_order = false;

        if (!is_candidate(e))
            continue;
        check.count[!check.now] = 0;
        for (uint32_t i = 0; i < check.count[check.now]; i++)
            in_order |= advance(&check.models[check.now][i], e);
        if (check.count[!check.now] == 0)
            report(e, in_order);
        check.now = !check.now;
        if (executions + check.connections[e->op->connection].last_candidate == e + 1)
            check.slot_taken[slot_of(e->op->connection)] = false;
    }
}

void history_check(uint32_t database)
{
    check.database = database;
    for (check.era = 1; check.era <= world.era[database]; check.era++)
        check_era();
}

uint32_t history_group(const struct data_keyspace *keyspace)
{
    return ((const struct group_batch *)keyspace->context)->replica->group.number;
}

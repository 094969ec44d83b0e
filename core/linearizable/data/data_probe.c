/* Reads after a miss. See data_probe.h. */
#include "core/linearizable/data/data_probe.h"

#include "base/check.h"
#include "base/number.h"
#include "core/command/command_table.h"
#include "core/limits.h"

/* So the probes end when the host can note no more misses. */
#define MISS_WORK (DATA_PROBE_WORK / LIMIT_COLD_MISSES)

#define PAUSE_WORK   (8u << 10)
#define WRITTEN_BITS 4096

/* Reads. */

static int charge(struct data_txn *txn, int rc, const struct slice *value)
{
    if (rc == 0 || rc == -ERR_NOTFOUND)
        txn->probe_work += DATA_ACCESS_WORK + (rc == 0 ? min_u64(value->len, DATA_PROBE_WORK) : 0);
    else if (rc == DATA_DELETED)
        txn->probe_work += (uint64_t)DATA_DELETED_ROWS * DATA_ACCESS_WORK;
    else
        txn->probe_work += rc == -ERR_COLD ? MISS_WORK : DATA_PROBE_WORK;
    return rc;
}

static int probe_get(struct data_txn *txn, bool original, struct slice key, struct slice *value)
{
    const struct data_keyspace *keyspace = txn->keyspace;

    if (!data_probe_is_allowed(txn))
        return -ERR_LIMIT;
    if (original && keyspace->get_original != NULL)
        return charge(txn, keyspace->get_original(keyspace->context, key, value), value);
    return charge(txn, keyspace->get(keyspace->context, key, value), value);
}

/* An empty key stands for the next row. */
static int probe_move(struct data_txn *txn, struct slice key, struct data_row *row)
{
    const struct data_keyspace *keyspace = txn->keyspace;

    while (data_probe_is_allowed(txn)) {
        int rc = key.len > 0 ? keyspace->seek(keyspace->context, key, row)
                             : keyspace->next(keyspace->context, row);

        if (charge(txn, rc, &row->value) != DATA_DELETED)
            return rc;
        key.len = 0;
    }
    return -ERR_LIMIT;
}

bool data_probe_get(struct data_txn *txn, struct slice key, struct slice *value)
{
    return probe_get(txn, false, key, value) == 0;
}

void data_probe_ahead(const struct data_txn *txn, const struct data_keyspace *keyspace)
{
    struct data_txn probes = {.state = txn->state, .error = -ERR_COLD, .keyspace = keyspace};

    for (const struct data_lookahead *lookahead = txn->lookahead;
         lookahead != NULL && data_probe_is_allowed(&probes); lookahead = lookahead->outer)
        lookahead->probe(&probes, lookahead);
}

/* Dry runs. Their reads are probes of the parent. They drop their writes, so they fail when they would read one back. */

struct dry_run {
    struct data_txn txn, *parent;
    struct data_keyspace keyspace;
    struct data_leader leader;
    struct data_settings settings;
    struct buf effects;
    bool parent_omits_values;
    uint8_t written[WRITTEN_BITS / 8]; /* a Bloom filter of row keys */
};

static bool has_written(const struct dry_run *run, struct slice key)
{
    uint64_t bit = hash64(key.data, key.len) % WRITTEN_BITS;

    return run->written[bit / 8] >> bit % 8 & 1;
}

/* The host asks the parent whether a read needs values. */
static struct data_txn *reading_txn(const struct dry_run *run)
{
    data_txn_omit_values(run->parent, run->leader.omits_values);
    return run->parent;
}

static int dry_get(void *context, struct slice key, struct slice *value)
{
    struct dry_run *run = context;

    return has_written(run, key) ? -ERR_AGAIN : probe_get(reading_txn(run), true, key, value);
}

static int dry_seek(void *context, struct slice key, struct data_row *row)
{
    struct dry_run *run = context;
    int rc = probe_move(reading_txn(run), key, row);

    return rc == 0 && has_written(run, row->key) ? -ERR_AGAIN : rc;
}

static int dry_next(void *context, struct data_row *row)
{
    return dry_seek(context, slice_of(NULL, 0), row);
}

static int dry_delete(void *context, struct slice key)
{
    uint64_t bit = hash64(key.data, key.len) % WRITTEN_BITS;

    ((struct dry_run *)context)->written[bit / 8] |= (uint8_t)(1u << bit % 8);
    return 0;
}

static int dry_put(void *context, struct slice key, struct slice value)
{
    (void)value;
    return dry_delete(context, key);
}

static int dry_pause(void *context, uint64_t work)
{
    struct data_txn *parent = ((struct dry_run *)context)->parent;

    parent->probe_work += work;
    return data_probe_is_allowed(parent) ? 0 : -ERR_LIMIT;
}

static uint64_t dry_time(void *context)
{
    return ((struct dry_run *)context)->txn.state.time_ms;
}

/* The run shares nothing with its parent that it could change. */
static struct data_txn *begin_dry_run(struct dry_run *run, struct data_txn *parent)
{
    const struct data_keyspace *real = parent->keyspace;

    ASSERT(real->lender == NULL && real->remote == NULL);
    parent->probe_work += DATA_ACCESS_WORK;
    *run = (struct dry_run){.txn = {.state = parent->state,
                                    .keyspace = &run->keyspace,
                                    .effects = &run->effects,
                                    .imports = parent->imports,
                                    .read_limit = UINT64_MAX},
                            .parent = parent,
                            .keyspace = {.context = run,
                                         .database = real->database,
                                         .databases = real->databases,
                                         .get = dry_get,
                                         .put = dry_put,
                                         .del = dry_delete,
                                         .seek = dry_seek,
                                         .next = dry_next,
                                         .now_ms = dry_time,
                                         .random_bits = dry_time,
                                         .settings = &run->settings,
                                         .pause = dry_pause,
                                         .pause_work = PAUSE_WORK,
                                         .allows_probes = true,
                                         .packs = real->packs,
                                         .names_deletions = real->names_deletions},
                            .settings = data_txn_settings(parent)};
    run->settings.request_memory = DATA_PROBE_WORK;
    if (real->leader != NULL) {
        run->keyspace.leader = &run->leader;
        run->leader = *real->leader;
        run->parent_omits_values = real->leader->omits_values;
        run->leader.omits_values = false;
        run->leader.follows = true;
        run->leader.guarded = false;
        run->leader.renewals = NULL;
        run->leader.changes = NULL;
        run->leader.uses = NULL;
        run->leader.evictor = NULL;
        run->leader.slots = NULL;
    }
    return &run->txn;
}

static void end_dry_run(struct dry_run *run)
{
    ASSERT(run->txn.lookahead == NULL);
    data_txn_omit_values(run->parent, run->parent_omits_values);
    data_abort(&run->txn);
    buf_free(&run->effects);
}

bool data_probe_execute(struct data_txn *txn, const struct data_command *command, uint32_t argc,
                        const struct slice *argv, struct resp_out *reply)
{
    struct dry_run run;

    for (uint32_t i = 0; i < argc; i++)
        txn->probe_work += argv[i].len;
    if (!data_probe_is_allowed(txn) || command->flags & CMD_COORDINATION ||
        (command->first_key == 0 && !(command->flags & CMD_MOVABLE)))
        return false;
    int rc = data_execute(begin_dry_run(&run, txn), command, argc, argv, reply);

    end_dry_run(&run);
    return rc == 0;
}

void data_probe_command(struct data_txn *txn, const struct data_command *command, uint32_t argc,
                        const struct slice *argv)
{
    struct resp_out reply;

    ASSERT(argc <= DATA_PROBE_ARGUMENTS);
    resp_init(&reply);
    (void)data_probe_execute(txn, command, argc, argv, &reply);
    resp_free(&reply);
}

/* Loops. */

static void probe_numbers(struct data_txn *txn, const void *lookahead)
{
    const struct data_loop *loop = lookahead;
    struct dry_run run;

    for (uint64_t i = loop->at + 1; i < loop->end && data_probe_is_allowed(txn); i++) {
        loop->dry_run(begin_dry_run(&run, txn), loop->context, i);
        end_dry_run(&run);
    }
}

void data_loop_begin(struct data_txn *txn, struct data_loop *loop)
{
    data_lookahead_begin(txn, &loop->lookahead, probe_numbers);
}

void data_probe_rows(struct data_txn *txn, const void *lookahead)
{
    const struct data_row_loop *loop = lookahead;
    struct slice prefix = slice_of(loop->from->bytes, loop->prefix_len);
    struct data_row_key from = *loop->from;
    struct dry_run run;
    struct data_row row;
    bool goes_on = true;

    ASSERT(prefix.len > 0 && prefix.len <= from.len);
    for (uint64_t i = 0; goes_on && i < loop->left; i++) {
        if (probe_move(txn, data_row_slice(&from), &row) != 0 ||
            !slice_has_prefix(row.key, prefix) || row.key.len >= DATA_ROW_KEY_MAX)
            return;
        from.len = 0;
        data_row_add_bytes(&from, row.key);
        data_row_add_number(&from, 0, 1);
        goes_on = loop->dry_run(begin_dry_run(&run, txn), loop->context, row);
        end_dry_run(&run);
    }
}

void data_row_loop_begin(struct data_txn *txn, struct data_row_loop *loop)
{
    data_lookahead_begin(txn, &loop->lookahead, data_probe_rows);
}

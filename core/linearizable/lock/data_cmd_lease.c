/* CW.LEASE, and the background step that ends leases. Pure. */
#include "core/linearizable/lock/data_cmd_lease.h"
#include "base/err.h"
#include "core/limits.h"
#include "core/linearizable/data/data_change.h"
#include "core/linearizable/data/data_lease.h"
#include "core/linearizable/data/data_probe.h"
#include "core/linearizable/data/data_renewals.h"
#include "core/linearizable/lock/data_lease_access.h"
#include "core/planted.h"

/* The first time at which the lease may end. The clock is rounded down, so one more millisecond must pass. */
static uint64_t deadline_from(uint64_t start_ms, const struct data_lease *lease)
{
    return start_ms + lease->ttl_ms + 1;
}

static uint64_t clock_ms(const struct data_leader *leader)
{
    return leader->now_ms - leader->paused_ms;
}

static uint64_t deadline_of(const struct data_leader *leader, const struct data_lease *lease)
{
    uint64_t stored_ms = lease->clock == leader->clock || COORD_BUG(GROUP_LEASE_KEEPS_DEADLINE)
                             ? lease->deadline_ms
                             : deadline_from(leader->since_ms, lease);

    if (leader->renewals == NULL || COORD_BUG(GROUP_LEASE_IGNORES_LATE_REPLY))
        return stored_ms;
    uint64_t extended_ms =
        deadline_from(data_renewals_ended_ms(leader->renewals, lease, clock_ms(leader)), lease);

    return extended_ms > stored_ms ? extended_ms : stored_ms;
}

/* Also saves the lease. A new lease has no deadline yet. */
static void set_deadline(struct data_txn *txn, struct data_lease *lease, uint64_t deadline_ms)
{
    struct data_row_key key;

    if (lease->deadline_ms != 0)
        data_txn_delete(txn, data_lease_deadline(&key, lease));
    lease->clock = txn->keyspace->leader->clock;
    lease->deadline_ms = deadline_ms;
    data_txn_put(txn, data_lease_deadline(&key, lease), NULL, 0);
    data_lease_save(txn, lease);
}

/* Ending a lease. */

/* Delete the next row of an index whose keys are a prefix and an id. *position starts as the prefix. */
static bool take_id(struct data_txn *txn, struct data_row_key *position, size_t prefix_len,
                    struct hash128 *id)
{
    struct data_row row;

    if (!data_txn_seek(txn, slice_of(position->bytes, prefix_len), data_row_slice(position), &row))
        return false;
    if (row.key.len != prefix_len + sizeof *id) {
        data_txn_fail(txn, -ERR_CORRUPT);
        return false;
    }
    id->high = __builtin_bswap64(load_le64(row.key.data + prefix_len));
    id->low = __builtin_bswap64(load_le64(row.key.data + prefix_len + 8));
    position->len = prefix_len;
    data_txn_delete(txn, data_row_add_id(position, *id));
    data_row_add_number(position, 0, 1);
    return true;
}

static void delete_key(struct data_txn *txn, uint64_t lease, struct hash128 id, bool expired)
{
    struct data_head head;
    struct slice name;

    if (!data_key_read_head(txn, id, &head, &name) || head.lease != lease) {
        data_txn_fail(txn, -ERR_CORRUPT);
        return;
    }
    head.lease = 0; /* the caller has detached it */
    data_key_remove(txn, id, &head, name, expired ? DATA_KEY_EXPIRED : DATA_KEY_DELETED);
}

static bool probe_attached_key(struct data_txn *dry, const void *context, struct data_row row)
{
    uint64_t numbers[3]; /* the lease and the two halves of the id */

    (void)context;
    if (data_row_numbers(row.key, 3, numbers))
        delete_key(dry, numbers[0], (struct hash128){numbers[1], numbers[2]}, true);
    return true;
}

static void end_lease(struct data_txn *txn, const struct data_lease *lease, bool expired)
{
    struct data_row_key position, key;
    struct hash128 id;
    size_t len = data_lease_attached(&position, txn->state.epoch, lease->id).len;
    struct data_row_loop loop = {
        .from = &position, .prefix_len = len, .left = lease->keys, .dry_run = probe_attached_key};

    data_row_loop_begin(txn, &loop);
    for (uint64_t i = 0; i < lease->keys && take_id(txn, &position, len, &id); i++)
        delete_key(txn, lease->id, id, expired);
    data_lookahead_end(txn, &loop.lookahead);
    len = data_lease_row(&position, DATA_LEASE_HELD, lease->id).len;
    for (uint64_t i = 0; i < lease->locks && take_id(txn, &position, len, &id); i++) {
        data_lease_table(&key, DATA_LEASE_LOCK);
        data_txn_delete(txn, data_row_add_id(&key, id));
    }
    data_txn_delete(txn, data_lease_deadline(&key, lease));
    data_txn_delete(txn, data_lease_row(&key, DATA_LEASE, lease->id));
    if (txn->keyspace->leader->renewals != NULL && txn->error == 0)
        data_renewals_remove(txn->keyspace->leader->renewals, lease->id);
    txn->state.leases--;
}

/* The lease with the first deadline row at or after `from`. */
static bool first_lease(struct data_txn *txn, struct slice from, struct data_lease *lease)
{
    struct data_row_key table, found, expected;
    struct data_row row;

    *lease = (struct data_lease){0};
    if (!data_txn_seek(txn, data_lease_table(&table, DATA_LEASE_DEADLINE), from, &row))
        return false;
    found.len = 0;
    struct slice key = data_row_add_bytes(&found, row.key);

    if (key.len < 8 ||
        !data_lease_load(txn, __builtin_bswap64(load_le64(key.data + key.len - 8)), lease) ||
        !slice_equal(key, data_lease_deadline(&expected, lease)))
        data_txn_fail(txn, -ERR_CORRUPT);
    return txn->error == 0;
}

/* Move the leases of earlier leaders to this one's clock. Their rows come first. Returns true if more remain. */
static bool adopt_leases(struct data_txn *txn, uint32_t most)
{
    const struct data_leader *leader = txn->keyspace->leader;
    struct data_lease lease;
    struct data_row_key from;

    data_lease_table(&from, DATA_LEASE_DEADLINE);
    for (uint32_t done = 0;
         first_lease(txn, data_row_slice(&from), &lease) && lease.clock != leader->clock; done++) {
        if (done == most)
            return true;
        data_lease_deadline(&from, &lease);
        set_deadline(txn, &lease, deadline_of(leader, &lease));
    }
    return false;
}

static uint64_t end_due_leases(struct data_txn *txn, uint32_t most, uint64_t cutoff_ms)
{
    const struct data_leader *leader = txn->keyspace->leader;
    struct data_lease lease;
    struct data_row_key from;
    bool adopting = adopt_leases(txn, most);

    data_lease_row(&from, DATA_LEASE_DEADLINE, leader->clock);
    for (uint64_t done = 0; first_lease(txn, data_row_slice(&from), &lease);
         done += 1 + lease.keys + lease.locks) {
        if (lease.deadline_ms > cutoff_ms)
            return adopting ? 0 : lease.deadline_ms - cutoff_ms;
        if (done > 0 && done + 1 + lease.keys + lease.locks > most)
            return 0;
        data_lease_deadline(&from, &lease);
        uint64_t deadline_ms = deadline_of(leader, &lease);

        if (deadline_ms > cutoff_ms) {
            set_deadline(txn, &lease, deadline_ms);
            continue;
        }
        data_txn_start_command(txn);
        end_lease(txn, &lease, true);
    }
    return adopting ? 0 : UINT64_MAX;
}

static bool probe_due_lease(struct data_txn *dry, const void *cutoff_ms, struct data_row row)
{
    struct data_lease lease;
    uint64_t numbers[2]; /* the deadline and the id */

    if (!data_row_numbers(row.key, 2, numbers))
        return false;
    bool is_adopted = load_be64(row.key.data + 2) == dry->keyspace->leader->clock;

    if (is_adopted && numbers[0] > *(const uint64_t *)cutoff_ms)
        return false;
    if (data_lease_load(dry, numbers[1], &lease) && is_adopted)
        end_lease(dry, &lease, true);
    return true;
}

uint64_t data_lease_step(struct data_txn *txn, uint32_t most, uint64_t cutoff_ms)
{
    struct data_row_key table;
    struct data_row_loop loop = {.from = &table,
                                 .prefix_len = data_lease_table(&table, DATA_LEASE_DEADLINE).len,
                                 .left = LIMIT_DATA_STEP,
                                 .dry_run = probe_due_lease,
                                 .context = &cutoff_ms};

    if (txn->state.leases == 0)
        return UINT64_MAX;
    data_row_loop_begin(txn, &loop);
    uint64_t delay_ms = end_due_leases(txn, most, cutoff_ms);

    data_lookahead_end(txn, &loop.lookahead);
    return delay_ms;
}

/* The commands. */

static void give_full_time(struct data_txn *txn, struct data_lease *lease)
{
    const struct data_leader *leader = txn->keyspace->leader;

    set_deadline(txn, lease, deadline_from(clock_ms(leader), lease));
    if (leader->renewals != NULL)
        data_renewals_add(leader->renewals, lease->id, lease->ttl_ms, clock_ms(leader));
}

static void grant(struct data_call *call)
{
    struct data_txn *txn = call->txn;
    int64_t ttl_ms;

    static_assert(LIMIT_LEASE_MS == 2592000000, "as the error says");
    if (!data_call_integer_in(call, 2, 1, LIMIT_LEASE_MS,
                              "ERR the time of a lease must be from 1 to 2592000000 ms (30 days)",
                              &ttl_ms))
        return;
    if (txn->state.leases >= LIMIT_LEASES) {
        static_assert(LIMIT_LEASES == 100000, "text");
        data_call_limit(call, "ERR too many leases (at most 100000 per database)");
        return;
    }
    struct data_lease lease = {.id = data_txn_revision(txn),
                               .ttl_ms = (uint64_t)ttl_ms,
                               .epoch = txn->state.epoch,
                               .owner = txn->user.id};

    txn->state.leases++;
    give_full_time(txn, &lease);
    resp_integer(call->reply, (int64_t)lease.id);
}

static void renew(struct data_call *call, struct data_lease *lease)
{
    if (!COORD_BUG(GROUP_RENEWAL_IGNORED))
        give_full_time(call->txn, lease);
    resp_integer(call->reply, (int64_t)lease->ttl_ms);
}

static void revoke(struct data_call *call, struct data_lease *lease)
{
    if (!data_lease_access_check(call, lease))
        return;
    end_lease(call->txn, lease, false);
    resp_ok(call->reply);
}

static void time_left(struct data_call *call, struct data_lease *lease)
{
    const struct data_leader *leader = call->txn->keyspace->leader;
    uint64_t last_ms = deadline_of(leader, lease) - 1, now_ms = clock_ms(leader);

    resp_integer(call->reply, last_ms > now_ms ? (int64_t)(last_ms - now_ms) : 0);
}

static void attach(struct data_call *call, struct data_lease *lease)
{
    struct data_key key;

    if (!data_call_check_key(call, 3) || !data_lease_admit_key(call->txn))
        return;
    if (data_key_lookup(call->txn, call->argv[3], &key) && key.head.lease != lease->id) {
        key.head.lease = lease->id;
        data_key_save(call->txn, &key);
    }
    resp_integer(call->reply, key.stored);
}

static void probe_named_key(struct data_txn *dry, const void *argv, uint64_t i)
{
    struct data_key key;

    data_key_lookup_summary(dry, ((const struct slice *)argv)[i], &key);
}

static void leases_of_keys(struct data_call *call)
{
    struct data_loop loop = {
        .at = 2, .end = call->argc, .dry_run = probe_named_key, .context = call->argv};
    struct data_txn *txn = call->txn;
    struct data_key key;

    if (!data_lease_admit_key(txn))
        return;
    txn->inspects = true;
    resp_array(call->reply, call->argc - 2);
    for (data_loop_begin(txn, &loop); loop.at < loop.end && txn->error == 0; loop.at++) {
        if (data_key_lookup_summary(txn, call->argv[loop.at], &key))
            resp_integer(call->reply, (int64_t)key.head.lease);
        else
            resp_null(call->reply);
    }
    data_lookahead_end(txn, &loop.lookahead);
}

void data_cmd_lease(struct data_call *call)
{
    static const struct {
        const char *name;
        uint32_t argc;
        void (*run)(struct data_call *call, struct data_lease *lease);
    } subcommands[] = {
        {"renew", 3, renew}, {"revoke", 3, revoke}, {"ttl", 3, time_left}, {"attach", 4, attach}};
    struct data_lease lease;

    if (!data_call_coordinates(call))
        return;
    if (call->argc >= 3 && data_call_is(call->argv[1], "of")) {
        leases_of_keys(call);
        return;
    }
    if (call->argc == 3 && data_call_is(call->argv[1], "grant")) {
        grant(call);
        return;
    }
    for (size_t i = 0; i < sizeof subcommands / sizeof *subcommands; i++) {
        if (call->argc != subcommands[i].argc || !data_call_is(call->argv[1], subcommands[i].name))
            continue;
        if (data_lease_argument(call, 2, &lease))
            subcommands[i].run(call, &lease);
        return;
    }
    data_call_error(call, DATA_SYNTAX_ERROR);
}

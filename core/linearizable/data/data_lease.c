/* Loads and saves leases, and keeps the index of their keys. Pure. */
#include "core/linearizable/data/data_lease.h"

#include "base/err.h"
#include "core/limits.h"
#include "core/linearizable/data/data_request.h"
#include "core/linearizable/data/data_script.h"
#include "core/planted.h"

#define FIELDS(l)                                                                                  \
    {                                                                                              \
        &(l)->ttl_ms, &(l)->clock, &(l)->deadline_ms, &(l)->epoch, &(l)->keys, &(l)->name_bytes,   \
            &(l)->locks                                                                            \
    }
#define FIELD_COUNT 7

static_assert(LIMIT_LEASE_KEYS == 10000 && LIMIT_LEASE_NAMES == 4194304, "as the error says");

struct slice data_lease_table(struct data_row_key *key, enum data_lease_table table)
{
    data_row_space(key, DATA_SPACE_LEASES);
    return data_row_add_number(key, table, 1);
}

struct slice data_lease_row(struct data_row_key *key, enum data_lease_table table, uint64_t number)
{
    data_lease_table(key, table);
    return data_row_add_number(key, number, 8);
}

struct slice data_lease_attached(struct data_row_key *key, uint64_t epoch, uint64_t lease)
{
    data_row_table(key, epoch, DATA_TABLE_ATTACHED);
    return data_row_add_number(key, lease, 8);
}

bool data_lease_decode(struct slice value, struct data_lease *lease)
{
    uint64_t *const fields[FIELD_COUNT] = FIELDS(lease);

    for (size_t i = 0; i < FIELD_COUNT; i++)
        if (!varint_take(&value, fields[i]))
            return false;
    lease->owner = 0;
    if (value.len > 0 && (!varint_take(&value, &lease->owner) || lease->owner == 0))
        return false;
    return value.len == 0 && lease->ttl_ms <= LIMIT_LEASE_MS;
}

bool data_lease_load(struct data_txn *txn, uint64_t id, struct data_lease *lease)
{
    struct data_row_key key;
    struct slice value;

    *lease = (struct data_lease){.id = id};
    if (!data_txn_get(txn, data_lease_row(&key, DATA_LEASE, id), &value))
        return false;
    if (!data_lease_decode(value, lease) || txn->state.leases == 0)
        data_txn_fail(txn, -ERR_CORRUPT);
    if (lease->epoch != txn->state.epoch)
        lease->keys = lease->name_bytes = 0;
    lease->epoch = txn->state.epoch;
    return txn->error == 0;
}

struct slice data_lease_deadline(struct data_row_key *key, const struct data_lease *lease)
{
    data_lease_row(key, DATA_LEASE_DEADLINE, lease->clock);
    data_row_add_number(key, lease->deadline_ms, 8);
    return data_row_add_number(key, lease->id, 8);
}

struct slice data_lease_encode(const struct data_lease *lease, uint8_t out[DATA_LEASE_MAX])
{
    const uint64_t *const fields[FIELD_COUNT] = FIELDS(lease);
    uint8_t *p = out;

    for (size_t i = 0; i < FIELD_COUNT; i++)
        p = varint_store(p, *fields[i]);
    if (lease->owner != 0)
        p = varint_store(p, lease->owner);
    return slice_of(out, (size_t)(p - out));
}

void data_lease_save(struct data_txn *txn, const struct data_lease *lease)
{
    uint8_t bytes[DATA_LEASE_MAX];
    struct data_row_key key;
    struct slice value = data_lease_encode(lease, bytes);

    data_txn_put(txn, data_lease_row(&key, DATA_LEASE, lease->id), &value, 1);
}

/* A user's selectors can allow all keys to one command and not to another. Only the leader sees the commands of a script. */
static struct data_user user_of(const struct data_call *call)
{
    const struct data_request_extension *extension = call->txn->extension;
    struct data_user user = call->txn->user;

    if (call->txn->in_script && user.id != 0)
        user.is_confined = extension != nullptr && extension->is_confined != nullptr &&
                           extension->is_confined(extension->arg, call->argc, call->argv);
    return user;
}

static bool check_owner(struct data_call *call, const struct data_lease *lease)
{
    if (lease->owner == call->txn->user.id || data_lease_admits(lease, user_of(call)))
        return true;
    resp_errorf(call->reply, "NOPERM lease %llu belongs to another user",
                (unsigned long long)lease->id);
    return false;
}

bool data_lease_may_pass_on(struct data_call *call, const struct data_key *key)
{
    struct data_lease lease;

    if (key->head.lease == 0)
        return true;
    if (data_lease_load(call->txn, key->head.lease, &lease))
        return check_owner(call, &lease);
    data_txn_fail(call->txn, -ERR_CORRUPT);
    return false;
}

bool data_lease_argument(struct data_call *call, uint32_t i, struct data_lease *lease)
{
    uint64_t era = call->txn->state.revision >> DATA_COUNTER_BITS;
    int64_t id;

    if (!data_call_integer(call, i, &id))
        return false;
    bool is_current =
        (uint64_t)id >> DATA_COUNTER_BITS == era && (uint64_t)id > call->txn->state.step_revision;

    if ((is_current || COORD_BUG(GROUP_LEASE_OUTLIVES_ERA)) &&
        data_lease_load(call->txn, (uint64_t)id, lease))
        return check_owner(call, lease);
    resp_errorf(call->reply, "NOLEASE lease %lld has ended or was never granted", (long long)id);
    return false;
}

static void count_key(struct data_txn *txn, uint64_t lease_id, struct hash128 id, size_t name_len,
                      bool attach)
{
    struct data_lease lease;
    struct data_row_key key;

    if (!data_lease_load(txn, lease_id, &lease) ||
        (!attach && (lease.keys == 0 || lease.name_bytes < name_len))) {
        data_txn_fail(txn, -ERR_CORRUPT);
        return;
    }
    data_lease_attached(&key, txn->state.epoch, lease_id);
    data_row_add_id(&key, id);
    if (attach) {
        lease.keys++;
        lease.name_bytes += name_len;
        data_txn_put(txn, data_row_slice(&key), NULL, 0);
    } else {
        lease.keys--;
        lease.name_bytes -= name_len;
        data_txn_delete(txn, data_row_slice(&key));
    }
    if (lease.keys > LIMIT_LEASE_KEYS || lease.name_bytes > LIMIT_LEASE_NAMES)
        data_script_fail(txn, -ERR_LIMIT,
                         "ERR too many keys for one lease (at most 10000, with 4mb of names); "
                         "nothing was changed");
    data_lease_save(txn, &lease);
}

bool data_lease_admit_key(struct data_txn *txn)
{
    if (txn->state.shard_bits != 0)
        data_script_fail(
            txn, -ERR_DENIED,
            "ERR a key of a sharded database cannot have a lease; nothing was changed");
    return txn->state.shard_bits == 0;
}

void data_lease_move_key(struct data_txn *txn, struct hash128 id, size_t name_len, uint64_t from,
                         uint64_t to)
{
    if (to != 0 && !data_lease_admit_key(txn))
        return;
    if (from != to && from != 0)
        count_key(txn, from, id, name_len, false);
    if (from != to && to != 0)
        count_key(txn, to, id, name_len, true);
}

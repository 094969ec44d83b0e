/* Locks and ownership of keys, as commands meet them. See core/linearizable/data/data_shard.h. */
#include "core/linearizable/data/data_shard.h"

#include "base/check.h"
#include "base/err.h"
#include "core/linearizable/data/data_script.h"
#include "core/planted.h"
#include "core/ring/position.h"

uint32_t data_shard_of_key(struct slice name, uint32_t bits)
{
    return bits == 0 ? 0 : data_row_shard_of_slot(position_slot_of_key(name), bits);
}

static bool request_lock(struct data_txn *txn, enum data_lock_request what, struct hash128 id)
{
    const struct data_keyspace *keyspace = txn->keyspace;

    if (txn->state.splitting & DATA_SPLIT_MERGES)
        data_script_fail(txn, -ERR_UNAVAILABLE, DATA_IN_REPAIR);
    if (txn->error != 0 || keyspace->leader == NULL || !keyspace->leader->guarded)
        return txn->error == 0;
    int rc = keyspace->request_lock(keyspace->context, what, id);

    if (rc == -ERR_UNAVAILABLE)
        data_script_fail(txn, rc, DATA_IN_DOUBT);
    else if (rc != 0)
        data_txn_fail(txn, rc);
    else if (txn->state.shard_bits < keyspace->leader->shard_bits)
        data_script_fail(txn, -ERR_UNAVAILABLE, DATA_NOT_OPEN);
    return txn->error == 0;
}

static bool reroute(struct data_txn *txn)
{
    data_script_fail(txn, -ERR_REROUTE, DATA_RESHARDED);
    return false;
}

bool data_shard_use_key(struct data_txn *txn, struct slice name, struct hash128 id)
{
    const struct data_keyspace *keyspace = txn->keyspace;

    ASSERT(txn->guarded);
    if (keyspace->remote != NULL) {
        if (txn->error == 0)
            keyspace->remote->open_key(txn, name);
        return txn->error == 0;
    }
    if (keyspace->leader != NULL && txn->state.shard_bits != 0 &&
        data_shard_of_key(name, (uint32_t)txn->state.shard_bits) != keyspace->leader->shard &&
        !COORD_BUG(GROUP_SHARD_TAKES_FOREIGN_KEY))
        return reroute(txn);
    return request_lock(txn, txn->reads ? DATA_LOCK_READ : DATA_LOCK_WRITE, id);
}

bool data_shard_change_key(struct data_txn *txn, struct hash128 id)
{
    ASSERT(txn->guarded);
    return request_lock(txn, DATA_LOCK_WRITE, id);
}

bool data_shard_use_scripts(struct data_txn *txn)
{
    return txn->guarded ? request_lock(txn, DATA_LOCK_SCRIPTS, (struct hash128){0})
                        : txn->error == 0;
}

bool data_shard_use_all(struct data_txn *txn)
{
    if (!txn->guarded || txn->error != 0)
        return txn->error == 0;
    if (txn->keyspace->remote != NULL) {
        txn->keyspace->remote->open_all(txn);
        return txn->error == 0;
    }
    if (txn->state.shard_bits != 0 && !COORD_BUG(GROUP_SHARD_STANDS_FOR_ALL))
        return reroute(txn);
    return request_lock(txn, txn->reads ? DATA_LOCK_READ_ALL : DATA_LOCK_WRITE_ALL,
                        (struct hash128){0});
}

bool data_shard_use_all_here(struct data_txn *txn)
{
    enum data_lock_request what = txn->reads ? DATA_LOCK_READ_ALL : DATA_LOCK_WRITE_ALL;

    return txn->guarded ? request_lock(txn, what, (struct hash128){0}) : txn->error == 0;
}

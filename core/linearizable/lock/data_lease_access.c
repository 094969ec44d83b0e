/* Checks the names of a lease's keys and locks against the user's key patterns. Pure. */
#include "core/linearizable/lock/data_lease_access.h"

#include "base/err.h"
#include "core/linearizable/data/data_request.h"

/* *name is valid until the next row access. False if the row is absent or damaged. */
typedef bool name_reader(struct data_txn *txn, struct hash128 id, struct slice *name);

static bool read_key_name(struct data_txn *txn, struct hash128 id, struct slice *name)
{
    return data_key_read_head(txn, id, &(struct data_head){0}, name);
}

static bool read_lock_name(struct data_txn *txn, struct hash128 id, struct slice *name)
{
    struct data_row_key key;
    struct slice row;
    uint64_t lease, token;

    data_lease_table(&key, DATA_LEASE_LOCK);
    return data_txn_get(txn, data_row_add_id(&key, id), &row) && varint_take(&row, &lease) &&
           varint_take(&row, &token) && varint_take_string(&row, name);
}

/* *position starts as the prefix of an index whose row keys end with an id. */
static bool may_write_all(struct data_call *call, struct data_row_key *position,
                          name_reader *read_name)
{
    struct data_txn *txn = call->txn;
    struct slice prefix = data_row_slice(position), name;
    struct data_row row;

    while (data_txn_seek(txn, prefix, data_row_slice(position), &row)) {
        struct hash128 id = {0};
        bool valid = row.key.len == prefix.len + sizeof id;

        if (valid) {
            id.high = __builtin_bswap64(load_le64(row.key.data + prefix.len));
            id.low = __builtin_bswap64(load_le64(row.key.data + prefix.len + 8));
        }
        if (!valid || !read_name(txn, id, &name)) {
            data_txn_fail(txn, -ERR_CORRUPT);
            return false;
        }
        if (!txn->extension->may_write(txn->extension->arg, call->argc, call->argv, name))
            return data_call_error(call,
                                   "NOPERM No permissions to write a key or lock of this lease");
        position->len = prefix.len;
        data_row_add_id(position, id);
        data_row_add_number(position, 0, 1); /* the first row key after this one */
    }
    return txn->error == 0;
}

bool data_lease_access_check(struct data_call *call, const struct data_lease *lease)
{
    const struct data_request_extension *extension = call->txn->extension;
    struct data_row_key keys, locks;

    if (extension == NULL || extension->may_write == NULL)
        return true;
    data_lease_attached(&keys, call->txn->state.epoch, lease->id);
    data_lease_row(&locks, DATA_LEASE_HELD, lease->id);
    return (lease->keys == 0 || may_write_all(call, &keys, read_key_name)) &&
           (lease->locks == 0 || may_write_all(call, &locks, read_lock_name));
}

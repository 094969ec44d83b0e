/* The rows of leases and locks. core/linearizable/lock/ has their commands. Pure.
 *
 *   row        key                                     value
 *   lease      0x07 0x01 lease(8)                      the fields of struct data_lease after `id`, as varints; no owner of 0
 *   deadline   0x07 0x02 clock(8) deadline(8) lease(8) empty
 *   lock       0x07 0x03 id(16)                        the varints lease, token and name length; name; value
 *   held       0x07 0x04 lease(8) id(16)               empty
 *   attached   0x03 epoch(8) 0x05 lease(8) id(16)      empty; one row per key with a lease
 *
 * A lease's ID is the revision of its grant, and a token is the revision at which a lock was taken. FLUSHDB and
 * a restore keep leases and locks. A lock's id is XXH3-128 of its name without the seed, which a restore replaces.
 *
 * A deadline is a time on the monotonic clock of one leader, which `clock` names. Any other leader counts the
 * lease's full time from its own start. So a lease never ends early, and no wall clock matters.
 *
 * IDs are easy to guess, so a lease belongs to the user who was granted it. Another user needs access to all keys. A lease
 * from before PROTOCOL_LEASE_OWNERS has no owner, and any user may use it. */
#ifndef CLOCKWISE_CORE_DATA_DATA_LEASE_H
#define CLOCKWISE_CORE_DATA_DATA_LEASE_H

#include "core/linearizable/data/data_call.h"

enum data_lease_table { DATA_LEASE = 1, DATA_LEASE_DEADLINE, DATA_LEASE_LOCK, DATA_LEASE_HELD };

struct data_lease {
    uint64_t id, ttl_ms;
    uint64_t clock, deadline_ms;
    uint64_t epoch, keys, name_bytes; /* of its keys */
    uint64_t locks;
    uint64_t owner; /* the id of a struct data_user; 0: none */
};

static inline bool data_lease_admits(const struct data_lease *lease, struct data_user user)
{
    return !user.is_confined || lease->owner == 0 || lease->owner == user.id;
}

/* Each of these overwrites *key with a prefix or a row key, and returns it. */
struct slice data_lease_table(struct data_row_key *key, enum data_lease_table table);
struct slice data_lease_row(struct data_row_key *key, enum data_lease_table table, uint64_t number);
struct slice data_lease_attached(struct data_row_key *key, uint64_t epoch, uint64_t lease);
struct slice data_lease_deadline(struct data_row_key *key, const struct data_lease *lease);

#define DATA_LEASE_MAX (8 * VARINT_MAX)

/* The value of a lease's row. */
struct slice data_lease_encode(const struct data_lease *lease, uint8_t out[DATA_LEASE_MAX]);
/* Sets all fields but the id. False if the value is damaged. */
[[nodiscard]] bool data_lease_decode(struct slice value, struct data_lease *lease);

/* False if there is no such lease. */
bool data_lease_load(struct data_txn *txn, uint64_t id, struct data_lease *lease);
void data_lease_save(struct data_txn *txn, const struct data_lease *lease);

/* Load the lease in argument i, or reply an error. A lease of an earlier era counts as ended: the history in
 * which it holds a lock may be lost. The user must be allowed to use the lease. */
bool data_lease_argument(struct data_call *call, uint32_t i, struct data_lease *lease);

/* May the user give this key's lease, if it has one, to another key? If not, it replies an error. */
[[nodiscard]] bool data_lease_may_pass_on(struct data_call *call, const struct data_key *key);

/* May keys have leases? If not, the transaction fails. Only shard 0 knows the leases, so ask before loading one. */
bool data_lease_admit_key(struct data_txn *txn);

/* Move a key from one lease to another; 0 is none. The transaction fails if the new lease is full. */
void data_lease_move_key(struct data_txn *txn, struct hash128 id, size_t name_len, uint64_t from,
                         uint64_t to);

#endif

/* What commands must ask in a sharded database. Pure. Looking up, saving and deleting a key ask by themselves, so only a
 * command that uses all keys, or the stored scripts, calls one of these.
 *
 * In a shard's leader, the answer is a failure if a transaction across shards holds a lock (-ERR_LOCKED), or if the
 * command needs another shard (-ERR_REROUTE). In the coordinator of such a transaction, it comes when the owners have
 * granted their locks. core/linearizable/shard/ implements this. */
#ifndef CLOCKWISE_CORE_DATA_DATA_SHARD_H
#define CLOCKWISE_CORE_DATA_DATA_SHARD_H

#include "core/linearizable/data/data_txn.h"

#define DATA_IN_DOUBT                                                                              \
    "TRYAGAIN a transaction across shards has locked a key, and the shard that decides it has no " \
    "majority; nothing was changed"
#define DATA_NOT_OPEN                                                                              \
    "TRYAGAIN this shard has lost its settings in a forced recovery: repeat clockwise database "   \
    "shard; nothing was changed"
#define DATA_IN_REPAIR                                                                             \
    "TRYAGAIN this shard is being repaired after a forced recovery; nothing was changed"
#define DATA_RESHARDED                                                                             \
    "TRYAGAIN the number of this database's shards has just changed; nothing was changed"

/* What a WATCH needs to know besides the key's head. */
struct data_version {
    uint64_t revision;     /* of the key's shard */
    uint64_t absent_since; /* an absent key has not existed after this revision */
};

struct data_scan_options;

struct data_listed_key {
    struct hash128 id;
    uint8_t type; /* DATA_NONE: it has expired or does not match, and only counts as examined */
    struct slice name; /* valid until the next callback */
};

/* The coordinator's keyspace. Each callback reports a failure with data_txn_fail(). */
struct data_remote {
    void (*begin)(struct data_txn *txn);
    void (*end)(struct data_txn *txn);

    /* Afterwards the key's head row can be read. */
    void (*open_key)(struct data_txn *txn, struct slice name);
    struct data_version (*version)(struct data_txn *txn, struct slice name);

    /* Afterwards txn->state counts the keys of all shards. */
    void (*open_all)(struct data_txn *txn);

    /* After `open_all`: list the keys from this id on, without their values. If options->count is 0, keys that do not match
     * may be left out. Returns false if the caller must read the head rows instead. `next_listed` returns false at the end. */
    bool (*list)(const struct data_call *call, struct hash128 from,
                 const struct data_scan_options *options);
    bool (*next_listed)(struct data_txn *txn, struct data_listed_key *key);

    /* Like `open_key` for several keys, in one round trip. Each name follows its length as a varint. */
    void (*open_keys)(struct data_txn *txn, struct slice names);
};

uint32_t data_shard_of_key(struct slice name, uint32_t bits);

/* These return false if the transaction has failed. The caller skips the first two unless txn->guarded is set. */
bool data_shard_use_key(struct data_txn *txn, struct slice name, struct hash128 id);
bool data_shard_change_key(struct data_txn *txn, struct hash128 id);
bool data_shard_use_scripts(struct data_txn *txn);

/* The command reads or changes all keys, or changes what all shards have in common. */
bool data_shard_use_all(struct data_txn *txn);

/* The command reads or replaces all of this shard. */
bool data_shard_use_all_here(struct data_txn *txn);

/* Must a background step leave this key alone? */
static inline bool data_shard_is_locked(const struct data_txn *txn, struct hash128 id)
{
    const struct data_keyspace *keyspace = txn->keyspace;

    return keyspace->leader != NULL && keyspace->leader->guarded &&
           keyspace->is_locked(keyspace->context, id);
}

#endif

/* Starts and checks a WATCH. See data_watch.h. Pure. */
#include "core/linearizable/data/data_watch.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "core/linearizable/data/data_shard.h"
#include "core/planted.h"

#include <stdckdint.h>
#include <stdlib.h>

/* The leader's memory. */

constexpr size_t WATCHED_SETS = 16384;
constexpr size_t WATCHED_WAYS = 4;

struct watched_key {
    uint64_t tag;      /* 0: the entry is free */
    uint64_t revision; /* nobody has created the key after it */
};

/* Each set begins with the key that was watched last, and ends with its free entries. */
struct data_watched {
    uint64_t seed; /* the database's own seed varies until its first write */
    struct watched_key sets[WATCHED_SETS][WATCHED_WAYS];
};

/* Remove the key from its set. Returns the set. *key is its entry, with the revision UINT64_MAX if it had none. */
static struct watched_key *take_watched(struct data_watched *watched, struct slice name,
                                        struct watched_key *key)
{
    struct hash128 hash = hash128_seed(name.data, name.len, watched->seed);
    struct watched_key *set = watched->sets[hash.low % WATCHED_SETS];

    *key = (struct watched_key){.tag = hash.high | 1, .revision = UINT64_MAX};
    for (size_t i = 0; i < WATCHED_WAYS; i++) {
        if (set[i].tag != key->tag)
            continue;
        *key = set[i];
        memmove(&set[i], &set[i + 1], (WATCHED_WAYS - 1 - i) * sizeof *set);
        set[WATCHED_WAYS - 1] = (struct watched_key){};
        break;
    }
    return set;
}

/* Nobody has created the key after `revision`. Returns the earliest revision of which the leader knows that. */
static uint64_t remember(struct data_txn *txn, struct slice name, uint64_t revision)
{
    struct data_watched **watched = txn->keyspace->watched;
    struct watched_key key;

    if (watched == nullptr || txn->error != 0)
        return revision;
    if (*watched == nullptr) {
        *watched = calloc(1, sizeof **watched);
        if (*watched == nullptr)
            return revision;
        (*watched)->seed = txn->state.seed;
    }
    struct watched_key *set = take_watched(*watched, name, &key);

    key.revision = min_u64(key.revision, revision);
    memmove(&set[1], &set[0], (WATCHED_WAYS - 1) * sizeof *set);
    set[0] = key;
    return key.revision;
}

/* If the host undoes the transaction, the key stays forgotten. The deletion rows then decide. */
void data_watch_note_creation(struct data_txn *txn, struct slice name)
{
    struct data_watched **watched = txn->keyspace->watched;

    if (watched != nullptr && *watched != nullptr && !COORD_BUG(GROUP_WATCH_MISSES_CREATION))
        take_watched(*watched, name, &(struct watched_key){});
}

void data_watch_forget_all(struct data_txn *txn)
{
    struct data_watched **watched = txn->keyspace->watched;

    if (watched == nullptr)
        return;
    free(*watched);
    *watched = nullptr;
}

/* Deletion rows. */

struct deletion {
    uint64_t revision;
    uint32_t tag;
};

struct deletions {
    uint64_t others; /* the last revision that has deleted a key without an entry */
    size_t count;
    struct deletion named[DATA_WATCH_NAMED]; /* the oldest first */
};

/* The slot comes from the other half of the id. */
static uint32_t tag_of(struct hash128 id)
{
    return (uint32_t)id.high;
}

static bool decode_deletions(struct slice value, struct deletions *row)
{
    if (!varint_take(&value, &row->others))
        return false;
    for (uint64_t revision = row->others; value.len > 0; row->count++) {
        struct slice tag;
        uint64_t step;

        if (row->count == DATA_WATCH_NAMED || !slice_take(&value, sizeof(uint32_t), &tag) ||
            !varint_take(&value, &step) || ckd_add(&revision, revision, step))
            return false;
        row->named[row->count] = (struct deletion){revision, load_le32(tag.data)};
    }
    return true;
}

static struct deletions load_deletions(struct data_txn *txn, struct hash128 id)
{
    struct deletions row = {};
    struct data_row_key key;
    struct slice value;

    if (data_txn_get(txn, data_row_deletion(&key, id), &value) && !decode_deletions(value, &row))
        data_txn_fail(txn, -ERR_CORRUPT);
    return row;
}

static void save_deletions(struct data_txn *txn, struct hash128 id, const struct deletions *row)
{
    uint8_t bytes[VARINT_MAX + DATA_WATCH_NAMED * (sizeof(uint32_t) + VARINT_MAX)];
    uint8_t *end = varint_store(bytes, row->others);
    uint64_t previous = row->others;
    struct data_row_key key;

    for (size_t i = 0; i < row->count; i++) {
        ASSERT(row->named[i].revision >= previous);
        store_le32(end, row->named[i].tag);
        end = varint_store(end + sizeof(uint32_t), row->named[i].revision - previous);
        previous = row->named[i].revision;
    }
    struct slice value = slice_of(bytes, (size_t)(end - bytes));

    data_txn_put(txn, data_row_deletion(&key, id), &value, 1);
}

/* The position of the key's entry, or row->count. */
static size_t find_deletion(const struct deletions *row, uint32_t tag)
{
    size_t i = 0;

    while (i < row->count && row->named[i].tag != tag)
        i++;
    return i;
}

/* The entry replaces the key's earlier one. In a full row, it otherwise replaces the oldest. */
static void add_deletion(struct deletions *row, struct deletion entry)
{
    size_t at = find_deletion(row, entry.tag);

    /* The rows come from the disk, so they may contradict the state row. */
    entry.revision =
        max_u64(entry.revision, row->count > 0 ? row->named[row->count - 1].revision : row->others);
    if (at == DATA_WATCH_NAMED) {
        row->others = row->named[0].revision;
        at = 0;
    }
    if (at < row->count)
        memmove(&row->named[at], &row->named[at + 1], (--row->count - at) * sizeof entry);
    row->named[row->count++] = entry;
}

/* Only a WATCH from before the key's last write is concerned. If that write was long ago, an eviction saves the row. */
void data_watch_note_deletion(struct data_txn *txn, struct hash128 id, const struct data_head *head,
                              bool evicts)
{
    uint64_t revision = data_txn_revision(txn);
    struct deletions row = {.others = revision};

    if (evicts && head->revision + DATA_SLOTS < revision) {
        txn->state.flushed_revision = max_u64(txn->state.flushed_revision, head->revision);
        return;
    }
    if (txn->keyspace->names_deletions && !COORD_BUG(GROUP_SPLIT_NAMES_NO_DELETION)) {
        row = load_deletions(txn, id);
        add_deletion(&row, (struct deletion){revision, tag_of(id)});
    }
    save_deletions(txn, id, &row);
}

/* Watches. */

uint64_t data_watch_absent_since(struct data_txn *txn, const struct data_key *key)
{
    if (txn->keyspace->remote != nullptr)
        return txn->keyspace->remote->version(txn, key->name).absent_since;
    data_txn_depend(txn, DATA_DEPENDS_ON_LOG);
    struct deletions row = load_deletions(txn, key->id);
    size_t at = find_deletion(&row, tag_of(key->id));
    uint64_t deleted = at < row.count ? row.named[at].revision : row.others;

    /* A host that has missed a row reports it as absent, so the leader must not remember what the rows say. */
    return min_u64(max_u64(txn->state.flushed_revision, deleted),
                   remember(txn, key->name, txn->state.revision));
}

/* After a lookup of the key: the revision of its shard. */
static uint64_t shard_revision(struct data_txn *txn, struct slice name)
{
    const struct data_remote *remote = txn->keyspace->remote;

    return remote != nullptr ? remote->version(txn, name).revision : txn->state.revision;
}

struct data_watch data_watch_start(struct data_txn *txn, struct slice name)
{
    struct data_key key;

    data_txn_start_command(txn);
    /* The lookup comes first: deleting a key that had already expired must not break the watch. */
    bool existed = data_key_lookup(txn, name, &key);
    uint64_t revision = shard_revision(txn, name);

    if (!existed)
        remember(txn, name, revision);
    /* After a failover, other writes take the revisions that were not committed. The key's own revision depends on no other key. */
    if (existed && txn->keyspace->remote == nullptr)
        revision = max_u64(key.head.revision, revision >> DATA_COUNTER_BITS << DATA_COUNTER_BITS);
    else if (!COORD_BUG(GROUP_READ_IGNORES_REVISION))
        data_txn_depend(txn, DATA_DEPENDS_ON_LOG);
    return (struct data_watch){.revision = revision, .existed = existed};
}

bool data_watch_holds(struct data_txn *txn, struct slice name, struct data_watch watch)
{
    struct data_key key;

    data_txn_start_command(txn);
    bool exists = data_key_lookup(txn, name, &key);
    uint64_t revision = shard_revision(txn, name);

    if (watch.revision > revision ||
        watch.revision >> DATA_COUNTER_BITS != revision >> DATA_COUNTER_BITS)
        return false;
    /* An expired field raises the revision only when it is deleted. The keys of a sorted import have a revision from before they appear. */
    if (exists)
        return watch.existed && key.head.revision <= watch.revision && !key.head.has_expired_fields;
    /* The key may have been created after WATCH and then deleted or flushed. */
    return !watch.existed && data_watch_absent_since(txn, &key) <= watch.revision &&
           txn->error == 0;
}

/* User keys of any type. Private to core/linearizable/data. These functions keep the head rows, the expiry index,
 * the counts and the deletion table consistent. Each accesses O(1) rows.
 *
 * A command looks a key up, changes the struct, and saves it. Apart from FLUSHDB, every change of a
 * key passes through data_key_save() or data_key_delete(). */
#ifndef CLOCKWISE_CORE_DATA_DATA_KEY_H
#define CLOCKWISE_CORE_DATA_DATA_KEY_H

#include "core/linearizable/data/data_txn.h"

/* A copy of one head row. It is stale once another struct for the same name is saved or deleted. */
struct data_key {
    struct slice name; /* borrowed from the caller of data_key_lookup() */
    struct hash128 id;
    struct data_head head;      /* all zero if the key does not exist */
    bool stored;                /* a head row exists */
    uint64_t indexed_ms;        /* the time in its expiry row, or 0 */
    uint64_t indexed_fields_ms; /* likewise for its fields */
    uint64_t indexed_lease;     /* the lease that counts it, or 0 */
    uint64_t stored_bytes;      /* of the value in the head row */
    uint64_t recorded_ms; /* the expiry that the recorded changes leave it with (data_change.h) */
    bool recorded;        /* a change of it has been recorded */
    bool inline_changed;  /* its inline string has changed since */
    void *lent;           /* the lender's value, or NULL if the key is in rows */
    struct slice lent_string;
    size_t inline_len;
    uint8_t inline_value[DATA_CHUNK];
};

/* The time that decides what has expired. During an import only the source deletes a key, because a renewal may be on the way.
 * Until then, the key is only hidden from clients. */
static inline uint64_t data_key_expiry_time(const struct data_txn *txn)
{
    return data_state_is_importing(&txn->state) && !txn->hides_expired ? 0 : txn->state.time_ms;
}

static inline bool data_key_is_expired(const struct data_txn *txn, uint64_t expiry_ms)
{
    return expiry_ms != 0 && expiry_ms < data_key_expiry_time(txn);
}

/* Has the key expired, or its last field? A coordinator leaves the fields to the clock of their shard. */
static inline bool data_key_has_ended(const struct data_txn *txn, const struct data_head *head)
{
    return data_key_is_expired(txn, head->expiry_ms) ||
           (data_key_is_expired(txn, head->last_field_ms) &&
            (txn->keyspace->remote == NULL || txn->hides_expired));
}

static inline void data_key_count_expired_fields(struct data_txn *txn, uint64_t count)
{
    if (txn->keyspace->leader != NULL)
        txn->keyspace->leader->expired.fields += count;
}

/* Hide the expired fields of a head that has just been decoded. It accesses no row. */
void data_key_expire_fields(struct data_txn *txn, struct hash128 id, struct data_head *head);

/* Add the rows of the expiry index for a head that is staged under another epoch. No count changes. */
void data_key_index_staged(struct data_txn *txn, uint64_t epoch, struct hash128 id,
                           const struct data_head *head);

/* Fill *key and return whether the key exists. Deletes the key if it has expired, unless an import is active. */
bool data_key_lookup(struct data_txn *txn, struct slice name, struct data_key *key);

/* Count a lookup as a hit, or as a miss, which emits "keymiss". A command does so once for each key that it reads. */
void data_key_note_read(struct data_txn *txn, const struct data_key *key);

/* Both of the above. */
bool data_key_read(struct data_txn *txn, struct slice name, struct data_key *key);

/* Like data_key_lookup() and data_key_read(), but the key's inline value may be zeros, which spares a disk read. So the caller must
 * replace the value before it saves the key. */
bool data_key_lookup_summary(struct data_txn *txn, struct slice name, struct data_key *key);
bool data_key_read_summary(struct data_txn *txn, struct slice name, struct data_key *key);

/* Read the head row of `id`, and pass it to data_key_decode(). False also if there is none. */
bool data_key_read_head(struct data_txn *txn, struct hash128 id, struct data_head *head,
                        struct slice *name);

/* Decode the head row of `id` and verify it. False after a failure. *name points into `value`. */
bool data_key_decode(struct data_txn *txn, struct hash128 id, struct slice value,
                     struct data_head *head, struct slice *name);

/* Create or update the key, under the current command's revision. */
void data_key_save(struct data_txn *txn, struct data_key *key);

/* Store a new inline value or count of bytes, which clients cannot see. The key keeps its revision. */
void data_key_rewrite(struct data_txn *txn, struct data_key *key);

/* Have data_stream_reclaim_step() look at the key with this id. */
void data_key_list_stream(struct data_txn *txn, struct hash128 id);

/* Have data_count_step() count the items of this key. */
void data_key_note_uncounted(struct data_txn *txn, struct hash128 id);

/* Delete a key that exists, with its value. */
void data_key_delete(struct data_txn *txn, struct data_key *key);

/* Tell a lender that the command removes the key or members of it, or has not found the TTL that it is to change. The key may be absent. */
void data_key_note_removal(struct data_txn *txn, const struct data_key *key);

enum data_key_end { DATA_KEY_DELETED, DATA_KEY_EXPIRED, DATA_KEY_EVICTED };

/* The same for a head row that has just been decoded. It emits "del", "expired" or "evicted", and "hexpired" and "del"
 * for a hash whose last field has expired. A foreign key is only dropped. */
void data_key_remove(struct data_txn *txn, struct hash128 id, const struct data_head *head,
                     struct slice name, enum data_key_end end);

/* Delete a key that another shard has now (data_split.h). It takes no revision, and clients see no change. */
void data_key_drop_foreign(struct data_txn *txn, struct hash128 id, const struct data_head *head);

/* Delete all keys, and the rows of an unfinished restore or copy, by starting a new epoch. */
void data_key_flush(struct data_txn *txn);

/* Replace the value by an empty one of `type`, and keep the expiry and the lease. The old elements become garbage.
 * The caller must save the key. */
void data_key_reset(struct data_txn *txn, struct data_key *key, enum data_type type);

/* For a command that replaces a key as a whole: drop its expiry and its lease. */
static inline void data_key_persist(struct data_key *key)
{
    key->head.expiry_ms = key->head.lease = 0;
}

/* Give the value a new generation. It must have none. */
void data_key_new_generation(struct data_txn *txn, struct data_key *key);

/* Emit a keyspace event, which subscribers get after the commit. `event_class` is its letter in
 * notify-keyspace-events. data_key_lookup() emits "expired", and data_key_save() emits "new". A command
 * emits all others, in Redis's order. */
void data_key_notify(struct data_txn *txn, char event_class, const char *event, struct slice name);

/* The name that TYPE replies. */
const char *data_key_type_name(enum data_type type);

/* Tell the host's client tracking. Looking up, saving, deleting and flushing keys do this themselves. */
void data_key_track(struct data_txn *txn, enum data_access kind, struct slice name);

/* Leave the elements of the head's generation, if it has one, to the background sweep. */
void data_key_discard_generation(struct data_txn *txn, const struct data_head *head);

static inline uint64_t data_staged_epoch(const struct data_txn *txn)
{
    return txn->state.epoch + 1;
}

/* Take a staged head, if there is one, out of the expiry index and the counts. Unless it `deletes`, the caller replaces it. */
void data_key_unstage(struct data_txn *txn, struct hash128 id, bool deletes, uint64_t *keys,
                      uint64_t *expiring);

#endif

/* Hash fields with an expiry. Pure.
 *
 *     rank 0                                       collection_size()      head.size
 *     | no expiry     | latest  . . .  earliest    | expired              |
 *
 * A hash is ordered by expiry, so the expired fields are its last ones. Opening it finds them with one search, however
 * many they are, and collection.h then hides them. A background step deletes them. */
#ifndef CLOCKWISE_CORE_COLLECTION_HASH_EXPIRY_H
#define CLOCKWISE_CORE_COLLECTION_HASH_EXPIRY_H

#include "core/linearizable/collection/collection.h"

/* The error reply if this database cannot store the expiry of a field, or NULL. */
const char *hash_expiry_refusal(const struct data_txn *txn);

/* Must a command delete a field instead of giving it this expiry? */
bool hash_expiry_has_passed(const struct collection *c, uint64_t expiry_ms);

/* Change the expiry of the field that collection_find() has just returned as `found`. 0 removes the expiry. */
void hash_expiry_set(struct collection *c, struct slice field, struct item found,
                     uint64_t expiry_ms);

/* Do the index, the order and the head agree with the field at this rank? It may have expired. */
bool hash_expiry_verify(struct collection *c, uint64_t rank, struct slice field);

/* A background step, like data_expire_step(): delete up to `most` expired fields. */
uint64_t hash_expiry_step(struct data_txn *txn, uint32_t most);

#endif

/* Tells whether a data directory holds any data, without opening the store. For the supervisor, which
 * holds the directory's lock and has not started the workers yet. */
#ifndef CLOCKWISE_STORE_UNUSED_H
#define CLOCKWISE_STORE_UNUSED_H

/* True only if no vnode and no journal holds a key, a tombstone or a hint. Anything that is quarantined
 * or unreadable counts as data. Blocks. */
bool unused_data_dir(const char *data_dir);

/* True only if no linearizable database here has ever taken a revision, for a key, a lease or a lock. Unlike
 * group_store_has_keys(), it reads each replica's log. Blocks. */
bool unused_groups(const char *data_dir);

#endif

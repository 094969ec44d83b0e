/* Admits one writer to an archive. Readers take no lock. A function that returns false has set the storage's `why`.
 *
 * A local directory has flock(). rclone has no conditional write, so a remote archive has a lease: a writer stores a file
 * in locks/, lists that folder, and withdraws if another file there is live. Of two writers, at least one sees the other. */
#ifndef CLOCKWISE_TOOLS_BACKUP_FORMAT_STORAGE_LOCK_H
#define CLOCKWISE_TOOLS_BACKUP_FORMAT_STORAGE_LOCK_H

#include "tools/backup/format/storage.h"

#define STORAGE_LOCK_FOLDER "locks"

struct storage_lock;

/* NULL after a failure. A thread renews the lease. */
struct storage_lock *storage_lock_acquire(struct storage *s);

/* Call this before a change that would harm another writer. It waits for a lapsed lease as for any call of the store. */
bool storage_lock_check(struct storage_lock *lock);

/* Accepts NULL. */
void storage_lock_release(struct storage_lock *lock);

#endif

/* Records which segments a journal needs, so that recovery notices a missing one. A replay alone cannot: it does not know where the
 * journal began, or where it ended when its worker was killed. All functions block.
 *
 *   journal/<worker>/needs-FIRST-LAST-COUNT   an empty file: COUNT segments with numbers from FIRST to LAST must exist
 *
 * The name is the content, because a full disk still allows a rename, and the journal must release segments there.
 * A segment enters before its first record is written. It leaves, durably, before it is recycled or deleted.
 * An older release would leave the file outdated, so it exists only from PROTOCOL_MISSING_FILES on. */
#ifndef CLOCKWISE_STORE_JOURNAL_JOURNAL_MANIFEST_H
#define CLOCKWISE_STORE_JOURNAL_JOURNAL_MANIFEST_H

#include <stdint.h>

struct journal_manifest {
    bool exists;
    uint64_t first, last, count;
};

/* If a backup was copied over the folder, there may be several. It takes the newest, and with `tidies` deletes the others.
 * Returns 0 or an error of the file system. */
int journal_manifest_load(const char *dir, bool tidies, struct journal_manifest *out);

/* Change the file from *stored to `wanted`, without a sync. A full disk may leave no file, which is no error. */
int journal_manifest_replace(const char *dir, struct journal_manifest *stored,
                             struct journal_manifest wanted);

/* Delete the file durably. */
int journal_manifest_remove(const char *dir, struct journal_manifest *stored);

#endif

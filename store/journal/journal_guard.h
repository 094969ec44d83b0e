/* Remembers across restarts that a journal write or sync has failed.
 *
 * After such a failure the kernel may drop records that other replicas have already received, as in a power cut, but the
 * boot ID (boot.h) does not change. The failing disk may not accept a marker either. So recovery needs positive evidence
 * that an unclean exit was harmless, and that evidence is kept outside the data directory:
 *
 *   RUNTIME_DIR/journal-<worker>.ok    The token: "clockwise-journal INODE BIRTH" of the journal directory. The worker
 *                                      writes it after recovery. A failure empties it, which needs no free space.
 *   DATA_DIR/journal/<worker>/failed   An empty file that a failure creates if the disk still allows it.
 *
 * Neither file is synced: after a reboot, the boot ID has the same effect. All functions block. */
#ifndef CLOCKWISE_STORE_JOURNAL_GUARD_H
#define CLOCKWISE_STORE_JOURNAL_GUARD_H

#include "store/fs/file.h"

struct journal_guard {
    char journal_dir[FILE_PATH];
    char token[FILE_PATH]; /* empty: there is no runtime directory */
};

enum journal_guard_state {
    JOURNAL_GUARD_SOUND,   /* the token is valid: no write or sync has failed */
    JOURNAL_GUARD_UNKNOWN, /* this journal has no token */
    JOURNAL_GUARD_FAILED,
};

/* runtime_dir may be NULL. Then only the marker in the journal directory records a failure. */
void journal_guard_init(struct journal_guard *g, const char *journal_dir, const char *runtime_dir,
                        uint32_t worker);

enum journal_guard_state journal_guard_read(const struct journal_guard *g);

/* Record a failure. Any thread may call this. */
void journal_guard_trip(const struct journal_guard *g);

/* Remove the token and the marker. Call it only when the new vnode IDs that a failure requires are durable. */
void journal_guard_clear(const struct journal_guard *g);

/* As journal_guard_clear(), then write a valid token. */
void journal_guard_arm(const struct journal_guard *g);

#endif

/* Which boot of the machine a journal belongs to. What a process had handed to the kernel survives its
 * death, but not that of the kernel: a journal without a clean end that was written under another boot
 * may have lost records, and others may have heard of those.
 *
 * The folder as well: an older copy of it, put in its place, lacks what was written since.
 *
 * And whether writes were acknowledged before they were synced: how the node is configured when it starts again says
 * nothing of that.
 *
 * DATA_DIR/journal/<worker>/boot: lines of text, "clockwise-boot ID/MOUNT", "folder INODE BIRTH" (in nanoseconds),
 * "acknowledged synced" or "acknowledged early", and "guarded" if the worker keeps a token (journal_guard.h). Older files
 * lack the later lines, and older builds ignore them. */
#ifndef CLOCKWISE_STORE_BOOT_H
#define CLOCKWISE_STORE_BOOT_H

#include "store/fs/identity.h"

#define BOOT_ID 64 /* room for an id as text, with the final 0 */

/* The id of the running kernel's boot; empty, with a warning in the log, if it does not tell: then every
 * start counts as another boot. */
void boot_read_id(char out[BOOT_ID]);

/* Extend a boot's id by the mount of this folder's file system. The result changes whenever that file system may have lost its
 * page cache. An empty id stays empty. */
void boot_add_mount(const char *dir, const char *id, char out[BOOT_ID]);

/* Was the journal in this folder last opened under this very boot and mount? Blocks for a read. */
bool boot_is_same(const char *journal_dir, const char *boot_id);

/* Likewise under any mount. The page cache may then have survived, because a new bind mount can look like a new mount. */
bool boot_is_same_kernel(const char *journal_dir, const char *boot_id);

/* Is this folder another one than that in which boot_note() was last called, and so a copy? Blocks for a
 * read. */
bool boot_is_copy(const char *data_dir, const char *journal_dir);

/* The folder's identity at the last boot_note(), and now. Returns false if either is unknown. Blocks for a read. */
bool boot_identities(const char *journal_dir, struct identity *recorded, struct identity *found);

/* Make boot_is_copy() true until the next boot_note(). Blocks for syncs. -ERR_IO, -ERR_DISKFULL. */
int boot_mark_copy(const char *journal_dir);

/* Have writes been acknowledged before they were synced, as far as is known, since the boot under which the journal was
 * last open? Blocks for a read. */
bool boot_was_early(const char *journal_dir);

/* Did the worker that last opened the journal keep a token (journal_guard.h)? Blocks for a read. */
bool boot_was_guarded(const char *journal_dir);

/* Note durably that the journal is open under this boot, in this folder, and whether writes will be acknowledged
 * early. Only after whatever a change of boot calls for is durable. Does nothing if that is what the file says. Blocks for syncs. -ERR_IO, -ERR_DISKFULL. */
int boot_note(const char *journal_dir, const char *boot_id, bool early, bool guarded);

#endif

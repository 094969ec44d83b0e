/* A journal's membership in the commit log on disk, and its recovery from that log. All functions that use files block.
 *
 *   journal/<worker>/member        one record (disk_record_frame.h): file id(8) member(8). It exists only for a member.
 *   journal/<worker>/member-lost   that file after damage, until journal_member_reset()
 *
 * A journal never changes a record, so writing a copy again is harmless. A checkpoint therefore stores no position. */
#ifndef CLOCKWISE_STORE_JOURNAL_JOURNAL_MEMBER_H
#define CLOCKWISE_STORE_JOURNAL_JOURNAL_MEMBER_H

#include "base/buf.h"
#include "store/commit/commit_file.h"

/* All zero if the journal is no member. -ERR_CORRUPT, -ERR_VERSION, or an error of the system. */
int journal_member_read(const char *dir, struct commit_membership *out);

/* The change is on disk after 0. After an error it may be. */
int journal_member_join(const char *dir, struct commit_membership membership);
int journal_member_leave(const char *dir);

/* What recovery has found. The copies are in memory only if the segments may lack them. */
struct journal_copies {
    struct buf index, bytes;
    bool lost; /* the commit log is damaged or missing, so acknowledged records may be gone */
    bool
        unwritten; /* the disk has refused the copies, so the journal is still a member, and must not join again */
};

/* Write the journal's copies into its segments and leave, or with `read_only` only load them.
 * -ERR_VERSION, or an error of the system. */
int journal_member_recover(const char *dir, bool read_only, struct journal_copies *out);

/* After `lost` or `unwritten`: the vnodes have new IDs, and all that was replayed is flushed. */
int journal_member_reset(const char *dir);

/* Put the copies over `len` bytes that were read at this place. */
void journal_member_overlay(const struct journal_copies *copies, uint64_t segment, uint64_t offset,
                            uint8_t *bytes, size_t len);
void journal_member_free(struct journal_copies *copies);

#endif

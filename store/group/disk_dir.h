/* The directory of a replica, DATA_DIR/groups/<group>/: locking, creating and removing it, and its
 * control file. All functions block.
 *
 *   control          checksum(8) "CWGROUP\n" version(1) shared_id(7) founding(8) inode(8) birth_ns(8)
 *                    segment(8) offset(8) has_keys(1) shared_member(7); little-endian, rewritten in place.
 *                    Releases before 0.4.0 read a version of 8 bytes, so they refuse a member.
 *   <number>.log     segments of the log (disk_record.h)
 *   spare-<slot>     segments that wait for use
 *   rows-<id>/       the rows (disk_tree.h)
 *   staged           where the snapshot in another rows-<id>/ resumes (disk_stage.c)
 *   renew, failed    empty; either gives the replica a new voter id
 *   former-vote      the vote before a copy was detected (disk_former_vote.h)
 *   scrub            the next key of an unfinished scrub (store/fs/scrub_file.h)
 *   suspect          empty; the process crashed while it used the rows (store/fs/suspect.h) */
#ifndef CLOCKWISE_STORE_GROUP_DISK_DIR_H
#define CLOCKWISE_STORE_GROUP_DISK_DIR_H

#include "core/linearizable/group/group_place.h"
#include "store/commit/commit_file.h"
#include "store/group/disk_record.h"

/* The size of a new replica's only segment. */
#define DISK_FIRST_SEGMENT (64u << 10)

struct disk_control {
    uint64_t founding;
    uint64_t inode, birth_ns; /* of the control file; a copy has others */
    uint64_t segment, offset; /* the log was synced at least up to here */
    bool has_keys;            /* see group_store_has_keys() */
    struct commit_membership shared;
};

void disk_dir_path(char *out, const char *data_dir, struct group_id group);
void disk_dir_segment_path(char *out, const char *dir, uint64_t number);
void disk_dir_spare_path(char *out, const char *dir, uint32_t slot);

/* Call `visit` for each segment, oldest first, until it returns an error. Returns that error, or the number of segments. */
int disk_dir_visit_segments(const char *dir, int (*visit)(void *arg, uint64_t number), void *arg);

/* Read the first record of a segment, and correct a flipped bit in the copy. False if it has more damage. */
bool disk_dir_read_first_record(const char *path, uint8_t out[DISK_STATE_MAX]);

/* Create DATA_DIR/quarantine, and find an unused name in it: group-<group>-<what>-<time>. */
int disk_dir_quarantine_path(char *out, const char *data_dir, struct group_id group,
                             const char *what);

#define DISK_SALVAGE_ADVICE                                                                        \
    "if there is no other replica, stop the node and run clockwise salvage --data-dir %s"

/* Make the entries of DATA_DIR/groups durable. */
int disk_dir_sync_groups(const char *data_dir);

/* Lock the directory until *fd is closed. -ERR_NOTFOUND; -ERR_BUSY if it is locked. */
int disk_dir_lock(const char *dir, int *fd);

/* -ERR_CORRUPT if the control file is missing or damaged; -ERR_VERSION. */
int disk_dir_read_control(const char *dir, struct disk_control *out);

/* Does not sync. */
int disk_dir_write_control(int fd, const struct disk_control *control);

/* It opens the file anew. Linux reports a failed write once to each open file, and the writer must see it too. */
int disk_dir_sync_control(const char *dir);

/* Write zeros from this offset to `end`. They reach the disk in small steps, so that a sync of a log never
 * queues behind many. */
int disk_dir_fill(int fd, uint64_t offset, uint64_t end);

/* Create replicas that do not exist, as group_store_bootstrap() describes. */
struct group_store_initial;
int disk_dir_create(const char *data_dir, uint64_t founding,
                    const struct group_store_initial *replicas, uint32_t count);

/* The caller holds the lock for the remaining functions. */

/* Write and sync the control file of a closed replica. */
int disk_dir_save_control(const char *dir, const struct disk_control *control);

int disk_dir_remove(const char *data_dir, struct group_id group);

/* Delete what a crash has left of a removed replica. This needs no lock. */
void disk_dir_remove_leftovers(const char *data_dir, struct group_id group);

/* Move the replica to DATA_DIR/quarantine/, and log why. */
int disk_dir_set_aside(const char *data_dir, struct group_id group, const char *why);

/* Get rid of a replica that has another founding id: set it aside, or remove it if it has no keys. */
int disk_dir_displace(const char *data_dir, struct group_id group,
                      const struct disk_control *control);

/* Copy the control file and the newest segments to DATA_DIR/quarantine/ if there is room. The copy has all entries from
 * `first_needed` on, and a bounded amount of earlier ones. */
void disk_dir_copy_log(const char *data_dir, struct group_id group, uint64_t first_needed);

/* Delete the directories of all rows but these two. An ID may be 0. */
void disk_dir_remove_other_rows(const char *dir, uint64_t id, uint64_t staged_id);

#endif

/* Reads the log of a closed replica, and changes no file. It corrects a flipped bit in a record, and goes on after entries
 * with more damage. All functions block. Memory holds one segment, the replica's part of a commit log, and 32 bytes for each entry. */
#ifndef CLOCKWISE_STORE_OFFLINE_OFFLINE_LOG_H
#define CLOCKWISE_STORE_OFFLINE_OFFLINE_LOG_H

#include "base/buf.h"
#include "store/fs/file.h"
#include "store/group/disk_dir.h"
#include "store/group/disk_record.h"

struct offline_entry {
    uint64_t segment, offset, len;
    uint32_t hash;
    uint8_t kind, fragment;
    bool lost;
};

struct offline_log {
    char dir[FILE_PATH];
    struct disk_control control; /* all zero if it is damaged */
    struct disk_state state;     /* after the last record */
    uint64_t founding, time_ms;
    uint64_t newest_segment; /* that has ever existed */
    bool damaged;
    bool lost_end; /* synced records are missing at the end */

    struct offline_entry *entries; /* the last has state.last_index */
    size_t count, capacity;
    struct offline_entry skipped; /* the damaged bytes since the last record */
    struct buf corrections;
    struct buf segment;
    uint64_t segment_number;
};

/* -ERR_CORRUPT: it has no state record. -ERR_VERSION, and errors of the system. Close it in either case. */
int offline_log_open(struct offline_log *l, const char *dir);
void offline_log_close(struct offline_log *l);

/* Are all entries after this one there? */
bool offline_log_is_complete(const struct offline_log *l, uint64_t after);

/* The newest configuration, committed or not. */
int offline_log_config(struct offline_log *l, struct raft_config *out);

typedef int offline_log_fn(void *arg, struct slice bytes);

/* Pass the effects of each complete batch after an entry to `apply`. For lost entries, `lost` gets the bytes in their place.
 * It is also called before the first fragment of a batch that has lost a later one. */
int offline_log_apply(struct offline_log *l, uint64_t after, offline_log_fn *apply,
                      offline_log_fn *lost, void *arg);

#endif

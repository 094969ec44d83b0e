/* DATA_DIR/protocol: the protocol version that a node has reached (core/member/member_upgrade.h). gossipd writes it.
 *
 * It is one line of text with a checksum (state_file.h). Later releases may append numbers, but the first keeps its meaning:
 *
 *   REACHED IN_FORCE HOLD HOLD_VERSION BEGAN_MS
 *
 * Releases up to 0.4.0 do not read it. Two guards make them refuse the directory before they change any data:
 *
 *   - vnodes/PROTOCOL_FILE_GUARD/data.mdb looks like a file of an unknown LMDB. Their servers and tools check that first.
 *   - DATA_DIR/workers becomes a folder with the file of that name in it. That stops the one release without that check.
 *
 * All functions block. */
#ifndef CLOCKWISE_STORE_FS_PROTOCOL_FILE_H
#define CLOCKWISE_STORE_FS_PROTOCOL_FILE_H

#include "core/member/member_upgrade.h"
#include "store/fs/file.h"

#define PROTOCOL_FILE       "protocol"
#define PROTOCOL_FILE_GUARD "99999" /* no partition has this number */

struct protocol_record {
    struct upgrade_state state;
    uint64_t
        began_ms; /* wall time since which the node's build is newer than the version in force, or 0 */
};

/* *out is zero after an error: -ERR_NOTFOUND, -ERR_CORRUPT, or one of the system. */
int protocol_file_load(const char *data_dir, struct protocol_record *out);

int protocol_file_save(const char *data_dir, const struct protocol_record *record);

/* Create the guards durably. It writes nothing if they are intact. */
int protocol_file_guard(const char *data_dir);

/* The path of the file `workers` within the data directory. */
const char *protocol_file_workers_name(const char *data_dir);

/* Can a node with this protocol_max use a directory that has reached a version? If not, `why` names both. */
bool protocol_file_allows(const char *data_dir, uint32_t reached, uint32_t protocol_max, char *why,
                          size_t size);

#endif

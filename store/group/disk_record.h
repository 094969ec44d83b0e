/* The records of a replica's log. Pure. Integers are little-endian.
 *
 *   record   checksum(8) length(4) type(4), then `length` bytes
 *   entry    index(8) term(8) time_ms(8) kind(1) data
 *   state    version(8) founding(8) segment(8) previous(8) salt(8) last_index(8)
 *            voter(8) era(8) term(8) voted_for(8) rows(8) origin(8) complete(8) flags(8) [marker(8) pledge(8)] base
 *   base     index(8) term(8) time_ms(8), then the configuration unless the index is 0
 *
 * A flag says whether the two fields in brackets are there. Only a database that has had durability everysec needs them.
 *
 * A checksum covers the rest of its record, and is seeded with the checksum of the record before it.
 * Each segment begins with a state record whose seed is 0. The salt is random. So bytes that a recycled
 * segment or a torn write left behind never continue the chain. */
#ifndef CLOCKWISE_STORE_GROUP_DISK_RECORD_H
#define CLOCKWISE_STORE_GROUP_DISK_RECORD_H

#include "core/linearizable/raft/raft_host.h"
#include "store/fs/disk_record_frame.h"

enum {
    DISK_VERSION = 1, /* of all files of a replica */
    DISK_ENTRY_HEAD = DISK_RECORD_HEAD + 25,
    DISK_BASE_MAX = 24 + RAFT_CONFIG_BYTES,
    DISK_STATE_FIXED = DISK_RECORD_HEAD + 14 * 8,
    DISK_STATE_MAX = DISK_STATE_FIXED + 2 * 8 + DISK_BASE_MAX,
    DISK_RECORD_MAX = DISK_ENTRY_HEAD + LIMIT_RAFT_ENTRY
};

/* All that a replica stores besides entries and rows. One record replaces all of it, so a vote, a
 * truncation, a compaction and the installation of a snapshot are each atomic. */
struct disk_state {
    uint64_t last_index; /* entries after it are removed */
    struct raft_vote vote;
    struct raft_base base;
    uint64_t rows;     /* random; names the directory of the rows */
    uint64_t origin;   /* the applied index of the rows before their first flush */
    uint64_t complete; /* their complete index at that time */
    bool rows_exist;   /* they were not empty at that time */
    bool rows_damaged;
    /* Before PROTOCOL_CERTAIN_DAMAGE, a miscounted change stream could set `rows_damaged`. A start verifies such rows again. */
    bool damage_is_certain;
    uint64_t marker; /* see core/linearizable/group/group_everysec.h */
    bool lost_power; /* as in struct group_disk */
};

/* Where a state record belongs. */
struct disk_place {
    uint64_t founding, segment;
    uint64_t previous; /* the checksum of the record before it, also across segments */
    uint64_t salt;
};

/* The encoders return the length, and disk_record_seal() then adds and returns the checksum. */
size_t disk_record_encode_entry(const struct raft_entry *entry, uint8_t *out);
size_t disk_record_encode_state(const struct disk_state *state, const struct disk_place *place,
                                uint8_t out[DISK_STATE_MAX]);

/* Decode a verified record. The first returns false if it is no entry of a known kind. The second returns -ERR_VERSION
 * if it is no state that this build knows: its checksum shows that a later build wrote it so. */
bool disk_record_decode_entry(const uint8_t *record, struct raft_entry *out);
int disk_record_decode_state(const uint8_t *record, struct disk_state *state,
                             struct disk_place *place);

size_t disk_record_encode_base(const struct raft_base *base, uint8_t out[DISK_BASE_MAX]);
int disk_record_decode_base(struct slice bytes, struct raft_base *out);

#endif

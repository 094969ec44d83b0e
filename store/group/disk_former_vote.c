/* The file former-vote of a replica. Runs in a worker's background thread. See disk_former_vote.h. */
#include "store/group/disk_former_vote.h"

#include "base/hash.h"
#include "base/varint.h"
#include "store/fs/file.h"

enum { VOTE_BYTES = 16, FILE_BYTES = VOTE_BYTES + 8 };

static uint64_t checksum(const uint8_t former[VOTE_BYTES], const struct disk_state *state)
{
    uint8_t bytes[VOTE_BYTES + 5 * 8], *p = bytes + VOTE_BYTES;

    memcpy(bytes, former, VOTE_BYTES);
    p = store_le64(store_le64(p, state->vote.voter), state->vote.voted_for);
    p = store_le64(store_le64(p, state->vote.era), state->vote.term);
    store_le64(p, state->last_index);
    return hash64(bytes, sizeof bytes);
}

void disk_former_vote_save(const char *dir, const struct raft_vote *former,
                           const struct disk_state *renewed)
{
    uint8_t bytes[FILE_BYTES];

    store_le64(store_le64(bytes, former->voter), former->voted_for);
    store_le64(bytes + VOTE_BYTES, checksum(bytes, renewed));
    file_replace(dir, "former-vote", slice_of(bytes, sizeof bytes));
}

bool disk_former_vote_restore(const char *dir, struct disk_state *state)
{
    uint8_t bytes[FILE_BYTES];
    char path[FILE_PATH];
    size_t len;

    file_path(path, "%s/former-vote", dir);
    if (file_load(path, bytes, sizeof bytes, &len) != 0 || len != sizeof bytes ||
        load_le64(bytes + VOTE_BYTES) != checksum(bytes, state))
        return false;
    state->vote.voter = load_le64(bytes);
    state->vote.voted_for = load_le64(bytes + 8);
    return true;
}

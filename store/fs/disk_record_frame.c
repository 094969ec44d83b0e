/* The checksum, length and type of a record. See disk_record_frame.h. */
#include "store/fs/disk_record_frame.h"

#include "base/bitflip.h"
#include "base/check.h"
#include "base/hash.h"
#include "base/varint.h"

enum { TYPE_MAX = 2 }; /* in any file; garbage of another type is not worth a search */

size_t disk_record_finish(uint8_t *record, const uint8_t *end, uint32_t type)
{
    size_t len = (size_t)(end - record);

    ASSERT(len >= DISK_RECORD_HEAD && len <= UINT32_MAX);
    store_le32(store_le32(record + 8, (uint32_t)(len - DISK_RECORD_HEAD)), type);
    return len;
}

size_t disk_record_length(const uint8_t *record)
{
    return DISK_RECORD_HEAD + (size_t)load_le32(record + 8);
}

uint64_t disk_record_seal(uint8_t *record, uint64_t seed)
{
    uint64_t checksum = hash64_seed(record + 8, disk_record_length(record) - 8, seed);

    store_le64(record, checksum);
    return checksum;
}

bool disk_record_verify(struct slice bytes, uint64_t *chain)
{
    if (bytes.len < DISK_RECORD_HEAD || disk_record_length(bytes.data) > bytes.len)
        return false;
    uint64_t checksum = hash64_seed(bytes.data + 8, disk_record_length(bytes.data) - 8, *chain);

    if (checksum != load_le64(bytes.data))
        return false;
    *chain = checksum;
    return true;
}

struct trial {
    struct slice bytes;
    uint64_t chain;
};

static bool continues_chain(void *arg)
{
    struct trial *t = arg;

    return disk_record_verify(t->bytes, &t->chain);
}

bool disk_record_correct(uint8_t *bytes, size_t len, uint64_t chain)
{
    if (len < DISK_RECORD_HEAD)
        return false;
    return continues_chain(&(struct trial){slice_of(bytes, len), chain}) ||
           bitflip_correct(bytes + 8, 8, continues_chain,
                           &(struct trial){slice_of(bytes, len), chain}) ||
           (disk_record_length(bytes) <= len && load_le32(bytes + 12) <= TYPE_MAX &&
            bitflip_correct_hashed(bytes + 8, disk_record_length(bytes) - 8, chain, bytes));
}

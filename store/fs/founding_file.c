/* Reads and writes DATA_DIR/founding. The format is in founding_file.h. */
#include "store/fs/founding_file.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/varint.h"
#include "store/fs/file.h"
#include "store/fs/state_file.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#define BYTES 58
#define BODY  16 /* offset of what the checksum covers */

int founding_file_load(const char *data_dir, struct founding_saved *out)
{
    uint8_t b[BYTES];
    char path[FILE_PATH];
    size_t len = 0;

    *out = (struct founding_saved){0};
    file_path(path, "%s/" FOUNDING_FILE, data_dir);
    int rc = file_load(path, b, sizeof b, &len);

    if (rc != 0)
        return rc == -ERR_LIMIT ? -ERR_CORRUPT : rc;
    if (len != BYTES || !state_file_verify_framed(path, b, len, STATE_FILE_FOUNDING_MAGIC) ||
        load_le64(b + 16) == 0 || b[56] < BOOTSTRAP_ACCEPTED || b[56] > BOOTSTRAP_PUBLISHED)
        return -ERR_CORRUPT;
    out->record.id = load_le64(b + 16);
    out->record.epoch = load_le64(b + 24);
    out->alone.epoch = load_le64(b + 32);
    memcpy(out->alone.proposer.b, b + 40, NODE_ID_BYTES);
    out->stage = b[56];
    out->record.databases = b[57];
    return 0;
}

int founding_file_save(const char *data_dir, const struct founding_saved *saved)
{
    uint8_t b[BYTES];

    memcpy(b, STATE_FILE_FOUNDING_MAGIC, STATE_FILE_MAGIC_BYTES);
    store_le64(b + 16, saved->record.id);
    store_le64(b + 24, saved->record.epoch);
    store_le64(b + 32, saved->alone.epoch);
    memcpy(b + 40, saved->alone.proposer.b, NODE_ID_BYTES);
    b[56] = saved->stage;
    b[57] = saved->record.databases;
    store_le64(b + 8, hash64(b + BODY, BYTES - BODY));
    return file_replace(data_dir, FOUNDING_FILE, slice_of(b, sizeof b));
}

int founding_file_remove(const char *data_dir)
{
    char path[FILE_PATH];

    file_path(path, "%s/" FOUNDING_FILE, data_dir);
    if (remove(path) != 0 && errno != ENOENT)
        return err_from_errno(errno);
    return file_sync_dir(data_dir);
}

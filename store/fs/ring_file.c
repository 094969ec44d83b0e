/* The envelope of DATA_DIR/ring. */
#include "store/fs/ring_file.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/varint.h"
#include "store/fs/file.h"
#include "store/fs/state_file.h"

#define HEADER_BYTES 16
#define MAX_BYTES    (1u << 20)

int ring_file_begin(struct buf *content)
{
    uint8_t *header = buf_reserve(content, HEADER_BYTES);

    if (header == NULL)
        return -ERR_NOMEM;
    memcpy(header, STATE_FILE_RING_MAGIC, STATE_FILE_MAGIC_BYTES);
    buf_filled(content, HEADER_BYTES);
    return 0;
}

void ring_file_seal(struct buf *content)
{
    uint8_t *bytes = buf_head(content);

    store_le64(bytes + 8, hash64(bytes + HEADER_BYTES, buf_len(content) - HEADER_BYTES));
}

int ring_file_load(const char *data_dir, struct buf *content, struct slice *messages)
{
    uint8_t *bytes = buf_reserve(content, MAX_BYTES);
    char path[FILE_PATH];
    size_t len = 0;

    file_path(path, "%s/" RING_FILE, data_dir);
    int rc = bytes == NULL ? -ERR_NOMEM : file_load(path, bytes, MAX_BYTES, &len);
    if (rc != 0)
        return rc;
    if (!state_file_verify_framed(path, bytes, len, STATE_FILE_RING_MAGIC))
        return -ERR_CORRUPT;
    *messages = slice_of(bytes + HEADER_BYTES, len - HEADER_BYTES);
    return 0;
}

/* Where an unfinished scrub goes on. See scrub_file.h. */
#include "store/fs/scrub_file.h"

#include "base/check.h"
#include "base/hash.h"
#include "base/varint.h"
#include "store/fs/file.h"

#include <unistd.h>

enum { CHECKSUM_BYTES = 8 };

static const char *const name = "scrub";

void scrub_file_save(const char *dir, struct slice place)
{
    uint8_t bytes[SCRUB_FILE_PLACE_MAX + CHECKSUM_BYTES];
    char path[FILE_PATH];

    ASSERT(place.len <= SCRUB_FILE_PLACE_MAX);
    if (place.len == 0) {
        file_path(path, "%s/%s", dir, name);
        unlink(path);
        return;
    }
    memcpy(bytes, place.data, place.len);
    store_le64(bytes + place.len, hash64(bytes, place.len));
    if (file_stage(dir, name, slice_of(bytes, place.len + CHECKSUM_BYTES)) == 0)
        file_take(dir, name);
}

size_t scrub_file_load(const char *dir, uint8_t *place, size_t size)
{
    uint8_t bytes[SCRUB_FILE_PLACE_MAX + CHECKSUM_BYTES];
    char path[FILE_PATH];
    size_t len;

    file_path(path, "%s/%s", dir, name);
    if (file_load(path, bytes, sizeof bytes, &len) != 0 || len < CHECKSUM_BYTES)
        return 0;
    len -= CHECKSUM_BYTES;
    if (len > size || load_le64(bytes + len) != hash64(bytes, len))
        return 0;
    memcpy(place, bytes, len);
    return len;
}

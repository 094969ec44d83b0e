/* Reads and writes the history of starts. See starts_file.h. */
#include "store/fs/starts_file.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/hash.h"
#include "store/fs/file.h"
#include "store/fs/state_file.h"

#include <string.h>

struct image {
    char magic[STATE_FILE_MAGIC_BYTES];
    uint64_t checksum;
    struct start_history history;
};
static_assert(offsetof(struct image, history.peers) == 1584 && sizeof(struct start_peer) == 40,
              "file layout");

static size_t image_bytes(const struct start_history *h)
{
    return offsetof(struct image, history.peers) + h->peer_count * sizeof h->peers[0];
}

int starts_file_load(const char *data_dir, struct start_history *out)
{
    struct image image = {0};
    char path[FILE_PATH];
    size_t len;

    memset(out, 0, sizeof *out);
    file_path(path, "%s/" STARTS_FILE, data_dir);
    int rc = file_load(path, &image, sizeof image, &len);

    if (rc != 0)
        return rc == -ERR_LIMIT ? -ERR_CORRUPT : rc;
    if (!state_file_verify_framed(path, (uint8_t *)&image, len, STATE_FILE_STARTS_MAGIC) ||
        image.history.mark_count > START_MARKS || len != image_bytes(&image.history))
        return -ERR_CORRUPT;
    *out = image.history;
    return 0;
}

int starts_file_save(const char *data_dir, const struct start_history *h)
{
    struct image image = {.history = *h};
    size_t len = image_bytes(h);

    memcpy(image.magic, STATE_FILE_STARTS_MAGIC, sizeof image.magic);
    image.checksum = hash64(&image.history, len - offsetof(struct image, history));
    return file_replace(data_dir, STARTS_FILE, slice_of(&image, len));
}

int starts_file_reset(const char *data_dir)
{
    struct start_history h;

    (void)starts_file_load(data_dir, &h); /* without the file, the clock alone sets the floor */
    start_history_reset(&h, clock_wall_ms());
    return starts_file_save(data_dir, &h);
}

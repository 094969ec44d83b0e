/* When this node was last in touch. See touch.h. */
#include "store/fs/touch.h"

#include "base/err.h"
#include "store/fs/file.h"
#include "store/fs/state_file.h"

#include <inttypes.h>
#include <stdio.h>

static const char *const name = "in-touch";

int store_touch_load(const char *data_dir, uint64_t *epoch, uint64_t *ms)
{
    char path[FILE_PATH], line[STATE_FILE_TEXT];
    int err;

    file_path(path, "%s/%s", data_dir, name);
    err = state_file_load_text(path, line);
    if (err != 0)
        return err;
    return sscanf(line, "clockwise-in-touch epoch %" SCNu64 " ms %" SCNu64, epoch, ms) == 2
               ? 0
               : -ERR_CORRUPT;
}

int store_touch_save(const char *data_dir, uint64_t epoch, uint64_t ms)
{
    char line[STATE_FILE_TEXT];

    snprintf(line, sizeof line, "clockwise-in-touch epoch %" PRIu64 " ms %" PRIu64 "\n", epoch, ms);

    return file_replace(data_dir, name, state_file_seal_text(line));
}

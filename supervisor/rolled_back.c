/* Marks a data directory as restored. See rolled_back.h. */
#include "supervisor/rolled_back.h"

#include "base/clock.h"
#include "base/err.h"
#include "core/limits.h"
#include "store/fs/boot.h"
#include "store/fs/file.h"
#include "store/fs/starts_file.h"
#include "store/fs/state_file.h"
#include "store/group/group_store.h"
#include "supervisor/node_id.h"

#include <stdio.h>
#include <unistd.h>

static int mark_journals(const char *data_dir)
{
    char path[FILE_PATH];

    for (unsigned worker = 0; worker < LIMIT_WORKERS; worker++) {
        file_path(path, "%s/journal/%u", data_dir, worker);
        int rc = file_find(path);

        if (rc == 0)
            rc = boot_mark_copy(path);
        if (rc != 0 && rc != -ERR_NOTFOUND)
            return rc;
    }
    return 0;
}

/* The catalog's voter belongs to the file node-id (workers/catalog/catalog_saver.c), so another file gives it a new ID. */
static int renew_catalog_voter(const char *data_dir)
{
    char path[FILE_PATH], text[STATE_FILE_TEXT];
    size_t len;

    file_path(path, "%s/node-id", data_dir);
    int rc = file_load(path, text, sizeof text, &len);

    if (rc == 0)
        rc = file_replace(data_dir, "node-id", slice_of(text, len));
    return rc != 0 ? rc : identity_save(data_dir, IDENTITY_NONE);
}

int rolled_back_write_marks(const char *data_dir)
{
    int rc = group_store_renew_voters(data_dir);

    if (rc == 0)
        rc = mark_journals(data_dir);
    if (rc == 0)
        rc = renew_catalog_voter(data_dir);
    /* Until this last step, the next start finds the old disk again. */
    return rc != 0 ? rc : starts_file_reset(data_dir);
}

int rolled_back_mark(const char *data_dir, bool trusts_group, char *error, size_t error_size)
{
    char path[FILE_PATH];
    uint64_t started_ms = clock_wall_ms();
    int lock = -1;

    file_path(path, "%s/node-id", data_dir);
    int rc = file_find(path);

    if (rc != 0) {
        snprintf(error, error_size, "%s is not the data directory of a node: node-id: %s", data_dir,
                 err_text(rc));
        return rc;
    }
    /* Files that another user writes here would be unreadable for the node. */
    if ((rc = node_id_make_dir(data_dir, trusts_group, error, error_size)) != 0 ||
        (rc = node_id_lock(data_dir, "data", &lock, &started_ms, error, error_size)) != 0)
        return rc;
    rc = rolled_back_write_marks(data_dir);
    if (rc != 0)
        snprintf(error, error_size, "cannot mark %s as rolled back: %s", data_dir, err_text(rc));
    close(lock);
    return rc;
}

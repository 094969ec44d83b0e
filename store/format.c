/* The check of LMDB's format before a node starts. Runs in the supervisor. */
#include "store/format.h"

#include "base/err.h"
#include "core/protocol.h"
#include "store/fs/file.h"
#include "store/fs/protocol_file.h"
#include "store/lmdb/lmdb_env.h"
#include "store/lmdb/lmdb_file.h"

#include <stdio.h>

/* *tried: the library has already opened one file. That is enough to show which format it reads. */
static int check_vnode(const char *folder, bool *tried, char *why, size_t size)
{
    enum lmdb_format format = lmdb_file_format(folder);

    if (format == LMDB_FORMAT_OTHER) {
        snprintf(
            why, size,
            "%s/data.mdb is not in the format of 64-bit LMDB 0.9: convert it with mdb_dump and "
            "mdb_load, or run the build that wrote it; nothing was changed",
            folder);
        return -ERR_VERSION;
    }
    if (format != LMDB_FORMAT_OURS || *tried)
        return 0;
    *tried = true;
    if (!lmdb_library_rejects(folder))
        return 0;
    snprintf(why, size,
             "the loaded LMDB library rejects the format of %s/data.mdb: install LMDB 0.9; nothing "
             "was changed",
             folder);
    return -ERR_VERSION;
}

int store_format_check(const char *data_dir, char *why, size_t size)
{
    struct file_list vnodes = {.numbered = true};
    struct protocol_record record;
    bool tried = false;
    int err = lmdb_library_check(why, size);

    if (err != 0)
        return err;
    protocol_file_load(data_dir, &record);
    if (!protocol_file_allows(data_dir, record.state.reached, PROTOCOL_NEWEST, why, size))
        return -ERR_VERSION;
    file_path(vnodes.folder, "%s/vnodes", data_dir);
    while (file_list_next(&vnodes))
        if (strcmp(vnodes.name, PROTOCOL_FILE_GUARD) != 0)
            vnodes.err = err = check_vnode(vnodes.path, &tried, why, size);
    return err;
}

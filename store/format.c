/* The check of LMDB's format before a node starts. Runs in the supervisor. */
#include "store/format.h"

#include "base/err.h"
#include "store/fs/file.h"
#include "store/lmdb/lmdb_env.h"
#include "store/lmdb/lmdb_file.h"

#include <dirent.h>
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
    char path[FILE_PATH];
    bool tried = false;
    int err = lmdb_library_check(why, size);

    if (err != 0)
        return err;
    file_path(path, "%s/vnodes", data_dir);
    DIR *dir = opendir(path);

    if (dir == NULL)
        return 0;
    for (const struct dirent *e; err == 0 && (e = readdir(dir)) != NULL;) {
        if (e->d_name[strspn(e->d_name, "0123456789")] != 0)
            continue;
        file_path(path, "%s/vnodes/%s", data_dir, e->d_name);
        err = check_vnode(path, &tried, why, size);
    }
    closedir(dir);
    return err;
}

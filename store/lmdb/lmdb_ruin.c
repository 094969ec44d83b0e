/* The part of lmdb_env.h that reads files without LMDB, because they may be damaged. */
#include "store/lmdb/lmdb_env.h"

#include "base/err.h"
#include "store/fs/file.h"
#include "store/lmdb/lmdb_file.h"
#include "store/lmdb/lmdb_tree.h"

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

int lmdb_env_inspect(const char *path)
{
    char file[FILE_PATH];
    int err = lmdb_file_check(path, true); /* its trees are followed below */

    if (err != 0)
        return err;
    file_path(file, "%s/data.mdb", path);
    int fd = file_open_to_read(file);

    if (fd < 0)
        return err_from_errno(errno);
    err = lmdb_tree_check(fd, LMDB_TREE_NEWEST);
    close(fd);
    return err;
}

int lmdb_env_open_offline(struct lmdb_env **out, const char *path)
{
    char file[FILE_PATH];

    file_path(file, "%s/data.mdb", path);
    int err = file_find(file);

    /* LMDB would take an empty file for a new one. */
    if (err == 0)
        err = file_size(file) == 0 ? -ERR_CORRUPT : lmdb_env_inspect(path);
    return err != 0 ? err : lmdb_env_open_reader(out, path, false);
}

void lmdb_ruin_close(struct lmdb_ruin *r)
{
    if (r->fd != 0)
        close(r->fd);
    r->fd = 0;
}

int lmdb_ruin_open(struct lmdb_ruin *r, const char *folder)
{
    char file[FILE_PATH];

    lmdb_ruin_close(r);
    file_path(file, "%s/data.mdb", folder);
    int fd = file_open_to_read(file);

    if (fd == 0) /* standard input was closed */
        fd = fcntl(fd, F_DUPFD_CLOEXEC, 1);
    if (fd < 0)
        return err_from_errno(errno);
    *r = (struct lmdb_ruin){fd, file_size(file)};
    return 0;
}

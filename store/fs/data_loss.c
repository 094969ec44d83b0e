/* The files that remember lost data. See data_loss.h. */
#include "store/fs/data_loss.h"

#include "base/err.h"
#include "base/log.h"
#include "store/fs/file.h"

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#define RECORD "data-loss"
#define NOTICE "data-loss.new"

static bool has_file(const char *dir, const char *name)
{
    char path[FILE_PATH];

    file_path(path, "%s/%s", dir, name);
    return file_exists(path);
}

static int set_file(const char *dir, const char *name, bool exists)
{
    char path[FILE_PATH];

    file_path(path, "%s/%s", dir, name);
    if (!exists)
        return unlink(path) == 0 || errno == ENOENT ? 0 : err_from_errno(errno);
    int fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);

    if (fd < 0)
        return err_from_errno(errno);
    close(fd);
    return 0;
}

static int set_file_durably(const char *dir, const char *name, bool exists)
{
    int err = set_file(dir, name, exists);

    return err != 0 ? err : file_sync_dir(dir);
}

void data_loss_note(const char *data_dir, const char *runtime_dir)
{
    int disk_err = set_file_durably(data_dir, NOTICE, true);
    int signal_err = runtime_dir != NULL ? set_file(runtime_dir, NOTICE, true) : 0;

    if (disk_err != 0 || signal_err != 0)
        log_error("cannot create %s/" NOTICE ", so health may not report the lost data: %s",
                  disk_err != 0 ? data_dir : runtime_dir,
                  err_text(disk_err != 0 ? disk_err : signal_err));
}

bool data_loss_take_signal(const char *runtime_dir)
{
    char path[FILE_PATH];

    file_path(path, "%s/" NOTICE, runtime_dir);
    return unlink(path) == 0;
}

bool data_loss_has_notice(const char *data_dir)
{
    return has_file(data_dir, NOTICE);
}

bool data_loss_has_record(const char *data_dir)
{
    return has_file(data_dir, RECORD);
}

int data_loss_settle(const char *data_dir, bool keeps_record)
{
    int err = set_file_durably(data_dir, RECORD, keeps_record);

    return err != 0 ? err : set_file_durably(data_dir, NOTICE, false);
}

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

static const char *const signal_names[] = {[DATA_LOSS_NOTICE] = NOTICE,
                                           [DATA_LOSS_UNREPAIRED] = "data-loss.unrepaired",
                                           [DATA_LOSS_IN_SYNC] = "data-loss.in-sync"};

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

static void log_failure(const char *dir, const char *name, int err)
{
    if (err != 0)
        log_error("cannot create %s/%s, so health may not report lost data: %s", dir, name,
                  err_text(err));
}

void data_loss_note(const char *data_dir, const char *runtime_dir)
{
    log_failure(data_dir, NOTICE, set_file_durably(data_dir, NOTICE, true));
    if (runtime_dir == NULL)
        return;
    (void)data_loss_take_signal(runtime_dir, DATA_LOSS_IN_SYNC); /* it is about an earlier loss */
    data_loss_signal(runtime_dir, DATA_LOSS_NOTICE);
}

void data_loss_signal(const char *runtime_dir, enum data_loss_signal which)
{
    log_failure(runtime_dir, signal_names[which], set_file(runtime_dir, signal_names[which], true));
}

bool data_loss_take_signal(const char *runtime_dir, enum data_loss_signal which)
{
    char path[FILE_PATH];

    file_path(path, "%s/%s", runtime_dir, signal_names[which]);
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

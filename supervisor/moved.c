/* Adoption of a data directory. See moved.h. */
#include "supervisor/moved.h"

#include "base/bitflip.h"
#include "base/err.h"
#include "base/log.h"
#include "core/limits.h"
#include "store/fs/boot.h"
#include "store/fs/commits.h"
#include "store/fs/file.h"
#include "store/fs/identity.h"
#include "store/fs/starts_file.h"
#include "store/group/group_store.h"
#include "store/journal/journal_read.h"
#include "supervisor/node_id.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <unistd.h>

enum { WHY_BYTES = 128 };

/* The words differ in many bits, so they need no checksum. */
static const char *const mark_texts[] = {
    [MOVED_RUNNING] = "running\n", [MOVED_STOPPED] = "stopped\n", [MOVED_KEPT] = "kept\n"};

static enum moved_mark read_mark(const char *data_dir)
{
    char path[FILE_PATH], text[16];
    size_t len;

    file_path(path, "%s/moved", data_dir);
    int rc = file_load(path, text, sizeof text, &len);

    for (enum moved_mark mark = MOVED_RUNNING; rc == 0 && mark < MOVED_KEPT; mark++)
        if (bitflip_is_near(slice_of(text, len), slice_str(mark_texts[mark])))
            return mark;
    return rc == -ERR_NOTFOUND ? MOVED_UNUSED : MOVED_KEPT;
}

static int write_mark(const char *data_dir, enum moved_mark mark)
{
    char path[FILE_PATH];

    if (mark == read_mark(data_dir))
        return 0;
    if (mark != MOVED_UNUSED)
        return file_replace(data_dir, "moved", slice_str(mark_texts[mark]));
    file_path(path, "%s/moved", data_dir);
    return unlink(path) == 0 ? file_sync_dir(data_dir) : err_from_errno(errno);
}

/* What the journal folders say about the whole directory. */
struct origin {
    bool copy;
    bool rolled_back;
    bool
        birth_times_toggled; /* a folder has kept its inode, and has gained or lost its birth time */
};

static struct origin read_origin(const char *data_dir)
{
    struct origin origin = {0};
    struct identity recorded, found;
    char path[FILE_PATH];

    for (unsigned worker = 0; worker < LIMIT_WORKERS; worker++) {
        file_path(path, "%s/journal/%u", data_dir, worker);
        if (!boot_identities(path, &recorded, &found))
            continue;
        origin.copy |= identity_is_copy(data_dir, recorded, found);
        origin.rolled_back |= recorded.inode == 0;
        origin.birth_times_toggled |=
            recorded.inode == found.inode && (recorded.birth_ns == 0) != (found.birth_ns == 0);
    }
    return origin;
}

/* A restore over the existing files keeps their inodes. But each run replaces the commits file, which records its own. */
static bool commits_are_restored(const char *data_dir)
{
    struct commits_journal journal = {0};
    struct commits *commits;
    char path[FILE_PATH];

    file_path(path, "%s/journal/0", data_dir);
    if (commits_open(&commits, LIMIT_PARTITIONS) == 0) {
        (void)commits_load(commits, data_dir, path, &journal);
        commits_close(commits);
    }
    return journal.copy;
}

static void open_for_writing(const char *path)
{
    int fd = open(path, O_RDWR | O_CLOEXEC);

    if (fd >= 0)
        close(fd);
}

void moved_copy_up(const char *data_dir)
{
    char path[FILE_PATH];

    file_path(path, "%s/node-id", data_dir);
    open_for_writing(path);
    file_path(path, "%s/journal/0/commits", data_dir);
    open_for_writing(path);
}

bool moved_is_new_copy(const char *data_dir)
{
    enum identity_adoption adoption;
    struct origin origin = read_origin(data_dir);

    return !origin.rolled_back && identity_check(data_dir, &adoption) == IDENTITY_OTHER_FILE &&
           (origin.copy || commits_are_restored(data_dir));
}

/* A worker closes its journal after its Raft replicas, so the journals speak for those too. */
static bool stopped_cleanly(const char *data_dir, char why[WHY_BYTES])
{
    char path[FILE_PATH];
    uint32_t workers;

    if (node_id_read_workers(data_dir, &workers, why, WHY_BYTES) != 0)
        return false;
    if (workers == 0 || workers == NODE_ID_WORKERS_UNKNOWN) {
        snprintf(why, WHY_BYTES, "journals are missing");
        return false;
    }
    for (uint32_t worker = 0; worker < workers; worker++) {
        file_path(path, "%s/journal/%u", data_dir, worker);
        int rc = journal_ends_cleanly(path, worker);

        if (rc == 1)
            continue;
        snprintf(why, WHY_BYTES, "the journal of worker %u %s%s", worker,
                 rc == 0 ? "has no clean end" : "cannot be read: ", rc == 0 ? "" : err_text(rc));
        return false;
    }
    return true;
}

int moved_check(const char *data_dir, bool service, struct moved_plan *plan, char *error,
                size_t error_size)
{
    char path[FILE_PATH], why[WHY_BYTES];

    file_path(path, "%s/node-id", data_dir);
    int rc = file_find(path);

    if (rc != 0) {
        snprintf(error, error_size, "%s is not the data directory of a node: node-id: %s", data_dir,
                 err_text(rc));
        return -ERR_INVAL;
    }
    struct origin origin = read_origin(data_dir);
    enum moved_mark last = read_mark(data_dir);
    /* The same command runs again where it has run before: after a crash, or because nobody removed the option. */
    bool repeated = last != MOVED_UNUSED && !origin.copy;

    *plan = (struct moved_plan){
        .adopt = !repeated,
        .mark = service || (repeated && last != MOVED_RUNNING) ? MOVED_KEPT : MOVED_RUNNING};
    if (repeated)
        return 0;
    if (origin.rolled_back)
        snprintf(error, error_size, "%s is marked as rolled back: start without --moved", data_dir);
    else if (!stopped_cleanly(data_dir, why))
        snprintf(error, error_size,
                 "%s was not stopped cleanly (%s): start and stop the node on the original "
                 "directory and move it again, or start without --moved",
                 data_dir, why);
    else if (last == MOVED_KEPT)
        snprintf(error, error_size,
                 "%s is a copy, and the option may be left over from an earlier move: if this is "
                 "a restored backup, start without --moved; if you have moved the directory "
                 "again, delete the file 'moved' in it",
                 data_dir);
    else
        return 0;
    return -ERR_INVAL;
}

static int adopt_moved(const char *data_dir)
{
    enum identity_adoption before;

    identity_check(data_dir, &before);
    bool late = before == IDENTITY_CLEAN_COPY || before == IDENTITY_MOVED_LATE;
    /* The copy may exist only in the page cache, and a replica that keeps its ID must not lose a vote. */
    int rc = file_sync_all(data_dir);

    if (rc == 0)
        rc = identity_save(data_dir, late ? IDENTITY_MOVED_LATE : IDENTITY_MOVED);
    if (rc == 0)
        log_notice("--moved: adopted %s; never start the original directory again", data_dir);
    return rc;
}

static int update_identity(const char *data_dir)
{
    enum identity_adoption adoption;
    enum identity_state state = identity_check(data_dir, &adoption);
    char why[WHY_BYTES];

    if (state == IDENTITY_SAME)
        return 0;
    struct origin origin = read_origin(data_dir);

    /* Older builds wrote no DATA_DIR/identity, so their journal folders are the only evidence. */
    if (state == IDENTITY_OTHER_BIRTH ||
        (state == IDENTITY_UNKNOWN && origin.birth_times_toggled)) {
        log_notice("the file system reports other birth times for the same files in %s; the "
                   "replicas keep their IDs",
                   data_dir);
        return identity_save(data_dir, IDENTITY_BIRTH_TIMES);
    }
    if (origin.copy && !origin.rolled_back && stopped_cleanly(data_dir, why)) {
        log_warn("%s is a copy, so its replicas take new IDs; if you have moved it and the "
                 "original is gone, stop the node and start it once with clockwised --moved",
                 data_dir);
        adoption = IDENTITY_CLEAN_COPY;
    }
    if (!origin.copy && moved_is_new_copy(data_dir) && group_store_renew_voters(data_dir) != 0)
        return -ERR_IO; /* the replicas cannot tell that their files were overwritten */
    if (moved_is_new_copy(data_dir)) /* without this, the members would cause a second renewal */
        (void)starts_file_reset(data_dir);
    int rc = identity_save(data_dir, adoption);

    if (rc != 0) /* a node must start on a full disk */
        log_warn("cannot write %s/identity: %s", data_dir, err_text(rc));
    return 0;
}

static void note_mark(const char *data_dir, enum moved_mark mark)
{
    int rc = write_mark(data_dir, mark);

    if (rc != 0)
        log_warn("cannot update %s/moved: %s", data_dir, err_text(rc));
}

int moved_start(const char *data_dir, const struct moved_plan *plan, char *error, size_t error_size)
{
    int rc = plan->adopt ? adopt_moved(data_dir) : update_identity(data_dir);

    /* The mark comes second: a mark without the adoption could make the next attempt refuse. */
    if (rc == 0 && plan->adopt)
        rc = write_mark(data_dir, plan->mark);
    if (rc != 0) {
        snprintf(error, error_size, "cannot adopt the files in %s: %s", data_dir, err_text(rc));
        return rc;
    }
    if (plan->adopt)
        return 0;
    if (plan->mark != MOVED_UNUSED)
        log_warn("--moved has no effect, because %s is already adopted: remove the option",
                 data_dir);
    note_mark(data_dir, plan->mark);
    return 0;
}

void moved_stop(const char *data_dir, const struct moved_plan *plan)
{
    if (plan->mark == MOVED_RUNNING)
        note_mark(data_dir, MOVED_STOPPED);
}

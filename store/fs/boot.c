/* Which boot of the machine a journal belongs to. Runs in a worker when it opens its store. */
#include "store/fs/boot.h"

#include "base/hash.h"
#include "base/log.h"
#include "base/paths.h"
#include "store/fs/file.h"
#include "store/fs/state_file.h"

#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

static const char source[] = "/proc/sys/kernel/random/boot_id";

struct noted {
    char id[BOOT_ID];
    uint64_t inode, birth_ns;
    bool folder; /* it says which folder it was */
    bool early, guarded;
};

void boot_read_id(char out[BOOT_ID])
{
    paths_read_text(AT_FDCWD, source, out, BOOT_ID);
    out[strcspn(out, "\n")] = 0;
    if (out[0] == 0)
        log_warn("%s cannot be read: vnodes will take new ids after every unclean shutdown",
                 source);
}

/* ext4 and XFS create a folder in sysfs when they mount a device, and each such folder gets a new inode number. Unlike the
 * mount's ID, that number is the same in every bind mount. So it outlasts the restart of a container or of a systemd service, as
 * the page cache does. Returns 0 if there is no such folder. */
static uint64_t superblock_id(const struct statx *dir)
{
    static const char *const types[] = {"ext4", "xfs"};
    char path[FILE_PATH], target[FILE_PATH] = "";
    struct stat st;

    file_path(path, "/sys/dev/block/%u:%u", dir->stx_dev_major, dir->stx_dev_minor);
    const char *device =
        readlink(path, target, sizeof target - 1) > 0 ? strrchr(target, '/') : nullptr;

    for (size_t i = 0; device != nullptr && i < sizeof types / sizeof *types; i++) {
        file_path(path, "/sys/fs/%s%.64s", types[i], device);
        if (stat(path, &st) == 0)
            return st.st_ino;
    }
    return 0;
}

/* A volume that is detached by force loses its page cache without a reboot, and must then be mounted again. */
static uint64_t mount_id(const char *path)
{
    /* STATX_MNT_ID_UNIQUE of Linux 6.8. Older kernels give an ID that they may reuse. */
    constexpr unsigned unique_id = 0x4000;
    struct statx dir = {};

    if (statx(AT_FDCWD, path, 0, STATX_MNT_ID | unique_id, &dir) != 0)
        return 0;
    uint64_t superblock = superblock_id(&dir);
    const uint64_t parts[] = {dir.stx_dev_major, dir.stx_dev_minor, superblock,
                              superblock == 0 ? dir.stx_mnt_id : 0};

    return hash64(parts, sizeof parts);
}

void boot_add_mount(const char *dir, const char *id, char out[BOOT_ID])
{
    out[0] = 0;
    if (id[0] != 0)
        snprintf(out, BOOT_ID, "%.40s/%016" PRIx64, id, mount_id(dir));
}

/* What the file says; false if there is none that says anything. */
static bool load(const char *journal_dir, struct noted *out)
{
    char path[FILE_PATH], text[STATE_FILE_TEXT], how[8] = "";
    int n;

    *out = (struct noted){0};
    file_path(path, "%s/boot", journal_dir);
    if (state_file_load_text(path, text) != 0)
        return false;
    n = sscanf(text, "clockwise-boot %63[^\n] folder %" SCNu64 " %" SCNu64 " acknowledged %7s",
               out->id, &out->inode, &out->birth_ns, how);
    out->folder = n >= 3;
    out->early = strcmp(how, "early") == 0;
    out->guarded = strstr(text, "\nguarded\n") != NULL;
    return n == 1 || n >= 3;
}

bool boot_is_same(const char *journal_dir, const char *boot_id)
{
    struct noted noted;
    char id[BOOT_ID];

    boot_add_mount(journal_dir, boot_id, id);
    return id[0] != 0 && load(journal_dir, &noted) && strcmp(noted.id, id) == 0;
}

bool boot_is_same_kernel(const char *journal_dir, const char *boot_id)
{
    struct noted noted;

    if (boot_id[0] == 0 || !load(journal_dir, &noted))
        return false;
    char *mount = strrchr(noted.id, '/');

    if (mount != nullptr)
        *mount = 0;
    return strcmp(noted.id, boot_id) == 0;
}

bool boot_identities(const char *journal_dir, struct identity *recorded, struct identity *found)
{
    struct noted noted;

    if (!load(journal_dir, &noted) || !noted.folder)
        return false;
    *recorded = (struct identity){noted.inode, noted.birth_ns};
    return file_identity(AT_FDCWD, journal_dir, &found->inode, &found->birth_ns) == 0;
}

bool boot_is_copy(const char *data_dir, const char *journal_dir)
{
    struct identity recorded, found;

    return boot_identities(journal_dir, &recorded, &found) &&
           identity_is_copy(data_dir, recorded, found);
}

int boot_mark_copy(const char *journal_dir)
{
    /* No folder has inode 0. */
    char text[STATE_FILE_TEXT] = "clockwise-boot rolled-back\nfolder 0 0\nacknowledged early\n";

    return file_replace(journal_dir, "boot", state_file_seal_text(text));
}

bool boot_was_early(const char *journal_dir)
{
    struct noted noted;

    return load(journal_dir, &noted) && noted.early;
}

bool boot_was_guarded(const char *journal_dir)
{
    struct noted noted;

    return load(journal_dir, &noted) && noted.guarded;
}

int boot_note(const char *journal_dir, const char *boot_id, bool early, bool guarded)
{
    char text[STATE_FILE_TEXT], id[BOOT_ID];
    uint64_t inode, birth_ns;
    struct noted noted;
    int err = file_identity(AT_FDCWD, journal_dir, &inode, &birth_ns);

    if (err != 0)
        return err;
    boot_add_mount(journal_dir, boot_id, id);
    if (load(journal_dir, &noted) && id[0] != 0 && strcmp(noted.id, id) == 0) {
        early |= noted.early; /* what was not synced then may still not be */
        if (noted.folder && noted.inode == inode && noted.birth_ns == birth_ns &&
            early == noted.early && guarded == noted.guarded)
            return 0;
    }
    snprintf(text, sizeof text,
             "clockwise-boot %s\nfolder %" PRIu64 " %" PRIu64 "\nacknowledged %s\n%s", id, inode,
             birth_ns, early ? "early" : "synced", guarded ? "guarded\n" : "");
    return file_replace(journal_dir, "boot", state_file_seal_text(text));
}

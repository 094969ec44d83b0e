/* Which boot of the machine a journal belongs to. Runs in a worker when it opens its store. */
#include "store/fs/boot.h"

#include "base/log.h"
#include "base/paths.h"
#include "store/fs/file.h"
#include "store/fs/state_file.h"

#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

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

bool boot_is_same(const char *journal_dir, const char *id)
{
    struct noted noted;

    return id[0] != 0 && load(journal_dir, &noted) && strcmp(noted.id, id) == 0;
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

int boot_note(const char *journal_dir, const char *id, bool early, bool guarded)
{
    char text[STATE_FILE_TEXT];
    uint64_t inode, birth_ns;
    struct noted noted;
    int err = file_identity(AT_FDCWD, journal_dir, &inode, &birth_ns);

    if (err != 0)
        return err;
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

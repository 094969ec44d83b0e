/* The file that names a journal's segments. See journal_manifest.h. */
#include "store/journal/journal_manifest.h"

#include "base/check.h"
#include "base/err.h"
#include "store/fs/file.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define PREFIX "needs"

static void manifest_path(char *out, const char *dir, const struct journal_manifest *m)
{
    file_path(out, "%s/" PREFIX "-%" PRIu64 "-%" PRIu64 "-%" PRIu64, dir, m->first, m->last,
              m->count);
}

static bool parse(const struct file_list *entry, struct journal_manifest *out)
{
    uint64_t *const fields[] = {&out->first, &out->last, &out->count};
    char path[FILE_PATH], *end = strchr(entry->name, '-');

    *out = (struct journal_manifest){.exists = true};
    for (size_t i = 0; i < sizeof fields / sizeof fields[0] && end != NULL && *end == '-'; i++)
        *fields[i] = strtoull(end + 1, &end, 10);
    manifest_path(path, entry->folder, out);
    return strcmp(path, entry->path) == 0;
}

static int delete_file(const char *dir, struct journal_manifest *m)
{
    char path[FILE_PATH];

    manifest_path(path, dir, m);
    if (m->exists && unlink(path) != 0 && errno != ENOENT)
        return err_from_errno(errno);
    *m = (struct journal_manifest){0};
    return 0;
}

int journal_manifest_load(const char *dir, bool tidies, struct journal_manifest *out)
{
    struct file_list list = {0};
    struct journal_manifest found;

    *out = (struct journal_manifest){0};
    file_path(list.folder, "%s", dir);
    while (file_list_next(&list)) {
        if (!parse(&list, &found))
            continue;
        struct journal_manifest older = found;

        if (!out->exists || found.last > out->last ||
            (found.last == out->last && found.first > out->first)) {
            older = *out;
            *out = found;
        }
        if (tidies)
            list.err = delete_file(dir, &older);
    }
    return list.err;
}

int journal_manifest_replace(const char *dir, struct journal_manifest *stored,
                             struct journal_manifest wanted)
{
    char from[FILE_PATH], to[FILE_PATH];

    ASSERT(wanted.exists && wanted.first <= wanted.last);
    manifest_path(from, dir, stored);
    manifest_path(to, dir, &wanted);
    if (stored->exists && (strcmp(from, to) == 0 || rename(from, to) == 0)) {
        *stored = wanted;
        return 0;
    }
    int err = delete_file(dir, stored);

    if (err != 0)
        return err;
    int fd = open(to, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);

    if (fd < 0) {
        err = err_from_errno(errno);
        return err_is_shortage(err) ? 0 : err;
    }
    close(fd);
    *stored = wanted;
    return 0;
}

int journal_manifest_remove(const char *dir, struct journal_manifest *stored)
{
    if (!stored->exists)
        return 0;
    int err = delete_file(dir, stored);

    return err != 0 ? err : file_sync_dir(dir);
}

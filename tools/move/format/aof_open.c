/* Finds and checks the files behind the path of an import: a snapshot, and the commands that follow it. */
#include "tools/move/format/aof.h"

#include "base/err.h"
#include "tools/move/format/answer.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#define MANIFEST_BYTES ((uint64_t)1 << 20)

static bool ends_with(const char *text, const char *end)
{
    return strlen(text) >= strlen(end) && strcmp(text + strlen(text) - strlen(end), end) == 0;
}

/* Redis replaces a file whose name starts with "temp-", or abandons it. */
static bool is_named(const char *name, const char *end)
{
    return ends_with(name, end) && strncmp(name, "temp-", strlen("temp-")) != 0;
}

/* Reads a snapshot and the commands after it. With `may_lack_snapshot`, the file may have only commands. */
static bool read_base(struct aof *a, struct rdb_file *base, int fd, bool may_lack_snapshot)
{
    if (!rdb_open(base, fd, a->spool_directory))
        return false;
    struct slice first = rdb_input_range(base, 0, base->size > 0);

    if (may_lack_snapshot && (first.len == 0 || first.data[0] == '*' || first.data[0] == '#'))
        return aof_add_commands(a, base, 0);
    base->may_have_commands = true;
    return rdb_file_check(base) && aof_add_commands(a, base, base->commands_at);
}

/* Directories. Each function reports a failure to `base`. */

static int descriptor_of(DIR *directory)
{
    int fd = dirfd(directory);

    ASSERT(fd >= 0);
    return fd;
}

static int open_part(struct aof *a, DIR *directory, const char *name)
{
    snprintf(a->part, sizeof a->part, "%s", name);
    return openat(descriptor_of(directory), name, O_RDONLY | O_CLOEXEC);
}

static void close_part(struct rdb_file *part, struct rdb_file *base)
{
    if (part->failed)
        rdb_input_fail(base, "%s", part->why);
    if (part->fd >= 0)
        close(part->fd);
    rdb_file_free(part);
}

static void read_increment(struct aof *a, struct rdb_file *base, int fd)
{
    struct rdb_file part = {.proceed = base->proceed, .proceed_arg = base->proceed_arg};

    if (rdb_open(&part, fd, a->spool_directory))
        aof_add_commands(a, &part, 0);
    close_part(&part, base);
}

static bool find_manifest(struct rdb_file *base, DIR *directory, char name[NAME_MAX + 1])
{
    unsigned count = 0;

    for (const struct dirent *entry; (entry = readdir(directory)) != NULL;) {
        if (is_named(entry->d_name, ".manifest") && count++ == 0)
            snprintf(name, NAME_MAX + 1, "%s", entry->d_name);
    }
    return count == 1 ||
           rdb_input_fail(base, count == 0
                                    ? "not a regular file, and no appendonlydir: it has no manifest"
                                    : "it has several manifests; give the path of one");
}

/* A manifest that lacks a whole line looks valid. Its files are PREFIX.NUMBER.incr.aof and one base, beside PREFIX.manifest. */
static void refuse_unlisted_files(struct rdb_file *base, DIR *directory, const char *manifest,
                                  bool has_base, int64_t last)
{
    size_t prefix = strlen(manifest) - strlen("manifest");

    rewinddir(directory);
    for (const struct dirent *entry; (entry = readdir(directory)) != NULL;) {
        const char *name = entry->d_name;

        if (strncmp(name, manifest, prefix) != 0)
            continue;
        if ((is_named(name, ".incr.aof") && strtoll(name + prefix, NULL, 10) > last) ||
            (!has_base && (is_named(name, ".base.rdb") || is_named(name, ".base.aof"))))
            rdb_input_fail(base, "truncated or outdated: it does not list %s", name);
    }
}

/* Returns whether the manifest is valid. *first gets the base, if it lists one. */
static bool check_manifest(struct rdb_file *base, DIR *directory, const char *name,
                           struct slice text, struct aof_part *first)
{
    struct slice rest = text, before = text;
    int64_t last = 0, highest = 0;
    struct aof_part part;
    int rc;

    for (; (rc = aof_take_part(&rest, &part)) == 0; before = rest) {
        if ((part.type == 'b' && first->type != 0) || (part.type == 'i' && part.number <= last))
            break;
        if (part.type == 'b')
            *first = part;
        last = part.type == 'i' ? part.number : last;
        highest =
            ends_with(part.name, ".incr.aof") && part.number > highest ? part.number : highest;
    }
    if (rc != -ERR_NOTFOUND || (first->type == 0 && last == 0))
        return rdb_input_damaged(base, text.len - before.len, "a line is malformed or missing");
    refuse_unlisted_files(base, directory, name, first->type != 0, highest);
    return !base->failed;
}

static void read_parts(struct aof *a, struct rdb_file *base, DIR *directory, const char *name)
{
    struct rdb_file manifest = {0};
    struct aof_part part = {0};

    if (rdb_open(&manifest, open_part(a, directory, name), a->spool_directory) &&
        manifest.size > MANIFEST_BYTES)
        rdb_input_fail(&manifest, "not a manifest: it has over 1 MiB");
    struct slice text = rdb_input_range(&manifest, 0, manifest.size);

    if (!manifest.failed && check_manifest(base, directory, name, text, &part)) {
        if (part.type == 'b')
            read_base(a, base, open_part(a, directory, part.name), !ends_with(part.name, ".rdb"));
        while (!base->failed && aof_take_part(&text, &part) == 0) {
            if (part.type == 'i')
                read_increment(a, base, open_part(a, directory, part.name));
        }
    }
    close_part(&manifest, base);
}

/* `manifest` is NULL if the user has named only the directory. */
static bool read_directory(struct aof *a, struct rdb_file *base, const char *path,
                           const char *manifest)
{
    DIR *directory = opendir(path);
    char found[NAME_MAX + 1];

    if (directory == NULL)
        return rdb_input_fail(base, "%s", strerror(errno));
    if (manifest != NULL || find_manifest(base, directory, found))
        read_parts(a, base, directory, manifest != NULL ? manifest : found);
    closedir(directory);
    return !base->failed;
}

/* Does a manifest in the directory list this base, and a file with later writes? ANSWER_UNKNOWN: none lists the base. */
static enum answer has_increments(const struct aof *a, const char *path, const char *base)
{
    DIR *directory = opendir(path);
    struct rdb_file manifest = {.fd = -1};
    enum answer answer = ANSWER_UNKNOWN;
    struct aof_part part = {0};
    char name[NAME_MAX + 1];
    struct stat status;

    if (directory == NULL)
        return answer;
    if (find_manifest(&manifest, directory, name) &&
        rdb_open(&manifest,
                 openat(descriptor_of(directory), name, O_RDONLY | O_CLOEXEC | O_NONBLOCK),
                 a->spool_directory) &&
        manifest.size <= MANIFEST_BYTES) {
        struct slice text = rdb_input_range(&manifest, 0, manifest.size);
        bool is_valid = check_manifest(&manifest, directory, name, text, &part);

        if (strcmp(part.name, base) == 0)
            answer = is_valid ? ANSWER_NO : ANSWER_YES;
        while (answer == ANSWER_NO && aof_take_part(&text, &part) == 0) {
            if (part.type == 'i' &&
                (fstatat(descriptor_of(directory), part.name, &status, 0) != 0 ||
                 status.st_size > 0))
                answer = ANSWER_YES;
        }
    }
    close_part(&manifest, &(struct rdb_file){0});
    closedir(directory);
    return answer;
}

bool aof_open(struct aof *a, struct rdb_file *base, const char *path)
{
    const char *slash = strrchr(path, '/'), *name = slash != NULL ? slash + 1 : path;
    bool is_input = strcmp(path, "-") == 0;
    char directory[PATH_MAX];
    struct stat status;

    base->fd = -1;
    snprintf(directory, sizeof directory, "%.*s.", (int)(name - path), path);
    if (!is_input && stat(path, &status) == 0 && S_ISDIR(status.st_mode))
        return read_directory(a, base, path, NULL);
    if (ends_with(name, ".manifest"))
        return read_directory(a, base, directory, name);
    /* Only its name tells a whole append-only file without a snapshot from a part of a directory. */
    bool is_whole = (ends_with(name, ".aof") || ends_with(name, ".aof.gz")) &&
                    strstr(name, ".incr.aof") == NULL && strstr(name, ".base.aof") == NULL;

    bool is_empty = stat(path, &status) == 0 && S_ISREG(status.st_mode) && status.st_size == 0;
    int fd = is_input ? fcntl(STDIN_FILENO, F_DUPFD_CLOEXEC, 0) : open(path, O_RDONLY | O_CLOEXEC);

    /* A copy that has failed is more likely than a server that has never had a key. */
    if (!read_base(a, base, fd, is_whole && !is_empty))
        return false;
    /* An upgrade to Redis 7 turns the old file into a base, which then only the manifest reveals. */
    enum answer listed = is_input ? ANSWER_UNKNOWN : has_increments(a, directory, name);

    a->lacks_increments =
        listed == ANSWER_YES || (listed == ANSWER_UNKNOWN && base->is_aof_base && a->writes == 0);
    return true;
}

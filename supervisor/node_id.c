/* Directories, lock and identity of the node. Runs in the supervisor at its start; blocks for the
 * file system. */
#include "supervisor/node_id.h"

#include "base/err.h"
#include "base/log.h"
#include "base/paths.h"
#include "base/rand.h"
#include "base/shell.h"
#include "store/fs/file.h"
#include "store/fs/protocol_file.h"
#include "store/fs/state_file.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <libgen.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#define PATH_BYTES 320

static int fail(char *error, size_t size, const char *what, const char *path, int errno_value)
{
    snprintf(error, size, "cannot %s %s: %s", what, path, strerror(errno_value));
    return err_from_errno(errno_value);
}

static void user_name(uid_t uid, char out[LIMIT_NAME])
{
    const struct passwd *user = getpwuid(uid);

    if (user != NULL)
        snprintf(out, LIMIT_NAME, "%s", user->pw_name);
    else
        snprintf(out, LIMIT_NAME, "user %u", (unsigned)uid);
}

int node_id_make_dir(const char *path, bool trusts_group, char *error, size_t error_size)
{
    char part[PATH_BYTES];
    struct stat st;

    if ((size_t)snprintf(part, sizeof part, "%s", path) >= sizeof part)
        return fail(error, error_size, "create", path, ENAMETOOLONG);
    for (char *p = part + 1;; p++) {
        if (*p != '/' && *p != 0)
            continue;
        char end = *p;

        *p = 0;
        if (mkdir(part, 0700) != 0 && errno != EEXIST)
            return fail(error, error_size, "create", part, errno);
        if (end == 0)
            break;
        *p = end;
    }
    if (stat(path, &st) != 0)
        return fail(error, error_size, "stat", path, errno);
    if (!S_ISDIR(st.st_mode))
        return fail(error, error_size, "use", path, ENOTDIR);
    bool is_shared = trusts_group && faccessat(AT_FDCWD, path, W_OK | X_OK, AT_EACCESS) == 0;

    if (st.st_uid != geteuid() && geteuid() != 0 && !is_shared) {
        char owner[LIMIT_NAME], self[LIMIT_NAME];

        user_name(st.st_uid, owner);
        user_name(geteuid(), self);
        snprintf(error, error_size,
                 "%s is owned by %s, but clockwised runs as %s: change its owner", path, owner,
                 self);
        return -ERR_DENIED;
    }
    if ((st.st_mode & (trusts_group ? S_IWOTH : S_IWGRP | S_IWOTH)) != 0) {
        snprintf(error, error_size, "%s is writable by other users: %s", path,
                 st.st_mode & S_ISVTX ? "name a folder inside it" : "run chmod go-w on it");
        return -ERR_DENIED;
    }
    return 0;
}

static bool has_file(const char *dir, const char *name)
{
    char path[PATH_BYTES];

    snprintf(path, sizeof path, "%s/%s", dir, name);
    return file_exists(path);
}

int node_id_check_foreign_files(const char *dir, char *error, size_t error_size)
{
    static const char *const names[] = {
        "archives", "catalog",  "declared", "founded",    "founding", "gates",      "groups",
        "identity", "in-touch", "journal",  "moved",      "protocol", "quarantine", "ring",
        "scrub",    "shards",   "starts",   "superseded", "suspects", "vnodes",     "workers"};
    char path[PATH_BYTES], text[STATE_FILE_TEXT];

    /* A node writes its lock first. A full disk may leave it empty. */
    snprintf(path, sizeof path, "%s/lock", dir);
    if (has_file(dir, "node-id") ||
        (state_file_load_text(path, text) == 0 && text[strspn(text, "0123456789")] == ' '))
        return 0;
    const char *found = file_size(path) > 0 ? "lock" : NULL;

    for (size_t i = 0; found == NULL && i < sizeof names / sizeof *names; i++)
        found = has_file(dir, names[i]) ? names[i] : NULL;
    if (found == NULL)
        return 0;
    snprintf(error, error_size, "a new node would overwrite %s/%s: give --dir a folder of its own",
             dir, found);
    return -ERR_INVAL;
}

int node_id_lock(const char *dir, const char *what, int *fd, uint64_t *started_ms, char *error,
                 size_t error_size)
{
    char path[PATH_BYTES], text[STATE_FILE_TEXT];

    snprintf(path, sizeof path, "%s/lock", dir);
    *fd = open(path, O_RDWR | (started_ms != NULL ? O_CREAT : 0) | O_CLOEXEC, 0600);
    if (*fd < 0)
        return started_ms == NULL ? 0 : fail(error, error_size, "open", path, errno);
    bool free = flock(*fd, LOCK_EX | LOCK_NB) == 0;

    /* The pid and the start of the holder, or of the run before. */
    if (state_file_load_text(path, text) != 0)
        text[0] = 0;
    char *end = text;
    unsigned long pid = strtoul(text, &end, 10);
    if (!free) {
        close(*fd);
        snprintf(error, error_size, "another clockwised with pid %lu uses the %s directory %s", pid,
                 what, dir);
        return -ERR_BUSY;
    }
    if (started_ms == NULL)
        return close(*fd);
    uint64_t before_ms = strtoull(end, NULL, 10);
    if (before_ms < UINT64_MAX >> 22 && *started_ms <= before_ms)
        *started_ms = before_ms + 1;
    snprintf(text, sizeof text, "%d %" PRIu64 "\n", (int)getpid(), *started_ms);
    int len = (int)state_file_seal_text(text).len;

    /* The text only serves the next start and error messages. On a full disk the lock works without it. */
    if ((pwrite(*fd, text, (size_t)len, 0) != len || ftruncate(*fd, len) != 0) && errno != ENOSPC &&
        errno != EDQUOT)
        return fail(error, error_size, "write", path, errno);
    /* Other nodes take the gossip of a run with a lower number for a replay. A failing disk is the store's to report. */
    (void)fdatasync(*fd);
    return 0;
}

/* Replace a small file; durable, with its name, when this returns. */
static int write_small(const char *dir, const char *name, const char *text, char *error,
                       size_t error_size)
{
    int rc = file_replace(dir, name, slice_str(text));

    if (rc != 0)
        snprintf(error, error_size, "cannot write %s/%s: %s", dir, name, err_text(rc));
    return rc;
}

static int load_or_make(const char *dir, const char *copy, struct node_id *out, char *error,
                        size_t error_size)
{
    char path[PATH_BYTES], text[64];

    snprintf(path, sizeof path, "%s/node-id", dir);
    ssize_t n = paths_read_text(AT_FDCWD, path, text, sizeof text);
    if (n >= 0) {
        if (state_file_is_damaged_id(slice_of(text, (size_t)n), copy)) {
            log_warn("%s is damaged, so the ID in %s/" STATE_FILE_NODE_ID_COPY
                     " applies: check the disk",
                     path, dir);
            memcpy(text, copy, (size_t)n);
        }
        text[strcspn(text, "\n")] = 0;
        if (node_id_parse(out, text) == 0 && !node_id_is_zero(out))
            return 0;
        snprintf(error, error_size,
                 "%s is damaged: it must hold the node ID as 32 hexadecimal digits; run "
                 "clockwise salvage --data-dir %s",
                 path, SHELL_QUOTED(dir));
        return -ERR_CORRUPT;
    }
    if (errno != ENOENT)
        return fail(error, error_size, "read", path, errno);
    rand_bytes(out->b, sizeof out->b);
    node_id_format(out, text);
    size_t len = strlen(text);
    text[len] = '\n';
    text[len + 1] = 0;
    return write_small(dir, "node-id", text, error, error_size);
}

int node_id_load(const char *dir, struct node_id *out, char *error, size_t error_size)
{
    char path[PATH_BYTES], id[64], copy[STATE_FILE_TEXT], text[STATE_FILE_TEXT];

    snprintf(path, sizeof path, "%s/" STATE_FILE_NODE_ID_COPY, dir);
    if (state_file_load_text(path, copy) != 0)
        copy[0] = 0;
    int rc = load_or_make(dir, copy, out, error, error_size);

    if (rc != 0)
        return rc;
    node_id_format(out, id);
    snprintf(text, sizeof text, "%s\n", id);
    /* A node must start on a full disk too. */
    if (strcmp(text, copy) != 0 &&
        file_replace(dir, STATE_FILE_NODE_ID_COPY, state_file_seal_text(text)) != 0)
        log_warn("cannot write %s", path);
    return 0;
}

/* The number that was written, 0 if there is none that says anything. */
static int read_workers(const char *dir, uint32_t *out, char *error, size_t error_size)
{
    char path[PATH_BYTES], text[STATE_FILE_TEXT], *end;

    *out = 0;
    snprintf(path, sizeof path, "%s/%s", dir, protocol_file_workers_name(dir));
    int rc = state_file_load_text(path, text);

    if (rc != 0)
        return rc == -ERR_NOTFOUND || rc == -ERR_CORRUPT
                   ? 0
                   : fail(error, error_size, "read", path, errno);
    unsigned long count = strtoul(text, &end, 10);
    if (end != text && *end == '\n' && count <= LIMIT_WORKERS)
        *out = (uint32_t)count;
    return 0;
}

/* How many workers have left a journal; NODE_ID_WORKERS_UNKNOWN if some between them have none. */
static int count_journals(const char *dir, uint32_t *out, char *error, size_t error_size)
{
    unsigned long count = 0, most = 0;
    char path[PATH_BYTES];
    struct dirent *e;

    *out = 0;
    snprintf(path, sizeof path, "%s/journal", dir);
    DIR *d = opendir(path);
    if (d == NULL)
        return errno == ENOENT ? 0 : fail(error, error_size, "read", path, errno);
    while ((e = readdir(d)) != NULL) {
        if (e->d_name[strspn(e->d_name, "0123456789")] != 0)
            continue;
        unsigned long number = strtoul(e->d_name, NULL, 10) + 1;

        most = number > most ? number : most;
        count++;
    }
    closedir(d);
    *out = count == most ? (uint32_t)count : NODE_ID_WORKERS_UNKNOWN;
    return 0;
}

int node_id_read_workers(const char *dir, uint32_t *out, char *error, size_t error_size)
{
    uint32_t journals;
    int rc = read_workers(dir, out, error, error_size);

    if (rc == 0)
        rc = count_journals(dir, &journals, error, error_size);
    if (rc == 0 && journals != 0 && journals != *out)
        *out = NODE_ID_WORKERS_UNKNOWN;
    return rc;
}

int node_id_write_workers(const char *dir, uint32_t workers, char *error, size_t error_size)
{
    char text[STATE_FILE_TEXT], path[FILE_PATH];

    file_path(path, "%s/%s", dir, protocol_file_workers_name(dir));
    snprintf(text, sizeof text, "%u\n", workers);
    state_file_seal_text(text);
    return write_small(dirname(path), "workers", text, error, error_size);
}

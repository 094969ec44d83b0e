/* Lists, reads, writes and deletes the files of an archive, locally or with rclone. See storage.h. */
#include "tools/backup/format/storage.h"

#include "base/hash.h"
#include "base/log.h"
#include "base/number.h"
#include "base/paths.h"
#include "base/text.h"
#include "store/fs/file.h"
#include "tools/backup/format/storage_retry.h"
#include "tools/lib_secret.h"

#include <dirent.h>
#include <errno.h>
#include <fnmatch.h>
#include <limits.h>
#include <pthread.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#define REMOTE_PREFIX "rclone:"
#define STEP_BYTES    ((size_t)2 << 20)
#define UNFINISHED    ".unfinished" /* the threads of the one writer take turns */
#define ROOT_MOST     (PATH_MAX - 2 * STORAGE_NAME)
#define BATCH_FILES   1000
#define BATCH_BYTES   ((uint64_t)32 << 20)
#define BATCH_MISSES  3
#define CACHE_BYTES   (6 * BATCH_BYTES)
#define PAGE_FILES    1000 /* of a listing, for each request */
#define LOOKUPS_MOST  16   /* with more names than checkers, rclone 1.60 deadlocks after an error */
#define SAME_READS    6 /* wrong in the same way, before the file and not the transfer is blamed */

static const char *join(const char *root, const char *folder, const char *name, char path[PATH_MAX])
{
    size_t len = strlen(root);
    bool has_separator =
        len > 0 && (root[len - 1] == '/' || (root[len - 1] == ':' && storage_is_remote(root)));

    snprintf(path, PATH_MAX, "%.*s%s%s%s%s", ROOT_MOST, root,
             *folder == '\0' || has_separator ? "" : "/", folder, *name == '\0' ? "" : "/", name);
    return path;
}

static bool is_aliased(const struct storage *s)
{
    return strcmp(s->remote, RCLONE_ALIAS) == 0;
}

static const char *remote_path(const struct storage *s, const char *folder, const char *name,
                               char path[PATH_MAX])
{
    const char *root = is_aliased(s) ? REMOTE_PREFIX RCLONE_ALIAS : s->path;

    return join(root, folder, name, path) + strlen(REMOTE_PREFIX);
}

bool storage_fail(struct storage *s, const char *folder, const char *name, const char *format, ...)
{
    char path[PATH_MAX], text[STORAGE_WHY - PATH_MAX - 2];

    FORMAT_ARGUMENTS(text, sizeof text, format);
    snprintf(s->why, sizeof s->why, "%s: %s", join(secret_hide(s->path), folder, name, path), text);
    return false;
}

bool storage_is_remote(const char *path)
{
    return strncmp(path, REMOTE_PREFIX, strlen(REMOTE_PREFIX)) == 0;
}

const char *storage_temporary_directory(void)
{
    const char *path = getenv("TMPDIR");

    return path != NULL && path[0] == '/' ? path : "/tmp";
}

const char *storage_check_path(const char *path)
{
    char first[PATH_MAX];

    if (storage_is_remote(path))
        return strchr(path + strlen(REMOTE_PREFIX), ':') != NULL
                   ? NULL
                   : "name a remote archive as rclone:REMOTE:PATH";
    snprintf(first, sizeof first, "%.*s", (int)strcspn(path, "/"), path);
    /* A time of day, as in backup-09:30, is no remote. */
    if (strstr(path, "://") != NULL ||
        (strchr(first, ':') != NULL && fnmatch("*[0-9][0-9]:[0-9][0-9]*", first, 0) != 0 &&
         access(first, F_OK) != 0))
        return "name a remote archive as rclone:REMOTE:PATH, or a local directory as ./PATH";
    return NULL;
}

bool storage_init(struct storage *s, const char *path, uint64_t retry_for_us)
{
    *s = (struct storage){.path = path, .retry_for_us = retry_for_us};
    if (*path == '\0' || strlen(path) > ROOT_MOST)
        return storage_fail(s, "", "", "the archive's path is empty or too long");
    if (storage_is_remote(path)) {
        s->remote = rclone_hide_options(path + strlen(REMOTE_PREFIX));
        rclone_set_defaults();
    }
    return storage_check_path(path) == NULL ||
           storage_fail(s, "", "", "%s", storage_check_path(path));
}

/* How rclone should find `count` files of the folder: with a listing, or with a request for each. */
static const char *lookup_option(const struct storage_folder *f, size_t count)
{
    return count <= LOOKUPS_MOST && count <= f->count / PAGE_FILES ? "--no-traverse"
                                                                   : "--no-traverse=false";
}

static bool may_change(struct storage *s)
{
    return s->lock == NULL || s->may_change(s->lock, s);
}

/* Writing. The local functions return 0 or an errno value. */

static int make_directory(const char *path)
{
    char parent[PATH_MAX];

    if (mkdir(path, 0700) != 0)
        return errno == EEXIST ? 0 : errno;
    return storage_sync_directory(AT_FDCWD, join(path, "..", "", parent));
}

int storage_sync_directory(int at, const char *path)
{
    int fd = openat(at, path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    /* EINVAL: the file system does not sync directories. */
    int error = fd >= 0 && fsync(fd) != 0 && errno != EINVAL ? errno : 0;

    if (fd >= 0)
        close(fd);
    return error;
}

bool storage_create(struct storage *s)
{
    int error = s->remote == NULL ? make_directory(s->path) : 0;

    return error == 0 ||
           storage_fail(s, "", "", "cannot create the directory: %s", strerror(error));
}

/* A node on the same disk would wait behind one large sync. So each step waits for the one before, which may report its failure. */
static int write_in_steps(int fd, struct slice bytes)
{
    for (struct slice step;
         bytes.len > 0 && slice_take(&bytes, min_u64(bytes.len, STEP_BYTES), &step);)
        if (paths_write_all(fd, step) != 0 ||
            (sync_file_range(fd, 0, 0, SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE) != 0 &&
             errno != ENOSYS && errno != EINVAL && errno != ESPIPE))
            return errno;
    return 0;
}

static int put_local(const char *root, const char *folder, const char *name, struct slice bytes)
{
    char directory[PATH_MAX], unfinished[PATH_MAX], path[PATH_MAX];
    int error = make_directory(join(root, folder, "", directory));

    if (error != 0)
        return error;
    /* An empty file cannot be torn, and a restore stores its hold beside the writer. */
    int fd = open(join(root, folder, bytes.len > 0 ? UNFINISHED : name, unfinished),
                  O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC, 0600);

    if (fd < 0)
        return errno;
    if (write_in_steps(fd, bytes) != 0 || fdatasync(fd) != 0 ||
        rename(unfinished, join(root, folder, name, path)) != 0) {
        error = errno;
        unlink(unfinished);
    }
    close(fd);
    return error != 0 ? error : storage_sync_directory(AT_FDCWD, directory);
}

static bool put(struct storage *s, const char *folder, const char *name, struct slice bytes,
                bool needs_lock)
{
    char path[PATH_MAX];

    if (s->remote == NULL) {
        static pthread_mutex_t unfinished = PTHREAD_MUTEX_INITIALIZER;

        pthread_mutex_lock(&unfinished);
        int error = put_local(s->path, folder, name, bytes);

        pthread_mutex_unlock(&unfinished);
        return error == 0 || storage_fail(s, folder, name, "cannot write it: %s", strerror(error));
    }
    /* Only from a file does rclone send a checksum with every upload, also with an encrypted one. */
    const char *words[] = {"copyto", "--copy-links", "--no-check-dest",
                           "--",     RCLONE_INPUT,   remote_path(s, folder, name, path),
                           NULL};
    struct storage_retry retry = storage_retry_begin(s);

    while (!storage_retry_run(&retry, words, bytes, NULL)) {
        if (!storage_retry_pause(&retry))
            return storage_fail(s, folder, name, "cannot write it: %s", retry.why);
        if (needs_lock && !may_change(s))
            return false;
    }
    return true;
}

bool storage_put(struct storage *s, const char *folder, const char *name, struct slice bytes)
{
    return put(s, folder, name, bytes, true);
}

bool storage_put_unique(struct storage *s, const char *folder, const char *name, struct slice bytes)
{
    return put(s, folder, name, bytes, false);
}

/* Listing. */

static bool add_file(struct storage_folder *f, struct slice name, uint64_t bytes)
{
    if (name.len == 0 || name.data[0] == '.')
        return true;
    if (f->count == f->capacity && !ARRAY_GROW(f->files, f->capacity, 64))
        return storage_fail(f->storage, f->name, "", "out of memory");
    struct storage_file *file = &f->files[f->count++];

    *file = (struct storage_file){.bytes = bytes};
    snprintf(file->name, sizeof file->name, "%.*s", (int)name.len, (const char *)name.data);
    return true;
}

static bool fail_listing(struct storage_folder *f, const char *why)
{
    return storage_fail(f->storage, f->name, "", "cannot list it: %s", why);
}

static bool list_local(struct storage_folder *f)
{
    char path[PATH_MAX];
    DIR *dir = opendir(join(f->storage->path, f->name, "", path));
    bool ok = true;

    if (dir == NULL)
        return errno == ENOENT || fail_listing(f, strerror(errno));
    const int fd = dirfd(dir);

    ASSERT(fd >= 0);
    while (ok) {
        errno = 0;
        const struct dirent *entry = readdir(dir);
        struct stat st;

        if (entry == NULL && errno == 0)
            break;
        if (entry != NULL && fstatat(fd, entry->d_name, &st, 0) == 0)
            ok = add_file(f, slice_str(entry->d_name), (uint64_t)st.st_size);
        else if (entry == NULL || errno != ENOENT)
            ok = fail_listing(f, strerror(errno));
    }
    closedir(dir);
    return ok;
}

/* rclone also says "not found" for any 404 of a proxy. An archive that has had files must not pass for a new one. */
static bool is_absent(const struct storage_folder *f)
{
    const char *words[] = {"lsf", "--dir-slash=false", "--", f->storage->remote, NULL};
    char why[RCLONE_WHY];
    struct buf lines = {0};
    enum rclone_result result = rclone_run(words, slice_str(""), 0, &lines, why);
    bool absent = result == RCLONE_OK ? *f->name != '\0'
                                      : result == RCLONE_NOT_FOUND && !f->storage->has_listed;

    for (struct slice rest = buf_slice(&lines); absent && rest.len > 0;)
        absent = !slice_equal(text_take_until(&rest, '\n'), slice_str(f->name));
    buf_free(&lines);
    return absent;
}

static bool list_remote(struct storage_folder *f)
{
    char path[PATH_MAX];
    const char *folder = remote_path(f->storage, f->name, "", path);
    const char *words[] = {"lsf", "--format=sp", "--dir-slash=false", "--", folder, NULL};
    struct storage_retry retry = storage_retry_begin(f->storage);
    struct buf lines = {0};
    bool ok = true;

    while (ok && !storage_retry_run(&retry, words, slice_str(""), &lines) &&
           !(retry.result == RCLONE_NOT_FOUND && is_absent(f)))
        ok = storage_retry_pause(&retry) || fail_listing(f, retry.why);
    f->storage->has_listed |= buf_len(&lines) > 0;
    for (struct slice rest = buf_slice(&lines); ok && rest.len > 0;) {
        struct slice line = text_take_until(&rest, '\n');
        uint64_t bytes;
        bool has_size = text_parse_u64(text_take_until(&line, ';'), &bytes);

        ok = add_file(f, line, has_size ? bytes : 0);
    }
    buf_free(&lines);
    return ok;
}

/* A file starts with its name. */
static int compare_names(const void *a, const void *b)
{
    return strcmp(a, b);
}

bool storage_list(struct storage *s, const char *name, struct storage_folder *folder)
{
    *folder = (struct storage_folder){.storage = s, .name = name};
    if (!(s->remote != NULL ? list_remote(folder) : list_local(folder)))
        return false;
    if (folder->count > 0)
        qsort(folder->files, folder->count, sizeof *folder->files, compare_names);
    return true;
}

void storage_folder_free(struct storage_folder *folder)
{
    for (size_t i = 0; i < folder->count; i++)
        buf_free(&folder->files[i].data);
    free(folder->files);
    if (folder->relisted != NULL)
        free(folder->relisted->files);
    free(folder->relisted);
    *folder = (struct storage_folder){0};
}

struct storage_file *storage_find(const struct storage_folder *folder, const char *name)
{
    if (folder->count == 0)
        return NULL;
    return bsearch(name, folder->files, folder->count, sizeof *folder->files, compare_names);
}

bool storage_confirm_entry(struct storage_folder *folder, const char *name)
{
    struct storage *s = folder->storage;

    if (s->remote == NULL)
        return true;
    if (folder->relisted == NULL && !s->unreachable) {
        folder->relisted = malloc(sizeof *folder);
        s->unreachable =
            !(folder->relisted != NULL ? storage_list(s, folder->name, folder->relisted)
                                       : fail_listing(folder, "out of memory"));
    }
    if (folder->relisted == NULL || s->unreachable)
        return false;
    const struct storage_file *first = storage_find(folder, name);
    const struct storage_file *second = storage_find(folder->relisted, name);

    s->unreachable =
        first != NULL && second != NULL ? first->bytes != second->bytes : first != second;
    return !s->unreachable ||
           storage_fail(s, folder->name, name,
                        "two listings of the store disagree about it: try again");
}

/* Reading. */

/* It stops at the end of the file. */
static int read_local(const char *path, uint64_t offset, size_t len, struct buf *out)
{
    int fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC), error = 0;

    if (fd < 0)
        return errno;
    while (error == 0 && buf_len(out) < len) {
        size_t left = len - buf_len(out);
        uint8_t *to = buf_reserve(out, left);
        ssize_t n = to != NULL ? pread(fd, to, left, (off_t)(offset + buf_len(out))) : -1;

        if (n == 0)
            break;
        if (n > 0)
            buf_filled(out, (size_t)n);
        else if (to == NULL || errno != EINTR)
            error = to == NULL ? ENOMEM : errno;
    }
    close(fd);
    return error;
}

/* Files that will not be read again go first, and then the oldest. */
static uint64_t eviction_rank(const struct storage_folder *f, const struct storage_file *file)
{
    return file->batch + (file->wanted ? f->batches : 0);
}

static void make_room(struct storage_folder *f)
{
    for (;;) {
        uint64_t bytes = 0, lowest = UINT64_MAX;

        for (const struct storage_file *file = f->files; file < f->files + f->count; file++) {
            if (file->batch != 0) {
                bytes += file->bytes;
                lowest = min_u64(lowest, eviction_rank(f, file));
            }
        }
        if (bytes + BATCH_BYTES <= CACHE_BYTES)
            return;
        for (struct storage_file *file = f->files; file < f->files + f->count; file++) {
            if (file->batch != 0 && eviction_rank(f, file) == lowest) {
                file->batch = 0;
                buf_free(&file->data);
            }
        }
    }
}

/* This file, wanted ones after it, and then wanted ones before it. Returns their number. */
static size_t choose_batch(struct storage_folder *f, size_t first,
                           struct storage_file *batch[BATCH_FILES])
{
    uint64_t bytes = 0;
    size_t count = 0;

    make_room(f);
    f->batches++;
    for (size_t i = 0; i < f->count && count < BATCH_FILES && bytes < BATCH_BYTES; i++) {
        struct storage_file *file = &f->files[first + i < f->count ? first + i : f->count - 1 - i];

        if (i > 0 && (!file->wanted || file->batch != 0))
            continue;
        file->batch = f->batches;
        bytes += file->bytes;
        batch[count++] = file;
    }
    return count;
}

/* rclone transfers in parallel only into a directory. A file that does not arrive joins a later batch. At last it is fetched
 * alone, which also gives the reason. */
static void prefetch(struct storage_folder *f, struct storage_file **batch, size_t count)
{
    char directory[PATH_MAX], path[PATH_MAX], why[RCLONE_WHY];
    const char *folder = remote_path(f->storage, f->name, "", path);
    const char *words[] = {
        "copy", "--files-from-raw=-", lookup_option(f, count), "--", folder, directory, NULL};
    struct buf names = {0};
    int rc = 0;

    join(storage_temporary_directory(), "clockwise-XXXXXX", "", directory);
    if (count < 2 || mkdtemp(directory) == NULL)
        return;
    for (size_t i = 0; rc == 0 && i < count; i++)
        rc = buf_printf(&names, "%s\n", batch[i]->name);
    rclone_run(words, buf_slice(&names), 0, NULL, why);

    for (size_t i = 0; i < count; i++) {
        struct storage_file *file = batch[i];

        if (read_local(join(directory, file->name, "", path), 0, file->bytes, &file->data) == 0 &&
            buf_len(&file->data) == file->bytes)
            continue;
        buf_free(&file->data);
        if (i > 0 && file->misses < BATCH_MISSES) {
            file->misses++;
            file->batch = 0;
        }
    }
    file_remove_dir(directory); /* a killed rclone leaves files under names of its own */
    buf_free(&names);
}

static bool fail_damaged(struct storage_folder *f, const struct storage_file *file)
{
    return storage_fail(f->storage, f->name, file->name, "wrong checksum: the file is damaged");
}

static bool fail_unreadable(struct storage_folder *f, const struct storage_file *file,
                            const char *why)
{
    f->storage->unreachable = true;
    return storage_fail(f->storage, f->name, file->name, "cannot read it: %s", why);
}

static bool has_intact_range(const struct storage_file *file, struct storage_range range)
{
    return buf_len(&file->data) == file->bytes &&
           range.is_intact(slice_of(buf_head(&file->data) + range.offset, range.len), range.arg);
}

/* rclone cat prints nothing, and succeeds, for a file that it fails to look up. */
static bool has_vanished(const struct storage_folder *f, const struct storage_file *file)
{
    struct storage_folder now;
    bool vanished =
        storage_list(f->storage, f->name, &now) && storage_find(&now, file->name) == NULL;

    storage_folder_free(&now);
    return vanished;
}

/* cryptdecode needs no answer from the store, but does not follow an alias. */
static bool is_encrypted(const struct storage *s)
{
    const char *decode[] = {"cryptdecode", "--reverse", "--", s->remote, "name", NULL};
    const char *describe[] = {"backend", "features", "--", s->remote, NULL};
    const char *mark = "\"Encrypted drive ";
    char why[RCLONE_WHY];
    struct buf out = {0};
    bool encrypted =
        rclone_run(is_aliased(s) ? describe : decode, slice_str(""), 0, &out, why) == RCLONE_OK &&
        (!is_aliased(s) || memmem(buf_head(&out), buf_len(&out), mark, strlen(mark)) != NULL);

    buf_free(&out);
    return encrypted;
}

/* Download the file alone, until the range is intact or the damage is certain. */
static bool download(struct storage_folder *f, struct storage_file *file,
                     struct storage_range range)
{
    char path[PATH_MAX];
    const char *words[] = {"cat", "--", remote_path(f->storage, f->name, file->name, path), NULL};
    struct storage_retry retry = storage_retry_begin(f->storage);
    uint64_t last_digest = 0;
    unsigned same = 0, cut_short = 0;

    while (!file->is_damaged) {
        bool ran = storage_retry_run(&retry, words, slice_str(""), &file->data);

        if (ran && has_intact_range(file, range))
            return true;
        if (ran)
            snprintf(retry.why, sizeof retry.why, "the store's answers are incomplete or vary");
        if (ran ? buf_len(&file->data) == file->bytes : retry.result == RCLONE_GARBLED) {
            uint64_t digest = ran ? hash64(buf_head(&file->data), file->bytes) : 0;

            same = digest == last_digest ? same + 1 : 1;
            last_digest = digest;
            file->is_damaged = same == SAME_READS;
            if (same > 1)
                continue;
        } else if ((ran || retry.result == RCLONE_NOT_FOUND) && has_vanished(f, file)) {
            return storage_fail(f->storage, f->name, file->name, "the file is missing");
        }
        cut_short += strstr(retry.why, "unexpected EOF") != NULL;
        if (storage_retry_pause(&retry))
            continue;
        /* rclone 1.60 reports a last block that it cannot decrypt like a broken transfer. */
        file->is_damaged = cut_short > 1 && cut_short == retry.failures && is_encrypted(f->storage);
        if (!file->is_damaged)
            return fail_unreadable(f, file, retry.why);
    }
    return fail_damaged(f, file);
}

static bool read_remote(struct storage_folder *f, struct storage_file *file,
                        struct storage_range range, struct buf *out)
{
    struct storage_file *batch[BATCH_FILES];

    if (f->storage->unreachable)
        return false;
    if (file->batch == 0)
        prefetch(f, batch, choose_batch(f, (size_t)(file - f->files), batch));
    if (!has_intact_range(file, range) && !download(f, file, range))
        return false;
    if (file->reads > 0)
        file->wanted = --file->reads > 0;
    return buf_append(out, buf_head(&file->data) + range.offset, range.len) == 0 ||
           fail_unreadable(f, file, strerror(ENOMEM));
}

bool storage_read(struct storage_folder *folder, struct storage_file *file,
                  struct storage_range range, struct buf *out)
{
    struct storage *s = folder->storage;
    char path[PATH_MAX];

    buf_clear(out);
    if (range.len == 0 || range.offset > file->bytes || range.len > file->bytes - range.offset)
        return storage_confirm_entry(folder, file->name) &&
               storage_fail(s, folder->name, file->name, "the file is truncated");
    if (s->remote != NULL)
        return read_remote(folder, file, range, out);
    int error =
        read_local(join(s->path, folder->name, file->name, path), range.offset, range.len, out);

    if (error == ENOENT)
        return storage_fail(s, folder->name, file->name, "the file is missing");
    if (error != 0)
        return fail_unreadable(folder, file, strerror(error));
    return (buf_len(out) == range.len && range.is_intact(buf_slice(out), range.arg)) ||
           fail_damaged(folder, file);
}

/* Deleting. */

static bool delete_remote(const struct storage_folder *f, struct slice names, size_t count)
{
    char path[PATH_MAX];
    const char *from = remote_path(f->storage, f->name, "", path);
    const char *words[] = {"delete", "--files-from-raw=-", lookup_option(f, count), "--", from,
                           NULL};
    struct storage_retry retry = storage_retry_begin(f->storage);

    /* New points matter more, and the next pruning deletes what is left. */
    retry.limit_us = min_u64(retry.limit_us, STORAGE_BRIEF_US);
    while (!storage_retry_run(&retry, words, names, NULL) && retry.result != RCLONE_NOT_FOUND) {
        if (retry.result == RCLONE_REFUSED || !storage_retry_pause(&retry))
            return storage_fail(f->storage, f->name, "", "cannot delete files: %s", retry.why);
        if (!may_change(f->storage))
            return false;
    }
    return true;
}

bool storage_delete(const struct storage_folder *folder)
{
    struct storage *s = folder->storage;
    char path[PATH_MAX];
    struct buf names = {0};
    size_t count = 0;
    bool ok = true;

    for (size_t i = 0; ok && i < folder->count; i++) {
        const char *name = folder->files[i].name;

        if (!folder->files[i].obsolete)
            continue;
        ASSERT(*folder->name != '\0' && *name != '\0' && *name != '.' && strchr(name, '/') == NULL);
        count++;
        if (s->remote != NULL)
            ok = buf_printf(&names, "%s\n", name) == 0 || storage_fail(s, "", "", "out of memory");
        else if (unlink(join(s->path, folder->name, name, path)) != 0 && errno != ENOENT)
            ok = storage_fail(s, folder->name, name, "cannot delete it: %s", strerror(errno));
    }
    if (ok && buf_len(&names) > 0)
        ok = delete_remote(folder, buf_slice(&names), count);
    buf_free(&names);
    return ok;
}

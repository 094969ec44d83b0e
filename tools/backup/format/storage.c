/* Lists, reads, writes and deletes the files of an archive, locally or with rclone. See storage.h. */
#include "tools/backup/format/storage.h"

#include "base/log.h"
#include "base/paths.h"
#include "base/text.h"
#include "tools/backup/format/rclone.h"

#include <dirent.h>
#include <errno.h>
#include <limits.h>
#include <pthread.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#define REMOTE_PREFIX "rclone:"
#define UNFINISHED    ".unfinished" /* the threads of the one writer take turns */
#define ROOT_MOST     (PATH_MAX - 2 * STORAGE_NAME)
#define BATCH_FILES   1000
#define BATCH_BYTES   ((uint64_t)32 << 20)
#define PUT_ATTEMPTS  3

static const char *join(const char *root, const char *folder, const char *name, char path[PATH_MAX])
{
    size_t len = strlen(root);
    bool has_separator =
        len > 0 && (root[len - 1] == '/' || (root[len - 1] == ':' && storage_is_remote(root)));

    snprintf(path, PATH_MAX, "%.*s%s%s%s%s", ROOT_MOST, root,
             *folder == '\0' || has_separator ? "" : "/", folder, *name == '\0' ? "" : "/", name);
    return path;
}

static const char *remote_path(const struct storage *s, const char *folder, const char *name,
                               char path[PATH_MAX])
{
    return join(s->path, folder, name, path) + strlen(REMOTE_PREFIX);
}

bool storage_fail(struct storage *s, const char *folder, const char *name, const char *format, ...)
{
    char path[PATH_MAX], text[STORAGE_WHY - PATH_MAX - 2];

    FORMAT_ARGUMENTS(text, sizeof text, format);
    snprintf(s->why, sizeof s->why, "%s: %s", join(s->path, folder, name, path), text);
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

bool storage_init(struct storage *s, const char *path)
{
    *s = (struct storage){.path = path};
    if (*path == '\0' || strlen(path) > ROOT_MOST)
        return storage_fail(s, "", "", "the archive's path is empty or too long");
    if (storage_is_remote(path)) {
        s->remote = path + strlen(REMOTE_PREFIX);
        rclone_set_defaults();
    }
    /* Either mistake would quietly name a local directory. */
    if (s->remote != NULL ? strchr(s->remote, ':') == NULL : strstr(path, "://") != NULL)
        return storage_fail(s, "", "", "name a remote archive as rclone:REMOTE:PATH");
    return true;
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

static int put_local(const char *root, const char *folder, const char *name, struct slice bytes)
{
    char directory[PATH_MAX], unfinished[PATH_MAX], path[PATH_MAX];
    int error = make_directory(join(root, folder, "", directory));

    if (error != 0)
        return error;
    int fd = open(join(root, folder, UNFINISHED, unfinished),
                  O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC, 0600);

    if (fd < 0)
        return errno;
    if (paths_write_all(fd, bytes) != 0 || fdatasync(fd) != 0 ||
        rename(unfinished, join(root, folder, name, path)) != 0) {
        error = errno;
        unlink(unfinished);
    }
    close(fd);
    return error != 0 ? error : storage_sync_directory(AT_FDCWD, directory);
}

bool storage_put(struct storage *s, const char *folder, const char *name, struct slice bytes)
{
    char path[PATH_MAX], size[32], why[RCLONE_WHY];

    s->puts++;
    if (s->remote == NULL) {
        static pthread_mutex_t unfinished = PTHREAD_MUTEX_INITIALIZER;

        pthread_mutex_lock(&unfinished);
        int error = put_local(s->path, folder, name, bytes);

        pthread_mutex_unlock(&unfinished);
        return error == 0 || storage_fail(s, folder, name, "cannot write it: %s", strerror(error));
    }
    const char *words[] = {"rcat", size, "--", remote_path(s, folder, name, path), NULL};

    snprintf(size, sizeof size, "--size=%zu", bytes.len);
    /* rclone cannot repeat an upload from its input, and one lost request should not cost a whole base. */
    for (unsigned i = 0; i < PUT_ATTEMPTS; i++)
        if (rclone_run(words, bytes, NULL, why) == RCLONE_OK)
            return true;
    return storage_fail(s, folder, name, "cannot write it: %s", why);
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
    while (ok) {
        errno = 0;
        const struct dirent *entry = readdir(dir);
        struct stat st;

        if (entry == NULL && errno == 0)
            break;
        if (entry != NULL && fstatat(dirfd(dir), entry->d_name, &st, 0) == 0)
            ok = add_file(f, slice_str(entry->d_name), (uint64_t)st.st_size);
        else if (entry == NULL || errno != ENOENT)
            ok = fail_listing(f, strerror(errno));
    }
    closedir(dir);
    return ok;
}

static bool list_remote(struct storage_folder *f)
{
    char path[PATH_MAX], why[RCLONE_WHY];
    const char *folder = remote_path(f->storage, f->name, "", path);
    const char *words[] = {"lsf", "--format=sp", "--dir-slash=false", "--", folder, NULL};
    struct buf lines = {0};
    bool ok =
        rclone_run(words, slice_str(""), &lines, why) != RCLONE_FAILED || fail_listing(f, why);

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
    *folder = (struct storage_folder){0};
}

struct storage_file *storage_find(const struct storage_folder *folder, const char *name)
{
    if (folder->count == 0)
        return NULL;
    return bsearch(name, folder->files, folder->count, sizeof *folder->files, compare_names);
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
        else if (errno != EINTR)
            error = errno;
    }
    close(fd);
    return error;
}

/* Evict the oldest batch, and choose the next: this file, wanted ones after it, and then wanted ones before it. Returns
 * their number. */
static size_t choose_batch(struct storage_folder *f, size_t first,
                           struct storage_file *batch[BATCH_FILES])
{
    uint64_t bytes = 0;
    size_t count = 0;

    f->batches++;
    for (struct storage_file *file = f->files; file < f->files + f->count; file++) {
        if (file->batch != 0 && file->batch + STORAGE_BATCHES <= f->batches) {
            file->batch = 0;
            buf_free(&file->data);
        }
    }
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

/* rclone transfers in parallel only into a directory. A file that does not arrive is fetched alone when it is read, which
 * also gives the reason. */
static void prefetch(struct storage_folder *f, struct storage_file **batch, size_t count)
{
    char directory[PATH_MAX], path[PATH_MAX], why[RCLONE_WHY];
    const char *folder = remote_path(f->storage, f->name, "", path);
    const char *words[] = {"copy", "--files-from-raw=-", "--no-traverse", "--", folder, directory,
                           NULL};
    struct buf names = {0};
    int rc = 0;

    join(storage_temporary_directory(), "clockwise-XXXXXX", "", directory);
    if (count < 2 || mkdtemp(directory) == NULL)
        return;
    for (size_t i = 0; rc == 0 && i < count; i++)
        rc = buf_printf(&names, "%s\n", batch[i]->name);
    rclone_run(words, buf_slice(&names), NULL, why);

    for (size_t i = 0; i < count; i++) {
        join(directory, batch[i]->name, "", path);
        if (read_local(path, 0, batch[i]->bytes, &batch[i]->data) != 0)
            buf_free(&batch[i]->data);
        unlink(path);
    }
    rmdir(directory);
    buf_free(&names);
}

static bool fetch(struct storage_folder *f, struct storage_file *file)
{
    char path[PATH_MAX], why[RCLONE_WHY];
    struct storage *s = f->storage;
    const char *words[] = {"cat", "--", remote_path(s, f->name, file->name, path), NULL};
    struct storage_file *batch[BATCH_FILES];
    struct storage_folder top;

    if (file->batch == 0)
        prefetch(f, batch, choose_batch(f, (size_t)(file - f->files), batch));
    if (buf_len(&file->data) == file->bytes)
        return true;
    buf_clear(&file->data);
    if (rclone_run(words, slice_str(""), &file->data, why) == RCLONE_OK)
        return true;
    /* An encrypted file that is damaged fails in the same way as the network. */
    s->unreachable = !storage_list(s, "", &top);
    storage_folder_free(&top);
    return storage_fail(s, f->name, file->name, "cannot read it: %s", why);
}

bool storage_read(struct storage_folder *folder, struct storage_file *file, uint64_t offset,
                  size_t len, struct buf *out)
{
    struct storage *s = folder->storage;
    char path[PATH_MAX];
    int error = 0;

    buf_clear(out);
    if (s->remote == NULL)
        error = read_local(join(s->path, folder->name, file->name, path), offset, len, out);
    else if (s->unreachable || !fetch(folder, file))
        return false;
    else if (offset <= buf_len(&file->data) && len <= buf_len(&file->data) - offset && len > 0)
        error = buf_append(out, buf_head(&file->data) + offset, len) != 0 ? ENOMEM : 0;
    s->unreachable |= error == EACCES || error == ENOMEM;
    if (error != 0)
        return storage_fail(s, folder->name, file->name, "cannot read it: %s", strerror(error));
    return buf_len(out) == len ||
           storage_fail(s, folder->name, file->name, "the file is truncated");
}

/* Deleting. */

bool storage_delete(const struct storage_folder *folder)
{
    struct storage *s = folder->storage;
    char path[PATH_MAX], why[RCLONE_WHY];
    struct buf names = {0};
    bool ok = true;

    for (size_t i = 0; ok && i < folder->count; i++) {
        const char *name = folder->files[i].name;

        if (!folder->files[i].obsolete)
            continue;
        if (s->remote != NULL)
            ok = buf_printf(&names, "%s\n", name) == 0 || storage_fail(s, "", "", "out of memory");
        else if (unlink(join(s->path, folder->name, name, path)) != 0 && errno != ENOENT)
            ok = storage_fail(s, folder->name, name, "cannot delete it: %s", strerror(errno));
    }
    if (ok && buf_len(&names) > 0) {
        const char *from = remote_path(s, folder->name, "", path);
        const char *words[] = {"delete", "--files-from-raw=-", "--no-traverse", "--", from, NULL};

        ok = rclone_run(words, buf_slice(&names), NULL, why) != RCLONE_FAILED ||
             storage_fail(s, folder->name, "", "cannot delete files: %s", why);
    }
    buf_free(&names);
    return ok;
}

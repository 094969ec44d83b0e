/* A backup's directory and its manifest. */
#include "tools/backup/format/backup_files.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/log.h"
#include "base/paths.h"
#include "tools/lib_secret.h"

#include <ctype.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#define UNFINISHED     ARCHIVE_MANIFEST ".tmp"
#define LACKING        "PARTIAL"
#define MISSING        "MISSING"
#define SCRIPTS        "cluster.scripts"
#define SCRIPTS_ENTRY  "SCRIPTS"
#define USERS_ENTRY    "USERS"
#define TIMES          "TIMES"
#define USERS_BYTES    ((size_t)64 << 20)
#define MAGIC          "clockwise-backup "
#define MANIFEST_BYTES ((size_t)1 << 20)
#define ID_LINE        (sizeof "id 0123456789abcdef\n" - 1)
#define CHECKSUM_LINE  (sizeof "checksum 0123456789abcdef\n" - 1)

static const char *const users_words[] = {[ARCHIVE_USERS_UNRECORDED] = "",
                                          [ARCHIVE_USERS_DENIED] = "denied",
                                          [ARCHIVE_USERS_DAMAGED] = "damaged",
                                          [ARCHIVE_USERS_CHANGED] = "changed",
                                          [ARCHIVE_USERS_ALL] = "all"};

bool archive_fail(struct archive *a, const char *name, const char *format, ...)
{
    char text[384];

    FORMAT_ARGUMENTS(text, sizeof text, format);
    snprintf(a->why, sizeof a->why, "%.4096s%s%s: %s", secret_hide(a->path),
             name != NULL ? "/" : "", name != NULL ? name : "", text);
    return false;
}

const char *archive_file_name(const struct archive_file *file, char name[ARCHIVE_NAME])
{
    if (file->kind == ARCHIVE_OBJECTS)
        snprintf(name, ARCHIVE_NAME, "db0-%u.objects", file->part);
    else if (file->kind == ARCHIVE_SCRIPTS)
        snprintf(name, ARCHIVE_NAME, SCRIPTS);
    else if (file->kind == ARCHIVE_ACL)
        snprintf(name, ARCHIVE_NAME, ARCHIVE_USERS_FILE);
    else if (file->shard_bits > 0)
        snprintf(name, ARCHIVE_NAME, "db%u.shard%uof%u.rows", file->database, file->part,
                 1u << file->shard_bits);
    else
        snprintf(name, ARCHIVE_NAME, "db%u.rows", file->database);
    return name;
}

uint64_t archive_bytes(const struct archive *a)
{
    uint64_t bytes = 0;

    for (uint32_t i = 0; i < a->count; i++)
        bytes += a->files[i].bytes;
    return bytes;
}

struct archive_totals archive_totals(const struct archive *a, uint32_t database)
{
    struct archive_totals totals = {0};
    bool counted[LIMIT_SHARDS] = {false};

    if (a->packs != NULL && database == 0 && !a->db0_linearizable)
        return (struct archive_totals){.keys = a->object_keys};
    for (uint32_t i = a->count; i-- > 0;) {
        const struct archive_file *f = &a->files[i];

        if (f->kind > ARCHIVE_ROWS || f->database != database || counted[f->part])
            continue;
        counted[f->part] = true;
        totals.keys += f->keys;
        totals.revision += f->revision;
        totals.shards = f->kind == ARCHIVE_ROWS ? 1u << f->shard_bits : 0;
    }
    return totals;
}

const struct archive_file *archive_scripts(const struct archive *a)
{
    return a->count > 0 && a->files[a->count - 1].kind == ARCHIVE_SCRIPTS ? &a->files[a->count - 1]
                                                                          : NULL;
}

static bool check_path(struct archive *a)
{
    const char *why = storage_check_path(a->path);

    return why == NULL || archive_fail(a, NULL, "%s", why);
}

static bool open_directory(struct archive *a)
{
    if ((a->files = calloc(ARCHIVE_FILES, sizeof *a->files)) == NULL)
        return archive_fail(a, NULL, "out of memory");
    a->dir = open(a->path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    int error = errno;

    return a->dir >= 0 || (check_path(a) &&
                           archive_fail(a, NULL, "cannot open the directory: %s", strerror(error)));
}

void archive_close(struct archive *a)
{
    if (a->dir >= 0)
        close(a->dir);
    a->dir = -1;
    free(a->files);
    a->files = NULL;
    if (a->packs != NULL)
        pack_set_free(a->packs);
    free(a->packs);
    a->packs = NULL;
    buf_free(&a->missing);
    user_list_free(&a->users);
    buf_free(&a->users_text);
}

static bool has_users_file(enum archive_users state)
{
    return state == ARCHIVE_USERS_ALL || state == ARCHIVE_USERS_CHANGED;
}

bool archive_set_users(struct archive *a, enum archive_users state)
{
    int rc = buf_len(&a->users_text) <= USERS_BYTES
                 ? user_list_parse(buf_slice(&a->users_text), &a->users)
                 : -ERR_LIMIT;

    a->users_state = state;
    return rc == 0 || archive_fail(a, ARCHIVE_USERS_FILE, "cannot use the users: %s", err_text(rc));
}

/* Writing. */

static bool is_ours(const char *name)
{
    return strcmp(name, UNFINISHED) == 0 || strcmp(name, LACKING) == 0 ||
           strcmp(name, MISSING) == 0 || strcmp(name, TIMES) == 0 || strcmp(name, SCRIPTS) == 0 ||
           strcmp(name, SCRIPTS_ENTRY) == 0 || strcmp(name, USERS_ENTRY) == 0 ||
           strcmp(name, ARCHIVE_USERS_FILE) == 0 || fnmatch("db0-[0-7].objects", name, 0) == 0 ||
           fnmatch("db[0-9].rows", name, 0) == 0 || fnmatch("db1[0-5].rows", name, 0) == 0 ||
           fnmatch("db[0-9]*.shard[0-9]*of[0-9]*.rows", name, 0) == 0;
}

/* With `remove`, delete the files of an unfinished backup. Otherwise check that there is nothing else. */
static bool visit_files(struct archive *a, bool remove)
{
    DIR *dir = opendir(a->path);
    bool ok =
        dir != NULL || archive_fail(a, NULL, "cannot list the directory: %s", strerror(errno));

    for (const struct dirent *entry; dir != NULL && ok && (entry = readdir(dir)) != NULL;) {
        const char *name = entry->d_name;

        if (remove && is_ours(name) && unlinkat(a->dir, name, 0) != 0)
            ok = archive_fail(a, name, "cannot delete it: %s", strerror(errno));
        else if (!remove && !is_ours(name) && strcmp(name, ".") != 0 && strcmp(name, "..") != 0 &&
                 strcmp(name, "lost+found") != 0)
            ok = archive_fail(a, NULL, "the directory contains '%s'; use a new or empty one", name);
    }
    if (dir != NULL)
        closedir(dir);
    return ok;
}

bool archive_create(struct archive *a, const char *path)
{
    *a = (struct archive){.path = path, .dir = -1};
    if (!check_path(a))
        return false;
    a->created = mkdir(path, 0700) == 0;
    if (!a->created && errno != EEXIST)
        return archive_fail(a, NULL, "cannot create the directory: %s", strerror(errno));
    if (!open_directory(a))
        return false;
    /* Some network file systems cannot lock a directory. */
    if (flock(a->dir, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK)
        return archive_fail(a, NULL, "another backup is being written to this directory");
    if (faccessat(a->dir, ARCHIVE_MANIFEST, F_OK, 0) == 0)
        return archive_fail(a, NULL,
                            "the directory already holds a backup; use a new or empty one");
    return visit_files(a, false) && visit_files(a, true);
}

void archive_discard(struct archive *a)
{
    unlinkat(a->dir, ARCHIVE_MANIFEST, 0);
    visit_files(a, true);
    if (a->created)
        rmdir(a->path);
}

static int add_checksum(struct buf *text)
{
    return buf_printf(text, "checksum %016" PRIx64 "\n", hash64(buf_head(text), buf_len(text)));
}

/* This is a file of its own, because tools that predate it refuse a manifest with a new line. */
static int format_lacking(const struct archive *a, struct buf *text)
{
    int rc = buf_printf(text, "id %016" PRIx64 "\ndatabases", a->id);

    for (uint32_t database = 0; rc == 0 && database < LIMIT_DATABASES; database++)
        if (a->lacking & 1u << database)
            rc = buf_printf(text, " %u", database);
    rc = rc != 0 ? rc : buf_printf(text, "\n");
    return rc != 0 ? rc : add_checksum(text);
}

/* Likewise. */
static int format_missing(const struct archive *a, struct buf *text)
{
    int rc = buf_printf(text, "id %016" PRIx64 "\n", a->id);

    rc = rc != 0 ? rc : buf_append(text, buf_head(&a->missing), buf_len(&a->missing));
    return rc != 0 ? rc : add_checksum(text);
}

/* Likewise. */
static int format_scripts_entry(const struct archive *a, struct buf *text)
{
    const struct archive_file *f = &a->files[a->count - 1];
    int rc = buf_printf(
        text, "id %016" PRIx64 "\nfile " SCRIPTS " bytes %" PRIu64 " checksum %016" PRIx64 "\n",
        a->id, f->bytes, f->checksum);

    return rc != 0 ? rc : add_checksum(text);
}

/* Likewise. */
static int format_users_entry(const struct archive *a, struct buf *text)
{
    struct slice users = buf_slice(&a->users_text);
    int rc = buf_printf(text, "id %016" PRIx64 "\nusers %s\n", a->id, users_words[a->users_state]);

    if (rc == 0 && has_users_file(a->users_state))
        rc = buf_printf(text, "file " ARCHIVE_USERS_FILE " bytes %zu checksum %016" PRIx64 "\n",
                        users.len, hash64(users.data, users.len));
    return rc != 0 ? rc : add_checksum(text);
}

/* Likewise. */
static int format_times(const struct archive *a, struct buf *text)
{
    int rc = buf_printf(text, "id %016" PRIx64 "\n", a->id);

    for (uint32_t database = 0; rc == 0 && database < a->databases; database++)
        rc = buf_printf(text, "database %u time_ms %" PRIu64 "\n", database, a->times_ms[database]);
    return rc != 0 ? rc : add_checksum(text);
}

static int format_users(const struct archive *a, struct buf *text)
{
    return buf_append(text, buf_head(&a->users_text), buf_len(&a->users_text));
}

static int version_of(const struct archive *a)
{
    if (a->has_batches)
        return ARCHIVE_VERSION_BATCHES;
    if (a->has_field_expiry)
        return ARCHIVE_VERSION_FIELDS;
    for (uint32_t i = 0; i < a->count; i++)
        if (a->files[i].shard_bits > 0)
            return ARCHIVE_VERSION_SHARDS;
    return ARCHIVE_VERSION;
}

static int format_manifest(const struct archive *a, struct buf *text)
{
    char name[ARCHIVE_NAME];
    int rc =
        buf_printf(text,
                   MAGIC "%d\nid %016" PRIx64 "\ncluster %s\nstarted_ms %" PRIu64
                         "\ndatabases %u\ndb0_mode %s\npartial %s\n",
                   version_of(a), a->id, a->cluster, a->started_ms, a->databases,
                   a->db0_linearizable ? "linearizable" : "available", a->partial ? "yes" : "no");

    for (const struct archive_file *f = a->files;
         rc == 0 && f < a->files + a->count && f->kind != ARCHIVE_SCRIPTS; f++)
        rc = buf_printf(text,
                        "file %s bytes %" PRIu64 " checksum %016" PRIx64 " keys %" PRIu64
                        " revision %" PRIu64 " seed %016" PRIx64 "\n",
                        archive_file_name(f, name), f->bytes, f->checksum, f->keys, f->revision,
                        f->seed);
    return rc != 0 ? rc : add_checksum(text);
}

/* Creates and syncs a file. 0 or an errno value. */
static int write_text(const struct archive *a, const char *name,
                      int (*format)(const struct archive *, struct buf *))
{
    struct buf text = {0};
    int fd = openat(a->dir, name, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    int error = fd < 0 ? errno : format(a, &text) != 0 ? ENOMEM : 0;

    error = error != 0 ? error : paths_write_all(fd, buf_slice(&text));
    if (error == 0 && fsync(fd) != 0)
        error = errno;
    if (fd >= 0)
        close(fd);
    buf_free(&text);
    return error;
}

bool archive_finish(struct archive *a)
{
    int error = a->partial ? write_text(a, LACKING, format_lacking) : 0;

    if (error != 0)
        return archive_fail(a, LACKING, "cannot write it: %s", strerror(error));
    if (buf_len(&a->missing) > 0 && (error = write_text(a, MISSING, format_missing)) != 0)
        return archive_fail(a, MISSING, "cannot write it: %s", strerror(error));
    if (archive_scripts(a) != NULL &&
        (error = write_text(a, SCRIPTS_ENTRY, format_scripts_entry)) != 0)
        return archive_fail(a, SCRIPTS_ENTRY, "cannot write it: %s", strerror(error));
    if (has_users_file(a->users_state) &&
        (error = write_text(a, ARCHIVE_USERS_FILE, format_users)) != 0)
        return archive_fail(a, ARCHIVE_USERS_FILE, "cannot write it: %s", strerror(error));
    if (a->users_state != ARCHIVE_USERS_UNRECORDED &&
        (error = write_text(a, USERS_ENTRY, format_users_entry)) != 0)
        return archive_fail(a, USERS_ENTRY, "cannot write it: %s", strerror(error));
    if ((error = write_text(a, TIMES, format_times)) != 0)
        return archive_fail(a, TIMES, "cannot write it: %s", strerror(error));
    error = write_text(a, UNFINISHED, format_manifest);
    error = error != 0 ? error : storage_sync_directory(a->dir, ".");
    if (error == 0 && renameat(a->dir, UNFINISHED, a->dir, ARCHIVE_MANIFEST) != 0)
        error = errno;
    error = error != 0 ? error : storage_sync_directory(a->dir, ".");
    if (error == 0 && a->created)
        error = storage_sync_directory(a->dir, "..");
    return error == 0 || archive_fail(a, ARCHIVE_MANIFEST, "cannot write it: %s", strerror(error));
}

/* Reading. The parser is lenient, because its result must then format to the same bytes. */

/* What follows the next `label`. */
static const char *after(const char **at, const char *label)
{
    const char *found = strstr(*at, label);

    return *at = found != NULL ? found + strlen(label) : "";
}

static uint64_t number_after(const char **at, const char *label, int base)
{
    return strtoull(after(at, label), NULL, base);
}

static void parse_manifest(struct archive *a, const char *at)
{
    a->id = number_after(&at, "\nid ", 16);
    after(&at, "\ncluster ");
    snprintf(a->cluster, sizeof a->cluster, "%.*s", (int)strcspn(at, "\n"), at);
    a->started_ms = number_after(&at, "\nstarted_ms ", 10);
    a->databases = (uint32_t)number_after(&at, "\ndatabases ", 10);
    a->db0_linearizable = *after(&at, "\ndb0_mode ") == 'l';
    a->partial = *after(&at, "\npartial ") == 'y';
    while (a->count < ARCHIVE_FILES && *after(&at, "\nfile db") != '\0') {
        struct archive_file *f = &a->files[a->count++];

        f->kind = strncmp(at, "0-", 2) == 0 ? ARCHIVE_OBJECTS : ARCHIVE_ROWS;
        if (f->kind == ARCHIVE_OBJECTS)
            f->part = (uint32_t)number_after(&at, "-", 10);
        else
            f->database = (uint32_t)number_after(&at, "", 10);
        if (strncmp(at + strspn(at, "0123456789"), ".shard", strlen(".shard")) == 0) {
            f->part = (uint32_t)number_after(&at, ".shard", 10);
            f->shard_bits = (uint32_t)__builtin_ctzll(number_after(&at, "of", 10) | LIMIT_SHARDS);
        }
        f->bytes = number_after(&at, " bytes ", 10);
        f->checksum = number_after(&at, " checksum ", 16);
        f->keys = number_after(&at, " keys ", 10);
        f->revision = number_after(&at, " revision ", 10);
        f->seed = number_after(&at, " seed ", 16);
    }
}

/* Are these the files of all shards of one database? */
static bool has_all_shards(const struct archive_file *first, const struct archive_file *end)
{
    for (uint32_t shard = 0; shard < 1u << first->shard_bits; shard++) {
        const struct archive_file *f = first + shard;

        if (f == end || f->kind != ARCHIVE_ROWS || f->database != first->database ||
            f->part != shard || f->shard_bits != first->shard_bits || f->seed != first->seed)
            return false;
    }
    return true;
}

/* No file is listed twice, and each database has all its parts. */
static bool files_are_consistent(const struct archive *a)
{
    uint32_t parts = 0, databases = 0;

    for (const struct archive_file *f = a->files; f < a->files + a->count;
         f += 1u << f->shard_bits) {
        bool objects = f->kind == ARCHIVE_OBJECTS;
        uint32_t *seen = objects ? &parts : &databases, index = objects ? f->part : f->database;

        if (index >= (objects ? ARCHIVE_PARTS : a->databases) || index >= LIMIT_DATABASES ||
            *seen & 1u << index ||
            (objects ? f->shard_bits > 0 : !has_all_shards(f, a->files + a->count)))
            return false;
        *seen |= 1u << index;
    }
    return a->db0_linearizable ? parts == 0
                               : parts == (1u << ARCHIVE_PARTS) - 1 && (databases & 1) == 0;
}

static bool check_manifest(struct archive *a, const char *text, size_t len)
{
    char expected[CHECKSUM_LINE + 1];
    struct buf again = {0};

    if (strncmp(text, MAGIC, strlen(MAGIC)) != 0)
        return archive_fail(a, ARCHIVE_MANIFEST, "this is not the manifest of a Clockwise backup");
    size_t body = len > CHECKSUM_LINE ? len - CHECKSUM_LINE : 0;
    unsigned long version = strtoul(text + strlen(MAGIC), NULL, 10);

    snprintf(expected, sizeof expected, "checksum %016" PRIx64 "\n", hash64(text, body));
    if (strcmp(text + body, expected) != 0)
        return archive_fail(a, ARCHIVE_MANIFEST,
                            "wrong checksum: the file is truncated or altered");
    if (version < ARCHIVE_VERSION || version > ARCHIVE_VERSION_BATCHES)
        return archive_fail(
            a, ARCHIVE_MANIFEST,
            "the backup has format %lu, and this version of clockwise reads formats %d to %d",
            version, ARCHIVE_VERSION, ARCHIVE_VERSION_BATCHES);
    a->has_field_expiry = version == ARCHIVE_VERSION_FIELDS;
    a->has_batches = version == ARCHIVE_VERSION_BATCHES;
    parse_manifest(a, text);
    bool valid = files_are_consistent(a) && format_manifest(a, &again) == 0 &&
                 slice_equal(buf_slice(&again), slice_of(text, len));

    buf_free(&again);
    return valid || archive_fail(a, ARCHIVE_MANIFEST, "the file is malformed");
}

/* A database without a file was left out or never written. */
static void infer_lacking(struct archive *a)
{
    for (uint32_t database = 0; database < a->databases && database < LIMIT_DATABASES; database++)
        a->lacking |= 1u << database;
    for (const struct archive_file *f = a->files; f < a->files + a->count; f++)
        if (f->kind == ARCHIVE_ROWS)
            a->lacking &= ~(1u << f->database);
    a->lacking_inferred = true;
}

static bool check_lacking(struct archive *a, const char *text, size_t len)
{
    struct buf again = {0};
    const char *at = text;
    char *end;

    for (after(&at, "\ndatabases"); at[0] == ' ' && isdigit((uint8_t)at[1]); at = end)
        a->lacking |= 1u << strtoul(at, &end, 10) % LIMIT_DATABASES;
    bool valid =
        format_lacking(a, &again) == 0 && slice_equal(buf_slice(&again), slice_of(text, len));

    buf_free(&again);
    return valid ||
           archive_fail(a, LACKING, "the file is truncated, altered or part of another backup");
}

/* `text` is a buffer of MANIFEST_BYTES. */
static bool read_manifest(struct archive *a, char *text)
{
    ssize_t len = paths_read_text(a->dir, ARCHIVE_MANIFEST, text, MANIFEST_BYTES);

    if (len < 0 && errno == ENOENT)
        return archive_fail(
            a, ARCHIVE_MANIFEST,
            "the file is missing: this is not a backup, or the backup is incomplete");
    if (len < 0)
        return archive_fail(a, ARCHIVE_MANIFEST, "cannot read it: %s", strerror(errno));
    if (!check_manifest(a, text, (size_t)len))
        return false;
    if (!a->partial)
        return true;
    len = paths_read_text(a->dir, LACKING, text, MANIFEST_BYTES);
    if (len >= 0)
        return check_lacking(a, text, (size_t)len);
    if (errno != ENOENT)
        return archive_fail(a, LACKING, "cannot read it: %s", strerror(errno));
    infer_lacking(a);
    return true;
}

static bool read_missing(struct archive *a, char *text)
{
    ssize_t len = paths_read_text(a->dir, MISSING, text, MANIFEST_BYTES);
    struct buf again = {0};

    if (len < 0)
        return errno == ENOENT || archive_fail(a, MISSING, "cannot read it: %s", strerror(errno));
    bool valid =
        (size_t)len > ID_LINE + CHECKSUM_LINE &&
        buf_append(&a->missing, text + ID_LINE, (size_t)len - ID_LINE - CHECKSUM_LINE) == 0 &&
        format_missing(a, &again) == 0 &&
        slice_equal(buf_slice(&again), slice_of(text, (size_t)len));

    buf_free(&again);
    return valid ||
           archive_fail(a, MISSING, "the file is truncated, altered or part of another backup");
}

static bool read_scripts_entry(struct archive *a, char *text)
{
    if (faccessat(a->dir, SCRIPTS_ENTRY, F_OK, 0) != 0 && faccessat(a->dir, SCRIPTS, F_OK, 0) != 0)
        return true;
    ssize_t len = paths_read_text(a->dir, SCRIPTS_ENTRY, text, MANIFEST_BYTES);

    if (len < 0)
        return archive_fail(a, SCRIPTS_ENTRY, "cannot read it: %s", strerror(errno));
    ASSERT(a->count < ARCHIVE_FILES);
    struct archive_file *f = &a->files[a->count++];
    struct buf again = {0};
    const char *at = text;

    f->kind = ARCHIVE_SCRIPTS;
    f->bytes = number_after(&at, " bytes ", 10);
    f->checksum = number_after(&at, " checksum ", 16);
    bool valid = format_scripts_entry(a, &again) == 0 &&
                 slice_equal(buf_slice(&again), slice_of(text, (size_t)len));

    buf_free(&again);
    return valid ||
           archive_fail(
               a, SCRIPTS_ENTRY,
               "the file is truncated, altered or part of another backup than " ARCHIVE_MANIFEST);
}

/* Is this a text file of this backup, with its own checksum intact? */
static bool is_sealed(const struct archive *a, const char *text, size_t len)
{
    char id[ID_LINE + 1], checksum[CHECKSUM_LINE + 1];

    if (len < ID_LINE + CHECKSUM_LINE)
        return false;
    snprintf(id, sizeof id, "id %016" PRIx64 "\n", a->id);
    snprintf(checksum, sizeof checksum, "checksum %016" PRIx64 "\n",
             hash64(text, len - CHECKSUM_LINE));
    return memcmp(text, id, ID_LINE) == 0 && strcmp(text + len - CHECKSUM_LINE, checksum) == 0;
}

/* It reads one byte more than `bytes`, so that a longer file fails the comparison. */
static bool read_users_file(struct archive *a, uint64_t bytes)
{
    size_t size = (bytes < USERS_BYTES ? bytes : USERS_BYTES) + 2;
    char *to = (char *)buf_reserve(&a->users_text, size);

    if (to == NULL)
        return archive_fail(a, NULL, "out of memory");
    ssize_t len = paths_read_text(a->dir, ARCHIVE_USERS_FILE, to, size);

    if (len < 0)
        return archive_fail(a, ARCHIVE_USERS_FILE, "cannot read it: %s", strerror(errno));
    buf_filled(&a->users_text, (size_t)len);
    return true;
}

static bool read_users(struct archive *a, char *text)
{
    if (faccessat(a->dir, USERS_ENTRY, F_OK, 0) != 0 &&
        faccessat(a->dir, ARCHIVE_USERS_FILE, F_OK, 0) != 0)
        return true;
    ssize_t len = paths_read_text(a->dir, USERS_ENTRY, text, MANIFEST_BYTES);
    struct buf again = {0};
    const char *at = text;

    if (len < 0)
        return archive_fail(a, USERS_ENTRY, "cannot read it: %s", strerror(errno));
    if (!is_sealed(a, text, (size_t)len))
        return archive_fail(
            a, USERS_ENTRY,
            "the file is truncated, altered or part of another backup than " ARCHIVE_MANIFEST);
    after(&at, "\nusers ");
    for (enum archive_users state = ARCHIVE_USERS_DENIED; state <= ARCHIVE_USERS_ALL; state++)
        if (slice_equal(slice_of(at, strcspn(at, "\n")), slice_str(users_words[state])))
            a->users_state = state;
    if (a->users_state == ARCHIVE_USERS_UNRECORDED)
        return archive_fail(a, USERS_ENTRY, "the file needs a newer version of clockwise");
    if (has_users_file(a->users_state) && !read_users_file(a, number_after(&at, " bytes ", 10)))
        return false;
    bool valid = format_users_entry(a, &again) == 0 &&
                 slice_equal(buf_slice(&again), slice_of(text, (size_t)len));

    buf_free(&again);
    return valid ? archive_set_users(a, a->users_state)
                 : archive_fail(a, ARCHIVE_USERS_FILE,
                                "the file is truncated, altered or part of another backup");
}

static bool read_times(struct archive *a, char *text)
{
    ssize_t len = paths_read_text(a->dir, TIMES, text, MANIFEST_BYTES);
    const char *at = text;

    if (len < 0)
        return errno == ENOENT || archive_fail(a, TIMES, "cannot read it: %s", strerror(errno));
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++)
        a->times_ms[database] = number_after(&at, " time_ms ", 10);
    return is_sealed(a, text, (size_t)len) ||
           archive_fail(
               a, TIMES,
               "the file is truncated, altered or part of another backup than " ARCHIVE_MANIFEST);
}

bool archive_open(struct archive *a, const char *path)
{
    char *text = malloc(MANIFEST_BYTES);

    *a = (struct archive){.path = path, .dir = -1};
    bool ok = text != NULL
                  ? open_directory(a) && read_manifest(a, text) && read_missing(a, text) &&
                        read_scripts_entry(a, text) && read_users(a, text) && read_times(a, text)
                  : archive_fail(a, NULL, "out of memory");

    free(text);
    return ok;
}

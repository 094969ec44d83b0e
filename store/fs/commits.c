/* How far vnodes had come. Used by the loop when it opens a vnode, and by the flush thread. */
#include "store/fs/commits.h"

#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/log.h"
#include "base/varint.h"
#include "store/fs/file.h"
#include "store/fs/identity.h"

#include <fcntl.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define COMMITS_MAGIC "CWCOMM01"

#define SELF UINT64_MAX /* in place of a partition: the file itself */

enum { HEADER = 24, ENTRY = 24, CHECK = 8 };

struct known {
    uint64_t id, commits; /* id 0: nothing */
};

struct commits {
    pthread_mutex_t lock;
    uint32_t partitions, used;
    uint64_t version, saved; /* of what is known, and of what the file says */
    uint64_t saved_lsn;
    bool copy; /* what was loaded is not ours yet: nor is what is saved */
    struct known known[];
};

int commits_open(struct commits **out, uint32_t partitions)
{
    struct commits *c = calloc(1, sizeof *c + partitions * sizeof c->known[0]);

    if (c == NULL)
        return -ERR_NOMEM;
    pthread_mutex_init(&c->lock, NULL);
    c->partitions = partitions;
    *out = c;
    return 0;
}

void commits_close(struct commits *c)
{
    if (c == NULL)
        return;
    pthread_mutex_destroy(&c->lock);
    free(c);
}

void commits_note(struct commits *c, uint32_t partition, uint64_t id, uint64_t commits)
{
    struct known *k = &c->known[partition];

    ASSERT(partition < c->partitions && id != 0);
    pthread_mutex_lock(&c->lock);
    if (k->id != id || k->commits < commits) {
        c->used += k->id == 0;
        *k = (struct known){id, commits};
        c->version++;
    }
    pthread_mutex_unlock(&c->lock);
}

void commits_forget(struct commits *c, uint32_t partition, uint64_t id)
{
    struct known *k = &c->known[partition];

    ASSERT(partition < c->partitions && id != 0);
    pthread_mutex_lock(&c->lock);
    if (k->id == id) {
        *k = (struct known){0};
        c->used--;
        c->version++;
    }
    pthread_mutex_unlock(&c->lock);
}

bool commits_expect(struct commits *c, uint32_t partition)
{
    bool any;

    ASSERT(partition < c->partitions);
    pthread_mutex_lock(&c->lock);
    any = c->known[partition].id != 0;
    pthread_mutex_unlock(&c->lock);
    return any;
}

uint64_t commits_least(struct commits *c, uint32_t partition, uint64_t id)
{
    const struct known *k = &c->known[partition];
    uint64_t least;

    ASSERT(partition < c->partitions);
    pthread_mutex_lock(&c->lock);
    least = k->id == id ? k->commits : 0;
    pthread_mutex_unlock(&c->lock);
    return least;
}

/* Is the file at this path another than the one with this inode and birth time? */
static bool is_other(const char *data_dir, const char *path, uint64_t inode, uint64_t birth_ns)
{
    struct identity found;

    return file_identity(AT_FDCWD, path, &found.inode, &found.birth_ns) == 0 &&
           identity_is_copy(data_dir, (struct identity){inode, birth_ns}, found);
}

static int take_entries(struct commits *c, const char *data_dir, const char *path,
                        const uint8_t *bytes, size_t len, struct commits_journal *out)
{
    uint64_t count;

    if (len < HEADER + CHECK || memcmp(bytes, COMMITS_MAGIC, 8) != 0 ||
        load_le64(bytes + len - CHECK) != hash64(bytes, len - CHECK))
        return -ERR_CORRUPT;
    count = load_le64(bytes + 8);
    if (count != (len - HEADER - CHECK) / ENTRY || (len - HEADER - CHECK) % ENTRY != 0)
        return -ERR_CORRUPT;
    for (const uint8_t *at = bytes + HEADER; count > 0; count--, at += ENTRY) {
        uint64_t partition = load_le64(at), id = load_le64(at + 8);

        if (partition == SELF) {
            out->copy = is_other(data_dir, path, id, load_le64(at + 16));
            continue;
        }
        if (partition >= c->partitions || id == 0)
            return -ERR_CORRUPT;
        commits_note(c, (uint32_t)partition, id, load_le64(at + 16));
    }
    c->saved = c->version;
    c->saved_lsn = out->lsn = load_le64(bytes + 16);
    c->copy = out->copy;
    return 0;
}

int commits_load(struct commits *c, const char *data_dir, const char *journal_dir,
                 struct commits_journal *out)
{
    size_t room = HEADER + ((size_t)c->partitions + 1) * ENTRY + CHECK, got;
    uint8_t *bytes = malloc(room);
    char path[FILE_PATH];
    int err;

    *out = (struct commits_journal){0};
    if (bytes == NULL)
        return -ERR_NOMEM;
    file_path(path, "%s/commits", journal_dir);
    c->saved_lsn = 0;
    err = file_load(path, bytes, room, &got);
    if (err == 0)
        err = take_entries(c, data_dir, path, bytes, got, out);
    free(bytes);
    if (err == -ERR_CORRUPT || err == -ERR_LIMIT || err == -ERR_IO) {
        log_error(
            "%s is damaged: this start cannot detect a vnode that was restored from an old copy",
            path);
        err = 0;
    }
    if (err != 0 && err != -ERR_NOTFOUND)
        log_error("%s cannot be read: %s", path, err_text(err));
    return err == -ERR_NOTFOUND ? 0 : err;
}

void commits_accept(struct commits *c)
{
    pthread_mutex_lock(&c->lock);
    c->version++;
    c->copy = false;
    pthread_mutex_unlock(&c->lock);
}

static uint8_t *put_entry(uint8_t *at, uint64_t partition, uint64_t id, uint64_t commits)
{
    store_le64(at, partition);
    store_le64(at + 8, id);
    store_le64(at + 16, commits);
    return at + ENTRY;
}

static size_t fill(const struct commits *c, uint64_t lsn, uint64_t inode, uint64_t birth_ns,
                   uint8_t *bytes)
{
    uint8_t *at = bytes + HEADER;

    memcpy(bytes, COMMITS_MAGIC, 8);
    store_le64(bytes + 8, c->used + 1);
    store_le64(bytes + 16, lsn);
    for (uint32_t p = 0; p < c->partitions; p++)
        if (c->known[p].id != 0)
            at = put_entry(at, p, c->known[p].id, c->known[p].commits);
    at = c->copy ? put_entry(at, SELF, 0, 0) : put_entry(at, SELF, inode, birth_ns);
    store_le64(at, hash64(bytes, (size_t)(at - bytes)));
    return (size_t)(at - bytes) + CHECK;
}

/* Everything that is known, as of *version. -ERR_NOMEM. */
static int write_file(struct commits *c, const char *journal_dir, uint64_t lsn, uint64_t *version)
{
    uint64_t inode, birth_ns;
    uint8_t *bytes = NULL;
    size_t len = 0;
    int fd, err = file_begin(journal_dir, "commits", &fd);

    if (err != 0)
        return err;
    err = file_identity(fd, "", &inode, &birth_ns);
    pthread_mutex_lock(&c->lock);
    *version = c->version;
    if (err == 0)
        bytes = malloc(HEADER + ((size_t)c->used + 1) * ENTRY + CHECK);
    if (bytes != NULL)
        len = fill(c, lsn, inode, birth_ns, bytes);
    pthread_mutex_unlock(&c->lock);
    if (bytes == NULL) {
        close(fd);
        return err != 0 ? err : -ERR_NOMEM;
    }
    err = file_finish(journal_dir, "commits", fd, slice_of(bytes, len));
    free(bytes);
    return err;
}

int commits_save(struct commits *c, const char *journal_dir, uint64_t lsn)
{
    uint64_t version;
    bool same;
    int err;

    pthread_mutex_lock(&c->lock);
    same = c->version == c->saved && lsn == c->saved_lsn;
    pthread_mutex_unlock(&c->lock);
    if (same)
        return 0;
    err = write_file(c, journal_dir, lsn, &version);
    if (err == 0) {
        pthread_mutex_lock(&c->lock);
        c->saved = version;
        c->saved_lsn = lsn;
        pthread_mutex_unlock(&c->lock);
    }
    return err;
}

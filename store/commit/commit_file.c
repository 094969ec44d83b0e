/* Writes and reads the file of a commit log. See commit_file.h. */
#include "store/commit/commit_file.h"

#include "base/buf.h"
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "base/varint.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <pthread.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

enum { TYPE_HEADER = 1, TYPE_WRITE = 2 };
enum {
    HEADER_BYTES = DISK_RECORD_HEAD + 24,
    HEADER_READS = 3,
    RECORD_MAX = COMMIT_WRITE_HEAD + COMMIT_WRITE_MAX,
    READ_BYTES = 256 << 10,
    GROWTH_BYTES = 256 << 10,
    INDEX_IDLE_US = 10000000
};

void commit_file_path(char *out, const char *folder, uint64_t id)
{
    file_path(out, "%s/" COMMIT_FILE_PREFIX "%014" PRIx64 ".log", folder, id);
}

/* Writing. */

static int write_header(const struct commit_file *f, uint64_t start, uint64_t synced)
{
    uint8_t header[HEADER_BYTES], *p = store_le64(header + DISK_RECORD_HEAD, f->capacity);

    ASSERT(start <= synced && synced - start <= f->capacity);
    disk_record_finish(header, store_le64(store_le64(p, start), synced), TYPE_HEADER);
    disk_record_seal(header, f->id);
    return file_write_at(f->fd, header, sizeof header, 0);
}

/* A sync of written blocks changes no metadata. And a reader takes a short file for damage, so the zeros are on disk one batch
 * before it can look at them. */
static int grow(struct commit_file *f, uint64_t end)
{
    static uint8_t zeros[GROWTH_BYTES]; /* not const, to keep it out of the program file */
    int err = 0;

    while (err == 0 && f->filled < min_u64(f->capacity, end + COMMIT_BATCH_MAX + RECORD_MAX)) {
        size_t len = min_u64(sizeof zeros, f->capacity - f->filled);

        err = file_write_at(f->fd, zeros, len, FILE_PAGE + f->filled);
        f->filled += len;
    }
    return err;
}

int commit_file_create(struct commit_file *f, const char *folder)
{
    commit_file_path(f->path, folder, f->id);
    f->fd = open(f->path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (f->fd < 0)
        return err_from_errno(errno);
    int err = flock(f->fd, LOCK_EX | LOCK_NB) == 0 ? grow(f, 0) : -ERR_BUSY;

    err = err != 0 ? err : write_header(f, 0, 0);
    err = err != 0 ? err : file_sync(f->fd);
    err = err != 0 ? err : file_sync_dir(folder);
    if (err != 0) {
        unlink(f->path);
        close(f->fd);
    }
    return err;
}

size_t commit_file_encode(uint64_t id, const struct commit_write *w, const struct slice *parts,
                          uint32_t count, uint8_t *record)
{
    uint8_t *p = store_le64(record + DISK_RECORD_HEAD, w->member);

    p = store_le64(store_le64(p, w->segment), w->offset);
    for (uint32_t i = 0; i < count; i++)
        p = mempcpy(p, parts[i].data, parts[i].len);
    size_t len = disk_record_finish(record, p, TYPE_WRITE);

    ASSERT(w->member != 0 && len <= RECORD_MAX);
    disk_record_seal(record, id);
    return len;
}

int commit_file_append(struct commit_file *f, uint64_t position, uint8_t *records, size_t len)
{
    ASSERT(len <= f->capacity && len <= COMMIT_BATCH_MAX);
    for (size_t at = 0; at < len; at += disk_record_length(records + at)) {
        if (!disk_record_verify(slice_of(records + at, len - at), &(uint64_t){f->id}))
            return -ERR_CORRUPT;
        disk_record_seal(records + at, f->id + position + at);
    }
    uint64_t offset = position % f->capacity, first = min_u64(len, f->capacity - offset);
    int err = grow(f, position + len);

    err = err != 0 ? err : file_write_at(f->fd, records, first, FILE_PAGE + offset);
    return err != 0 ? err : file_write_at(f->fd, records + first, len - first, FILE_PAGE);
}

int commit_file_sync(const struct commit_file *f, uint64_t start, uint64_t end)
{
    int err = file_sync(f->fd);

    return err != 0 ? err : write_header(f, start, end);
}

/* Reading. */

struct reader {
    struct commit_file file;
    uint64_t position, synced;
    struct buf bytes; /* from `position` on */
    bool damaged;
};

/* Where a valid record is. */
struct place {
    uint64_t member, position, len;
};

/* The committer rewrites the header before it acknowledges a batch. So a file with the same version has no further synced record. */
struct version {
    uint64_t id, start, synced, inode, changed_ns;
};

/* The index of the file that this process has scanned last. All its logs recover from the same file, on several threads. */
static struct {
    pthread_mutex_t mutex;
    struct version version; /* all zero unless the file was intact */
    struct buf places;
    uint64_t used_us;
} last = {.mutex = PTHREAD_MUTEX_INITIALIZER};

static int read_header(struct reader *r)
{
    uint8_t header[FILE_PAGE];

    /* The committer may still be writing the last batch of a sealed file. */
    for (int i = 0; i < HEADER_READS; i++) {
        size_t got = 0;
        int err = file_read_at(r->file.fd, header, sizeof header, 0, &got);

        if (err_is_shortage(err))
            return err;
        if (!disk_record_correct(header, got, r->file.id))
            continue;
        if (load_le32(header + 12) != TYPE_HEADER || disk_record_length(header) != HEADER_BYTES)
            return -ERR_VERSION;
        r->file.capacity = load_le64(header + DISK_RECORD_HEAD);
        r->position = load_le64(header + DISK_RECORD_HEAD + 8);
        r->synced = load_le64(header + DISK_RECORD_HEAD + 16);
        if (r->file.capacity > 0 && r->synced - r->position <= r->file.capacity)
            return 0;
    }
    return -ERR_CORRUPT;
}

/* Read until there are `needed` bytes, `step` at a time. A page that the disk cannot read becomes zeros. */
static int fill(struct reader *r, size_t needed, size_t step)
{
    ASSERT(r->file.capacity > 0);
    while (buf_len(&r->bytes) < needed) {
        uint64_t offset = (r->position + buf_len(&r->bytes)) % r->file.capacity;
        size_t len = min_u64(step, r->file.capacity - offset), got = 0;
        uint8_t *room = buf_reserve(&r->bytes, len);

        if (room == NULL)
            return -ERR_NOMEM;
        int err = file_read_at(r->file.fd, room, len, FILE_PAGE + offset, &got);

        if (err_is_shortage(err))
            return err;
        if (got == 0) {
            got = min_u64(len, FILE_PAGE - offset % FILE_PAGE);
            memset(room, 0, got);
            r->damaged = true;
        }
        buf_filled(&r->bytes, got);
    }
    return 0;
}

static bool is_at_record(struct reader *r, size_t max_len)
{
    uint8_t *record = buf_head(&r->bytes);
    uint64_t seed = r->file.id + r->position;

    /* After damage this runs for every byte, and the type spares it most checksums. */
    if ((r->damaged && load_le32(record + 12) - 1 >= UINT8_MAX) ||
        !disk_record_verify(slice_of(record, max_len), &seed)) {
        if (r->damaged || r->position >= r->synced || !disk_record_correct(record, max_len, seed))
            return false;
        log_warn("corrected a flipped bit in %s: check the disk", r->file.path);
    }
    return true;
}

/* Verify the whole file, and list its records. */
static int scan(struct reader *r, struct buf *places)
{
    int err = 0;

    while (err == 0 && (err = fill(r, RECORD_MAX, READ_BYTES)) == 0) {
        size_t len = 1; /* after damage, the next record may begin at any byte */

        if (is_at_record(r, RECORD_MAX)) {
            const uint8_t *p = buf_head(&r->bytes) + DISK_RECORD_HEAD;

            len = disk_record_length(buf_head(&r->bytes));
            if (load_le32(p - 4) != TYPE_WRITE || len < COMMIT_WRITE_HEAD)
                return -ERR_VERSION;
            err = buf_append(places, &(struct place){load_le64(p), r->position, len},
                             sizeof(struct place));
        } else if (r->position < r->synced) {
            r->damaged = true;
        } else {
            return r->damaged ? -ERR_CORRUPT : 0;
        }
        buf_consume(&r->bytes, len);
        r->position += len;
    }
    return err;
}

/* List the records of one member. After -ERR_CORRUPT, these are the readable ones. */
static int find_places(struct reader *r, uint64_t member, struct buf *out)
{
    struct stat st;
    int err = fstat(r->file.fd, &st) == 0 ? read_header(r) : err_from_errno(errno);

    if (err != 0)
        return err;
    const struct version version = {r->file.id, r->position, r->synced, st.st_ino,
                                    (uint64_t)st.st_ctim.tv_sec * 1000000000 +
                                        (uint64_t)st.st_ctim.tv_nsec};

    pthread_mutex_lock(&last.mutex);
    if (memcmp(&version, &last.version, sizeof version) != 0) {
        buf_free(&last.places);
        err = scan(r, &last.places);
        /* A read error may pass, so it must not cost the other logs their IDs. */
        last.version = err == 0 ? version : (struct version){0};
    }
    const struct place *places = (const void *)buf_head(&last.places);

    for (size_t i = 0; i < buf_len(&last.places) / sizeof *places; i++)
        if (places[i].member == member && buf_append(out, &places[i], sizeof *places) != 0)
            err = -ERR_NOMEM;
    last.used_us = clock_mono_us();
    pthread_mutex_unlock(&last.mutex);
    return err;
}

void commit_file_expire_index(uint64_t now_us)
{
    if (pthread_mutex_trylock(&last.mutex) != 0)
        return;
    if (now_us > last.used_us + INDEX_IDLE_US) {
        buf_free(&last.places);
        last.version = (struct version){0};
    }
    pthread_mutex_unlock(&last.mutex);
}

static int read_writes(struct reader *r, const struct buf *list, struct commit_cursor *cursor,
                       int (*visit)(void *arg, const struct commit_write *w), void *arg)
{
    const struct place *places = (const void *)buf_head(list);
    bool has_lost = false;
    int err = 0;

    for (size_t i = 0; err == 0 && i < buf_len(list) / sizeof *places; i++) {
        size_t len = places[i].len;

        buf_consume(&r->bytes, buf_len(&r->bytes));
        r->position = places[i].position;
        r->damaged = false;
        if ((err = fill(r, len, len)) != 0)
            break;
        if (!is_at_record(r, len)) {
            has_lost |= r->damaged || r->position < r->synced;
            continue;
        }
        const uint8_t *p = buf_head(&r->bytes) + DISK_RECORD_HEAD;
        const struct commit_write w = {load_le64(p), load_le64(p + 8), load_le64(p + 16),
                                       slice_of(p + 24, len - COMMIT_WRITE_HEAD)};
        uint64_t end = w.offset + w.bytes.len;

        ASSERT(w.member == cursor->membership.member);
        if (w.segment > cursor->segment || (w.segment == cursor->segment && end > cursor->offset)) {
            cursor->segment = w.segment;
            cursor->offset = end;
            err = visit(arg, &w);
        }
    }
    return err == 0 && has_lost ? -ERR_CORRUPT : err;
}

int commit_file_read(struct commit_cursor *cursor,
                     int (*visit)(void *arg, const struct commit_write *w), void *arg)
{
    struct reader r = {.file.id = cursor->membership.id};
    struct buf places = {0};

    if (r.file.id == 0)
        return 0;
    commit_file_path(r.file.path, cursor->folder, r.file.id);
    r.file.fd = file_open_to_read(r.file.path);
    if (r.file.fd < 0)
        return errno == ENOENT ? -ERR_CORRUPT : err_from_errno(errno);
    int err = find_places(&r, cursor->membership.member, &places);

    if (err == 0 || err == -ERR_CORRUPT)
        err = read_writes(&r, &places, cursor, visit, arg) ?: err;
    buf_free(&places);
    buf_free(&r.bytes);
    close(r.file.fd);
    return err;
}

/* Restoring. */

struct target {
    const char *dir;
    void (*segment_path)(char *out, const char *dir, uint64_t segment);
    uint64_t segment;
    int fd, sync_err;
};

static void close_target(struct target *t)
{
    if (t->fd < 0)
        return;
    t->sync_err = t->sync_err != 0 ? t->sync_err : file_sync(t->fd);
    close(t->fd);
    t->fd = -1;
}

/* A missing segment was recycled. If it was lost instead, the replay of the member's log finds the gap. */
static int restore_write(void *arg, const struct commit_write *w)
{
    struct target *t = arg;
    char path[FILE_PATH];

    ASSERT(w->segment >= t->segment);
    if (w->segment != t->segment) {
        close_target(t);
        t->segment_path(path, t->dir, w->segment);
        t->segment = w->segment;
        t->fd = open(path, O_WRONLY | O_CLOEXEC);
        if (t->fd < 0 && errno != ENOENT)
            return err_from_errno(errno);
    }
    return t->fd < 0 ? 0 : file_write_at(t->fd, w->bytes.data, w->bytes.len, w->offset);
}

int commit_file_restore(struct commit_cursor *cursor, const char *dir,
                        void (*segment_path)(char *out, const char *dir, uint64_t segment))
{
    struct target t = {.dir = dir, .segment_path = segment_path, .fd = -1};
    int err = commit_file_read(cursor, restore_write, &t);

    close_target(&t);
    return t.sync_err != 0 ? t.sync_err : err;
}

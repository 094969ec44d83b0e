/* Writes, reads and deletes the files of shared logs. Runs in background threads and in tools. See disk_shared_file.h. */
#include "store/group/disk_shared_file.h"

#include "base/buf.h"
#include "base/check.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "base/rand.h"
#include "base/varint.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <sys/file.h>
#include <unistd.h>

#define PREFIX "shared-"
#define NAME   PREFIX "%014" PRIx64 ".log"

enum { TYPE_HEADER = 1, TYPE_WRITE = 2 };
enum {
    HEADER_BYTES = DISK_RECORD_HEAD + 24,
    HEADER_READS = 3,
    RECORD_MAX = DISK_SHARED_WRITE_HEAD + DISK_SHARED_WRITE_MAX,
    READ_BYTES = 256 << 10
};

/* Writing. */

static int write_header(const struct disk_shared_file *f, uint64_t start, uint64_t synced)
{
    uint8_t header[HEADER_BYTES], *p = store_le64(header + DISK_RECORD_HEAD, f->capacity);

    ASSERT(start <= synced && synced - start <= f->capacity);
    disk_record_finish(header, store_le64(store_le64(p, start), synced), TYPE_HEADER);
    disk_record_seal(header, f->id);
    return file_write_at(f->fd, header, sizeof header, 0);
}

int disk_shared_file_create(struct disk_shared_file *f, const char *data_dir)
{
    f->id = rand_id() >> 8 | 1;
    file_path(f->path, "%s/groups/" NAME, data_dir, f->id);
    f->fd = open(f->path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (f->fd < 0)
        return err_from_errno(errno);
    /* Before it was locked, another worker may have deleted the empty file. */
    int err = flock(f->fd, LOCK_EX | LOCK_NB) == 0 ? file_find(f->path) : -ERR_BUSY;

    err = err != 0 ? err : disk_dir_fill(f->fd, 0, FILE_PAGE + f->capacity);
    err = err != 0 ? err : write_header(f, 0, 0);
    err = err != 0 ? err : file_sync(f->fd);
    err = err != 0 ? err : disk_dir_sync_groups(data_dir);
    if (err != 0) {
        unlink(f->path);
        close(f->fd);
    }
    return err;
}

void disk_shared_file_encode(const struct disk_shared_file *f, uint64_t position,
                             const struct disk_shared_write *w, uint8_t *record)
{
    uint8_t *p = store_le64(record + DISK_RECORD_HEAD, w->member);

    p = store_le64(store_le64(p, w->segment), w->offset);
    ASSERT(w->member != 0 && w->bytes.data == p && w->bytes.len <= DISK_SHARED_WRITE_MAX);
    disk_record_finish(record, p + w->bytes.len, TYPE_WRITE);
    disk_record_seal(record, f->id + position);
}

int disk_shared_file_append(const struct disk_shared_file *f, uint64_t position,
                            struct slice records)
{
    ASSERT(records.len <= f->capacity);
    uint64_t offset = position % f->capacity, len = min_u64(records.len, f->capacity - offset);
    int err = file_write_at(f->fd, records.data, len, FILE_PAGE + offset);

    if (err == 0)
        err = file_write_at(f->fd, records.data + len, records.len - len, FILE_PAGE);
    sync_file_range(f->fd, 0, 0, SYNC_FILE_RANGE_WRITE);
    return err;
}

int disk_shared_file_sync(const struct disk_shared_file *f, uint64_t start, uint64_t end)
{
    int err = file_sync(f->fd);

    return err != 0 ? err : write_header(f, start, end);
}

/* Reading. */

struct reader {
    struct disk_shared_file file;
    uint64_t position, synced;
    struct buf bytes; /* from `position` on */
    bool damaged;
};

static int read_header(struct reader *r)
{
    uint8_t header[FILE_PAGE];

    /* A replica that reopens after an error can see half of its worker's last write. */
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

/* Read enough for the longest record. A page that the disk cannot read becomes zeros. */
static int fill(struct reader *r)
{
    ASSERT(r->file.capacity > 0);
    while (buf_len(&r->bytes) < RECORD_MAX) {
        uint64_t offset = (r->position + buf_len(&r->bytes)) % r->file.capacity;
        size_t len = min_u64(READ_BYTES, r->file.capacity - offset), got = 0;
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

static bool is_at_record(struct reader *r)
{
    uint8_t *record = buf_head(&r->bytes);
    uint64_t seed = r->file.id + r->position;

    /* After damage this runs for every byte, and the type spares it most checksums. */
    if ((r->damaged && load_le32(record + 12) - 1 >= UINT8_MAX) ||
        !disk_record_verify(slice_of(record, RECORD_MAX), &seed)) {
        if (r->damaged || r->position >= r->synced ||
            !disk_record_correct(record, RECORD_MAX, seed))
            return false;
        log_warn("corrected a flipped bit in %s: check the disk", r->file.path);
    }
    return true;
}

static int read_writes(struct reader *r, struct disk_control *control,
                       int (*visit)(void *arg, const struct disk_shared_write *w), void *arg)
{
    int err = read_header(r);

    while (err == 0 && (err = fill(r)) == 0) {
        size_t len = 1; /* after damage, the next record may begin at any byte */

        if (is_at_record(r)) {
            const uint8_t *p = buf_head(&r->bytes) + DISK_RECORD_HEAD;

            len = disk_record_length(buf_head(&r->bytes));
            if (load_le32(p - 4) != TYPE_WRITE || len < DISK_SHARED_WRITE_HEAD)
                return -ERR_VERSION;
            const struct disk_shared_write w = {load_le64(p), load_le64(p + 8), load_le64(p + 16),
                                                slice_of(p + 24, len - DISK_SHARED_WRITE_HEAD)};
            uint64_t end = w.offset + w.bytes.len;

            if (visit != NULL && w.member == control->shared.member &&
                (w.segment > control->segment ||
                 (w.segment == control->segment && end > control->offset))) {
                control->segment = w.segment;
                control->offset = end;
                err = visit(arg, &w);
            }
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

int disk_shared_file_read(const char *dir, struct disk_control *control,
                          int (*visit)(void *arg, const struct disk_shared_write *w), void *arg)
{
    struct reader r = {.file.id = control->shared.id};
    const char *slash = strrchr(dir, '/');

    if (control->shared.id == 0)
        return 0;
    ASSERT(slash != NULL);
    file_path(r.file.path, "%.*s/" NAME, (int)(slash - dir), dir, r.file.id);
    r.file.fd = open(r.file.path, O_RDONLY | O_CLOEXEC);
    if (r.file.fd < 0)
        return errno == ENOENT ? -ERR_CORRUPT : err_from_errno(errno);
    int err = read_writes(&r, control, visit, arg);

    buf_free(&r.bytes);
    close(r.file.fd);
    return err;
}

/* Restoring. */

struct target {
    const char *dir;
    uint64_t segment;
    int fd;
};

static int close_target(struct target *t)
{
    if (t->fd < 0)
        return 0;
    int err = file_sync(t->fd);

    close(t->fd);
    t->fd = -1;
    return err;
}

/* A missing segment was recycled. If it was lost instead, the replay of the replica's log finds the gap. */
static int restore_write(void *arg, const struct disk_shared_write *w)
{
    struct target *t = arg;
    char path[FILE_PATH];

    ASSERT(w->segment >= t->segment);
    if (w->segment != t->segment) {
        int err = close_target(t);

        if (err != 0)
            return err;
        disk_dir_segment_path(path, t->dir, w->segment);
        t->segment = w->segment;
        t->fd = open(path, O_WRONLY | O_CLOEXEC);
        if (t->fd < 0 && errno != ENOENT)
            return err_from_errno(errno);
    }
    return t->fd < 0 ? 0 : file_write_at(t->fd, w->bytes.data, w->bytes.len, w->offset);
}

int disk_shared_file_restore(const char *dir, struct disk_control *control)
{
    struct target t = {.dir = dir, .fd = -1};
    struct disk_control raised = *control;

    if (control->shared.id == 0)
        return 0;
    if (disk_shared_file_read(dir, &raised, NULL, NULL) == -ERR_VERSION)
        return -ERR_VERSION;
    int err = disk_shared_file_read(dir, &raised, restore_write, &t), sync_err = close_target(&t);

    if (sync_err != 0 || (err != 0 && err != -ERR_CORRUPT))
        return sync_err != 0 ? sync_err : err;
    /* The bound rises after damage too, because a salvage looks for entries only below it. */
    *control = raised;
    if (err == 0)
        control->shared = (struct disk_membership){0};
    sync_err = disk_dir_save_control(dir, control);
    return sync_err != 0 ? sync_err : err;
}

void disk_shared_file_detach(const char *dir)
{
    struct disk_control control;

    if (disk_dir_read_control(dir, &control) == 0)
        disk_shared_file_restore(dir, &control);
}

/* Deleting. */

/* The creator locks a file before it writes to it. So an unlocked file with content will never get another member. */
static bool is_orphan(const char *path)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);

    if (fd < 0)
        return false;
    off_t size = flock(fd, LOCK_SH | LOCK_NB) == 0 ? lseek(fd, 0, SEEK_END) : -1;

    if (size == 0)
        unlink(path);
    close(fd);
    return size > 0;
}

/* Remove the ids that a control file names, and return how many are left. An unreadable one may name any. */
static size_t select_unused(const char *data_dir, uint64_t *ids, size_t count)
{
    struct file_list list = {.numbered = true};
    struct disk_control control;

    file_path(list.folder, "%s/groups", data_dir);
    while (file_list_next(&list)) {
        list.err = disk_dir_read_control(list.path, &control);
        for (size_t i = count; list.err == 0 && i-- > 0;)
            if (ids[i] == control.shared.id)
                ids[i] = ids[--count];
    }
    return list.err == 0 ? count : 0;
}

/* A power cut must not bring back a control file that names a deleted log. */
static int sync_controls(const char *data_dir)
{
    struct file_list list = {.numbered = true};

    file_path(list.folder, "%s/groups", data_dir);
    while (file_list_next(&list))
        list.err = disk_dir_sync_control(list.path);
    return list.err != 0 ? list.err : disk_dir_sync_groups(data_dir);
}

void disk_shared_file_remove_unused(const char *data_dir)
{
    struct file_list list = {0};
    uint64_t ids[2 * LIMIT_WORKERS];
    size_t count = 0;

    file_path(list.folder, "%s/groups", data_dir);
    while (file_list_next(&list))
        if (count < sizeof ids / sizeof ids[0] &&
            slice_has_prefix(slice_str(list.name), slice_str(PREFIX))) {
            char path[FILE_PATH];

            ids[count] = strtoull(list.name + strlen(PREFIX), NULL, 16);
            file_path(path, "%s/" NAME, list.folder, ids[count]);
            count += is_orphan(path);
        }
    if (count > 0)
        count = select_unused(data_dir, ids, count);
    if (count == 0 || sync_controls(data_dir) != 0)
        return;
    for (size_t i = 0; i < count; i++) {
        file_path(list.path, "%s/" NAME, list.folder, ids[i]);
        unlink(list.path);
    }
}

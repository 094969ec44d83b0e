/* The file that names a journal's commit log. See journal_member.h. */
#include "store/journal/journal_member.h"

#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "base/search.h"
#include "base/varint.h"
#include "store/journal/journal_file.h"

#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#define MEMBER "member"
#define LOST   "member-lost"

enum { TYPE_MEMBER = 1, MEMBER_BYTES = DISK_RECORD_HEAD + 16 };

struct copy {
    uint64_t segment, offset, len;
    size_t at; /* in `bytes` */
};

int journal_member_read(const char *dir, struct commit_membership *out)
{
    uint8_t record[FILE_PAGE];
    char path[FILE_PATH];
    size_t len = 0;

    *out = (struct commit_membership){0};
    file_path(path, "%s/" MEMBER, dir);
    int err = file_load(path, record, sizeof record, &len);

    if (err != 0 && err != -ERR_LIMIT && err != -ERR_IO)
        return err == -ERR_NOTFOUND ? 0 : err;
    if (!disk_record_correct(record, len, 0))
        return -ERR_CORRUPT;
    if (load_le32(record + 12) != TYPE_MEMBER || disk_record_length(record) != MEMBER_BYTES)
        return -ERR_VERSION;
    out->id = load_le64(record + DISK_RECORD_HEAD);
    out->member = load_le64(record + DISK_RECORD_HEAD + 8);
    return 0;
}

int journal_member_join(const char *dir, struct commit_membership membership)
{
    uint8_t record[MEMBER_BYTES], *p = store_le64(record + DISK_RECORD_HEAD, membership.id);

    disk_record_finish(record, store_le64(p, membership.member), TYPE_MEMBER);
    disk_record_seal(record, 0);
    return file_replace(dir, MEMBER, slice_of(record, sizeof record));
}

static int remove_file(const char *dir, const char *name)
{
    char path[FILE_PATH];

    file_path(path, "%s/%s", dir, name);
    return unlink(path) == 0 || errno == ENOENT ? file_sync_dir(dir) : err_from_errno(errno);
}

int journal_member_leave(const char *dir)
{
    return remove_file(dir, MEMBER);
}

int journal_member_reset(const char *dir)
{
    int err = journal_member_leave(dir);

    return err != 0 ? err : remove_file(dir, LOST);
}

static int load_copy(void *arg, const struct commit_write *w)
{
    struct journal_copies *copies = arg;
    const struct copy copy = {w->segment, w->offset, w->bytes.len, buf_len(&copies->bytes)};
    int err = buf_append(&copies->bytes, w->bytes.data, w->bytes.len);

    return err != 0 ? err : buf_append(&copies->index, &copy, sizeof copy);
}

static int restore_or_load(const char *dir, struct commit_membership membership, bool read_only,
                           struct journal_copies *out)
{
    struct commit_cursor cursor = {.membership = membership};
    /* ".." would follow a symbolic link out of the data directory. */
    const char *end = memrchr(dir, '/', (size_t)(strrchr(dir, '/') - dir));

    ASSERT(end != NULL);
    file_path(cursor.folder, "%.*s/groups", (int)(end - dir), dir);
    if (!read_only) {
        int err = commit_file_restore(&cursor, dir, journal_file_path);

        err = err != 0 ? err : journal_member_leave(dir);
        if (err != -ERR_IO && err != -ERR_DISKFULL)
            return err;
        log_error("journal %s: cannot write its records from the commit log: %s", dir,
                  err_text(err));
        out->unwritten = true;
        cursor.segment = cursor.offset = 0;
    }
    int err = commit_file_read(&cursor, load_copy, out);

    return err == -ERR_IO ? -ERR_CORRUPT : err;
}

int journal_member_recover(const char *dir, bool read_only, struct journal_copies *out)
{
    struct commit_membership membership;
    char path[FILE_PATH], lost[FILE_PATH];
    int err = journal_member_read(dir, &membership);

    *out = (struct journal_copies){0};
    file_path(path, "%s/" MEMBER, dir);
    file_path(lost, "%s/" LOST, dir);
    if (membership.id != 0)
        err = restore_or_load(dir, membership, read_only, out);
    out->lost = err == -ERR_CORRUPT || file_exists(lost);
    if (out->lost)
        log_error("journal %s: the commit log with its last records is damaged or missing", dir);
    /* The replay may cut off a tail, which a second recovery must not bring back. */
    if (err == -ERR_CORRUPT && !read_only)
        return rename(path, lost) == 0 ? file_sync_dir(dir) : err_from_errno(errno);
    return err == -ERR_CORRUPT ? 0 : err;
}

void journal_member_overlay(const struct journal_copies *copies, uint64_t segment, uint64_t offset,
                            uint8_t *bytes, size_t len)
{
    const struct copy *all = (const void *)buf_head(&copies->index);
    size_t count = buf_len(&copies->index) / sizeof *all;
    size_t i = LOWER_BOUND(k, 0, count,
                           all[k].segment < segment ||
                               (all[k].segment == segment && all[k].offset + all[k].len <= offset));

    for (; i < count && all[i].segment == segment && all[i].offset < offset + len; i++) {
        uint64_t from = max_u64(all[i].offset, offset);

        memcpy(bytes + (from - offset),
               buf_head(&copies->bytes) + all[i].at + (from - all[i].offset),
               min_u64(all[i].offset + all[i].len, offset + len) - from);
    }
}

void journal_member_free(struct journal_copies *copies)
{
    buf_free(&copies->index);
    buf_free(&copies->bytes);
}

/* The data files of a backup: a header, then blocks of records. Each checksum is seeded with the one before it,
 * so blocks cannot be dropped, reordered or taken from another file. */
#include "tools/backup/format/backup_files.h"

#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/paths.h"
#include "core/available/object/object_backup.h"
#include "core/linearizable/copy/backup_batch.h"
#include "core/linearizable/value/data_restore.h"
#include "tools/backup/format/batch_block.h"
#include "tools/backup/format/member_record.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <sys/stat.h>
#include <unistd.h>

#define HEADER_BYTES 32
#define BLOCK_HEAD   12
#define BLOCK_MOST   (LIMIT_OBJECT + (2u << 20))

static const uint8_t magic[8] = {'C', 'W', 'B', 'A', 'C', 'K', 'U', 'P'};

static bool fail_errno(struct archive_stream *s, const char *verb, int error)
{
    return archive_fail(s->archive, s->name, "cannot %s it: %s", verb, strerror(error));
}

static bool packs_ok(struct archive_stream *s, bool ok)
{
    if (!ok)
        memcpy(s->archive->why, s->archive->packs->storage->why, sizeof s->archive->why);
    return ok;
}

static void begin(struct archive_stream *s, struct archive *a, struct archive_file file,
                  uint8_t header[HEADER_BYTES])
{
    *s = (struct archive_stream){.archive = a, .file = file, .fd = -1};
    archive_file_name(&file, s->name);
    memcpy(header, magic, sizeof magic);
    uint8_t *p = store_le32(header + sizeof magic,
                            file.shard_bits > 0 ? ARCHIVE_VERSION_SHARDS : ARCHIVE_VERSION);

    p = store_le32(p, file.kind | file.database << 8 | file.part << 16 | file.shard_bits << 24);
    p = store_le64(p, a->id);
    s->file.checksum = hash64(header, (size_t)(p - header));
    s->file.bytes = HEADER_BYTES;
    store_le64(p, s->file.checksum);
}

void archive_stream_close(struct archive_stream *s)
{
    if (s->fd >= 0)
        close(s->fd);
    s->fd = -1;
    buf_free(&s->block);
    buf_free(&s->expanded);
    pack_stream_free(&s->packed);
    free(s->recoder);
    s->recoder = NULL;
}

/* Records. */

int archive_add_object(struct buf *records, const struct archive_object *object)
{
    int rc = buf_append(records, &object->type, 1);

    rc = rc != 0 ? rc : buf_append_string(records, object->key);
    return rc != 0 ? rc : buf_append_string(records, object->body);
}

bool archive_take_object(struct slice *records, struct archive_object *object)
{
    if (records->len == 0)
        return false;
    struct slice rest = slice_of(records->data + 1, records->len - 1);

    if (!varint_take_string(&rest, &object->key) || !varint_take_string(&rest, &object->body) ||
        object->key.len > LIMIT_KEY)
        return false;
    object->type = records->data[0];
    *records = rest;
    return true;
}

bool archive_take_row(struct archive_block *block, struct archive_row *row)
{
    struct data_effect record;

    row->kind = DATA_EFFECT_PUT;
    if (block->batch.rows > 0)
        return row_batch_next(&block->batch, &row->key, &row->value);
    if (data_effects_next(&block->records, &record) != 0)
        return false;
    *row = (struct archive_row){record.kind, record.row.key, stored_value_plain(record.row.value)};
    return true;
}

/* Writing. */

static bool write_bytes(struct archive_stream *s, struct slice bytes)
{
    uint32_t parts = s->file.kind == ARCHIVE_OBJECTS ? ARCHIVE_PARTS : 1u << s->file.shard_bits;

    if (s->archive->packs != NULL)
        return packs_ok(s, pack_write(s->archive->packs, &s->packed, s->file.part, parts, bytes));
    return paths_write_all(s->fd, bytes) == 0 || fail_errno(s, "write", errno);
}

bool archive_write_begin(struct archive_stream *s, struct archive *a, struct archive_file file)
{
    uint8_t header[HEADER_BYTES];

    begin(s, a, file, header);
    if (a->packs == NULL) {
        s->fd =
            openat(a->dir, s->name, O_WRONLY | O_CREAT | O_TRUNC | O_NOFOLLOW | O_CLOEXEC, 0600);
        if (s->fd < 0)
            return fail_errno(s, "write", errno);
    }
    return write_bytes(s, slice_of(header, sizeof header));
}

bool archive_write(struct archive_stream *s, struct slice records)
{
    uint8_t head[BLOCK_HEAD];

    if (records.len == 0)
        return true;
    if (records.len > BLOCK_MOST)
        return fail_errno(s, "write", EMSGSIZE);
    s->file.checksum = hash64_seed(records.data, records.len, s->file.checksum);
    s->file.bytes += sizeof head + records.len;
    store_le64(store_le32(head, (uint32_t)records.len), s->file.checksum);
    if (!write_bytes(s, slice_of(head, sizeof head)) || !write_bytes(s, records))
        return false;
    /* Start the disk early, so that dirty pages do not pile up for one long sync. */
    if (s->fd >= 0)
        sync_file_range(s->fd, (off_t)(s->file.bytes - records.len), 0, SYNC_FILE_RANGE_WRITE);
    return true;
}

bool archive_write_batch(struct archive_stream *s, struct slice batch)
{
    ASSERT(s->file.kind <= ARCHIVE_ROWS && batch.len > 0);
    s->archive->has_batches = true;
    buf_clear(&s->block);
    int rc = buf_append(&s->block, &(uint8_t){BATCH_BLOCK_MARK}, 1);

    if (rc != 0 || (rc = batch_block_recode(&s->recoder, batch, &s->block)) != 0)
        return archive_fail(s->archive, s->name, "cannot write a row batch: %s", err_text(rc));
    return archive_write(s, buf_slice(&s->block));
}

bool archive_write_end(struct archive_stream *s)
{
    struct archive *a = s->archive;

    ASSERT(a->count < ARCHIVE_FILES);
    if (a->packs != NULL && !packs_ok(s, pack_end_file(a->packs, &s->packed, &s->file.location)))
        return false;
    if (a->packs == NULL && fdatasync(s->fd) != 0)
        return fail_errno(s, "write", errno);
    a->files[a->count++] = s->file;
    return true;
}

void archive_write_cancel(struct archive_stream *s)
{
    if (s->archive->packs == NULL)
        unlinkat(s->archive->dir, s->name, 0);
}

/* Reading. */

static bool read_exactly(struct archive_stream *s, uint8_t *to, size_t len)
{
    if (s->archive->packs != NULL)
        return packs_ok(s, pack_read(s->archive->packs, &s->packed, &s->file.location, to, len));
    for (size_t at = 0; at < len;) {
        ssize_t n = read(s->fd, to + at, len - at);

        if (n == 0)
            return archive_fail(s->archive, s->name, "the file is truncated");
        if (n < 0 && errno != EINTR)
            return fail_errno(s, "read", errno);
        at += n > 0 ? (size_t)n : 0;
    }
    return true;
}

static bool fail_header(struct archive_stream *s, const uint8_t header[HEADER_BYTES])
{
    const char *why = "it was renamed, or is a copy of another file of this backup";

    if (memcmp(header, magic, sizeof magic) != 0)
        why = "this is not a file of a Clockwise backup";
    else if (load_le64(header + 24) != hash64(header, 24))
        why = "wrong checksum in the header: the file is altered";
    else if (load_le64(header + 16) != s->archive->id)
        why = "it belongs to another backup than " ARCHIVE_MANIFEST;
    return archive_fail(s->archive, s->name, "%s", why);
}

bool archive_read_begin(struct archive_stream *s, struct archive *a,
                        const struct archive_file *file)
{
    uint8_t expected[HEADER_BYTES], header[HEADER_BYTES];
    struct stat st = {.st_size = (off_t)file->bytes};

    begin(s, a, *file, expected);
    s->expected = file;
    s->file.keys = 0;
    if (a->packs == NULL) {
        s->fd = openat(a->dir, s->name, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
        if (s->fd < 0 || fstat(s->fd, &st) != 0)
            return fail_errno(s, "read", errno);
    }
    if (!read_exactly(s, header, sizeof header))
        return false;
    if (memcmp(header, expected, sizeof header) != 0)
        return fail_header(s, header);
    if ((uint64_t)st.st_size != file->bytes)
        return archive_fail(a, s->name,
                            "the file is %s: it has %" PRIu64 " bytes instead of %" PRIu64,
                            (uint64_t)st.st_size < file->bytes ? "truncated" : "too long",
                            (uint64_t)st.st_size, file->bytes);
    return true;
}

static bool fail_block(struct archive_stream *s, const char *what)
{
    return archive_fail(s->archive, s->name, "the block at byte %" PRIu64 " %s", s->file.bytes,
                        what);
}

static bool check_objects(struct archive_stream *s, struct slice records)
{
    struct object_backup_sibling sibling;
    struct member_record members;

    for (struct archive_object object; archive_take_object(&records, &object);) {
        size_t count = 0;

        if (object.type == ARCHIVE_TYPE_MEMBERS) {
            if (!member_record_decode(object.body, &members))
                return fail_block(s, "is malformed");
            s->file.keys += (members.flags & MEMBER_RECORD_COUNTS) != 0;
            continue;
        }
        s->file.keys++;
        if (object.type == ARCHIVE_TYPE_DELETED && s->archive->packs != NULL)
            continue;
        if (object.type != ARCHIVE_TYPE_SIBLINGS)
            return fail_block(s, "has a type of value that needs a newer version of clockwise");
        while (object_backup_take(&object.body, &sibling))
            count++;
        if (count == 0 || count > LIMIT_SIBLINGS_MERGED || object.body.len > 0)
            return fail_block(s, "is malformed");
    }
    return records.len == 0 || fail_block(s, "is malformed");
}

static bool check_rows(struct archive_stream *s, struct slice records)
{
    struct data_effect record;

    while (records.len > 0) {
        if (data_effects_next(&records, &record) != 0 || record.kind > DATA_EFFECT_DELETE)
            return fail_block(s, "is malformed");
        if (record.row.key.data[0] > DATA_RESTORE_SCRIPT)
            return fail_block(s, "has a kind of row that needs a newer version of clockwise");
    }
    return true;
}

static bool check_scripts(struct archive_stream *s, struct slice records)
{
    for (struct archive_object r; archive_take_object(&records, &r);) {
        if (r.type < ARCHIVE_SCRIPT_CACHED || r.type > ARCHIVE_LIBRARY)
            return fail_block(s, "has a kind of record that needs a newer version of clockwise");
        if (r.type == ARCHIVE_SCRIPTS_FLUSHED &&
            (r.body.len != 1 || r.body.data[0] >= LIMIT_DATABASES))
            return fail_block(s, "is malformed");
    }
    return records.len == 0 || fail_block(s, "is malformed");
}

static bool check_records(struct archive_stream *s, struct slice records)
{
    if (s->file.kind == ARCHIVE_ACL)
        return true;
    if (s->file.kind == ARCHIVE_SCRIPTS)
        return check_scripts(s, records);
    return s->file.kind == ARCHIVE_OBJECTS ? check_objects(s, records) : check_rows(s, records);
}

/* block->records is what a batch block holds. Replace it by the batch, or by its records. */
static bool open_batch(struct archive_stream *s, bool expands, struct archive_block *block)
{
    bool objects = s->file.kind == ARCHIVE_OBJECTS;
    struct row_batch batch;
    int rc = row_batch_open(&batch, slice_of(block->records.data + 1, block->records.len - 1));

    if (rc == -ERR_VERSION)
        return fail_block(s, "has a row batch that needs a newer version of clockwise");
    if (rc != 0 || batch.rows == 0 || batch.plain_bytes > BLOCK_MOST)
        return fail_block(s, "has a malformed row batch");
    if (!expands && !objects && !backup_batch_has_extents(batch)) {
        *block = (struct archive_block){.batch = batch, .plain_bytes = batch.plain_bytes};
        return true;
    }
    buf_clear(&s->expanded);
    rc = objects ? batch_block_expand_objects(batch, &s->expanded)
                 : backup_batch_expand(batch, &s->expanded);
    *block = (struct archive_block){buf_slice(&s->expanded), .plain_bytes = buf_len(&s->expanded)};
    if (rc == -ERR_NOMEM)
        return fail_errno(s, "read", ENOMEM);
    return (rc == 0 && block->plain_bytes > 0) || fail_block(s, "has a malformed row batch");
}

static bool read_block(struct archive_stream *s, bool expands, struct archive_block *block)
{
    uint64_t left = s->expected->bytes - s->file.bytes;
    bool objects = s->file.kind == ARCHIVE_OBJECTS;
    uint8_t head[BLOCK_HEAD];

    *block = (struct archive_block){0};
    if (left == 0)
        return (s->file.checksum == s->expected->checksum &&
                (!objects || s->file.is_change || s->file.keys == s->expected->keys)) ||
               archive_fail(s->archive, s->name, "the file does not match " ARCHIVE_MANIFEST);
    if (!read_exactly(s, head, sizeof head))
        return false;
    uint32_t len = load_le32(head);

    if (len == 0 || len > BLOCK_MOST || sizeof head + len > left)
        return fail_block(s, "has a wrong length: the file is altered");
    uint8_t *to = buf_reserve(&s->block, len);

    if (to == NULL)
        return fail_errno(s, "read", ENOMEM);
    if (!read_exactly(s, to, len))
        return false;
    s->file.checksum = hash64_seed(to, len, s->file.checksum);
    if (s->file.checksum != load_le64(head + 4))
        return fail_block(s, "has a wrong checksum: the file is altered");
    *block = (struct archive_block){slice_of(to, len), .plain_bytes = len};
    if (s->file.kind <= ARCHIVE_ROWS && to[0] == BATCH_BLOCK_MARK && !open_batch(s, expands, block))
        return false;
    if (!check_records(s, block->records))
        return false;
    s->file.bytes += sizeof head + len;
    return true;
}

bool archive_read(struct archive_stream *s, struct slice *records)
{
    struct archive_block block;
    bool ok = read_block(s, true, &block);

    *records = ok ? block.records : slice_of(NULL, 0);
    return ok;
}

bool archive_read_stored(struct archive_stream *s, struct archive_block *block)
{
    return read_block(s, false, block);
}

/* Copies and loads the stored scripts and the libraries. See scripts.h. */
#include "tools/backup/cluster/scripts.h"

#include "base/hash.h"
#include "core/catalog/catalog_library.h"

#define SUBJECT "the stored scripts"

static void begin_command(struct job *job, const char *name, size_t more)
{
    pipeline_begin(&job->node, 2 + more);
    pipeline_text(&job->node, name);
    pipeline_text(&job->node, "SCRIPTS");
}

/* Backup. */

static bool read_page(struct job *job, int64_t cursor, const struct reply **page)
{
    do {
        begin_command(job, "CW.BACKUP", 1);
        pipeline_number(&job->node, cursor);
        if (!job_read(job, &job->node, page))
            return false;
        if ((*page)->type != REPLY_ERROR)
            return ((*page)->type == REPLY_ARRAY && (*page)->number >= 2) ||
                   job_unexpected_reply(job);
    } while (job_retry(job, SUBJECT));
    return false;
}

static int encode_flushed(int64_t flushed, struct buf *records)
{
    int rc = 0;

    for (uint8_t database = 0; rc == 0 && database < LIMIT_DATABASES; database++)
        if (flushed >> database & 1)
            rc = archive_add_object(
                records,
                &(struct archive_object){ARCHIVE_SCRIPTS_FLUSHED, slice_str(""), {&database, 1}});
    return rc;
}

static int encode_code(int64_t kind, struct slice text, struct buf *records)
{
    uint8_t type = kind == CATALOG_CODE_LIBRARY  ? ARCHIVE_LIBRARY
                   : kind == CATALOG_CODE_LOADED ? ARCHIVE_SCRIPT_LOADED
                                                 : ARCHIVE_SCRIPT_CACHED;

    if (type == ARCHIVE_LIBRARY && text.len == 0)
        return 0;
    return archive_add_object(records, &(struct archive_object){type, slice_str(""), text});
}

static int encode_page(const struct reply *page, struct buf *records)
{
    const struct reply *at = reply_at(page, 1);
    int64_t flushed = reply_at(page, 0)->number == 0 ? at->number : 0;
    int rc = 0;

    for (int64_t i = 2; rc == 0 && i + 1 < page->number; i += 2) {
        int64_t kind = reply_next(at)->number;

        at = reply_next(reply_next(at));
        rc = encode_code(kind, at->text, records);
    }
    return rc != 0 ? rc : encode_flushed(flushed, records);
}

/* Without a stream, it only adds to *digest. That is a sum, because each node has its own order. */
static bool copy_page(struct job *job, struct archive_stream *stream, int64_t *cursor,
                      uint64_t *digest)
{
    const struct reply *page;
    struct buf records = {0};

    if (!read_page(job, *cursor, &page))
        return false;
    *cursor = reply_at(page, 0)->number;
    bool ok =
        encode_page(page, &records) == 0
            ? stream == NULL || job_archive_ok(job, archive_write(stream, buf_slice(&records)))
            : job_fail(job, "out of memory");
    struct slice rest = buf_slice(&records);

    for (struct archive_object r; archive_take_object(&rest, &r);)
        *digest += hash64_seed(r.body.data, r.body.len, r.type);
    /* The rate limit does not apply, or the cursor might never catch up with new scripts. */
    job_advance(job, 0);
    buf_free(&records);
    return ok;
}

/* As copy_page(), with one script at a time. */
static bool copy_script(struct job *job, const struct catalog *catalog,
                        struct archive_stream *stream, int64_t *cursor)
{
    uint64_t position = (uint64_t)*cursor;
    struct catalog_code code;
    struct buf records = {0};
    bool found = catalog_next_code(catalog, &position, &code);
    int rc = found ? encode_code(code.kind, code.text, &records)
                   : encode_flushed(catalog_flushed_databases(catalog), &records);
    bool ok = rc == 0 ? job_archive_ok(job, archive_write(stream, buf_slice(&records)))
                      : job_fail(job, "out of memory");

    *cursor = found ? (int64_t)position : 0;
    buf_free(&records);
    return ok;
}

/* From the cluster if `catalog` is NULL. */
static bool write_file(struct job *job, const struct catalog *catalog, uint64_t *digest)
{
    struct archive_stream stream;
    int64_t cursor = 0;
    bool ok =
        job_archive_ok(job, archive_write_begin(&stream, &job->archive,
                                                (struct archive_file){.kind = ARCHIVE_SCRIPTS}));
    uint64_t empty_bytes = stream.file.bytes;

    do
        ok = ok && (catalog != NULL ? copy_script(job, catalog, &stream, &cursor)
                                    : copy_page(job, &stream, &cursor, digest));
    while (ok && cursor != 0);
    if (ok && stream.file.bytes == empty_bytes)
        archive_write_cancel(&stream);
    else
        ok = ok && job_archive_ok(job, archive_write_end(&stream));
    archive_stream_close(&stream);
    return ok;
}

bool scripts_copy(struct job *job, uint64_t *digest)
{
    *digest = 0;
    return write_file(job, NULL, digest);
}

bool scripts_digest(struct job *job, uint64_t *digest)
{
    int64_t cursor = 0;

    *digest = 0;
    do {
        if (!copy_page(job, NULL, &cursor, digest))
            return false;
    } while (cursor != 0);
    return true;
}

bool scripts_copy_catalog(struct job *job, const struct catalog *catalog)
{
    return write_file(job, catalog, &(uint64_t){0});
}

/* Restore. */

static void queue_script(struct job *job, const char *origin, struct slice text)
{
    begin_command(job, "CW.RESTORE", 2);
    pipeline_text(&job->node, origin);
    pipeline_word(&job->node, text);
}

static bool load_block(struct job *job, struct slice records)
{
    const struct reply *reply;

    for (struct archive_object r; archive_take_object(&records, &r);) {
        if (r.type == ARCHIVE_LIBRARY && job->only != 0)
            continue;
        if (r.type == ARCHIVE_SCRIPTS_FLUSHED)
            job->flushed_scripts |= 1u << r.body.data[0];
        else if (r.type == ARCHIVE_LIBRARY)
            queue_script(job, "LIBRARY", r.body);
        else
            queue_script(job, r.type == ARCHIVE_SCRIPT_LOADED ? "LOADED" : "CACHED", r.body);
    }
    while (job->node.pending > 0) {
        if (!job_read(job, &job->node, &reply))
            return false;
        if (reply->type == REPLY_ERROR)
            return job_fail(job, SUBJECT ": %s", job->error);
    }
    return true;
}

bool scripts_load(struct job *job)
{
    const struct archive_file *file = archive_scripts(&job->archive);
    struct archive_stream stream;
    struct slice records;

    if (file == NULL)
        return true;
    bool ok = job_archive_ok(job, archive_read_begin(&stream, &job->archive, file));

    while (ok && (ok = job_archive_ok(job, archive_read(&stream, &records))) && records.len > 0)
        ok = load_block(job, records);
    archive_stream_close(&stream);
    return ok && scripts_commit(job);
}

bool scripts_commit(struct job *job)
{
    const struct reply *reply;

    do {
        begin_command(job, "CW.RESTORE", 1);
        pipeline_text(&job->node, "SYNC");
        if (!job_read(job, &job->node, &reply))
            return false;
    } while (reply->type == REPLY_ERROR && job_retry(job, SUBJECT));
    return reply->type != REPLY_ERROR;
}

/* Copies a linearizable database with the requests of core/linearizable/copy/group_backup.c.
 *
 * The tool reads the shards in turn, with a round trip's worth of pages in flight. After a round in which every shard has caught up, it requests the
 * cut, and then reads the last pages. A shard that fails starts again alone, while the others go on noting changes.
 * An unsharded database needs no cut. */
#include "tools/backup/save/backup_rows.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/number.h"
#include "base/rand.h"
#include "core/linearizable/collection/collection_layout.h"
#include "core/linearizable/copy/group_copy.h"
#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/data/data_row.h"
#include "core/protocol.h"

#include <stdio.h>

/* How often a shard starts again after it has made progress, and how often a cut may fail. */
#define RESTARTS 10

#define WINDOW_MOST    (JOB_WINDOW_MOST / JOB_PAGE_BYTES)
#define SHARDS_AT_ONCE 8 /* however short the round trip is */
#define PAGES_AT_ONCE  4 /* so that a leader reads while the tool writes */

/* While other shards still have rows to send, one that has caught up is asked for its changes this often. */
#define POLL_US 200000

/* So many shards are read from their leaders directly. If one is silent for this long, the tool's node forwards its pages again. */
#define LINKS_MOST      32
#define LINK_TIMEOUT_MS 5000

/* Meanwhile the connection to that node must not be idle for client_idle. */
#define KEEPALIVE_US 500000

enum outcome {
    COPIED,
    FAILED,   /* the reason has been printed */
    REFUSED,  /* job->error has the reason */
    RESHARDED /* the database has got more shards */
};

struct shard {
    struct archive_stream stream;
    int64_t id, run; /* of this attempt: the tool chooses the first, and the leader the second */
    int64_t page, requested; /* the next one to take, and to request */
    uint64_t requested_us;
    uint64_t heads;
    bool complete; /* the file adds up to the shard's rows as of its last page */
    bool is_busy;  /* that page shows a heavy load of writes */
    bool has_sought_leader;
    struct pipeline *link; /* to its leader, or NULL */
    unsigned restarts;
};

struct request {
    uint32_t shard;
    int64_t id, page;
    uint64_t sent_us;
    size_t bytes;
    struct pipeline *connection;
};

struct copy {
    struct job *job;
    const char *label;
    uint32_t database, bits, count;
    int64_t cut_id;
    uint64_t keys_before, empty_bytes;
    unsigned failed_cuts;
    bool refused; /* a request has failed since the last pause */
    bool hurries; /* no low --rate holds it back */
    bool hopeless, has_links;
    size_t page_bytes; /* to request */
    struct shard *shards;
    struct backup_mark *marks;          /* may be NULL */
    struct request window[WINDOW_MOST]; /* a ring */
    uint64_t sent, taken, round_trip_us;
    struct pipeline *links[LINKS_MOST]; /* owned; by shard */
    uint64_t keepalive_us;
};

static int64_t new_id(void)
{
    return (int64_t)(rand_id() >> 1);
}

static uint64_t count_heads(struct archive_block block)
{
    uint64_t heads = 0;

    for (struct archive_row row; archive_take_row(&block, &row);)
        heads += row.key.data[0] == DATA_TABLE_HEAD;
    return heads;
}

uint64_t backup_rows_count_heads(struct slice records)
{
    return count_heads((struct archive_block){.records = records});
}

bool backup_rows_write(struct archive_stream *stream, struct slice records)
{
    struct slice rest = records, name, inline_value;
    struct data_effect record;
    struct data_head head;

    while (data_effects_next(&rest, &record) == 0) {
        if (record.row.key.data[0] != DATA_TABLE_HEAD || record.kind != DATA_EFFECT_PUT ||
            data_row_decode_head(record.row.value, &head, &name, &inline_value) != 0)
            continue;
        stream->archive->has_field_expiry |= head.first_field_ms != 0;
        /* Both came with the same format. */
        stream->archive->has_batches |=
            head.generation != 0 && collection_layout_is_packed(record.row.value);
    }
    return archive_write(stream, records);
}

static bool start_shard(struct copy *c, uint32_t index)
{
    struct shard *s = &c->shards[index];
    struct progress *progress = &c->job->progress;
    struct archive_file file = {ARCHIVE_ROWS, c->database, index, .shard_bits = c->bits};

    progress->done -= s->heads;
    progress->total -= s->stream.file.keys;
    progress->keys = c->keys_before + progress->done;
    archive_stream_close(&s->stream);
    *s = (struct shard){.id = new_id(), .restarts = s->restarts};
    bool ok = archive_write_begin(&s->stream, &c->job->archive, file);

    c->empty_bytes = s->stream.file.bytes;
    return job_archive_ok(c->job, ok);
}

static bool has_room(const struct copy *c)
{
    return c->sent - c->taken <
           max_u64(min_u64(max_u64(c->count, c->hurries ? PAGES_AT_ONCE : 1), SHARDS_AT_ONCE),
                   job_window_bytes(c->job, c->round_trip_us) / c->page_bytes);
}

static void request_page(struct copy *c, uint32_t index, bool last)
{
    struct shard *s = &c->shards[index];
    /* Only job->node repeats a lost request, and the failure of a last page would cost the whole copy. */
    struct pipeline *node = s->link != NULL && !last ? s->link : &c->job->node;
    bool batches = !last && c->job->protocol >= PROTOCOL_ROW_BATCHES;

    ASSERT(c->sent - c->taken < WINDOW_MOST);
    s->requested_us = clock_mono_us();
    c->window[c->sent++ % WINDOW_MOST] =
        (struct request){index, s->id, s->requested, s->requested_us, c->page_bytes, node};
    job_begin_command_on(c->job, node, "CW.BACKUP", c->database, index,
                         (c->count > 1 ? 6u : 4u) + (c->marks != NULL) + 2u * batches);
    pipeline_number(node, s->id);
    pipeline_number(node, s->requested++);
    if (c->count > 1) {
        pipeline_number(node, c->count);
        if (last)
            pipeline_text(node, "LAST");
        else
            pipeline_number(node, c->cut_id);
    }
    if (c->marks != NULL)
        pipeline_text(node, "MARK");
    if (batches) {
        pipeline_text(node, "BATCH");
        pipeline_number(node, (int64_t)c->page_bytes);
    }
    pipeline_text(node, "KEEP");
    pipeline_number(node, s->page);
    pipeline_push(node);
}

bool backup_rows_take_mark(const struct reply *reply, struct backup_mark *mark)
{
    if (reply->type != REPLY_STRING || reply->text.len > sizeof mark->bytes)
        return false;
    mark->len = (uint8_t)reply->text.len;
    memcpy(mark->bytes, reply->text.data, mark->len);
    return true;
}

static bool take_page_mark(const struct reply *page, struct backup_mark *mark)
{
    struct slice settings = reply_at(page, 7)->text;

    mark->settings_hash = hash64(settings.data, settings.len);
    return backup_rows_take_mark(reply_at(page, 6), mark);
}

/* Note an error reply, after which something starts again for the nth time. The first hopeless one is kept. */
static void note_refusal(struct copy *c, const struct reply *reply, unsigned nth)
{
    if (!c->hopeless)
        job_note_error(c->job, reply);
    c->refused = true;
    c->hopeless |= nth > RESTARTS || !job_error_is_transient(c->job);
}

static bool take_refusal(struct copy *c, uint32_t index, const struct reply *reply)
{
    struct shard *s = &c->shards[index];

    /* These two come from the leader's backup itself. After any other error, only the request or its reply may be lost. */
    bool starts_again = s->page > 0 && (reply_is_error(reply, "TRYAGAIN the ") ||
                                        reply_is_error(reply, "TRYAGAIN clients "));

    s->restarts += starts_again;
    s->requested = s->page;
    note_refusal(c, reply, s->restarts);
    if (s->page == 0)
        s->id = new_id();
    if (!starts_again)
        return true;
    if (!c->hopeless && c->count > 1)
        job_warn(c->job, "shard %u of %s starts again: %s", index, c->label, c->job->error);
    else if (!c->hopeless)
        job_warn(c->job, "%s starts again: %s", c->label, c->job->error);
    return start_shard(c, index);
}

static const struct reply *refusal_of(const char *text, struct reply *out)
{
    *out = (struct reply){.type = REPLY_ERROR, .span = 1, .text = slice_str(text)};
    return out;
}

/* A late copy of the request for page 0 may have started another run, whose pages do not fit those that the tool has. */
static bool is_same_run(const struct copy *c, struct shard *s, const struct reply *page)
{
    int64_t run = reply_at(page, c->marks != NULL ? 8 : 6)->number;

    if (s->page == 0)
        s->run = run;
    return run == s->run;
}

/* The limit applies neither to changed rows nor to a page that writes have filled, or the backup could never overtake the clients. */
static void charge_page(struct copy *c, const struct shard *s, size_t bytes, size_t changes)
{
    bool is_exempt = s->is_busy && bytes >= GROUP_COPY_PAGE_MOST / 2;

    job_throttle(c->job, is_exempt ? 0 : bytes - changes);
    c->hurries = is_exempt || job_hurries(c->job);
}

/* Write the rows that follow a page's changes. *plain_bytes grows by their size. */
static bool write_new_rows(struct copy *c, struct shard *s, const struct reply *page,
                           struct slice records, size_t *plain_bytes)
{
    size_t at = c->marks != NULL ? 9 : 7;
    struct slice bytes = reply_at(page, at)->text;
    struct archive_block block = {0};
    struct job *job = c->job;

    if (bytes.len > 0) {
        if (row_batch_open(&block.batch, bytes) != 0)
            return job_fail(job, "%s: a row batch was damaged on its way from the leader",
                            c->label);
        if (!job_archive_ok(job, archive_write_batch(&s->stream, bytes)))
            return false;
        job->archive.has_field_expiry |= reply_at(page, at + 1)->number != 0;
        c->page_bytes = job_page_bytes(job, block.batch.plain_bytes, bytes.len);
    }
    uint64_t heads = count_heads(block) + backup_rows_count_heads(records);

    s->heads += heads;
    job->progress.done += heads;
    *plain_bytes += block.batch.plain_bytes + records.len;
    return job_archive_ok(job, backup_rows_write(&s->stream, records));
}

static bool take_page(struct copy *c)
{
    struct job *job = c->job;
    const struct request request = c->window[c->taken++ % WINDOW_MOST];
    struct shard *s = &c->shards[request.shard];
    struct archive_file *file = &s->stream.file;
    const struct reply *reply;
    struct reply lost;

    if (request.connection == &job->node) {
        if (!job_receive(job, &job->node, &reply))
            return false;
    } else if (pipeline_read(request.connection, &reply) != 0) {
        s->link = NULL;
        reply = refusal_of("TRYAGAIN lost the connection to the leader", &lost);
    }
    /* It was requested behind a page that has failed, or that has ended the backup. */
    if (request.id != s->id || request.page != s->page || (c->count == 1 && s->complete))
        return true;
    if (reply->type == REPLY_ERROR)
        return take_refusal(c, request.shard, reply);
    if (!is_same_run(c, s, reply))
        return take_refusal(
            c, request.shard,
            refusal_of("TRYAGAIN the connection has lost a page", &(struct reply){0}));
    job_note_round_trip(&c->round_trip_us, request.sent_us);
    struct slice records = reply_at(reply, 0)->text;
    size_t changes = (size_t)reply_at(reply, 1)->number;

    if (reply_at(reply, 0)->type != REPLY_STRING || reply->number < 6 || changes > records.len ||
        (c->marks != NULL && !take_page_mark(reply, &c->marks[request.shard])))
        return job_unexpected_reply(job);
    size_t bytes = changes;

    if (!job_archive_ok(job, backup_rows_write(&s->stream, slice_of(records.data, changes))) ||
        !write_new_rows(c, s, reply, slice_of(records.data + changes, records.len - changes),
                        &bytes))
        return false;
    s->is_busy =
        s->page > 0 && bytes > request.bytes + GROUP_COPY_BUSY_BYTES &&
        (changes > 0 || (uint64_t)reply_at(reply, 3)->number != file->revision || s->is_busy);
    s->page++;
    s->complete = reply_at(reply, 2)->number != 0;
    job->progress.total += (uint64_t)reply_at(reply, 5)->number - file->keys;
    file->revision = (uint64_t)reply_at(reply, 3)->number;
    file->seed = (uint64_t)reply_at(reply, 4)->number;
    file->keys = (uint64_t)reply_at(reply, 5)->number;
    job->progress.keys = c->keys_before + job->progress.done;
    job->progress.bytes += bytes;
    progress_show(&job->progress);
    charge_page(c, s, bytes, changes);
    return job->interrupted == NULL || !*job->interrupted;
}

static bool all_are_complete(const struct copy *c)
{
    for (uint32_t i = 0; i < c->count; i++)
        if (!c->shards[i].complete)
            return false;
    return true;
}

static bool take_all_pages(struct copy *c)
{
    while (c->taken < c->sent)
        if (!take_page(c))
            return false;
    return true;
}

/* Read one page of each shard, or a last page of each that is not complete. */
static bool read_round(struct copy *c, bool last)
{
    for (uint32_t i = 0; i < c->count; i++) {
        while (!has_room(c))
            if (!take_page(c))
                return false;
        if (!last || !c->shards[i].complete)
            request_page(c, i, last);
    }
    return take_all_pages(c);
}

/* Each attempt at a shard tries this once, and only if it needs more than one page. */
static void connect_to_leaders(struct copy *c)
{
    ASSERT(c->taken == c->sent);
    for (uint32_t i = 0; i < min_u64(c->count, LINKS_MOST); i++) {
        struct shard *s = &c->shards[i];

        if (s->complete || s->has_sought_leader)
            continue;
        s->has_sought_leader = true;
        job_close_leader(&c->links[i]);
        s->link = c->links[i] = job_open_leader(c->job, c->database, i, LINK_TIMEOUT_MS);
        c->has_links |= s->link != NULL;
    }
}

static bool keep_alive(struct copy *c)
{
    if (c->job->node.pending > 0 || clock_mono_us() < c->keepalive_us)
        return true;
    c->keepalive_us = clock_mono_us() + KEEPALIVE_US;
    return job_read_time(c->job, &(uint64_t){0});
}

/* Read until every shard has caught up, or a request fails. */
static bool catch_up(struct copy *c)
{
    if (!c->refused)
        connect_to_leaders(c);
    for (uint32_t i = 0; !c->refused && !all_are_complete(c);) {
        const struct shard *s = &c->shards[i];

        if (!has_room(c)) {
            if (!take_page(c) || (c->has_links && !keep_alive(c)))
                return false;
            continue;
        }
        if (!s->complete || s->is_busy || clock_mono_us() >= s->requested_us + POLL_US)
            request_page(c, i, false);
        i = (i + 1) % c->count;
    }
    return take_all_pages(c);
}

bool backup_rows_cut(struct job *job, uint32_t database, int64_t id, struct reply *out)
{
    uint32_t reconnects = job->reconnects;
    const struct reply *reply;

    pipeline_begin(&job->node, 4);
    pipeline_text(&job->node, "CW.BACKUP");
    pipeline_text(&job->node, "CUT");
    pipeline_number(&job->node, database);
    pipeline_number(&job->node, id);
    if (!job_receive(job, &job->node, &reply))
        return false;
    *out = *reply;
    /* The first copy of the request may yet replace a part of this cut. */
    if (job->reconnects != reconnects)
        refusal_of("TRYAGAIN the connection was lost during the cut", out);
    return true;
}

/* Sets c->refused unless the files are then one consistent cut. */
static bool cut(struct copy *c)
{
    struct reply reply;

    if (!backup_rows_cut(c->job, c->database, c->cut_id, &reply))
        return false;
    /* A late request of a failed cut must not replace a part of the next one. */
    c->cut_id = new_id();
    if (reply.type == REPLY_ERROR) {
        note_refusal(c, &reply, ++c->failed_cuts);
        return true;
    }
    for (uint32_t i = 0; i < c->count; i++)
        c->shards[i].complete = false;
    while (!c->refused && !all_are_complete(c))
        if (!read_round(c, true))
            return false;
    /* The other shards have stopped noting changes. */
    for (uint32_t i = 0; c->refused && i < c->count; i++)
        if (!start_shard(c, i))
            return false;
    return true;
}

static enum outcome copy_shards(struct copy *c)
{
    struct job *job = c->job;

    for (uint32_t i = 0; i < c->count; i++)
        if (!start_shard(c, i))
            return FAILED;
    for (;;) {
        c->refused = false;
        if (!read_round(c, false))
            return FAILED;
        if (!c->refused)
            job->failing_since_us = 0;
        bool cuts = c->count > 1 && all_are_complete(c);

        if (!(cuts ? cut(c) : catch_up(c)))
            return FAILED;
        if (!c->refused && (cuts || c->count == 1))
            return COPIED;
        if (!c->refused)
            continue;
        if (!job_refresh_shards(job))
            return FAILED;
        if (job->shard_bits[c->database] != c->bits)
            return RESHARDED;
        if (c->hopeless || !job_may_retry(job))
            return REFUSED;
    }
}

/* An unsharded database that was never written has no file. */
static bool is_unwritten(const struct copy *c)
{
    const struct archive_file *file = &c->shards[0].stream.file;

    return c->count == 1 && file->revision == 0 && file->bytes == c->empty_bytes;
}

static enum outcome end_files(struct copy *c, enum outcome outcome)
{
    for (struct shard *s = c->shards; s < c->shards + c->count; s++) {
        if (outcome == COPIED && s->stream.file.seed != c->shards[0].stream.file.seed) {
            job_fail(c->job, "%s: its shards do not fit together; run clockwise health", c->label);
            outcome = FAILED;
        }
        if (s->stream.archive != NULL && (outcome != COPIED || is_unwritten(c)))
            archive_write_cancel(&s->stream);
        else if (outcome == COPIED && !job_archive_ok(c->job, archive_write_end(&s->stream)))
            outcome = FAILED;
        archive_stream_close(&s->stream);
    }
    return outcome;
}

static enum outcome try_database(struct job *job, uint32_t database, struct backup_mark *marks)
{
    uint32_t bits = job->shard_bits[database];
    struct copy c = {.job = job,
                     .label = job->progress.label,
                     .database = database,
                     .bits = bits,
                     .count = 1u << bits,
                     .marks = marks,
                     .cut_id = new_id(),
                     .page_bytes = JOB_PAGE_BYTES,
                     .keys_before = job->progress.keys,
                     .shards = calloc(1u << bits, sizeof *c.shards)};

    ASSERT(bits <= LIMIT_SHARD_BITS);
    if (c.shards == NULL) {
        job_fail(job, "out of memory");
        return FAILED;
    }
    for (uint32_t i = 0; i < c.count; i++)
        c.shards[i].stream.fd = -1;
    job->progress.done = job->progress.total = 0;
    enum outcome outcome = end_files(&c, copy_shards(&c));

    if (outcome != COPIED)
        job->progress.keys = c.keys_before;
    for (uint32_t i = 0; i < LINKS_MOST; i++)
        job_close_leader(&c.links[i]);
    free(c.shards);
    return outcome;
}

bool backup_rows_copy(struct job *job, uint32_t database)
{
    return backup_rows_copy_marked(job, database, NULL);
}

bool backup_rows_copy_marked(struct job *job, uint32_t database, struct backup_mark *marks)
{
    static thread_local char label[32];
    enum outcome outcome;

    snprintf(label, sizeof label, "database %u", database);
    job->progress.label = label;
    do
        outcome = try_database(job, database, marks);
    while (outcome == RESHARDED);
    if (outcome != REFUSED)
        return outcome == COPIED;
    if (!job->allow_partial)
        return job_fail(job, "%s: %s", label, job->error);
    job_warn(job, "%s is left out: %s", label, job->error);
    job->archive.partial = true;
    job->archive.lacking |= 1u << database;
    return true;
}

/* The databases into which a source is followed. */
#include "tools/move/import/follow.h"

#include "base/clock.h"
#include "base/err.h"
#include "tools/move/copy/evidence.h"

#include <stdio.h>

#define RENEW_US       1000000 /* also keeps an idle database's position within the primary's backlog */
#define CLAIM_ATTEMPTS (WRITER_WINDOW + 2) /* each batch of a killed run can spoil one */

struct follow_target *follow_target_of(struct follow *f, uint32_t source_database)
{
    for (size_t i = 0; i < f->target_count; i++) {
        if (f->targets[i].source_database == source_database)
            return &f->targets[i];
    }
    return NULL;
}

/* Batches. */

static struct position_header header_of(const struct follow *f, const struct follow_target *t)
{
    return (struct position_header){f->identity + t->source_database,
                                    f->selection + t->source_database, t->eras};
}

/* A database keeps its stored position while the stream is repeated for one that is further behind. */
static struct slice position_of(struct follow *f, const struct follow_target *t)
{
    static const struct source_position none;
    const struct position_header header = header_of(f, t);

    buf_clear(&f->positions);
    buf_clear(&f->position);
    for (size_t i = 0; i < f->source_count; i++) {
        const struct follow_source *s = &f->sources[i];
        bool is_ahead = t->stored[i].id[0] != 0 && t->stored[i].offset >= s->applied.offset;

        copy_append(f->copy, &f->positions,
                    s->inconsistent ? &none
                    : is_ahead      ? &t->stored[i]
                                    : &s->applied,
                    sizeof none);
    }
    int rc = source_position_encode(&f->position, &header, buf_len(&f->positions) / sizeof none,
                                    (const struct source_position *)buf_head(&f->positions));

    if (rc != 0)
        copy_fail(f->copy, COPY_STOP, "%s", err_text(rc));
    return buf_slice(&f->position);
}

static void send_batch(struct follow *f, struct follow_target *t)
{
    writer_send(&t->writer, position_of(f, t));
}

static void mark(struct follow *f, struct follow_target *t)
{
    if (writer_needs_mark(&t->writer))
        writer_mark(&t->writer, position_of(f, t));
}

void follow_target_send_full(struct follow *f)
{
    for (size_t i = 0; i < f->target_count; i++) {
        mark(f, &f->targets[i]);
        if (writer_is_full(&f->targets[i].writer)) {
            send_batch(f, &f->targets[i]);
            follow_target_renew_all(f);
            progress_show(&f->copy->progress);
        }
    }
}

void follow_target_renew_all(struct follow *f)
{
    if (clock_mono_us() - f->renewed_us < RENEW_US)
        return;
    for (size_t i = 0; i < f->target_count; i++)
        send_batch(f, &f->targets[i]);
    f->renewed_us = clock_mono_us();
}

void follow_target_commit_all(struct follow *f)
{
    follow_target_renew_all(f);
    for (size_t i = 0; i < f->target_count; i++) {
        if (!writer_is_empty(&f->targets[i].writer))
            send_batch(f, &f->targets[i]);
    }
    for (size_t i = 0; i < f->target_count; i++)
        writer_await(&f->targets[i].writer);
}

void follow_target_require_intact(struct follow *f)
{
    f->renewed_us = 0; /* only a batch reveals a flush since the previous one */
    follow_target_commit_all(f);
    for (struct follow_target *t = f->targets; t < f->targets + f->target_count; t++)
        evidence_require_eras(f->copy, &t->writer.server, &t->eras);
}

/* Flushing. */

/* Sending a batch may need the lookup connection, so a whole page is added first. */
static void delete_keys(struct follow *f, struct follow_target *t, const struct follow_source *s)
{
    struct copy_scan scan = {.pipe = &t->writer.server.lookup, .call = writer_call};
    const struct reply *keys;

    follow_target_commit_all(f);
    while (copy_scan(f->copy, &scan, &keys)) {
        for (uint32_t i = 1; i < keys->span; i++) {
            if (follow_source_owns(f, s, keys[i].text))
                writer_add(&t->writer, WORDS("UNLINK", keys[i].text));
            mark(f, t);
        }
        follow_target_send_full(f);
        follow_target_renew_all(f);
    }
}

void follow_target_flush(struct follow *f, struct follow_target *t, struct follow_source *s)
{
    if (!t->is_used)
        return;
    if (t->may_flush) {
        writer_add(&t->writer, 1, (const struct slice[]){slice_str("FLUSHDB")});
    } else {
        s->inconsistent = true;
        delete_keys(f, t, s);
    }
}

/* A node checks allow_flush and the permission before the argument, which makes the question harmless. */
static bool may_flush(const struct follow *f, struct pipeline *p)
{
    const struct reply *reply;

    return f->source_count == 1 && f->copy->match == NULL &&
           pipeline_call(p, &reply, "FLUSHDB", "clockwise-probe", NULL) == 0 &&
           reply_is_error(reply, "ERR syntax error");
}

/* Taking the databases over. */

bool follow_target_has_keys(struct follow *f, struct follow_target *t,
                            const struct follow_source *s)
{
    struct copy_scan scan = {.pipe = &t->writer.server.lookup, .call = writer_call};
    const struct reply *keys;

    while (copy_scan(f->copy, &scan, &keys)) {
        for (uint32_t i = 1; i < keys->span; i++) {
            if (s == NULL || follow_source_owns(f, s, keys[i].text))
                return true;
        }
    }
    return false;
}

/* At another address, a replication ID proves it: that of a replica, or the one that it had before its promotion. */
static bool is_same_source(const struct follow *f, const struct follow_target *t,
                           const struct position_header *stored)
{
    const struct position_header own = header_of(f, t);

    for (size_t i = 0; stored->selection == own.selection && i < f->source_count; i++) {
        const char *id = t->stored[i].id;

        if (id[0] != 0 &&
            (strcmp(id, f->sources[i].id) == 0 || strcmp(id, f->sources[i].previous_id) == 0))
            return true;
    }
    return stored->identity == own.identity;
}

/* Reads t->stored. Only an active import proves that the database's keys have come from this source. */
static bool inspect(struct follow *f, struct follow_target *t, int64_t *token, bool *resumes)
{
    struct position_header header;
    struct slice position;

    if (!writer_read_status(&t->writer, token, &position))
        return false;
    *resumes = source_position_decode(position, f->source_count, &header, t->stored) &&
               is_same_source(f, t, &header);
    t->eras = *resumes ? header.eras : (struct position_eras){0};
    /* An earlier release stored no eras. Then only a database that is still in its first one is sure to have all batches. */
    if (*resumes && t->eras.count == 0)
        t->eras = (struct position_eras){.count = 1};
    if (!*resumes)
        memset(t->stored, 0, f->source_count * sizeof *t->stored);
    t->is_used = follow_target_has_keys(f, t, NULL);
    /* A later snapshot would delete those keys, which not even --replace permits. */
    if (!*resumes && (t->is_used || position.len > 0))
        copy_fail(f->copy, COPY_STOP,
                  "database %u %s, and %s makes an exact copy; use another database, or first "
                  "empty it with FLUSHDB, which needs allow_flush = yes",
                  t->writer.server.database,
                  position.len > 0 ? "follows another source" : "is not empty", f->name);
    evidence_require_eras(f->copy, &t->writer.server, &t->eras);
    for (size_t i = 0; i < f->source_count; i++)
        f->sources[i].has_keys |= t->is_used;
    return f->copy->stop[0] == 0;
}

static void open_target(struct follow *f, uint32_t from, uint32_t to)
{
    struct copy *c = f->copy;
    struct follow_target *t = &f->targets[f->target_count];
    struct server *server = &t->writer.server;

    *t = (struct follow_target){
        .source_database = from,
        .writer = {.copy = c,
                   .server = {.conf = c->target.conf, .database = to, .match = c->match}}};
    int rc = server_open(server);

    if (c->all_databases &&
        (server->available ||
         (rc == -ERR_INVAL && strstr(server->pipe.client.why, "out of range")))) {
        server_close(server);
        return;
    }
    f->target_count++;
    server->pipe.reconnects = server->lookup.reconnects = true;
    if (rc != 0)
        copy_fail(c, COPY_STOP, "%s (target): %s", server->pipe.address, server->pipe.client.why);
    else if (server->available)
        copy_fail(c, COPY_STOP,
                  "%s needs a linearizable database, and database 0 is available; use --db 1 "
                  "or higher, or profile = redis",
                  f->name);
    else if ((t->stored = calloc(f->source_count, sizeof *t->stored)) == NULL)
        copy_fail(c, COPY_STOP, "%s", err_text(-ERR_NOMEM));
    else if (inspect(f, t, &(int64_t){0}, &(bool){0}))
        t->may_flush = may_flush(f, &server->lookup);
}

static void claim(struct follow *f, struct follow_target *t)
{
    int64_t token;
    bool resumes;

    for (int attempt = 0; attempt < CLAIM_ATTEMPTS && inspect(f, t, &token, &resumes); attempt++) {
        if (writer_claim(&t->writer, token, resumes, position_of(f, t))) {
            f->resumes |= resumes;
            /* Clients could write until now. */
            if (!resumes && follow_target_has_keys(f, t, NULL))
                copy_fail(
                    f->copy, COPY_STOP,
                    "a client has just written to database %u; stop it, and empty the database",
                    t->writer.server.database);
            return;
        }
    }
    copy_fail(f->copy, COPY_STOP, "another import is writing to database %u",
              t->writer.server.database);
}

/* The stream goes on from the database that is furthest behind. Offsets compare only within one replication ID. */
static struct source_position common_position(const struct follow *f, size_t source)
{
    struct source_position earliest = f->targets[0].stored[source];

    for (size_t i = 1; i < f->target_count; i++) {
        const struct source_position *stored = &f->targets[i].stored[source];

        if (strcmp(stored->id, earliest.id) != 0)
            return (struct source_position){0};
        if (stored->offset < earliest.offset)
            earliest = *stored;
    }
    return earliest;
}

/* Every database is inspected before any is changed. */
bool follow_target_claim_all(struct follow *f)
{
    struct copy *c = f->copy;

    if (!c->all_databases)
        open_target(f, c->source.database, c->target.database);
    for (uint32_t i = 0;
         c->all_databases && i < (c->source.one_database ? 1 : LIMIT_DATABASES) && c->stop[0] == 0;
         i++)
        open_target(f, i, i);
    if (f->target_count == 0)
        copy_fail(c, COPY_STOP,
                  "%s needs a linearizable database; use --db 1 or higher, or profile = redis",
                  f->name);
    for (size_t i = 0; i < f->target_count && c->stop[0] == 0; i++)
        claim(f, &f->targets[i]);
    for (size_t i = 0; i < f->source_count && c->stop[0] == 0; i++)
        f->sources[i].applied = common_position(f, i);
    return c->stop[0] == 0;
}

void follow_target_close_all(struct follow *f, bool keeps_positions)
{
    for (size_t i = 0; i < f->target_count; i++) {
        struct follow_target *t = &f->targets[i];

        if (!writer_close(&t->writer, !keeps_positions)) {
            f->copy->disconnected = true;
            copy_note(f->copy,
                      "database %u refuses writes for up to %u s, or until clockwise import --end",
                      t->writer.server.database, WRITER_LEASE_MS / 1000);
            copy_fail(f->copy, COPY_STOP, "lost the target before the import had ended");
        }
        free(t->stored);
    }
}

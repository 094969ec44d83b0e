/* Notices that a database of the target was emptied during a copy. A marker key is written before the first copied key, and must
 * still be there at the end. Unlike a server's counters, that needs no permission beyond those of the copy, and also reveals SWAPDB
 * and a restart without persistence. */
#include "tools/move/copy/copy.h"

#include "base/clock.h"
#include "base/err.h"

#include <stdlib.h>

/* The name has no random part, so that the repetition of a killed copy removes its marker. */
#define SUFFIX   ":clockwise-partial:marker"
#define RENEW_US 60000000

struct marker {
    struct marker *next;
    struct server server; /* its `lookup` stays in the marker's database */
    struct buf name;
    int64_t value;
    uint64_t renewed_us;
    bool is_set;
};

void marker_set(struct copy *c, struct slice key)
{
    const struct reply *reply;

    if (c->stop[0] != 0 || c->sorts ||
        (c->markers != NULL && c->markers->server.database == c->target.database))
        return;
    struct marker *m = malloc(sizeof *m);

    if (m == NULL) {
        copy_fail(c, COPY_STOP, "%s", err_text(-ERR_NOMEM));
        return;
    }
    *m = (struct marker){
        .next = c->markers,
        .server = {.conf = c->target.conf, .database = c->target.database, .gate = c->target.gate},
        .value = (int64_t)(c->run_id >> 1),
        .renewed_us = clock_mono_us()};
    c->markers = m;
    server_open_lazily(&m->server);
    copy_append(c, &m->name, key.data, min_u64(key.len, COPY_STAGE_PREFIX));
    copy_append(c, &m->name, SUFFIX, strlen(SUFFIX));
    m->is_set =
        c->stop[0] == 0 && copy_call(c, &m->server.lookup,
                                     WORDS("SET", buf_slice(&m->name), NUMBER_WORD(m->value),
                                           slice_str("PX"), slice_str(COPY_STAGE_TTL_MS)),
                                     &reply) == COPY_OK;
    c->lacks_marker |= !m->is_set;
}

/* The TTL outlasts many renewals that fail. */
void marker_renew_all(struct copy *c)
{
    const struct reply *reply;

    for (struct marker *m = c->markers; m != NULL; m = m->next) {
        if (!m->is_set || clock_mono_us() - m->renewed_us < RENEW_US)
            continue;
        pipeline_command(&m->server.lookup,
                         WORDS("PEXPIRE", buf_slice(&m->name), slice_str(COPY_STAGE_TTL_MS)));
        pipeline_read(&m->server.lookup, &reply);
        m->renewed_us = clock_mono_us();
    }
}

static void check_and_delete(struct copy *c, struct marker *m)
{
    struct pipeline *p = &m->server.lookup;
    const struct reply *reply;

    if (c->stop[0] != 0 || copy_call(c, p, WORDS("GET", buf_slice(&m->name)), &reply) != COPY_OK)
        c->lacks_marker = true;
    else if (!slice_equal(reply->text, NUMBER_WORD(m->value)))
        copy_doubt(c,
                   "database %u of the target was flushed, or has lost keys in another way, during "
                   "the copy; repeat it with --replace",
                   m->server.database);
    if (c->target.pipe.error != -ERR_TIMEOUT)
        copy_call(c, p, WORDS("UNLINK", buf_slice(&m->name)), &reply);
}

void marker_check_all(struct copy *c)
{
    for (struct marker *m; (m = c->markers) != NULL;) {
        c->markers = m->next;
        if (m->is_set)
            check_and_delete(c, m);
        server_close(&m->server);
        buf_free(&m->name);
        free(m);
    }
}

/* Closes and opens the target's databases. See exclusion.h. */
#include "tools/move/import/exclusion.h"

#include "base/err.h"
#include "base/rand.h"
#include "core/member/gate_table.h"
#include "tools/move/import/writer.h"

#include <stdio.h>

#define RENEW_S 3

/* The copy itself can wait for its source or for --rate. If the gate opens, the target closes the copy's connections. */
static void *renew(void *exclusion)
{
    struct exclusion *e = exclusion;

    for (unsigned ticks = 1; sem_trywait(&e->ends) != 0; ticks++) {
        if (ticks % (RENEW_S * 100) == 0)
            gate_call(&e->server.lookup, &e->gate, "RENEW", NULL);
        nanosleep(&(struct timespec){.tv_nsec = 10000000}, NULL);
    }
    return NULL;
}

/* The request may have to go over a new connection. */
static int change_gate(struct copy *c, struct pipeline *p, const struct gate_request *gate,
                       const char *action, uint64_t *number)
{
    uint64_t failing_since_us = 0;
    int rc;

    while ((rc = gate_call(p, gate, action, number)) != 0 && p->error != 0 &&
           pipeline_revives_after(p, rc)) {
        copy_fail(c, COPY_RETRY, "lost the target, %s: %s", p->address, p->client.why);
        c->why_closed = true;
        if (!copy_back_off(c, &failing_since_us))
            break;
    }
    return rc;
}

static void open_gate(struct exclusion *e, struct copy *c)
{
    if (change_gate(c, &e->server.lookup, &e->gate, "OPEN", NULL) != 0)
        copy_note(c, "the target may refuse writes for up to %u s: %s", GATE_LEASE_MS / 1000,
                  e->server.lookup.client.why);
}

void exclusion_begin(struct exclusion *e, struct copy *c, uint32_t databases, uint64_t identity)
{
    struct pipeline *p = &e->server.lookup;

    e->gate = (struct gate_request){
        "CW.IMPORT", ((identity & GATE_IDENTITY) | (rand_id() & ~GATE_IDENTITY) | 1) & INT64_MAX,
        databases};
    e->server = (struct server){.conf = c->target.conf, .database = c->target.database};
    server_open_lazily(&e->server);
    p->reconnects = true;
    int rc = change_gate(c, p, &e->gate, "CLOSE", NULL);

    if (rc == 0 && sem_init(&e->ends, 0, 0) == 0 &&
        pthread_create(&e->thread, NULL, renew, e) == 0) {
        c->target.gate = &e->gate;
        return;
    }
    if (rc == -ERR_VERSION || rc == -ERR_DENIED)
        copy_note(c, "stop the target's writers, because %s",
                  rc == -ERR_DENIED ? "only a user with ~* +@write can close its databases"
                                    : "it cannot close its databases until it is upgraded");
    else
        copy_fail(c, COPY_STOP, "cannot close the target to other writers: %s",
                  rc == 0 ? "cannot start a thread" : p->client.why);
    if (rc == 0 || rc == -ERR_AGAIN)
        open_gate(e, c);
    server_close(&e->server);
    e->gate.token = 0;
}

void exclusion_end(struct exclusion *e, struct copy *c)
{
    if (e->gate.token == 0)
        return;
    sem_post(&e->ends);
    pthread_join(e->thread, NULL);
    sem_destroy(&e->ends);
    open_gate(e, c);
    server_close(&e->server);
    c->target.gate = NULL;
    e->gate.token = 0;
}

/* A restore has then ended any import. */
static bool is_being_restored(struct server *s)
{
    const struct reply *reply;

    return pipeline_call(&s->pipe, &reply, "CW.IMPORT", "STATUS", NULL) == 0 &&
           reply_is_error(reply, "LOADING");
}

void exclusion_end_all(struct copy *c, uint32_t databases)
{
    const struct gate_request gate = {"CW.IMPORT", 0, databases};
    uint64_t has_ended = 0;
    int rc = change_gate(c, &c->target.lookup, &gate, "OPEN", &has_ended);

    if (rc != 0 && rc != -ERR_VERSION)
        copy_fail(c, COPY_STOP, "cannot open the databases: %s", c->target.lookup.client.why);
    for (uint32_t database = 0; database < LIMIT_DATABASES && c->stop[0] == 0; database++) {
        struct writer w = {.copy = c, .server = {.conf = c->target.conf, .database = database}};

        if (!(databases >> database & 1))
            continue;
        rc = server_open(&w.server);
        if (rc == 0 && !w.server.available && !is_being_restored(&w.server))
            has_ended |= writer_end_any(&w);
        else if (rc != 0 && strstr(w.server.pipe.client.why, "out of range") == NULL)
            copy_fail(c, COPY_STOP, "%s: %s", w.server.pipe.address, w.server.pipe.client.why);
        server_close(&w.server);
    }
    if (c->stop[0] == 0)
        puts(has_ended ? "the import is ended, and clients can write again"
                       : "no import is unfinished, so nothing was changed");
}

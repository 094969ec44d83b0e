/* Connects the worker's publish/subscribe broker to the links. Runs in a worker. */
#include "workers/worker.h"

static int send_message(void *context, uint16_t member, uint16_t worker, const struct msg *m)
{
    return link_set_send(context, member, worker, m);
}

static size_t backlog(void *context, uint16_t member, uint16_t worker)
{
    return link_set_pubsub_backlog(context, member, worker);
}

void worker_pubsub_open(struct worker *w)
{
    pubsub_attach(w->engine.pubsub, &(struct pubsub_links){w->links, send_message, backlog},
                  w->index, w->workers);
    pubsub_set_events(w->engine.pubsub, w->engine.conf.keyspace_events);
}

void worker_pubsub_receive(struct worker *w, uint16_t member, uint16_t worker,
                           const struct msg_PUBSUB *m)
{
    static struct log_limit garbage_log;

    if (pubsub_receive(w->engine.pubsub, member, worker, m) != 0)
        log_limited(&garbage_log, LOG_WARN,
                    "worker %u of %s sent a malformed publish/subscribe message", worker,
                    w->view.members[member].name);
}

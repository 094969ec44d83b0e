/* Client tracking: what the leaders report to this worker. As in Redis, a tracked name belongs to no database. So a worker
 * with a tracking client subscribes to every linearizable database. Runs in workers. */
#include "workers/services/tracking_impl.h"

/* CLIENT TRACKING ON waits this long for the leaders. A database that is busy or down must not stop the others' clients. */
#define CONFIRM_US 1000000
#define POLL_US    1000

bool tracking_leaders_report(const struct engine *e)
{
    return e->view != NULL && e->view->epoch != 0;
}

/* A leader's filter has only the names that were read in its own database. Every mode reports flushes. */
static enum group_track mode_of(const struct clients *c, uint32_t database)
{
    const struct tracking *all = c->tracking;
    struct ring_groups groups = engine_groups(c->engine);

    if (all->client_count == 0 || !group_exists(&groups, database))
        return GROUP_TRACK_OFF;
    for (uint32_t other = 0; other < LIMIT_DATABASES; other++)
        if (other != database && all->readers[other] > 0)
            return GROUP_TRACK_ALL;
    return all->listeners > 0 ? GROUP_TRACK_ALL : GROUP_TRACK_READS;
}

/* A script can read any shard, so all shards of a database have the same mode. */
void tracking_leaders_update(struct clients *c)
{
    const struct engine *e = c->engine;

    for (uint32_t database = 0; database < LIMIT_DATABASES; database++) {
        enum group_track mode = mode_of(c, database);

        if (mode == c->tracking->modes[database])
            continue;
        c->tracking->modes[database] = mode;
        for (uint32_t shard = 0; shard < engine_shards(e, database); shard++)
            group_set_track(e->group_set, group_of_shard(database, shard), mode);
    }
}

bool tracking_leaders_confirmed(const struct clients *c)
{
    const struct engine *e = c->engine;

    for (uint32_t database = 0; database < LIMIT_DATABASES; database++) {
        if (c->tracking->modes[database] == GROUP_TRACK_OFF)
            continue;
        for (uint32_t shard = 0; shard < engine_shards(e, database); shard++)
            if (!group_set_track_confirmed(e->group_set, group_of_shard(database, shard)))
                return false;
    }
    return true;
}

bool tracking_leaders_await(struct conn *conn)
{
    struct clients *c = conn->clients;

    if (tracking_leaders_confirmed(c))
        return true;
    if (!tracking_leaders_report(c->engine) ||
        c->engine->now_us >= c->tracking->subscribed_us + CONFIRM_US) {
        conn->tracking.unconfirmed = conn->tracking.mode == TRACKING_BCAST;
        return true;
    }
    loop_arm(c->loop, &conn->block.timer, loop_now_us(c->loop) + POLL_US, conn_on_timer, conn);
    conn_stall(conn, CONN_TIMER);
    return false;
}

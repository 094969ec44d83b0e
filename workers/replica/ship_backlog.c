/* The report of a worker's hints for a remote data centre. See ship_backlog.h. */
#include "workers/replica/ship_backlog.h"

#include "base/log.h"
#include "core/ring/datacenter.h"
#include "workers/worker.h"

#include <string.h>

enum {
    SITES = LIMIT_DATACENTERS - 1,
    LOGGED_LAG_MS = 10000,
    PUBLISHED_MS = 2000 /* antientropyd's numbers are younger than this when they change */
};

bool ship_backlog_follow(struct ship_backlog *backlogs, const struct ring_view *view)
{
    struct ship_backlog before[SITES];
    bool changed = false;

    memcpy(before, backlogs, sizeof before);
    for (int i = 0; i < SITES; i++) {
        uint64_t id = i < view->remote_datacenters ? view->datacenters[i + 1].id : 0;

        changed |= before[i].datacenter != id;
        backlogs[i] = (struct ship_backlog){.datacenter = id};
        for (int j = 0; j < SITES && id != 0; j++)
            if (before[j].datacenter == id)
                backlogs[i] = before[j];
    }
    return changed;
}

static const char *name_of(const struct ship_backlog *b, const struct worker *w)
{
    return w->view.datacenters[datacenter_find(&w->view, b->datacenter)].name;
}

void ship_backlog_drop(struct ship_backlog *b, const struct worker *w, uint64_t write_ms,
                       const char *limit)
{
    if (b->dropped_oldest_ms == 0)
        log_warn("the backlog for data centre %s has exceeded limits.%s: hints are dropped, and "
                 "anti-entropy will carry those writes",
                 name_of(b, w), limit);
    if (b->dropped_oldest_ms == 0 || write_ms < b->dropped_oldest_ms)
        b->dropped_oldest_ms = write_ms;
    b->dropped_last_ms = w->engine.wall_ms;
    b->dropped++;
}

/* Have all replicas of this node been in sync with the data centre since the last drop? A new antientropyd has no sync
 * times, and counts from its start instead. */
static bool is_repaired(struct ship_backlog *b, const struct worker *w)
{
    struct repair_datacenters published;

    if (repair_seg_read_datacenters(&w->repairs, &published) != 0)
        return false;
    for (uint32_t i = 0; i < published.count; i++) {
        const struct repair_datacenter *d = &published.remote[i];

        if (d->id != b->datacenter || d->sync_age_ms == b->sync_age_ms)
            continue;
        uint64_t age_ms = d->sync_age_ms + PUBLISHED_MS;

        b->sync_age_ms = d->sync_age_ms;
        return b->dropped_last_ms + age_ms < w->engine.wall_ms &&
               w->repairs.body->started_us + age_ms * 1000 < w->engine.now_us;
    }
    return false;
}

static void log_lag(struct ship_backlog *b, const struct worker *w, const struct shipping *s)
{
    uint64_t lag_ms = shipping_lag_ms(s, w->engine.wall_ms);

    if (!b->lags && lag_ms >= LOGGED_LAG_MS) {
        b->lags = true;
        log_notice("data centre %s is %llu s behind this node's writes: see clockwise health",
                   name_of(b, w), (unsigned long long)(lag_ms / 1000));
    } else if (b->lags && lag_ms < LOGGED_LAG_MS / 10 && !s->counting) {
        b->lags = false;
        log_notice("data centre %s has caught up", name_of(b, w));
    }
}

void ship_backlog_publish(struct ship_backlog *b, struct worker *w, uint8_t site,
                          const struct hint_target *hints, const struct handoff *handoff,
                          bool counting)
{
    struct handoff_remote_stats stats;

    if (b->datacenter == 0) {
        shipping_publish(w->seg.body, site, 0, &(struct shipping){0});
        return;
    }
    if (b->dropped_oldest_ms != 0 && is_repaired(b, w))
        b->dropped_oldest_ms = 0;
    handoff_remote_stats(handoff, b->datacenter, &stats);
    struct shipping s = {.objects = hints->count,
                         .bytes = hints->bytes,
                         .oldest_ms = hints->count > 0 || counting ? stats.oldest_ms : 0,
                         .shipped = stats.shipped,
                         .shipped_bytes = stats.sent_bytes,
                         .dropped = b->dropped,
                         .overflowed = b->dropped_oldest_ms != 0,
                         .counting = counting};

    if (s.overflowed && (s.oldest_ms == 0 || b->dropped_oldest_ms < s.oldest_ms))
        s.oldest_ms = b->dropped_oldest_ms;
    shipping_publish(w->seg.body, site, b->datacenter, &s);
    log_lag(b, w, &s);
}

/* The report of a worker's hints for a remote data centre. See ship_backlog.h. */
#include "workers/available/replica/ship_backlog.h"

#include "base/clock.h"
#include "base/log.h"
#include "base/number.h"
#include "core/ring/datacenter.h"
#include "workers/worker.h"

#include <string.h>

enum { DCS = LIMIT_DATACENTERS - 1, LOGGED_LAG_MS = 10000 };

bool ship_backlog_follow(struct ship_backlog *backlogs, const struct ring_view *view)
{
    struct ship_backlog before[DCS];
    bool changed = false;

    memcpy(before, backlogs, sizeof before);
    for (int i = 0; i < DCS; i++) {
        uint64_t id = i < view->remote_datacenters ? view->datacenters[i + 1].id : 0;

        changed |= before[i].datacenter != id;
        backlogs[i] = (struct ship_backlog){.datacenter = id};
        for (int j = 0; j < DCS && id != 0; j++)
            if (before[j].datacenter == id)
                backlogs[i] = before[j];
        if (id != 0)
            ship_gaps_follow(&backlogs[i].gaps, view, (uint8_t)(i + 1), clock_mono_us());
    }
    return changed;
}

uint64_t ship_backlog_now_ms(const struct worker *w)
{
    return ship_gaps_time_ms(w->engine.now_us);
}

/* The wall clock may have stepped since, so the hint's own time can only make it older than what was published. */
uint64_t ship_backlog_hint_ms(const struct ship_backlog *b, const struct worker *w,
                              uint64_t wall_ms)
{
    uint64_t now_ms = ship_backlog_now_ms(w);
    uint64_t age_ms = w->engine.wall_ms - min_u64(w->engine.wall_ms, wall_ms);

    return ship_gaps_earlier(b->oldest_ms, now_ms - min_u64(age_ms, now_ms - 1));
}

void ship_backlog_add(struct ship_backlog *b, struct worker *w, uint8_t dc)
{
    if (b->oldest_ms != 0)
        return;
    b->oldest_ms = ship_backlog_now_ms(w);
    shipping_publish_oldest(w->seg.body, dc, b->oldest_ms);
}

void ship_backlog_reset(struct ship_backlog *backlogs)
{
    for (int i = 0; i < DCS; i++)
        ship_gaps_reset(&backlogs[i].gaps, clock_mono_us());
}

static const char *name_of(const struct ship_backlog *b, const struct worker *w)
{
    return w->view.datacenters[datacenter_find(&w->view, b->datacenter)].name;
}

void ship_backlog_drop(struct ship_backlog *b, const struct worker *w, uint64_t write_ms,
                       const char *limit)
{
    if (b->gaps.dropped_ms == 0)
        log_warn("the backlog for data centre %s has exceeded limits.%s: hints are dropped, and "
                 "anti-entropy will carry those writes",
                 name_of(b, w), limit);
    /* A hint that was renewed also stands for writes before its own time. */
    ship_gaps_drop(&b->gaps, ship_backlog_hint_ms(b, w, write_ms), clock_mono_us());
    b->dropped++;
}

static void close_gaps(struct ship_backlog *b, const struct worker *w)
{
    struct repair_datacenters published;

    if (b->gaps.dropped_ms == 0 || repair_seg_read_datacenters(&w->repairs, &published) != 0)
        return;
    for (uint32_t i = 0; i < published.count; i++)
        if (published.remote[i].id == b->datacenter)
            ship_gaps_close(&b->gaps, published.remote[i].closed_us);
}

static void log_lag(struct ship_backlog *b, const struct worker *w, const struct shipping *s)
{
    uint64_t lag_ms = shipping_lag_ms(s, ship_backlog_now_ms(w));

    if (!b->lags && lag_ms >= LOGGED_LAG_MS) {
        b->lags = true;
        log_notice("data centre %s is %llu s behind this node's writes: see clockwise health",
                   name_of(b, w), (unsigned long long)(lag_ms / 1000));
    } else if (b->lags && lag_ms < LOGGED_LAG_MS / 10 && !s->counting) {
        b->lags = false;
        log_notice("data centre %s has caught up", name_of(b, w));
    }
}

void ship_backlog_publish(struct ship_backlog *b, struct worker *w, uint8_t dc,
                          const struct hint_target *hints, const struct handoff *handoff,
                          bool counting)
{
    struct handoff_remote_stats stats;

    if (b->datacenter == 0) {
        shipping_publish(w->seg.body, dc, 0, &(struct shipping){0});
        return;
    }
    b->page_bytes += w->page_rate.unpublished[dc];
    w->page_rate.unpublished[dc] = 0;
    close_gaps(b, w);
    handoff_remote_stats(handoff, b->datacenter, &stats);
    b->oldest_ms =
        ship_gaps_earlier(hints->count > 0 || counting ? stats.oldest_ms : 0, b->gaps.dropped_ms);
    struct shipping s = {.objects = hints->count,
                         .bytes = hints->bytes,
                         .oldest_ms = b->oldest_ms,
                         .shipped = stats.shipped,
                         .shipped_bytes = stats.sent_bytes + b->page_bytes,
                         .dropped = b->dropped,
                         .topology = b->gaps.topology,
                         .reset_us = b->gaps.reset_us,
                         .gap_us = max_u64(b->gaps.reset_us, b->gaps.dropped_us),
                         .overflowed = b->gaps.dropped_ms != 0,
                         .counting = counting};

    shipping_publish(w->seg.body, dc, b->datacenter, &s);
    log_lag(b, w, &s);
}

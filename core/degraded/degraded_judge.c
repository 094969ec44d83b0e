/* How a node judges its own disk and links, beside those of its neighbours. */
#include "core/degraded/degraded_impl.h"

#define SYNC_MAX_MS 10000u /* longer syncs count as equal */

/* While heartbeats pass, the workers get so long to reconnect before their link counts as broken. */
#define RECONNECT_MS 4000u

/* A figure is an outlier from floor + factor × baseline on. */
struct threshold {
    uint32_t floor, factor;
};

static const struct threshold slow_sync_ms = {50, 8}, many_losses = {10, 4},
                              long_delay_ms = {30, 4};

/* A fault that is known ends only at half of its threshold, so a figure near the threshold causes no flapping. */
static bool is_outlier(struct threshold t, uint32_t figure, uint32_t baseline, bool is_known)
{
    uint64_t limit =
        t.floor + (uint64_t)t.factor * (COORD_BUG(DEGRADED_NO_BASELINE) ? 0 : baseline);

    return figure >= (is_known ? limit / 2 : limit);
}

struct figures {
    uint32_t count, sorted[DEGRADED_NEIGHBOURS + 1];
};

static void add_figure(struct figures *f, uint32_t figure)
{
    uint32_t at = f->count++;

    ASSERT(at <= DEGRADED_NEIGHBOURS);
    for (; at > 0 && f->sorted[at - 1] > figure; at--)
        f->sorted[at] = f->sorted[at - 1];
    f->sorted[at] = figure;
}

static uint32_t lower_median(const struct figures *f)
{
    return f->count > 0 ? f->sorted[(f->count - 1) / 2] : 0;
}

/* The disk. Only probes compare like with like, because the nodes' loads differ. */

static void judge_disk(struct degraded *d, const struct degraded_sample *s, uint32_t elapsed_ms)
{
    uint32_t probe_ms = d->probing ? (uint32_t)min_u64(s->probe_sync_ms, SYNC_MAX_MS) : 0;
    uint32_t sync_ms = (uint32_t)clamp_u64(s->log_sync_ms, probe_ms, SYNC_MAX_MS);
    bool is_known = degraded_state_is_avoided(&d->disk), is_asked = false;
    struct figures others = {0};

    for (uint16_t i = 0; i < d->neighbour_count; i++) {
        const struct degraded_peer *p = &d->peers[d->neighbours[i]];

        is_asked |= p->last.disk_suspected && degraded_within(d, p->heard_ms, DEGRADED_SILENT_MS);
        if (p->last.probing && degraded_within(d, p->heard_ms, DEGRADED_FRESH_MS))
            add_figure(&others, p->last.sync_ms);
    }
    /* With the upper median, an outlier is slower than a majority. */
    uint32_t baseline_ms = others.sorted[others.count / 2];
    enum degraded_evidence evidence =
        !is_outlier(slow_sync_ms, sync_ms, baseline_ms, is_known)            ? EVIDENCE_GOOD
        : others.count == 0                                                  ? EVIDENCE_NONE
        : is_known || is_outlier(slow_sync_ms, probe_ms, baseline_ms, false) ? EVIDENCE_BAD
                                                                             : EVIDENCE_WEAK;

    degraded_state_advance(&d->disk, evidence, elapsed_ms);
    /* The peak fades slowly, because a stall of all disks does not end everywhere at once. */
    d->peak_sync_ms = (uint32_t)max_u64(sync_ms, d->peak_sync_ms * 7 / 8);
    /* A hung disk can block a worker in write(), before it has begun a sync. */
    d->disk_suspected =
        sync_ms >= slow_sync_ms.floor || s->worker_stalled || d->disk.stage != DEGRADED_HEALTHY;
    if (COORD_BUG(DEGRADED_UNPROBED) && is_known)
        d->disk_suspected = false;
    d->probing = d->disk_suspected || is_asked;
}

/* The links. Each figure is the worse of the two ends', so both ends come to the same conclusion. */

static uint32_t losses_of(const struct degraded_peer *p)
{
    return (uint32_t)max_u64(degraded_meter_losses(&p->meter), p->last.losses);
}

/* A process that waits for a CPU reads its heartbeats late. */
static uint32_t delay_of(const struct degraded *d, const struct degraded_peer *p)
{
    uint64_t delay_ms = max_u64(degraded_meter_delay_ms(&p->meter), p->last.delay_ms);
    uint64_t lag_ms =
        COORD_BUG(DEGRADED_LAG_IS_DELAY) ? 0 : 2 * ((uint64_t)d->lag_ms + p->last.lag_ms);

    return (uint32_t)(delay_ms - min_u64(delay_ms, lag_ms));
}

static bool is_measured(const struct degraded *d, uint16_t member)
{
    return d->view->members[member].state < MEMBER_FAULTY &&
           degraded_within(d, d->peers[member].heard_ms, DEGRADED_REPORT_MS);
}

static void report_link(struct degraded_report *r, uint16_t member)
{
    r->bad_links[member / 8] |= (uint8_t)(1u << member % 8);
}

/* The baseline is the median node's median link, which a minority of bad nodes cannot move. */
static void find_poor_links(struct degraded *d, struct degraded_report *own)
{
    struct figures own_losses = {0}, own_delays = {0}, losses = {0}, delays = {0};
    bool is_known = d->has_poor_link;

    for (uint16_t i = 0; i < d->neighbour_count; i++) {
        const struct degraded_peer *p = &d->peers[d->neighbours[i]];

        if (!is_measured(d, d->neighbours[i]))
            continue;
        add_figure(&own_losses, losses_of(p));
        add_figure(&own_delays, delay_of(d, p));
        add_figure(&losses, p->last.median_losses);
        add_figure(&delays, p->last.median_delay_ms);
    }
    d->median_losses = lower_median(&own_losses);
    d->median_delay_ms = lower_median(&own_delays);
    add_figure(&losses, d->median_losses);
    add_figure(&delays, d->median_delay_ms);
    d->has_poor_link = false;
    for (uint16_t i = 0; i < d->neighbour_count; i++) {
        const struct degraded_peer *p = &d->peers[d->neighbours[i]];

        if (is_measured(d, d->neighbours[i]) &&
            (is_outlier(many_losses, losses_of(p), lower_median(&losses), is_known) ||
             is_outlier(long_delay_ms, delay_of(d, p), lower_median(&delays), is_known))) {
            report_link(own, d->neighbours[i]);
            d->has_poor_link = true;
        }
    }
}

/* The workers' links decide, because a firewall may block only datagrams, or only connections. */
static void find_broken_links(struct degraded *d, const struct degraded_sample *s,
                              uint32_t elapsed_ms, struct degraded_report *own)
{
    for (uint16_t i = 0; i < d->view->member_count; i++) {
        struct degraded_peer *p = &d->peers[i];
        bool is_silent =
            p->answered_ms != 0 && !degraded_within(d, p->answered_ms, DEGRADED_SILENT_MS);

        if (i == d->view->self || d->view->members[i].state >= MEMBER_FAULTY)
            p->unreachable_ms = 0;
        else if (!s->unreachable[i])
            p->unreachable_ms -= (uint32_t)min_u64(p->unreachable_ms, elapsed_ms);
        else
            p->unreachable_ms =
                (uint32_t)clamp_u64(p->unreachable_ms + elapsed_ms, is_silent ? RECONNECT_MS : 0,
                                    RECONNECT_MS + DEGRADED_SILENT_MS);
        if (p->unreachable_ms >= RECONNECT_MS)
            report_link(own, i);
    }
}

bool degraded_neighbour_reaches(const struct degraded *d, uint16_t remote)
{
    for (uint16_t i = 0; i < d->neighbour_count; i++) {
        const struct degraded_peer *p = &d->peers[d->neighbours[i]];

        if (degraded_within(d, p->report_ms, DEGRADED_SILENT_MS) &&
            !degraded_report_has_link(&p->report, remote))
            return true;
    }
    return false;
}

/* No heartbeats cross between data centres. A neighbour that reaches the remote member shows that only the link is broken.
 * That evidence is weak, because nodes notice the start and the end of a cut seconds apart. */
static void judge_remote_links(struct degraded *d, const struct degraded_sample *s,
                               uint32_t elapsed_ms, struct degraded_report *own)
{
    for (uint16_t i = d->view->member_count; i < ring_node_count(d->view); i++) {
        enum member_state state = d->view->members[i].state;
        bool is_broken =
            s->unreachable[i] && state < MEMBER_FAULTY && degraded_neighbour_reaches(d, i);

        if (state != MEMBER_LEFT && (s->unreachable[i] || s->no_worker_runs))
            report_link(own, i);
        degraded_state_advance(&d->peers[i].remote_link, is_broken ? EVIDENCE_WEAK : EVIDENCE_GOOD,
                               elapsed_ms);
    }
}

static bool has_bad_remote_link(const struct degraded *d)
{
    for (uint16_t i = d->view->member_count; i < ring_node_count(d->view); i++)
        if (d->peers[i].remote_link.stage == DEGRADED_CONFIRMED)
            return true;
    return false;
}

static bool any_local_link_is_bad(const struct degraded *d)
{
    for (uint16_t a = 0; a < d->view->member_count; a++)
        for (uint16_t b = 0; d->causes[a] == DEGRADED_LINK && b < a; b++)
            if (d->causes[b] == DEGRADED_LINK && degraded_link_is_bad(d, a, b))
                return true;
    return false;
}

/* A node that is dead, frozen or cut off cannot agree. So such a node does not make the others look bad. */
static bool is_agreed(const struct degraded *d, const struct degraded_report *own, uint16_t member)
{
    return degraded_report_has_link(own, member) &&
           (degraded_link_is_reported(d, member, d->view->self) ||
            COORD_BUG(DEGRADED_ONE_END_SUFFICES));
}

static void judge_links(struct degraded *d, uint32_t elapsed_ms, struct degraded_report *own)
{
    unsigned unusable = 0, agreed = 0;
    /* Local clients go first: this node may be the only voter that both ends of a local link reach. */
    bool is_end = has_bad_remote_link(d) && !any_local_link_is_bad(d);

    for (uint16_t i = 0; i < d->neighbour_count; i++) {
        uint16_t member = d->neighbours[i];

        unusable += degraded_report_has_link(own, member) ||
                    d->view->members[member].state == MEMBER_FAULTY;
        agreed += is_agreed(d, own, member);
    }
    degraded_state_advance(
        &d->network, 2 * agreed > d->neighbour_count ? EVIDENCE_BAD : EVIDENCE_GOOD, elapsed_ms);
    own->isolated = 2 * unusable > d->neighbour_count || degraded_state_is_avoided(&d->network);
    for (uint16_t i = 0; i < d->view->member_count; i++)
        is_end |= is_agreed(d, own, i) && (own->isolated || !degraded_report_of(d, i)->isolated ||
                                           COORD_BUG(DEGRADED_BLAMES_BOTH_ENDS));
    degraded_state_advance(&d->link, is_end ? EVIDENCE_BAD : EVIDENCE_GOOD, elapsed_ms);
}

/* Beside a bad link between two others, this node may be the only voter that both reach. */
static bool is_needed(const struct degraded *d)
{
    unsigned ends = 0;

    for (uint16_t i = 0; i < d->view->member_count; i++) {
        const struct degraded_report *r = degraded_report_of(d, i);

        ends += i != d->view->self && r->cause == DEGRADED_LINK && !r->recovering;
    }
    return ends >= 2;
}

void degraded_judge_self(struct degraded *d, const struct degraded_sample *sample,
                         uint32_t elapsed_ms)
{
    struct degraded_state *states[] = {
        [DEGRADED_LINK] = &d->link, [DEGRADED_NETWORK] = &d->network, [DEGRADED_DISK] = &d->disk};
    struct degraded_report own = {.version = d->first_version + d->ticks};

    judge_disk(d, sample, elapsed_ms);
    find_poor_links(d, &own);
    find_broken_links(d, sample, elapsed_ms, &own);
    judge_remote_links(d, sample, elapsed_ms, &own);
    judge_links(d, elapsed_ms, &own);
    for (enum degraded_cause cause = DEGRADED_LINK; cause <= DEGRADED_DISK; cause++) {
        if (states[cause]->stage == DEGRADED_RECOVERING && is_needed(d))
            states[cause]->wait_ms = DEGRADED_FIRST_WAIT_MS;
        if (!degraded_state_is_avoided(states[cause]))
            continue;
        own.cause = cause;
        own.recovering = states[cause]->stage == DEGRADED_RECOVERING;
    }
    d->peers[d->view->self].report = own;
    d->peers[d->view->self].report_ms = d->now_ms;
}

/* The heartbeats between neighbours, and the reports that they carry. The sender's own report comes first.
 *
 *   offset size field
 *   0      1    the member that wrote the report
 *   1      1    enum degraded_cause
 *   2      1    1: recovering, 2: isolated
 *   3      8    version, little-endian
 *   11     32   a bit for each member to which its link is bad */
#include "core/degraded/degraded_impl.h"

#include "base/err.h"
#include "base/varint.h"

#include <string.h>

enum {
    AT_MEMBER = 0,
    AT_CAUSE = 1,
    AT_FLAGS = 2,
    AT_VERSION = 3,
    AT_LINKS = 11,
    REPORT_BYTES = 43
};
enum { FLAG_RECOVERING = 1, FLAG_ISOLATED = 2 };

#define REPORTS_MAX 24 /* in one datagram; more take turns */

/* After a loss, each tick sends so many heartbeats, which measures the rate of loss within seconds. */
#define BURST 8

/* A silent neighbour gets a heartbeat in one of so many ticks. It may be frozen, and SWIM needs its socket buffer. */
#define SILENT_TICKS 5

static_assert(LIMIT_MEMBERS <= 8 * (REPORT_BYTES - AT_LINKS), "a report has a bit for each member");
static_assert(REPORTS_MAX * REPORT_BYTES + 256 <= LIMIT_DATAGRAM, "a heartbeat fits a datagram");

static void encode_report(const struct degraded *d, uint16_t member, uint8_t out[REPORT_BYTES])
{
    const struct degraded_report *r = &d->peers[member].report;

    out[AT_MEMBER] = (uint8_t)member;
    out[AT_CAUSE] = (uint8_t)r->cause;
    out[AT_FLAGS] = (r->recovering ? FLAG_RECOVERING : 0) | (r->isolated ? FLAG_ISOLATED : 0);
    store_le64(out + AT_VERSION, r->version);
    memcpy(out + AT_LINKS, r->bad_links, sizeof r->bad_links);
}

static struct slice encode_reports(struct degraded *d, uint8_t out[REPORTS_MAX * REPORT_BYTES])
{
    size_t count = 1;

    encode_report(d, d->view->self, out);
    for (uint16_t i = 0; i < d->view->member_count && count < REPORTS_MAX; i++) {
        d->next_relayed = (uint16_t)((d->next_relayed + 1) % d->view->member_count);
        if (d->now_ms < d->peers[d->next_relayed].relay_until_ms &&
            !COORD_BUG(DEGRADED_NOT_RELAYED))
            encode_report(d, d->next_relayed, out + count++ * REPORT_BYTES);
    }
    return slice_of(out, count * REPORT_BYTES);
}

static bool has_losses(const struct degraded *d)
{
    for (uint16_t i = 0; i < d->neighbour_count; i++) {
        const struct degraded_peer *p = &d->peers[d->neighbours[i]];

        if (degraded_within(d, p->answered_ms, DEGRADED_SILENT_MS) &&
            (p->last.losses > 0 || degraded_meter_losses(&p->meter) > 0))
            return true;
    }
    return false;
}

void degraded_heartbeat_send_all(struct degraded *d)
{
    uint8_t reports[REPORTS_MAX * REPORT_BYTES];
    struct gossip g = {GOSSIP_HEARTBEAT, .u.HEARTBEAT = {.from = (uint8_t)d->view->self,
                                                         .sent_ms = d->tick_ms,
                                                         .lag_ms = d->lag_ms,
                                                         .median_losses = d->median_losses,
                                                         .median_delay_ms = d->median_delay_ms,
                                                         .sync_ms = d->peak_sync_ms,
                                                         .probing = d->probing,
                                                         .disk_suspected = d->disk_suspected,
                                                         .reports = encode_reports(d, reports)}};
    struct gossip_HEARTBEAT *m = &g.u.HEARTBEAT;
    /* All links get the burst, so that their figures stay comparable. */
    unsigned burst = has_losses(d) ? BURST : 1;

    for (uint16_t i = 0; i < d->neighbour_count; i++) {
        struct degraded_peer *p = &d->peers[d->neighbours[i]];
        unsigned count = p->echo_due ? burst
                                     : degraded_within(d, p->heard_ms, DEGRADED_SILENT_MS) ||
                                           d->ticks % SILENT_TICKS == 1;

        m->to = (uint8_t)d->neighbours[i];
        m->echo_ms = p->echo_due ? d->tick_ms + p->echo_offset_ms : 0;
        m->losses = degraded_meter_losses(&p->meter);
        m->delay_ms = degraded_meter_delay_ms(&p->meter);
        p->echo_due = false;
        for (; count > 0; count--) {
            m->sequence = d->first_sequence + ++p->sent;
            d->host.send(d->host.arg, d->neighbours[i], &g);
        }
    }
}

/* Only its neighbours need to know which remote members a node misses. */
static bool names_local_link(const struct degraded *d, const struct degraded_report *r)
{
    for (uint16_t i = 0; i < d->view->member_count; i++)
        if (degraded_report_has_link(r, i))
            return true;
    return false;
}

static void take_report(struct degraded *d, const uint8_t in[REPORT_BYTES])
{
    uint64_t version = load_le64(in + AT_VERSION);

    if (in[AT_MEMBER] >= d->view->member_count || in[AT_MEMBER] == d->view->self)
        return;
    struct degraded_peer *p = &d->peers[in[AT_MEMBER]];

    /* A version falls if its author restarts with an earlier clock. No old copy is relayed for this long. */
    if (version == p->report.version ||
        (version < p->report.version &&
         degraded_within(d, p->report_ms, 2 * (uint64_t)DEGRADED_REPORT_MS)))
        return;
    p->report = (struct degraded_report){.version = version,
                                         .cause = in[AT_CAUSE],
                                         .recovering = in[AT_FLAGS] & FLAG_RECOVERING,
                                         .isolated = in[AT_FLAGS] & FLAG_ISOLATED};
    memcpy(p->report.bad_links, in + AT_LINKS, sizeof p->report.bad_links);
    p->report_ms = d->now_ms;
    /* A report without a fault is relayed only to replace one with a fault. */
    if (p->report.cause != DEGRADED_NO || names_local_link(d, &p->report))
        p->relay_until_ms = d->now_ms + DEGRADED_REPORT_MS;
}

static void take_echo(const struct degraded *d, struct degraded_peer *p, uint64_t echo_ms,
                      uint64_t clock_ms)
{
    /* After an outage, the workers reconnect at different times. */
    if (!degraded_within(d, p->answered_ms, DEGRADED_SILENT_MS) &&
        !COORD_BUG(DEGRADED_WHILE_RECONNECTING))
        p->unreachable_ms = 0;
    p->answered_ms = d->now_ms;
    /* Both clocks are rounded. A later echo is from before a reboot. */
    if (echo_ms <= clock_ms + 1)
        degraded_meter_add_round_trip(&p->meter,
                                      (uint32_t)min_u64(clock_ms + 1 - echo_ms, UINT32_MAX));
}

int degraded_heartbeat_take(struct degraded *d, uint16_t member, const struct gossip_HEARTBEAT *m,
                            uint64_t clock_ms)
{
    struct degraded_peer *p = &d->peers[member];

    if (m->sequence == 0 || m->reports.len % REPORT_BYTES != 0)
        return -ERR_FORMAT;
    for (size_t at = 0; at < m->reports.len; at += REPORT_BYTES)
        if (m->reports.data[at + AT_CAUSE] > DEGRADED_DISK)
            return -ERR_FORMAT;
    degraded_meter_add_arrival(&p->meter, m->sequence);
    /* An overtaken heartbeat, and the rest of a burst, only measure the loss. */
    if (m->sequence != p->meter.heartbeats.sequence || m->sent_ms == p->last.sent_ms)
        return 0;
    p->last = *m;
    p->last.reports = slice_of(NULL, 0);
    p->heard_ms = d->now_ms;
    p->echo_offset_ms = m->sent_ms - clock_ms;
    p->echo_due = true;
    if (m->echo_ms != 0)
        take_echo(d, p, m->echo_ms, clock_ms);
    for (size_t at = 0; at < m->reports.len; at += REPORT_BYTES)
        take_report(d, m->reports.data + at);
    return 0;
}

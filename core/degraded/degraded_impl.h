/* What the files of the detector share. */
#ifndef CLOCKWISE_CORE_DEGRADED_DEGRADED_IMPL_H
#define CLOCKWISE_CORE_DEGRADED_DEGRADED_IMPL_H

#include "base/check.h"
#include "base/number.h"
#include "core/degraded/degraded.h"
#include "core/planted.h"

#define DEGRADED_FRESH_MS  400u  /* a neighbour's figures are current for so long */
#define DEGRADED_SILENT_MS 1000u /* without a heartbeat, or without an echo */
#define DEGRADED_REPORT_MS 5000u /* a report expires */

static inline bool degraded_within(const struct degraded *d, uint64_t then_ms, uint64_t span_ms)
{
    ASSERT(then_ms <= d->now_ms);
    return then_ms != 0 && d->now_ms - then_ms < span_ms;
}

static inline bool degraded_report_has_link(const struct degraded_report *r, uint16_t member)
{
    return r->bad_links[member / 8] >> member % 8 & 1;
}

/* The member's current report. That of a member which is down or has not reported is empty. */
static inline const struct degraded_report *degraded_report_of(const struct degraded *d,
                                                               uint16_t member)
{
    static const struct degraded_report empty;

    ASSERT(member < LIMIT_MEMBERS);
    const struct degraded_peer *p = &d->peers[member];

    return member < d->view->member_count && d->view->members[member].state < MEMBER_FAULTY &&
                   degraded_within(d, p->report_ms, DEGRADED_REPORT_MS)
               ? &p->report
               : &empty;
}

static inline bool degraded_link_is_reported(const struct degraded *d, uint16_t by, uint16_t to)
{
    return degraded_report_has_link(degraded_report_of(d, by), to);
}

bool degraded_neighbour_reaches(const struct degraded *d, uint16_t remote);

/* Advance this node's states, and renew its report. */
void degraded_judge_self(struct degraded *d, const struct degraded_sample *sample,
                         uint32_t elapsed_ms);

void degraded_heartbeat_send_all(struct degraded *d);
int degraded_heartbeat_take(struct degraded *d, uint16_t member, const struct gossip_HEARTBEAT *m,
                            uint64_t clock_ms);

#endif

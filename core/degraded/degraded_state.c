/* When a fault counts, and when its node returns. See degraded_state.h. */
#include "core/degraded/degraded_state.h"

#include "base/check.h"
#include "base/number.h"
#include "core/planted.h"

#define WEAK_DIVISOR 5

static void confirm(struct degraded_state *s)
{
    uint64_t factor = COORD_BUG(DEGRADED_WAIT_CONSTANT) ? 1 : 2;

    if (!degraded_state_is_avoided(s))
        s->wait_ms =
            (uint32_t)clamp_u64(factor * s->wait_ms, DEGRADED_FIRST_WAIT_MS, DEGRADED_LAST_WAIT_MS);
    s->stage = DEGRADED_CONFIRMED;
    s->bad_ms = DEGRADED_CONFIRM_MS;
    s->good_ms = 0;
}

static void worsen(struct degraded_state *s, uint32_t by_ms)
{
    s->bad_ms += by_ms;
    if (s->bad_ms >= DEGRADED_CONFIRM_MS || COORD_BUG(DEGRADED_AT_FIRST_SIGN))
        confirm(s);
    else if (s->stage == DEGRADED_HEALTHY)
        s->stage = DEGRADED_SUSPECTED;
}

static void improve(struct degraded_state *s, uint32_t by_ms)
{
    s->bad_ms -= (uint32_t)min_u64(s->bad_ms, by_ms);
    s->good_ms = (uint32_t)min_u64(s->good_ms + by_ms, DEGRADED_RELAPSE_MS);
    if (s->bad_ms > 0) {
        if (s->stage == DEGRADED_CONFIRMED)
            s->good_ms = 0;
        return;
    }
    switch (s->stage) {
    case DEGRADED_HEALTHY:
        if (s->good_ms == DEGRADED_RELAPSE_MS)
            s->wait_ms = 0;
        break;
    case DEGRADED_SUSPECTED:
        s->stage = DEGRADED_HEALTHY;
        break;
    case DEGRADED_CONFIRMED:
        s->stage = DEGRADED_RECOVERING;
        break;
    case DEGRADED_RECOVERING:
        if (s->good_ms >= s->wait_ms)
            *s = (struct degraded_state){.stage = DEGRADED_HEALTHY, .wait_ms = s->wait_ms};
        break;
    }
}

void degraded_state_advance(struct degraded_state *s, enum degraded_evidence evidence,
                            uint32_t elapsed_ms)
{
    if (evidence == EVIDENCE_GOOD)
        improve(s, elapsed_ms);
    else if (evidence != EVIDENCE_NONE)
        worsen(s, evidence == EVIDENCE_WEAK ? elapsed_ms / WEAK_DIVISOR : elapsed_ms);
    ASSERT(s->bad_ms <= DEGRADED_CONFIRM_MS && (s->stage != DEGRADED_HEALTHY || s->bad_ms == 0));
    ASSERT(!degraded_state_is_avoided(s) || s->wait_ms >= DEGRADED_FIRST_WAIT_MS);
}

/* The hysteresis for one cause of degradation. Pure.
 *
 *              bad               bad for long enough                good
 *     HEALTHY ─────► SUSPECTED ───────────────────────► CONFIRMED ───────► RECOVERING
 *       ▲  ▲───good────┘                                    ▲──bad for long enough─┤
 *       └─────────────────────────────good for wait_ms─────────────────────────────┘
 *
 * Bad evidence fills a leaky bucket, and good evidence drains it. So a fault counts if it is present most of the time. */
#ifndef CLOCKWISE_CORE_DEGRADED_DEGRADED_STATE_H
#define CLOCKWISE_CORE_DEGRADED_DEGRADED_STATE_H

#include <stdint.h>

#define DEGRADED_CONFIRM_MS    1000u
#define DEGRADED_FIRST_WAIT_MS 5000u
#define DEGRADED_LAST_WAIT_MS  320000u
#define DEGRADED_RELAPSE_MS    600000u /* a fault that returns within this time doubles the wait */

enum degraded_stage {
    DEGRADED_HEALTHY,
    DEGRADED_SUSPECTED,
    DEGRADED_CONFIRMED,
    DEGRADED_RECOVERING
};

enum degraded_evidence {
    EVIDENCE_GOOD,
    EVIDENCE_NONE, /* there is nothing to compare with, so the state stays */
    EVIDENCE_WEAK, /* load could explain it, so it must last five times as long */
    EVIDENCE_BAD
};

/* All zero: healthy. */
struct degraded_state {
    enum degraded_stage stage;
    uint32_t bad_ms;  /* the bucket */
    uint32_t good_ms; /* since the fault was last confirmed, or since the return */
    uint32_t wait_ms; /* 0: the next fault is no relapse */
};

/* The evidence covers the last elapsed_ms. */
void degraded_state_advance(struct degraded_state *s, enum degraded_evidence evidence,
                            uint32_t elapsed_ms);

static inline bool degraded_state_is_avoided(const struct degraded_state *s)
{
    return s->stage >= DEGRADED_CONFIRMED;
}

#endif

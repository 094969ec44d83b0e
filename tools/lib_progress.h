/* Progress reports and rate limits for subcommands that run for long. Progress goes to standard
 * error: as a bar on a terminal, and otherwise as a plain line every few seconds. */
#ifndef CLOCKWISE_TOOLS_LIB_PROGRESS_H
#define CLOCKWISE_TOOLS_LIB_PROGRESS_H

#include "base/token_bucket.h"

#include <stdint.h>

struct progress {
    /* The caller updates these, then calls progress_show(). */
    const char *label;
    const char *bytes_only; /* for work without keys: the word after the bytes, such as "freed" */
    const char *text;       /* if set, it replaces the figures and the bar */
    uint64_t keys, bytes;
    uint64_t done, total; /* in any one unit; total 0: unknown */
    uint64_t done_before; /* of `done`, when the reports began */

    uint64_t started_us, next_us;
    bool quiet, terminal, drawn;
};

void progress_start(struct progress *p, const char *label, bool quiet);

/* The same without a bar, for one of several threads. */
void progress_start_lines(struct progress *p, const char *label, bool quiet);

/* Reports if a report is due. It costs one reading of the clock otherwise. */
void progress_show(struct progress *p);

/* Erases the bar. Call it before printing anything else, and at the end. */
void progress_clear(struct progress *p);

double progress_seconds(const struct progress *p);

/* A rate limit. Initialize it as {.per_second = N}; 0 means no limit. */
struct throttle {
    uint64_t per_second;
    struct token_bucket bucket;
};

/* Charges `amount`, and sleeps while the caller is ahead of the rate. A signal ends the sleep.
 * Idle time earns credit for at most 0.1 s. */
void throttle_charge(struct throttle *t, uint64_t amount);

#endif

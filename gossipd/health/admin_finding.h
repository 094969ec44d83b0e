/* Collects the reasons for a verdict. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_ADMIN_FINDING_H
#define CLOCKWISE_GOSSIPD_HEALTH_ADMIN_FINDING_H

#include "gossipd/health/admin_health.h"

#define NAMES_SHOWN 3
#define NAMES_TEXT  (NAMES_SHOWN * (LIMIT_NAME + 2) + 32)

enum { SAFE = false, UNSAFE = true };

/* The members that a finding is about. All zero at first. */
struct names {
    unsigned count;
    const char *name[NAMES_SHOWN];
    char text[NAMES_TEXT];
};

/* Raises the verdict. The text is dropped if there are HEALTH_FINDINGS already. */
__attribute__((format(printf, 4, 5))) void admin_finding_add(struct health *h,
                                                             enum health_verdict verdict,
                                                             bool unsafe, const char *format, ...);

/* Add a name, which is borrowed. */
void admin_finding_name(struct names *n, const char *name);

/* "a", "a and b", "a, b and c", "a, b, c and 4 more". */
const char *admin_finding_names(struct names *n);

/* A key as redis-cli would show it, with "..." if it is `cut` or does not fit. Returns `out`. */
const char *admin_finding_quote(struct slice key, bool cut, char *out, size_t size);

/* A reason that applies to the named members, if there are any. */
void admin_finding_add_members(struct health *h, struct names *n, const char *singular,
                               const char *plural);

#endif

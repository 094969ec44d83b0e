/* The bodies of /status.json, /healthz and /readyz. Runs in httpd. */
#ifndef CLOCKWISE_HTTPD_STATUS_H
#define CLOCKWISE_HTTPD_STATUS_H

#include "httpd/history.h"

/* The object of `clockwise --json cluster status`, plus the members "node", "ring" and "history". If the
 * verdict is UNKNOWN, only "verdict", "reasons" and "notes" remain of the cluster's status. */
void status_json(const struct snapshot *s, const struct history *h, FILE *out);

/* Both print the answer and return whether the check has passed. */
bool status_liveness(const struct snapshot *s, FILE *out);
bool status_readiness(const struct snapshot *s, uint32_t database, FILE *out);

#endif

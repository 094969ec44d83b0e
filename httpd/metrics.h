/* /metrics, in Prometheus's text format 0.0.4. Runs in httpd. */
#ifndef CLOCKWISE_HTTPD_METRICS_H
#define CLOCKWISE_HTTPD_METRICS_H

#include "httpd/snapshot.h"

/* Prints every family. One whose source is not running, or is out of date, has no samples. */
void metrics_print(const struct snapshot *s, FILE *out);

#endif

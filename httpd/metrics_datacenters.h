/* The metrics about data centres. They have no samples in a cluster with one. Runs in httpd. */
#ifndef CLOCKWISE_HTTPD_METRICS_DATACENTERS_H
#define CLOCKWISE_HTTPD_METRICS_DATACENTERS_H

#include "httpd/exposition.h"
#include "httpd/snapshot.h"

void metrics_datacenters_print(struct exposition *e, const struct snapshot *s);

#endif

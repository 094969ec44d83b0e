/* Findings about TLS certificates that expire. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_ADMIN_CERTIFICATES_H
#define CLOCKWISE_GOSSIPD_HEALTH_ADMIN_CERTIFICATES_H

#include "gossipd/health/admin_health.h"

/* This node's bits of REPORT_CERTIFICATES. */
uint32_t admin_certificates_problems(const struct node_view *node);

void admin_certificates_check(const struct node_view *node, struct health *h);

#endif

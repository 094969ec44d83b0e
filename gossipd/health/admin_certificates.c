/* Judges the expiry of TLS certificates. See admin_certificates.h. */
#include "gossipd/health/admin_certificates.h"

#include "base/clock.h"
#include "base/number.h"
#include "gossipd/health/admin_finding.h"

#include <inttypes.h>
#include <stdio.h>

#define HOUR_S    UINT64_C(3600)
#define DAY_S     (24 * HOUR_S)
#define NOTE_S    (28 * DAY_S)
#define OVERDUE_S (14 * DAY_S)

/* A short-lived certificate is always close to its expiry. It is overdue only in this last part of its life. */
#define OVERDUE_SHARE 6

static uint32_t problem_of(const struct node_certificate *c, uint64_t now_s)
{
    if (c->expires_s == 0 || c->expires_s > now_s + NOTE_S)
        return 0;
    if (c->expires_s <= now_s)
        return REPORT_CERTIFICATE_EXPIRED;
    return c->expires_s - now_s <= min_u64(OVERDUE_S, (c->expires_s - c->starts_s) / OVERDUE_SHARE)
               ? REPORT_CERTIFICATE_OVERDUE
               : REPORT_CERTIFICATE_EXPIRES;
}

uint32_t admin_certificates_problems(const struct node_view *node)
{
    uint32_t problems = 0;

    for (size_t i = 0; i < NODE_CERTIFICATES; i++)
        problems |= problem_of(&node->certificates[i], clock_wall_ms() / 1000);
    return problems;
}

/* After an expiry only the open links work, and a node that restarts cannot open new ones. */
static void add_finding(struct health *h, uint32_t problem, const char *what, const char *nodes,
                        const char *when)
{
    bool expired = problem == REPORT_CERTIFICATE_EXPIRED;

    admin_finding_add(h, problem == REPORT_CERTIFICATE_EXPIRES ? HEALTH_OK : HEALTH_DEGRADED,
                      expired, "%s of %s %s: replace it and reload", what, nodes,
                      expired ? "has expired, so new connections fail" : when);
}

static void check_own(const struct node_view *node, enum node_certificate_kind kind,
                      struct health *h)
{
    static const char *const names[NODE_CERTIFICATES] = {
        "the TLS certificate", "an intermediate TLS certificate", "a CA certificate"};
    uint64_t now_s = clock_wall_ms() / 1000, left_s = node->certificates[kind].expires_s - now_s;
    uint32_t problem = problem_of(&node->certificates[kind], now_s);
    char when[48] = "expires within 2 hours";

    if (left_s >= 2 * DAY_S)
        snprintf(when, sizeof when, "expires in %" PRIu64 " days", left_s / DAY_S);
    else if (left_s >= 2 * HOUR_S)
        snprintf(when, sizeof when, "expires in %" PRIu64 " hours", left_s / HOUR_S);
    if (problem != 0)
        add_finding(h, problem, names[kind], node->name, when);
}

static void check_others(struct health *h, uint32_t problem, const char *when)
{
    struct names names = {0};

    for (uint16_t i = 0; i < h->view.member_count; i++)
        if (i != h->view.self && h->report[i] != NULL && h->report[i]->problems & problem)
            admin_finding_name(&names, h->view.members[i].name);
    if (names.count > 0)
        add_finding(h, problem, "a TLS certificate", admin_finding_names(&names), when);
}

void admin_certificates_check(const struct node_view *node, struct health *h)
{
    for (enum node_certificate_kind kind = 0; kind < NODE_CERTIFICATES; kind++)
        check_own(node, kind, h);
    check_others(h, REPORT_CERTIFICATE_EXPIRED, "");
    check_others(h, REPORT_CERTIFICATE_OVERDUE, "expires within 2 weeks");
    check_others(h, REPORT_CERTIFICATE_EXPIRES, "expires within 4 weeks");
}

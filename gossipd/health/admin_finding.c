/* Findings and their lists of names: see admin_finding.h. Runs in gossipd. */
#include "gossipd/health/admin_finding.h"

#include "base/log.h"

#include <stdio.h>

void admin_finding_add(struct health *h, enum health_verdict verdict, bool unsafe,
                       const char *format, ...)
{
    if (verdict > h->verdict)
        h->verdict = verdict;
    h->safe_to_stop = h->safe_to_stop && !unsafe;
    if (h->count == HEALTH_FINDINGS)
        return;

    struct health_finding *f = &h->finding[h->count++];

    f->verdict = verdict;
    f->unsafe = unsafe;
    FORMAT_ARGUMENTS(f->text, sizeof f->text, format);
}

void admin_finding_name(struct names *n, const char *name)
{
    if (n->count < NAMES_SHOWN)
        n->name[n->count] = name;
    n->count++;
}

const char *admin_finding_names(struct names *n)
{
    size_t len = 0;

    for (unsigned i = 0; i < n->count && i < NAMES_SHOWN; i++) {
        const char *separator = i + 1 == n->count ? " and " : ", ";

        len += (size_t)snprintf(n->text + len, sizeof n->text - len, "%s%.*s",
                                i == 0 ? "" : separator, LIMIT_NAME - 1, n->name[i]);
    }
    if (n->count > NAMES_SHOWN)
        snprintf(n->text + len, sizeof n->text - len, " and %u more", n->count - NAMES_SHOWN);
    return n->text;
}

/* The semicolon separates findings. */
const char *admin_finding_quote(struct slice key, bool cut, char *out, size_t size)
{
    char *at = out;

    *at++ = '"';
    for (; key.len > 0 && (size_t)(at - out) + sizeof "\\xff\"..." <= size; slice_skip(&key, 1)) {
        uint8_t c = key.data[0];

        if (c >= ' ' && c <= '~' && c != '"' && c != '\\' && c != ';')
            *at++ = (char)c;
        else
            at += snprintf(at, 5, "\\x%02x", c);
    }
    snprintf(at, 5, cut || key.len > 0 ? "\"..." : "\"");
    return out;
}

void admin_finding_add_members(struct health *h, struct names *n, const char *singular,
                               const char *plural)
{
    if (n->count > 0)
        admin_finding_add(h, HEALTH_DEGRADED, UNSAFE, "%s %s", admin_finding_names(n),
                          n->count == 1 ? singular : plural);
}

/* Describes what a recovery point lacks. See point_gaps.h. */
#include "tools/backup/format/point_gaps.h"

#include "base/number.h"
#include "tools/backup/format/point_time.h"

#include <stdio.h>

#define SAME_TIME_MS 1000

static bool is_alike(const struct point_chain *a, const struct point_chain *b)
{
    return a->is_behind == b->is_behind && slice_equal(a->lacks, b->lacks) &&
           a->time_ms < b->time_ms + SAME_TIME_MS && b->time_ms < a->time_ms + SAME_TIME_MS;
}

static void describe(const struct point *p, uint32_t first, uint32_t *chains,
                     char text[POINT_GAP_TEXT])
{
    const struct point_chain *c = &p->chains[first];
    char others[LIMIT_DATABASES * sizeof ", 15"] = "", time[POINT_TIME_TEXT];
    uint64_t time_ms = c->time_ms;

    for (uint32_t database = first + 1; database < p->databases; database++) {
        if (!(*chains & 1u << database) || !is_alike(c, &p->chains[database]))
            continue;
        *chains &= ~(1u << database);
        time_ms = min_u64(time_ms, p->chains[database].time_ms);
        snprintf(others + strlen(others), sizeof ", 15", ", %u", database % LIMIT_DATABASES);
    }
    const char *verb = first >= POINT_SCRIPTS || others[0] != '\0' ? "are" : "is";
    size_t len =
        (size_t)(first >= POINT_SCRIPTS ? snprintf(text, POINT_GAP_TEXT, "the %s",
                                                   first == POINT_USERS ? "users" : "scripts")
                                        : snprintf(text, POINT_GAP_TEXT, "database%s %u%s",
                                                   others[0] != '\0' ? "s" : "", first, others));

    if (c->is_behind)
        len += (size_t)snprintf(text + len, POINT_GAP_TEXT - len, " %s %s%s", verb,
                                time_ms == 0 ? "missing" : "as of ",
                                time_ms == 0 ? "" : point_time_format(time_ms, time));
    if (c->lacks.len > 0)
        snprintf(text + len, POINT_GAP_TEXT - len, "%s may lack %.*s", c->is_behind ? ", and" : "",
                 (int)c->lacks.len, (const char *)c->lacks.data);
}

bool point_gaps_next(const struct point *p, uint32_t *chains, char text[POINT_GAP_TEXT])
{
    for (*chains &= point_chains(p->databases); *chains != 0;) {
        uint32_t chain = (uint32_t)__builtin_ctz(*chains);

        *chains &= *chains - 1;
        if (p->chains[chain].is_behind || p->chains[chain].lacks.len > 0) {
            describe(p, chain, chains, text);
            return true;
        }
    }
    return false;
}

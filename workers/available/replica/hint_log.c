/* See hint_log.h. */
#include "workers/available/replica/hint_log.h"

void hint_log_update(struct hint_log *log, const struct ring_view *view,
                     const struct hint_table *table)
{
    for (uint16_t i = 0; i < view->member_count; i++) {
        const struct member *m = &view->members[i];
        struct hint_backlog *b = &log->backlog[HINT_SITES + i];
        bool pending = table->targets[HINT_SITES + i].count > 0;

        if (pending && !b->open)
            log_limited(&log->begun_lines, LOG_NOTICE,
                        "hinted handoff: storing hints for %s, which has missed writes", m->name);
        else if (!pending && b->open && m->state == MEMBER_LEFT)
            log_limited(&log->ended_lines, LOG_NOTICE,
                        "hinted handoff: no hints remain for %s, which has left the ring", m->name);
        else if (!pending && b->open)
            log_limited(&log->ended_lines, b->expired > 0 ? LOG_WARN : LOG_NOTICE,
                        "hinted handoff: delivered %llu hint%s to %s, %llu expired, none pending",
                        (unsigned long long)b->delivered, b->delivered == 1 ? "" : "s", m->name,
                        (unsigned long long)b->expired);
        if (pending)
            b->open = true;
        else
            *b = (struct hint_backlog){};
    }
}

/* Logs when a worker begins to keep hints for a member, and when none is left. One thread. */
#ifndef CLOCKWISE_WORKERS_HINT_LOG_H
#define CLOCKWISE_WORKERS_HINT_LOG_H

#include "base/log.h"
#include "core/ring/ring.h"
#include "workers/available/replica/hint_table.h"

struct hint_log {
    /* From the first hint for a target until none is left. The caller counts. */
    struct hint_backlog {
        bool open;
        uint64_t delivered, expired;
    } backlog[HINT_TARGETS];
    struct log_limit begun_lines, ended_lines;
};

void hint_log_update(struct hint_log *log, const struct ring_view *view,
                     const struct hint_table *table);

#endif

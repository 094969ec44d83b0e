/* Turns the workers' totals into rates and percentiles: see history.h. Runs in httpd. */
#include "httpd/history.h"

#include "base/clock.h"
#include "base/number.h"

#include <string.h>

static const enum worker_hist hists[HISTORY_OPERATIONS] = {WORKER_HIST_GET, WORKER_HIST_PUT};

static const struct {
    const char *share, *wait;
    enum counter counters[HISTORY_COLD_COUNTERS];
} modes[HISTORY_MODES] = {
    {"available_cold_per_mille",
     "available_cold_wait_us",
     {CTR_available_requests, CTR_available_cold_requests, CTR_available_cold_fetches,
      CTR_available_cold_wait}},
    {"linearizable_cold_per_mille",
     "linearizable_cold_wait_us",
     {CTR_linearizable_requests, CTR_linearizable_cold_requests, CTR_linearizable_cold_fetches,
      CTR_linearizable_cold_wait}},
};

static uint64_t advance(uint64_t *last, uint64_t total)
{
    uint64_t added = total >= *last ? total - *last : total; /* CONFIG RESETSTAT */

    *last = total;
    return added;
}

static void add_latency(struct hist *sum, struct hist *last, const struct hist *live)
{
    struct hist total = {0}, added = {0};

    hist_merge(&total, live);
    hist_difference(&added, &total, last);
    hist_merge(sum, &added);
    memcpy(last, &total, sizeof total);
}

static void add_traffic(struct traffic *sum, struct traffic *last, const struct traffic *live)
{
    struct traffic total = {0};

    traffic_merge(&total, live);
    traffic_merge_since(sum, &total, last);
    memcpy(last, &total, sizeof total);
}

static uint64_t per_second(uint64_t count, uint64_t elapsed_us)
{
    return (count * 1000000 + elapsed_us / 2) / elapsed_us;
}

static struct history_database summarize(const struct traffic *t, uint64_t elapsed_us)
{
    struct history_database d = {.requests = per_second(t->requests, elapsed_us),
                                 .errors = per_second(t->errors, elapsed_us),
                                 .p50_us = traffic_percentile_us(t, 0.5),
                                 .p99_us = traffic_percentile_us(t, 0.99),
                                 .waited_us = per_second(traffic_waited_us(t), elapsed_us)};

    for (enum wait_cause cause = 0; cause < WAIT_CAUSES; cause++)
        d.wait_percent[cause] = traffic_wait_percent(t, cause);
    return d;
}

void history_add(struct history *h, const struct snapshot *s)
{
    struct hist latency[HISTORY_OPERATIONS] = {0};
    struct traffic traffic[LIMIT_DATABASES] = {0};
    uint64_t commands = 0, errors = 0, cold[HISTORY_MODES][HISTORY_COLD_COUNTERS] = {0};
    bool first = h->sampled_us == 0;

    for (uint32_t i = 0; i < s->node.workers; i++) {
        const struct worker_body *w = s->workers[i];
        struct history_worker *last = &h->workers[i];

        if (w == NULL)
            continue;
        uint64_t incarnation = segment_incarnation(&s->worker_segs[i].segment);
        if (last->incarnation != incarnation)
            memset(last, 0, sizeof *last);
        last->incarnation = incarnation;
        commands += advance(&last->commands, counter_get(&w->counters, CTR_commands));
        errors += advance(&last->errors, counter_get(&w->counters, CTR_commands_failed));
        for (unsigned op = 0; op < HISTORY_OPERATIONS; op++)
            add_latency(&latency[op], &last->latency[op], &w->hists[hists[op]].hist);
        for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
            add_traffic(&traffic[db], &last->traffic[db], &w->traffic[db]);
        for (unsigned m = 0; m < HISTORY_MODES; m++)
            for (unsigned c = 0; c < HISTORY_COLD_COUNTERS; c++)
                cold[m][c] +=
                    advance(&last->cold[m][c], counter_get(&w->counters, modes[m].counters[c]));
    }
    uint64_t elapsed_us = advance(&h->sampled_us, s->now_us);
    if (first || elapsed_us == 0)
        return;

    struct history_sample *out = &h->samples[h->count++ % HISTORY_SAMPLES];

    out->time_ms = clock_wall_ms();
    out->commands = per_second(commands, elapsed_us);
    out->errors = per_second(errors, elapsed_us);
    for (unsigned m = 0; m < HISTORY_MODES; m++) {
        const uint64_t *c = cold[m];

        out->cold[m].per_mille =
            min_u64(1000, 1000 * c[HISTORY_COLD_REQUESTS] / max_u64(c[HISTORY_REQUESTS], 1));
        out->cold[m].wait_us = c[HISTORY_WAIT] / max_u64(c[HISTORY_FETCHES], 1);
    }
    for (unsigned op = 0; op < HISTORY_OPERATIONS; op++) {
        out->operations[op].rate = per_second(atomic_load(&latency[op].count), elapsed_us);
        out->operations[op].p50_us = hist_percentile_us(&latency[op], 0.5);
        out->operations[op].p99_us = hist_percentile_us(&latency[op], 0.99);
    }
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        h->databases[db] = summarize(&traffic[db], elapsed_us);
}

void history_json(const struct history *h, struct json *j, const char *name)
{
    json_array(j, name);
    for (uint64_t i = h->count > HISTORY_SAMPLES ? h->count - HISTORY_SAMPLES : 0; i < h->count;
         i++) {
        const struct history_sample *s = &h->samples[i % HISTORY_SAMPLES];

        json_object(j, NULL);
        json_number(j, "time_ms", s->time_ms);
        json_number(j, "commands", s->commands);
        json_number(j, "errors", s->errors);
        json_number(j, "reads", s->operations[HISTORY_READ].rate);
        json_number(j, "read_p50_us", s->operations[HISTORY_READ].p50_us);
        json_number(j, "read_p99_us", s->operations[HISTORY_READ].p99_us);
        json_number(j, "writes", s->operations[HISTORY_WRITE].rate);
        json_number(j, "write_p50_us", s->operations[HISTORY_WRITE].p50_us);
        json_number(j, "write_p99_us", s->operations[HISTORY_WRITE].p99_us);
        for (unsigned m = 0; m < HISTORY_MODES; m++) {
            json_number(j, modes[m].share, s->cold[m].per_mille);
            json_number(j, modes[m].wait, s->cold[m].wait_us);
        }
        json_end(j);
    }
    json_end(j);
}

void history_json_databases(const struct history *h, struct json *j, const char *name)
{
    json_array(j, name);
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        json_object(j, NULL);
        json_number(j, "db", db);
        json_number(j, "requests", h->databases[db].requests);
        json_number(j, "errors", h->databases[db].errors);
        json_number(j, "p50_us", h->databases[db].p50_us);
        json_number(j, "p99_us", h->databases[db].p99_us);
        json_number(j, "waited_us", h->databases[db].waited_us);
        json_object(j, "wait_percent");
        for (enum wait_cause cause = 0; cause < WAIT_CAUSES; cause++)
            json_number(j, wait_cause_name(cause), h->databases[db].wait_percent[cause]);
        json_end(j);
        json_end(j);
    }
    json_end(j);
}

/* This node's rates and latencies during the last two minutes, for the status page. Runs in httpd. */
#ifndef CLOCKWISE_HTTPD_HISTORY_H
#define CLOCKWISE_HTTPD_HISTORY_H

#include "base/json.h"
#include "httpd/snapshot.h"

#define HISTORY_SAMPLES  120
#define HISTORY_EVERY_US 1000000u

enum history_operation { HISTORY_READ, HISTORY_WRITE, HISTORY_OPERATIONS };

/* The available database, and the linearizable ones. */
#define HISTORY_MODES 2

enum history_cold {
    HISTORY_REQUESTS,
    HISTORY_COLD_REQUESTS,
    HISTORY_FETCHES,
    HISTORY_WAIT,
    HISTORY_COLD_COUNTERS
};

struct history_sample {
    uint64_t time_ms;          /* wall clock */
    uint64_t commands, errors; /* per second */
    struct {
        uint64_t rate, p50_us, p99_us;
    } operations[HISTORY_OPERATIONS];
    struct {
        uint64_t per_mille, wait_us;
    } cold[HISTORY_MODES];
};

/* All zero at first. */
struct history {
    uint64_t count, sampled_us;
    struct history_sample samples[HISTORY_SAMPLES]; /* sample i is at i % HISTORY_SAMPLES */
    /* Of the newest sample only. */
    struct history_database {
        uint64_t requests, errors; /* per second */
        uint64_t p50_us, p99_us;
        uint64_t waited_us; /* per second */
        uint32_t wait_percent[WAIT_CAUSES];
    } databases[LIMIT_DATABASES];
    /* The totals of each worker at the last sample. A restarted worker counts from zero. */
    struct history_worker {
        uint64_t incarnation, commands, errors;
        uint64_t cold[HISTORY_MODES][HISTORY_COLD_COUNTERS];
        struct hist latency[HISTORY_OPERATIONS];
        struct traffic traffic[LIMIT_DATABASES];
    } workers[LIMIT_WORKERS];
};

/* Adds a sample for the time since the last call. The first call only notes the totals. */
void history_add(struct history *h, const struct snapshot *s);

/* An array of the samples, oldest first. */
void history_json(const struct history *h, struct json *j, const char *name);

/* An array, indexed by database, of the rates and latencies in the newest sample. */
void history_json_databases(const struct history *h, struct json *j, const char *name);

#endif

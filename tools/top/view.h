/* What `clockwise top` shows: the difference between two samples of a node's shared memory. */
#ifndef CLOCKWISE_TOOLS_TOP_VIEW_H
#define CLOCKWISE_TOOLS_TOP_VIEW_H

#include "tools/lib_dump.h"

/* The lines of a frame that start with this name a problem. */
#define VIEW_PROBLEM "! "

struct view_worker {
    uint64_t incarnation; /* 0: the worker has no segment */
    uint64_t counters[COUNTER_COUNT];
    struct hist hists[WORKER_HIST_COUNT];
    struct traffic traffic[LIMIT_DATABASES];
};

struct view_sample {
    uint64_t mono_us;
    struct view_worker workers[LIMIT_WORKERS];
    uint8_t dcs; /* see dump_datacenters() */
    uint64_t datacenter_ids[LIMIT_DATACENTERS];
    struct datacenter_stats datacenters[LIMIT_DATACENTERS];
    uint64_t requests[GROUP_NUMBERS]; /* that this node's replica of each shard has executed */
};

void view_take_sample(const struct dump *d, struct view_sample *sample);

/* Prints one frame. `now` is the sample of `d`. */
void view_print(const struct dump *d, const struct view_sample *before,
                const struct view_sample *now, FILE *out);

#endif

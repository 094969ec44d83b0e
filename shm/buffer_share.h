/* Divides the memory for write buffers among a node's workers and their two storage engines.
 *
 * At rest the vnodes have write_buffer_total and the groups half as much, divided evenly by worker. Each share keeps a
 * quarter of that. The rest follows the bytes written in the last seconds, but no engine exceeds write_buffer_total.
 *
 * A share grows only into memory that no other share has reserved. It shrinks as flushes free its memory. So a worker that
 * stalls or dies keeps its reservation, and the sum stays bounded. Nothing here blocks. */
#ifndef CLOCKWISE_SHM_BUFFER_SHARE_H
#define CLOCKWISE_SHM_BUFFER_SHARE_H

#include <stdatomic.h>
#include <stdint.h>

enum buffer_engine { BUFFER_VNODES, BUFFER_GROUPS, BUFFER_ENGINES };

/* One worker's row in shared memory. Only that worker writes it. */
struct buffer_row {
    _Atomic uint64_t reserved[BUFFER_ENGINES]; /* 0: the share at rest */
    _Atomic uint64_t demand[BUFFER_ENGINES];   /* bytes written, with exponential decay */
};

struct buffer_share {
    /* The caller sets these. */
    struct buffer_row *rows; /* one for each worker */
    uint32_t worker, workers;
    enum buffer_engine engine;
    uint64_t total_bytes;  /* write_buffer_total */
    uint64_t growth_bytes; /* no share grows beyond this, unless it is larger at rest */

    uint64_t limit_bytes; /* the result */
    uint64_t written_bytes, updated_us;
};

struct buffer_usage {
    uint64_t written_bytes;   /* since the worker started */
    uint64_t needed_bytes;    /* the limit that the buffered writes would fill */
    uint64_t allocated_bytes; /* with the memory that the engine keeps for reuse */
    uint64_t disk_free_bytes; /* UINT64_MAX: unknown */
};

/* Set the first limit. A restarted worker takes over its predecessor's reservation. */
void buffer_share_start(struct buffer_share *s);

/* Publish the usage and move the limit. Call it about ten times a second while the worker is busy. O(workers). */
void buffer_share_update(struct buffer_share *s, const struct buffer_usage *usage, uint64_t now_us);

#endif

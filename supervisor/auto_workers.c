/* Chooses the number for workers = auto. See auto_workers.h. */
#include "supervisor/auto_workers.h"

#include "base/cpus.h"
#include "base/err.h"
#include "base/number.h"
#include "conf/cgroup.h"
#include "supervisor/descriptors.h"
#include "supervisor/runtime_space.h"

#include <inttypes.h>
#include <stdio.h>

/* Memory for each worker. A busy one takes up to 64 MiB, and the node's buffers take half of a small host. */
enum { AUTO_WORKER_MIB = 128, LEAST_WORKER_MIB = 16 };

/* Returns whether that has changed the number. */
static bool lower_to(struct conf *c, uint64_t most)
{
    uint64_t *buffers = &c->storage.write_buffer_total_bytes;

    most = max_u64(most, 1);
    if (c->node.workers <= most)
        return false;
    c->node.workers = (uint32_t)most;
    if (c->line[CONF_storage_write_buffer_total] == 0)
        *buffers = clamp_u64(most * CONF_WORKER_BUFFER, c->storage.segment_size_bytes, *buffers);
    return true;
}

static int check_memory(const struct conf *c, uint64_t memory_mib, char text[CONF_ERROR])
{
    uint64_t most = max_u64(memory_mib / LEAST_WORKER_MIB, 1);

    if (c->node.workers <= most)
        return 0;
    snprintf(text, CONF_ERROR,
             "workers = %" PRIu32 " needs at least %" PRIu32
             " MiB of memory, but the host or cgroup has %" PRIu64
             " MiB: add memory, or set workers to auto or to at most %" PRIu64,
             c->node.workers, c->node.workers * LEAST_WORKER_MIB, memory_mib, most);
    return -ERR_NOMEM;
}

int auto_workers_fit(struct conf *c, char text[CONF_ERROR])
{
    uint64_t memory_mib = cgroup_memory_bytes("") >> 20, cpus = cpus_usable();
    char bound[CONF_ERROR - 100];

    text[0] = 0;
    if (c->auto_workers == 0)
        return check_memory(c, memory_mib, text);
    snprintf(bound, sizeof bound, "%s",
             c->node.workers < c->auto_workers  ? "the configured ports leave room for no more"
             : c->node.workers == LIMIT_WORKERS ? "a node can have no more"
                                                : "the cgroup's CPU quota allows no more");
    if (lower_to(c, memory_mib / AUTO_WORKER_MIB))
        snprintf(bound, sizeof bound,
                 "the host or cgroup has %" PRIu64 " MiB of memory, and each worker gets %d MiB",
                 memory_mib, AUTO_WORKER_MIB);
    if (lower_to(c, descriptors_most_workers(c)))
        snprintf(bound, sizeof bound, "the limit of open files (ulimit -Hn) allows no more");
    uint64_t room = runtime_space_available(c), wanted = runtime_space_needed(c);

    /* Fewer workers have larger mailboxes, so the need does not fall steadily. */
    while (runtime_space_needed(c) > room && lower_to(c, c->node.workers - 1))
        snprintf(bound, sizeof bound,
                 "runtime_dir %.200s has room for %" PRIu64 " MiB; give it %" PRIu64
                 " MiB (in a container, with --shm-size)",
                 c->node.runtime_dir, room >> 20, (wanted >> 20) + 2);
    if (c->node.workers < cpus)
        snprintf(text, CONF_ERROR, "workers = auto uses %" PRIu32 " of %" PRIu64 " CPUs: %s",
                 c->node.workers, cpus, bound);
    return 0;
}

void auto_workers_keep(struct conf *fresh, const struct conf *running)
{
    if (fresh->auto_workers != 0 && running->auto_workers != 0)
        lower_to(fresh, running->node.workers);
}

/* Decides whether a sync is shared, and waits for the committer. Runs in workers. See commit_client.h. */
#include "store/commit/commit_client.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/number.h"

#include <inttypes.h>

enum { CREDIT = 8, BUSY_LOGS = 3 };

void commit_client_open(struct commit_client *c, struct commit_area *area, uint32_t worker,
                        uint32_t workers, enum commit_source source)
{
    *c = (struct commit_client){.area = area};
    if (area == NULL)
        return;
    ASSERT(worker < workers);
    c->index = source * workers + worker;
    c->slots = COMMIT_SOURCES * workers;
    c->slot = &area->slots[c->index];
    c->buffer_bytes = commit_area_buffer_bytes(workers);
    c->buffer = area->buffers + c->index * c->buffer_bytes;
    /* The pin goes, but the copies must stay until each log has been recovered. */
    commit_area_seal(area, c->slot->file);
    commit_client_detach(c);
    commit_client_count_sync(c, 0);
}

void commit_client_count_sync(struct commit_client *c, int change)
{
    ASSERT(change >= 0 || c->syncing > 0);
    c->syncing += (uint32_t)change;
    if (c->area != NULL)
        atomic_store_explicit(&c->area->syncing[c->index], (uint8_t)min_u64(c->syncing, BUSY_LOGS),
                              memory_order_relaxed);
}

/* Logs of one slot go into the same batch. Two slots would only take turns at the committer. */
static bool overlaps_others(const struct commit_client *c)
{
    uint32_t logs = 0;

    if (c->syncing > 1)
        return true;
    for (uint32_t i = 0; i < c->slots && logs < BUSY_LOGS; i++)
        logs += atomic_load_explicit(&c->area->syncing[i], memory_order_relaxed);
    return logs >= BUSY_LOGS;
}

bool commit_client_shares(struct commit_client *c, bool worth_a_file)
{
    ASSERT(c->syncing > 0);
    if (c->area == NULL)
        return false;
    c->credit = overlaps_others(c) ? CREDIT : c->credit - (c->credit > 0);
    if (c->credit < CREDIT || c->file != 0)
        return c->credit > 0 && commit_client_is_open(c);
    /* The slot names the file before the check. So the committer cannot delete a file that a log is about to name. */
    c->slot->file = c->file = c->area->open_file;
    if (commit_client_is_open(c))
        return true;
    commit_client_detach(c);
    if (worth_a_file) {
        c->area->overlaps++;
        commit_area_ring(c->area);
    }
    return false;
}

void commit_client_detach(struct commit_client *c)
{
    c->slot->pin = COMMIT_NO_PIN;
    c->slot->file = c->file = 0;
}

uint64_t commit_client_delay_us(const struct commit_client *c)
{
    if (c->credit == 0 || !commit_client_is_open(c))
        return 0;
    uint64_t post_us = c->area->post_us, now_us = clock_mono_us();

    /* The time is an estimate while the committer syncs, so the caller asks again. */
    return post_us > now_us ? min_u64(post_us - now_us, COMMIT_GATHER_MAX_US / 2) : 0;
}

void commit_client_post(const struct commit_client *c, size_t bytes)
{
    ASSERT(c->file != 0 && c->slot->pin != COMMIT_NO_PIN);
    ASSERT(bytes > 0 && bytes <= c->buffer_bytes);
    c->slot->bytes = bytes;
    c->slot->request = c->file;
    commit_area_ring(c->area);
}

bool commit_client_await(const struct commit_client *c)
{
    struct commit_area *a = c->area;

    for (uint64_t started_us = clock_mono_us();;) {
        uint32_t events = a->events;
        uint64_t limit_us = a->timeout_us;

        if (c->slot->request == 0)
            return true;
        if (!commit_client_is_open(c))
            return false;
        if (clock_mono_us() < started_us + limit_us) {
            commit_area_wait(&a->events, events, commit_area_bit(c->index), started_us + limit_us);
        } else if (commit_area_seal(a, c->file)) {
            a->stalls++;
            log_warn("the committer has not synced the commit log for %" PRIu64
                     " ms; the workers sync their own logs for now",
                     limit_us / 1000);
        }
    }
}

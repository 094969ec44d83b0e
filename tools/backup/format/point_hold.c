/* Stores, renews and reads the holds of restores. See point_hold.h. */
#include "tools/backup/format/point_hold.h"

#include "base/clock.h"
#include "base/number.h"
#include "base/text.h"
#include "tools/backup/format/timeline.h"

#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <sys/eventfd.h>
#include <unistd.h>

#define RENEW_MS  120000
#define EXPIRY_MS 3600000

struct name {
    uint64_t point, time_ms, cluster_id, databases;
};

static bool parse_name(const struct storage_file *file, struct name *n)
{
    struct slice rest = slice_str(file->name);

    return slice_equal(text_take_until(&rest, '-'), slice_str("hold")) &&
           text_parse_u64(text_take_until(&rest, '-'), &n->point) &&
           text_parse_u64(text_take_until(&rest, '-'), &n->time_ms) &&
           text_parse_u64(text_take_until(&rest, '-'), &n->cluster_id) &&
           text_parse_u64(rest, &n->databases);
}

/* A hold that cannot be deleted expires. */
static void delete_file(struct point_hold *hold)
{
    storage_delete(
        &(struct storage_folder){&hold->storage, TIMELINE_FOLDER, &hold->file, .count = 1});
}

static bool store(struct point_hold *hold)
{
    struct storage_file fresh = {.obsolete = true};

    snprintf(fresh.name, sizeof fresh.name, "hold-%" PRIu64 "-%" PRIu64 "-%" PRIu64 "-%u",
             hold->point, clock_wall_ms(), hold->cluster_id, hold->databases);
    if (!storage_put_unique(&hold->storage, TIMELINE_FOLDER, fresh.name, slice_str("")))
        return false;
    if (strcmp(fresh.name, hold->file.name) != 0)
        delete_file(hold);
    hold->file = fresh;
    return true;
}

static void *renew(void *arg)
{
    struct point_hold *hold = arg;
    struct pollfd stop = {.fd = hold->stop_fd, .events = POLLIN};

    while (poll(&stop, 1, RENEW_MS) <= 0)
        store(hold);
    return NULL;
}

bool point_hold_take(struct point_hold *hold, const struct storage *s, uint64_t point)
{
    ASSERT(hold->point == 0 && point > 0);
    hold->point = point;
    hold->storage =
        (struct storage){.path = s->path, .remote = s->remote, .retry_for_us = s->retry_for_us};
    if (!store(hold))
        return false;
    hold->stop_fd = eventfd(0, EFD_CLOEXEC);
    hold->has_thread = hold->stop_fd >= 0 && pthread_create(&hold->thread, NULL, renew, hold) == 0;
    if (hold->stop_fd >= 0 && !hold->has_thread)
        close(hold->stop_fd);
    return hold->has_thread || storage_fail(&hold->storage, "", "", "cannot start a thread");
}

void point_hold_close(struct point_hold *hold, bool stays)
{
    if (hold->has_thread) {
        eventfd_write(hold->stop_fd, 1);
        pthread_join(hold->thread, NULL);
        close(hold->stop_fd);
    }
    if (!stays)
        delete_file(hold);
    hold->has_thread = hold->file.obsolete = false;
}

void point_hold_clear(const struct point_hold *hold, struct storage_folder *points)
{
    struct name n;

    for (size_t i = 0; i < points->count; i++)
        points->files[i].obsolete = parse_name(&points->files[i], &n) && n.cluster_id != 0 &&
                                    n.cluster_id == hold->cluster_id &&
                                    (n.databases & ~(uint64_t)hold->databases) == 0;
    storage_delete(points);
}

uint64_t point_hold_find_oldest(struct storage_folder *points)
{
    uint64_t oldest = UINT64_MAX, now_ms = clock_wall_ms();
    struct name n;

    for (size_t i = 0; i < points->count; i++) {
        if (!parse_name(&points->files[i], &n))
            continue;
        points->files[i].obsolete = now_ms >= n.time_ms + EXPIRY_MS;
        if (!points->files[i].obsolete)
            oldest = min_u64(oldest, n.point);
    }
    return oldest;
}

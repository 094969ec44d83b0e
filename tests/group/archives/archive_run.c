/* The course of the run with incremental backups, and its writer. */
#include "tests/group/archives/archives.h"

#define CHAOS_MS       2500
#define HEALTHY_POINTS 4
#define WRITES_MOST    3 /* in flight */

static struct {
    struct archive_point stored;
    bool recovered; /* a forced recovery may tear transactions */
    uint32_t values;
    uint32_t writes_left; /* until the next point, so that a tool with tiny pages catches up */
    struct {
        const struct direct *request;
        uint64_t until_ms;
    } writes[WRITES_MOST];
} run;

static const struct direct *send_write(struct worker *w)
{
    uint32_t key = below(4), other = below(4), value = ++run.values;
    int length = (int)below(3 * (uint64_t)DATA_CHUNK);

    if (world.chaos && world.seed % 3 == 0 && chance(2))
        return direct_send(w, GROUP_WRITE | GROUP_FREES, "FLUSHDB");
    switch (below(12)) {
    case 0:
        return direct_send(w, GROUP_WRITE, "SET s%u %0*u", key, length, value);
    case 1:
        return direct_send(w, GROUP_WRITE, "SETRANGE s%u %d %u", key, length, value);
    case 2:
        return direct_send(w, GROUP_WRITE, "SET e%u %u PX %u", key, value, 1 + below(900));
    case 3:
        return direct_send(w, GROUP_WRITE, "RPUSH l%u %0900u %0900u", key, value, value);
    case 4:
        return direct_send(w, GROUP_WRITE, "LTRIM l%u 1 8", key);
    case 5:
        return direct_send(w, GROUP_WRITE, "ZADD z%u %u %0900u", key, value, below(9));
    case 6:
        return direct_send(w, GROUP_WRITE, "XADD x%u MAXLEN 5 * f %u", key, value);
    case 7:
        return direct_send(w, GROUP_WRITE, "DEL %c%u", "slzx"[other], key);
    case 8:
        return direct_send(w, GROUP_WRITE, "RENAME %c%u %c%u", "slz"[value % 3], key,
                           "slz"[value % 3], other);
    default:
        return direct_send(w, GROUP_WRITE, "MSET m0 %u m1 %u m2 %u m3 %u", value, value, value,
                           value);
    }
}

void archive_run_for(uint64_t ms)
{
    for (; ms > 0; ms--, world_run(1)) {
        struct worker *w = world_any_worker();
        uint32_t i = below(WRITES_MOST);

        if (!chance(8) || !worker_runs(w) || run.writes_left == 0 ||
            (world.now_ms < run.writes[i].until_ms && !run.writes[i].request->ended))
            continue;
        run.writes_left--;
        run.writes[i].request = send_write(w);
        run.writes[i].until_ms = world.now_ms + world.timeout_ms;
    }
}

/* Returns whether it has stored a point. The tool may be killed just before that. */
static bool try_point(void)
{
    struct archive_point point;

    run.writes_left = 20;
    archive_run_for(1 + below(150));
    uint64_t started_ms = world.now_ms;
    bool made = archive_tool_make_point(&run.stored, &point), stores = made && chance(80);

    if (made) {
        LOG("point %lu is %s", point.id, point.full ? "full" : "incremental");
        archive_check_point(&point, started_ms);
    }
    if (made && !run.recovered)
        archive_check_atomic(&point);
    archive_tool_free_point(stores ? &run.stored : &point);
    if (stores)
        run.stored = point;
    return stores;
}

static void make_points_for(uint64_t ms)
{
    for (uint64_t end_ms = world.now_ms + ms; world.now_ms < end_ms;)
        (void)try_point();
}

/* The first points may still meet a late FLUSHDB, or a leader that has had a snapshot. */
static void heal_and_make_points(void)
{
    uint32_t timeout_ms = world.timeout_ms;

    progress_heal();
    worker_set_timeouts(5 * LONG_TIMEOUT_MS);
    for (uint32_t points = 0; points < HEALTHY_POINTS; points++) {
        for (uint32_t tries = 0; !try_point(); tries++)
            if (tries == 30)
                world_fail("archive: no point succeeds in a healthy cluster");
        if (points > 1 && run.stored.full)
            world_fail("archive: a healthy cluster needs a full copy");
    }
    worker_set_timeouts(timeout_ms);
}

void archive_run(void)
{
    txn_choose_keys();
    sharding_start();
    faults_start();
    make_points_for(2 * (uint64_t)CHAOS_MS);
    sharding_repeat();
    make_points_for(CHAOS_MS / 2);
    heal_and_make_points();
    faults_start();
    make_points_for(CHAOS_MS);
    heal_and_make_points();
    if (world.profile.disaster && world.dc_count == 0) {
        run.recovered = true;
        disaster_lose_majority(world_any_shard());
        sharding_repeat();
        heal_and_make_points();
    }
    archive_tool_free_point(&run.stored);
}

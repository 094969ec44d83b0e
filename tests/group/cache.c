/* A database as a cache, under faults. It runs after the other checks, because eviction would break their models. */
#include "tests/group/coordination.h"

#include "core/linearizable/data/data_config.h"

#include <stdio.h>

#define MAXMEMORY   400
#define CACHE_KEYS  40
#define LEASED_KEYS 2 /* the first ones */
#define VALUE_MOST  40
#define HOUR_MS     3600000

static struct data_config config;
static uint64_t first_revision;

struct usage {
    uint64_t bytes, evicted;
};

/* Every reply to CW.DATABASE INFO shows the settings, and a database within its bound. */
static struct usage check_info(struct slice rest)
{
    char text[DATA_CONFIG_TEXT];
    struct usage usage;

    reply_number(&rest);
    for (enum data_config_key key = 0; key < DATA_CONFIG_COMMON_KEYS; key++) {
        reply_string(&rest);
        if (!slice_equal(reply_string(&rest), slice_str(data_config_format(&config, key, text))))
            world_fail("settings survive: %s has changed", data_config_name(key));
    }
    reply_string(&rest);
    usage.bytes = (uint64_t)reply_number(&rest);
    reply_string(&rest);
    usage.evicted = (uint64_t)reply_number(&rest);
    if (usage.bytes > MAXMEMORY)
        world_fail("a cache is bounded: it has %lu bytes", usage.bytes);
    return usage;
}

static void info_done(struct request *r)
{
    if (replied(r, "*"))
        check_info(r->reply);
}

static void write_done(struct request *r)
{
    if (replied(r, "-OOM command") && !world.ran_short)
        world_fail("a cache makes room: a write is refused although keys can be evicted");
}

void cache_start(void)
{
    char text[DATA_CONFIG_TEXT];

    config =
        (struct data_config){.maxmemory = MAXMEMORY, .policy = 1 + below(DATA_POLICY_COUNT - 1)};
    world.profile.settings = DATA_SETTINGS_DEFAULT;
    coordination_request(GROUP_WRITE, "FLUSHDB");
    coordination_request(GROUP_WRITE, "CW.DATABASE SET maxmemory %d maxmemory-policy %s", MAXMEMORY,
                         data_config_format(&config, DATA_CONFIG_POLICY, text));
    struct slice rest = coordination_request(0, "CW.REVISION")->reply;

    first_revision = (uint64_t)reply_number(&rest);
    rest = coordination_request(GROUP_WRITE, "CW.LEASE GRANT %d", HOUR_MS)->reply;
    int64_t lease = reply_number(&rest);

    for (int key = 0; key < LEASED_KEYS; key++)
        coordination_request(GROUP_WRITE, "SET %02d leased LEASE %ld", key, lease);
}

void cache_step(void)
{
    uint32_t key = LEASED_KEYS + below(CACHE_KEYS - LEASED_KEYS);

    if (chance(60))
        coordination_send(write_done, NULL, GROUP_WRITE, "SET %02u %0*d PX %u", key,
                          (int)below(VALUE_MOST), 0, HOUR_MS + below(HOUR_MS));
    else if (chance(50))
        coordination_send(NULL, NULL, 0, "GET %02u", key);
    else
        coordination_send(info_done, NULL, 0, "CW.DATABASE INFO");
}

/* Returns the number of evictions in the change stream. */
static uint64_t replay_changes(bool exists[CACHE_KEYS])
{
    uint64_t evictions = 0;

    for (int64_t revision = (int64_t)first_revision, count = 1; count > 0;) {
        struct slice rest = coordination_request(0, "CW.CHANGES %ld", revision)->reply;

        reply_number(&rest);
        revision = reply_number(&rest);
        count = reply_number(&rest);
        for (int64_t i = 0; i < count; i++) {
            int64_t fields = reply_number(&rest);

            reply_number(&rest);
            struct slice name = reply_string(&rest), operation = reply_string(&rest);

            for (; fields > 3; fields--)
                reply_string(&rest);
            exists[(name.data[0] - '0') * 10 + name.data[1] - '0'] =
                slice_equal(operation, slice_str("set"));
            evictions += slice_equal(operation, slice_str("evicted"));
        }
    }
    return evictions;
}

static uint64_t revision_now(void)
{
    struct slice rest = coordination_request(0, "CW.REVISION")->reply;

    return (uint64_t)reply_number(&rest);
}

void cache_check(void)
{
    bool replayed[CACHE_KEYS] = {false};
    uint64_t revision = revision_now(), evictions = replay_changes(replayed), bytes = 0;
    struct usage usage = check_info(coordination_request(0, "CW.DATABASE INFO")->reply);
    int64_t lengths[CACHE_KEYS];

    for (int key = 0; key < CACHE_KEYS; key++) {
        struct slice rest = coordination_request(0, "STRLEN %02d", key)->reply;

        lengths[key] = reply_number(&rest);
    }
    /* A key has expired meanwhile. */
    if (revision_now() != revision)
        return;
    for (int key = 0; key < CACHE_KEYS; key++) {
        if (key < LEASED_KEYS && lengths[key] == 0)
            world_fail("a leased key is never evicted: %02d is gone", key);
        if (replayed[key] != (lengths[key] > 0))
            world_fail("replaying the stream gives the cache: it differs in key %02d", key);
        bytes += lengths[key] > 0 ? 2 + (uint64_t)lengths[key] : 0;
    }
    if (usage.bytes != bytes || usage.evicted != evictions)
        world_fail("a cache counts exactly: it reports %lu of %lu bytes, and %lu of %lu evictions",
                   usage.bytes, bytes, usage.evicted, evictions);
}

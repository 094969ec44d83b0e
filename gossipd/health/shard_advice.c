/* Notes about splits: see shard_advice.h. Runs in gossipd. */
#include "gossipd/health/shard_advice.h"

#include "base/number.h"
#include "base/table.h"
#include "gossipd/health/admin_finding.h"
#include "gossipd/health/shard_summary.h"
#include "gossipd/health/split_summary.h"

#include <stdio.h>

#define REMEDY_TEXT 480
#define NAME_TEXT   (4 * GROUP_HOT_NAME + 8)

#define GROWTH_MOST 4 /* a split cannot be undone, so the advice multiplies the shards by no more */

/* A database that takes more of a disk gets a note. The advice brings it down to the second share. */
#define FULL_PERCENT     50
#define RELIEVED_PERCENT 40

/* A group should take at most so long to copy, at snapshot_rate or at what one worker reads from a modest disk. */
#define COPY_SECONDS 3600
#define COPY_RATE    (64u << 20)

static const struct group_health *shard_of(const struct health *h, uint32_t db, uint32_t shard)
{
    return &h->groups[group_of_shard(db, shard).number];
}

static const char *ordered_option(const struct health *h, uint32_t db)
{
    return h->view.shards[db].ordered ? " --ordered" : "";
}

uint32_t shard_advice_workers(const struct ring_view *v, uint32_t database)
{
    uint32_t workers = 0;

    for (uint16_t i = 0; i < ring_node_count(v); i++)
        if (v->members[i].state != MEMBER_LEFT &&
            v->members[i].site == group_place_home(v, database))
            workers += v->members[i].workers;
    return workers;
}

/* ---- a busy leader ---- */

/* Reports carry no names, because gossip is not encrypted. So only the leader's node knows the name. */
static void describe_hot(const struct health *h, const struct group_health *gh, bool names_keys,
                         char out[REMEDY_TEXT])
{
    const struct group_utilization *utilization = &gh->best->utilization;
    const char *what = utilization->hot == GROUP_HOT_KEY ? "key" : "hash tag";
    const char *remedy = utilization->hot == GROUP_HOT_KEY ? "spread its load over several keys"
                                                           : "use several tags";
    struct slice start =
        slice_of(utilization->name.bytes, min_u64(utilization->name.len, GROUP_HOT_NAME));
    char name[NAME_TEXT];

    if (names_keys && gh->leader == h->view.self)
        snprintf(out, REMEDY_TEXT,
                 "%u%% of its requests use the %s %s, which shards cannot help: %s",
                 utilization->hot_percent, what,
                 admin_finding_quote(start, utilization->name.cut, name, sizeof name), remedy);
    else
        snprintf(out, REMEDY_TEXT,
                 "%u%% of its requests use one %s in slot %u, which shards cannot help: %s. "
                 "clockwise health on %s names it",
                 utilization->hot_percent, what, utilization->slot, remedy,
                 h->view.members[gh->leader].name);
}

static void advise_on_utilization(const struct health *h, uint32_t db, char out[REMEDY_TEXT])
{
    uint32_t shards = group_shards(&h->view, db), workers = shard_advice_workers(&h->view, db);
    uint32_t count = 2 * shards;
    struct shard_summary sum;

    shard_summary_make(h, db, &sum);
    while (count < GROWTH_MOST * shards && 2 * count <= min_u64(workers, LIMIT_SHARDS))
        count *= 2;
    if (shards > 1 && 2 * sum.crossing.across_shards > sum.crossing.requests)
        snprintf(out, REMEDY_TEXT,
                 "most requests cross shards, which more shards cannot help: give related keys "
                 "one hash tag");
    else if (count > LIMIT_SHARDS)
        snprintf(out, REMEDY_TEXT, "it cannot have more shards: move load to another database");
    else
        snprintf(out, REMEDY_TEXT, "to use more cores, %srun clockwise database shard %u %u%s",
                 shards >= workers ? "add nodes or workers, and " : "", db, count,
                 ordered_option(h, db));
}

static uint32_t busy_percent(const struct group_health *gh)
{
    return gh->service == SERVICE_OK && gh->leader != RING_NO_OWNER
               ? gh->best->utilization.busy_percent
               : 0;
}

/* One note for the busiest shard with a hot key or tag, or one for all busy shards without. */
static void check_utilization(struct health *h, uint32_t db, bool hot, bool names_keys)
{
    const struct group_health *busiest = NULL;
    char list[GROUP_MASK_TEXT], remedy[REMEDY_TEXT];
    struct group_mask busy = {0};

    for (uint32_t shard = 0; shard < group_shards(&h->view, db); shard++) {
        const struct group_health *gh = shard_of(h, db, shard);

        if (busy_percent(gh) == 0 || (gh->best->utilization.hot != GROUP_HOT_NONE) != hot)
            continue;
        bool is_busiest = busiest == NULL || busy_percent(gh) > busy_percent(busiest);

        if (is_busiest)
            busiest = gh;
        if (is_busiest && hot)
            busy = (struct group_mask){0};
        if (is_busiest || !hot)
            group_mask_add(&busy, group_of_shard(db, shard));
    }
    if (busiest == NULL)
        return;
    if (hot)
        describe_hot(h, busiest, names_keys, remedy);
    else
        advise_on_utilization(h, db, remedy);
    admin_finding_add(h, HEALTH_OK, SAFE, "the %s of %s %s %u%% of a core; %s",
                      busy.count > 1 ? "leaders" : "leader", group_mask_text(&busy, &h->view, list),
                      busy.count > 1 ? "keep using up to" : "keeps using", busy_percent(busiest),
                      remedy);
}

/* ---- a full disk ---- */

/* The largest share of a disk that the database would take with so many shards, in percent. */
static uint64_t fullest_percent(const struct health *h, uint32_t db, uint32_t count,
                                uint16_t *fullest)
{
    uint32_t shards = group_shards(&h->view, db);
    uint64_t bytes[LIMIT_MEMBERS] = {0}, most = 0;

    for (uint32_t shard = 0; shard < count; shard++) {
        const struct group_status *best = shard_of(h, db, shard % shards)->best;
        uint16_t members[LIMIT_REPLICAS + LIMIT_DATACENTERS];
        struct group_id group = group_of_shard(db, shard);
        uint32_t placed = group_place(&h->view, &h->index, group, members);

        placed += group_place_learners(&h->view, &h->index, group, members + placed);
        for (uint32_t i = 0; best != NULL && i < placed; i++)
            bytes[members[i]] += best->bytes / (count / shards);
    }
    for (uint16_t i = 0; i < ring_node_count(&h->view); i++) {
        const struct report *r = h->report[i];

        if (r == NULL || r->disk.bytes == 0 || 100 * bytes[i] / r->disk.bytes <= most)
            continue;
        most = 100 * bytes[i] / r->disk.bytes;
        *fullest = i;
    }
    return most;
}

static void check_disks(struct health *h, uint32_t db)
{
    uint32_t count = group_shards(&h->view, db);
    uint16_t fullest = RING_NO_OWNER, other;
    uint64_t percent = fullest_percent(h, db, count, &fullest);
    char remedy[REMEDY_TEXT] = "more shards alone would not help: add disk space, or add nodes "
                               "and then run clockwise health again";

    if (percent <= FULL_PERCENT)
        return;
    do
        count *= 2;
    while (count <= LIMIT_SHARDS && fullest_percent(h, db, count, &other) > RELIEVED_PERCENT);
    if (count <= LIMIT_SHARDS)
        snprintf(remedy, sizeof remedy,
                 "to spread it over more nodes, run clockwise database shard %u %u%s", db, count,
                 ordered_option(h, db));
    admin_finding_add(h, HEALTH_OK, SAFE, "database %u fills %u%% of the disk of %s; %s", db,
                      (unsigned)min_u64(percent, 100), h->view.members[fullest].name, remedy);
}

/* ---- a long copy ---- */

static void check_copy_time(struct health *h, uint32_t db)
{
    uint32_t shards = group_shards(&h->view, db), count = 2 * shards;
    uint64_t largest = 0, rate = min_u64(h->snapshot_rate, COPY_RATE);
    char size[TABLE_NUMBER], time[TABLE_NUMBER],
        remedy[REMEDY_TEXT] = "move data to another database";

    for (uint32_t shard = 0; shard < shards; shard++) {
        const struct group_status *best = shard_of(h, db, shard)->best;

        if (best != NULL)
            largest = max_u64(largest, best->bytes + best->saved_bytes);
    }
    if (rate == 0 || largest / rate <= COPY_SECONDS)
        return;
    while (count < LIMIT_SHARDS && largest / (count / shards) / rate > COPY_SECONDS / 2)
        count *= 2;
    if (count <= LIMIT_SHARDS)
        snprintf(remedy, sizeof remedy, "run clockwise database shard %u %u%s", db, count,
                 ordered_option(h, db));
    admin_finding_add(h, HEALTH_OK, SAFE,
                      "%sdatabase %u has %s, so a lost replica may take %s to copy: %s%s",
                      shards > 1 ? "a shard of " : "", db, number_bytes(size, largest),
                      number_duration(time, largest / rate * 1000),
                      rate < COPY_RATE ? "raise snapshot_rate, or " : "", remedy);
}

/* ---- all ---- */

void shard_advice_check(struct health *h, bool names_keys)
{
    char text[SPLIT_TEXT];

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        struct split_summary split;

        if (h->groups[db].best == NULL)
            continue;
        split_summary_make(h, db, &split);
        if (split.state != SPLIT_NONE && split.state != SPLIT_CANCELLED)
            admin_finding_add(h, HEALTH_OK, SAFE, "database %u %s", db,
                              split_summary_text(&split, text));
        if (split.kept_keys > 0)
            admin_finding_add(
                h, HEALTH_OK, SAFE,
                "database %u keeps the old copies of the keys that its split has moved, until "
                "every replica has the split: start or remove any node that is down",
                db);
        /* A split takes time and space itself. */
        if (split.goal != 0 || split.trimming > 0 || split.kept_keys > 0)
            continue;
        check_utilization(h, db, true, names_keys);
        check_utilization(h, db, false, names_keys);
        check_disks(h, db);
        check_copy_time(h, db);
    }
}

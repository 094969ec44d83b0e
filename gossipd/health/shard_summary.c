/* Sums up the shards of a database: see shard_summary.h. Runs in gossipd. */
#include "gossipd/health/shard_summary.h"

#include "base/check.h"
#include "core/linearizable/raft/raft_msg.h"

#include <stdio.h>

#define SHOWN_EACH 16 /* shards of one database in an overview */
#define SHOWN_ALL  64 /* of all databases. STATUS_JSON has room for them */
#define RANK_OK    (2 * SERVICE_OK)
#define RANKS      (2 * SERVICE_COUNT)

/* Higher is worse. */
static uint32_t rank_of(const struct group_health *gh)
{
    return 2 * gh->service + admin_group_is_degraded(gh);
}

static const struct group_health *shard_of(const struct health *h, uint32_t database,
                                           uint32_t shard)
{
    ASSERT(shard < group_shards(&h->view, database));
    return &h->groups[group_of_shard(database, shard).number];
}

static struct status_database size_of(const struct group_status *best)
{
    if (best == NULL || (best->condition & RAFT_DAMAGED) != 0)
        return (struct status_database){0};
    return (struct status_database){.knows_keys = true,
                                    .knows_bytes = !best->counting || best->keys == 0,
                                    .keys = best->keys,
                                    .bytes = best->data_bytes,
                                    .uncompressed_bytes = best->bytes + best->saved_bytes,
                                    .stored_bytes = best->bytes};
}

static bool has_leader(const struct group_health *gh)
{
    return gh->service == SERVICE_OK && gh->leader != RING_NO_OWNER;
}

struct status_shard shard_summary_describe(const struct health *h, struct group_id group)
{
    const struct group_health *gh = shard_of(h, group_database(group), group_shard(group));
    struct status_shard s = {.group = group,
                             .bits = h->view.shards[group_database(group)].bits,
                             .serving = gh->service == SERVICE_OK,
                             .failing = group_mask_has(&h->failing, group),
                             .degraded = admin_group_is_degraded(gh),
                             .size = size_of(gh->best),
                             .requests_per_s = admin_utilization_per_second(gh->requests_per_ks),
                             .in_doubt = gh->best != NULL ? gh->best->in_doubt : 0};

    snprintf(s.state, sizeof s.state, "%s", admin_group_state_text(gh));
    if (has_leader(gh))
        s.leader = h->view.members[gh->leader].id;
    return s;
}

void shard_summary_make(const struct health *h, uint32_t database, struct shard_summary *out)
{
    uint64_t most_bytes = 0;

    *out = (struct shard_summary){.count = group_shards(&h->view, database),
                                  .worst = shard_of(h, database, 0),
                                  .size = {.knows_keys = true, .knows_bytes = true}};
    for (uint32_t shard = 0; shard < out->count; shard++) {
        const struct group_health *gh = shard_of(h, database, shard);
        const struct status_database size = size_of(gh->best);

        out->serving += gh->service == SERVICE_OK;
        if (rank_of(gh) > rank_of(out->worst))
            out->worst = gh;
        out->size.knows_keys &= size.knows_keys;
        out->size.knows_bytes &= size.knows_bytes;
        out->size.keys += size.keys;
        out->size.bytes += size.bytes;
        out->size.uncompressed_bytes += size.uncompressed_bytes;
        out->size.stored_bytes += size.stored_bytes;
        out->requests_per_ks += gh->requests_per_ks;
        if (gh->requests_per_ks > shard_of(h, database, out->busiest)->requests_per_ks)
            out->busiest = shard;
        if (size.bytes > most_bytes) {
            most_bytes = size.bytes;
            out->largest = shard;
        }
        if (has_leader(gh))
            out->leaders += out->led[gh->leader]++ == 0;
    }
    for (uint16_t i = 0; i < ring_node_count(&h->view); i++) {
        if (h->report[i] == NULL)
            continue;
        out->crossing.requests += h->report[i]->crossing[database].requests;
        out->crossing.across_shards += h->report[i]->crossing[database].across_shards;
    }
}

const char *shard_summary_leader_text(const struct health *h, const struct shard_summary *s,
                                      char out[SHARDS_LEADER_TEXT])
{
    snprintf(out, SHARDS_LEADER_TEXT, "-");
    if (s->leaders > 1)
        snprintf(out, SHARDS_LEADER_TEXT, "%u nodes", s->leaders);
    for (uint16_t i = 0; s->leaders == 1 && i < ring_node_count(&h->view); i++)
        if (s->led[i] > 0)
            snprintf(out, SHARDS_LEADER_TEXT, "%s", h->view.members[i].name);
    return out;
}

static uint32_t shown_limit(const struct ring_view *v)
{
    uint32_t sharded = 0;

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        sharded += group_shards(v, db) > 1;
    return sharded * SHOWN_EACH > SHOWN_ALL ? SHOWN_ALL / sharded : SHOWN_EACH;
}

uint32_t shard_summary_choose(const struct health *h, uint32_t database, uint8_t out[LIMIT_SHARDS])
{
    uint32_t shards = group_shards(&h->view, database), limit = shown_limit(&h->view);
    uint32_t room[RANKS] = {0}, left = limit, count = 0;

    for (uint32_t shard = 0; shard < shards; shard++)
        room[rank_of(shard_of(h, database, shard))]++;
    for (uint32_t rank = RANKS; shards > limit && rank-- > 0;) {
        if (rank <= RANK_OK)
            left = 0;
        room[rank] = room[rank] < left ? room[rank] : left;
        left -= room[rank];
    }
    for (uint32_t shard = 0; shard < shards; shard++) {
        uint32_t *rest = &room[rank_of(shard_of(h, database, shard))];

        if (*rest == 0)
            continue;
        (*rest)--;
        out[count++] = (uint8_t)shard;
    }
    ASSERT(count <= limit);
    return count;
}

void shard_summary_print_states(const struct health *h, uint32_t database, FILE *out)
{
    const struct group_health *example[RANKS] = {NULL};
    uint32_t count[RANKS] = {0};
    const char *separator = "";

    for (uint32_t shard = 0; shard < group_shards(&h->view, database); shard++) {
        const struct group_health *gh = shard_of(h, database, shard);

        example[rank_of(gh)] = gh;
        count[rank_of(gh)]++;
    }
    for (uint32_t rank = RANKS; rank-- > 0;) {
        if (example[rank] == NULL)
            continue;
        fprintf(out, "%s%u %s%s", separator, count[rank],
                example[rank]->service == SERVICE_NO_MAJORITY ? "with " : "",
                admin_group_state_text(example[rank]));
        separator = ", ";
    }
}

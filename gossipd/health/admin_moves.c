/* Counts the replicas of linearizable databases that a plan moves. See admin_moves.h. */
#include "gossipd/health/admin_moves.h"

#include "base/check.h"
#include "base/table.h"
#include "core/linearizable/group/group_place.h"

#include <string.h>

/* Voters and non-voting replicas. */
static uint32_t place(const struct ring_view *view, const struct ring_index *index,
                      struct group_id group, uint16_t out[LIMIT_REPLICAS + LIMIT_DATACENTERS])
{
    uint32_t voters = group_place(view, index, group, out);

    return voters + group_place_learners(view, index, group, out + voters);
}

/* Without a report of the group's members, assume that the replicas are where the ring wants them now. */
static bool has_replica(const struct health *h, struct group_id group,
                        const struct group_status *best, const struct node_id *node)
{
    uint16_t wanted[LIMIT_REPLICAS + LIMIT_DATACENTERS];
    uint32_t count = best != NULL ? best->member_count : place(&h->view, &h->index, group, wanted);

    for (uint32_t i = 0; i < count; i++)
        if (node_id_equal(node,
                          best != NULL ? &best->members[i].node : &h->view.members[wanted[i]].id))
            return true;
    return false;
}

static void add_receiver(struct group_move *move, uint16_t member)
{
    for (uint32_t i = 0; i < move->count; i++)
        if (move->to[i] == member)
            return;
    move->to[move->count++] = member;
}

/* A node outside the ring does not judge the groups for its health, so they are judged here. */
static void count_group(const struct health *h, bool bootstrapped, const struct ring_view *then,
                        const struct ring_index *index, struct group_id group,
                        struct group_moves *out)
{
    const struct group_reports reports = {
        .view = &h->view, .index = &h->index, .report = h->group_report};
    struct group_move *move = &out->database[group_database(group)];
    uint16_t wanted[LIMIT_REPLICAS + LIMIT_DATACENTERS];
    uint32_t count = place(then, index, group, wanted);
    struct group_health health;
    uint64_t target = 0;

    admin_group_assess(&reports, group, &target, &health);
    if (health.best == NULL && !bootstrapped)
        return;
    uint64_t keys = health.best != NULL ? health.best->keys : 0;
    uint64_t bytes = health.best != NULL ? health.best->bytes : 0;

    for (uint32_t i = 0; i < count; i++) {
        if (datacenter_is_remote(then, wanted[i]) ||
            has_replica(h, group, health.best, &then->members[wanted[i]].id))
            continue;
        group_mask_add(&out->moving, group);
        add_receiver(move, wanted[i]);
        move->replicas++;
        out->keys[wanted[i]] += keys;
        out->bytes[wanted[i]] += bytes;
    }
    if (!group_mask_has(&out->moving, group))
        return;
    move->shards++;
    move->keys += keys;
    move->bytes += bytes;
    if (health.service != SERVICE_NO_MAJORITY)
        return;
    group_mask_add(&out->stopped, group);
    out->lacks_voters |= !health.isolated;
}

/* A plan has only the local ring. Append the other data centres, which it does not change. */
static void add_datacenters(const struct ring_view *now, struct ring_view *then)
{
    int shift = then->member_count - now->member_count;

    ASSERT(then->member_count + now->remote_count <= LIMIT_MEMBERS);
    then->remote_count = now->remote_count;
    then->remote_datacenters = now->remote_datacenters;
    memcpy(then->placement, now->placement, sizeof then->placement);
    memcpy(then->datacenters, now->datacenters, sizeof then->datacenters);
    memcpy(then->members + then->member_count, now->members + now->member_count,
           now->remote_count * sizeof *now->members);
    for (uint8_t dc = 1; dc < datacenter_count(then); dc++) {
        struct ring_datacenter *d = &then->datacenters[dc];

        d->first = (uint16_t)(d->first + shift);
        for (uint32_t p = 0; p < 1u << then->q_bits; p++) {
            d->owner[p] = (uint16_t)(d->owner[p] + shift);
            d->next[p] = (uint16_t)(d->next[p] + shift);
        }
    }
}

void admin_moves_count(const struct health *h, bool bootstrapped, const struct ring_view *then,
                       struct group_moves *out)
{
    static struct ring_index index; /* too large for the stack */
    static struct ring_view whole;

    memset(out, 0, sizeof *out);
    whole = *then;
    add_datacenters(&h->view, &whole);
    ring_index_build(&whole, whole.n, &index);
    out->view = &h->view;
    GROUP_FOR_OPEN (group, &h->view)
        count_group(h, bootstrapped, &whole, &index, group, out);
}

void admin_moves_print(const struct group_moves *moves, FILE *out)
{
    char list[GROUP_MASK_TEXT], keys_text[TABLE_NUMBER], bytes_text[TABLE_NUMBER];
    uint32_t databases = moves->moving.databases, replicas = 0;
    uint64_t keys = 0, bytes = 0;

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        replicas += moves->database[db].replicas;
    for (uint32_t i = 0; i < LIMIT_MEMBERS; i++) {
        keys += moves->keys[i];
        bytes += moves->bytes[i];
    }
    if (databases == 0)
        return;
    fprintf(out, "linearizable %s: %u new %s with %s keys and %s, included in the estimates\n",
            admin_group_list(databases, list), replicas, replicas == 1 ? "replica" : "replicas",
            number_count(keys_text, keys), number_bytes(bytes_text, bytes));
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        if ((databases >> db & 1) && group_shards(moves->view, db) > 1)
            fprintf(out, "database %u: %u of %u shards move\n", db, moves->database[db].shards,
                    group_shards(moves->view, db));
    if (moves->stopped.count > 0 && !moves->lacks_voters)
        fprintf(out, "warning: %s cannot move until this data centre reaches the voters again\n",
                group_mask_text(&moves->stopped, moves->view, list));
    else if (moves->stopped.count > 0)
        fprintf(out,
                "warning: %s cannot move without a majority. Start the missing nodes, also after "
                "the commit, or accept DATA LOSS with clockwise cluster force-recover\n",
                group_mask_text(&moves->stopped, moves->view, list));
}

void admin_moves_json(const struct group_moves *moves, const struct ring_view *then, struct json *j)
{
    json_array(j, "database_moves");
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        const struct group_move *move = &moves->database[db];

        if (move->count == 0)
            continue;
        json_object(j, NULL);
        json_number(j, "database", db);
        json_number(j, "keys", move->keys);
        json_number(j, "bytes", move->bytes);
        if (group_shards(moves->view, db) > 1) {
            json_number(j, "shards", move->shards);
            json_number(j, "replicas", move->replicas);
        }
        json_array(j, "to");
        for (uint32_t i = 0; i < move->count; i++)
            json_text(j, NULL, then->members[move->to[i]].name);
        json_end(j);
        json_end(j);
    }
    json_end(j);
    admin_health_json_databases(j, "databases_without_majority", moves->stopped.databases);
}

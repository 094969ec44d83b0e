/* Lists the databases: see admin_database.h. Runs in gossipd. */
#include "gossipd/health/admin_database.h"

#include "base/table.h"
#include "core/linearizable/group/group_place.h"
#include "core/linearizable/raft/raft.h"

static bool is_linearizable(const struct health *h, uint32_t db)
{
    return group_exists(&h->view.groups, db);
}

static bool exists(const struct health *h, uint32_t db)
{
    return db == 0 || is_linearizable(h, db);
}

static struct status_database available_size(const struct health *h)
{
    uint64_t replicas = 0, keys = 0, bytes = 0;

    for (uint16_t i = 0; i < h->view.member_count; i++) {
        if (h->report[i] == NULL)
            continue;
        replicas += h->report[i]->in_sync;
        keys += h->report[i]->keys;
        bytes += h->report[i]->bytes;
    }
    if (replicas == 0)
        return (struct status_database){0};
    double scale = (double)h->index.partitions / (double)replicas;

    return (struct status_database){.knows_keys = true,
                                    .knows_bytes = true,
                                    .keys = (uint64_t)((double)keys * scale + 0.5),
                                    .bytes = (uint64_t)((double)bytes * scale + 0.5)};
}

static struct status_database linearizable_size(const struct group_status *best)
{
    if (best == NULL || (best->condition & RAFT_DAMAGED) != 0)
        return (struct status_database){0};
    return (struct status_database){.knows_keys = true,
                                    .knows_bytes = !best->counting || best->keys == 0,
                                    .keys = best->keys,
                                    .bytes = best->data_bytes};
}

void admin_database_sizes(const struct health *h, struct status_database *sizes)
{
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        sizes[db] = linearizable_size(h->groups[db].best);
    if (!is_linearizable(h, 0))
        sizes[0] = available_size(h);
}

static bool serves(const struct health *h, uint32_t db)
{
    if (is_linearizable(h, db))
        return h->groups[db].service == SERVICE_OK;
    return h->view.epoch != 0 && h->availability.unreadable + h->availability.unwritable == 0;
}

static const char *state_of(const struct health *h, uint32_t db)
{
    if (h->view.epoch == 0 || h->view.self == RING_NO_OWNER)
        return "not joined";
    if (is_linearizable(h, db))
        return h->groups[db].service == SERVICE_NONE ? "not created"
                                                     : admin_group_state_text(&h->groups[db]);
    if (!serves(h, db))
        return "no quorum";
    for (uint16_t i = 0; i < h->view.member_count; i++)
        if (h->view.members[i].state != MEMBER_LEFT &&
            (h->report[i] == NULL || h->report[i]->out_of_sync > 0))
            return "degraded";
    return "ok";
}

/* "" if there is none. */
static const char *leader_of(const struct health *h, uint32_t db)
{
    const struct group_health *group = &h->groups[db];

    return group->service == SERVICE_OK && group->leader != RING_NO_OWNER
               ? h->view.members[group->leader].name
               : "";
}

static const char *mode_of(const struct health *h, uint32_t db)
{
    return is_linearizable(h, db) ? "linearizable" : "available";
}

static uint32_t shards_of(const struct health *h, uint32_t db)
{
    return is_linearizable(h, db) ? 1 : h->index.partitions;
}

void admin_database_print(const struct health *h, const struct status_database *sizes, FILE *out)
{
    char text[TABLE_NUMBER], list[GROUP_LIST_TEXT];
    uint32_t leaderless = 0;
    struct table t;

    table_begin(&t, ">db|mode|state|leader|>shards|>keys|>bytes");
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        if (!exists(h, db))
            continue;
        bool lacks_leader = is_linearizable(h, db) && !serves(h, db);

        leaderless |= (uint32_t)lacks_leader << db;
        table_add(&t, "%u", db);
        table_add(&t, "%s", mode_of(h, db));
        table_add(&t, "%s", state_of(h, db));
        table_add(&t, "%s",
                  lacks_leader               ? "no leader"
                  : leader_of(h, db)[0] == 0 ? "-"
                                             : leader_of(h, db));
        table_add(&t, "%u", shards_of(h, db));
        table_add(&t, "%s", sizes[db].knows_keys ? number_count(text, sizes[db].keys) : "?");
        table_add(&t, "%s", sizes[db].knows_bytes ? number_bytes(text, sizes[db].bytes) : "?");
    }
    table_print(&t, out, NULL);
    if (leaderless != 0)
        fprintf(out, "\nno leader in %s: requests fail, and the sizes may be out of date\n",
                admin_group_list(leaderless, list));
    if (leaderless != 0 || !serves(h, 0))
        fprintf(out, "%srun clockwise health for the reasons\n", leaderless != 0 ? "" : "\n");
}

void admin_database_json(const struct health *h, const struct status_database *sizes,
                         struct json *j)
{
    json_array(j, "databases");
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        if (!exists(h, db))
            continue;
        json_object(j, NULL);
        json_number(j, "db", db);
        json_number(j, "shards", shards_of(h, db));
        if (sizes[db].knows_keys)
            json_number(j, "keys", sizes[db].keys);
        if (sizes[db].knows_bytes)
            json_number(j, "bytes", sizes[db].bytes);
        json_text(j, "mode", mode_of(h, db));
        json_text(j, "state", state_of(h, db));
        json_bool(j, "serving", serves(h, db));
        if (is_linearizable(h, db))
            json_text(j, "leader", leader_of(h, db));
        json_end(j);
    }
    json_end(j);
}

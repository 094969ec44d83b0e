/* Prints the node's status as JSON and as text: see status.h. Runs in httpd. */
#include "httpd/status.h"

#include "base/clock.h"

#include <string.h>

static void json_unknown(const struct snapshot *s, struct json *j)
{
    json_text(j, "verdict", status_seg_verdict_name(HEALTH_UNKNOWN));
    json_array(j, "reasons");
    json_text(j, NULL, s->unknown);
    json_end(j);
    json_array(j, "notes");
    json_end(j);
}

/* Copies the members of an object that base/json.h has written into the outermost object of `j`. */
static void copy_members(const char *object, struct json *j)
{
    const char *end = strrchr(object, '}');

    if (object[0] != '{' || end == NULL || end - object < 3)
        return;
    fwrite(object + 1, 1, (size_t)(end - object) - 2, j->out);
    j->any[0] = true;
}

static void json_processes(const struct snapshot *s, struct json *j)
{
    json_array(j, "processes");
    for (const struct node_child *c = s->node.children; c < s->node.children + s->node.child_count;
         c++) {
        bool stalled = c->state == NODE_CHILD_READY && strcmp(c->role, "worker") == 0 &&
                       c->index < s->node.workers && !snapshot_worker_up(s, c->index);

        json_object(j, NULL);
        json_text(j, "role", c->role);
        json_number(j, "index", c->index);
        json_text(j, "state", stalled ? "stalled" : node_seg_child_state_name(c->state));
        json_number(j, "restarts", c->restarts);
        json_end(j);
    }
    json_end(j);
}

static void json_disk(const struct status_disk *d, struct json *j)
{
    uint64_t used = 0;

    for (unsigned f = 0; f < STATUS_FOLDERS; f++)
        used += d->used_bytes[f];
    json_object(j, "disk");
    json_number(j, "used_bytes", used);
    json_number(j, "available_bytes", d->available_bytes);
    json_number(j, "size_bytes", d->size_bytes);
    json_end(j);
}

static void json_node(const struct snapshot *s, const struct history *h, struct json *j)
{
    uint64_t sums[COUNTER_COUNT] = {0}, now_ms = clock_wall_ms();
    char id[2 * NODE_ID_BYTES + 1];

    for (uint32_t i = 0; i < s->node.workers; i++)
        if (s->workers[i] != NULL)
            counter_sum(&s->workers[i]->counters, sums);
    node_id_format(&s->node.id, id);
    json_object(j, "node");
    json_text(j, "id", id);
    json_text(j, "name", s->node.name);
    json_text(j, "zone", s->node.zone);
    json_text(j, "cluster", s->node.cluster);
    json_text(j, "version", CLOCKWISE_VERSION);
    json_number(j, "uptime_s",
                now_ms > s->node.started_ms ? (now_ms - s->node.started_ms) / 1000 : 0);
    json_bool(j, "live", snapshot_is_live(s, NULL));
    json_bool(j, "ready", snapshot_is_ready(s, SNAPSHOT_ANY_DATABASE, NULL));
    json_number(j, "r", s->node.r);
    json_number(j, "w", s->node.w);
    json_number(j, "clients", sums[CTR_clients_current]);
    if (s->status != NULL && s->status->disk.measured_us != 0)
        json_disk(&s->status->disk, j);
    json_processes(s, j);
    history_json_databases(h, j, "traffic");
    json_end(j);
}

static void json_owners(const struct ring_view *v, const uint16_t *owners, struct json *j,
                        const char *name)
{
    json_array(j, name);
    for (uint32_t p = 0; p < 1u << v->q_bits; p++)
        json_number(j, NULL, owners[p]);
    json_end(j);
}

static void json_ring(const struct snapshot *s, struct json *j)
{
    const struct ring_view *v = s->ring;
    char id[2 * NODE_ID_BYTES + 1];

    json_object(j, "ring");
    json_array(j, "members");
    for (uint16_t i = 0; i < v->member_count; i++) {
        node_id_format(&v->members[i].id, id);
        json_object(j, NULL);
        json_text(j, "id", id);
        json_text(j, "name", v->members[i].name);
        json_end(j);
    }
    json_end(j);
    json_owners(v, v->owner, j, "owners");
    if (ring_is_changing(v))
        json_owners(v, v->next, j, "next_owners");
    json_array(j, "without_quorum");
    for (uint32_t p = 0; s->status != NULL && p < 1u << v->q_bits; p++)
        if (s->status->without_quorum[p / 8] >> p % 8 & 1)
            json_number(j, NULL, p);
    json_end(j);
    json_end(j);
}

static void json_shards(const struct snapshot *s, struct json *j)
{
    const struct status_view *v = s->status;

    json_array(j, "shards");
    for (const struct status_shard *shard = v->shards; shard < v->shards + v->shard_count;
         shard++) {
        json_object(j, NULL);
        json_number(j, "db", group_database(shard->group));
        status_seg_shard_json(shard, s->ring, j);
        json_end(j);
    }
    json_end(j);
}

void status_json(const struct snapshot *s, const struct history *h, FILE *out)
{
    struct json j;

    json_begin(&j, out);
    json_object(&j, NULL);
    if (s->status != NULL)
        copy_members(s->status->json, &j);
    else
        json_unknown(s, &j);
    json_node(s, h, &j);
    if (s->ring != NULL)
        json_ring(s, &j);
    if (s->ring != NULL && s->status != NULL)
        json_shards(s, &j);
    history_json(h, &j, "history");
    json_end(&j);
}

bool status_liveness(const struct snapshot *s, FILE *out)
{
    bool live = snapshot_is_live(s, NULL);

    fputs(live ? "alive\n" : "failing\n", out);
    if (!live)
        snapshot_is_live(s, out);
    return live;
}

bool status_readiness(const struct snapshot *s, uint32_t database, FILE *out)
{
    bool ready = snapshot_is_ready(s, database, NULL);

    fputs(ready ? "ready\n" : "not ready\n", out);
    if (!ready)
        snapshot_is_ready(s, database, out);
    if (s->status != NULL)
        fputs(s->status->text, out);
    else
        fprintf(out, "%s: %s\n", status_seg_verdict_name(HEALTH_UNKNOWN), s->unknown);
    return ready;
}

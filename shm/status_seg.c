/* status.seg: written by gossipd, read by httpd and workers. */
#include "shm/status_seg.h"

#include "base/check.h"
#include "base/err.h"
#include "core/linearizable/data/data_row.h"

#include <string.h>

#define JSON_AT offsetof(struct status_view, json)
#define SLOTS   16384u

static const struct segment_field fields[] = {
    SEGMENT_FIELD(struct status_view, expires_us),
    SEGMENT_FIELD(struct status_view, verdict),
    SEGMENT_FIELD(struct status_view, members),
    SEGMENT_FIELD(struct status_view, groups),
    SEGMENT_FIELD(struct status_view, replicas_to_copy),
    SEGMENT_FIELD(struct status_view, shard_count),
    SEGMENT_FIELD(struct status_view, splits),
    SEGMENT_FIELD(struct status_view, disk),
    SEGMENT_FIELD(struct status_view, lacks),
    SEGMENT_FIELD(struct status_view, text),
    SEGMENT_FIELD(struct status_view, json),
    SEGMENT_FIELD(struct status_view, shards),
};

static const struct segment_view layout = {
    .kind = SEGMENT_STATUS,
    .fields = fields,
    .field_count = sizeof fields / sizeof fields[0],
    .bytes = sizeof(struct status_view),
};

int status_seg_create(struct status_seg *s, const char *dir, uint64_t incarnation)
{
    return segment_view_create(&s->segment, dir, &layout, incarnation, NULL);
}

void status_seg_publish(struct status_seg *s, struct status_view *v)
{
    size_t len = strnlen(v->json, sizeof v->json);

    ASSERT(len < sizeof v->json && v->shard_count <= GROUP_NUMBERS);
    size_t shards_at = JSON_AT + len + 1, shard_bytes = v->shard_count * sizeof *v->shards;

    memmove((char *)v + shards_at, v->shards, shard_bytes);
    slot_publish(segment_body(&s->segment), sizeof *v, v, shards_at + shard_bytes);
}

int status_seg_attach(struct status_seg *s, const char *dir)
{
    return segment_view_attach(&s->segment, dir, &layout);
}

int status_seg_read(const struct status_seg *s, struct status_view *out)
{
    uint64_t generation;
    size_t len;

    if (!segment_mapped(&s->segment))
        return -ERR_NOTFOUND;
    int err = slot_read(segment_body(&s->segment), sizeof *out, out, &len, &generation);
    if (err < 0)
        return err;
    if (len <= JSON_AT || out->verdict >= HEALTH_UNKNOWN || out->shard_count > GROUP_NUMBERS ||
        out->copies.count > STATUS_COPIES || out->archives.count > ARCHIVE_LIST_ENTRIES)
        return -ERR_CORRUPT;
    size_t shard_bytes = out->shard_count * sizeof *out->shards;

    if (len <= JSON_AT + shard_bytes || len - JSON_AT - shard_bytes > sizeof out->json)
        return -ERR_CORRUPT;
    memmove(out->shards, (char *)out + len - shard_bytes, shard_bytes);
    for (uint32_t i = 0; i < out->archives.count; i++)
        out->archives.entries[i].name[ARCHIVE_LIST_NAME - 1] = 0;
    for (uint32_t i = 0; i < out->copies.count; i++)
        out->copies.list[i].node[LIMIT_NAME - 1] = 0;
    out->lacks[sizeof out->lacks - 1] = 0;
    out->text[sizeof out->text - 1] = 0;
    out->json[len - shard_bytes - JSON_AT - 1] = 0;
    for (struct status_shard *shard = out->shards; shard < out->shards + out->shard_count;
         shard++) {
        if (shard->group.number >= GROUP_NUMBERS || shard->bits > LIMIT_SHARD_BITS)
            return -ERR_CORRUPT;
        shard->state[sizeof shard->state - 1] = 0;
    }
    return 0;
}

/* A shard's number is the top bits of its slots in reverse, so the same function maps it back. */
uint32_t status_seg_first_slot(const struct status_shard *s)
{
    uint32_t step = SLOTS / LIMIT_SHARDS;

    return data_row_shard_of_slot(group_shard(s->group) * step, LIMIT_SHARD_BITS) * step;
}

uint32_t status_seg_last_slot(const struct status_shard *s)
{
    return status_seg_first_slot(s) + (SLOTS >> s->bits) - 1;
}

const char *status_seg_leader_name(const struct status_shard *s, const struct ring_view *ring)
{
    uint16_t member =
        node_id_is_zero(&s->leader) ? RING_NO_OWNER : ring_find_anywhere(ring, &s->leader);

    return member != RING_NO_OWNER ? ring->members[member].name : "";
}

void status_seg_shard_json(const struct status_shard *s, const struct ring_view *ring,
                           struct json *j)
{
    json_number(j, "shard", group_shard(s->group));
    json_number(j, "first_slot", status_seg_first_slot(s));
    json_number(j, "last_slot", status_seg_last_slot(s));
    json_text(j, "state", s->state);
    json_bool(j, "serving", s->serving);
    json_text(j, "leader", status_seg_leader_name(s, ring));
    if (s->size.knows_keys)
        json_number(j, "keys", s->size.keys);
    if (s->size.knows_bytes)
        json_number(j, "bytes", s->size.bytes);
    json_number(j, "requests_per_s", s->requests_per_s);
    json_number(j, "in_doubt", s->in_doubt);
}

const char *status_seg_verdict_name(enum health_verdict verdict)
{
    static const char *const names[] = {"OK", "DEGRADED", "UNAVAILABLE", "UNKNOWN"};

    ASSERT(verdict <= HEALTH_UNKNOWN);
    return names[verdict];
}

const char *status_seg_copy_name(enum status_copy_kind kind)
{
    return kind == COPY_PARTITIONS ? "partitions" : kind == COPY_SNAPSHOT ? "snapshot" : "split";
}

const char *status_seg_loss_name(enum loss_kind kind)
{
    static const char *const names[] = {"nothing", "since", "unknown", "everything"};

    return names[kind <= LOSS_EVERYTHING ? kind : LOSS_UNKNOWN];
}

const char *status_seg_folder_name(enum status_folder folder)
{
    static const char *const names[] = {"vnodes", "groups", "journal", "quarantine", "other"};

    ASSERT(folder < STATUS_FOLDERS);
    return names[folder];
}

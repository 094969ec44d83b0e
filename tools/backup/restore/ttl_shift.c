/* Rewrites the expiries of keys and hash fields in the records of a backup. See ttl_shift.h. */
#include "tools/backup/restore/ttl_shift.h"

#include "base/err.h"
#include "base/number.h"
#include "core/available/object/object_backup.h"
#include "core/linearizable/collection/collection_layout.h"
#include "tools/backup/format/member_record.h"

#define ELEMENT_SUFFIX (1 + sizeof(uint64_t)) /* after the table and the generation */

struct hash {
    struct hashmap_node node;
    uint64_t generation;
    uint32_t shard;
};

static uint64_t shifted(const struct ttl_shift *s, uint64_t expiry_ms)
{
    return expiry_ms == 0 ? 0 : min_u64(expiry_ms + s->by_ms, INT64_MAX);
}

void ttl_shift_free(struct ttl_shift *s)
{
    hashmap_free_entries(&s->hashes);
    buf_free(&s->value);
}

/* Rows. */

static bool has_field_expiries(const struct ttl_shift *s, uint32_t shard, uint64_t generation)
{
    const struct hash *h =
        hashmap_find(&s->hashes, hash64_seed(&generation, sizeof generation, shard));

    while (h != NULL && (h->generation != generation || h->shard != shard))
        h = hashmap_find_next(&h->node);
    return h != NULL;
}

int ttl_shift_learn(struct ttl_shift *s, uint32_t shard, const struct data_effect *record)
{
    struct slice name, items;
    struct data_head head;

    if (record->kind != DATA_EFFECT_PUT || record->row.key.data[0] != DATA_TABLE_HEAD)
        return 0;
    if (data_row_decode_head(record->row.value, &head, &name, &items) != 0)
        return -ERR_FORMAT;
    if (head.first_field_ms == 0 || head.generation == 0 ||
        has_field_expiries(s, shard, head.generation))
        return 0;
    struct hash *h = malloc(sizeof *h);

    if (h == NULL)
        return -ERR_NOMEM;
    *h = (struct hash){.generation = head.generation, .shard = shard};
    hashmap_add(&s->hashes, &h->node, hash64_seed(&h->generation, sizeof h->generation, shard));
    return 0;
}

static int append_fields(void *shift, struct slice items)
{
    struct ttl_shift *s = shift;
    int rc = 0;

    while (rc == 0 && items.len > 0) {
        struct slice field, value;
        uint64_t number;

        if (!varint_take_string(&items, &field) || !varint_take(&items, &number))
            return -ERR_FORMAT;
        bool expires = number > COLLECTION_EXPIRY_OFFSET;

        if (!(expires ? varint_take_string(&items, &value) : slice_take(&items, number, &value)))
            return -ERR_FORMAT;
        rc = buf_append_string(&s->value, field);
        if (rc == 0 && expires)
            rc = buf_append_varint(&s->value, COLLECTION_EXPIRY_OFFSET +
                                                  shifted(s, number - COLLECTION_EXPIRY_OFFSET));
        rc = rc != 0 ? rc : buf_append_string(&s->value, value);
    }
    return rc;
}

static int append_head(struct ttl_shift *s, struct slice row)
{
    uint8_t fields[DATA_HEAD_MAX];
    struct slice name, value;
    struct data_head head;

    if (data_row_decode_head(row, &head, &name, &value) != 0)
        return -ERR_FORMAT;
    head.expiry_ms = shifted(s, head.expiry_ms);
    head.first_field_ms = shifted(s, head.first_field_ms);
    head.last_field_ms = shifted(s, head.last_field_ms);
    int rc = buf_append(&s->value, fields, data_row_encode_head(&head, name.len, fields));

    rc = rc != 0 ? rc : buf_append(&s->value, name.data, name.len);
    if (rc == 0 && head.first_field_ms != 0 && head.generation == 0)
        return append_fields(s, value);
    return rc != 0 ? rc : buf_append(&s->value, value.data, value.len);
}

int ttl_shift_row(struct ttl_shift *s, uint32_t shard, struct data_effect *record)
{
    struct slice key = record->row.key;
    int rc;

    if (s->by_ms == 0 || record->kind != DATA_EFFECT_PUT)
        return 0;
    buf_clear(&s->value);
    if (key.data[0] == DATA_TABLE_HEAD)
        rc = append_head(s, record->row.value);
    else if (key.data[0] == DATA_TABLE_ELEMENT && key.len > ELEMENT_SUFFIX &&
             (key.data[ELEMENT_SUFFIX] & 0xf0) == COLLECTION_ITEM &&
             has_field_expiries(s, shard, load_be64(key.data + 1)))
        rc =
            collection_layout_rewrite(slice_of(key.data + ELEMENT_SUFFIX, key.len - ELEMENT_SUFFIX),
                                      record->row.value, &s->value, append_fields, s);
    else
        return 0;
    record->row.value = buf_slice(&s->value);
    return rc;
}

/* Objects. */

/* The state of a collection has the expiry too. */
static int append_sibling(struct ttl_shift *s, struct object_backup_sibling sibling)
{
    struct mergeable state = {0};
    struct buf encoded = {0};
    int rc = 0;

    sibling.expiry_ms = shifted(s, sibling.expiry_ms);
    if (sibling.kind == OBJECT_BACKUP_COLLECTION && sibling.expiry_ms != 0) {
        mergeable_join(&state, sibling.value);
        state.expiry_ms = sibling.expiry_ms;
        rc = state.error != 0 ? -ERR_FORMAT : mergeable_encode(&state, &encoded);
        sibling.value = buf_slice(&encoded);
    }
    rc = rc != 0 ? rc : object_backup_add(&s->value, &sibling);
    mergeable_free(&state);
    buf_free(&encoded);
    return rc;
}

int ttl_shift_object(struct ttl_shift *s, struct archive_object *object)
{
    struct object_backup_sibling sibling;
    struct member_record members;
    int rc = 0;

    if (s->by_ms == 0)
        return 0;
    buf_clear(&s->value);
    if (object->type == ARCHIVE_TYPE_MEMBERS) {
        if (!member_record_decode(object->body, &members))
            return -ERR_FORMAT;
        members.expiry_ms = shifted(s, members.expiry_ms);
        rc = member_record_encode(&members, &s->value);
    }
    while (rc == 0 && object->type == ARCHIVE_TYPE_SIBLINGS &&
           object_backup_take(&object->body, &sibling))
        rc = append_sibling(s, sibling);
    object->body = buf_slice(&s->value);
    return rc;
}

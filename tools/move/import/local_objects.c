/* See local_objects.h. The records stay plain, because their objects are compressed only once they have their timestamps. */
#include "tools/move/import/local_objects.h"

#include "base/err.h"
#include "core/available/object/mergeable.h"
#include "core/available/object/object_backup.h"
#include "core/linearizable/collection/item.h"
#include "tools/backup/restore/restore_batch.h"

int local_objects_open(struct local_objects *o, const char *folder)
{
    int rc = 0;

    for (struct head_sorter *s = o->lanes; s < o->lanes + RESTORE_LANES; s++) {
        *s = (struct head_sorter){.folder = folder, .shares = RESTORE_LANES, .fd = -1};
        rc = rc != 0 ? rc : head_sorter_open(s);
    }
    return rc;
}

void local_objects_close(struct local_objects *o)
{
    for (size_t i = 0; i < RESTORE_LANES; i++)
        head_sorter_close(&o->lanes[i]);
    buf_free(&o->state);
    buf_free(&o->body);
    buf_free(&o->record);
}

/* A score of -0 becomes 0, as with ZADD. Database 0 has no expiries of fields, and the commands get that error. */
static int encode_state(const struct key *key, const struct copy_value *value, struct buf *out)
{
    enum mergeable_type type = key->type == KEY_HASH  ? MERGEABLE_HASH
                               : key->type == KEY_SET ? MERGEABLE_SET
                                                      : MERGEABLE_ZSET;
    struct mergeable state = {.write = {.dot = {OBJECT_BACKUP_ID, 1}, .time = 1}};
    bool suits = value->count > 0;
    uint8_t score[8];

    for (const struct item *i = value->items; suits && i < value->items + value->count; i++) {
        mergeable_assign(&state, type, i->member,
                         type == MERGEABLE_ZSET   ? mergeable_score_bytes(i->score + 0.0, score)
                         : type == MERGEABLE_HASH ? i->value
                                                  : slice_str(""));
        suits = type != MERGEABLE_HASH || i->expiry_ms == 0;
    }
    mergeable_set_expiry(&state, (uint64_t)key->expires_ms);
    buf_clear(out);
    int rc = suits ? mergeable_encode(&state, out) : -ERR_AGAIN;

    mergeable_free(&state);
    return rc;
}

/* Is the sorter's place for this key taken by another one with the same position? */
static bool collides(const struct head_sorter *lane, struct hash128 id, struct slice key)
{
    struct archive_object other;
    struct slice record;

    return head_sorter_get(lane, id, &record) == 0 && archive_take_object(&record, &other) &&
           !slice_equal(other.key, key);
}

int local_objects_add(struct local_objects *o, const struct key *key,
                      const struct copy_value *value)
{
    struct position pos = position_of(key->name);
    struct hash128 id = {load_be64(pos.b), load_be64(pos.b + 8)};
    struct head_sorter *lane = &o->lanes[pos.b[0] * RESTORE_LANES / 256];
    struct object_backup_sibling sibling = {OBJECT_BACKUP_VALUE, (uint64_t)key->expires_ms,
                                            value->string};
    int rc = 0;

    if (key->expires_ms < 0 || max_u64(key->bytes, value->string.len) > COPY_KEPT_BYTES ||
        collides(lane, id, key->name))
        return -ERR_AGAIN;
    if (key->type != KEY_STRING) {
        rc = encode_state(key, value, &o->state);
        sibling.kind = OBJECT_BACKUP_COLLECTION;
        sibling.value = buf_slice(&o->state);
    }
    buf_clear(&o->body);
    buf_clear(&o->record);
    rc = rc != 0 ? rc : object_backup_add(&o->body, &sibling);
    struct archive_object object = {ARCHIVE_TYPE_SIBLINGS, key->name, buf_slice(&o->body)};

    rc = rc != 0                        ? rc
         : restore_batch_suits(&object) ? archive_add_object(&o->record, &object)
                                        : -ERR_AGAIN;
    rc = rc != 0 ? rc : head_sorter_put(lane, id, (struct slice[]){buf_slice(&o->record)});
    return rc != 0 ? rc : head_sorter_spill(lane);
}

int local_objects_rewind(struct local_objects *o)
{
    int rc = 0;

    for (size_t i = 0; rc == 0 && i < RESTORE_LANES; i++)
        rc = head_sorter_rewind(&o->lanes[i]);
    return rc;
}

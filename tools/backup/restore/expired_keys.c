/* Keeps the last expiry of each key that a restore may lose. See expired_keys.h. */
#include "tools/backup/restore/expired_keys.h"

#include "base/err.h"
#include "base/number.h"
#include "core/available/object/object_backup.h"
#include "core/linearizable/data/data_row.h"
#include "tools/backup/format/member_record.h"

#define SAMPLE_KEYS        ((size_t)1 << 20)
#define LONGEST_RESTORE_MS 86400000 /* later expiries are not kept */
#define NEVER              UINT64_MAX

struct key {
    struct hashmap_node node;
    uint64_t expiry_ms;
};

static bool is_sampled(const struct expired_sample *s, uint64_t hash)
{
    return hash <= UINT64_MAX >> s->zero_bits;
}

static void drop(struct expired_sample *s, struct key *key)
{
    if (key != NULL)
        hashmap_remove(&s->keys, &key->node);
    free(key);
}

static void thin_out(struct expired_sample *s, bool drops_all)
{
    s->zero_bits++;
    for (struct key *key = hashmap_next(&s->keys, NULL), *next; key != NULL; key = next) {
        next = hashmap_next(&s->keys, &key->node);
        if (drops_all || !is_sampled(s, key->node.hash))
            drop(s, key);
    }
    if (drops_all)
        hashmap_free(&s->keys);
}

static int set_expiry(struct expired_keys *e, uint64_t hash, uint64_t expiry_ms)
{
    struct expired_sample *s = expiry_ms < e->start_ms ? &e->before_start : &e->after_start;

    drop(&e->before_start, hashmap_find(&e->before_start.keys, hash));
    drop(&e->after_start, hashmap_find(&e->after_start.keys, hash));
    if (expiry_ms < e->point_ms || expiry_ms > e->start_ms + LONGEST_RESTORE_MS ||
        !is_sampled(s, hash))
        return 0;
    struct key *key = malloc(sizeof *key);

    if (key == NULL)
        return -ERR_NOMEM;
    key->expiry_ms = expiry_ms;
    hashmap_add(&s->keys, &key->node, hash);
    if (s->keys.count > SAMPLE_KEYS)
        thin_out(s, false);
    return 0;
}

static uint64_t or_never(uint64_t expiry_ms)
{
    return expiry_ms != 0 ? expiry_ms : NEVER;
}

/* A hash also ends with its last field. */
int expired_keys_add_row(struct expired_keys *e, uint32_t shard, const struct data_effect *record)
{
    struct slice key = record->row.key, name, value;
    struct data_head head = {0};

    if (key.data[0] != DATA_TABLE_HEAD)
        return 0;
    if (record->kind == DATA_EFFECT_PUT &&
        data_row_decode_head(record->row.value, &head, &name, &value) != 0)
        return -ERR_FORMAT;
    return set_expiry(e, hash64_seed(key.data, key.len, shard),
                      min_u64(or_never(head.expiry_ms), or_never(head.last_field_ms)));
}

/* The last sibling decides what GET returns. */
int expired_keys_add_object(struct expired_keys *e, struct archive_object object)
{
    struct object_backup_sibling sibling;
    struct member_record members;
    uint64_t expiry_ms = 0;

    if (object.type == ARCHIVE_TYPE_MEMBERS && member_record_decode(object.body, &members))
        expiry_ms = members.expiry_ms;
    while (object.type == ARCHIVE_TYPE_SIBLINGS && object_backup_take(&object.body, &sibling))
        expiry_ms = sibling.expiry_ms;
    return set_expiry(e, hash64(object.key.data, object.key.len), or_never(expiry_ms));
}

static uint64_t count_sample(const struct expired_sample *s, uint64_t end_ms, bool *is_exact)
{
    uint64_t count = 0;

    for (const struct key *key = NULL;
         (key = hashmap_next(&s->keys, key != NULL ? &key->node : NULL)) != NULL;)
        count += key->expiry_ms < end_ms;
    *is_exact &= count == 0 || s->zero_bits == 0;
    return count << s->zero_bits;
}

uint64_t expired_keys_count(const struct expired_keys *e, uint64_t end_ms, bool *is_exact)
{
    *is_exact = true;
    uint64_t before = count_sample(&e->before_start, end_ms, is_exact);

    return before + count_sample(&e->after_start, end_ms, is_exact);
}

void expired_keys_free(struct expired_keys *e)
{
    thin_out(&e->before_start, true);
    thin_out(&e->after_start, true);
}

/* Routes the records of a backup to the shards of the cluster. */
#include "tools/backup/restore/row_router.h"

#include "base/err.h"
#include "core/linearizable/value/data_restore.h"
#include "core/ring/position.h"

struct generation {
    struct hashmap_node node;
    uint64_t old_number, new_number;
    uint32_t source, slot;
};

struct head {
    struct data_head fields;
    struct slice name, inline_value;
};

static struct row_route to_one(uint32_t shard)
{
    return (struct row_route){shard, LIMIT_SHARDS};
}

static uint64_t hash_of(uint32_t source, uint64_t number)
{
    return hash64_seed(&number, sizeof number, source);
}

static struct generation *find(const struct row_router *r, uint32_t source, uint64_t number)
{
    struct generation *g = hashmap_find(&r->generations, hash_of(source, number));

    while (g != NULL && (g->old_number != number || g->source != source))
        g = hashmap_find_next(&g->node);
    return g;
}

void row_router_free(struct row_router *r)
{
    hashmap_free_entries(&r->generations);
    buf_free(&r->value);
}

static bool decode_head(const struct data_effect *record, struct head *head)
{
    return data_row_decode_head(record->row.value, &head->fields, &head->name,
                                &head->inline_value) == 0;
}

static struct row_route to_slot(const struct row_router *r, uint32_t slot)
{
    return to_one(data_row_shard_of_slot(slot, r->target_bits));
}

int row_router_learn(struct row_router *r, uint32_t source, const struct data_effect *record)
{
    struct head head;

    if (record->kind != DATA_EFFECT_PUT || record->row.key.data[0] != DATA_TABLE_HEAD)
        return 0;
    if (!decode_head(record, &head))
        return -ERR_FORMAT;
    uint64_t number = head.fields.generation;

    if (number == 0)
        return 0;
    struct generation *g = find(r, source, number);

    if (g == NULL) {
        if ((g = malloc(sizeof *g)) == NULL)
            return -ERR_NOMEM;
        *g = (struct generation){.old_number = number, .source = source};
        hashmap_add(&r->generations, &g->node, hash_of(source, number));
    }
    g->slot = position_slot_of_key(head.name);
    return 0;
}

static int compare_generations(const void *left, const void *right)
{
    const struct generation *a = *(void *const *)left, *b = *(void *const *)right;

    return a->source != b->source
               ? (int)a->source - (int)b->source
               : (a->old_number > b->old_number) - (a->old_number < b->old_number);
}

/* The new numbers keep the order, so the elements stay sorted. */
static int number_generations(struct row_router *r)
{
    void **all = calloc(r->generations.count, sizeof *all);
    size_t count = 0;

    if (all == NULL)
        return -ERR_NOMEM;
    for (struct generation *g = hashmap_next(&r->generations, NULL); g != NULL;
         g = hashmap_next(&r->generations, &g->node))
        all[count++] = g;
    qsort(all, count, sizeof *all, compare_generations);
    for (r->numbered = 0; r->numbered < count; r->numbered++)
        ((struct generation *)all[r->numbered])->new_number = r->numbered + 1;
    free(all);
    return 0;
}

static int route_head(struct row_router *r, uint32_t source, struct data_effect *record,
                      struct row_route *route)
{
    uint8_t fields[DATA_HEAD_MAX];
    struct head head;

    /* A delete does not name its key, so it goes to every shard that shares slots with the source. */
    if (record->kind == DATA_EFFECT_DELETE) {
        *route = (struct row_route){source % (1u << r->target_bits), 1u << r->source_bits};
        if (record->row.key.len != 1 + sizeof(struct hash128))
            return -ERR_FORMAT;
        if (r->target_bits < r->source_bits) {
            r->key.len = 0;
            data_row_add_bytes(&r->key, record->row.key);
            record->row.key = data_row_add_number(&r->key, r->source_bits << 8 | source, 2);
        }
        return 0;
    }
    if (!decode_head(record, &head))
        return -ERR_FORMAT;
    *route = to_slot(r, position_slot_of_key(head.name));
    if (head.fields.generation == 0)
        return 0;
    const struct generation *g = find(r, source, head.fields.generation);

    if (g == NULL)
        return -ERR_FORMAT;
    head.fields.generation = g->new_number;
    buf_clear(&r->value);
    int rc =
        buf_append(&r->value, fields, data_row_encode_head(&head.fields, head.name.len, fields));

    rc = rc != 0 ? rc : buf_append(&r->value, head.name.data, head.name.len);
    rc = rc != 0 ? rc : buf_append(&r->value, head.inline_value.data, head.inline_value.len);
    record->row.value = buf_slice(&r->value);
    return rc;
}

/* An element or a garbage row. If no head has had its generation, no key needs it. */
static int route_by_generation(struct row_router *r, uint32_t source, struct data_effect *record,
                               struct row_route *route)
{
    struct slice key = record->row.key;

    if (key.len < 1 + sizeof(uint64_t) || key.len > DATA_ROW_KEY_MAX)
        return -ERR_FORMAT;
    const struct generation *g = find(r, source, load_be64(key.data + 1));

    *route = g != NULL ? to_slot(r, g->slot) : to_one(LIMIT_SHARDS);
    if (g == NULL)
        return 0;
    r->key.len = 0;
    record->row.key = data_row_add_bytes(&r->key, key);
    store_be64(r->key.bytes + 1, g->new_number);
    return 0;
}

int row_router_route(struct row_router *r, uint32_t source, struct data_effect *record,
                     struct row_route *route)
{
    struct slice key = record->row.key;

    ASSERT(key.len > 0 && source >> r->source_bits == 0 && r->target_bits <= LIMIT_SHARD_BITS);
    if (key.data[0] == DATA_RESTORE_SCRIPT) {
        *route = (struct row_route){0, 1};
        return 0;
    }
    if (r->source_bits == r->target_bits) {
        *route = to_one(source);
        return 0;
    }
    if (r->numbered < r->generations.count && number_generations(r) != 0)
        return -ERR_NOMEM;
    if (key.data[0] == DATA_TABLE_HEAD)
        return route_head(r, source, record, route);
    if (key.data[0] == DATA_TABLE_ELEMENT || key.data[0] == DATA_TABLE_GARBAGE)
        return route_by_generation(r, source, record, route);
    return -ERR_FORMAT;
}

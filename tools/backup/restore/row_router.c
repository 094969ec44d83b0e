/* Routes the records of a backup to the shards of the cluster. */
#include "tools/backup/restore/row_router.h"

#include "base/err.h"
#include "core/linearizable/value/data_restore.h"
#include "core/ring/position.h"

struct generation {
    struct hashmap_node node;
    uint64_t old_number, new_number;
    uint32_t shard;
};

struct head {
    struct data_head fields;
    struct slice name, inline_value;
};

static struct row_route to_one(uint32_t shard)
{
    return (struct row_route){shard, LIMIT_SHARDS};
}

static uint64_t hash_of(uint64_t number)
{
    return hash64(&number, sizeof number);
}

static struct generation *find(const struct row_router *r, uint64_t number)
{
    struct generation *g = hashmap_find(&r->generations, hash_of(number));

    while (g != NULL && g->old_number != number)
        g = hashmap_find_next(&g->node);
    return g;
}

static void forget_generations(struct row_router *r)
{
    struct generation *g = hashmap_next(&r->generations, NULL);

    while (g != NULL) {
        struct generation *next = hashmap_next(&r->generations, &g->node);

        hashmap_remove(&r->generations, &g->node);
        free(g);
        g = next;
    }
    hashmap_free(&r->generations);
}

void row_router_free(struct row_router *r)
{
    forget_generations(r);
    buf_free(&r->value);
}

bool row_router_begin(struct row_router *r, uint32_t source)
{
    ASSERT(source < 1u << r->source_bits && r->target_bits <= LIMIT_SHARD_BITS);
    forget_generations(r);
    r->source = source;
    return r->source_bits != r->target_bits;
}

static bool decode_head(const struct data_effect *record, struct head *head)
{
    return data_row_decode_head(record->row.value, &head->fields, &head->name,
                                &head->inline_value) == 0;
}

static uint32_t shard_of(const struct row_router *r, const struct head *head)
{
    return data_row_shard_of_slot(position_slot_of_key(head->name), r->target_bits);
}

int row_router_learn(struct row_router *r, const struct data_effect *record)
{
    struct head head;

    if (record->kind != DATA_EFFECT_PUT || record->row.key.data[0] != DATA_TABLE_HEAD)
        return 0;
    if (!decode_head(record, &head))
        return -ERR_FORMAT;
    uint64_t number = head.fields.generation;

    if (number == 0)
        return 0;
    struct generation *g = find(r, number);

    if (g == NULL) {
        if ((g = malloc(sizeof *g)) == NULL)
            return -ERR_NOMEM;
        *g = (struct generation){.old_number = number, .new_number = ++r->last_generation};
        hashmap_add(&r->generations, &g->node, hash_of(number));
    }
    g->shard = shard_of(r, &head);
    return 0;
}

static int route_head(struct row_router *r, struct data_effect *record, struct row_route *route)
{
    uint8_t fields[DATA_HEAD_MAX];
    struct head head;

    /* A delete does not name its key, so it goes to every shard that shares slots with the source. */
    if (record->kind == DATA_EFFECT_DELETE) {
        *route = (struct row_route){r->source % (1u << r->target_bits), 1u << r->source_bits};
        return 0;
    }
    if (!decode_head(record, &head))
        return -ERR_FORMAT;
    *route = to_one(shard_of(r, &head));
    if (head.fields.generation == 0)
        return 0;
    const struct generation *g = find(r, head.fields.generation);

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
static int route_by_generation(struct row_router *r, struct data_effect *record,
                               struct row_route *route)
{
    struct slice key = record->row.key;

    if (key.len < 1 + sizeof(uint64_t) || key.len > DATA_ROW_KEY_MAX)
        return -ERR_FORMAT;
    const struct generation *g = find(r, load_be64(key.data + 1));

    *route = to_one(g != NULL ? g->shard : LIMIT_SHARDS);
    if (g == NULL)
        return 0;
    r->key.len = 0;
    record->row.key = data_row_add_bytes(&r->key, key);
    store_be64(r->key.bytes + 1, g->new_number);
    return 0;
}

int row_router_route(struct row_router *r, struct data_effect *record, struct row_route *route)
{
    struct slice key = record->row.key;

    ASSERT(key.len > 0);
    if (key.data[0] == DATA_RESTORE_SCRIPT || slice_equal(key, DATA_RESTORE_CONFIG)) {
        *route = (struct row_route){0, 1};
        return 0;
    }
    if (r->source_bits == r->target_bits) {
        *route = to_one(r->source);
        return 0;
    }
    if (key.data[0] == DATA_TABLE_HEAD)
        return route_head(r, record, route);
    if (key.data[0] == DATA_TABLE_ELEMENT || key.data[0] == DATA_TABLE_GARBAGE)
        return route_by_generation(r, record, route);
    return -ERR_FORMAT;
}

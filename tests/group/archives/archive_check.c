/* A recovery point has the keys that the replicas had at its marks, with all their elements and no others. It has every write that
 * was applied before it began, and tears no transaction. */
#include "tests/group/archives/archives.h"

#include "core/linearizable/data/data_extent.h"
#include "core/linearizable/data/data_shard.h"
#include "core/linearizable/value/data_restore.h"

#define INDEXES   65536
#define KEYS_MOST 64

/* The sum does not depend on the order or the form of the rows. */
struct contents {
    uint64_t sum, keys;
    uint64_t generations[KEYS_MOST];
};

static struct moment {
    uint64_t era, sum, applied_ms;
} moments[1 << SHARD_BITS][INDEXES];

static uint64_t hash_of(struct slice bytes, uint64_t seed)
{
    return hash64_seed(bytes.data, bytes.len, seed);
}

static void add_head(struct contents *c, struct slice row, uint32_t shard, uint64_t bits)
{
    struct slice name, value;
    struct data_head head;

    ASSERT(data_row_decode_head(row, &head, &name, &value) == 0 && c->keys < KEYS_MOST);
    if (data_shard_of_key(name, (uint32_t)bits) != shard)
        return;
    const uint64_t fields[] = {head.type, head.revision, head.expiry_ms, head.generation,
                               head.size};

    c->sum += hash_of(value, hash_of(name, hash64(fields, sizeof fields)));
    c->generations[c->keys++] = head.generation;
}

/* The key starts at the generation. Returns false if no head has that. */
static bool add_element(struct contents *c, struct slice key, struct slice value)
{
    for (uint64_t i = 0; i < c->keys; i++) {
        if (c->generations[i] == load_be64(key.data)) {
            c->sum += hash_of(value, hash_of(key, 0));
            return true;
        }
    }
    return false;
}

static struct slice after(struct slice bytes, size_t prefix)
{
    return slice_of(bytes.data + prefix, bytes.len - prefix);
}

static void add_stored_element(struct contents *c, const struct data_row *row)
{
    if (data_is_extent(row->key)) {
        struct data_place place = data_place_of(row->key);
        struct data_row_key key;

        for (size_t i = 0; i < data_chunk_count(row->value.len); i++, place.chunk++)
            add_element(c, after(data_chunk_key(&key, place), DATA_TABLE_PREFIX),
                        data_extent_chunk(row->value, i));
        return;
    }
    struct slice parts[2] = {row->value};
    uint8_t first, value[DATA_EXTENT];

    data_restore_convert_element(row->key, parts, &first);
    ASSERT(parts[0].len + parts[1].len <= sizeof value);
    copy_to(value + copy_to(value, parts[0]).len, parts[1]);
    add_element(c, after(row->key, DATA_TABLE_PREFIX),
                slice_of(value, parts[0].len + parts[1].len));
}

static uint64_t sum_of_disk(const struct memory_disk *disk, uint32_t shard)
{
    struct data_state state = {0};
    struct contents c = {0};
    const struct data_row *row;
    struct data_row_key key;

    for (size_t i = 0; (row = memory_disk_row(disk, i)) != NULL; i++) {
        if (row->key.data[0] == DATA_SPACE_STATE)
            ASSERT(data_row_decode_state(row->value, &state) == 0);
        else if (slice_has_prefix(row->key, data_row_table(&key, state.epoch, DATA_TABLE_HEAD)))
            add_head(&c, row->value, shard, state.shard_bits);
        else if (slice_has_prefix(row->key, data_row_table(&key, state.epoch, DATA_TABLE_ELEMENT)))
            add_stored_element(&c, row);
    }
    return c.sum;
}

void archive_check_applied(const struct memory_disk *disk)
{
    struct memory_disk_facts facts;

    memory_disk_inspect(disk, false, &facts);
    ASSERT(facts.applied < INDEXES);
    FOR_SHARDS (g) {
        uint32_t shard = group_shard(group_id(g));
        struct moment *m = &moments[shard][facts.applied];

        if (world.running->node->replicas[g].disk == disk && m->era != facts.vote.era &&
            facts.applied >= facts.complete && !facts.between_fragments)
            *m = (struct moment){facts.vote.era, sum_of_disk(disk, shard), world.now_ms};
    }
}

static bool has_garbage_row(const struct items *rows, struct slice element)
{
    uint8_t key[9] = {DATA_TABLE_GARBAGE};
    bool found;

    memcpy(key + 1, element.data + 1, 8);
    memory_rows_seek(rows, slice_of(key, sizeof key), &found);
    return found;
}

static uint64_t sum_of_point(const struct archive_point *p, uint32_t shard)
{
    const struct archive_shard *s = &p->shard[shard];
    struct contents c = {0};

    for (size_t i = 0; i < s->rows.count; i++) {
        const struct data_row *row = &s->rows.at[i]->row;

        if (row->key.data[0] == DATA_TABLE_HEAD)
            add_head(&c, row->value, 0, 0);
        if (row->key.data[0] == DATA_TABLE_ELEMENT &&
            add_element(&c, after(row->key, 1), row->value) == has_garbage_row(&s->rows, row->key))
            world_fail("archive: generation %lu of shard %u needs either a head or a garbage row",
                       load_be64(row->key.data + 1), shard);
    }
    if (c.keys != s->keys)
        world_fail("archive: shard %u has other rows: %lu keys, not %lu", shard, c.keys, s->keys);
    return c.sum;
}

/* A full copy may also have a part of the entry after its mark. */
void archive_check_point(const struct archive_point *point, uint64_t started_ms)
{
    for (uint32_t i = 0; i < point->shards; i++) {
        const struct group_mark *mark = &point->shard[i].mark;
        const struct moment *m = &moments[i][mark->index];
        uint64_t sum = sum_of_point(point, i);

        if (!point->full && m->era == mark->timeline.era && m->sum != sum)
            world_fail("archive: shard %u has other rows than at index %lu", i, mark->index);
        if (m[1].era == mark->timeline.era && m[1].applied_ms < started_ms)
            world_fail("archive: shard %u lacks entry %lu, which is older than the point", i,
                       mark->index + 1);
    }
}

void archive_check_atomic(const struct archive_point *point)
{
    struct slice name, value, first = {0};
    struct data_head head;

    for (const struct archive_shard *s = point->shard; s < point->shard + point->shards; s++) {
        for (size_t i = 0; i < s->rows.count; i++) {
            const struct data_row *row = &s->rows.at[i]->row;

            if (row->key.data[0] != DATA_TABLE_HEAD ||
                data_row_decode_head(row->value, &head, &name, &value) != 0 ||
                name.data[0] != ARCHIVE_ATOMIC)
                continue;
            if (first.len > 0 && !slice_equal(first, value))
                world_fail("archive: point %lu tears a transaction", point->id);
            first = value;
        }
    }
}

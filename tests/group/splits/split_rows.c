/* Checks that a split leaves nothing behind in the rows of any shard. */
#include "tests/group/sharded.h"

#include "core/linearizable/data/data_count.h"
#include "core/linearizable/data/data_shard.h"

#define HEADS_MOST 256

/* A driver gives up after 15 timeouts, and a new shard forgets its copy after 10 more. */
#define SETTLING_TIMEOUTS 30

struct tally {
    uint64_t keys, expiring, expiry_rows, bytes;
    uint64_t with_field_expiry, field_expiry_rows;
    uint64_t generations[HEADS_MOST];
};

struct data_state split_rows_state(const struct node *n, uint32_t group)
{
    const struct data_row *row = memory_disk_row(n->replicas[group].disk, 0);
    struct data_state state = {0};

    if (row != NULL && row->key.data[0] == DATA_SPACE_STATE)
        ASSERT(data_row_decode_state(row->value, &state) == 0);
    return state;
}

static const char *add_head(struct tally *t, struct slice row, uint32_t shard, uint32_t bits)
{
    struct slice name, inline_value;
    struct data_head head;

    ASSERT(t->keys < HEADS_MOST && data_row_decode_head(row, &head, &name, &inline_value) == 0);
    t->generations[t->keys++] = head.generation;
    t->expiring += head.expiry_ms != 0;
    t->with_field_expiry += head.first_field_ms != 0;
    t->bytes += name.len + head.bytes;
    return data_shard_of_key(name, bits) != shard ? "a foreign key" : NULL;
}

static bool has_generation(const struct tally *t, uint64_t generation)
{
    for (uint64_t i = 0; i < t->keys; i++)
        if (t->generations[i] == generation)
            return true;
    return false;
}

/* What the replica should not have, or NULL. Heads come before elements. */
static const char *find_leftover(const struct node *n, uint32_t group)
{
    struct data_state state = split_rows_state(n, group);
    const struct data_row *row;
    const char *found = NULL;
    struct tally t = {0};

    if (state.splitting != 0 || !data_count_is_exact(&state))
        return "a part in a split, or an unfinished count";
    for (size_t i = 0; found == NULL && (row = memory_disk_row(n->replicas[group].disk, i)) != NULL;
         i++) {
        if (row->key.data[0] != DATA_SPACE_EPOCH)
            continue;
        uint8_t table = row->key.data[DATA_TABLE_PREFIX - 1];

        t.expiry_rows += table == DATA_TABLE_EXPIRY;
        t.field_expiry_rows += table == DATA_TABLE_FIELD_EXPIRY;
        if (load_be64(row->key.data + 1) != state.epoch)
            found = "a row of another epoch";
        else if (table == DATA_TABLE_HEAD)
            found =
                add_head(&t, row->value, group_shard(group_id(group)), (uint32_t)state.shard_bits);
        else if (table == DATA_TABLE_GARBAGE)
            found = "garbage";
        else if (table == DATA_TABLE_ELEMENT &&
                 !has_generation(&t, load_be64(row->key.data + DATA_TABLE_PREFIX)) &&
                 !memory_disk_is_pinned(n->replicas[group].disk, i))
            found = "an element without a key";
    }
    if (found == NULL &&
        (t.keys != state.keys || t.expiring != state.expiring || t.expiry_rows != state.expiring ||
         t.bytes != state.bytes || t.field_expiry_rows != t.with_field_expiry ||
         t.with_field_expiry != state.expiring_hashes))
        return "counts that do not match its rows";
    return found;
}

static struct {
    const char *what;
    uint32_t group;
} leftover;

/* A split that has failed may leave groups without a leader. */
static bool is_settled(void)
{
    struct group_status s;

    FOR_SHARDS (g) {
        leftover.group = g;
        leftover.what = g == world.group_count ? "no leader" : NULL;
        FOR_NODES (n) {
            worker_status(n, g, &s);
            if (s.serving)
                leftover.what = find_leftover(n, g);
        }
        if (leftover.what != NULL)
            return false;
    }
    return true;
}

void split_rows_check(void)
{
    if (!world_run_until(is_settled,
                         20000 + SETTLING_TIMEOUTS * (world.timeout_ms + 10 * world.distance_ms)))
        world_fail("nothing is left of a split: group %u has %s", leftover.group, leftover.what);
}

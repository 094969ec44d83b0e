/* The keys of the sharded database, and the transactions that its clients choose. */
#define RANDOM_STREAM RANDOM_CLIENTS
#include "tests/group/sharded.h"

#include "core/ring/position.h"

#include <stdio.h>

#define MEMBERS 6 /* that a set can have */

enum family { LISTS, STRINGS, SETS, ANY };

static const uint8_t first_keys[] = {TXN_LISTS, TXN_STRINGS, TXN_SETS, TXN_KEYS};

static struct {
    char names[TXN_KEYS][16];
    uint32_t spread; /* keys of each type that are in use */
    uint32_t large;  /* per cent of the values */
    uint32_t values;
    uint16_t members[MEMBERS];
} keys;

struct choice {
    enum txn_command_kind kind;
    enum family family;
    uint32_t weight;
};

static const struct choice reads[] = {{TXN_DO_GET, STRINGS, 15},  {TXN_DO_MGET, STRINGS, 25},
                                      {TXN_DO_LRANGE, LISTS, 30}, {TXN_DO_SMEMBERS, SETS, 8},
                                      {TXN_DO_EXISTS, ANY, 14},   {TXN_DO_KEYS, ANY, 4},
                                      {TXN_DO_DBSIZE, ANY, 4}};

static const struct choice writes[] = {
    {TXN_DO_SET, STRINGS, 9},  {TXN_DO_MSET, STRINGS, 12}, {TXN_DO_MSETNX, STRINGS, 3},
    {TXN_DO_RPUSH, LISTS, 26}, {TXN_DO_LPOP, LISTS, 5},    {TXN_DO_LMOVE, LISTS, 11},
    {TXN_DO_SADD, SETS, 7},    {TXN_DO_SMOVE, SETS, 4},    {TXN_DO_SUNIONSTORE, SETS, 1},
    {TXN_DO_RENAME, ANY, 9},   {TXN_DO_COPY, ANY, 5},      {TXN_DO_DEL, ANY, 7},
    {TXN_DO_FLUSHDB, ANY, 1}};

/* With tiny slices, one large value takes too long. */
static uint16_t new_value(void)
{
    uint32_t size = !chance(keys.large) ? 0 : world.profile.slice_bytes > 0 || chance(70) ? 2 : 3;

    return (uint16_t)(++keys.values << 2 | size);
}

void txn_choose_keys(void)
{
    for (uint32_t k = 0; k < TXN_KEYS; k++)
        snprintf(keys.names[k], sizeof keys.names[k], "%c{%u}", 'a' + k, below(1000));
    keys.spread = (uint32_t[]){2, 3, TXN_KEYS}[below(3)];
    keys.large = (uint32_t[]){0, 15, 60}[below(3)];
    /* Only large values have element rows. */
    if (world.splits && chance(80)) {
        keys.spread = TXN_KEYS;
        keys.large = chance(50) ? 30 : 60;
    }
    for (uint32_t i = 0; i < MEMBERS; i++)
        keys.members[i] = new_value();
    for (uint32_t k = 0; k < TXN_KEYS; k++)
        LOG("%s belongs to group %u", keys.names[k],
            group_of_shard(world.group_count,
                           (uint32_t)__builtin_ctz(txn_key_shards(1u << k, world.shard_bits)))
                .number);
}

struct slice txn_key_name(uint32_t key)
{
    return slice_str(keys.names[key]);
}

uint32_t txn_key_shards(uint32_t set, uint32_t bits)
{
    uint32_t shards = 0;

    for (uint32_t k = 0; k < TXN_KEYS; k++)
        if (set >> k & 1)
            shards |= 1u << data_row_shard_of_slot(position_slot_of_key(txn_key_name(k)), bits);
    return shards;
}

/* Its two keys differ. */
static struct txn_command make(enum txn_command_kind kind, enum family family, enum txn_mix mix)
{
    if (family == ANY)
        family = chance(55) ? LISTS : chance(70) ? STRINGS : SETS;
    uint32_t first = first_keys[family];
    uint32_t count =
        (uint32_t)min_u64(first_keys[family + 1] - first, mix == TXN_MIX_HOT ? 2 : keys.spread);
    uint32_t key = below(count), other = (key + 1 + below(count - 1)) % count;
    uint16_t value = family == SETS ? keys.members[below(MEMBERS)] : new_value();

    if (mix == TXN_MIX_HOT && family != SETS)
        value &= ~3;
    return (struct txn_command){kind, (uint8_t)(first + key), (uint8_t)(first + other), value,
                                1 + keys.values};
}

static struct txn_command choose_command(bool write, enum txn_mix mix)
{
    const struct choice *c = write ? writes : reads;

    if (write && chance(world.profile.expiries / 4)) {
        struct txn_command expire =
            chance(50) ? make(TXN_DO_SET_PX, STRINGS, mix) : make(TXN_DO_PEXPIRE, ANY, mix);

        expire.number = 1 + below(chance(50) ? 20 : 300);
        return expire;
    }
    for (uint32_t left = below(100); left >= c->weight; c++)
        left -= c->weight;
    bool spared = c->kind == TXN_DO_FLUSHDB && mix == TXN_MIX_NO_FLUSH;

    return make(spared ? TXN_DO_DEL : c->kind, c->family, mix);
}

static void add_commands(struct txn *t, uint32_t count, enum txn_mix mix)
{
    uint32_t share = chance(25) ? 0 : (uint32_t)max_u64(world.profile.writes, 40);

    while (count-- > 0)
        t->commands[t->count++] = choose_command(chance(share), mix);
}

/* Half of the scripts use keys that they do not declare. */
static void choose_script(struct call *c, enum txn_mix mix)
{
    struct txn *t = c->txn;

    t->kind = chance(20) ? TXN_EVALSHA : TXN_EVAL;
    add_commands(t, 1 + below(3), mix);
    if (chance(15))
        t->commands[t->count++] = make(TXN_DO_ABORT, LISTS, mix);
    else if (chance(5))
        t->commands[t->count++] = make(TXN_DO_SCRIPT_LOAD, ANY, mix);
    for (uint32_t i = 0; i < t->count; i++)
        c->declared |= txn_command_keys(&t->commands[i]);
    if (chance(50))
        c->declared &= 1u << t->commands[0].key | (chance(50) ? 0 : below(TXN_ALL_KEYS));
    if (chance(10))
        c->declared = 0;
}

static enum txn_command_kind any_script_command(void)
{
    return chance(40)   ? TXN_DO_SCRIPT_EXISTS
           : chance(70) ? TXN_DO_SCRIPT_LOAD
                        : TXN_DO_SCRIPT_FLUSH;
}

void txn_choose(struct call *c, enum txn_mix mix, const struct txn *watch)
{
    struct txn *t = c->txn;
    uint32_t choice = below(100);

    if (watch != NULL || choice < 22) {
        t->kind = TXN_EXEC;
        t->watch = watch;
        add_commands(t, 1 + below(4), mix);
    } else if (choice < 36) {
        choose_script(c, mix);
    } else if (choice < 42) {
        struct txn_command watched = make(TXN_DO_EXISTS, chance(50) ? LISTS : STRINGS, mix);

        t->kind = TXN_WATCH;
        t->keys = 1u << watched.key | (chance(60) ? 1u << watched.other : 0);
    } else if (choice < 45 && mix != TXN_MIX_NO_FLUSH) {
        t->kind = TXN_SCAN;
    } else if (choice < 47) {
        t->commands[t->count++] = make(any_script_command(), ANY, mix);
    } else if (choice < 53 && mix < TXN_MIX_NO_WAITS) {
        t->commands[t->count++] = make(chance(60) ? TXN_DO_BLPOP : TXN_DO_BLMOVE, LISTS, mix);
    } else {
        add_commands(t, 1, mix);
    }
}

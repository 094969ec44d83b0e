/* A reader of the change stream that follows the records of splits, and its checker. It must find each acknowledged write,
 * and each key's changes in their order and only in the shard that has the key. */
#include "tests/group/coordination.h"
#include "tests/group/sharded.h"

#include "core/linearizable/data/data_shard.h"

#include <stdio.h>

/* A shard's stream, from a revision on. */
struct reader {
    uint32_t shard, bits;
    uint64_t revision;
};

static struct {
    struct reader readers[1 << SHARD_BITS];
    uint32_t reader_count;
    uint64_t revisions[TXN_KEYS];
    uint16_t keys_of_value[UINT16_MAX + 1]; /* as bits */
} stream;

/* A value begins with its number. */
static uint64_t take_argument(struct slice *rest)
{
    struct slice text = reply_string(rest);
    uint64_t number = 0;

    for (size_t i = 0; i < text.len && text.data[i] >= '0' && text.data[i] <= '9'; i++)
        number = 10 * number + text.data[i] - '0';
    return number;
}

static void take_change(struct reader *r, struct slice *rest)
{
    int64_t arguments = reply_number(rest) - 3;
    uint64_t revision = (uint64_t)reply_number(rest);
    struct slice name = reply_string(rest), op = reply_string(rest);
    uint32_t key = name.len > 0 ? name.data[0] - 'a' : TXN_KEYS;

    if (slice_equal(op, slice_str("split"))) {
        ASSERT(arguments == 2 && stream.reader_count < 1u << world.shard_bits);
        uint32_t shard = (uint32_t)take_argument(rest);

        if (shard != (r->shard | 1u << r->bits))
            world_fail("change stream: shard %u sends its reader to shard %u", r->shard, shard);
        stream.readers[stream.reader_count++] =
            (struct reader){shard, ++r->bits, take_argument(rest)};
        return;
    }
    if (name.len > 0 && data_shard_of_key(name, r->bits) != r->shard)
        world_fail("change stream: shard %u reports %s, which has moved", r->shard,
                   history_printable(name));
    if (key < TXN_KEYS && revision < stream.revisions[key])
        world_fail("change stream: the revisions of %s go back", history_printable(name));
    if (key < TXN_KEYS)
        stream.revisions[key] = revision;
    while (arguments-- > 0)
        stream.keys_of_value[(uint16_t)take_argument(rest)] |=
            key < TXN_KEYS ? (uint16_t)(1u << key) : 0;
}

/* Returns false if a shortage of space has cost the start of the stream. A reader from before the first split names no shard. */
static bool read_to_end(struct reader *r)
{
    for (int64_t count = 1; count > 0;) {
        char words[64];

        snprintf(words, sizeof words, r->bits > 0 ? "%lu COUNT 100 SHARD %u" : "%lu COUNT 100",
                 r->revision, r->shard);
        struct direct *d = direct_read_changes(r->shard, 0, words);

        direct_await(d);
        if (world.ran_short && slice_has_prefix(d->reply, slice_str("-COMPACTED")))
            return false;
        direct_expect(d, "*2", "change stream: a reader cannot go on");
        struct slice rest = d->reply;

        reply_number(&rest);
        r->revision = (uint64_t)reply_number(&rest);
        count = reply_number(&rest);
        for (int64_t i = 0; i < count; i++)
            take_change(r, &rest);
    }
    return true;
}

void split_changes_check(void)
{
    const struct call *c;

    stream.reader_count = 1;
    for (uint32_t i = 0; i < stream.reader_count; i++)
        if (!read_to_end(&stream.readers[i]))
            return;
    if (stream.reader_count != 1u << world.shard_bits)
        world_fail("change stream: a reader learns of only %u shards", stream.reader_count);
    for (uint64_t number = 0; (c = txn_record_call(number)) != NULL; number++) {
        const struct txn_command *command = c->txn->commands;

        if (c->txn->kind == TXN_COMMAND && c->txn->outcome == TXN_ANSWERED &&
            (command->kind == TXN_DO_SET || command->kind == TXN_DO_MSET ||
             command->kind == TXN_DO_RPUSH) &&
            (txn_command_keys(command) & ~stream.keys_of_value[command->value]) != 0)
            world_fail("no gap in the change stream: it lacks %s", txn_script_describe(c));
    }
}

/* Records the changes of a collection in the change stream, as the commands that replay them. Pure. */
#include "core/linearizable/collection/collection_impl.h"

/* A removal of more items does not name their members, if another command can express it. */
#define NAMED_REMOVALS 64

/* These commands count their fields, so each change names one. */
static void add_field(struct collection *c, struct slice field, uint64_t expiry_ms)
{
    if (expiry_ms != 0)
        data_change_add_integer(c->txn, (int64_t)expiry_ms);
    data_change_add(c->txn, slice_str("fields"));
    data_change_add(c->txn, slice_str("1"));
    data_change_add(c->txn, field);
}

void collection_record_expiry(struct collection *c, struct slice field, uint64_t expiry_ms)
{
    data_change_begin(c->txn, &c->key, expiry_ms != 0 ? DATA_OP_HPEXPIREAT : DATA_OP_HPERSIST);
    add_field(c, field, expiry_ms);
}

void collection_record(struct collection *c, struct item item)
{
    static const enum data_op ops[] = {[DATA_LIST] = DATA_OP_RPUSH,
                                       [DATA_SET] = DATA_OP_SADD,
                                       [DATA_ZSET] = DATA_OP_ZADD,
                                       [DATA_HASH] = DATA_OP_HSET};

    if (has_type(c, DATA_HASH) && item.expiry_ms != 0) {
        data_change_begin(c->txn, &c->key, DATA_OP_HSETEX);
        data_change_add(c->txn, slice_str("pxat"));
        add_field(c, item.member, item.expiry_ms);
        data_change_add(c->txn, item.value);
        return;
    }
    data_change_begin(c->txn, &c->key, ops[c->key.head.type]);
    if (has_type(c, DATA_ZSET))
        data_change_add_score(c->txn, item.score);
    data_change_add(c->txn, item.member);
    if (has_type(c, DATA_HASH))
        data_change_add(c->txn, item.value);
}

void collection_record_insertion(struct collection *c, uint64_t rank, struct item item)
{
    if (!has_type(c, DATA_LIST) || rank == collection_size(c)) {
        collection_record(c, item);
        return;
    }
    ASSERT(rank == 0);
    data_change_begin(c->txn, &c->key, DATA_OP_LPUSH);
    data_change_add(c->txn, item.member);
}

void collection_record_deletion(struct collection *c, struct slice member)
{
    data_change_begin(c->txn, &c->key,
                      has_type(c, DATA_SET)    ? DATA_OP_SREM
                      : has_type(c, DATA_ZSET) ? DATA_OP_ZREM
                                               : DATA_OP_HDEL);
    data_change_add(c->txn, member);
}

void collection_record_ranks(struct collection *c, enum data_op op, uint64_t rank, uint64_t count)
{
    data_change_begin(c->txn, &c->key, op);
    data_change_add_integer(c->txn, (int64_t)rank);
    data_change_add_integer(c->txn, (int64_t)(rank + count - 1));
}

void collection_record_removal(struct collection *c, uint64_t rank, uint64_t count)
{
    bool all = count == collection_size(c);

    if (has_type(c, DATA_LIST)) {
        ASSERT(rank == 0 || rank + count == collection_size(c));
        data_change_begin(c->txn, &c->key, rank == 0 ? DATA_OP_LPOP : DATA_OP_RPOP);
        data_change_add_integer(c->txn, (int64_t)count);
    } else if (has_type(c, DATA_ZSET) && count > NAMED_REMOVALS) {
        collection_record_ranks(c, DATA_OP_ZREMRANGEBYRANK, rank, count);
    } else if (!all || count <= NAMED_REMOVALS) { /* otherwise DEL says it all */
        for (uint64_t i = 0; i < count && collection_ok(c); i++)
            collection_record_deletion(c, collection_at(c, rank + i).member);
    }
    /* LMOVE may refill the list, but a replay has deleted the key by then. */
    if (all)
        c->key.recorded_ms = 0;
}

/* See collection_audit.h. */
#include "core/linearizable/collection/collection_audit.h"

#include "core/linearizable/collection/collection_impl.h"
#include "core/linearizable/collection/rank_probe.h"

#define MENTION_COST 24 /* counts as so many bytes read */

static uint64_t mention(struct collection *c, uint64_t key, uint64_t id, struct slice index_key)
{
    data_txn_charge(c->txn, MENTION_COST);
    return hash64_seed(index_key.data, index_key.len, hash64_seed(&id, sizeof id, key));
}

static struct slice index_key_of(struct collection *c, struct slice member,
                                 struct data_row_key *key)
{
    return data_member_index_row(key, &c->txn->state, &c->key.head, member);
}

static void add_tree(struct collection *c, uint64_t key, uint64_t most_bytes,
                     struct collection_audit *a)
{
    struct rank_probe probe;

    collection_expect(c, a->rank, stored_size(c) - a->rank, false);
    rank_probe_begin(&probe, &c->tree, &c->key.head);
    probe.kind = COLLECTION_NODE;
    do
        a->sum += mention(c, key, rank_probe_at(&c->tree, a->rank), slice_str(""));
    while (++a->rank < stored_size(c) && c->txn->bytes_read < most_bytes && collection_ok(c));
    rank_probe_end(&probe);
}

/* Both return false if the row is malformed. */

static bool add_item(struct collection *c, uint64_t key, struct data_row row,
                     struct collection_audit *a)
{
    struct data_row_key expected;
    struct item item;
    uint64_t id = a->cursor.low;

    if (!take_item(c, &row.value, &item) || row.value.len > 0)
        return false;
    a->sum -= mention(c, key, id, slice_str(""));
    if (!has_type(c, DATA_LIST))
        a->sum += mention(c, key, id, index_key_of(c, item.member, &expected));
    return true;
}

static bool add_index(struct collection *c, uint64_t key, struct data_row row,
                      struct collection_audit *a)
{
    struct data_row_key expected;
    uint64_t id = 0;
    bool has_id = varint_take(&row.value, &id);

    a->sum -= mention(c, key, id, row.key);
    return has_id &&
           (row.value.len == 0 ||
            (has_type(c, DATA_SET) && slice_equal(row.key, index_key_of(c, row.value, &expected))));
}

enum collection_verdict collection_audit_step(struct collection *c, uint64_t key,
                                              uint64_t most_bytes, struct collection_audit *a)
{
    struct data_txn *txn = c->txn;
    struct data_row_key elements, from;
    struct slice prefix = data_row_elements(&elements, txn->state.epoch, c->key.head.generation);
    struct data_row row;

    ASSERT(!is_inline(c));
    if (a->rank < stored_size(c))
        add_tree(c, key, most_bytes, a);
    if (a->rank < stored_size(c))
        return COLLECTION_UNFINISHED;
    if (a->in_index) {
        collection_row_key(&from, txn, c->key.head.generation, COLLECTION_INDEX, 0);
        data_row_add_id(&from, a->cursor);
    } else {
        item_key(&from, c, a->cursor.low);
    }
    for (bool found = data_txn_seek(txn, prefix, data_row_slice(&from), &row), first = true;
         found && row.key.data[prefix.len] <= COLLECTION_INDEX;
         found = data_txn_next(txn, prefix, &row), first = false) {
        const uint8_t *suffix = row.key.data + prefix.len + 1;
        size_t len = row.key.len - prefix.len - 1;

        a->in_index = suffix[-1] == COLLECTION_INDEX;
        if (a->in_index ? len != sizeof a->cursor : len == 0 || len > sizeof(uint64_t))
            return COLLECTION_UNPROVEN;
        a->cursor = a->in_index ? (struct hash128){load_be64(suffix), load_be64(suffix + 8)}
                                : (struct hash128){0, load_be(suffix, (unsigned)len)};
        /* Only a proper key can be found again. */
        if (!a->in_index && !slice_equal(row.key, item_key(&from, c, a->cursor.low)))
            return COLLECTION_UNPROVEN;
        if (!first && txn->bytes_read >= most_bytes)
            return COLLECTION_UNFINISHED;
        if (!(a->in_index ? add_index : add_item)(c, key, row, a))
            return COLLECTION_UNPROVEN;
    }
    return a->sum == 0 ? COLLECTION_SOUND : COLLECTION_UNPROVEN;
}

/* See collection_audit.h. */
#include "core/linearizable/collection/collection_audit.h"

#include "base/number.h"
#include "core/linearizable/collection/collection_impl.h"
#include "core/linearizable/collection/rank_probe.h"

#define MENTION_COST 24 /* counts as so many bytes read */

/* What a mention says about an id. */
enum fact { IN_TREE, HAS_COPY, HAS_HASH, HAS_SHORT_HASH, IS_BUCKET, IS_INDEX_ROW };

struct pass {
    struct collection *c;
    uint64_t key;
    struct collection_audit *a;
};

static uint64_t mention(const struct pass *p, enum fact fact, uint64_t id, struct hash128 detail)
{
    const uint64_t words[] = {fact, id, detail.high, detail.low};

    data_txn_charge(p->c->txn, MENTION_COST);
    return hash64_seed(words, sizeof words, p->key);
}

static struct hash128 hash_of(const struct pass *p, struct slice member)
{
    return hash128_seed(member.data, member.len, p->c->txn->state.seed);
}

static uint64_t mention_copy(const struct pass *p, uint64_t id, struct slice member, double score)
{
    return mention(p, HAS_COPY, id,
                   hash128_seed(member.data, member.len, hash64(&score, sizeof score)));
}

static void add_tree(const struct pass *p, uint64_t most_bytes)
{
    struct collection_audit *a = p->a;
    struct collection *c = p->c;
    const struct rank_node *leaf = &c->tree.path[0];
    struct rank_probe probe;
    struct slice member;

    collection_expect(c, a->rank, stored_size(c) - a->rank, false);
    rank_probe_begin(&probe, &c->tree, &c->key.head);
    probe.kind = COLLECTION_NODE;
    do {
        uint64_t id = rank_probe_at(&c->tree, a->rank), at = a->rank - c->tree.leaf_rank;

        a->sum += mention(p, IN_TREE, id, (struct hash128){0});
        if (id != 0 && rank_tree_member(leaf, at, &member))
            a->sum += mention_copy(p, id, member, leaf->entries[at].score);
    } while (++a->rank < stored_size(c) && c->txn->bytes_read < most_bytes && collection_ok(c));
    rank_probe_end(&probe);
}

/* These three return false if the row is malformed. */

static bool add_items(const struct pass *p, struct slice suffix, struct slice value)
{
    const struct collection *c = p->c;
    struct collection_items items;
    struct item item;
    bool valid = collection_layout_open_row(suffix, value, &items) &&
                 items.in_pieces[COLLECTION_MEMBER] + items.in_pieces[COLLECTION_VALUE] == 0;

    for (uint64_t id; collection_layout_next_item(&items, &id, &value);) {
        bool is_packed = id > c->layout.first_packed - 1;

        if (!take_item(c, &value, &item) || value.len > 0 ||
            (items.is_page && !collection_layout_may_page(&c->layout, id)))
            return false;
        p->a->sum -= mention(p, IN_TREE, id, (struct hash128){0});
        if (has_type(c, DATA_LIST))
            continue;
        struct hash128 hash = hash_of(p, item.member);

        p->a->sum += is_packed ? mention(p, HAS_SHORT_HASH, id,
                                         (struct hash128){collection_layout_short_hash(hash), 0})
                               : mention(p, HAS_HASH, id, hash);
        if (is_packed && has_type(c, DATA_ZSET) && item.member.len <= RANK_MEMBER_BYTES)
            p->a->sum -= mention_copy(p, id, item.member, item.score);
    }
    return valid;
}

static bool add_index_row(const struct pass *p, struct slice suffix, struct slice value)
{
    uint64_t id = 0;
    bool has_id = varint_take(&value, &id);

    p->a->sum -=
        mention(p, HAS_HASH, id, p->a->cursor) + mention(p, IS_INDEX_ROW, 0, (struct hash128){0});
    return has_id && suffix.len == 1 + sizeof p->a->cursor &&
           (value.len == 0 ||
            (has_type(p->c, DATA_SET) && hash128_equal(p->a->cursor, hash_of(p, value))));
}

static bool add_bucket(const struct pass *p, struct slice suffix, struct slice value)
{
    uint64_t buckets = p->c->layout.buckets, len = suffix.len - 1;

    if (len == 0 || len > sizeof buckets || suffix.data[0] != COLLECTION_BUCKET + len ||
        suffix.data[1] == 0 || value.len > COLLECTION_PACKED_BYTES)
        return false;
    uint64_t number = load_be(suffix.data + 1, len);

    p->a->sum -= mention(p, IS_BUCKET, 0, (struct hash128){0});
    for (uint64_t hash, id;
         number <= buckets && collection_layout_next_entry(&value, &hash, &id);) {
        if (collection_layout_bucket(collection_layout_path(buckets, hash)) != number)
            return false;
        p->a->sum -= mention(p, HAS_SHORT_HASH, id, (struct hash128){hash, 0});
    }
    return number <= buckets && value.len == 0;
}

static bool note_position(struct collection_audit *a, struct slice suffix)
{
    uint8_t bytes[1 + sizeof a->cursor] = {0};

    if (suffix.len > sizeof bytes)
        return false;
    slice_copy(bytes, suffix);
    a->suffix_start = (suffix.len - 1) << 8 | bytes[0];
    a->cursor = (struct hash128){load_be64(bytes + 1), load_be64(bytes + 9)};
    return true;
}

enum collection_verdict collection_audit_step(struct collection *c, uint64_t key,
                                              uint64_t most_bytes, struct collection_audit *a)
{
    const struct pass p = {c, key, a};
    struct data_txn *txn = c->txn;
    struct data_row_key from;
    struct slice prefix = data_row_elements(&from, txn->state.epoch, c->key.head.generation);
    struct data_row row;

    ASSERT(!is_inline(c));
    if (a->rank < stored_size(c))
        add_tree(&p, most_bytes);
    if (a->rank < stored_size(c))
        return COLLECTION_UNFINISHED;
    data_row_add_number(&from, a->suffix_start != 0 ? a->suffix_start : COLLECTION_ITEM, 1);
    data_row_add_id(&from, a->cursor);
    from.len -= sizeof a->cursor - min_u64(a->suffix_start >> 8, sizeof a->cursor);
    for (bool found = data_txn_seek(txn, prefix, data_row_slice(&from), &row), first = true; found;
         found = data_txn_next(txn, prefix, &row), first = false) {
        slice_skip(&row.key, prefix.len);
        if (!note_position(a, row.key))
            return COLLECTION_UNPROVEN;
        if (!first && txn->bytes_read >= most_bytes)
            return COLLECTION_UNFINISHED;
        if (!(row.key.data[0] < COLLECTION_INDEX    ? add_items
              : row.key.data[0] == COLLECTION_INDEX ? add_index_row
                                                    : add_bucket)(&p, row.key, row.value))
            return COLLECTION_UNPROVEN;
    }
    uint64_t counted = c->layout.buckets * mention(&p, IS_BUCKET, 0, (struct hash128){0}) +
                       c->layout.index_rows * mention(&p, IS_INDEX_ROW, 0, (struct hash128){0});

    return a->sum + counted == 0 ? COLLECTION_SOUND : COLLECTION_UNPROVEN;
}

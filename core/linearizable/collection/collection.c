/* Keeps the items, the index and the tree of a collection consistent, and moves a collection that outgrows
 * its head row into element rows. Pure. */
#include "core/linearizable/collection/collection.h"

#include "base/check.h"
#include "base/err.h"
#include "core/linearizable/collection/collection_row.h"
#include "core/linearizable/data/data_lender.h"
#include "core/linearizable/data/data_scan.h"

/* What reading an inline item counts against LIMIT_DATA_READ besides its bytes, like a row's key. */
#define INLINE_READ_COST 24

static bool is_inline(const struct collection *c)
{
    return c->key.head.generation == 0;
}

static bool has_type(const struct collection *c, enum data_type type)
{
    return c->key.head.type == type;
}

static void fail_corrupt(struct collection *c)
{
    data_txn_fail(c->txn, -ERR_CORRUPT);
}

/* Collections that the host lends. */

static bool is_lent(const struct collection *c)
{
    return c->key.lent != NULL;
}

static const struct data_lender *lender(const struct collection *c)
{
    return c->txn->keyspace->lender;
}

static struct item lent_at(struct collection *c, uint64_t rank)
{
    const struct item *items = lender(c)->items(c->txn, c->key.lent);

    ASSERT(rank < collection_size(c));
    if (items == NULL)
        return (struct item){0};
    data_txn_charge(c->txn, INLINE_READ_COST + items[rank].member.len + items[rank].value.len);
    return items[rank];
}

static uint64_t lent_search(struct collection *c, collection_before_fn *before, const void *context)
{
    uint64_t low = 0, high = collection_size(c);

    while (low < high && collection_ok(c)) {
        uint64_t middle = (low + high) / 2;
        struct item item = lent_at(c, middle);

        if (before(context, &item))
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

/* Each of these returns whether the member existed. */

static bool lent_put(struct collection *c, struct item item)
{
    uint64_t size = collection_size(c);

    if (collection_ok(c))
        c->key.head.size = lender(c)->put(c->txn, c->key.lent, c->key.head.type, &item);
    c->changed = true;
    return collection_size(c) == size;
}

static bool lent_delete(struct collection *c, struct slice member)
{
    uint64_t size = collection_size(c);

    if (collection_ok(c))
        c->key.head.size = lender(c)->remove(c->key.lent, member);
    c->changed |= collection_size(c) < size;
    return collection_size(c) < size;
}

/* Items as bytes. */

struct encoded {
    uint8_t member_len[VARINT_MAX], tail[VARINT_MAX];
    struct slice parts[4];
    size_t len;
};

static void encode(const struct collection *c, struct item item, struct encoded *out)
{
    uint8_t *tail_end = out->tail;
    uint64_t bits;

    if (has_type(c, DATA_HASH)) {
        tail_end = varint_store(out->tail, item.value.len);
    } else if (has_type(c, DATA_ZSET)) {
        ASSERT(!__builtin_isnan(item.score));
        memcpy(&bits, &item.score, sizeof bits);
        tail_end = store_le64(out->tail, bits);
    }
    varint_store(out->member_len, item.member.len);
    out->parts[0] = slice_of(out->member_len, varint_size(item.member.len));
    out->parts[1] = item.member;
    out->parts[2] = slice_of(out->tail, (size_t)(tail_end - out->tail));
    out->parts[3] = slice_of(item.value.data, has_type(c, DATA_HASH) ? item.value.len : 0);
    out->len = out->parts[0].len + out->parts[1].len + out->parts[2].len + out->parts[3].len;
}

static bool take_string(struct slice *rest, struct slice *string)
{
    uint64_t len;

    if (rest->len == 0)
        return false;
    const uint8_t *end = rest->data + rest->len, *p = varint_load(rest->data, end, &len);
    if (p == NULL || len > (size_t)(end - p))
        return false;
    *string = slice_of(p, len);
    *rest = slice_of(p + len, (size_t)(end - p) - len);
    return true;
}

/* Decode the first item of *rest and advance *rest. False if there is none or it is malformed. */
static bool take_item(const struct collection *c, struct slice *rest, struct item *item)
{
    *item = (struct item){0};
    if (!take_string(rest, &item->member))
        return false;
    if (has_type(c, DATA_HASH))
        return take_string(rest, &item->value);
    if (!has_type(c, DATA_ZSET))
        return true;
    if (rest->len < sizeof item->score)
        return false;
    uint64_t bits = load_le64(rest->data);
    memcpy(&item->score, &bits, sizeof bits);
    *rest = slice_of(rest->data + sizeof bits, rest->len - sizeof bits);
    return !__builtin_isnan(item->score);
}

/* Inline collections. Opening one verifies all its items. */

/* The inline items from a rank on. */
static struct slice inline_from(const struct collection *c, uint64_t rank)
{
    struct slice rest = slice_of(c->key.inline_value, c->key.inline_len);
    struct item item;

    while (rank-- > 0)
        ASSERT(take_item(c, &rest, &item));
    return rest;
}

/* Replace `count` inline items by one item, or by none. False if the result would be too large. */
static bool splice_inline(struct collection *c, uint64_t rank, uint64_t count,
                          const struct item *item)
{
    struct slice tail = inline_from(c, rank + count);
    size_t at = c->key.inline_len - inline_from(c, rank).len;
    uint64_t size = collection_size(c) - count + (item != NULL);
    struct encoded encoded = {0};

    if (item != NULL) {
        encode(c, *item, &encoded);
        if (at + encoded.len + tail.len > COLLECTION_INLINE_BYTES || size > COLLECTION_INLINE_ITEMS)
            return false;
    }
    memmove(c->key.inline_value + at + encoded.len, tail.data, tail.len);
    for (size_t i = 0; i < 4; i++) {
        if (encoded.parts[i].len > 0)
            memcpy(c->key.inline_value + at, encoded.parts[i].data, encoded.parts[i].len);
        at += encoded.parts[i].len;
    }
    c->key.inline_len = at + tail.len;
    c->key.head.size = size;
    c->changed = true;
    return true;
}

/* Item rows and index rows. */

static struct slice item_key(struct data_row_key *key, const struct collection *c, uint64_t id)
{
    return collection_row_key(key, c->txn, c->key.head.generation, COLLECTION_ITEM, id);
}

static struct slice index_prefix(struct data_row_key *key, const struct collection *c)
{
    return collection_row_key(key, c->txn, c->key.head.generation, COLLECTION_INDEX, 0);
}

static struct slice index_key(struct data_row_key *key, const struct collection *c,
                              struct slice member)
{
    struct hash128 hash = hash128_seed(member.data, member.len, c->txn->state.seed);

    index_prefix(key, c);
    data_row_add_number(key, hash.high, 8);
    return data_row_add_number(key, hash.low, 8);
}

static struct item read_item(struct collection *c, uint64_t id)
{
    struct data_row_key key;
    struct slice value;
    struct item item;

    if (data_txn_read(c->txn, item_key(&key, c, id), &value) && take_item(c, &value, &item) &&
        value.len == 0)
        return item;
    fail_corrupt(c);
    return (struct item){0};
}

static void write_item(struct collection *c, uint64_t id, struct item item)
{
    struct data_row_key key;
    struct encoded encoded;

    encode(c, item, &encoded);
    data_txn_put(c->txn, item_key(&key, c, id), encoded.parts, 4);
    c->changed = true;
}

/* The item id in an index row. */
static uint64_t decode_id(struct collection *c, struct slice value)
{
    uint64_t id = 0;

    if (value.len == 0 ||
        varint_load(value.data, value.data + value.len, &id) != value.data + value.len)
        fail_corrupt(c);
    return id;
}

static void insert_row(struct collection *c, uint64_t rank, struct item item)
{
    uint64_t id = ++c->last_item;

    write_item(c, id, item);
    if (!has_type(c, DATA_LIST)) {
        uint8_t bytes[VARINT_MAX];
        struct slice value = slice_of(bytes, (size_t)(varint_store(bytes, id) - bytes));
        struct data_row_key key;

        data_txn_put(c->txn, index_key(&key, c, item.member), &value, 1);
    }
    rank_tree_insert(&c->tree, rank, id);
    c->key.head.size++;
}

static void remove_row(struct collection *c, uint64_t rank)
{
    uint64_t id = rank_tree_at(&c->tree, rank);
    struct data_row_key key;

    if (!has_type(c, DATA_LIST))
        data_txn_delete(c->txn, index_key(&key, c, read_item(c, id).member));
    data_txn_delete(c->txn, item_key(&key, c, id));
    rank_tree_remove(&c->tree, rank);
    c->key.head.size--;
    c->changed = true;
}

static void open_tree(struct collection *c, struct rank_root root)
{
    rank_tree_open(&c->tree, c->txn, c->key.head.generation, !has_type(c, DATA_LIST), root);
}

/* Move the inline items to rows. The item of rank r gets the id r + 1. */
static void spill(struct collection *c)
{
    struct slice rest = inline_from(c, 0);
    struct item item;

    data_key_new_generation(c->txn, &c->key);
    c->key.head.size = c->last_item = 0;
    open_tree(c, (struct rank_root){0});
    while (take_item(c, &rest, &item))
        insert_row(c, collection_size(c), item);
}

/* The change stream. */

static bool is_recorded(const struct collection *c)
{
    return data_change_is_on(c->txn) && !c->unrecorded;
}

void collection_record(struct collection *c, struct item item)
{
    static const enum data_op ops[] = {[DATA_LIST] = DATA_OP_RPUSH,
                                       [DATA_SET] = DATA_OP_SADD,
                                       [DATA_ZSET] = DATA_OP_ZADD,
                                       [DATA_HASH] = DATA_OP_HSET};

    data_change_begin(c->txn, &c->key, ops[c->key.head.type]);
    if (has_type(c, DATA_ZSET))
        data_change_add_score(c->txn, item.score);
    data_change_add(c->txn, item.member);
    if (has_type(c, DATA_HASH))
        data_change_add(c->txn, item.value);
}

static void record_insertion(struct collection *c, uint64_t rank, struct item item)
{
    if (!has_type(c, DATA_LIST) || rank == collection_size(c)) {
        collection_record(c, item);
        return;
    }
    ASSERT(rank == 0);
    data_change_begin(c->txn, &c->key, DATA_OP_LPUSH);
    data_change_add(c->txn, item.member);
}

static void record_deletion(struct collection *c, struct slice member)
{
    data_change_begin(c->txn, &c->key,
                      has_type(c, DATA_SET)    ? DATA_OP_SREM
                      : has_type(c, DATA_ZSET) ? DATA_OP_ZREM
                                               : DATA_OP_HDEL);
    data_change_add(c->txn, member);
}

static void record_ranks(struct collection *c, enum data_op op, uint64_t rank, uint64_t count)
{
    data_change_begin(c->txn, &c->key, op);
    data_change_add_integer(c->txn, (int64_t)rank);
    data_change_add_integer(c->txn, (int64_t)(rank + count - 1));
}

static void record_removal(struct collection *c, uint64_t rank, uint64_t count)
{
    bool all = count == collection_size(c);

    if (has_type(c, DATA_LIST)) {
        ASSERT(rank == 0 || rank + count == collection_size(c));
        data_change_begin(c->txn, &c->key, rank == 0 ? DATA_OP_LPOP : DATA_OP_RPOP);
        data_change_add_integer(c->txn, (int64_t)count);
    } else if (has_type(c, DATA_ZSET) && count > COLLECTION_INLINE_ITEMS) {
        record_ranks(c, DATA_OP_ZREMRANGEBYRANK, rank, count);
    } else if (!all || count <= COLLECTION_INLINE_ITEMS) { /* otherwise DEL says it all */
        for (uint64_t i = 0; i < count && collection_ok(c); i++)
            record_deletion(c, collection_at(c, rank + i).member);
    }
    /* LMOVE may refill the list, but a replay has deleted the key by then. */
    if (all)
        c->key.recorded_ms = 0;
}

/* Opening and saving. */

static bool load(struct collection *c)
{
    struct slice rest = inline_from(c, 0);
    struct rank_root root = {.size = collection_size(c)};

    if (is_inline(c)) {
        struct item item;
        uint64_t count = 0;

        for (; rest.len > 0; count++) {
            if (!take_item(c, &rest, &item))
                return false;
        }
        return count == root.size && count > 0;
    }
    uint64_t *const fields[] = {&c->last_item, &root.last_node, &root.node, &root.height};
    const uint8_t *p = rest.data, *end = rest.data + rest.len;

    for (size_t i = 0; i < sizeof fields / sizeof *fields && p != NULL; i++)
        p = varint_load(p, end, fields[i]);
    open_tree(c, root);
    return p == end && root.size > 0 && root.size <= c->last_item && c->last_item <= INT64_MAX;
}

enum data_type collection_open_any(struct data_txn *txn, struct slice name, struct collection *c)
{
    c->txn = txn;
    c->changed = c->unrecorded = false;
    data_key_lookup(txn, name, &c->key);
    enum data_type type = c->key.head.type;
    if (collection_is_type(type) && !is_lent(c) && !load(c)) {
        fail_corrupt(c);
        c->key.head.size = 0;
    }
    return type;
}

enum data_type collection_read_any(struct data_txn *txn, struct slice name, struct collection *c)
{
    if (collection_open_any(txn, name, c) == DATA_NONE)
        data_key_notify(txn, 'm', "keymiss", name);
    return c->key.head.type;
}

bool collection_open(struct data_call *call, uint32_t i, enum data_type type, struct collection *c)
{
    ASSERT(i < call->argc);
    if (collection_open_any(call->txn, call->argv[i], c) == DATA_NONE) {
        c->key.head.type = type;
        if (!call->command->writes)
            data_key_notify(call->txn, 'm', "keymiss", c->key.name);
    }
    return data_call_check_type(call, &c->key, type) && collection_ok(c);
}

void collection_create(struct data_txn *txn, struct slice name, enum data_type type,
                       struct collection *c)
{
    c->txn = txn;
    c->changed = true;
    c->unrecorded = false;
    if (data_key_lookup(txn, name, &c->key))
        data_change_begin(txn, &c->key, DATA_OP_DEL);
    data_key_reset(txn, &c->key, type);
    data_key_persist(&c->key);
    c->key.recorded_ms = 0;
}

static void notify(const struct collection *c, const char *event)
{
    static const char classes[] = {
        [DATA_LIST] = 'l', [DATA_SET] = 's', [DATA_ZSET] = 'z', [DATA_HASH] = 'h'};

    if (event != NULL)
        data_key_notify(c->txn, classes[c->key.head.type], event, c->key.name);
}

void collection_save(struct collection *c, const char *event)
{
    if (!c->changed || !collection_ok(c))
        return;
    c->changed = false;
    if (collection_size(c) == 0) {
        ASSERT(is_inline(c));
        if (c->key.stored) {
            notify(c, event);
            data_key_delete(c->txn, &c->key);
            data_key_notify(c->txn, 'g', "del", c->key.name);
        }
        return;
    }
    if (!is_inline(c)) {
        const struct rank_root *root = &c->tree.root;
        const uint64_t fields[] = {c->last_item, root->last_node, root->node, root->height};
        uint8_t *p = c->key.inline_value;

        ASSERT(root->size == collection_size(c));
        rank_tree_flush(&c->tree);
        for (size_t i = 0; i < sizeof fields / sizeof *fields; i++)
            p = varint_store(p, fields[i]);
        c->key.inline_len = (size_t)(p - c->key.inline_value);
    }
    data_key_save(c->txn, &c->key);
    notify(c, event);
}

void collection_append(struct collection *c, const struct item_batch *batch)
{
    for (size_t i = 0; i < batch->len && collection_ok(c); i++)
        collection_insert(c, collection_size(c), batch->items[i]);
}

void collection_store(struct data_txn *txn, struct slice name, enum data_type type,
                      const struct item_batch *batch, const char *event)
{
    struct collection c;

    collection_create(txn, name, type, &c);
    collection_append(&c, batch);
    collection_save(&c, batch->len > 0 ? event : NULL);
}

/* Access by rank. */

struct item collection_at(struct collection *c, uint64_t rank)
{
    struct item item = {0};

    if (!collection_ok(c))
        return item;
    if (is_lent(c))
        return lent_at(c, rank);
    if (!is_inline(c))
        return read_item(c, rank_tree_at(&c->tree, rank));
    struct slice rest = inline_from(c, rank);
    ASSERT(take_item(c, &rest, &item));
    data_txn_charge(c->txn, INLINE_READ_COST + item.member.len + item.value.len);
    data_txn_pause(c->txn);
    return item;
}

void collection_copy(struct collection *c, uint64_t rank, uint64_t count, struct item_batch *batch)
{
    for (uint64_t i = 0; i < count && collection_ok(c); i++)
        item_batch_add(c->txn, batch, collection_at(c, rank + i));
}

void collection_reply(struct collection *c, uint64_t rank, uint64_t count, bool reverse,
                      enum item_form form, struct resp_out *reply)
{
    item_reply_array(reply, form, count);
    for (uint64_t i = 0; i < count && collection_ok(c); i++)
        item_reply(reply, form, collection_at(c, reverse ? rank + count - 1 - i : rank + i));
}

static void insert_item(struct collection *c, uint64_t rank, struct item item)
{
    if (is_lent(c)) {
        lent_put(c, item);
        return;
    }
    if (!collection_ok(c) || (is_inline(c) && splice_inline(c, rank, 0, &item)))
        return;
    if (is_inline(c))
        spill(c);
    insert_row(c, rank, item);
}

void collection_insert(struct collection *c, uint64_t rank, struct item item)
{
    if (is_recorded(c))
        record_insertion(c, rank, item);
    insert_item(c, rank, item);
}

/* Start over with the items of a batch, and free it. The old rows are reclaimed in the background. */
static void rebuild(struct collection *c, struct item_batch *batch)
{
    data_key_reset(c->txn, &c->key, c->key.head.type);
    c->changed = true;
    for (size_t i = 0; i < batch->len && collection_ok(c); i++)
        insert_item(c, i, batch->items[i]);
    item_batch_free(batch);
}

static void remove_items(struct collection *c, uint64_t rank, uint64_t count)
{
    uint64_t size = collection_size(c);

    if (count == 0 || !collection_ok(c))
        return;
    ASSERT(rank < size && count <= size - rank);
    if (is_lent(c)) {
        /* The array stays until the lender is asked for it again. */
        const struct item *items = lender(c)->items(c->txn, c->key.lent);

        for (uint64_t i = 0; items != NULL && i < count; i++)
            lent_delete(c, items[rank + i].member);
    } else if (is_inline(c)) {
        splice_inline(c, rank, count, NULL);
    } else if (count > size - count) {
        struct item_batch kept = {0};

        collection_copy(c, 0, rank, &kept);
        collection_copy(c, rank + count, size - rank - count, &kept);
        rebuild(c, &kept);
    } else {
        for (uint64_t i = 0; i < count && collection_ok(c); i++)
            remove_row(c, rank);
    }
}

void collection_remove(struct collection *c, uint64_t rank, uint64_t count)
{
    if (count > 0 && is_recorded(c))
        record_removal(c, rank, count);
    remove_items(c, rank, count);
}

void collection_trim(struct collection *c, uint64_t rank, uint64_t count)
{
    uint64_t size = collection_size(c);

    if (count > 0)
        record_ranks(c, DATA_OP_LTRIM, rank, count);
    if (count < size - count) {
        struct item_batch kept = {0};

        collection_copy(c, rank, count, &kept);
        rebuild(c, &kept);
    } else {
        remove_items(c, rank + count, size - rank - count);
        remove_items(c, 0, rank);
    }
}

/* Where an item is: its id, or in an inline collection its rank + 1. */
static uint64_t id_at(struct collection *c, uint64_t rank)
{
    return is_inline(c) ? rank + 1 : rank_tree_at(&c->tree, rank);
}

/* The item keeps its rank. */
static void overwrite(struct collection *c, uint64_t id, struct item item)
{
    if (!collection_ok(c) || (is_inline(c) && splice_inline(c, id - 1, 1, &item)))
        return;
    if (is_inline(c))
        spill(c);
    write_item(c, id, item);
}

void collection_replace(struct collection *c, uint64_t rank, struct slice member)
{
    ASSERT(has_type(c, DATA_LIST));
    data_change_begin(c->txn, &c->key, DATA_OP_LSET);
    data_change_add_integer(c->txn, (int64_t)rank);
    data_change_add(c->txn, member);
    overwrite(c, id_at(c, rank), (struct item){.member = member});
}

struct search {
    struct collection *c;
    collection_before_fn *before;
    const void *context;
};

static bool row_is_before(void *context, uint64_t id)
{
    struct search *search = context;
    struct item item = read_item(search->c, id);

    return search->before(search->context, &item);
}

uint64_t collection_search(struct collection *c, collection_before_fn *before, const void *context)
{
    struct slice rest = inline_from(c, 0);
    struct item item;
    uint64_t rank = 0;

    if (is_lent(c))
        return lent_search(c, before, context);
    if (!is_inline(c))
        return rank_tree_search(&c->tree, row_is_before, &(struct search){c, before, context});
    while (take_item(c, &rest, &item) && before(context, &item))
        rank++;
    return rank;
}

/* Access by member. */

/* Returns the id as id_at() does, or 0 if the member is absent. */
static uint64_t find_id(struct collection *c, struct slice member, struct item *item)
{
    struct data_row_key key, other;
    struct slice value;

    ASSERT(!has_type(c, DATA_LIST));
    if (is_inline(c)) {
        value = inline_from(c, 0);
        if (!data_txn_charge(c->txn, value.len) || !data_txn_pause(c->txn))
            return 0;
        for (uint64_t id = 1; take_item(c, &value, item); id++) {
            if (slice_equal(item->member, member))
                return id;
        }
        return 0;
    }
    /* Hashing the member is work, even if no row is found. */
    if (!data_txn_charge(c->txn, member.len) ||
        !data_txn_read(c->txn, index_key(&key, c, member), &value))
        return 0;
    uint64_t id = decode_id(c, value);
    *item = read_item(c, id);
    if (!slice_equal(item->member, member)) {
        bool collision = slice_equal(index_key(&other, c, item->member), data_row_slice(&key));

        data_txn_fail(c->txn, collision ? -ERR_EXISTS : -ERR_CORRUPT);
    }
    return collection_ok(c) ? id : 0;
}

bool collection_find(struct collection *c, struct slice member, struct item *item)
{
    if (is_lent(c))
        return data_txn_charge(c->txn, INLINE_READ_COST + member.len) &&
               lender(c)->find(c->key.lent, member, item) &&
               data_txn_charge(c->txn, item->value.len);
    return find_id(c, member, item) != 0;
}

static bool sorts_before(const void *context, const struct item *item)
{
    return item_compare(item, context) < 0;
}

static bool id_is_lower(void *context, uint64_t id)
{
    return id < *(const uint64_t *)context;
}

/* The rank of an item that find_id() has found. */
static uint64_t rank_of(struct collection *c, uint64_t id, struct slice member, double score)
{
    if (is_inline(c))
        return id - 1;
    uint64_t rank =
        has_type(c, DATA_ZSET)
            ? collection_search(c, sorts_before, &(struct item){.member = member, .score = score})
            : rank_tree_search(&c->tree, id_is_lower, &id);
    if (rank >= collection_size(c) || rank_tree_at(&c->tree, rank) != id)
        fail_corrupt(c);
    return rank;
}

bool collection_rank(struct collection *c, struct slice member, uint64_t *rank)
{
    struct item item;

    if (is_lent(c)) {
        if (!collection_find(c, member, &item))
            return false;
        *rank = lent_search(c, sorts_before, &item);
        return true;
    }
    uint64_t id = find_id(c, member, &item);

    if (id != 0)
        *rank = rank_of(c, id, member, item.score);
    return id != 0;
}

bool collection_delete(struct collection *c, struct slice member)
{
    uint64_t rank;

    if (is_lent(c))
        return lent_delete(c, member);
    if (!collection_rank(c, member, &rank))
        return false;
    record_deletion(c, member);
    remove_items(c, rank, 1);
    return true;
}

/* Give a member of a sorted set a new score. It keeps its id, so its index row stays. */
static void move(struct collection *c, uint64_t id, double old_score, struct item item)
{
    uint64_t from = rank_of(c, id, item.member, old_score);
    uint64_t to = collection_search(c, sorts_before, &item);

    to -= to > from;
    if (to == from) {
        overwrite(c, id, item);
    } else if (is_inline(c)) {
        remove_items(c, from, 1);
        insert_item(c, to, item);
    } else {
        rank_tree_remove(&c->tree, from);
        rank_tree_insert(&c->tree, to, id);
        write_item(c, id, item);
    }
}

void collection_add(struct collection *c, struct item item)
{
    if (!collection_ok(c))
        return;
    if (is_lent(c)) {
        lent_put(c, item);
        return;
    }
    collection_record(c, item);
    insert_item(
        c, has_type(c, DATA_ZSET) ? collection_search(c, sorts_before, &item) : collection_size(c),
        item);
}

bool collection_put(struct collection *c, struct item item)
{
    struct item old;

    if (is_lent(c))
        return lent_put(c, item);
    uint64_t id = find_id(c, item.member, &old);

    if (id == 0) {
        collection_add(c, item);
    } else if (has_type(c, DATA_HASH)) {
        collection_record(c, item);
        overwrite(c, id, item);
    } else if (has_type(c, DATA_ZSET) && old.score != item.score) {
        collection_record(c, item);
        move(c, id, old.score, item);
    }
    return id != 0;
}

uint64_t collection_scan(struct collection *c, uint64_t cursor, uint64_t count,
                         struct item_batch *batch)
{
    uint64_t bytes_before = c->txn->bytes_left;
    struct data_row_key table, from;
    struct data_row row;

    if (is_inline(c)) {
        collection_copy(c, 0, collection_size(c), batch);
        return 0;
    }
    if (cursor >= DATA_SCAN_END)
        return 0;
    struct slice prefix = index_prefix(&table, c);
    index_prefix(&from, c);
    data_row_add_number(&from, cursor << DATA_SCAN_SHIFT, 8);
    for (uint64_t seen = 0; data_txn_seek(c->txn, prefix, data_row_slice(&from), &row); seen++) {
        if (row.key.len != prefix.len + sizeof(struct hash128)) {
            fail_corrupt(c);
            break;
        }
        uint64_t position =
            __builtin_bswap64(load_le64(row.key.data + prefix.len)) >> DATA_SCAN_SHIFT;

        /* A cursor cannot point between two members with the same position. */
        if (data_scan_is_full(c->txn, seen, count, bytes_before) && position > cursor)
            return position;
        cursor = position;
        /* Reading the item invalidates the host's cursor, so each round seeks past the last key. */
        from.len = 0;
        data_row_add_bytes(&from, row.key);
        data_row_add_number(&from, 0, 1);
        item_batch_add(c->txn, batch, read_item(c, decode_id(c, row.value)));
    }
    return 0;
}

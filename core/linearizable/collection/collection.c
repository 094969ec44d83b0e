/* Keeps the items, the index and the tree of a collection consistent, and moves a collection between its head
 * row and element rows. Pure. */
#include "base/number.h"
#include "core/linearizable/collection/collection_impl.h"
#include "core/linearizable/collection/packed_row.h"
#include "core/linearizable/collection/rank_probe.h"
#include "core/linearizable/data/data_lender.h"

/* What reading an inline item counts as read besides its bytes, like a row's key. */
#define INLINE_READ_COST 24

#define FEW_TIES     8
#define LONG_REMOVAL 1024 /* members */

/* Collections that the host lends. */

static const struct data_lender *lender(const struct collection *c)
{
    return c->txn->keyspace->lender;
}

static struct item lent_at(struct collection *c, uint64_t rank)
{
    ASSERT(rank < collection_size(c));
    struct item item = lender(c)->at(c->txn, c->key.lent, rank, &c->tree.expected);

    data_txn_charge(c->txn, INLINE_READ_COST + item.member.len + item.value.len);
    return item;
}

/* Each of these returns whether the member existed. */

static bool lent_put(struct collection *c, struct item item)
{
    uint64_t size = collection_size(c);

    if (collection_ok(c))
        c->key.head.size =
            lender(c)->put(c->txn, c->key.lent, c->key.head.type, &item, c->direction);
    c->changed = true;
    return collection_size(c) == size;
}

static bool lent_delete(struct collection *c, struct slice member)
{
    uint64_t size = collection_size(c);

    if (collection_ok(c))
        c->key.head.size = lender(c)->remove(c->txn, c->key.lent, member);
    c->changed |= collection_size(c) < size;
    return collection_size(c) < size;
}

/* The lender keeps members in the order of a scan. In that order, a long removal reads each of its pages once. */
static void sort_as_scanned(struct collection *c, struct item_batch *batch)
{
    for (size_t i = 0; i < batch->len && data_txn_pause_after(c->txn, INLINE_READ_COST); i++)
        batch->items[i].score = (double)collection_scan_position(c, batch->items[i].member);
    item_batch_sort(c->txn, batch, item_compare);
}

static void lent_remove(struct collection *c, uint64_t rank, uint64_t count)
{
    struct item_batch batch = {0};

    if (count == collection_size(c)) {
        lender(c)->clear(c->key.lent);
        c->key.head.size = 0;
        c->changed = true;
        return;
    }
    collection_copy(c, rank, count, &batch);
    if (batch.len > LONG_REMOVAL)
        sort_as_scanned(c, &batch);
    for (size_t i = 0; i < batch.len; i++)
        lent_delete(c, batch.items[i].member);
    item_batch_free(&batch);
}

/* Element rows. */

double collection_guess_score(struct slice item)
{
    uint64_t bits = item.len >= sizeof bits ? load_le64(item.data + item.len - sizeof bits) : 0;
    double score;

    memcpy(&score, &bits, sizeof score);
    return score;
}

/* The member that an item's leaf should hold, or NULL. */
static const struct slice *leaf_member(const struct collection *c, const struct item *item)
{
    return has_type(c, DATA_ZSET) && c->txn->keyspace->packs &&
                   item->member.len <= RANK_MEMBER_BYTES
               ? &item->member
               : NULL;
}

/* Store and index a new item, and return its id. The caller puts that into the tree. */
static uint64_t add_item(struct collection *c, struct item item)
{
    uint64_t id = collection_items_add(c, item);

    c->key.head.size++;
    if (!has_type(c, DATA_LIST))
        collection_index_add(c, item.member, id);
    return id;
}

static void insert_row(struct collection *c, uint64_t rank, struct item item)
{
    rank_tree_insert_member(&c->tree, rank, add_item(c, item), tree_score(c, &item),
                            leaf_member(c, &item));
}

static void delete_item(struct collection *c, uint64_t id)
{
    struct item item;

    c->key.head.size--;
    if (!has_type(c, DATA_LIST)) {
        collection_items_read(c, id, COLLECTION_VALUE, &item);
        collection_index_remove(c, item.member, id);
    }
    collection_items_replace(c, id, NULL);
}

static void remove_rows(struct collection *c, uint64_t rank, uint64_t count)
{
    uint64_t left = stored_size(c) - count;

    if (collection_trimmed_applies(c, count)) {
        collection_trimmed_add(c, rank, count);
    } else {
        struct rank_probe probe;

        if (count > 1)
            collection_expect(c, rank, count, false);
        rank_probe_begin_items(&probe, &c->tree, &c->key.head, &c->layout);
        probe.removes = true;
        for (uint64_t i = 0; i < count && collection_ok(c); i++)
            delete_item(c, rank_probe_at(&c->tree, rank + i));
        rank_probe_end(&probe);
    }
    rank_tree_remove(&c->tree, rank, count);
    c->key.head.size = left;
    c->changed = true;
}

static void open_rows(struct collection *c, struct rank_root root)
{
    if (c->txn->keyspace->packs && c->layout.first_packed == 0)
        c->layout.first_packed = c->layout.last_item + 1;
    rank_tree_open(&c->tree, c->txn, c->key.head.generation, !has_type(c, DATA_LIST), root);
    c->read_id = c->streak = 0;
    c->tree.scored = has_type(c, DATA_ZSET) ? c->txn->state.counts || c->layout.first_packed != 0
                                            : collection_has_expiries(c);
}

/* Move the inline items to rows. */
static void spill(struct collection *c)
{
    struct slice rest = slice_of(c->key.inline_value, c->key.inline_len);
    struct item item;

    data_key_new_generation(c->txn, &c->key);
    c->key.head.size = 0;
    c->layout = (struct collection_layout){0};
    open_rows(c, (struct rank_root){0});
    while (take_item(c, &rest, &item))
        insert_row(c, stored_size(c), item);
}

void collection_insert_item(struct collection *c, uint64_t rank, struct item item)
{
    if (is_lent(c)) {
        lent_put(c, item);
        return;
    }
    if (!collection_ok(c) || (is_inline(c) && collection_inline_splice(c, rank, 0, &item)))
        return;
    if (is_inline(c))
        spill(c);
    insert_row(c, rank, item);
}

/* Start over with `count` items from `rank` on and the last `tail` items. The old rows are reclaimed in the background. */
static void rebuild(struct collection *c, uint64_t rank, uint64_t count, uint64_t tail)
{
    const struct data_head old = c->key.head;
    const bool omits_values = c->omits_values;
    struct item_batch kept = {0};

    c->omits_values = false;
    collection_copy(c, rank, count, &kept);
    collection_copy(c, stored_size(c) - tail, tail, &kept);
    c->omits_values = omits_values;
    data_key_reset(c->txn, &c->key, old.type);
    c->key.head.first_field_ms = old.first_field_ms;
    c->key.head.last_field_ms = old.last_field_ms;
    c->key.head.has_expired_fields = old.has_expired_fields;
    c->changed = true;
    for (size_t i = 0; i < kept.len && collection_ok(c); i++)
        collection_insert_item(c, i, kept.items[i]);
    item_batch_free(&kept);
}

/* Opening and saving. */

static bool load(struct collection *c)
{
    if (is_inline(c))
        return collection_inline_load(c);
    struct rank_root root;
    bool valid = collection_layout_decode(
        &c->key.head, slice_of(c->key.inline_value, c->key.inline_len), &c->layout, &root);

    open_rows(c, root);
    return valid;
}

enum data_type collection_open_any(struct data_txn *txn, struct slice name, struct collection *c)
{
    c->txn = txn;
    c->changed = c->unrecorded = false;
    c->stale_times = c->omits_values = false;
    c->direction = 0;
    c->tree.expected = (struct rank_range){0};
    c->expired = c->offsets[0] = 0;
    data_key_lookup(txn, name, &c->key);
    enum data_type type = c->key.head.type;
    if (collection_is_type(type) && !is_lent(c) && !load(c)) {
        fail_corrupt(c);
        c->key.head.size = 0;
    } else if (c->key.head.has_expired_fields) {
        hash_expiry_open(c);
    }
    return type;
}

enum data_type collection_read_any(struct data_txn *txn, struct slice name, struct collection *c)
{
    collection_open_any(txn, name, c);
    data_key_note_read(txn, &c->key);
    return c->key.head.type;
}

bool collection_open(struct data_call *call, uint32_t i, enum data_type type, struct collection *c)
{
    ASSERT(i < call->argc);
    if (collection_open_any(call->txn, call->argv[i], c) == DATA_NONE)
        c->key.head.type = type;
    if (!call->command->writes)
        data_key_note_read(call->txn, &c->key);
    return data_call_check_type(call, &c->key, type) && collection_ok(c);
}

void collection_create(struct data_txn *txn, struct slice name, enum data_type type,
                       struct collection *c)
{
    c->txn = txn;
    c->changed = true;
    c->unrecorded = false;
    c->stale_times = c->omits_values = false;
    c->direction = 0;
    c->tree.expected = (struct rank_range){0};
    c->expired = c->offsets[0] = 0;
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
    if (c->stale_times)
        hash_expiry_save(c);
    if (c->changed && !is_inline(c) && collection_inline_has_room(c))
        rebuild(c, 0, stored_size(c), 0);
    packed_row_flush(c->txn);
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
        ASSERT(c->tree.root.size == stored_size(c));
        rank_tree_flush(&c->tree);
        c->key.inline_len =
            collection_layout_encode(&c->layout, &c->tree.root, c->key.inline_value);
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

static bool is_recorded(const struct collection *c)
{
    return data_change_is_on(c->txn) && !c->unrecorded;
}

/* The caller has begun a probe. */
__attribute__((always_inline)) static inline void read_rank(struct collection *c, uint64_t rank,
                                                            struct item *item)
{
    uint64_t id = rank_probe_at(&c->tree, rank);
    const struct rank_node *leaf = &c->tree.path[0];
    size_t at = rank - c->tree.leaf_rank;

    if (id != 0 && has_type(c, DATA_ZSET) && rank_tree_member(leaf, at, &item->member)) {
        *item = (struct item){item->member, .score = leaf->entries[at].score};
        data_txn_charge(c->txn, INLINE_READ_COST + item->member.len);
    } else {
        collection_items_read(c, id, omitted_part(c), item);
    }
}

struct item collection_at(struct collection *c, uint64_t rank)
{
    struct item item = {0};

    if (!collection_ok(c))
        return item;
    if (is_lent(c))
        return lent_at(c, rank);
    if (!is_inline(c)) {
        struct rank_probe probe;

        rank_probe_begin_items(&probe, &c->tree, &c->key.head, &c->layout);
        read_rank(c, rank, &item);
        rank_probe_end(&probe);
        return item;
    }
    item = collection_inline_at(c, rank);
    data_txn_charge(c->txn, INLINE_READ_COST + item.member.len + item.value.len);
    data_txn_pause(c->txn);
    return item;
}

void collection_copy(struct collection *c, uint64_t rank, uint64_t count, struct item_batch *batch)
{
    collection_expect(c, rank, count, false);
    for (uint64_t i = 0; i < count && collection_ok(c); i++)
        item_batch_add(c->txn, batch, collection_at(c, rank + i));
}

void collection_reply(struct collection *c, uint64_t rank, uint64_t count, bool reverse,
                      enum item_form form, struct resp_out *reply)
{
    struct rank_probe probe;
    bool has_rows = !is_inline(c);

    item_reply_array(reply, form, count);
    collection_expect(c, rank, count, reverse);
    if (has_rows)
        rank_probe_begin_items(&probe, &c->tree, &c->key.head, &c->layout);
    for (uint64_t i = 0; i < count && collection_ok(c); i++) {
        uint64_t at = reverse ? rank + count - 1 - i : rank + i;
        struct item item;

        if (has_rows)
            read_rank(c, at, &item);
        else
            item = collection_at(c, at);
        if (form == ITEM_MEMBER)
            resp_bulk(reply, item.member);
        else
            item_reply(reply, form, item);
    }
    if (has_rows)
        rank_probe_end(&probe);
}

void collection_insert(struct collection *c, uint64_t rank, struct item item)
{
    collection_count_stored(c, item);
    if (is_recorded(c))
        collection_record_insertion(c, rank, item);
    collection_insert_item(c, rank, item);
}

void collection_remove_items(struct collection *c, uint64_t rank, uint64_t count)
{
    uint64_t size = stored_size(c);

    if (count == 0 || !collection_ok(c))
        return;
    ASSERT(rank < size && count <= size - rank);
    if (is_lent(c)) {
        lent_remove(c, rank, count);
    } else if (is_inline(c)) {
        collection_inline_splice(c, rank, count, NULL);
    } else if (collection_prefers_copy(c, rank > 0 ? 0 : count, size - count)) {
        rebuild(c, 0, rank, size - rank - count);
    } else {
        remove_rows(c, rank, count);
    }
}

void collection_remove(struct collection *c, uint64_t rank, uint64_t count)
{
    if (count > 0 && is_recorded(c))
        collection_record_removal(c, rank, count);
    data_txn_count_removed(c->txn, count);
    collection_remove_items(c, rank, count);
}

void collection_trim(struct collection *c, uint64_t rank, uint64_t count)
{
    uint64_t size = collection_size(c);

    if (count > 0)
        collection_record_ranks(c, DATA_OP_LTRIM, rank, count);
    data_txn_count_removed(c->txn, size - count);
    if (collection_prefers_copy(c, rank, count)) {
        rebuild(c, rank, count, 0);
    } else {
        collection_remove_items(c, rank + count, size - rank - count);
        collection_remove_items(c, 0, rank);
    }
}

/* Where an item is: its id, or in an inline collection its rank + 1. */
static uint64_t id_at(struct collection *c, uint64_t rank)
{
    return is_inline(c) ? rank + 1 : rank_tree_at(&c->tree, rank);
}

/* The item keeps its rank. */
void collection_overwrite(struct collection *c, uint64_t id, struct item item)
{
    if (!collection_ok(c) || (is_inline(c) && collection_inline_splice(c, id - 1, 1, &item)))
        return;
    if (is_inline(c)) {
        spill(c);
        id = rank_tree_at(&c->tree, id - 1);
    }
    collection_items_replace(c, id, &item);
}

void collection_replace(struct collection *c, uint64_t rank, struct slice member)
{
    ASSERT(has_type(c, DATA_LIST));
    data_change_begin(c->txn, &c->key, DATA_OP_LSET);
    data_change_add_integer(c->txn, (int64_t)rank);
    data_change_add(c->txn, member);
    data_txn_count_stored(c->txn, member.len);
    collection_overwrite(c, id_at(c, rank), (struct item){.member = member});
}

/* Searches in a sorted set. */

struct search {
    struct collection *c;
    double score; /* lower scores come before the boundary, and higher ones after it; or NaN */
    collection_before_fn *before; /* decides for the other items; NULL: `or_equal` does */
    const void *context;
    bool or_equal;
    uint64_t last_id; /* of the last item before the boundary, or 0 if that is not known */
};

static bool item_is_before(const struct search *search, const struct item *item)
{
    if (item->score < search->score || item->score > search->score)
        return item->score < search->score;
    return search->before != NULL ? search->before(search->context, item) : search->or_equal;
}

static bool entry_is_before(void *context, struct rank_entry *entry)
{
    const struct search *search = context;
    struct item item = {.score = entry->score};

    if (entry->first == search->last_id)
        return true;
    if (__builtin_isnan(item.score) ||
        (search->before != NULL && !__builtin_islessgreater(item.score, search->score))) {
        const struct rank_node *leaf = &search->c->tree.path[0];
        size_t at = ((uintptr_t)entry - (uintptr_t)leaf->entries) / sizeof *entry;

        if (at > RANK_TREE_LEAF || !rank_tree_member(leaf, at, &item.member))
            collection_items_read(search->c, entry->first, COLLECTION_VALUE, &item);
        entry->score = item.score;
    }
    return item_is_before(search, &item);
}

static bool lent_is_before(const void *search, const struct item *item)
{
    return item_is_before(search, item);
}

static uint64_t run_search(struct search *search)
{
    struct collection *c = search->c;
    uint64_t low = 0, high = collection_size(c);

    if (!is_inline(c))
        return rank_tree_search(&c->tree, search->score, entry_is_before, search);
    if (is_lent(c) && lender(c)->search(c->txn, c->key.lent, lent_is_before, search, &low))
        return low;
    /* Like Redis, search a few items from the start. That shows in a range of members whose scores differ. */
    bool linear = !is_lent(c) && high <= COLLECTION_TINY_ITEMS;

    while (low < high && collection_ok(c)) {
        uint64_t probe = linear ? low : (low + high) / 2;
        struct item item = is_lent(c) ? lent_at(c, probe) : collection_inline_at(c, probe);

        if (item_is_before(search, &item))
            low = probe + 1;
        else
            high = probe;
    }
    return low;
}

uint64_t collection_search(struct collection *c, collection_before_fn *before, const void *context)
{
    return run_search(&(struct search){c, RANK_NO_SCORE, before, .context = context});
}

uint64_t collection_count_below(struct collection *c, double score, bool or_equal)
{
    return run_search(&(struct search){c, score, .or_equal = or_equal});
}

static bool sorts_before(const void *context, const struct item *item)
{
    return item_compare(item, context) < 0;
}

/* Count the items before this one. If it is in element rows and its id is given, it counts too. */
static uint64_t place_of(struct collection *c, struct item item, uint64_t id)
{
    return run_search(&(struct search){c, item.score, sorts_before, &item, .last_id = id});
}

static void insert_by_score(struct collection *c, uint64_t id, struct item item)
{
    struct search search = {c, item.score, sorts_before, .context = &item};
    struct rank_edit edit = {1, id, item.score, entry_is_before, &search, leaf_member(c, &item)};

    if (!rank_tree_edit(&c->tree, &edit))
        rank_tree_insert_member(&c->tree, run_search(&search), id, item.score, edit.member);
}

/* Access by member. */

uint64_t collection_find_id(struct collection *c, struct slice member, struct item *item)
{
    ASSERT(!has_type(c, DATA_LIST));
    if (is_inline(c))
        return data_txn_charge(c->txn, c->key.inline_len) && data_txn_pause(c->txn)
                   ? collection_inline_find(c, member, item)
                   : 0;
    /* Hashing the member is work, even if no row is found. */
    return data_txn_charge(c->txn, member.len) ? collection_index_find(c, member, item) : 0;
}

bool collection_find(struct collection *c, struct slice member, struct item *item)
{
    if (is_lent(c))
        return data_txn_charge(c->txn, INLINE_READ_COST + member.len) &&
               lender(c)->find(c->txn, c->key.lent, member, item) &&
               data_txn_charge(c->txn, item->value.len);
    c->found = collection_find_id(c, member, item);
    if (c->found == 0 || is_expired(c, item))
        return false;
    if (item_lacks_value(item) && !c->omits_values)
        collection_items_read(c, c->found, COLLECTION_PARTS, item);
    return true;
}

static bool id_is_at_most(void *context, struct rank_entry *entry)
{
    return entry->first <= *(const uint64_t *)context;
}

/* The rank of an item that collection_find_id() has found. */
static uint64_t rank_of(struct collection *c, uint64_t id, struct slice member, double score)
{
    if (is_inline(c))
        return id - 1;
    /* Among a few equal scores, the ids in the leaf tell the rank, so no member is read. */
    if (c->tree.scored) {
        uint64_t rank = collection_count_below(c, score, false);

        for (uint64_t end = min_u64(rank + FEW_TIES, collection_size(c)); rank < end; rank++)
            if (rank_tree_at(&c->tree, rank) == id)
                return rank;
    }
    /* A search for the boundary after the item ends in the item's leaf. */
    uint64_t through = has_type(c, DATA_ZSET)
                           ? place_of(c, (struct item){.member = member, .score = score}, id)
                           : rank_tree_search(&c->tree, RANK_NO_SCORE, id_is_at_most, &id);
    uint64_t rank = through - 1;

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
        *rank = place_of(c, item, 0);
        return true;
    }
    uint64_t id = collection_find_id(c, member, &item);

    if (id != 0)
        *rank = rank_of(c, id, member, item.score);
    return id != 0;
}

bool collection_delete(struct collection *c, struct slice member)
{
    uint64_t rank;

    if (is_lent(c))
        return lent_delete(c, member);
    if (collection_has_expiries(c))
        return hash_expiry_delete(c, member);
    if (!collection_rank(c, member, &rank))
        return false;
    collection_record_deletion(c, member);
    data_txn_count_removed(c->txn, 1);
    collection_remove_items(c, rank, 1);
    return true;
}

/* The item keeps its id, so its index row stays. */
void collection_rescore(struct collection *c, double old_score, struct item item)
{
    if (is_lent(c)) {
        lent_put(c, item);
        return;
    }
    uint64_t id = c->found;

    collection_record(c, item);
    if (is_inline(c)) {
        collection_remove_items(c, id - 1, 1);
        collection_insert_item(c, place_of(c, item, 0), item);
        return;
    }
    if (!rank_tree_edit(&c->tree, &(struct rank_edit){-1, id, .score = old_score}))
        rank_tree_remove(&c->tree, rank_of(c, id, item.member, old_score), 1);
    collection_items_replace(c, id, &item);
    insert_by_score(c, id, item);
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
    collection_count_stored(c, item);
    if (!has_type(c, DATA_ZSET))
        collection_insert_item(c, collection_size(c), item);
    else if (is_inline(c))
        collection_insert_item(c, place_of(c, item, 0), item);
    else
        insert_by_score(c, add_item(c, item), item);
}

bool collection_put(struct collection *c, struct item item)
{
    struct item old;

    if (is_lent(c))
        return lent_put(c, item);
    if (has_type(c, DATA_HASH) && (item.expiry_ms != 0 || collection_has_expiries(c)))
        return hash_expiry_put(c, item);
    uint64_t id = c->found = collection_find_id(c, item.member, &old);

    if (id == 0) {
        collection_add(c, item);
    } else if (has_type(c, DATA_HASH)) {
        collection_record(c, item);
        collection_count_stored(c, item);
        collection_overwrite(c, id, item);
    } else if (has_type(c, DATA_ZSET) && old.score != item.score) {
        collection_rescore(c, old.score, item);
    }
    return id != 0;
}

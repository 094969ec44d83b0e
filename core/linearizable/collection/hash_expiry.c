/* Keeps a hash in the order of its expiries, and deletes its expired fields. See hash_expiry.h. Pure. */
#include "core/linearizable/collection/hash_expiry.h"

#include "base/number.h"
#include "base/search.h"
#include "core/linearizable/collection/collection_impl.h"
#include "core/linearizable/data/data_sweep.h"

/* In a background step, reading so many bytes counts as deleting one more field. */
#define BYTES_PER_FIELD 1024

#define AFTER_ALL_IDS UINT64_MAX

const char *hash_expiry_refusal(const struct data_txn *txn)
{
    if (txn->keyspace->lender != NULL)
        return "ERR hash fields with a TTL are not supported: database 0 is not linearizable; use "
               "database 1 or higher";
    return NULL;
}

/* A hash that has come from another shard may have hidden fields by a later clock. */
bool hash_expiry_has_passed(const struct collection *c, uint64_t expiry_ms)
{
    return expiry_ms <= data_key_expiry_time(c->txn) ||
           is_expired(c, &(struct item){.expiry_ms = expiry_ms});
}

/* The order. It compares expiries as the tree's scores, which are exact for 285,000 years. */

struct place {
    struct collection *c;
    double score;
    uint64_t id;
};

static bool is_at_or_before(const struct place *place, double score, uint64_t id)
{
    if (score == place->score)
        return id <= place->id;
    return score == 0 || (score > place->score && place->score != 0);
}

static bool entry_is_at_or_before(void *context, struct rank_entry *entry)
{
    const struct place *place = context;

    /* The node is older than the hash's first expiry, or comes from a backup. */
    if (__builtin_isnan(entry->score)) {
        struct item item;

        collection_items_read(place->c, entry->first, COLLECTION_VALUE, &item);
        entry->score = (double)item.expiry_ms;
    }
    return is_at_or_before(place, entry->score, entry->first);
}

/* Count the fields up to and including the place of one with this expiry and id. */
static uint64_t count_through(struct collection *c, uint64_t expiry_ms, uint64_t id)
{
    struct place place = {c, (double)expiry_ms, id};
    uint64_t size = stored_size(c);

    if (!is_inline(c))
        return rank_tree_search(&c->tree, RANK_NO_SCORE, entry_is_at_or_before, &place);
    return LOWER_BOUND(
        i, 0, size, is_at_or_before(&place, (double)collection_inline_at(c, i).expiry_ms, i + 1));
}

static uint64_t rank_of(struct collection *c, uint64_t id, uint64_t expiry_ms)
{
    if (is_inline(c))
        return id - 1;
    uint64_t rank = count_through(c, expiry_ms, id) - 1;

    if (rank >= stored_size(c) || rank_tree_at(&c->tree, rank) != id)
        fail_corrupt(c);
    return rank;
}

/* The times in the head. */

void hash_expiry_open(struct collection *c)
{
    uint64_t live = count_through(c, c->key.head.first_field_ms, AFTER_ALL_IDS);

    /* The lookup deletes a hash whose last field has expired. */
    if (live == 0 || live == stored_size(c))
        fail_corrupt(c);
    else
        c->expired = stored_size(c) - live;
}

static void note_added(struct collection *c, uint64_t expiry_ms)
{
    struct data_head *head = &c->key.head;

    ASSERT(expiry_ms <= INT64_MAX);
    if (expiry_ms == 0) {
        head->last_field_ms = 0;
    } else if (!collection_has_expiries(c)) {
        head->first_field_ms = expiry_ms;
        c->stale_times = c->tree.scored = true;
    } else {
        ASSERT(c->expired == 0 || expiry_ms >= head->first_field_ms);
        head->first_field_ms = min_u64(head->first_field_ms, expiry_ms);
        if (head->last_field_ms != 0)
            head->last_field_ms = max_u64(head->last_field_ms, expiry_ms);
    }
}

static void note_removed(struct collection *c, const struct item *item)
{
    const struct data_head *head = &c->key.head;

    c->stale_times |= c->expired > 0 || item->expiry_ms == head->first_field_ms ||
                      item->expiry_ms == head->last_field_ms;
    if (is_expired(c, item)) {
        c->expired--;
        data_key_count_expired_fields(c->txn, 1);
    }
}

static uint64_t expiry_at(struct collection *c, uint64_t rank)
{
    bool omits_values = c->omits_values;

    c->omits_values = true;
    uint64_t expiry_ms = collection_at(c, rank).expiry_ms;

    c->omits_values = omits_values;
    return expiry_ms;
}

void hash_expiry_save(struct collection *c)
{
    struct data_head *head = &c->key.head;

    c->stale_times = false;
    if (!collection_ok(c))
        return;
    if (collection_size(c) == 0) {
        data_key_reset(c->txn, &c->key, DATA_HASH);
        data_key_count_expired_fields(c->txn, c->expired);
        c->expired = 0;
        return;
    }
    head->last_field_ms = expiry_at(c, 0);
    head->has_expired_fields = c->expired > 0;
    if (c->expired == 0)
        head->first_field_ms = expiry_at(c, stored_size(c) - 1);
}

bool hash_expiry_verify(struct collection *c, uint64_t rank, struct slice field)
{
    const struct data_head *head = &c->key.head;
    struct item item;
    uint64_t id = collection_find_id(c, field, &item);

    return id != 0 && count_through(c, item.expiry_ms, id) == rank + 1 &&
           (rank > 0 || tree_score(c, &item) == (double)head->last_field_ms) &&
           (rank + 1 < stored_size(c) || c->expired > 0 ||
            tree_score(c, &item) == (double)head->first_field_ms);
}

/* Changes. */

static void insert(struct collection *c, struct item item)
{
    note_added(c, item.expiry_ms);
    collection_insert_item(c, count_through(c, item.expiry_ms, AFTER_ALL_IDS), item);
}

/* In rows the field keeps its id, so its index row stays. */
static void replace(struct collection *c, uint64_t id, const struct item *old, struct item item)
{
    if (old->expiry_ms == item.expiry_ms) {
        collection_overwrite(c, id, item);
        return;
    }
    uint64_t rank = rank_of(c, id, old->expiry_ms);

    note_removed(c, old);
    if (is_inline(c)) {
        collection_remove_items(c, rank, 1);
        insert(c, item);
        return;
    }
    note_added(c, item.expiry_ms);
    collection_overwrite(c, id, item);
    rank_tree_remove(&c->tree, rank, 1);
    rank_tree_insert(&c->tree, count_through(c, item.expiry_ms, id), id, tree_score(c, &item));
}

bool hash_expiry_put(struct collection *c, struct item item)
{
    struct item old;
    uint64_t id = collection_find_id(c, item.member, &old);
    bool existed = id != 0 && !is_expired(c, &old);

    if (!collection_ok(c))
        return false;
    collection_record(c, item);
    collection_count_stored(c, item);
    if (id == 0) {
        insert(c, item);
        return false;
    }
    if (!existed)
        data_key_notify(c->txn, 'h', "hexpired", c->key.name);
    replace(c, id, &old, item);
    return existed;
}

void hash_expiry_set(struct collection *c, struct slice field, struct item found,
                     uint64_t expiry_ms)
{
    uint8_t *value = item_lacks_value(&found) ? NULL : data_txn_scratch(c->txn, found.value.len);

    if (!collection_ok(c))
        return;
    if (value != NULL)
        slice_copy(value, found.value);
    collection_record_expiry(c, field, expiry_ms);
    replace(c, c->found, &found,
            (struct item){field, slice_of(value, found.value.len), .expiry_ms = expiry_ms});
}

bool hash_expiry_delete(struct collection *c, struct slice field)
{
    struct item item;
    uint64_t id = collection_find_id(c, field, &item);

    if (id == 0 || is_expired(c, &item))
        return false;
    collection_record_deletion(c, field);
    data_txn_count_removed(c->txn, 1);
    note_removed(c, &item);
    collection_remove_items(c, rank_of(c, id, item.expiry_ms), 1);
    return true;
}

/* The background step. */

static uint32_t delete_expired(struct data_txn *txn, struct slice name, uint32_t most)
{
    uint8_t *copy = data_txn_scratch(txn, name.len);
    struct collection c;

    if (copy == NULL)
        return most;
    txn->inspects = true;
    collection_open_any(txn, slice_of(memcpy(copy, name.data, name.len), name.len), &c);
    uint64_t work = (name.len + c.key.inline_len) / BYTES_PER_FIELD;

    ASSERT(c.expired > 0 || !collection_ok(&c));
    c.omits_values = true;
    collection_expect(&c, collection_size(&c), c.expired, true);
    do {
        struct item item = collection_at(&c, stored_size(&c) - 1);

        if (!is_expired(&c, &item))
            fail_corrupt(&c);
        work += 1 + (item.member.len + item.value.len) / BYTES_PER_FIELD;
        txn->reclaimed_bytes += item.member.len + item.value.len;
        collection_record_deletion(&c, item.member);
        note_removed(&c, &item);
        collection_remove_items(&c, stored_size(&c) - 1, 1);
    } while (c.expired > 0 && work < most && collection_ok(&c));
    bool had_rows = !is_inline(&c);

    collection_save(&c, "hexpired");
    /* A hash that moves into its head reads all of its rows. */
    return (uint32_t)(work + (had_rows && is_inline(&c) ? stored_size(&c) : 0));
}

uint64_t hash_expiry_step(struct data_txn *txn, uint32_t most)
{
    return data_sweep_expiry(txn, most, delete_expired);
}

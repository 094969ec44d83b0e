/* The index of a collection with element rows: buckets, and index rows (collection_row.h). Pure. */
#include "core/linearizable/collection/collection_impl.h"
#include "core/linearizable/collection/packed_row.h"
#include "core/linearizable/data/data_request.h"

/* The mean number of entries in a bucket. One that has not split yet has up to twice as many. */
#define MOST_LOAD       16
#define LARGE_MOST_LOAD 7
#define FEWEST_LOAD     3

static struct hash128 hash_of(const struct collection *c, struct slice member)
{
    return hash128_seed(member.data, member.len, c->txn->state.seed);
}

static struct slice index_key(struct data_row_key *key, const struct collection *c,
                              struct hash128 hash)
{
    return collection_row_index_key(key, c->txn->state.epoch, c->key.head.generation, hash);
}

/* Every bucket has a row, so a missing one hides no member. NULL after a failure. */
static struct packed_row *load_bucket(struct collection *c, uint64_t path, bool is_new)
{
    struct packed_row *bucket =
        packed_row_load(c->txn, c->key.head.generation, COLLECTION_BUCKET,
                        collection_layout_bucket(path), is_new ? PACKED_ABSENT : PACKED_ANY);

    if (bucket != NULL && !bucket->exists && !is_new)
        fail_corrupt(c);
    return collection_ok(c) ? bucket : NULL;
}

static bool next_entry(struct collection *c, struct slice *rest, uint64_t *hash, uint64_t *id)
{
    if (collection_layout_next_entry(rest, hash, id))
        return true;
    if (rest->len > 0)
        fail_corrupt(c);
    return false;
}

struct place {
    struct packed_row *bucket; /* NULL: there is none */
    uint64_t id;               /* 0: it has no entry with the hash */
    size_t end;                /* of that entry */
};

static struct place search(struct collection *c, struct hash128 hash)
{
    struct packed_row *bucket =
        c->layout.buckets > 0
            ? load_bucket(c, collection_layout_path(c->layout.buckets, hash.high), false)
            : NULL;
    struct slice rest = bucket != NULL ? slice_of(bucket->bytes, bucket->len) : slice_of(NULL, 0);
    uint64_t found, id;

    collection_layout_skip_to(&rest, hash);
    return bucket != NULL && next_entry(c, &rest, &found, &id)
               ? (struct place){bucket, id, bucket->len - rest.len}
               : (struct place){.bucket = bucket};
}

/* The item id in an index row. *value becomes the member, or empty if only the item has that. */
static uint64_t take_id(struct collection *c, struct slice *value)
{
    uint64_t id = 0;

    if (!varint_take(value, &id) || (value->len > 0 && !has_type(c, DATA_SET)))
        fail_corrupt(c);
    return id;
}

uint64_t collection_index_find(struct collection *c, struct slice member, struct item *item)
{
    struct hash128 hash = hash_of(c, member);
    uint64_t id = search(c, hash).id;
    struct data_row_key key;
    struct slice value;

    if (id != 0) {
        collection_items_read(c, id, COLLECTION_VALUE, item);
        if (slice_equal(item->member, member))
            return collection_ok(c) ? id : 0;
        if (collection_layout_short_hash(hash_of(c, item->member)) !=
            collection_layout_short_hash(hash))
            fail_corrupt(c);
    }
    if (c->layout.index_rows == 0 || !data_txn_read(c->txn, index_key(&key, c, hash), &value))
        return 0;
    id = take_id(c, &value);
    if (value.len > 0)
        *item = (struct item){.member = value};
    else
        collection_items_read(c, id, COLLECTION_VALUE, item);
    if (!slice_equal(item->member, member))
        data_txn_fail(c->txn,
                      hash128_equal(hash_of(c, item->member), hash) ? -ERR_EXISTS : -ERR_CORRUPT);
    return collection_ok(c) ? id : 0;
}

/* Linear hashing (Litwin, 1980), but by the leading bits, so that a bucket is a range of a scan's positions. */
static void split(struct collection *c)
{
    uint64_t path = c->layout.buckets++, hash, id;
    struct packed_row *low = load_bucket(c, path, false);
    size_t kept = 0;

    if (low == NULL)
        return;
    packed_row_splice(c->txn, low, 0, 0, NULL, 0);
    struct packed_row *high = load_bucket(c, 2 * path + 1, true);

    if (high == NULL)
        return;
    packed_row_splice(c->txn, high, 0, 0, NULL, 0);
    for (struct slice rest = {low->bytes, low->len}, entry = rest; next_entry(c, &rest, &hash, &id);
         entry = rest) {
        entry.len -= rest.len;
        if (collection_layout_path(path + 1, hash) % 2 == 1) {
            packed_row_splice(c->txn, high, high->len, 0, &entry, 1);
        } else {
            memmove(low->bytes + kept, entry.data, entry.len);
            kept += entry.len;
        }
    }
    low->len = (uint16_t)kept;
}

/* Undo the last split, unless the entries do not fit one bucket. */
static void merge(struct collection *c)
{
    uint64_t path = c->layout.buckets - 1;
    struct packed_row *low = load_bucket(c, path, false);

    if (low == NULL)
        return;
    packed_row_splice(c->txn, low, 0, 0, NULL, 0);
    struct packed_row *high = load_bucket(c, 2 * path + 1, false);

    if (high == NULL || low->len + high->len > sizeof low->bytes)
        return;
    packed_row_splice(c->txn, low, low->len, 0, &(struct slice){high->bytes, high->len}, 1);
    packed_row_splice(c->txn, high, 0, high->len, NULL, 0);
    high->exists = false;
    c->layout.buckets--;
}

static uint64_t entries(const struct collection *c)
{
    return stored_size(c) - c->layout.index_rows;
}

void collection_index_add(struct collection *c, struct slice member, uint64_t id)
{
    uint8_t bytes[sizeof(uint64_t) + VARINT_MAX], *id_start = bytes + COLLECTION_HASH_BYTES;
    struct hash128 hash = hash_of(c, member);
    struct place place = {0};
    struct data_row_key key;

    if (c->txn->keyspace->packs && c->layout.buckets == 0)
        place.bucket = load_bucket(c, c->layout.buckets = 1, true);
    else if (c->txn->keyspace->packs)
        place = search(c, hash);
    store_le64(bytes, hash.high >> 8);
    struct slice entry = slice_of(bytes, (size_t)(varint_store(id_start, id) - bytes));

    if (place.bucket != NULL && place.id == 0 &&
        place.bucket->len + entry.len <= sizeof place.bucket->bytes) {
        packed_row_splice(c->txn, place.bucket, place.bucket->len, 0, &entry, 1);
        if (entries(c) > (is_large(c) ? LARGE_MOST_LOAD : MOST_LOAD) * c->layout.buckets)
            split(c);
        return;
    }
    const struct slice parts[] = {{id_start, varint_size(id)}, member};
    bool with_member =
        has_type(c, DATA_SET) && c->txn->state.counts && member.len <= DATA_INDEXED_MEMBER;

    data_txn_put(c->txn, index_key(&key, c, hash), parts, 1 + with_member);
    c->layout.index_rows++;
}

void collection_index_remove(struct collection *c, struct slice member, uint64_t id)
{
    struct hash128 hash = hash_of(c, member);
    struct place place = search(c, hash);
    size_t len = COLLECTION_HASH_BYTES + varint_size(id);
    struct data_row_key key;

    if (place.bucket != NULL && place.id == id) {
        packed_row_splice(c->txn, place.bucket, place.end - len, len, NULL, 0);
        if (c->layout.buckets > 1 && entries(c) < FEWEST_LOAD * c->layout.buckets)
            merge(c);
    } else if (c->layout.index_rows > 0) {
        data_txn_delete(c->txn, index_key(&key, c, hash));
        c->layout.index_rows--;
    } else {
        fail_corrupt(c);
    }
}

static uint64_t seek_entry(struct collection *c, struct hash128 *hash)
{
    const struct hash128 from = *hash;
    uint64_t at = from.high, first = 0, found, id;

    do {
        uint64_t path = collection_layout_path(c->layout.buckets, at);
        const struct packed_row *bucket = load_bucket(c, path, false);

        if (bucket == NULL)
            return 0;
        for (struct slice rest = {bucket->bytes, bucket->len}; next_entry(c, &rest, &found, &id);) {
            if (!hash128_is_below((struct hash128){found, 0}, from) &&
                (first == 0 || found < hash->high)) {
                *hash = (struct hash128){found, 0};
                first = id;
            }
        }
        at = collection_layout_path_end(path);
    } while (first == 0 && at != 0);
    return first;
}

uint64_t collection_index_seek(struct collection *c, struct hash128 *hash)
{
    struct data_row_key from;
    struct slice prefix = slice_of(from.bytes, index_key(&from, c, *hash).len - sizeof *hash);
    uint64_t id = c->layout.buckets > 0 ? seek_entry(c, hash) : 0;
    struct data_row row;

    if (c->layout.index_rows == 0 || !data_txn_seek(c->txn, prefix, data_row_slice(&from), &row))
        return id;
    if (row.key.len != from.len) {
        fail_corrupt(c);
        return 0;
    }
    struct hash128 found = {load_be64(row.key.data + prefix.len),
                            load_be64(row.key.data + prefix.len + 8)};

    if (id != 0 && hash128_is_below(*hash, found))
        return id;
    *hash = found;
    return take_id(c, &row.value);
}

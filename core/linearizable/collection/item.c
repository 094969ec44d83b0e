/* Compares, copies, sorts and replies items. Pure. */
#include "core/linearizable/collection/item.h"

#include "base/buf.h"
#include "base/err.h"
#include "base/number.h"

#include <stdlib.h>

#define BLOCK_BYTES 4000
#define PAUSE_ITEMS 256 /* that a sort merges between two pauses */

/* A sort by keys makes each pass without a pause. */
#define FEWEST_KEYS  64
#define MOST_KEYS    (1u << 17)
#define SHARED_BYTES 64

#define SIGN ((uint64_t)1 << 63)

typedef int item_compare_fn(const struct item *a, const struct item *b);

struct item_block {
    struct item_block *next;
    size_t used, capacity;
    uint8_t bytes[];
};

int item_compare(const struct item *a, const struct item *b)
{
    if (a->score != b->score)
        return a->score < b->score ? -1 : 1;
    return slice_compare_short(a->member, b->member);
}

int item_compare_members(const struct item *a, const struct item *b)
{
    return slice_compare_short(a->member, b->member);
}

/* Room for one more item with `len` bytes. */
static bool reserve(struct item_batch *batch, size_t len)
{
    if (batch->len == batch->capacity && !ARRAY_GROW(batch->items, batch->capacity, 16))
        return false;
    if (batch->blocks != NULL && len <= batch->blocks->capacity - batch->blocks->used)
        return true;
    size_t capacity = len > BLOCK_BYTES ? len : BLOCK_BYTES;
    struct item_block *block = malloc(sizeof *block + capacity);
    if (block == NULL)
        return false;
    *block = (struct item_block){.next = batch->blocks, .capacity = capacity};
    batch->blocks = block;
    return true;
}

static struct slice keep(struct item_block *block, struct slice bytes)
{
    uint8_t *copy = block->bytes + block->used;

    slice_copy(copy, bytes);
    block->used += bytes.len;
    return slice_of(copy, bytes.len);
}

void item_batch_add(struct data_txn *txn, struct item_batch *batch, struct item item)
{
    size_t len = item.member.len + item.value.len;

    batch->txn = txn;
    batch->held += sizeof item + len;
    if (!data_txn_hold(txn, sizeof item + len) || !data_txn_charge(txn, sizeof item + len))
        return;
    if (!reserve(batch, len)) {
        data_txn_fail(txn, -ERR_NOMEM);
        return;
    }
    item.member = keep(batch->blocks, item.member);
    item.value = keep(batch->blocks, item.value);
    batch->items[batch->len++] = item;
}

void item_batch_free(struct item_batch *batch)
{
    while (batch->blocks != NULL) {
        struct item_block *block = batch->blocks;

        batch->blocks = block->next;
        free(block);
    }
    free(batch->items);
    if (batch->txn != NULL)
        data_txn_release(batch->txn, batch->held);
    *batch = (struct item_batch){0};
}

/* Most sorts are by score. Those need no call, and no branch that the CPU would mispredict. */
static inline bool is_before(const struct item *a, const struct item *b, item_compare_fn *compare)
{
    return compare == item_compare && a->score != b->score ? a->score < b->score
                                                           : compare(a, b) < 0;
}

/* qsort() need not be stable. `spare` has room for half of the items. */
static void merge_sort(struct data_txn *txn, struct item *items, size_t len, struct item *spare,
                       item_compare_fn *compare)
{
    size_t half = len / 2;

    if (len < 2 || txn->error != 0)
        return;
    merge_sort(txn, items, half, spare, compare);
    merge_sort(txn, items + half, len - half, spare, compare);
    memcpy(spare, items, half * sizeof *items);
    for (size_t left = 0, right = half, to = 0; left < half; to++) {
        bool take_right = right < len && is_before(&items[right], &spare[left], compare);

        items[to] = *(take_right ? &items[right] : &spare[left]);
        right += take_right;
        left += !take_right;
        if (to % PAUSE_ITEMS == PAUSE_ITEMS - 1)
            data_txn_pause_after(txn, PAUSE_ITEMS * sizeof *items);
    }
}

/* Integers have no leading zeros, so the longer text has the larger magnitude. */
static int compare_integers(const struct item *a, const struct item *b)
{
    struct slice x = a->member, y = b->member;
    int sign = x.data[0] == '-' ? -1 : 1;

    if ((x.data[0] == '-') != (y.data[0] == '-'))
        return sign;
    if (x.len != y.len)
        return x.len > y.len ? sign : -sign;
    return sign * slice_compare(x, y);
}

/* A number that never falls where the order of the items rises. */
struct keyed {
    uint64_t key;
    size_t place;
};

static uint64_t key_of(const struct item *item, item_compare_fn *compare, size_t shared)
{
    const double score = item->score + 0.0; /* not -0 */
    uint8_t bytes[sizeof(uint64_t)] = {0};
    int64_t number;
    uint64_t bits;

    if (compare == compare_integers)
        return number_parse_int64(item->member, &number) ? (uint64_t)number ^ SIGN : 0;
    if (compare == item_compare_members) {
        for (size_t i = shared; i < item->member.len && i < shared + sizeof bytes; i++)
            bytes[i - shared] = item->member.data[i];
        return load_be64(bytes);
    }
    memcpy(&bits, &score, sizeof bits);
    return bits & SIGN ? ~bits : bits | SIGN;
}

/* The length of a prefix that all members have. */
static size_t shared_len(const struct item *items, size_t len)
{
    size_t shared = min_u64(items->member.len, SHARED_BYTES);

    for (const struct item *item = items; item < items + len; item++)
        while (shared > 0 && !slice_has_prefix(item->member, slice_of(items->member.data, shared)))
            shared--;
    return shared;
}

/* A stable radix sort on the bytes of the keys that `differing` has. Returns the one of the two arrays that has the result. */
static struct keyed *sort_keys(struct data_txn *txn, struct keyed *from, struct keyed *to,
                               size_t len, uint64_t differing)
{
    while (differing != 0 && data_txn_pause_after(txn, len)) {
        const int shift = __builtin_ctzll(differing);
        struct keyed *next = from;
        uint32_t starts[1 + UINT8_MAX + 1] = {0};

        differing &= ~((uint64_t)UINT8_MAX << shift);
        for (size_t i = 0; i < len; i++)
            starts[1 + (uint8_t)(from[i].key >> shift)]++;
        for (size_t digit = 1; digit <= UINT8_MAX; digit++)
            starts[digit] += starts[digit - 1];
        for (size_t i = 0; i < len; i++)
            to[starts[(uint8_t)(from[i].key >> shift)]++] = from[i];
        from = to;
        to = next;
    }
    return from;
}

/* Only items with equal keys are compared. `spare` has room for all items, and `keys` for twice as many. */
static void sort_by_keys(struct data_txn *txn, struct item *items, size_t len, struct item *spare,
                         struct keyed *keys, item_compare_fn *compare)
{
    const size_t shared = compare == item_compare_members ? shared_len(items, len) : 0;
    uint64_t differing = 0;

    for (size_t i = 0; i < len; i++) {
        keys[i] = (struct keyed){key_of(&items[i], compare, shared), i};
        differing |= keys[i].key ^ keys->key;
    }
    keys = sort_keys(txn, keys, keys + len, len, differing);
    memcpy(spare, items, len * sizeof *items);
    for (size_t i = 0; i < len; i++)
        items[i] = spare[keys[i].place];
    for (size_t first = 0, end = 1; end <= len; end++) {
        if (end < len && keys[end].key == keys[first].key)
            continue;
        if (end - first > 1)
            merge_sort(txn, items + first, end - first, spare, compare);
        first = end;
    }
}

void item_batch_sort(struct data_txn *txn, struct item_batch *batch, item_compare_fn *compare)
{
    /* The comparisons are work too. */
    size_t len = batch->len, rounds = 64 - (size_t)__builtin_clzll(len | 1);
    bool has_keys =
        len >= FEWEST_KEYS && len <= MOST_KEYS &&
        (compare == item_compare || compare == item_compare_members || compare == compare_integers);

    if (len < 2 || !data_txn_charge(txn, len * rounds))
        return;
    if (len >= PAUSE_ITEMS)
        data_txn_pause(txn);
    struct item *spare = malloc(has_keys ? len * (sizeof *spare + 2 * sizeof(struct keyed))
                                         : len / 2 * sizeof *spare);
    if (spare == NULL)
        data_txn_fail(txn, -ERR_NOMEM);
    else if (has_keys)
        sort_by_keys(txn, batch->items, len, spare, (void *)(spare + len), compare);
    else
        merge_sort(txn, batch->items, len, spare, compare);
    free(spare);
}

bool item_batch_sort_integers(struct data_txn *txn, struct item_batch *batch)
{
    int64_t number;

    if (batch->len > ITEM_SORTED_INTEGERS)
        return false;
    for (size_t i = 0; i < batch->len; i++) {
        if (!number_parse_int64(batch->items[i].member, &number))
            return false;
    }
    item_batch_sort(txn, batch, compare_integers);
    return true;
}

void item_reply_array(struct resp_out *reply, enum item_form form, uint64_t count)
{
    resp_array(reply, form != ITEM_MEMBER && reply->protocol == 2 ? 2 * count : count);
}

void item_reply(struct resp_out *reply, enum item_form form, struct item item)
{
    if (form != ITEM_MEMBER && reply->protocol == 3)
        resp_array(reply, 2);
    resp_bulk(reply, item.member);
    if (form == ITEM_WITH_VALUE)
        resp_bulk(reply, item.value);
    else if (form == ITEM_WITH_SCORE)
        resp_double(reply, item.score);
}

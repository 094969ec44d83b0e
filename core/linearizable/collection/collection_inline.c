/* A small collection, whose items are in its head row. Pure. */
#include "core/linearizable/collection/collection_impl.h"

static_assert(COLLECTION_INLINE_BYTES <= DATA_CHUNK, "the items fit an inline value");

/* Skip a field without an expiry whose two lengths take one byte each, as most do. */
static bool skip_short_field(struct slice *rest)
{
    if (rest->len == 0 || rest->data[0] >= 0x80)
        return false;
    size_t at = 1u + rest->data[0];

    if (at >= rest->len || rest->data[at] >= 0x80 || at + rest->data[at] >= rest->len)
        return false;
    slice_skip(rest, at + 1 + rest->data[at]);
    return true;
}

/* Every command passes all items, so the loop must make no calls. */
__attribute__((flatten)) bool collection_inline_load(struct collection *c)
{
    struct slice rest = slice_of(c->key.inline_value, c->key.inline_len);
    uint64_t size = stored_size(c);
    struct item item;

    if (size == 0 || size > COLLECTION_INLINE_ITEMS)
        return false;
    for (uint64_t rank = 1; rank <= size; rank++) {
        if (!(has_type(c, DATA_HASH) && skip_short_field(&rest)) && !take_item(c, &rest, &item))
            return false;
        c->offsets[rank] = (uint16_t)(rest.data - c->key.inline_value);
    }
    return rest.len == 0;
}

static struct slice bytes_at(const struct collection *c, uint64_t rank)
{
    return slice_of(c->key.inline_value + c->offsets[rank],
                    (size_t)(c->offsets[rank + 1] - c->offsets[rank]));
}

struct item collection_inline_at(const struct collection *c, uint64_t rank)
{
    ASSERT(rank < stored_size(c));
    struct slice bytes = bytes_at(c, rank);
    struct item item;

    ASSERT(take_item(c, &bytes, &item));
    return item;
}

uint64_t collection_inline_find(const struct collection *c, struct slice member, struct item *item)
{
    size_t last = varint_size(member.len) + member.len - 1;

    for (uint64_t rank = 0; rank < stored_size(c); rank++) {
        struct slice bytes = bytes_at(c, rank);

        /* Members often share a prefix, so the last byte rules most of them out. */
        if (last >= bytes.len ||
            (member.len > 0 && bytes.data[last] != member.data[member.len - 1]))
            continue;
        *item = collection_inline_at(c, rank);
        if (slice_equal(item->member, member))
            return rank + 1;
    }
    return 0;
}

static bool fits(const struct collection *c, uint64_t bytes, uint64_t items)
{
    if (c->txn->state.counts)
        return bytes <= COLLECTION_INLINE_BYTES && items <= COLLECTION_INLINE_ITEMS;
    return bytes <= COLLECTION_TINY_BYTES && items <= COLLECTION_TINY_ITEMS;
}

bool collection_inline_splice(struct collection *c, uint64_t rank, uint64_t count,
                              const struct item *item)
{
    uint64_t old_size = stored_size(c), added = item != NULL;
    struct encoded encoded = {0};

    ASSERT(rank + count <= old_size);
    size_t at = c->offsets[rank], from = c->offsets[rank + count];
    size_t tail = c->offsets[old_size] - from;
    uint64_t size = old_size - count + added;

    if (item != NULL) {
        encode(c, *item, &encoded);
        if (!fits(c, at + encoded.len + tail, size))
            return false;
    }
    memmove(c->key.inline_value + at + encoded.len, c->key.inline_value + from, tail);
    for (size_t i = 0; i < 4; i++) {
        if (encoded.parts[i].len > 0)
            memcpy(c->key.inline_value + at, encoded.parts[i].data, encoded.parts[i].len);
        at += encoded.parts[i].len;
    }
    memmove(c->offsets + rank + added, c->offsets + rank + count,
            (old_size - rank - count + 1) * sizeof *c->offsets);
    for (uint64_t i = rank + added; i <= size; i++)
        c->offsets[i] = (uint16_t)(c->offsets[i] - from + at);
    c->key.inline_len = at + tail;
    c->key.head.size = size;
    c->changed = true;
    return true;
}

/* A quarter stays free, so that a collection at the bound does not move with every write. */
bool collection_inline_has_room(const struct collection *c)
{
    const struct data_head *head = &c->key.head;

    return head->size <= COLLECTION_INLINE_ITEMS / 4 * 3 &&
           head->bytes <= COLLECTION_INLINE_BYTES / 4 * 3 && head->uncounted_item == 0 &&
           c->txn->state.counts;
}

/* See collection_layout.h. */
#include "core/linearizable/collection/collection_layout.h"

#include "base/err.h"

#define PLAIN_FIELDS 4
#define BUCKETS_MOST ((uint64_t)1 << 48)

#define FIELDS(layout, root)                                                                       \
    {                                                                                              \
        &(layout)->last_item, &(root)->last_node, &(root)->node, &(root)->height,                  \
            &(layout)->first_packed, &(layout)->first_paged, &(layout)->buckets,                   \
            &(layout)->index_rows                                                                  \
    }

__attribute__((flatten)) bool collection_layout_decode(const struct data_head *head,
                                                       struct slice inline_value,
                                                       struct collection_layout *layout,
                                                       struct rank_root *root)
{
    uint64_t *const fields[] = FIELDS(layout, root);
    uint64_t members = head->type == DATA_LIST ? 0 : head->size;
    size_t count = 0;

    *layout = (struct collection_layout){.index_rows = members};
    *root = (struct rank_root){.size = head->size};
    while (count < sizeof fields / sizeof *fields && varint_take(&inline_value, fields[count]))
        count++;
    return inline_value.len == 0 &&
           count == (layout->first_packed != 0 ? sizeof fields / sizeof *fields : PLAIN_FIELDS) &&
           head->size > 0 && head->size <= layout->last_item && layout->last_item <= INT64_MAX &&
           root->height <= RANK_TREE_HEIGHT && layout->buckets < BUCKETS_MOST &&
           layout->index_rows <= members && (layout->buckets > 0 || layout->index_rows == members);
}

size_t collection_layout_encode(const struct collection_layout *layout,
                                const struct rank_root *root, uint8_t out[COLLECTION_LAYOUT_BYTES])
{
    const uint64_t *const fields[] = FIELDS(layout, root);
    size_t count = layout->first_packed != 0 ? sizeof fields / sizeof *fields : PLAIN_FIELDS;
    uint8_t *p = out;

    for (size_t i = 0; i < count; i++)
        p = varint_store(p, *fields[i]);
    return (size_t)(p - out);
}

bool collection_layout_is_packed(struct slice head_row)
{
    struct collection_layout layout;
    struct slice name, value;
    struct data_head head;
    struct rank_root root;

    if (data_row_decode_head(head_row, &head, &name, &value) != 0 || !data_head_has_items(&head))
        return false;
    if (head.type != DATA_STREAM)
        return collection_layout_decode(&head, value, &layout, &root) && layout.first_packed != 0;
    for (size_t i = 0; i < COLLECTION_STREAM_NUMBERS; i++)
        varint_take(&value, &(uint64_t){0});
    return value.len > 0;
}

bool collection_layout_stays_plain(struct slice key)
{
    const size_t at = DATA_TABLE_PREFIX + sizeof(uint64_t);

    if (key.len <= at || key.data[0] != DATA_SPACE_EPOCH ||
        key.data[DATA_TABLE_PREFIX - 1] != DATA_TABLE_ELEMENT)
        return false;
    unsigned kind = key.data[at] & 0xf0;
    size_t id_end = at + 1 + key.data[at] % 16;

    return kind == COLLECTION_ITEM
               ? key.len == id_end + 1
               : key.len == id_end && (kind == COLLECTION_NODE || kind == COLLECTION_BUCKET);
}

/* Items. */

struct slice collection_layout_page_key(struct data_row_key *key, uint64_t epoch,
                                        uint64_t generation, uint64_t id)
{
    collection_row_key_in(key, epoch, generation, COLLECTION_ITEM, id | (COLLECTION_PAGE_IDS - 1));
    key->bytes[key->len++] = 0;
    return data_row_slice(key);
}

bool collection_layout_open_page(uint64_t id, struct slice value, struct collection_items *items)
{
    struct slice slots;
    size_t total = 0;

    *items = (struct collection_items){.id = id - id % COLLECTION_PAGE_IDS, .is_page = true};
    if (value.len > COLLECTION_PACKED_BYTES || !slice_take(&value, 1, &slots) ||
        slots.data[0] > COLLECTION_PAGE_IDS || !slice_take(&value, slots.data[0], &slots))
        return false;
    for (size_t i = 0; i < slots.len; i++)
        total += slots.data[i];
    if (total == 0 || total != value.len)
        return false;
    items->lengths = slots;
    items->bytes = value;
    return true;
}

bool collection_layout_take_pieces(struct slice *row, uint64_t bytes[COLLECTION_PARTS])
{
    struct slice rest = *row;
    uint64_t member, value;

    bytes[COLLECTION_MEMBER] = bytes[COLLECTION_VALUE] = 0;
    if (!varint_take(&rest, &member) || member - COLLECTION_PIECES_OFFSET > LIMIT_STREAM_ENTRY ||
        !varint_take(&rest, &value) || value > LIMIT_ELEMENT ||
        member + value == COLLECTION_PIECES_OFFSET)
        return false;
    bytes[COLLECTION_MEMBER] = member - COLLECTION_PIECES_OFFSET;
    bytes[COLLECTION_VALUE] = value;
    *row = rest;
    return true;
}

struct slice collection_layout_store_pieces(const uint64_t bytes[COLLECTION_PARTS],
                                            uint8_t out[COLLECTION_PARTS * VARINT_MAX])
{
    uint8_t *p = varint_store(out, COLLECTION_PIECES_OFFSET + bytes[COLLECTION_MEMBER]);

    return slice_of(out, (size_t)(varint_store(p, bytes[COLLECTION_VALUE]) - out));
}

bool collection_layout_open_row(struct slice suffix, struct slice value,
                                struct collection_items *items)
{
    size_t len = suffix.len > 1 ? (size_t)suffix.data[0] - COLLECTION_ITEM : 0;

    *items = (struct collection_items){0};
    if (len == 0 || len > sizeof items->id || suffix.len <= len || suffix.data[1] == 0)
        return false;
    uint64_t id = load_be(suffix.data + 1, len);

    if (suffix.len > 1 + len)
        return suffix.len == 2 + len && suffix.data[1 + len] == 0 &&
               (id + 1) % COLLECTION_PAGE_IDS == 0 && collection_layout_open_page(id, value, items);
    *items = (struct collection_items){.id = id, .bytes = value};
    collection_layout_take_pieces(&items->bytes, items->in_pieces);
    return items->bytes.len > 0;
}

bool collection_layout_next_item(struct collection_items *items, uint64_t *id, struct slice *item)
{
    for (*item = slice_of(NULL, 0); item->len == 0 && items->bytes.len > 0; *id = items->id++) {
        slice_take(&items->bytes, items->is_page ? items->lengths.data[0] : items->bytes.len, item);
        if (items->is_page)
            slice_skip(&items->lengths, 1);
    }
    return item->len > 0;
}

struct slice collection_layout_find_item(struct slice page, uint64_t id)
{
    struct collection_items items;
    struct slice item;

    collection_layout_open_page(id, page, &items);
    for (uint64_t found; collection_layout_next_item(&items, &found, &item) && found != id;)
        continue;
    return item;
}

int collection_layout_rewrite(struct slice suffix, struct slice value, struct buf *out,
                              int (*append)(void *context, struct slice item), void *context)
{
    struct collection_items items;
    size_t start = buf_len(out);
    struct slice item;

    if (!collection_layout_open_row(suffix, value, &items))
        return -ERR_FORMAT;
    int rc = buf_append(out, value.data, value.len - items.bytes.len);

    for (uint64_t id; rc == 0 && collection_layout_next_item(&items, &id, &item);) {
        size_t before = buf_len(out);

        rc = append(context, item);
        if (rc == 0 && items.is_page)
            buf_head(out)[start + 1 + id % COLLECTION_PAGE_IDS] = (uint8_t)(buf_len(out) - before);
    }
    return rc;
}

/* Guesses. */

static bool is_mostly_in_buckets(const struct data_head *head,
                                 const struct collection_layout *layout)
{
    return layout->buckets > 0 && layout->index_rows <= head->size / 2;
}

struct slice collection_layout_index_key(struct data_row_key *key, uint64_t epoch,
                                         const struct data_head *head,
                                         const struct collection_layout *layout,
                                         struct hash128 hash)
{
    if (!is_mostly_in_buckets(head, layout))
        return collection_row_index_key(key, epoch, head->generation, hash);
    return collection_row_key_in(
        key, epoch, head->generation, COLLECTION_BUCKET,
        collection_layout_bucket(collection_layout_path(layout->buckets, hash.high)));
}

uint64_t collection_layout_guess_id(const struct data_head *head,
                                    const struct collection_layout *layout, struct slice value,
                                    struct hash128 hash)
{
    uint64_t id, found;

    if (!is_mostly_in_buckets(head, layout))
        return varint_take(&value, &id) && value.len == 0 ? id : 0;
    collection_layout_skip_to(&value, hash);
    return collection_layout_next_entry(&value, &found, &id) ? id : 0;
}

struct slice collection_layout_item_key(struct data_row_key *key, uint64_t epoch,
                                        uint64_t generation, const struct collection_layout *layout,
                                        uint64_t id)
{
    return collection_layout_may_page(layout, id)
               ? collection_layout_page_key(key, epoch, generation, id)
               : collection_row_key_in(key, epoch, generation, COLLECTION_ITEM, id);
}

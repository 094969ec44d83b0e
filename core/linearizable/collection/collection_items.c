/* The items of a collection with element rows, by id: in pages, item rows and pieces (collection_row.h). Pure. */
#include "base/number.h"
#include "core/linearizable/collection/collection_impl.h"
#include "core/linearizable/collection/packed_row.h"
#include "core/linearizable/data/data_count.h"
#include "core/linearizable/data/data_script.h"

/* New items fill a page up to FILLED_BYTES, because a write of one item logs its page. Items may then grow until it has
 * GROWN_BYTES. The rest is for the expiries that a restore shifts. */
#define FILLED_BYTES       250
#define LARGE_FILLED_BYTES 144 /* or two items */
#define GROWN_BYTES        380
#define SHORT_ITEM         123 /* two fill a page */

/* A seek costs several lookups, and each leaf interrupts the cursor. So it reads rows only after so many neighbours, and pages only
 * if they have few items. */
#define CURSOR_STREAK 6
#define CURSOR_SLOTS  4

/* What reading an item of a page counts as read besides its bytes. */
#define READ_COST 16

static struct packed_row *load_page(struct collection *c, uint64_t id, bool is_new)
{
    struct packed_row *page = c->txn->packed.page;
    uint64_t generation = c->key.head.generation, number = id / COLLECTION_PAGE_IDS;

    if (page != NULL && page->number == number && page->generation == generation)
        return page;
    bool follows = page != NULL && !page->is_changed && page->number + 1 == number &&
                   page->exists && page->slots <= CURSOR_SLOTS;

    c->streak = follows ? c->streak + 1 : 0;
    return c->txn->packed.page = packed_row_load(c->txn, generation, COLLECTION_ITEM, number,
                                                 is_new                       ? PACKED_ABSENT
                                                 : c->streak >= CURSOR_STREAK ? PACKED_NEXT
                                                                              : PACKED_ANY);
}

/* The page that has an item, and the item's bytes. Otherwise NULL. */
static struct packed_row *find_page(struct collection *c, uint64_t id, struct slice *bytes)
{
    struct packed_row *page =
        collection_layout_may_page(&c->layout, id) ? load_page(c, id, false) : NULL;
    size_t slot = id % COLLECTION_PAGE_IDS;

    if (page == NULL || slot >= page->slots || page->starts[slot] == page->starts[slot + 1])
        return NULL;
    *bytes = slice_of(page->bytes + page->starts[slot],
                      (size_t)(page->starts[slot + 1] - page->starts[slot]));
    return page;
}

/* Without an item, the slot becomes empty. */
static void set_slot(struct collection *c, struct packed_row *page, uint64_t id,
                     const struct encoded *item)
{
    size_t slot = id % COLLECTION_PAGE_IDS, before = page->len;

    while (page->slots <= slot)
        page->starts[++page->slots] = page->len;
    packed_row_splice(c->txn, page, page->starts[slot],
                      (size_t)(page->starts[slot + 1] - page->starts[slot]),
                      item != NULL ? item->parts : NULL, item != NULL ? 4 : 0);
    for (size_t i = slot + 1; i <= page->slots; i++)
        page->starts[i] = (uint16_t)(page->starts[i] + page->len - before);
    page->exists = page->len > 0;
}

static struct slice item_key(struct data_row_key *key, const struct collection *c, uint64_t id)
{
    return collection_row_key(key, c->txn, c->key.head.generation, COLLECTION_ITEM, id);
}

static bool read_row(struct collection *c, uint64_t id, struct slice *bytes)
{
    struct data_row_key key;

    c->streak = c->read_id != 0 && id == c->read_id + 1 ? c->streak + 1 : 0;
    if (!(c->streak >= CURSOR_STREAK ? data_txn_read_next
                                     : data_txn_read)(c->txn, item_key(&key, c, id), bytes))
        return false;
    c->read_id = id;
    c->read_bytes = bytes->len;
    return true;
}

static struct collection_pieces pieces_of(const struct collection *c, uint64_t id,
                                          enum collection_part part, uint64_t bytes)
{
    return (struct collection_pieces){c->txn, c->key.head.generation, id, part, bytes};
}

__attribute__((cold)) static bool read_long(struct collection *c, uint64_t id,
                                            enum collection_part omitted, struct item *item)
{
    struct slice *const strings[] = {&item->member, &item->value}, row;
    uint64_t in_pieces[COLLECTION_PARTS], size = 0;
    struct data_row_key key;

    c->read_id = 0;
    if (!data_txn_get(c->txn, item_key(&key, c, id), &row) ||
        !collection_layout_take_pieces(&row, in_pieces) || !take_item(c, &row, item) ||
        row.len > 0 || (in_pieces[COLLECTION_VALUE] > 0 && !has_type(c, DATA_HASH)))
        return false;
    for (enum collection_part part = 0; part < COLLECTION_PARTS; part++)
        size += strings[part]->len + (part < omitted ? in_pieces[part] : 0);
    uint8_t *to = collection_pieces_memory(c->txn, size);

    /* The next read invalidates the string that is in the row. */
    for (enum collection_part part = 0; to != NULL && part < COLLECTION_PARTS; part++) {
        slice_copy(to, *strings[part]);
        strings[part]->data = to;
        to += strings[part]->len;
    }
    for (enum collection_part part = 0; to != NULL && part < COLLECTION_PARTS; part++) {
        const struct collection_pieces string = pieces_of(c, id, part, in_pieces[part]);

        if (string.bytes > 0)
            *strings[part] = slice_of(part < omitted ? to : NULL, string.bytes);
        if (part < omitted) {
            collection_pieces_read(&string, to);
            to += string.bytes;
        }
    }
    return collection_ok(c);
}

void collection_items_read(struct collection *c, uint64_t id, enum collection_part omitted,
                           struct item *item)
{
    struct slice bytes;

    if ((find_page(c, id, &bytes) != NULL ? data_txn_charge(c->txn, READ_COST + bytes.len)
                                          : read_row(c, id, &bytes)) &&
        take_item(c, &bytes, item) && bytes.len == 0)
        return;
    if (read_long(c, id, omitted, item))
        return;
    fail_corrupt(c);
    *item = (struct item){0};
}

static void count(struct collection *c, uint64_t id, size_t removed, size_t added)
{
    if (data_count_has_item(&c->key.head, id))
        data_count_adjust(&c->key.head.bytes, removed, added);
    c->read_id = 0;
    c->changed = true;
}

/* Write an item row, or delete it, with its pieces. `old` are the bytes that it has had in pieces. Returns the item's length. */
__attribute__((cold, noinline)) static size_t replace_long(struct collection *c, uint64_t id,
                                                           const struct item *item,
                                                           const uint64_t old[COLLECTION_PARTS])
{
    struct item rest = item != NULL ? *item : (struct item){0};
    struct slice *const strings[] = {&rest.member, &rest.value};
    const bool stays[] = {item != NULL && !has_type(c, DATA_LIST), item_lacks_value(&rest)};
    uint8_t numbers[COLLECTION_PARTS * VARINT_MAX];
    uint64_t in_pieces[COLLECTION_PARTS] = {0};
    struct collection_pieces_writer writer;
    struct data_row_key key;
    struct encoded encoded;

    for (enum collection_part part = 0; part < (has_type(c, DATA_HASH) ? 2 : 1); part++) {
        writer.string = pieces_of(c, id, part, old[part]);
        if (strings[part]->len > LIMIT_ELEMENT)
            data_script_fail(c->txn, -ERR_LIMIT, data_txn_size_error(LIMIT_ELEMENT));
        if (old[part] == 0 || !stays[part]) {
            collection_pieces_delete(&writer.string);
            writer.string.bytes = 0;
            if (!collection_pieces_apply(c->txn, strings[part]->len))
                continue;
            collection_pieces_add(&writer, *strings[part]);
            collection_pieces_end(&writer);
        }
        in_pieces[part] = writer.string.bytes;
        strings[part]->len = 0;
    }
    if (item == NULL) {
        data_txn_delete(c->txn, item_key(&key, c, id));
        return 0;
    }
    uint64_t bytes = in_pieces[COLLECTION_MEMBER] + in_pieces[COLLECTION_VALUE];
    struct slice parts[5] = {collection_layout_store_pieces(in_pieces, numbers)};

    encode(c, rest, &encoded);
    memcpy(parts + 1, encoded.parts, sizeof encoded.parts);
    data_txn_put(c->txn, item_key(&key, c, id), parts + (bytes == 0), 5 - (bytes == 0));
    return encoded.len + bytes;
}

/* The page for a new item, or NULL. An item that does not fit the last page skips to the first id of the next. */
static struct packed_row *choose_page(struct collection *c, size_t len)
{
    uint64_t *id = &c->layout.last_item, slot = *id % COLLECTION_PAGE_IDS;

    if (!c->txn->keyspace->packs || len > SHORT_ITEM)
        return NULL;
    struct packed_row *page = load_page(c, *id, slot == 0 || c->layout.first_paged == 0);

    if (c->layout.first_paged == 0)
        c->layout.first_paged = *id;
    size_t most =
        is_large(c) ? max_u64(LARGE_FILLED_BYTES, min_u64(FILLED_BYTES, 3 * len)) : FILLED_BYTES;

    if (page == NULL || 2 + slot + page->len + len <= most)
        return page;
    *id += COLLECTION_PAGE_IDS - slot;
    return load_page(c, *id, true);
}

uint64_t collection_items_add(struct collection *c, struct item item)
{
    struct data_row_key key;
    struct encoded encoded;

    encode(c, item, &encoded);
    c->layout.last_item++;
    struct packed_row *page = choose_page(c, encoded.len);
    uint64_t id = c->layout.last_item;

    if (page != NULL)
        set_slot(c, page, id, &encoded);
    else if (encoded.len > COLLECTION_ROW_STRING)
        encoded.len = replace_long(c, id, &item, (const uint64_t[COLLECTION_PARTS]){0});
    else
        data_txn_put(c->txn, item_key(&key, c, id), encoded.parts, 4);
    count(c, id, 0, encoded.len);
    return id;
}

/* Returns whether the item has pieces. Its length includes them. */
static bool read_old_row(struct collection *c, uint64_t id, size_t *len,
                         uint64_t in_pieces[COLLECTION_PARTS])
{
    struct data_row_key key;
    struct slice row;

    if (!data_txn_read(c->txn, item_key(&key, c, id), &row)) {
        fail_corrupt(c);
        return false;
    }
    bool has_pieces = collection_layout_take_pieces(&row, in_pieces);

    *len = row.len + in_pieces[COLLECTION_MEMBER] + in_pieces[COLLECTION_VALUE];
    return has_pieces;
}

size_t collection_items_replace(struct collection *c, uint64_t id, const struct item *item)
{
    uint64_t in_pieces[COLLECTION_PARTS] = {0};
    struct encoded encoded = {0};
    struct data_row_key key;
    bool has_pieces = false;
    struct slice old = {0};
    struct packed_row *page = find_page(c, id, &old);

    if (item != NULL)
        encode(c, *item, &encoded);
    bool stays = page != NULL && item != NULL && encoded.len <= SHORT_ITEM &&
                 1u + page->slots + page->len - old.len + encoded.len <= GROWN_BYTES;

    if (page != NULL)
        set_slot(c, page, id, stays ? &encoded : NULL);
    else if (id == c->read_id)
        old.len = c->read_bytes;
    else if (c->layout.first_packed != 0 || data_count_has_item(&c->key.head, id))
        has_pieces = read_old_row(c, id, &old.len, in_pieces);
    if (has_pieces || encoded.len > COLLECTION_ROW_STRING)
        encoded.len = replace_long(c, id, item, in_pieces);
    else if (item != NULL && !stays)
        data_txn_put(c->txn, item_key(&key, c, id), encoded.parts, 4);
    else if (page == NULL)
        data_txn_delete(c->txn, item_key(&key, c, id));
    count(c, id, old.len, encoded.len);
    return old.len;
}

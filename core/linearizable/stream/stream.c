/* Keeps the head, the entries and the tree of a stream consistent, and deletes its garbage. Pure. */
#include "core/linearizable/stream/stream.h"

#include "base/check.h"
#include "base/err.h"
#include "core/linearizable/collection/collection_pieces.h"
#include "core/linearizable/collection/rank_probe.h"
#include "core/linearizable/data/data_count.h"
#include "core/linearizable/data/data_script.h"
#include "core/linearizable/stream/stream_row.h"

#define HEAD_NUMBERS COLLECTION_STREAM_NUMBERS

#define LONG_ENTRY "ERR stream entry exceeds maximum allowed size (135266304 bytes in all)"
static_assert(LIMIT_STREAM_ENTRY == 135266304, "texts");

/* A longer body gets its own row. */
#define INLINE_BODY_MAX 512u

static void fail_corrupt(struct stream *s)
{
    data_txn_fail(s->txn, -ERR_CORRUPT);
}

bool stream_row_take(struct data_txn *txn, struct slice *rest, uint64_t *numbers, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        const uint8_t *p =
            rest->len > 0 ? varint_load(rest->data, rest->data + rest->len, &numbers[i]) : NULL;

        if (p == NULL) {
            memset(numbers, 0, count * sizeof *numbers);
            data_txn_fail(txn, -ERR_CORRUPT);
            return false;
        }
        *rest = slice_of(p, rest->len - (size_t)(p - rest->data));
    }
    return true;
}

/* Entries. */

static uint64_t item_at(struct stream *s, uint64_t rank)
{
    return rank_tree_at(&s->tree, s->trimmed + rank);
}

/* *body is what follows the ID in the entry's row. */
static struct stream_id read_entry(struct stream *s, uint64_t item, struct slice *body)
{
    struct data_row_key key;
    uint64_t numbers[2];

    if (!data_txn_read(s->txn, stream_row_key(&key, s, STREAM_ROW_ENTRY, item), body))
        *body = slice_of(NULL, 0);
    stream_row_take(s->txn, body, numbers, 2);
    return (struct stream_id){numbers[0], numbers[1]};
}

/* Those of an entry, from what follows the ID in its row. They have 0 bytes if its body is in a row. */
static struct collection_pieces pieces_of(const struct stream *s, uint64_t item, struct slice rest)
{
    uint64_t bytes[COLLECTION_PARTS] = {0};

    if (s->has_pieces)
        collection_layout_take_pieces(&rest, bytes);
    return (struct collection_pieces){s->txn, s->key.head.generation, item, COLLECTION_MEMBER,
                                      bytes[COLLECTION_MEMBER]};
}

/* Unless it `reads_pieces`, a body in pieces gets only its length. */
static struct stream_id read_body(struct stream *s, uint64_t rank, bool reads_pieces,
                                  struct slice *body)
{
    struct rank_probe probe;
    struct data_row_key key;

    rank_probe_begin(&probe, &s->tree, &s->key.head);
    uint64_t item = rank_probe_at(&s->tree, s->trimmed + rank);
    struct stream_id id = read_entry(s, item, body);
    bool is_in_row = body->len == 0;

    probe.kind = (enum collection_row)STREAM_ROW_BODY;
    if (is_in_row && !data_txn_read(s->txn, stream_row_key(&key, s, STREAM_ROW_BODY, item), body)) {
        *body = slice_of(NULL, 0);
        fail_corrupt(s);
    }
    rank_probe_end(&probe);
    if (!s->has_pieces || is_in_row)
        return id;
    const struct collection_pieces pieces = pieces_of(s, item, *body);
    uint8_t *memory =
        reads_pieces && pieces.bytes > 0 ? collection_pieces_memory(s->txn, pieces.bytes) : NULL;

    if (memory != NULL)
        collection_pieces_read(&pieces, memory);
    if (pieces.bytes > 0)
        *body = slice_of(memory, stream_ok(s) ? pieces.bytes : 0);
    return id;
}

struct stream_id stream_read_entry(struct stream *s, uint64_t rank, struct slice *body)
{
    return read_body(s, rank, true, body);
}

struct stream_id stream_id_at(struct stream *s, uint64_t rank)
{
    struct slice body;

    return read_entry(s, item_at(s, rank), &body);
}

struct stream_id stream_first_id(struct stream *s)
{
    return stream_length(s) > 0 ? stream_id_at(s, 0) : STREAM_ID_MIN;
}

uint64_t stream_entry_bytes(struct stream *s, uint64_t rank)
{
    struct slice body;

    read_body(s, rank, false, &body);
    return sizeof(struct stream_id) + body.len;
}

struct stream_id stream_reply_entry(struct stream *s, uint64_t rank, struct resp_out *reply)
{
    struct slice body;
    struct stream_id id = stream_read_entry(s, rank, &body);
    uint64_t count, len;

    /* The reply to the command counts by itself, but XREAD and others collect their entries elsewhere. */
    if (reply != s->txn->command_reply)
        data_txn_hold(s->txn, body.len);
    stream_row_take(s->txn, &body, &count, 1);
    resp_array(reply, 2);
    stream_id_reply(reply, id);
    resp_array(reply, count);
    for (; count > 0 && stream_row_take(s->txn, &body, &len, 1) && len <= body.len; count--) {
        resp_bulk(reply, slice_of(body.data, len));
        body = slice_of(body.data + len, body.len - len);
    }
    if (count > 0 || body.len > 0)
        fail_corrupt(s);
    return id;
}

void stream_reply_range(struct stream *s, uint64_t rank, uint64_t count, bool reverse,
                        struct resp_out *reply)
{
    resp_array(reply, count);
    stream_expect(s, rank, count, reverse);
    for (uint64_t i = 0; i < count && stream_ok(s); i++)
        stream_reply_entry(s, reverse ? rank + count - 1 - i : rank + i, reply);
}

/* Searches. */

struct search {
    struct stream *s;
    struct stream_id id;
    uint64_t first_item;
};

/* XSETID can lower the last ID of an emptied stream, so the IDs of trimmed items may be out of order. */
static bool id_is_below(void *context, struct rank_entry *entry)
{
    struct search *search = context;
    struct slice body;

    return entry->first < search->first_item ||
           stream_id_compare(read_entry(search->s, entry->first, &body), search->id) < 0;
}

static uint64_t search_rank(struct stream *s, rank_before_fn *before, void *context)
{
    uint64_t rank = rank_tree_search(&s->tree, RANK_NO_SCORE, before, context);

    return rank > s->trimmed ? rank - s->trimmed : 0;
}

uint64_t stream_count_below(struct stream *s, struct stream_id id)
{
    if (stream_length(s) == 0 || stream_id_is_zero(id))
        return 0;
    if (stream_id_compare(id, s->last_id) > 0)
        return stream_length(s);
    return search_rank(s, id_is_below, &(struct search){s, id, s->trimmed > 0 ? item_at(s, 0) : 0});
}

uint64_t stream_count_through(struct stream *s, struct stream_id id)
{
    return stream_id_increment(&id) ? stream_count_below(s, id) : stream_length(s);
}

bool stream_find(struct stream *s, struct stream_id id, uint64_t *rank)
{
    *rank = stream_count_below(s, id);
    return *rank < stream_length(s) && stream_id_compare(stream_id_at(s, *rank), id) == 0 &&
           stream_ok(s);
}

/* Blocks. Items 1 to STREAM_BLOCK are block 0. */

static uint64_t block_of(uint64_t item)
{
    return (item - 1) / STREAM_BLOCK;
}

static bool block_is_lower(void *context, struct rank_entry *entry)
{
    return block_of(entry->first) < *(const uint64_t *)context;
}

uint64_t stream_block_start(struct stream *s, uint64_t rank)
{
    uint64_t block = block_of(item_at(s, rank));

    return search_rank(s, block_is_lower, &block);
}

uint64_t stream_block_end(struct stream *s, uint64_t rank)
{
    uint64_t block = block_of(item_at(s, rank)) + 1, end = search_rank(s, block_is_lower, &block);

    if (end <= rank)
        fail_corrupt(s);
    return end;
}

uint32_t stream_block_entries(const struct data_txn *txn)
{
    uint32_t most = data_txn_settings(txn).stream_block_entries;

    return most > 0 && most < STREAM_BLOCK ? most : STREAM_BLOCK;
}

void stream_close_block(struct stream *s)
{
    if (s->last_item > 0)
        s->last_item = (block_of(s->last_item) + 1) * STREAM_BLOCK;
}

uint64_t stream_blocks(struct stream *s)
{
    if (stream_length(s) == 0)
        return 0;
    uint64_t first = block_of(item_at(s, 0));
    return block_of(item_at(s, stream_length(s) - 1)) - first + 1;
}

/* As in Redis, an entry starts a new block if the last block is full or has lost all its entries. */
static uint64_t next_item(struct stream *s)
{
    uint64_t length = stream_length(s), last = s->last_item;

    if (last > 0 && (length == 0 || block_of(item_at(s, length - 1)) != block_of(last) ||
                     last % STREAM_BLOCK >= stream_block_entries(s->txn)))
        stream_close_block(s);
    return ++s->last_item;
}

/* The count of bytes. Trimmed entries are garbage, and do not count. */

static uint64_t item_bytes(struct stream *s, uint64_t rank)
{
    struct slice body;
    struct stream_id id = read_body(s, rank, false, &body);

    return varint_size(id.ms) + varint_size(id.sequence) + body.len;
}

static void uncount_entries(struct stream *s, uint64_t rank, uint64_t count)
{
    struct data_head *head = &s->key.head;

    stream_expect(s, rank, count, false);
    for (uint64_t i = 0; i < count && head->bytes > 0 && stream_ok(s); i++) {
        uint64_t item = item_at(s, rank + i);

        if (!data_count_has_item(head, item))
            break;
        data_count_adjust(&head->bytes, item_bytes(s, rank + i), 0);
    }
}

static bool item_is_lower(void *context, struct rank_entry *entry)
{
    return entry->first < *(const uint64_t *)context;
}

void stream_count_entries(struct stream *s, uint64_t most)
{
    struct data_head *head = &s->key.head;
    uint64_t rank = search_rank(s, item_is_lower, &head->uncounted_item);
    uint64_t end_bytes = head->bytes + DATA_COUNT_STEP_BYTES;

    ASSERT(head->uncounted_item != 0);
    stream_expect(s, rank, stream_length(s), false);
    for (; rank < stream_length(s) && most > 0 && head->bytes < end_bytes && stream_ok(s);
         rank++, most--)
        head->bytes += item_bytes(s, rank);
    head->uncounted_item = rank < stream_length(s) ? item_at(s, rank) : 0;
}

/* Changes. */

static struct slice encode_body(struct stream *s, const struct slice *strings, uint32_t count,
                                size_t len)
{
    uint8_t *body = data_txn_scratch(s->txn, len);
    if (body == NULL)
        return slice_of(NULL, 0);
    uint8_t *p = varint_store(body, count);
    for (uint32_t i = 0; i < count; i++)
        p = varint_store_string(p, strings[i]);
    return slice_of(body, (size_t)(p - body));
}

/* Returns the numbers that stand for the body in the entry's row. */
__attribute__((cold, noinline)) static struct slice
put_pieces(struct stream *s, uint64_t item, const struct slice *strings, uint32_t count, size_t len)
{
    struct collection_pieces_writer writer;
    uint8_t number[VARINT_MAX];

    if (len > LIMIT_STREAM_ENTRY)
        data_script_fail(s->txn, -ERR_LIMIT, LONG_ENTRY);
    s->has_pieces = true;
    writer.string = pieces_of(s, item, slice_str(""));
    collection_pieces_add(&writer, stream_row_store(number, &(uint64_t){count}, 1));
    for (uint32_t i = 0; i < count; i++) {
        collection_pieces_add(&writer, stream_row_store(number, &(uint64_t){strings[i].len}, 1));
        collection_pieces_add(&writer, strings[i]);
    }
    collection_pieces_end(&writer);
    uint8_t *out = data_txn_scratch(s->txn, (size_t)COLLECTION_PARTS * VARINT_MAX);

    return out != NULL ? collection_layout_store_pieces((const uint64_t[]){len, 0}, out)
                       : slice_of(NULL, 0);
}

void stream_append(struct stream *s, struct stream_id id, const struct slice *strings,
                   uint32_t count)
{
    uint64_t item = next_item(s);
    size_t len = varint_size(count);

    for (uint32_t i = 0; i < count; i++)
        len += varint_size(strings[i].len) + strings[i].len;
    uint8_t id_bytes[2 * VARINT_MAX];
    struct slice parts[] = {stream_row_store(id_bytes, (uint64_t[]){id.ms, id.sequence}, 2),
                            collection_pieces_apply(s->txn, len)
                                ? put_pieces(s, item, strings, count, len)
                                : encode_body(s, strings, count, len)};
    bool is_long = parts[1].len > INLINE_BODY_MAX;
    struct data_row_key key;

    ASSERT(s->key.head.generation != 0 && stream_id_compare(id, s->last_id) > 0);
    data_txn_put(s->txn, stream_row_key(&key, s, STREAM_ROW_ENTRY, item), parts, is_long ? 1 : 2);
    if (is_long)
        data_txn_put(s->txn, stream_row_key(&key, s, STREAM_ROW_BODY, item), &parts[1], 1);
    rank_tree_insert(&s->tree, s->tree.root.size, item, RANK_NO_SCORE);
    data_txn_count_stored(s->txn, len);
    if (data_count_has_item(&s->key.head, item))
        s->key.head.bytes += parts[0].len + len;
    s->key.head.size++;
    s->entries_added++;
    s->last_id = id;
}

/* `position` counts the trimmed items too. Returns how many it has deleted: it stops after pieces of the largest entry's size. */
static uint64_t delete_items(struct stream *s, uint64_t position, uint64_t count)
{
    uint64_t i = 0, in_pieces = 0;
    struct data_row_key key;
    struct rank_probe probe;
    struct slice body;

    s->tree.expected = (struct rank_range){.first = position, .end = position + count};
    rank_probe_begin(&probe, &s->tree, &s->key.head);
    for (; i < count && in_pieces < LIMIT_ELEMENT && stream_ok(s); i++) {
        uint64_t item = rank_probe_at(&s->tree, position + i);

        read_entry(s, item, &body);
        if (s->has_pieces) {
            const struct collection_pieces pieces = pieces_of(s, item, body);

            collection_pieces_delete(&pieces);
            in_pieces += pieces.bytes;
        }
        if (body.len == 0)
            data_txn_delete(s->txn, stream_row_key(&key, s, STREAM_ROW_BODY, item));
        data_txn_delete(s->txn, stream_row_key(&key, s, STREAM_ROW_ENTRY, item));
    }
    rank_probe_end(&probe);
    rank_tree_remove(&s->tree, position, i);
    return i;
}

void stream_remove(struct stream *s, uint64_t rank)
{
    ASSERT(rank < stream_length(s));
    uncount_entries(s, rank, 1);
    delete_items(s, s->trimmed + rank, 1);
    data_txn_count_removed(s->txn, 1);
    s->key.head.size--;
}

void stream_trim(struct stream *s, uint64_t count)
{
    ASSERT(count <= stream_length(s));
    data_txn_count_removed(s->txn, count);
    /* Reading all that a large trim removes would take too long. A background step counts the rest instead. */
    if (count > STREAM_RECLAIM_AT_ONCE)
        data_head_forget_bytes(&s->key.head);
    else
        uncount_entries(s, 0, count);
    s->trimmed += count;
    s->key.head.size -= count;
    s->reclaim += count < STREAM_RECLAIM_AT_ONCE ? count : STREAM_RECLAIM_AT_ONCE;
}

/* Garbage. */

/* Delete rows of one destroyed group, and then the row that names it. */
static void reclaim_group(struct stream *s)
{
    struct data_row_key elements, marker, prefix, from;
    struct slice generation =
        data_row_elements(&elements, s->txn->state.epoch, s->key.head.generation);
    struct data_row row;

    if (!data_txn_seek(s->txn, generation, stream_row_key(&from, s, STREAM_ROW_DESTROYED, 0),
                       &row)) {
        fail_corrupt(s);
        return;
    }
    marker.len = 0;
    data_row_add_bytes(&marker, row.key);
    prefix = marker;
    prefix.bytes[generation.len] -= STREAM_ROW_DESTROYED - STREAM_ROW_OF_GROUP;
    for (from = prefix; s->reclaim > 0; s->reclaim--) {
        if (!data_txn_seek(s->txn, data_row_slice(&prefix), data_row_slice(&from), &row)) {
            data_txn_delete(s->txn, data_row_slice(&marker));
            s->destroyed_groups--;
            s->reclaim--;
            return;
        }
        from.len = 0;
        data_txn_delete(s->txn, data_row_add_bytes(&from, row.key));
    }
}

static void reclaim(struct stream *s)
{
    uint64_t count = s->trimmed < s->reclaim ? s->trimmed : s->reclaim;
    uint64_t deleted = delete_items(s, 0, count);

    s->trimmed -= deleted;
    s->reclaim = deleted < count ? 0 : s->reclaim - count;
    while (s->destroyed_groups > 0 && s->reclaim > 0 && stream_ok(s))
        reclaim_group(s);
}

/* Opening and saving. */

/* The fields of the inline value, in order. */
static void list_fields(struct stream *s, struct rank_root *root, uint64_t *fields[HEAD_NUMBERS])
{
    uint64_t *const all[HEAD_NUMBERS] = {&s->last_item,
                                         &root->last_node,
                                         &root->node,
                                         &root->height,
                                         &s->trimmed,
                                         &s->last_id.ms,
                                         &s->last_id.sequence,
                                         &s->max_deleted_id.ms,
                                         &s->max_deleted_id.sequence,
                                         &s->entries_added,
                                         &s->groups,
                                         &s->last_group,
                                         &s->destroyed_groups};

    memcpy(fields, all, sizeof all);
}

bool stream_open(struct data_call *call, uint32_t i, struct stream *s)
{
    s->txn = call->txn;
    return data_call_lookup(call, i, DATA_STREAM, &s->key) && stream_open_head(call->txn, s);
}

bool stream_open_head(struct data_txn *txn, struct stream *s)
{
    uint64_t numbers[HEAD_NUMBERS] = {0}, *fields[HEAD_NUMBERS];
    struct slice rest = slice_of(s->key.inline_value, s->key.inline_len);
    struct rank_root root;

    s->txn = txn;
    s->reclaim = STREAM_RECLAIM_LATER;
    if (s->key.stored)
        stream_row_take(s->txn, &rest, numbers, HEAD_NUMBERS);
    list_fields(s, &root, fields);
    for (size_t n = 0; n < HEAD_NUMBERS; n++)
        *fields[n] = numbers[n];
    root.size = s->trimmed + stream_length(s);
    s->has_pieces = rest.len == 1 && rest.data[0] == 1;
    if (rest.len > s->has_pieces || s->key.stored != (s->key.head.generation != 0) ||
        root.size < s->trimmed || root.size > s->last_item || s->last_item > INT64_MAX)
        fail_corrupt(s);
    rank_tree_open(&s->tree, s->txn, s->key.head.generation, true, root);
    return stream_ok(s);
}

void stream_create(struct stream *s)
{
    if (s->key.stored)
        return;
    data_txn_count_stored(s->txn, 0);
    s->key.head.type = DATA_STREAM;
    data_key_new_generation(s->txn, &s->key);
    rank_tree_open(&s->tree, s->txn, s->key.head.generation, true, (struct rank_root){0});
}

/* Delete the share of garbage, and encode the inline value. Returns false if the transaction has failed. */
static bool prepare_head(struct stream *s)
{
    uint64_t numbers[HEAD_NUMBERS], *fields[HEAD_NUMBERS];

    reclaim(s);
    if (!stream_ok(s))
        return false;
    ASSERT(s->tree.root.size == s->trimmed + stream_length(s));
    rank_tree_flush(&s->tree);
    list_fields(s, &s->tree.root, fields);
    for (size_t n = 0; n < HEAD_NUMBERS; n++)
        numbers[n] = *fields[n];
    s->key.inline_len = stream_row_store(s->key.inline_value, numbers, HEAD_NUMBERS).len;
    if (s->has_pieces)
        s->key.inline_value[s->key.inline_len++] = 1;
    return true;
}

static bool has_garbage(const struct stream *s)
{
    return s->trimmed > 0 || s->destroyed_groups > 0;
}

void stream_save(struct stream *s)
{
    if (!prepare_head(s))
        return;
    data_key_save(s->txn, &s->key);
    if (has_garbage(s))
        data_key_list_stream(s->txn, s->key.id);
}

bool stream_reclaim(struct data_txn *txn, struct slice name, uint64_t *most)
{
    struct stream s;

    if (!data_key_lookup(txn, name, &s.key) || s.key.head.type != DATA_STREAM ||
        !stream_open_head(txn, &s) || !has_garbage(&s))
        return false;
    s.reclaim = *most;
    if (!prepare_head(&s))
        return false;
    data_key_rewrite(txn, &s.key);
    *most = s.reclaim;
    return has_garbage(&s);
}

void stream_record(struct stream *s, enum data_op op, struct stream_id id)
{
    char text[STREAM_ID_SIZE];

    data_change_begin(s->txn, &s->key, op);
    data_change_add(s->txn, stream_id_format(id, text));
}

void stream_record_ids(struct stream *s)
{
    char text[STREAM_ID_SIZE];
    /* XSETID can lower the last ID below the largest deleted one, but refuses to set both that way at once. */
    bool lowered = stream_id_compare(s->last_id, s->max_deleted_id) < 0;

    stream_record(s, DATA_OP_XSETID, lowered ? s->max_deleted_id : s->last_id);
    data_change_add(s->txn, slice_str("entriesadded"));
    data_change_add_integer(s->txn, (int64_t)s->entries_added);
    data_change_add(s->txn, slice_str("maxdeletedid"));
    data_change_add(s->txn, stream_id_format(s->max_deleted_id, text));
    if (lowered)
        stream_record(s, DATA_OP_XSETID, s->last_id);
}

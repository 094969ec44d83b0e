/* Records a whole value in the change stream, for commands that move or copy its rows. Pure. */
#include "core/limits.h"
#include "core/linearizable/collection/collection.h"
#include "core/linearizable/data/data_bytes.h"
#include "core/linearizable/data/data_change.h"
#include "core/linearizable/stream/stream_group.h"
#include "core/linearizable/stream/stream_row.h"
#include "core/linearizable/value/data_value.h"

static bool goes_on(const struct data_txn *txn)
{
    return txn->error == 0 && !txn->changes.overflowed;
}

static void record_entry(struct stream *s, uint64_t rank)
{
    struct slice body;
    uint64_t count = 0, len;

    stream_record(s, DATA_OP_XADD, stream_read_entry(s, rank, &body));
    stream_row_take(s->txn, &body, &count, 1);
    for (; count > 0 && stream_row_take(s->txn, &body, &len, 1) && len <= body.len; count--) {
        data_change_add(s->txn, slice_of(body.data, len));
        body = slice_of(body.data + len, body.len - len);
    }
}

static void record_stream(struct data_txn *txn, struct slice name)
{
    const struct slice xadd = slice_str("xadd");
    struct data_call call = {txn, data_command_lookup(1, &xadd), 1, &name, NULL};
    struct item_batch groups = {0};
    struct stream_group group;
    struct stream s;

    if (!stream_open(&call, 0, &s))
        return;
    for (uint64_t rank = 0; rank < stream_length(&s) && goes_on(txn); rank++)
        record_entry(&s, rank);
    stream_record_ids(&s);
    stream_group_list(&s, &groups);
    for (size_t i = 0; i < groups.len && stream_group_find(&s, groups.items[i].member, &group); i++)
        stream_group_record(&group);
    item_batch_free(&groups);
}

static void record_value(struct collection *c, bool is_new)
{
    struct data_txn *txn = c->txn;

    switch (c->key.head.type) {
    case DATA_STRING:
        if (!is_new || !data_change_refer(txn, &c->key))
            data_change_set(txn, &c->key, data_bytes_view(txn, &c->key, 0, c->key.head.size));
        break;
    case DATA_COLLECTIONS:
        data_txn_expect(txn, collection_size(c));
        for (uint64_t rank = 0; rank < collection_size(c) && goes_on(txn); rank++)
            collection_record(c, collection_at(c, rank));
        break;
    case DATA_STREAM:
        record_stream(txn, c->key.name);
        break;
    case DATA_NONE:
        break;
    }
    c->key.recorded = true;
    c->key.recorded_ms = 0;
    data_change_saved(txn, &c->key);
}

void data_change_value(struct data_txn *txn, struct slice name, bool renamed)
{

    struct collection c;

    if (!data_change_is_on(txn))
        return;

    enum data_type type = collection_open_any(txn, name, &c);
    uint64_t elements = renamed && type != DATA_STRING ? c.key.head.size : 0;

    /* No Redis command creates an empty stream. */
    if (elements > txn->changes.renamed_left || c.key.head.bytes > LIMIT_DATA_CHANGES ||
        !goes_on(txn) || (type != DATA_STRING && c.key.head.size == 0)) {
        data_change_begin(txn, &c.key, DATA_OP_RELOAD);
    } else {
        txn->changes.renamed_left -= (uint32_t)elements;
        record_value(&c, !renamed);
    }
}

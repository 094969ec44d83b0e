/* RENAME and COPY, for keys of any type. Pure. */
#include "base/err.h"
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/data/data_change.h"
#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/data/data_extent.h"
#include "core/linearizable/data/data_lease.h"
#include "core/linearizable/value/data_value.h"

#define COPY_BATCH_BYTES (16u << 10)

/* Give `to` the head and inline value of `from`. Both then name the same generation. */
static void copy_head(struct data_txn *txn, const struct data_key *from, struct data_key *to)
{
    if (to->stored)
        data_key_delete(txn, to);
    to->head = from->head;
    to->inline_len = from->inline_len;
    memcpy(to->inline_value, from->inline_value, from->inline_len);
    data_change_defer(to);
    if (data_head_may_have_garbage(&from->head))
        data_key_list_stream(txn, to->id);
}

static void rename_key(struct data_call *call, bool replace)
{
    struct data_key from, to;

    if (!data_key_lookup(call->txn, call->argv[1], &from)) {
        data_call_error(call, "ERR no such key");
        return;
    }
    bool moves = !slice_equal(call->argv[1], call->argv[2]) &&
                 (!data_key_lookup(call->txn, call->argv[2], &to) || replace);
    if (moves && !data_lease_may_pass_on(call, &from))
        return;
    if (moves) {
        copy_head(call->txn, &from, &to);
        from.head.generation = from.head.size = 0; /* the elements now belong to the new key */
        /* In this order, a lease never counts both names. */
        data_key_delete(call->txn, &from);
        data_key_save(call->txn, &to);
        data_change_value(call->txn, to.name, true);
        data_key_notify(call->txn, 'g', "rename_from", from.name);
        data_key_notify(call->txn, 'g', "rename_to", to.name);
    }
    if (replace)
        resp_ok(call->reply);
    else
        resp_integer(call->reply, moves);
}

void data_cmd_rename(struct data_call *call)
{
    rename_key(call, true);
}

void data_cmd_renamenx(struct data_call *call)
{
    rename_key(call, false);
}

/* Copy every element row of one generation to another. Returns their data_element_count(). A put invalidates the
 * cursor, so the rows are read in batches. */
static uint64_t copy_elements(struct data_txn *txn, uint64_t from, uint64_t to)
{
    struct data_row_key source, position, target;
    struct slice prefix = data_row_elements(&source, txn->state.epoch, from);
    struct data_effect effect;
    struct buf batch = {0};
    struct data_row row;
    uint64_t count = 0;

    for (bool more = data_txn_seek(txn, prefix, prefix, &row); more;) {
        for (buf_clear(&batch); more && buf_len(&batch) < COPY_BATCH_BYTES;) {
            count += data_element_count(row);
            data_row_elements(&target, txn->state.epoch, to);
            data_row_add_bytes(&target,
                               slice_of(row.key.data + prefix.len, row.key.len - prefix.len));
            if (data_effects_add(&batch, DATA_EFFECT_PUT, data_row_slice(&target), &row.value, 1,
                                 &effect) != 0)
                data_txn_fail(txn, -ERR_NOMEM);
            more = data_txn_next(txn, prefix, &row);
        }
        position.len = 0;
        if (more)
            data_row_add_bytes(&position, row.key);
        struct slice rest = slice_of(buf_head(&batch), buf_len(&batch));
        while (data_effects_next(&rest, &effect) == 0)
            data_txn_put(txn, effect.row.key, &effect.row.value, 1);
        more = more && data_txn_seek(txn, prefix, data_row_slice(&position), &row);
    }
    buf_free(&batch);
    return count;
}

static void copy_key(struct data_txn *txn, const struct data_key *from, struct data_key *to)
{
    data_txn_count_stored(txn, DATA_NEW_BYTES);
    copy_head(txn, from, to);
    if (from->head.generation != 0) {
        data_txn_expect(txn, from->head.size /
                                 (from->head.type == DATA_STRING ? DATA_ELEMENT_BYTES : 1));
        to->head.generation = 0;
        data_key_new_generation(txn, to);
        to->head.bytes = from->head.bytes;
        to->head.uncounted_item = from->head.uncounted_item;
        uint64_t rows = copy_elements(txn, from->head.generation, to->head.generation);
        if (from->head.type == DATA_STRING && rows != data_chunk_count(from->head.size))
            data_txn_fail(txn, -ERR_CORRUPT);
    }
    data_key_save(txn, to);
    data_change_value(txn, to->name, false);
    data_key_notify(txn, 'g', "copy_to", to->name);
}

static bool parse_copy(struct data_call *call, bool *replace)
{
    const struct data_keyspace *keyspace = call->txn->keyspace;
    int64_t database = keyspace->database;

    for (uint32_t i = 3; i < call->argc; i++) {
        if (data_call_is(call->argv[i], "replace")) {
            *replace = true;
            continue;
        }
        if (!data_call_is(call->argv[i], "db") || i + 1 == call->argc)
            return data_call_error(call, DATA_SYNTAX_ERROR);
        if (!data_call_integer_in(call, ++i, INT32_MIN, INT32_MAX, NULL, &database))
            return false;
        if (database < 0 || database >= keyspace->databases)
            return data_call_error(call, "ERR DB index is out of range");
    }
    if (database != keyspace->database)
        return data_call_unsupported(call, "ERR COPY to another database is not supported");
    if (slice_equal(call->argv[1], call->argv[2]))
        return data_call_error(call, "ERR source and destination objects are the same");
    return true;
}

void data_cmd_copy(struct data_call *call)
{
    struct data_key from, to;
    bool replace = false;

    if (!parse_copy(call, &replace))
        return;
    bool copies = data_key_read(call->txn, call->argv[1], &from) &&
                  (!data_key_lookup(call->txn, call->argv[2], &to) || replace);
    if (copies && !data_lease_may_pass_on(call, &from))
        return;
    if (copies)
        copy_key(call->txn, &from, &to);
    resp_integer(call->reply, copies);
}

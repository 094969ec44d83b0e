/* Keeps the strings that the change stream refers to. See data_pin.h. */
#include "core/linearizable/data/data_pin.h"

#include "base/check.h"
#include "base/err.h"
#include "core/linearizable/data/data_extent.h"

enum pin_table { TABLE_PINS = 1, TABLE_COPIES = 2 };
enum { PREFIX_BYTES = 2, PIN_KEY_BYTES = PREFIX_BYTES + 16 };

#define DATA_PIN_FIELDS(F) F(revision) F(string.size) F(has_copies)
VARINT_RECORD(data_pin, DATA_PIN_FIELDS);

static struct slice key_in(struct data_row_key *key, enum pin_table table,
                           struct data_reference string)
{
    data_row_space(key, DATA_SPACE_PINS);
    data_row_add_number(key, table, 1);
    data_row_add_number(key, string.epoch, 8);
    return data_row_add_number(key, string.generation, 8);
}

static struct slice copy_key(struct data_row_key *key, struct data_reference string,
                             uint64_t extent)
{
    key_in(key, TABLE_COPIES, string);
    return data_row_add_number(key, extent, 4);
}

static void save(struct data_txn *txn, const struct data_pin *pin)
{
    struct slice value = VARINT_RECORD_BYTES(data_pin, pin);
    struct data_row_key key;

    data_txn_put(txn, key_in(&key, TABLE_PINS, pin->string), &value, 1);
}

static bool decode(struct data_txn *txn, struct data_row row, struct data_pin *pin)
{
    if (row.key.len != PIN_KEY_BYTES || !data_pin_unpack(&row.value, pin) ||
        pin->string.size > LIMIT_DATA_CHANGES) {
        data_txn_fail(txn, -ERR_CORRUPT);
        return false;
    }
    pin->string.epoch = load_be64(row.key.data + PREFIX_BYTES);
    pin->string.generation = load_be64(row.key.data + PREFIX_BYTES + 8);
    return true;
}

/* A restore or a new era raises the floor, but leaves the segments and their pins. */
static bool find(struct data_txn *txn, uint64_t epoch, uint64_t generation, struct data_pin *pin)
{
    struct data_row_key key;
    struct data_row row = {
        .key = key_in(&key, TABLE_PINS, (struct data_reference){epoch, generation, 0})};

    return txn->state.changes_bytes > 0 && data_txn_get(txn, row.key, &row.value) &&
           decode(txn, row, pin) && pin->revision > txn->state.changes_floor;
}

void data_pin_add(struct data_txn *txn, struct data_reference string)
{
    ASSERT(string.epoch == txn->state.epoch && string.generation == txn->state.generation);
    ASSERT(string.size <= LIMIT_DATA_CHANGES && txn->keyspace->remote == NULL);
    save(txn, &(struct data_pin){.string = string, .revision = data_txn_revision(txn)});
    txn->state.changes_bytes += string.size;
}

bool data_pin_holds(struct data_txn *txn, uint64_t generation)
{
    struct data_pin pin;

    return find(txn, txn->state.epoch, generation, &pin);
}

static void copy_if_pinned(struct data_txn *txn, struct slice key)
{
    struct data_place place = data_place_of(key);
    struct data_row_key copy;
    struct data_pin pin;
    struct slice extent;

    if (!find(txn, place.epoch, place.generation, &pin) || !data_txn_get(txn, key, &extent))
        return;
    data_txn_put(txn, copy_key(&copy, pin.string, place.chunk / DATA_EXTENT_CHUNKS), &extent, 1);
    pin.has_copies = true;
    save(txn, &pin);
}

void data_pin_delete_row(struct data_txn *txn, struct slice key)
{
    if (data_is_extent(key))
        copy_if_pinned(txn, key);
    data_txn_delete(txn, key);
}

void data_pin_limit_span(struct data_txn *txn, struct slice key, struct data_row_key *end)
{
    uint8_t padded[DATA_TABLE_PREFIX + 8] = {0};
    struct data_row_key first;
    struct data_row row;
    struct data_pin pin;

    memcpy(padded, key.data, key.len < sizeof padded ? key.len : sizeof padded);
    uint8_t table = padded[DATA_TABLE_PREFIX - 1];
    uint64_t generation = table == DATA_TABLE_ELEMENT  ? load_be64(padded + DATA_TABLE_PREFIX)
                          : table < DATA_TABLE_ELEMENT ? 0
                                                       : UINT64_MAX;
    struct slice from =
        key_in(&first, TABLE_PINS, (struct data_reference){load_be64(padded + 1), generation, 0});

    if (data_txn_seek(txn, slice_of(from.data, PREFIX_BYTES), from, &row) &&
        decode(txn, row, &pin) &&
        slice_compare(data_row_elements(&first, pin.string.epoch, pin.string.generation),
                      data_row_slice(end)) < 0)
        *end = first;
}

struct slice data_pin_read(struct data_txn *txn, struct data_reference string, uint64_t extent)
{
    const struct data_place place = {string.epoch, string.generation, extent * DATA_EXTENT_CHUNKS};
    struct data_row_key key;
    struct slice value;

    ASSERT(extent < data_extent_count(string.size));
    if ((data_txn_get(txn, data_extent_key(&key, place), &value) ||
         data_txn_get(txn, copy_key(&key, string, extent), &value)) &&
        value.len == data_extent_length(string.size, extent))
        return value;
    data_txn_fail(txn, -ERR_CORRUPT);
    return slice_str("");
}

bool data_pin_collect(struct data_txn *txn, struct data_pin_list *list, uint64_t revision,
                      uint64_t *bytes)
{
    struct data_row_key key;
    struct data_row row;

    if (list->next.revision > revision)
        return false;
    struct slice from = key_in(&key, TABLE_PINS, list->next.string);
    struct slice prefix = slice_of(from.data, PREFIX_BYTES);

    for (bool found = data_txn_seek(txn, prefix, from, &row);
         found && decode(txn, row, &list->next); found = data_txn_next(txn, prefix, &row)) {
        if (list->next.revision > revision)
            return true;
        if (buf_append(&list->pins, &list->next, sizeof list->next) != 0)
            data_txn_fail(txn, -ERR_NOMEM);
        *bytes += list->next.string.size;
    }
    list->next.revision = UINT64_MAX;
    return true;
}

static void release(struct data_txn *txn, const struct data_pin *pin)
{
    const struct data_reference string = pin->string;
    struct data_row_key key, retained;
    struct slice value;

    data_txn_delete(txn, key_in(&key, TABLE_PINS, string));
    for (uint64_t i = 0; pin->has_copies && i < data_extent_count(string.size); i++)
        data_txn_delete(txn, copy_key(&key, string, i));
    if (!data_txn_get(txn, data_row_retained(&retained, string.epoch, string.generation), &value))
        return;
    data_txn_put(txn, data_row_garbage(&key, string.epoch, string.generation), &value, 1);
    data_txn_delete(txn, data_row_slice(&retained));
}

void data_pin_release(struct data_txn *txn, struct data_pin_list *list, uint64_t revision)
{
    const struct data_pin *pins = (const void *)buf_head(&list->pins);

    for (size_t i = 0; i < data_pin_count(list) && pins[i].revision <= revision; i++)
        release(txn, &pins[i]);
    buf_free(&list->pins);
}

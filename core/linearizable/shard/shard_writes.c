/* Turns the rows that a transaction has written in its coordinator into an intent for each shard (shard_intent.h). It
 * runs at the end of the request, so it can still pause, and fetch the elements of a value that moves to another shard. */
#include "core/linearizable/data/data_change.h"
#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/data/data_script.h"
#include "core/linearizable/shard/shard_history.h"
#include "core/linearizable/shard/shard_stage.h"

#define INTENT_BYTES (LIMIT_GROUP_LARGE - SHARD_STEP_MAX - SHARD_MAP_BYTES)
#define TOO_LARGE                                                                                  \
    "ERR a transaction across shards writes too much to one shard; nothing was changed"

void shard_writes_add(struct data_txn *txn, struct shard_participant *participant,
                      enum shard_change change, struct slice rest, const struct slice *values,
                      size_t count)
{
    size_t before = buf_len(&participant->intent);
    struct data_effect added;
    struct data_row_key key;

    if (txn->error != 0)
        return;
    data_row_space(&key, change);
    if (data_effects_add(&participant->intent,
                         values != NULL ? DATA_EFFECT_PUT : DATA_EFFECT_DELETE,
                         data_row_add_bytes(&key, rest), values, count, &added) != 0)
        data_txn_fail(txn, -ERR_NOMEM);
    if (buf_len(&participant->intent) > INTENT_BYTES)
        data_script_fail(txn, -ERR_LIMIT, TOO_LARGE);
    data_txn_hold(txn, buf_len(&participant->intent) - before);
    data_txn_pause_after(txn, buf_len(&participant->intent) - before);
}

void shard_writes_add_record(struct data_txn *txn, struct shard_participant *participant,
                             enum shard_change change, struct slice record)
{
    shard_writes_add(txn, participant, change, slice_str(""), &record, 1);
}

void shard_writes_add_settings(struct data_txn *txn, struct shard_participant *participant,
                               const struct shard_settings *settings)
{
    uint8_t tail[DATA_CONFIG_TAIL_MAX];
    const struct slice records[] = {VARINT_RECORD_BYTES(shard_settings, settings),
                                    data_row_pack_config_tail(&settings->config, tail)};

    shard_writes_add(txn, participant, SHARD_CHANGE_SETTINGS, slice_str(""), records,
                     records[1].len > 0 ? 2 : 1);
}

static struct shard_participant *participant_of(struct data_txn *txn, struct slice name)
{
    const struct shard_txn *t = txn->keyspace->context;
    struct shard_participant *participant = t->by_shard[data_shard_of_key(name, t->bits)];

    ASSERT(participant != NULL && participant->is_locked);
    return participant;
}

/* The table of a written row of the last epoch, or 0. */
static uint8_t table_of(const struct data_txn *txn, const struct shard_row *row)
{
    struct slice key = shard_row_key(row);

    return key.data[0] == DATA_SPACE_EPOCH && load_be64(key.data + 1) == txn->state.epoch
               ? key.data[DATA_TABLE_PREFIX - 1]
               : 0;
}

/* Elements. */

static void add_element(struct data_txn *txn, struct shard_participant *participant,
                        uint64_t reference, struct slice row_key, const struct slice *value)
{
    struct data_row_key rest = {0};

    slice_skip(&row_key, DATA_TABLE_PREFIX + 8);
    data_row_add_number(&rest, reference, 8);
    shard_writes_add(txn, participant, SHARD_CHANGE_ELEMENT, data_row_add_bytes(&rest, row_key),
                     value, value != NULL);
}

/* Returns the reference of the copy. The view's rows stay in place during a pause, but its cursor does not. */
static uint64_t copy_generation(struct data_txn *txn, struct shard_participant *participant,
                                uint64_t generation)
{
    uint64_t reference = 2 * ++participant->new_generations - 1;
    struct data_row_key table;
    struct slice prefix = data_row_elements(&table, txn->state.epoch, generation);
    size_t before = buf_len(&participant->intent), rows = 0;
    struct data_row row;

    for (bool found = data_txn_seek(txn, prefix, prefix, &row); found;
         found = data_txn_next(txn, prefix, &row), rows++)
        add_element(txn, participant, reference, row.key, &row.value);
    shard_stage_note_value(txn->keyspace->context, participant,
                           buf_len(&participant->intent) - before, rows);
    return reference;
}

static void add_written_element(struct data_txn *txn, const struct shard_row *row)
{
    struct shard_txn *t = txn->keyspace->context;
    uint64_t generation = load_be64(shard_row_key(row).data + DATA_TABLE_PREFIX);
    const struct shard_generation *g = shard_view_generation(t, generation, false);
    struct slice value = shard_row_written(row);

    if (generation < SHARD_NEW_GENERATIONS && (g == NULL || !g->dropped))
        add_element(txn, t->by_shard[generation % LIMIT_SHARDS],
                    generation >> LIMIT_SHARD_BITS << 1, shard_row_key(row),
                    row->written == SHARD_ROW_PRESENT ? &value : NULL);
}

/* Heads. A written head has been read, and so is known to be well-formed. */

struct head {
    struct data_head fields;
    struct slice name, inline_value;
};

static bool decode(bool exists, struct slice row, struct head *out)
{
    *out = (struct head){0};
    return exists && data_row_decode_head(row, &out->fields, &out->name, &out->inline_value) == 0;
}

static bool stored_head(const struct shard_row *row, struct head *out)
{
    return decode(row->stored == SHARD_ROW_PRESENT, row->stored_value, out);
}

static bool written_head(const struct shard_row *row, struct head *out)
{
    return decode(row->written == SHARD_ROW_PRESENT, shard_row_written(row), out);
}

static void set_dropped(struct data_txn *txn, uint64_t generation, bool dropped)
{
    struct shard_generation *g = shard_view_generation(txn->keyspace->context, generation, true);

    if (g != NULL)
        g->dropped = dropped;
    else
        data_txn_fail(txn, -ERR_NOMEM);
}

static uint64_t old_generation(struct data_txn *txn, const struct head *old)
{
    return old->fields.generation << LIMIT_SHARD_BITS | participant_of(txn, old->name)->shard;
}

/* Does the head refer to elements that its own shard has? */
static bool keeps_elements(struct data_txn *txn, const struct head *h)
{
    return h->fields.generation != 0 && h->fields.generation < SHARD_NEW_GENERATIONS &&
           h->fields.generation % LIMIT_SHARDS == participant_of(txn, h->name)->shard;
}

static void find_dropped_generations(struct data_txn *txn)
{
    const struct shard_txn *t = txn->keyspace->context;
    struct head h;

    for (const struct shard_row *row = t->rows.first_written; row != NULL && data_txn_pause(txn);
         row = row->next_written)
        if (table_of(txn, row) == DATA_TABLE_HEAD && stored_head(row, &h) &&
            h.fields.generation != 0)
            set_dropped(txn, old_generation(txn, &h), true);
    for (const struct shard_row *row = t->rows.first_written; row != NULL && data_txn_pause(txn);
         row = row->next_written)
        if (table_of(txn, row) == DATA_TABLE_HEAD && written_head(row, &h) &&
            keeps_elements(txn, &h))
            set_dropped(txn, h.fields.generation, false);
}

static bool is_listed(struct data_txn *txn, const struct shard_row *row)
{
    struct shard_txn *t = txn->keyspace->context;
    struct data_row_key key = {0};

    data_row_add_bytes(&key, shard_row_key(row));
    key.bytes[DATA_TABLE_PREFIX - 1] = DATA_TABLE_LISTED;
    const struct shard_row *listed = shard_rows_find(&t->rows, data_row_slice(&key));

    return listed != NULL && listed->written == SHARD_ROW_PRESENT;
}

static void add_head(struct data_txn *txn, const struct shard_row *row, const struct head *old,
                     struct head *h)
{
    const struct shard_txn *t = txn->keyspace->context;
    struct shard_participant *participant = participant_of(txn, h->name);
    uint8_t flags = h->fields.revision != old->fields.revision ? SHARD_HEAD_REVISED : 0;
    uint8_t fields[DATA_HEAD_MAX];

    ASSERT(!(t->lock_flags & SHARD_NO_VALUES));
    if (data_head_may_have_garbage(&h->fields) && is_listed(txn, row))
        flags |= SHARD_HEAD_LISTED;
    if (keeps_elements(txn, h))
        h->fields.generation = h->fields.generation >> LIMIT_SHARD_BITS << 1;
    else if (h->fields.generation != 0)
        h->fields.generation = copy_generation(txn, participant, h->fields.generation);
    if (h->fields.expiry_ms == t->time_ms && old->fields.expiry_ms != 0)
        h->fields.expiry_ms =
            group_min(old->fields.expiry_ms, t->time_ms); /* see translate_head() */
    const struct slice values[] = {
        slice_of(fields, data_row_encode_head(&h->fields, h->name.len, fields)), h->name,
        h->inline_value};

    shard_writes_add(txn, participant, SHARD_CHANGE_HEAD, slice_of(&flags, 1), values, 3);
}

/* A key that was created and deleted again has no row that names it. add_records() finds it. */
static void add_written_head(struct data_txn *txn, const struct shard_row *row)
{
    struct shard_txn *t = txn->keyspace->context;
    struct head old, h;
    uint8_t generation[8];

    if (stored_head(row, &old) && old.fields.generation != 0 &&
        shard_view_generation(t, old_generation(txn, &old), false)->dropped) {
        store_be64(generation, old.fields.generation);
        shard_writes_add(txn, participant_of(txn, old.name), SHARD_CHANGE_DISCARD,
                         slice_of(generation, sizeof generation), &(struct slice){generation, 0},
                         1);
    }
    if (written_head(row, &h))
        add_head(txn, row, &old, &h);
    else if (old.fields.type != DATA_NONE)
        shard_writes_add(txn, participant_of(txn, old.name), SHARD_CHANGE_DELETE, slice_str(""),
                         &old.name, 1);
}

/* The change stream. */

static void delete_if_transient(struct data_txn *txn, struct shard_participant *participant,
                                struct slice name)
{
    struct shard_txn *t = txn->keyspace->context;
    struct data_row_key key;
    const struct shard_row *row = shard_rows_find(
        &t->rows, data_row_head(&key, txn->state.epoch, data_row_id(&txn->state, name)));

    if (row != NULL && row->written == SHARD_ROW_ABSENT && row->stored != SHARD_ROW_PRESENT)
        shard_writes_add(txn, participant, SHARD_CHANGE_DELETE, slice_str(""), &name, 1);
}

/* A shard records its own FLUSHDB, which erases the changes before it. */
static void add_records(struct data_txn *txn)
{
    struct shard_txn *t = txn->keyspace->context;
    struct slice rest = group_bytes(&t->records), before = rest;
    struct shard_participant *participant = NULL;
    struct data_token token;

    for (; data_change_take(&rest, &token) && data_txn_pause(txn); before = rest) {
        if (token.kind == DATA_TOKEN_CHANGE && token.op == DATA_OP_FLUSHDB) {
            SHARD_FOR_PARTICIPANTS (each, t)
                buf_clear(&each->records);
            continue;
        }
        if (token.kind == DATA_TOKEN_CHANGE) {
            participant = participant_of(txn, token.bytes);
            if (token.op == DATA_OP_DEL)
                delete_if_transient(txn, participant, token.bytes);
        }
        ASSERT(participant != NULL);
        if (buf_append(&participant->records, before.data, before.len - rest.len) != 0)
            data_txn_fail(txn, -ERR_NOMEM);
    }
    buf_free(&t->records);
    SHARD_FOR_PARTICIPANTS (each, t) {
        if (buf_len(&each->records) > 0)
            shard_writes_add(txn, each, SHARD_CHANGE_RECORDS, slice_str(""),
                             &(struct slice){buf_head(&each->records), buf_len(&each->records)}, 1);
        buf_free(&each->records);
    }
}

/* What all shards have in common. */

static bool has_flushed_own_key(const struct data_txn *txn)
{
    const struct shard_txn *t = txn->keyspace->context;

    for (const struct shard_row *row = t->rows.first_written; row != NULL;
         row = row->next_written) {
        struct slice key = shard_row_key(row);

        if (key.data[0] == DATA_SPACE_EPOCH && key.data[DATA_TABLE_PREFIX - 1] == DATA_TABLE_HEAD &&
            table_of(txn, row) == 0)
            return true;
    }
    return false;
}

static void add_common_changes(struct data_txn *txn)
{
    const struct shard_txn *t = txn->keyspace->context;
    const struct shard_grant *g = &t->reference->grant;
    bool has_settings = memcmp(&txn->state.config, &g->config, sizeof g->config) != 0;
    uint8_t seed[8], erases = txn->state.epoch != 0 && has_flushed_own_key(txn);

    store_le64(seed, g->seed);
    SHARD_FOR_PARTICIPANTS (participant, t) {
        ASSERT(participant->has_all || (txn->state.epoch == 0 && !has_settings));
        if (txn->state.epoch != 0)
            shard_writes_add(txn, participant, SHARD_CHANGE_FLUSH, slice_of(&erases, erases),
                             &(struct slice){seed, sizeof seed}, 1);
        if (has_settings)
            shard_writes_add_settings(
                txn, participant,
                &(struct shard_settings){txn->state.config,
                                         txn->state.epoch != 0 ? g->seed : participant->grant.seed,
                                         g->shard_bits, g->ordered, g->shard_bits, 0});
    }
}

static void add_script(struct data_txn *txn, const struct shard_row *row)
{
    const struct shard_txn *t = txn->keyspace->context;
    struct slice value = shard_row_written(row);

    ASSERT(row->written == SHARD_ROW_PRESENT && t->lock_flags & SHARD_ALL);
    SHARD_FOR_PARTICIPANTS (participant, t)
        shard_writes_add(txn, participant, SHARD_CHANGE_SCRIPT, shard_row_key(row), &value, 1);
}

/* The history (shard_history.h). */

/* Returns the number of written keys. `names` gets those that fit. */
static uint64_t list_written_keys(struct data_txn *txn, uint8_t names[SHARD_NAMES_BYTES],
                                  size_t *len)
{
    const struct shard_txn *t = txn->keyspace->context;
    uint64_t count = 0;
    struct head h;

    for (const struct shard_row *row = t->rows.first_written; row != NULL && data_txn_pause(txn);
         row = row->next_written) {
        if (table_of(txn, row) != DATA_TABLE_HEAD ||
            !(written_head(row, &h) || stored_head(row, &h)))
            continue;
        count++;
        if (*len + 2 + h.name.len > SHARD_NAMES_BYTES)
            continue;
        uint8_t *name = varint_store(names + *len, h.name.len);

        memcpy(name, h.name.data, h.name.len);
        *len = (size_t)(name - names) + h.name.len;
    }
    return count;
}

/* The entry of a switch names no shard. It is repaired, and so never counts as torn. */
static void add_history(struct data_txn *txn)
{
    const struct shard_txn *t = txn->keyspace->context;
    uint8_t head[2 * VARINT_MAX + 2 * LIMIT_SHARDS], names[SHARD_NAMES_BYTES],
        place[SHARD_PLACE_BYTES];
    size_t written = 0, names_len = 0;

    SHARD_FOR_PARTICIPANTS (participant, t)
        written += buf_len(&participant->intent) > 0;
    if (written < 2)
        return;
    uint8_t *end = varint_store(head, t->run == NULL ? 2 * written : 0);

    SHARD_FOR_PARTICIPANTS (participant, t) {
        if (t->run != NULL || buf_len(&participant->intent) == 0)
            continue;
        *end++ = (uint8_t)participant->shard;
        *end++ = (uint8_t)participant->grant.era;
    }
    end = varint_store(end, list_written_keys(txn, names, &names_len));
    const struct slice entry[] = {slice_of(head, (size_t)(end - head)), slice_of(names, names_len)};

    SHARD_FOR_PARTICIPANTS (participant, t)
        if (buf_len(&participant->intent) > 0)
            shard_writes_add(txn, participant, SHARD_CHANGE_HISTORY,
                             shard_history_place(t->age_ms, t->id, place), entry, 2);
}

void shard_writes_collect(struct data_txn *txn)
{
    struct shard_txn *t = txn->keyspace->context;

    t->adds = data_adds(txn);
    txn->row_memory /= 2; /* the effects, which are half of it, are not needed any more */
    buf_free(&t->effects);
    buf_free(&txn->scratch);
    buf_free(&txn->element);
    add_common_changes(txn);
    find_dropped_generations(txn);
    for (const struct shard_row *row = t->rows.first_written; row != NULL && txn->error == 0;
         row = row->next_written) {
        uint8_t space = shard_row_key(row).data[0];

        if (table_of(txn, row) == DATA_TABLE_HEAD)
            add_written_head(txn, row);
        else if (table_of(txn, row) == DATA_TABLE_ELEMENT)
            add_written_element(txn, row);
        else if (space == DATA_SPACE_SCRIPTS || space == DATA_SPACE_SCRIPT_EPOCH)
            add_script(txn, row);
        else if (space == DATA_SPACE_IMPORT)
            shard_writes_add_record(txn, t->by_shard[0], SHARD_CHANGE_IMPORT,
                                    shard_row_written(row));
    }
    add_records(txn);
    add_history(txn);
}

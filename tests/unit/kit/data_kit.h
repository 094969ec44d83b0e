/* An in-memory host for core/linearizable/data: sorted rows, an undo log, a manual clock and injected faults. It
 * enforces the contract of data_keyspace.h. Each result is a copy that the next callback frees, so
 * the address sanitizer catches a slice that is kept too long. */
#ifndef CLOCKWISE_TESTS_DATA_KIT_H
#define CLOCKWISE_TESTS_DATA_KIT_H

#include "base/check.h"
#include "base/err.h"
#include "base/rand.h"
#include "core/linearizable/collection/collection_layout.h"
#include "core/linearizable/data/data.h"
#include "core/linearizable/data/data_effects.h"

#include <stdlib.h>

struct memory {
    struct data_keyspace keyspace;
    struct data_row
        *rows; /* sorted; each key is the start of an allocation that holds the value too */
    size_t count, capacity;
    struct buf
        undo; /* struct data_row of the old state; value.data is NULL if the row was absent */
    bool undoable;
    struct data_row lent;
    size_t cursor;
    bool cursor_valid;
    uint64_t now_ms;
    struct rand rand;
    uint64_t calls;   /* of row callbacks */
    uint64_t fail_at; /* this call returns `fault`; 0: none */
    int fault;
    uint64_t pauses, longest_work;
    uint64_t stop_at; /* this pause fails the transaction; 0: none */
};

/* A leader, and a follower that only replays effects. */
struct database {
    struct memory leader, follower;
    struct buf effects; /* of the last transaction */
    struct data_txn txn;
};

static inline int data_effects_apply(const struct data_keyspace *keyspace, struct slice effects)
{
    struct data_effect effect;
    int rc = 0;

    for (struct slice rest = effects; rest.len > 0 && rc == 0;)
        rc = data_effects_next(&rest, &effect);
    while (rc == 0 && data_effects_next(&effects, &effect) == 0) {
        if (effect.kind == DATA_EFFECT_PUT)
            rc = keyspace->put(keyspace->context, effect.row.key, effect.row.value);
        else
            rc = keyspace->del(keyspace->context, effect.row.key);
    }
    return rc;
}

static inline struct data_row memory_copy(struct slice key, struct slice value)
{
    uint8_t *bytes = malloc(key.len + value.len);

    ASSERT(bytes != NULL);
    memcpy(bytes, key.data, key.len);
    if (value.len > 0)
        memcpy(bytes + key.len, value.data, value.len);
    return (struct data_row){slice_of(bytes, key.len), slice_of(bytes + key.len, value.len)};
}

/* The index of the first row at or after the key. */
static inline size_t memory_find(const struct memory *m, struct slice key, bool *exact)
{
    size_t low = 0, high = m->count;

    ASSERT(key.len > 0 && key.len <= DATA_ROW_KEY_MAX);
    while (low < high) {
        size_t middle = (low + high) / 2;
        struct slice other = m->rows[middle].key;
        int order = memcmp(other.data, key.data, other.len < key.len ? other.len : key.len);

        if (order < 0 || (order == 0 && other.len < key.len))
            low = middle + 1;
        else
            high = middle;
    }
    *exact = low < m->count && slice_equal(m->rows[low].key, key);
    return low;
}

static inline void memory_move_rows(struct data_row *to, const struct data_row *from, size_t count)
{
#ifdef __SANITIZE_ADDRESS__
    /* ASan's memmove() copies byte by byte, but its memcpy() is fast. */
    enum { STEP = 256 };
    struct data_row rows[STEP];

    for (size_t done = 0; done < count; done += STEP) {
        size_t n = count - done < STEP ? count - done : STEP;
        size_t at = to < from ? done : count - done - n;

        memcpy(rows, from + at, n * sizeof *rows);
        memcpy(to + at, rows, n * sizeof *rows);
    }
#else
    memmove(to, from, count * sizeof *to);
#endif
}

/* Put a row, or delete it if value is NULL. Tests also call this to damage rows. */
static inline void memory_set(struct memory *m, struct slice key, const struct slice *value)
{
    bool exists;
    size_t at = memory_find(m, key, &exists);
    struct data_row old = exists ? m->rows[at] : memory_copy(key, slice_of(NULL, 0));

    if (!exists)
        old.value.data = NULL;
    if (m->count == m->capacity) {
        m->capacity = m->capacity * 2 + 64;
        m->rows = realloc(m->rows, m->capacity * sizeof *m->rows);
        ASSERT(m->rows != NULL);
    }
    size_t from = at + exists, to = at + (value != NULL);
    if (from != to)
        memory_move_rows(m->rows + to, m->rows + from, m->count - from);
    m->count = m->count + to - from;
    if (value != NULL)
        m->rows[at] = memory_copy(key, *value);
    if (m->undoable)
        ASSERT(buf_append(&m->undo, &old, sizeof old) == 0);
    else
        free((void *)old.key.data);
}

/* End a transaction: keep its writes, or undo them. */
static inline void memory_settle(struct memory *m, bool keep)
{
    m->undoable = false;
    while (buf_len(&m->undo) > 0) {
        struct data_row old;

        buf_truncate(&m->undo, buf_len(&m->undo) - sizeof old);
        memcpy(&old, buf_head(&m->undo) + buf_len(&m->undo), sizeof old);
        if (!keep)
            memory_set(m, old.key, old.value.data != NULL ? &old.value : NULL);
        free((void *)old.key.data);
    }
}

static inline int memory_enter(struct memory *m)
{
    free((void *)m->lent.key.data);
    m->lent.key.data = NULL;
    m->cursor_valid = false;
    return ++m->calls == m->fail_at ? m->fault : 0;
}

/* As a keyspace's `pause`, with `pause_work` at 0, it invalidates slices and cursor at every chance. */
static inline int memory_pause(void *context, uint64_t work)
{
    struct memory *m = context;

    if (work > m->longest_work)
        m->longest_work = work;
    m->pauses++;
    free((void *)m->lent.key.data);
    m->lent.key.data = NULL;
    m->cursor_valid = false;
    return m->pauses == m->stop_at ? -ERR_CLOSED : DATA_PAUSED;
}

static inline int memory_lend(struct memory *m, size_t at, struct data_row *row)
{
    if (at >= m->count)
        return -ERR_NOTFOUND;
    *row = m->lent = memory_copy(m->rows[at].key, m->rows[at].value);
    return 0;
}

static inline int memory_get(void *context, struct slice key, struct slice *value)
{
    struct memory *m = context;
    struct data_row row = {0};
    int rc = memory_enter(m);
    bool exists;
    size_t at = memory_find(m, key, &exists);

    if (rc == 0)
        rc = exists ? memory_lend(m, at, &row) : -ERR_NOTFOUND;
    *value = row.value;
    return rc;
}

static inline int memory_put(void *context, struct slice key, struct slice value)
{
    int rc = memory_enter(context);

    if (rc == 0)
        memory_set(context, key, &value);
    return rc;
}

static inline int memory_del(void *context, struct slice key)
{
    int rc = memory_enter(context);

    if (rc == 0)
        memory_set(context, key, NULL);
    return rc;
}

static inline int memory_move(struct memory *m, size_t at, struct data_row *row)
{
    int rc = memory_enter(m);

    if (rc == 0)
        rc = memory_lend(m, at, row);
    m->cursor = at;
    m->cursor_valid = rc == 0;
    return rc;
}

static inline int memory_seek(void *context, struct slice key, struct data_row *row)
{
    bool exists;

    return memory_move(context, memory_find(context, key, &exists), row);
}

static inline int memory_next(void *context, struct data_row *row)
{
    struct memory *m = context;

    ASSERT(m->cursor_valid);
    return memory_move(m, m->cursor + 1, row);
}

static inline uint64_t memory_now_ms(void *context)
{
    return ((struct memory *)context)->now_ms;
}

static inline uint64_t memory_random(void *context)
{
    return rand_next(&((struct memory *)context)->rand);
}

static inline void memory_init(struct memory *m, uint64_t now_ms)
{
    *m = (struct memory){.keyspace = {.context = m,
                                      .databases = 1,
                                      .get = memory_get,
                                      .put = memory_put,
                                      .del = memory_del,
                                      .seek = memory_seek,
                                      .next = memory_next,
                                      .now_ms = memory_now_ms,
                                      .random_bits = memory_random},
                         .now_ms = now_ms};
    rand_seed(&m->rand, 1);
}

static inline void memory_free(struct memory *m)
{
    for (size_t i = 0; i < m->count; i++)
        free((void *)m->rows[i].key.data);
    free(m->rows);
    free((void *)m->lent.key.data);
    buf_free(&m->undo);
}

static inline bool memory_equal(const struct memory *a, const struct memory *b)
{
    for (size_t i = 0; i < a->count && i < b->count; i++) {
        if (!slice_equal(a->rows[i].key, b->rows[i].key) ||
            !slice_equal(a->rows[i].value, b->rows[i].value))
            return false;
    }
    return a->count == b->count;
}

/* The length of the numbers that announce pieces, if they follow `skipped` other numbers in a row. */
static inline size_t memory_piece_numbers(struct slice row, int skipped)
{
    uint64_t numbers[COLLECTION_PARTS];

    while (skipped-- > 0)
        varint_take(&row, numbers);
    size_t len = row.len;

    collection_layout_take_pieces(&row, numbers);
    return len - row.len;
}

/* The bytes of a value's items and their pieces. Streams also have rows for long bodies. */
static inline uint64_t memory_item_bytes(const struct memory *m, uint64_t epoch,
                                         const struct data_head *head)
{
    struct data_row_key from, to;
    uint64_t bytes = 0;
    bool exact;

    data_row_elements(&from, epoch, head->generation);
    to = from;
    size_t end = memory_find(
        m, data_row_add_number(&to, head->type == DATA_STREAM ? 0x40 : 0x30, 1), &exact);

    for (size_t i = memory_find(m, data_row_add_number(&from, 0, 1), &exact); i < end; i++) {
        const struct data_row *row = &m->rows[i];
        uint8_t kind = row->key.data[from.len - 1];
        bool is_page =
            head->type != DATA_STREAM && kind >= 0x20 && row->key.len > from.len + (kind & 15);

        if ((kind & 0xf0) != 0x10)
            bytes += row->value.len - (is_page ? 1u + row->value.data[0] : 0);
        if ((kind & 0xf0) == 0x20 && !is_page)
            bytes -= memory_piece_numbers(row->value, head->type == DATA_STREAM ? 2 : 0);
    }
    return bytes;
}

/* What state.bytes must be, from the rows alone. No stream may have trimmed entries left. */
static inline uint64_t memory_key_bytes(const struct memory *m, uint64_t epoch)
{
    struct data_row_key key;
    uint64_t bytes = 0;
    bool exact;
    size_t end = memory_find(m, data_row_table(&key, epoch, DATA_TABLE_EXPIRY), &exact);

    for (size_t i = memory_find(m, data_row_table(&key, epoch, DATA_TABLE_HEAD), &exact); i < end;
         i++) {
        struct slice name, value;
        struct data_head head;

        ASSERT(data_row_decode_head(m->rows[i].value, &head, &name, &value) == 0);
        bytes += name.len + (head.type == DATA_STRING ? head.size
                             : head.generation == 0   ? value.len
                                                      : memory_item_bytes(m, epoch, &head));
    }
    return bytes;
}

static inline void database_init(struct database *db, uint64_t now_ms)
{
    memory_init(&db->leader, now_ms);
    memory_init(&db->follower, 0);
    /* Replay must need nothing but put and del. */
    db->follower.keyspace =
        (struct data_keyspace){.context = &db->follower, .put = memory_put, .del = memory_del};
    buf_init(&db->effects, 0);
}

static inline void database_free(struct database *db)
{
    memory_free(&db->leader);
    memory_free(&db->follower);
    buf_free(&db->effects);
}

static inline struct data_txn *database_begin(struct database *db)
{
    buf_clear(&db->effects);
    db->leader.undoable = true;
    data_begin(&db->txn, &db->leader.keyspace, &db->effects);
    return &db->txn;
}

static inline struct slice database_effects(const struct database *db)
{
    return slice_of(db->effects.data, buf_len(&db->effects));
}

/* End the transaction as a host does, and replay its effects on the follower. */
static inline int database_end(struct database *db)
{
    int rc = data_end(&db->txn);

    memory_settle(&db->leader, rc == 0);
    ASSERT(data_effects_apply(&db->follower.keyspace, database_effects(db)) == 0);
    return rc;
}

#endif

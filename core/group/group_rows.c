/* A leader's speculative rows. Each change is in one list by age, from whose ends it is undone or retired.
 * A skip list (Pugh, 1990) finds the newest change of a row. */
#include "core/group/group_rows.h"

#include "base/check.h"
#include "base/err.h"
#include "core/data/data_effects.h"
#include "core/planted.h"

#include <stdlib.h>

#define KEEP_ALIVE_CHANGES 4096

struct group_row {
    struct group_change *change; /* the newest */
    uint16_t key_len;
    uint8_t levels;
    struct group_row *next[]; /* `levels` of them, then the key */
};

struct group_change {
    struct group_change *older, *newer;        /* of any row */
    struct group_change *replaced, *successor; /* of this row */
    struct group_row *row;
    uint64_t index;
    size_t len;
    bool deleted;
    uint8_t value[];
};

static struct slice key_of(const struct group_row *row)
{
    return slice_of(&row->next[row->levels], row->key_len);
}

static size_t row_size(unsigned levels, size_t key_len)
{
    return sizeof(struct group_row) + levels * sizeof(struct group_row *) + key_len;
}

static int compare(struct slice a, struct slice b)
{
    int order = memcmp(a.data, b.data, a.len < b.len ? a.len : b.len);

    return order != 0 ? order : (a.len > b.len) - (a.len < b.len);
}

/* The first row at or after the key. links[i] is the pointer to it, or past it, on level i. */
static struct group_row *search(struct group_rows *rows, struct slice key,
                                struct group_row **links[GROUP_ROWS_LEVELS])
{
    struct group_row **next = rows->heads, *bound = NULL;

    for (unsigned level = rows->levels; level-- > 0;) {
        while (next[level] != bound && compare(key_of(next[level]), key) < 0)
            next = next[level]->next;
        bound = next[level];
        links[level] = &next[level];
    }
    return bound;
}

static struct group_row *insert(struct group_rows *rows, struct slice key,
                                struct group_row **links[GROUP_ROWS_LEVELS])
{
    uint64_t bits = rand_next(&rows->rand) | UINT64_C(1) << (2 * GROUP_ROWS_LEVELS - 2);
    unsigned levels = 1 + (unsigned)__builtin_ctzll(bits) / 2;
    struct group_row *row = malloc(row_size(levels, key.len));

    if (row == NULL)
        return NULL;
    *row = (struct group_row){.key_len = (uint16_t)key.len, .levels = (uint8_t)levels};
    memcpy(&row->next[levels], key.data, key.len);
    for (; rows->levels < levels; rows->levels++)
        links[rows->levels] = &rows->heads[rows->levels];
    for (unsigned i = 0; i < levels; i++) {
        row->next[i] = *links[i];
        *links[i] = row;
    }
    rows->bytes += row_size(levels, key.len);
    return row;
}

static void erase(struct group_rows *rows, struct group_row *row)
{
    struct group_row **links[GROUP_ROWS_LEVELS];
    const struct group_row *found = search(rows, key_of(row), links);

    ASSERT(found == row && row->levels <= rows->levels);
    for (unsigned i = 0; i < row->levels; i++)
        *links[i] = row->next[i];
    while (rows->levels > 0 && rows->heads[rows->levels - 1] == NULL)
        rows->levels--;
    rows->bytes -= row_size(row->levels, row->key_len);
    free(row);
}

static bool in_hole(struct group_rows *rows, struct slice key)
{
    return rows->hole_end.len > 0 && compare(data_row_slice(&rows->hole_start), key) <= 0 &&
           compare(key, data_row_slice(&rows->hole_end)) < 0;
}

static int add_change(struct group_rows *rows, struct slice key, struct slice value, bool deleted)
{
    struct group_row **links[GROUP_ROWS_LEVELS];
    struct group_change *change = malloc(sizeof *change + value.len);

    ASSERT(key.len > 0 && key.len <= DATA_ROW_KEY_MAX);
    ASSERT(rows->newest == NULL || rows->newest->index <= rows->index);
    if (change == NULL)
        return -ERR_NOMEM;
    struct group_row *row = search(rows, key, links);

    if ((row == NULL || !slice_equal(key_of(row), key)) &&
        (row = insert(rows, key, links)) == NULL) {
        free(change);
        return -ERR_NOMEM;
    }
    *change = (struct group_change){.older = rows->newest,
                                    .replaced = row->change,
                                    .row = row,
                                    .index = rows->index,
                                    .len = value.len,
                                    .deleted = deleted};
    if (value.len > 0)
        memcpy(change->value, value.data, value.len);
    if (row->change != NULL)
        row->change->successor = change;
    *(rows->newest != NULL ? &rows->newest->newer : &rows->oldest) = change;
    rows->newest = row->change = change;
    rows->bytes += sizeof *change + value.len;
    return 0;
}

/* Only the oldest or the newest change of a row is ever dropped. */
static void drop_change(struct group_rows *rows, struct group_change *change)
{
    *(change->older != NULL ? &change->older->newer : &rows->oldest) = change->newer;
    *(change->newer != NULL ? &change->newer->older : &rows->newest) = change->older;
    if (change->successor != NULL) {
        ASSERT(change->replaced == NULL);
        change->successor->replaced = NULL;
    } else if (change->replaced != NULL) {
        change->replaced->successor = NULL;
        change->row->change = change->replaced;
    } else {
        erase(rows, change->row);
    }
    rows->bytes -= sizeof *change + change->len;
    free(change);
}

int group_rows_put(struct group_rows *rows, struct slice key, struct slice value)
{
    if (in_hole(rows, key))
        rows->hole_end.len = 0;
    return add_change(rows, key, value, false);
}

int group_rows_delete(struct group_rows *rows, struct slice key)
{
    return add_change(rows, key, slice_of(NULL, 0), true);
}

int group_rows_get(struct group_rows *rows, struct slice key, struct slice *value)
{
    struct group_row **links[GROUP_ROWS_LEVELS];
    const struct group_row *row = search(rows, key, links);

    if (row != NULL && slice_equal(key_of(row), key)) {
        *value = slice_of(row->change->value, row->change->len);
        return row->change->deleted ? -ERR_NOTFOUND : 0;
    }
    int rc = rows->disk->get(rows->disk->log.context, key, value);

    return rc == -ERR_CORRUPT && COORD_BUG(GROUP_DAMAGE_AS_ABSENT) ? -ERR_NOTFOUND : rc;
}

static int note_below(struct group_rows *rows, int rc)
{
    rows->has_below = rc == 0;
    return rc == -ERR_NOTFOUND ? 0 : rc;
}

/* Negative if the changed row comes first, 0 if it hides the disk's row. One of them exists. */
static int cursor_order(const struct group_rows *rows)
{
    if (rows->at == NULL || !rows->has_below)
        return rows->at == NULL ? 1 : -1;
    return compare(key_of(rows->at), rows->below.key);
}

static int advance(struct group_rows *rows)
{
    int order = cursor_order(rows);

    if (order <= 0)
        rows->at = rows->at->next[0];
    return order < 0 ? 0
                     : note_below(rows, rows->disk->next(rows->disk->log.context, &rows->below));
}

/* Move the cursor past deleted rows, and count them. */
static int settle(struct group_rows *rows, struct data_row *row, uint64_t *skipped)
{
    for (;; ++*skipped) {
        if (rows->at == NULL && !rows->has_below)
            return -ERR_NOTFOUND;
        if (cursor_order(rows) > 0) {
            *row = rows->below;
            return 0;
        }
        const struct group_change *change = rows->at->change;

        if (!change->deleted) {
            *row = (struct data_row){key_of(rows->at), slice_of(change->value, change->len)};
            return 0;
        }
        int rc = advance(rows);

        if (rc != 0)
            return rc;
    }
}

static void copy_key(struct data_row_key *to, struct slice key)
{
    to->len = key.len;
    memmove(to->bytes, key.data, key.len);
}

int group_rows_seek(struct group_rows *rows, struct slice key, struct data_row *row)
{
    struct group_row **links[GROUP_ROWS_LEVELS];
    struct data_row_key from;
    uint64_t skipped = 0;

    copy_key(&from, key); /* the key may point into the disk's previous row */
    key = data_row_slice(&from);
    struct slice start = in_hole(rows, key) ? data_row_slice(&rows->hole_end) : key;

    rows->at = search(rows, start, links);
    int rc = note_below(rows, rows->disk->seek(rows->disk->log.context, start, &rows->below));

    rc = rc != 0 ? rc : settle(rows, row, &skipped);
    if (rc == 0 && skipped > 0) {
        copy_key(&rows->hole_start, key);
        copy_key(&rows->hole_end, row->key);
    }
    return rc;
}

int group_rows_next(struct group_rows *rows, struct data_row *row)
{
    uint64_t skipped = 0;
    int rc = advance(rows);

    return rc != 0 ? rc : settle(rows, row, &skipped);
}

/* A script can make a million changes, and a pass over them can outlast an election timeout. */
static void count_change(const struct group_rows *rows, size_t *count)
{
    if (++*count % KEEP_ALIVE_CHANGES == 0 && rows->keep_alive != NULL)
        rows->keep_alive(rows->context);
}

void group_rows_undo(struct group_rows *rows, const struct group_change *savepoint)
{
    size_t count = 0;

    for (struct group_change *change = rows->newest, *older; change != savepoint; change = older) {
        older = change->older;
        drop_change(rows, change);
        count_change(rows, &count);
    }
    rows->hole_end.len = 0;
}

int group_rows_effects(const struct group_rows *rows, const struct group_change *savepoint,
                       struct buf *effects)
{
    const struct group_change *change = savepoint != NULL ? savepoint->newer : rows->oldest;
    size_t count = 0;
    int rc = 0;

    for (; change != NULL && rc == 0; change = change->newer) {
        struct slice value = slice_of(change->value, change->len);
        struct data_effect added;

        count_change(rows, &count);
        if (change->successor == NULL)
            rc = data_effects_add(effects, change->deleted ? DATA_EFFECT_DELETE : DATA_EFFECT_PUT,
                                  key_of(change->row), &value, !change->deleted, &added);
    }
    return rc;
}

void group_rows_assign(struct group_rows *rows, const struct group_change *savepoint,
                       uint64_t index)
{
    ASSERT(index >= rows->index);
    for (struct group_change *c = rows->newest; index > rows->index && c != savepoint; c = c->older)
        c->index = index;
    rows->index = index;
}

void group_rows_retire(struct group_rows *rows, uint64_t index)
{
    size_t count = 0;

    for (struct group_change *change = rows->oldest, *newer;
         change != NULL && change->index <= index; change = newer) {
        newer = change->newer;
        drop_change(rows, change);
        count_change(rows, &count);
    }
    rows->hole_end.len = 0;
}

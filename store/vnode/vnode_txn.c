/* One atomic change to the tables of a vnode. See vnode_txn.h. */
#include "store/vnode/vnode_txn.h"

#include "base/err.h"
#include "base/number.h"

struct vnode_change {
    size_t at; /* of its key and value in `bytes`, so a later change has a higher one */
    uint32_t value_len;
    uint16_t key_len;
    bool existed, exists;
};

struct row_change {
    struct slice key, value;
    bool existed, exists;
};

int vnode_txn_begin(struct vnode_txn *t, struct lmdb_env *env, const struct runs_options *options)
{
    *t = (struct vnode_txn){0};
    int err = lmdb_write_has(env, LMDB_RANGES) ? runs_begin(&t->batch, env, options)
                                               : lmdb_write_begin(env);

    if (err != 0)
        return err;
    t->env = env;
    return runs_writer(env, &t->runs);
}

/* The batch has finished with `err`. After an error there is no transaction. */
static int end_batch(struct vnode_txn *t, int err)
{
    t->batch = NULL;
    if (err != 0)
        t->env = NULL;
    return err;
}

static void free_waiting(struct vnode_txn *t)
{
    for (int db = 0; db < RUNS_TABLES; db++) {
        free(t->waiting[db].items);
        t->waiting[db] = (struct vnode_changes){0};
    }
    buf_free(&t->bytes);
}

int vnode_txn_commit(struct vnode_txn *t, bool early)
{
    struct lmdb_env *env = t->env;

    ASSERT(env != NULL && t->batch == NULL);
    t->env = NULL;
    return early ? lmdb_write_commit_early(env) : lmdb_write_commit(env);
}

void vnode_txn_abort(struct vnode_txn *t)
{
    if (t->batch != NULL)
        end_batch(t, runs_finish(t->batch, -ERR_AGAIN));
    if (t->env != NULL)
        lmdb_write_abort(t->env);
    t->env = NULL;
    free_waiting(t);
}

/* Changes. */

/* Nobody asks how many leaves or hints there are, so their writers need no lookup. */
static bool is_counted(enum lmdb_db db)
{
    return db != LMDB_LEAVES && db != LMDB_HINTS;
}

static void write_runs(struct vnode_txn *t, enum lmdb_db db, const struct row_change *c)
{
    if (c->exists)
        runs_put(t->batch, db, c->key, c->value);
    else
        runs_delete(t->batch, db, c->key);
    if (is_counted(db))
        runs_count(t->batch, db, c->exists - c->existed);
}

static int write_btree(struct vnode_txn *t, enum lmdb_db db, const struct row_change *c)
{
    int err = c->exists ? lmdb_write_put(t->env, db, c->key, c->value)
                        : lmdb_write_del(t->env, db, c->key);

    return err == -ERR_NOTFOUND ? 0 : err;
}

static int add_change(struct vnode_txn *t, enum lmdb_db db, const struct row_change *c)
{
    struct vnode_changes *list = &t->waiting[db];

    if (t->batch == NULL) {
        ASSERT(t->runs == NULL);
        return write_btree(t, db, c);
    }
    if (db == LMDB_DATA && runs_hold(t->runs, db, c->key)) {
        write_runs(t, db, c);
        return runs_error(t->batch);
    }
    if (list->count == list->capacity && !ARRAY_GROW(list->items, list->capacity, 256))
        return -ERR_NOMEM;
    list->items[list->count++] = (struct vnode_change){buf_len(&t->bytes), (uint32_t)c->value.len,
                                                       (uint16_t)c->key.len, c->existed, c->exists};
    int err = buf_append(&t->bytes, c->key.data, c->key.len);

    return err != 0 ? err : buf_append(&t->bytes, c->value.data, c->value.len);
}

bool vnode_txn_has_room(struct vnode_txn *t, struct slice key)
{
    return !runs_hold(t->runs, LMDB_DATA, key) || runs_has_room(t->batch, LMDB_DATA, key);
}

int vnode_txn_put(struct vnode_txn *t, enum lmdb_db db, struct slice key, struct slice value,
                  bool existed)
{
    return add_change(t, db, &(struct row_change){key, value, existed, true});
}

int vnode_txn_delete(struct vnode_txn *t, enum lmdb_db db, struct slice key, bool existed)
{
    return add_change(t, db, &(struct row_change){key, slice_str(""), existed, false});
}

int vnode_txn_add_stored(struct vnode_txn *t, struct slice key, const struct stored_value *value)
{
    runs_put_stored(t->batch, LMDB_DATA, key, value);
    runs_count(t->batch, LMDB_DATA, 1);
    return runs_error(t->batch);
}

int vnode_txn_clear(struct vnode_txn *t, enum lmdb_db db)
{
    ASSERT(t->waiting[db].count == 0);
    t->waiting[db].clears = true;
    return t->batch != NULL ? 0 : lmdb_write_clear(t->env, db);
}

/* Applying those that have waited. */

static struct row_change load_change(const struct vnode_txn *t, const struct vnode_change *c)
{
    const uint8_t *key = buf_head(&t->bytes) + c->at;

    return (struct row_change){slice_of(key, c->key_len), slice_of(key + c->key_len, c->value_len),
                               c->existed, c->exists};
}

static int compare_changes(const void *a, const void *b, void *txn)
{
    const struct vnode_change *x = a, *y = b;
    int order = slice_compare_short(load_change(txn, x).key, load_change(txn, y).key);

    return order != 0 ? order : (x->at > y->at) - (x->at < y->at);
}

/* The changes of the B-tree stay in the list. */
static void apply_to_runs(struct vnode_txn *t, enum lmdb_db db)
{
    struct vnode_changes *list = &t->waiting[db];
    size_t kept = 0;

    if (list->clears)
        runs_clear(t->batch, db);
    if (list->count > 1)
        qsort_r(list->items, list->count, sizeof *list->items, compare_changes, t);
    for (size_t i = 0; i < list->count; i++) {
        struct row_change c = load_change(t, &list->items[i]);

        if (i + 1 < list->count && slice_equal(c.key, load_change(t, &list->items[i + 1]).key))
            list->items[i + 1].existed = c.existed;
        else if (runs_hold(t->runs, db, c.key))
            write_runs(t, db, &c);
        else
            list->items[kept++] = list->items[i];
    }
    list->count = kept;
}

static int apply_to_btree(struct vnode_txn *t, enum lmdb_db db)
{
    const struct vnode_changes *list = &t->waiting[db];
    int err = list->clears ? lmdb_write_clear(t->env, db) : 0;

    for (size_t i = 0; err == 0 && i < list->count; i++) {
        struct row_change c = load_change(t, &list->items[i]);

        err = write_btree(t, db, &c);
    }
    return err;
}

int vnode_txn_apply(struct vnode_txn *t)
{
    if (t->batch == NULL)
        return 0;
    for (enum lmdb_db db = 0; (int)db < RUNS_TABLES; db++)
        apply_to_runs(t, db);
    int err = end_batch(t, runs_finish(t->batch, 0));

    for (enum lmdb_db db = 0; err == 0 && (int)db < RUNS_TABLES; db++)
        err = apply_to_btree(t, db);
    free_waiting(t);
    return err;
}

int vnode_txn_convert(struct vnode_txn *t, struct mixed_conversion *c)
{
    c->counts_rows = is_counted(c->cursor.table.db);
    return end_batch(t, mixed_table_convert(c, t->batch));
}

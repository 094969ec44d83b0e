/* One vnode: opening, creating, recognising, removing. Runs in any thread at open and in the
 * flush thread for removal; it never writes objects. */
#include "store/vnode/vnode_file.h"

#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/log.h"
#include "base/number.h"
#include "store/fs/data_loss.h"
#include "store/fs/file.h"
#include "store/fs/identity.h"
#include "store/fs/starts.h"
#include "store/lmdb/lmdb_holes.h"
#include "store/row/index_row.h"
#include "store/row/merkle_leaf.h"
#include "store/row/summary_row.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static const struct slice meta_key = {(const uint8_t *)"vnode", 5};
static const struct slice hidden_key = {(const uint8_t *)"hidden", 6};

static uint64_t meta_check(const struct vnode_meta *meta)
{
    return hash64(meta, offsetof(struct vnode_meta, check));
}

int vnode_put_meta_in(struct lmdb_env *env, struct vnode_meta *meta)
{
    meta->check = meta_check(meta);
    return lmdb_write_put(env, LMDB_META, meta_key, slice_of(meta, sizeof *meta));
}

int vnode_put_meta(struct vnode *v, struct vnode_meta *meta)
{
    return vnode_put_meta_in(v->env, meta);
}

int vnode_put_hidden(struct vnode *v, uint64_t rows)
{
    uint64_t row[] = {rows, hash64(&rows, sizeof rows)};

    return lmdb_write_put(v->env, LMDB_META, hidden_key, slice_of(row, sizeof row));
}

/* Without a sound row, a backfill counts them. */
static struct vnode_hidden load_hidden(struct vnode *v)
{
    struct slice row;

    if (lmdb_reader_get(v->env, LMDB_META, hidden_key, &row) != 0 ||
        row.len != 2 * sizeof(uint64_t) ||
        load_le64(row.data + sizeof(uint64_t)) != hash64(row.data, sizeof(uint64_t)))
        return (struct vnode_hidden){.is_known = v->work.keys == 0};
    return (struct vnode_hidden){.rows = load_le64(row.data), .is_known = true, .is_saved = true};
}

int vnode_check_format(struct lmdb_env *env, const struct vnode_meta *meta)
{
    uint32_t format = meta->format & ~(uint32_t)VNODE_FORMAT_SUMMARIES;
    struct runs_view *runs;

    if (meta->check != meta_check(meta))
        return -ERR_CORRUPT;
    if (format != VNODE_FORMAT && format != VNODE_FORMAT_RUNS)
        return -ERR_VERSION;
    int err = runs_reader(env, &runs);

    return err == 0 && (runs != NULL) != (format == VNODE_FORMAT_RUNS) ? -ERR_CORRUPT : err;
}

/* The meta row of a later format may be longer, and still ends with its hash. A damaged length must not lead beyond the row's page. */
static bool is_later_meta(struct slice row)
{
    size_t checked = row.len - sizeof(uint64_t);

    return row.len > sizeof(struct vnode_meta) &&
           (uintptr_t)row.data % FILE_PAGE + row.len <= FILE_PAGE &&
           load_le64(row.data + checked) == hash64(row.data, checked);
}

int vnode_read_meta(struct lmdb_env *env, uint32_t partition, struct vnode_meta *meta)
{
    struct slice row;
    int err = lmdb_reader_get(env, LMDB_META, meta_key, &row);

    if (err != 0)
        return err == -ERR_NOTFOUND ? -ERR_CORRUPT : err;
    if (row.len != sizeof *meta)
        return is_later_meta(row) ? -ERR_VERSION : -ERR_CORRUPT;
    memcpy(meta, row.data, sizeof *meta);
    err = vnode_check_format(env, meta);
    lmdb_reader_reset(env);
    if (err != 0)
        return err;
    if (meta->partition != partition || meta->id == 0 || meta->leaf_bits < MERKLE_LEAF_BITS_MIN ||
        meta->leaf_bits > MERKLE_LEAF_BITS_MAX || meta->standing > STANDING_AWAY)
        return -ERR_CORRUPT;
    return 0;
}

static int load_meta(struct vnode *v, const struct vnode_conf *conf)
{
    int err = vnode_read_meta(v->env, v->partition, &v->work.meta);

    return err == 0 && v->work.meta.q_bits != conf->q_bits ? -ERR_INVAL : err;
}

void vnode_publish_root(struct vnode *v)
{
    v->root = 0;
    for (uint32_t i = 0; i < 1u << v->work.meta.leaf_bits; i++)
        v->root += v->work.leaves[i].hash;
}

void vnode_cancel_split(struct vnode *v)
{
    free(v->work.split.leaves);
    v->work.split = (struct vnode_split){0};
}

/* Load the leaf hashes. A row that fails its check is reported by -ERR_CORRUPT: the caller rebuilds
 * them. */
static int load_leaves(struct vnode *v)
{
    uint32_t count = 1u << v->work.meta.leaf_bits;
    struct mixed_cursor c = {.table = mixed_table_of(v->env, LMDB_LEAVES)};
    int err;

    v->work.leaves = calloc(count, sizeof *v->work.leaves);
    if (v->work.leaves == NULL)
        return -ERR_NOMEM;
    for (err = mixed_table_seek(&c, slice_str("")); err == 0; err = mixed_table_next(&c)) {
        struct slice key = c.key, row = c.value;
        uint32_t index;
        struct merkle_leaf leaf;

        if (summary_row_is_key(key))
            break;
        if (key.len != 4)
            return -ERR_CORRUPT;
        index = (uint32_t)load_be(key.data, 4);
        if (index >= count || !merkle_leaf_decode(index, row, &leaf))
            return -ERR_CORRUPT;
        v->work.leaves[index] = leaf;
    }
    if (err != 0 && err != -ERR_NOTFOUND)
        return err;
    vnode_publish_root(v);
    return 0;
}

void vnode_measure(struct vnode *v, struct lmdb_env *env)
{
    v->work.file_bytes = lmdb_env_bytes(env);
    v->work.free_bytes = lmdb_env_measure(env, &v->work.object_bytes);
    v->work.hole_bytes = lmdb_holes_bytes(env, v->work.free_bytes);
    v->work.runs = runs_measure(env);
}

/* A leaf that awaits the backfill counts too few rows, and none counts too many. So the right total proves each leaf right. */
static void publish_live_spans(struct vnode *v)
{
    const struct vnode_work *w = &v->work;
    uint32_t count = 1u << w->meta.leaf_bits, live = 0;

    free(v->live_spans);
    v->live_spans = NULL;
    if (w->tombs <= w->keys)
        return;
    for (uint32_t i = 0; i < count; i++)
        live += merkle_leaf_live_count(w->leaves[i]);
    if (live != w->keys)
        return;
    v->live_spans = malloc(count * sizeof *v->live_spans);
    v->live_bits = w->meta.leaf_bits;
    for (uint32_t i = 0; v->live_spans != NULL && i < count; i++)
        v->live_spans[i] = merkle_leaf_live_spans(w->leaves[i]);
}

void vnode_publish_numbers(struct vnode *v)
{
    const struct vnode_work *w = &v->work;

    publish_live_spans(v);
    v->keys = w->keys;
    v->hidden_rows = w->hidden.rows;
    v->knows_hidden_rows = w->hidden.is_known;
    v->tombs = w->tombs;
    v->timed = w->timed;
    v->next_expiry = w->next_expiry;
    v->next_tomb = w->next_tomb;
    v->file_bytes = w->file_bytes;
    v->free_bytes = w->free_bytes;
    v->hole_bytes = w->hole_bytes;
    v->object_bytes = w->object_bytes - min_u64(w->object_bytes, w->runs.garbage_bytes);
    v->runs = w->runs;
    v->compaction.garbage_bytes = w->runs.garbage_bytes;
}

static void load_numbers(struct vnode *v)
{
    struct vnode_work *w = &v->work;

    w->next_expiry = vnode_first_time(mixed_table_of(v->env, LMDB_EXPIRY));
    w->next_tomb = vnode_first_time(mixed_table_of(v->env, LMDB_TOMBS));
    w->tombs = mixed_table_count(mixed_table_of(v->env, LMDB_TOMBS));
    w->timed = mixed_table_count(mixed_table_of(v->env, LMDB_EXPIRY));
    w->keys = mixed_table_count(mixed_table_of(v->env, LMDB_DATA)) - w->tombs;
    w->hidden = load_hidden(v);
    if (w->inherited_commits == 0)
        w->synced_commits = lmdb_env_commits(v->env);
    lmdb_reader_reset(v->env);
    vnode_measure(v, v->env);
    vnode_publish_numbers(v);
}

static int quarantine(struct vnode *v, const struct vnode_conf *conf)
{
    lmdb_env_close(v->env);
    v->env = NULL;
    data_loss_note(conf->data_dir, conf->runtime_dir);
    return vnode_set_aside(conf->data_dir, v->partition, &conf->ruins[v->partition]);
}

int vnode_replace(struct vnode *v, const struct vnode_conf *conf)
{
    struct vnode_work *w = &v->work;
    struct merkle_leaf *leaves = calloc(1u << MERKLE_LEAF_BITS_FIRST, sizeof *leaves);
    int err;

    if (leaves == NULL)
        return -ERR_NOMEM;
    compaction_close(&v->compaction);
    lmdb_env_close(v->env);
    v->env = NULL;
    data_loss_note(conf->data_dir, conf->runtime_dir);
    err = atomic_load(&v->unlinked) ? -ERR_NOTFOUND
                                    : vnode_set_aside(conf->data_dir, v->partition, &w->ruin);
    if (err == 0)
        err = vnode_make(v, conf, STANDING_MISSING);
    if (err == 0)
        err = vnode_write_id(conf->data_dir, v, conf->worker);
    if (err != 0) {
        free(leaves);
        lmdb_env_close(v->env);
        v->env = NULL;
        return err == -ERR_NOTFOUND ? 0 : err; /* given away meanwhile: it is closed next */
    }
    vnode_cancel_split(v);
    free(w->leaves);
    w->leaves = leaves;
    w->backfill = (struct vnode_backfill){0};
    w->hidden = (struct vnode_hidden){.is_known = true};
    w->keys = w->tombs = w->timed = w->next_expiry = w->next_tomb = 0;
    w->file_bytes = lmdb_env_bytes(v->env);
    w->free_bytes = w->hole_bytes = w->object_bytes = 0;
    w->synced_commits = lmdb_env_commits(v->env);
    w->renewed = true;
    return 0;
}

/* Open what is there; with a bad environment or none, make a new one. */
static int open_or_create(struct vnode *v, const struct vnode_conf *conf, bool create,
                          bool expected, struct vnode_opened *found)
{
    char path[FILE_PATH];
    int err;

    vnode_folder(path, conf->data_dir, v->partition);
    err = file_find(path);
    if (err != 0 && err != -ERR_NOTFOUND)
        return err;
    if (err == 0) {
        err = lmdb_copy_sweep(path);
        if (err == 0)
            err = lmdb_env_open(&v->env, path);
        if (err == 0)
            err = load_meta(v, conf);
        else if (err == -ERR_NOTFOUND)
            err = -ERR_CORRUPT; /* files are missing from the folder */
        if (err != -ERR_CORRUPT)
            return err;
        err = quarantine(v, conf);
        if (err != 0)
            return err;
        found->quarantined = true;
    } else if (expected) {
        log_error("vnode %" PRIu32 " is missing: its directory is gone; creating an empty one",
                  v->partition);
        data_loss_note(conf->data_dir, conf->runtime_dir);
        found->lost = true;
    } else if (!create) {
        return -ERR_NOTFOUND;
    }
    found->created = true;
    return vnode_make(v, conf,
                      found->lost || found->quarantined ? STANDING_MISSING
                                                        : (enum standing)conf->fresh_standing);
}

/* Is what was opened what this node last had? Otherwise it takes a new id. */
static int recognise(struct vnode *v, const struct vnode_conf *conf,
                     const struct vnode_expected *expected, struct vnode_opened *found)
{
    struct vnode_meta *meta = &v->work.meta;
    static thread_local struct log_limit limit; /* a copied directory has a line for each vnode */
    const char *what = NULL, *const copy = "its file is a copy";
    uint64_t inode, birth_ns, commits = lmdb_env_commits(v->env);
    int err = lmdb_env_identity(v->env, &inode, &birth_ns);

    if (err != 0)
        return err;
    if (expected->id != meta->id)
        what = "its .id file names another id";
    else if (identity_is_copy(conf->data_dir, (struct identity){meta->inode, meta->birth_ns},
                              (struct identity){inode, birth_ns}))
        what = copy;
    else if (commits < expected->commits ||
             commits < commits_least(conf->commits, v->partition, meta->id))
        what = "its file was rolled back";
    found->adopted = what == NULL && (inode != meta->inode || birth_ns != meta->birth_ns);
    meta->inode = inode;
    meta->birth_ns = birth_ns;
    if (what == NULL)
        return 0;
    log_limited(&limit, what == copy ? LOG_NOTICE : LOG_ERROR,
                "vnode %" PRIu32 " is not the one that was last open here (%s): it takes a new id",
                v->partition, what);
    vnode_take_new_id(meta, STANDING_AWAY); /* it may be as old as one likes */
    found->renewed = true;
    return 0;
}

/* A killed worker may have left its last commit in the page cache. This run records that commit as durable, and frees
 * the journal that covers it. A commit that is on record already needs no sync. On a full disk, the first job syncs instead. */
static int sync_last_commit(struct vnode *v, const struct vnode_conf *conf,
                            const struct vnode_expected *expected)
{
    uint64_t id = v->work.meta.id, commits = lmdb_env_commits(v->env);
    uint64_t durable = max_u64(expected->id == id ? expected->commits : 0,
                               commits_least(conf->commits, v->partition, id));
    int err = commits == durable ? 0 : lmdb_write_sync(v->env);

    if (err != -ERR_DISKFULL || commits < durable)
        return err;
    v->work.inherited_commits = commits;
    v->work.synced_commits = durable;
    return 0;
}

/* Where the dots of this run begin. Numbers from start * STARTS_DOTS on belong to this start, unless a
 * run before it gave so many that it had to reserve beyond its own share. A changed meta row has to be
 * committed in any case. So do the numbers of a start that is not recorded. */
static int open_dots(struct vnode *v, const struct vnode_conf *conf, bool changed)
{
    struct vnode_meta *meta = &v->work.meta;
    uint64_t first = conf->start * STARTS_DOTS;
    uint64_t before = meta->reserved;
    int err;

    if (before < first && !changed && !conf->start_unsaved) {
        v->next_n = first;
        meta->reserved = first + STARTS_DOTS - 1;
        return 0;
    }
    v->next_n = before < first ? first : before + 1;
    meta->reserved = v->next_n + VNODE_DOT_BLOCK - 1;
    err = vnode_commit_meta(v);
    if (err == -ERR_DISKFULL)
        meta->reserved = v->next_n - 1;
    return err;
}

static int open_steps(struct vnode *v, const struct vnode_conf *conf, bool create,
                      struct vnode_opened *found)
{
    struct vnode_expected expected = {0};
    int err = vnode_load_id(conf->data_dir, v->partition, &expected);

    if (err != 0 && err != -ERR_NOTFOUND && err != -ERR_CORRUPT) {
        log_error("vnode %" PRIu32 ": its .id file cannot be read: %s", v->partition,
                  err_text(err));
        return err;
    }
    bool is_expected = err != -ERR_NOTFOUND || commits_expect(conf->commits, v->partition);
    err = open_or_create(v, conf, create, is_expected, found);
    if (err == 0 && !found->created)
        err = sync_last_commit(v, conf, &expected);
    if (err == 0 && !found->created)
        err = recognise(v, conf, &expected, found);
    if (err != 0)
        return err;
    err = load_leaves(v);
    if (err == -ERR_CORRUPT) {
        log_error("vnode %" PRIu32 " has damaged Merkle leaves: it takes a new id", v->partition);
        vnode_take_new_id(&v->work.meta, STANDING_MISSING);
        found->renewed = true;
        v->want |= VNODE_RENEW | VNODE_REBUILD;
        err = 0;
    }
    if (err != 0)
        return err;
    lmdb_reader_reset(v->env);
    err = open_dots(v, conf, found->renewed || found->adopted);
    /* LMDB allocates as much as its list of free pages says. If that is damaged, every start would fail here. */
    if (err == -ERR_NOMEM && lmdb_write_check(v->env) == -ERR_CORRUPT)
        err = -ERR_CORRUPT;
    /* A recovery for another number of workers leaves a vnode its worker until the journal is done with. */
    bool as_expected = v->work.meta.id == expected.id &&
                       (expected.worker == conf->worker || conf->worker == VNODE_NO_WORKER);
    if (err == -ERR_DISKFULL && as_expected)
        err = 0; /* it can be read; the first dot will ask for a block again */
    if (err == 0 && !as_expected)
        err = v->work.inherited_commits != 0 ? -ERR_DISKFULL
                                             : vnode_write_id(conf->data_dir, v, conf->worker);
    if (err == 0 && v->work.inherited_commits == 0)
        commits_note(conf->commits, v->partition, v->work.meta.id, lmdb_env_commits(v->env));
    return err;
}

int vnode_open(struct vnode **out, const struct vnode_conf *conf, uint32_t partition, bool create,
               struct vnode_opened *found)
{
    struct vnode *v = calloc(1, sizeof *v);
    int err;

    if (v == NULL)
        return -ERR_NOMEM;
    memset(found, 0, sizeof *found);
    v->partition = partition;
    v->q_bits = conf->q_bits;
    wbuf_init(&v->live, conf->pool);
    wbuf_init(&v->frozen, conf->pool);
    wbuf_init(&v->hints_live, conf->pool);
    wbuf_init(&v->hints_frozen, conf->pool);
    wbuf_init(&v->pages_live.entries, conf->pool);
    wbuf_init(&v->pages_frozen.entries, conf->pool);
    err = open_steps(v, conf, create, found);
    if (err == -ERR_CORRUPT && !found->created) { /* it looked good at first */
        free(v->work.leaves);
        v->work.leaves = NULL;
        v->want = 0;
        v->work.inherited_commits = 0;
        err = quarantine(v, conf);
        if (err == 0)
            err = open_steps(v, conf, create, found);
        found->quarantined = true;
        found->renewed = found->lost = false;
    }
    if (err != 0) {
        vnode_close(v);
        return err;
    }
    v->id = v->work.meta.id;
    v->reserved = v->work.meta.reserved;
    v->standing = v->work.meta.standing;
    v->was_in_sync = v->standing == STANDING_WHOLE;
    v->horizon_ms = v->work.meta.horizon_ms;
    load_numbers(v);
    v->work.ruin = conf->ruins[partition];
    conf->ruins[partition] = (struct lmdb_ruin){0};
    *out = v;
    return 0;
}

void vnode_close(struct vnode *v)
{
    ASSERT(!v->busy && !v->listed);
    compaction_close(&v->compaction);
    lmdb_env_close(v->env);
    lmdb_env_close(v->work.relocked);
    lmdb_ruin_close(&v->work.ruin);
    wbuf_clear(&v->live);
    wbuf_clear(&v->frozen);
    wbuf_clear(&v->hints_live);
    wbuf_clear(&v->hints_frozen);
    page_buffer_clear(&v->pages_live);
    page_buffer_clear(&v->pages_frozen);
    vnode_cancel_split(v);
    free(v->work.leaves);
    free(v->live_spans);
    free(v->change_log);
    free(v);
}

uint64_t vnode_first_time(struct mixed_table t)
{
    struct mixed_cursor c = {.table = t};

    return mixed_table_seek(&c, slice_str("")) == 0 ? index_time_of(c.key) : 0;
}

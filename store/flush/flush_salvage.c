/* What is sound in the damaged file of a vnode goes into the new one that takes its place. Part of a flush
 * (flush_impl.h). */
#include "store/flush/flush_impl.h"

#include "base/check.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "store/vnode/vnode_salvage.h"

#include <inttypes.h>

enum {
    TXN_ROWS = 4096, /* in one transaction */
    TXN_BYTES = 4 << 20,
    ROOM_TIMES = 2,
};

struct salvage {
    struct flush *f;
    struct salvage_sink sink;
    bool may_be_stale;           /* the other replicas may have deleted and purged these rows */
    uint64_t rows, bytes, saved; /* rows and bytes: of the open transaction */
};

static int commit(struct salvage *s)
{
    uint64_t rows = s->rows;
    int err = flush_commit(s->f, 0);

    s->rows = s->bytes = 0;
    if (err != 0 && err != -ERR_DISKFULL) /* the new file must not be used any more */
        check_panic("vnode %" PRIu32 ": flush failed: %s; check the disk", s->f->v->partition,
                    err_text(err));
    s->saved += err == 0 ? rows : 0;
    return err;
}

static int finish(struct salvage *s, int err)
{
    if (s->rows == 0)
        return err;
    return err == 0 ? commit(s) : flush_commit(s->f, err);
}

static void make_room(struct vnode *v, size_t value_len)
{
    lmdb_env_make_room(v->env, ROOM_TIMES * (lmdb_env_bytes(v->env) + TXN_BYTES + value_len));
}

/* The rows of a packed file may not fit on the disk, or in the map, unless they are packed again. */
static int begin(struct salvage *s, size_t value_len)
{
    struct vnode *v = s->f->v;
    int err = 0;

    make_room(v, value_len);
    if (s->sink.is_packed && s->saved == 0)
        err = flush_convert_data(s->f, UINT64_MAX);
    return err != 0 ? err : flush_begin(s->f);
}

static int save_row(void *arg, struct slice key, struct slice value)
{
    struct salvage *s = arg;
    struct position pos;
    int err = 0;

    memcpy(pos.b, key.data, sizeof pos.b);
    if (position_partition(&pos, s->f->v->q_bits) != s->f->v->partition)
        return 0;
    if (s->rows > 0 && (value.len > TXN_BYTES || !flush_has_room(s->f, NULL, &pos)))
        err = commit(s);
    if (err == 0 && s->rows++ == 0)
        err = begin(s, value.len);
    if (err != 0)
        return err;
    if (s->may_be_stale)
        s->f->v->work.meta.standing = STANDING_AWAY;
    s->bytes += value.len;
    err = flush_replace_bucket(s->f, &pos, (struct slice){0}, value);
    return err == 0 && (s->rows == TXN_ROWS || s->bytes >= TXN_BYTES) ? commit(s) : err;
}

static int save_page(void *arg, struct slice key, struct slice page)
{
    struct salvage *s = arg;
    int err = 0;

    if (key.len != PAGE_KEY)
        return 0;
    if (s->rows > 0 &&
        (s->bytes + page.len > TXN_BYTES || !runs_has_room(s->f->txn.batch, LMDB_COLLECTIONS, key)))
        err = commit(s);
    if (err == 0 && s->rows++ == 0) {
        make_room(s->f->v, page.len);
        err = flush_pages_begin(s->f);
    }
    if (err != 0)
        return err;
    s->bytes += key.len + page.len;
    runs_put(s->f->txn.batch, LMDB_COLLECTIONS, key, page);
    return 0;
}

/* They go first, so that an interrupted salvage leaves no object without its pages. */
static int salvage_pages(struct flush *f)
{
    struct salvage s = {.f = f, .sink = {.row = save_page, .arg = &s}};
    int err = finish(&s, vnode_salvage_pages(&f->v->work.ruin, &s.sink));

    if (s.saved > 0)
        log_notice("vnode %" PRIu32 ": %" PRIu64 " intact collection pages were salvaged",
                   f->v->partition, s.saved);
    return err;
}

void flush_salvage(struct flush *f, bool may_be_stale)
{
    struct salvage s = {.f = f, .sink = {.row = save_row, .arg = &s}, .may_be_stale = may_be_stale};
    struct vnode *v = f->v;
    int pages_err = salvage_pages(f);
    int err = pages_err == -ERR_IO ? 0 : finish(&s, vnode_salvage_rows(&v->work.ruin, &s.sink));

    err = err != 0 ? err : pages_err;
    if (flush_split_all(f) == -ERR_IO)
        check_panic("vnode %" PRIu32 ": flush failed; check the disk", v->partition);
    v->work.salvage_err = err;
    lmdb_ruin_close(&v->work.ruin);
    log_notice("vnode %" PRIu32 ": %" PRIu64
               " intact records were salvaged from the damaged file%s%s",
               v->partition, s.saved, err != 0 ? ", then: " : "", err != 0 ? err_text(err) : "");
}

/* What is sound in the damaged file of a vnode goes into the new one that takes its place. Part of a flush
 * (flush_impl.h). */
#include "store/flush/flush_impl.h"

#include "base/check.h"
#include "base/err.h"
#include "base/log.h"
#include "store/runs/runs_salvage.h"

#include <inttypes.h>

enum {
    TXN_ROWS = 4096, /* in one transaction */
    TXN_BYTES = 4 << 20,
};

struct salvage {
    struct flush *f;
    struct position last;
    uint64_t rows, bytes, saved; /* rows and bytes: of the open transaction */
};

static bool is_sound(struct flush *f, const struct position *pos, struct slice bucket)
{
    size_t at = 0;
    int rc;

    while ((rc = bucket_next(bucket, &at, &f->reader)) == 1)
        if (!bucket_fits(&f->reader, pos))
            return false;
    return rc == 0 && bucket.len > 0;
}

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

static int save_row(void *arg, struct slice key, struct slice value)
{
    struct salvage *s = arg;
    struct position pos;
    int err = 0;

    if (key.len != sizeof pos.b)
        return 0;
    memcpy(pos.b, key.data, sizeof pos.b);
    /* Leaf hashes are added up in order. A row that is not in it is damaged, or an older one. */
    if (position_compare(&pos, &s->last) <= 0 ||
        position_partition(&pos, s->f->v->q_bits) != s->f->v->partition ||
        !is_sound(s->f, &pos, value))
        return 0;
    s->last = pos;
    if (s->rows++ == 0)
        err = flush_begin(s->f);
    if (err != 0)
        return err;
    s->bytes += value.len;
    err = flush_replace_bucket(s->f, &pos, (struct slice){0}, value);
    return err == 0 && (s->rows == TXN_ROWS || s->bytes >= TXN_BYTES) ? commit(s) : err;
}

void flush_salvage(struct flush *f)
{
    struct salvage s = {.f = f};
    struct vnode *v = f->v;
    int err = runs_salvage(&v->work.ruin, save_row, &s);

    if (err == 0 || (err == -ERR_CORRUPT && s.rows + s.saved == 0))
        err = lmdb_ruin_rows(&v->work.ruin, save_row, &s);
    if (err == 0 && s.rows > 0)
        err = commit(&s);
    else if (s.rows > 0)
        flush_commit(f, err);
    if (flush_split_leaves(f) == -ERR_IO)
        check_panic("vnode %" PRIu32 ": flush failed; check the disk", v->partition);
    lmdb_ruin_close(&v->work.ruin);
    log_notice("vnode %" PRIu32 ": %" PRIu64
               " intact records were salvaged from the damaged file%s%s",
               v->partition, s.saved, err != 0 ? ", then: " : "", err != 0 ? err_text(err) : "");
}

/* Verifies the rows of a damaged vnode. See vnode_salvage.h. */
#include "store/vnode/vnode_salvage.h"

#include "base/bitflip.h"
#include "base/err.h"
#include "store/row/bucket.h"
#include "store/runs/runs_salvage.h"

#include <stdlib.h>

struct salvage {
    struct salvage_sink *sink, of_runs;
    struct position last;
    struct buf copy;
    struct bucket_reader reader;
};

static void pass_remains(void *arg, struct slice key, struct slice value)
{
    salvage_note_remains(((struct salvage *)arg)->sink, key, value);
}

static int verify_row(void *arg, struct slice key, struct slice bucket)
{
    struct salvage *s = arg;
    bool sound = bucket_is_sound(bucket, &s->reader);

    if (!sound && bucket.len > 0) {
        s->sink->damaged = true;
        buf_clear(&s->copy);
        if (buf_append(&s->copy, bucket.data, bucket.len) != 0)
            return -ERR_NOMEM;
        bucket = buf_slice(&s->copy);
        sound = bucket_correct(buf_head(&s->copy), bucket.len, &s->reader);
    }
    /* The row's key has no checksum, but follows from the object's. */
    const struct position position = sound ? position_of(s->reader.object.key) : s->last;
    struct slice right_key = slice_of(position.b, sizeof position.b);

    if (position_compare(&position, &s->last) <= 0 || !bitflip_is_near(key, right_key)) {
        pass_remains(s, key, bucket);
        return 0;
    }
    s->sink->damaged |= !slice_equal(key, right_key);
    s->sink->is_packed = s->of_runs.is_packed;
    s->last = position;
    return s->sink->row(s->sink->arg, right_key, bucket);
}

int vnode_salvage_rows(const struct lmdb_ruin *ruin, struct salvage_sink *sink)
{
    struct salvage *s = calloc(1, sizeof *s);
    struct lmdb_salvage *file;

    if (s == NULL)
        return -ERR_NOMEM;
    s->sink = sink;
    s->of_runs = (struct salvage_sink){.row = verify_row, .remains = pass_remains, .arg = s};
    int err = lmdb_salvage_open(ruin, &file);

    if (err == 0)
        err = runs_salvage(file, LMDB_DATA, &s->of_runs, &(struct run_key){0});
    if (err == -ERR_CORRUPT || (err == 0 && lmdb_salvage_may_be_older(file)))
        pass_remains(s, slice_str(""), slice_str(""));
    if (err == 0 || err == -ERR_CORRUPT) {
        err = lmdb_salvage_scan(file, LMDB_DATA, verify_row, s);
        sink->damaged |= s->of_runs.damaged || lmdb_salvage_is_damaged(file);
    }
    lmdb_salvage_close(file);
    buf_free(&s->copy);
    free(s);
    return err;
}

int vnode_salvage_pages(const struct lmdb_ruin *ruin, struct salvage_sink *sink)
{
    struct lmdb_salvage *file;
    int err = lmdb_salvage_open(ruin, &file);

    if (err == 0)
        err = runs_salvage(file, LMDB_COLLECTIONS, sink, &(struct run_key){0});
    lmdb_salvage_close(file);
    return err == -ERR_CORRUPT ? 0 : err;
}

/* The table of collection pages in a vnode's file. See vnode_pages.h. */
#include "store/vnode/vnode_pages.h"

#include "base/err.h"

enum { VERIFY_BYTES = 256 << 10, REMOVED_ROWS = 256 };

int vnode_pages_reader(struct lmdb_env *env, struct runs_view **out)
{
    int err = runs_reader(env, out);

    return err == 0 && runs_table(*out, LMDB_COLLECTIONS)->runs == 0 ? -ERR_NOTFOUND : err;
}

int vnode_pages_get(struct lmdb_env *env, const uint8_t key[PAGE_KEY], struct slice *out)
{
    struct runs_view *runs;
    int err = vnode_pages_reader(env, &runs);

    return err != 0 ? err : runs_get(runs, LMDB_COLLECTIONS, slice_of(key, PAGE_KEY), out);
}

int vnode_pages_verify(struct mixed_table table, uint8_t cursor[PAGE_KEY], uint64_t *bytes)
{
    static const uint8_t start[PAGE_KEY];
    struct mixed_cursor c = {.table = table, .stop_every = REMOVED_ROWS, .scrubs = true};
    /* Only a seek to the empty key scrubs the first range. */
    int rc =
        mixed_table_seek(&c, slice_of(cursor, memcmp(cursor, start, PAGE_KEY) != 0 ? PAGE_KEY : 0));

    for (*bytes = 0; rc >= 0; rc = mixed_table_next(&c)) {
        if (c.key.len != PAGE_KEY)
            return -ERR_CORRUPT;
        if (*bytes >= VERIFY_BYTES) {
            memcpy(cursor, c.key.data, PAGE_KEY);
            return 0;
        }
        *bytes += rc == RUNS_DELETED ? REMOVED_ROWS * c.key.len : c.key.len + c.value.len;
    }
    return rc == -ERR_NOTFOUND ? 1 : rc;
}

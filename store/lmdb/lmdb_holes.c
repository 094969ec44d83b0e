/* Holes in place of free pages. See lmdb_holes.h. */
#include "store/lmdb/lmdb_holes.h"

#include "base/err.h"
#include "base/number.h"
#include "store/lmdb/lmdb_impl.h"
#include "store/lmdb/lmdb_tree.h"

#include <stdlib.h>
#include <sys/stat.h>

uint64_t lmdb_holes_bytes(struct lmdb_env *e, uint64_t free_bytes)
{
    uint64_t all = lmdb_env_bytes(e);
    struct stat st;

    if (fstat(lmdb_env_fd(e), &st) != 0 || (uint64_t)st.st_blocks * 512 >= all)
        return 0;
    /* The file system may also compress. */
    return min_u64(all - (uint64_t)st.st_blocks * 512, free_bytes);
}

/* LMDB lists its readers only as text. The line of an active one ends with its transaction. */
static int note_reader(const char *line, void *context)
{
    const char *word = strrchr(line, ' ');
    uint64_t *oldest = context;

    if (word != NULL && word[1] >= '0' && word[1] <= '9')
        *oldest = min_u64(*oldest, strtoull(word, NULL, 10));
    return 0;
}

int lmdb_holes_punch(struct lmdb_env *e, uint64_t keep_bytes)
{
    uint64_t newest = lmdb_env_commits(e), oldest = newest, page = 0;
    int err = -ERR_AGAIN;

    /* A reader that begins after this check gets the newest snapshot. */
    if (lmdb_env_is_unlocked(e) || mdb_reader_list(e->env, note_reader, &oldest) < 0)
        return -ERR_BUSY;
    for (uint64_t before = UINT64_MAX; err == -ERR_AGAIN && page != before;) {
        before = page;
        err = lmdb_tree_punch(lmdb_env_fd(e), oldest, keep_bytes, false, &page);
    }
    return err == 0 && oldest < newest ? -ERR_BUSY : err;
}

/* Reads the newest snapshot of a damaged LMDB file, without LMDB. It changes no file. All functions block.
 *
 * LMDB has no checksums, but its structure is redundant: a page names itself, its entries fill it exactly, and exactly one
 * tree or the free list has it. That corrects a flipped bit in the structure. Keys and values are for the caller to verify.
 * Memory holds four bits for each page, and eight bytes for each leaf. */
#ifndef CLOCKWISE_STORE_LMDB_LMDB_SALVAGE_H
#define CLOCKWISE_STORE_LMDB_LMDB_SALVAGE_H

#include "store/lmdb/lmdb_env.h"

struct lmdb_salvage;

/* Would a damaged meta page lead LMDB to an older snapshot? The remains of a failed commit are no damage.
 * It reads only the free list. Nobody may write meanwhile. */
bool lmdb_salvage_misleads(int fd);

/* The ruin is borrowed. -ERR_CORRUPT: no table can be found; -ERR_NOMEM. Close *out in either case. */
int lmdb_salvage_open(const struct lmdb_ruin *ruin, struct lmdb_salvage **out);
void lmdb_salvage_close(struct lmdb_salvage *f);

/* If so, LMDB must not open the file. */
bool lmdb_salvage_is_damaged(const struct lmdb_salvage *f);

/* A meta page is destroyed, so the snapshot may be the one before the newest. */
bool lmdb_salvage_may_be_older(const struct lmdb_salvage *f);

bool lmdb_salvage_has(const struct lmdb_salvage *f, enum lmdb_db db);

/* The slices are valid during the call, which may use lmdb_salvage_find(). A result other than 0 ends the caller, which
 * returns it. */
typedef int lmdb_salvage_fn(void *arg, struct slice key, struct slice value);

/* Pass the rows in the order of the tree. An empty key stands for rows that cannot be reached. */
int lmdb_salvage_scan(struct lmdb_salvage *f, enum lmdb_db db, lmdb_salvage_fn *each, void *arg);

/* Read the `len` bytes of a key's value. Keys can be damaged, so it offers each row that may be the wanted one, the likeliest
 * first, until `verify` accepts `out`. After false, `out` has the likeliest, or zeros. */
bool lmdb_salvage_find(struct lmdb_salvage *f, enum lmdb_db db, struct slice key, uint8_t *out,
                       size_t len, bool (*verify)(void *arg), void *arg);

/* Receives a table from the layers that verify rows. */
struct salvage_sink {
    lmdb_salvage_fn *row; /* a sound row in its newest version; the keys ascend */
    /* What is left of a row that is not passed, which may be anything. It precedes all rows from its key on. May be NULL. */
    void (*remains)(void *arg, struct slice key, struct slice value);
    /* Rows may be missing from `first` to `last`, inclusive. May be NULL. */
    void (*gap)(void *arg, struct slice first, struct slice last);
    void *arg;
    bool damaged;   /* set also if nothing is lost */
    bool is_packed; /* set before the first row if the file has packed values */
};

/* Above every key. */
#define SALVAGE_END slice_str("\xff\xff")

static inline void salvage_note_remains(struct salvage_sink *sink, struct slice key,
                                        struct slice value)
{
    sink->damaged = true;
    if (sink->remains != NULL)
        sink->remains(sink->arg, key, value);
}

static inline void salvage_note_gap(struct salvage_sink *sink, struct slice first,
                                    struct slice last)
{
    sink->damaged = true;
    if (sink->gap != NULL)
        sink->gap(sink->arg, first, last);
}

#endif

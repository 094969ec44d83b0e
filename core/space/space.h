/* Decides who may take how much of the free disk space, for both engines. The engines measure with file_disk_space(), and do
 * the I/O. docs/internals/disk-space.md gives the reasons. */
#ifndef CLOCKWISE_CORE_SPACE_SPACE_H
#define CLOCKWISE_CORE_SPACE_SPACE_H

#include "core/space_state.h"

#include <stdint.h>

enum {
    SPACE_SHORT_MARGINS = 2, /* SPACE_SHORT begins below this, and ends at one more */
    SPACE_IDLE_PROBES = 10,  /* measurements without background work that end SPACE_THROTTLED */
    SPACE_VNODE_PROBE_BYTES = 1 << 20, /* of writes to database 0 between two measurements */
    SPACE_VNODE_GROWTH = 2 /* bytes of a vnode's file that a byte of new rows may become */
};

/* The account of a group's replica. All zero at first. The replica keeps the byte counts up to date. */
struct space {
    uint64_t margin_bytes;
    uint64_t measured_bytes; /* free at the last measurement */
    uint64_t free_bytes;     /* the same, less what the replica has taken since */
    uint64_t slack_bytes;    /* free pages in its file, which only its rows can use */
    uint64_t
        pinned_bytes;     /* of those: freed by the last transaction, so the next cannot use them */
    uint64_t table_bytes; /* in the memory tables of all the worker's replicas */
    uint64_t flush_bytes; /* that its running flush has yet to write */

    enum space_level level;
    enum space_admission admission;
    uint32_t idle_probes;
};

enum space_use {
    SPACE_FOR_DATA,    /* an entry that adds data; it needs SPACE_FOR_LOG too */
    SPACE_FOR_LOG,     /* any entry that makes the log's files grow */
    SPACE_FOR_SEGMENT, /* a preallocated log segment */
    SPACE_FOR_FLUSH,   /* one transaction; it may fail, and is then tried again */
    SPACE_FOR_MERGE    /* of a range with garbage */
};

/* What a replica has observed, besides the byte counts. */
struct space_signals {
    bool stuck;        /* a write has found no room, and has not succeeded since */
    bool flush_failed; /* that write is a flush */
    bool log_at_end;   /* the log has no room for a typical batch */
    bool freeing;      /* background work that may make room is running or due */
    bool vnodes_full;  /* database 0 refuses writes */
    bool split_target; /* a split may fill its memory tables at once */
};

/* The room for log segments and LMDB's copies of pages on a disk of this size. */
uint64_t space_margin_bytes(uint64_t disk_bytes);

/* The most bytes that this use may take now. */
uint64_t space_available(const struct space *s, enum space_use use);

/* The free bytes below which new data stops. */
uint64_t space_needed(const struct space *s);

void space_measured(struct space *s, uint64_t disk_bytes, uint64_t free_bytes);
void space_take(struct space *s, uint64_t bytes);

/* A write did not fit, perhaps only according to an old measurement. */
void space_refused(struct space *s);

/* Set the level and the admission. */
void space_update(struct space *s, const struct space_signals *signals);

/* Has the disk reached SPACE_FILLING? */
bool space_is_filling(enum space_admission admission, uint64_t free_bytes, uint64_t margin_bytes);

/* The pages that a vnode needs to flush so many bytes of rows. */
uint64_t space_vnode_flush_bytes(uint64_t row_bytes);

/* A worker's account for database 0. */
struct space_vnodes {
    uint64_t margin_bytes, free_bytes; /* its shares */
    uint64_t journal_bytes;            /* for the next segments */
    uint64_t row_bytes;                /* in the write buffers */
    uint64_t flush_bytes;              /* by which their flushes may enlarge the files */
    uint64_t retained_bytes;           /* of the journal, which their flushes release */
    bool stuck;                        /* a flush has found no room */
};

enum space_admission space_admit_vnodes(const struct space_vnodes *v, uint64_t bytes);

/* May a compaction go on with a copy of `size` bytes, of which it has `written` some? It leaves `needed_bytes` to the writes,
 * unless it is the only way to regain that room. The first call, with nothing written, notes that in *regains. */
bool space_admit_copy(uint64_t free_bytes, uint64_t size, uint64_t written, uint64_t needed_bytes,
                      bool *regains);

#endif

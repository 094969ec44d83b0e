/* Reading a journal back: which records are there, where a torn tail is cut, what is damaged. Runs
 * at the start of a worker and in tools; blocks. */
#ifndef CLOCKWISE_STORE_JOURNAL_READ_H
#define CLOCKWISE_STORE_JOURNAL_READ_H

#include "store/journal/journal_format.h"
#include "store/journal/journal_manifest.h"
#include "store/journal/journal_member.h"

struct journal_segment {
    uint64_t sequence, last_lsn, bytes;
    uint64_t end;        /* one past its last good record; 0: it has none */
    uint64_t made_bytes; /* what its header says of its size */
    bool unused;         /* nothing was ever written to it */
    bool damaged;        /* records that were in it cannot be read */
};

struct journal_replay {
    /* Given by the caller. A segment of another worker counts as damage. `each` gets every good record in order of LSN; an error from it ends the
     * replay. progress may be NULL. */
    int (*each)(void *arg, const struct journal_record *record, struct slice payload);
    /* Gets the unverified payload of a PUT that is damaged in more than one bit. May be NULL. */
    int (*lost)(void *arg, const struct journal_record *record, struct slice payload);
    void (*progress)(void *arg, uint64_t done_bytes, uint64_t total_bytes);
    void *arg;
    uint32_t worker;
    uint32_t
        rewrite; /* so many of the newest segments with records are written again, not just synced */
    bool failed; /* a write or sync is known to have failed, so a CLEAN record may not be on disk */
    bool read_only; /* change and sync no file; a torn tail is only skipped */

    /* During `each`: where the payload lies. */
    uint64_t payload_segment, payload_offset;

    /* Found. */
    uint64_t records;
    uint64_t next_lsn;      /* after the newest good record; 1 for an empty journal */
    uint64_t next_sequence; /* free segment number */
    uint64_t damaged;       /* places where durable records cannot be read */
    uint64_t skipped;       /* damaged records between good ones */
    uint64_t corrected;     /* those of them that `each` got */
    bool
        lost_unknown; /* a segment is missing or has lost its header or its end, and so any number of records */
    bool clean; /* it was closed in an orderly way, or there is none */
    bool
        write_failed; /* a write or sync failed during the replay; on a full disk that is no error */
    uint64_t torn;    /* records of an unfinished batch that were cut off */
    struct journal_segment *segments; /* owned; oldest first */
    uint32_t segment_count;
    struct journal_manifest manifest;
    struct journal_copies copies; /* owned; lost or unwritten ones count as damage */
};

/* Replay the journal in `dir` (missing: an empty one). A torn tail is cut on disk before this
 * returns, and what was replayed is durable unless write_failed is set. A segment that the disk does
 * not give is damage; one that may not be read now, or for which there are no descriptors, is not. 0,
 * -ERR_NOMEM, -ERR_IO, -ERR_VERSION, -ERR_DENIED, -ERR_NOFILES, or what `each` returned. */
int journal_replay(const char *dir, struct journal_replay *r);
void journal_replay_free(struct journal_replay *r);

/* Did the worker close the journal in `dir` in an orderly way? Reads only the newest segment, and changes nothing.
 * Returns 1, 0 (also if there is no journal), or an error. */
int journal_ends_cleanly(const char *dir, uint32_t worker);

#endif

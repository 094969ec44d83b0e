/* The journal of one worker: append, group commit, segments. The bytes are in journal_format.h.
 *
 * Three threads: the loop appends to a batch in memory and hands it to the kernel once a turn, with one
 * write into blocks that exist already; the journal thread (made here) syncs, and goes to the next
 * segment when one is full; any other thread may call journal_prepare(), which makes the next segment
 * and recycles old ones and blocks.
 *
 * What the kernel has survives the death of this process, though not a power cut. So whatever tells
 * others of a record must wait until it has been handed over: see journal_kick(). */
#ifndef CLOCKWISE_STORE_JOURNAL_H
#define CLOCKWISE_STORE_JOURNAL_H

#include "base/slice.h"
#include "store/commit/commit_client.h"
#include "store/journal/journal_format.h"
#include "store/journal/journal_manifest.h"

struct journal;

struct journal_conf {
    const char *dir;         /* journal/<worker>, exists */
    const char *runtime_dir; /* see journal_guard_init() */
    uint32_t worker;
    uint32_t workers; /* of the node, which share the space for first segments; 0 counts as 1 */
    uint64_t segment_bytes;
    bool may_be_unused;              /* see journal_activate() */
    int durability;                  /* enum store_durability */
    uint64_t next_lsn;               /* first LSN to use */
    uint64_t next_sequence;          /* first segment number to use */
    void (*progress)(void *arg);     /* called by the journal thread when durable has moved,
                                      * or the batch no longer waits for a segment */
    void (*need_prepare)(void *arg); /* called by any thread when journal_prepare() has work */
    void *arg;
    struct commit_client commit; /* detached, or all zero */
};

struct journal_stats {
    uint64_t bytes, segments, syncs, shared_syncs, records, written_bytes;
    uint32_t last_sync_us, max_sync_us;
    uint64_t sync_started_us; /* of the unfinished sync, or 0 */
    bool full;                /* no segment could be made */
};

/* Make the first segment and the thread. */
int journal_open(struct journal **out, const struct journal_conf *conf);

/* A journal that may be unused, has no reserve, and has ample disk space starts dormant: it has one small segment, and prepares
 * no other file. This ends that state, as the first write does. For the thread that appends. */
void journal_activate(struct journal *j);

/* Write CLEAN (if the end is a clean one) after everything appended, sync, end the thread, free. The files
 * stay, but for the prepared one. */
void journal_close(struct journal *j, bool clean);

/* A segment from an earlier run (path is made from the sequence): released like the others when
 * nothing up to last_lsn is needed. */
int journal_adopt(struct journal *j, uint64_t sequence, uint64_t last_lsn, uint64_t bytes);

/* Continue the manifest that the replay has found, if any. Call it after the last journal_adopt(), and before the first append or
 * journal_prepare(). Afterwards the segments that were not adopted may be deleted. Blocks. */
void journal_adopt_manifest(struct journal *j, struct journal_manifest found);

/* Keep a manifest from the next journal_prepare() on. */
void journal_allow_manifest(struct journal *j);

/* For whom there is how much room on a full disk. */
enum journal_use {
    JOURNAL_WRITES,  /* what is left of the segment at work */
    JOURNAL_HINTS,   /* the same, but never -ERR_BUSY: see journal_hint_overdraft() */
    JOURNAL_DELETES, /* and the reserve, but for its last quarter, */
    JOURNAL_FREES    /* ... which is for what makes a segment free */
};

/* May a record with so many payload bytes, or several that take no more together, be appended now? 0, -ERR_BUSY (the
 * batch in memory is full, or it is not known yet whether there is room for another segment), -ERR_DISKFULL,
 * -ERR_NOMEM. After 0 the next appends of at most that size by the same thread cannot fail. */
int journal_check(struct journal *j, size_t payload, enum journal_use use);

/* How many records of this size may follow as JOURNAL_HINTS while JOURNAL_WRITES are refused as busy. If the disk turns
 * out to be full, they take a quarter of the reserve. */
uint32_t journal_hint_overdraft(const struct journal *j, size_t payload);

/* Append a record of up to three parts; returns its LSN. journal_check() must have said yes. */
uint64_t journal_append(struct journal *j, enum journal_type type, uint32_t partition,
                        struct slice a, struct slice b, struct slice c);

/* The worker has collection pages. From now on, segments get the version that may have their records, and each is synced before
 * the next is written. For the thread that appends. */
void journal_allow_pages(struct journal *j);

/* Bytes that wait for the next segment. journal_check() refuses from 32 MiB on. */
uint64_t journal_backlog(const struct journal *j);

/* Hand everything appended to the kernel, and wake the journal thread to sync it. True if the kernel
 * has it all; false while the rest waits for the next segment: progress is called when it has been
 * written, and others must not be told of it before. Ends the process if the write fails. */
bool journal_kick(struct journal *j);

/* Does only work in the background wait for the records that are appended from now on? Then they are synced with
 * others, or some milliseconds later: a sync costs everybody on the disk. Removals of hints and pages are always like
 * this. For the thread that appends. Off at first. */
void journal_set_patient(struct journal *j, bool patient);

/* Everything up to this LSN is on disk (always) or handed to the kernel (everysec, never; then
 * journal_kick() itself may move it, without a call of progress). */
uint64_t journal_durable(const struct journal *j);

/* The LSN that the next record will get. */
uint64_t journal_next_lsn(const struct journal *j);

/* Everything up to this LSN has been synced, whatever the configuration understands by durable. */
uint64_t journal_synced(const struct journal *j);

/* Somebody waits until everything up to this LSN has been synced, whatever the configuration says. Returns up to where
 * it has been. If that is not enough, a sync begins now, or when the one that is running has ended, and progress is
 * called after each until it is. Call it after journal_kick(). */
uint64_t journal_sync(struct journal *j, uint64_t lsn);

/* Block until the sync that journal_sync() has requested. -ERR_DISKFULL: the record waits for a segment that cannot be made. */
int journal_await_sync(struct journal *j, uint64_t lsn);

/* How many free segments stay for recycling. */
enum journal_spares {
    JOURNAL_SPARES_FEW,
    JOURNAL_SPARES_NONE, /* others find no room on the disk */
    JOURNAL_SPARES_ALL   /* the journal will soon need them */
};

/* Nothing with an LSN below `needed` is needed any more: whole segments below it become free, to be
 * recycled or removed by journal_prepare(). */
void journal_release(struct journal *j, uint64_t needed, enum journal_spares spares);

/* Remove all present records from the disk. The journal first moves to a newly made segment. It deletes the older ones when they are
 * released, and recycles none. For the thread that appends. */
void journal_begin_erasure(struct journal *j);

enum journal_erasure { JOURNAL_ERASURE_NONE, JOURNAL_ERASURE_MOVING, JOURNAL_ERASURE_DELETING };

enum journal_erasure journal_erasure(struct journal *j);

/* No replay will see a record up to this LSN. It is 0 until this run has removed or recycled a segment. */
uint64_t journal_erased(const struct journal *j);

/* Does a record with this LSN keep the journal from going on? There is no room for another segment, and it
 * lies in the oldest that is still needed. */
bool journal_is_held(const struct journal *j, uint64_t lsn);

/* Bytes that it will soon take of the disk, for its next segment and its reserve. */
uint64_t journal_wants(const struct journal *j);

/* Bytes in segments that are still needed, besides the one being written. */
uint64_t journal_retained(const struct journal *j);

struct journal_leisure;

/* Make the next segment and the reserve, recycle or remove released ones. Blocks, for a second where there is leisure
 * (store/journal/journal_file.h; NULL: none) and the segment at work is not half full. Returns -ERR_DISKFULL when there was no
 * room; call again later. */
int journal_prepare(struct journal *j, const struct journal_leisure *leisure);

/* A write or sync in the journal directory has failed. Record that (journal_guard.h), so that the next start treats it
 * as a power cut, and abort the process. A lack of descriptors only aborts. `what` names the operation. Any thread may
 * call this. */
_Noreturn void journal_fail(const struct journal *j, const char *what, int err);

void journal_stats(const struct journal *j, struct journal_stats *out);

#endif

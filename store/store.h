/* The storage engine of one worker: journal, write buffers, sorted write-back into one LMDB
 * environment per vnode. Used by workers, by tests and by bench-store.
 *
 * Threads: all functions here are called from one thread (the worker's loop) and never block for
 * longer than a page fault or a write to the page cache; a journal thread does nothing but fdatasync,
 * a flush thread nothing but write LMDB. Completion is a number: store_put() answers the journal sequence number
 * (LSN) of its record; store_durable() says up to which LSN everything is on disk; the descriptor
 * store_event_fd() becomes readable when that has moved or when a flush has finished, and
 * store_turn() must then be called.
 *
 * Files below the data directory:
 *   vnodes/<partition>/   LMDB environment: data, expiry index, Merkle leaves, hints, meta
 *   vnodes/<partition>.id which vnode is expected there (store/vnode/vnode.h)
 *   journal/<worker>/     segments NNNNNNNNNNNN.wal (store/journal/journal_format.h), reserve.wal, boot
 *                         (store/fs/boot.h), commits (store/fs/commits.h), failed (store/journal/journal_guard.h)
 *   quarantine/           vnodes that could not be read (store/fs/suspect.h: or of which we died), and
 *                         damaged segments of journals
 * docs/internals/storage.md explains how they work together.
 *
 * A vnode exists from store_vnode_open() with create on; it keeps its id and its dot counter in its
 * environment. It is opened by the worker that the assignment names and by no other process for
 * writing. */
#ifndef CLOCKWISE_STORE_STORE_H
#define CLOCKWISE_STORE_STORE_H

#include "base/buf.h"
#include "core/available/object/causal.h"
#include "core/ring/position.h"
#include "store/compact/compaction_conf.h"

struct store;

enum store_durability { STORE_ALWAYS, STORE_EVERYSEC, STORE_NEVER };

#define STORE_SEGMENT_MIN (64u << 10)

struct store_conf {
    const char *data_dir; /* must exist */
    const char
        *runtime_dir; /* records journal failures (store/journal/journal_guard.h); may be NULL */
    uint32_t worker;  /* names the journal folder */
    uint8_t q_bits;   /* partitions = 1 << q_bits */
    enum store_durability durability;
    uint64_t write_buffer_bytes; /* bound of all buffers of this worker */
    uint64_t preload_bytes;      /* of its files, brought into memory before they are read */
    uint64_t map_bytes;          /* storage.map_size: bound of one vnode (store/room.h) */
    uint64_t segment_bytes;      /* journal segment size, preallocated */
    uint32_t flush_age_ms;       /* a buffer older than this is flushed */
    uint32_t workers;            /* that write to this disk; 0: one */
    uint64_t btree_bytes;   /* a vnode with more data converts it to sorted runs; 0: the default */
    uint64_t convert_bytes; /* for tests: the most that is converted after a commit; 0: no limit */
    uint32_t split_shift;   /* for tests: a split of the leaves counts each row 2^this times */
    const char *boot_id;    /* NULL: of the running kernel; something else only for tests */
    bool lazy_journal;      /* preallocate it only once the store has data */
    struct commit_area *commit_area; /* NULL: the journal syncs only its own segments */
    bool no_compression;
    bool no_leaves; /* keep no Merkle leaves: only to measure what they cost */
    void (*progress)(void *arg, const char *what, uint64_t done, uint64_t total); /* recovery */
    void *progress_arg; /* progress may be NULL */
};

/* What an operator should know; a copy, filled by store_stats(). */
struct store_stats {
    uint64_t keys;       /* rows with anything alive in LMDB, all vnodes */
    uint64_t tombstones; /* and those without */
    uint64_t timed;      /* rows with a value that expires */
    uint64_t tombstones_purged;
    uint64_t buffer_bytes, buffer_limit;
    uint64_t allocated_bytes; /* of the buffers, with what their pool keeps for reuse */
    uint64_t flushing_bytes;  /* of the frozen buffers */
    uint64_t disk_free_bytes; /* UINT64_MAX: unknown */
    uint64_t journal_written_bytes;
    uint64_t journal_bytes, journal_segments, journal_syncs, journal_records;
    uint64_t journal_shared_syncs;
    uint64_t flushes, flushed_records, flushed_bytes;
    uint64_t corrupt_records, quarantined_vnodes, new_vnode_ids;
    uint64_t recovered_records;
    uint64_t pressure_us; /* time spent with store_pressure() true */
    uint64_t disk_full;   /* writes refused with -ERR_DISKFULL */
    uint64_t expired_dropped;
    uint64_t file_bytes;          /* pages in use by all vnode files */
    uint64_t runs, garbage_bytes; /* see struct runs_stats */
    uint64_t map_size_percent;    /* that the largest vnode uses */
    struct compaction_stats compaction;
    uint32_t vnodes_open;
    uint32_t last_sync_us, max_sync_us;
    uint64_t sync_started_us; /* of the unfinished sync, or 0 */
};

/* Open the engine: replays this worker's journal first (blocks; progress is reported). -ERR_IO,
 * -ERR_DISKFULL, -ERR_NOMEM, -ERR_VERSION, -ERR_INVAL (vnodes were made for another Q),
 * -ERR_DENIED, -ERR_NOFILES (a journal, or a vnode that it has writes for, cannot be read now); damaged
 * vnodes do not fail the open, they are quarantined and counted. On success *out is owned by the
 * caller. The process must not fork while a store is open. */
int store_open(struct store **out, const struct store_conf *conf);

/* That of its configuration. */
struct commit_area *store_commit_area(const struct store *s);

/* Flush nothing, sync the journal, mark a clean shutdown, close. Blocks for a sync. */
void store_close(struct store *s);

/* Open (and with create, make) the vnode of a partition. Idempotent. Blocks for a few syncs. A vnode
 * that cannot be read goes to quarantine and an empty one with a new id takes its place.
 * -ERR_NOTFOUND without create; -ERR_INVAL (another Q), -ERR_DISKFULL, -ERR_VERSION. *vnode_id is
 * its current id. */
int store_vnode_open(struct store *s, uint32_t partition, bool create, uint64_t *vnode_id);

/* Do all the disk work of store_vnode_open() in advance, so that it neither blocks nor fails. The vnode must not be open. Any thread
 * may call this, while no other opens or loads the partition. Errors as of store_vnode_open(). */
int store_vnode_load(struct store *s, uint32_t partition, bool create);
/* Is the vnode loaded or open? Not while another thread loads it. */
bool store_vnode_is_loaded(const struct store *s, uint32_t partition);

/* Unlink a vnode that has been given away. Its buffered writes are dropped. */
int store_vnode_drop(struct store *s, uint32_t partition);

/* Current id of an open vnode, 0 if it is not open. It changes when the vnode finds that it has
 * forgotten something (a record fails its checksum, say). */
uint64_t store_vnode_id(const struct store *s, uint32_t partition);

/* A fresh dot of the vnode. Never issued before, after any crash: numbers are reserved durably in
 * blocks ahead of use. -ERR_BUSY while a new block is being made durable (try after store_turn).
 * -ERR_DISKFULL: it needs a new id or a new block, for which there is no room now. */
int store_next_dot(struct store *s, uint32_t partition, struct dot *out);

/* A peer showed a dot that carries this vnode's id. If it was never issued here, the vnode has been
 * restored from an old copy: it takes a new id. Returns 1 if the id changed, else 0. */
int store_witness_dot(struct store *s, uint32_t partition, struct dot seen);

/* The stored object of a key (encoded, see core/available/object/object.h). *out stays valid until the next call on
 * this store, or the next read from another. -ERR_NOTFOUND; -ERR_CORRUPT if the record failed its checksum (the vnode has then
 * reported itself and is taking a new id: until store_next_dot() stops saying -ERR_BUSY). The
 * record is removed, so that a later get says -ERR_NOTFOUND. The record's key is compared in full.
 * -ERR_COLD instead of a page fault, while the thread defers reads (store/lmdb/residency.h). */
int store_get(struct store *s, uint32_t partition, const struct position *pos, struct slice key,
              struct slice *out);

/* The same, but for a large object in the file it returns the summary, if there is one (core/available/object/object_summary.h). */
int store_get_summary(struct store *s, uint32_t partition, const struct position *pos,
                      struct slice key, struct slice *out);

/* These keys, at most LIMIT_PREFETCH, are about to be read or written: have the CPU fetch their records, all at once
 * instead of one after the other. Any bytes will do for a key; those of other workers are skipped. It skips pages
 * that are not in memory. */
void store_prefetch(const struct store *s, const struct slice *keys, uint32_t count);

/* The same for keys whose positions are known. */
void store_prefetch_at(const struct store *s, const struct position *positions, uint32_t count);

/* Like store_get() by position alone, for those who walk positions. Should two keys share one, it
 * is the object of one of them. */
int store_get_at(struct store *s, uint32_t partition, const struct position *pos,
                 struct slice *out);

/* Does store_put() take whatever comes? If not, the disk is full, and vnodes may lack what they were sent. */
bool store_has_room(struct store *s);
/* The same for one vnode, which may also have reached storage.map_size. */
bool store_vnode_has_room(struct store *s, uint32_t partition);
void store_set_map_size(struct store *s, uint64_t bytes);

/* Replace the stored object of a key. `object` is encoded and carries the key; the bytes are copied.
 * It is visible to store_get() at once and durable when store_durable() >= *lsn. `object` must not
 * be what store_get() returned. -ERR_BUSY (the buffers are full beyond their bound: slow down
 * clients, try after store_turn()), -ERR_DISKFULL (the disk is full, or this
 * vnode has reached map_bytes), -ERR_NOMEM, -ERR_NOTFOUND (not open); then nothing
 * was changed. `shrinks` marks deletes, which may use the reserve kept for them when the disk is
 * full. */
int store_put(struct store *s, uint32_t partition, const struct position *pos, struct slice object,
              bool shrinks, uint64_t *lsn);

/* Everything with an LSN up to the result is durable as the configuration understands it: always,
 * synced; everysec and never, written: then store_kick() moves it, and the descriptor says nothing of
 * that. To be woken for what comes later, read it after store_turn(), not before. */
uint64_t store_durable(const struct store *s);

/* Somebody waits until everything up to this LSN has been synced, however the store is configured. Returns up to where
 * it has been. If that is not enough it soon will be, and the descriptor becomes readable after each sync: ask again
 * then. One sync serves all that has been written when it begins. Call it after store_kick(). */
uint64_t store_sync(struct store *s, uint64_t lsn);

/* Compact vnode files in the background by these settings, which are copied. At first all are zero. */
void store_set_compaction(struct store *s, const struct compaction_conf *conf);

/* Flush all vnodes, then compact each that has enough free pages. store_stats() shows the progress. */
void store_compact(struct store *s);

/* The same for every vnode, and the journal is replaced too. Afterwards no file has a value that is deleted now. */
void store_erase(struct store *s);

/* Becomes readable when store_turn() has something to do. Owned by the store. */
int store_event_fd(const struct store *s);

/* Collect what the threads have finished, start what is due. Call when the descriptor is readable
 * and at least every 100 ms, unless store_is_idle(). now_ms is wall time, for expiry. */
void store_turn(struct store *s, uint64_t now_mono_us, uint64_t now_ms);

/* Would store_turn() find nothing to do for this long, unless the store is used? O(partitions). */
bool store_is_idle(const struct store *s, uint64_t for_us);

/* Does only work in the background wait for what is written from now on? Its syncs are put together then, and
 * it waits some milliseconds. */
void store_set_patient(struct store *s, bool patient);

/* Hand everything written in this turn of the loop to the kernel, so that it survives this process, and
 * have it synced. Call once per turn, before anybody else can hear of those writes. False if something
 * is still in memory only, for want of a journal segment: then nobody may be told of it yet; the
 * descriptor becomes readable when it is worth asking again. Blocks for a write to the page cache. */
bool store_kick(struct store *s);

/* The CPU is short: the flush thread is not to be left with what nobody else wants of it. Does not block. */
void store_set_cpu_short(struct store *s, bool cpu_short);

/* Change conf->write_buffer_bytes. Each call returns some of the unused memory beyond it to the system. */
void store_set_buffer_limit(struct store *s, uint64_t bytes);

/* True while buffers are so full that clients must be slowed down. Not while they cannot be flushed to
 * a full disk: then reads and deletes go on, and writes are refused. */
bool store_pressure(const struct store *s);

void store_stats(const struct store *s, struct store_stats *out);

/* Number of keys with live records in one vnode (approximate while writes are buffered). */
uint64_t store_vnode_keys(const struct store *s, uint32_t partition);

/* Walk the keys of one vnode in position order, buffers included: from *cursor (all zero: the
 * start) up to `max` objects are passed to `each` (encoded; valid during the call); *cursor is then
 * the position to go on from. Returns 1 at the end of the vnode, else 0 (perhaps with no object), or an error. A damaged row
 * is reported like in store_get() and left out. `each` must not call the store. */
int store_scan(struct store *s, uint32_t partition, struct position *cursor, uint32_t max,
               void (*each)(void *arg, const struct position *pos, struct slice object), void *arg);

/* The same for a caller that needs only the keys. It passes summaries as store_get_summary() does, and may skip tombstones. */
int store_scan_keys(struct store *s, uint32_t partition, struct position *cursor, uint32_t max,
                    void (*each)(void *arg, const struct position *pos, struct slice object),
                    void *arg);

/* ---- What anti-entropy needs. See core/available/object/horizon.h. */

struct store_vnode_state {
    uint64_t id;
    uint64_t horizon_ms;     /* 0 if it has forgotten anything */
    uint64_t generation;     /* changes with every write, buffers included, and with every start */
    uint64_t dirty_since_ms; /* wall time of the oldest write that is not in the tree; 0: none;
                                REPAIR_DIRTY_REPLAYED */
    uint64_t last_write_ms;  /* wall time */
    uint64_t late_ms;        /* wall time: something last came late; at least that of the opening */
    uint64_t root;           /* sum of the leaves */
    uint64_t keys, tombstones; /* in the tree */
    uint64_t object_bytes;     /* of their pages, unless no key is live, and of buffered objects */
    uint64_t saved_bytes;      /* by which compression has reduced that */
    uint64_t buffered_keys, buffered_bytes; /* and what is not in it yet, hints included */
    uint8_t standing;                       /* enum standing */
    bool was_in_sync; /* in this run, so it can have forgotten only its newest or damaged records */
    bool flushing;    /* what was buffered when store_flush() was called is not all in the tree */
};
/* -ERR_NOTFOUND if the vnode is not open. */
int store_vnode_state(const struct store *s, uint32_t partition, struct store_vnode_state *out);

/* Append all objects of a vnode that are not in its file yet, in no order (store/snapshot/overlay.h); they are durable from *lsn
 * on. -ERR_AGAIN: they have to be written back to be seen, for they are more than LIMIT_OVERLAY, on their way there,
 * or rows have been removed; -ERR_NOTFOUND, -ERR_NOMEM. What was appended has no meaning then. */
int store_buffered(const struct store *s, uint32_t partition, struct buf *out, uint64_t *lsn);

/* Standing and horizon alone; a vnode that is not open has nothing. */
uint8_t store_standing(const struct store *s, uint32_t partition, uint64_t *horizon_ms);

/* Have all vnodes that a new ring gives this node been made, by whichever of its workers? It is noted in the data
 * directory, for what is not there later has been lost. store_note_founded() blocks for syncs. -ERR_DISKFULL,
 * -ERR_IO. */
bool store_founded(const struct store *s);
int store_note_founded(struct store *s);
/* Has a vnode of this partition been made here, by whichever worker? One that is missing since is made by
 * store_vnode_open(), which tells of the loss. Blocks for a look at the disk. */
bool store_has_vnode(const struct store *s, uint32_t partition);

/* Make the vnodes of these partitions, which must have none; they are not open then. What it fails to make
 * store_vnode_open() does. May be called by another thread, while nobody opens one of them. Blocks for syncs: for a few
 * of each vnode; or, `at_once`, of all that the file system has not written yet, which is faster for many but slows
 * others down. */
int store_make_vnodes(struct store *s, const uint32_t *partitions, uint32_t count, bool at_once);

/* From now on vnodes that are made where nothing was before are whole: the ring is being founded, so
 * there is nothing that they could lack. Otherwise they are STANDING_MISSING. */
void store_set_founding(struct store *s, bool founding);

/* The protocol version that all members speak. It decides whether the journal keeps a manifest, and whether a vnode
 * stores its count of hidden rows. */
void store_set_protocol(struct store *s, uint8_t protocol);

/* While this is set, expired values stay on disk. Dropping one by a wrong clock cannot be undone, and repair would not
 * notice it. */
void store_keep_expired(struct store *s, bool keep);

/* The bits of enum ring_disk. store_next_dot() obeys them. */
void store_set_disk(struct store *s, uint8_t disk);

/* This node has been out of touch for too long: vnodes that were whole or hold data are STANDING_AWAY, those that are
 * open and those that will be. */
void store_set_away(struct store *s);

/* The clock has been set: no horizon says anything any more. */
void store_forget_horizons(struct store *s);

/* Set the standing, or raise the horizon, of the vnode with this id. More belief holds when it is
 * durable, soon (should the vnode take a new id before, it does not); less holds at once. -ERR_NOTFOUND; -ERR_STALE: it
 * has another id. */
int store_set_standing(struct store *s, uint32_t partition, uint64_t id, uint8_t standing);
/* Horizon 0: it is forgotten, at once. Likewise -ERR_STALE if something has come late since late_ms was told: until the
 * next time nothing is purged then. late_ms 0: the horizon was learned from another replica; that says what is dead,
 * but not that what is here may be purged. */
int store_set_horizon(struct store *s, uint32_t partition, uint64_t id, uint64_t horizon_ms,
                      uint64_t late_ms);
/* What was just stored came late (core/available/object/horizon.h). */
void store_note_late(struct store *s, uint32_t partition);

/* Write the buffers of a vnode back without waiting for their age, after those that were asked for before. If that is
 * awaited, the flush thread competes for the CPU meanwhile. */
void store_flush(struct store *s, uint32_t partition, bool awaited);

/* Remove the row of a key for good. As store_put(). */
int store_remove(struct store *s, uint32_t partition, const struct position *pos, struct slice key,
                 uint64_t *lsn);

/* Somebody who has read the files says that something is damaged at this position (enum repair_damage). If rows
 * are lost by that, the vnode takes a new id. -ERR_COLD as in store_get(). */
int store_verify(struct store *s, uint32_t partition, const struct position *pos, unsigned what);

/* Hints: durable notes "the object at this position is owed to that node". A hint is a row in the
 * vnode's environment (target, position); the object is the vnode's own. Journalled like a put. */
int store_hint_add(struct store *s, uint32_t partition, const uint8_t target[16],
                   const struct position *pos, uint64_t time_ms, uint64_t *lsn);
/* The same with the room that a full disk keeps for deletes. */
int store_hint_add_for_delete(struct store *s, uint32_t partition, const uint8_t target[16],
                              const struct position *pos, uint64_t time_ms, uint64_t *lsn);
int store_hint_remove(struct store *s, uint32_t partition, const uint8_t target[16],
                      const struct position *pos);
/* Is there this hint, and since when? -ERR_NOTFOUND, or an error. */
int store_hint_get(struct store *s, uint32_t partition, const uint8_t target[16],
                   const struct position *pos, uint64_t *time_ms);
/* Walk the hints of one vnode for one target like store_scan(). Fewer than `max`, if that is at most 4096, are the last. */
int store_hint_scan(struct store *s, uint32_t partition, const uint8_t target[16],
                    struct position *cursor, uint32_t max,
                    void (*each)(void *arg, const struct position *pos, uint64_t time_ms),
                    void *arg);
/* The first target at or after this one, in the order of their bytes, that a vnode has rows for; they may be those of
 * hints that have been removed. -ERR_NOTFOUND, or an error. */
int store_hint_target(struct store *s, uint32_t partition, uint8_t target[16]);

/* Replay the journals of every worker into the vnodes, flush, delete them: for a start with another
 * number of workers. Opens nothing for longer than the call. */
int store_recover_all(const struct store_conf *conf, uint64_t *records);

#endif

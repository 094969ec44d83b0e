/* Inside of struct store, shared by store.c, records.c, writeback.c, stuck.c, repair.c, recover.c, preload.c,
 * compact.c, idle.c, summary.c, pages.c, tally.c, append.c and scan.c alone. */
#ifndef CLOCKWISE_STORE_ENGINE_H
#define CLOCKWISE_STORE_ENGINE_H

#include "base/log.h"
#include "core/space_state.h"
#include "store/append.h"
#include "store/buffer/old_rows.h"
#include "store/compact.h"
#include "store/flush/flusher.h"
#include "store/fs/boot.h"
#include "store/journal/journal.h"
#include "store/journal/journal_guard.h"
#include "store/journal/journal_read.h"
#include "store/preload.h"
#include "store/row/bucket.h"
#include "store/store.h"
#include "store/tally.h"
#include "store/vnode/vnode.h"

#include <stdatomic.h>

enum {
    ENGINE_MAGIC = 0x53544f52,
    ENGINE_FLUSHING = 64,    /* vnodes with a frozen buffer at a time, at most */
    ENGINE_PRESSURE_AT = 90, /* percent of the bound of buffers at which clients are slowed down */
};

/* See store_vnode_load(). */
struct loaded_vnode {
    struct vnode *vnode; /* NULL: none */
    struct vnode_opened found;
};

struct store {
    uint32_t magic;
    struct store_conf conf;
    char data_dir[512], journal_dir[768];
    char boot_id[BOOT_ID];
    struct vnode_conf vnode_conf;
    struct flush_conf flush_conf;
    struct vnode **vnodes;       /* by partition */
    struct vnode **open;         /* the same without gaps: open_count of them, in no order */
    struct loaded_vnode *loaded; /* by partition */
    uint32_t partitions, open_count;
    struct wbuf_pool pool;
    uint64_t trim_us;             /* then it gives back what has not been wanted */
    uint64_t replayed_bytes;      /* what the pool held when the journal had been replayed */
    struct journal *journal;      /* NULL while recovering */
    struct commits_journal known; /* of the journal to be recovered */
    struct flusher *flusher;
    int event_fd;
    _Atomic bool armed; /* the loop wants the event descriptor written */

    struct vnode *oldest, *newest; /* vnodes with live writes */
    uint32_t listed_count;         /* of those */
    uint64_t paced_us;             /* no flush starts early before this time */
    struct vnode *flushing[ENGINE_FLUSHING];
    uint32_t flushing_count;
    uint64_t flushing_bytes;
    struct {
        uint32_t *partition; /* ring of s->partitions */
        bool *has;           /* by partition: each is in it once at most */
        uint32_t first, count;
    } asked;                /* to be flushed whatever their age: store_flush() */
    struct vnode *readers;  /* vnodes whose reader holds a snapshot */
    struct append *appends; /* oldest first */
    uint64_t *removed_lsn;  /* by partition: see append_note_removal() */
    struct preload preload;
    struct compact compact;
    uint32_t expiry_at;    /* partition to look at next */
    uint32_t cleanup_jobs; /* of expiry and tombstone collection, at the flush thread */
    uint64_t now_us, now_ms;
    uint64_t first_generation; /* of each vnode in this run; differs from those of earlier runs */
    uint8_t protocol;          /* see store_set_protocol() */
    uint8_t disk;              /* see store_set_disk() */
    bool keeps_expired;        /* see store_keep_expired() */
    /* The disk was too full for new ids: the next start must see that they are due. */
    bool unrenewed;
    bool away;               /* vnodes that are opened have been out of touch */
    bool pressed;            /* pressure at the newest turn */
    bool filling;            /* the buffers, faster than they are flushed */
    uint64_t in_the_way_lsn; /* live writes before it keep a write out that was refused */
    struct {
        uint64_t since_us, bytes; /* at the start of a period of pressure */
        uint64_t flushes;         /* at the last turn */
        uint64_t admits_until;    /* bytes of buffers up to which clients write; or 0 */
    } fairness;
    bool cpu_short;
    bool wants_backfill; /* a vnode may */
    bool wants_split;    /* likewise */
    /* room.c: */
    enum space_admission admission;
    uint64_t unasked_bytes, asked_us; /* taken since the disk was asked; when that was */
    uint64_t margin_bytes;
    uint64_t retried_us;
    uint32_t futile_retries;  /* since a delete was accepted, or a job made progress */
    uint32_t overdrawn_hints; /* taken from a busy store since it last admitted a write */
    uint64_t said_us;         /* when the log was told, 0: never */
    struct log_limit map_size_log;
    struct store_stats stats;
    struct bucket_reader reader; /* scratch */

    /* The row that store_get() has last read from a file in this turn, if it can have a note. */
    const struct vnode *last_read_vnode;
    struct old_row last_read;
    uint64_t last_read_key_hash;

    /* The key that store_get() has last looked for in a file in this turn, for tally_note_put(). */
    struct {
        const struct vnode *vnode; /* NULL: none */
        struct position pos;
        uint64_t lifetime;
    } last_lookup;
    struct store_tally tally;

    struct buf nothing; /* scratch: a row to be removed */
};

/* The open vnode of a partition, or NULL. */
static inline struct vnode *engine_vnode(const struct store *s, uint32_t partition)
{
    return partition < s->partitions ? s->vnodes[partition] : NULL;
}

/* Everything of a store but its threads: folders, tables. recover.c fills it. */
int engine_init(struct store *s, const struct store_conf *conf);
/* Close all vnodes and free what engine_init() made. */
void engine_fini(struct store *s);

/* Make the event descriptor readable. From any thread. */
void engine_wake(void *store);

/* Put a vnode into the table, opening it. As store_vnode_open(). */
int engine_open_vnode(struct store *s, uint32_t partition, bool create);

/* store_set_away() for one vnode. */
void engine_mark_stale(struct store *s, struct vnode *v);

/* What a buffer has of a key. As store_get(). */
int engine_show(const struct wbuf_entry *e, struct slice *out);

/* Insert into the live buffer of a vnode and note that it stands for this LSN. */
int engine_buffer_object(struct vnode *v, const struct position *pos, struct slice object);
int engine_buffer_hint(struct vnode *v, const uint8_t target[16], const struct position *pos,
                       uint64_t time_ms, bool add);
void engine_note_write(struct store *s, struct vnode *v, uint64_t lsn);
/* The same for a write that anti-entropy does not see. */
void engine_note_buffered(struct store *s, struct vnode *v, uint64_t lsn);
/* May a write of so many bytes be buffered and journalled? Errors as of store_put(). */
int engine_admit(struct store *s, struct vnode *v, size_t bytes, bool shrinks);
/* As journal_append(). */
uint64_t engine_journal_page(struct store *s, const struct vnode *v, const struct buffered_page *e);
/* Forget the live writes of a vnode. */
void engine_drop_live(struct store *s, struct vnode *v);

/* Give a vnode to the flush thread, or note what is wanted until it comes back. */
void engine_submit(struct store *s, struct vnode *v, unsigned todo);

/* Freeze the live buffers of a vnode that is neither busy nor frozen. */
void engine_freeze(struct store *s, struct vnode *v);
/* Are there buffers that cannot be flushed because the disk is full? */
bool engine_flush_is_stuck(const struct store *s);
/* Take over what a flush has brought. */
void engine_collect(struct store *s, struct vnode *v);
/* Have the map of its file hold what a flush may write. Only where readers have been reset
 * (lmdb_env_make_room()). */
void engine_make_room(struct vnode *v);
/* How large its map must be for a job that writes so many bytes. */
uint64_t engine_map_bytes(const struct vnode *v, uint64_t fresh_bytes);
/* engine_make_room() and engine_submit(), for other work that may merge sorted runs. */
void engine_submit_with_room(struct store *s, struct vnode *v, unsigned todo);

/* Replay this worker's journal into live buffers, flushing when they are full; r describes the
 * journal afterwards and is the caller's to free. Used before the threads exist. */
int recover_journal(struct store *s, const char *dir, uint32_t worker, struct journal_replay *r);

/* Copy the sound rows of v->work.ruin into a vnode that has just been made, unless they are so many that the flush thread should.
 * Any thread may call it. The vnode is then busy until engine_collect(). */
void recover_ruin(struct store *s, struct vnode *v);

/* Let go of the snapshots of vnodes that the flush thread has. */
void engine_reset_readers(struct store *s);
/* Note that a snapshot of v is held. */
void engine_note_reader(struct store *s, struct vnode *v);

/* Reading v's file has failed with err, which is returned. If the file is damaged, v gets an empty one
 * and a new id, and is not read until then. What reading has shown is void after this. */
int engine_read_failed(struct store *s, struct vnode *v, int err);

/* Something in v is damaged, for the log: have all rows read, those that are damaged removed, the leaves
 * made anew and a new id taken. Lets go of the snapshot. */
void engine_damaged(struct store *s, struct vnode *v, const char *what);
/* An index by time or a hint in v is damaged: nothing that anybody was promised is lost. As above. */
void engine_mend_indexes(struct store *s, struct vnode *v);
#define ENGINE_BAD_RECORD "a record failed its checksum"

#endif

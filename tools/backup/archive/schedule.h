/* Decides when each chain of an archive is copied, and owns the copies until a point commits them (docs/internals/archive.md).
 *
 * A round starts a copy for each idle chain, and waits briefly. The point takes the copies that are done, and carries the other
 * chains forward. Only the main thread uses this. */
#ifndef CLOCKWISE_TOOLS_BACKUP_ARCHIVE_SCHEDULE_H
#define CLOCKWISE_TOOLS_BACKUP_ARCHIVE_SCHEDULE_H

#include "tools/backup/archive/chain_copy.h"

/* The place of the one new base that is copied beside its chain. */
enum { SCHEDULE_BESIDE = POINT_CHAINS, SCHEDULE_TASKS };

struct schedule_task {
    struct chain_copy *copy; /* NULL: idle */
    struct node_turn turn;
    uint64_t began_us;     /* of the last attempt */
    uint64_t committed_us; /* began_us of the last committed one */
    bool is_running, has_failed;
    bool is_late;        /* it has outlasted its round */
    bool is_proposed;    /* it is in a manifest that may have been stored */
    bool other_released; /* the source has no state of the chain's other generation */
};

struct schedule {
    /* Set these, and leave the others 0. */
    struct job *job;
    struct storage *storage;
    const struct point *last;
    uint64_t interval_us; /* 0 for a single run */
    uint32_t rebase;      /* a bit for each chain whose next copy is a base */
    uint64_t stopped_us;  /* if set, each chain gets only one more copy that begins after this */
    int wake_fd;          /* an eventfd */

    uint64_t point_id; /* of this round */
    uint32_t rebased;  /* the last chain that was copied beside */
    struct node_list nodes;
    struct schedule_task tasks[SCHEDULE_TASKS];
    struct buf abandoned; /* the IDs of pack sets that no point will commit, 8 bytes each */
};

/* Returns false if a thread still runs. The process must then end with _exit(). */
bool schedule_close(struct schedule *s);

/* Run a round. Returns a bit for each chain whose copy the point shall commit. */
uint32_t schedule_round(struct schedule *s);

/* How long a round waits for a slow chain. */
uint64_t schedule_wait_us(const struct schedule *s);

/* Sleep briefly, unless the next round is due. Returns whether it is. */
bool schedule_is_due(struct schedule *s);

/* Say whether the manifest with the proposed copies was stored. If not, they remain for the next point. */
void schedule_settle(struct schedule *s, bool committed);

/* Give up the copy of a task. One that runs ends at its next upload. */
void schedule_cancel(struct schedule *s, uint32_t task);

/* Has a chain a copy under way, or its last one before it, without having failed? */
bool schedule_is_progressing(const struct schedule *s);

/* Has each chain been committed with a copy that began after stopped_us? */
bool schedule_is_complete(const struct schedule *s);

/* Does this pack set belong to a copy that is not committed yet? */
bool schedule_owns(const struct schedule *s, uint64_t set_id);

#endif

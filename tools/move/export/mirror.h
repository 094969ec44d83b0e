/* `export --follow`: keeps a database of Redis equal to a linearizable one. docs/internals/export.md gives the reasons.
 *
 *   mirror.c         the rounds, their start and their end
 *   mirror_copy.c    copies keys: those of the first scan, and the dirty ones
 *   mirror_stream.c  reads the change stream of each shard
 *   mirror_apply.c   applies a page of changes
 *   mirror_groups.c  compares and updates the consumer groups
 *
 * A round copies some keys, and then applies all changes up to the present. Most keys are in no table, and get each change:
 *
 *                 scan                   the round ends
 *   (no table) ─────────► copied ───────────────────────────► (no table)
 *        │                 ▲  │ a change may be in the copy, and is not idempotent
 *        │      next round │  ▼
 *        └───────────────► dirty ──────► rejected
 *     a change cannot be applied    the target cannot hold the key
 *
 * SET and DEL do not depend on the old value, so they take a key out of every table. */
#ifndef CLOCKWISE_TOOLS_MOVE_EXPORT_MIRROR_H
#define CLOCKWISE_TOOLS_MOVE_EXPORT_MIRROR_H

#include "core/limits.h"
#include "tools/move/copy/name_table.h"

struct mirror_key {
    struct name_entry entry;
    struct key_revisions revisions; /* of a copied key */
    uint32_t attempts;              /* copies in a row that have not sufficed */
    uint64_t due_us;                /* of the next one */
};

struct mirror_shard {
    bool is_known;
    uint64_t applied, goal; /* revisions */
};

/* The passes over the consumer groups. One may take several rounds. */
struct mirror_groups {
    struct buf names; /* of the streams that this pass has yet to compare */
    uint64_t passes;
    uint64_t work_us; /* of this pass so far */
    uint64_t due_us;  /* of the next one */
    bool has_warned;
};

struct mirror {
    struct copy copy;
    struct copy_scan scan;
    bool is_scanning;
    const char *restart; /* why the database must be copied again; NULL: it need not */

    struct name_table copied, dirty, rejected; /* of struct mirror_key */
    struct name_table streams; /* of struct name_entry: those that may have groups */
    struct mirror_groups groups;

    /* A pass copies the dirty keys that were due at its start, so that busy keys starve no other. It may take several rounds. */
    uint64_t pass_us;
    bool has_backlog;     /* the pass is unfinished */
    uint64_t catch_up_us; /* how long the last round has taken for the changes */

    uint32_t shard_count; /* of those that are known */
    struct mirror_shard shards[LIMIT_SHARDS];
};

/* ---- mirror.c ---- */

/* Follows until a signal comes. Both servers of `c` are open, and it gets the counts and the failure. Returns whether the target
 * has been written. */
bool mirror_run(struct copy *c);

/* ---- mirror_copy.c ---- */

void mirror_copy_mark_dirty(struct mirror *m, struct slice name);

/* When work that begins now must give way to the change stream. */
uint64_t mirror_copy_deadline_us(const struct mirror *m);

/* Each copies for a short time. With `all`, it copies every dirty key, due or not. */
void mirror_copy_scan(struct mirror *m);
void mirror_copy_dirty(struct mirror *m, bool all);

/* At the end: makes the consumer groups and counters of each stream equal, or marks it dirty. */
void mirror_copy_groups(struct mirror *m);

/* ---- mirror_groups.c ---- */

/* Works on a pass for a short time, if one is due. */
void mirror_groups_update(struct mirror *m);

/* ---- mirror_stream.c ---- */

/* Starts at the present. False if the copy is stopped. */
bool mirror_stream_open(struct mirror *m);

/* Applies all changes that were acknowledged before now, unless it sets m->restart or the copy is stopped. */
void mirror_stream_catch_up(struct mirror *m);

/* ---- mirror_apply.c ---- */

/* Applies the changes of keys in one transaction. They must stay valid while m->copy.source.lookup is used. */
void mirror_apply(struct mirror *m, const struct reply *changes);

#endif

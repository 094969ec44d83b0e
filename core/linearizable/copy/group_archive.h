/* The leader's side of an incremental backup (docs/internals/log-archiving.md).
 *
 * A *mark* names a moment: an index of the log, and the timeline at that index. It is opaque to the tool, and valid at any leader.
 *
 *   cw.backup MARK archive point cut          marks the present; group_archive_cut() then knows the archive by `cut`, unless it is 0
 *   cw.backup CUTMARK archive point cut       the mark that this cut has taken
 *   cw.backup READ archive mark after         the changes of some entries after this index, and up to the mark
 *   cw.backup SAVE archive point next [mark]  the slot keeps `point`, and adds `next` at the mark or now; either may be 0
 *
 * MARK and CUTMARK reply [why the log does not lead from `point` to the mark or "", the point's index, the mark, its index,
 * shards, was the database ever written?, has the slot another point?].
 *
 * READ replies [records, the last index that they cover, settings, revision, seed, keys]. The last four are those at that index,
 * and are missing if these entries have not changed the state row. It never waits for the disk, so a page may cover no entry.
 *
 * Only SAVE is a write. With two zeros, it frees the slot. */
#ifndef CLOCKWISE_CORE_COPY_GROUP_ARCHIVE_H
#define CLOCKWISE_CORE_COPY_GROUP_ARCHIVE_H

#include "core/linearizable/group/group_slots.h"
#include "core/linearizable/group/set/group_set_impl.h"

struct group_mark {
    struct group_timeline timeline;
    uint64_t index;
};

#define GROUP_MARK_FIELDS(F) GROUP_TIMELINE_FIELDS(F) F(index)
VARINT_RECORD(group_mark, GROUP_MARK_FIELDS);

/* The start of the batch. It has every acknowledged write, and is committed before a reply of the batch leaves. */
struct group_mark group_archive_mark(const struct group_batch *b, struct data_txn *txn);

/* Execute one of the commands above, whose verb is argv[0]. False if it is none. */
bool group_archive_run(struct group_batch *b, struct data_txn *txn, uint32_t argc,
                       const struct slice *argv, struct resp_out *reply);

/* All shards are locked: take the mark for CUTMARK. False if no archive expects this cut. */
bool group_archive_cut(struct group_batch *b, struct data_txn *txn, uint64_t id);

/* Read ahead in the log, in each turn of a leader that has `archives`. Returns when to call it again. */
uint64_t group_archive_turn(struct group_replica *r);
void group_archive_end_all(struct group_lead *l);

#endif

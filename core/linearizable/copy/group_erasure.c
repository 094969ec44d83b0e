/* See group_erasure.h. */
#include "core/linearizable/copy/group_erasure.h"

#include "base/number.h"
#include "core/linearizable/data/data_call.h"

bool group_erasure_run(struct group_batch *b, struct data_txn *txn, uint32_t argc,
                       const struct slice *argv, struct resp_out *reply)
{
    struct group_erasure *e = &b->lead->erasure;
    int64_t wanted;

    if (argc != 2 || !data_call_is(argv[0], "cw.compact"))
        return false;
    if (!number_parse_int64(argv[1], &wanted) || wanted < -1) {
        resp_error(reply, DATA_NOT_INTEGER);
        return true;
    }
    const uint64_t revision = group_min((uint64_t)wanted, txn->state.revision);

    /* An aborted restore leaves rows without raising the revision, so each new run of the tool sweeps again. */
    if (revision > e->revision || (revision > 0 && wanted == -1 && e->is_swept))
        *e = (struct group_erasure){revision, .due_ms = b->set->now_ms + GROUP_ERASURE_GRACE_MS};
    if (revision > 0 && !e->is_swept)
        b->lead->sweep_due_ms = group_min(b->lead->sweep_due_ms, e->due_ms);
    /* The reply waits until this entry is committed. */
    const uint64_t index = b->first_index - (group_rows_savepoint(b->rows) == b->start);

    resp_array(reply, 3);
    resp_integer(reply, (int64_t)revision);
    resp_integer(reply, 1 << txn->state.shard_bits);
    resp_integer(reply, revision == 0 || e->is_swept ? (int64_t)index : 0);
    return true;
}

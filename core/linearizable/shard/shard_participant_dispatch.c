/* A shard's leader decodes a request of a control session, and passes it to the protocol that it belongs to. */
#include "core/linearizable/shard/shard_history.h"
#include "core/linearizable/shard/shard_merge.h"
#include "core/linearizable/shard/shard_participant.h"
#include "core/linearizable/shard/shard_source.h"
#include "core/linearizable/shard/shard_split.h"

static void report_status(const struct shard_call *c)
{
    const struct shard_status status = {c->txn->state.shard_bits, data_split_load(c->txn).goal};
    uint8_t bytes[VARINT_RECORD_MAX(shard_status)];

    shard_call_answer(c, SHARD_DONE);
    resp_raw(c->reply, bytes, shard_status_pack(&status, bytes).len);
}

static void answer_ping(const struct shard_call *c)
{
    shard_call_answer(c, SHARD_DONE);
    shard_answer_number(c->reply, c->b->lead->era);
    shard_answer_number(c->reply, raft_committed(c->b->replica->raft));
    shard_answer_number(c->reply, c->txn->state.time_ms);
}

static void dispatch(const struct shard_call *c)
{
    switch ((enum shard_op)c->step.op) {
    case SHARD_PING:
        answer_ping(c);
        break;
    case SHARD_LOCK:
    case SHARD_FETCH:
    case SHARD_STAGE:
    case SHARD_RELEASE:
    case SHARD_PREPARE:
    case SHARD_COMMIT:
        shard_participant_run_locked(c);
        break;
    case SHARD_APPLY:
    case SHARD_ABORT:
    case SHARD_FORGET:
        shard_participant_run_decided(c);
        break;
    case SHARD_RESOLVE:
        shard_participant_resolve(c);
        break;
    case SHARD_STATUS:
        report_status(c);
        break;
    case SHARD_PAGE:
        shard_source_page(c->b, c->txn, &c->step, c->reply);
        break;
    case SHARD_INGEST:
        shard_ingest_page(c->b, c->txn, &c->step, c->payload, c->reply);
        break;
    case SHARD_REPLICATED:
    case SHARD_REPAIR:
        shard_inquiry_answer(c->b, c->txn, &c->step, c->reply);
        break;
    case SHARD_FREEZE:
    case SHARD_EXPORT:
    case SHARD_IMPORT:
        shard_merge_execute(c->b, c->txn, &c->step, c->payload, c->reply);
        break;
    case SHARD_HISTORY:
        /* The audit holds a page of each shard. */
        shard_history_read(c->txn, c->payload,
                           c->b->set->options.slice_bytes / 2 >> c->txn->state.shard_bits,
                           c->reply);
        break;
    case SHARD_REPORT:
        shard_report_add(c->txn, c->payload, c->reply);
        break;
    case SHARD_NONE:
    case SHARD_AWAIT:
    case SHARD_OPS:
        UNREACHABLE();
    }
}

/* The grant of a whole shard has its counts. SHARD_MOVED needs the map, which only an ANSWER message has. */
static bool depends_only_on_rows(const struct shard_call *c)
{
    uint64_t op = c->step.op;

    if (!(c->step.flags & SHARD_EARLY) || GROUP_BUG(SHARD_READ_AWAITS_ALL_WRITES))
        return false;
    if (op == SHARD_LOCK)
        return (!(c->step.flags & SHARD_ALL) || GROUP_BUG(SHARD_COUNT_PASSES_WRITES)) &&
               c->txn->state.shard_bits == c->step.bits;
    return op == SHARD_PING || op == SHARD_FETCH || op == SHARD_RELEASE;
}

/* A plain write may be granted uncommitted rows. No reply leaves before its PREPARE, COMMIT or RELEASE in this shard, which check the
 * ticket, and wait for all earlier entries. */
static bool is_tentative(const struct shard_call *c)
{
    const uint64_t others = SHARD_ALL | SHARD_SCRIPTS | SHARD_WATCHES | SHARD_TRACKS | SHARD_EARLY;

    return c->step.op == SHARD_LOCK && c->txn->state.shard_bits == c->step.bits &&
           ((c->step.flags & SHARD_EXCLUSIVE && !(c->step.flags & others)) ||
            (GROUP_BUG(SHARD_READ_IS_TENTATIVE) && (c->step.flags & others) == SHARD_EARLY));
}

void shard_participant_execute(void *batch, struct data_txn *txn, struct slice body,
                               struct resp_out *reply)
{
    struct shard_call c = {batch, txn, .payload = body, .reply = reply};
    struct group_batch *b = batch;

    /* A speculation is undone, but locks are not. */
    if (!shard_step_unpack(&c.payload, &c.step) || c.step.op == SHARD_NONE ||
        c.step.op >= SHARD_OPS ||
        (c.step.op != SHARD_AWAIT &&
         (!b->in_request || b->flags & GROUP_BLOCKS || c.step.id.serial == 0))) {
        data_txn_fail(txn, -ERR_FORMAT);
        return;
    }
    if (c.step.op == SHARD_AWAIT) {
        shard_participant_await(&c);
        return;
    }
    b->step = (uint8_t)c.step.op;
    b->cold.assumes_absent = false;
    b->is_tentative = is_tentative(&c);
    b->is_unhurried = c.step.op == SHARD_FORGET || c.step.flags & SHARD_UNHURRIED;
    if (!depends_only_on_rows(&c) && !b->is_tentative)
        data_txn_depend(txn, DATA_DEPENDS_ON_LOG);
    dispatch(&c);
}

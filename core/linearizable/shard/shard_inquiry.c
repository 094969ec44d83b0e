/* What a shard's leader asks of the other shards, one request at a time, until it is granted. A new leader asks again.
 *
 *   REPAIR      to shard 0, if the shard is behind the map, or of a later era than the first. Granted once shard 0 has
 *               audited that era.
 *   REPLICATED  to each shard in turn, before the shard trims. Granted once all replicas of that shard have the split in their
 *               logs. Until then, a forced recovery from one of them may need the foreign keys.
 *   PING        to the old shard, before a new one discards an abandoned copy. */
#include "core/linearizable/shard/shard_history.h"
#include "core/linearizable/shard/shard_locks.h"
#include "core/linearizable/shard/shard_source.h"
#include "core/linearizable/shard/shard_split.h"

static bool is_in_map(const struct group_replica *r)
{
    uint8_t bits = r->set->open_bits[r->database];

    return bits > 0 && group_shard(r->group) >> bits == 0;
}

static bool is_behind(const struct group_replica *r)
{
    return r->lead->shards.bits < r->set->open_bits[r->database];
}

static enum shard_op next_question(const struct group_replica *r)
{
    const struct shard_inquiry *q = &r->lead->shard->inquiry;

    if (GROUP_BUG(SPLIT_REPAIR_SPLITS_AGAIN))
        return SHARD_NONE;
    if (!is_in_map(r))
        return q->awaits_source ? SHARD_PING : SHARD_NONE;
    if (is_behind(r) || (raft_era_number(r->lead->era) > 1 && !q->is_audited))
        return SHARD_REPAIR;
    return q->bits != 0 && q->replicated >> q->bits == 0 ? SHARD_REPLICATED : SHARD_NONE;
}

bool shard_inquiry_postpones_trim(const struct group_replica *r)
{
    const struct shard_inquiry *q = &r->lead->shard->inquiry;

    return q->bits != 0 && q->replicated >> q->bits == 0 &&
           r->set->now_ms > q->since_ms + group_timeout_ms(r->set, r->database);
}

void shard_inquiry_wake(struct group_set *s)
{
    if (shard_router_of(s) == NULL || s->shards->inquires)
        return;
    s->shards->inquires = true;
    s->due_ms = 0;
}

bool shard_inquiry_sweep(struct group_batch *b, const struct data_txn *txn)
{
    struct shard_inquiry *q = &b->lead->shard->inquiry;
    /* If the trim did not wait for every voter and standby, a new shard's survivor could lack keys that this shard
     * has deleted. */
    bool waits = txn->state.splitting & DATA_SPLIT_TRIMS && !GROUP_BUG(SPLIT_REPAIR_SPLITS_AGAIN);

    waits &= !GROUP_BUG(SPLIT_TRIMS_EARLY);
    uint8_t bits = waits ? (uint8_t)txn->state.shard_bits : 0;

    if (txn->error != 0)
        return false;
    if (q->bits != bits)
        *q = (struct shard_inquiry){
            .is_audited = q->is_audited, .bits = bits, .since_ms = b->set->now_ms};
    if (next_question(b->replica) != SHARD_NONE)
        shard_inquiry_wake(b->set);
    return !waits || (q->replicated >> bits != 0 && !shard_source_is_copying(b));
}

/* Asking. A token's serial ends with the number of the group that asks. */

static void send_request(struct group_replica *r, enum shard_op op)
{
    struct group_set *s = r->set;
    struct shard_inquiry *q = &r->lead->shard->inquiry;
    uint32_t shard = op == SHARD_REPLICATED ? q->replicated
                     : op == SHARD_PING     ? shard_source_of(group_shard(r->group))
                                            : 0;
    const struct shard_step step = {.op = op,
                                    .id = {s->shards->coordinator, ++s->shards->serial},
                                    .bits = op == SHARD_REPLICATED ? q->bits : r->lead->shards.bits,
                                    .number = group_shard(r->group),
                                    .era = raft_era_number(r->lead->era)};
    uint64_t serial = (uint64_t)(uint32_t)step.id.serial * GROUP_NUMBERS + r->group.number;
    uint8_t bytes[SHARD_STEP_MAX];

    if (shard >> s->open_bits[r->database] != 0 ||
        group_forwarder_submit(s, &s->controls[group_of_shard(r->database, shard).number],
                               &(struct group_pipeline){0},
                               SHARD_INQUIRY_TOKEN | shard_token(serial, shard), 0,
                               shard_encode_step(&step, bytes), slice_of(NULL, 0)) != 0)
        return;
    q->serial = serial;
    q->op = (uint8_t)op;
}

/* In every split, a shard is behind the map while it has prepared the switch. */
static bool may_request(const struct group_replica *r)
{
    const struct group_lead *l = r->lead;

    for (const struct shard_owner *o = l->shard->locks != NULL ? l->shard->locks->first_whole
                                                               : NULL;
         o != NULL; o = o->next_whole)
        if (o->state == OWNER_PREPARED)
            return false;
    return l->shard->inquiry.op == SHARD_NONE && r->set->now_ms >= l->shard->inquiry.due_ms &&
           l->era_checked && !r->set->stopping;
}

uint64_t shard_inquiry_turn(struct shard_router *all)
{
    if (all->set->now_ms < all->inquiry_ms)
        return all->inquiry_ms;
    all->inquires = false;
    GROUP_FOR_KNOWN (g, all->set) {
        struct group_replica *r = &all->set->replicas[g.number];
        enum shard_op op = r->lead != NULL ? next_question(r) : SHARD_NONE;

        all->inquires |= op != SHARD_NONE;
        if (op != SHARD_NONE && may_request(r))
            send_request(r, op);
    }
    return all->inquiry_ms = all->set->now_ms + group_retry_ms(all->set);
}

void shard_inquiry_on_reply(struct shard_router *all, uint64_t serial, int status,
                            struct slice reply)
{
    struct group_set *s = all->set;
    struct group_replica *r = &s->replicas[serial % GROUP_NUMBERS];
    struct shard_inquiry *q = r->lead != NULL ? &r->lead->shard->inquiry : NULL;

    if (q == NULL || q->op == SHARD_NONE || q->serial != serial)
        return;
    if (status != 0 || reply.data[0] != SHARD_DONE) {
        /* A node can be down for days. */
        q->due_ms = s->now_ms + (shard_inquiry_postpones_trim(r) ? group_timeout_ms(s, r->database)
                                                                 : group_retry_ms(s)) /
                                    2;
    } else if (q->op == SHARD_PING) {
        q->has_source = q->awaits_source;
        q->awaits_source = false;
    } else if (q->op == SHARD_REPAIR) {
        q->is_audited = true;
    } else if (++q->replicated >> q->bits == 0) {
        all->inquiry_ms = s->due_ms = 0;
    } else {
        r->lead->sweep_due_ms = 0;
        group_replica_touch(r);
    }
    q->op = SHARD_NONE;
}

/* Answering. */

/* A standby may not be a member yet, and a member that leaves may be the only one to survive. */
static bool is_replicated(const struct group_replica *r, uint64_t bits)
{
    const struct raft_config *config = raft_members(r->raft);
    uint64_t synced = UINT64_MAX;

    for (uint32_t i = 0; i < r->wanted_count + r->wanted_learners; i++)
        synced = group_min(synced, raft_member_synced(r->raft, &r->wanted[i]));
    for (uint32_t i = 0; i < config->count; i++)
        synced = group_min(synced, raft_member_synced(r->raft, &config->members[i].node));
    return r->lead->shards.bits >= bits && synced >= r->lead->shards_index;
}

void shard_inquiry_answer(struct group_batch *b, struct data_txn *txn,
                          const struct shard_step *step, struct resp_out *reply)
{
    bool granted = false;

    if (step->op == SHARD_REPLICATED) {
        granted = is_replicated(b->replica, step->bits);
    } else if (b->lead->data.shard != 0 || step->number >= LIMIT_SHARDS) {
        data_txn_fail(txn, -ERR_FORMAT);
    } else {
        granted = shard_report_load(txn).eras[step->number] >= step->era &&
                  step->bits >= b->lead->data.shard_bits;
        if (!granted && txn->error == 0 && b->cold.misses == 0)
            shard_repair_start(b->replica);
    }
    shard_answer(reply, granted ? SHARD_DONE : SHARD_WAIT, slice_str(""));
}

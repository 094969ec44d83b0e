/* A shard's leader prepares, commits and ends transactions across shards. See shard_participant.h. */
#include "core/linearizable/shard/shard_participant.h"

#include "core/linearizable/copy/group_backup.h"
#include "core/linearizable/data/data_script.h"
#include "core/linearizable/shard/shard_history.h"

#define CHUNK_KEYS 240 /* locked keys in one row */

#define NO_BACKUP   "TRYAGAIN a leader has changed, or clients write faster than the backup reads"
#define EARLIER_ERA "TRYAGAIN this shard's replica is of an earlier era"

/* Up to the decision. */

static struct shard_owner *begin(const struct shard_call *c)
{
    const struct group_set_host *host = &c->b->set->host;
    struct shard_owner *owner =
        shard_locks_add(c->b->replica, c->step.id, OWNER_ACTIVE, c->step.age_ms);

    if (owner == NULL)
        data_txn_fail(c->txn, -ERR_NOMEM);
    else
        owner->ticket = host->random_bits(host->context) >> 15 | 1;
    return owner;
}

/* The answer proves that the locks have held since the reads. */
static void release(const struct shard_call *c)
{
    struct group_batch *b = c->b;

    /* The rows that a cut copies are bounded, so it needs no pause. After a miss it is taken again. */
    if (c->step.flags & SHARD_CUTS && b->cold.misses == 0) {
        b->trial_work = 0;
        if (!group_backup_cut(b, c->txn, c->step.number))
            data_script_fail(c->txn, -ERR_AGAIN, NO_BACKUP);
    }
    shard_call_answer(c, SHARD_DONE);
}

static void stage(const struct shard_call *c)
{
    c->b->lead->shard->may_have_staged = true;
    shard_intent_stage(c->txn, c->step.id, c->step.number, c->payload);
    shard_call_answer(c, SHARD_DONE);
}

/* The next leader must keep others from the keys of the intent. Shared locks are not stored: a transaction that
 * prepares takes no further lock, so two-phase locking lets it lose those. */
static void store_locks(const struct shard_call *c)
{
    const struct shard_owner *owner = c->b->owner;
    const struct shard_prepared prepared = {owner->age_ms, c->step.number, c->step.era,
                                            owner->held & ~SHARD_READS_ALL};
    uint8_t row[1 + VARINT_RECORD_MAX(shard_prepared) + CHUNK_KEYS * sizeof(struct hash128)];
    uint8_t *ids = row + 1 + shard_prepared_pack(&prepared, row + 1).len;
    const struct shard_lock_request *lock = owner->requests;

    for (uint32_t chunk = 0; chunk == 0 || (lock != NULL && c->txn->error == 0); chunk++) {
        uint8_t *end = ids;

        for (uint32_t i = 0; lock != NULL && i < CHUNK_KEYS; i++, lock = lock->next)
            if (lock->held && lock->exclusive)
                end = store_le64(store_le64(end, lock->id.high), lock->id.low);
        row[0] = lock != NULL;
        shard_intent_put_chunk(c->txn, SHARD_TABLE_LOCKS, owner->id, chunk,
                               &(struct slice){row, (size_t)(end - row)}, 1);
    }
}

static void prepare(const struct shard_call *c)
{
    struct shard_owner *owner = c->b->owner;

    /* A primary shard never prepares: nobody else could decide for it. */
    if (c->payload.len == 0 || c->step.number >= LIMIT_SHARDS || c->step.era > UINT32_MAX ||
        c->step.number == c->b->lead->data.shard) {
        data_txn_fail(c->txn, -ERR_FORMAT);
        return;
    }
    owner->primary = (uint32_t)c->step.number;
    owner->primary_era = (uint32_t)c->step.era;
    if (c->txn->state.config.maxmemory != 0)
        owner->freed_bytes = shard_intent_freed_bytes(c->txn, c->payload);
    store_locks(c);
    shard_intent_store(c->txn, owner->id, c->payload);
    shard_call_answer(c, SHARD_DONE);
}

static bool has_prepared_shards(const struct shard_owner *owner)
{
    return memcmp(owner->prepared, (const uint8_t[SHARD_MAP_BYTES]){0}, SHARD_MAP_BYTES) != 0;
}

/* Move the messages from the end of a COMMIT's payload to those of the batch. */
static int take_messages(struct group_batch *b, struct slice *payload)
{
    struct group_item subject, body;

    if (payload->len < sizeof(uint32_t))
        return -ERR_FORMAT;
    payload->len -= sizeof(uint32_t);
    size_t len = load_le32(payload->data + payload->len);

    if (len > payload->len || b->set->host.emit == nullptr)
        return -ERR_FORMAT;
    payload->len -= len;
    const struct slice messages = slice_of(payload->data + payload->len, len);

    for (struct slice rest = messages; rest.len > 0;)
        if (!group_msg_take_item(&rest, &subject) || !group_msg_take_item(&rest, &body))
            return -ERR_FORMAT;
    return buf_append(&b->lead->messages, messages.data, messages.len) == 0 ? 0 : -ERR_NOMEM;
}

/* The commit point. One log entry has the record and this shard's changes, so no failover separates them. */
static void commit(const struct shard_call *c)
{
    struct shard_owner *owner = c->b->owner;
    struct slice intent = c->payload, prepared;
    struct data_row_key key;

    /* Only writes are deduplicated. A second execution would answer LOST, and the transaction would run twice. */
    if (!slice_take(&intent, SHARD_MAP_BYTES, &prepared) || !(c->b->flags & GROUP_WRITE)) {
        data_txn_fail(c->txn, -ERR_FORMAT);
        return;
    }
    int rc = c->step.flags & SHARD_MESSAGES ? take_messages(c->b, &intent) : 0;

    if (rc != 0) {
        data_txn_fail(c->txn, rc);
        return;
    }
    memcpy(owner->prepared, prepared.data, prepared.len);
    if (has_prepared_shards(owner))
        data_txn_put(c->txn, shard_intent_row(&key, SHARD_TABLE_COMMIT, owner->id), &prepared, 1);
    shard_install(c->txn, intent);
    shard_call_answer(c, SHARD_DONE);
}

void shard_participant_run_locked(const struct shard_call *c)
{
    struct shard_owner *owner = shard_locks_find(c->b->lead, c->step.id);
    enum shard_op op = (enum shard_op)c->step.op;
    bool begins = op == SHARD_LOCK && c->step.ticket == 0;

    if (owner == NULL && (begins || GROUP_BUG(SHARD_LOST_LOCKS_ACCEPTED)))
        owner = begin(c);
    /* The first answer may have been lost with a leader. A rebuilt owner has no ticket to compare. */
    if (op == SHARD_PREPARE && owner != NULL && owner->state == OWNER_PREPARED) {
        shard_call_answer(c, SHARD_DONE);
        return;
    }
    /* After a wound or a failover, others may have changed what the transaction has read. The ID does not prove that
     * the locks have held, because a repeated first LOCK makes a new owner with the same ID. */
    if (owner == NULL || owner->state != OWNER_ACTIVE ||
        (!begins && owner->ticket != c->step.ticket && !GROUP_BUG(SHARD_LOST_LOCKS_ACCEPTED))) {
        shard_call_answer(c, SHARD_LOST);
        return;
    }
    c->b->owner = owner;
    owner->waits = false;
    shard_participant_note_alive(c->b->lead->shard->locks, owner, c->b->answers->session->peer);
    /* A full disk must refuse the transaction now. After the decision, no shard may refuse it. */
    if (c->step.flags & SHARD_ADDS)
        data_txn_count_stored(c->txn, DATA_NEW_BYTES);
    if (op == SHARD_RELEASE)
        release(c);
    else if (op == SHARD_STAGE)
        stage(c);
    else if (op == SHARD_PREPARE)
        prepare(c);
    else if (op == SHARD_COMMIT)
        commit(c);
    else
        shard_participant_read(c);
}

/* The decision. */

void shard_participant_run_decided(const struct shard_call *c)
{
    struct shard_owner *owner = shard_locks_find(c->b->lead, c->step.id);
    enum shard_op op = (enum shard_op)c->step.op;
    struct data_row_key key;

    shard_call_answer(c, SHARD_DONE);
    /* The coordinator and a recovering leader may both send the step. Only FORGET removes a commit record, and it
     * removes nothing else. */
    if (owner == NULL || (op == SHARD_FORGET) != (owner->state == OWNER_COMMITTED))
        return;
    c->b->owner = owner;
    if (op == SHARD_FORGET)
        data_txn_delete(c->txn, shard_intent_row(&key, SHARD_TABLE_COMMIT, owner->id));
    else if (owner->state == OWNER_PREPARED)
        shard_intent_end(c->txn, owner->id, op == SHARD_APPLY);
}

/* A forced recovery can bring back an intent that was applied, and whose commit record is gone. */
static bool is_in_history(const struct shard_call *c)
{
    return shard_history_has(c->txn, c->step.age_ms, c->step.id) &&
           !GROUP_BUG(SPLIT_RESOLVE_IGNORES_HISTORY);
}

void shard_participant_resolve(const struct shard_call *c)
{
    struct shard_owner *owner = shard_locks_find(c->b->lead, c->step.id);
    struct data_row_key key;
    struct slice value;

    /* A replica of an earlier era may lead before it learns that it is superseded. It knows nothing of the
     * transaction, and would report an abort. */
    if (raft_era_number(c->b->lead->era) < c->step.era)
        data_script_fail(c->txn, -ERR_UNAVAILABLE, EARLIER_ERA);
    bool committed =
        data_txn_get(c->txn, shard_intent_row(&key, SHARD_TABLE_COMMIT, c->step.id), &value) ||
        (!GROUP_BUG(SHARD_FORGETS_EARLY) && is_in_history(c));
    /* The coordinator may only be slow. Its owner must end here, or a COMMIT could follow the reported abort. */
    bool aborts = !committed && owner != NULL && owner->state == OWNER_ACTIVE &&
                  !GROUP_BUG(SHARD_RESOLVE_LEAVES_LOCKS);

    c->b->owner = aborts ? owner : NULL;
    shard_call_answer(c, committed ? SHARD_DONE : SHARD_LOST);
}

/* The end of a step. */

bool shard_participant_settle(struct group_batch *b, int rc)
{
    /* A step never waits in its control session, because the step that releases the lock may be behind it. */
    if (b->step != SHARD_NONE && rc == -ERR_LOCKED) {
        ASSERT(b->owner != NULL); /* it may have been woken while the step was paused */
        resp_clear(&b->lead->reply);
        resp_raw(&b->lead->reply, &(uint8_t){SHARD_WAIT}, 1);
        shard_answer_number(&b->lead->reply, b->owner->ticket);
    }
    if (rc != 0)
        b->owner = NULL;
    return b->step != SHARD_NONE;
}

void shard_participant_end(struct group_batch *b, bool stays)
{
    struct shard_locks *locks = b->lead->shard->locks;
    struct shard_owner *owner = b->owner;

    b->owner = NULL;
    if (!stays)
        return;
    /* A power cut must not leave the shards with different settings or maps. */
    b->needs_sync |= (owner->held & SHARD_WRITES_ALL) != 0;
    switch (b->step) {
    case SHARD_LOCK:
    case SHARD_FETCH:
    case SHARD_STAGE:
        ASSERT(owner->state == OWNER_ACTIVE);
        break;
    case SHARD_RELEASE:
    case SHARD_RESOLVE:
        /* A prepared transaction may have committed elsewhere. Only its decision may unlock it. */
        ASSERT(owner->state == OWNER_ACTIVE);
        shard_locks_enter(locks, owner, OWNER_ENDED);
        break;
    case SHARD_PREPARE:
        shard_locks_enter(locks, owner, OWNER_PREPARED);
        break;
    case SHARD_COMMIT:
        /* A missing commit record means abort, so the record stays until every prepared shard has applied. */
        ASSERT(owner->state == OWNER_ACTIVE);
        shard_locks_enter(locks, owner, has_prepared_shards(owner) ? OWNER_COMMITTED : OWNER_ENDED);
        break;
    case SHARD_APPLY:
    case SHARD_ABORT:
        ASSERT(owner->state != OWNER_COMMITTED && owner->state != OWNER_SESSION);
        shard_locks_enter(locks, owner, OWNER_ENDED);
        break;
    case SHARD_FORGET:
        ASSERT(owner->state == OWNER_COMMITTED);
        shard_locks_enter(locks, owner, OWNER_ENDED);
        break;
    default:
        UNREACHABLE();
    }
}

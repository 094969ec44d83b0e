/* Measures a transaction across shards, and reserves that much of its coordinator's budget (shard_budget.h). The
 * transactions of splits, backups and recovery are few and read no values, so only clients' requests reserve memory. */
#include "core/linearizable/shard/shard_txn.h"

/* A row in an answer, besides the name of its key. Only a single long element has more. */
#define ROW_BYTES (DATA_HEAD_MAX + DATA_CHUNK)

/* The node of a row in the view. */
#define NODE_BYTES (sizeof(struct shard_row) + 64)

/* What a transaction itself counts. It is a constant, so that a changed field does not change the simulator's seeds. */
#define TXN_BYTES 2816

static_assert(sizeof(struct shard_txn) <= TXN_BYTES, "the budget covers a transaction");

/* A written byte is in the view, the effects, the change records, an intent and a session. */
#define WRITE_COPIES 6

/* A transaction that has run out of room asks for so many times its size, so that it aborts only a few times. */
#define RETRY_FACTOR 4

/* This share of LIMIT_GROUP_WINDOW is open to each database, so that one without a leader stops no other. */
#define FLOOR_SHARE 16

static bool is_exempt(const struct shard_txn *t)
{
    return buf_len(&t->request) == 0;
}

size_t shard_memory_of_answer(const struct shard_txn *t,
                              const struct shard_participant *participant)
{
    size_t bytes = 0, count = 0;
    size_t head = NODE_BYTES + (t->lock_flags & SHARD_NO_VALUES ? DATA_HEAD_MAX : ROW_BYTES);

    if (participant->op == SHARD_FETCH && t->page.lists)
        return buf_len(&t->listing.filter) +
               group_min(t->page.rows * NODE_BYTES, t->listing.fields.bytes);
    if (participant->op == SHARD_FETCH)
        return group_min((uint64_t)t->page.rows * ROW_BYTES, SHARD_PAGE_BYTES);
    for (const struct shard_key *key = participant->first_wanted;
         key != NULL && count < SHARD_LOCK_KEYS; key = key->next_wanted, count++)
        bytes += head + 2 * (size_t)key->len;
    return bytes;
}

/* data_txn_grow() gives the effects and the records room that they never touch, so their lengths count. */
static size_t measure(const struct shard_txn *t)
{
    const struct group_set_host *host = &t->all->set->host;
    size_t bytes = TXN_BYTES + t->request.capacity + t->key_bytes + t->rows.bytes +
                   t->scratch.capacity + t->messages.capacity + t->listing.filter.capacity +
                   t->listing.names.capacity;
    size_t results = resp_len(&t->reply) + buf_len(&t->effects) + buf_len(&t->records);

    SHARD_FOR_PARTICIPANTS (participant, t) {
        bytes += sizeof *participant + participant->listed.entries.capacity +
                 (participant->state != PARTICIPANT_IDLE ? participant->answer_bytes : 0);
        /* The control session and the leader's session will each have the intent. */
        results += 2 * buf_len(&participant->intent) + buf_len(&participant->records);
    }
    /* A script pauses for a new reservation before its heap grows by half, so that many cannot grow unseen at
     * once. */
    if (t->suspended && host->script_bytes != NULL)
        bytes += host->script_bytes(host->context, group_id(GROUP_NUMBERS + t->runner));
    /* A request that runs counts its results itself, with its temporary copies. */
    return bytes + group_max(results, t->leader.memory);
}

bool shard_memory_reserve(struct shard_txn *t, size_t extra_bytes)
{
    ASSERT(t->phase == SHARD_LOCKING || t->phase == SHARD_EXECUTING);
    if (is_exempt(t) || t->lacks_room || t->reservation.state == RESERVATION_OVERDRAFT)
        return !t->lacks_room;
    bool starts = t->reservation.state == RESERVATION_NONE;
    size_t bytes = measure(t) + extra_bytes;

    if (t->phase == SHARD_LOCKING && t->flags & GROUP_WRITE)
        bytes += WRITE_COPIES * buf_len(&t->request);
    bytes = group_max(bytes, t->least_bytes);
    if (shard_budget_reserve(&t->all->budget, &t->reservation, bytes) ||
        (!starts && GROUP_BUG(SHARD_GROWS_UNCHARGED)))
        return true;
    t->least_bytes = starts ? bytes : RETRY_FACTOR * bytes;
    t->lacks_room = t->lost = true;
    return false;
}

void shard_memory_settle(struct shard_txn *t)
{
    ASSERT(t->phase == SHARD_STAGING && !t->lacks_room);
    if (!is_exempt(t))
        shard_budget_settle(&t->all->budget, &t->reservation, measure(t));
}

/* A queued transaction keeps a copy of its request, which total_input does not count. So long requests must wait in
 * their connections. */
bool group_set_may_cross(const struct group_set *s, uint32_t database)
{
    size_t bytes = 0;

    if (s->shards == NULL || s->shards->request_bytes[database] < LIMIT_GROUP_WINDOW / FLOOR_SHARE)
        return true;
    for (uint32_t i = 0; i < LIMIT_DATABASES; i++)
        bytes += s->shards->request_bytes[i];
    return bytes < LIMIT_GROUP_WINDOW;
}

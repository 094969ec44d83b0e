/* A coordinator's requests to its shards, and what it learns from the answers. */
#include "core/linearizable/shard/shard_txn.h"

#include <stdlib.h>

#define TOO_MUCH_MEMORY                                                                            \
    "-ERR the command or transaction needs more memory than limits.request_memory; nothing was "   \
    "changed. Split it up, or raise the limit\r\n"

/* A key's bucket and heap header here, and its lock at the leader. */
#define KEY_OVERHEAD 96

#define SCRIPT_CACHE_BYTES ((size_t)4 << 20)
#define SCRIPT_KEY_MAX     64

static void fail(struct shard_txn *t, int status)
{
    if (t->failure == 0)
        t->failure = status;
}

static void fail_with_reply(struct shard_txn *t, struct slice error)
{
    if (buf_len(&t->error) == 0 && buf_append(&t->error, error.data, error.len) != 0)
        fail(t, -ERR_NOMEM);
}

struct shard_participant *shard_step_participant(struct shard_txn *t, uint32_t shard)
{
    ASSERT(shard >> t->bits == 0);
    if (t->by_shard[shard] != NULL)
        return t->by_shard[shard];
    struct shard_participant *participant = malloc(sizeof *participant), **link = &t->participants;

    if (participant == NULL) {
        fail(t, -ERR_NOMEM);
        return NULL;
    }
    while (*link != NULL && (*link)->shard < shard)
        link = &(*link)->next;
    *participant = (struct shard_participant){.next = *link, .shard = shard};
    return *link = t->by_shard[shard] = participant;
}

static const uint8_t may_follow[] = {
    [PARTICIPANT_IDLE] = 1 << PARTICIPANT_IDLE | 1 << PARTICIPANT_DUE,
    [PARTICIPANT_DUE] = 1 << PARTICIPANT_IDLE | 1 << PARTICIPANT_SENT,
    [PARTICIPANT_SENT] = 1 << PARTICIPANT_IDLE | 1 << PARTICIPANT_QUEUED,
    [PARTICIPANT_QUEUED] = 1 << PARTICIPANT_IDLE | 1 << PARTICIPANT_DUE,
};

/* Two-phase locking: no LOCK follows a RELEASE. Two-phase commit: no APPLY precedes the answer to COMMIT. */
static const uint32_t may_request[] = {
    [SHARD_PROBING] = 1 << SHARD_PING,
    [SHARD_LOCKING] = 1 << SHARD_LOCK,
    [SHARD_EXECUTING] = 1 << SHARD_LOCK | 1 << SHARD_FETCH,
    [SHARD_STAGING] = 1 << SHARD_STAGE,
    [SHARD_PREPARING] = 1 << SHARD_PREPARE | 1 << SHARD_RELEASE,
    [SHARD_COMMITTING] = 1 << SHARD_COMMIT,
    [SHARD_APPLYING] = 1 << SHARD_APPLY,
    [SHARD_RESOLVING] = 1 << SHARD_RESOLVE,
};

void shard_step_enter(struct shard_txn *t, struct shard_participant *participant,
                      enum shard_participant_state next)
{
    ASSERT(may_follow[participant->state] & 1 << next);
    t->busy_participants +=
        (uint32_t)((next != PARTICIPANT_IDLE) - (participant->state != PARTICIPANT_IDLE));
    t->queued_participants +=
        (uint32_t)((next == PARTICIPANT_QUEUED) - (participant->state == PARTICIPANT_QUEUED));
    ASSERT(t->queued_participants <= t->busy_participants && t->busy_participants <= LIMIT_SHARDS);
    participant->state = next;
    participant->woken = false;
}

void shard_step_request(struct shard_txn *t, struct shard_participant *participant,
                        enum shard_op op)
{
    ASSERT(participant->state == PARTICIPANT_IDLE && may_request[t->phase] & 1u << op);
    ASSERT(participant->is_locked || op == SHARD_PING || op == SHARD_LOCK || op >= SHARD_APPLY);
    participant->op = op;
    /* The answer is reserved before it is requested. Otherwise hundreds of transactions could grow at once. */
    participant->answer_bytes = shard_memory_of_answer(t, participant);
    shard_step_enter(t, participant, PARTICIPANT_DUE);
}

/* Keys. */

struct shard_key *shard_step_find_key(const struct shard_txn *t, struct slice name)
{
    struct shard_key *key =
        hashmap_find(&t->keys, hash64_seed(name.data, name.len, t->all->coordinator));

    while (key != NULL && !slice_equal(shard_key_name(key), name))
        key = hashmap_find_next(&key->node);
    return key;
}

void shard_step_want(struct shard_txn *t, struct shard_key *key)
{
    struct shard_participant *participant = t->by_shard[key->shard];

    key->next_wanted = NULL;
    *(participant->first_wanted != NULL ? &participant->last_wanted->next_wanted
                                        : &participant->first_wanted) = key;
    participant->last_wanted = key;
}

struct shard_participant *shard_step_add_key(struct shard_txn *t, struct slice name)
{
    struct shard_participant *participant =
        shard_step_participant(t, data_shard_of_key(name, t->bits));
    struct shard_key *key = participant != NULL ? malloc(sizeof *key + name.len) : NULL;

    ASSERT(name.len <= LIMIT_KEY);
    if (key == NULL) {
        fail(t, -ERR_NOMEM);
        return NULL;
    }
    *key = (struct shard_key){.shard = participant->shard, .len = (uint32_t)name.len};
    slice_copy(key->name, name);
    hashmap_add(&t->keys, &key->node, hash64_seed(name.data, name.len, t->all->coordinator));
    t->key_bytes += sizeof *key + name.len + KEY_OVERHEAD;
    shard_step_want(t, key);
    return participant;
}

void shard_step_want_all(struct shard_txn *t)
{
    t->lock_flags |= SHARD_ALL;
    for (uint32_t shard = 1u << t->bits; shard-- > 0;)
        shard_step_participant(t, shard);
}

/* Requests. */

static int add_wanted_keys(struct shard_txn *t, struct shard_participant *participant,
                           struct shard_step *step)
{
    const struct group_forwarder *own =
        &t->all->set->forwarders[group_of_shard(t->database, participant->shard).number];
    int rc = 0;

    step->flags = t->lock_flags & ~(uint64_t)SHARD_CUTS;
    step->age_ms = t->age_ms;
    step->bits = t->bits;
    step->number = step->flags & SHARD_TRACKS ? own->id : 0;
    participant->requested_all = step->flags & SHARD_ALL;
    participant->requested_keys = 0;
    for (const struct shard_key *key = participant->first_wanted;
         key != NULL && rc == 0 && participant->requested_keys < SHARD_LOCK_KEYS &&
         buf_len(&t->all->payload) < SHARD_PAGE_BYTES;
         key = key->next_wanted, participant->requested_keys++)
        rc = buf_append_string(&t->all->payload, shard_key_name(key));
    return rc;
}

/* Returns the payload, or a slice without data if there is no memory. */
static struct slice fill_step(struct shard_txn *t, struct shard_participant *participant,
                              struct shard_step *step)
{
    const struct shard_page *page = &t->page;

    buf_clear(&t->all->payload);
    switch (participant->op) {
    case SHARD_LOCK:
        if (add_wanted_keys(t, participant, step) != 0)
            return slice_of(NULL, 0);
        return buf_len(&t->all->payload) > 0 ? buf_slice(&t->all->payload) : slice_str("");
    case SHARD_FETCH:
        step->rows = page->rows;
        if (page->lists) {
            step->flags = SHARD_NO_VALUES;
            return shard_listing_add_request(t, participant, &t->all->payload) == 0
                       ? buf_slice(&t->all->payload)
                       : slice_of(NULL, 0);
        }
        step->flags = page->from.bytes[0] == DATA_SPACE_SCRIPTS ? SHARD_SCRIPTS : 0;
        step->number = page->generation;
        return slice_of(page->from.bytes + page->prefix_len, page->from.len - page->prefix_len);
    case SHARD_RELEASE:
        step->flags = t->lock_flags & SHARD_CUTS;
        step->number = t->backup;
        return slice_str("");
    case SHARD_STAGE:
        step->flags = t->adds ? SHARD_ADDS : 0;
        step->number = participant->staging.generations;
        return slice_of(buf_head(&participant->staging.rest), participant->staging.slice_bytes);
    case SHARD_PREPARE:
    case SHARD_COMMIT:
    case SHARD_RESOLVE:
        step->flags = t->adds ? SHARD_ADDS : 0;
        step->number = t->primary->shard;
        step->rows = participant->staging.bytes;
        step->era = t->primary->grant.era;
        step->age_ms = participant->op == SHARD_RESOLVE ? t->age_ms : 0;
        return participant->op != SHARD_RESOLVE ? buf_slice(&participant->intent) : slice_str("");
    default:
        return slice_str("");
    }
}

static void send(struct shard_txn *t, struct shard_participant *participant)
{
    struct shard_step step = {
        .op = participant->op, .id = t->id, .ticket = participant->grant.ticket};
    struct slice payload = fill_step(t, participant, &step);
    uint8_t bytes[SHARD_STEP_MAX + SHARD_MAP_BYTES] = {0};

    step.flags |= t->lock_flags & (SHARD_EARLY | SHARD_UNHURRIED | SHARD_MESSAGES);
    struct slice head = shard_encode_step(&step, bytes);

    if (participant->op == SHARD_COMMIT) {
        SHARD_FOR_PARTICIPANTS (other, t)
            if (other->op == SHARD_PREPARE)
                bytes[head.len + other->shard / 8] |= (uint8_t)(1u << other->shard % 8);
        head.len += SHARD_MAP_BYTES;
    }
    if (payload.len > LIMIT_GROUP_REQUEST)
        group_set_expect_pause(t->all->set);
    /* A request that finds no room stays due. */
    if (payload.data == NULL ||
        group_forwarder_submit(
            t->all->set, shard_txn_forwarder(t, participant->shard), &(struct group_pipeline){0},
            shard_token(t->serial, participant->shard),
            participant->op == SHARD_COMMIT ? GROUP_WRITE : 0, head, payload) != 0)
        return;
    /* The control session has a copy, and repeats it after a failover. */
    if (participant->op == SHARD_PREPARE || participant->op == SHARD_COMMIT)
        buf_free(&participant->intent);
    /* A LOCK may take effect although its answer never comes, so an abort must include this shard. */
    participant->may_hold |= participant->op == SHARD_LOCK;
    shard_step_enter(t, participant, PARTICIPANT_SENT);
}

void shard_step_send_due(struct shard_txn *t)
{
    SHARD_FOR_PARTICIPANTS (participant, t)
        if (participant->state == PARTICIPANT_DUE)
            send(t, participant);
}

void shard_step_notify(struct shard_txn *t, uint32_t shard, enum shard_op op)
{
    uint8_t bytes[SHARD_STEP_MAX];

    ASSERT(op == SHARD_ABORT || op == SHARD_FORGET || op == SHARD_APPLY);
    (void)group_forwarder_submit(
        t->all->set, shard_txn_forwarder(t, shard), &(struct group_pipeline){0}, SHARD_NO_TOKEN, 0,
        shard_encode_step(&(struct shard_step){.op = op, .id = t->id}, bytes), slice_of(NULL, 0));
}

/* Stored scripts. The key of a script's row has the number of SCRIPT FLUSHes, which each grant brings. So the row stays
 * until a restore or a forced recovery begins another era of revisions, and the worker may keep a copy. */

static struct slice cached_name(const struct shard_txn *t, struct slice key,
                                struct data_row_key *name)
{
    name->len = 0;
    data_row_add_number(name, t->all->set->founding, 8);
    data_row_add_number(name, group_of_shard(t->database, t->reference->shard).number, 2);
    data_row_add_number(name, t->reference->grant.revision >> DATA_COUNTER_BITS, 1);
    return data_row_add_bytes(name, key);
}

static void remember_script(struct shard_txn *t, struct slice key, struct slice text)
{
    struct shard_rows *cache = &t->all->scripts;
    struct data_row_key name;

    if (key.len > SCRIPT_KEY_MAX || text.len > SCRIPT_CACHE_BYTES / 4)
        return;
    if (cache->bytes > SCRIPT_CACHE_BYTES)
        shard_rows_free(cache);
    (void)shard_rows_learn(cache, cached_name(t, key, &name), &text);
}

bool shard_step_recall_script(struct shard_txn *t, struct slice key)
{
    struct data_row_key name;
    const struct shard_row *row =
        key.len <= SCRIPT_KEY_MAX ? shard_rows_find(&t->all->scripts, cached_name(t, key, &name))
                                  : NULL;

    return row != NULL && row->stored == SHARD_ROW_PRESENT &&
           shard_rows_learn(&t->rows, key, &row->stored_value);
}

/* Answers. These return false for a malformed one. */

static void check_memory(struct shard_txn *t)
{
    const struct data_settings *settings = t->all->set->options.settings;
    uint64_t most = settings != NULL && settings->request_memory != 0 ? settings->request_memory
                                                                      : LIMIT_DATA_MEMORY;

    if (t->rows.bytes > most)
        fail_with_reply(t, slice_str(TOO_MUCH_MEMORY));
}

static bool take_head(struct slice *rest, uint64_t *absent_since, struct slice *head)
{
    return varint_take(rest, absent_since) && varint_take_string(rest, head);
}

static bool is_valid(const struct shard_grant *g)
{
    return g->ticket != 0 && g->time_ms <= INT64_MAX &&
           (g->revision + 1) >> DATA_COUNTER_BITS < DATA_ERAS && g->keys < (uint64_t)1 << 40 &&
           g->expiring <= g->keys && g->config.policy < DATA_POLICY_COUNT &&
           g->shard_bits <= LIMIT_SHARD_BITS && g->ordered <= 1 && g->attempt < DATA_ERAS &&
           g->goal.bits <= LIMIT_SHARD_BITS && g->goal.ordered <= 1;
}

static bool on_grant(struct shard_txn *t, struct shard_participant *participant, struct slice rest)
{
    struct slice heads = rest, head;
    struct shard_grant grant;
    struct data_row_key row;
    uint64_t absent_since;

    for (uint32_t i = 0; i < participant->requested_keys; i++)
        if (!take_head(&rest, &absent_since, &head))
            return false;
    if (!shard_grant_unpack(&rest, &grant) || !is_valid(&grant) ||
        (rest.len > 0 && !varint_take(&rest, &grant.expiring_hashes)) ||
        !data_row_unpack_config_tail(&rest, &grant.config))
        return false;
    /* The counts are those of the moment at which the whole shard was locked. Only the lookup of an expired key removes one then. */
    if (!participant->has_all)
        participant->grant = grant;
    participant->grant.keys = grant.keys;
    participant->grant.revision = grant.revision;
    participant->grant.untracked |= grant.untracked;
    participant->is_locked = true;
    participant->has_all |= participant->requested_all;
    for (; participant->requested_keys > 0; participant->requested_keys--) {
        struct shard_key *key = participant->first_wanted;

        ASSERT(take_head(&heads, &absent_since, &head));
        participant->first_wanted = key->next_wanted;
        key->version = (struct data_version){grant.revision, absent_since};
        if (!shard_rows_learn(&t->rows,
                              data_row_head(&row, 0, hash128_seed(key->name, key->len, grant.seed)),
                              head.len > 0 ? &head : NULL))
            fail(t, -ERR_NOMEM);
    }
    if (participant->first_wanted != NULL)
        shard_step_request(t, participant, SHARD_LOCK);
    return true;
}

static bool on_names(struct shard_txn *t, struct shard_participant *participant, struct slice page)
{
    int rc = shard_listing_on_page(participant, page);

    if (rc == -ERR_NOMEM)
        fail(t, rc);
    return rc != -ERR_FORMAT;
}

static bool on_page(struct shard_txn *t, struct shard_participant *participant, struct slice rest)
{
    struct shard_page *page = &t->page;
    struct data_row_key key = page->from;
    struct slice suffix, value;
    bool is_heads = page->from.bytes[0] != DATA_SPACE_SCRIPTS && page->generation == 0;
    uint32_t count = 0;

    ASSERT(page->participants > 0);
    for (; rest.len > 1; count++) {
        if (!varint_take_string(&rest, &suffix) || !varint_take_string(&rest, &value) ||
            suffix.len > DATA_ROW_KEY_MAX - page->prefix_len)
            return false;
        bool has_expired = is_heads && value.len == 0;

        key.len = page->prefix_len;
        participant->grant.keys -= has_expired && participant->grant.keys > 0;
        if (!shard_rows_learn(&t->rows, data_row_add_bytes(&key, suffix),
                              has_expired ? NULL : &value))
            fail(t, -ERR_NOMEM);
        if (key.bytes[0] == DATA_SPACE_SCRIPTS)
            remember_script(t, data_row_slice(&key), value);
    }
    if (rest.len != 1 || (rest.data[0] && count == 0) ||
        slice_compare(data_row_slice(&key), data_row_slice(&page->from)) < 0)
        return false;
    if (rest.data[0] && slice_compare(data_row_slice(&key), data_row_slice(&page->end)) < 0)
        page->end = key;
    if (--page->participants == 0 && t->failure == 0 &&
        !shard_rows_cover(&t->rows, data_row_slice(&page->from), data_row_slice(&page->end)))
        fail(t, -ERR_NOMEM);
    return true;
}

static bool on_done(struct shard_txn *t, struct shard_participant *participant,
                    struct slice payload)
{
    if (participant->op == SHARD_RELEASE || participant->op == SHARD_COMMIT ||
        participant->op == SHARD_APPLY)
        participant->may_hold = false;
    if (participant->op != SHARD_LOCK && participant->op != SHARD_FETCH)
        return true;
    if (payload.len > participant->answer_bytes && !shard_memory_reserve(t, payload.len))
        return true;
    bool valid = participant->op == SHARD_LOCK ? on_grant(t, participant, payload)
                 : t->page.lists               ? on_names(t, participant, payload)
                                               : on_page(t, participant, payload);

    check_memory(t);
    return valid;
}

/* Only for an injected bug. */
static void take_as_absent(struct shard_txn *t, struct shard_participant *participant)
{
    participant->listed.more = false;
    if (!t->page.lists)
        on_page(t, participant, slice_of("", 1));
}

void shard_step_on_answer(struct shard_txn *t, struct shard_participant *participant, int status,
                          struct slice reply)
{
    struct slice payload = status == 0 ? slice_of(reply.data + 1, reply.len - 1) : reply;
    bool woken = participant->woken, valid = true;

    ASSERT(participant->state == PARTICIPANT_SENT && status <= 0 && (status != 0 || reply.len > 0));
    bool waits = status == 0 && reply.data[0] == SHARD_WAIT;

    shard_step_enter(t, participant, waits ? PARTICIPANT_QUEUED : PARTICIPANT_IDLE);
    if (status != 0 && participant->op == SHARD_FETCH && GROUP_BUG(SHARD_FAILED_FETCH_AS_ABSENT)) {
        take_as_absent(t, participant);
    } else if (status != 0) {
        fail(t, status);
    } else if (reply.data[0] == SHARD_DONE) {
        valid = on_done(t, participant, payload);
    } else if (waits) {
        valid = varint_take(&payload, &participant->grant.ticket) && participant->op <= SHARD_FETCH;
        /* The wake-up has passed this answer, and no second one will come. */
        if (woken)
            shard_step_enter(t, participant, PARTICIPANT_DUE);
    } else if (reply.data[0] == SHARD_LOST) {
        if (participant->op == SHARD_FETCH && GROUP_BUG(SHARD_FAILED_FETCH_AS_ABSENT))
            take_as_absent(t, participant);
        else
            t->lost = true;
    } else if (reply.data[0] == SHARD_MOVED && participant->op == SHARD_LOCK) {
        fail(t, -ERR_REROUTE);
    } else if (reply.data[0] == '-') {
        fail_with_reply(t, reply);
    } else {
        valid = false;
    }
    /* An answer to COMMIT that cannot be read does not prove an abort. */
    if (!valid)
        fail(t, participant->op == SHARD_COMMIT ? -ERR_UNKNOWN : -ERR_UNAVAILABLE);
}

/* Requests and background steps that wait for the disk. See group_cold.h. */
#include "core/linearizable/group/leader/group_batch.h"

#include "base/number.h"
#include "core/linearizable/data/data_key.h"
#include "core/linearizable/data/data_request.h"

/* A request waits on its own stack once its void executions have cost this much. Each costs 1, and 1 more
 * for every COST_ROWS row accesses and for every millisecond of suspension. That guarantees progress, whatever the kernel evicts. */
#define COST_MOST       256
#define COST_ROWS       1024
#define COST_SLICE_MOST 10 /* a longer slice is a stall of the machine */

/* An execution that gets further than all before it is refunded the wait that it has spared the database: one lookup, and its new
 * rows. On its stack, a script would wait for each of those. Other requests would fetch them together. */
#define REFUND_LOOKUP        8
#define REFUND_ROWS_TOGETHER 16

/* A session's speculations start no fetch while this many of its misses are being fetched. */
#define READING_MOST 128

/* The replies of speculations are outside the session's window, so a longer reply waits for its turn. */
#define EARLY_BYTES (32u << 10)

/* A speculation gives up beyond these, because nothing slices its work. */
#define SPECULATION_BYTES  (64u << 10)
#define SPECULATION_ROWS   2048
#define SPECULATION_SLICES 16

/* For so long after a miss, a script's keys are looked up before it starts. */
#define WARY_MS 1000

#define SWEEP_LEVELS     8   /* fetches that a step needs even if nothing is evicted */
#define SWEEP_PAGES      128 /* of read-ahead: the steps work through their tables in order */
#define SWEEP_HALVINGS   8
#define SWEEP_RECHECK_MS 1000 /* then a step reads again, and so learns of a fetch that hangs */
#define SWEEP_BUSY_MS    2    /* until it tries again if the host has no room for its fetch */

/* A token is group(12 bits) session(32) number(19), or has this bit. A token that outlives its request
 * may wake another, which then only misses again. */
#define TOKEN_SWEEP  ((uint64_t)1 << 63)
#define TOKEN_NUMBER 0x7ffffu

/* With TOKEN_SWEEP, the byte from this bit on is the job. */
#define TOKEN_JOB_SHIFT 8

static_assert(GROUP_NUMBERS <= 1 << 12 && GROUP_SPAN_REQUESTS < TOKEN_NUMBER, "a token has room");

enum speculation_state {
    SPECULATION_SEEN,
    SPECULATION_READING,
    SPECULATION_READY,
    SPECULATION_ANSWERED
};

struct group_speculation {
    uint32_t end; /* the offset after its item */
    uint16_t cost, misses;
    enum speculation_state state;
};

/* Reading rows. */

static bool speculation_is_over(const struct group_batch *b)
{
    return b->cold.speculative && b->accesses - b->cold.accesses_before > SPECULATION_ROWS;
}

/* Later misses are probes, which know exactly what they need. */
static uint32_t pages_ahead(const struct group_cold *c, bool moves_cursor)
{
    uint32_t pages = c->reach != NULL ? c->reach->pages : 0;

    return c->misses > 0 ? 0 : (uint32_t)group_max(pages, moves_cursor ? c->cursor_pages : 0);
}

/* False if the read must fail. */
static bool begin_read(const struct group_batch *b, bool moves_cursor)
{
    const struct group_cold *c = &b->cold;

    if (speculation_is_over(b))
        return false;
    if (b->set->host.defer != NULL)
        b->set->host.defer(b->set->host.context, c->misses == 0, pages_ahead(c, moves_cursor));
    group_disk_omit_values(b->replica->disk, &b->lead->data, true);
    return true;
}

static void reach_further(struct group_reach *reach, bool rising)
{
    ASSERT(reach->pages <= LIMIT_COLD_MISSES);
    reach->pages =
        rising ? (uint32_t)group_min(2 * reach->pages + 1, LIMIT_COLD_MISSES) : reach->pages / 4;
}

/* A cursor passes an empty key. It moves in key order, so its misses count as rising. */
static int end_read(struct group_batch *b, int rc, struct slice key)
{
    struct group_reach *reach = b->cold.reach;

    if (b->set->host.defer != NULL)
        b->set->host.block(b->set->host.context);
    group_disk_omit_values(b->replica->disk, &b->lead->data, false);
    if (rc != -ERR_COLD)
        return rc;
    if (b->cold.misses++ == 0)
        b->cold.progress = (uint32_t)group_min(b->accesses - b->cold.accesses_before, UINT32_MAX);
    b->lead->wary_until_ms = b->set->now_ms + WARY_MS;
    if (key.len > DATA_TABLE_PREFIX && key.data[0] == DATA_SPACE_EPOCH &&
        key.data[DATA_TABLE_PREFIX - 1] == DATA_TABLE_HEAD) {
        if (reach != NULL)
            reach->pages = 0;
        return b->cold.assumes_absent && b->cold.misses < LIMIT_COLD_MISSES ? -ERR_NOTFOUND : rc;
    }
    /* One row can miss at several levels of the file. */
    if (reach == NULL || b->cold.misses > 1 ||
        (key.len > 0 && slice_equal(key, data_row_slice(&reach->missed))))
        return rc;
    reach_further(reach, key.len == 0 || (reach->missed.len > 0 &&
                                          memcmp(key.data, reach->missed.bytes,
                                                 group_min(key.len, reach->missed.len)) > 0));
    if (key.len > 0) {
        reach->missed.len = 0;
        data_row_add_bytes(&reach->missed, key);
    }
    return rc;
}

int group_cold_get(struct group_batch *b, struct slice key, struct slice *value)
{
    int rc = group_rows_get_in_memory(b->rows, key, value);

    if (rc != GROUP_ROWS_NOT_CACHED)
        return speculation_is_over(b) ? -ERR_AGAIN : rc;
    return begin_read(b, false) ? end_read(b, group_rows_get_stored(b->rows, key, value), key)
                                : -ERR_AGAIN;
}

int group_cold_get_original(void *batch, struct slice key, struct slice *value)
{
    struct group_batch *b = batch;

    b->accesses++;
    if (b->cold.misses >= LIMIT_COLD_MISSES) /* the host would not note another */
        return -ERR_AGAIN;
    return begin_read(b, false) ? end_read(b, group_rows_get_original(b->rows, key, value), key)
                                : -ERR_AGAIN;
}

static void copy_values(const struct group_batch *b, bool on)
{
    const struct group_disk *disk = b->replica->disk;
    const struct data_txn *txn = b->lead->data.txn;

    if (txn != NULL && txn->copied != NULL && disk->copy_values != NULL)
        disk->copy_values(disk->log.context, on ? txn->copied : NULL);
}

/* `from` is NULL for the next row. */
static int move_cursor(struct group_batch *b, const struct slice *from, struct data_row *row)
{
    if (!begin_read(b, true))
        return -ERR_AGAIN;
    copy_values(b, true);
    int rc = from != NULL ? group_rows_seek_bounded(b->rows, *from, row)
                          : group_rows_next_bounded(b->rows, row);

    copy_values(b, false);
    return end_read(b, rc, slice_of(NULL, 0));
}

int group_cold_seek(struct group_batch *b, struct slice key, struct data_row *row)
{
    return move_cursor(b, &key, row);
}

int group_cold_next(struct group_batch *b, struct data_row *row)
{
    return move_cursor(b, NULL, row);
}

int group_cold_limit_span(struct group_batch *b, struct slice from, struct data_row_key *end,
                          bool is_large)
{
    const struct group_disk *disk = b->replica->disk;

    if (disk->limit_span == NULL || !begin_read(b, true))
        return DATA_DECLINED;
    return end_read(b, disk->limit_span(disk->log.context, from, end, is_large), slice_of(NULL, 0));
}

bool group_cold_peek(struct group_batch *b, struct slice key, struct slice *value)
{
    ASSERT(b->cold.misses == 0);
    b->cold = (struct group_cold){0};
    const struct group_disk *disk = b->replica->disk;
    int rc = group_rows_get_in_memory(b->rows, key, value);

    if (rc == GROUP_ROWS_NOT_CACHED && begin_read(b, false))
        rc = end_read(b, disk->get(disk->log.context, key, value), key);
    b->cold = (struct group_cold){0};
    return rc == 0;
}

/* Random bits. */

static uint64_t *kept_seed(const struct group_batch *b)
{
    const uint64_t connection[] = {b->answers->session->id, b->label.client};

    return &b->lead->seeds[hash64(connection, sizeof connection) % GROUP_COLD_SEEDS];
}

uint64_t group_cold_random_bits(void *batch)
{
    struct group_batch *b = batch;
    const struct group_set_host *host = &b->set->host;
    struct group_cold *c = &b->cold;

    if (!b->in_request || b->answers == NULL)
        return host->random_bits(host->context);
    if (c->draws++ > 0)
        return hash64_seed(&c->draws, sizeof c->draws, c->seed);
    uint64_t *kept = kept_seed(b);

    c->seed = *kept != 0 ? *kept : host->random_bits(host->context);
    *kept = 0;
    return c->seed;
}

/* A session's speculations. */

static size_t speculation_count(const struct group_speculations *list)
{
    return buf_len(&list->all) / sizeof(struct group_speculation);
}

static struct group_speculation *speculation_at(const struct group_speculations *list, size_t index)
{
    ASSERT(index < speculation_count(list));
    return (struct group_speculation *)(void *)buf_head(&list->all) + index;
}

static uint32_t offset_of(const struct group_speculations *list, size_t index)
{
    return index == 0 ? list->origin : speculation_at(list, index - 1)->end;
}

static void set_state(struct group_speculations *list, struct group_speculation *p,
                      enum speculation_state state)
{
    ASSERT(p->state != SPECULATION_READING || list->reading >= p->misses);
    ASSERT(p->state != SPECULATION_READY || list->ready > 0);
    list->reading -= p->state == SPECULATION_READING ? p->misses : 0;
    list->ready -= p->state == SPECULATION_READY;
    p->state = state;
    list->reading += state == SPECULATION_READING ? p->misses : 0;
    list->ready += state == SPECULATION_READY;
}

static void reset_reach(struct group_reach *reach)
{
    reach->pages = reach->progress = 0;
    reach->missed.len = 0;
}

/* Forget the requests that are executed or given up. Returns the speculation of the oldest, or NULL. */
static struct group_speculation *oldest_speculation(struct group_session *session)
{
    struct group_speculations *list = &session->speculations;

    while (buf_len(&list->all) > 0) {
        struct group_speculation *p = speculation_at(list, 0);

        if (list->attempt == session->attempt && list->first == session->first)
            return p;
        set_state(list, p, SPECULATION_SEEN);
        list->origin = p->end;
        list->first++;
        reset_reach(&list->reach);
        buf_consume(&list->all, sizeof *p);
    }
    ASSERT(list->reading == 0 && list->ready == 0);
    return NULL;
}

/* NULL without memory. */
static struct group_speculation *add_speculation(struct group_session *session, size_t item_bytes)
{
    struct group_speculations *list = &session->speculations;
    size_t index = speculation_count(list);
    struct group_speculation p = {.end = offset_of(list, index) + (uint32_t)item_bytes};

    ASSERT(index < session->end - session->first);
    if (index == 0) {
        ASSERT(list->reading == 0 && list->ready == 0);
        list->attempt = session->attempt;
        list->first = session->first;
    }
    return buf_append(&list->all, &p, sizeof p) == 0 ? speculation_at(list, index) : NULL;
}

static uint64_t take_refund(const struct group_batch *b, struct group_reach *reach)
{
    if (b->cold.progress <= reach->progress)
        return 0;
    uint64_t rows = group_min(b->cold.progress - reach->progress, LIMIT_COLD_MISSES);

    reach->progress = b->cold.progress;
    return REFUND_LOOKUP + (b->flags & GROUP_SCRIPT ? rows : rows / REFUND_ROWS_TOGETHER);
}

/* The execution that has just ended has missed. A request that gets no fetch runs again at its turn. */
static void fetch(struct group_batch *b, struct group_session *session, size_t index)
{
    const struct group_set_host *host = &b->set->host;
    struct group_speculations *list = &session->speculations;
    struct group_speculation *p = speculation_at(list, index);
    uint64_t token = (uint64_t)b->replica->group.number << GROUP_FETCH_GROUP_SHIFT |
                     (uint64_t)(uint32_t)session->id << 19 | ((list->first + index) & TOKEN_NUMBER);
    int rc = host->fetch(host->context, token, index > 0);
    uint64_t cost = group_max(p->cost, b->cold.cost) + (rc != GROUP_POOL_FULL) +
                    (b->accesses - b->cold.accesses_before) / COST_ROWS;
    uint64_t refund = index == 0 ? take_refund(b, &list->reach) : 0;

    ASSERT(b->cold.misses > 0);
    ASSERT(p->state != SPECULATION_READING && p->state != SPECULATION_ANSWERED);
    set_state(list, p, SPECULATION_SEEN);
    p->cost = (uint16_t)(cost > refund ? group_min(cost - refund, COST_MOST) : 1);
    p->misses = (uint16_t)group_min(b->cold.misses, LIMIT_COLD_MISSES);
    if (rc >= 0)
        set_state(list, p, SPECULATION_READING);
    else if (index == 0)
        p->cost = COST_MOST;
}

uint64_t group_cold_unanswered(const struct group_session *session)
{
    const struct group_speculations *list = &session->speculations;
    uint64_t count = session->end - session->first;

    for (uint64_t number = group_max(session->first, list->first);
         list->attempt == session->attempt && number < session->end &&
         number - list->first < speculation_count(list);
         number++)
        count -= speculation_at(list, number - list->first)->state == SPECULATION_ANSWERED;
    return count;
}

/* The oldest request. */

enum group_cold_action group_cold_begin(struct group_batch *b, struct group_session *session,
                                        uint8_t flags)
{
    ASSERT(session->first < session->end && b->cold.misses == 0);
    const struct group_speculation *p = oldest_speculation(session);

    if (p != NULL && p->state == SPECULATION_READING && group_stall_must_defer(session)) {
        group_stall_leave(b, session, p->cost);
        b->cold = (struct group_cold){0};
        return GROUP_COLD_DEFER;
    }
    if (p != NULL && (p->state == SPECULATION_READING || p->state == SPECULATION_ANSWERED))
        return p->state == SPECULATION_READING ? GROUP_COLD_WAIT : GROUP_COLD_ANSWERED;
    /* A blocking command changes the index of waiters if it finds its keys absent. */
    b->cold = (struct group_cold){.assumes_absent = !(flags & GROUP_BLOCKS),
                                  .accesses_before = b->accesses};
    if (p != NULL || buf_len(&session->stall.absent) > 0) {
        b->cold.cost = (uint16_t)group_max(p != NULL ? p->cost : 0, group_stall_return(session));
        b->cold.missed_too_often = b->cold.cost >= COST_MOST;
        b->cold.reach = b->cold.cost > 0 ? &session->speculations.reach : NULL;
    }
    return GROUP_COLD_EXECUTE;
}

bool group_cold_charge_slice(struct group_batch *b, uint64_t elapsed_ms)
{
    b->cold.cost += (uint16_t)group_min(elapsed_ms, COST_SLICE_MOST);
    return b->cold.cost < COST_MOST;
}

bool group_cold_end(struct group_batch *b, struct group_session *session, size_t item_bytes)
{
    ASSERT(!b->cold.speculative);
    if (b->cold.misses == 0)
        return true;
    if (b->cold.draws > 0)
        *kept_seed(b) = b->cold.seed;
    if (!GROUP_BUG(COLD_NOT_UNDONE))
        group_txn_undo(b, true);
    b->lead->reply.failed = false;
    ASSERT(session->first == b->number + 1);
    session->first--;
    if (b->cold.reach == NULL) /* a request that returned from a deferral may have left its own */
        reset_reach(&session->speculations.reach);
    if (oldest_speculation(session) != NULL || add_speculation(session, item_bytes) != NULL)
        fetch(b, session, 0);
    else if (b->error == 0)
        b->error = -ERR_NOMEM;
    b->cold.misses = 0;
    return false;
}

void group_cold_begin_copy(struct group_batch *b)
{
    ASSERT(!b->cold.speculative && b->cold.misses == 0);
    b->cold.cursor_pages = LIMIT_COLD_MISSES;
    b->cold.assumes_absent = false;
    b->trial_work = 0;
}

bool group_cold_end_copy(struct group_batch *b)
{
    ASSERT(!b->cold.assumes_absent);
    return b->cold.misses == 0;
}

/* Later requests. */

/* A script is not run ahead of its turn. But it names its keys (workers/script/script_runner.h). */
static void speculate_script(struct group_batch *b, struct slice request)
{
    struct buf arguments = {0};
    struct data_txn txn;
    struct data_key key;
    uint64_t rules;
    uint32_t argc;
    int64_t keys;

    ASSERT(b->cold.assumes_absent);
    if (!varint_take(&request, &rules) || request.len < 2 || rules > request.len - 2 ||
        request.data[rules] != DATA_REQUEST_COMMAND)
        return;
    request = slice_of(request.data + rules + 2, request.len - rules - 2);
    int rc = data_request_take_command(&request, &arguments, &argc);
    const struct slice *argv = (const void *)buf_head(&arguments);

    if (rc == 0 && argc > 3 && number_parse_int64(argv[2], &keys) && keys <= argc - 3) {
        data_begin(&txn, &b->keyspace, &b->lead->effects);
        for (int64_t i = 0; i < keys && txn.error == 0; i++)
            data_key_lookup(&txn, argv[3 + i], &key);
        data_abort(&txn);
    }
    buf_free(&arguments);
}

/* A script that is stopped costs its interpreter. */
bool group_cold_script_misses(struct group_batch *b, struct slice request)
{
    ASSERT(b->flags & GROUP_SCRIPT && b->cold.misses == 0);
    if (b->cold.missed_too_often || b->set->now_ms >= b->lead->wary_until_ms)
        return false;
    speculate_script(b, request);
    if (b->cold.misses == 0)
        group_txn_undo(b, false);
    return b->cold.misses > 0;
}

/* `early` has the replies of the requests just before this one, or is NULL. */
static bool may_answer(uint8_t flags, const struct group_held *early)
{
    if (flags & (GROUP_WRITE | GROUP_KEEP | GROUP_SCRIPT | GROUP_BLOCKS))
        return false;
    return flags & GROUP_FIRST || (flags & GROUP_NEXT && early != NULL) ||
           GROUP_BUG(EARLY_OVERTAKES);
}

/* Returns the EARLY message that has got the request's reply, or NULL. */
static struct group_held *speculate(struct group_batch *b, struct group_session *session,
                                    size_t index, struct group_item request,
                                    struct group_held *early)
{
    struct group_speculations *list = &session->speculations;
    struct group_lead *l = b->lead;
    struct group_speculation *p = speculation_at(list, index);
    int rc = -ERR_AGAIN;

    ASSERT(index > 0 || b->reads_only);
    ASSERT(p->state != SPECULATION_READING && p->state != SPECULATION_ANSWERED);
    /* Its pages are fetched later, if the oldest request misses. */
    if (b->reads_only && !may_answer(request.tag, early)) {
        set_state(list, p, SPECULATION_READY);
        return NULL;
    }
    set_state(list, p, SPECULATION_SEEN);
    if (request.tag & GROUP_BLOCKS || request.bytes.len == GROUP_HEARTBEAT_BYTES ||
        request.bytes.len > SPECULATION_BYTES || p->cost >= COST_MOST)
        return NULL;
    b->cold = (struct group_cold){
        .assumes_absent = true, .speculative = true, .accesses_before = b->accesses++};
    group_txn_begin(b);
    group_txn_limit(b, SPECULATION_SLICES);
    if (request.tag & GROUP_SCRIPT)
        speculate_script(b, request.bytes);
    else
        rc = data_request_execute_with(&b->keyspace, &l->effects, request.bytes,
                                       request.tag & GROUP_WRITE, &l->reply, NULL);
    group_txn_limit(b, 0);
    bool valid = rc == 0 && (b->cold.misses == 0 || GROUP_BUG(COLD_AS_ABSENT)) &&
                 buf_len(&l->effects) == 0 && resp_len(&l->reply) <= EARLY_BYTES &&
                 may_answer(request.tag, early) && !(b->reads_only && buf_len(&l->messages) > 0);

    if (!valid) {
        group_txn_undo(b, false);
        if (b->cold.misses > 0 && list->reading < READING_MOST)
            fetch(b, session, index);
        else if (b->cold.misses > 0)
            set_state(list, p, SPECULATION_READY);
    }
    l->reply.failed = false;
    b->cold = (struct group_cold){0};
    if (!valid || (early = group_early_admit_speculation(b, session, list->first + index,
                                                         request.tag, early)) == NULL)
        return NULL;
    b->woken_bytes += group_txn_take_reply(b, &early->replies).len;
    set_state(list, p, SPECULATION_ANSWERED);
    if (index == 0 && l->data.guarded) /* it may have a place in the queue of a lock */
        b->set->hooks.gate.cancel(l, session);
    return early;
}

static struct slice items_from(const struct group_session *session, size_t index)
{
    size_t offset = offset_of(&session->speculations, index) - session->speculations.origin;

    ASSERT(offset <= buf_len(&session->items));
    return slice_of(buf_head(&session->items) + offset, buf_len(&session->items) - offset);
}

size_t group_cold_speculated_bytes(struct group_session *session)
{
    const struct group_speculations *list = &session->speculations;
    const struct group_speculation *oldest = oldest_speculation(session);

    /* A throttled write is ready without having run. */
    return oldest != NULL && (oldest->state != SPECULATION_READY || oldest->cost > 0)
               ? offset_of(list, speculation_count(list)) - list->origin
               : 0;
}

bool group_cold_has_missed(struct group_session *session)
{
    const struct group_speculation *oldest = oldest_speculation(session);

    return oldest != NULL && oldest->cost > 0;
}

/* A read that is answered early still takes a place in the session. */
bool group_cold_holds_up_others(const struct group_session *session)
{
    const struct group_speculations *list = &session->speculations;

    ASSERT(list->first == session->first);
    for (size_t i = 1; i < speculation_count(list); i++) {
        enum speculation_state state = speculation_at(list, i)->state;
        size_t behind = group_defer_label(&session->deferrals, list->first + i).behind;
        bool is_next_of_connection =
            behind == 0 || behind > i ||
            speculation_at(list, i - behind)->state == SPECULATION_ANSWERED;

        if (state == SPECULATION_ANSWERED ? i >= LIMIT_GROUP_PENDING / 2
                                          : state == SPECULATION_SEEN && is_next_of_connection)
            return true;
    }
    return false;
}

bool group_cold_waits(struct group_session *session)
{
    const struct group_speculation *oldest = oldest_speculation(session);

    return oldest != NULL && oldest->state == SPECULATION_READING &&
           !group_stall_must_defer(session);
}

static void speculate_all(struct group_batch *b, struct group_session *session)
{
    struct group_speculations *list = &session->speculations;
    struct group_held *early = NULL;
    struct group_item request;

    ASSERT(speculation_count(list) <= session->end - session->first);
    /* New requests go first, because some are reads that need not wait at all. */
    for (struct slice rest = items_from(session, speculation_count(list));
         rest.len > 0 && group_batch_has_room(b);) {
        size_t before = rest.len;

        ASSERT(group_msg_take_item(&rest, &request));
        if (add_speculation(session, before - rest.len) == NULL) {
            b->error = -ERR_NOMEM;
            return;
        }
        early = speculate(b, session, speculation_count(list) - 1, request, early);
    }
    if (b->reads_only && !list->fetched)
        return;
    for (size_t i = 0; i < speculation_count(list) && list->ready > 0 &&
                       list->reading < READING_MOST && group_batch_has_room(b);
         i++) {
        if (speculation_at(list, i)->state != SPECULATION_READY)
            continue;
        struct slice rest = items_from(session, i);

        ASSERT(group_msg_take_item(&rest, &request));
        speculate(b, session, i, request, NULL);
    }
}

void group_cold_speculate(struct group_batch *b, struct group_session *session)
{
    if (!group_cold_waits(session))
        return;
    group_stall_watch(b, session);
    speculate_all(b, session);
}

bool group_cold_may_have_reads(struct group_session *session)
{
    const struct group_speculations *list = &session->speculations;

    if (session->first == session->end || session->locked || session->halted)
        return false;
    return oldest_speculation(session) == NULL || list->fetched ||
           speculation_count(list) < session->end - session->first;
}

void group_cold_serve_reads(struct group_batch *b, struct group_session *session)
{
    ASSERT(b->reads_only);
    if (!group_cold_may_have_reads(session))
        return;
    speculate_all(b, session);
    session->speculations.fetched &= !group_batch_has_room(b);
}

bool group_cold_is_idle(struct group_session *session)
{
    const struct group_speculations *list = &session->speculations;

    ASSERT(list->ready <= speculation_count(list));
    return group_cold_waits(session) && speculation_count(list) == session->end - session->first &&
           (list->ready == 0 || list->reading >= READING_MOST);
}

/* Background steps. One that misses is undone, so steps shrink if they keep missing. */

uint32_t group_cold_begin_step(struct group_batch *b, enum group_job job)
{
    struct group_cold_job *sweep = &b->lead->jobs[job];

    ASSERT(b->answers == NULL && sweep->halvings <= SWEEP_HALVINGS);
    b->cold = (struct group_cold){.cursor_pages = SWEEP_PAGES, .reach = &sweep->reach};
    return LIMIT_DATA_STEP >> sweep->halvings;
}

void group_cold_end_step(struct group_batch *b, enum group_job job)
{
    const struct group_set_host *host = &b->set->host;
    struct group_cold_job *sweep = &b->lead->jobs[job];

    ASSERT(b->cold.reach == &sweep->reach);
    if (b->cold.misses == 0) {
        sweep->halvings -= sweep->halvings > 0;
        sweep->fetches = 0;
    } else {
        uint64_t token = TOKEN_SWEEP | (uint64_t)job << TOKEN_JOB_SHIFT |
                         (uint64_t)b->replica->group.number << GROUP_FETCH_GROUP_SHIFT;
        bool started = host->fetch(host->context, token, false) >= 0;

        sweep->halvings += sweep->halvings < SWEEP_HALVINGS && sweep->fetches == SWEEP_LEVELS;
        sweep->fetches += sweep->fetches < SWEEP_LEVELS;
        sweep->resume_ms = b->set->now_ms + (started ? SWEEP_RECHECK_MS : SWEEP_BUSY_MS);
    }
    b->cold = (struct group_cold){0};
}

/* The end of a fetch. */

static void wake_request(struct group_lead *l, struct group_session *session, uint64_t token)
{
    struct group_speculations *list = &session->speculations;

    if (oldest_speculation(session) == NULL)
        return;
    size_t index = (token - list->first) & TOKEN_NUMBER;

    if (index >= speculation_count(list) ||
        speculation_at(list, index)->state != SPECULATION_READING)
        return;
    set_state(list, speculation_at(list, index), SPECULATION_READY);
    list->fetched = true;
    group_lead_wait(l, session);
}

void group_set_fetched(struct group_set *s, uint64_t token)
{
    uint32_t group = group_cold_group_of(token).number, session_id = (uint32_t)(token >> 19);

    ASSERT(group_is_known(s, group_id(group)));
    struct group_lead *l = s->replicas[group].lead;

    if (l == NULL)
        return;
    group_replica_touch(&s->replicas[group]);
    if ((token & GROUP_FETCH_AWAIT) == GROUP_FETCH_AWAIT) {
        l->await.until_ms = 0;
        if (l->first_held == NULL)
            l->progress_ms = s->now_ms;
        return;
    }
    if (token & TOKEN_SWEEP) {
        uint8_t job = (uint8_t)(token >> TOKEN_JOB_SHIFT);

        ASSERT(job < GROUP_JOBS);
        l->jobs[job].resume_ms = 0;
        if (job != GROUP_JOB_READ_AHEAD)
            l->sweep_due_ms = 0;
        return;
    }
    for (struct group_session *session = hashmap_find(&l->sessions, session_id); session != NULL;
         session = hashmap_find_next(&session->node)) {
        session->fetched_ms = s->now_ms;
        if (l->first_held == NULL)
            l->progress_ms = s->now_ms;
        wake_request(l, session, token);
        group_stall_on_fetched(&s->replicas[group], session, token, TOKEN_NUMBER);
    }
}

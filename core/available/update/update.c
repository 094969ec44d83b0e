/* Lends mergeable states to the data commands (core/linearizable/data/data_lender.h). */
#include "core/available/update/update.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "base/rand.h"
#include "core/available/update/update_ranks.h"
#include "core/linearizable/collection/item.h"
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/data/data_lender.h"
#include "core/linearizable/data/data_request.h"
#include "core/linearizable/data/data_timing.h"
#include "core/planted.h"

#include <stdlib.h>

static_assert(MERGEABLE_STRING == (int)DATA_STRING && MERGEABLE_SET == (int)DATA_SET &&
                  MERGEABLE_ZSET == (int)DATA_ZSET && MERGEABLE_HASH == (int)DATA_HASH,
              "the types are converted by casts");

/* What a command counts against LIMIT_DATA_READ for each inline cell. */
enum { COMMAND_COST = 4 };

/* Some loops offer a pause for each item, but count no work. */
enum { LEAST_WORK = 32 };

/* Replaces LIMIT_DATA_READ for paged states and copies, whose commands can pause. Removing a range counts each name twice. */
#define PAGED_READ_BYTES (4 * (uint64_t)LIMIT_DATA_READ)

/* The coordinator holds the reply of an update until that has its quorum. */
#define REPLY_BYTES ((size_t)20 << 20)

/* The short scripts of one request yield when they have run so long together. */
#define SCRIPTS_SLICE_US 2000

struct host {
    struct update_key *keys;
    const struct update_copies *all; /* in place of the keys */
    struct update_copy absent;
    uint32_t count;
    bool is_batch;
    uint64_t scripts_us;       /* since the last yield */
    struct update_key *opened; /* last */
    uint64_t now_ms;
    uint64_t (*now_ns)(void);
    struct rand rand;
};

int update_compare_keys(const void *a, const void *b)
{
    return slice_compare(*(const struct slice *)a, *(const struct slice *)b); /* their names */
}

static void charge_access(struct data_txn *txn, const struct mergeable *s)
{
    update_check(txn, s);
    if (s->paged != NULL)
        data_txn_pause_after(txn, UPDATE_ACCESS_WORK);
}

/* Keys. */

static void *open_key(struct data_txn *txn, struct slice name, struct data_head *head,
                      struct slice *string)
{
    struct host *h = txn->keyspace->context;
    struct update_key *key = bsearch(&(struct update_key){.name = name}, h->keys, h->count,
                                     sizeof *h->keys, update_compare_keys);

    if (key == NULL)
        return NULL;
    struct mergeable *s = &key->state;

    h->opened = key;
    if (s->paged != NULL)
        txn->read_limit = PAGED_READ_BYTES;
    data_txn_charge(txn, COMMAND_COST * update_inline_cells(s));
    if (s->type != MERGEABLE_NONE && s->expiry_ms != 0 && s->expiry_ms <= h->now_ms)
        mergeable_expire(s, h->now_ms);
    if (s->type == MERGEABLE_NONE)
        return key;
    *head = (struct data_head){
        .type = (enum data_type)s->type, .expiry_ms = s->expiry_ms, .size = s->size};
    if (s->type == MERGEABLE_STRING)
        head->size = mergeable_get(s, slice_str(""), string) ? string->len : 0;
    update_check(txn, s);
    return key;
}

static void set_expiry(void *value, uint64_t expiry_ms)
{
    struct mergeable *s = &((struct update_key *)value)->state;

    if (s->expiry_ms != expiry_ms)
        mergeable_set_expiry(s, expiry_ms);
}

static void clear(void *value)
{
    struct update_key *key = value;

    update_ranks_outdate(key);
    mergeable_clear(&key->state);
}

static void note_removal(void *value)
{
    ((struct update_key *)value)->needs_primary = true;
}

static void write_member(struct data_txn *txn, struct update_key *key, enum data_type type,
                         struct slice name, struct slice bytes)
{
    update_ranks_outdate(key);
    (txn->increments && !(COORD_BUG(SCRIPT_ASSIGNS) && txn->in_script)
         ? mergeable_increment
         : mergeable_assign)(&key->state, (enum mergeable_type)type, name, bytes);
    charge_access(txn, &key->state);
}

static void set_string(struct data_txn *txn, void *value, struct slice string)
{
    write_member(txn, value, DATA_STRING, slice_str(""), string);
}

/* Collections. */

static bool find(struct data_txn *txn, void *value, struct slice member, struct item *item)
{
    struct mergeable *s = &((struct update_key *)value)->state;
    struct slice bytes;
    bool found = mergeable_get(s, member, &bytes);

    if (found)
        *item = update_item(s->type, member, bytes);
    charge_access(txn, s);
    return found;
}

static uint64_t put(struct data_txn *txn, void *value, enum data_type type, const struct item *item,
                    int direction)
{
    struct update_key *key = value;
    uint8_t score[8];

    key->state.score_rule = direction == 0  ? MERGEABLE_REPLACES
                            : direction > 0 ? MERGEABLE_RAISES
                                            : MERGEABLE_LOWERS;
    if (type == DATA_LIST)
        data_txn_fail(txn, -ERR_INVAL);
    else
        write_member(txn, key, type, item->member,
                     type == DATA_ZSET   ? mergeable_score_bytes(item->score, score)
                     : type == DATA_HASH ? item->value
                                         : slice_str(""));
    return key->state.size;
}

static uint64_t remove_member(struct data_txn *txn, void *value, struct slice member)
{
    struct update_key *key = value;

    if (mergeable_remove(&key->state, member))
        update_ranks_outdate(key);
    charge_access(txn, &key->state);
    return key->state.size;
}

/* INSERT key HASH|SET position member value [position member value ...]
 *
 * Only CW.RESTORE sends it. A backup lists members by their hashes, so HSET and SADD would lose the order of insertion. */

enum { INSERT_FIRST = 3, INSERT_STEP = 3 };

static bool parse_member(const struct slice *words, struct mergeable_member *member)
{
    int64_t position = 0;
    bool valid = number_parse_int64(words[0], &position) && position >= 0;

    *member = (struct mergeable_member){words[1], words[2], (uint64_t)position};
    return valid;
}

/* MERGEABLE_NONE if an argument is wrong. */
static enum mergeable_type type_of_insert(uint32_t argc, const struct slice *argv)
{
    struct mergeable_member member;

    if (argc <= INSERT_FIRST || (argc - INSERT_FIRST) % INSERT_STEP != 0)
        return MERGEABLE_NONE;
    bool is_set = data_call_is(argv[2], "set");

    for (uint32_t i = INSERT_FIRST; i < argc; i += INSERT_STEP)
        if (!parse_member(argv + i, &member) || (is_set && member.bytes.len > 0))
            return MERGEABLE_NONE;
    return is_set ? MERGEABLE_SET : data_call_is(argv[2], "hash") ? MERGEABLE_HASH : MERGEABLE_NONE;
}

static bool run_insert(struct data_txn *txn, uint32_t argc, const struct slice *argv,
                       struct resp_out *reply)
{
    struct mergeable_member member;

    if (argc < 2 || !data_call_is(argv[0], "insert"))
        return false;
    struct update_key *key = open_key(txn, argv[1], &(struct data_head){0}, &(struct slice){0});
    enum mergeable_type type = type_of_insert(argc, argv);

    if (key == NULL)
        return false;
    if (type == MERGEABLE_NONE || (key->state.type != MERGEABLE_NONE && key->state.type != type)) {
        resp_error(reply, type == MERGEABLE_NONE ? "ERR syntax error" : DATA_WRONG_TYPE);
        return true;
    }
    update_ranks_outdate(key);
    key->state.score_rule = MERGEABLE_REPLACES;
    for (uint32_t i = INSERT_FIRST; i < argc && txn->error == 0; i += INSERT_STEP) {
        parse_member(argv + i, &member);
        mergeable_insert(&key->state, type, &member);
        charge_access(txn, &key->state);
    }
    resp_ok(reply);
    return true;
}

/* Scripts. */

bool update_script_yield(const struct update_script *script, bool waits)
{
    struct host *h = script->txn->keyspace->context;
    struct mergeable *s = &h->keys->state;

    if (COORD_BUG(PAUSED_SCRIPT_STORED) && !waits)
        return false;
    h->scripts_us = 0;
    /* After a miss, the script may be looping on wrong replies. */
    if (s->error == 0 && script->txn->error == 0)
        s->error =
            s->paged != NULL && s->paged->missed ? -ERR_COLD : h->keys->yield(h->keys, waits);
    if (s->error != 0)
        data_txn_fail(script->txn, s->error);
    return script->txn->error == 0;
}

/* A script's long reply comes in chunks, but the coordinator takes one buffer. */
static void join_chunks(struct data_txn *txn, struct resp_out *reply)
{
    size_t len = resp_len(reply);
    struct buf joined = {0};
    uint8_t *to = len <= REPLY_BYTES ? buf_reserve(&joined, len) : NULL;

    if (to == NULL) {
        data_txn_fail(txn, len > REPLY_BYTES ? -ERR_LIMIT : -ERR_NOMEM);
        return;
    }
    resp_read(reply, to, len);
    buf_filled(&joined, len);
    buf_free(&reply->buf);
    reply->buf = joined;
}

static bool run_extension(void *arg, struct data_txn *txn, uint32_t argc, const struct slice *argv,
                          struct resp_out *reply)
{
    struct host *h = txn->keyspace->context;
    const struct update_key *key = h->keys;

    (void)arg;
    if (argc != 3 || !data_call_is(argv[0], UPDATE_SCRIPT))
        return run_insert(txn, argc, argv, reply);
    if (key->run_script == NULL || key->yield == NULL)
        return false;
    struct update_script script = {txn, key->name, argv[1], argv[2], reply, h->is_batch, 0};

    if (h->scripts_us >= SCRIPTS_SLICE_US)
        update_script_yield(&script, false);
    while (txn->error == 0 && !key->run_script(key->script_arg, &script))
        update_script_yield(&script, true);
    h->scripts_us += script.used_us;
    if (reply->sealed > 0)
        join_chunks(txn, reply);
    return true;
}

/* The keyspace has no rows. */

static int get_row(void *context, struct slice key, struct slice *value)
{
    (void)context, (void)key, (void)value;
    return -ERR_NOTFOUND;
}

static int put_row(void *context, struct slice key, struct slice value)
{
    (void)context, (void)key, (void)value;
    return -ERR_INVAL;
}

static int delete_row(void *context, struct slice key)
{
    return put_row(context, key, key);
}

static int seek_row(void *context, struct slice key, struct data_row *row)
{
    return get_row(context, key, &row->value);
}

static uint64_t host_now_ms(void *context)
{
    return ((const struct host *)context)->now_ms;
}

static uint64_t random_bits(void *context)
{
    struct host *h = context;

    if (h->opened != NULL)
        h->opened->is_random = true;
    return rand_next(&h->rand);
}

static int pause_request(void *context, uint64_t work)
{
    const struct host *h = context;
    struct update_key *key = h->keys;

    work = max_u64(work, LEAST_WORK);
    if (h->all != NULL)
        return h->all->pause(h->all->pause_arg, work);
    key->work += work;
    if (key->state.error == 0)
        key->state.error = key->pause(key);
    return key->state.error;
}

static int execute(struct host *host, const struct data_lender *lender, struct slice request,
                   bool may_write, struct resp_out *reply)
{
    bool pauses = host->all != NULL || (host->count == 1 && host->keys->pause != NULL);
    const struct data_keyspace keyspace = {.context = host,
                                           .databases = 1,
                                           .get = get_row,
                                           .put = put_row,
                                           .del = delete_row,
                                           .seek = seek_row,
                                           .now_ms = host_now_ms,
                                           .random_bits = random_bits,
                                           .execution_ns = host->now_ns,
                                           .lender = lender,
                                           .pause = pauses ? pause_request : NULL,
                                           .pause_work = may_write ? 0 : UPDATE_ACCESS_WORK};
    static const struct data_request_extension extension = {.run = run_extension};
    struct buf effects = {0};
    int rc = data_request_execute_with(&keyspace, &effects, request, may_write, reply,
                                       may_write ? &extension : NULL);

    buf_free(&effects);
    return COORD_BUG(FAILED_SCRIPT_STORED) && rc == -ERR_DENIED ? 0 : rc;
}

void update_reply_too_large(const struct mergeable *s, struct resp_out *reply, int error)
{
    resp_clear(reply);
    if (s->paged != NULL) {
        resp_error(reply, DATA_TOO_MUCH);
        return;
    }
    if (error == -ERR_AGAIN) {
        resp_errorf(
            reply,
            "ERR value exceeds maximum allowed size (%u bytes of removed members, which the "
            "available database keeps for hint_age after a change of coordinator or during an "
            "upgrade); nothing was changed. Try again later, or use another key",
            LIMIT_MERGEABLE_RESET);
        return;
    }
    resp_errorf(reply,
                "ERR value exceeds maximum allowed size (%u bytes or %u members in the available "
                "database); nothing was changed. Finish the upgrade of all nodes, or keep large "
                "collections in a "
                "linearizable database, such as database 1",
                LIMIT_MERGEABLE, LIMIT_MERGEABLE_CELLS);
}

bool update_is_batch(struct slice request)
{
    return request.len > 0 && request.data[0] == DATA_REQUEST_BATCH;
}

int update_execute(struct update_key *keys, uint32_t count, struct slice request, bool may_write,
                   uint64_t now_ms, uint64_t seed, struct resp_out *reply)
{
    static const struct data_lender lender = {.open_key = open_key,
                                              .set_expiry = set_expiry,
                                              .clear = clear,
                                              .note_removal = note_removal,
                                              .set_string = set_string,
                                              .find = find,
                                              .at = update_ranks_at,
                                              .search = update_ranks_search,
                                              .scan = update_ranks_scan,
                                              .put = put,
                                              .remove = remove_member};
    struct host host = {.keys = keys, .count = count, .now_ms = now_ms};

    host.is_batch = count == 1 && update_is_batch(request);
    if (host.is_batch)
        host.now_ns = keys->now_ns;
    rand_seed(&host.rand, seed);
    int rc = execute(&host, &lender, request, may_write, reply);

    if (may_write && resp_len(reply) > REPLY_BYTES) {
        resp_clear(reply);
        resp_error(reply, DATA_TOO_MUCH);
        rc = -ERR_LIMIT;
    }
    for (uint32_t i = 0; i < count; i++) {
        struct mergeable *s = &keys[i].state;

        update_ranks_free(&keys[i]);
        if (s->paged != NULL && s->paged->missed)
            s->error = -ERR_COLD;
        if (s->error == -ERR_LIMIT) {
            update_reply_too_large(s, reply, -ERR_LIMIT);
        } else if (s->error != 0 && (rc == 0 || s->error == -ERR_NOMEM)) {
            resp_clear(reply);
            resp_error(reply, "OOM the server is out of memory; nothing was changed");
        }
        rc = s->error != 0 ? s->error : rc;
    }
    return rc;
}

/* Copies. */

static int compare_members(const void *a, const void *b)
{
    return item_compare_members(a, b);
}

static int compare_copies(const void *a, const void *b)
{
    return item_compare_members(&(struct item){.member = ((const struct update_copy *)a)->name},
                                &(struct item){.member = ((const struct update_copy *)b)->name});
}

static void *open_copy(struct data_txn *txn, struct slice name, struct data_head *head,
                       struct slice *string)
{
    struct host *h = txn->keyspace->context;
    struct update_copy *copy = bsearch(&(struct update_copy){.name = name}, h->all->copies,
                                       h->all->count, sizeof *copy, compare_copies);

    (void)string;
    if (copy == NULL)
        return &h->absent;
    txn->read_limit = PAGED_READ_BYTES;
    if (!copy->is_sorted)
        item_batch_sort(txn, &(struct item_batch){.items = copy->items, .len = copy->count},
                        item_compare_members);
    copy->is_sorted = true;
    *head = (struct data_head){.type = (enum data_type)copy->type, .size = copy->size};
    return copy;
}

static bool find_in_copy(struct data_txn *txn, void *value, struct slice member, struct item *item)
{
    const struct update_copy *copy = value;

    if (!data_txn_pause_after(txn, UPDATE_ACCESS_WORK / 8) || copy->count == 0)
        return false;
    const struct item *found = bsearch(&(struct item){.member = member}, copy->items, copy->count,
                                       sizeof *copy->items, compare_members);

    if (found != NULL)
        *item = *found;
    return found != NULL;
}

static struct item copy_at(struct data_txn *txn, void *value, uint64_t rank,
                           const struct rank_range *expected)
{
    const struct update_copy *copy = value;

    (void)expected;
    data_txn_pause(txn);
    ASSERT(copy->count == copy->size && rank < copy->count);
    return copy->items[rank];
}

void update_execute_copies(const struct update_copies *all, struct slice request, uint64_t now_ms,
                           struct resp_out *reply)
{
    static const struct data_lender lender = {
        .open_key = open_copy, .find = find_in_copy, .at = copy_at};
    struct host host = {.all = all, .now_ms = now_ms};

    qsort(all->copies, all->count, sizeof *all->copies, compare_copies);
    (void)execute(&host, &lender, request, false, reply); /* a failure becomes the reply */
}

/* Timing. */

bool update_wants_time(struct slice request, size_t object_bytes)
{
    return request.len >= 2 && (request.data[1] & DATA_REQUEST_TIMES_ALL ||
                                request.len + object_bytes >= DATA_TIMING_LONG_BYTES);
}

void update_reply_time(struct slice request, uint64_t ns, struct resp_out *reply)
{
    data_timing_append(&(struct data_timing){.total_ns = ns}, request.data[1], reply);
}

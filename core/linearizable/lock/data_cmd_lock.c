/* CW.LOCK, CW.UNLOCK and CW.HOLDER. Pure. */
#include "base/err.h"
#include "core/limits.h"
#include "core/linearizable/data/data_lease.h"
#include "core/linearizable/data/data_wait.h"
#include "core/planted.h"

struct lock {
    struct hash128 id;
    struct data_row_key key;
    uint64_t lease, token; /* 0 while it is free */
    struct slice value;    /* valid until the next row access */
};

/* The lock that argument 1 names. */
static void load_lock(struct data_call *call, struct lock *lock)
{
    struct slice name = call->argv[1], row;
    uint64_t name_len = 0, *const fields[] = {&lock->lease, &lock->token, &name_len};

    lock->id = hash128_seed(name.data, name.len, 0);
    lock->lease = lock->token = 0;
    data_lease_table(&lock->key, DATA_LEASE_LOCK);
    if (!data_txn_get(call->txn, data_row_add_id(&lock->key, lock->id), &row))
        return;
    const uint8_t *p = row.len > 0 ? row.data : NULL;

    for (size_t i = 0; i < sizeof fields / sizeof *fields && p != NULL; i++)
        p = varint_load(p, row.data + row.len, fields[i]);
    size_t rest = p != NULL ? row.len - (size_t)(p - row.data) : 0;

    if (p == NULL || name_len > rest || lock->lease == 0 || lock->token == 0)
        data_txn_fail(call->txn, -ERR_CORRUPT);
    else if (!slice_equal(slice_of(p, name_len), name))
        data_txn_fail(call->txn, -ERR_EXISTS);
    else
        lock->value = slice_of(p + name_len, rest - name_len);
    if (call->txn->error != 0)
        lock->lease = lock->token = 0;
}

static struct slice held_key(struct data_row_key *key, uint64_t lease, const struct lock *lock)
{
    data_lease_row(key, DATA_LEASE_HELD, lease);
    return data_row_add_id(key, lock->id);
}

static void acquire(struct data_call *call, struct lock *lock, struct data_lease *lease,
                    struct slice value)
{
    struct data_txn *txn = call->txn;
    uint8_t fields[3 * VARINT_MAX], *p = varint_store(fields, lease->id);
    uint64_t token = COORD_BUG(GROUP_TOKEN_IS_LEASE) ? lease->id : data_txn_revision(txn);
    struct data_row_key key;

    p = varint_store(varint_store(p, token), call->argv[1].len);
    const struct slice parts[] = {slice_of(fields, (size_t)(p - fields)), call->argv[1], value};

    data_txn_put(txn, data_row_slice(&lock->key), parts, 3);
    data_txn_put(txn, held_key(&key, lease->id, lock), NULL, 0);
    lease->locks++;
    data_lease_save(txn, lease);
    resp_integer(call->reply, (int64_t)token);
}

struct lock_options {
    int64_t wait_ms; /* -1: it does not wait */
    struct slice value;
};

static bool parse_lock(struct data_call *call, struct lock_options *options)
{
    *options = (struct lock_options){-1, slice_str("")};
    for (uint32_t i = 3; i < call->argc; i += 2) {
        bool more = i + 1 < call->argc;

        if (more && data_call_is(call->argv[i], "value"))
            options->value = call->argv[i + 1];
        else if (!more || !data_call_is(call->argv[i], "wait"))
            return data_call_error(call, DATA_SYNTAX_ERROR);
        else if (!data_call_timeout_ms(call, i + 1, &options->wait_ms))
            return false;
    }
    static_assert(LIMIT_LOCK_VALUE == 65536 && LIMIT_LEASE_LOCKS == 10000, "texts");
    return options->value.len <= LIMIT_LOCK_VALUE ||
           data_call_limit(call,
                           "ERR the value of a lock exceeds maximum allowed size (65536 bytes)");
}

/* A waiter is also woken when its lease ends, or when a retry on another connection has got the lock. */
static void wait_for_lock(struct data_call *call, struct lock *lock, uint64_t lease,
                          int64_t wait_ms)
{
    struct data_row_key lease_key, held;
    const struct hash128 ids[] = {
        data_wait_row_id(data_row_slice(&lock->key), DATA_WAIT_QUEUE),
        data_wait_row_id(data_lease_row(&lease_key, DATA_LEASE, lease), DATA_WAIT_QUEUE),
        data_wait_row_id(held_key(&held, lease, lock), DATA_WAIT_QUEUE)};

    data_call_wait_for(call, ids, 3, wait_ms);
}

void data_cmd_lock(struct data_call *call)
{
    struct data_wait *wait = call->txn->wait;
    struct lock_options options;
    struct data_lease lease;
    struct lock lock;

    if (!data_call_coordinates(call) || !parse_lock(call, &options) ||
        !data_lease_argument(call, 2, &lease))
        return;
    load_lock(call, &lock);
    if (lock.lease == lease.id) {
        resp_integer(call->reply, (int64_t)lock.token);
        return;
    }
    if (lease.locks >= LIMIT_LEASE_LOCKS) {
        data_call_limit(call, "ERR too many locks for one lease (at most 10000)");
        return;
    }
    bool waits = wait != NULL && options.wait_ms >= 0;
    bool is_next =
        waits && wait->woken &&
        hash128_equal(wait->ready, data_wait_row_id(data_row_slice(&lock.key), DATA_WAIT_QUEUE));
    bool may_acquire = !waits || (wait->woken ? is_next : !wait->others_resume);

    if ((lock.lease == 0 && may_acquire) || (is_next && COORD_BUG(GROUP_LOCK_SHARED))) {
        acquire(call, &lock, &lease, options.value);
        return;
    }
    resp_null(call->reply);
    if (waits) {
        wait_for_lock(call, &lock, lease.id, options.wait_ms);
        wait->blocks_queue = true;
        wait->recheck = lock.lease == 0;
    }
}

void data_cmd_unlock(struct data_call *call)
{
    struct data_txn *txn = call->txn;
    struct data_row_key key;
    struct data_lease lease;
    struct lock lock;
    int64_t token;

    if (!data_call_coordinates(call) || !data_call_integer(call, 2, &token))
        return;
    load_lock(call, &lock);
    if (lock.lease == 0 || (lock.token != (uint64_t)token && !COORD_BUG(GROUP_STALE_UNLOCK))) {
        resp_errorf(call->reply, "STALETOKEN token %lld does not hold this lock", (long long)token);
        return;
    }
    if (!data_lease_load(txn, lock.lease, &lease) || lease.locks == 0) {
        data_txn_fail(txn, -ERR_CORRUPT);
        return;
    }
    data_txn_delete(txn, data_row_slice(&lock.key));
    data_txn_delete(txn, held_key(&key, lease.id, &lock));
    lease.locks--;
    data_lease_save(txn, &lease);
    resp_ok(call->reply);
}

void data_cmd_holder(struct data_call *call)
{
    struct data_wait *wait = call->txn->wait;
    int64_t block_ms = -1, seen = -1;
    struct lock lock;
    bool valid = data_call_coordinates(call);

    for (uint32_t i = 2; valid && i < call->argc; i += 2) {
        struct slice word = i + 1 < call->argc ? call->argv[i] : slice_str("");

        if (data_call_is(word, "block"))
            valid = data_call_timeout_ms(call, i + 1, &block_ms);
        else if (data_call_is(word, "after"))
            valid = data_call_integer_in(call, i + 1, 0, INT64_MAX, DATA_NOT_POSITIVE, &seen);
        else
            valid = data_call_error(call, DATA_SYNTAX_ERROR);
    }
    if (!valid)
        return;
    call->txn->declares_dependencies = true;
    load_lock(call, &lock);
    if (lock.lease == 0) {
        resp_null_array(call->reply);
    } else {
        resp_array(call->reply, 2);
        resp_bulk(call->reply, lock.value);
        resp_integer(call->reply, (int64_t)lock.token);
    }
    if (wait == NULL || block_ms < 0)
        return;
    /* The mark is the token that the client has seen, plus 1. */
    if (wait->mark == 0)
        wait->mark = (seen >= 0 ? (uint64_t)seen : lock.token) + 1;
    struct hash128 id = data_wait_row_id(data_row_slice(&lock.key), DATA_WAIT_OBSERVERS);

    if (wait->mark == lock.token + 1)
        data_call_wait_for(call, &id, 1, block_ms);
}

/* The rows of the deduplication table. */
#include "core/linearizable/group/leader/group_dedup.h"

#include "base/check.h"
#include "base/number.h"
#include "core/linearizable/data/data_txn.h"
#include "core/planted.h"

enum { ROW_TABLE = DATA_ROW_HOST, ROW_SESSION, ROW_RUN, ROW_WAITER };

#define RUN_HEADER      8
#define SESSION_NUMBERS 5

/* One for each request of the session, and far fewer for the pieces of their replies. */
#define RUNS_MAX (2 * (uint64_t)GROUP_SPAN_REQUESTS)

static struct slice session_key(struct data_row_key *key, uint8_t kind, uint64_t session_id)
{
    data_row_space(key, kind);
    return data_row_add_number(key, session_id, 8);
}

static struct slice run_key(struct data_row_key *key, uint64_t session_id, uint64_t run)
{
    session_key(key, ROW_RUN, session_id);
    return data_row_add_number(key, run, 8);
}

struct slice group_dedup_waiter_key(struct data_row_key *key, uint64_t session_id, uint64_t number)
{
    session_key(key, ROW_WAITER, session_id);
    return data_row_add_number(key, number, 8);
}

static int decode_numbers(struct slice value, uint64_t *numbers, unsigned count)
{
    for (unsigned i = 0; i < count; i++)
        if (!varint_take(&value, &numbers[i]))
            return -ERR_CORRUPT;
    return 0;
}

static struct slice encode_numbers(const uint64_t *numbers, unsigned count,
                                   uint8_t bytes[SESSION_NUMBERS * VARINT_MAX])
{
    uint8_t *p = bytes;

    ASSERT(count <= SESSION_NUMBERS);
    for (unsigned i = 0; i < count; i++)
        p = varint_store(p, numbers[i]);
    return slice_of(bytes, (size_t)(p - bytes));
}

static int put_numbers(struct group_rows *rows, struct slice key, const uint64_t *numbers,
                       unsigned count)
{
    uint8_t bytes[SESSION_NUMBERS * VARINT_MAX];

    return group_rows_put(rows, key, encode_numbers(numbers, count, bytes));
}

static int decode_session(uint64_t session_id, struct slice value, struct group_dedup *dedup)
{
    uint64_t n[SESSION_NUMBERS];

    if (decode_numbers(value, n, SESSION_NUMBERS) != 0 || n[3] > n[4] || n[4] - n[3] > RUNS_MAX)
        return -ERR_CORRUPT;
    *dedup = (struct group_dedup){session_id, true, n[0], n[1], n[2], n[3], n[4]};
    return 0;
}

int group_dedup_load(struct group_rows *rows, uint64_t session_id, struct group_dedup *dedup)
{
    struct data_row_key key;
    struct slice value;
    int rc = group_rows_get(rows, session_key(&key, ROW_SESSION, session_id), &value);

    *dedup = (struct group_dedup){.session_id = session_id};
    if (rc != 0)
        return rc == -ERR_NOTFOUND ? 0 : rc;
    return decode_session(session_id, value, dedup);
}

static int load_table(struct group_rows *rows, struct group_dedup_plan *plan)
{
    struct data_row_key key;
    struct slice value;
    uint64_t n[2] = {0};
    int rc = group_rows_get(rows, data_row_space(&key, ROW_TABLE), &value);

    if (rc == 0)
        rc = decode_numbers(value, n, 2);
    plan->sessions = n[0];
    plan->horizon = n[1];
    return rc == -ERR_NOTFOUND ? 0 : rc;
}

static int get_run(struct group_rows *rows, uint64_t session_id, uint64_t run, struct slice *value)
{
    struct data_row_key key;
    int rc = group_rows_get(rows, run_key(&key, session_id, run), value);

    return rc == -ERR_NOTFOUND || (rc == 0 && value->len < RUN_HEADER) ? -ERR_CORRUPT : rc;
}

int group_dedup_find(struct group_rows *rows, const struct group_dedup *dedup,
                     struct group_dedup_cursor *cursor, uint64_t number, struct group_item *reply)
{
    ASSERT(dedup->first_run <= dedup->next_run);
    if (cursor->run < dedup->first_run)
        *cursor = (struct group_dedup_cursor){.run = dedup->first_run};
    for (; cursor->run < dedup->next_run;
         *cursor = (struct group_dedup_cursor){cursor->run + 1, 0}) {
        struct slice run;
        int rc = get_run(rows, dedup->session_id, cursor->run, &run);

        if (rc != 0)
            return rc;
        while (load_le64(run.data) >= number) {
            size_t at = RUN_HEADER + cursor->offset;
            uint64_t found;

            if (at >= run.len)
                return -ERR_CORRUPT;
            struct slice rest = slice_of(run.data + at, run.len - at);

            if (!varint_take(&rest, &found) || !group_msg_take_item(&rest, reply))
                return -ERR_CORRUPT;
            if (found >= number)
                return found == number ? 0 : -ERR_NOTFOUND;
            cursor->offset = run.len - rest.len - RUN_HEADER;
        }
    }
    return -ERR_NOTFOUND;
}

int group_dedup_next_piece(struct group_rows *rows, const struct group_dedup *dedup,
                           struct group_dedup_cursor *cursor, struct group_item *piece)
{
    ASSERT(dedup->first_run <= cursor->run && cursor->run < dedup->next_run);
    struct slice run;
    uint64_t number;
    int rc = get_run(rows, dedup->session_id, ++cursor->run, &run);

    cursor->offset = 0;
    for (uint64_t i = 1;
         rc == -ERR_COLD && i < GROUP_DEDUP_PIECES_AHEAD && cursor->run + i < dedup->next_run; i++)
        (void)get_run(rows, dedup->session_id, cursor->run + i, &run);
    if (rc != 0)
        return rc;
    run = slice_of(run.data + RUN_HEADER, run.len - RUN_HEADER);
    return varint_take(&run, &number) && group_msg_take_item(&run, piece) ? 0 : -ERR_CORRUPT;
}

int group_dedup_add(struct group_dedup *dedup, struct buf *run, uint64_t number,
                    struct group_item reply)
{
    uint8_t head[RUN_HEADER + VARINT_MAX] = {0};
    const uint8_t *start = buf_len(run) == 0 ? head : head + RUN_HEADER;
    const uint8_t *end = varint_store(head + RUN_HEADER, number);

    ASSERT(number >= dedup->done);
    ASSERT(buf_len(run) == 0 || buf_len(run) > RUN_HEADER);
    if (buf_append(run, start, (size_t)(end - start)) != 0)
        return -ERR_NOMEM;
    uint8_t *to = group_msg_add_item(run, reply.tag, reply.bytes.len);

    if (to == NULL)
        return -ERR_NOMEM;
    slice_copy(to, reply.bytes);
    dedup->done = number;
    return 0;
}

void group_dedup_trim(struct buf *run, uint64_t floor)
{
    ASSERT(buf_len(run) > RUN_HEADER);
    struct slice rest = slice_of(buf_head(run) + RUN_HEADER, buf_len(run) - RUN_HEADER);
    struct group_item reply;
    uint64_t number;
    size_t kept;

    do {
        kept = rest.len;
        ASSERT(varint_take(&rest, &number) && group_msg_take_item(&rest, &reply));
    } while (rest.len > 0 && (number < floor || COORD_BUG(GROUP_UNANSWERED_REPLIES_TRIMMED)));
    /* The header has no content before group_dedup_store(). */
    buf_consume(run, buf_len(run) - RUN_HEADER - kept);
}

/* A scan is cheap enough: a session is new only after a worker process has started. */
static int find_oldest(struct group_rows *rows, struct group_dedup *oldest)
{
    struct data_row_key key;
    struct data_row row;
    struct group_dedup dedup;
    int rc = group_rows_seek(rows, data_row_space(&key, ROW_SESSION), &row);

    *oldest = (struct group_dedup){0};
    for (; rc == 0 && row.key.data[0] == ROW_SESSION; rc = group_rows_next(rows, &row)) {
        if (row.key.len != 9 ||
            decode_session(__builtin_bswap64(load_le64(row.key.data + 1)), row.value, &dedup) != 0)
            return -ERR_CORRUPT;
        if (!oldest->exists || dedup.time_ms < oldest->time_ms)
            *oldest = dedup;
    }
    if (rc != 0 && rc != -ERR_NOTFOUND)
        return rc;
    return oldest->exists ? 0 : -ERR_CORRUPT;
}

static int list_waiters(struct group_rows *rows, uint64_t session_id, struct buf *keys)
{
    struct data_row_key first;
    struct slice prefix = session_key(&first, ROW_WAITER, session_id);
    struct data_row row;
    int rc = group_rows_seek(rows, prefix, &row);

    buf_free(keys);
    for (; rc == 0 && slice_has_prefix(row.key, prefix); rc = group_rows_next(rows, &row))
        if (buf_append_string(keys, row.key) != 0)
            return -ERR_NOMEM;
    return rc == -ERR_NOTFOUND ? 0 : rc;
}

static int plan_admission(struct group_rows *rows, uint32_t most, struct group_dedup_plan *plan)
{
    int rc = load_table(rows, plan);

    ASSERT(most > 0);
    plan->evicted.exists = false;
    if (rc != 0 || plan->sessions < most || (rc = find_oldest(rows, &plan->evicted)) != 0)
        return rc;
    return list_waiters(rows, plan->evicted.session_id, &plan->waiters);
}

int group_dedup_plan(struct group_rows *rows, const struct group_dedup *dedup, uint64_t floor,
                     uint32_t most, struct group_dedup_plan *plan)
{
    /* A large reply has thousands of runs, so this is a binary search. */
    plan->kept_run = dedup->first_run;
    for (uint64_t end = dedup->next_run; plan->kept_run < end;) {
        uint64_t middle = plan->kept_run + (end - plan->kept_run - 1) / 2;
        struct slice run;
        int rc = get_run(rows, dedup->session_id, middle, &run);

        if (rc != 0)
            return rc;
        if (load_le64(run.data) >= floor)
            end = middle;
        else
            plan->kept_run = middle + 1;
    }
    return dedup->exists ? 0 : plan_admission(rows, most, plan);
}

static int delete_runs(struct group_rows *rows, const struct group_dedup *dedup, uint64_t end)
{
    struct data_row_key key;
    int rc = 0;

    ASSERT(dedup->first_run <= end && end <= dedup->next_run);
    for (uint64_t run = dedup->first_run; rc == 0 && run < end; run++)
        rc = group_rows_delete(rows, run_key(&key, dedup->session_id, run));
    return rc;
}

static int evict_session(struct group_rows *rows, const struct group_dedup_plan *plan)
{
    struct slice waiters = buf_slice(&plan->waiters), waiter;
    struct data_row_key key;
    int rc = delete_runs(rows, &plan->evicted, plan->evicted.next_run);

    while (rc == 0 && varint_take_string(&waiters, &waiter))
        rc = group_rows_delete(rows, waiter);
    return rc != 0
               ? rc
               : group_rows_delete(rows, session_key(&key, ROW_SESSION, plan->evicted.session_id));
}

static int admit_session(struct group_rows *rows, const struct group_dedup_plan *plan)
{
    bool evicts = plan->evicted.exists;
    const uint64_t table[] = {plan->sessions + !evicts,
                              max_u64(plan->horizon, evicts ? plan->evicted.term : 0)};
    struct data_row_key key;
    int rc = evicts ? evict_session(rows, plan) : 0;

    return rc != 0 ? rc : put_numbers(rows, data_row_space(&key, ROW_TABLE), table, 2);
}

int group_dedup_store(struct group_rows *rows, struct group_dedup *dedup, struct buf *run,
                      const struct group_dedup_plan *plan)
{
    ASSERT(dedup->exists || dedup->next_run == 0);
    struct data_row_key key;
    int rc = dedup->exists ? delete_runs(rows, dedup, plan->kept_run) : admit_session(rows, plan);

    dedup->first_run = plan->kept_run;
    ASSERT(buf_len(run) > RUN_HEADER);
    store_le64(buf_head(run), dedup->done);
    if (rc == 0)
        rc = group_rows_put(rows, run_key(&key, dedup->session_id, dedup->next_run++),
                            buf_slice(run));
    buf_clear(run);
    if (rc != 0)
        return rc;
    dedup->exists = true;
    return put_numbers(
        rows, session_key(&key, ROW_SESSION, dedup->session_id),
        (uint64_t[]){dedup->done, dedup->term, dedup->time_ms, dedup->first_run, dedup->next_run},
        SESSION_NUMBERS);
}

/* All runs go at once. The last pieces of a large reply would otherwise pass for the whole. */
static void drop_runs(struct data_txn *txn, struct group_dedup d)
{
    uint8_t bytes[SESSION_NUMBERS * VARINT_MAX];
    struct data_row_key key;

    while (d.first_run < d.next_run)
        data_txn_delete(txn, run_key(&key, d.session_id, d.first_run++));
    const struct slice value = encode_numbers(
        (uint64_t[]){d.done, d.term, d.time_ms, d.first_run, d.next_run}, SESSION_NUMBERS, bytes);

    data_txn_put(txn, session_key(&key, ROW_SESSION, d.session_id), &value, 1);
}

bool group_dedup_drop_idle(struct data_txn *txn, uint64_t time_ms, uint32_t most)
{
    struct data_row_key space, from;
    const struct slice prefix = data_row_space(&space, ROW_SESSION);
    struct group_dedup d;
    struct data_row row;

    for (bool more = data_txn_seek(txn, prefix, prefix, &row); more;) {
        if (row.key.len != 9 || decode_session(load_be64(row.key.data + 1), row.value, &d) != 0) {
            data_txn_fail(txn, -ERR_CORRUPT);
            return false;
        }
        if (d.first_run == d.next_run || d.time_ms > time_ms) {
            more = data_txn_next(txn, prefix, &row);
            continue;
        }
        drop_runs(txn, d);
        if (d.next_run - d.first_run >= most)
            return true;
        most -= (uint32_t)(d.next_run - d.first_run);
        /* The changes have moved the cursor. */
        more = data_txn_seek(txn, prefix, session_key(&from, ROW_SESSION, d.session_id), &row);
    }
    return false;
}

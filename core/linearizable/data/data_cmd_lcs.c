/* LCS: the longest common subsequence of two strings, by dynamic programming. Pure. */
#include "core/limits.h"
#include "core/linearizable/data/data_bytes.h"
#include "core/linearizable/data/data_call.h"

struct lcs {
    bool len, idx, with_match_len;
    int64_t min_match_len;
    size_t a_len, b_len;
    uint8_t *a, *b;
    uint32_t *lengths; /* of the result for every pair of prefixes */
};

static bool parse_options(struct data_call *call, struct lcs *lcs)
{
    for (uint32_t i = 3; i < call->argc; i++) {
        struct slice word = call->argv[i];

        if (data_call_is(word, "idx"))
            lcs->idx = true;
        else if (data_call_is(word, "len"))
            lcs->len = true;
        else if (data_call_is(word, "withmatchlen"))
            lcs->with_match_len = true;
        else if (!data_call_is(word, "minmatchlen") || i + 1 == call->argc)
            return data_call_error(call, DATA_SYNTAX_ERROR);
        else if (!data_call_integer(call, ++i, &lcs->min_match_len))
            return false;
    }
    return !lcs->len || !lcs->idx ||
           data_call_error(call,
                           "ERR If you want both the length and indexes, please just use IDX.");
}

static uint32_t *cell(const struct lcs *lcs, size_t i, size_t j)
{
    return &lcs->lengths[i * (lcs->b_len + 1) + j];
}

static void fill_table(struct data_txn *txn, const struct lcs *lcs)
{
    memset(lcs->lengths, 0, (lcs->b_len + 1) * sizeof *lcs->lengths);
    for (size_t i = 1; i <= lcs->a_len && data_txn_pause_after(txn, lcs->b_len); i++) {
        const uint32_t *above = cell(lcs, i - 1, 0);
        uint32_t *row = cell(lcs, i, 0);

        row[0] = 0;
        for (size_t j = 1; j <= lcs->b_len; j++) {
            if (lcs->a[i - 1] == lcs->b[j - 1])
                row[j] = above[j - 1] + 1;
            else
                row[j] = above[j] > row[j - 1] ? above[j] : row[j - 1];
        }
    }
}

/* Move (*i, *j) back to the start of the previous run of matching bytes. Returns the length of the
 * run, or 0 at the end. Ties are broken as in Redis. */
static size_t previous_run(const struct lcs *lcs, size_t *i, size_t *j)
{
    size_t len = 0;

    while (*i > 0 && *j > 0) {
        if (lcs->a[*i - 1] == lcs->b[*j - 1]) {
            --*i;
            --*j;
            len++;
        } else if (len > 0) {
            break;
        } else if (*cell(lcs, *i - 1, *j) > *cell(lcs, *i, *j - 1)) {
            --*i;
        } else {
            --*j;
        }
    }
    return len;
}

static void reply_run(struct resp_out *reply, size_t start, size_t len)
{
    resp_array(reply, 2);
    resp_integer(reply, (int64_t)start);
    resp_integer(reply, (int64_t)(start + len - 1));
}

static void reply_matches(struct resp_out *reply, const struct lcs *lcs)
{
    size_t i = lcs->a_len, j = lcs->b_len, count = 0, len;
    struct resp_out matches;

    resp_init(&matches);
    while ((len = previous_run(lcs, &i, &j)) > 0) {
        if ((int64_t)len < lcs->min_match_len)
            continue;
        resp_array(&matches, 2 + (size_t)lcs->with_match_len);
        reply_run(&matches, i, len);
        reply_run(&matches, j, len);
        if (lcs->with_match_len)
            resp_integer(&matches, (int64_t)len);
        count++;
    }
    resp_map(reply, 2);
    resp_text(reply, "matches");
    resp_array(reply, count);
    resp_take(reply, &matches);
    resp_text(reply, "len");
    resp_integer(reply, *cell(lcs, lcs->a_len, lcs->b_len));
}

/* The result is built at the end of `a`, in bytes that previous_run() has already passed. */
static void reply_subsequence(struct resp_out *reply, const struct lcs *lcs)
{
    size_t i = lcs->a_len, j = lcs->b_len, start = lcs->a_len, len;

    while ((len = previous_run(lcs, &i, &j)) > 0) {
        start -= len;
        memmove(lcs->a + start, lcs->a + i, len);
    }
    resp_bulk(reply, slice_of(lcs->a + start, lcs->a_len - start));
}

void data_cmd_lcs(struct data_call *call)
{
    struct data_txn *txn = call->txn;
    struct lcs lcs = {0};
    struct data_key a, b;

    data_key_read(txn, call->argv[1], &a);
    data_key_read(txn, call->argv[2], &b);
    if ((a.stored && a.head.type != DATA_STRING) || (b.stored && b.head.type != DATA_STRING)) {
        data_call_error(call, "ERR The specified keys must contain string values");
        return;
    }
    if (!parse_options(call, &lcs))
        return;
    lcs.a_len = a.head.size;
    lcs.b_len = b.head.size;
    uint64_t table_bytes = (a.head.size + 1) * (b.head.size + 1) * sizeof *lcs.lengths;
    if (table_bytes > data_txn_string_limit(txn)) {
        data_call_error(
            call, "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len");
        return;
    }
    data_txn_charge(txn, table_bytes);
    uint8_t *memory = data_txn_scratch(txn, table_bytes + lcs.a_len + lcs.b_len);
    if (memory == NULL)
        return;
    lcs.lengths = (void *)memory;
    lcs.a = memory + table_bytes;
    lcs.b = lcs.a + lcs.a_len;
    data_bytes_read(txn, &a, 0, lcs.a_len, lcs.a);
    data_bytes_read(txn, &b, 0, lcs.b_len, lcs.b);
    fill_table(txn, &lcs);
    if (txn->error != 0)
        return;
    if (lcs.idx)
        reply_matches(call->reply, &lcs);
    else if (lcs.len)
        resp_integer(call->reply, *cell(&lcs, lcs.a_len, lcs.b_len));
    else
        reply_subsequence(call->reply, &lcs);
}

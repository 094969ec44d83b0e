/* Shard 0's report of the transactions that forced recoveries have torn, and the commands for it. See shard_history.h. */
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/group/group_pinned.h"
#include "core/linearizable/shard/shard_history.h"
#include "core/linearizable/shard/shard_impl.h"

struct slice shard_report_encode(const struct shard_report *report, uint8_t out[SHARD_REPORT_MAX])
{
    size_t len = shard_report_pack(report, out).len, shards = LIMIT_SHARDS;

    while (shards > 0 && report->eras[shards - 1] == 0)
        shards--;
    memcpy(out + len, report->eras, shards);
    return slice_of(out, len + shards);
}

bool shard_report_decode(struct slice row, struct shard_report *out)
{
    *out = (struct shard_report){0};
    if (row.len == 0)
        return true;
    if (!shard_report_unpack(&row, out) || row.len > LIMIT_SHARDS)
        return false;
    memcpy(out->eras, row.data, row.len);
    return true;
}

struct shard_report shard_report_load(struct data_txn *txn)
{
    struct shard_report report = {0};
    struct data_row_key key;
    struct slice row;

    if (data_txn_get(txn, shard_intent_table(&key, SHARD_TABLE_REPORT), &row) &&
        !shard_report_decode(row, &report))
        data_txn_fail(txn, -ERR_CORRUPT);
    return report;
}

static void save(struct data_txn *txn, const struct shard_report *report)
{
    struct slice row = shard_report_encode(report, (uint8_t[SHARD_REPORT_MAX]){0});
    struct data_row_key key;

    data_txn_put(txn, shard_intent_table(&key, SHARD_TABLE_REPORT), &row, 1);
}

void shard_report_note_gap(struct data_txn *txn)
{
    struct shard_report report = shard_report_load(txn);

    report.has_gap = true;
    save(txn, &report);
}

void shard_report_add(struct data_txn *txn, struct slice payload, struct resp_out *reply)
{
    const struct shard_report before = shard_report_load(txn);
    struct shard_report report;
    struct data_row_key key;
    struct slice row;

    if (!varint_take_string(&payload, &row) || !shard_report_decode(row, &report)) {
        data_txn_fail(txn, -ERR_FORMAT);
        return;
    }
    shard_answer(reply, SHARD_DONE, slice_str(""));
    if (report.audits++ != before.audits)
        return;
    txn->installs = true;
    report.torn += before.torn;
    report.has_gap |= before.has_gap;
    save(txn, &report);
    struct slice lists[] = {shard_table_row(txn, SHARD_TABLE_TORN), payload};

    if (payload.len > 0 && lists[0].len < SHARD_TORN_BYTES)
        data_txn_put(txn, shard_intent_table(&key, SHARD_TABLE_TORN), lists, 2);
}

static_assert((int)SHARD_TABLE_REPORT == GROUP_PINNED_REPORT_TABLE &&
                  SHARD_REPORT_MAX <= GROUP_PINNED_BYTES,
              "the report is a pinned row");

void shard_report_status(const struct group_replica *r, struct group_recovery_status *out)
{
    struct shard_report report;
    struct data_row_key key;
    struct slice row;

    if (r->disk->get(r->disk->log.context, shard_intent_table(&key, SHARD_TABLE_REPORT), &row) !=
            0 ||
        !shard_report_decode(row, &report))
        return;
    out->torn = (uint32_t)group_min(report.torn, UINT32_MAX);
    out->has_gap = report.has_gap != 0;
    for (uint32_t shard = 0; shard < LIMIT_SHARDS; shard++)
        out->audited_eras += report.eras[shard] - (report.eras[shard] > 0);
}

/* Commands. */

static bool runs_in_shard_0(struct data_call *call)
{
    const struct data_keyspace *keyspace = call->txn->keyspace;

    if (keyspace->remote != NULL || (keyspace->leader != NULL && keyspace->leader->shard != 0))
        return data_call_error(call, "ERR this command cannot be part of a transaction");
    return data_txn_needs_leader(call->txn);
}

static size_t count_strings(struct slice rest)
{
    size_t count = 0;

    for (struct slice string; varint_take_string(&rest, &string);)
        count++;
    return count;
}

static void reply_transaction(struct resp_out *reply, struct slice rest)
{
    struct slice shards = {0}, name;
    uint64_t age_ms = 0, keys = 0;

    if (!varint_take(&rest, &age_ms) || !varint_take_string(&rest, &shards) ||
        !varint_take(&rest, &keys))
        rest.len = 0;
    resp_map(reply, 4);
    resp_text(reply, "time_ms");
    resp_integer(reply, (int64_t)age_ms);
    resp_text(reply, "lost_in_shards");
    resp_array(reply, shards.len);
    for (size_t i = 0; i < shards.len; i++)
        resp_integer(reply, shards.data[i]);
    resp_text(reply, "key_count");
    resp_integer(reply, (int64_t)keys);
    resp_text(reply, "keys");
    resp_array(reply, count_strings(rest));
    while (varint_take_string(&rest, &name))
        resp_bulk(reply, name);
}

void data_cmd_database_torn(struct data_call *call)
{
    if (!runs_in_shard_0(call))
        return;
    const struct shard_report report = shard_report_load(call->txn);
    struct slice rest = shard_table_row(call->txn, SHARD_TABLE_TORN), transaction;

    resp_map(call->reply, 3);
    resp_text(call->reply, "count");
    resp_integer(call->reply, (int64_t)report.torn);
    resp_text(call->reply, "exact");
    resp_integer(call->reply, !report.has_gap);
    resp_text(call->reply, "transactions");
    resp_array(call->reply, count_strings(rest));
    while (varint_take_string(&rest, &transaction))
        reply_transaction(call->reply, transaction);
}

void data_cmd_database_clear_torn(struct data_call *call)
{
    struct data_row_key key;

    if (!runs_in_shard_0(call))
        return;
    struct shard_report report = shard_report_load(call->txn);

    if (report.torn > 0 || report.has_gap) {
        report.torn = report.has_gap = 0;
        save(call->txn, &report);
        data_txn_delete(call->txn, shard_intent_table(&key, SHARD_TABLE_TORN));
    }
    resp_ok(call->reply);
}

/* A shard's history: the latest transactions across shards that it has installed. After a forced recovery the histories show
 * which transactions have committed, and which are *torn*: installed in some of their shards, and lost in others. Shard 0 keeps
 * the report of those. These are formats on disk and on the wire. Pure.
 *
 *   row       key                         value
 *   entry     0x09 0x06 age_ms(8) id(16)  a string with shard(1) era(1) for each written shard, the number of written keys,
 *                                         and the names of the first ones as strings
 *   count     0x09 0x07                   of the entries
 *   horizon   0x09 0x08                   the *place* of the last deleted entry, which is the rest of its key; then for each
 *                                         shard age_ms(8) era(1) of the last deleted entry that names it
 *   report    0x09 0x09                   the varints of struct shard_report; for each shard its era(1) at the last audit
 *   torn      0x09 0x0a                   for each listed transaction a string: age_ms, a string with the shards(1) that
 *                                         have lost it, and the keys as in its entry
 *
 *   step      payload of the request             payload of SHARD_DONE
 *   HISTORY   the place after which to read      as strings: the report and horizon rows, and the place and value of each entry
 *   REPORT    a report row as a string, torn
 *             transactions; both are added */
#ifndef CLOCKWISE_CORE_SHARD_SHARD_HISTORY_H
#define CLOCKWISE_CORE_SHARD_SHARD_HISTORY_H

#include "core/linearizable/shard/shard_intent.h"

#define SHARD_PLACE_BYTES   24
#define SHARD_HORIZON_BYTES 9                 /* for each shard */
#define SHARD_NAMES_BYTES   256               /* in one entry */
#define SHARD_TORN_BYTES    ((size_t)1 << 20) /* further transactions are only counted */

struct shard_report {
    uint64_t audits; /* that have been stored */
    uint64_t torn;
    uint64_t has_gap; /* more may be torn than the histories show */
    uint8_t eras[LIMIT_SHARDS];
};

#define SHARD_REPORT_FIELDS(F) F(audits) F(torn) F(has_gap)
#define SHARD_REPORT_MAX       (3 * VARINT_MAX + LIMIT_SHARDS)

VARINT_RECORD(shard_report, SHARD_REPORT_FIELDS);

struct slice shard_history_place(uint64_t age_ms, struct shard_id id,
                                 uint8_t out[SHARD_PLACE_BYTES]);

/* Install SHARD_CHANGE_HISTORY. */
void shard_history_add(struct data_txn *txn, struct slice place, struct slice entry);
bool shard_history_has(struct data_txn *txn, uint64_t age_ms, struct shard_id id);

/* HISTORY. An answer without entries is the last. */
void shard_history_read(struct data_txn *txn, struct slice after, size_t bytes,
                        struct resp_out *reply);

/* shard_report.c. An empty row is a report of all zeros. */
struct slice shard_report_encode(const struct shard_report *report, uint8_t out[SHARD_REPORT_MAX]);
bool shard_report_decode(struct slice row, struct shard_report *out);
struct shard_report shard_report_load(struct data_txn *txn);
void shard_report_note_gap(struct data_txn *txn);
/* REPORT. It changes nothing if another audit has been stored since this one began. */
void shard_report_add(struct data_txn *txn, struct slice payload, struct resp_out *reply);

#endif

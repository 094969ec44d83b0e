/* What SCAN shares with HSCAN, SSCAN and ZSCAN. A cursor is a position in the order of a 64-bit hash. */
#ifndef CLOCKWISE_CORE_DATA_DATA_SCAN_H
#define CLOCKWISE_CORE_DATA_DATA_SCAN_H

#include "core/linearizable/data/data_call.h"

/* Some clients keep the cursor in a double, so it has only the top 53 bits of the hash. */
#define DATA_SCAN_SHIFT 11
#define DATA_SCAN_END   ((uint64_t)1 << (64 - DATA_SCAN_SHIFT))

bool data_scan_cursor_of(struct slice text, uint64_t *cursor);

/* Parse argument i, and the options from argument i on. As in data_call.h, false means an error reply. */
bool data_scan_parse_cursor(struct data_call *call, uint32_t i, uint64_t *cursor);
bool data_scan_parse_options(struct data_call *call, uint32_t i, enum data_scan_kind kind,
                             struct data_scan_options *options);

/* Does the name match the pattern? Too slow a pattern fails the transaction. */
bool data_scan_glob(struct data_txn *txn, struct slice pattern, struct slice name);
/* The same, with the rule of SCAN for an empty name. */
bool data_scan_matches(struct data_txn *txn, struct slice pattern, struct slice name);

/* Does a key pass MATCH and TYPE? One of type DATA_NONE does not. */
bool data_scan_passes(struct data_txn *txn, const struct data_scan_options *options,
                      enum data_type type, struct slice name);

/* May the user of a command that lists keys learn this name? */
bool data_scan_shows(const struct data_call *call, struct slice name);

/* Should a page end after `seen` names? `bytes_before` is txn->bytes_read at its start. */
bool data_scan_is_full(const struct data_txn *txn, uint64_t seen, uint64_t count,
                       uint64_t bytes_before);

/* Start the reply. An array must follow. */
void data_scan_reply_cursor(struct resp_out *reply, uint64_t cursor);

#endif

/* The gates with which tools close databases to clients while they fill them (docs/internals/import.md#gates). Pure.
 *
 * Each slot is a last-writer-wins register, so merges commute. A gate has a random token, which only its tool knows. Imports can
 * run side by side, and a database stays closed until the last of their gates is gone. */
#ifndef CLOCKWISE_CORE_MEMBER_GATE_TABLE_H
#define CLOCKWISE_CORE_MEMBER_GATE_TABLE_H

#include "base/varint_record.h"
#include "core/ring/ring.h"

/* An import's gate opens by itself if its tool has not renewed it for so long. */
#define GATE_LEASE_MS 60000

/* Tokens that agree in these bits belong to repetitions of one import. */
#define GATE_IDENTITY UINT64_C(0xffffffff00000000)

/* The numbers are on the wire and on disk. */
enum gate_kind {
    GATE_IMPORT,  /* clients may read */
    GATE_RESTORE, /* clients may neither read nor write */
    GATE_ABORT    /* it closes nothing, and stops the restores that have not begun to write */
};

struct gate {
    uint64_t version, token, kind;
    uint64_t databases; /* a bit for each */
    uint64_t until_ms;  /* wall time; 0: it is open */
};

#define GATE_FIELDS(F) F(version) F(token) F(kind) F(databases) F(until_ms)
VARINT_RECORD(gate, GATE_FIELDS);

/* All zero is empty. */
struct gate_table {
    struct gate slots[RING_GATES];
};

#define GATE_TABLE_BYTES (RING_GATES * VARINT_RECORD_MAX(gate))

/* These three take the token, the kind and the databases from `wanted`. Repeating a call does no harm. */

/* It replaces the gate of a repetition, and a restore replaces all gates of its databases.
 * -ERR_BUSY: an import has met a restore. -ERR_LIMIT: no slot is free. */
int gate_table_close(struct gate_table *t, const struct gate *wanted, uint64_t wall_ms);

/* -ERR_NOTFOUND: the gate is open, so clients may have written. */
int gate_table_renew(struct gate_table *t, const struct gate *wanted, uint64_t wall_ms);

/* Token 0 opens all gates of that kind and those databases. Returns whether one was closed. */
bool gate_table_open(struct gate_table *t, const struct gate *wanted, uint64_t wall_ms);

/* The version of the latest abort of any of these databases, or 0. */
uint64_t gate_table_last_abort(const struct gate_table *t, uint64_t databases);

void gate_table_fill_view(const struct gate_table *t, uint64_t wall_ms,
                          struct ring_gate view[RING_GATES]);

struct slice gate_table_encode(const struct gate_table *t, uint8_t bytes[GATE_TABLE_BYTES]);

/* Merge an encoded table. False, and nothing changes, if it is malformed. */
bool gate_table_merge(struct gate_table *t, struct slice encoded);

#endif

/* Effects: the row changes of transactions, as bytes for a log entry. Pure.
 *
 * Effects are a sequence of records without a header, so two sequences can be concatenated.
 * Lengths are varints (base/varint.h).
 *
 *   put      0x01  key length  key  value length  value
 *   delete   0x02  key length  key
 *
 * Every record is absolute: counts and revisions arrive as whole rows. Replay reads no state.
 * Replaying the log from any earlier entry onto a half-written state gives the same rows. */
#ifndef CLOCKWISE_CORE_DATA_DATA_EFFECTS_H
#define CLOCKWISE_CORE_DATA_DATA_EFFECTS_H

#include "base/buf.h"
#include "core/linearizable/data/data_keyspace.h"

enum data_effect_kind { DATA_EFFECT_PUT = 1, DATA_EFFECT_DELETE = 2 };

struct data_effect {
    enum data_effect_kind kind;
    struct data_row row; /* the value of a delete is empty */
};

/* Append a record whose value is the concatenation of `count` parts; a delete has no parts. The
 * slices of *added point into `effects` until it changes. 0, or -ERR_NOMEM with nothing appended. */
int data_effects_add(struct buf *effects, enum data_effect_kind kind, struct slice key,
                     const struct slice *parts, size_t count, struct data_effect *added);

/* Decode the first record of *rest and advance *rest. The slices of *effect point into the input.
 * 0, -ERR_NOTFOUND at the end, or -ERR_FORMAT. Safe on untrusted input. */
int data_effects_next(struct slice *rest, struct data_effect *effect);

#endif

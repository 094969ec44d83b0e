/* Effects: the row changes of transactions, as bytes for a log entry. Pure.
 *
 * Effects are a sequence of records without a header, so two sequences can be concatenated.
 * Lengths are varints (base/varint.h).
 *
 *   put      0x01  key length  key  value length  value
 *   delete   0x02  key length  key
 *   batch    0x03  key length  its first key  length  a row batch (base/row_batch.h), whose rows it puts
 *   span     0x04  key length  key  length  end     deletes all rows from the key up to, but without, the end
 *   segment  0x05  key length  key  length  recipe      puts a row of the change stream, whose value the recipe makes
 *
 * A batch and a span are *bulk effects*. Only a log has the last three, from PROTOCOL_ROW_BATCHES, PROTOCOL_SPAN_DELETES and
 * PROTOCOL_SHARED_VALUES on.
 *
 * A recipe takes bytes from its *source*: the records before it in the same entry. It begins with their length. Each of its steps is
 * a length and so many literal bytes, a number of bytes to skip in the source, and a number to copy from there.
 *
 * Every record is absolute: counts and revisions arrive as whole rows. Replay reads no state.
 * Replaying the log from any earlier entry onto a half-written state gives the same rows. */
#ifndef CLOCKWISE_CORE_DATA_DATA_EFFECTS_H
#define CLOCKWISE_CORE_DATA_DATA_EFFECTS_H

#include "base/buf.h"
#include "core/linearizable/data/data_keyspace.h"

struct row_batch;

enum data_effect_kind {
    DATA_EFFECT_PUT = 1,
    DATA_EFFECT_DELETE,
    DATA_EFFECT_BATCH,
    DATA_EFFECT_DELETE_SPAN,
    DATA_EFFECT_SEGMENT
};

struct data_effect {
    enum data_effect_kind kind;
    struct data_row row; /* the value of a delete is empty */
};

/* Append a record whose value is the concatenation of `count` parts; a delete has no parts. The
 * slices of *added point into `effects` until it changes. 0, or -ERR_NOMEM with nothing appended. */
int data_effects_add(struct buf *effects, enum data_effect_kind kind, struct slice key,
                     const struct slice *parts, size_t count, struct data_effect *added);

/* Decode the first record of *rest and advance *rest. The slices of *effect point into the input.
 * 0, -ERR_NOTFOUND at the end, or -ERR_FORMAT. Safe on untrusted input. Only puts and deletes are well-formed. */
int data_effects_next(struct slice *rest, struct data_effect *effect);

/* The same for the effects of a transaction or of a log entry, which may be of any kind. */
int data_effects_next_logged(struct slice *rest, struct data_effect *effect);

static inline bool data_effect_is_bulk(const struct data_effect *effect)
{
    return effect->kind == DATA_EFFECT_BATCH || effect->kind == DATA_EFFECT_DELETE_SPAN;
}

/* Verify the rows of a DATA_EFFECT_BATCH, as row_batch_open() does. 0 or -ERR_FORMAT. */
int data_effects_open_batch(const struct data_effect *effect, struct row_batch *rows);

/* Follow the recipe of a DATA_EFFECT_SEGMENT that lies among `effects`. The value has *len bytes, and replaces the content of `out`
 * unless that is NULL. 0, -ERR_FORMAT or -ERR_NOMEM. */
int data_effects_assemble(struct slice effects, const struct data_effect *segment, struct buf *out,
                          size_t *len);

/* Call `each` for all logged effects, but for the puts of a batch or a segment in its place. Returns its first error, -ERR_FORMAT or
 * -ERR_NOMEM. */
int data_effects_expand(struct slice effects,
                        int (*each)(void *arg, const struct data_effect *effect), void *arg);

/* An `each` that appends the effect to a struct buf. */
int data_effects_append(void *buf, const struct data_effect *effect);

#endif

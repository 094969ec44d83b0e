/* The difference between two byte strings, as copies from the first and literal bytes. Pure, but it allocates.
 *
 * A delta is a sequence of steps. Numbers are varints.
 *
 *   step   literal length, literal bytes, copy length, and unless that is 0, the copy's offset in the base
 *
 * Copies may repeat and come in any order, so two siblings can both borrow from one predecessor. */
#ifndef CLOCKWISE_CORE_DELTA_H
#define CLOCKWISE_CORE_DELTA_H

#include "base/buf.h"

/* Append the steps that make `target` from `base`, in linear time. The base is shorter than 4 GiB. 0, or an error of
 * buf_append(). */
int delta_encode(struct slice base, struct slice target, struct buf *out);

/* Append the target, which must have `len` bytes. -ERR_FORMAT: the steps do not fit the base or that length. */
int delta_apply(struct slice base, struct slice steps, size_t len, struct buf *out);

#endif

/* The radix table of a run (run.h) guesses the data block of a key from one cache line, in place of a search of the index. It
 * works where keys are spread evenly, as hashes and counters are. Integers are little-endian. Pure.
 *
 * The four bytes of a key after the run's common prefix are a number from `low` to `high`. Each line has an equal part of
 * those numbers, in 65,536 steps:
 *
 *   line   page(2), and 31 times fence(2)
 *
 * The part begins in that page. A fence is the step at which a further page begins, or 0xffff. The page is 0xffff if the
 * fences do not fit. A line needs no checksum, because only the block's rows prove a result. */
#ifndef CLOCKWISE_STORE_RUNS_RUN_RADIX_H
#define CLOCKWISE_STORE_RUNS_RUN_RADIX_H

#include "store/runs/run.h"

/* Set the run's prefix_len, low and high, from its first and last key. */
void run_radix_plan(struct run *r, struct slice first, struct slice last);

uint32_t run_radix_lines(const struct run *r);

/* The position of a key is 65,536 times its line, plus its step. False if the table has no line for it. */
bool run_radix_position(const struct run *r, struct slice key, uint32_t *position);

/* False if the line cannot tell. */
bool run_radix_guess(const struct run *r, const uint8_t *line, uint32_t position, uint32_t *page);

/* Write a line. `starts` has the position at which each data page begins. *page is 0 before the first line. */
void run_radix_write(const struct run *r, const uint32_t *starts, uint32_t number, uint32_t *page,
                     uint8_t *line);

#endif

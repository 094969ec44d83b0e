/* A tombstone GC watermark must not pass a write that a member holds and its replica lacks. The promise ends only for a write that
 * is *forfeited*: its last copies are on force-removed nodes, or have come back from an old copy of a disk. */
#ifndef CLOCKWISE_TESTS_SIM_CHECK_FORFEIT_H
#define CLOCKWISE_TESTS_SIM_CHECK_FORFEIT_H

#include <stdint.h>

struct sim;

/* The node has raised its watermark of the partition. */
void forfeit_check_watermark(struct sim *s, unsigned node, unsigned partition);
/* The node's disk is now an old copy. */
void forfeit_note_restore(struct sim *s, unsigned node);

bool forfeit_applies(const struct sim *s, unsigned key, unsigned event);
/* May a replica or a read lack the event? An acknowledged one only after the forced removal of a data centre, which is counted. */
bool forfeit_may_lack(const struct sim *s, unsigned key, unsigned event);

#endif

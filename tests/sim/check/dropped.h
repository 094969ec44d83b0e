/* Late writes, and the siblings that a tombstone GC watermark has dropped. */
#ifndef CLOCKWISE_TESTS_SIM_CHECK_DROPPED_H
#define CLOCKWISE_TESTS_SIM_CHECK_DROPPED_H

#include "core/object/object.h"

struct sim;

/* A write that no primary has heard of before its horizon could pass it: whoever was cut off with it for
 * longer than hints are kept cannot be told from one who has missed its deletion, and what it has
 * counts as deleted. That is what horizons cost; true if it may have happened to this event. */
bool oracle_stranded(struct sim *s, unsigned key, unsigned event);
/* The same, but it only asks, and leaves the event unmarked. */
bool oracle_is_late(const struct sim *s, unsigned key, unsigned event);
/* oracle_stranded() as a counted excuse, for a replica or a read that lacks the event. */
bool oracle_may_lack(struct sim *s, unsigned key, unsigned event);
/* A watermark drops the siblings of `o` that are not in `rest`, which may be NULL. */
void oracle_note_dropped(const struct object *o, const struct object *rest);
/* Has a watermark dropped the event, or was each node that held it force-removed? */
bool oracle_may_be_lost(const struct sim *s, unsigned key, unsigned event);

#endif

/* What a coordinator does for the other data centres. Part of coord_impl.h. Pure.
 *
 * A write is coordinated and counted in the local ring alone. Its coordinator journals one hint for each remote data centre
 * just before the object. A crash keeps a prefix of the journal, so no object survives without its hints. handoff.h ships it.
 *
 * The primary that receives a shipped object is its relay. It merges the object, replicates it like a write of its own, and
 * answers when the key's write quorum has it. It keeps no hint for a data centre, so nothing is shipped back.
 *
 * The indices of remote members change from one view to the next. A request that was to be answered to one is then muted. */
#ifndef CLOCKWISE_CORE_COORD_REMOTE_H
#define CLOCKWISE_CORE_COORD_REMOTE_H

#include "core/available/coord/coord_impl.h"

/* The coordinator has a new view. */
void coord_remote_set_view(struct coord *c);

/* A message from a member of another data centre. */
void coord_remote_receive(struct coord *c, uint16_t member, uint16_t worker, const struct msg *m);

/* May this worker relay an object now? 0, or the error for its sender. */
int coord_remote_admit(const struct coord *c, const struct place *place);

/* Replicate a shipped object that has just been merged. c->theirs must still show it. */
void coord_remote_relay(struct coord *c, const struct asker *asker, const struct place *place,
                        struct slice key, const struct merged *merged);

/* The relayed write has its outcome. */
void coord_remote_relayed(struct coord *c, const struct asker *asker, int status);

#endif

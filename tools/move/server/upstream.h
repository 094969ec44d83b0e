/* Finds out whether a source that is a replica has every write of its primary.
 *
 * A link that is "up" proves nothing: the primary may hang, the replica may lag, or a link further up a chain of replicas may be
 * down. So the tool asks each server up to the primary, with the source's login, and waits until the source has the primary's offset.
 * If one cannot be asked, a ping of the primary must arrive alone, with silence after it. A link that lags delivers more than that. */
#ifndef CLOCKWISE_TOOLS_MOVE_SERVER_UPSTREAM_H
#define CLOCKWISE_TOOLS_MOVE_SERVER_UPSTREAM_H

#include "tools/move/format/psync.h"
#include "tools/move/server/server.h"

/* All zero begins a check. */
struct upstream {
    bool is_broken; /* a server has said that its link is down */
    char why[2 * RESP_WHY];

    /* Private. */
    char id[POSITION_ID_BYTES + 1]; /* of the history to which the offsets belong */
    bool has_goal;
    uint64_t goal, offset, pinged_us, next_question_us;
    struct psync_history history; /* of the primary, with the goal */
    char unasked[RESP_WHY];
};

/* Has the server all that its primary had when the check began? Call it repeatedly with the server's current INFO replication.
 * After false, `why` has the reason. It may block for some seconds. */
bool upstream_is_current(struct upstream *u, const struct resp_client_conf *conf,
                         struct slice info);

/* A replica that has copied a snapshot has forgotten the history from which it came. This asks its primary, which must have the
 * same replication ID. False if the server is no such replica. */
bool upstream_read_history(const struct resp_client_conf *conf, struct slice info,
                           struct psync_history *history);

#endif

/* What a ring plan does to the linearizable databases, for `clockwise cluster plan`. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_ADMIN_MOVES_H
#define CLOCKWISE_GOSSIPD_HEALTH_ADMIN_MOVES_H

#include "gossipd/health/admin_health.h"

/* The shards of one database that get new replicas. */
struct group_move {
    uint32_t shards, replicas;
    uint64_t keys, bytes; /* of one replica of each; a shard of which none has reported adds 0 */
    uint32_t count;       /* of the nodes that get any */
    uint16_t to[LIMIT_MEMBERS];
};

/* Members are indexes in the planned view. Only those of the local ring count. */
struct group_moves {
    struct group_move database[LIMIT_DATABASES];
    uint64_t keys[LIMIT_MEMBERS], bytes[LIMIT_MEMBERS]; /* that each member receives */
    struct group_mask moving, stopped; /* `stopped` should move, but have no majority */
    bool lacks_voters;            /* a cut between data centres does not explain all of these */
    const struct ring_view *view; /* the present one, borrowed */
};

/* `bootstrapped`: the ring says that the groups exist, or may exist. */
void admin_moves_count(const struct health *h, bool bootstrapped, const struct ring_view *then,
                       struct group_moves *out);
void admin_moves_print(const struct group_moves *moves, FILE *out);
void admin_moves_json(const struct group_moves *moves, const struct ring_view *then,
                      struct json *j);

#endif

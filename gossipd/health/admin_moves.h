/* What a ring plan does to the linearizable databases, for `clockwise cluster plan`. Runs in gossipd. */
#ifndef CLOCKWISE_GOSSIPD_HEALTH_ADMIN_MOVES_H
#define CLOCKWISE_GOSSIPD_HEALTH_ADMIN_MOVES_H

#include "gossipd/health/admin_health.h"

struct group_move {
    uint32_t count; /* of nodes that get a new replica */
    uint16_t to[LIMIT_REPLICAS];
    uint64_t keys, bytes; /* of one replica; 0 if none has reported */
};

/* Members are indexes in the planned view. */
struct group_moves {
    struct group_move database[LIMIT_DATABASES];
    uint64_t keys[LIMIT_MEMBERS], bytes[LIMIT_MEMBERS]; /* that each member receives */
    uint32_t stopped; /* a bit for each database that should move, but has no majority */
};

/* `founded`: the ring says that the groups exist, or may exist. */
void admin_moves_count(const struct health *h, bool founded, const struct ring_view *then,
                       struct group_moves *out);
void admin_moves_print(const struct group_moves *moves, FILE *out);
void admin_moves_json(const struct group_moves *moves, const struct ring_view *then,
                      struct json *j);

#endif

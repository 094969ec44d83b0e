/* Finds a primary through the Sentinel that the URL names, and through those that this one knows. */
#ifndef CLOCKWISE_TOOLS_MOVE_SERVER_SENTINEL_H
#define CLOCKWISE_TOOLS_MOVE_SERVER_SENTINEL_H

#include "tools/move/server/server.h"

#define SENTINEL_NODES 16

struct sentinel {
    size_t count;                  /* of Sentinels; 0: the URL names none */
    struct layout_address primary; /* according to the newest configuration that one has shown */
    char why[RESP_WHY];

    /* Private. */
    struct resp_client_conf conf;
    char name[256];
    struct layout_address nodes[SENTINEL_NODES];
    size_t last; /* that has answered */
    int64_t epoch;
    bool is_switching; /* a Sentinel has begun a failover, and still names the old primary */
};

/* `name` may be NULL if the Sentinel monitors only one primary. It gets the login of `conf` only if it asks for one, and
 * CLOCKWISE_SENTINEL_PASSWORD is not set. -ERR_NOTFOUND: the server is not known to be a Sentinel. -ERR_INVAL: see s->why. */
int sentinel_open(struct sentinel *s, const struct resp_client_conf *conf, const char *name);

/* Updates s->primary. Without `asks_all`, one Sentinel that confirms it suffices. False if none does.
 * With `asks_all`, it waits up to 30 s for the new primary of a failover in progress. */
bool sentinel_refresh(struct sentinel *s, bool asks_all);

#endif

/* Tells a cluster secret that the operator has chosen from one that a single node has made up. */
#ifndef CLOCKWISE_CONF_CONF_SECRET_H
#define CLOCKWISE_CONF_CONF_SECRET_H

#include <string.h>

/* packaging/container/entrypoint uses it too. */
#define CONF_LONE_SECRET_PREFIX "alone-"

/* May other nodes have this secret? */
static inline bool conf_secret_is_shared(const char *secret)
{
    return secret[0] != 0 &&
           strncmp(secret, CONF_LONE_SECRET_PREFIX, strlen(CONF_LONE_SECRET_PREFIX)) != 0;
}

#endif

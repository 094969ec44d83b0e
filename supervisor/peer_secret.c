/* Gives a node with a password a cluster secret, or refuses it. See peer_secret.h. */
#include "supervisor/peer_secret.h"

#include "base/err.h"
#include "conf/value.h"
#include "supervisor/standalone.h"

#include <stdio.h>
#include <string.h>

int peer_secret_resolve(struct conf *c, const struct conf_hosts *listen,
                        const char random[CONF_SECRET], char error[CONF_ERROR])
{
    if (c->cluster.secret[0] != 0 ||
        (c->security.requirepass[0] == 0 && c->security.aclfile[0] == 0))
        return 0;
    for (uint32_t i = 0; i < listen->count; i++)
        if (!conf_address_loopback(listen->at[i]))
            return 0; /* conf_check.c demands a secret of the operator */
    enum standalone_peers peers = standalone_peers(c);

    if (peers == STANDALONE_ALONE)
        memcpy(c->cluster.secret, random, CONF_SECRET);
    if (peers != STANDALONE_JOINING)
        return 0;
    snprintf(error, CONF_ERROR,
             "seeds: a cluster with requirepass or aclfile needs a secret, or any account of this "
             "host could fetch its users. Give all nodes the same [cluster] secret_file");
    return -ERR_INVAL;
}

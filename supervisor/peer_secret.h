/* Makes a password protect the ports for other nodes too. On loopback they need no secret otherwise, and any account of
 * the host could fetch the users there. Runs in the supervisor, at the start and in each reload; blocks. */
#ifndef CLOCKWISE_SUPERVISOR_PEER_SECRET_H
#define CLOCKWISE_SUPERVISOR_PEER_SECRET_H

#include "conf/conf.h"

/* If the node listens only on loopback, and has a password or an ACL file but no secret:
 *   - a single node takes `random`, which must be the same in each call;
 *   - a node that is about to form or join a cluster gets -ERR_INVAL, with a reason;
 *   - a member stays as it is, because its peers have no secret either (gossipd/node/admission.h). */
int peer_secret_resolve(struct conf *c, const struct conf_hosts *listen,
                        const char random[CONF_SECRET], char error[CONF_ERROR]);

#endif

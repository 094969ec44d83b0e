/* Connections that have logged in with the password of `clockwised --rescue`, or with the cluster secret
 * (workers/acl/acl_rescue.h). Used by workers. */
#ifndef CLOCKWISE_WORKERS_RESCUE_H
#define CLOCKWISE_WORKERS_RESCUE_H

#include "base/slice.h"

struct conn;

/* Log in if this is one of those passwords. Otherwise nothing happens. Try it before any step that needs the cluster. */
bool rescue_login(struct conn *conn, struct slice name, struct slice password);

/* Is this such a login that has not expired? If so, clients_users_changed() runs again at its expiry. */
bool rescue_keep(struct conn *conn);

#endif

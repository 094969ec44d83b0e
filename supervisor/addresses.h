/* Resolves the host names in `bind`. */
#ifndef CLOCKWISE_SUPERVISOR_ADDRESSES_H
#define CLOCKWISE_SUPERVISOR_ADDRESSES_H

#include "conf/conf.h"

/* Make c->listen and c->cluster_address numeric, and check them as numeric `bind` values are checked.
 * Returns 0, or with "key: reason" in error: -ERR_AGAIN if the resolver failed, else -ERR_INVAL.
 * Blocks, so the supervisor calls it once, before its event loop starts. */
int addresses_resolve(struct conf *c, char error[CONF_ERROR]);

/* The same for http_bind: fills c->http_listen, which is empty if http_port is 0. */
int addresses_resolve_http(struct conf *c, char error[CONF_ERROR]);

/* Does this host have the numeric address? */
bool addresses_is_local(const char *address);

#endif

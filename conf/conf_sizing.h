/* The warning that `partitions` is too small for a cluster's workers. Used by the supervisor and by gossipd. */
#ifndef CLOCKWISE_CONF_CONF_SIZING_H
#define CLOCKWISE_CONF_CONF_SIZING_H

#include "conf/conf.h"
#include "core/ring/ring_balance.h"

#define CONF_SIZING_TEXT 512

/* The warning for a ring whose balance `b` is uneven. */
void conf_sizing_describe(const struct ring_view *v, const struct ring_balance *b,
                          char out[CONF_SIZING_TEXT]);

/* Would a cluster be uneven whose seeds are all configured like this node? If so, `out` has the warning. Blocks for
 * as long as claim_found(). */
bool conf_sizing_predict(const struct conf *c, char out[CONF_SIZING_TEXT]);

#endif

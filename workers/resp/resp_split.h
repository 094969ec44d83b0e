/* Splits replies that another worker has produced, in RESP2 or RESP3. Pure. */
#ifndef CLOCKWISE_WORKERS_RESP_SPLIT_H
#define CLOCKWISE_WORKERS_RESP_SPLIT_H

#include "base/slice.h"

/* Remove the first reply, with all its elements, from *rest. False if it is incomplete or malformed. */
bool resp_split_reply(struct slice *rest, struct slice *reply);

/* Remove the header of an array from *rest. False for a null array and for any other type. */
bool resp_split_array(struct slice *rest, uint64_t *count);

/* Is this reply null, in either protocol? */
bool resp_split_is_null(struct slice reply);

/* The value of an integer reply. False for any other type. */
bool resp_split_integer(struct slice reply, int64_t *value);

#endif

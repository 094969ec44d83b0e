/* Splits replies in RESP2 or RESP3. It trusts no length. Pure. */
#ifndef CLOCKWISE_IPC_RESP_SPLIT_H
#define CLOCKWISE_IPC_RESP_SPLIT_H

#include "base/slice.h"

/* A scalar, or the header of a string or an aggregate. */
struct resp_line {
    uint8_t type;
    struct slice text; /* between the type and the line's end */
    int64_t number;    /* an integer, a length or a count, or -1 for RESP2's null; else 0 */
};

/* Remove the first line from *rest. -ERR_AGAIN: it is incomplete. -ERR_FORMAT. */
int resp_split_line(struct slice *rest, struct resp_line *line);

/* Remove the first reply, with all its elements, from *rest. False if it is incomplete or malformed. */
bool resp_split_reply(struct slice *rest, struct slice *reply);

/* Remove the header of an array from *rest. False for a null array and for any other type. */
bool resp_split_array(struct slice *rest, uint64_t *count);

/* Is this reply null, in either protocol? */
bool resp_split_is_null(struct slice reply);

/* The value of an integer reply. False for any other type. */
bool resp_split_integer(struct slice reply, int64_t *value);

#endif

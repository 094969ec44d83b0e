/* The keys that an encoded request names. The request may be garbage. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_KEYS_H
#define CLOCKWISE_CORE_GROUP_GROUP_KEYS_H

#include "core/linearizable/group/group_set.h"

struct group_key_use {
    bool all;            /* a command uses all keys */
    bool watches;        /* it is a WATCH, or has the watches of a transaction */
    bool no_touch;       /* see DATA_REQUEST_NO_TOUCH */
    bool values;         /* a command may use the value of a key */
    bool unforeseen;     /* a command may use keys that it does not name */
    struct slice script; /* the text or name of the last script, or the last pattern of SORT */
};

/* Calls `visit` for each key. 0 or -ERR_NOMEM. */
int group_keys_visit(struct slice request, uint32_t flags, void (*visit)(void *, struct slice),
                     void *arg, struct group_key_use *reach);

#endif

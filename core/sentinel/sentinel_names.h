/* The master names that a Sentinel answers to. Pure. */
#ifndef CLOCKWISE_CORE_SENTINEL_SENTINEL_NAMES_H
#define CLOCKWISE_CORE_SENTINEL_SENTINEL_NAMES_H

#include "base/slice.h"
#include "core/limits.h"

#define SENTINEL_NAMES_MAX   64        /* with mymaster and the cluster's name */
#define SENTINEL_NO_DATABASE UINT8_MAX /* the name follows the first linearizable database */

struct sentinel_name {
    char text[LIMIT_NAME];
    uint8_t database; /* whose leader it follows */
    bool configured;  /* it is in the list */
};

struct sentinel_names {
    uint32_t count;
    struct sentinel_name at[SENTINEL_NAMES_MAX];
};

/* The names are mymaster, `cluster`, and those in `list`: NAME or NAME:DATABASE, separated by commas or blanks. A later
 * entry replaces an earlier one of the same name. Returns NULL, or what is wrong with the list. */
const char *sentinel_names_parse(const char *cluster, const char *list, uint32_t databases,
                                 struct sentinel_names *out);

/* NULL if there is no such name. Case matters. */
const struct sentinel_name *sentinel_names_find(const struct sentinel_names *names,
                                                struct slice text);

#endif

/* What a node's worker 0 publishes about the order of users and libraries, for health and forced recoveries. */
#ifndef CLOCKWISE_CORE_CATALOG_CATALOG_STATUS_H
#define CLOCKWISE_CORE_CATALOG_CATALOG_STATUS_H

#include "core/ring/ring.h"

#define CATALOG_STATUS_NAMES 256

struct catalog_status {
    uint32_t era;      /* 0: the changes have no order yet. Each recovery raises it. */
    uint32_t revision; /* the number of changes in this era */

    /* The wall-clock time at which this node last knew that it had the cluster's users, also in an earlier run; 0: never. */
    uint64_t confirmed_ms;

    uint8_t voter_count;
    uint8_t voters_up;    /* members that are not faulty, and have not lost their votes */
    uint8_t edit_waits;   /* an edit of this node's files has not taken effect yet */
    uint8_t is_protected; /* a client without a password lacks some rights */
    uint8_t spare[4];
    struct node_id voters[LIMIT_REPLICAS];

    /* Lists of users. The names are separated by ", ", and a list ends with "..." if it is too long. */
    char conflicts
        [CATALOG_STATUS_NAMES]; /* the first files disagreed, and nobody has changed them since */
    char refused[CATALOG_STATUS_NAMES]; /* an edit in this node's files was refused */
    char drifted
        [CATALOG_STATUS_NAMES]; /* they differ from all members' files, but not by a command */
};

#endif

/* The configured quorums of a key. Pure. */
#ifndef CLOCKWISE_CORE_QUORUM_RULE_H
#define CLOCKWISE_CORE_QUORUM_RULE_H

#include "base/buf.h"

/* Quorums for keys that begin with `prefix` (longest match wins; the first rule has the empty
 * prefix and holds for all). */
struct quorum_rule {
    struct slice prefix; /* borrowed for the life of the coord */
    uint8_t n, r, w, pr, pw, dw;
    bool sloppy;
    bool blocking_repair;
    bool no_mergeable_types;
};

#endif

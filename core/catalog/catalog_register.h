/* The catalog's mutable state: named registers. Of two versions, the one with the higher timestamp wins, and then the one with
 * the higher digest. Timestamps come from clocks only until the changes have an order (catalog_order.h). An empty value is a tombstone. Tombstones stay, so that a node that returns after any
 * time brings nothing back. Pure.
 *
 *   register  0x04, a version, the length of the value, the value
 *   offer     0x05, a version
 *   version   the kind(1), the timestamp(8), the XXH3-64 of the value(8), the length of the name, the name */
#ifndef CLOCKWISE_CORE_CATALOG_CATALOG_REGISTER_H
#define CLOCKWISE_CORE_CATALOG_CATALOG_REGISTER_H

#include "core/catalog/catalog.h"

#define CATALOG_REGISTER_NAME_MAX 1024

/* Of one kind, including tombstones. */
#define CATALOG_REGISTERS_MAX 1000000

enum catalog_kind {
    CATALOG_LIBRARY,     /* catalog_library.h */
    CATALOG_USER,        /* catalog_users.h */
    CATALOG_FILE_USERS,  /* only in the files of release 0.3.0; the first era drops them */
    CATALOG_READING,     /* catalog_users.h */
    CATALOG_HISTORY,     /* likewise */
    CATALOG_LAST_CHANGE, /* by node ID: the ID(8) of the last change that the node has asked for */
    CATALOG_KINDS
};

/* Valid until this register changes. */
struct catalog_register {
    struct slice name, value;
    uint64_t timestamp, digest;
    uint64_t position;
    bool local; /* it was written on this node */
};

struct catalog_usage {
    size_t registers; /* including tombstones */
    size_t values, value_bytes;
    uint64_t position; /* of the latest change, or 0 */
    uint64_t digest;   /* equal on replicas that have the same versions */
};

struct catalog_usage catalog_register_usage(const struct catalog *c, enum catalog_kind kind);

/* Both also return tombstones, and NULL if there is none. The second advances *position to that of its result. */
const struct catalog_register *catalog_register_find(const struct catalog *c,
                                                     enum catalog_kind kind, struct slice name);
const struct catalog_register *catalog_register_next(const struct catalog *c,
                                                     enum catalog_kind kind, uint64_t *position);

/* Empty if there is none. */
struct slice catalog_register_value(const struct catalog *c, enum catalog_kind kind,
                                    struct slice name);

/* For a draft, or before the first era: write a version that is later than all that this replica has seen. The caller enforces the bounds on catalog_usage, because
 * a merge must accept anything. -ERR_FORMAT: the name or value is too long or malformed; -ERR_NOMEM. */
int catalog_register_set(struct catalog *c, enum catalog_kind kind, struct slice name,
                         struct slice value, uint64_t wall_ms);

#endif

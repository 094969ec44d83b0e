/* Users in the catalog (docs/internals/catalog.md). A user's register overrides the files of every node. Makes no system call.
 *
 *   CATALOG_USER        by name: a birth(8), then the rules as ACL LIST shows them, with hashed passwords
 *   CATALOG_FILE_USERS  by node ID: the digest(8) of requirepass; then for each user of the aclfile, in order, the length of
 *                       its name, the name, and its digest(8)
 *
 * A new birth closes the user's connections. Each node gives the users of its files births of its own, so birth 0 means that
 * the user keeps that one. A digest is the XXH3-64 of a line of ACL LIST. */
#ifndef CLOCKWISE_WORKERS_ACL_ACL_CATALOG_H
#define CLOCKWISE_WORKERS_ACL_ACL_CATALOG_H

#include "core/catalog/catalog_register.h"
#include "workers/acl/acl.h"

/* Apply the registers after *position, and advance that. An `exposed` node ignores a default user without a password.
 * After -ERR_NOMEM, call it again. */
int acl_catalog_apply(struct acl *a, const struct catalog *c, bool exposed, uint64_t *position);

/* Write a register for each user that was put or removed since `before`, a result of acl_copy(). The times are those of
 * catalog_register_backdate(). 0 or -ERR_NOMEM. */
int acl_catalog_record(struct catalog *c, const struct acl *before, const struct acl *a,
                       uint64_t wall_ms, uint64_t age_ms);

/* Would that stay within CATALOG_REGISTERS_MAX? Removals always do. */
bool acl_catalog_has_room(const struct catalog *c, const struct acl *before, const struct acl *a);

/* What a node's files say. */
struct acl_files {
    const char *requirepass; /* NULL: it counts as unchanged */
    const struct acl *users; /* of the aclfile; NULL: likewise */
    bool names_default;      /* otherwise the default user in `users` is not from the file */
};

/* `known` is the node's last value of CATALOG_FILE_USERS. Append the next one. */
int acl_catalog_digest_files(const struct acl_files *files, struct slice known, struct buf *out);

/* Apply what has changed between two such values. At a node's start, a new requirepass restores the whole default user. */
int acl_catalog_apply_edits(struct acl *a, const struct acl_files *files, struct slice known,
                            struct slice now, bool at_start);

#endif

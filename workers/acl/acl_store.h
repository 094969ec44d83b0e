/* Where a worker's users come from, and the aclfile.
 *
 *   FILES    requirepass and the aclfile, under the registers that the catalog has. Only until changes have an order.
 *   COPY     RING_USERS_FILE, from a cluster that this node waits to join
 *   CATALOG  the registers alone
 *
 * The registers of a starting node may be from before the default user got its first password. So until the node has fetched the
 * users, a default user without a password has the passwords of the files. It keeps its rights, which may have been withdrawn.
 *
 * Used by workers; one thread. It blocks to read those files. ACL SAVE writes the aclfile by a thread, because that syncs. */
#ifndef CLOCKWISE_WORKERS_ACL_STORE_H
#define CLOCKWISE_WORKERS_ACL_STORE_H

#include "conf/conf.h"
#include "ipc/aside.h"
#include "workers/acl/acl_catalog.h"

struct acl_store_conf {
    const char *file;        /* users in Redis's format, or "" */
    const char *runtime_dir; /* has RING_USERS_FILE */
    bool exposed;            /* not on loopback alone: the default user needs a password */
    const struct catalog *catalog;
    /* ACL SAVE has ended: 0 with `users` of struct catalog_files, -ERR_DISKFULL, -ERR_IO. */
    void (*saved)(void *arg, uint64_t token, int rc, struct slice users);
    void *arg;
};

struct acl_store {
    struct acl_store_conf conf; /* strings are copied below */
    char file[CONF_PATH], dir[CONF_RUNTIME_PATH];
    struct acl *acl;
    enum acl_source { ACL_FROM_FILES, ACL_FROM_COPY, ACL_FROM_CATALOG } source;
    uint64_t version;          /* COPY: its number; CATALOG: the start of the era */
    uint64_t position;         /* `acl` has the catalog's changes up to here */
    struct acl_user *demanded; /* the default user of the files, while its login is demanded */
    struct aside saver;
    uint64_t token;         /* of who waits for it */
    struct buf text, users; /* being saved */
};

/* Fill *a, which is open, with the node's users. Errors come with a reason, "file:line:
 * reason" where a line is to blame. */
int acl_store_open(struct acl_store *s, struct acl *a, const struct acl_store_conf *conf,
                   const char *requirepass, struct loop *loop, char why[ACL_WHY]);

/* Waits for a thread that still saves. */
void acl_store_close(struct acl_store *s);

/* Follow the catalog and the copy, whose number is that of struct ring_view. A member of the cluster prefers its catalog. True if
 * the users may have changed. */
bool acl_store_refresh(struct acl_store *s, uint64_t copy, bool is_member);

/* Demand the default user's login as the files have it now. 0 or -ERR_NOMEM. */
int acl_store_demand_login(struct acl_store *s, const char *requirepass);

/* The node has fetched the users. Call acl_store_refresh() next. */
void acl_store_end_demand(struct acl_store *s);

/* With ACL_FROM_FILES: read them again. After an error, the users are as before. */
int acl_store_use_files(struct acl_store *s, const char *requirepass, char why[ACL_WHY]);

/* Append the aclfile as `users` of struct catalog_files. Errors come with a reason. */
int acl_store_read(const struct acl_store *s, struct buf *out, char why[ACL_WHY]);

/* Would a node start with this aclfile? Changes nothing. Errors come with a reason. */
int acl_store_check(const char *file, bool exposed, char why[ACL_WHY]);

/* Begin to write the aclfile; `saved` tells how it went. -ERR_BUSY: one is being written. */
int acl_store_save(struct acl_store *s, uint64_t token);

#endif

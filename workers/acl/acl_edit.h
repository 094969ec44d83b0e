/* Drafts the change that a command asks for, from the users of worker 0. Makes no system call.
 *
 *   request  the kind(1), then strings, each after its length */
#ifndef CLOCKWISE_WORKERS_ACL_ACL_EDIT_H
#define CLOCKWISE_WORKERS_ACL_ACL_EDIT_H

#include "workers/acl/acl_catalog.h"

#define ACL_NEEDS_PASSWORD                                                                         \
    "the default user needs a password because the node listens on a non-loopback address"

enum acl_edit_kind {
    ACL_EDIT_SETUSER,  /* a name, and rules */
    ACL_EDIT_DELUSER,  /* names */
    ACL_EDIT_PASSWORD, /* of the default user: '#' and its hash, or nothing */
    ACL_EDIT_LOAD,     /* `users` of struct catalog_files, which replace all users */
    ACL_EDIT_SAVED     /* the same, which the aclfile now has. It changes no user. */
};

struct acl_edit {
    const struct acl *acl; /* it has all changes of the draft's catalog */
    struct catalog_draft *draft;
    bool exposed;  /* the default user needs a password */
    uint64_t seed; /* for births */

    bool is_saved;       /* the request was ACL_EDIT_SAVED */
    int64_t count;       /* the reply, unless it is negative */
    char error[ACL_WHY]; /* the reply after a refusal */
};

/* False after a refusal, and nothing is drafted then. The request may be garbage. */
bool acl_edit_draft(struct acl_edit *e, struct slice request);

/* The users that such a request gives the aclfile. False for any other request. */
bool acl_edit_file_users(struct slice request, struct slice *users);

/* Must a client log in before it can change users, and so get every right? */
bool acl_edit_needs_login(const struct acl *a);

/* Is no user left who can log in and change users? */
bool acl_edit_is_locked_out(const struct acl *a);

#endif

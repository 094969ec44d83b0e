/* Users in the catalog, and how the edit of a node's files changes them. docs/security.md states the rule. Pure.
 *
 * A node's *reading* is what its files said when it last read them. An edit is the fields (catalog_rules.h) that differ from
 * that. A user's *history* has digests of the values that files and commands have granted and withdrawn. */
#ifndef CLOCKWISE_CORE_CATALOG_CATALOG_USERS_H
#define CLOCKWISE_CORE_CATALOG_CATALOG_USERS_H

#include "core/catalog/catalog_order.h"
#include "core/catalog/catalog_rules.h"
#include "core/catalog/catalog_status.h"

#define CATALOG_DEFAULT_USER "default"

/* Births that are not random. Before the first era, 0 means that the user keeps the one that it has. */
#define CATALOG_DEFAULT_BIRTH 1
#define CATALOG_FILE_BIRTH    2

/* Of one user. A value that was withdrawn before all of them counts as new. */
#define CATALOG_HISTORY_ENTRIES 4096

struct catalog_user {
    uint64_t birth;
    struct slice rules; /* empty: the user does not exist */
};

struct catalog_user catalog_users_unpack(struct slice value);

/* A command's change. */
void catalog_users_put(struct catalog_draft *d, struct slice name, struct catalog_user user);

/* What a node's files say. */
struct catalog_files {
    struct slice
        requirepass; /* the rules of a default user with all rights; empty: as at the last reading */
    struct slice users; /* the name and the rules of each user of the aclfile, sorted by name */
    bool has_users;     /* false: the aclfile has an error */
};

enum catalog_edit {
    CATALOG_EDIT_APPLIED,
    CATALOG_EDIT_RESTORED, /* the default user has all rights again */
    CATALOG_EDIT_CONFLICT, /* a command has changed the rights too */
    CATALOG_EDIT_OLD_RIGHTS,
    CATALOG_EDIT_OLD_PASSWORD,
    CATALOG_EDIT_TURNED_OFF,
    CATALOG_EDIT_DELETED,
    CATALOG_EDIT_DEFAULT_STAYS
};

/* This outcome and all later ones leave a part of the edit out. */
#define CATALOG_EDIT_REFUSED CATALOG_EDIT_CONFLICT

struct catalog_note {
    struct slice name;
    enum catalog_edit outcome;
    bool is_requirepass;
    struct slice refused[RULES_FIELDS]; /* the line's values that are left out, or empty */
};

struct catalog_reader {
    struct slice node;
    bool applies;    /* false: the files only record what is in force, as after ACL LOAD */
    bool is_saved;   /* ACL SAVE has written the file */
    bool locked_out; /* no user may change users, so a new requirepass restores all rights */
    bool
        is_alone; /* the cluster's only node: it inherits the reading of an ID that it had before */
    uint64_t seed;                                                /* for births */
    void (*note)(void *context, const struct catalog_note *note); /* may be NULL */
    void *context;
};

/* Apply the edits since the node's last reading. Its first reading only adds the users that the cluster has never had. The draft
 * stays empty if the files are as they were, unless a refused edit can be accepted by now. */
void catalog_users_read_files(struct catalog_draft *d, const struct catalog_files *files,
                              const struct catalog_reader *reader);

/* Before the first era, each node publishes its files with a timestamp. 0, -ERR_FORMAT or -ERR_NOMEM. */
int catalog_users_publish_files(struct catalog *c, struct slice node,
                                const struct catalog_files *files, uint64_t wall_ms);

/* The first change: the users that have registers, laid over those of all published files. */
void catalog_users_draft_first(struct catalog_draft *d);

/* Fill the lists of users in `out`. `nodes` has the IDs of the members, this node's first. `names` has those of all users, sorted,
 * each after its length. */
void catalog_drift_find(const struct catalog *c, const struct slice *nodes, size_t count,
                        struct slice names, struct catalog_status *out);

#endif

/* Users in the catalog, and how the edit of a node's files takes effect once for the cluster. Pure.
 *
 * The catalog remembers what each node's files said when it last read them. An edit is the words that have been added to a user
 * or removed since (catalog_rules.h). Each user has a history of such changes, and each node a position in it for each word
 * that its file has had:
 *
 *   - A change that the history has after the node's position has taken effect before. The node skips it, and moves there.
 *   - Any other change is applied, and enters the history.
 *   - A command's grants count as such changes. So a file never restores one of them after its withdrawal. Its withdrawals do
 *     not count, so the same withdrawal in a file still takes effect.
 *
 *   CATALOG_USER     by name: a birth(8), then the rules. A new birth closes the user's connections.
 *   CATALOG_HISTORY  by name: the number of the last change; 1 if the first files were in conflict, else 0; then for each
 *                    entry the hash of a word(8), and the number of the change. Bit 0 of the hash says that the word was
 *                    added, and bit 1 that a command did it.
 *   CATALOG_READING  by node ID: for each user, by name, its name, its rules, the user's last change at the node's first
 *                    reading, and the positions as a string of such entries. The empty name stands for requirepass.
 *                    A user that the file has dropped has empty rules.
 *
 * Numbers are varints, and strings follow their lengths. */
#ifndef CLOCKWISE_CORE_CATALOG_CATALOG_USERS_H
#define CLOCKWISE_CORE_CATALOG_CATALOG_USERS_H

#include "core/catalog/catalog_order.h"

#define CATALOG_DEFAULT_USER "default"

/* Births that are not random. Before the first era, 0 means that the user keeps the one that it has. */
#define CATALOG_DEFAULT_BIRTH 1
#define CATALOG_FILE_BIRTH    2

/* Of one user. A file whose edit is older than all of them applies it again. */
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
    bool has_users;     /* false: as at the last reading */
};

enum catalog_edit {
    CATALOG_EDIT_APPLIED,
    CATALOG_EDIT_SKIPPED, /* wholly or in part */
    CATALOG_EDIT_RESTORED /* the default user has all rights again */
};

struct catalog_reader {
    struct slice node;
    bool applies;    /* false: the files only record what is in force, as after ACL LOAD */
    bool is_saved;   /* ACL SAVE has written the file */
    bool locked_out; /* no user may change users, so a new requirepass restores all rights */
    bool
        is_alone; /* the cluster's only node: it inherits the reading of an ID that it had before */
    uint64_t seed;                                                          /* for births */
    void (*note)(void *context, struct slice name, enum catalog_edit edit); /* may be NULL */
    void *context;
};

/* Apply the edits since the node's last reading. Its first reading only adds the users that the cluster has never had. The draft
 * stays empty if the files are as they were, unless other files have withdrawn and restored one of their rights since. */
void catalog_users_read_files(struct catalog_draft *d, const struct catalog_files *files,
                              const struct catalog_reader *reader);

/* Before the first era, each node publishes its files with a timestamp. 0, -ERR_FORMAT or -ERR_NOMEM. */
int catalog_users_publish_files(struct catalog *c, struct slice node,
                                const struct catalog_files *files, uint64_t wall_ms);

/* The first change: the users that have registers, laid over those of all published files. */
void catalog_users_draft_first(struct catalog_draft *d);

/* The users about which those files disagreed, unless they have changed since. See struct catalog_status. */
void catalog_users_conflicts(const struct catalog *c, char *out, size_t size);

/* The reader's register. A standalone node can take a new ID and keep its catalog, so it falls back on the newest one. */
struct slice catalog_users_last(const struct catalog *c, enum catalog_kind kind,
                                const struct catalog_reader *reader);

#endif

/* The users' files, and how the workers of a node agree on them.
 *
 * All workers read one file in the runtime directory, `users`: a head with a generation, then every
 * user with its birth. Whoever changes something holds the lock, reads what is newer than its own,
 * changes, replaces the file and announces the generation in its shared memory segment; the others
 * look for announcements at the start of every turn, so that no command that follows a change's reply
 * is judged by what was before. The file is of one run of the supervisor; a new run begins with the
 * configured aclfile and requirepass. ACL SAVE writes the aclfile, by a thread, because that syncs.
 *
 * The registers of the catalog override all this (acl_catalog.h), and each change also writes them. The latest ones go into
 * `users.recent`, so that the other workers have them before the catalog's replication, and even while worker 0 is down.
 *
 * Used by workers; one thread. Blocks for small files: to read them, and to write one that is not
 * synced. */
#ifndef CLOCKWISE_WORKERS_ACL_STORE_H
#define CLOCKWISE_WORKERS_ACL_STORE_H

#include "conf/conf.h"
#include "ipc/aside.h"
#include "workers/acl/acl_catalog.h"

struct acl_store_conf {
    const char *file;        /* users in Redis's format, or "" */
    const char *runtime_dir; /* where the workers share them */
    const char *requirepass; /* of the default user, if the file does not name it */
    uint64_t run;            /* names the supervisor's run */
    bool exposed;            /* not on loopback alone: the default user needs a password */
    uint64_t files_age_ms;   /* at the start, the files have been unchanged for at least so long */
    struct catalog *catalog;
    struct slice node_id;
    bool standalone;                /* the node has no seeds */
    bool (*has_catalog)(void *arg); /* may the catalog be written? */
    /* The newest generation that another worker announces; announce one. */
    uint64_t (*newest)(void *arg);
    void (*announce)(void *arg, uint64_t generation);
    /* ACL SAVE has ended: 0, -ERR_DISKFULL, -ERR_IO. */
    void (*saved)(void *arg, uint64_t token, int rc);
    void *arg;
};

struct acl_store {
    struct acl_store_conf conf; /* strings are copied below */
    char file[CONF_PATH], dir[CONF_RUNTIME_PATH];
    char requirepass[CONF_SECRET]; /* in the files; CONFIG SET does not change it */
    struct acl *acl;
    struct acl before;   /* the change in progress */
    struct buf digests;  /* of the files, if that change has read them */
    uint64_t position;   /* `acl` has the catalog's changes up to here */
    bool files_due;      /* acl_store_read_files() has to run */
    uint64_t generation; /* of what `acl` holds */
    int lock_fd;
    struct aside saver;
    uint64_t token;    /* of who waits for it */
    struct buf text;   /* being saved */
    struct acl saving; /* the users in it */
};

/* Fill *a, which is open, with the node's users. Errors come with a reason, "file:line:
 * reason" where a line is to blame. Waits for the lock. */
int acl_store_open(struct acl_store *s, struct acl *a, const struct acl_store_conf *conf,
                   struct loop *loop, char why[ACL_WHY]);

/* Waits for a thread that still saves. */
void acl_store_close(struct acl_store *s);

/* Take over what another worker has announced, and the changes of the catalog. True if the users have changed. */
bool acl_store_refresh(struct acl_store *s);

/* Before a change: 0 with the lock held and the newest users, or -ERR_BUSY: try again in a later
 * turn; or another error with a reason. */
int acl_store_begin(struct acl_store *s, char why[ACL_WHY]);

/* After it. keep: the change holds and goes to all workers; otherwise, and on error, what was before
 * is in force again. -ERR_DENIED: it would let strangers in; -ERR_DISKFULL, -ERR_IO. */
int acl_store_end(struct acl_store *s, bool keep, char why[ACL_WHY]);

/* Within a change: replace the users by those of the aclfile. */
int acl_store_load(struct acl_store *s, char why[ACL_WHY]);

/* Does the catalog know what this node's files said? From then on, each edit of them is a change for the cluster. */
bool acl_store_tracks_files(const struct acl_store *s);

/* A whole change: apply those edits. After -ERR_BUSY, `files_due` is set. An aclfile with an error is left out. */
int acl_store_read_files(struct acl_store *s, char why[ACL_WHY]);

/* Would a node start with this aclfile? Changes nothing. Errors come with a reason. */
int acl_store_check(const char *file, bool exposed, char why[ACL_WHY]);

/* Begin to write the aclfile; `saved` tells how it went. -ERR_BUSY: one is being written. */
int acl_store_save(struct acl_store *s, uint64_t token);

#endif

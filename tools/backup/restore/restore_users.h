/* Restores the users of a backup with ACL SETUSER and ACL DELUSER, so it can do nothing that its user could not do by hand.
 * docs/backup.md gives the rules. A function that returns false has printed the reason. */
#ifndef CLOCKWISE_TOOLS_BACKUP_RESTORE_RESTORE_USERS_H
#define CLOCKWISE_TOOLS_BACKUP_RESTORE_RESTORE_USERS_H

#include "tools/backup/cluster/job.h"
#include "tools/backup/format/user_list.h"

/* Why a restore leaves all users as they are. */
enum restore_users_skip {
    RESTORE_USERS_NOT_SKIPPED,
    RESTORE_USERS_ABSENT,     /* the backup has none */
    RESTORE_USERS_UNWANTED,   /* --skip-users */
    RESTORE_USERS_IN_SERVICE, /* the cluster has keys, so its users may be newer than the backup's */
    RESTORE_USERS_DENIED      /* the operator may not run ACL SETUSER */
};

struct restore_users {
    /* Set by the caller. restore_users_check() may set `skip` too. */
    struct job *job;
    enum restore_users_skip skip;
    bool deletes_others; /* --replace-users */

    /* Private. */
    char own_name[LIMIT_ACL_NAME + 1]; /* of the operator */
    bool cluster_known;                /* the operator may run ACL LIST */
    struct buf cluster_text;
    struct user_list cluster;
    uint32_t written, unchanged, kept, deleted;
};

/* Refuse what the cluster would refuse later. Changes nothing. */
bool restore_users_check(struct restore_users *r);

/* Restore all users but the operator's own. Call it after the data is loaded. */
bool restore_users_apply_others(struct restore_users *r);

/* Restore the operator's own user. This is the last step, because it may cost the operator any right but ACL SETUSER. */
bool restore_users_apply_own(struct restore_users *r);

/* After success: say what has become of the users, and what is left to do. */
void restore_users_report(const struct restore_users *r);

/* After a failure of one of the two steps: print the command that repeats them. */
void restore_users_advise_retry(const struct restore_users *r);

void restore_users_close(struct restore_users *r);

/* restore_users_report.c shares these with restore_users.c. */

/* What a restore does with one user of the backup. */
enum restore_users_action {
    RESTORE_USERS_SAME,          /* the cluster has it already */
    RESTORE_USERS_WRITE,         /* as it is in the backup */
    RESTORE_USERS_WRITE_LOGIN,   /* the operator's own: likewise, plus the operator's password */
    RESTORE_USERS_KEEP_LOGIN,    /* the operator's own, whose login cannot be added */
    RESTORE_USERS_KEEP_RIGHTS,   /* the operator's own, which could no longer change users */
    RESTORE_USERS_KEEP_PASSWORD, /* the default user, which would lose its password */
};

enum restore_users_action restore_users_decide(const struct restore_users *r,
                                               const struct user *user);

/* Is this a user of the cluster that the backup lacks? The default user does not count, because it always exists. */
bool restore_users_is_extra(const struct restore_users *r, const struct user *user);

/* Name the users that are about to change, because that may bring a withdrawn password back. */
void restore_users_announce(const struct restore_users *r);

#endif

/* Puts the ACL users into a backup. A function that returns false has printed the reason. */
#ifndef CLOCKWISE_TOOLS_BACKUP_CLUSTER_BACKUP_USERS_H
#define CLOCKWISE_TOOLS_BACKUP_CLUSTER_BACKUP_USERS_H

#include "tools/backup/cluster/job.h"

/* Append the lines of ACL LIST to `text`. If the job's user may not run that, *allowed is false, which is no failure. */
bool backup_users_list(struct job *job, struct buf *text, bool *allowed);

/* Set the users of job->archive from the cluster. */
bool backup_users_copy(struct job *job);

/* The same from a node's catalog. `ordered`: a majority ordered its changes, so every user has a register. */
struct catalog;
bool backup_users_copy_catalog(struct job *job, const struct catalog *catalog, bool ordered);

/* Does a backup in this state lack the users, although the operator has not passed --skip-users? */
bool backup_users_are_denied(const struct job *job, enum archive_users state);

/* Unless --skip-users is given, warn if job->archive lacks some or all users, and say why. */
void backup_users_warn(struct job *job);

#endif

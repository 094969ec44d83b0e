/* The cluster's stored scripts in a backup. A function that returns false has printed the reason, unless it says otherwise. */
#ifndef CLOCKWISE_TOOLS_BACKUP_CLUSTER_SCRIPTS_H
#define CLOCKWISE_TOOLS_BACKUP_CLUSTER_SCRIPTS_H

#include "core/linearizable/data/data_effects.h"
#include "tools/backup/cluster/job.h"

/* Write the backup's last file, unless it would be empty. *digest receives that of its content. */
bool scripts_copy(struct job *job, uint64_t *digest);

/* The same from a catalog in memory. */
struct catalog;
bool scripts_copy_catalog(struct job *job, const struct catalog *catalog);

/* The digest that scripts_copy() would return now. */
bool scripts_digest(struct job *job, uint64_t *digest);

/* Add that file's scripts to the cluster, and set job->flushed_scripts. Call it before any rows are loaded.
 * All databases share the libraries, so a restore with --db leaves them alone. */
bool scripts_load(struct job *job);

/* Wait until the scripts so far are durable, and known on all reachable nodes. */
bool scripts_commit(struct job *job);

#endif

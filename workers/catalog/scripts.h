/* Stored scripts, as the client's worker handles them. It decides in the connection's order which scripts exist, from its
 * replica of the catalog (core/catalog/catalog.h). workers/catalog/ implements this. Used by workers; nothing blocks.
 *
 * A function that returns CALL_AGAIN has stalled the connection, and must be called again. */
#ifndef CLOCKWISE_WORKERS_CATALOG_SCRIPTS_H
#define CLOCKWISE_WORKERS_CATALOG_SCRIPTS_H

#include "workers/client/call.h"
#include "workers/linearizable/database/scripts_request.h"

/* For commands with CMD_SCRIPT. */

/* Sync with the cluster if this worker has never done so, or lacks a script that the command names. It replies nothing. */
enum call_result scripts_catch_up(struct call *call);

/* The leader has run the command in a transaction. If it is an EVAL, cache its script. It replies nothing. */
enum call_result scripts_note_executed(struct call *call);

/* CW.BACKUP SCRIPTS and CW.RESTORE SCRIPTS. */
enum call_result scripts_backup(struct call *call);
enum call_result scripts_restore(struct call *call);

#endif

/* What a script may call in the available database. Used by workers; nothing blocks. */
#ifndef CLOCKWISE_WORKERS_SCRIPT_SCRIPT_UPDATE_H
#define CLOCKWISE_WORKERS_SCRIPT_SCRIPT_UPDATE_H

#include "core/available/update/update.h"
#include "workers/client/call.h"

#define SCRIPT_UPDATE_FAILURE 192

/* Can a script, or a transaction, run this command on a relaxed key? */
bool script_update_offers(const struct command *c, uint32_t argc, const struct slice *argv);

/* If the update cannot run the command, this fails the whole transaction, so that pcall() cannot hide the refusal. The transaction
 * then refers to `failure`. `c` is NULL for an unknown command, whose error the script may catch. */
bool script_update_admit(const struct update_script *script, const struct command *c, uint32_t argc,
                         const struct slice *argv, char failure[SCRIPT_UPDATE_FAILURE]);

#endif

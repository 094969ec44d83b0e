/* Finds the stored scripts that a command names, and encodes the command for a leader. Used by workers; nothing blocks.
 *
 * In a request to a leader, each SHA-1 of EVALSHA and SCRIPT EXISTS becomes one of these:
 *
 *   a reference of the catalog   the script exists, even if it has not reached the leader yet
 *   40 hex digits                only the rows in which releases before 0.3.0 stored scripts can have it
 *   an empty string              it does not exist
 *
 * The name in FCALL becomes an empty string if there is no such function. Otherwise the timestamp of its library and the length
 * of the library's name precede it as varints, and then that name. The leader runs this version or a later one. */
#ifndef CLOCKWISE_WORKERS_DATABASE_SCRIPTS_REQUEST_H
#define CLOCKWISE_WORKERS_DATABASE_SCRIPTS_REQUEST_H

#include "workers/client/call.h"

/* In a transaction, does the client's worker run the command, after the leader's part? */
bool scripts_runs_locally(const struct call *call);

/* What the earlier commands of a transaction will do to the catalog, if the transaction commits. All zero at first. The caller
 * frees `added`. */
struct scripts_overlay {
    struct catalog *added;
    bool flushed;
};

/* Add the command's effect. 0 or -ERR_NOMEM. */
int scripts_foresee(const struct call *call, struct scripts_overlay *overlay);

/* Like data_request_add_command(). */
int scripts_encode(const struct call *call, const struct scripts_overlay *overlay,
                   struct buf *request);

/* The script with this SHA-1 in hex, or this text, if it exists in the connection's database. */
const struct catalog_script *scripts_find(const struct call *call, struct slice hex);
const struct catalog_script *scripts_find_text(const struct call *call, struct slice text);

/* Does the command name a script that scripts_find() does not find, or an unknown function? */
bool scripts_names_unknown(const struct call *call);

/* Can the connection's database still have scripts in its rows? */
bool scripts_may_be_in_rows(const struct call *call);

/* Is it an EVAL whose script is to be cached, provided that it compiles? */
bool scripts_is_cacheable(const struct call *call);

/* script_check_short() without a reply. */
bool scripts_compiles(const struct call *call, struct slice text);

struct catalog_name scripts_name_of(struct slice text);

/* For SCRIPT FLUSH: are its arguments valid, and which databases may the user flush? */
bool scripts_flush_is_valid(const struct call *call);
uint32_t scripts_flush_scope(const struct call *call);

/* The database that a SCRIPT LOAD counts for. A connection starts in database 0 even if its user may not use that, and could
 * never flush it. It is then the user's first database. */
uint32_t scripts_loader(const struct call *call);

#endif

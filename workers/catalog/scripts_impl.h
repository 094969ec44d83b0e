/* What the files that implement workers/client/scripts.h share. */
#ifndef CLOCKWISE_WORKERS_CATALOG_SCRIPTS_IMPL_H
#define CLOCKWISE_WORKERS_CATALOG_SCRIPTS_IMPL_H

#include "workers/client/scripts.h"

/* scripts_request.c. */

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

/* scripts_sync.c. */

/* Like call_wait(), for a step that is not the command's end. Replies leave in order, so all later ones wait for it. */
uint64_t scripts_begin_step(const struct call *call, pending_answer_fn *answer);
enum call_result scripts_await_steps(struct call *call);

/* Start a sync as a step. */
void scripts_begin_sync(const struct call *call, enum catalog_scope scope);

/* Sync with the cluster, unless that has happened since the command arrived. It replies nothing. */
enum call_result scripts_sync(struct call *call);

/* The same before a change. It also waits for the connection's earlier commands. */
enum call_result scripts_prepare_change(struct call *call);

/* Reply OK, or this string, after a sync with the cluster. */
enum call_result scripts_confirm(struct call *call);
enum call_result scripts_confirm_with(struct call *call, struct slice text);

/* cmd_function.c: load a library from a backup. */
enum call_result scripts_restore_library(struct call *call, struct slice code);

/* cmd_script.c. */

/* Reply the error of catalog_add(). */
enum call_result scripts_refuse(struct call *call, struct slice text, int error);

#endif

/* How a command waits for a sync of the catalog (core/catalog/catalog_sync.h), or for a change of users or libraries. A function that returns CALL_AGAIN has stalled
 * the connection, and must be called again. */
#ifndef CLOCKWISE_WORKERS_CLIENT_CATALOG_WAIT_H
#define CLOCKWISE_WORKERS_CLIENT_CATALOG_WAIT_H

#include "workers/client/call.h"

/* Like call_wait(), for a step that is not the command's end. Replies leave in order, so all later ones wait for it. */
uint64_t catalog_wait_begin_step(const struct call *call, pending_answer_fn *answer);
enum call_result catalog_wait_for_steps(struct call *call);

/* Start a sync as a step. */
void catalog_wait_begin_sync(const struct call *call, enum catalog_scope scope);

/* Sync with the cluster, unless that has happened since the command arrived. It replies nothing. */
enum call_result catalog_wait_sync(struct call *call);

/* The same, but only if this worker has never synced. Its node may have missed changes while it was down. */
enum call_result catalog_wait_first_sync(struct call *call);

/* Sync before a change. It also waits for the connection's earlier commands. */
enum call_result catalog_wait_prepare_change(struct call *call);

/* Reply OK or a string after a sync with the cluster. */
enum call_result catalog_wait_confirm(struct call *call);
enum call_result catalog_wait_confirm_with(struct call *call, struct slice text);

/* The first byte of the request for a change. */
enum catalog_subject {
    SUBJECT_USERS = 'u',    /* workers/acl/acl_edit.h */
    SUBJECT_LIBRARIES = 'l' /* workers/catalog/functions_install.h */
};

/* Before catalog_wait_change(). It only waits for the connection's earlier commands. */
enum call_result catalog_wait_prepare_request(struct call *call);

/* Send a request, and free it. `rc` is the result of encoding it. The reply is the change's count or error, or else `text`, or OK
 * if that is empty. The connection's later commands wait for it. */
enum call_result catalog_wait_change(struct call *call, struct buf *request, int rc,
                                     struct slice text);

/* The same as a step, which replies only an error. conn->scripts.change gets the outcome, and the caller resets it. */
enum call_result catalog_wait_change_step(struct call *call, struct buf *request, int rc);

/* For an answer function: reply the outcome of a change, as catalog_wait_change() does. p->index has its text. */
pending_answer_fn catalog_wait_answer_change;

#endif

/* Requests that a coordinator of the available database executes (core/available/update). Used by workers; nothing blocks. */
#ifndef CLOCKWISE_WORKERS_DATABASE_UPDATE_H
#define CLOCKWISE_WORKERS_DATABASE_UPDATE_H

#include "workers/client/call.h"

/* Send the request in clients->request to the key's coordinator, as call_put_indexed() does, and empty
 * that buffer. `encoded` is the result of the encoding. The answer's context is the reply. */
enum call_result database_update_send(struct call *call, struct slice key, int encoded,
                                      pending_answer_fn *answer, int64_t arg0, struct buf *index);

/* Pass on the reply of a command that the coordinator has executed. */
pending_answer_fn database_update_answer;

#endif

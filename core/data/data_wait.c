/* Blocking commands: what they wait for. Pure. */
#include "base/check.h"
#include "base/err.h"
#include "core/data/data_call.h"
#include "core/data/data_request.h"

void data_call_wait(struct data_call *call, enum data_type type, uint32_t first_key, uint32_t keys,
                    int64_t timeout_ms)
{
    struct data_txn *txn = call->txn;
    struct data_wait *wait = txn->wait;

    ASSERT(type != DATA_NONE && keys > 0 && first_key + keys <= call->argc && timeout_ms >= 0);
    if (wait == NULL)
        return;
    wait->type = type;
    wait->timeout_ms = (uint64_t)timeout_ms;
    /* The ids depend on the seed, which only the first write of a database fixes. */
    if (txn->state.revision == 0)
        data_txn_revision(txn);
    for (uint32_t i = first_key; i < first_key + keys; i++) {
        struct hash128 id = hash128_seed(call->argv[i].data, call->argv[i].len, txn->state.seed);

        if (buf_append(&wait->keys, &id, sizeof id) != 0)
            data_txn_fail(txn, -ERR_NOMEM);
    }
}

void data_call_wait_as(struct data_call *call, const struct slice *argv)
{
    struct data_wait *wait = call->txn->wait;

    if (wait != NULL &&
        (data_request_begin(&wait->request, DATA_REQUEST_COMMAND, call->reply->protocol, 0) != 0 ||
         data_request_add_command(&wait->request, call->argc, argv) != 0))
        data_txn_fail(call->txn, -ERR_NOMEM);
}

void data_call_wait_needs_keys(struct data_call *call)
{
    if (call->txn->wait != NULL)
        call->txn->wait->needs_keys = true;
}

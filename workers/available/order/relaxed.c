/* The setting `relaxed`. See relaxed.h. Only the client's worker checks it. */
#include "workers/available/order/relaxed.h"

#include "core/available/update/update.h"
#include "workers/linearizable/database/database.h"
#include "workers/script/script_update.h"

#include <stdio.h>

const char *relaxed_advice(const struct engine *e, const struct slice *key)
{
    if (!e->is_relaxed(e->arg, key))
        return ". Or set relaxed = yes, which is unsafe for locks";
    if (key != NULL && coord_check_mergeable(e->coord, *key) != 0)
        return ". relaxed = yes needs mergeable_types = yes";
    return NULL;
}

const char *relaxed_refusal(const struct call *call, char text[CALL_ERROR_SIZE])
{
    const struct command *c = call->command;
    const char *why = "database 0 is not linearizable", *advice = "";

    if (c->key_flags & KEY_RELAXED || c->flags & CMD_SCRIPT) {
        uint32_t key = command_next_key(c, call->argc, call->argv, 0);

        advice = relaxed_advice(call->engine, key != 0 ? &call->argv[key] : NULL);
        if (advice == NULL && key != 0 && command_next_key(c, call->argc, call->argv, key) == 0)
            return NULL;
    }
    if (advice == NULL)
        why = "a script in database 0 must declare exactly one key";
    snprintf(text, CALL_ERROR_SIZE, "ERR %.*s is not supported: %s; %s%s",
             call_printable(call->argv[0], 32), call->argv[0].data, why,
             database_advice(call->engine), advice != NULL ? advice : "");
    return text;
}

bool relaxed_offers(const struct call *call)
{
    return call->command->flags & CMD_SCRIPT ||
           script_update_offers(call->command, call->argc, call->argv);
}

int relaxed_encode_script(const struct call *call, const struct scripts_overlay *overlay)
{
    struct buf *request = &call->clients->request, command = {0};
    int rc = scripts_encode(call, overlay, &command);

    rc = rc != 0 ? rc : buf_append_varint(request, 3);
    rc = rc != 0 ? rc : buf_append_string(request, slice_str(UPDATE_SCRIPT));
    rc = rc != 0 ? rc : database_add_rules(call);
    rc = rc != 0 ? rc : buf_append_string(request, buf_slice(&command));
    buf_free(&command);
    return rc;
}

/* What a script may call in the available database. See script_update.h. */
#include "workers/script/script_update.h"

#include "base/err.h"
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/data/data_script.h"

#include <stdio.h>

bool script_update_offers(const struct command *c, uint32_t argc, const struct slice *argv)
{
    /* The available database has no revisions and no leases. */
    for (uint32_t i = 3; c->flags & CMD_SET_OPTIONS && i < argc; i++) {
        if (data_call_is(argv[i], "ifrev") || data_call_is(argv[i], "lease"))
            return false;
        i += data_call_is(argv[i], "ifeq") || data_call_is(argv[i], "ifne");
    }
    return c->flags & (CMD_MERGEABLE | CMD_IN_UPDATE) || c->key_flags & KEY_RELAXED;
}

static const char *refusal(struct slice key, const struct command *c, uint32_t argc,
                           const struct slice *argv)
{
    if (c->flags & CMD_SET_OPTIONS && !script_update_offers(c, argc, argv))
        return "cannot use IFREV or LEASE";
    if (!script_update_offers(c, argc, argv))
        return command_uses_keys(c) || c->flags & (CMD_DATA | CMD_PUBLISHES | CMD_SELECTS)
                   ? "cannot call it"
                   : NULL;
    for (uint32_t i = 0; (i = command_next_key(c, argc, argv, i)) != 0;)
        if (!slice_equal(argv[i], key))
            return "can use only its one declared key";
    return NULL;
}

bool script_update_admit(const struct update_script *script, const struct command *c, uint32_t argc,
                         const struct slice *argv, char failure[SCRIPT_UPDATE_FAILURE])
{
    const char *why =
        c != NULL && command_arity_ok(c, argc) ? refusal(script->key, c, argc, argv) : NULL;
    char title[COMMAND_NAME_SIZE];

    if (why == NULL)
        return true;
    snprintf(failure, SCRIPT_UPDATE_FAILURE,
             "ERR %s is not supported: a script in database 0 %s; nothing was changed. Run it in "
             "database 1",
             command_title(c, title), why);
    data_script_fail(script->txn, -ERR_DENIED, failure);
    return false;
}

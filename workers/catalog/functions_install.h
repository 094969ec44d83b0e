/* Changes the libraries in a worker's replica of the catalog, by Valkey's rules for conflicts. */
#ifndef CLOCKWISE_WORKERS_CATALOG_FUNCTIONS_INSTALL_H
#define CLOCKWISE_WORKERS_CATALOG_FUNCTIONS_INSTALL_H

#include "core/catalog/catalog_library.h"
#include "workers/client/call.h"

enum functions_policy {
    FUNCTIONS_CREATE, /* FUNCTION LOAD; it differs from the next only in an error's text */
    FUNCTIONS_APPEND,
    FUNCTIONS_REPLACE,
    FUNCTIONS_FLUSH,
    FUNCTIONS_OVERRIDE /* from a backup: replace, and shadow the functions of other libraries */
};

/* A cluster client sends each change to every master, and all of them share the catalog. So for such a client, a change that
 * is already made succeeds. */
bool functions_install_is_repeatable(const struct conn *conn);

/* `libraries` is the result of workers/script/script_load.h. On false, `error` has the reply, and nothing has changed unless
 * memory ran out. */
bool functions_install(const struct conn *conn, struct slice libraries,
                       enum functions_policy policy, char error[CALL_ERROR_SIZE]);

#endif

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

/* `libraries` is the result of workers/script/script_load.h. On false, `error` has the reply, and nothing has changed unless
 * memory ran out. */
bool functions_install(const struct engine *e, struct slice libraries, enum functions_policy policy,
                       char error[CALL_ERROR_SIZE]);

#endif

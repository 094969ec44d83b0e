/* The new libraries first go into a catalog of their own, which indexes them. See functions_install.h. */
#include "workers/catalog/functions_install.h"

#include "base/rand.h"
#include "base/varint.h"
#include "workers/client/conn.h"
#include "workers/script/script_load.h"

#include <stdio.h>

#define NO_MEMORY "ERR out of memory"

struct install {
    struct catalog *current, *incoming;
    enum functions_policy policy;
    bool repeatable;
    char *error;
};

static bool fail(const struct install *in, const char *error)
{
    snprintf(in->error, CALL_ERROR_SIZE, "%s", error);
    return false;
}

static bool fail_exists(const struct install *in, const char *what, struct slice name, bool quoted)
{
    snprintf(in->error, CALL_ERROR_SIZE,
             quoted ? "ERR %s '%.*s' already exists" : "ERR %s %.*s already exists", what,
             call_shown(name), (const char *)name.data);
    return false;
}

static struct slice value_in(const struct catalog *c, struct slice name)
{
    return catalog_register_value(c, CATALOG_LIBRARY, name);
}

/* A current library that is about to be replaced gives up its functions. */
static bool check_functions(const struct install *in, const struct catalog *c, struct slice value)
{
    struct slice rest = catalog_library_of(value).functions;

    for (struct catalog_function f, other; catalog_library_take_function(&rest, &f);) {
        const struct catalog_register *owner = catalog_library_find(c, f.name, &other);

        if (owner != NULL && (c == in->incoming || value_in(in->incoming, owner->name).len == 0))
            return fail_exists(in, "Function", f.name, false);
    }
    return true;
}

static bool stage(const struct install *in, struct slice libraries)
{
    for (struct slice name, value; libraries.len > 0 && varint_take_string(&libraries, &name) &&
                                   varint_take_string(&libraries, &value);) {
        if (catalog_library_total_functions(in->incoming) + catalog_library_count_functions(value) >
            CATALOG_FUNCTIONS_MAX)
            return fail(in, SCRIPT_LOAD_FULL);
        if (value_in(in->incoming, name).len > 0)
            return fail_exists(in, "Library", name, true);
        if (!check_functions(in, in->incoming, value))
            return false;
        if (catalog_register_set(in->incoming, CATALOG_LIBRARY, name, value, 0) != 0)
            return fail(in, NO_MEMORY);
    }
    return true;
}

static bool check_conflicts(const struct install *in)
{
    const struct catalog_register *r;

    if (in->policy == FUNCTIONS_FLUSH || in->policy == FUNCTIONS_OVERRIDE)
        return true;
    for (uint64_t at = 0;
         (r = catalog_register_next(in->incoming, CATALOG_LIBRARY, &at)) != NULL;) {
        struct slice old = catalog_library_of(value_in(in->current, r->name)).code;
        bool repeated = in->repeatable && slice_equal(old, catalog_library_of(r->value).code);

        if (in->policy != FUNCTIONS_REPLACE && old.len > 0 && !repeated)
            return fail_exists(in, "Library", r->name, in->policy == FUNCTIONS_CREATE);
        if (!check_functions(in, in->current, r->value))
            return false;
    }
    return true;
}

static bool check_limits(const struct install *in)
{
    struct catalog_usage usage = catalog_register_usage(in->current, CATALOG_LIBRARY);
    bool keeps = in->policy != FUNCTIONS_FLUSH;
    size_t bytes = keeps ? usage.value_bytes : 0;
    size_t functions = keeps ? catalog_library_total_functions(in->current) : 0;
    const struct catalog_register *r;

    for (uint64_t at = 0;
         (r = catalog_register_next(in->incoming, CATALOG_LIBRARY, &at)) != NULL;) {
        struct slice old = keeps ? value_in(in->current, r->name) : slice_str("");

        bytes += r->value.len - old.len;
        functions +=
            catalog_library_count_functions(r->value) - catalog_library_count_functions(old);
        if (catalog_register_find(in->current, CATALOG_LIBRARY, r->name) == NULL &&
            ++usage.registers > CATALOG_REGISTERS_MAX)
            return fail(in, "OOM the cluster has used its million library names: reuse a name");
    }
    return (bytes <= CATALOG_LIBRARY_BYTES && functions <= CATALOG_FUNCTIONS_MAX) ||
           fail(in, SCRIPT_LOAD_FULL);
}

/* The deletions come last, so that other replicas never lack a function that only changes its library. */
static bool commit(const struct install *in, uint64_t wall_ms)
{
    const struct catalog_register *r;
    uint64_t head = catalog_head(in->current), at = 0;
    int rc = 0;

    while (rc == 0 && (r = catalog_register_next(in->incoming, CATALOG_LIBRARY, &at)) != NULL)
        rc = catalog_register_set(in->current, CATALOG_LIBRARY, r->name, r->value, wall_ms);
    for (at = 0; rc == 0 && in->policy == FUNCTIONS_FLUSH &&
                 (r = catalog_register_next(in->current, CATALOG_LIBRARY, &at)) != NULL &&
                 at <= head;)
        if (r->value.len > 0)
            rc =
                catalog_register_set(in->current, CATALOG_LIBRARY, r->name, slice_str(""), wall_ms);
    return rc == 0 || fail(in, NO_MEMORY "; some libraries may have changed");
}

bool functions_install_is_repeatable(const struct conn *conn)
{
    return conn->port == CLIENTS_WORKER || conn->knows_nodes;
}

bool functions_install(const struct conn *conn, struct slice libraries,
                       enum functions_policy policy, char error[CALL_ERROR_SIZE])
{
    const struct engine *e = conn->clients->engine;
    const struct install in = {e->scripts.catalog, catalog_new(rand_id(), NULL, NULL), policy,
                               functions_install_is_repeatable(conn), error};

    error[0] = '\0';
    if (in.incoming == NULL)
        return fail(&in, NO_MEMORY);
    bool done = stage(&in, libraries) && check_conflicts(&in) && check_limits(&in) &&
                commit(&in, e->wall_ms);

    catalog_free(in.incoming);
    return done;
}

/* The catalog's part of `clockwise backup` and `clockwise restore`. Runs in workers. docs/internals/backup-format.md lists the
 * commands. */
#include "workers/catalog/scripts_impl.h"

#include "core/catalog/catalog_library.h"

#define PAGE_BYTES ((size_t)1 << 20)

static void reply_page(const struct catalog *catalog, uint64_t position, struct resp_out *out)
{
    struct catalog_code code;
    uint64_t end = position;
    size_t count = 0;

    for (size_t bytes = 0; bytes < PAGE_BYTES && catalog_next_code(catalog, &end, &code); count++)
        bytes += CATALOG_LOADED_OVERHEAD + code.text.len;
    resp_array(out, 2 + 2 * count);
    resp_integer(out, end == catalog_head(catalog) ? 0 : (int64_t)end);
    resp_integer(out, catalog_flushed_databases(catalog));
    for (; count > 0 && catalog_next_code(catalog, &position, &code); count--) {
        resp_integer(out, code.kind);
        resp_bulk(out, code.text);
    }
}

enum call_result scripts_backup(struct call *call)
{
    int64_t cursor;

    if (!call_int64(call, 2, &cursor) || cursor < 0)
        return call_not_integer(call);
    if (cursor == 0 && catalog_wait_sync(call) == CALL_AGAIN)
        return CALL_AGAIN;
    reply_page(call->engine->scripts.catalog, (uint64_t)cursor, call_out(call));
    return CALL_DONE;
}

enum call_result scripts_restore(struct call *call)
{
    struct catalog *catalog = call->engine->scripts.catalog;

    if (call->argc == 4 && call_is(call, 2, "library"))
        return scripts_restore_library(call, call->argv[3]);
    if (call->argc == 3 && call_is(call, 2, "sync"))
        return catalog_wait_confirm(call);
    bool loaded = call_is(call, 2, "loaded"), row = call_is(call, 2, "row");

    if (call->argc != 4 || !(loaded || row || call_is(call, 2, "cached")))
        return call_syntax_error(call);
    /* A row does not say whether SCRIPT LOAD or EVAL has stored it, and there may be millions. They must leave room. */
    loaded |= row && catalog_loaded_bytes(catalog) < CATALOG_LOADED_BYTES / 4;
    struct slice text = call->argv[3];
    struct catalog_name name = scripts_name_of(text);
    int rc = catalog_add(catalog, &name, text, loaded ? CATALOG_RESTORED : CATALOG_CACHED,
                         call->engine->wall_ms);

    return rc == 0 ? cmd_ok(call) : scripts_refuse(call, text, rc);
}

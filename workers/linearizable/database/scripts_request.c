/* Which scripts a command names, adds and removes, and how a request names them to the leader. Runs in workers. */
#include "workers/linearizable/database/scripts_request.h"

#include "base/err.h"
#include "base/mac.h"
#include "base/rand.h"
#include "core/catalog/catalog_library.h"
#include "core/linearizable/data/data_request.h"
#include "workers/linearizable/database/database.h"
#include "workers/script/script_check.h"

static bool is_subcommand(const struct call *call, const char *name)
{
    return !(call->command->flags & CMD_NUMKEYS_AT_2) && call_is(call, 1, name);
}

/* The arguments from `first` to before `end` are SHA-1s. */
struct names {
    uint32_t first, end;
};

static struct names names_of(const struct call *call)
{
    if (call->command->flags & CMD_BY_SHA)
        return (struct names){1, 2};
    return is_subcommand(call, "exists") ? (struct names){2, call->argc} : (struct names){0, 0};
}

/* Unlike number_parse_hex(), it ignores case and has no branch on a digit. Each EVALSHA comes here. */
static bool parse_name(struct slice hex, struct catalog_name *name)
{
    static const uint8_t digits[256] = {
        ['0'] = 0x10, ['1'] = 0x11, ['2'] = 0x12, ['3'] = 0x13, ['4'] = 0x14, ['5'] = 0x15,
        ['6'] = 0x16, ['7'] = 0x17, ['8'] = 0x18, ['9'] = 0x19, ['a'] = 0x1a, ['b'] = 0x1b,
        ['c'] = 0x1c, ['d'] = 0x1d, ['e'] = 0x1e, ['f'] = 0x1f, ['A'] = 0x1a, ['B'] = 0x1b,
        ['C'] = 0x1c, ['D'] = 0x1d, ['E'] = 0x1e, ['F'] = 0x1f};
    unsigned valid = 0x10;

    if (hex.len != 2 * sizeof name->b)
        return false;
    for (size_t i = 0; i < sizeof name->b; i++) {
        unsigned high = digits[hex.data[2 * i]], low = digits[hex.data[2 * i + 1]];

        valid &= high & low;
        name->b[i] = (uint8_t)(high << 4 | (low & 0xf));
    }
    return valid != 0;
}

static const struct catalog_script *find_in(const struct catalog *catalog, struct slice hex)
{
    struct catalog_name name;

    return catalog != NULL && parse_name(hex, &name) ? catalog_find(catalog, &name) : NULL;
}

/* A lookup that succeeds counts as a use. */
static const struct catalog_script *use_if_live(const struct call *call,
                                                const struct catalog_script *script)
{
    struct catalog *catalog = call->engine->scripts.catalog;

    if (script == NULL || !catalog_is_live(catalog, &script->reference, call->conn->database))
        return NULL;
    catalog_touch(catalog, script, call->engine->wall_ms);
    return script;
}

const struct catalog_script *scripts_find(const struct call *call, struct slice hex)
{
    return use_if_live(call, find_in(call->engine->scripts.catalog, hex));
}

const struct catalog_script *scripts_find_text(const struct call *call, struct slice text)
{
    return use_if_live(call, catalog_find_text(call->engine->scripts.catalog, text));
}

static bool calls_function(const struct call *call)
{
    return call->command->key_flags & KEY_VIA_FUNCTION;
}

static const struct catalog_register *find_library(const struct call *call)
{
    const struct catalog *catalog = call->engine->scripts.catalog;
    struct catalog_function f;

    return catalog_library_find(catalog, call->argv[1], &f);
}

bool scripts_names_unknown(const struct call *call)
{
    struct names names = names_of(call);

    if (calls_function(call))
        return find_library(call) == NULL;
    for (uint32_t i = names.first; i < names.end; i++)
        if (scripts_find(call, call->argv[i]) == NULL)
            return true;
    return false;
}

bool scripts_may_be_in_rows(const struct call *call)
{
    return database_is_linearizable(call->conn) &&
           !(catalog_flushed_databases(call->engine->scripts.catalog) >> call->conn->database & 1);
}

bool scripts_is_cacheable(const struct call *call)
{
    int64_t keys;

    return (call->command->flags & (CMD_NUMKEYS_AT_2 | CMD_BY_SHA)) == CMD_NUMKEYS_AT_2 &&
           !calls_function(call) && call->argv[1].len <= CATALOG_TEXT_MAX &&
           call_int64(call, 2, &keys) && keys >= 0 && keys <= call->argc - 3;
}

bool scripts_compiles(const struct call *call, struct slice text)
{
    resp_clear(&call->clients->discard);
    return script_check_short(call->engine, text, &call->clients->discard);
}

struct catalog_name scripts_name_of(struct slice text)
{
    struct catalog_name name;

    mac_sha1(text, NULL, NULL, name.b);
    return name;
}

bool scripts_flush_is_valid(const struct call *call)
{
    return call->argc == 2 ||
           (call->argc == 3 && (call_is(call, 2, "sync") || call_is(call, 2, "async")));
}

/* The databases of those rules of the user that allow this command. */
static uint32_t permitted_databases(const struct call *call)
{
    const struct acl_user *user = call->conn->user;
    uint64_t databases = 0;

    for (uint32_t i = 0; i <= user->selector_count; i++) {
        const struct acl_user *rules = acl_user_rule_set(user, i);

        if (acl_check_rule_set(rules, call->conn->database, call->command, call->argc, call->argv,
                               &(uint32_t){0}) == ACL_ALLOWED)
            databases |= rules->databases;
    }
    return databases & CATALOG_ALL_DATABASES;
}

uint32_t scripts_flush_scope(const struct call *call)
{
    /* The flush would remove the scripts of the cluster that this data centre is about to join. */
    return call->engine->view->datacenters[0].state == DATACENTER_WAITING
               ? 0
               : permitted_databases(call);
}

uint32_t scripts_loader(const struct call *call)
{
    uint32_t permitted = permitted_databases(call), selected = call->conn->database;

    return permitted == 0 || permitted >> selected & 1 ? selected
                                                       : (uint32_t)__builtin_ctz(permitted);
}

/* Transactions. */

bool scripts_runs_locally(const struct call *call)
{
    return engine_has_ring(call->engine) &&
           (is_subcommand(call, "load") || is_subcommand(call, "flush"));
}

/* A long script counts as valid. If it is not, an EVALSHA in the same transaction gets the compiler's error. */
static int foresee_addition(const struct call *call, struct slice text,
                            struct scripts_overlay *overlay)
{
    if (text.len > CATALOG_TEXT_MAX || (!overlay->flushed && scripts_find_text(call, text) != NULL))
        return 0;
    if (overlay->added == NULL && (overlay->added = catalog_new(rand_id(), NULL, NULL)) == NULL)
        return -ERR_NOMEM;
    if (catalog_find_text(overlay->added, text) != NULL ||
        (text.len <= SCRIPT_CHECK_SHORT && !scripts_compiles(call, text)))
        return 0;
    struct catalog_name name = scripts_name_of(text);
    int rc = catalog_add(overlay->added, &name, text, CATALOG_LOADED, 0);

    return rc == -ERR_LIMIT ? 0 : rc;
}

int scripts_foresee(const struct call *call, struct scripts_overlay *overlay)
{
    if (!engine_has_ring(call->engine))
        return 0;
    if (scripts_is_cacheable(call))
        return foresee_addition(call, call->argv[1], overlay);
    if (is_subcommand(call, "load"))
        return foresee_addition(call, call->argv[2], overlay);
    if (is_subcommand(call, "flush") && scripts_flush_is_valid(call) &&
        scripts_flush_scope(call) >> call->conn->database & 1) {
        catalog_free(overlay->added);
        *overlay = (struct scripts_overlay){.flushed = true};
    }
    return 0;
}

/* Requests. */

/* A client must not be able to pass a reference of its own making. */
static struct slice resolve(const struct call *call, const struct scripts_overlay *overlay,
                            struct slice hex, uint8_t bytes[CATALOG_REFERENCE_BYTES])
{
    if (hex.len != (size_t)2 * CATALOG_NAME_BYTES)
        return slice_str("");
    if (!engine_has_ring(call->engine))
        return hex;
    const struct catalog_script *script = find_in(overlay->added, hex);

    if (script == NULL && !overlay->flushed)
        script = scripts_find(call, hex);
    if (script != NULL)
        return catalog_pack_reference(&script->reference, bytes);
    return !overlay->flushed && scripts_may_be_in_rows(call) ? hex : slice_str("");
}

static int encode_function_call(const struct call *call, struct buf *request)
{
    const struct catalog_register *library = find_library(call);
    uint8_t name[2 * (VARINT_MAX + CATALOG_REGISTER_NAME_MAX)];
    struct slice resolved = slice_str("");
    int rc = buf_append_varint(request, call->argc);

    if (library != NULL) {
        uint8_t *end = varint_store_string(varint_store(name, library->timestamp), library->name);

        memcpy(end, call->argv[1].data, call->argv[1].len);
        resolved = slice_of(name, (size_t)(end - name) + call->argv[1].len);
    }
    for (uint32_t i = 0; rc == 0 && i < call->argc; i++)
        rc = buf_append_string(request, i == 1 ? resolved : call->argv[i]);
    return rc;
}

int scripts_encode(const struct call *call, const struct scripts_overlay *overlay,
                   struct buf *request)
{
    struct names names = names_of(call);
    uint32_t i = 0;

    if (calls_function(call))
        return encode_function_call(call, request);
    if (names.end == 0)
        return data_request_add_command(request, call->argc, call->argv);
    const struct catalog_script *added =
        call->command->flags & CMD_BY_SHA ? find_in(overlay->added, call->argv[1]) : NULL;
    int rc = buf_append_varint(request, call->argc);

    /* No catalog has the script before the commit, so the command becomes an EVAL. */
    if (rc == 0 && added != NULL) {
        rc = buf_append_string(request,
                               slice_str(call->command->flags & CMD_READONLY ? "eval_ro" : "eval"));
        rc = rc != 0 ? rc : buf_append_string(request, added->text);
        i = 2;
    }
    for (uint8_t bytes[CATALOG_REFERENCE_BYTES]; rc == 0 && i < call->argc; i++)
        rc = buf_append_string(request, i >= names.first && i < names.end
                                            ? resolve(call, overlay, call->argv[i], bytes)
                                            : call->argv[i]);
    return rc;
}

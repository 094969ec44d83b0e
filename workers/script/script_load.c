/* See script_load.h. */
#include "workers/script/script_load.h"

#include "base/clock.h"
#include "base/err.h"
#include "core/catalog/catalog_library.h"
#include "core/linearizable/data/rdb_string.h"
#include "workers/script/script_shebang.h"
#include "workers/script/script_vm.h"

/* Valkey's limit. It counts CPU time here, so that a busy machine rejects no library. The compiler gets a microsecond more
 * for each byte. */
#define LOAD_US 500000

#define PRERELEASE_OPCODE 246

static_assert(CATALOG_LIBRARY_BYTES >> 20 == 32 && CATALOG_FUNCTIONS_MAX / 1000 == 100 &&
                  CATALOG_TEXT_MAX >> 20 == 8 && CATALOG_REGISTER_NAME_MAX >> 10 == 1,
              "the errors name these limits");

struct budget {
    const struct script_load *load;
    uint64_t cpu_until_us, next_check_us;
};

/* Reading the CPU time is a system call. */
static bool is_spent(void *arg)
{
    struct budget *b = arg;
    uint64_t now_us = clock_mono_us();

    if (now_us < b->next_check_us)
        return false;
    b->next_check_us = now_us + 1000;
    return now_us > *b->load->deadline_us || clock_thread_cpu_us() > b->cpu_until_us;
}

static bool fail(const struct script_load *load, const char *error)
{
    resp_error(load->error, error);
    return false;
}

static bool list_functions(const struct script_load *load, struct slice body, struct buf *value)
{
    struct budget budget = {load, clock_thread_cpu_us() + LOAD_US + body.len, 0};
    const struct script_env env = {.arg = &budget, .must_pause = is_spent, .memory = load->memory};
    enum script_end end = script_vm_list_functions(&env, body, value, load->error);

    if (end == SCRIPT_REPLIED)
        return resp_len(load->error) == 0 && !load->error->failed;
    return fail(load, end == SCRIPT_STOPPED ? SCRIPT_LIBRARY_FAILED "ERR FUNCTION LOAD timeout"
                                            : SCRIPT_TOO_BIG);
}

bool script_load_code(const struct script_load *load, struct slice code)
{
    struct buf value = {.limit = CATALOG_TEXT_MAX};
    struct slice name, body = code;
    bool valid = script_shebang_take_library(&body, &name, load->error) &&
                 (buf_append_string(&value, code) == 0 || fail(load, SCRIPT_LIBRARY_TOO_BIG)) &&
                 list_functions(load, body, &value);

    if (valid && (buf_append_string(load->libraries, name) != 0 ||
                  buf_append_string(load->libraries, buf_slice(&value)) != 0))
        valid = fail(load, "ERR out of memory");
    buf_free(&value);
    return valid;
}

bool script_load_payload(const struct script_load *load, struct slice payload)
{
    for (struct slice opcode; slice_take(&payload, 1, &opcode);) {
        struct buf code = {0};

        if (opcode.data[0] != SCRIPT_LOAD_OPCODE)
            return fail(load, opcode.data[0] == PRERELEASE_OPCODE
                                  ? "ERR Pre-GA function format not supported"
                                  : "ERR given type is not a function");
        /* This only bounds the memory. The exact limit depends on the libraries that exist. */
        if (buf_len(load->libraries) > 2 * CATALOG_LIBRARY_BYTES)
            return fail(load, SCRIPT_LOAD_FULL);
        int rc = rdb_read_string(&payload, &code);
        bool valid = rc == 0 ? script_load_code(load, buf_slice(&code))
                             : fail(load, rc == -ERR_LIMIT ? SCRIPT_LIBRARY_TOO_BIG
                                                           : "ERR Failed loading library payload");

        buf_free(&code);
        if (!valid)
            return false;
    }
    return true;
}

/* Fuzz target: scripts, and the parsers that scripts can call. The first byte selects a script. The rest
 * is its two arguments, separated by the first newline. Every request must end with one reply, and a
 * request that fails must have no effects. */
#include "core/linearizable/group/group_set.h"
#include "tests/unit/kit/data_kit.h"
#include "workers/commands/cmd.h"
#include "workers/pubsub/pubsub.h"
#include "workers/script/script_runner.h"
#include "workers/table/command.h"

#include <poll.h>
#include <sys/eventfd.h>

static int wake_fd;

static const char *const scripts[] = {
    NULL, /* the first argument is the script */
    "return {cmsgpack.unpack(ARGV[1])}",
    "return cmsgpack.pack(cmsgpack.unpack(ARGV[1]))",
    "return {cmsgpack.unpack_limit(ARGV[2], 3, tonumber(ARGV[1]))}",
    "return cjson.encode(cjson.decode(ARGV[1]))",
    "return {struct.size(ARGV[1]), struct.unpack(ARGV[1], ARGV[2])}",
    "return struct.pack(ARGV[1], struct.unpack(ARGV[1], ARGV[2]))",
    "return struct.pack(ARGV[1], ARGV[2], -1, 1e300, ARGV[2], 0/0)",
    "return {string.find(ARGV[2], ARGV[1])}",
    "return {string.gsub(ARGV[2], ARGV[1], ARGV[2])}",
    "local t = {} for a, b in string.gmatch(ARGV[2], ARGV[1]) do t[#t + 1] = {a, b} end return t",
    "return redis.pcall(unpack(cjson.decode(ARGV[1])))",
};

/* There is no group set. scripts/fuzz.mk links this in place of the real function. */
void __wrap_group_set_expect_pause(struct group_set *s); /* NOLINT(bugprone-reserved-identifier) */
void __wrap_group_set_expect_pause(struct group_set *s)  /* NOLINT(bugprone-reserved-identifier) */
{
    (void)s;
}

/* Each input gets its own, because the leak checker cannot read the guard page of a runner's stack. */
static struct script_runner *new_runner(void)
{
    static struct engine engine = {.conf = {.script_timeout_ms = 20,
                                            .script_memory = 4 << 20,
                                            .data.request_memory = 16u << 20}};

    if (engine.pubsub == NULL) {
        command_setup();
        engine.scripts.catalog = catalog_new(1, NULL, NULL);
        engine.script_info = cmd_info_in_script;
        wake_fd = eventfd(0, EFD_NONBLOCK);
        engine.pubsub = pubsub_new(&(struct pubsub_clients){0}, 1);
    }
    return script_runner_new(&engine, wake_fd);
}

static void encode(struct buf *request, const uint8_t *data, size_t size)
{
    const char *script = scripts[data[0] % (sizeof scripts / sizeof *scripts)];
    const uint8_t *end = data + size, *newline = memchr(data + 1, '\n', size - 1);
    struct slice first = slice_of(data + 1, (size_t)((newline != NULL ? newline : end) - data - 1));
    struct slice second =
        newline != NULL ? slice_of(newline + 1, (size_t)(end - newline - 1)) : slice_str("");
    const struct slice argv[] = {slice_str("EVAL"), script != NULL ? slice_str(script) : first,
                                 slice_str("0"), first, second};

    ASSERT(buf_append(request, "", 1) == 0); /* no ACL rules */
    ASSERT(data_request_begin(request, DATA_REQUEST_COMMAND, 2 + (data[0] >> 7), 0) == 0);
    ASSERT(data_request_add_command(request, 5, argv) == 0);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct buf request = {0}, effects = {0};
    struct resp_out reply;
    struct memory rows;

    if (size == 0)
        return 0;
    struct script_runner *runner = new_runner();

    ASSERT(runner != NULL);
    memory_init(&rows, 1000);
    resp_init(&reply);
    encode(&request, data, size);
    int rc = script_runner_start(runner, &rows.keyspace, &effects,
                                 slice_of(buf_head(&request), buf_len(&request)),
                                 GROUP_SCRIPT | GROUP_WRITE, &reply);

    while (rc == GROUP_SUSPENDED) {
        if (script_runner_due_ms(runner) > 0 &&
            poll(&(struct pollfd){wake_fd, POLLIN, 0}, 1, 1) > 0)
            eventfd_read(wake_fd, &(eventfd_t){0});
        rc = script_runner_resume(runner, false);
    }
    ASSERT(resp_len(&reply) > 0);
    ASSERT(rc == 0 || buf_len(&effects) == 0);
    script_runner_free(runner);
    memory_settle(&rows, rc == 0);
    memory_free(&rows);
    resp_free(&reply);
    buf_free(&request);
    buf_free(&effects);
    return 0;
}

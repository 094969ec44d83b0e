/* Scenes in which all syncs are slow. A read must be answered before a write that it cannot see, and after one that it sees. One
 * worker sends both, so the order of its replies decides. The requests are outside the histories. */
#include "tests/group/sharded.h"

#include "core/linearizable/data/data_shard.h"
#include "core/linearizable/shard/shard_client.h"

#include <stdarg.h>
#include <stdio.h>

#define SYNC_MS    80  /* a read across shards takes less, and no replica counts as slow yet */
#define ARRIVAL_MS 8   /* then all replicas have a write's entry */
#define FIELDS     160 /* a hash with so many is not inline */
#define REQUESTS   256
#define WORDS      (2 * FIELDS + 2)

struct request {
    char text[64];
    uint32_t place; /* among the replies, from 1; 0: it has none */
};

static struct {
    struct worker *worker;
    uint32_t database, count, replies;
    struct group_pipeline *connection; /* NULL: each request has its own */
    struct request requests[REQUESTS];
    const struct request *tracked; /* the last whose read was reported before its reply */
} scene;

/* A final @ stands for a value that needs several fragments. */
static void encode(char *text, uint32_t flags, struct buf *out)
{
    static uint8_t large[400 << 10];
    size_t slice_bytes = world.profile.slice_bytes;
    bool watches = strncmp(text, "WATCH ", 6) == 0, sharded = world_is_shard(scene.database);
    struct slice argv[WORDS];
    uint32_t argc = 0;

    while (text != NULL) {
        ASSERT(argc < WORDS);
        argv[argc++] = slice_str(strsep(&text, " "));
    }
    if (argc > 0 && slice_equal(argv[argc - 1], slice_str("@")))
        argv[argc - 1] = slice_of(large, slice_bytes != 0 ? slice_bytes : sizeof large);
    ASSERT(!(sharded && flags & GROUP_SCRIPT) || buf_append(out, "", 1) == 0);
    ASSERT(data_request_begin(out, watches ? DATA_REQUEST_WATCH : DATA_REQUEST_COMMAND, 2, 0) == 0);
    ASSERT(data_request_add_command(out, argc - watches, argv + watches) == 0);
    ASSERT(sharded || buf_append(out, (uint8_t[OP_TAG_BYTES]){0}, OP_TAG_BYTES) == 0);
}

__attribute__((format(printf, 2, 3))) static const struct request *submit(uint32_t flags,
                                                                          const char *format, ...)
{
    struct request *r = &scene.requests[scene.count];
    struct buf request = {0};
    char text[8192];
    va_list args;

    va_start(args, format);
    ASSERT((size_t)vsnprintf(text, sizeof text, format, args) < sizeof text);
    va_end(args);
    ASSERT(scene.count < REQUESTS);
    snprintf(r->text, sizeof r->text, "%.60s", text);
    LOG("early reads: %s", r->text);
    worker_enter(scene.worker);
    encode(text, flags, &request);
    ASSERT(
        group_set_route(scene.worker->set, scene.database,
                        scene.connection != NULL ? scene.connection : &(struct group_pipeline){0},
                        EARLY_READS_TOKEN | scene.count++, flags, buf_slice(&request)) == 0);
    worker_leave_for_later(scene.worker);
    buf_free(&request);
    return r;
}

void early_reads_reply(uint64_t token, int status, struct slice reply)
{
    struct request *r = &scene.requests[token & ~EARLY_READS_TOKEN];

    LOG("early reads: %s gets %s", r->text, history_printable(reply));
    if (status != 0 || reply.data[0] == '-' || r->place != 0)
        world_fail("replies: %s gets %s", r->text,
                   status != 0 ? err_name(status) : history_printable(reply));
    r->place = ++scene.replies;
}

bool early_reads_access(const struct worker *w, enum data_access kind, uint64_t token)
{
    uint64_t number = token ^ EARLY_READS_TOKEN;

    if (kind == DATA_READ && number < scene.count && scene.requests[number].place == 0)
        scene.tracked = &scene.requests[number];
    return w == scene.worker;
}

static bool all_answered(void)
{
    return scene.replies == scene.count;
}

static void await_replies(void)
{
    progress_await(all_answered, "a request gets no reply while syncs are slow");
}

static const struct request *begin_write(const char *command)
{
    const struct request *write = submit(GROUP_WRITE, "%s", command);

    world_run(ARRIVAL_MS);
    return write;
}

static void expect_passed(const struct request *write, const struct request *read)
{
    await_replies();
    if (read->place > write->place)
        world_fail("reads pass slow syncs: %s has waited for %s", read->text, write->text);
}

static void expect_waited(const struct request *write, const struct request *read)
{
    await_replies();
    if (read->place < write->place)
        world_fail("no dirty read: %s is answered before %s", read->text, write->text);
}

static void check_waits(const char *write_command, const char *read_command)
{
    const struct request *write = begin_write(write_command);

    expect_waited(write, submit(0, "%s", read_command));
}

static void fill_hash(const char *key)
{
    char fields[FIELDS * 40];
    size_t len = 0;

    for (int i = 0; i < FIELDS; i++)
        len += (size_t)snprintf(fields + len, sizeof fields - len, " f%d %030d", i, i);
    submit(GROUP_WRITE, "HSET %s%s", key, fields);
}

/* All keys with this hash tag are in one shard. */
static void pass_other_keys(void)
{
    const struct request *write = begin_write("SET {e}new 1");

    submit(0, "GET {e}absent");
    submit(0, "WATCH {e}old");
    submit(GROUP_SCRIPT | GROUP_WRITE, "GET {e}old");
    scene.connection = &(struct group_pipeline){0};
    submit(0, "MGET {e}old {e}absent");
    submit(0, "TTL {e}old");
    world_run(1);
    submit(0, "HSCAN {e}hash 0 MATCH f1 COUNT 1000");
    scene.connection = NULL;
    for (const struct request *read = write + 1; read < scene.requests + scene.count; read++)
        expect_passed(write, read);
}

static void pass_later_writes(void)
{
    world_run(6 * SYNC_MS);
    const struct request *read = submit(0, "GET {e}old");
    const struct request *write = submit(GROUP_WRITE, "SET {e}new 2");

    world_run(SYNC_MS / 2);
    if (read->place == 0)
        world_fail("reads pass slow syncs: %s waits for the later %s", read->text, write->text);
    await_replies();
}

static void pass_with_tracking(uint32_t group)
{
    worker_enter(scene.worker);
    group_set_track(scene.worker->set, group_id(group), GROUP_TRACK_READS);
    const struct request *write = begin_write("SET {e}new 3");
    const struct request *read = submit(GROUP_TRACKED, "GET {e}old");

    expect_passed(write, read);
    if (scene.tracked != read)
        world_fail("tracking: %s is answered before its key is reported", read->text);
}

static void wait_for_majority(uint32_t group)
{
    struct worker *leader = worker_owning(wishes[group].nodes[0], group);

    begin_write("SET {e}new 4");
    leader->loses_raft = true;
    const struct request *read = submit(0, "GET {e}old");

    world_run(SYNC_MS / 2);
    if (read->place != 0)
        world_fail("no stale read: a leader answers %s without a majority", read->text);
    leader->loses_raft = false;
    await_replies();
}

/* The key expires during its own sync, and mostly before the next sweep. */
static void wait_for_expiry(void)
{
    world_run(6 * SYNC_MS);
    const struct request *write = begin_write("SET {e}brief 1 PX 60");

    while (write->place == 0)
        world_run(1);
    submit(GROUP_WRITE, "SET {e}new 5");
    const struct request *read = submit(0, "GET {e}brief");

    world_run(SYNC_MS / 8);
    if (read->place != 0)
        world_fail("no dirty read: %s is answered before the expiry is committed", read->text);
    await_replies();
}

static void cross_shards(void)
{
    const char *first = direct_key(0, 0), *second = direct_key(1, 0);
    const struct request *write = submit(GROUP_WRITE, "SET {%s}new 1", first);

    world_run(ARRIVAL_MS);
    expect_passed(write, submit(0, "EXISTS {%s}a {%s}a", first, second));
    write = submit(GROUP_WRITE, "SET {%s}a 1", first);
    world_run(ARRIVAL_MS);
    expect_waited(write, submit(0, "EXISTS {%s}a {%s}a", first, second));
    write = submit(GROUP_WRITE, "SET {%s}new 2", first);
    world_run(ARRIVAL_MS);
    expect_waited(write, submit(0, "WATCH {%s}a {%s}a", first, second));
    write = submit(GROUP_WRITE, "DEL {%s}a", first);
    world_run(ARRIVAL_MS);
    expect_waited(write, submit(GROUP_WRITE, "DEL {%s}a {%s}a", first, second));
}

static void set_sync_ms(uint64_t ms)
{
    FOR_NODES (n)
        n->slow_disk_ms = ms;
    world_run(ARRIVAL_MS);
}

void early_reads_play(uint32_t database)
{
    const struct profile *p = &world.profile;
    bool sharded = world_is_shard(database);
    uint32_t shard = sharded ? data_shard_of_key(slice_str("e"), world.shard_bits) : 0;
    uint32_t group = group_of_shard(database, shard).number;

    /* With these tiny limits, a leader executes nothing while one write is uncommitted, or forgets sessions. */
    if (p->batch_bytes != 0 || p->budget_bytes != 0 || p->sessions != 0)
        return;
    scene.worker = direct_worker();
    scene.database = database;
    worker_set_timeouts(LONG_TIMEOUT_MS);
    submit(GROUP_WRITE, "MSET {e}old 0 {e}gone 0");
    fill_hash("{e}hash");
    await_replies();
    set_sync_ms(SYNC_MS);
    pass_other_keys();
    pass_later_writes();
    pass_with_tracking(group);
    if (wishes[group].count > 1)
        wait_for_majority(group);
    check_waits("SET {e}new 6", "GET {e}new");
    check_waits("DEL {e}gone", "GET {e}gone");
    check_waits("SET {e}gone 1", "KEYS {e}g*");
    check_waits("DEL {e}gone", "KEYS {e}g*");
    check_waits("SET {e}gone 1", "DBSIZE");
    check_waits("SET {e}new 7", "WATCH {e}absent");
    if (p->slice_bytes == 0)
        wait_for_expiry();
    check_waits("MSET {e}first 1 {e}large @", "GET {e}first");
    if (sharded)
        cross_shards();
    else
        check_waits("FLUSHDB", "GET {e}old");
    set_sync_ms(0);
}

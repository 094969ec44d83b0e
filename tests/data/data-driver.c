/* Runs core/linearizable/data over an in-memory keyspace, for comparison with redis-server.
 *
 * usage: data-driver NOW_MS PROTOCOL < commands > replies
 *
 * The input is a sequence of RESP arrays. The clock stands still at NOW_MS. Besides the data commands,
 * the driver knows "WATCH key" and "CHECK", which stands for an empty MULTI and EXEC. "EVENTS" replies
 * the name and key of each keyspace event of the previous command. Background steps run between
 * commands. The exit status is 1 if a replay of the effects gives other rows, or if the count
 * of bytes is wrong. That count starts late, as after an upgrade. */
#include "core/linearizable/data/data_count.h"
#include "core/linearizable/value/data_value.h"

#define stream_consumer_note_attempt note_attempt
#include "core/linearizable/stream/stream_group.c" /* NOLINT(bugprone-suspicious-include) */
#undef stream_consumer_note_attempt

#include "tests/unit/kit/data_kit.h"

#include <stdio.h>

#define MAX_ARGS       2048
#define MAX_WATCHES    64
#define SWEEP_EVERY    7
#define COMPARE_EVERY  64
#define ROWS_PER_SWEEP 100
#define COUNT_FROM     500

struct driver {
    struct database db;
    struct resp_out reply;
    size_t watch_count;
    struct buf watch_keys[MAX_WATCHES];
    struct data_watch watches[MAX_WATCHES];
};

static struct resp_out events;
static size_t event_count;

static struct {
    uint32_t argc;
    const struct slice *argv;
} current;

/* Does the current command read a consumer's history from this stream? */
static bool reads_history(struct slice key)
{
    uint32_t first = 1;

    if (!slice_is_word(current.argv[0], "xreadgroup"))
        return false;
    while (first < current.argc && !slice_is_word(current.argv[first++], "streams"))
        continue;
    for (uint32_t i = 0, count = (current.argc - first) / 2; i < count; i++)
        if (current.argv[first + i].data == key.data && /* a key may be named twice */
            !slice_equal(current.argv[first + count + i], slice_str(">")))
            return true;
    return false;
}

/* Clockwise, like Redis 7.2, creates a consumer whose attempt gets no entry. Redis 7.0 does not, so the driver leaves that
 * out. tests/unit/collection/core_stream.c tests it. */
void stream_consumer_note_attempt(struct stream_group *group, struct slice name);
void stream_consumer_note_attempt(struct stream_group *group, struct slice name)
{
    if (reads_history(group->stream->key.name))
        note_attempt(group, name);
}

static void record_event(void *context, uint8_t kind, struct slice subject, struct slice body)
{
    (void)context;
    (void)kind;
    resp_bulk(&events, subject);
    resp_bulk(&events, body);
    event_count++;
}

static void take_events(struct resp_out *reply)
{
    if (reply != NULL) {
        resp_array(reply, 2 * event_count);
        resp_take(reply, &events);
    }
    resp_free(&events);
    resp_init(&events);
    event_count = 0;
}

static bool read_length(char type, size_t *len)
{
    char line[32];

    if (fgets(line, sizeof line, stdin) == NULL)
        return false;
    ASSERT(line[0] == type);
    *len = strtoul(line + 1, NULL, 10);
    return true;
}

/* Each argument gets an allocation of its exact size, so that the sanitizer sees overreads. */
static struct slice read_argument(void)
{
    char line_end[2];
    size_t len = 0;

    ASSERT(read_length('$', &len));
    uint8_t *bytes = malloc(len > 0 ? len : 1);
    ASSERT(bytes != NULL && fread(bytes, 1, len, stdin) == len);
    ASSERT(fread(line_end, 1, sizeof line_end, stdin) == sizeof line_end);
    return slice_of(bytes, len);
}

static void watch(struct driver *d, struct slice key)
{
    size_t i = d->watch_count++;

    ASSERT(i < MAX_WATCHES && buf_append(&d->watch_keys[i], key.data, key.len) == 0);
    d->watches[i] = data_watch_start(&d->db.txn, key);
    resp_ok(&d->reply);
}

static void check_watches(struct driver *d)
{
    bool holds = true;

    for (size_t i = 0; i < d->watch_count; i++) {
        struct buf *key = &d->watch_keys[i];

        holds &= data_watch_holds(&d->db.txn, slice_of(key->data, buf_len(key)), d->watches[i]);
        buf_free(key);
    }
    d->watch_count = 0;
    if (holds)
        resp_array(&d->reply, 0);
    else
        resp_null_array(&d->reply);
}

static void run(struct driver *d, uint32_t argc, const struct slice *argv)
{
    const struct data_command *command = data_command_lookup(argc, argv);
    struct data_txn *txn = database_begin(&d->db);
    bool wants_events = slice_equal(argv[0], slice_str("EVENTS"));

    current.argc = argc;
    current.argv = argv;
    take_events(wants_events ? &d->reply : NULL);
    if (command != NULL)
        data_execute(txn, command, argc, argv, &d->reply);
    else if (slice_equal(argv[0], slice_str("WATCH")) && argc == 2)
        watch(d, argv[1]);
    else if (slice_equal(argv[0], slice_str("CHECK")))
        check_watches(d);
    else if (!wants_events)
        resp_error(&d->reply, "ERR unknown command");
    if (database_end(&d->db) != 0) {
        resp_clear(&d->reply);
        resp_error(&d->reply, txn->failure);
    }
    fwrite(buf_head(&d->reply.buf), 1, buf_len(&d->reply.buf), stdout);
    resp_clear(&d->reply);
}

static void sweep(struct database *db)
{
    data_expire_step(database_begin(db), 1);
    ASSERT(database_end(db) == 0);
    data_reclaim_step(database_begin(db), ROWS_PER_SWEEP);
    data_count_step(&db->txn, 3);
    ASSERT(database_end(db) == 0);
}

static bool is_consistent(const struct database *db)
{
    const struct data_state *state = &db->txn.state;

    if (!memory_equal(&db->leader, &db->follower))
        fprintf(stderr, "data-driver: replaying the effects gave different rows\n");
    else if (db->txn.error == 0 && data_count_is_exact(state) &&
             state->bytes != memory_key_bytes(&db->leader, state->epoch))
        fprintf(stderr, "data-driver: the count of bytes is wrong\n");
    else
        return true;
    return false;
}

int main(int argc, char **argv)
{
    static struct driver d;
    struct data_leader leader = {.clock = 1};
    struct data_settings settings = DATA_SETTINGS_DEFAULT;
    struct slice words[MAX_ARGS];
    size_t count;
    bool same = true;

    if (argc != 3) {
        fprintf(stderr, "usage: data-driver NOW_MS PROTOCOL < commands > replies\n");
        return 2;
    }
    database_init(&d.db, strtoull(argv[1], NULL, 10));
    d.db.leader.keyspace.emit = record_event;
    d.db.leader.keyspace.pause = memory_pause;
    d.db.leader.keyspace.settings = &settings;
    settings.change_retention = 0;
    resp_init(&d.reply);
    d.reply.protocol = argv[2][0] == '3' ? 3 : 2;
    for (size_t done = 1; same && read_length('*', &count); done++) {
        ASSERT(count > 0 && count <= MAX_ARGS);
        for (size_t i = 0; i < count; i++)
            words[i] = read_argument();
        /* Without a leader, the commands write the old formats. */
        d.db.leader.keyspace.leader = done >= COUNT_FROM ? &leader : NULL;
        d.db.leader.keyspace.packs = done >= 2 * COUNT_FROM;
        run(&d, (uint32_t)count, words);
        for (size_t i = 0; i < count; i++)
            free((void *)words[i].data);
        if (done % SWEEP_EVERY == 0)
            sweep(&d.db);
        if (done % COMPARE_EVERY == 0)
            same = is_consistent(&d.db);
    }
    same = same && is_consistent(&d.db);
    database_free(&d.db);
    resp_free(&d.reply);
    resp_free(&events);
    return !same;
}

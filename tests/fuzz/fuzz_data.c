/* Fuzz target: data commands with arbitrary arguments. Each line of the input is one command, and spaces
 * separate its arguments. A backslash quotes the next byte. The clock advances with each command. */
#include "core/linearizable/collection/hash_expiry.h"
#include "core/linearizable/data/data_change.h"
#include "core/linearizable/data/data_evict.h"
#include "core/linearizable/lock/data_cmd_lease.h"
#include "tests/fuzz/fuzz_database.h"

#define MAX_WORDS    32
#define MAX_COMMANDS 40
#define STEP_MS      100
#define SWEEP_EVERY  4

/* Remove one argument from *rest. It gets an allocation of its exact size, so that the sanitizer sees
 * overreads. *last is set at the end of a line. */
static struct slice take_word(struct slice *rest, struct buf *word, bool *last)
{
    size_t at = 0;

    buf_clear(word);
    for (; at < rest->len && rest->data[at] != ' ' && rest->data[at] != '\n'; at++) {
        at += rest->data[at] == '\\' && at + 1 < rest->len;
        ASSERT(buf_append(word, rest->data + at, 1) == 0);
    }
    *last = at == rest->len || rest->data[at] == '\n';
    at += at < rest->len;
    *rest = slice_of(rest->data + at, rest->len - at);
    size_t len = buf_len(word);
    uint8_t *copy = malloc(len > 0 ? len : 1);

    ASSERT(copy != NULL);
    if (len > 0)
        memcpy(copy, buf_head(word), len);
    return slice_of(copy, len);
}

static void run_line(struct database *db, struct slice *rest, struct resp_out *reply)
{
    struct slice argv[MAX_WORDS];
    struct buf word = {0};
    uint32_t argc = 0;

    for (bool last = false; !last && argc < MAX_WORDS; argc++)
        argv[argc] = take_word(rest, &word, &last);
    fuzz_execute(db, argc, argv, reply);
    while (argc > 0)
        free((void *)argv[--argc].data);
    buf_free(&word);
}

static void sweep(struct database *db)
{
    struct buf *changes = db->leader.keyspace.leader->changes;
    struct slice segment = slice_of(changes->data, buf_len(changes));

    ASSERT(data_change_store(&db->leader.keyspace, segment, &(size_t){0}, SIZE_MAX) == 0 &&
           data_change_store(&db->follower.keyspace, segment, &(size_t){0}, SIZE_MAX) == 0);
    memory_settle(&db->leader, true);
    buf_clear(changes);
    data_lease_step(database_begin(db), 1, db->leader.keyspace.leader->now_ms);
    data_change_trim(&db->txn, 10);
    ASSERT(database_end(db) == 0);
    data_expire_step(database_begin(db), 1);
    hash_expiry_step(&db->txn, 1);
    ASSERT(database_end(db) == 0);
    data_reclaim_step(database_begin(db), 10);
    data_evict_step(&db->txn, 2);
    ASSERT(database_end(db) == 0);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct slice rest = slice_of(data, size);
    struct database db;
    struct resp_out reply;
    struct buf changes = {0};
    struct data_leader leader = {.clock = 1, .changes = &changes};
    struct data_settings settings = DATA_SETTINGS_DEFAULT;

    settings.change_retention = 300;
    database_init(&db, FUZZ_NOW_MS);
    db.leader.keyspace.settings = &settings;
    resp_init(&reply);
    reply.protocol = 2 + size % 2;
    for (unsigned done = 1; rest.len > 0 && done <= MAX_COMMANDS; done++) {
        /* Without a leader, the commands write the old formats. */
        db.leader.keyspace.leader = size % 3 != 0 || done > size % 16 ? &leader : NULL;
        db.leader.keyspace.packs = size % 5 != 0 || done > size % 16;
        run_line(&db, &rest, &reply);
        db.leader.now_ms += STEP_MS;
        leader.now_ms += STEP_MS;
        if (done % SWEEP_EVERY == 0 && db.leader.keyspace.leader != NULL)
            sweep(&db);
    }
    data_evict_close(&leader);
    buf_free(&changes);
    resp_free(&reply);
    fuzz_close(&db);
    return 0;
}

/* Fuzz target: the payload of RESTORE. The input is a payload without its version and checksum. A payload
 * that is refused must change nothing. The DUMP of one that is accepted must be accepted too. */
#include "core/linearizable/data/rdb_string.h"
#include "tests/fuzz/fuzz_database.h"

#define MAX_WORDS 8

/* Each fails with WRONGTYPE unless it suits the restored value. */
static const char *const uses[][MAX_WORDS] = {
    {"pfadd", "k", "a"},
    {"sort", "k", "alpha"},
    {"lpop", "k", "2"},
    {"spop", "k"},
    {"zpopmax", "k"},
    {"hgetall", "k"},
    {"xinfo", "stream", "k", "full"},
    {"xreadgroup", "group", "g", "c", "streams", "k", ">"},
    {"xautoclaim", "k", "g", "d", "0", "-"},
    {"xpending", "k", "g"},
    {"xadd", "k", "maxlen", "~", "1", "*", "f", "v"},
    {"xgroup", "destroy", "k", "g"},
};

static bool restore(struct database *db, const char *key, struct slice payload,
                    struct resp_out *reply)
{
    struct slice argv[] = {slice_str("restore"), slice_str(key), slice_str("0"), payload};

    return fuzz_execute(db, 4, argv, reply);
}

/* RDB's types of hashes with expiries. If all fields have expired, no key is left. */
static bool may_have_expired(uint8_t type)
{
    return type == 22 || type == 24 || type == 25;
}

static void restore_own_dump(struct database *db, uint8_t type, struct resp_out *reply)
{
    struct resp_out dump;

    resp_init(&dump);
    bool dumped = fuzz_execute(db, 2, (struct slice[]){slice_str("dump"), slice_str("k")}, &dump);

    if (slice_equal(buf_slice(&dump.buf), slice_str("$-1\r\n")))
        ASSERT(may_have_expired(type));
    else if (dumped)
        ASSERT(restore(db, "copy", fuzz_bulk(&dump), reply) || db->txn.error == -ERR_LIMIT);
    resp_free(&dump);
}

static void use_value(struct database *db, struct resp_out *reply)
{
    for (size_t i = 0; i < sizeof uses / sizeof *uses; i++) {
        struct slice argv[MAX_WORDS];
        uint32_t argc = 0;

        for (; argc < MAX_WORDS && uses[i][argc] != NULL; argc++)
            argv[argc] = slice_str(uses[i][argc]);
        fuzz_execute(db, argc, argv, reply);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct database db;
    struct resp_out reply;
    struct buf payload = {0};

    database_init(&db, FUZZ_NOW_MS);
    resp_init(&reply);
    ASSERT(buf_append(&payload, data, size) == 0 &&
           rdb_write_footer(NULL, &payload, RDB_VERSION) == 0);
    if (restore(&db, "k", slice_of(buf_head(&payload), buf_len(&payload)), &reply)) {
        restore_own_dump(&db, data[0], &reply);
        use_value(&db, &reply);
    } else {
        ASSERT(db.leader.count == 0);
    }
    buf_free(&payload);
    resp_free(&reply);
    fuzz_close(&db);
    return 0;
}

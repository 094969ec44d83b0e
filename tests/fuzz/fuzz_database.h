/* What the fuzz targets of the data commands share: an in-memory database that must stay consistent. */
#ifndef CLOCKWISE_TESTS_FUZZ_DATABASE_H
#define CLOCKWISE_TESTS_FUZZ_DATABASE_H

#include "core/limits.h"
#include "tests/unit/kit/data_kit.h"

#define FUZZ_NOW_MS 1700000000000u

/* Lower limits of a transaction keep each input fast, and make the limits easy to reach. */
#define FUZZ_MEMORY (2u << 20)
#define FUZZ_BYTES  (1u << 20)

/* Run one command, and leave its reply in `reply`. Returns false if that is an error. Only a limit or an
 * unsupported argument may fail the transaction: any other failure means that a command has damaged the rows. */
static inline bool fuzz_execute(struct database *db, uint32_t argc, const struct slice *argv,
                                struct resp_out *reply)
{
    const struct data_command *command = data_command_lookup(argc, argv);

    db->leader.keyspace.pause = memory_pause;
    struct data_txn *txn = database_begin(db);

    resp_clear(reply);
    txn->request_bytes = LIMIT_DATA_MEMORY - FUZZ_MEMORY;
    txn->read_limit = FUZZ_BYTES;
    if (command != NULL)
        data_execute(txn, command, argc, argv, reply);
    int rc = database_end(db);

    ASSERT(rc == 0 || rc == -ERR_LIMIT || rc == -ERR_DENIED);
    if (rc != 0 || command == NULL)
        return false;
    ASSERT(buf_len(&reply->buf) > 0);
    return buf_head(&reply->buf)[0] != '-';
}

/* The bytes of a bulk reply in RESP2. */
static inline struct slice fuzz_bulk(const struct resp_out *reply)
{
    const uint8_t *head = buf_head(&reply->buf);
    const uint8_t *text = (const uint8_t *)memchr(head, '\n', buf_len(&reply->buf)) + 1;

    return slice_of(text, buf_len(&reply->buf) - (size_t)(text - head) - 2);
}

/* Check that the follower has the leader's rows, and free both. */
static inline void fuzz_close(struct database *db)
{
    ASSERT(memory_equal(&db->leader, &db->follower));
    database_free(db);
}

#endif

/* cmocka helpers for core/linearizable/data: a fresh database per test, and commands written as text. Every test
 * ends by checking that the follower, which only replayed effects, has the leader's rows. */
#ifndef CLOCKWISE_TESTS_DATA_TEST_KIT_H
#define CLOCKWISE_TESTS_DATA_TEST_KIT_H

#include "core/limits.h"
#include "tests/unit/kit/data_kit.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

#define START_MS 1000000u

#define DATA_TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

static struct database db;
static struct resp_out reply;
static bool packs;

static inline int set_up(void **state)
{
    (void)state;
    database_init(&db, START_MS);
    db.leader.keyspace.packs = packs;
    resp_init(&reply);
    return 0;
}

/* As the set-up of a group, it lets collections get pages and buckets from then on. */
static inline int use_packed_rows(void **state)
{
    (void)state;
    packs = true;
    return 0;
}

static inline int tear_down(void **state)
{
    bool same = memory_equal(&db.leader, &db.follower);

    (void)state;
    database_free(&db);
    resp_free(&reply);
    return same ? 0 : -1;
}

/* Run a command in the open transaction. Spaces separate its arguments. */
static inline int execute(const char *line)
{
    struct slice argv[16] = {{0}};
    uint32_t argc = 0;

    for (const char *at = line; *at != '\0'; at += *at == ' ') {
        ASSERT(argc < 16);
        argv[argc] = slice_of(at, strcspn(at, " "));
        at += argv[argc++].len;
    }
    const struct data_command *command = data_command_lookup(argc, argv);
    ASSERT(command != NULL);
    return data_execute(&db.txn, command, argc, argv, &reply);
}

/* End the open transaction. Returns its replies, or its failure, as text that the next command
 * overwrites. */
static inline const char *finish(void)
{
    if (database_end(&db) != 0) {
        resp_clear(&reply);
        resp_error(&reply, db.txn.failure);
    }
    resp_raw(&reply, "", 1);
    return (const char *)buf_head(&reply.buf);
}

static inline void begin(void)
{
    resp_clear(&reply);
    database_begin(&db);
}

static inline const char *run_argv(uint32_t argc, const struct slice *argv)
{
    begin();
    data_execute(&db.txn, data_command_lookup(argc, argv), argc, argv, &reply);
    return finish();
}

/* Run a command in a transaction of its own. */
__attribute__((format(printf, 1, 2))) static inline const char *run(const char *format, ...)
{
    char line[256];
    va_list args;

    va_start(args, format);
    vsnprintf(line, sizeof line, format, args);
    va_end(args);
    begin();
    execute(line);
    return finish();
}

#define expect(line, want) assert_string_equal(run("%s", line), want "\r\n")

/* The rows of one table, in all epochs. */
static inline size_t rows_in(enum data_table table)
{
    size_t count = 0;

    for (size_t i = 0; i < db.leader.count; i++) {
        struct slice key = db.leader.rows[i].key;

        count += key.data[0] == DATA_SPACE_EPOCH && key.data[DATA_TABLE_PREFIX - 1] == table;
    }
    return count;
}

static inline struct hash128 id_of(const char *name)
{
    return hash128_seed(name, strlen(name), db.txn.state.seed);
}

/* Change a row on both replicas, behind the commands' back. NULL deletes it. */
static inline void set_row(struct slice key, const struct slice *value)
{
    memory_set(&db.leader, key, value);
    memory_set(&db.follower, key, value);
}

static inline uint64_t expire_step(uint32_t most)
{
    uint64_t next_ms = data_expire_step(database_begin(&db), most);

    assert_int_equal(database_end(&db), 0);
    return next_ms;
}

static inline bool reclaim_step(uint32_t most)
{
    bool more = data_reclaim_step(database_begin(&db), most);

    assert_int_equal(database_end(&db), 0);
    return more;
}

#endif

/* Hash fields with an expiry: a model with a moving clock, costs, stored bytes, and payloads. */
#include "base/rand.h"
#include "core/linearizable/collection/hash_expiry.h"
#include "tests/unit/kit/data_test_kit.h"

#define FIELDS      600
#define NEVER       UINT64_MAX
#define BYTES(text) slice_of(text, sizeof(text) - 1)

static struct data_leader leader;
static char events[256];

static void lead(void)
{
    static const struct data_settings settings = {.change_retention = 0};

    leader = (struct data_leader){.clock = 1};
    db.leader.keyspace.leader = &leader;
    db.leader.keyspace.settings = &settings;
}

static uint64_t step(uint32_t most)
{
    uint64_t next_ms = hash_expiry_step(database_begin(&db), most);

    assert_int_equal(database_end(&db), 0);
    return next_ms;
}

static void sweep(void)
{
    for (uint64_t next_ms = 1; next_ms != 0 && next_ms <= db.leader.now_ms;)
        next_ms = step(100);
    while (reclaim_step(100))
        continue;
}

static long long number(const char *text)
{
    assert_non_null(strchr(text, ':'));
    return strtoll(strchr(text, ':') + 1, NULL, 10);
}

/* The model has the expiry of each field, and 0 for an absent one. */
static void change_field(struct rand *rand, unsigned field, uint64_t *expiry_ms, bool may_last)
{
    uint64_t new_ms = db.leader.now_ms + 1 + rand_below(rand, 40) * 5;
    bool exists = *expiry_ms >= db.leader.now_ms;

    switch (rand_below(rand, may_last ? 10 : 8)) {
    case 0:
        assert_int_equal(number(run("HDEL h f%u", field)), exists);
        *expiry_ms = 0;
        break;
    case 1:
        assert_int_equal(number(run("HPEXPIREAT h %lu FIELDS 1 f%u", new_ms, field)),
                         exists ? 1 : -2);
        *expiry_ms = exists ? new_ms : 0;
        break;
    case 8:
        assert_int_equal(number(run("HSET h f%u 1", field)), !exists);
        *expiry_ms = NEVER;
        break;
    case 9:
        assert_int_equal(number(run("HINCRBY h f%u 1", field)) > 1, exists);
        *expiry_ms = exists ? *expiry_ms : NEVER;
        break;
    default:
        assert_int_equal(number(run("HSETEX h PXAT %lu FIELDS 1 f%u 1234567890", new_ms, field)),
                         1);
        *expiry_ms = new_ms;
    }
}

static void expect_listing(const char *command, const uint64_t *model, long long count)
{
    for (const char *at = run("%s", command); (at = strchr(at + 1, 'f')) != NULL; count--)
        assert_true(model[strtoul(at + 1, NULL, 10)] >= db.leader.now_ms);
    assert_int_equal(count, 0);
}

static void expect_model(const uint64_t *model, unsigned field)
{
    long long live = 0;

    for (unsigned i = 0; i < FIELDS; i++)
        live += model[i] >= db.leader.now_ms;
    assert_string_equal(run("KEYS *"), live > 0 ? "*1\r\n$1\r\nh\r\n" : "*0\r\n");
    assert_int_equal(number(run("HLEN h")), live);
    assert_int_equal(number(run("HPEXPIRETIME h FIELDS 1 f%u", field)),
                     model[field] >= db.leader.now_ms ? (long long)model[field] : -2);
    expect_listing("HKEYS h", model, live);
    expect_listing("HSCAN h 1 COUNT 9999 NOVALUES", model, live);
    expect_listing("HRANDFIELD h -9", model, live > 0 ? 9 : 0);
    assert_int_equal(db.txn.state.bytes, memory_key_bytes(&db.leader, 0));
    assert_int_equal(db.txn.state.expiring_hashes, rows_in(DATA_TABLE_FIELD_EXPIRY));
}

static void commands_agree_with_a_model_however_far_the_sweep_lags(void **state)
{
    struct rand rand;

    (void)state;
    lead();
    rand_seed(&rand, 1);
    for (unsigned round = 0; round < 12; round++) {
        unsigned fields = (unsigned[]){3, 40, FIELDS}[round % 3];
        uint64_t model[FIELDS] = {0};

        for (unsigned i = 0; i < 3000; i++) {
            unsigned field = (unsigned)rand_below(&rand, fields);

            change_field(&rand, field, &model[field], round % 2 == 0);
            if (rand_below(&rand, fields) == 0)
                db.leader.now_ms += rand_below(&rand, 200);
            if (round >= 6 && i % 9 == 0)
                step(1 + (uint32_t)rand_below(&rand, 20));
            if (i % 500 == 499 && number(run("COPY h other")) == 1)
                expect("RENAME other h", "+OK");
            if (i % 23 == 0)
                expect_model(model, (unsigned)rand_below(&rand, fields));
        }
        db.leader.now_ms += 1000;
        sweep();
        assert_int_equal(rows_in(DATA_TABLE_FIELD_EXPIRY), 0);
        expect_model(model, 0);
        run("DEL h");
        sweep();
        assert_int_equal(rows_in(DATA_TABLE_ELEMENT), 0);
    }
}

static void fill(unsigned count)
{
    lead();
    for (unsigned i = 0; i < count; i++)
        run("HSETEX h PX 10 FIELDS 1 f%u v", i);
}

static void many_expired_fields_cost_a_command_little_and_go_in_steps(void **state)
{
    (void)state;
    fill(5000);
    expect("HSET h kept v", ":1");
    db.leader.now_ms += 11;
    db.leader.calls = 0;
    expect("HLEN h", ":1");
    expect("HRANDFIELD h", "$4\r\nkept");
    expect("HKEYS h", "*1\r\n$4\r\nkept");
    expect("HSETNX h f77 v", ":1");
    assert_in_range(db.leader.calls, 1, 100);
    db.leader.calls = 0;
    assert_in_range(step(100), 1, db.leader.now_ms);
    assert_in_range(db.leader.calls, 100, 600);
    sweep();
    assert_int_equal(rows_in(DATA_TABLE_ELEMENT), 0);
    expect("HLEN h", ":2");
}

static void record_event(void *context, uint8_t kind, struct slice subject, struct slice body)
{
    size_t len = strlen(events);

    (void)context;
    (void)body;
    snprintf(events + len, sizeof events - len, "%c:%.*s ", kind, (int)subject.len,
             (const char *)subject.data);
}

static void a_hash_goes_at_once_with_its_last_field(void **state)
{
    (void)state;
    fill(1000);
    db.leader.keyspace.emit = record_event;
    db.leader.now_ms += 10;
    assert_int_equal(step(1), START_MS + 11);
    db.leader.now_ms++;
    assert_int_equal(step(1), 0);
    assert_string_equal(events, "h:hexpired g:del ");
    expect("DBSIZE", ":0");
}

static void an_expired_field_breaks_a_watch_and_stays_gone_under_an_earlier_clock(void **state)
{
    (void)state;
    fill(1);
    expect("HSET h kept v", ":1");
    struct data_watch watch = data_watch_start(database_begin(&db), slice_str("h"));

    assert_true(data_watch_holds(&db.txn, slice_str("h"), watch));
    finish();
    db.leader.now_ms += 11;
    assert_false(data_watch_holds(database_begin(&db), slice_str("h"), watch));
    finish();
    db.leader.now_ms = START_MS;
    expect("HEXISTS h f0", ":0");
}

static void expect_row(struct slice key, struct slice want)
{
    struct slice value;

    assert_true(data_txn_get(database_begin(&db), key, &value));
    assert_int_equal(value.len, want.len);
    assert_true(slice_equal(value, want));
    finish();
}

static void the_rows_have_the_documented_bytes(void **state)
{
    struct data_row_key head, index;

    (void)state;
    expect("HSETEX h PXAT 2097152 FIELDS 1 f v", ":1");
    expect_row(data_row_head(&head, 0, id_of("h")),
               BYTES("\x25\1\0\0\1\1\x80\x80\x80\2\x80\x80\x80\1h\1f\x80\x80\x80\x81\x10\1v"));
    index.len = 0;
    data_row_add_bytes(&index, BYTES("\3\0\0\0\0\0\0\0\0\x08\0\0\0\0\0\x20\0\0"));
    expect_row(data_row_add_id(&index, id_of("h")), BYTES(""));
    expect("HPERSIST h FIELDS 1 f", "*1\r\n:1");
    expect_row(data_row_slice(&head), BYTES("\5\2\0\0\1\1h\1f\1v"));
    assert_int_equal(rows_in(DATA_TABLE_FIELD_EXPIRY), 0);
}

static void the_state_has_its_new_format_only_while_it_counts_hashes(void **state)
{
    struct data_state saved = {.coordinates = true,
                               .counts = true,
                               .keys = 3,
                               .bytes = 9,
                               .expiring_hashes = 2},
                      loaded;
    uint8_t bytes[DATA_STATE_MAX];
    struct slice row = slice_of(bytes, data_row_encode_state(&saved, bytes));

    (void)state;
    assert_true(slice_equal(row, BYTES("\x84\0\0\0\0\0\0\0\0\0\0\0\0\0\3\0\0\0\0\0\0\x09\2")));
    assert_int_equal(data_row_decode_state(row, &loaded), 0);
    assert_true(loaded.counts && loaded.expiring_hashes == 2);
    saved.expiring_hashes = 0;
    assert_int_equal(data_row_encode_state(&saved, bytes), row.len - 1);
    assert_int_equal(bytes[0], 0x83);
}

/* The checksum 0 is not verified. */
static const char *restore(struct slice body, uint8_t version)
{
    uint8_t payload[128] = {0};

    memcpy(payload, body.data, body.len);
    payload[body.len] = version;
    return run_argv(5, (struct slice[]){BYTES("restore"), BYTES("h"), BYTES("0"),
                                        slice_of(payload, body.len + 10), BYTES("replace")});
}

/* In each, x has expired at 5 ms, y expires at 2^21 ms, and z never does. */
static void the_payloads_of_valkey_and_redis_are_restored(void **state)
{
    const struct slice bodies[] = {
        BYTES("\x16\3\1x\1v\5\0\0\0\0\0\0\0\1y\1v\0\0\x20\0\0\0\0\0\1z\1v\xff\xff\xff\xff\xff\xff"
              "\xff\xff"),
        BYTES("\x18\5\0\0\0\0\0\0\0\3\1\1x\1v\x80\0\x1f\xff\xfc\1y\1v\0\1z\1v"),
        BYTES(
            "\x19\5\0\0\0\0\0\0\0\x22\x22\0\0\0\x09\0\x81x\2\x81v\2\5\1\x81y\2\x81v\2\xf2\0\0\x20\4"
            "\x81z\2\x81v\2\0\1\xff")};

    (void)state;
    lead();
    for (size_t i = 0; i < 3; i++) {
        uint8_t version = i == 0 ? 80 : 12;

        assert_string_equal(restore(bodies[i], version), "+OK\r\n");
        for (size_t len = 1; len < bodies[i].len; len++)
            assert_string_equal(restore(slice_of(bodies[i].data, len), version),
                                "-ERR Bad data format\r\n");
        expect("HPEXPIRETIME h FIELDS 3 x y z", "*3\r\n:-2\r\n:2097152\r\n:-1");
    }
    assert_non_null(strstr(restore(bodies[0], 12), "Bad data format"));
    assert_string_equal(restore(BYTES("\x16\1\1x\1v\5\0\0\0\0\0\0\0"), 80), "+OK\r\n");
    expect("DBSIZE", ":0");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        DATA_TEST(commands_agree_with_a_model_however_far_the_sweep_lags),
        DATA_TEST(many_expired_fields_cost_a_command_little_and_go_in_steps),
        DATA_TEST(a_hash_goes_at_once_with_its_last_field),
        DATA_TEST(an_expired_field_breaks_a_watch_and_stays_gone_under_an_earlier_clock),
        DATA_TEST(the_rows_have_the_documented_bytes),
        DATA_TEST(the_state_has_its_new_format_only_while_it_counts_hashes),
        DATA_TEST(the_payloads_of_valkey_and_redis_are_restored),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* The replication stream of Redis, and the stored position of an import. */
#include "base/err.h"
#include "tools/move/format/psync.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

#define ID "0123456789012345678901234567890123456789"

static void a_transaction_is_taken_only_when_it_is_complete(void **state)
{
    static const char text[] =
        "*1\r\n$5\r\nMULTI\r\n*2\r\n$3\r\nDEL\r\n$4\r\nEXEC\r\n*1\r\n$4\r\nexec\r\n";
    struct buf words = {0};
    struct slice taken;

    (void)state;
    for (size_t len = 0; len < sizeof text; len++) {
        struct slice rest = slice_of(text, len);
        bool whole = len == strlen(text);

        assert_int_equal(psync_take_transaction(&rest, &words, &taken), whole ? 0 : -ERR_AGAIN);
        assert_int_equal(rest.len, whole ? 0 : len);
    }
    buf_free(&words);
}

#define TEXT_BYTES 128

static void append_words(const struct slice *words, size_t count, char text[TEXT_BYTES])
{
    for (size_t i = 0, len = strlen(text); i < count; i++)
        len += (size_t)snprintf(text + len, TEXT_BYTES - len, " %.*s", (int)words[i].len,
                                (const char *)words[i].data);
}

static void commands_are_rewritten_filtered_or_refused(void **state)
{
    static const char *const cases[][2] = {
        {"XADD a NOMKSTREAM KEEPREF MAXLEN = 5 LIMIT 9 IDMP p 1 1-1 limit 2",
         "XADD a NOMKSTREAM MAXLEN = 5 1-1 limit 2"},
        {"XTRIM a MINID = 5-0 LIMIT 9", "XTRIM a MINID = 5-0"},
        {"XADD a IDMP p 1 MAXLEN ~ 5 * f v", "ignored"},
        {"XADD a ACKED MAXLEN 5 1-1 f v", "refused"},
        {"XTRIM b MAXLEN 5 DELREF", "ignored"},
        {"XCFGSET a IDMP-DURATION 5", "ignored"},
        {"SET a ifeq IFDEQ 00 KEEPTTL", "SET a ifeq KEEPTTL"},
        {"SET a v IFEQ ifdne KEEPTTL", "SET a v KEEPTTL"},
        {"HSETEX a FXX FIELDS 1 fields v PXAT 5", "HSETEX a FXX PXAT 5 FIELDS 1 fields v"},
        {"HPEXPIREAT a 5 FIELDS 2 f g NX", "HPEXPIREAT a 5 NX FIELDS 2 f g"},
        {"MSETEX 2 a nx ab xx NX PXAT 5", "SET a nx PXAT 5 SET ab xx PXAT 5"},
        {"MSETEX 1 a 1 KEEPTTL XX", "SET a 1 KEEPTTL"},
        {"MSETEX 2 a 1", "refused"},
        {"XDELEX a IDS 2 1-1 2-1 KEEPREF", "XDEL a 1-1 XDEL a 2-1"},
        {"XDELEX a IDS 1 1-1 DELREF", "refused"},
        {"XACKDEL a ids IDS 1 1-1", "XACK a ids 1-1 XDEL a 1-1"},
        {"XACKDEL a g IDS 2 1-1 2-1", "refused"},
        {"COPY a ab DB 3 REPLACE", "COPY a ab REPLACE"},
        {"MSET b a a b", "MSET a b"},
        {"DEL b a c ab", "DEL a ab"},
        {"DEL b", "ignored"},
        {"LMOVE b c LEFT LEFT", "ignored"},
        {"SPUBLISH a b", "ignored"},
        {"RENAME b a", "refused"},
        {"RENAME a b", "DEL a"},
        {"SMOVE a b m", "SREM a m"},
        {"SMOVE b a m", "SADD a m"},
        {"LMOVE a b LEFT RIGHT", "LPOP a"},
        {"RPOPLPUSH a b", "RPOP a"},
        {"RPOPLPUSH b a", "refused"},
        {"SUNIONSTORE b a ab", "ignored"},
        {"SUNIONSTORE a ab b", "refused"},
        {"BITOP AND b a", "ignored"},
        {"SORT a BY w* STORE b", "ignored"},
        {"GEORADIUS a 1 1 5 km STORE b", "ignored"},
        {"COPY a b DB 4", "ignored"},
        {"MOVE b 4", "ignored"},
        {"SWAPDB 3 4", "refused"},
        {"XDELEX b IDS 1 1-1 DELREF", "ignored"},
        {"JSON.SET b $ 1", "ignored"},
        {"SORT a BY w* STORE ab", "refused"},
        {"COPY a ab DB 4", "refused"},
        {"MOVE a 4", "refused"},
        {"EVAL x 1 a", "refused"},
        {"CONFIG SET a b", "refused"},
        {"CW.DATABASE SET maxmemory 1", "refused"},
        {"JSON.SET a $ 1", "refused"}};

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct slice words[16], step[PSYNC_STEP_WORDS];
        struct psync_command c = {.words = words};
        char text[TEXT_BYTES] = "";

        for (const char *at = cases[i][0]; *at != 0; at += strspn(at, " ")) {
            words[c.count] = slice_of(at, strcspn(at, " "));
            at += words[c.count++].len;
        }
        enum psync_action action = psync_classify(&c, 3, "a*");

        if (action == PSYNC_WRITE)
            append_words(words, c.count, text);
        for (uint32_t k = 0, count; action == PSYNC_STEPS && (count = psync_step(&c, k, step)) > 0;
             k++)
            append_words(step, count, text);
        assert_string_equal(action == PSYNC_IGNORE    ? "ignored"
                            : action == PSYNC_REFUSED ? "refused"
                                                      : text + 1,
                            cases[i][1]);
    }
}

#define INFO(run, role, previous, branch)                                                          \
    "\nrun_id:" run "\r\nrole:" role "\r\nmaster_replid2:" previous                                \
    "\r\nsecond_repl_offset:" branch "\r\n"

static void a_snapshot_is_trusted_only_if_it_continues_the_received_history(void **state)
{
    static const struct {
        const char *id, *info;
        uint64_t offset;
        bool covers;
    } cases[] = {
        {ID, "", 100, true},
        {ID, INFO("b", "slave", "0", "-1"), 99, false},       /* a replica with an old file */
        {"new", INFO("b", "master", ID, "101"), 500, true},   /* a restart or promotion */
        {"new", INFO("b", "master", ID, "100"), 500, false},  /* one that has lost a byte */
        {"new", INFO("b", "master", "0", "-1"), 500, false},  /* a restart without the ID */
        {"new", INFO("a", "master", "0", "-1"), 100, true},   /* the backlog has expired */
        {"new", INFO("a", "slave", "0", "-1"), 500, false},   /* it copies another server */
        {"new", INFO("a", "master", "c", "400"), 500, false}, /* it has done so meanwhile */
        {"new", "", 500, false}};
    const struct psync_history sender =
        psync_parse_history(slice_str(INFO("a", "master", "0", "-1")));
    const struct source_position received = {ID, 100, 0, 100};

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct psync_line full = {PSYNC_FULL, slice_str(cases[i].id), cases[i].offset};
        struct psync_history now = psync_parse_history(slice_str(cases[i].info));

        assert_int_equal(psync_snapshot_covers(&full, &now, &received, &sender), cases[i].covers);
    }
}

#define RELEASED "\1\7\0\0\0\0\0\0\0\x28" ID "\xac\2\5\0\0\0"

static void a_position_has_the_documented_bytes_and_belongs_to_one_source(void **state)
{
    static const char bytes[] = RELEASED "\6\0\0\0\0\0\0\0\2\3\4\x64\0";
    struct source_position positions[2] = {{ID, 300, 5, 100}, {"", 0, 0, 0}}, decoded[2];
    struct position_header header = {7, 6, {2, {3, 4}}};
    struct buf out = {0};

    (void)state;
    assert_int_equal(source_position_encode(&out, &header, 2, positions), 0);
    assert_true(slice_equal(buf_slice(&out), slice_of(bytes, sizeof bytes - 1)));
    assert_false(source_position_decode(buf_slice(&out), 1, &header, decoded));
    assert_true(source_position_decode(buf_slice(&out), 2, &header, decoded));
    assert_true(header.identity == 7 && header.selection == 6 && header.eras.of_shard[1] == 4);
    assert_string_equal(decoded[0].id, ID);
    assert_true(decoded[0].offset == 300 && decoded[0].database == 5 && decoded[1].id[0] == 0);
    assert_int_equal(decoded[0].written, 100);
    assert_true(
        source_position_decode(slice_of(RELEASED, sizeof RELEASED - 1), 2, &header, decoded));
    assert_true(header.identity == 7 && header.eras.count == 0 && decoded[0].written == 300);
    buf_free(&out);
}

static void a_split_keeps_the_eras_and_a_recovery_of_any_shard_does_not(void **state)
{
    const struct position_eras before = {2, {3, 0}};

    (void)state;
    assert_true(source_position_eras_continue(&before, &(struct position_eras){4, {3, 0, 3, 0}}));
    assert_true(source_position_eras_continue(&(struct position_eras){0}, &before));
    assert_false(source_position_eras_continue(&before, &(struct position_eras){2, {3, 1}}));
    assert_false(source_position_eras_continue(&before, &(struct position_eras){4, {3, 0, 3, 1}}));
    assert_false(source_position_eras_continue(&before, &(struct position_eras){1, {3}}));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_transaction_is_taken_only_when_it_is_complete),
        cmocka_unit_test(commands_are_rewritten_filtered_or_refused),
        cmocka_unit_test(a_snapshot_is_trusted_only_if_it_continues_the_received_history),
        cmocka_unit_test(a_position_has_the_documented_bytes_and_belongs_to_one_source),
        cmocka_unit_test(a_split_keeps_the_eras_and_a_recovery_of_any_shard_does_not),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

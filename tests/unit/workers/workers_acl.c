/* Users and their rules: what is allowed, how it is shown, copied, written and read again. */
#include "base/err.h"
#include "base/hash.h"
#include "base/varint.h"
#include "workers/acl/acl_edit.h"
#include "workers/acl/acl_log.h"
#include "workers/table/command.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

static struct acl_user *user;
static uint32_t database;

static int setup(void **state)
{
    (void)state;
    command_setup();
    database = 0;
    user = acl_user_new(slice_str("u"), 7);
    return user == NULL;
}

static int teardown(void **state)
{
    (void)state;
    acl_user_unref(user);
    return 0;
}

static void apply(const char *rules)
{
    assert_null(acl_user_apply_text(user, slice_str(rules), &(struct slice){0}));
}

static void shows(const char *expected)
{
    struct buf text = {0};

    assert_int_equal(acl_user_describe(user, &text), 0);
    assert_int_equal(buf_append(&text, "", 1), 0);
    assert_string_equal((const char *)buf_head(&text), expected);
    buf_free(&text);
}

/* May the user run this line of words? */
static enum acl_verdict verdict(const char *line)
{
    char text[256], *rest = text, *word;
    struct slice argv[16];
    uint32_t argc = 0, bad;

    snprintf(text, sizeof text, "%s", line);
    while ((word = strsep(&rest, " ")) != NULL)
        argv[argc++] = slice_str(word);
    const struct command *c = command_lookup(argc, argv);
    assert_non_null(c);
    return acl_check(user, database, c, argc, argv, &bad);
}

static void a_new_user_may_do_nothing(void **state)
{
    (void)state;
    shows("user u off resetchannels -@all");
    assert_int_equal(verdict("get k"), ACL_NO_COMMAND);
    assert_int_equal(verdict("auth x"), ACL_ALLOWED);
    assert_false(acl_user_password_ok(user, slice_str("")));
}

static void later_rules_win(void **state)
{
    (void)state;
    apply("~* +@all -@write +set");
    assert_int_equal(verdict("get k"), ACL_ALLOWED);
    assert_int_equal(verdict("del k"), ACL_NO_COMMAND);
    assert_int_equal(verdict("set k v"), ACL_ALLOWED);
    apply("-@all");
    assert_int_equal(verdict("set k v"), ACL_NO_COMMAND);
    shows("user u off ~* resetchannels -@all");
}

static void rules_about_commands_replace_older_ones_about_the_same(void **state)
{
    (void)state;
    apply("+client|list +client|list +config|get +config +acl|list -acl");
    shows("user u off resetchannels -@all +client|list +config -acl");
    apply("nocommands +config +config|get -config|help +CONFIG");
    shows("user u off resetchannels -@all +config");
    apply("-@all +@hash +@slow +@set +@HASH");
    shows("user u off resetchannels -@all +@slow +@set +@hash");
    apply("-@all +select|0 +select|1 +incr");
    shows("user u off resetchannels -@all +select|0 +select|1 +incr");
    assert_int_equal(verdict("select 1"), ACL_ALLOWED);
    assert_int_equal(verdict("select 2"), ACL_NO_COMMAND);
    apply("-select");
    assert_int_equal(verdict("select 1"), ACL_NO_COMMAND);
}

static void a_command_that_runs_alone_may_have_subcommands_too(void **state)
{
    (void)state;
    apply("+command|count");
    assert_int_equal(verdict("command"), ACL_NO_COMMAND);
    assert_int_equal(verdict("command count"), ACL_ALLOWED);
    assert_int_equal(verdict("command docs get"), ACL_NO_COMMAND);
    apply("nocommands +command");
    assert_int_equal(verdict("command"), ACL_ALLOWED);
    assert_int_equal(verdict("command docs get"), ACL_ALLOWED);
    apply("-command|docs");
    assert_int_equal(verdict("command"), ACL_ALLOWED);
    assert_int_equal(verdict("command docs get"), ACL_NO_COMMAND);
    assert_non_null(acl_user_apply(user, slice_str("+command|foo")));
}

static void keys_are_allowed_for_what_a_command_does_to_them(void **state)
{
    (void)state;
    apply("+@all %R~r* %W~w* ~b*");
    assert_int_equal(verdict("get r"), ACL_ALLOWED);
    assert_int_equal(verdict("get w"), ACL_NO_KEY);
    assert_int_equal(verdict("set w v"), ACL_ALLOWED);
    assert_int_equal(verdict("set w v get"), ACL_NO_KEY);
    assert_int_equal(verdict("set b v get"), ACL_ALLOWED);
    assert_int_equal(verdict("exists w r b"), ACL_ALLOWED);
    assert_int_equal(verdict("exists w x"), ACL_NO_KEY);
    assert_int_equal(verdict("mset w 1 r 2"), ACL_NO_KEY);
    assert_int_equal(verdict("mset w r b w"), ACL_ALLOWED); /* values are no keys */
    assert_int_equal(verdict("cw.explain x"), ACL_NO_KEY);
    assert_int_equal(verdict("getset w v"), ACL_NO_KEY);
    assert_int_equal(verdict("getset b v"), ACL_ALLOWED);
    apply("%W~r*");
    assert_int_equal(verdict("set r v get"), ACL_ALLOWED);
    shows("user u off ~r* %W~w* ~b* resetchannels +@all");
    apply("resetkeys %RW"); /* no pattern is that of the empty key alone */
    assert_int_equal(verdict("get b"), ACL_NO_KEY);
    shows("user u off ~ resetchannels +@all");
}

static void a_copy_is_whole_and_the_original_stays_as_it_was(void **state)
{
    (void)state;
    apply("on >one >two ~a %R~b &c +@read -get +select|0");
    struct acl_user *original = user;
    user = acl_user_copy(original);
    apply("<one ~more &d +get -select reset");
    shows("user u off resetchannels -@all");
    acl_user_unref(user);
    user = original;
    assert_true(acl_user_password_ok(user, slice_str("one")));
    assert_int_equal(verdict("get a"), ACL_NO_COMMAND);
    assert_int_equal(verdict("strlen b"), ACL_ALLOWED);
    assert_int_equal(verdict("select 0"), ACL_ALLOWED);
    assert_int_equal(user->birth, 7);
}

static void one_user_has_only_so_many_rules(void **state)
{
    char rule[64];
    int taken[4] = {0};

    (void)state;
    for (int i = 0; i < 2 * LIMIT_ACL_RULES; i++) {
        snprintf(rule, sizeof rule, "~key%d", i);
        taken[0] += acl_user_apply(user, slice_str(rule)) == NULL;
        snprintf(rule, sizeof rule, ">password%d", i);
        taken[1] += acl_user_apply(user, slice_str(rule)) == NULL;
        snprintf(rule, sizeof rule, "+get|%d", i);
        taken[2] += acl_user_apply(user, slice_str(rule)) == NULL;
        taken[3] += acl_user_apply(user, slice_str("(+get)")) == NULL;
    }
    assert_int_equal(taken[0], LIMIT_ACL_PATTERNS);
    assert_int_equal(taken[1], LIMIT_ACL_PASSWORDS);
    assert_int_equal(taken[2], LIMIT_ACL_RULES);
    assert_int_equal(taken[3], LIMIT_ACL_SELECTORS);
}

static void users_are_read_whole_or_not_at_all_and_keep_their_births(void **state)
{
    struct acl a;
    char why[ACL_WHY];
    struct slice two = slice_str("user x on +get\n# comment\n\nuser y on +set\n");

    (void)state;
    assert_int_equal(acl_open(&a, "secret"), 0);
    assert_true(acl_closed(&a));
    assert_int_equal(acl_parse(&a, two, "f", false, why), 0);
    assert_int_equal(a.count, 3);
    uint64_t x = acl_find(&a, slice_str("x"))->birth, y = acl_find(&a, slice_str("y"))->birth;
    assert_int_equal(acl_parse(&a, slice_str("user x on +get\nuser z +nonsense"), "f", false, why),
                     -ERR_INVAL);
    assert_string_equal(why, "f:2: word 3, '+nonsense': Unknown command or category name in ACL");
    assert_int_equal(a.count, 3);
    assert_int_equal(acl_parse(&a, slice_str("user x on +get\nuser y off +set"), "f", false, why),
                     0);
    assert_int_equal(acl_find(&a, slice_str("x"))->birth, x);
    assert_int_not_equal(acl_find(&a, slice_str("y"))->birth, y);
    assert_non_null(acl_login(&a, slice_str("default"), slice_str("secret")));
    assert_null(acl_login(&a, slice_str("default"), slice_str("other")));
    assert_null(acl_login(&a, slice_str("nobody"), slice_str("secret")));
    acl_close(&a);
}

static void one_set_of_rules_must_allow_all_of_a_command(void **state)
{
    (void)state;
    apply("+get +mget ~a* (+set +mget ~b*) ( +publish &c )");
    assert_int_equal(verdict("get a"), ACL_ALLOWED);
    assert_int_equal(verdict("set b v"), ACL_ALLOWED);
    assert_int_equal(verdict("publish c v"), ACL_ALLOWED);
    assert_int_equal(verdict("get b"), ACL_NO_KEY);
    assert_int_equal(verdict("set a v"), ACL_NO_KEY);
    assert_int_equal(verdict("mget a b"), ACL_NO_KEY);
    assert_int_equal(verdict("publish d v"), ACL_NO_CHANNEL);
    assert_int_equal(verdict("del a"), ACL_NO_COMMAND);
    shows("user u off ~a* resetchannels -@all +get +mget (~b* resetchannels -@all +set +mget) "
          "(resetchannels &c -@all +publish)");
    assert_non_null(acl_user_apply(user, slice_str("(on)")));
    assert_non_null(acl_user_apply(user, slice_str("((+get))")));
    assert_non_null(acl_user_apply(user, slice_str("(~a) +get)")));
    apply("clearselectors");
    assert_int_equal(verdict("set b v"), ACL_NO_COMMAND);
}

static void a_user_stays_in_its_databases(void **state)
{
    static const char *const refused[] = {"get k",    "dbsize",   "scan 0",      "eval x 0",
                                          "flushdb",  "flushall", "cw.backup x", "cw.restore x y",
                                          "select 0", "select x", "select 64",   "cw.changes 0"};
    struct buf rules = {0};

    (void)state;
    apply("~* &* +@all db=5 db=1,2,99 (+get ~shared db=0)");
    assert_false(acl_user_unlimited(user));
    for (size_t i = 0; i < sizeof refused / sizeof *refused; i++)
        assert_int_not_equal(verdict(refused[i]), ACL_ALLOWED);
    assert_int_equal(verdict("get shared"), ACL_ALLOWED);
    assert_int_equal(verdict("ping"), ACL_ALLOWED);
    assert_int_equal(verdict("select 2"), ACL_ALLOWED);
    assert_int_equal(verdict("select 5"), ACL_NO_DATABASE);
    database = 1;
    assert_int_equal(verdict("flushdb"), ACL_ALLOWED);
    assert_int_equal(verdict("flushall"), ACL_NO_DATABASE);
    shows("user u off ~* &* db=1,2 +@all (~shared resetchannels db=0 -@all +get)");
    assert_int_equal(acl_user_describe_in(user, 0, &rules), 0);
    assert_true(slice_equal(slice_of(buf_head(&rules), buf_len(&rules)),
                            slice_str("-@all (~shared resetchannels -@all +get)")));
    buf_free(&rules);
    assert_non_null(acl_user_apply(user, slice_str("db=")));
    assert_non_null(acl_user_apply(user, slice_str("db=1,")));
    assert_non_null(acl_user_apply(user, slice_str("db=-1")));
    apply("clearselectors resetdbs");
    assert_int_equal(verdict("get k"), ACL_NO_DATABASE);
    apply("alldbs");
    assert_true(acl_user_unlimited(user));
}

static void names_that_only_other_servers_have_allow_nothing(void **state)
{
    static const char *const typos[] = {"-flushal", "+@raed", "-cw.putt", "-client|capaa", "+."};

    (void)state;
    apply("~* +vadd +json.get +@search +client|capa +commandlog|get +debug|sleep");
    for (uint32_t i = 0; i < command_count(); i++)
        assert_false(acl_user_may_run(user, i));
    apply("+@all -hsetex -@json -script|show -function|load");
    assert_int_equal(verdict("function flush"), ACL_ALLOWED);
    apply("-function|flush");
    assert_int_equal(verdict("function flush"), ACL_NO_COMMAND);
    for (size_t i = 0; i < sizeof typos / sizeof *typos; i++)
        assert_non_null(acl_user_apply(user, slice_str(typos[i])));
}

static void files_load_as_other_servers_and_editors_save_them(void **state)
{
    static const char *const files[] = {
        "user default on nopass sanitize-payload ~* &* alldbs +@all\n"
        "user x on sanitize-payload %R~* resetchannels db=0,1 -@all +get (~b* resetchannels alldbs "
        "-@all +set)\n",
        ("\xef\xbb\xbfuser default on nopass ~* &* +@all\r\n\r\nuser x on %R~* db=0,1 +get (+set "
         "~b*)\r\n"),
        "# users\ruser default on nopass ~* &* +@all\r\tUSER  x ON %r~* DB=1,0\t+GET ( ~b* +set )"};
    const struct slice expected = slice_str(
        "user default on nopass ~* &* +@all\n"
        "user x on %R~* resetchannels db=0,1 -@all +get (~b* resetchannels -@all +set)\n");
    char why[ACL_WHY];

    (void)state;
    for (size_t i = 0; i < sizeof files / sizeof *files; i++) {
        struct buf text = {0};
        struct acl a;

        assert_int_equal(acl_open(&a, "secret"), 0);
        assert_int_equal(acl_parse(&a, slice_str(files[i]), "f", false, why), 0);
        assert_int_equal(acl_print(&a, false, &text), 0);
        assert_true(slice_equal(slice_of(buf_head(&text), buf_len(&text)), expected));
        buf_free(&text);
        acl_close(&a);
    }
}

static void an_error_names_the_word_but_no_password(void **state)
{
    static const char *const cases[][2] = {
        {"\r\nuser x on >hunter2 +@raed", "f:2: word 5, '+@raed': Unknown"},
        {"user x on >hunter2 alkeys", "word 5, 'alkeys': Syntax"},
        {"user x on >hunter2 ~* everything", "word 6, 'everything': Syntax"},
        {"user x on (+get +gett ~*)", "word 5, '+gett': Unknown"},
        {"user x (+get ~* >hunter2", "word 3, '(+get': Unmatched"},
        {"user x nopass +get\xc2\xa0+set", "word 4, '+get\\xc2\\xa0+set'"},
        {"usr x on >hunter2", "word 1, 'usr': line should"},
        {"user", "after word 1: Usernames"},
        {"user x on <hunter2", "word 4, '<...': The password"},
        {"user x on #hunter2", "word 4, '#...': The password hash"},
        {"user x (>hunter2 +get)", "word 3, '>...': Syntax"},
        {"user x on +get>hunter2", "word 4, '+get>...': Unknown"},
        {"user x on \">hunter2\"", "word 4 (not shown"},
        {"user x on hunter2 ~*", "word 4 (not shown"},
        {"user x on >my hunter2 ~*", "word 5 (not shown"},
        {"hunter2", "word 1 (not shown"},
        {"\xff\xfeu", "UTF-16"},
    };
    char why[ACL_WHY];
    struct acl a;

    (void)state;
    assert_int_equal(acl_open(&a, NULL), 0);
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        assert_int_equal(acl_parse(&a, slice_str(cases[i][0]), "f", false, why), -ERR_INVAL);
        if (strstr(why, cases[i][1]) == NULL || strstr(why, "hunter") != NULL)
            fail_msg("%s: %s", cases[i][0], why);
    }
    acl_close(&a);
}

static void a_password_may_be_given_as_its_hash(void **state)
{
    /* SHA-256 of "secret" */
    const char *hash = "#2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";
    char text[80];
    struct acl a;
    int rc;

    (void)state;
    assert_int_equal(acl_open(&a, hash), 0);
    assert_non_null(acl_login(&a, slice_str("default"), slice_str("secret")));
    assert_null(acl_login(&a, slice_str("default"), slice_str(hash)));
    assert_false(acl_require(&a, "secret", &rc));
    assert_false(acl_require(&a, hash, &rc));
    snprintf(text, sizeof text, "%s0", hash);
    assert_true(acl_require(&a, text, &rc)); /* a password like another */
    assert_non_null(acl_login(&a, slice_str("default"), slice_str(text)));
    assert_true(acl_require(&a, "", &rc));
    assert_false(acl_closed(&a));
    assert_false(acl_require(&a, NULL, &rc));
    acl_close(&a);
}

static void there_are_only_so_many_users(void **state)
{
    struct acl a;
    int rc = 0;
    uint32_t count = 1;

    (void)state;
    assert_int_equal(acl_open(&a, NULL), 0);
    for (; rc == 0; count++) {
        char name[16];

        snprintf(name, sizeof name, "u%u", count);
        rc = acl_put(&a, acl_user_new(slice_str(name), count + 1));
    }
    assert_int_equal(rc, -ERR_LIMIT);
    assert_int_equal(a.count, LIMIT_ACL_USERS);
    assert_true(acl_remove(&a, slice_str("u500")));
    assert_null(acl_find(&a, slice_str("u500")));
    assert_non_null(acl_find(&a, slice_str("u501")));
    assert_false(acl_remove(&a, slice_str("u500")));
    acl_close(&a);
}

static void the_log_keeps_the_newest_and_counts_what_is_alike(void **state)
{
    struct acl_log log = {.most = 3};
    struct slice who = slice_str("who"), client = slice_str("client");

    (void)state;
    for (int i = 0; i < 5; i++)
        acl_log_note(&log, 1000, ACL_REFUSED_AUTH, false, slice_str("AUTH"), who, client);
    assert_int_equal(log.count, 1);
    assert_int_equal(log.entries[0]->count, 5);
    acl_log_note(&log, 61000, ACL_REFUSED_AUTH, false, slice_str("AUTH"), who,
                 client); /* a minute later */
    assert_int_equal(log.count, 2);
    acl_log_note(&log, 61000, ACL_REFUSED_KEY, false, slice_str("k"), who, client);
    acl_log_note(&log, 61000, ACL_REFUSED_KEY, false, slice_str("l"), who, client);
    assert_int_equal(log.count, 3);
    assert_string_equal(log.entries[0]->object, "l");
    assert_int_equal(log.entries[2]->created_ms, 61000);
    log.most = 1;
    acl_log_note(&log, 61000, ACL_REFUSED_KEY, false, slice_str("l"), who, client);
    assert_int_equal(log.count, 1);
    assert_int_equal(log.entries[0]->count, 2);
    log.most = 0;
    acl_log_note(&log, 61000, ACL_REFUSED_KEY, false, slice_str("m"), who, client);
    assert_int_equal(log.count, 1);
    acl_log_clear(&log);
}

#define BYTES(literal) slice_of(literal, sizeof(literal) - 1)

static void the_registers_of_users_keep_their_bytes(void **state)
{
    struct catalog *c = catalog_new(1, NULL, NULL);
    struct catalog_draft d = catalog_draft_begin(c, 1);
    struct acl a;

    (void)state;
    assert_int_equal(acl_open(&a, NULL), 0);
    assert_int_equal(acl_put(&a, acl_user_new(slice_str("app"), 7)), 0);
    struct acl_edit e = {.acl = &a, .draft = &d};

    assert_true(acl_edit_draft(&e, BYTES("\0\3app")));
    assert_true(slice_equal(catalog_draft_get(&d, 1, slice_str("app")),
                            BYTES("\7\0\0\0\0\0\0\0off resetchannels -@all")));
    acl_close(&a);
    catalog_draft_free(&d);
    catalog_free(c);
}

static void another_node_opens_neither_an_exposed_node_nor_an_unreadable_user(void **state)
{
    struct catalog *c = catalog_new(1, NULL, NULL);
    struct acl a;

    (void)state;
    assert_int_equal(acl_open(&a, "password"), 0);
    assert_int_equal(catalog_register_set(c, CATALOG_USER, slice_str("default"),
                                          BYTES("\0\0\0\0\0\0\0\0on nopass"), 1),
                     0);
    assert_int_equal(catalog_register_set(c, CATALOG_USER, slice_str("app"),
                                          BYTES("\0\0\0\0\0\0\0\0on nopass +@all -future"), 1),
                     0);
    assert_int_equal(acl_catalog_apply(&a, c, true, &(uint64_t){0}), 0);
    assert_true(acl_closed(&a));
    assert_false(acl_find(&a, slice_str("app"))->on);
    assert_int_equal(acl_catalog_apply(&a, c, false, &(uint64_t){0}), 0);
    assert_false(acl_closed(&a));
    acl_close(&a);
    catalog_free(c);
}

#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        T(a_new_user_may_do_nothing),
        T(later_rules_win),
        T(rules_about_commands_replace_older_ones_about_the_same),
        T(a_command_that_runs_alone_may_have_subcommands_too),
        T(keys_are_allowed_for_what_a_command_does_to_them),
        T(a_copy_is_whole_and_the_original_stays_as_it_was),
        T(one_user_has_only_so_many_rules),
        T(users_are_read_whole_or_not_at_all_and_keep_their_births),
        T(one_set_of_rules_must_allow_all_of_a_command),
        T(a_user_stays_in_its_databases),
        T(names_that_only_other_servers_have_allow_nothing),
        T(files_load_as_other_servers_and_editors_save_them),
        T(an_error_names_the_word_but_no_password),
        T(a_password_may_be_given_as_its_hash),
        T(the_registers_of_users_keep_their_bytes),
        T(another_node_opens_neither_an_exposed_node_nor_an_unreadable_user),
        T(there_are_only_so_many_users),
        T(the_log_keeps_the_newest_and_counts_what_is_alike),
    };

    return cmocka_run_group_tests_name("users", tests, NULL, NULL);
}

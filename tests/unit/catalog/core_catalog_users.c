/* How the edits of the nodes' files change users, and what the first change of all makes of those files. */
#include "base/err.h"
#include "base/hash.h"
#include "base/varint.h"
#include "core/catalog/catalog_paxos.h"
#include "core/catalog/catalog_users_impl.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

#define OPEN "on nopass ~* &* +@all"

static struct catalog *catalog;
static bool locked_out, saves;
static const char *file_user;
static bool refused; /* by the last reading */

static int setup(void **state)
{
    (void)state;
    catalog = catalog_new(1, NULL, NULL);
    locked_out = saves = false;
    file_user = "app";
    return catalog == NULL;
}

static int teardown(void **state)
{
    (void)state;
    catalog_free(catalog);
    return 0;
}

static void commit(struct catalog_draft *d)
{
    uint64_t stamp = catalog_order_of(catalog)->stamp;
    const struct catalog_order next = {.stamp = stamp != 0 ? stamp + 1
                                                           : catalog_order_first_of_era(1, 0)};
    struct buf change = {0};

    assert_int_equal(catalog_order_encode_change(d, &next, &change), 0);
    assert_int_equal(catalog_order_apply(catalog, buf_slice(&change)), 0);
    buf_free(&change);
    catalog_draft_free(d);
}

/* The aclfile has one user, unless its rules are empty. */
static struct catalog_files files_of(const char *requirepass, const char *rules, struct buf *users)
{
    if (rules[0] != '\0')
        assert_true(buf_append_string(users, slice_str(file_user)) == 0 &&
                    buf_append_string(users, slice_str(rules)) == 0);
    return (struct catalog_files){slice_str(requirepass), buf_slice(users), true};
}

static void publish(const char *node, const char *requirepass, const char *rules)
{
    struct buf users = {0};
    struct catalog_files files = files_of(requirepass, rules, &users);

    assert_int_equal(catalog_users_publish_files(catalog, slice_str(node), &files, 1), 0);
    buf_free(&users);
}

static void found(void)
{
    struct catalog_draft d = catalog_draft_begin(catalog, 1);

    catalog_users_draft_first(&d);
    commit(&d);
}

static void begin(const char *rules)
{
    publish("1", OPEN, rules);
    publish("2", OPEN, rules);
    found();
}

static void note(void *context, const struct catalog_note *n)
{
    (void)context;
    refused |= n->outcome >= CATALOG_EDIT_REFUSED;
}

static void read_both(const char *node, const char *requirepass, const char *rules)
{
    struct catalog_draft d = catalog_draft_begin(catalog, 1);
    struct buf users = {0};
    struct catalog_files files = files_of(requirepass, rules, &users);

    refused = false;
    catalog_users_read_files(&d, &files,
                             &(struct catalog_reader){.node = slice_str(node),
                                                      .applies = !saves,
                                                      .is_saved = saves,
                                                      .locked_out = locked_out,
                                                      .note = note});
    commit(&d);
    buf_free(&users);
}

static void reload(const char *node, const char *rules)
{
    read_both(node, OPEN, rules);
}

static void command(const char *name, const char *rules)
{
    struct catalog_draft d = catalog_draft_begin(catalog, 1);

    catalog_users_put(&d, slice_str(name), (struct catalog_user){7, slice_str(rules)});
    commit(&d);
}

static const char *rules_of(const char *name)
{
    static char text[256];
    struct slice rules =
        catalog_users_unpack(catalog_register_value(catalog, CATALOG_USER, slice_str(name))).rules;

    snprintf(text, sizeof text, "%.*s", (int)rules.len, (const char *)rules.data);
    return text;
}

#define EXPECT(rules) assert_string_equal(rules_of("app"), rules)

/* As node `own` sees a cluster of two. */
static const struct catalog_status *status_at(const char *own, const char *other)
{
    static struct catalog_status status;

    catalog_drift_find(catalog, (struct slice[]){slice_str(own), slice_str(other)}, 2,
                       slice_str(rules_of("app")[0] != 0 ? "\3app\7default" : "\7default"),
                       &status);
    return &status;
}

static void an_edit_changes_only_what_it_names(void **state)
{
    static const struct {
        const char *file, *commanded, *edited, *result; /* NULL: refused, and nothing changes */
    } cases[] = {
        {"on #a ~* &* +@all", "on #a ~k &* +@all -del", "on #b ~* &* +@all",
         "on #b ~k &* +@all -del"},
        {"on #a &* +@all", "on #c &* +@all", "on #a #b &* +@all", "on #c #b &* +@all"},
        {"on #a &* +@all", "on #a #c &* +@all", "on #b &* +@all", "on #b &* +@all"},
        {"on #a &* +@all", "on #a #b &* +@all", "on #b &* +@all", "on #b &* +@all"},
        {"on #a &* +@all", "off #a &* +@all", "on #b &* +@all", "off #b &* +@all"},
        {"on #a &* +@all", "on #a &* +@all -del", "on #a &* +@all -set", NULL},
        {"on #a &* +@all", "on #a &* -@all +get", "on #a &* +@all -set", NULL},
        {"on #a &* +@all", "on #a &* +@all -del", "on #a &* -@all +get", NULL},
        {"on #a ~a ~b &* +@all", "on #a ~a &* +@all", "on #a ~a ~b ~c &* +@all", NULL},
        {"on #a ~a &* +@all", "on #a ~* &* +@all", "on #a ~a ~c &* +@all", NULL},
        {"on #a ~a &* +@all", "on #a ~a ~b &* +@all", "on #a ~* &* +@all", NULL},
        {"on #a &* +@all", "on #a &* db=1 +@all", "on #a resetchannels &c +@all", NULL},
        {"on #a &* +@all -@read +get", "on #b &* +@all -@read +get", "on #a &* +@all +get -@read",
         "on #b &* +@all +get -@read"},
        {"on #a &* -@all (~a &* +@all)", "on #a &* -@all (~a &* +@all) (~b &* +@all)",
         "on #a &* -@all (~a &* +@all) (~c &* +@all)", NULL},
        {"on #a &* +@all", "", "on #b &* +@all", NULL},
        {"on #a &* -@all +get +set", "on #a &* -@all +get -set", "on #a &* -@all +set +get", NULL},
        {"on #a &* -@all +@read -@dangerous", "on #a &* -@all +@read -@dangerous +ping",
         "on #a &* -@all +@read +@write -@dangerous", NULL},
        {"off #a &* -@all", "off #a &* +@all", "on #a &* -@all +get", NULL},
        {"on #a &* -@all", "on #a &* +@all", "off #b &* -@all +get", "off #b &* +@all"},
    };

    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        begin(cases[i].file);
        command("app", cases[i].commanded);
        for (int round = 0; round < 4; round++) {
            reload(round % 2 == 0 ? "1" : "2", cases[i].edited);
            EXPECT(cases[i].result ?: cases[i].commanded);
            assert_true(refused || cases[i].result != NULL);
            assert_string_equal(status_at("1", "2")->refused, refused ? "app" : "");
            assert_string_equal(status_at("1", "2")->drifted, "");
        }
        teardown(state);
        setup(state);
    }
}

static void half_of_an_edit_gives_anonymous_clients_no_right(void **state)
{
    (void)state;
    begin("on #a &* +@all");
    command("app", "on #a &* +@all -keys");
    reload("1", "on nopass &* -@all +get");
    EXPECT("on #a &* +@all -keys");
    command("app", "on #a &* -@all +get");
    reload("1", "on nopass &* -@all +get");
    EXPECT("on nopass &* -@all +get");

    command("app", "on #b &* -@all +get");
    command("app", "on nopass &* -@all +get");
    reload("1", "on #b &* -@all +@admin");
    EXPECT("on nopass &* -@all +get");
    reload("1", "on #c &* -@all +@admin");
    EXPECT("on #c &* -@all +@admin");
}

static void removing_requirepass_does_not_bypass_a_refused_line(void **state)
{
    (void)state;
    file_user = "default";
    publish("1", "on #a ~* &* +@all", "");
    found();
    command("default", "on #a ~* &* +@all -keys");
    reload("1", "on nopass &* -@all +get");
    assert_string_equal(rules_of("default"), "on #a ~* &* +@all -keys");
    command("default", "on #a &* -@all +get");
    reload("1", "on nopass &* -@all +get");
    assert_string_equal(rules_of("default"), "on nopass &* -@all +get");
    assert_false(refused);
}

static void a_late_reading_repeats_no_creation_but_a_removed_line_always_deletes(void **state)
{
    (void)state;
    begin("");
    reload("1", "on #a &* +@all");
    command("app", "");
    reload("2", "");
    reload("2", "on #a ~k &* +@all");
    EXPECT("");
    reload("1", "");
    command("app", "on #b &* +@all");
    reload("2", "");
    EXPECT("");
}

static void an_edit_can_be_taken_back_and_made_again(void **state)
{
    static const char *const versions[] = {"on #b &* +@all", "on #a &* +@all",  "",
                                           "on #a &* +@all", "off #b &* +@all", "on #a &* +@all"};

    (void)state;
    begin("on #a &* +@all");
    for (size_t i = 0; i < 3 * sizeof versions / sizeof *versions; i++) {
        const char *rules = versions[i % (sizeof versions / sizeof *versions)];

        reload(i % 2 == 0 ? "1" : "2", rules);
        EXPECT(rules);
        reload(i % 2 == 0 ? "2" : "1", rules);
        EXPECT(rules);
    }
}

static void a_file_restores_no_password_that_commands_have_set_and_withdrawn(void **state)
{
    (void)state;
    begin("on #a &* +@all");
    command("app", "on #b &* +@all");
    command("app", "on #c &* +@all");
    reload("1", "on #b &* +@all");
    EXPECT("on #c &* +@all");
}

static void a_file_withdraws_what_commands_have_withdrawn_and_granted_again(void **state)
{
    (void)state;
    begin("on #a &* +@all");
    command("app", "off #a &* +@all");
    command("app", "on #a &* +@all");
    reload("1", "off #a &* +@all");
    EXPECT("off #a &* +@all");
    reload("1", "on #a &* +@all");
    reload("new", "on #a &* +@all");
    reload("new", "off #a &* +@all");
    EXPECT("off #a &* +@all");
}

static void the_last_version_wins_over_one_that_a_node_has_read_late(void **state)
{
    (void)state;
    begin("on #a &* +@all");
    reload("1", "on #c &* +@all");
    reload("2", "on #b &* +@all");
    reload("2", "on #c &* +@all");
    EXPECT("on #c &* +@all");
    reload("1", "on #e &* +@all");
    command("app", "on #x &* +@all");
    reload("2", "on #d &* +@all");
    reload("2", "on #e &* +@all");
    EXPECT("on #d &* +@all");
}

static void a_node_that_has_missed_a_withdrawal_and_its_reversal_withdraws(void **state)
{
    static const char *const withdrawals[] = {"", "off #a &* +@all", "on #a &* +@all -set"};

    for (size_t i = 0; i < sizeof withdrawals / sizeof *withdrawals; i++) {
        begin("on #a &* +@all");
        reload("1", withdrawals[i]);
        reload("1", "on #a &* +@all");
        reload("2", "on #a &* +@all");
        reload("2", withdrawals[i]);
        EXPECT(withdrawals[i]);
        teardown(state);
        setup(state);
    }
}

static void the_file_from_before_acl_save_restores_no_password(void **state)
{
    static const char *const commanded[] = {"", "on #b &* +@all"};

    for (size_t i = 0; i < sizeof commanded / sizeof *commanded; i++) {
        begin("on #a &* +@all");
        command("app", commanded[i]);
        saves = true;
        reload("1", commanded[i]);
        saves = false;
        reload("1", "on #a &* +@all");
        EXPECT(commanded[i]);
        teardown(state);
        setup(state);
    }
}

static void a_new_node_adds_only_a_user_that_the_cluster_has_never_had(void **state)
{
    (void)state;
    begin("");
    read_both("3", "on #other ~* &* +@all", "on #a &* +@all");
    EXPECT("on #a &* +@all");
    assert_string_equal(rules_of("default"), OPEN);
    reload("4", "on #b &* +@all");
    EXPECT("on #a &* +@all");
    command("app", "");
    reload("5", "on #c &* +@all");
    EXPECT("");
}

static void a_new_requirepass_restores_all_rights_only_in_a_lock_out_and_once(void **state)
{
    (void)state;
    begin("");
    command("default", "off nopass &* -@all");
    read_both("1", "on #a ~* &* +@all", "");
    assert_string_equal(rules_of("default"), "off #a &* -@all");
    locked_out = true;
    read_both("2", "on #a ~* &* +@all", "");
    read_both("3", "on #new ~* &* +@all", "");
    assert_string_equal(rules_of("default"), "off #a &* -@all");
    read_both("2", "on #b ~* &* +@all", "");
    assert_string_equal(rules_of("default"), "on #b ~* &* +@all");
}

static void the_first_change_prefers_registers_and_passwords_and_names_conflicts(void **state)
{
    (void)state;
    publish("1", OPEN, "on #a &* +@all");
    publish("2", "on #p ~* &* +@all", "on #b &* +@all");
    assert_int_equal(
        catalog_register_set(catalog, CATALOG_USER, slice_str("app"), slice_str(""), UINT32_MAX),
        0);
    found();
    EXPECT("");
    assert_string_equal(rules_of("default"), "on #p ~* &* +@all");
    assert_string_equal(status_at("1", "2")->conflicts, "default");
    command("default", "on #p ~* &* +@all");
    assert_string_equal(status_at("1", "2")->conflicts, "");
}

static void a_refusal_ends_when_the_edit_is_undone_or_in_force(void **state)
{
    (void)state;
    begin("on #a &* -@all");
    command("app", "on #a &* -@all +ping");
    reload("1", "on #a &* +@all");
    reload("2", "on #a &* +@all");
    reload("1", "on #a &* -@all");
    assert_false(refused);
    command("app", "on #a &* +@all");
    assert_string_equal(status_at("2", "1")->refused, "");
    reload("2", "on #a &* -@all");
    assert_true(refused);
    reload("2", "on #a &* -@all +get");
    EXPECT("on #a &* -@all +get");
}

static void the_default_user_stays_closed_when_its_password_moves_between_the_files(void **state)
{
    static const char closed[] = "on #a ~* &* +@all";

    (void)state;
    file_user = "default";
    publish("1", closed, "");
    found();
    read_both("1", OPEN, closed);
    assert_false(refused);
    assert_string_equal(rules_of("default"), closed);
    read_both("1", OPEN, "");
    assert_true(refused);
    assert_string_equal(rules_of("default"), closed);
    assert_string_equal(status_at("1", "1")->drifted, "default");
    read_both("1", closed, "");
    assert_false(refused);
}

static void health_names_what_differs_from_all_files_unless_a_command_did_it(void **state)
{
    static const char *const images[] = {"", "on #b &* -@all +get +set", "on #a &* -@all +get",
                                         "off #a &* -@all +get +set"};

    for (size_t i = 0; i < sizeof images / sizeof *images; i++) {
        begin("on #a &* -@all +get +set");
        command("app", "on #a #c &* -@all +get +set +ping");
        assert_string_equal(status_at("1", "2")->drifted, "");
        read_both("3", "on #p ~* &* +@all", images[i]);
        assert_string_equal(status_at("3", "2")->drifted, "");
        read_both("4", "on #p ~* &* +@all", images[i]);
        assert_string_equal(status_at("3", "4")->drifted, "app, default");
        command("app", images[i]);
        assert_string_equal(status_at("3", "4")->drifted, "default");
        teardown(state);
        setup(state);
    }
}

/* In this history of release 0.4.0, a file has added "+set" and "#b", and commands have removed them. */
static void a_history_of_single_words_still_refuses_a_late_file(void **state)
{
    static const char *const words[] = {"+set", "#b"};
    struct buf history = {0};

    (void)state;
    begin("on #a &* -@all +get");
    struct catalog_draft d = catalog_draft_begin(catalog, 1);

    assert_int_equal(buf_append(&history, "\3\0", 2), 0);
    for (uint64_t i = 0; i < 4; i++)
        catalog_users_append_entry(
            &d,
            (struct entry){(hash64(words[i % 2], strlen(words[i % 2])) & ~UINT64_C(3)) |
                               (1 + i / 2),
                           2 + i / 2},
            &history);
    catalog_draft_put(&d, CATALOG_HISTORY, slice_str("app"), buf_slice(&history));
    commit(&d);
    buf_free(&history);
    reload("2", "on #b &* -@all +get +set");
    EXPECT("on #a &* -@all +get");
    reload("2", "on #c &* -@all +get +del");
    EXPECT("on #c &* -@all +get +del");
}

static void a_bystander_changes_no_user(void **state)
{
    struct catalog *old = catalog_new(2, NULL, NULL);
    struct buf batch = {0};

    (void)state;
    begin("on #a &* +@all");
    assert_int_equal(catalog_register_set(old, CATALOG_USER, slice_str("app"), slice_str(""),
                                          catalog_order_of(catalog)->stamp / 1000 + 1),
                     0);
    assert_int_equal(
        catalog_encode(old, &(uint64_t){0}, (struct catalog_texts){.all = true}, SIZE_MAX, &batch),
        0);
    assert_int_equal(catalog_merge(catalog, buf_slice(&batch), CATALOG_FROM_BYSTANDER), 0);
    EXPECT("on #a &* +@all");
    buf_free(&batch);
    catalog_free(old);
}

/* Each damaged copy of a batch is merged or refused, and its registers are read without a crash. */
static void damaged_records_are_errors(void **state)
{
    struct catalog *sound = catalog;
    struct buf batch = {0};
    size_t errors = 0;

    (void)state;
    begin("on #a ~k &* +@all (~s &* +@all)");
    reload("1", "on #b ~k &* +@all");
    catalog_order_vote(catalog)->voter = 1;
    assert_int_equal(catalog_encode(catalog, &(uint64_t){0}, (struct catalog_texts){.all = true},
                                    SIZE_MAX, &batch),
                     0);
    assert_int_equal(catalog_order_encode_vote(catalog, &batch), 0);
    assert_int_equal(catalog_merge(catalog, buf_slice(&batch), 0), -ERR_FORMAT);
    for (size_t bit = 0; bit < 8 * buf_len(&batch); bit++) {
        struct buf users = {0};
        struct catalog_files files = files_of(OPEN, "off #c &* -@all", &users);

        catalog = catalog_new(1, NULL, NULL);
        buf_head(&batch)[bit / 8] ^= 1 << bit % 8;
        errors += catalog_merge(catalog, buf_slice(&batch), CATALOG_FROM_DISK) != 0;
        buf_head(&batch)[bit / 8] ^= 1 << bit % 8;
        struct catalog_draft d = catalog_draft_begin(catalog, 1);

        catalog_users_read_files(&d, &files,
                                 &(struct catalog_reader){.node = slice_str("1"), .applies = true});
        catalog_draft_free(&d);
        status_at("1", "2");
        catalog_free(catalog);
        buf_free(&users);
    }
    assert_true(errors > 0);
    catalog = sound;
    buf_free(&batch);
}

#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        T(an_edit_changes_only_what_it_names),
        T(half_of_an_edit_gives_anonymous_clients_no_right),
        T(removing_requirepass_does_not_bypass_a_refused_line),
        T(a_late_reading_repeats_no_creation_but_a_removed_line_always_deletes),
        T(an_edit_can_be_taken_back_and_made_again),
        T(a_file_restores_no_password_that_commands_have_set_and_withdrawn),
        T(a_file_withdraws_what_commands_have_withdrawn_and_granted_again),
        T(the_last_version_wins_over_one_that_a_node_has_read_late),
        T(a_node_that_has_missed_a_withdrawal_and_its_reversal_withdraws),
        T(the_file_from_before_acl_save_restores_no_password),
        T(a_new_node_adds_only_a_user_that_the_cluster_has_never_had),
        T(a_new_requirepass_restores_all_rights_only_in_a_lock_out_and_once),
        T(the_first_change_prefers_registers_and_passwords_and_names_conflicts),
        T(a_refusal_ends_when_the_edit_is_undone_or_in_force),
        T(the_default_user_stays_closed_when_its_password_moves_between_the_files),
        T(health_names_what_differs_from_all_files_unless_a_command_did_it),
        T(a_history_of_single_words_still_refuses_a_late_file),
        T(a_bystander_changes_no_user),
        T(damaged_records_are_errors),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

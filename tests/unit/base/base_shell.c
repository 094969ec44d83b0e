/* Words in printed commands. */
#include "base/shell.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdint.h>

#include <cmocka.h>

static void only_a_word_that_a_shell_would_change_is_quoted(void **state)
{
    (void)state;
    assert_string_equal(SHELL_QUOTED("/var/lib/clockwise-1"), "/var/lib/clockwise-1");
    assert_string_equal(SHELL_QUOTED(""), "''");
    assert_string_equal(SHELL_QUOTED("/my data/$HOME;*"), "'/my data/$HOME;*'");
    assert_string_equal(SHELL_QUOTED("~ann's"), "'~ann'\\''s'");
}

static void a_word_is_never_cut_short(void **state)
{
    char out[sizeof "'a b'"];

    (void)state;
    assert_string_equal(shell_quote("a b", out, sizeof out), "'a b'");
    assert_string_equal(shell_quote("a bc", out, sizeof out), "...");
    assert_string_equal(shell_quote("a'", out, sizeof out), "...");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_a_word_that_a_shell_would_change_is_quoted),
        cmocka_unit_test(a_word_is_never_cut_short),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

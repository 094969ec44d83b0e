/* What the tools may print of an archive, and of rclone's errors. */
#include "tools/lib_secret.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static void a_name_ends_before_any_credentials(void **)
{
    static const char *const cases[][2] = {{"rclone::s3,secret_access_key=sesame:b", "rclone::s3~"},
                                           {"rclone:vault,pass=sesame", "rclone:vault~"},
                                           {":s3,key=sesame:b", ":s3~"},
                                           {"sftp://me:sesame@host/a", "sftp~"},
                                           {"me:sesame@host:a", "me~"}};

    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        assert_memory_equal(secret_hide(cases[i][0]), cases[i][1], strlen(cases[i][1]));
        assert_int_equal(strlen(secret_hide(cases[i][0])), strlen(cases[i][1]) + 8);
    }
}

static void other_names_stay(void **)
{
    static const char *const cases[] = {"", "rclone:vault:me@shop", "/a:b,c", "a,b", "at-09:30"};

    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++)
        assert_string_equal(secret_hide(cases[i]), cases[i]);
}

static void an_error_keeps_its_reason_and_loses_the_credentials(void **)
{
    static const char *const remote = ":crypt,remote=':s3,key=inner:b',pass='open, sesame',x=pw:";
    static const char *const cases[][2] = {
        {"remote \":s3,key=a\\\"b,c:d\" to wrap: no backend",
         "remote \":s3***\" to wrap: no backend"},
        {"bad :s3,key=a b", "bad :s3***"},
        {"item \"pass\" = \"open, sesame\", inner, pw, pwd",
         "item \"pass\" = \"***\", ***, ***, pwd"},
        {"Get \"https://me:a@b@host/a?sig=b\": why?", "Get \"https://***@host/a***\": why?"},
        {"status code: 403, request id: 7", "status code: 403, request id: 7"},
        {"\",a=\\", "\"***"}};

    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct buf out = {};

        assert_int_equal(secret_scrub(slice_str(cases[i][0]), remote, &out), 0);
        assert_int_equal(buf_append(&out, "", 1), 0);
        assert_string_equal((const char *)buf_head(&out), cases[i][1]);
        buf_free(&out);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_name_ends_before_any_credentials), cmocka_unit_test(other_names_stay),
        cmocka_unit_test(an_error_keeps_its_reason_and_loses_the_credentials)};

    return cmocka_run_group_tests(tests, nullptr, nullptr);
}

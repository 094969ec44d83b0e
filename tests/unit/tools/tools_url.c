/* The URLs of import and export. */
#include "tools/move/server/url.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

static void every_part_of_a_url_is_parsed(void **state)
{
    static const char *const cases[][2] = {{"redis://db", "0|||db|6379|0"},
                                           {"REDISS://db.example:1/", "1|||db.example|1|0"},
                                           {"valkey://[::1]:65535/99", "0|||::1|65535|99"},
                                           {"valkeys://secret@db/3", "1||secret|db|6379|3"},
                                           {"redis://:a@b/c:d?@db", "0||a@b/c:d?|db|6379|0"},
                                           {"redis://m%3Ae:%40%zz%4@db", "0|m:e|@%zz%4|db|6379|0"}};
    struct url url;
    char parts[4096];

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        assert_null(url_parse(cases[i][0], &url));
        snprintf(parts, sizeof parts, "%d|%s|%s|%s|%s|%u", url.tls, url.user, url.password,
                 url.host, url.port, url.database);
        assert_string_equal(parts, cases[i][1]);
    }
}

static void malformed_urls_are_refused(void **state)
{
    static const char *const cases[] = {"",
                                        "db:6379",
                                        "redis://",
                                        "redis://:6379",
                                        "redis://db:",
                                        "redis://db:65536",
                                        "redis://db:123456",
                                        "redis://::1",
                                        "redis://[::1",
                                        "redis://db/-1",
                                        "redis://db/1/2",
                                        "redis://db/99999999999",
                                        "redis://db?db=1",
                                        "redis://a%00b@db",
                                        "redis://d b"};
    struct url url;

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++)
        assert_non_null(url_parse(cases[i], &url));
}

static void credentials_are_hidden_in_place(void **state)
{
    char text[] = "redis://me:p@ss@db/1";

    (void)state;
    url_hide_credentials(text);
    assert_string_equal(text, "redis://*******@db/1");
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(every_part_of_a_url_is_parsed),
                                       cmocka_unit_test(malformed_urls_are_refused),
                                       cmocka_unit_test(credentials_are_hidden_in_place)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}

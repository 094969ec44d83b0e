/* The times that restore --at accepts and refuses (tools/backup/format/point_time.h). */
#include "tools/backup/format/point_time.h"
#include "tools/lib_subcommand.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define HOUR_MS UINT64_C(3600000)
#define NOW_MS  UINT64_C(1798804800000) /* Friday 2027-01-01, 13:00 in Berlin */

/* `expected` is a part of the time in UTC, or of the refusal. */
static void check(const char *text, uint64_t archive_hours, const char *expected)
{
    char time[POINT_TIME_TEXT];
    uint64_t ms;
    const char *why = point_time_parse(text, NOW_MS, NOW_MS - archive_hours * HOUR_MS, &ms);
    const char *got = why != NULL ? why : point_time_format(ms, time);

    if (strstr(got, expected) == NULL)
        fail_msg("'%s': %s, not %s", text, got, expected);
}

static void check_all(const char *const *texts, const char *expected)
{
    while (*texts != NULL)
        check(*texts++, 24, expected);
}

#define ALL(expected, ...) check_all((const char *[]){__VA_ARGS__, NULL}, expected)

static void one_moment_has_many_spellings(void **state)
{
    const char *moment = "2026-12-31T20:30:00.000Z";

    (void)state;
    ALL(moment, moment, "2026-12-31t20:30:00z", "2026-12-31T15:30:00-05:00",
        "2027-01-01 02:00+0530", "20261231T203000Z", "2026-12-31 20:30:00 UTC",
        "2026-12-31 22:30 UTC+2", "2026-12-31 21:30:00 +0100 CET");
    ALL(moment, "2026-12-31 21:30", " 2026/12/31  21:30:00\r\n", "31.12.2026 21:30",
        "31/12/2026 21:30", "12/31/2026, 9:30:00\u202fPM", "31-Dec-2026 21:30",
        "December 31st, 2026 at 9:30 p.m.");
    ALL(moment, "Thu Dec 31 21:30:00 CET 2026", "Thu, 31 Dec 2026 20:30:00 GMT", "Dec 31 21:30:00",
        "Thu 2026-12-31 21:30:00 CET", "@1798749000", "1798749000000");
    ALL(moment, "21:30", "yesterday 9:30pm", "21:30 yesterday", "thursday 21:30", "20:30Z");
    ALL(moment, "930m ago", "15h30m ago", "15.5 hours ago", "15 hours and 30 minutes ago",
        "-930min");
    ALL(moment, "31 Dec 2026 21:30", "31. Dec 21:30", "Dec 31 2026 9:30pm", "2026-12-31_21:30",
        "15h, 30m ago");
    ALL("2026-03-14T08:30:00.000Z", "14.3.2026 9:30", "Mar 14 09:30:00", "14 March 2026 09:30",
        "Sat 14 Mar 9:30 am");
    ALL("2027-01-01T09:00:00.000Z", "01/01/2027 10:00", "1st Jan 10am", "1.1.2027 10:00",
        "Fri 10:00", "2027-01-01 10:00+01");
    ALL("2027-01-01T11:00:00.000Z", "an hour ago", "12pm", "today 12:00");
    ALL("2026-12-31T23:00:00.000Z", "12am", "0:00");
}

static void a_fraction_is_rounded_down(void **state)
{
    (void)state;
    ALL("2026-12-31T23:59:59.999Z", "2026-12-31T23:59:59.999999999Z", "2026-12-31T23:59:60Z",
        "2026-12-31 23:59:59,9996Z");
}

static void a_text_with_two_readings_is_refused(void **state)
{
    (void)state;
    ALL("ambiguous", "01/02/2026 10:00", "26-12-31 10:00", "2026-12-31", "yesterday", "10:00 IST",
        "2026-10-25 02:30");
    check("09:30", 48, "ambiguous");
    check("today 09:30", 48, "2027-01-01T08:30");
    check("2026-10-25 02:30 CEST", 24, "T00:30");
    check("2026-10-25 02:30 CET", 24, "T01:30");
}

static void nonsense_is_refused(void **state)
{
    (void)state;
    ALL("does not exist", "2026-03-29 02:30", "2026-02-29 10:00", "Mon 2026-12-31 10:00");
    ALL("minutes or months", "1M ago", "-1M", "2 M ago", "1M2d ago", "1h 5M ago");
    ALL("mixes a time and a span", "14:05 -10min", "14:05-10m", "today 14:05 +2 hours",
        "14:05 - 1 day", "14:05 UTC-10sec", "14:05+01:00 -30 mins");
    ALL("is not a time", "14:05 -1 month", "14:05 -10mnts", "14:05 -20", "2026-13-01 10:00",
        "14:5");
    ALL("is not a time", "", "soon", "10", "10m", "10 ago", "1,500s ago", "1 month ago",
        "10m ago x", "25:00", "10:60", "13pm", "10:00 11:00", "10:00Z junk", "10:00+25:00",
        "99999999999999999999d ago");
}

static void a_span_needs_a_clear_unit(void **state)
{
    uint64_t ms;

    (void)state;
    assert_true(subcommand_parse_span("1w 2 days", &ms));
    assert_int_equal(ms, HOUR_MS * 9 * 24);
    assert_false(subcommand_parse_span("7", &ms));
    assert_false(subcommand_parse_span("-7d", &ms));
    assert_false(subcommand_parse_span("6M", &ms));
    assert_true(subcommand_parse_span("6 MIN", &ms));
    assert_false(subcommand_parse_duration("6 M", &ms));
    assert_true(subcommand_parse_duration("6m", &ms));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(one_moment_has_many_spellings),
        cmocka_unit_test(a_fraction_is_rounded_down),
        cmocka_unit_test(a_text_with_two_readings_is_refused),
        cmocka_unit_test(nonsense_is_refused),
        cmocka_unit_test(a_span_needs_a_clear_unit),
    };

    setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3", 1);
    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* Parses and formats times. It never guesses: a text with two readings is refused. */
#include "tools/backup/format/point_time.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

#define TEXT_MOST 128
#define DAY_S     86400
#define DIGITS    "0123456789"
#define LETTERS   "abcdefghijklmnopqrstuvwxyz"

#define NOT_A_TIME                                                                                 \
    "is not a time such as 2027-03-14T09:30:00Z, '2027-03-14 09:30', 'today 09:30' or '10m ago'"

struct fields {
    int year, month, day; /* 0: not given */
    bool has_days_ago, has_clock, has_offset, has_short_offset, has_two_dates;
    int days_ago, weekday; /* Sunday is 1 */
    int hour, minute, second, ms;
    long offset_s;
    char zone[8]; /* an abbreviation, which must be the local one */
};

const char *point_time_format(uint64_t time_ms, char text[POINT_TIME_TEXT])
{
    struct tm tm = {0};

    gmtime_r(&(time_t){(time_t)(time_ms / 1000)}, &tm);
    size_t len = strftime(text, POINT_TIME_TEXT, "%FT%T", &tm);

    snprintf(text + len, POINT_TIME_TEXT - len, ".%03uZ", (unsigned)(time_ms % 1000));
    return text;
}

/* Words. A take function advances *at only if it succeeds. */

/* Lower case, with plain spaces and none at the ends. Browsers and spreadsheets put no-break spaces into times. */
static bool normalize(const char *text, char out[TEXT_MOST])
{
    size_t len = 0;

    while (*text != '\0' && len + 1 < TEXT_MOST) {
        size_t space = strncmp(text, "\u00a0", 2) == 0   ? 2
                       : strncmp(text, "\u202f", 3) == 0 ? 3
                                                         : isspace((unsigned char)*text) != 0;

        if (space == 0)
            out[len++] = (char)tolower((unsigned char)*text++);
        else if (len > 0 && out[len - 1] != ' ')
            out[len++] = ' ';
        text += space;
    }
    out[len - (len > 0 && out[len - 1] == ' ')] = '\0';
    return *text == '\0';
}

/* One of the words, which are separated by spaces. Returns its place from 1, or 0. */
static int take_word(const char **at, const char *words)
{
    const char *start = *at + strspn(*at, " ,");

    for (int place = 1; *words != '\0'; place++) {
        size_t len = strcspn(words, " ");

        if (strncmp(start, words, len) == 0 && !isalpha((unsigned char)start[len])) {
            *at = start + len;
            return place;
        }
        words += len + (words[len] == ' ');
    }
    return 0;
}

static bool take_char(const char **at, const char *any)
{
    bool found = **at != '\0' && strchr(any, **at) != NULL;

    *at += found;
    return found;
}

static bool take_digits(const char **at, size_t least, size_t most, int *number)
{
    size_t len = strspn(*at, DIGITS);

    if (len < least || len > most)
        return false;
    *number = (int)strtol(*at, NULL, 10);
    *at += len;
    return true;
}

static int take_fraction_ms(const char **at)
{
    int ms = 0;

    if (**at != '\0' && isdigit((unsigned char)(*at)[1]) && take_char(at, ".,"))
        for (int scale = 100; isdigit((unsigned char)**at); scale /= 10)
            ms += scale * (*(*at)++ - '0');
    return ms;
}

/* Spans. */

static bool take_amount(const char **at, uint64_t *sum_ms)
{
    static const struct {
        const char *words;
        uint64_t ms;
    } units[] = {{"ms", 1},
                 {"s sec secs second seconds", 1000},
                 {"m min mins minute minutes", 60000},
                 {"h hr hrs hour hours", 3600000},
                 {"d day days", 86400000},
                 {"w week weeks", 604800000}};
    const char *p = *at + strspn(*at, " ");
    int whole = 1;

    if (!take_word(&p, "a an") && !take_digits(&p, 1, 9, &whole))
        return false;
    int thousandths = *p == '.' ? take_fraction_ms(&p) : 0;

    for (size_t i = 0; i < sizeof units / sizeof *units; i++) {
        if (take_word(&p, units[i].words)) {
            *sum_ms += (uint64_t)whole * units[i].ms + (uint64_t)thousandths * units[i].ms / 1000;
            *at = p;
            return true;
        }
    }
    return false;
}

static bool take_span(const char **at, uint64_t *span_ms)
{
    const char *start = *at;

    for (*span_ms = 0; take_amount(at, span_ms);)
        if (!take_word(at, "and"))
            take_char(at, ",");
    return *at != start;
}

/* To systemd and rclone, M is a month. */
static bool has_capital_m(const char *span)
{
    for (const char *m = span; (m = strchr(m, 'M')) != NULL; m++)
        if (!isalpha((unsigned char)m[1]))
            return true;
    return false;
}

bool point_time_parse_span(const char *text, uint64_t *span_ms)
{
    char plain[TEXT_MOST] = "";
    const char *at = plain;

    return !has_capital_m(text) && normalize(text, plain) && take_span(&at, span_ms) && *at == '\0';
}

/* Dates and times of day. */

/* 2027-03-14, 2027/3/14, 20270314, 14.3.2027, 14/3/2027 or 3/14/2027. */
static bool take_date(const char **at, struct fields *f)
{
    const char *p = *at;
    int a, b, c;

    if (take_digits(&p, 8, 8, &a)) {
        c = a % 100;
        b = a / 100 % 100;
        a /= 10000;
    } else if (!take_digits(&p, 1, 4, &a) || !take_char(&p, "-/.") || !take_digits(&p, 1, 2, &b) ||
               !take_char(&p, "-/.") || !take_digits(&p, 1, 4, &c)) {
        return false;
    }
    bool year_first = a >= 1000, has_dots = (*at)[strspn(*at, DIGITS)] == '.';

    if (a == 0 || b == 0 || c == 0 || f->year != 0 || f->month != 0 || f->day != 0)
        return false;
    f->has_two_dates = !year_first && (c < 1000 || (!has_dots && a != b && a <= 12 && b <= 12));
    f->year = year_first ? a : c;
    f->month = year_first || b <= 12 ? b : a;
    f->day = year_first ? c : b <= 12 ? a : b;
    *at = p;
    return true;
}

/* 9:30, 09:30:15.250, 093015, 9:30 pm or 9pm. */
static bool take_clock(const char **at, struct fields *f)
{
    const char *p = *at;
    int hour, minute = -1, second = -1;

    if (f->day != 0 && take_digits(&p, 6, 6, &hour)) {
        second = hour % 100;
        minute = hour / 100 % 100;
        hour /= 10000;
    } else if (!take_digits(&p, 1, 2, &hour) ||
               (take_char(&p, ":") && !take_digits(&p, 2, 2, &minute)) ||
               (take_char(&p, ":") && !take_digits(&p, 2, 2, &second))) {
        return false;
    }
    int ms = second >= 0 ? take_fraction_ms(&p) : 0, half = take_word(&p, "am pm a.m. p.m.");

    if (f->has_clock || (half == 0 ? minute < 0 || hour > 23 : hour < 1 || hour > 12) ||
        minute > 59 || second > 60)
        return false;
    f->has_clock = true;
    f->hour = half == 0 ? hour : hour % 12 + (half % 2 == 0 ? 12 : 0);
    f->minute = minute < 0 ? 0 : minute;
    /* Unix time has no leap second. */
    f->second = second < 0 ? 0 : second == 60 ? 59 : second;
    f->ms = second == 60 ? 999 : ms;
    *at = p;
    return true;
}

/* Z, UTC, +02:00, -0500 or UTC+2. No zone is more than 14 hours off. */
static bool take_offset(const char **at, struct fields *f)
{
    const char *p = *at;
    int hours = 0, minutes = -1;

    take_word(&p, "z utc gmt");
    long sign = *p == '-' ? -1 : 1;

    if (take_char(&p, "+-")) {
        if (take_digits(&p, 4, 4, &hours)) {
            minutes = hours % 100;
            hours /= 100;
        } else if (!take_digits(&p, 1, 2, &hours) ||
                   (take_char(&p, ":") && !take_digits(&p, 2, 2, &minutes))) {
            return false;
        }
    }
    long offset_s = sign * (hours * 3600 + (minutes < 0 ? 0 : minutes) * 60);

    if (p == *at || !f->has_clock || hours > 14 || minutes > 59 ||
        (f->has_offset && f->offset_s != offset_s))
        return false;
    f->has_offset = true;
    f->has_short_offset = minutes < 0;
    f->offset_s = offset_s;
    *at = p;
    return true;
}

static bool set_once(int *field, int value)
{
    bool ok = *field == 0 && value != 0;

    *field = value;
    return ok;
}

static bool take_field(const char **at, struct fields *f)
{
    size_t letters = strspn(*at, LETTERS);
    int n;

    if (take_char(at, " ,_") || take_word(at, "t at") || take_date(at, f) || take_clock(at, f) ||
        take_offset(at, f) ||
        (!f->has_clock && (f->day != 0 || f->month != 0) && take_char(at, "-/.")))
        return true;
    if ((n = take_word(at, "jan feb mar apr may jun jul aug sep oct nov dec january february march "
                           "april may june july august september october november december")) != 0)
        return set_once(&f->month, (n - 1) % 12 + 1);
    if ((n = take_word(at, "sun mon tue wed thu fri sat sunday monday tuesday wednesday thursday "
                           "friday saturday")) != 0)
        return set_once(&f->weekday, (n - 1) % 7 + 1);
    if (!f->has_days_ago && (n = take_word(at, "today yesterday")) != 0) {
        f->days_ago = n - 1;
        f->has_days_ago = true;
        return true;
    }
    if (take_digits(at, 4, 4, &n))
        return set_once(&f->year, n);
    if (take_digits(at, 1, 2, &n)) {
        take_word(at, "st nd rd th");
        return set_once(&f->day, n);
    }
    /* The name of a zone. Some programs print one after an offset with minutes. */
    if (!f->has_clock || f->zone[0] != '\0' || letters < 3 || letters > 5 ||
        (f->has_offset && (f->offset_s == 0 || f->has_short_offset)))
        return false;
    memcpy(f->zone, *at, letters);
    *at += letters;
    return true;
}

/* Does the text go on like "-10min" or "UTC + 2 hours"? That would pass for an offset and the name of its zone. */
static bool is_arithmetic(const char *at)
{
    take_word(&at, "z utc gmt");
    return take_char(&at, "+-") && take_amount(&at, &(uint64_t){0});
}

/* From fields to a time. */

static struct tm calendar_of(const struct fields *f, time_t time)
{
    struct tm tm = {0};

    if (!f->has_offset) {
        localtime_r(&time, &tm);
        return tm;
    }
    gmtime_r(&(time_t){time + f->offset_s}, &tm);
    tm.tm_gmtoff = f->offset_s;
    return tm;
}

/* `wall` is the reading of the clock as if it were UTC. The offsets of the day before and after are the candidates. */
static const char *apply_zone(const struct fields *f, time_t wall, uint64_t *time_ms)
{
    bool named = f->zone[0] != '\0' && !f->has_offset, found = false;

    for (time_t near = wall - DAY_S; near <= wall + DAY_S; near += DAY_S) {
        time_t time = wall - calendar_of(f, near).tm_gmtoff;
        struct tm tm = calendar_of(f, time);
        uint64_t ms = time < 0 ? 0 : (uint64_t)time * 1000 + (uint64_t)f->ms;

        if (time + tm.tm_gmtoff != wall ||
            (named && (tm.tm_zone == NULL || strcasecmp(tm.tm_zone, f->zone) != 0)))
            continue;
        if (found && ms != *time_ms)
            return "is ambiguous, because the clocks were set back then: add an offset such as "
                   "+02:00";
        *time_ms = ms;
        found = true;
    }
    return found ? NULL
           : named
               ? "is ambiguous, because its zone is not the local one: use an offset such as +02:00"
               : "does not exist in the local time zone, because the clocks were set forward then";
}

static const char *resolve(const struct fields *f, uint64_t now_ms, uint64_t oldest_ms,
                           uint64_t *time_ms)
{
    struct tm now = calendar_of(f, (time_t)(now_ms / 1000)), tm = now;

    tm.tm_hour = f->hour;
    tm.tm_min = f->minute;
    tm.tm_sec = f->second;
    if (f->day != 0) {
        tm.tm_year = f->year != 0 ? f->year - 1900 : now.tm_year - (f->month - 1 > now.tm_mon);
        tm.tm_mon = f->month - 1;
        tm.tm_mday = f->day;
    }
    time_t wall = timegm(&tm);

    if (f->day != 0 && (tm.tm_mon != f->month - 1 || tm.tm_mday != f->day ||
                        (f->weekday != 0 && tm.tm_wday != f->weekday - 1)))
        return "names a date that does not exist";
    if (f->day != 0 || f->has_days_ago)
        return apply_zone(f, wall - (time_t)f->days_ago * DAY_S, time_ms);
    time_t period = f->weekday != 0 ? 7 * DAY_S : DAY_S;
    uint64_t earlier_ms = 0;

    if (f->weekday != 0)
        wall -= (time_t)((now.tm_wday + 8 - f->weekday) % 7) * DAY_S;
    if (wall > timegm(&now))
        wall -= period;
    apply_zone(f, wall - period, &earlier_ms);
    if (earlier_ms >= oldest_ms)
        return "is ambiguous, because it fits several days: add a date, 'today' or 'yesterday'";
    return apply_zone(f, wall, time_ms);
}

/* Seconds since 1970, as date +%s prints them, or milliseconds. */
static bool parse_unix_time(const char *at, uint64_t *time_ms)
{
    take_char(&at, "@");
    size_t len = strspn(at, DIGITS);

    *time_ms = strtoull(at, NULL, 10);
    at += len;
    if (len == 10)
        *time_ms = *time_ms * 1000 + (uint64_t)take_fraction_ms(&at);
    return (len == 10 || len == 13) && *at == '\0';
}

const char *point_time_parse(const char *text, uint64_t now_ms, uint64_t oldest_ms,
                             uint64_t *time_ms)
{
    char plain[TEXT_MOST] = "";
    const char *at = plain;
    struct fields f = {0};
    uint64_t span_ms = 0;

    if (!normalize(text, plain))
        return NOT_A_TIME;
    if (parse_unix_time(plain, time_ms))
        return NULL;
    if (take_char(&at, "-")
            ? take_span(&at, &span_ms)
            : take_word(&at, "now") || (take_span(&at, &span_ms) && take_word(&at, "ago"))) {
        *time_ms = span_ms < now_ms ? now_ms - span_ms : 0;
        return *at != '\0'           ? NOT_A_TIME
               : has_capital_m(text) ? "is ambiguous, because M can mean minutes or months: write "
                                       "m, or a number of days"
                                     : NULL;
    }
    for (at = plain; *at != '\0';) {
        if (f.has_clock && is_arithmetic(at))
            return "mixes a time and a span: give the resulting time, or a span alone such as '10m "
                   "ago'";
        if (!take_field(&at, &f))
            return NOT_A_TIME;
    }
    if ((f.day != 0) != (f.month != 0) || (f.year != 0 && f.day == 0) ||
        (f.has_days_ago && (f.day != 0 || f.weekday != 0)) || plain[0] == '\0')
        return NOT_A_TIME;
    if (f.has_two_dates)
        return "is ambiguous: write the date as YEAR-MONTH-DAY";
    if (!f.has_clock)
        return "is ambiguous: add the time of day";
    tzset();
    return resolve(&f, now_ms, oldest_ms, time_ms);
}

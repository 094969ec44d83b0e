/* Parses and formats times. It never guesses: a text with two readings is refused. */
#include "tools/backup/format/point_time.h"

#include "tools/lib_subcommand.h"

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

enum { HAS_DATE = 1, HAS_YEAR = 2, HAS_WEEKDAY = 4, HAS_CLOCK = 8, HAS_DAYS_AGO = 16 };

/* The parts of a time, which may come in any order. `len` is the length of a part without separators. */
static const struct {
    const char *format;
    unsigned has;
    size_t len;
} parts[] = {{"%Y-%m-%d", HAS_DATE | HAS_YEAR, 0},
             {"%Y/%m/%d", HAS_DATE | HAS_YEAR, 0},
             {"%Y.%m.%d", HAS_DATE | HAS_YEAR, 0},
             {"%Y%m%d", HAS_DATE | HAS_YEAR, 8},
             {"%d.%m.%Y", HAS_DATE | HAS_YEAR, 0},
             {"%d/%m/%Y", HAS_DATE | HAS_YEAR, 0},
             {"%m/%d/%Y", HAS_DATE | HAS_YEAR, 0},
             {"%d-%m-%Y", HAS_DATE | HAS_YEAR, 0},
             {"%m-%d-%Y", HAS_DATE | HAS_YEAR, 0},
             {"%d-%b-%Y", HAS_DATE | HAS_YEAR, 0},
             {"%d/%b/%Y", HAS_DATE | HAS_YEAR, 0},
             {"%d %b", HAS_DATE, 0},
             {"%d. %b", HAS_DATE, 0},
             {"%b %d", HAS_DATE, 0},
             {"%b. %d", HAS_DATE, 0},
             {"%Y", HAS_YEAR, 4},
             {"%a", HAS_WEEKDAY, 0},
             {"%H:%M:%S", HAS_CLOCK, 0},
             {"%H:%M", HAS_CLOCK, 0},
             {"%H%M%S", HAS_CLOCK, 6},
             {"%I:%M:%S %p", HAS_CLOCK, 0},
             {"%I:%M %p", HAS_CLOCK, 0},
             {"%I %p", HAS_CLOCK, 0},
             {"today", HAS_DAYS_AGO, 0},
             {"yesterday", HAS_DAYS_AGO, 0},
             {"t", 0, 0},
             {"at", 0, 0},
             {",", 0, 0},
             {"_", 0, 0},
             {" ", 0, 0}};

struct fields {
    unsigned has;
    struct tm tm;
    int weekday, days_ago, ms;
    bool has_offset, has_short_offset, has_two_dates;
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

/* A take function advances *at only if it succeeds. */

static bool take_word(const char **at, const char *word)
{
    size_t len = strlen(word);
    bool found = strncasecmp(*at, word, len) == 0 &&
                 !(isalpha((unsigned char)word[len - 1]) && isalpha((unsigned char)(*at)[len]));

    *at += found ? len : 0;
    return found;
}

/* Lower case, with plain spaces and none at the ends, and without what strptime() and the parser of spans do not know. Browsers and
 * spreadsheets put no-break spaces into times. */
static bool normalize(const char *text, char out[TEXT_MOST])
{
    size_t len = 0;

    while (*text != '\0' && len + 2 < TEXT_MOST) {
        int last = len > 0 ? (unsigned char)out[len - 1] : ' ';

        if (take_word(&text, "\u00a0") || take_word(&text, "\u202f") || take_word(&text, ", ") ||
            (last == ' ' && take_word(&text, "and")) || (isspace((unsigned char)*text) && text++)) {
            out[len] = ' ';
            len += last != ' ';
        } else if (take_word(&text, ".m.")) {
            out[len++] = 'm';
        } else if (len == 0 && (take_word(&text, "a ") || take_word(&text, "an "))) {
            out[len++] = '1';
        } else if (!isdigit(last) || !(take_word(&text, "st") || take_word(&text, "nd") ||
                                       take_word(&text, "rd") || take_word(&text, "th"))) {
            out[len++] = (char)tolower((unsigned char)*text++);
        }
    }
    out[len - (len > 0 && out[len - 1] == ' ')] = '\0';
    return *text == '\0';
}

static int take_fraction_ms(const char **at)
{
    int ms = 0;

    if (**at != '\0' && isdigit((unsigned char)(*at)[1]) &&
        (take_word(at, ".") || take_word(at, ",")))
        for (int scale = 100; isdigit((unsigned char)**at); scale /= 10)
            ms += scale * (*(*at)++ - '0');
    return ms;
}

/* strptime() stops in the middle of a word or number, and takes "9:3" for "9:03". */
static bool is_whole(const char *start, const char *end)
{
    for (const char *at = start; at < end; at++)
        if (*at == ':' && strspn(at + 1, DIGITS) != 2)
            return false;
    return isdigit((unsigned char)end[-1])
               ? !isdigit((unsigned char)*end) && *end != ':'
               : !isalpha((unsigned char)end[-1]) || !isalpha((unsigned char)*end);
}

/* The longest part that the text does not have yet. */
static bool take_part(const char **at, struct fields *f)
{
    const char *longest = *at;
    struct fields best = *f;

    for (size_t i = 0; i < sizeof parts / sizeof *parts; i++) {
        struct fields next = *f;
        const char *end = f->has & parts[i].has ? NULL : strptime(*at, parts[i].format, &next.tm);

        if (end == NULL || end == *at || (**at == ' ' && parts[i].has != 0) ||
            !is_whole(*at, end) ||
            (parts[i].len != 0 &&
             (strspn(*at, DIGITS) != parts[i].len || end != *at + parts[i].len)))
            continue;
        best.has_two_dates |= end == longest && next.tm.tm_mon != best.tm.tm_mon;
        if (end <= longest)
            continue;
        next.has |= parts[i].has;
        next.weekday = parts[i].has == HAS_WEEKDAY ? next.tm.tm_wday : f->weekday;
        next.days_ago += parts[i].format[0] == 'y';
        if (parts[i].format[strlen(parts[i].format) - 1] == 'S')
            next.ms = take_fraction_ms(&end);
        best = next;
        longest = end;
    }
    bool found = longest != *at;

    *f = best;
    *at = longest;
    return found;
}

/* Z, UTC, +02:00, -0500 or UTC+2. No zone is more than 14 hours off. */
static bool take_offset(const char **at, struct fields *f)
{
    const char *p = *at;
    bool named = take_word(&p, "z") || take_word(&p, "utc") || take_word(&p, "gmt");
    const char *end = p;
    struct tm tm = {0};

    if ((*p == '+' || *p == '-') && strspn(p + 1, DIGITS) == 1 && p[2] != ':') {
        tm.tm_gmtoff = strtol(p, NULL, 10) * 3600;
        end = p + 2;
    } else if (!named || *p == '+' || *p == '-') {
        end = strptime(p, "%z", &tm);
    }
    if (end == NULL || !is_whole(*at, end) || !(f->has & HAS_CLOCK) ||
        labs(tm.tm_gmtoff) > 14L * 3600 || (f->has_offset && f->offset_s != tm.tm_gmtoff))
        return false;
    f->has_offset = true;
    f->has_short_offset = end - p <= 3;
    f->offset_s = tm.tm_gmtoff;
    *at = end;
    return true;
}

/* The name of a zone. Some programs print one after an offset with minutes. */
static bool take_zone(const char **at, struct fields *f)
{
    size_t letters = strspn(*at, LETTERS);

    if (!(f->has & HAS_CLOCK) || f->zone[0] != '\0' || letters < 3 || letters > 5 ||
        (f->has_offset && (f->offset_s == 0 || f->has_short_offset)))
        return false;
    memcpy(f->zone, *at, letters);
    *at += letters;
    return true;
}

/* Does the text end like "-10min" or "+ 2 hours"? That would pass for an offset and the name of its zone. */
static bool is_arithmetic(const char *text)
{
    for (const char *sign = text; (sign = strpbrk(sign + 1, "+-")) != NULL;)
        if (subcommand_parse_span(sign + 1 + (sign[1] == ' '), &(uint64_t){0}) &&
            strpbrk(sign, LETTERS) != NULL)
            return true;
    return false;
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
        uint64_t ms =
            time < 0 ? 0 : (uint64_t)time * 1000 + (f->tm.tm_sec < 60 ? (uint64_t)f->ms : 999);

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

    /* Unix time has no leap second. */
    tm.tm_hour = f->tm.tm_hour;
    tm.tm_min = f->tm.tm_min;
    tm.tm_sec = f->tm.tm_sec < 60 ? f->tm.tm_sec : 59;
    if (f->has & HAS_DATE) {
        tm.tm_year = f->has & HAS_YEAR ? f->tm.tm_year : now.tm_year - (f->tm.tm_mon > now.tm_mon);
        tm.tm_mon = f->tm.tm_mon;
        tm.tm_mday = f->tm.tm_mday;
    }
    time_t wall = timegm(&tm);

    if (f->has & HAS_DATE &&
        (tm.tm_mday != f->tm.tm_mday || (f->has & HAS_WEEKDAY && tm.tm_wday != f->weekday)))
        return "names a date that does not exist";
    if (f->has & (HAS_DATE | HAS_DAYS_AGO))
        return apply_zone(f, wall - (time_t)f->days_ago * DAY_S, time_ms);
    time_t period = f->has & HAS_WEEKDAY ? 7 * DAY_S : DAY_S;
    uint64_t earlier_ms = 0;

    if (f->has & HAS_WEEKDAY)
        wall -= (time_t)((now.tm_wday + 7 - f->weekday) % 7) * DAY_S;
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
    take_word(&at, "@");
    size_t len = strspn(at, DIGITS);

    *time_ms = strtoull(at, NULL, 10);
    at += len;
    if (len == 10)
        *time_ms = *time_ms * 1000 + (uint64_t)take_fraction_ms(&at);
    return (len == 10 || len == 13) && *at == '\0';
}

/* "now", "-10m" or "10m ago". */
static bool parse_ago(char plain[TEXT_MOST], uint64_t *span_ms)
{
    size_t len = strlen(plain);

    if (plain[0] == '-')
        return subcommand_parse_span(plain + 1 + (plain[1] == ' '), span_ms);
    if (len < 4 || strcmp(plain + len - 4, " ago") != 0)
        return strcmp(plain, "now") == 0;
    plain[len - 4] = '\0';
    bool valid = subcommand_parse_span(plain, span_ms);

    plain[len - 4] = ' ';
    return valid;
}

const char *point_time_parse(const char *text, uint64_t now_ms, uint64_t oldest_ms,
                             uint64_t *time_ms)
{
    char plain[TEXT_MOST] = "";
    struct fields f = {0};
    uint64_t span_ms = 0;

    if (!normalize(text, plain) || plain[0] == '\0')
        return NOT_A_TIME;
    if (parse_unix_time(plain, time_ms))
        return NULL;
    if (parse_ago(plain, &span_ms)) {
        *time_ms = span_ms < now_ms ? now_ms - span_ms : 0;
        return subcommand_may_mean_months(text) ? "is ambiguous, because M can mean minutes or "
                                                  "months: write m, or a number of days"
                                                : NULL;
    }
    if (is_arithmetic(plain))
        return "mixes a time and a span: give the resulting time, or a span alone such as '10m "
               "ago'";
    for (const char *at = plain; *at != '\0';)
        if (!take_part(&at, &f) && !take_offset(&at, &f) && !take_zone(&at, &f))
            return NOT_A_TIME;
    if ((f.has & (HAS_YEAR | HAS_DATE)) == HAS_YEAR ||
        (f.has & HAS_DAYS_AGO && f.has & (HAS_DATE | HAS_WEEKDAY)))
        return NOT_A_TIME;
    if (f.has_two_dates || (f.has & HAS_YEAR && f.tm.tm_year < 1000 - 1900))
        return "is ambiguous: write the date as YEAR-MONTH-DAY";
    if (!(f.has & HAS_CLOCK))
        return "is ambiguous: add the time of day";
    tzset();
    return resolve(&f, now_ms, oldest_ms, time_ms);
}

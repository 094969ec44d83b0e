/* Numbers, sizes and durations as people type them: "512m", "1 GiB", "1.5s", "90 min", "1h30m".
 * Anything ambiguous is refused with the reason. Uses no floating point and no locale. */
#include "conf/value.h"

#include "base/err.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#define DIGITS   "0123456789"
#define BLANKS   " \t"
#define DECIMALS 6 /* 10^6 times the largest unit fits into 63 bits */
#define SECOND   1000

struct unit {
    const char *name;      /* what we print */
    const char *spellings; /* what we read, in any letter case */
    int64_t factor;
};

/* Largest first. The last unit of each table has the factor 1. */
static const struct unit plain_units[] = {{"", "", 1}};
static const struct unit size_units[] = {{"tb", "t|tb|tib", INT64_C(1) << 40},
                                         {"gb", "g|gb|gib", 1 << 30},
                                         {"mb", "m|mb|mib", 1 << 20},
                                         {"kb", "k|kb|kib", 1 << 10},
                                         {"b", "b|byte|bytes", 1}};
static const struct unit time_units[] = {{"d", "d|day|days", 86400000},
                                         {"h", "h|hr|hrs|hour|hours", 3600000},
                                         {"m", "m|min|mins|minute|minutes", 60000},
                                         {"s", "s|sec|secs|second|seconds", SECOND},
                                         {"ms", "ms|msec|msecs|millisecond|milliseconds", 1}};

static const struct unit *const units_of[] = {
    [CONF_NUMBER] = plain_units, [CONF_SIZE] = size_units, [CONF_DURATION] = time_units};

/* A fault that needs no more explanation than the range of the key. */
static const char out_of_range[] = "";

struct decimal {
    int64_t whole, fraction, scale; /* whole + fraction / scale */
};

int conf_choice_find(const char *choices, const char *text, size_t len)
{
    for (int i = 0; len > 0; i++) {
        size_t n = strcspn(choices, "|");

        if (n == len && strncasecmp(choices, text, n) == 0)
            return i;
        if (choices[n] == 0)
            break;
        choices += n + 1;
    }
    return -ERR_NOTFOUND;
}

static bool read_digits(const char **text, int64_t *out)
{
    for (*out = 0; isdigit((unsigned char)**text); ++*text)
        if (__builtin_mul_overflow(*out, 10, out) ||
            __builtin_add_overflow(*out, **text - '0', out))
            return false;
    return true;
}

/* The functions below advance *text, and return NULL or the fault. */
static const char *read_decimal(const char **text, struct decimal *out)
{
    const char *start = *text;

    *out = (struct decimal){.scale = 1};
    if (!read_digits(text, &out->whole))
        return out_of_range;
    if (**text == '.' && isdigit((unsigned char)(*text)[1])) {
        size_t decimals = strspn(++*text, DIGITS);

        if (decimals > DECIMALS)
            return "has too many decimal places";
        read_digits(text, &out->fraction);
        while (decimals-- > 0)
            out->scale *= 10;
    }
    if (*text == start)
        return out_of_range;
    if (**text != 0 && strchr(",._' ", **text) != NULL && isdigit((unsigned char)(*text)[1]))
        return "has a separator between its digits; write 10000, or 1.5 for a fraction";
    return NULL;
}

static const char *read_unit(const char **text, enum conf_amount kind, int64_t *factor)
{
    const char *word = *text + strspn(*text, BLANKS);
    size_t len = strcspn(word, DIGITS BLANKS);

    *text = word + len + strspn(word + len, BLANKS);
    *factor = 1;
    if (len == 0)
        return kind == CONF_DURATION ? "has no unit; add ms, s, m, h or d" : NULL;
    if (kind == CONF_NUMBER)
        return out_of_range;
    for (const struct unit *u = units_of[kind];; u++) {
        *factor = u->factor;
        if (conf_choice_find(u->spellings, word, len) >= 0)
            return NULL;
        if (u->factor == 1)
            return kind == CONF_SIZE ? "has an unknown unit; use b, kb, mb, gb or tb"
                                     : "has an unknown unit; use ms, s, m, h or d";
    }
}

/* One number with its unit. A fraction of a size is rounded down to whole bytes. */
static const char *read_term(const char **text, enum conf_amount kind, int64_t *out)
{
    const char *fault;
    struct decimal d;
    int64_t factor;

    if ((fault = read_decimal(text, &d)) != NULL ||
        (fault = read_unit(text, kind, &factor)) != NULL)
        return fault;
    /* Much of the world writes 1024 as 1.024. Only for seconds are three decimals the usual form. */
    if (d.scale == 1000 && d.whole > 0 && factor != SECOND)
        return "is ambiguous, because the point may separate thousands; write a whole number";
    if (d.fraction * factor % d.scale != 0 && (kind != CONF_SIZE || factor == 1))
        return kind == CONF_DURATION ? "is not a whole number of milliseconds"
                                     : "is not a whole number";
    if (__builtin_mul_overflow(d.whole, factor, out) ||
        __builtin_add_overflow(*out, d.fraction * factor / d.scale, out))
        return out_of_range;
    return NULL;
}

static const char *read_amount(const char *text, enum conf_amount kind, int64_t *out)
{
    *out = 0;
    if (strcmp(text, "0") == 0)
        return NULL;
    do {
        int64_t term;
        const char *fault = read_term(&text, kind, &term);

        if (fault != NULL)
            return fault;
        if (__builtin_add_overflow(*out, term, out))
            return out_of_range;
    } while (kind == CONF_DURATION && *text != 0);
    return *text == 0 ? NULL : out_of_range;
}

int conf_amount_parse(const char *text, enum conf_amount kind, int64_t min, int64_t max,
                      bool or_auto, int64_t *out, char reason[CONF_ERROR])
{
    static const char *const nouns[] = {
        [CONF_NUMBER] = "number", [CONF_SIZE] = "size", [CONF_DURATION] = "duration"};
    const char *fault = read_amount(text, kind, out);
    char low[CONF_AMOUNT], high[CONF_AMOUNT];

    if (fault == NULL && *out >= min && *out <= max)
        return 0;
    if (fault != NULL && fault != out_of_range)
        return conf_refuse(reason, "\"%.80s\" %s", text, fault);
    conf_amount_format(min, kind, low);
    conf_amount_format(max, kind, high);
    return conf_refuse(reason, "not a %s between %s and %s%s: \"%.80s\"", nouns[kind], low, high,
                       or_auto ? ", or auto" : "", text);
}

int conf_value_number(const char *text, int64_t min, int64_t max, int64_t *out)
{
    const char *end = text;

    if (!read_digits(&end, out) || end == text || *end != 0)
        return -ERR_INVAL;
    return *out >= min && *out <= max ? 0 : -ERR_INVAL;
}

void conf_amount_format(int64_t value, enum conf_amount kind, char out[CONF_AMOUNT])
{
    const struct unit *u = units_of[kind];

    while (u->factor != 1 && (value == 0 || value % u->factor != 0))
        u++;
    snprintf(out, CONF_AMOUNT, "%" PRId64 "%s", value / u->factor, u->name);
}

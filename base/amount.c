/* See amount.h. */
#include "base/amount.h"

#include "base/err.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdckdint.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#define DIGITS   "0123456789"
#define BLANKS   " \t"
#define DECIMALS 6 /* 10^6 times the largest unit fits into 63 bits */
#define SECOND   1000

struct unit {
    const char *name;      /* what we print, or NULL */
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
static const struct unit time_units[] = {{NULL, "w|week|weeks", 604800000},
                                         {"d", "d|day|days", 86400000},
                                         {"h", "h|hr|hrs|hour|hours", 3600000},
                                         {"m", "m|min|mins|minute|minutes", 60000},
                                         {"s", "s|sec|secs|second|seconds", SECOND},
                                         {"ms", "ms|msec|msecs|millisecond|milliseconds", 1}};

static const struct unit *const units_of[] = {
    [AMOUNT_NUMBER] = plain_units, [AMOUNT_SIZE] = size_units, [AMOUNT_DURATION] = time_units};

/* A fault that needs no more explanation than the range of the key. */
static const char out_of_range[] = "";

struct decimal {
    int64_t whole, fraction, scale; /* whole + fraction / scale */
};

int amount_find_word(const char *words, const char *text, size_t len)
{
    for (int i = 0; len > 0; i++) {
        size_t n = strcspn(words, "|");

        if (n == len && strncasecmp(words, text, n) == 0)
            return i;
        if (words[n] == 0)
            break;
        words += n + 1;
    }
    return -ERR_NOTFOUND;
}

static bool read_digits(const char **text, int64_t *out)
{
    for (*out = 0; isdigit((unsigned char)**text); ++*text)
        if (ckd_mul(out, *out, 10) || ckd_add(out, *out, **text - '0'))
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

static const char *read_unit(const char **text, enum amount_kind kind, int64_t *factor)
{
    const char *word = *text + strspn(*text, BLANKS);
    size_t len = strcspn(word, DIGITS BLANKS);

    *text = word + len + strspn(word + len, BLANKS);
    *factor = 1;
    if (len == 0)
        return kind == AMOUNT_DURATION ? "has no unit; add ms, s, m, h or d" : NULL;
    if (kind == AMOUNT_NUMBER)
        return out_of_range;
    for (const struct unit *u = units_of[kind];; u++) {
        *factor = u->factor;
        if (amount_find_word(u->spellings, word, len) >= 0)
            return NULL;
        if (u->factor == 1)
            return kind == AMOUNT_SIZE ? "has an unknown unit; use b, kb, mb, gb or tb"
                                       : "has an unknown unit; use ms, s, m, h or d";
    }
}

/* One number with its unit. A fraction of a size is rounded down to whole bytes. */
static const char *read_term(const char **text, enum amount_kind kind, int64_t *out)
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
    if (d.fraction * factor % d.scale != 0 && (kind != AMOUNT_SIZE || factor == 1))
        return kind == AMOUNT_DURATION ? "is not a whole number of milliseconds"
                                       : "is not a whole number";
    if (ckd_mul(out, d.whole, factor) || ckd_add(out, *out, d.fraction * factor / d.scale))
        return out_of_range;
    return NULL;
}

const char *amount_parse(const char *text, enum amount_kind kind, int64_t *out)
{
    *out = 0;
    if (strcmp(text, "0") == 0)
        return NULL;
    do {
        int64_t term;
        const char *fault = read_term(&text, kind, &term);

        if (fault != NULL)
            return fault;
        if (ckd_add(out, *out, term))
            return out_of_range;
    } while (kind == AMOUNT_DURATION && *text != 0);
    return *text == 0 ? NULL : out_of_range;
}

const char *amount_format(int64_t value, enum amount_kind kind, char out[AMOUNT_TEXT])
{
    const struct unit *u = units_of[kind];

    while (u->factor != 1 && (u->name == NULL || value == 0 || value % u->factor != 0))
        u++;
    snprintf(out, AMOUNT_TEXT, "%" PRId64 "%s", value / u->factor, u->name);
    return out;
}

/* Usage errors and option values of the subcommands of `clockwise`. */
#include "tools/lib_subcommand.h"

#include "base/amount.h"
#include "base/text.h"

#include <ctype.h>
#include <stdarg.h>
#include <stdio.h>

int subcommand_usage(const char *name, const char *format, ...)
{
    va_list arguments;

    fputs("clockwise: ", stderr);
    va_start(arguments, format);
    vfprintf(stderr, format, arguments);
    va_end(arguments);
    fprintf(stderr, "; see clockwise %s --help\n", name);
    return STATUS_USAGE;
}

bool subcommand_may_mean_months(const char *span)
{
    for (const char *m = span; (m = strchr(m, 'M')) != NULL; m++)
        if (!isalpha((unsigned char)m[1]))
            return true;
    return false;
}

bool subcommand_parse_span(const char *text, uint64_t *out_ms)
{
    int64_t ms = 0;
    bool valid = amount_parse(text, AMOUNT_DURATION, &ms) == NULL && ms <= INT64_MAX / 2000;

    *out_ms = (uint64_t)ms;
    return valid && !subcommand_may_mean_months(text);
}

bool subcommand_parse_duration(const char *text, uint64_t *out_us)
{
    char seconds[AMOUNT_TEXT];
    uint64_t ms;

    if (text[strspn(text, "0123456789.")] == '\0' &&
        snprintf(seconds, sizeof seconds, "%ss", text) < AMOUNT_TEXT)
        text = seconds;
    if (!subcommand_parse_span(text, &ms))
        return false;
    *out_us = ms * 1000;
    return true;
}

bool subcommand_parse_bytes(const char *text, uint64_t *out)
{
    int64_t bytes;

    if (amount_parse(text, AMOUNT_SIZE, &bytes) != NULL)
        return false;
    *out = (uint64_t)bytes;
    return true;
}

bool subcommand_parse_number(const char *text, uint64_t min, uint64_t max, uint64_t *out)
{
    return text_parse_u64(slice_str(text), out) && *out >= min && *out <= max;
}

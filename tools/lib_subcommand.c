/* Usage errors and option values of the subcommands of `clockwise`. */
#include "tools/lib_subcommand.h"

#include "base/text.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

struct unit {
    const char *name;
    double factor;
};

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

static bool parse_with_unit(const char *text, const struct unit *units, double max, uint64_t *out)
{
    size_t len = strspn(text, "0123456789.");
    char *end;
    double number = strtod(text, &end);

    if (len == 0 || end != text + len || number > max)
        return false;
    end += strspn(end, " ");
    for (const struct unit *unit = units; unit->name != NULL; unit++) {
        if (strcasecmp(end, unit->name) == 0 && number * unit->factor < 0x1p63) {
            *out = (uint64_t)(number * unit->factor);
            return true;
        }
    }
    return false;
}

bool subcommand_parse_duration(const char *text, uint64_t *out_us)
{
    static const struct unit units[] = {{"", 1e6},     {"ms", 1e3},   {"s", 1e6}, {"m", 60e6},
                                        {"min", 60e6}, {"h", 3600e6}, {NULL, 0}};

    /* To systemd and rclone, M is a month. */
    return strcmp(text + strspn(text, "0123456789. "), "M") != 0 &&
           parse_with_unit(text, units, 1e9, out_us);
}

bool subcommand_parse_bytes(const char *text, uint64_t *out)
{
    static const struct unit units[] = {{"", 1},        {"b", 1},       {"k", 0x1p10},
                                        {"kb", 0x1p10}, {"m", 0x1p20},  {"mb", 0x1p20},
                                        {"g", 0x1p30},  {"gb", 0x1p30}, {NULL, 0}};

    return parse_with_unit(text, units, 0x1p63, out);
}

bool subcommand_parse_number(const char *text, uint64_t min, uint64_t max, uint64_t *out)
{
    return text_parse_u64(slice_str(text), out) && *out >= min && *out <= max;
}

/* Options of the commands that both kinds of database have. Pure. */
#include "core/linearizable/data/data_options.h"

#include "base/err.h"
#include "base/number.h"
#include "core/linearizable/data/data_call.h"

#include <stdckdint.h>

#define SCAN_COUNT 10

bool data_options_time_unit(struct slice word, enum data_time_unit *unit)
{
    static const char *const names[] = {
        [DATA_EX] = "ex", [DATA_PX] = "px", [DATA_EXAT] = "exat", [DATA_PXAT] = "pxat"};

    for (*unit = DATA_EX; *unit <= DATA_PXAT; (*unit)++) {
        if (data_call_is(word, names[*unit]))
            return true;
    }
    return false;
}

int data_options_time(struct slice text, enum data_time_unit unit, bool positive, uint64_t now_ms,
                      int64_t *time_ms)
{
    int64_t scale = unit == DATA_EX || unit == DATA_EXAT ? 1000 : 1;
    int64_t base_ms = unit == DATA_EX || unit == DATA_PX ? (int64_t)now_ms : 0;
    int64_t value;

    if (!number_parse_int64(text, &value))
        return -ERR_FORMAT;
    if ((positive && value <= 0) || ckd_mul(&value, value, scale) ||
        ckd_add(time_ms, value, base_ms))
        return -ERR_LIMIT;
    return 0;
}

bool data_options_take_expiry(uint32_t argc, const struct slice *argv, const char *no_time,
                              uint32_t *i, struct data_expiry_options *options)
{
    enum data_time_unit unit;

    if (!data_options_time_unit(argv[*i], &unit)) {
        if (options->time_arg != 0 || !data_call_is(argv[*i], no_time))
            return false;
        options->no_time = true;
        return true;
    }
    if (*i + 1 == argc || options->no_time || (options->time_arg != 0 && options->unit != unit))
        return false;
    options->unit = unit;
    options->time_arg = ++*i;
    return true;
}

const char *data_options_expire(uint32_t argc, const struct slice *argv,
                                struct data_expire_conditions *c)
{
    *c = (struct data_expire_conditions){0};
    for (uint32_t i = 3; i < argc; i++) {
        if (data_call_is(argv[i], "nx")) {
            c->nx = true;
        } else if (data_call_is(argv[i], "xx")) {
            c->xx = true;
        } else if (data_call_is(argv[i], "gt")) {
            c->gt = true;
        } else if (data_call_is(argv[i], "lt")) {
            c->lt = true;
        } else {
            c->unknown = &argv[i];
            return "ERR Unsupported option ";
        }
    }
    if (c->nx && (c->xx || c->gt || c->lt))
        return "ERR NX and XX, GT or LT options at the same time are not compatible";
    return c->gt && c->lt ? "ERR GT and LT options at the same time are not compatible" : NULL;
}

bool data_options_allow_expiry(struct data_expire_conditions c, int64_t old_ms, int64_t new_ms)
{
    if (old_ms == 0)
        return !c.xx && !c.gt;
    return !c.nx && (!c.gt || new_ms > old_ms) && (!c.lt || new_ms < old_ms);
}

const char *data_options_scan(uint32_t argc, const struct slice *argv, uint32_t i,
                              enum data_scan_kind kind, struct data_scan_options *options)
{
    *options = (struct data_scan_options){.count = SCAN_COUNT};
    for (; i < argc; i++) {
        bool more = i + 1 < argc;

        if (data_call_is(argv[i], "novalues")) {
            if (kind != DATA_SCAN_FIELDS)
                return "ERR NOVALUES option can only be used in HSCAN";
            options->no_values = true;
        } else if (kind == DATA_SCAN_KEYS && data_call_is(argv[i], "complete")) {
            options->is_complete = true;
        } else if (more && data_call_is(argv[i], "match")) {
            options->pattern = &argv[++i];
        } else if (more && kind == DATA_SCAN_KEYS && data_call_is(argv[i], "type")) {
            options->type = &argv[++i];
        } else if (more && data_call_is(argv[i], "count")) {
            if (!number_parse_int64(argv[++i], &options->count))
                return DATA_NOT_INTEGER;
            if (options->count < 1)
                return DATA_SYNTAX_ERROR;
        } else {
            return DATA_SYNTAX_ERROR;
        }
    }
    return NULL;
}

const char *data_options_restore(uint32_t argc, const struct slice *argv,
                                 struct data_restore_options *options)
{
    bool has_idle = false, has_freq = false; /* they exclude each other */
    int64_t n;

    *options = (struct data_restore_options){0};
    for (uint32_t i = 4; i < argc; i++) {
        bool more = i + 1 < argc;

        if (data_call_is(argv[i], "replace")) {
            options->replace = true;
        } else if (data_call_is(argv[i], "absttl")) {
            options->absolute = true;
        } else if (more && !has_freq && data_call_is(argv[i], "idletime")) {
            has_idle = true;
            if (!number_parse_int64(argv[++i], &n))
                return DATA_NOT_INTEGER;
            if (n < 0)
                return "ERR Invalid IDLETIME value, must be >= 0";
        } else if (more && !has_idle && data_call_is(argv[i], "freq")) {
            has_freq = true;
            if (!number_parse_int64(argv[++i], &n))
                return DATA_NOT_INTEGER;
            if (n < 0 || n > UINT8_MAX)
                return "ERR Invalid FREQ value, must be >= 0 and <= 255";
        } else {
            return DATA_SYNTAX_ERROR;
        }
    }
    return NULL;
}

const char *data_options_memory_usage(uint32_t argc, const struct slice *argv)
{
    int64_t samples;

    for (uint32_t i = 3; i < argc; i += 2) {
        if (!data_call_is(argv[i], "samples") || i + 1 == argc)
            return DATA_SYNTAX_ERROR;
        if (!number_parse_int64(argv[i + 1], &samples))
            return DATA_NOT_INTEGER;
        if (samples < 0)
            return DATA_SYNTAX_ERROR;
    }
    return NULL;
}

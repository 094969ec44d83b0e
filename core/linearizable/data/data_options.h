/* Parses the options that a command has both in database 0 and in the linearizable databases. Pure.
 *
 * The two kinds of database write replies differently, so nothing here writes one. A function that returns
 * text returns Redis's error, or NULL if the options are valid. */
#ifndef CLOCKWISE_CORE_DATA_DATA_OPTIONS_H
#define CLOCKWISE_CORE_DATA_DATA_OPTIONS_H

#include "base/slice.h"

enum data_time_unit { DATA_EX, DATA_PX, DATA_EXAT, DATA_PXAT };

/* What the options of SET or GETEX say about the expiry. Start with all zero. */
struct data_expiry_options {
    uint32_t time_arg; /* the argument with the time, or 0 */
    enum data_time_unit unit;
    bool no_time; /* KEEPTTL or PERSIST; each excludes a time */
};

struct data_expire_conditions {
    bool nx, xx, gt, lt;
    const struct slice *unknown; /* the argument that is none of these, or NULL */
};

enum data_scan_kind { DATA_SCAN_KEYS, DATA_SCAN_FIELDS, DATA_SCAN_MEMBERS };

struct data_scan_options {
    const struct slice *pattern, *type; /* NULL: any */
    int64_t count;
    bool no_values;
    bool is_complete; /* the client's worker refuses the scan if it might leave out a key */
};

struct data_restore_options {
    bool replace, absolute;
};

/* Is the word EX, PX, EXAT or PXAT? */
bool data_options_time_unit(struct slice word, enum data_time_unit *unit);

/* Convert a time to milliseconds since 1970. With `positive`, the text must be above 0. Otherwise the result
 * may be negative. -ERR_FORMAT: no integer. -ERR_LIMIT: out of range. */
int data_options_time(struct slice text, enum data_time_unit unit, bool positive, uint64_t now_ms,
                      int64_t *time_ms);

/* Take argument *i if it is a time unit or the word `no_time`, and agrees with the earlier options. *i is then
 * the option's last argument. As in Redis, an option may be repeated, and the last time counts. */
bool data_options_take_expiry(uint32_t argc, const struct slice *argv, const char *no_time,
                              uint32_t *i, struct data_expiry_options *options);

/* The options of EXPIRE and its variants. If c->unknown is set, the caller appends it to the error. */
const char *data_options_expire(uint32_t argc, const struct slice *argv,
                                struct data_expire_conditions *c);

/* May an expiry change? For GT and LT, the old expiry 0 means never. */
bool data_options_allow_expiry(struct data_expire_conditions c, int64_t old_ms, int64_t new_ms);

/* The options of SCAN and its variants, from argument i on. */
const char *data_options_scan(uint32_t argc, const struct slice *argv, uint32_t i,
                              enum data_scan_kind kind, struct data_scan_options *options);

/* The options of RESTORE. IDLETIME and FREQ are checked, and have no effect. */
const char *data_options_restore(uint32_t argc, const struct slice *argv,
                                 struct data_restore_options *options);

/* The options of MEMORY USAGE. SAMPLES is checked, and has no effect. */
const char *data_options_memory_usage(uint32_t argc, const struct slice *argv);

#endif

/* Log lines to standard error: one line each, "<priority>process: text" under systemd (the prefix
 * is sd-daemon's), with a UTC date and time otherwise. Never blocks for longer than a write to
 * standard error does; never called per request. */
#ifndef CLOCKWISE_BASE_LOG_H
#define CLOCKWISE_BASE_LOG_H

#include "base/token_bucket.h"

#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>

enum log_level { LOG_ERROR = 3, LOG_WARN = 4, LOG_NOTICE = 5, LOG_INFO = 6, LOG_DEBUG = 7 };

/* Name of this process in every line and the least important level that is printed. The string
 * must stay valid. */
void log_setup(const char *process_name, enum log_level level);

void log_at(enum log_level level, const char *format, ...) __attribute__((format(printf, 2, 3)));

#define log_error(...)  log_at(LOG_ERROR, __VA_ARGS__)
#define log_warn(...)   log_at(LOG_WARN, __VA_ARGS__)
#define log_notice(...) log_at(LOG_NOTICE, __VA_ARGS__)
#define log_info(...)   log_at(LOG_INFO, __VA_ARGS__)
#define log_debug(...)  log_at(LOG_DEBUG, __VA_ARGS__)

/* A rate limit for one kind of line: a burst of LOG_LIMIT_BURST lines, then one line every
 * LOG_LIMIT_INTERVAL_MS. Starts zeroed. Only one thread may use each. */
#define LOG_LIMIT_BURST       5
#define LOG_LIMIT_INTERVAL_MS 10000

struct log_limit {
    struct token_bucket bucket;
    uint64_t suppressed; /* lines dropped since the last one that was printed */
};

/* Like log_at, within the limit. The first line after a gap says how many were suppressed. */
void log_limited(struct log_limit *limit, enum log_level level, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/* For messages that are logged or returned later. Print the calling function's variable arguments into
 * `size` bytes, cutting what does not fit. `format` is that function's last named parameter. */
#define FORMAT_ARGUMENTS(out, size, format)                                                        \
    do {                                                                                           \
        va_list arguments_;                                                                        \
        va_start(arguments_, format);                                                              \
        vsnprintf(out, size, format, arguments_);                                                  \
        va_end(arguments_);                                                                        \
    } while (0)

#endif

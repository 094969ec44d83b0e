/* Log lines. Runs in every process. */
#include "base/log.h"

#include "base/clock.h"
#include "base/err.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

static const char *log_name = "clockwise";
static enum log_level log_max = LOG_INFO;
static bool log_to_journal;

void log_setup(const char *process_name, enum log_level level)
{
    log_name = process_name;
    log_max = level;
    log_to_journal = getenv("JOURNAL_STREAM") != NULL;
}

__attribute__((format(printf, 3, 0))) static void
write_line(enum log_level level, uint64_t suppressed, const char *format, va_list args)
{
    char text[1024];
    int n;

    if (log_to_journal) {
        n = snprintf(text, sizeof text, "<%d>%s: ", (int)level, log_name);
    } else {
        static const char letters[] = "EEEEWNID";
        uint64_t ms = clock_machine_ms();
        time_t seconds = (time_t)(ms / 1000);
        struct tm tm;

        gmtime_r(&seconds, &tm);
        n = (int)strftime(text, sizeof text, "%Y-%m-%dT%H:%M:%S", &tm);
        n += snprintf(text + n, sizeof text - (size_t)n, ".%03uZ %c %s: ", (unsigned)(ms % 1000),
                      letters[level & 7], log_name);
    }
    n += vsnprintf(text + n, sizeof text - (size_t)n - 1, format, args);
    if (suppressed > 0 && n < (int)sizeof text - 2)
        n += snprintf(text + n, sizeof text - (size_t)n - 1, " (%llu similar lines suppressed)",
                      (unsigned long long)suppressed);
    if (n > (int)sizeof text - 2)
        n = (int)sizeof text - 2;
    text[n++] = '\n';
    ssize_t ignored = write(STDERR_FILENO, text, (size_t)n);
    (void)ignored;
}

void log_at(enum log_level level, const char *format, ...)
{
    va_list args;

    if (level > log_max)
        return;
    va_start(args, format);
    write_line(level, 0, format, args);
    va_end(args);
}

void log_limited(struct log_limit *limit, enum log_level level, const char *format, ...)
{
    va_list args;

    if (level > log_max)
        return;

    const uint64_t burst_us = UINT64_C(1000) * (LOG_LIMIT_BURST - 1) * LOG_LIMIT_INTERVAL_MS;
    uint64_t now_us = clock_mono_us() + burst_us; /* the bucket is full even right after a boot */

    if (token_bucket_due_us(&limit->bucket) > now_us) {
        limit->suppressed++;
        return;
    }
    token_bucket_take(&limit->bucket, LOG_LIMIT_INTERVAL_MS, 1000, burst_us, now_us);
    va_start(args, format);
    write_line(level, limit->suppressed, format, args);
    va_end(args);
    limit->suppressed = 0;
}

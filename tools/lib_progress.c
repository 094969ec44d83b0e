/* Progress reports and rate limits. Runs in tools. */
#include "tools/lib_progress.h"

#include "base/clock.h"
#include "base/table.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

#define BAR_EVERY_US  100000u
#define LINE_EVERY_US 5000000u
#define BAR_MIN       10
#define BAR_MAX       40
#define TEXT_BYTES    288
#define TEXT_ROOM     64
#define RATE_ROOM     16 /* of TEXT_ROOM */
#define BURST_US      100000u
#define MIN_SLEEP_US  2000u

void progress_start(struct progress *p, const char *label, bool quiet)
{
    const char *term = getenv("TERM");

    *p = (struct progress){.label = label, .quiet = quiet, .started_us = clock_mono_us()};
    p->terminal = isatty(STDERR_FILENO) && (term == NULL || strcmp(term, "dumb") != 0);
    p->next_us = p->started_us + (p->terminal ? 0 : LINE_EVERY_US);
}

void progress_start_lines(struct progress *p, const char *label, bool quiet)
{
    *p = (struct progress){.label = label, .quiet = quiet, .started_us = clock_mono_us()};
    p->next_us = p->started_us + LINE_EVERY_US;
}

double progress_seconds(const struct progress *p)
{
    return (double)(clock_mono_us() - p->started_us + 1) / 1e6;
}

static void describe(const struct progress *p, double share, bool with_rate, char *out, size_t size)
{
    char keys[TABLE_NUMBER], rate[TABLE_NUMBER], bytes[TABLE_NUMBER];
    char percent[TABLE_NUMBER] = "", left[TABLE_NUMBER] = "";
    double seconds = progress_seconds(p);

    if (p->total > 0)
        snprintf(percent, sizeof percent, "%d%%, ", (int)(share * 100));
    double seen = p->total > 0 ? share - (double)p->done_before / (double)p->total : 0;

    if (seen > 0.001 && share < 1 && seconds >= 1) {
        uint64_t rest = (uint64_t)(seconds * (1 - share) / seen) + 1;

        snprintf(left, sizeof left, ", %" PRIu64 ":%02u left", rest / 60, (unsigned)(rest % 60));
    }
    const char *size_text = number_bytes(bytes, p->bytes), *keys_text = number_count(keys, p->keys);

    if (p->text != NULL)
        snprintf(out, size, "%s", p->text);
    else if (p->bytes_only != NULL)
        snprintf(out, size, "%s%s %s%s", percent, size_text, p->bytes_only, left);
    else if (with_rate)
        snprintf(out, size, "%s%s keys, %s, %s keys/s%s", percent, keys_text, size_text,
                 number_count(rate, (uint64_t)((double)p->keys / seconds)), left);
    else
        snprintf(out, size, "%s%s keys, %s%s", percent, keys_text, size_text, left);
}

static void draw(const struct progress *p, double share)
{
    struct winsize size = {0};
    char bar[BAR_MAX + 4] = "", text[TEXT_BYTES], line[400];
    int columns =
        ioctl(STDERR_FILENO, TIOCGWINSZ, &size) == 0 && size.ws_col > 0 ? size.ws_col : 80;
    /* Leave a fixed room for the text, so that the bar keeps its width as the numbers grow. */
    int width = columns - (int)strlen(p->label) - TEXT_ROOM;
    /* A narrow terminal gets the bar instead of the rate. */
    bool with_rate = p->total == 0 || width >= BAR_MIN;

    width += with_rate ? 0 : RATE_ROOM;
    describe(p, share, with_rate, text, sizeof text);
    if (p->text == NULL && p->total > 0 && width >= BAR_MIN) {
        width = width < BAR_MAX ? width : BAR_MAX;
        bar[0] = '[';
        for (int i = 0; i < width; i++)
            bar[1 + i] = i < (int)(share * width) ? '#' : '.';
        bar[1 + width] = ']';
        bar[2 + width] = ' ';
    }
    snprintf(line, sizeof line, "%s %s%s", p->label, bar, text);
    fprintf(stderr, "\r%.*s\033[K", columns - 1, line);
}

void progress_show(struct progress *p)
{
    uint64_t now_us = clock_mono_us();
    char text[TEXT_BYTES];

    if (p->quiet || now_us < p->next_us)
        return;
    double share = p->total == 0 ? 0 : p->done >= p->total ? 1 : (double)p->done / (double)p->total;
    p->next_us = now_us + (p->terminal ? BAR_EVERY_US : LINE_EVERY_US);
    if (p->terminal) {
        draw(p, share);
    } else {
        describe(p, share, true, text, sizeof text);
        fprintf(stderr, "%s: %s\n", p->label, text);
    }
    p->drawn = p->terminal;
}

void progress_clear(struct progress *p)
{
    if (p->drawn)
        fputs("\r\033[K", stderr);
    p->drawn = false;
}

void throttle_charge(struct throttle *t, uint64_t amount)
{
    if (t->per_second == 0)
        return;
    uint64_t now_us = clock_mono_us();
    uint64_t due_us = token_bucket_take(&t->bucket, amount, t->per_second, BURST_US, now_us);

    if (due_us >= now_us + MIN_SLEEP_US) {
        uint64_t us = due_us - now_us;
        const struct timespec pause = {.tv_sec = (time_t)(us / 1000000),
                                       .tv_nsec = (long)(us % 1000000) * 1000};

        nanosleep(&pause, NULL);
    }
}

/* Prometheus's text format: see exposition.h. Runs in httpd. */
#include "httpd/exposition.h"

#include <inttypes.h>

/* Powers of two are bounds of struct hist's own buckets, so the exported counts are exact. */
#define FIRST_BOUND_US (UINT64_C(1) << 5)
#define LAST_BOUND_US  (UINT64_C(1) << 24)
#define SECONDS_TEXT   32

static const char *seconds_text(uint64_t us, char out[SECONDS_TEXT])
{
    int len = snprintf(out, SECONDS_TEXT, "%" PRIu64 ".%06" PRIu64, us / 1000000, us % 1000000);

    while (out[len - 1] == '0')
        len--;
    out[len - (out[len - 1] == '.')] = 0;
    return out;
}

static void print_label(FILE *out, char separator, const char *name, const char *value)
{
    fprintf(out, "%c%s=\"", separator, name);
    for (const char *c = value; *c != 0; c++) {
        if (*c == '"' || *c == '\\')
            fputc('\\', out);
        fputc(*c >= ' ' && *c <= '~' ? *c : '?', out);
    }
    fputc('"', out);
}

/* A sample up to its value. `bound` is the label of a histogram's bucket, or NULL. */
static void print_series(struct exposition *e, const char *suffix, const char *const *labels,
                         const char *bound)
{
    char separator = '{';

    fprintf(e->out, "clockwise_%s%s", e->name, suffix);
    for (; labels != NULL && labels[0] != NULL; labels += 2, separator = ',')
        print_label(e->out, separator, labels[0], labels[1]);
    if (bound != NULL)
        print_label(e->out, separator, "le", bound);
    fputs(separator == ',' || bound != NULL ? "} " : " ", e->out);
}

static void print_count(struct exposition *e, const char *suffix, const char *const *labels,
                        const char *bound, uint64_t value)
{
    print_series(e, suffix, labels, bound);
    fprintf(e->out, "%" PRIu64 "\n", value);
}

static void print_seconds(struct exposition *e, const char *suffix, const char *const *labels,
                          uint64_t us)
{
    char text[SECONDS_TEXT];

    print_series(e, suffix, labels, NULL);
    fprintf(e->out, "%s\n", seconds_text(us, text));
}

void exposition_family(struct exposition *e, const char *name, const char *type, const char *help)
{
    e->name = name;
    fprintf(e->out, "# HELP clockwise_%s %s\n# TYPE clockwise_%s %s\n", name, help, name, type);
}

void exposition_sample(struct exposition *e, const char *const *labels, uint64_t value)
{
    print_count(e, "", labels, NULL, value);
}

void exposition_seconds(struct exposition *e, const char *const *labels, uint64_t us)
{
    print_seconds(e, "", labels, us);
}

void exposition_histogram(struct exposition *e, const char *const *labels, const struct hist *h)
{
    uint64_t count = 0; /* h->count may be from another moment than the buckets */
    uint32_t bucket = 0;
    char text[SECONDS_TEXT];

    for (uint64_t bound_us = FIRST_BOUND_US; bound_us <= LAST_BOUND_US; bound_us *= 2) {
        for (; bucket < hist_bucket(bound_us); bucket++)
            count += atomic_load_explicit(&h->buckets[bucket], memory_order_relaxed);
        print_count(e, "_bucket", labels, seconds_text(bound_us, text), count);
    }
    for (; bucket < HIST_BUCKETS; bucket++)
        count += atomic_load_explicit(&h->buckets[bucket], memory_order_relaxed);
    print_count(e, "_bucket", labels, "+Inf", count);
    print_seconds(e, "_sum", labels, atomic_load_explicit(&h->sum_us, memory_order_relaxed));
    print_count(e, "_count", labels, NULL, count);
}

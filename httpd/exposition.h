/* Writes Prometheus's text format 0.0.4. Runs in httpd. */
#ifndef CLOCKWISE_HTTPD_EXPOSITION_H
#define CLOCKWISE_HTTPD_EXPOSITION_H

#include "base/hist.h"

#include <stddef.h>
#include <stdio.h>

struct exposition {
    FILE *out;
    const char *name; /* of the current family, without the prefix clockwise_ */
};

/* The labels of a sample: LABELS("worker", "0", "operation", "read"). NULL stands for none. */
#define LABELS(...) ((const char *const[]){__VA_ARGS__, NULL})

/* Begins a family. `help` has no backslash and no newline. */
void exposition_family(struct exposition *e, const char *name, const char *type, const char *help);

/* Samples of the current family. Label values may hold any bytes: all but printable ASCII become '?'. */
void exposition_sample(struct exposition *e, const char *const *labels, uint64_t value);
void exposition_seconds(struct exposition *e, const char *const *labels, uint64_t us);

/* The bounds of the buckets double from 32 microseconds to 16.8 seconds. */
void exposition_histogram(struct exposition *e, const char *const *labels, const struct hist *h);

#endif

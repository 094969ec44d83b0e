/* Minimum and maximum, and numbers as text, in the forms that Redis accepts and produces. Pure. Assumes the C locale. */
#ifndef CLOCKWISE_BASE_NUMBER_H
#define CLOCKWISE_BASE_NUMBER_H

#include "base/slice.h"

static inline uint64_t min_u64(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static inline uint64_t max_u64(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

/* `high` wins if it is below `low`. */
static inline uint64_t clamp_u64(uint64_t n, uint64_t low, uint64_t high)
{
    return min_u64(max_u64(n, low), high);
}

/* For qsort() and bsearch(). */
static inline int compare_u64(const void *a, const void *b)
{
    const uint64_t *x = a, *y = b;

    return (*x > *y) - (*x < *y);
}

/* Buffer sizes. A float of NUMBER_FLOAT_SIZE bytes or more is invalid, as in Redis. */
#define NUMBER_INT64_SIZE  20
#define NUMBER_FLOAT_SIZE  5120
#define NUMBER_DOUBLE_SIZE 32

/* Accepts only what number_format_int64() produces: no spaces, "+", "-0" or leading zeros. */
bool number_parse_int64(struct slice text, int64_t *value);

/* The result points into `buffer` and has no final 0. */
struct slice number_format_int64(int64_t value, char buffer[NUMBER_INT64_SIZE]);

/* Accepts what strtod() accepts, except leading spaces, trailing bytes, NaN, and a number that
 * overflows or underflows to 0. */
bool number_parse_double(struct slice text, double *value);

/* As Redis reads the end of a score range: also accepts leading spaces, the empty string as 0, and a
 * number that overflows or underflows. *out_of_range says whether it did. */
bool number_parse_double_loosely(struct slice text, double *value, bool *out_of_range);

/* Format in the short form of Valkey, which reads back exactly. The result has no final 0 and is valid as long
 * as `buffer` is. */
struct slice number_format_double(double value, char buffer[NUMBER_DOUBLE_SIZE]);

/* Bytes as lowercase hexadecimal digits. `text` receives 2 * bytes.len digits and a final 0. */
void number_format_hex(struct slice bytes, char *text);

/* The value of a lowercase hexadecimal digit, or -1. */
int number_hex_digit(int c);

/* Accepts only what number_format_hex() produces for `len` bytes. */
bool number_parse_hex(struct slice text, uint8_t *bytes, size_t len);

#endif

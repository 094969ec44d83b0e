/* Parses and formats numbers as Redis does. Pure. */
#include "base/number.h"

#include "base/decimal.h"

#include <ctype.h>
#include <errno.h>
#include <math.h>
#include <stdckdint.h>
#include <stdlib.h>

bool number_parse_int64(struct slice text, int64_t *value)
{
    bool negative = text.len > 0 && text.data[0] == '-';
    int64_t sum = 0;

    if (text.len == negative || (text.data[negative] == '0' && text.len > 1))
        return false;
    for (size_t i = negative; i < text.len; i++) {
        int digit = text.data[i] - '0';

        if (digit < 0 || digit > 9 || ckd_mul(&sum, sum, 10) ||
            ckd_add(&sum, sum, negative ? -digit : digit))
            return false;
    }
    *value = sum;
    return true;
}

struct slice number_format_int64(int64_t value, char buffer[NUMBER_INT64_SIZE])
{
    uint64_t left = value < 0 ? -(uint64_t)value : (uint64_t)value;
    size_t start = NUMBER_INT64_SIZE;

    do {
        buffer[--start] = (char)('0' + left % 10);
        left /= 10;
    } while (left > 0);
    if (value < 0)
        buffer[--start] = '-';
    return slice_of(buffer + start, NUMBER_INT64_SIZE - start);
}

/* Most scores are counts or timestamps, for which strtod() is slow. A double holds 15 digits exactly. */
static bool parse_few_digits(struct slice text, double *value)
{
    int64_t number = 0;

    if (text.len == 0 || text.len > 15)
        return false;
    for (size_t i = 0; i < text.len; i++) {
        if (text.data[i] < '0' || text.data[i] > '9')
            return false;
        number = 10 * number + (text.data[i] - '0');
    }
    *value = (double)number;
    return true;
}

bool number_parse_double_loosely(struct slice text, double *value, bool *out_of_range)
{
    char copy[NUMBER_FLOAT_SIZE], *end;

    *out_of_range = false;
    if (parse_few_digits(text, value))
        return true;
    if (text.len >= sizeof copy)
        return false;
    slice_copy(copy, text);
    copy[text.len] = '\0';
    errno = 0;
    *value = strtod(copy, &end);
    *out_of_range = errno == ERANGE;
    return end == copy + text.len && !isnan(*value);
}

bool number_parse_double(struct slice text, double *value)
{
    bool out_of_range;

    return text.len > 0 && !isspace(text.data[0]) &&
           number_parse_double_loosely(text, value, &out_of_range) &&
           !(out_of_range && (isinf(*value) || *value == 0));
}

static char *put_text(char *to, struct slice text)
{
    memcpy(to, text.data, text.len);
    return to + text.len;
}

/* `whole` digits stand before the point. Zeros fill the places between the point and the digits. */
static char *put_digits(char *to, struct slice digits, int whole)
{
    int count = (int)digits.len;

    for (int i = whole > 0 ? 0 : whole - 1; i < count || i < whole; i++) {
        if (i == whole)
            *to++ = '.';
        *to++ = (char)(i >= 0 && i < count ? digits.data[i] : '0');
    }
    return to;
}

struct slice number_format_double(double value, char buffer[NUMBER_DOUBLE_SIZE])
{
    char scratch[NUMBER_INT64_SIZE], *to = buffer;

    if (isnan(value))
        return slice_str("nan");
    if (isinf(value))
        return slice_str(value > 0 ? "inf" : "-inf");
    if (value == 0)
        return slice_str(signbit(value) ? "-0" : "0");
    if (fabs(value) <= 0x1p62 && value == (double)(int64_t)value)
        return number_format_int64((int64_t)value, buffer);
    struct decimal d = decimal_of_double(fabs(value));
    struct slice digits = number_format_int64((int64_t)d.digits, scratch);
    int magnitude = d.exponent + (int)digits.len - 1;

    if (value < 0)
        *to++ = '-';
    /* These are Valkey's bounds for a number without an exponent. */
    if ((d.exponent >= -6 && d.exponent <= 7) || abs(magnitude) <= 3) {
        to = put_digits(to, digits, magnitude + 1);
    } else {
        to = put_text(put_digits(to, digits, 1), slice_str(magnitude < 0 ? "e" : "e+"));
        to = put_text(to, number_format_int64(magnitude, scratch));
    }
    return slice_of(buffer, (size_t)(to - buffer));
}

void number_format_hex(struct slice bytes, char *text)
{
    for (size_t i = 0; i < 2 * bytes.len; i++)
        *text++ = "0123456789abcdef"[bytes.data[i / 2] >> (i % 2 == 0 ? 4 : 0) & 15];
    *text = '\0';
}

int number_hex_digit(int c)
{
    if (c >= '0' && c <= '9')
        return c - '0';
    return c >= 'a' && c <= 'f' ? c - 'a' + 10 : -1;
}

bool number_parse_hex(struct slice text, uint8_t *bytes, size_t len)
{
    if (text.len != 2 * len)
        return false;
    for (size_t i = 0; i < len; i++) {
        int high = number_hex_digit(text.data[2 * i]), low = number_hex_digit(text.data[2 * i + 1]);

        if (high < 0 || low < 0)
            return false;
        bytes[i] = (uint8_t)(high << 4 | low);
    }
    return true;
}

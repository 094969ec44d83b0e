/* Floating-point numbers that give the same results on every CPU. Pure.
 *
 * Redis computes INCRBYFLOAT in long double, whose precision depends on the CPU. This module has the range of x86-64's
 * long double, and by default also its precision. It rounds to nearest, with ties to even. */
#ifndef CLOCKWISE_BASE_REAL_H
#define CLOCKWISE_BASE_REAL_H

#include "base/number.h"

#include <stdlib.h>

/* The bits of the significand, in the long double of x86-64 and in that of arm64. */
enum real_precision { REAL_EXTENDED = 64, REAL_QUAD = 113 };

/* Casts, comparisons and negation work as usual. Other operators would keep too many bits. */
#if __HAVE_FLOAT128
typedef _Float128 real_t;
#else /* glibc has these functions, but hides them from clang on x86-64 */
typedef __float128 real_t;
real_t strtof128(const char *text, char **end);
int strfromf128(char *buffer, size_t size, const char *format, real_t value);
#endif

real_t real_add(real_t a, real_t b, enum real_precision precision);
real_t real_multiply(real_t x, uint32_t factor);

/* The syntax and the rules are those of number_parse_double(). */
bool real_parse(struct slice text, real_t *value);

/* Format a finite number with up to 17 decimals, no exponent and no trailing zeros. The result has no final 0
 * and is valid as long as `buffer` is. */
struct slice real_format(real_t value, char buffer[NUMBER_FLOAT_SIZE]);

#endif

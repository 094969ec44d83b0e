/* The decimal digits of a double. Pure. */
#ifndef CLOCKWISE_BASE_DECIMAL_H
#define CLOCKWISE_BASE_DECIMAL_H

#include <stdint.h>

/* digits * 10^exponent */
struct decimal {
    uint64_t digits;
    int exponent;
};

/* `value` must be finite and above 0. The result always reads back as `value`, and has the fewest digits that do for
 * about 99.9 % of all doubles. Redis and Valkey use the same algorithm, so they agree on the others too. */
struct decimal decimal_of_double(double value);

#endif

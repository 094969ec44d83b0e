/* Computes in IEEE 754 binary128, which has the exponents of x86-64's long double, and rounds off the extra bits. */
#include "base/real.h"

#include "base/check.h"

#include <ctype.h>
#include <errno.h>
#include <fenv.h>

#define LAST_PLACE ((__uint128_t)1 << (REAL_QUAD - REAL_EXTENDED))

union real_bits {
    real_t value;
    __uint128_t bits;
};

static bool is_tie(real_t x)
{
    return (union real_bits){x}.bits % LAST_PLACE == LAST_PLACE / 2;
}

/* `x` is itself rounded, and the exact number is x + error. The error breaks a tie, so the result is rounded only once. */
static real_t narrow(real_t x, real_t error)
{
    union real_bits u = {x};
    bool away = error != 0 ? (error > 0) == (x > 0) : (u.bits & LAST_PLACE) != 0;

    u.bits = (u.bits + LAST_PLACE / 2 - !away) & -LAST_PLACE;
    return __builtin_isnan(x) ? x : u.value; /* a NaN of arm64 would wrap to 0 */
}

/* Knuth's TwoSum gives the error. */
real_t real_add(real_t a, real_t b, enum real_precision precision)
{
    real_t sum = a + b;

    if (precision == REAL_QUAD)
        return sum;
    return narrow(sum, is_tie(sum) ? (a - (sum - (sum - a))) + (b - (sum - a)) : 0);
}

real_t real_multiply(real_t x, uint32_t factor)
{
    return narrow(x * factor, 0);
}

static real_t parse_towards(const char *text, int direction)
{
    fesetround(direction);
    real_t x = strtof128(text, NULL);

    fesetround(FE_TONEAREST);
    return x;
}

bool real_parse(struct slice text, real_t *value)
{
    char copy[NUMBER_FLOAT_SIZE], *end;

    if (text.len == 0 || text.len >= sizeof copy || isspace(text.data[0]))
        return false;
    memcpy(copy, text.data, text.len);
    copy[text.len] = '\0';
    errno = 0;
    real_t x = strtof128(copy, &end), error = 0;

    if (is_tie(x))
        error = (parse_towards(copy, FE_UPWARD) - x) + (parse_towards(copy, FE_DOWNWARD) - x);
    *value = narrow(x, error);
    bool out_of_range =
        (errno == ERANGE || *value != x) && (__builtin_isinf(*value) || *value == 0);
    return end == copy + text.len && !out_of_range && !__builtin_isnan(x);
}

struct slice real_format(real_t value, char buffer[NUMBER_FLOAT_SIZE])
{
    int len = strfromf128(buffer, NUMBER_FLOAT_SIZE, "%.17f", value);

    ASSERT(__builtin_isfinite(value) && len > 0 && len < NUMBER_FLOAT_SIZE);
    while (buffer[len - 1] == '0')
        len--;
    len -= buffer[len - 1] == '.';
    struct slice text = slice_of(buffer, (size_t)len);
    return slice_equal(text, slice_str("-0")) ? slice_str("0") : text;
}

/* base/real.c against known replies of Redis on x86-64, and against this CPU's long double. ROUNDS sets the length. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/hash.h"
#include "base/rand.h"
#include "base/real.h"

#include <errno.h>
#include <float.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

static struct rand dice;
static unsigned long rounds = 20000;

static int roll(unsigned sides)
{
    return (int)(rand_next(&dice) % sides);
}

static const char *sum_of(const char *a, const char *b)
{
    static char buffer[NUMBER_FLOAT_SIZE + 1];
    real_t x, y;

    if (!real_parse(slice_str(a), &x) || !real_parse(slice_str(b), &y))
        return "invalid";
    x = real_add(x, y, REAL_EXTENDED);
    if (!__builtin_isfinite(x))
        return "infinite";
    struct slice text = real_format(x, buffer);

    memmove(buffer, text.data, text.len);
    buffer[text.len] = 0;
    return buffer;
}

static void sums_are_those_of_redis(void **state)
{
    static const char *const cases[][3] = {
        {"0.1", "0.2", "0.3"},
        {"10.5", "0.1", "10.6"},
        {"1000", "1.8", "1001.79999999999999999"},
        {"5.0e3", "+2.E2", "5200"},
        {"-1e-30", "-0", "0"},
        {"0x.8p1", "0e99999999999999999999", "1"},
        {"18446744073709551616", "1", "18446744073709551616"},
        {"18446744073709551616", "3", "18446744073709551620"},
        {"18446744073709551617.00000000000000000000000000000000000000001", "0",
         "18446744073709551618"},
        {"18446744073709551618.99999999999999999999999999999999999999999", "0",
         "18446744073709551618"},
        {"18446744073709551616", "0x1.0000000000000002", "18446744073709551618"},
        {"1e4932", "-1e4932", "0"},
        {"1e4932", "1e4932", "infinite"},
        {"inf", "-Infinity", "infinite"},
        {"1.9e-4951", "1", "1"},
        {"1.8e-4951", "1", "invalid"},
        {"1.2e4932", "1", "invalid"},
        {"1e99999999999999999999", "1", "invalid"},
        {"nan", "1", "invalid"},
        {" 1", "1", "invalid"},
        {"1e", "1", "invalid"},
        {"0x", "1", "invalid"},
        {"", "1", "invalid"}};

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++)
        assert_string_equal(sum_of(cases[i][0], cases[i][1]), cases[i][2]);
}

/* Runs of one digit make ties and long carries. */
static void random_text(char text[NUMBER_FLOAT_SIZE])
{
    bool hex = roll(4) == 0;
    int digits = roll(500) == 0 ? 5100 : 1 + roll(30), point = roll((unsigned)digits + 3),
        digit = 0;
    int exponent = roll(50) > 0 ? roll(20)
                   : roll(2)    ? roll(22000)
                                : (hex ? 16400 : 4900) + roll(60);
    int len = snprintf(text, 4, "%s%s", roll(2) ? "-" : "", hex ? "0x" : "");

    for (int i = 0; i < digits; i++) {
        if (i == point)
            text[len++] = '.';
        digit = roll(3) == 0 ? roll(hex ? 16 : 10) : digit;
        text[len++] = "0123456789aBcDeF"[digit];
    }
    snprintf(text + len, 14, "%c%d", hex ? 'p' : 'e', roll(2) ? exponent : -exponent);
}

static void every_cpu_gives_the_same_texts(void **state)
{
    char a[NUMBER_FLOAT_SIZE], b[NUMBER_FLOAT_SIZE];
    uint64_t digest = 0;

    (void)state;
    rand_seed(&dice, 1);
    for (int i = 0; i < 5000; i++) {
        random_text(a);
        random_text(b);
        const char *sum = sum_of(a, b);

        digest = hash64_seed(sum, strlen(sum), digest);
    }
    assert_int_equal(digest, 0x4cfb1ae2e7997112);
}

#if LDBL_MANT_DIG == 64 || LDBL_MANT_DIG == 113
static void assert_same(real_t x, long double expected)
{
    real_t wide = expected;

    assert_memory_equal(&x, &wide, sizeof x);
}

static void sums_are_those_of_this_cpu(void **state)
{
    (void)state;
    for (unsigned long i = 0; i < rounds; i++) {
        int64_t first = roll(2) ? 0 : (int64_t)rand_next(&dice);
        int exponent = roll(2) ? -100 : roll(1980) - 1150;
        real_t sum = (real_t)first;
        long double expected = first;

        for (int step = 0; step < 8; step++) {
            double x = ldexp((double)((int64_t)rand_next(&dice) >> roll(64)), exponent + roll(130));

            x = roll(5) == 0 ? (double)expected : x;
            sum = real_add(sum, -x, (enum real_precision)LDBL_MANT_DIG);
            expected -= x;
            assert_same(sum, expected);
        }
    }
}
#endif

#if LDBL_MANT_DIG == 64
static void conversions_are_those_of_the_c_library(void **state)
{
    char text[NUMBER_FLOAT_SIZE], printed[NUMBER_FLOAT_SIZE];
    real_t x;

    (void)state;
    for (unsigned long i = 0; i < rounds; i++) {
        random_text(text);
        errno = 0;
        long double expected = strtold(text, NULL);
        bool valid = errno == 0 || (expected != 0 && isfinite(expected));

        assert_int_equal(real_parse(slice_str(text), &x), valid);
        if (!valid)
            continue;
        assert_same(x, expected);
        assert_same(real_multiply(x, 1000), expected * 1000);
        int len = snprintf(printed, sizeof printed, "%.17Lf", expected);

        while (printed[len - 1] == '0')
            len--;
        printed[len - (printed[len - 1] == '.')] = 0;
        assert_string_equal(sum_of(text, "0"), strcmp(printed, "-0") == 0 ? "0" : printed);
    }
}
#endif

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(sums_are_those_of_redis),
        cmocka_unit_test(every_cpu_gives_the_same_texts),
#if LDBL_MANT_DIG == 64 || LDBL_MANT_DIG == 113
        cmocka_unit_test(sums_are_those_of_this_cpu),
#endif
#if LDBL_MANT_DIG == 64
        cmocka_unit_test(conversions_are_those_of_the_c_library),
#endif
    };
    const char *wanted = getenv("ROUNDS");

    rounds = wanted != NULL ? strtoul(wanted, NULL, 10) : rounds;
    return cmocka_run_group_tests(tests, NULL, NULL);
}

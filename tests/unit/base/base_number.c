/* The text of doubles. */
#include "base/number.h"
#include "base/rand.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

static void doubles_have_the_text_that_valkey_gives(void **state)
{
    static const char *const texts[] = {"0",
                                        "-0",
                                        "inf",
                                        "-inf",
                                        "0.1",
                                        "-19.99",
                                        "0.30000000000000004",
                                        "0.000001",
                                        "1e-7",
                                        "0.0012345",
                                        "1.2345e-4",
                                        "1700000000.123456",
                                        "1.23451234567e+4",
                                        "4611686018427387904",
                                        "9223372036854776000",
                                        "1e+19",
                                        "5e-324",
                                        "1.7976931348623157e+308"};
    char buffer[NUMBER_DOUBLE_SIZE];

    (void)state;
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) {
        struct slice text = number_format_double(strtod(texts[i], NULL), buffer);

        assert_int_equal(text.len, strlen(texts[i]));
        assert_memory_equal(text.data, texts[i], text.len);
    }
}

static void assert_reads_back(uint64_t bits)
{
    char buffer[NUMBER_DOUBLE_SIZE];
    double value, parsed;

    memcpy(&value, &bits, sizeof value);
    assert_true(number_parse_double(number_format_double(value, buffer), &parsed));
    assert_memory_equal(&value, &parsed, sizeof value);
}

static void doubles_of_every_exponent_read_back(void **state)
{
    struct rand rand;

    (void)state;
    rand_seed(&rand, 1);
    for (uint64_t exponent = 0; exponent < 2047; exponent++) {
        assert_reads_back(exponent << 52);
        assert_reads_back(((exponent + 1) << 52) - 1);
        for (int i = 0; i < 100; i++)
            assert_reads_back(exponent << 52 | rand_next(&rand) >> (12 + i / 2));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(doubles_have_the_text_that_valkey_gives),
        cmocka_unit_test(doubles_of_every_exponent_read_back),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

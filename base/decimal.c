/* Grisu2, from Loitsch, "Printing Floating-Point Numbers Quickly and Accurately with Integers" (PLDI 2010). */
#include "base/decimal.h"

#include "base/check.h"

#include <string.h>

#define HIDDEN_BIT  (UINT64_C(1) << 52)
#define FIRST_POWER (-348)
#define POWER_STEP  8

/* A scaled number has so many bits behind its point: its integer part fits 32 bits, and ten times its fraction 64. */
#define POINT_LEAST 32
#define POINT_MOST  60

/* The leading 64 bits of 10^(FIRST_POWER + i * POWER_STEP), rounded. */
static const uint64_t powers[] = {
    0xfa8fd5a0081c0288, 0xbaaee17fa23ebf76, 0x8b16fb203055ac76, 0xcf42894a5dce35ea,
    0x9a6bb0aa55653b2d, 0xe61acf033d1a45df, 0xab70fe17c79ac6ca, 0xff77b1fcbebcdc4f,
    0xbe5691ef416bd60c, 0x8dd01fad907ffc3c, 0xd3515c2831559a83, 0x9d71ac8fada6c9b5,
    0xea9c227723ee8bcb, 0xaecc49914078536d, 0x823c12795db6ce57, 0xc21094364dfb5637,
    0x9096ea6f3848984f, 0xd77485cb25823ac7, 0xa086cfcd97bf97f4, 0xef340a98172aace5,
    0xb23867fb2a35b28e, 0x84c8d4dfd2c63f3b, 0xc5dd44271ad3cdba, 0x936b9fcebb25c996,
    0xdbac6c247d62a584, 0xa3ab66580d5fdaf6, 0xf3e2f893dec3f126, 0xb5b5ada8aaff80b8,
    0x87625f056c7c4a8b, 0xc9bcff6034c13053, 0x964e858c91ba2655, 0xdff9772470297ebd,
    0xa6dfbd9fb8e5b88f, 0xf8a95fcf88747d94, 0xb94470938fa89bcf, 0x8a08f0f8bf0f156b,
    0xcdb02555653131b6, 0x993fe2c6d07b7fac, 0xe45c10c42a2b3b06, 0xaa242499697392d3,
    0xfd87b5f28300ca0e, 0xbce5086492111aeb, 0x8cbccc096f5088cc, 0xd1b71758e219652c,
    0x9c40000000000000, 0xe8d4a51000000000, 0xad78ebc5ac620000, 0x813f3978f8940984,
    0xc097ce7bc90715b3, 0x8f7e32ce7bea5c70, 0xd5d238a4abe98068, 0x9f4f2726179a2245,
    0xed63a231d4c4fb27, 0xb0de65388cc8ada8, 0x83c7088e1aab65db, 0xc45d1df942711d9a,
    0x924d692ca61be758, 0xda01ee641a708dea, 0xa26da3999aef774a, 0xf209787bb47d6b85,
    0xb454e4a179dd1877, 0x865b86925b9bc5c2, 0xc83553c5c8965d3d, 0x952ab45cfa97a0b3,
    0xde469fbd99a05fe3, 0xa59bc234db398c25, 0xf6c69a72a3989f5c, 0xb7dcbf5354e9bece,
    0x88fcf317f22241e2, 0xcc20ce9bd35c78a5, 0x98165af37b2153df, 0xe2a0b5dc971f303a,
    0xa8d9d1535ce3b396, 0xfb9b7cd9a4a7443c, 0xbb764c4ca7a44410, 0x8bab8eefb6409c1a,
    0xd01fef10a657842c, 0x9b10a4e5e9913129, 0xe7109bfba19c0c9d, 0xac2820d9623bf429,
    0x80444b5e7aa7cf85, 0xbf21e44003acdd2d, 0x8e679c2f5e44ff8f, 0xd433179d9c8cb841,
    0x9e19db92b4e31ba9, 0xeb96bf6ebadf77d9, 0xaf87023b9bf0ee6b};

/* The numbers that read back as a double, in fixed point and in units of 10^exponent. */
struct interval {
    uint64_t top, width;
    uint64_t to_value; /* from the top down to the double itself */
    int point, exponent;
};

static uint64_t multiply(uint64_t a, uint64_t b)
{
    return (uint64_t)(((__uint128_t)a * b + (UINT64_C(1) << 63)) >> 64);
}

/* Of a product of 2^binary and an entry of `powers`. The constant is log2(10) * 2^19. */
static int point_of(int binary, int index)
{
    return -binary - ((FIRST_POWER + index * POWER_STEP) * 1741647 >> 19) - 1;
}

static struct interval interval_of(double value)
{
    uint64_t bits;

    memcpy(&bits, &value, sizeof bits);
    int biased = (int)(bits >> 52);
    uint64_t significand = bits % HIDDEN_BIT + (biased != 0 ? HIDDEN_BIT : 0);
    int shift = __builtin_clzll(significand);
    int binary = (biased != 0 ? biased : 1) - 1075 - shift;
    uint64_t middle = significand << shift, half_gap = UINT64_C(1) << (shift - 1);
    int index = (1095 - binary) / 27; /* at most two too low: a step has 26.6 bits */

    while (point_of(binary, index) > POINT_MOST)
        index++;
    ASSERT(point_of(binary, index) >= POINT_LEAST);
    /* Each end gives up a unit for the error of its product. Below a power of two, doubles are twice as dense. */
    uint64_t top = multiply(middle + half_gap, powers[index]) - 1;
    uint64_t bottom =
        multiply(middle - (half_gap >> (significand == HIDDEN_BIT)), powers[index]) + 1;

    return (struct interval){.top = top,
                             .width = top - bottom,
                             .to_value = top - multiply(middle, powers[index]),
                             .point = point_of(binary, index),
                             .exponent = -(FIRST_POWER + index * POWER_STEP)};
}

struct decimal decimal_of_double(double value)
{
    ASSERT(value > 0);
    struct interval in = interval_of(value);
    struct decimal d = {in.top >> in.point, in.exponent};
    uint64_t unit = UINT64_C(1) << in.point; /* of the last digit */
    uint64_t rest = in.top & (unit - 1);     /* from the top down to `d` */

    /* Cut the top after the first digit that reaches into the interval. */
    if (rest <= in.width) {
        for (; rest + d.digits % 10 * unit <= in.width; d.exponent++) {
            rest += d.digits % 10 * unit;
            d.digits /= 10;
            unit *= 10;
        }
    } else {
        for (; rest >= in.width; d.exponent--) {
            d.digits = 10 * d.digits + (10 * rest >> in.point);
            rest = 10 * rest & (unit - 1);
            in.width *= 10;
            in.to_value *= 10;
        }
    }
    /* Of the numbers with so many digits, take the nearest. */
    for (; rest < in.to_value && in.to_value - rest > unit / 2 && in.width - rest >= unit;
         rest += unit)
        d.digits--;
    return d;
}

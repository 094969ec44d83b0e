/* Geohashes and distances on a sphere. Pure. The order of the floating-point operations decides the last
 * digits of a reply, and the differential test compares those with Redis's. */
#include "core/linearizable/geo/geo.h"

#include <math.h>

#define LONGITUDE_MAX 180.0
#define LATITUDE_MAX  85.05112878 /* where the Web Mercator projection ends */
#define POLE          90.0

#define EARTH_RADIUS_M 6372797.560856
#define HALF_EQUATOR_M 20037726.37
#define RADIANS        (M_PI / 180.0)

/* At level n, the grid has 2^n columns and rows. */
#define FINEST 26

struct cell {
    uint32_t column, row;
};

/* The grid. An axis runs from -max to max. */

static uint32_t index_on_axis(double degrees, double max, int level)
{
    return (uint32_t)ldexp((degrees + max) / (2 * max), level);
}

/* Where the cell with this index starts. */
static double edge_on_axis(double index, double max, int level)
{
    return -max + ldexp(index, -level) * (2 * max);
}

static double center_on_axis(uint32_t index, double max)
{
    double center = (edge_on_axis(index, max, FINEST) + edge_on_axis(index + 1.0, max, FINEST)) / 2;

    return center < max ? center : max;
}

static struct cell cell_of(struct geo_point point, double latitude_max, int level)
{
    return (struct cell){index_on_axis(point.longitude, LONGITUDE_MAX, level),
                         index_on_axis(point.latitude, latitude_max, level)};
}

static uint64_t interleave(struct cell cell)
{
    uint64_t bits = 0;

    for (int i = FINEST; i >= 0; i--)
        bits = bits << 2 | (cell.column >> i & 1) << 1 | (cell.row >> i & 1);
    return bits;
}

static uint32_t even_bits(uint64_t bits)
{
    uint32_t number = 0;

    for (int i = 0; bits != 0; i++, bits >>= 2)
        number |= (uint32_t)(bits & 1) << i;
    return number;
}

bool geo_is_valid(struct geo_point point)
{
    return fabs(point.longitude) <= LONGITUDE_MAX && fabs(point.latitude) <= LATITUDE_MAX;
}

double geo_score(struct geo_point point)
{
    return (double)interleave(cell_of(point, LATITUDE_MAX, FINEST));
}

struct geo_point geo_point_of(double score)
{
    uint64_t bits = score > 0 && score < 0x1p64 ? (uint64_t)score : 0;

    return (struct geo_point){center_on_axis(even_bits(bits >> 1), LONGITUDE_MAX),
                              center_on_axis(even_bits(bits), LATITUDE_MAX)};
}

void geo_hash_text(struct geo_point point, char text[GEO_HASH_LEN])
{
    static const char digits[] = "0123456789bcdefghjkmnpqrstuvwxyz";
    uint64_t bits = interleave(cell_of(point, POLE, FINEST));

    for (int i = 0; i < GEO_HASH_LEN - 1; i++)
        text[i] = digits[bits >> (2 * FINEST - 5 * (i + 1)) & 31];
    /* Only two bits remain for the last digit, and Redis drops them. */
    text[GEO_HASH_LEN - 1] = '0';
}

/* Distances. */

static double meridian_distance_m(struct geo_point a, struct geo_point b)
{
    return EARTH_RADIUS_M * fabs(b.latitude * RADIANS - a.latitude * RADIANS);
}

/* The haversine formula. */
double geo_distance_m(struct geo_point a, struct geo_point b)
{
    double across = sin((b.longitude * RADIANS - a.longitude * RADIANS) / 2);

    if (across == 0)
        return meridian_distance_m(a, b);
    double from = a.latitude * RADIANS, to = b.latitude * RADIANS, along = sin((to - from) / 2);
    double haversine = along * along + cos(from) * cos(to) * across * across;

    /* Between antipodes, rounding can exceed 1. */
    return 2 * EARTH_RADIUS_M * asin(sqrt(fmin(haversine, 1)));
}

bool geo_contains(const struct geo_shape *shape, struct geo_point point, double *distance_m)
{
    struct geo_point abreast = {shape->center.longitude, point.latitude};

    if (shape->is_box && (meridian_distance_m(point, shape->center) > shape->half_height_m ||
                          geo_distance_m(point, abreast) > shape->half_width_m))
        return false;
    *distance_m = geo_distance_m(shape->center, point);
    return shape->is_box || *distance_m <= shape->half_width_m;
}

/* Covering a shape. */

/* A shape's extent on one axis, and the index of its center at the chosen level. */
struct axis {
    double max, center, reach;
    int level;
    uint32_t index;
};

static void set_level(struct axis *axis, int level)
{
    axis->level = level;
    axis->index = index_on_axis(axis->center, axis->max, level);
}

/* The grid wraps around on both axes. */
static uint32_t step(const struct axis *axis, int direction)
{
    return direction == 0 ? axis->index
                          : (axis->index + (uint32_t)direction) & ((1u << axis->level) - 1);
}

static double edge(const struct axis *axis, uint32_t index)
{
    return edge_on_axis(index, axis->max, axis->level);
}

static bool exceeds_neighbours(const struct axis *axis)
{
    return edge(axis, step(axis, 1) + 1) < axis->center + axis->reach ||
           edge(axis, step(axis, -1)) > axis->center - axis->reach;
}

static bool reaches(const struct axis *axis, int direction)
{
    if (direction == 0 || axis->level == 1)
        return true;
    return direction > 0 ? edge(axis, axis->index + 1) <= axis->center + axis->reach
                         : edge(axis, axis->index) >= axis->center - axis->reach;
}

/* A level whose cells are a few times as large as the shape. Cells get narrower towards the poles. */
static int estimate_level(const struct geo_shape *shape)
{
    double width = shape->half_width_m, height = shape->half_height_m;
    double radius_m = shape->is_box ? sqrt(width * width + height * height) : width;
    double latitude = fabs(shape->center.latitude);
    int level = -1 - (latitude > 66) - (latitude > 80);

    for (; radius_m < HALF_EQUATOR_M && level < FINEST; level++)
        radius_m *= 2;
    return level > 1 ? level : 1;
}

size_t geo_cover(const struct geo_shape *shape, struct geo_range ranges[GEO_RANGES_MAX])
{
    static const struct {
        int east, north;
    } moves[GEO_RANGES_MAX] = {{0, 0}, {0, 1},  {0, -1}, {1, 0},  {-1, 0},
                               {1, 1}, {-1, 1}, {1, -1}, {-1, -1}};
    struct axis y = {LATITUDE_MAX, shape->center.latitude,
                     shape->half_height_m / EARTH_RADIUS_M / RADIANS, 0, 0};
    /* The shape spans the most degrees of longitude on the side of the nearer pole. */
    double narrowing = cos((fabs(y.center) + y.reach) * RADIANS);
    struct axis x = {LONGITUDE_MAX, shape->center.longitude,
                     shape->half_width_m / EARTH_RADIUS_M / narrowing / RADIANS, 0, 0};
    int level = estimate_level(shape);
    size_t count = 0;

    set_level(&x, level);
    set_level(&y, level);
    if (level > 1 && (exceeds_neighbours(&x) || exceeds_neighbours(&y))) {
        set_level(&x, --level);
        set_level(&y, level);
    }
    for (size_t i = 0; i < GEO_RANGES_MAX; i++) {
        uint64_t bits =
            interleave((struct cell){step(&x, moves[i].east), step(&y, moves[i].north)});
        int shift = 2 * (FINEST - level);
        struct geo_range range = {(double)(bits << shift), (double)((bits + 1) << shift)};
        bool wanted = reaches(&x, moves[i].east) && reaches(&y, moves[i].north);

        for (size_t earlier = 0; earlier < count; earlier++)
            wanted &= ranges[earlier].start != range.start;
        if (wanted)
            ranges[count++] = range;
    }
    return count;
}

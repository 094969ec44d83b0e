/* Points on the earth as scores of a sorted set, and the ranges of scores that cover a shape. Pure.
 *
 * A score is a 52-bit geohash: the bits of a point's column and row in a grid of 2^26 by 2^26 cells,
 * interleaved. The grid, the earth's radius and the order of the ranges are those of Redis, so that scores,
 * distances and unsorted results agree with it. */
#ifndef CLOCKWISE_CORE_GEO_GEO_H
#define CLOCKWISE_CORE_GEO_GEO_H

#include <stddef.h>
#include <stdint.h>

#define GEO_HASH_LEN   11
#define GEO_RANGES_MAX 9

/* Degrees. */
struct geo_point {
    double longitude, latitude;
};

/* A circle has its radius in both extents. */
struct geo_shape {
    struct geo_point center;
    bool is_box;
    double half_width_m, half_height_m;
};

/* Scores from `start` up to, but without, `end`. */
struct geo_range {
    double start, end;
};

/* The grid ends about five degrees from the poles. */
bool geo_is_valid(struct geo_point point);

/* The point must be valid. */
double geo_score(struct geo_point point);

/* The center of a score's cell. Any score gives a valid point. */
struct geo_point geo_point_of(double score);

/* The standard base-32 geohash, without a final 0. */
void geo_hash_text(struct geo_point point, char text[GEO_HASH_LEN]);

/* Along a great circle. */
double geo_distance_m(struct geo_point a, struct geo_point b);

/* *distance_m is the point's distance from the center. */
bool geo_contains(const struct geo_shape *shape, struct geo_point point, double *distance_m);

/* Disjoint ranges: the cell of the center, at a size that suits the shape, and its neighbours that the shape
 * reaches. Returns their number. */
size_t geo_cover(const struct geo_shape *shape, struct geo_range ranges[GEO_RANGES_MAX]);

#endif

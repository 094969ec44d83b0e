/* Points, units and distances in arguments and replies. Pure. */
#include "core/linearizable/geo/geo_call.h"

#include "base/number.h"
#include "base/real.h"

#include <math.h>

bool geo_call_point(struct data_call *call, uint32_t i, struct geo_point *point)
{
    if (!number_parse_double(call->argv[i], &point->longitude) ||
        !number_parse_double(call->argv[i + 1], &point->latitude))
        return data_call_error(call, DATA_NOT_FLOAT);
    if (geo_is_valid(*point))
        return true;
    resp_errorf(call->reply, "ERR invalid longitude,latitude pair %f,%f", point->longitude,
                point->latitude);
    return false;
}

bool geo_call_unit(struct data_call *call, uint32_t i, double *unit_m)
{
    static const struct {
        const char *name;
        double meters;
    } units[] = {{"m", 1}, {"km", 1000}, {"ft", 0.3048}, {"mi", 1609.34}};

    for (size_t n = 0; n < sizeof units / sizeof *units; n++) {
        if (data_call_is(call->argv[i], units[n].name)) {
            *unit_m = units[n].meters;
            return true;
        }
    }
    return data_call_error(call, "ERR unsupported unit provided. please use M, KM, FT, MI");
}

bool geo_call_find(struct collection *zset, struct slice member, struct geo_point *point)
{
    struct item item;

    if (!collection_find(zset, member, &item))
        return false;
    *point = geo_point_of(item.score);
    return true;
}

/* Unlike a score, a coordinate has 17 decimals and never an exponent. */
static void reply_degrees(struct resp_out *reply, double degrees)
{
    char buffer[NUMBER_FLOAT_SIZE];
    struct slice text = real_format(degrees, buffer);

    if (reply->protocol == 2)
        resp_bulk(reply, text);
    else
        resp_printf(reply, ",%.*s\r\n", (int)text.len, (const char *)text.data);
}

void geo_reply_point(struct resp_out *reply, struct geo_point point)
{
    resp_array(reply, 2);
    reply_degrees(reply, point.longitude);
    reply_degrees(reply, point.latitude);
}

void geo_reply_distance(struct resp_out *reply, double distance)
{
    /* Redis rounds the scaled number, which sometimes differs from "%.4f" in the last digit. */
    long long scaled = llrint(distance * 10000);
    struct buf text = {0};

    reply->failed |= buf_printf(&text, "%lld.%04lld", scaled / 10000, scaled % 10000) != 0;
    resp_bulk(reply, buf_slice(&text));
    buf_free(&text);
}

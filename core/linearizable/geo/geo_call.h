/* What the geo commands share. The rules of core/linearizable/data/data_call.h apply. */
#ifndef CLOCKWISE_CORE_GEO_GEO_CALL_H
#define CLOCKWISE_CORE_GEO_GEO_CALL_H

#include "core/linearizable/collection/collection.h"
#include "core/linearizable/geo/geo.h"

/* Parse arguments i and i + 1 as a longitude and a latitude. */
bool geo_call_point(struct data_call *call, uint32_t i, struct geo_point *point);

/* Parse argument i as a unit of length. */
bool geo_call_unit(struct data_call *call, uint32_t i, double *unit_m);

/* The position of a member. Writes no reply. */
bool geo_call_find(struct collection *zset, struct slice member, struct geo_point *point);

void geo_reply_point(struct resp_out *reply, struct geo_point point);
void geo_reply_distance(struct resp_out *reply, double distance);

#endif

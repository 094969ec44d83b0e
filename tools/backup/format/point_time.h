/* The times of recovery points, as people type and read them. */
#ifndef CLOCKWISE_TOOLS_BACKUP_FORMAT_POINT_TIME_H
#define CLOCKWISE_TOOLS_BACKUP_FORMAT_POINT_TIME_H

#include <stdint.h>

#define POINT_TIME_TEXT 48

/* RFC 3339 in UTC, with milliseconds. Returns `text`. */
const char *point_time_format(uint64_t time_ms, char text[POINT_TIME_TEXT]);

/* Parse RFC 3339, a date and time in the zone of TZ, or a span and "ago". A time without a date is its last occurrence,
 * and is ambiguous if it has occurred twice since `oldest_ms`. Returns NULL, or the rest of a sentence about the text. */
const char *point_time_parse(const char *text, uint64_t now_ms, uint64_t oldest_ms,
                             uint64_t *time_ms);

#endif

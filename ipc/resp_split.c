/* Splits replies without interpreting their content. Pure. */
#include "ipc/resp_split.h"

#include "base/err.h"
#include "base/number.h"

int resp_split_line(struct slice *rest, struct resp_line *line)
{
    const uint8_t *start = rest->data;
    const uint8_t *end = rest->len > 0 ? memchr(start, '\n', rest->len) : NULL;

    if (end == NULL)
        return -ERR_AGAIN;
    if (end - start < 2 || end[-1] != '\r')
        return -ERR_FORMAT;
    *line = (struct resp_line){start[0], slice_of(start + 1, (size_t)(end - start) - 2), 0};
    slice_skip(rest, (size_t)(end - start) + 1);
    if (memchr("+-,_#(", line->type, 6) != NULL)
        return 0;
    if (memchr(":$*=!~%", line->type, 7) == NULL || !number_parse_int64(line->text, &line->number))
        return -ERR_FORMAT;
    return line->type == ':' || line->number >= -1 ? 0 : -ERR_FORMAT;
}

/* Remove a scalar or the header of an aggregate, and add the aggregate's elements to *missing. */
static bool take_item(struct slice *rest, uint64_t *missing)
{
    struct resp_line line;
    struct slice body;

    if (resp_split_line(rest, &line) != 0)
        return false;
    if (line.number >= 0 && (line.type == '$' || line.type == '=' || line.type == '!'))
        return slice_take(rest, (uint64_t)line.number + 2, &body);
    if (line.number <= 0 || line.type == ':')
        return true;
    *missing += (uint64_t)line.number * (line.type == '%' ? 2 : 1);
    return (uint64_t)line.number + 2 <= rest->len;
}

bool resp_split_reply(struct slice *rest, struct slice *reply)
{
    struct slice after = *rest;

    for (uint64_t missing = 1; missing > 0; missing--)
        if (!take_item(&after, &missing))
            return false;
    *reply = slice_of(rest->data, rest->len - after.len);
    *rest = after;
    return true;
}

bool resp_split_array(struct slice *rest, uint64_t *count)
{
    struct slice after = *rest;
    struct resp_line line;

    if (resp_split_line(&after, &line) != 0 || line.type != '*' || line.number < 0)
        return false;
    *count = (uint64_t)line.number;
    *rest = after;
    return true;
}

bool resp_split_is_null(struct slice reply)
{
    return reply.len >= 3 &&
           (reply.data[0] == '_' ||
            ((reply.data[0] == '$' || reply.data[0] == '*') && reply.data[1] == '-'));
}

bool resp_split_integer(struct slice reply, int64_t *value)
{
    struct resp_line line;

    if (resp_split_line(&reply, &line) != 0 || line.type != ':')
        return false;
    *value = line.number;
    return true;
}

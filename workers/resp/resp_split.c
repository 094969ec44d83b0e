/* Splits replies without interpreting their content. Pure. */
#include "workers/resp/resp_split.h"

#include "base/number.h"

static void skip(struct slice *rest, size_t len)
{
    *rest = slice_of(rest->data + len, rest->len - len);
}

/* Remove a line, and return its type byte and the text after it. Returns 0 if there is no line. */
static uint8_t take_line(struct slice *rest, struct slice *text)
{
    const uint8_t *start = rest->data;
    const uint8_t *end = rest->len > 0 ? memchr(start, '\n', rest->len) : NULL;

    if (end == NULL || end - start < 2 || end[-1] != '\r')
        return 0;
    *text = slice_of(start + 1, (size_t)(end - start) - 2);
    skip(rest, (size_t)(end - start) + 1);
    return start[0];
}

/* Remove a scalar or the header of an aggregate, and add the aggregate's elements to *missing. */
static bool take_item(struct slice *rest, uint64_t *missing)
{
    struct slice text;
    int64_t n;
    uint8_t type = take_line(rest, &text);

    if (type == 0)
        return false;
    if (strchr("+-:,_#(", type) != NULL)
        return true;
    if (strchr("$=!*~%", type) == NULL || !number_parse_int64(text, &n))
        return false;
    if (n < 0)
        return n == -1;
    if ((uint64_t)n + 2 > rest->len && n > 0)
        return false;
    if (type == '*' || type == '~' || type == '%') {
        *missing += (uint64_t)n * (type == '%' ? 2 : 1);
        return true;
    }
    if (rest->len < 2)
        return false;
    skip(rest, (size_t)n + 2);
    return true;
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
    struct slice after = *rest, text;
    int64_t n;

    if (take_line(&after, &text) != '*' || !number_parse_int64(text, &n) || n < 0)
        return false;
    *count = (uint64_t)n;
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
    struct slice text;

    return take_line(&reply, &text) == ':' && number_parse_int64(text, value);
}

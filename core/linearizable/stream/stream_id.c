/* Parses and formats the IDs of stream entries. Pure. */
#include "core/linearizable/stream/stream_id.h"

#include "base/text.h"

/* Redis's bound on the text of an ID, which may have leading zeros. */
#define TEXT_MAX 127

bool stream_id_increment(struct stream_id *id)
{
    if (stream_id_compare(*id, STREAM_ID_MAX) == 0)
        return false;
    id->ms += ++id->sequence == 0;
    return true;
}

bool stream_id_decrement(struct stream_id *id)
{
    if (stream_id_is_zero(*id))
        return false;
    id->ms -= id->sequence-- == 0;
    return true;
}

/* Like Redis, this accepts leading spaces, a plus sign and leading zeros. */
static bool parse_part(struct slice text, uint64_t *number)
{
    size_t i = 0;

    while (i < text.len && text.data[i] == ' ')
        i++;
    i += i < text.len && text.data[i] == '+';
    slice_skip(&text, i);
    return text_parse_u64(text, number);
}

static bool parse(struct slice text, uint64_t default_sequence, struct stream_id *id)
{
    if (text.len == 0 || text.len > TEXT_MAX)
        return false;
    const uint8_t *dash = memchr(text.data, '-', text.len);
    size_t len = dash != NULL ? (size_t)(dash - text.data) : text.len;

    id->sequence = default_sequence;
    return parse_part(slice_of(text.data, len), &id->ms) &&
           (dash == NULL || parse_part(slice_of(dash + 1, text.len - len - 1), &id->sequence));
}

bool stream_id_parse(struct slice text, struct stream_id *id)
{
    return parse(text, 0, id);
}

bool stream_id_argument(struct data_call *call, uint32_t i, struct stream_id *id)
{
    return parse(call->argv[i], 0, id) || data_call_error(call, STREAM_INVALID_ID);
}

bool stream_id_bound(struct data_call *call, uint32_t i, bool is_end, struct stream_id *id)
{
    struct slice text = call->argv[i];
    bool exclusive = text.len > 1 && text.data[0] == '(';

    if (data_call_is(text, "-") || data_call_is(text, "+")) {
        *id = text.data[0] == '-' ? STREAM_ID_MIN : STREAM_ID_MAX;
        return true;
    }
    if (!parse(exclusive ? slice_of(text.data + 1, text.len - 1) : text, is_end ? UINT64_MAX : 0,
               id))
        return data_call_error(call, STREAM_INVALID_ID);
    if (!exclusive || (is_end ? stream_id_decrement(id) : stream_id_increment(id)))
        return true;
    return data_call_error(call, is_end ? "ERR invalid end ID for the interval"
                                        : "ERR invalid start ID for the interval");
}

static char *prepend_number(char *p, uint64_t number)
{
    do {
        *--p = (char)('0' + number % 10);
    } while ((number /= 10) > 0);
    return p;
}

struct slice stream_id_format(struct stream_id id, char buffer[STREAM_ID_SIZE])
{
    char *end = buffer + STREAM_ID_SIZE, *p = prepend_number(end, id.sequence);

    *--p = '-';
    p = prepend_number(p, id.ms);
    return slice_of(p, (size_t)(end - p));
}

void stream_id_reply(struct resp_out *reply, struct stream_id id)
{
    char text[STREAM_ID_SIZE];

    resp_bulk(reply, stream_id_format(id, text));
}

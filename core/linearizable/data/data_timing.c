/* The trailer with a request's execution time. See data_timing.h. */
#include "core/linearizable/data/data_timing.h"

#include "base/check.h"
#include "core/linearizable/data/data_request.h"

#define END_BYTES 3 /* the length and the mark */

void data_timing_add_command(struct data_timing *t, uint64_t index, uint64_t ns)
{
    if (ns < DATA_TIMING_LONG_NS || t->count == DATA_TIMING_COMMANDS)
        return;
    t->commands[t->count].index = index;
    t->commands[t->count++].ns = ns;
}

void data_timing_append(const struct data_timing *t, uint8_t options, struct resp_out *reply)
{
    uint8_t trailer[DATA_TIMING_BYTES];

    if (!(options & DATA_REQUEST_TIMES_LONG) ||
        (t->total_ns < DATA_TIMING_LONG_NS && !(options & DATA_REQUEST_TIMES_ALL)))
        return;
    uint8_t *end = varint_store(trailer, t->total_ns);

    for (uint32_t i = 0; i < t->count; i++)
        end = varint_store(varint_store(end, t->commands[i].index), t->commands[i].ns);
    size_t len = (size_t)(end - trailer);

    end[0] = (uint8_t)len;
    end[1] = (uint8_t)(len >> 8);
    end[2] = DATA_TIMING_MARK;
    resp_raw(reply, trailer, len + END_BYTES);
}

void data_timing_take(struct slice *reply, struct data_timing *out)
{
    uint64_t left_ns, index, ns;

    ASSERT(data_timing_ends(*reply));
    out->total_ns = out->count = 0;
    if (reply->len < END_BYTES)
        return;
    const uint8_t *end = reply->data + reply->len - END_BYTES;
    size_t len = end[0] | (size_t)end[1] << 8;

    if (len + END_BYTES > reply->len)
        return;
    reply->len -= len + END_BYTES;
    struct slice numbers = slice_of(end - len, len);

    if (!varint_take(&numbers, &left_ns))
        return;
    out->total_ns = left_ns;
    for (; varint_take(&numbers, &index) && varint_take(&numbers, &ns) && ns <= left_ns;
         left_ns -= ns)
        data_timing_add_command(out, index, ns);
}

/* How long a request took to execute, on its way back to the client's worker for SLOWLOG and INFO commandstats. Pure.
 *
 * It is the last trailer of a reply (data_request.h). The numbers before `length` are varints.
 *
 *   trailer   total_ns, then index and ns of each long command of an EXEC, then length(2) and DATA_TIMING_MARK */
#ifndef CLOCKWISE_CORE_DATA_DATA_TIMING_H
#define CLOCKWISE_CORE_DATA_DATA_TIMING_H

#include "base/resp_reply.h"
#include "base/varint.h"

/* An execution of this length is always reported. Of the shorter ones, the client's worker asks for samples. */
#define DATA_TIMING_LONG_NS 100000u

/* Work on this many bytes may be long, so it is always timed. */
#define DATA_TIMING_LONG_BYTES (16u << 10)

#define DATA_TIMING_COMMANDS 32
#define DATA_TIMING_MARK     0xbf /* neither RESP nor the trailer of lookups ends in this byte */
#define DATA_TIMING_BYTES    ((1 + 2 * DATA_TIMING_COMMANDS) * VARINT_MAX + 3) /* at most */

struct data_timing {
    uint64_t total_ns;
    uint32_t count;
    struct {
        uint64_t index, ns;
    } commands[DATA_TIMING_COMMANDS]; /* the first long commands of an EXEC, in their order */
};

/* Note a command of an EXEC, if it was long and there is room. */
void data_timing_add_command(struct data_timing *t, uint64_t index, uint64_t ns);

/* Append the trailer, if a request with these options wants it. */
void data_timing_append(const struct data_timing *t, uint8_t options, struct resp_out *reply);

static inline bool data_timing_ends(struct slice reply)
{
    return reply.len > 0 && reply.data[reply.len - 1] == DATA_TIMING_MARK;
}

/* Remove the trailer from a reply for which data_timing_ends(). It may be garbage. The commands' times never exceed the total. */
void data_timing_take(struct slice *reply, struct data_timing *out);

#endif

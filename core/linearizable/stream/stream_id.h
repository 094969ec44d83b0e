/* The IDs of stream entries, and their forms in commands. The rules of core/linearizable/data/data_call.h apply. */
#ifndef CLOCKWISE_CORE_STREAM_STREAM_ID_H
#define CLOCKWISE_CORE_STREAM_STREAM_ID_H

#include "core/linearizable/data/data_call.h"

struct stream_id {
    uint64_t ms, sequence;
};

#define STREAM_ID_MIN ((struct stream_id){0, 0})
#define STREAM_ID_MAX ((struct stream_id){UINT64_MAX, UINT64_MAX})

/* Bytes of the longest ID as text. */
#define STREAM_ID_SIZE 41

#define STREAM_INVALID_ID "ERR Invalid stream ID specified as stream command argument"

static inline int stream_id_compare(struct stream_id a, struct stream_id b)
{
    return a.ms != b.ms ? (a.ms > b.ms) - (a.ms < b.ms)
                        : (a.sequence > b.sequence) - (a.sequence < b.sequence);
}

static inline bool stream_id_is_zero(struct stream_id id)
{
    return id.ms == 0 && id.sequence == 0;
}

/* Step to the neighbouring ID. False, with *id unchanged, if there is none. */
bool stream_id_increment(struct stream_id *id);
bool stream_id_decrement(struct stream_id *id);

/* Parse "ms-sequence" or "ms", whose sequence is 0. Writes no reply. */
bool stream_id_parse(struct slice text, struct stream_id *id);

/* Parse argument i in that form. */
bool stream_id_argument(struct data_call *call, uint32_t i, struct stream_id *id);

/* Parse argument i as the inclusive start or end of a range. It may also be "-", "+" or "(ID". */
bool stream_id_bound(struct data_call *call, uint32_t i, bool is_end, struct stream_id *id);

/* The result points into `buffer` and has no final 0. */
struct slice stream_id_format(struct stream_id id, char buffer[STREAM_ID_SIZE]);
void stream_id_reply(struct resp_out *reply, struct stream_id id);

#endif

/* CW.COMPACT START|STATUS: compaction of this node's database files. Every worker takes part. */
#include "workers/client/spread.h"
#include "workers/resp/packed.h"

#include <string.h>

static const char *const field_names[ENGINE_COMPACT_FIELDS] = {
    [ENGINE_COMPACT_PENDING] = "pending",
    [ENGINE_COMPACT_DONE] = "compacted",
    [ENGINE_COMPACT_FAILED] = "failed",
    [ENGINE_COMPACT_FREED_BYTES] = "freed_bytes",
    [ENGINE_COMPACT_FILE_BYTES] = "file_bytes",
    [ENGINE_COMPACT_RECLAIMABLE_BYTES] = "reclaimable_bytes",
    [ENGINE_COMPACT_RUN] = "run",
};

/* A worker answers with its array of fields. Workers of one node have the same byte order. */
void spread_compact(struct clients *c, uint64_t asker, struct slice words, struct resp_out *text)
{
    uint64_t fields[ENGINE_COMPACT_FIELDS] = {0};
    struct slice word;

    (void)asker;
    c->engine->compact(c->engine->arg, packed_take(&words, &word), fields);
    resp_raw(text, fields, sizeof fields);
}

static void finish_compact(struct pending *p, struct resp_out *out)
{
    uint64_t sums[ENGINE_COMPACT_FIELDS] = {0}, fields[ENGINE_COMPACT_FIELDS];

    for (size_t at = 0; at + sizeof fields <= buf_len(&p->parts.buf); at += sizeof fields) {
        memcpy(fields, buf_head(&p->parts.buf) + at, sizeof fields);
        for (int i = 0; i < ENGINE_COMPACT_FIELDS; i++)
            sums[i] += fields[i];
    }
    resp_map(out, ENGINE_COMPACT_FIELDS);
    for (int i = 0; i < ENGINE_COMPACT_FIELDS; i++) {
        resp_bulk(out, slice_str(field_names[i]));
        resp_integer(out, (int64_t)(sums[i] & INT64_MAX));
    }
}

enum call_result cmd_cw_compact(struct call *call)
{
    bool start = call_is(call, 1, "start");

    if (!start && !call_is(call, 1, "status"))
        return call_syntax_error(call);
    return spread_begin(call, SPREAD_compact, call->argv + 1, start ? 1 : 0, 0, 0, finish_compact);
}

/* CW.COMPACT: compaction of this node's database files. Every worker takes part.
 *
 *   START                              compact the files that have enough free pages
 *   ERASE [indexes]                    rewrite all files without the deleted values. `indexes` has pairs of varints: the number of
 *                                      a group, and an index from DATABASE, which its replica applies first.
 *   STATUS
 *   DATABASE n SHARD s revision        for that shard's leader (core/linearizable/copy/group_erasure.h) */
#include "workers/client/spread.h"
#include "workers/commands/cmd.h"
#include "workers/resp/packed.h"

#include <string.h>

constexpr size_t INDEXES_BYTES = (size_t)LIMIT_DATABASES * LIMIT_SHARDS * 12;

static const char *const field_names[ENGINE_COMPACT_FIELDS] = {
    [ENGINE_COMPACT_PENDING] = "pending",
    [ENGINE_COMPACT_DONE] = "compacted",
    [ENGINE_COMPACT_FAILED] = "failed",
    [ENGINE_COMPACT_FREED_BYTES] = "freed_bytes",
    [ENGINE_COMPACT_FILE_BYTES] = "file_bytes",
    [ENGINE_COMPACT_RECLAIMABLE_BYTES] = "reclaimable_bytes",
    [ENGINE_COMPACT_RUN] = "run",
    [ENGINE_COMPACT_SET_ASIDE] = "set_aside",
};

/* A worker answers with its array of fields. Workers of one node have the same byte order. */
void spread_compact(struct clients *c, uint64_t asker, struct slice words, struct resp_out *text)
{
    uint64_t fields[ENGINE_COMPACT_FIELDS] = {0};
    struct slice word, indexes = slice_str("");
    enum engine_compact_verb verb = ENGINE_COMPACT_STATUS;

    (void)asker;
    if (packed_take(&words, &word))
        verb = packed_take(&words, &indexes) ? ENGINE_COMPACT_ERASE : ENGINE_COMPACT_START;
    c->engine->compact(c->engine->arg, verb, indexes, fields);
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
    const struct slice words[] = {call->argv[1], call->argc > 2 ? call->argv[2] : slice_str("")};

    if (call->argc == 6 && call_is(call, 1, "database") && call_is(call, 3, "shard"))
        return cmd_send_to_leader(call);
    if (call->argc <= 3 && call_is(call, 1, "erase") && words[1].len <= INDEXES_BYTES)
        return spread_begin(call, SPREAD_compact, words, 2, 0, 0, finish_compact);
    if (call->argc > 2 || (!call_is(call, 1, "start") && !call_is(call, 1, "status")))
        return call_syntax_error(call);
    return spread_begin(call, SPREAD_compact, words, call_is(call, 1, "start"), 0, 0,
                        finish_compact);
}

/* Sums up a split: see split_summary.h. Runs in gossipd. */
#include "gossipd/health/split_summary.h"

#include "base/check.h"
#include "base/number.h"
#include "base/table.h"
#include "shm/group_text.h"

#include <stdio.h>

#define HEAD_BYTES 56 /* of a key's row, besides its name and value */

/* Without large values, the counts give the size of the rows. Otherwise only the file does, and all element rows are copied.
 *
 * Sorted runs fill their pages, but a value with pages of its own may leave half of them unused. So a copy takes as much as its
 * rows do in the source, and a third more for the pages that its merges free. The estimate leaves compression out, because a
 * node may have it turned off. */
struct split_size split_summary_size(const struct group_status *replica)
{
    const struct group_split_status *split = &replica->split;
    uint64_t heads = replica->keys * HEAD_BYTES, counted = replica->data_bytes + heads;
    uint64_t uncompressed = replica->bytes + replica->saved_bytes;
    uint64_t stored = uncompressed - min_u64(uncompressed, split->changes_bytes);

    if (replica->keys == 0)
        return (struct split_size){0};
    bool exact = !split->has_large_values && !replica->counting;
    uint64_t source = max_u64(counted, stored), read = exact ? counted : source;
    uint64_t copied = split->has_large_values ? read - heads / 2 : read / 2;
    uint64_t pages = split->has_large_values ? copied : source / 2;

    return (struct split_size){read, copied, min_u64(pages + pages / 3, 2 * copied)};
}

static enum split_state state_of(const struct split_summary *s, enum group_split_phase phase)
{
    bool copies = phase == GROUP_SPLIT_COPYING || phase == GROUP_SPLIT_SWITCHING;

    /* A doubling waits for the trimming after the one before. */
    if (s->goal != 0 && copies && (s->read_bytes > 0 || s->trimming == 0))
        return SPLIT_COPYING;
    if (s->goal != 0)
        return s->trimming > 0 ? SPLIT_TRIMMING : SPLIT_PREPARING;
    if (s->failure != DATA_SPLIT_SUCCEEDED)
        return s->failure == DATA_SPLIT_CANCELLED ? SPLIT_CANCELLED : SPLIT_STOPPED;
    return s->trimming > 0 ? SPLIT_TRIMMING : SPLIT_NONE;
}

void split_summary_make(const struct health *h, uint32_t database, struct split_summary *out)
{
    const struct group_status *first = h->groups[database].best;

    *out = (struct split_summary){.shards = group_shards(&h->view, database)};
    if (first == NULL)
        return;
    out->goal = first->split.goal_bits != 0 ? 1u << first->split.goal_bits : 0;
    out->failure = first->split.failure;
    out->copying_to = 1u << first->split.bits;
    out->copied_keys = first->split.copied_keys;
    out->read_bytes = first->split.read_bytes;
    for (uint32_t shard = 0; shard < out->shards; shard++) {
        const struct group_status *best = h->groups[group_of_shard(database, shard).number].best;

        if (best == NULL)
            continue;
        if (best->recovery.postpones_trim) {
            out->kept_keys += best->split.foreign_keys;
        } else {
            out->trimming += (best->split.splitting & DATA_SPLIT_TRIMS) != 0;
            out->foreign_keys += best->split.foreign_keys;
        }
        out->total_bytes += split_summary_size(best).read_bytes;
    }
    out->state = state_of(out, first->split.phase);
    out->total_bytes = max_u64(out->total_bytes, out->read_bytes + out->read_bytes / 100 + 1);
    if (out->state == SPLIT_COPYING)
        out->percent = (uint32_t)(100 * out->read_bytes / out->total_bytes);
}

static void describe_step(const struct split_summary *s, char *out, size_t size)
{
    char keys[TABLE_NUMBER], bytes[TABLE_NUMBER];

    if (s->state == SPLIT_COPYING)
        snprintf(out, size, "copying from %u to %u shards, %u%% done (%s keys copied, %s read)",
                 s->copying_to / 2, s->copying_to, s->percent, number_count(keys, s->copied_keys),
                 number_bytes(bytes, s->read_bytes));
    else if (s->state == SPLIT_TRIMMING)
        snprintf(out, size, "%u old %s deleting %s keys that have moved", s->trimming,
                 s->trimming == 1 ? "shard is" : "shards are", number_count(keys, s->foreign_keys));
    else
        snprintf(out, size, "starting the new shards");
}

const char *split_summary_text(const struct split_summary *s, char out[SPLIT_TEXT])
{
    const char *plural = s->shards == 1 ? "" : "s";
    char step[SPLIT_TEXT - 64];

    ASSERT(s->state != SPLIT_NONE);
    describe_step(s, step, sizeof step);
    if (s->state == SPLIT_CANCELLED)
        snprintf(out, SPLIT_TEXT, "keeps %u shard%s: its last split was cancelled", s->shards,
                 plural);
    else if (s->state == SPLIT_STOPPED)
        snprintf(out, SPLIT_TEXT, "keeps %u shard%s: its split has stopped, because %s", s->shards,
                 plural, group_split_failure_text(s->failure));
    else if (s->goal != 0)
        snprintf(out, SPLIT_TEXT, "is being split into %u shards: %s", s->goal, step);
    else
        snprintf(out, SPLIT_TEXT, "has been split into %u shards: %s", s->shards, step);
    return out;
}

void split_summary_json(const struct split_summary *s, struct json *j)
{
    static const char *const names[] = {[SPLIT_PREPARING] = "preparing",
                                        [SPLIT_COPYING] = "copying",
                                        [SPLIT_TRIMMING] = "trimming",
                                        [SPLIT_STOPPED] = "stopped",
                                        [SPLIT_CANCELLED] = "cancelled"};

    if (s->state == SPLIT_NONE)
        return;
    json_object(j, "split");
    json_text(j, "state", names[s->state]);
    if (s->goal != 0)
        json_number(j, "goal", s->goal);
    if (s->state == SPLIT_COPYING) {
        json_number(j, "copying_to", s->copying_to);
        json_number(j, "percent", s->percent);
        json_number(j, "copied_keys", s->copied_keys);
        json_number(j, "read_bytes", s->read_bytes);
    }
    if (s->trimming > 0)
        json_number(j, "keys_to_trim", s->foreign_keys);
    if (s->state == SPLIT_STOPPED)
        json_text(j, "reason", group_split_failure_text(s->failure));
    json_end(j);
}

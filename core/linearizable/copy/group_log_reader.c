/* Reads the log for an incremental backup. See group_log_reader.h. */
#include "core/linearizable/copy/group_log_reader.h"

#include "core/linearizable/group/group_fragment.h"

/* A page ends with the entry that takes it beyond this many slices. The shards of a database divide them. */
#define PAGE_SLICES 16u
#define TURN_SLICES 2u

void group_log_reader_start(struct group_log_reader *reader, const struct group_replica *r,
                            struct data_txn *txn, uint64_t after, uint64_t end)
{
    uint32_t bits = (uint32_t)txn->state.shard_bits;

    ASSERT(after <= end && end <= raft_committed(r->raft));
    group_log_reader_free(reader);
    group_copy_start(&reader->copy, txn, GROUP_COPY_BACKUP, bits != 0 ? group_shard(r->group) : 0,
                     bits);
    reader->after = reader->last = after;
    reader->end = end;
}

void group_log_reader_free(struct group_log_reader *reader)
{
    buf_free(&reader->records);
    group_copy_free(&reader->copy);
    memset(reader, 0, sizeof *reader);
}

/* A span holds only garbage. The backup keeps its garbage row, by which a restored database deletes it. */
static int add_effect(void *arg, const struct data_effect *effect)
{
    struct group_log_reader *reader = arg;

    if (effect->kind == DATA_EFFECT_DELETE_SPAN)
        return 0;
    if (effect->row.key.data[0] != DATA_SPACE_STATE)
        return group_copy_add_effect(&reader->copy, effect, &reader->records);
    reader->has_state = true;
    return data_row_decode_state(effect->row.value, &reader->state) != 0 ? -ERR_FORMAT : 0;
}

/* A leader starts no batch before the previous one is logged or abandoned. So one that has not ended at a mark never will. */
static int find_last_fragment(struct group_log_reader *reader, const struct raft_host *log)
{
    struct group_fragments *fragments = &reader->fragments;
    int rc = group_apply_find_last_fragment(log, reader->end, fragments);

    if (rc == 0 && fragments->last == 0) {
        fragments->last = reader->end;
        fragments->aborted = true;
    }
    return rc;
}

static int step(struct group_log_reader *reader, const struct raft_host *log, size_t *work)
{
    struct group_fragments *fragments = &reader->fragments;
    uint64_t index = reader->last + 1;
    struct raft_entry entry;

    ASSERT(index <= reader->end);
    if (fragments->first == index && fragments->last == 0)
        return find_last_fragment(reader, log);
    if (index <= fragments->last && fragments->aborted && !GROUP_BUG(ARCHIVE_ABORTED_BATCH)) {
        reader->last = fragments->last;
        return 0;
    }
    int rc = log->entry_at(log->context, index, &entry);

    if (rc != 0)
        return rc;
    if (index > fragments->last && group_fragment_continues(&entry)) {
        *fragments = (struct group_fragments){.first = index, .next = index + 1};
        return 0;
    }
    *work += entry.data.len + RAFT_ENTRY_OVERHEAD;
    reader->last = index;
    return entry.kind == RAFT_ENTRY_DATA
               ? data_effects_expand(group_fragment_effects(&entry), add_effect, reader)
               : 0;
}

bool group_log_reader_fill(struct group_log_reader *reader, const struct group_replica *r)
{
    size_t slice = r->set->options.slice_bytes, work = 0;
    size_t page_bytes = slice * group_max(PAGE_SLICES >> reader->copy.bits, TURN_SLICES);
    struct raft_status status;

    raft_status(r->raft, &status);
    while (reader->error == 0 && reader->last < reader->end &&
           buf_len(&reader->records) < page_bytes) {
        if (work >= TURN_SLICES * slice)
            return true;
        int rc = reader->last < status.base_index ? -ERR_STALE : step(reader, &r->disk->log, &work);

        if (rc == -ERR_AGAIN)
            break;
        reader->error = rc;
    }
    return false;
}

void group_log_reader_next_page(struct group_log_reader *reader)
{
    ASSERT(reader->error == 0 && reader->after <= reader->last);
    buf_clear(&reader->records);
    reader->after = reader->last;
    reader->has_state = false;
}

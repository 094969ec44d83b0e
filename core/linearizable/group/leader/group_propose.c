/* A batch becomes at most one log entry, or several fragments if it is large (group_fragment.h). */
#include "core/linearizable/group/leader/group_batch.h"

#include "core/linearizable/data/data_change.h"
#include "core/linearizable/group/group_era.h"
#include "core/linearizable/group/group_fragment.h"
#include "core/protocol.h"

/* Rule 1 of group_everysec.h. The recovery after a power cut must find no split half undone, so a shard syncs until it is open.
 * A sole voter that waits for others syncs too, or the power cut of one node would lose writes. So does a group that
 * has no era left for a power cut (group_era.h). */
static bool skips_sync(struct group_batch *b)
{
    const struct data_state *state = &b->shared.state;
    struct group_lead *l = b->lead;

    if (b->shared.phase != DATA_STATE_UNKNOWN)
        l->is_everysec =
            (state->config.everysec && (l->data.shard == 0 || state->shard_bits != 0)) ||
            (l->is_everysec && GROUP_BUG(EVERYSEC_CANNOT_END));
    if (!l->is_everysec || b->needs_sync)
        return false;
    const struct group_replica *r = b->replica;
    const struct raft_config *config = raft_members(r->raft);

    return (r->wanted_count == 1 || raft_config_voters(config) > 1) &&
           (raft_era_number(l->era) < group_era_last(r->group) ||
            group_era_may_step(b->set->view, r->group, config->count, true));
}

/* The last request of an ordinary batch takes it a little beyond batch_bytes, which is one slice too. */
static bool is_sliced(const struct group_batch *b)
{
    return b->logged > (size_t)b->set->options.slice_bytes * 5 / 4;
}

/* On a disk that fills, only rows of one page can reuse any free page. */
static bool shares_values(const struct group_batch *b)
{
    return buf_len(&b->lead->changes) > 0 && !is_sliced(b) && b->lead->data.space == SPACE_AMPLE &&
           ring_protocol(b->set->view) >= PROTOCOL_SHARED_VALUES;
}

int group_propose_store_changes(struct group_batch *b, size_t *stored)
{
    struct slice changes = group_bytes(&b->lead->changes);

    if (*stored > 0 || !shares_values(b))
        return data_change_store(&b->keyspace, changes, stored,
                                 2 * (size_t)b->set->options.slice_bytes);
    *stored = changes.len;
    b->has_whole_segment = true;
    return data_change_store_whole(&b->keyspace, changes);
}

void group_propose_begin(struct group_batch *b, struct group_proposal *p)
{
    ASSERT(b->error == 0 && buf_len(&b->lead->run) == 0);
    *p = (struct group_proposal){.logged_to = b->start, .sliced = is_sliced(b)};
    if (p->sliced)
        group_buffer_reset(&b->lead->effects); /* freeing megabytes is a turn's work too */
}

static bool is_logged(const struct group_batch *b, const struct group_proposal *p)
{
    return p->logged_to == group_rows_savepoint(b->rows);
}

static int propose_changes(struct group_batch *b, struct group_proposal *p)
{
    struct raft *raft = b->replica->raft;
    struct buf *data = &b->lead->effects;
    struct raft_status status;

    ASSERT(p->sliced || !p->has_fragments);
    if (p->sliced && raft_ready(raft) != 0)
        return 0;
    raft_status(raft, &status);
    b->rows->index = status.last_index + 1;
    ASSERT(b->rows->index > b->replica->applied);
    buf_clear(data);
    if (p->sliced) /* growing step by step would copy the slice again */
        buf_reserve(data, b->set->options.slice_bytes * 5 / 4);
    int rc = buf_append(data, "", 1); /* room for the mark of a fragment */

    rc = rc != 0 ? rc : group_rows_log(b->rows, &p->logged_to, b->rows->index, p->sliced, data);
    bool last = is_logged(b, p);

    ASSERT(rc != 0 || last || p->sliced);
    ASSERT(!b->has_whole_segment || !p->sliced);
    if (rc == 0 && b->has_whole_segment)
        rc = data_change_share(group_bytes(&b->lead->changes), data, 1);
    if (rc != 0 || buf_len(data) == 1)
        return rc;
    uint8_t flag = skips_sync(b) ? GROUP_FRAGMENT_SKIPS_SYNC : 0;

    if (p->has_fragments)
        *buf_head(data) = (last ? GROUP_FRAGMENT_LAST : GROUP_FRAGMENT_MIDDLE) | flag;
    else if (!last)
        *buf_head(data) = GROUP_FRAGMENT_FIRST | flag;
    else if (flag != 0)
        *buf_head(data) = GROUP_UNFRAGMENTED_SKIPS_SYNC;
    else
        buf_consume(data, 1);
    /* The commit of the last entry also confirms the term for the reads of the batch. */
    if ((rc = raft_propose(raft, group_bytes(data), &p->ticket)) != 0)
        return rc;
    p->has_fragments = b->lead->open_fragments = !last;
    group_copies_note_entry(&b->lead->copies, p->ticket.index, flag != 0);
    return 0;
}

/* An empty entry makes the replicas sync the earlier ones (group_copies.h). No reply waits for it. If Raft refuses it, the
 * next count asks again. */
static void propose_sync(struct group_batch *b)
{
    struct group_lead *l = b->lead;
    struct raft_ticket ticket;

    if (l->copies.early_index < l->copies.strict_index ||
        raft_propose(b->replica->raft, slice_of(NULL, 0), &ticket) != 0)
        return;
    group_copies_note_entry(&l->copies, ticket.index, false);
    l->open_fragments = false;
    l->must_sync = true;
}

/* A batch without changes needs no entry. A majority only confirms the term for its reads. */
static int confirm_reads(struct group_batch *b, struct raft_ticket *ticket)
{
    struct raft *raft = b->replica->raft;

    ASSERT(raft_leading_term(raft) == 0 || raft_leading_term(raft) == b->lead->term);
    /* The replicas apply nothing after the fragments of an abandoned batch until another entry follows. */
    if (b->lead->open_fragments && raft_propose(raft, slice_of(NULL, 0), ticket) == 0)
        b->lead->open_fragments = false;
    int rc = b->first_held != NULL ? raft_read(raft, ticket) : 0;

    if (GROUP_BUG(READ_UNCONFIRMED))
        ticket->round = 0;
    return rc;
}

bool group_propose_next(struct group_batch *b, struct group_proposal *p)
{
    ASSERT(b->error == 0 && !b->rows->undoing);
    if (is_logged(b, p)) {
        ASSERT(p->logged_to == b->start);
        b->error = confirm_reads(b, &p->ticket);
        if (b->needs_sync)
            propose_sync(b);
        return false;
    }
    b->error = propose_changes(b, p);
    if (GROUP_BUG(REPLY_EARLY))
        p->ticket.index = 0;
    return b->error == 0 && !is_logged(b, p);
}

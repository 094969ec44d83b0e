/* See group_copies.h. */
#include "core/linearizable/group/leader/group_batch.h"

/* How far a member has synced the log, if it has acknowledged it up to `acknowledged`. */
static uint64_t update_synced(const struct group_copies *c, struct group_synced_member *m,
                              uint64_t voter, uint64_t acknowledged)
{
    if (m->voter != voter)
        *m = (struct group_synced_member){.voter = voter};
    if (acknowledged >= m->awaited) {
        m->synced = group_max(m->synced, m->awaited);
        m->awaited = c->strict_index;
    }
    if (acknowledged > c->early_index || GROUP_BUG(EVERYSEC_COUNTS_UNSYNCED))
        m->synced = acknowledged;
    else if (acknowledged >= c->strict_index)
        m->synced = group_max(m->synced, c->strict_index);
    return group_min(m->synced, acknowledged);
}

uint32_t group_copies_count(void *replica, uint64_t *index, bool synced)
{
    const struct group_replica *r = replica;
    const struct raft_config *config = raft_members(r->raft);
    struct group_copies *c = &r->lead->copies;
    uint32_t copies = 0;

    ASSERT(c->strict_index > 0 && c->strict_index != c->early_index);
    if (*index == 0)
        *index = raft_committed(r->raft);
    for (uint32_t i = 0; i < config->count; i++) {
        const struct raft_member *member = &config->members[i];
        uint64_t reached = raft_member_synced(r->raft, &member->node);

        if (synced)
            reached = update_synced(c, &c->members[i], member->voter, reached);
        copies += reached >= *index;
    }
    if (synced && c->strict_index < *index && *index <= c->early_index)
        r->lead->batch->needs_sync = true;
    return copies;
}

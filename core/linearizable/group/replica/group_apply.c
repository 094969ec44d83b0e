/* A replica applies committed entries to its rows, a bounded amount in each turn. */
#include "core/linearizable/group/replica/group_replica.h"

#include "core/linearizable/group/group_fragment.h"
#include "core/linearizable/group/link/group_link.h"

int group_apply_find_last_fragment(const struct raft_host *log, uint64_t end,
                                   struct group_fragments *p)
{
    struct raft_entry entry;

    ASSERT(p->last == 0 && p->first <= p->next);
    for (; p->last == 0 && p->next <= end; p->next++) {
        int rc = log->entry_at(log->context, p->next, &entry);

        if (rc != 0)
            return rc;
        enum group_fragment fragment = group_fragment_of(&entry);

        if (fragment == GROUP_FRAGMENT_LAST) {
            p->last = p->next;
        } else if (fragment != GROUP_FRAGMENT_MIDDLE && p->next > p->first &&
                   entry.kind != RAFT_ENTRY_CONFIG) {
            p->last = p->next - 1;
            p->aborted = !GROUP_BUG(ABORTED_FRAGMENTS_APPLIED);
        }
    }
    return 0;
}

/* The next entry to apply is a fragment (group_fragment.h). Search the committed entries for the end of its batch. */
static int find_last_fragment(struct group_replica *r)
{
    struct group_fragments *p = &r->fragments;

    ASSERT(r->applied < raft_committed(r->raft) && r->fragments.last <= r->applied);
    if (p->first != r->applied + 1)
        *p = (struct group_fragments){.first = r->applied + 1, .next = r->applied + 1};
    return group_apply_find_last_fragment(&r->disk->log, raft_committed(r->raft), p);
}

/* Returns 0, -ERR_AGAIN or -ERR_FORMAT. *bytes grows by the work that was done. */
static int apply_next(struct group_replica *r, size_t *bytes)
{
    ASSERT(!r->damaged && r->applied < raft_committed(r->raft));
    const struct group_disk *disk = r->disk;
    uint64_t index = r->applied + 1;
    struct raft_entry entry;
    int rc = disk->log.entry_at(disk->log.context, index, &entry);

    if (rc != 0)
        return rc;
    if (group_fragment_of(&entry) != GROUP_FRAGMENT_NONE) {
        if (index > r->fragments.last && (rc = find_last_fragment(r)) != 0)
            return rc;
        if (index > r->fragments.last)
            return -ERR_AGAIN;
        ASSERT(r->fragments.first <= index && r->fragments.last <= raft_committed(r->raft));
        /* The search has invalidated the entry's data. */
        if ((rc = disk->log.entry_at(disk->log.context, index, &entry)) != 0)
            return rc;
        if (r->fragments.aborted)
            entry = (struct raft_entry){index, entry.term, entry.time_ms, RAFT_ENTRY_EMPTY, {0}};
        *bytes += r->set->options.slice_bytes;
    }
    ASSERT(entry.index == index);
    *bytes += entry.data.len + RAFT_ENTRY_OVERHEAD;
    /* A row is never split, so one entry can take longer than an election. */
    if (entry.data.len > r->set->options.slice_bytes)
        group_link_keep_alive(r->set);
    if ((rc = disk->apply(disk->log.context, &entry)) == 0)
        r->applied = index;
    return rc;
}

bool group_apply_committed(struct group_replica *r)
{
    uint64_t commit = raft_committed(r->raft);
    size_t bytes = 0;
    int rc = 0;

    ASSERT(r->life == LIFE_RUNNING);
    if (r->damaged || r->applied == commit)
        return false;
    while (rc == 0 && r->applied < commit && bytes < r->set->options.slice_bytes)
        rc = apply_next(r, &bytes);
    ASSERT(r->applied <= commit);
    raft_applied(r->raft, r->applied);
    if (r->fragments.first == r->applied + 1 && r->fragments.last == 0 &&
        r->fragments.next > commit)
        raft_applied_all_possible(r->raft);
    r->set->host.event(r->set->host.context, r->group, GROUP_EVENT_APPLIED);
    if (rc == -ERR_FORMAT)
        group_replica_damaged(r);
    return rc != 0;
}

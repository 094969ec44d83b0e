/* A replica applies committed entries to its rows, a bounded amount in each turn. */
#include "core/linearizable/group/group_impl.h"

#include "core/linearizable/group/group_part.h"

/* The next entry to apply is a part (group_part.h). Search the committed entries for the end of its batch.
 * The result depends only on the log, so all replicas agree, wherever they begin. Returns 0, also if the
 * end is not committed yet, or -ERR_AGAIN while the disk loads an entry. */
static int find_end_of_parts(struct group_replica *r)
{
    const struct raft_host *log = &r->disk->log;
    struct group_parts *p = &r->parts;
    struct raft_entry entry;

    ASSERT(r->applied < raft_committed(r->raft) && r->parts.last <= r->applied);
    if (p->first != r->applied + 1)
        *p = (struct group_parts){.first = r->applied + 1, .next = r->applied + 1};
    ASSERT(p->last == 0 && p->first <= p->next);
    for (; p->last == 0 && p->next <= raft_committed(r->raft); p->next++) {
        int rc = log->entry_at(log->context, p->next, &entry);

        if (rc != 0)
            return rc;
        enum group_part part = group_part_of(&entry);

        if (part == GROUP_PART_LAST) {
            p->last = p->next;
        } else if (part != GROUP_PART_MIDDLE && p->next > p->first &&
                   entry.kind != RAFT_ENTRY_CONFIG) {
            p->last = p->next - 1;
            p->aborted = !GROUP_BUG(ABORTED_PARTS_APPLIED);
        }
    }
    return 0;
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
    if (group_part_of(&entry) != GROUP_PART_NONE) {
        if (index > r->parts.last && (rc = find_end_of_parts(r)) != 0)
            return rc;
        if (index > r->parts.last)
            return -ERR_AGAIN;
        ASSERT(r->parts.first <= index && r->parts.last <= raft_committed(r->raft));
        /* The search has invalidated the entry's data. */
        if ((rc = disk->log.entry_at(disk->log.context, index, &entry)) != 0)
            return rc;
        if (r->parts.aborted)
            entry = (struct raft_entry){index, entry.term, entry.time_ms, RAFT_ENTRY_EMPTY, {0}};
        *bytes += r->set->options.slice_bytes;
    }
    ASSERT(entry.index == index);
    *bytes += entry.data.len + RAFT_ENTRY_OVERHEAD;
    /* Before PROTOCOL_PARTS, one entry can take longer than an election. */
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
    r->set->host.event(r->set->host.context, r->group, GROUP_EVENT_APPLIED);
    if (rc == -ERR_FORMAT)
        group_replica_damaged(r);
    return rc != 0;
}

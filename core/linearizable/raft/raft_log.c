/* The replica's view of the log and state that the host stores. Every write goes through this file.
 * It tracks what is synced, committed and applied, and which configuration is in force. */
#include "base/search.h"
#include "core/linearizable/raft/raft_impl.h"

uint64_t raft_log_term(const struct raft *r, uint64_t index)
{
    ASSERT(index >= r->base.index && index <= r->last.index);
    if (index == r->last.index)
        return r->last.term;
    if (index == r->base.index)
        return r->base.term;
    uint64_t term = r->host.term_at(r->host.context, index);

    INVARIANT(term >= r->base.term && term <= r->last.term);
    return term;
}

uint64_t raft_log_search(const struct raft *r, uint64_t index, uint64_t term)
{
    uint64_t low = r->base.index, high = min_u64(index, r->last.index);

    if (high < low)
        return high;
    if (r->base.term > term)
        return low - 1;
    low = LOWER_BOUND(i, low, high, raft_log_term(r, i + 1) <= term);
    ASSERT(low <= index);
    ASSERT(raft_log_term(r, low) <= term);
    return low;
}

int raft_log_compare(const struct raft *r, uint64_t last_index, uint64_t last_term)
{
    if (r->last.term != last_term && !RAFT_BUG(VOTE_BY_LENGTH))
        return r->last.term > last_term ? 1 : -1;
    return (r->last.index > last_index) - (r->last.index < last_index);
}

static int note_entry(struct raft *r, const struct raft_entry *entry)
{
    struct raft_config config;

    ASSERT(entry->index == r->last.index + 1);
    r->last = (struct raft_point){entry->index, entry->term, entry->time_ms};
    if (entry->kind != RAFT_ENTRY_CONFIG)
        return 0;
    if (raft_config_decode(entry->data, &config) != 0 || config.index != entry->index)
        return -ERR_CORRUPT;
    /* A snapshot can bring a configuration from further ahead in the log. */
    if (raft_config_newer(&config, &r->config)) {
        /* A leader appends a configuration only when the previous one is committed. */
        r->committed_config = r->config;
        r->config = config;
    }
    return 0;
}

int raft_replay(struct raft *r, const struct raft_entry *entry)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    ASSERT(r->replaying);
    if (entry->index == r->applied && r->last.index == r->base.index && r->applied > r->base.index)
        r->last.index = entry->index - 1;
    if (r->base.index == 0 || entry->index != r->last.index + 1 || entry->term < r->last.term ||
        entry->term > r->vote.term || entry->kind < RAFT_ENTRY_DATA ||
        entry->kind > RAFT_ENTRY_CONFIG)
        return -ERR_CORRUPT;
    return note_entry(r, entry);
}

int raft_log_append(struct raft *r, const struct raft_entry *entry)
{
    ASSERT(r->base.index > 0 && entry->index == r->last.index + 1);
    ASSERT(entry->term >= r->last.term && entry->term <= r->vote.term);
    ASSERT(entry->data.len <= r->options.entry_bytes);
    int err = r->host.append(r->host.context, entry);

    if (err != 0)
        return err;
    r->writes++;
    err = note_entry(r, entry);
    ASSERT(err == 0);
    return 0;
}

uint64_t raft_entry_time(const struct raft *r)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    return RAFT_BUG(TIME_RUNS_BACK) ? r->wall_ms : max_u64(r->wall_ms, r->last.time_ms);
}

void raft_rewind_time(struct raft *r)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    ASSERT(r->role == RAFT_LEADER);
    r->last.time_ms = min_u64(r->last.time_ms, r->wall_ms);
}

int raft_log_append_own(struct raft *r, enum raft_entry_kind kind, struct slice data)
{
    ASSERT(r->role >= RAFT_CANDIDATE || kind == RAFT_ENTRY_CONFIG);
    return raft_log_append(
        r, &(struct raft_entry){r->last.index + 1, r->vote.term, raft_entry_time(r), kind, data});
}

/* The last time stays as it is. The next append replaces it. */
void raft_log_truncate(struct raft *r, uint64_t from)
{
    ASSERT(r->role == RAFT_FOLLOWER);
    ASSERT(from > r->commit && from <= r->last.index);
    ASSERT(from > r->follower.received);
    r->last.term = raft_log_term(r, from - 1);
    r->last.index = from - 1;
    r->host.truncate(r->host.context, from);
    r->cut_write = ++r->writes;
    r->synced = min_u64(r->synced, r->last.index);
    if (r->config.index >= from && !RAFT_BUG(TRUNCATED_CONFIG_STAYS))
        r->config = r->committed_config;
}

void raft_log_commit(struct raft *r, uint64_t index)
{
    ASSERT(index <= r->last.index);
    r->commit = max_u64(r->commit, index);
    if (r->config.index <= r->commit && raft_config_newer(&r->config, &r->committed_config))
        r->committed_config = r->config;
}

/* A log that holds the snapshot's entry is kept: the leader may have counted the entries after it. */
void raft_log_install(struct raft *r, const struct raft_base *snapshot, uint64_t complete)
{
    const struct raft_point *point = &snapshot->point;

    ASSERT(r->role == RAFT_FOLLOWER);
    ASSERT(point->index >= r->base.index && complete >= point->index);
    ASSERT(r->damaged || point->index > r->commit);
    bool keep = point->index <= r->last.index && raft_log_term(r, point->index) == point->term;

    if (RAFT_BUG(SNAPSHOT_DROPS_LOG) && point->index >= r->commit) {
        keep = false;
        r->follower.received = 0;
    }
    if (raft_config_newer(&snapshot->config, &r->committed_config) || r->base.index == 0)
        r->committed_config = snapshot->config;
    if (!keep || raft_config_newer(&r->committed_config, &r->config))
        r->config = r->committed_config;
    r->host.install(r->host.context, &(struct raft_base){*point, r->committed_config}, complete,
                    keep);
    r->writes++;
    if (!keep) {
        ASSERT(point->index >= r->commit);
        r->last = *point;
        r->synced = min_u64(r->synced, r->commit);
        r->cut_write = r->writes;
    }
    r->base = *point;
    r->applied = point->index;
    r->complete = complete;
    r->complete_flushed = false;
    r->exhausted = 0;
    r->damaged = false;
    raft_log_commit(r, point->index);
}

void raft_compact(struct raft *r, const struct raft_point *flushed)
{
    raft_check(r);
    if (flushed->index <= r->base.index || r->end != RAFT_RUNNING)
        return;
    ASSERT(flushed->index <= r->applied);
    ASSERT(flushed->term == raft_log_term(r, flushed->index));
    r->base = *flushed;
    r->host.compact(r->host.context, &(struct raft_base){r->base, r->committed_config});
    r->writes++;
}

void raft_log_save_vote(struct raft *r)
{
    ASSERT(r->vote.era != 0);
    ASSERT(r->vote.term >= r->last.term);
    r->host.save_vote(r->host.context, &r->vote);
    r->vote_write = ++r->writes;
}

bool raft_log_vote_synced(const struct raft *r)
{
    return r->synced_writes >= max_u64(r->vote_write, r->era_write);
}

bool raft_sync_needed(const struct raft *r)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    return r->marked_writes < r->writes;
}

struct raft_mark raft_sync_begin(struct raft *r)
{
    raft_check(r);
    r->marked_writes = r->writes;
    if (r->synced_writes < r->writes)
        raft_timing_start(r, &r->sync, r->writes);
    return (struct raft_mark){r->writes, r->last.index};
}

void raft_synced(struct raft *r, struct raft_mark mark)
{
    raft_check(r);
    ASSERT(mark.writes <= r->marked_writes);
    r->synced_writes = max_u64(r->synced_writes, mark.writes);
    raft_timing_stop(r, &r->sync, r->synced_writes);
    /* A mark from before a truncation describes entries that have been replaced since. */
    if (mark.writes >= r->cut_write)
        r->synced = max_u64(r->synced, mark.index);
    else if (RAFT_BUG(SYNC_OUTLIVES_TRUNCATION))
        r->synced = min_u64(mark.index, r->last.index);
    ASSERT(r->synced <= r->last.index);
    if (r->role == RAFT_LEADER)
        raft_lead_advance(r);
}

uint64_t raft_committed(const struct raft *r)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    return r->commit;
}

void raft_applied(struct raft *r, uint64_t index)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    ASSERT(!r->damaged);
    ASSERT(index >= r->applied && index <= r->commit);
    r->applied = index;
}

void raft_applied_all_possible(struct raft *r)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    ASSERT(!r->damaged && r->applied < r->commit);
    r->exhausted = r->commit;
}

bool raft_state_usable(const struct raft *r)
{
    CHECK_MAGIC(r, RAFT_MAGIC);
    return !r->damaged && r->base.index > 0 &&
           (r->applied >= r->complete || RAFT_BUG(SNAPSHOT_USED_EARLY));
}

void raft_state_damaged(struct raft *r)
{
    raft_check(r);
    r->damaged = true;
}

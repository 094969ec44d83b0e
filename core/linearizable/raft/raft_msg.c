/* Headers, names and stateless validation of Raft's messages. */
#include "core/linearizable/raft/raft_msg.h"

#include "base/err.h"
#include "core/linearizable/raft/raft_format.h"

#define MESSAGE(name, number, text)                                                                \
    static_assert(offsetof(struct raft_msg_##name, term) == offsetof(struct raft_header, term),    \
                  #name " begins with the header");
#include "core/linearizable/raft/raft_msg.def"

struct raft_header raft_msg_header(const struct raft_msg *m)
{
    struct raft_header header;

    memcpy(&header, &m->u, sizeof header);
    return header;
}

void raft_msg_set_header(struct raft_msg *m, const struct raft_header *header)
{
    memcpy(&m->u, header, sizeof *header);
}

static bool in_range(uint64_t number)
{
    return number < RAFT_NUMBER_LIMIT;
}

/* Can a log of a replica in `term` hold an entry with this index and term? */
static bool entry_possible(uint64_t index, uint64_t entry_term, uint64_t term)
{
    return index > 0 && in_range(index) && entry_term > 0 && entry_term <= term;
}

static bool config_possible(struct slice encoded, uint64_t era)
{
    struct raft_config config;

    return raft_config_decode(encoded, &config) == 0 && config.era <= era;
}

static bool append_valid(const struct raft_msg_APPEND *m)
{
    struct raft_entry previous = {.index = m->prev_index, .term = m->prev_term}, entry;

    if (!entry_possible(m->prev_index, m->prev_term, m->term) || !in_range(m->commit) ||
        m->urgent > 1)
        return false;
    for (struct slice rest = m->entries; rest.len > 0; previous = entry) {
        if (raft_entry_decode(&rest, previous.index + 1, &entry) != 0 ||
            !entry_possible(entry.index, entry.term, m->term) || entry.term < previous.term)
            return false;
        if (entry.kind == RAFT_ENTRY_CONFIG && !config_possible(entry.data, m->era))
            return false;
    }
    return true;
}

static bool append_done_valid(const struct raft_msg_APPEND_DONE *m)
{
    return in_range(m->received) && m->synced <= m->received && in_range(m->rejected) &&
           (m->rejected == 0 || m->hint_index < m->rejected) && m->hint_term <= m->term &&
           in_range(m->base_index) && m->full <= 1;
}

static bool snapshot_valid(const struct raft_msg_SNAPSHOT *m)
{
    if (m->stream == 0 || !in_range(m->piece) || !entry_possible(m->index, m->index_term, m->term))
        return false;
    if (m->resumed > (m->nonce != 0) ||
        (m->nonce != 0 ? raft_checkpoint_decode(m->checkpoint, &(struct raft_checkpoint){0}) != 0
                       : m->checkpoint.len > 0))
        return false;
    if (m->end_index == 0)
        return m->config.len == 0;
    return m->end_index >= m->index && in_range(m->end_index) && config_possible(m->config, m->era);
}

static bool body_valid(const struct raft_msg *m)
{
    switch (m->kind) {
    case RAFT_MSG_HEARTBEAT:
        return m->u.HEARTBEAT.term > 0 && in_range(m->u.HEARTBEAT.commit) &&
               m->u.HEARTBEAT.invited <= 1;
    case RAFT_MSG_VOTE:
        return m->u.VOTE.pre <= 1 &&
               entry_possible(m->u.VOTE.last_index, m->u.VOTE.last_term, m->u.VOTE.term);
    case RAFT_MSG_VOTE_DONE:
        return m->u.VOTE_DONE.pre <= 1 && m->u.VOTE_DONE.granted <= 1;
    case RAFT_MSG_APPEND:
        return append_valid(&m->u.APPEND);
    case RAFT_MSG_APPEND_DONE:
        return append_done_valid(&m->u.APPEND_DONE);
    case RAFT_MSG_SNAPSHOT:
        return snapshot_valid(&m->u.SNAPSHOT);
    case RAFT_MSG_SNAPSHOT_DONE:
        return m->u.SNAPSHOT_DONE.over <= 1 && m->u.SNAPSHOT_DONE.missing <= 1;
    case RAFT_MSG_SNAPSHOT_PROBE:
        return m->u.SNAPSHOT_PROBE.stream != 0 && m->u.SNAPSHOT_PROBE.term > 0;
    case RAFT_MSG_SNAPSHOT_OFFER:
        return m->u.SNAPSHOT_OFFER.stream != 0 && m->u.SNAPSHOT_OFFER.nonce != 0;
    case RAFT_MSG_IDENTITY:
        return m->u.IDENTITY.addressed != m->u.IDENTITY.from;
    case RAFT_MSG_RELEASE:
        return in_range(m->u.RELEASE.last_index);
    case RAFT_MSG_TAKE_OVER:
    case RAFT_MSG_STALE:
    case RAFT_MSG_LEAVE:
        return true;
    }
    return false;
}

int raft_msg_check(const struct raft_msg *m)
{
    struct raft_header h = raft_msg_header(m);

    if (h.founding == 0 || raft_era_number(h.era) == 0 || h.from == 0 || h.from == h.to ||
        (h.to == 0 && m->kind != RAFT_MSG_HEARTBEAT) || !in_range(h.term))
        return -ERR_FORMAT;
    return body_valid(m) ? 0 : -ERR_FORMAT;
}

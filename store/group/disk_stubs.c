/* Leaves the change stream in the log while nobody reads it. Runs in the event loop.
 *
 * Under heavy writes most segments are deleted unread. So a replica stores a stub, which names the segment's entry
 * (core/linearizable/data/data_change.h), and keeps that log. Whenever anything else may need the segments or the log's room, it
 * *restores* them: it reads the entries again, and puts the segments in place of their stubs. No other replica learns of either.
 *
 * Each flush stores the first entry that a stub of the file may name, and the log goes only up to there. So after a crash each
 * segment is in the file or in the log. If that log is damaged, the rows count as damaged, and another replica refills them.
 * A sole voter keeps the stubs instead, so that readers notice the loss. */
#include "store/group/disk_replica.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "core/linearizable/data/data_change.h"
#include "core/linearizable/group/group_fragment.h"

enum {
    PLAIN_US = 60000000, /* without stubs, after a reader, a snapshot or too much log */
    QUIET_US = 10000000, /* without a new stub, after which the others are restored */
    RETRY_US = 10000,
    STEP_BYTES = 256 << 10, /* of log in one turn */
    STREAM_LOGS = 4,        /* the kept log may be so many times the stream, */
    KEEP_SHARE = 4          /* and this part of keep_log_bytes */
};

/* All zero if it is unreadable. Then every segment counts as retained. */
static struct data_state state_of(const struct disk_replica *r)
{
    const uint8_t key = DATA_SPACE_STATE;
    struct data_state state;
    struct slice value;

    return disk_rows_get(r->rows, slice_of(&key, 1), &value) == 0 &&
                   data_row_decode_state(value, &state) == 0
               ? state
               : (struct data_state){0};
}

/* The stream gives way on a full disk, as its rows do. */
static bool has_room(const struct disk_replica *r)
{
    return r->space.level < SPACE_SHORT || r->space.admission == SPACE_OPEN;
}

/* Restoring takes room, so it starts long before the disk fills. */
static bool makes_stubs(const struct disk_replica *r, uint64_t now_us)
{
    for (size_t i = 0; i < LIMIT_RAFT_MEMBERS; i++)
        if (r->senders[i] != NULL)
            return false;
    return now_us >= r->plain_until_us && r->space.level == SPACE_AMPLE &&
           r->space.free_bytes >= r->store->conf.keep_log_bytes;
}

int disk_stubs_apply(struct disk_replica *r, const struct raft_entry *entry, uint64_t now_us)
{
    bool may_stub = group_fragment_of(entry) == GROUP_FRAGMENT_NONE && makes_stubs(r, now_us);
    int err = disk_rows_apply_entry(r->rows, group_fragment_effects(entry), 0,
                                    may_stub ? entry->index : 0);

    if (r->rows->stubs.last == entry->index)
        r->stubbed_us = now_us;
    return err;
}

bool disk_stubs_need(const struct disk_replica *r, uint64_t index)
{
    uint64_t first = r->rows->flushed.first_stub;

    return first != 0 && index >= first && has_room(r);
}

bool disk_stubs_delay_snapshot(struct disk_replica *r)
{
    if (r->rows->stubs.first == 0 && r->rows->flushed.first_stub == 0)
        return false;
    r->plain_until_us = clock_mono_us() + PLAIN_US;
    return has_room(r);
}

/* The rows have changed without an entry, and need a flush all the same. */
static void count_unflushed(struct disk_replica *r, uint64_t bytes, uint64_t now_us)
{
    if (r->unflushed_bytes == 0)
        r->first_applied_us = now_us;
    r->unflushed_bytes += bytes;
}

/* The effects of an entry that a stub may name. *bytes grows by the work that was done. -ERR_AGAIN while the entry is loaded. */
static int load_effects(struct disk_replica *r, uint64_t index, struct slice *effects,
                        size_t *bytes)
{
    struct raft_entry entry;

    ASSERT(index > r->log.state.base.point.index && index <= r->rows->applied.point.index);
    int err = disk_log_entry_at(&r->log, index, &entry);

    if (err != 0)
        return err;
    *bytes += DISK_ENTRY_HEAD + entry.data.len;
    *effects = entry.kind == RAFT_ENTRY_DATA && group_fragment_of(&entry) == GROUP_FRAGMENT_NONE
                   ? group_fragment_effects(&entry)
                   : (struct slice){};
    return 0;
}

/* Put the entry's segment, unless the stream starts after it: its row may be deleted. *bytes grows by the work that was done.
 * -ERR_AGAIN while the entry is loaded or memory is short. */
static int restore(struct disk_replica *r, uint64_t index, uint64_t floor, size_t *bytes)
{
    struct data_effect effect;
    struct slice effects;

    ASSERT(!r->between_fragments);
    if (disk_replica_tables_full(r, r->rows)) {
        r->flush_wanted |= !r->rows->flushing && r->unflushed_bytes > 0;
        return -ERR_AGAIN;
    }
    int err = load_effects(r, index, &effects, bytes);

    if (err != 0)
        return err;
    struct slice rest = effects;

    for (size_t at = 0; data_effects_next_logged(&rest, &effect) == 0;
         at = effects.len - rest.len) {
        if (effect.kind != DATA_EFFECT_SEGMENT || data_change_revision_of(effect.row.key) <= floor)
            continue;
        if (disk_rows_apply_entry(r->rows, slice_of(effects.data, effects.len - rest.len), at, 0) !=
            0)
            return -ERR_AGAIN;
        count_unflushed(r, effects.len, clock_mono_us());
    }
    return 0;
}

/* Has damage taken entries that stubs still name? */
static bool has_lost_segments(const struct disk_replica *r)
{
    uint64_t first = r->rows->stubs.first;

    return first != 0 && first <= r->rows->stubs.last && first <= r->log.state.base.point.index &&
           first <= disk_max(r->log.unreadable, r->lost_log.last_index);
}

/* A replica that has started on a damaged log may be the last one. Only a new entry of its era proves that the group has survived. */
static bool can_be_refilled(const struct disk_replica *r)
{
    const struct raft_base *applied = &r->rows->applied;

    return raft_config_voters(&applied->config) > 1 &&
           (r->rows->stubs.first > r->lost_log.last_index ||
            (applied->point.index > r->lost_log.last_index &&
             applied->config.era == r->lost_log.era));
}

/* A reader changes no row, so it can also read between two fragments. */
static int read_from_log(struct disk_replica *r, uint64_t index, struct slice key,
                         struct slice *value)
{
    struct buf *segment = &r->rows->stubs.segment;
    struct data_effect effect;
    struct slice effects;

    if (load_effects(r, index, &effects, &(size_t){}) != 0)
        return -ERR_COLD;
    for (struct slice rest = effects; data_effects_next_logged(&rest, &effect) == 0;) {
        if (effect.kind != DATA_EFFECT_SEGMENT || !slice_equal(effect.row.key, key))
            continue;
        int err = data_effects_assemble(effects, &effect, segment, &(size_t){});

        *value = buf_slice(segment);
        return err == 0 ? 0 : -ERR_COLD;
    }
    return -ERR_NOTFOUND;
}

int disk_stubs_get(struct disk_replica *r, struct slice key, struct slice *value)
{
    struct data_stub stub;
    int err = disk_rows_get(r->rows, key, value);

    if (err != 0 || !data_change_decode_stub((struct data_row){key, *value}, &stub))
        return err;
    if (stub.index <= r->log.state.base.point.index && has_lost_segments(r) && can_be_refilled(r))
        return -ERR_CORRUPT;
    if (stub.index <= r->log.state.base.point.index || stub.index > r->rows->applied.point.index)
        return -ERR_NOTFOUND;
    /* The reader will want the next ones too. */
    r->plain_until_us = clock_mono_us() + PLAIN_US;
    err = read_from_log(r, stub.index, key, value);
    disk_replica_wake(r);
    return err;
}

/* Pass the entries whose stubs the leader has deleted. */
static void skip_entries(struct disk_stubs *s, uint64_t floor)
{
    for (; buf_len(&s->marks) > 0; buf_consume(&s->marks, sizeof(struct disk_stub_mark))) {
        const struct disk_stub_mark *mark = DISK_ARRAY(&s->marks, struct disk_stub_mark);

        if (mark->revision > floor)
            break;
        s->first = disk_max(s->first, mark->index + 1);
    }
}

static bool keeps_too_much(const struct disk_replica *r, uint64_t stream_bytes)
{
    uint64_t most = disk_share(r, r->store->conf.keep_log_bytes / KEEP_SHARE, 0);

    return disk_log_bytes_from(&r->log, r->rows->stubs.first) >
           disk_min(most, STREAM_LOGS * stream_bytes + r->log.segment_bytes);
}

static uint64_t restore_some(struct disk_replica *r, uint64_t now_us)
{
    struct disk_stubs *s = &r->rows->stubs;
    const struct data_state state = state_of(r);
    uint64_t quiet_us = r->stubbed_us + QUIET_US;

    /* A trim's deletes can be in an earlier fragment than its floor. A restore would then put a deleted segment back. */
    if (r->between_fragments)
        return now_us + RETRY_US;
    skip_entries(s, state.changes_floor);
    if (has_lost_segments(r) && can_be_refilled(r)) {
        r->rows->error = -ERR_CORRUPT;
        return now_us;
    }
    if (has_lost_segments(r) && r->rows->applied.point.index <= r->lost_log.last_index)
        return DISK_NEVER;
    s->first = disk_max(s->first, r->log.state.base.point.index + 1);
    if (s->first > s->last || !has_room(r))
        return DISK_NEVER;
    if (keeps_too_much(r, state.changes_bytes))
        r->plain_until_us = now_us + PLAIN_US;
    if (makes_stubs(r, now_us) && now_us < quiet_us)
        return quiet_us;
    for (size_t bytes = 0; s->first <= s->last; s->first++) {
        if (bytes >= STEP_BYTES)
            return now_us;
        if (restore(r, s->first, state.changes_floor, &bytes) != 0)
            return now_us + RETRY_US;
    }
    return DISK_NEVER;
}

uint64_t disk_stubs_advance(struct disk_replica *r, uint64_t now_us)
{
    struct disk_rows *rows = r->rows;
    uint64_t due_us = rows->stubs.first != 0 && !r->damaged ? restore_some(r, now_us) : DISK_NEVER;

    buf_free(&rows->stubs.segment);
    if (rows->stubs.first > rows->stubs.last) {
        rows->stubs.first = 0;
        buf_free(&rows->stubs.marks);
    }
    /* Only a flush releases the log. */
    if (rows->stubs.first == 0 && rows->flushed.first_stub != 0 && !rows->flushing && !r->damaged) {
        count_unflushed(r, r->unflushed_bytes == 0, now_us);
        r->flush_soon |= r->keys_counted;
    }
    return due_us;
}

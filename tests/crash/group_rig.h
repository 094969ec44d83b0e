/* Drives a group store as Raft would, and compares it with a model. For the unit tests and the crash tester.
 *
 * An entry's effects follow from its index and term, so the model of a log is an array of terms. */
#ifndef CLOCKWISE_TESTS_CRASH_GROUP_RIG_H
#define CLOCKWISE_TESTS_CRASH_GROUP_RIG_H

#include "base/check.h"
#include "base/err.h"
#include "base/rand.h"
#include "base/varint.h"
#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/data/data_row.h"
#include "core/linearizable/group/group_fragment.h"
#include "core/protocol.h"
#include "store/group/disk_replica.h"

#include <poll.h>
#include <stdio.h>

enum { RIG_GROUP = 1, RIG_FOUNDING = 77, RIG_KEYS = 400, RIG_LOG = 8192, RIG_EFFECTS = 4 };
enum { RIG_KEY_BYTES = 12, RIG_VALUE_MAX = 9000, RIG_PATIENCE_MS = 120000 };

static const struct node_id rig_receiver = {{2}};

/* The committed entries, which all replicas share. */
struct rig_history {
    uint64_t last, term; /* `term` is the greatest that any replica has */
    uint32_t terms[RIG_LOG];
};

/* A replica after some number of writes. */
struct rig_image {
    struct raft_vote vote;
    uint64_t base, last;
    uint64_t snapshot_end; /* the complete index of the last snapshot */
    uint32_t terms[RIG_LOG];
};

struct rig {
    struct rig_history *history;
    uint32_t group;
    /* The rows stay in a B-tree unless it sets btree_bytes. */
    struct group_store_conf conf;
    struct group_store *store;
    const struct group_disk *disk;
    void *context;
    struct rig_image image;
    uint64_t applied, writes, log_needed;
    bool receiving, had_runs;
    bool is_everysec; /* most entries need no sync */
    struct group_disk_news news;
    struct buf effects;
    void (*wrote)(struct rig *r); /* after each write; may be NULL */
    void (*turned)(struct rig *r);
};

/* A row's content is named by the entry and the effect that put it. 0: there is no row. */
struct rig_effect {
    uint32_t key, len;
    uint64_t content;
};

static inline struct rig_effect rig_effect(uint64_t index, uint64_t term, uint32_t number)
{
    uint64_t content = index << 32 | term << 4 | number, h = hash64(&content, sizeof content);

    return (struct rig_effect){.key = (uint32_t)(number == 0 ? h % 3 : h % RIG_KEYS),
                               .len = 8 + (uint32_t)(h >> 20) % (h >> 60 == 0 ? 8900 : 200),
                               .content = (h >> 16) % 4 == 0 ? 0 : content};
}

static inline struct slice rig_key(uint32_t key, char out[RIG_KEY_BYTES])
{
    return slice_of(out, (size_t)snprintf(out, RIG_KEY_BYTES, "%ckey%05u", DATA_SPACE_EPOCH, key));
}

static inline struct slice rig_value(struct rig_effect e, uint8_t out[RIG_VALUE_MAX])
{
    memset(out, (int)(e.content >> 32), e.len);
    /* The value shrinks much, by half, or not at all. */
    for (uint64_t at = 8, x = e.content; at + 8 <= e.len * (e.content % 3) / 2; at += 8)
        store_le64(out + at, x = x * 6364136223846793005u + 1);
    store_le64(out, e.content);
    return slice_of(out, e.len);
}

/* The content that a value names, after checking all of its bytes. */
static inline uint64_t rig_content(struct slice value)
{
    uint8_t bytes[RIG_VALUE_MAX];

    ASSERT(value.len >= 8);
    uint64_t content = load_le64(value.data);
    struct rig_effect e = rig_effect(content >> 32, (uint32_t)content >> 4, content & 15);

    ASSERT(slice_equal(value, rig_value(e, bytes)));
    return content;
}

static inline bool rig_skips_sync(const struct rig *r, uint64_t index)
{
    return r->is_everysec && index % 128 < 112;
}

static inline struct raft_entry rig_entry(struct rig *r, uint64_t index, uint64_t term)
{
    uint8_t bytes[RIG_VALUE_MAX];
    char key[RIG_KEY_BYTES];
    struct data_effect added;

    buf_clear(&r->effects);
    if (rig_skips_sync(r, index))
        ASSERT(buf_append(&r->effects, &(uint8_t){GROUP_UNFRAGMENTED_SKIPS_SYNC}, 1) == 0);
    for (uint32_t i = 0; i < RIG_EFFECTS; i++) {
        struct rig_effect e = rig_effect(index, term, i);
        struct slice value = rig_value(e, bytes);

        ASSERT(data_effects_add(&r->effects, e.content ? DATA_EFFECT_PUT : DATA_EFFECT_DELETE,
                                rig_key(e.key, key), &value, e.content != 0, &added) == 0);
    }
    return (struct raft_entry){index, term, 1000 + index, RAFT_ENTRY_DATA,
                               slice_of(buf_head(&r->effects), buf_len(&r->effects))};
}

static inline struct group_store_initial rig_founder(uint32_t group)
{
    const struct raft_member self = {.node = {{1}}, .voter = 1000 + group};
    struct group_store_initial founder = {.group = {group}};

    ASSERT(raft_bootstrap(&self, 1, self.voter, &founder.stored) == 0);
    return founder;
}

/* Small bounds, so that a few hundred entries reach all of them. */
static inline void rig_init(struct rig *r, struct rig_history *history, const char *data_dir)
{
    *r = (struct rig){.history = history,
                      .group = RIG_GROUP,
                      .log_needed = UINT64_MAX,
                      .conf = {.data_dir = data_dir,
                               .memory_bytes = 256 << 10,
                               .segment_bytes = 64 << 10,
                               .keep_log_bytes = 1 << 20}};
    if (history->last == 0)
        history->last = history->term = history->terms[1] = 1;
}

static inline void rig_found(const struct rig *r)
{
    const struct group_store_initial founder = rig_founder(r->group);

    ASSERT(group_store_bootstrap(r->conf.data_dir, RIG_FOUNDING, &founder, 1) == 0);
}

static inline struct group_store_event rig_await(struct group_store *s,
                                                 enum group_store_event_kind kind)
{
    struct pollfd fd = {.fd = group_store_event_fd(s), .events = POLLIN};
    struct group_store_event event, found = {.group = {UINT32_MAX}};

    while (found.group.number == UINT32_MAX) {
        group_store_submit(s);
        ASSERT(poll(&fd, 1, RIG_PATIENCE_MS) == 1);
        while (group_store_next(s, &event))
            if (event.kind == kind)
                found = event;
    }
    return found;
}

static inline void rig_close(struct rig *r)
{
    group_store_close(r->store);
    buf_free(&r->effects);
    r->store = NULL;
    r->disk = NULL;
}

/* Open the replica in r->store, which other rigs may use too. Take the image from what it has stored. */
static inline int rig_open_replica(struct rig *r, uint64_t founding, bool create)
{
    struct raft_entry entry;

    group_store_open_replica(r->store, group_id(r->group), founding, create);
    struct group_store_event event = rig_await(r->store, GROUP_STORE_OPENED);

    if (event.status != 0)
        return event.status;
    const struct raft_stored *stored = &event.disk->stored;

    r->disk = event.disk;
    r->context = r->disk->log.context;
    r->news = (struct group_disk_news){0};
    r->applied = stored->damaged ? stored->base.point.index : stored->applied;
    r->image.vote = stored->vote;
    r->image.base = stored->base.point.index;
    r->image.last = r->disk->last_index;
    r->image.terms[r->image.base] = (uint32_t)stored->base.point.term;
    ASSERT(r->image.base <= r->applied && r->applied <= r->image.last);
    for (uint64_t i = r->image.base + 1; i <= r->image.last; i++) {
        r->disk->describe(r->context, i, &entry);
        ASSERT(entry.index == i && entry.term <= stored->vote.term);
        r->image.terms[i] = (uint32_t)entry.term;
    }
    return 0;
}

static inline void rig_close_replica(struct rig *r, enum group_close how)
{
    group_store_close_replica(r->store, group_id(r->group), how);
    rig_await(r->store, GROUP_STORE_CLOSED);
}

/* Open the replica in a store of its own. */
static inline int rig_open_as(struct rig *r, uint64_t founding, bool create)
{
    ASSERT(group_store_open(&r->store, &r->conf) == 0);
    if (r->conf.btree_bytes == 0)
        r->store->conf.btree_bytes = UINT64_MAX;
    group_store_set_protocol(r->store, PROTOCOL_NEWEST);
    int err = rig_open_replica(r, founding, create);

    if (err != 0)
        rig_close(r);
    return err;
}

static inline void rig_open(struct rig *r)
{
    ASSERT(rig_open_as(r, RIG_FOUNDING, false) == 0);
}

static inline void rig_wrote(struct rig *r)
{
    r->writes++;
    if (r->wrote != NULL)
        r->wrote(r);
}

static inline struct raft_base rig_base(struct raft_point point)
{
    return (struct raft_base){point, rig_founder(RIG_GROUP).stored.base.config};
}

static inline struct disk_rows *rig_rows(const struct rig *r)
{
    return ((const struct disk_replica *)r->context)->rows;
}

/* A store whose writers wait has no memory to give away. The figure may be rounded down. */
static inline void rig_check_need(const struct rig *r)
{
    struct group_store_stats stats;

    group_store_stats(r->store, &stats);
    ASSERT(!disk_replica_tables_full(r->context, rig_rows(r)) ||
           stats.needed_bytes + 2 >= stats.memory_limit);
}

enum rig_layout { RIG_BTREE, RIG_CONVERTING, RIG_RUNS };

static inline enum rig_layout rig_layout(const struct rig *r)
{
    struct runs_view *runs = NULL;

    ASSERT(rig_rows(r)->tree.env == NULL || runs_reader(rig_rows(r)->tree.env, &runs) == 0);
    return runs == NULL                            ? RIG_BTREE
           : runs_table(runs, LMDB_DATA)->complete ? RIG_RUNS
                                                   : RIG_CONVERTING;
}

static inline void rig_turn(struct rig *r)
{
    struct group_store_event event;

    while (group_store_next(r->store, &event))
        ASSERT(event.kind == GROUP_STORE_NEWS);
    r->disk->turn(r->context, r->log_needed, r->receiving, &r->news);
    r->had_runs |= rig_rows(r)->runs.runs > 0;
    if (r->turned != NULL)
        r->turned(r);
    const struct raft_base base = rig_base(r->news.discard);

    if (base.point.index == 0 || r->news.failed)
        return;
    ASSERT(base.point.index > r->image.base && base.point.index <= r->applied);
    ASSERT(base.point.term == r->image.terms[base.point.index]);
    ASSERT(base.point.time_ms == 1000 + base.point.index ||
           (base.point.time_ms == 0 && base.point.index < r->disk->replay_from));
    r->disk->log.compact(r->context, &base);
    r->image.base = base.point.index;
    rig_wrote(r);
}

/* Wait for news. So a test hangs, and then fails, if the store forgets to wake its host. */
static inline void rig_wait(struct rig *r)
{
    struct pollfd fd = {.fd = group_store_event_fd(r->store), .events = POLLIN};

    group_store_submit(r->store);
    ASSERT(poll(&fd, 1, RIG_PATIENCE_MS) == 1);
    rig_turn(r);
}

static inline uint64_t rig_begin_sync(struct rig *r)
{
    const struct raft_mark mark = {r->writes, r->image.last};

    if (r->disk->sync(r->context, mark)) {
        ASSERT(r->is_everysec);
        r->news.synced = mark;
        if (r->turned != NULL)
            r->turned(r);
    }
    return r->writes;
}

static inline void rig_sync(struct rig *r)
{
    for (uint64_t writes = rig_begin_sync(r); r->news.synced.writes < writes; rig_wait(r))
        ASSERT(!r->news.failed);
}

static inline void rig_vote(struct rig *r)
{
    r->image.vote.era = rig_founder(RIG_GROUP).stored.vote.era;
    r->image.vote.term = ++r->history->term;
    r->image.vote.voted_for = r->image.vote.voter;
    r->disk->log.save_vote(r->context, &r->image.vote);
    rig_wrote(r);
}

static inline int rig_try_append(struct rig *r)
{
    uint64_t index = r->image.last + 1;

    ASSERT(index < RIG_LOG);
    if (r->image.vote.term < r->history->term)
        rig_vote(r);
    uint64_t term = index <= r->history->last ? r->history->terms[index] : r->image.vote.term;
    struct raft_entry entry = rig_entry(r, index, term);
    int err = r->disk->log.append(r->context, &entry);

    if (err == 0) {
        r->image.terms[++r->image.last] = (uint32_t)term;
        rig_wrote(r);
    }
    return err;
}

static inline void rig_append(struct rig *r, uint64_t count)
{
    while (count-- > 0)
        ASSERT(rig_try_append(r) == 0);
}

static inline void rig_truncate(struct rig *r, uint64_t from)
{
    r->disk->log.truncate(r->context, from);
    r->image.last = from - 1;
    rig_wrote(r);
    rig_vote(r);
}

/* An entry of the log, after comparing it with the model. */
static inline struct raft_entry rig_read(struct rig *r, uint64_t index)
{
    struct raft_entry entry;

    while (r->disk->log.entry_at(r->context, index, &entry) == -ERR_AGAIN) {
        ASSERT(!r->news.failed);
        rig_wait(r);
        if (index <= r->image.base)
            return (struct raft_entry){0};
    }
    struct raft_entry expected = rig_entry(r, index, r->image.terms[index]);

    ASSERT(entry.index == index && entry.term == expected.term && entry.kind == expected.kind);
    ASSERT(entry.time_ms == expected.time_ms && slice_equal(entry.data, expected.data));
    return entry;
}

/* Commit and apply the entries up to this one. */
static inline void rig_apply(struct rig *r, uint64_t last)
{
    struct rig_history *h = r->history;

    while (r->applied < last) {
        struct raft_entry entry = rig_read(r, r->applied + 1);

        if (entry.index > h->last)
            h->terms[++h->last] = (uint32_t)entry.term;
        ASSERT(h->terms[entry.index] == entry.term);
        int err = r->disk->apply(r->context, &entry);

        ASSERT(err == 0 || err == -ERR_AGAIN);
        rig_check_need(r);
        if (err == 0)
            r->applied++;
        else
            rig_wait(r);
    }
}

/* Append, sync and apply this many entries. */
static inline void rig_write(struct rig *r, uint64_t count)
{
    for (uint64_t step; count > 0; count -= step) {
        step = count < 20 ? count : 20;
        rig_append(r, step);
        rig_sync(r);
        rig_apply(r, r->image.last);
    }
}

/* Flush all that is applied. A snapshot can start only at a flushed entry. */
static inline void rig_flush(struct rig *r)
{
    const struct node_id to = {{9}};
    struct raft_point start;

    while (r->disk->log.snapshot_open(r->context, &to, r->applied, &start) != 0)
        rig_wait(r);
    r->disk->log.snapshot_close(r->context, &to);
}

/* Bring the model's rows from entry `from` to entry `to`. */
static inline void rig_model(const struct rig_history *h, uint64_t rows[RIG_KEYS], uint64_t from,
                             uint64_t to)
{
    ASSERT(to <= h->last);
    for (uint64_t index = from < 1 ? 2 : from + 1; index <= to; index++)
        for (uint32_t i = 0; i < RIG_EFFECTS; i++) {
            struct rig_effect e = rig_effect(index, h->terms[index], i);

            rows[e.key] = e.content;
        }
}

/* Read all rows by get(). Returns the first error. */
static inline int rig_get_all(const struct rig *r, uint64_t rows[RIG_KEYS])
{
    char key[RIG_KEY_BYTES];
    struct slice value;

    for (uint32_t k = 0; k < RIG_KEYS; k++) {
        int err = r->disk->get(r->context, rig_key(k, key), &value);

        if (err != 0 && err != -ERR_NOTFOUND)
            return err;
        rows[k] = err == 0 ? rig_content(value) : 0;
    }
    return 0;
}

/* The disk's next() and seek(), but they go on from deleted rows. */
static inline int rig_next(const struct rig *r, struct data_row *row)
{
    int err;

    do
        err = r->disk->next(r->context, row);
    while (err == DATA_DELETED);
    return err;
}

static inline int rig_seek(const struct rig *r, struct slice key, struct data_row *row)
{
    int err = r->disk->seek(r->context, key, row);

    return err == DATA_DELETED ? rig_next(r, row) : err;
}

/* Compare the rows from this key on, by seek() and next(). Returns the first error. */
static inline int rig_scan(const struct rig *r, const uint64_t rows[RIG_KEYS], uint32_t from)
{
    char key[RIG_KEY_BYTES];
    struct data_row row;
    int err = rig_seek(r, rig_key(from, key), &row);

    for (uint32_t k = from; k < RIG_KEYS && (err == 0 || err == -ERR_NOTFOUND); k++) {
        if (rows[k] == 0)
            continue;
        ASSERT(err == 0 && slice_equal(row.key, rig_key(k, key)));
        ASSERT(rig_content(row.value) == rows[k]);
        err = rig_next(r, &row);
    }
    ASSERT(err != 0);
    return err == -ERR_NOTFOUND ? 0 : err;
}

/* Each row must be as it was after some entry from `applied` to `complete`. */
static inline void rig_check_rows(const struct rig *r, uint64_t complete)
{
    uint64_t found[RIG_KEYS], rows[RIG_KEYS] = {0};
    bool seen[RIG_KEYS] = {0};

    ASSERT(rig_get_all(r, found) == 0);
    ASSERT(rig_scan(r, found, 0) == 0 && rig_scan(r, found, r->writes % RIG_KEYS) == 0);
    for (uint64_t at = 0, to = r->applied; to <= complete || at == 0; at = to++) {
        rig_model(r->history, rows, at, to);
        for (uint32_t k = 0; k < RIG_KEYS; k++)
            seen[k] |= rows[k] == found[k];
    }
    for (uint32_t k = 0; k < RIG_KEYS; k++)
        ASSERT(seen[k]);
}

static inline void rig_check_log(struct rig *r)
{
    for (uint64_t i = r->image.last; i > r->image.base; i--) {
        ASSERT(r->disk->log.term_at(r->context, i) == r->image.terms[i]);
        rig_read(r, i);
    }
}

/* Bring the replica to the end of the committed history, and compare its rows. */
static inline void rig_catch_up(struct rig *r)
{
    const struct rig_history *h = r->history;

    for (uint64_t i = r->applied + 1; i <= r->image.last; i++)
        if (i > h->last || r->image.terms[i] != h->terms[i])
            rig_truncate(r, i);
    rig_append(r, h->last - r->image.last);
    rig_apply(r, h->last);
    rig_check_rows(r, r->applied);
}

/* Open a snapshot that continues the receiver's staged rows, if it has any. Returns whether it does. */
static inline bool rig_open_snapshot(struct rig *from, struct rig *to, struct raft_point *start)
{
    const struct raft_host *out = &from->disk->log;
    struct raft_checkpoint staged;

    while (out->snapshot_open(from->context, &rig_receiver, from->applied, start) != 0)
        rig_wait(from);
    ASSERT(start->index == from->applied && start->term == from->history->terms[start->index]);
    to->receiving = true;
    if (raft_checkpoint_decode(to->disk->log.snapshot_checkpoint(to->context), &staged) != 0 ||
        out->snapshot_seek(from->context, &rig_receiver, staged.cursor) != 0)
        return false;
    *start = staged.start;
    return true;
}

/* Returns true for the last piece. */
static inline bool rig_send_piece(struct rig *from, struct rig *to, uint64_t piece,
                                  struct raft_point start, bool resumed)
{
    const struct raft_host *out = &from->disk->log, *in = &to->disk->log;
    uint8_t bytes[RAFT_CHECKPOINT_BYTES];
    struct slice data;
    bool last;
    int err;

    while ((err = out->snapshot_read(from->context, &rig_receiver, piece, &data, &last)) != 0) {
        ASSERT(err == -ERR_AGAIN);
        rig_wait(from);
    }
    const struct raft_checkpoint c = {
        .start = start,
        .complete = from->applied,
        .cursor = out->snapshot_cursor(from->context, &rig_receiver, piece)};
    struct slice checkpoint = slice_of(bytes, raft_checkpoint_encode(&c, bytes));

    do {
        err = in->snapshot_stage(to->context, piece, data, resumed, checkpoint);
        while (!in->snapshot_ready(to->context))
            rig_wait(to);
    } while (err == -ERR_AGAIN);
    ASSERT(err == 0);
    out->snapshot_release(from->context, &rig_receiver, piece + 1);
    return last;
}

/* Stream a snapshot, while its sender commits `meanwhile` entries for each piece. Returns their number. */
static inline uint64_t rig_snapshot(struct rig *from, struct rig *to, uint64_t meanwhile)
{
    const struct raft_host *in = &to->disk->log;
    struct raft_point start;
    bool resumed = rig_open_snapshot(from, to, &start);
    uint64_t piece = 0;

    for (bool last = false; !last; piece++) {
        rig_write(from, meanwhile);
        last = rig_send_piece(from, to, piece, start, resumed);
    }
    from->disk->log.snapshot_close(from->context, &rig_receiver);
    rig_vote(to);
    const struct raft_base base = rig_base(start);
    bool keep = start.index <= to->image.last && to->image.terms[start.index] == start.term;

    in->install(to->context, &base, from->applied, keep);
    to->receiving = false;
    to->applied = to->image.base = start.index;
    to->image.terms[start.index] = (uint32_t)start.term;
    to->image.last = keep ? to->image.last : start.index;
    to->image.snapshot_end = from->applied;
    rig_wrote(to);
    rig_check_rows(to, from->applied);
    return piece;
}

/* One random step of a replica that has caught up. `other` supplies snapshots. */
static inline void rig_step(struct rig *r, struct rig *other, struct rand *rand)
{
    uint64_t choice = rand_below(rand, 100), open = r->image.last - r->applied;

    if (choice < 35) {
        rig_append(r, 1 + rand_below(rand, 12));
    } else if (choice < 60) {
        rig_apply(r, r->applied + rand_below(rand, open + 1));
    } else if (choice < 72) {
        rig_begin_sync(r);
    } else if (choice < 84) {
        rig_sync(r);
    } else if (choice < 88) {
        rig_vote(r);
    } else if (choice < 94 && open > 0) {
        rig_truncate(r, r->applied + 1 + rand_below(rand, open));
    } else if (choice < 96) {
        rig_flush(r);
    } else if (choice < 98) {
        rig_check_rows(r, r->applied);
        rig_check_log(r);
    } else {
        /* The other replica either commits this one's entries, or replaces them. */
        for (bool adopt = rand_below(rand, 2); adopt && r->history->last < r->image.last;) {
            r->history->last++;
            r->history->terms[r->history->last] = r->image.terms[r->history->last];
        }
        rig_catch_up(other);
        rig_vote(other);
        rig_write(other, other->applied > r->applied ? 0 : 1 + rand_below(rand, 10));
        rig_snapshot(other, r, rand_below(rand, 3) * 20);
        rig_catch_up(r);
    }
    rig_turn(r);
}

static inline bool rig_images_equal(const struct rig_image *a, const struct rig_image *b)
{
    return memcmp(&a->vote, &b->vote, sizeof a->vote) == 0 && a->base == b->base &&
           a->last == b->last &&
           memcmp(a->terms + a->base, b->terms + a->base,
                  (a->last + 1 - a->base) * sizeof a->terms[0]) == 0;
}

#endif

/* Three Raft replicas with logs in memory. A test decides when messages arrive and disks sync. */
#ifndef CLOCKWISE_TESTS_UNIT_RAFT_KIT_H
#define CLOCKWISE_TESTS_UNIT_RAFT_KIT_H

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

#include <cmocka.h>

#include "base/err.h"
#include "core/linearizable/raft/raft.h"

#define KIT_NODES       3
#define KIT_LOG         256
#define KIT_MAIL        256
#define KIT_ELECTION_MS 300
#define KIT_RETRY_MS    20
#define KIT_BATCH       250
#define KIT_WINDOW      1000
#define KIT_BACKLOG     5000
#define KIT_ENTRY       RAFT_CONFIG_BYTES
#define KIT_SCRATCH     (KIT_BATCH + KIT_ENTRY + RAFT_ENTRY_OVERHEAD)

struct kit_node {
    struct node_id id;
    struct raft *raft;
    bool disk_stalled, cut_off;
    struct raft_entry log[KIT_LOG]; /* by index, modulo its size */
    uint8_t data[KIT_LOG][KIT_ENTRY];
    uint8_t checkpoint[RAFT_CHECKPOINT_BYTES];
    size_t checkpoint_len;
};

struct kit_letter {
    struct kit_node *from, *to;
    struct raft_msg msg;
    uint8_t bytes[KIT_SCRATCH], checkpoint[RAFT_CHECKPOINT_BYTES];
};

static struct {
    struct kit_node nodes[KIT_NODES];
    struct kit_letter mail[KIT_MAIL];
    size_t letters;
    uint64_t now_ms;
    uint8_t scratch[KIT_SCRATCH];
    void (*intercept)(struct kit_letter *letter); /* sees each message before it arrives */
    uint32_t commit_delay_ms, grace_ms;
    uint64_t last_piece;           /* of a snapshot */
    const struct kit_node *remote; /* it is in another data centre */
} kit;

/* The BYTES field that Raft itself fills, or NULL. */
static inline struct slice *kit_payload(struct raft_msg *m)
{
    if (m->kind == RAFT_MSG_APPEND)
        return &m->u.APPEND.entries;
    if (m->kind == RAFT_MSG_SNAPSHOT_OFFER)
        return &m->u.SNAPSHOT_OFFER.checkpoint;
    return m->kind == RAFT_MSG_SNAPSHOT ? &m->u.SNAPSHOT.config : NULL;
}

static inline void kit_send(void *context, const struct node_id *to, const struct raft_msg *m)
{
    if (to->b[0] < 1 || to->b[0] > KIT_NODES || kit.letters == KIT_MAIL)
        return;
    struct kit_letter *letter = &kit.mail[kit.letters++];

    letter->from = context;
    letter->to = &kit.nodes[to->b[0] - 1];
    letter->msg = *m;
    struct slice *payload = kit_payload(&letter->msg);

    if (payload != NULL && payload->len > 0)
        payload->data = memcpy(letter->bytes, payload->data, payload->len);
    if (m->kind == RAFT_MSG_SNAPSHOT && m->u.SNAPSHOT.checkpoint.len > 0)
        letter->msg.u.SNAPSHOT.checkpoint.data =
            memcpy(letter->checkpoint, m->u.SNAPSHOT.checkpoint.data, m->u.SNAPSHOT.checkpoint.len);
}

static inline int kit_append(void *context, const struct raft_entry *entry)
{
    struct kit_node *n = context;
    size_t at = entry->index % KIT_LOG;

    n->log[at] = *entry;
    if (entry->data.len > 0)
        n->log[at].data.data = memcpy(n->data[at], entry->data.data, entry->data.len);
    return 0;
}

static inline int kit_entry_at(void *context, uint64_t index, struct raft_entry *out)
{
    *out = ((struct kit_node *)context)->log[index % KIT_LOG];
    assert_int_equal(out->index, index);
    return 0;
}

static inline uint64_t kit_term_at(void *context, uint64_t index)
{
    struct raft_entry entry;

    kit_entry_at(context, index, &entry);
    return entry.term;
}

static inline int kit_snapshot_open(void *context, const struct node_id *to, uint64_t least,
                                    struct raft_point *start)
{
    const struct raft_entry *entry = &((struct kit_node *)context)->log[least % KIT_LOG];

    (void)to;
    *start = (struct raft_point){entry->index, entry->term, entry->time_ms};
    return entry->index == least ? 0 : -ERR_AGAIN;
}

static inline int kit_snapshot_read(void *context, const struct node_id *to, uint64_t piece,
                                    struct slice *data, bool *last)
{
    (void)context, (void)to;
    *data = slice_str("rows");
    *last = piece >= kit.last_piece;
    return 0;
}

static inline void kit_install(void *context, const struct raft_base *base, uint64_t complete,
                               bool keep_log)
{
    (void)complete, (void)keep_log;
    kit_append(context, &(struct raft_entry){.index = base->point.index, .term = base->point.term});
}

/* The kit never restarts a replica, so these writes need no effect. */
static inline void kit_save_vote(void *context, const struct raft_vote *vote)
{
    (void)context, (void)vote;
}

static inline void kit_truncate(void *context, uint64_t from)
{
    (void)context, (void)from;
}

static inline void kit_compact(void *context, const struct raft_base *base)
{
    (void)context, (void)base;
}

static inline void kit_snapshot_close(void *context, const struct node_id *to)
{
    (void)context, (void)to;
}

static inline void kit_snapshot_release(void *context, const struct node_id *to, uint64_t piece)
{
    (void)context, (void)to, (void)piece;
}

static inline struct slice kit_snapshot_cursor(void *context, const struct node_id *to,
                                               uint64_t piece)
{
    (void)context, (void)to, (void)piece;
    return slice_str("cursor");
}

static inline int kit_snapshot_seek(void *context, const struct node_id *to, struct slice cursor)
{
    (void)context, (void)to;
    return slice_equal(cursor, slice_str("cursor")) ? 0 : -ERR_FORMAT;
}

static inline int kit_snapshot_stage(void *context, uint64_t piece, struct slice data, bool resumed,
                                     struct slice checkpoint)
{
    struct kit_node *n = context;

    (void)piece, (void)resumed;
    if (checkpoint.len > 0)
        memcpy(n->checkpoint, checkpoint.data, checkpoint.len);
    n->checkpoint_len = checkpoint.len;
    return slice_equal(data, slice_str("rows")) ? 0 : -ERR_FORMAT;
}

static inline bool kit_snapshot_ready(void *context)
{
    return !((const struct kit_node *)context)->disk_stalled;
}

static inline struct slice kit_snapshot_checkpoint(void *context)
{
    const struct kit_node *n = context;

    return slice_of(n->checkpoint, n->checkpoint_len);
}

static inline struct raft_host kit_host(struct kit_node *n)
{
    return (struct raft_host){n,
                              kit_send,
                              kit_save_vote,
                              kit_append,
                              kit_truncate,
                              kit_compact,
                              kit_term_at,
                              kit_entry_at,
                              kit_snapshot_open,
                              kit_snapshot_read,
                              kit_snapshot_close,
                              kit_snapshot_stage,
                              kit_install,
                              NULL,
                              NULL,
                              kit_snapshot_release,
                              kit_snapshot_cursor,
                              kit_snapshot_seek,
                              kit_snapshot_ready,
                              kit_snapshot_checkpoint,
                              NULL};
}

static inline uint64_t kit_datacenter(void *context, const struct node_id *node)
{
    (void)context;
    return kit.remote != NULL && node_id_equal(node, &kit.remote->id) ? 2 : 1;
}

static inline struct raft_options kit_options(const struct kit_node *n)
{
    return (struct raft_options){.node = n->id,
                                 .group = 7,
                                 .database = 1,
                                 .founding = 42,
                                 .seed = n->id.b[0],
                                 .election_ms = KIT_ELECTION_MS,
                                 .retry_ms = KIT_RETRY_MS,
                                 .grace_ms = kit.grace_ms,
                                 .commit_delay_ms = kit.commit_delay_ms,
                                 .batch_bytes = KIT_BATCH,
                                 .window_bytes = KIT_WINDOW,
                                 .backlog_bytes = KIT_BACKLOG,
                                 .entry_bytes = KIT_ENTRY,
                                 .datacenter = kit_datacenter,
                                 .scratch = kit.scratch};
}

/* Node i has the voter id 101 + i. */
static inline struct raft_stored kit_bootstrapped(int i)
{
    struct raft_member members[KIT_NODES];
    struct raft_stored stored;

    for (int k = 0; k < KIT_NODES; k++)
        members[k] = (struct raft_member){.node = {{(uint8_t)(k + 1)}}, .voter = 101 + (uint64_t)k};
    assert_int_equal(raft_bootstrap(members, KIT_NODES, members[i].voter, &stored), 0);
    return stored;
}

static inline struct raft_status kit_status(const struct kit_node *n)
{
    struct raft_status status;

    raft_status(n->raft, &status);
    return status;
}

static inline void kit_step(struct kit_node *n)
{
    raft_set_clock(n->raft, kit.now_ms, kit.now_ms);
    if (!n->disk_stalled && raft_sync_needed(n->raft))
        raft_synced(n->raft, raft_sync_begin(n->raft));
    if (!(kit_status(n).condition & RAFT_DAMAGED))
        raft_applied(n->raft, raft_committed(n->raft));
    raft_flush(n->raft);
}

/* Step all nodes and deliver their messages, so many times. The clock stands still. */
static inline void kit_exchange(int rounds)
{
    for (; rounds > 0; rounds--) {
        for (int i = 0; i < KIT_NODES; i++)
            kit_step(&kit.nodes[i]);
        for (size_t i = 0; i < kit.letters; i++) {
            struct kit_letter *letter = &kit.mail[i];

            if (kit.intercept != NULL)
                kit.intercept(letter);
            if (!letter->from->cut_off && !letter->to->cut_off)
                raft_receive(letter->to->raft, &letter->from->id, &letter->msg);
        }
        kit.letters = 0;
    }
}

static inline int kit_stop(void **state)
{
    (void)state;
    for (int i = 0; i < KIT_NODES; i++)
        free(kit.nodes[i].raft);
    return 0;
}

/* Node 0 leads afterwards, and its empty entry, number 2, is applied everywhere. */
static inline int kit_start(void **state)
{
    (void)state;
    kit.letters = 0;
    kit.intercept = NULL;
    kit.remote = NULL;
    kit.last_piece = 1;
    kit.now_ms = 2 * KIT_ELECTION_MS + 1;
    for (int i = 0; i < KIT_NODES; i++) {
        struct kit_node *n = &kit.nodes[i];
        struct raft_stored stored = kit_bootstrapped(i);

        n->id = stored.base.config.members[i].node;
        n->disk_stalled = n->cut_off = false;
        n->checkpoint_len = 0;
        n->raft = malloc(raft_size());
        assert_non_null(n->raft);
        struct raft_options options = kit_options(n);
        struct raft_host host = kit_host(n);

        kit_append(n, &(struct raft_entry){.index = 1, .term = 1});
        assert_int_equal(raft_open(n->raft, &options, &host, &stored, i == 0 ? 0 : kit.now_ms), 0);
        assert_int_equal(raft_replay_end(n->raft), 0);
    }
    kit_exchange(10);
    assert_int_equal(raft_ready(kit.nodes[0].raft), 0);
    return 0;
}

#endif

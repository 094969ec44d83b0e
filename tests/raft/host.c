/* The callbacks of core/linearizable/raft/raft_host.h on a simulated node. A snapshot has one row in each piece,
 * read when the piece is first asked for, so its pieces show different moments. In the runs of slow.c a piece
 * is padded, and the last one of an exact snapshot repeats all rows. */
#define RANDOM_STREAM RANDOM_COLD_READS
#include "tests/raft/sim.h"

#include "base/varint.h"

struct padded_piece {
    uint64_t value;
    bool has_all_rows;
    uint64_t rows[ROWS];
};

static void host_send(void *context, const struct node_id *to, const struct raft_msg *m)
{
    struct node *n = context;

    world.messages++;
    check_send(n, m);
    net_send(EVENT_MESSAGE, n->number, node_of(to)->number, m);
    if (m->kind == RAFT_MSG_VOTE_DONE && !m->u.VOTE_DONE.pre && chance(30))
        fault_aim(n);
}

static void host_save_vote(void *context, const struct raft_vote *vote)
{
    struct node *n = context;

    disk_write(&n->disk, &(struct write){WRITE_VOTE, .vote = *vote});
}

static int host_append(void *context, const struct raft_entry *entry)
{
    struct node *n = context;
    struct record record = {.term = entry->term, .time_ms = entry->time_ms, .kind = entry->kind};

    if (world.now_ms < n->disk.full_until_ms)
        return -ERR_DISKFULL;
    if (entry->kind == RAFT_ENTRY_DATA) {
        record.row = entry->data.data[0];
        record.value = load_le64(entry->data.data + 1);
        record.len = (uint8_t)entry->data.len;
    } else if (entry->kind == RAFT_ENTRY_CONFIG) {
        ASSERT(world.config_count < CONFIGS_MAX);
        record.value = world.config_count++;
        ASSERT(raft_config_decode(entry->data, &world.configs[record.value]) == 0);
    }
    disk_write(&n->disk, &(struct write){WRITE_APPEND, .index = entry->index, .record = record});
    if (!n->recovering)
        check_append(n, entry->index);
    return 0;
}

static void host_truncate(void *context, uint64_t from)
{
    struct node *n = context;

    trace("node %d truncates from %lu", n->number, from);
    world.totals.truncations++;
    disk_write(&n->disk, &(struct write){WRITE_TRUNCATE, .index = from});
}

static void host_compact(void *context, const struct raft_base *base)
{
    struct node *n = context;

    disk_write(&n->disk, &(struct write){WRITE_COMPACT, .base = *base});
}

static uint64_t host_term_at(void *context, uint64_t index)
{
    struct node *n = context;

    ASSERT(index > n->disk.cached.base.point.index);
    return image_term(&n->disk.cached, index);
}

struct raft_entry host_entry(struct node *n, uint64_t index)
{
    const struct record *record = &n->disk.cached.log[index];
    size_t len = record->len;

    ASSERT(index > n->disk.cached.base.point.index && index <= n->disk.cached.last);
    if (record->kind == RAFT_ENTRY_CONFIG) {
        len = raft_config_encode(&world.configs[record->value], n->entry_bytes);
    } else {
        memset(n->entry_bytes, 0, DATA_MAX);
        n->entry_bytes[0] = record->row;
        store_le64(n->entry_bytes + 1, record->value);
    }
    return (struct raft_entry){index, record->term, record->time_ms, record->kind,
                               slice_of(n->entry_bytes, len)};
}

static bool must_wait(void)
{
    return world.chaos && chance(world.profile.cold_reads);
}

static int host_entry_at(void *context, uint64_t index, struct raft_entry *out)
{
    if (must_wait())
        return -ERR_AGAIN;
    *out = host_entry(context, index);
    return 0;
}

static int host_snapshot_open(void *context, const struct node_id *to, uint64_t least,
                              struct raft_point *start)
{
    struct node *n = context;
    struct outgoing_snapshot *s = &n->snapshots[node_of(to)->number];
    const struct raft_point *flushed = &n->disk.cached.state.applied;

    ASSERT(!s->open && !n->state.damaged);
    if (must_wait())
        return -ERR_AGAIN;
    *s = (struct outgoing_snapshot){.open = true};
    *start = flushed->index >= least ? *flushed : n->state.applied;
    return 0;
}

static int host_snapshot_read(void *context, const struct node_id *to, uint64_t piece,
                              struct slice *data, bool *last)
{
    struct node *n = context;
    struct outgoing_snapshot *s = &n->snapshots[node_of(to)->number];

    ASSERT(s->open && s->first_row + piece < ROWS && s->released <= piece && piece <= s->pieces);
    if (must_wait())
        return chance(5) ? -ERR_IO : -ERR_AGAIN;
    if (piece == s->pieces) {
        s->values[s->pieces++] = n->state.rows[s->first_row + piece];
        s->last = n->state;
    }
    *data = slice_of(&s->values[piece], sizeof *s->values);
    *last = s->first_row + piece == ROWS - 1;
    if (world.slow) {
        static uint8_t bytes[PIECE_MAX];
        struct padded_piece head = {.value = s->values[piece], .has_all_rows = *last && s->exact};

        memcpy(head.rows, s->last.rows, sizeof head.rows);
        *data = slice_of(memcpy(bytes, &head, sizeof head), world.piece_bytes);
    }
    return 0;
}

static struct outgoing_snapshot *snapshot_for(struct node *n, const struct node_id *to)
{
    ASSERT(n->snapshots[node_of(to)->number].open);
    return &n->snapshots[node_of(to)->number];
}

static void host_snapshot_enlarge(void *context, const struct node_id *to, bool exact)
{
    snapshot_for(context, to)->exact = exact;
}

static struct raft_point host_snapshot_point(void *context, const struct node_id *to)
{
    return snapshot_for(context, to)->last.applied;
}

static uint64_t host_log_bytes(void *context, uint64_t from)
{
    const struct image *image = &((const struct node *)context)->disk.cached;

    ASSERT(from > image->base.point.index && from <= image->last);
    return (image->last + 1 - from) * MEAN_ENTRY_BYTES;
}

static void host_snapshot_release(void *context, const struct node_id *to, uint64_t piece)
{
    snapshot_for(context, to)->released = piece;
}

static struct slice host_snapshot_cursor(void *context, const struct node_id *to, uint64_t piece)
{
    struct outgoing_snapshot *s = snapshot_for(context, to);

    s->cursor = (uint8_t)(s->first_row + piece + 1);
    if (s->cursor == ROWS - 1)
        fault_aim(context);
    return slice_of(&s->cursor, 1);
}

static int host_snapshot_seek(void *context, const struct node_id *to, struct slice cursor)
{
    ASSERT(cursor.len == 1 && cursor.data[0] < ROWS);
    snapshot_for(context, to)->first_row = cursor.data[0];
    fault_aim(node_of(to));
    return 0;
}

static void host_snapshot_close(void *context, const struct node_id *to)
{
    struct outgoing_snapshot *s = &((struct node *)context)->snapshots[node_of(to)->number];

    ASSERT(s->open);
    s->open = false;
}

static int host_snapshot_write(void *context, uint64_t piece, struct slice data)
{
    struct node *n = context;
    struct padded_piece head = {0};

    ASSERT(piece < ROWS && data.len == (world.slow ? world.piece_bytes : sizeof head.value));
    if (world.now_ms < n->disk.full_until_ms)
        return -ERR_DISKFULL;
    if (piece == 0) {
        memset(n->staged, 0xee, sizeof n->staged);
        fault_aim(n);
    }
    memcpy(&head, data.data, world.slow ? sizeof head : sizeof head.value);
    n->staged[piece] = head.value;
    if (head.has_all_rows)
        memcpy(n->staged, head.rows, sizeof n->staged);
    return 0;
}

void host_keep_staged(struct node *n, size_t checkpoints)
{
    n->stage.count = checkpoints;
    for (size_t row = checkpoints; row < ROWS; row++)
        n->staged[row] = UINT64_C(0xeeeeeeeeeeeeeeee);
}

static int host_snapshot_stage(void *context, uint64_t piece, struct slice data, bool resumed,
                               struct slice checkpoint)
{
    struct node *n = context;
    struct stage *stage = &n->stage;

    ASSERT(checkpoint.len == sizeof *stage->checkpoints);
    size_t row = checkpoint.data[RAFT_CHECKPOINT_HEAD] - 1;

    if (must_wait()) {
        if (chance(10))
            host_keep_staged(n, 0); /* they prove to be damaged */
        return -ERR_AGAIN;
    }
    if ((resumed || piece > 0) && stage->count == 0)
        return -ERR_STALE;
    int err = host_snapshot_write(n, row, data);

    if (err != 0)
        return err;
    if (row > 0 && (row != stage->count || stage->voter != n->disk.cached.vote.voter))
        fail("resuming: node %d continues rows that it has not staged", n->number);
    world.totals.resumptions += resumed && piece == 0;
    stage->starts += row == 0;
    stage->voter = n->disk.cached.vote.voter;
    stage->count = row + 1;
    memcpy(stage->checkpoints[row], checkpoint.data, checkpoint.len);
    return 0;
}

static bool host_snapshot_ready(void *context)
{
    return world.now_ms >= ((const struct node *)context)->disk.stalled_until_ms;
}

static struct slice host_snapshot_checkpoint(void *context)
{
    const struct stage *stage = &((const struct node *)context)->stage;

    return stage->count > 0
               ? slice_of(stage->checkpoints[stage->count - 1], sizeof *stage->checkpoints)
               : slice_of(NULL, 0);
}

static void host_install(void *context, const struct raft_base *base, uint64_t complete,
                         bool keep_log)
{
    struct node *n = context;

    trace("node %d installs a snapshot of %lu to %lu, keep_log %d", n->number, base->point.index,
          complete, keep_log);
    world.totals.snapshots++;
    n->state = (struct state){.applied = base->point, .complete = complete};
    memcpy(n->state.rows, n->staged, sizeof n->staged);
    n->stage.count = 0;
    disk_write(&n->disk, &(struct write){WRITE_INSTALL, .keep_log = keep_log, .state = n->state,
                                         .base = *base});
}

struct raft_host host_of(struct node *n)
{
    return (struct raft_host){
        .context = n,
        .send = host_send,
        .save_vote = host_save_vote,
        .append = host_append,
        .truncate = host_truncate,
        .compact = host_compact,
        .term_at = host_term_at,
        .entry_at = host_entry_at,
        .snapshot_open = host_snapshot_open,
        .snapshot_read = host_snapshot_read,
        .snapshot_close = host_snapshot_close,
        .install = host_install,
        .snapshot_release = host_snapshot_release,
        .snapshot_cursor = host_snapshot_cursor,
        .snapshot_seek = host_snapshot_seek,
        .snapshot_stage = host_snapshot_stage,
        .snapshot_ready = host_snapshot_ready,
        .snapshot_checkpoint = host_snapshot_checkpoint,
        .snapshot_enlarge = host_snapshot_enlarge,
        .snapshot_point = world.slow ? host_snapshot_point : NULL,
        .log_bytes = world.protocol >= PROTOCOL_RELEASED_MEMBERS ? host_log_bytes : NULL,
    };
}

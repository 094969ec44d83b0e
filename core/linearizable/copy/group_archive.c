/* The leader's side of an incremental backup. See group_archive.h. */
#include "core/linearizable/copy/group_archive.h"

#include "base/number.h"
#include "core/linearizable/copy/group_log_reader.h"
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/data/data_config.h"
#include "core/linearizable/data/data_script.h"

#include <stdlib.h>

/* The leader forgets a cut or a page that the tool has not asked for in this time. */
#define IDLE_MS 60000

/* What a leader keeps in memory while the tool makes a point. */
struct group_archive {
    struct group_archive *next; /* the most recently used one is first */
    uint64_t id, used_ms;
    uint64_t cut_id;
    struct group_mark cut; /* its index is 0 until it is taken */
    struct group_log_reader reader;
};

struct request {
    struct group_batch *batch;
    struct data_txn *txn;
    struct resp_out *reply;
    uint64_t archive;
    struct group_mark now;
};

static void end_archive(struct group_archive **link)
{
    struct group_archive *a = *link;

    *link = a->next;
    group_log_reader_free(&a->reader);
    free(a);
}

void group_archive_end_all(struct group_lead *l)
{
    while (l->archives != NULL)
        end_archive(&l->archives);
}

/* Find or add the archive, and make it the first. NULL if the transaction has failed. */
static struct group_archive *use_archive(const struct request *r)
{
    struct group_archive **first = &r->batch->lead->archives, **link = first, *a;

    if (r->txn->error != 0)
        return NULL;
    for (size_t i = 1; i < GROUP_SLOTS && *link != NULL && (*link)->id != r->archive; i++)
        link = &(*link)->next;
    if (*link != NULL && (*link)->id != r->archive)
        end_archive(link);
    if ((a = *link) != NULL) {
        *link = a->next;
    } else if ((a = calloc(1, sizeof *a)) == NULL) {
        data_txn_fail(r->txn, -ERR_NOMEM);
        return NULL;
    }
    a->id = r->archive;
    a->used_ms = r->batch->set->now_ms;
    a->next = *first;
    return *first = a;
}

uint64_t group_archive_turn(struct group_replica *r)
{
    uint64_t due_ms = GROUP_NEVER;

    for (struct group_archive **link = &r->lead->archives, *a; (a = *link) != NULL;) {
        if (r->set->now_ms >= a->used_ms + IDLE_MS) {
            end_archive(link);
            continue;
        }
        due_ms = group_min(due_ms, group_log_reader_fill(&a->reader, r) ? 0 : a->used_ms + IDLE_MS);
        link = &a->next;
    }
    return due_ms;
}

/* Marks. */

/* The rows of a full copy may also have the batch's earlier changes. The next point repeats those, which is harmless, because
 * effects are absolute. */
struct group_mark group_archive_mark(const struct group_batch *b, struct data_txn *txn)
{
    struct data_row_key scripts;

    ASSERT(b->first_index > 1);
    return (struct group_mark){
        .timeline = {.era = b->lead->era,
                     .shard_bits = txn->state.shard_bits,
                     .epoch = txn->state.epoch,
                     .script_epoch = load_be64(data_script_prefix(txn, &scripts).data + 1)},
        .index = b->first_index - 1};
}

/* What has ended the first timeline, for the operator. NULL if both are the same. */
static const char *timeline_change(const struct group_timeline *from,
                                   const struct group_timeline *to)
{
    if (from->era != to->era)
        return "it was recovered by force, or has failed over to another data centre";
    if (from->shard_bits != to->shard_bits)
        return "its number of shards has changed";
    if (from->epoch != to->epoch && !GROUP_BUG(ARCHIVE_MISSES_FLUSH))
        return "it was flushed or restored";
    return from->script_epoch != to->script_epoch ? "its scripts were flushed" : NULL;
}

/* The lock was granted in an earlier batch, so every transaction before the cut is in the log. */
bool group_archive_cut(struct group_batch *b, struct data_txn *txn, uint64_t id)
{
    struct group_archive *a = b->lead->archives;

    while (a != NULL && (id == 0 || a->cut_id != id))
        a = a->next;
    if (a == NULL)
        return false;
    a->cut = group_archive_mark(b, txn);
    if (txn->error != 0 || b->cold.misses > 0)
        a->cut.index = 0;
    return true;
}

/* Slots. */

static struct slice load_slots(struct data_txn *txn)
{
    struct slice row;

    return data_txn_get(txn, group_slots_key(), &row) ? row : slice_of(NULL, 0);
}

static struct group_slot find_slot(struct slice row, uint64_t archive)
{
    struct group_slot slot;

    while (group_slot_unpack(&row, &slot))
        if (slot.archive == archive)
            return slot;
    return (struct group_slot){0};
}

/* A point is saved after its index is committed. So a log that has the ID also has the same entries up to that index, even if
 * all disks were rolled back. */
static struct group_slot_point find_point(const struct group_slot *slot, uint64_t id)
{
    if (id != 0 && (slot->pending.id == id || GROUP_BUG(ARCHIVE_TRUSTS_PENDING_POINT)))
        return slot->pending;
    return id != 0 && slot->stored.id == id ? slot->stored : (struct group_slot_point){0};
}

static void save(const struct request *r, uint64_t point, uint64_t next,
                 const struct group_mark *mark)
{
    struct slice row = load_slots(r->txn);
    struct group_slot old = find_slot(row, r->archive);
    struct group_slot slot = {r->archive, mark->timeline, .pending = {next, mark->index}};
    uint8_t bytes[GROUP_SLOTS_BYTES];

    if (timeline_change(&old.timeline, &mark->timeline) == NULL &&
        !GROUP_BUG(ARCHIVE_FORGETS_STORED_POINT))
        slot.stored = find_point(&old, point);
    bool frees = point == 0 && next == 0;
    struct slice value = frees ? slice_of(bytes, 0) : group_slot_pack(&slot, bytes);

    for (size_t count = !frees; count < GROUP_SLOTS && group_slot_unpack(&row, &old);) {
        if (old.archive == r->archive)
            continue;
        value.len += group_slot_pack(&old, bytes + value.len).len;
        count++;
    }
    /* The row is never empty. A slot without points keeps no log. */
    if (value.len == 0)
        value = group_slot_pack(&slot, bytes);
    data_txn_put(r->txn, group_slots_key(), &value, 1);
    resp_ok(r->reply);
}

/* Requests. */

static const char *why_full(const struct request *r, const struct group_slot *slot,
                            struct group_slot_point from, const struct group_mark *to)
{
    const char *change = timeline_change(&slot->timeline, &to->timeline);
    struct raft_status status;

    raft_status(r->batch->replica->raft, &status);
    if (from.id == 0 || (change == NULL && from.index > to->index))
        return "the cluster has no record of the archive's last point";
    if (change == NULL && from.index < status.base_index)
        return "its leader's log no longer reaches back to the last point";
    return change;
}

static void reply_mark(const struct request *r, uint64_t point, const struct group_mark *mark)
{
    const struct data_state *state = &r->txn->state;
    struct group_slot slot = find_slot(load_slots(r->txn), r->archive);
    struct group_slot_point from = find_point(&slot, point);
    const char *why = why_full(r, &slot, from, mark);

    resp_array(r->reply, 7);
    resp_text(r->reply, why != NULL ? why : "");
    resp_integer(r->reply, (int64_t)from.index);
    resp_bulk(r->reply, VARINT_RECORD_BYTES(group_mark, mark));
    resp_integer(r->reply, (int64_t)mark->index);
    ASSERT(mark->timeline.shard_bits <= LIMIT_SHARD_BITS);
    resp_integer(r->reply, 1 << mark->timeline.shard_bits);
    resp_integer(r->reply, !group_copy_is_unwritten(state) || state->shard_bits > 0);
    resp_integer(r->reply, slot.stored.id != 0 && slot.pending.id != 0);
}

static void mark_present(const struct request *r, uint64_t point, uint64_t cut_id)
{
    struct group_archive *a = cut_id != 0 ? use_archive(r) : NULL;

    if (a != NULL) {
        a->cut_id = cut_id;
        a->cut.index = 0;
    }
    reply_mark(r, point, &r->now);
}

static void mark_cut(const struct request *r, uint64_t point, uint64_t cut_id)
{
    const struct group_archive *a = use_archive(r);

    if (a == NULL || a->cut_id != cut_id || a->cut.index == 0)
        data_script_fail(r->txn, -ERR_AGAIN, "TRYAGAIN the leader has changed since the cut");
    else
        reply_mark(r, point, GROUP_BUG(ARCHIVE_IGNORES_CUT) ? &r->now : &a->cut);
}

static void reply_page(struct resp_out *reply, const struct group_log_reader *reader)
{
    uint8_t settings[DATA_CONFIG_BYTES];

    resp_array(reply, reader->has_state ? 6 : 2);
    resp_bulk(reply, group_bytes(&reader->records));
    resp_integer(reply, (int64_t)reader->last);
    if (!reader->has_state)
        return;
    resp_bulk(reply, data_config_encode(&reader->state.config, settings));
    resp_integer(reply, (int64_t)reader->state.revision);
    resp_integer(reply, (int64_t)reader->state.seed);
    resp_integer(reply, (int64_t)data_state_keys(&reader->state));
}

static void read_log(const struct request *r, const struct group_mark *mark, uint64_t after)
{
    const struct group_replica *replica = r->batch->replica;

    if (timeline_change(&mark->timeline, &r->now.timeline) != NULL)
        data_script_fail(r->txn, -ERR_AGAIN,
                         "TRYAGAIN the database was flushed, split or recovered during the backup");
    if (after > mark->index || mark->index > raft_committed(replica->raft))
        data_script_fail(r->txn, -ERR_INVAL, "ERR the log has no such range of entries");
    struct group_archive *a = use_archive(r);

    if (a == NULL)
        return;
    struct group_log_reader *reader = &a->reader;

    /* The tool repeats a request whose reply was lost. */
    if (reader->end != mark->index || (reader->after != after && !GROUP_BUG(ARCHIVE_SKIPS_PAGE)))
        group_log_reader_start(reader, replica, r->txn, after, mark->index);
    (void)group_log_reader_fill(reader, replica);
    if (reader->error == -ERR_STALE)
        data_script_fail(r->txn, -ERR_AGAIN, "TRYAGAIN the log was discarded during the backup");
    else if (reader->error != 0)
        data_txn_fail(r->txn, reader->error == -ERR_NOMEM ? -ERR_NOMEM : -ERR_CORRUPT);
    else
        reply_page(r->reply, reader);
    if (r->txn->error != 0 || reader->last == reader->end)
        end_archive(&r->batch->lead->archives);
    else
        group_log_reader_next_page(reader);
}

static bool parse_number(struct slice text, uint64_t *out)
{
    int64_t number = 0;
    bool valid = number_parse_int64(text, &number);

    *out = (uint64_t)number;
    return valid;
}

static bool parse_mark(struct slice bytes, struct group_mark *out)
{
    return group_mark_unpack(&bytes, out) && bytes.len == 0;
}

bool group_archive_run(struct group_batch *b, struct data_txn *txn, uint32_t argc,
                       const struct slice *argv, struct resp_out *reply)
{
    bool saves =
        (argc == 4 || argc == 5) && data_call_is(argv[0], "save") && b->flags & GROUP_WRITE;
    bool reads = argc == 4 && data_call_is(argv[0], "read");
    bool marks = argc == 4 && data_call_is(argv[0], "mark");
    struct request r = {.batch = b, .txn = txn, .reply = reply};
    struct group_mark mark;
    uint64_t point = 0, number;

    if (!saves && !reads && !marks && !(argc == 4 && data_call_is(argv[0], "cutmark")))
        return false;
    group_cold_begin_copy(b);
    mark = r.now = group_archive_mark(b, txn);
    if (!parse_number(argv[1], &r.archive) || !parse_number(argv[3], &number) ||
        !(reads ? parse_mark(argv[2], &mark) : parse_number(argv[2], &point)) ||
        (argc == 5 && !parse_mark(argv[4], &mark)))
        data_script_fail(txn, -ERR_INVAL, DATA_SYNTAX_ERROR);
    else if (saves)
        save(&r, point, number, &mark);
    else if (txn->state.loading)
        data_script_fail(txn, -ERR_AGAIN, DATA_LOADING);
    else if (reads)
        read_log(&r, &mark, number);
    else
        (marks ? mark_present : mark_cut)(&r, point, number);
    return true;
}

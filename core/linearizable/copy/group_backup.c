/* The leader's side of CW.BACKUP and CW.RESTORE.
 *
 * A backup requests the pages of a copy (group_copy.h). That ends with the leader's term, and the tool then starts this database
 * again.
 *
 * The backup of a shard goes on noting changes when its cursor has reached the end. It ends at the *cut*, a moment at
 * which one transaction has locked all shards. group_backup_cut() copies the changed rows then, for the last pages.
 *
 *   cw.backup id page               a page of an unsharded database
 *   cw.backup id page shards cut    a page of a shard; from now on, group_backup_cut() knows the backup by `cut`
 *   cw.backup id page shards LAST   a page of the rows that the cut has copied
 *
 * Each replies [records, bytes of them that are changes, complete?, revision, seed, keys]. If `complete` is 1, the
 * pages so far add up to the rows at that revision. Page 0 starts a backup. The records are effects on the keys of
 * core/linearizable/value/data_restore.h. Only shard 0 has the stored scripts and the settings among them.
 *
 * With the last word MARK, a reply also has a mark (group_archive.h) and the settings.
 *
 * BATCH bytes may follow. The page then has about so many plain bytes of rows. The reply ends with their row batch (group_copy.h), and with
 * whether a hash field in it has an expiry.
 *
 * Any of these may end with KEEP n: the tool has the pages before n. The leader then keeps the replies to the later ones, and repeats
 * them on request, so a backup survives lost replies. A page never changes, so a late copy of a request does no harm. Such a reply
 * has one more number before the batch, which is random and the same for all pages of a run. */
#include "core/linearizable/copy/group_backup.h"

#include "base/number.h"
#include "core/linearizable/copy/group_archive.h"
#include "core/linearizable/copy/group_copy.h"
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/data/data_config.h"
#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/data/data_script.h"
#include "core/linearizable/value/data_restore.h"

#include <stdlib.h>

#define PAGE_BYTES ((size_t)256 << 10)

/* The tool reads the shards in turn. More shards than this get smaller pages, so that a round is no longer. */
#define ROUND_PAGES 16u

/* A cut fails if the changed rows exceed this. */
#define CUT_BYTES ((size_t)32 << 20)

/* A backup ends if it requests no page for so long. The tool may wait 15 minutes for its store. */
#define IDLE_MS       1200000
#define ENDED_IDLE_MS 120000

/* A backup keeps the replies of at most so many pages. Beyond these bytes it keeps only the newest. */
#define KEPT_PAGES 32u
#define KEPT_BYTES ((size_t)48 << 20)

#define LOST_PAGE "TRYAGAIN the leader has changed, or a page of the backup was lost"

struct page_request {
    int64_t id, page, shards, cut, received;
    int64_t batch_bytes; /* 0 without BATCH */
    bool last, marked, keeps;
};

/* The content of a reply. */
struct page {
    struct group_page rows;
    struct data_state state;
    struct group_mark mark;
    bool last;
};

struct cut {
    bool taken;
    bool fetching;      /* a last page has been sent, so no later cut may replace this one */
    struct buf records; /* those that are not sent yet */
    struct data_state state;
    struct group_mark mark;
};

struct group_backup {
    uint64_t id, page, used_ms;
    uint64_t cut_id;
    bool marked;
    struct cut cut;
    struct group_copy copy;

    uint64_t run; /* 0: the tool wants no page kept */
    bool ended;   /* it only repeats pages */
    uint64_t first_kept, kept_bytes;
    bool in_batch;                /* the current batch has made a kept page */
    struct page kept[KEPT_PAGES]; /* a ring, up to `page` */
};

static size_t bytes_of(const struct page *page)
{
    return buf_len(&page->rows.records) + buf_len(&page->rows.batch);
}

static void free_page(struct page *page)
{
    buf_free(&page->rows.records);
    buf_free(&page->rows.batch);
}

static void forget_page(struct group_backup *backup)
{
    struct page *page = &backup->kept[backup->first_kept++ % KEPT_PAGES];

    ASSERT(backup->first_kept <= backup->page && backup->kept_bytes >= bytes_of(page));
    backup->kept_bytes -= bytes_of(page);
    free_page(page);
}

static void keep_page(struct group_backup *backup, const struct page *page, uint64_t received)
{
    backup->kept_bytes += bytes_of(page);
    while (backup->first_kept < backup->page &&
           (backup->first_kept < received || backup->kept_bytes > KEPT_BYTES ||
            backup->page - backup->first_kept == KEPT_PAGES))
        forget_page(backup);
    backup->kept[backup->page++ % KEPT_PAGES] = *page;
    if (backup->run == 0)
        forget_page(backup);
}

static void end_copy(struct group_lead *l, struct group_backup *backup)
{
    l->row_observers -= !backup->ended;
    backup->ended = true;
    group_copy_free(&backup->copy);
    buf_free(&backup->cut.records);
}

static void end_backup(struct group_lead *l, struct group_backup **slot)
{
    if (*slot != NULL) {
        end_copy(l, *slot);
        while ((*slot)->first_kept < (*slot)->page)
            forget_page(*slot);
    }
    free(*slot);
    *slot = NULL;
}

void group_backup_end_all(struct group_lead *l)
{
    for (size_t i = 0; i < GROUP_BACKUPS; i++)
        end_backup(l, &l->backups[i]);
    group_archive_end_all(l);
}

void group_backup_note(struct group_batch *b, struct slice key, size_t value_len)
{
    struct group_backup **slots = b->lead->backups;

    for (struct group_backup **slot = slots; slot < slots + GROUP_BACKUPS; slot++) {
        if (*slot == NULL || (*slot)->ended)
            continue;
        group_copy_note(&(*slot)->copy, key, value_len);
        if (!(*slot)->cut.taken)
            group_copy_throttle(&(*slot)->copy, b->replica, (*slot)->used_ms);
    }
}

/* A kept page must not show the changes of a batch that is undone. */
void group_backup_end_batch(struct group_batch *b)
{
    struct group_backup **slots = b->lead->backups;

    for (struct group_backup **slot = slots; slot < slots + GROUP_BACKUPS; slot++) {
        if (*slot != NULL && (*slot)->in_batch && b->error != 0)
            end_backup(b->lead, slot);
        if (*slot != NULL)
            (*slot)->in_batch = false;
    }
}

void group_backup_turn(struct group_replica *r)
{
    struct group_backup **slots = r->lead->backups;

    for (struct group_backup **slot = slots; slot < slots + GROUP_BACKUPS; slot++)
        if (*slot != NULL &&
            r->set->now_ms > (*slot)->used_ms + ((*slot)->ended ? ENDED_IDLE_MS : IDLE_MS))
            end_backup(r->lead, slot);
}

/* Pages. */

static uint64_t worth_of(const struct group_backup *backup)
{
    return backup == NULL ? 0 : backup->ended ? 1 : 2 + backup->used_ms;
}

/* The slot of this backup, else a free one, else one that has ended, else the one that was used longest ago. */
static struct group_backup **find_slot(struct group_lead *l, uint64_t id)
{
    struct group_backup **best = &l->backups[0];

    for (size_t i = 0; i < GROUP_BACKUPS; i++) {
        struct group_backup **slot = &l->backups[i];

        if (*slot != NULL && (*slot)->id == id)
            return slot;
        if (*slot == NULL || worth_of(*slot) < worth_of(*best))
            best = slot;
    }
    return best;
}

static void start_backup(struct group_batch *b, struct data_txn *txn, struct group_backup **slot,
                         const struct page_request *r)
{
    end_backup(b->lead, slot);
    if ((*slot = calloc(1, sizeof **slot)) == NULL) {
        data_txn_fail(txn, -ERR_NOMEM);
        return;
    }
    b->lead->row_observers++;
    (*slot)->id = (uint64_t)r->id;
    (*slot)->run = r->keeps ? b->set->host.random_bits(b->set->host.context) >> 1 | 1 : 0;
    (*slot)->used_ms = b->set->now_ms;
    group_copy_start(&(*slot)->copy, txn, GROUP_COPY_BACKUP,
                     txn->state.shard_bits != 0 ? group_shard(b->replica->group) : 0,
                     (uint32_t)txn->state.shard_bits);
}

/* Why the backup cannot go on with this page, or NULL. */
static const char *obstacle(struct data_txn *txn, struct group_backup *backup,
                            const struct page_request *r)
{
    if (txn->state.loading)
        return DATA_LOADING;
    if (r->shards != 1 << txn->state.shard_bits)
        return "TRYAGAIN the database has another number of shards than the backup expects";
    if (backup == NULL || backup->id != (uint64_t)r->id || backup->page != (uint64_t)r->page ||
        backup->ended || 1 << backup->copy.bits != r->shards ||
        (r->last ? !backup->cut.taken : backup->cut.fetching))
        return LOST_PAGE;
    return r->last ? NULL : group_copy_obstacle(&backup->copy, txn);
}

/* Its index is 0 unless the tool wants it. */
static struct group_mark mark_of(const struct group_batch *b, struct data_txn *txn,
                                 const struct group_backup *backup)
{
    return backup->marked ? group_archive_mark(b, txn) : (struct group_mark){0};
}

static void reply_records(struct resp_out *reply, const struct page *page, uint64_t run)
{
    const struct data_state *state = &page->state;
    uint8_t settings[DATA_CONFIG_BYTES];

    resp_array(reply, (page->mark.index != 0 ? 8u : 6u) + (run != 0) + 2u * page->rows.wants_batch);
    resp_bulk(reply, group_bytes(&page->rows.records));
    resp_integer(reply, (int64_t)page->rows.changes);
    resp_integer(reply, page->rows.complete);
    resp_integer(reply, (int64_t)state->revision);
    resp_integer(reply, (int64_t)state->seed);
    resp_integer(reply, (int64_t)data_state_keys(state));
    if (page->mark.index != 0) {
        resp_bulk(reply, VARINT_RECORD_BYTES(group_mark, &page->mark));
        resp_bulk(reply, data_config_encode(&state->config, settings));
    }
    if (run != 0)
        resp_integer(reply, (int64_t)run);
    if (page->rows.wants_batch) {
        resp_bulk(reply, group_bytes(&page->rows.batch));
        resp_integer(reply, page->rows.has_field_expiry);
    }
}

static void forget_cut(struct group_backup *backup)
{
    ASSERT(!backup->cut.fetching);
    buf_free(&backup->cut.records);
    backup->cut = (struct cut){0};
}

static size_t page_bytes(const struct group_batch *b, const struct group_backup *backup,
                         const struct page_request *r)
{
    const struct ring_view *view = b->set->view;
    size_t bytes =
        r->batch_bytes > 0 ? group_min((size_t)r->batch_bytes, GROUP_COPY_PAGE_MOST) : PAGE_BYTES;

    /* A connection has few reads in flight, so small pages would not fill a round trip. */
    if (datacenter_is_remote(view, b->answers->session->peer.member) ||
        group_is_distant(view, b->replica->database))
        return bytes;
    return group_min(bytes, group_max(bytes * ROUND_PAGES >> backup->copy.bits, 1));
}

/* Both of these return true if the backup has ended. */

static bool read_current_page(const struct group_batch *b, struct data_txn *txn,
                              struct group_backup *backup, const struct page_request *r,
                              struct page *page)
{
    *page = (struct page){.rows.wants_batch = r->batch_bytes > 0,
                          .mark = mark_of(b, txn, backup),
                          .state = txn->state};
    ASSERT(backup->copy.epoch == txn->state.epoch);
    forget_cut(backup);
    group_copy_page(&backup->copy, txn, page_bytes(b, backup, r), &page->rows);
    group_copy_throttle(&backup->copy, b->replica, backup->used_ms);
    bool ends = page->rows.complete && backup->copy.bits == 0;

    if (ends)
        group_copy_add_config(txn, &page->rows);
    return ends;
}

static bool read_last_page(struct data_txn *txn, struct cut *cut, struct page *page)
{
    struct slice all = group_bytes(&cut->records), rest = all;
    struct data_effect record;

    ASSERT(cut->taken);
    while (all.len - rest.len < GROUP_COPY_PAGE_MOST && data_effects_next(&rest, &record) == 0)
        continue;
    size_t len = all.len - rest.len;

    *page = (struct page){
        {.changes = len, .complete = rest.len == 0}, cut->state, cut->mark, .last = true};
    if (len > 0 && buf_append(&page->rows.records, all.data, len) != 0)
        data_txn_fail(txn, -ERR_NOMEM);
    buf_consume(&cut->records, len);
    cut->fetching = true;
    return rest.len == 0;
}

static void repeat_page(const struct group_batch *b, struct data_txn *txn,
                        struct group_backup *backup, const struct page_request *r,
                        struct resp_out *reply)
{
    const struct page *page = &backup->kept[(uint64_t)r->page % KEPT_PAGES];

    backup->used_ms = b->set->now_ms;
    if ((uint64_t)r->page < backup->first_kept || page->last != r->last)
        data_script_fail(txn, -ERR_AGAIN, LOST_PAGE);
    else
        reply_records(reply, page, backup->run);
}

static void reply_page(struct group_batch *b, struct data_txn *txn, const struct page_request *r,
                       struct resp_out *reply)
{
    struct group_backup **slot = find_slot(b->lead, (uint64_t)r->id);
    struct page page;

    group_cold_begin_copy(b);
    if (r->keeps && *slot != NULL && (*slot)->id == (uint64_t)r->id &&
        (uint64_t)r->page < (*slot)->page) {
        repeat_page(b, txn, *slot, r, reply);
        return;
    }
    if (r->page == 0 && !txn->state.loading)
        start_backup(b, txn, slot, r);
    struct group_backup *backup = *slot;
    const char *why = obstacle(txn, backup, r);

    if (why != NULL || txn->error != 0) {
        data_script_fail(txn, -ERR_AGAIN, why);
        return;
    }
    ASSERT(backup != NULL && backup->id == (uint64_t)r->id);
    backup->used_ms = b->set->now_ms;
    backup->marked = r->marked;
    bool ends = r->last ? read_last_page(txn, &backup->cut, &page)
                        : read_current_page(b, txn, backup, r, &page);

    reply_records(reply, &page, backup->run);
    if (!group_cold_end_copy(b)) {
        free_page(&page);
        return;
    }
    keep_page(backup, &page, (uint64_t)r->received);
    backup->in_batch = backup->run != 0;
    backup->cut_id = (uint64_t)r->cut;
    if (txn->error != 0 || (ends && backup->run == 0))
        end_backup(b->lead, slot);
    else if (ends)
        end_copy(b->lead, backup);
}

/* The cut. */

static struct group_backup *find_for_cut(struct group_lead *l, uint64_t id)
{
    for (size_t i = 0; i < GROUP_BACKUPS; i++) {
        struct group_backup *backup = l->backups[i];

        if (backup != NULL && backup->copy.bits > 0 && backup->cut_id == id &&
            !backup->cut.fetching)
            return backup;
    }
    return NULL;
}

/* The noted keys stay. A cut may be repeated, and its batch may be undone, which notes nothing. */
bool group_backup_cut(struct group_batch *b, struct data_txn *txn, uint64_t id)
{
    ASSERT(b->trial_work == 0);
    group_txn_store_shared_rows(b, txn);
    struct group_backup *backup = find_for_cut(b->lead, id);

    if (backup == NULL)
        return group_archive_cut(b, txn, id);
    forget_cut(backup);
    if (backup->copy.bits != txn->state.shard_bits ||
        group_copy_obstacle(&backup->copy, txn) != NULL)
        return false;
    struct group_mark mark = mark_of(b, txn, backup);
    struct group_page p = {0};

    group_copy_peek(&backup->copy, txn, CUT_BYTES, &p);
    if (backup->copy.shard == 0)
        group_copy_add_config(txn, &p);
    if (!p.complete || txn->error != 0)
        buf_free(&p.records);
    else
        backup->cut =
            (struct cut){.taken = true, .records = p.records, .state = txn->state, .mark = mark};
    return backup->cut.taken;
}

/* Requests. */

static bool parse_page_request(uint32_t argc, const struct slice *argv, struct page_request *r)
{
    bool keeps = argc >= 5 && data_call_is(argv[argc - 2], "keep");

    argc -= keeps ? 2 : 0;
    const struct slice *received = argv + argc + 1;
    bool batches = argc >= 5 && data_call_is(argv[argc - 2], "batch");

    argc -= batches ? 2 : 0;
    *r = (struct page_request){.shards = 1,
                               .keeps = keeps,
                               .last = argc >= 5 && data_call_is(argv[4], "last"),
                               .marked = argc % 2 == 0};
    return argc <= 6 && (!keeps || number_parse_int64(*received, &r->received)) &&
           (!batches ||
            (number_parse_int64(argv[argc + 1], &r->batch_bytes) && r->batch_bytes > 0)) &&
           number_parse_int64(argv[1], &r->id) && number_parse_int64(argv[2], &r->page) &&
           (!r->marked || data_call_is(argv[argc - 1], "mark")) &&
           (argc < 5 || (number_parse_int64(argv[3], &r->shards) &&
                         (r->last || number_parse_int64(argv[4], &r->cut))));
}

bool group_backup_run(struct group_batch *b, struct data_txn *txn, uint32_t argc,
                      const struct slice *argv, struct resp_out *reply)
{
    struct page_request request;

    ASSERT(b->cold.misses == 0);
    group_txn_store_shared_rows(b, txn);
    if (argc >= 3 && argc <= 10 && data_call_is(argv[0], "cw.backup")) {
        if (group_archive_run(b, txn, argc - 1, argv + 1, reply))
            return true;
        if (parse_page_request(argc, argv, &request))
            reply_page(b, txn, &request, reply);
        else
            resp_error(reply, DATA_NOT_INTEGER);
        return true;
    }
    if (argc < 2 || !data_call_is(argv[0], "cw.restore") ||
        !(b->flags & GROUP_WRITE || data_call_is(argv[1], "status")))
        return false;
    uint64_t changes_floor = txn->state.changes_floor;

    if (b->lead->waiters.patterns.count > 0)
        data_leader_note_reader(&b->lead->data);
    data_restore_execute(txn, argc - 1, argv + 1, reply);
    /* No event wakes the blocked readers of a stream that has ended. */
    if (txn->state.changes_floor != changes_floor)
        group_waiters_recheck_patterns(&b->lead->waiters);
    /* Waiters know their keys by ids that depend on the seed, which a restore replaces. They get LOADING. */
    if (txn->state.loading)
        group_waiters_recheck_all(&b->lead->waiters);
    return true;
}

/* CW.REVISION and CW.CHANGES. Pure.
 *
 * The client's worker inserts an argument before those of CW.CHANGES: the patterns of the keys that the user may
 * read, each as a varint length and bytes. */
#include "base/err.h"
#include "base/glob.h"
#include "base/number.h"
#include "core/limits.h"
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/data/data_change.h"
#include "core/linearizable/data/data_extent.h"
#include "core/linearizable/data/data_pin.h"
#include "core/linearizable/data/data_probe.h"
#include "core/linearizable/data/data_scan.h"
#include "core/linearizable/data/data_split.h"
#include "core/linearizable/data/data_wait.h"
#include "core/planted.h"

#define DEFAULT_COUNT 1000
#define PAGE_HEADER   64 /* bytes of a reply before its changes, at most */

/* What a segment counts against LIMIT_DATA_SCAN_BYTES besides its bytes: it needs a seek. */
#define SEGMENT_COST 1024

#define NO_SHARD (-1)

static bool parse_shard(struct data_call *call, uint32_t i, int64_t *shard)
{
    return data_call_integer_in(call, i, 0, INT64_MAX, DATA_SHARD_RANGE, shard);
}

/* Revisions count within one shard, so the client must name it. The worker has sent the command there.
 * `clockwise watch` reads the number of shards from the first error. */
static bool is_for_this_shard(struct data_call *call, int64_t shard)
{
    const struct data_leader *leader = call->txn->keyspace->leader;
    uint32_t shards = 1u << call->txn->state.shard_bits;

    if (shard == NO_SHARD && shards > 1) {
        resp_errorf(call->reply,
                    "ERR this database has %u shards, each with its own revisions: add SHARD and "
                    "a number from 0 to %u",
                    shards, shards - 1);
        return false;
    }
    if (shard == NO_SHARD || shard == (leader != NULL ? leader->shard : 0))
        return true;
    return data_call_error(call, DATA_SHARD_RANGE);
}

/* A transaction across shards is acknowledged before every shard has applied it. A reply that is to include all
 * acknowledged writes must wait for its locks. False if the transaction has failed. */
static bool is_up_to_date(struct data_txn *txn)
{
    return txn->state.shard_bits == 0 ? data_split_await_opening(txn)
                                      : data_shard_use_all_here(txn);
}

void data_cmd_revision(struct data_call *call)
{
    bool names_shard = call->argc == 3 && data_call_is(call->argv[1], "shard");
    int64_t shard = NO_SHARD;
    struct data_key key;

    if (call->argc > 2 && !names_shard) {
        data_call_wrong_arity(call);
    } else if (call->argc != 2) {
        if ((!names_shard || parse_shard(call, 2, &shard)) && is_for_this_shard(call, shard) &&
            is_up_to_date(call->txn))
            resp_integer(call->reply, (int64_t)call->txn->state.revision);
    } else if (data_call_check_key(call, 1)) {
        call->txn->declares_dependencies = true;
        data_key_lookup(call->txn, call->argv[1], &key);
        resp_integer(call->reply, (int64_t)key.head.revision);
    }
}

void data_cmd_copies(struct data_call *call)
{
    const struct data_leader *leader = call->txn->keyspace->leader;
    bool synced = call->argc == 2;
    int64_t argument;

    if (!synced && (call->argc > 3 || !data_call_is(call->argv[2], "unsynced"))) {
        resp_error(call->reply, "ERR syntax error");
        return;
    }
    if (!data_txn_needs_leader(call->txn) ||
        !data_call_integer_in(call, 1, 0, INT64_MAX, DATA_NOT_POSITIVE, &argument))
        return;
    uint64_t index = (uint64_t)argument;
    uint32_t copies = leader != NULL && leader->copies != NULL
                          ? leader->copies(leader->replica, &index, synced)
                          : 0;

    /* The reply must not wait for the sync that the count has started, or a client could not time out. */
    call->txn->declares_dependencies = true;
    resp_array(call->reply, 2);
    resp_integer(call->reply, (int64_t)index);
    resp_integer(call->reply, copies);
}

struct page {
    struct data_txn *txn;
    struct slice readable, pattern;
    bool has_pattern;
    int64_t limit, block_ms; /* block_ms is -1 without BLOCK */
    int64_t shard;
    uint64_t revision; /* the page holds all changes up to this one */
    uint64_t end;      /* not 0: the page ends with this revision at the latest */
    uint64_t lost;     /* not 0: the disk has lost the next segment, which ends here */
    uint64_t count;
    struct resp_out changes;
    struct buf extents; /* struct missing_extent */
};

/* A page reads its pinned strings last, so that it can fetch all of them together. */
struct missing_extent {
    struct data_reference string;
    uint64_t index;
    size_t offset; /* of its room in the page */
};

static bool is_wanted(struct page *p, const struct data_token *change)
{
    struct slice pattern;

    if (change->revision <= p->revision)
        return false;
    if (data_change_is_for_all(change->op))
        return true;
    if (p->has_pattern && !data_scan_glob(p->txn, p->pattern, change->bytes))
        return false;
    for (struct slice rest = p->readable; data_wait_take_pattern(&rest, &pattern);)
        if (data_scan_glob(p->txn, pattern, change->bytes))
            return true;
    return false;
}

static bool is_argument(const struct data_token *token)
{
    return token->kind == DATA_TOKEN_STRING || token->kind == DATA_TOKEN_NUMBER ||
           token->kind == DATA_TOKEN_REFERENCE;
}

static void reserve_string(struct page *p, struct data_reference string)
{
    if (string.size > LIMIT_DATA_CHANGES) {
        data_txn_fail(p->txn, -ERR_CORRUPT);
        return;
    }
    const uint8_t *room = resp_bulk_space(&p->changes, string.size);

    for (uint64_t i = 0; room != NULL && i < data_extent_count(string.size); i++) {
        const struct missing_extent e = {
            string, i, (size_t)(room - buf_head(&p->changes.buf)) + i * DATA_EXTENT};

        if (buf_append(&p->extents, &e, sizeof e) != 0)
            data_txn_fail(p->txn, -ERR_NOMEM);
    }
}

static void probe_extent(struct data_txn *dry, const void *context, uint64_t i)
{
    const struct missing_extent *extents = context;

    data_pin_read(dry, extents[i].string, extents[i].index);
}

static void read_strings(struct page *p)
{
    const struct missing_extent *extents = (const void *)buf_head(&p->extents);
    struct data_loop loop = {
        .end = buf_len(&p->extents) / sizeof *extents, .dry_run = probe_extent, .context = extents};

    data_loop_begin(p->txn, &loop);
    for (; loop.at < loop.end && p->txn->error == 0; loop.at++) {
        const struct missing_extent *e = &extents[loop.at];
        struct slice bytes = data_pin_read(p->txn, e->string, e->index);

        ASSERT(e->offset + bytes.len <= buf_len(&p->changes.buf));
        memcpy(buf_head(&p->changes.buf) + e->offset, bytes.data, bytes.len);
    }
    data_lookahead_end(p->txn, &loop.lookahead);
    buf_free(&p->extents);
}

static void reply_argument(struct resp_out *out, const struct data_token *token)
{
    char text[NUMBER_DOUBLE_SIZE];
    double score;

    if (token->kind == DATA_TOKEN_STRING) {
        resp_bulk(out, token->bytes);
        return;
    }
    uint64_t bits = load_le64(token->bytes.data);

    memcpy(&score, &bits, sizeof score);
    resp_bulk(out, token->is_double ? number_format_double(score, text)
                                    : number_format_int64((int64_t)bits, text));
}

/* `arguments` are the tokens after the change. */
static void add_change(struct page *p, const struct data_token *change, struct slice arguments)
{
    struct data_token token;
    size_t count = 0;

    for (struct slice rest = arguments; data_change_take(&rest, &token) && is_argument(&token);)
        count++;
    resp_array(&p->changes, 3 + count);
    resp_integer(&p->changes, (int64_t)change->revision);
    resp_bulk(&p->changes, change->bytes);
    resp_text(&p->changes, data_change_name(change->op));
    for (; count > 0 && data_change_take(&arguments, &token); count--) {
        if (token.kind == DATA_TOKEN_REFERENCE)
            reserve_string(p, data_change_reference(&token));
        else
            reply_argument(&p->changes, &token);
    }
    p->count++;
}

/* Has the call done its share of work since it had read so many bytes? */
static bool has_done_enough(const struct page *p, uint64_t bytes_before)
{
    return p->txn->bytes_read - bytes_before > LIMIT_DATA_SCAN_BYTES;
}

static bool is_full(const struct page *p)
{
    return p->count >= (uint64_t)p->limit || resp_len(&p->changes) > LIMIT_DATA_SCAN_BYTES;
}

/* Returns false if the page ends in this segment, or with it. The cost of loading the segment counts only at its
 * end. Otherwise a large one would be loaded again for each of its transactions. */
static bool add_segment(struct page *p, struct slice rest)
{
    struct data_token token = {.kind = DATA_TOKEN_END};
    uint64_t bytes_before = p->txn->bytes_read;

    while (data_txn_pause(p->txn) && data_change_take(&rest, &token)) {
        if (token.kind == DATA_TOKEN_CHANGE && is_wanted(p, &token)) {
            add_change(p, &token, rest);
            if (is_full(p) && COORD_BUG(GROUP_PAGE_SPLITS_TRANSACTION)) {
                p->revision = token.revision;
                return false;
            }
        } else if (token.kind == DATA_TOKEN_END && token.revision > p->revision) {
            p->revision = token.revision;
            if (is_full(p) || has_done_enough(p, bytes_before) || p->revision == p->end)
                return false;
        }
    }
    if (rest.len > 0 || token.kind != DATA_TOKEN_END)
        data_txn_fail(p->txn, -ERR_CORRUPT);
    return p->txn->error == 0 && !has_done_enough(p, 0);
}

/* Returns true if the page reaches the end of the stream. */
static bool fill(struct page *p)
{
    const struct data_changes *recent = &p->txn->changes;
    struct buf segment = {0};
    bool room = true;

    while (room && p->revision < p->txn->state.revision &&
           data_change_load(p->txn, p->revision, &segment, &p->lost))
        room = data_txn_charge(p->txn, SEGMENT_COST) && add_segment(p, buf_slice(&segment));
    buf_free(&segment);
    room &= p->lost == 0;
    /* The host has not stored the changes of the current log entry yet. */
    if (room && recent->start > 0 && !COORD_BUG(GROUP_CHANGES_SKIP_BATCH))
        room = data_txn_charge(p->txn, recent->start) &&
               add_segment(p, slice_of(buf_head(recent->out), recent->start));
    if (room)
        p->revision = p->txn->first_revision;
    return room;
}

static bool parse_options(struct data_call *call, struct page *p)
{
    bool valid = true;

    for (uint32_t i = 3; valid && i < call->argc; i += 2) {
        struct slice word = i + 1 < call->argc ? call->argv[i] : slice_str("");

        if (data_call_is(word, "count")) {
            valid = data_call_integer_in(call, i + 1, 1, INT64_MAX, DATA_NOT_POSITIVE, &p->limit);
        } else if (data_call_is(word, "block")) {
            valid = data_call_timeout_ms(call, i + 1, &p->block_ms);
        } else if (data_call_is(word, "shard")) {
            valid = parse_shard(call, i + 1, &p->shard);
        } else if (data_call_is(word, "match")) {
            p->pattern = call->argv[i + 1];
            p->has_pattern = true;
        } else {
            valid = data_call_error(call, DATA_SYNTAX_ERROR);
        }
    }
    if (!valid || p->pattern.len <= LIMIT_ACL_RULE)
        return valid;
    resp_errorf(call->reply, "ERR the pattern exceeds maximum allowed size (%u bytes)",
                LIMIT_ACL_RULE);
    return false;
}

static bool is_retained(struct data_call *call, uint64_t revision, uint64_t floor)
{
    if (!data_change_is_on(call->txn))
        return data_call_error(call, "ERR the change stream is off: set change_retention above 0");
    if (revision >= floor)
        return true;
    resp_errorf(call->reply,
                "COMPACTED the changes after revision %llu are no longer kept; the stream starts "
                "after %llu. Take a new copy",
                (unsigned long long)revision, (unsigned long long)floor);
    return false;
}

/* A reader that names no shard gets the changes of the unsharded database, and last the record of its split. */
static bool reads_up_to_split(struct data_call *call, struct page *p)
{
    int64_t revision;

    if (p->shard != NO_SHARD || call->txn->state.shard_bits == 0)
        return false;
    p->end = data_split_load(call->txn).first_revision;
    return number_parse_int64(call->argv[2], &revision) && (uint64_t)revision < p->end;
}

void data_cmd_changes(struct data_call *call)
{
    struct data_wait *wait = call->txn->wait;
    struct page p = {.txn = call->txn,
                     .readable = call->argv[1],
                     .limit = DEFAULT_COUNT,
                     .block_ms = -1,
                     .shard = NO_SHARD};

    if (!data_split_await_opening(call->txn) || !data_call_coordinates(call) ||
        !parse_options(call, &p) ||
        !(reads_up_to_split(call, &p) || is_for_this_shard(call, p.shard)) ||
        !data_call_revision(call, 2, &p.revision))
        return;
    if (data_change_is_on(call->txn))
        data_leader_note_reader(call->txn->keyspace->leader);
    /* A reader that blocks gets such changes with its next page, and must not hold up the writers. */
    if (p.block_ms < 0 && !is_up_to_date(call->txn))
        return;
    if (wait != NULL && wait->since > p.revision && wait->since <= call->txn->state.revision &&
        (p.end == 0 || wait->since < p.end))
        p.revision = wait->since;
    if (!is_retained(call, p.revision, call->txn->state.changes_floor))
        return;
    resp_init(&p.changes);
    uint64_t start = p.revision;
    bool at_end = fill(&p);

    if (!is_retained(call, start, p.lost)) {
        resp_free(&p.changes);
        buf_free(&p.extents);
        return;
    }
    /* A client that has waited cannot get so large a page. It asks again, and then needs no wait. */
    if (data_call_is_woken(call) &&
        resp_len(&p.changes) + PAGE_HEADER > data_reply_limit(call->txn)) {
        resp_clear(&p.changes);
        buf_clear(&p.extents);
        p.revision = start;
        p.count = 0;
        at_end = false;
    }
    read_strings(&p);

    resp_array(call->reply, 2);
    resp_integer(call->reply, (int64_t)p.revision);
    resp_array(call->reply, p.count);
    resp_take(call->reply, &p.changes);
    if (wait == NULL || p.block_ms < 0 || p.count > 0 || !at_end)
        return;
    wait->since = p.revision;
    data_call_wait_for(call, NULL, 0, p.block_ms);
    /* A user who may read no key still gets FLUSHDB, which wakes every pattern. */
    if (p.has_pattern || p.readable.len == 0)
        data_call_wait_pattern(call, p.has_pattern ? p.pattern : slice_str(""));
    for (struct slice pattern; !p.has_pattern && data_wait_take_pattern(&p.readable, &pattern);)
        data_call_wait_pattern(call, pattern);
}

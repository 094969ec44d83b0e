/* Merges the pages of all members into the objects of database 0. */
#include "tools/backup/cluster/key_scan.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/number.h"
#include "base/rand.h"
#include "core/available/object/backup_filter.h"
#include "core/available/object/hlc.h"
#include "core/available/object/horizon.h"
#include "core/available/object/object_backup.h"
#include "core/protocol.h"
#include "tools/backup/cluster/source_page.h"
#include "tools/backup/cluster/watermark.h"

#include <stdio.h>
#include <stdlib.h>

/* A member that has failed is left alone for this long, because each request may wait for a timeout. */
#define AVOID_US 30000000u

/* A backup waits so long for a watermark that stands still, and then reads that data centre. */
#define WATERMARK_US 3000000u

#define FEW_RANGES 64u

/* So many parts are read at once, so that the nodes read while the tool merges. */
#define PARTS_AT_ONCE 4u

enum purpose { FOR_BACKUP, FOR_RESTORE, FOR_PROBE };

enum role { ROLE_FALLBACK, ROLE_MOVING, ROLE_PRIMARY };

/* The order in which the sources of a range are read. */
enum phase { PHASE_FALLBACKS, PHASE_SUPPLIER, PHASE_OTHERS, PHASES };

struct source {
    uint32_t dc;
    uint16_t member; /* in its ring */
    char name[LIMIT_NAME];
    enum role role;
    bool loaded, failed, requested;
    struct object_page page;
    struct source_page content;
    struct slice rest;
    struct slice object, key; /* the next object; empty if the page is used up */
    struct position position;
};

/* Of one part of the ring. */
struct key_scan {
    struct job *job;
    enum purpose purpose;
    uint32_t unread_dcs; /* a bit for each */
    struct dc {
        uint64_t epoch;
        bool ring_changed;
    } dcs[LIMIT_DATACENTERS];
    uint32_t count;
    struct source sources[LIMIT_MEMBERS];
    uint32_t reconnects; /* of the job, when they were listed */
    struct parts *parts;
    uint32_t partition, end_partition;
    struct position from; /* the objects before it are merged */
    bool has_sources;     /* those of `partition` */
    bool renews;          /* a fallback has just been read, so the others' pages are too old */
    const struct source *supplier; /* in this fetch, or NULL */
    struct buf filter;             /* for the requests of this phase */

    enum backup_request request;
    const struct position_range *ranges; /* those that end at or after `from` */
    size_t range_count;
    bool same_sources, rereads;
    const uint8_t *pin;

    struct object merged, other;
    const struct stored_value *stored; /* `merged` as a source has compressed it, or NULL */
    struct buf result, spare, buried;
};

struct parts {
    struct key_scan scans[ARCHIVE_PARTS];
    uint64_t avoid_until_us[LIMIT_DATACENTERS][LIMIT_MEMBERS];
    uint8_t write_quorums[LIMIT_DATACENTERS]; /* the smallest that a member has reported */
    struct key_scan_hooks hooks;
    void *hooks_arg;
    size_t page_bytes; /* to request in a batch */
};

static struct parts *new_parts(struct job *job, enum purpose purpose, uint32_t unread_dcs)
{
    struct parts *parts = calloc(1, sizeof *parts);

    if (parts == NULL) {
        job_fail(job, "out of memory");
        return NULL;
    }
    for (uint32_t i = 0; i < ARCHIVE_PARTS; i++) {
        struct key_scan *scan = &parts->scans[i];

        scan->job = job;
        scan->purpose = purpose;
        scan->unread_dcs = unread_dcs;
        scan->parts = parts;
        scan->partition = i * job->partitions / ARCHIVE_PARTS;
        scan->end_partition = (i + 1) * job->partitions / ARCHIVE_PARTS;
    }
    parts->page_bytes = JOB_PAGE_BYTES;
    memset(parts->write_quorums, LIMIT_REPLICAS, sizeof parts->write_quorums);
    return parts;
}

static void free_buffers(struct key_scan *scan)
{
    for (size_t i = 0; i < LIMIT_MEMBERS; i++)
        source_page_free(&scan->sources[i].content);
    buf_free(&scan->filter);
    buf_free(&scan->result);
    buf_free(&scan->spare);
    buf_free(&scan->buried);
}

static void free_parts(struct parts *parts)
{
    for (uint32_t i = 0; parts != NULL && i < ARCHIVE_PARTS; i++)
        free_buffers(&parts->scans[i]);
    free(parts);
}

/* Sources and their pages. */

static bool add_sources(struct key_scan *scan, uint32_t dc, uint32_t partition)
{
    struct job *job = scan->job;
    const struct reply *reply;

    do {
        pipeline_begin(&job->node, dc > 0 ? 4 : 3);
        pipeline_text(&job->node, "CW.BACKUP");
        pipeline_text(&job->node, "SOURCES");
        pipeline_number(&job->node, partition);
        if (dc > 0)
            pipeline_text(&job->node, job->dc_names[dc]);
        if (!job_read(job, &job->node, &reply) ||
            (reply->type == REPLY_ERROR && !job_retry(job, "database 0")))
            return false;
    } while (reply->type == REPLY_ERROR);
    if (reply->type != REPLY_ARRAY || reply->number < (dc > 0 ? 1 : 4) ||
        reply->number / 3 > LIMIT_MEMBERS - scan->count || reply->span != reply->number + 1 ||
        reply->number % 3 != 1)
        return job_unexpected_reply(job);
    scan->dcs[dc].epoch = (uint64_t)reply[1].number;
    scan->dcs[dc].ring_changed = false;
    for (int64_t i = 0; i < reply->number / 3; i++) {
        const struct reply *fields = reply + 2 + 3 * i;
        struct source *s = &scan->sources[scan->count++];

        *s = (struct source){.dc = dc,
                             .member = (uint16_t)((uint64_t)fields[0].number % LIMIT_MEMBERS),
                             .content = s->content};
        snprintf(s->name, sizeof s->name, "%.*s", (int)fields[1].text.len,
                 (const char *)fields[1].text.data);
        s->role = slice_equal(fields[2].text, slice_str("primary"))  ? ROLE_PRIMARY
                  : slice_equal(fields[2].text, slice_str("moving")) ? ROLE_MOVING
                                                                     : ROLE_FALLBACK;
        s->failed = scan->parts->avoid_until_us[s->dc][s->member] > clock_mono_us();
    }
    return true;
}

static bool load_sources(struct key_scan *scan, uint32_t partition)
{
    scan->count = 0;
    scan->reconnects = scan->job->reconnects;
    scan->same_sources = false;
    for (uint32_t dc = 0; dc < scan->job->dcs; dc++)
        if (!(scan->unread_dcs & 1u << dc) && !add_sources(scan, dc, partition))
            return false;
    return true;
}

static bool fail_object(struct key_scan *scan, const struct source *s, int rc)
{
    return job_fail(scan->job, "database 0: cannot use an object from %s: %s%s", s->name,
                    err_text(rc), rc == -ERR_VERSION ? "; use a newer clockwise tool" : "");
}

static bool next_object(struct key_scan *scan, struct source *s)
{
    s->object.len = 0;
    if (s->rest.len == 0)
        return true;
    if (!object_cut(&s->rest, &s->object) || object_peek_key(s->object, &s->key) != 0)
        return fail_object(scan, s, -ERR_CORRUPT);
    /* Replicas mostly have the same keys, so one hash serves all. */
    bool is_repeated = s > scan->sources && s[-1].object.len > 0 && slice_equal(s[-1].key, s->key);

    s->position = is_repeated ? s[-1].position : position_of(s->key);
    return true;
}

/* Others may hold a value whose tombstone the primaries have purged. */
static bool is_current(const struct source *s)
{
    return s->role == ROLE_PRIMARY && s->page.standing != STANDING_AWAY;
}

static bool reads_batches(const struct key_scan *scan)
{
    return scan->request == BACKUP_PAGE && scan->job->protocol >= PROTOCOL_ROW_BATCHES;
}

static bool take_page(struct key_scan *scan, struct source *s, const struct reply *reply,
                      const struct position *from)
{
    struct slice rest = reply->text;
    struct dc *dc = &scan->dcs[s->dc];

    s->object.len = 0;
    s->loaded = reply->type == REPLY_STRING && object_page_take(&rest, &s->page) &&
                (!s->page.more || position_compare(&s->page.next, from) > 0);
    s->failed = !s->loaded;
    if (s->failed) {
        scan->same_sources = false;
        scan->parts->avoid_until_us[s->dc][s->member] = clock_mono_us() + AVOID_US;
        return reply->type != REPLY_ERROR || job_error_is_transient(scan->job) ||
               job_fail(scan->job, "database 0: %s", scan->job->error);
    }
    dc->ring_changed |= s->page.epoch > dc->epoch;
    if (s->page.write_quorum < scan->parts->write_quorums[s->dc])
        scan->parts->write_quorums[s->dc] = s->page.write_quorum;
    int rc = source_page_set(&s->content, rest, reads_batches(scan));

    if (rc != 0)
        return fail_object(scan, s, rc);
    s->rest = buf_slice(&s->content.objects);
    if (s == scan->supplier && s->page.more)
        scan->parts->page_bytes = job_page_bytes(scan->job, s->rest.len, rest.len);
    if (scan->request == BACKUP_RANGES && !s->page.more && scan->range_count > BACKUP_RANGES_MAX) {
        s->page.more = true;
        s->page.next = scan->ranges[BACKUP_RANGES_MAX].first;
    }
    return scan->request == BACKUP_CHANGES || next_object(scan, s);
}

static uint64_t source_id(const struct key_scan *scan, const struct source *s)
{
    const char *dc = scan->job->dc_names[s->dc];

    return hash64_seed(s->name, strlen(s->name), hash64_seed(dc, strlen(dc), s->role));
}

void key_scan_request(struct job *job, enum backup_request request, uint32_t dc, uint16_t member,
                      const struct position *position, struct slice argument)
{
    struct pipeline *node = &job->node;

    pipeline_begin(node, 4u + (request != BACKUP_PAGE) + (dc > 0));
    pipeline_text(node, "CW.BACKUP");
    pipeline_text(node, backup_request_name(request));
    pipeline_number(node, member);
    pipeline_word(node, slice_of(position->b, POSITION_BYTES));
    if (request != BACKUP_PAGE)
        pipeline_word(node, argument);
    if (dc > 0)
        pipeline_text(node, job->dc_names[dc]);
}

static struct slice argument_for(const struct key_scan *scan, const struct source *s)
{
    const struct parts *parts = scan->parts;

    if (scan->request == BACKUP_CHANGES)
        return parts->hooks.cursor(parts->hooks_arg, scan->partition, source_id(scan, s));
    if (reads_batches(scan))
        return buf_slice(&scan->filter);
    if (scan->request == BACKUP_PIN)
        return slice_of(scan->pin, BACKUP_PIN_BYTES);
    return slice_of(scan->ranges,
                    min_u64(scan->range_count, BACKUP_RANGES_MAX) * sizeof *scan->ranges);
}

/* A local primary that is not known to be out of sync. The tool's own node need not forward its pages. */
static const struct source *choose_supplier(const struct key_scan *scan)
{
    const struct source *best = NULL;

    for (const struct source *s = scan->sources; s < scan->sources + scan->count; s++)
        if (s->dc == 0 && s->role == ROLE_PRIMARY && !s->failed &&
            (!s->loaded || s->page.standing == STANDING_WHOLE) &&
            (best == NULL || strcmp(s->name, scan->job->node_name) == 0))
            best = s;
    return reads_batches(scan) ? best : NULL;
}

/* Name the supplier's objects that are not merged yet. Its page stays until they are, or until all pages are read again. The watermark
 * may drop an object of a source that is not current, so such a one cannot stand in for the others. */
static int make_filter(struct key_scan *scan, enum phase phase)
{
    const struct source *s = scan->supplier;
    size_t bytes = max_u64(scan->parts->page_bytes, scan->job->dcs > 1 ? 2 * JOB_PAGE_BYTES : 0);

    if (phase != PHASE_OTHERS || s == NULL || !s->loaded || !is_current(s))
        return backup_filter_begin(&scan->filter, bytes, NULL);
    struct slice all =
        s->object.len > 0 ? slice_of(s->object.data, s->object.len + s->rest.len) : s->rest;

    return source_page_make_filter(all, s->page.more ? &s->page.next : NULL, bytes, &scan->filter);
}

static enum phase phase_of(const struct key_scan *scan, const struct source *s)
{
    return s->role == ROLE_FALLBACK ? PHASE_FALLBACKS
           : s == scan->supplier    ? PHASE_SUPPLIER
                                    : PHASE_OTHERS;
}

/* Request a page from the sources of one phase. A source keeps a page that covers scan->from. */
static bool request_pages(struct key_scan *scan, enum phase phase)
{
    const struct position *from = &scan->from;
    bool batches = reads_batches(scan), has_requested = false;

    if (phase == PHASE_FALLBACKS) {
        scan->supplier = choose_supplier(scan);
        scan->renews = false;
    }
    for (struct source *s = scan->sources; s < scan->sources + scan->count; s++) {
        s->requested = phase_of(scan, s) == phase && !s->failed &&
                       (scan->renews || !s->loaded ||
                        (s->page.more && position_compare(&s->page.next, from) <= 0));
        if (!s->requested)
            continue;
        if (batches && !has_requested && make_filter(scan, phase) != 0)
            return job_fail(scan->job, "out of memory");
        key_scan_request(scan->job, batches ? BACKUP_BATCH : scan->request, s->dc, s->member, from,
                         argument_for(scan, s));
        has_requested = true;
    }
    scan->renews |= phase == PHASE_FALLBACKS && has_requested;
    return true;
}

static bool take_pages(struct key_scan *scan)
{
    const struct reply *reply;

    for (struct source *s = scan->sources; s < scan->sources + scan->count; s++)
        if (s->requested && (!job_read(scan->job, &scan->job->node, &reply) ||
                             !take_page(scan, s, reply, &scan->from)))
            return false;
    return true;
}

static bool fetch(struct key_scan *const *scans, uint32_t count)
{
    for (enum phase phase = PHASE_FALLBACKS; phase < PHASES; phase++) {
        for (uint32_t i = 0; i < count; i++)
            if (!request_pages(scans[i], phase))
                return false;
        for (uint32_t i = 0; i < count; i++)
            if (!take_pages(scans[i]))
                return false;
    }
    return true;
}

/* On how many of a data centre's members is each write, at least? */
static uint32_t fewest_copies(const struct key_scan *scan, uint32_t dc, uint32_t replicas)
{
    /* A watermark promises a write quorum, or half of the primaries. */
    if (dc == 0 && scan->unread_dcs != 0)
        replicas = (replicas + 1) / 2;
    return (uint32_t)min_u64(scan->parts->write_quorums[dc], replicas);
}

/* Has every write that a data centre has acknowledged a copy among the pages? If not, `why` says which members are absent. */
static bool has_every_write(const struct key_scan *scan, uint32_t dc, char *why, size_t size)
{
    uint32_t members = 0, primaries = 0, moving = 0, silent = 0, stale = 0, successors = 0;
    size_t len = 0;

    for (const struct source *s = scan->sources; s < scan->sources + scan->count; s++) {
        bool in_sync = !s->failed && s->page.standing == STANDING_WHOLE;

        if (s->dc != dc)
            continue;
        members++;
        primaries += s->role == ROLE_PRIMARY;
        moving += s->role == ROLE_MOVING;
        successors += s->role == ROLE_MOVING && in_sync;
        if (in_sync || (!s->failed && s->role != ROLE_PRIMARY))
            continue;
        if (len < size)
            len += (size_t)snprintf(why + len, size - len, "%s%s %s", len > 0 ? ", " : "", s->name,
                                    s->failed ? "does not answer" : "is out of sync");
        silent += s->failed;
        stale += !s->failed;
    }
    if (members == 0 || scan->purpose == FOR_PROBE)
        return members == 0 || silent < members;
    /* The node does not know how far a remote ring change has got, so a primary there may have handed its replica over. */
    if (dc > 0)
        stale -= (uint32_t)min_u64(stale, successors);
    uint32_t copies = fewest_copies(scan, dc, primaries > 0 ? primaries : moving);

    if (scan->dcs[dc].ring_changed)
        snprintf(why, size, "the nodes disagree about the ring");
    else if (len < size)
        snprintf(why + len, size - len, "; a write may be on only %u node%s", copies,
                 copies == 1 ? "" : "s");
    return !scan->dcs[dc].ring_changed && silent + stale < copies;
}

/* The first data centre that is not excused and whose writes the pages may lack, or job->dcs. */
static uint32_t first_incomplete_dc(const struct key_scan *scan, char *why, size_t size)
{
    const struct job *job = scan->job;
    uint32_t dc = 0;

    while (dc < job->dcs && (job->skipped_dcs & 1u << dc || has_every_write(scan, dc, why, size)))
        dc++;
    return dc;
}

/* Go on without some of a data centre's writes, if the job permits that. */
static bool excuse_dc(struct key_scan *scan, uint32_t dc, uint32_t partition, const char *why)
{
    struct job *job = scan->job;

    if (job->skips_absent) {
        job->skipped_dcs |= 1u << dc;
        return true;
    }
    if (dc == 0 && !(job->allow_partial && scan->purpose == FOR_BACKUP))
        return job_fail(job,
                        "database 0: cannot read every acknowledged write of partition %u: %s. Run "
                        "clockwise health",
                        partition, why);
    if (!job->allow_partial)
        return job_fail(job,
                        "cannot read data centre %s: %s. Run clockwise health, or pass "
                        "--allow-partial to go on without it",
                        job->dc_names[dc], why);
    if (dc == 0)
        job_warn(job, "database 0 may lack writes from partition %u on: %s", partition, why);
    else
        job_warn(job, "the %s goes on without data centre %s: %s", job->name, job->dc_names[dc],
                 why);
    job->skipped_dcs |= 1u << dc;
    return true;
}

static bool has_waited_for_absent(const struct job *job)
{
    uint64_t waited_us = job->failing_since_us != 0 ? clock_mono_us() - job->failing_since_us : 0;

    return job->skips_absent && waited_us >= job->absent_for_us;
}

/* Without a replica that is in sync, a recovery point would take the keys that it cannot read for deleted. */
static bool can_compare(const struct key_scan *scan)
{
    if (!scan->job->skips_absent || !(scan->job->skipped_dcs & 1))
        return true;
    for (const struct source *s = scan->sources; s < scan->sources + scan->count; s++)
        if (s->loaded && s->role != ROLE_FALLBACK && s->page.standing == STANDING_WHOLE &&
            !scan->dcs[s->dc].ring_changed)
            return true;
    return false;
}

static bool require_replica(const struct key_scan *scan)
{
    return can_compare(scan) || job_fail(scan->job,
                                         "database 0: no replica of partition %u is reachable and "
                                         "in sync. Run clockwise health",
                                         scan->partition);
}

/* Have pages that cover scan->from, from enough sources. */
static bool load_pages(struct key_scan *scan)
{
    struct job *job = scan->job;
    char why[512];

    for (;;) {
        if (!fetch(&scan, 1))
            return false;
        /* Another node, or a restarted one, may number the members differently. */
        if (scan->reconnects != job->reconnects) {
            if (!load_sources(scan, scan->partition))
                return false;
            continue;
        }
        uint32_t dc = first_incomplete_dc(scan, why, sizeof why);

        if (dc == job->dcs) {
            job->failing_since_us = 0;
            return true;
        }
        if (dc == 0 && scan->unread_dcs != 0 && !scan->dcs[0].ring_changed)
            scan->unread_dcs = 0; /* their writes may have arrived only on the absent members */
        else if ((scan->dcs[dc].ring_changed || !has_waited_for_absent(job)) && job_may_retry(job))
            memset(scan->parts->avoid_until_us, 0, sizeof scan->parts->avoid_until_us);
        else if (!excuse_dc(scan, dc, scan->partition, why))
            return false;
        if (!load_sources(scan, scan->partition))
            return false;
    }
}

/* Merging. */

/* Merge an object into scan->merged, without the siblings that the watermark shows to be deleted. */
static int merge_object(struct key_scan *scan, struct slice object, uint64_t horizon_ms)
{
    if (slice_equal(object, scan->merged.encoded))
        return 0;
    if (scan->merged.encoded.len == 0 && horizon_ms == 0)
        return object_open(&scan->merged, object);
    int rc = object_open(&scan->other, object);

    buf_clear(&scan->buried);
    rc = rc != 0 ? rc : horizon_bury(&scan->merged, &scan->other, horizon_ms, &scan->buried);
    if (rc == 2)
        return 0;
    if (rc == 1)
        rc = object_open(&scan->other, buf_slice(&scan->buried));
    buf_clear(&scan->spare);
    scan->stored = NULL;
    rc = rc != 0 ? rc : object_merge(&scan->merged, &scan->other, NULL, &scan->spare);
    struct buf previous = scan->result;

    scan->result = scan->spare;
    scan->spare = previous;
    return rc != 0 ? rc : object_open(&scan->merged, buf_slice(&scan->result));
}

/* Merge the key's objects of the current sources, or of the others, and move past them. */
static bool merge_key(struct key_scan *scan, struct slice key, bool current, uint64_t horizon_ms)
{
    for (struct source *s = scan->sources; s < scan->sources + scan->count; s++) {
        if (s->object.len == 0 || is_current(s) != current || !slice_equal(s->key, key))
            continue;
        int rc = merge_object(scan, s->object, horizon_ms);

        if (rc != 0)
            return fail_object(scan, s, rc);
        if (scan->merged.encoded.data == s->object.data)
            scan->stored = source_page_stored(&s->content, s->object);
        if (!next_object(scan, s))
            return false;
    }
    return true;
}

static const struct source *first_object(const struct key_scan *scan)
{
    const struct source *first = NULL;

    for (const struct source *s = scan->sources; s < scan->sources + scan->count; s++)
        if (s->object.len > 0 &&
            (first == NULL || position_compare(&s->position, &first->position) < 0))
            first = s;
    return first;
}

static uint64_t horizon_of(const struct key_scan *scan)
{
    uint64_t horizon_ms = 0;

    for (const struct source *s = scan->sources; s < scan->sources + scan->count; s++)
        if (s->loaded && is_current(s) && s->page.horizon_ms > horizon_ms)
            horizon_ms = s->page.horizon_ms;
    return horizon_ms;
}

/* Merge the objects before `end`, or all if it is NULL. */
static bool merge_pages(struct key_scan *scan, const struct position *end, key_scan_fn *each,
                        void *arg)
{
    const struct source *first;
    uint64_t horizon_ms = horizon_of(scan);

    while ((first = first_object(scan)) != NULL &&
           (end == NULL || position_compare(&first->position, end) < 0)) {
        struct slice key = first->key;
        struct sibling winner;
        uint32_t live;

        object_empty(&scan->merged, key);
        scan->stored = NULL;
        if (!merge_key(scan, key, true, 0) || !merge_key(scan, key, false, horizon_ms))
            return false;
        object_winner(&scan->merged, scan->job->started_ms, &winner, &live);
        const struct stored_value **stored = scan->parts->hooks.stored;

        if (stored != NULL)
            *stored = scan->stored;
        bool ok = (live == 0 && scan->purpose != FOR_BACKUP) || each(arg, &scan->merged);

        if (stored != NULL)
            *stored = NULL;
        if (!ok)
            return false;
    }
    return true;
}

bool key_scan_pin(struct key_scan *scan, struct slice key, struct key_pin *pin)
{
    uint32_t replicas = 0;

    store_le64(pin->id, rand_id());
    scan->pin = pin->id;
    scan->request = BACKUP_PIN;
    scan->from = position_of(key);
    for (struct source *s = scan->sources; s < scan->sources + scan->count; s++)
        s->loaded = false;
    if (!load_pages(scan) || !require_replica(scan))
        return false;
    pin->count = 0;
    for (struct source *s = scan->sources; s < scan->sources + scan->count; s++) {
        while (s->object.len > 0 && !slice_equal(s->key, key))
            if (!next_object(scan, s))
                return false;
        if (s->object.len > 0)
            pin->holders[pin->count++] = (struct key_holder){s->dc, s->member, s->object};
        replicas += s->dc == 0 && s->role != ROLE_FALLBACK;
    }
    pin->write_quorum = (uint32_t)min_u64(scan->parts->write_quorums[0], replicas);
    pin->horizon_ms = horizon_of(scan);
    pin->object = &scan->merged;
    object_empty(&scan->merged, key);
    return merge_key(scan, key, true, 0) && merge_key(scan, key, false, pin->horizon_ms);
}

bool key_scan_has_same_sources(const struct key_scan *scan)
{
    return scan->same_sources;
}

/* The parts. */

static void next_partition(struct key_scan *scan)
{
    scan->has_sources = false;
    scan->job->progress.done += scan->purpose == FOR_BACKUP;
    if (++scan->partition == scan->end_partition)
        free_buffers(scan);
}

static bool end_partition(struct key_scan *scan)
{
    const struct parts *parts = scan->parts;

    if (parts->hooks.end != NULL && !parts->hooks.end(parts->hooks_arg, scan, scan->partition))
        return false;
    next_partition(scan);
    return true;
}

static bool is_whole_partition(const struct key_scan *scan, const struct position_range *range)
{
    struct position last = position_from_high(
        position_high(&scan->from) + UINT64_MAX / scan->job->partitions, UINT8_MAX);

    return position_compare(&range->first, &scan->from) == 0 &&
           position_compare(&range->last, &last) == 0;
}

/* Pass the reports to the hook, and go on with the ranges that it chooses. */
static bool choose_ranges(struct key_scan *scan)
{
    const struct parts *parts = scan->parts;
    struct key_scan_report reports[LIMIT_MEMBERS];
    struct slice ranges;
    uint32_t count = 0;

    for (struct source *s = scan->sources; s < scan->sources + scan->count; s++) {
        bool has_all_keys = s->role == ROLE_PRIMARY && s->page.standing == STANDING_WHOLE;

        if (s->loaded && s->rest.len > 0)
            reports[count++] = (struct key_scan_report){source_id(scan, s), has_all_keys, s->rest};
        /* A fallback without a vnode has no write from before the scan, so its empty page stands for all ranges. */
        s->loaded = s->loaded && s->rest.len == 0 && s->role == ROLE_FALLBACK;
    }
    if (!parts->hooks.begin(parts->hooks_arg, scan->partition, reports, count, &ranges))
        return false;
    scan->ranges = (const struct position_range *)ranges.data;
    scan->range_count = ranges.len / sizeof *scan->ranges;
    scan->same_sources = true;
    if (scan->range_count == 0)
        return end_partition(scan);
    scan->request = is_whole_partition(scan, scan->ranges) ? BACKUP_PAGE : BACKUP_RANGES;
    return true;
}

static bool begin_partition(struct key_scan *scan)
{
    uint32_t top_bits = scan->partition * (65536 / scan->job->partitions);

    scan->from = (struct position){{(uint8_t)(top_bits >> 8), (uint8_t)top_bits}};
    scan->has_sources = true;
    scan->request = scan->parts->hooks.begin != NULL ? BACKUP_CHANGES : BACKUP_PAGE;
    return load_sources(scan, scan->partition);
}

/* Merge the objects up to the end of the shortest page. */
static bool advance(struct key_scan *scan, key_scan_fn *each, void *arg)
{
    const struct position *end = NULL;

    if (!load_pages(scan))
        return false;
    if (scan->request == BACKUP_CHANGES && scan->parts->hooks.skips_partitions &&
        !can_compare(scan)) {
        next_partition(scan);
        return true;
    }
    if (!require_replica(scan))
        return false;
    if (scan->request == BACKUP_CHANGES)
        return choose_ranges(scan);
    for (const struct source *s = scan->sources; s < scan->sources + scan->count; s++)
        if (s->loaded && s->page.more && (end == NULL || position_compare(&s->page.next, end) < 0))
            end = &s->page.next;
    if (!merge_pages(scan, end, each, arg))
        return false;
    if (end == NULL) {
        scan->range_count = 0;
        return scan->rereads || end_partition(scan);
    }
    scan->from = *end;
    for (; scan->range_count > 0 && position_compare(&scan->ranges->last, end) < 0;
         scan->range_count--)
        scan->ranges++;
    return true;
}

bool key_scan_again(struct key_scan *scan, const struct position_range *ranges, size_t count,
                    key_scan_fn *each, void *arg, int *primary)
{
    scan->request = BACKUP_RANGES;
    scan->ranges = ranges;
    scan->range_count = count;
    scan->from = ranges->first;
    for (struct source *s = scan->sources; s < scan->sources + scan->count; s++)
        s->loaded = false;
    for (scan->rereads = true; scan->range_count > 0;)
        if (!advance(scan, each, arg))
            return false;
    scan->rereads = false;
    for (const struct source *s = scan->sources; s < scan->sources + scan->count; s++)
        if (s->dc == 0 && s->loaded && is_current(s) && s->page.standing == STANDING_WHOLE)
            *primary = s->member;
    return true;
}

static bool has_small_reply(const struct key_scan *scan)
{
    return scan->parts->hooks.begin != NULL &&
           (!scan->has_sources ||
            (scan->request == BACKUP_RANGES && scan->range_count <= FEW_RANGES));
}

/* A page names the start of the next, so only different parts can share a round trip. Within a data centre, more
 * than one plain page would only delay the clients. */
static uint32_t choose_scans(struct parts *parts, struct key_scan *chosen[ARCHIVE_PARTS])
{
    uint32_t count = 0;

    for (struct key_scan *scan = parts->scans; scan < parts->scans + ARCHIVE_PARTS; scan++) {
        if (scan->partition == scan->end_partition)
            continue;
        chosen[count++] = scan;
        if ((~chosen[0]->unread_dcs & ((1u << scan->job->dcs) - 2)) == 0 &&
            !has_small_reply(scan) &&
            (parts->page_bytes <= 2 * JOB_PAGE_BYTES || count >= PARTS_AT_ONCE))
            break;
    }
    return count;
}

static bool scan_parts(struct parts *parts, key_scan_fn *each, void *arg)
{
    struct key_scan *scans[ARCHIVE_PARTS];
    bool ok = parts != NULL;

    for (uint32_t count; ok && (count = choose_scans(parts, scans)) > 0;) {
        for (uint32_t i = 0; ok && i < count; i++)
            ok = scans[i]->has_sources || begin_partition(scans[i]);
        ok = ok && fetch(scans, count);
        for (uint32_t i = 0; ok && i < count; i++)
            ok = advance(scans[i], each, arg);
    }
    return ok;
}

/* The marker of a restore. */

struct marker {
    bool is_live;
    uint64_t time; /* of its last write or delete, or 0 */
};

static bool note_marker(void *arg, const struct object *object)
{
    struct marker *marker = arg;
    struct sibling winner;

    if (slice_equal(object->key, slice_str(JOB_MARKER)))
        *marker = (struct marker){object_winner(object, 0, &winner, NULL), object->causal.time};
    return true;
}

/* Fails if a restore is unfinished. */
static bool read_marker(struct parts *parts, struct marker *marker)
{
    struct job *job = parts->scans[0].job;
    struct position at = position_of(slice_str(JOB_MARKER));
    struct position_range range = {at, at};
    struct key_scan *scan = calloc(1, sizeof *scan);

    if (scan == NULL)
        return job_fail(job, "out of memory");
    scan->job = job;
    scan->purpose = FOR_BACKUP;
    scan->unread_dcs = parts->scans[0].unread_dcs;
    scan->parts = parts;
    scan->partition = position_partition(&at, (unsigned)__builtin_ctz(job->partitions));
    scan->from = at;
    scan->request = BACKUP_RANGES;
    scan->ranges = &range;
    scan->range_count = 1;
    bool ok = load_sources(scan, scan->partition) && load_pages(scan) &&
              merge_pages(scan, NULL, note_marker, marker);

    free_buffers(scan);
    free(scan);
    return ok && (!marker->is_live || job_fail(job, JOB_MARKER_FOUND));
}

/* The scan itself passes the marker only once, so it would miss a restore that ends earlier or begins later. */
static bool scan_between_restores(struct parts *parts, key_scan_fn *each, void *arg)
{
    struct job *job = parts->scans[0].job;
    struct marker before = {0}, after = {0};

    if (!read_marker(parts, &before) || !scan_parts(parts, each, arg) ||
        !read_marker(parts, &after))
        return false;
    return after.time <= before.time || hlc_ms(after.time) < job->started_ms ||
           job_fail(job, "database 0 was restored during the backup: repeat the backup");
}

bool key_scan_backup(struct job *job, const struct key_scan_hooks *hooks, key_scan_fn *each,
                     void *arg)
{
    uint32_t arrived;

    if (!watermark_await(job, WATERMARK_INBOUND, has_waited_for_absent(job) ? 0 : WATERMARK_US,
                         &arrived))
        return false;
    struct parts *parts = new_parts(job, FOR_BACKUP, arrived);

    if (parts == NULL)
        return false;
    parts->hooks = *hooks;
    parts->hooks_arg = arg;
    bool ok = !job->allow_partial ? scan_between_restores(parts, each, arg)
                                  : scan_parts(parts, each, arg);

    free_parts(parts);
    return ok;
}

bool key_scan_all(struct job *job, key_scan_fn *each, void *arg)
{
    struct parts *parts = new_parts(job, FOR_RESTORE, 0);
    bool ok = scan_parts(parts, each, arg);

    free_parts(parts);
    return ok;
}

bool key_scan_probe_dcs(struct job *job)
{
    struct parts *parts = new_parts(job, FOR_PROBE, job->skipped_dcs | 1);
    bool ok = parts != NULL && begin_partition(parts->scans) && load_pages(parts->scans);

    free_parts(parts);
    return ok;
}

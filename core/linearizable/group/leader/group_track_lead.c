/* Client tracking at the leader. It notes which keys a batch reads and changes, and makes a report of that for each
 * session that tracks. A report is held like a reply, and leaves before the replies of its batch.
 *
 * The leader keeps no key between batches. A session has a Bloom filter of the keys that its tracked requests have
 * read, and its worker has the exact table. */
#include "core/linearizable/group/leader/group_batch.h"

#include "base/hash.h"
#include "base/varint.h"

#include <stdlib.h>

/* The filters of a database take this much, and each shard has an equal part. A new filter gets a share of what is left.
 * A smaller one only lets more changes pass. */
#define ALL_FILTER_BYTES   ((size_t)2 << 20)
#define FILTER_SHARE       16
#define LEAST_FILTER_BYTES 64

/* A batch with more bytes of accesses reports that all keys have changed. */
#define ACCESS_BYTES ((size_t)4 << 20)

/* In lead->accesses, the key follows it. */
struct access {
    uint64_t session_id, number; /* of the request; number 0: none */
    uint64_t hash;
    uint32_t kind, len; /* enum data_access, and the key's bytes */
};

void group_track_stop(struct group_lead *l, struct group_session *session)
{
    struct group_session **link = &l->first_tracking;

    if (session->tracking == GROUP_TRACK_OFF)
        return;
    while (*link != session)
        link = &(*link)->next_tracking;
    *link = session->next_tracking;
    free(session->filter);
    session->filter = NULL;
    l->filter_bytes -= session->filter_bytes;
    session->filter_bytes = 0;
    session->tracking = GROUP_TRACK_OFF;
}

static uint8_t *filter_byte(const struct group_session *session, uint64_t hash)
{
    return &session->filter[hash / 8 % session->filter_bytes];
}

/* Most sessions never read in most databases, so the first key allocates the filter. False without memory. */
static bool add_to_filter(struct group_lead *l, struct group_session *session, uint64_t hash)
{
    if (session->filter == NULL) {
        size_t all = ALL_FILTER_BYTES >> l->data.shard_bits;
        size_t bytes =
            group_max((all - group_min(all, l->filter_bytes)) / FILTER_SHARE, LEAST_FILTER_BYTES);

        if ((session->filter = calloc(bytes, 1)) == NULL)
            return false;
        session->filter_bytes = (uint32_t)bytes;
        l->filter_bytes += bytes;
    }
    *filter_byte(session, hash) |= (uint8_t)(1u << hash % 8);
    return true;
}

bool group_track_add_key(struct group_lead *l, uint64_t session_id, struct slice key)
{
    uint64_t hash = hash64(key.data, key.len);
    struct group_session *session = l->first_tracking;

    while (session != NULL && session->id != session_id)
        session = session->next_tracking;
    return session != NULL && add_to_filter(l, session, hash);
}

void group_track_access(void *batch, enum data_access kind, struct slice key)
{
    struct group_batch *b = batch;
    struct buf *accesses = &b->lead->accesses;
    struct access a = {.kind = kind, .len = (uint32_t)key.len};

    ASSERT(!b->in_request || b->answers != NULL);
    if (b->accesses_lost || (kind == DATA_READ && !(b->in_request && group_is_tracked(b->flags))))
        return;
    if (b->in_request && kind != DATA_EXPIRED) {
        a.session_id = b->answers->session->id;
        a.number = b->number;
    }
    uint8_t *to =
        buf_len(accesses) < ACCESS_BYTES ? buf_reserve(accesses, sizeof a + key.len) : NULL;

    b->accesses_lost = to == NULL;
    if (to == NULL)
        return;
    a.hash = hash64(key.data, key.len);
    memcpy(to, &a, sizeof a);
    slice_copy(to + sizeof a, key);
    buf_filled(accesses, sizeof a + key.len);
}

static void set_mode(struct group_batch *b, struct group_session *session, enum group_track mode)
{
    ASSERT(!session->broken && (session->filter == NULL || session->tracking != GROUP_TRACK_OFF));
    if (mode == GROUP_TRACK_OFF) {
        group_track_stop(b->lead, session);
        return;
    }
    if (session->tracking == GROUP_TRACK_OFF) {
        session->next_tracking = b->lead->first_tracking;
        b->lead->first_tracking = session;
    }
    session->tracking = mode;
    b->keyspace.track = group_track_access;
}

bool group_track_begin(struct group_batch *b, struct group_session *session, struct slice request)
{
    ASSERT(group_is_tracked(b->flags) && b->in_request);
    if (request.len == GROUP_HEARTBEAT_BYTES && request.data[0] <= GROUP_TRACK_ALL) {
        set_mode(b, session, (enum group_track)request.data[0]);
        resp_raw(&b->lead->reply, "+", 1);
        b->lead->data.dependency = DATA_DEPENDS_ON_LOG; /* it follows all earlier reports */
        return true;
    }
    if (session->tracking == GROUP_TRACK_OFF)
        set_mode(b, session, GROUP_TRACK_READS);
    return false;
}

/* Does the session need to know of this access? */
static bool concerns(const struct group_session *session, const struct access *a)
{
    if (a->kind == DATA_READ)
        return a->session_id == session->id;
    return a->kind == DATA_FLUSHED || session->tracking == GROUP_TRACK_ALL ||
           (session->filter != NULL && *filter_byte(session, a->hash) >> a->hash % 8 & 1);
}

static int add_to_report(struct buf *report, uint32_t kind, uint64_t number, struct slice key)
{
    uint8_t *to = group_msg_add_item(report, (uint8_t)kind, varint_size(number) + key.len);

    if (to != NULL && key.len > 0)
        memcpy(varint_store(to, number), key.data, key.len);
    else if (to != NULL)
        varint_store(to, number);
    return to != NULL ? 0 : -ERR_NOMEM;
}

/* The session's own reads enter its filter. Returns false if the report needs more memory than `most_bytes`, or than there is. */
static bool write_report(const struct group_batch *b, struct group_session *session, size_t from,
                         size_t most_bytes, struct buf *report)
{
    struct slice rest = group_bytes(&b->lead->accesses);
    struct access a;

    for (size_t at = from; at < rest.len; at += sizeof a + a.len) {
        memcpy(&a, rest.data + at, sizeof a);
        ASSERT(at + sizeof a + a.len <= rest.len);
        if (!concerns(session, &a))
            continue;
        if (buf_len(report) + a.len > most_bytes ||
            (a.kind == DATA_READ && !add_to_filter(b->lead, session, a.hash)) ||
            add_to_report(report, a.kind, a.session_id == session->id ? a.number : 0,
                          slice_of(rest.data + at + sizeof a, a.len)) != 0)
            return false;
    }
    return true;
}

void group_track_report_early(struct group_batch *b, struct group_held *early)
{
    ASSERT(early->early && !b->accesses_lost);
    if (!write_report(b, early->session, b->accesses_before, SIZE_MAX, &early->report))
        group_note_error(b, -ERR_NOMEM);
    b->woken_bytes += buf_len(&b->lead->accesses) - b->accesses_before;
    buf_truncate(&b->lead->accesses, b->accesses_before);
}

/* A forwarder that tracks sends heartbeats, so its worker has ended or is cut off. */
static bool is_silent(const struct group_set *s, const struct group_session *session)
{
    return s->now_ms > session->used_ms + 2 * group_track_timeout_ms(s);
}

void group_track_report(struct group_batch *b)
{
    struct buf report = {0};
    /* Each session gets a copy of the changes. The budget counts held reports, but cannot stop a batch that has started. */
    size_t room = group_max(b->set->options.budget_bytes / 2, ACCESS_BYTES);

    ASSERT(b->error == 0);
    for (struct group_session *session = b->lead->first_tracking, *next;
         session != NULL && b->error == 0; session = next) {
        next = session->next_tracking;
        if (is_silent(b->set, session)) {
            group_lead_refuse_session(b->replica, session, false);
            continue;
        }
        buf_clear(&report);
        if (b->accesses_lost || !write_report(b, session, 0, room, &report)) {
            buf_clear(&report);
            group_note_error(b, add_to_report(&report, DATA_FLUSHED, 0, slice_of(NULL, 0)));
        }
        struct group_held *held =
            b->error == 0 && buf_len(&report) > 0 ? group_batch_hold_first(b, session) : NULL;

        if (held == NULL)
            continue;
        held->waiter = GROUP_TRACK_WAITER;
        group_txn_add_item(b, &held->replies, (struct group_item){0, group_bytes(&report)});
        room -= group_min(room, held->replies.capacity);
    }
    buf_free(&report);
}

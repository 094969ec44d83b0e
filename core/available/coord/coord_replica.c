/* This worker as a replica: objects merged into its vnodes, on behalf of other coordinators and of
 * its own reads, and its vnodes read for others. Runs in workers and in the simulator. */
#include "core/available/coord/coord_change.h"

#include "base/check.h"
#include "base/err.h"
#include "core/available/coord/coord_cold.h"
#include "core/available/coord/coord_event.h"
#include "core/available/coord/coord_large.h"
#include "core/available/coord/coord_order.h"
#include "core/available/coord/coord_receipt.h"
#include "core/available/coord/coord_remote.h"
#include "core/available/object/object_patch.h"
#include "core/available/object/object_summary.h"

/* Show the vnode every dot that others have seen: among them may be dots of its own that it does not
 * remember, and then it needs a new id before it writes again. */
static void witness(struct coord *c, uint32_t partition, const struct causal *seen)
{
    int changed = 0;

    if (COORD_BUG(NO_WITNESS))
        return;
    for (uint32_t i = 0; i < seen->vector_count; i++)
        changed |= c->host.witness_dot(c->host.arg, partition, seen->vector[i]);
    for (uint32_t i = 0; i < seen->cloud_count; i++)
        changed |= c->host.witness_dot(c->host.arg, partition, seen->cloud[i]);
    if (changed > 0)
        coord_count(c, COORD_NEW_VNODE_ID, 1);
}

/* Follow the clocks of others, so that what is written here next is not older than what is seen. */
static void observe(struct coord *c, const struct object *o)
{
    struct sibling s;

    for (size_t cursor = 0; object_next(o, &cursor, &s);)
        hlc_observe(&c->hlc, s.time > s.expiry_time ? s.time : s.expiry_time, c->wall_ms);
}

static uint32_t count_values(const struct object *o, uint64_t now_ms)
{
    struct sibling s;
    uint32_t live;

    object_winner(o, now_ms, &s, &live);
    return live;
}

/* Take what is dead out of c->theirs, given what the own vnode holds (c->mine). */
static int bury(struct coord *c, uint32_t partition, struct merged *out)
{
    struct slice came = c->theirs.encoded;
    uint64_t horizon_ms;
    int rc;

    coord_standing(c, partition, &horizon_ms);
    buf_clear(c->scratch_b);
    rc = horizon_bury(&c->mine, &c->theirs, horizon_ms, c->scratch_b);
    if (rc <= 0)
        return rc;
    coord_count(c, COORD_BURIED, 1);
    out->dead = rc == 2; /* whoever has it will be told, and sets it aside */
    if (out->dead)
        return 0;
    uint32_t values = count_values(&c->theirs, c->wall_ms);

    rc = object_open(&c->theirs, buf_slice(c->scratch_b));
    out->all_purged = rc == 0 && c->theirs.sibling_count == 0;
    if (rc == 0 && c->host.set_aside != NULL && count_values(&c->theirs, c->wall_ms) < values)
        c->host.set_aside(c->host.arg, came);
    return rc;
}

/* c->theirs merged with `own`, which c->mine shows: the result is one of the two or in scratch_a. */
static int merge_objects(struct coord *c, struct slice own, const struct request_heir *heir,
                         struct merged *out)
{
    int rc;

    if (slice_equal(own, c->theirs.encoded)) {
        out->object = own;
        return 0;
    }
    if (COORD_BUG(MERGE_FORGETS_VECTOR)) {
        struct sibling s;

        causal_clear(&c->mine.causal);
        for (size_t cursor = 0; object_next(&c->mine, &cursor, &s);)
            causal_see(&c->mine.causal, s.dot);
    }
    buf_clear(c->scratch_a);
    rc = object_merge(&c->mine, &c->theirs, heir, c->scratch_a);
    if (rc != 0)
        return rc;
    out->object = buf_slice(c->scratch_a);
    out->news = !slice_equal(own, out->object);
    return 0;
}

static int admit(struct coord *c, const struct position *pos, const struct merged *merged)
{
    return merged->news && (large_has_updates(c->large) || object_mergeable_is_paged(&c->mine) ||
                            object_mergeable_is_paged(&c->theirs))
               ? large_admit(c->large, pos, &c->mine, merged->object)
               : 0;
}

/* c->theirs merged with what the own vnode holds. */
static int merge_with_vnode(struct coord *c, uint32_t partition, const struct position *pos,
                            bool repair, struct merged *out)
{
    struct slice own, key = c->theirs.key;
    int buried, rc = coord_cold_load(c, partition, pos, key, &own);

    if (rc == 0)
        rc = object_open(&c->mine, own);
    if (rc == -ERR_CORRUPT)
        coord_count(c, COORD_LOCAL_CORRUPT, 1);
    if (rc != 0)
        object_empty(&c->mine, c->theirs.key);
    if (repair && (rc == 0 || rc == -ERR_NOTFOUND)) {
        buried = bury(c, partition, out);
        if (buried != 0 || out->dead)
            return buried;
    }
    if (rc == 0 && !COORD_BUG(MERGE_OVERWRITES)) {
        rc = merge_objects(c, own, coord_receipt_heir(c), out);
        rc = rc != 0 ? rc : admit(c, pos, out);
        return rc != 0 ? rc : coord_receipt_keep(c, partition, pos, false);
    }
    out->object = c->theirs.encoded;
    out->news = true;
    return rc == -ERR_NOTFOUND || rc == -ERR_CORRUPT ? admit(c, pos, out) : rc;
}

static int open_theirs(struct coord *c, const struct slice *expected, struct slice incoming,
                       struct merged *out)
{
    int rc = object_open(&c->theirs, incoming);

    *out = (struct merged){.object = slice_of(NULL, 0), .lsn = c->last_lsn};
    if (rc != 0) {
        coord_count(c, COORD_PEER_CORRUPT, 1);
        return rc;
    }
    out->digest = object_digest(&c->theirs);
    return expected == NULL || slice_equal(*expected, c->theirs.key) ? 0 : -ERR_INVAL;
}

/* Was what came (c->theirs) older than any hint may be? */
static bool is_late(const struct coord *c)
{
    bool tombstone;

    return c->host.late != NULL && c->conf.late_after_ms != 0 &&
           horizon_time(&c->theirs, c->wall_ms, &tombstone) + c->conf.late_after_ms <= c->wall_ms;
}

/* Deletes are taken where the disk is full. */
static int store_merged(struct coord *c, uint32_t partition, const struct position *pos,
                        struct merged *m)
{
    int rc = c->host.store(c->host.arg, partition, pos, m->object, false, &m->lsn);
    bool tombstone = false;

    if (rc == -ERR_DISKFULL && object_open(&c->mine, m->object) == 0)
        horizon_time(&c->mine, c->wall_ms, &tombstone);
    return tombstone ? c->host.store(c->host.arg, partition, pos, m->object, true, &m->lsn) : rc;
}

/* `sender` as in coord_receipt_apply(). */
static int merge_in(struct coord *c, uint32_t partition, const struct position *pos,
                    const struct slice *expected, struct slice incoming, bool repair,
                    const struct asker *sender, struct merged *out)
{
    int rc = open_theirs(c, expected, incoming, out);

    if (rc != 0)
        return rc;
    witness(c, partition, &c->theirs.causal);
    observe(c, &c->theirs);
    rc = repair && object_is_patch(&c->theirs) ? large_patch_arrives(c->large, &c->theirs)
                                               : coord_receipt_arrives(c, partition);
    if (rc == 0)
        rc = merge_with_vnode(c, partition, pos, repair, out);
    if (rc == 0 && out->news && c->mine.id_count + c->theirs.id_count > 0)
        rc = coord_receipt_apply(c, partition, pos, sender, out);
    out->lsn = c->last_lsn;
    if (rc != 0 || !out->news)
        return rc;
    rc = store_merged(c, partition, pos, out);
    if (rc != 0)
        return rc;
    if (out->lsn > c->last_lsn)
        c->last_lsn = out->lsn;
    if (is_late(c))
        c->host.late(c->host.arg, partition);
    return 0;
}

int coord_merge_in(struct coord *c, uint32_t partition, const struct position *pos,
                   const struct slice *expected, struct slice incoming, bool repair,
                   struct merged *out)
{
    return merge_in(c, partition, pos, expected, incoming, repair, NULL, out);
}

int coord_merge_with(struct coord *c, struct slice own, const struct slice *expected,
                     struct slice incoming, struct merged *out)
{
    int rc = open_theirs(c, expected, incoming, out);

    if (rc == 0)
        rc = object_open(&c->mine, own);
    return rc == 0 ? merge_objects(c, own, NULL, out) : rc;
}

/* ---- MERGE */

/* What is not a client's write may be old enough to have been deleted and purged here. */
#define MAY_BE_DEAD (MERGE_REPAIR | MERGE_HANDOFF | MERGE_SHIPPED | MERGE_RELAYED)

void coord_answer_merge(struct coord *c, const struct asker *asker, uint32_t repair, int status)
{
    if (asker->id != 0)
        coord_tell(
            c, asker,
            &(struct msg){
                .kind = MSG_MERGED,
                .u.MERGED = {.request = asker->id, .status = (uint32_t)-status, .repair = repair}});
}

int coord_keep_hint(struct coord *c, uint32_t partition, const struct position *pos,
                    struct slice target)
{
    struct node_id id;
    uint64_t lsn;
    int rc;

    if (target.len != NODE_ID_BYTES)
        return target.len == 0 ? 0 : -ERR_FORMAT;
    if (COORD_BUG(FALLBACK_HINT_FORGOTTEN))
        return 0;
    memcpy(id.b, target.data, NODE_ID_BYTES);
    rc = c->host.hint_add(c->host.arg, partition, &id, pos, &lsn);
    if (rc == 0 && lsn > c->last_lsn)
        c->last_lsn = lsn;
    coord_count(c, rc == 0 ? COORD_HINT : COORD_HINT_FAILED, 1);
    /* Hints are capped, writes are not: the copy counts, and its way home is anti-entropy's. */
    return rc == -ERR_LIMIT ? 0 : rc;
}

/* Only a request's coordinator can use the newer lists: handoff follows its own ring. */
static int refuse_merge(struct coord *c, const struct asker *asker, const struct place *place,
                        const struct msg_MERGE *m)
{
    if (asker->id != 0 && !asker->relay && !(m->flags & MERGE_HANDOFF))
        coord_send_placement(c, asker, asker->id, place);
    return -ERR_STALE;
}

static struct acks *acks_for(struct coord *c, const struct msg_MERGE *m)
{
    return (m->flags & MERGE_SYNCED) != 0 ? &c->syncs : &c->acks;
}

int coord_admit_merge(struct coord *c, const struct asker *asker, const struct place *place,
                      const struct msg_MERGE *m)
{
    uint64_t horizon_ms;
    int rc;

    /* What cannot be answered is not stored either: the coordinator will try again or elsewhere. */
    if (acks_full(acks_for(c, m)))
        return -ERR_BUSY;
    if (asker->relay && (rc = coord_remote_admit(c, place)) != 0)
        return rc;
    if (m->hint.len == 0 && coord_is_outsider(c, place, m->epoch))
        return refuse_merge(c, asker, place, m);
    if (coord_standing(c, place->partition, &horizon_ms) == STANDING_AWAY)
        return -ERR_NOTWHOLE;
    return 0;
}

int coord_confirm_merge(struct coord *c, const struct asker *asker, const struct place *place,
                        const struct msg_MERGE *m, bool is_news)
{
    if (asker->id == 0)
        return 0;
    if (coord_fence_write(c, place, m) != 0)
        return refuse_merge(c, asker, place, m);
    /* An object that was there already may still be on its way to the disk. */
    struct ack ack = {.kind = ACK_MERGE, .asker = *asker, .lsn = c->last_lsn, .repair = m->repair};

    ack.context = ack.old = hold_nothing();
    if (COORD_BUG(MERGED_BEFORE_DURABLE) || (COORD_BUG(KNOWN_IS_DURABLE) && !is_news)) {
        coord_answer_merge(c, asker, m->repair, 0);
        return 0;
    }
    ack_push(c, acks_for(c, m), &ack);
    return 0;
}

/* Merge and queue the answer for when it is durable. */
static int merge(struct coord *c, const struct asker *asker, const struct msg_MERGE *m)
{
    struct place place;
    struct slice key;
    struct merged merged;
    int rc = object_peek_key(m->object, &key);

    if (rc != 0)
        return rc;
    if (!coord_place(c, key, &place))
        return -ERR_UNAVAILABLE;
    if (!place.mine) {
        coord_count(c, COORD_WRONG_WORKER, 1);
        return -ERR_STALE;
    }
    if ((rc = coord_admit_merge(c, asker, &place, m)) != 0)
        return rc;
    rc = merge_in(c, place.partition, &place.pos, NULL, m->object, (m->flags & MAY_BE_DEAD) != 0,
                  asker->relay ? NULL : asker, &merged);
    /* A blocking read repair needs the copy at any size. */
    if (rc == LARGE_LACKS_PAGES &&
        (m->repair != 0 || large_should_pull(c->large, &place.pos, &c->theirs)))
        rc = large_pull_for_merge(c->large, &place.pos, &c->theirs, asker->member, m->flags);
    if (wait_is_for_job(rc) && c->cold.impatient && !(m->flags & MAY_BE_DEAD) && place.rule->sloppy)
        rc = LARGE_LACKS_PAGES;
    if (rc == LARGE_LACKS_PAGES && !(m->flags & MAY_BE_DEAD) && place.rule->sloppy &&
        place.self < place.n)
        return large_note_refusal(c->large, &place.pos, &c->mine, &c->theirs);
    if (rc == LARGE_LACKS_PAGES)
        return (rc = coord_receipt_mark(c, &place)) != 0 ? rc : LARGE_LACKS_PAGES;
    if (rc == -ERR_BUSY && m->flags & MERGE_HANDOFF && object_is_patch(&c->theirs))
        return LARGE_LACKS_PAGES; /* of the key that it patches */
    if (rc == 0 && asker->relay) {
        coord_remote_relay(c, asker, &place, key, &merged);
        return 0;
    }
    if (rc == 0)
        rc = coord_keep_hint(c, place.partition, &place.pos, m->hint);
    if (rc != 0)
        return rc;
    coord_count(c, COORD_MERGE, 1);
    coord_count(c, COORD_MERGE_NEWS, merged.news);
    return coord_confirm_merge(c, asker, &place, m, merged.news);
}

/* A node of protocol 9 may send a delta in place of the object of a MERGE. Its first byte is one that no object has as its format.
 * The replica answers that it lacks the delta's base, and the sender then sends the whole object. */
#define MERGE_DELTA_FORMAT 0x80
#define MERGE_LACKS_BASE   (-ERR_BEHIND)

void coord_serve_merge(struct coord *c, const struct asker *asker, const struct msg_MERGE *m)
{
    bool is_delta = m->object.len > 0 && m->object.data[0] == MERGE_DELTA_FORMAT;
    int rc = m->flags & MERGE_BATCH && !asker->relay ? coord_batch_merge(c, asker, m)
             : is_delta                              ? MERGE_LACKS_BASE
                                                     : merge(c, asker, m);

    if (wait_is_needed(rc) && (rc = coord_cold_merge(c, rc, asker, m)) == 0)
        return;
    if (m->epoch != 0 && c->view != NULL && m->epoch != c->view->epoch)
        coord_count(c, COORD_STALE_EPOCH, 1);
    if (rc != 0)
        coord_answer_merge(c, asker, m->repair, rc);
}

/* ---- READ */

static int refuse_read(struct coord *c, const struct asker *asker, const struct place *place,
                       const struct msg_READ *m)
{
    if (m->request != 0)
        coord_send_placement(c, asker, m->request, place);
    return -ERR_STALE;
}

int coord_read_own(struct coord *c, const struct asker *asker, const struct position *pos,
                   const struct msg_READ *m, struct msg_READ_DONE *out)
{
    struct place place = {.pos = *pos};
    struct slice object;
    enum standing standing;
    uint64_t horizon_ms;
    int rc;

    if (!coord_locate(c, m->key, &place))
        return -ERR_UNAVAILABLE;
    if (!place.mine) {
        coord_count(c, COORD_WRONG_WORKER, 1);
        return -ERR_STALE;
    }
    if (coord_fence_read(c, &place, m) != 0)
        return refuse_read(c, asker, &place, m);
    standing = coord_standing(c, place.partition, &horizon_ms);
    if (standing == STANDING_AWAY)
        return -ERR_NOTWHOLE;
    if (large_is_behind(c->large, &place.pos))
        out->status = -LARGE_LACKS_WRITE;
    if (m->request_id != 0 && (rc = coord_receipt_send(c, asker, &place, m->request_id)) != 0)
        return rc;
    uint64_t refused_time;

    if ((rc = coord_receipt_load_marker(c, &place, &refused_time)) != 0)
        return rc;
    rc = m->flags & READ_SUMMARY ? coord_cold_load_summary(c, &place, m->key, &object)
                                 : coord_cold_load(c, place.partition, &place.pos, m->key, &object);
    if (rc == -ERR_NOTFOUND && coord_is_outsider(c, &place, m->epoch))
        return refuse_read(c, asker, &place, m);
    if (rc == -ERR_NOTFOUND && standing == STANDING_MISSING && place.self < place.n)
        return -ERR_NOTWHOLE;
    if (rc == 0)
        rc = object_summary_open_either(&c->mine, object);
    if (refused_time > (rc == 0 ? c->mine.causal.time : 0))
        out->status = -LARGE_LACKS_PAGES;
    if (rc == -ERR_NOTFOUND)
        return 0;
    if (rc == -ERR_CORRUPT)
        coord_count(c, COORD_LOCAL_CORRUPT, 1);
    if (rc != 0)
        return rc;
    out->digest = object_digest(&c->mine);
    if ((m->flags & READ_DIGEST) == 0)
        out->object = object;
    return 0;
}

/* Answer when all that is here now is on disk. 1: that is the case, or there will never be room for the answer until
 * then. */
static int answer_durable(struct coord *c, const struct asker *asker, const struct msg_READ_DONE *m)
{
    struct ack ack = {.kind = ACK_READ, .asker = *asker, .lsn = c->last_lsn, .digest = m->digest};
    uint32_t blocks = hold_blocks(m->object.len);

    if (c->last_lsn <= c->acks.done || m->digest == 0 || blocks > c->holds.count / 2 ||
        COORD_BUG(SHOWN_BEFORE_DURABLE))
        return 1;
    if (acks_full(&c->acks) || blocks > c->holds.free)
        return -ERR_BUSY;
    ack.status = (uint8_t)m->status;
    ack.context = hold_nothing();
    ack.old = hold_keep(&c->holds, m->object);
    ack_push(c, &c->acks, &ack);
    return 0;
}

void coord_serve_read(struct coord *c, const struct asker *asker, const struct msg_READ *m)
{
    struct msg answer = {.kind = MSG_READ_DONE, .u.READ_DONE = {.request = m->request}};
    const struct position pos = position_of(m->key);
    int rc = coord_read_own(c, asker, &pos, m, &answer.u.READ_DONE);

    if (m->flags & READ_WARNS)
        coord_order_warn(c, &pos);
    if (rc == -ERR_COLD &&
        (rc = coord_cold_defer(c, rc, asker, &(struct cold){.kind = COLD_READ, .read = *m},
                               coord_deadline(c, 0))) == 0)
        return;
    if (m->epoch != 0 && c->view != NULL && m->epoch != c->view->epoch)
        coord_count(c, COORD_STALE_EPOCH, 1);
    coord_count(c, COORD_READ, 1);
    if (rc == 0 && (m->flags & READ_DURABLE) != 0) {
        rc = answer_durable(c, asker, &answer.u.READ_DONE);
        if (rc == 0)
            return;
    }
    if (rc < 0)
        answer.u.READ_DONE = (struct msg_READ_DONE){.request = m->request, .status = (uint32_t)-rc};
    coord_tell(c, asker, &answer);
}

/* What anti-entropy asks of a worker. See coord_repair.h. Runs in workers and in the simulator. */
#include "core/available/antientropy/coord_repair.h"

#include "base/check.h"
#include "base/err.h"
#include "base/varint.h"
#include "core/available/antientropy/exchange.h"
#include "core/available/coord/coord_event.h"
#include "core/available/coord/coord_impl.h"
#include "core/available/large/large.h"
#include "core/available/object/object_patch.h"
#include "core/planted.h"

/* The request at hand. */
struct job {
    struct coord *c;
    uint32_t partition;
    uint32_t done; /* positions or objects whose results are in `out` */
    struct buf *out;
    uint64_t lsn; /* what has been merged is durable from there on */
};

static struct slice out_from(const struct job *job, size_t at)
{
    return slice_of(buf_head(job->out) + at, buf_len(job->out) - at);
}

/* The next record of `size` bytes that begins with a position: 1, 0 at the end, -ERR_FORMAT if the
 * positions are not ascending or not of the partition. */
static int next_record(const struct job *job, struct slice bytes, size_t size, size_t *at,
                       struct position *pos)
{
    if (*at == bytes.len)
        return 0;
    if (bytes.len - *at < size)
        return -ERR_FORMAT;
    memcpy(pos->b, bytes.data + *at, POSITION_BYTES);
    if (position_partition(pos, job->c->view->q_bits) != job->partition ||
        (*at > 0 && memcmp(bytes.data + *at - size, pos->b, POSITION_BYTES) >= 0))
        return -ERR_FORMAT;
    *at += size;
    return 1;
}

/* The object at a position, opened into c->mine. -ERR_NOTFOUND also if it is damaged: the vnode knows. */
static int load_at(const struct job *job, const struct position *pos, struct slice *object)
{
    struct coord *c = job->c;
    int rc = c->host.load_at(c->host.arg, job->partition, pos, object, &c->last_lsn);

    if (rc == 0)
        rc = object_open(&c->mine, *object);
    if (rc == -ERR_CORRUPT)
        coord_count(c, COORD_LOCAL_CORRUPT, 1);
    return rc == -ERR_CORRUPT ? -ERR_NOTFOUND : rc;
}

static int look(struct job *job, const struct repair_LOOK *m, struct repair_LOOKED *answer)
{
    struct position pos = {{0}};
    struct slice object;
    size_t at = (size_t)job->done * POSITION_BYTES;
    int rc;

    while ((rc = next_record(job, m->positions, POSITION_BYTES, &at, &pos)) == 1) {
        struct exchange_entry e = {.pos = pos};
        uint8_t bytes[REPAIR_ENTRY_BYTES];
        bool tombstone = false;

        rc = load_at(job, &pos, &object);
        if (rc == 0) {
            e.digest = object_digest(&job->c->mine);
            e.time_ms = horizon_time(&job->c->mine, job->c->wall_ms, &tombstone);
            e.flags = tombstone ? ENTRY_TOMBSTONE : 0;
            /* Its age does not show that a patch is dead. The peer's worker must judge it by its key. */
            if (object_is_patch(&job->c->mine))
                e.time_ms = job->c->wall_ms;
        } else if (rc != -ERR_NOTFOUND) {
            return rc;
        }
        exchange_entry_encode(&e, bytes);
        rc = buf_append(job->out, bytes, sizeof bytes);
        if (rc != 0)
            return rc;
        job->done++;
    }
    answer->entries = out_from(job, 0);
    return rc;
}

static int fetch(struct job *job, const struct repair_FETCH *m, struct repair_FETCHED *answer)
{
    struct position pos = {{0}};
    struct slice object;
    size_t at = (size_t)job->done * POSITION_BYTES;
    int rc = 0;

    while (job->done == 0 || buf_len(job->out) < m->max_bytes) {
        rc = next_record(job, m->positions, POSITION_BYTES, &at, &pos);
        if (rc != 1)
            break;
        rc = load_at(job, &pos, &object);
        if (rc == 0)
            rc = buf_append(job->out, object.data, object.len);
        if (rc != 0 && rc != -ERR_NOTFOUND)
            return rc;
        job->done++;
    }
    answer->done = job->done;
    answer->objects = out_from(job, 0);
    return rc < 0 && rc != -ERR_NOTFOUND ? rc : 0;
}

static uint16_t source_of(const struct coord *c, const struct repair_MERGE *m)
{
    return m->source.len == NODE_ID_BYTES
               ? ring_find_anywhere(c->view, (const struct node_id *)m->source.data)
               : RING_NO_OWNER;
}

/* Has the merge of c->theirs ended with `rc` because of a large collection's background work? */
static bool waits_for_pages(const struct coord *c, int rc)
{
    if (rc == -ERR_BUSY)
        return object_is_patch(&c->theirs) || object_mergeable_is_paged(&c->theirs);
    return rc == LARGE_LACKS_PAGES || wait_is_for_job(rc);
}

static uint8_t outcome_of_wait(const struct coord *c, const struct position *pos)
{
    switch (large_pull_outlook(c->large, pos)) {
    case LARGE_ENDS_SOON:
        return REPAIR_TOOK_PENDING;
    case LARGE_TAKES_LONG:
        return REPAIR_TOOK_DEFERRED;
    case LARGE_HAS_FAILED:
        break;
    }
    return REPAIR_TOOK_FAILED;
}

static int merge_one(struct job *job, const struct repair_MERGE *m, struct slice object,
                     uint8_t *took, bool *full)
{
    struct coord *c = job->c;
    struct merged merged;
    struct place place;
    struct slice key;
    int rc = object_peek_key(object, &key);

    if (rc != 0)
        return -ERR_FORMAT;
    if (!coord_place(c, key, &place) || !place.mine)
        return -ERR_STALE;
    if (place.partition != job->partition)
        return -ERR_FORMAT;
    rc = coord_merge_in(c, place.partition, &place.pos, NULL, object, true, &merged);
    if (rc == LARGE_LACKS_PAGES)
        rc = large_pull(c->large, &place.pos, &c->theirs, source_of(c, m), 0);
    if (waits_for_pages(c, rc)) {
        *took = outcome_of_wait(c, &place.pos);
        return 0;
    }
    if (rc == -ERR_COLD)
        return *full ? -ERR_DISKFULL : rc;
    if (rc == -ERR_CORRUPT || rc == -ERR_VERSION || rc == -ERR_INVAL)
        return -ERR_FORMAT;
    *full |= rc == -ERR_DISKFULL;
    if (rc == 0 && merged.lsn > job->lsn)
        job->lsn = merged.lsn;
    merged.news |= (m->flags & REPAIR_RETRY) != 0; /* the pull has merged it */
    /* Such a sender takes no newer version back, so it would keep a purged one of a key that has been created again. */
    merged.dead |= merged.all_purged && m->flags & REPAIR_FROM_SURPLUS;
    *took = rc != 0       ? REPAIR_TOOK_FAILED
            : merged.dead ? REPAIR_TOOK_DEAD
            : merged.news ? REPAIR_TOOK_NEWS
                          : REPAIR_TOOK_SAME;
    coord_count(c, COORD_MERGE, 1);
    coord_count(c, COORD_MERGE_NEWS, merged.news && rc == 0);
    if (rc != 0 || merged.dead || !(m->flags & REPAIR_WANT_WHOLE) ||
        slice_equal(merged.object, object))
        return 0;
    return buf_append(job->out, merged.object.data, merged.object.len);
}

static int merge(struct job *job, const struct repair_MERGE *m, struct repair_MERGED *answer)
{
    struct slice rest = m->objects, object;
    size_t count = 0;
    bool full = false;

    while (rest.len > 0) {
        if (!object_cut(&rest, &object))
            return -ERR_FORMAT;
        if (++count > COORD_REPAIR_MAX)
            return -ERR_LIMIT;
    }
    if (buf_reserve(job->out, count + 1) == NULL)
        return -ERR_NOMEM;
    if (job->done == 0)
        buf_filled(job->out, count);
    rest = m->objects;
    for (size_t i = 0; i < count; i++) {
        uint8_t took = REPAIR_TOOK_FAILED;

        ASSERT(object_cut(&rest, &object));
        if (i < job->done)
            continue;
        int rc = merge_one(job, m, object, &took, &full);

        if (rc != 0)
            return rc;
        buf_head(job->out)[job->done++] = took;
    }
    /* Whoever sends them is not to go on: it would send all that it has, again and again. */
    if (full)
        return -ERR_DISKFULL;
    answer->took = slice_of(buf_head(job->out), count);
    answer->objects = out_from(job, count);
    return 0;
}

/* Values that nobody has asked to be deleted here: people may want to see them. */
static bool is_worth_keeping(const struct object *o, uint64_t now_ms)
{
    bool tombstone;

    horizon_time(o, now_ms, &tombstone);
    return !tombstone;
}

static int drop_one(struct job *job, const struct position *pos, uint64_t digest, uint8_t *took)
{
    struct coord *c = job->c;
    struct slice object;
    uint64_t lsn;
    int rc = load_at(job, pos, &object);

    if (rc == -ERR_NOTFOUND) {
        *took = REPAIR_TOOK_SAME;
        return 0;
    }
    if (rc != 0)
        return rc;
    *took = REPAIR_TOOK_FAILED;
    if (object_digest(&c->mine) != digest)
        return 0;
    if (c->host.set_aside != NULL && is_worth_keeping(&c->mine, c->wall_ms))
        c->host.set_aside(c->host.arg, object);
    if (c->host.drop(c->host.arg, job->partition, pos, c->mine.key, &lsn) != 0)
        return 0;
    *took = REPAIR_TOOK_NEWS;
    if (lsn > c->last_lsn)
        c->last_lsn = lsn;
    coord_count(c, COORD_DROPPED, 1);
    return 0;
}

static int drop(struct job *job, const struct repair_DROP *m, struct repair_DROPPED *answer)
{
    struct position pos = {{0}};
    size_t at = (size_t)job->done * REPAIR_DROP_BYTES;
    int rc;

    while ((rc = next_record(job, m->drops, REPAIR_DROP_BYTES, &at, &pos)) == 1) {
        uint64_t digest = load_le64(m->drops.data + at - 8);
        uint8_t took;

        rc = drop_one(job, &pos, digest, &took);
        if (rc == 0)
            rc = buf_append(job->out, &took, 1);
        if (rc != 0)
            return rc;
        job->done++;
    }
    answer->took = out_from(job, 0);
    return rc;
}

void coord_repair_review_append(struct coord *c, struct row_batch rows, uint8_t *left_out)
{
    struct stored_value value;
    struct slice key;

    for (; large_has_updates(c->large) && row_batch_next(&rows, &key, &value); left_out++)
        *left_out |= large_has_update_at(c->large, (const struct position *)key.data);
}

/* Does this worker have the partition? */
static int check_partition(const struct job *job)
{
    const struct coord *c = job->c;

    if (c->view == NULL || c->view->epoch == 0)
        return -ERR_UNAVAILABLE;
    if (job->partition >> c->view->q_bits != 0)
        return -ERR_FORMAT;
    return c->view->self != RING_NO_OWNER &&
                   coord_worker_at(c, c->view->self, job->partition) == c->worker
               ? 0
               : -ERR_STALE;
}

#define CARRY_OUT(asked, told, function)                                                           \
    case REPAIR_##asked: {                                                                         \
        struct repair_##told *a = &answer->u.told;                                                 \
                                                                                                   \
        answer->kind = REPAIR_##told;                                                              \
        *a = (struct repair_##told){.request = m->u.asked.request};                                \
        job.partition = m->u.asked.partition;                                                      \
        rc = check_partition(&job);                                                                \
                                                                                                   \
        if (rc == 0)                                                                               \
            rc = function(&job, &m->u.asked, a);                                                   \
        if (rc != 0)                                                                               \
            *a = (struct repair_##told){.request = m->u.asked.request, .status = (uint32_t)-rc};   \
        break;                                                                                     \
    }

int coord_repair(struct coord *c, const struct repair *m, uint32_t *done, struct buf *out,
                 struct repair *answer, uint64_t *lsn, uint64_t now_us, uint64_t wall_ms)
{
    struct job job = {.c = c, .done = *done, .out = out, .lsn = *done > 0 ? c->last_lsn : 0};
    int rc;

    coord_enter(c, now_us, wall_ms);
    if (*done == 0)
        buf_clear(out);
    switch (m->kind) {
        CARRY_OUT(LOOK, LOOKED, look)
        CARRY_OUT(FETCH, FETCHED, fetch)
        CARRY_OUT(MERGE, MERGED, merge)
        CARRY_OUT(DROP, DROPPED, drop)
    default:
        UNREACHABLE();
    }
    *lsn = m->kind == REPAIR_MERGE ? job.lsn : c->last_lsn;
    if (COORD_BUG(AGREED_BEFORE_DURABLE))
        *lsn = 0;
    *done = rc == -ERR_COLD ? job.done : 0;
    return rc == -ERR_COLD ? rc : 0;
}

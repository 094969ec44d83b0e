/* Hinted handoff in a worker: what core/available/handoff/handoff.c asks for, done with the store and the links; the
 * count of hints, their caps and their age. Runs in a worker; adds no rule of delivery of its own. */
#include "workers/available/replica/handoff_host.h"

#include "base/check.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "base/rand.h"
#include "core/available/handoff/handoff.h"
#include "core/available/object/object.h"
#include "core/ring/datacenter.h"
#include "shm/pace.h"
#include "store/lmdb/residency.h"
#include "workers/available/replica/cold_job.h"
#include "workers/available/replica/coord_host.h"
#include "workers/available/replica/hint_log.h"
#include "workers/available/replica/hint_strays.h"
#include "workers/available/replica/hint_targets.h"
#include "workers/available/replica/ship_backlog.h"
#include "workers/available/replica/unhinted.h"
#include "workers/worker.h"

#include <stdlib.h>
#include <string.h>

enum {
    TIMEOUT_MS = 2000,
    REMOTE_TIMEOUT_MS = 10000, /* a link that fails says so sooner */
    IDLE_MS = 500,
    BATCH = 256,         /* hints taken from the store at once */
    CENSUS_STEPS = 1024, /* pairs looked at, or batches counted, in one turn */
    CENSUS_PAUSE_US = 1000,
    SAMPLE_BYTES = 1 << 20, /* see count_batch() */
    RECOUNT_US = 30000000,  /* after the count has skipped a page that could not be read */
    SCAN_AHEAD = 32,        /* pages of hints */
    SWEEP_PAIRS = 4096,     /* looked at in one call */
    SWEEP_BATCHES = 8,      /* read in one call */
    PACE_US = 500000, /* between looks at how long clients wait: one worker has too few in 100 ms */
    YIELDS = 8        /* one part in so many of the rate goes while clients have to wait */
};

/* A place in the walk over all pairs of target and partition. */
struct place {
    uint16_t target;
    uint32_t partition;
    struct position cursor;
};

struct handoff_state {
    struct hint_table table;
    struct hint_strays strays;
    uint64_t strays_dropped;
    struct node_id ids[LIMIT_MEMBERS]; /* whom the members in the table are */
    uint16_t id_count;
    struct handoff *handoff;
    struct coord_host links; /* send and reachable */
    struct object object;    /* scratch */
    uint64_t due_us;
    struct pace pace;
    uint64_t paced_us;  /* when last looked at */
    struct hist before; /* requests, when last looked at */
    uint64_t sent;      /* objects, likewise */
    /* Hints before this place are in the table, those behind it are not yet. */
    struct place census;
    struct place sweep;
    uint64_t sweep_oldest_ms;  /* of the pair that the sweep is in */
    uint64_t round_oldest_ms;  /* of all pairs met in this round of the sweep; 0: none */
    uint64_t oldest_ms;        /* of the last round */
    uint64_t overflowed_in_ms; /* when an overflow was last logged */
    uint64_t dropped_seen;     /* hints overflowed or expired, when last published */
    struct hint_log log;
    struct unhinted unhinted;
    struct ship_backlog sites[HINT_SITES];
    struct cold_job delivery_job; /* the count too, which comes first */
    struct cold_job sweep_job;
    uint64_t recount_us; /* 0: never */
    /* A batch of hints. */
    uint32_t count;
    struct position pos[BATCH];
    uint64_t time_ms[BATCH];
};

static void take_hint(void *arg, const struct position *pos, uint64_t time_ms)
{
    struct handoff_state *st = arg;

    ASSERT(st->count < BATCH);
    st->pos[st->count] = *pos;
    st->time_ms[st->count++] = time_ms;
}

/* The next hints of a pair into st->pos. 1: these are the last, 0, or an error. Only within a job. */
static int read_batch(struct worker *w, struct place *p, uint32_t max)
{
    struct handoff_state *st = w->handoff;
    struct node_id id = id_of(w, p->target);

    st->count = 0;
    if (store_vnode_id(w->store, p->partition) == 0)
        return 1;
    residency_defer(SCAN_AHEAD);
    int rc = store_hint_scan(w->store, p->partition, id.b, &p->cursor, max, take_hint, st);

    residency_defer(0);
    if (rc == -ERR_COLD && st->count > 0) {
        p->cursor = st->pos[0];
        st->count = 0;
    }
    return rc;
}

static void next_pair(const struct worker *w, struct place *p)
{
    memset(&p->cursor, 0, sizeof p->cursor);
    if (++p->partition >= w->handoff->table.partitions) {
        p->partition = 0;
        p->target++;
    }
}

/* ---- counting after a start ---- */

static bool is_counted(const struct handoff_state *st, uint16_t target, uint32_t partition,
                       const struct position *pos)
{
    const struct place *c = &st->census;

    if (target != c->target)
        return target < c->target;
    if (partition != c->partition)
        return partition < c->partition;
    return position_compare(pos, &c->cursor) < 0;
}

void handoff_host_recount(struct worker *w)
{
    struct handoff_state *st = w->handoff;

    hint_table_free(&st->table);
    st->recount_us = 0;
    unhinted_note_all(&st->unhinted); /* the target of a hint may be gone */
    memset(st->log.backlog, 0, sizeof st->log.backlog);
    memset(&st->census, 0, sizeof st->census);
    memset(&st->sweep, 0, sizeof st->sweep);
    st->sweep_oldest_ms = UINT64_MAX;
    st->round_oldest_ms = st->oldest_ms = 0;
    hint_strays_look(&st->strays);
    ship_backlog_reset(st->sites);
}

/* What is on disk is kept by the id of its target, what is in the table by its index in the view. When another node
 * has taken an index, that of one whose disk was replaced, say, the table is wrong: count anew. What is owed to an id
 * that is gone is not found by that any more, and not counted. */
static void follow_ids(struct worker *w)
{
    struct handoff_state *st = w->handoff;
    const struct ring_view *v = &w->view;
    bool had_sites = st->sites[0].datacenter != 0;
    bool same = !ship_backlog_follow(st->sites, v) && v->member_count >= st->id_count;

    /* The last writes of a data centre that is gone may have reached only some primaries of a key. */
    if (had_sites && v->remote_datacenters == 0)
        w->on_missed_writes(w);
    for (uint16_t i = 0; i < st->id_count && same; i++)
        same = node_id_equal(&st->ids[i], &v->members[i].id);
    st->id_count = v->member_count;
    for (uint16_t i = 0; i < v->member_count; i++)
        st->ids[i] = v->members[i].id;
    if (!same)
        handoff_host_recount(w);
}

static bool census_done(const struct worker *w)
{
    return w->view.epoch == 0 || w->handoff->census.target >= target_count(w);
}

/* Count the first hints of the batch, and return their number: 0 if it waits for the disk. The cap needs only an
 * estimate, so the first object's size stands for the others, up to SAMPLE_BYTES in all. */
static uint32_t count_batch(struct worker *w)
{
    struct handoff_state *st = w->handoff;
    struct place *c = &st->census;
    const struct hint_pair *pair = hint_table_pair(&st->table, c->target, c->partition);
    uint64_t oldest = UINT64_MAX, size = pair != NULL ? pair->bytes / pair->count : 0;
    struct slice object;
    int rc = store_get_at(w->store, c->partition, &st->pos[0], &object);

    if (rc == 0)
        size = object.len;
    else if (rc == -ERR_COLD && (pair == NULL || size * st->count > SAMPLE_BYTES))
        return 0;
    uint32_t count = (uint32_t)min_u64(st->count, 1 + SAMPLE_BYTES / max_u64(size, 1));

    for (uint32_t i = 0; i < count; i++)
        oldest = min_u64(oldest, st->time_ms[i]);
    if (hint_table_add(&st->table, c->target, c->partition, count, size * count, oldest) != 0)
        log_error("out of memory while counting the hints for %s", name_of(w, c->target));
    if (is_site(c->target))
        handoff_rescan(st->handoff, st->sites[c->target].datacenter,
                       ship_backlog_hint_ms(&st->sites[c->target], w, oldest));
    return count;
}

/* Count a bounded piece. */
static void census_turn(struct worker *w)
{
    struct handoff_state *st = w->handoff;

    for (uint32_t steps = 0; steps < CENSUS_STEPS && !census_done(w); steps++) {
        bool mine = ring_worker_of(st->census.partition, w->workers) == w->index &&
                    may_be_owed(w, st->census.target);
        int rc = mine ? read_batch(w, &st->census, BATCH) : 1;

        if (rc == -ERR_COLD)
            return;
        if (rc == -ERR_IO)
            st->recount_us = w->engine.now_us + RECOUNT_US;
        if (rc < 0) {
            log_error("cannot read the hints of partition %u: %s", st->census.partition,
                      err_text(rc));
            st->count = 0;
        }
        if (mine && st->count > 0) {
            uint32_t counted = count_batch(w);

            if (counted < st->count) {
                st->census.cursor = st->pos[counted];
                rc = 0;
            }
            if (counted == 0)
                return;
            steps += st->count / 8;
        }
        if (rc != 0)
            next_pair(w, &st->census);
    }
    if (census_done(w) && st->table.count > 0)
        log_info("hinted handoff: found %llu hint%s to deliver",
                 (unsigned long long)st->table.count, st->table.count == 1 ? "" : "s");
}

/* ---- what handoff asks for ---- */

static int host_send(void *arg, uint16_t member, uint16_t worker, const struct msg *m)
{
    struct worker *w = arg;

    return w->handoff->links.send(w, member, worker, m);
}

static bool host_reachable(void *arg, uint16_t member, uint16_t worker)
{
    struct worker *w = arg;

    return w->handoff->links.reachable(w, member, worker);
}

static uint64_t host_saturated_us(void *arg, uint16_t member, uint16_t worker)
{
    return link_set_saturated_us(((struct worker *)arg)->links, member, worker);
}

static bool host_away(void *arg, uint32_t partition)
{
    struct worker *w = arg;
    uint64_t horizon_ms;

    return store_standing(w->store, partition, &horizon_ms) == STANDING_AWAY;
}

static bool is_too_old(const struct worker *w, uint64_t time_ms)
{
    return time_ms + w->conf.limits.hint_age_ms < w->engine.wall_ms;
}

static uint64_t stray_age_ms(const struct worker *w)
{
    uint64_t age_ms = w->conf.limits.hint_age_ms;

    return age_ms < HINT_STRAY_MS ? age_ms : HINT_STRAY_MS;
}

static bool host_owes(void *arg, uint32_t partition, const struct node_id *id)
{
    struct worker *w = arg;
    uint16_t target = find_target(w, id);
    const struct hint_pair *pair =
        target != NO_TARGET ? hint_table_pair(&w->handoff->table, target, partition) : NULL;

    /* Where some are too old, the sweep goes first. */
    bool held_back = pair != NULL && is_too_old(w, pair->oldest_ms);

    if (held_back && is_site(target))
        w->handoff->sites[target].held_back = true;
    return pair != NULL && !held_back;
}

/* Remove one hint that exists. false: the store is too busy to take that in. */
static bool drop(struct worker *w, uint16_t target, uint32_t partition, const struct position *pos)
{
    struct handoff_state *st = w->handoff;

    if (store_hint_remove(w->store, partition, id_of(w, target).b, pos) != 0)
        return false;
    if (is_counted(st, target, partition, pos) &&
        hint_table_pair(&st->table, target, partition) != NULL)
        hint_table_remove(&st->table, target, partition);
    return true;
}

/* The store drops damaged hints, and those of a vnode that it replaces, without telling the table. They would stay
 * pending, so a pair is cleared when the store has no hint for it. Returns as read_batch(). */
static int forget_lost(struct worker *w, uint16_t target, uint32_t partition)
{
    struct handoff_state *st = w->handoff;
    struct place start = {.target = target, .partition = partition};
    const struct hint_pair *pair = hint_table_pair(&st->table, target, partition);
    int rc = pair != NULL ? read_batch(w, &start, 1) : 0;

    if (rc != 1 || st->count > 0)
        return rc;
    if (is_site(target) && pair->count > pair->unverified)
        ship_backlog_reset(st->sites);
    else if (pair->count > pair->unverified)
        unhinted_note(&st->unhinted, partition);
    st->strays_dropped += pair->count - pair->unverified;
    while (pair->count > 0)
        hint_table_remove(&st->table, target, partition);
    return rc;
}

/* Writes and acknowledgements do not wait for the row of a hint. Without it they leave the count as high as it may be, and
 * verify_count() corrects it. */
static int peek_hint(struct worker *w, uint32_t partition, const struct node_id *id,
                     const struct position *pos, uint64_t *time_ms)
{
    struct residency_mode mode = residency_begin_peek();
    int rc = store_hint_get(w->store, partition, id->b, pos, time_ms);

    residency_end_peek(mode);
    return rc == -ERR_IO ? -ERR_COLD : rc;
}

/* Count a pair again once it may fit in one batch. Returns as read_batch(). */
static int verify_count(struct worker *w, uint16_t target, uint32_t partition)
{
    struct handoff_state *st = w->handoff;
    struct place start = {.target = target, .partition = partition};
    struct hint_pair *pair = hint_table_pair(&st->table, target, partition);

    if (pair == NULL || pair->unverified == 0 || pair->count - pair->unverified >= BATCH)
        return 0;
    int rc = read_batch(w, &start, BATCH);

    if (rc < 0)
        return rc;
    pair->unverified =
        (uint32_t)min_u64(pair->unverified, pair->count - min_u64(pair->count, st->count));
    while (rc == 1 && pair->unverified > 0) {
        pair->unverified--;
        hint_table_remove(&st->table, target, partition);
    }
    return rc;
}

static int host_scan(void *arg, uint32_t partition, const struct node_id *target,
                     struct position *cursor, uint32_t max, struct position *out)
{
    struct worker *w = arg;
    struct handoff_state *st = w->handoff;
    struct place place = {find_target(w, target), partition, *cursor};

    max = max < BATCH ? max : BATCH;
    if (st->delivery_job.waiting)
        return -ERR_COLD;
    int rc = read_batch(w, &place, max);

    *cursor = place.cursor;
    if (rc < 0)
        return rc;
    memcpy(out, st->pos, st->count * sizeof *out);
    if (st->count > 0)
        return (int)st->count;
    return forget_lost(w, place.target, partition) == -ERR_COLD ? -ERR_COLD : 0;
}

static bool host_probe(void *arg, uint32_t partition, const struct position *pos)
{
    return cold_job_probe(&((struct worker *)arg)->handoff->delivery_job, partition, pos);
}

static int host_load(void *arg, uint32_t partition, const struct position *pos,
                     struct slice *object, uint64_t *digest)
{
    struct worker *w = arg;
    struct handoff_state *st = w->handoff;

    residency_defer(0);
    int rc = store_get_at(w->store, partition, pos, object);

    if (rc == 0)
        rc = object_open(&st->object, *object);
    if (rc == 0)
        *digest = object_digest(&st->object);
    if (rc == -ERR_CORRUPT || rc == -ERR_NOTFOUND) /* its hint is removed undelivered */
        ship_backlog_reset(st->sites);
    return rc;
}

static void host_remove(void *arg, uint32_t partition, const struct node_id *id,
                        const struct position *pos)
{
    struct worker *w = arg;
    uint16_t target = find_target(w, id);
    uint64_t time_ms;
    int rc = target == NO_TARGET ? -ERR_NOTFOUND : peek_hint(w, partition, id, pos, &time_ms);

    /* It may have grown too old while its object was on its way. */
    if (rc != 0 && rc != -ERR_COLD)
        return;
    if (!is_site(target) && !ring_keeps(&w->ring_index, partition, target - HINT_SITES))
        unhinted_note(&w->handoff->unhinted, partition); /* it was not delivered */
    if (rc == -ERR_COLD)
        hint_table_note_unverified(&w->handoff->table, target, partition);
    if (rc == 0 ? drop(w, target, partition, pos)
                : store_hint_remove(w->store, partition, id->b, pos) == 0)
        w->handoff->log.backlog[target].delivered++;
    else if (is_site(target))
        handoff_rescan(w->handoff->handoff, handoff_datacenter_of(id), 0);
}

/* ---- new hints ---- */

struct new_hint {
    uint32_t partition;
    struct node_id id;
    const struct position *pos;
    uint64_t bytes; /* of the object; 0: it is in the store */
    bool shrinks;
};

static void tell_overflow(struct worker *w, uint16_t target)
{
    struct handoff_state *st = w->handoff;

    if (is_site(target)) {
        ship_backlog_drop(&st->sites[target], w, w->engine.wall_ms, "hint_bytes");
        return;
    }
    if (w->engine.wall_ms < st->overflowed_in_ms + 60000)
        return;
    st->overflowed_in_ms = w->engine.wall_ms;
    log_warn("hints for %s have reached limits.hint_bytes: further hints are dropped, and "
             "anti-entropy will repair those writes",
             name_of(w, target));
}

static void wake_for(struct worker *w, uint16_t member, uint32_t partition)
{
    if (!host_reachable(w, member, ring_worker_of(partition, w->view.members[member].workers)))
        return;
    handoff_wake(w->handoff->handoff);
    w->handoff->due_us = 0;
}

/* An object that is not in memory counts as an average one. */
static uint64_t object_bytes(struct worker *w, const struct new_hint *h)
{
    const struct hint_table *table = &w->handoff->table;
    struct slice object;

    if (h->bytes != 0)
        return h->bytes;
    struct residency_mode mode = residency_begin_peek();
    int rc = store_get_at(w->store, h->partition, h->pos, &object);

    residency_end_peek(mode);
    return rc == 0 ? object.len : rc == -ERR_COLD ? table->bytes / max_u64(table->count, 1) : 0;
}

static int keep(struct worker *w, uint16_t target, const struct new_hint *h, uint64_t *lsn)
{
    struct handoff_state *st = w->handoff;
    uint64_t now_ms = w->engine.wall_ms, since_ms;
    int found = peek_hint(w, h->partition, &h->id, h->pos, &since_ms);
    bool there = found == 0;

    /* The hint stands for whatever the object has become; only its age may want renewing. */
    if (there && since_ms + w->conf.limits.hint_age_ms / 8 > now_ms) {
        *lsn = 0;
        return 0;
    }
    uint64_t bytes = there ? 0 : object_bytes(w, h);

    if (!there && target != NO_TARGET &&
        st->table.targets[target].bytes + bytes > w->conf.limits.hint_bytes_bytes / w->workers) {
        tell_overflow(w, target);
        return -ERR_LIMIT;
    }
    int rc = (h->shrinks ? store_hint_add_for_delete
                         : store_hint_add)(w->store, h->partition, h->id.b, h->pos, now_ms, lsn);

    if (rc == 0 && target == NO_TARGET)
        hint_strays_expect(&st->strays, now_ms + stray_age_ms(w));
    if (rc != 0 || there || target == NO_TARGET || !is_counted(st, target, h->partition, h->pos))
        return rc;
    /* A hint that cannot be counted is there all the same and is found by the next start. */
    if (hint_table_add(&st->table, target, h->partition, 1, bytes, now_ms) != 0)
        log_error("out of memory while counting the hints for %s", name_of(w, target));
    else if (!is_site(target))
        wake_for(w, target - HINT_SITES, h->partition);
    if (found == -ERR_COLD)
        hint_table_note_unverified(&st->table, target, h->partition);
    return 0;
}

static int add(struct worker *w, const struct new_hint *h, uint64_t *lsn)
{
    struct handoff_state *st = w->handoff;
    uint16_t target = find_target(w, &h->id);
    int rc = keep(w, target, h, lsn);

    if (!is_site(target) && (rc != 0 || target == NO_TARGET))
        unhinted_note(&st->unhinted, h->partition);
    if (is_site(target))
        ship_backlog_add(&st->sites[target], w, (uint8_t)(target + 1));
    if (rc == 0 && is_site(target)) {
        handoff_enqueue(st->handoff, st->sites[target].datacenter, h->pos, ship_backlog_now_ms(w));
        st->due_us = 0;
    }
    return rc;
}

int handoff_host_add(struct worker *w, uint32_t partition, const struct node_id *target,
                     const struct position *pos, uint64_t *lsn)
{
    return add(w, &(struct new_hint){.partition = partition, .id = *target, .pos = pos}, lsn);
}

int handoff_host_add_remote(struct worker *w, uint32_t partition, uint64_t datacenter,
                            const struct position *pos, size_t bytes, bool shrinks)
{
    struct new_hint hint = {partition, handoff_target_of(datacenter), pos, bytes, shrinks};
    uint64_t lsn;

    return add(w, &hint, &lsn);
}

/* ---- age ---- */

static void note_expired(struct worker *w, uint16_t target, uint64_t time_ms)
{
    if (is_site(target)) {
        ship_backlog_drop(&w->handoff->sites[target], w, time_ms, "hint_age");
        return;
    }
    worker_seg_count(&w->seg, CTR_hints_expired, 1);
    w->handoff->log.backlog[target].expired++;
    unhinted_note(&w->handoff->unhinted, w->handoff->sweep.partition);
}

/* One batch of the pair that the sweep is in. 1: the pair is done, 0, or -ERR_COLD. */
static int sweep_batch(struct worker *w)
{
    struct handoff_state *st = w->handoff;
    struct place *s = &st->sweep;

    if (verify_count(w, s->target, s->partition) == -ERR_COLD)
        return -ERR_COLD;
    struct hint_pair *pair = hint_table_pair(&st->table, s->target, s->partition);

    if (pair == NULL)
        return 1;
    if (!is_too_old(w, pair->oldest_ms))
        return 1;
    int rc = read_batch(w, s, BATCH);

    if (rc == -ERR_COLD)
        return rc;
    for (uint32_t i = 0; rc >= 0 && i < st->count; i++) {
        if (!is_too_old(w, st->time_ms[i])) {
            if (st->time_ms[i] < st->sweep_oldest_ms)
                st->sweep_oldest_ms = st->time_ms[i];
        } else if (drop(w, s->target, s->partition, &st->pos[i])) {
            note_expired(w, s->target, st->time_ms[i]);
        } else {
            st->sweep_oldest_ms = 0; /* come again */
        }
    }
    if (rc == 1 && st->sweep_oldest_ms != UINT64_MAX)
        pair->oldest_ms = st->sweep_oldest_ms;
    else if (rc == 1 && forget_lost(w, s->target, s->partition) == -ERR_COLD)
        return -ERR_COLD;
    if (rc == 1 && is_site(s->target) && pair->count > 0) /* host_owes() has denied the others */
        handoff_rescan(st->handoff, st->sites[s->target].datacenter,
                       ship_backlog_hint_ms(&st->sites[s->target], w, pair->oldest_ms));
    return rc != 0;
}

static void leave_swept(struct worker *w)
{
    struct handoff_state *st = w->handoff;
    const struct hint_pair *pair =
        hint_table_pair(&st->table, st->sweep.target, st->sweep.partition);

    if (pair != NULL && !is_site(st->sweep.target) &&
        (st->round_oldest_ms == 0 || pair->oldest_ms < st->round_oldest_ms))
        st->round_oldest_ms = pair->oldest_ms;
    next_pair(w, &st->sweep);
    st->sweep_oldest_ms = UINT64_MAX;
}

static uint32_t share_of_rate(const struct worker *w)
{
    uint32_t share = w->conf.limits.hint_rate / w->workers;

    return share > 0 ? share : 1;
}

/* Deliveries yield to clients. */
static void keep_pace(struct worker *w)
{
    static struct hist recent;
    struct handoff_state *st = w->handoff;
    struct handoff_stats s;
    uint32_t most = share_of_rate(w), least = most - most / YIELDS;
    uint64_t elapsed_us = w->engine.now_us - st->paced_us;

    if (elapsed_us < PACE_US)
        return;
    st->paced_us = w->engine.now_us;
    handoff_stats(st->handoff, &s);
    memset(&recent, 0, sizeof recent);
    pace_recent(&st->before, w->seg.body, &recent);
    if (pace_step(&st->pace, pace_delay_us(&recent), (s.sent - st->sent) * 1000000 / elapsed_us,
                  least))
        worker_seg_count(&w->seg, CTR_hint_yields, 1);
    st->sent = s.sent;
    handoff_set_rate(st->handoff,
                     st->pace.rate != 0 ? (uint32_t)clamp_u64(st->pace.rate, least, most) : most);
}

static void sweep_pairs(struct worker *w)
{
    struct handoff_state *st = w->handoff;
    uint32_t batches = 0;

    for (uint32_t i = 0; i < SWEEP_PAIRS && batches < SWEEP_BATCHES; i++) {
        if (st->sweep.target >= target_count(w)) {
            st->oldest_ms = st->round_oldest_ms;
            st->round_oldest_ms = 0;
            memset(&st->sweep, 0, sizeof st->sweep);
            st->sweep_oldest_ms = UINT64_MAX;
            return;
        }
        if (st->table.targets[st->sweep.target].count == 0) {
            st->sweep.target++;
            st->sweep.partition = 0;
            continue;
        }
        st->count = 0;
        int rc = sweep_batch(w);

        if (rc == -ERR_COLD)
            return;
        batches += st->count > 0;
        if (rc == 1)
            leave_swept(w);
    }
}

static void sweep(void *arg)
{
    struct worker *w = arg;
    struct handoff_state *st = w->handoff;

    if (!census_done(w) || st->sweep_job.waiting)
        return;
    cold_job_begin(&st->sweep_job, SCAN_AHEAD);
    st->strays_dropped +=
        hint_strays_turn(&st->strays, w->store, &w->view, w->engine.wall_ms, stray_age_ms(w));
    sweep_pairs(w);
    cold_job_end(&st->sweep_job);
}

void handoff_host_sweep(struct worker *w)
{
    keep_pace(w);
    if (w->view.epoch == 0 || !census_done(w))
        return;
    hint_log_update(&w->handoff->log, &w->view, &w->handoff->table);
    sweep(w);
    if (w->handoff->recount_us != 0 && w->engine.now_us >= w->handoff->recount_us)
        handoff_host_recount(w);
}

/* ---- the worker's turns ---- */

static void resume_delivery(void *arg)
{
    ((struct handoff_state *)arg)->due_us = 0;
}

int handoff_host_open(struct worker *w)
{
    struct handoff_state *st = calloc(1, sizeof *st);
    struct handoff_conf conf = {.worker = w->index,
                                .workers = w->workers,
                                .in_flight = HANDOFF_IN_FLIGHT,
                                .per_second = share_of_rate(w),
                                .timeout_ms = TIMEOUT_MS,
                                .idle_ms = IDLE_MS,
                                .seed = (uint32_t)rand_id(),
                                .remote_in_flight = HANDOFF_REMOTE_IN_FLIGHT,
                                .remote_timeout_ms = REMOTE_TIMEOUT_MS};
    struct handoff_host host = {.arg = w,
                                .send = host_send,
                                .reachable = host_reachable,
                                .away = host_away,
                                .owes = host_owes,
                                .scan = host_scan,
                                .load = host_load,
                                .probe = host_probe,
                                .remove = host_remove,
                                .saturated_us = host_saturated_us};
    void *memory = aligned_alloc(64, (handoff_size(&conf) + 63) & ~(size_t)63);

    if (st == NULL || memory == NULL) {
        free(st);
        free(memory);
        return -ERR_NOMEM;
    }
    hint_table_init(&st->table, w->conf.cluster.partitions);
    unhinted_note_all(&st->unhinted); /* an earlier run may have dropped hints */
    coord_host_fill(w, &st->links);
    st->handoff = handoff_init(memory, &conf, &host);
    st->sweep_oldest_ms = UINT64_MAX;
    st->delivery_job = (struct cold_job){.worker = w, .resume = resume_delivery, .arg = st};
    st->sweep_job = (struct cold_job){.worker = w, .resume = sweep, .arg = w};
    w->handoff = st;
    handoff_host_reload(w);
    return 0;
}

void handoff_host_view(struct worker *w)
{
    follow_ids(w);
    handoff_set_view(w->handoff->handoff, &w->view, &w->ring_index);
    w->handoff->due_us = 0;
}

void handoff_host_reload(struct worker *w)
{
    uint64_t bandwidth = w->conf.limits.datacenter_bandwidth_bytes;

    handoff_set_rate(w->handoff->handoff, share_of_rate(w));
    handoff_set_bandwidth(w->handoff->handoff, (bandwidth + w->workers - 1) / w->workers);
    w->handoff->due_us = 0;
}

void handoff_host_receive(struct worker *w, const struct msg_MERGED *m)
{
    struct residency_mode mode = residency_begin_peek(); /* the next tick fetches for all answers */

    handoff_receive(w->handoff->handoff, m, w->engine.now_us);
    residency_end_peek(mode);
    w->handoff->due_us = 0; /* there is room for more in flight */
}

void handoff_host_link_down(struct worker *w, uint16_t member, uint16_t worker)
{
    handoff_link_down(w->handoff->handoff, member, worker, w->engine.now_us);
    w->handoff->due_us = 0;
}

static void on_due(void *arg)
{
    (void)arg; /* the turn that follows does it */
}

/* A scan that has skipped hints would otherwise forget how old their writes are. */
static void rescan_held_back(struct handoff_state *st)
{
    for (struct ship_backlog *b = st->sites; b < st->sites + HINT_SITES; b++) {
        if (b->held_back)
            handoff_rescan(st->handoff, b->datacenter, b->oldest_ms);
        b->held_back = false;
    }
}

void handoff_host_turn(struct worker *w)
{
    struct handoff_state *st = w->handoff;
    uint64_t now = w->engine.now_us;

    if (w->view.epoch == 0 || now < st->due_us)
        return;
    cold_job_begin(&st->delivery_job, 0);
    if (census_done(w)) {
        st->due_us = handoff_tick(st->handoff, now);
        rescan_held_back(st);
    } else {
        if (!st->delivery_job.waiting)
            census_turn(w);
        st->due_us = now + CENSUS_PAUSE_US;
    }
    cold_job_end(&st->delivery_job);
    if (!handoff_host_is_idle(w)) /* otherwise housekeeping wakes the loop often enough */
        loop_arm(w->loop, &w->handoff_timer, st->due_us, on_due, w);
}

bool handoff_host_is_idle(const struct worker *w)
{
    const struct handoff_state *st = w->handoff;

    return census_done(w) && st->table.count == 0 && w->engine.wall_ms < st->strays.due_ms;
}

/* ---- what others want to know ---- */

int handoff_host_holds(struct worker *w, uint32_t partition, const struct node_id *target,
                       const struct position *pos)
{
    uint64_t time_ms;
    int rc = store_hint_get(w->store, partition, target->b, pos, &time_ms);

    return rc == -ERR_COLD || rc == -ERR_IO ? rc : rc == 0;
}

uint64_t handoff_host_held(const struct worker *w, uint32_t partition)
{
    uint64_t held = w->handoff->table.held[partition];

    return held > 0 || census_done(w) ? held : 1;
}

struct unhinted *handoff_host_unhinted(struct worker *w)
{
    return &w->handoff->unhinted;
}

void handoff_host_publish(struct worker *w)
{
    struct counter_block *c = &w->seg.body->counters;
    struct handoff_state *st = w->handoff;
    uint64_t dropped = counter_get(c, CTR_hints_overflowed) + counter_get(c, CTR_hints_expired);
    uint64_t now_ms = w->engine.wall_ms, pending = st->table.count, bytes = st->table.bytes;
    struct handoff_stats s;

    /* The counters are those of local nodes. */
    for (uint8_t i = 0; i < HINT_SITES; i++) {
        const struct hint_target *hints = &st->table.targets[i];

        ship_backlog_publish(&st->sites[i], w, i + 1, hints, st->handoff, !census_done(w));
        pending -= hints->count;
        bytes -= hints->bytes;
    }
    uint64_t oldest_ms = pending > 0 ? st->oldest_ms : 0;

    handoff_stats(st->handoff, &s);
    for (uint16_t i = 0; i < w->view.member_count; i++) {
        uint64_t count = st->table.targets[HINT_SITES + i].count;

        atomic_store_explicit(&w->seg.body->peers[i].hints,
                              count < UINT32_MAX ? (uint32_t)count : UINT32_MAX,
                              memory_order_relaxed);
    }
    if (dropped != st->dropped_seen)
        atomic_store_explicit(&w->seg.body->hint_dropped_us, w->engine.now_us,
                              memory_order_relaxed);
    st->dropped_seen = dropped;
    counter_set(c, CTR_handovers_pending, unhinted_count(&st->unhinted, w));
    counter_set(c, CTR_hints_counting, !census_done(w));
    counter_set(c, CTR_hints_pending, pending);
    counter_set(c, CTR_hints_bytes, bytes);
    counter_set(c, CTR_hints_oldest,
                oldest_ms != 0 && oldest_ms < now_ms ? (now_ms - oldest_ms) / 1000 : 0);
    counter_set(c, CTR_hints_delivered, s.delivered);
    counter_set(c, CTR_hints_failed, s.failed);
    counter_set(c, CTR_hints_orphaned, s.orphaned + st->strays_dropped);
}

/* Nodes and workers of the simulator: the host of the request logic and of hinted handoff, and what
 * crashes, freezes and restarts do to them. */
#define RANDOM_STREAM RANDOM_NODES
#include "tests/sim/sim.h"

#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "core/available/coord/coord_event.h"
#include "core/available/handoff/ship_gaps.h"
#include "core/available/large/large_impl.h"
#include "core/available/object/object_batch.h"
#include "tests/sim/mergeable/history.h"
#include "tests/sim/mergeable/relaxed.h"
#include "tests/sim/pages.h"

#include <stdlib.h>

#define LONG_TURN_US 500u
#define RUBBISH      (256u << 10) /* bytes */

enum { HANDOFFS = 8, SHIPMENTS = 32, SHIP_TIMEOUT_MS = 2000 };

unsigned worker_of_key(const struct sim *s, unsigned node, unsigned key)
{
    (void)node;
    return ring_worker_of(s->key[key].partition, (uint16_t)s->workers);
}

uint64_t node_wall_ms(const struct sim *s, unsigned node)
{
    return WALL_START_MS + s->now / 1000 + (uint64_t)s->node[node].wall_offset_ms;
}

bool node_frozen(const struct sim *s, unsigned node)
{
    return s->node[node].frozen_until > s->now;
}

bool node_well_since(const struct sim *s, unsigned node, uint64_t since)
{
    const struct node *n = &s->node[node];

    for (unsigned w = 0; w < s->workers; w++)
        if (!n->worker[w].up)
            return false;
    return n->up && !n->stopping && n->slow_us == 0 && n->trouble_at < since &&
           !node_frozen(s, node);
}

bool node_defer(struct sim *s, unsigned node, const struct event *e)
{
    if (!node_frozen(s, node))
        return false;
    sim_after(s, s->node[node].frozen_until - s->now, e->fn, e->p, e->a, e->b);
    return true;
}

static unsigned key_at(const struct sim *s, const struct position *pos)
{
    unsigned k = disk_row_at(s, pos);

    ASSERT(k != NO_ROW);
    return k;
}

/* The number of a hint's target. */
static unsigned target_of(const struct sim *s, const struct node_id *id)
{
    uint64_t datacenter = handoff_datacenter_of(id);

    if (datacenter != 0) {
        ASSERT(datacenter - site_id(0) < SIM_SITES);
        return SIM_NODES + (unsigned)(datacenter - site_id(0));
    }
    ASSERT(id->b[0] < s->nodes && node_id_equal(id, &s->node[id->b[0]].id));
    return id->b[0];
}

static unsigned peer_at(const struct worker *w, uint16_t member)
{
    ASSERT(member < ring_node_count(&w->sim->node[w->node].view));
    return node_at(w->sim, w->node, member);
}

static int host_send(void *arg, uint16_t member, uint16_t worker, const struct msg *m)
{
    const struct worker *w = arg;

    if (m->kind == MSG_GET_DONE && m->u.GET_DONE.reply.len > 0)
        query_check_try(w->sim, w->node, m->u.GET_DONE.object, m->u.GET_DONE.reply);
    return net_send(arg, peer_at(arg, member), worker, m);
}

static bool host_reachable(void *arg, uint16_t member, uint16_t worker)
{
    const struct worker *w = arg;

    return w->sim->node[w->node].view.members[member].state < MEMBER_FAULTY &&
           net_reachable(w, peer_at(w, member), worker);
}

static void host_silent(void *arg, uint16_t member, uint16_t worker)
{
    net_doubt(arg, peer_at(arg, member), worker);
}

static bool host_answers(void *arg, uint16_t member, uint16_t worker)
{
    return net_answers(arg, peer_at(arg, member), worker);
}

static uint32_t host_round_trip_us(void *arg, uint16_t member)
{
    const struct worker *w = arg;

    return (uint32_t)w->sim->net.round_trip_us[w->node][peer_at(w, member)];
}

static int host_load(void *arg, uint32_t partition, const struct position *pos, struct slice key,
                     struct slice *object, uint64_t *lsn)
{
    struct worker *w = arg;
    unsigned k = disk_row_at(w->sim, pos);

    if (k == NO_ROW)
        k = disk_add_row(w->sim, key);
    ASSERT(partition == w->sim->key[k].partition && slice_equal(key, w->sim->key[k].slice));
    (void)lsn;
    return cold_misses(w) ? -ERR_COLD : disk_load(w, k, object);
}

static int host_store(void *arg, uint32_t partition, const struct position *pos,
                      struct slice object, bool shrinks, uint64_t *lsn)
{
    struct worker *w = arg;
    unsigned k = key_at(w->sim, pos);

    (void)shrinks;
    ASSERT(partition == w->sim->key[k].partition);
    return disk_store(w, k, object, lsn);
}

static void appended(struct sim *s, const struct event *e)
{
    struct worker *w = e->p;

    if (node_defer(s, w->node, e) || !w->up || w->incarnation != e->b)
        return;
    coord_fetched(w->coord, e->a, s->now);
    worker_turn(w);
}

/* Like the store, it may leave out any row, and it ends after its sync. */
static int host_append(void *arg, uint32_t partition, struct slice batch, uint64_t expected_rows,
                       uint64_t token)
{
    static struct {
        struct object object;
        uint8_t room[OBJECT_PACK_ROOM];
    } r;
    struct worker *w = arg;
    struct sim *s = w->sim;
    struct stored_value value;
    struct row_batch rows;
    struct slice pos, plain, own;
    struct buf scratch = {0};
    uint64_t lsn;

    (void)expected_rows;
    if (sim_percent(s, 10))
        return -ERR_BUSY;
    ASSERT(row_batch_open(&rows, batch) == 0);
    while (row_batch_next(&rows, &pos, &value)) {
        unsigned k = key_at(s, (const struct position *)pos.data);

        ASSERT(pos.len == POSITION_BYTES && partition == s->key[k].partition);
        ASSERT(stored_value_expand(&value, &scratch, &plain) == 0);
        ASSERT((object_is_packed(plain) ? object_unpack(&r.object, plain, r.room)
                                        : object_open(&r.object, plain)) == 0);
        if (disk_load(w, k, &own) == -ERR_NOTFOUND && sim_percent(s, 80))
            disk_store(w, k, r.object.encoded, &lsn);
    }
    buf_free(&scratch);
    sim_after(s, 4 * s->sync_us + sim_range(s, 1, MS(5)), appended, w, token, w->incarnation);
    return 0;
}

static int host_load_at(void *arg, uint32_t partition, const struct position *pos,
                        struct slice *object, uint64_t *lsn)
{
    struct worker *w = arg;
    unsigned k = disk_row_at(w->sim, pos);

    (void)partition;
    (void)lsn;
    if (cold_misses(w))
        return -ERR_COLD;
    return k != NO_ROW ? disk_load(w, k, object) : -ERR_NOTFOUND;
}

static int host_drop(void *arg, uint32_t partition, const struct position *pos, struct slice key,
                     uint64_t *lsn)
{
    struct worker *w = arg;

    (void)partition;
    (void)key;
    if (!pages_were_damaged(w->sim, w->node, key_at(w->sim, pos)))
        check_drop(w->sim, w->node, key_at(w->sim, pos));
    return disk_drop(w, key_at(w->sim, pos), lsn);
}

static void host_count(void *arg, int event, uint64_t n)
{
    const struct worker *w = arg;

    if (event == COORD_DUPLICATE_VOID)
        w->sim->net.voided_duplicates += n;
}

static void host_late(void *arg, uint32_t partition)
{
    struct worker *w = arg;
    struct vnode *v = &w->sim->node[w->node].disk.vnode[partition];

    v->late_ms = node_wall_ms(w->sim, w->node);
    v->purges = false;
}

static int host_standing(void *arg, uint32_t partition, uint64_t *horizon_ms)
{
    return repair_standing(arg, partition, horizon_ms);
}

static int host_next_dot(void *arg, uint32_t partition, struct dot *out)
{
    return disk_next_dot(arg, partition, out);
}

static int host_witness_dot(void *arg, uint32_t partition, struct dot seen)
{
    return disk_witness(arg, partition, seen);
}

static int host_hint_add(void *arg, uint32_t partition, const struct node_id *target,
                         const struct position *pos, uint64_t *lsn)
{
    struct worker *w = arg;

    ASSERT(partition == w->sim->key[key_at(w->sim, pos)].partition);
    if (handoff_datacenter_of(target) != 0)
        handoff_enqueue(w->handoff, handoff_datacenter_of(target), pos,
                        ship_gaps_time_ms(w->sim->now));
    else
        handoff_wake(w->handoff);
    w->sim->hints_stored++;
    return disk_hint(w, OP_HINT_ADD, key_at(w->sim, pos), target_of(w->sim, target), lsn);
}

static int host_remote_hint_add(void *arg, uint32_t partition, uint64_t datacenter,
                                const struct position *pos, size_t bytes, bool shrinks)
{
    struct node_id target = handoff_target_of(datacenter);
    uint64_t lsn;

    (void)bytes;
    (void)shrinks;
    return host_hint_add(arg, partition, &target, pos, &lsn);
}

static void host_reply(void *arg, uint64_t token, const struct coord_reply *reply)
{
    struct worker *w = arg;
    struct sim *s = w->sim;

    if (token & QUERY_TOKEN) {
        query_replied(s, token, reply);
        return;
    }
    if (token >= s->request_count)
        sim_fail(s, "a reply to a request that was never made: token %llu",
                 (unsigned long long)token);
    struct request *r = s->request[token];

    if (!r->accepted || r->node != w->node || r->worker != w->index ||
        r->incarnation != w->incarnation)
        sim_fail(s, "a reply to a request that this worker has not accepted");
    if (r->replied)
        sim_fail(s, "a second reply to one request");
    r->replied = true;
    sim_trace(s, "reply", token, (uint64_t)(int64_t)reply->status,
              hash64(reply->object.data, reply->object.len));
    client_reply(s, r, reply);
}

static bool handoff_away(void *arg, uint32_t partition)
{
    uint64_t horizon_ms;

    return repair_standing(arg, partition, &horizon_ms) == STANDING_AWAY;
}

static int handoff_send(void *arg, uint16_t member, uint16_t worker, const struct msg *m)
{
    struct worker *w = arg;
    struct slice name;

    ASSERT(object_peek_key(m->u.MERGE.object, &name) == 0);
    struct position pos = position_of(name);
    unsigned k = key_at(w->sim, &pos);

    if (handoff_away(w, w->sim->key[k].partition))
        sim_fail(w->sim, "node %u delivers %s although its vnode is away", w->node,
                 w->sim->key[k].name);
    return host_send(w, member, worker, m);
}

static bool is_owed(const struct worker *w, unsigned target, unsigned key)
{
    if (!image_has_hint(&w->sim->node[w->node].disk.live, target, key))
        return false;
    bool expired = repair_hint_expired(w->sim, w->node, target, key);

    if (expired)
        dc_gaps_expired(w, target, key);
    return !expired;
}

static bool handoff_owes(void *arg, uint32_t partition, const struct node_id *id)
{
    struct worker *w = arg;
    unsigned target = target_of(w->sim, id);

    FOR_ROWS (w->sim, partition, k)
        if (is_owed(w, target, k))
            return true;
    return false;
}

static void step_behind(struct position *cursor, const struct position *pos)
{
    *cursor = *pos;
    for (int i = POSITION_BYTES - 1; i >= 0 && ++cursor->b[i] == 0; i--)
        ;
}

static int handoff_scan(void *arg, uint32_t partition, const struct node_id *id,
                        struct position *cursor, uint32_t max, struct position *out)
{
    struct worker *w = arg;
    unsigned target = target_of(w->sim, id);
    uint32_t count = 0;

    if (cold_misses_in_handoff(w))
        return -ERR_COLD;
    FOR_ROWS (w->sim, partition, k) {
        const struct position *pos = &w->sim->key[k].position;

        if (count == max || !is_owed(w, target, k) || position_compare(pos, cursor) < 0)
            continue;
        out[count++] = *pos;
        step_behind(cursor, pos);
    }
    return (int)count;
}

static int handoff_load(void *arg, uint32_t partition, const struct position *pos,
                        struct slice *object, uint64_t *digest)
{
    static struct object o;
    struct worker *w = arg;
    int rc = cold_misses_in_handoff(w) ? -ERR_COLD : disk_load(w, key_at(w->sim, pos), object);

    (void)partition;
    if (rc == 0)
        rc = object_open(&o, *object);
    if (rc == 0)
        *digest = object_digest(&o);
    if (rc == -ERR_CORRUPT || rc == -ERR_NOTFOUND)
        dc_gaps_reset(w);
    return rc;
}

static void handoff_remove(void *arg, uint32_t partition, const struct node_id *id,
                           const struct position *pos)
{
    struct worker *w = arg;
    struct sim *s = w->sim;
    unsigned target = target_of(s, id), k = key_at(s, pos);
    uint64_t lsn;

    (void)partition;
    if (k < s->keys && target >= SIM_NODES)
        dc_check_shipped(s, w->node, target - SIM_NODES, k);
    else if (k < s->keys)
        oracle_hint_gone(s, w->node, target, k);
    sim_trace(s, "hint gone", w->node, target, k);
    disk_hint(w, OP_HINT_REMOVE, k, target, &lsn);
}

static void tick(struct sim *s, const struct event *e)
{
    struct worker *w = e->p;

    if (node_defer(s, w->node, e))
        return;
    if (!w->up || w->incarnation != e->b || w->tick_at != e->a)
        return;
    w->tick_at = UINT64_MAX;
    worker_turn(w);
}

/* An update can make progress without storing a page: it may only read, or be a script. */
static void note_jobs(struct worker *w)
{
    struct sim *s = w->sim;
    const struct large *l = coord_large(w->coord);

    for (unsigned key = 0; l->jobs.updates > 0 && key < s->keys; key++) {
        const struct large_key *k = large_find(l, &s->key[key].position);

        if (k != NULL && k->update != NULL)
            s->key[key].job_ran_at = s->now;
    }
}

void worker_turn(struct worker *w)
{
    struct sim *s = w->sim;

    if (w->must_scrub) {
        large_scrub_pages(coord_large(w->coord));
        pages_repair_roots(w);
    }
    w->must_scrub = false;
    note_jobs(w);
    uint64_t next = coord_tick(w->coord, s->now, node_wall_ms(s, w->node));

    if (next <= s->now)
        sim_fail(s, "coord_tick() wants to be called at %llu, which is past",
                 (unsigned long long)next);
    if (s->handoff_always || !s->chaos) {
        uint64_t handoff = handoff_tick(w->handoff, s->now);

        if (handoff <= s->now)
            sim_fail(s, "handoff_tick() wants to be called in the past");
        if (handoff < next)
            next = handoff;
    }
    repair_turn(w);
    disk_kick(w);
    if (next < w->tick_at) {
        w->tick_at = next;
        sim_after(s, next - s->now, tick, w, next, w->incarnation);
    }
}

void worker_message(struct worker *w, unsigned from_node, unsigned from_worker, const struct msg *m)
{
    struct sim *s = w->sim;

    s->coordinating = m->kind == MSG_PUT;
    s->serving_pages = m->kind == MSG_FETCH_PAGES;
    if (m->kind == MSG_PUT && m->u.PUT.request_id != 0)
        s->current_write = m->u.PUT.request_id - 1;
    if (m->kind == MSG_READ_DONE && !s->commands)
        oracle_read_done(s, w, from_node, &m->u.READ_DONE);
    if (m->kind == MSG_MERGED && handoff_owns(m->u.MERGED.request))
        handoff_receive(w->handoff, &m->u.MERGED, s->now);
    else
        coord_receive(w->coord, s->node[w->node].member_of[from_node], (uint16_t)from_worker, m,
                      s->now, node_wall_ms(s, w->node));
    s->current_write = UINT64_MAX;
    s->coordinating = s->serving_pages = false;
    worker_turn(w);
}

void worker_link_down(struct worker *w, unsigned node, unsigned worker)
{
    struct sim *s = w->sim;
    uint16_t member = s->node[w->node].member_of[node];

    if (member == RING_NO_OWNER)
        return;
    coord_link_down(w->coord, member, (uint16_t)worker, s->now, node_wall_ms(s, w->node));
    handoff_link_down(w->handoff, member, (uint16_t)worker, s->now);
    worker_turn(w);
}

static int request_put(struct worker *w, const struct request *r, uint64_t token)
{
    struct sim *s = w->sim;

    if (r->put != NULL)
        return coord_put(w->coord, token, r->put, s->now, node_wall_ms(s, w->node));
    const struct write *write = &s->write[r->write];
    struct msg_PUT put = {.key = s->key[r->key].slice,
                          .value = oracle_value(s, r->write),
                          .context = r->context,
                          .request_id = write->request_id,
                          .op = write->kind == WRITE_DELETE   ? PUT_DELETE
                                : write->kind == WRITE_EXPIRE ? PUT_EXPIRE
                                                              : PUT_SET,
                          .flags = write->flags,
                          .expiry = write->expiry_ms,
                          .w = r->w,
                          .pw = r->pw,
                          .dw = r->dw,
                          .timeout_ms = (uint32_t)(r->timeout_us / 1000)};

    if (write->kind != WRITE_PUT)
        put.value = slice_of(NULL, 0);
    if (write->has_context)
        put.flags |= PUT_HAS_CONTEXT;
    if (write->conditional)
        put.flags |= PUT_IF_EXISTS;
    if (r->want_all)
        put.flags |= PUT_WANT_CONTEXT;
    if (s->mergeable)
        history_fill_put(s, r->write, &put);
    s->current_write = r->write;
    s->coordinating = true;
    int rc = coord_put(w->coord, token, &put, s->now, node_wall_ms(s, w->node));

    s->current_write = UINT64_MAX;
    s->coordinating = false;
    return rc;
}

static int request_get(struct worker *w, const struct request *r, uint64_t token)
{
    struct sim *s = w->sim;
    struct msg_GET get = {.key = s->key[r->key].slice,
                          .flags = r->want_all ? GET_ALL : 0,
                          .r = r->r,
                          .timeout_ms = (uint32_t)(r->timeout_us / 1000)};

    if (r->context.len > 0)
        return coord_get_after(w->coord, token, &get, r->context, s->now, node_wall_ms(s, w->node));
    /* Some are like the read before a delete that is retried. */
    if (r->client >= 0 && token % 16 == 0 && r->acked_before > 0)
        get.request_id = s->write[s->key[r->key].acked[token % r->acked_before]].request_id;
    query_add_try(s, r, &get);
    return coord_get(w->coord, token, &get, s->now, node_wall_ms(s, w->node));
}

static void log_write(struct sim *s, uint32_t number)
{
    const struct write *w = &s->write[number];

    if (s->options.log)
        printf("           write %u of %s:%s%s%s%s\n", number, s->key[w->key].name,
               w->kind == WRITE_DELETE   ? " delete"
               : w->kind == WRITE_EXPIRE ? " expire"
                                         : "",
               w->has_context ? " context" : "", w->conditional ? " conditional" : "",
               w->request_id != 0 ? " id" : "");
}

bool worker_request(struct worker *w, struct request *r)
{
    struct sim *s = w->sim;
    uint64_t token = r->token;

    r->incarnation = w->incarnation;
    r->accepted = true;
    r->accepted_at = s->now;
    sim_trace(s, r->is_write ? "put" : "get", token, w->node * 10u + w->index, r->key);
    if (r->is_write && r->put == NULL)
        log_write(s, r->write);
    if (s->dcs != NULL)
        dc_check_request(s, r);
    int rc = r->is_write ? request_put(w, r, token) : request_get(w, r, token);

    if (rc != 0 && rc != -ERR_BUSY)
        sim_fail(s, "a request was refused with %s", err_name(rc));
    if (rc != 0 && r->replied)
        sim_fail(s, "a request was both answered and refused");
    r->accepted = rc == 0;
    if (!s->options.shared || !coord_has_unsent_reads(w->coord)) {
        worker_turn(w);
    } else if (s->now + LONG_TURN_US < w->tick_at) { /* so that further reads join this one */
        w->tick_at = s->now + LONG_TURN_US;
        sim_after(s, LONG_TURN_US, tick, w, w->tick_at, w->incarnation);
    }
    return rc == 0;
}

/* Memory for a worker's life, kept for the next one, full of rubbish where it is likely to matter. */
static void *memory_for(void **memory, size_t size)
{
    if (*memory == NULL)
        *memory = aligned_alloc(64, (size + 63) / 64 * 64);
    ASSERT(*memory != NULL);
    memset(*memory, 0xa5, size < RUBBISH ? size : RUBBISH);
    return *memory;
}

void worker_start(struct sim *s, unsigned node, unsigned worker)
{
    struct worker *w = &s->node[node].worker[worker];
    struct coord_host host = {.arg = w,
                              .run_script = relaxed_run_script,
                              .send = host_send,
                              .reachable = host_reachable,
                              .silent = host_silent,
                              .answers = host_answers,
                              .round_trip_us = host_round_trip_us,
                              .load = host_load,
                              .fetch = cold_fetch,
                              .store = host_store,
                              .append = host_append,
                              .next_dot = host_next_dot,
                              .witness_dot = host_witness_dot,
                              .hint_add = host_hint_add,
                              .remote_hint_add = host_remote_hint_add,
                              .load_at = host_load_at,
                              .standing = host_standing,
                              .drop = host_drop,
                              .late = host_late,
                              .count = host_count,
                              .reply = host_reply};
    struct handoff_host handoff_host = {.arg = w,
                                        .send = handoff_send,
                                        .reachable = host_reachable,
                                        .away = handoff_away,
                                        .owes = handoff_owes,
                                        .scan = handoff_scan,
                                        .load = handoff_load,
                                        .probe = cold_probe,
                                        .remove = handoff_remove};
    struct handoff_conf handoff_conf = {.worker = (uint16_t)worker,
                                        .workers = (uint16_t)s->workers,
                                        .in_flight = HANDOFFS,
                                        .per_second = 1000,
                                        .timeout_ms = SIM_HANDOFF_MS,
                                        .idle_ms = 200,
                                        .remote_in_flight = s->dcs != NULL ? SHIPMENTS : 0,
                                        .remote_timeout_ms = SHIP_TIMEOUT_MS};

    size_t handoff_bytes = handoff_size(&handoff_conf);

    if (w->up || !s->node[node].up || s->node[node].stopping)
        return;
    sim_trace(s, "start", node, worker, 0);
    s->node[node].trouble_at = s->now;
    w->up = true;
    w->leaves_at = 0;
    w->incarnation++;
    w->tick_at = UINT64_MAX;
    w->durable = w->journal.first_lsn - 1;
    disk_started(w);
    if (s->conf.leaf_bytes != 0)
        pages_fill_host(&host);
    s->conf.shares_lone_reads = s->options.shared;
    w->coord = coord_init(memory_for(&w->memory, coord_size(&s->conf)), &s->conf, &host,
                          &w->scratch_a, &w->scratch_b, (uint16_t)worker, rand_next(sim_rand(s)));
    handoff_conf.in_flight = (uint32_t)sim_range(s, 1, HANDOFFS);
    if (s->dcs != NULL)
        handoff_conf.remote_in_flight >>= sim_range(s, 0, 5);
    handoff_conf.seed =
        (uint32_t)rand_next(sim_rand(s)); /* late answers to its last life are none to it */
    w->handoff =
        handoff_init(memory_for(&w->handoff_memory, handoff_bytes), &handoff_conf, &handoff_host);
    coord_set_view(w->coord, &s->node[node].view, &s->node[node].index);
    coord_set_stale_until(w->coord, s->now + SEC(3));
    handoff_set_view(w->handoff, &s->node[node].view, &s->node[node].index);
    dc_gaps_follow(w, true);
    net_worker_back(s, node, worker);
    worker_turn(w);
}

enum end { END_KILLED, END_SILENT, END_ORDERLY }; /* as others see it */

static void stop(struct sim *s, unsigned node, unsigned worker, enum end end, bool power)
{
    struct worker *w = &s->node[node].worker[worker];

    if (!w->up)
        return;
    sim_trace(s, "crash", node, worker, 0);
    w->up = false;
    s->node[node].trouble_at = s->now;
    oracle_worker_gone(s, w);
    if (disk_crashed(w, power))
        oracle_tail_lost(s, w);
    if (end == END_ORDERLY)
        net_worker_ends(s, node, worker);
    else
        net_worker_gone(s, node, worker, end == END_SILENT);
    repair_worker_gone(w);
    buf_free(&w->scratch_a);
    buf_free(&w->scratch_b);
    coord_close(w->coord);
    w->coord = NULL;
    w->handoff = NULL;
    client_worker_gone(s, w);
}

void worker_crash(struct sim *s, unsigned node, unsigned worker)
{
    stop(s, node, worker, END_KILLED, false);
}

static void node_gone(struct sim *s, unsigned node)
{
    repair_stop(s, node);
    ring_node_gone(s, node);
    if (s->dcs != NULL)
        dc_node_gone(s, node);
    s->node[node].up = s->node[node].stopping = false;
}

void node_crash(struct sim *s, unsigned node)
{
    bool power = sim_percent(s, 70), silent = power && sim_percent(s, 70);

    for (unsigned w = 0; w < s->workers; w++)
        stop(s, node, w, silent ? END_SILENT : END_KILLED, power);
    node_gone(s, node);
}

static void start_again(struct sim *s, const struct event *e)
{
    node_start(s, (unsigned)e->a);
}

/* May a worker that leaves end? As workers/worker_turn.c judges it. */
static bool is_done(const struct sim *s, const struct worker *w)
{
    uint64_t since = s->now - w->leaves_at;
    bool left = net_worker_left(s, w->node, w->index);

    if (since >= SEC(5))
        return true;
    return since >= MS(100) && (left || since >= SEC(1)) && coord_in_flight(w->coord) == 0;
}

static void look_around(struct sim *s, const struct event *e)
{
    unsigned node = (unsigned)(e->b & 255);
    struct node *n = &s->node[node];
    bool any = false;

    if (!n->stopping || n->stops != e->b >> 8 || node_defer(s, node, e))
        return;
    for (unsigned i = 0; i < s->workers; i++) {
        if (n->worker[i].up && is_done(s, &n->worker[i]))
            stop(s, node, i, END_ORDERLY, false);
        any |= n->worker[i].up;
    }
    if (any) {
        sim_after(s, MS(10), look_around, NULL, e->a, e->b);
        return;
    }
    node_gone(s, node);
    sim_after(s, e->a, start_again, NULL, node, 0);
}

void node_stop(struct sim *s, unsigned node, uint64_t down)
{
    struct node *n = &s->node[node];

    if (!n->up || n->stopping)
        return;
    sim_trace(s, "stop", node, down, 0);
    n->stopping = true;
    n->stops++;
    n->trouble_at = s->now;
    for (unsigned i = 0; i < s->workers; i++) {
        if (!n->worker[i].up)
            continue;
        n->worker[i].leaves_at = s->now;
        net_worker_leaves(s, node, i);
    }
    sim_after(s, MS(10), look_around, NULL, down, n->stops << 8 | node);
}

/* Others show the node what they have, before anybody writes at it. A vnode that has issued dots which
 * it does not remember must notice those that are shown to it. Of those that nobody can show it learns
 * from outside. */
static void catch_up(struct sim *s, unsigned node)
{
    static struct object o;
    uint64_t shown[SIM_PARTITIONS] = {0}, id[SIM_PARTITIONS];
    struct vnode *vnode = s->node[node].disk.vnode;

    for (unsigned p = 0; p < SIM_PARTITIONS; p++)
        id[p] = vnode[p].id;
    for (unsigned k = 0; k < s->keys; k++) {
        unsigned p = s->key[k].partition;

        for (unsigned n = 0; n < s->nodes; n++) {
            const struct blob *b = s->node[n].disk.live.object[k];
            struct msg m = {.kind = MSG_MERGE, .u.MERGE = {.epoch = 1, .flags = MERGE_REPAIR}};

            if (n == node || b == NULL || node_is_remote(s, node, n) || !node_knows(s, node, n) ||
                object_open(&o, slice_of(b->bytes, b->len)) != 0)
                continue;
            uint64_t highest = causal_highest(&o.causal, id[p]);

            shown[p] = highest > shown[p] ? highest : shown[p];
            m.u.MERGE.object = slice_of(b->bytes, b->len);
            worker_message(&s->node[node].worker[worker_of_key(s, node, k)], n, 0, &m);
        }
    }
    for (unsigned p = 0; p < SIM_PARTITIONS; p++) {
        /* A vnode that is away takes and issues nothing until anti-entropy has shown it everything. */
        if (id[p] != 0 && vnode[p].id == id[p] && shown[p] >= vnode[p].next &&
            !(s->repair && vnode[p].standing == STANDING_AWAY))
            sim_fail(s, "node %u does not notice that its vnode of partition %u has been restored",
                     node, p);
        disk_renew(s, node, p, id[p]);
    }
}

static void in_touch(struct sim *s, const struct event *e)
{
    if (s->node[e->a].up)
        node_gossip(s, (unsigned)e->a, MEMBER_ALIVE);
}

void node_refute(struct sim *s, unsigned node, uint64_t after)
{
    sim_after(s, after, in_touch, NULL, node, 0);
}

void node_start(struct sim *s, unsigned node)
{
    if (s->node[node].up || (s->removed >> node & 1) != 0)
        return;
    s->node[node].up = true;
    node_refute(s, node, sim_range(s, MS(100), MS(1500)));
    for (unsigned w = 0; w < s->workers; w++)
        worker_start(s, node, w);
    if (s->node[node].unnoticed)
        catch_up(s, node);
    s->node[node].unnoticed = false;
    repair_start(s, node);
}

void node_freeze(struct sim *s, unsigned node, uint64_t duration)
{
    sim_trace(s, "freeze", node, duration, 0);
    s->node[node].frozen_until = s->now + duration;
    s->node[node].thawed_at = s->node[node].trouble_at = s->node[node].frozen_until;
    for (unsigned n = 0; n < s->nodes; n++)
        if (n != node)
            net_suspect(s, n, node);
}

void node_publish(struct sim *s, unsigned n)
{
    struct node *node = &s->node[n];

    for (unsigned w = 0; w < s->workers; w++) {
        if (!node->worker[w].up)
            continue;
        coord_set_view(node->worker[w].coord, &node->view, &node->index);
        handoff_set_view(node->worker[w].handoff, &node->view, &node->index);
        dc_gaps_follow(&node->worker[w], false);
        worker_turn(&node->worker[w]);
    }
}

void node_gossip(struct sim *s, unsigned about, enum member_state state)
{
    sim_trace(s, "gossip", about, state, 0);
    s->node[about].trouble_at = s->now;
    if (s->dcs != NULL) {
        dc_gossip(s, about, state);
        return;
    }
    for (unsigned n = 0; n < s->nodes; n++) {
        struct node *node = &s->node[n];

        uint8_t known = node->view.members[about].state;

        if (n == about || known == state || known == MEMBER_LEFT)
            continue;
        node->view.members[about].state = (uint8_t)state;
        node->view.version++;
        node_publish(s, n);
    }
}

void node_init(struct sim *s, unsigned node)
{
    for (unsigned w = 0; w < s->workers; w++) {
        struct worker *worker = &s->node[node].worker[w];

        worker->sim = s;
        worker->node = (uint16_t)node;
        worker->index = (uint16_t)w;
        worker->journal.first_lsn = 1;
    }
}

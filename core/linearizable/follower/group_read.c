/* A replica serves reads from its applied rows, whatever its role is. It decides when a READ may run, and holds it until
 * then for a moment. It keeps nothing about a connection. */
#include "core/linearizable/follower/group_read.h"

#include "core/linearizable/shard/shard_impl.h"

#include <stdlib.h>

#define MOST_FETCHES 64 /* for one READ */

/* A READ that has no answer yet.
 *
 *   ready ──► answered
 *    ▲ └────► parked: until the rows or their freshness change, its pages arrive, its link drains, or its deadline
 *    └──────────┘ */
struct waiting {
    struct waiting *next;
    struct group_peer from;
    uint64_t serial, deadline_ms;
    struct group_position floor;
    uint8_t bits;
    uint8_t fetches;
    uint32_t fetch; /* not 0: the number of the fetch that it waits for */
    size_t len;
    uint8_t requests[];
};

struct line {
    struct waiting *first, *last;
};

/* It exists while the database has a bound, the replica tracks its loss, or a READ waits. */
struct group_reads {
    uint64_t started_ms;
    struct group_fresh fresh;
    uint64_t ping_due_ms;
    struct group_locked locked;
    struct group_uses uses;

    struct line ready, parked;
    uint64_t parked_at;     /* the applied index when they were last looked at */
    uint64_t parked_due_ms; /* their earliest deadline; 0: one may go on */
    uint32_t fetches;
};

static void push(struct line *line, struct waiting *w)
{
    w->next = NULL;
    *(line->first != NULL ? &line->last->next : &line->first) = w;
    line->last = w;
}

static struct waiting *pop(struct line *line)
{
    struct waiting *w = line->first;

    if (w != NULL)
        line->first = w->next;
    return w;
}

static void free_waiting(struct group_set *s, struct waiting *w)
{
    ASSERT(s->followers->read_bytes >= sizeof *w + w->len);
    s->followers->read_bytes -= sizeof *w + w->len;
    free(w);
}

static void send_answer(struct group_replica *r, struct group_peer to,
                        struct group_msg_READ_ANSWER answer)
{
    group_link_send(r->set, to, r->group,
                    &(struct group_msg){GROUP_MSG_READ_ANSWER, .u.READ_ANSWER = answer});
}

static void decline(struct group_replica *r, struct waiting *w, enum group_read_outcome outcome)
{
    ASSERT(outcome != GROUP_READ_SERVED);
    send_answer(r, w->from,
                (struct group_msg_READ_ANSWER){.serial = w->serial, .outcome = outcome});
    free_waiting(r->set, w);
}

/* The bound. */

static bool start(struct group_replica *r)
{
    ASSERT(r->life == LIFE_RUNNING);
    if (r->reads == NULL && (r->reads = calloc(1, sizeof *r->reads)) != NULL)
        r->reads->parked_due_ms = GROUP_NEVER;
    group_replica_touch(r);
    return r->reads != NULL;
}

static void end_reads(struct group_replica *r, bool notify)
{
    for (struct waiting *w; (w = pop(&r->reads->ready)) != NULL || (w = pop(&r->reads->parked));)
        if (notify)
            decline(r, w, GROUP_READ_UNFIT);
        else
            free_waiting(r->set, w);
    free(r->reads->uses.keys);
    free(r->reads);
    r->reads = NULL;
}

void group_read_close(struct group_replica *r, bool notify)
{
    if (r->reads != NULL)
        end_reads(r, notify);
    r->bound_ms = group_read_bound_check(r)->index = 0;
}

static void set_bound(struct group_replica *r, uint64_t bound_ms)
{
    if (bound_ms != r->bound_ms)
        r->reads->ping_due_ms = 0;
    if (r->bound_ms == 0)
        r->reads->started_ms = r->set->now_ms;
    r->bound_ms = bound_ms;
}

/* Could a failover start from this replica, while its leader is in another data centre? A non-voting one may be at home
 * already, during a move. */
static bool tracks_loss(const struct group_replica *r)
{
    const struct ring_view *view = r->set->view;

    if (!r->set->options.tracks_loss || view->remote_datacenters == 0)
        return false;
    const struct raft_member *self =
        raft_config_find(raft_members(r->raft), &view->members[view->self].id);

    return group_is_distant(view, r->database) || (self != NULL && self->learner);
}

uint64_t group_read_complete_ms(struct group_replica *r)
{
    uint64_t era = raft_era(r->raft);

    if (r->reads == NULL || era == 0 || r->damaged || !raft_state_usable(r->raft))
        return 0;
    return group_fresh_complete_ms(&r->reads->fresh, (struct group_position){era, r->applied});
}

void group_read_watch_bound(struct group_replica *r)
{
    struct group_bound_check *check = group_read_bound_check(r);
    struct data_row_key key;
    struct data_state state;
    struct slice row;

    if (r->reads == NULL && tracks_loss(r))
        (void)start(r);
    if (check->index == r->applied || !raft_state_usable(r->raft))
        return;
    check->index = r->applied;
    check->due_ms = r->set->now_ms + r->set->options.election_ms;
    if (r->disk->get(r->disk->log.context, data_row_space(&key, DATA_SPACE_STATE), &row) != 0 ||
        data_row_decode_state(row, &state) != 0 || state.config.max_staleness_ms == r->bound_ms)
        return;
    if (start(r))
        set_bound(r, state.config.max_staleness_ms);
    else
        check->index = 0;
}

/* Serving. */

enum rows {
    ROWS_SERVE,
    ROWS_SOON, /* a batch is half applied, or the first ping has no answer yet */
    ROWS_UNFIT,
    ROWS_OFF
};

/* The rows during one turn. */
struct service {
    enum rows rows;
    struct group_position at;
    struct group_execution x;
    struct buf replies;
};

static bool is_within_batch(const struct group_replica *r)
{
    return r->fragments.first <= r->applied && r->applied < r->fragments.last &&
           !GROUP_BUG(FOLLOWER_WITHIN_BATCH);
}

/* The clock is read after the requests have arrived. */
static enum rows judge_rows(struct group_replica *r, struct service *v)
{
    struct group_set *s = r->set;
    struct group_reads *reads = r->reads;
    uint64_t now_ms = group_max(group_clock_ms(s), s->now_ms);
    struct raft_status status;

    raft_status(r->raft, &status);
    ASSERT(r->damaged || status.applied == r->applied);
    v->at = (struct group_position){status.vote.era, r->applied};
    if (r->damaged || r->applied == 0 || group_failover_is_fenced(r) ||
        (!raft_state_usable(r->raft) && !GROUP_BUG(FOLLOWER_WITHIN_SNAPSHOT)))
        return ROWS_UNFIT;
    if (is_within_batch(r))
        return ROWS_SOON;
    int rc = group_execution_begin(&v->x, r, &reads->locked, &reads->uses);

    if (rc == -ERR_CORRUPT)
        group_replica_damaged(r);
    if (rc != 0)
        return rc == -ERR_NOTFOUND ? ROWS_OFF : ROWS_UNFIT;
    set_bound(r, v->x.state.config.max_staleness_ms);
    if (r->bound_ms == 0)
        return ROWS_OFF;
    if (!group_fresh_holds(&reads->fresh, v->at, r->bound_ms, now_ms))
        return now_ms < reads->started_ms + s->options.election_ms ? ROWS_SOON : ROWS_UNFIT;
    int64_t time_ms = (int64_t)now_ms + reads->fresh.time_offset_ms;

    v->x.time_ms = time_ms > 0 ? (uint64_t)time_ms : 0;
    return ROWS_SERVE;
}

static void park(struct group_replica *r, struct waiting *w, enum group_read_outcome at_deadline)
{
    if (r->set->now_ms >= w->deadline_ms) {
        decline(r, w, at_deadline);
        return;
    }
    push(&r->reads->parked, w);
    r->reads->parked_due_ms = group_min(r->reads->parked_due_ms, w->deadline_ms);
}

static bool fetch(struct group_replica *r, struct waiting *w)
{
    const struct group_set_host *host = &r->set->host;
    uint32_t number = ++r->reads->fetches << 1 | 1;

    if (w->fetches++ >= MOST_FETCHES ||
        host->fetch(host->context,
                    GROUP_FETCH_READ | (uint64_t)r->group.number << GROUP_FETCH_GROUP_SHIFT |
                        number,
                    false) < 0)
        return false;
    w->fetch = number;
    return true;
}

/* Answer the first requests, until one cannot run or the turn's work is done. */
static void execute(struct group_replica *r, struct service *v, struct waiting *w)
{
    struct slice rest = slice_of(w->requests, w->len);
    struct group_item request;
    int rc = 0;

    buf_clear(&v->replies);
    v->x.ahead =
        w->fetches < 2 ? 0 : (uint32_t)group_min(LIMIT_COLD_MISSES, 1ull << w->fetches / 2);
    while (rc == 0 && v->x.work < r->set->options.slice_bytes &&
           group_msg_take_item(&rest, &request)) {
        if ((rc = group_execution_run(&v->x, v->at, request.bytes)) != 0)
            break;
        size_t len = resp_len(&v->x.reply);
        uint8_t *to = group_msg_add_item(&v->replies, 0, len);

        if (to != NULL)
            resp_read(&v->x.reply, to, len);
        rc = to != NULL ? 0 : -ERR_NOMEM;
    }
    bool has_replies = buf_len(&v->replies) > 0;

    if (rc == -ERR_COLD && !has_replies && fetch(r, w)) {
        park(r, w, GROUP_READ_LEADER);
        return;
    }
    bool goes_on = rc == 0 || (rc == -ERR_COLD && has_replies);

    send_answer(
        r, w->from,
        (struct group_msg_READ_ANSWER){.serial = w->serial,
                                       .outcome = goes_on ? GROUP_READ_SERVED : GROUP_READ_LEADER,
                                       .era = v->at.era,
                                       .index = v->at.index,
                                       .replies = group_bytes(&v->replies)});
    free_waiting(r->set, w);
    if (rc == -ERR_CORRUPT) {
        group_replica_damaged(r);
        v->rows = ROWS_UNFIT;
    }
}

/* Unlike a leader's answers, a replica's have no window, so the queue of their link must bound them. */
static bool is_backed_up(const struct group_set *s, struct group_peer to)
{
    return s->host.backlog != NULL &&
           s->host.backlog(s->host.context, to.member, to.worker) >= LIMIT_GROUP_WINDOW;
}

/* No event says that a link has drained. */
static void await_link(struct group_replica *r, struct waiting *w)
{
    park(r, w, GROUP_READ_LEADER);
    r->reads->parked_due_ms = group_min(r->reads->parked_due_ms, r->set->now_ms + 1);
}

static void serve(struct group_replica *r, struct service *v, struct waiting *w)
{
    if (v->rows == ROWS_OFF || v->rows == ROWS_UNFIT)
        decline(r, w, v->rows == ROWS_OFF ? GROUP_READ_OFF : GROUP_READ_UNFIT);
    else if (v->rows == ROWS_SOON)
        park(r, w, GROUP_READ_UNFIT);
    else if (w->bits != v->x.state.shard_bits || w->floor.era > v->at.era)
        decline(r, w, GROUP_READ_LEADER);
    else if (w->fetch != 0 ||
             (group_position_is_before(v->at, w->floor) && !GROUP_BUG(FOLLOWER_IGNORES_SESSION)))
        park(r, w, GROUP_READ_LEADER);
    else if (is_backed_up(r->set, w->from))
        await_link(r, w);
    else
        execute(r, v, w);
}

static void serve_ready(struct group_replica *r)
{
    struct service v = {0};

    v.rows = judge_rows(r, &v);
    for (struct waiting *w;
         v.x.work < r->set->options.slice_bytes && (w = pop(&r->reads->ready)) != NULL;)
        serve(r, &v, w);
    if (v.x.replica != NULL)
        group_execution_end(&v.x);
    buf_free(&v.replies);
}

static void unpark(struct group_replica *r)
{
    struct group_reads *reads = r->reads;

    if (reads->parked.first != NULL) {
        reads->parked.last->next = reads->ready.first;
        if (reads->ready.first == NULL)
            reads->ready.last = reads->parked.last;
        reads->ready.first = reads->parked.first;
    }
    reads->parked.first = NULL;
    reads->parked_due_ms = GROUP_NEVER;
    reads->parked_at = r->applied;
}

void group_read_turn(struct group_replica *r)
{
    struct group_reads *reads = r->reads;
    struct raft_status status;

    if (reads->parked_at != r->applied || r->set->now_ms >= reads->parked_due_ms)
        unpark(r);
    if (reads->ready.first != NULL)
        serve_ready(r);
    if (reads->uses.keys != NULL)
        group_uses_report(r, &reads->uses);
    bool only_tracks = r->bound_ms == 0 && tracks_loss(r);

    if (r->bound_ms == 0 && reads->ready.first == NULL && reads->parked.first == NULL &&
        !only_tracks) {
        end_reads(r, false);
    } else if (r->set->now_ms >= reads->ping_due_ms || only_tracks) {
        raft_status(r->raft, &status);
        /* This lets go of the confirmations that it has applied. */
        if (status.vote.era != 0)
            (void)group_fresh_holds(&reads->fresh,
                                    (struct group_position){status.vote.era, r->applied}, 0, 0);
        /* During a cut, the pings of idle shards would make their forwarders search for leaders. */
        bool pings = r->bound_ms > 0 || (only_tracks && !node_id_is_zero(&status.leader));

        reads->ping_due_ms = pings ? group_fresh_turn(r, &reads->fresh, r->bound_ms) : GROUP_NEVER;
    }
}

void group_read_count_waits(const struct group_replica *r, struct waits *waits)
{
    for (const struct waiting *w = r->reads->ready.first; w != NULL; w = w->next)
        waits->on[WAIT_ON_QUEUE]++;
    for (const struct waiting *w = r->reads->parked.first; w != NULL; w = w->next)
        waits->on[w->fetch != 0 ? WAIT_ON_DISK_READ : WAIT_ON_REPLICAS]++;
}

uint64_t group_read_due_ms(const struct group_replica *r)
{
    const struct group_reads *reads = r->reads;
    uint64_t due_ms = group_min(reads->parked_due_ms, reads->ping_due_ms);

    if (reads->uses.keys != NULL)
        due_ms = group_min(due_ms, reads->uses.period_end_ms);
    return reads->ready.first != NULL ? 0 : due_ms;
}

/* Events. */

int group_read_on_read(struct group_replica *r, struct group_peer from,
                       const struct group_msg_READ *m)
{
    struct group_set *s = r->set;
    struct slice rest = m->requests;
    size_t len = m->requests.len;
    struct waiting *w = NULL;

    while (group_msg_take_item(&rest, &(struct group_item){0}))
        ;
    if (rest.len > 0 || len > 2 * (size_t)LIMIT_GROUP_READ + 1 + VARINT_MAX)
        return -ERR_FORMAT;
    if (r->life != LIFE_RUNNING || r->founding != s->founding ||
        s->followers->read_bytes >= LIMIT_GROUP_WINDOW || !start(r) ||
        (w = malloc(sizeof *w + len)) == NULL) {
        send_answer(
            r, from,
            (struct group_msg_READ_ANSWER){.serial = m->serial, .outcome = GROUP_READ_UNFIT});
        return 0;
    }
    *w = (struct waiting){.from = from,
                          .serial = m->serial,
                          .deadline_ms = s->now_ms + group_read_wait_ms(s),
                          .floor = {m->era, m->index},
                          .bits = m->bits,
                          .len = len};
    if (len > 0)
        memcpy(w->requests, m->requests.data, len);
    s->followers->read_bytes += sizeof *w + len;
    push(&r->reads->ready, w);
    return 0;
}

static void end_fetch(const struct line *line, uint32_t number)
{
    for (struct waiting *w = line->first; w != NULL; w = w->next) {
        if (w->fetch != number)
            continue;
        w->fetch = 0;
        return;
    }
}

void group_read_on_fetched(struct group_replica *r, uint32_t number)
{
    if (r->reads == NULL)
        return;
    end_fetch(&r->reads->parked, number);
    end_fetch(&r->reads->ready, number);
    r->reads->parked_due_ms = 0;
    group_replica_touch(r);
}

void group_read_on_ping(struct group_set *s, struct group_id group, uint64_t token, int status,
                        struct slice reply)
{
    struct group_replica *r = &s->replicas[group.number];
    struct group_confirmation c;
    bool confirmed = status == 0 && shard_follower_parse_ping(reply, &c.commit, &c.time_ms);

    if (token & GROUP_PING_CHECK) {
        group_readers_on_ping(s, token & GROUP_PING_REST, confirmed ? &c : NULL);
    } else if (r->reads != NULL) {
        group_fresh_on_ping(s, &r->reads->fresh, token & GROUP_PING_REST, confirmed ? &c : NULL);
        r->reads->ping_due_ms = r->reads->parked_due_ms = 0;
        group_replica_touch(r);
    }
}

/* Questions to other workers and answers to theirs. Runs in a worker. */
#include "workers/available/replica/ask.h"

#include "base/buf.h"
#include "base/check.h"
#include "base/err.h"
#include "base/glob.h"
#include "base/number.h"
#include "base/varint.h"
#include "core/available/object/object_summary.h"
#include "core/protocol.h"
#include "store/lmdb/read_pool.h"
#include "store/lmdb/residency.h"
#include "store/tally.h"
#include "workers/available/replica/backup_page.h"
#include "workers/available/replica/coord_host.h"
#include "workers/available/replica/show.h"
#include "workers/linearizable/group/group_host.h"
#include "workers/resp/packed.h"

#include <stdlib.h>
#include <string.h>

#define ASK_OTHERS     512 /* beyond so many, walks alone may ask: there is always room for theirs */
#define ASK_MAX        (ASK_OTHERS + 2 * LIMIT_WALKED * LIMIT_REPLICAS)
#define ASK_LOOK_US    100000u      /* timeouts are noticed so often */
#define ASK_SHOW_US    500000u      /* whoever wants to see what is wrong shall not wait for it */
#define ASK_OWN        4            /* own questions answered in one turn */
#define ASK_FIRST_ROWS 32u          /* rows read before it is known how large they are */
#define ASK_DEAD_TIMES 4u           /* rows read for each tombstone that has been met */
#define ASK_LARGE      (256u << 10) /* bytes of these beyond which no more are read */

struct ask {
    uint64_t id, token, due_us;
    uint16_t member, worker;
    bool used;
    bool own;      /* this worker answers `scan`, which waits for its turn or for the disk */
    bool fetching; /* it waits for the disk */
    bool refused;  /* the read pool or the replica had no room, so look_due() tries again */
    bool foreign;  /* another worker has asked, and `token` is its request */
    uint8_t fetches;
    struct node_id
        peer; /* the foreign requester, or the replica of a scan; all zero once its link has broken */
    bool shows;  /* it is no scan, but asks what this worker holds of the key in scan.pattern */
    bool counts; /* it asks for counts of keys. `pattern` has those before scan.partition. */
    struct engine_scan scan;
    struct buf pattern; /* behind scan.pattern */
    uint32_t next_own;  /* index plus 1, or 0 */
};

struct ask_table {
    struct worker *w;
    uint32_t used;
    uint64_t numbers;
    uint32_t first_own, last_own; /* index plus 1, or 0 */
    struct loop_timer own_timer, look_timer;
    struct object object; /* scratch */
    struct buf keys;      /* scratch of answers */
    struct ask asks[ASK_MAX];
};

static void look_due(void *arg);
static void own_due(void *arg);

int ask_open(struct worker *w)
{
    w->asks = calloc(1, sizeof *w->asks);
    if (w->asks == NULL)
        return -ERR_NOMEM;
    w->asks->w = w;
    buf_init(&w->asks->keys, LIMIT_OBJECT + ASK_LARGE);
    return 0;
}

void ask_close(struct worker *w)
{
    struct ask_table *t = w->asks;

    loop_disarm(w->loop, &t->own_timer);
    loop_disarm(w->loop, &t->look_timer);
    for (uint32_t i = 0; i < ASK_MAX; i++)
        buf_free(&t->asks[i].pattern);
    buf_free(&t->keys);
    free(t);
    w->asks = NULL;
}

/* --- asking --- */

/* NULL if `most` are in use. */
static struct ask *take(struct ask_table *t, uint32_t most, uint64_t token, uint16_t member,
                        uint16_t worker)
{
    struct ask *a = t->asks;

    if (t->used >= most)
        return NULL;
    while (a->used)
        a++;
    if (t->used++ == 0)
        loop_arm(t->w->loop, &t->look_timer, t->w->engine.now_us + ASK_LOOK_US, look_due, t);
    a->used = true;
    a->own = a->fetching = a->refused = a->foreign = false;
    a->fetches = 0;
    a->id = ++t->numbers * ASK_MAX + (uint64_t)(a - t->asks);
    a->shows = a->counts = false;
    a->scan = (struct engine_scan){0};
    a->token = token;
    a->member = member;
    a->worker = worker;
    a->due_us = t->w->engine.now_us + t->w->conf.cluster.request_timeout_ms * 1000ull;
    return a;
}

static void give(struct ask_table *t, struct ask *a)
{
    a->used = false;
    buf_free(&a->pattern);
    t->used--;
}

/* If it cannot be sent, the requester times out. */
static void send_scanned(struct worker *w, uint16_t member, uint16_t worker, uint64_t request,
                         const struct coord_reply *reply)
{
    link_set_send(w->links, member, worker,
                  &(struct msg){.kind = MSG_SCANNED,
                                .u.SCANNED = {.request = request,
                                              .status = (uint32_t)-reply->status,
                                              .rows = reply->flags,
                                              .keys = reply->object,
                                              .next = reply->context}});
}

static void send_shown(struct worker *w, uint16_t member, uint16_t worker, uint64_t request,
                       const struct coord_reply *reply)
{
    struct engine_shown shown = {0};

    if (reply->object.len == sizeof shown)
        memcpy(&shown, reply->object.data, sizeof shown);
    struct msg out = {
        .kind = MSG_SHOWN,
        .u.SHOWN = {.request = request,
                    .status = (uint32_t)-reply->status,
                    .vnode = shown.vnode_id,
                    .standing = shown.standing,
                    .siblings = shown.siblings,
                    .digest = shown.digest,
                    .context = reply->context,
                    .owed = slice_of(shown.owed_to, shown.owed * sizeof shown.owed_to[0])}};

    link_set_send(w->links, member, worker, &out);
}

/* A new ring may number the members differently. */
static bool has_same_peer(const struct ask_table *t, const struct ask *a)
{
    return a->member < ring_node_count(&t->w->view) &&
           node_id_equal(&a->peer, &t->w->view.members[a->member].id);
}

static void answer(struct ask_table *t, struct ask *a, const struct coord_reply *reply)
{
    uint64_t token = a->token;

    give(t, a);
    if (!a->foreign)
        clients_reply(t->w->clients, token, reply);
    else if (has_same_peer(t, a))
        (a->shows ? send_shown : send_scanned)(t->w, a->member, a->worker, token, reply);
}

/* The question with this number that was put to this worker, or NULL. */
static struct ask *find(struct ask_table *t, uint64_t id, uint16_t member, uint16_t worker)
{
    struct ask *a = &t->asks[id % ASK_MAX];

    return a->used && a->id == id && !a->own && a->member == member && a->worker == worker ? a
                                                                                           : NULL;
}

/* Answered by own_due() when the loop turns again. */
static void enqueue(struct ask_table *t, struct ask *a)
{
    uint32_t index = (uint32_t)(a - t->asks) + 1;

    a->fetching = a->refused = false;
    a->next_own = 0;
    if (t->last_own != 0)
        t->asks[t->last_own - 1].next_own = index;
    else
        t->first_own = index;
    t->last_own = index;
    if (!t->own_timer.armed)
        loop_arm(t->w->loop, &t->own_timer, t->w->engine.now_us, own_due, t);
}

/* After -ERR_BUSY, the entry is free. */
static int keep_scan(struct ask_table *t, struct ask *a, const struct engine_scan *s)
{
    a->scan = *s;
    buf_init(&a->pattern, LIMIT_CLIENT_INPUT);
    if (buf_append(&a->pattern, s->pattern.data, s->pattern.len) != 0) {
        give(t, a);
        return -ERR_BUSY;
    }
    a->scan.pattern = slice_of(buf_head(&a->pattern), s->pattern.len);
    return 0;
}

static int queue_own(struct ask_table *t, struct ask *a, const struct engine_scan *s)
{
    if (keep_scan(t, a, s) != 0)
        return -ERR_BUSY;
    a->own = true;
    enqueue(t, a);
    return 0;
}

static int send_scan(struct worker *w, struct ask *a)
{
    const struct engine_scan *s = &a->scan;
    struct msg m = {.kind = MSG_SCAN,
                    .u.SCAN = {.request = a->id,
                               .epoch = w->view.epoch,
                               .partition = s->partition,
                               .from = slice_of(s->from.b, POSITION_BYTES),
                               .to = slice_of(s->to.b, POSITION_BYTES),
                               .rows = s->rows,
                               .pattern = s->pattern,
                               .type = s->type,
                               .objects = s->objects,
                               .counts = a->counts}};
    int rc = link_set_send(w->links, a->member, a->worker, &m);

    a->refused = rc != 0;
    return rc == -ERR_LIMIT ? -ERR_UNAVAILABLE : rc;
}

static int ask_worker(struct worker *w, uint64_t token, uint16_t member, uint16_t worker,
                      const struct engine_scan *s, bool counts)
{
    struct ask_table *t = w->asks;
    bool own = member == w->view.self && worker == w->index;
    uint8_t state = w->view.members[member].state;

    /* A member that has left may still hold hinted writes, which a backup needs. */
    if (!own && (state == MEMBER_FAULTY || (state == MEMBER_LEFT && !s->objects) ||
                 !link_set_reachable(w->links, member, worker)))
        return -ERR_UNAVAILABLE;
    struct ask *a = take(t, ASK_MAX, token, member, worker);
    if (a == NULL)
        return -ERR_BUSY;
    a->counts = counts;
    if (own)
        return queue_own(t, a, s);
    a->peer = w->view.members[member].id;
    int rc = keep_scan(t, a, s);

    if (rc == 0 && (rc = send_scan(w, a)) != 0)
        give(t, a);
    return rc;
}

int ask_scan(void *arg, uint64_t token, const struct engine_scan *s)
{
    struct worker *w = arg;

    if (w->engine.index == NULL)
        return -ERR_NOTFOUND;
    const struct ring_walk *walk = &w->ring_index.walk[s->partition];
    if (s->replica >= walk->primaries)
        return -ERR_NOTFOUND;
    uint16_t member = s->objects ? s->member : walk->member[s->replica];

    return ask_worker(w, token, member,
                      ring_worker_of(s->partition, w->view.members[member].workers), s, false);
}

int ask_count(void *arg, uint64_t token, uint16_t member, uint16_t worker)
{
    struct worker *w = arg;

    if (member != w->view.self && w->view.members[member].protocol < PROTOCOL_KEY_COUNTS)
        return -ERR_UNAVAILABLE;
    return ask_worker(w, token, member, worker, &(struct engine_scan){0}, true);
}

int ask_run(void *arg, uint64_t token, uint16_t worker, struct slice words)
{
    struct worker *w = arg;

    if (w->view.epoch == 0 || worker == w->index ||
        !link_set_reachable(w->links, w->view.self, worker))
        return -ERR_UNAVAILABLE;
    struct ask *a = take(w->asks, ASK_OTHERS, token, w->view.self, worker);
    if (a == NULL)
        return -ERR_BUSY;
    struct msg m = {.kind = MSG_RUN, .u.RUN = {.request = a->id, .words = words}};
    int rc = link_set_send(w->links, w->view.self, worker, &m);
    if (rc != 0)
        give(w->asks, a);
    return rc == -ERR_LIMIT ? -ERR_UNAVAILABLE : rc;
}

/* What this worker holds itself, as the answer to be given. */
static struct coord_reply own_shown(struct worker *w, struct slice key, struct engine_shown *shown,
                                    char text[LIMIT_CONTEXT_TEXT])
{
    struct coord_reply reply = {.object = slice_of(shown, sizeof *shown)};

    reply.status = show_own(w, key, shown, text, &reply.context);
    return reply;
}

/* The key is not in memory, so own_due() answers. 0 or -ERR_BUSY. */
static int queue_show(struct worker *w, uint64_t token, uint16_t member, uint16_t worker,
                      struct slice key)
{
    struct ask *a = take(w->asks, ASK_OTHERS, token, member, worker);

    if (a == NULL)
        return -ERR_BUSY;
    a->shows = true;
    a->foreign = member != w->view.self || worker != w->index;
    a->peer = w->view.members[member].id;
    return queue_own(w->asks, a, &(struct engine_scan){.pattern = key});
}

int ask_show(void *arg, uint64_t token, uint16_t member, struct slice key)
{
    struct worker *w = arg;
    struct position pos = position_of(key);

    if (w->view.epoch == 0 || member >= w->view.member_count)
        return -ERR_UNAVAILABLE;
    uint32_t partition = position_partition(&pos, w->view.q_bits);
    uint16_t worker = ring_worker_of(partition, w->view.members[member].workers);

    if (member == w->view.self && worker == w->index) {
        struct engine_shown shown;
        char text[LIMIT_CONTEXT_TEXT];
        struct coord_reply reply = own_shown(w, key, &shown, text);

        if (reply.status == -ERR_COLD)
            return queue_show(w, token, member, worker, key);
        clients_reply(w->clients, token, &reply);
        return 0;
    }
    if (!link_set_reachable(w->links, member, worker))
        return -ERR_UNAVAILABLE;
    struct ask *a = take(w->asks, ASK_OTHERS, token, member, worker);
    if (a == NULL)
        return -ERR_BUSY;
    uint64_t due_us = w->engine.now_us + ASK_SHOW_US;
    if (due_us < a->due_us)
        a->due_us = due_us;
    struct msg m = {.kind = MSG_SHOW, .u.SHOW = {.request = a->id, .key = key}};
    int rc = link_set_send(w->links, member, worker, &m);
    if (rc != 0)
        give(w->asks, a);
    return rc == -ERR_LIMIT ? -ERR_UNAVAILABLE : rc;
}

static int control_own_script(struct worker *w, uint32_t database, enum engine_script_action action,
                              struct buf *function)
{
    return group_host_control_script(w, database, action, function) ? 0 : -ERR_NOTFOUND;
}

int ask_script_control(void *arg, uint64_t token, uint16_t member, uint16_t worker,
                       uint32_t database, enum engine_script_action action)
{
    struct worker *w = arg;

    if (member == w->view.self && worker == w->index) {
        struct buf function = {0};
        int status = control_own_script(w, database, action, &function);

        clients_reply(w->clients, token,
                      &(struct coord_reply){.status = status, .object = buf_slice(&function)});
        buf_free(&function);
        return 0;
    }
    if (!link_set_reachable(w->links, member, worker))
        return -ERR_UNAVAILABLE;
    struct ask *a = take(w->asks, ASK_OTHERS, token, member, worker);
    if (a == NULL)
        return -ERR_BUSY;
    struct msg m = {.kind = MSG_KILL,
                    .u.KILL = {.request = a->id, .database = database, .action = (uint8_t)action}};
    int rc = link_set_send(w->links, member, worker, &m);
    if (rc != 0)
        give(w->asks, a);
    return rc;
}

static void look_due(void *arg)
{
    struct ask_table *t = arg;
    struct coord_reply late = {.status = -ERR_TIMEOUT};

    for (uint32_t i = 0; i < ASK_MAX && t->used > 0; i++) {
        struct ask *a = &t->asks[i];

        if (a->used && (!a->own || a->fetching) && a->due_us <= t->w->engine.now_us)
            answer(t, a, &late);
        else if (a->used && a->refused && a->own)
            enqueue(t, a);
        else if (a->used && a->refused && has_same_peer(t, a))
            (void)send_scan(t->w, a); /* after a failure it stays refused */
    }
    if (t->used > 0)
        loop_arm(t->w->loop, &t->look_timer, t->w->engine.now_us + ASK_LOOK_US, look_due, t);
}

void ask_link_down(struct worker *w, uint16_t member, uint16_t worker)
{
    struct coord_reply lost = {.status = -ERR_UNAVAILABLE};

    for (uint32_t i = 0; i < ASK_MAX && w->asks->used > 0; i++) {
        struct ask *a = &w->asks->asks[i];

        if (!a->used || a->member != member || a->worker != worker)
            continue;
        /* A requester that has restarted uses its numbers again. */
        a->peer = (struct node_id){0};
        if (!a->own)
            answer(w->asks, a, &lost);
    }
}

/* --- answering --- */

/* What an answer has said is not kept. */
static void forget_answer(struct ask_table *t)
{
    buf_clear(&t->keys);
    buf_shrink(&t->keys, ASK_LARGE);
}

/* A former primary keeps its replica for a while, but gets no more writes. Only a requester with an old ring would ask it. */
static bool is_in_sync_primary(const struct worker *w, uint32_t partition)
{
    return coord_host_whole(w, partition) &&
           (w->view.phase[partition] < RING_CLOSED
                ? ring_keeps(&w->ring_index, partition, w->view.self)
                : ring_walk_primary(&w->ring_index.walk[partition], w->view.self) >= 0);
}

struct look {
    struct ask_table *t;
    const struct position *to;
    struct slice pattern;
    uint8_t type;
    uint32_t rows, most;
    uint32_t dead; /* of the rows; they do not count toward `most` */
    size_t bytes, keys_before_last;
    bool beyond; /* a position after `to` was met */
    bool cut;    /* one more than wanted was met, at `next` */
    struct position next;
    int status;
};

static void each_row(void *arg, const struct position *pos, struct slice encoded)
{
    struct look *look = arg;
    struct ask_table *t = look->t;
    struct sibling winner;

    if (look->cut || look->rows - look->dead == look->most || look->rows == ASK_ROWS) {
        if (!look->cut)
            look->next = *pos;
        look->cut = true;
        return;
    }
    look->next = *pos;
    look->keys_before_last = buf_len(&t->keys);
    look->rows++;
    look->bytes += encoded.len;
    if (look->beyond || position_compare(pos, look->to) > 0) {
        look->beyond = true;
        return;
    }
    if (object_summary_open_either(&t->object, encoded) != 0 ||
        !object_winner(&t->object, t->w->engine.wall_ms, &winner, NULL)) {
        look->dead++;
        return;
    }
    if (look->type != 0 && winner.type != look->type)
        return;
    if (look->pattern.len > 0 && !glob_match(look->pattern, t->object.key, false))
        return;
    if (packed_add(&t->keys, t->object.key) != 0)
        look->status = -ERR_NOMEM;
}

/* Look into the own vnode. One row more than wanted is read, so that the place to go on from is that of
 * a row: callers keep its beginning alone, and would meet the row before it again. The keys are in t->keys until the next look; *next is where to go on,
 * *ended says that nothing is left. It returns -ERR_COLD if its first two rows are not in memory. */
static int look_into(struct ask_table *t, const struct engine_scan *s, struct position *next,
                     bool *ended, uint32_t *rows)
{
    struct look look = {.t = t,
                        .to = &s->to,
                        .pattern = s->pattern,
                        .type = s->type,
                        .most = s->rows < ASK_ROWS ? s->rows : ASK_ROWS};
    int rc = 0;

    buf_clear(&t->keys);
    *next = s->from;
    if (s->objects)
        return backup_page_read(t->w, s, &t->keys);
    if (ring_worker_of(s->partition, t->w->workers) != t->w->index)
        return -ERR_STALE;
    if (!is_in_sync_primary(t->w, s->partition))
        return -ERR_NOTWHOLE;
    /* Between a few keys, further pages would hold only tombstones. */
    residency_defer((uint32_t)min_u64(look.most, 1 + store_vnode_keys(t->w->store, s->partition)));
    while (rc == 0 && !look.cut && look.bytes < ASK_LARGE && !look.beyond) {
        uint32_t before = look.rows;
        uint32_t wanted =
            (uint32_t)min_u64(look.most + (uint64_t)ASK_DEAD_TIMES * look.dead, ASK_ROWS);
        uint32_t fit =
            before == 0 ? ASK_FIRST_ROWS : (uint32_t)((uint64_t)ASK_LARGE * before / look.bytes);

        rc = store_scan_keys(t->w->store, s->partition, next,
                             (uint32_t)min_u64(wanted + 1 - before, fit), each_row, &look);
        if (look.rows == before)
            break;
    }
    residency_block();
    /* A cursor has only the start of a position, so it must not end just behind a row, or it would meet that row again. */
    if ((rc == -ERR_COLD || (rc == 0 && look.bytes >= ASK_LARGE)) && !look.cut && !look.beyond &&
        look.rows > 1) {
        buf_truncate(&t->keys, look.keys_before_last);
        look.cut = true;
        look.rows--;
    }
    if (rc == -ERR_COLD && (look.cut || look.beyond))
        rc = 0;
    if (rc < 0)
        return rc;
    if (look.cut)
        *next = look.next;
    *ended = (rc == 1 && !look.cut) || look.beyond;
    /* A step of tombstones counts as one row, so that a SCAN passes many but still ends. */
    *rows = look.dead == 0 ? look.rows : look.rows + 1 - look.dead;
    return look.status;
}

/* The reply borrows from t->keys and from *next. */
static struct coord_reply run_scan(struct ask_table *t, const struct engine_scan *s,
                                   struct position *next)
{
    struct coord_reply reply = {0};
    bool ended = false;

    residency_check_faults(); /* one scan reads many pages */
    residency_forget_misses();
    reply.status = look_into(t, s, next, &ended, &reply.flags);
    if (reply.status == 0) {
        reply.object = buf_slice(&t->keys);
        reply.context = slice_of(next->b, ended ? 0 : POSITION_BYTES);
    }
    return reply;
}

static void on_fetched(void *arg, uint64_t id)
{
    struct ask_table *t = ((struct worker *)arg)->asks;
    struct ask *a = &t->asks[id % ASK_MAX];

    if (a->used && a->id == id) /* otherwise it has timed out */
        enqueue(t, a);
}

/* Only the first fetches extend the deadline, so a scan whose pages keep being evicted times out. */
static void fetch(struct ask_table *t, struct ask *a)
{
    struct worker *w = t->w;

    if (a->fetches < RESIDENCY_LEVELS) {
        a->fetches++;
        a->due_us = w->engine.now_us + w->conf.cluster.request_timeout_ms * 1000ull;
    } else if (a->due_us <= w->engine.now_us) {
        answer(t, a, &(struct coord_reply){.status = -ERR_TIMEOUT});
        return;
    }
    worker_seg_count(&w->seg, CTR_cold_requests, 1);
    a->fetching = true;
    a->refused = read_pool_fetch(w->read_pool, on_fetched, w, a->id) != 0;
}

/* Count the remaining partitions, and answer. It may continue in a later iteration instead. */
static void count_keys(struct ask_table *t, struct ask *a)
{
    struct worker *w = t->w;
    int64_t budget = TALLY_STEP;
    int rc = 0;

    for (uint32_t *p = &a->scan.partition; *p < w->ring_index.partitions; ++*p) {
        uint64_t keys;
        bool is_late;

        if (ring_worker_of(*p, w->workers) != w->index || !is_in_sync_primary(w, *p))
            continue;
        rc = store_count_keys(w->store, *p, w->engine.wall_ms, &budget, &keys, &is_late);
        if (rc == 0 && (rc = buf_append_varint(&a->pattern, *p)) == 0)
            rc = buf_append_varint(&a->pattern, 2 * keys + is_late);
        if (rc != 0 && rc != -ERR_NOTFOUND)
            break;
        rc = 0;
    }
    if (rc == -ERR_AGAIN && w->engine.now_us < a->due_us) {
        enqueue(t, a);
    } else if (rc == -ERR_BUSY) {
        a->fetching = a->refused = true;
    } else {
        struct buf counts = a->pattern;

        a->pattern = (struct buf){0};
        answer(t, a, &(struct coord_reply){.status = rc, .object = buf_slice(&counts)});
        buf_free(&counts);
    }
}

static void own_due(void *arg)
{
    struct ask_table *t = arg;

    for (int i = 0; i < ASK_OWN && t->first_own != 0; i++) {
        struct ask *a = &t->asks[t->first_own - 1];
        struct engine_shown shown;
        char text[LIMIT_CONTEXT_TEXT];
        struct position next;

        t->first_own = a->next_own;
        if (t->first_own == 0)
            t->last_own = 0;
        if (a->counts) {
            count_keys(t, a);
            break;
        }
        struct coord_reply reply = a->shows ? own_shown(t->w, a->scan.pattern, &shown, text)
                                            : run_scan(t, &a->scan, &next);

        if (reply.status == -ERR_COLD)
            fetch(t, a);
        else
            answer(t, a, &reply);
    }
    forget_answer(t);
    if (t->first_own != 0)
        loop_arm(t->w->loop, &t->own_timer, t->w->engine.now_us, own_due, t);
}

static void serve_scan(struct worker *w, uint16_t member, uint16_t worker, const struct msg_SCAN *m)
{
    struct engine_scan s = {.partition = m->partition,
                            .rows = m->rows,
                            .pattern = m->pattern,
                            .type = m->type,
                            .objects = m->objects != 0};
    struct position next;
    struct coord_reply reply = {.status = -ERR_INVAL};

    if (m->counts != 0) { /* it takes the path of a scan that must wait */
        s = (struct engine_scan){0};
        reply.status = w->view.epoch != 0 ? -ERR_COLD : -ERR_UNAVAILABLE;
    } else if (m->from.len == POSITION_BYTES && m->to.len == POSITION_BYTES && w->view.epoch != 0 &&
               m->partition < w->ring_index.partitions) {
        memcpy(s.from.b, m->from.data, POSITION_BYTES);
        memcpy(s.to.b, m->to.data, POSITION_BYTES);
        reply = run_scan(w->asks, &s, &next);
    }
    if (reply.status == -ERR_COLD && w->asks->used >= ASK_OTHERS)
        reply.status = -ERR_BUSY;
    if (reply.status == -ERR_COLD) {
        struct ask *a = take(w->asks, ASK_OTHERS, m->request, member, worker);

        a->foreign = true;
        a->counts = m->counts != 0;
        a->peer = w->view.members[member].id;
        if (queue_own(w->asks, a, &s) != 0)
            reply.status = -ERR_BUSY;
    }
    if (reply.status != -ERR_COLD)
        send_scanned(w, member, worker, m->request, &reply);
    forget_answer(w->asks);
}

static void serve_run(struct worker *w, uint16_t member, uint16_t worker, const struct msg_RUN *m)
{
    struct msg out = {.kind = MSG_RAN, .u.RAN = {.request = m->request}};
    struct buf *text = &w->asks->keys;

    buf_clear(text);
    if (member != w->view.self) {
        out.u.RAN.status = ERR_DENIED;
    } else {
        out.u.RAN.status = (uint32_t)-clients_run(w->clients, m->words, text);
        out.u.RAN.text = buf_slice(text);
    }
    link_set_send(w->links, member, worker, &out);
    forget_answer(w->asks);
}

static void serve_show(struct worker *w, uint16_t member, uint16_t worker, const struct msg_SHOW *m)
{
    struct engine_shown shown;
    char text[LIMIT_CONTEXT_TEXT];
    struct coord_reply own = own_shown(w, m->key, &shown, text);

    if (own.status != -ERR_COLD ||
        (own.status = queue_show(w, m->request, member, worker, m->key)) != 0)
        send_shown(w, member, worker, m->request, &own);
}

static void serve_kill(struct worker *w, uint16_t member, uint16_t worker, const struct msg_KILL *m)
{
    struct buf function = {0};
    int rc = control_own_script(w, m->database, m->action, &function);

    link_set_send(w->links, member, worker,
                  &(struct msg){.kind = MSG_KILLED,
                                .u.KILLED = {.request = m->request,
                                             .status = (uint32_t)-rc,
                                             .function = buf_slice(&function)}});
    buf_free(&function);
}

static void take_shown(struct worker *w, struct ask *a, const struct msg_SHOWN *m)
{
    struct engine_shown shown = {.vnode_id = m->vnode,
                                 .digest = m->digest,
                                 .siblings = m->siblings,
                                 .standing = m->standing,
                                 .owed = (uint8_t)(m->owed.len / sizeof shown.owed_to[0])};
    struct coord_reply reply = {
        .status = -(int)m->status, .context = m->context, .object = slice_of(&shown, sizeof shown)};

    if (m->owed.len > sizeof shown.owed_to || m->owed.len % sizeof shown.owed_to[0] != 0 ||
        m->context.len > LIMIT_CONTEXT_TEXT)
        reply = (struct coord_reply){.status = -ERR_FORMAT};
    else
        memcpy(shown.owed_to, m->owed.data, m->owed.len);
    answer(w->asks, a, &reply);
}

static void take_scanned(struct worker *w, struct ask *a, const struct msg_SCANNED *m)
{
    struct coord_reply reply = {
        .status = -(int)m->status, .flags = m->rows, .object = m->keys, .context = m->next};

    a->refused = reply.status == -ERR_BUSY;
    if (a->refused)
        return;
    if (m->next.len != 0 && m->next.len != POSITION_BYTES)
        reply.status = -ERR_FORMAT;
    answer(w->asks, a, &reply);
}

bool ask_receive(struct worker *w, uint16_t member, uint16_t worker, const struct msg *m)
{
    struct ask *a;

    switch (m->kind) {
    case MSG_SCAN:
        serve_scan(w, member, worker, &m->u.SCAN);
        return true;
    case MSG_SCANNED:
        a = find(w->asks, m->u.SCANNED.request, member, worker);
        if (a != NULL)
            take_scanned(w, a, &m->u.SCANNED);
        return true;
    case MSG_SHOW:
        serve_show(w, member, worker, &m->u.SHOW);
        return true;
    case MSG_SHOWN:
        a = find(w->asks, m->u.SHOWN.request, member, worker);
        if (a != NULL)
            take_shown(w, a, &m->u.SHOWN);
        return true;
    case MSG_KILL:
        serve_kill(w, member, worker, &m->u.KILL);
        return true;
    case MSG_KILLED:
        a = find(w->asks, m->u.KILLED.request, member, worker);
        if (a != NULL)
            answer(w->asks, a,
                   &(struct coord_reply){.status = -(int)m->u.KILLED.status,
                                         .object = m->u.KILLED.function});
        return true;
    case MSG_RUN:
        serve_run(w, member, worker, &m->u.RUN);
        return true;
    case MSG_RAN:
        a = find(w->asks, m->u.RAN.request, member, worker);
        if (a != NULL)
            answer(w->asks, a,
                   &(struct coord_reply){.status = -(int)m->u.RAN.status, .object = m->u.RAN.text});
        return true;
    default:
        return false;
    }
}

/* Walks over the keys of the cluster. Runs in workers; makes no system call but for random numbers. */
#include "workers/available/scan/key_walk.h"

#include "base/check.h"
#include "base/err.h"
#include "base/rand.h"
#include "core/available/coord/coord_batch.h"
#include "core/protocol.h"
#include "workers/acl/acl_listing.h"
#include "workers/available/order/call_key.h"
#include "workers/available/scan/key_count.h"
#include "workers/available/scan/key_merge.h"
#include "workers/client/route.h"

#include <stdlib.h>

#define LANES        4
#define STEP_ROWS    32u             /* of a walk that does something for each key */
#define MOST_ROWS    256u            /* asked for at once */
#define FIRST_STEPS  7u              /* of a walk for one key, which double their rows */
#define MOST_STEPS   512u            /* of a resumable walk that finds nothing */
#define MOST_PATTERN (2 * LIMIT_KEY) /* each byte of a key may stand behind a backslash */
#define MOST_BYTES   ((size_t)64 << 20)
#define BATCH_ROWS   1024u /* after which a lane sends its deletes */
#define READS        16    /* of a lane, at once */

/* Requests of a lane, as numbers of parts. */
enum {
    PART_DELETE,
    PART_BATCH,
    PART_ASK,                              /* and which replica */
    PART_READ = PART_ASK + LIMIT_REPLICAS, /* and which of lane->reads */
    PART_COUNT = PART_READ + READS         /* and the target of key_count_next() */
};

enum phase {
    RESTING, /* between two steps; reads and deletes may be waited for */
    ASKING,  /* replicas for their keys */
    TELLING, /* these keys are being passed on */
    DELETING /* a batch has been sent */
};

/* One partition that is being walked. */
struct lane {
    struct position at;
    uint32_t partition;
    enum phase phase;
    bool open;                          /* there is something left from `at` on */
    bool late;                          /* somebody has not answered in time */
    uint32_t asked;                     /* a bit for each replica */
    uint32_t failed;                    /* likewise */
    uint16_t primaries[LIMIT_REPLICAS]; /* the members that these bits stand for */
    uint32_t waits;                     /* requests not yet answered */
    uint32_t read;
    struct slice reads[READS]; /* keys that are being read; they lie in `told` */
    struct key_merge told;
    /* Deletes are collected in `batch`, and sent together. Those that the reply does not confirm are then sent one by one. */
    struct buf batch, confirmed;
    struct object_batch_writer writer;
    struct row_batch sent; /* the rows that are still to be checked */
    uint32_t checked;
};

struct key_walk {
    struct key_walk_setup setup;
    struct walkers *walkers; /* of its kind */
    struct lane lane[LANES];
    struct lane *current;    /* whose key is being passed on */
    struct key_count *count; /* NULL unless setup.counts */
    bool counting;           /* no partition is scanned before the counts are complete */
    struct position to;      /* last position wanted */
    uint32_t next, claims;   /* the next partition to open, and how many may still be opened */
    uint32_t steps;
    bool mine_only, stopped;
    bool driven, again; /* drive() runs; something has been answered meanwhile */
    bool nameless;      /* the pattern is empty: the empty key alone matches */
    uint8_t q_bits;
    struct acl_user *user; /* a reference, if `listing` hides keys from it */
    struct acl_listing listing;
    /* the pattern follows */
};

static struct key_walk *walk_of(struct pending *p)
{
    return (struct key_walk *)(void *)buf_head(&p->index);
}

static struct engine *engine_of(const struct pending *p)
{
    return p->conn->clients->engine;
}

static struct position at_cursor(uint64_t cursor)
{
    return position_from_high(cursor << (64 - KEY_WALK_CURSOR_BITS), 0);
}

static uint64_t cursor_at(const struct position *pos)
{
    return position_high(pos) >> (64 - KEY_WALK_CURSOR_BITS);
}

static uint64_t partition_cursor(const struct key_walk *walk, uint32_t partition)
{
    return (uint64_t)partition << (KEY_WALK_CURSOR_BITS - walk->q_bits);
}

/* --- partitions --- */

static bool is_mine(const struct pending *p, const struct key_walk *walk, uint32_t partition)
{
    return !walk->mine_only || route_is_here(engine_of(p), partition) ||
           (!walk->setup.counts && listing_covers(p->conn, partition));
}

/* The next partition that is wanted becomes the lane's; false if there is none. */
static bool claim(struct pending *p, struct key_walk *walk, struct lane *lane)
{
    while (walk->claims > 0) {
        uint32_t partition = walk->next;
        uint64_t keys;

        walk->claims--;
        walk->next = (partition + 1) & ((1u << walk->q_bits) - 1);
        if (!is_mine(p, walk, partition))
            continue;
        if (walk->count != NULL && key_count_get(walk->count, partition, &keys)) {
            p->sum += (int64_t)keys;
            continue;
        }
        lane->partition = partition;
        lane->open = true;
        lane->at = at_cursor(partition_cursor(walk, partition));
        return true;
    }
    return false;
}

bool key_walk_complete(struct pending *p)
{
    const struct key_walk *walk = walk_of(p);

    for (int i = 0; i < LANES; i++)
        if (walk->lane[i].open || buf_len(&walk->lane[i].batch) > 0)
            return false;
    return walk->claims == 0;
}

uint64_t key_walk_cursor(struct pending *p)
{
    struct key_walk *walk = walk_of(p);
    struct lane *lane = &walk->lane[0];

    if (!lane->open && !claim(p, walk, lane))
        return 0;
    return cursor_at(&lane->at);
}

uint64_t key_walk_most(const struct key_walk *walk)
{
    return walk->setup.most;
}

bool key_walk_stopped(struct pending *p)
{
    return walk_of(p)->stopped;
}

/* --- steps --- */

static void fail(struct pending *p, int status)
{
    if (!p->failed)
        p->error = (struct coord_reply){.status = status};
    p->failed = true;
}

/* A resumable walk has done enough, and its cursor has moved. */
static bool enough(struct pending *p, struct key_walk *walk)
{
    const struct lane *lane = &walk->lane[0];
    uint64_t half_limit = conn_output_limit(p->conn) / 2;
    uint64_t most_bytes = half_limit < MOST_BYTES ? half_limit : MOST_BYTES;

    if (!walk->setup.resumable || (lane->open && cursor_at(&lane->at) <= walk->setup.cursor))
        return false;
    return walk->setup.rows == 0 || walk->steps >= MOST_STEPS || resp_len(&p->parts) > most_bytes;
}

/* Enter a request of this lane, for which there must be room; returns its token. */
static uint64_t begin(struct pending *p, struct key_walk *walk, struct lane *lane, uint32_t what)
{
    uint32_t part = what * LANES + (uint32_t)(lane - walk->lane);

    lane->waits++;
    conn_ask(p->conn, p);
    return pending_request(&p->conn->clients->pending, p, part);
}

/* The engine has not taken it. */
static void take_back(struct pending *p, struct lane *lane, uint64_t token)
{
    uint32_t part;

    pending_answered(&p->conn->clients->pending, token, &part);
    conn_answered(p->conn, p);
    lane->waits--;
}

/* A degraded replica yields only to one that has all keys too: a prefix may have fewer replicas than the ring. */
static uint8_t next_replica(const struct engine *e, const struct lane *lane)
{
    for (uint8_t i = 0; e->index != NULL && i < e->conf.fewest_replicas; i++) {
        const struct ring_walk *list = &e->index->walk[lane->partition];

        if (i < list->primaries && (lane->asked >> i & 1) == 0 &&
            !ring_avoids(e->view, list->member[i]))
            return i;
    }
    return (uint8_t)__builtin_ctz(~lane->asked);
}

static bool has_batches(const struct engine *e)
{
    return e->protocol >= PROTOCOL_ROW_BATCHES;
}

static int ask(struct pending *p, struct key_walk *walk, struct lane *lane, uint8_t replica)
{
    struct engine *e = engine_of(p);
    uint32_t rows = walk->setup.resumable && walk->setup.rows < MOST_ROWS ? walk->setup.rows
                    : walk->setup.round && walk->steps < FIRST_STEPS      ? 2u << walk->steps
                    : p->write && !has_batches(e)                         ? STEP_ROWS
                                                                          : MOST_ROWS;
    struct engine_scan scan = {.partition = lane->partition,
                               .replica = replica,
                               .from = lane->at,
                               .to = walk->to,
                               .type = walk->setup.type,
                               .rows = rows > 0 ? rows : 1,
                               .pattern = slice_of((uint8_t *)(walk + 1), walk->setup.pattern.len)};

    if (replica == LIMIT_REPLICAS)
        return -ERR_NOTFOUND;
    if (!pending_room(&p->conn->clients->pending))
        return -ERR_BUSY;
    uint64_t token = begin(p, walk, lane, PART_ASK + replica);
    int rc = e->scan(e->arg, token, &scan);
    if (rc != 0)
        take_back(p, lane, token);
    return rc;
}

/* The ring may change between two answers, and they must not come from one member, or from two preference lists. */
static bool has_same_primaries(const struct engine *e, const struct lane *lane)
{
    return e->index == NULL ||
           memcmp(lane->primaries, e->index->walk[lane->partition].member,
                  e->index->walk[lane->partition].primaries * sizeof lane->primaries[0]) == 0;
}

static void begin_asking(const struct engine *e, struct lane *lane)
{
    key_merge_begin(&lane->told);
    lane->asked = lane->failed = 0;
    lane->late = false;
    lane->phase = ASKING;
    if (e->index != NULL)
        memcpy(lane->primaries, e->index->walk[lane->partition].member, sizeof lane->primaries);
}

static void fail_without_quorum(struct pending *p, const struct lane *lane)
{
    if (!p->failed)
        p->error = (struct coord_reply){.status = lane->late ? -ERR_TIMEOUT : KEY_WALK_NO_QUORUM,
                                        .flags = lane->partition,
                                        .got = (uint8_t)__builtin_popcount(lane->told.heard)};
    p->failed = true;
}

/* Ask a read quorum of primaries, and another one for each that fails. True when that quorum has answered. */
static bool gather(struct pending *p, struct key_walk *walk, struct lane *lane)
{
    const struct engine *e = engine_of(p);

    if (!has_same_primaries(e, lane)) {
        if (lane->waits > 0)
            return false;
        begin_asking(e, lane);
    }
    while (!key_count_is_quorum(e, lane->partition, lane->asked & ~lane->failed)) {
        uint8_t replica = next_replica(e, lane);
        int rc = ask(p, walk, lane, replica);

        if (rc == -ERR_BUSY) /* an answer that is still to come tries again */
            return false;
        if (rc != 0 && rc != -ERR_UNAVAILABLE)
            break;
        lane->asked |= 1u << replica;
        lane->failed |= rc != 0 ? 1u << replica : 0;
    }
    if (lane->waits > 0)
        return false;
    if (!key_count_is_quorum(e, lane->partition, lane->told.heard))
        fail_without_quorum(p, lane);
    return !p->failed;
}

/* Go on from this key once more, when answers have made room. */
static void hold(struct lane *lane, struct slice key)
{
    struct position pos = position_of(key);

    if (!lane->open || position_compare(&pos, &lane->at) < 0)
        lane->at = pos;
    lane->open = true;
    lane->phase = RESTING;
}

static void pass_on(struct pending *p, struct key_walk *walk, struct lane *lane, struct slice key)
{
    struct lane *before = walk->current;

    if (p->failed || walk->stopped)
        return;
    walk->current = lane;
    if (!walk->setup.each(p, walk, key))
        walk->stopped = true;
    walk->current = before;
}

/* Has every replica that was asked and should have this key told it? */
static bool certain(const struct engine *e, const struct lane *lane, struct slice key, uint32_t who)
{
    uint32_t heard = lane->told.heard;

    if (who != heard)
        heard &= (1u << coord_replicas(e->coord, key)) - 1;
    return heard != 0 && (who & heard) == heard;
}

/* A write or a delete of this key has not come everywhere yet, and may have been acknowledged: a read tells. */
static void read_key(struct pending *p, struct key_walk *walk, struct lane *lane, struct slice key)
{
    struct engine *e = engine_of(p);
    struct msg_GET get = {.key = key, .flags = GET_SUMMARY};

    if (!pending_room(&p->conn->clients->pending)) {
        hold(lane, key);
        return;
    }
    uint64_t token = begin(p, walk, lane, PART_READ + lane->read);
    lane->reads[lane->read++] = key;
    int rc = coord_get(e->coord, token, &get, e->now_us, e->wall_ms);
    if (rc == 0)
        return;
    take_back(p, lane, token);
    if (rc == -ERR_BUSY)
        hold(lane, key);
    else
        fail(p, rc);
}

static void has_been_read(struct pending *p, struct key_walk *walk, struct lane *lane,
                          struct slice key, const struct coord_reply *answer)
{
    struct sibling winner;
    int status;

    bool found = call_winner(p, answer, &winner, &status);

    if (answer->status != 0)
        call_part_failed(p, answer);
    else if (status != 0)
        fail(p, status);
    else if (found && (walk->setup.type == 0 || winner.type == walk->setup.type))
        pass_on(p, walk, lane, key);
}

/* Pass on what has been told, as far as reads are not to be waited for. */
static void tell(struct pending *p, struct key_walk *walk, struct lane *lane)
{
    struct slice key;
    uint32_t who;

    lane->read = 0;
    while (lane->phase == TELLING && lane->read < READS && !walk->stopped && !p->failed) {
        if (!key_merge_take(&lane->told, &key, &who))
            lane->phase = RESTING;
        else if ((key.len > 0 && walk->nameless) ||
                 (walk->user != NULL && !acl_listing_shows(&walk->listing, walk->user, key)))
            continue;
        else if (certain(engine_of(p), lane, key, who))
            pass_on(p, walk, lane, key);
        else
            read_key(p, walk, lane, key);
    }
}

/* All answers of a step are there. */
static void begin_telling(struct key_walk *walk, struct lane *lane)
{
    uint32_t rows = lane->told.rows;

    lane->phase = TELLING;
    lane->open = !lane->told.ended;
    lane->at = lane->told.end;
    walk->steps += rows < MOST_ROWS;
    walk->setup.rows -= rows < walk->setup.rows ? rows : walk->setup.rows;
}

/* --- deletes --- */

static int send_delete(struct pending *p, struct key_walk *walk, struct lane *lane,
                       struct slice key, const struct buf *batch)
{
    struct engine *e = engine_of(p);
    struct msg_PUT put = {.key = key, .op = PUT_DELETE, .flags = PUT_IF_EXISTS};

    if (!pending_room(&p->conn->clients->pending))
        return -ERR_BUSY;
    if (batch != NULL) {
        put.op = PUT_BATCH;
        put.value = buf_slice(batch);
    }
    uint64_t token = begin(p, walk, lane, batch != NULL ? PART_BATCH : PART_DELETE);
    int rc = coord_put(e->coord, token, &put, e->now_us, e->wall_ms);

    if (rc != 0)
        take_back(p, lane, token);
    if (rc != 0 && rc != -ERR_BUSY)
        fail(p, rc);
    return rc;
}

bool key_walk_delete(struct pending *p, struct key_walk *walk, struct slice key)
{
    struct lane *lane = walk->current;
    struct object_row row = {.pos = position_of(key), .key = key};

    if (has_batches(engine_of(p)) && key.len <= OBJECT_BATCH_KEY_MAX) {
        if (buf_len(&lane->batch) == 0)
            object_batch_begin(&lane->writer, &lane->batch, (struct object_batch_head){0});
        if (object_batch_add(&lane->writer, &row))
            return true;
    }
    if (send_delete(p, walk, lane, key, NULL) != 0)
        hold(lane, key);
    return true;
}

static bool is_batch_due(const struct lane *lane)
{
    return buf_len(&lane->batch) > 0 && (!lane->open || lane->writer.batch.rows >= BATCH_ROWS);
}

/* A batch that finds no room confirms nothing. */
static void send_batch(struct pending *p, struct key_walk *walk, struct lane *lane)
{
    struct object_row first;

    if (row_batch_end(&lane->writer.batch) != 0 ||
        object_batch_open(buf_slice(&lane->batch), &(struct object_batch_head){0}, &lane->sent) !=
            0) {
        fail(p, -ERR_NOMEM);
        return;
    }
    struct row_batch rows = lane->sent;

    ASSERT(object_batch_next(&rows, &first));
    lane->phase = DELETING;
    lane->checked = 0;
    buf_clear(&lane->confirmed);
    send_delete(p, walk, lane, first.key, &lane->batch);
}

/* Another scan is no substitute: it may miss a key whose tombstone is on too few replicas. False if there is no room. */
static bool delete_unconfirmed(struct pending *p, struct key_walk *walk, struct lane *lane)
{
    struct slice confirmed = buf_slice(&lane->confirmed);
    struct object_row row;

    for (struct row_batch next = lane->sent; object_batch_next(&next, &row); lane->sent = next) {
        if (!coord_batch_confirms(confirmed, lane->checked) &&
            (lane->waits >= STEP_ROWS || send_delete(p, walk, lane, row.key, NULL) != 0))
            return false;
        lane->checked++;
    }
    buf_clear(&lane->batch);
    lane->phase = RESTING;
    return true;
}

static void go_on(struct pending *p, struct key_walk *walk, struct lane *lane)
{
    while (!p->failed && !walk->stopped) {
        if (lane->phase == ASKING) {
            if (!gather(p, walk, lane))
                return;
            begin_telling(walk, lane);
        } else if (lane->waits > 0) {
            return;
        } else if (lane->phase == TELLING) {
            tell(p, walk, lane);
        } else if (lane->phase == DELETING) {
            if (!delete_unconfirmed(p, walk, lane))
                return;
        } else if (is_batch_due(lane)) {
            send_batch(p, walk, lane);
        } else {
            if (enough(p, walk) || !(lane->open || claim(p, walk, lane)))
                return;
            begin_asking(engine_of(p), lane);
        }
    }
}

/* Ask the workers for their counts, with as many requests in flight as the lanes may have. A worker that cannot be asked leaves
 * its partitions to the others, or to the scan. */
static void ask_for_counts(struct pending *p, struct key_walk *walk)
{
    struct engine *e = engine_of(p);
    struct lane *lane = &walk->lane[0];
    uint32_t target;

    while (lane->waits < LANES * LIMIT_REPLICAS && key_count_next(walk->count, e, &target)) {
        int rc = -ERR_BUSY;

        if (pending_room(&p->conn->clients->pending)) {
            uint64_t token = begin(p, walk, lane, PART_COUNT + target);

            rc = e->count(e->arg, token, (uint16_t)(target / LIMIT_WORKERS),
                          (uint16_t)(target % LIMIT_WORKERS));
            if (rc != 0)
                take_back(p, lane, token);
        }
        if (rc == -ERR_BUSY && lane->waits > 0)
            return;
        key_count_note_asked(walk->count, target);
    }
    if (lane->waits > 0)
        return;
    walk->counting = key_count_end_round(walk->count, e);
    walk->again = true;
}

/* Whatever may go on goes on. Answers may come while it does. */
static void drive(struct pending *p)
{
    struct key_walk *walk = walk_of(p);

    walk->again = true;
    if (walk->driven)
        return;
    walk->driven = true;
    while (walk->again) {
        walk->again = false;
        if (walk->counting && !p->failed)
            ask_for_counts(p, walk);
        for (int i = 0; i < walk->setup.lanes && !walk->counting; i++)
            go_on(p, walk, &walk->lane[i]);
    }
    walk->driven = false;
}

static void walk_answer(struct pending *p, uint32_t part, const struct coord_reply *answer,
                        struct resp_out *out)
{
    struct key_walk *walk = walk_of(p);
    struct lane *lane = &walk->lane[part % LANES];
    uint32_t what = part / LANES;

    (void)out;
    /* Answers may come while keys are still being passed on: no end before that. */
    p->waiting++;
    lane->waits--;
    if (what == PART_DELETE) {
        call_part_failed(p, answer);
    } else if (what == PART_BATCH) {
        struct slice confirmed = coord_batch_confirmed(answer);

        if (answer->status == -ERR_UNKNOWN) /* it could delete a write that follows the reply */
            call_part_failed(p, answer);
        buf_append(&lane->confirmed, confirmed.data, confirmed.len);
    } else if (what >= PART_COUNT) {
        key_count_add(walk->count, engine_of(p), what - PART_COUNT, answer);
    } else if (what >= PART_READ) {
        has_been_read(p, walk, lane, lane->reads[what - PART_READ], answer);
    } else if (answer->status == 0) { /* else another replica is asked instead */
        if (key_merge_add(&lane->told, what - PART_ASK, answer->object, answer->context) != 0)
            fail(p, -ERR_NOMEM);
        if (answer->flags > lane->told.rows)
            lane->told.rows = answer->flags;
    } else {
        lane->failed |= 1u << (what - PART_ASK);
        lane->late |= answer->status == -ERR_TIMEOUT;
    }
    drive(p);
    p->waiting--;
}

static void drop(struct pending *p)
{
    struct key_walk *walk = walk_of(p);

    walk->walkers->lanes -= walk->setup.lanes;
    free(walk->count);
    acl_user_unref(walk->user);
    for (int i = 0; i < LANES; i++) {
        key_merge_free(&walk->lane[i].told);
        buf_free(&walk->lane[i].batch);
        buf_free(&walk->lane[i].confirmed);
    }
}

/* --- the beginning --- */

/* Without memory, all partitions are scanned. */
static void begin_counting(struct key_walk *walk, const struct pending *p)
{
    const struct engine *e = engine_of(p);

    if (walk->setup.counts && e->index != NULL)
        walk->count = key_count_new(e->index->partitions);
    walk->counting = walk->count != NULL;
    for (uint32_t i = 0; walk->counting && i < e->index->partitions; i++)
        if (is_mine(p, walk, i))
            key_count_want(walk->count, i);
}

static void hide_keys(struct key_walk *walk, const struct call *call)
{
    struct acl_user *user = call->conn->user;

    walk->listing =
        acl_listing_of(user, call->conn->database, call->command, call->argc, call->argv);
    if (!walk->listing.shows_all)
        walk->user = acl_user_ref(user);
}

static void place(struct key_walk *walk, struct pending *p)
{
    const struct engine *e = engine_of(p);
    const struct key_walk_setup *s = &walk->setup;
    uint64_t cursor = s->cursor;
    struct lane *lane = &walk->lane[0];

    walk->q_bits = e->view->q_bits;
    walk->claims = 1u << walk->q_bits;
    memset(walk->to.b, 0xff, POSITION_BYTES);
    if (s->slot >= 0) {
        cursor = (uint64_t)s->slot << (KEY_WALK_CURSOR_BITS - 14);
        walk->to.b[0] = (uint8_t)(s->slot >> 6);
        walk->to.b[1] = (uint8_t)(s->slot << 2 | 3);
    } else if (s->round) {
        cursor = rand_id() >> (64 - KEY_WALK_CURSOR_BITS);
    }
    walk->next = (uint32_t)(cursor >> (KEY_WALK_CURSOR_BITS - walk->q_bits));
    if (s->slot >= 0)
        walk->claims = 1;
    else if (!s->round)
        walk->claims -= walk->next;
    else
        walk->claims++; /* the part of the first one that lies before the beginning */
    uint32_t first = walk->next;
    if (!walk->counting && claim(p, walk, lane) && lane->partition == first)
        lane->at = at_cursor(cursor);
}

bool key_walk_room(const struct clients *c, const struct walkers *w)
{
    uint32_t lanes = w == &c->walkers[0] ? 1 : LANES;

    return w->lanes + lanes <= LIMIT_WALKED && pending_room(&c->pending);
}

enum call_result key_walk_begin(struct call *call, const struct key_walk_setup *setup)
{
    const struct engine *e = call->engine;
    struct clients *c = call->clients;
    struct walkers *w = &c->walkers[setup->lanes > 1];

    if (e->view == NULL || e->view->epoch == 0)
        return call_error(call, "CLUSTERDOWN this node has not joined a cluster yet");
    if (call_refused_by_datacenter(call))
        return CALL_DONE;
    if (setup->pattern.len > MOST_PATTERN)
        return call_errorf(call, "ERR pattern exceeds maximum allowed size (%u bytes)",
                           MOST_PATTERN);
    if (call->conn->in_flight > 0) {
        conn_stall(call->conn, CONN_ORDER);
        return CALL_AGAIN;
    }
    if (!key_walk_room(c, w) || (w->line.first != NULL && c->called != call->conn)) {
        conn_stall(call->conn, CONN_WALK);
        clients_stall(c, call->conn, &w->line);
        return CALL_AGAIN;
    }
    struct pending *p = call_many(call, 1, setup->write, walk_answer, setup->finish);
    size_t size = sizeof(struct key_walk) + setup->pattern.len;
    uint8_t *room = buf_reserve(&p->index, size);
    p->issued = p->count;
    if (room == NULL) {
        conn_doom(call->conn);
        p->finish = call_finish_error;
        fail(p, -ERR_NOMEM);
        return call_many_issued(call, p);
    }
    buf_filled(&p->index, size);
    struct key_walk *walk = walk_of(p);
    *walk = (struct key_walk){.setup = *setup, .walkers = w};
    w->lanes += setup->lanes;
    p->drop = drop;
    if (setup->pattern.len > 0)
        memcpy(walk + 1, setup->pattern.data, setup->pattern.len);
    ASSERT(setup->lanes >= 1 && setup->lanes <= LANES && (!setup->resumable || setup->lanes == 1));
    walk->nameless = setup->pattern.data != NULL && setup->pattern.len == 0;
    walk->mine_only =
        setup->mine || (call->conn->port == CLIENTS_WORKER && call->conn->database == 0);
    if (walk->mine_only)
        listing_update(c);
    if (call->command->key_flags & KEY_LISTS)
        hide_keys(walk, call);
    begin_counting(walk, p);
    place(walk, p);
    drive(p);
    if (call->conn->in_flight > 0)
        conn_stall(call->conn, CONN_ORDER);
    return call_many_issued(call, p);
}

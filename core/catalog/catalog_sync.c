/* The exchange of logs between the catalog's replicas, and its barriers. See catalog_sync.h. */
#include "core/catalog/catalog_sync.h"

#include "base/err.h"
#include "base/number.h"
#include "base/rand.h"
#include "base/varint_record.h"
#include "core/planted.h"

/* A peer behind a slow link may answer all the time and never catch up. A round ends after so many timeouts. */
#define ROUND_TIMEOUTS 3

#define KEEP_BYTES ((size_t)64 << 10)

/* Each message repeats all of this, so any message makes up for a lost one. */
struct catalog_header {
    uint64_t session;      /* names the sender's log, and its state for the receiver */
    uint64_t peer_session; /* the receiver's; `echo`, `received` and `answered` belong to it */
    uint64_t serial;       /* not 0: the sender wants a reply */
    uint64_t echo;         /* the highest serial that the sender has seen */
    uint64_t from, to;     /* the batch has the changes between these positions */
    uint64_t head;
    uint64_t received; /* the sender has the receiver's log up to here */
    struct {
        uint64_t asked;    /* the sender's latest round */
        uint64_t answered; /* the receiver's latest round for which the sender has done its part */
        uint64_t durable;  /* that part has reached a disk */
    } scope[CATALOG_SCOPES];
};

// clang-format off
#define CATALOG_HEADER_FIELDS(F) \
    F(session) F(peer_session) F(serial) F(echo) F(from) F(to) F(head) F(received) \
    F(scope[0].asked) F(scope[0].answered) F(scope[0].durable) \
    F(scope[1].asked) F(scope[1].answered) F(scope[1].durable)
// clang-format on
VARINT_RECORD(catalog_header, CATALOG_HEADER_FIELDS);

/*  ABSENT ─► GREETING ─reply─► READY ─batch─► SENDING
 *               ▲                ▲───────reply───┘
 *               └── from any state, when the peer shows another session */
enum peer_state { PEER_ABSENT, PEER_GREETING, PEER_READY, PEER_SENDING };

/* A round of the peer. */
struct request {
    uint64_t asked;
    uint64_t own_round; /* that must end before the answer */
    struct catalog_progress answer;
};

struct peer {
    enum peer_state state;
    uint64_t own_session, session;
    uint64_t serial, echo;
    uint64_t awaited_serial; /* a reply to this or a later one ends GREETING and SENDING */

    uint64_t greeted_at;  /* it probably has the scripts up to this position */
    uint64_t acked, sent; /* positions of this replica's log */
    bool needs_texts;
    uint64_t received, head; /* positions of its log */

    struct request requests[CATALOG_SCOPES];
    struct catalog_progress answers[CATALOG_SCOPES];

    bool must_send;
    bool down;    /* the last send has found no link */
    bool skipped; /* a round has ended without it, and it has sent nothing since */
    uint64_t probed_ms;
    uint64_t silent_since_ms; /* CATALOG_NEVER while it owes nothing */
};

/* ended.round <= started <= wanted, each by at most 1. */
struct rounds {
    uint64_t wanted, started;
    struct catalog_progress ended;
    uint64_t head, started_ms; /* of the one that has started last */
};

struct catalog_sync {
    struct catalog *catalog;
    struct catalog_sync_conf conf;
    struct rand rand;
    struct rounds rounds[CATALOG_SCOPES];
    uint64_t saved;
    bool disk_failing, held;
    struct buf message;
    struct peer peers[];
};

struct catalog_sync *catalog_sync_new(struct catalog *catalog, const struct catalog_sync_conf *conf)
{
    struct catalog_sync *s = calloc(1, sizeof *s + conf->peers * sizeof *s->peers);

    ASSERT(conf->is_hub || (conf->peers == 1 && conf->local_peers == 1));
    if (s == NULL)
        return NULL;
    s->catalog = catalog;
    s->conf = *conf;
    rand_seed(&s->rand, conf->seed);
    return s;
}

void catalog_sync_free(struct catalog_sync *s)
{
    if (s != NULL)
        buf_free(&s->message);
    free(s);
}

/* Peers. */

static bool is_local(const struct catalog_sync *s, const struct peer *p)
{
    return p < s->peers + s->conf.local_peers;
}

static void greet(const struct catalog_sync *s, struct peer *p, uint64_t session)
{
    *p = (struct peer){.state = PEER_GREETING,
                       .own_session = p->own_session,
                       .session = session,
                       .serial = p->serial,
                       .awaited_serial = p->serial + 1,
                       .greeted_at = catalog_head(s->catalog),
                       .received = COORD_BUG(CATALOG_KEEPS_POSITIONS) ? p->received : 0,
                       .must_send = true,
                       .silent_since_ms = CATALOG_NEVER};
}

void catalog_sync_set_peer(struct catalog_sync *s, uint32_t peer, bool exists)
{
    ASSERT(peer < s->conf.peers);
    struct peer *p = &s->peers[peer];

    if (!exists) {
        p->state = PEER_ABSENT;
    } else if (p->state == PEER_ABSENT) {
        p->own_session = rand_next(&s->rand) | 1;
        greet(s, p, 0);
    }
}

static bool is_responsive(const struct catalog_sync *s, const struct peer *p, uint64_t now_ms)
{
    /* The result of the last send may be old, so a round first tries again. */
    if (p->down)
        return p->must_send;
    return p->silent_since_ms == CATALOG_NEVER ||
           now_ms < p->silent_since_ms + (s->conf.is_hub ? s->conf.silence_ms : s->conf.timeout_ms);
}

/* Rounds. */

uint64_t catalog_sync_start(struct catalog_sync *s, enum catalog_scope scope)
{
    /* A round that is running may have passed a peer before the caller's changes. */
    return s->rounds[scope].wanted = s->rounds[scope].started + 1;
}

struct catalog_progress catalog_sync_progress(const struct catalog_sync *s,
                                              enum catalog_scope scope)
{
    return s->rounds[scope].ended;
}

bool catalog_sync_has_answered(const struct catalog_sync *s, uint32_t peer, uint64_t round)
{
    ASSERT(peer < s->conf.peers);
    return s->peers[peer].state != PEER_ABSENT &&
           s->peers[peer].answers[CATALOG_CLUSTER].round >= round;
}

void catalog_sync_saved(struct catalog_sync *s, uint64_t head)
{
    ASSERT(s->conf.is_hub && s->saved <= head && head <= catalog_head(s->catalog));
    s->saved = head;
    s->disk_failing = false;
}

void catalog_sync_save_failed(struct catalog_sync *s)
{
    s->disk_failing = true;
}

void catalog_sync_hold(struct catalog_sync *s, bool held)
{
    s->held = held;
}

static bool is_running(const struct rounds *r)
{
    ASSERT(r->started - r->ended.round <= 1 && r->wanted - r->started <= 1);
    return r->ended.round < r->started;
}

static bool is_in_scope(const struct catalog_sync *s, const struct peer *p,
                        enum catalog_scope scope)
{
    return p->state != PEER_ABSENT && (scope == CATALOG_CLUSTER || is_local(s, p));
}

static bool owes_answer(const struct catalog_sync *s, const struct peer *p,
                        enum catalog_scope scope)
{
    return is_running(&s->rounds[scope]) && is_in_scope(s, p, scope) &&
           p->answers[scope].round < s->rounds[scope].started;
}

static void start_round(struct catalog_sync *s, enum catalog_scope scope, uint64_t now_ms)
{
    struct rounds *r = &s->rounds[scope];

    r->started++;
    r->head = catalog_head(s->catalog);
    r->started_ms = now_ms;
    for (struct peer *p = s->peers; p < s->peers + s->conf.peers; p++)
        p->must_send |= is_in_scope(s, p, scope);
}

/* Returns whether the round has ended. */
static bool try_end_round(struct catalog_sync *s, enum catalog_scope scope, uint64_t now_ms)
{
    struct rounds *r = &s->rounds[scope];
    uint64_t timeouts = (now_ms - r->started_ms) / s->conf.timeout_ms;
    bool durable = s->conf.is_hub && (s->saved >= r->head || COORD_BUG(CATALOG_SYNC_SKIPS_DISK));

    if (s->held && timeouts == 0)
        return false;
    if (s->conf.is_hub && !durable && !s->disk_failing) {
        if (timeouts == 0)
            return false;
        s->disk_failing = true;
    }
    for (const struct peer *p = s->peers; p < s->peers + s->conf.peers; p++) {
        if (!owes_answer(s, p, scope))
            durable |= is_in_scope(s, p, scope) && p->answers[scope].durable;
        else if (is_responsive(s, p, now_ms) && timeouts < ROUND_TIMEOUTS)
            return false;
    }
    for (struct peer *p = s->peers; p < s->peers + s->conf.peers; p++)
        p->skipped |= owes_answer(s, p, scope);
    r->ended = (struct catalog_progress){r->started, durable};
    return true;
}

/* Returns whether a round has started or ended. */
static bool advance_rounds(struct catalog_sync *s, uint64_t now_ms)
{
    bool advanced = false;

    for (enum catalog_scope scope = 0; scope < CATALOG_SCOPES; scope++) {
        const struct rounds *r = &s->rounds[scope];

        if (is_running(r)) {
            advanced |= try_end_round(s, scope, now_ms);
        } else if (r->started < r->wanted) {
            start_round(s, scope, now_ms);
            advanced = true;
        }
    }
    return advanced;
}

/* A hub answers another hub for its own node only, so rounds never wait for each other in a circle. */
static enum catalog_scope scope_for(const struct catalog_sync *s, const struct peer *p,
                                    enum catalog_scope asked)
{
    return is_local(s, p) ? asked : CATALOG_NODE;
}

static void answer_requests(const struct catalog_sync *s, struct peer *p)
{
    for (enum catalog_scope scope = 0; scope < CATALOG_SCOPES; scope++) {
        struct catalog_progress own = s->rounds[scope_for(s, p, scope)].ended;
        struct request *r = &p->requests[scope];

        if (r->answer.round == r->asked || own.round < r->own_round || (s->held && !s->conf.is_hub))
            continue;
        r->answer = (struct catalog_progress){r->asked, s->conf.is_hub && own.durable};
        p->must_send = true;
    }
}

/* Receiving. */

static void take_acknowledgement(struct peer *p, const struct catalog_header *h)
{
    /* It may fall: a delayed message of an earlier session makes the peer start again. */
    p->acked = h->received;
    if (p->state == PEER_READY || h->echo < p->awaited_serial)
        return;
    p->needs_texts = p->state == PEER_SENDING && p->acked < p->sent;
    p->state = PEER_READY;
}

static int take_batch(struct catalog_sync *s, struct peer *p, const struct catalog_header *h,
                      struct slice batch)
{
    bool from_worker = s->conf.is_hub && is_local(s, p);
    bool has_gap = h->from > p->received && !COORD_BUG(CATALOG_SKIPS_GAP);
    /* The order in a delayed batch proves nothing: a register from before that batch may have moved behind it since. */
    bool is_complete = !has_gap && (h->to >= p->head || COORD_BUG(CATALOG_ORDER_BEFORE_HEAD));
    int rc = catalog_merge(s->catalog, batch,
                           (from_worker ? CATALOG_FROM_LOCAL | CATALOG_FROM_BYSTANDER : 0) |
                               (is_complete ? 0 : CATALOG_FROM_GAP));

    if (rc == 0 && !has_gap)
        p->received = max_u64(p->received, h->to);
    /* The peer sees that the batch is not acknowledged, and repeats it with all texts. */
    return rc == -ERR_NOTFOUND ? 0 : rc;
}

static void take_rounds(struct catalog_sync *s, struct peer *p, const struct catalog_header *h)
{
    for (enum catalog_scope scope = 0; scope < CATALOG_SCOPES; scope++) {
        struct request *r = &p->requests[scope];

        if (h->scope[scope].answered > p->answers[scope].round)
            p->answers[scope] =
                (struct catalog_progress){h->scope[scope].answered, h->scope[scope].durable != 0};
        if (h->scope[scope].asked <= r->asked)
            continue;
        r->asked = h->scope[scope].asked;
        if (s->conf.is_hub && (is_local(s, p) || !COORD_BUG(CATALOG_SYNC_SKIPS_WORKERS)))
            r->own_round = catalog_sync_start(s, scope_for(s, p, scope));
    }
}

int catalog_sync_receive(struct catalog_sync *s, uint32_t peer, struct slice message,
                         uint64_t now_ms)
{
    ASSERT(peer < s->conf.peers);
    struct peer *p = &s->peers[peer];
    struct catalog_header h;

    if (!catalog_header_unpack(&message, &h) || h.session == 0 || h.from > h.to || h.to > h.head ||
        (h.from < h.to) != (message.len > 0))
        return -ERR_FORMAT;
    if (p->state == PEER_ABSENT)
        return 0;
    bool current = h.peer_session == p->own_session;

    if (current && h.received > catalog_head(s->catalog))
        return -ERR_FORMAT;
    if (h.session != p->session)
        greet(s, p, h.session);
    p->head = max_u64(p->head, h.head);
    int rc = take_batch(s, p, &h, message);

    if (rc != 0)
        return rc;
    p->silent_since_ms = now_ms;
    p->skipped = false;
    p->echo = max_u64(p->echo, h.serial);
    p->must_send |= h.serial != 0;
    if (current)
        take_acknowledgement(p, &h);
    /* A request or an answer stands for all that the peer had when it sent it. The head of a delayed message proves
     * nothing, because a script from before it may have moved behind it since. */
    if (current && (p->received >= p->head || COORD_BUG(CATALOG_SYNC_SKIPS_BACKLOG)))
        take_rounds(s, p, &h);
    return 0;
}

/* Sending. */

/* A skipped peer is probed until it replies. Meanwhile no round waits for it again. */
static bool owes_reply(const struct catalog_sync *s, const struct peer *p)
{
    return p->state != PEER_READY || p->skipped || owes_answer(s, p, CATALOG_NODE) ||
           owes_answer(s, p, CATALOG_CLUSTER);
}

static struct catalog_header header_for(const struct catalog_sync *s, const struct peer *p)
{
    struct catalog_header h = {.session = p->own_session,
                               .peer_session = p->session,
                               .echo = p->echo,
                               .from = p->acked,
                               .to = p->acked,
                               .head = catalog_head(s->catalog),
                               .received = p->received};

    for (enum catalog_scope scope = 0; scope < CATALOG_SCOPES; scope++) {
        h.scope[scope].asked = is_in_scope(s, p, scope) ? s->rounds[scope].started : 0;
        h.scope[scope].answered = p->requests[scope].answer.round;
        h.scope[scope].durable = p->requests[scope].answer.durable;
    }
    return h;
}

/* Another hub usually gets a text from the node where it was added, and a hub has what it has sent to a worker. */
static struct catalog_texts texts_for(const struct catalog_sync *s, const struct peer *p)
{
    return (struct catalog_texts){.all = p->needs_texts,
                                  .new_after = p->greeted_at,
                                  .only_local = !s->conf.is_hub || !is_local(s, p)};
}

static int send_message(struct catalog_sync *s, struct peer *p, bool with_batch, bool wants_reply)
{
    uint8_t room[VARINT_RECORD_MAX(catalog_header)] = {0};
    struct catalog_header h = header_for(s, p);
    int rc = buf_append(&s->message, room, sizeof room);

    h.serial = wants_reply ? ++p->serial : 0;
    if (with_batch) {
        ASSERT(p->state == PEER_READY && wants_reply);
        if (rc == 0)
            rc = catalog_encode(s->catalog, &h.to, texts_for(s, p), s->conf.batch_bytes,
                                &s->message);
        p->state = PEER_SENDING;
        p->awaited_serial = h.serial;
        p->sent = h.to;
    }
    if (rc == 0) {
        struct slice header = catalog_header_pack(&h, room);

        buf_consume(&s->message, sizeof room - header.len);
        memcpy(buf_head(&s->message), header.data, header.len);
        rc = s->conf.send(s->conf.context, (uint32_t)(p - s->peers), buf_slice(&s->message));
    }
    buf_clear(&s->message);
    buf_shrink(&s->message, KEEP_BYTES);
    return rc;
}

/* A batch is never repeated on a timer, which would fill a slow link. The reply to a probe shows that it was lost. */
static void serve_peer(struct catalog_sync *s, struct peer *p, uint64_t now_ms)
{
    bool with_batch = p->state == PEER_READY && p->acked < catalog_head(s->catalog);
    bool waits = with_batch || owes_reply(s, p);
    bool probes =
        waits && (p->serial < p->awaited_serial || now_ms >= p->probed_ms + s->conf.probe_ms);

    answer_requests(s, p);
    if (with_batch || probes)
        p->probed_ms = now_ms;
    if (with_batch || probes || p->must_send)
        p->down = send_message(s, p, with_batch, with_batch || probes) == -ERR_UNAVAILABLE;
    p->must_send = false;
    if (p->down || !waits)
        p->silent_since_ms = CATALOG_NEVER;
    else if (p->silent_since_ms == CATALOG_NEVER)
        p->silent_since_ms = now_ms;
}

uint64_t catalog_sync_turn(struct catalog_sync *s, uint64_t now_ms)
{
    uint64_t due_ms;

    advance_rounds(s, now_ms);
    do {
        bool runs = is_running(&s->rounds[CATALOG_NODE]) || is_running(&s->rounds[CATALOG_CLUSTER]);

        due_ms = runs ? now_ms + s->conf.probe_ms : CATALOG_NEVER;
        for (struct peer *p = s->peers; p < s->peers + s->conf.peers; p++) {
            if (p->state == PEER_ABSENT)
                continue;
            serve_peer(s, p, now_ms);
            if (owes_reply(s, p))
                due_ms = min_u64(due_ms, p->probed_ms + s->conf.probe_ms);
        }
    } while (advance_rounds(s, now_ms));
    return due_ms;
}

/* Links between workers, as workers/link/link_set.h promises them: one stream for each ordered pair. A
 * stream keeps order and loses nothing while it lives; when it breaks, what was on its way is lost
 * and the sender is told, sooner or later. Some seeds are rougher: messages are lost without a word,
 * doubled (answers and merges, never what must not be carried out twice) and overtake each other. */
#define RANDOM_STREAM RANDOM_NETWORK
#include "tests/messages.h"
#include "tests/sim/sim.h"

#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "tests/sim/message_names.h"

#include <stdlib.h>

struct flight { /* a message on its way, with its own copy of all bytes */
    uint16_t from_node, from_worker, to_node, to_worker;
    uint64_t generation;
    bool copy; /* doubled by the network: the stream may have another generation by now */
    struct msg m;
    uint8_t bytes[];
};

/* A number that differs when what is sent differs, for the trace. */
static uint64_t msg_sum(struct msg *m)
{
    uint64_t sum = (uint64_t)m->kind;

    switch (m->kind) {
#define MESSAGE(name, number, text)                                                                \
    case MSG_##name: {                                                                             \
        struct msg_##name *x = &m->u.name;
#define U64(field)   sum = sum * 31 + x->field;
#define U32(field)   sum = sum * 31 + x->field;
#define U8(field)    sum = sum * 31 + x->field;
#define BYTES(field) sum = hash64_seed(x->field.data, x->field.len, sum);
#define END(name)                                                                                  \
    (void)x;                                                                                       \
    break;                                                                                         \
    }
#include "core/proto/msg.def"
    }
    return sum;
}

static struct stream *stream_of(struct sim *s, const struct flight *f)
{
    return &s->net.stream[f->from_node][f->from_worker][f->to_node][f->to_worker];
}

static uint64_t address(unsigned from_node, unsigned from_worker, unsigned node, unsigned worker)
{
    return (uint64_t)from_node << 24 | from_worker << 16 | node << 8 | worker;
}

static void break_stream(struct sim *s, uint64_t a, uint64_t notice_after);

static void note_stalled_pull(struct sim *s, struct slice position)
{
    unsigned key = disk_row_at(s, (const struct position *)position.data);

    ASSERT(key < SIM_KEYS);
    s->net.pages_lost_at[key] = s->now;
}

/* The source's link has refused or dropped a message. The puller's own link may be sound, so only its timeout tells it. */
static void note_lost_answer(struct sim *s, const struct msg *m)
{
    if (m->kind == MSG_PAGES)
        note_stalled_pull(s, m->u.PAGES.position);
}

static void lose(struct sim *s, struct flight *f)
{
    oracle_message_lost(s, &s->node[f->to_node].worker[f->to_worker], &f->m);
    if (f->m.kind == MSG_FETCH_PAGES && f->m.u.FETCH_PAGES.request != 0)
        note_stalled_pull(s, f->m.u.FETCH_PAGES.position);
    note_lost_answer(s, &f->m);
    free(f);
}

static void deliver(struct sim *s, const struct event *e)
{
    struct flight *f = e->p;
    struct worker *to = &s->node[f->to_node].worker[f->to_worker];

    if (node_defer(s, f->to_node, e))
        return;
    if (stream_of(s, f)->generation != f->generation || !to->up) {
        if (to->up && s->node[f->from_node].worker[f->from_worker].up)
            note_lost_answer(s, &f->m);
        free(f);
        return;
    }
    if (s->net.blocked[f->from_node][f->to_node]) { /* TCP sends it again until somebody gives up */
        if (s->net.loss > 0 && sim_percent(s, 50))
            lose(s, f);
        else
            sim_after(s, sim_range(s, MS(20), MS(200)), deliver, f, 0, 0);
        return;
    }
    if (!node_knows(s, f->to_node, f->from_node)) { /* the receiver has closed the link */
        break_stream(s, address(f->from_node, f->from_worker, f->to_node, f->to_worker), MS(1));
        free(f);
        return;
    }
    sim_trace(s, msg_name((int)f->m.kind), f->from_node * 10u + f->from_worker,
              f->to_node * 10u + f->to_worker, e->a);
    /* Any message is a sign of life, as in link_out_heard(). The distant races rely on that. The other runs wait for the PONG, which is
     * the worse case. */
    if (s->commands && s->conf.leaf_bytes != 0 && s->net.site != 0)
        s->net.stream[f->to_node][f->to_worker][f->from_node][f->from_worker].doubted_at = 0;
    worker_message(to, f->from_node, f->from_worker, &f->m);
    free(f);
}

/* May this be carried out twice? */
static bool repeatable(int kind)
{
    return kind != MSG_PUT;
}

static bool is_far(const struct sim *s, unsigned a, unsigned b)
{
    return ((s->net.site >> a ^ s->net.site >> b) & 1) != 0;
}

uint64_t net_wan_delay(struct sim *s, unsigned from, unsigned to)
{
    if (!node_is_remote(s, from, to))
        return 0;
    return s->net.wan_us[s->node[from].site][s->node[to].site] +
           sim_range(s, 0, s->net.wan_jitter_us);
}

static uint64_t draw_distance(struct sim *s, unsigned a, unsigned b)
{
    if (node_is_remote(s, a, b))
        return net_wan_delay(s, a, b);
    return is_far(s, a, b) ? s->net.distance_us + sim_range(s, 0, s->net.distance_jitter_us) : 0;
}

static void measure(struct sim *s, unsigned from, unsigned to)
{
    s->net.round_trip_us[from][to] =
        is_far(s, from, to) ? 2 * (s->net.distance_us + s->net.distance_jitter_us) : 0;
    s->net.round_trip_us[from][to] += 2 * s->net.wan_us[s->node[from].site][s->node[to].site];
}

static void heartbeat(struct sim *s, const struct event *e)
{
    (void)e;
    for (unsigned from = 0; from < s->nodes; from++)
        for (unsigned to = 0; to < s->nodes; to++)
            measure(s, from, to);
}

void net_separate(struct sim *s, uint32_t site)
{
    s->net.site = site;
    s->net.separated_at = s->now;
    s->net.distance_us = sim_range(s, MS(5), MS(160));
    s->net.distance_jitter_us = sim_range(s, 0, MS(80));
    sim_trace(s, "separate", site, s->net.distance_us, s->net.distance_jitter_us);
    sim_after(s, SEC(1), heartbeat, NULL, 0, 0);
}

static uint64_t travel_time(struct sim *s, const struct flight *f)
{
    uint64_t slow = s->node[f->from_node].slow_us + s->node[f->to_node].slow_us;
    unsigned loss = s->node[f->from_node].loss_percent + s->node[f->to_node].loss_percent;

    if (f->from_node == f->to_node)
        return sim_range(s, 3, 60);
    if (loss > 0 && sim_percent(s, loss))
        return MS(200); /* the shortest retransmission timeout */
    return s->net.latency_us + sim_range(s, 0, s->net.jitter_us) +
           (slow > 0 ? sim_range(s, 0, slow) : 0) + draw_distance(s, f->from_node, f->to_node);
}

static void launch(struct sim *s, struct flight *f, uint64_t sum)
{
    struct stream *stream = stream_of(s, f);
    uint64_t at = s->now + travel_time(s, f);
    bool local = f->from_node == f->to_node;

    if (!local && rand_below(sim_rand(s), 1000) < s->net.loss) {
        lose(s, f);
        return;
    }
    if (local || rand_below(sim_rand(s), 1000) >= s->net.reorder) {
        if (at <= stream->last_arrival)
            at = stream->last_arrival + 1;
        stream->last_arrival = at;
    }
    sim_after(s, at - s->now, deliver, f, sum, 0);
}

int net_send(struct worker *from, unsigned node, unsigned worker, const struct msg *m)
{
    struct sim *s = from->sim;
    struct stream *stream = &s->net.stream[from->node][from->index][node][worker];

    if (!stream->up || !stream->live)
        note_lost_answer(s, m);
    if (!stream->up || (stream->leaving && m->kind == MSG_PUT))
        return -ERR_UNAVAILABLE;
    if (node != from->node && !s->calm && s->chaos && rand_below(sim_rand(s), 5000) == 0) {
        stream->changed_at = s->now;
        note_lost_answer(s, m);
        return -ERR_BUSY;
    }
    if (node_is_remote(s, from->node, node))
        dc_check_crossing(s, from->node, node, m);
    oracle_message_sent(s, from, m);
    if (m->kind == MSG_READ)
        oracle_read_sent(s, from, m->u.READ.request);
    struct slice *slices[MESSAGE_SLICES];
    struct msg copy = *m;
    size_t bytes = slices_bytes(slices, msg_slices(&copy, slices));
    int copies = node != from->node && repeatable((int)m->kind) &&
                         rand_below(sim_rand(s), 1000) < s->net.duplicate
                     ? 2
                     : 1;

    s->net.messages++;
    s->net.forwarded_reads += m->kind == MSG_GET;
    s->net.forwarded[node] += m->kind == MSG_PUT;
    if (m->kind == MSG_MERGE && (m->u.MERGE.flags & MERGE_REPAIR) != 0)
        s->net.repairs++;
    if (!stream->live)
        return 0; /* into the void: nobody has noticed yet */
    while (copies-- > 0) {
        struct flight *f = malloc(sizeof *f + bytes);

        ASSERT(f != NULL);
        f->from_node = from->node;
        f->from_worker = from->index;
        f->to_node = (uint16_t)node;
        f->to_worker = (uint16_t)worker;
        f->generation = stream->generation;
        f->m = *m;
        slices_move(slices, msg_slices(&f->m, slices), f->bytes);
        launch(s, f, msg_sum(&f->m));
    }
    return 0;
}

bool net_reachable(const struct worker *from, unsigned node, unsigned worker)
{
    return from->sim->net.stream[from->node][from->index][node][worker].up;
}

static void notice(struct sim *s, const struct event *e);

static struct stream *stream_at(struct sim *s, uint64_t a)
{
    return &s->net.stream[a >> 24 & 255][a >> 16 & 255][a >> 8 & 255][a & 255];
}

/* Break a stream; the sender notices after a while. */
static void break_stream(struct sim *s, uint64_t a, uint64_t notice_after)
{
    struct stream *stream = stream_at(s, a);

    if (!stream->live)
        return;
    stream->live = false;
    stream->changed_at = s->now;
    stream->generation++;
    sim_after(s, notice_after, notice, NULL, a, stream->generation);
}

/* What a worker says of its end travels back on each stream that leads to it; the answer follows the last
 * write that it was given there. */
static void heard(struct sim *s, const struct event *e)
{
    struct stream *stream = stream_at(s, e->a);

    if (stream->generation == e->b)
        stream->heard = true;
}

static void hear(struct sim *s, const struct event *e)
{
    struct stream *stream = stream_at(s, e->a);
    uint64_t at = s->now + s->net.latency_us + s->net.jitter_us;

    if (node_defer(s, e->a >> 24 & 255, e))
        return;
    if (stream->generation != e->b || s->net.blocked[e->a >> 8 & 255][e->a >> 24 & 255])
        return;
    stream->leaving = true;
    stream->last_arrival = at > stream->last_arrival ? at : stream->last_arrival + 1;
    sim_after(s, stream->last_arrival - s->now, heard, NULL, e->a, e->b);
}

static void tell_of_end(struct sim *s, uint64_t a)
{
    struct stream *stream = stream_at(s, a);

    if (stream->live)
        sim_after(s, s->net.latency_us + sim_range(s, 0, s->net.jitter_us), hear, NULL, a,
                  stream->generation);
}

void net_worker_leaves(struct sim *s, unsigned node, unsigned worker)
{
    for (unsigned n = 0; n < s->nodes; n++)
        for (unsigned w = 0; w < s->workers; w++)
            if (n != node)
                tell_of_end(s, address(n, w, node, worker));
}

bool net_worker_left(const struct sim *s, unsigned node, unsigned worker)
{
    for (unsigned n = 0; n < s->nodes; n++) {
        for (unsigned w = 0; w < s->workers; w++) {
            const struct stream *stream = &s->net.stream[n][w][node][worker];

            if (n != node && stream->live && !stream->heard)
                return false;
        }
    }
    return true;
}

/* Others learn of the end by their own streams, and hear out what it has said before they believe it. */
void net_worker_ends(struct sim *s, unsigned node, unsigned worker)
{
    for (unsigned n = 0; n < s->nodes; n++) {
        for (unsigned w = 0; w < s->workers; w++) {
            struct stream *out = &s->net.stream[node][worker][n][w];
            uint64_t left = out->last_arrival > s->now ? out->last_arrival - s->now : 0;

            if (n == node && w == worker)
                continue;
            out->up = out->live = false; /* of the same generation: what is on its way arrives */
            out->changed_at = s->now;
            break_stream(s, address(n, w, node, worker), left + sim_range(s, 20, MS(2)));
        }
    }
}

static bool can_talk(struct sim *s, unsigned a, unsigned b)
{
    return !s->net.blocked[a][b] && !s->net.blocked[b][a];
}

static void sign_of_life(struct sim *s, const struct event *e)
{
    unsigned from = e->a >> 24 & 255, to = e->a >> 8 & 255;
    struct stream *stream = stream_at(s, e->a);

    if (!stream->up || (stream->live && can_talk(s, from, to) && !node_frozen(s, to))) {
        stream->doubted_at = 0;
        measure(s, from, to);
    } else {
        sim_after(s, MS(5), sign_of_life, NULL, e->a, 0);
    }
}

void net_doubt(struct worker *from, unsigned node, unsigned worker)
{
    struct sim *s = from->sim;
    uint64_t a = address(from->node, from->index, node, worker);

    if (stream_at(s, a)->doubted_at != 0)
        return;
    stream_at(s, a)->doubted_at = s->now;
    uint64_t one_way_us = s->net.latency_us + draw_distance(s, from->node, node);

    sim_after(s, 2 * one_way_us + s->node[node].slow_us, sign_of_life, NULL, a, 0);
}

bool net_answers(const struct worker *from, unsigned node, unsigned worker)
{
    uint64_t since = from->sim->net.stream[from->node][from->index][node][worker].doubted_at;

    uint64_t round_trip_us = from->sim->net.round_trip_us[from->node][node];

    return since == 0 || from->sim->now < since + MS(10) + round_trip_us * 3 / 2;
}

/* Whoever calls has its answers: they wait for the other connection (link_out_expect()). */
static void expect(struct sim *s, struct stream *back)
{
    if (back->up)
        return;
    back->up = back->live = true;
    back->leaving = back->heard = false;
    back->changed_at = s->now;
    back->last_arrival = s->now + 2 * s->net.latency_us;
}

static void connect(struct sim *s, const struct event *e)
{
    unsigned from = e->a >> 24 & 255, to = e->a >> 8 & 255;
    struct stream *stream = stream_at(s, e->a);

    if (stream->up || stream->generation != e->b || !s->node[from].worker[e->a >> 16 & 255].up)
        return;
    bool known = node_knows(s, from, to) && node_knows(s, to, from);

    if (known && s->node[to].worker[e->a & 255].up && can_talk(s, from, to) &&
        !node_frozen(s, to) && !node_frozen(s, from)) {
        stream->up = stream->live = true;
        stream->leaving = stream->heard = false;
        stream->changed_at = s->now;
        stream->last_arrival = s->now;
        expect(s, &s->net.stream[to][e->a & 255][from][e->a >> 16 & 255]);
        sim_trace(s, "connect", e->a, 0, 0);
        if (node_is_remote(s, from, to))
            measure(s, from, to);
        if (s->node[to].worker[e->a & 255].leaves_at != 0 && from != to)
            tell_of_end(s, e->a);
        return;
    }
    uint64_t longest_us = known && !node_is_remote(s, from, to) ? MS(100) : SEC(1);

    sim_after(s, sim_range(s, MS(10), longest_us), connect, NULL, e->a, e->b);
}

static void notice(struct sim *s, const struct event *e)
{
    unsigned from = e->a >> 24 & 255, from_worker = e->a >> 16 & 255;
    struct stream *stream = stream_at(s, e->a);
    struct worker *w = &s->node[from].worker[from_worker];

    if (node_defer(s, from, e))
        return;
    if (!w->up || !stream->up || stream->live || stream->generation != e->b)
        return;
    stream->up = false;
    stream->changed_at = s->now;
    sim_trace(s, "link down", e->a, 0, 0);
    sim_after(s, sim_range(s, MS(1), MS(50)), connect, NULL, e->a, e->b);
    worker_link_down(w, e->a >> 8 & 255, e->a & 255);
}

void net_worker_gone(struct sim *s, unsigned node, unsigned worker, bool silent)
{
    for (unsigned n = 0; n < s->nodes; n++) {
        for (unsigned w = 0; w < s->workers; w++) {
            struct stream *out = &s->net.stream[node][worker][n][w];
            bool reset = n == node || (!silent && can_talk(s, n, node));

            if (n == node && w == worker)
                continue;
            out->up = out->live = false;
            out->changed_at = s->now;
            out->generation++;
            break_stream(s, address(n, w, node, worker),
                         reset ? sim_range(s, 20, MS(2)) : sim_range(s, MS(200), MS(700)));
        }
    }
}

void net_worker_back(struct sim *s, unsigned node, unsigned worker)
{
    for (unsigned n = 0; n < s->nodes; n++) {
        for (unsigned w = 0; w < s->workers; w++) {
            uint64_t out = address(node, worker, n, w);

            if (n == node && w == worker)
                continue;
            sim_after(s, sim_range(s, 50, MS(5)), connect, NULL, out,
                      stream_at(s, out)->generation);
        }
    }
}

static void check_silence(struct sim *s, const struct event *e)
{
    unsigned from = e->a >> 24 & 255, to = e->a >> 8 & 255;
    struct stream *stream = stream_at(s, e->a);

    if (stream->generation == e->b && (!can_talk(s, from, to) || node_frozen(s, to)))
        break_stream(s, e->a, 0);
}

void net_suspect(struct sim *s, unsigned from, unsigned to)
{
    uint64_t longest_us = node_is_remote(s, from, to) ? SEC(3) : MS(1200);

    for (unsigned fw = 0; fw < s->workers; fw++) {
        for (unsigned tw = 0; tw < s->workers; tw++) {
            uint64_t a = address(from, fw, to, tw);

            sim_after(s, sim_range(s, MS(250), longest_us), check_silence, NULL, a,
                      stream_at(s, a)->generation);
        }
    }
}

void net_reset(struct sim *s, unsigned from, unsigned to)
{
    for (unsigned fw = 0; fw < s->workers; fw++)
        for (unsigned tw = 0; tw < s->workers; tw++)
            if (s->node[from].worker[fw].up)
                break_stream(s, address(from, fw, to, tw), sim_range(s, 0, MS(5)));
}

void net_heal(struct sim *s)
{
    memset(s->net.blocked, 0, sizeof s->net.blocked);
    memset(s->net.severed_until, 0, sizeof s->net.severed_until);
    s->net.loss = s->net.duplicate = s->net.reorder = 0;
    if (s->net.site != 0)
        net_separate(s, 0);
}

bool net_well_since(const struct sim *s, unsigned a, unsigned b, uint64_t since)
{
    if (s->net.site != 0 || s->net.separated_at >= since)
        return false;
    if (s->net.blocked[a][b] || s->net.blocked[b][a] || s->net.unblocked_at[a][b] >= since ||
        s->net.unblocked_at[b][a] >= since)
        return false;
    for (unsigned aw = 0; aw < s->workers; aw++) {
        for (unsigned bw = 0; bw < s->workers; bw++) {
            const struct stream *there = &s->net.stream[a][aw][b][bw];
            const struct stream *back = &s->net.stream[b][bw][a][aw];

            if (a == b && aw == bw)
                continue;
            if (!there->up || !there->live || there->changed_at >= since || !back->up ||
                !back->live || back->changed_at >= since)
                return false;
        }
    }
    return true;
}

bool net_down_since(const struct sim *s, unsigned from, unsigned to, uint64_t since)
{
    for (unsigned fw = 0; fw < s->workers; fw++) {
        for (unsigned tw = 0; tw < s->workers; tw++) {
            const struct stream *stream = &s->net.stream[from][fw][to][tw];

            if (stream->up || stream->changed_at >= since)
                return false;
        }
    }
    return true;
}

/* Plans and the state of the cluster, for people and as JSON. Runs in gossipd; changes nothing. */
#include "base/json.h"
#include "base/table.h"
#include "conf/conf_sizing.h"
#include "core/member/member_datacenter.h"
#include "gossipd/admin/admin.h"
#include "gossipd/admin/admin_datacenter.h"
#include "gossipd/health/admin_database.h"
#include "gossipd/health/admin_group_show.h"
#include "gossipd/health/admin_moves.h"
#include "gossipd/health/catalog_health.h"
#include "gossipd/health/datacenter_show.h"
#include "gossipd/node/warnings.h"

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#define SECOND_US 1000000u
#define IDLE_S    10 /* a change in which nothing has come about for so long may have come to a stop */

static const char *const phase_names[] = {"settled", "moving",   "joint", "guarded",
                                          "fenced",  "switched", "closed"};
#define PHASES (sizeof phase_names / sizeof phase_names[0])

static const char *going_name(uint8_t going)
{
    return going == MEMBER_LEAVES ? "leaving" : going == MEMBER_GONE ? "removed" : "";
}

void admin_describe(struct gossipd *g, const struct ring_change *c, char *out, size_t size)
{
    char node[LIMIT_NAME], with[LIMIT_NAME];

    admin_name(g, &c->node, node, sizeof node);
    switch ((enum ring_change_kind)c->kind) {
    case RING_JOIN:
        if (c->weight != 0)
            snprintf(out, size, "join %s with weight %u", node, c->weight);
        else
            snprintf(out, size, "join %s", node);
        return;
    case RING_LEAVE:
        snprintf(out, size, "leave %s", node);
        return;
    case RING_REPLACE:
        snprintf(out, size, "replace %s by %s", node, admin_name(g, &c->with, with, sizeof with));
        return;
    case RING_REMOVE:
        snprintf(out, size, "force-remove %s", node);
        return;
    case RING_WEIGHT:
        snprintf(out, size, "weight of %s: %u", node, c->weight);
        return;
    case RING_JOIN_DATACENTER:
    case RING_LEAVE_DATACENTER:
    case RING_REMOVE_DATACENTER:
        admin_datacenter_describe(g, c, out, size);
        return;
    }
    snprintf(out, size, "?");
}

static void list_changes(struct gossipd *g, const struct ring_change *list, uint32_t count,
                         FILE *out)
{
    char what[256];

    for (uint32_t i = 0; i < count; i++) {
        admin_describe(g, &list[i], what, sizeof what);
        fprintf(out, "  %s\n", what);
    }
}

static void json_changes(struct gossipd *g, struct json *j, const char *name,
                         const struct ring_change *list, uint32_t count)
{
    char what[256];

    json_array(j, name);
    for (uint32_t i = 0; i < count; i++) {
        admin_describe(g, &list[i], what, sizeof what);
        json_text(j, NULL, what);
    }
    json_end(j);
}

static void json_balance(struct json *j, const struct ring_view *v, const struct ring_balance *b)
{
    char text[CONF_SIZING_TEXT] = "";

    if (b->uneven)
        conf_sizing_describe(v, b, text);
    json_object(j, "worker_balance");
    json_number(j, "workers", b->workers);
    json_number(j, "workers_without_vnodes", b->idle_workers);
    json_text(j, "least_even_node", b->member != RING_NO_OWNER ? v->members[b->member].name : "");
    json_number(j, "vnodes_min", b->fewest);
    json_number(j, "vnodes_max", b->most);
    json_bool(j, "uneven", b->uneven);
    json_number(j, "recommended_partitions", b->recommended);
    json_text(j, "warning", text);
    json_end(j);
}

/* ---- plans ---- */

static struct ring_balance balance_after(const struct gossipd *g, const struct member_plan *p)
{
    static struct ring_view then;
    struct ring_balance b;

    then = *p->then;
    then.groups = g->view.groups;
    ring_balance_judge(&then, &b);
    return b;
}

static void print_balance(const struct gossipd *g, const struct member_plan *p, FILE *out)
{
    const struct ring_balance b = balance_after(g, p);
    char text[CONF_SIZING_TEXT];

    if (!b.uneven)
        return;
    conf_sizing_describe(p->then, &b, text);
    fprintf(out, "warning: %s\n", text);
}

/* Keys and bytes that one replica of a partition has, judging by this node's: files and write buffers. */
struct estimate {
    uint64_t vnodes, keys, bytes;
};

static uint64_t size_on_disk(struct gossipd *g, uint32_t partition)
{
    char path[CONF_PATH + 64];
    struct stat st;

    snprintf(path, sizeof path, "%s/vnodes/%u/data.mdb", g->conf.node.data_dir, partition);
    return stat(path, &st) == 0 ? (uint64_t)st.st_blocks * 512 : 0;
}

static struct estimate judge_by_own(struct gossipd *g)
{
    struct estimate e = {0};

    gossipd_map_workers(g);
    for (uint32_t i = 0; i < g->conf.node.workers; i++) {
        const struct worker_seg *w = &g->watch.workers[i];

        for (uint32_t p = 0; segment_mapped(&w->segment) && p < w->body->partitions; p++) {
            const struct worker_vnode *v = &w->body->vnodes[p];

            if (atomic_load_explicit(&v->state, memory_order_acquire) != WORKER_VNODE_OPEN)
                continue;
            e.vnodes++;
            e.keys += atomic_load_explicit(&v->keys, memory_order_relaxed) +
                      atomic_load_explicit(&v->buffered_keys, memory_order_relaxed);
            e.bytes +=
                size_on_disk(g, p) + atomic_load_explicit(&v->buffered_bytes, memory_order_relaxed);
        }
    }
    return e;
}

static uint64_t share(uint64_t of, const struct estimate *e, uint32_t replicas)
{
    return e->vnodes == 0 ? 0 : of * replicas / e->vnodes;
}

/* Does a partition lose all its replicas? */
static bool is_lost(const struct ring_walker *now, uint32_t p)
{
    struct ring_walk old;

    ring_walker_walk(now, p, now->view->n, &old);
    return ring_change_is_lost(now->view, &old);
}

/* Which partitions do, as 3, 7-9. */
static void print_lost(const struct ring_view *v, FILE *out)
{
    struct ring_walker now;
    const char *before = "";
    uint32_t q = 1u << v->q_bits;

    ring_walker_init(&now, v, v->owner);
    for (uint32_t p = 0; p < q; p++) {
        uint32_t first = p;

        if (!is_lost(&now, p))
            continue;
        while (p + 1 < q && is_lost(&now, p + 1))
            p++;
        fprintf(out, first == p ? "%s%u" : "%s%u-%u", before, first, p);
        before = ", ";
    }
}

/* What the administrator should know before saying yes. */
static void print_proof(const struct member_plan *p, FILE *out)
{
    const struct ring_proof *f = &p->proof;
    uint32_t q = 1u << p->then->q_bits;

    if (f->short_lists == 0 && f->short_zones == 0)
        fprintf(out, "placement check: each of the %u preference lists has %u distinct nodes", q,
                f->least);
    else
        fprintf(out, "INVALID PLAN: %u of %u preference lists have too few distinct nodes",
                f->short_lists, q);
    if (f->zones > 1)
        fprintf(out, " and %u distinct zones", f->least_zones);
    fputs("\n", out);
    if (f->short_zones > 0)
        fprintf(out, "INVALID PLAN: %u preference lists span fewer zones than they could\n",
                f->short_zones);
    if (f->fewer_than_before)
        fprintf(out, "INVALID PLAN: keys would have %u replicas, fewer than now\n", f->want);
    else if (f->fewer_than_n)
        fprintf(out, "note: too few nodes for N=%u: each key will have %u %s\n", p->then->n,
                f->want, f->want == 1 ? "copy" : "copies");
    if (f->lost == 0)
        return;
    fprintf(out,
            "DATA LOSS: %u of %u partitions will be empty, because all their replicas are on "
            "removed nodes that are down: ",
            f->lost, q);
    print_lost(p->then, out);
    fputs("\n", out);
}

static void print_plan(struct gossipd *g, const struct member_plan *p,
                       const struct group_moves *groups, FILE *out)
{
    const struct estimate e = judge_by_own(g);
    char bytes[TABLE_NUMBER], keys[TABLE_NUMBER];
    struct table t;

    fprintf(out, "plan %016llx, from ring epoch %llu:\n", (unsigned long long)p->id,
            (unsigned long long)p->now->epoch);
    list_changes(g, g->change->staged.list, g->change->staged.count, out);
    table_begin(&t, "node|zone|state|>weight|>partitions|>after|>receives|>hands off|>keys "
                    "(est.)|>bytes (est.)");
    for (uint16_t i = 0; i < p->then->member_count; i++) {
        const struct member *m = &p->then->members[i];

        if (m->state == MEMBER_LEFT)
            continue;
        table_add(&t, "%s", m->name);
        table_add(&t, "%s", m->zone);
        table_add(&t, "%s",
                  m->going != MEMBER_STAYS ? going_name(m->going) : admin_state_label(m->state));
        table_add(&t, "%u", m->weight);
        table_add(&t, "%u", p->moves.before[i]);
        table_add(&t, "%u", p->moves.after[i]);
        table_add(&t, "%u", p->moves.gains[i]);
        table_add(&t, "%u", p->moves.losses[i]);
        table_add(&t, "%s",
                  number_count(keys, share(e.keys, &e, p->moves.gains[i]) + groups->keys[i]));
        table_add(&t, "%s",
                  number_bytes(bytes, share(e.bytes, &e, p->moves.gains[i]) + groups->bytes[i]));
    }
    table_print(&t, out, NULL);
    for (uint16_t i = 0; i < p->then->member_count; i++)
        if (p->then->members[i].going == MEMBER_GONE && p->then->members[i].state < MEMBER_FAULTY &&
            !ring_change_replaces(g->change->staged.list, g->change->staged.count,
                                  &p->then->members[i].id))
            fprintf(out,
                    "note: %s is up, but will be removed without handing off its data; use leave "
                    "to hand it off first\n",
                    p->then->members[i].name);
    for (const struct member *m = p->then->members; m < p->then->members + p->then->member_count;
         m++)
        if (m->unfinished && m->going == MEMBER_GONE)
            fprintf(out,
                    "note: %s has left, but has not handed off all its data. Writes that only it "
                    "has will be lost\n",
                    m->name);
    fprintf(out, "%u of %u partitions move; 'receives' and 'hands off' count replicas\n",
            p->moves.moving, 1u << p->then->q_bits);
    admin_moves_print(groups, out);
    print_proof(p, out);
    print_balance(g, p, out);
    if (p->sound)
        fprintf(out, "to apply this plan: clockwise cluster commit %016llx\n",
                (unsigned long long)p->id);
    else
        fputs("this plan cannot be committed\n", out);
}

/* Who has what to give to whom. */
static void json_moves(struct json *j, const struct ring_view *v)
{
    struct ring_walker now, then;
    struct ring_walk old, next;

    ring_walker_init(&now, v, v->owner);
    ring_walker_init(&then, v, v->next);
    json_array(j, "moves");
    for (uint32_t p = 0; p < 1u << v->q_bits; p++) {
        ring_walker_walk(&now, p, v->n, &old);
        ring_walker_walk(&then, p, v->n, &next);
        if (old.print == next.print)
            continue;
        json_object(j, NULL);
        json_number(j, "partition", p);
        json_array(j, "from");
        for (uint8_t i = 0; i < old.primaries; i++)
            json_text(j, NULL, v->members[old.member[i]].name);
        json_end(j);
        json_array(j, "to");
        for (uint8_t i = 0; i < next.primaries; i++)
            json_text(j, NULL, v->members[next.member[i]].name);
        json_end(j);
        json_end(j);
    }
    json_end(j);
}

static void json_lost(struct json *j, const struct ring_view *v)
{
    struct ring_walker now;

    ring_walker_init(&now, v, v->owner);
    json_array(j, "partitions_lost");
    for (uint32_t p = 0; p < 1u << v->q_bits; p++)
        if (is_lost(&now, p))
            json_number(j, NULL, p);
    json_end(j);
}

static void json_plan(struct gossipd *g, const struct member_plan *p,
                      const struct group_moves *groups, FILE *out)
{
    const struct estimate e = judge_by_own(g);
    const struct ring_balance balance = balance_after(g, p);
    struct json j;

    json_begin(&j, out);
    json_object(&j, NULL);
    json_hex(&j, "plan", p->id);
    json_number(&j, "epoch", p->now->epoch);
    json_bool(&j, "sound", p->sound);
    json_changes(g, &j, "changes", g->change->staged.list, g->change->staged.count);
    json_number(&j, "partitions", 1u << p->then->q_bits);
    json_number(&j, "partitions_moving", p->moves.moving);
    json_array(&j, "nodes");
    for (uint16_t i = 0; i < p->then->member_count; i++) {
        const struct member *m = &p->then->members[i];

        if (m->state == MEMBER_LEFT)
            continue;
        json_object(&j, NULL);
        json_text(&j, "name", m->name);
        json_text(&j, "zone", m->zone);
        json_text(&j, "state", ring_state_name(m->state));
        json_text(&j, "going", going_name(m->going));
        json_number(&j, "weight", m->weight);
        json_number(&j, "partitions_before", p->moves.before[i]);
        json_number(&j, "partitions_after", p->moves.after[i]);
        json_number(&j, "replicas_received", p->moves.gains[i]);
        json_number(&j, "replicas_given_away", p->moves.losses[i]);
        json_number(&j, "keys_received", share(e.keys, &e, p->moves.gains[i]) + groups->keys[i]);
        json_number(&j, "bytes_received", share(e.bytes, &e, p->moves.gains[i]) + groups->bytes[i]);
        json_end(&j);
    }
    json_end(&j);
    json_object(&j, "proof");
    json_number(&j, "distinct_nodes_wanted", p->proof.want);
    json_number(&j, "distinct_nodes_least", p->proof.least);
    json_number(&j, "distinct_zones_wanted", p->proof.want_zones);
    json_number(&j, "distinct_zones_least", p->proof.least_zones);
    json_number(&j, "short_lists", p->proof.short_lists + p->proof.short_zones);
    json_bool(&j, "fewer_replicas_than_n", p->proof.fewer_than_n);
    json_bool(&j, "fewer_replicas_than_before", p->proof.fewer_than_before);
    json_end(&j);
    json_balance(&j, p->then, &balance);
    json_lost(&j, p->then);
    json_moves(&j, p->then);
    admin_moves_json(groups, p->then, &j);
    json_end(&j);
}

void admin_show_plan(struct gossipd *g, const struct member_plan *plan, const struct health *h,
                     bool json, FILE *out)
{
    static struct group_moves groups;

    admin_moves_count(h, g->members.ring.founding.id != 0, plan->then, &groups);
    if (json)
        json_plan(g, plan, &groups, out);
    else
        print_plan(g, plan, &groups, out);
}

/* ---- status ---- */

/* How far the change under way has come: replicas to be filled, and those that are. */
struct transfers {
    uint32_t phases[PHASES];
    uint32_t to_fill, filled;
    uint32_t member_to_fill[LIMIT_MEMBERS], member_filled[LIMIT_MEMBERS];
    /* Of those that are faulty: replicas that the change goes on without, or waits for. */
    uint32_t member_excused[LIMIT_MEMBERS], member_awaited[LIMIT_MEMBERS];
    uint32_t member_missed[LIMIT_MEMBERS]; /* and that others cannot be filled without */
    uint64_t elapsed_s;
    uint64_t idle_s; /* since anybody has come further */
    uint64_t eta_s;  /* 0: not known */
};

static void follow_faulty(struct gossipd *g, const struct ring_view *v, const struct ring_walk *old,
                          const struct ring_walk *next, uint32_t p, struct transfers *t)
{
    uint16_t faulty[LIMIT_REPLICAS];
    bool waits;
    unsigned count = ring_change_excused(v, old, next, g->change->progress, p,
                                         g->members.conf.quorum, faulty, &waits);

    for (unsigned i = 0; i < count; i++)
        (waits ? t->member_awaited : t->member_excused)[faulty[i]]++;
}

/* Old owners that are faulty, and may be all that have something: as core/available/object/horizon.h counts them. */
static void follow_missed(struct gossipd *g, const struct ring_view *v, const struct ring_walk *old,
                          uint32_t p, struct transfers *t)
{
    unsigned faulty = 0, gone = 0;

    if (v->phase[p] == RING_SETTLED)
        return;
    bool fills = v->phase[p] == RING_MOVING || v->phase[p] == RING_FENCED;

    for (uint8_t i = 0; i < old->primaries; i++) {
        faulty += v->members[old->member[i]].state == MEMBER_FAULTY;
        gone += v->members[old->member[i]].going == MEMBER_GONE;
    }
    for (uint8_t i = 0; i < old->primaries; i++) {
        const struct member *m = &v->members[old->member[i]];
        bool missed = ring_change_awaits(v, old, i)
                          ? faulty > ring_change_tolerance(g->members.conf.quorum)
                          : fills && gone == old->primaries && !m->written_off;

        t->member_missed[old->member[i]] += m->state == MEMBER_FAULTY && missed;
    }
}

uint64_t admin_time_to_go(uint32_t filled, uint32_t to_fill, uint64_t elapsed_s, uint64_t idle_s)
{
    uint64_t busy_s = elapsed_s - idle_s + 1;

    if (filled == 0 || filled >= to_fill || (idle_s >= IDLE_S && idle_s * filled > 4 * busy_s))
        return 0;
    return (elapsed_s + 1) * (to_fill - filled) / filled + 1;
}

static void follow(struct gossipd *g, const struct ring_view *v, struct transfers *t)
{
    struct ring_walker now, then;
    struct ring_walk old, next;

    memset(t, 0, sizeof *t);
    ring_walker_init(&now, v, v->owner);
    ring_walker_init(&then, v, v->next);
    for (uint32_t p = 0; p < 1u << v->q_bits; p++) {
        t->phases[v->phase[p] < PHASES ? v->phase[p] : 0]++;
        ring_walker_walk(&now, p, v->n, &old);
        ring_walker_walk(&then, p, v->n, &next);
        for (uint8_t i = 0; i < next.primaries; i++) {
            uint16_t m = next.member[i];

            if (!ring_change_is_new(&old, &next, &g->members.conf.quorum, m))
                continue;
            bool filled = g->change->progress[m].step[p] >= STEP_WHOLE;
            t->to_fill++;
            t->filled += filled;
            t->member_to_fill[m]++;
            t->member_filled[m] += filled;
        }
        follow_faulty(g, v, &old, &next, p, t);
        follow_missed(g, v, &old, p, t);
    }
    t->elapsed_s = (loop_now_us(g->loop) - g->watch.started_us) / SECOND_US;
    t->idle_s = (loop_now_us(g->loop) - g->watch.done_us) / SECOND_US;
    t->eta_s = admin_time_to_go(t->filled, t->to_fill, t->elapsed_s, t->idle_s);
}

/* Has it left so long ago that not even its name is known any more? */
static bool is_forgotten(struct gossipd *g, const struct member *m)
{
    return m->state == MEMBER_LEFT && !m->unfinished && member_find(&g->members, &m->id) == NULL;
}

/* A node of this data centre that is not in its ring. */
static bool is_outsider(const struct gossipd *g, const struct ring_view *v,
                        const struct member_row *row)
{
    return row->m.state != MEMBER_LEFT && ring_find_anywhere(v, &row->m.id) == RING_NO_OWNER &&
           !member_is_remote(&g->members, row);
}

static void add_health_columns(struct table *t, const struct health *h, uint16_t member)
{
    const struct report *r = h->report[member];
    const char *unknown = h->view.members[member].state == MEMBER_LEFT ? "-" : "?";
    char text[TABLE_NUMBER];

    table_add(t, "%s", r != NULL ? number_count(text, r->out_of_sync) : unknown);
    table_add(t, "%s", r != NULL ? number_count(text, r->hints) : unknown);
    table_add(t, "%s", number_count(text, h->hints_for[member]));
}

static void print_members(struct gossipd *g, const struct health *h, const struct transfers *f,
                          FILE *out)
{
    const struct ring_view *v = &h->view;
    static struct ring_moves moves;
    char place[WARNING_PLACE];
    struct table t;

    ring_change_moves(v, &moves);
    table_begin(&t, "node|gossip address|zone|state|>weight|>partitions|>after|>replicas|>received|"
                    ">out of sync|>hints held|>hints for it|protocol");
    for (uint16_t i = 0; i < v->member_count; i++) {
        const struct member *m = &v->members[i];

        if (is_forgotten(g, m))
            continue;
        warnings_place(m->address, m->gossip_port, place);
        table_add(&t, "%s%s", m->name, i == v->self ? " (this node)" : "");
        table_add(&t, "%s", place);
        table_add(&t, "%s", m->zone);
        table_add(&t, m->degraded == DEGRADED_NO ? "%s%s%s" : "%s%s%s, bad %s",
                  admin_member_label(m), m->going == MEMBER_STAYS ? "" : ", ", going_name(m->going),
                  degraded_cause_name(m->degraded));
        table_add(&t, "%u", m->weight);
        table_add(&t, "%u", moves.before[i]);
        table_add(&t, "%u", moves.after[i]);
        table_add(&t, "%u", moves.replicas[i]);
        if (f->member_to_fill[i] > 0)
            table_add(&t, "%u of %u", f->member_filled[i], f->member_to_fill[i]);
        else
            table_add(&t, "-");
        add_health_columns(&t, h, i);
        table_add(&t, "%u", m->protocol);
    }
    for (uint16_t k = 0; k < g->members.count; k++) {
        const struct member *m = &g->members.row[k].m;

        if (!is_outsider(g, v, &g->members.row[k]))
            continue;
        warnings_place(m->address, m->gossip_port, place);
        table_add(&t, "%s%s", m->name, k == 0 ? " (this node)" : "");
        table_add(&t, "%s", place);
        table_add(&t, "%s", m->zone);
        table_add(&t, "%s, not in the ring", admin_state_label(m->state));
        table_add(&t, "%u", m->weight);
        for (int column = 0; column < 7; column++)
            table_add(&t, "-");
        table_add(&t, "%u", m->protocol);
    }
    table_print(&t, out, NULL);
}

static void print_change(struct gossipd *g, const struct ring_view *v, const struct transfers *f,
                         FILE *out)
{
    const struct member_ring *r = &g->members.ring;
    uint32_t moving = (1u << v->q_bits) - f->phases[RING_SETTLED];
    char text[TABLE_NUMBER];

    fprintf(out, "\nring change in progress for %s:\n", number_duration(text, f->elapsed_s * 1000));
    list_changes(g, r->change, r->change_count, out);
    fprintf(out, "  replicas copied: %u of %u", f->filled, f->to_fill);
    if (f->filled > 0)
        fprintf(out, ", %.1f per second", (double)f->filled / (double)(f->elapsed_s + 1));
    if (f->eta_s > 0)
        fprintf(out, ", about %s remaining", number_duration(text, f->eta_s * 1000));
    else if (f->filled < f->to_fill && f->idle_s >= IDLE_S)
        fprintf(out, ", no progress for %s", number_duration(text, f->idle_s * 1000));
    fprintf(out, "\n  %u of %u partitions copied, %u handed over\n",
            moving - f->phases[RING_MOVING], moving,
            f->phases[RING_SWITCHED] + f->phases[RING_CLOSED]);
    for (uint16_t i = 0; i < v->member_count; i++) {
        if (f->member_awaited[i] > 0)
            fprintf(out,
                    "  waiting for %s, which is down, in %u partitions: too few other replicas are "
                    "in sync. Start it or force-remove it\n",
                    v->members[i].name, f->member_awaited[i]);
        if (f->member_missed[i] > 0)
            fprintf(out,
                    "  waiting for %s, which is down, in %u partitions: it may hold the only copy "
                    "of some keys. Start it or force-remove it\n",
                    v->members[i].name, f->member_missed[i]);
        if (f->member_excused[i] > 0)
            fprintf(out,
                    "  continuing without %s, which is down, in %u partitions: its replicas are "
                    "rebuilt when it returns\n",
                    v->members[i].name, f->member_excused[i]);
    }
    if (v->self != RING_NO_OWNER && g->watch.copied.epoch == r->epoch && g->watch.copied.keys > 0)
        fprintf(out, "  this node has received %llu keys, %s\n",
                (unsigned long long)g->watch.copied.keys,
                number_bytes(text, g->watch.copied.bytes));
}

static void print_status(struct gossipd *g, const struct health *h, const struct transfers *f,
                         FILE *out)
{
    const struct ring_view *v = &h->view;
    const struct member_staged *s = &g->change->staged;
    /* Founding, and a wiped disk, make rings that nobody has committed. */
    const struct member_row *by = member_find(&g->members, &v->proposer);
    char name[LIMIT_NAME], when[TABLE_NUMBER];

    admin_health_print(h, out);
    if (v->epoch == 0)
        fprintf(out, "cluster %s: no ring yet\n", g->members.conf.cluster);
    else
        fprintf(out, "cluster %s: ring epoch %llu%s%s, %u partitions, N=%u, protocol %u%s, %s\n",
                g->members.conf.cluster, (unsigned long long)v->epoch, by != NULL ? " by " : "",
                by != NULL ? by->m.name : "", 1u << v->q_bits, v->n,
                member_common_protocol(&g->members),
                g->members.upgrade.state.hold != 0 ? " (held)" : "",
                health_is_changing(h) ? "ring change in progress" : "no ring change");
    print_members(g, h, f, out);
    datacenter_show_tables(h, out);
    catalog_health_print(h, out);
    admin_group_show_table(g, h, out);
    if (v->epoch != 0 && ring_change_is_open(v))
        print_change(g, v, f, out);
    if (h->shards_moving > 0)
        fprintf(out, "%s%u %s still moving to other nodes\n", ring_change_is_open(v) ? "  " : "\n",
                h->shards_moving, h->shards_moving == 1 ? "shard is" : "shards are");
    if (s->count > 0) {
        fprintf(out, "\nstaged by %s, not committed:\n", admin_name(g, &s->by, name, sizeof name));
        list_changes(g, s->list, s->count, out);
    }
    for (uint32_t i = g->change->lost > MEMBER_LOST ? g->change->lost - MEMBER_LOST : 0;
         i < g->change->lost; i++) {
        const struct member_lost *l = &g->change->last_lost[i % MEMBER_LOST];

        fprintf(out,
                "\ndiscarded at %s: the ring change of epoch %llu lost to a concurrent change of "
                "epoch %llu; stage it again if you still want it:\n",
                number_time(when, l->wall_ms), (unsigned long long)l->version.epoch,
                (unsigned long long)l->winner.epoch);
        list_changes(g, l->list, l->count, out);
    }
}

static void json_members(struct gossipd *g, struct json *j, const struct health *h,
                         const struct transfers *f)
{
    const struct ring_view *v = &h->view;
    static struct ring_moves moves;

    ring_change_moves(v, &moves);
    json_array(j, "members");
    for (uint16_t i = 0; i < v->member_count; i++) {
        const struct member *m = &v->members[i];

        if (is_forgotten(g, m))
            continue;
        datacenter_show_member(m, j);
        json_text(j, "going", going_name(m->going));
        json_text(j, "degraded", degraded_cause_name(m->degraded));
        json_bool(j, "in_ring", m->state != MEMBER_LEFT);
        json_number(j, "weight", m->weight);
        json_number(j, "protocol", m->protocol);
        json_number(j, "partitions", moves.before[i]);
        json_number(j, "partitions_after", moves.after[i]);
        json_number(j, "replicas", moves.replicas[i]);
        json_number(j, "replicas_to_fill", f->member_to_fill[i]);
        json_number(j, "replicas_filled", f->member_filled[i]);
        json_number(j, "replicas_excused", f->member_excused[i]);
        json_number(j, "replicas_awaited", f->member_awaited[i]);
        json_number(j, "replicas_missed", f->member_missed[i]);
        json_number(j, "hints_pending", h->hints_for[i]);
        json_bool(j, "reported", h->report[i] != NULL);
        if (h->report[i] != NULL) {
            json_number(j, "hints_held", h->report[i]->hints);
            json_number(j, "replicas_out_of_sync", h->report[i]->out_of_sync);
        }
        json_end(j);
    }
    for (uint16_t k = 0; k < g->members.count; k++) {
        const struct member *m = &g->members.row[k].m;

        if (!is_outsider(g, v, &g->members.row[k]))
            continue;
        datacenter_show_member(m, j);
        json_bool(j, "in_ring", false);
        json_number(j, "weight", m->weight);
        json_number(j, "protocol", m->protocol);
        json_end(j);
    }
    json_end(j);
}

static void json_status(struct gossipd *g, const struct health *h, const struct transfers *f,
                        FILE *out)
{
    const struct ring_view *v = &h->view;
    const struct member_staged *s = &g->change->staged;
    struct status_database sizes[LIMIT_DATABASES];
    struct json j;

    json_begin(&j, out);
    json_object(&j, NULL);
    admin_health_json(h, true, &j);
    json_text(&j, "cluster", g->members.conf.cluster);
    json_number(&j, "epoch", v->epoch);
    json_number(&j, "partitions", v->epoch == 0 ? 0 : 1u << v->q_bits);
    json_number(&j, "n", v->n);
    json_number(&j, "protocol", member_common_protocol(&g->members));
    json_bool(&j, "protocol_held", g->members.upgrade.state.hold != 0);
    json_number(&j, "protocol_min", member_protocol_min(&g->members));
    json_bool(&j, "changing", health_is_changing(h));
    json_members(g, &j, h, f);
    if (v->epoch != 0)
        json_balance(&j, v, &h->balance);
    admin_group_show_json(g, h, &j);
    admin_database_sizes(h, sizes);
    admin_database_json(h, sizes, DATABASES_ALL, false, &j);
    json_object(&j, "phases");
    for (unsigned i = 0; i < PHASES; i++)
        json_number(&j, phase_names[i], f->phases[i]);
    json_end(&j);
    json_number(&j, "replicas_to_fill", f->to_fill);
    json_number(&j, "replicas_filled", f->filled);
    json_number(&j, "shards_moving", h->shards_moving);
    json_number(&j, "elapsed_s", f->elapsed_s);
    json_number(&j, "idle_s", f->idle_s);
    json_number(&j, "eta_s", f->eta_s);
    json_changes(g, &j, "last_change", g->members.ring.change, g->members.ring.change_count);
    json_changes(g, &j, "staged", s->list, s->count);
    json_array(&j, "lost");
    for (uint32_t i = g->change->lost > MEMBER_LOST ? g->change->lost - MEMBER_LOST : 0;
         i < g->change->lost; i++) {
        const struct member_lost *l = &g->change->last_lost[i % MEMBER_LOST];

        json_object(&j, NULL);
        json_number(&j, "epoch", l->version.epoch);
        json_number(&j, "winner_epoch", l->winner.epoch);
        json_number(&j, "wall_ms", l->wall_ms);
        json_changes(g, &j, "changes", l->list, l->count);
        json_end(&j);
    }
    json_end(&j);
    json_end(&j);
}

void admin_show_status(struct gossipd *g, const struct health *h, bool json, FILE *out)
{
    static struct transfers f;

    memset(&f, 0, sizeof f);
    if (h->view.epoch != 0)
        follow(g, &h->view, &f);
    if (json)
        json_status(g, h, &f, out);
    else
        print_status(g, h, &f, out);
}

void admin_show_progress(struct gossipd *g, const struct ring_view *v, uint32_t *to_copy,
                         uint32_t *copied)
{
    static struct transfers f;

    follow(g, v, &f);
    *to_copy = f.to_fill;
    *copied = f.filled;
}

/* What administrators may ask for. The rules are in core/member/member_change.c; here are the words. Runs in
 * gossipd. */
#include "base/err.h"
#include "base/json.h"
#include "base/log.h"
#include "base/number.h"
#include "base/text.h"
#include "core/ring/datacenter.h"
#include "gossipd/admin/admin.h"
#include "gossipd/admin/admin_datacenter.h"
#include "gossipd/admin/admin_place.h"
#include "gossipd/admin/admin_scale.h"
#include "gossipd/admin/admin_shard.h"
#include "gossipd/health/admin_database.h"
#include "gossipd/health/admin_group_show.h"
#include "gossipd/health/copy_summary.h"
#include "gossipd/node/data_loss_host.h"
#include "ipc/sockaddr.h"

#include <ctype.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#define ACCEPT_US 3000000u /* accept-loss waits this long for the disk */

/* Elections and lag that end within this time are not reported. */

struct request {
    struct gossipd *g;
    const struct admin_words *words;
    struct admin_request *call;
    FILE *out;
};

/* A short answer, in words or as JSON; errors are words always. */
static bool say(const struct request *r, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
static bool say(const struct request *r, const char *format, ...)
{
    char text[1024];
    struct json j;

    FORMAT_ARGUMENTS(text, sizeof text, format);
    if (!r->words->json) {
        fprintf(r->out, "%s\n", text);
        return true;
    }
    json_begin(&j, r->out);
    json_object(&j, NULL);
    json_text(&j, "done", text);
    json_number(&j, "staged", r->g->change->staged.count);
    json_end(&j);
    return true;
}

bool admin_fail(FILE *out, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    vfprintf(out, format, args);
    va_end(args);
    return false;
}

#define fail(request, ...) admin_fail((request)->out, __VA_ARGS__)

/* ---- whom is it about ---- */

/* Is this how one may call a member: by name, id (or at least six digits of it), ADDRESS:PORT of its
 * gossip or of its clients? */
static bool is_called(const struct member *m, const char *text)
{
    char place[LIMIT_ADDR + 8], id[2 * NODE_ID_BYTES + 1];

    node_id_format(&m->id, id);
    if (strcmp(m->name, text) == 0 ||
        (strlen(text) >= 6 && strncasecmp(id, text, strlen(text)) == 0))
        return true;
    const char *form = strchr(m->address, ':') != NULL ? "[%s]:%u" : "%s:%u";
    snprintf(place, sizeof place, form, m->address, m->gossip_port);
    if (strcmp(place, text) == 0)
        return true;
    snprintf(place, sizeof place, form, m->address, m->port);
    return strcmp(place, text) == 0;
}

/* The id of whoever is called so; false if that is nobody, or not one alone. Members of the ring that
 * gossip does not know any more can be named by their id. */
static bool find(const struct request *r, const char *text, struct node_id *id)
{
    const struct membership *m = &r->g->members;
    unsigned found = 0;

    for (uint16_t i = 0; i < m->count; i++) {
        if (!is_called(&m->row[i].m, text))
            continue;
        found += found == 0 || !node_id_equal(id, &m->row[i].m.id);
        *id = m->row[i].m.id;
    }
    if (found > 1)
        return fail(r, "'%s' matches more than one member: use the node ID", text);
    if (found == 1 && member_is_remote(m, member_find(m, id)))
        return fail(r, "%s is in data centre %s, which has its own ring: ask a node there", text,
                    member_find(m, id)->m.datacenter);
    if (found == 1)
        return true;
    return node_id_parse(id, text) == 0
               ? true
               : fail(r, "there is no member '%s': clockwise cluster status lists the members",
                      text);
}

/* A numeric ADDRESS:PORT; IPv6 addresses in brackets. */
static bool read_place(const char *text, struct member_endpoint *out)
{
    const char *colon = strrchr(text, ':');
    size_t len = colon == NULL ? 0 : (size_t)(colon - text);
    struct sockaddr_storage numeric;
    char *end = NULL;

    if (len > 2 && text[0] == '[' && text[len - 1] == ']') {
        text++;
        len -= 2;
    }
    if (len == 0 || len >= sizeof out->address)
        return false;
    memcpy(out->address, text, len);
    out->address[len] = 0;
    unsigned long port = strtoul(colon + 1, &end, 10);
    out->port = (uint16_t)port;
    return isdigit((unsigned char)colon[1]) && *end == 0 && port > 0 && port < 65536 &&
           sockaddr_make(out->address, out->port, &numeric) != 0;
}

/* Was the node that lives there refused, as far as is known here? `why` says what is wrong, and what helps. */
static bool is_refused(const struct gossipd *g, const struct member_endpoint *place, char *why,
                       size_t size)
{
    const struct member_refusal *r = member_refusal_at(&g->members, place->address, place->port);

    if (r == NULL)
        return false;
    switch ((enum gossip_refusal)r->reason) {
    case GOSSIP_REFUSED_CLUSTER:
        snprintf(why, size,
                 "it has a different number of partitions; this cluster has %u. Or it has a "
                 "different db0_mode",
                 1u << g->members.conf.q_bits);
        break;
    case GOSSIP_REFUSED_VERSION:
        snprintf(why, size,
                 "it has no protocol version in common with the members: check its version, "
                 "protocol_min and protocol_max");
        break;
    case GOSSIP_REFUSED_NAME:
        snprintf(why, size, "another member is called '%s': give the new node a unique name",
                 r->taken);
        break;
    case GOSSIP_REFUSED_ID:
        snprintf(why, size,
                 "it has the node ID of '%s', probably from a copied data directory: start it with "
                 "an empty one",
                 r->taken);
        break;
    }
    return true;
}

/* Is nothing heard of what it says? Who says that it lives there may have lied: not to be asked of a member that is
 * there. */
static bool is_stranger(const struct gossipd *g, const struct member_endpoint *place, char *why,
                        size_t size)
{
    enum packet_doubt doubt = packet_doubt(&g->box, place->address, place->port);

    if (doubt != PACKET_NO_DOUBT)
        snprintf(why, size, "it has a different %s",
                 doubt == PACKET_OTHER_CLUSTER ? "cluster name" : "secret");
    return doubt != PACKET_NO_DOUBT;
}

/* Like find(), for one that is to join: who is not known yet is asked to introduce itself. */
static bool find_joiner(const struct request *r, const char *text, struct node_id *id)
{
    struct gossipd *g = r->g;
    struct member_endpoint place;
    char nothing[1], why[256];
    FILE *quiet = fmemopen(nothing, 1, "w");
    struct request silent = *r;

    silent.out = quiet != NULL ? quiet : r->out;
    bool found = find(&silent, text, id);
    if (quiet != NULL)
        fclose(quiet);
    if (!found && member_find(&g->members, id) != NULL)
        return find(r, text, id); /* it says why */
    const struct member_row *row = found ? member_find(&g->members, id) : NULL;
    if (row != NULL && node_id_is_among(g->members.ring.id, g->members.ring.count, id))
        return true; /* the plan will say why not */
    if (row != NULL) {
        memcpy(place.address, row->m.address, sizeof place.address);
        place.port = row->m.gossip_port;
    } else if (!read_place(text, &place)) {
        return fail(r,
                    "there is no node '%s': use a name that clockwise cluster status lists, or a "
                    "numeric ADDRESS:GOSSIP_PORT",
                    text);
    }
    bool there = row != NULL && row->m.state < MEMBER_FAULTY;
    /* Who was refused was no stranger then. */
    bool unfit = (!there && is_stranger(g, &place, why, sizeof why)) ||
                 is_refused(g, &place, why, sizeof why);
    if (there && !unfit)
        return member_ring_known(&g->members, row)
                   ? true
                   : fail(
                         r,
                         "TRYAGAIN %s is in a ring of its own, because it was started without this "
                         "cluster's seeds. Restart it with those seeds and an empty data directory",
                         row->m.name);
    g->members.host.sync(g, place.address, place.port);
    if (unfit) /* it may be starting again without the difference */
        return fail(r, "TRYAGAIN the node at %s:%u is refused: %s", place.address, place.port, why);
    if (row != NULL)
        return fail(r,
                    "TRYAGAIN %s %s: start it before it joins. If it is running or keeps exiting, "
                    "check its log",
                    row->m.name, row->m.state == MEMBER_FAULTY ? "is down" : "has left");
    return fail(
        r,
        "TRYAGAIN no node answers at %s. Check that it is running and that this is its gossip "
        "port. Its log shows whether its cluster name, secret or number of partitions differs",
        text);
}

/* ---- errors of plans ---- */

static bool explain(const struct request *r, int rc, const struct ring_change *list, uint32_t count,
                    uint32_t at)
{
    char what[256] = "", joiner[LIMIT_NAME] = "it";

    if (at < count)
        admin_describe(r->g, &list[at], what, sizeof what);
    if (at < count && list[at].kind == RING_REPLACE)
        admin_name(r->g, &list[at].with, joiner, sizeof joiner);
    const char *sep = what[0] != 0 ? ": " : "";
    switch (-rc) {
    case ERR_NOTFOUND:
        return fail(r, "%s%s%s", what, sep,
                    count == 0 ? "no changes are staged"
                               : "the node is unknown or not a member of the ring");
    case ERR_EXISTS:
        return fail(r, "%s%s%s is a member of the ring already", what, sep, joiner);
    case ERR_DENIED:
        return fail(r,
                    "%s%s%s has left the ring, and its node ID cannot be reused: start it with an "
                    "empty data directory",
                    what, sep, joiner);
    case ERR_INVAL:
        return fail(r, "%s%sthe node is already leaving or removed, or the weight is out of range",
                    what, sep);
    case ERR_BUSY:
        return fail(r, "a change of a data centre needs a plan of its own: commit or clear what is "
                       "staged first");
    case ERR_LIMIT:
        return fail(r, "%s%stoo many members or staged changes", what, sep);
    case ERR_UNAVAILABLE:
        return fail(r, "%s%s%s", what, sep,
                    r->g->members.ring.epoch == 0 ? "there is no ring yet"
                                                  : "no node would remain in the ring");
    default:
        return fail(r, "%s%s%s", what, sep, err_text(rc));
    }
}

static bool explain_unsound(const struct request *r, const struct ring_proof *f)
{
    if (f->fewer_than_before)
        return fail(r,
                    "refused: keys would have %u replicas, fewer than now: join another node in "
                    "the same plan, or use replace%s",
                    f->want,
                    r->g->view.remote_datacenters > 0
                        ? ". To close this data centre, commit leave-datacenter first"
                        : "");
    return fail(r,
                "refused: %u preference lists have too few distinct nodes or zones: see clockwise "
                "cluster plan",
                f->short_lists + f->short_zones);
}

/* ---- verbs ---- */

static bool stage(const struct request *r, const struct ring_change *c)
{
    struct member_staged list = r->g->change->staged;
    char what[256];
    uint32_t at;

    for (at = 0; at < list.count && !node_id_equal(&list.list[at].node, &c->node);)
        at++; /* as member_stage() does */
    if (at < LIMIT_STAGED)
        list.list[at] = *c;
    list.count += at == list.count && at < LIMIT_STAGED;
    int rc = member_stage(&r->g->members, c, &at);
    if (rc != 0)
        return explain(r, rc, list.list, list.count, at);
    admin_describe(r->g, c, what, sizeof what);
    log_notice("staged: %s", what);
    return say(r, "staged: %s (%u in total). Review with: clockwise cluster plan", what,
               r->g->change->staged.count);
}

static bool verb_join(const struct request *r)
{
    struct ring_change c = {.kind = RING_JOIN};

    return find_joiner(r, r->words->at[1], &c.node) && stage(r, &c);
}

static bool verb_leave(const struct request *r)
{
    struct ring_change c = {.kind = RING_LEAVE, .node = r->g->members.row[0].m.id};

    return (r->words->count < 2 || find(r, r->words->at[1], &c.node)) && stage(r, &c);
}

static bool verb_replace(const struct request *r)
{
    struct ring_change c = {.kind = RING_REPLACE};

    return find(r, r->words->at[1], &c.node) && find_joiner(r, r->words->at[2], &c.with) &&
           stage(r, &c);
}

static bool verb_remove(const struct request *r)
{
    struct ring_change c = {.kind = RING_REMOVE};

    return find(r, r->words->at[1], &c.node) && stage(r, &c);
}

static bool verb_weight(const struct request *r)
{
    struct ring_change c = {.kind = RING_WEIGHT};
    char *end = NULL;
    long weight = strtol(r->words->at[2], &end, 10);

    const struct conf_key *key = conf_key_at(CONF_node_weight);
    if (*end != 0 || weight < key->min || weight > key->max)
        return fail(r, "a weight is a number from %d to %d", (int)key->min, (int)key->max);
    c.weight = (uint16_t)weight;
    return find(r, r->words->at[1], &c.node) && stage(r, &c);
}

static bool stage_datacenter(const struct request *r, enum ring_change_kind kind)
{
    struct ring_change c;

    return admin_datacenter_change(r->g, kind, r->words->at[1], &c, r->out) && stage(r, &c);
}

static bool verb_join_datacenter(const struct request *r)
{
    return stage_datacenter(r, RING_JOIN_DATACENTER);
}

static bool verb_leave_datacenter(const struct request *r)
{
    return stage_datacenter(r, RING_LEAVE_DATACENTER);
}

static bool verb_remove_datacenter(const struct request *r)
{
    return stage_datacenter(r, RING_REMOVE_DATACENTER);
}

static bool commit_datacenter(const struct request *r, uint64_t id)
{
    struct datacenter_plan plan;

    if (!admin_datacenter_commit(r->g, id, &plan, r->out))
        return false;
    log_notice("committed plan %s", r->words->at[1]);
    return say(
        r, "committed: data centre %s is %s. Follow the progress with: clockwise cluster status",
        plan.entry.name, datacenter_state_name(plan.entry.state));
}

static bool verb_plan(const struct request *r)
{
    const struct member_staged *s = &r->g->change->staged;
    struct member_plan plan;

    if (member_datacenter_is_changed_by(s->list, s->count))
        return admin_datacenter_plan(r->g, admin_health_assess(r->g, &r->call->poll),
                                     r->words->json, r->out);
    int rc = member_plan_changes(&r->g->members, s->list, s->count, &plan);

    if (rc != 0)
        return explain(r, rc, s->list, s->count, plan.at);
    admin_show_plan(r->g, &plan, admin_health_assess(r->g, &r->call->poll), r->words->json, r->out);
    return true;
}

/* Of those that take part in a change, who may join only with it. */
static unsigned lowest_protocol(const struct ring_view *v)
{
    unsigned lowest = UINT8_MAX;

    for (uint16_t i = 0; i < v->member_count; i++) {
        const struct member *m = &v->members[i];

        if (m->state != MEMBER_LEFT && m->protocol != 0 && m->protocol < lowest)
            lowest = m->protocol;
    }
    return lowest;
}

static bool explain_commit(const struct request *r, int rc, const struct ring_change *list,
                           uint32_t count, const struct member_plan *plan)
{
    if (rc == -ERR_VERSION)
        return fail(r,
                    "a node of the plan speaks protocol version %u, but the cluster's minimum is "
                    "%u: upgrade it first",
                    lowest_protocol(plan->then), member_protocol_min(&r->g->members));
    if (rc == -ERR_DENIED && plan->then != NULL)
        return explain_unsound(r, &plan->proof);
    return explain(r, rc, list, count, plan->at);
}

static bool verb_commit(const struct request *r)
{
    const struct member_staged before = r->g->change->staged;
    struct member_plan plan;
    char *end = NULL;
    uint64_t id = strtoull(r->words->at[1], &end, 16);

    if (*end != 0 || end == r->words->at[1])
        return fail(r, "'%s' is not a plan ID: clockwise cluster plan prints it", r->words->at[1]);
    if (member_datacenter_is_changed_by(before.list, before.count))
        return commit_datacenter(r, id);
    int rc = member_commit(&r->g->members, id, &plan);
    if (rc == -ERR_STALE)
        return fail(r,
                    "plan %s does not match the current ring and staged changes, whose plan is "
                    "%016llx: review the plan again",
                    r->words->at[1], (unsigned long long)plan.id);
    if (rc != 0)
        return explain_commit(r, rc, before.list, before.count, &plan);
    log_notice("committed plan %s: ring epoch %llu", r->words->at[1],
               (unsigned long long)r->g->members.ring.epoch);
    return say(
        r,
        "committed: ring epoch %llu, %u of %u partitions move. Follow the progress with: clockwise "
        "cluster status",
        (unsigned long long)r->g->members.ring.epoch, plan.moves.moving,
        1u << r->g->members.ring.q_bits);
}

static bool verb_clear(const struct request *r)
{
    member_unstage(&r->g->members);
    return say(r, "cleared all staged changes");
}

static bool verb_recover(const struct request *r)
{
    return admin_recover_run(r->g, r->call, r->out);
}

static const struct health *assess(const struct request *r)
{
    const struct health *h = admin_health_assess(r->g, &r->call->poll);

    r->call->again =
        h->settling && loop_now_us(r->g->loop) < r->call->arrived_us + HEALTH_SETTLE_US;
    return h;
}

static bool verb_status(const struct request *r)
{
    admin_show_status(r->g, assess(r), r->words->json, r->out);
    return true;
}

/* The reports omit buffered writes of an available database 0, so the caller may pass the result of DBSIZE. */
static bool verb_databases(const struct request *r)
{
    const struct health *h = assess(r);
    const struct admin_words *w = r->words;
    struct status_database sizes[LIMIT_DATABASES];
    bool has_keys = w->count % 2 == 0, has_db = w->count > 2;
    uint64_t db = 0;
    struct json j;

    admin_database_sizes(h, sizes);
    if (has_keys && !text_parse_u64(slice_str(w->at[1]), &sizes[0].keys))
        return fail(r, "the keys of database 0 must be a number");
    sizes[0].knows_keys |= has_keys;
    if (has_db && (strcasecmp(w->at[w->count - 2], "db") != 0 ||
                   !text_parse_u64(slice_str(w->at[w->count - 1]), &db)))
        return fail(r, "usage: databases [KEYS] [db NUMBER]");
    if (db >= LIMIT_DATABASES || !admin_database_exists(h, (uint32_t)db))
        return fail(r, "there is no database %s: clockwise database list shows them",
                    w->at[w->count - 1]);
    uint32_t databases = has_db ? 1u << db : DATABASES_ALL;

    if (!w->json) {
        admin_database_print(r->g, h, sizes, databases, r->out);
        return true;
    }
    json_begin(&j, r->out);
    json_object(&j, NULL);
    admin_database_json(h, sizes, databases, true, &j);
    if (has_db)
        admin_group_show_database(r->g, h, (uint32_t)db, &j);
    json_end(&j);
    return true;
}

static void show_health(const struct request *r, const struct health *h)
{
    struct json j;

    if (!r->words->json) {
        admin_health_print(h, r->out);
        return;
    }
    json_begin(&j, r->out);
    json_object(&j, NULL);
    admin_health_json(h, false, &j);
    json_end(&j);
}

static bool verb_health(const struct request *r)
{
    show_health(r, assess(r));
    return true;
}

static bool verb_safe_to_stop(const struct request *r)
{
    const struct health *h = assess(r);

    if (h->safe_to_stop) {
        show_health(r, h);
        return true;
    }
    fputs("TRYAGAIN ", r->out);
    admin_health_print_unsafe(h, r->out);
    copy_summary_print(h, r->out);
    return false;
}

static bool commit_step(const struct request *r, const struct scale_step *step)
{
    struct member_plan plan;
    int rc = member_commit_list(&r->g->members, step->list, step->count, &plan);

    if (rc != 0)
        return explain_commit(r, rc, step->list, step->count, &plan);
    log_notice("committed %s %s %s: ring epoch %llu", r->words->at[0], r->words->at[1],
               r->words->at[2], (unsigned long long)r->g->members.ring.epoch);
    return fail(r, "TRYAGAIN committed a plan that moves %u partitions", plan.moves.moving);
}

static bool verb_grow(const struct request *r)
{
    const struct health *h = admin_health_assess(r->g, &r->call->poll);
    struct scale_step step;

    if (!admin_scale_grow(&r->g->members, h, r->words, &step, r->out))
        return false;
    return step.count > 0
               ? commit_step(r, &step)
               : say(r, "the ring has every node below %s%s", r->words->at[1], r->words->at[2]);
}

static bool verb_shrink(const struct request *r)
{
    const struct health *h = admin_health_assess(r->g, &r->call->poll);
    struct scale_step step;

    if (!admin_scale_shrink(h, r->words, &step, r->out))
        return false;
    return step.count > 0 ? commit_step(r, &step)
                          : say(r, "the nodes from %s%s on can be switched off", r->words->at[1],
                                r->words->at[2]);
}

static bool verb_superseded(const struct request *r)
{
    return admin_superseded_run(r->g, r->call, r->out);
}

static bool verb_stop_waiting(const struct request *r)
{
    return failover_host_end_wait(r->g)
               ? say(r, "this data centre no longer waits for the others. If they have taken a "
                        "database over, its writes here will be lost")
               : say(r, "this node does not wait for other data centres");
}

static bool verb_accept_loss(const struct request *r)
{
    int rc = data_loss_host_accept(r->g);

    r->call->again = rc == -ERR_AGAIN && loop_now_us(r->g->loop) < r->call->arrived_us + ACCEPT_US;
    if (rc != 0)
        return fail(r, "TRYAGAIN the record of the loss is not deleted yet: see the node's log");
    return say(r, "%s has no record of lost data now", r->g->conf.node.name);
}

static bool verb_archives(const struct request *r)
{
    return admin_archives_run(r->g, r->words, r->out);
}

static bool verb_report(const struct request *r)
{
    return admin_archives_report(r->g, r->words, r->out);
}

static bool verb_gate(const struct request *r)
{
    return admin_gate_run(r->g, r->words, r->out);
}

static bool verb_can_shard(const struct request *r)
{
    return admin_shard_check(r->g, r->call, r->out);
}

static bool verb_split_progress(const struct request *r)
{
    return admin_shard_progress(r->g, r->call, r->out);
}

static bool verb_shards_ready(const struct request *r)
{
    return admin_shard_ready(r->g, r->call, r->out);
}

static bool verb_upgrade(const struct request *r)
{
    return admin_upgrade_run(r->g, r->call, r->out);
}

static bool verb_can_place(const struct request *r)
{
    return admin_place_check(r->g, r->call, r->out);
}

static bool verb_place(const struct request *r)
{
    return admin_place_run(r->g, r->call, r->out);
}

static bool verb_placed(const struct request *r)
{
    return admin_place_ready(r->g, r->call, r->out);
}

/* For SENTINEL FAILOVER. The rotation is absolute, so two requests at once move the leader once. */
static bool verb_rotate_leader(const struct request *r)
{
    const struct ring_view *v = &r->g->view;
    struct shard_map map = {.founding = v->groups.founding};
    int64_t database, rotation;

    if (map.founding == 0)
        return fail(r, "the databases are not bootstrapped yet");
    if (!number_parse_int64(slice_str(r->words->at[1]), &database) || database < 0 ||
        database >= v->groups.databases)
        return fail(r, "no such database");
    if (!number_parse_int64(slice_str(r->words->at[2]), &rotation) || rotation < 0 ||
        rotation > UINT32_MAX || rotation - v->rotation[database] > LIMIT_REPLICAS)
        return fail(r, "the rotation is out of range: use SENTINEL FAILOVER");
    map.rotation[database] = (uint32_t)rotation;
    shards_merge(r->g, &map);
    log_notice("an administrator moves the master of database %d to another node", (int)database);
    return say(r, "the master is moving");
}

static const struct verb {
    const char *name;
    unsigned least, most; /* words */
    bool (*run)(const struct request *r);
    bool needs_reports;
} verbs[] = {
    {"join", 2, 2, verb_join, false},
    {"leave", 1, 2, verb_leave, false},
    {"replace", 3, 3, verb_replace, false},
    {"force-remove", 2, 2, verb_remove, false},
    {"weight", 3, 3, verb_weight, false},
    {"join-datacenter", 2, 2, verb_join_datacenter, false},
    {"leave-datacenter", 2, 2, verb_leave_datacenter, false},
    {"force-remove-datacenter", 2, 2, verb_remove_datacenter, false},
    {"plan", 1, 1, verb_plan, true},
    {"commit", 2, 2, verb_commit, false},
    {"clear", 1, 1, verb_clear, false},
    {"grow", 3, 3, verb_grow, true},
    {"shrink", 3, 3, verb_shrink, true},
    {"force-recover", 1, 8, verb_recover, true},
    {"superseded", 1, 3, verb_superseded, true},
    {"stop-waiting", 1, 1, verb_stop_waiting, false},
    {"accept-loss", 1, 1, verb_accept_loss, true},
    {"archives", 1, 3, verb_archives, false},
    {"report", 4, 6, verb_report, false},
    {"gate", 5, 5, verb_gate, false},
    {"upgrade", 1, 2, verb_upgrade, false},
    {"status", 1, 1, verb_status, true},
    {"databases", 1, 4, verb_databases, true},
    {"health", 1, 1, verb_health, true},
    {"safe-to-stop", 1, 1, verb_safe_to_stop, true},
    {"can-shard", 3, 4, verb_can_shard, true},
    {"split-progress", 2, 2, verb_split_progress, true},
    {"shards-ready", 3, 4, verb_shards_ready, true},
    {"can-place", 4, 5, verb_can_place, true},
    {"place", 4, 5, verb_place, true},
    {"placed", 4, 5, verb_placed, true},
    {"rotate-leader", 3, 3, verb_rotate_leader, false},
};

static const struct verb *find_verb(const struct admin_words *w)
{
    for (unsigned i = 0; i < sizeof verbs / sizeof verbs[0]; i++)
        if (strcasecmp(w->at[0], verbs[i].name) == 0)
            return &verbs[i];
    return NULL;
}

bool admin_needs_reports(const struct admin_words *w)
{
    const struct verb *verb = find_verb(w);

    return verb != NULL && verb->needs_reports;
}

bool admin_run(struct gossipd *g, struct admin_request *request, FILE *out)
{
    const struct admin_words *w = &request->words;
    const struct request r = {.g = g, .words = w, .call = request, .out = out};
    const struct verb *verb = find_verb(w);

    if (verb == NULL)
        return fail(&r,
                    "unknown verb '%s': use join, leave, replace, force-remove, weight, "
                    "join-datacenter, leave-datacenter, force-remove-datacenter, plan, commit, "
                    "clear, grow, shrink, force-recover, superseded, stop-waiting, accept-loss, "
                    "archives, upgrade, status, databases, health or safe-to-stop",
                    w->at[0]);
    if (w->count < verb->least || w->count > verb->most)
        return fail(&r, "wrong number of arguments for %s", verb->name);
    return verb->run(&r);
}

/* Judges and shows the state of the users and function libraries. See catalog_health.h. */
#include "gossipd/health/catalog_health.h"

#include "base/number.h"
#include "base/table.h"
#include "gossipd/health/admin_finding.h"
#include "gossipd/node/admission.h"
#include "gossipd/node/gossipd.h"

#define AGE_TEXT (TABLE_NUMBER + 64)

void catalog_health_read(struct gossipd *g, struct health *h)
{
    struct health_catalog *c = &h->catalog;

    gossipd_map_workers(g);
    c->is_published = worker_seg_catalog(&g->watch.workers[0], &c->status);
    c->lacks_secret = admission_is_closed(g);
    c->has_seeds = g->conf.cluster.seeds.count > 0;
    c->reaches_cluster = g->users_copy.fetch.reaches_cluster;
    c->has_copy = g->users_copy.number != 0;
    c->copy_confirmed_ms = g->users_copy.fetch.confirmed_ms;
    catalog_health_count_voters(h);
}

void catalog_health_count_voters(struct health *h)
{
    struct catalog_status *s = &h->catalog.status;
    uint8_t up = s->voter_count;

    for (uint16_t i = 0; s->era > 0 && i < ring_node_count(&h->view); i++)
        up -= catalog_health_misses(h, i);
    s->voters_up = up < s->voters_up ? up : s->voters_up;
}

static bool has_lost_majority(const struct catalog_status *s)
{
    return s->era > 0 && 2 * s->voters_up <= s->voter_count;
}

static bool awaits_order(const struct health *h)
{
    return h->catalog.status.era == 0 && ring_protocol(&h->view) != 0;
}

static bool stays(const struct member *m)
{
    return m->state != MEMBER_LEFT && m->going != MEMBER_GONE;
}

static bool has_member_in(const struct ring_view *v, enum member_state state)
{
    for (uint16_t i = 0; i < ring_node_count(v); i++)
        if (stays(&v->members[i]) && v->members[i].state == state)
            return true;
    return false;
}

bool catalog_health_is_blocked(const struct health *h)
{
    return h->catalog.is_published && health_is_joined(h) &&
           (has_lost_majority(&h->catalog.status) ||
            (awaits_order(h) && has_member_in(&h->view, MEMBER_FAULTY)));
}

bool catalog_health_misses(const struct health *h, uint16_t member)
{
    const struct catalog_status *s = &h->catalog.status;
    const struct member *m = &h->view.members[member];
    bool is_needed = s->era == 0 && stays(m);

    for (uint8_t i = 0; s->era > 0 && i < s->voter_count; i++)
        is_needed |= node_id_equal(&s->voters[i], &m->id);
    return is_needed && m->state == MEMBER_FAULTY;
}

static uint64_t confirmed_ms(const struct health *h)
{
    return max_u64(h->catalog.status.confirmed_ms, h->catalog.copy_confirmed_ms);
}

static uint64_t since_ms(const struct health *h, uint64_t wall_ms)
{
    return h->wall_ms - min_u64(h->wall_ms, wall_ms);
}

static const char *describe_age(const struct health *h, char out[AGE_TEXT])
{
    char age[TABLE_NUMBER];

    if (confirmed_ms(h) != 0)
        snprintf(out, AGE_TEXT, "this node's users were last confirmed %s ago",
                 number_duration(age, since_ms(h, confirmed_ms(h))));
    else if (h->catalog.has_copy || h->catalog.status.era > 0)
        snprintf(out, AGE_TEXT, "this node's users are of unknown age");
    else
        snprintf(out, AGE_TEXT, "this node's users come only from its files");
    return out;
}

static void check_waiting_node(struct health *h)
{
    const struct health_catalog *c = &h->catalog;
    char age[AGE_TEXT];

    if (!c->has_seeds ||
        (c->has_copy && since_ms(h, c->copy_confirmed_ms) <= CATALOG_HEALTH_FRESH_MS))
        return;
    if (c->reaches_cluster)
        admin_finding_add(h, HEALTH_OK, SAFE,
                          "no member supplies the cluster's current users, and %s: run clockwise "
                          "health on a member, or join this node",
                          describe_age(h, age));
    else
        admin_finding_add(h, HEALTH_OK, SAFE,
                          "this node cannot reach the cluster, and %s: start its seeds, or repair "
                          "the network to them",
                          describe_age(h, age));
}

/* Nodes that are down have findings of their own, which decide whether another one may stop. */
static void report_blocked(struct health *h)
{
    const struct catalog_status *s = &h->catalog.status;
    struct names missing = {0};
    char age[AGE_TEXT];

    for (uint16_t i = 0; i < ring_node_count(&h->view); i++)
        if (catalog_health_misses(h, i))
            admin_finding_name(&missing, h->view.members[i].name);
    /* Beside an outage this is a note, so that the first line keeps to what clients lose. */
    if (s->era > 0)
        admin_finding_add(h, h->verdict == HEALTH_UNAVAILABLE ? HEALTH_OK : HEALTH_DEGRADED, SAFE,
                          "users and function libraries cannot be changed: this node reaches %u of "
                          "their %u voters",
                          s->voters_up, s->voter_count);
    else
        admin_finding_add(h, HEALTH_OK, SAFE,
                          "users and function libraries cannot be changed until all members have "
                          "answered once");
    admin_finding_add(h, HEALTH_OK, SAFE,
                      "%s. Start or reconnect %s. If that is impossible, run clockwise cluster "
                      "force-recover users",
                      describe_age(h, age),
                      missing.count > 0 ? admin_finding_names(&missing) : "the missing nodes");
}

void catalog_health_check(struct health *h)
{
    const struct catalog_status *s = &h->catalog.status;

    if (!h->catalog.is_published)
        return;
    if (users_fetch_is_needed(&h->view))
        check_waiting_node(h);
    else if (catalog_health_is_blocked(h))
        report_blocked(h);
    else if (health_is_joined(h) && awaits_order(h) && !has_member_in(&h->view, MEMBER_SUSPECT))
        admin_finding_add(h, HEALTH_OK, UNSAFE,
                          "the members are still agreeing on their users and function libraries");
    if (h->catalog.lacks_secret && ring_node_count(&h->view) > 1)
        admin_finding_add(
            h, HEALTH_OK, SAFE,
            "this cluster has a password but no secret, so it admits no new node. "
            "Give all nodes the same [cluster] secret_file, and reload them together");
    if (s->edit_waits)
        admin_finding_add(h, HEALTH_OK, SAFE,
                          "an edit of the users in this node's files has not taken effect yet: it "
                          "needs a majority of the voters");
    if (s->conflicts[0] != 0)
        admin_finding_add(
            h, HEALTH_OK, SAFE,
            "the nodes' files defined these users differently: %s. ACL SETUSER or ACL "
            "DELUSER settles each",
            s->conflicts);
    if (s->refused[0] != 0)
        admin_finding_add(h, HEALTH_OK, SAFE,
                          "the edits of these users in this node's files were refused: %s. Correct "
                          "the files, or run the ACL SETUSER that the log names, and reload",
                          s->refused);
    if (s->drifted[0] != 0)
        admin_finding_add(h, HEALTH_OK, SAFE,
                          "no node's files are in force for these users: %s. Apply the files with "
                          "ACL SETUSER, ACL DELUSER or ACL LOAD, and CONFIG SET requirepass",
                          s->drifted);
}

/* The voter's ID if no ring has it. */
static const char *voter_name(const struct health *h, uint8_t voter, char id[2 * NODE_ID_BYTES + 1])
{
    uint16_t member = ring_find_anywhere(&h->view, &h->catalog.status.voters[voter]);

    node_id_format(&h->catalog.status.voters[voter], id);
    return member != RING_NO_OWNER ? h->view.members[member].name : id;
}

void catalog_health_print(const struct health *h, FILE *out)
{
    const struct catalog_status *s = &h->catalog.status;
    char id[2 * NODE_ID_BYTES + 1];

    if (s->era == 0)
        return;
    fprintf(out, "\nusers and function libraries: era %u, revision %u, %u of %u voters up", s->era,
            s->revision, s->voters_up, s->voter_count);
    for (uint8_t i = 0; i < s->voter_count; i++)
        fprintf(out, "%s%s", i == 0 ? ": " : ", ", voter_name(h, i, id));
    fputc('\n', out);
}

void catalog_health_json(const struct health *h, struct json *j)
{
    const struct catalog_status *s = &h->catalog.status;
    char id[2 * NODE_ID_BYTES + 1];

    if (!h->catalog.is_published)
        return;
    json_object(j, "catalog");
    json_number(j, "era", s->era);
    json_number(j, "revision", s->revision);
    json_array(j, "voters");
    for (uint8_t i = 0; i < s->voter_count; i++)
        json_text(j, NULL, voter_name(h, i, id));
    json_end(j);
    json_number(j, "voters_up", s->voters_up);
    json_bool(j, "blocked", catalog_health_is_blocked(h));
    json_number(j, "confirmed_ms", confirmed_ms(h));
    json_bool(j, "edit_waits", s->edit_waits);
    json_text(j, "conflicts", s->conflicts);
    json_text(j, "refused", s->refused);
    json_text(j, "drifted", s->drifted);
    json_end(j);
}

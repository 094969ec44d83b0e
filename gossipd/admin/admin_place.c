/* Answers `clockwise database place`: see admin_place.h. */
#include "gossipd/admin/admin_place.h"

#include "base/check.h"
#include "base/log.h"
#include "core/linearizable/group/group_name.h"
#include "core/member/member_datacenter.h"
#include "gossipd/admin/admin.h"
#include "gossipd/health/admin_health_datacenters.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

#define SURVIVING_DCS 3 /* of two, neither can form a majority alone */
#define REASON_TEXT   (3 * LIMIT_NAME + 128)

struct wish {
    uint32_t databases; /* a bit for each */
    struct ring_placement placement;
};

#define FOR_WISHED(g, view, mask)                                                                  \
    GROUP_FOR_OPEN (g, view)                                                                       \
        if ((mask) >> group_database(g) & 1)

/* ---- arguments ---- */

static bool read_databases(const char *text, const struct ring_view *v, uint32_t *mask, FILE *out)
{
    char *end = NULL;
    unsigned long database = strtoul(text, &end, 10);

    *mask = admin_group_all(v);
    if (strcasecmp(text, "all") == 0)
        return *mask != 0 || admin_fail(out, "the cluster has no linearizable database");
    if (!isdigit((unsigned char)text[0]) || *end != 0 || database >= v->groups.databases)
        return admin_fail(out, "the cluster has no database %s", text);
    *mask &= 1u << database;
    return *mask != 0 ||
           admin_fail(
               out, "database 0 is not linearizable, and every data centre has a full copy of it: "
                    "only a linearizable database has a placement");
}

static bool read_dc(struct slice name, const struct ring_view *v, uint8_t *dc, FILE *out)
{
    if (v->remote_datacenters == 0 && v->datacenters[0].name[0] == 0)
        return admin_fail(out,
                          "the cluster has one data centre, which has no name: there is nothing to "
                          "choose until you add another");
    for (*dc = 0; *dc < datacenter_count(v); ++*dc) {
        const struct ring_datacenter *d = &v->datacenters[*dc];

        if (slice_equal(name, slice_str(d->name)))
            return datacenter_serves(d) ||
                   admin_fail(out, "data centre %s is %s, and only an active one can get replicas",
                              d->name, datacenter_state_name(d->state));
    }
    fprintf(out, "the cluster has no data centre '%.*s': use", (int)name.len,
            (const char *)name.data);
    for (uint8_t i = 0; i < datacenter_count(v); i++)
        fprintf(out, "%s %s",
                i == 0                      ? ""
                : i < v->remote_datacenters ? ","
                                            : " or",
                v->datacenters[i].name);
    return false;
}

static bool read_dcs(const char *text, const struct ring_view *v, uint8_t *mask, FILE *out)
{
    for (;; text++) {
        size_t len = strcspn(text, ",");
        uint8_t dc = 0;

        if (!read_dc(slice_of(text, len), v, &dc, out))
            return false;
        *mask |= (uint8_t)(1u << dc);
        text += len;
        if (*text == 0)
            return true;
    }
}

static bool read_wish(const struct admin_words *words, const struct ring_view *v, struct wish *w,
                      FILE *out)
{
    bool stretched = strcasecmp(words->at[3], "datacenter") == 0;

    *w =
        (struct wish){.placement.survive = stretched ? RING_SURVIVE_DATACENTER : RING_SURVIVE_ZONE};
    if (words->json || (!stretched && strcasecmp(words->at[3], "zone") != 0))
        return admin_fail(out, "usage: %s DB|ALL HOME ZONE|DATACENTER [NAME,...]", words->at[0]);
    if (v->epoch == 0 || v->self == RING_NO_OWNER || v->datacenters[0].state == DATACENTER_WAITING)
        return admin_fail(out, "this node is not in the cluster yet: use one of its members");
    return read_databases(words->at[1], v, &w->databases, out) &&
           read_dc(slice_str(words->at[2]), v, &w->placement.home, out) &&
           (words->count < 5 || read_dcs(words->at[4], v, &w->placement.replicas_in, out));
}

/* Those of the wished databases that have another placement now. */
static uint32_t differing(const struct ring_view *v, const struct wish *w)
{
    uint32_t databases = 0;

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        if (v->placement[db].home != w->placement.home ||
            v->placement[db].survive != w->placement.survive ||
            v->placement[db].replicas_in != w->placement.replicas_in)
            databases |= 1u << db;
    return databases & w->databases;
}

/* ---- before ---- */

static bool check_survival(const struct ring_view *v, const struct wish *w,
                           const struct group_layout *layout, FILE *out)
{
    if (w->placement.survive == RING_SURVIVE_ZONE || layout->voter_dcs >= SURVIVING_DCS)
        return true;
    fprintf(out, "--survive datacenter needs three active data centres, and the cluster has %u",
            layout->voter_dcs);
    for (uint8_t dc = 0; dc < datacenter_count(v); dc++)
        if (dc != layout->home && layout->voters[dc] > 0)
            fprintf(out,
                    ": neither of two can tell the other's loss from a cut. What is possible: "
                    "--survive zone --replicas-in %s keeps a non-voting replica there. If %s is "
                    "destroyed, force-recover restarts the database from it, without the latest "
                    "writes",
                    v->datacenters[dc].name, v->datacenters[layout->home].name);
    return false;
}

static bool check_cluster(const struct health *h, uint32_t databases,
                          const struct group_layout *layout, FILE *out)
{
    for (uint8_t dc = 0; databases != 0 && dc < datacenter_count(&h->view); dc++)
        if (layout->voters[dc] + layout->learners[dc] > 0 &&
            !admin_health_datacenters_answers(h, dc))
            return admin_fail(
                out,
                "data centre %s would get replicas, but none of its nodes answers: see "
                "clockwise health",
                h->view.datacenters[dc].name);
    FOR_WISHED(g, &h->view, databases)
    {
        enum group_service service = h->groups[g.number].service;

        if (service != SERVICE_OK)
            return admin_fail(
                out, "%s%s has no leader, and cannot move without one: see clockwise health",
                service == SERVICE_ELECTING ? "TRYAGAIN " : "", group_name(g).text);
    }
    return true;
}

static bool check(struct gossipd *g, const struct health *h, const struct admin_words *words,
                  struct wish *w, struct group_layout *layout, FILE *out)
{
    char text[WARNING_TEXT];

    if (!read_wish(words, &h->view, w, out))
        return false;
    if (!groups_describe(g, text, sizeof text))
        return admin_fail(out, "TRYAGAIN the linearizable databases are not bootstrapped: %s",
                          text);
    group_place_layout(&h->view, &h->index, &w->placement, layout);
    if (layout->home == DATACENTER_NONE)
        return admin_fail(out,
                          "TRYAGAIN this node does not know the rings of all data centres yet");
    return check_survival(&h->view, w, layout, out) &&
           check_cluster(h, differing(&h->view, w), layout, out);
}

static void print_dc(const struct ring_view *v, const struct wish *w,
                     const struct group_layout *layout, uint8_t dc, FILE *out)
{
    const char *name = v->datacenters[dc].name;
    unsigned voters = layout->voters[dc];

    if (layout->learners[dc] > 0)
        fprintf(out, "  %s: 1 non-voting replica\n", name);
    else if (voters > 0)
        fprintf(out, "  %s: %u voter%s%s%s\n", name, voters, voters == 1 ? "" : "s",
                dc == layout->home ? ", and the leader" : "",
                w->placement.replicas_in >> dc & 1 ? "; it needs no non-voting replica" : "");
}

static void describe(const struct ring_view *v, const struct wish *w,
                     const struct group_layout *layout, FILE *out)
{
    ASSERT(layout->home < LIMIT_DATACENTERS);
    const char *home = v->datacenters[layout->home].name;
    char list[GROUP_LIST_TEXT];

    fprintf(out, "The placement of %s%s:\n", admin_group_list(w->databases, list),
            differing(v, w) == 0 ? ", unchanged" : "");
    print_dc(v, w, layout, layout->home, out);
    for (uint8_t dc = 0; dc < datacenter_count(v); dc++)
        if (dc != layout->home)
            print_dc(v, w, layout, dc, out);
    if (w->placement.survive == RING_SURVIVE_DATACENTER)
        fprintf(out,
                "Requests take one round trip between data centres in %s, and two elsewhere.\n"
                "The loss of any one data centre loses no write.\n",
                home);
    else
        fprintf(out,
                "Requests are local in %s, and take one round trip from elsewhere.\n"
                "If %s is destroyed, %s.\n",
                home, home,
                (w->placement.replicas_in & ~(1u << layout->home)) != 0
                    ? "force-recover restarts from a non-voting replica, without the latest writes"
                    : "the keys are lost");
}

bool admin_place_check(struct gossipd *g, struct admin_request *r, FILE *out)
{
    const struct health *h = admin_health_assess(g, &r->poll);
    struct group_layout layout = {0};
    struct wish w;

    if (!check(g, h, &r->words, &w, &layout, out))
        return false;
    describe(&h->view, &w, &layout, out);
    return true;
}

bool admin_place_run(struct gossipd *g, struct admin_request *r, FILE *out)
{
    const struct health *h = admin_health_assess(g, &r->poll);
    char list[GROUP_LIST_TEXT];
    struct group_layout layout = {0};
    struct wish w;

    if (!check(g, h, &r->words, &w, &layout, out))
        return false;
    /* An unchanged placement is stored too: the view may show a stand-in for a home that is not active. */
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        if ((w.databases >> db & 1) && member_datacenter_place(&g->members, db, w.placement) != 0)
            return admin_fail(out, "the cluster has one data centre: add another first");
    if (differing(&h->view, &w) != 0)
        log_info("placing %s: home %s, survives a %s, non-voting replicas in %s",
                 admin_group_list(differing(&h->view, &w), list), r->words.at[2],
                 w.placement.survive == RING_SURVIVE_ZONE ? "zone" : "data centre",
                 r->words.count > 4 ? r->words.at[4] : "none");
    fputs("OK\n", out);
    return true;
}

/* ---- afterwards ---- */

enum progress { PROGRESS_DONE, PROGRESS_MOVING, PROGRESS_BLOCKED };

/* A member that has its place is not waited for, even if it is down. */
static enum progress judge_seat(const struct group_seat *seat)
{
    bool has_place =
        seat->wanted && seat->listed != NULL && seat->non_voting == (seat->listed->learner != 0);

    /* A new non-voting replica is a member before it has its copy. */
    if (has_place && !(seat->non_voting && seat->listed->synced == 0))
        return PROGRESS_DONE;
    return !seat->wanted || seat->state == SEAT_JOINING || seat->state == SEAT_LAGGING ||
                   seat->state == SEAT_LEAVING || seat->state == SEAT_OK
               ? PROGRESS_MOVING
               : PROGRESS_BLOCKED;
}

static enum progress judge_group(struct gossipd *g, const struct health *h, const struct wish *w,
                                 struct group_id group, char reason[REASON_TEXT])
{
    const struct group_health *gh = &h->groups[group.number];
    const struct group_seat *worst = NULL;
    char name[LIMIT_NAME];

    if (gh->service != SERVICE_OK || gh->best->state != GROUP_LEADER) {
        snprintf(reason, REASON_TEXT, "%s has no leader", group_name(group).text);
        return PROGRESS_BLOCKED;
    }
    for (const struct group_seat *seat = gh->seats; seat < gh->seats + gh->seat_count; seat++)
        if (judge_seat(seat) > (worst != NULL ? judge_seat(worst) : PROGRESS_DONE))
            worst = seat;
    if (worst != NULL) {
        snprintf(reason, REASON_TEXT, "%s on %s: %s", group_name(group).text,
                 admin_name(g, &worst->node, name, sizeof name),
                 admin_group_seat_text(worst->state == SEAT_OK ? SEAT_JOINING : worst->state));
        /* Only a copy can take long. */
        return judge_seat(worst) == PROGRESS_MOVING && worst->wanted ? PROGRESS_MOVING
                                                                     : PROGRESS_BLOCKED;
    }
    if (gh->leader != RING_NO_OWNER && h->view.members[gh->leader].site == w->placement.home)
        return PROGRESS_DONE;
    snprintf(reason, REASON_TEXT, "%s is not led from its home yet", group_name(group).text);
    return PROGRESS_BLOCKED;
}

bool admin_place_ready(struct gossipd *g, struct admin_request *r, FILE *out)
{
    const struct health *h = admin_health_assess(g, &r->poll);
    char reason[REASON_TEXT], shown[REASON_TEXT] = "", list[GROUP_LIST_TEXT];
    enum progress overall = PROGRESS_DONE;
    uint32_t all = 0, done = 0;
    struct wish w;

    if (!read_wish(&r->words, &h->view, &w, out))
        return false;
    if (differing(&h->view, &w) != 0)
        return admin_fail(
            out, "another command has changed the placement of %s: see clockwise database list",
            admin_group_list(differing(&h->view, &w), list));
    FOR_WISHED(group, &h->view, w.databases)
    {
        enum progress progress = judge_group(g, h, &w, group, reason);

        all++;
        done += progress == PROGRESS_DONE;
        if (progress == PROGRESS_DONE || overall == PROGRESS_MOVING || overall == progress)
            continue;
        overall = progress;
        memcpy(shown, reason, sizeof shown);
    }
    if (done < all)
        return admin_fail(out, "TRYAGAIN %s%u of %u groups are in place (%s)",
                          overall == PROGRESS_MOVING ? ADMIN_PLACE_MOVING : "", done, all, shown);
    fprintf(out, "The placement of %s is reached.\n", admin_group_list(w.databases, list));
    return true;
}

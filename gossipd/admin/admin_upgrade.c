/* `clockwise cluster upgrade [hold | finish]`. See core/member/member_upgrade.h. An order is answered only once the members have
 * confirmed it. Until then the request runs again and again. */
#include "gossipd/admin/admin.h"

#include "base/clock.h"
#include "gossipd/health/admin_finding.h"
#include "gossipd/health/upgrade_health.h"

#include <strings.h>

#define ANSWERS_US 1500000u /* for the members' first answers */
#define CONFIRM_US 3500000u /* for the whole request */

static bool show(const struct gossipd *g, bool json, FILE *out)
{
    const struct upgrade_state *s = &g->members.upgrade.state;
    char why[WARNING_TEXT] = "";
    struct json j;

    if (s->in_force < PROTOCOL_NEWEST)
        upgrade_health_is_blocked(g, why);
    if (json) {
        json_begin(&j, out);
        json_object(&j, NULL);
        json_number(&j, "protocol", s->in_force);
        json_number(&j, "protocol_newest", PROTOCOL_NEWEST);
        json_bool(&j, "held", s->hold != 0);
        json_text(&j, "waits_for", why);
        json_end(&j);
        return true;
    }
    if (s->hold != 0)
        fprintf(out, "the cluster is held at protocol %u until clockwise cluster upgrade finish\n",
                s->in_force);
    else if (s->in_force < PROTOCOL_NEWEST)
        fprintf(out, "protocol %u is in force, and the cluster is not held\n", s->in_force);
    else
        fprintf(out, "protocol %u is in force, the newest of this release\n", s->in_force);
    if (why[0] != 0)
        fprintf(out, "%s\n", why);
    return true;
}

/* Ask the members, and run the request again unless its time is up. */
static void ask_again(struct gossipd *g, struct admin_request *r, uint64_t timeout_us)
{
    r->again = clock_mono_us() < r->arrived_us + timeout_us;
    member_upgrade_announce(&g->members);
}

enum confirmation { CONFIRM_UP, CONFIRM_HOLD, CONFIRM_FINISH };

static bool has_confirmed(const struct gossipd *g, const struct admin_request *r,
                          const struct member_row *row, enum confirmation what)
{
    const struct upgrade_state *own = &g->members.upgrade.state;
    bool is_self = row == g->members.row;
    const struct upgrade_state *said = is_self ? &g->upgrade.saved.state : &row->upgrade;

    if (is_self ? gossipd_is_unsaved(g) : row->heard_us < r->arrived_us)
        return false;
    if (what == CONFIRM_UP)
        return true;
    if (what == CONFIRM_FINISH)
        return said->hold == 0 && said->in_force >= PROTOCOL_NEWEST;
    /* An older release stores no hold. */
    return (said->hold != 0 && row->m.protocol <= own->hold) ||
           (!is_self && row->protocol_allowed == 0);
}

/* The members that count as up, and have not confirmed. */
static const char *unconfirmed(const struct gossipd *g, const struct admin_request *r,
                               enum confirmation what, struct names *names)
{
    for (uint16_t i = 0; i < ring_node_count(&g->view); i++) {
        const struct member_row *row = member_find(&g->members, &g->view.members[i].id);

        if (member_upgrade_counts(&g->view.members[i]) && row != NULL &&
            row->m.state < MEMBER_FAULTY && !has_confirmed(g, r, row, what))
            admin_finding_name(names, row->m.name);
    }
    return names->count > 0 ? admin_finding_names(names) : NULL;
}

static bool hold(struct gossipd *g, struct admin_request *r, FILE *out)
{
    const struct upgrade_state *s = &g->members.upgrade.state;
    struct names names = {0};

    if (s->reached > (r->has_ordered && s->hold != 0 ? s->hold : s->in_force))
        return admin_fail(out, "too late: the cluster has reached protocol %u", s->reached);
    if (!r->has_ordered)
        member_upgrade_order(&g->members, s->in_force);
    r->has_ordered = true;
    const char *missing = unconfirmed(g, r, CONFIRM_HOLD, &names);

    if (missing == NULL)
        return show(g, r->words.json, out);
    ask_again(g, r, CONFIRM_US);
    return admin_fail(out, "the hold is not confirmed by %s: repeat the command", missing);
}

static bool finish(struct gossipd *g, struct admin_request *r, FILE *out)
{
    struct names names = {0};
    char why[WARNING_TEXT];

    /* The hold stays unless the upgrade can end now. Otherwise a later restart would end it unasked. */
    if (!r->has_ordered && g->members.upgrade.state.reached < PROTOCOL_NEWEST) {
        const char *silent = unconfirmed(g, r, CONFIRM_UP, &names);

        if (silent != NULL) {
            ask_again(g, r, ANSWERS_US);
            return admin_fail(out, "nothing was changed: no answer from %s", silent);
        }
        if (upgrade_health_is_blocked(g, why))
            return admin_fail(out, "nothing was changed: %s", why);
    }
    if (!r->has_ordered)
        member_upgrade_order(&g->members, 0);
    r->has_ordered = true;
    const char *missing = unconfirmed(g, r, CONFIRM_FINISH, &names);

    if (missing == NULL)
        return show(g, r->words.json, out);
    ask_again(g, r, CONFIRM_US);
    return admin_fail(out,
                      "the hold has ended, but protocol %u is not yet in force on %s: check "
                      "clockwise health, and repeat the command",
                      PROTOCOL_NEWEST, missing);
}

bool admin_upgrade_run(struct gossipd *g, struct admin_request *r, FILE *out)
{
    const struct admin_words *w = &r->words;

    if (w->count > 1 && strcasecmp(w->at[1], "hold") != 0 && strcasecmp(w->at[1], "finish") != 0)
        return admin_fail(out, "usage: upgrade [hold | finish]");
    if (g->members.upgrade.state.in_force == 0 ||
        !member_in_ring(&g->members, &g->members.row[0].m.id))
        return admin_fail(out, "this node has not joined a cluster: ask a member");
    if (w->count == 1)
        return show(g, w->json, out);
    return strcasecmp(w->at[1], "hold") == 0 ? hold(g, r, out) : finish(g, r, out);
}

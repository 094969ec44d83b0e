/* Connects the protocol version in force to the disk and the configuration. See upgrade_host.h. */
#include "gossipd/node/upgrade_host.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "gossipd/node/gossipd.h"

#include <stdio.h>

static bool is_allowed(const struct gossipd *g, char *why, size_t size)
{
    return protocol_file_allows(g->conf.node.data_dir, g->members.upgrade.state.reached,
                                g->conf.cluster.protocol_max, why, size);
}

void upgrade_host_open(struct gossipd *g)
{
    struct upgrade_host *h = &g->upgrade;
    const char *dir = g->conf.node.data_dir;
    char why[CONF_ERROR];
    int err = protocol_file_load(dir, &h->saved);

    if (err == -ERR_CORRUPT)
        log_error("%s/" PROTOCOL_FILE " is damaged: this node will restore it from its ring", dir);
    else if (err != 0 && err != -ERR_NOTFOUND)
        child_give_up(&g->child, 1, "cannot read %s/" PROTOCOL_FILE ": %s", dir, err_text(err));
    member_upgrade_begin(&g->members, h->saved.state, h->last_offer);
    if (!is_allowed(g, why, sizeof why))
        child_give_up(&g->child, CHILD_EXIT_REFUSED, "%s", why);
}

void upgrade_host_prepare(struct gossipd *g)
{
    struct upgrade_host *h = &g->upgrade;

    h->saving = (struct protocol_record){.state = g->members.upgrade.state};
    if (h->saving.state.in_force < PROTOCOL_NEWEST)
        h->saving.began_ms = h->saved.began_ms != 0 ? h->saved.began_ms : clock_wall_ms();
    h->status = -ERR_AGAIN;
}

int upgrade_host_write(struct gossipd *g)
{
    struct upgrade_host *h = &g->upgrade;
    uint8_t reached = h->saving.state.reached;
    bool needs_guards = reached != 0;
    bool has_changed = !upgrade_state_equal(h->saving.state, h->saved.state) ||
                       h->saving.began_ms != h->saved.began_ms;

    h->status = needs_guards && !h->guarded ? protocol_file_guard(g->conf.node.data_dir) : 0;
    h->guarded = needs_guards && h->status == 0;
    if (h->status == 0 && reached != 0 && has_changed)
        h->status = protocol_file_save(g->conf.node.data_dir, &h->saving);
    return h->status;
}

void upgrade_host_written(struct gossipd *g)
{
    struct upgrade_host *h = &g->upgrade;
    const struct upgrade_state *now = &h->saving.state;

    if (h->status != 0)
        return;
    if (now->hold != h->saved.state.hold && now->hold != 0)
        log_notice("the cluster is held at protocol %u", now->hold);
    if (now->in_force > h->saved.state.in_force)
        log_notice("protocol %u is in force", now->in_force);
    h->saved = h->saving;
    member_upgrade_stored(&g->members, now->reached);
}

bool upgrade_host_reload(struct gossipd *g, char *why, size_t size)
{
    if (!is_allowed(g, why, size))
        return false;
    member_upgrade_allow(&g->members, (uint8_t)g->conf.cluster.protocol_max);
    return true;
}

void upgrade_host_explain_refusal(const struct gossipd *g, char *out, size_t size)
{
    const struct membership *m = &g->members;

    out[0] = 0;
    for (const struct member_row *row = m->row + 1; row < m->row + m->count; row++)
        if (row->upgrade.reached > m->upgrade.allowed)
            snprintf(out, size, ". %s has reached protocol %u, and this node speaks at most %u",
                     row->m.name, row->upgrade.reached, m->upgrade.allowed);
}

/* The users of this worker, and what its start and its reloads do with the node's files. Runs in a worker. */
#include "base/err.h"
#include "base/log.h"
#include "workers/acl/acl_edit.h"
#include "workers/acl/acl_store.h"
#include "workers/catalog/catalog_host.h"
#include "workers/client/catalog_wait.h"
#include "workers/worker.h"

#include <stdio.h>
#include <stdlib.h>

/* The cluster must learn that the new file is no edit. */
static void saved(void *arg, uint64_t token, int rc, struct slice users)
{
    struct worker *w = arg;
    struct buf request = {0};

    rc = rc != 0 ? rc : buf_append(&request, (uint8_t[]){SUBJECT_USERS, ACL_EDIT_SAVED}, 2);
    rc = rc != 0 ? rc : buf_append(&request, users.data, users.len);
    if (rc == 0)
        w->engine.scripts.change(w, token, slice_str(""), buf_slice(&request));
    else
        clients_reply(w->clients, token, &(struct coord_reply){.status = rc});
    buf_free(&request);
}

/* In worker 0. An aclfile with an error also holds back an edit of requirepass. */
static int read_files(struct worker *w, bool at_start, char why[ACL_WHY])
{
    struct buf requirepass = {0}, users = {0};
    int invalid = acl_store_read(w->acl_store, &users, why);
    struct slice valid_users = buf_slice(&users);
    int rc = acl_catalog_encode_requirepass(w->conf.security.requirepass, &requirepass);

    if (rc == 0 && (invalid == 0 || at_start))
        rc =
            catalog_host_read_files(w, buf_slice(&requirepass), invalid == 0 ? &valid_users : NULL);
    if (rc != 0)
        snprintf(why, ACL_WHY, "the old users and passwords stay in force: %s", err_text(rc));
    buf_free(&requirepass);
    buf_free(&users);
    return rc != 0 ? rc : invalid;
}

static bool has_fetched(const struct worker *w)
{
    return atomic_load(&w->board->users) & BOARD_USERS_FETCHED;
}

static int demand_login(struct worker *w, char why[ACL_WHY])
{
    int rc =
        has_fetched(w) ? 0 : acl_store_demand_login(w->acl_store, w->conf.security.requirepass);

    if (rc != 0)
        snprintf(why, ACL_WHY, "users: %s", err_text(rc));
    return rc;
}

int worker_acl_open(struct worker *w, char why[ACL_WHY])
{
    const struct acl_store_conf conf = {.file = w->conf.security.aclfile,
                                        .runtime_dir = w->conf.node.runtime_dir,
                                        .exposed = conf_needs_password(&w->conf),
                                        .catalog = w->engine.scripts.catalog,
                                        .saved = saved,
                                        .arg = w};
    bool node_runs = atomic_load(&w->board->users) & BOARD_USERS_READ;

    w->engine.scripts.unconfirmed = true;
    w->acl_store = calloc(1, sizeof *w->acl_store);
    if (w->acl_store == NULL) {
        snprintf(why, ACL_WHY, "users: %s", err_text(-ERR_NOMEM));
        return -ERR_NOMEM;
    }
    int rc = acl_store_open(w->acl_store, &w->clients->acl, &conf, w->conf.security.requirepass,
                            w->loop, why);

    w->clients->acl_store = w->acl_store;
    rc = rc != 0 ? rc : demand_login(w, why);
    if (rc != 0 || w->index != 0)
        return rc;
    rc = read_files(w, true, why);
    /* An error in the file stops the start of a node, but not the restart of its worker. */
    if (rc != 0 && node_runs && !err_is_shortage(rc))
        log_error("%s; the present users stay in force", why);
    else if (rc != 0)
        return rc;
    atomic_fetch_or(&w->board->users, BOARD_USERS_READ);
    return 0;
}

void worker_acl_turn(struct worker *w)
{
    if (w->acl_store == NULL)
        return;
    /* Worker 0 sets the flag only after this worker has applied the users. */
    w->engine.scripts.unconfirmed = !(atomic_load(&w->board->users) & BOARD_USERS_CONFIRMED);
    bool is_member =
        engine_has_ring(&w->engine) && w->view.datacenters[0].state != DATACENTER_WAITING;

    if (has_fetched(w))
        acl_store_end_demand(w->acl_store);
    if (acl_store_refresh(w->acl_store, w->users_copy, is_member)) {
        w->clients->hooks.users_changed(w->clients);
        counter_add(&w->seg.body->counters, CTR_acl_generation, 1);
    }
}

bool worker_acl_is_settled(const struct worker *w)
{
    uint64_t flags = atomic_load(&w->board->users);

    /* The flags may have changed since this worker's last turn. */
    if (flags & BOARD_USERS_FETCHED && w->acl_store->demanded != NULL)
        return false;
    return w->users_copy != RING_USERS_PENDING &&
           (w->view.epoch == 0 || flags & BOARD_USERS_SETTLED);
}

/* A node without a cluster's users goes by its files. */
int worker_acl_reload(struct worker *w, char why[ACL_WHY])
{
    int rc = w->index == 0 ? read_files(w, false, why) : 0;
    bool uses_files =
        w->acl_store->source == ACL_FROM_FILES &&
        catalog_register_usage(w->engine.scripts.catalog, CATALOG_FILE_USERS).registers == 0;

    if (rc == 0 && !has_fetched(w)) {
        rc = demand_login(w, why);
        w->clients->hooks.users_changed(w->clients);
    }
    if (rc == 0 && w->index == 0 && !catalog_host_defer_reload(w) && !uses_files) {
        snprintf(why, ACL_WHY,
                 "the edited users and passwords are not in force: this node has not joined, or "
                 "the members are still agreeing on their users; run clockwise health");
        return -ERR_UNAVAILABLE;
    }
    if (rc != 0 || !uses_files)
        return rc;
    rc = acl_store_use_files(w->acl_store, w->conf.security.requirepass, why);
    w->clients->hooks.users_changed(w->clients);
    return rc;
}

void worker_acl_close(struct worker *w)
{
    acl_store_close(w->acl_store);
    free(w->acl_store);
}

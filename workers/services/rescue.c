/* Begins rescue logins, and ends them at their expiry. See rescue.h. */
#include "workers/services/rescue.h"

#include "base/clock.h"
#include "workers/acl/acl_rescue.h"
#include "workers/acl/acl_store.h"
#include "workers/client/clients.h"
#include "workers/client/conn.h"

/* The expired user is in no set, so its connections end like those of a deleted user. */
static void expire(void *arg)
{
    struct clients *c = arg;

    c->hooks.users_changed(c);
}

static void expire_by(struct clients *c, uint64_t deadline_us)
{
    if (!c->rescue_timer.armed || deadline_us < c->rescue_timer.deadline_us)
        loop_arm(c->loop, &c->rescue_timer, deadline_us, expire, c);
}

static struct acl_user *find_rescue_user(struct conn *conn, struct slice name,
                                         struct slice password)
{
    struct clients *c = conn->clients;

    if (c->acl_store == NULL)
        return NULL;
    /* The loop's time may be older than the file. */
    struct acl_user *user =
        acl_rescue_login(&c->acl, c->acl_store->dir, name, password, clock_mono_us());

    if (user != NULL)
        log_warn(
            "client %s has logged in with the password of clockwised --rescue, and has all rights",
            conn->peer);
    return user;
}

bool rescue_login(struct conn *conn, struct slice name, struct slice password)
{
    struct clients *c = conn->clients;
    struct acl_user *user = acl_rescue_secret_login(c->engine->conf.login_secrets, name, password,
                                                    loop_now_us(c->loop));

    if (user == NULL)
        user = find_rescue_user(conn, name, password);
    if (user == NULL)
        return false;
    conn_login(conn, user);
    expire_by(c, acl_rescue_expiry_us(user));
    acl_user_unref(user);
    return true;
}

bool rescue_keep(struct conn *conn)
{
    uint64_t expiry_us = acl_rescue_expiry_us(conn->user);

    if (expiry_us <= loop_now_us(conn->clients->loop))
        return false;
    expire_by(conn->clients, expiry_us);
    return true;
}

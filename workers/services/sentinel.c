/* Gathers the facts for core/sentinel/sentinel_choice.h, and publishes Sentinel's events. Runs in workers. */
#include "workers/services/sentinel.h"

#include "base/check.h"
#include "base/err.h"
#include "base/glob.h"
#include "core/protocol.h"
#include "core/ring/endpoint.h"
#include "workers/client/conn.h"

#include <stdio.h>

#define CHECK_US         50000u
#define CHECK_PENDING_US 5000u
#define FOLLOW_US        10000000u /* after a client has asked */
#define MATCH_STEPS      4096      /* of a pattern against the name of an event */
#define EVENT_BYTES      (LIMIT_NAME + 3 * LIMIT_HOST + 64)

enum event { EVENT_SWITCH, EVENT_REPLICA, EVENT_DOWN, EVENT_UP, EVENTS };

static const char *const channels[EVENTS] = {"+switch-master", "+slave", "+sdown", "-sdown"};

int sentinel_open(struct clients *c, struct pubsub *pubsub)
{
    if (pubsub == NULL)
        return -ERR_NOMEM;
    int rc = acl_open(&c->sentinel_acl, NULL);

    if (rc == 0)
        c->sentinel_pubsub = pubsub;
    else
        pubsub_free(pubsub);
    return rc;
}

void sentinel_close(struct clients *c)
{
    ASSERT(c->sentinel->listeners == 0);
    if (c->sentinel_pubsub == NULL)
        return;
    loop_disarm(c->loop, &c->sentinel->timer);
    pubsub_free(c->sentinel_pubsub);
    acl_close(&c->sentinel_acl);
}

int sentinel_set_password(struct clients *c, const char *password)
{
    int rc;

    if (acl_require(&c->sentinel_acl, password, &rc))
        c->hooks.users_changed(c);
    return rc;
}

/* Choosing. */

uint32_t sentinel_database_of(const struct engine *e, const struct sentinel_name *name)
{
    struct ring_groups groups = engine_groups(e);

    if (name->database < groups.databases)
        return name->database;
    return !group_exists(&groups, 0) && group_exists(&groups, 1) ? 1 : 0;
}

static enum sentinel_reach reach_of(const struct engine *e, uint16_t member, bool probe)
{
    return member == e->view->self ? SENTINEL_ACTIVE : e->reach(e->arg, member, probe);
}

bool sentinel_is_up(const struct engine *e, uint16_t member)
{
    return member == e->view->self ? !e->leaving : reach_of(e, member, false) != SENTINEL_DOWN;
}

static void gather(const struct engine *e, uint32_t database, struct sentinel_master *m,
                   struct sentinel_facts *f)
{
    struct group_id group = group_of(database);
    uint16_t local[LIMIT_REPLICAS];
    bool has_group = e->view->groups.founding != 0 && group_exists(&e->view->groups, database);

    *f = (struct sentinel_facts){
        .view = e->view,
        .stopping = e->leaving,
        .has_group = has_group,
        .unconfirmed_ms = m->unconfirmed_us != 0 ? (e->now_us - m->unconfirmed_us) / 1000 : 0,
    };
    if (has_group) {
        struct group_leader leader = group_set_probe_leader(e->group_set, group);

        f->leader = leader.member;
        f->leader_active = leader.active;
        m->epoch = leader.term;
    }
    f->replica_count = group_place_leader_first(e->view, e->index, group, f->replicas);
    uint32_t local_count = group_place_locally(e->view, e->index, group, local);

    group_place_rotate(e->view, group, local, local_count);
    sentinel_choice_keep_local(f, local, local_count);
    /* While the choice is pending, this node has to find out soon whether it is the one that is cut off. */
    for (uint16_t member = 0; member < e->view->member_count; member++)
        f->reach[member] = (uint8_t)reach_of(e, member, m->choice.verdict == SENTINEL_PENDING);
    for (uint32_t i = 0; i < f->replica_count; i++) /* some may be remote */
        f->reach[f->replicas[i]] =
            (uint8_t)reach_of(e, f->replicas[i], !f->has_group || f->leader == e->view->self);
}

/* Events. Their texts are those of Redis Sentinel. */

/* "+*", "[-+]sdown" and "*switch-master" do. "*" and "*-*" match an event only by accident. */
static bool names_event(struct slice pattern)
{
    for (int event = 0; event < EVENTS; event++) {
        const char *word = channels[event] + 1;

        if ((pattern.len > 0 && pattern.data[0] == channels[event][0]) ||
            memmem(pattern.data, pattern.len, word, strlen(word)) != NULL)
            return true;
    }
    return false;
}

/* Lettuce opens a connection only for PSUBSCRIBE *, and old versions do not send their name. */
static bool may_be_lettuce(const struct conn *conn, struct slice pattern)
{
    return slice_equal(pattern, slice_str("*")) && conn->subscriber.total == 1 &&
           (conn->lib_name[0] == '\0' || strcasestr(conn->lib_name, "lettuce") != NULL);
}

/* Is a subscription that matches an event meant for it? Outside sentinel_port, applications subscribe too. */
static bool wants_events(const struct conn *conn, enum pubsub_kind kind, struct slice name,
                         bool expects_lettuce)
{
    if (conn->port == CLIENTS_SENTINEL || kind != PUBSUB_PATTERN || names_event(name))
        return true;
    return !conn->is_application && !conn->as_replica && conn->database == 0 &&
           (conn->asked_sentinel || (expects_lettuce && may_be_lettuce(conn, name)));
}

static bool is_receiver(struct pubsub_subscriber *s, const struct pubsub_message *message)
{
    const struct conn *conn = conn_of_subscriber(s);

    /* Lettuce asks for the master on another connection, and perhaps at another node. */
    return wants_events(conn, message->kind, message->pattern,
                        pubsub_is_sentinel_used(conn->clients->engine->pubsub));
}

static void publish(struct clients *c, enum event event, const char *text)
{
    struct slice channel = slice_str(channels[event]);

    pubsub_publish_to(c->engine->pubsub, is_receiver, channel, slice_str(text));
    pubsub_publish_here(c->sentinel_pubsub, PUBSUB_CHANNEL, channel, slice_str(text));
}

static void publish_replica(struct clients *c, enum event event, const char *host, uint16_t port,
                            const char *name, const struct sentinel_master *master)
{
    char text[EVENT_BYTES];

    snprintf(text, sizeof text, "slave %s:%u %s %u @ %s %s %u", host, port, host, port, name,
             master->address, master->port);
    publish(c, event, text);
}

static void publish_master_change(struct clients *c, const char *name,
                                  const struct sentinel_master *from,
                                  const struct sentinel_master *to)
{
    char text[EVENT_BYTES];

    if (from->down != to->down) {
        snprintf(text, sizeof text, "master %s %s %u", name, from->address, from->port);
        publish(c, to->down ? EVENT_DOWN : EVENT_UP, text);
    }
    if (to->port == from->port && strcmp(to->address, from->address) == 0)
        return;
    snprintf(text, sizeof text, "%s %s %u %s %u", name, from->address, from->port, to->address,
             to->port);
    publish(c, EVENT_SWITCH, text);
    /* Redis Sentinel follows a switch with this event, and node-redis reacts only to the latter. */
    publish_replica(c, EVENT_REPLICA, from->address, from->demoted_port, name, to);
}

/* Lettuce lists the replicas again only after one of these events. */
static void publish_replica_changes(struct clients *c, const char *name,
                                    const struct sentinel_master *from,
                                    const struct sentinel_master *to)
{
    for (uint32_t i = 0; i < to->replicas.count; i++) {
        const struct sentinel_replica *now = &to->replicas.at[i];
        const struct sentinel_replica *before =
            sentinel_replicas_find(&from->replicas, now->member);
        const struct member *m = &c->engine->view->members[now->member];
        const char *host = endpoint_host(m);
        uint16_t port = endpoint_replica_port(m);

        if (before == NULL && (port != from->demoted_port || strcmp(host, from->address) != 0))
            publish_replica(c, EVENT_REPLICA, host, port, name, to);
        if (now->up != (before == NULL || before->up))
            publish_replica(c, now->up ? EVENT_UP : EVENT_DOWN, host, port, name, to);
    }
}

static void announce(struct clients *c, uint32_t database, const struct sentinel_facts *facts)
{
    const struct sentinel_names *names = &c->engine->conf.sentinel_names;
    struct sentinel_master *m = &c->sentinel->masters[database];
    const struct sentinel_master before = *m;

    m->down = m->choice.master == RING_NO_OWNER;
    if (!m->down) {
        const struct member *master = &facts->view->members[m->choice.master];

        snprintf(m->address, sizeof m->address, "%s", endpoint_host(master));
        m->port = endpoint_front_port(master);
        m->replicas = sentinel_replicas_list(facts, m->choice.master);
        m->demoted_port = m->replicas.count > 0 && endpoint_replica_port(master) != 0
                              ? endpoint_replica_port(master)
                              : m->port;
    }
    for (uint32_t i = 0; i < names->count && before.port != 0; i++) {
        if (sentinel_database_of(c->engine, &names->at[i]) != database)
            continue;
        publish_master_change(c, names->at[i].text, &before, m);
        publish_replica_changes(c, names->at[i].text, &before, m);
    }
}

/* Following. */

static void update(struct clients *c, uint32_t database)
{
    const struct engine *e = c->engine;
    struct sentinel_master *m = &c->sentinel->masters[database];
    struct sentinel_facts facts;

    ASSERT(database < LIMIT_DATABASES);
    if (e->view == NULL || e->index == NULL || e->view->self >= e->view->member_count) {
        m->choice = (struct sentinel_choice){SENTINEL_NO_MASTER, RING_NO_OWNER};
        return;
    }
    gather(e, database, m, &facts);
    m->choice = sentinel_choice_make(&facts);
    if (m->choice.verdict == SENTINEL_CONFIRMED || m->choice.verdict == SENTINEL_NO_MASTER)
        m->unconfirmed_us = 0;
    else if (m->unconfirmed_us == 0)
        m->unconfirmed_us = e->now_us;
    if (m->choice.verdict != SENTINEL_PENDING)
        announce(c, database, &facts);
}

/* Returns false if a choice is pending. */
static bool update_all(struct clients *c)
{
    const struct sentinel_names *names = &c->engine->conf.sentinel_names;
    uint32_t named = 0;
    bool settled = true;

    for (uint32_t i = 0; i < names->count; i++)
        named |= 1u << sentinel_database_of(c->engine, &names->at[i]);
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++) {
        if (named & 1u << database)
            update(c, database);
        else
            c->sentinel->masters[database] = (struct sentinel_master){0};
        settled &= c->sentinel->masters[database].choice.verdict != SENTINEL_PENDING;
    }
    return settled;
}

static void on_timer(void *arg)
{
    struct clients *c = arg;
    struct sentinel *s = c->sentinel;

    if (s->listeners == 0 && c->engine->now_us > s->asked_us + FOLLOW_US) {
        memset(s->masters, 0, sizeof s->masters);
        return;
    }
    uint64_t pause_us = update_all(c) ? CHECK_US : CHECK_PENDING_US;

    loop_arm(c->loop, &s->timer, loop_now_us(c->loop) + pause_us, on_timer, c);
}

static void follow(struct clients *c)
{
    if (!c->sentinel->timer.armed)
        loop_arm(c->loop, &c->sentinel->timer, loop_now_us(c->loop), on_timer, c);
}

const struct sentinel_master *sentinel_locate(struct conn *conn, const struct sentinel_name *name)
{
    struct clients *c = conn->clients;
    uint32_t database = sentinel_database_of(c->engine, name);

    conn->asked_sentinel = true;
    if (conn->port != CLIENTS_SENTINEL)
        pubsub_note_sentinel(c->engine->pubsub);
    c->sentinel->asked_us = c->engine->now_us;
    follow(c);
    update(c, database);
    return &c->sentinel->masters[database];
}

int sentinel_promote(struct clients *c, uint32_t database)
{
    struct sentinel_master *m = &c->sentinel->masters[database];
    struct sentinel_facts facts;

    gather(c->engine, database, m, &facts);
    return sentinel_replicas_promote(&facts, m->choice.master);
}

const struct member *sentinel_reported_master(const struct clients *c)
{
    const struct engine *e = c->engine;
    uint32_t database = sentinel_database_of(e, &e->conf.sentinel_names.at[0]);
    const struct sentinel_master *m = &c->sentinel->masters[database];

    if (!engine_has_ring(e) || e->index == NULL)
        return NULL;
    if (m->port != 0 && m->choice.master < e->view->member_count)
        return &e->view->members[m->choice.master];
    return &e->view->members[route_master_of(e, group_of(database))];
}

static bool selects_event(enum pubsub_kind kind, struct slice name)
{
    size_t steps;

    for (int event = 0; event < EVENTS; event++) {
        struct slice channel = slice_str(channels[event]);

        if (kind == PUBSUB_PATTERN ? glob_match_within(name, channel, false, MATCH_STEPS, &steps)
                                   : kind == PUBSUB_CHANNEL && slice_equal(name, channel))
            return true;
    }
    return false;
}

void sentinel_subscribed(struct conn *conn, enum pubsub_kind kind, struct slice name)
{
    if (conn->sentinel_listener || !selects_event(kind, name) ||
        !wants_events(conn, kind, name, true))
        return;
    conn->sentinel_listener = true;
    conn->clients->sentinel->listeners++;
    follow(conn->clients);
}

/* Clients also subscribe to events that never occur here, such as "+sentinel" and "[-+]odown". */
static bool is_for_events(const struct conn *conn, enum pubsub_kind kind, struct slice name)
{
    if (kind == PUBSUB_SHARD || name.len == 0)
        return false;
    if (name.data[0] == '+' || name.data[0] == '-')
        return true;
    return kind == PUBSUB_PATTERN &&
           (names_event(name) || slice_has_prefix(name, slice_str("[-+]")) ||
            (selects_event(kind, name) && wants_events(conn, kind, name, false)));
}

bool sentinel_is_only_source(const struct conn *conn)
{
    struct slice name;

    for (int kind = 0; kind < PUBSUB_KINDS && conn->sentinel_listener; kind++)
        for (const struct pubsub_subscription *at = nullptr;
             (at = pubsub_next(&conn->subscriber, kind, at, &name)) != nullptr;)
            if (!is_for_events(conn, kind, name))
                return false;
    return conn->sentinel_listener;
}

void sentinel_forget(struct conn *conn)
{
    ASSERT(conn->clients->sentinel->listeners >= conn->sentinel_listener);
    conn->clients->sentinel->listeners -= conn->sentinel_listener;
}

bool sentinel_is_settled(struct clients *c)
{
    return !c->sentinel->timer.armed || update_all(c);
}

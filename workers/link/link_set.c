/* All links of one worker. Runs in a worker; blocks nowhere. */
#include "workers/link/link_set.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "core/ring/datacenter.h"
#include "ipc/control.h"
#include "ipc/sockaddr.h"
#include "workers/link/link_impl.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

/* ---- finding ---- */

uint16_t link_set_member(const struct link_set *s, const struct node_id *id)
{
    for (uint16_t i = 0; i < s->members; i++)
        if (node_id_equal(&s->member[i].id, id))
            return i;
    return RING_NO_OWNER;
}

static bool has_worker(const struct link_set *s, uint16_t member, uint16_t worker)
{
    return member < s->members && worker < s->member[member].workers;
}

struct link *link_set_find(const struct link_set *s, uint16_t member, uint16_t worker)
{
    return has_worker(s, member, worker) ? s->member[member].links[worker] : NULL;
}

/* Is a worker that has no link worth opening one to? */
static bool may_open(const struct link_set *s, uint16_t member, uint16_t worker)
{
    return has_worker(s, member, worker) && !s->member[member].lost;
}

/* ---- what others do with it ---- */

/* As on an open link, GROUP and PUBSUB messages wait for a node that is only silent. */
static bool may_open_for(const struct link_set *s, uint16_t member, uint16_t worker,
                         const struct msg *m)
{
    if (may_open(s, member, worker))
        return m->kind != MSG_PUT || !link_set_ended(s, member);
    return has_worker(s, member, worker) && !s->member[member].down &&
           link_queue_lane(m) != LINK_LANE_MAIN;
}

int link_set_send(struct link_set *s, uint16_t member, uint16_t worker, const struct msg *m)
{
    if (member == s->self) {
        ASSERT(worker != s->conf.worker);
        return link_mail_send(s, worker, m);
    }
    struct link *l = link_set_find(s, member, worker);

    if (l == NULL && may_open_for(s, member, worker, m))
        l = link_member_link(&s->member[member], worker);
    return l == NULL ? -ERR_UNAVAILABLE : link_out_send(l, m);
}

bool link_set_connected(const struct link_set *s, uint16_t member, uint16_t worker)
{
    return member == s->self || link_set_find(s, member, worker) != NULL;
}

static size_t backlog(const struct link_set *s, uint16_t member, uint16_t worker,
                      enum link_lane lane)
{
    if (member == s->self)
        return buf_len(&s->sibling[worker].out.lane[lane]);
    const struct link *l = link_set_find(s, member, worker);

    return l != NULL ? buf_len(&l->out.lane[lane]) : 0;
}

size_t link_set_pubsub_backlog(const struct link_set *s, uint16_t member, uint16_t worker)
{
    return backlog(s, member, worker, LINK_LANE_PUBSUB);
}

size_t link_set_group_backlog(const struct link_set *s, uint16_t member, uint16_t worker)
{
    return backlog(s, member, worker, LINK_LANE_GROUP);
}

bool link_set_reachable(const struct link_set *s, uint16_t member, uint16_t worker)
{
    if (member == s->self)
        return worker < s->conf.workers;
    const struct link *l = link_set_find(s, member, worker);

    /* A doubted one is: the coordination asks others first, but has to try it when they are not
     * enough. It may only be busy, and a request refused for that would be refused for nothing. */
    return l != NULL ? !l->failed && !l->mute : may_open(s, member, worker);
}

uint64_t link_set_saturated_us(const struct link_set *s, uint16_t member, uint16_t worker)
{
    const struct link *l = link_set_find(s, member, worker);

    return l != NULL ? l->saturated_us : 0;
}

bool link_set_mute(const struct link_set *s, uint16_t member, uint16_t worker)
{
    const struct link *l = link_set_find(s, member, worker);

    return l != NULL && !l->failed && l->mute;
}

uint32_t link_set_round_trip_us(const struct link_set *s, uint16_t member)
{
    return s->member[member].lost ? 0 : s->member[member].round_trip.longest_us;
}

static bool is_overdue(const struct link_set *s, uint16_t member, uint64_t doubted_us)
{
    return doubted_us != 0 && loop_now_us(s->loop) >= doubted_us + LINK_DOUBT +
                                                          link_set_round_trip_us(s, member) * 3 / 2;
}

bool link_set_answers(const struct link_set *s, uint16_t member, uint16_t worker)
{
    const struct link *l = member == s->self ? NULL : link_set_find(s, member, worker);

    if (l != NULL && l->mute)
        return false;
    if (member == s->self)
        return !link_set_awaits(s, worker) && !is_overdue(s, member, s->sibling[worker].doubted_us);
    return l != NULL ? !l->failed && !is_overdue(s, member, l->doubted_us)
                     : may_open(s, member, worker);
}

bool link_set_ended(const struct link_set *s, uint16_t member)
{
    return link_member_ended(&s->member[member]);
}

bool link_set_exited(const struct link_set *s, uint16_t member)
{
    const struct link_member *m = &s->member[member];

    return link_member_ended(m) &&
           (m->links[m->partner]->leaving || !m->links[m->partner]->awaits_fin);
}

bool link_set_lost(const struct link_set *s, uint16_t member)
{
    return s->member[member].workers == 0 || s->member[member].lost;
}

/* The scout stands in for a partner that has failed. */
static struct link *watched_link(const struct link_set *s, uint16_t member)
{
    const struct link_member *m = &s->member[member];
    struct link *partner = link_set_find(s, member, m->partner);

    return partner != NULL && partner->failed ? link_set_find(s, member, m->scout) : partner;
}

void link_set_probe(struct link_set *s, uint16_t member)
{
    struct link *l = watched_link(s, member);

    if (l != NULL)
        link_out_probe(l);
}

bool link_set_just_heard(const struct link_set *s, uint16_t member)
{
    const struct link *l = watched_link(s, member);

    return l != NULL && !l->mute &&
           loop_now_us(s->loop) < l->heard_us + s->conf.peer_timeout_ms * 500ull;
}

bool link_set_awaits(const struct link_set *s, uint16_t worker)
{
    return worker < s->conf.workers && s->sibling[worker].down;
}

void link_set_doubt(struct link_set *s, uint16_t member, uint16_t worker)
{
    struct link *l = member == s->self ? NULL : link_set_find(s, member, worker);

    if (member == s->self)
        link_mail_doubt(s, worker);
    else if (l != NULL)
        link_out_doubt(l);
}

void link_set_sibling_up(struct link_set *s, uint16_t worker, uint64_t incarnation)
{
    (void)incarnation; /* the segments name it themselves */
    link_mail_refresh(s, worker);
    if (worker < s->conf.workers)
        s->sibling[worker].down = false;
}

void link_set_set_tls(struct link_set *s, struct tls_context *tls)
{
    s->tls = tls;
}

void link_set_set_secrets(struct link_set *s, const char *secret, const char *alternate)
{
    snprintf(s->conf.secret, sizeof s->conf.secret, "%s", secret);
    snprintf(s->conf.alternate, sizeof s->conf.alternate, "%s", alternate);
}

bool link_set_flushed(const struct link_set *s)
{
    bool all = true;

    for (uint16_t i = 0; i < s->members; i++)
        for (uint16_t w = 0; w < s->member[i].workers; w++)
            all &=
                s->member[i].links[w] == NULL || link_queue_bytes(&s->member[i].links[w]->out) == 0;
    return all && link_mail_flushed(s);
}

void link_set_stats(const struct link_set *s, struct link_set_stats *out)
{
    *out = s->stats;
}

struct link_site_stats link_set_site_stats(const struct link_set *s, uint8_t site)
{
    ASSERT(site < LIMIT_DATACENTERS);
    struct link_site_stats out = {.bytes_out = s->site[site].bytes_out,
                                  .bytes_in = s->site[site].bytes_in};

    for (uint16_t i = 0; i < s->members; i++) {
        uint32_t us = s->member[i].site == site ? link_set_round_trip_us(s, i) : 0;

        if (us != 0 && (out.round_trip_us == 0 || us < out.round_trip_us))
            out.round_trip_us = us;
    }
    return out;
}

void link_set_tell_gossipd(struct link_set *s, const struct control *c)
{
    struct sockaddr_un a = {.sun_family = AF_UNIX};
    uint8_t room[256];
    struct buf b = {.data = room, .capacity = sizeof room, .limit = sizeof room};

    if (s->gossip_fd < 0)
        return;
    int n = snprintf(a.sun_path, sizeof a.sun_path, "%s/gossip.sock", s->conf.runtime_dir);
    if (n < 0 || (size_t)n >= sizeof a.sun_path || msg_codec_encode_control(c, &b) != 0)
        return;
    ssize_t ignored = sendto(s->gossip_fd, buf_head(&b), buf_len(&b), MSG_DONTWAIT | MSG_NOSIGNAL,
                             (struct sockaddr *)&a, sizeof a);
    (void)ignored;
}

/* gossipd may be restarting: a verdict that cannot be sent is one probe later. */
void link_set_verdict(struct link_set *s, const struct node_id *node, uint16_t worker, bool up)
{
    struct slice id = slice_of(node->b, NODE_ID_BYTES);
    struct control c;

    memset(&c, 0, sizeof c);
    if (up) {
        c.kind = CONTROL_PEER_UP;
        c.u.PEER_UP = (struct control_PEER_UP){id, worker, s->conf.worker};
    } else {
        c.kind = CONTROL_PEER_DOWN;
        c.u.PEER_DOWN = (struct control_PEER_DOWN){id, worker, s->conf.worker};
    }
    link_set_tell_gossipd(s, &c);
}

/* ---- views ---- */

/* Whoever is told may send, so the links are gone before anybody is. */
static void close_member(struct link_set *s, uint16_t member)
{
    uint16_t workers = s->member[member].workers;

    /* A new link would not withdraw the failure report of this one. */
    for (uint16_t w = 0; w < workers; w++)
        if (s->member[member].links[w] != NULL && s->member[member].links[w]->failed)
            link_set_verdict(s, &s->member[member].id, w, true);
    link_member_close(&s->member[member]);
    for (uint16_t w = 0; w < workers; w++)
        s->events.on_down(s->events.arg, member, w);
}

static bool same_links(const struct link_member *known, const struct member *m)
{
    return known->workers == m->workers && node_id_equal(&known->id, &m->id) &&
           (known->site == 0) == (m->site == 0) && known->port == m->peer_port &&
           strcmp(known->address, m->address) == 0;
}

/* One that has left has its answers until it is gone. */
static bool wants_links(const struct link_set *s, uint16_t i, const struct member *m)
{
    return i != s->self && (m->state != MEMBER_LEFT || m->lingers) && m->address[0] != 0;
}

bool link_set_may_leave(struct link_set *s)
{
    s->held = s->events.may_leave != NULL && !s->events.may_leave(s->events.arg);
    return !s->held;
}

/* The limit is above the time for which a silent link stays open, so it matters only if the other direction works. */
void link_set_tune(const struct link_set *s, int fd, bool remote)
{
    uint32_t timeout_ms = remote ? s->conf.remote_timeout_ms : s->conf.peer_timeout_ms;

    sockaddr_tune_peer(fd, 3 * timeout_ms + LINK_SILENT_MAX / 1000);
}

int link_set_deliver(struct link_set *s, uint16_t member, uint16_t worker, const struct msg *m)
{
    if (m->kind != MSG_GROUP)
        s->events.on_message(s->events.arg, member, worker, m);
    else if (s->events.on_group != NULL &&
             s->events.on_group(s->events.arg, member, worker, m->u.GROUP.message) == -ERR_FORMAT)
        return -ERR_FORMAT;
    return 0;
}

/* A flush queues its link again if frames are held back. One that fails may queue other links. */
static void flush_dirty(struct link_set *s)
{
    do {
        struct link *next = s->dirty;

        s->dirty = NULL;
        while (next != NULL) {
            struct link *l = next;

            next = l->next_dirty;
            l->queued = false;
            if (l->state == LINK_UP)
                link_out_flush(l);
            else if (l->parked)
                link_out_connect(l);
        }
    } while (s->dirty != NULL && link_set_may_leave(s));
}

/* The connections end, so that both workers see the failure. Neither then relies on state that the other has dropped. */
void link_set_prepare_view(struct link_set *s, const struct ring_view *v)
{
    flush_dirty(s);
    for (uint16_t i = 0; i < s->members; i++) {
        struct link_member *known = &s->member[i];

        if (known->site == 0 ||
            (i < ring_node_count(v) && node_id_equal(&known->id, &v->members[i].id)))
            continue;
        close_member(s, i);
        *known = (struct link_member){.set = s, .index = i};
    }
}

/* The byte counts stay with their data centres. */
static void follow_sites(struct link_set *s, const struct ring_view *v)
{
    struct link_site sites[LIMIT_DATACENTERS] = {s->site[0]};

    for (uint8_t now = 1; now < datacenter_count(v); now++) {
        sites[now].id = v->datacenters[now].id;
        for (uint8_t before = 1; before < LIMIT_DATACENTERS; before++)
            if (s->site[before].id == sites[now].id)
                sites[now] = s->site[before];
    }
    memcpy(s->site, sites, sizeof sites);
}

void link_set_set_view(struct link_set *s, const struct ring_view *v)
{
    uint16_t count = ring_node_count(v);

    flush_dirty(s);
    s->self = v->self;
    if (ring_protocol(v) > s->in_force)
        link_out_raise_protocol(s, ring_protocol(v));
    follow_sites(s, v);
    for (uint16_t i = 0; i < count || i < s->members; i++) {
        const struct member *m = i < count ? &v->members[i] : NULL;
        bool wanted = m != NULL && wants_links(s, i, m);

        if (s->member[i].workers > 0 && (!wanted || !same_links(&s->member[i], m)))
            close_member(s, i);
        if (m != NULL && s->member[i].workers == 0)
            s->member[i] = (struct link_member){.set = s, .index = i, .id = m->id};
        if (m != NULL)
            s->member[i].site = m->site;
    }
    s->members = count;
    for (uint16_t i = 0; i < count; i++) {
        const struct member *m = &v->members[i];

        if (wants_links(s, i, m) && m->workers > 0 && s->member[i].workers == 0)
            link_member_open(&s->member[i], m);
    }
}

/* ---- the loop ---- */

static bool before_sleep(void *arg)
{
    struct link_set *s = arg;
    uint64_t downs = s->stats.downs;

    flush_dirty(s);
    bool has_mail =
        link_mail_before_sleep(s, (s->mail_due_count == 0 && !s->held) || link_set_may_leave(s));

    /* The hooks before this one have yet to act on a link that has just failed. */
    return has_mail || s->stats.downs != downs;
}

static void after_sleep(void *arg)
{
    link_mail_after_sleep(arg);
}

int link_set_open(struct link_set **out, const struct link_set_conf *conf,
                  const struct link_set_events *events, struct loop *loop)
{
    struct link_set *s = calloc(1, sizeof *s);

    if (s == NULL)
        return -ERR_NOMEM;
    s->conf = *conf;
    if (s->conf.peer_timeout_ms == 0)
        s->conf.peer_timeout_ms = 500;
    if (s->conf.remote_timeout_ms == 0)
        s->conf.remote_timeout_ms = 4 * s->conf.peer_timeout_ms;
    if (s->conf.protocol.newest == 0)
        s->conf.protocol = (struct protocol_range){PROTOCOL_OLDEST, PROTOCOL_NEWEST};
    s->events = *events;
    s->loop = loop;
    s->tls = conf->tls;
    s->self = RING_NO_OWNER;
    s->gossip_fd = conf->runtime_dir == NULL
                       ? -1
                       : socket(AF_UNIX, SOCK_DGRAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    int rc = link_mail_open(s);
    if (rc == 0)
        rc = link_in_listen(s);
    if (rc != 0) {
        link_set_close(s);
        return rc;
    }
    s->hook = (struct loop_hook){.before_sleep = before_sleep, .awake = after_sleep, .arg = s};
    loop_hook(loop, &s->hook);
    *out = s;
    return 0;
}

void link_set_close(struct link_set *s)
{
    for (uint16_t i = 0; i < s->members; i++)
        link_member_close(&s->member[i]);
    link_in_close_all(s);
    link_mail_close(s);
    if (s->gossip_fd >= 0)
        close(s->gossip_fd);
    free(s);
}

/* gossipd: membership and the ring view of one node. This file brings the process up and carries
 * datagrams between the network and core/member/member.h, where all the rules are. */
#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "base/rand.h"
#include "gossipd/admin/admin.h"
#include "gossipd/node/admission.h"
#include "gossipd/node/data_loss_host.h"
#include "gossipd/node/migrate.h"
#include "gossipd/node/split.h"
#include "gossipd/node/superseded.h"
#include "ipc/sockaddr.h"
#include "store/fs/outage.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#define DATAGRAMS_PER_TURN 64
#define TICK_US            1000000u

static struct gossipd the_gossipd;

static _Noreturn void give_up(const char *what, int rc, const char *why)
{
    child_give_up(&the_gossipd.child, 1, "%s: %s: %s", what, err_text(rc), why);
}

/* ---- sending ---- */

static unsigned host_send(void *arg, const char *address, uint16_t port, const struct gossip *list,
                          unsigned must, unsigned count)
{
    struct gossipd *g = arg;
    struct sockaddr_storage to;
    socklen_t len = sockaddr_make(address, port, &to);
    unsigned sent = 0;

    buf_clear(&g->out);
    if (len == 0 || packet_begin(&g->box, &g->out) != 0)
        return 0;
    while (sent < count && packet_append(&g->out, &list[sent], LIMIT_DATAGRAM) == 0)
        sent++;
    ASSERT(sent >= must);
    packet_seal(&g->box, &g->out);
    /* A datagram that cannot be sent is a datagram lost: the protocol lives with that. */
    if (sendto(g->udp_fd, buf_head(&g->out), buf_len(&g->out), MSG_DONTWAIT, (struct sockaddr *)&to,
               len) > 0) {
        counter_add(g->counters, CTR_gossip_sent, 1);
        counter_add(g->counters, CTR_gossip_bytes_out, buf_len(&g->out));
    }
    return sent;
}

static void host_sync(void *arg, const char *address, uint16_t port)
{
    struct gossipd *g = arg;

    stream_exchange(g->streams, address, port);
}

static void host_stream(void *arg, const char *address, uint16_t port, const struct gossip *list,
                        unsigned count)
{
    struct gossipd *g = arg;
    int rc;

    buf_clear(&g->out);
    rc = packet_begin(&g->box, &g->out);
    for (unsigned i = 0; i < count && rc == 0; i++)
        rc = packet_append(&g->out, &list[i], SIZE_MAX);
    if (rc != 0)
        return; /* like a connection that is lost */
    packet_seal(&g->box, &g->out);
    stream_send(g->streams, address, port, buf_slice(&g->out));
}

static void log_members(void *arg)
{
    struct gossipd *g = arg;

    member_log_update(&g->member_log, &g->members, clock_mono_us());
}

static void host_changed(void *arg, enum member_changed what)
{
    struct gossipd *g = arg;

    if (what == MEMBER_CHANGED_STEPS) /* these are looked at all together, now and then: change.c */
        return;
    loop_defer(g->loop, &g->log_task, log_members, g);
    gossipd_changed(g, what == MEMBER_CHANGED_RING);
}

static void host_refused(void *arg, const char *text)
{
    struct gossipd *g = arg;
    char versions[CHILD_WHY];

    if (g->members.split.stop)
        split_stop(g);
    upgrade_host_explain_refusal(g, versions, sizeof versions);
    child_status(&g->child, "refused by the cluster: %s", text);
    child_give_up(&g->child, CHILD_EXIT_REFUSED, "this node cannot serve: %s%s", text, versions);
}

/* ---- receiving ---- */

static void on_step(void *arg);

static bool is_about_users(const struct gossip *m)
{
    return m->kind == GOSSIP_USERS_QUERY || m->kind == GOSSIP_USERS_VERSION ||
           m->kind == GOSSIP_USERS_REQUEST || m->kind == GOSSIP_USERS_PAGE;
}

static int take_users(struct gossipd *g, const struct node_id *sender,
                      const struct member_endpoint *from, const struct gossip *m)
{
    if (m->kind == GOSSIP_USERS_QUERY)
        users_supply_query(g, sender, &m->u.USERS_QUERY);
    else if (m->kind != GOSSIP_USERS_REQUEST)
        users_copy_receive(g, sender, m);
    else if (from->port == 0)
        g->users_request = *m;
    else
        return -ERR_FORMAT; /* datagrams are never encrypted */
    return 0;
}

static void take_order(struct gossipd *g, const struct node_id *sender, const struct gossip *m)
{
    if (ring_find_anywhere(&g->view, sender) == RING_NO_OWNER)
        return;
    if (m->kind == GOSSIP_RECOVER)
        admin_recover_receive(g, &m->u.RECOVER);
    else
        superseded_receive(g, &m->u.DELETE_SUPERSEDED);
}

int gossipd_take(struct gossipd *g, const struct node_id *sender,
                 const struct member_endpoint *from, struct slice messages)
{
    struct gossip m;

    member_set_wall(&g->members, clock_machine_ms());
    while (messages.len > 0) {
        int rc = msg_codec_next_gossip(&messages, &m);

        if (rc == 0 && m.kind == GOSSIP_STARTS && m.u.STARTS.nonce != 0)
            gates_remind(g, sender);
        if (rc == 0 && m.kind == GOSSIP_SETTINGS)
            rc = settings_receive(g, sender, &m.u.SETTINGS);
        else if (rc == 0 && m.kind == GOSSIP_FOUNDING)
            rc = groups_receive(g, sender, &m.u.FOUNDING);
        else if (rc == 0 && m.kind == GOSSIP_SHARDS)
            rc = shards_receive(g, sender, &m.u.SHARDS);
        else if (rc == 0 && m.kind == GOSSIP_ARCHIVE)
            rc = archives_receive(g, sender, &m.u.ARCHIVE);
        else if (rc == 0 && m.kind == GOSSIP_GATES && g->members.upgrade.allowed >= PROTOCOL_GATES)
            rc = gates_receive(g, sender, &m.u.GATES);
        else if (rc == 0 && m.kind == GOSSIP_HEARTBEAT)
            rc = degraded_host_receive(g, sender, &m.u.HEARTBEAT);
        else if (rc == 0 && (m.kind == GOSSIP_FAILOVER_QUERY || m.kind == GOSSIP_FAILOVER_ANSWER))
            rc = failover_host_receive(g, sender, &m);
        else if (rc == 0 && m.kind == GOSSIP_STARTS &&
                 g->members.upgrade.allowed >= PROTOCOL_STARTS)
            start_host_receive(g, sender, from, &m.u.STARTS);
        else if (rc == 0 && is_about_users(&m))
            rc = take_users(g, sender, from, &m);
        else if (rc == 0 && (m.kind == GOSSIP_RECOVER || m.kind == GOSSIP_DELETE_SUPERSEDED))
            take_order(g, sender, &m);
        else if (rc == 0 && !admin_report_receive(g, sender, from, &m))
            rc = member_receive(&g->members, sender, from, &m, clock_mono_us());
        if (rc != 0) {
            counter_add(g->counters, CTR_gossip_bad, 1);
            return rc;
        }
    }
    if (g->trusted_ms == 0) /* a node that starts with a wrong clock should know before it serves */
        gossipd_judge_clock(g);
    users_copy_wake(g);
    return 0;
}

static int open_packet(struct gossipd *g, enum packet_way way, const struct member_endpoint *from,
                       struct slice packet, struct node_id *sender, struct slice *messages)
{
    int rc = packet_open(&g->box, way, packet, sender, messages);
    char place[WARNING_PLACE];

    if (g->box.last_doubt != PACKET_NO_DOUBT) {
        warnings_place(from->address, from->port, place);
        log_limited(&g->denied_limit, LOG_WARN,
                    "ignoring gossip from %s: it has a different cluster %s",
                    from->port != 0 ? place : from->address,
                    g->box.last_doubt == PACKET_OTHER_SECRET ? "secret" : "name");
    }
    if (rc == 0 && !admission_allows(g, sender, from->address))
        rc = -ERR_DENIED;
    if (rc == -ERR_DENIED)
        counter_add(g->counters, CTR_gossip_denied, 1);
    else if (rc != 0)
        counter_add(g->counters, CTR_gossip_bad, 1);
    else if (g->box.last_alternate)
        counter_add(g->counters, CTR_gossip_alternate_secret, 1);
    return rc;
}

static void read_datagrams(struct gossipd *g)
{
    static uint8_t bytes[LIMIT_DATAGRAM + 1];

    for (int i = 0; i < DATAGRAMS_PER_TURN; i++) {
        struct sockaddr_storage a;
        socklen_t len = sizeof a;
        ssize_t n =
            recvfrom(g->udp_fd, bytes, sizeof bytes, MSG_DONTWAIT, (struct sockaddr *)&a, &len);
        struct member_endpoint from;
        struct node_id sender;
        struct slice messages;

        if (n < 0)
            break;
        counter_add(g->counters, CTR_gossip_received, 1);
        counter_add(g->counters, CTR_gossip_bytes_in, (uint64_t)n);
        if (n > LIMIT_DATAGRAM) { /* nobody sends that: its code is not worth computing */
            counter_add(g->counters, CTR_gossip_bad, 1);
            continue;
        }
        sockaddr_read(&a, from.address, &from.port);
        if (open_packet(g, PACKET_DATAGRAM, &from, slice_of(bytes, (size_t)n), &sender,
                        &messages) != 0)
            continue;
        seeds_heard(g, &from, &sender);
        gossipd_take(g, &sender, &from, messages);
    }
}

static void step(void *arg)
{
    struct gossipd *g = arg;
    uint64_t next = member_step(&g->members, clock_mono_us());

    split_continue(g);
    loop_arm(g->loop, &g->step_timer, next, on_step, g);
}

static void tick(void *arg)
{
    struct gossipd *g = arg;

    seeds_tick(g);
    settings_tick(g);
    archives_tick(g);
    gates_spread(g);
    degraded_host_wake(g);
    log_members(g);
    warnings_log(g);
    loop_arm(g->loop, &g->tick_timer, clock_mono_us() + TICK_US, tick, g);
}

/* After a pause both the timer is due and answers wait: these are read before anybody is judged. */
static void on_step(void *arg)
{
    read_datagrams(arg);
    step(arg);
}

static void on_datagram(void *arg, uint32_t events)
{
    (void)events;
    read_datagrams(arg);
    step(arg);
}

/* What a worker says of one of its links. */
static int take_verdict(struct gossipd *g, const struct control *c)
{
    bool down = c->kind == CONTROL_PEER_DOWN;
    struct slice node = down ? c->u.PEER_DOWN.node : c->u.PEER_UP.node;
    struct node_id id;

    if ((!down && c->kind != CONTROL_PEER_UP) || node.len != NODE_ID_BYTES)
        return -ERR_FORMAT;
    memcpy(id.b, node.data, NODE_ID_BYTES);
    counter_add(g->counters, CTR_gossip_verdicts, 1);
    if (down)
        verdict_note(&g->verdicts, &id, c->u.PEER_DOWN.from_worker, c->u.PEER_DOWN.worker, true);
    else
        verdict_note(&g->verdicts, &id, c->u.PEER_UP.from_worker, c->u.PEER_UP.worker, false);
    if (down)
        member_hint_down(&g->members, &id, clock_mono_us());
    return 0;
}

/* Only processes of this node can reach the socket. */
static void on_notify(void *arg, uint32_t events)
{
    uint8_t bytes[1024];
    struct gossipd *g = arg;
    struct control c;

    (void)events;
    for (int i = 0; i < DATAGRAMS_PER_TURN; i++) {
        ssize_t n = recv(g->notify_fd, bytes, sizeof bytes, MSG_DONTWAIT);

        if (n < 0)
            break;
        int rc = msg_codec_decode_control(slice_of(bytes, (size_t)n), &c);

        if (rc == 0 && c.kind == CONTROL_DECLARED)
            rc = settings_take_declared(g, &c.u.DECLARED);
        else if (rc == 0)
            rc = c.kind == CONTROL_SHARDS ? shards_report(g, &c.u.SHARDS) : take_verdict(g, &c);
        if (rc != 0)
            counter_add(g->counters, CTR_gossip_bad, 1);
    }
    step(g);
}

/* ---- streams ---- */

struct telling {
    struct gossipd *g;
    struct buf *out;
    int rc;
};

static void append(void *arg, const struct gossip *m)
{
    struct telling *t = arg;

    if ((m->kind == GOSSIP_RING || m->kind == GOSSIP_STEPS || m->kind == GOSSIP_DATACENTERS) &&
        gossipd_is_unsaved(t->g))
        return; /* soon */
    if (t->rc == 0 && buf_len(t->out) == 0)
        t->rc = packet_begin(&t->g->box, t->out);
    if (t->rc == 0)
        t->rc = packet_append(t->out, m, SIZE_MAX);
}

static int stream_tell(void *arg, enum member_turn turn, struct buf *out)
{
    struct gossipd *g = arg;
    struct telling t = {.g = g, .out = out};

    if (turn == MEMBER_ANSWERS && g->users_request.kind == GOSSIP_USERS_REQUEST) {
        const struct gossip page = users_supply_page(g, &g->users_request.u.USERS_REQUEST);

        append(&t, &page);
    } else {
        member_tell(&g->members, turn, append, &t);
    }
    if (t.rc == 0 && buf_len(out) > 0)
        packet_seal(&g->box, out);
    return t.rc;
}

static int stream_take(void *arg, const struct member_endpoint *from, struct slice packet)
{
    struct gossipd *g = arg;
    struct node_id sender;
    struct slice messages;
    int rc = open_packet(g, PACKET_STREAM, from, packet, &sender, &messages);

    g->users_request = (struct gossip){0};
    return rc != 0 ? rc : gossipd_take(g, &sender, from, messages);
}

static void stream_done(void *arg, bool ok)
{
    struct gossipd *g = arg;

    counter_add(g->counters, ok ? CTR_gossip_syncs : CTR_gossip_syncs_failed, 1);
}

/* ---- coming up ---- */

static void fill_client(const struct conf *c, struct member_client *out)
{
    /* Behind NAT, a port without a translation is probably unreachable. */
    bool translated = c->node.client_port != 0 && c->node.client_port != c->node.port;

    static_assert(LIMIT_HOST >= CONF_HOST, "every configured name fits");
    if (c->node.client_host[0] != 0)
        snprintf(out->host, sizeof out->host, "%s", c->node.client_host);
    else if (conf_host_is_name(conf_announced(c)))
        snprintf(out->host, sizeof out->host, "%s", conf_announced(c));
    out->port = (uint16_t)c->node.client_port;
    out->worker_port = (uint16_t)c->node.client_worker_port;
    out->sentinel_port = (uint16_t)c->node.client_sentinel_port;
    out->replica_port = (uint16_t)c->node.client_replica_port;
    if (out->replica_port == 0 && !translated)
        out->replica_port = (uint16_t)c->node.replica_port;
}

static void fill_self(struct gossipd *g, const struct node_view *node, const char *address,
                      struct member *self)
{
    const struct conf *c = &g->conf;

    memset(self, 0, sizeof *self);
    self->id = node->id;
    snprintf(self->name, sizeof self->name, "%s", c->node.name);
    snprintf(self->zone, sizeof self->zone, "%s", c->node.zone);
    snprintf(self->datacenter, sizeof self->datacenter, "%s", c->node.datacenter);
    snprintf(self->address, sizeof self->address, "%.63s", address);
    self->port = (uint16_t)c->node.port;
    self->worker_port = (uint16_t)c->node.worker_port;
    self->peer_port = (uint16_t)c->node.peer_port;
    self->gossip_port = (uint16_t)c->node.gossip_port;
    self->repair_port = (uint16_t)c->node.repair_port;
    self->sentinel_port = (uint16_t)c->node.sentinel_port;
    self->workers = (uint16_t)c->node.workers;
    self->weight = (uint16_t)c->node.weight;
    self->protocol = (uint8_t)c->cluster.protocol_max;
    self->protocol_oldest = conf_protocol(c).oldest;
    fill_client(c, &self->client);
}

static void fill_conf(const struct conf *c, struct member_conf *out)
{
    memset(out, 0, sizeof *out);
    snprintf(out->cluster, sizeof out->cluster, "%s", c->cluster.name);
    out->q_bits = c->q_bits;
    out->db0_linearizable = c->cluster.db0_mode == CONF_DB0_LINEARIZABLE;
    out->auto_protocol_min = c->cluster.protocol_min == 0;
    out->n = (uint8_t)conf_replicas(c);
    out->probe_interval_us = c->cluster.probe_interval_ms * 1000ull;
    out->probe_timeout_us = c->cluster.probe_timeout_ms * 1000ull;
    out->suspicion_us = c->cluster.suspicion_timeout_ms * 1000ull;
    conf_ring_quorum(c, &out->quorum);
}

/* False if gossipd is being replaced while the node runs. */
static bool is_first_start(const struct node_view *node)
{
    for (uint32_t i = 0; i < node->child_count; i++)
        if (strcmp(node->children[i].role, "worker") == 0 && node->children[i].pid != 0)
            return false;
    return true;
}

static void use_secrets(struct gossipd *g)
{
    packet_set_secrets(&g->box, slice_str(g->conf.cluster.secret),
                       slice_str(g->conf.cluster.secret_alternate));
}

static void open_members(struct gossipd *g, const char *address)
{
    static const char *const dir_name = "node.seg";
    struct node_seg seg;
    struct node_view *node = calloc(1, sizeof *node);
    struct member self;
    struct member_conf conf;
    const struct member_host host = {.arg = g,
                                     .send = host_send,
                                     .sync = host_sync,
                                     .stream = host_stream,
                                     .changed = host_changed,
                                     .refused = host_refused};

    memset(&seg, 0, sizeof seg);
    g->member_memory = malloc(member_memory(LIMIT_MEMBERS));
    g->change = malloc(sizeof *g->change);
    int rc = node == NULL || g->member_memory == NULL || g->change == NULL
                 ? -ERR_NOMEM
                 : node_seg_attach(&seg, g->conf.node.runtime_dir);
    if (rc == 0)
        rc = node_seg_read(&seg, node);
    if (rc != 0)
        give_up(dir_name, rc, seg.segment.why);
    fill_self(g, node, address, &self);
    fill_conf(&g->conf, &conf);
    member_init(&g->members, g->member_memory, LIMIT_MEMBERS, &conf, &host, &self,
                clock_machine_ms(), rand_id());
    member_change_init(&g->members, g->change);
    packet_init(&g->box, g->conf.cluster.name, &self, g->child.incarnation,
                slice_str(g->conf.cluster.secret));
    use_secrets(g);
    gossipd_load(g);
    upgrade_host_open(g);
    datacenters_open(g);
    groups_open(g);
    shards_open(g);
    archives_open(g);
    gates_open(g);
    failover_host_open(g, is_first_start(node));
    start_host_open(g, is_first_start(node));
    users_supply_open(g);
    users_copy_open(g, is_first_start(node));
    member_log_init(&g->member_log, &g->members, clock_mono_us());
    seeds_configure(g);
    split_begin(g, is_first_start(node));
    segment_close(&seg.segment);
    free(node);
}

static void open_sockets(struct gossipd *g)
{
    static struct stream_ops ops = {.tell = stream_tell, .take = stream_take, .done = stream_done};

    ops.arg = g;
    g->udp_fd = child_fd(&g->child, "gossip-udp");
    g->notify_fd = child_fd(&g->child, "notify");
    int rc = stream_open(&g->streams, g->loop, child_fd(&g->child, "gossip-tcp"), &ops);
    if (rc == 0)
        rc = loop_add(g->loop, &g->udp_watch, g->udp_fd, EPOLLIN, on_datagram, g);
    if (rc == 0 && g->notify_fd >= 0)
        rc = loop_add(g->loop, &g->notify_watch, g->notify_fd, EPOLLIN, on_notify, g);
    if (rc == 0)
        rc = admin_open(g, child_fd(&g->child, "admin"));
    if (rc != 0)
        give_up("start", rc, "cannot use the gossip sockets");
}

/* The node's certificate, if nodes speak TLS. What cannot be used leaves the old one in force. */
static int load_tls(struct gossipd *g, char why[TLS_WHY])
{
    struct tls_conf conf = {.verify = TLS_VERIFY_REQUIRED,
                            .secret = g->conf.cluster.secret,
                            .alternate = g->conf.cluster.secret_alternate,
                            .accepts_plain = g->conf.security.tls_plaintext != CONF_PLAINTEXT_NONE,
                            .connects_plain =
                                g->conf.security.tls_plaintext == CONF_PLAINTEXT_BOTH};
    struct tls_context *fresh = NULL;
    int rc = g->conf.security.tls_cluster
                 ? tls_context_from_copies(&fresh, &conf, g->conf.node.runtime_dir, why)
                 : 0;

    if (rc != 0)
        return rc;
    stream_set_tls(g->streams, fresh);
    tls_context_free(g->tls);
    g->tls = fresh;
    return 0;
}

static bool on_reload(void *arg, char why[CHILD_WHY])
{
    struct gossipd *g = arg;
    static struct conf fresh;

    if (conf_load(&fresh, g->child.config, why) != 0 ||
        conf_take_reloadable(&g->conf, &fresh, NULL, NULL, why) < 0)
        return false;
    log_setup(g->child.process_name, (enum log_level)conf_log_level(&g->conf));
    use_secrets(g);
    settings_configure(g);
    if (g->streams == NULL)
        return true; /* still waiting for announce to resolve */
    fill_conf(&g->conf, &g->members.conf);
    seeds_configure(g);
    return load_tls(g, why) == 0 && upgrade_host_reload(g, why, CHILD_WHY);
}

static void on_worker_up(void *arg, uint32_t index, uint64_t incarnation)
{
    struct gossipd *g = arg;

    (void)incarnation;
    verdict_forget(&g->verdicts, index);
}

static const struct child_ops child_ops = {.reload = on_reload, .worker_up = on_worker_up};

int main(int argc, char **argv)
{
    struct gossipd *g = &the_gossipd;
    char error[CONF_ERROR];

    if (argc == 4 && strcmp(argv[1], "--migrate") == 0)
        return migrate_main(argv[2], (int)strtol(argv[3], NULL, 10));
    child_start(&g->child, "gossipd", false, argc, argv);
    if (conf_load(&g->conf, g->child.config, error) != 0)
        give_up("configuration", -ERR_INVAL, error);
    log_setup(g->child.process_name, (enum log_level)conf_log_level(&g->conf));
    outage_watch(g->conf.node.data_dir); /* or an unreadable ring would count as lost */
    g->loop = loop_new();
    if (g->loop == NULL)
        give_up("start", -ERR_NOMEM, "cannot create the event loop");
    if (aside_open(&g->saver, g->loop) != 0 || seeds_open(g) != 0 || settings_configure(g) != 0)
        give_up("start", -ERR_LIMIT, "out of file descriptors or memory");
    child_attach(&g->child, g->loop, &child_ops, g);
    const char *address = seeds_wait_for_own_address(g);
    if (address == NULL)
        return 0;
    g->udp_fd = -1; /* nothing is sent while members and ring of earlier runs are read */
    degraded_host_open(g);
    open_members(g, address);
    gossipd_open_segments(g);
    open_sockets(g);
    int tls = load_tls(g, error);
    if (tls != 0)
        child_give_up(&g->child, err_is_shortage(tls) ? 1 : CONF_EXIT, "%s", error);
    gossipd_refuse_spent_id(g);
    gossipd_changed(g, true);
    gossipd_change_step(g);
    step(g);
    tick(g);
    failover_host_start(g);
    start_host_start(g);
    data_loss_host_start(g);
    loop_run(g->loop);
    start_host_close(g);
    gossipd_save_last(g);
    admin_close(g);
    stream_close(g->streams);
    ring_seg_close(&g->ring_seg);
    segment_close(&g->gossip_seg.segment);
    degraded_host_close(g);
    settings_close(g);
    users_copy_close(g);
    users_supply_close(g);
    failover_host_close(g);
    data_loss_host_close(g);
    archives_close(g);
    gates_close(g);
    shards_close(g);
    groups_close(g);
    free(g->member_memory);
    free(g->change);
    return 0;
}

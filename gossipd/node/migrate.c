/* Migrates the data directory of a release that this build cannot talk to. See migrate.h. */
#include "gossipd/node/migrate.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "base/rand.h"
#include "conf/conf.h"
#include "gossipd/node/packet.h"
#include "ipc/msg_codec.h"
#include "ipc/sockaddr.h"
#include "store/fs/protocol_file.h"
#include "store/fs/ring_file.h"

#include <fcntl.h>
#include <poll.h>
#include <stdio.h>
#include <sys/file.h>
#include <sys/socket.h>

#define PREVIOUS_RELEASE "0.5.0" /* the one that speaks PROTOCOL_OLDEST and the versions before */

/* A member that stays silent for all rounds counts as stopped. */
enum { ROUNDS = 12, ROUND_LEAST_MS = 250, PEERS = LIMIT_MEMBERS + CONF_SEEDS };

struct migration {
    struct conf conf;
    struct member self;
    bool has_old_member; /* in the saved ring */
    struct peer {
        char address[LIMIT_ADDR];
        uint16_t port;
        bool has_answered;
    } peers[PEERS];
    uint32_t peer_count, answers;
    int udp_fd;
    struct packet_box box;
};

void migrate_saved_member(struct gossip_NEWS *member)
{
    if (member->protocol != 0 && member->protocol < PROTOCOL_OLDEST)
        member->protocol = PROTOCOL_OLDEST;
}

/* Whom to ask. */

static struct peer *find_peer(struct migration *m, const char *address, uint16_t port)
{
    for (struct peer *p = m->peers; p < m->peers + m->peer_count; p++)
        if (p->port == port && strcmp(p->address, address) == 0)
            return p;
    return NULL;
}

/* Returns NULL if the address is listed already. */
static struct peer *add_peer(struct migration *m, struct slice address, uint32_t port)
{
    struct peer p = {.port = (uint16_t)port};

    snprintf(p.address, sizeof p.address, "%.*s", (int)address.len, (const char *)address.data);
    if (m->peer_count == PEERS || find_peer(m, p.address, p.port) != NULL)
        return NULL;
    m->peers[m->peer_count] = p;
    return &m->peers[m->peer_count++];
}

static void note_answer(struct migration *m, struct peer *p)
{
    if (p == NULL || p->has_answered)
        return;
    p->has_answered = true;
    m->answers++;
}

/* The ring has the members of all data centres. Its first message describes this node. */
static void add_saved_members(struct migration *m)
{
    struct buf content = {0};
    struct slice in = {0};
    struct gossip g;
    int err = ring_file_load(m->conf.node.data_dir, &content, &in);

    while (err == 0 && msg_codec_next_gossip(&in, &g) == 0) {
        const struct gossip_NEWS *news = &g.u.NEWS;

        if (g.kind != GOSSIP_NEWS || news->id.len != NODE_ID_BYTES || news->state == MEMBER_LEFT)
            continue;
        struct peer *p = add_peer(m, news->address, news->gossip_port);

        m->has_old_member |= news->protocol < PROTOCOL_OLDEST && news->state < MEMBER_FAULTY;
        if (node_id_is_zero(&m->self.id)) {
            slice_copy(m->self.id.b, news->id);
            note_answer(m, p);
        }
    }
    buf_free(&content);
}

/* The members may have moved, or the saved ring may be damaged. */
static void add_seeds(struct migration *m)
{
    for (uint32_t i = 0; i < m->conf.cluster.seeds.count; i++) {
        const struct conf_endpoint *seed = &m->conf.cluster.seeds.at[i];
        char addresses[CONF_BINDS][LIMIT_ADDR];
        const char *why;
        int count = sockaddr_resolve(seed->address, addresses, CONF_BINDS, &why);

        for (int k = 0; k < count; k++)
            add_peer(m, slice_str(addresses[k]), seed->port);
    }
}

/* Asking. */

/* Every release answers a PROBE with its DIGEST and NEWS. Without NEWS of ours, it takes this node for neither alive nor changed. */
static void probe_silent_peers(struct migration *m)
{
    const struct gossip probe = {.kind = GOSSIP_PROBE, .u.PROBE.sequence = 1};
    struct buf out = {0};

    for (const struct peer *p = m->peers; p < m->peers + m->peer_count; p++) {
        struct sockaddr_storage to;
        socklen_t len = sockaddr_make(p->address, p->port, &to);

        buf_clear(&out);
        if (p->has_answered || len == 0 || packet_begin(&m->box, &out) != 0 ||
            packet_append(&out, &probe, LIMIT_DATAGRAM) != 0)
            continue;
        packet_seal(&m->box, &out);
        (void)sendto(m->udp_fd, buf_head(&out), buf_len(&out), MSG_DONTWAIT, (struct sockaddr *)&to,
                     len);
    }
    buf_free(&out);
}

/* Returns false if the sender of the next datagram runs an old protocol. */
static bool take_datagram(struct migration *m)
{
    uint8_t bytes[LIMIT_DATAGRAM];
    struct sockaddr_storage source;
    socklen_t len = sizeof source;
    ssize_t n =
        recvfrom(m->udp_fd, bytes, sizeof bytes, MSG_DONTWAIT, (struct sockaddr *)&source, &len);
    struct gossip_NEWS own = {0};
    uint8_t in_force = 0;
    struct node_id sender;
    struct slice in;
    struct peer from;

    if (n < 0 ||
        packet_open(&m->box, PACKET_DATAGRAM, slice_of(bytes, (size_t)n), &sender, &in) != 0)
        return true;
    for (struct gossip g; msg_codec_next_gossip(&in, &g) == 0;) {
        if (g.kind == GOSSIP_NEWS && slice_equal(g.u.NEWS.id, slice_of(sender.b, NODE_ID_BYTES)))
            own = g.u.NEWS;
        if (g.kind == GOSSIP_DIGEST)
            in_force = g.u.DIGEST.protocol_in_force;
    }
    if (own.protocol == 0)
        return true;
    /* A node that offers enough still runs the old protocol while it waits for another member. */
    uint8_t protocol = in_force != 0 ? in_force : own.protocol;

    sockaddr_read(&source, from.address, &from.port);
    note_answer(m, find_peer(m, from.address, from.port));
    if (protocol >= PROTOCOL_OLDEST)
        return true;
    log_error("%.*s at %s runs protocol %u, and this release needs at least protocol %u. Nothing "
              "was changed in %s",
              (int)own.name.len, (const char *)own.name.data, from.address, protocol,
              PROTOCOL_OLDEST, m->conf.node.data_dir);
    log_error("either stop all nodes, and then start each with this release. Or upgrade one node "
              "at a time to Clockwise " PREVIOUS_RELEASE
              " first, and run clockwise cluster upgrade finish");
    return false;
}

static bool are_old_members_stopped(struct migration *m)
{
    const struct conf *c = &m->conf;
    uint64_t round_us = max_u64(ROUND_LEAST_MS, c->cluster.probe_timeout_ms / 2) * 1000;

    if (node_id_is_zero(&m->self.id))
        rand_bytes(m->self.id.b, NODE_ID_BYTES);
    packet_init(&m->box, c->cluster.name, &m->self, 1, slice_str(c->cluster.secret));
    packet_set_secrets(&m->box, slice_str(c->cluster.secret),
                       slice_str(c->cluster.secret_alternate));
    /* The members detect replays by the place and the run. A place that they have never seen needs no run from the disk. */
    m->box.place = rand_id();
    for (unsigned round = 0; round < ROUNDS && m->answers < m->peer_count; round++) {
        uint64_t end_us = clock_mono_us() + round_us;
        struct pollfd socket = {.fd = m->udp_fd, .events = POLLIN};

        probe_silent_peers(m);
        for (uint64_t now_us; m->answers < m->peer_count && (now_us = clock_mono_us()) < end_us;)
            if (poll(&socket, 1, (int)((end_us - now_us) / 1000 + 1)) > 0 && !take_datagram(m))
                return false;
    }
    return true;
}

/* Writing. */

/* The lock lasts until the process exits. The file's text stays as it is. */
static int lock_directory(const char *dir)
{
    char path[FILE_PATH];

    file_path(path, "%s/lock", dir);
    int fd = open(path, O_RDONLY | O_CLOEXEC);

    return fd < 0 || flock(fd, LOCK_EX | LOCK_NB) == 0 ? 0 : -ERR_BUSY;
}

static int raise_directory(const char *dir, struct upgrade_state state)
{
    int err = lock_directory(dir) ?: protocol_file_guard(dir);

    state.reached = max_u64(state.reached, PROTOCOL_OLDEST);
    state.in_force = PROTOCOL_OLDEST;
    /* The clock is not used here, so that a node that migrates late does not end a later hold. */
    if (state.hold != 0 && state.hold < PROTOCOL_OLDEST) {
        state.hold = 0;
        state.hold_version++;
    }
    return err ?: protocol_file_save(dir, &(struct protocol_record){.state = state});
}

int migrate_main(const char *config_path, int udp_fd)
{
    static struct migration m;
    const char *dir = m.conf.node.data_dir;
    struct protocol_record saved;
    char error[CONF_ERROR];

    log_setup("migrate", LOG_INFO);
    if (conf_load(&m.conf, config_path, error) != 0) {
        log_error("%s", error);
        return 1;
    }
    m.udp_fd = udp_fd;
    add_saved_members(&m);
    /* Releases before 0.5.0 wrote no such file. */
    if (protocol_file_load(dir, &saved) == 0 ? saved.state.in_force >= PROTOCOL_OLDEST
                                             : !m.has_old_member)
        return 0;
    add_seeds(&m);
    if (!are_old_members_stopped(&m))
        return CONF_EXIT;
    int err = raise_directory(dir, saved.state);

    if (err != 0) {
        log_error("cannot migrate %s: %s. The next start tries again", dir, err_text(err));
        return 1;
    }
    log_notice("%s is migrated to protocol %u", dir, PROTOCOL_OLDEST);
    return 0;
}

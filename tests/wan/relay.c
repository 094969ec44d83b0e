/* Carries the traffic between the data centres of scripts/cluster: see wan.h.
 *
 * usage: wan-relay PORT_TABLE PORT CONTROL_SOCKET ROUND_TRIP_US CUT_SITES
 *
 * A datagram "ROUND_TRIP_US CUT_SITES" to the control socket changes the last two. CUT_SITES has bit N set if data centre N is cut
 * off from all others. The answer has a line "FROM TO BYTES" for each direction that has carried payload.
 *
 * During a cut, the relay's sockets drop every packet, so the nodes' TCP gets no acknowledgement and no
 * reset. A connection to a port without a listener is accepted, and closed a round trip later.
 * The relay exits when the port table is deleted. */
#include "tests/wan/wan.h"

#include <errno.h>
#include <inttypes.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/queue.h>
#include <sys/resource.h>
#include <sys/un.h>
#include <time.h>

#define WINDOW_BYTES                                                                               \
    (4u << 20) /* in flight in one direction of a connection, as with Linux's TCP */
#define READ_BYTES (256u << 10)
#define EVENTS     64

enum socket_kind { SOCKET_CONTROL, SOCKET_LISTENER, SOCKET_DATAGRAMS, SOCKET_STREAM };

/* One direction between two data centres. */
struct route {
    unsigned from, to;
    uint64_t bytes;
    struct endpoint {
        enum socket_kind kind;
        int fd;
        struct route *route; /* of what is read from it */
    } listener, datagrams;
};

enum packet_kind { PACKET_DATAGRAM, PACKET_OPEN, PACKET_ACCEPT, PACKET_DATA, PACKET_END };

struct packet {
    STAILQ_ENTRY(packet) link;
    enum packet_kind kind;
    uint64_t due_us;
    struct route *route;
    struct end *to;              /* NULL for a datagram */
    uint16_t from_port, to_port; /* of a datagram */
    size_t len, written;
    uint8_t data[];
};

STAILQ_HEAD(packets, packet);

/* The socket to the calling node, or to the called one. */
struct end {
    struct endpoint socket; /* first: epoll reports it */
    struct connection *connection;
    struct end *other;
    struct packets arrived; /* and not yet written to it */
    size_t in_flight;       /* read from it, and not yet written to the other */
    bool reading, ended;    /* ended: PACKET_END, always the last packet for it, has been written */
};

struct connection {
    LIST_ENTRY(connection) link;
    struct end caller, called;
    uint16_t port;
};

static const uint8_t *dc_of_port;
static int poller;
static uint64_t now_us, one_way_us, cut_dcs;
static struct route routes[WAN_DCS + 1][WAN_DCS + 1];
static struct packets travelling = STAILQ_HEAD_INITIALIZER(travelling);
static LIST_HEAD(, connection) connections, finished;
static uint8_t input[READ_BYTES];

static void require(bool ok, const char *what)
{
    if (ok)
        return;
    fprintf(stderr, "wan-relay: cannot %s: %s\n", what, strerror(errno));
    exit(1);
}

static void read_clock(void)
{
    struct timespec t;

    clock_gettime(CLOCK_MONOTONIC, &t);
    now_us = (uint64_t)t.tv_sec * 1000000 + (uint64_t)t.tv_nsec / 1000;
}

static void watch(struct endpoint *s, uint32_t events)
{
    struct epoll_event e = {.events = events, .data.ptr = s};

    require(epoll_ctl(poller, EPOLL_CTL_ADD, s->fd, &e) == 0, "watch a socket");
}

static bool is_cut(const struct route *r)
{
    return ((cut_dcs >> r->from | cut_dcs >> r->to) & 1) != 0;
}

/* TCP silently drops the packets whose TTL is below a socket's minimum, and the nodes send with 64. A socket filter would need
 * privileges on newer kernels. */
static void follow_cut(const struct endpoint *s)
{
    const int ttl = is_cut(s->route) ? 255 : 0;

    require(s->fd < 0 || setsockopt(s->fd, IPPROTO_IP, IP_MINTTL, &ttl, sizeof ttl) == 0,
            "set the minimum TTL");
}

/* The first `len` bytes of `input` set out. */
static struct packet *depart(enum packet_kind kind, struct route *r, struct end *to, size_t len)
{
    struct packet *p = malloc(sizeof *p + len);

    require(p != NULL, "allocate memory");
    *p = (struct packet){
        .kind = kind, .due_us = now_us + one_way_us, .route = r, .to = to, .len = len};
    memcpy(p->data, input, len);
    r->bytes += len;
    STAILQ_INSERT_TAIL(&travelling, p, link);
    return p;
}

/* ---- connections ---- */

static void read_end(struct end *e)
{
    while (e->reading && e->in_flight < WINDOW_BYTES) {
        ssize_t n = recv(e->socket.fd, input, sizeof input, 0);

        if (n < 0 && errno == EAGAIN)
            return;
        size_t len = n > 0 ? (size_t)n : 0;

        e->reading = len > 0;
        e->in_flight += len;
        depart(len > 0 ? PACKET_DATA : PACKET_END, e->socket.route, e->other, len);
    }
}

/* Keepalives find the connections that a node has given up during a cut. */
static void start_reading(struct end *e)
{
    const int on = 1, idle_s = 10, probes = 12;

    setsockopt(e->socket.fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    setsockopt(e->socket.fd, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof on);
    setsockopt(e->socket.fd, IPPROTO_TCP, TCP_KEEPIDLE, &idle_s, sizeof idle_s);
    setsockopt(e->socket.fd, IPPROTO_TCP, TCP_KEEPINTVL, &idle_s, sizeof idle_s);
    setsockopt(e->socket.fd, IPPROTO_TCP, TCP_KEEPCNT, &probes, sizeof probes);
    e->reading = true;
    watch(&e->socket, EPOLLIN | EPOLLOUT | EPOLLET);
}

/* A failure shows in the first read. */
static void call(struct end *e)
{
    struct sockaddr_in to = wan_address(INADDR_LOOPBACK, e->connection->port);

    e->socket.fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
    require(e->socket.fd >= 0, "open a socket");
    (void)connect(e->socket.fd, (struct sockaddr *)&to, sizeof to);
    depart(PACKET_ACCEPT, e->socket.route, e->other, 0);
    start_reading(e);
}

/* False if the socket is full. Data for a broken one is dropped. */
static bool write_data(struct end *e, struct packet *p)
{
    while (p->written < p->len) {
        ssize_t n = send(e->socket.fd, p->data + p->written, p->len - p->written, MSG_NOSIGNAL);

        if (n < 0 && errno == EAGAIN)
            return false;
        p->written = n < 0 ? p->len : p->written + (size_t)n;
    }
    bool was_full = e->other->in_flight >= WINDOW_BYTES;

    e->other->in_flight -= p->len;
    if (was_full)
        read_end(e->other);
    return true;
}

static void write_end_of_stream(struct end *e)
{
    shutdown(e->socket.fd, SHUT_WR);
    e->ended = true;
    if (e->other->ended) {
        LIST_REMOVE(e->connection, link);
        LIST_INSERT_HEAD(&finished, e->connection, link);
    }
}

/* What was in flight when a cut began arrives after it, as if it had been retransmitted. */
static void write_end(struct end *e)
{
    struct packet *p;

    while (!is_cut(e->socket.route) && (p = STAILQ_FIRST(&e->arrived)) != NULL) {
        if (p->kind == PACKET_OPEN)
            call(e);
        else if (p->kind == PACKET_ACCEPT)
            start_reading(e);
        else if (p->kind == PACKET_END)
            write_end_of_stream(e);
        else if (!write_data(e, p))
            return;
        STAILQ_REMOVE_HEAD(&e->arrived, link);
        free(p);
    }
}

static void init_end(struct connection *c, struct end *e, int fd, struct route *r)
{
    *e = (struct end){.socket = {SOCKET_STREAM, fd, r},
                      .connection = c,
                      .other = e == &c->caller ? &c->called : &c->caller};
    STAILQ_INIT(&e->arrived);
}

/* The relay delivers only to the ports in the table. */
static uint16_t destination(const struct route *r, const struct sockaddr_in *source)
{
    uint16_t port = wan_port_of_host(source);

    return dc_of_port[port] == r->to ? port : 0;
}

static void accept_connection(struct route *r)
{
    struct sockaddr_in source = {0};
    socklen_t len = sizeof source;
    int fd = accept4(r->listener.fd, (struct sockaddr *)&source, &len, SOCK_NONBLOCK);

    if (fd < 0) {
        require(errno != EMFILE, "accept a connection");
        return;
    }
    if (destination(r, &source) == 0) {
        close(fd);
        return;
    }
    struct connection *c = malloc(sizeof *c);

    require(c != NULL, "allocate memory");
    c->port = destination(r, &source);
    init_end(c, &c->caller, fd, r);
    init_end(c, &c->called, -1, &routes[r->to][r->from]);
    follow_cut(&c->caller.socket);
    LIST_INSERT_HEAD(&connections, c, link);
    depart(PACKET_OPEN, r, &c->called, 0);
}

static void free_finished(void)
{
    struct connection *next;

    for (struct connection *c = LIST_FIRST(&finished); c != NULL; c = next) {
        next = LIST_NEXT(c, link);
        close(c->caller.socket.fd);
        close(c->called.socket.fd);
        free(c);
    }
    LIST_INIT(&finished);
}

/* ---- datagrams ---- */

static void read_datagram(struct route *r)
{
    struct sockaddr_in source = {0};
    socklen_t len = sizeof source;
    ssize_t n = recvfrom(r->datagrams.fd, input, sizeof input, 0, (struct sockaddr *)&source, &len);

    if (n < 0 || is_cut(r) || destination(r, &source) == 0)
        return;
    struct packet *p = depart(PACKET_DATAGRAM, r, NULL, (size_t)n);

    p->from_port = ntohs(source.sin_port);
    p->to_port = destination(r, &source);
}

static void deliver_due_packets(void)
{
    struct packet *p;

    while ((p = STAILQ_FIRST(&travelling)) != NULL && p->due_us <= now_us) {
        STAILQ_REMOVE_HEAD(&travelling, link);
        if (p->kind != PACKET_DATAGRAM) {
            STAILQ_INSERT_TAIL(&p->to->arrived, p, link);
            write_end(p->to);
            continue;
        }
        if (!is_cut(p->route))
            wan_send_as(p->route->datagrams.fd, p->from_port,
                        wan_address(INADDR_LOOPBACK, p->to_port), p->data, p->len, 0);
        free(p);
    }
}

/* ---- control ---- */

#define FOR_ROUTES(r)                                                                              \
    for (unsigned i_ = 0; i_ < WAN_DCS * WAN_DCS; i_++)                                            \
        if (((r) = &routes[1 + i_ / WAN_DCS][1 + i_ % WAN_DCS])->from != 0)

static void configure(uint64_t round_trip_us, uint64_t cut)
{
    struct connection *next;
    struct route *r;

    one_way_us = round_trip_us / 2;
    cut_dcs = cut;
    FOR_ROUTES (r) {
        follow_cut(&r->listener);
    }
    for (struct connection *c = LIST_FIRST(&connections); c != NULL; c = next) {
        next = LIST_NEXT(c, link);
        follow_cut(&c->caller.socket);
        follow_cut(&c->called.socket);
        write_end(&c->caller);
        write_end(&c->called);
    }
}

static void answer_control(int fd)
{
    char request[64] = "", answer[WAN_DCS * WAN_DCS * 32], *rest;
    struct sockaddr_un from;
    socklen_t from_len = sizeof from;
    const struct route *r;
    size_t len = 0;

    if (recvfrom(fd, request, sizeof request - 1, 0, (struct sockaddr *)&from, &from_len) <= 0)
        return;
    uint64_t round_trip_us = strtoull(request, &rest, 10);

    configure(round_trip_us, strtoull(rest, NULL, 10));
    FOR_ROUTES (r) {
        if (r->bytes > 0)
            len += (size_t)snprintf(answer + len, sizeof answer - len, "%u %u %" PRIu64 "\n",
                                    r->from, r->to, r->bytes);
    }
    sendto(fd, answer, len, 0, (struct sockaddr *)&from, from_len);
}

static void open_socket(struct endpoint *s, enum socket_kind kind, struct route *r, uint16_t port)
{
    struct sockaddr_in a = wan_address(wan_relay_host(r->from, r->to), port);
    bool stream = kind == SOCKET_LISTENER;
    const int reuse = stream;

    *s = (struct endpoint){
        kind, socket(AF_INET, (stream ? SOCK_STREAM : SOCK_DGRAM) | SOCK_NONBLOCK, 0), r};
    setsockopt(s->fd, SOL_SOCKET, SO_REUSEADDR, &reuse, sizeof reuse);
    require(bind(s->fd, (struct sockaddr *)&a, sizeof a) == 0 &&
                (!stream || listen(s->fd, SOMAXCONN) == 0),
            "listen on the relay's port");
    watch(s, EPOLLIN);
}

static void open_routes(uint16_t port)
{
    for (unsigned from = 1; from <= WAN_DCS; from++) {
        for (unsigned to = 1; to <= WAN_DCS; to++) {
            struct route *r = &routes[from][to];

            if (from == to)
                continue;
            *r = (struct route){.from = from, .to = to};
            open_socket(&r->listener, SOCKET_LISTENER, r, port);
            open_socket(&r->datagrams, SOCKET_DATAGRAMS, r, port);
        }
    }
}

static void open_control(const char *path)
{
    static struct endpoint control = {.kind = SOCKET_CONTROL};
    struct sockaddr_un a = {.sun_family = AF_UNIX};

    errno = ENAMETOOLONG;
    require(strlen(path) < sizeof a.sun_path, "open the control socket");
    memcpy(a.sun_path, path, strlen(path));
    unlink(path);
    control.fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_NONBLOCK, 0);
    require(bind(control.fd, (struct sockaddr *)&a, sizeof a) == 0, "open the control socket");
    watch(&control, EPOLLIN);
}

static void handle(struct endpoint *s, uint32_t events)
{
    switch (s->kind) {
    case SOCKET_CONTROL:
        answer_control(s->fd);
        break;
    case SOCKET_LISTENER:
        accept_connection(s->route);
        break;
    case SOCKET_DATAGRAMS:
        read_datagram(s->route);
        break;
    case SOCKET_STREAM:
        if (events != EPOLLOUT)
            read_end((struct end *)s);
        write_end((struct end *)s);
        break;
    }
}

/* Whole milliseconds, so that packets share wake-ups. */
static int sleep_ms(void)
{
    const struct packet *p = STAILQ_FIRST(&travelling);

    return p == NULL ? 1000 : p->due_us <= now_us ? 0 : (int)((p->due_us - now_us + 999) / 1000);
}

int main(int argc, char **argv)
{
    struct epoll_event events[EVENTS];
    struct rlimit files;

    if (argc != 6) {
        fputs("usage: wan-relay PORT_TABLE PORT CONTROL_SOCKET ROUND_TRIP_US CUT_SITES\n", stderr);
        return 2;
    }
    if (getrlimit(RLIMIT_NOFILE, &files) == 0)
        setrlimit(RLIMIT_NOFILE, &(struct rlimit){files.rlim_max, files.rlim_max});
    require((dc_of_port = wan_map_ports(argv[1])) != NULL, "read the port table");
    require((poller = epoll_create1(0)) >= 0, "create an epoll instance");
    open_routes((uint16_t)strtoul(argv[2], NULL, 10));
    configure(strtoull(argv[4], NULL, 10), strtoull(argv[5], NULL, 10));
    open_control(argv[3]);
    for (;;) {
        int count = epoll_wait(poller, events, EVENTS, sleep_ms());

        if (count == 0 && STAILQ_EMPTY(&travelling) && access(argv[1], F_OK) != 0)
            return 0;
        read_clock();
        for (int i = 0; i < count; i++)
            handle(events[i].data.ptr, events[i].events);
        deliver_due_packets();
        free_finished();
    }
}

/* Binds the sockets of the node. Runs in the supervisor, which accepts nothing itself. */
#include "supervisor/listeners.h"

#include "base/err.h"
#include "base/log.h"
#include "ipc/sockaddr.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#define BACKLOG       4096 /* the kernel caps it at net.core.somaxconn */
#define ADMIN_BACKLOG 64
#define BIND_ATTEMPTS 50        /* 10 ms apart */
#define GOSSIP_QUEUE  (1 << 20) /* bytes of datagrams that may wait while gossipd is replaced */

enum port_kind { PORT_UDP, PORT_TCP, PORT_CLIENTS /* TCP that does not listen yet */ };

static int set_reuse(int fd, int on)
{
    return setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
}

/* Sockets with SO_REUSEADDR may share a port until one listens. So the option is on only to pass an earlier run's connections. */
static bool bind_alone(int fd, const struct sockaddr *a, socklen_t len)
{
    return bind(fd, a, len) == 0 ||
           (set_reuse(fd, 1) == 0 && bind(fd, a, len) == 0 && set_reuse(fd, 0) == 0);
}

/* Accepted sockets inherit SO_REUSEADDR. */
static bool start_listening(int fd)
{
    return fd < 0 || (set_reuse(fd, 1) == 0 && listen(fd, BACKLOG) == 0);
}

/* A bound socket. `address` is one of `list`. */
static int open_inet(const struct conf_hosts *list, const char *address, enum port_kind kind,
                     uint32_t port, int *out, char *error, size_t error_size)
{
    struct sockaddr_storage a;
    socklen_t len = sockaddr_make(address, (uint16_t)port, &a);
    const int on = 1, queue = GOSSIP_QUEUE, type = kind == PORT_UDP ? SOCK_DGRAM : SOCK_STREAM;
    int fd = socket(a.ss_family, type | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);

    /* Alone, "::" also takes IPv4 where the system allows. In a list it would collide with IPv4 entries. */
    if (fd >= 0 && list->count > 1 && strcmp(address, "::") == 0)
        setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &on, sizeof on);
    if (fd >= 0 && type == SOCK_STREAM) {
        /* Accepted sockets inherit these. */
        setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
        setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof on);
    } else if (fd >= 0) {
        setsockopt(fd, SOL_SOCKET, SO_RCVBUF, &queue, sizeof queue);
    }
    const struct sockaddr *at = (const struct sockaddr *)&a;

    if (fd < 0 || (kind == PORT_UDP ? bind(fd, at, len) != 0 : !bind_alone(fd, at, len)) ||
        (kind == PORT_TCP && !start_listening(fd))) {
        int saved = errno;
        bool v6 = strchr(address, ':') != NULL;

        snprintf(error, error_size, "cannot listen on %s%s%s:%u (%s): %s", v6 ? "[" : "", address,
                 v6 ? "]" : "", port, type == SOCK_STREAM ? "tcp" : "udp", strerror(saved));
        if (fd >= 0)
            close(fd);
        return err_from_errno(saved);
    }
    *out = fd;
    return 0;
}

/* A Unix socket of that name in the runtime directory; streams listen. */
static int open_unix(const struct conf *c, int type, const char *name, int *out, char *error,
                     size_t error_size)
{
    struct sockaddr_un a = {.sun_family = AF_UNIX};
    const int queue = GOSSIP_QUEUE;
    int n = snprintf(a.sun_path, sizeof a.sun_path, "%s/%s", c->node.runtime_dir, name);
    int fd = -1, saved = ENAMETOOLONG;

    if (n > 0 && (size_t)n < sizeof a.sun_path) {
        unlink(a.sun_path); /* left behind by an earlier run; the lock says that it is over */
        fd = socket(AF_UNIX, type | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
        if (fd >= 0)
            setsockopt(fd, SOL_SOCKET, SO_RCVBUF, &queue, sizeof queue);
        if (fd >= 0 && bind(fd, (struct sockaddr *)&a, sizeof a) == 0 &&
            (type != SOCK_STREAM || listen(fd, ADMIN_BACKLOG) == 0)) {
            *out = fd;
            return 0;
        }
        saved = errno;
    }
    snprintf(error, error_size, "cannot bind %s: %s", a.sun_path, strerror(saved));
    if (fd >= 0)
        close(fd);
    return err_from_errno(saved);
}

/* A socket file outlives a killed node. Remove it only if it is a socket and nothing listens on it.
 * Returns NULL if the path is free now, else the reason. */
static const char *remove_stale_socket(const struct sockaddr_un *a)
{
    struct stat st;

    if (lstat(a->sun_path, &st) != 0)
        return NULL;
    if (!S_ISSOCK(st.st_mode))
        return "the path exists and is not a socket";
    int probe = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (probe < 0)
        return strerror(errno);
    int result = connect(probe, (const struct sockaddr *)a, sizeof *a) == 0 ? 0 : errno;
    close(probe);
    if (result == 0 || result == EAGAIN || result == EPROTOTYPE)
        return "another process is listening on it";
    if (result != ECONNREFUSED)
        return strerror(result);
    return unlink(a->sun_path) == 0 ? NULL : strerror(errno);
}

/* The clients' Unix socket. The umask gives it its permissions from the first moment. Without `l`, only free its path. */
static int open_local(struct listeners *l, const struct conf *c, char *error, size_t error_size)
{
    struct sockaddr_un a = {.sun_family = AF_UNIX};

    static_assert(sizeof a.sun_path == sizeof c->node.unixsocket, "the path fits");
    memcpy(a.sun_path, c->node.unixsocket, sizeof a.sun_path);
    const char *why = remove_stale_socket(&a);
    if (why == NULL && l == NULL)
        return 0;
    if (why == NULL) {
        mode_t before = umask(~c->node.unixsocketperm & 0777);

        l->local = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
        if (l->local < 0 || bind(l->local, (struct sockaddr *)&a, sizeof a) != 0)
            why = strerror(errno);
        umask(before);
    }
    if (why != NULL) {
        snprintf(error, error_size, "cannot listen on unixsocket %s: %s", a.sun_path, why);
        return -ERR_IO;
    }
    memcpy(l->local_path, a.sun_path, sizeof l->local_path);
    return 0;
}

static int open_client_ports(struct listeners *l, const struct conf *c, uint32_t at, char *error,
                             size_t error_size)
{
    const char *address = c->listen.at[at];
    int rc = open_inet(&c->listen, address, PORT_CLIENTS, c->node.port, &l->front[at], error,
                       error_size);

    if (rc == 0 && c->node.sentinel_port != 0)
        rc = open_inet(&c->listen, address, PORT_CLIENTS, c->node.sentinel_port, &l->sentinel[at],
                       error, error_size);
    for (uint32_t i = 0; rc == 0 && i < l->workers; i++)
        rc = open_inet(&c->listen, address, PORT_CLIENTS, c->node.worker_port + i,
                       &l->client[i][at], error, error_size);
    return rc;
}

static void close_fd(int *fd)
{
    if (*fd >= 0)
        close(*fd);
    *fd = -1;
}

static int open_replica_port(struct listeners *l, const struct conf *c, char *error,
                             size_t error_size)
{
    int rc = 0;

    for (uint32_t at = 0; rc == 0 && c->node.replica_port != 0 && at < l->addresses; at++)
        rc = open_inet(&c->listen, c->listen.at[at], PORT_CLIENTS, c->node.replica_port,
                       &l->replica[at], error, error_size);
    if (rc == 0 || !conf_replica_port_is_optional(c))
        return rc;
    log_warn("%s. Sentinel will list no replicas: set replica_port to a free port, or to 0", error);
    for (uint32_t at = 0; at < l->addresses; at++)
        close_fd(&l->replica[at]);
    return 0;
}

static int open_ports(struct listeners *l, const struct conf *c, char *error, size_t error_size)
{
    int rc;

    memset(l, 0xff, sizeof *l); /* every descriptor -1 */
    l->workers = c->node.workers;
    l->addresses = c->node.port != 0 ? c->listen.count : 0;
    l->http_addresses = c->http_listen.count;
    l->local_path[0] = 0;
    l->admits_clients = false;
    if (c->node.unixsocket[0] != 0 && (rc = open_local(NULL, c, error, error_size)) != 0)
        goto out;
    for (uint32_t at = 0; at < l->addresses; at++)
        if ((rc = open_client_ports(l, c, at, error, error_size)) != 0)
            goto out;
    for (uint32_t i = 0; i < l->workers; i++) {
        if ((rc = open_inet(&c->listen, c->cluster_address, PORT_TCP, c->node.peer_port + i,
                            &l->peer[i], error, error_size)) != 0)
            goto out;
        l->wake[i] = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
        if (l->wake[i] < 0) {
            snprintf(error, error_size, "cannot create an eventfd: %s", strerror(errno));
            rc = -ERR_LIMIT;
            goto out;
        }
    }
    if ((rc = open_inet(&c->listen, c->cluster_address, PORT_UDP, c->node.gossip_port,
                        &l->gossip_udp, error, error_size)) != 0)
        goto out;
    if ((rc = open_inet(&c->listen, c->cluster_address, PORT_TCP, c->node.gossip_port,
                        &l->gossip_tcp, error, error_size)) != 0)
        goto out;
    if ((rc = open_inet(&c->listen, c->cluster_address, PORT_TCP, c->node.repair_port, &l->repair,
                        error, error_size)) != 0)
        goto out;
    for (uint32_t at = 0; at < l->http_addresses; at++)
        if ((rc = open_inet(&c->http_listen, c->http_listen.at[at], PORT_TCP, c->node.http_port,
                            &l->http[at], error, error_size)) != 0)
            goto out;
    rc = open_replica_port(l, c, error, error_size);
out:
    if (rc != 0)
        listeners_close(l);
    return rc;
}

/* A port that is free now. Those after it, for further workers, may not be. */
static uint32_t free_port(const struct conf *c)
{
    struct sockaddr_storage a;
    socklen_t len = sockaddr_make(c->cluster_address, 0, &a);
    int fd = socket(a.ss_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    char address[LIMIT_ADDR];
    uint16_t port = UINT16_MAX;

    if (fd >= 0 && bind(fd, (struct sockaddr *)&a, len) == 0 &&
        getsockname(fd, (struct sockaddr *)&a, &len) == 0)
        sockaddr_read(&a, address, &port);
    close_fd(&fd);
    return port + c->node.workers > UINT16_MAX ? port - c->node.workers : port;
}

/* The attempts also outlast the children of a supervisor that has just been killed. */
int listeners_open(struct listeners *l, struct conf *c, char *error, size_t error_size)
{
    uint32_t *const ports[] = {&c->node.worker_port, &c->node.peer_port, &c->node.gossip_port,
                               &c->node.repair_port};
    const uint32_t given[] = {*ports[0], *ports[1], *ports[2], *ports[3]};

    for (unsigned attempt = 1;; attempt++) {
        for (size_t i = 0; i < sizeof given / sizeof *given; i++)
            *ports[i] = given[i] != 0 ? given[i] : free_port(c);
        int rc = open_ports(l, c, error, error_size);

        if (rc == 0 || attempt == BIND_ATTEMPTS)
            return rc;
        usleep(10 * 1000);
    }
}

int listeners_open_unix(struct listeners *l, const struct conf *c, char *error, size_t error_size)
{
    int rc = open_unix(c, SOCK_DGRAM, "gossip.sock", &l->notify, error, error_size);

    if (rc == 0)
        rc = open_unix(c, SOCK_STREAM, "admin.sock", &l->admin, error, error_size);
    return rc == 0 && c->node.unixsocket[0] != 0 ? open_local(l, c, error, error_size) : rc;
}

int listeners_admit_clients(struct listeners *l, char *error, size_t error_size)
{
    bool ok = start_listening(l->local);

    for (uint32_t at = l->addresses; ok && at-- > 0;) {
        ok = start_listening(l->front[at]) && start_listening(l->sentinel[at]) &&
             start_listening(l->replica[at]);
        for (uint32_t i = 0; ok && i < l->workers; i++)
            ok = start_listening(l->client[i][at]);
    }
    l->admits_clients = ok;
    if (!ok)
        snprintf(error, error_size, "cannot listen for clients: %s", strerror(errno));
    return ok ? 0 : -ERR_IO;
}

void listeners_refuse_clients(struct listeners *l)
{
    for (uint32_t at = 0; at < l->addresses; at++)
        for (uint32_t i = 0; i < l->workers; i++)
            shutdown(l->client[i][at], SHUT_RDWR);
    for (uint32_t at = 0; at < l->addresses && l->replica[at] >= 0; at++)
        shutdown(l->replica[at], SHUT_RDWR);
    for (uint32_t at = 0; at < l->http_addresses; at++)
        shutdown(l->http[at], SHUT_RDWR);
    /* A Unix listener that is shut down stays readable, and accept() says EAGAIN: workers would spin. */
    if (l->local_path[0] != 0)
        unlink(l->local_path);
    l->local_path[0] = 0;
}

void listeners_refuse_front(struct listeners *l)
{
    for (uint32_t at = 0; at < l->addresses; at++) {
        shutdown(l->front[at], SHUT_RDWR);
        if (l->sentinel[at] >= 0)
            shutdown(l->sentinel[at], SHUT_RDWR);
    }
}

void listeners_close(struct listeners *l)
{
    if (l->local_path[0] != 0)
        unlink(l->local_path);
    close_fd(&l->local);
    for (uint32_t at = 0; at < l->addresses; at++) {
        close_fd(&l->front[at]);
        close_fd(&l->sentinel[at]);
        close_fd(&l->replica[at]);
        for (uint32_t i = 0; i < l->workers; i++)
            close_fd(&l->client[i][at]);
    }
    for (uint32_t i = 0; i < l->workers; i++) {
        close_fd(&l->peer[i]);
        close_fd(&l->wake[i]);
    }
    close_fd(&l->gossip_udp);
    close_fd(&l->gossip_tcp);
    close_fd(&l->repair);
    for (uint32_t at = 0; at < l->http_addresses; at++)
        close_fd(&l->http[at]);
    close_fd(&l->notify);
    close_fd(&l->admin);
}

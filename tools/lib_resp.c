/* Opens a connection to a server of the Redis protocol. Runs in tools. */
#include "tools/lib_resp.h"

#include "base/err.h"

#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

static int fail(struct resp_client *c, int rc, const char *why)
{
    snprintf(c->why, sizeof c->why, "%s", why);
    return rc;
}

/* Wait until the descriptor is ready, as long as one step may take. */
static int wait_for(struct resp_client *c, short events)
{
    struct pollfd p = {.fd = c->wire.fd, .events = events};
    int n;

    do
        n = poll(&p, 1, (int)c->timeout_ms);
    while (n < 0 && errno == EINTR);
    return n > 0 ? 0 : fail(c, -ERR_TIMEOUT, RESP_TIMED_OUT);
}

static int connect_one(struct resp_client *c, const struct addrinfo *a)
{
    int error = 0;
    socklen_t len = sizeof error;
    int fd = socket(a->ai_family, a->ai_socktype | SOCK_NONBLOCK | SOCK_CLOEXEC, a->ai_protocol);

    if (fd < 0)
        return fail(c, -ERR_IO, strerror(errno));
    wire_init(&c->wire, fd);
    if (connect(fd, a->ai_addr, a->ai_addrlen) != 0) {
        if (errno != EINPROGRESS)
            error = errno;
        else if (wait_for(c, POLLOUT) != 0)
            error = ETIMEDOUT;
        else
            getsockopt(fd, SOL_SOCKET, SO_ERROR, &error, &len);
    }
    if (error == 0)
        return 0;
    wire_close(&c->wire);
    c->wire.fd = -1;
    return fail(c, -ERR_UNAVAILABLE, strerror(error));
}

static int shake(struct resp_client *c, const struct resp_client_conf *conf)
{
    struct tls_conf files = {.cert = conf->cert,
                             .key = conf->key,
                             .ca = conf->ca,
                             .verify = conf->insecure ? TLS_VERIFY_NONE : TLS_VERIFY_REQUIRED,
                             .role = TLS_ROLE_CLIENT,
                             .allows_1_2 = true};
    const char *name = conf->server_name != NULL ? conf->server_name : conf->host;
    int rc = tls_context_new(&c->tls, &files, c->why);

    if (rc == 0 && wire_secure(&c->wire, c->tls, false) != 0)
        rc = fail(c, -ERR_NOMEM, err_text(-ERR_NOMEM));
    if (rc == 0 && tls_expect_name(c->wire.tls, name) != 0)
        rc = fail(c, -ERR_INVAL, "the TLS server name is neither a host name nor an IP address");
    while (rc == 0 && !wire_ready(&c->wire)) {
        uint32_t events = EPOLLIN;

        rc = wire_handshake(&c->wire, &events, c->why);
        if (rc == -ERR_AGAIN)
            rc = wait_for(c, events == EPOLLOUT ? POLLOUT : POLLIN);
    }
    if (rc == -ERR_DENIED && strstr(c->why, "certificate verify failed") != NULL) {
        size_t len = strlen(c->why);

        snprintf(c->why + len, sizeof c->why - len, "; %s",
                 strstr(c->why, "mismatch") != NULL
                     ? "pass the name in the node's certificate with --sni"
                     : "check the node's certificate and --cacert");
    }
    return rc;
}

static int connect_unix(struct resp_client *c, const char *path)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    const struct addrinfo a = {.ai_family = AF_UNIX,
                               .ai_socktype = SOCK_STREAM,
                               .ai_addr = (struct sockaddr *)&address,
                               .ai_addrlen = sizeof address};

    if (path[0] == 0 || strlen(path) >= sizeof address.sun_path)
        return fail(c, -ERR_INVAL, "a Unix socket's path must have 1 to 107 bytes");
    memcpy(address.sun_path, path, strlen(path));
    return connect_one(c, &a);
}

int resp_client_open(struct resp_client *c, const struct resp_client_conf *conf)
{
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
    struct addrinfo *list = NULL;

    memset(c, 0, sizeof *c);
    c->wire.fd = -1;
    c->timeout_ms = conf->timeout_ms;
    signal(SIGPIPE, SIG_IGN);
    if (conf->socket != NULL)
        return connect_unix(c, conf->socket);
    int rc = getaddrinfo(conf->host, conf->port, &hints, &list);
    if (rc != 0)
        return fail(c, -ERR_NOTFOUND, gai_strerror(rc));
    rc = -ERR_UNAVAILABLE;
    for (const struct addrinfo *a = list; a != NULL && rc != 0; a = a->ai_next)
        rc = connect_one(c, a);
    freeaddrinfo(list);
    return rc == 0 && conf->tls ? shake(c, conf) : rc;
}

void resp_client_close(struct resp_client *c)
{
    wire_close(&c->wire);
    tls_context_free(c->tls);
    buf_free(&c->in);
}

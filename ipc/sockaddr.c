/* Numeric addresses and sockets. Only sockaddr_resolve() blocks. */
#include "ipc/sockaddr.h"

#include "base/err.h"

#include <arpa/inet.h>
#include <errno.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <string.h>
#include <unistd.h>

socklen_t sockaddr_make(const char *address, uint16_t port, struct sockaddr_storage *out)
{
    struct sockaddr_in6 *v6 = (struct sockaddr_in6 *)out;
    struct sockaddr_in *v4 = (struct sockaddr_in *)out;

    memset(out, 0, sizeof *out);
    if (inet_pton(AF_INET, address, &v4->sin_addr) == 1) {
        v4->sin_family = AF_INET;
        v4->sin_port = htons(port);
        return sizeof *v4;
    }
    if (inet_pton(AF_INET6, address, &v6->sin6_addr) == 1) {
        v6->sin6_family = AF_INET6;
        v6->sin6_port = htons(port);
        return sizeof *v6;
    }
    return 0;
}

void sockaddr_read(const struct sockaddr_storage *a, char address[LIMIT_ADDR], uint16_t *port)
{
    memset(address, 0, LIMIT_ADDR);
    *port = 0;
    if (a->ss_family == AF_INET6) {
        const struct sockaddr_in6 *v6 = (const struct sockaddr_in6 *)a;

        inet_ntop(AF_INET6, &v6->sin6_addr, address, LIMIT_ADDR);
        *port = ntohs(v6->sin6_port);
    } else if (a->ss_family == AF_INET) {
        const struct sockaddr_in *v4 = (const struct sockaddr_in *)a;

        inet_ntop(AF_INET, &v4->sin_addr, address, LIMIT_ADDR);
        *port = ntohs(v4->sin_port);
    }
}

static unsigned add_family(const struct addrinfo *list, int family, char out[][LIMIT_ADDR],
                           unsigned count, unsigned max)
{
    for (; list != NULL && count < max; list = list->ai_next) {
        struct sockaddr_storage a = {0};
        unsigned same = 0;
        uint16_t port;

        if (list->ai_family != family)
            continue;
        memcpy(&a, list->ai_addr, list->ai_addrlen);
        sockaddr_read(&a, out[count], &port);
        while (strcmp(out[same], out[count]) != 0)
            same++;
        count += same == count;
    }
    return count;
}

int sockaddr_resolve(const char *host, char out[][LIMIT_ADDR], unsigned max, const char **why)
{
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
    struct addrinfo *list;
    int rc = getaddrinfo(host, NULL, &hints, &list);

    if (rc != 0) {
        *why = gai_strerror(rc);
        return rc == EAI_NONAME || rc == EAI_NODATA ? -ERR_NOTFOUND : -ERR_AGAIN;
    }
    unsigned count = add_family(list, AF_INET6, out, add_family(list, AF_INET, out, 0, max), max);
    freeaddrinfo(list);
    *why = "the name has no IP address";
    return count > 0 ? (int)count : -ERR_NOTFOUND;
}

int sockaddr_connect(const char *address, uint16_t port)
{
    struct sockaddr_storage to;
    socklen_t len = sockaddr_make(address, port, &to);

    if (len == 0)
        return -ERR_INVAL;
    int fd = socket(to.ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return err_from_errno(errno);
    if (connect(fd, (struct sockaddr *)&to, len) != 0 && errno != EINPROGRESS) {
        int rc = err_from_errno(errno);

        close(fd);
        return rc;
    }
    return fd;
}

void sockaddr_tune_peer(int fd, uint32_t timeout_ms)
{
    const int on = 1, interval_s = 1, idle_s = (int)(timeout_ms / 2000) + 1;

    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &timeout_ms, sizeof timeout_ms);
    /* An end that only waits for data learns in this way that the other end has given up. */
    setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof on);
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPIDLE, &idle_s, sizeof idle_s);
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPINTVL, &interval_s, sizeof interval_s);
}

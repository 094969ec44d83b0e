/* Diagnoses a silent seed. Runs on a background thread of gossipd. */
#include "gossipd/node/seed_probe.h"

#include "ipc/sockaddr.h"

#include <errno.h>
#include <poll.h>
#include <unistd.h>

#define WAIT_MS 1000

static bool wait_for(int fd, short events)
{
    struct pollfd p = {.fd = fd, .events = events};

    return poll(&p, 1, WAIT_MS) == 1;
}

static enum seed_finding examine(int fd, const struct sockaddr_storage *to, socklen_t to_len)
{
    static const char ping[] = "PING\r\n";
    int error = connect(fd, (const struct sockaddr *)to, to_len) == 0 ? 0 : errno;
    socklen_t len = sizeof error;
    char first;

    if (error == EINPROGRESS &&
        (!wait_for(fd, POLLOUT) || getsockopt(fd, SOL_SOCKET, SO_ERROR, &error, &len) != 0))
        return SEED_UNREACHABLE;
    if (error != 0)
        return error == ECONNREFUSED ? SEED_REFUSES : SEED_UNREACHABLE;
    if (send(fd, ping, sizeof ping - 1, MSG_NOSIGNAL) > 0 && wait_for(fd, POLLIN) &&
        recv(fd, &first, 1, 0) == 1 && (first == '+' || first == '-'))
        return SEED_CLIENT_PORT;
    return SEED_LISTENS;
}

enum seed_finding seed_probe(const char *address, uint16_t port)
{
    struct sockaddr_storage to;
    socklen_t len = sockaddr_make(address, port, &to);
    int fd = len == 0 ? -1 : socket(to.ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);

    if (fd < 0)
        return SEED_UNREACHABLE;
    enum seed_finding finding = examine(fd, &to, len);

    close(fd);
    return finding;
}

/* The only caller of accept4(). Runs in the event loop of any process. */
#include "ipc/accept.h"

#include "base/log.h"

#include <errno.h>
#include <string.h>

static bool is_shortage(int error)
{
    return error == EMFILE || error == ENFILE || error == ENOBUFS || error == ENOMEM;
}

int accept_next(struct loop *loop, struct loop_watch *listener, struct sockaddr_storage *peer)
{
    static struct log_limit warnings;
    socklen_t len = sizeof *peer;
    int fd = accept4(listener->fd, (struct sockaddr *)peer, peer != NULL ? &len : NULL,
                     SOCK_NONBLOCK | SOCK_CLOEXEC);
    int error = errno;

    if (fd >= 0 || error == EAGAIN || error == EINTR || error == ECONNABORTED)
        return fd;
    /* Other errors are not worth a line: EINVAL means that the supervisor has shut the socket down. */
    if (is_shortage(error))
        log_limited(&warnings, LOG_WARN, "cannot accept a connection: %s; retrying every %u ms%s",
                    strerror(error), LOOP_PAUSE_US / 1000,
                    error == EMFILE ? "; raise the limit of open files (ulimit -n)" : "");
    loop_pause(loop, listener);
    return -1;
}

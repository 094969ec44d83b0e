/* The socket of `clockwised --reload`: see reload_socket.h. */
#include "supervisor/reload_socket.h"

#include "base/number.h"
#include "shm/node_seg.h"

#include <errno.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#define BACKLOG 16
/* Below the unit's TimeoutStartSec, which also bounds its reload. */
#define TIMEOUT_S 80

/* Containers that share the host's network have equal process IDs, so the name has the PID namespace. */
static socklen_t address_of(pid_t pid, struct sockaddr_un *out)
{
    struct stat pids;

    if (stat("/proc/self/ns/pid", &pids) != 0)
        pids.st_ino = 0;
    *out = (struct sockaddr_un){.sun_family = AF_UNIX};
    int len = snprintf(out->sun_path + 1, sizeof out->sun_path - 1, "clockwised/reload/%llu/%d",
                       (unsigned long long)pids.st_ino, (int)pid);

    return (socklen_t)(offsetof(struct sockaddr_un, sun_path) + 1 + (size_t)len);
}

static bool read_peer(int fd, struct ucred *out)
{
    socklen_t len = sizeof *out;

    return getsockopt(fd, SOL_SOCKET, SO_PEERCRED, out, &len) == 0;
}

int reload_socket_listen(void)
{
    struct sockaddr_un address;
    socklen_t len = address_of(getpid(), &address);
    int fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);

    if (fd < 0 || (bind(fd, (struct sockaddr *)&address, len) == 0 && listen(fd, BACKLOG) == 0))
        return fd;
    int saved = errno;

    close(fd);
    errno = saved;
    return -1;
}

bool reload_socket_may_request(int fd)
{
    struct ucred peer;

    return read_peer(fd, &peer) && (peer.uid == 0 || peer.uid == geteuid());
}

void reload_socket_answer(int fd, const char *error)
{
    char answer[1 + NODE_SEG_ERROR];

    snprintf(answer, sizeof answer, "%c%s", error[0] == 0 ? '+' : '-', error);
    (void)send(fd, answer, strlen(answer),
               MSG_DONTWAIT | MSG_NOSIGNAL); /* the caller may be gone */
    close(fd);
}

/* -1 if that process does not listen. */
static int connect_to(pid_t pid)
{
    const struct timeval timeout = {.tv_sec = TIMEOUT_S};
    struct sockaddr_un address;
    struct ucred peer;
    socklen_t len = address_of(pid, &address);
    int fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0);

    if (fd < 0)
        return -1;
    if (setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout) == 0 &&
        setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout) == 0 &&
        connect(fd, (struct sockaddr *)&address, len) == 0 && read_peer(fd, &peer) &&
        peer.pid == pid)
        return fd;
    close(fd);
    return -1;
}

int reload_socket_request(const char *pid_text)
{
    char answer[1 + NODE_SEG_ERROR] = "";
    int64_t pid;

    if (!number_parse_int64(slice_str(pid_text), &pid) || pid <= 0 || pid > INT32_MAX) {
        fprintf(stderr, "clockwised: --reload needs a process ID, not '%s'\n", pid_text);
        return 2;
    }
    int fd = connect_to((pid_t)pid);

    if (fd < 0) {
        fprintf(stderr,
                "clockwised: process %s is not a running clockwised that accepts --reload. "
                "Version 0.1 reloads only on SIGHUP\n",
                pid_text);
        return 1;
    }
    ssize_t len = recv(fd, answer, sizeof answer - 1, 0);

    close(fd);
    if (len > 0 && answer[0] == '+')
        return 0;
    if (len > 0)
        fprintf(stderr, "clockwised: the reload failed: %s\n", answer + 1);
    else
        fprintf(stderr, "clockwised: the node did not confirm the reload: see its log\n");
    return 1;
}

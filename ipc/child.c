/* The common start and end of every child process: arguments, inherited descriptors, obituaries,
 * signals, the channel to the supervisor. Runs in workers, gossipd and antientropyd. Must not
 * outlive the supervisor: nobody would hold the listening sockets or restart it. */
#include "ipc/child.h"

#include "base/check.h"
#include "base/err.h"
#include "base/log.h"
#include "base/text.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <unistd.h>

static const char *program;

static _Noreturn void usage(int status)
{
    fprintf(status == 0 ? stdout : stderr,
            "Usage: %s --config FILE [--index I] [--incarnation N] [--fds name=fd,...]\n"
            "Internal process of a Clockwise node. Run clockwised instead, which starts it.\n",
            program);
    exit(status);
}

static _Noreturn void refuse(const char *what, const char *text)
{
    fprintf(stderr, "%s: %s: %s\n", program, what, text);
    exit(2);
}

/* A decimal number not above max. */
static uint64_t number(const char *what, const char *text, uint64_t max)
{
    uint64_t value;

    if (!text_parse_u64(slice_str(text), &value) || value > max)
        refuse(what, "not a number in range");
    return value;
}

/* name=fd,name=fd,...: each descriptor must be open, and from here on stays in this process. */
static void parse_fds(struct child *c, char *list)
{
    char *rest = NULL;

    for (char *item = strtok_r(list, ",", &rest); item != NULL; item = strtok_r(NULL, ",", &rest)) {
        char *equals = strchr(item, '=');

        if (equals == NULL || equals == item || equals - item >= CHILD_FD_NAME)
            refuse("--fds", "not name=descriptor");
        if (c->fd_count == CHILD_FDS)
            refuse("--fds", "too many");
        *equals = 0;
        int fd = (int)number("--fds", equals + 1, 1 << 20);
        if (fcntl(fd, F_SETFD, FD_CLOEXEC) != 0)
            refuse("--fds", "descriptor is not open");
        memcpy(c->fds[c->fd_count].name, item, (size_t)(equals - item) + 1);
        c->fds[c->fd_count++].fd = fd;
    }
}

static void parse(struct child *c, int argc, char **argv)
{
    for (int i = 1; i < argc; i++) {
        const char *option = argv[i];

        if (strcmp(option, "--help") == 0)
            usage(0);
        if (strcmp(option, "--version") == 0) {
            printf("%s %s\n", program, CLOCKWISE_VERSION);
            exit(0);
        }
        if (strcmp(option, "--recover") == 0) {
            c->recover = true;
            continue;
        }
        if (i + 1 == argc)
            usage(2);
        char *value = argv[++i];
        if (strcmp(option, "--config") == 0)
            c->config = value;
        else if (strcmp(option, "--index") == 0)
            c->index = (uint32_t)number(option, value, UINT16_MAX);
        else if (strcmp(option, "--incarnation") == 0)
            c->incarnation = number(option, value, UINT64_MAX);
        else if (strcmp(option, "--fds") == 0)
            parse_fds(c, value);
        else
            usage(2);
    }
    if (c->config == NULL)
        usage(2);
}

int child_fd(const struct child *c, const char *name)
{
    for (uint32_t i = 0; i < c->fd_count; i++)
        if (strcmp(c->fds[i].name, name) == 0)
            return c->fds[i].fd;
    return -1;
}

int child_fd_at(const struct child *c, const char *name, unsigned index)
{
    char numbered[CHILD_FD_NAME + 16];

    snprintf(numbered, sizeof numbered, "%s%u", name, index);
    return child_fd(c, index == 0 ? name : numbered);
}

void child_start(struct child *c, const char *process_name, bool has_index, int argc, char **argv)
{
    sigset_t blocked;

    program = argc > 0 ? argv[0] : process_name;
    memset(c, 0, sizeof *c);
    c->channel = c->signal_fd = -1;
    parse(c, argc, argv);
    if (has_index)
        snprintf(c->process_name, sizeof c->process_name, "%s-%u", process_name, c->index);
    else
        snprintf(c->process_name, sizeof c->process_name, "%s", process_name);
    c->channel = child_fd(c, "channel");
    check_set_panic(child_fd(c, "panic"), c->process_name);
    check_install_handlers();
    log_setup(c->process_name, LOG_INFO);

    signal(SIGPIPE, SIG_IGN);
    signal(SIGXFSZ, SIG_IGN); /* a file that may not grow is like a full disk */
    /* Ctrl-C reaches the whole foreground group; the supervisor decides who stops when. */
    signal(SIGINT, SIG_IGN);
    signal(SIGHUP, SIG_IGN);
    sigemptyset(&blocked);
    sigaddset(&blocked, SIGTERM);
    sigprocmask(SIG_BLOCK, &blocked, NULL);
}

static void drain(struct child *c)
{
    if (c->draining)
        return;
    c->draining = true;
    if (c->ops != NULL && c->ops->drain != NULL)
        c->ops->drain(c->arg);
    else
        loop_stop(c->loop);
}

void child_defer_reload(struct child *c)
{
    c->reload_deferred = true;
}

void child_end_reload(struct child *c, const char *why)
{
    struct channel_msg answer = {.kind = CONTROL_RELOADED, .token = c->reload_token};

    snprintf(answer.text, sizeof answer.text, "%.*s", CHANNEL_TEXT - 1, why);
    if (c->reload_deferred)
        channel_send(c->channel, &answer);
    c->reload_deferred = false;
}

static void reload(struct child *c, uint64_t token)
{
    char why[CHILD_WHY] = "";

    c->reload_token = token;
    c->reload_deferred = false;
    bool good = c->ops == NULL || c->ops->reload == NULL || c->ops->reload(c->arg, why);

    ASSERT(good || why[0] != 0);
    if (good && c->reload_deferred)
        return;
    c->reload_deferred = true;
    child_end_reload(c, good ? "" : why);
}

static void handle(struct child *c, const struct channel_msg *msg)
{
    struct channel_msg answer = {.kind = CONTROL_PONG, .token = msg->token};

    switch (msg->kind) {
    case CONTROL_PING:
        /* A full queue means that the supervisor has earlier answers to read; it loses nothing. */
        channel_send(c->channel, &answer);
        break;
    case CONTROL_RELOAD:
        reload(c, msg->token);
        break;
    case CONTROL_DRAIN:
        drain(c);
        break;
    case CONTROL_WORKER_UP:
        if (c->ops != NULL && c->ops->worker_up != NULL)
            c->ops->worker_up(c->arg, msg->index, msg->incarnation);
        break;
    case CONTROL_WORKER_DOWN:
        if (c->ops != NULL && c->ops->worker_down != NULL)
            c->ops->worker_down(c->arg, msg->index);
        break;
    default:
        UNREACHABLE(); /* channel_receive() refuses these from the supervisor */
    }
}

static void on_channel(void *arg, uint32_t events)
{
    struct child *c = arg;
    struct channel_msg msg;

    (void)events;
    for (;;) {
        int rc = channel_receive(c->channel, FROM_SUPERVISOR, &msg);

        if (rc == 0)
            return;
        if (rc == -ERR_CLOSED) {
            /* Everything acknowledged is durable: there is nothing to save first. */
            log_notice("the supervisor has exited; exiting too");
            _exit(0);
        }
        ASSERT(rc == 1);
        handle(c, &msg);
    }
}

static void on_signal(void *arg, uint32_t events)
{
    struct child *c = arg;
    struct signalfd_siginfo info;

    (void)events;
    if (read(c->signal_fd, &info, sizeof info) == (ssize_t)sizeof info)
        drain(c);
}

void child_attach(struct child *c, struct loop *loop, const struct child_ops *ops, void *arg)
{
    sigset_t set;

    ASSERT(c->loop == NULL);
    c->loop = loop;
    c->ops = ops;
    c->arg = arg;
    sigemptyset(&set);
    sigaddset(&set, SIGTERM);
    c->signal_fd = signalfd(-1, &set, SFD_CLOEXEC | SFD_NONBLOCK);
    ASSERT(c->signal_fd >= 0);
    int rc = loop_add(loop, &c->signal_watch, c->signal_fd, EPOLLIN, on_signal, c);
    ASSERT(rc == 0);
    if (c->channel < 0)
        return;
    rc = loop_add(loop, &c->channel_watch, c->channel, EPOLLIN, on_channel, c);
    ASSERT(rc == 0);
}

void child_handed_over(struct child *c)
{
    if (c->channel >= 0)
        (void)channel_send(c->channel, &(struct channel_msg){.kind = CONTROL_HANDED_OVER});
}

bool child_await_ports(struct child *c, bool asks)
{
    int listens = 1;

    /* The supervisor opens the first address of the worker ports last. */
    (void)getsockopt(child_fd(c, "client"), SOL_SOCKET, SO_ACCEPTCONN, &listens,
                     &(socklen_t){sizeof listens});
    if (!listens && asks && !c->can_serve)
        c->can_serve =
            channel_send(c->channel, &(struct channel_msg){.kind = CONTROL_CAN_SERVE}) == 0;
    return listens;
}

void child_ready(struct child *c)
{
    struct channel_msg msg = {.kind = CONTROL_READY};

    if (c->channel < 0)
        return;
    /* The supervisor kills whoever never becomes ready, so a READY that cannot be sent (the queue is
     * full of our own STATUS) may wait a little. */
    for (int tries = 0; tries < 100; tries++) {
        if (channel_send(c->channel, &msg) != -ERR_AGAIN)
            return;
        poll(NULL, 0, 10);
    }
}

void child_status(struct child *c, const char *format, ...)
{
    struct channel_msg msg = {.kind = CONTROL_STATUS};

    if (c->channel < 0)
        return;
    FORMAT_ARGUMENTS(msg.text, sizeof msg.text, format);
    channel_send(c->channel, &msg);
}

_Noreturn void child_give_up(const struct child *c, int status, const char *format, ...)
{
    char text[512];

    FORMAT_ARGUMENTS(text, sizeof text, format);
    log_error("%s", text);
    /* The result is ignored on purpose: the log has it. */
    int panic = child_fd(c, "panic");
    ssize_t ignored = panic >= 0 ? write(panic, text, strlen(text)) : 0;
    (void)ignored;
    exit(status);
}

bool child_orphaned(const struct child *c)
{
    struct pollfd p = {.fd = c->channel};

    return c->channel >= 0 && poll(&p, 1, 0) > 0 && (p.revents & (POLLHUP | POLLERR)) != 0;
}

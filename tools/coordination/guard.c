/* The guard process of `clockwise lock`, and its parent's side. The guard must never block. */
#include "tools/coordination/guard.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

enum { CANNOT_RUN = 126, NOT_FOUND = 127, SIGNALED = 128 };

/* No event says that a process group is empty, or that a job has come to the foreground. */
#define POLL_MS 100

/* From the parent to the guard. */
struct request {
    enum { REQUEST_RUN, REQUEST_EXTEND, REQUEST_STOP } kind;
    int64_t lease, token;
    uint64_t deadline_us;
};

/* To the parent: first from the command's process before it executes, then from the guard. */
struct report {
    pid_t group;
    int status;
    bool finished, stopped;
};

static const int forwarded[] = {SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};

#define FORWARDED (sizeof forwarded / sizeof forwarded[0])

/* ---- the guard ---- */

struct state {
    const char *lock_name;
    char **command;
    uint64_t grace_us;
    sigset_t command_mask;
    pid_t parent_group;
    int parent_fd; /* -1: the parent has died */
    int signal_fd, terminal_fd;

    struct report report;
    uint64_t deadline_us;
    bool exited;     /* the command's first process has */
    bool terminated; /* its group has got SIGTERM */
    bool wants_terminal;
};

static void send_report(const struct state *s)
{
    send(s->parent_fd, &s->report, sizeof s->report, MSG_NOSIGNAL | MSG_DONTWAIT);
}

static bool set_number(const char *name, int64_t number)
{
    char text[24];

    snprintf(text, sizeof text, "%" PRId64, number);
    return setenv(name, text, 1) == 0;
}

static _Noreturn void execute(struct state *s, const struct request *request, pid_t guard)
{
    setpgid(0, 0);
    if (prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 || getppid() != guard)
        _exit(CANNOT_RUN);
    s->report.group = getpid();
    send_report(s);
    sigprocmask(SIG_SETMASK, &s->command_mask, NULL);
    if (set_number("CLOCKWISE_LOCK_TOKEN", request->token) &&
        set_number("CLOCKWISE_LOCK_LEASE", request->lease) &&
        setenv("CLOCKWISE_LOCK_NAME", s->lock_name, 1) == 0)
        execvp(s->command[0], s->command);
    int error = errno;
    fprintf(stderr, "clockwise: cannot run %s: %s\n", s->command[0], strerror(error));
    _exit(error == ENOENT ? NOT_FOUND : CANNOT_RUN);
}

static void start_command(struct state *s, const struct request *request)
{
    pid_t guard = getpid();

    ASSERT(s->report.group == 0);
    s->deadline_us = request->deadline_us;
    if (clock_mono_us() + s->grace_us >= s->deadline_us) {
        s->report.stopped = s->report.finished = true;
        return;
    }
    pid_t pid = fork();
    if (pid == 0)
        execute(s, request, guard);
    if (pid < 0) {
        fprintf(stderr, "clockwise: cannot run %s: %s\n", s->command[0], strerror(errno));
        s->report.status = CANNOT_RUN;
        s->report.finished = true;
        return;
    }
    setpgid(pid, pid); /* the child may not have done so yet */
    s->report.group = pid;
}

/* A suspended process handles a signal only after SIGCONT. */
static void signal_command(const struct state *s, int number)
{
    ASSERT(s->report.group > 1);
    kill(-s->report.group, number);
    kill(-s->report.group, SIGCONT);
}

static void terminate(struct state *s)
{
    uint64_t latest_us = clock_mono_us() + s->grace_us;

    if (s->terminated)
        return;
    s->terminated = true;
    s->report.stopped = !s->exited;
    if (s->report.group == 0) {
        s->report.finished = true;
        return;
    }
    s->deadline_us = latest_us < s->deadline_us ? latest_us : s->deadline_us;
    signal_command(s, SIGTERM);
}

static void take_requests(struct state *s)
{
    while (s->parent_fd >= 0 && !s->report.finished) {
        struct request request;
        ssize_t n = recv(s->parent_fd, &request, sizeof request, MSG_DONTWAIT);

        if (n < 0 && errno == EAGAIN)
            return;
        if (n != sizeof request) {
            s->parent_fd = -1;
            terminate(s);
        } else if (request.kind == REQUEST_RUN) {
            start_command(s, &request);
        } else if (request.kind == REQUEST_STOP) {
            terminate(s);
        } else if (!s->terminated) {
            s->deadline_us = request.deadline_us;
        }
    }
}

static void take_signals(struct state *s)
{
    struct signalfd_siginfo info;

    while (read(s->signal_fd, &info, sizeof info) == sizeof info) {
        if (info.ssi_signo == SIGCHLD)
            continue;
        if (s->report.group != 0) {
            signal_command(s, (int)info.ssi_signo);
        } else {
            s->report.status = SIGNALED + (int)info.ssi_signo;
            s->report.finished = true;
        }
    }
}

/* The guard is a subreaper, so this also collects the command's orphans. */
static void reap(struct state *s)
{
    int status;
    pid_t pid;

    while ((pid = waitpid(-1, &status, WNOHANG | WUNTRACED)) > 0) {
        if (pid != s->report.group)
            continue;
        if (!WIFSTOPPED(status)) {
            s->exited = true;
            s->report.status =
                WIFEXITED(status) ? WEXITSTATUS(status) : SIGNALED + WTERMSIG(status);
        } else if (WSTOPSIG(status) == SIGTSTP) {
            kill(-pid, SIGCONT); /* the shell cannot resume a group that it does not know */
        } else if (WSTOPSIG(status) != SIGSTOP) {
            s->wants_terminal = true;
        }
    }
}

/* The command gets the terminal only when it uses it, because a pager in the same pipeline may need it. */
static void lend_terminal(struct state *s)
{
    if (s->terminal_fd < 0)
        s->terminal_fd = open("/dev/tty", O_RDWR | O_CLOEXEC | O_NONBLOCK);
    if (s->terminal_fd < 0 || tcgetpgrp(s->terminal_fd) != s->parent_group)
        return;
    tcsetpgrp(s->terminal_fd, s->report.group);
    kill(-s->report.group, SIGCONT);
    s->wants_terminal = false;
}

/* Signals the command if that is due. Returns the time until the next look, in ms. */
static int supervise(struct state *s)
{
    reap(s);
    if (s->exited && kill(-s->report.group, 0) != 0) {
        s->report.finished = true;
        return 0;
    }
    uint64_t now_us = clock_mono_us();
    /* Processes that the command has left behind must not run without the lock either. */
    if (s->exited || now_us + s->grace_us >= s->deadline_us)
        terminate(s);
    if (now_us >= s->deadline_us) {
        kill(-s->report.group, SIGKILL);
        if (!s->exited)
            kill(s->report.group, SIGKILL); /* it may have left its group */
        return POLL_MS;
    }
    if (s->wants_terminal)
        lend_terminal(s);
    uint64_t due_ms = (s->deadline_us - (s->terminated ? 0 : s->grace_us) - now_us + 999) / 1000;
    uint64_t most_ms = s->exited || s->wants_terminal ? POLL_MS : INT32_MAX;
    return (int)(due_ms < most_ms ? due_ms : most_ms);
}

static _Noreturn void guard_main(struct state *s)
{
    int timeout_ms = -1;

    setpgid(0, 0);
    prctl(PR_SET_NAME, "lock-guard"); /* so that `killall clockwise` leaves it to do its job */
    prctl(PR_SET_CHILD_SUBREAPER, 1);
    while (!s->report.finished) {
        struct pollfd fds[] = {{.fd = s->parent_fd, .events = POLLIN},
                               {.fd = s->signal_fd, .events = POLLIN}};

        poll(fds, 2, timeout_ms);
        take_signals(s);
        take_requests(s);
        if (s->report.group != 0)
            timeout_ms = supervise(s);
    }
    if (s->terminal_fd >= 0 && tcgetpgrp(s->terminal_fd) == s->report.group)
        tcsetpgrp(s->terminal_fd, s->parent_group);
    if (s->parent_fd >= 0)
        send_report(s);
    else if (s->report.group != 0)
        fprintf(stderr, "clockwise: clockwise lock was killed, so %s was stopped\n", s->command[0]);
    _exit(0);
}

/* ---- the parent ---- */

static volatile sig_atomic_t guard_pid;

static void forward(int number)
{
    int saved = errno;

    kill(guard_pid, number);
    errno = saved;
}

/* A signal that was ignored at the start, as under nohup, stays ignored. */
static void handle_forwarded(void (*handler)(int))
{
    for (size_t i = 0; i < FORWARDED; i++) {
        struct sigaction old, action = {.sa_handler = handler, .sa_flags = SA_RESTART};

        if (sigaction(forwarded[i], NULL, &old) == 0 && old.sa_handler != SIG_IGN)
            sigaction(forwarded[i], &action, NULL);
    }
}

int guard_start(struct guard *g, const char *lock_name, char **command, uint64_t grace_us)
{
    struct state s = {.lock_name = lock_name,
                      .command = command,
                      .grace_us = grace_us,
                      .parent_group = getpgrp(),
                      .terminal_fd = -1};
    sigset_t handled, all;
    int fds[2];

    sigemptyset(&handled);
    sigaddset(&handled, SIGCHLD);
    for (size_t i = 0; i < FORWARDED; i++)
        sigaddset(&handled, forwarded[i]);
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, fds) != 0)
        return -ERR_IO;
    s.parent_fd = fds[1];
    s.signal_fd = signalfd(-1, &handled, SFD_NONBLOCK | SFD_CLOEXEC);
    signal(SIGCHLD, SIG_DFL);
    sigfillset(&all);
    sigprocmask(SIG_BLOCK, &all, &s.command_mask);
    *g = (struct guard){.pid = s.signal_fd < 0 ? -1 : fork(), .fd = fds[0]};
    if (g->pid == 0) {
        close(fds[0]);
        guard_main(&s);
    }
    int error = errno;
    if (g->pid > 0) {
        guard_pid = g->pid;
        handle_forwarded(forward);
    } else {
        close(fds[0]);
    }
    sigprocmask(SIG_SETMASK, &s.command_mask, NULL);
    close(fds[1]);
    if (s.signal_fd >= 0)
        close(s.signal_fd);
    errno = error;
    return g->pid > 0 ? 0 : -ERR_IO;
}

static void send_request(const struct guard *g, struct request request)
{
    send(g->fd, &request, sizeof request, MSG_NOSIGNAL | MSG_DONTWAIT);
}

void guard_run(struct guard *g, int64_t lease, int64_t token, uint64_t deadline_us)
{
    /* A suspended process would not renew the lease. */
    signal(SIGTSTP, SIG_IGN);
    signal(SIGTTIN, SIG_IGN);
    signal(SIGTTOU, SIG_IGN);
    send_request(g, (struct request){REQUEST_RUN, lease, token, deadline_us});
}

void guard_extend(struct guard *g, uint64_t deadline_us)
{
    send_request(g, (struct request){.kind = REQUEST_EXTEND, .deadline_us = deadline_us});
}

void guard_stop(struct guard *g)
{
    send_request(g, (struct request){.kind = REQUEST_STOP});
}

bool guard_finished(struct guard *g)
{
    struct report report = {0};

    while (!report.finished) {
        ssize_t n = recv(g->fd, &report, sizeof report, MSG_DONTWAIT);

        if (n < 0 && errno == EAGAIN)
            return false;
        /* If the guard has left a request unread, ECONNRESET comes once, before its reports. */
        if (n < 0 && errno == ECONNRESET)
            continue;
        if (n != sizeof report)
            break;
        g->group = report.group;
    }
    g->killed = !report.finished;
    g->status = report.status;
    g->stopped = report.stopped;
    if (g->killed && g->group > 1)
        kill(-g->group, SIGKILL);
    handle_forwarded(SIG_DFL);
    waitpid(g->pid, NULL, 0);
    close(g->fd);
    return true;
}

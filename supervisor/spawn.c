/* Fork and exec. Runs in the supervisor, which has one thread and maps nothing but its own segment,
 * so that a fork is cheap and safe. Must not allocate between fork and exec. */
#include "supervisor/spawn.h"

#include "base/cpus.h"
#include "base/err.h"
#include "base/log.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

static int parent_pipe[2] = {-1, -1};

/* Raising the score needs no privilege. Where it fails, the kernel's own choice is good enough. */
static void adjust_oom_score(int add)
{
    char text[16];
    int fd = open("/proc/self/oom_score_adj", O_RDWR | O_CLOEXEC);

    if (fd < 0)
        return;
    ssize_t n = read(fd, text, sizeof text - 1);
    if (n > 0) {
        text[n] = 0;
        long score = strtol(text, NULL, 10) + add;
        int len = snprintf(text, sizeof text, "%ld", score > 1000 ? 1000 : score);

        n = pwrite(fd, text, (size_t)len, 0);
        (void)n;
    }
    close(fd);
}

static _Noreturn void run_child(const struct spawn *s, pid_t parent)
{
    char text[300];
    sigset_t none;

    /* The channel tells the child that the supervisor is gone; this is for one that does not look. */
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (getppid() != parent)
        _exit(1);
    if (s->cpu >= 0)
        cpus_stay(s->cpu); /* where that fails, it runs on any */
    adjust_oom_score(s->oom_score);
    for (size_t i = 0; i < s->fd_count; i++)
        fcntl(s->fds[i], F_SETFD, 0);
    signal(SIGPIPE, SIG_DFL);
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    execv(s->program, s->argv);
    int n = snprintf(text, sizeof text, "cannot execute %.200s: %s\n", s->program, strerror(errno));
    ssize_t ignored = write(s->panic_fd, text, (size_t)n);
    (void)ignored;
    _exit(127);
}

int spawn_start(const struct spawn *s, pid_t *pid)
{
    pid_t parent = getpid();

    *pid = fork();
    if (*pid == 0)
        run_child(s, parent);
    return *pid > 0 ? 0 : -ERR_LIMIT;
}

void spawn_daemonize(void)
{
    int status = 0;
    pid_t pid =
        freopen("/dev/null", "r", stdin) && pipe2(parent_pipe, O_CLOEXEC) == 0 ? fork() : -1;

    close(parent_pipe[pid != 0]);
    if (pid == 0) {
        setsid();
        return;
    }
    if (pid > 0 && read(parent_pipe[0], &(char){0}, 1) == 1)
        _exit(0);
    log_error("the node has not started: %s", pid < 0 ? strerror(errno) : "see its log");
    _exit(pid > 0 && waitpid(pid, &status, 0) == pid ? WEXITSTATUS(status) ?: 1 : 1);
}

void spawn_release_parent(void)
{
    if (parent_pipe[1] >= 0 && write(parent_pipe[1], "", 1) == 1)
        close(parent_pipe[1]);
    parent_pipe[1] = -1;
}

int spawn_redirect_output(const char *path)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_APPEND | O_NOCTTY | O_CLOEXEC, 0600);

    if (fd < 0) {
        log_error("cannot open the log %s: %s", path, strerror(errno));
        return -ERR_IO;
    }
    log_notice("the log of process %d continues in %s", (int)getpid(), path);
    dup2(fd, STDOUT_FILENO);
    dup2(fd, STDERR_FILENO);
    close(fd);
    return 0;
}

/* Runs rclone. Its standard streams are files in memory. With a pipe, rclone would take the death of the tool for the end of
 * its input, and store a truncated file. */
#include "tools/backup/format/rclone.h"

#include "base/paths.h"

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#define WORDS_MOST 24
#define STREAMS    3
#define READ_BYTES ((size_t)64 << 10)

enum { EXIT_NO_DIRECTORY = 3, EXIT_NO_FILE = 4, EXIT_NOT_STARTED = 127 };

void rclone_set_defaults(void)
{
    setenv("RCLONE_CONTIMEOUT", "10s", 0);
    setenv("RCLONE_TIMEOUT", "1m", 0);
    setenv("RCLONE_LOW_LEVEL_RETRIES", "3", 0);
    setenv("RCLONE_TRANSFERS", "16", 0);
    setenv("RCLONE_CHECKERS", "16", 0);
    signal(SIGCHLD, SIG_DFL);
}

/* Returns the wait status, or -1 with errno. */
static int spawn_and_wait(const char *const *words, const int fds[STREAMS])
{
    /* A retry inside rclone would find its input consumed. */
    union {
        const char *words[WORDS_MOST];
        char *argv[WORDS_MOST];
    } command = {{"rclone", "--retries=1", "--ask-password=false", "--progress=false"}};
    pid_t parent = getpid();
    int status;

    for (size_t count = 4; *words != NULL; count++) {
        ASSERT(count + 1 < WORDS_MOST);
        command.words[count] = *words++;
    }
    pid_t child = fork();

    if (child == 0) {
        /* Ctrl-C must not end an upload, and no upload may outlive the writer's lock. */
        bool ok = setsid() >= 0 && prctl(PR_SET_PDEATHSIG, SIGKILL) == 0 && getppid() == parent;

        for (int i = 0; ok && i < STREAMS; i++)
            ok = dup2(fds[i], i) == i;
        if (ok)
            execvp(command.words[0], command.argv);
        _exit(EXIT_NOT_STARTED);
    }
    if (child < 0)
        return -1;
    while (waitpid(child, &status, 0) < 0)
        if (errno != EINTR)
            return -1;
    return status;
}

static bool read_output(int fd, struct buf *out)
{
    for (off_t at = 0;;) {
        uint8_t *to = buf_reserve(out, READ_BYTES);
        ssize_t n = to != NULL ? pread(fd, to, READ_BYTES, at) : -1;

        if (n <= 0)
            return n == 0;
        buf_filled(out, (size_t)n);
        at += n;
    }
}

/* The last entry of rclone's log has the reason. It starts with a time, and may have several lines. */
static void describe_failure(int log_fd, int status, char why[RCLONE_WHY])
{
    const size_t stamp = strlen("2006/01/02 15:04:05 ");
    struct buf log = {0};

    if (WIFSIGNALED(status)) {
        snprintf(why, RCLONE_WHY, "rclone was killed by signal %d", WTERMSIG(status));
    } else if (WEXITSTATUS(status) == EXIT_NOT_STARTED) {
        snprintf(why, RCLONE_WHY, "cannot start rclone: install the package rclone");
    } else if (!read_output(log_fd, &log) || buf_len(&log) == 0) {
        snprintf(why, RCLONE_WHY, "rclone exited with status %d", WEXITSTATUS(status));
    } else {
        char *text = (char *)buf_head(&log);
        size_t len = buf_len(&log), start = 0;

        len -= text[len - 1] == '\n';
        for (size_t i = 0; i + stamp < len; i++)
            if ((i == 0 || text[i - 1] == '\n') && text[i + 4] == '/' && text[i + 13] == ':')
                start = i + stamp;
        for (size_t i = start; i < len; i++)
            if ((uint8_t)text[i] < ' ')
                text[i] = ' ';
        snprintf(why, RCLONE_WHY, "rclone: %.*s", (int)(len - start), text + start);
    }
    buf_free(&log);
}

enum rclone_result rclone_run(const char *const *words, struct slice input, struct buf *output,
                              char why[RCLONE_WHY])
{
    int fds[STREAMS], opened = 0, status = -1;

    while (opened < STREAMS && (fds[opened] = memfd_create("rclone", MFD_CLOEXEC)) >= 0)
        opened++;
    if (opened == STREAMS && paths_write_all(fds[STDIN_FILENO], input) == 0 &&
        lseek(fds[STDIN_FILENO], 0, SEEK_SET) == 0)
        status = spawn_and_wait(words, fds);
    if (status == 0 && output != NULL && !read_output(fds[STDOUT_FILENO], output))
        status = -1;
    if (status < 0)
        snprintf(why, RCLONE_WHY, "cannot run rclone: %s", strerror(errno));
    else if (status > 0)
        describe_failure(fds[STDERR_FILENO], status, why);
    while (opened > 0)
        close(fds[--opened]);
    if (status > 0 && WIFEXITED(status) &&
        (WEXITSTATUS(status) == EXIT_NO_DIRECTORY || WEXITSTATUS(status) == EXIT_NO_FILE))
        return RCLONE_NOT_FOUND;
    return status == 0 ? RCLONE_OK : RCLONE_FAILED;
}

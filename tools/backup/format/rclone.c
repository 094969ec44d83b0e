/* Runs rclone. Its standard streams are files in memory. With a pipe, rclone would take the death of the tool for the end of
 * its input, and store a truncated file. */
#include "tools/backup/format/rclone.h"

#include "base/clock.h"
#include "base/number.h"
#include "base/paths.h"
#include "tools/lib_secret.h"
#include "tools/lib_subcommand.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#define WORDS_MOST 24
#define STREAMS    3
#define READ_BYTES ((size_t)64 << 10)

/* rclone can deadlock, and its own timeout misses a store that trickles. So it must move this much within each deadline. */
#define PROGRESS_BYTES ((uint64_t)64 << 10)
#define DEADLINE_US    20000000
#define DOUBLINGS_MOST 3
#define POLL_MS        200

enum { SPAWN_FAILED = -1, SPAWN_STALLED = -2 };
enum { EXIT_NO_DIRECTORY = 3, EXIT_NO_FILE = 4, EXIT_NOT_STARTED = 127 };

static const char *hidden_remote;

void rclone_set_defaults(void)
{
    setenv("RCLONE_CONTIMEOUT", "10s", 0);
    setenv("RCLONE_LOW_LEVEL_RETRIES", "3", 0);
    setenv("RCLONE_TRANSFERS", "16", 0);
    setenv("RCLONE_CHECKERS", "16", 0);
    setenv("RCLONE_USE_SERVER_MODTIME", "true", 0); /* saves a request for each file */
    setenv("RCLONE_S3_NO_CHECK_BUCKET", "true", 0); /* a typo must not create a bucket */
    signal(SIGCHLD, SIG_DFL);
}

const char *rclone_hide_options(const char *remote)
{
    if (remote[0] == 0 || remote[1 + strcspn(remote + 1, ",:")] != ',')
        return remote;
    hidden_remote = remote;
    setenv("RCLONE_CONFIG_CLOCKWISE_ARCHIVE_TYPE", "alias", 0);
    setenv("RCLONE_CONFIG_CLOCKWISE_ARCHIVE_REMOTE", remote, 0);
    return RCLONE_ALIAS;
}

static uint64_t deadline_us(unsigned stalls)
{
    const char *text = getenv("RCLONE_TIMEOUT");
    uint64_t us;

    if (text == NULL || !subcommand_parse_duration(text, &us) || us == 0)
        us = DEADLINE_US;
    return us << min_u64(stalls, DOUBLINGS_MOST);
}

/* What the process has read and written, on files and sockets. 0 if the kernel does not count that. */
static uint64_t bytes_moved(pid_t child)
{
    char path[32], text[256];

    snprintf(path, sizeof path, "/proc/%d/io", (int)child);
    const char *written =
        paths_read_text(AT_FDCWD, path, text, sizeof text) > 0 ? strstr(text, "\nwchar:") : NULL;

    if (written == NULL)
        return 0;
    return strtoull(text + strlen("rchar:"), NULL, 10) +
           strtoull(written + strlen("\nwchar:"), NULL, 10);
}

/* `exit_fd` is a pipe that only the child holds open, so that its exit ends the sleep. */
static int await_exit(pid_t child, int exit_fd, uint64_t limit_us)
{
    struct pollfd exited = {.fd = exit_fd};
    uint64_t progress_us = clock_mono_us(), progress_bytes = 0;
    bool stalled = false;
    int status;

    for (pid_t ended; (ended = waitpid(child, &status, WNOHANG)) != child;) {
        uint64_t bytes = bytes_moved(child), now_us = clock_mono_us();

        if (ended < 0)
            return SPAWN_FAILED;
        if (bytes >= progress_bytes + PROGRESS_BYTES) {
            progress_bytes = bytes;
            progress_us = now_us;
        } else if (now_us - progress_us > limit_us) {
            stalled = true;
            kill(-child, SIGKILL);
        }
        if (poll(&exited, 1, POLL_MS) > 0)
            poll(NULL, 0, 1);
    }
    return stalled && status != 0 ? SPAWN_STALLED : status;
}

/* Returns the wait status, SPAWN_STALLED, or SPAWN_FAILED with errno. */
static int spawn_and_wait(const char *const *words, const int fds[STREAMS], uint64_t limit_us)
{
    /* The caller retries, with a back-off. */
    union {
        const char *words[WORDS_MOST];
        char *argv[WORDS_MOST];
    } command = {{"rclone", "--retries=1", "--ask-password=false", "--progress=false"}};
    pid_t parent = getpid();
    int exit_pipe[2];

    for (size_t count = 4; *words != NULL; count++) {
        ASSERT(count + 1 < WORDS_MOST);
        command.words[count] = *words++;
    }
    if (pipe2(exit_pipe, O_CLOEXEC) != 0)
        return SPAWN_FAILED;
    pid_t child = fork();

    if (child == 0) {
        /* Ctrl-C must not end an upload, and no upload may outlive the writer's lock. */
        bool ok = setsid() >= 0 && prctl(PR_SET_PDEATHSIG, SIGKILL) == 0 && getppid() == parent;

        for (int i = 0; ok && i < STREAMS; i++)
            ok = dup2(fds[i], i) == i;
        if (ok && fcntl(exit_pipe[1], F_SETFD, 0) == 0)
            execvp(command.words[0], command.argv);
        _exit(EXIT_NOT_STARTED);
    }
    close(exit_pipe[1]);
    int status = child < 0 ? SPAWN_FAILED : await_exit(child, exit_pipe[0], limit_us);

    close(exit_pipe[0]);
    return status;
}

static bool read_output(int fd, struct buf *out)
{
    buf_clear(out);
    for (off_t at = 0;;) {
        uint8_t *to = buf_reserve(out, READ_BYTES);
        ssize_t n = to != NULL ? pread(fd, to, READ_BYTES, at) : -1;

        if (n <= 0)
            return n == 0;
        buf_filled(out, (size_t)n);
        at += n;
    }
}

/* The last entry of rclone's log has the reason. It starts with a time, and may have several lines. It may repeat credentials,
 * so only `why` may be printed. */
static void describe_failure(int log_fd, int status, char why[RCLONE_WHY], char raw[RCLONE_WHY])
{
    const size_t stamp = strlen("2006/01/02 15:04:05 ");
    struct buf log = {0}, shown = {0};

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
        snprintf(raw, RCLONE_WHY, "%.*s", (int)(len - start), text + start);
        if (secret_scrub(slice_of(text + start, len - start), hidden_remote, &shown) == 0 &&
            buf_len(&shown) > 0)
            snprintf(why, RCLONE_WHY, "rclone: %.*s", (int)buf_len(&shown), buf_head(&shown));
        else
            snprintf(why, RCLONE_WHY, "rclone exited with status %d", WEXITSTATUS(status));
    }
    buf_free(&log);
    buf_free(&shown);
}

/* rclone's exit status does not tell these apart. An unknown message only costs more attempts. */
static enum rclone_result classify(int status, const char *why)
{
    static const char *const refusals[] = {"code: 401",
                                           "code: 403",
                                           "code: 507",
                                           "Error 401",
                                           "Error 403",
                                           "AccessDenied",
                                           "InvalidAccessKeyId",
                                           "SignatureDoesNotMatch",
                                           "AuthenticationFailed",
                                           "unable to authenticate",
                                           "NoCredentialProviders",
                                           "NoSuchBucket",
                                           "InvalidBucketName",
                                           "ContainerNotFound",
                                           "InvalidRequest",
                                           "QuotaExceeded",
                                           "no space left",
                                           "permission denied",
                                           "read-only file system",
                                           "x509:",
                                           "config file",
                                           "find backend",
                                           "cannot start rclone"};
    static const char *const garbles[] = {"failed to authenticate decrypted block",
                                          "bad magic string", "too short to be encrypted",
                                          "truncated block header"};

    for (size_t i = 0; i < sizeof garbles / sizeof *garbles; i++)
        if (strstr(why, garbles[i]) != NULL)
            return RCLONE_GARBLED;
    for (size_t i = 0; i < sizeof refusals / sizeof *refusals; i++)
        if (strcasestr(why, refusals[i]) != NULL)
            return RCLONE_REFUSED;
    if (WIFEXITED(status) &&
        (WEXITSTATUS(status) == EXIT_NO_DIRECTORY || WEXITSTATUS(status) == EXIT_NO_FILE))
        return RCLONE_NOT_FOUND;
    return RCLONE_FAILED;
}

enum rclone_result rclone_run(const char *const *words, struct slice input, unsigned stalls,
                              struct buf *output, char why[RCLONE_WHY])
{
    int fds[STREAMS], opened = 0, status = SPAWN_FAILED;
    uint64_t limit_us = deadline_us(stalls);
    char raw[RCLONE_WHY] = "";

    while (opened < STREAMS && (fds[opened] = memfd_create("rclone", MFD_CLOEXEC)) >= 0)
        opened++;
    if (opened == STREAMS && paths_write_all(fds[STDIN_FILENO], input) == 0 &&
        lseek(fds[STDIN_FILENO], 0, SEEK_SET) == 0)
        status = spawn_and_wait(words, fds, limit_us);
    if (status == 0 && output != NULL && !read_output(fds[STDOUT_FILENO], output))
        status = SPAWN_FAILED;
    if (status == SPAWN_STALLED)
        snprintf(why, RCLONE_WHY, "rclone made no progress for %.0f s", (double)limit_us / 1e6);
    else if (status == SPAWN_FAILED)
        snprintf(why, RCLONE_WHY, "cannot run rclone: %s", strerror(errno));
    else if (status > 0)
        describe_failure(fds[STDERR_FILENO], status, why, raw);
    while (opened > 0)
        close(fds[--opened]);
    if (status < 0)
        return status == SPAWN_STALLED ? RCLONE_STALLED : RCLONE_FAILED;
    return status == 0 ? RCLONE_OK : classify(status, raw[0] != 0 ? raw : why);
}

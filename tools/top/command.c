/* `clockwise top`: samples a node's shared memory at an interval. It talks to no process, so it works
 * while the node hangs. It maps the segments anew for each sample, and so follows restarts. */
#include "tools/lib_runtime.h"
#include "tools/lib_subcommand.h"
#include "tools/top/screen.h"
#include "tools/top/view.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/paths.h"

#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/signalfd.h>
#include <unistd.h>

#define MIN_INTERVAL_US 100000u
#define MAX_INTERVAL_US 3600000000u
#define FIRST_FRAME_US  250000u /* a terminal should not stay blank for a long interval */

enum { BATCH = SUBCOMMAND_OPTION, INTERVAL, COUNT };

static struct {
    bool batch;
    uint64_t interval_us;
    uint64_t count; /* 0: no limit */
} given = {.interval_us = 1000000};

struct top {
    char dir[SEGMENT_PATH_MAX];
    struct dump dump;
    struct view_sample samples[2];
    uint64_t frames;
    char *frame; /* the newest, or NULL */
};

static int set_option(int option, const char *argument)
{
    if (option == BATCH)
        given.batch = true;
    if (option == COUNT && !subcommand_parse_number(argument, 1, UINT64_MAX, &given.count))
        return subcommand_usage("top", "--count needs a positive number");
    if (option == INTERVAL &&
        (!subcommand_parse_duration(argument, &given.interval_us) ||
         given.interval_us < MIN_INTERVAL_US || given.interval_us > MAX_INTERVAL_US))
        return subcommand_usage("top", "--interval needs a duration from 100ms to 1h");
    return 0;
}

static bool take_first_sample(struct top *top)
{
    const struct dump_wish everything = {0};
    const struct dump *d = &top->dump;
    int rc = dump_load(&top->dump, top->dir, &everything);
    bool usable = rc == 0 && d->file_count > d->refused;

    if (rc != 0)
        fprintf(stderr, "clockwise: %s: %s\n", top->dir, runtime_why_unreadable(top->dir));
    else if (d->file_count == 0)
        fprintf(stderr, "clockwise: %s: no node runs here; pass the node's runtime_dir\n",
                top->dir);
    else if (!usable)
        fprintf(stderr, "clockwise: %s/%s: %s\n", top->dir, d->files[0].name, d->files[0].why);
    view_take_sample(d, &top->samples[0]);
    dump_close(&top->dump);
    return usable;
}

static void make_frame(struct top *top)
{
    const struct dump_wish everything = {0};
    const struct view_sample *before = &top->samples[top->frames % 2];
    struct view_sample *now = &top->samples[++top->frames % 2];
    size_t len = 0;

    free(top->frame);
    FILE *out = open_memstream(&top->frame, &len);
    if (out == NULL)
        check_panic("out of memory");
    /* A directory that has gone leaves the dump empty, which shows as a node that is not running. */
    (void)dump_load(&top->dump, top->dir, &everything);
    view_take_sample(&top->dump, now);
    view_print(&top->dump, before, now, out);
    dump_close(&top->dump);
    if (fclose(out) != 0)
        check_panic("out of memory");
    /* Names come from other nodes, and must not control the terminal. */
    for (char *at = top->frame; at < top->frame + len; at++) {
        if (*at != '\n' && (*at < ' ' || *at > '~'))
            *at = '?';
    }
}

static int run_batch(struct top *top)
{
    do {
        poll(NULL, 0, (int)(given.interval_us / 1000));
        make_frame(top);
        if (printf("%s%s", top->frames > 1 ? "\n" : "", top->frame) < 0 || fflush(stdout) != 0)
            return STATUS_FAILED;
    } while (top->frames != given.count);
    return STATUS_OK;
}

/* Returns false if the signal ends the tool. */
static bool handle_signal(int fd, struct screen *screen)
{
    struct signalfd_siginfo signal;
    sigset_t stop;

    if (read(fd, &signal, sizeof signal) != sizeof signal)
        return false;
    if (signal.ssi_signo != SIGTSTP)
        return signal.ssi_signo == SIGWINCH;
    screen_leave(screen);
    sigemptyset(&stop);
    sigaddset(&stop, SIGTSTP);
    raise(SIGTSTP);
    sigprocmask(SIG_UNBLOCK, &stop, NULL); /* returns when the shell resumes the job */
    sigprocmask(SIG_BLOCK, &stop, NULL);
    screen_enter(screen);
    return true;
}

static int run_on_terminal(struct top *top)
{
    static const int handled[] = {SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGTSTP, SIGWINCH};
    uint64_t due_us = clock_mono_us() + FIRST_FRAME_US;
    struct screen screen = {0};
    sigset_t signals;

    sigemptyset(&signals);
    for (size_t i = 0; i < sizeof handled / sizeof handled[0]; i++)
        sigaddset(&signals, handled[i]);
    int fd = signalfd(-1, &signals, SFD_CLOEXEC);
    if (fd < 0)
        return run_batch(top);
    sigprocmask(SIG_BLOCK, &signals, NULL);
    setvbuf(stdout, NULL, _IOFBF, 0);
    screen_enter(&screen);
    for (bool running = true; running;) {
        struct pollfd fds[] = {{.fd = fd, .events = POLLIN},
                               {.fd = screen.keyboard ? STDIN_FILENO : -1, .events = POLLIN}};
        uint64_t now_us = clock_mono_us();

        if (now_us >= due_us) {
            make_frame(top);
            due_us = now_us + given.interval_us;
        }
        if (given.count != 0 && top->frames == given.count)
            break;
        screen_draw(&screen, top->frame != NULL ? top->frame : "");
        poll(fds, 2, (int)((due_us - now_us + 999) / 1000));
        if (fds[0].revents != 0)
            running = handle_signal(fd, &screen);
        else if (fds[1].revents != 0)
            running = screen_read_keys(&screen);
    }
    screen_leave(&screen);
    close(fd);
    if (given.count != 0 && top->frames == given.count)
        fputs(top->frame, stdout);
    return STATUS_OK;
}

static int run(const struct subcommand_call *call)
{
    static struct top top;
    const char *term = getenv("TERM");

    if (call->count > 1)
        return subcommand_usage("top", "expected at most one directory");
    if (call->count == 1
            ? snprintf(top.dir, sizeof top.dir, "%s", call->args[0]) >= (int)sizeof top.dir
            : paths_runtime_default(top.dir, sizeof top.dir) < 0)
        return subcommand_usage("top", "the path of the runtime directory is too long");
    if (call->count == 0 && !runtime_find_node("clockwise", top.dir))
        return STATUS_USAGE;
    if (!take_first_sample(&top))
        return STATUS_FAILED;
    if (given.batch || !isatty(STDOUT_FILENO) || (term != NULL && strcmp(term, "dumb") == 0))
        return run_batch(&top);
    return run_on_terminal(&top);
}

const struct subcommand subcommand_top = {
    .name = "top",
    .help =
        "usage: clockwise top [DIR] [--batch] [--interval T] [--count N]\n"
        "\n"
        "Shows a node on this host: the keys, bytes, rates and latencies of each database in use,\n"
        "the rates, latencies, buffers and hints of each worker, and the busiest shards. It reads\n"
        "shared memory and uses no connection, so it works while workers hang. A worker whose\n"
        "event loop has not run for a second is STALLED. Rates and latencies cover the last\n"
        "interval. Run it as root or as the node's user. Press q to quit.\n"
        "\n"
        "  DIR               the node's runtime directory. Default: the default runtime_dir, or\n"
        "                    else that of the one node that systemd runs (" SYSTEMD_RUNTIME
        "/NAME)\n"
        "      --batch       print one frame after another (default if the output is no terminal)\n"
        "      --interval T  time between frames: 2, 500ms, 1m (default: 1s)\n"
        "      --count N     exit after N frames (default: never)\n"
        "\n"
        "Exit status: 0 done; 1 DIR holds no node that this version can read; 64 for a usage "
        "error\n",
    .local = true,
    .options = (const struct option[]){{"batch", no_argument, NULL, BATCH},
                                       {"interval", required_argument, NULL, INTERVAL},
                                       {"count", required_argument, NULL, COUNT},
                                       {NULL, 0, NULL, 0}},
    .option = set_option,
    .run = run};

/* `clockwise backup --follow`: the schedule, the signals, and the choice of a node.
 *
 * Only the start can fail for good. Later, each failure is followed by another attempt, through the next member if the
 * cluster has several. Each point has a new connection, so none idles. */
#include "base/clock.h"
#include "base/number.h"
#include "base/text.h"
#include "tools/backup/archive/archiver.h"

#include <poll.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>

#define MEMBERS_MOST   64
#define FIRST_PAUSE_US 250000
#define LAST_PAUSE_US  10000000
#define RETURN_US      300000000 /* from another member to the given address */
#define SIGNAL_POLL_MS 200
#define SAME_SIGNAL_US 500000 /* timeout(1) and sudo deliver one signal twice */

struct address {
    char host[256], port[8];
};

struct follower {
    struct archiver *archiver;
    const struct resp_client_conf *given;
    struct resp_client_conf conf; /* in use */
    struct address address;       /* which that may point into */
    struct address members[MEMBERS_MOST];
    size_t count, turn;
    uint64_t moved_us;
};

static _Atomic uint64_t stopped_us;
static struct job *_Atomic signalled_job;

/* The first signal asks for a last point, and the second kills the tool. */
static void on_signal(int number)
{
    if (stopped_us == 0) {
        stopped_us = clock_mono_us();
        signalled_job->interval_us = 0;
    } else if (clock_mono_us() - stopped_us > SAME_SIGNAL_US) {
        signal(number, SIG_DFL);
        raise(number);
    }
}

static void catch_signals(struct job *job)
{
    const struct sigaction action = {.sa_handler = on_signal, .sa_flags = SA_RESTART};

    signalled_job = job;
    sigaction(SIGINT, &action, NULL);
    sigaction(SIGTERM, &action, NULL);
}

static void sleep_until(uint64_t due_us, bool stopping)
{
    for (uint64_t now_us; (stopping || stopped_us == 0) && (now_us = clock_mono_us()) < due_us;)
        poll(NULL, 0, (int)min_u64((due_us - now_us) / 1000 + 1, SIGNAL_POLL_MS));
}

/* The lines of CLUSTER NODES are "ID HOST:PORT@...". The workers of a node have consecutive ports, and one is enough. */
static void parse_members(struct follower *f, struct slice lines)
{
    struct slice last_host = slice_str("");
    uint64_t last_port = 0, port;

    for (f->count = 0; lines.len > 0 && f->count < MEMBERS_MOST;) {
        struct slice line = text_take_until(&lines, '\n');

        text_take_until(&line, ' ');
        struct slice address = text_take_until(&line, '@');
        const uint8_t *colon = memrchr(address.data, ':', address.len);
        struct slice host =
            slice_of(address.data, colon != NULL ? (size_t)(colon - address.data) : 0);

        if (host.len == 0 ||
            !text_parse_u64(slice_of(colon + 1, address.len - host.len - 1), &port))
            continue;
        if (!slice_equal(host, last_host) || port != last_port + 1) {
            struct address *member = &f->members[f->count++];

            snprintf(member->host, sizeof member->host, "%.*s", (int)host.len,
                     (const char *)host.data);
            snprintf(member->port, sizeof member->port, "%u", (uint16_t)port);
        }
        last_host = host;
        last_port = port;
    }
}

/* Without the right to this command, the tool keeps to the given address. */
static void learn_members(struct follower *f)
{
    struct pipeline *node = &f->archiver->job->node;
    const struct reply *reply;

    pipeline_command(node, 2, (struct slice[]){slice_str("CLUSTER"), slice_str("NODES")});
    if (pipeline_read(node, &reply) == 0 && reply->type == REPLY_STRING)
        parse_members(f, reply->text);
}

/* Every other attempt uses the given address, because only that one may be reachable from here. A login over a Unix socket
 * must not move to the network. */
static void choose_next_node(struct follower *f)
{
    bool used_given = f->conf.host != f->address.host;

    f->conf = *f->given;
    if (!used_given || f->count < 2 || f->given->socket != NULL)
        return;
    f->address = f->members[f->turn++ % f->count];
    f->moved_us = clock_mono_us();
    f->conf.host = f->address.host;
    f->conf.port = f->address.port;
}

static bool attempt_point(struct follower *f)
{
    struct archiver *w = f->archiver;

    if (clock_mono_us() - f->moved_us > RETURN_US)
        f->conf = *f->given;
    w->storage.why[0] = '\0';
    w->job->status = STATUS_FAILED;
    w->job->failing_since_us = 0;
    bool connected = job_connect(w->job, &f->conf), ok = connected && archiver_add_point(w);

    if (ok)
        learn_members(f);
    pipeline_close(&w->job->node);
    if (!ok && w->storage.why[0] == '\0')
        choose_next_node(f);
    /* Also after a failure, because the store may be full. */
    if (connected)
        archiver_maintain(w);
    return ok;
}

static bool follow(struct follower *f)
{
    struct job *job = f->archiver->job;

    for (uint64_t failures = 0;;) {
        uint64_t began_us = clock_mono_us();
        bool is_last = stopped_us != 0;

        if (attempt_point(f)) {
            if (failures > 0)
                job_warn(job, "the backup continues through %s", job->node.address);
            if (is_last)
                return true;
            failures = 0;
            sleep_until(began_us + f->archiver->every_ms * 1000, false);
            continue;
        }
        if (is_last && clock_mono_us() - stopped_us >= job->retry_for_us)
            return job_fail(job, "cannot add a last recovery point. The earlier ones are intact");
        if (failures++ == 0)
            job_warn(job, "no recovery point was added, and the backup keeps trying");
        /* The pause doubles after each round of the members. */
        uint64_t rounds = is_last ? 0 : min_u64(failures / (2 * f->count + 1), 8);
        uint64_t longest_us =
            clamp_u64(f->archiver->every_ms * 1000, FIRST_PAUSE_US, LAST_PAUSE_US);

        sleep_until(clock_mono_us() + min_u64((uint64_t)FIRST_PAUSE_US << rounds, longest_us),
                    is_last);
    }
}

bool archiver_follow(struct archiver *w, const struct resp_client_conf *node)
{
    struct follower f = {.archiver = w, .given = node, .conf = *node};

    w->job->interval_us = w->every_ms * 1000;
    catch_signals(w->job);
    bool ok = job_connect(w->job, node) && archiver_open(w) && archiver_check_cluster(w);

    if (ok)
        learn_members(&f);
    pipeline_close(&w->job->node);
    ok = ok && follow(&f);
    w->job->conf = node;
    return ok;
}

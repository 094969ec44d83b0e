/* `clockwise backup --follow`: the loop of rounds, and the signals.
 *
 * Only the start can fail for good. Later, each failure is followed by another attempt, through the next member if the
 * cluster has several. Each point has a new connection, so none idles. */
#include "base/clock.h"
#include "base/number.h"
#include "tools/backup/archive/archiver.h"
#include "tools/backup/archive/point_report.h"
#include "tools/backup/format/storage_retry.h"

#include <poll.h>
#include <signal.h>
#include <stdatomic.h>

#define FIRST_PAUSE_US 250000
#define LAST_PAUSE_US  10000000
#define TIMEOUT_MS     4000 /* for the main thread, whose requests the node answers by itself */
#define SIGNAL_POLL_MS 200
#define SAME_SIGNAL_US 500000 /* timeout(1) and sudo deliver one signal twice */

struct follower {
    struct archiver *archiver;
    const struct resp_client_conf *given;
    struct node_turn turn;
    struct node_choice node;
};

static _Atomic uint64_t stopped_us;
static struct job *_Atomic signalled_job;

/* The first signal asks for a last point, and the second kills the tool. */
static void on_signal(int number)
{
    if (stopped_us == 0) {
        stopped_us = clock_mono_us();
        signalled_job->interval_us = 0;
        storage_retry_shorten(signalled_job->retry_for_us);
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

static bool attempt_point(struct follower *f)
{
    struct archiver *w = f->archiver;

    node_list_choose(&w->schedule.nodes, f->given, &f->turn, &f->node);
    w->storage.why[0] = '\0';
    w->job->timeout_ms = w->schedule.nodes.count > 1 ? TIMEOUT_MS : 0;
    w->job->status = STATUS_FAILED;
    w->job->failing_since_us = 0;
    bool connected = job_connect(w->job, &f->node.conf), ok = connected && archiver_add_point(w);

    if (ok)
        node_list_learn(&w->schedule.nodes, &w->job->node);
    pipeline_close(&w->job->node);
    if (!ok && w->storage.why[0] == '\0')
        node_list_advance(&f->turn);
    if (!ok && connected)
        archiver_report_failure(w, &f->node.conf);
    /* Also after a failure, because the store may be full. But the archive of a lost cluster must not expire. */
    if (connected && !w->is_foreign)
        archiver_maintain(w);
    return ok;
}

/* The pause doubles after each round of the members. */
static void pause_after_failure(const struct schedule *s, uint64_t failures)
{
    uint64_t rounds = s->stopped_us != 0 ? 0 : min_u64(failures / (2 * s->nodes.count + 1), 8);
    uint64_t longest_us = clamp_u64(s->interval_us, FIRST_PAUSE_US, LAST_PAUSE_US);

    sleep_until(clock_mono_us() + min_u64((uint64_t)FIRST_PAUSE_US << rounds, longest_us),
                s->stopped_us != 0);
}

static bool follow(struct follower *f)
{
    struct schedule *s = &f->archiver->schedule;
    struct job *job = f->archiver->job;

    for (uint64_t failures = 0;;) {
        s->stopped_us = stopped_us;
        /* The signal may have come just before the last round began. */
        if (s->stopped_us != 0 && schedule_is_complete(s))
            return true;
        if (failures == 0 && !schedule_is_due(s))
            continue;
        bool ok = attempt_point(f);

        if (ok && failures > 0)
            job_warn(job, "the backup continues through %s", job->node.address);
        if (s->stopped_us != 0 && clock_mono_us() - s->stopped_us >= job->retry_for_us &&
            !schedule_is_complete(s) && !(ok && schedule_is_progressing(s)))
            return job_fail(
                job,
                "cannot add a last recovery point for every database. The earlier ones are intact");
        failures = ok ? 0 : failures + 1;
        if (failures == 1)
            job_warn(job, "no recovery point was added, and the backup keeps trying");
        if (!ok)
            pause_after_failure(s, failures);
    }
}

bool archiver_follow(struct archiver *w, const struct resp_client_conf *node)
{
    struct follower f = {.archiver = w, .given = node};

    w->job->interval_us = w->every_ms * 1000;
    catch_signals(w->job);
    bool ok = job_connect(w->job, node) && archiver_open(w) && archiver_check_cluster(w);

    if (ok) {
        node_list_learn(&w->schedule.nodes, &w->job->node);
        point_report_state(w->job, w->path, w->every_ms, ARCHIVE_LIST_RUNNING);
    }
    pipeline_close(&w->job->node);
    if (!ok)
        archiver_report_failure(w, node);
    ok = ok && follow(&f);
    w->job->conf = node;
    return ok;
}

/* Publishes the cluster's status and the node's disk use: see admin_publish.h. Runs in gossipd. */
#include "gossipd/admin/admin_publish.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "gossipd/admin/admin.h"
#include "gossipd/health/admin_database.h"
#include "gossipd/health/holding.h"
#include "gossipd/health/loss.h"
#include "gossipd/health/placement_summary.h"
#include "gossipd/health/readiness.h"
#include "gossipd/health/shard_summary.h"
#include "gossipd/health/split_summary.h"
#include "store/fs/file.h"

#include <ftw.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define PAUSE_US 1000000u /* between two publications, */
#define MEMBER_PAUSE_US                                                                            \
    50000u                   /* or this for each member: a node answers 20 polls a second at most */
#define SHARD_PAUSE_US 1000u /* or this for each shard, whose report may have to be fetched */
#define CHECK_US       10000u   /* between checks whether the members have reported */
#define AGAIN_US       100000u  /* between two polls for one publication */
#define GRACE_US       4000000u /* for the polls, which take up to 2.5 s, and for a busy machine */
#define EAGER_US                                                                                   \
    5000000u /* after it has joined or was ready, a node that is not ready polls more often */
#define MEASURE_US   10000000u
#define OPEN_FOLDERS 8

static struct publisher {
    struct gossipd *g;
    struct status_seg seg;
    struct status_view view;
    struct loop_timer timer;
    struct report_poll poll;
    struct readiness readiness;
    uint64_t eager_until_us;
    bool awaits_ready; /* a single node has yet to print that it is ready */
    struct holding holding;
    uint64_t began_us; /* the first poll for this publication */
    struct log_limit failure_limit;

    bool can_measure;
    struct aside aside;
    uint64_t measure_us;      /* when the next measurement is due */
    char data_dir[CONF_PATH]; /* a copy, because a reload rewrites the configuration */
    struct status_disk disk;  /* belongs to the thread while aside.busy */
} publisher;

/* ---- disk use, on a background thread ---- */

static enum status_folder folder_of(const char *path)
{
    const char *name = path + strlen(publisher.data_dir);

    name += strspn(name, "/");
    for (enum status_folder f = 0; f < STATUS_OTHER; f++)
        if (strncmp(name, status_seg_folder_name(f), strlen(status_seg_folder_name(f))) == 0)
            return f;
    return STATUS_OTHER;
}

static int add_file(const char *path, const struct stat *st, int type, struct FTW *where)
{
    if (type != FTW_NS && where->level > 0)
        publisher.disk.used_bytes[folder_of(path)] += (uint64_t)st->st_blocks * 512;
    return 0;
}

static int measure(void *arg)
{
    struct publisher *p = arg;
    struct file_space fs = file_disk_space(p->data_dir);

    if (fs.bytes == FILE_SPACE_UNKNOWN)
        fs = (struct file_space){0};
    p->disk = (struct status_disk){.size_bytes = fs.bytes, .available_bytes = fs.free_bytes};
    /* Symbolic links are followed: data_dir or one of its folders may be one. */
    return nftw(p->data_dir, add_file, OPEN_FOLDERS, 0) == 0 ? 0 : -ERR_IO;
}

static void on_measured(void *arg, int rc)
{
    struct publisher *p = arg;

    if (rc != 0)
        return; /* a folder was deleted during the walk; the next publication tries again */
    p->view.disk = p->disk;
    p->view.disk.measured_us = clock_mono_us();
    p->measure_us = p->view.disk.measured_us + MEASURE_US;
}

/* ---- status ---- */

static void print_text(struct gossipd *g, const struct health *h, FILE *out)
{
    (void)g;
    admin_health_print(h, out);
}

static void print_json(struct gossipd *g, const struct health *h, FILE *out)
{
    admin_show_status(g, h, true, out);
}

/* False if the output does not fit. It is cut then. */
static bool capture(void (*print)(struct gossipd *, const struct health *, FILE *),
                    const struct health *h, char *to, size_t size)
{
    FILE *out = fmemopen(to, size, "w");

    to[0] = 0;
    if (out == NULL)
        return false;
    print(publisher.g, h, out);
    fclose(out);
    to[size - 1] = 0;
    return to[0] != 0 && strlen(to) < size - 1;
}

static void fill_numbers(struct gossipd *g, const struct health *h, struct status_view *v)
{
    v->verdict = h->verdict;
    v->safe_to_stop = h->safe_to_stop;
    v->starting = (h->own.problems & REPORT_STARTING) != 0;
    v->members = h->members;
    v->members_up = h->members_up;
    v->partitions_unreadable = h->availability.unreadable;
    v->partitions_unwritable = h->availability.unwritable;
    memcpy(v->without_quorum, h->availability.without_quorum, sizeof v->without_quorum);
    /* Some failures reach the verdict only as a count. */
    if (v->partitions_unreadable == h->index.partitions ||
        v->partitions_unwritable == h->index.partitions)
        memset(v->without_quorum, 0xff, sizeof v->without_quorum);
    admin_database_sizes(h, v->databases);
    v->groups = admin_group_all(&h->view);
    v->groups_failing = h->groups_failing;
    v->groups_degraded = h->groups_degraded;
    v->groups_placed = 0;
    for (uint32_t db = 0; h->view.remote_datacenters > 0 && db < LIMIT_DATABASES; db++)
        v->groups_placed |= (uint32_t)(placement_summary_state(h, db) == PLACEMENT_REACHED) << db;
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        struct split_summary split;

        split_summary_make(h, db, &split);
        v->splits[db] =
            (struct status_split){split.goal, split.state == SPLIT_STOPPED, split.percent};
    }
    memset(v->losses, 0, sizeof v->losses);
    loss_list(h, v->losses);
    v->archives = h->archives;
    v->copies = h->copies_running;
    v->shards_moving = h->shards_moving;
    v->shard_count = 0;
    GROUP_FOR_OPEN (group, &h->view)
        if (group_shards(&h->view, group_database(group)) > 1)
            v->shards[v->shard_count++] = shard_summary_describe(h, group);
    v->replicas_to_copy = v->replicas_copied = 0;
    if (h->view.epoch != 0 && ring_change_is_open(&h->view))
        admin_show_progress(g, &h->view, &v->replicas_to_copy, &v->replicas_copied);
}

static void publish(struct publisher *p, const struct health *h, uint64_t pause_us)
{
    struct gossipd *g = p->g;
    struct status_view *v = &p->view;

    if (!segment_mapped(&p->seg.segment) &&
        status_seg_create(&p->seg, g->conf.node.runtime_dir, g->child.incarnation) != 0) {
        log_limited(&p->failure_limit, LOG_WARN, "cannot create status.seg in %s: %s",
                    g->conf.node.runtime_dir, p->seg.segment.why);
        return;
    }
    fill_numbers(g, h, v);
    readiness_update(&p->readiness, h, clock_mono_us());
    v->ready = p->readiness.ready;
    v->ready_databases = p->readiness.databases;
    holding_update(&p->holding, h, v->ready && !v->starting);
    memcpy(v->lacks, p->holding.lacks, sizeof v->lacks);
    capture(print_text, h, v->text, sizeof v->text);
    if (!capture(print_json, h, v->json, sizeof v->json)) {
        log_limited(&p->failure_limit, LOG_WARN, "the cluster's status does not fit in status.seg");
        return;
    }
    v->published_us = clock_mono_us();
    v->expires_us = v->published_us + pause_us + GRACE_US;
    status_seg_publish(&p->seg, v);
}

static void begin_round(void *arg);
static void begin_poll(void *arg);

static void continue_poll(void *arg)
{
    struct publisher *p = arg;
    struct loop *loop = p->g->loop;
    uint64_t now_us = loop_now_us(loop);

    if (admin_report_continue(p->g, &p->poll)) {
        loop_arm(loop, &p->timer, now_us + CHECK_US, continue_poll, p);
        return;
    }
    const struct health *h = admin_health_assess(p->g, &p->poll);
    uint64_t pause_us = (uint64_t)(h->members + h->view.remote_count) * MEMBER_PAUSE_US;

    if (pause_us < (uint64_t)p->view.shard_count * SHARD_PAUSE_US)
        pause_us = (uint64_t)p->view.shard_count * SHARD_PAUSE_US;
    p->view.opening_alone = p->view.opening_alone && readiness_is_opening_alone(p->g, h);
    p->awaits_ready |= p->view.opening_alone;
    if (h->settling && !p->awaits_ready && now_us < p->began_us + HEALTH_SETTLE_US) {
        loop_arm(loop, &p->timer, now_us + AGAIN_US, begin_poll, p);
        return;
    }
    uint64_t usual_us = pause_us > PAUSE_US ? pause_us : PAUSE_US;

    if (!p->view.opening_alone || now_us > p->view.published_us + AGAIN_US)
        publish(p, h, usual_us);
    bool ready = p->readiness.ready && !p->view.starting;

    if (p->awaits_ready && ready && !p->view.opening_alone) {
        /* Test suites wait for Redis's words, on standard output. */
        dprintf(STDOUT_FILENO, "* Ready to accept connections on port %u\n", p->g->conf.node.port);
        p->awaits_ready = false;
    }
    if (ready || !health_is_joined(h) || p->view.starting || p->eager_until_us == 0)
        p->eager_until_us = now_us + EAGER_US;
    if (p->view.opening_alone)
        pause_us = CHECK_US;
    else if (ready || now_us > p->eager_until_us)
        pause_us = usual_us;
    else if (pause_us < AGAIN_US)
        pause_us = AGAIN_US;
    loop_arm(loop, &p->timer, now_us + pause_us, begin_round, p);
}

static void begin_poll(void *arg)
{
    struct publisher *p = arg;

    admin_report_begin(p->g, &p->poll);
    continue_poll(p);
}

static void begin_round(void *arg)
{
    struct publisher *p = arg;

    p->began_us = loop_now_us(p->g->loop);
    p->poll = (struct report_poll){0};
    if (!p->can_measure && p->g->conf.node.http_port != 0)
        p->can_measure = aside_open(&p->aside, p->g->loop) == 0;
    if (p->can_measure && !p->aside.busy && p->began_us >= p->measure_us)
        aside_run(&p->aside, measure, on_measured, p);
    begin_poll(p);
}

void admin_publish_start(struct gossipd *g)
{
    publisher.g = g;
    publisher.view.opening_alone = true;
    memcpy(publisher.data_dir, g->conf.node.data_dir, sizeof publisher.data_dir);
    loop_arm(g->loop, &publisher.timer, loop_now_us(g->loop), begin_round, &publisher);
}

void admin_publish_stop(void)
{
    if (publisher.g == NULL)
        return;
    loop_disarm(publisher.g->loop, &publisher.timer);
    if (publisher.can_measure && !publisher.aside.busy)
        aside_close(&publisher.aside);
    segment_close(&publisher.seg.segment);
}

/* The bootstrap of the linearizable databases. See groups.h. */
#include "gossipd/node/groups.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "core/linearizable/group/group_place.h"
#include "core/linearizable/raft/raft_msg.h"
#include "core/member/member_split.h"
#include "gossipd/node/gossipd.h"
#include "store/fs/founding_file.h"
#include "store/group/group_store.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define NAMED_MAX 4 /* members that one sentence names */

void groups_fill_view(const struct gossipd *g, struct ring_groups *out)
{
    /* Both settings are the cluster's: a node whose configuration contradicts them exits. */
    *out = (struct ring_groups){.founding = group_bootstrap_id(&g->groups->bootstrap),
                                .databases = (uint8_t)g->conf.cluster.databases,
                                .db0_linearizable = g->members.conf.db0_linearizable};
}

bool groups_hold_ring(const struct gossipd *g)
{
    return g->groups != NULL && group_bootstrap_is_foreign(&g->groups->bootstrap);
}

/* A stopped split leaves groups that no request needs. If one has no majority, no leader will ever release its replicas. Such
 * a replica may be left behind only if it has no entry that could belong to an open shard. */
static bool is_abandoned(const struct ring_view *view, struct group_id group,
                         const struct group_status *s)
{
    return group_shard(group) >= group_shards(view, group_database(group)) &&
           (s->state == GROUP_FOLLOWER || s->state == GROUP_CANDIDATE) &&
           node_id_is_zero(&s->leader) && !(s->condition & (RAFT_DAMAGED | RAFT_REPLAYING)) &&
           s->applied == s->last_index && s->shards.bits == 0 && s->split.splitting == 0;
}

static bool holds_replica(const struct gossipd *g, uint32_t database)
{
    struct group_status status;

    for (uint32_t shard = 0; shard < group_announced_shards(&g->view, database); shard++) {
        struct group_id group = group_of_shard(database, shard);
        uint16_t worker = group_worker_of(group, (uint16_t)g->conf.node.workers);

        worker_seg_group(&g->watch.workers[worker], group, &status);
        if (status.state != GROUP_ABSENT && !is_abandoned(&g->view, group, &status))
            return true;
    }
    return false;
}

uint32_t groups_replicas_held(struct gossipd *g)
{
    uint32_t held = 0;

    /* No leader will release replicas that were bootstrapped apart from the cluster's. */
    if (g->view.groups.founding == 0 || !node_id_is_zero(&g->groups->bootstrap.rival))
        return 0;
    gossipd_map_workers(g);
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        held += group_exists(&g->view.groups, db) && holds_replica(g, db);
    return held;
}

void groups_warn_of_keys(const struct gossipd *g)
{
    const char *dir = g->conf.node.data_dir;

    if (group_store_has_keys(dir))
        log_error("%s/groups still holds keys that this node could not hand off: keep that "
                  "directory",
                  dir);
}

bool groups_are_lost(const struct gossipd *g)
{
    return group_bootstrap_is_lost(&g->groups->bootstrap);
}

void groups_force(struct gossipd *g)
{
    group_bootstrap_force(&g->groups->bootstrap, rand_id() | 1);
    groups_wake(g);
}

/* ---- jobs, on the background thread ---- */

static int create_replicas(const char *data_dir, const struct group_bootstrap_job *job)
{
    struct group_store_initial founders[LIMIT_DATABASES];
    uint64_t id = job->saved.record.id;
    uint32_t count = 0;

    /* Keys prove an earlier bootstrap, whose record is lost. */
    if (group_store_has_keys(data_dir))
        return -ERR_EXISTS;
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        struct raft_member members[LIMIT_REPLICAS];
        bool votes = false;

        for (uint32_t i = 0; i < job->voter_count[db]; i++) {
            const struct node_id *node = &job->voters[db][i];

            members[i] =
                (struct raft_member){.node = *node, .voter = group_bootstrap_voter(id, node, db)};
            votes |= node_id_equal(node, &job->self);
        }
        if (!votes)
            continue;
        founders[count].group = group_of(db);
        int rc =
            raft_bootstrap(members, job->voter_count[db], group_bootstrap_voter(id, &job->self, db),
                           &founders[count++].stored);
        if (rc != 0)
            return rc;
    }
    return group_store_bootstrap(data_dir, id, founders, count);
}

static int run_job(void *arg)
{
    const struct gossipd *g = arg;
    const struct group_bootstrap_job *job = &g->groups->bootstrap.job;
    const char *dir = g->conf.node.data_dir;

    if (job->kind == BOOTSTRAP_CREATE)
        return create_replicas(dir, job);
    if (job->kind == BOOTSTRAP_SAVE)
        return founding_file_save(dir, &job->saved);
    int rc = group_store_has_keys(dir) ? -ERR_EXISTS : shards_remove_file(dir);

    return rc != 0 ? rc : founding_file_remove(dir);
}

/* ---- the event loop ---- */

static void step(void *arg)
{
    struct gossipd *g = arg;
    struct groups *s = g->groups;
    uint64_t next_us = group_bootstrap_step(&s->bootstrap, clock_mono_us());

    next_us = min_u64(next_us, shards_step(g));
    loop_arm(g->loop, &s->timer, next_us, step, g);
}

void groups_wake(struct gossipd *g)
{
    if (g->groups != NULL)
        loop_defer(g->loop, &g->groups->task, step, g);
}

int groups_receive(struct gossipd *g, const struct node_id *sender, const struct gossip_FOUNDING *m)
{
    groups_wake(g);
    if (m->stage < BOOTSTRAP_PUBLISHED)
        shards_send_map(g, sender); /* so that it never routes requests without the map */
    return group_bootstrap_receive(&g->groups->bootstrap, sender, m);
}

static void on_job_done(void *arg, int rc)
{
    struct gossipd *g = arg;
    struct group_bootstrap *f = &g->groups->bootstrap;
    uint64_t before = group_bootstrap_id(f);

    group_bootstrap_job_done(f, rc, clock_mono_us());
    if (rc == 0 && f->job.kind == BOOTSTRAP_DROP)
        log_notice("this node has entered another ring: it drops the empty linearizable databases "
                   "that it had created alone");
    if (group_bootstrap_id(f) != before && group_bootstrap_id(f) != 0)
        log_notice("the linearizable databases are bootstrapped (ID %016" PRIx64 ")",
                   group_bootstrap_id(f));
    if (group_bootstrap_id(f) != before || f->job.kind == BOOTSTRAP_DROP)
        gossipd_changed(g, false);
    groups_wake(g);
}

static void on_no_thread(void *arg)
{
    on_job_done(arg, -ERR_NOMEM);
}

static void host_start_job(void *arg, const struct group_bootstrap_job *job)
{
    struct gossipd *g = arg;

    ASSERT(job == &g->groups->bootstrap.job);
    /* Raft tells histories apart only by their founding IDs, so these replicas must never meet the cluster's. */
    if (job->kind == BOOTSTRAP_DROP &&
        g->members.ring.founding.id == g->groups->bootstrap.saved.record.id)
        child_give_up(&g->child, CHILD_EXIT_REFUSED,
                      "the cluster grew from another copy of this node: "
                      "restart it with an empty data directory, or on other ports");
    if (aside_run(&g->groups->disk, run_job, on_job_done, g) != 0)
        loop_defer(g->loop, &g->groups->failed_task, on_no_thread, g);
}

static void host_place(void *arg, struct group_bootstrap_voters *out)
{
    struct gossipd *g = arg;
    struct groups *s = g->groups;

    member_view(&g->members, &s->view);
    groups_fill_view(g, &s->view.groups);
    ring_index_build(&s->view, s->view.n, &s->index);
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        if (group_exists(&s->view.groups, db))
            out->count[db] =
                (uint8_t)group_place_locally(&s->view, &s->index, group_of(db), out->member[db]);
}

static void host_refuse(void *arg, enum group_bootstrap_refusal why,
                        const struct founding_record *record)
{
    struct gossipd *g = arg;
    const char *dir = g->conf.node.data_dir;
    char text[WARNING_TEXT];

    if (why == BOOTSTRAP_OTHER_DATABASES) {
        snprintf(text, sizeof text,
                 "the cluster was bootstrapped with databases = %u, but the configuration says %u: "
                 "correct [cluster] databases",
                 record->databases, g->conf.cluster.databases);
        g->members.host.refused(g, text);
        return;
    }
    log_error("the keys are intact in %s/groups. To copy them out, start this node where the other "
              "cluster cannot reach it, for example on other ports",
              dir);
    log_error("to join the cluster without them, move the folders in %s/groups away and restart "
              "this node",
              dir);
    child_status(&g->child, "cannot join: its linearizable databases hold keys");
    child_give_up(&g->child, CHILD_EXIT_REFUSED,
                  "this node cannot join the cluster: it ran alone, and the keys in its "
                  "linearizable databases cannot be merged with the cluster's");
}

/* A node that has always been alone has no member to learn its record from. Replicas with keys have the id. */
static void recover_record(const struct gossipd *g, struct founding_saved *out)
{
    const struct member_ring *r = &g->members.ring;
    uint64_t id;

    if (!member_ring_is_standalone(r) || !member_in_ring(&g->members, &g->members.row[0].m.id) ||
        group_store_founding(g->conf.node.data_dir, &id) != 0)
        return;
    *out = (struct founding_saved){
        .stage = BOOTSTRAP_PUBLISHED,
        .record = {.id = id, .epoch = r->epoch, .databases = (uint8_t)g->conf.cluster.databases},
        .alone = {r->epoch, r->proposer}};
    int rc = founding_file_save(g->conf.node.data_dir, out);

    log_warn("recovered the founding record from the replicas in %s/groups%s",
             g->conf.node.data_dir, rc == 0 ? "" : ", but cannot save it");
}

void groups_open(struct gossipd *g)
{
    const struct group_bootstrap_host host = {
        .arg = g, .place = host_place, .start_job = host_start_job, .refuse = host_refuse};
    const char *dir = g->conf.node.data_dir;
    struct groups *s = calloc(1, sizeof *s);
    struct founding_saved saved;
    int rc = founding_file_load(dir, &saved);

    if (s == NULL || aside_open(&s->disk, g->loop) != 0)
        child_give_up(&g->child, 1, "start: out of file descriptors or memory");
    if (rc == -ERR_CORRUPT)
        log_error("%s/" FOUNDING_FILE " is damaged: this node will restore it", dir);
    else if (rc != 0 && rc != -ERR_NOTFOUND)
        child_give_up(&g->child, 1, "cannot read %s/" FOUNDING_FILE ": %s", dir, err_text(rc));
    if (rc != 0)
        recover_record(g, &saved);
    if (saved.stage != BOOTSTRAP_NONE && saved.record.databases != g->conf.cluster.databases)
        host_refuse(g, BOOTSTRAP_OTHER_DATABASES, &saved.record);
    group_bootstrap_init(&s->bootstrap, &g->members, &host, (uint8_t)g->conf.cluster.databases,
                         &saved, rand_id());
    g->groups = s;
}

void groups_close(struct gossipd *g)
{
    aside_close(&g->groups->disk);
    free(g->groups);
    g->groups = NULL;
}

/* ---- for operators ---- */

/* Write the names of the members that the bootstrap waits for, for this reason. Returns their number. */
static unsigned name_members(const struct gossipd *g, enum group_bootstrap_wait why, char *out,
                             size_t size)
{
    const struct member_ring *r = &g->members.ring;
    unsigned count = 0;
    size_t len = 0;

    for (uint16_t i = 0; i < r->count; i++) {
        const struct member_row *row = member_find(&g->members, &r->id[i]);

        if (group_bootstrap_waits_for(&g->groups->bootstrap, i) == why && ++count <= NAMED_MAX)
            len += (size_t)snprintf(out + len, size - len, "%s%s", count > 1 ? ", " : "",
                                    row != NULL ? row->m.name : "an unknown member");
    }
    if (count > NAMED_MAX)
        snprintf(out + len, size - len, " and %u more", count - NAMED_MAX);
    return count;
}

bool groups_describe(const struct gossipd *g, char *text, size_t size)
{
    static const char *const awaited[] = {[BOOTSTRAP_WAITS_DOWN] = "to come back or be removed",
                                          [BOOTSTRAP_WAITS_DATABASES] =
                                              "to use the same [cluster] databases as this node",
                                          [BOOTSTRAP_WAITS_ANSWER] = "to finish the next step"};
    char names[NAMED_MAX * (LIMIT_NAME + 24) + 32];

    if (group_bootstrap_id(&g->groups->bootstrap) != 0) {
        snprintf(text, size, "bootstrapped");
        return true;
    }
    if (group_bootstrap_is_lost(&g->groups->bootstrap)) {
        snprintf(text, size,
                 "all former members were removed at once, and may have held keys. Start one of "
                 "them, or see clockwise cluster force-recover");
        return false;
    }
    if (g->members.ring.datacenter.added && g->members.ring.founding.id == 0) {
        snprintf(text, size, "waiting for %s",
                 g->view.remote_datacenters > 0 ? "the first data centre"
                                                : "this data centre to join the cluster");
        return false;
    }
    for (unsigned why = BOOTSTRAP_WAITS_DOWN; why <= BOOTSTRAP_WAITS_ANSWER; why++) {
        if (name_members(g, (enum group_bootstrap_wait)why, names, sizeof names) > 0) {
            snprintf(text, size, "waiting for %s %s", names, awaited[why]);
            return false;
        }
    }
    snprintf(text, size, "waiting for %s",
             g->members.ring.epoch == 0 ? "a ring" : "this node to save the founding record");
    return false;
}

void groups_warnings(struct gossipd *g, warning_fn *each, void *arg)
{
    const struct group_bootstrap *f = &g->groups->bootstrap;
    const struct member_row *rival = member_find(&g->members, &f->rival);
    const char *dir = g->conf.node.data_dir;
    char text[WARNING_TEXT];

    if (rival != NULL) {
        snprintf(text, sizeof text,
                 "split brain: %s has bootstrapped other linearizable databases than this node. "
                 "Stop the nodes of one side, and move the folders in groups/ and " FOUNDING_FILE
                 " out of their data directories",
                 rival->m.name);
        each(arg, WARNING_SPLIT_BRAIN, text);
    }
    if (f->job_error == 0 || group_bootstrap_id(f) != 0)
        return;
    if (f->job_error == -ERR_EXISTS)
        snprintf(text, sizeof text,
                 "cannot bootstrap the linearizable databases: %s/groups holds keys, but no member "
                 "has their record. Restore the file " FOUNDING_FILE
                 ", or move the folders in groups/ away",
                 dir);
    else
        snprintf(text, sizeof text, "cannot bootstrap the linearizable databases in %s: %s", dir,
                 err_text(f->job_error));
    each(arg, WARNING_SETTINGS, text);
}

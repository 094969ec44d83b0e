/* The start check and the messages about a split brain. See split.h. */
#include "gossipd/node/split.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "conf/conf_secret.h"
#include "core/member/member_split.h"
#include "gossipd/node/gossipd.h"
#include "store/fs/file.h"
#include "store/fs/ring_file.h"

#include <stdio.h>
#include <stdlib.h>

static bool has_file(const struct gossipd *g, const char *name)
{
    char path[FILE_PATH];

    file_path(path, "%s/%s", g->conf.node.data_dir, name);
    return file_exists(path);
}

void split_configure(struct gossipd *g)
{
    g->members.conf.was_standalone = g->was_standalone;
    g->members.conf.join_only |= g->lost_ring && g->members.conf.seed_count <= 1;
}

/* The ring view of the last run may still be in the runtime directory. */
static bool has_had_peers(const char *runtime_dir)
{
    struct ring_view *view = malloc(sizeof *view);
    struct ring_seg seg = {};
    bool has = view != NULL && ring_seg_attach(&seg, runtime_dir) == 0 &&
               ring_seg_read(&seg, view) == 0 && ring_node_count(view) > 1;

    clock_follow(0); /* a reader follows the view's clock, but gossipd judges the clock itself */
    ring_seg_close(&seg);
    free(view);
    return has;
}

/* Other single nodes, such as test fixtures, start without a delay. */
static bool may_be_wiped_member(const struct gossipd *g)
{
    return g->members.ring.epoch == 0 && (conf_secret_is_shared(g->conf.cluster.secret) ||
                                          has_had_peers(g->conf.node.runtime_dir));
}

void split_begin(struct gossipd *g, bool first_start)
{
    g->was_standalone = has_file(g, RING_FILE_STANDALONE);
    /* antientropyd writes in-touch only while the ring has other members. */
    g->lost_ring = g->members.ring.epoch == 0 && has_file(g, "in-touch");
    g->stopped_before = has_file(g, RING_FILE_SPLIT_BRAIN);
    split_configure(g);
    if (first_start)
        member_split_begin_check(&g->members, g->stopped_before, clock_mono_us());
    if (may_be_wiped_member(g))
        member_split_await_members(&g->members, clock_mono_us());
    if (g->members.split.checking && g->members.ring.epoch == 0)
        log_notice("this node has no ring and no other seed, and may be a member that has lost its "
                   "disk: it listens for the other members before it starts a cluster of its own");
    child_status(&g->child, "checking that the seeds run this node's ring");
}

void split_continue(struct gossipd *g)
{
    char path[FILE_PATH];

    if (g->ready || g->members.split.checking)
        return;
    if (g->stopped_before) {
        file_path(path, "%s/" RING_FILE_SPLIT_BRAIN, g->conf.node.data_dir);
        remove(path); /* if this fails, the next start only repeats the longer check */
    }
    g->ready = true;
    g->save_again = false;
    gossipd_changed(g, true);
    child_ready(&g->child);
}

static void describe(const struct member_conflict *c, char *out, size_t size)
{
    char place[WARNING_PLACE];

    warnings_place(c->node.address, c->node.gossip_port, place);
    snprintf(out, size, "split brain: %s (%s) %s", c->node.name, place,
             c->ring_size == 0 ? "has this node's ID" : "runs a different ring");
}

/* The process is about to exit, so it may block. */
static void remember_stop(const struct gossipd *g, const char *cause)
{
    int rc = file_replace(g->conf.node.data_dir, RING_FILE_SPLIT_BRAIN, slice_str(cause));

    if (rc != 0)
        log_warn("cannot write %s/" RING_FILE_SPLIT_BRAIN ": %s", g->conf.node.data_dir,
                 err_text(rc));
}

_Noreturn void split_stop(struct gossipd *g)
{
    const struct member_conflict *c = g->members.split.cause;
    const char *dir = g->conf.node.data_dir;
    char cause[WARNING_TEXT] = "split brain: this node was stopped for one before, and not all of "
                               "its seeds have confirmed that it is over";

    if (c != NULL)
        describe(c, cause, sizeof cause);
    else if (!g->stopped_before)
        snprintf(cause, sizeof cause,
                 "possible split brain: this node ran alone, is not in its own seeds, and no seed "
                 "has answered");
    if (c == NULL)
        log_error("start the seeds before this node, or correct [cluster] seeds");
    if (member_ring_is_standalone(&g->members.ring)) {
        if (c != NULL)
            remember_stop(g, cause);
        log_error("this node ran alone, and its data cannot be merged with that of its seeds. The "
                  "data is intact in %s",
                  dir);
        log_error("to join the seeds, restart this node with an empty data directory, then run "
                  "clockwise cluster join. "
                  "If it holds no data, restart it as it is");
        log_error("to copy its keys out first, or to keep it separate, start it without seeds");
    } else if (c != NULL && c->ring_size == 0) {
        log_error("another live member has this node's ID: %s is a copy of its data directory. "
                  "Restart this node with an empty one",
                  dir);
    } else {
        log_error(
            "two clusters cannot be merged. Remove the other cluster's nodes from [cluster] seeds, "
            "and give each cluster its own name and secret");
    }
    child_status(&g->child, "%s", cause);
    child_give_up(&g->child, CHILD_EXIT_REFUSED, "%s", cause);
}

void split_warnings(struct gossipd *g, warning_fn *each, void *arg)
{
    const struct membership *m = &g->members;
    char cause[WARNING_TEXT / 2], text[WARNING_TEXT];

    for (unsigned i = 0; i < MEMBER_CONFLICTS; i++) {
        const struct member_conflict *c = member_split_conflict(m, i, clock_mono_us());

        if (c == NULL)
            continue;
        describe(c, cause, sizeof cause);
        snprintf(
            text, sizeof text, "%s. %s", cause,
            c->ring_size == 0
                ? "One data directory is a copy of the other: restart the copy with an empty one"
                : "The two rings share no data. Restart the nodes of one ring with empty data "
                  "directories, or give them their own cluster name and seeds");
        each(arg, WARNING_SPLIT_BRAIN, text);
    }
    if (m->ring.epoch != 0 || !g->lost_ring || m->conf.seed_count > 1)
        return;
    snprintf(text, sizeof text,
             "this node was a member of a cluster but has lost its saved ring: it waits for "
             "another member. "
             "Add one to [cluster] seeds. To run alone instead, delete %s/in-touch and restart",
             g->conf.node.data_dir);
    each(arg, WARNING_SEED, text);
}

/* Keeps the record of lost data: see data_loss_host.h. Runs in gossipd. */
#include "gossipd/node/data_loss_host.h"

#include "base/err.h"
#include "base/log.h"
#include "store/fs/data_loss.h"
#include "store/fs/file.h"

#define STEP_US 1000000u

static struct {
    struct loop_timer timer;
    struct aside aside;
    bool is_open;
    bool has_notice; /* that is not judged yet */
    bool has_loss;
    bool is_unsaved; /* the files may not say `has_loss` */
    struct log_limit error_log;

    /* The background thread reads these while it runs. */
    char data_dir[FILE_PATH];
    bool keeps_record;
} loss;

/* A node that is still joining has no copy. */
static bool has_one_copy(const struct ring_view *v)
{
    bool has_one_owner = true;

    for (uint32_t p = 0; p < 1u << v->q_bits; p++)
        has_one_owner &= v->owner[p] == v->self;
    return v->remote_datacenters == 0 && (v->n == 1 || has_one_owner);
}

static int save(void *unused)
{
    (void)unused;
    return data_loss_settle(loss.data_dir, loss.keeps_record);
}

static void on_saved(void *unused, int rc)
{
    (void)unused;
    loss.is_unsaved |= rc != 0;
    if (rc != 0)
        log_limited(&loss.error_log, LOG_ERROR, "cannot update the record of lost data in %s: %s",
                    loss.data_dir, err_text(rc));
}

static void judge(struct gossipd *g)
{
    const char *dir = g->conf.node.runtime_dir;
    /* In the reverse order of their causes, so that no signal is seen without an earlier one. */
    bool is_in_sync = data_loss_take_signal(dir, DATA_LOSS_IN_SYNC);
    bool is_unrepaired = data_loss_take_signal(dir, DATA_LOSS_UNREPAIRED);

    loss.has_notice |= data_loss_take_signal(dir, DATA_LOSS_NOTICE);
    if (!loss.has_notice)
        return;
    bool is_used = g->conf.cluster.db0_mode != CONF_DB0_LINEARIZABLE;
    bool is_lost = is_used && (is_unrepaired || has_one_copy(&g->view));

    if (is_used && !is_lost && !is_in_sync)
        return;
    loss.has_notice = false;
    loss.is_unsaved = true;
    loss.has_loss |= is_lost;
}

static void step(struct gossipd *g)
{
    if (g->view.epoch != 0)
        judge(g);
    if (!loss.is_unsaved || loss.aside.busy)
        return;
    if (!loss.is_open)
        loss.is_open = aside_open(&loss.aside, g->loop) == 0;
    loss.keeps_record = loss.has_loss;
    loss.is_unsaved = !loss.is_open || aside_run(&loss.aside, save, on_saved, NULL) != 0;
}

static void on_timer(void *arg)
{
    struct gossipd *g = arg;

    step(g);
    loop_arm(g->loop, &loss.timer, loop_now_us(g->loop) + STEP_US, on_timer, g);
}

void data_loss_host_start(struct gossipd *g)
{
    file_path(loss.data_dir, "%s", g->conf.node.data_dir);
    /* A signal may be left from another data directory. A worker writes the notice first, so none is missed. */
    (void)data_loss_take_signal(g->conf.node.runtime_dir, DATA_LOSS_NOTICE);
    loss.has_notice = data_loss_has_notice(loss.data_dir);
    loss.has_loss = data_loss_has_record(loss.data_dir);
    on_timer(g);
}

void data_loss_host_close(struct gossipd *g)
{
    loop_disarm(g->loop, &loss.timer);
    if (loss.is_open)
        aside_close(&loss.aside);
}

bool data_loss_host_has_loss(struct gossipd *g)
{
    step(g);
    return loss.has_loss;
}

int data_loss_host_accept(struct gossipd *g)
{
    if (data_loss_host_has_loss(g)) {
        log_notice("an administrator has accepted the loss of data in database 0");
        loss.has_loss = false;
        loss.is_unsaved = true;
        step(g);
    }
    return loss.is_unsaved || loss.aside.busy ? -ERR_AGAIN : 0;
}

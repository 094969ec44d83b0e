/* clockwise-committer: the only writer of the node's commit log (store/committer.h). This thread only answers the supervisor. */
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "conf/conf.h"
#include "ipc/child.h"
#include "shm/segment.h"
#include "store/committer.h"

enum {
    RING_MAX = 64 << 20,
    OVERLAPS = 64,
    IDLE_US = 10000000,
    TIMEOUT_US = 1000000,
    LEAVE_US = 1000000
};

static struct child child;
static struct conf conf;

static bool on_reload(void *arg, char why[CHILD_WHY])
{
    static struct conf fresh;

    (void)arg;
    if (conf_load(&fresh, child.config, why) != 0)
        return false;
    log_setup(child.process_name, (enum log_level)conf_log_level(&fresh));
    return true;
}

int main(int argc, char **argv)
{
    static const struct child_ops ops = {.reload = on_reload};
    struct committer *committer;
    char error[CONF_ERROR];
    void *area = NULL;

    child_start(&child, "committer", false, argc, argv);
    if (conf_load(&conf, child.config, error) != 0)
        child_give_up(&child, 1, "configuration: %s", error);
    log_setup(child.process_name, (enum log_level)conf_log_level(&conf));
    struct loop *loop = loop_new();
    uint32_t workers = conf.node.workers;
    int err = segment_map_common(conf.node.runtime_dir, COMMIT_AREA_NAME,
                                 commit_area_bytes(workers), &area);
    /* A larger ring needs fewer checkpoints, but each member reads it after a crash. */
    uint64_t capacity =
        min_u64(conf.storage.segment_size_bytes, RING_MAX / 4 * min_u64(workers, 4));
    const struct committer_conf settings = {conf.node.data_dir, area,    workers,   capacity,
                                            OVERLAPS,           IDLE_US, TIMEOUT_US};

    if (err != 0)
        child_give_up(&child, 1, "cannot map %s/" COMMIT_AREA_NAME ": %s", conf.node.runtime_dir,
                      err_text(err));
    if (loop == NULL || committer_start(&committer, &settings) != 0)
        child_give_up(&child, 1, "cannot start: out of file descriptors, threads or memory");
    child_attach(&child, loop, &ops, NULL);
    child_ready(&child);
    loop_run(loop);
    committer_stop(committer, LEAVE_US);
    return 0;
}

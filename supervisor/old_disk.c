/* Renews the replicas of a running node. See old_disk.h. */
#include "supervisor/old_disk.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "ipc/child.h"
#include "store/fs/touch.h"
#include "supervisor/process.h"
#include "supervisor/rolled_back.h"
#include "supervisor/stages.h"

#include <signal.h>

static bool takes_part(const struct process *p)
{
    return p->role->stage <= p->node->stage &&
           (p->role == role_at(ROLE_GOSSIPD) || p->role == role_at(ROLE_WORKER) ||
            p->role == role_at(ROLE_ANTIENTROPYD));
}

/* A drain would acknowledge more writes under the old IDs. */
static void kill_replicas(struct node *n)
{
    n->renews_replicas = true;
    for (struct process *p = n->processes; p < n->processes + n->process_count; p++)
        if (takes_part(p)) {
            loop_disarm(n->loop, &p->timer);
            process_signal(p, SIGKILL);
        }
}

static void renew_replicas(struct node *n)
{
    const char *dir = n->conf.node.data_dir;
    int rc = store_touch_save(dir, TOUCH_REVERTED, clock_wall_ms());

    rc = rc != 0 ? rc : rolled_back_write_marks(dir);
    n->renews_replicas = false;
    if (rc != 0) {
        log_error("cannot mark %s as rolled back: %s; stopping the node", dir, err_text(rc));
        n->exit_status = 1;
        stages_stop(n);
        return;
    }
    log_warn("%s is marked as rolled back: its replicas take new IDs, and catch up with the others",
             dir);
    for (struct process *p = n->processes; p < n->processes + n->process_count; p++)
        if (takes_part(p))
            process_start(p);
}

bool old_disk_process_died(struct process *p, int exited)
{
    struct node *n = p->node;
    bool any_runs = false;

    if (exited == CHILD_EXIT_OLD_DISK && p->role == role_at(ROLE_GOSSIPD))
        kill_replicas(n);
    if (!n->renews_replicas || !takes_part(p))
        return false;
    for (const struct process *other = n->processes; other < n->processes + n->process_count;
         other++)
        any_runs |= takes_part(other) && other->pid != 0;
    if (!any_runs)
        renew_replicas(n);
    return true;
}

/* A reload and its result. Runs in the supervisor.
 *
 * The supervisor adopts the configuration first. If it cannot, nothing changes. Otherwise it sends RELOAD to
 * every process, and the reload ends when all that were ready have answered or died. The first failure is the
 * result. It stays in node.seg, for health reports, until a later reload succeeds. */
#ifndef CLOCKWISE_SUPERVISOR_RELOAD_H
#define CLOCKWISE_SUPERVISOR_RELOAD_H

#include "conf/conf.h"
#include "ipc/channel.h"
#include "ipc/loop.h"
#include "shm/node_seg.h"

#define RELOAD_CALLERS 16

struct node;
struct process;

/* Read the configuration again and write the effective file, or change nothing. Returns the number of
 * changed keys, or a negated enum err with a reason. */
typedef int reload_adopt_fn(char error[CONF_ERROR]);

struct reload {
    reload_adopt_fn *adopt;
    uint64_t number;  /* of the newest reload; the token of its messages */
    bool running;     /* it waits for answers */
    bool failed;      /* the newest reload has, so far */
    bool is_deferred; /* it begins when the node has restarted its processes */
    int changes;
    char error[NODE_SEG_ERROR]; /* empty once a reload has succeeded */
    struct loop_watch listener;
    unsigned caller_count;
    int callers[RELOAD_CALLERS]; /* connections of `clockwised --reload` that wait for the result */
};

/* Listen for `clockwised --reload`. A failure is only logged, because SIGHUP still works. */
void reload_open(struct node *n, reload_adopt_fn *adopt);

/* Begin a reload. It takes the place of one that is running, and inherits its callers. */
void reload_begin(struct node *n);

void reload_answered(struct process *p, const struct channel_msg *answer);
void reload_process_died(struct process *p);

#endif

/* A pinned worker leaves its CPU while it has to share it. Where a client or any other busy program runs there too, the
 * worker would wait for that CPU while others are idle, and with it every client that wants one of its keys. So all of
 * its threads may then run wherever the supervisor may, and come back when it has been calm for a while. They stay on the
 * NUMA node of that CPU, which has their memory, if the supervisor may use another CPU there. */
#ifndef CLOCKWISE_WORKERS_ROAM_H
#define CLOCKWISE_WORKERS_ROAM_H

#include <stdint.h>
#include <sys/types.h>

#define ROAM_PERCENT 25u       /* of its time, waited for a CPU: crowded */
#define ROAM_CALM_US 10000000u /* after the last crowded time, until it comes back */

/* Zero bytes: it has not left. */
struct roam {
    int home;          /* the CPU that it has left */
    bool was_crowded;  /* at the last look */
    uint64_t until_us; /* when it comes back; 0: it has not left */
};

/* The loop has waited for so much of the time since the last call, some 100 ms ago. Two crowded times in a row make it
 * leave; one may be a passer-by. A process that is not pinned is left as it is. Blocks as cpus_all_stay() does, when it
 * leaves or comes back. */
void roam_look(struct roam *r, pid_t supervisor, uint64_t waited_percent, uint64_t now_us);

bool roam_is_away(const struct roam *r);

#endif

/* Start one child program, or move the supervisor to the background. */
#ifndef CLOCKWISE_SUPERVISOR_SPAWN_H
#define CLOCKWISE_SUPERVISOR_SPAWN_H

#include <stddef.h>
#include <sys/types.h>

struct spawn {
    const char *program; /* absolute path; also argv[0] */
    char *const *argv;   /* ends with NULL */
    int panic_fd;        /* where a failed exec is reported; one of fds */
    const int *fds;      /* stay open across exec; everything else is close-on-exec */
    size_t fd_count;
    int cpu;       /* run on this one; -1: on all that this process may use */
    int oom_score; /* added to ours */
};

/* Fork and execute. The child dies with its parent. 0 with *pid, or -ERR_LIMIT. A program that
 * cannot be executed is reported through panic_fd and exits with 127. */
int spawn_start(const struct spawn *s, pid_t *pid);

/* Continue in a child with a session of its own. The parent exits: with 0 once the child calls spawn_release_parent(), and
 * otherwise with the child's status. */
void spawn_daemonize(void);
void spawn_release_parent(void);

/* Append the output of this process and its later children to a file. 0, or -ERR_* after logging the reason. */
int spawn_redirect_output(const char *path);

#endif

/* Starts the migration of an old data directory, and waits for it. See migration.h. */
#include "supervisor/migration.h"

#include "base/buf.h"
#include "base/err.h"
#include "base/paths.h"
#include "store/fs/protocol_file.h"
#include "store/fs/ring_file.h"
#include "supervisor/spawn.h"

#include <signal.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

static bool may_be_old(const char *dir)
{
    struct protocol_record record;
    char ring[FILE_PATH];

    file_path(ring, "%s/" RING_FILE, dir);
    return protocol_file_load(dir, &record) == 0 ? record.state.in_force < PROTOCOL_OLDEST
                                                 : file_exists(ring);
}

/* Returns the exit status, or -1. */
static int run_gossipd(const struct node *n, int config_fd)
{
    char program[CONF_PATH + 64], config[32], socket[16];
    char *const argv[] = {program, "--migrate", config, socket, NULL};
    const int fds[] = {config_fd, n->listeners.gossip_udp};
    const struct spawn s = {.program = program,
                            .argv = argv,
                            .panic_fd = STDERR_FILENO,
                            .fds = fds,
                            .fd_count = 2,
                            .cpu = -1};
    int status;
    pid_t pid;

    snprintf(program, sizeof program, "%s/%s", n->program_dir, role_at(ROLE_GOSSIPD)->program);
    snprintf(config, sizeof config, "/proc/self/fd/%d", config_fd);
    snprintf(socket, sizeof socket, "%d", n->listeners.gossip_udp);
    signal(SIGCHLD, SIG_DFL); /* waitpid() fails if the caller left it ignored */
    return spawn_start(&s, &pid) == 0 && waitpid(pid, &status, 0) == pid && WIFEXITED(status)
               ? WEXITSTATUS(status)
               : -1;
}

int migration_run(const struct node *n, char *error, size_t error_size)
{
    struct buf text = {0};
    int status = -1;

    if (!may_be_old(n->conf.node.data_dir))
        return 0;
    /* effective.conf does not exist yet: the runtime directory is locked only after the data directory has been written. */
    int fd = memfd_create("effective.conf", MFD_CLOEXEC);

    if (fd >= 0 && conf_print(&n->conf, &text) == 0 && paths_write_all(fd, buf_slice(&text)) == 0)
        status = run_gossipd(n, fd);
    if (fd >= 0)
        close(fd);
    buf_free(&text);
    if (status == 0)
        return 0;
    snprintf(error, error_size, "this node cannot start, because %s was not migrated",
             n->conf.node.data_dir);
    return status == CONF_EXIT ? -ERR_VERSION : -ERR_IO;
}

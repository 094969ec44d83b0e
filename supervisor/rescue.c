/* Finds a running node on this host, and stores a rescue password for it. See rescue.h. */
#include "supervisor/rescue.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/number.h"
#include "base/paths.h"
#include "base/rand.h"
#include "conf/conf.h"
#include "shm/node_seg.h"
#include "shm/rescue_file.h"
#include "supervisor/runtime_space.h"

#include <errno.h>
#include <glob.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

/* clockwised@NAME.service has the runtime directory NAME below this one. Only the unit's environment says so. */
#define SYSTEMD_RUNTIME "/run/clockwise"

#define RANDOM_BYTES 16

struct search {
    const char *config_file; /* only a node that runs with this file matches; NULL: any does */
    struct conf_flags *flags;
    uint32_t matches;
    char dir[PATHS_MAX]; /* of the last match */
    struct node_view view;
    char denied[PATHS_MAX]; /* a directory that this user may not read, or "" */
};

/* The supervisor holds the lock for as long as it lives. */
static bool is_running(struct search *s, const char *dir)
{
    char path[PATH_MAX];

    snprintf(path, sizeof path, "%s/lock", dir);
    int fd = open(path, O_RDONLY | O_NONBLOCK | O_NOFOLLOW | O_CLOEXEC);

    if (fd < 0) {
        if (errno == EACCES)
            snprintf(s->denied, sizeof s->denied, "%s", dir);
        return false;
    }
    bool locked = flock(fd, LOCK_SH | LOCK_NB) != 0 && errno == EWOULDBLOCK;

    close(fd);
    return locked;
}

static bool uses_file(const struct node_view *view, const char *config_file)
{
    char path[PATH_MAX];
    struct stat theirs, ours;

    if (view->config_file[0] == '/')
        snprintf(path, sizeof path, "%s", view->config_file);
    else
        snprintf(path, sizeof path, "/proc/%d/cwd/%s", (int)view->supervisor_pid,
                 view->config_file);
    return stat(path, &theirs) == 0 && stat(config_file, &ours) == 0 &&
           theirs.st_dev == ours.st_dev && theirs.st_ino == ours.st_ino;
}

static void examine(struct search *s, const char *dir)
{
    static struct node_view view;
    struct node_seg seg = {0};

    if (strlen(dir) >= PATHS_MAX || !is_running(s, dir) || node_seg_attach(&seg, dir) != 0)
        return;
    int rc = node_seg_read(&seg, &view);

    segment_close(&seg.segment);
    if (rc != 0 || (s->config_file != NULL && !uses_file(&view, s->config_file)))
        return;
    s->matches++;
    s->view = view;
    snprintf(s->dir, sizeof s->dir, "%s", dir);
}

static void examine_all(struct search *s, const char *pattern)
{
    glob_t found = {0};

    (void)glob(pattern, GLOB_ONLYDIR, NULL, &found);
    for (size_t i = 0; i < found.gl_pathc; i++)
        examine(s, found.gl_pathv[i]);
    globfree(&found);
}

/* `conf_error` is set if the file could not be parsed far enough to tell whether it has a runtime_dir. */
static void search_host(struct search *s, char conf_error[CONF_ERROR])
{
    static struct conf conf;
    char dir[PATHS_MAX], pattern[PATH_MAX];

    /* The checks may fail, because this process lacks the node's secrets. The keys are parsed before them. */
    (void)conf_load_user(&conf, s->config_file, s->flags, NULL, conf_error);
    if (conf.node.runtime_dir[0] != 0)
        conf_error[0] = 0;
    if ((conf.flags_only || conf.line[CONF_node_runtime_dir] != 0) &&
        conf.node.runtime_dir[0] != 0) {
        runtime_space_choose(&conf);
        s->config_file = NULL;
        examine(s, conf.node.runtime_dir);
        runtime_space_spare(&conf, dir);
        if (s->matches == 0)
            examine(s, dir);
        return;
    }
    if (paths_runtime_default(dir, sizeof dir) == 0) {
        examine(s, dir);
        snprintf(pattern, sizeof pattern, "%s/*", dir);
        if (s->matches == 0)
            examine_all(s, pattern);
    }
    if (s->matches == 0 && getenv("RUNTIME_DIRECTORY") == NULL)
        examine_all(s, SYSTEMD_RUNTIME "/*");
    snprintf(pattern, sizeof pattern, PATHS_RUNTIME_SPARE, (unsigned)getuid(), PATHS_ANY_HASH);
    if (s->matches == 0 && getenv("RUNTIME_DIRECTORY") == NULL)
        examine_all(s, pattern);
}

static bool find_node(struct search *s)
{
    char conf_error[CONF_ERROR];
    const char *file = s->config_file;

    search_host(s, conf_error);
    if (s->matches == 1)
        return true;
    if (conf_error[0] != 0)
        fprintf(stderr, "%s\n", conf_error);
    if (s->matches > 1)
        fprintf(stderr, "clockwised: several nodes run on this host: select one with -c FILE or "
                        "--dir DIR, or set RUNTIME_DIRECTORY to its runtime directory\n");
    else if (s->denied[0] != 0)
        fprintf(stderr, "clockwised: cannot read %s: run this as root or as the node's user\n",
                s->denied);
    else
        fprintf(stderr,
                "clockwised: found no running node%s%s: start it first. If it runs, set "
                "RUNTIME_DIRECTORY to its runtime directory, and give only --rescue\n",
                file != NULL ? " for " : "", file != NULL ? file : "");
    return false;
}

static void print_advice(const struct node_view *view)
{
    fprintf(stderr,
            "This password logs in with all rights, only at node %s (%s, port %u).\n"
            "It is valid for %d minutes, until the node restarts, or until the next --rescue.\n"
            "Give it without a user name, in CLOCKWISE_PASSWORD for clockwise, or in\n"
            "REDISCLI_AUTH for redis-cli. Then:\n"
            "  1. Run clockwise health. If the majority is lost for good, run\n"
            "     clockwise cluster force-recover.\n"
            "  2. Repair a user, for example in redis-cli:\n"
            "     ACL SETUSER default reset on >NEW-PASSWORD ~* &* +@all\n",
            view->name, view->address, view->port, RESCUE_MINUTES);
}

int rescue_issue(const char *config_file, struct conf_flags *flags)
{
    static struct search search;
    uint8_t random[RANDOM_BYTES];
    char password[sizeof RESCUE_PREFIX + 2 * sizeof random] = RESCUE_PREFIX;
    struct rescue_file file = {.expires_us = clock_mono_us() + RESCUE_LIFETIME_US};

    search.config_file = config_file;
    search.flags = flags;
    if (!find_node(&search))
        return 1;
    rand_bytes(random, sizeof random);
    number_format_hex(slice_of(random, sizeof random), password + strlen(RESCUE_PREFIX));
    mac_sha256(slice_str(password), file.sha256);
    int rc = rescue_file_write(search.dir, &file);

    if (rc != 0) {
        fprintf(stderr, "clockwised: cannot write %s/" RESCUE_FILE ": %s\n", search.dir,
                err_text(rc));
        return 1;
    }
    if (puts(password) < 0 || fflush(stdout) != 0) {
        fprintf(stderr, "clockwised: cannot print the password: %s\n", strerror(errno));
        return 1;
    }
    print_advice(&search.view);
    return 0;
}

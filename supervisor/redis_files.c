/* Finds the files of Redis and Valkey. See redis_files.h. */
#include "supervisor/redis_files.h"

#include "base/log.h"
#include "base/shell.h"
#include "conf/value.h"
#include "store/fs/file.h"

#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* Redis's own choice comes first, then the latest change. */
enum rank { RANK_NONE, RANK_OTHER_NAME, RANK_NAMED, RANK_SELECTED };

struct search {
    const struct conf_flags *flags;
    char path[FILE_PATH]; /* of the best find */
    enum rank rank;
    time_t changed;
};

static bool is_name(const char *name, const char *given, const char *otherwise)
{
    return strcmp(name, given[0] != 0 ? given : otherwise) == 0;
}

static enum rank rank_name(const struct conf_flags *f, const char *name)
{
    bool is_rdb = is_name(name, conf_flags_get(f, CONF_FLAGS_DBFILENAME), "dump.rdb");

    if (!is_rdb && !is_name(name, conf_flags_get(f, CONF_FLAGS_APPENDFILENAME), "appendonly.aof") &&
        !is_name(name, conf_flags_get(f, CONF_FLAGS_APPENDDIRNAME), "appendonlydir"))
        return RANK_OTHER_NAME;
    return conf_parse_bool(conf_flags_get(f, CONF_FLAGS_APPENDONLY)) == !is_rdb ? RANK_SELECTED
                                                                                : RANK_NAMED;
}

/* A redis.conf, which the node may never see, can give a file any name. Redis's user may be the only one who can read it. */
static bool looks_like_redis(const char *path)
{
    static const char *const starts[] = {"REDIS0", "VALKEY0", "*2\r\n$6\r\nSELECT\r\n", "#TS:"};
    char head[32] = "";
    int fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);

    if (fd < 0)
        return fnmatch("*.rdb", path, 0) == 0 || fnmatch("*.aof", path, 0) == 0;
    bool found = false, has_read = read(fd, head, sizeof head - 1) > 0;

    close(fd);
    for (size_t i = 0; has_read && i < sizeof starts / sizeof *starts; i++)
        found |= strncmp(head, starts[i], strlen(starts[i])) == 0;
    return found;
}

/* Is it an appendonlydir? If so, *changed gets the time of its last write. */
static bool has_parts(const char *path, bool is_named, time_t *changed)
{
    struct file_list list = {0};
    struct stat st;
    bool found = false;

    file_path(list.folder, "%s", path);
    while (file_list_next(&list))
        if (fnmatch("*.base.rdb", list.name, 0) == 0 || fnmatch("*.*.aof", list.name, 0) == 0) {
            if (stat(list.path, &st) == 0 && (!found || st.st_mtime > *changed))
                *changed = st.st_mtime;
            found = true;
        }
    return found || (is_named && list.err != 0);
}

static void search_folder(struct search *s, const char *folder, enum rank lowest)
{
    struct file_list list = {0};
    char real[PATH_MAX];
    struct stat st;

    /* Two more names must fit. */
    if (realpath(folder, real) == NULL || strlen(real) >= FILE_PATH - 2 * (NAME_MAX + 1))
        return;
    file_path(list.folder, "%s", real);
    while (file_list_next(&list)) {
        enum rank rank = rank_name(s->flags, list.name);
        bool is_named = rank >= RANK_NAMED;

        if (rank < lowest || stat(list.path, &st) != 0 ||
            (!is_named && fnmatch("temp-*", list.name, 0) == 0))
            continue;
        bool holds_data = S_ISDIR(st.st_mode) ? has_parts(list.path, is_named, &st.st_mtime)
                                              : S_ISREG(st.st_mode) && st.st_size > 0 &&
                                                    (is_named || looks_like_redis(list.path));

        if (holds_data && (rank > s->rank || (rank == s->rank && st.st_mtime > s->changed))) {
            file_path(s->path, "%s", list.path);
            s->rank = rank;
            s->changed = st.st_mtime;
        }
    }
}

static void print_steps(const struct conf *c, const char *path)
{
    const char *host = c->listen.at[0];
    bool is_local = c->node.port == 0 || conf_address_wildcard(host);
    bool is_one_redis = c->cluster.db0_mode == CONF_DB0_LINEARIZABLE;

    fprintf(stderr,
            "%s holds data of Redis. A node does not load it, and would serve an empty database.\n"
            "To import it, stop the clients, and start the node once with --ignore-redis-files%s. "
            "Then run this as a user who may read it:\n"
            "    clockwise -h %s -p %u import %s %s\n",
            path, c->node.port == 0 ? " --port 7379" : "", is_local ? "127.0.0.1" : host,
            c->node.port ?: CONF_DEFAULT_PORT, SHELL_QUOTED(path),
            is_one_redis ? "--all-databases" : "--db 1");
    if (!is_one_redis)
        fprintf(stderr, "That copies Redis's database 0 to database 1. To keep the numbers, start "
                        "with --profile redis, and import with --all-databases instead.\n");
    fprintf(stderr, "The node keeps its data in %s. To start it empty, move Redis's files away.\n",
            c->node.data_dir);
}

int redis_files_check(const struct conf *c, const struct conf_flags *flags, bool searches_cwd,
                      bool ignore)
{
    const char *volume = getenv("CLOCKWISE_REDIS_DIR") ?: "";
    struct search s = {.flags = flags};
    char id_path[FILE_PATH];

    file_path(id_path, "%s/node-id", c->node.data_dir);
    bool refuses = !ignore && !file_exists(id_path);

    search_folder(&s, c->node.data_dir, RANK_OTHER_NAME);
    search_folder(&s, volume, RANK_OTHER_NAME);
    if (searches_cwd)
        search_folder(&s, ".", RANK_NAMED);
    if (refuses && s.rank != RANK_NONE) {
        print_steps(c, s.path);
        return CONF_EXIT;
    }
    if (refuses && access(volume, R_OK | X_OK) != 0 && errno == EACCES) {
        fprintf(stderr,
                "%s may hold data of Redis, but user %u cannot read it: make it readable, or start "
                "an empty node with --ignore-redis-files\n",
                volume, (unsigned)getuid());
        return CONF_EXIT;
    }
    if (s.rank != RANK_NONE)
        log_notice("%s holds data of Redis, which only clockwise import loads", s.path);
    return 0;
}

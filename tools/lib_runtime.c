/* Finds the runtime directory of the node on this host. Runs in tools. */
#include "tools/lib_runtime.h"

#include "base/paths.h"

#include <errno.h>
#include <glob.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

/* A user's instances are below the default directory, the system's below SYSTEMD_RUNTIME. */
bool runtime_find_node(const char *program, char dir[SEGMENT_PATH_MAX])
{
    const char *const parents[] = {dir, SYSTEMD_RUNTIME};
    char path[SEGMENT_PATH_MAX + 16];
    glob_t found = {0};

    snprintf(path, sizeof path, "%s/node.seg", dir);
    if (access(path, F_OK) == 0 || errno == EACCES)
        return true;
    for (size_t i = 0; i < 2 && found.gl_pathc == 0; i++) {
        globfree(&found);
        snprintf(path, sizeof path, "%s/*/", parents[i]);
        (void)glob(path, 0, NULL, &found);
    }
    if (found.gl_pathc == 0) {
        globfree(&found);
        snprintf(path, sizeof path, PATHS_RUNTIME_SPARE "/", (unsigned)getuid(), PATHS_ANY_HASH);
        (void)glob(path, 0, NULL, &found);
    }
    if (found.gl_pathc == 1) {
        snprintf(dir, SEGMENT_PATH_MAX, "%.*s", (int)strlen(found.gl_pathv[0]) - 1,
                 found.gl_pathv[0]);
    } else if (found.gl_pathc > 1) {
        fprintf(stderr, "%s: found several nodes; pass one of these directories:\n", program);
        for (size_t i = 0; i < found.gl_pathc; i++)
            fprintf(stderr, "  %s\n", found.gl_pathv[i]);
    }
    bool unambiguous = found.gl_pathc <= 1;
    globfree(&found);
    return unambiguous;
}

const char *runtime_why_unreadable(const char *dir)
{
    return access(dir, R_OK | X_OK) != 0 && errno == EACCES
               ? "permission denied; run this as root or as the node's user"
               : "no such directory; pass the node's runtime_dir";
}

/* Settings on the command line or in a redis.conf: every key of conf.def, and Redis's names for them. Used by the supervisor. */
#ifndef CLOCKWISE_CONF_CONF_FLAGS_H
#define CLOCKWISE_CONF_CONF_FLAGS_H

#include "conf/conf.h"

#include <getopt.h>

/* The settings of Redis that have no key here. Their slots follow those of the keys. */
#define CONF_FLAGS_OTHER_NAMES                                                                     \
    "dbfilename|appendfilename|appenddirname|appendonly|logfile|pidfile|daemonize|include|"        \
    "maxmemory|maxmemory-policy"
enum {
    CONF_FLAGS_DBFILENAME = CONF_KEYS,
    CONF_FLAGS_APPENDFILENAME,
    CONF_FLAGS_APPENDDIRNAME,
    CONF_FLAGS_APPENDONLY,
    CONF_FLAGS_LOGFILE,
    CONF_FLAGS_PIDFILE,
    CONF_FLAGS_DAEMONIZE,
    CONF_FLAGS_INCLUDE,
    CONF_FLAGS_MAXMEMORY,
    CONF_FLAGS_POLICY,
    CONF_FLAGS_SLOTS
};

/* Where a setting comes from. All zero: from the command line. */
struct conf_source {
    char place[CONF_PATH]; /* "FILE:LINE: " */
    uint16_t line;         /* for conf.line */
};

/* All zero at first. It owns its strings for the life of the process, because each reload applies them again. */
struct conf_flags {
    char *value[CONF_FLAGS_SLOTS];           /* NULL: not given */
    char name[CONF_FLAGS_SLOTS][LIMIT_NAME]; /* as typed, for errors */
    struct conf_source source[CONF_FLAGS_SLOTS];
    unsigned count; /* on the command line, with those that have no effect */
    char random_secret[CONF_SECRET];
    char *file_dir; /* the latest `dir` of the files, even if a flag overrides it; or NULL */
};

/* Empty if it is not given. Valid until the configuration is loaded again. */
static inline const char *conf_flags_get(const struct conf_flags *f, unsigned slot)
{
    return f->value[slot] ?: "";
}

/* Move the settings from argv to *f, and leave the program's `own` options for getopt_long(). It overwrites secrets
 * in argv, and logs a note for each flag without effect. 0, or -ERR_INVAL with an error that repeats no value. */
int conf_flags_take(struct conf_flags *f, int *argc, char **argv, const struct option *own,
                    char error[CONF_ERROR]);

/* Take a flag's name and value from a line of a file. A value from the command line stays. Returns 0, -ERR_NOTFOUND if the
 * setting has no effect, or -ERR_INVAL with an error. */
int conf_flags_take_line(struct conf_flags *f, char *line, const struct conf_source *source,
                         char error[CONF_ERROR]);

/* Call it after the last line. As in Redis, the relative paths of files start at the last `dir`. 0, or -ERR_INVAL with an error. */
[[nodiscard]] int conf_flags_resolve_paths(struct conf_flags *f, char error[CONF_ERROR]);

/* conf_directives.c: replace the settings of files with those of `text` and of --include. `text` is empty, or the content of the
 * redis.conf at `path`, and is freed. 0, or -ERR_INVAL with "file:line: reason". Blocks. */
int conf_flags_read(struct conf_flags *f, const char *path, struct buf *text,
                    char error[CONF_ERROR]);

/* Add --maxmemory and --maxmemory-policy to the section of each linearizable database. Databases from 1 on are left out if their
 * section has one of the two. Call it once db0_mode is resolved. */
void conf_flags_declare(const struct conf_flags *f, struct conf *c);

/* Set the keys, over those of the file. 0, or -ERR_INVAL with "--flag: reason". */
int conf_flags_apply(const struct conf_flags *f, struct conf *c, char error[CONF_ERROR]);

#endif

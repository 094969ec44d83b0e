/* Settings on the command line: every key of conf.def, and Redis's names for them. Used by the supervisor. */
#ifndef CLOCKWISE_CONF_CONF_FLAGS_H
#define CLOCKWISE_CONF_CONF_FLAGS_H

#include "conf/conf.h"

#include <getopt.h>

/* The flags that tell which files Redis would load. */
#define CONF_FLAGS_REDIS_NAMES "dbfilename|appendfilename|appenddirname|appendonly"
enum {
    CONF_FLAGS_DBFILENAME,
    CONF_FLAGS_APPENDFILENAME,
    CONF_FLAGS_APPENDDIRNAME,
    CONF_FLAGS_APPENDONLY,
    CONF_FLAGS_REDIS
};

/* All zero at first. It owns its strings for the life of the process, because each reload applies them again. */
struct conf_flags {
    char *value[CONF_KEYS];           /* NULL: not given */
    char name[CONF_KEYS][LIMIT_NAME]; /* as typed, for errors */
    unsigned count;                   /* with those that have no effect */
    char random_secret[CONF_SECRET];
    char logfile[CONF_VALUE], pidfile[CONF_VALUE]; /* empty: none */
    char redis[CONF_FLAGS_REDIS][CONF_VALUE];      /* empty: not given */
    bool daemonize;
};

/* Move the settings from argv to *f, and leave the program's `own` options for getopt_long(). It overwrites secrets
 * in argv, and logs a note for each flag without effect. 0, or -ERR_INVAL with an error that repeats no value. */
int conf_flags_take(struct conf_flags *f, int *argc, char **argv, const struct option *own,
                    char error[CONF_ERROR]);

/* Set the keys, over those of the file. 0, or -ERR_INVAL with "--flag: reason". */
int conf_flags_apply(const struct conf_flags *f, struct conf *c, char error[CONF_ERROR]);

#endif

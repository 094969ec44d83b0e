/* What the directives of a redis.conf or valkey.conf mean here. */
#ifndef CLOCKWISE_CONF_CONF_REDIS_H
#define CLOCKWISE_CONF_CONF_REDIS_H

#include "conf/conf.h"

#include <stdio.h>

/* A file without any setting has Redis's format if it is named redis.conf or valkey.conf. */
bool conf_redis_has_format(const char *path, const char *text);

/* If the file has Redis's format, print one line that says so after `error` (or NULL), and then a configuration with its settings. Comments name
 * those that have no key here. No password is printed. Otherwise print nothing and return false. Blocks. */
bool conf_redis_advise(const char *path, const char *error, FILE *out);

/* The names of Redis's directives. */
struct conf_nearest;
bool conf_redis_knows(const char *name);
void conf_redis_offer_names(struct conf_nearest *nearest);

/* Return the key for a known name on the command line, and convert its value of so many words in place. `key` is our key of that name, or negative.
 * -ERR_NOTFOUND: the flag has no
 * effect, and `error` has a remark. -ERR_INVAL with an error: Redis would refuse the value, or it would be unsafe to ignore the flag. */
int conf_redis_flag(const char *name, int key, char value[CONF_VALUE], unsigned words,
                    char error[CONF_ERROR]);

#endif

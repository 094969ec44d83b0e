/* Advice for a user who gives a redis.conf or valkey.conf as the configuration. */
#ifndef CLOCKWISE_CONF_CONF_REDIS_H
#define CLOCKWISE_CONF_CONF_REDIS_H

#include <stdbool.h>
#include <stdio.h>

/* If the file has Redis's format, print one line that says so, and then a configuration with its settings. Comments name
 * those that have no key here. No password is printed. Otherwise print nothing and return false. Blocks. */
bool conf_redis_advise(const char *path, FILE *out);

#endif

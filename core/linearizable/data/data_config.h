/* The settings that a database keeps in its state row (struct data_config), as text and in a backup. Pure. */
#ifndef CLOCKWISE_CORE_DATA_DATA_CONFIG_H
#define CLOCKWISE_CORE_DATA_DATA_CONFIG_H

#include "core/linearizable/data/data_row.h"

#define DATA_CONFIG_TEXT  24 /* bytes of the longest value, with the final 0 */
#define DATA_CONFIG_BYTES (5 * VARINT_MAX)

#define DATA_STALENESS_MAX_MS (24 * 3600 * 1000u)

/* A worker without allow_flush adds this argument to FLUSHDB. The leader then flushes only a database that evicts. */
#define DATA_FLUSH_IF_CACHE "cw.if-cache"
#define DATA_FLUSH_DISABLED                                                                        \
    "ERR FLUSHALL and FLUSHDB are disabled because they delete every key in the cluster: set "     \
    "allow_flush = yes in [security] to enable them"

enum data_config_key {
    DATA_CONFIG_MAXMEMORY,
    DATA_CONFIG_POLICY,
    DATA_CONFIG_EVENTS,
    DATA_CONFIG_STALENESS,
    DATA_CONFIG_DURABILITY,
    DATA_CONFIG_KEYS
};

/* CONFIG has only the settings before this one, because its `durability` is the node's. CW.DATABASE INFO begins with the same. */
#define DATA_CONFIG_COMMON_KEYS DATA_CONFIG_DURABILITY

static inline bool data_config_evicts(const struct data_config *config)
{
    return config->maxmemory != 0 && config->policy != DATA_NOEVICTION;
}

/* The name of a setting in CONFIG. */
const char *data_config_name(enum data_config_key key);

/* The setting with this name, in any case, or DATA_CONFIG_KEYS. */
enum data_config_key data_config_find(struct slice name);

/* Change one setting. Returns NULL, or why the value is refused, in Redis's words. */
const char *data_config_parse(struct data_config *config, enum data_config_key key,
                              struct slice value);

/* The value as CONFIG GET shows it. The result is static, or in `text`. */
const char *data_config_format(const struct data_config *config, enum data_config_key key,
                               char text[DATA_CONFIG_TEXT]);

/* The varints maxmemory, policy and events, and then max_staleness_ms and everysec as far as they are in use.
 * The decoder ignores what follows them, and returns false for garbage. */
struct slice data_config_encode(const struct data_config *config, uint8_t out[DATA_CONFIG_BYTES]);
bool data_config_decode(struct slice bytes, struct data_config *config);

#endif

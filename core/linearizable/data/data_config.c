/* Parses, formats and encodes the settings of a database. Pure. */
#include "core/linearizable/data/data_config.h"

#include "base/amount.h"
#include "base/check.h"
#include "base/text.h"
#include "core/linearizable/data/data_event.h"

#include <stdckdint.h>

#define EVENTS_MAX 63 /* letters, as in the configuration file */

static_assert(DATA_CONFIG_TEXT >= AMOUNT_TEXT && DATA_CONFIG_TEXT >= DATA_EVENT_TEXT,
              "every value fits");

static const char *const names[DATA_CONFIG_KEYS] = {
    [DATA_CONFIG_MAXMEMORY] = "maxmemory",           [DATA_CONFIG_POLICY] = "maxmemory-policy",
    [DATA_CONFIG_EVENTS] = "notify-keyspace-events", [DATA_CONFIG_STALENESS] = "max-staleness",
    [DATA_CONFIG_DURABILITY] = "durability",
};

static const char *const durabilities[] = {"always", "everysec"};

static const char *const policies[DATA_POLICY_COUNT] = {
    [DATA_NOEVICTION] = "noeviction",           [DATA_ALLKEYS_LRU] = "allkeys-lru",
    [DATA_ALLKEYS_LFU] = "allkeys-lfu",         [DATA_ALLKEYS_RANDOM] = "allkeys-random",
    [DATA_VOLATILE_LRU] = "volatile-lru",       [DATA_VOLATILE_LFU] = "volatile-lfu",
    [DATA_VOLATILE_RANDOM] = "volatile-random", [DATA_VOLATILE_TTL] = "volatile-ttl",
};

/* The index of a word, or `count`. */
static size_t find_word(struct slice word, const char *const *words, size_t count)
{
    size_t i = 0;

    while (i < count && !slice_is_word(word, words[i]))
        i++;
    return i;
}

const char *data_config_name(enum data_config_key key)
{
    ASSERT(key < DATA_CONFIG_KEYS);
    return names[key];
}

enum data_config_key data_config_find(struct slice name)
{
    return (enum data_config_key)find_word(name, names, DATA_CONFIG_KEYS);
}

/* As Redis reads it: "k" is 1000 and "kb" is 1024. */
static bool parse_memory(struct slice text, uint64_t *bytes)
{
    static const char *const units[] = {"", "b", "k", "kb", "m", "mb", "g", "gb"};
    static const uint64_t factors[] = {1, 1, 1000, 1 << 10, 1000000, 1 << 20, 1000000000, 1 << 30};
    size_t digits = 0, count = sizeof units / sizeof *units;

    while (digits < text.len && text.data[digits] >= '0' && text.data[digits] <= '9')
        digits++;
    if (!text_parse_u64(slice_of(text.data, digits), bytes))
        return false;
    size_t unit = find_word(slice_of(text.data + digits, text.len - digits), units, count);

    return unit < count && !ckd_mul(bytes, *bytes, factors[unit]) && *bytes <= INT64_MAX;
}

static bool parse_staleness(struct slice text, uint64_t *ms)
{
    char plain[AMOUNT_TEXT] = "";
    int64_t n = 0;

    if (text.len >= sizeof plain)
        return false;
    slice_copy(plain, text);
    bool valid = strlen(plain) == text.len && amount_parse(plain, AMOUNT_DURATION, &n) == NULL;

    *ms = (uint64_t)n;
    return valid && *ms <= DATA_STALENESS_MAX_MS;
}

static bool parse_events(struct slice text, uint64_t *events)
{
    char letters[EVENTS_MAX + 1] = "";
    uint32_t bits = 0;

    if (text.len > EVENTS_MAX)
        return false;
    slice_copy(letters, text);
    bool valid = strlen(letters) == text.len && data_event_parse(letters, &bits);

    *events = bits;
    return valid;
}

const char *data_config_parse(struct data_config *config, enum data_config_key key,
                              struct slice value)
{
    uint64_t number;

    if (key == DATA_CONFIG_MAXMEMORY) {
        if (!parse_memory(value, &number))
            return "argument must be a memory value";
        config->maxmemory = number;
    } else if (key == DATA_CONFIG_POLICY) {
        if ((number = find_word(value, policies, DATA_POLICY_COUNT)) == DATA_POLICY_COUNT)
            return "argument(s) must be one of the following: volatile-lru, volatile-lfu, "
                   "volatile-random, "
                   "volatile-ttl, allkeys-lru, allkeys-lfu, allkeys-random, noeviction";
        config->policy = number;
    } else if (key == DATA_CONFIG_STALENESS) {
        if (!parse_staleness(value, &number))
            return "argument must be 0, or a duration of at most 24h, such as 500ms or 5s";
        config->max_staleness_ms = number;
    } else if (key == DATA_CONFIG_DURABILITY) {
        if ((number = find_word(value, durabilities, 2)) == 2)
            return "argument must be always or everysec";
        config->everysec = number;
    } else {
        ASSERT(key == DATA_CONFIG_EVENTS);
        if (!parse_events(value, &number))
            return "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.";
        config->events = number;
    }
    return NULL;
}

const char *data_config_format(const struct data_config *config, enum data_config_key key,
                               char text[DATA_CONFIG_TEXT])
{
    ASSERT(key < DATA_CONFIG_KEYS && config->policy < DATA_POLICY_COUNT);
    if (key == DATA_CONFIG_POLICY)
        return policies[config->policy];
    if (key == DATA_CONFIG_DURABILITY)
        return durabilities[config->everysec != 0];
    if (key == DATA_CONFIG_EVENTS)
        return data_event_format((uint32_t)config->events, text);
    if (key == DATA_CONFIG_STALENESS)
        return amount_format((int64_t)config->max_staleness_ms,
                             config->max_staleness_ms != 0 ? AMOUNT_DURATION : AMOUNT_NUMBER, text);
    return amount_format((int64_t)config->maxmemory, AMOUNT_NUMBER, text);
}

struct slice data_config_encode(const struct data_config *config, uint8_t out[DATA_CONFIG_BYTES])
{
    uint8_t *end = varint_store(varint_store(varint_store(out, config->maxmemory), config->policy),
                                config->events);

    if ((config->max_staleness_ms | config->everysec) != 0)
        end = varint_store(end, config->max_staleness_ms);
    if (config->everysec)
        end = varint_store(end, config->everysec);
    return slice_of(out, (size_t)(end - out));
}

bool data_config_decode(struct slice bytes, struct data_config *config)
{
    uint64_t *const fields[] = {&config->maxmemory, &config->policy, &config->events};
    const uint8_t *p = bytes.len > 0 ? bytes.data : NULL;

    for (size_t i = 0; i < sizeof fields / sizeof *fields && p != NULL; i++)
        p = varint_load(p, bytes.data + bytes.len, fields[i]);
    config->max_staleness_ms = config->everysec = 0;
    config->import = (struct data_import){0};
    if (p != NULL && p != bytes.data + bytes.len)
        p = varint_load(p, bytes.data + bytes.len, &config->max_staleness_ms);
    if (p != NULL && p != bytes.data + bytes.len)
        p = varint_load(p, bytes.data + bytes.len, &config->everysec);
    return p != NULL && config->everysec <= 1 &&
           config->max_staleness_ms <= DATA_STALENESS_MAX_MS && config->maxmemory <= INT64_MAX &&
           config->policy < DATA_POLICY_COUNT && config->events <= UINT32_MAX;
}

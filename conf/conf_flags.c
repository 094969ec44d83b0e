/* Reads settings from the command line, with the syntax of redis-server. See conf_flags.h. */
#include "conf/conf_flags.h"

#include "base/err.h"
#include "base/paths.h"
#include "base/rand.h"
#include "conf/conf_redis.h"
#include "conf/value.h"

#include <inttypes.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* KEY or SECTION-KEY. Only `name` is in two sections, and alone it means the node's. */
static int find_key(const char *name)
{
    for (unsigned i = 0; i < CONF_KEYS; i++) {
        const struct conf_key *k = conf_key_at(i);
        size_t len = strlen(k->section);
        bool qualified = strncmp(name, k->section, len) == 0 && strspn(name + len, "-_.") == 1;
        const char *key = qualified ? name + len + 1 : name;

        if (conf_key_is(k->key, key, strlen(key)))
            return (int)i;
    }
    return -ERR_NOTFOUND;
}

/* getopt_long() also takes abbreviations. */
static bool is_own(const char *name, const struct option *own, bool abbreviated)
{
    while (own->name != NULL && strncmp(own->name, name, strlen(name) + !abbreviated) != 0)
        own++;
    return own->name != NULL;
}

/* A name that continues that of a secret may hold the secret. */
static int refuse_unknown(const char *name, const struct option *own, char error[CONF_ERROR])
{
    struct conf_nearest nearest = {.typed = name, .edits = UINT_MAX};

    for (unsigned i = 0; i < CONF_KEYS; i++) {
        const char *key = conf_key_at(i)->key;

        if (conf_key_is_secret(i) && strncmp(name, key, strlen(key)) == 0)
            return conf_refuse(error, "unknown flag; did you mean --%s?", key);
        conf_nearest_offer(&nearest, key);
    }
    for (; own->name != NULL; own++)
        conf_nearest_offer(&nearest, own->name);
    conf_redis_offer_names(&nearest);
    return conf_refuse(error, "unknown flag --%s; did you mean --%s?", name, nearest.name);
}

static bool has_type(int key, const char *types)
{
    const char *type = conf_key_at((unsigned)key)->type;

    return conf_choice_find(types, type, strlen(type)) >= 0;
}

static int store(struct conf_flags *f, int key, const char *name, const char *value,
                 char error[CONF_ERROR])
{
    bool is_path = has_type(key, getenv("CREDENTIALS_DIRECTORY") ? "PATH" : "PATH|SECRET_FILE");
    char cwd[PATH_MAX] = "";
    size_t len = strlen(value);

    /* The children read the value from a line of the effective file. */
    if (len > 0 && (strpbrk(value, "\r\n\t\v\f") || value[0] == ' ' || value[len - 1] == ' '))
        return conf_refuse(error, "--%s: the value has a line break or stray blanks", name);
    if (is_path && strchr("/~", value[0]) == NULL && getcwd(cwd, sizeof cwd) == NULL)
        return conf_refuse(error, "--%s: the working directory is gone", name);
    free(f->value[key]);
    if (asprintf(&f->value[key], "%s%s%s", cwd, strlen(cwd) > 1 ? "/" : "", value) < 0)
        return conf_refuse(error, "out of memory");
    snprintf(f->name[key], LIMIT_NAME, "%s", name);
    return 0;
}

/* Values such as -1 and -::1 are no options. */
static bool is_option(const char *word)
{
    return word[0] == '-' && strchr("0123456789:", word[1]) == NULL;
}

/* Take the flag in words[0] with its value. Returns the number of words used, or -ERR_INVAL. */
static int take_flag(struct conf_flags *f, const char *name, char **words, char error[CONF_ERROR])
{
    int key = find_key(name), used = 1;
    bool is_secret = key >= 0 ? conf_key_is_secret((unsigned)key) : strstr(name, "auth") != NULL;
    char *first = strpbrk(words[0], "= "), value[CONF_VALUE];

    if (first == NULL && (words[1] == NULL || strncmp(words[1], "--", 2) == 0))
        return strcmp(name, "save") == 0 ? used : conf_refuse(error, "--%s needs a value", name);
    first = first != NULL ? first + 1 : words[used++];
    size_t len = (size_t)snprintf(value, sizeof value, "%s", first);

    if (is_secret)
        memset(first, '*', len); /* every user of the host can read the command line */
    for (; len < sizeof value && words[used] != NULL && !is_option(words[used]); used++)
        len += (size_t)snprintf(value + len, sizeof value - len, " %s", words[used]);
    if (len >= sizeof value)
        return conf_refuse(error, "--%s: the value is too long", name);
    if (strcmp(name, "daemonize") == 0) {
        f->daemonize = conf_parse_bool(value) == 1;
        return conf_parse_bool(value) < 0 ? conf_refuse(error, "--%s takes yes or no", name) : used;
    }
    if (strcmp(name, "logfile") == 0 || strcmp(name, "pidfile") == 0) {
        memcpy(strcmp(name, "logfile") == 0 ? f->logfile : f->pidfile, value, len + 1);
        return len > strlen(first) ? conf_refuse(error, "--%s takes one value", name) : used;
    }
    if (conf_redis_knows(name) && (key = conf_redis_flag(name, value, error)) < 0)
        return key == -ERR_NOTFOUND ? used : key;
    if (len > strlen(first) ? !has_type(key, "HOSTS|ENDPOINTS")
                            : len == 0 && key == CONF_node_data_dir)
        return conf_refuse(error, "--%s takes one value", name);
    return store(f, key, name, value, error) != 0 ? -ERR_INVAL : used;
}

int conf_flags_take(struct conf_flags *f, int *argc, char **argv, const struct option *own,
                    char error[CONF_ERROR])
{
    int kept = 1;

    for (int i = 1; i < *argc;) {
        char name[LIMIT_NAME] = "";

        if (strncmp(argv[i], "--", 2) == 0)
            snprintf(name, sizeof name, "%.*s", (int)strcspn(argv[i] + 2, "= "), argv[i] + 2);
        bool known = find_key(name) >= 0 || conf_redis_knows(name);

        if (is_own(name, own, !known)) {
            argv[kept++] = argv[i++];
            continue;
        }
        int used = known ? take_flag(f, name, argv + i, error) : refuse_unknown(name, own, error);

        if (used < 0)
            return used;
        i += used;
        f->count++;
    }
    *argc = kept;
    snprintf(f->random_secret, CONF_SECRET, "%016" PRIx64 "%016" PRIx64, rand_id(), rand_id());
    return 0;
}

/* Each port gets its own data. Without seeds and a secret, the node expects no peer, and lets none in. */
static void imply_defaults(const struct conf_flags *f, struct conf *c)
{
    char state[CONF_PATH - 16];

    if (c->node.data_dir[0] == 0 && c->node.port != CONF_DEFAULT_PORT &&
        getenv("STATE_DIRECTORY") == NULL && paths_state_default(state, sizeof state) == 0)
        snprintf(c->node.data_dir, CONF_PATH, "%s-%u", state, c->node.port);
    if (c->cluster.seeds.count > 0 || c->cluster.secret[0] != 0 || c->cluster.secret_file[0] != 0)
        return;
    for (uint32_t i = 0; i < c->node.bind.count; i++) {
        const char *host = c->node.bind.at[i];

        if (c->node.port == 0 || (!conf_address_loopback(host) && strcmp(host, "localhost") != 0))
            memcpy(c->cluster.secret, f->random_secret, CONF_SECRET);
        if (conf_address_wildcard(host) && c->node.announce[0] == 0)
            snprintf(c->node.announce, CONF_HOST, "%s", strchr(host, ':') ? "::1" : "127.0.0.1");
    }
}

int conf_flags_apply(const struct conf_flags *f, struct conf *c, char error[CONF_ERROR])
{
    char reason[CONF_ERROR];

    for (unsigned i = 0; i < CONF_KEYS; i++) {
        if (f->value[i] == NULL)
            continue;
        /* In conf.def, a secret is followed by its file. A flag for one replaces both. */
        unsigned other = i + conf_key_is_secret(i) - has_type((int)i, "SECRET_FILE");

        conf_value_set(c, other, "", reason);
        if (conf_value_set(c, i, f->value[i], reason) != 0)
            return conf_refuse(error, "--%s: %s", f->name[i], reason);
        c->line[i] = CONF_LINE_FLAG;
    }
    if (c->flags_only)
        imply_defaults(f, c);
    return 0;
}

/* Reads settings from the command line, with the syntax of redis-server. See conf_flags.h. */
#include "conf/conf_flags.h"

#include "base/err.h"
#include "base/log.h"
#include "base/mac.h"
#include "base/number.h"
#include "base/paths.h"
#include "base/rand.h"
#include "base/words.h"
#include "conf/conf_redis.h"
#include "conf/conf_secret.h"
#include "conf/text.h"
#include "conf/value.h"

#include <ctype.h>
#include <errno.h>
#include <inttypes.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define BLANKS " \t\r\n"

/* The words of one flag, joined by spaces. */
struct value {
    char text[CONF_VALUE];
    size_t len; /* may exceed the text */
    unsigned words;
};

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
    const char *type = key < CONF_KEYS ? conf_key_at((unsigned)key)->type : "";

    return amount_find_word(types, type, strlen(type)) >= 0;
}

static bool is_relative_path(int slot, const char *value)
{
    bool is_path = slot == CONF_FLAGS_LOGFILE || slot == CONF_FLAGS_PIDFILE ||
                   has_type(slot, getenv("CREDENTIALS_DIRECTORY") ? "PATH" : "PATH|SECRET_FILE");

    return is_path && strchr("/~", value[0]) == nullptr;
}

/* Replace *out by a copy of the value. A relative path starts at `dir`, or without one at the working directory. Returns nullptr,
 * or what is wrong. */
static const char *copy_value(int slot, const char *dir, const char *value, char **out)
{
    char cwd[PATH_MAX], *copy;

    if (!is_relative_path(slot, value))
        dir = "";
    else if (dir == nullptr && (dir = getcwd(cwd, sizeof cwd)) == nullptr)
        return "the working directory is gone";
    bool needs_slash = dir[0] != 0 && dir[strlen(dir) - 1] != '/';

    if (asprintf(&copy, "%s%s%s", dir, needs_slash ? "/" : "", value) < 0)
        return "out of memory";
    free(*out);
    *out = copy;
    return nullptr;
}

static int store(struct conf_flags *f, int key, const char *name, const char *value,
                 const struct conf_source *source, char error[CONF_ERROR])
{
    bool is_in_file = source->line != 0;
    size_t len = strlen(value);
    const char *fault;

    /* Redis changes its working directory at each `dir`. */
    if (is_in_file && key == CONF_node_data_dir) {
        if ((fault = copy_value(key, f->file_dir, value, &f->file_dir)) != nullptr)
            return conf_refuse(error, "--%s: %s", name, fault);
    }
    if (is_in_file && f->value[key] != NULL && f->source[key].line == 0)
        return 0;
    /* The children read the value from a line of the effective file. */
    if (len > 0 && (strpbrk(value, "\r\n\t\v\f") || value[0] == ' ' || value[len - 1] == ' '))
        return conf_refuse(error, "--%s: the value has a line break or stray blanks", name);
    if (is_in_file && key == CONF_node_data_dir)
        value = f->file_dir;
    /* A later `dir` still moves the other paths of a file. */
    if ((fault = copy_value(key, is_in_file ? "" : nullptr, value, &f->value[key])) != nullptr)
        return conf_refuse(error, "--%s: %s", name, fault);
    snprintf(f->name[key], LIMIT_NAME, "%s", name);
    f->source[key] = *source;
    return 0;
}

int conf_flags_resolve_paths(struct conf_flags *f, char error[CONF_ERROR])
{
    for (int i = 0; i < CONF_FLAGS_SLOTS; i++) {
        const char *fault = f->value[i] != nullptr ? copy_value(i, f->value[CONF_node_data_dir],
                                                                f->value[i], &f->value[i])
                                                   : nullptr;

        if (fault != nullptr)
            return conf_refuse(error, "%s%s: %s", f->source[i].place, f->name[i], fault);
    }
    return 0;
}

/* The key requirepass also takes a hash, but Redis does not. So a password of that form is replaced by its own hash. */
static void keep_password_literal(char password[CONF_VALUE])
{
    uint8_t hash[MAC_BYTES];

    if (!conf_text_is_hash(password))
        return;
    mac_sha256(slice_str(password), hash);
    number_format_hex(slice_of(hash, sizeof hash), password + 1);
}

/* Values such as -1, and optional addresses such as -::1 and -fd00::1, are no options. */
static bool is_option(const char *word)
{
    return word[0] == '-' && strchr("0123456789*", word[1]) == NULL &&
           word[1 + strspn(word + 1, "0123456789abcdefABCDEF")] != ':';
}

/* Does a word of the text start with "--", or with a typographic dash (U+2010 to U+2015, U+2212) and a letter? */
static bool contains_flag(const char *text)
{
    for (; *(text += strspn(text, BLANKS)) != 0; text += strcspn(text, BLANKS)) {
        bool dash = strncmp(text, "\xe2\x88\x92", 3) == 0 ||
                    (strncmp(text, "\xe2\x80", 2) == 0 && (uint8_t)text[2] >= 0x90 &&
                     (uint8_t)text[2] <= 0x95);

        if (dash ? text[3] == '-' || isalpha((uint8_t)text[3]) : strncmp(text, "--", 2) == 0)
            return true;
    }
    return false;
}

static void add_word(struct value *v, const char *word, size_t len)
{
    if (v->len < sizeof v->text)
        v->len += (size_t)snprintf(v->text + v->len, sizeof v->text - v->len, "%s%.*s",
                                   v->words > 0 ? " " : "", (int)len, word);
    v->words++;
}

/* Add what follows the name in the flag's own argument, which this overwrites. Returns NULL, or what is wrong. */
static const char *add_attached(struct value *v, char *rest)
{
    size_t len = strlen(rest);

    if (rest[0] == '=') {
        add_word(v, rest + 1, len - 1);
        /* No shell has removed these quotes, and the user may or may not mean them. */
        return len > 2 && strchr("\"'", rest[1]) != NULL && rest[len - 1] == rest[1]
                   ? "the value after '=' is in quotes; remove them, or write a space for the '='"
                   : NULL;
    }
    for (size_t at = 0; (at += strspn(rest + at, BLANKS)) < len;) {
        const char *word = rest + at;
        ssize_t word_len = words_take((uint8_t *)rest, len, &at);

        if (word_len < 0 || memchr(word, 0, (size_t)word_len) != NULL)
            return "the value has unbalanced quotes or a zero byte";
        add_word(v, word, (size_t)word_len);
    }
    return NULL;
}

/* As in Redis, the flag's own argument is split into words, and each further argument is one word as it stands. Returns
 * the number of arguments used, or -ERR_INVAL. */
static int read_value(const char *name, bool is_secret, char **args, struct value *v,
                      char error[CONF_ERROR])
{
    char *rest = args[0] + strcspn(args[0], "=" BLANKS), *copy = strdup(rest);
    const char *fault = copy != NULL ? add_attached(v, copy) : "out of memory";
    int used = 1;

    free(copy);
    for (; args[used] != NULL &&
           (v->words == 0 ? strncmp(args[used], "--", 2) != 0 : !is_option(args[used]));
         used++)
        add_word(v, args[used], strlen(args[used]));
    /* Every user of the host can read the command line. */
    for (int i = 0; is_secret && i < used; i++) {
        char *secret = i == 0 ? rest + (*rest != 0) : args[i];

        memset(secret, '*', strlen(secret));
    }
    if (fault != NULL)
        return conf_refuse(error, "--%s: %s", name, fault);
    if (v->words == 0 && strcmp(name, "save") != 0)
        return conf_refuse(error, "--%s needs a value", name);
    if (v->len >= sizeof v->text)
        return conf_refuse(error, "--%s: the value is too long", name);
    /* A password may start with a dash. */
    if (contains_flag(v->text + (is_secret ? strcspn(v->text, BLANKS) : 0)))
        return conf_refuse(error,
                           "--%s: the value seems to contain another flag; give each flag as an "
                           "argument of its own, with two plain hyphens",
                           name);
    return used;
}

/* Check a value for a slot that is no key. Returns NULL, or what is wrong. */
static const char *other_fault(const struct conf_flags *f, int slot, const char *name,
                               const struct value *v)
{
    if (v->words > 1)
        return "it takes one value";
    if (slot == CONF_FLAGS_DAEMONIZE && conf_parse_bool(v->text) < 0)
        return "it takes yes or no";
    if (slot == CONF_FLAGS_INCLUDE && f->value[slot] != NULL)
        return "give it once, and include the other files in that file";
    if (slot == CONF_FLAGS_INCLUDE && !strpbrk(v->text, "*?[") && access(v->text, R_OK) != 0)
        return strerror(errno);
    return slot >= CONF_FLAGS_MAXMEMORY
               ? data_config_parse(&(struct data_config){0}, data_config_find(slice_str(name)),
                                   slice_str(v->text))
               : NULL;
}

/* Take the flag in args[0] with its value, and set *used to the number of arguments. Returns like conf_redis_flag(), but 0 for a key. */
static int take_flag(struct conf_flags *f, const char *name, char **args,
                     const struct conf_source *source, int *used, char error[CONF_ERROR])
{
    int key = find_key(name), other = amount_find_word(CONF_FLAGS_OTHER_NAMES, name, strlen(name));
    bool is_secret = key >= 0 ? conf_key_is_secret((unsigned)key)
                              : amount_find_word("masterauth|primaryauth", name, strlen(name)) >= 0;
    struct value v = {0};

    if ((*used = read_value(name, is_secret, args, &v, error)) < 0)
        return -ERR_INVAL;
    if (other >= 0) {
        const char *fault = other_fault(f, CONF_KEYS + other, name, &v);

        if (fault != NULL)
            return conf_refuse(error, "--%s: %s", name, fault);
        int rc = store(f, CONF_KEYS + other, name, v.text, source, error);

        /* The first ones only tell which files Redis would load. */
        if (rc != 0 || CONF_KEYS + other > CONF_FLAGS_APPENDONLY)
            return rc;
    }
    if (conf_redis_knows(name) && (key = conf_redis_flag(name, key, v.text, v.words, error)) < 0)
        return key;
    if (v.words > 1 ? !has_type(key, "HOSTS|ENDPOINTS") : v.len == 0 && key == CONF_node_data_dir)
        return conf_refuse(error, "--%s takes one value", name);
    if (key == CONF_security_requirepass && source->line != 0)
        keep_password_literal(v.text);
    return store(f, key, name, v.text, source, error);
}

/* Copy the name that starts the text, in lower case. Returns whether it is a setting. */
static bool read_name(const char *text, char name[LIMIT_NAME])
{
    snprintf(name, LIMIT_NAME, "%.*s", (int)strcspn(text, "=" BLANKS), text);
    for (char *at = name; *at != 0; at++)
        *at = (char)tolower((uint8_t)*at);
    return find_key(name) >= 0 || conf_redis_knows(name);
}

int conf_flags_take_line(struct conf_flags *f, char *line, const struct conf_source *source,
                         char error[CONF_ERROR])
{
    char name[LIMIT_NAME], reason[CONF_ERROR];

    /* The line may be a password in the wrong place. */
    if (!read_name(line, name))
        return conf_refuse(error, "%sunknown directive", source->place);
    int rc = take_flag(f, name, (char *[]){line, NULL}, source, &(int){0}, reason);

    return rc == -ERR_INVAL
               ? conf_refuse(error, "%s%s", source->place, reason + strspn(reason, "-"))
               : rc;
}

int conf_flags_take(struct conf_flags *f, int *argc, char **argv, const struct option *own,
                    char error[CONF_ERROR])
{
    int kept = 1;

    for (int i = 1; i < *argc;) {
        char name[LIMIT_NAME];
        bool known = read_name(strncmp(argv[i], "--", 2) == 0 ? argv[i] + 2 : "", name);
        int used = 0;

        if (is_own(name, own, !known)) {
            argv[kept++] = argv[i++];
            continue;
        }
        int rc = known ? take_flag(f, name, argv + i, &(struct conf_source){0}, &used, error)
                       : refuse_unknown(name, own, error);

        if (rc == -ERR_INVAL)
            return rc;
        if (rc != 0)
            log_notice("--%s has no effect: %s", name, error);
        i += used;
        f->count++;
    }
    *argc = kept;
    snprintf(f->random_secret, CONF_SECRET, CONF_LONE_SECRET_PREFIX "%016" PRIx64 "%016" PRIx64,
             rand_id(), rand_id());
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
        const char *first = c->node.bind.at[0], *entry = c->node.bind.at[i];
        const char *host = entry + (entry[0] == CONF_OPTIONAL);
        /* The host may lack the family of an optional wildcard. */
        bool prefers_first = entry[0] == CONF_OPTIONAL && first[0] != CONF_OPTIONAL;

        if (c->node.port == 0 || (!conf_address_loopback(host) && strcmp(host, "localhost") != 0))
            memcpy(c->cluster.secret, f->random_secret, CONF_SECRET);
        if (conf_address_wildcard(host) && c->node.announce[0] == 0)
            snprintf(c->node.announce, CONF_HOST, "%s",
                     prefers_first       ? first
                     : strchr(host, ':') ? "::1"
                                         : "127.0.0.1");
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
            return conf_refuse(error, "%s%s: %s",
                               f->source[i].line != 0 ? f->source[i].place : "--", f->name[i],
                               reason);
        c->line[i] = f->source[i].line ?: CONF_LINE_FLAG;
    }
    if (c->flags_only)
        imply_defaults(f, c);
    return 0;
}

void conf_flags_declare(const struct conf_flags *f, struct conf *c)
{
    constexpr uint32_t both_keys = 1u << DATA_CONFIG_MAXMEMORY | 1u << DATA_CONFIG_POLICY;

    if (f->value[CONF_FLAGS_MAXMEMORY] != nullptr && conf_database_fault(c, 0) != nullptr)
        log_notice("--maxmemory has no effect on database 0, which is available and cannot be a "
                   "cache: see --profile redis");
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++) {
        struct conf_database *section = &c->database[database];

        if (conf_database_fault(c, database) != nullptr ||
            (database > 0 && section->keys & both_keys))
            continue;
        for (unsigned i = CONF_FLAGS_MAXMEMORY; i < CONF_FLAGS_SLOTS; i++) {
            if (f->value[i] == nullptr)
                continue;
            enum data_config_key key = data_config_find(slice_str(f->name[i]));

            data_config_parse(&section->config, key, slice_str(f->value[i]));
            section->keys |= 1u << key;
        }
    }
}

/* The configuration file: reading it with libinih, which only this file includes. Runs in the
 * supervisor for what the user wrote and in every child for the effective file.
 *
 * Builds of libinih differ in their line length, inline comments and continuation lines, and only
 * Debian's can be configured at run time. So libinih gets each line without indentation and without its
 * value, which is input that all builds read alike. */
#include "conf/value.h"

#include "base/buf.h"
#include "base/check.h"
#include "base/err.h"
#include "base/log.h"
#include "conf/conf_flags.h"
#include "conf/conf_redis.h"
#include "conf/text.h"

#include <ctype.h>
#include <errno.h>
#include <fcntl.h>
#include <ini.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

#define FILE_BYTES   (16 << 20)
#define LINE_BYTES   4094 /* longest line, without its end */
#define KEY_BYTES    64   /* every build of libinih takes a line this long */
#define PREFIX_BYTES 40

/* The keys of a prefix section, in the order of the numbers in struct conf_prefix. */
static const char *const prefix_keys[] = {"n", "r", "w", "pr", "pw", "dw"};
#define PREFIX_KEYS 6

struct loading {
    struct conf *conf;
    const char *path;
    struct conf_flags *flags;
    struct buf redis_text;          /* of the file, if it has Redis's format */
    void (*warn)(const char *text); /* NULL: this is not the user's file */
    char *next, *end;               /* the text that is still to be read */
    char line_end;
    unsigned line;
    char *value;       /* of this line */
    int prefix;        /* the entry of this section, if it is a prefix section */
    bool after_secret; /* the last key was a secret, which may have spilled into this line */
    bool failed;       /* error is filled; the first one stays */
    char *error;
    unsigned prefix_line[CONF_PREFIXES][PREFIX_KEYS]; /* where the key was set, or 0 */
    unsigned mergeable_line[CONF_PREFIXES], relaxed_line[CONF_PREFIXES]; /* likewise */
    unsigned prefix_section[CONF_PREFIXES]; /* line of the first section heading */
    uint32_t database;                      /* of this section, if it is a database section */
    unsigned database_section[LIMIT_DATABASES], database_line[LIMIT_DATABASES][DATA_CONFIG_KEYS];
};

static int fail(struct loading *l, unsigned line, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

static int fail(struct loading *l, unsigned line, const char *format, ...)
{
    int n;

    if (l->failed)
        return -ERR_INVAL;
    l->failed = true;
    if (line == CONF_LINE_FLAG)
        n = snprintf(l->error, CONF_ERROR, "command line: ");
    else if (line > 0)
        n = snprintf(l->error, CONF_ERROR, "%.200s:%u: ", l->path, line);
    else
        n = snprintf(l->error, CONF_ERROR, "%.200s: ", l->path);
    FORMAT_ARGUMENTS(l->error + n, CONF_ERROR - (size_t)n, format);
    return -ERR_INVAL;
}

static void warn_at(const struct loading *l, unsigned line, const char *subject, const char *text)
{
    char message[CONF_ERROR];

    if (l->warn == NULL || text == NULL)
        return;
    snprintf(message, sizeof message, "%.200s:%u: warning: %s: %s", l->path, line, subject, text);
    l->warn(line == CONF_LINE_FLAG ? strstr(message, "warning: ") : message);
}

/* The numbers of a prefix section as an array. */
static uint32_t *prefix_number(struct conf_prefix *p, unsigned key)
{
    uint32_t *const numbers[PREFIX_KEYS] = {&p->n, &p->r, &p->w, &p->pr, &p->pw, &p->dw};

    return numbers[key];
}

/* The entry of a prefix, made if it is new. Negative beyond CONF_PREFIXES. */
static int prefix_entry(struct loading *l, const char *prefix)
{
    struct conf *c = l->conf;

    for (uint32_t i = 0; i < c->prefix_count; i++)
        if (strcmp(c->prefix[i].prefix, prefix) == 0)
            return (int)i;
    if (c->prefix_count == CONF_PREFIXES)
        return -ERR_LIMIT;
    l->prefix_section[c->prefix_count] = l->line;
    snprintf(c->prefix[c->prefix_count].prefix, LIMIT_NAME, "%s", prefix);
    return (int)c->prefix_count++;
}

/* Open the section [prefix "..."]; `quoted` is what follows the word. */
static void open_prefix(struct loading *l, char *quoted)
{
    size_t len = strlen(quoted);

    if (len < 3 || quoted[0] != '"' || strchr(quoted + 1, '"') != quoted + len - 1) {
        fail(l, l->line,
             "write a prefix section as [prefix \"TEXT\"], with straight double quotes");
        return;
    }
    if (len - 2 > PREFIX_BYTES) {
        fail(l, l->line, "the prefix is longer than %d bytes", PREFIX_BYTES);
        return;
    }
    quoted[len - 1] = 0;
    warn_at(l, l->line, "prefix", conf_text_suspicion(quoted + 1, CONF_TEXT_PREFIX));
    l->prefix = prefix_entry(l, quoted + 1);
    if (l->prefix < 0)
        fail(l, l->line, "more than %d prefix sections", CONF_PREFIXES);
}

/* Open the section [database N]; `number` is what follows the word. */
static void open_database(struct loading *l, char *number)
{
    int64_t database;

    if (conf_value_number(conf_text_bare(number, false), 0, LIMIT_DATABASES - 1, &database) != 0) {
        fail(l, l->line, "there is no such database; write [database N] with a number from 0 to %d",
             LIMIT_DATABASES - 1);
        return;
    }
    l->database = (uint32_t)database;
    l->database_section[database] = l->line;
}

/* Check a heading from after its '[', and return the section's name in lower case. libinih would
 * overlook an unknown section without keys, and text after the bracket. */
static const char *read_heading(struct loading *l, char *text)
{
    char *close = strchr(text, ']');

    if (close == NULL) {
        fail(l, l->line, "']' is missing");
        return "";
    }
    *close = 0;
    const char *rest = conf_text_skip_blanks(close + 1);
    if (*rest != 0 && *rest != '#' && *rest != ';')
        fail(l, l->line, "unexpected text after ']'");
    text = conf_text_trim(conf_text_skip_blanks(text));
    if (strncasecmp(text, "prefix", strlen("prefix")) == 0) {
        open_prefix(l, conf_text_skip_blanks(text + strlen("prefix")));
        return "prefix";
    }
    if (strncasecmp(text, "database", strlen("database")) == 0) {
        open_database(l, text + strlen("database"));
        return "database";
    }
    text = conf_text_plain(text);
    for (char *at = text; *at != 0; at++)
        *at = (char)tolower((unsigned char)*at);
    if (!conf_section_exists(text))
        fail(l, l->line,
             "unknown section [%.40s]; the sections are node, cluster, storage, security, limits, "
             "prefix and database",
             l->after_secret ? "..." : text);
    return text;
}

/* Take the next line off the text, trimmed. NULL at the end or after an error. */
static char *take_line(struct loading *l)
{
    char *line = l->next;

    if (l->failed || line >= l->end)
        return NULL;
    char *end = memchr(line, l->line_end, (size_t)(l->end - line));
    end = end != NULL ? end : l->end;
    l->next = end + 1;
    l->line++;
    for (const char *at = line; at < end; at++)
        if ((unsigned char)*at < ' ' && *at != '\t' && *at != '\r' && *at != '\n')
            fail(l, l->line, "control character (0x%02x); the file must be plain text", *at);
    if (end - line > LINE_BYTES)
        fail(l, l->line, "line is longer than %d bytes", LINE_BYTES);
    *end = 0;
    line = conf_text_trim(conf_text_skip_blanks(line));
    if (strchr(line, '\r') != NULL)
        warn_at(l, l->line, "mixed line ends",
                "a carriage return (CR) does not end a line in a file that also has line feeds");
    return l->failed ? NULL : line;
}

/* libinih's reader: a heading, "key=", or an empty line for a comment. */
static char *next_line(char *out, int size, void *arg)
{
    struct loading *l = arg;
    char *line = take_line(l), reason[CONF_ERROR];

    if (line == NULL)
        return NULL;
    char *separator = strpbrk(line, "=:");
    if (line[0] == 0 || line[0] == '#' || line[0] == ';') {
        snprintf(out, (size_t)size, "\n");
    } else if (line[0] == '[') {
        snprintf(out, (size_t)size, "[%s]\n", read_heading(l, line + 1));
    } else {
        if (separator != NULL) {
            *separator = 0;
            l->value = conf_text_trim(separator + 1);
        }
        line = conf_text_plain(line);
        if (separator == NULL || strlen(line) > KEY_BYTES || strchr(line, ';') != NULL) {
            conf_key_explain_line(line, reason);
            fail(l, l->line, "%s", reason);
        }
        snprintf(out, (size_t)size, "%s=\n", line);
    }
    return l->failed ? NULL : out;
}

static int unknown_key(struct loading *l, const char *section, const char *key)
{
    /* A base64 secret on a line of its own reads as a key, and its padding as the '='. */
    bool may_be_secret = l->after_secret || l->value[0] == 0 || l->value[0] == '=';
    char reason[CONF_ERROR];

    conf_key_explain(section, key, may_be_secret, reason);
    return fail(l, l->line, "%s", reason);
}

/* A reason may repeat the value. A value with '=' in it may be two joined lines, and so hold a secret. */
static int bad_value(struct loading *l, const char *key, const char *reason, bool is_secret)
{
    if (!is_secret && strchr(l->value, '=') != NULL)
        reason = "the value has another '='; write each \"key = value\" on its own line";
    else if (!is_secret && strchr(l->value, '$') != NULL)
        reason = "environment variables are not expanded; write the value itself";
    return fail(l, l->line, "%s: %s", key, reason);
}

static int set_prefix_bool(struct loading *l, const char *key, uint32_t *value, unsigned *line)
{
    struct conf_prefix *p = &l->conf->prefix[l->prefix];
    int truth = conf_parse_bool(conf_text_bare(l->value, false));

    if (*line != 0)
        return fail(l, l->line, "%s was already set for \"%s\" in line %u", key, p->prefix, *line);
    if (truth < 0)
        return bad_value(l, key, "write yes or no", false);
    *value = (uint32_t)truth;
    *line = l->line;
    return 0;
}

static int set_prefix_key(struct loading *l, const char *key)
{
    struct conf_prefix *p = &l->conf->prefix[l->prefix];
    unsigned *lines = l->prefix_line[l->prefix];
    char reason[CONF_ERROR];
    int64_t number;

    if (strcasecmp(key, "mergeable_types") == 0)
        return set_prefix_bool(l, key, &p->mergeable_types, &l->mergeable_line[l->prefix]);
    if (strcasecmp(key, "relaxed") == 0)
        return set_prefix_bool(l, key, &p->relaxed, &l->relaxed_line[l->prefix]);
    for (unsigned i = 0; i < PREFIX_KEYS; i++) {
        if (strcasecmp(prefix_keys[i], key) != 0)
            continue;
        if (lines[i] != 0)
            return fail(l, l->line, "%s was already set for \"%s\" in line %u", key, p->prefix,
                        lines[i]);
        if (conf_amount_parse(conf_text_bare(l->value, false), AMOUNT_NUMBER, i < 3 ? 1 : 0,
                              LIMIT_REPLICAS, false, &number, reason) != 0)
            return bad_value(l, key, reason, false);
        *prefix_number(p, i) = (uint32_t)number;
        lines[i] = l->line;
        return 0;
    }
    return unknown_key(l, "prefix", key);
}

static int set_database_key(struct loading *l, const char *typed)
{
    struct conf_database *d = &l->conf->database[l->database];
    enum data_config_key key = 0;
    char names[CONF_ERROR / 2] = "";

    for (; key < DATA_CONFIG_KEYS && !conf_key_is(data_config_name(key), typed, strlen(typed));
         key++)
        snprintf(names + strlen(names), sizeof names - strlen(names), "%s%s", key > 0 ? ", " : "",
                 data_config_name(key));
    if (key == DATA_CONFIG_KEYS)
        return fail(l, l->line, "unknown key; a database has the settings %s", names);
    unsigned *line = &l->database_line[l->database][key];

    if (*line != 0)
        return fail(l, l->line, "%s was already set in line %u", typed, *line);
    const char *why =
        data_config_parse(&d->config, key, slice_str(conf_text_bare(l->value, false)));

    d->keys |= 1u << key;
    *line = l->line;
    return why != NULL ? bad_value(l, typed, why, false) : 0;
}

/* A master's name may have any punctuation, so what looks like another syntax for lists gets only a warning. */
static const char *master_names(struct loading *l, const char *key)
{
    const char *comment = conf_text_comment(l->value);

    if (comment != NULL && comment[0] == ';')
        warn_at(l, l->line, key, "';' starts a comment; separate names with commas");
    char *names = conf_text_bare(l->value, false);

    if (strstr(names, "\",") != NULL || strstr(names, "',") != NULL)
        names = conf_text_bare(names, true); /* each name is quoted */
    if (strpbrk(names, ";=[$\"'") != NULL)
        warn_at(
            l, l->line, key,
            "punctuation is taken literally, as part of a name; write a list as in jobs:2, cache");
    return names;
}

/* The value of this line for a key: free text as it stands, anything else without quotes and comment. */
static const char *value_for(struct loading *l, unsigned index)
{
    const struct conf_key *k = conf_key_at(index);
    bool list = strcmp(k->type, "HOSTS") == 0 || strcmp(k->type, "ENDPOINTS") == 0;

    if (conf_key_is_secret(index)) {
        if (!conf_text_is_hash(l->value))
            warn_at(l, l->line, k->key, conf_text_suspicion(l->value, CONF_TEXT_SECRET));
        return l->value;
    }
    if (strcmp(k->type, "PATH") == 0 || strcmp(k->type, "SECRET_FILE") == 0) {
        if (l->value[0] == '/')
            warn_at(l, l->line, k->key, conf_text_suspicion(l->value, CONF_TEXT_PATH));
        return l->value;
    }
    if (index == CONF_cluster_sentinel_names)
        return master_names(l, k->key);
    const char *comment = list ? conf_text_comment(l->value) : NULL;
    if (comment != NULL && comment[0] == ';' && strpbrk(comment, ".:") != NULL)
        warn_at(l, l->line, k->key, "';' starts a comment; separate addresses with commas");
    const char *bare = conf_text_bare(l->value, list);

    if (index == CONF_limits_change_retention && strcmp(bare + strcspn(bare, "m"), "m") == 0)
        warn_at(l, l->line, k->key, "this is a size, so m does not mean minutes; write mb");
    return bare;
}

static int set_key(struct loading *l, const char *section, const char *key)
{
    int index = conf_key_find(section, key);
    char reason[CONF_ERROR];

    if (index < 0)
        return unknown_key(l, section, key);
    key = conf_key_at((unsigned)index)->key;
    if (l->conf->line[index] != 0)
        return fail(l, l->line, "%s was already set in line %u", key, l->conf->line[index]);
    l->after_secret = conf_key_is_secret((unsigned)index);
    if (conf_value_set(l->conf, (unsigned)index, value_for(l, (unsigned)index), reason) != 0)
        return bad_value(l, key, reason, l->after_secret);
    l->conf->line[index] = (uint16_t)(l->line < CONF_LINE_FLAG ? l->line : CONF_LINE_FLAG - 1);
    return 0;
}

/* libinih's handler: non-zero is success. */
static int on_key(void *arg, const char *section, const char *key, const char *empty)
{
    struct loading *l = arg;

    (void)empty;
    if (strcmp(section, "database") == 0)
        return set_database_key(l, key) == 0;
    return (strcmp(section, "prefix") == 0 ? set_prefix_key(l, key) : set_key(l, section, key)) ==
           0;
}

static int read_file(struct loading *l)
{
    int fd = open(l->path, O_RDONLY | O_CLOEXEC);
    struct buf text = {0};

    if (fd < 0)
        return fail(l, 0, "%s", strerror(errno));
    const char *fault = conf_text_read(fd, FILE_BYTES, &text);
    close(fd);
    if (fault != NULL) {
        fail(l, 0, "%s", fault);
    } else if (l->flags != NULL && conf_redis_has_format(l->path, (char *)buf_head(&text))) {
        l->redis_text = text;
        return 0;
    } else {
        l->next = (char *)buf_head(&text);
        l->end = l->next + buf_len(&text) - 1;
        if (l->next == l->end)
            warn_at(l, 1, "empty file", "every key has its default value");
        l->line_end = conf_text_line_end(l->next);
        int rc = ini_parse_stream(next_line, l, on_key, l);
        if (rc != 0)
            fail(l, rc > 0 ? (unsigned)rc : 0, "cannot be parsed");
    }
    buf_free(&text);
    return l->failed ? -ERR_INVAL : 0;
}

static int load_secret(struct loading *l, unsigned key, unsigned file_key)
{
    const char *name = conf_key_at(file_key)->key, *warning;
    unsigned line = l->conf->line[file_key];
    char reason[CONF_ERROR];

    if (conf_secret_load(l->conf, key, file_key, &warning, reason) != 0)
        return fail(l, line, "%s: %s", name, reason);
    warn_at(l, line, name, warning);
    return 0;
}

/* The steps that only the user's file needs. */
static int finish_user_file(struct loading *l)
{
    const char *data_dir = l->conf->node.data_dir;

    /* The node would create this directory and start empty, next to the real data. */
    if (conf_text_comment(data_dir) != NULL && access(data_dir, F_OK) != 0 && errno == ENOENT)
        return fail(l, l->conf->line[CONF_node_data_dir],
                    "data_dir: the path ends in what looks like a comment, and no such directory "
                    "exists; put the comment on its own line");
    if (load_secret(l, CONF_cluster_secret, CONF_cluster_secret_file) != 0 ||
        load_secret(l, CONF_cluster_secret_alternate, CONF_cluster_secret_alternate_file) != 0)
        return -ERR_INVAL;
    if (l->conf->cluster.secret_alternate[0] != 0 && l->conf->cluster.secret[0] == 0)
        return fail(l, l->conf->line[CONF_cluster_secret_alternate],
                    "secret_alternate: it needs a secret; set secret or secret_file too");
    if (load_secret(l, CONF_security_sentinel_password, CONF_security_sentinel_password_file) != 0)
        return -ERR_INVAL;
    return load_secret(l, CONF_security_requirepass, CONF_security_requirepass_file);
}

/* What a prefix section leaves open is the cluster's; then the rules of quorums. */
static int finish_prefixes(struct loading *l)
{
    struct conf *c = l->conf;
    uint32_t *const cluster[PREFIX_KEYS] = {&c->cluster.n,  &c->cluster.r,  &c->cluster.w,
                                            &c->cluster.pr, &c->cluster.pw, &c->cluster.dw};
    static const uint8_t most[PREFIX_KEYS] = {0, 0, 0, 1, 2, 2}; /* index of the bound */

    for (uint32_t i = 0; i < c->prefix_count; i++) {
        struct conf_prefix *p = &c->prefix[i];

        if (l->mergeable_line[i] == 0)
            p->mergeable_types = c->cluster.mergeable_types;
        if (l->relaxed_line[i] == 0)
            p->relaxed = c->cluster.relaxed;
        for (unsigned k = 0; k < PREFIX_KEYS; k++)
            if (l->prefix_line[i][k] == 0)
                *prefix_number(p, k) = *cluster[k];
        for (unsigned k = 1; k < PREFIX_KEYS; k++) {
            uint32_t value = *prefix_number(p, k), bound = *prefix_number(p, most[k]);
            unsigned line = l->prefix_line[i][k] != 0 ? l->prefix_line[i][k] : l->prefix_section[i];

            if (value > bound)
                return fail(l, line, "prefix \"%s\": %s (%u) is more than %s (%u)", p->prefix,
                            prefix_keys[k], value, prefix_keys[most[k]], bound);
        }
    }
    return 0;
}

static int finish_databases(struct loading *l)
{
    for (uint32_t i = 0; i < LIMIT_DATABASES; i++)
        if (l->database_section[i] != 0 && conf_database_fault(l->conf, i) != NULL)
            return fail(l, l->database_section[i], "[database %u]: %s", i,
                        conf_database_fault(l->conf, i));
    if (l->flags != NULL)
        conf_flags_declare(l->flags, l->conf);
    return 0;
}

static int longer_first(const void *a, const void *b)
{
    const struct conf_prefix *pa = a, *pb = b;
    size_t la = strlen(pa->prefix), lb = strlen(pb->prefix);

    return la != lb ? (la < lb ? 1 : -1) : strcmp(pa->prefix, pb->prefix);
}

int conf_load(struct conf *out, const char *path, char error[CONF_ERROR])
{
    return conf_load_user(out, path, NULL, NULL, error);
}

int conf_load_user(struct conf *out, const char *path, struct conf_flags *flags,
                   void (*warn)(const char *text), char error[CONF_ERROR])
{
    struct loading l = {.conf = out,
                        .path = path != NULL ? path : "defaults",
                        .flags = flags,
                        .warn = warn,
                        .error = error};
    char reason[CONF_ERROR];
    unsigned blame = 0;

    memset(out, 0, sizeof *out);
    error[0] = 0;
    for (unsigned i = 0; i < CONF_KEYS; i++) {
        int rc = conf_value_set(out, i, conf_key_at(i)->def, reason);

        ASSERT(rc == 0);
    }
    if (path != NULL && read_file(&l) != 0)
        return -ERR_INVAL;
    out->flags_only =
        flags != NULL && (path == NULL ? flags->count > 0 : buf_len(&l.redis_text) > 0);
    if (flags != NULL && (conf_flags_read(flags, path, &l.redis_text, error) != 0 ||
                          conf_flags_apply(flags, out, error) != 0))
        return -ERR_INVAL;
    if (warn != NULL && finish_user_file(&l) != 0)
        return -ERR_INVAL;
    if (warn != NULL && out->node.port == 0 &&
        (!out->flags_only || out->node.unixsocket[0] == 0 || out->cluster.seeds.count > 0))
        return fail(&l, out->line[CONF_node_port],
                    "port: 0 needs --unixsocket, and a node without a configuration file or seeds");
    if (conf_resolve(out, &blame, reason) != 0 || conf_check(out, &blame, reason) != 0)
        return fail(&l, out->line[blame], "%s: %.300s", conf_key_at(blame)->key, reason);
    if (finish_prefixes(&l) != 0 || finish_databases(&l) != 0)
        return -ERR_INVAL;
    qsort(out->prefix, out->prefix_count, sizeof out->prefix[0], longer_first);
    out->q_bits = (uint8_t)__builtin_ctz(out->cluster.partitions);
    return 0;
}

/* Text to field and back, by the types of conf.def. Runs wherever a configuration is loaded or shown;
 * opens no file. */
#include "conf/value.h"

#include "base/check.h"
#include "base/err.h"
#include "base/log.h"
#include "conf/text.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

enum type {
    INT,
    AUTO,
    SIZE,
    DURATION,
    BOOL,
    ENUM,
    STRING,
    NAME,
    PATH,
    SECRET_FILE,
    MODE,
    HOST,
    HOSTS,
    ENDPOINTS
};

#define MEMBER_INT(section, key)         section.key
#define MEMBER_AUTO(section, key)        section.key
#define MEMBER_SIZE(section, key)        section.key##_bytes
#define MEMBER_DURATION(section, key)    section.key##_ms
#define MEMBER_BOOL(section, key)        section.key
#define MEMBER_ENUM(section, key)        section.key
#define MEMBER_STRING(section, key)      section.key
#define MEMBER_NAME(section, key)        section.key
#define MEMBER_PATH(section, key)        section.key
#define MEMBER_SECRET_FILE(section, key) section.key
#define MEMBER_MODE(section, key)        section.key
#define MEMBER_HOST(section, key)        section.key
#define MEMBER_HOSTS(section, key)       section.key
#define MEMBER_ENDPOINTS(section, key)   section.key

/* Only an ENUM has choices where others have their minimum. */
#define CHOICES_INT(min)         NULL, min
#define CHOICES_AUTO(min)        NULL, min
#define CHOICES_SIZE(min)        NULL, min
#define CHOICES_DURATION(min)    NULL, min
#define CHOICES_BOOL(min)        NULL, min
#define CHOICES_ENUM(min)        min, 0
#define CHOICES_STRING(min)      NULL, min
#define CHOICES_NAME(min)        NULL, min
#define CHOICES_PATH(min)        NULL, min
#define CHOICES_SECRET_FILE(min) NULL, min
#define CHOICES_MODE(min)        NULL, min
#define CHOICES_HOST(min)        NULL, min
#define CHOICES_HOSTS(min)       NULL, min
#define CHOICES_ENDPOINTS(min)   NULL, min

#define YES true
#define NO  false

static const struct conf_key keys[CONF_KEYS] = {
#define SECTION(name, text)
#define X(section, key, type, def, min, max, reloadable, text)                                     \
    {#section, #key, #type, text, def, CHOICES_##type(min), max, reloadable},
#define END(name)
#include "conf/conf.def"
#undef SECTION
#undef X
#undef END
};

static const struct place {
    enum type type;
    size_t offset, size;
} places[CONF_KEYS] = {
#define SECTION(name, text)
#define X(section, key, type, def, min, max, reloadable, text)                                     \
    {type, offsetof(struct conf, MEMBER_##type(section, key)),                                     \
     sizeof(((struct conf *)0)->MEMBER_##type(section, key))},
#define END(name)
#include "conf/conf.def"
#undef SECTION
#undef X
#undef END
};

int conf_refuse(char reason[CONF_ERROR], const char *format, ...)
{
    FORMAT_ARGUMENTS(reason, CONF_ERROR, format);
    return -ERR_INVAL;
}

const struct conf_key *conf_key_at(unsigned index)
{
    ASSERT(index < CONF_KEYS);
    return &keys[index];
}

int conf_key_find(const char *section, const char *key)
{
    for (int i = 0; i < CONF_KEYS; i++)
        if (strcmp(keys[i].section, section) == 0 && conf_key_is(keys[i].key, key, strlen(key)))
            return i;
    return -ERR_NOTFOUND;
}

bool conf_section_exists(const char *section)
{
    for (int i = 0; i < CONF_KEYS; i++)
        if (strcmp(keys[i].section, section) == 0)
            return true;
    return false;
}

void *conf_field(struct conf *c, unsigned index, size_t *size)
{
    ASSERT(index < CONF_KEYS);
    if (size != NULL)
        *size = places[index].size;
    return (char *)c + places[index].offset;
}

/* 0 for no, 1 for yes, or -ERR_NOTFOUND. */
int conf_parse_bool(const char *text)
{
    int found = amount_find_word("no|yes|false|true|off|on|0|1", text, strlen(text));

    return found < 0 ? found : found % 2;
}

static int parse_choice(const char *text, const char *choices, uint8_t *out,
                        char reason[CONF_ERROR])
{
    int truth = conf_parse_bool(text);
    const char *word = truth >= 0                         ? (truth == 1 ? "yes" : "no")
                       : strcasecmp(text, "warning") == 0 ? "warn"
                                                          : text;
    int found = amount_find_word(choices, word, strlen(word));

    if (found < 0)
        return conf_refuse(reason, "not one of %s: \"%.80s\"", choices, text);
    *out = (uint8_t)found;
    return 0;
}

static int refuse_path(const char *text, char reason[CONF_ERROR])
{
    const char *cause =
        text[0] == '~' ? "'~' is not expanded" : conf_text_suspicion(text, CONF_TEXT_PATH);

    if (cause == NULL)
        return conf_refuse(reason, "not an absolute path: \"%.200s\"", text);
    return conf_refuse(reason, "not an absolute path: %s", cause);
}

static int parse_text(enum type type, const struct conf_key *k, const char *text, char *out,
                      size_t size, char reason[CONF_ERROR])
{
    size_t len = strlen(text);

    if (len >= size) {
        snprintf(reason, CONF_ERROR, "longer than %zu bytes", size - 1);
        return -ERR_INVAL;
    }
    if (len == 0 && k->min > 0) {
        snprintf(reason, CONF_ERROR, "must not be empty");
        return -ERR_INVAL;
    }
    if (type == NAME && text[strspn(text, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
                                          "0123456789._-")] != 0) {
        snprintf(reason, CONF_ERROR, "only letters, digits, '.', '_' and '-' are allowed");
        return -ERR_INVAL;
    }
    if (type == PATH && len > 0 && text[0] != '/')
        return refuse_path(text, reason);
    memset(out, 0, size);
    memcpy(out, text, len);
    return 0;
}

/* INT, AUTO, SIZE, DURATION. */
static int parse_amount(const struct place *p, const struct conf_key *k, const char *text,
                        void *field, char reason[CONF_ERROR])
{
    enum amount_kind kind = p->type == SIZE       ? AMOUNT_SIZE
                            : p->type == DURATION ? AMOUNT_DURATION
                                                  : AMOUNT_NUMBER;
    int64_t value = 0;

    if ((p->type != AUTO || strcasecmp(text, "auto") != 0) &&
        conf_amount_parse(text, kind, k->min, k->max, p->type == AUTO, &value, reason) != 0)
        return -ERR_INVAL;
    if (p->type == SIZE)
        *(uint64_t *)field = (uint64_t)value;
    else
        *(uint32_t *)field = (uint32_t)value;
    return 0;
}

/* The ACL code knows hashes in lower case only. */
static int parse_password(const struct conf_key *k, const char *text, char out[CONF_SECRET],
                          char reason[CONF_ERROR])
{
    int rc = parse_text(STRING, k, text, out, CONF_SECRET, reason);

    if (rc == 0 && conf_text_is_hash(out))
        for (; *out != 0; out++)
            *out = (char)tolower((unsigned char)*out);
    return rc;
}

static int parse_mode(const char *text, uint32_t *out, char reason[CONF_ERROR])
{
    char *end;
    unsigned long mode = strtoul(text, &end, 8);

    if (!isdigit((unsigned char)text[0]) || *end != 0 || end - text < 3 || mode > 0777)
        return conf_refuse(reason, "\"%.80s\" is not three octal digits, such as 660", text);
    *out = (uint32_t)mode;
    return 0;
}

int conf_value_set(struct conf *c, unsigned index, const char *text, char reason[CONF_ERROR])
{
    const struct conf_key *k = conf_key_at(index);
    const struct place *p = &places[index];
    void *field = conf_field(c, index, NULL);

    if (index == CONF_security_requirepass || index == CONF_security_sentinel_password)
        return parse_password(k, text, field, reason);
    switch (p->type) {
    case INT:
    case AUTO:
    case SIZE:
    case DURATION:
        return parse_amount(p, k, text, field, reason);
    case BOOL:
        if (conf_parse_bool(text) < 0)
            return conf_refuse(reason, "neither yes nor no: \"%.80s\"", text);
        *(bool *)field = conf_parse_bool(text) == 1;
        return 0;
    case ENUM:
        return parse_choice(text, k->choices, field, reason);
    case STRING:
    case NAME:
    case PATH:
    case SECRET_FILE:
        return parse_text(p->type, k, text, field, p->size, reason);
    case MODE:
        return parse_mode(text, field, reason);
    case HOST:
        if (text[0] == 0)
            return parse_text(p->type, k, text, field, p->size, reason);
        return conf_host_parse(text, strlen(text), field, reason);
    case HOSTS:
        return conf_hosts_parse(text, field, reason);
    case ENDPOINTS:
        return conf_endpoints_parse(text, field, reason);
    }
    UNREACHABLE();
}

static void format_hosts(const struct conf_hosts *h, char out[CONF_VALUE])
{
    size_t n = 0;

    static_assert(CONF_BINDS * (CONF_HOST + 2) < CONF_VALUE, "every list fits");
    for (uint32_t i = 0; i < h->count; i++)
        n += (size_t)snprintf(out + n, CONF_VALUE - n, "%s%s", i > 0 ? ", " : "", h->at[i]);
}

static void format_endpoints(const struct conf_endpoints *e, char out[CONF_VALUE])
{
    size_t n = 0;

    for (uint32_t i = 0; i < e->count; i++) {
        bool v6 = strchr(e->at[i].address, ':') != NULL;

        n += (size_t)snprintf(out + n, CONF_VALUE - n, "%s%s%s%s:%u", i > 0 ? ", " : "",
                              v6 ? "[" : "", e->at[i].address, v6 ? "]" : "", e->at[i].port);
        ASSERT(n < CONF_VALUE);
    }
}

void conf_format(const struct conf *c, unsigned index, char out[CONF_VALUE])
{
    const struct place *p = &places[index];
    const void *field = (const char *)c + p->offset;
    const char *choice = keys[index].choices;

    out[0] = 0;
    switch (p->type) {
    case INT:
        snprintf(out, CONF_VALUE, "%" PRIu32, *(const uint32_t *)field);
        break;
    case AUTO:
        if (*(const uint32_t *)field == 0)
            snprintf(out, CONF_VALUE, "auto");
        else
            snprintf(out, CONF_VALUE, "%" PRIu32, *(const uint32_t *)field);
        break;
    case SIZE:
        amount_format((int64_t) * (const uint64_t *)field, AMOUNT_SIZE, out);
        break;
    case DURATION:
        amount_format(*(const uint32_t *)field, AMOUNT_DURATION, out);
        break;
    case BOOL:
        snprintf(out, CONF_VALUE, "%s", *(const bool *)field ? "yes" : "no");
        break;
    case ENUM:
        for (uint8_t i = *(const uint8_t *)field; i > 0; i--)
            choice += strcspn(choice, "|") + 1;
        snprintf(out, CONF_VALUE, "%.*s", (int)strcspn(choice, "|"), choice);
        break;
    case STRING:
    case NAME:
    case PATH:
    case SECRET_FILE:
    case HOST:
        snprintf(out, CONF_VALUE, "%s", (const char *)field);
        break;
    case MODE:
        snprintf(out, CONF_VALUE, "%03" PRIo32, *(const uint32_t *)field);
        break;
    case HOSTS:
        format_hosts(field, out);
        break;
    case ENDPOINTS:
        format_endpoints(field, out);
        break;
    }
}

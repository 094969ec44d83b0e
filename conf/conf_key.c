/* Explains a line whose key is not known. The line may be a password in the wrong place, so its text is
 * repeated only if it is clearly meant as a key. */
#include "conf/value.h"

#include <ctype.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#define KEY_BYTES 32
#define KEY_CHARS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ_-."

/* Edits that turn a into the known key b: insertions, deletions and replacements. */
static unsigned distance(const char *a, const char *b)
{
    unsigned row[KEY_BYTES + 1], len = (unsigned)strnlen(a, KEY_BYTES);

    for (unsigned i = 0; i <= len; i++)
        row[i] = i;
    for (; *b != 0; b++) {
        unsigned diagonal = row[0]++;

        for (unsigned i = 1; i <= len; i++) {
            unsigned replace = diagonal + (tolower((unsigned char)a[i - 1]) != *b);
            unsigned shift = 1 + (row[i] < row[i - 1] ? row[i] : row[i - 1]);

            diagonal = row[i];
            row[i] = replace < shift ? replace : shift;
        }
    }
    return row[len];
}

void conf_nearest_offer(struct conf_nearest *n, const char *names)
{
    for (size_t len; (len = strcspn(names, "|")) > 0; names += len + (names[len] != 0)) {
        char name[sizeof n->name] = "";

        for (size_t i = 0; i < len && i < sizeof name - 1; i++)
            name[i] = (char)(names[i] == '_' ? '-' : names[i]);
        /* Of equally distant names, that of the same length wins: --prot means --port, not --pr. */
        unsigned edits = 2 * distance(n->typed, name) + (len != strlen(n->typed));

        if (edits < n->edits) {
            n->edits = edits;
            memcpy(n->name, name, sizeof name);
        }
    }
}

/* The key that a typing error most likely meant, or NULL. */
static const struct conf_key *nearest_key(const char *key)
{
    const struct conf_key *nearest = NULL;
    unsigned least = 3;

    for (unsigned i = 0; strlen(key) > 3 && strlen(key) <= KEY_BYTES && i < CONF_KEYS; i++) {
        unsigned edits = distance(key, conf_key_at(i)->key);

        if (edits < least && strlen(conf_key_at(i)->key) > 3) {
            least = edits;
            nearest = conf_key_at(i);
        }
    }
    return nearest;
}

/* The known key that a line starts with, in any section, or NULL. */
static const struct conf_key *leading_key(const char *line)
{
    size_t len = strcspn(line, " \t\"',");

    for (unsigned i = 0; i < CONF_KEYS; i++)
        if (conf_key_is(conf_key_at(i)->key, line, len))
            return conf_key_at(i);
    return NULL;
}

bool conf_key_is(const char *known, const char *text, size_t len)
{
    if (strlen(known) != len)
        return false;
    for (size_t i = 0; i < len; i++)
        if ((known[i] == '-' ? '_' : known[i]) !=
            (text[i] == '-' ? '_' : tolower((unsigned char)text[i])))
            return false;
    return true;
}

int conf_key_explain_line(const char *line, char reason[CONF_ERROR])
{
    const struct conf_key *known = leading_key(line);

    if (known != NULL)
        return conf_refuse(reason, "'=' is missing after %s; write \"%s = VALUE\"", known->key,
                           known->key);
    return conf_refuse(reason,
                       "'=' is missing; expected \"key = value\", a [section], or a comment "
                       "that starts with # or ;");
}

int conf_key_explain(const char *section, const char *key, bool may_be_secret,
                     char reason[CONF_ERROR])
{
    const struct conf_key *known = leading_key(key), *near = nearest_key(key);
    size_t len = strlen(key);
    char place[64] = " before the first section";

    if (section[0] != 0)
        snprintf(place, sizeof place, " in section [%s]", section);
    if (strpbrk(key, " \t") != NULL && near == NULL)
        return conf_key_explain_line(key, reason);
    if (known != NULL && len == strlen(known->key)) {
        bool either = strcmp(known->key, "name") == 0;

        return conf_refuse(reason, "%s belongs in section [%s]%s, but is%s", known->key,
                           known->section, either ? " or [cluster]" : "", place);
    }
    if (known != NULL)
        return conf_key_explain_line(key, reason);
    if (near != NULL)
        return conf_refuse(reason, "unknown key %s%s; did you mean [%s] %s?", key, place,
                           near->section, near->key);
    if (may_be_secret || len == 0 || len > KEY_BYTES || strspn(key, KEY_CHARS) < len ||
        strncasecmp(key, "requirepass", strlen("requirepass")) == 0 ||
        strncasecmp(key, "sentinel_password", strlen("sentinel_password")) == 0 ||
        strncasecmp(key, "secret", strlen("secret")) == 0)
        return conf_refuse(reason, "unknown key (not shown, as it may be part of a secret); write "
                                   "each \"key = value\" on one line");
    return conf_refuse(reason, "unknown key %s%s", key, place);
}

/* The rules that make a user: parsed and applied. Runs in workers; makes no system call. */
#include "base/check.h"
#include "base/number.h"
#include "workers/acl/acl_category.h"
#include "workers/acl/acl_foreign.h"
#include "workers/acl/acl_user_impl.h"

#include <stdlib.h>
#include <strings.h>

#define UNKNOWN_NAME "Unknown command or category name in ACL"
#define FIRST_OF_SUB "Allowing first-arg of a subcommand is not supported"
#define BAD_HASH                                                                                   \
    "The password hash must be exactly 64 characters and contain only lowercase hexadecimal "      \
    "characters"
#define AFTER_ALL_KEYS                                                                             \
    "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have " \
    "any effect. Try 'resetkeys' to start with an empty list of patterns"
#define AFTER_ALL_CHANNELS                                                                         \
    "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not "  \
    "have any effect. Try 'resetchannels' to start with an empty list of channels"
#define BAD_DATABASE  "The provided database ID is out of range"
#define UNMATCHED     "Unmatched parenthesis in acl selector"
#define ENDS_SELECTOR "A rule inside a selector cannot end with a parenthesis"

/* ---- passwords and patterns ---- */

static const char *password_rule(struct acl_user *u, struct slice rule)
{
    uint8_t hash[MAC_BYTES];
    struct slice value = slice_of(rule.data + 1, rule.len - 1);

    if (rule.data[0] == '>' || rule.data[0] == '<')
        mac_sha256(value, hash);
    else if (!number_parse_hex(value, hash, MAC_BYTES))
        return BAD_HASH;
    return rule.data[0] == '>' || rule.data[0] == '#' ? acl_user_add_password(u, hash)
                                                      : acl_user_remove_password(u, hash);
}

static const char *key_rule(struct acl_user *u, struct slice rule)
{
    uint8_t access = rule.data[0] == '~' ? ACL_ACCESS_READ | ACL_ACCESS_WRITE : 0;
    size_t at = 1;

    if (u->all_keys)
        return slice_equal(rule, slice_str("~*")) ? NULL : AFTER_ALL_KEYS;
    if (rule.data[0] == '%') {
        for (; at < rule.len && rule.data[at] != '~'; at++) {
            uint8_t c = rule.data[at] | 0x20;
            uint8_t one = c == 'r' ? ACL_ACCESS_READ : c == 'w' ? ACL_ACCESS_WRITE : 0;

            if (one == 0 || access & one)
                return ACL_UNKNOWN_RULE;
            access |= one;
        }
        if (access == 0)
            return ACL_UNKNOWN_RULE;
        at += at < rule.len; /* as in Redis, "%RW" alone is a pattern too: that of the empty key */
    }
    struct slice text = slice_of(rule.data + at, rule.len - at);
    if (access == (ACL_ACCESS_READ | ACL_ACCESS_WRITE) && slice_equal(text, slice_str("*"))) {
        acl_user_reset_patterns(u, false);
        u->all_keys = true;
        return NULL;
    }
    return acl_user_add_pattern(u, access, text);
}

static const char *channel_rule(struct acl_user *u, struct slice rule)
{
    struct slice text = slice_of(rule.data + 1, rule.len - 1);

    if (slice_equal(text, slice_str("*"))) {
        acl_user_reset_patterns(u, true);
        u->all_channels = true;
        return NULL;
    }
    return u->all_channels ? AFTER_ALL_CHANNELS : acl_user_add_pattern(u, 0, text);
}

/* ---- commands ---- */

static uint32_t index_of(const struct command *c)
{
    return (uint32_t)(c - command_at(0));
}

static void allow(struct acl_user *u, uint32_t command, bool yes)
{
    uint64_t bit = 1ull << (command % 64);

    if (yes)
        u->commands[command / 64] |= bit;
    else
        u->commands[command / 64] &= ~bit;
}

/* With a denied command go the arguments that were allowed of it. */
static void forget_firsts(struct acl_user *u, uint32_t command)
{
    uint32_t kept = 0;

    for (uint32_t i = 0; i < u->first_count; i++) {
        if (u->firsts[i].command == command)
            free(u->firsts[i].argument);
        else
            u->firsts[kept++] = u->firsts[i];
    }
    u->first_count = kept;
    if (kept == 0) {
        free(u->firsts);
        u->firsts = NULL;
    }
}

/* A container stands for its subcommands. */
static void allow_all_of(struct acl_user *u, const struct command *c, bool yes)
{
    size_t len = strlen(c->name);

    allow(u, index_of(c), yes);
    forget_firsts(u, index_of(c));
    for (size_t i = 0; command_is_container(c) && i < command_count(); i++)
        if (strncmp(command_at(i)->name, c->name, len) == 0 && command_at(i)->name[len] == '|')
            allow(u, (uint32_t)i, yes);
}

static const char *change_command(struct acl_user *u, struct slice name, bool yes)
{
    const struct command *c = command_find(name);
    const uint8_t *bar = memchr(name.data, '|', name.len);

    if (c != NULL) {
        allow_all_of(u, c, yes);
        return NULL;
    }
    if (bar == NULL)
        return acl_foreign_command(name) ? NULL : UNKNOWN_NAME;
    size_t at = (size_t)(bar - name.data);
    struct slice argument = slice_of(bar + 1, name.len - at - 1);
    c = command_find(slice_of(name.data, at));
    if (c == NULL)
        return acl_foreign_command(name) ? NULL : UNKNOWN_NAME;
    if ((command_is_container(c) || !yes) && acl_foreign_command(name))
        return NULL;
    bool deeper = memchr(argument.data, '|', argument.len) != NULL;
    if (command_is_container(c) && deeper)
        return FIRST_OF_SUB;
    if (command_is_container(c) || deeper || !yes)
        return UNKNOWN_NAME;
    return acl_user_add_first(u, index_of(c), argument);
}

static const char *change_category(struct acl_user *u, struct slice name, bool yes)
{
    int category = acl_category_find(name);

    if (category < 0)
        return acl_foreign_category(name) ? NULL : UNKNOWN_NAME;
    for (size_t i = 0; i < command_count(); i++)
        if (yes ? acl_category_has(category, command_at(i))
                : acl_category_denies(category, command_at(i))) {
            allow(u, (uint32_t)i, yes);
            forget_firsts(u, (uint32_t)i);
        }
    return NULL;
}

static const char *command_rule(struct acl_user *u, struct slice rule)
{
    char small[128];
    bool yes = rule.data[0] == '+';

    if (rule.len >= sizeof small || acl_user_has_blank(rule))
        return UNKNOWN_NAME;
    for (size_t i = 0; i < rule.len; i++)
        small[i] =
            (char)(rule.data[i] >= 'A' && rule.data[i] <= 'Z' ? rule.data[i] | 0x20 : rule.data[i]);
    small[rule.len] = 0;
    if (strcmp(small + 1, "@all") == 0) {
        acl_user_reset_commands(u, yes);
        return NULL;
    }
    bool category = small[1] == '@';
    struct slice name = slice_str(small + 1 + category);
    const char *why = category ? change_category(u, name, yes) : change_command(u, name, yes);
    return why != NULL ? why : acl_user_note_rule(u, small);
}

/* ---- databases ---- */

/* "db=0,2" replaces the list. A number that no database can have allows nothing. */
static const char *database_rule(struct acl_user *u, struct slice list)
{
    uint64_t databases = 0;
    size_t at = 0;

    static_assert(LIMIT_DATABASES < 63, "no list is ACL_ALL_DATABASES");
    do {
        size_t start = at;
        uint64_t number = 0;

        if (at < list.len && list.data[at] == '-')
            return BAD_DATABASE;
        for (; at < list.len && list.data[at] >= '0' && list.data[at] <= '9'; at++)
            if ((number = number * 10 + (list.data[at] - '0')) > INT32_MAX)
                return BAD_DATABASE;
        if (at == start || (at < list.len && list.data[at] != ','))
            return ACL_UNKNOWN_RULE;
        databases |= number < 63 ? 1ull << number : 0;
    } while (at++ < list.len);
    u->databases = databases;
    return NULL;
}

/* ---- words ---- */

static void set_all_keys(struct acl_user *u, bool yes)
{
    acl_user_reset_patterns(u, false);
    u->all_keys = yes;
}

static void set_all_channels(struct acl_user *u, bool yes)
{
    acl_user_reset_patterns(u, true);
    u->all_channels = yes;
}

static void reset(struct acl_user *u)
{
    acl_user_reset_passwords(u);
    u->on = u->nopass = false;
    set_all_keys(u, false);
    set_all_channels(u, false);
    acl_user_reset_commands(u, false);
    acl_user_reset_selectors(u);
    u->databases = ACL_ALL_DATABASES;
}

static const char *word_rule(struct acl_user *u, struct slice rule)
{
    if (slice_is_word(rule, "allkeys") || slice_is_word(rule, "resetkeys"))
        set_all_keys(u, slice_is_word(rule, "allkeys"));
    else if (slice_is_word(rule, "allchannels") || slice_is_word(rule, "resetchannels"))
        set_all_channels(u, slice_is_word(rule, "allchannels"));
    else if (slice_is_word(rule, "allcommands") || slice_is_word(rule, "nocommands"))
        acl_user_reset_commands(u, slice_is_word(rule, "allcommands"));
    else if (slice_is_word(rule, "alldbs") || slice_is_word(rule, "resetdbs"))
        u->databases = slice_is_word(rule, "alldbs") ? ACL_ALL_DATABASES : 0;
    else if (rule.len >= 3 && slice_is_word(slice_of(rule.data, 3), "db="))
        return database_rule(u, slice_of(rule.data + 3, rule.len - 3));
    else
        return ACL_UNKNOWN_RULE;
    return NULL;
}

/* A rule that a selector may have too. */
static const char *permission_rule(struct acl_user *u, struct slice rule)
{
    switch (rule.data[0]) {
    case '~':
    case '%':
        return key_rule(u, rule);
    case '&':
        return channel_rule(u, rule);
    case '+':
    case '-':
        return command_rule(u, rule);
    default:
        return word_rule(u, rule);
    }
}

/* ---- selectors and lists of rules ---- */

struct slice acl_user_next_word(struct slice *text)
{
    const uint8_t *p = text->data, *end = text->data + text->len;

    while (p < end && (*p == ' ' || *p == '\t'))
        p++;
    const uint8_t *start = p;
    while (p < end && *p != ' ' && *p != '\t')
        p++;
    *text = slice_of(p, (size_t)(end - p));
    return slice_of(start, (size_t)(p - start));
}

static bool closes_selector(struct slice word)
{
    return word.data[word.len - 1] == ')';
}

static const char *selector_rule(struct acl_user *u, struct slice rule, struct slice *bad)
{
    if (!closes_selector(rule))
        return UNMATCHED;
    struct acl_user *selector = acl_user_new(slice_str(""), 0);
    struct slice rest = slice_of(rule.data + 1, rule.len - 2);
    const char *why = selector == NULL ? ACL_NO_MEMORY : NULL;

    /* The description of a selector with a word that closes it could not be read again. */
    for (struct slice word; why == NULL && (word = acl_user_next_word(&rest)).len > 0;) {
        why = closes_selector(word) ? ENDS_SELECTOR : permission_rule(selector, word);
        *bad = word;
    }
    if (why == NULL)
        return acl_user_add_selector(u, selector);
    acl_user_unref(selector);
    return why;
}

static const char *apply(struct acl_user *u, struct slice rule, struct slice *bad)
{
    ASSERT(u->refs == 1 && rule.len > 0);
    if (rule.data[0] == '(')
        return selector_rule(u, rule, bad);
    if (rule.data[0] == '>' || rule.data[0] == '<' || rule.data[0] == '#' || rule.data[0] == '!')
        return password_rule(u, rule);
    if (slice_is_word(rule, "on") || slice_is_word(rule, "off")) {
        u->on = rule.len == 2;
    } else if (slice_is_word(rule, "nopass") || slice_is_word(rule, "resetpass")) {
        acl_user_reset_passwords(u);
        u->nopass = slice_is_word(rule, "nopass");
    } else if (slice_is_word(rule, "reset")) {
        reset(u);
    } else if (slice_is_word(rule, "clearselectors")) {
        acl_user_reset_selectors(u);
    } else if (!slice_is_word(rule, "sanitize-payload") &&
               !slice_is_word(rule, "skip-sanitize-payload")) {
        return permission_rule(u, rule);
    }
    return NULL;
}

const char *acl_user_apply(struct acl_user *u, struct slice rule)
{
    struct slice bad;

    return rule.len > 0 ? apply(u, rule, &bad) : NULL; /* Redis accepts an empty rule */
}

const char *acl_user_apply_text(struct acl_user *u, struct slice text, struct slice *bad)
{
    const char *why = NULL;

    for (struct slice rule; why == NULL && (rule = acl_user_next_word(&text)).len > 0;) {
        struct slice word = *bad = rule;

        while (rule.data[0] == '(' && !closes_selector(rule) &&
               (word = acl_user_next_word(&text)).len > 0)
            rule.len = (size_t)(word.data + word.len - rule.data);
        why = apply(u, rule, bad);
    }
    return why;
}

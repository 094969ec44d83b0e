/* May a user run a command on these keys? Asked before every command of a user with limits. Runs in
 * workers; makes no system call. */
#include "base/check.h"
#include "base/glob.h"
#include "base/number.h"
#include "workers/acl/acl.h"
#include "workers/acl/acl_listing.h"
#include "workers/table/command.h"

#include <strings.h>

/* What a command does with the value of a key (Redis's key specifications: ACCESS is reading;
 * INSERT, UPDATE and DELETE are writing). 0: it only looks whether and how it exists, which any
 * pattern that matches allows. */
static uint8_t access_of(uint64_t key_flags)
{
    return (key_flags & KEY_ACCESS ? ACL_ACCESS_READ : 0) |
           (key_flags & KEY_CHANGES ? ACL_ACCESS_WRITE : 0);
}

static bool may_touch(const struct acl_user *u, struct slice key, uint8_t access)
{
    for (uint32_t i = 0; i < u->pattern_count; i++) {
        const struct acl_pattern *p = &u->patterns[i];

        if (p->access != 0 && (p->access & access) == access &&
            glob_match(slice_str(p->text), key, false))
            return true;
    }
    return false;
}

static bool may_touch_all(const struct acl_user *u, uint8_t access)
{
    for (uint32_t i = 0; i < u->pattern_count; i++) {
        if (u->patterns[i].access & access && strcmp(u->patterns[i].text, "*") == 0)
            return true;
    }
    return false;
}

static bool has_rule_for(const struct acl_user *u, const char *name)
{
    for (uint32_t i = 0; i < u->rule_count; i++)
        if (u->rules[i][0] == '+' && strcmp(u->rules[i] + 1, name) == 0)
            return true;
    return false;
}

/* A rule that names the command can only mean all keys. A category does not. */
static bool may_flush(const struct acl_user *u, const struct command *c)
{
    return has_rule_for(u, c->name) || may_touch_all(u, ACL_ACCESS_WRITE);
}

/* Other users run this code with their own rights. @write, @scripting or @slow alone must not grant that. */
static bool may_change_libraries(const struct acl_user *u, const struct command *c)
{
    return u->all_keys && u->databases == ACL_ALL_DATABASES &&
           (u->all_commands || has_rule_for(u, c->name) || has_rule_for(u, "function"));
}

static bool may_run(const struct acl_user *u, const struct command *c, uint32_t argc,
                    const struct slice *argv)
{
    uint32_t index = (uint32_t)(c - command_at(0));

    if (acl_user_may_run(u, index) || c->flags & CMD_NO_AUTH)
        return true;
    for (uint32_t i = 0; i < u->first_count && argc > 1; i++) {
        const struct acl_first *f = &u->firsts[i];

        if (f->command == index && strlen(f->argument) == argv[1].len &&
            strncasecmp(f->argument, (const char *)argv[1].data, argv[1].len) == 0)
            return true;
    }
    return false;
}

/* As in Valkey, the other commands run in any database. */
static bool needs_database(const struct command *c)
{
    return command_uses_keys(c) || c->flags & (CMD_READONLY | CMD_WRITE | CMD_NEEDS_DATABASE);
}

static bool may_use_database(const struct acl_user *u, uint32_t database, const struct command *c,
                             const struct slice *argv, uint32_t *bad)
{
    int64_t selected;

    if (u->databases == ACL_ALL_DATABASES)
        return true;
    if (c->flags & CMD_ALL_DATABASES)
        return false;
    if (!(c->flags & CMD_SELECTS))
        return !needs_database(c) || acl_user_may_use(u, database);
    if (number_parse_int64(argv[1], &selected) && acl_user_may_use(u, (uint64_t)selected))
        return true;
    *bad = 1;
    return false;
}

static bool may_use_channel(const struct acl_user *u, struct slice name, bool is_pattern)
{
    for (uint32_t i = 0; i < u->pattern_count && !u->all_channels; i++) {
        struct slice rule = slice_str(u->patterns[i].text);

        if (u->patterns[i].access == 0 &&
            (is_pattern ? slice_equal(rule, name) : glob_match(rule, name, false)))
            return true;
    }
    return u->all_channels;
}

bool acl_check_channel(const struct acl_user *u, struct slice name, bool is_pattern)
{
    for (uint32_t i = 0; i <= u->selector_count; i++)
        if (may_use_channel(acl_user_rule_set(u, i), name, is_pattern))
            return true;
    return false;
}

bool acl_check_read(const struct acl_user *u, uint32_t database, struct slice key)
{
    for (uint32_t i = 0; i <= u->selector_count; i++) {
        const struct acl_user *rules = acl_user_rule_set(u, i);

        if (acl_user_may_use(rules, database) &&
            (rules->all_keys || may_touch(rules, key, ACL_ACCESS_READ)))
            return true;
    }
    return false;
}

/* The first argument that names a forbidden channel, or 0. Any user may unsubscribe. */
static uint32_t forbidden_channel(const struct acl_user *u, const struct command *c, uint32_t argc,
                                  const struct slice *argv)
{
    uint32_t end = c->flags & CMD_SUBSCRIBES ? argc : c->flags & CMD_PUBLISHES ? 2 : 0;

    for (uint32_t i = 1; i < end; i++)
        if (!may_use_channel(u, argv[i], c->flags & CMD_PATTERNS))
            return i;
    return 0;
}

enum acl_verdict acl_check_rule_set(const struct acl_user *u, uint32_t database,
                                    const struct command *c, uint32_t argc,
                                    const struct slice *argv, uint32_t *bad)
{
    *bad = 0;
    if (!may_use_database(u, database, c, argv, bad))
        return ACL_NO_DATABASE;
    if (!may_run(u, c, argc, argv) ||
        (c->key_flags & KEY_VIA_LIBRARIES && !may_change_libraries(u, c)))
        return ACL_NO_COMMAND;
    if (c->flags & CMD_PUBSUB && (*bad = forbidden_channel(u, c, argc, argv)) != 0)
        return ACL_NO_CHANNEL;
    if (u->all_keys)
        return ACL_ALLOWED;
    if (c->key_flags & KEY_DELETES_ALL && !may_flush(u, c))
        return ACL_NO_COMMAND;
    struct slice pattern;

    if (c->key_flags & KEY_LISTS && acl_listing_is_complete(c, argc, argv, &pattern) &&
        !acl_listing_covers(u, pattern))
        return ACL_NO_KEY;
    uint32_t first = c->flags & CMD_UNROUTED_KEY ? 1 : command_next_key(c, argc, argv, 0);
    for (uint32_t i = first; i != 0 && i < argc; i = command_next_key(c, argc, argv, i)) {
        if (!may_touch(u, argv[i], access_of(command_key_flags(c, argc, argv, i)))) {
            *bad = i;
            return ACL_NO_KEY;
        }
    }
    *bad = may_touch_all(u, ACL_ACCESS_READ) ? 0 : command_key_pattern(c, argc, argv);
    return *bad == 0 ? ACL_ALLOWED : ACL_NO_KEY;
}

enum acl_verdict acl_check(const struct acl_user *u, uint32_t database, const struct command *c,
                           uint32_t argc, const struct slice *argv, uint32_t *bad)
{
    enum acl_verdict verdict = acl_check_rule_set(u, database, c, argc, argv, bad);

    for (uint32_t i = 0; i < u->selector_count && verdict != ACL_ALLOWED; i++) {
        uint32_t at;
        enum acl_verdict other = acl_check_rule_set(u->selectors[i], database, c, argc, argv, &at);

        if (other == ACL_ALLOWED || other > verdict || (other == verdict && at > *bad)) {
            verdict = other;
            *bad = at;
        }
    }
    return verdict;
}

bool acl_check_write(const struct acl_user *u, uint32_t database, const struct command *c,
                     uint32_t argc, const struct slice *argv, struct slice key)
{
    for (uint32_t i = 0; i <= u->selector_count; i++) {
        const struct acl_user *rules = acl_user_rule_set(u, i);

        if (acl_user_may_use(rules, database) && may_run(rules, c, argc, argv) &&
            (rules->all_keys || may_touch(rules, key, ACL_ACCESS_WRITE)))
            return true;
    }
    return false;
}

bool acl_check_every_key(const struct acl_user *u, uint32_t database, const struct command *c,
                         uint32_t argc, const struct slice *argv)
{
    uint8_t access = command_may_write(c) ? ACL_ACCESS_WRITE : ACL_ACCESS_READ;

    for (uint32_t i = 0; i <= u->selector_count; i++) {
        const struct acl_user *rules = acl_user_rule_set(u, i);

        if (acl_user_may_use(rules, database) && may_run(rules, c, argc, argv) &&
            (rules->all_keys || may_touch_all(rules, access)))
            return true;
    }
    return false;
}

bool acl_check_databases(const struct acl_user *u, uint64_t databases, const struct command *c,
                         uint32_t argc, const struct slice *argv)
{
    for (uint32_t i = 0; i <= u->selector_count; i++) {
        const struct acl_user *rules = acl_user_rule_set(u, i);

        if ((rules->databases & databases) == databases && may_run(rules, c, argc, argv))
            return true;
    }
    return false;
}

bool acl_check_anywhere(const struct acl_user *u, uint32_t argc, const struct slice *argv)
{
    const struct command *c = command_lookup(argc, argv);

    return c != NULL && acl_check_databases(u, 0, c, argc, argv);
}

/* Parses the lines of ACL LIST. See user_list.h. */
#include "tools/backup/format/user_list.h"

#include "base/err.h"
#include "base/number.h"
#include "base/text.h"
#include "core/limits.h"

#include <stdlib.h>

#define LINE_START "user "

static int compare_names(const void *a, const void *b)
{
    return slice_compare(((const struct user *)a)->name, ((const struct user *)b)->name);
}

static bool parse_line(struct slice line, struct user *user)
{
    if (!slice_has_prefix(line, slice_str(LINE_START)))
        return false;
    slice_skip(&line, strlen(LINE_START));
    user->name = text_take_until(&line, ' ');
    user->rules = line;
    return user->name.len > 0 && user->name.len <= LIMIT_ACL_NAME && line.len > 0;
}

int user_list_parse(struct slice text, struct user_list *list)
{
    size_t lines = 0;

    *list = (struct user_list){0};
    if (text.len > 0 && (text.data[text.len - 1] != '\n' || memchr(text.data, 0, text.len) != NULL))
        return -ERR_FORMAT;
    for (size_t i = 0; i < text.len; i++)
        lines += text.data[i] == '\n';
    if ((list->users = calloc(lines + 1, sizeof *list->users)) == NULL)
        return -ERR_NOMEM;
    while (text.len > 0)
        if (!parse_line(text_take_until(&text, '\n'), &list->users[list->count++]))
            return -ERR_FORMAT;
    qsort(list->users, list->count, sizeof *list->users, compare_names);
    for (uint32_t i = 1; i < list->count; i++)
        if (slice_equal(list->users[i - 1].name, list->users[i].name))
            return -ERR_FORMAT;
    return 0;
}

void user_list_free(struct user_list *list)
{
    free(list->users);
    *list = (struct user_list){0};
}

const struct user *user_list_find(const struct user_list *list, struct slice name)
{
    if (list->count == 0)
        return NULL;
    return bsearch(&(struct user){.name = name}, list->users, list->count, sizeof *list->users,
                   compare_names);
}

bool user_list_take_rule(struct slice *rules, struct slice *rule)
{
    *rule = text_take_until(rules, ' ');
    while (rule->len > 0 && rule->data[0] == '(' && rule->data[rule->len - 1] != ')' &&
           rules->len > 0)
        rule->len += 1 + text_take_until(rules, ' ').len;
    return rule->len > 0 || rules->len > 0;
}

bool user_list_has_rule(const struct user *user, const char *rule)
{
    for (struct slice rest = user->rules, own; user_list_take_rule(&rest, &own);)
        if (slice_equal(own, slice_str(rule)))
            return true;
    return false;
}

uint32_t user_list_count_passwords(const struct user *user)
{
    uint32_t count = 0;

    for (struct slice rest = user->rules, rule; user_list_take_rule(&rest, &rule);)
        count += slice_has_prefix(rule, slice_str("#"));
    return count;
}

void user_list_hash_rule(const char *password, char rule[USER_LIST_HASH_RULE])
{
    uint8_t sha256[MAC_BYTES];

    mac_sha256(slice_str(password), sha256);
    rule[0] = '#';
    number_format_hex(slice_of(sha256, sizeof sha256), rule + 1);
}

/* The last rule that covers the command decides. Keys, channels and databases do not matter to it. */
static bool allows_setuser(struct slice rules)
{
    static const char *const covering[] = {"@all",  "@admin", "@dangerous",
                                           "@slow", "acl",    "acl|setuser"};
    bool allowed = false;

    for (struct slice rule; user_list_take_rule(&rules, &rule);) {
        if (rule.len == 0 || (rule.data[0] != '+' && rule.data[0] != '-'))
            continue;
        for (size_t i = 0; i < sizeof covering / sizeof *covering; i++)
            if (slice_is_word(slice_of(rule.data + 1, rule.len - 1), covering[i]))
                allowed = rule.data[0] == '+';
    }
    return allowed;
}

bool user_list_may_change_users(const struct user *user)
{
    bool allowed = allows_setuser(user->rules);

    for (struct slice rest = user->rules, rule; !allowed && user_list_take_rule(&rest, &rule);)
        if (rule.len > 2 && rule.data[0] == '(')
            allowed = allows_setuser(slice_of(rule.data + 1, rule.len - 2));
    return allowed && user_list_has_rule(user, "on");
}

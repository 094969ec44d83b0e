/* Users in the form of ACL LIST, "user NAME RULES", and what backup and restore must know about their rules. The node remains
 * the judge of the rules, so this reads only the canonical words that ACL LIST prints. */
#ifndef CLOCKWISE_TOOLS_BACKUP_FORMAT_USER_LIST_H
#define CLOCKWISE_TOOLS_BACKUP_FORMAT_USER_LIST_H

#include "base/buf.h"
#include "base/mac.h"

#define USER_LIST_HASH_RULE (2 + 2 * MAC_BYTES) /* '#', the digits, and the final 0 */

struct user {
    struct slice name, rules;
};

struct user_list {
    uint32_t count;
    struct user *users; /* sorted by name */
};

/* Each line of `text` is one user, and ends with LF. The list points into the text. -ERR_FORMAT: a line is malformed, or a name
 * occurs twice; -ERR_NOMEM. Free the list in either case. */
int user_list_parse(struct slice text, struct user_list *list);
void user_list_free(struct user_list *list);

/* NULL if there is none. */
const struct user *user_list_find(const struct user_list *list, struct slice name);

/* Remove the first rule from *rules. A selector is one rule. False at the end. */
bool user_list_take_rule(struct slice *rules, struct slice *rule);

bool user_list_has_rule(const struct user *user, const char *rule);
uint32_t user_list_count_passwords(const struct user *user);

/* The rule that adds this password. */
void user_list_hash_rule(const char *password, char rule[USER_LIST_HASH_RULE]);

/* Is the user on, and do its own rules or a selector allow ACL SETUSER? */
bool user_list_may_change_users(const struct user *user);

#endif

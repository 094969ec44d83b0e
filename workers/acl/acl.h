/* The users of a node, as one worker knows them: found by name, read from and written as text in the
 * format of Redis's ACL files, asked who may log in and who may run what. Knows no file and no other
 * node (acl_store.h does). Used by workers; one thread; no system call. */
#ifndef CLOCKWISE_WORKERS_ACL_H
#define CLOCKWISE_WORKERS_ACL_H

#include "workers/acl/acl_user.h"

#define ACL_WHY 512 /* bytes of a reason, with the final 0 */

struct command;

struct acl {
    uint32_t count;
    struct acl_user **users;   /* by name; there is always "default" */
    struct acl_user *standard; /* the default user: who everybody is that has not logged in */
    uint64_t version;          /* rises with every change */
};

/* Only the default user, who may do everything; without a password if requirepass is empty (or
 * NULL). -ERR_NOMEM. */
int acl_open(struct acl *a, const char *requirepass);
void acl_close(struct acl *a);

/* NULL if there is none; borrowed until the next change. */
struct acl_user *acl_find(const struct acl *a, struct slice name);

/* Put a user in, in place of one of its name; takes the reference over, also on error. -ERR_LIMIT,
 * -ERR_NOMEM. */
int acl_put(struct acl *a, struct acl_user *u);

/* The same without LIMIT_ACL_USERS, which the changes of several nodes can exceed together. */
int acl_put_unlimited(struct acl *a, struct acl_user *u);

/* Open a set that shares the users of another. 0 or -ERR_NOMEM. */
int acl_copy(const struct acl *a, struct acl *copy);

/* False if there is none of that name. The default user cannot go. */
bool acl_remove(struct acl *a, struct slice name);

/* Does a new connection have to log in? */
static inline bool acl_closed(const struct acl *a)
{
    return !a->standard->on || !a->standard->nopass;
}

/* The user with this name and password, or NULL. Takes the same time for a user that does not exist. */
struct acl_user *acl_login(const struct acl *a, struct slice name, struct slice password);

/* Give the default user this password alone, which may be given as '#' and its SHA-256 in small hex
 * letters; NULL or "": no password. True if that changed anything;
 * *rc is 0 or -ERR_NOMEM. */
bool acl_require(struct acl *a, const char *password, int *rc);

/* All users from text, one "user NAME RULES..." in a line; '#' begins a comment. births: each line
 * begins with the user's number, as acl_print() writes them; otherwise users of other make than in
 * `a` count as new ones. A text without the default user leaves that one as it is in `a`. All or
 * nothing: -ERR_INVAL with "name:line: word: reason", -ERR_LIMIT, -ERR_NOMEM. */
int acl_parse(struct acl *a, struct slice text, const char *name, bool births, char why[ACL_WHY]);

/* Append all users as text. */
int acl_print(const struct acl *a, bool births, struct buf *out);

/* May a user run this on a connection in `database`? *bad: the argument that it may not touch. If all sets
 * of rules refuse, the verdict is that of the set that came furthest. */
enum acl_verdict { ACL_ALLOWED, ACL_NO_DATABASE, ACL_NO_COMMAND, ACL_NO_KEY, ACL_NO_CHANNEL };
enum acl_verdict acl_check(const struct acl_user *u, uint32_t database, const struct command *c,
                           uint32_t argc, const struct slice *argv, uint32_t *bad);

/* The same for one set of rules (acl_user_rule_set()), without the user's selectors. */
enum acl_verdict acl_check_rule_set(const struct acl_user *u, uint32_t database,
                                    const struct command *c, uint32_t argc,
                                    const struct slice *argv, uint32_t *bad);

/* May a user publish or subscribe to this? As in Redis, a pattern must equal one of the user's. */
bool acl_check_channel(const struct acl_user *u, struct slice name, bool is_pattern);

/* Do the key patterns and databases of the user or of a selector allow reading this key? */
bool acl_check_read(const struct acl_user *u, uint32_t database, struct slice key);

/* Does one set of rules allow the command on every key of the database? Then the command may use the leases of other users. */
bool acl_check_every_key(const struct acl_user *u, uint32_t database, const struct command *c,
                         uint32_t argc, const struct slice *argv);

/* For what only a command's handler knows. Does one set of rules allow both the command and writing this key? Does one
 * allow both the command and these databases, which are a bit for each or ACL_ALL_DATABASES? */
bool acl_check_write(const struct acl_user *u, uint32_t database, const struct command *c,
                     uint32_t argc, const struct slice *argv, struct slice key);
bool acl_check_databases(const struct acl_user *u, uint64_t databases, const struct command *c,
                         uint32_t argc, const struct slice *argv);

/* Does one set of rules allow this command, which has no keys, in any database? */
bool acl_check_anywhere(const struct acl_user *u, uint32_t argc, const struct slice *argv);

#endif

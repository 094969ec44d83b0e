/* Which keys a command that lists key names shows to a user. Used by workers; no system call.
 *
 * A key is shown if one set of the user's rules allows both the command and reading that key. */
#ifndef CLOCKWISE_WORKERS_ACL_LISTING_H
#define CLOCKWISE_WORKERS_ACL_LISTING_H

#include "workers/acl/acl.h"

struct acl_listing {
    bool shows_all;
    bool allows[LIMIT_ACL_SELECTORS + 1]; /* the command, for each set of rules */
};

struct acl_listing acl_listing_of(const struct acl_user *u, uint32_t database,
                                  const struct command *c, uint32_t argc, const struct slice *argv);

/* `u` is the user of acl_listing_of(). */
bool acl_listing_shows(const struct acl_listing *listing, const struct acl_user *u,
                       struct slice key);

/* Is it a SCAN with the option COMPLETE? *pattern is then that of MATCH, or "*". */
bool acl_listing_is_complete(const struct command *c, uint32_t argc, const struct slice *argv,
                             struct slice *pattern);

/* Does one set of rules allow reading every key that matches the pattern? It compares only the patterns, because an answer that
 * depends on the keys would reveal their names. So it may say no although the keys are the same. */
bool acl_listing_covers(const struct acl_user *rules, struct slice pattern);

#endif

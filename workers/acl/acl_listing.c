/* The keys that a listing shows to a user. See acl_listing.h. */
#include "workers/acl/acl_listing.h"

#include "base/check.h"
#include "base/glob.h"
#include "core/linearizable/data/data_options.h"
#include "workers/table/command.h"

bool acl_listing_covers(const struct acl_user *rules, struct slice pattern)
{
    for (uint32_t i = 0; i < rules->pattern_count; i++) {
        const char *text = rules->patterns[i].text;
        size_t literal = strcspn(text, "*?[\\");
        bool is_prefix = strcmp(text + literal, "*") == 0;

        if (rules->patterns[i].access & ACL_ACCESS_READ &&
            (is_prefix ? slice_has_prefix(pattern, slice_of(text, literal))
                       : slice_equal(pattern, slice_str(text))))
            return true;
    }
    return rules->all_keys;
}

struct acl_listing acl_listing_of(const struct acl_user *u, uint32_t database,
                                  const struct command *c, uint32_t argc, const struct slice *argv)
{
    struct acl_listing listing = {};

    ASSERT(u->selector_count <= LIMIT_ACL_SELECTORS);
    for (uint32_t i = 0; i <= u->selector_count; i++) {
        const struct acl_user *rules = acl_user_rule_set(u, i);

        listing.allows[i] =
            acl_check_rule_set(rules, database, c, argc, argv, &(uint32_t){}) == ACL_ALLOWED;
        listing.shows_all |= listing.allows[i] && acl_listing_covers(rules, slice_str("*"));
    }
    return listing;
}

static bool may_read(const struct acl_user *rules, struct slice key)
{
    for (uint32_t i = 0; i < rules->pattern_count; i++)
        if (rules->patterns[i].access & ACL_ACCESS_READ &&
            glob_match(slice_str(rules->patterns[i].text), key, false))
            return true;
    return false;
}

bool acl_listing_shows(const struct acl_listing *listing, const struct acl_user *u,
                       struct slice key)
{
    if (listing->shows_all)
        return true;
    for (uint32_t i = 0; i <= u->selector_count; i++)
        if (listing->allows[i] && may_read(acl_user_rule_set(u, i), key))
            return true;
    return false;
}

bool acl_listing_is_complete(const struct command *c, uint32_t argc, const struct slice *argv,
                             struct slice *pattern)
{
    struct data_scan_options options;

    if (!(c->key_flags & KEY_SCAN_OPTIONS) ||
        data_options_scan(argc, argv, 2, DATA_SCAN_KEYS, &options) != nullptr)
        return false;
    *pattern = options.pattern != nullptr ? *options.pattern : slice_str("*");
    return options.is_complete;
}

/* Categories of commands: those that the table names, and those that follow from flags. Runs in
 * workers; makes no system call. */
#include "workers/acl/acl_category.h"

#include <strings.h>

/* bit: in enum command_acl; 0: see acl_category_has(), or no command here is of this kind. */
static const struct {
    const char *name;
    uint32_t bit;
} categories[] = {
    {"keyspace", ACL_KEYSPACE},
    {"read", 0},
    {"write", 0},
    {"set", ACL_SET},
    {"sortedset", ACL_SORTEDSET},
    {"list", ACL_LIST},
    {"hash", ACL_HASH},
    {"string", ACL_STRING},
    {"bitmap", ACL_BITMAP},
    {"hyperloglog", ACL_HYPERLOGLOG},
    {"geo", ACL_GEO},
    {"stream", ACL_STREAM},
    {"pubsub", 0},
    {"admin", ACL_ADMIN},
    {"fast", 0},
    {"slow", 0},
    {"blocking", ACL_BLOCKING},
    {"dangerous", ACL_DANGEROUS},
    {"connection", ACL_CONNECTION},
    {"transaction", ACL_TRANSACTION},
    {"scripting", ACL_SCRIPTING},
};

#define COUNT (sizeof categories / sizeof *categories)

const char *acl_category_name(size_t index)
{
    return index < COUNT ? categories[index].name : NULL;
}

int acl_category_find(struct slice name)
{
    for (size_t i = 0; i < COUNT; i++)
        if (strlen(categories[i].name) == name.len &&
            strncasecmp(categories[i].name, (const char *)name.data, name.len) == 0)
            return (int)i;
    return -1;
}

bool acl_category_has(int category, const struct command *c)
{
    const char *name = categories[category].name;

    if (categories[category].bit != 0)
        return c->acl & categories[category].bit;
    if (strcmp(name, "read") == 0)
        return command_is_read(c);
    if (strcmp(name, "write") == 0)
        return command_is_write(c);
    if (strcmp(name, "pubsub") == 0)
        return c->flags & CMD_PUBSUB;
    if (strcmp(name, "fast") == 0)
        return c->flags & CMD_FAST;
    if (strcmp(name, "slow") == 0)
        return !(c->flags & CMD_FAST);
    return false;
}

bool acl_category_denies(int category, const struct command *c)
{
    const char *name = categories[category].name;

    return acl_category_has(category, c) || (c->flags & CMD_WRITE && strcmp(name, "write") == 0) ||
           (c->flags & CMD_FILTERS_KEYS &&
            (strcmp(name, "read") == 0 || strcmp(name, "keyspace") == 0));
}

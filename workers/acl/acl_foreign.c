/* Commands and categories of Redis and Valkey that Clockwise lacks: see acl_foreign.h. Runs in workers;
 * makes no system call. */
#include "workers/acl/acl_foreign.h"

#include "base/text.h"

#include <string.h>

/* Each string is a list of names. A container stands for all its subcommands. */
static const char *const commands[] = {
#define REFUSED(group, names, why) names,
#include "workers/table/command_refused.def"
#undef REFUSED
    /* Redis 6 */
    "stralgo post host: sentinel|debug sentinel|info-cache sentinel|simulate-failure",
    /* Redis 8 */
    "digest msetex sflush trimslots xackdel xdelex cluster|migration",
    "vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim",
    /* Valkey 8 and 9 */
    "clusterscan commandlog client|capa client|import-source script|show",
    "cluster|cancelslotmigrations cluster|flushslot cluster|getslotmigrations",
    "cluster|migrateslots cluster|slot-stats cluster|syncslots",
};

/* Of the modules that Redis and Valkey publish. */
static const char categories[] = "bloom cms cuckoo json search tdigest timeseries topk";

static bool is_listed(const char *list, struct slice name)
{
    return text_list_contains(slice_str(list), ' ', name);
}

/* Modules name their commands MODULE.COMMAND, as Clockwise names its own. */
static bool is_of_module(struct slice name)
{
    const uint8_t *dot = memchr(name.data, '.', name.len);

    if (dot == NULL || dot == name.data || dot == name.data + name.len - 1)
        return false;
    for (size_t i = 0; i < name.len; i++)
        if (name.data[i] == 0 || !strchr("abcdefghijklmnopqrstuvwxyz0123456789._-", name.data[i]))
            return false;
    return !slice_equal(slice_of(name.data, (size_t)(dot - name.data)), slice_str("cw"));
}

bool acl_foreign_command(struct slice name)
{
    const uint8_t *bar = memchr(name.data, '|', name.len);
    struct slice first = bar != NULL ? slice_of(name.data, (size_t)(bar - name.data)) : name;

    for (size_t i = 0; i < sizeof commands / sizeof *commands; i++)
        if (is_listed(commands[i], name) || is_listed(commands[i], first))
            return true;
    return is_of_module(first);
}

bool acl_foreign_category(struct slice name)
{
    return is_listed(categories, name);
}

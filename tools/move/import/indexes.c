/* Lists the search indexes of a server or a snapshot as not moved. */
#include "tools/move/import/indexes.h"

#include <inttypes.h>

/* RediSearch indexes only database 0. A user who selects keys or another database has not asked for the indexes. */
static void count_indexes(struct copy *c, uint64_t count)
{
    c->indexes += count;
    if (c->match == NULL && (c->all_databases || c->source.database == 0))
        c->lacks_indexes = true;
}

static void list_index(struct copy *c, struct slice name)
{
    count_indexes(c, 1);
    copy_list(c, "not moved: search index", name, "Clockwise has no FT.SEARCH");
}

void indexes_from_file(struct copy *c, const struct rdb_file *file)
{
    if (c->indexes > 0)
        return;
    for (struct slice rest = buf_slice(&file->indexes), name;
         rest.len > 0 && varint_take_string(&rest, &name);)
        list_index(c, name);
    if (file->unnamed_indexes > 0) {
        count_indexes(c, file->unnamed_indexes);
        copy_note(c,
                  "cannot read the names of %" PRIu64 " search indexes; run FT._LIST at the source",
                  file->unnamed_indexes);
    }
}

void indexes_from_server(struct copy *c)
{
    const struct reply *reply;

    if (c->indexes > 0 || c->source.clockwise || copy_stopped(c))
        return;
    copy_call(c, &c->source.pipe, 1, (const struct slice[]){slice_str("FT._LIST")}, &reply);
    /* A server without the module says that the command is unknown, whatever the user's rights. */
    if (reply_is_error(reply, "NOPERM"))
        copy_note(c, "cannot tell whether the source has search indexes, which are not moved; its "
                     "user needs +ft._list");
    for (uint32_t i = 1; i < reply->span; i++)
        list_index(c, reply[i].text);
}

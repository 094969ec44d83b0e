/* The shards that a request names. Runs in workers; only reads the ring view. */
#include "workers/client/database_target.h"

#include "core/ring/position.h"
#include "workers/client/call.h"

uint32_t database_target_shard(const struct engine *e, uint32_t database, struct slice key)
{
    return data_row_shard_of_slot(position_slot_of_key(key), e->view->shards[database].bits);
}

static void add_shard(struct database_target *t, uint32_t shard)
{
    if (shard_bitmap_has(&t->shards, shard))
        return;
    shard_bitmap_add(&t->shards, shard);
    if (t->count++ == 0)
        t->group = group_of_shard(group_database(t->group), shard);
    else
        t->several = true;
}

void database_target_add_all(struct database_target *t, const struct engine *e)
{
    for (uint32_t shard = 0; shard < engine_shards(e, group_database(t->group)); shard++)
        add_shard(t, shard);
}

void database_target_add(struct database_target *t, const struct call *call)
{
    const struct command *c = call->command;
    uint32_t key = command_next_key(c, call->argc, call->argv, 0);

    if (c->flags & CMD_SCRIPT) {
        t->several = true;
        t->writes_any |= command_may_write(c);
    }
    if (c->flags & CMD_SORTS)
        t->several |= command_key_pattern(c, call->argc, call->argv) != 0;
    /* The name of a lock is no key. Only CW.REVISION has both flags and a key. */
    if (c->flags & CMD_COORDINATION && (key == 0 || !(c->flags & CMD_KEYSPACE))) {
        add_shard(t, 0);
        return;
    }
    if (key == 0 && c->flags & CMD_KEYSPACE && !(c->flags & CMD_SCRIPT))
        database_target_add_all(t, call->engine);
    for (; key != 0; key = command_next_key(c, call->argc, call->argv, key))
        add_shard(t,
                  database_target_shard(call->engine, group_database(t->group), call->argv[key]));
}

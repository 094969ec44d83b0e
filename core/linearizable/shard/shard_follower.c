/* What a replica that serves reads needs of this folder: the leader's answer to a ping, and the stored locks. */
#include "core/linearizable/shard/shard_intent.h"
#include "core/linearizable/shard/shard_locks.h"

/* After this many rows of locks, every key counts as locked. A run of deleted rows counts as one. */
#define MOST_ROWS 128

int shard_follower_ping(struct group_set *s, struct group_id group, uint64_t token)
{
    const struct shard_step step = {.op = SHARD_PING, .id.serial = 1};
    uint8_t bytes[SHARD_STEP_MAX];

    return group_forwarder_submit(s, &s->controls[group.number], &(struct group_pipeline){0}, token,
                                  0, shard_encode_step(&step, bytes), slice_of(NULL, 0));
}

bool shard_follower_parse_ping(struct slice reply, struct group_position *commit, uint64_t *time_ms)
{
    struct slice kind;

    return slice_take(&reply, 1, &kind) && kind.data[0] == SHARD_DONE &&
           varint_take(&reply, &commit->era) && varint_take(&reply, &commit->index) &&
           varint_take(&reply, time_ms) && commit->era != 0 && *time_ms < GROUP_TIME_LIMIT_MS;
}

int shard_follower_visit_locks(const struct data_keyspace *keyspace,
                               void (*visit)(void *arg, struct hash128 id), void *arg, bool *some,
                               bool *all)
{
    struct data_row_key key;
    struct slice prefix = shard_intent_table(&key, SHARD_TABLE_LOCKS), bytes;
    struct shard_prepared prepared;
    struct data_row row;
    int rc = keyspace->seek(keyspace->context, prefix, &row);

    *some = *all = false;
    for (uint32_t count = 0; rc >= 0 && !*all && slice_has_prefix(row.key, prefix); count++) {
        if (rc != DATA_DELETED &&
            (!slice_take(&row.value, 1, &bytes) || !shard_prepared_unpack(&row.value, &prepared)))
            return -ERR_CORRUPT;
        *all = count == MOST_ROWS || (rc != DATA_DELETED && prepared.modes & SHARD_WRITES_ALL);
        *some |= *all || rc != DATA_DELETED;
        while (rc != DATA_DELETED && slice_take(&row.value, sizeof(struct hash128), &bytes))
            visit(arg, (struct hash128){load_le64(bytes.data), load_le64(bytes.data + 8)});
        rc = keyspace->next(keyspace->context, &row);
    }
    return rc >= 0 || rc == -ERR_NOTFOUND ? 0 : rc;
}

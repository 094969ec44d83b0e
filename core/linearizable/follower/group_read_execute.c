/* Executes read-only commands on a replica's applied rows. It never pauses, waits for the disk or changes the replica.
 *
 * The commands are the leader's. One that meets an expired key deletes it, and PFCOUNT stores its result. Such changes go to
 * private rows, which are dropped after the command. */
#include "core/linearizable/follower/group_read.h"

#include "core/linearizable/data/data_request.h"
#include "core/linearizable/shard/shard_impl.h"

#define PAUSE_WORK (8u << 10)

/* Rows. */

static void begin_read(const struct group_execution *x)
{
    const struct group_set_host *host = &x->replica->set->host;

    if (host->defer != NULL)
        host->defer(host->context, x->misses == 0, x->misses == 0 ? x->ahead : 0);
    group_disk_omit_values(x->rows.disk, &x->leader, true);
}

static int end_read(struct group_execution *x, int rc)
{
    const struct group_set_host *host = &x->replica->set->host;

    if (host->defer != NULL)
        host->block(host->context);
    group_disk_omit_values(x->rows.disk, &x->leader, false);
    x->misses += rc == -ERR_COLD;
    x->work += rc == DATA_DELETED ? DATA_DELETED_ROWS * DATA_ACCESS_WORK : DATA_ACCESS_WORK;
    return rc;
}

static bool is_head(struct slice key)
{
    return key.len > DATA_TABLE_PREFIX && key.data[0] == DATA_SPACE_EPOCH &&
           key.data[DATA_TABLE_PREFIX - 1] == DATA_TABLE_HEAD;
}

/* After a miss on a head row the command goes on, so that one MGET finds all its missing pages. */
static int get_row(void *execution, struct slice key, struct slice *value)
{
    struct group_execution *x = execution;
    const struct group_disk *disk = x->rows.disk;
    int rc = x->rows.row_count > 0 ? group_rows_get_in_memory(&x->rows, key, value)
                                   : GROUP_ROWS_NOT_CACHED;

    if (rc != GROUP_ROWS_NOT_CACHED)
        return rc;
    if (key.data[0] == DATA_SPACE_STATE) {
        *value = slice_of(x->state_row, x->state_len);
        return 0;
    }
    begin_read(x);
    rc = end_read(x, disk->get(disk->log.context, key, value));
    return rc == -ERR_COLD && is_head(key) && x->misses < LIMIT_COLD_MISSES ? -ERR_NOTFOUND : rc;
}

static int seek_row(void *execution, struct slice key, struct data_row *row)
{
    struct group_execution *x = execution;

    begin_read(x);
    return end_read(x, group_rows_seek_bounded(&x->rows, key, row));
}

static int next_row(void *execution, struct data_row *row)
{
    struct group_execution *x = execution;

    begin_read(x);
    return end_read(x, group_rows_next_bounded(&x->rows, row));
}

static int put_row(void *execution, struct slice key, struct slice value)
{
    return group_rows_put(&((struct group_execution *)execution)->rows, key, value);
}

static int delete_row(void *execution, struct slice key)
{
    return group_rows_delete(&((struct group_execution *)execution)->rows, key);
}

/* The rest of the keyspace. */

static uint64_t now_ms(void *execution)
{
    return GROUP_BUG(FOLLOWER_SHOWS_EXPIRED) ? 0 : ((struct group_execution *)execution)->time_ms;
}

static uint64_t random_bits(void *execution)
{
    const struct group_set_host *host = &((struct group_execution *)execution)->replica->set->host;

    return host->random_bits(host->context);
}

static int count_work(void *execution, uint64_t work)
{
    struct group_execution *x = execution;

    if (work > x->work_limit)
        return -ERR_LIMIT;
    x->work_limit -= work;
    x->work += work;
    return 0;
}

static bool is_locked(void *execution, struct hash128 id)
{
    const struct group_locked *locked = ((struct group_execution *)execution)->locked;
    uint32_t bit = id.low % GROUP_LOCKED_BITS;

    return (locked->all || locked->keys[bit / 8] >> bit % 8 & 1) &&
           !GROUP_BUG(FOLLOWER_IGNORES_LOCKS);
}

/* The transaction may have committed and been acknowledged. Only the leader learns in time. */
static int request_lock(void *execution, enum data_lock_request what, struct hash128 id)
{
    bool of_key = what == DATA_LOCK_READ || what == DATA_LOCK_WRITE;

    return (of_key ? is_locked(execution, id) : ((struct group_execution *)execution)->locked->some)
               ? -ERR_LOCKED
               : 0;
}

int group_execution_begin(struct group_execution *x, struct group_replica *r,
                          struct group_locked *locked, struct group_uses *uses)
{
    const struct group_set *s = r->set;
    struct data_row_key key;
    struct slice row;

    *x = (struct group_execution){.replica = r, .locked = locked, .rows.disk = r->disk};
    resp_init(&x->reply);
    /* This row is always in memory (group_pinned.h). */
    int rc = r->disk->get(r->disk->log.context, data_row_space(&key, DATA_SPACE_STATE), &row);

    if (rc != 0 || (rc = data_row_decode_state(row, &x->state)) != 0)
        return rc;
    if (row.len > sizeof x->state_row)
        return -ERR_CORRUPT;
    memcpy(x->state_row, row.data, x->state_len = row.len);
    rand_seed(&x->rows.rand, x->rows.seed = x->state.seed);
    x->leader = (struct data_leader){.follows = true,
                                     .shard = group_shard(r->group),
                                     .guarded = x->state.announced_bits != 0,
                                     .uses = &uses->keys,
                                     .changes = &x->changes};
    x->keyspace = (struct data_keyspace){.context = x,
                                         .database = r->database,
                                         .databases = s->view->groups.databases,
                                         .get = get_row,
                                         .put = put_row,
                                         .del = delete_row,
                                         .seek = seek_row,
                                         .next = next_row,
                                         .now_ms = now_ms,
                                         .random_bits = random_bits,
                                         .settings = s->options.settings,
                                         .leader = &x->leader,
                                         .allows_probes = true,
                                         .execution_ns = s->host.execution_ns,
                                         .pause = count_work,
                                         .pause_work = PAUSE_WORK,
                                         .request_lock = request_lock,
                                         .is_locked = is_locked};
    return 0;
}

static void add_locked_key(void *keys, struct hash128 id)
{
    uint32_t bit = id.low % GROUP_LOCKED_BITS;

    ((uint8_t *)keys)[bit / 8] |= (uint8_t)(1u << bit % 8);
}

static int load_locks(struct group_execution *x, struct group_position at)
{
    struct group_locked *locked = x->locked;

    if (!x->leader.guarded || (locked->as_of.era == at.era && locked->as_of.index == at.index))
        return 0;
    *locked = (struct group_locked){0};
    int rc = shard_follower_visit_locks(&x->keyspace, add_locked_key, locked->keys, &locked->some,
                                        &locked->all);

    if (rc == 0)
        locked->as_of = at;
    return rc;
}

int group_execution_run(struct group_execution *x, struct group_position at, struct slice request)
{
    ASSERT(x->state_len > 0 && x->rows.row_count == 0);
    x->misses = 0;
    x->work_limit = LIMIT_GROUP_READ_WORK;
    resp_clear(&x->reply);
    int rc = request.len > 0 && request.data[0] == DATA_REQUEST_COMMAND ? load_locks(x, at)
                                                                        : -ERR_FORMAT;

    if (rc == 0)
        rc = data_request_execute(&x->keyspace, &x->effects, request, false, &x->reply);
    group_rows_undo(&x->rows, NULL);
    buf_clear(&x->effects);
    buf_clear(&x->changes);
    x->work += request.len + resp_len(&x->reply);
    if (x->misses > 0 && (rc != 0 || !GROUP_BUG(FOLLOWER_COLD_AS_ABSENT)))
        return -ERR_COLD;
    return rc == 0 && (x->reply.failed || resp_len(&x->reply) > LIMIT_GROUP_READ_WORK) ? -ERR_LIMIT
                                                                                       : rc;
}

void group_execution_end(struct group_execution *x)
{
    ASSERT(x->leader.evictor == NULL && x->leader.slots == NULL);
    group_rows_free(&x->rows);
    buf_free(&x->effects);
    buf_free(&x->changes);
    resp_free(&x->reply);
}

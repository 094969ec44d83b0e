/* Loads the rows of a backup into a scratch file, and runs read commands on them. See local_shard.h. */
#include "tools/move/export/local_shard.h"

#include "base/err.h"
#include "core/linearizable/data/data_effects.h"
#include "store/lmdb/lmdb_env.h"
#include "tools/move/format/psync.h"

#include <limits.h>
#include <stdio.h>
#include <unistd.h>

#define EPOCH 0

/* A backup saves a key that has a lease with this expiry (group_copy.c). */
#define LEASED_EXPIRY_MS 1

/* In the worst case, each record copies and splits a whole path of the tree. This is address space, and takes no disk. */
#define ROOM_BYTES ((uint64_t)4 << 30)

/* The keyspace. */

static int get_row(void *shard, struct slice key, struct slice *value)
{
    return lmdb_reader_get(((struct local_shard *)shard)->env, LMDB_DATA, key, value);
}

static int seek_row(void *shard, struct slice key, struct data_row *row)
{
    return lmdb_reader_seek(((struct local_shard *)shard)->env, LMDB_DATA, key, &row->key,
                            &row->value);
}

static int next_row(void *shard, struct data_row *row)
{
    return lmdb_reader_step(((struct local_shard *)shard)->env, LMDB_DATA, &row->key, &row->value);
}

/* A read writes only to delete a key that has expired. */
static int refuse_delete(void *shard, struct slice key)
{
    (void)shard;
    (void)key;
    return -ERR_DENIED;
}

static int refuse_put(void *shard, struct slice key, struct slice value)
{
    (void)value;
    return refuse_delete(shard, key);
}

static uint64_t read_clock(void *shard)
{
    return ((struct local_shard *)shard)->now_ms;
}

/* Loading. */

static int put_state(struct local_shard *s, uint64_t seed)
{
    /* A lookup takes a head for damaged if the state's counters are too low for it. */
    const struct data_state state = {.seed = seed,
                                     .epoch = EPOCH,
                                     .revision = ((uint64_t)DATA_ERAS << DATA_COUNTER_BITS) - 1,
                                     .generation = INT64_MAX,
                                     .keys = INT64_MAX,
                                     .expiring = INT64_MAX};
    uint8_t bytes[DATA_STATE_MAX];
    struct slice value = slice_of(bytes, data_row_encode_state(&state, bytes));
    struct data_row_key key;
    int rc = lmdb_write_begin(s->env);

    return rc != 0 ? rc
                   : lmdb_write_end(s->env,
                                    lmdb_write_put(s->env, LMDB_DATA,
                                                   data_row_space(&key, DATA_SPACE_STATE), value));
}

int local_shard_open(struct local_shard *s, const char *folder, uint64_t seed, uint64_t now_ms)
{
    static const struct data_settings settings = {.reply_bytes = PIPELINE_MAX_REPLY};

    *s = (struct local_shard){.folder = folder,
                              .now_ms = now_ms,
                              .keyspace = {.context = s,
                                           .get = get_row,
                                           .put = refuse_put,
                                           .del = refuse_delete,
                                           .seek = seek_row,
                                           .next = next_row,
                                           .now_ms = read_clock,
                                           .random_bits = read_clock,
                                           .settings = &settings,
                                           .packs = true,
                                           .pause_work = 1u << 20}};
    resp_init(&s->reply);
    data_row_table(&s->next_head, EPOCH, DATA_TABLE_HEAD);
    int rc = lmdb_env_create(&s->env, folder);

    return rc != 0 ? rc : put_state(s, seed);
}

static void delete_file(const struct local_shard *s, const char *name)
{
    char path[PATH_MAX];

    if (snprintf(path, sizeof path, "%s/%s", s->folder, name) < (int)sizeof path)
        unlink(path);
}

void local_shard_close(struct local_shard *s)
{
    if (s->env != NULL)
        lmdb_env_close(s->env);
    delete_file(s, "data.mdb");
    delete_file(s, "lock.mdb");
    buf_free(&s->words);
    buf_free(&s->effects);
    resp_free(&s->reply);
}

/* core/linearizable/value/data_restore.h describes the keys. No read needs the garbage rows or the scripts. */
static int load_record(struct local_shard *s, const struct data_effect *record)
{
    struct slice from = record->row.key;
    struct data_row_key key;

    if (from.len == 0 || from.len > DATA_ROW_KEY_MAX - DATA_TABLE_PREFIX)
        return -ERR_FORMAT;
    if (from.data[0] != DATA_TABLE_HEAD && from.data[0] != DATA_TABLE_ELEMENT)
        return 0;
    data_row_table(&key, EPOCH, from.data[0]);
    data_row_add_bytes(&key, slice_of(from.data + 1, from.len - 1));
    if (record->kind == DATA_EFFECT_PUT)
        return lmdb_write_put(s->env, LMDB_DATA, data_row_slice(&key), record->row.value);
    int rc = lmdb_write_del(s->env, LMDB_DATA, data_row_slice(&key));

    return rc == -ERR_NOTFOUND ? 0 : rc;
}

int local_shard_load(struct local_shard *s, struct slice records)
{
    struct data_effect record;

    lmdb_env_make_room(s->env, lmdb_env_bytes(s->env) + ROOM_BYTES);
    int rc = lmdb_write_begin(s->env);

    if (rc != 0)
        return rc;
    while (rc == 0 && records.len > 0) {
        rc = data_effects_next(&records, &record);
        if (rc == 0)
            rc = load_record(s, &record);
    }
    return lmdb_write_end(s->env, rc);
}

/* Reading. */

static bool has_passed(const struct local_shard *s, uint64_t expiry_ms)
{
    return expiry_ms != 0 && expiry_ms < s->now_ms;
}

int local_shard_next_key(struct local_shard *s, struct slice *name, enum local_key *state)
{
    struct slice table = slice_of(s->next_head.bytes, DATA_TABLE_PREFIX), inline_value;
    struct data_head head;
    struct data_row row;
    int rc = seek_row(s, data_row_slice(&s->next_head), &row);

    if (rc == 0)
        rc = slice_has_prefix(row.key, table)
                 ? data_row_decode_head(row.value, &head, name, &inline_value)
                 : -ERR_NOTFOUND;
    if (rc != 0)
        return rc;
    s->next_head.len = 0;
    data_row_add_bytes(&s->next_head, row.key);
    data_row_add_number(&s->next_head, 0, 1);
    if (head.expiry_ms == LEASED_EXPIRY_MS)
        *state = LOCAL_KEY_LEASED;
    else if (has_passed(s, head.expiry_ms) || has_passed(s, head.last_field_ms))
        *state = LOCAL_KEY_EXPIRED;
    else
        *state = LOCAL_KEY_LIVE;
    return 0;
}

static void execute(struct local_shard *s, uint32_t argc, const struct slice *argv)
{
    const struct data_command *command = data_command_lookup(argc, argv);
    struct data_txn txn;

    ASSERT(command != NULL && !command->writes);
    data_begin(&txn, &s->keyspace, &s->effects);
    txn.reply = &s->reply;
    if (data_execute(&txn, command, argc, argv, &s->reply) != 0) {
        resp_clear(&s->reply);
        resp_error(&s->reply, txn.failure);
    }
    data_abort(&txn);
}

int local_shard_serve(void *shard, struct slice *commands, struct buf *replies)
{
    struct local_shard *s = shard;
    int rc = psync_take_command(commands, &s->words);

    if (rc != 0)
        return rc;
    execute(s, (uint32_t)(buf_len(&s->words) / sizeof(struct slice)),
            (const struct slice *)buf_head(&s->words));
    return pipeline_move_reply(&s->reply, replies);
}

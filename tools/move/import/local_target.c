/* See local_target.h.
 *
 * An element does not name its key. So when a head leaves memory, an *owner* row with its slot is put just before its elements. Those
 * without an owner are garbage. */
#include "tools/move/import/local_target.h"

#include "base/err.h"
#include "core/ring/position.h"
#include "store/lmdb/lmdb_env.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <unistd.h>

#define EPOCH     0
#define OWNER_KEY (DATA_TABLE_PREFIX + sizeof(uint64_t))

/* A put may change a page of its own, but most share one. */
#define COMMIT_BYTES ((size_t)8 << 20)
#define PUT_BYTES    512

#define ROOM_BYTES ((uint64_t)4 << 30) /* of address space, for one transaction */

static int begin_writing(struct local_target *t)
{
    int rc = t->is_writing ? lmdb_write_commit(t->env) : 0;

    t->is_writing = false;
    t->dirty_bytes = 0;
    if (rc == 0) {
        lmdb_env_make_room(t->env, lmdb_env_bytes(t->env) + ROOM_BYTES);
        rc = lmdb_write_begin(t->env);
    }
    t->is_writing = rc == 0;
    return rc;
}

/* The keyspace. The leader derives the other tables. */

static bool is_in(struct slice key, enum data_table table)
{
    return key.len > DATA_TABLE_PREFIX && key.data[0] == DATA_SPACE_EPOCH &&
           key.data[DATA_TABLE_PREFIX - 1] == table;
}

static struct hash128 id_of(struct slice key)
{
    return (struct hash128){load_be64(key.data + DATA_TABLE_PREFIX),
                            load_be64(key.data + DATA_TABLE_PREFIX + 8)};
}

static int get_row(void *target, struct slice key, struct slice *value)
{
    struct local_target *t = target;

    *value = slice_of(t->state, t->state_len);
    return key.data[0] == DATA_SPACE_STATE ? 0
           : is_in(key, DATA_TABLE_HEAD)   ? head_sorter_get(&t->heads, id_of(key), value)
                                           : lmdb_write_get(t->env, LMDB_DATA, key, value);
}

static int put_row(void *target, struct slice key, struct slice value)
{
    struct local_target *t = target;

    if (key.data[0] == DATA_SPACE_STATE) {
        ASSERT(value.len <= sizeof t->state);
        slice_copy(t->state, value);
        t->state_len = value.len;
    }
    if (!is_in(key, DATA_TABLE_ELEMENT))
        return is_in(key, DATA_TABLE_HEAD) ? head_sorter_put(&t->heads, id_of(key), &value) : 0;
    t->dirty_bytes += PUT_BYTES + value.len;
    return lmdb_write_put(t->env, LMDB_DATA, key, value);
}

static int delete_row(void *target, struct slice key)
{
    struct local_target *t = target;
    int rc = is_in(key, DATA_TABLE_HEAD)      ? head_sorter_put(&t->heads, id_of(key), NULL)
             : is_in(key, DATA_TABLE_ELEMENT) ? lmdb_write_del(t->env, LMDB_DATA, key)
                                              : 0;

    return rc == -ERR_NOTFOUND ? 0 : rc;
}

static int seek_row(void *target, struct slice key, struct data_row *row)
{
    return lmdb_write_seek(((struct local_target *)target)->env, LMDB_DATA, key, &row->key,
                           &row->value);
}

static int next_row(void *target, struct data_row *row)
{
    return lmdb_write_step(((struct local_target *)target)->env, LMDB_DATA, &row->key, &row->value);
}

static uint64_t read_clock(void *target)
{
    return (uint64_t)server_now_ms(((struct local_target *)target)->clock);
}

static int on_spill(void *target, struct sorted_head *head)
{
    struct local_target *t = target;
    struct slice name, inline_value;
    struct data_row_key key;
    struct data_head fields;
    uint8_t slot[4];

    ASSERT(data_row_decode_head(head->value.bytes, &fields, &name, &inline_value) == 0);
    head->generation = fields.generation;
    head->slot = position_slot_of_key(name);
    head->value = packed_plan_store(&t->history, head->value.bytes, 0, &t->compressed);
    store_le32(slot, head->slot);
    return head->generation == 0 ? 0
                                 : put_row(target, data_row_elements(&key, EPOCH, head->generation),
                                           slice_of(slot, sizeof slot));
}

static int create_file(struct local_target *t)
{
    char folder[PATH_MAX - 16], path[PATH_MAX];

    snprintf(folder, sizeof folder, "%s/clockwise-import-XXXXXX", t->folder);
    if (mkdtemp(folder) == NULL)
        return err_from_errno(errno);
    int rc = lmdb_env_create(&t->env, folder);

    for (int i = 0; i < 2; i++) {
        snprintf(path, sizeof path, "%s/%s.mdb", folder, i == 0 ? "data" : "lock");
        unlink(path);
    }
    rmdir(folder);
    return rc != 0 ? rc : begin_writing(t);
}

int local_target_open(struct local_target *t, uint64_t seed)
{
    t->settings = DATA_SETTINGS_DEFAULT;
    t->settings.request_memory = INT64_MAX;
    t->keyspace = (struct data_keyspace){.context = t,
                                         .get = get_row,
                                         .put = put_row,
                                         .del = delete_row,
                                         .seek = seek_row,
                                         .next = next_row,
                                         .now_ms = read_clock,
                                         .random_bits = read_clock,
                                         .settings = &t->settings,
                                         .pause_work = 1u << 20,
                                         .packs = true};
    t->state_len = data_row_encode_state(&(struct data_state){.seed = seed}, t->state);
    t->heads = (struct head_sorter){t->folder, .shares = 1, .on_spill = on_spill, .arg = t};
    int rc = head_sorter_open(&t->heads);

    return rc != 0 ? rc : create_file(t);
}

void local_target_close(struct local_target *t)
{
    if (t->is_writing)
        lmdb_write_abort(t->env);
    if (t->env != NULL)
        lmdb_env_close(t->env);
    head_sorter_close(&t->heads);
    buf_free(&t->effects);
    buf_free(&t->compressed);
}

static int tidy_up(struct local_target *t)
{
    int rc = head_sorter_spill(&t->heads);

    buf_clear(&t->effects);
    buf_shrink(&t->effects, LIMIT_DATA_EFFECTS);
    if (rc != 0 || t->dirty_bytes < COMMIT_BYTES)
        return rc;
    rc = begin_writing(t);
    t->heads.other_bytes = lmdb_env_bytes(t->env);
    return rc != 0 ? rc : head_sorter_check_room(&t->heads);
}

int local_target_execute(struct local_target *t, size_t count, const struct slice *words,
                         struct resp_out *reply)
{
    const struct data_command *command = data_command_lookup((uint32_t)count, words);
    struct data_txn txn;

    if (command == NULL) {
        resp_error(reply, "ERR unknown command");
        return 0;
    }
    data_begin(&txn, &t->keyspace, &t->effects);
    txn.imports = t->keeps_expired;
    txn.state.config.import.until_ms = t->keeps_expired ? UINT64_MAX : 0;
    data_execute(&txn, command, (uint32_t)count, words, reply);
    int rc = data_end(&txn);

    return rc != 0 ? rc : tidy_up(t);
}

/* Reading. */

int local_target_rewind(struct local_target *t)
{
    t->reads_elements = false;
    t->generation = 0;
    return head_sorter_rewind(&t->heads);
}

static int next_head(struct local_target *t, struct data_row *row, struct sorted_head *head)
{
    int rc;

    while ((rc = head_sorter_next(&t->heads, head)) == 0 && head->is_replaced)
        if ((rc = delete_row(t, data_row_elements(&t->key, EPOCH, head->generation))) != 0)
            return rc;
    if (rc == 0)
        row->key = data_row_head(&t->key, EPOCH, head->id);
    return rc;
}

static int next_element(struct local_target *t, struct data_row *row)
{
    int rc = t->reads_elements
                 ? next_row(t, row)
                 : seek_row(t, data_row_table(&t->key, EPOCH, DATA_TABLE_ELEMENT), row);

    for (t->reads_elements = true; rc == 0; rc = next_row(t, row)) {
        uint64_t generation = load_be64(row->key.data + DATA_TABLE_PREFIX);

        if (row->key.len == OWNER_KEY) {
            t->generation = generation;
            t->slot = load_le32(row->value.data);
        } else if (generation == t->generation) {
            break;
        }
    }
    return rc;
}

int local_target_next(struct local_target *t, struct archive_row *out, uint32_t *slot)
{
    struct sorted_head head;
    struct data_row row = {0};
    int rc = t->reads_elements ? -ERR_NOTFOUND : next_head(t, &row, &head);

    if (rc == -ERR_NOTFOUND && (rc = next_element(t, &row)) == 0)
        head = (struct sorted_head){.slot = t->slot, .value = stored_value_plain(row.value)};
    if (rc != 0)
        return rc;
    slice_skip(&row.key, DATA_TABLE_PREFIX - 1);
    *out = (struct archive_row){DATA_EFFECT_PUT, row.key, head.value};
    *slot = head.slot;
    return 0;
}

/* Turns the records of large collections into commands. See restore_members.h. */
#include "tools/backup/restore/restore_members.h"

#include "base/hash.h"
#include "base/number.h"
#include "core/available/object/mergeable_paged.h"
#include "core/available/object/object_backup.h"

struct expiry {
    struct hashmap_node node;
    uint64_t at_ms;
    size_t key_len;
    uint8_t key[];
};

static void begin_update(struct pipeline *node, const char *command, struct slice key, size_t more)
{
    pipeline_begin(node, 4 + more);
    pipeline_text(node, "CW.RESTORE");
    pipeline_text(node, "UPDATE");
    pipeline_text(node, command);
    pipeline_word(node, key);
}

static void begin_changes(struct pipeline *node, struct slice key, enum mergeable_type type,
                          bool removes, size_t count)
{
    static const char *const removals[] = {
        [MERGEABLE_SET] = "SREM", [MERGEABLE_ZSET] = "ZREM", [MERGEABLE_HASH] = "HDEL"};

    if (removes) {
        begin_update(node, removals[type], key, count);
    } else if (type == MERGEABLE_ZSET) {
        begin_update(node, "ZADD", key, 2 * count);
    } else {
        pipeline_begin(node, 4 + 3 * count);
        pipeline_text(node, "CW.RESTORE");
        pipeline_text(node, "INSERT");
        pipeline_word(node, key);
        pipeline_text(node, type == MERGEABLE_SET ? "SET" : "HASH");
    }
}

/* Send the record's removals, or its other changes. */
static void send_changes(struct pipeline *node, struct slice key,
                         const struct member_record *record, bool removes)
{
    char score[NUMBER_DOUBLE_SIZE];
    struct member_change change;
    size_t count = 0;

    for (struct slice rest = record->changes; member_record_take(&rest, &change);)
        count += change.removes == removes;
    if (count == 0)
        return;
    begin_changes(node, key, record->type, removes, count);
    for (struct slice rest = record->changes; member_record_take(&rest, &change);) {
        if (change.removes != removes)
            continue;
        if (!removes && record->type == MERGEABLE_ZSET)
            pipeline_word(node, number_format_double(mergeable_score(change.value), score));
        else if (!removes)
            pipeline_number(node, (int64_t)change.position);
        pipeline_word(node, change.name);
        if (!removes && record->type != MERGEABLE_ZSET)
            pipeline_word(node, change.value);
    }
}

static void note_expiry(struct restore_members *m, struct slice key, uint64_t at_ms)
{
    uint64_t hash = hash64(key.data, key.len);
    struct expiry *e = hashmap_find(&m->expiries, hash);

    while (e != NULL && !slice_equal(slice_of(e->key, e->key_len), key))
        e = hashmap_find_next(&e->node);
    if (e != NULL)
        hashmap_remove(&m->expiries, &e->node);
    free(e);
    if (at_ms == 0)
        return;
    if ((e = malloc(sizeof *e + key.len)) == NULL) {
        m->out_of_memory = true;
        return;
    }
    *e = (struct expiry){.at_ms = at_ms, .key_len = key.len};
    memcpy(e->key, key.data, key.len);
    hashmap_add(&m->expiries, &e->node, hash);
}

bool restore_members_send(struct restore_members *m, struct pipeline *node,
                          const struct archive_object *object)
{
    struct member_record record;

    ASSERT(member_record_decode(object->body, &record));
    if (record.flags & MEMBER_RECORD_REPLACES)
        begin_update(node, "DEL", object->key, 0);
    send_changes(node, object->key, &record, false);
    send_changes(node, object->key, &record, true);
    note_expiry(m, object->key, record.expiry_ms);
    return record.flags & MEMBER_RECORD_COUNTS;
}

static void send_state(struct restore_members *m, struct pipeline *node, struct slice key,
                       struct mergeable *state)
{
    struct member_record record = {.type = state->type};
    struct mergeable_member member;
    struct buf changes = {0};

    begin_update(node, "DEL", key, 0);
    for (uint32_t cursor = 0; mergeable_next(state, &cursor, &member);) {
        struct member_change change = member_record_change(state->type, &member);

        if (!member_record_fits(&changes, &change)) {
            send_changes(node, key, &record, false);
            buf_clear(&changes);
        }
        m->out_of_memory |= member_record_add(&changes, &change) != 0;
        record.changes = buf_slice(&changes);
    }
    send_changes(node, key, &record, false);
    note_expiry(m, key, state->expiry_ms);
    m->out_of_memory |= state->error != 0;
    buf_free(&changes);
}

bool restore_members_send_inline(struct restore_members *m, struct pipeline *node,
                                 const struct archive_object *object)
{
    struct slice rest = object->body;
    struct object_backup_sibling saved;
    struct mergeable state = {0};

    if (rest.len < MEMBER_RECORD_BYTES || !object_backup_take(&rest, &saved) ||
        saved.kind != OBJECT_BACKUP_COLLECTION)
        return false;
    mergeable_join(&state, saved.value);
    /* One near the limit stays inline. */
    bool is_large = state.error == 0 &&
                    state.size > 2 * mergeable_inline_cells(
                                         &(struct page_store){.leaf_bytes = PAGE_LEAF_BYTES});

    if (is_large)
        send_state(m, node, object->key, &state);
    mergeable_free(&state);
    return is_large;
}

static bool set_expiries(const struct restore_members *m, struct job *job, struct pipeline *node)
{
    for (const struct expiry *first = hashmap_next(&m->expiries, NULL), *e; first != NULL;) {
        const struct reply *reply;
        bool failed = false;

        for (e = first; e != NULL && !pipeline_full(node);
             e = hashmap_next(&m->expiries, &e->node)) {
            begin_update(node, "PEXPIREAT", slice_of(e->key, e->key_len), 1);
            pipeline_number(node, (int64_t)e->at_ms);
        }
        while (node->pending > 0) {
            if (!job_read(job, node, &reply))
                return false;
            failed |= reply->type == REPLY_ERROR;
        }
        if (!failed) {
            job_advance(job, 0);
            first = e;
        } else if (!job_retry(job, "database 0")) {
            return false;
        }
    }
    return true;
}

bool restore_members_finish(struct restore_members *m, struct job *job)
{
    struct pipeline node;

    if (m->out_of_memory)
        return job_fail(job, "out of memory");
    if (m->expiries.count == 0)
        return true;
    bool ok = job_open(job, &node) && set_expiries(m, job, &node);

    pipeline_close(&node);
    return ok;
}

void restore_members_free(struct restore_members *m)
{
    hashmap_free_entries(&m->expiries);
}

/* Makes a recovery point with the requests of tools/backup/archive/row_changes.c. */
#include "tests/group/archives/archives.h"

#include "core/linearizable/copy/backup_batch.h"
#include "core/linearizable/shard/shard_client.h"

#include <stdio.h>

#define ARCHIVE_ID 7
#define WORDS_MOST 8

/* A word of a request, valid until the end of the block. */
#define NUMBER(n) number_word((char[24]){0}, n)
#define MARK(m)   VARINT_RECORD_BYTES(group_mark, m)
#define REQUEST(shard, flags, ...)                                                                 \
    request(shard, flags, (struct slice[WORDS_MOST]){slice_str("CW.BACKUP"), __VA_ARGS__})

static struct {
    struct worker *worker;
    uint64_t life, serial, ids;
    bool answered;
    char reply[4 << 20]; /* empty after a failure */
    uint64_t count;      /* of the reply's elements */
    uint64_t numbers[10];
    struct slice strings[10];
} tool;

static struct slice number_word(char text[24], uint64_t number)
{
    return slice_of(text, (size_t)snprintf(text, 24, "%lu", number));
}

void archive_tool_reply(uint64_t token, int status, struct slice reply)
{
    if (token != tool.serial)
        return;
    LOG("the backup tool gets %d %s", status, history_printable(reply));
    ASSERT(reply.len < sizeof tool.reply);
    tool.answered = true;
    copy_to((uint8_t *)tool.reply, reply);
    tool.reply[status == 0 ? reply.len : 0] = 0;
}

static void parse_array(void)
{
    char *at;

    tool.count = strtoul(tool.reply + 1, &at, 10);
    ASSERT(tool.count <= 10);
    for (uint64_t i = 0; i < tool.count; i++) {
        bool is_string = at[2] == '$';

        tool.numbers[i] = strtoul(at + 3, &at, 10);
        if (is_string) {
            tool.strings[i] = slice_of(at + 2, tool.numbers[i]);
            at += 2 + tool.numbers[i];
        }
    }
}

static bool is_connected(void)
{
    return worker_runs(tool.worker) && tool.worker->life == tool.life;
}

static uint64_t begin_request(void)
{
    tool.answered = false;
    worker_enter(tool.worker);
    return SHARDED_TOKEN | DIRECT_TOKEN | ARCHIVE_TOKEN | ++tool.serial;
}

static bool await_reply(int submitted)
{
    worker_leave_for_later(tool.worker);
    while (submitted == 0 && !tool.answered && is_connected())
        archive_run_for(1);
    if (tool.answered && tool.reply[0] == '*')
        parse_array();
    return tool.answered && (tool.reply[0] == '*' || tool.reply[0] == '+');
}

static bool request(uint32_t shard, uint32_t flags, const struct slice words[WORDS_MOST])
{
    struct buf bytes = {0};
    uint32_t count = 0;

    if (!is_connected())
        return false;
    while (count < WORDS_MOST && words[count].len > 0)
        count++;
    LOG("the backup tool sends %s to shard %u", history_printable(words[1]), shard);
    world.starving = false;
    ASSERT(data_request_begin(&bytes, DATA_REQUEST_COMMAND, 2, 0) == 0 &&
           data_request_add_command(&bytes, count, words) == 0);
    uint64_t token = begin_request();
    int rc = group_set_route_to(tool.worker->set, group_of_shard(world.group_count, shard),
                                &(struct group_pipeline){0}, token, flags, buf_slice(&bytes));

    buf_free(&bytes);
    return await_reply(rc);
}

static bool cut(uint64_t id)
{
    if (!is_connected())
        return false;
    uint64_t token = begin_request();

    return await_reply(group_set_cut(tool.worker->set, world.group_count, id, token));
}

static bool take_marks(const char *verb, uint64_t last_id, struct archive_point *p)
{
    for (uint32_t i = 0; i < p->shards; i++) {
        if (!REQUEST(i, 0, slice_str(verb), NUMBER(ARCHIVE_ID), NUMBER(last_id), NUMBER(p->id)) ||
            tool.numbers[4] != p->shards)
            return false;
        p->full |= tool.strings[0].len > 0;
        p->shard[i].start = tool.numbers[1];
        ASSERT(group_mark_unpack(&tool.strings[2], &p->shard[i].mark));
    }
    return true;
}

static bool save(uint64_t last_id, const struct archive_point *p)
{
    for (uint32_t i = 0; i < p->shards; i++)
        if (!REQUEST(i, GROUP_WRITE | GROUP_FREES, slice_str("SAVE"), NUMBER(ARCHIVE_ID),
                     NUMBER(last_id), NUMBER(p->id), MARK(&p->shard[i].mark)))
            return false;
    return true;
}

static void take_records(struct archive_shard *s)
{
    struct buf batched = {0};
    struct row_batch batch;
    size_t changes = tool.count == 10 ? tool.numbers[1] : 0;
    struct slice rest = tool.strings[0];

    if (tool.count == 10 && tool.strings[8].len > 0) {
        int err;

        ASSERT(row_batch_open(&batch, tool.strings[8]) == 0);
        /* The injected failures of allocations hit this tool too. */
        while ((err = backup_batch_expand(batch, &batched)) == -ERR_NOMEM)
            buf_clear(&batched);
        ASSERT(err == 0);
    }
    ASSERT(memory_rows_apply(&s->rows, slice_of(rest.data, changes)) == 0);
    slice_skip(&rest, changes);
    ASSERT(memory_rows_apply(&s->rows, buf_slice(&batched)) == 0);
    ASSERT(memory_rows_apply(&s->rows, rest) == 0);
    buf_free(&batched);
    if (tool.count > 2)
        s->keys = tool.numbers[5];
}

static bool read_logs(const struct archive_point *last, struct archive_point *p)
{
    for (uint32_t i = 0; i < p->shards; i++) {
        struct archive_shard *s = &p->shard[i];

        s->rows = memory_items_copy(&last->shard[i].rows, true);
        s->keys = last->shard[i].keys;
        for (uint64_t after = s->start; after < s->mark.index;) {
            if (!REQUEST(i, 0, slice_str("READ"), NUMBER(ARCHIVE_ID), MARK(&s->mark),
                         NUMBER(after)))
                return false;
            if (chance(5)) /* the reply is lost */
                continue;
            take_records(s);
            after = tool.numbers[1];
        }
    }
    return true;
}

/* Until each shard has sent a complete page. */
static bool read_rows(struct archive_point *p, uint64_t *pages, struct slice cut_word)
{
    for (uint32_t i = 0; i < p->shards; i++) {
        do {
            if (!REQUEST(i, 0, NUMBER(p->id), NUMBER(pages[i]++), NUMBER(p->shards), cut_word,
                         slice_str("MARK"), slice_str(p->id % 4 != 0 ? "BATCH" : ""),
                         NUMBER(256 << 10)))
                return false;
            take_records(&p->shard[i]);
        } while (tool.numbers[2] == 0);
        ASSERT(group_mark_unpack(&tool.strings[6], &p->shard[i].mark));
    }
    return true;
}

static bool copy_in_full(uint64_t last_id, struct archive_point *p)
{
    uint64_t pages[1 << SHARD_BITS] = {0}, first_id = p->id;

    for (uint32_t i = 0; i < p->shards; i++)
        if (!REQUEST(i, GROUP_WRITE | GROUP_FREES, slice_str("SAVE"), NUMBER(ARCHIVE_ID),
                     NUMBER(last_id), NUMBER(first_id)))
            return false;
    p->id = ++tool.ids;
    return read_rows(p, pages, NUMBER(p->id)) &&
           (p->shards == 1 || (cut(p->id) && read_rows(p, pages, slice_str("LAST")))) &&
           save(first_id, p);
}

bool archive_tool_make_point(const struct archive_point *last, struct archive_point *next)
{
    *next = (struct archive_point){.id = ++tool.ids};
    tool.worker = world_any_worker();
    tool.life = tool.worker->life;
    if (!is_connected())
        return false;
    next->shards = 1u << group_set_shards(tool.worker->set, world.group_count).bits;
    if (!take_marks("MARK", last->id, next) ||
        (!next->full && next->shards > 1 &&
         !(cut(next->id) && take_marks("CUTMARK", last->id, next))))
        return false;
    return next->full ? copy_in_full(last->id, next)
                      : read_logs(last, next) && save(last->id, next);
}

void archive_tool_free_point(struct archive_point *point)
{
    for (uint32_t i = 0; i < point->shards; i++)
        memory_items_free(&point->shard[i].rows);
}

/* Turns a key of an RDB file, or of a scan, into the commands that create it. */
#include "tools/move/copy/rebuild.h"

#define ADD_ITEMS 512 /* in one command, which holds a worker while it runs */

/* An element can take two bytes in the file, and over 500 at the leader. */
#define LIGHT_BYTES ((size_t)32 << 10)

enum copy_result rebuild_check_file(const struct rebuild *r)
{
    if (r->file->failed)
        copy_fail(r->copy, COPY_STOP, "cannot read the snapshot: %s", r->file->why);
    return r->copy->stop[0] != 0 ? COPY_STOP : COPY_OK;
}

/* The weight of a compressed string includes its stored bytes. Any other long string has a length of five bytes. */
static uint64_t string_bytes(const struct rdb_record *record)
{
    uint64_t stored = record->end - record->value_at;

    return record->weight > stored ? record->weight - stored : stored - min_u64(stored, 5);
}

enum copy_result rebuild_describe(const struct rebuild *r, const struct rdb_record *record,
                                  struct key *key)
{
    struct copy *c = r->copy;
    char type[10];

    *key = (struct key){rdb_file_name(r->file, record), record->type, record->expires_ms,
                        record->end - record->name_at, .replace = c->replace};
    if (rebuild_check_file(r) != COPY_OK)
        return COPY_STOP;
    /* Old servers could save a collection that is only a count of 0. */
    if ((key->expires_ms != 0 && key->expires_ms < r->now_ms) ||
        (record->shape[0] == '(' && record->weight == 1))
        return COPY_GONE;
    if (key->type == KEY_TYPES)
        return copy_fail(c, COPY_REJECTED, "Clockwise has no type %s%s",
                         rdb_value_foreign_type(r->file, record, type),
                         record->shape[0] == 'a' ? "" : ", which belongs to a module");
    enum copy_result result = copy_check_key(c, key);

    if (result != COPY_OK)
        return result;
    return key->type == KEY_STRING ? copy_check_length(c, key, string_bytes(record)) : COPY_OK;
}

bool rebuild_is_small(const struct rdb_record *record)
{
    return record->type == KEY_STRING ? string_bytes(record) <= LIMIT_VALUE
                                      : record->weight <= RDB_SMALL_BYTES;
}

bool rebuild_is_light(const struct rdb_record *record)
{
    return record->weight <= (record->type == KEY_STRING ? COPY_PIECE_BYTES : LIGHT_BYTES);
}

void rebuild_whole(const struct rebuild *r, const struct key *key, struct slice value)
{
    struct slice expiry = NUMBER_WORD(key->expires_ms);
    bool replace = key->replace || r->copy->target.available;

    if (key->type != KEY_STRING)
        r->send(r->arg, 5 + replace,
                (const struct slice[]){slice_str("RESTORE"), key->name, expiry, value,
                                       slice_str("ABSTTL"), slice_str("REPLACE")});
    else if (key->expires_ms != 0)
        r->send(r->arg, 5 + !replace,
                (const struct slice[]){slice_str("SET"), key->name, value, slice_str("PXAT"),
                                       expiry, slice_str("NX")});
    else
        r->send(r->arg, 3 + !replace,
                (const struct slice[]){slice_str("SET"), key->name, value, slice_str("NX")});
}

enum copy_result rebuild_small(const struct rebuild *r, const struct rdb_record *record,
                               const struct key *key)
{
    struct slice value = rdb_value_read(r->file, record);

    if (rebuild_check_file(r) != COPY_OK)
        return COPY_STOP;
    rebuild_whole(r, key, value);
    return COPY_OK;
}

/* Values in parts. */

/* Drops a command that has only its key. */
static void emit(struct rebuild *r, size_t count, const struct slice *words)
{
    if (count <= 2 || r->copy->stop[0] != 0)
        return;
    r->send(r->arg, count, words);
    r->has_sent = true;
}

static void send_string(void *rebuild, struct slice value)
{
    struct rebuild *r = rebuild;
    struct slice part;

    while (value.len > 0 && slice_take(&value, min_u64(value.len, COPY_PIECE_BYTES), &part))
        emit(r, WORDS("APPEND", r->name, part));
}

/* Sends the first items in one command, and returns their number. */
static size_t add_items(struct rebuild *r, const struct item *items, size_t most)
{
    char scores[ADD_ITEMS][NUMBER_DOUBLE_SIZE];
    struct slice words[2 + 2 * ADD_ITEMS];
    size_t count = 0, bytes = 0, i;

    words[count++] = slice_str(copy_commands[r->type].add);
    words[count++] = r->name;
    for (i = 0; i < min_u64(most, ADD_ITEMS); i++) {
        bytes += items[i].member.len + (r->type == KEY_HASH ? items[i].value.len : 0);
        if (i > 0 && bytes > COPY_PIECE_BYTES)
            break;
        if (r->type == KEY_HASH && items[i].expiry_ms != 0 &&
            (int64_t)items[i].expiry_ms <= r->now_ms)
            continue;
        if (r->type == KEY_ZSET)
            words[count++] = number_format_double(items[i].score, scores[i]);
        words[count++] = items[i].member;
        if (r->type == KEY_HASH)
            words[count++] = items[i].value;
    }
    emit(r, count, words);
    return i;
}

void rebuild_items(void *rebuild, const struct item *items, size_t count)
{
    struct rebuild *r = rebuild;

    for (size_t done = 0; done < count;)
        done += add_items(r, items + done, count - done);
    for (size_t i = 0; r->type == KEY_HASH && i < count; i++) {
        if ((int64_t)items[i].expiry_ms > r->now_ms)
            emit(r, WORDS("HPEXPIREAT", r->name, NUMBER_WORD((int64_t)items[i].expiry_ms),
                          slice_str("FIELDS"), slice_str("1"), items[i].member));
    }
}

static void send_groups(void *r, struct slice payload)
{
    emit(r, WORDS("RESTORE", ((struct rebuild *)r)->name, slice_str("0"), payload));
}

void rebuild_entry(void *rebuild, struct stream_id id, const struct slice *strings, size_t count)
{
    struct rebuild *r = rebuild;
    struct buf *words = &r->copy->words;
    const struct slice head[] = {slice_str("XADD"), r->name, ID_WORD(id)};

    buf_clear(words);
    copy_append(r->copy, words, head, sizeof head);
    copy_append(r->copy, words, strings, count * sizeof *strings);
    emit(r, buf_len(words) / sizeof *head, (const struct slice *)buf_head(words));
}

void rebuild_counters(void *rebuild, struct stream_id last, struct stream_id max_deleted,
                      uint64_t added)
{
    struct rebuild *r = rebuild;

    if (r->copy->target.version < SERVER_VERSION(7, 0))
        emit(r, WORDS("XSETID", r->name, ID_WORD(last)));
    else
        emit(r,
             WORDS("XSETID", r->name, ID_WORD(last), slice_str("ENTRIESADDED"),
                   NUMBER_WORD((int64_t)added), slice_str("MAXDELETEDID"), ID_WORD(max_deleted)));
}

enum copy_result rebuild_large(const struct rebuild *r, const struct rdb_record *record,
                               struct slice name)
{
    struct rebuild value = {r->copy, r->file, r->now_ms,    r->send,
                            r->arg,  name,    record->type, false};
    const struct rdb_visitor visitor = {&value,
                                        send_string,
                                        rebuild_items,
                                        send_groups,
                                        rebuild_entry,
                                        rebuild_counters,
                                        r->copy->target.available};
    bool fits = rdb_value_visit(r->file, record, &visitor);

    if (rebuild_check_file(r) != COPY_OK)
        return COPY_STOP;
    if (!fits && record->type == KEY_STRING)
        return copy_fail(r->copy, COPY_REJECTED, "the value exceeds the limit of %u bytes",
                         LIMIT_STRING);
    if (!fits)
        return copy_fail(r->copy, COPY_REJECTED, "an element exceeds the limit of %u bytes",
                         visitor.is_available ? LIMIT_VALUE : LIMIT_ELEMENT);
    return value.has_sent ? COPY_OK : COPY_GONE;
}

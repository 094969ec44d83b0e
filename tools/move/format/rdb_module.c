/* Finds the names of search indexes in the data that modules save beside the keys. That data is a sequence of tagged numbers and
 * strings. Only the module knows their meaning, so this file relies on the few parts that its releases have in common. */
#include "tools/move/format/rdb_file.h"

#include "base/err.h"
#include "base/number.h"
#include "base/text.h"

#define NAMES_BYTES ((size_t)1 << 20) /* further indexes are only counted */

enum tag { TAG_END, TAG_SIGNED, TAG_UNSIGNED, TAG_FLOAT, TAG_DOUBLE, TAG_STRING };

struct token {
    uint64_t tag, number;
    struct slice text;
};

/* False at the end. */
static bool read_token(struct rdb_file *f, struct token *t)
{
    uint64_t start = f->at;

    *t = (struct token){.tag = rdb_input_number(f), .text = slice_str("")};
    if (t->tag == TAG_SIGNED || t->tag == TAG_UNSIGNED)
        t->number = rdb_input_number(f);
    else if (t->tag == TAG_FLOAT || t->tag == TAG_DOUBLE)
        rdb_input_skip(f, t->tag == TAG_FLOAT ? "4" : "8");
    else if (t->tag == TAG_STRING)
        t->text = rdb_input_string(f, &f->value);
    else if (t->tag != TAG_END)
        rdb_input_damaged(f, start, "a tag is unknown");
    return t->tag != TAG_END && !f->failed;
}

static void add_index(struct rdb_file *f, struct slice name)
{
    if (buf_len(&f->indexes) + name.len > NAMES_BYTES)
        f->unnamed_indexes++;
    else if (buf_append_string(&f->indexes, name) != 0)
        rdb_input_fail(f, "%s", err_text(-ERR_NOMEM));
}

/* RediSearch saves the number of indexes, and for each:
 *
 *   name, fields, "HASH" or "JSON", prefixes and options, default score, stop words, synonyms, timeout, count, aliases
 *
 * Most strings end with a zero byte. After the score, only a name follows two numbers and as many strings as the second counts. */
static bool skip_to_next_name(struct rdb_file *f, struct token *t)
{
    uint64_t numbers = 0, count = 0, strings = 0;
    bool has_type = false, has_score = false;

    while (read_token(f, t)) {
        if (!has_score) {
            has_type |= slice_equal(t->text, slice_of("HASH", 5)) ||
                        slice_equal(t->text, slice_of("JSON", 5));
            has_score = has_type && t->tag == TAG_DOUBLE;
        } else if (t->tag != TAG_STRING) {
            numbers = strings > 0 ? 1 : numbers + 1;
            count = t->number;
            strings = 0;
        } else if (strings++ == count && numbers >= 2) {
            return true;
        }
    }
    return false;
}

static void read_redisearch(struct rdb_file *f)
{
    struct token t;

    if (!read_token(f, &t))
        return;
    uint64_t left = t.number;

    for (bool more = read_token(f, &t); more; more = skip_to_next_name(f, &t)) {
        if (left > 0 && t.text.len > 0) {
            add_index(f, slice_of(t.text.data, t.text.len - 1));
            left--;
        }
    }
    f->unnamed_indexes += min_u64(left, UINT32_MAX);
}

/* Valkey Search saves protocol buffers. In that of an index, field 1 is 1, field 2 is an optional count, and field 3 is the
 * schema, whose field 1 is the name. */
static void read_valkey_search(struct rdb_file *f)
{
    struct slice schema, name;
    struct token t;

    while (read_token(f, &t)) {
        if (text_take_prefix(&t.text, "\x08\x01") &&
            (!text_take_prefix(&t.text, "\x10") || varint_take(&t.text, &t.number)) &&
            text_take_prefix(&t.text, "\x1a") && varint_take_string(&t.text, &schema) &&
            text_take_prefix(&schema, "\x0a") && varint_take_string(&schema, &name))
            add_index(f, name);
    }
}

/* The number has nine letters of six bits, and ten bits of version. */
const char *rdb_module_read_name(struct rdb_file *f, char name[10])
{
    static const char letters[] =
        "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    uint64_t id = rdb_input_number(f);

    for (int i = 0; i < 9; i++)
        name[i] = letters[id >> (58 - 6 * i) & 63];
    name[9] = 0;
    return name;
}

void rdb_module_read(struct rdb_file *f)
{
    struct token when; /* before or after the keys */
    char name[10];

    rdb_module_read_name(f, name);
    if (!read_token(f, &when))
        return;
    if (!f->is_checked && strcmp(name, "ft_index0") == 0)
        read_redisearch(f);
    else if (!f->is_checked && strcmp(name, "Vk-Search") == 0)
        read_valkey_search(f);
    else
        rdb_input_skip(f, "m");
}

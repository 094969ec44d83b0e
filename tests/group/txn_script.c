/* The bytes of a transaction's request, and the simulator's scripts. A script is no Lua: its one argument holds the
 * encoded commands that it calls. */
#include "tests/group/sharded.h"

#include "base/hash.h"
#include "core/linearizable/data/data_script.h"
#include "core/linearizable/data/data_shard.h"
#include "core/linearizable/data/data_txn.h"

#include <ctype.h>
#include <stdio.h>

#define WORDS        (TXN_KEYS + 4)
#define SCRIPT_TEXTS 8 /* a worker remembers those that have left their shard */

struct words {
    uint32_t count;
    struct slice at[WORDS];
    char name[16], number[16];
};

/* The value is valid until the next txn_value(). */
static void spell(const struct txn_command *c, uint32_t spelling, struct words *w)
{
    const char *word = txn_words(c->kind);
    size_t letters = strspn(word, "ABCDEFGHIJKLMNOPQRSTUVWXYZ ");

    ASSERT(letters < sizeof w->name);
    for (size_t i = 0; i < letters; i++)
        w->name[i] = (char)(spelling >> i & 1 ? tolower(word[i]) : word[i]);
    snprintf(w->number, sizeof w->number, "%u", c->number);
    for (w->count = 0; *word != 0; word += *word == ' ') {
        size_t at = (size_t)(word - txn_words(c->kind));
        struct slice text = slice_of(at < letters ? w->name + at : word, strcspn(word, " "));

        w->at[w->count++] = *word == 'k'   ? txn_key_name(c->key)
                            : *word == 'o' ? txn_key_name(c->other)
                            : *word == 'v' ? txn_value(c->value)
                            : *word == 'n' ? slice_str(w->number)
                                           : text;
        word += text.len;
    }
}

static void add_commands(const struct call *c, struct buf *out)
{
    struct words w;

    for (uint32_t i = 0; i < c->txn->count; i++) {
        spell(&c->txn->commands[i], c->spelling >> i, &w);
        ASSERT(data_request_add_command(out, w.count, w.at) == 0);
    }
}

static void add_keys(uint32_t keys, struct words *w)
{
    for (uint32_t k = 0; k < TXN_KEYS; k++)
        if (keys >> k & 1)
            w->at[w->count++] = txn_key_name(k);
}

static void add_script(const struct call *c, struct buf *out)
{
    static const char *const names[2][2] = {{"EVAL_RO", "EVAL"}, {"EVALSHA_RO", "EVALSHA"}};
    bool stored = c->txn->kind == TXN_EVALSHA;
    struct buf commands = {0};
    struct words w = {0};

    snprintf(w.name, sizeof w.name, "script %u", c->spelling % SCRIPT_TEXTS);
    snprintf(w.number, sizeof w.number, "%d", __builtin_popcount(c->declared));
    w.at[w.count++] = slice_str(names[stored][c->txn->writes]);
    w.at[w.count++] = slice_str(stored ? TXN_SCRIPT_NAME : w.name);
    w.at[w.count++] = slice_str(w.number);
    add_keys(c->declared, &w);
    add_commands(c, &commands);
    w.at[w.count++] = buf_slice(&commands);
    ASSERT(data_request_add_command(out, w.count, w.at) == 0);
    buf_free(&commands);
}

static void add_watches(const struct txn *watch, struct buf *out)
{
    const uint8_t *next = watch->reply.data + 1;

    for (uint32_t k = 0; k < TXN_KEYS; k++) {
        if (!(watch->keys >> k & 1))
            continue;
        ASSERT(next + DATA_WATCH_BYTES <= watch->reply.data + watch->reply.len);
        ASSERT(data_request_add_watch(out, txn_key_name(k), next) == 0);
        next += DATA_WATCH_BYTES;
    }
}

static uint32_t flags_of(const struct txn *t)
{
    uint32_t flags = t->kind == TXN_EVAL || t->kind == TXN_EVALSHA ? GROUP_SCRIPT : 0;

    for (uint32_t i = 0; i < t->count; i++) {
        enum txn_command_kind kind = t->commands[i].kind;

        flags |= txn_command_writes(kind) ? GROUP_WRITE : 0;
        if (strncmp(txn_words(kind), "SCRIPT", 6) == 0)
            flags |= GROUP_SCRIPT;
        if (kind == TXN_DO_BLPOP || kind == TXN_DO_BLMOVE)
            flags |= GROUP_BLOCKS | GROUP_FREES;
        if (t->kind == TXN_COMMAND && (kind == TXN_DO_DEL || kind == TXN_DO_FLUSHDB))
            flags |= GROUP_FREES;
    }
    return flags;
}

void txn_script_encode(struct call *c, struct slice cursor, struct buf *out)
{
    struct txn *t = c->txn;
    enum data_request_kind kind = t->kind == TXN_EXEC    ? DATA_REQUEST_EXEC
                                  : t->kind == TXN_WATCH ? DATA_REQUEST_WATCH
                                                         : DATA_REQUEST_COMMAND;
    struct words w = {0};

    c->flags = flags_of(t);
    /* EVAL counts as a write, whatever it does. */
    if (t->kind != TXN_COMMAND && c->flags & GROUP_SCRIPT && c->spelling >> 31)
        c->flags |= GROUP_WRITE;
    t->writes = c->flags & GROUP_WRITE;
    if (c->flags & GROUP_SCRIPT)
        ASSERT(buf_append_varint(out, 0) == 0); /* no ACL rules */
    size_t start = buf_len(out);

    ASSERT(data_request_begin(out, kind, 2,
                              t->watch != NULL ? (uint32_t)__builtin_popcount(t->watch->keys)
                                               : 0) == 0);
    if (t->watch != NULL)
        add_watches(t->watch, out);
    if (t->kind == TXN_WATCH)
        add_keys(t->keys, &w);
    else if (t->kind == TXN_SCAN)
        w = (struct words){4,
                           {slice_str("SCAN"), cursor, slice_str("COUNT"),
                            slice_str(c->spelling % 2 ? "2" : "10")},
                           "",
                           ""};
    else
        (t->kind == TXN_EVAL || t->kind == TXN_EVALSHA ? add_script : add_commands)(c, out);
    ASSERT(w.count == 0 || data_request_add_command(out, w.count, w.at) == 0);
    c->hash = t->count > 0 ? hash64_seed(buf_head(out) + start, buf_len(out) - start, 0) : 0;
}

const char *txn_script_describe(const struct call *c)
{
    static const char *const kinds[] = {"", " EXEC", " EVAL", " EVALSHA", " WATCH", " SCAN"};
    static char text[1024];
    const struct txn *t = c->txn;
    uint32_t keys = t->watch != NULL ? t->watch->keys : t->keys | c->declared;
    int len = snprintf(text, sizeof text, "@%u%s%s", c->number, kinds[t->kind],
                       keys != 0 ? " with " : "");
    struct words w;

    for (uint32_t k = 0; k < TXN_KEYS; k++)
        if (keys >> k & 1)
            len += snprintf(text + len, 2, "%c", 'a' + k);
    for (uint32_t i = 0; i < t->count; i++) {
        spell(&t->commands[i], 0, &w);
        for (uint32_t k = 0; k < w.count; k++)
            len += snprintf(text + len, 10, "%s %.*s", i > 0 && k == 0 ? ";" : "",
                            (int)min_u64(w.at[k].len, 7), (const char *)w.at[k].data);
    }
    return text;
}

/* Execution. */

/* These two write the rows of data_script.c, which the product only reads. */

static void put_script(struct data_txn *txn, struct slice name, struct slice text)
{
    struct data_row_key key;

    if (!data_shard_use_all(txn))
        return;
    data_script_prefix(txn, &key);
    data_txn_put(txn, data_row_add_bytes(&key, name), &text, 1);
}

static void flush_scripts(struct data_txn *txn)
{
    struct data_row_key key;
    struct data_row row;
    uint8_t epoch[8];
    struct slice value = slice_of(epoch, sizeof epoch),
                 all = data_row_space(&key, DATA_SPACE_SCRIPTS);

    if (!data_shard_use_all(txn) || !data_txn_seek(txn, all, all, &row))
        return;
    store_le64(epoch, load_be64(data_script_prefix(txn, &key).data + 1) + 1);
    data_txn_put(txn, data_row_space(&key, DATA_SPACE_SCRIPT_EPOCH), &value, 1);
}

static void run_script_command(struct data_txn *txn, struct slice subcommand,
                               struct resp_out *reply)
{
    struct slice name = slice_str(TXN_SCRIPT_NAME), text;

    if (slice_is_word(subcommand, "exists")) {
        resp_integer(reply, data_script_get(txn, name, &text));
        return;
    }
    if (slice_is_word(subcommand, "flush"))
        flush_scripts(txn);
    else if (!data_script_get(txn, name, &text))
        put_script(txn, name, slice_str("a stored script"));
    resp_ok(reply);
}

/* The error reply shows what the script has read. */
static void abort_script(struct data_txn *txn, const struct slice *lists)
{
    struct resp_out length;
    bool odd = false;

    resp_init(&length);
    for (int i = 0; i < 2; i++) {
        struct slice argv[] = {slice_str("LLEN"), lists[i]};

        if (data_execute(txn, data_command_lookup(2, argv), 2, argv, &length) == 0 && length.failed)
            data_script_fail(txn, -ERR_NOMEM, "OOM in a script");
        odd ^= txn->error == 0 && resp_head(&length).data[resp_len(&length) - 3] & 1;
        resp_clear(&length);
    }
    resp_free(&length);
    data_script_fail(txn, -ERR_TIMEOUT, odd ? TXN_ABORTED_ODD : TXN_ABORTED_EVEN);
}

static bool take_words(struct slice *rest, struct words *w)
{
    uint64_t count = 0;

    if (!varint_take(rest, &count))
        return false;
    for (w->count = 0; w->count < count; w->count++)
        ASSERT(w->count < WORDS && varint_take_string(rest, &w->at[w->count]));
    return true;
}

static void run_script(struct data_txn *txn, struct slice commands, struct resp_out *reply)
{
    struct words w;
    size_t count = 0;

    for (struct slice rest = commands; take_words(&rest, &w);)
        count++;
    resp_array(reply, count);
    txn->in_script = true;
    while (txn->error == 0 && take_words(&commands, &w)) {
        if (slice_is_word(w.at[0], "abort"))
            abort_script(txn, w.at + 1);
        else if (slice_is_word(w.at[0], "script"))
            run_script_command(txn, w.at[1], reply);
        else
            (void)data_execute(txn, data_command_lookup(w.count, w.at), w.count, w.at, reply);
    }
    txn->in_script = false;
}

static bool run_command(void *unused, struct data_txn *txn, uint32_t argc, const struct slice *argv,
                        struct resp_out *reply)
{
    struct slice text;

    (void)unused;
    if (slice_is_word(argv[0], "script"))
        run_script_command(txn, argv[1], reply);
    else if (!slice_has_prefix(argv[0], slice_str("EVAL")))
        return false;
    else if (slice_has_prefix(argv[0], slice_str("EVALSHA")) &&
             !data_script_get(txn, argv[1], &text))
        resp_error(reply, TXN_NO_SCRIPT);
    else
        run_script(txn, argv[argc - 1], reply);
    return true;
}

int txn_script_execute(const struct data_keyspace *keyspace, struct buf *effects,
                       struct slice request, uint32_t flags, struct resp_out *reply)
{
    static const struct data_request_extension scripts = {.run = run_command};
    struct slice rules;

    if (flags & GROUP_SCRIPT)
        ASSERT(varint_take_string(&request, &rules) && rules.len == 0);
    return data_request_execute_with(keyspace, effects, request, flags & GROUP_WRITE, reply,
                                     flags & GROUP_SCRIPT ? &scripts : NULL);
}

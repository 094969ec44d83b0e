/* SCAN, KEYS and RANDOMKEY: commands that iterate over the head rows. Pure.
 *
 * Heads are ordered by a hash of the key, and the SCAN cursor is a position in that order. A key
 * never changes its position, so a full scan returns every key that existed throughout, exactly
 * once, on any replica. */
#include "base/err.h"
#include "base/glob.h"
#include "base/number.h"
#include "base/text.h"
#include "core/limits.h"
#include "core/linearizable/data/data_request.h"
#include "core/linearizable/data/data_scan.h"
#include "core/linearizable/data/data_shard.h"

/* RANDOMKEY picks among this many keys after a random position. Taking the first one would favor
 * keys that follow a large gap between hashes. */
#define RANDOM_CHOICES 16

/* After passing so many keys that its user may not see, RANDOMKEY takes the next one that the user may see. */
constexpr uint32_t RANDOM_HIDDEN_KEYS = 4096;

/* The bytes around a name in a reply, about. */
#define NAME_OVERHEAD 8

/* A page of SCAN passes so many deleted rows, and so many more for each key of its COUNT. */
#define PAGE_DELETED_ROWS 4096
#define KEY_DELETED_ROWS  10

struct iterator {
    struct data_txn *txn;
    struct data_row_key table;
    uint32_t deleted; /* expired keys */
    bool is_remote;   /* the shards list the keys, and `head` has only the type */
    bool is_bounded;  /* by txn->stops_left */
    bool stopped;     /* by that bound, at the deleted key `id` */
    bool valid;       /* the fields below describe a key */
    struct hash128 id;
    struct data_head head;
    struct slice name; /* valid until the iterator moves */
};

struct filter {
    struct data_scan_options options;
    struct resp_out names; /* of the keys that passed */
    size_t count;
};

/* Move to the first head at or after *from, or without it to the next one. */
static void move(struct iterator *it, const struct slice *from)
{
    struct slice table = data_row_slice(&it->table);
    struct data_row row;

    data_txn_omit_values(it->txn, true);
    bool found = from != NULL ? data_txn_seek(it->txn, table, *from, &row)
                              : data_txn_next(it->txn, table, &row);

    data_txn_omit_values(it->txn, false);
    it->stopped =
        it->is_bounded && it->txn->stops_left == 0 && data_txn_row_id(it->txn, row.key, &it->id);
    it->valid = found && data_txn_row_id(it->txn, row.key, &it->id) &&
                data_key_decode(it->txn, it->id, row.value, &it->head, &it->name);
}

static void seek(struct iterator *it, struct hash128 id)
{
    struct data_row_key row_key;
    struct slice from = data_row_head(&row_key, it->txn->state.epoch, id);

    move(it, &from);
}

static void load_remote(struct iterator *it)
{
    struct data_listed_key key = {0};

    it->valid = it->txn->keyspace->remote->next_listed(it->txn, &key);
    it->id = key.id;
    it->head = (struct data_head){.type = key.type};
    it->name = key.name;
}

/* With `options`, the iterator can only advance. */
static void start(struct iterator *it, const struct data_call *call, uint64_t high,
                  const struct data_scan_options *options)
{
    struct data_txn *txn = call->txn;
    const struct data_remote *remote = txn->keyspace->remote;
    const struct hash128 from = {.high = high};

    txn->declares_dependencies = true;
    it->txn = txn;
    it->deleted = 0;
    it->is_bounded = txn->stops_left > 0;
    it->stopped = false;
    it->is_remote = data_shard_use_all(txn) && remote != NULL && options != NULL &&
                    remote->list(call, from, options);
    data_row_table(&it->table, txn->state.epoch, DATA_TABLE_HEAD);
    if (it->is_remote)
        load_remote(it);
    else
        seek(it, from);
}

static bool is_live(const struct iterator *it)
{
    return !data_key_has_ended(it->txn, &it->head);
}

/* Move on, and delete the current key if it has expired. Past LIMIT_DATA_STEP deletions, an expired
 * key is only skipped. That is safe: the deletions have put this transaction's time into the state
 * row, and that time steps back only once the key is deleted. */
static void advance(struct iterator *it)
{
    if (it->is_remote) {
        load_remote(it);
        return;
    }
    if (is_live(it) || it->deleted == LIMIT_DATA_STEP || it->txn->hides_expired) {
        move(it, NULL);
        return;
    }
    data_key_remove(it->txn, it->id, &it->head, it->name, DATA_KEY_EXPIRED);
    it->deleted++;
    seek(it, it->id);
}

bool data_scan_glob(struct data_txn *txn, struct slice pattern, struct slice name)
{
    size_t steps;
    bool match = glob_match_counted(pattern, name, false, &steps);

    if (!match && steps >= GLOB_STEPS)
        data_txn_fail(txn, -ERR_LIMIT);
    return data_txn_charge(txn, steps) && match;
}

bool data_scan_matches(struct data_txn *txn, struct slice pattern, struct slice name)
{
    /* In Redis, "*" matches the empty key but "**" does not. */
    if (name.len == 0)
        return pattern.len == 0 || slice_equal(pattern, slice_str("*"));
    return data_scan_glob(txn, pattern, name);
}

bool data_scan_passes(struct data_txn *txn, const struct data_scan_options *options,
                      enum data_type type, struct slice name)
{
    return type != DATA_NONE &&
           (options->type == NULL || data_call_is(*options->type, data_key_type_name(type))) &&
           (options->pattern == NULL || data_scan_matches(txn, *options->pattern, name));
}

static bool may_hide_keys(const struct data_txn *txn)
{
    return txn->extension != NULL && txn->extension->may_list != NULL;
}

bool data_scan_shows(const struct data_call *call, struct slice name)
{
    const struct data_request_extension *extension = call->txn->extension;

    return !may_hide_keys(call->txn) ||
           extension->may_list(extension->arg, call->argc, call->argv, name);
}

static void collect(const struct data_call *call, struct filter *filter, const struct iterator *it)
{
    if (!is_live(it) || !data_scan_shows(call, it->name) ||
        !data_scan_passes(it->txn, &filter->options, it->head.type, it->name))
        return;
    data_txn_hold(it->txn, it->name.len + NAME_OVERHEAD);
    resp_bulk(&filter->names, it->name);
    filter->count++;
}

static void reply_names(struct data_call *call, struct filter *filter)
{
    resp_array(call->reply, filter->count);
    resp_take(call->reply, &filter->names);
}

void data_cmd_keys(struct data_call *call)
{
    struct filter filter = {.options.pattern = &call->argv[1]};
    struct iterator it;

    resp_init(&filter.names);
    data_txn_expect(call->txn, call->txn->state.keys);
    for (start(&it, call, 0, &filter.options); it.valid; advance(&it))
        collect(call, &filter, &it);
    reply_names(call, &filter);
}

/* Redis 7.0 accepts a sign, leading zeros and the empty string. A negative number wraps around. */
bool data_scan_cursor_of(struct slice text, uint64_t *cursor)
{
    bool has_sign = text.len > 1 && (text.data[0] == '-' || text.data[0] == '+');

    *cursor = 0;
    if (text.len > 0 &&
        !text_parse_u64(slice_of(text.data + has_sign, text.len - has_sign), cursor))
        return false;
    if (has_sign && text.data[0] == '-')
        *cursor = -*cursor;
    return true;
}

bool data_scan_parse_cursor(struct data_call *call, uint32_t i, uint64_t *cursor)
{
    return data_scan_cursor_of(call->argv[i], cursor) ||
           data_call_error(call, "ERR invalid cursor");
}

bool data_scan_parse_options(struct data_call *call, uint32_t i, enum data_scan_kind kind,
                             struct data_scan_options *options)
{
    return data_call_accept(call, data_options_scan(call->argc, call->argv, i, kind, options));
}

bool data_scan_is_full(const struct data_txn *txn, uint64_t seen, uint64_t count,
                       uint64_t bytes_before)
{
    return seen >= count || txn->bytes_read - bytes_before >= LIMIT_DATA_SCAN_PAGE;
}

void data_scan_reply_cursor(struct resp_out *reply, uint64_t cursor)
{
    char text[NUMBER_INT64_SIZE];

    resp_array(reply, 2);
    resp_bulk(reply, number_format_int64((int64_t)cursor, text));
}

/* Collect one page. Returns the next cursor. */
static uint64_t scan_page(const struct data_call *call, uint64_t cursor, struct filter *filter)
{
    struct data_txn *txn = call->txn;
    uint64_t count = (uint64_t)filter->options.count, seen = 0;
    struct iterator it;

    data_txn_expect(txn, min_u64(count, txn->state.keys));
    txn->stops_left =
        (uint32_t)((PAGE_DELETED_ROWS + KEY_DELETED_ROWS * min_u64(count, UINT32_MAX)) /
                   DATA_DELETED_ROWS);
    start(&it, call, cursor << DATA_SCAN_SHIFT, &filter->options);
    while (it.valid || it.stopped) {
        uint64_t position = it.id.high >> DATA_SCAN_SHIFT;

        /* A cursor cannot point between two keys with the same position. */
        if ((it.stopped || seen >= count || resp_len(&filter->names) >= LIMIT_DATA_SCAN_PAGE) &&
            position > cursor)
            return position;
        if (it.stopped) {
            it.is_bounded = false;
            seek(&it, it.id);
            continue;
        }
        cursor = position;
        collect(call, filter, &it);
        advance(&it);
        seen++;
    }
    return 0;
}

void data_cmd_scan(struct data_call *call)
{
    struct filter filter = {0};
    uint64_t cursor;

    if (!data_scan_parse_cursor(call, 1, &cursor) ||
        !data_scan_parse_options(call, 2, DATA_SCAN_KEYS, &filter.options))
        return;
    resp_init(&filter.names);
    cursor = cursor < DATA_SCAN_END ? scan_page(call, cursor, &filter) : 0;
    call->txn->stops_left = 0;
    data_scan_reply_cursor(call->reply, cursor);
    reply_names(call, &filter);
}

void data_cmd_randomkey(struct data_call *call)
{
    struct data_txn *txn = call->txn;
    const struct data_keyspace *keyspace = txn->keyspace;

    data_shard_use_all(txn);
    uint64_t choices = txn->state.keys < RANDOM_CHOICES ? txn->state.keys : RANDOM_CHOICES;
    uint64_t skip = choices > 0 ? keyspace->random_bits(keyspace->context) % choices : 0;
    /* The search for a visible key may be long, and a coordinator would keep every head row that it reads. */
    static const struct data_scan_options in_pages = {.count = RANDOM_CHOICES};
    const struct data_scan_options *options = may_hide_keys(txn) ? &in_pages : NULL;
    uint32_t hidden = 0;
    struct iterator it;

    start(&it, call, keyspace->random_bits(keyspace->context), options);
    /* The first pass starts in the middle. Only a full pass proves that no key is alive. */
    for (bool may_have_keys = true, full_pass = false; may_have_keys; full_pass = true) {
        may_have_keys = !full_pass;
        if (full_pass && it.is_remote)
            start(&it, call, 0, options);
        else if (full_pass)
            seek(&it, (struct hash128){0});
        for (; it.valid; advance(&it)) {
            if (!is_live(&it) || it.head.type == DATA_NONE)
                continue;
            if (!data_scan_shows(call, it.name)) {
                hidden += hidden < RANDOM_HIDDEN_KEYS;
                continue;
            }
            if (skip-- == 0 || hidden == RANDOM_HIDDEN_KEYS) {
                resp_bulk(call->reply, it.name);
                return;
            }
            may_have_keys = true;
        }
    }
    resp_null(call->reply);
}

/* Keeps the rows and counts of consumer groups, consumers and pending entries consistent. Pure. */
#include "core/linearizable/stream/stream_group.h"

#include "base/err.h"
#include "base/number.h"
#include "core/linearizable/stream/stream_row.h"

#define GROUP_NUMBERS    6
#define CONSUMER_NUMBERS 2

/* Bytes of a hash, and of an ID in a row key. */
#define PAIR_BYTES 16u

/* An error quotes at most this much of a name. */
#define QUOTED_MAX 200u

static struct data_txn *txn_of(const struct stream_group *group)
{
    return group->stream->txn;
}

static bool require(struct data_txn *txn, bool condition)
{
    if (!condition)
        data_txn_fail(txn, -ERR_CORRUPT);
    return txn->error == 0;
}

static struct hash128 hash_name(struct data_txn *txn, struct slice name)
{
    data_txn_charge(txn, name.len);
    return hash128_seed(name.data, name.len, txn->state.seed);
}

/* Does the row that was found under the hash of `name` hold that name? */
static bool check_name(struct data_txn *txn, struct slice stored, struct slice name)
{
    if (!slice_equal(stored, name))
        data_txn_fail(txn, hash128_equal(hash_name(txn, stored), hash_name(txn, name))
                               ? -ERR_EXISTS
                               : -ERR_CORRUPT);
    return txn->error == 0;
}

/* Row keys. */

static struct slice add_pair(struct data_row_key *key, uint64_t high, uint64_t low)
{
    data_row_add_number(key, high, 8);
    return data_row_add_number(key, low, 8);
}

static struct slice group_key(struct data_row_key *key, const struct stream *s, struct slice name)
{
    struct hash128 hash = hash_name(s->txn, name);

    stream_row_key(key, s, STREAM_ROW_GROUP, 0);
    return add_pair(key, hash.high, hash.low);
}

static struct slice table_key(struct data_row_key *key, const struct stream_group *group,
                              enum stream_group_row table)
{
    stream_row_key(key, group->stream, STREAM_ROW_OF_GROUP, group->number);
    return data_row_add_number(key, table, 1);
}

/* The key of a consumer, or the prefix of its owned rows. */
static struct slice hashed_key(struct data_row_key *key, const struct stream_group *group,
                               enum stream_group_row table, struct hash128 hash)
{
    table_key(key, group, table);
    return add_pair(key, hash.high, hash.low);
}

static struct slice pending_key(struct data_row_key *key, const struct stream_group *group,
                                struct stream_id id)
{
    table_key(key, group, STREAM_ROW_PENDING);
    return add_pair(key, id.ms, id.sequence);
}

static struct slice owned_key(struct data_row_key *key, const struct stream_group *group,
                              const struct stream_pending *pending)
{
    hashed_key(key, group, STREAM_ROW_OWNED, pending->owner);
    return add_pair(key, pending->id.ms, pending->id.sequence);
}

/* Groups. */

bool stream_group_find(struct stream *s, struct slice name, struct stream_group *group)
{
    uint64_t n[GROUP_NUMBERS];
    struct data_row_key key;
    struct slice value;

    *group = (struct stream_group){.stream = s, .name = name};
    if (s->groups == 0 || !data_txn_get(s->txn, group_key(&key, s, name), &value) ||
        !stream_row_take(s->txn, &value, n, GROUP_NUMBERS) || !check_name(s->txn, value, name))
        return false;
    group->number = n[0];
    group->last_id = (struct stream_id){n[1], n[2]};
    group->entries_read = (int64_t)(n[3] - 1);
    group->pending = n[4];
    group->consumers = n[5];
    return require(s->txn, group->number > 0 && group->number <= s->last_group);
}

void stream_group_save(struct stream_group *group)
{
    const uint64_t numbers[GROUP_NUMBERS] = {
        group->number,           group->last_id.ms,
        group->last_id.sequence, (uint64_t)group->entries_read + 1,
        group->pending,          group->consumers};
    uint8_t bytes[GROUP_NUMBERS * VARINT_MAX];
    struct slice parts[] = {stream_row_store(bytes, numbers, GROUP_NUMBERS), group->name};
    struct data_row_key key;

    if (group->changed)
        data_txn_put(txn_of(group), group_key(&key, group->stream, group->name), parts, 2);
    group->changed = false;
}

void stream_group_create(struct stream *s, struct slice name, struct stream_group *group)
{
    *group = (struct stream_group){
        .stream = s, .name = name, .number = ++s->last_group, .changed = true};
    s->groups++;
}

void stream_group_record(struct stream_group *group)
{
    struct stream *s = group->stream;
    char text[STREAM_ID_SIZE];

    data_change_begin(s->txn, &s->key, DATA_OP_XGROUP_CREATE);
    data_change_add(s->txn, group->name);
    data_change_add(s->txn, stream_id_format(group->last_id, text));
}

void stream_group_destroy(struct stream_group *group)
{
    struct stream *s = group->stream;
    struct data_row_key key;

    data_txn_delete(s->txn, group_key(&key, s, group->name));
    data_txn_put(s->txn, stream_row_key(&key, s, STREAM_ROW_DESTROYED, group->number), NULL, 0);
    s->groups--;
    s->destroyed_groups++;
    s->reclaim += STREAM_RECLAIM_AT_ONCE;
}

/* Each of the `count` rows under the prefix holds some numbers and then a name. */
static void list_names(struct data_txn *txn, struct slice prefix, size_t numbers, uint64_t count,
                       struct item_batch *names)
{
    uint64_t skipped[GROUP_NUMBERS];
    struct data_row row;

    for (bool more = data_txn_seek(txn, prefix, prefix, &row);
         more && stream_row_take(txn, &row.value, skipped, numbers);
         more = data_txn_next(txn, prefix, &row))
        item_batch_add(txn, names, (struct item){.member = row.value});
    require(txn, names->len == count);
    item_batch_sort(txn, names, item_compare_members);
}

void stream_group_list(struct stream *s, struct item_batch *names)
{
    struct data_row_key key;

    list_names(s->txn, stream_row_key(&key, s, STREAM_ROW_GROUP, 0), GROUP_NUMBERS, s->groups,
               names);
}

void stream_group_list_consumers(struct stream_group *group, struct item_batch *names)
{
    struct data_row_key key;

    list_names(txn_of(group), table_key(&key, group, STREAM_ROW_CONSUMER), CONSUMER_NUMBERS,
               group->consumers, names);
}

/* Counting entries. The rules for an unknown count are those of XINFO GROUPS in Redis 8. */

/* Has XDEL left a gap at or after this ID? */
static bool has_gap_from(const struct stream *s, struct stream_id first_id, struct stream_id id)
{
    return stream_length(s) > 0 && !stream_id_is_zero(s->max_deleted_id) &&
           stream_id_compare(s->max_deleted_id, first_id) >= 0 &&
           stream_id_compare(s->max_deleted_id, id) >= 0;
}

/* How many entries were added up to this ID? That is known only at the two ends of a stream. */
static int64_t added_through(const struct stream *s, struct stream_id first_id, struct stream_id id)
{
    int to_last = stream_id_compare(id, s->last_id), to_first = stream_id_compare(id, first_id);

    if (s->entries_added == 0 || to_last == 0 || (to_last < 0 && stream_length(s) == 0))
        return (int64_t)s->entries_added;
    if (to_last > 0 || to_first > 0 || has_gap_from(s, first_id, STREAM_ID_MIN))
        return STREAM_READ_UNKNOWN;
    return (int64_t)(s->entries_added - stream_length(s) + (to_first == 0));
}

void stream_group_advance(struct stream_group *group, struct stream_id first_id,
                          struct stream_id id)
{
    const struct stream *s = group->stream;
    /* Entries that were trimmed or deleted unread must count too, or the lag never returns to 0. */
    bool may_skip = stream_id_compare(group->last_id, first_id) < 0 ||
                    has_gap_from(s, first_id, group->last_id);

    if (group->entries_read != STREAM_READ_UNKNOWN && !may_skip)
        group->entries_read = (int64_t)((uint64_t)group->entries_read + 1);
    else
        group->entries_read = added_through(s, first_id, id);
    group->last_id = id;
    group->changed = true;
}

void stream_group_estimate_read(struct stream_group *group)
{
    group->entries_read =
        added_through(group->stream, stream_first_id(group->stream), group->last_id);
    group->changed = true;
}

bool stream_group_lag(struct stream_group *group, int64_t *lag)
{
    struct stream *s = group->stream;
    struct stream_id first_id = stream_first_id(s);
    int64_t count = group->entries_read;

    /* The group has yet to read all that is left, however many entries were removed unread. */
    if (stream_length(s) == 0 || (stream_id_compare(group->last_id, first_id) < 0 &&
                                  stream_id_compare(s->max_deleted_id, first_id) < 0)) {
        *lag = (int64_t)stream_length(s);
        return true;
    }
    if (s->entries_added == 0 || count == STREAM_READ_UNKNOWN ||
        has_gap_from(s, first_id, group->last_id))
        count = added_through(s, first_id, group->last_id);
    *lag = (int64_t)(s->entries_added - (uint64_t)count);
    return count != STREAM_READ_UNKNOWN;
}

/* Errors. */

static int quoted_len(struct slice name)
{
    return (int)(name.len < QUOTED_MAX ? name.len : QUOTED_MAX);
}

static const char *quoted_text(struct slice name)
{
    return name.len > 0 ? (const char *)name.data : "";
}

bool stream_group_error(struct data_call *call, const char *text, struct slice first,
                        struct slice second)
{
    const char *middle = strchr(text, '%') + 1, *end = strchr(middle, '%') + 1;

    resp_errorf(call->reply, "%.*s%.*s%.*s%.*s%s", (int)(middle - 1 - text), text,
                quoted_len(first), quoted_text(first), (int)(end - 1 - middle), middle,
                quoted_len(second), quoted_text(second), end);
    return false;
}

bool stream_subcommand_error(struct data_call *call, const char *container)
{
    resp_errorf(call->reply,
                "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try %s HELP.",
                quoted_len(call->argv[1]), quoted_text(call->argv[1]), container);
    return false;
}

bool stream_group_require(struct data_call *call, uint32_t i, struct stream *s,
                          struct stream_group *group)
{
    return stream_group_find(s, call->argv[i], group) ||
           stream_group_error(call, "NOGROUP No such consumer group '%' for key name '%'",
                              call->argv[i], call->argv[i - 1]);
}

/* Consumers. */

/* consumer->name points into the row. */
static bool read_consumer(struct stream_group *group, struct hash128 hash,
                          struct stream_consumer *consumer)
{
    uint64_t numbers[CONSUMER_NUMBERS];
    struct data_row_key key;
    struct slice value;

    *consumer = (struct stream_consumer){.hash = hash};
    if (!data_txn_read(txn_of(group), hashed_key(&key, group, STREAM_ROW_CONSUMER, hash), &value) ||
        !stream_row_take(txn_of(group), &value, numbers, CONSUMER_NUMBERS))
        return false;
    *consumer = (struct stream_consumer){value, hash, numbers[0], numbers[1]};
    return true;
}

bool stream_consumer_find(struct stream_group *group, struct slice name,
                          struct stream_consumer *consumer)
{
    bool found = read_consumer(group, hash_name(txn_of(group), name), consumer) &&
                 check_name(txn_of(group), consumer->name, name);

    consumer->name = name;
    return found;
}

void stream_consumer_create(struct stream_group *group, struct slice name,
                            struct stream_consumer *consumer)
{
    *consumer = (struct stream_consumer){.name = name, .hash = hash_name(txn_of(group), name)};
    group->consumers++;
    group->changed = true;
}

uint64_t stream_consumer_active_ms(struct stream_group *group,
                                   const struct stream_consumer *consumer)
{
    uint64_t active_ms = consumer->seen_ms;
    struct data_row_key key;
    struct slice value;

    if (data_txn_read(txn_of(group), hashed_key(&key, group, STREAM_ROW_INACTIVE, consumer->hash),
                      &value))
        stream_row_take(txn_of(group), &value, &active_ms, 1);
    return active_ms;
}

void stream_consumer_set_active(struct stream_group *group, const struct stream_consumer *consumer,
                                uint64_t active_ms)
{
    struct data_row_key key;
    struct slice row = hashed_key(&key, group, STREAM_ROW_INACTIVE, consumer->hash), value;
    uint8_t bytes[VARINT_MAX];

    if (active_ms != consumer->seen_ms) {
        value = stream_row_store(bytes, &active_ms, 1);
        data_txn_put(txn_of(group), row, &value, 1);
    } else if (data_txn_read(txn_of(group), row, &value)) {
        data_txn_delete(txn_of(group), row);
    }
}

/* Returns whether it existed. */
static bool find_or_create(struct stream_group *group, struct slice name,
                           struct stream_consumer *consumer)
{
    if (stream_consumer_find(group, name, consumer))
        return true;
    stream_consumer_create(group, name, consumer);
    data_key_notify(txn_of(group), 't', "xgroup-createconsumer", group->stream->key.name);
    return false;
}

void stream_consumer_open(struct stream_group *group, struct slice name,
                          struct stream_consumer *consumer)
{
    find_or_create(group, name, consumer);
    consumer->seen_ms = txn_of(group)->state.time_ms;
    stream_consumer_set_active(group, consumer, consumer->seen_ms);
}

void stream_consumer_note_attempt(struct stream_group *group, struct slice name)
{
    struct stream_consumer consumer;
    bool existed = find_or_create(group, name, &consumer);

    if (existed && stream_idle_ms(group, consumer.seen_ms) < STREAM_SEEN_STEP_MS)
        return;
    uint64_t active_ms = existed ? stream_consumer_active_ms(group, &consumer) : 0;

    consumer.seen_ms = txn_of(group)->state.time_ms;
    stream_consumer_set_active(group, &consumer, active_ms);
    stream_consumer_save(group, &consumer);
}

void stream_consumer_save(struct stream_group *group, const struct stream_consumer *consumer)
{
    const uint64_t numbers[CONSUMER_NUMBERS] = {consumer->seen_ms, consumer->pending};
    uint8_t bytes[CONSUMER_NUMBERS * VARINT_MAX];
    struct slice parts[] = {stream_row_store(bytes, numbers, CONSUMER_NUMBERS), consumer->name};
    struct data_row_key key;

    data_txn_put(txn_of(group), hashed_key(&key, group, STREAM_ROW_CONSUMER, consumer->hash), parts,
                 2);
}

void stream_consumer_delete(struct stream_group *group, const struct stream_consumer *consumer)
{
    struct stream_consumer emptied = *consumer;
    struct stream_pending pending;
    struct data_row_key key;

    for (bool more = stream_pending_seek(group, consumer, STREAM_ID_MIN, &pending); more;
         more = stream_pending_next(group, consumer, &pending))
        stream_pending_delete(group, &emptied, &pending);
    require(txn_of(group), emptied.pending == 0 && group->consumers > 0);
    stream_consumer_set_active(group, consumer, consumer->seen_ms);
    data_txn_delete(txn_of(group), hashed_key(&key, group, STREAM_ROW_CONSUMER, consumer->hash));
    group->consumers--;
    group->changed = true;
}

/* Pending entries. */

static bool decode_pending(struct data_txn *txn, struct slice value, struct stream_pending *pending)
{
    uint64_t numbers[2];

    if (!require(txn, value.len > PAIR_BYTES))
        return false;
    pending->owner =
        (struct hash128){.high = load_le64(value.data), .low = load_le64(value.data + 8)};
    value = slice_of(value.data + PAIR_BYTES, value.len - PAIR_BYTES);
    stream_row_take(txn, &value, numbers, 2);
    pending->delivered_ms = numbers[0];
    pending->deliveries = numbers[1];
    return require(txn, value.len == 0);
}

bool stream_pending_find(struct stream_group *group, struct stream_id id,
                         struct stream_pending *pending)
{
    struct data_row_key key;
    struct slice value;

    *pending = (struct stream_pending){.id = id};
    return group->pending > 0 &&
           data_txn_read(txn_of(group), pending_key(&key, group, id), &value) &&
           decode_pending(txn_of(group), value, pending);
}

bool stream_pending_seek(struct stream_group *group, const struct stream_consumer *consumer,
                         struct stream_id from, struct stream_pending *pending)
{
    struct data_txn *txn = txn_of(group);
    struct data_row_key key;
    struct data_row row;
    struct slice prefix = consumer != NULL
                              ? hashed_key(&key, group, STREAM_ROW_OWNED, consumer->hash)
                              : table_key(&key, group, STREAM_ROW_PENDING);

    if (!data_txn_seek(txn, prefix, add_pair(&key, from.ms, from.sequence), &row) ||
        !require(txn, row.key.len == key.len))
        return false;
    const uint8_t *id = row.key.data + prefix.len;
    pending->id =
        (struct stream_id){__builtin_bswap64(load_le64(id)), __builtin_bswap64(load_le64(id + 8))};
    if (consumer == NULL)
        return decode_pending(txn, row.value, pending);
    return require(txn, stream_pending_find(group, pending->id, pending) &&
                            hash128_equal(pending->owner, consumer->hash));
}

bool stream_pending_next(struct stream_group *group, const struct stream_consumer *consumer,
                         struct stream_pending *pending)
{
    struct stream_id from = pending->id;

    return stream_id_increment(&from) && stream_pending_seek(group, consumer, from, pending);
}

/* The highest value of one half of the ID, by bisection. Each seek that succeeds raises the lower end to
 * the ID that it found. The last delivery is the likeliest answer, so it and its successor are tried first. */
static void raise_half(struct stream_group *group, bool of_ms, struct stream_id *id)
{
    uint64_t *low = of_ms ? &id->ms : &id->sequence;
    uint64_t guess = of_ms ? group->last_id.ms : group->last_id.sequence;
    struct stream_pending found;

    for (uint64_t high = UINT64_MAX; *low < high && stream_ok(group->stream);) {
        /* Sequence numbers are small, so a step at most doubles the lower end. */
        uint64_t middle = guess >= *low && guess <= high
                              ? max_u64(guess, *low + 1)
                              : *low + 1 + min_u64(*low, (high - *low - 1) / 2);
        struct stream_id probe = {of_ms ? middle : id->ms, of_ms ? 0 : middle};

        if (stream_pending_seek(group, NULL, probe, &found))
            *id = found.id;
        else
            high = middle - 1;
    }
}

struct stream_id stream_pending_last(struct stream_group *group, struct stream_id first)
{
    if (group->pending > 1) {
        raise_half(group, true, &first);
        raise_half(group, false, &first);
    }
    return first;
}

struct slice stream_pending_owner(struct stream_group *group, const struct stream_pending *pending)
{
    struct stream_consumer owner;

    require(txn_of(group), read_consumer(group, pending->owner, &owner));
    return owner.name;
}

/* Take an entry from its consumer. */
static void release(struct stream_group *group, struct stream_consumer *open,
                    const struct stream_pending *pending)
{
    bool is_open = open != NULL && hash128_equal(open->hash, pending->owner);
    struct stream_consumer other, *owner = is_open ? open : &other;
    struct data_row_key key;

    data_txn_delete(txn_of(group), owned_key(&key, group, pending));
    if (!require(txn_of(group),
                 (is_open || read_consumer(group, pending->owner, &other)) && owner->pending > 0))
        return;
    owner->pending--;
    if (!is_open)
        stream_consumer_save(group, &other);
}

void stream_pending_assign(struct stream_group *group, struct stream_consumer *open,
                           struct stream_pending *pending, bool existed)
{
    uint8_t owner[PAIR_BYTES] = {0}, bytes[2 * VARINT_MAX];
    struct slice parts[] = {
        slice_of(owner, sizeof owner),
        stream_row_store(bytes, (uint64_t[]){pending->delivered_ms, pending->deliveries}, 2)};
    struct data_row_key key;

    if (!existed || !hash128_equal(pending->owner, open->hash)) {
        if (existed)
            release(group, open, pending);
        pending->owner = open->hash;
        open->pending++;
        data_txn_put(txn_of(group), owned_key(&key, group, pending), NULL, 0);
    }
    group->pending += !existed;
    group->changed |= !existed;
    store_le64(store_le64(owner, open->hash.high), open->hash.low);
    data_txn_put(txn_of(group), pending_key(&key, group, pending->id), parts, 2);
}

void stream_pending_delete(struct stream_group *group, struct stream_consumer *open,
                           const struct stream_pending *pending)
{
    struct data_row_key key;

    require(txn_of(group), group->pending > 0);
    data_txn_count_removed(txn_of(group), 1);
    release(group, open, pending);
    data_txn_delete(txn_of(group), pending_key(&key, group, pending->id));
    group->pending--;
    group->changed = true;
}

/* Probes. */

static bool probe_entry(struct data_txn *dry, const void *context, struct data_row row)
{
    const struct stream_pending_loop *loop = context;
    const uint8_t *end = row.key.data + row.key.len;
    struct stream_id id = {load_be64(end - PAIR_BYTES), load_be64(end - PAIR_BYTES / 2)};
    struct stream_group group = *loop->group;
    struct stream_pending pending;
    struct stream s;
    uint64_t rank;

    s.key = group.stream->key;
    group.stream = &s;
    if (stream_open_head(dry, &s) && stream_pending_find(&group, id, &pending) &&
        stream_find(&s, id, &rank) &&
        stream_idle_ms(&group, pending.delivered_ms) >= loop->min_idle_ms)
        stream_read_entry(&s, rank, &row.value);
    return true;
}

static void probe_pending(struct data_txn *txn, const void *lookahead)
{
    const struct stream_pending_loop *loop = lookahead;
    struct data_row_key from;
    struct slice prefix =
        loop->consumer != NULL
            ? hashed_key(&from, loop->group, STREAM_ROW_OWNED, loop->consumer->hash)
            : table_key(&from, loop->group, STREAM_ROW_PENDING);

    add_pair(&from, loop->at->ms, loop->at->sequence);
    data_probe_rows(txn, &(struct data_row_loop){.from = &from,
                                                 .prefix_len = prefix.len,
                                                 .left = loop->count,
                                                 .dry_run = probe_entry,
                                                 .context = loop});
}

void stream_pending_loop_begin(struct stream_pending_loop *loop)
{
    data_lookahead_begin(txn_of(loop->group), &loop->lookahead, probe_pending);
}

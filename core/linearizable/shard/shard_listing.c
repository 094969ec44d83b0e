/* KEYS and SCAN at a coordinator. Each shard filters its keys, and sends pages of names in the order of their ids. This file
 * merges those with the heads that the transaction has written. It keeps no page that it has passed, so the request needs
 * a runner: a repeated run would find nothing of the earlier one. */
#include "core/linearizable/data/data_scan.h"
#include "core/linearizable/shard/shard_txn.h"

#define LEAST_PAGE_BYTES 4096
#define FIRST_PREFETCH   16

/* Pages. */

int shard_listing_add_request(const struct shard_txn *t,
                              const struct shard_participant *participant, struct buf *payload)
{
    struct shard_list_request fields = t->listing.fields;

    fields.from = participant->listed.next;
    struct slice head = VARINT_RECORD_BYTES(shard_list_request, &fields);
    int rc = buf_append(payload, head.data, head.len);

    return rc != 0 ? rc
                   : buf_append(payload, buf_head(&t->listing.filter), buf_len(&t->listing.filter));
}

static struct hash128 load_id(const uint8_t *bytes)
{
    return (struct hash128){load_le64(bytes), load_le64(bytes + 8)};
}

static bool take_entry(struct slice *rest, struct data_listed_key *key)
{
    struct slice head;

    if (!slice_take(rest, SHARD_ENTRY_BYTES, &head))
        return false;
    key->id = load_id(head.data);
    key->type = head.data[sizeof key->id];
    return key->type < DATA_TYPES && varint_take_string(rest, &key->name) &&
           key->name.len <= LIMIT_KEY;
}

int shard_listing_on_page(struct shard_participant *participant, struct slice page)
{
    struct slice rest = page;
    struct data_listed_key key;

    while (rest.len > SHARD_ENTRY_BYTES)
        if (!take_entry(&rest, &key))
            return -ERR_FORMAT;
    if (rest.len != SHARD_ENTRY_BYTES)
        return -ERR_FORMAT;
    participant->listed.more = rest.data[sizeof key.id] != 0;
    if (participant->listed.more && !hash128_is_below(participant->listed.next, load_id(rest.data)))
        return -ERR_FORMAT;
    participant->listed.next = load_id(rest.data);
    return buf_append(&participant->listed.entries, page.data, page.len - rest.len);
}

/* All shards that have little left are asked together, so that their round trips overlap. */
static void fetch_pages(struct data_txn *txn)
{
    struct shard_txn *t = txn->keyspace->context;

    t->page = (struct shard_page){.lists = true, .rows = t->listing.rows};
    t->listing.rows = (uint32_t)group_min(2 * (uint64_t)t->listing.rows, SHARD_PAGE_ROWS);
    SHARD_FOR_PARTICIPANTS (participant, t)
        if (participant->listed.more &&
            buf_len(&participant->listed.entries) < t->listing.fields.bytes / 2)
            shard_step_request(t, participant, SHARD_FETCH);
    ASSERT(t->busy_participants > 0);
    int rc = shard_view_await(t);

    if (rc != 0)
        data_txn_fail(txn, rc);
}

/* The merge. */

bool shard_listing_start(const struct data_call *call, struct hash128 from,
                         const struct data_scan_options *options)
{
    struct data_txn *txn = call->txn;
    struct shard_txn *t = txn->keyspace->context;
    struct shard_listing *l = &t->listing;
    const struct group_set *s = t->all->set;
    uint64_t count = (uint64_t)options->count;
    struct data_row_key key;

    /* After FLUSHDB, the view has all keys. A shard's list lacks the expired ones, which an import needs. */
    if (txn->state.epoch != 0 || txn->imports || s->host.suspend == NULL)
        return false;
    if (t->runner == GROUP_RUNNERS) {
        t->miss = SHARD_TOO_LONG;
        data_txn_fail(txn, -ERR_AGAIN);
        return true;
    }
    l->call = call;
    l->fields = (struct shard_list_request){
        .bytes = group_max(SHARD_PAGE_BYTES >> t->bits, LEAST_PAGE_BYTES),
        .has_pattern = options->pattern != NULL,
        .has_type = options->type != NULL,
        .counts = count != 0};
    /* Somewhat more than an even share, so that one round trip mostly suffices. */
    l->rows = (uint32_t)group_min(count != 0 ? ((count + count / 4) >> t->bits) + 4 : UINT64_MAX,
                                  SHARD_PAGE_ROWS);
    l->own = shard_rows_seek(&t->rows, data_row_head(&key, 0, from));
    buf_clear(&l->names);
    buf_clear(&l->filter);
    if ((options->pattern != NULL && buf_append_string(&l->filter, *options->pattern) != 0) ||
        (options->type != NULL && buf_append_string(&l->filter, *options->type) != 0))
        data_txn_fail(txn, -ERR_NOMEM);
    SHARD_FOR_PARTICIPANTS (participant, t) {
        ASSERT(participant->has_all);
        buf_clear(&participant->listed.entries);
        participant->listed.next = from;
        participant->listed.more = true;
    }
    return true;
}

/* The shard that may have the lowest id, which it has not always sent yet. NULL if all have ended. */
static struct shard_participant *lowest_participant(const struct shard_txn *t,
                                                    struct hash128 *lowest)
{
    struct shard_participant *found = NULL;

    SHARD_FOR_PARTICIPANTS (participant, t) {
        const struct buf *entries = &participant->listed.entries;
        struct hash128 id =
            buf_len(entries) > 0 ? load_id(buf_head(entries)) : participant->listed.next;

        if ((buf_len(entries) > 0 || participant->listed.more) &&
            (found == NULL || hash128_is_below(id, *lowest))) {
            found = participant;
            *lowest = id;
        }
    }
    return found;
}

/* False if the view has no further head. */
static bool peek_own(const struct shard_listing *l, struct hash128 *id)
{
    struct data_row_key table;
    uint64_t halves[2];

    if (l->own == NULL ||
        !slice_has_prefix(shard_row_key(l->own), data_row_table(&table, 0, DATA_TABLE_HEAD)) ||
        !data_row_numbers(shard_row_key(l->own), 2, halves))
        return false;
    *id = (struct hash128){halves[0], halves[1]};
    return true;
}

/* Returns false if the transaction has not written this head. */
static bool take_own(struct data_txn *txn, struct hash128 id, struct data_listed_key *key)
{
    struct shard_txn *t = txn->keyspace->context;
    const struct shard_row *row = t->listing.own;
    struct data_head head;

    t->listing.own = shard_rows_next(row);
    if (row->written != SHARD_ROW_PRESENT ||
        !data_key_decode(txn, id, shard_row_written(row), &head, &key->name))
        return false;
    key->id = id;
    key->type = data_key_is_expired(txn, head.expiry_ms) ? DATA_NONE : head.type;
    return true;
}

/* Returns false if the transaction has replaced or deleted the shard's key. */
static bool take_stored(struct data_txn *txn, struct shard_participant *participant,
                        struct data_listed_key *key)
{
    struct shard_txn *t = txn->keyspace->context;
    struct slice rest = buf_slice(&participant->listed.entries);
    struct data_row_key row_key;

    ASSERT(take_entry(&rest, key));
    buf_consume(&participant->listed.entries, buf_len(&participant->listed.entries) - rest.len);
    const struct shard_row *row = shard_rows_find(&t->rows, data_row_head(&row_key, 0, key->id));

    if (row != NULL && row->written != SHARD_ROW_UNKNOWN && !GROUP_BUG(SHARD_LISTS_REPLACED_KEY))
        return false;
    if (t->flags & GROUP_SCRIPT && key->type != DATA_NONE &&
        data_scan_shows(t->listing.call, key->name) &&
        buf_append_string(&t->listing.names, key->name) != 0)
        data_txn_fail(txn, -ERR_NOMEM);
    return true;
}

bool shard_listing_next(struct data_txn *txn, struct data_listed_key *key)
{
    struct shard_txn *t = txn->keyspace->context;
    bool found = false;

    while (!found && data_txn_pause(txn)) {
        struct hash128 stored = {0}, own;
        struct shard_participant *participant = lowest_participant(t, &stored);

        if (peek_own(&t->listing, &own) && (participant == NULL || hash128_is_below(own, stored)))
            found = take_own(txn, own, key);
        else if (participant == NULL)
            break;
        else if (buf_len(&participant->listed.entries) == 0)
            fetch_pages(txn);
        else
            found = take_stored(txn, participant, key);
    }
    return found;
}

/* The batches double, so a script that uses few of the keys loads few values. */
void shard_listing_prefetch(struct shard_txn *t)
{
    struct shard_listing *l = &t->listing;
    struct slice rest = group_bytes(&l->names), name;

    if (rest.len == 0)
        return;
    l->prefetch =
        (uint32_t)group_min(2 * (uint64_t)l->prefetch + FIRST_PREFETCH, SHARD_LOCK_KEYS / 4);
    for (uint32_t i = 0; i < l->prefetch && varint_take_string(&rest, &name); i++)
        if (shard_step_find_key(t, name) == NULL)
            shard_step_add_key(t, name);
    buf_consume(&l->names, buf_len(&l->names) - rest.len);
}

void shard_listing_free(struct shard_txn *t)
{
    SHARD_FOR_PARTICIPANTS (participant, t)
        buf_free(&participant->listed.entries);
    buf_free(&t->listing.filter);
    buf_free(&t->listing.names);
    t->listing = (struct shard_listing){0};
}

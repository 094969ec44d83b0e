/* A leader that waits for the disk as a whole. See group_await.h. */
#include "core/linearizable/group/leader/group_batch.h"

#include "core/linearizable/data/data_probe.h"

/* Of read-ahead. The leader's own rows lie together. */
#define OWN_PAGES 8

/* After this time the leader reads again, and so learns of a fetch that hangs. */
#define RECHECK_MS 1000

/* A row that is still missing after so many fetches counts as unreadable. Otherwise its request could hold the database for ever. */
#define ROW_FETCHES 256

/* A full read pool says nothing about the row. The host refuses so many fetches only if it cannot start a thread. */
#define ROW_REFUSALS 16384

/* False if the host has refused. */
static bool fetch(struct group_batch *b)
{
    const struct group_set_host *host = &b->set->host;
    uint64_t token = GROUP_FETCH_AWAIT | (uint64_t)b->replica->group.number
                                             << GROUP_FETCH_GROUP_SHIFT;
    int rc = host->fetch(host->context, token, false);

    b->cold.misses = 0;
    b->lead->await.until_ms = b->set->now_ms + (rc >= 0 ? RECHECK_MS : 1);
    return rc == 0;
}

/* The leader's own work. */

void group_await_fetch(struct group_batch *b)
{
    fetch(b);
    b->overtime = true;
}

void group_await_begin_reads(struct group_batch *b)
{
    ASSERT(b->cold.misses == 0);
    if (b->set->host.defer != NULL)
        b->set->host.defer(b->set->host.context, true, OWN_PAGES);
}

int group_await_end_reads(struct group_batch *b, int rc)
{
    if (b->set->host.defer != NULL)
        b->set->host.block(b->set->host.context);
    if (rc == -ERR_COLD)
        group_await_fetch(b);
    return rc;
}

/* A suspended request. The leader's rows read the same after a pause, but the disk's snapshot may be another. So no slice and no
 * cursor outlasts it. */

static struct slice copy_key(struct data_row_key *copy, struct slice key)
{
    copy->len = 0;
    return data_row_add_bytes(copy, key);
}

/* A read has returned -ERR_COLD. Repeat it after each fetch. One row can miss at several levels of the file, which says nothing about
 * the order of the request's rows. So the read-ahead stays at `pages`. */
static int read_after_fetch(struct group_batch *b, bool seeks, struct slice key, uint32_t pages,
                            struct data_row *row)
{
    const struct group_set_host *host = &b->set->host;
    struct group_await *await = &b->lead->await;
    const struct data_txn *txn = b->lead->data.txn;
    uint32_t fetches = 0, refusals = 0;
    int rc = -ERR_COLD;

    while (rc == -ERR_COLD && fetches < ROW_FETCHES && refusals < ROW_REFUSALS) {
        if (txn != NULL)
            data_probe_ahead(txn, &await->direct);
        if (fetch(b))
            fetches++;
        else
            refusals++;
        if ((rc = host->suspend(host->context, b->replica->group)) < 0)
            return rc;
        if (txn != NULL && txn->error != 0) /* the script has timed out or was killed */
            return txn->error;
        await->reach.pages = pages;
        rc = seeks ? await->direct.seek(b, key, row) : await->direct.get(b, key, &row->value);
    }
    b->cold.misses = 0;
    return rc == -ERR_COLD ? -ERR_IO : rc;
}

static int get_row(void *batch, struct slice key, struct slice *value)
{
    const struct group_await *await = &((struct group_batch *)batch)->lead->await;
    struct data_row_key copy;
    struct data_row row = {.key = copy_key(&copy, key)};
    int rc = await->direct.get(batch, row.key, &row.value);

    if (rc == -ERR_COLD)
        rc = read_after_fetch(batch, false, row.key, await->reach.pages, &row);
    if (rc == 0)
        *value = row.value;
    return rc;
}

static int note_cursor(struct group_await *await, int rc, const struct data_row *row)
{
    await->at_deleted_row = rc == DATA_DELETED;
    await->cursor.len = 0;
    if (rc >= 0)
        copy_key(&await->cursor, row->key);
    return rc;
}

/* A script may seek anywhere, so only its moves to the next row widen the read-ahead. */
static int seek_row(void *batch, struct slice key, struct data_row *row)
{
    struct group_await *await = &((struct group_batch *)batch)->lead->await;
    struct slice from = copy_key(&await->cursor, key);
    uint32_t pages = await->reach.pages;
    int rc = await->direct.seek(batch, from, row);

    if (rc == -ERR_COLD)
        rc = read_after_fetch(batch, true, from, pages, row);
    return note_cursor(await, rc, row);
}

/* Make it the lowest key that is higher. */
static void increment_key(struct data_row_key *key)
{
    if (key->len < DATA_ROW_KEY_MAX) {
        data_row_add_number(key, 0, 1);
        return;
    }
    ASSERT(key->bytes[0] < UINT8_MAX);
    while (++key->bytes[key->len - 1] == 0)
        key->len--;
}

static int next_row(void *batch, struct data_row *row)
{
    struct group_await *await = &((struct group_batch *)batch)->lead->await;
    int rc = await->direct.next(batch, row);

    ASSERT(await->cursor.len > 0); /* the request has sought since its first pause */
    if (rc == -ERR_COLD) {
        if (!await->at_deleted_row)
            increment_key(&await->cursor);
        rc = read_after_fetch(batch, true, data_row_slice(&await->cursor), await->reach.pages, row);
    }
    return note_cursor(await, rc, row);
}

void group_await_begin_request(struct group_batch *b)
{
    struct group_await *await = &b->lead->await;

    ASSERT(b->cold.misses == 0);
    if (b->keyspace.get == get_row || b->set->host.defer == NULL)
        return;
    *await = (struct group_await){.direct = b->keyspace};
    b->cold = (struct group_cold){.missed_too_often = true, .reach = &await->reach};
    b->keyspace.get = get_row;
    b->keyspace.seek = seek_row;
    b->keyspace.next = next_row;
}

void group_await_end_request(struct group_batch *b)
{
    const struct data_keyspace *direct = &b->lead->await.direct;

    if (b->keyspace.get != get_row)
        return;
    b->keyspace.get = direct->get;
    b->keyspace.seek = direct->seek;
    b->keyspace.next = direct->next;
}

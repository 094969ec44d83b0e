/* Blocking commands over keys of several shards, in the client's worker.
 *
 *   RUNNING ──nothing to return──► IN_LINE ──it is the oldest──► WATCHING ──a key is ready──► RUNNING
 *
 * Each run is a transaction, so an element is taken once. A watcher asks whether a key has elements now, and not whether
 * it has changed, so no wake-up is lost between the run and the watcher. Clients that pop from the same keys form a line,
 * because if the first finds nothing, so would the others. So do the consumers of one group. */
#include "core/linearizable/data/data_key.h"
#include "core/linearizable/shard/shard_txn.h"

#include <stdlib.h>

enum blocked_state { BLOCKED_RUNNING, BLOCKED_IN_LINE, BLOCKED_WATCHING };

/* An entry of a hash table besides that of the blocked clients. */
struct entry {
    struct hashmap_node node;
    struct shard_blocked_client *client;
};

struct awaited_key {
    struct hash128 id;
    uint64_t revision; /* of its head when the command last looked at it */
    uint32_t shard;
    uint64_t watcher; /* in the first key of a shard; 0: it has none */
};

struct shard_blocked_client {
    struct hashmap_node node; /* its hash is its number */
    struct shard_router *all;
    enum blocked_state state;
    uint64_t token;
    uint64_t
        age_ms; /* of all its runs, so that requests which wait for its key reservation come after it */
    uint32_t database, bits;
    uint8_t flags;
    bool cancelled;
    struct buf request;
    struct data_wait wait; /* of the current run */

    /* From the end of its first run on. */
    struct awaited_key *keys; /* sorted by shard */
    size_t key_count;
    enum data_type type;
    bool needs_keys;
    struct hash128 line_id;
    struct entry line; /* in `lines` while it is the oldest of its line */
    struct shard_blocked_client *older, *younger; /* a ring; NULL if it is in no line */
    bool leads_line;
    struct entry armed; /* while it is WATCHING */
};

static void on_run(struct shard_txn *t, int status, struct slice reply);

/* Watchers. */

static struct group_forwarder *forwarder_of(const struct shard_blocked_client *w, uint32_t shard)
{
    return &w->all->set->controls[group_of_shard(w->database, shard).number];
}

/* For the keys from `first` up to `end`. */
static void add_watcher(struct shard_blocked_client *w, struct awaited_key *first,
                        const struct awaited_key *end)
{
    const struct shard_step step = {.op = SHARD_AWAIT,
                                    .flags = w->needs_keys ? SHARD_NEEDS_KEYS : 0,
                                    .bits = w->bits,
                                    .number = w->type};
    struct buf *request = &w->all->payload;
    struct group_pipeline pipeline = {0};
    uint8_t bytes[SHARD_STEP_MAX];
    struct slice head = shard_encode_step(&step, bytes);

    buf_clear(request);
    int rc = buf_append(request, head.data, head.len);

    for (const struct awaited_key *key = first; key < end && rc == 0; key++) {
        store_le64(store_le64(store_le64(bytes, key->id.high), key->id.low), key->revision);
        rc = buf_append(request, bytes, SHARD_AWAIT_BYTES);
    }
    if (rc == 0)
        rc = group_blocked_client_start(w->all->set, forwarder_of(w, first->shard), &pipeline,
                                        SHARD_WATCH_TOKEN |
                                            shard_token(w->armed.node.hash, first->shard),
                                        GROUP_BLOCKS | GROUP_WATCHES, buf_slice(request));
    first->watcher = rc == 0 ? pipeline.waiter : 0;
    w->all->lacks_watchers |= rc != 0;
}

static void add_missing_watchers(struct shard_blocked_client *w)
{
    ASSERT(w->state == BLOCKED_WATCHING);
    for (struct awaited_key *first = w->keys, *end = first; first < w->keys + w->key_count;
         first = end) {
        while (end < w->keys + w->key_count && end->shard == first->shard)
            end++;
        if (first->watcher == 0)
            add_watcher(w, first, end);
    }
}

static void watch(struct shard_blocked_client *w)
{
    ASSERT(w->state != BLOCKED_WATCHING && (w->leads_line || w->older == NULL));
    w->state = BLOCKED_WATCHING;
    hashmap_add(&w->all->armed, &w->armed.node, ++w->all->serial);
    add_missing_watchers(w);
}

static void stop_watching(struct shard_blocked_client *w)
{
    if (w->state != BLOCKED_WATCHING)
        return;
    hashmap_remove(&w->all->armed, &w->armed.node);
    w->state = BLOCKED_RUNNING;
    for (struct awaited_key *key = w->keys; key < w->keys + w->key_count; key++) {
        if (key->watcher != 0)
            group_blocked_client_cancel(w->all->set, forwarder_of(w, key->shard), key->watcher);
        key->watcher = 0;
    }
}

/* Lines. */

static void lead_line(struct shard_blocked_client *w)
{
    w->leads_line = true;
    hashmap_add(&w->all->lines, &w->line.node, w->line_id.low);
    watch(w);
}

/* Readers of streams without a consumer group wait for different things. */
static void join_line(struct shard_blocked_client *w)
{
    struct entry *e = hashmap_find(&w->all->lines, w->line_id.low);

    while (e != NULL && !hash128_equal(e->client->line_id, w->line_id))
        e = hashmap_find_next(&e->node);
    if (w->type == DATA_STREAM && !w->wait.blocks_queue) {
        watch(w);
    } else if (e == NULL) {
        w->older = w->younger = w;
        lead_line(w);
    } else {
        w->younger = e->client;
        w->older = e->client->older;
        w->older->younger = w->younger->older = w;
        w->state = BLOCKED_IN_LINE;
    }
}

static void leave_line(struct shard_blocked_client *w)
{
    if (w->older == NULL)
        return;
    w->older->younger = w->younger;
    w->younger->older = w->older;
    if (w->leads_line)
        hashmap_remove(&w->all->lines, &w->line.node);
    if (w->leads_line && w->younger != w && !GROUP_BUG(SHARD_LINE_STOPS))
        lead_line(w->younger);
}

/* Runs. */

static void destroy(struct shard_blocked_client *w)
{
    hashmap_remove(&w->all->blocked_clients, &w->node);
    group_block_free_wait(&w->wait);
    buf_free(&w->request);
    free(w->keys);
    free(w);
}

static void end(struct shard_blocked_client *w, int status, struct slice reply)
{
    const struct group_set_host *host = &w->all->set->host;
    uint64_t token = w->token;

    stop_watching(w);
    leave_line(w);
    if (status == -ERR_REROUTE)
        status = w->cancelled ? GROUP_CANCELLED
                 : shard_route_move_waiter(w->all->set, group_of(w->database), 0, token,
                                           (struct group_item){w->flags, buf_slice(&w->request)})
                     ? GROUP_MOVED
                     : -ERR_NOMEM;
    destroy(w);
    if (status != GROUP_MOVED)
        host->reply(host->context, token, status, reply);
}

static int start_run(struct shard_blocked_client *w)
{
    struct shard_txn *t = shard_txn_new(w->all, w->database, w->bits, on_run, w);

    ASSERT(w->state == BLOCKED_RUNNING);
    if (t == NULL)
        return -ERR_NOMEM;
    t->wait = &w->wait;
    t->age_ms = w->age_ms;
    return shard_txn_start_request(t, w->token, w->flags & GROUP_WRITE, buf_slice(&w->request));
}

static int by_shard_and_id(const void *a, const void *b)
{
    const struct awaited_key *x = a, *y = b;

    return x->shard != y->shard ? (x->shard > y->shard) - (x->shard < y->shard)
                                : memcmp(&x->id, &y->id, sizeof x->id);
}

static int by_bytes(const void *a, const void *b)
{
    return memcmp(a, b, sizeof(struct hash128));
}

static uint64_t revision_of(struct shard_txn *t, struct hash128 id)
{
    struct data_row_key key;
    const struct shard_row *row = shard_rows_find(&t->rows, data_row_head(&key, 0, id));
    struct slice name, inline_value;
    struct data_head head;

    return row != NULL && row->stored == SHARD_ROW_PRESENT &&
                   data_row_decode_head(row->stored_value, &head, &name, &inline_value) == 0
               ? head.revision
               : 0;
}

/* The transaction knows the keys' names, and the command has given the ids of those that it waits for. */
static bool take_keys(struct shard_blocked_client *w, struct shard_txn *t)
{
    size_t count = buf_len(&w->wait.keys) / sizeof(struct hash128);

    if ((w->keys = calloc(count, sizeof *w->keys)) == NULL)
        return false;
    qsort(buf_head(&w->wait.keys), count, sizeof(struct hash128), by_bytes);
    w->line_id = (struct hash128){w->database, w->wait.type};
    for (const struct shard_key *key = hashmap_next(&t->keys, NULL);
         key != NULL && w->key_count < count; key = hashmap_next(&t->keys, &key->node)) {
        struct hash128 id = hash128_seed(key->name, key->len, t->reference->grant.seed);
        uint8_t bytes[sizeof id];

        store_le64(store_le64(bytes, id.high), id.low);
        if (bsearch(bytes, buf_head(&w->wait.keys), count, sizeof bytes, by_bytes) == NULL)
            continue;
        w->keys[w->key_count++] = (struct awaited_key){id, revision_of(t, id), key->shard, 0};
        w->line_id = (struct hash128){w->line_id.high + id.high, w->line_id.low + id.low};
    }
    if (w->wait.blocks_queue && buf_len(&w->wait.conditions) > 0) {
        /* The consumer group, which is the same for all keys. */
        w->line_id.high += load_le64(buf_head(&w->wait.conditions));
        w->line_id.low += load_le64(buf_head(&w->wait.conditions) + 8);
    }
    qsort(w->keys, w->key_count, sizeof *w->keys, by_shard_and_id);
    w->type = w->wait.type;
    w->needs_keys = w->wait.needs_keys;
    if (buf_len(&w->wait.request) > 0) {
        buf_free(&w->request);
        w->request = w->wait.request;
        w->wait.request = (struct buf){0};
    }
    return true;
}

static void on_run(struct shard_txn *t, int status, struct slice reply)
{
    struct shard_blocked_client *w = t->arg;
    const struct group_set_host *host = &w->all->set->host;
    uint8_t timeout[8];

    ASSERT(w->state == BLOCKED_RUNNING);
    if (status == -ERR_UNAVAILABLE && w->keys != NULL) {
        /* A waiter outlasts any time without a leader. */
        if (w->cancelled)
            end(w, GROUP_CANCELLED, slice_of(NULL, 0));
        else
            watch(w);
    } else if (status != 0 || buf_len(&t->error) > 0 || w->wait.type == DATA_NONE) {
        end(w, status, reply);
    } else if (w->cancelled) {
        end(w, GROUP_CANCELLED, slice_of(NULL, 0));
    } else if (w->keys != NULL) {
        for (struct awaited_key *key = w->keys; key < w->keys + w->key_count; key++)
            if (hash128_equal(key->id, w->wait.ready))
                key->revision = revision_of(t, key->id);
        watch(w);
    } else if (take_keys(w, t)) {
        join_line(w);
        store_le64(timeout, w->wait.timeout_ms);
        host->reply(host->context, w->token, GROUP_WAITS, slice_of(timeout, sizeof timeout));
    } else {
        end(w, -ERR_NOMEM, slice_of(NULL, 0));
    }
}

int shard_wait_start(struct shard_router *all, uint32_t database, struct group_pipeline *pipeline,
                     uint64_t token, uint32_t flags, struct slice request)
{
    struct shard_blocked_client *w = calloc(1, sizeof *w);

    ASSERT(flags & GROUP_BLOCKS && request.len <= LIMIT_GROUP_BLOCKING);
    if (w == NULL)
        return -ERR_NOMEM;
    *w = (struct shard_blocked_client){.all = all,
                                       .token = token,
                                       .age_ms = all->set->wall_ms,
                                       .database = database,
                                       .bits = all->set->open_bits[database],
                                       .flags = (uint8_t)flags,
                                       .line.client = w,
                                       .armed.client = w};
    hashmap_add(&all->blocked_clients, &w->node, ++all->serial);
    int rc = buf_append(&w->request, request.data, request.len);

    if (rc != 0 || (rc = start_run(w)) != 0) {
        destroy(w);
        return rc;
    }
    pipeline->waiter = SHARD_WAITER | w->node.hash;
    return 0;
}

void shard_wait_on_reply(struct shard_router *all, uint64_t serial, uint32_t shard, int status,
                         struct slice reply)
{
    struct entry *e = hashmap_find(&all->armed, serial);

    if (e == NULL || status == GROUP_WAITS)
        return;
    struct shard_blocked_client *w = e->client;
    struct awaited_key *key = w->keys;

    while (key->shard != shard)
        key++;
    key->watcher = 0;
    if (status == 0 && reply.data[0] == '-' && !w->cancelled) {
        end(w, 0, reply);
    } else if (status != 0 || reply.len != 1 + sizeof key->id || w->cancelled) {
        all->lacks_watchers = true;
    } else {
        stop_watching(w);
        w->wait.woken = true;
        w->wait.ready = (struct hash128){load_le64(reply.data + 1), load_le64(reply.data + 9)};
        if (start_run(w) != 0)
            end(w, -ERR_NOMEM, slice_of(NULL, 0));
    }
}

/* Cancelling and moving. The host gets no reply from inside its own call. */

static void end_soon(struct shard_blocked_client *w)
{
    stop_watching(w);
    leave_line(w);
    w->older = NULL;
    w->state = BLOCKED_RUNNING;
    w->younger = w->all->first_cancelled;
    w->all->first_cancelled = w;
    w->all->set->due_ms = 0;
}

void shard_wait_cancel(struct group_set *s, uint64_t waiter)
{
    struct shard_blocked_client *w =
        s->shards != NULL ? hashmap_find(&s->shards->blocked_clients, waiter & ~SHARD_WAITER)
                          : NULL;

    if (w == NULL || w->cancelled)
        return;
    w->cancelled = true;
    if (w->state != BLOCKED_RUNNING)
        end_soon(w);
}

/* One that runs now learns of the split from a shard. */
void shard_wait_move_all(struct group_set *s, uint32_t database)
{
    for (struct shard_blocked_client *w =
             s->shards != NULL ? hashmap_next(&s->shards->blocked_clients, NULL) : NULL;
         w != NULL; w = hashmap_next(&s->shards->blocked_clients, &w->node))
        if (w->database == database && w->state != BLOCKED_RUNNING &&
            !GROUP_BUG(SPLIT_WAITER_STAYS))
            end_soon(w);
}

void shard_wait_turn(struct shard_router *all)
{
    for (struct shard_blocked_client *w; (w = all->first_cancelled) != NULL;) {
        all->first_cancelled = w->younger;
        end(w, -ERR_REROUTE, slice_of(NULL, 0));
    }
}

void shard_wait_tick(struct shard_router *all)
{
    if (!all->lacks_watchers)
        return;
    all->lacks_watchers = false;
    for (struct entry *e = hashmap_next(&all->armed, NULL); e != NULL;
         e = hashmap_next(&all->armed, &e->node))
        add_missing_watchers(e->client);
}

void shard_wait_close(struct shard_router *all)
{
    for (struct shard_blocked_client *w = hashmap_next(&all->blocked_clients, NULL), *next;
         w != NULL; w = next) {
        next = hashmap_next(&all->blocked_clients, &w->node);
        destroy(w);
    }
    hashmap_free(&all->blocked_clients);
    hashmap_free(&all->lines);
    hashmap_free(&all->armed);
}

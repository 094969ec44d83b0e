/* A client-side cache on one worker, and its checker. Each round reads a new key, and writes it once through any
 * worker. A cached value from before that write must be invalidated in time. */
#define RANDOM_STREAM RANDOM_CLIENTS
#include "tests/group/world.h"

#include <stdio.h>

#define ROUNDS   8
#define SLACK_MS 50

enum phase { IDLE, SENT, DONE };

struct round {
    uint32_t key; /* 0: the round is unused */
    enum phase read, write;
    bool races;      /* the write does not wait for the read's reply */
    bool registered; /* the leader has reported the read */
    struct worker *writer;
    uint64_t stale_ms; /* since when the cached value is known to be old; 0: it is not */
};

static struct {
    struct worker *worker; /* NULL: not connected */
    uint32_t group, keys;
    enum group_track mode;
    bool listening; /* GROUP_TRACK_ALL: the first request with GROUP_TRACKED has ended */
    bool drilling, ended;
    uint64_t timeout_ms;
    struct round rounds[ROUNDS];
    uint32_t written[ROUNDS]; /* the last key that each has written, or 0 */
} cache;

#define FOR_ROUNDS(r) for (struct round *r = cache.rounds; r < cache.rounds + ROUNDS; r++)

static struct slice key_name(uint32_t key, char text[16])
{
    snprintf(text, 16, "cached%u", key);
    return slice_str(text);
}

static uint64_t token_of(uint32_t key, bool writes)
{
    return TRACKING_TOKEN | 2 * key | writes;
}

static bool submit(struct worker *w, uint32_t key, uint32_t flags)
{
    char name[16];
    const char *command = flags & GROUP_FREES ? "del" : flags & GROUP_WRITE ? "set" : "get";
    struct slice argv[] = {slice_str(command), key_name(key, name), slice_str("new")};
    struct buf request = {0};

    world.starving = false;
    ASSERT(data_request_begin(&request, DATA_REQUEST_COMMAND, 2, 0) == 0 &&
           data_request_add_command(&request, flags == GROUP_WRITE ? 3 : 2, argv) == 0 &&
           buf_append(&request, (uint8_t[OP_TAG_BYTES]){0}, OP_TAG_BYTES) == 0);
    worker_enter(w);
    int err = group_set_submit(w->set, group_id(cache.group), &(struct group_pipeline){0},
                               token_of(key, flags & GROUP_WRITE), flags,
                               slice_of(buf_head(&request), buf_len(&request)));

    buf_free(&request);
    worker_leave_for_later(w);
    return err == 0;
}

static bool runs(const struct worker *w)
{
    return w->set != NULL && w->frozen_until_ms <= world.now_ms;
}

static bool is_active(void)
{
    return (world.clients_run || cache.drilling) && !cache.ended;
}

static void set_mode(enum group_track mode)
{
    worker_enter(cache.worker);
    group_set_track(cache.worker->set, group_id(cache.group), cache.mode = mode);
    worker_leave_for_later(cache.worker);
}

static void connect_to(struct worker *w)
{
    uint32_t first = !world.groups.db0_linearizable;

    cache.worker = w;
    cache.group = first + below(world.group_count - first);
    cache.timeout_ms = 5 * ELECTION_MS;
    set_mode(chance(50) ? GROUP_TRACK_READS : GROUP_TRACK_ALL);
    cache.listening = cache.mode == GROUP_TRACK_READS;
    if (!cache.listening && !submit(w, ++cache.keys, GROUP_TRACKED)) {
        set_mode(GROUP_TRACK_OFF);
        tracking_disconnect(w);
    }
}

/* A lost report may show only with the next answer, which can itself extend the deadline. */
static void check_round(const struct round *r)
{
    uint64_t since_ms =
        r->stale_ms > cache.worker->frozen_until_ms ? r->stale_ms : cache.worker->frozen_until_ms;

    if (r->stale_ms != 0 && world.now_ms > since_ms + 2 * cache.timeout_ms + SLACK_MS)
        world_fail("tracking: %d.%u still caches key %u of group %u, which is stale since %lu ms",
                   cache.worker->node->number, cache.worker->index, r->key, cache.group,
                   r->stale_ms);
}

static void advance(struct round *r)
{
    struct worker *writer = world_any_worker();
    uint32_t *written = &cache.written[r - cache.rounds];

    /* The other checkers expect snapshots to be small. */
    if (r->key == 0 && *written != 0 && submit(cache.worker, *written, GROUP_WRITE | GROUP_FREES))
        *written = 0;
    if (r->key == 0) {
        /* After a flush or a forced recovery, a read that follows the write can miss the key too. */
        *r = (struct round){.key = ++cache.keys,
                            .read = SENT,
                            .races =
                                !world.profile.flushes && !world.profile.disaster && chance(50)};
        if (!submit(cache.worker, r->key, cache.mode == GROUP_TRACK_READS ? GROUP_TRACKED : 0))
            *r = (struct round){0};
    }
    if (r->key != 0 && r->write == IDLE && (r->races || r->read == DONE) && runs(writer) &&
        submit(writer, r->key, GROUP_WRITE)) {
        r->write = SENT;
        r->writer = writer;
        *written = r->key;
    }
}

void tracking_step(void)
{
    struct worker *w = cache.worker != NULL ? cache.worker : world_any_worker();

    world_schedule(EVENT_TRACKING, NULL, 1 + below(40), 0);
    if (!runs(w) || (cache.worker == NULL && !is_active()))
        return;
    if (cache.worker == NULL) {
        connect_to(w);
        return;
    }
    if (cache.timeout_ms < world.timeout_ms)
        cache.timeout_ms = world.timeout_ms;
    bool is_stale = false;

    FOR_ROUNDS(r)
    {
        check_round(r);
        is_stale |= r->stale_ms != 0;
    }
    if (!is_stale && (!is_active() || below(200) == 0)) {
        set_mode(GROUP_TRACK_OFF);
        tracking_disconnect(w);
    } else if (cache.listening && is_active()) {
        advance(&cache.rounds[below(ROUNDS)]);
    }
}

void tracking_reply(struct worker *w, uint64_t token, int status, struct slice reply)
{
    bool writes = token & 1;

    cache.listening |= w == cache.worker && token == token_of(cache.keys, false);
    FOR_ROUNDS(r)
    {
        if (r->key == 0 || token != token_of(r->key, writes))
            continue;
        *(writes ? &r->write : &r->read) = DONE;
        if (status != 0 || !slice_equal(reply, slice_str(writes ? "+OK\r\n" : "$-1\r\n")))
            *r = (struct round){0};
        else if (r->read == DONE && r->write == DONE)
            r->stale_ms = world.now_ms;
    }
}

void tracking_access(void *worker, struct group_id group, enum data_access kind, uint64_t token,
                     struct slice key)
{
    char name[16];

    if (worker != cache.worker || group.number != cache.group)
        world_fail("contract: a worker that does not track group %u gets a key", group.number);
    LOG("%d.%u, group %u: access %u of tracked key %s", cache.worker->node->number,
        cache.worker->index, group.number, kind, history_printable(key));
    FOR_ROUNDS(r)
    {
        bool named = slice_equal(key, key_name(r->key, name));

        if (kind == DATA_READ)
            r->registered |= named && token == token_of(r->key, false);
        else if (kind == DATA_FLUSHED ||
                 (named && (r->registered || cache.mode == GROUP_TRACK_ALL)))
            *r = (struct round){0};
    }
}

void tracking_disconnect(const struct worker *w)
{
    FOR_ROUNDS(r)
    if (w == cache.worker || (w == r->writer && r->write == SENT))
        *r = (struct round){0};
    if (w == cache.worker)
        cache.worker = NULL;
}

void tracking_drill(void)
{
    cache.drilling = true;
    world_run(2 * ELECTION_MS);
    if (cache.worker != NULL)
        faults_isolate(cache.worker->node, true, true);
    world_run(3 * cache.timeout_ms);
    memset(world.cut, 0, sizeof world.cut);
    cache.ended = true;
    world_run(2 * cache.timeout_ms);
}

/* The driver of a split carries pages from each old shard to its new one. A session answers in order, so counters
 * tell which page an answer is for. */
#include "core/linearizable/copy/group_copy.h"
#include "core/linearizable/shard/shard_source.h"
#include "core/linearizable/shard/shard_split.h"

/* So many pairs at a time pass their rows for the first time. The others have not begun, or only follow changes. */
#define FIRST_PASSES 4

/* Those pairs share a window of so many slices. A page stays in it for two round trips. */
#define WINDOW_SLICES 48

/* Of a pair within a data centre: one is read, one is logged, and one travels. More would only delay the clients. */
#define NEAR_PAGES 3

struct page {
    struct buf records;
    uint64_t step;
    bool complete;
    bool scans; /* no earlier page was complete */
};

/* Within a run. forget() ends the run in any state. */
static const uint8_t may_follow[] = {
    [PAIR_IDLE] = 1 << PAIR_SCANNING,
    [PAIR_SCANNING] = 1 << PAIR_FOLLOWING | 1 << PAIR_SKIPPED,
    [PAIR_FOLLOWING] = 1 << PAIR_FOLLOWING | 1 << PAIR_SKIPPED,
    [PAIR_SKIPPED] = 0,
};

static void enter(struct shard_pair *pair, enum shard_pair_state next)
{
    ASSERT(may_follow[pair->state] & 1 << next);
    INVARIANT(pair->run != 0 && pair->step <= pair->read);
    INVARIANT(!pair->caught_up || pair->state == PAIR_FOLLOWING);
    pair->state = next;
}

static uint32_t old_shard_of(const struct shard_split *split, const struct shard_pair *pair)
{
    return (uint32_t)(pair - split->pairs);
}

static struct page *page_at(const struct shard_pair *pair, uint64_t number)
{
    INVARIANT(pair->ingested <= pair->sent && pair->sent <= pair->read &&
              pair->read <= pair->requested);
    ASSERT(number >= pair->ingested && number < pair->read);
    return (struct page *)(void *)buf_head(&pair->pages) + (number - pair->ingested);
}

static bool is_drained(const struct shard_pair *pair)
{
    return pair->ingested == pair->requested;
}

static void forget(struct shard_pair *pair)
{
    for (uint64_t number = pair->ingested; number < pair->read; number++)
        buf_free(&page_at(pair, number)->records);
    buf_free(&pair->pages);
    *pair = (struct shard_pair){0};
}

void shard_copy_reset(struct shard_split *split)
{
    for (uint32_t i = 0; i < LIMIT_SHARDS / 2; i++)
        forget(&split->pairs[i]);
}

bool shard_copy_is_complete(const struct shard_split *split, uint64_t lock)
{
    for (const struct shard_pair *pair = split->pairs;
         pair < split->pairs + shard_split_pairs(split); pair++)
        if (pair->state != PAIR_SKIPPED &&
            !(pair->caught_up && (lock == 0 || (is_drained(pair) && pair->lock == lock))))
            return false;
    return true;
}

/* Flow control. */

/* Of one pair. */
static uint32_t window_slices(const struct shard_split *split)
{
    return WINDOW_SLICES / (uint32_t)group_min(shard_split_pairs(split), FIRST_PASSES);
}

static uint32_t window_pages(const struct shard_split *split)
{
    const struct group_set *s = split->all->set;

    if (group_is_distant(s->view, split->database))
        return window_slices(split);
    return shard_source_sends_batches(s) ? NEAR_PAGES : 1;
}

static uint64_t window_bytes(const struct shard_split *split)
{
    return (uint64_t)window_slices(split) * split->all->set->options.slice_bytes;
}

/* The first page may be refused, so it goes alone. */
static bool has_room(const struct shard_split *split, const struct shard_pair *pair)
{
    return is_drained(pair) || (pair->state == PAIR_SCANNING && pair->read > 0 &&
                                pair->requested - pair->ingested < window_pages(split) &&
                                pair->queued_bytes < window_bytes(split));
}

/* The rest of a page. What is read beyond a page makes up for the clients' writes. */
static uint64_t unread_bytes(const struct shard_split *split, uint64_t read_bytes)
{
    uint64_t bytes = shard_source_page_bytes(split->all->set);

    return bytes - min_u64(read_bytes, bytes);
}

/* Of the next PAGE. Clients wait while the shards are locked, so the last pages do not. */
static uint64_t due_ms_of(const struct shard_split *split, const struct shard_pair *pair)
{
    if (!has_room(split, pair))
        return GROUP_NEVER;
    if (pair->state == PAIR_IDLE)
        return group_max(pair->due_ms, token_bucket_due_us(&split->bandwidth) / 1000);
    if (pair->state == PAIR_SCANNING)
        return group_max(group_min(pair->due_ms, token_bucket_due_us(&split->bandwidth) / 1000),
                         split->throttle.due_us / 1000);
    if (split->lock != 0 && pair->lock != split->lock)
        return 0;
    /* The switch needs a moment at which no pair has a page in flight. Distant pairs that went on asking might never have one. */
    return split->lock != 0 && pair->caught_up
               ? group_max(pair->due_ms, shard_split_lock_deadline_ms(split))
               : pair->due_ms;
}

/* Requests. One that finds no room in its session is tried again in the next turn. */

static bool submit(struct shard_split *split, const struct shard_pair *pair, uint32_t shard,
                   struct shard_step step, struct slice records)
{
    struct group_set *s = split->all->set;
    uint8_t bytes[SHARD_STEP_MAX];

    step.id = (struct shard_id){split->all->coordinator, pair->run};
    step.bits = split->bits;
    if (records.len > LIMIT_GROUP_REQUEST)
        group_set_expect_pause(s);
    return group_forwarder_submit(s, &s->controls[group_of_shard(split->database, shard).number],
                                  &(struct group_pipeline){0},
                                  SHARD_COPY_TOKEN | shard_token(pair->run, shard), 0,
                                  shard_encode_step(&step, bytes), records) == 0;
}

static void send_pages(struct shard_split *split, struct shard_pair *pair)
{
    for (; pair->sent < pair->read && pair->ignored == 0; pair->sent++) {
        const struct page *page = page_at(pair, pair->sent);
        const struct shard_step step = {.op = SHARD_INGEST,
                                        .flags = split->goal.ordered ? SHARD_ORDERED : 0,
                                        .number = page->step,
                                        .rows = page->complete,
                                        .era = pair->source_era};

        if (!submit(split, pair, old_shard_of(split, pair) + shard_split_pairs(split), step,
                    group_bytes(&page->records)))
            return;
    }
}

/* Returns when the next one is due. Each is charged as a full page, and its answer returns the difference. */
static uint64_t request_pages(struct shard_split *split, struct shard_pair *pair)
{
    const struct group_set *s = split->all->set;
    uint64_t credit = pair->ingested_bytes + window_bytes(split);

    while (due_ms_of(split, pair) <= s->now_ms) {
        const struct shard_step step = {
            .op = SHARD_PAGE, .number = pair->requested, .rows = credit};

        if (pair->state == PAIR_IDLE) {
            pair->run = ++split->all->serial;
            enter(pair, PAIR_SCANNING);
        }
        if (!submit(split, pair, old_shard_of(split, pair), step, slice_of(NULL, 0)))
            return s->now_ms + group_retry_ms(s);
        pair->requested++;
        pair->lock = split->lock;
        token_bucket_take(&split->bandwidth, unread_bytes(split, 0), shard_source_rate(s),
                          group_retry_ms(s) * UINT64_C(1000), s->now_ms * 1000);
        /* The pair keeps this turn. If the others could take it, its shards would abandon the copy. */
        pair->due_ms = token_bucket_due_us(&split->bandwidth) / 1000;
    }
    return due_ms_of(split, pair);
}

uint64_t shard_copy_turn(struct shard_split *split)
{
    uint64_t due_ms = GROUP_NEVER;
    uint32_t passes = 0;

    for (struct shard_pair *pair = split->pairs; pair < split->pairs + shard_split_pairs(split);
         pair++) {
        if (pair->state == PAIR_SKIPPED || (pair->state == PAIR_IDLE && passes >= FIRST_PASSES))
            continue;
        passes += pair->state != PAIR_FOLLOWING || pair->requested - pair->ingested > 1;
        send_pages(split, pair);
        due_ms = group_min(due_ms, request_pages(split, pair));
    }
    return due_ms;
}

/* Answers. */

static void start_again(struct shard_split *split, struct shard_pair *pair)
{
    split->setbacks += pair->ingested > 0;
    token_bucket_refund(&split->bandwidth, (pair->requested - pair->read) * unread_bytes(split, 0),
                        shard_source_rate(split->all->set));
    forget(pair);
    pair->due_ms = split->all->set->now_ms + group_retry_ms(split->all->set);
}

/* These two return false if the run cannot go on. */

static bool on_page(struct shard_split *split, struct shard_pair *pair, struct slice rest)
{
    const struct group_set *s = split->all->set;
    struct group_id source = group_of_shard(split->database, old_shard_of(split, pair));
    struct shard_page_info info;

    if (!shard_page_info_unpack(&rest, &info))
        return false;
    if (info.loading) {
        split->failure = DATA_SPLIT_RESTORING;
        return false;
    }
    struct page page = {
        .step = pair->step, .complete = info.complete != 0, .scans = pair->state == PAIR_SCANNING};

    if ((rest.len > 0 && buf_append(&page.records, rest.data, rest.len) != 0) ||
        buf_append(&pair->pages, &page, sizeof page) != 0) {
        buf_free(&page.records);
        return false;
    }
    pair->read++;
    pair->step += pair->step == 0 || rest.len > 0;
    pair->queued_bytes += rest.len;
    pair->old_shard = info;
    pair->source_era = raft_era_number(s->controls[source.number].era);
    pair->read_bytes += info.read_bytes;
    copy_throttle_charge(&split->throttle, max_u64(info.read_bytes, rest.len), s->now_ms * 1000);
    /* Writes may be waiting for a full page, so split_bandwidth does not apply to it. */
    bool is_full = rest.len + info.read_bytes >= GROUP_COPY_PAGE_MOST;

    token_bucket_refund(&split->bandwidth, unread_bytes(split, is_full ? 0 : info.read_bytes),
                        shard_source_rate(split->all->set));
    if (info.shard_bits >= split->bits)
        enter(pair, PAIR_SKIPPED);
    else if (info.complete)
        enter(pair, PAIR_FOLLOWING);
    return true;
}

static bool on_ingested(struct shard_split *split, struct shard_pair *pair, struct slice rest)
{
    const struct group_set *s = split->all->set;
    struct page *page = page_at(pair, pair->ingested);
    size_t bytes = buf_len(&page->records);

    if (!shard_ingest_info_unpack(&rest, &pair->new_shard))
        return false;
    if (page->scans || bytes > GROUP_COPY_BUSY_BYTES)
        split->progress_ms = s->now_ms;
    pair->ingested++;
    pair->queued_bytes -= bytes;
    pair->ingested_bytes += bytes;
    /* A long page took long, and so has left many changes behind. But a heavy load allows no shorter ones, and all pairs must have
     * caught up at the same moment. */
    bool is_busy = bytes > GROUP_COPY_BUSY_BYTES;

    pair->caught_up = page->complete && is_drained(pair) &&
                      (split->lock != 0 || bytes <= 4 * (size_t)s->options.slice_bytes ||
                       pair->read % 8 == 0 || (is_busy && pair->caught_up));
    if (pair->state == PAIR_FOLLOWING)
        pair->due_ms = pair->caught_up && !is_busy ? s->now_ms + s->options.election_ms : 0;
    buf_free(&page->records);
    buf_consume(&pair->pages, sizeof *page);
    if (pair->new_shard.shard_bits != 0)
        enter(pair, PAIR_SKIPPED);
    return true;
}

static void on_answer(struct shard_split *split, struct shard_pair *pair, bool ingests, int status,
                      struct slice reply)
{
    const struct group_set *s = split->all->set;
    uint8_t kind = status == 0 ? reply.data[0] : 0;

    if (ingests && pair->ignored > 0) {
        pair->ignored--;
        return;
    }
    ASSERT(ingests ? pair->ingested < pair->sent : pair->read < pair->requested);
    if (kind == SHARD_DONE &&
        (ingests ? on_ingested : on_page)(split, pair, slice_of(reply.data + 1, reply.len - 1)))
        return;
    if (ingests && (kind == SHARD_NO_SPACE || status == -ERR_DISKFULL))
        split->failure = DATA_SPLIT_NO_SPACE;
    if (kind == SHARD_WAIT)
        split->progress_ms = s->now_ms;
    /* The new shard recognises a repeated INGEST. The old shard cannot repeat a PAGE, because it has forgotten the
     * changes that were in it. */
    if (ingests && status == -ERR_UNAVAILABLE) {
        pair->ignored = pair->sent - pair->ingested - 1;
        pair->sent = pair->ingested;
    } else {
        start_again(split, pair);
    }
}

void shard_copy_on_reply(struct shard_router *all, uint64_t serial, uint32_t shard, int status,
                         struct slice reply)
{
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++) {
        struct shard_split *split = all->splits[database];
        struct shard_pair *pair = split != NULL && split->bits > 0
                                      ? &split->pairs[shard % shard_split_pairs(split)]
                                      : NULL;

        /* The answer may belong to a run that has ended. */
        if (pair == NULL || pair->run != serial || pair->state == PAIR_SKIPPED)
            continue;
        on_answer(split, pair, shard != old_shard_of(split, pair), status, reply);
        shard_split_wake(split);
    }
}

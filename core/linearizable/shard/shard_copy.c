/* The driver of a split carries pages from each old shard to its new one. A pair has one request in flight. */
#include "core/linearizable/shard/shard_split.h"

/* So many pairs at a time pass their rows for the first time. The others have not begun, or only follow changes. */
#define FIRST_PASSES 4

/* Within a run. forget() ends the run in any state. */
static const uint8_t may_follow[] = {
    [PAIR_IDLE] = 1 << PAIR_READING,
    [PAIR_READING] = 1 << PAIR_READ | 1 << PAIR_SKIPPED,
    [PAIR_READ] = 1 << PAIR_INGESTING,
    [PAIR_INGESTING] = 1 << PAIR_IDLE | 1 << PAIR_READ | 1 << PAIR_SKIPPED,
    [PAIR_SKIPPED] = 0,
};

static void enter(struct shard_pair *pair, enum shard_pair_state next)
{
    ASSERT(may_follow[pair->state] & 1 << next);
    INVARIANT(pair->run != 0 && pair->step <= pair->page);
    INVARIANT(!pair->caught_up || pair->has_passed_end);
    INVARIANT((next != PAIR_IDLE && next != PAIR_READING) || buf_len(&pair->records) == 0);
    pair->state = next;
}

static uint32_t new_shard_of(const struct shard_split *split, const struct shard_pair *pair)
{
    return (uint32_t)(pair - split->pairs) + shard_split_pairs(split);
}

static void forget(struct shard_pair *pair)
{
    buf_free(&pair->records);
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
            !(pair->caught_up && (lock == 0 || (pair->state == PAIR_IDLE && pair->lock == lock))))
            return false;
    return true;
}

/* Requests. One that finds no room in its session stays due. */

static bool submit(struct shard_split *split, const struct shard_pair *pair, enum shard_op op)
{
    struct group_set *s = split->all->set;
    uint32_t shard =
        op == SHARD_INGEST ? new_shard_of(split, pair) : (uint32_t)(pair - split->pairs);
    bool describes = op == SHARD_INGEST && s->protocol >= PROTOCOL_SHARD_RECOVERY;
    const struct shard_step step = {.op = op,
                                    .flags = describes && split->goal.ordered ? SHARD_ORDERED : 0,
                                    .id = {split->all->coordinator, pair->run},
                                    .bits = split->bits,
                                    .number = op == SHARD_INGEST ? pair->step : pair->page,
                                    .rows = describes && pair->old_shard.complete,
                                    .era = describes ? pair->source_era : 0};
    uint8_t bytes[SHARD_STEP_MAX];

    if (buf_len(&pair->records) > LIMIT_GROUP_REQUEST)
        group_set_expect_pause(s);
    return group_forwarder_submit(
               s, &s->controls[group_of_shard(split->database, shard).number],
               &(struct group_pipeline){0}, SHARD_COPY_TOKEN | shard_token(pair->run, shard), 0,
               shard_encode_step(&step, bytes), group_bytes(&pair->records)) == 0;
}

static void request(struct shard_split *split, struct shard_pair *pair)
{
    ASSERT(pair->state == PAIR_IDLE || pair->state == PAIR_READ);
    if (pair->run == 0)
        pair->run = ++split->all->serial;
    if (!submit(split, pair, pair->state == PAIR_READ ? SHARD_INGEST : SHARD_PAGE)) {
        pair->due_ms = split->all->set->now_ms + group_retry_ms(split->all->set);
    } else if (pair->state == PAIR_READ) {
        enter(pair, PAIR_INGESTING);
    } else {
        enter(pair, PAIR_READING);
        pair->lock = split->lock;
    }
}

/* Clients wait while the shards are locked, so the last pages do not. */
static uint64_t due_ms_of(const struct shard_split *split, const struct shard_pair *pair)
{
    if (pair->state == PAIR_READ)
        return pair->due_ms;
    if (pair->state != PAIR_IDLE)
        return GROUP_NEVER;
    if (!pair->has_passed_end)
        return group_max(pair->due_ms, split->throttled_us / 1000);
    return split->lock != 0 && pair->lock != split->lock ? 0 : pair->due_ms;
}

uint64_t shard_copy_turn(struct shard_split *split)
{
    uint64_t due_ms = GROUP_NEVER;
    uint32_t passes = 0;

    for (struct shard_pair *pair = split->pairs; pair < split->pairs + shard_split_pairs(split);
         pair++) {
        if (pair->state != PAIR_SKIPPED && !pair->has_passed_end && passes++ >= FIRST_PASSES &&
            pair->run == 0)
            continue;
        if (due_ms_of(split, pair) <= split->all->set->now_ms)
            request(split, pair);
        due_ms = group_min(due_ms, due_ms_of(split, pair));
    }
    return due_ms == GROUP_NEVER ? due_ms : group_max(due_ms, split->all->set->now_ms + 1);
}

/* Answers. */

static void start_again(struct shard_split *split, struct shard_pair *pair)
{
    split->setbacks += pair->step > 0;
    forget(pair);
    pair->due_ms = split->all->set->now_ms + group_retry_ms(split->all->set);
}

static void throttle(struct shard_split *split, uint64_t read_bytes)
{
    const struct group_set *s = split->all->set;
    uint64_t rate = s->options.settings != NULL ? s->options.settings->split_bandwidth : 0;
    uint64_t page_bytes =
        (uint64_t)s->options.slice_bytes * group_place_page_factor(s->view, split->database);

    /* What is read beyond a page makes up for the clients' writes. A round trip counts toward the pause. */
    if (rate != 0)
        split->throttled_us =
            group_max(split->throttled_us,
                      (s->now_ms - group_min(s->now_ms, group_retry_ms(s))) * 1000) +
            group_min(read_bytes, page_bytes) * 1000000 / rate;
}

/* These two return false if the run cannot go on. */

static bool on_page(struct shard_split *split, struct shard_pair *pair, struct slice rest)
{
    struct group_id source = group_of_shard(split->database, (uint32_t)(pair - split->pairs));
    struct shard_page_info info;

    if (!shard_page_info_unpack(&rest, &info) ||
        (rest.len > 0 && buf_append(&pair->records, rest.data, rest.len) != 0))
        return false;
    if (info.loading) {
        split->failure = DATA_SPLIT_RESTORING;
        return false;
    }
    pair->old_shard = info;
    pair->source_era = raft_era_number(split->all->set->controls[source.number].era);
    pair->read_bytes += info.read_bytes;
    pair->page++;
    pair->due_ms = 0;
    enter(pair, info.shard_bits < split->bits ? PAIR_READ : PAIR_SKIPPED);
    throttle(split, info.read_bytes);
    return true;
}

static bool on_ingested(struct shard_split *split, struct shard_pair *pair, struct slice rest)
{
    const struct group_set *s = split->all->set;
    size_t bytes = buf_len(&pair->records);

    if (!shard_ingest_info_unpack(&rest, &pair->new_shard))
        return false;
    if (!pair->has_passed_end)
        split->progress_ms = s->now_ms;
    pair->step += pair->step == 0 || bytes > 0;
    pair->has_passed_end |= pair->old_shard.complete != 0;
    /* A long page took long, and so has left many changes behind. */
    pair->caught_up =
        pair->old_shard.complete != 0 &&
        (split->lock != 0 || bytes <= 4 * (size_t)s->options.slice_bytes || pair->page % 8 == 0);
    pair->due_ms = pair->caught_up ? s->now_ms + s->options.election_ms : 0;
    buf_free(&pair->records);
    enter(pair, pair->new_shard.shard_bits == 0 ? PAIR_IDLE : PAIR_SKIPPED);
    return true;
}

static void on_answer(struct shard_split *split, struct shard_pair *pair, int status,
                      struct slice reply)
{
    const struct group_set *s = split->all->set;
    bool ingests = pair->state == PAIR_INGESTING;
    uint8_t kind = status == 0 ? reply.data[0] : 0;

    if (kind == SHARD_DONE &&
        (ingests ? on_ingested : on_page)(split, pair, slice_of(reply.data + 1, reply.len - 1)))
        return;
    if (ingests && (kind == SHARD_NO_SPACE || status == -ERR_DISKFULL))
        split->failure = DATA_SPLIT_NO_SPACE;
    if (kind == SHARD_WAIT)
        split->progress_ms = s->now_ms;
    /* The new shard recognises a repeated INGEST. The old shard cannot repeat a PAGE, because it has forgotten the
     * changes that were in it. */
    if (ingests && status == -ERR_UNAVAILABLE)
        enter(pair, PAIR_READ);
    else
        start_again(split, pair);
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
        if (pair == NULL || pair->run != serial)
            continue;
        ASSERT(pair->state == (shard == new_shard_of(split, pair) ? PAIR_INGESTING : PAIR_READING));
        on_answer(split, pair, status, reply);
        shard_split_wake(split);
    }
}

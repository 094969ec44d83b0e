/* What a leader measures for the advice to split: how busy it is, and whether one key or hash tag has most of its requests.
 *
 * It judges one window of time after another. The clock counts whole milliseconds, so a short turn counts as 0 or 1, which is
 * right on average. Each turn that counts has one later request sampled. */
#include "base/hash.h"
#include "core/linearizable/data/data_request.h"
#include "core/linearizable/group/group_keys.h"
#include "core/linearizable/group/leader/group_batch.h"
#include "core/ring/position.h"

#include <stdlib.h>

#define WINDOWS       6 /* in options.busy_ms */
#define BUSY_PERCENT  50
#define FULL_PERCENT  75           /* of a worker's time */
#define LEADER_SHARE  5            /* a leader with a fifth of that is the cause */
#define SAMPLES_LEAST 16           /* in a window, to call anything hot */
#define PARSED_BYTES  (256u << 10) /* a longer request counts as one without keys */

/* The majority vote of Boyer and Moore. `hits` counts only since the name became the candidate, so it is a lower bound. */
struct vote {
    uint64_t hash;
    uint32_t surplus, hits;
    uint16_t slot;
    struct group_hot_name name;
};

struct window {
    uint64_t began_ms, busy_ms;
    struct group_load load; /* at its beginning */
    uint32_t samples;
    struct vote key, tag;
};

struct group_meter {
    uint64_t turned_ms, requests; /* after the last turn */
    bool in_batch;                /* likewise: a batch was open, so that other requests waited */
    uint64_t busy_since_ms;       /* all finished windows since then were busy */
    struct window window;
    struct group_utilization shown;
};

/* Sampling. */

static void vote_for(struct vote *v, struct slice name, struct slice key)
{
    uint64_t hash = hash64(name.data, name.len);

    if (v->hash != hash && v->surplus > 0) {
        v->surplus--;
        return;
    }
    if (v->hash != hash) {
        size_t len = group_min(name.len, sizeof v->name.bytes);

        *v = (struct vote){.hash = hash,
                           .slot = position_slot_of_key(key),
                           .name = {.len = (uint8_t)len, .cut = len < name.len}};
        memcpy(v->name.bytes, name.data, len);
    }
    v->surplus++;
    v->hits++;
}

static void take_first(void *arg, struct slice key)
{
    struct slice *first = arg;

    if (first->data == NULL)
        *first = key;
}

void group_utilization_sample(struct group_lead *l, const struct group_item *request)
{
    struct window *w = &l->utilization->window;
    struct slice bytes = request->bytes, key = {0}, step;
    struct group_key_use reach;

    w->samples++;
    if (request->tag & GROUP_BLOCKS &&
        !slice_take(&bytes,
                    request->tag & GROUP_WATCHES ? GROUP_WATCH_STEP_BYTES : GROUP_STEP_BYTES,
                    &step))
        return;
    if (bytes.len <= PARSED_BYTES && bytes.len > 0 &&
        (request->tag & GROUP_SCRIPT || bytes.data[0] != DATA_REQUEST_SHARD))
        (void)group_keys_visit(bytes, request->tag, take_first, &key, &reach);
    if (key.data == NULL)
        return;
    vote_for(&w->key, key, key);
    vote_for(&w->tag, position_tag_of_key(key), key);
}

/* Windows. */

static uint64_t window_ms(const struct group_set *s)
{
    return s->options.busy_ms / WINDOWS;
}

static bool is_hot(const struct window *w, const struct vote *v)
{
    return w->samples >= SAMPLES_LEAST && 2 * v->hits > w->samples;
}

static struct group_load load_of(const struct group_set *s)
{
    return s->host.load != NULL ? s->host.load(s->host.context) : (struct group_load){0};
}

/* Short commands cost a worker more for their messages and sockets than in the leader's turns. So if the worker is full while the
 * others have time, all of its work counts. */
static uint64_t busy_ms_of(const struct window *w, struct group_load load, uint64_t length_ms)
{
    uint64_t own_ms = load.own_ms - w->load.own_ms;
    bool others_idle = load.others_ms <= w->load.others_ms + own_ms / 2;

    return others_idle && 100 * own_ms >= FULL_PERCENT * length_ms &&
                   LEADER_SHARE * w->busy_ms >= own_ms
               ? group_max(own_ms, w->busy_ms)
               : w->busy_ms;
}

static void end_window(const struct group_set *s, struct group_meter *utilization, uint64_t now_ms)
{
    const struct window *w = &utilization->window;
    const struct vote *hot = is_hot(w, &w->key) ? &w->key : &w->tag;
    struct group_load load = load_of(s);
    uint64_t length_ms = group_max(now_ms - w->began_ms, 1);
    uint64_t percent = group_min(100, 100 * busy_ms_of(w, load, length_ms) / length_ms);

    utilization->shown = (struct group_utilization){0};
    if (percent < BUSY_PERCENT)
        utilization->busy_since_ms = now_ms;
    if (now_ms >= utilization->busy_since_ms + s->options.busy_ms)
        utilization->shown.busy_percent = (uint8_t)percent;
    if (utilization->shown.busy_percent != 0 && is_hot(w, hot)) {
        utilization->shown.hot = hot == &w->key ? GROUP_HOT_KEY : GROUP_HOT_TAG;
        utilization->shown.hot_percent = (uint8_t)(100 * (uint64_t)hot->hits / w->samples);
        utilization->shown.slot = hot->slot;
        utilization->shown.name = hot->name;
    }
    utilization->window = (struct window){.began_ms = now_ms, .load = load};
}

void group_utilization_note_turn(struct group_replica *r, uint64_t began_ms)
{
    struct group_lead *l = r->lead;
    struct group_meter *utilization = l->utilization;
    uint64_t now_ms = group_clock_ms(r->set);

    ASSERT(window_ms(r->set) > 0 && now_ms >= began_ms);
    if (utilization == NULL) {
        if ((l->utilization = utilization = malloc(sizeof *utilization)) == NULL)
            return;
        *utilization =
            (struct group_meter){.requests = r->requests,
                                 .busy_since_ms = began_ms,
                                 .window = {.began_ms = began_ms, .load = load_of(r->set)}};
    }
    uint64_t busy_ms = now_ms - (utilization->in_batch ? utilization->turned_ms : began_ms);

    /* Any request of a turn like this one is equally likely. */
    if (busy_ms > 0 && l->sample_in == 0)
        l->sample_in =
            1 + hash64(&now_ms, sizeof now_ms) % group_max(r->requests - utilization->requests, 1);
    utilization->window.busy_ms += busy_ms;
    utilization->turned_ms = now_ms;
    utilization->requests = r->requests;
    utilization->in_batch = group_batch_is_open(r);
    if (now_ms >= utilization->window.began_ms + window_ms(r->set))
        end_window(r->set, utilization, now_ms);
}

void group_utilization_status(const struct group_replica *r, struct group_utilization *out)
{
    const struct group_meter *utilization = r->lead->utilization;

    /* An idle leader may have no turn that would end its window. */
    if (utilization != NULL &&
        (utilization->in_batch ||
         r->set->now_ms < utilization->window.began_ms + 2 * window_ms(r->set)))
        *out = utilization->shown;
}

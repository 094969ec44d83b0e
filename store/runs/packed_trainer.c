/* The choice of a dictionary. See packed_trainer.h. */
#include "store/runs/packed_trainer.h"

#include "base/check.h"
#include "base/number.h"
#include "base/stored_value.h"
#include "base/varint.h"

#include <stdlib.h>

/* A sample serves one purpose, or a dictionary would be tried on its own content. */
enum { CONTENT, STATISTICS, TEST };

enum {
    SAMPLE_MAX = 2 << 10,
    /* By the first trial, a dictionary would have saved about the size of its two copies. */
    FIRST_TRIAL_BYTES = 512 << 10,
    GROWING_TRIALS = 3, /* after each of these, the next one takes four times as many bytes */
    SAVED_SHARE = 8,    /* of the stored bytes, for which a new dictionary is worth its cost */
    WINDOW_BYTES = 1 << 20,
    CHANGED_SHARE = 4,  /* by which a window must exceed the first one after the trial */
    PHRASE = 8,         /* bytes, */
    PHRASE_SAMPLES = 2, /* ... which so many other samples must have too */
    PHRASE_SLOT_BITS = 16,
};

void packed_trainer_reset(struct packed_trainer *t)
{
    memset(t, 0, offsetof(struct packed_trainer, lens));
}

void packed_trainer_use(struct packed_trainer *t, struct dictionary d)
{
    if (d.id != t->id)
        slice_copy(t->chosen, d.bytes);
    t->id = d.id;
    t->len = d.bytes.len;
}

static void restart_sampling(struct packed_trainer *t, unsigned trials)
{
    t->trials = trials;
    t->is_due = false;
    t->skipped_bytes = t->plain_bytes = t->stored_bytes = t->usual_stored_bytes = 0;
    memset(t->counts, 0, sizeof t->counts);
    memset(t->used, 0, sizeof t->used);
}

void packed_trainer_sample(struct packed_trainer *t, struct slice bytes)
{
    ASSERT(bytes.len >= PACKED_SAMPLE_MIN);
    const size_t len = min_u64(bytes.len, SAMPLE_MAX);
    size_t set = 0;

    if (t->skipped_bytes > bytes.len) {
        t->skipped_bytes -= bytes.len;
        return;
    }
    for (size_t i = 1; i < PACKED_SAMPLE_SETS; i++)
        set = t->used[i] < t->used[set] ? i : set;
    if (t->used[set] + len > PACKED_SAMPLE_SET_BYTES) {
        t->is_due = true;
        return;
    }
    memcpy(t->samples[set] + t->used[set], bytes.data, len);
    t->lens[set][t->counts[set]++] = len;
    t->used[set] += len;
    t->skipped_bytes = len * ((uint64_t)FIRST_TRIAL_BYTES << 2 * t->trials) / sizeof t->samples;
}

void packed_trainer_count(struct packed_trainer *t, size_t plain_len, size_t stored_len)
{
    t->plain_bytes += plain_len;
    t->stored_bytes += stored_len;
    if (t->plain_bytes < WINDOW_BYTES)
        return;
    if (t->usual_stored_bytes == 0)
        t->usual_stored_bytes = t->stored_bytes;
    if (t->stored_bytes > t->usual_stored_bytes + t->usual_stored_bytes / CHANGED_SHARE)
        restart_sampling(t, 0);
    t->plain_bytes = t->stored_bytes = 0;
}

/* What the values of the test would take. */
static size_t measure(const struct packed_trainer *t, struct dictionary d)
{
    const uint8_t *sample = t->samples[TEST];
    uint8_t frame[SAMPLE_MAX];
    size_t total = 0;

    for (const size_t *len = t->lens[TEST]; len < t->lens[TEST] + t->counts[TEST];
         sample += *len++) {
        size_t stored = compress_encode_with(d, slice_of(sample, *len), frame, *len);

        total += STORED_PLAIN_PREFIX + (stored > 0 ? stored : *len);
    }
    return total;
}

struct phrases {
    const uint8_t *content;
    uint16_t sample;                       /* the number of the one that is being counted */
    uint16_t slots[1 << PHRASE_SLOT_BITS]; /* 1 + a place of a phrase in the content; 0: free */
    uint16_t samples[PACKED_SAMPLE_SET_BYTES + 1], last_sample[PACKED_SAMPLE_SET_BYTES + 1];
};

static uint16_t *find_phrase(struct phrases *p, const uint8_t *phrase)
{
    uint16_t i = load_le64(phrase) * 0x9e3779b97f4a7c15u >> (64 - PHRASE_SLOT_BITS);

    while (p->slots[i] != 0 && memcmp(p->content + p->slots[i] - 1, phrase, PHRASE) != 0)
        i++;
    return &p->slots[i];
}

static void count_phrases(struct phrases *p, const struct packed_trainer *t, size_t set)
{
    const uint8_t *sample = t->samples[set];

    for (unsigned i = 0; i < t->counts[set]; sample += t->lens[set][i++]) {
        p->sample++;
        for (size_t at = 0; at + PHRASE <= t->lens[set][i]; at++) {
            uint16_t place = *find_phrase(p, sample + at);

            p->samples[place] += p->last_sample[place] != p->sample;
            p->last_sample[place] = p->sample;
        }
    }
}

/* A dictionary outlasts the values from which it is built. So it takes only the text that they share with others. */
static struct slice shared_content(const struct packed_trainer *t, uint8_t out[DICTIONARY_MAX])
{
    struct phrases *p = calloc(1, sizeof *p);
    size_t len = 0;

    if (p == NULL)
        return slice_of(out, 0);
    p->content = t->samples[CONTENT];
    for (size_t at = 0; at + PHRASE <= t->used[CONTENT]; at++)
        *find_phrase(p, p->content + at) = (uint16_t)(at + 1);
    count_phrases(p, t, STATISTICS);
    count_phrases(p, t, TEST);
    for (size_t at = 0, end = 0; at < t->used[CONTENT] && len < DICTIONARY_MAX; at++) {
        if (at + PHRASE <= t->used[CONTENT] &&
            p->samples[*find_phrase(p, p->content + at)] >= PHRASE_SAMPLES)
            end = at + PHRASE;
        if (at < end)
            out[len++] = p->content[at];
    }
    free(p);
    return slice_of(out, len);
}

/* Choose the dictionary if it takes less than *best, and by a margin if it is new. */
static void consider(struct packed_trainer *t, struct dictionary d, bool is_new, size_t *best)
{
    size_t bytes = d.id != 0 ? measure(t, d) : SIZE_MAX;

    if (bytes >= *best - (is_new ? *best / SAVED_SHARE : 0))
        return;
    *best = bytes;
    packed_trainer_use(t, d);
}

void packed_trainer_choose(struct packed_trainer *t, const struct packed_candidates *candidates)
{
    ASSERT(t->is_due);
    const struct dictionary current = packed_trainer_dictionary(t);
    size_t best = measure(t, (struct dictionary){0});
    size_t kept = current.id != 0 ? measure(t, current) : SIZE_MAX;
    uint8_t content[DICTIONARY_MAX], built[DICTIONARY_MAX];

    if (kept < best)
        best = kept;
    else
        t->id = t->len = 0;
    for (size_t i = 0; i < candidates->stored_count; i++)
        if (candidates->stored[i].id != current.id)
            consider(t, candidates->stored[i], false, &best);
    if (candidates->allows_new) {
        if (candidates->preferred.id != current.id)
            consider(t, candidates->preferred, true, &best);
        consider(t,
                 dictionary_build(shared_content(t, content), t->samples[STATISTICS],
                                  t->lens[STATISTICS], t->counts[STATISTICS], built),
                 true, &best);
    }
    t->has_chosen = true;
    restart_sampling(t, (unsigned)min_u64(t->trials + 1, GROWING_TRIALS));
}

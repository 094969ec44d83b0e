/* A node's disk. Writes reach the page cache at once and the platter in order. A kill keeps the page
 * cache. A power cut keeps a random prefix of the unsynced writes. */
#define RANDOM_STREAM RANDOM_DISK
#include "tests/raft/sim.h"

#include <stdlib.h>

void image_copy(struct image *to, const struct image *from)
{
    uint64_t first = from->base.point.index + 1;

    memcpy(to, from, offsetof(struct image, log));
    memcpy(to->log + first, from->log + first, (from->last + 1 - first) * sizeof *to->log);
}

uint64_t image_term(const struct image *image, uint64_t index)
{
    ASSERT(index >= image->base.point.index && index <= image->last);
    return index == image->base.point.index ? image->base.point.term : image->log[index].term;
}

const struct raft_config *image_config(const struct image *image)
{
    const struct raft_base *base = &image->base;

    for (uint64_t i = image->last; i > base->point.index; i--)
        if (image->log[i].kind == RAFT_ENTRY_CONFIG)
            return raft_config_newer(&world.configs[image->log[i].value], &base->config)
                       ? &world.configs[image->log[i].value]
                       : &base->config;
    return &base->config;
}

static void apply(struct image *image, const struct write *w)
{
    switch (w->kind) {
    case WRITE_VOTE:
        image->vote = w->vote;
        image->era = w->vote.era;
        break;
    case WRITE_APPEND:
        ASSERT(w->index == image->last + 1 && w->index < LOG_MAX);
        image->log[++image->last] = w->record;
        if (w->record.kind == RAFT_ENTRY_CONFIG && world.configs[w->record.value].era > image->era)
            image->era = world.configs[w->record.value].era;
        break;
    case WRITE_TRUNCATE:
        ASSERT(w->index > image->base.point.index && w->index <= image->last);
        image->last = w->index - 1;
        break;
    case WRITE_STATE:
        image->state = w->state;
        break;
    case WRITE_COMPACT:
        image->base = w->base;
        break;
    case WRITE_INSTALL:
        image->base = w->base;
        image->state = w->state;
        if (!w->keep_log)
            image->last = w->base.point.index;
        break;
    }
    ASSERT(image->base.point.index <= image->last);
}

void disk_write(struct disk *d, const struct write *w)
{
    ASSERT(d->cached.exists);
    if (d->queued == d->capacity) {
        d->capacity = d->capacity ? 2 * d->capacity : 64;
        d->queue = realloc(d->queue, d->capacity * sizeof *d->queue);
        ASSERT(d->queue != NULL);
    }
    d->queue[d->queued++] = *w;
    apply(&d->cached, w);
}

void disk_sync(struct disk *d, uint64_t position)
{
    if (position <= d->done)
        return;
    size_t count = position - d->done;

    ASSERT(count <= d->queued);
    for (size_t i = 0; i < count; i++)
        apply(&d->durable, &d->queue[i]);
    d->queued -= count;
    d->done += count;
    memmove(d->queue, d->queue + count, d->queued * sizeof *d->queue);
}

void disk_power_cut(struct disk *d)
{
    disk_sync(d, d->done + (chance(50) ? 0 : below(d->queued + 1)));
    d->queued = 0;
    image_copy(&d->cached, &d->durable);
}

void disk_format(struct disk *d, const struct raft_stored *stored)
{
    struct image *image = &d->durable;

    memset(image, 0, offsetof(struct image, log));
    if (stored != NULL) {
        image->exists = true;
        image->era = stored->vote.era;
        image->vote = stored->vote;
        image->base = stored->base;
        image->last = stored->base.point.index;
        image->state.applied = stored->base.point;
    }
    d->queued = 0;
    image_copy(&d->cached, image);
}

void disk_renew_voter(struct disk *d)
{
    ASSERT(d->queued == 0);
    d->durable.vote.voter = rand_next(world_rand()) | 1;
    d->durable.vote.voted_for = 0;
    d->cached.vote = d->durable.vote;
}

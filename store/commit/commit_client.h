/* A worker's side of one slot in the commit area (commit_area.h). Only commit_client_await() blocks.
 *
 *   detached --attach--> attached to the open file --sealed--> attached to a sealed file --all members left--> detached
 *
 * A log joins by storing the file's ID and a new member number durably beside its segments. Only then may it post copies. */
#ifndef CLOCKWISE_STORE_COMMIT_COMMIT_CLIENT_H
#define CLOCKWISE_STORE_COMMIT_COMMIT_CLIENT_H

#include "store/commit/commit_area.h"
#include "store/commit/commit_file.h"

/* An idle member checks this often whether it must make a checkpoint, or leave. */
#define COMMIT_POLL_US 100000u

struct commit_client {
    struct commit_area *area; /* NULL: it never shares a sync */
    struct commit_slot *slot;
    uint32_t index, slots;
    uint8_t *buffer;
    size_t buffer_bytes;
    uint64_t file;    /* 0: detached */
    uint32_t syncing; /* logs */
    uint32_t credit;  /* so many more syncs are shared although they overlap too few */
};

/* Take over the slot, before any log of it is recovered. That seals the file which the last process has left it in. */
void commit_client_open(struct commit_client *c, struct commit_area *area, uint32_t worker,
                        uint32_t workers, enum commit_source source);

/* A sync of any kind begins (1) or ends (-1). */
void commit_client_count_sync(struct commit_client *c, int change);

/* Should a sync that has begun go through the commit log? If so, the client is attached to the open file. If there is none, a
 * sync that is `worth_a_file` counts towards its creation. */
bool commit_client_shares(struct commit_client *c, bool worth_a_file);

/* No log names the file any more, or else it is sealed. */
void commit_client_detach(struct commit_client *c);

static inline bool commit_client_is_open(const struct commit_client *c)
{
    return c->file != 0 && c->file == c->area->open_file;
}

/* Must a member with this pin make a checkpoint, so that the ring can wrap? The limit is about half of it, and differs between
 * slots: all members join at once, and their checkpoints together would delay the committer. */
static inline bool commit_client_lags(const struct commit_client *c, uint64_t pin)
{
    return pin != COMMIT_NO_PIN &&
           c->area->end - pin >= c->area->capacity / 64 * (24 + c->index % 16);
}

/* A slot takes one request for each batch. A sync that waits so much longer carries more records, and ends no later. */
uint64_t commit_client_delay_us(const struct commit_client *c);

/* Hand over the first bytes of the buffer: records that commit_file_encode() has made. The slot has a pin. */
void commit_client_post(const struct commit_client *c, size_t bytes);

/* Wait until they are on disk. After false the file is sealed, and the caller must sync its own segments. */
bool commit_client_await(const struct commit_client *c);

#endif

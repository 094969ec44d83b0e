/* Appends row batches to the file of a replica's rows. Their values stay as they are stored, and pass no memory table. */
#ifndef CLOCKWISE_STORE_GROUP_DISK_APPEND_H
#define CLOCKWISE_STORE_GROUP_DISK_APPEND_H

#include "base/slice.h"

struct disk_batch;
struct disk_flush;
struct disk_tree;

/* A queue of batches. All zero is empty. */
struct disk_batches {
    struct disk_batch *first, *last;
    size_t bytes; /* of all that were added, also if they are written */
};

/* Queue a copy of a batch, whose bytes may hold anything. -ERR_FORMAT, -ERR_NOMEM. */
int disk_append_add(struct disk_batches *queue, struct slice bytes);
void disk_append_free(struct disk_batches *queue);

/* A step of a flush: write the next rows of f->batches over any that the file has, and store f->during. It blocks. After an
 * error the queue is as before. */
int disk_append_step(const struct disk_tree *t, struct disk_flush *f);

#endif

/* Appends the row batches of a frozen table to the file of a replica's rows. Their values stay as they are stored. */
#ifndef CLOCKWISE_STORE_GROUP_DISK_APPEND_H
#define CLOCKWISE_STORE_GROUP_DISK_APPEND_H

#include "store/group/disk_flush.h"

/* The first row of the first batch among this item and the newer ones. */
struct group_bulk_row disk_append_from(const struct group_bulk *bulk);

/* A step of a flush: write the rows from f->append on over any that the file has, store f->during, and advance. It blocks. */
int disk_append_step(const struct disk_tree *t, struct disk_flush *f);

#endif

/* The file `scrub` says where an unfinished scrub goes on after a restart: place, checksum(8). It is never synced, because a scrub
 * without it only starts from the front. Both functions block. */
#ifndef CLOCKWISE_STORE_FS_SCRUB_FILE_H
#define CLOCKWISE_STORE_FS_SCRUB_FILE_H

#include "base/slice.h"

enum {
    SCRUB_FILE_PLACE_MAX = 512,
    SCRUB_FILE_EVERY_BYTES = 16 << 20, /* that a scrub reads between two saves */
};

/* An empty place removes the file. A failure leaves an earlier place. */
void scrub_file_save(const char *dir, struct slice place);

/* Returns the length of the place, or 0 if there is no valid one of at most `size` bytes. */
size_t scrub_file_load(const char *dir, uint8_t *place, size_t size);

#endif

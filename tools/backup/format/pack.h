/* Keeps the data files of recovery points in compressed packs (docs/internals/archive.md).
 *
 * A data file has the same bytes as in a backup. It is compressed in frames, and stored as one or more extents. A large
 * file fills packs of its own, and small ones share a pack, so a usual point costs one upload. A function that returns
 * false has set the storage's `why`. */
#ifndef CLOCKWISE_TOOLS_BACKUP_FORMAT_PACK_H
#define CLOCKWISE_TOOLS_BACKUP_FORMAT_PACK_H

#include "tools/backup/format/storage.h"

#include <pthread.h>

#define PACK_FOLDER "packs"

struct pack_extent {
    uint64_t point, set_id, pack; /* the parts of the pack's name */
    uint64_t pack_bytes;
    uint64_t offset, bytes, checksum;
};

struct pack_extents {
    struct pack_extent *items;
    size_t count, capacity;
};

/* Where a data file is. */
struct pack_location {
    uint64_t point;      /* whose manifest has the file */
    size_t first, count; /* in the extents of the set */
};

/* The packs that one thread writes, or of all points for reading. */
struct pack_set {
    struct storage *storage;
    struct storage_folder *folder; /* for reading */
    struct pack_extents extents;

    /* For writing. */
    uint64_t point; /* the first that can commit them */
    uint64_t id;    /* random */
    uint32_t chain;
    bool is_unattended;  /* --follow */
    uint64_t packs;      /* numbers given out */
    struct buf shared;   /* for pack 0 of the point, which has a little of each chain */
    struct buf overflow; /* the other small extents */
    uint64_t overflow_pack;
    _Atomic uint64_t stored; /* packs */
    _Atomic bool cancelled;  /* by another thread: the next upload fails */

    /* A thread stores one pack while the next is filled. */
    struct pack_upload {
        pthread_t thread;
        bool is_running, ok;
        struct storage storage;
        char name[STORAGE_NAME];
        struct buf content;
    } upload;
};

/* One data file. All zero is the start. */
struct pack_stream {
    struct buf plain, frames;
    struct pack_extents written;
    bool is_large;      /* it has filled a frame */
    unsigned failures;  /* frames since the last that has shrunk by an eighth */
    size_t next_extent; /* to read */
};

bool pack_add_extent(struct pack_extents *extents, struct pack_extent extent);
void pack_set_free(struct pack_set *set);
void pack_stream_free(struct pack_stream *s);

/* Append to a file. It is number `part` of `parts` that are written side by side, and share a bound on memory. */
bool pack_write(struct pack_set *set, struct pack_stream *s, uint32_t part, uint32_t parts,
                struct slice bytes);
bool pack_end_file(struct pack_set *set, struct pack_stream *s, struct pack_location *location);

/* Wait for the last pack of pack_write(). pack_end_database() does too. */
bool pack_await(struct pack_set *set);

/* Databases get new bases at different times, so they share no large pack. */
bool pack_end_database(struct pack_set *set);

/* Enter a file of `from`, which has had pack_end_database(), in the set of the point that commits it. */
bool pack_adopt(struct pack_set *set, const struct pack_set *from, struct pack_location *location);

/* After this, all files that have ended are durable. */
bool pack_end_point(struct pack_set *set);

/* Check that a file's packs are listed with the right sizes, and mark them as wanted for one more read. */
bool pack_want(struct pack_set *set, const struct pack_location *location);
void pack_want_none(struct pack_set *set);

/* Read the next `len` bytes of a file. */
bool pack_read(struct pack_set *set, struct pack_stream *s, const struct pack_location *location,
               uint8_t *to, size_t len);

/* The compressed size of a file. */
uint64_t pack_stored_bytes(const struct pack_set *set, const struct pack_location *location);

/* The `point` and the `id` of the set that has written a pack, or 0 if this is not the name of a pack. */
uint64_t pack_point_of(const char *name);
uint64_t pack_set_id_of(const char *name);

/* Append the frames for these bytes. False without memory. */
bool pack_compress(struct slice plain, bool compresses, struct buf *frames);

/* Remove the first frame, and append its bytes. False if it is malformed, or without memory. */
bool pack_decompress(struct buf *frames, struct buf *plain);

#endif

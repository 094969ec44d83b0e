/* The keys of a long string's rows: chunks and extents (data_row.h). Pure. */
#ifndef CLOCKWISE_CORE_DATA_DATA_EXTENT_H
#define CLOCKWISE_CORE_DATA_DATA_EXTENT_H

#include "base/number.h"
#include "core/linearizable/data/data_row.h"

#define DATA_CHUNK_KEY_BYTES (DATA_TABLE_PREFIX + 8 + 4)

/* The place of a chunk or an extent. An extent has that of its first chunk. */
struct data_place {
    uint64_t epoch, generation, chunk;
};

static inline struct slice data_chunk_key(struct data_row_key *key, struct data_place place)
{
    data_row_elements(key, place.epoch, place.generation);
    return data_row_add_number(key, place.chunk, 4);
}

/* Of the extent that would hold this chunk. */
static inline struct slice data_extent_key(struct data_row_key *key, struct data_place place)
{
    place.chunk -= place.chunk % DATA_EXTENT_CHUNKS;
    data_chunk_key(key, place);
    return data_row_add_number(key, 0, 1);
}

/* Only the suffix of a string's row starts with 0. */
static inline bool data_is_chunk(struct slice key)
{
    return key.len == DATA_CHUNK_KEY_BYTES && key.data[0] == DATA_SPACE_EPOCH &&
           key.data[DATA_TABLE_PREFIX - 1] == DATA_TABLE_ELEMENT &&
           key.data[DATA_TABLE_PREFIX + 8] == 0;
}

static inline bool data_is_extent(struct slice key)
{
    return data_is_chunk(slice_of(key.data, key.len - 1));
}

/* The key is that of a chunk or an extent. */
static inline struct data_place data_place_of(struct slice key)
{
    return (struct data_place){load_be64(key.data + 1), load_be64(key.data + DATA_TABLE_PREFIX),
                               load_be(key.data + DATA_TABLE_PREFIX + 8, 4)};
}

static inline uint64_t data_chunk_count(uint64_t size)
{
    return (size + DATA_CHUNK - 1) / DATA_CHUNK;
}

static inline uint64_t data_extent_count(uint64_t size)
{
    return (size + DATA_EXTENT - 1) / DATA_EXTENT;
}

/* The length of one extent of a string of this size. */
static inline uint64_t data_extent_length(uint64_t size, uint64_t extent)
{
    return min_u64(DATA_EXTENT, size - extent * DATA_EXTENT);
}

static inline struct slice data_extent_chunk(struct slice extent, size_t index)
{
    return slice_of(extent.data + index * DATA_CHUNK,
                    min_u64(DATA_CHUNK, extent.len - index * DATA_CHUNK));
}

/* An extent counts as its chunks, and any other element as one. */
static inline uint64_t data_element_count(struct data_row row)
{
    return data_is_extent(row.key) ? data_chunk_count(row.value.len) : 1;
}

static inline bool data_head_has_only_extents(const struct data_head *head)
{
    return head->extents > 0 && head->extents == data_extent_count(head->size);
}

#endif

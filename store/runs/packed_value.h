/* The format of a value that is compressed, or too long to fill blocks well. Its row has the kind RUN_PACKED. Pure.
 *
 * The stored bytes (base/stored_value.h) are a body, which fills pages of its own, and then a tail. Either may be empty.
 *
 *   a body of one page   is a row of LMDB_VALUES under the same key
 *   a long body          has consecutive value pages
 *   a short tail         ends the row
 *   a spilled tail       may begin in the row. The rest lies in the value pages of the row's run, directly after the previous one.
 *
 *   row          flags(1), then those of these fields that apply:
 *                slot of the dictionary(1), plain length (varint), hash of the stored bytes(8), length of the body (varint), its first page (varint),
 *                length of the spilled tail (varint), address of its rest(8), length of the summary (varint), the summary,
 *                the bytes of the tail that the row has
 *   value page   id(8), PACKED_PAGE bytes
 *
 * A summary is a copy of the first plain bytes, for readers that need no more of a value that is compressed or lies outside its row.
 * An address counts the bytes of all value pages. Integers are little-endian. */
#ifndef CLOCKWISE_STORE_RUNS_PACKED_VALUE_H
#define CLOCKWISE_STORE_RUNS_PACKED_VALUE_H

#include "base/row_batch.h"
#include "core/limits.h"
#include "store/runs/runs_format.h"

enum {
    PACKED_PAGE_HEAD = 8,
    PACKED_PAGE = RUN_PAGE - PACKED_PAGE_HEAD,
    PACKED_VALUE_MAX = LIMIT_OBJECT,
    PACKED_ROW_MAX = 18 + 5 * VARINT_MAX + STORED_SUMMARY_MAX + PACKED_PAGE,
};

static_assert((int)PACKED_VALUE_MAX == STORED_COMPRESSED_MAX &&
                  (int)RUN_KEY_MAX == ROW_BATCH_KEY_MAX,
              "a batch holds what a run holds");

struct packed_value {
    bool is_compressed, is_spilled, has_dictionary;
    uint8_t slot; /* of that dictionary (packed_dictionary.h) */
    size_t plain_len, body_len, tail_len;
    uint64_t hash; /* of a value with a body or a spilled tail */
    uint64_t body_page, tail_address;
    struct slice summary; /* may be empty */
    /* The part of the tail that the row has. A new row carries its whole tail, until it enters a run. */
    struct slice kept;
};

static inline size_t packed_value_stored_len(const struct packed_value *p)
{
    return p->body_len + p->tail_len;
}

/* The bytes at `tail_address`. */
static inline size_t packed_value_rest_len(const struct packed_value *p)
{
    return p->tail_len - p->kept.len;
}

/* Key scans skip longer values, which therefore stay out of the blocks. */
static inline bool packed_value_fills_blocks(const struct packed_value *p)
{
    return p->plain_len <= RUN_VALUE_MAX;
}

static inline size_t packed_value_saved_bytes(const struct packed_value *p)
{
    return p->plain_len - packed_value_stored_len(p);
}

static inline bool packed_value_has_hash(const struct packed_value *p)
{
    return p->body_len > 0 || p->is_spilled;
}

/* The value pages of a long body, or 0. */
static inline size_t packed_value_body_pages(const struct packed_value *p)
{
    return p->body_len > PACKED_PAGE ? (p->body_len + PACKED_PAGE - 1) / PACKED_PAGE : 0;
}

struct slice packed_value_encode(const struct packed_value *p, uint8_t out[PACKED_ROW_MAX]);

/* The row may hold anything. After 0, no length exceeds PACKED_VALUE_MAX. -ERR_CORRUPT, or -ERR_VERSION for an unknown flag. */
int packed_value_decode(struct slice row, struct packed_value *out);

uint64_t packed_value_hash(struct slice stored, uint64_t seed);

/* Copy bytes from value pages. It does not verify them. */
int packed_value_copy(struct run_source *s, uint64_t address, size_t len, uint8_t *out);

/* The same for the whole tail of a value. */
int packed_value_copy_tail(struct run_source *s, const struct packed_value *p, uint8_t *out);

static inline struct stored_value packed_value_stored(const struct packed_value *p,
                                                      const uint8_t *bytes, struct dictionary d)
{
    return (struct stored_value){.plain_len = p->plain_len,
                                 .bytes = slice_of(bytes, packed_value_stored_len(p)),
                                 .summary = p->summary,
                                 .dictionary = d};
}

#endif

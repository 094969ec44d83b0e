/* Entries with segments of the change stream, for the unit tests and the crash tester. Each sets one string under the revision of its
 * index, and deletes the oldest segment. */
#ifndef CLOCKWISE_TESTS_CRASH_STREAM_RIG_H
#define CLOCKWISE_TESTS_CRASH_STREAM_RIG_H

#include "core/linearizable/data/data_change.h"
#include "tests/crash/bulk_rig.h"

enum { STREAM_RETAINED = 150, STREAM_STRING = 1000, STREAM_SEGMENT_MAX = STREAM_STRING + 32 };

static inline uint64_t stream_floor(uint64_t index)
{
    return index > STREAM_RETAINED + 1 ? index - STREAM_RETAINED : 1;
}

static inline struct slice stream_key(uint64_t revision, struct data_row_key *key)
{
    data_row_space(key, DATA_SPACE_CHANGES);
    data_row_add_number(key, revision, 8);
    return data_row_add_number(key, 0, 4);
}

/* Some are too short for a stub, and some even for sharing. */
static inline struct slice stream_string(uint64_t revision, uint8_t out[STREAM_STRING])
{
    for (uint64_t at = 0; at < STREAM_STRING; at += 8)
        store_le64(out + at, hash64_seed(&at, sizeof at, revision));
    return slice_of(out, revision % 7 == 0 ? revision % 100 : STREAM_STRING);
}

static inline struct slice stream_segment(uint64_t revision, uint8_t out[STREAM_SEGMENT_MAX])
{
    uint8_t bytes[STREAM_STRING], *p = out;
    struct slice string = stream_string(revision, bytes);

    *p++ = 1 << 2 | DATA_TOKEN_CHANGE;
    *p++ = 'k';
    *p++ = DATA_OP_SET;
    p = varint_store(varint_store(p, revision), string.len << 2 | DATA_TOKEN_STRING);
    p = slice_copy(p, string);
    *p++ = DATA_TOKEN_END;
    return slice_of(out, (size_t)(store_le64(p, revision) - out));
}

static inline void stream_entry(uint64_t index, struct buf *effects)
{
    uint8_t string[STREAM_STRING], bytes[STREAM_SEGMENT_MAX], head[DATA_HEAD_MAX];
    uint8_t state[DATA_STATE_MAX];
    const struct slice value = stream_string(index, string), segment = stream_segment(index, bytes);
    const struct data_head h = {.type = DATA_STRING, .revision = index, .size = value.len};
    const struct slice row[] = {slice_of(head, data_row_encode_head(&h, 1, head)), slice_str("k"),
                                value};
    const struct data_state s = {.revision = index,
                                 .coordinates = true,
                                 .changes_floor = stream_floor(index),
                                 .changes_bytes = (index - stream_floor(index)) * STREAM_STRING};
    const struct slice state_row = slice_of(state, data_row_encode_state(&s, state));
    struct data_row_key key;
    struct data_effect added;

    ASSERT(data_effects_add(effects, DATA_EFFECT_DELETE, stream_key(stream_floor(index), &key),
                            NULL, 0, &added) == 0);
    data_row_space(&key, DATA_SPACE_EPOCH);
    data_row_add_number(&key, 0, 8);
    data_row_add_number(&key, DATA_TABLE_HEAD, 1);
    ASSERT(data_effects_add(effects, DATA_EFFECT_PUT, data_row_add_number(&key, index % 97, 8), row,
                            3, &added) == 0);
    ASSERT(data_effects_add(effects, DATA_EFFECT_PUT, data_row_space(&key, DATA_SPACE_STATE),
                            &state_row, 1, &added) == 0);
    ASSERT(data_effects_add(effects, DATA_EFFECT_PUT, stream_key(index, &key), &segment, 1,
                            &added) == 0);
    ASSERT(data_change_share(segment, effects, 0) == 0 && buf_len(effects) < value.len + 250);
}

static inline void stream_write(struct rig *r, uint64_t count)
{
    while (count-- > 0) {
        stream_entry(r->image.last + 1, &r->effects);
        bulk_commit(r);
        r->history->terms[r->image.last] = r->image.terms[r->image.last];
    }
}

/* Unlike rig_flush(), this leaves the stubs. */
static inline void stream_flush(struct rig *r)
{
    struct disk_replica *replica = r->context;

    while (replica->rows->flushing || replica->unflushed_bytes > 0) {
        replica->flush_wanted = replica->unflushed_bytes > 0;
        disk_replica_wake(replica);
        rig_wait(r);
    }
}

/* The rows must be those of the retained segments. Returns how many are stubs. */
static inline uint64_t stream_count_stubs(const struct rig *r)
{
    struct data_row_key key;
    struct data_row row;
    struct data_stub stub;
    uint64_t stubs = 0;
    int err = rig_seek(r, stream_key(0, &key), &row);

    for (uint64_t revision = stream_floor(r->applied) + 1; revision <= r->applied; revision++) {
        ASSERT(err == 0 && slice_equal(row.key, stream_key(revision, &key)));
        stubs += data_change_decode_stub(row, &stub);
        err = rig_next(r, &row);
    }
    ASSERT(err == -ERR_NOTFOUND);
    return stubs;
}

/* Read and compare all retained segments. Returns how many are lost. */
static inline uint64_t stream_count_lost(struct rig *r)
{
    uint8_t bytes[STREAM_SEGMENT_MAX];
    struct data_row_key key;
    struct slice value;
    uint64_t lost = 0;
    int err;

    for (uint64_t revision = r->applied; revision > stream_floor(r->applied); revision--) {
        while ((err = r->disk->get(r->context, stream_key(revision, &key), &value)) == -ERR_COLD)
            rig_wait(r);
        ASSERT(err == 0 ? slice_equal(value, stream_segment(revision, bytes))
                        : err == -ERR_NOTFOUND);
        lost += err != 0;
    }
    stream_count_stubs(r);
    return lost;
}

#endif

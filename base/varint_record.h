/* A format on disk or on the wire that is a fixed sequence of varints. Pure.
 *
 * A list of fields declares the format, so the members of the struct can change without changing any byte:
 *
 *   #define POINT_FIELDS(F) F(x) F(y)
 *   VARINT_RECORD(point, POINT_FIELDS);
 *
 * A released list never changes. A later version appends a second record, once every reader knows it. */
#ifndef CLOCKWISE_BASE_VARINT_RECORD_H
#define CLOCKWISE_BASE_VARINT_RECORD_H

#include "base/varint.h"

/* The most bytes that a record takes. */
#define VARINT_RECORD_MAX(type) (sizeof(struct type) / sizeof(uint64_t) * VARINT_MAX)

/* The bytes of a record, in memory that lasts until the end of the enclosing block. */
#define VARINT_RECORD_BYTES(type, record) type##_pack(record, (uint8_t[VARINT_RECORD_MAX(type)]){0})

#define VARINT_RECORD_STORE(field) end = varint_store(end, record->field);
#define VARINT_RECORD_TAKE(field)  valid = valid && varint_take(rest, &record->field);

/* Define two functions for `struct type`. The listed members are uint64_t.
 * type_pack() writes the record to `out`, and returns the bytes that it has written.
 * type_unpack() consumes a record from `rest`, and zeroes the members that are not listed. False if it is malformed. */
#define VARINT_RECORD(type, FIELDS)                                                                \
    static inline struct slice type##_pack(const struct type *record, uint8_t *out)                \
    {                                                                                              \
        uint8_t *end = out;                                                                        \
                                                                                                   \
        FIELDS(VARINT_RECORD_STORE)                                                                \
        return slice_of(out, (size_t)(end - out));                                                 \
    }                                                                                              \
                                                                                                   \
    static inline bool type##_unpack(struct slice *rest, struct type *record)                      \
    {                                                                                              \
        bool valid = true;                                                                         \
                                                                                                   \
        *record = (struct type){0};                                                                \
        FIELDS(VARINT_RECORD_TAKE)                                                                 \
        return valid;                                                                              \
    }                                                                                              \
    struct type

#endif

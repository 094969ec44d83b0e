/* The frame of a record in a Raft log or the commit log: checksum(8) length(4) type(4), then `length` bytes. Pure. */
#ifndef CLOCKWISE_STORE_FS_DISK_RECORD_FRAME_H
#define CLOCKWISE_STORE_FS_DISK_RECORD_FRAME_H

#include "base/slice.h"

enum { DISK_RECORD_HEAD = 16 };

/* Store and return the checksum, which covers the rest of the record. */
uint64_t disk_record_seal(uint8_t *record, uint64_t seed);

/* For an encoder: store the length and the type of a record that stops at `end`. Returns the whole length. */
size_t disk_record_finish(uint8_t *record, const uint8_t *end, uint32_t type);

/* The length of the whole record, according to its first DISK_RECORD_HEAD bytes. */
size_t disk_record_length(const uint8_t *record);

/* Does `bytes` begin with a whole record that continues the chain? If so, *chain becomes its checksum. */
bool disk_record_verify(struct slice bytes, uint64_t *chain);

/* Correct one flipped bit in the record with which the bytes begin. False if it then does not continue the chain. */
bool disk_record_correct(uint8_t *bytes, size_t len, uint64_t chain);

#endif
